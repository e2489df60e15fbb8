//! [Undoes](crate::store::flows::compensation) families in the in-memory table.

use crate::id::JobId;
use crate::job::JobState;
use crate::sorted::{SortedMap, SortedSet};
use crate::store::clock::StoreTime;
use crate::store::flows::family::chain;
use crate::store::jobs::insert::{Insert, NewJob};
use crate::store::model::JobTable;
use crate::store::model::tables::mailbox::MailEntry;

impl JobTable {
    /// Returns `children` and their attached descendants, deleted or not, by seq.
    pub(crate) fn family(&self, mut children: Vec<(u64, JobId)>) -> SortedMap<u64, JobId> {
        let mut family = SortedMap::new();
        while let Some((seq, id)) = children.pop() {
            if family.insert(seq, id).is_none()
                && let Some(row) = self.rows.get(&seq)
            {
                children.extend(row.mail.iter().filter_map(MailEntry::attached));
            }
        }
        family
    }

    /// Returns `true` if a descendant runs, or has compensations to enqueue or to wait for.
    pub(crate) fn is_busy(&self, seq: u64, job: &JobId) -> bool {
        self.unwindings.has_waits(job)
            || self.rows.get(&seq).is_some_and(|row| {
                row.state == JobState::Running || row.mail.registered().next().is_some()
            })
    }

    /// Makes a flow keep its hold until its descendants have finished unwinding. This is for a flow
    /// that is not being unwound itself.
    pub(crate) fn await_unwindings(&mut self, seq: u64, flow: JobId) {
        if !self.unwindings.has_hold(&flow) {
            return;
        }
        let children = self.rows[&seq].mail.iter().filter_map(MailEntry::attached).collect();
        for (member, id) in self.family(children) {
            // A descendant that failed in the same request may not have unwound yet.
            let state = self.rows.get(&member).map(|row| row.state);
            let has_failed = matches!(state, Some(JobState::Dead | JobState::Cancelled));
            if self.unwindings.has_waits(&id) || has_failed && self.is_busy(member, &id) {
                self.unwindings.await_descendant(flow, id);
            }
        }
    }

    /// Cancels and returns the [family](Self::family) of `children`.
    pub(crate) fn cancel_family(
        &mut self,
        now: StoreTime,
        children: Vec<(u64, JobId)>,
        is_undone: bool,
    ) -> SortedMap<u64, JobId> {
        let family = self.family(children);
        for (seq, id) in &family {
            let Some(row) = self.rows.get_mut(seq) else { continue };
            row.is_undone |= is_undone && row.state != JobState::Succeeded;
            self.cancel(now, id);
        }
        family
    }

    /// Cancels the descendants of a finished flow, and enqueues its `compensations`.
    pub(crate) fn unwind(&mut self, now: StoreTime, seq: u64, compensations: Vec<NewJob>) {
        let (row, has_compensations) = (&self.rows[&seq], !compensations.is_empty());
        let (flow, children) =
            (row.spec.id, row.mail.iter().filter_map(MailEntry::attached).collect());
        let family = self.cancel_family(now, children, has_compensations);
        if !has_compensations && !self.unwindings.has_hold(&flow) {
            return;
        }
        let mut running = Vec::new();
        for (member, id) in family {
            let is_running = self.rows.get(&member).is_some_and(|it| !it.state.is_final());
            running.extend(is_running.then_some(id));
            if self.is_busy(member, &id) {
                self.unwindings.await_descendant(flow, id);
            }
        }
        let insert = Insert::by_store(chain(compensations, &running, now.unix_ms));
        self.insert_all(now, &insert);
        for NewJob { spec, .. } in &insert.jobs {
            self.queue_compensation(flow, spec.id);
            self.edges.released = self.edges.released.max(Some(spec.priority));
        }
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
            });
        }
        self.unwindings.await_compensation(flow, job);
    }

    /// Unblocks the next compensation of a finished job. If the job has nothing left to wait for,
    /// releases its hold and advances the flows that wait for it.
    pub(crate) fn advance(&mut self, now: StoreTime, job: JobId) {
        if self.unwindings.is_queued_compensation(&job)
            && let Some(&seq) = self.seqs.get(&job)
            && self.rows[&seq].state == JobState::Dead
        {
            self.unwindings.died.insert(seq);
        }
        let mut flows = SortedSet::from([job]);
        while let Some(flow) = flows.pop_first() {
            if let Some(compensation) = self.unwindings.next_compensation(&flow) {
                self.admit_undoer(now, &compensation);
            } else if !self.unwindings.has_waits(&flow) {
                if let Some(key) = self.unwindings.release(&flow) {
                    self.follow(&key);
                    self.nudge_for(self.serial.get(&key).and_then(|it| Some(it.first()?.1)));
                }
                flows.extend(self.unwindings.end_waits_for(flow));
            }
        }
    }

    /// Marks an unfinished job and its unfinished descendants as undoers: jobs that run as part of
    /// a compensation.
    pub(crate) fn admit_undoer(&mut self, now: StoreTime, job: &JobId) {
        let mut jobs: SortedSet<u64> = self.seqs.get(job).copied().into_iter().collect();
        while let Some(seq) = jobs.pop_first() {
            let row = self.rows.get(&seq).filter(|row| !row.state.is_final());
            let Some(row) = row.filter(|_| !self.unwindings.is_undoer(seq)) else { continue };
            jobs.extend(row.mail.iter().filter_map(MailEntry::child));
            let key = row.serial_key();
            self.unwindings.add_undoer(seq, key.clone());
            if row.is_after {
                self.edges.reopen(seq, &[]);
                self.release(now, seq);
            }
            if let Some(key) = key {
                self.follow(&key);
            }
        }
    }
}
