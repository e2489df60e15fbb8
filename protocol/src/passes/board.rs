//! The board: all slots, the set of sleeping workers, and the hint rings, whose entries (hints)
//! tell workers which slots are ready. It defines the order of the steps that submit, claim, finish
//! and collect a pass.
//!
//! The code that runs for every pass is inlined, and its state fits in registers, because loading
//! structures from the stack would cost more than all the atomic instructions together. That is why
//! [`Board`] is a single pointer.
//!
//! Before a worker sleeps, it scans all slots. If it finds a ready slot, it checks the hint rings
//! again before claiming that slot. The scan may have just missed an earlier pass, and that earlier
//! pass must run first.
//!
//! A process can be killed after any step:
//!
//! | killed after | state left behind | recovery |
//! |---|---|---|
//! | writing the call | FREE | nothing was accepted; the next owner of the range reuses the slot |
//! | setting READY | the pass has no hint | workers scan the slots before sleeping and at each timeout; the watchdog also adds the hint |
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
use super::blame::{RetryDecision, WorkerDeath, verdict};
use super::frame::{CallDescriptor, ReplyStatus};
use super::ids::{ClosureId, PassId, Priority, WorkerIndex};
use super::layout::WORD_SLOTS;
use super::ring::{
    ClaimResult, HintRing, PassSlots, RingCursor, SlotClaim, WaitingPass, claim_slot,
    hinted_generation,
};
use super::slot::{SlotState, SlotWord};

/// A worker checks the low-priority hint ring first once in this many claims, so that low-priority
/// passes do not starve.
pub const LOW_PRIORITY_EVERY: u32 = 8;

/// The shared state of a board: slots, hint rings and the bitmap of sleeping workers.
pub trait Memory: PassSlots {
    /// Returns the hint ring for `priority`.
    fn hints(&self, priority: Priority) -> HintRing<'_, Self::Word>;
    /// Returns the bitmap of sleeping workers.
    fn sleepers(&self) -> &[Self::Word];
}

/// The operations that submit, claim, complete and recover passes in a [`Memory`].
#[derive(Debug)]
pub struct Board<'m, S> {
    /// The memory to operate on.
    pub memory: &'m S,
}

impl<S> Clone for Board<'_, S> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<S> Copy for Board<'_, S> {}

/// One worker's cursors into the hint rings, and the count of claims that determines when low
/// priority goes first.
#[derive(Clone, Debug, Default)]
pub struct Walker {
    cursors: [RingCursor; 2],
    rotation: u32,
}

impl Walker {
    /// Resets the cursors, so that skipped passes are reconsidered. Call this when the worker
    /// becomes able to run passes that it could not run before.
    pub fn rewind(&mut self) {
        self.cursors = Default::default();
    }
}

/// The result of [`Board::recover`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovered {
    /// Passes that will be run again.
    pub requeued: Vec<PassId>,
    /// Passes that have no attempt left, excluding those that finished as interrupted.
    pub poisoned: Vec<PassId>,
    /// The number of replies announced again, because their client may not have been notified.
    pub announced: u32,
}

impl<S: Memory> Board<'_, S> {
    /// Marks a FREE slot as READY and adds a hint for it. The owner must have written the call, and
    /// must call [`Board::take_sleeper`] next.
    ///
    /// Returns the ring position to use as `near` when this client next publishes a pass of the
    /// same priority, or `None` if the slot is not free. A `near` of 0 is always valid.
    #[inline(always)]
    pub fn publish(&self, slot: u32, free: SlotWord, priority: Priority, near: u64) -> Option<u64> {
        let ready = free.ready()?;
        // Pair `ready`: synchronizes with the loads in `HintRing::take` and `scan`.
        self.memory.word(slot).store(ready.bits(), Release);
        Some(self.hint(slot, ready, priority, near))
    }

    #[inline(always)]
    fn hint(&self, slot: u32, ready: SlotWord, priority: Priority, near: u64) -> u64 {
        let ring = self.memory.hints(priority);
        match ring.enqueue(near, slot, ready.generation()) {
            Some(next) => {
                // Skip the prefetch for the first slot of a bitmap word. That slot's pass may be
                // the only one in flight, and the worker would then take the prefetched cache line
                // back before the client uses it.
                if !slot.is_multiple_of(WORD_SLOTS) {
                    ring.prefetch_ahead(self.memory, next);
                }
                next
            }
            None => self.hint_into_full_ring(slot, ready, priority),
        }
    }

    /// Makes room in a full hint ring by removing every hint and adding the valid ones again. Then
    /// adds the new hint.
    ///
    /// Hints of cancelled passes are dropped. Valid hints move to the tail in their original order.
    /// (They are still in the ring because no worker can run their passes.) The ring has two cells
    /// per slot, so at least half of it becomes free, which amortizes the cost.
    #[cold]
    fn hint_into_full_ring(self, slot: u32, ready: SlotWord, priority: Priority) -> u64 {
        let ring = self.memory.hints(priority);
        let end = ring.tail();
        for _ in 0..ring.cells() {
            let Some((other, generation)) = ring.pop_before(end) else { break };
            if self.waits(other, generation) && ring.enqueue(0, other, generation).is_none() {
                self.publish_unhinted(other);
            }
        }
        match ring.enqueue(0, slot, ready.generation()) {
            Some(next) => next,
            None => {
                self.publish_unhinted(slot);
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

    /// Ensures that a worker which is about to sleep sees this slot as READY, even though the slot
    /// has no hint.
    fn publish_unhinted(&self, slot: u32) {
        // Part of the `sleepers` total order (`SeqCst`).
        self.memory.word(slot).fetch_or(0, SeqCst);
    }

    /// Picks a sleeping worker that can run a pass, and clears its sleep bit. Call this after
    /// [`Board::publish`], and wake the returned worker.
    #[inline(always)]
    pub fn take_sleeper(&self, can_run: impl Fn(WorkerIndex) -> bool) -> Option<WorkerIndex> {
        S::Word::order_after_write();
        // Part of the `sleepers` total order (`SeqCst`): either this load sees a worker's sleep
        // bit, or that worker sees the hint.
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
            // Part of the `sleepers` total order (`SeqCst`).
            word.fetch_or(1 << (worker.0 % 64), SeqCst);
            S::Word::order_after_write();
        }
    }

    /// Marks this worker as awake. Returns `false` if another thread has already marked the worker
    /// as awake, because that thread has a pass for it.
    ///
    /// If the worker has claimed a different pass meanwhile, it must forward that wake-up with
    /// [`Board::take_sleeper`]. Otherwise the new pass would wait while other workers sleep.
    #[inline(always)]
    pub fn wake_up(&self, worker: WorkerIndex) -> bool {
        let Some(word) = self.memory.sleepers().get(usize::from(worker.0) / 64) else {
            return false;
        };
        let bit = 1 << (worker.0 % 64);
        word.fetch_and(!bit, AcqRel) & bit != 0
    }

    /// Claims the next pass in the hint rings that the worker can run.
    #[inline(always)]
    pub fn claim(
        &self,
        walker: &mut Walker,
        worker: WorkerIndex,
        can_run: impl Fn(ClosureId) -> bool + Copy,
    ) -> Option<SlotClaim> {
        self.claim_if(walker, worker, move |pass| can_run(pass.closure))
    }

    /// Claims the next pass in the hint rings for which `accepts` returns `true`. The walker does
    /// not return to a pass that it skipped until it is [rewound](Walker::rewind).
    #[inline(always)]
    pub fn claim_if(
        &self,
        walker: &mut Walker,
        worker: WorkerIndex,
        accepts: impl Fn(WaitingPass) -> bool + Copy,
    ) -> Option<SlotClaim> {
        let is_low_first = walker.rotation == LOW_PRIORITY_EVERY - 1;
        for is_low in [is_low_first, !is_low_first] {
            let priority = if is_low { Priority::Low } else { Priority::High };
            let (ring, cursor) =
                (self.memory.hints(priority), &mut walker.cursors[priority as usize]);
            if let Some(claim) = ring.claim(cursor, self.memory, worker, accepts) {
                walker.rotation = (walker.rotation + 1) % LOW_PRIORITY_EVERY;
                return Some(claim);
            }
        }
        None
    }

    /// Scans `slots` and claims a pass that the worker can run, even one without a hint.
    ///
    /// A pass in the hint rings takes precedence, whatever its slot, because the scan may have just
    /// missed that pass and found a later one.
    pub fn scan(
        &self,
        slots: std::ops::Range<u32>,
        walker: &mut Walker,
        worker: WorkerIndex,
        can_run: impl Fn(ClosureId) -> bool + Copy,
    ) -> Option<SlotClaim> {
        self.scan_if(slots, walker, worker, move |pass| can_run(pass.closure))
    }

    /// Scans like [`Board::scan`], and claims a pass for which `accepts` returns `true`.
    pub fn scan_if(
        &self,
        slots: std::ops::Range<u32>,
        walker: &mut Walker,
        worker: WorkerIndex,
        mut accepts: impl Fn(WaitingPass) -> bool + Copy,
    ) -> Option<SlotClaim> {
        for slot in slots.start..slots.end.min(self.memory.count()) {
            // Acquire side of pair `ready`, and part of the `sleepers` total order.
            let word = SlotWord::from_bits(self.memory.word(slot).load(SeqCst));
            let closure =
                || CallDescriptor::from_bits(self.memory.call(slot).load(Relaxed)).closure;
            if !word.is_ready() || !accepts(WaitingPass { slot, word, closure: closure() }) {
                continue;
            }
            let hinted = self.claim_if(walker, worker, accepts);
            if hinted.is_some() {
                return hinted;
            }
            if let ClaimResult::Claimed(claim) =
                claim_slot(self.memory, slot, word, worker, &mut accepts)
            {
                return Some(claim);
            }
        }
        None
    }

    /// Marks a slot as DONE after its reply is written, which returns it to its client. Returns
    /// `false` if the worker has lost the claim because it was considered dead.
    #[inline(always)]
    pub fn complete(&self, claim: SlotClaim) -> bool {
        let Some(done) = claim.word.done() else { return false };
        let word = self.memory.word(claim.slot);
        // No compare-and-set is needed, because only the worker writes a CLAIMED word while it is
        // alive.
        let is_own = word.load(Relaxed) == claim.word.bits();
        if is_own {
            // Pair `done`: publishes the reply to the load in `Board::done`.
            word.store(done.bits(), Release);
        }
        is_own
    }

    /// Sets `bits` in one of a client's completion words. Returns `true` if the client is asleep
    /// and must be woken.
    #[inline(always)]
    pub fn announce(&self, completions: &S::Word, bits: u64, sleeping: &S::Word) -> bool {
        // Pair `announced`: synchronizes with `take_announced`. Also part of the `completions`
        // total order.
        completions.fetch_or(bits, SeqCst);
        S::Word::order_after_write();
        sleeping.load(SeqCst) != 0
    }

    /// Marks a client as asleep. The client must check its completions once more before it waits.
    #[inline(always)]
    pub fn client_falls_asleep(&self, sleeping: &S::Word) {
        // Part of the `completions` total order (`SeqCst`).
        sleeping.swap(1, SeqCst);
        S::Word::order_after_write();
    }

    /// Returns the slot's state word if it is DONE.
    #[inline(always)]
    pub fn done(&self, slot: u32) -> Option<SlotWord> {
        // Pair `done`: synchronizes with the store in `Board::complete`.
        let word = SlotWord::from_bits(self.memory.word(slot).load(Acquire));
        word.is_done().then_some(word)
    }

    /// Frees a slot after its client has read the reply, and returns the new state word.
    #[inline(always)]
    pub fn collect(&self, slot: u32, done: SlotWord) -> Option<SlotWord> {
        let free = done.freed()?;
        // A plain store suffices, because only the client writes a DONE word.
        self.memory.word(slot).store(free.bits(), Release);
        Some(free)
    }

    /// Withdraws an unclaimed call, and returns the new state word. Returns `None` if it is too
    /// late.
    pub fn withdraw(&self, slot: u32, ready: SlotWord) -> Option<SlotWord> {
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

    /// Recovers the passes that a dead worker had claimed. The caller must hold the worker's lock.
    ///
    /// `poison` writes the reply of a pass that has no attempts left, and `announce` notifies the
    /// client of a DONE slot.
    ///
    /// Recovery can be interrupted at any point and repeated. If that leaves a READY pass without a
    /// hint, [`Board::rehint`] adds one.
    pub fn recover(
        &self,
        dead: WorkerIndex,
        death: WorkerDeath,
        mut poison: impl FnMut(u32, ReplyStatus),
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
                    let call = CallDescriptor::from_bits(self.memory.call(slot).load(Relaxed));
                    match verdict(found, call.attempts, death) {
                        RetryDecision::Retry(ready) => {
                            if self.replace(slot, found, ready) {
                                self.hint(slot, ready, call.priority, 0);
                                recovered.requeued.push(pass);
                            }
                        }
                        RetryDecision::GiveUp(status) => {
                            poison(slot, status);
                            if found.done().is_some_and(|done| self.replace(slot, found, done)) {
                                announce(slot);
                                if status != ReplyStatus::Interrupted {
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

    /// Adds a hint for each READY pass in `slots` that has none, and returns their number. A hint
    /// is missing if its client was killed before adding it, or if the ring was full.
    ///
    /// A requeued pass may be skipped because the ring still has its old hint, even though a worker
    /// is about to drop that hint as stale. The next call then adds a new one.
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
                let call = CallDescriptor::from_bits(self.memory.call(slot).load(Relaxed));
                self.hint(slot, word, call.priority, 0);
                rehinted += 1;
            }
        }
        rehinted
    }
}
