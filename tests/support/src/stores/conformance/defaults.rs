//! Tests how jobs inherit their queue and maximum number of attempts from their handlers.

use meshwork_protocol::id::{Generation, Owner};
use meshwork_protocol::job::JobSpec;
use meshwork_protocol::store::jobs::defaults::{HandlerDefaults, Inherits};
use meshwork_protocol::store::*;

use super::fixtures::*;
use crate::stores::*;

async fn register_with(t: &Subject, name: &str, queue: &str, max_attempts: u32) -> Owner {
    let defaults = HandlerDefaults {
        queue: Some(queue.parse().unwrap()),
        max_attempts,
        ..HandlerDefaults::default()
    };
    let register = Register {
        node: node(name),
        at_least: Generation(1),
        gossip: None,
        over: None,
        ended: true,
        process: None,
        slots: 2,
        handlers: handlers().with_defaults([(handler("digest"), defaults)].into()),
        term: None,
    };
    Owner { node: node(name), generation: ask(&t.store, register).await.unwrap().generation }
}

/// Inserts jobs as the command line does. The two flags are whether the job inherits its queue and
/// its attempts.
async fn enqueue(t: &Subject, jobs: impl IntoIterator<Item = (JobSpec, bool, bool)>) {
    let jobs = jobs.into_iter().map(|(mut job, queue, attempts)| {
        job.terms.inherits = Inherits { queue, attempts };
        unclaimed(job, "cli")
    });
    insert(&t.store, &owner("cli", 0), jobs.collect()).await;
}

/// Returns the queue and attempts of a job, as in `mail 9`.
async fn options(t: &Subject, n: u64) -> String {
    let job = ask(&t.store, ReadJob { job: id(n) }).await.unwrap().unwrap().spec;
    let queue = job.terms.queue.as_ref().map_or("default", |queue| queue.as_str());
    format!("{queue} {}", job.max_attempts)
}

fn one_of_each() -> [(JobSpec, bool, bool); 4] {
    [
        (spec(1), true, true),
        (spec(2), false, true),
        (spec(3), true, false),
        (in_queue(4, "x"), false, true),
    ]
}

async fn assert_one_of_each(t: &Subject, a: &Owner) {
    assert_eq!(brief(&claim_due(&t.store, a, 9).await), [(id(2), 1, 1), (id(4), 1, 1)]);
    for (n, expected) in [(1, "mail 9"), (2, "default 9"), (3, "mail 3"), (4, "x 9")] {
        assert_eq!(options(t, n).await, expected);
    }
    set_paused(t, "mail", false).await;
    assert_eq!(brief(&claim_due(&t.store, a, 9).await), [(id(1), 1, 1), (id(3), 1, 1)]);
}

pub(super) async fn job_inherits_unset_options_from_its_handler(t: Subject) {
    let a = register_with(&t, "a", "mail", 9).await;
    set_paused(&t, "mail", true).await;
    enqueue(&t, one_of_each()).await;
    assert_one_of_each(&t, &a).await;
}

pub(super) async fn first_registration_of_a_handler_applies_its_defaults_to_jobs_enqueued_earlier(
    t: Subject,
) {
    set_paused(&t, "mail", true).await;
    enqueue(&t, one_of_each()).await;
    let queues = ask(&t.store, ListQueues).await.unwrap();
    let waiting: Vec<_> = queues.iter().map(|it| (it.queue.as_str(), it.waiting)).collect();
    assert_eq!(waiting, [("default", 3), ("mail", 0), ("x", 1)]);
    let unserved = ask(&t.store, Unserved { by: vec![], known: vec![] }).await.unwrap();
    assert_eq!(unserved, [UnservedHandler { handler: handler("digest"), waiting: 4 }]);
    let a = register_with(&t, "a", "mail", 9).await;
    register_with(&t, "b", "later", 7).await;
    assert_one_of_each(&t, &a).await;
}

pub(super) async fn large_backlog_stays_unclaimed_after_inheriting_a_paused_queue(t: Subject) {
    set_paused(&t, "mail", true).await;
    // PostgreSQL needs three batches for this many jobs.
    enqueue(&t, (0..2_100).map(|n| (spec(n), true, true))).await;
    let a = register_with(&t, "a", "mail", 9).await;
    for _ in 0..3 {
        assert_eq!(claim_due(&t.store, &a, 9).await, []);
    }
    let queues = ask(&t.store, ListQueues).await.unwrap();
    let waiting: Vec<_> = queues.iter().map(|it| (it.queue.as_str(), it.waiting)).collect();
    assert_eq!(waiting, [("mail", 2_100)]);
}

pub(super) async fn handler_defaults_come_from_the_live_node_that_registered_last(t: Subject) {
    let inherited = async |n| {
        enqueue(&t, [(spec(n), true, true)]).await;
        options(&t, n).await
    };
    let old = register_with(&t, "old", "mail", 9).await;
    assert_eq!(inherited(1).await, "mail 9");
    let canary = register_with(&t, "canary", "post", 2).await;
    assert_eq!(inherited(2).await, "post 2");
    ask(&t.store, Retire { owner: canary }).await.unwrap();
    assert_eq!(inherited(3).await, "mail 9", "the rollback has taken effect");
    let new = register_with(&t, "new", "letters", 4).await;
    for owner in [new, old] {
        ask(&t.store, Retire { owner }).await.unwrap();
    }
    assert_eq!(inherited(4).await, "letters 4", "no node is left");
    assert_eq!([options(&t, 1).await, options(&t, 2).await], ["mail 9", "post 2"]);
}
