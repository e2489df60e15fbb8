//! Reads the times of a flow's steps, and the states of its children, from the in-memory table.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::letters::{Content, Letter};
use super::step_list::StoredStep;
use super::{Apply, JobTable};
use crate::id::JobId;
use crate::store::clock::{ClockKind, DueTime, StoreTime};
use crate::store::error::StoreResult;
use crate::store::limits::{TRACED_DESCENDANTS_MAX, TRACED_MAIL_MAX};
use crate::store::mailbox::Source;
use crate::store::trace::{
    FindBusySteps, FindCompensated, ReadStepTimes, ReadTies, StepTimes, Tied, state_of_outcome,
};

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
        Ok(self.rows[seq].steps.iter().map(times).collect())
    }
}

impl Apply<ReadTies> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &ReadTies) -> StoreResult<Vec<Tied>> {
        let Some(seq) = self.seqs.get(&m.job) else { return Ok(Vec::new()) };
        let tied = |letter: &Letter| {
            let child = letter.child().and_then(|seq| self.rows.get(&seq));
            let outcome = letter.child().and(letter.payload.as_deref());
            Tied {
                source: letter.source.clone(),
                id: match &letter.content {
                    Content::Signal { id, .. } => id.to_string(),
                    Content::Child { id, .. } => id.to_string(),
                    Content::Undo(job) => job.spec.id.to_string(),
                },
                at_ms: letter.at_ms,
                ready_ms: letter
                    .ready_ms
                    .map(|ms| now.wall_ms(DueTime { clock: ClockKind::Steady, ms })),
                is_read: letter.is_read(),
                is_attached: letter.attached().is_some() && letter.ready_ms.is_none(),
                state: child.map(|row| row.state).or_else(|| outcome.map(state_of_outcome)),
                is_halted: child.is_some_and(|row| row.summary(now).is_halted()),
            }
        };
        let letters = self.rows[seq].mail.iter().filter(|letter| !letter.source.is_adopted());
        Ok(letters.take(TRACED_MAIL_MAX).map(tied).collect())
    }
}

impl Apply<FindBusySteps> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &FindBusySteps) -> StoreResult<BTreeSet<Source>> {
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
            |it: &Letter| matches!(&it.content, Content::Undo(job) if job.spec.id == m.job);
        let flow = self.seqs.iter().find(|&(id, seq)| {
            id.unix_ms() == m.job.unix_ms() && self.rows[seq].mail.iter().any(is_entry)
        });
        Ok(flow.map(|(id, _)| *id))
    }
}
