//! Named queues and pauses.

use std::time::Duration;

use meshwork_protocol::fair::ClaimFilter;
use meshwork_protocol::id::{FencingToken, Generation};
use meshwork_protocol::job::{Due, JobSpec, JobState, Terms};
use meshwork_protocol::store::bounds::PROMOTE_MAX;
use meshwork_protocol::store::*;

use crate::stores::*;

use super::fixtures::*;

pub(super) async fn no_job_of_a_paused_queue_is_claimed_or_started(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    let claimed = |spec| NewJob { claim: true, ..unclaimed(spec, "a") };
    let mail = |n| in_queue(n, "mail");
    insert(&t.store, &a, vec![claimed(mail(1)), claimed(mail(2))]).await;
    assert_eq!(start(&t.store, &a, vec![claim(1, 1)]).await, [true]);
    assert!(set_paused(&t, "mail", true).await);
    assert!(!set_paused(&t, "mail", true).await);
    let later = JobSpec { due: Due::After { ms: 5 }, ..mail(4) };
    let jobs = vec![mail(3), later, in_queue(5, "other"), spec(6)];
    let token = FencingToken(1);
    assert_eq!(
        insert(&t.store, &a, jobs.into_iter().map(claimed).collect()).await,
        [
            Inserted::Unclaimed,
            Inserted::Unclaimed,
            Inserted::Claimed(token),
            Inserted::Claimed(token)
        ]
    );
    let claims = vec![claim(2, 1), claim(5, 1), claim(6, 1)];
    assert_eq!(start(&t.store, &a, claims).await, [false, true, true]);
    t.clock.advance(Duration::from_millis(5));
    assert_eq!(claim_due(&t.store, &b, 9).await, []);
    assert_eq!(state(&t.store, 4).await, JobState::Scheduled, "no claim costs it anything");
    assert_eq!(ask(&t.store, NextDue::of(node("b"))).await, Ok(Upcoming::default()));
    assert_eq!(finish(&t.store, vec![succeeded(1, 1)]).await, [true], "what runs goes on");
    let (queue, paused_ms) = ("mail".parse().unwrap(), Some(START_MS));
    let status = QueueStatus { queue, paused_ms, waiting: 3 };
    assert_eq!(ask(&t.store, ListQueues).await, Ok(vec![status]));
    assert!(set_paused(&t, "mail", false).await);
    assert!(!set_paused(&t, "mail", false).await);
    let resumed = claim_due(&t.store, &b, 9).await;
    assert_eq!(brief(&resumed), [(id(2), 3, 1), (id(3), 1, 1), (id(4), 1, 1)]);
    assert_eq!(ask(&t.store, ListQueues).await, Ok(vec![]));
}

pub(super) async fn due_backlog_in_other_lanes_does_not_delay_a_job(t: Subject) {
    let register = Register {
        node: node("a"),
        at_least: Generation(1),
        gossip: None,
        over: None,
        ended: true,
        process: None,
        slots: 2,
        handlers: set(&["archive", "digest"]),
        term: None,
    };
    ask(&t.store, register).await.unwrap();
    let a = owner("a", 1);
    set_paused(&t, "mail", true).await;
    // Give another handler and a paused queue more due jobs than one claim can move from scheduled
    // to queued, and then add an urgent job.
    let backlog = PROMOTE_MAX as u64 + 9;
    let soon = |spec| unclaimed(JobSpec { due: at(1), ..spec }, "a");
    let archive = |n| JobSpec { handler: handler("archive"), ..spec(n) };
    insert(&t.store, &a, (0..backlog).map(|n| soon(archive(n))).collect()).await;
    let paused = (backlog..2 * backlog).map(|n| soon(in_queue(n, "mail")));
    insert(&t.store, &a, paused.collect()).await;
    let urgent = JobSpec { priority: 9, due: at(2), ..spec(2 * backlog) };
    insert(&t.store, &a, vec![unclaimed(urgent, "a")]).await;
    t.clock.advance(Duration::from_millis(5));
    assert_eq!(brief(&claim_due(&t.store, &a, 1).await), [(id(2 * backlog), 1, 1)]);
}

pub(super) async fn queue_is_reported_as_used_once_it_has_had_a_job(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let was_used = async |queue: &str| {
        ask(&t.store, WasQueueUsed { queue: queue.parse().unwrap() }).await.unwrap()
    };
    set_paused(&t, "q0", true).await;
    assert_eq!((was_used("default").await, was_used("q0").await), (true, false));
    // PostgreSQL puts the last of these queues into a shared lane.
    let jobs = (0..12).map(|n| unclaimed(in_queue(n, &format!("q{n}")), "a"));
    insert(&t.store, &a, jobs.collect()).await;
    cancel(&t, [0, 11]).await;
    for n in 0..=12 {
        assert_eq!(was_used(&format!("q{n}")).await, n < 12, "q{n}");
    }
}

pub(super) async fn jobs_that_name_no_queue_are_in_the_default_one(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    set_paused(&t, "default", true).await;
    let jobs = vec![claimed(1, &a), NewJob { claim: true, ..unclaimed(in_queue(2, "x"), "a") }];
    let inserted = insert(&t.store, &a, jobs).await;
    assert_eq!(inserted, [Inserted::Unclaimed, Inserted::Claimed(FencingToken(1))]);
    assert_eq!(claim_due(&t.store, &a, 9).await, []);
    set_paused(&t, "default", false).await;
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(1), 1, 1)]);
}

pub(super) async fn handler_operations_cover_jobs_in_every_queue(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let mut first = in_queue(1, "x");
    first.terms.unique = Some("k".into());
    let second = JobSpec { terms: Terms { queue: None, ..first.terms.clone() }, ..spec(2) };
    let inserted = insert(&t.store, &a, vec![unclaimed(first, "a"), unclaimed(second, "a")]).await;
    assert_eq!(inserted, [Inserted::Unclaimed, Inserted::Another(id(1))]);
    let unserved = ask(&t.store, Unserved { by: vec![], known: vec![] }).await.unwrap();
    assert_eq!(unserved, [UnservedHandler { handler: handler("digest"), waiting: 1 }]);
    assert_eq!(
        ask(&t.store, Unserved { by: vec![handlers().digest()], known: vec![] }).await,
        Ok(vec![])
    );
    let limited = ClaimFilter { handlers: [handler("digest")].into(), ..ClaimFilter::default() };
    let due = ClaimDue { owner: a.clone(), max: 9, start: 0, except: limited.into() };
    assert_eq!(ask(&t.store, due).await, Ok(vec![]));
    assert_eq!(list(&t, |it| it.handler = Some(handler("digest"))).await.len(), 1);
    // A node that registers later also runs the handler's jobs in that queue.
    let [b] = register(&t.store, ["b"]).await;
    assert_eq!(brief(&claim_due(&t.store, &b, 9).await), [(id(1), 1, 1)]);
}
