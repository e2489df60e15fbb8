//! Exclusive access to the bytes of a slot. This is one of the two modules with unsafe code.
//!
//! The bytes of calls and replies are the only shared memory that is not atomic. They can be
//! accessed only through three kinds of token, each of which corresponds to a state of the slot:
//!
//! | Token | State | Allows | Why access is exclusive |
//! |---|---|---|---|
//! | [`FreeSlot`], [`WrittenSlot`] | FREE | writing the call | The client holds its lock, and has cleared the slot's bit in its private bitmap. |
//! | [`ClaimedCall`] | CLAIMED | reading the call, writing the reply | The worker holds its lock, and has claimed the slot by compare-and-swap. |
//! | [`Arrived`] | DONE | reading the reply | The client holds its lock, and the thread holds the client's only `DrainToken`. |
//!
//! Only `OwnedSlots` (for a client) and `OwnedWorker` (for a worker) create tokens, and both hold a
//! lock. The whole safety argument is therefore contained in this file.

use std::mem::ManuallyDrop;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed};
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, TryLockError};

use meshwork_protocol::passes::board::Walker;
use meshwork_protocol::passes::completions::{lowest, ones};
use meshwork_protocol::passes::frame::{CallDescriptor, INLINE_BYTES, POLLED, ReplyDescriptor};
use meshwork_protocol::passes::layout::{Layout, WORD_SLOTS};
use meshwork_protocol::passes::ring::{PassSlots as _, SlotClaim, WaitingPass};
use meshwork_protocol::passes::slot::{SlotState, SlotWord};
use meshwork_protocol::passes::{ClientIndex, ClosureId, PassId, Priority, WorkerIndex};

use super::contents::{Arrived, NewCall};
use super::locks::ByteLock;
use super::map::copy;
use super::ring::PassRing;

/// A flag that is set in a result's length when allocation fails. It makes the length so large that
/// all later writes fail too.
const NO_SPACE: u64 = 1 << 62;

/// The slots of a client whose lock is held, and which of them are free.
#[derive(Debug)]
pub(super) struct OwnedSlots {
    ring: Arc<PassRing>,
    client: ClientIndex,
    first: u32,
    /// A bit for each slot that is free and has no token.
    free: Box<[AtomicU64]>,
    /// The index of the current word of `free`. Slots are taken from this word until it is empty.
    /// Consecutive passes thus get adjacent slots, whose completion bits share a cache line.
    current: AtomicUsize,
    /// A bit for each free slot that must not be reused yet.
    held: Box<[AtomicU64]>,
    /// For each priority, the position in the hint ring at which this client last announced a pass
    /// to workers.
    near: [AtomicU64; 2],
    drain: Mutex<FoundSlots>,
    _lock: ByteLock,
}

/// The token for writing a free slot. It has only two fields, so that it is passed in registers.
#[derive(Debug)]
pub struct FreeSlot<'r> {
    slots: &'r OwnedSlots,
    slot: u32,
}

/// A free slot with a call in it.
#[derive(Debug)]
pub struct WrittenSlot<'r> {
    slot: FreeSlot<'r>,
    free: SlotWord,
    closure: ClosureId,
    priority: Priority,
}

/// The exclusive right to collect replies from a client's slots.
#[derive(Debug)]
pub(super) struct DrainToken<'r> {
    slots: &'r OwnedSlots,
    found: MutexGuard<'r, FoundSlots>,
}

/// Scratch space for the slots found by one round of collection.
#[derive(Debug)]
pub(super) struct FoundSlots {
    /// A bit for each slot.
    pub(super) bits: Vec<u64>,
    /// The sort keys of the found slots.
    pub(super) order: Vec<u64>,
}

impl OwnedSlots {
    /// Takes ownership of the slots of the client that `lock` belongs to. The FREE slots become
    /// available.
    pub(super) fn new(ring: Arc<PassRing>, client: ClientIndex, lock: ByteLock) -> Self {
        assert!(lock.is_of(client.lock_byte()), "the lock of another row");
        let slots = ring.range(client);
        let words = (slots.len() as u32 / WORD_SLOTS) as usize;
        let bits = || (0..words).map(|_| AtomicU64::new(0)).collect();
        let owned = Self {
            ring,
            client,
            first: slots.start,
            free: bits(),
            current: AtomicUsize::new(0),
            held: bits(),
            near: [AtomicU64::new(0), AtomicU64::new(0)],
            drain: Mutex::new(FoundSlots { bits: vec![0; words], order: Vec::new() }),
            _lock: lock,
        };
        for slot in slots {
            if owned.ring.word(slot).state() == Some(SlotState::Free) {
                owned.mark_free(slot);
            }
        }
        owned
    }

    /// Returns the shared memory.
    #[inline(always)]
    pub(super) fn ring(&self) -> &PassRing {
        &self.ring
    }

    /// Returns the client that owns the slots.
    #[inline(always)]
    pub(super) fn client(&self) -> ClientIndex {
        self.client
    }

    /// Returns the index of the first slot.
    #[inline(always)]
    pub(super) fn first(&self) -> u32 {
        self.first
    }

    /// Returns the number of bitmap words, each of which covers 64 slots.
    #[inline(always)]
    pub(super) fn words(&self) -> usize {
        self.free.len()
    }

    /// Returns the word index and the mask of a slot's bit.
    #[inline(always)]
    pub(super) fn bit_of(&self, slot: u32) -> (usize, u64) {
        let index = slot - self.first;
        ((index / WORD_SLOTS) as usize, 1 << (index % WORD_SLOTS))
    }

    /// Marks a slot as available. The caller must own the slot's token, and gives it up.
    #[cold]
    fn mark_free(&self, slot: u32) {
        let (index, bit) = self.bit_of(slot);
        self.free[index].fetch_or(bit, AcqRel);
    }

    /// Creates the token for a slot whose bit the caller has cleared in `free`.
    #[inline(always)]
    fn token(&self, slot: u32) -> FreeSlot<'_> {
        FreeSlot { slots: self, slot }
    }

    /// Reserves a free slot, or returns `None` if all are in use.
    #[inline(always)]
    pub(super) fn reserve(&self) -> Option<FreeSlot<'_>> {
        self.ring.assert_here();
        let slot = self
            .take_from_word(self.current.load(Relaxed))
            .or_else(|| self.take_from_any_word())?;
        Some(self.token(slot))
    }

    /// Clears the lowest set bit in one word of `free`, and returns its slot.
    #[inline(always)]
    fn take_from_word(&self, index: usize) -> Option<u32> {
        let without_first = |bits: u64| Some(bits & bits.checked_sub(1)?);
        let bits = self.free[index].try_update(AcqRel, Relaxed, without_first).ok()?;
        Some(self.first + index as u32 * WORD_SLOTS + bits.trailing_zeros())
    }

    /// Takes a slot from the first bitmap word that has a free slot, so that memory is allocated
    /// for later slots only when all earlier ones are in use.
    #[cold]
    fn take_from_any_word(&self) -> Option<u32> {
        let take =
            |index| self.take_from_word(index).inspect(|_| self.current.store(index, Relaxed));
        (0..self.words()).find_map(take)
    }

    /// Takes the token of `slot`, if the slot is free.
    pub(super) fn take(&self, slot: u32) -> Option<FreeSlot<'_>> {
        let (index, bit) = self.bit_of(slot);
        (self.free[index].fetch_and(!bit, AcqRel) & bit != 0).then(|| self.token(slot))
    }

    /// Reserves `count` slots, or returns `None` if fewer are free.
    pub(super) fn reserve_all(&self, count: usize) -> Option<Vec<FreeSlot<'_>>> {
        self.ring.assert_here();
        // Fail early, so that a doomed reservation does not briefly take all slots from other
        // threads.
        if (self.room() as usize) < count {
            return None;
        }
        let mut slots = Vec::with_capacity(count);
        for (index, word) in self.free.iter().enumerate() {
            let mut bits = word.load(Relaxed);
            while bits != 0 && slots.len() < count {
                let wanted = lowest(bits, (count - slots.len()) as u32);
                let before = word.fetch_and(!wanted, AcqRel);
                let first = self.first + index as u32 * WORD_SLOTS;
                slots.extend(ones(before & wanted).map(|bit| self.token(first + bit)));
                bits = before & !wanted;
            }
        }
        // If there are too few slots, dropping them frees them.
        (slots.len() == count).then_some(slots)
    }

    /// Returns the number of slots that can be reserved now.
    #[inline]
    pub(super) fn room(&self) -> u32 {
        // Most words are all zeros or all ones, and not every CPU has a popcount instruction.
        let count = |word: &AtomicU64| match word.load(Relaxed) {
            0 => 0,
            u64::MAX => WORD_SLOTS,
            bits => bits.count_ones(),
        };
        self.free.iter().map(count).sum()
    }

    /// Returns the first slot of the current bitmap word, if that slot is in use. A pass gets this
    /// slot when no other pass is in flight.
    #[inline(always)]
    pub(super) fn leading(&self) -> Option<u32> {
        let index = self.current.load(Relaxed);
        (self.free[index].load(Relaxed) & 1 == 0).then_some(self.first + index as u32 * WORD_SLOTS)
    }

    /// Withdraws an unclaimed call, and returns its tag and its slot. Returns `None` if it is too
    /// late.
    pub(super) fn withdraw(&self, pass: PassId) -> Option<(u64, FreeSlot<'_>)> {
        if !self.ring.range(self.client).contains(&pass.slot) {
            return None;
        }
        let word = self.ring.word(pass.slot);
        let tag = self.ring.table().slot(pass.slot).tag.load(Relaxed);
        if word.generation() != pass.generation {
            return None;
        }
        self.ring.board().withdraw(pass.slot, word)?;
        Some((tag, self.token(pass.slot)))
    }

    /// Keeps a free slot from being used, until [`release`](Self::release).
    pub(super) fn hold(&self, slot: FreeSlot<'_>) {
        assert!(std::ptr::eq(slot.slots, self), "a slot of another range");
        let (index, bit) = self.bit_of(slot.slot);
        self.held[index].fetch_or(bit, AcqRel);
        std::mem::forget(slot);
    }

    /// Makes a held slot available again.
    pub(super) fn release(&self, slot: u32) {
        let (index, bit) = self.bit_of(slot);
        if self.held[index].fetch_and(!bit, AcqRel) & bit != 0 {
            self.mark_free(slot);
        }
    }

    /// Acquires the right to collect. Returns `None` if another thread holds it.
    #[inline]
    pub(super) fn drain(&self) -> Option<DrainToken<'_>> {
        self.ring.assert_here();
        match self.drain.try_lock() {
            Ok(guard) => Some(DrainToken { slots: self, found: guard }),
            Err(TryLockError::Poisoned(poisoned)) => {
                Some(DrainToken { slots: self, found: PoisonError::into_inner(poisoned) })
            }
            Err(TryLockError::WouldBlock) => None,
        }
    }
}

impl<'s> FreeSlot<'s> {
    /// Returns the slot's index.
    #[inline(always)]
    pub(super) fn slot(&self) -> u32 {
        self.slot
    }

    /// Writes a call. The buffers that it needs must already be allocated.
    ///
    /// # Panics
    ///
    /// Panics if the arguments exceed the payload size.
    #[inline(always)]
    pub(super) fn write(self, new: &NewCall<'_>) -> WrittenSlot<'s> {
        let NewCall { call, arguments, tag, deadline_us, trace, is_polled, is_alone } = *new;
        let ring = &*self.slots.ring;
        assert!(arguments.len() <= ring.bytes_max());
        let slot = ring.table().slot(self.slot);
        let free = SlotWord::from_bits(slot.word.load(Acquire));
        let free = if is_alone { free.alone() } else { free };
        slot.call.store(call.to_bits() | if is_polled { POLLED } else { 0 }, Relaxed);
        slot.tag.store(tag, Relaxed);
        if call.timed {
            ring.extras(self.slot).deadline_us.store(deadline_us, Relaxed);
        }
        if call.traced {
            ring.extras(self.slot).trace.write(trace);
        }
        let buffer =
            ring.buffer(self.slot, &slot.arguments, arguments.len(), Layout::argument_buffer);
        // SAFETY: the slot is FREE, so this token has exclusive access to its bytes (see the table
        // in the module documentation). The assertion above checks that the arguments fit the
        // buffer.
        unsafe { copy(arguments, buffer) };
        WrittenSlot { slot: self, free, closure: call.closure, priority: call.priority }
    }
}

impl WrittenSlot<'_> {
    /// Returns the id that the pass will have.
    #[inline(always)]
    pub fn pass(&self) -> PassId {
        PassId {
            slot: self.slot.slot,
            generation: self.free.ready().map_or(0, SlotWord::generation),
        }
    }

    /// Returns the id of the closure to run.
    #[inline(always)]
    pub fn closure(&self) -> ClosureId {
        self.closure
    }

    /// Marks the slot READY. The caller must then wake a worker.
    #[inline(always)]
    pub(super) fn publish(self) -> PassId {
        let (pass, priority) = (self.pass(), self.priority);
        let (FreeSlot { slots, slot }, free) = (&*ManuallyDrop::new(self.slot), self.free);
        let near = &slots.near[priority as usize];
        let next = slots.ring.board().publish(*slot, free, priority, near.load(Relaxed));
        near.store(next.expect("a free slot"), Relaxed);
        pass
    }
}

impl Drop for FreeSlot<'_> {
    #[inline(always)]
    fn drop(&mut self) {
        self.slots.mark_free(self.slot);
    }
}

/// The result of trying to collect one slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Collected {
    /// The slot was not DONE.
    Nothing,
    /// The reply was accepted, and the slot is free.
    Taken,
    /// The reply was declined, and stays in the slot.
    Left,
}

impl DrainToken<'_> {
    /// Returns a collector and the scratch space.
    #[inline(always)]
    pub(super) fn split(&mut self) -> (Collector<'_>, &mut FoundSlots) {
        (Collector { slots: self.slots, word: 0, freed: 0 }, &mut self.found)
    }
}

/// Collects replies while it borrows the client's only `DrainToken`.
///
/// Freed slots become available one bitmap word at a time, and at the latest on drop, even if the
/// callback panics.
#[derive(Debug)]
pub(super) struct Collector<'d> {
    slots: &'d OwnedSlots,
    word: usize,
    /// A bitmap of the slots in `word` that were freed, but are not yet marked in the client's
    /// `free` bitmap.
    freed: u64,
}

impl Collector<'_> {
    /// Passes the slot's reply, if any, to `each`. Frees the slot if `each` returns `true`.
    #[inline(always)]
    pub(super) fn collect(
        &mut self,
        index: u32,
        each: &mut impl FnMut(Arrived<'_>) -> bool,
    ) -> Collected {
        let owned = self.slots;
        let (word, bit) = owned.bit_of(index);
        if word != self.word {
            assert!(word < owned.words(), "a slot of another client");
            self.mark_free();
            self.word = word;
        }
        let ring = &*owned.ring;
        let Some(done) = ring.board().done(index) else { return Collected::Nothing };
        let slot = ring.table().slot(index);
        let payload_bytes = ring.layout().geometry.payload_bytes;
        let reply = ReplyDescriptor::from_bits(slot.reply.load(Relaxed), payload_bytes);
        let bytes = reply.map_or(0, |reply| reply.bytes as usize);
        let buffer = ring.buffer(index, &slot.result, bytes, Layout::result_buffer);
        let arrived = Arrived {
            pass: PassId { slot: index, generation: done.generation() },
            tag: slot.tag.load(Relaxed),
            attempt: done.attempt(),
            reply,
            // SAFETY: the slot is DONE, so only this client accesses its bytes, and only from the
            // thread that holds the `DrainToken`. `from_bits` has checked the length.
            bytes: unsafe { std::slice::from_raw_parts(buffer, bytes) },
        };
        if !each(arrived) {
            return Collected::Left;
        }
        ring.board().collect(index, done);
        self.freed |= bit;
        Collected::Taken
    }

    #[inline(always)]
    fn mark_free(&mut self) {
        if self.freed != 0 {
            self.slots.free[self.word].fetch_or(std::mem::take(&mut self.freed), AcqRel);
        }
    }
}

impl Drop for Collector<'_> {
    #[inline(always)]
    fn drop(&mut self) {
        self.mark_free();
    }
}

/// A worker whose lock is held.
#[derive(Debug)]
pub(super) struct OwnedWorker {
    ring: Arc<PassRing>,
    index: WorkerIndex,
    _lock: ByteLock,
}

/// The token for running a claimed call.
#[derive(Debug)]
pub struct ClaimedCall<'s> {
    ring: &'s PassRing,
    claim: SlotClaim,
    /// The encoded call descriptor, which is read from shared memory only once.
    call: u64,
}

/// Writes the reply to a call into shared memory.
#[derive(Debug)]
pub struct ReplyWriter<'c> {
    ring: &'c PassRing,
    slot: u32,
    /// The total number of bytes passed to `write`. Exceeds the payload size if they did not fit.
    offered: u64,
}

impl OwnedWorker {
    /// Creates the worker that `lock` belongs to. The row's previous worker must have been
    /// recovered.
    pub(super) fn new(ring: Arc<PassRing>, index: WorkerIndex, lock: ByteLock) -> Self {
        assert!(lock.is_of(index.lock_byte()), "the lock of another row");
        Self { ring, index, _lock: lock }
    }

    /// Returns the shared memory.
    #[inline(always)]
    pub(super) fn ring(&self) -> &PassRing {
        &self.ring
    }

    /// Returns the worker's index.
    #[inline(always)]
    pub(super) fn index(&self) -> WorkerIndex {
        self.index
    }

    /// Claims the next call in the hint rings for which `accepts` returns `true`.
    #[inline(always)]
    pub(super) fn claim(
        &self,
        walker: &mut Walker,
        accepts: impl Fn(WaitingPass) -> bool + Copy,
    ) -> Option<ClaimedCall<'_>> {
        let claim = self.ring.board().claim_if(walker, self.index, accepts)?;
        Some(ClaimedCall::new(&self.ring, claim))
    }

    /// Scans a client's slots and claims a call for which `accepts` returns `true`, even if the
    /// call is missing from the hint rings.
    pub(super) fn scan(
        &self,
        client: ClientIndex,
        walker: &mut Walker,
        accepts: impl Fn(WaitingPass) -> bool + Copy,
    ) -> Option<ClaimedCall<'_>> {
        let slots = self.ring.range(client);
        let claim = self.ring.board().scan_if(slots, walker, self.index, accepts)?;
        Some(ClaimedCall::new(&self.ring, claim))
    }
}

impl<'s> ClaimedCall<'s> {
    #[inline(always)]
    fn new(ring: &'s PassRing, claim: SlotClaim) -> Self {
        Self { ring, claim, call: ring.table().call(claim.slot).load(Relaxed) }
    }

    /// Returns the call's descriptor, or `None` if its length exceeds the payload size.
    #[inline(always)]
    pub fn call(&self) -> Option<CallDescriptor> {
        let call = CallDescriptor::from_bits(self.call);
        call.fits(self.ring.layout().geometry.payload_bytes).then_some(call)
    }

    /// Returns whether the client polls for the reply.
    #[inline(always)]
    pub(in crate::passes) fn is_polled(&self) -> bool {
        self.call & POLLED != 0
    }

    /// Returns the id of the pass.
    #[inline(always)]
    pub fn pass(&self) -> PassId {
        PassId { slot: self.claim.slot, generation: self.claim.word.generation() }
    }

    /// Returns the slot and the state word that proves the claim.
    #[inline(always)]
    pub(in crate::passes) fn claim(&self) -> SlotClaim {
        self.claim
    }

    /// Returns the attempt number, counted from 0.
    #[inline(always)]
    pub fn attempt(&self) -> u8 {
        self.claim.word.attempt()
    }

    /// Returns the time limit in microseconds. Valid only if the call is timed.
    #[inline(always)]
    pub fn deadline_us(&self) -> u64 {
        self.ring.extras(self.claim.slot).deadline_us.load(Relaxed)
    }

    /// Returns the arguments, borrowed from shared memory, and a writer for the reply.
    #[inline(always)]
    pub fn parts(&mut self) -> (&[u8], ReplyWriter<'_>) {
        let bytes = self.call().map_or(0, |call| call.bytes as usize);
        let slot = self.ring.table().slot(self.claim.slot);
        let buffer =
            self.ring.buffer(self.claim.slot, &slot.arguments, bytes, Layout::argument_buffer);
        // SAFETY: the slot is CLAIMED by this worker, which keeps the claim as long as it is alive.
        // The call cannot be overwritten before the slot is DONE, and marking it DONE consumes this
        // token. The length was checked, and the reply does not overlap the arguments.
        let arguments = unsafe { std::slice::from_raw_parts(buffer, bytes) };
        (arguments, ReplyWriter { ring: self.ring, slot: self.claim.slot, offered: 0 })
    }

    /// Marks the slot DONE and notifies its client. Call this after writing the reply.
    #[inline(always)]
    pub fn complete(self, reply: ReplyDescriptor) {
        self.ring.table().slot(self.claim.slot).reply.store(reply.to_bits(), Relaxed);
        if self.ring.board().complete(self.claim) {
            self.ring.notify_client(self.claim.slot);
        }
    }
}

impl ReplyWriter<'_> {
    /// Appends bytes, as long as they fit.
    #[inline]
    pub fn write(&mut self, bytes: &[u8]) {
        if !self.ring.is_here() {
            // The closure has forked. Discard the child's writes.
            return;
        }
        let at = self.offered;
        self.offered += bytes.len() as u64;
        if self.offered > INLINE_BYTES as u64 && !self.make_room() {
            return;
        }
        let (at, end) = (at as usize, self.offered as usize);
        let result = &self.ring.table().slot(self.slot).result;
        let target = self.ring.buffer(self.slot, result, end, Layout::result_buffer);
        if end > INLINE_BYTES && at <= INLINE_BYTES {
            let inline: *const u8 = result.get().cast();
            // SAFETY: the first `at` bytes were written inline by this writer, and the target is a
            // buffer outside of the slot; see below.
            unsafe { target.copy_from_nonoverlapping(inline, at) };
        }
        // SAFETY: this writer borrows the call that created it, and that call's worker has CLAIMED
        // the slot. Nobody else therefore touches the result's bytes. `end` is within the payload,
        // and `make_room` has allocated the memory up to `end`.
        unsafe { copy(bytes, target.add(at)) };
    }

    /// Allocates memory in the result buffer for all bytes passed to `write` so far. Returns
    /// `false` if they exceed the buffer, or if the allocation fails.
    #[inline]
    fn make_room(&mut self) -> bool {
        if self.offered > self.ring.bytes_max() as u64 {
            return false;
        }
        let end = self.offered as usize;
        let has_memory = end <= self.ring.allocated(self.slot)
            || self.ring.allocate_result(self.slot, end).is_ok();
        if !has_memory {
            self.offered |= NO_SPACE;
        }
        has_memory
    }

    /// Returns `true` if a write failed because the filesystem is full.
    pub fn found_no_space(&self) -> bool {
        self.offered >= NO_SPACE
    }

    /// Forgets what was written.
    pub fn clear(&mut self) {
        self.offered = 0;
    }

    /// Returns the number of bytes passed to `write`, including those that did not fit.
    #[inline(always)]
    pub fn offered(&self) -> u64 {
        self.offered
    }

    /// Returns the maximum size of a reply, in bytes.
    #[inline(always)]
    pub fn limit(&self) -> usize {
        self.ring.bytes_max()
    }
}
