//! Reads the times of a flow's steps, and the states of its children, from the in-memory table.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::letters::{Content, Letter};
use super::step_list::StoredStep;
use super::{Apply, JobTable};
use crate::store::clock::{ClockKind, DueTime, StoreTime};
use crate::store::error::StoreResult;
use crate::store::limits::TRACED_MAIL_MAX;
use crate::store::trace::{ReadStepTimes, ReadTies, StepTimes, Tied, state_of_outcome};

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
