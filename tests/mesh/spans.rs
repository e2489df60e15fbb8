//! Tests that a node emits a tracing span that covers each job attempt, each steal and each probe.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use meshwork::prelude::*;
use meshwork_test_support::role;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tracing::span::Id;
use tracing::{Subscriber, subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::registry::{LookupSpan, Registry};

/// The field names of each closed span, keyed by the span's name.
type Ended = Arc<Mutex<BTreeMap<&'static str, BTreeSet<&'static str>>>>;

/// A tracing layer that records each closed span and notifies the test.
struct Spans {
    ended: Ended,
    notify: mpsc::UnboundedSender<()>,
}

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for Spans {
    fn on_close(&self, id: Id, context: Context<'_, S>) {
        let metadata = context.span(&id).unwrap().metadata();
        if metadata.target().starts_with("meshwork") {
            let fields = metadata.fields().iter().map(|field| field.name()).collect();
            self.ended.lock().unwrap().insert(metadata.name(), fields);
            // The test may already have dropped the receiver.
            let _ = self.notify.send(());
        }
    }
}

#[derive(Serialize, Deserialize)]
struct Nap;

impl Job for Nap {
    const NAME: &'static str = "nap";
    type Output = ();
}

async fn nap(_: Nap) -> Result<(), JobError> {
    tokio::time::sleep(Duration::from_millis(20)).await;
    Ok(())
}

#[test]
fn attempts_steals_and_probes_have_spans() {
    role::isolated(|| actix::System::new().block_on(trace_two_nodes()));
}

async fn trace_two_nodes() {
    let (notify, mut notified) = mpsc::unbounded_channel();
    let ended = Ended::default();
    let spans = Spans { ended: ended.clone(), notify };
    subscriber::set_global_default(Registry::default().with(spans)).unwrap();

    let folder = tempfile::tempdir().unwrap();
    let node = |name: &str| {
        Mesh::builder(name)
            .store(Store::sqlite(folder.path().join("jobs.db")))
            .slots(1)
            .protocol_period(Duration::from_millis(100))
            .job(nap)
    };
    let first = node("first").start().await.unwrap();
    let second = node("second").seed(first.gossip_addr().to_string()).start().await.unwrap();
    let tickets = first.enqueue_all((0..60).map(|_| Enqueue::new(&Nap))).await.unwrap();
    let all = ["attempt", "probe", "steal"];
    let seen = async {
        while !all.iter().all(|name| ended.lock().unwrap().contains_key(name)) {
            notified.recv().await.unwrap();
        }
    };
    let seen = tokio::time::timeout(Duration::from_secs(30), seen).await;
    assert!(seen.is_ok(), "only these have ended: {:?}", ended.lock().unwrap());
    let fields = ended.lock().unwrap().clone();
    assert_eq!(fields["steal"], BTreeSet::from(["victim", "seq", "max", "taken"]));
    assert_eq!(fields["probe"], BTreeSet::from(["target", "seq", "answered"]));
    assert!(
        fields["attempt"].is_superset(&BTreeSet::from(["job", "attempt", "trace_id", "outcome"]))
    );
    drop(tickets);
    second.shutdown(Duration::from_secs(5)).await;
    first.shutdown(Duration::from_secs(5)).await;
}
