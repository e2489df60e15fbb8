//! The entries of one job's mailbox in the in-memory table, with their indexes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use indexmap::IndexMap;

use super::sets::remove_from_hashed;
use crate::id::JobId;
use crate::sort::OrderBy;
use crate::store::flows::mailbox::{ChildKind, MailSource};
use crate::store::jobs::insert::NewJob;

/// An entry of a mailbox.
#[derive(Clone, Debug)]
pub(crate) struct MailEntry {
    pub(crate) source: MailSource,
    pub(crate) at_ms: u64,
    /// When the signal arrived, the child finished or the compensation was enqueued.
    pub(crate) ready_ms: Option<u64>,
    pub(crate) payload: Option<Arc<str>>,
    pub(crate) content: MailContent,
}

#[derive(Clone, Debug)]
pub(crate) enum MailContent {
    Signal {
        id: Arc<str>,
        is_read: bool,
        /// The job that gets the signal if this job succeeds without having read it.
        successor: Option<NewJob>,
    },
    /// A child job. The `seq` distinguishes a deleted child from a new job with the same id.
    Child {
        id: JobId,
        seq: u64,
        is_attached: bool,
    },
    Undo(NewJob),
}

impl MailEntry {
    pub(crate) fn is_read(&self) -> bool {
        matches!(self.content, MailContent::Signal { is_read: true, .. })
    }

    /// Returns the successor of an unread signal.
    pub(crate) fn successor(&self) -> Option<&NewJob> {
        let MailContent::Signal { is_read: false, successor, .. } = &self.content else {
            return None;
        };
        successor.as_ref()
    }

    /// Drops the successor of a signal that can never be unread again.
    pub(crate) fn drop_successor(&mut self) {
        if let MailContent::Signal { successor, .. } = &mut self.content {
            *successor = None;
        }
    }

    /// Returns the child's seq, if this is a child entry.
    pub(crate) fn child(&self) -> Option<u64> {
        let MailContent::Child { seq, .. } = self.content else { return None };
        Some(seq)
    }

    /// Returns the child's seq and id, if this is the entry of an attached child.
    pub(crate) fn attached(&self) -> Option<(u64, JobId)> {
        let MailContent::Child { id, seq, is_attached: true } = self.content else { return None };
        Some((seq, id))
    }

    /// Moves a child's entry to the mailbox source `adopted`, because a rewind has discarded the
    /// step that started the child.
    pub(crate) fn adopt(&mut self) {
        (self.source, self.payload) = (MailSource::discarded(), None);
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct MailEntries {
    /// The entries, numbered in order of arrival. No number is reused.
    entries: BTreeMap<u64, MailEntry>,
    next: u64,
    /// The entries of each source except received signals, ordered by the time at which they became
    /// ready.
    unread: IndexMap<MailSource, BTreeSet<(Option<u64>, u64)>>,
    signals: IndexMap<(MailSource, Arc<str>), u64>,
    unread_signals: usize,
    compensations: BTreeSet<u64>,
}

impl MailEntries {
    /// Returns `true` if the mailbox has ever had an entry.
    pub(crate) fn is_used(&self) -> bool {
        self.next > 0
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &MailEntry> {
        self.entries.values()
    }

    /// Returns the numbers of the entries that satisfy `is_wanted`, oldest first.
    pub(crate) fn numbers(&self, is_wanted: impl Fn(&MailEntry) -> bool) -> Vec<u64> {
        self.entries.iter().filter(|(_, it)| is_wanted(it)).map(|(nth, _)| *nth).collect()
    }

    pub(crate) fn get(&self, nth: u64) -> Option<&MailEntry> {
        self.entries.get(&nth)
    }

    pub(crate) fn signal(&self, source: &MailSource, id: &Arc<str>) -> Option<&MailEntry> {
        self.get(*self.signals.get(&(source.clone(), id.clone()))?)
    }

    /// Stores `job` as the successor of an unread signal, unless the signal already has one.
    pub(crate) fn set_successor(&mut self, source: MailSource, id: Arc<str>, job: &NewJob) {
        if let Some(entry) =
            self.signals.get(&(source, id)).and_then(|nth| self.entries.get_mut(nth))
            && let MailContent::Signal { is_read: false, successor, .. } = &mut entry.content
        {
            successor.get_or_insert_with(|| job.clone());
        }
    }

    pub(crate) fn unread_signals(&self) -> usize {
        self.unread_signals
    }

    /// Returns `true` if a compensation is registered or enqueued.
    pub(crate) fn has_compensations(&self) -> bool {
        !self.compensations.is_empty()
    }

    /// Iterates over the compensations that are not enqueued, oldest first.
    pub(crate) fn registered(&self) -> impl Iterator<Item = (u64, &NewJob)> {
        self.compensations.iter().filter_map(|nth| match &self.entries[nth] {
            MailEntry { content: MailContent::Undo(job), ready_ms: None, .. } => Some((*nth, job)),
            _ => None,
        })
    }

    /// Returns the time at which `source` became ready.
    pub(crate) fn ready_ms(&self, source: &MailSource) -> Option<u64> {
        let unread = self.unread.get(source)?;
        let first = unread.first()?.0?;
        if source.signal_name().is_some() { Some(first) } else { unread.last()?.0 }
    }

    /// Returns the arrival time and entry number of each unread signal of `source`. If `source`
    /// holds children that have all finished, returns one pair: their latest finish time and their
    /// highest entry number.
    pub(crate) fn arrivals(&self, source: &MailSource) -> Vec<(u64, u64)> {
        let unread = self.unread.get(source).into_iter().flatten();
        if source.signal_name().is_some() {
            return unread.filter_map(|&(ms, nth)| Some((ms?, nth))).collect();
        }
        Vec::from_iter(self.ready_ms(source).zip(unread.map(|(_, nth)| *nth).max()))
    }

    /// Returns the numbers of the entries that a wait on `source` reads: the oldest unread signal,
    /// or all jobs in order.
    pub(crate) fn next_of(&self, source: &MailSource) -> Vec<u64> {
        let count = if source.signal_name().is_some() { 1 } else { usize::MAX };
        let unread = self.unread.get(source).into_iter().flatten();
        let mut numbers: Vec<u64> = unread.take(count).map(|(_, nth)| *nth).collect();
        numbers.order_by(Ord::cmp);
        numbers
    }

    /// Returns the entry numbers of a step's children, and of the descendants that this mailbox
    /// took over when some of those children were deleted.
    pub(crate) fn started_by(&self, step: &str) -> Vec<u64> {
        let children = MailSource::of_step(step, ChildKind::Attached);
        [children.adopted(), children].map(|it| self.next_of(&it)).concat()
    }

    /// Adds an entry, and returns its number.
    pub(crate) fn push(&mut self, entry: MailEntry) -> u64 {
        self.next += 1;
        self.insert(self.next, entry);
        self.next
    }

    pub(crate) fn change(&mut self, nth: u64, change: impl FnOnce(&mut MailEntry)) {
        if let Some(mut entry) = self.remove(nth) {
            change(&mut entry);
            self.insert(nth, entry);
        }
    }

    /// Marks a signal as unread, and sets its payload. If `payload` is `None`, marks the signal as
    /// received instead.
    pub(crate) fn set_unread(&mut self, nth: u64, payload: Option<Arc<str>>) {
        self.change(nth, |entry| {
            if let MailContent::Signal { is_read, .. } = &mut entry.content {
                (*is_read, entry.payload) = (payload.is_none(), payload);
            }
        });
    }

    pub(crate) fn remove(&mut self, nth: u64) -> Option<MailEntry> {
        let entry = self.entries.remove(&nth)?;
        remove_from_hashed(&mut self.unread, &entry.source, &(entry.ready_ms, nth));
        self.compensations.remove(&nth);
        if let MailContent::Signal { id, is_read, .. } = &entry.content {
            self.signals.swap_remove(&(entry.source.clone(), id.clone()));
            self.unread_signals -= usize::from(!is_read);
        }
        Some(entry)
    }

    fn insert(&mut self, nth: u64, entry: MailEntry) {
        if !entry.is_read() {
            self.unread.entry(entry.source.clone()).or_default().insert((entry.ready_ms, nth));
        }
        self.compensations.extend(matches!(entry.content, MailContent::Undo(_)).then_some(nth));
        if let MailContent::Signal { id, is_read, .. } = &entry.content {
            self.signals.insert((entry.source.clone(), id.clone()), nth);
            self.unread_signals += usize::from(!is_read);
        }
        self.entries.insert(nth, entry);
    }
}
