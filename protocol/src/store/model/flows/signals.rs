//! Executes the requests that send signals, and read the unread ones.

use crate::store::clock::StoreTime;
use crate::store::error::{StoreError, StoreResult};
use crate::store::flows::mailbox::MailSource;
use crate::store::flows::signals::{
    CHECKED_SIGNALS_MAX, EarlierSignal, PeekSignals, PostSignal, Posted, Receiver, ReceiverRow,
    SignalRows, UNREAD_SIGNALS_MAX, post,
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

    /// Posts a signal, unless its receiver already has `unread_max` unread signals.
    pub(crate) fn post_signal(
        &mut self,
        now: StoreTime,
        m: &PostSignal,
        unread_max: usize,
    ) -> StoreResult<Posted> {
        post(&mut TableSignals { table: self, now }, m, unread_max)
    }
}

/// The table during one request.
struct TableSignals<'a> {
    table: &'a mut JobTable,
    now: StoreTime,
}

impl SignalRows for TableSignals<'_> {
    type Seq = u64;
    /// The job's seq, and the entry's number in its mailbox.
    type Entry = (u64, u64);
    type Error = StoreError;

    fn receiver(&self, to: &Receiver) -> StoreResult<Option<ReceiverRow<u64>>> {
        let Some(seq) = self.table.receiver(to) else { return Ok(None) };
        let row = &self.table.rows[&seq];
        let has_lost_key = matches!(to, Receiver::Holder { .. })
            && row.expires().is_some_and(|it| self.now.until(it) == 0);
        let found = ReceiverRow { seq, job: row.spec.id, has_finished: row.state.is_final() };
        Ok((!has_lost_key).then_some(found))
    }

    fn earlier(&self, address: &str) -> StoreResult<Option<EarlierSignal<Self::Entry>>> {
        Ok(self.table.keyed_signals.get(address).and_then(|&(seq, nth)| {
            let row = self.table.rows.get(&seq)?;
            let is_read = row.mail.get(nth)?.is_read();
            Some(EarlierSignal { entry: (seq, nth), job: row.spec.id, is_read })
        }))
    }

    fn is_read(&self, seq: u64, m: &PostSignal) -> StoreResult<Option<bool>> {
        let source = MailSource::signal(&m.signal);
        Ok(self.table.rows[&seq].mail.signal(&source, &m.id).map(MailEntry::is_read))
    }

    fn count_unread(&self, seq: u64) -> StoreResult<usize> {
        Ok(self.table.rows[&seq].mail.unread_signals())
    }

    fn insert_receiver(&mut self, to: &Receiver, job: NewJob) -> StoreResult<()> {
        self.table.apply(self.now, &Insert::by_store(vec![job]))?;
        self.table.nudge_for(self.table.receiver(to));
        Ok(())
    }

    fn add(&mut self, seq: u64, m: &PostSignal) -> StoreResult<()> {
        let (table, now, source) = (&mut *self.table, self.now, MailSource::signal(&m.signal));
        let nth = table.mail(seq).push(MailEntry {
            source: source.clone(),
            at_ms: now.unix_ms,
            ready_ms: Some(now.monotonic_ms),
            payload: Some(m.payload.clone()),
            content: MailContent::Signal { id: m.id.clone(), is_read: false, successor: None },
        });
        if table.keyed_signals.len() == table.keyed_signals.capacity() {
            table.keyed_signals.retain(|_, (seq, nth)| {
                table.rows.get(seq).is_some_and(|row| row.mail.get(*nth).is_some())
            });
            table.keyed_signals.reserve(table.keyed_signals.len());
        }
        table.keyed_signals.extend(m.address().map(|it| (it, (seq, nth))));
        table.arrived(now, seq, &source);
        Ok(())
    }

    fn set_successor(&mut self, seq: u64, m: &PostSignal, job: &NewJob) -> StoreResult<()> {
        self.table.mail(seq).set_successor(MailSource::signal(&m.signal), m.id.clone(), job);
        Ok(())
    }

    fn remove(&mut self, (seq, nth): Self::Entry) -> StoreResult<()> {
        if let Some(row) = self.table.rows.get_mut(&seq) {
            row.mail.remove(nth);
        }
        Ok(())
    }
}
