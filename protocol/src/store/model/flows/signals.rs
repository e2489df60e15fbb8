//! Executes the requests that send signals, and read the unread ones.

use crate::store::clock::StoreTime;
use crate::store::error::StoreResult;
use crate::store::flows::mailbox::MailSource;
use crate::store::flows::signals::{
    CHECKED_SIGNALS_MAX, PeekSignals, PostSignal, Posted, Receiver, UNREAD_SIGNALS_MAX,
};
use crate::store::jobs::insert::{Insert, NewJob};
use crate::store::model::tables::mailbox::{MailContent, MailEntry};
use crate::store::model::{Apply, JobTable};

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

impl JobTable {
    pub(crate) fn receiver(&self, to: &Receiver) -> Option<u64> {
        match to.clone() {
            Receiver::Job { job } => self.seqs.get(&job).copied(),
            Receiver::Holder { handler, tenant, unique } => {
                self.unique.get(&(handler, tenant, unique)).copied()
            }
        }
    }

    /// Like [`receiver`](Self::receiver), but a lookup by unique key ignores a job that is past its
    /// expiry.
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

    /// Posts a signal, unless its receiver already has `unread_max` unread signals.
    pub(crate) fn post_signal(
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
