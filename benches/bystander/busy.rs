//! The handlers of both tenants, and the floods that the busy tenant sends.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use meshwork::MeshBuilder;
use meshwork::live::Topic;
use meshwork::prelude::*;
use serde::{Deserialize, Serialize};

/// The busy tenant's accepted jobs, calls, items or messages.
pub(crate) static ACCEPTED: AtomicUsize = AtomicUsize::new(0);

const BATCH_LEN: usize = 1_000;
const OUTPUT_ITEMS: usize = 5_000;

/// Returns text that the database cannot compress.
pub(crate) fn text(bytes: usize) -> String {
    static TEXT: LazyLock<String> = LazyLock::new(|| {
        let mut rng = fastrand::Rng::with_seed(1);
        (0..200_000).map(|_| rng.alphanumeric()).collect()
    });
    TEXT[..bytes].into()
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Work {
    Plain(String),
    Output,
}

impl Job for Work {
    const NAME: &'static str = "work";
    type Output = ();
}

#[derive(Serialize, Deserialize)]
struct Steps;

impl Job for Steps {
    const NAME: &'static str = "steps";
    type Output = ();
}

async fn steps(_: Steps, cx: FlowContext) -> Result<(), JobError> {
    for n in 0..5 {
        cx.step(n.to_string(), async |_| Ok(text(100_000))).await?;
    }
    Ok(())
}

async fn work(job: Work, cx: JobContext) -> Result<(), JobError> {
    match job {
        Work::Plain(_) => {}
        Work::Output => {
            for _ in 0..OUTPUT_ITEMS {
                cx.emit(&text(200)).await?;
            }
        }
    }
    Ok(())
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Document {
    edits: u64,
    body: String,
}

impl DurableActor for Document {
    const NAME: &'static str = "document";
}

/// Gives a document a body of this many bytes.
#[derive(Serialize, Deserialize)]
pub(crate) struct Edit(pub(crate) usize);

impl Job for Edit {
    const NAME: &'static str = "edit";
    type Output = ();
}

impl Handles<Edit> for Document {
    async fn handle(&mut self, edit: Edit, _: &mut DurableContext<Self>) -> Result<(), JobError> {
        *self = Self { edits: self.edits + 1, body: text(edit.0) };
        Ok(())
    }
}

pub(crate) fn with_handlers(node: MeshBuilder) -> MeshBuilder {
    node.job(work).job(steps).actor::<Document, Edit>()
}

/// Sends a flood until the process exits. Each caller awaits its own requests.
pub(crate) async fn flood(name: &str, nodes: &[Mesh]) {
    let callers = match name {
        "none" => 0,
        "import" | "topic" => 3,
        "large" | "steps" | "output" => 12,
        "states" => 32,
        "calls" => 256,
        _ => panic!("there is no flood `{name}`"),
    };
    join_all((0..callers).zip(nodes.iter().cycle()).map(|(n, node)| caller(name, n, node))).await;
}

async fn caller(flood: &str, number: usize, node: &Mesh) {
    let job = |work: Work| Enqueue::new(&work).tenant("busy");
    let edit = |bytes| Document::message(&number.to_string(), &Edit(bytes)).tenant("busy");
    let topic = Topic::<String>::new("feed");
    if flood == "topic" {
        let mut feed = node.subscribe_to(&topic).await.expect("the topic has room");
        actix_rt::spawn(async move { while feed.recv().await.is_some() {} });
    }
    loop {
        let (count, is_accepted) = match flood {
            "import" => {
                let batch = (0..BATCH_LEN).map(|_| job(Work::Plain(text(250))));
                (BATCH_LEN, node.enqueue_all(batch).await.is_ok())
            }
            "large" => (1, node.call(job(Work::Plain(text(200_000)))).await.is_ok()),
            "steps" => (1, node.call(Enqueue::new(&Steps).tenant("busy")).await.is_ok()),
            "output" => (OUTPUT_ITEMS, node.call(job(Work::Output)).await.is_ok()),
            "calls" => (1, node.call(edit(0)).await.is_ok()),
            "states" => (1, node.call(edit(200_000)).await.is_ok()),
            _ => {
                tokio::task::consume_budget().await;
                (1, node.publish(&topic, &text(1_000)).await.is_ok())
            }
        };
        if is_accepted {
            ACCEPTED.fetch_add(count, Ordering::Relaxed);
        } else {
            actix_rt::time::sleep(Duration::from_millis(20)).await;
        }
    }
}
