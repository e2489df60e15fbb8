//! Stores the steps of jobs in the in-memory table, and answers their waits.

use std::sync::Arc;

use super::row::{Content, StoredStep};
use super::{Apply, JobTable, Row};
use crate::job::JobState;
use crate::store::clock::StoreTime;
use crate::store::error::StoreResult;
use crate::store::mailbox::{Arrival, Source, TIMED_OUT, Tie};
use crate::store::steps::{ReadSteps, SaveStep, Saved, StepRecord, StepValue};

impl Row {
    fn poll(&mut self, now: StoreTime, nth: usize, sources: &[Source], room: usize) -> Saved {
        if let Some(result) = &self.steps[nth].result {
            return Saved::Answered(result.clone());
        }
        (self.steps[nth].awaits, self.steps[nth].token) = (sources.into(), self.token);
        let left_ms = self.steps[nth].wakes.map(|wakes| now.until(wakes));
        let result: Arc<str> = match self.answer_to(&self.steps[nth]).cloned() {
            None if left_ms == Some(0) => TIMED_OUT.into(),
            None => return Saved::Waiting(left_ms),
            Some(source) => {
                let count = if source.signal_name().is_some() { 1 } else { usize::MAX };
                let letters = self.mail.iter_mut().filter(|it| it.is_unread_in(&source));
                let mut letters: Vec<_> = letters.take(count).collect();
                let values: Vec<_> = letters.iter().filter_map(|it| it.payload.clone()).collect();
                if values.iter().map(|value| value.len()).sum::<usize>() > room {
                    return Saved::TooLarge;
                }
                if let Content::Signal { is_read, .. } = &mut letters[0].content {
                    *is_read = true;
                }
                Arrival::json(&source, &values)
            }
        };
        let step = &mut self.steps[nth];
        (step.result, step.wakes, step.awaits) = (Some(result.clone()), None, Vec::new());
        Saved::Answered(result)
    }
}

impl Apply<SaveStep> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &SaveStep) -> StoreResult<Saved> {
        let runs = |row: &Row| row.state == JobState::Running && row.token == m.claim.token;
        let seq = self.seqs.get(&m.claim.job).copied().filter(|seq| runs(&self.rows[seq]));
        let Some(seq) = seq else { return Ok(Saved::NotOwner) };
        let known = self.rows[&seq].steps.iter().position(|step| step.name == m.name);
        if known.is_none() && !m.jobs.is_empty() {
            if self.rows[&seq].is_cancelled && m.tie != Tie::Undo {
                return Ok(Saved::Cancelled);
            }
            self.tie_jobs(now, seq, m)?;
        }
        let saved = self.change(seq, |row| {
            row.steps.extend(known.is_none().then(|| StoredStep {
                name: m.name.clone(),
                attempt: row.attempts,
                at_ms: now.unix_ms,
                result: m.value.result().map(Into::into),
                wakes: m.value.sleep_ms().map(|ms| now.after(ms)),
                awaits: Vec::new(),
                token: row.token,
            }));
            if m.renews_attempts {
                row.attempts = 1;
            }
            let StepValue::Wait { sources, room, .. } = &m.value else { return Saved::Stored };
            row.poll(now, known.unwrap_or(row.steps.len() - 1), sources, *room)
        });
        Ok(saved.unwrap_or(Saved::NotOwner))
    }
}

impl Apply<ReadSteps> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &ReadSteps) -> StoreResult<Vec<StepRecord>> {
        let row = self.seqs.get(&m.job).and_then(|seq| self.rows.get(seq));
        let record = |StoredStep { name, attempt, at_ms, result, wakes, awaits, .. }| {
            StepRecord::new(name, attempt, at_ms, result, wakes.map(|due| now.until(due)))
                .awaiting(Some(&Source::join(&awaits)))
        };
        let is_wanted = |step: &&StoredStep| m.only.as_ref().is_none_or(|name| *name == step.name);
        let steps = row.into_iter().flat_map(|row| &row.steps);
        Ok(steps.filter(is_wanted).cloned().map(record).collect())
    }
}
