//! The in-memory table's rows for the rules of [compensation](crate::store::flows::compensation).

use crate::id::JobId;
use crate::job::JobState;
use crate::store::clock::StoreTime;
use crate::store::error::StoreResult;
use crate::store::flows::compensation::{CompensationRows, Descendant, UndoWait};
use crate::store::flows::compensation::{DropCompensations, IsKeyUnwinding, drop_for_family};
use crate::store::jobs::insert::{Insert, NewJob};
use crate::store::model::Apply;
use crate::store::model::JobTable;
use crate::store::model::tables::mailbox::MailEntry;

impl Apply<IsKeyUnwinding> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &IsKeyUnwinding) -> StoreResult<bool> {
        let mut rows = self.unwindings.flows().filter_map(|id| self.rows.get(self.seqs.get(id)?));
        Ok(rows.any(|row| {
            let spec = &row.spec;
            matches!(row.state, JobState::Dead | JobState::Cancelled)
                && (&spec.handler, &spec.tenant) == (&m.handler, &m.tenant)
                && spec.terms.unique.as_ref() == Some(&m.key)
        }))
    }
}

impl JobTable {
    pub(super) fn compensation_rows(&mut self, now: StoreTime) -> TableCompensation<'_> {
        TableCompensation { table: self, now }
    }

    /// Returns the child of a mailbox entry, if it is attached.
    pub(super) fn attached_child(&self, entry: &MailEntry) -> Option<Descendant<u64>> {
        let (seq, id) = entry.attached()?;
        Some((self.rows.contains_key(&seq).then_some(seq), id))
    }

    /// Returns `true` if a descendant runs, or has compensations to enqueue or to wait for.
    pub(crate) fn is_busy(&self, seq: u64, job: &JobId) -> bool {
        self.unwindings.has_waits(job)
            || self.rows.get(&seq).is_some_and(|row| {
                row.state == JobState::Running || row.mail.registered().next().is_some()
            })
    }

    /// Adds a compensation to the jobs that its unwinding flow waits for. The compensation is
    /// blocked unless it is the first of those jobs.
    fn queue_compensation(&mut self, flow: JobId, job: JobId) {
        let seq = self.seqs[&job];
        if !matches!(self.rows[&seq].state, JobState::Scheduled | JobState::Queued) {
            return;
        }
        if self.unwindings.has_waits(&flow) {
            self.change(seq, |row| {
                (row.state, row.is_after, row.is_parked) = (JobState::Scheduled, true, false);
                (row.is_key_deferred, row.is_behind) = (row.spec.terms.serial.is_some(), false);
            });
        }
        self.unwindings.await_compensation(flow, job);
    }
}

/// The table during one request.
pub(super) struct TableCompensation<'a> {
    table: &'a mut JobTable,
    now: StoreTime,
}

impl CompensationRows for TableCompensation<'_> {
    type Seq = u64;
    type Error = !;

    fn now(&self) -> StoreTime {
        self.now
    }

    fn attached_children(&self, seq: u64) -> Result<Vec<Descendant<u64>>, !> {
        let entries = self.table.rows[&seq].mail.iter();
        Ok(entries.filter_map(|entry| self.table.attached_child(entry)).collect())
    }

    fn stored_children(&self, seq: u64) -> Result<Vec<Descendant<u64>>, !> {
        let rows = &self.table.rows;
        let children = rows[&seq].mail.iter().filter_map(MailEntry::child);
        Ok(children.filter_map(|child| Some((Some(child), rows.get(&child)?.spec.id))).collect())
    }

    fn is_busy(&self, (seq, id): Descendant<u64>) -> Result<bool, !> {
        Ok(match seq {
            Some(seq) => self.table.is_busy(seq, &id),
            None => self.table.unwindings.has_waits(&id),
        })
    }

    fn is_unwinding(&self, job @ (seq, id): Descendant<u64>) -> Result<bool, !> {
        let state = seq.map(|seq| self.table.rows[&seq].state);
        let has_failed = matches!(state, Some(JobState::Dead | JobState::Cancelled));
        Ok(self.table.unwindings.has_waits(&id) || has_failed && self.is_busy(job)?)
    }

    fn mark_undone(&mut self, seq: u64) -> Result<(), !> {
        if let Some(row) = self.table.rows.get_mut(&seq) {
            row.is_undone |= row.state != JobState::Succeeded;
        }
        Ok(())
    }

    fn cancel(&mut self, seq: u64) -> Result<Option<JobState>, !> {
        let id = self.table.rows[&seq].spec.id;
        Ok(self.table.cancel(self.now, &id).map(|_| self.table.rows[&seq].state))
    }

    fn drop_compensations(&mut self, seq: u64) -> Result<(), !> {
        let numbers: Vec<_> = self.table.mail(seq).registered().map(|(nth, _)| nth).collect();
        numbers.into_iter().for_each(|nth| self.table.remove_entry(seq, nth));
        Ok(())
    }

    fn take_compensations(&mut self, seq: u64) -> Result<Vec<NewJob>, !> {
        let mail = self.table.mail(seq);
        let (numbers, jobs): (Vec<_>, _) =
            mail.registered().map(|(nth, job)| (nth, job.clone())).unzip();
        for nth in numbers {
            mail.change(nth, |it| it.ready_ms = Some(self.now.monotonic_ms));
        }
        Ok(jobs)
    }

    fn enqueue(&mut self, flow: JobId, jobs: Vec<NewJob>) -> Result<(), !> {
        let insert = Insert::by_store(jobs);
        self.table.insert_all(self.now, &insert);
        for NewJob { spec, .. } in &insert.jobs {
            self.table.queue_compensation(flow, spec.id);
            self.table.edges.released = self.table.edges.released.max(Some(spec.priority));
        }
        Ok(())
    }

    fn note_dead_compensation(&mut self, seq: u64, job: JobId) -> Result<(), !> {
        if self.table.unwindings.is_queued_compensation(&job) {
            self.table.unwindings.died.insert(seq);
        }
        Ok(())
    }

    fn first_wait(&self, flow: JobId) -> Result<Option<UndoWait>, !> {
        Ok(self.table.unwindings.first_wait(&flow))
    }

    fn await_descendant(&mut self, flow: JobId, job: JobId) -> Result<(), !> {
        self.table.unwindings.await_descendant(flow, job);
        Ok(())
    }

    fn end_waits_for(&mut self, job: JobId) -> Result<Vec<JobId>, !> {
        Ok(self.table.unwindings.end_waits_for(job))
    }

    fn has_hold(&self, flow: JobId) -> Result<bool, !> {
        Ok(self.table.unwindings.has_hold(&flow))
    }

    fn release_hold(&mut self, flow: JobId) -> Result<(), !> {
        let table = &mut *self.table;
        if let Some(key) = table.unwindings.release(&flow) {
            table.follow(&key);
            table.nudge_for(table.serial.get(&key).and_then(|it| Some(it.first()?.1)));
        }
        Ok(())
    }

    fn join_key(&mut self, job: JobId) -> Result<(), !> {
        let table = &mut *self.table;
        // Bypass `JobTable::change`, which would settle a finished job a second time.
        if let Some(&seq) = table.seqs.get(&job)
            && table.rows[&seq].is_key_deferred
            && let Some(mut row) = table.take(seq)
        {
            (row.is_key_deferred, row.is_behind) = (false, true);
            table.put(seq, row);
        }
        Ok(())
    }

    fn add_undoer(&mut self, job: JobId) -> Result<Option<u64>, !> {
        let table = &mut *self.table;
        let Some(&seq) = table.seqs.get(&job) else { return Ok(None) };
        let row = &table.rows[&seq];
        if row.state.is_final() || table.unwindings.is_undoer(seq) {
            return Ok(None);
        }
        let key = row.serial_key();
        table.unwindings.add_undoer(seq, key.clone());
        if row.is_after {
            table.edges.reopen(seq, &[]);
            table.release(self.now, seq);
        }
        if let Some(key) = key {
            table.follow(&key);
        }
        Ok(Some(seq))
    }

    fn remove_undoer(&mut self, seq: u64) -> Result<(), !> {
        self.table.unwindings.remove_undoer(seq);
        Ok(())
    }
}

impl Apply<DropCompensations> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &DropCompensations) -> StoreResult<()> {
        for job in &m.jobs {
            if let Some(&seq) = self.seqs.get(job).filter(|seq| !self.rows[*seq].state.is_final()) {
                let Ok(()) = drop_for_family(&mut self.compensation_rows(now), seq);
            }
        }
        Ok(())
    }
}
