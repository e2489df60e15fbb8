//! The request with which a census lists the jobs that may be [stuck](crate::overview::stuck).

use std::sync::Arc;
use std::time::Duration;

use super::actors::KeyPosition;
use super::census::Lane;
use crate::id::JobId;
use crate::store::request::Request;

/// Finds unfinished jobs that have an error, jobs that wait for their serial key, and dead
/// compensations.
///
/// A job that keeps failing is either in backoff, queued or claimed. All three sets are read from
/// one snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FindStuck {
    /// A job that waits for its serial key is returned only if it has been due for this long.
    pub behind_for: Duration,
    /// The lanes whose waiting jobs are read.
    pub lanes: Vec<Lane>,
    /// The maximum number of jobs to read per lane from each of four sets: queued, due next,
    /// halted, and waiting for a serial key.
    pub depth: usize,
    /// The most claimed and running jobs to read, whatever their lane.
    pub held_max: usize,
    /// The maximum number of failed, dead and cancelled jobs to read, newest first. Sleeping flows
    /// do not count towards this limit, so they cannot hide these jobs.
    pub failed_max: usize,
    /// The maximum number of compensations to read from the list of those that have ever died,
    /// newest first.
    pub compensations_max: usize,
}

impl Request for FindStuck {
    /// The jobs, in no particular order. A job may be listed twice.
    type Response = Vec<StuckCandidate>;
}

/// A job that [`FindStuck`] has found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StuckCandidate {
    /// The job's id.
    pub job: JobId,
    /// The id of the job's lane.
    pub lane: i64,
    /// The number of attempts that the job has used.
    pub attempts: u32,
    /// Whether the job is in the state `Failed`.
    pub backs_off: bool,
    /// Whether the job was found waiting for its serial key.
    pub is_behind: bool,
    /// The reason why the job waits for an operator, if it does.
    pub stop: Option<StuckReason>,
    /// The job's tenant and serial key.
    pub key: Option<KeyPosition>,
    /// The job's error, if the job is a message whose actor's state is unreadable.
    pub error: Option<Arc<str>>,
}

/// Why a [`StuckCandidate`] waits for an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StuckReason {
    /// The job is a halted flow.
    Halted,
    /// The job is a dead compensation.
    DeadCompensation,
}
