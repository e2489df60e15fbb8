//! Helpers shared by the conformance cases for durable actors.

use meshwork_protocol::id::{JobId, Owner};
use meshwork_protocol::job::{Disposition, JobSpec};
use meshwork_protocol::store::actors::turns::{CloseOutcome, CloseTurn, NextWork, OpenedTurn};
use meshwork_protocol::store::flows::mailbox::ChildKind;
use meshwork_protocol::store::limits::rules::{Limit, LimitTarget};
use meshwork_protocol::store::*;

use super::flow_fixtures::{MS, die, tie};
use crate::stores::turn_requests::*;
use crate::stores::*;

pub(super) const DONE: CloseOutcome =
    CloseOutcome::Done { has_more: false, undelivered: Vec::new() };
pub(super) const MORE: CloseOutcome =
    CloseOutcome::Done { has_more: true, undelivered: Vec::new() };

/// Inserts unclaimed jobs.
pub(super) async fn put(t: &Subject, jobs: impl IntoIterator<Item = JobSpec>) {
    insert(&t.store, &owner("a", 1), jobs.into_iter().map(|it| unclaimed(it, "a")).collect()).await;
}

/// Commits a turn and asserts that this succeeds, whether or not the store reports more work for
/// the actor.
pub(super) async fn commit(t: &Subject, owner: &Owner, turn: CloseTurn) {
    let closed = close(&t.store, owner, turn.clone()).await;
    assert!([DONE, MORE].contains(&closed), "{closed:?} to {turn:?}");
}

pub(super) async fn assert_conflict(t: &Subject, owner: &Owner, turn: CloseTurn) {
    assert_eq!(close(&t.store, owner, turn.clone()).await, CloseOutcome::Conflict, "{turn:?}");
}

pub(super) fn leading(n: u64, token: u64, key: &str) -> CloseTurn {
    CloseTurn { leader: Some((claim(n, token), answer(n))), ..CloseTurn::new(actor(key), 0) }
}

/// Returns a turn that fires timer `n`, replacing it with message `n + 100`.
pub(super) fn firing(n: u64, key: &str) -> CloseTurn {
    let fires = Some((id(n), unclaimed(fired(n + 100, key), "a")));
    CloseTurn { fires, ..CloseTurn::new(actor(key), 0) }
}

/// Opens a turn that is allowed to claim a message, and describes the actor's next message or
/// timer.
pub(super) async fn next(t: &Subject, owner: &Owner, key: &str) -> String {
    let number = |job: &JobSpec| job.id.unix_ms() - START_MS;
    match open(&t.store, owner, claiming(key)).await.next {
        NextWork::Message(job) => {
            let how = if job.started_in == Some(owner.generation) { "started" } else { "claimed" };
            format!("{how} {}, token {}, attempt {}", number(&job.spec), job.token.0, job.attempt)
        }
        NextWork::Timer { spec, late, .. } => {
            format!("timer {}, {} ms late", number(&spec), late.as_millis())
        }
        other => format!("{other:?}"),
    }
}

pub(super) fn followers(opened: &OpenedTurn) -> Vec<JobId> {
    opened.followers.iter().map(|job| job.id).collect()
}

/// Returns the numbers of the test jobs that are in the store. Only jobs 0 to 199 are checked.
pub(super) async fn stored(t: &Subject) -> Vec<u64> {
    let rows = ask(&t.store, Lookup { jobs: (0..200).map(id).collect() }).await.unwrap();
    rows.iter().map(|row| row.id.unix_ms() - START_MS).collect()
}

pub(super) fn queued_in(mut job: JobSpec, queue: &str) -> JobSpec {
    job.terms.queue = Some(queue.parse().unwrap());
    job
}

/// Pauses the queue `paused`, and gives the queue `limited` a concurrency limit that is too high to
/// be reached.
pub(super) async fn restrict(t: &Subject) {
    super::fixtures::set_paused(t, "paused", true).await;
    let (target, limit) = (LimitTarget::queue("limited"), Some(Limit::new().concurrency(99)));
    ask(&t.store, SetLimit { target, limit, is_default: false }).await.unwrap();
}

/// Fails the first attempt of a job, which is due again after 10 ms.
pub(super) async fn fail(t: &Subject, n: u64) {
    let disposition = Disposition::RetryAfter { delay: 10 * MS, error: "io".into() };
    assert_eq!(
        finish(&t.store, vec![FinishedAttempt { claim: claim(n, 1), disposition }]).await,
        [true]
    );
}

/// Puts a hold on a serial key that has no other jobs. The hold belongs to the dead flow 90, whose
/// compensation is job 91.
pub(super) async fn hold(t: &Subject, owner: &Owner, key: &str) {
    put(t, [message(90, key)]).await;
    next(t, owner, key).await;
    tie(t, claim(90, 1), "undo", ChildKind::Undo, vec![spec(91)]).await;
    die(t, 90).await;
}
