//! Tests the jobs that a store enqueues for failure handlers.

use std::time::Duration;

use meshwork_protocol::id::Owner;
use meshwork_protocol::job::metadata::Metadata;
use meshwork_protocol::job::trace::TraceContext;
use meshwork_protocol::job::{Disposition, Due, JobSpec};
use meshwork_protocol::store::jobs::defaults::HandlerDefaults;
use meshwork_protocol::store::jobs::failures::{EXPIRED_ERROR, failure_id};
use meshwork_protocol::store::*;
use serde_json::{Value, json};

use super::fixtures::*;
use super::flow_fixtures::{die, retry, run};
use crate::stores::*;

/// Registers a node with the handler `digest`, and another with its failure handler.
async fn nodes(t: &Subject) -> [Owner; 2] {
    let reported = HandlerDefaults { has_failure_handler: true, ..HandlerDefaults::default() };
    let of_reports = HandlerDefaults {
        queue: "mail".parse().ok(),
        max_attempts: 7,
        ..HandlerDefaults::default()
    };
    let node = async |name, of: &str, defaults| {
        register_for(&t.store, name, set(&[of]).with_defaults([(handler(of), defaults)].into()))
            .await
    };
    [node("a", "digest", reported).await, node("b", "digest#failure", of_reports).await]
}

async fn add(t: &Subject, a: &Owner, jobs: impl IntoIterator<Item = JobSpec>) {
    insert(&t.store, a, jobs.into_iter().map(|job| unclaimed(job, "a")).collect()).await;
}

/// Claims the new reports, and returns their arguments.
async fn reports(t: &Subject, b: &Owner) -> Vec<Value> {
    let jobs = claim_due(&t.store, b, 9).await;
    jobs.iter().map(|job| serde_json::from_str(&job.spec.arguments).unwrap()).collect()
}

fn report(n: u64, error: &str) -> Value {
    json!({ "id": id(n), "error": error, "job": { "n": n } })
}

pub(super) async fn each_death_of_a_job_is_reported_once(t: Subject) {
    const ERROR: &str = "a \"quote\", a \\, \u{1} and é\n";
    let [a, b] = nodes(&t).await;
    let mut job = JobSpec { tenant: "acme".parse().unwrap(), priority: 3, ..serial(1, "s") };
    job.terms.queue = "gpu".parse().ok();
    job.terms.metadata = Metadata::from_json(r#"{"request":"7"}"#);
    job.terms.trace = TraceContext::new(PARENT, "");
    add(&t, &a, [job.clone()]).await;
    run(&t, &a).await;
    for _ in 0..2 {
        finish(&t.store, vec![ended(1, Disposition::Dead(ERROR.into()))]).await;
    }
    let [first] = &claim_due(&t.store, &b, 9).await[..] else { panic!("one report") };
    let JobSpec { id: report_id, arguments, tenant, priority, max_attempts, terms, .. } =
        &*first.spec;
    assert_eq!(*report_id, failure_id(id(1), claim(1, 1).token, START_MS));
    assert_eq!(serde_json::from_str::<Value>(arguments).unwrap(), report(1, ERROR));
    assert_eq!((tenant, *priority, *max_attempts), (&job.tenant, 3, 7));
    assert_eq!((&terms.metadata, &terms.trace), (&job.terms.metadata, &job.terms.trace));
    assert_eq!((&terms.queue, &terms.serial), (&job.terms.queue, &None));

    assert!(retry(&t, 1).await);
    assert_eq!(run(&t, &a).await, [id(1)]);
    let again =
        FinishedAttempt { claim: claim(1, 3), disposition: Disposition::Interrupted("cut".into()) };
    assert_eq!(finish(&t.store, vec![again]).await, [true]);
    assert_eq!(reports(&t, &b).await, [report(1, "cut")]);
}

pub(super) async fn crash_and_expiry_are_reported_but_not_success_or_cancellation(t: Subject) {
    let [a, b] = nodes(&t).await;
    add(&t, &a, [spec(1), spec(2), spec(3), JobSpec { max_attempts: 1, ..spec(4) }]).await;
    run(&t, &a).await;
    let failed = Disposition::RetryAfter { delay: Duration::from_secs(9), error: "no".into() };
    let ends = vec![succeeded(1, 1), ended(2, Disposition::Cancelled), ended(3, failed)];
    assert_eq!(finish(&t.store, ends).await, [true; 3]);
    assert_eq!(reports(&t, &b).await, [Value::Null; 0]);

    let [a, b] = nodes(&t).await;
    let error = "interrupted by the crash of its node, and has no attempt left";
    assert_eq!(reports(&t, &b).await, [report(4, error)]);

    let keyed = |n, ms| {
        let mut job = unique(n, "k");
        job.terms.expires = Some(Due::After { ms });
        job
    };
    add(&t, &a, [expiring(5, Due::After { ms: 5 }), keyed(6, 5)]).await;
    t.clock.advance(Duration::from_millis(5));
    // An insert expires the holder of its unique key, even if it has just inserted that holder.
    add(&t, &a, [keyed(7, 0), keyed(8, 1_000)]).await;
    assert_eq!(run(&t, &a).await, [id(8)]);
    assert_eq!(reports(&t, &b).await, [6, 7, 5].map(|n| report(n, EXPIRED_ERROR)));
}

pub(super) async fn deaths_are_reported_while_any_live_node_has_the_failure_handler(t: Subject) {
    let [_, b] = nodes(&t).await;
    let [c] = register(&t.store, ["c"]).await;
    add(&t, &c, [spec(1), spec(2)]).await;
    run(&t, &c).await;
    die(&t, 1).await;
    assert_eq!(reports(&t, &b).await, [report(1, "no")]);
    register(&t.store, ["a"]).await;
    die(&t, 2).await;
    assert_eq!(reports(&t, &b).await, [Value::Null; 0]);
}
