//! The board: all slots, their hint rings and the set of sleeping workers. It defines the order of
//! the steps that submit, claim, finish and collect a pass.
//!
//! The path of a pass is inlined and its state fits in registers, because loading structures from
//! the stack would cost more than all the atomic instructions together. That is why [`Board`] is a
//! single pointer.
//!
//! A worker that finds a ready slot in its scan before sleeping tries the rings first. The scan may
//! have gone past the slot of an earlier pass just before that pass was submitted, and the later
//! pass must not overtake it.
//!
//! A process can be killed after any step:
//!
//! | killed after | state left behind | recovery |
//! |---|---|---|
//! | writing the call | FREE | nothing was accepted; the next owner of the range reuses the slot |
//! | setting READY | no hint | a worker's scan before it sleeps and at each timeout, or a new hint from the watchdog |
//! | adding the hint | the tail lags, and no worker was woken | the next enqueue advances the tail; a sleeping worker times out |
//! | removing a hint from a full ring | a pass without a hint, and others out of order | as after setting READY |
//! | clearing a sleeper's bit | the worker is not woken | the worker times out |
//! | setting CLAIMED | a stale hint | the next worker empties the cell; [`Board::recover`] requeues the slot |
//! | emptying the cell | the head lags | the next worker advances the head |
//! | writing the reply | CLAIMED | [`Board::recover`] requeues the slot; the next attempt overwrites the reply |
//! | setting DONE | the client was not notified | [`Board::recover`] notifies it; the client also checks at each timeout |
//! | notifying the client | the client was not woken | the client times out |
//! | collecting | DONE or FREE | the next client of that name adopts the reply, or the reply expires |
//! | cancelling a call | a stale hint | the next worker, or a process that needs the room, empties the cell |
//! | requeuing in `recover` | READY without a hint | as after setting READY |
//! | any other step of `recover` | recovery is incomplete | the next holder of the worker's lock repeats the recovery |

use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release, SeqCst};

use super::atomic::AtomicWord;
use super::blame::{Death, Verdict, verdict};
use super::frame::{Call, Status};
use super::ids::{ClosureId, PassId, Priority, WorkerIndex};
use super::layout::WORD_SLOTS;
use super::ring::{Claim, Cursor, HintRing, Slots, Taken, Waiting, claim_slot, hinted_generation};
use super::slot::{SlotState, SlotWord};

/// At every such claim a worker looks at low priority first, so that it is late and not never.
pub const LOW_TURN: u32 = 8;

/// Slots, rings, sleepers.
pub trait Memory: Slots {
    /// The hints of a priority.
    fn hints(&self, priority: Priority) -> HintRing<'_, Self::Word>;
    /// A bit for each worker that sleeps.
    fn sleepers(&self) -> &[Self::Word];
}

/// The rules, over a [`Memory`].
#[derive(Debug)]
pub struct Board<'m, S> {
    /// What they are applied to.
    pub memory: &'m S,
}

impl<S> Clone for Board<'_, S> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<S> Copy for Board<'_, S> {}

/// How far one worker has looked in each ring, and whose turn it is.
#[derive(Clone, Debug, Default)]
pub struct Walker {
    cursors: [Cursor; 2],
    turn: u32,
}

impl Walker {
    /// Looks at everything again: the worker can run more than before.
    pub fn rewind(&mut self) {
        self.cursors = Default::default();
    }
}

/// What [`Board::recover`] did.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovered {
    /// Passes that will be run again.
    pub requeued: Vec<PassId>,
    /// Passes that have no attempt left, excluding those that finished as interrupted.
    pub poisoned: Vec<PassId>,
    /// Replies whose client was perhaps not told.
    pub announced: u32,
}

impl<S: Memory> Board<'_, S> {
    /// Makes a free slot ready, after its owner has written a call into it, and leaves a hint. Then
    /// [`Board::take_sleeper`].
    ///
    /// `near` is where the client's last hint in this ring went, as this returned it; 0 does too.
    /// `None` if the slot is not free.
    #[inline(always)]
    pub fn publish(&self, slot: u32, free: SlotWord, priority: Priority, near: u64) -> Option<u64> {
        let ready = free.ready()?;
        // Pair `ready` with the loads in `HintRing::take` and `scan`.
        self.memory.word(slot).store(ready.bits(), Release);
        Some(self.hint(slot, ready, priority, near))
    }

    #[inline(always)]
    fn hint(&self, slot: u32, ready: SlotWord, priority: Priority, near: u64) -> u64 {
        let ring = self.memory.hints(priority);
        match ring.enqueue(near, slot, ready.generation()) {
            Some(next) => {
                // A pass in the first slot of a word may be alone: its worker would take the line back before it is used.
                if !slot.is_multiple_of(WORD_SLOTS) {
                    ring.expect_line(self.memory, next);
                }
                next
            }
            None => self.hint_into_full_ring(slot, ready, priority),
        }
    }

    /// Turns the ring once. Hints of passes that were taken back make room; those that are good, and
    /// stand in the way because no worker there can run them, go to the tail in the order in which
    /// they stood. A ring has two cells for a slot, so a turn is paid for by the half of a ring that
    /// it frees.
    #[cold]
    fn hint_into_full_ring(self, slot: u32, ready: SlotWord, priority: Priority) -> u64 {
        let ring = self.memory.hints(priority);
        let end = ring.tail();
        for _ in 0..ring.cells() {
            let Some((other, generation)) = ring.pop_before(end) else { break };
            if self.waits(other, generation) && ring.enqueue(0, other, generation).is_none() {
                self.show(other);
            }
        }
        match ring.enqueue(0, slot, ready.generation()) {
            Some(next) => next,
            None => {
                self.show(slot);
                0
            }
        }
    }

    fn waits(&self, slot: u32, generation: u64) -> bool {
        slot < self.memory.count() && {
            let word = SlotWord::from_bits(self.memory.word(slot).load(Acquire));
            word.is_ready() && hinted_generation(word) == generation
        }
    }

    /// Without a hint, a worker about to sleep must see the slot's word itself.
    fn show(&self, slot: u32) {
        // In the total order: `sleepers`.
        self.memory.word(slot).fetch_or(0, SeqCst);
    }

    /// A sleeping worker that may be woken for a pass, no longer marked as asleep. Called after
    /// [`Board::publish`]; the caller that gets a worker wakes it.
    #[inline(always)]
    pub fn take_sleeper(&self, can_run: impl Fn(WorkerIndex) -> bool) -> Option<WorkerIndex> {
        S::Word::order_after_write();
        // In the total order: `sleepers`. A worker that marked itself before this load is seen; one that
        // does later sees the hint.
        let is_any = self.memory.sleepers().iter().any(|word| word.load(SeqCst) != 0);
        is_any.then(|| self.take_of_sleepers(can_run))?
    }

    #[cold]
    fn take_of_sleepers(self, can_run: impl Fn(WorkerIndex) -> bool) -> Option<WorkerIndex> {
        for (index, word) in self.memory.sleepers().iter().enumerate() {
            let mut asleep = word.load(SeqCst);
            while asleep != 0 {
                let bit = asleep.trailing_zeros();
                let worker = WorkerIndex((index as u32 * 64 + bit) as u16);
                if can_run(worker) && word.fetch_and(!(1 << bit), AcqRel) & 1 << bit != 0 {
                    return Some(worker);
                }
                asleep &= asleep - 1;
            }
        }
        None
    }

    /// Marks this worker as asleep. It must look for work once more before it waits.
    #[inline(always)]
    pub fn fall_asleep(&self, worker: WorkerIndex) {
        if let Some(word) = self.memory.sleepers().get(usize::from(worker.0) / 64) {
            // In the total order: `sleepers`.
            word.fetch_or(1 << (worker.0 % 64), SeqCst);
            S::Word::order_after_write();
        }
    }

    /// Marks this worker as awake. False if it was already: somebody wakes it for a pass. A worker
    /// that found another one before it waited must then pass that on, with [`Board::take_sleeper`],
    /// or the pass waits behind its own while others sleep.
    #[inline(always)]
    pub fn wake_up(&self, worker: WorkerIndex) -> bool {
        let Some(word) = self.memory.sleepers().get(usize::from(worker.0) / 64) else {
            return false;
        };
        let bit = 1 << (worker.0 % 64);
        word.fetch_and(!bit, AcqRel) & bit != 0
    }

    /// Claims the next hinted pass that the worker can run.
    #[inline(always)]
    pub fn claim(
        &self,
        walker: &mut Walker,
        worker: WorkerIndex,
        can_run: impl Fn(ClosureId) -> bool + Copy,
    ) -> Option<Claim> {
        self.claim_if(walker, worker, move |pass| can_run(pass.closure))
    }

    /// Claims the next hinted pass that `accepts` returns `true` for. The walker does not return to
    /// a pass that it skipped until it is [rewound](Walker::rewind).
    #[inline(always)]
    pub fn claim_if(
        &self,
        walker: &mut Walker,
        worker: WorkerIndex,
        accepts: impl Fn(Waiting) -> bool + Copy,
    ) -> Option<Claim> {
        let is_low_turn = walker.turn == LOW_TURN - 1;
        for is_low in [is_low_turn, !is_low_turn] {
            let priority = if is_low { Priority::Low } else { Priority::High };
            let (ring, cursor) =
                (self.memory.hints(priority), &mut walker.cursors[priority as usize]);
            if let Some(claim) = ring.claim(cursor, self.memory, worker, accepts) {
                walker.turn = (walker.turn + 1) % LOW_TURN;
                return Some(claim);
            }
        }
        None
    }

    /// Claims a pass that the worker can run, if one waits among these slots, hinted or not. A hinted
    /// one comes first, from whichever slot: the scan may have passed its slot before it was
    /// submitted, and have seen a later one.
    pub fn scan(
        &self,
        slots: std::ops::Range<u32>,
        walker: &mut Walker,
        worker: WorkerIndex,
        can_run: impl Fn(ClosureId) -> bool + Copy,
    ) -> Option<Claim> {
        self.scan_if(slots, walker, worker, move |pass| can_run(pass.closure))
    }

    /// Scans like [`Board::scan`], for a pass that `accepts` returns `true` for.
    pub fn scan_if(
        &self,
        slots: std::ops::Range<u32>,
        walker: &mut Walker,
        worker: WorkerIndex,
        mut accepts: impl Fn(Waiting) -> bool + Copy,
    ) -> Option<Claim> {
        for slot in slots.start..slots.end.min(self.memory.count()) {
            // Pair `ready`; in the total order with `sleepers`.
            let word = SlotWord::from_bits(self.memory.word(slot).load(SeqCst));
            let closure = || Call::from_bits(self.memory.call(slot).load(Relaxed)).closure;
            if !word.is_ready() || !accepts(Waiting { slot, word, closure: closure() }) {
                continue;
            }
            let hinted = self.claim_if(walker, worker, accepts);
            if hinted.is_some() {
                return hinted;
            }
            if let Taken::Claimed(claim) = claim_slot(self.memory, slot, word, worker, &mut accepts)
            {
                return Some(claim);
            }
        }
        None
    }

    /// The worker has written its reply: the slot is its client's again. False if the claim was no
    /// longer the worker's, which means that it was taken for dead.
    #[inline(always)]
    pub fn complete(&self, claim: Claim) -> bool {
        let Some(done) = claim.word.done() else { return false };
        let word = self.memory.word(claim.slot);
        // No compare-and-set: while its worker lives, nobody else writes a word that is claimed.
        let is_own = word.load(Relaxed) == claim.word.bits();
        if is_own {
            // Pair `done` with the load in `Board::done`: the reply is in the slot.
            word.store(done.bits(), Release);
        }
        is_own
    }

    /// Tells the client that these slots of one word of its range may be done. True if it sleeps,
    /// and is to be woken.
    #[inline(always)]
    pub fn announce(&self, completions: &S::Word, bits: u64, sleeping: &S::Word) -> bool {
        // Pair `announced` with `gather`; in the total order: `completions`.
        completions.fetch_or(bits, SeqCst);
        S::Word::order_after_write();
        sleeping.load(SeqCst) != 0
    }

    /// Marks a client as asleep. It must look at its completions once more before it waits.
    #[inline(always)]
    pub fn client_falls_asleep(&self, sleeping: &S::Word) {
        // In the total order: `completions`.
        sleeping.swap(1, SeqCst);
        S::Word::order_after_write();
    }

    /// The slot's word if its pass is done.
    #[inline(always)]
    pub fn done(&self, slot: u32) -> Option<SlotWord> {
        // Pair `done`.
        let word = SlotWord::from_bits(self.memory.word(slot).load(Acquire));
        word.is_done().then_some(word)
    }

    /// The client has read the reply: the slot is free. The word it has now.
    #[inline(always)]
    pub fn collect(&self, slot: u32, done: SlotWord) -> Option<SlotWord> {
        let free = done.freed()?;
        // Only its client writes a word that is done.
        self.memory.word(slot).store(free.bits(), Release);
        Some(free)
    }

    /// Takes a call back that no worker has claimed. The word it has now; `None` if it is too late.
    pub fn take_back(&self, slot: u32, ready: SlotWord) -> Option<SlotWord> {
        if !ready.is_ready() {
            return None;
        }
        let free = ready.freed()?;
        let word = self.memory.word(slot);
        word.compare_exchange(ready.bits(), free.bits(), AcqRel, Relaxed).ok()?;
        Some(free)
    }

    /// Iterates over the workers that have claimed a slot.
    pub fn claimants(&self) -> impl Iterator<Item = WorkerIndex> {
        (0..self.memory.count())
            .map(|slot| SlotWord::from_bits(self.memory.word(slot).load(Acquire)))
            .filter(|word| word.state() == Some(SlotState::Claimed))
            .map(SlotWord::worker)
    }

    /// Takes from a dead worker what it had claimed. Only for who holds the worker's lock.
    ///
    /// `poison` writes the reply of a pass whose attempts are over; `announce` tells the client of a
    /// slot that is done. May be stopped anywhere and done again; a pass that was made ready and not
    /// hinted when it was stopped is left to [`Board::rehint`].
    pub fn recover(
        &self,
        dead: WorkerIndex,
        death: Death,
        mut poison: impl FnMut(u32, Status),
        mut announce: impl FnMut(u32),
    ) -> Recovered {
        self.wake_up(dead);
        let mut recovered = Recovered::default();
        for slot in 0..self.memory.count() {
            let found = SlotWord::from_bits(self.memory.word(slot).load(Acquire));
            if found.worker() != dead {
                continue;
            }
            let pass = PassId { slot, generation: found.generation() };
            match found.state() {
                Some(SlotState::Claimed) => {
                    let call = Call::from_bits(self.memory.call(slot).load(Relaxed));
                    match verdict(found, call.attempts, death) {
                        Verdict::Retry(ready) => {
                            if self.replace(slot, found, ready) {
                                self.hint(slot, ready, call.priority, 0);
                                recovered.requeued.push(pass);
                            }
                        }
                        Verdict::GiveUp(status) => {
                            poison(slot, status);
                            if found.done().is_some_and(|done| self.replace(slot, found, done)) {
                                announce(slot);
                                if status != Status::Interrupted {
                                    recovered.poisoned.push(pass);
                                }
                            }
                        }
                    }
                }
                Some(SlotState::Done) => {
                    announce(slot);
                    recovered.announced += 1;
                }
                _ => {}
            }
        }
        recovered
    }

    fn replace(&self, slot: u32, found: SlotWord, next: SlotWord) -> bool {
        let word = self.memory.word(slot);
        word.compare_exchange(found.bits(), next.bits(), AcqRel, Relaxed).is_ok()
    }

    /// Leaves a hint for every pass among these slots that waits without one: its client was killed
    /// before it left one, or there was no room. How many there were. A hint that a worker found to be
    /// stale before the pass was requeued, and is about to drop, counts as one: the next rehint sees
    /// to that pass.
    pub fn rehint(&self, slots: impl IntoIterator<Item = u32>) -> u32 {
        let mut waiting: Vec<(u32, SlotWord)> = slots
            .into_iter()
            .filter(|slot| *slot < self.memory.count())
            .map(|slot| (slot, SlotWord::from_bits(self.memory.word(slot).load(Acquire))))
            .filter(|(_, word)| word.is_ready())
            .collect();
        if waiting.is_empty() {
            return 0;
        }
        let mut hinted = std::collections::HashSet::new();
        for priority in [Priority::High, Priority::Low] {
            self.memory.hints(priority).each_hint(|slot, generation| {
                hinted.insert((slot, generation));
            });
        }
        waiting.retain(|(slot, word)| !hinted.contains(&(*slot, hinted_generation(*word))));
        let mut rehinted = 0;
        for (slot, word) in waiting {
            if self.memory.word(slot).load(Acquire) == word.bits() {
                let call = Call::from_bits(self.memory.call(slot).load(Relaxed));
                self.hint(slot, word, call.priority, 0);
                rehinted += 1;
            }
        }
        rehinted
    }
}
