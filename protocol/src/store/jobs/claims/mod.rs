//! The requests that claim due jobs, and the order in which every store serves them.
//!
//! The highest priority comes first. Within a priority, tenants take turns in name order, each with as
//! many jobs as its weight. A tenant with a million jobs therefore cannot crowd out a tenant with one.
//! Within a tenant, the oldest job comes first. A job whose routing key the claiming node owns may
//! overtake older ones, but only within a [window](ClaimFilter::affinity_window). Affinity never decides
//! between tenants.
//!
//! A claim has two parts. The [`ClaimPlanner`] remembers the earlier claims, and makes a [`ClaimPlan`]
//! that says whose turn it is. The store then searches its indexes as the plan directs, and remembers
//! nothing. The model and SQLite search with [`ClaimPlanner::select`], and PostgreSQL in SQL.

mod due;
mod plan;
mod select;
#[cfg(test)]
mod tests;

use std::sync::Arc;

pub(crate) use self::due::InMemory;
pub use self::due::{AffinityFilter, DueJob, DueJobs, DueSet};
pub use self::plan::{ClaimPlan, ClaimPlanner, ClaimReport, Round};
use super::affinity::Claimed;
use super::attempts::Finish;
use crate::fair::ClaimFilter;
use crate::id::Owner;
use crate::job::ClaimedJob;
use crate::store::bounds::CLAIM_BYTES_MAX;
use crate::store::error::StoreResult;
use crate::store::request::Request;

/// The maximum number of waiting tenants that a poll lists, at one index lookup each. If the list
/// is full, the node assumes that some unlisted tenant has no job in the node's deque.
pub const LISTED_TENANTS_MAX: usize = 8;

/// The maximum number of late tenants that are skipped in one search of a handler's jobs. A tenant
/// is late if its jobs became due after the round began. Each skip costs one index lookup. Further
/// late tenants are served, so a million new tenants cannot stall a claim.
pub const LATE_TENANTS_MAX: usize = 256;

/// A large claim may skip this many late tenants for each job that it requests, if that comes to
/// more than [`LATE_TENANTS_MAX`]. New tenants can then keep a round from ending only if they
/// arrive this many times faster than they are served.
pub const LATE_PER_JOB: usize = 16;

/// Returns `true` if a claim of these jobs has reached [`CLAIM_BYTES_MAX`].
pub fn is_heavy(jobs: &[ClaimedJob]) -> bool {
    jobs.iter().map(|job| job.spec.arguments.len()).sum::<usize>() >= CLAIM_BYTES_MAX
}

/// A [`ClaimDue`] whose response also lists the jobs that it found reserved for other nodes.
#[derive(Clone, Debug)]
pub struct ClaimAndReport(pub ClaimDue);

impl Request for ClaimAndReport {
    type Response = Claimed;
}

/// A [`Finish`] and then a [`ClaimAndReport`] in one commit, so that the claim can start jobs that
/// were waiting for the finished jobs.
#[derive(Clone, Debug)]
pub struct FinishAndClaim(pub Finish, pub ClaimAndReport);

impl Request for FinishAndClaim {
    /// The responses to the two parts. An error for the whole request may come from either part.
    type Response = (StoreResult<Vec<bool>>, StoreResult<Claimed>);
}

/// Claims due jobs of the handlers that the owner has registered.
///
/// Like [`Renew`](crate::store::nodes::leases::Renew), the request first cancels all [expired](crate::job::Terms::expires) jobs, even
/// claimed ones. It also queues these handlers' scheduled and failed jobs that have become due.
///
/// The highest priority goes first. Within a priority, tenants are served round-robin. Within a
/// tenant, jobs go by due time, except that the owner's own keys go first within a
/// [window](ClaimFilter::affinity_window). Jobs blocked by a
/// [mesh-wide limit](crate::store::limits::gates) are skipped. The claim ends once it [`is_heavy`].
///
/// Jobs of other handlers or of [paused](crate::store::SetPaused) queues add no cost, however many there
/// are. An excluded tenant costs one lookup per priority and handler.
///
/// Fails with [`LeaseLost`](crate::store::StoreError::LeaseLost) if the owner's lease is gone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimDue {
    /// The claiming node.
    pub owner: Owner,
    /// The maximum number of jobs to claim, capped at [`CLAIM_MAX`](crate::store::bounds::CLAIM_MAX).
    pub max: usize,
    /// How many of the first claimed jobs to also start, as by a [`Start`](super::attempts::Start). Jobs that
    /// [may not start](ClaimFilter::may_start) are only claimed. The response marks the started jobs.
    pub start: usize,
    /// The jobs to exclude.
    pub except: Arc<ClaimFilter>,
}

impl Request for ClaimDue {
    type Response = Vec<ClaimedJob>;
}
