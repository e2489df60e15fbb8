//! The records of the pass file, as structs of atomics.
//!
//! Because every field is atomic, another process can write any value at any time without causing
//! undefined behaviour in this one. Field offsets are checked at compile time against
//! [`meshwork_protocol::passes::layout`].

use std::cell::UnsafeCell;
use std::mem::offset_of;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::time::Duration;

use meshwork_protocol::job::progress::PROGRESS_NOTE_BYTES_MAX;
use meshwork_protocol::passes::ClosureId;
use meshwork_protocol::passes::bounds::{PASS_NAME_BYTES_MAX, PASS_TRACE_BYTES_MAX};
use meshwork_protocol::passes::deadline::Deadline;
use meshwork_protocol::passes::frame::INLINE_BYTES;
use meshwork_protocol::passes::layout::{
    CLIENT_ROW_BYTES, CLOSURE_ROW_BYTES, EXTRAS_BYTES, LINE_BYTES, PASS_CLOSURES_MAX,
    PASS_LOSSES_MAX, SLOT_BYTES, WORKER_ROW_BYTES, field_offset,
};

/// A string in a record, of up to `8 * WORDS` bytes.
#[repr(C)]
#[derive(Debug)]
pub struct TextField<const WORDS: usize> {
    pub(in crate::passes) bytes: AtomicU64,
    pub(in crate::passes) text: [AtomicU64; WORDS],
}

/// A name in a record.
pub type NameField = TextField<{ PASS_NAME_BYTES_MAX / 8 }>;

impl<const WORDS: usize> TextField<WORDS> {
    /// Truncates `text` to the field's capacity, at a character boundary.
    pub fn cut(text: &str) -> &str {
        &text[..text.floor_char_boundary(8 * WORDS)]
    }

    /// Writes `text`, truncated by [`cut`](Self::cut).
    pub fn write(&self, text: &str) {
        let text = Self::cut(text).as_bytes();
        let mut padded = [[0; 8]; WORDS];
        padded.as_flattened_mut()[..text.len()].copy_from_slice(text);
        for (word, bytes) in self.text.iter().zip(padded) {
            word.store(u64::from_ne_bytes(bytes), Relaxed);
        }
        // Pair `text`: publishes the text to the load in `copy`.
        self.bytes.store(text.len() as u64, Release);
    }

    /// Reads the text, replacing any invalid UTF-8.
    pub fn read(&self) -> String {
        self.copy().into_string()
    }

    /// Copies the raw bytes without decoding them, for a reader that must be fast.
    pub(super) fn copy(&self) -> TextCopy<WORDS> {
        // Pair `text`: synchronizes with the store in `write`.
        let bytes = (self.bytes.load(Acquire) as usize).min(8 * WORDS);
        TextCopy { bytes, text: self.text.each_ref().map(|word| word.load(Relaxed).to_ne_bytes()) }
    }
}

/// A copy of the contents of a [`TextField`].
pub(super) struct TextCopy<const WORDS: usize> {
    bytes: usize,
    text: [[u8; 8]; WORDS],
}

impl<const WORDS: usize> TextCopy<WORDS> {
    pub(super) fn into_string(self) -> String {
        String::from_utf8_lossy(&self.text.as_flattened()[..self.bytes]).into_owned()
    }
}

/// The part of the header that changes.
#[repr(C, align(128))]
#[derive(Debug)]
pub struct HeaderWords {
    fixed: [AtomicU64; 16],
    /// Incremented whenever a worker or client joins or leaves.
    pub roster: AtomicU64,
    /// The number of passes requeued after their worker died.
    pub requeued: AtomicU64,
    /// The number of passes that ran out of attempts.
    pub poisoned: AtomicU64,
    /// The number of replies that clients inherited from earlier clients with the same name.
    pub adopted: AtomicU64,
    /// The number of replies that were dropped uncollected.
    pub orphaned: AtomicU64,
    /// The number of dropped replies for each client name.
    pub(in crate::passes) losses: [AtomicU64; PASS_LOSSES_MAX],
}

/// The process that holds a row of the worker table or the client table.
#[repr(C, align(64))]
#[derive(Debug)]
pub struct Holder {
    /// A counter that is odd while a process holds the row, and even while the row is free.
    pub epoch: AtomicU64,
    /// The process id.
    pub pid: AtomicU32,
    /// The process's start time in ticks since boot, which detects PID reuse.
    pub pid_start: AtomicU64,
    /// The process's PID namespace, or 0 if unknown.
    pub pid_namespace: AtomicU64,
    /// When the holder joined, in microseconds since boot.
    pub joined_us: AtomicU64,
}

/// One row of the worker table.
#[repr(C, align(128))]
#[derive(Debug)]
pub struct WorkerRow {
    /// The process that holds the row.
    pub holder: Holder,
    pub(in crate::passes) wake: AtomicU32,
    /// A bit for each closure that the worker can run, at the closure's index in the closure table.
    pub runs: [AtomicU64; PASS_CLOSURES_MAX / 64],
    hot: WorkerHot,
    /// The worker's name.
    pub name: NameField,
    pub(in crate::passes) progress: ProgressRecord,
}

/// The latest progress report of a worker's closure. See [`progress`](super::progress).
#[repr(C, align(128))]
#[derive(Debug)]
pub(in crate::passes) struct ProgressRecord {
    pub(super) version: AtomicU64,
    pub(super) slot: AtomicU64,
    pub(super) claim: AtomicU64,
    pub(super) done: AtomicU64,
    pub(super) total: AtomicU64,
    pub(super) note: TextField<{ PROGRESS_NOTE_BYTES_MAX / 8 }>,
}

impl ProgressRecord {
    /// Resets the record after its worker has exited, possibly in the middle of a report.
    pub(in crate::passes) fn clear(&self) {
        self.claim.store(0, Relaxed);
        self.version.store((self.version.load(Relaxed) | 1).wrapping_add(1), Release);
    }
}

/// The fields that a worker writes while it runs passes.
#[repr(C, align(64))]
#[derive(Debug)]
struct WorkerHot {
    current: AtomicU64,
    deadline_us: AtomicU64,
    finished: AtomicU64,
    crowded: AtomicU64,
    spare: [AtomicU64; 4],
}

impl WorkerRow {
    /// Returns the word that identifies the running pass, if that pass has a deadline. The word
    /// holds the pass's slot index plus one, or 0 if no such pass is running.
    pub fn current(&self) -> &AtomicU64 {
        &self.hot.current
    }

    /// Returns the word that holds the running pass's [`Deadline`]. The word is 0 if no pass with a
    /// deadline is running.
    pub fn deadline_us(&self) -> &AtomicU64 {
        &self.hot.deadline_us
    }

    /// Loads the deadline of the running pass.
    pub fn deadline(&self) -> Deadline {
        Deadline(self.hot.deadline_us.load(Acquire))
    }

    /// Returns the word that records whether the worker's process died while running several
    /// passes. If it did, the word equals the row's epoch.
    pub(in crate::passes) fn crowded(&self) -> &AtomicU64 {
        &self.hot.crowded
    }

    /// Returns the counter of finished passes.
    pub fn finished(&self) -> &AtomicU64 {
        &self.hot.finished
    }

    /// Returns the futex word that the worker sleeps on.
    pub fn wake_word(&self) -> &AtomicU32 {
        &self.wake
    }
}

/// One row of the client table.
#[repr(C, align(128))]
#[derive(Debug)]
pub struct ClientRow {
    /// The process that holds the row.
    pub holder: Holder,
    pub(in crate::passes) wake: AtomicU32,
    pub(in crate::passes) sleeping: AtomicU64,
    hot: ClientHot,
    /// The client's name.
    pub name: NameField,
}

#[repr(C, align(64))]
#[derive(Debug)]
struct ClientHot {
    collected: AtomicU64,
    left_us: AtomicU64,
    retention_us: AtomicU64,
    spare: [AtomicU64; 5],
}

impl ClientRow {
    /// Returns the counter of collected replies.
    pub fn collected(&self) -> &AtomicU64 {
        &self.hot.collected
    }

    /// Returns the time at which the client's exit was detected, in microseconds since boot. It is
    /// 0 while the client is present.
    pub fn left_us(&self) -> &AtomicU64 {
        &self.hot.left_us
    }

    /// Returns how long the client's replies are kept after its death, or `None` if the client has
    /// not chosen a time.
    pub fn retention(&self) -> Option<Duration> {
        let micros = self.hot.retention_us.load(Relaxed);
        (micros != 0).then(|| Duration::from_micros(micros))
    }

    pub(in crate::passes) fn set_retention(&self, retention: Option<Duration>) {
        let micros = retention.map_or(0, |time| meshwork_protocol::time::micros(time).max(1));
        self.hot.retention_us.store(micros, Relaxed);
    }

    /// Returns a flag that is nonzero while the client sleeps.
    pub fn sleeping(&self) -> &AtomicU64 {
        &self.sleeping
    }

    /// Returns the futex word that the client sleeps on.
    pub fn wake_word(&self) -> &AtomicU32 {
        &self.wake
    }
}

/// One row of the closure table. Once it is assigned to a closure, it is never freed.
#[repr(C, align(64))]
#[derive(Debug)]
pub struct ClosureRow {
    pub(in crate::passes) id: AtomicU64,
    /// The closure's name.
    pub name: NameField,
}

/// A word padded to two cache lines, because CPUs fetch lines in pairs.
#[repr(C, align(128))]
#[derive(Debug)]
pub(super) struct PaddedWord(pub(super) AtomicU64);

/// The tail and head positions of a hint ring.
#[repr(C, align(128))]
#[derive(Debug)]
pub(super) struct RingEnds {
    pub(super) tail: PaddedWord,
    pub(super) head: PaddedWord,
}

/// A pass slot, which holds one call and its reply.
#[repr(C, align(128))]
#[derive(Debug)]
pub struct PassSlot {
    pub(in crate::passes) word: AtomicU64,
    pub(in crate::passes) call: AtomicU64,
    pub(in crate::passes) tag: AtomicU64,
    pub(in crate::passes) arguments: UnsafeCell<[u8; INLINE_BYTES]>,
    pub(in crate::passes) reply: AtomicU64,
    pub(in crate::passes) result: UnsafeCell<[u8; INLINE_BYTES]>,
}

/// A slot's deadline and trace context. They are stored separately, and not accessed for a pass
/// that has neither.
#[repr(C, align(128))]
#[derive(Debug)]
pub(super) struct Extras {
    pub(super) deadline_us: AtomicU64,
    pub(super) trace: TextField<{ PASS_TRACE_BYTES_MAX / 8 }>,
}

const _: () = {
    macro_rules! holds {
        ($type:ty, $record:literal, $($field:ident).+ = $name:literal) => {
            assert!(offset_of!($type, $($field).+) == field_offset($record, $name));
        };
    }
    assert!(size_of::<WorkerRow>() == WORKER_ROW_BYTES);
    assert!(size_of::<ClientRow>() == CLIENT_ROW_BYTES);
    assert!(size_of::<ClosureRow>() == CLOSURE_ROW_BYTES);
    assert!(size_of::<PassSlot>() == SLOT_BYTES);
    assert!(size_of::<PaddedWord>() == LINE_BYTES);
    assert!(size_of::<RingEnds>() == 2 * LINE_BYTES);
    holds!(RingEnds, "ring", tail = "tail");
    holds!(RingEnds, "ring", head = "head");
    holds!(HeaderWords, "header", roster = "roster");
    holds!(HeaderWords, "header", requeued = "requeued");
    holds!(HeaderWords, "header", poisoned = "poisoned");
    holds!(HeaderWords, "header", adopted = "adopted");
    holds!(HeaderWords, "header", orphaned = "orphaned");
    holds!(HeaderWords, "header", losses = "losses");
    holds!(WorkerRow, "worker", holder.epoch = "epoch");
    holds!(WorkerRow, "worker", holder.pid = "pid");
    holds!(WorkerRow, "worker", holder.pid_start = "pid_start");
    holds!(WorkerRow, "worker", holder.pid_namespace = "pid_namespace");
    holds!(WorkerRow, "worker", holder.joined_us = "joined_us");
    holds!(WorkerRow, "worker", wake = "wake");
    holds!(WorkerRow, "worker", runs = "runs");
    holds!(WorkerRow, "worker", hot.current = "current");
    holds!(WorkerRow, "worker", hot.deadline_us = "deadline_us");
    holds!(WorkerRow, "worker", hot.finished = "finished");
    holds!(WorkerRow, "worker", hot.crowded = "crowded");
    holds!(WorkerRow, "worker", name.bytes = "name_bytes");
    holds!(WorkerRow, "worker", name.text = "name");
    holds!(WorkerRow, "worker", progress.version = "progress_version");
    holds!(WorkerRow, "worker", progress.slot = "progress_slot");
    holds!(WorkerRow, "worker", progress.claim = "progress_claim");
    holds!(WorkerRow, "worker", progress.done = "progress_done");
    holds!(WorkerRow, "worker", progress.total = "progress_total");
    holds!(WorkerRow, "worker", progress.note.bytes = "progress_note_bytes");
    holds!(WorkerRow, "worker", progress.note.text = "progress_note");
    holds!(ClientRow, "client", holder.epoch = "epoch");
    holds!(ClientRow, "client", wake = "wake");
    holds!(ClientRow, "client", sleeping = "sleeping");
    holds!(ClientRow, "client", hot.collected = "collected");
    holds!(ClientRow, "client", hot.left_us = "left_us");
    holds!(ClientRow, "client", hot.retention_us = "retention_us");
    holds!(ClientRow, "client", name.bytes = "name_bytes");
    holds!(ClientRow, "client", name.text = "name");
    holds!(ClosureRow, "closure", id = "id");
    holds!(ClosureRow, "closure", name.bytes = "name_bytes");
    holds!(ClosureRow, "closure", name.text = "name");
    holds!(PassSlot, "slot", word = "word");
    holds!(PassSlot, "slot", call = "call");
    holds!(PassSlot, "slot", arguments = "arguments");
    holds!(PassSlot, "slot", reply = "reply");
    holds!(PassSlot, "slot", tag = "tag");
    holds!(PassSlot, "slot", result = "result");
    assert!(size_of::<Extras>() == EXTRAS_BYTES);
    holds!(Extras, "extras", deadline_us = "deadline_us");
    holds!(Extras, "extras", trace.bytes = "trace_bytes");
    holds!(Extras, "extras", trace.text = "trace");
};

impl ClosureRow {
    /// Returns the id of the row's closure, or `None` if the row is unused.
    pub fn id(&self) -> Option<ClosureId> {
        let id = self.id.load(Acquire);
        (id != 0).then_some(ClosureId(id as u32))
    }
}
