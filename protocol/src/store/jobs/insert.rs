//! The requests that insert jobs.

use std::sync::Arc;

use crate::id::{FencingToken, Generation, JobId, NodeId, Owner, Tenant};
use crate::job::JobSpec;
use crate::store::fair_queue::sole_tenant;
use crate::store::request::Request;

/// A job to insert.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewJob {
    /// The job.
    pub spec: Arc<JobSpec>,
    /// The preferred node: the owner of the job's routing key, or the node that accepted the job.
    pub affinity: NodeId,
    /// Whether to insert the job already claimed by the inserting owner (token 1, attempt 1).
    /// Ignored if the job is not due, waits for its serial key or for prerequisites, has costs, or is not
    /// [admitted](crate::store::limits::gates::admit_insert) by a mesh-wide limit.
    pub claim: bool,
    /// Whether to also start the job if it is claimed, so that its handler can run right after the
    /// commit. Ignored for a timer, and if the job's [options](JobSpec::may_start_at_once)
    /// do not allow it.
    pub start: bool,
}

impl NewJob {
    /// Returns `true` if `node` inserts the job as its own claim, and the job has no option that
    /// can delay it or involve another job.
    pub fn is_immediate(&self, node: &NodeId) -> bool {
        let terms = &self.spec.terms;
        self.claim
            && self.affinity == *node
            && self.spec.due == crate::job::Due::AtOnce
            && self.spec.may_start_at_once()
            && !(terms.is_exclusive()
                || terms.limit_keys().next().is_some()
                || terms.inherits.any())
            && terms.named_by.is_none()
    }
}

/// Inserts jobs atomically.
///
/// A job is skipped if its id exists, or if another job holds its
/// [unique key](crate::job::Terms::unique). If two jobs race for a key, or share it in one request,
/// the first wins.
///
/// A job that waits for its [serial key](crate::job::Terms::serial) or for
/// [prerequisites](super::prerequisites) is inserted as scheduled and unclaimed. Once the jobs
/// ahead of it have finished, it is due at its own due time. If a required prerequisite has already
/// failed, the job is cancelled at once.
///
/// Fails with [`LeaseLost`](crate::store::StoreError::LeaseLost) and inserts nothing if any job is to be
/// claimed and the owner's lease is gone. Inserting unclaimed jobs needs no lease.
#[derive(Clone, Debug)]
pub struct Insert {
    /// The node that accepts the jobs.
    pub owner: Owner,
    /// The jobs.
    pub jobs: Vec<NewJob>,
}

impl Insert {
    /// Returns the tenant of the jobs, unless they have several.
    pub fn tenant(&self) -> Option<Tenant> {
        sole_tenant(self.jobs.iter().map(|job| &job.spec.tenant))
    }

    /// Returns the request by which a store inserts jobs itself, as a process without a lease would.
    pub fn by_store(jobs: Vec<NewJob>) -> Self {
        let node = NodeId::new("(store)").expect("visible text");
        Self { owner: Owner { node, generation: Generation(0) }, jobs }
    }

    /// Returns `true` if the insert depends on no other job's row, so that a store can lock the
    /// rows of limits before it writes. No job may have a unique key, a debounce key or
    /// prerequisites. If any job is claimed, no job may inherit its handler's defaults either.
    pub fn is_plain(&self) -> bool {
        let claims = self.jobs.iter().any(|job| job.claim);
        self.jobs.iter().map(|job| &job.spec.terms).all(|it| {
            let is_alone = it.unique.is_none() && it.debounce.is_none() && it.after.is_none();
            is_alone && !(claims && it.inherits.any())
        })
    }

    /// Iterates over the jobs that the insert has started under a limit, given its `outcomes`.
    pub fn gated_starts(&self, outcomes: &[Inserted]) -> impl Iterator<Item = JobId> {
        let has_started = |it: &Inserted| matches!(it, Inserted::Gated { is_started: true, .. });
        let jobs = self.jobs.iter().zip(outcomes);
        jobs.filter(move |(_, outcome)| has_started(outcome)).map(|(job, _)| job.spec.id)
    }
}

impl Request for Insert {
    /// One outcome per job, in request order.
    type Response = Vec<Inserted>;
}

/// The outcome of an [`Insert`] for one job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Inserted {
    /// The job was stored without an owner: queued, scheduled, or cancelled because of a
    /// prerequisite.
    Unclaimed,
    /// The job was stored, and claimed by the inserting owner with this token for attempt 1.
    Claimed(FencingToken),
    /// The job was stored, claimed and started. Its first attempt counts, as after a [`Start`](super::attempts::Start).
    Started(FencingToken),
    /// The job was claimed or started with a [spare](crate::job::Permit::Spare) permit of its
    /// mesh-wide limits.
    Gated {
        /// The token of the claim.
        token: FencingToken,
        /// Whether the job was started.
        is_started: bool,
    },
    /// The job's id already exists. Nothing was written.
    Duplicate,
    /// The given unfinished job has the same handler, tenant and unique key. Nothing was written.
    Another(JobId),
}

impl Inserted {
    /// Returns the outcome of a job that was inserted as claimed.
    pub fn held(token: FencingToken, is_started: bool, is_gated: bool) -> Self {
        match (is_gated, is_started) {
            (true, _) => Self::Gated { token, is_started },
            (false, true) => Self::Started(token),
            (false, false) => Self::Claimed(token),
        }
    }

    /// Returns the token of a job that was inserted as claimed, and whether the job has started.
    pub fn claim(self) -> Option<(FencingToken, bool)> {
        match self {
            Self::Claimed(token) => Some((token, false)),
            Self::Started(token) => Some((token, true)),
            Self::Gated { token, is_started } => Some((token, is_started)),
            Self::Unclaimed | Self::Duplicate | Self::Another(_) => None,
        }
    }
}

/// Returns the cost of inserting a job, in the [units](crate::store::bounds::BATCH_UNITS_MAX) of a commit.
/// Prerequisites count little, because each is a row of a few bytes.
pub fn insert_units(spec: &JobSpec) -> usize {
    1 + spec.arguments.len() / 1_024 + spec.terms.prerequisites().len() / 8
}
