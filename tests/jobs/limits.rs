//! Tests mesh-wide limits through the public API.

use std::assert_matches;
use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
#[cfg(feature = "sqlite")]
use std::time::Instant;

use futures_util::future::join_all;
use meshwork::Limit;
use meshwork::limits::{CostError, InvalidLimit, LimitError, LimitTarget, Tenant};
use meshwork::prelude::*;
use meshwork::testing::TestMesh;
use meshwork_test_support::unless_unlinked;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Webhook {
    customer: String,
    fails: bool,
}

impl Job for Webhook {
    const NAME: &'static str = "webhook";
    type Output = ();
}

/// The current concurrency, peak concurrency and number of starts for each customer, across all
/// nodes.
#[derive(Default)]
struct Calls(Mutex<HashMap<String, [u32; 3]>>);

async fn deliver(hook: Webhook, calls: Data<Arc<Calls>>) -> Result<(), JobError> {
    let count = |change: fn([u32; 3]) -> [u32; 3]| {
        let mut calls = calls.0.lock().unwrap();
        let counts = calls.entry(hook.customer.clone()).or_default();
        *counts = change(*counts);
    };
    count(|[running, peak, starts]| [running + 1, peak.max(running + 1), starts + 1]);
    // Wait for a second job to overlap with this one, which can take a while on a busy machine.
    for _ in 0..25 {
        tokio::time::sleep(Duration::from_millis(20)).await;
        let [_, peak, _] = calls.0.lock().unwrap()[&hook.customer];
        if peak > 1 || hook.fails {
            break;
        }
    }
    count(|[running, peak, starts]| [running - 1, peak, starts]);
    if hook.fails { Err(JobError::retry("503")) } else { Ok(()) }
}

fn webhook(customer: &str, fails: bool) -> Enqueue<Webhook> {
    Enqueue::new(&Webhook { customer: customer.into(), fails }).limit(format!("partner/{customer}"))
}

#[cfg(feature = "sqlite")]
#[test_macros::actix]
async fn three_nodes_run_at_most_two_jobs_per_limit_key_even_if_some_jobs_fail() {
    let (folder, calls) = (tempfile::tempdir().unwrap(), Arc::<Calls>::default());
    let mut nodes: Vec<Mesh> = Vec::new();
    for name in ["a", "b", "c"] {
        let node = Mesh::builder(name)
            .store(Store::sqlite(folder.path().join("jobs.db")))
            .seeds(unless_unlinked(nodes.first().map(|seed| seed.gossip_addr().to_string())))
            .slots(8)
            .limit("partner/*", Limit::new().concurrency(2))
            .data(calls.clone())
            .job(deliver);
        nodes.push(node.start().await.unwrap());
    }
    let hour = Duration::from_secs(3_600);
    for _ in 0..2 {
        nodes[0].enqueue(webhook("acme", true).backoff(hour, hour)).await.unwrap();
    }
    let jobs = (0..120).map(async |n| {
        let node = &nodes[n % 3];
        let ticket = node.enqueue(webhook(["acme", "globex"][n % 2], false)).await.unwrap();
        node.outcome(&ticket).await.unwrap()
    });
    assert!(join_all(jobs).await.iter().all(|outcome| *outcome == Outcome::Succeeded(())));

    let expected = [("acme".into(), [0, 2, 62]), ("globex".into(), [0, 2, 60])];
    assert_eq!(*calls.0.lock().unwrap(), HashMap::from(expected));
    join_all(nodes.iter().map(|node| node.shutdown(Duration::ZERO))).await;
}

#[cfg(feature = "sqlite")]
#[test_macros::actix]
async fn builder_limit_does_not_override_a_limit_set_at_run_time() {
    let folder = tempfile::tempdir().unwrap();
    let start = async |jobs| {
        let limit = Limit::new().concurrency(jobs);
        let node = Mesh::builder("a").store(Store::sqlite(folder.path().join("jobs.db")));
        node.limit("a", limit).limit("b", limit).start().await.unwrap()
    };
    let first = start(1).await;
    assert!(first.set_limit("b", Limit::new().concurrency(7)).await.unwrap());
    first.shutdown(Duration::ZERO).await;

    let second = start(2).await;
    let limits = second.limits().await.unwrap();
    let limits: Vec<_> = limits.iter().map(|it| (it.limit.concurrency, it.is_default)).collect();
    assert_eq!(limits, [(Some(2), true), (Some(7), false)]);
    second.shutdown(Duration::ZERO).await;
}

#[test_macros::actix]
async fn a_test_mesh_applies_rates_by_its_own_clock() {
    let minute = Duration::from_secs(60);
    for target in [
        LimitTarget::key("partner/acme"),
        LimitTarget::tenant("*"),
        LimitTarget::queue("default"),
        LimitTarget::handler("web*"),
    ] {
        let builder =
            Mesh::builder("a").store(Store::memory()).data(Arc::<Calls>::default()).job(deliver);
        let builder = builder.limit(target.clone(), Limit::new().rate(1, minute).burst(2));
        let test = TestMesh::start(builder).await.unwrap();
        for _ in 0..5 {
            test.mesh().enqueue(webhook("acme", false)).await.unwrap();
        }
        assert_eq!(test.drain().await.succeeded, 2, "{target}");
        assert_eq!(test.mesh().limits().await.unwrap()[0].waiting, 3, "{target}");
        test.advance(minute);
        assert_eq!(test.drain().await.succeeded, 1, "{target}");
        assert!(test.mesh().remove_limit(target.clone()).await.unwrap());
        assert_eq!(test.drain().await.succeeded, 2, "{target}");
    }
}

/// Refuses the first call, as a provider does with status 429.
#[cfg(feature = "sqlite")]
async fn call_provider(
    _: Webhook,
    cx: JobContext,
    calls: Data<Arc<Mutex<Vec<Instant>>>>,
) -> Result<(), JobError> {
    let is_first = {
        let mut calls = calls.lock().unwrap();
        calls.push(Instant::now());
        calls.len() == 1
    };
    if is_first { Err(cx.pause_and_snooze(RETRY_AFTER, "429").await) } else { Ok(()) }
}

#[cfg(feature = "sqlite")]
const RETRY_AFTER: Duration = Duration::from_millis(600);

#[cfg(feature = "sqlite")]
#[test_macros::actix]
async fn refused_handler_pauses_its_limit_key_on_all_nodes() {
    let (folder, calls) = (tempfile::tempdir().unwrap(), Arc::<Mutex<Vec<Instant>>>::default());
    let mut nodes: Vec<Mesh> = Vec::new();
    for name in ["a", "b"] {
        let node = Mesh::builder(name)
            .store(Store::sqlite(folder.path().join("jobs.db")))
            .seeds(unless_unlinked(nodes.first().map(|seed| seed.gossip_addr().to_string())))
            .limit("partner/*", Limit::new().concurrency(1))
            .data(calls.clone())
            .job(call_provider);
        nodes.push(node.start().await.unwrap());
    }
    let jobs = (0..6).map(async |n| {
        let ticket = nodes[n % 2].enqueue(webhook("acme", false).max_attempts(1)).await.unwrap();
        nodes[n % 2].outcome(&ticket).await.unwrap()
    });
    assert_eq!(join_all(jobs).await, vec![Outcome::Succeeded(()); 6]);

    let calls = calls.lock().unwrap().clone();
    assert_eq!(calls.len(), 7);
    // The store counts whole milliseconds.
    assert!(calls[1] - calls[0] + Duration::from_millis(2) >= RETRY_AFTER, "{calls:?}");
    assert_eq!(nodes[1].pauses().await.unwrap(), []);
    join_all(nodes.iter().map(|node| node.shutdown(Duration::ZERO))).await;
}

#[test_macros::actix]
async fn step_pauses_the_limit_key_of_its_flow_and_an_operator_pauses_a_tenant() {
    async fn flow(hook: Webhook, cx: FlowContext) -> Result<(), JobError> {
        cx.step("call", async move |step| match hook.fails {
            true => Err(step.pause_and_snooze(Duration::from_secs(60), "429").await),
            false => Ok(()),
        })
        .await
    }
    let test = TestMesh::start(Mesh::builder("a").store(Store::memory()).job(flow)).await.unwrap();
    let (mesh, acme) = (test.mesh(), Tenant::new("acme").unwrap());
    mesh.enqueue(webhook("acme", true)).await.unwrap();
    test.drain().await;
    assert_eq!(mesh.pause_tenant(&acme, None).await, Ok(true));
    let pauses = mesh.pauses().await.unwrap();
    let pauses: Vec<_> = pauses.iter().map(|it| (&*it.name, it.ends_in.is_some())).collect();
    assert_eq!(pauses, [("partner/acme", true), ("acme", false)]);

    mesh.enqueue(webhook("acme", false)).await.unwrap();
    mesh.enqueue(webhook("globex", false).tenant("acme")).await.unwrap();
    assert_eq!(test.drain().await.succeeded, 0);
    assert_eq!(mesh.resume_limit_key("partner/acme").await, Ok(true));
    assert_eq!(test.drain().await.succeeded, 1);
    assert_eq!(mesh.resume_tenant(&acme).await, Ok(true));
    assert_eq!(test.drain().await.succeeded, 1);
}

#[test_macros::actix]
async fn invalid_limits_and_limit_keys_are_rejected() {
    let refused =
        Mesh::builder("a").store(Store::memory()).limit("a/*", Limit::new().burst(3)).start().await;
    let text = "the limit of key a/*: a burst needs a rate; set a rate too, or leave out the burst";
    assert_eq!(refused.err().unwrap().to_string(), text);

    let builder =
        Mesh::builder("a").store(Store::memory()).data(Arc::<Calls>::default()).job(deliver);
    let test = TestMesh::start(builder).await.unwrap();
    let (mesh, one) = (test.mesh(), Limit::new().concurrency(1));
    let zero = InvalidLimit::Count { what: "concurrency", value: 0 };
    assert_eq!(mesh.set_limit("a", one.concurrency(0)).await, Err(LimitError::Invalid(zero)));
    for target in ["".into(), "*/a".into(), "k".repeat(257).into(), LimitTarget::queue("a b")] {
        let error = mesh.set_limit(target, one).await.unwrap_err().to_string();
        assert!(error.contains("is not a valid pattern"), "{error}");
    }
    for key in [String::new(), "a\0".into(), "k".repeat(257)] {
        let refused = mesh.enqueue(webhook("acme", false).limit(key)).await;
        assert_matches!(refused, Err(EnqueueError::BadLimitKey(_)));
    }
    assert_eq!(mesh.limits().await.unwrap(), []);
}

#[test_macros::actix]
async fn handler_cannot_enqueue_a_cost_above_the_burst() {
    async fn fan_out(hook: Webhook, cx: JobContext) -> Result<(), JobError> {
        if hook.customer != "parent" {
            return Ok(());
        }
        let job = |cost| webhook("acme", false).limit_cost("llm", cost);
        for refused in [
            cx.enqueue(job(11)).await.map(drop),
            cx.enqueue_detached("child", job(11)).await.map(drop),
            cx.enqueue_batch(Batch::new().with(job(1)).with(job(11))).await.map(drop),
            cx.mesh()?.enqueue(job(11)).await.map(drop),
        ] {
            assert_matches!(refused, Err(EnqueueError::Cost(CostError::AboveBurst { .. })));
        }
        cx.enqueue(job(10)).await?;
        Ok(())
    }
    let rate = Limit::new().rate(10, Duration::from_secs(1));
    let node = Mesh::builder("a").store(Store::memory()).limit("llm", rate).job(fan_out);
    let test = TestMesh::start(node).await.unwrap();
    test.mesh().enqueue(webhook("parent", false)).await.unwrap();
    assert_eq!(test.drain().await.succeeded, 2);
}

#[test_macros::actix]
async fn handler_pauses_only_the_key_that_it_names_or_its_only_key() {
    type Reason = Arc<Mutex<String>>;
    async fn refused(hook: Webhook, cx: JobContext, reason: Data<Reason>) -> Result<(), JobError> {
        let time = Duration::from_secs(60);
        let error = match &*hook.customer {
            "" => cx.pause_and_snooze(time, "429").await,
            key => cx.pause_key_and_snooze(key, time, "429").await,
        };
        *reason.lock().unwrap() = error.to_string();
        Err(error)
    }
    let several = "429 (the job has several limit keys; to pause one, use pause_key_and_snooze)";
    let cases: [(&[&str], &str, &[&str], &str); 4] = [
        (&[], "", &[], "429 (the job has no limit key to pause)"),
        (&["a"], "", &["a"], "429"),
        (&["a", "b"], "", &[], several),
        (&["a", "b"], "b", &["b"], "429"),
    ];
    for (keys, named, paused, expected) in cases {
        let reason = Reason::default();
        let node = Mesh::builder("a").store(Store::memory()).data(reason.clone()).job(refused);
        let test = TestMesh::start(node).await.unwrap();
        let job = Enqueue::new(&Webhook { customer: named.into(), fails: true });
        test.mesh()
            .enqueue(keys.iter().fold(job, |job, key| job.limit_cost(key, 2)))
            .await
            .unwrap();
        test.drain().await;
        let pauses = test.mesh().pauses().await.unwrap();
        assert_eq!(Vec::from_iter(pauses.iter().map(|it| &*it.name)), paused);
        assert_eq!(*reason.lock().unwrap(), expected);
    }
}
