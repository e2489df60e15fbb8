//! Nodes that are restricted to some queues, or have reached a queue's cap.

use std::time::Duration;

use meshwork_protocol::fair::ClaimFilter;
use meshwork_protocol::id::{Generation, Owner};
use meshwork_protocol::job::handlers::HandlerSet;
use meshwork_protocol::job::{Due, JobSpec};
use meshwork_protocol::store::inspect::waits::WaitReason;
use meshwork_protocol::store::*;

use super::fixtures::*;
use crate::stores::*;

fn queues(names: &[&str]) -> QueueSet {
    names.iter().map(|name| unless_default(name.parse().unwrap())).collect()
}

async fn register_in(t: &Subject, name: &str, served: &[&str]) -> (Owner, HandlerSet) {
    let handlers = handlers().in_queues(queues(served));
    let register = Register {
        node: node(name),
        at_least: Generation(1),
        gossip: None,
        over: None,
        ended: true,
        process: None,
        slots: 2,
        handlers: handlers.clone(),
        term: None,
    };
    let generation = ask(&t.store, register).await.unwrap().generation;
    (Owner { node: node(name), generation }, handlers)
}

/// Inserts job N into the queue `qN`, and job 12 into the default queue. PostgreSQL puts the queues
/// from `q8` on into a shared lane.
async fn fill(t: &Subject, by: &Owner) {
    let jobs = (0..12).map(|n| in_queue(n, &format!("q{n}"))).chain([spec(12)]);
    insert(&t.store, by, jobs.map(|job| unclaimed(job, "a")).collect()).await;
}

pub(super) async fn a_restricted_node_sees_only_its_queues(t: Subject) {
    let (a, _) = register_in(&t, "a", &["q1", "q10"]).await;
    fill(&t, &a).await;
    let later = |n, queue, ms| JobSpec { due: Due::After { ms }, ..in_queue(n, queue) };
    let jobs = [later(20, "q2", 1), later(21, "q11", 2), later(22, "q10", 3)];
    insert(&t.store, &a, jobs.map(|job| unclaimed(job, "a")).into()).await;
    assert_eq!(brief(&claim_due(&t.store, &a, 99).await), [(id(1), 1, 1), (id(10), 1, 1)]);
    let upcoming = Upcoming { due_in: Some(Duration::from_millis(3)), ..Upcoming::default() };
    assert_eq!(ask(&t.store, NextDue::of(node("a"))).await, Ok(upcoming));
    t.clock.advance(Duration::from_millis(3));
    assert_eq!(brief(&claim_due(&t.store, &a, 99).await), [(id(22), 1, 1)]);
    let (b, _) = register_in(&t, "b", &["default"]).await;
    assert_eq!(brief(&claim_due(&t.store, &b, 99).await), [(id(12), 1, 1)]);
    let (b, _) = register_in(&t, "b", &[]).await;
    assert_eq!(claim_due(&t.store, &b, 99).await.len(), 13);
}

pub(super) async fn jobs_of_queues_that_no_node_serves_are_unserved(t: Subject) {
    let (a, of_a) = register_in(&t, "a", &["q1", "q10"]).await;
    let (_, of_b) = register_in(&t, "b", &["default", "q1"]).await;
    fill(&t, &a).await;
    let by = vec![of_a.digest(), of_b.digest()];
    let unserved = ask(&t.store, Unserved { by, known: vec![] }).await.unwrap();
    assert_eq!(unserved, [UnservedHandler { handler: handler("digest"), waiting: 10 }]);
    let waits = ask(&t.store, ReadWaits { jobs: [1, 2, 10, 11, 12].map(id).into() }).await;
    let lacks =
        |n| (id(n), vec![WaitReason::UnservedQueue { queue: format!("q{n}").parse().unwrap() }]);
    assert_eq!(waits, Ok(vec![lacks(2), lacks(11)]));
    assert_eq!(ask(&t.store, HandlersOf { digest: of_b.digest() }).await, Ok(Some(of_b)));
    let (_, of_c) = register_in(&t, "c", &[]).await;
    let by = vec![of_a.digest(), of_c.digest()];
    assert_eq!(ask(&t.store, Unserved { by, known: vec![] }).await, Ok(vec![]));
}

pub(super) async fn claim_skips_queues_at_their_cap(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    fill(&t, &a).await;
    let except =
        ClaimFilter { queues: queues(&["default", "q1", "q10"]), ..ClaimFilter::default() };
    let claim = ClaimDue { owner: a.clone(), max: 99, start: 0, except: except.into() };
    assert_eq!(ask(&t.store, claim).await.unwrap().len(), 10);
    let rest = claim_due(&t.store, &a, 99).await;
    assert_eq!(brief(&rest), [1, 10, 12].map(|n| (id(n), 1, 1)));
}
