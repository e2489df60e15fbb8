//! Heap-allocated memory for a pass board, generic over the type of atomic word.

use std::sync::atomic::Ordering::Relaxed;

use meshwork_protocol::passes::atomic::AtomicWord;
use meshwork_protocol::passes::board::{Board, Memory, Walker};
use meshwork_protocol::passes::frame::CallDescriptor;
use meshwork_protocol::passes::ring::{HintRing, PassSlots};
use meshwork_protocol::passes::slot::SlotWord;
use meshwork_protocol::passes::{Priority, WorkerIndex};

/// A board's memory: pass slots without payloads, both hint rings, and the bitmap of sleeping
/// workers.
pub(crate) struct Heap<W> {
    pub(crate) words: Vec<W>,
    pub(crate) calls: Vec<W>,
    pub(crate) high: Ring<W>,
    pub(crate) low: Ring<W>,
    pub(crate) sleepers: Vec<W>,
}

/// The words of a hint ring.
pub(crate) struct Ring<W> {
    pub(crate) head: W,
    pub(crate) tail: W,
    pub(crate) cells: Vec<W>,
}

impl<W: AtomicWord> Ring<W> {
    /// Creates an empty ring whose head and tail are at `position`.
    fn at(position: u64, cells: usize, word: &impl Fn(u64) -> W) -> Self {
        let cell = |index: usize| {
            let extra_lap = u64::from((index as u64) < position % cells as u64);
            let lap = (position / cells as u64).wrapping_add(extra_lap);
            word(lap << 40)
        };
        Self { head: word(position), tail: word(position), cells: (0..cells).map(cell).collect() }
    }

    fn map<V>(&self, word: &impl Fn(&W) -> V) -> Ring<V> {
        Ring {
            head: word(&self.head),
            tail: word(&self.tail),
            cells: self.cells.iter().map(word).collect(),
        }
    }

    fn hints(&self) -> HintRing<'_, W> {
        HintRing::new(&self.head, &self.tail, &self.cells)
    }
}

impl<W: AtomicWord> Heap<W> {
    /// Creates a heap with free slots, and empty rings that start at `position`.
    pub(crate) fn new(slots: u32, cells: usize, position: u64, word: impl Fn(u64) -> W) -> Self {
        Self {
            words: (0..slots).map(|_| word(0)).collect(),
            calls: (0..slots).map(|_| word(0)).collect(),
            high: Ring::at(position, cells, &word),
            low: Ring::at(position, cells, &word),
            sleepers: vec![word(0)],
        }
    }

    /// Copies the heap, converting each atomic word with `word`.
    pub(crate) fn map<V>(&self, word: impl Fn(&W) -> V) -> Heap<V> {
        Heap {
            words: self.words.iter().map(&word).collect(),
            calls: self.calls.iter().map(&word).collect(),
            high: self.high.map(&word),
            low: self.low.map(&word),
            sleepers: self.sleepers.iter().map(&word).collect(),
        }
    }

    /// Returns a board backed by this memory.
    pub(crate) fn board(&self) -> Board<'_, Self> {
        Board { memory: self }
    }

    /// Asserts that the slots are free, and that new passes can still cycle through the whole ring.
    pub(crate) fn assert_works(&self, call: CallDescriptor) {
        let mut walker = Walker::default();
        for round in 0..=2 * self.high.cells.len() as u32 {
            let slot = round % self.count();
            self.submit(slot, call);
            let claim = self.board().claim(&mut walker, WorkerIndex(0), |_| true);
            let claim = claim.expect("it is hinted");
            assert_eq!(claim.slot, slot);
            assert!(self.board().complete(claim));
            self.board().collect(slot, self.state(slot)).expect("it is done");
        }
    }

    /// Returns the state word of `slot`.
    pub(crate) fn state(&self, slot: u32) -> SlotWord {
        SlotWord::from_bits(self.word(slot).load(Relaxed))
    }

    /// Writes a call into a free slot and publishes it, as a client would. Returns the slot's new
    /// state word.
    pub(crate) fn submit(&self, slot: u32, call: CallDescriptor) -> SlotWord {
        let free = self.state(slot);
        self.call(slot).store(call.to_bits(), Relaxed);
        self.board().publish(slot, free, call.priority, 0).expect("the slot is free");
        free.ready().expect("the slot is free")
    }
}

impl<W: AtomicWord> PassSlots for Heap<W> {
    type Word = W;

    fn count(&self) -> u32 {
        self.words.len() as u32
    }

    fn word(&self, slot: u32) -> &W {
        &self.words[slot as usize]
    }

    fn call(&self, slot: u32) -> &W {
        &self.calls[slot as usize]
    }
}

impl<W: AtomicWord> Memory for Heap<W> {
    fn hints(&self, priority: Priority) -> HintRing<'_, W> {
        match priority {
            Priority::High => self.high.hints(),
            Priority::Low => self.low.hints(),
        }
    }

    fn sleepers(&self) -> &[W] {
        &self.sleepers
    }
}
