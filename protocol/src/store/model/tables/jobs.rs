//! The row that represents one job in the in-memory table.

use std::sync::Arc;
use std::time::Duration;

use super::mailbox::MailEntries;
use super::steps::StepList;
use crate::id::{FencingToken, HandlerName, JobId, NodeId, Tenant};
use crate::job::Postponement;
use crate::job::progress::Progress;
use crate::job::{ClaimedJob, FinalCause, JobSpec, JobState, Permit};
use crate::store::clock::{DueTime, StoreTime};
use crate::store::inspect::jobs::{AttemptColumns, AttemptError};
use crate::store::jobs::attempts::{ATTEMPT_ERRORS_MAX, AttemptDetails};
use crate::store::jobs::claims::DueJob;
use crate::store::jobs::defaults::Inherits;
use crate::store::jobs::lookup::{JobRow, failure, outcome};
use crate::store::jobs::output::OutputChunk;
use crate::store::nodes::recovery::Charges;

/// A handler, a tenant and a unique key. At most one unfinished job has each combination.
pub(crate) type UniqueKey = (HandlerName, Tenant, Arc<str>);

/// A tenant and a serial key. Jobs that share both run one at a time.
pub(crate) type SerialKey = (Tenant, Arc<str>);

#[derive(Clone, Debug)]
pub(crate) struct TableRow {
    pub(crate) spec: Arc<JobSpec>,
    /// The arguments with which a flow was enqueued, once it has continued with others.
    pub(crate) first_arguments: Option<Arc<str>>,
    /// See [`Terms::named_by`](crate::job::Terms::named_by).
    pub(crate) named_by: Option<(JobId, u32)>,
    /// The options in `spec` that are placeholders until a node first registers the handler and its
    /// defaults.
    pub(crate) inherits: Inherits,
    pub(crate) affinity: NodeId,
    pub(crate) state: JobState,
    /// When the job is or became due. Only a scheduled job can have a wall-clock time.
    pub(crate) due: DueTime,
    /// The original due time of an actor's timer.
    pub(crate) timer_due: Option<DueTime>,
    /// The node that has claimed or is running the job. No generation is stored, because
    /// registering a new generation requeues the jobs of the older ones.
    pub(crate) owner: Option<NodeId>,
    pub(crate) token: FencingToken,
    pub(crate) attempts: u32,
    /// The monotonic time of the first failed attempt since the last snooze or manual retry.
    pub(crate) failing_ms: Option<u64>,
    pub(crate) postponement: Option<Postponement>,
    /// The sequence number of the job's start, which orders running jobs.
    pub(crate) started: u64,
    /// The wall-clock time of the latest start.
    pub(crate) started_ms: Option<u64>,
    /// The duration of the successful attempt.
    pub(crate) ran_ms: Option<u64>,
    /// The expiry time. It is cleared when the job is requeued after its handler has run.
    pub(crate) expires: Option<DueTime>,
    /// Whether the job waits for its serial key. It is then scheduled, and never becomes due by
    /// time alone.
    pub(crate) is_behind: bool,
    /// Like `is_behind`, but the job waits for prerequisites, or is a compensation that is not next
    /// yet.
    pub(crate) is_after: bool,
    /// Whether the job is a blocked compensation that has yet to join its serial key.
    pub(crate) is_key_deferred: bool,
    /// Whether the job is due but hidden from claims until its limit key has room. Its state is
    /// then scheduled or failed.
    pub(crate) is_parked: bool,
    /// The limit key at which a job with costs was last parked.
    pub(crate) parked_at: Option<Arc<str>>,
    /// The job that has replaced this one: a newer job with the same debounce key.
    pub(crate) replaced_by: Option<JobId>,
    pub(crate) charges: Charges,
    pub(crate) strikes: u32,
    /// Whether the job is a crash suspect: it may have crashed its node, and its handler has not
    /// returned since.
    pub(crate) is_suspect: bool,
    /// The last error, or the reason for the snooze while the job is scheduled.
    pub(crate) error: Option<String>,
    pub(crate) result: Option<Arc<str>>,
    pub(crate) cause: Option<FinalCause>,
    /// Whether the job was cancelled while it ran.
    pub(crate) is_cancelled: bool,
    /// The wall-clock time at which the job finished.
    pub(crate) finished_ms: u64,
    /// The latest progress that the handler reported.
    pub(crate) progress: Option<Progress>,
    /// The errors of the job's most recent attempts.
    pub(crate) errors: Vec<(AttemptError, AttemptColumns)>,
    /// See [`StoredFlow`](crate::store::flows::runs::StoredFlow) for this field and the next three.
    pub(crate) run: u32,
    pub(crate) fresh_run: u32,
    pub(crate) version: u32,
    /// Whether an ancestor has been compensated, or was rewound to before it started this job. The
    /// job can then never be retried.
    pub(crate) is_undone: bool,
    /// The steps, in the order in which they were stored.
    pub(crate) steps: StepList,
    /// The chunks of the job's output, oldest first.
    pub(crate) output: Vec<OutputChunk>,
    /// The job's mailbox, oldest first.
    pub(crate) mail: MailEntries,
    /// The seq of the job's parent, and the number of the job's entry in the parent's mailbox. The
    /// parent may have been deleted.
    pub(crate) parent: Option<(u64, u64)>,
}

impl TableRow {
    /// Returns the limit key at which the job waits while it is parked.
    pub(crate) fn parking_key(&self) -> Option<&Arc<str>> {
        self.spec.terms.limit.as_ref().or(self.parked_at.as_ref())
    }

    /// Returns an unstarted job to its queue.
    pub(crate) fn release(&mut self) {
        (self.state, self.owner, self.token) = (JobState::Queued, None, self.token.next());
    }

    /// Advances the token for a new claim.
    pub(crate) fn issue_token(&mut self, floor: u64) {
        self.token = self.token.next().max(FencingToken(floor));
    }

    /// Clears the owner and moves the job to `state`, or to `Cancelled` if the job was cancelled.
    pub(crate) fn wait(&mut self, now: StoreTime, state: JobState) {
        self.owner = None;
        self.state = if self.is_cancelled { JobState::Cancelled } else { state };
        if self.state.is_final() {
            self.finished_ms = now.unix_ms;
        }
    }

    /// Records the error of the attempt that is finishing. Call this before the owner and the
    /// attempt count change.
    pub(crate) fn fail(&mut self, now: StoreTime, error: &str, run: Option<&AttemptDetails>) {
        self.error = Some(error.into());
        let Some(node) = self.owner.clone() else { return };
        if self.errors.len() == ATTEMPT_ERRORS_MAX {
            self.errors.remove(0);
        }
        let (at_ms, attempt, error) = (now.unix_ms, self.attempts, error.into());
        let columns = AttemptColumns {
            started_ms: self.began_ms(run),
            ran_ms: run.map(|it| it.ran_ms.into()),
            log: run.and_then(|it| it.log.clone()),
        };
        self.errors.push((AttemptError { at_ms, attempt, node, error }, columns));
    }

    /// Returns `true` if the job's next or current attempt resumes a suspended flow, and is no retry.
    pub(crate) fn resumes(&self) -> bool {
        self.postponement.is_some_and(Postponement::resumes) && self.error.is_none()
    }

    /// Returns `true` if the job is a queued or parked flow that [resumes](Self::resumes).
    pub(crate) fn is_due_to_resume(&self) -> bool {
        self.resumes() && (self.is_parked || self.state == JobState::Queued)
    }

    /// Returns when the handler of the latest attempt began.
    pub(crate) fn began_ms(&self, run: Option<&AttemptDetails>) -> Option<u64> {
        Some(self.started_ms? + run.map_or(0, |it| u64::from(it.ahead_ms)))
    }

    /// Returns the last error, but not the reason for a snooze.
    pub(crate) fn failure(&self) -> Option<String> {
        failure(self.state, self.error.clone())
    }

    pub(crate) fn claimed(&self, now: StoreTime) -> ClaimedJob {
        let due_for = Duration::from_millis(now.monotonic_ms.saturating_sub(self.due.ms));
        let attempt = self.attempts + 1;
        let (spec, token, is_suspect) = (self.spec.clone(), self.token, self.is_suspect);
        ClaimedJob {
            spec,
            token,
            attempt,
            due_for,
            failing_for: Duration::from_millis(
                self.failing_ms.map_or(0, |ms| now.monotonic_ms.saturating_sub(ms)),
            ),
            started_in: None,
            is_suspect,
            has_steps: !self.output.is_empty()
                || !self.steps.is_empty()
                || self.mail.is_used()
                || self.run > 1,
            permit: Permit::None,
        }
    }

    /// Returns the expiry time, if the job can expire in its current state.
    pub(crate) fn expires(&self) -> Option<DueTime> {
        let waits =
            matches!(self.state, JobState::Scheduled | JobState::Queued | JobState::Claimed);
        self.expires.filter(|_| waits)
    }

    pub(crate) fn unique_key(&self) -> Option<UniqueKey> {
        let key = self.spec.terms.unique.clone().filter(|_| !self.state.is_final());
        key.map(|key| (self.spec.handler.clone(), self.spec.tenant.clone(), key))
    }

    /// Returns the serial key among whose jobs this job is listed.
    pub(crate) fn serial_key(&self) -> Option<SerialKey> {
        let key = self
            .spec
            .terms
            .serial
            .clone()
            .filter(|_| !self.state.is_final() && !self.is_key_deferred);
        key.map(|key| (self.spec.tenant.clone(), key))
    }

    /// Returns the actor of an unfinished timer.
    pub(crate) fn timer_key(&self) -> Option<SerialKey> {
        self.timer_due.filter(|_| !self.state.is_final())?;
        Some((self.spec.tenant.clone(), self.spec.key.clone()?))
    }

    /// Returns `true` if the job is scheduled and cannot become due until other jobs finish.
    pub(crate) fn waits_for_others(&self) -> bool {
        self.state == JobState::Scheduled && (self.is_behind || self.is_after)
    }

    pub(crate) fn due_job(&self, seq: u64) -> DueJob {
        DueJob { due_ms: self.due.ms, seq, tenant: self.spec.tenant.clone() }
    }

    pub(crate) fn report(&self) -> JobRow {
        JobRow {
            id: self.spec.id,
            state: self.state,
            attempts: self.attempts,
            recorded: outcome(
                self.state,
                self.cause,
                self.attempts,
                self.error.clone(),
                self.result.clone(),
            ),
            last_error: self.failure().filter(|_| !self.state.is_final()),
            progress: self.progress.clone(),
        }
    }
}
