//! Checks that the store accepts no stale write.
//!
//! A request may change only the rows that it names, and only from the expected state. The token
//! and owner must match. If the request needs a lease, the lease must be valid. These checks
//! restate the rule of each request independently of its implementation. See the requests in
//! `store`, and invariant 1 in `ARCHITECTURE.md`.

use crate::durable::host::HostRequest;
use crate::id::{JobId, NodeId, Owner};
use crate::job::{Claim, Disposition, JobState, Terms};
use crate::sim::jobs::SimStoreCall;
use crate::sim::store::{Applied, RowChange};
use crate::sim::world::{Invariant, World};
use crate::store::actors::state::StateKey;
use crate::store::flows::mailbox::ChildKind;
use crate::store::flows::successors::successor_id;
use crate::store::jobs::failures::failure_id;
use crate::store::{ClaimStatus, LeaseRow};

#[derive(Debug)]
pub(super) struct NoStaleWrite;

impl Invariant for NoStaleWrite {
    fn name(&self) -> &'static str {
        "no stale write"
    }

    fn check_store(&mut self, world: &World, applied: &Applied) -> Result<(), String> {
        let floor = world.with_jobs().store.token_floor;
        for change in &applied.changes {
            let RowChange { job, before, after } = change;
            if is_in_turn(world, applied, change) {
                continue;
            }
            let Some(after) = after else { return Err(format!("{job} is gone")) };
            let allowed = match before {
                _ if follows_parent(world, applied, change) => true,
                None if is_successor(applied, *job) || is_report(applied, *job) => true,
                None => is_insert(applied, job, after, floor),
                Some(before) if expires(world, applied, job, before) => {
                    after.state == JobState::Cancelled && after.token == before.token
                }
                Some(before) if depends(world, job) && has_failed_with_another(before, after) => {
                    true
                }
                Some(before) if after.replaced_by.is_some() => {
                    is_replaced(applied, job, before, after, floor)
                }
                Some(before) if is_parked(world, applied, before, after) => true,
                Some(before) => is_allowed(applied, job, before, after, floor),
            };
            if !allowed {
                return Err(format!(
                    "{:?} changed {job} from {before:?} to {after:?}",
                    applied.call
                ));
            }
        }
        Ok(())
    }
}

/// Returns `true` if `job` is the successor of a flow that has succeeded in this request.
fn is_successor(applied: &Applied, job: JobId) -> bool {
    applied.changes.iter().any(|flow| {
        flow.after.as_ref().is_some_and(|it| it.state == JobState::Succeeded)
            && successor_id(flow.job, job.unix_ms()) == job
    })
}

/// Returns `true` if `job` reports a job that has died or expired in this request.
fn is_report(applied: &Applied, job: JobId) -> bool {
    applied.changes.iter().any(|dead| {
        dead.after.as_ref().is_some_and(|it| {
            matches!(it.state, JobState::Dead | JobState::Cancelled)
                && failure_id(dead.job, it.token, job.unix_ms()) == job
        })
    })
}

fn is_insert(applied: &Applied, job: &JobId, after: &ClaimStatus, floor: u64) -> bool {
    let (SimStoreCall::Insert(_, request) | SimStoreCall::Host(HostRequest::Insert(_, request))) =
        &applied.call
    else {
        return false;
    };
    let Some(new) = request.jobs.iter().find(|new| new.spec.id == *job) else { return false };
    // A job is inserted as cancelled if a prerequisite has already failed.
    let has_failed = after.state == JobState::Cancelled
        && new.spec.terms.prerequisites().iter().any(|other| other.must_succeed);
    let unclaimed = matches!(after.state, JobState::Scheduled | JobState::Queued) || has_failed;
    let is_started = new.start && after.state == JobState::Running;
    if unclaimed {
        after.token.0 == 0
    } else {
        (after.state == JobState::Claimed || is_started)
            && after.token.0 == floor.max(1)
            && after.owner.as_ref() == Some(&request.owner.node)
            && is_live(&applied.leases, &request.owner)
    }
}

/// Returns `true` if this change to a replaced debounced job is allowed. `DebouncedJobs` checks the
/// replacement itself.
fn is_replaced(
    applied: &Applied,
    job: &JobId,
    before: &ClaimStatus,
    after: &ClaimStatus,
    floor: u64,
) -> bool {
    let ends_as =
        |state| is_allowed(applied, job, before, &ClaimStatus { state, ..after.clone() }, floor);
    let is_unowned = after.owner.is_none() && after.token == before.token;
    match (before.state, after.state) {
        // A running job is replaced only by the request that ends its attempt.
        (JobState::Running, JobState::Scheduled) => ends_as(JobState::Failed),
        (JobState::Running, end @ (JobState::Dead | JobState::Cancelled)) => ends_as(end),
        (JobState::Dead, JobState::Dead) | (JobState::Cancelled, JobState::Cancelled) => is_unowned,
        // The next leader replaces a cancelled one in the request that cancels it.
        (JobState::Queued | JobState::Claimed | JobState::Failed, JobState::Cancelled) => {
            ends_as(JobState::Cancelled)
        }
        // A waiting job can get an outcome, be cancelled or be replaced.
        (JobState::Scheduled, state) if state.is_final() => is_unowned,
        (state, JobState::Scheduled) => !state.is_final() && is_unowned,
        _ => false,
    }
}

/// Returns `true` if a claim request has parked a queued job because a mesh-wide limit had no free
/// permit.
fn is_parked(world: &World, applied: &Applied, before: &ClaimStatus, after: &ClaimStatus) -> bool {
    matches!(applied.call, SimStoreCall::Claim(_) | SimStoreCall::Host(HostRequest::Claim(_)))
        && !world.limit_rules().is_empty()
        && matches!(after.state, JobState::Scheduled | JobState::Failed)
        && *before == ClaimStatus { state: JobState::Queued, ..after.clone() }
}

/// Returns `true` if the job has a prerequisite that must succeed.
fn depends(world: &World, job: &JobId) -> bool {
    let needs = |terms: &Terms| terms.prerequisites().iter().any(|other| other.must_succeed);
    world.terms_of(job).is_some_and(needs)
}

fn has_failed_with_another(before: &ClaimStatus, after: &ClaimStatus) -> bool {
    before.state == JobState::Scheduled
        && *after == ClaimStatus { state: JobState::Cancelled, ..before.clone() }
}

/// Returns `true` if the request has expired the job: the job has a deadline, and was cancelled by
/// a kind of request that processes expiries.
fn expires(world: &World, applied: &Applied, job: &JobId, before: &ClaimStatus) -> bool {
    world.terms_of(job).is_some_and(|terms| terms.expires.is_some())
        && (matches!(
            applied.call,
            SimStoreCall::Claim(_)
                | SimStoreCall::Host(HostRequest::Claim(_))
                | SimStoreCall::Renew(..)
        ) || takes_its_key(world, applied, job))
        && !matches!(before.state, JobState::Running | JobState::Succeeded | JobState::Dead)
        && applied.changes.iter().any(|change| {
            let is_over = |after: &ClaimStatus| after.state == JobState::Cancelled;
            change.job == *job && change.after.as_ref().is_some_and(is_over)
        })
}

/// Returns `true` if the request has inserted a job with the unique key of `job`.
fn takes_its_key(world: &World, applied: &Applied, job: &JobId) -> bool {
    let key = || world.terms_of(job)?.unique.as_ref();
    let mut keys = applied.inserted().into_iter().filter_map(|spec| spec.terms.unique.as_ref());
    keys.any(|new| Some(new) == key())
}

fn is_allowed(
    applied: &Applied,
    job: &JobId,
    before: &ClaimStatus,
    after: &ClaimStatus,
    floor: u64,
) -> bool {
    let live = |owner: &Owner| is_live(&applied.leases, owner);
    // After a failover, a new claim gets a token of at least `floor`.
    let lowest = |by: u64| if by > 0 && after.owner.is_some() { floor } else { 0 };
    let steps = |by: u64| after.token.0 == (before.token.0 + by).max(lowest(by));
    let becomes = |state: JobState, owner: Option<&NodeId>, by: u64| {
        after.state == state && after.owner.as_ref() == owner && steps(by)
    };
    let holds = |claims: &[Claim], owner: &Owner| {
        let named = claims.contains(&Claim { job: *job, token: before.token });
        named && before.state == JobState::Claimed && before.owner.as_ref() == Some(&owner.node)
    };
    let is_unclaimed =
        matches!(before.state, JobState::Scheduled | JobState::Queued | JobState::Failed);
    match &applied.call {
        SimStoreCall::Claim(request) | SimStoreCall::Host(HostRequest::Claim(request)) => {
            let node = &request.owner.node;
            let claimed = becomes(JobState::Claimed, Some(node), 1);
            let runs = |change: &&RowChange| {
                change.after.as_ref().is_some_and(|after| after.state == JobState::Running)
            };
            let started = becomes(JobState::Running, Some(node), 1)
                && applied.changes.iter().filter(runs).count() <= request.start;
            let is_due = becomes(JobState::Queued, None, 0);
            is_unclaimed && live(&request.owner) && (claimed || started || is_due)
        }
        SimStoreCall::Start(_, request) | SimStoreCall::Host(HostRequest::Start(request)) => {
            let node = &request.owner.node;
            // The job starts, or is requeued if its queue is paused.
            holds(&request.claims, &request.owner)
                && live(&request.owner)
                && (becomes(JobState::Running, Some(node), 0) || becomes(JobState::Queued, None, 1))
        }
        SimStoreCall::Finish(_, request)
        | SimStoreCall::Interrupt(request)
        | SimStoreCall::Host(HostRequest::Finish(request)) => {
            let claim = Claim { job: *job, token: before.token };
            let ends = [JobState::Succeeded, JobState::Failed, JobState::Dead, JobState::Cancelled];
            let fits = |it: &Disposition| {
                ends.contains(&after.state)
                    || (after.state == JobState::Scheduled
                        && matches!(it, Disposition::Snoozed { .. }))
            };
            request.ended.iter().any(|ended| ended.claim == claim && fits(&ended.disposition))
                && before.state == JobState::Running
                && steps(0)
        }
        SimStoreCall::Continue(.., request) => {
            request.claim == Claim { job: *job, token: before.token }
                && before.state == JobState::Running
                && !before.is_cancelled
                && becomes(JobState::Scheduled, None, 0)
        }
        SimStoreCall::Transfer(_, request) => {
            holds(&request.claims, &request.from)
                && live(&request.to)
                && becomes(JobState::Claimed, Some(&request.to.node), 1)
        }
        SimStoreCall::Retake(_, request) => {
            holds(&request.claims, &request.owner)
                && live(&request.owner)
                && becomes(JobState::Claimed, Some(&request.owner.node), 1)
        }
        SimStoreCall::Readopt(request) => {
            holds(&request.claims, &request.owner)
                && live(&request.owner)
                && becomes(JobState::Claimed, Some(&request.owner.node), 1)
        }
        SimStoreCall::Release(request)
        | SimStoreCall::ReleaseOfDead(request)
        | SimStoreCall::Host(HostRequest::Release(request)) => {
            holds(&request.claims, &request.owner) && becomes(JobState::Queued, None, 1)
        }
        SimStoreCall::Unstart(_, request) => {
            request.claims.iter().any(|claim| claim.job == *job && claim.token == before.token)
                && before.state == JobState::Running
                && (becomes(JobState::Queued, None, 1) || becomes(JobState::Cancelled, None, 1))
        }
        SimStoreCall::Reap(request) => {
            let unmoved = |lease: &LeaseRow| {
                lease.owner == request.owner && lease.renewals == request.renewals
            };
            applied.leases.iter().any(unmoved) && is_orphaned(before, after, &request.owner.node)
        }
        SimStoreCall::Register(request) => {
            let is_refunded =
                *before == ClaimStatus { crashes: after.crashes + 1, ..after.clone() };
            is_orphaned(before, after, &request.node) || (is_refunded && !request.ended)
        }
        SimStoreCall::Retire(request) => is_orphaned(before, after, &request.owner.node),
        SimStoreCall::Cancel(request) => {
            let is_unstarted = is_unclaimed || before.state == JobState::Claimed;
            let runs = before.state == JobState::Running;
            let is_marked = runs && *after == ClaimStatus { is_cancelled: true, ..before.clone() };
            request.jobs.contains(job)
                && (is_marked || (is_unstarted && becomes(JobState::Cancelled, None, 0)))
        }
        _ => false,
    }
}

/// Returns `true` if the change correctly releases a job whose node's lease has ended.
fn is_orphaned(before: &ClaimStatus, after: &ClaimStatus, node: &NodeId) -> bool {
    before.owner.as_ref() == Some(node)
        && after.owner.is_none()
        && after.token.0 == before.token.0 + 1
        && match after.state {
            JobState::Queued | JobState::Dead => true,
            // A job that was running is retried after a backoff, unless it was cancelled meanwhile.
            JobState::Failed | JobState::Cancelled => before.state == JobState::Running,
            _ => false,
        }
}

fn is_live(leases: &[LeaseRow], owner: &Owner) -> bool {
    leases.iter().any(|lease| lease.owner == *owner)
}

/// Returns `true` if the job's family explains the change. A parent's owner may insert a child, an
/// ancestor's failure may cancel a child, and a flow's failure may insert a compensation.
fn follows_parent(world: &World, applied: &Applied, change: &RowChange) -> bool {
    let Some((parent, tie)) = world.with_jobs().store.parents.get(&change.job) else {
        return false;
    };
    let (Some(status), Some(after)) = (world.status_of(parent), &change.after) else {
        return false;
    };
    let has_failed = |job: JobId| {
        let state = world.status_of(&job).map(|it| it.state);
        matches!(state, Some(JobState::Dead | JobState::Cancelled))
            && applied.changes.iter().any(|change| change.job == job)
    };
    match (&change.before, tie, &applied.call) {
        (None, ChildKind::Undo, _) => has_failed(*parent),
        (None, _, SimStoreCall::Step(_, _, step)) => {
            status.state == JobState::Running
                && status.token == step.claim.token
                && !status.is_cancelled
        }
        (Some(before), ChildKind::Attached, _) => {
            world.with_jobs().store.ancestors(&change.job).any(has_failed)
                && !before.state.is_final()
                && after.is_cancelled
        }
        _ => false,
    }
}

/// Returns `true` if the change is a valid part of a durable actor's turn.
///
/// A turn may change only its actor's messages and timers, and insert only the jobs that its
/// request lists. The node needs a valid lease, and the turn's first message (its leader) must
/// still be running.
fn is_in_turn(
    world: &World,
    applied: &Applied,
    RowChange { job, before, after }: &RowChange,
) -> bool {
    use JobState::{Cancelled, Claimed, Failed, Queued, Running, Scheduled, Succeeded};
    let Some(spec) = world.with_jobs().store.hosted.get(job) else { return false };
    let (owner, reads) = match &applied.call {
        SimStoreCall::Host(HostRequest::Open(request)) => (&request.owner, &request.turns[..]),
        SimStoreCall::Host(HostRequest::Close(request)) => (&request.owner, &[][..]),
        _ => return false,
    };
    let is_of = |key: &StateKey| key.tenant == spec.tenant && spec.key.as_ref() == Some(&key.key);
    let states = (before.as_ref().map(|it| it.state), after.as_ref().map(|it| it.state));
    let is_own =
        |row: &Option<ClaimStatus>| row.iter().any(|it| it.owner.as_ref() == Some(&owner.node));
    let has_new_token = before.as_ref().map(|it| it.token) < after.as_ref().map(|it| it.token);
    let is_read =
        reads.iter().filter(|it| is_of(&it.key) && has_new_token).any(|read| match states {
            (Some(Claimed), Some(Scheduled)) => spec.is_timer() && is_own(before),
            (Some(Scheduled | Queued | Failed), Some(Claimed | Running)) => {
                read.may_claim && spec.is_message() && is_own(after)
            }
            _ => false,
        });
    let has_led = |claim: &Claim| {
        let rows = applied.changes.iter().filter(|it| it.job == claim.job && is_own(&it.before));
        rows.flat_map(|it| &it.before).any(|it| it.state == Running && it.token == claim.token)
    };
    let mut turns =
        applied.call.turns().iter().filter(|it| it.leader.iter().all(|it| has_led(&it.0)));
    let is_written = turns.any(|turn| match states {
        (None, Some(Scheduled | Queued)) => {
            turn.fires.iter().map(|it| &it.1).chain(&turn.jobs).any(|it| it.spec.id == *job)
        }
        _ if !is_of(&turn.key) => false,
        (None, Some(Succeeded)) => turn.calls.iter().any(|it| it.0.id == *job),
        (Some(Running), Some(Succeeded)) => turn.leader.iter().any(|it| it.0.job == *job),
        (Some(Scheduled), Some(Succeeded)) => {
            turn.leader.is_some() && turn.followers.iter().any(|it| it.0 == *job)
        }
        (Some(Scheduled | Queued | Claimed), None) => spec.is_timer() && applied.ends_timer(job),
        // The message of a fired timer goes ahead of this message, which has to wait again.
        (Some(Queued), Some(Scheduled)) => turn.fires.is_some(),
        (Some(Claimed | Running), Some(Scheduled | Cancelled)) => {
            turn.fires.is_some() && is_own(before) && has_new_token
        }
        _ => false,
    });
    is_live(&applied.leases, owner) && (is_read || is_written)
}
