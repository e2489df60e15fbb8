//! Jobs and requests that the cases share.

use std::time::Duration;

use meshwork_protocol::id::{JobId, Owner};
use meshwork_protocol::job::{Claim, Disposition, Due, JobSpec, Prerequisite, Recorded, Terms};
use meshwork_protocol::store::*;

use crate::stores::*;

pub(super) fn unique(n: u64, key: &str) -> JobSpec {
    JobSpec { terms: Terms { unique: Some(key.into()), ..Terms::default() }, ..spec(n) }
}

pub(super) fn transfer(from: &Owner, to: &Owner, claims: Vec<Claim>) -> Transfer {
    Transfer { from: from.clone(), to: to.clone(), claims, fetch: vec![] }
}

/// Returns the time until the next job of node "a" is due.
pub(super) async fn due_in(t: &Subject) -> Option<Duration> {
    due_in_of(t, "a").await
}

pub(super) async fn due_in_of(t: &Subject, name: &str) -> Option<Duration> {
    ask(&t.store, NextDue::of(node(name))).await.unwrap().due_in
}

pub(super) async fn cancel<const N: usize>(t: &Subject, jobs: [u64; N]) -> Cancelled {
    ask(&t.store, Cancel { jobs: jobs.map(id).into() }).await.unwrap()
}

pub(super) fn expiring(n: u64, expires: Due) -> JobSpec {
    JobSpec { terms: Terms { expires: Some(expires), ..Terms::default() }, ..spec(n) }
}

pub(super) fn serial(n: u64, key: &str) -> JobSpec {
    JobSpec { terms: Terms { serial: Some(key.into()), ..Terms::default() }, ..spec(n) }
}

/// Returns a job with the prerequisites `others`. Those marked `true` must succeed.
pub(super) fn after(n: u64, others: &[(u64, bool)]) -> JobSpec {
    let others = others.iter().map(|&(n, must_succeed)| Prerequisite { job: id(n), must_succeed });
    JobSpec { terms: Terms { after: Some(others.collect()), ..Terms::default() }, ..spec(n) }
}

pub(super) fn ended(n: u64, disposition: Disposition) -> FinishedAttempt {
    FinishedAttempt { claim: claim(n, 1), disposition }
}

pub(super) fn in_queue(n: u64, queue: &str) -> JobSpec {
    let queue = Some(queue.parse().unwrap());
    JobSpec { terms: Terms { queue, ..Terms::default() }, ..spec(n) }
}

/// Pauses or resumes a queue, and returns whether that changed its state.
pub(super) async fn set_paused(t: &Subject, queue: &str, is_paused: bool) -> bool {
    ask(&t.store, SetPaused { queue: queue.parse().unwrap(), is_paused }).await.unwrap()
}

pub(super) fn interrupted(error: &str, attempts: u32) -> Option<Recorded> {
    let error = format!("{error}, and has no attempt left");
    Some(Recorded::Interrupted { error, attempts })
}

pub(super) async fn recorded<const N: usize>(t: &Subject, jobs: [u64; N]) -> [Option<Recorded>; N] {
    let rows = ask(&t.store, Lookup { jobs: jobs.map(id).into() }).await.unwrap();
    let rows: Vec<_> = rows.into_iter().map(|row| row.recorded).collect();
    rows.try_into().unwrap()
}

/// Returns the ids of all jobs that match the query that `set` fills in.
pub(super) async fn list(t: &Subject, set: impl FnOnce(&mut JobQuery)) -> Vec<JobId> {
    summaries(&t.store, set).await.into_iter().map(|job| job.id).collect()
}

pub(super) const PARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
