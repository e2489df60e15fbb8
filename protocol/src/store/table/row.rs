//! The row that represents one job in the in-memory table.

use std::sync::Arc;
use std::time::Duration;

use super::letters::Letters;
use super::step_list::StepList;
use crate::id::{FencingToken, HandlerName, JobId, NodeId, Tenant};
use crate::job::{Cause, ClaimedJob, JobSpec, JobState, Permit};
use crate::progress::Progress;
use crate::store::attempts::{AttemptRecord, Run};
use crate::store::claims::DueJob;
use crate::store::clock::{DueTime, StoreTime};
use crate::store::defaults::Inherits;
use crate::store::limits::ATTEMPT_ERRORS_MAX;
use crate::store::operator::AttemptError;
use crate::store::output::Chunk;
use crate::store::requests::JobRow;
use crate::store::rules::{Charges, failure, outcome};

/// A handler, a tenant, and a key of which they have one job at most.
pub(super) type UniqueKey = (HandlerName, Tenant, Arc<str>);

/// A tenant, and a key of which its jobs run one after another.
pub(super) type SerialKey = (Tenant, Arc<str>);

#[derive(Clone, Debug)]
pub(super) struct Row {
    pub(super) spec: Arc<JobSpec>,
    /// The options in `spec` that wait for the first registration of the handler.
    pub(super) inherits: Inherits,
    pub(super) affinity: NodeId,
    pub(super) state: JobState,
    /// When it is or became due; by the steady clock, unless it is scheduled.
    pub(super) due: DueTime,
    /// The original due time of an actor's timer.
    pub(super) timer_due: Option<DueTime>,
    /// The node that holds it, if it is claimed or running. Its older generations hold nothing:
    /// registering a new one requeues their jobs.
    pub(super) owner: Option<NodeId>,
    pub(super) token: FencingToken,
    pub(super) attempts: u32,
    /// Orders the jobs that run.
    pub(super) started: u64,
    /// The wall-clock time of the latest start.
    pub(super) started_ms: Option<u64>,
    /// The duration of the successful attempt.
    pub(super) ran_ms: Option<u64>,
    /// Nothing once a handler has begun it and it waits again.
    pub(super) expires: Option<DueTime>,
    /// Another of its serial key is ahead of it: it is scheduled, and not due at any time.
    pub(super) is_behind: bool,
    /// The same because jobs that it names have not ended, or its turn as a compensation has not come.
    pub(super) is_after: bool,
    /// It is due, but hidden from claims until its limit key has room. It is scheduled or failed.
    pub(super) is_parked: bool,
    /// The newer job of its debounce key that has replaced it.
    pub(super) replaced_by: Option<JobId>,
    pub(super) charges: Charges,
    /// It may have taken its node down, and has not returned since.
    pub(super) is_suspect: bool,
    /// The last error, or the reason for the snooze while the job is scheduled.
    pub(super) error: Option<String>,
    pub(super) result: Option<Arc<str>>,
    pub(super) cause: Option<Cause>,
    /// Somebody has cancelled it while it ran.
    pub(super) is_cancelled: bool,
    /// When it ended, by the time of day.
    pub(super) finished_ms: u64,
    /// As its handler has said last.
    pub(super) progress: Option<Progress>,
    /// Of its last attempts.
    pub(super) errors: Vec<(AttemptError, AttemptRecord)>,
    /// See [`StoredFlow`](crate::store::runs::StoredFlow) for these three.
    pub(super) run: u32,
    pub(super) fresh_run: u32,
    pub(super) version: u32,
    /// An ancestor has been compensated or has discarded it, so it can never be retried.
    pub(super) is_undone: bool,
    /// In the order in which they were stored.
    pub(super) steps: StepList,
    /// The chunks of the job's output, oldest first.
    pub(super) output: Vec<Chunk>,
    /// The job's mailbox, oldest first.
    pub(super) mail: Letters,
    /// The seq of the job's parent and the number of its entry there. The parent may have been deleted.
    pub(super) parent: Option<(u64, u64)>,
}

impl Row {
    /// Returns an unstarted job to its queue.
    pub(super) fn release(&mut self) {
        (self.state, self.owner, self.token) = (JobState::Queued, None, self.token.next());
    }

    /// Advances the token for a new claim.
    pub(super) fn issue_token(&mut self, floor: u64) {
        self.token = self.token.next().max(FencingToken(floor));
    }

    /// It is nobody's any more, and waits in this state, unless somebody has cancelled it.
    pub(super) fn wait(&mut self, now: StoreTime, state: JobState) {
        self.owner = None;
        self.state = if self.is_cancelled { JobState::Cancelled } else { state };
        if self.state.is_final() {
            self.finished_ms = now.unix_ms;
        }
    }

    /// Notes the error of the attempt that ends now. Before its owner and its number are forgotten.
    pub(super) fn fail(&mut self, now: StoreTime, error: &str, run: Option<&Run>) {
        self.error = Some(error.into());
        let Some(node) = self.owner.clone() else { return };
        if self.errors.len() == ATTEMPT_ERRORS_MAX {
            self.errors.remove(0);
        }
        let (at_ms, attempt, error) = (now.unix_ms, self.attempts, error.into());
        let times = [self.began_ms(run), run.map(|it| it.ran_ms.into()), Some(at_ms)];
        let record = AttemptRecord::new(
            attempt,
            node.clone(),
            JobState::Failed,
            times,
            run.and_then(|it| it.log.clone()),
        );
        self.errors.push((AttemptError { at_ms, attempt, node, error }, record));
    }

    /// Returns when the handler of the latest attempt began.
    pub(super) fn began_ms(&self, run: Option<&Run>) -> Option<u64> {
        Some(self.started_ms? + run.map_or(0, |it| u64::from(it.ahead_ms)))
    }

    /// Returns the last error, but not the reason for a snooze.
    pub(super) fn failure(&self) -> Option<String> {
        failure(self.state, self.error.clone())
    }

    pub(super) fn claimed(&self, now: StoreTime) -> ClaimedJob {
        let due_for = Duration::from_millis(now.steady_ms.saturating_sub(self.due.ms));
        let attempt = self.attempts + 1;
        let (spec, token, is_suspect) = (self.spec.clone(), self.token, self.is_suspect);
        ClaimedJob {
            spec,
            token,
            attempt,
            due_for,
            started_in: None,
            is_suspect,
            has_steps: !self.output.is_empty()
                || !self.steps.is_empty()
                || self.mail.is_used()
                || self.run > 1,
            permit: Permit::None,
        }
    }

    /// When it expires, if it may now.
    pub(super) fn expires(&self) -> Option<DueTime> {
        let waits =
            matches!(self.state, JobState::Scheduled | JobState::Queued | JobState::Claimed);
        self.expires.filter(|_| waits)
    }

    pub(super) fn unique_key(&self) -> Option<UniqueKey> {
        let key = self.spec.terms.unique.clone().filter(|_| !self.state.is_final());
        key.map(|key| (self.spec.handler.clone(), self.spec.tenant.clone(), key))
    }

    pub(super) fn serial_key(&self) -> Option<SerialKey> {
        let key = self.spec.terms.serial.clone().filter(|_| !self.state.is_final());
        key.map(|key| (self.spec.tenant.clone(), key))
    }

    /// Returns the actor of an unfinished timer.
    pub(super) fn timer_key(&self) -> Option<SerialKey> {
        self.timer_due.filter(|_| !self.state.is_final())?;
        Some((self.spec.tenant.clone(), self.spec.key.clone()?))
    }

    /// It is scheduled, and becomes due when others have ended, not by time alone.
    pub(super) fn waits_for_others(&self) -> bool {
        self.state == JobState::Scheduled && (self.is_behind || self.is_after)
    }

    pub(super) fn due_job(&self, seq: u64) -> DueJob {
        DueJob { due_ms: self.due.ms, seq, tenant: self.spec.tenant.clone() }
    }

    pub(super) fn report(&self) -> JobRow {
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
