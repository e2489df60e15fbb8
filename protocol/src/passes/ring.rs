//! The hint ring, a lock-free queue that tells workers which slots are ready. Each entry, called a
//! hint, names one slot.
//!
//! The ring is an array of cells. A cell is `lap:24 | generation:20 | slot + 1:20`, and is empty if
//! its slot field is zero. Position `p` is cell `p mod cells` in lap `p div cells`. A position is
//! *open*, and can take a hint, if its cell is empty and holds that position's lap. The hint stays
//! until its slot is claimed or it is found to be stale. The cell is then emptied *and advanced to
//! the next lap*.
//!
//! To enqueue, a process (1) writes the hint to the first open cell with a compare-and-set, and (2)
//! occasionally advances the tail. To dequeue, it (1) claims the slot, (2) empties the cell, and
//! (3) occasionally advances the head.
//!
//! The head and tail only say where to start searching. They are updated once per eight positions,
//! which saves touching one shared cache line per pass. The cells record what was enqueued and
//! dequeued, so a process that is killed between two steps blocks nobody. If a process dies before
//! adding a hint, or the hint does not fit in the ring, a scan of the slots finds the pass.
//!
//! A hint carries the low bits of its slot's generation. Otherwise the hint of a cancelled pass
//! would stand for the next pass in that slot and let it run out of order.
//!
//! A worker skips hints for closures that it does not have, and keeps its own position in a
//! [`RingCursor`]. All closures can therefore share one ring, in one order, without blocking each
//! other.
//!
//! A cell holds only the low bits of the lap and the generation. These bits could wrap around to
//! exactly the same values while a process is suspended between a read and its compare-and-set. The
//! process may then misplace or erase a hint. The affected pass is recovered like any other pass
//! whose hint was lost.

use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release, SeqCst};

use super::atomic::AtomicWord;
use super::bounds::PASS_SLOTS_MAX;
use super::ids::{ClosureId, WorkerIndex};
use super::slot::SlotWord;

const SLOT_BITS: u32 = 20;
const GENERATION_BITS: u32 = 20;
const LAP_SHIFT: u32 = SLOT_BITS + GENERATION_BITS;
const LAP_MASK: u64 = (1 << (64 - LAP_SHIFT)) - 1;
const GENERATION_MASK: u64 = (1 << GENERATION_BITS) - 1;

const _: () = assert!((PASS_SLOTS_MAX as u64) < 1 << SLOT_BITS);

/// When a worker claims a pass, it prefetches the slot of the hint this many positions ahead.
/// Fetching a cache line from another CPU takes as long as running a few short passes.
const AHEAD: u64 = 4;

/// The number of ring cells in one cache line.
const LINE_CELLS: u64 = 8;

/// How many cache lines of the hint ring a client prefetches ahead. Fetching one line from a
/// distant CPU takes as long as filling two lines with hints.
const LINES_AHEAD: u64 = 3;

/// The slots that hints point at.
pub trait PassSlots {
    /// The atomic type of the slots' words.
    type Word: AtomicWord;
    /// Returns the number of slots.
    fn count(&self) -> u32;
    /// Returns the state word of `slot`, which must be in range.
    fn word(&self, slot: u32) -> &Self::Word;
    /// Returns the call descriptor of `slot`, which must be in range.
    fn call(&self, slot: u32) -> &Self::Word;
    /// Prefetches a slot that will be accessed soon.
    #[inline(always)]
    fn prefetch(&self, _slot: u32) {}
    /// Prefetches a word that will be written soon.
    #[inline(always)]
    fn prefetch_word(&self, _word: &Self::Word) {}
}

/// How many positions the head and tail can fall behind before they are updated. The lag is capped
/// at half the ring. It is cheap, because this many cells share one cache line.
const BEHIND: u64 = 8;

/// A worker's position in a hint ring.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RingCursor {
    /// The next position.
    at: u64,
    /// Every hint from this position up to `at` has been dequeued.
    clear_from: u64,
}

/// A claimed slot, and the state word that proves the claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlotClaim {
    /// The slot.
    pub slot: u32,
    /// The slot's CLAIMED word.
    pub word: SlotWord,
}

/// A pass that waits for a worker, as a worker sees it before deciding to claim it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WaitingPass {
    /// The pass's slot.
    pub slot: u32,
    /// The slot's READY word.
    pub word: SlotWord,
    /// The closure that the pass calls.
    pub closure: ClosureId,
}

/// A ring of hints.
#[derive(Debug)]
pub struct HintRing<'m, W> {
    head: &'m W,
    tail: &'m W,
    cells: &'m [W],
}

impl<W> Clone for HintRing<'_, W> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<W> Copy for HintRing<'_, W> {}

#[derive(Clone, Copy)]
struct HintCell(u64);

/// The status of a ring position, according to its cell.
enum CellStatus {
    /// The position can take a hint, because its cell is empty and holds the position's lap.
    Open,
    /// Holds the position's hint.
    Hint,
    /// The position was dequeued.
    Past,
    /// The position is not open yet, because the cell still holds a hint from the previous lap.
    Behind,
}

impl HintCell {
    #[inline(always)]
    fn empty(lap: u64) -> Self {
        Self((lap & LAP_MASK) << LAP_SHIFT)
    }

    #[inline(always)]
    fn hint(lap: u64, slot: u32, generation: u64) -> Self {
        let generation = (generation & GENERATION_MASK) << SLOT_BITS;
        Self(Self::empty(lap).0 | generation | u64::from(slot + 1))
    }

    #[inline(always)]
    fn status(self, lap: u64) -> CellStatus {
        let ahead = ((self.0 >> LAP_SHIFT).wrapping_sub(lap)) & LAP_MASK;
        if ahead == 0 {
            if self.0 & ((1 << SLOT_BITS) - 1) == 0 { CellStatus::Open } else { CellStatus::Hint }
        } else if ahead <= LAP_MASK / 2 {
            CellStatus::Past
        } else {
            CellStatus::Behind
        }
    }

    #[inline(always)]
    fn slot(self) -> u32 {
        (self.0 as u32 & ((1 << SLOT_BITS) - 1)).wrapping_sub(1)
    }

    /// Returns whether `word` is READY and has the generation that this hint refers to.
    #[inline(always)]
    fn is_of(self, word: SlotWord) -> bool {
        word.is_ready() && (self.0 >> SLOT_BITS ^ word.generation()) & GENERATION_MASK == 0
    }
}

impl<'m, W: AtomicWord> HintRing<'m, W> {
    /// Creates a view of a ring. The number of cells must be a power of two.
    #[inline(always)]
    pub fn new(head: &'m W, tail: &'m W, cells: &'m [W]) -> Self {
        debug_assert!(cells.len().is_power_of_two(), "positions are cut to cells by a mask");
        Self { head, tail, cells }
    }

    #[inline(always)]
    fn cell(&self, position: u64) -> &'m W {
        &self.cells[position as usize & (self.cells.len() - 1)]
    }

    #[inline(always)]
    fn lap(&self, position: u64) -> u64 {
        position >> self.cells.len().trailing_zeros()
    }

    /// Writes a hint into the first open cell, and returns the next position. Returns `None` if the
    /// ring is full.
    ///
    /// The search starts at the tail, or at `near` if that is later. `near` is a position that an
    /// earlier call by this client returned.
    #[inline(always)]
    pub fn enqueue(&self, near: u64, slot: u32, generation: u64) -> Option<u64> {
        let tail = self.tail.load(Acquire);
        let mut at = tail.max(near);
        // This cell is open unless another client intervened, so try it without loading it first.
        if !self.fill(at, HintCell::empty(self.lap(at)), slot, generation) {
            at = self.fill_first_open(at, slot, generation)?;
        }
        let next = at.wrapping_add(1);
        self.advance(self.tail, tail, next);
        Some(next)
    }

    #[inline(always)]
    fn fill(&self, at: u64, open: HintCell, slot: u32, generation: u64) -> bool {
        let hint = HintCell::hint(self.lap(at), slot, generation);
        // Pair `hint`: synchronizes with the load in `claim`. Also part of the `sleepers` total
        // order.
        self.cell(at).compare_exchange(open.0, hint.0, SeqCst, Relaxed).is_ok()
    }

    #[cold]
    fn fill_first_open(self, mut at: u64, slot: u32, generation: u64) -> Option<u64> {
        // Each failed attempt means that another process enqueued a hint. If the consecutive
        // failures outnumber the ring's cells, the memory is corrupt.
        for _ in 0..2 * self.cells.len() {
            let found = HintCell(self.cell(at).load(Acquire));
            match found.status(self.lap(at)) {
                CellStatus::Open if self.fill(at, found, slot, generation) => return Some(at),
                CellStatus::Open => {}
                CellStatus::Hint | CellStatus::Past => at = at.wrapping_add(1),
                CellStatus::Behind => return None,
            }
        }
        None
    }

    /// Prefetches a later cache line of the ring whenever a line has been filled with hints. This
    /// helps because a worker was the last to write that later line, one lap ago.
    #[inline(always)]
    pub(super) fn prefetch_ahead<S: PassSlots<Word = W>>(&self, slots: &S, next: u64) {
        if next.is_multiple_of(LINE_CELLS) {
            slots.prefetch_word(self.cell(next.wrapping_add(LINES_AHEAD * LINE_CELLS)));
        }
    }

    /// Advances the head or tail, if it lags far enough.
    #[inline(always)]
    fn advance(&self, end: &W, from: u64, to: u64) {
        if to.wrapping_sub(from) >= BEHIND.min(self.cells.len() as u64 / 2) {
            // If this fails, another process has already advanced it.
            let _ = end.compare_exchange(from, to, Release, Relaxed);
        }
    }

    /// Empties a cell whose hint was claimed or is stale.
    #[inline(always)]
    fn empty(&self, position: u64, found: HintCell) -> bool {
        let emptied = HintCell::empty(self.lap(position).wrapping_add(1));
        let cell = self.cell(position);
        cell.compare_exchange(found.0, emptied.0, AcqRel, Relaxed).is_ok()
    }

    /// Claims the first pass that `can_run` accepts, among the hints at or after the cursor.
    #[inline(always)]
    pub fn claim<S: PassSlots<Word = W>>(
        &self,
        cursor: &mut RingCursor,
        slots: &S,
        worker: WorkerIndex,
        mut can_run: impl FnMut(WaitingPass) -> bool,
    ) -> Option<SlotClaim> {
        let head = self.head.load(Acquire);
        if cursor.at < head {
            *cursor = RingCursor { at: head, clear_from: head };
        }
        let mut claimed = None;
        // Walk at most two laps: one for the whole ring, and one for cells that other processes
        // empty meanwhile. The next call continues from the cursor.
        for _ in 0..2 * self.cells.len() {
            let at = cursor.at;
            let found = HintCell(self.cell(at).load(SeqCst));
            match found.status(self.lap(at)) {
                CellStatus::Open | CellStatus::Behind => break,
                CellStatus::Past => {}
                CellStatus::Hint => match self.take(found, slots, worker, &mut can_run) {
                    ClaimResult::Claimed(claim) => {
                        self.empty(at, found);
                        let ahead = HintCell(self.cell(at.wrapping_add(AHEAD)).load(Relaxed));
                        if ahead.slot() < slots.count() {
                            slots.prefetch(ahead.slot());
                        }
                        claimed = Some(claim);
                    }
                    ClaimResult::Stale => {
                        self.empty(at, found);
                    }
                    ClaimResult::Foreign => cursor.clear_from = at.wrapping_add(1),
                },
            }
            cursor.at = at.wrapping_add(1);
            if claimed.is_some() {
                break;
            }
        }
        if cursor.clear_from <= head {
            self.advance(self.head, head, cursor.at);
        } else {
            self.settle(head, cursor.at);
        }
        claimed
    }

    /// Advances the head past the cells that have been dequeued. Called by a worker that has
    /// skipped a hint. Without this call, the head would stay behind even after the skipped hint is
    /// gone. Once the lap counter wrapped around, the head would then appear to be ahead.
    #[cold]
    fn settle(self, head: u64, end: u64) {
        let is_past = |at: &u64| {
            let found = HintCell(self.cell(*at).load(Acquire));
            matches!(found.status(self.lap(*at)), CellStatus::Past)
        };
        let past = (head..end).take(2 * self.cells.len()).take_while(is_past).count();
        self.advance(self.head, head, head + past as u64);
    }

    #[inline(always)]
    fn take<S: PassSlots<Word = W>>(
        &self,
        hint: HintCell,
        slots: &S,
        worker: WorkerIndex,
        can_run: &mut impl FnMut(WaitingPass) -> bool,
    ) -> ClaimResult {
        let slot = hint.slot();
        if slot >= slots.count() {
            return ClaimResult::Stale;
        }
        // Pair `ready`: synchronizes with the store in `Board::publish`, which makes the call
        // visible.
        let word = SlotWord::from_bits(slots.word(slot).load(Acquire));
        if !hint.is_of(word) {
            return ClaimResult::Stale;
        }
        claim_slot(slots, slot, word, worker, can_run)
    }

    /// Removes and returns the first hint, if it is before position `end`. Used to make room in a
    /// full ring.
    pub(super) fn pop_before(&self, end: u64) -> Option<(u32, u64)> {
        let head = self.head.load(Acquire);
        let mut at = head;
        for _ in 0..=self.cells.len() {
            if end.wrapping_sub(at) as i64 <= 0 {
                return None;
            }
            let found = HintCell(self.cell(at).load(SeqCst));
            let popped = match found.status(self.lap(at)) {
                CellStatus::Open | CellStatus::Behind => return None,
                CellStatus::Past => false,
                CellStatus::Hint => self.empty(at, found),
            };
            at = at.wrapping_add(1);
            if popped {
                self.advance(self.head, head, at);
                return Some((found.slot(), found.0 >> SLOT_BITS & GENERATION_MASK));
            }
        }
        None
    }

    /// Returns the tail, which may lag slightly behind the next open position.
    pub(super) fn tail(&self) -> u64 {
        self.tail.load(Acquire)
    }

    /// Returns the number of cells.
    pub(super) fn cells(&self) -> usize {
        self.cells.len()
    }

    /// Calls `seen` with the slot and the low bits of the generation of every hint in the ring.
    pub(super) fn each_hint(&self, mut seen: impl FnMut(u32, u64)) {
        for cell in self.cells {
            let cell = HintCell(cell.load(Acquire));
            if cell.slot() < PASS_SLOTS_MAX {
                seen(cell.slot(), cell.0 >> SLOT_BITS & GENERATION_MASK);
            }
        }
    }
}

/// Encodes a hint as it is stored in a cell.
pub(super) fn hint_bits(lap: u64, slot: u32, generation: u64) -> u64 {
    HintCell::hint(lap, slot, generation).0
}

/// Returns the low bits of the generation, which a hint carries.
pub(super) fn hinted_generation(word: SlotWord) -> u64 {
    word.generation() & GENERATION_MASK
}

pub(super) enum ClaimResult {
    Claimed(SlotClaim),
    /// The pass is no longer waiting.
    Stale,
    /// The pass is waiting for another worker that can run it.
    Foreign,
}

/// Claims a slot that was observed as READY, if `can_run` accepts its pass.
#[inline(always)]
pub(super) fn claim_slot<S: PassSlots>(
    slots: &S,
    slot: u32,
    ready: SlotWord,
    worker: WorkerIndex,
    can_run: &mut impl FnMut(WaitingPass) -> bool,
) -> ClaimResult {
    // This read precedes the claim, but is valid if the claim succeeds, because each generation has
    // only one call.
    let call = super::frame::CallDescriptor::from_bits(slots.call(slot).load(Relaxed));
    if !can_run(WaitingPass { slot, word: ready, closure: call.closure }) {
        return ClaimResult::Foreign;
    }
    let Some(claimed) = ready.claimed(worker) else { return ClaimResult::Stale };
    let word = slots.word(slot);
    match word.compare_exchange(ready.bits(), claimed.bits(), AcqRel, Relaxed) {
        Ok(_) => ClaimResult::Claimed(SlotClaim { slot, word: claimed }),
        Err(_) => ClaimResult::Stale,
    }
}
