//! Tests the manual's recipe for Sentry, with a transport that sends nothing.

use std::time::Duration;

use meshwork::admin::JobState;
use meshwork::prelude::*;
use meshwork_test_support::wait::eventually;
use sentry::test::TestTransport;
use serde::{Deserialize, Serialize};

use sentry::protocol::{Context, Event};
use tracing_subscriber::{filter::LevelFilter, prelude::*};

fn report_errors(options: sentry::ClientOptions) -> sentry::ClientInitGuard {
    let print_panic = std::panic::take_hook();
    let guard = sentry::init(options.before_send(|event| Some(group_by_handler(event))));
    // Sentry's hook blocks until it has sent a panic. meshwork reports those of handlers itself.
    let send_panic = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if meshwork::handlers::is_in_handler() { print_panic(panic) } else { send_panic(panic) }
    }));
    let log = tracing_subscriber::fmt::layer().with_filter(LevelFilter::INFO);
    let errors = sentry_tracing::ErrorLayer::new().with_filter(LevelFilter::ERROR);
    tracing_subscriber::registry().with(log).with(errors).init();
    guard
}

// Gives each handler its own issue. By default, all dead jobs would share one.
fn group_by_handler(mut event: Event<'static>) -> Event<'static> {
    if let Some(Context::Other(fields)) = event.contexts.get("Rust Tracing Fields")
        && let Some(handler) = fields.get("handler").and_then(|it| it.as_str())
    {
        event.fingerprint = vec!["{{ default }}".into(), handler.to_owned().into()].into();
    }
    event
}

/// A flow that halts if its argument is `true`, and dies otherwise.
#[derive(Serialize, Deserialize)]
struct Reported(bool);

impl Job for Reported {
    const NAME: &'static str = "reported";
    type Output = ();
}

async fn fail(Reported(halts): Reported, cx: FlowContext) -> Result<(), JobError> {
    if halts {
        cx.compensate("undo", Enqueue::new(&Reported(false))).await?;
        panic!("no carrier");
    }
    Err(JobError::permanent("declined"))
}

#[actix::test]
async fn sentry_receives_a_count_of_every_dead_job_and_halted_flow() {
    let transport = TestTransport::new();
    let options = sentry::ClientOptions::new().dsn("http://key@127.0.0.1/1");
    let _guard = report_errors(options.transport(transport.clone()));
    let mesh = Mesh::builder("a")
        .store(Store::memory())
        .status_socket(None)
        .job(fail)
        .start()
        .await
        .unwrap();
    let mut ids = Vec::new();
    for halts in [true, false].repeat(40) {
        ids.push(mesh.enqueue(Enqueue::new(&Reported(halts))).await.unwrap().id().to_string());
    }
    eventually("every job has failed", async || {
        let counts = mesh.counts().await.unwrap();
        [counts.of(JobState::Dead), counts.of(JobState::Failed)] == [40, 40]
    })
    .await;
    mesh.shutdown(Duration::from_secs(5)).await;

    let mut events = transport.fetch_and_clear_events();
    let mut panics = events.iter().flat_map(|it| &it.exception.values);
    assert!(panics.all(|it| it.value.as_deref() != Some("no carrier")), "Sentry's hook has run");
    // The subscriber is global, so it also receives the events of other tests.
    events.retain(|it| *it.fingerprint == ["{{ default }}", Reported::NAME]);
    let (mut dead, mut halted) = (0, 0);
    for event in &events {
        let Context::Other(fields) = &event.contexts["Rust Tracing Fields"] else {
            panic!("{event:?}")
        };
        let (count, error) = match fields["runbook"].as_str().unwrap() {
            "docs/runbook/jobs.md#dead-job" => (&mut dead, "declined"),
            "docs/runbook/jobs.md#halted-flow" => (&mut halted, "no carrier"),
            other => panic!("{other}"),
        };
        *count += fields.get("untold").map_or(1, |it| it.as_u64().unwrap());
        let job = fields.get("job").or(fields.get("last_job")).unwrap();
        assert!(ids.iter().any(|id| job == id), "{event:?}");
        assert!(fields["error"].as_str().unwrap().contains(error), "{event:?}");
        assert_eq!(event.level, sentry::Level::Error);
    }
    assert_eq!((dead, halted), (40, 40));
    assert!(events.len() < 80, "the floods are summarised");
}
