//! Signals, waits, children and compensations.

use std::assert_matches;
use std::sync::Arc;

use meshwork_protocol::id::Tenant;
use meshwork_protocol::job::metadata::Metadata;
use meshwork_protocol::job::{ClaimedJob, Disposition, Due, JobSpec, JobState, Terms};
use meshwork_protocol::store::flows::mailbox::LISTED_MAIL_MAX;
use meshwork_protocol::store::flows::mailbox::{ChildKind, MailRecord, ReadMailbox};
use meshwork_protocol::store::flows::signals::UNREAD_SIGNALS_MAX;
use meshwork_protocol::store::flows::signals::{PostSignal, Posted, Receiver};
use meshwork_protocol::store::flows::wake::SignalAndClaim;
use meshwork_protocol::store::jobs::retry::RetryRefusal;
use meshwork_protocol::store::*;

use super::fixtures::*;
use super::flow_fixtures::*;
use crate::stores::*;

pub(super) async fn signals_sent_before_the_flow_waits_are_delivered_in_order_without_duplicates(
    t: Subject,
) {
    running(&t).await;
    for n in [7, 3, 7] {
        assert_eq!(send(&t, "paid", n).await, Posted::Stored(id(1)));
    }
    let receive = |name| poll(&t, claim(1, 1), name, &["signal paid"], None);
    assert_eq!(poll(&t, claim(1, 9), "stale", &["signal paid"], None).await, Saved::NotOwner);
    for _ in 0..2 {
        assert_eq!(receive("first").await, answered("signal paid", "7"));
    }
    send(&t, "paid", 7).await;
    assert_eq!(receive("second").await, answered("signal paid", "3"));
    assert_eq!(receive("third").await, Saved::Waiting(None));
}

pub(super) async fn signal_wakes_its_flow_whether_it_arrives_before_or_after_the_flow_suspends(
    t: Subject,
) {
    let a = running(&t).await;
    poll(&t, claim(1, 1), "first", &["signal a"], None).await;
    send(&t, "a", 1).await;
    snooze(&t, claim(1, 1)).await;
    assert_eq!(run(&t, &a).await, [id(1)]);

    // This attempt does not reach the first wait. That wait must then neither wake the job nor
    // consume a signal.
    poll(&t, claim(1, 2), "second", &["signal b"], None).await;
    snooze(&t, claim(1, 2)).await;
    send(&t, "a", 2).await;
    assert_eq!(run(&t, &a).await, []);
    send(&t, "b", 3).await;
    assert_eq!(run(&t, &a).await, [id(1)]);
    assert_eq!(pending(&t).await, ["signal a 1", "signal a 2", "signal b 3"]);
}

pub(super) async fn signal_with_a_claim_starts_its_flow_only_if_that_is_next(t: Subject) {
    let a = running(&t).await;
    // Returns the claimed jobs, and the names of the returned steps.
    let send = async |name, n| {
        let claim =
            ClaimAndReport(ClaimDue { owner: a.clone(), max: 1, start: 1, except: Arc::default() });
        let request = SignalAndClaim { signal: signal(1, name, n), claim, known: None };
        let it = ask(&t.store, request).await.unwrap();
        assert_eq!(it.posted, Ok(Posted::Stored(id(1))));
        let claims: Vec<_> = it.claimed.unwrap().jobs.iter().map(ClaimedJob::claim).collect();
        let steps = it.steps.iter().flat_map(|it| &it.flow.steps).map(|it| &*it.name);
        (claims, steps.collect::<Vec<_>>().join(" "))
    };
    poll(&t, claim(1, 1), "first", &["signal a"], None).await;
    snooze(&t, claim(1, 1)).await;
    assert_eq!(send("other", 1).await, (vec![], String::new()), "the flow stays suspended");
    assert_eq!(send("a", 2).await, (vec![claim(1, 2)], "first".into()));
    assert_eq!(
        poll(&t, claim(1, 2), "first", &["signal a"], None).await,
        answered("signal a", "2")
    );

    insert(&t.store, &a, vec![unclaimed(spec(2), "a")]).await;
    t.clock.advance(MS);
    assert_eq!(send("other", 3).await, (vec![], String::new()), "a running flow needs no claim");
    poll(&t, claim(1, 2), "second", &["signal a"], None).await;
    snooze(&t, claim(1, 2)).await;
    assert_eq!(send("a", 4).await, (vec![claim(2, 1)], String::new()), "the older job is next");
    assert_eq!(run(&t, &a).await, [id(1)]);
}

pub(super) async fn wait_for_several_signals_consumes_only_the_earliest_one(t: Subject) {
    running(&t).await;
    let both = |name, ms| poll(&t, claim(1, 1), name, &["signal a", "signal b"], Some(ms));
    assert_eq!(both("short", 9).await, Saved::Waiting(Some(9)));
    assert_eq!(both("exact", 10).await, Saved::Waiting(Some(10)));
    t.clock.advance(4 * MS);
    assert_eq!(both("exact", 500).await, Saved::Waiting(Some(6)));
    t.clock.advance(6 * MS);
    send(&t, "b", 1).await;
    t.clock.advance(MS);
    send(&t, "a", 2).await;
    send(&t, "b", 3).await;
    t.clock.advance(900 * MS);
    for _ in 0..2 {
        assert_eq!(both("short", 9).await, Saved::Answered("null".into()));
        assert_eq!(both("exact", 10).await, answered("signal b", "1"));
    }
    assert_eq!(both("tie", 0).await, answered("signal a", "2"));
    let cramped = SaveStep::new(claim(1, 1), "cramped", wait(&["signal b"], None, 0));
    assert_eq!(ask(&t.store, cramped).await, Ok(Saved::TooLarge));
    assert_eq!(pending(&t).await, ["signal b 3"]);
}

pub(super) async fn signal_is_refused_if_the_job_is_unknown_or_finished_or_its_mailbox_is_full(
    t: Subject,
) {
    assert_eq!(send(&t, "a", 0).await, Posted::Unknown);
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, vec![unclaimed(unique(1, "k"), "a")]).await;
    let by_key = async |tenant: &str, n| {
        let (tenant, unique) = (Tenant::new(tenant).unwrap(), "k".into());
        let to = Receiver::Holder { handler: handler("digest"), tenant, unique };
        ask(&t.store, PostSignal { to, ..signal(9, "a", n) }).await.unwrap()
    };
    assert_eq!(
        (by_key("other", 0).await, by_key("default", 0).await),
        (Posted::Unknown, Posted::Stored(id(1)))
    );
    let rest = (1..UNREAD_SIGNALS_MAX as u64).map(|n| t.store.call(signal(1, "b", n)));
    for sent in rest.collect::<Vec<_>>() {
        assert_eq!(sent.await, Ok(Posted::Stored(id(1))));
    }
    assert_eq!(send(&t, "a", 1).await, Posted::Full(id(1)));
    run(&t, &a).await;
    poll(&t, claim(1, 1), "w", &["signal a"], None).await;
    finish(&t.store, vec![succeeded(1, 1)]).await;
    assert_eq!(send(&t, "a", 1).await, Posted::Finished(id(1)));
    assert_eq!(send(&t, "a", 0).await, Posted::Stored(id(1)), "a repeat still succeeds");
    assert_eq!(by_key("default", 0).await, Posted::Stored(id(1)));
    assert_eq!(by_key("default", 1).await, Posted::Unknown);
    assert_eq!(pending(&t).await.len(), LISTED_MAIL_MAX);
    ask(&t.store, Delete { jobs: vec![id(1)] }).await.unwrap();
    insert(&t.store, &a, vec![claimed(1, &a)]).await;
    assert!(pending(&t).await.is_empty());
}

pub(super) async fn parent_wakes_after_its_last_child_finishes(t: Subject) {
    let a = running(&t).await;
    let children = || vec![spec(2), serial(3, "s"), serial(4, "s"), expiring(5, at(0))];
    tie(&t, claim(1, 1), "c", ChildKind::Attached, children()).await;
    assert_eq!(poll(&t, claim(1, 1), "w", &["children c"], None).await, Saved::Waiting(None));
    snooze(&t, claim(1, 1)).await;
    assert_eq!(run(&t, &a).await, [id(2), id(3)]);
    finish(&t.store, vec![succeeded(2, 1), ended(3, Disposition::Dead("n\"ö\n".into()))]).await;
    assert_eq!(run(&t, &a).await, [id(4)]);
    finish(&t.store, vec![ended(4, Disposition::Cancelled)]).await;
    assert_eq!(ask(&t.store, Delete { jobs: (2..6).map(id).collect() }).await.unwrap().len(), 4);

    assert_eq!(run(&t, &a).await, [id(1)]);
    assert_eq!(tie(&t, claim(1, 2), "c", ChildKind::Attached, children()).await, Saved::Stored);
    assert_eq!(run(&t, &a).await, []);
    let all = r#"{"succeeded":2},{"dead":{"error":"n\"ö\n","attempts":1}},"cancelled","expired""#;
    for name in ["w", "again"] {
        assert_eq!(
            poll(&t, claim(1, 2), name, &["children c"], None).await,
            answered("children c", all)
        );
    }
}

pub(super) async fn cancelling_a_parent_cancels_its_attached_descendants(t: Subject) {
    let a = running(&t).await;
    tie(&t, claim(1, 1), "c", ChildKind::Attached, vec![spec(2), spec(3)]).await;
    run(&t, &a).await;
    tie(&t, claim(1, 1), "d", ChildKind::Detached, vec![spec(4)]).await;
    tie(&t, claim(2, 1), "c", ChildKind::Attached, vec![spec(5)]).await;
    insert(&t.store, &a, vec![unclaimed(after(7, &[(5, true)]), "a")]).await;
    snooze(&t, claim(1, 1)).await;
    snooze(&t, claim(2, 1)).await;
    cancel(&t, [1]).await;
    for n in [2, 5, 7] {
        assert_eq!(state(&t.store, n).await, JobState::Cancelled, "{n}");
    }
    assert_eq!(renew(&t.store, &a).await, Ok(vec![claim(3, 1)]));
    assert_eq!(
        tie(&t, claim(3, 1), "late", ChildKind::Detached, vec![spec(6)]).await,
        Saved::Cancelled
    );
    assert_eq!(run(&t, &a).await, [id(4)]);
}

pub(super) async fn compensations_run_in_reverse_after_the_children_have_stopped(t: Subject) {
    let a = running(&t).await;
    let metadata = Some(Metadata::new([("locale", "dé")]).unwrap());
    let terms = Terms { metadata, serial: Some("s".into()), ..Terms::default() };
    let first =
        JobSpec { terms, priority: 3, arguments: r#"{"b": "\u0000", "a": 1.0}"#.into(), ..spec(2) };
    tie(&t, claim(1, 1), "x", ChildKind::Undo, vec![first.clone()]).await;
    tie(&t, claim(1, 1), "a", ChildKind::Undo, vec![spec(3)]).await;
    tie(&t, claim(1, 1), "c", ChildKind::Attached, vec![spec(4)]).await;
    assert_eq!(run(&t, &a).await, [id(4)]);
    finish(&t.store, vec![ended(1, Disposition::Dead("no".into()))]).await;
    let refusals = ask(&t.store, CheckRetry { jobs: vec![id(1)] }).await;
    assert_eq!(refusals, Ok(vec![(id(1), RetryRefusal::Compensated)]));
    ask(&t.store, Delete { jobs: vec![id(1)] }).await.unwrap();
    assert_eq!(run(&t, &a).await, []);
    finish(&t.store, vec![succeeded(4, 1)]).await;
    assert_eq!(run(&t, &a).await, [id(3)]);
    finish(&t.store, vec![ended(3, Disposition::Dead("no".into()))]).await;
    assert_eq!(*claim_due(&t.store, &a, 9).await[0].spec, first);
}

pub(super) async fn compensations_wait_for_running_descendants_at_any_depth(t: Subject) {
    let a = running(&t).await;
    tie(&t, claim(1, 1), "u", ChildKind::Undo, vec![spec(9)]).await;
    for n in 1..4 {
        tie(&t, claim(n, 1), "c", ChildKind::Attached, vec![spec(n + 1)]).await;
        assert_eq!(run(&t, &a).await, [id(n + 1)]);
    }
    for n in [1, 2] {
        snooze(&t, claim(n, 1)).await;
    }
    cancel(&t, [1]).await;
    for n in [3, 4] {
        assert_eq!(run(&t, &a).await, []);
        finish(&t.store, vec![succeeded(n, 1)]).await;
    }
    assert_eq!(run(&t, &a).await, [id(9)]);
}

pub(super) async fn dead_flow_cancels_its_children_only_if_it_has_compensations(t: Subject) {
    let a = running(&t).await;
    let fragile = JobSpec { max_attempts: 1, ..spec(4) };
    insert(&t.store, &a, [spec(2), spec(3), fragile].map(|it| unclaimed(it, "a")).into()).await;
    run(&t, &a).await;
    for (n, undo) in [(1, vec![spec(11)]), (2, vec![]), (3, vec![spec(13)]), (4, vec![spec(14)])] {
        tie(&t, claim(n, 1), "undo", ChildKind::Undo, undo).await;
        tie(&t, claim(n, 1), "c", ChildKind::Attached, vec![spec(20 + n)]).await;
    }
    let dead = |n| ended(n, Disposition::Dead("no".into()));
    finish(&t.store, vec![succeeded(1, 1), dead(2), dead(3)]).await;
    // Losing its node halts a flow, even in its last attempt.
    let [restarted] = register(&t.store, ["a"]).await;
    assert_eq!(state(&t.store, 4).await, JobState::Failed);
    assert_eq!(run(&t, &restarted).await, [id(21), id(22), id(24), id(13)]);
    assert_eq!(ask(&t.store, RetryJobs { jobs: vec![id(2), id(3)] }).await, Ok(vec![id(2)]));
}

pub(super) async fn bulk_actions_respect_the_waits_and_compensations_of_a_flow(t: Subject) {
    let a = running(&t).await;
    for (n, how) in [(2, ChildKind::Undo), (3, ChildKind::Attached), (4, ChildKind::Detached)] {
        tie(&t, claim(1, 1), &n.to_string(), how, vec![spec(n)]).await;
    }
    let waiting = poll(&t, claim(1, 1), "w", &["signal a"], Some(99)).await;
    snooze(&t, claim(1, 1)).await;
    ask(&t.store, RunNow { jobs: vec![id(1)], only_halted: false }).await.unwrap();
    cancel(&t, [3, 4]).await;
    assert_eq!(run(&t, &a).await, [id(1)]);
    assert_eq!(poll(&t, claim(1, 2), "w", &["signal a"], Some(99)).await, waiting);
    let refusals = async || ask(&t.store, CheckRetry { jobs: vec![id(3), id(4)] }).await.unwrap();
    assert_eq!(refusals().await, []);
    snooze(&t, claim(1, 2)).await;
    cancel(&t, [1]).await;
    assert_eq!(refusals().await, [(id(3), RetryRefusal::Compensated)]);
}

pub(super) async fn cancelled_parent_cancels_its_children_even_if_its_attempt_then_fails(
    t: Subject,
) {
    running(&t).await;
    tie(&t, claim(1, 1), "c", ChildKind::Attached, vec![spec(2)]).await;
    cancel(&t, [1]).await;
    finish(&t.store, vec![ended(1, Disposition::Dead("no".into()))]).await;
    assert_eq!(state(&t.store, 2).await, JobState::Cancelled);
}

pub(super) async fn a_repeated_signal_does_not_reach_the_next_holder_of_a_unique_key(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let to =
        Receiver::Holder { handler: spec(1).handler, tenant: spec(1).tenant, unique: "k".into() };
    let send =
        async |n| ask(&t.store, PostSignal { to: to.clone(), ..signal(0, "a", n) }).await.unwrap();
    for n in [1, 2] {
        insert(&t.store, &a, vec![unclaimed(unique(n, "k"), "a")]).await;
        assert_eq!([send(1).await, send(n).await], [id(1), id(n)].map(Posted::Stored));
        run(&t, &a).await;
        poll(&t, claim(n, 1), "w", &["signal a"], None).await;
        die(&t, n).await;
    }
    ask(&t.store, Delete { jobs: vec![id(1)] }).await.unwrap();
    assert_eq!([send(1).await, send(2).await], [Posted::Unknown, Posted::Stored(id(2))]);
}

pub(super) async fn undelivered_signal_can_be_sent_again(t: Subject) {
    let a = begin(&t, [unique(1, "k")]).await;
    for n in [1, 2] {
        ask(&t.store, keyed(n)).await.unwrap();
    }
    let statuses = async || -> Vec<_> {
        let mail = ask(&t.store, ReadMailbox { job: id(1) }).await.unwrap();
        mail.iter().map(MailRecord::status).collect()
    };
    die(&t, 1).await;
    assert_eq!(send(&t, "a", 1).await, Posted::Finished(id(1)));
    assert_eq!(ask(&t.store, keyed(1)).await, Ok(Posted::Unknown));
    assert_eq!(statuses().await, ["undelivered"; 2]);

    insert(&t.store, &a, vec![unclaimed(unique(2, "k"), "a")]).await;
    assert_eq!(ask(&t.store, keyed(1)).await, Ok(Posted::Stored(id(2))));
    run(&t, &a).await;
    assert_eq!(poll(&t, claim(2, 1), "w", &["signal a"], None).await, answered("signal a", "1"));
    die(&t, 2).await;
    assert!(retry(&t, 1).await);
    assert_eq!(ask(&t.store, keyed(1)).await, Ok(Posted::Stored(id(2))));
    assert_eq!(ask(&t.store, keyed(2)).await, Ok(Posted::Stored(id(1))));
    assert_eq!(statuses().await, ["unread"]);
    assert_eq!(pending(&t).await, ["signal a 2"]);
}

pub(super) async fn concurrent_signals_start_exactly_one_job_if_no_job_has_their_unique_key(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    let send = |n, job| {
        t.store.call(PostSignal { start: Some(unclaimed(unique(job, "k"), "a")), ..keyed(n) })
    };
    let posted = futures_util::future::join_all((1..4).map(|n| send(n, n))).await;
    let [job] = run(&t, &a).await[..] else { panic!("not one job: {posted:?}") };
    assert_eq!(posted, vec![Ok(Posted::Stored(job)); 3]);
    let first = (1..4).find(|n| id(*n) == job).unwrap();
    for name in ["x", "y", "z"] {
        let saved = poll(&t, claim(first, 1), name, &["signal a"], None).await;
        assert_matches!(saved, Saved::Answered(_));
    }
    die(&t, first).await;
    assert_eq!(send(1, 4).await, Ok(Posted::Stored(job)), "a repeat starts nothing");
    assert_eq!(send(5, first).await, Ok(Posted::Finished(job)));
    assert_eq!(send(5, 5).await, Ok(Posted::Stored(id(5))));
    assert_eq!(run(&t, &a).await, [id(5)]);
}

pub(super) async fn the_next_outcome_of_a_retried_child_replaces_the_earlier_one(t: Subject) {
    let a = running(&t).await;
    for (n, how) in [(2, ChildKind::Attached), (3, ChildKind::Detached)] {
        let source = format!("children {n}");
        let outcome = async |name: &str| {
            poll(&t, claim(1, 1), &format!("{name} {n}"), &[&source], None).await
        };
        tie(&t, claim(1, 1), &n.to_string(), how, vec![spec(n)]).await;
        cancel(&t, [n]).await;
        let cancelled = answered(&source, r#""cancelled""#);
        assert_eq!(outcome("first").await, cancelled);
        assert!(retry(&t, n).await);
        assert_eq!(outcome("second").await, Saved::Waiting(None));
        run(&t, &a).await;
        finish(&t.store, vec![succeeded(n, 2)]).await;
        assert_eq!(outcome("second").await, answered(&source, &format!(r#"{{"succeeded":{n}}}"#)));
        assert_eq!(outcome("first").await, cancelled);
    }
}

pub(super) async fn child_errors_are_truncated_and_exempt_from_the_size_limit(t: Subject) {
    let a = running(&t).await;
    for (first, count, chars) in [(100, 2, 1_000), (200, 64, 512), (300, 150, 256)] {
        let (children, source) = (first..first + count, format!("children {first}"));
        let jobs = children.clone().map(spec).collect();
        tie(&t, claim(1, 1), &first.to_string(), ChildKind::Attached, jobs).await;
        while !run(&t, &a).await.is_empty() {}
        let dead = children.skip(1).map(|n| ended(n, Disposition::Dead("ö\"".repeat(500))));
        finish(&t.store, dead.chain([succeeded(first, 1)]).collect()).await;
        let value = format!(r#"{{"succeeded":{first}}}"#);
        let error =
            format!(r#",{{"dead":{{"error":"{}","attempts":1}}}}"#, r#"ö\""#.repeat(chars / 2));
        let poll =
            |room| ask(&t.store, SaveStep::new(claim(1, 1), &source, wait(&[&source], None, room)));
        assert_eq!(poll(value.len() - 1).await, Ok(Saved::TooLarge));
        let values = value.clone() + &error.repeat(count as usize - 1);
        assert_eq!(poll(value.len()).await, Ok(answered(&source, &values)));
    }
}

pub(super) async fn signal_addressed_by_unique_key_does_not_reach_an_expired_job(t: Subject) {
    register(&t.store, ["a"]).await;
    // The last signal has the same id as the one sent to job 2, which expired without reading it.
    for (n, number) in [(1, 1), (2, 2), (3, 2)] {
        let mut job = unique(n, "k");
        job.terms.expires = Some(Due::After { ms: 5 });
        let post = PostSignal { start: Some(unclaimed(job, "a")), ..keyed(number) };
        assert_eq!(ask(&t.store, post).await, Ok(Posted::Stored(id(n))));
        t.clock.advance(4 * MS);
        assert_eq!(ask(&t.store, keyed(number)).await, Ok(Posted::Stored(id(n))));
        t.clock.advance(MS);
        assert_eq!(ask(&t.store, keyed(number)).await, Ok(Posted::Unknown));
    }
    assert_eq!(state(&t.store, 2).await, JobState::Cancelled);
}
