//! Reads, continues and rewinds flows in the in-memory table.

use std::sync::Arc;

use crate::id::JobId;
use crate::job::{Claim, JobState};
use crate::store::clock::StoreTime;
use crate::store::error::StoreResult;
use crate::store::flows::compensation::{cancel_family, first_busy};
use crate::store::flows::resume::ResumeFlow;
use crate::store::flows::runs::{
    AddNotes, Continue, Continued, ReadFlow, Rewind, Rewound, StoredFlow,
};
use crate::store::flows::signals::UNREAD_SIGNALS_MAX;
use crate::store::jobs::retry::{CheckRetry, RetryJobs, RetryRefusal};
use crate::store::model::tables::mailbox::MailEntry;
use crate::store::model::tables::steps::{StepList, StoredStep};
use crate::store::model::{Apply, JobTable, TableRow};
use crate::store::nodes::recovery::Charges;
use crate::store::{SaveStep, StepValue};

impl TableRow {
    /// Makes an unfinished job due, and resets its attempts.
    fn restart(&mut self, now: StoreTime) {
        (self.state, self.due, self.owner) = (JobState::Scheduled, now.after(0), None);
        (self.attempts, self.failing_ms, self.charges) = (0, None, Charges::default());
        (self.is_suspect, self.is_parked, self.postponement) = (false, false, None);
        (self.error, self.progress, self.expires) = (None, None, None);
    }
}

impl JobTable {
    /// Finds the descendants that stem from step `from` or a later step. Returns the lowest id
    /// among those that are still running or unwinding.
    fn busy_descendant(&mut self, now: StoreTime, seq: u64, from: &str) -> Option<JobId> {
        let TableRow { steps, mail, .. } = &*self.rows[&seq];
        let steps = steps.iter().skip_while(|step| *step.name != *from);
        let entries = steps.flat_map(|step| mail.started_by(&step.name));
        let children = entries.filter_map(|nth| self.attached_child(mail.get(nth)?)).collect();
        let Ok(busy) = first_busy(&self.compensation_rows(now), children);
        busy
    }

    /// Restores the signals that discarded steps had received. Cancels the steps' attached
    /// children, and forgets their detached children.
    fn discard(&mut self, now: StoreTime, seq: u64, steps: Vec<StoredStep>) {
        let mut attached = Vec::new();
        for step in steps {
            for nth in self.mail(seq).started_by(&step.name) {
                let entry = self.rows[&seq].mail.get(nth);
                if let Some(child) = entry.and_then(|it| self.attached_child(it)) {
                    attached.push(child);
                    self.mail(seq).change(nth, MailEntry::adopt);
                } else {
                    self.remove_entry(seq, nth);
                }
            }
            for (nth, payload) in step.into_signals() {
                self.mail(seq).set_unread(nth, Some(payload));
            }
        }
        let Ok(_) = cancel_family(&mut self.compensation_rows(now), attached, true);
    }
}

impl Apply<ReadFlow> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &ReadFlow) -> StoreResult<StoredFlow> {
        Ok(self.apply(now, &ResumeFlow { job: m.job, known: None })?.flow)
    }
}

impl Apply<Continue> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &Continue) -> StoreResult<Continued> {
        let Some(&seq) = self.seqs.get(&m.claim.job) else { return Ok(Continued::NotOwner) };
        let row = &self.rows[&seq];
        let is_owner = row.state == JobState::Running && row.token == m.claim.token;
        if let Some(refusal) = m.refusal(row.run, is_owner, row.is_cancelled) {
            return Ok(refusal);
        }
        let unseen = m.unseen.iter().filter_map(|name| row.steps.get(name).cloned());
        let signals: Vec<_> = unseen.flat_map(StoredStep::into_signals).collect();
        for (nth, payload) in signals {
            self.mail(seq).set_unread(nth, Some(payload));
        }
        let row = &self.rows[&seq];
        let job_entries = row.mail.numbers(|letter| letter.source.signal_name().is_none());
        let old = row.mail.numbers(MailEntry::is_read).into_iter().rev().skip(UNREAD_SIGNALS_MAX);
        old.chain(job_entries).for_each(|nth| self.remove_entry(seq, nth));
        for nth in self.mail(seq).numbers(MailEntry::is_read) {
            self.mail(seq).change(nth, MailEntry::drop_successor);
        }
        self.change(seq, |row| {
            row.restart(now);
            row.run += 1;
            (row.fresh_run, row.steps) = (row.run, StepList::default());
            row.first_arguments.get_or_insert_with(|| row.spec.arguments.clone());
            Arc::make_mut(&mut row.spec).arguments = m.arguments.clone();
        });
        self.nudge_for(Some(seq));
        self.settle(now);
        Ok(Continued::Done)
    }
}

impl Apply<AddNotes> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &AddNotes) -> StoreResult<bool> {
        let Some(&seq) = self.seqs.get(&m.job) else { return Ok(false) };
        // `change` would settle a finished flow again, and cancel the children that were retried.
        let Some(row) = self.rows.get_mut(&seq) else { return Ok(false) };
        let applies = matches!(row.state, JobState::Failed | JobState::Dead | JobState::Cancelled)
            && row.run == m.run
            && !row.steps.is_empty()
            && row.steps.get(&m.name).is_none();
        if applies {
            let claim = Claim { job: m.job, token: row.token };
            let step = SaveStep::new(claim, &m.name, StepValue::Result(m.notes.clone()));
            let step = row.new_step(now, &step);
            row.steps.put(step);
        }
        Ok(applies)
    }
}

impl Apply<Rewind> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &Rewind) -> StoreResult<Rewound> {
        self.expire(now);
        let Some(&seq) = self.seqs.get(&m.job) else { return Ok(Rewound::Unknown) };
        let row = &self.rows[&seq];
        if let Some(refusal) = m.refusal(row.run, row.state) {
            return Ok(refusal);
        }
        if row.steps.get(&m.from).is_none() {
            return Ok(Rewound::NoSuchStep);
        }
        if let Some(newer) = row.replaced_by {
            return Ok(Rewound::Refused(RetryRefusal::Replaced(newer)));
        }
        let refusal = self.apply(now, &CheckRetry { jobs: vec![m.job] })?.pop().map(|it| it.1);
        let busy = || self.busy_descendant(now, seq, &m.from).map(RetryRefusal::DescendantBusy);
        if let Some(refusal) = refusal.or_else(busy) {
            return Ok(Rewound::Refused(refusal));
        }
        if self.rows[&seq].state.is_final() {
            self.apply(now, &RetryJobs { jobs: vec![m.job] })?;
        } else {
            self.change(seq, |row| {
                row.restart(now);
                row.token = row.token.next();
            });
        }
        let discarded = self.change(seq, |row| {
            row.run += 1;

            row.steps.split_off(&m.from)
        });
        self.discard(now, seq, discarded.unwrap_or_default());
        self.nudge_for(Some(seq));
        self.settle(now);
        Ok(Rewound::Done)
    }
}
