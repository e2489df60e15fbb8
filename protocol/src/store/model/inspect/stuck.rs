//! Implements [`FindStuck`] for the in-memory table.

use super::census::lane_id;
use crate::job::JobState;
use crate::job::Postponement;
use crate::job::encoding::Halted;
use crate::store::clock::{ClockKind, DueTime, StoreTime};
use crate::store::error::StoreResult;
use crate::store::inspect::stuck::{FindStuck, StuckCandidate, StuckReason};
use crate::store::jobs::claims::DueSet;
use crate::store::jobs::queues::{HandlerQueue, unless_default};
use crate::store::model::{Apply, JobTable, TableRow};

/// The table has no index of failed jobs. To find `n` failed jobs, it checks the newest
/// `n * TRIES_PER_FAILED` jobs.
const TRIES_PER_FAILED: usize = 32;

fn suspect(row: &TableRow, is_behind: bool) -> StuckCandidate {
    let serial = row.spec.terms.serial.as_deref();
    StuckCandidate {
        job: row.spec.id,
        lane: lane_id(&HandlerQueue::of(&row.spec)),
        attempts: row.attempts,
        backs_off: row.state == JobState::Failed,
        is_behind,
        stop: None,
        key: serial.map(|key| (row.spec.tenant.as_str().to_owned(), key.to_owned())),
        error: row
            .error
            .as_deref()
            .filter(|_| row.postponement == Some(Postponement::UnreadableState))
            .map(Into::into),
    }
}

impl Apply<FindStuck> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &FindStuck) -> StoreResult<Vec<StuckCandidate>> {
        let at = |ms: u64, seq: u64| (DueTime { clock: ClockKind::Monotonic, ms }, seq);
        let (halted_ms, mut found) = (Halted::horizon_ms(now.monotonic_ms), Vec::new());
        let backs_off = |seq: &u64| {
            self.rows.get(seq).is_some_and(|it| {
                it.state == JobState::Failed && !Halted::is_distant(it.due.ms, now.monotonic_ms)
            })
        };
        let newest = (0..=self.next_seq).rev().take(TRIES_PER_FAILED * m.failed_max);
        let mut seqs: Vec<u64> = newest.filter(backs_off).take(m.failed_max).collect();
        seqs.extend(self.held.values().flatten().take(m.held_max));
        let stopped = |seq: &u64, state: JobState, stop: StuckReason| {
            let row = self.rows.get(seq).filter(|row| row.state == state)?;
            Some(StuckCandidate { stop: Some(stop), ..suspect(row, false) })
        };
        let died = self.unwindings.died.iter().rev().take(m.compensations_max);
        found.extend(
            died.filter_map(|seq| stopped(seq, JobState::Dead, StuckReason::DeadCompensation)),
        );
        for (handler, queue) in
            m.lanes.iter().filter_map(|it| it.handler.clone().zip(it.queue.clone()))
        {
            let of = HandlerQueue { handler, queue: unless_default(queue) };
            let queued = self.due.get(&of).into_iter().flat_map(DueSet::lines).flatten();
            seqs.extend(queued.map(|(_, seq)| *seq).take(m.depth));
            let later = self
                .later
                .get(&of)
                .into_iter()
                .flat_map(|jobs| jobs.range(at(0, 0)..=at(halted_ms, u64::MAX)));
            seqs.extend(later.map(|(_, seq)| *seq).take(m.depth));
            let distant = self
                .later
                .get(&of)
                .into_iter()
                .flat_map(|jobs| jobs.range(at(halted_ms + 1, 0)..=at(u64::MAX, u64::MAX)));
            found.extend(
                distant
                    .take(m.depth)
                    .filter_map(|(_, seq)| stopped(seq, JobState::Failed, StuckReason::Halted)),
            );
            for seq in self.behind.get(&of).into_iter().flatten().take(m.depth) {
                let row = &self.rows[seq];
                let due_for_ms = now.by(row.due.clock).saturating_sub(row.due.ms);
                let is_next = row.is_behind && !row.is_after && row.spec.terms.serial.is_some();
                if is_next && u128::from(due_for_ms) >= m.behind_for.as_millis() {
                    found.push(suspect(row, true));
                }
            }
        }
        let rows = seqs.iter().map(|seq| &*self.rows[seq]);
        let failed = rows.filter(|row| row.error.is_some() && row.state != JobState::Scheduled);
        found.extend(failed.map(|row| suspect(row, false)));
        Ok(found)
    }
}
