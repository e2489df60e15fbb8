//! What an operator asks of a store: which jobs there are, what became of one, that a dead one is tried
//! again, that old ones are removed.
//!
//! None of it needs a lease, or a node.

use std::sync::Arc;
use std::time::Duration;

use serde::{Serialize, Serializer};

use crate::id::{HandlerName, JobId, NodeId, Tenant};
use crate::job::{JobSpec, JobState};
use crate::progress::Progress;
use crate::store::requests::Request;
use crate::store::rules::Charges;

/// Lists jobs, the last that was accepted first, in pages.
///
/// Of failed, dead and cancelled jobs, and of claimed and running ones, a store finds a page without a look
/// at others. Of all others it looks at [`LIST_LOOK_MAX`](super::limits::LIST_LOOK_MAX) jobs a request at
/// most, those that were accepted last.
#[derive(Clone, Debug, Default)]
pub struct ListJobs {
    /// Which jobs.
    pub filter: JobFilter,
    /// Goes on after a page: its `next`.
    pub before: Option<ListPlace>,
    /// The most jobs of the page, at least 1; at most [`LIST_MAX`](super::limits::LIST_MAX) of them count.
    pub max: usize,
}

impl Request for ListJobs {
    type Response = JobPage;
}

/// Which jobs are listed: those that all of it holds for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobFilter {
    /// In one of these states; in any, if none is named.
    pub states: Vec<JobState>,
    /// Of this handler.
    pub handler: Option<HandlerName>,
    /// Of this tenant.
    pub tenant: Option<Tenant>,
    /// With this key on the hash ring.
    pub key: Option<String>,
    /// Accepted at this time or later, in milliseconds since the Unix epoch.
    pub accepted_from_ms: Option<u64>,
    /// Accepted before this time, in milliseconds since the Unix epoch.
    pub accepted_before_ms: Option<u64>,
}

impl JobFilter {
    /// Whether a job in this state is listed.
    pub fn has_state(&self, state: JobState) -> bool {
        self.states.is_empty() || self.states.contains(&state)
    }

    /// Whether only jobs in some of these states are listed.
    pub fn is_within(&self, states: &[JobState]) -> bool {
        !self.states.is_empty() && self.states.iter().all(|state| states.contains(state))
    }
}

/// A place in the order in which a store accepted its jobs. It means something to that store alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct ListPlace(pub u64);

/// Jobs that were listed together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct JobPage {
    /// The jobs, the last that was accepted first.
    pub jobs: Vec<JobSummary>,
    /// Where the next page begins. There is one after a full page, and where the store has stopped to
    /// look: so a page may be short, or empty, and be followed by others.
    pub next: Option<ListPlace>,
}

/// A job without what is large.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct JobSummary {
    /// The job.
    pub id: JobId,
    /// Who runs it.
    pub handler: HandlerName,
    /// The tenant that it belongs to.
    pub tenant: Tenant,
    /// What places it on the hash ring.
    pub key: Option<Arc<str>>,
    /// Higher runs first.
    pub priority: i16,
    /// Its state.
    pub state: JobState,
    /// Attempts begun, since it was accepted or replayed.
    pub attempts: u32,
    /// Attempts before it is given up.
    pub max_attempts: u32,
    /// When it was accepted, in milliseconds since the Unix epoch.
    pub accepted_ms: u64,
    /// How long it is until it is due, of a scheduled or failed job; zero where its time has come.
    #[serde(rename = "due_in_ms", serialize_with = "milliseconds")]
    pub due_in: Option<Duration>,
    /// When it ended, in milliseconds since the Unix epoch; of a job in a final state.
    pub finished_ms: Option<u64>,
    /// The node that has claimed or runs it, or has brought it to its end.
    pub owner: Option<NodeId>,
    /// The error of the last attempt that failed; none once it has succeeded.
    pub error: Option<String>,
}

fn milliseconds<S: Serializer>(time: &Option<Duration>, to: S) -> Result<S::Ok, S::Error> {
    time.map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX)).serialize(to)
}

/// Reads all that a store knows of one job.
#[derive(Clone, Copy, Debug)]
pub struct ReadJob {
    /// The job.
    pub job: JobId,
}

impl Request for ReadJob {
    type Response = Option<JobRecord>;
}

/// All that a store knows of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobRecord {
    /// How it stands.
    pub summary: JobSummary,
    /// What was accepted, its arguments included.
    pub spec: Arc<JobSpec>,
    /// The node that should run it.
    pub affinity: NodeId,
    /// Crashes and lapses that were charged to it.
    pub charges: Charges,
    /// How far it is, as its handler has said last; or was, where it runs no more.
    pub progress: Option<Progress>,
    /// What it returned, as JSON text.
    pub result: Option<Arc<str>>,
    /// Its last [`ATTEMPT_ERRORS_MAX`](super::limits::ATTEMPT_ERRORS_MAX) attempts that failed, were given
    /// up or interrupted, in their order; those before it was replayed included.
    pub errors: Vec<AttemptError>,
}

/// An attempt that did not succeed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct AttemptError {
    /// When it ended, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// Its number, as it counted while it ran.
    pub attempt: u32,
    /// The node that ran it.
    pub node: NodeId,
    /// The error, as text.
    pub error: String,
}

/// Gives dead and cancelled jobs another life: to queued, due now, nobody's; attempts and charges from
/// zero, without an error, token + 1. What they were accepted with stays, but for the time by which they were to
/// begin, and so do the errors on record. One whose unique key another job has by now stays as it is; one with a
/// serial key is the next of it, or behind the one that is in front. It waits for no other jobs.
///
/// Who has been told of the first end hears of no second one.
#[derive(Clone, Debug)]
pub struct Replay {
    /// Their ids.
    pub jobs: Vec<JobId>,
}

impl Request for Replay {
    /// Those that are queued again, in the order of the request. Others are not there, or have not ended so.
    type Response = Vec<JobId>;
}

/// Removes jobs that ended long ago, those first that ended first. Their ids are forgotten: a job of the
/// same id is a new one. One that another has waited for stays until that has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Prune {
    /// In this state; of one that is not final nothing is removed.
    pub state: JobState,
    /// Ended at least this long ago, as [`StoreTime::ended_until`](super::StoreTime::ended_until) has it.
    pub age: Duration,
    /// The most jobs to remove; at most [`PRUNE_MAX`](super::limits::PRUNE_MAX) of them count.
    pub max: usize,
}

impl Request for Prune {
    /// The number of jobs that were removed; fewer than were asked for when no more are there.
    type Response = usize;
}
