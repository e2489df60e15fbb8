//! Adds signals to the mailboxes of the in-memory table, reads them, and wakes their jobs.

use super::letters::{MailContent, MailEntries, MailEntry};
use super::step_list::StoredStep;
use super::{Apply, JobTable, TableRow};
use crate::id::JobId;
use crate::job::JobState;
use crate::store::clock::{ClockKind, DueTime, StoreTime};
use crate::store::error::StoreResult;
use crate::store::limits::{
    CHECKED_SIGNALS_MAX, LISTED_MAIL_MAX, MAIL_NOTICES_MAX, UNREAD_SIGNALS_MAX,
};
use crate::store::mailbox::{
    MailRecord, MailSource, PeekSignals, PostSignal, Posted, ReadMailbox, Receiver, first_ready,
};
use crate::store::requests::{Insert, NewJob};
use crate::store::resume::{FlowEventTimes, ReadEvents};

impl TableRow {
    /// Returns the source that answers a wait, if one is ready.
    pub(super) fn answer_to<'a>(&self, wait: &'a StoredStep) -> Option<&'a MailSource> {
        let sources = wait.awaits.iter().map(|it| (it, self.mail.ready_ms(it)));
        first_ready(sources, wait.wakes.map(|due| due.ms))
    }

    fn is_undelivered(&self, entry: &MailEntry) -> bool {
        self.state.is_final() && matches!(entry.content, MailContent::Signal { is_read: false, .. })
    }
}

impl JobTable {
    /// Returns the running jobs for which a source has become ready since the last call, each with the
    /// [digest](MailSource::digest) of that source.
    pub fn take_mail(&mut self) -> Vec<(JobId, u32)> {
        std::mem::take(&mut self.mail_notices)
    }

    pub(super) fn mail(&mut self, seq: u64) -> &mut MailEntries {
        &mut self.rows.get_mut(&seq).expect("the caller has found the job").mail
    }

    /// Wakes or notifies a job, if a signal or an outcome has made `source` ready.
    pub(super) fn arrived(&mut self, now: StoreTime, seq: u64, source: &MailSource) {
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

    /// Makes a snoozed job due if one of its waits can be answered. With `only`, tests just the waits
    /// that list this source.
    pub(super) fn wake(&mut self, now: StoreTime, seq: u64, only: Option<&MailSource>) {
        let row = &self.rows[&seq];
        let is_answered = |wait: &StoredStep| {
            only.is_none_or(|it| wait.awaits.contains(it)) && row.answer_to(wait).is_some()
        };
        let is_asleep = row.state == JobState::Scheduled && now.until(row.due) > 0;
        if is_asleep && row.steps.polled(row.token).any(is_answered) {
            self.nudge_for(Some(seq));
            self.change(seq, |row| row.due = now.after(0));
        }
    }

    pub(super) fn receiver(&self, to: &Receiver) -> Option<u64> {
        match to.clone() {
            Receiver::Job { job } => self.seqs.get(&job).copied(),
            Receiver::Holder { handler, tenant, unique } => {
                self.unique.get(&(handler, tenant, unique)).copied()
            }
        }
    }

    /// Like [`receiver`](Self::receiver), but a job that is past its expiry holds no key.
    fn live_receiver(&self, now: StoreTime, to: &Receiver) -> Option<u64> {
        let is_by_id = matches!(to, Receiver::Job { .. });
        self.receiver(to)
            .filter(|seq| is_by_id || self.rows[seq].expires().is_none_or(|it| now.until(it) > 0))
    }

    fn post(&mut self, now: StoreTime, seq: u64, m: &PostSignal, unread_max: usize) -> Posted {
        let (row, source) = (&self.rows[&seq], MailSource::signal(&m.signal));
        let job = row.spec.id;
        if row.mail.signal(&source, &m.id).is_some_and(|it| !row.is_undelivered(it)) {
            return Posted::Stored(job);
        }
        if row.state.is_final() {
            return Posted::Finished(job);
        }
        if row.mail.unread_signals() >= unread_max {
            return Posted::Full(job);
        }
        let nth = self.mail(seq).push(MailEntry {
            source: source.clone(),
            at_ms: now.unix_ms,
            ready_ms: Some(now.monotonic_ms),
            payload: Some(m.payload.clone()),
            content: MailContent::Signal { id: m.id.clone(), is_read: false },
        });
        if self.keyed_signals.len() == self.keyed_signals.capacity() {
            self.keyed_signals.retain(|_, (seq, nth)| {
                self.rows.get(seq).is_some_and(|row| row.mail.get(*nth).is_some())
            });
            self.keyed_signals.reserve(self.keyed_signals.len());
        }
        self.keyed_signals.extend(m.address().map(|it| (it, (seq, nth))));
        self.arrived(now, seq, &source);
        Posted::Stored(job)
    }

    /// Posts a signal, unless its receiver has `unread_max` unread ones.
    pub(super) fn post_signal(
        &mut self,
        now: StoreTime,
        m: &PostSignal,
        unread_max: usize,
    ) -> StoreResult<Posted> {
        let earlier = m.address().and_then(|it| self.keyed_signals.get(&it).copied());
        let receiver = self.live_receiver(now, &m.to);
        if let Some((seq, nth)) = earlier
            && let Some(row) = self.rows.get(&seq)
            && row.mail.get(nth).is_some_and(|it| it.is_read() || receiver == Some(seq))
        {
            return Ok(Posted::Stored(row.spec.id));
        }
        if let Some(job) = m.start.as_ref().filter(|_| receiver.is_none()) {
            self.apply(now, &Insert::by_store(vec![NewJob { claim: false, ..job.clone() }]))?;
            self.nudge_for(self.receiver(&m.to));
        }
        let Some(seq) = self.live_receiver(now, &m.to) else { return Ok(m.without_receiver()) };
        let posted = self.post(now, seq, m, unread_max);
        if let (Posted::Stored(_), Some((seq, nth))) = (posted, earlier)
            && let Some(row) = self.rows.get_mut(&seq)
        {
            row.mail.remove(nth);
        }
        Ok(posted)
    }
}

impl Apply<PostSignal> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &PostSignal) -> StoreResult<Posted> {
        self.post_signal(now, m, UNREAD_SIGNALS_MAX)
    }
}

impl Apply<PeekSignals> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &PeekSignals) -> StoreResult<Vec<String>> {
        let Some(row) = self.seqs.get(&m.job).map(|seq| &self.rows[seq]) else {
            return Ok(Vec::new());
        };
        let unread = row.mail.numbers(|it| it.source == m.source && !it.is_read());
        let payloads = unread.iter().rev().filter_map(|nth| row.mail.get(*nth)?.payload.as_deref());
        Ok(payloads.take(CHECKED_SIGNALS_MAX).map(String::from).collect())
    }
}

impl Apply<ReadMailbox> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &ReadMailbox) -> StoreResult<Vec<MailRecord>> {
        let Some(row) = self.seqs.get(&m.job).map(|seq| &self.rows[seq]) else {
            return Ok(Vec::new());
        };
        let record = |entry: &MailEntry| {
            let (id, pending) = match &entry.content {
                MailContent::Signal { id, is_read } => (id.to_string(), !is_read),
                MailContent::Child { id, .. } => (id.to_string(), entry.ready_ms.is_none()),
                MailContent::Undo(job) => (job.spec.id.to_string(), entry.ready_ms.is_none()),
            };
            let (source, undelivered) = (entry.source.clone(), row.is_undelivered(entry));
            MailRecord { source, id, at_ms: entry.at_ms, pending, undelivered }
        };
        let entries = row.mail.iter().filter(|entry| !entry.source.is_adopted());
        let mut records: Vec<_> = entries.map(record).collect();
        records.sort_by_key(|record| !record.pending);
        records.truncate(LISTED_MAIL_MAX);
        Ok(records)
    }
}

impl Apply<ReadEvents> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &ReadEvents) -> StoreResult<FlowEventTimes> {
        let Some(row) = self.seqs.get(&m.job).map(|seq| &self.rows[seq]) else {
            return Ok(FlowEventTimes::default());
        };
        let mut arrivals = Vec::new();
        for source in &m.sources {
            arrivals.extend(row.mail.arrivals(source).into_iter().map(|it| (it, source)));
        }
        arrivals.sort_unstable();
        let wall_ms = |ms| now.wall_ms(DueTime { clock: ClockKind::Monotonic, ms });
        let arrivals = arrivals.into_iter().map(|((ms, _), it)| (it.clone(), wall_ms(ms)));
        let deadlines = m.steps.iter().filter_map(|name| {
            let deadline = row.steps.get(name)?.wakes.filter(|it| now.until(*it) == 0)?;
            Some((name.clone(), now.wall_ms(deadline)))
        });
        Ok(FlowEventTimes { arrivals: arrivals.collect(), deadlines: deadlines.collect() })
    }
}
