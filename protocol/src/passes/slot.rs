//! The state word of a slot, which determines who may access the slot and which transitions are
//! legal.
//!
//! The word is `state:4 | attempt:6 | alone:1 | spared:1 | worker:12 | generation:40`, with the
//! state in the highest bits. [`blame`](super::blame) explains `alone` and `spared`.
//!
//! ```text
//!            client: write, then store                worker w: compare-and-set
//!   FREE(g) ───────────────────────────▶ READY(g+1,a) ─────────────────────────▶ CLAIMED(g+1,a,w)
//!     ▲ ▲                                 │   ▲                                    │        │
//!     │ └── client: cancel, time-out ─────┘   └── w is dead: READY(g+1,a+1) ───────┤        │
//!     │        (compare-and-set)                  or, at the attempts' end, DONE ──┤        │
//!     │                                                                            ▼        │
//!     └──────────────── client: collects ───────────────────────────────────── DONE ◀───────┘
//!                                                                      w: store
//! ```
//!
//! The slot's bytes belong to the client in FREE and DONE, and to the worker in CLAIMED. Nobody
//! writes them in READY. CLAIMED(w) is revoked only by a process that has proof that worker w is
//! dead, so two processes never write the same bytes.

use super::bounds::PASS_WORKERS_MAX;
use super::ids::{ATTEMPT_BITS, GENERATION_BITS, WorkerIndex};

/// The upper limit on the attempts of a pass, set by the size of the counter in the slot's state
/// word.
pub const PASS_ATTEMPTS_MAX: u8 = 63;

pub(super) const WORKER_BITS: u32 = 12;
const SPARED: u64 = 1 << (GENERATION_BITS + WORKER_BITS);
const ALONE: u64 = SPARED << 1;
const ATTEMPT_SHIFT: u32 = GENERATION_BITS + WORKER_BITS + 2;
const STATE_SHIFT: u32 = ATTEMPT_SHIFT + ATTEMPT_BITS;
const ATTEMPT: u64 = (ATTEMPT_MAX as u64) << ATTEMPT_SHIFT;

/// The bits that describe the pass itself. They are kept when the state or the worker changes.
const PASS: u64 = ATTEMPT | ALONE | SPARED | GENERATION_MASK;

/// The mask of the generation. At a million passes per second, a slot's generation wraps around
/// after twelve days, and so do the fencing tokens of its passes.
pub const GENERATION_MASK: u64 = (1 << GENERATION_BITS) - 1;

/// The highest attempt number, counted from zero.
pub const ATTEMPT_MAX: u8 = (1 << ATTEMPT_BITS) - 1;

const _: () = assert!(STATE_SHIFT + 4 == 64);
const _: () = assert!(PASS_WORKERS_MAX <= 1 << WORKER_BITS, "a word names its worker");
const _: () = assert!(PASS_ATTEMPTS_MAX == ATTEMPT_MAX, "a word counts its attempts");

/// The state of a slot, which determines its owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotState {
    /// The slot is empty and belongs to the client.
    Free,
    /// A call waits for a worker.
    Ready,
    /// A worker runs the call.
    Claimed,
    /// A reply waits for the client.
    Done,
}

/// The state word of a slot.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct SlotWord(u64);

impl SlotWord {
    /// The word of a slot that was never used, which is all zeros.
    pub const UNUSED: Self = Self(0);

    /// Creates a word from its raw bits.
    #[inline(always)]
    pub const fn from_bits(bits: u64) -> Self {
        Self(bits)
    }

    /// Returns the raw bits.
    #[inline(always)]
    pub const fn bits(self) -> u64 {
        self.0
    }

    /// Returns the state, or `None` if the state bits are invalid.
    #[inline]
    pub const fn state(self) -> Option<SlotState> {
        match self.0 >> STATE_SHIFT {
            0 => Some(SlotState::Free),
            1 => Some(SlotState::Ready),
            2 => Some(SlotState::Claimed),
            3 => Some(SlotState::Done),
            _ => None,
        }
    }

    /// Returns whether the slot holds a call that waits for a worker.
    #[inline(always)]
    pub const fn is_ready(self) -> bool {
        self.0 >> STATE_SHIFT == SlotState::Ready as u64
    }

    /// Returns whether the slot holds a reply that waits for the client.
    #[inline(always)]
    pub const fn is_done(self) -> bool {
        self.0 >> STATE_SHIFT == SlotState::Done as u64
    }

    /// Returns the number of the current or upcoming attempt, counted from 0.
    #[inline(always)]
    pub const fn attempt(self) -> u8 {
        (self.0 >> ATTEMPT_SHIFT) as u8 & ATTEMPT_MAX
    }

    /// Returns the worker that runs or ran the pass. Valid only in CLAIMED and DONE.
    #[inline(always)]
    pub const fn worker(self) -> WorkerIndex {
        WorkerIndex((self.0 >> GENERATION_BITS) as u16 & ((1 << WORKER_BITS) - 1))
    }

    /// Returns how many times the slot has been used, modulo 2^40.
    #[inline(always)]
    pub const fn generation(self) -> u64 {
        self.0 & GENERATION_MASK
    }

    /// Returns `true` if the pass must run alone in its process: it is a retry, or its client
    /// requested that.
    #[inline(always)]
    pub const fn runs_alone(self) -> bool {
        self.0 & (ATTEMPT | ALONE) != 0
    }

    /// Sets the flag in a FREE state word that makes the slot's next pass run alone from its first
    /// attempt.
    pub const fn alone(self) -> Self {
        Self(self.0 | ALONE)
    }

    /// Records that one attempt does not count against the pass's limit.
    pub const fn spared(self) -> Self {
        Self(self.0 | SPARED)
    }

    /// Returns the number of attempts that count against the pass's limit, including this one.
    pub const fn charged(self) -> u8 {
        self.attempt() + (self.0 & SPARED == 0) as u8
    }

    #[inline(always)]
    const fn with(state: SlotState, worker: u16, pass: u64) -> Self {
        Self((state as u64) << STATE_SHIFT | (worker as u64) << GENERATION_BITS | pass)
    }

    /// Transitions from FREE to READY in a new generation, after the client has written a call.
    #[inline(always)]
    pub const fn ready(self) -> Option<Self> {
        match self.state() {
            Some(SlotState::Free) => {
                Some(Self::with(SlotState::Ready, 0, (self.0 + 1) & (GENERATION_MASK | ALONE)))
            }
            _ => None,
        }
    }

    /// Transitions from READY to CLAIMED by `worker`.
    #[inline(always)]
    pub const fn claimed(self, worker: WorkerIndex) -> Option<Self> {
        if !self.is_ready() || worker.0 >> WORKER_BITS != 0 {
            return None;
        }
        Some(Self::with(SlotState::Claimed, worker.0, self.0 & PASS))
    }

    /// Transitions from CLAIMED to DONE, after the reply has been written. The worker normally
    /// writes the reply. Recovery writes it if the worker died on the last attempt.
    #[inline(always)]
    pub const fn done(self) -> Option<Self> {
        match self.state() {
            Some(SlotState::Claimed) => {
                Some(Self::with(SlotState::Done, self.worker().0, self.0 & PASS))
            }
            _ => None,
        }
    }

    /// Transitions from CLAIMED to READY for the next attempt. The caller must have proof that the
    /// worker is dead. Returns `None` if the attempt counter is exhausted.
    pub const fn requeued(self) -> Option<Self> {
        match self.state() {
            Some(SlotState::Claimed) if self.attempt() < ATTEMPT_MAX => {
                Some(Self::with(SlotState::Ready, 0, (self.0 & PASS) + (1 << ATTEMPT_SHIFT)))
            }
            _ => None,
        }
    }

    /// Transitions to FREE, from DONE when the client collects the reply, or from READY when it
    /// withdraws the call.
    #[inline(always)]
    pub const fn freed(self) -> Option<Self> {
        match self.state() {
            Some(SlotState::Done | SlotState::Ready) => {
                Some(Self::with(SlotState::Free, 0, self.generation()))
            }
            _ => None,
        }
    }
}

impl std::fmt::Debug for SlotWord {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (generation, attempt) = (self.generation(), self.attempt());
        match self.state() {
            Some(SlotState::Free) => write!(f, "FREE({generation})"),
            Some(SlotState::Ready) => write!(f, "READY({generation}, {attempt})"),
            Some(SlotState::Claimed) => {
                write!(f, "CLAIMED({generation}, {attempt}, by {})", self.worker().0)
            }
            Some(SlotState::Done) => {
                write!(f, "DONE({generation}, {attempt}, by {})", self.worker().0)
            }
            None => write!(f, "INVALID({:#x})", self.0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const W: WorkerIndex = WorkerIndex(77);

    #[test]
    fn slot_cycles_through_ready_claimed_done_and_free() {
        let free = SlotWord::UNUSED;
        let ready = free.ready().unwrap();
        assert_eq!(ready.bits(), 1 << 60 | 1);
        let claimed = ready.claimed(W).unwrap();
        assert_eq!(claimed.bits(), 2 << 60 | 77 << 40 | 1);
        let done = claimed.done().unwrap();
        assert_eq!(done.bits(), 3 << 60 | 77 << 40 | 1);
        let free = done.freed().unwrap();
        assert_eq!(free.bits(), 1);
        assert_eq!(format!("{ready:?} {claimed:?}"), "READY(1, 0) CLAIMED(1, 0, by 77)");
    }

    #[test]
    fn requeueing_a_claimed_pass_makes_it_ready_with_the_next_attempt_number() {
        let claimed = SlotWord::UNUSED.ready().unwrap().claimed(W).unwrap();
        let again = claimed.requeued().unwrap();
        assert_eq!(format!("{again:?}"), "READY(1, 1)");
        assert_eq!(again.claimed(W).unwrap().attempt(), 1);
    }

    #[test]
    fn requeue_fails_at_maximum_attempt() {
        let mut word = SlotWord::UNUSED.ready().unwrap().claimed(W).unwrap();
        for _ in 0..ATTEMPT_MAX {
            word = word.requeued().unwrap().claimed(W).unwrap();
        }
        assert_eq!(word.attempt(), ATTEMPT_MAX);
        assert_eq!(word.requeued(), None);
        assert!(word.done().is_some());
    }

    #[test]
    fn generation_wraps_without_changing_other_fields() {
        let last = SlotWord::from_bits(GENERATION_MASK);
        assert_eq!(last.ready().unwrap().bits(), 1 << 60);
    }

    #[test]
    fn worker_with_an_out_of_range_index_cannot_claim_a_slot() {
        let ready = SlotWord::UNUSED.ready().unwrap();
        assert_eq!(ready.claimed(WorkerIndex(1 << WORKER_BITS)), None);
        assert!(ready.claimed(WorkerIndex((1 << WORKER_BITS) - 1)).is_some());
    }

    proptest! {
        /// Every word allows exactly the transitions of its state. Only FREE to READY changes the
        /// generation.
        #[test]
        fn each_state_allows_only_its_legal_transitions(bits: u64, worker in 0u16..1 << WORKER_BITS) {
            let word = SlotWord::from_bits(bits);
            let legal = [
                word.ready().is_some(),
                word.claimed(WorkerIndex(worker)).is_some(),
                word.done().is_some(),
                word.requeued().is_some(),
                word.freed().is_some(),
            ];
            let tries_left = word.attempt() < ATTEMPT_MAX;
            prop_assert_eq!(legal, match word.state() {
                Some(SlotState::Free) => [true, false, false, false, false],
                Some(SlotState::Ready) => [false, true, false, false, true],
                Some(SlotState::Claimed) => [false, false, true, tries_left, false],
                Some(SlotState::Done) => [false, false, false, false, true],
                None => [false; 5],
            });
            let kept = [word.claimed(WorkerIndex(worker)), word.done(), word.requeued(), word.freed()];
            for next in kept.into_iter().flatten() {
                prop_assert_eq!(next.generation(), word.generation());
                prop_assert!(next.state().is_some());
            }
            if let Some(next) = word.ready() {
                prop_assert_eq!(next.generation(), word.generation().wrapping_add(1) & GENERATION_MASK);
            }
        }
    }
}
