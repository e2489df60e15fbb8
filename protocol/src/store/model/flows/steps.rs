//! Stores the steps of jobs in the in-memory table, and answers their waits.

use std::sync::Arc;

use crate::job::JobState;
use crate::store::clock::StoreTime;
use crate::store::error::StoreResult;
use crate::store::flows::mailbox::{Arrival, MailSource, TIMED_OUT, answer_values};
use crate::store::flows::steps::{ReadSteps, SaveStep, Saved, StepRecord, StepValue};
use crate::store::model::tables::steps::StoredStep;
use crate::store::model::{Apply, JobTable, TableRow};

impl TableRow {
    fn poll(
        &mut self,
        now: StoreTime,
        wait: &mut StoredStep,
        sources: &[MailSource],
        room: Option<usize>,
    ) -> Saved {
        if let Some(result) = &wait.result {
            return Saved::Answered(result.clone());
        }
        let is_old = std::mem::take(&mut wait.is_quiet) || wait.token != self.token;
        (wait.awaits, wait.token) = (sources.into(), self.token);
        let left_ms = wait.wakes.map(|wakes| now.until(wakes));
        let source = self.answer_to(wait).cloned();
        if source.is_none() && left_ms != Some(0) {
            wait.is_quiet = is_old;
            return Saved::Waiting(left_ms);
        }
        let Some(room) = room else { return Saved::Ready };
        let result: Arc<str> = match source {
            None => TIMED_OUT.into(),
            Some(source) => {
                let numbers = self.mail.next_of(&source);
                let payloads =
                    numbers.iter().filter_map(|nth| self.mail.get(*nth)?.payload.clone());
                let values = answer_values::<!>(&source, payloads.map(Ok), numbers.len(), room);
                let Ok(Some(values)) = values else { return Saved::TooLarge };
                if source.signal_name().is_some() {
                    self.mail.set_unread(numbers[0], None);
                    wait.received = Some(numbers[0]);
                }
                Arrival::json(&source, &values)
            }
        };
        (wait.result, wait.wakes, wait.awaits) = (Some(result.clone()), None, Vec::new());
        wait.answered_ms = Some(now.unix_ms);
        Saved::Answered(result)
    }

    pub(super) fn new_step(&mut self, now: StoreTime, m: &SaveStep) -> StoredStep {
        for name in &m.withdraws {
            for (nth, payload) in
                self.steps.remove(name).into_iter().flat_map(StoredStep::into_signals)
            {
                self.mail.set_unread(nth, Some(payload));
                self.steps.rouse_if(|_| true, self.token);
            }
        }
        let forgotten = m.forgets.iter().filter_map(|name| self.steps.remove(name));
        let inherited = forgotten.flat_map(StoredStep::into_signals).collect();
        self.version = m.version.unwrap_or(self.version);
        StoredStep {
            name: m.name.clone(),
            attempt: self.attempts,
            at_ms: now.unix_ms,
            ran_ms: m.ran_ms,
            answered_ms: None,
            has_undo: m.has_undo(),
            result: m.value.result().map(Into::into),
            wakes: m.value.sleep_ms().map(|ms| now.after(ms)),
            awaits: Vec::new(),
            token: self.token,
            is_quiet: false,
            received: None,
            inherited,
        }
    }
}

impl Apply<SaveStep> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &SaveStep) -> StoreResult<Saved> {
        let runs = |row: &TableRow| row.state == JobState::Running && row.token == m.claim.token;
        let seq = self.seqs.get(&m.claim.job).copied().filter(|seq| runs(&self.rows[seq]));
        let Some(seq) = seq else { return Ok(Saved::NotOwner) };
        let known = self.rows[&seq].steps.get(&m.name).cloned();
        if self.rows[&seq].is_cancelled && m.is_refused_if_cancelled(known.is_none()) {
            return Ok(Saved::Cancelled);
        }
        let has_new_jobs = known.is_none() && !m.jobs.is_empty();
        let children = if has_new_jobs { self.add_child_entries(now, seq, m)? } else { Vec::new() };
        if let Some(key) = self.rows[&seq].serial_key().filter(|_| m.takes_hold()) {
            self.unwindings.hold(m.claim.job, key);
        }
        let saved = self.change(seq, |row| {
            let mut step = known.unwrap_or_else(|| row.new_step(now, m));
            if m.renews_attempts {
                (row.attempts, row.charges, row.strikes) = (1, Default::default(), 0);
            }
            let saved = match &m.value {
                StepValue::Wait { sources, room, .. } => row.poll(now, &mut step, sources, *room),
                _ if row.is_cancelled => Saved::Last,
                _ => Saved::of_children(children),
            };
            row.steps.put(step);
            saved
        });
        Ok(saved.unwrap_or(Saved::NotOwner))
    }
}

impl Apply<ReadSteps> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &ReadSteps) -> StoreResult<Vec<StepRecord>> {
        let row = self.seqs.get(&m.job).and_then(|seq| self.rows.get(seq));
        let record = |step: &StoredStep| step.record(now);
        let Some(row) = row else { return Ok(Vec::new()) };
        Ok(match &m.only {
            Some(name) => row.steps.get(name).map(record).into_iter().collect(),
            None => row.steps.iter().map(record).collect(),
        })
    }
}
