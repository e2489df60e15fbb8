//! The request with which a census lists the jobs that may be [stuck](crate::overview::stuck).

use std::sync::Arc;
use std::time::Duration;

use super::census::Lane;
use super::requests::Request;
use super::roster::Position;
use crate::id::JobId;

/// Finds unfinished jobs that have an error, jobs behind a serial key, and dead compensations.
///
/// A job that keeps failing is in a backoff, queued or claimed. All three are read from one snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FindStuck {
    /// Only errors that contain this text are returned.
    pub text: &'static str,
    /// How long a job behind a serial key must have been due.
    pub behind_for: Duration,
    /// The lanes whose waiting jobs are read.
    pub lanes: Vec<Lane>,
    /// The most jobs to read in each lane of the queued ones, of those that are due next, of the halted
    /// ones, and of those behind a key.
    pub depth: usize,
    /// The most claimed and running jobs to read, whatever their lane.
    pub held_max: usize,
    /// The most failed, dead and cancelled jobs to read, newest first. Sleeping flows hide none of these.
    pub failed_max: usize,
    /// The most compensations to read of those that have ever died, newest first.
    pub compensations_max: usize,
}

impl Request for FindStuck {
    /// In no particular order. A job may be listed twice.
    type Response = Vec<Suspect>;
}

/// A job that [`FindStuck`] has found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Suspect {
    /// The job's id.
    pub job: JobId,
    /// The id of its lane.
    pub lane: i64,
    /// The attempts that it has used.
    pub attempts: u32,
    /// Whether it is in the state `Failed`.
    pub backs_off: bool,
    /// Whether it was found behind a serial key.
    pub is_behind: bool,
    /// Why it waits for an operator, if it does.
    pub stop: Option<Stop>,
    /// Its tenant and serial key.
    pub key: Option<Position>,
    /// Its error, if that contains the [text](FindStuck::text).
    pub error: Option<Arc<str>>,
}

/// Why a [`Suspect`] waits for an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// It is a halted flow.
    Halted,
    /// It is a dead compensation.
    DeadCompensation,
}
