//! Decides what one attempt appends to its job's output.
//!
//! A step that runs again replaces its output items. A job without steps replaces all its items in
//! each attempt. Such items are called *loose*.

use std::collections::VecDeque;
use std::sync::Arc;

use indexmap::IndexMap;
use serde_json::value::RawValue;

use super::bounds::OUTPUT_BYTES_MAX;
use super::entry::{ChunkBody, OutputEntry, OutputItem, Reset};
pub use super::usage::ITEM_OVERHEAD;
use super::usage::{OutputUsage, item_bytes};
use crate::flow::Journal;
use crate::id::JobId;
use crate::sort::IntoSorted;
use crate::store::StoreResult;
use crate::store::jobs::output::{ChunkSelection, OutputChunk, ReadOutput};

/// The maximum size of one item as JSON. A chunk with such an item still fits into an announcement.
pub const ITEM_BYTES_MAX: usize = 256 << 10;
/// Once a chunk of output has reached this size, no more entries are added to it. A chunk is never
/// split, so other tenants' requests wait for all of it.
pub const CHUNK_BYTES: u64 = 128 << 10;
/// A handler with this many unstored bytes waits for the store.
pub const UNSTORED_BYTES: u64 = 256 << 10;

/// The limit that an item exceeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TooLarge {
    /// The item has this many bytes.
    #[error(
        "an output item is {0} bytes as JSON, but the limit is {ITEM_BYTES_MAX}; emit it in parts"
    )]
    Item(usize),
    /// The output is full.
    #[error(
        "the job's output has reached its limit of {OUTPUT_BYTES_MAX} bytes; store large output \
         elsewhere, or continue the flow in a new run"
    )]
    Output,
}

#[derive(Debug)]
struct UnsentEntry {
    entry: OutputEntry,
    /// The size of the output up to and including this entry.
    bytes: u64,
    is_outline: bool,
}

/// The output of one attempt.
#[derive(Debug, Default)]
pub struct OutputWriter {
    run: u32,
    attempt: u32,
    next: u64,
    bytes: u64,
    base: (u64, u64),
    usage: OutputUsage,
    /// The run that wrote the last chunk of earlier attempts.
    last_run: u32,
    /// For each step, the offset of its first output item that has not been replaced.
    steps: IndexMap<Arc<str>, u64>,
    /// The offsets of the loose items that earlier attempts have emitted and not withdrawn.
    loose: Vec<u64>,
    unsent: VecDeque<UnsentEntry>,
    /// The chunk in flight. It is resent unchanged until the store confirms it.
    in_flight: Option<OutputChunk>,
    /// The offset and the size up to which the output is stored.
    stored: (u64, u64),
}

impl OutputWriter {
    /// Creates the writer of a job that has no output.
    pub fn new(run: u32, attempt: u32) -> Self {
        Self { run, attempt, ..Self::default() }
    }

    /// Reads the output that earlier attempts have written since `fresh_run`. Call
    /// [`resume`](Self::resume) next.
    ///
    /// # Errors
    /// Returns the first error of `read`.
    pub async fn load(
        &mut self,
        job: JobId,
        fresh_run: u32,
        mut read: impl AsyncFnMut(ReadOutput) -> StoreResult<Vec<OutputChunk>>,
    ) -> StoreResult<()> {
        let Some(last) = read(ReadOutput { job, wanted: ChunkSelection::Last }).await?.pop() else {
            return Ok(());
        };
        let body = ChunkBody::parse(&last.body)?;
        (self.next, self.bytes, self.last_run) = (last.next, last.bytes, body.run);
        self.stored = (last.next, last.bytes);
        self.base = if body.run < fresh_run { self.stored } else { body.base };
        let mut from = self.base.0;
        while from < self.next {
            let page = read(ReadOutput { job, wanted: ChunkSelection::Outline(from) }).await?;
            from = page.last().map_or(self.next, |chunk| chunk.next);
            for chunk in page {
                let entries = ChunkBody::parse(&chunk.body)?.entries;
                self.usage.recall(&entries, chunk.bytes);
                entries.into_iter().for_each(|entry| self.recall(entry));
            }
        }
        self.usage.recall(&[], self.bytes);
        Ok(())
    }

    fn recall(&mut self, entry: OutputEntry) {
        match entry {
            OutputEntry::Item(OutputItem { step: Some(step), offset, .. }) => {
                self.steps.entry(step).or_insert(offset);
            }
            OutputEntry::Item(item) => self.loose.push(item.offset),
            OutputEntry::Reset(Reset { step: Some(step), .. }) => _ = self.steps.swap_remove(&step),
            OutputEntry::Reset(reset) => self.loose.retain(|offset| *offset < reset.from),
        }
    }

    /// Withdraws the output items of each step that will not be replayed. This happens now, because
    /// the handler might not reach the step again.
    ///
    /// Loose items are withdrawn if the handler has nothing to replay. A flow has them only from
    /// version 0.1, and keeps them unless a rewind has discarded them.
    pub fn resume(&mut self, journal: &Journal) {
        let mut discarded = self.steps.clone().into_sorted();
        discarded.retain(|step, _| !journal.replays(step));
        discarded.keys().for_each(|step| self.begin_step(step));
        if journal.is_blank() {
            self.replace_loose(0);
        } else if self.last_run != self.run {
            self.replace_loose(discarded.into_values().min().unwrap_or(u64::MAX));
        }
    }

    /// Notes that the work of a step begins, which replaces the items of its earlier runs.
    pub fn begin_step(&mut self, name: &str) {
        if let Some((step, from)) = self.steps.swap_remove_entry(name) {
            self.push(
                OutputEntry::Reset(Reset { offset: self.next, step: Some(step), from }),
                true,
            );
        }
    }

    fn replace_loose(&mut self, from: u64) {
        if let Some(from) = std::mem::take(&mut self.loose).into_iter().find(|it| *it >= from) {
            self.push(OutputEntry::Reset(Reset { offset: self.next, step: None, from }), true);
        }
    }

    /// Appends an item.
    ///
    /// # Errors
    /// Fails, and changes nothing, if the item exceeds a limit.
    pub fn emit(&mut self, step: Option<Arc<str>>, value: Box<RawValue>) -> Result<(), TooLarge> {
        let length = value.get().len();
        if length > ITEM_BYTES_MAX {
            return Err(TooLarge::Item(length));
        }
        let bytes = item_bytes(step.as_deref(), &value);
        if self.usage.bytes + bytes > OUTPUT_BYTES_MAX {
            return Err(TooLarge::Output);
        }
        let is_outline = match &step {
            Some(step) => {
                *self.steps.entry(step.clone()).or_insert(self.next) == self.next
                    || self.usage.last_step.as_ref() != Some(step)
            }
            None => true,
        };
        self.bytes += bytes;
        let item =
            OutputItem { offset: self.next, run: self.run, attempt: self.attempt, step, value };
        self.push(OutputEntry::Item(item), is_outline);
        Ok(())
    }

    fn push(&mut self, entry: OutputEntry, is_outline: bool) {
        self.usage.count(&entry);
        self.unsent.push_back(UnsentEntry { entry, bytes: self.bytes, is_outline });
        self.next += 1;
    }

    /// Returns the offsets of the entries that the store has not confirmed.
    pub fn unstored(&self) -> std::ops::Range<u64> {
        self.stored.0..self.next
    }

    /// Returns `true` if the handler should wait for the store.
    pub fn is_ahead(&self) -> bool {
        self.bytes - self.stored.1 >= UNSTORED_BYTES
    }

    /// Returns the chunk to write. It stays the same until it is [confirmed](Self::confirm).
    pub fn chunk(&mut self) -> Option<OutputChunk> {
        if self.in_flight.is_none() && !self.unsent.is_empty() {
            let (mut entries, mut bytes, mut is_outline) = (Vec::new(), self.stored.1, false);
            while bytes - self.stored.1 < CHUNK_BYTES
                && let Some(unsent) = self.unsent.pop_front()
            {
                bytes = unsent.bytes;
                is_outline |= unsent.is_outline;
                entries.push(unsent.entry);
            }
            let next = self.stored.0 + entries.len() as u64;
            // Leave room for the names of the fields, so that the buffer rarely has to grow.
            let mut json = Vec::with_capacity(2 * (bytes - self.stored.1) as usize);
            let body = ChunkBody { run: self.run, base: self.base, entries };
            serde_json::to_writer(&mut json, &body).expect("names, numbers and values are JSON");
            let body = str::from_utf8(&json).expect("JSON is text").into();
            self.in_flight = Some(OutputChunk { next, bytes, is_outline, body });
        }
        self.in_flight.clone()
    }

    /// Returns the byte position in the output before which the store may delete chunks, when it
    /// stores the chunk in flight.
    pub fn keeps_from(&self) -> u64 {
        let end = self.in_flight.as_ref().map_or(0, |it| it.bytes);
        let Some(excess) = end.checked_sub(OUTPUT_BYTES_MAX) else { return 0 };
        // Delete nothing while a reset is unsent. If the withdrawn items were deleted and the node
        // then crashed, the next attempt would not know that it has to write the reset.
        let is_resetting = self.unsent.iter().any(|it| matches!(it.entry, OutputEntry::Reset(_)));
        if is_resetting { 0 } else { excess.min(self.usage.start()) }
    }

    /// Notes that the store has the chunk that ends before the offset `next`.
    pub fn confirm(&mut self, next: u64) {
        if let Some(chunk) = self.in_flight.take_if(|chunk| chunk.next == next) {
            self.stored = (chunk.next, chunk.bytes);
        }
    }
}
