//! Provides the rows of the in-memory table to the [turns of actors](crate::store::actors::turns).

use std::sync::Arc;

use crate::id::{FencingToken, JobId, Owner};
use crate::job::{ClaimedJob, FinalCause, JobSpec, JobState};
use crate::store::actors::state::{State, StateKey};
use crate::store::actors::turns::{
    ActorRows, ClaimHolder, StoredMessage, StoredTimer, close_turns, open_turns,
};
use crate::store::actors::turns::{
    CloseOutcome, CloseTurns, MessageOutcome, OpenTurns, OpenedTurn,
};
use crate::store::clock::{DueTime, StoreTime};
use crate::store::error::StoreResult;
use crate::store::flows::signals::{PostSignal, Posted, Receiver};
use crate::store::jobs::attempts::AttemptDetails;
use crate::store::jobs::insert::{Insert, NewJob};
use crate::store::limits::gates::InsertAdmission;
use crate::store::model::tables::jobs::{SerialKey, TableRow};
use crate::store::model::{Apply, JobTable};

impl Apply<OpenTurns> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &OpenTurns) -> StoreResult<Vec<OpenedTurn>> {
        self.check_live(&m.owner)?;
        self.gates.rules.end_pauses(now.monotonic_ms);
        let Ok(opened) = open_turns(&mut TableTurns { table: self, now, owner: &m.owner }, m);
        Ok(opened)
    }
}

impl Apply<CloseTurns> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &CloseTurns) -> StoreResult<Vec<CloseOutcome>> {
        self.check_live(&m.owner)?;
        self.gates.rules.end_pauses(now.monotonic_ms);
        let Ok(closed) = close_turns(&mut TableTurns { table: self, now, owner: &m.owner }, m);
        Ok(closed)
    }
}

fn serial(key: &StateKey) -> SerialKey {
    (key.tenant.clone(), key.key.clone())
}

impl JobTable {
    /// Returns the timers of an actor, newest first.
    pub(crate) fn timers_of(&self, now: StoreTime, key: &StateKey) -> Vec<StoredTimer> {
        let timer = |&seq: &u64| {
            let row = &self.rows[&seq];
            Some(StoredTimer {
                seq,
                id: row.spec.id,
                due: now.earlier(row.timer_due?, row.due),
                is_claimed: row.state == JobState::Claimed,
                has_fired: !row.spec.is_timer(),
            })
        };
        self.timers.get(&serial(key)).into_iter().flatten().rev().filter_map(timer).collect()
    }
}

struct TableTurns<'a> {
    table: &'a mut JobTable,
    now: StoreTime,
    owner: &'a Owner,
}

impl TableTurns<'_> {
    fn stored(&self, seq: u64) -> StoredMessage {
        let row = &self.table.rows[&seq];
        StoredMessage {
            seq,
            state: row.state,
            token: row.token,
            holder: ClaimHolder::of(row.state, row.owner.as_ref() == Some(&self.owner.node)),
            due: row.due,
            is_behind: row.is_behind,
            is_blocked: row.is_after || row.is_parked,
            is_expired: row.expires.is_some_and(|expires| self.now.until(expires) == 0),
            has_error: row.error.is_some(),
            is_interrupted: row.cause == Some(FinalCause::Interrupted),
        }
    }
}

fn succeed(row: &mut TableRow, now: StoreTime, owner: &Owner, answer: &MessageOutcome) {
    let ran_ms = AttemptDetails::millis(answer.ran).into();
    if row.state != JobState::Running {
        row.started_ms = Some(now.unix_ms.saturating_sub(ran_ms));
        row.attempts += 1;
    }
    (row.state, row.result, row.error) = (JobState::Succeeded, Some(answer.result.clone()), None);
    (row.owner, row.ran_ms, row.finished_ms) =
        (Some(owner.node.clone()), Some(ran_ms), now.unix_ms);
}

impl ActorRows for TableTurns<'_> {
    type Error = !;

    fn now(&self) -> StoreTime {
        self.now
    }

    fn is_paused(&self, job: &JobSpec) -> bool {
        self.table.is_paused(job.terms.queue.as_ref())
    }

    fn is_limited(&self, job: &JobSpec) -> bool {
        self.table.gates.rules.restricts(job)
    }

    fn state(&self, key: &StateKey, known: i64) -> Result<State, !> {
        Ok(self.table.read_state(key, known))
    }

    fn timers(&self, key: &StateKey) -> Result<Vec<StoredTimer>, !> {
        Ok(self.table.timers_of(self.now, key))
    }

    fn line(&self, key: &StateKey, max: usize) -> Result<Vec<StoredMessage>, !> {
        let jobs = self.table.serial.get(&serial(key)).into_iter().flatten();
        Ok(jobs.take(max).map(|(_, seq)| self.stored(*seq)).collect())
    }

    fn find(&self, key: &StateKey, job: &JobId) -> Result<Option<StoredMessage>, !> {
        let has_key = |seq: &u64| StateKey::of(&self.table.rows[seq].spec).as_ref() == Some(key);
        Ok(self.table.seqs.get(job).copied().filter(has_key).map(|seq| self.stored(seq)))
    }

    fn exists(&self, job: &JobId) -> Result<bool, !> {
        Ok(self.table.seqs.contains_key(job))
    }

    fn has_hold(&self, key: &StateKey) -> Result<bool, !> {
        Ok(self.table.unwindings.holder(&serial(key)).is_some())
    }

    fn job(&self, seq: u64) -> Result<Option<ClaimedJob>, !> {
        let job = self.table.rows[&seq].claimed(self.now);
        Ok(Some(ClaimedJob { permit: self.table.gates.rules.kept_permit(&job.spec), ..job }))
    }

    fn unread_signals(&self, to: &Receiver) -> Result<Option<(JobId, usize)>, !> {
        let row = self.table.receiver(to).map(|seq| &self.table.rows[&seq]);
        let row = row.filter(|row| !row.state.is_final());
        Ok(row.map(|row| (row.spec.id, row.mail.unread_signals())))
    }

    fn claim(
        &mut self,
        job: &StoredMessage,
        since: DueTime,
        starts: bool,
    ) -> Result<FencingToken, !> {
        self.table.starts += u64::from(starts);
        let (nth, floor) = (self.table.starts, self.table.token_floor);
        self.table.change(job.seq, |row| {
            (row.error, row.due) = (row.failure(), since);
            (row.state, row.owner) = (JobState::Claimed, Some(self.owner.node.clone()));
            row.issue_token(floor);
            if starts {
                (row.state, row.started_ms) = (JobState::Running, Some(self.now.unix_ms));
                (row.attempts, row.started) = (row.attempts + 1, nth);
            }
        });
        Ok(self.table.rows[&job.seq].token)
    }

    fn postpone(&mut self, _: &StateKey, timer: &StoredTimer, to: DueTime) -> Result<(), !> {
        let is_own = |row: &TableRow| row.owner.as_ref() == Some(&self.owner.node);
        self.table.change_if(&timer.id, is_own, |row| {
            row.release();
            (row.state, row.error) = (JobState::Scheduled, None);
            (row.timer_due, row.due) = (Some(timer.due), to);
        });
        Ok(())
    }

    fn write_state(&mut self, key: &StateKey, state: &State) -> Result<(), !> {
        self.table.write_state(key, state);
        Ok(())
    }

    fn succeed(&mut self, job: &StoredMessage, answer: &MessageOutcome) -> Result<(), !> {
        self.table.change(job.seq, |row| succeed(row, self.now, self.owner, answer));
        Ok(())
    }

    fn record(&mut self, call: &Arc<JobSpec>, answer: &MessageOutcome) -> Result<(), !> {
        let (spec, affinity) = (call.clone(), self.owner.node.clone());
        let job = NewJob { spec, affinity, claim: false, start: false };
        self.table.insert_one(self.now, self.owner, &job, InsertAdmission::default());
        let (seq, floor) = (self.table.seqs[&call.id], self.table.token_floor);
        self.table.change(seq, |row| {
            row.issue_token(floor);
            succeed(row, self.now, self.owner, answer);
        });
        Ok(())
    }

    fn insert(&mut self, jobs: Vec<NewJob>) -> Result<(), !> {
        self.table.insert_all(self.now, &Insert { owner: self.owner.clone(), jobs });
        Ok(())
    }

    fn overtake(&mut self, job: &JobId, front: &StoredMessage) -> Result<(), !> {
        self.table.change(self.table.seqs[job], |row| {
            (row.state, row.is_behind, row.due) = (JobState::Queued, false, self.now.after(0));
        });
        self.table.change(front.seq, |row| {
            if front.holder != ClaimHolder::Nobody {
                row.token = row.token.next();
            }
            row.attempts -= u32::from(row.state == JobState::Running);
            (row.is_behind, row.is_parked) = (true, false);
            row.wait(self.now, JobState::Scheduled);
        });
        Ok(())
    }

    fn delete_timers(&mut self, timers: &[StoredTimer]) -> Result<(), !> {
        for timer in timers {
            if self.table.is_awaited(timer.seq) {
                self.table.change(timer.seq, |row| {
                    row.error = None;
                    row.wait(self.now, JobState::Cancelled);
                });
            } else {
                self.table.remove(timer.seq);
            }
        }
        Ok(())
    }

    fn post(&mut self, signal: &PostSignal) -> Result<Posted, !> {
        // Posting can fail only if the signal starts a job, which the signals of a turn never do.
        Ok(self.table.post_signal(self.now, signal, usize::MAX).unwrap_or(Posted::Unknown))
    }

    fn settle(&mut self) -> Result<(), !> {
        self.table.settle(self.now);
        Ok(())
    }
}
