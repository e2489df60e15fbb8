//! Reads the times of a flow's steps, and the states of its children, from the in-memory table.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use crate::id::JobId;
use crate::sort::CollectOrdered;
use crate::store::clock::{ClockKind, DueTime, StoreTime};
use crate::store::error::StoreResult;
use crate::store::flows::mailbox::MailSource;
use crate::store::inspect::bounds::TRACED_MAIL_MAX;
use crate::store::inspect::trace::{
    ChildEntry, FindBusySteps, FindCompensated, ReadChildEntries, ReadStepTimes, StepTimes,
    TRACED_DESCENDANTS_MAX, state_of_outcome,
};
use crate::store::model::tables::mailbox::{MailContent, MailEntry};
use crate::store::model::tables::steps::StoredStep;
use crate::store::model::{Apply, JobTable};

impl Apply<ReadStepTimes> for JobTable {
    fn apply(
        &mut self,
        now: StoreTime,
        m: &ReadStepTimes,
    ) -> StoreResult<BTreeMap<Arc<str>, StepTimes>> {
        let Some(seq) = self.seqs.get(&m.job) else { return Ok(BTreeMap::new()) };
        let times = |step: &StoredStep| {
            let wake_ms = step.wakes.map(|due| now.wall_ms(due));
            (
                step.name.clone(),
                StepTimes {
                    ran_ms: step.ran_ms,
                    answered_ms: step.answered_ms,
                    has_undo: step.has_undo,
                    wake_ms,
                },
            )
        };
        Ok(self.rows[seq].steps.iter().map(times).collect_ordered())
    }
}

impl Apply<ReadChildEntries> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &ReadChildEntries) -> StoreResult<Vec<ChildEntry>> {
        let Some(seq) = self.seqs.get(&m.job) else { return Ok(Vec::new()) };
        let child_entry = |entry: &MailEntry| {
            let child = entry.child().and_then(|seq| self.rows.get(&seq));
            let outcome = entry.child().and(entry.payload.as_deref());
            ChildEntry {
                source: entry.source.clone(),
                id: match &entry.content {
                    MailContent::Signal { id, .. } => id.to_string(),
                    MailContent::Child { id, .. } => id.to_string(),
                    MailContent::Undo(job) => job.spec.id.to_string(),
                },
                at_ms: entry.at_ms,
                ready_ms: entry
                    .ready_ms
                    .map(|ms| now.wall_ms(DueTime { clock: ClockKind::Monotonic, ms })),
                is_read: entry.is_read(),
                is_attached: entry.attached().is_some() && entry.ready_ms.is_none(),
                state: child.map(|row| row.state).or_else(|| outcome.map(state_of_outcome)),
                is_halted: child.is_some_and(|row| row.summary(now).is_halted()),
            }
        };
        let entries = self.rows[seq].mail.iter().filter(|entry| !entry.source.is_adopted());
        Ok(entries.take(TRACED_MAIL_MAX).map(child_entry).collect())
    }
}

impl Apply<FindBusySteps> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &FindBusySteps) -> StoreResult<BTreeSet<MailSource>> {
        let mut busy = BTreeSet::new();
        let Some(seq) = self.seqs.get(&m.job) else { return Ok(busy) };
        let mut family: VecDeque<_> = self.rows[seq]
            .mail
            .iter()
            .filter_map(|it| Some((&it.source, it.attached()?)))
            .collect();
        for _ in 0..TRACED_DESCENDANTS_MAX {
            let Some((source, (seq, id))) = family.pop_front() else { break };
            if self.is_busy(seq, &id) {
                busy.insert(source.clone());
            } else if let Some(row) = self.rows.get(&seq) {
                let room = TRACED_DESCENDANTS_MAX.saturating_sub(family.len());
                family.extend(
                    row.mail.iter().filter_map(|it| Some((source, it.attached()?))).take(room),
                );
            }
        }
        Ok(busy)
    }
}

impl Apply<FindCompensated> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &FindCompensated) -> StoreResult<Option<JobId>> {
        let is_entry =
            |it: &MailEntry| matches!(&it.content, MailContent::Undo(job) if job.spec.id == m.job);
        let flow = self.seqs.iter().find(|&(id, seq)| {
            id.unix_ms() == m.job.unix_ms() && self.rows[seq].mail.iter().any(is_entry)
        });
        Ok(flow.map(|(id, _)| *id))
    }
}
