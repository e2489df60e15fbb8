//! The rows that the turns of actors read and write.

use std::sync::Arc;

use super::requests::MessageOutcome;
use crate::id::{FencingToken, JobId};
use crate::job::{ClaimedJob, JobSpec, JobState};
use crate::store::actors::state::{State, StateKey};
use crate::store::clock::{DueTime, StoreTime};
use crate::store::flows::signals::{PostSignal, Posted, Receiver};
use crate::store::jobs::insert::NewJob;

/// The node that has claimed a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClaimHolder {
    /// The job is neither claimed nor running.
    Nobody,
    /// The node that has sent the request.
    Owner,
    /// Another node.
    Other,
}

impl ClaimHolder {
    /// Returns the holder of a job. `names_owner` is whether the job's owner is the sender of the
    /// request.
    pub fn of(state: JobState, names_owner: bool) -> Self {
        match state {
            JobState::Claimed | JobState::Running if names_owner => Self::Owner,
            JobState::Claimed | JobState::Running => Self::Other,
            _ => Self::Nobody,
        }
    }
}

/// A job of an actor's serial key.
#[derive(Clone, Copy, Debug)]
pub struct StoredMessage {
    /// The job's position in the order of insertion.
    pub seq: u64,
    /// The job's state.
    pub state: JobState,
    /// The job's fencing token.
    pub token: FencingToken,
    /// The node that has claimed the job.
    pub holder: ClaimHolder,
    /// When the job is or became due.
    pub due: DueTime,
    /// Whether the job waits for an earlier job of its serial key, or for a flow's hold on that
    /// key.
    pub is_behind: bool,
    /// Whether the job waits for other jobs, or is parked by a limit.
    pub is_blocked: bool,
    /// Whether the job is past its expiry.
    pub is_expired: bool,
    /// Whether the job has an error, or the reason for a snooze.
    pub has_error: bool,
    /// Whether a dead job died from an interruption rather than a failure.
    pub is_interrupted: bool,
}

/// An unfinished job in the index of an actor's timers.
#[derive(Clone, Copy, Debug)]
pub struct StoredTimer {
    /// The job's position in the order of insertion.
    pub seq: u64,
    /// The job's id.
    pub id: JobId,
    /// The [earlier](StoreTime::earlier) of the time in the timer index and the job's own due time.
    /// The two differ after the job is rescheduled, or run or retried by an operator.
    pub due: DueTime,
    /// Whether any node has claimed the job and not started it.
    pub is_claimed: bool,
    /// Whether the job is the message of a timer that version 0.1.2 has fired.
    pub has_fired: bool,
}

/// A transaction on behalf of an owner with a live lease. Its methods fail only with database
/// errors.
pub trait ActorRows {
    /// An error of the database.
    type Error;

    /// Returns the time of the transaction.
    fn now(&self) -> StoreTime;
    /// Returns `true` if the job's queue is paused.
    fn is_paused(&self, job: &JobSpec) -> bool;
    /// Returns `true` if a mesh-wide limit applies to the job.
    fn is_limited(&self, job: &JobSpec) -> bool;
    /// Reads an actor's state. Its record is omitted if the stored version equals `known`.
    fn state(&self, key: &StateKey, known: i64) -> Result<State, Self::Error>;
    /// Reads all timers of an actor, newest first.
    fn timers(&self, key: &StateKey) -> Result<Vec<StoredTimer>, Self::Error>;
    /// Reads the first `max` unfinished jobs of a serial key: its front job, and then the others in
    /// insertion order.
    fn line(&self, key: &StateKey, max: usize) -> Result<Vec<StoredMessage>, Self::Error>;
    /// Reads a job in any state, if it has this serial key.
    fn find(&self, key: &StateKey, job: &JobId) -> Result<Option<StoredMessage>, Self::Error>;
    /// Returns `true` if any job has this id.
    fn exists(&self, job: &JobId) -> Result<bool, Self::Error>;
    /// Returns `true` if a flow has a hold on the serial key.
    fn has_hold(&self, key: &StateKey) -> Result<bool, Self::Error>;
    /// Reads a complete job, or returns `None` if its row is damaged. An ordinary claim marks such
    /// a job as dead.
    fn job(&self, seq: u64) -> Result<Option<ClaimedJob>, Self::Error>;
    /// Returns the job that `to` addresses and the number of its unread signals, if that job is
    /// unfinished.
    fn unread_signals(&self, to: &Receiver) -> Result<Option<(JobId, usize)>, Self::Error>;

    /// Claims a waiting job that became due at `since`, and returns its new token.
    fn claim(
        &mut self,
        job: &StoredMessage,
        since: DueTime,
        starts: bool,
    ) -> Result<FencingToken, Self::Error>;
    /// Reschedules a timer if the owner has claimed it. The index keeps the timer's current due
    /// time.
    fn postpone(
        &mut self,
        key: &StateKey,
        timer: &StoredTimer,
        to: DueTime,
    ) -> Result<(), Self::Error>;
    /// Replaces a state, or deletes it if the new one has no record.
    fn write_state(&mut self, key: &StateKey, state: &State) -> Result<(), Self::Error>;
    /// Marks a job as having succeeded on the owner.
    fn succeed(&mut self, job: &StoredMessage, answer: &MessageOutcome) -> Result<(), Self::Error>;
    /// Inserts a job that has succeeded on the owner.
    fn record(&mut self, call: &Arc<JobSpec>, answer: &MessageOutcome) -> Result<(), Self::Error>;
    /// Inserts unclaimed jobs, and notifies nobody.
    fn insert(&mut self, jobs: Vec<NewJob>) -> Result<(), Self::Error>;
    /// Moves a newly inserted job to the front of its serial key. The previous `front` loses its
    /// claim and moves behind the new job.
    fn overtake(&mut self, job: &JobId, front: &StoredMessage) -> Result<(), Self::Error>;
    /// Deletes timers. If an unfinished job waits for a timer, that timer is cancelled instead.
    fn delete_timers(&mut self, timers: &[StoredTimer]) -> Result<(), Self::Error>;
    /// Posts a signal, however many unread ones its receiver has.
    fn post(&mut self, signal: &PostSignal) -> Result<Posted, Self::Error>;
    /// Releases the jobs that were waiting for a job that finished in this transaction.
    fn settle(&mut self) -> Result<(), Self::Error>;
}
