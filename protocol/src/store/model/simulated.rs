//! Methods of the in-memory table that only the simulator uses.

use std::sync::Arc;

use super::JobTable;
use super::tables::jobs::TableRow;
use super::tables::mailbox::MailEntry;
use crate::id::{JobId, NodeId};
use crate::job::{Claim, JobSpec, JobState};
use crate::sort::OrderBy;
use crate::store::clock::StoreTime;
use crate::store::limits::bounds::WAKE_FALLBACK_MS;
use crate::store::limits::gates::{Bucket, Gate, GateRows, Names, Rules, Saving, closed_gate};
use crate::store::limits::rules::LimitScope;

/// The table as it would be if the nodes that are up released their unstarted claims.
struct Unclaimed<'a> {
    table: &'a JobTable,
    is_up: &'a dyn Fn(&NodeId) -> bool,
}

impl Unclaimed<'_> {
    fn is_released(&self, row: &TableRow) -> bool {
        row.state == JobState::Claimed && row.owner.as_ref().is_some_and(self.is_up)
    }
}

impl GateRows for Unclaimed<'_> {
    type Error = !;

    fn held(&self, each: &mut dyn FnMut(Names<'_>, bool)) -> Result<(), !> {
        let held = self.table.held.values().flatten().filter_map(|seq| self.table.rows.get(seq));
        for row in held.filter(|row| !self.is_released(row)) {
            each(Names::of(&row.spec), row.state == JobState::Running);
        }
        Ok(())
    }

    fn bucket(&self, gate: &Gate) -> Result<Option<Bucket>, !> {
        self.table.bucket(gate)
    }

    fn has_wakes(&self) -> Result<bool, !> {
        Ok(false)
    }

    fn bucket_and_savings(&self, gate: &Gate) -> Result<(Option<Bucket>, Vec<Saving>), !> {
        self.table.bucket_and_savings(gate)
    }
}

impl JobTable {
    /// Returns the jobs whose rows have been written since the last call. The first call starts the
    /// recording.
    pub(crate) fn take_written(&mut self) -> Vec<JobId> {
        self.written.replace(Vec::new()).unwrap_or_default()
    }

    /// Finds a blocked compensation that is the front of a serial key.
    pub(crate) fn blocking_compensation(&self) -> Option<JobId> {
        let firsts = self.serial.values().filter_map(|jobs| self.rows.get(&jobs.first()?.1));
        let blocked = firsts.filter(|row| row.is_after && !row.is_behind);
        blocked.map(|row| row.spec.id).find(|job| self.unwindings.is_queued_compensation(job))
    }

    /// Returns `true` if the job's next or current attempt resumes a suspended flow.
    pub(crate) fn is_wake(&self, job: &JobId) -> bool {
        self.seqs.get(job).is_some_and(|seq| self.rows[seq].resumes())
    }

    /// Returns `true` if a job has succeeded, and has a signal that its successor should have got.
    pub(crate) fn has_stranded_signal(&self, job: &JobId) -> bool {
        self.seqs.get(job).map(|seq| &self.rows[seq]).is_some_and(|row| {
            row.state == JobState::Succeeded
                && row.mail.iter().any(MailEntry::is_read)
                && row.mail.iter().any(|it| it.successor().is_some())
        })
    }

    /// Returns `true` if the job's limit key or tenant is paused.
    pub(crate) fn has_paused_gate(&self, now: StoreTime, job: &JobId) -> bool {
        let Some(row) = self.seqs.get(job).map(|seq| &self.rows[seq]) else { return false };
        let end_ms = |(scope, name)| self.gates.rules.pause_end(scope, name);
        Names::of(&row.spec).iter().filter_map(end_ms).any(|ms| ms > now.monotonic_ms)
    }

    /// Returns `true` if one of the job's limit keys is still saving up for a job.
    fn waits_for_saving(&self, now: StoreTime, job: &JobSpec) -> bool {
        let mut savings = job.terms.limit_keys().flat_map(|key| self.gates.wakes.savings(key));
        savings.any(|it| it.until_ms > now.monotonic_ms + WAKE_FALLBACK_MS)
    }

    /// Replaces the limit rules without updating anything that depends on them, to simulate a
    /// faulty store.
    pub(crate) fn swap_limit_rules(&mut self, rules: &mut Arc<Rules>) {
        std::mem::swap(&mut self.gates.rules, rules);
    }

    /// Lists the due jobs that any node may start, each with the scopes whose limits have no room
    /// for it. This includes jobs claimed by a node that is up, and started jobs for which
    /// `has_begun` is false.
    pub(crate) fn due_jobs<'a>(
        &'a self,
        now: StoreTime,
        is_up: &dyn Fn(&NodeId) -> bool,
        has_begun: impl Fn(Claim) -> bool,
    ) -> Vec<(&'a JobSpec, Vec<LimitScope>)> {
        let rows = Unclaimed { table: self, is_up };
        let is_due = |row: &TableRow| match row.state {
            JobState::Queued => true,
            JobState::Claimed => rows.is_released(row) && !row.spec.pinned,
            JobState::Running => {
                !row.spec.pinned && !has_begun(Claim { job: row.spec.id, token: row.token })
            }
            JobState::Scheduled | JobState::Failed if row.is_parked => true,
            JobState::Scheduled | JobState::Failed => {
                !row.waits_for_others() && now.until(row.due) == 0
            }
            _ => false,
        };
        let is_free = |row: &TableRow| {
            let is_expired = row.expires().is_some_and(|expires| now.until(expires) == 0);
            !(is_expired || row.is_suspect || self.is_paused(row.spec.terms.queue.as_ref()))
        };
        let mut due: Vec<_> =
            self.rows.iter().filter(|(_, row)| is_due(row) && is_free(row)).collect();
        due.order_by_key(|(seq, _)| **seq);
        let mut closed = closed_gate(&self.gates.rules, &rows, now.monotonic_ms);
        let mut with_scopes = |row: &'a TableRow| {
            let is_closed = |scope: &LimitScope| {
                let names = match (scope, &row.spec.terms.limit_costs) {
                    (LimitScope::Key, Some(costs)) => Some(Names([None; 4], Some(costs))),
                    _ => scope.of(&row.spec).map(|name| Names::only(*scope, name)),
                };
                names.is_some_and(|names| closed(names).is_ok_and(|gate| gate.is_some()))
                    || (*scope == LimitScope::Key && self.waits_for_saving(now, &row.spec))
            };
            (&*row.spec, LimitScope::ALL.into_iter().filter(is_closed).collect())
        };
        due.into_iter().map(|(_, row)| with_scopes(row)).collect()
    }
}
