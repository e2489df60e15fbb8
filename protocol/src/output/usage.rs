//! Measures the items of a job's output that no reset has withdrawn.

use std::sync::Arc;

use indexmap::IndexMap;
use serde_json::value::RawValue;

use super::entry::{OutputEntry, Reset};

/// The overhead counted for each item, besides its JSON and its step's name. This also bounds the
/// number of items.
pub const ITEM_OVERHEAD: usize = 64;

pub(super) fn item_bytes(step: Option<&str>, value: &RawValue) -> u64 {
    (value.get().len() + step.map_or(0, str::len) + ITEM_OVERHEAD) as u64
}

/// A group of output items that a reset withdraws as a whole: all items of one step, or one item
/// from outside steps.
#[derive(Debug)]
struct Extent {
    /// The size of the job's output before the group's first item, in bytes.
    start: u64,
    bytes: u64,
}

#[derive(Debug, Default)]
pub(super) struct OutputUsage {
    pub(super) bytes: u64,
    steps: IndexMap<Arc<str>, Extent>,
    /// The items outside of steps, with their offsets.
    loose: Vec<(u64, Extent)>,
    /// The step of the last item.
    pub(super) last_step: Option<Arc<str>>,
    /// The size of all output counted so far, including withdrawn items.
    end: u64,
}

impl OutputUsage {
    pub(super) fn count(&mut self, entry: &OutputEntry) {
        match entry {
            OutputEntry::Item(item) => {
                let (start, bytes) = (self.end, item_bytes(item.step.as_deref(), &item.value));
                match &item.step {
                    Some(step) => {
                        self.steps
                            .entry(step.clone())
                            .or_insert(Extent { start, bytes: 0 })
                            .bytes += bytes;
                    }
                    None => self.loose.push((item.offset, Extent { start, bytes })),
                }
                self.last_step.clone_from(&item.step);
                (self.bytes, self.end) = (self.bytes + bytes, start + bytes);
            }
            OutputEntry::Reset(Reset { step: Some(step), .. }) => {
                self.bytes -= self.steps.swap_remove(step).map_or(0, |it| it.bytes);
            }
            OutputEntry::Reset(reset) => {
                self.bytes -= self.loose_bytes(reset.from);
                self.loose.retain(|(offset, _)| *offset < reset.from);
            }
        }
    }

    /// Counts entries that were read from the store. `end` is the size of the output after them.
    /// Any chunks that the caller has skipped hold only further items of `last_step`, so their size
    /// is added to that step.
    pub(super) fn recall(&mut self, entries: &[OutputEntry], end: u64) {
        let sizes = entries.iter().map(|entry| match entry {
            OutputEntry::Item(item) => item_bytes(item.step.as_deref(), &item.value),
            OutputEntry::Reset(_) => 0,
        });
        let skipped = end.saturating_sub(self.end + sizes.sum::<u64>());
        if let Some(extent) = self.last_step.as_ref().and_then(|it| self.steps.get_mut(it)) {
            extent.bytes += skipped;
            self.bytes += skipped;
        }
        self.end += skipped;
        entries.iter().for_each(|entry| self.count(entry));
    }

    /// Returns the size of the items outside of steps, from this offset on.
    fn loose_bytes(&self, from: u64) -> u64 {
        self.loose
            .iter()
            .rev()
            .take_while(|(offset, _)| *offset >= from)
            .map(|(_, it)| it.bytes)
            .sum()
    }

    /// Returns the size of the output before the first item that has not been withdrawn.
    pub(super) fn start(&self) -> u64 {
        let extents = self.steps.values().chain(self.loose.first().map(|(_, it)| it));
        extents.map(|it| it.start).min().unwrap_or(self.end)
    }
}
