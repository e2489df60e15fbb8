//! Compares the model with a store that parks different jobs under a limit.

use std::sync::Arc;
use std::time::Duration;

use meshwork_protocol::id::Owner;
use meshwork_protocol::job::{Claim, ClaimedJob, JobState, Permit};
use meshwork_protocol::store::limits::bounds::WAKE_FALLBACK_MS;
use meshwork_protocol::store::limits::pauses::Pause;
use meshwork_protocol::store::limits::rules::{LimitScope, LimitStatus};
use meshwork_protocol::store::*;

use super::snapshot::JOBS;
use crate::stores::*;

/// Which due jobs a store hides from claims while their limit key has no room.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Parking {
    /// The store parks the same jobs as the memory store.
    AsTheModel,
    /// The store may park different jobs. A parked job is listed as scheduled or failed instead of
    /// queued, so the states of waiting jobs, and the order within one claim, are not compared.
    Own,
}

/// Reads the parts of a store's state that do not depend on which jobs it has parked.
pub(super) async fn outcomes(
    t: &Subject,
) -> (Vec<JobRow>, Vec<LeaseRow>, Vec<LimitStatus>, Vec<Pause>) {
    let mut rows = ask(&t.store, Lookup { jobs: (0..JOBS).map(id).collect() }).await.unwrap();
    for row in &mut rows {
        if matches!(row.state, JobState::Scheduled | JobState::Failed) {
            row.state = JobState::Queued;
        }
    }
    let limits = ask(&t.store, ListLimits::EXACT).await.unwrap();
    (rows, ask(&t.store, Leases).await.unwrap(), limits, ask(&t.store, ListPauses).await.unwrap())
}

/// Sends a claim to two stores that park different jobs. Returns `None` if a limit key has made them choose
/// different jobs, after which they cannot be compared any more.
pub(super) async fn claim_alike(
    model: &Subject,
    subject: &Subject,
    m: ClaimDue,
    has_costs: bool,
) -> Option<Vec<(Claim, Owner)>> {
    let limits = ask(&model.store, ListLimits::EXACT).await.unwrap();
    let of_keys = || limits.iter().filter(|it| it.target.scope == LimitScope::Key);
    // Start either all claimed jobs or none. Which jobs start first depends on whether their
    // permits are `Scarce`, which in turn depends on the jobs that a store has parked.
    let m = ClaimDue { start: if m.start == 0 { 0 } else { m.max }, ..m };
    let claim = async |t: &Subject| {
        if of_keys().any(|it| it.limit.rate.is_some()) {
            // The memory store takes this long to notice that a reserved rate limit token is free
            // again.
            t.clock.advance(Duration::from_millis(WAKE_FALLBACK_MS));
        }
        let mut claimed = ask(&t.store, m.clone()).await;
        for job in claimed.iter_mut().flatten().filter(|job| job.permit == Permit::Scarce) {
            job.permit = Permit::Spare;
        }
        let order: Vec<_> = claimed.iter().flatten().map(|job| job.spec.id).collect();
        claimed.iter_mut().for_each(|jobs| jobs.sort_by_key(|job| job.spec.id));
        (claimed, order)
    };
    let ((expected, order), (got, own_order)) = (claim(model).await, claim(subject).await);
    let has_jobs = |claim: &StoreResult<Vec<_>>| claim.as_ref().is_ok_and(|it| !it.is_empty());
    if got != expected && of_keys().next().is_some() && has_jobs(&got) && has_jobs(&expected) {
        return None;
    }
    if has_costs && got != expected && got.is_ok() && expected.is_ok() {
        let (behind, jobs) = if has_jobs(&got) { (model, &got) } else { (subject, &expected) };
        if !has_jobs(&got) || !has_jobs(&expected) {
            let again = repeat_of(&m, behind, jobs.as_ref().unwrap()).await;
            assert!(
                catches_up(behind, &again).await,
                "{got:?} differs from {expected:?}, to {m:?}"
            );
        }
        return None;
    }
    assert_eq!(got, expected, "to {m:?}");
    // The order in which jobs start decides which of them a crash counts against, so stop comparing
    // if the orders differ.
    if m.start > 0 && order != own_order {
        return None;
    }
    Some(expected.iter().flatten().map(|job| (job.claim(), m.owner.clone())).collect())
}

/// Returns the claim with which `t` must catch up, after the other store has answered `m` with `jobs`.
///
/// If `t` reserves all these jobs for other nodes, the claim says that its node needs jobs. A node that needs
/// none takes reserved jobs only while several tenants wait, and that depends on which jobs are parked.
async fn repeat_of(m: &ClaimDue, t: &Subject, jobs: &[ClaimedJob]) -> ClaimDue {
    let mut again = m.clone();
    for job in jobs {
        let record = ask(&t.store, ReadJob { job: job.spec.id }).await.unwrap().unwrap();
        if job.spec.key.is_none() || record.affinity == m.owner.node {
            return again;
        }
    }
    if let Some(reserve) = &mut Arc::make_mut(&mut again.except).reserve {
        reserve.need = m.max;
    }
    again
}

/// Returns `true` if a store that has claimed nothing, unlike the other store, soon claims a job. A
/// claim may only have moved jobs from one of their keys to another.
///
/// A key may also be saving for a job whose tokens an unstarted claim has reserved, so such claims are
/// ended. Their jobs are cancelled, because claiming them again would be no progress.
async fn catches_up(t: &Subject, m: &ClaimDue) -> bool {
    let mut rows = ask(&t.store, Lookup { jobs: (0..JOBS).map(id).collect() }).await.unwrap();
    rows.retain(|row| row.state == JobState::Claimed);
    ask(&t.store, Cancel { jobs: rows.iter().map(|row| row.id).collect() }).await.unwrap();
    for _ in 0..JOBS {
        t.clock.advance(Duration::from_millis(WAKE_FALLBACK_MS));
        if !ask(&t.store, m.clone()).await.unwrap().is_empty() {
            return true;
        }
    }
    false
}
