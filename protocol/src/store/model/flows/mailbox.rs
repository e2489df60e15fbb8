//! Reads the mailboxes of the in-memory table, and wakes the jobs that wait for their entries.

use crate::id::JobId;
use crate::job::JobState;
use crate::job::encoding::Halted;
use crate::sort::OrderBy;
use crate::store::clock::StoreTime;
use crate::store::error::StoreResult;
use crate::store::flows::mailbox::{
    LISTED_MAIL_MAX, MailRecord, MailSource, ReadMailbox, first_ready,
};
use crate::store::model::tables::mailbox::{MailContent, MailEntries, MailEntry};
use crate::store::model::tables::steps::StoredStep;
use crate::store::model::{Apply, JobTable, TableRow};

/// The maximum number of mail notices that the in-memory table buffers. Notices are best-effort.
const MAIL_NOTICES_MAX: usize = 256;

impl TableRow {
    /// Returns the mailbox source that answers a wait, if any of the wait's sources is ready.
    pub(crate) fn answer_to<'a>(&self, wait: &'a StoredStep) -> Option<&'a MailSource> {
        let sources = wait.awaits.iter().map(|it| (it, self.mail.ready_ms(it)));
        first_ready(sources, wait.wakes.map(|due| due.ms))
    }

    /// Returns `true` if the job is in a state in which mail can wake it.
    pub(crate) fn awaits_mail(&self) -> bool {
        matches!(self.state, JobState::Scheduled | JobState::Failed)
    }

    pub(crate) fn is_undelivered(&self, entry: &MailEntry) -> bool {
        self.state.is_final() && matches!(entry.content, MailContent::Signal { is_read: false, .. })
    }
}

impl JobTable {
    /// Returns the running jobs for which a mailbox source has become ready since the last call,
    /// each with the [digest](MailSource::digest) of that source.
    pub fn take_mail(&mut self) -> Vec<(JobId, u32)> {
        std::mem::take(&mut self.mail_notices)
    }

    pub(crate) fn mail(&mut self, seq: u64) -> &mut MailEntries {
        &mut self.rows.get_mut(&seq).expect("the caller has found the job").mail
    }

    /// Wakes or notifies a job, if a signal or an outcome has made `source` ready.
    pub(crate) fn arrived(&mut self, now: StoreTime, seq: u64, source: &MailSource) {
        let row = &self.rows[&seq];
        if source.is_adopted() || row.mail.ready_ms(source).is_none() {
            return;
        }
        if row.state == JobState::Running && self.mail_notices.len() < MAIL_NOTICES_MAX {
            self.mail_notices.push((row.spec.id, source.digest()));
        }
        if let Some(row) = self.rows.get_mut(&seq) {
            let token = row.token;
            row.steps.rouse(source, token);
        }
        self.wake(now, seq, Some(source));
    }

    /// Makes a suspended job due if one of its waits can be answered. If `only` is set, checks just
    /// the waits that list that mailbox source.
    pub(crate) fn wake(&mut self, now: StoreTime, seq: u64, only: Option<&MailSource>) {
        let row = &self.rows[&seq];
        let is_answered = |wait: &StoredStep| {
            only.is_none_or(|it| wait.awaits.contains(it)) && row.answer_to(wait).is_some()
        };
        let is_halted =
            row.state == JobState::Failed && Halted::is_distant(row.due.ms, now.monotonic_ms);
        let is_asleep = row.awaits_mail() && !is_halted && now.until(row.due) > 0;
        if is_asleep && row.steps.polled(row.token).any(is_answered) {
            self.nudge_for(Some(seq));
            self.change(seq, |row| row.due = now.after(0));
        }
    }
}

impl Apply<ReadMailbox> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &ReadMailbox) -> StoreResult<Vec<MailRecord>> {
        let Some(row) = self.seqs.get(&m.job).map(|seq| &self.rows[seq]) else {
            return Ok(Vec::new());
        };
        let record = |entry: &MailEntry| {
            let (id, pending) = match &entry.content {
                MailContent::Signal { id, is_read, .. } => (id.to_string(), !is_read),
                MailContent::Child { id, .. } => (id.to_string(), entry.ready_ms.is_none()),
                MailContent::Undo(job) => (job.spec.id.to_string(), entry.ready_ms.is_none()),
            };
            let (source, undelivered) = (entry.source.clone(), row.is_undelivered(entry));
            MailRecord { source, id, at_ms: entry.at_ms, pending, undelivered }
        };
        let entries = row.mail.iter().filter(|entry| !entry.source.is_adopted());
        let mut records: Vec<_> = entries.map(record).collect();
        records.order_by_key(|record| !record.pending);
        records.truncate(LISTED_MAIL_MAX);
        Ok(records)
    }
}
