//! Changes the priority, queue and start time of waiting jobs. Every store reads an
//! [`UpdateCandidate`] for each job, and writes the [`UpdatePlan`] that [`JobUpdate::plan`] returns.

use std::time::{Duration, SystemTime};

use crate::id::{JobId, QueueName};
use crate::job::encoding::Halted;
use crate::job::{Due, JobState};
use crate::store::clock::{DueTime, StoreTime};
use crate::store::request::Request;

/// The furthest that a new start time may lie ahead. A failed job with a far later time would count
/// as [halted](Halted).
const START_AHEAD_MAX: Duration = Duration::from_secs(100 * 365 * 86_400);

/// New values for the priority, queue or start time of waiting jobs. A job keeps each value that is
/// not set.
///
/// # Examples
///
/// ```
/// # use meshwork_protocol::store::JobUpdate;
/// use std::time::Duration;
///
/// let urgent = JobUpdate::new().priority(10).queue("express".parse()?);
/// let postponed = JobUpdate::new().run_after(Duration::from_secs(3_600));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct JobUpdate {
    priority: Option<i16>,
    queue: Option<QueueName>,
    start: Option<Due>,
}

impl JobUpdate {
    /// Returns an update that changes nothing.
    pub const fn new() -> Self {
        Self { priority: None, queue: None, start: None }
    }

    /// Sets the priority. Jobs with a higher priority start first.
    pub fn priority(self, priority: i16) -> Self {
        Self { priority: Some(priority), ..self }
    }

    /// Moves the jobs to `queue`, whose limits and pause then apply to them.
    pub fn queue(self, queue: QueueName) -> Self {
        Self { queue: Some(queue), ..self }
    }

    /// Sets the start time to the wall-clock time `time`, rounded down to milliseconds. A time in the
    /// past makes the jobs due now. Replaces an earlier [`run_after`](Self::run_after).
    pub fn run_at(self, time: SystemTime) -> Self {
        let unix_ms = millis(time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default());
        Self { start: Some(Due::At { unix_ms }), ..self }
    }

    /// Sets the start time to `delay` after the update, rounded down to milliseconds. Replaces an
    /// earlier [`run_at`](Self::run_at).
    pub fn run_after(self, delay: Duration) -> Self {
        Self { start: Some(Due::After { ms: millis(delay) }), ..self }
    }

    /// Creates an update from the fields of a command or an HTTP request.
    #[doc(hidden)]
    pub fn of(
        priority: Option<i16>,
        queue: Option<QueueName>,
        delay: Option<Duration>,
        at: Option<SystemTime>,
    ) -> Self {
        let update = Self { priority, queue, start: None };
        match (delay, at) {
            (_, Some(time)) => update.run_at(time),
            (Some(delay), None) => update.run_after(delay),
            (None, None) => update,
        }
    }

    /// Turns a delay into the time at which it ends if it begins at `unix_ms`.
    #[doc(hidden)]
    pub fn counted_from(mut self, unix_ms: u64) -> Self {
        if let Some(Due::After { ms }) = self.start {
            self.start = Some(Due::At { unix_ms: unix_ms.saturating_add(ms) });
        }
        self
    }

    /// Returns the new values of `job`, or `None` if it has the requested ones already.
    ///
    /// # Errors
    /// Returns the rule that forbids the update. No part of it is then applied.
    #[doc(hidden)]
    pub fn plan(
        &self,
        job: &UpdateCandidate,
        now: StoreTime,
    ) -> Result<Option<UpdatePlan>, UpdateRefusal> {
        if job.is_for_actor {
            return Err(UpdateRefusal::ForActor);
        } else if let Some(newer) = job.replaced_by {
            return Err(UpdateRefusal::Replaced(newer));
        } else if job.expires.is_some_and(|expires| now.until(expires) == 0) {
            return Err(UpdateRefusal::Expired);
        }
        let start = self.start.map(|start| job.new_due(start, now)).transpose()?.flatten();
        let priority = self.priority.unwrap_or(job.priority);
        let queue = self.queue.clone().filter(|queue| job.queue.as_ref() != Some(queue));
        if start.is_none() && queue.is_none() && priority == job.priority {
            return Ok(None);
        }
        // A parked job is found through a wake of its lane, which another lane may lack. It is
        // therefore queued, and the next claim parks it again if necessary.
        let is_parked = job.is_parked && start.is_none() && queue.is_none();
        let state = match (job.state, start) {
            // The `error` of a scheduled job would be read as the reason for a snooze.
            (JobState::Queued | JobState::Claimed, Some(_)) if job.has_error => JobState::Failed,
            (JobState::Queued | JobState::Claimed, Some(_)) => JobState::Scheduled,
            (JobState::Claimed, None) => JobState::Queued,
            (_, None) if job.is_parked && !is_parked => JobState::Queued,
            (state, _) => state,
        };
        let due = match start {
            // Only a scheduled job may have a wall-clock time.
            Some(due) if state == JobState::Failed => now.after(now.until(due)),
            start => start.unwrap_or(job.due),
        };
        let start_ms = start.map(|due| now.wall_ms(due));
        Ok(Some(UpdatePlan { priority, queue, start_ms, state, due, is_parked }))
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// A scheduled, queued, claimed or failed job, as an update reads it.
#[derive(Clone, Debug)]
pub struct UpdateCandidate {
    /// The job's state.
    pub state: JobState,
    /// The job's priority.
    pub priority: i16,
    /// The job's queue, or `None` if the job has yet to inherit its handler's queue.
    pub queue: Option<QueueName>,
    /// When the job is or became due.
    pub due: DueTime,
    /// When the job expires.
    pub expires: Option<DueTime>,
    /// Whether a limit has parked the job.
    pub is_parked: bool,
    /// Whether the job's `error` is set.
    pub has_error: bool,
    /// Whether the job has stored a step.
    pub has_journal: bool,
    /// Whether the job is an actor's message or timer.
    pub is_for_actor: bool,
    /// Whether the job has a debounce key.
    pub is_debounced: bool,
    /// The newer debounced job that runs in place of this one.
    pub replaced_by: Option<JobId>,
}

impl UpdateCandidate {
    /// Returns the due time for `start`, or `None` if the job keeps its own. A job that is due stays
    /// due since the same time, and so keeps its place among the other jobs.
    fn new_due(&self, start: Due, now: StoreTime) -> Result<Option<DueTime>, UpdateRefusal> {
        let (_, due) = now.first_state(start);
        let (old_ms, new_ms) = (now.until(self.due), now.until(due));
        let is_due = self.is_parked || matches!(self.state, JobState::Queued | JobState::Claimed);
        if Halted::matches(self.state, Duration::from_millis(old_ms)) {
            Err(UpdateRefusal::Halted)
        } else if self.has_journal {
            Err(UpdateRefusal::FlowHasBegun)
        } else if self.is_debounced {
            Err(UpdateRefusal::Debounced)
        } else if new_ms > millis(START_AHEAD_MAX) {
            Err(UpdateRefusal::TooFarAhead)
        } else if self.expires.is_some_and(|expires| now.until(expires) <= new_ms) {
            Err(UpdateRefusal::ExpiresFirst)
        } else {
            Ok((new_ms != if is_due { 0 } else { old_ms }).then_some(due))
        }
    }
}

/// The values that a store writes for one job. It also revokes the job's claim, if there is one,
/// and keeps the job's waits for a serial key and for prerequisites.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpdatePlan {
    /// The job's priority.
    pub priority: i16,
    /// The new queue, if the job moves. It then no longer inherits its handler's queue.
    pub queue: Option<QueueName>,
    /// The new start in the job's specification, as a wall-clock time, if it changes.
    pub start_ms: Option<u64>,
    /// The job's state.
    pub state: JobState,
    /// The job's due time.
    pub due: DueTime,
    /// Whether the job stays parked.
    pub is_parked: bool,
}

/// The reason why a waiting job cannot be updated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum UpdateRefusal {
    /// An actor handles its messages and timers in their order, several in one turn.
    #[error("it is an actor's message or timer, whose order is fixed; cancel it and send another")]
    ForActor,
    /// The job will not run, because this newer job with its debounce key has replaced it.
    #[error("the newer job {0} of its debounce key has replaced it; update that job instead")]
    Replaced(JobId),
    /// The job is past its expiry, but has not been cancelled yet.
    #[error("it has expired; retry it once it is listed as cancelled")]
    Expired,
    /// A start time would resume a halted flow.
    #[error("it is halted, and has no start time; retry it to resume it")]
    Halted,
    /// The flow's sleeps, waits and step backoffs would override a start time.
    #[error(
        "it is a flow that has begun, so its steps decide when it continues; run it now, or move \
         it to a paused queue"
    )]
    FlowHasBegun,
    /// The quiet period and the maximum delay would contradict a start time.
    #[error(
        "it is debounced, so its quiet period decides when it starts; run it now, or move it to a \
         paused queue"
    )]
    Debounced,
    /// The start time is more than 100 years ahead.
    #[error("the start time is more than 100 years ahead; choose an earlier one")]
    TooFarAhead,
    /// The job would expire instead of starting.
    #[error(
        "it would expire before that start time; choose an earlier one, or cancel the job and \
         enqueue another"
    )]
    ExpiresFirst,
}

/// Applies an update to those of the jobs that are scheduled, queued, claimed or failed.
#[derive(Clone, Debug)]
pub struct UpdateJobs {
    /// The ids of the jobs.
    pub jobs: Vec<JobId>,
    /// The new values.
    pub update: JobUpdate,
}

impl Request for UpdateJobs {
    /// The jobs that have the new values, in the order of the request. A job that had them already
    /// is listed too, but is not written and keeps its claim.
    type Response = Vec<JobId>;
}

/// Reads what an [`UpdateJobs`] would do, and changes nothing.
#[derive(Clone, Debug)]
pub struct CheckUpdate(pub UpdateJobs);

impl Request for CheckUpdate {
    /// Each scheduled, queued, claimed or failed job, in the order of the request, with whether the
    /// update would change it.
    type Response = Vec<(JobId, Result<bool, UpdateRefusal>)>;
}
