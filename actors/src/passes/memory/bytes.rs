//! Exclusive access to the bytes of a slot. This is one of the two modules with unsafe code.
//!
//! The bytes of calls and replies are the only shared memory that is not atomic. They can be
//! accessed only through three kinds of token, each of which corresponds to a state of the slot:
//!
//! | Token | State | Allows | Why access is exclusive |
//! |---|---|---|---|
//! | [`FreeSlot`], [`WrittenSlot`] | FREE | writing the call | The client holds its lock, and has cleared the slot's bit in its private bitmap. |
//! | [`ClaimedCall`] | CLAIMED | reading the call, writing the reply | The worker holds its lock, and has claimed the slot by compare-and-swap. |
//! | [`Arrived`] | DONE | reading the reply | The client holds its lock, and the thread holds the client's only `Drain`. |
//!
//! Only `OwnedSlots` (for a client) and `OwnedWorker` (for a worker) create tokens, and both hold a
//! lock. The whole safety argument is therefore contained in this file.

use std::mem::ManuallyDrop;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed};
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, TryLockError};

use meshwork_protocol::passes::board::Walker;
use meshwork_protocol::passes::completions::{lowest, ones};
use meshwork_protocol::passes::frame::{Call, INLINE_BYTES, POLLED, Reply};
use meshwork_protocol::passes::layout::{Layout, WORD_SLOTS};
use meshwork_protocol::passes::ring::{Claim, Slots as _, Waiting};
use meshwork_protocol::passes::slot::{SlotState, SlotWord};
use meshwork_protocol::passes::{ClientIndex, ClosureId, PassId, Priority, WorkerIndex};

use super::contents::{Arrived, NewCall};
use super::locks::ByteLock;
use super::map::copy;
use super::ring::PassRing;

/// Added to the length of a result that found no memory, so that no later write fits either.
const NO_SPACE: u64 = 1 << 62;

/// The slots of a client whose lock is held, and which of them are free.
#[derive(Debug)]
pub(super) struct OwnedSlots {
    ring: Arc<PassRing>,
    client: ClientIndex,
    first: u32,
    /// A bit for each slot that is free and has no token.
    free: Box<[AtomicU64]>,
    /// The word of `free` that slots are taken from until it has none: passes that follow each other then lie beside each
    /// other, and share the line of their completions.
    current: AtomicUsize,
    /// A bit for each free slot that is kept from being used.
    held: Box<[AtomicU64]>,
    /// Where the last hint of each priority went.
    near: [AtomicU64; 2],
    drain: Mutex<Found>,
    _lock: ByteLock,
}

/// A free slot, to be written. Two fields, so that it is passed in registers.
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

/// The one who collects from a client's slots at a time.
#[derive(Debug)]
pub(super) struct Drain<'r> {
    slots: &'r OwnedSlots,
    found: MutexGuard<'r, Found>,
}

/// Room for what one round of collecting has found.
#[derive(Debug)]
pub(super) struct Found {
    /// A bit for each slot.
    pub(super) bits: Vec<u64>,
    /// The same slots, to be sorted.
    pub(super) order: Vec<u64>,
}

impl OwnedSlots {
    /// The slots of a client whose lock this is. Those that are free can be used.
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
            drain: Mutex::new(Found { bits: vec![0; words], order: Vec::new() }),
            _lock: lock,
        };
        for slot in slots {
            if owned.ring.word(slot).state() == Some(SlotState::Free) {
                owned.give_back(slot);
            }
        }
        owned
    }

    /// The memory.
    #[inline(always)]
    pub(super) fn ring(&self) -> &PassRing {
        &self.ring
    }

    /// The client that they belong to.
    #[inline(always)]
    pub(super) fn client(&self) -> ClientIndex {
        self.client
    }

    /// The first of them.
    #[inline(always)]
    pub(super) fn first(&self) -> u32 {
        self.first
    }

    /// Words of 64 slots.
    #[inline(always)]
    pub(super) fn words(&self) -> usize {
        self.free.len()
    }

    /// Where a slot's bit is.
    #[inline(always)]
    pub(super) fn place(&self, slot: u32) -> (usize, u64) {
        let index = slot - self.first;
        ((index / WORD_SLOTS) as usize, 1 << (index % WORD_SLOTS))
    }

    /// For the owner of the slot's token, which it forgets.
    #[cold]
    fn give_back(&self, slot: u32) {
        let (index, bit) = self.place(slot);
        self.free[index].fetch_or(bit, AcqRel);
    }

    /// The token of a slot whose bit was taken.
    #[inline(always)]
    fn token(&self, slot: u32) -> FreeSlot<'_> {
        FreeSlot { slots: self, slot }
    }

    /// A free slot; `None` while all are in use.
    #[inline(always)]
    pub(super) fn reserve(&self) -> Option<FreeSlot<'_>> {
        self.ring.assert_here();
        let slot = self.take_of(self.current.load(Relaxed)).or_else(|| self.take_of_any())?;
        Some(self.token(slot))
    }

    /// Takes the bit of the first free slot of a word.
    #[inline(always)]
    fn take_of(&self, index: usize) -> Option<u32> {
        let without_first = |bits: u64| Some(bits & bits.checked_sub(1)?);
        let bits = self.free[index].fetch_update(AcqRel, Relaxed, without_first).ok()?;
        Some(self.first + index as u32 * WORD_SLOTS + bits.trailing_zeros())
    }

    /// The same of the first word that has one: later slots get memory only when all before them are in use.
    #[cold]
    fn take_of_any(&self) -> Option<u32> {
        let take = |index| self.take_of(index).inspect(|_| self.current.store(index, Relaxed));
        (0..self.words()).find_map(take)
    }

    /// The token of this slot, if it is free.
    pub(super) fn take(&self, slot: u32) -> Option<FreeSlot<'_>> {
        let (index, bit) = self.place(slot);
        (self.free[index].fetch_and(!bit, AcqRel) & bit != 0).then(|| self.token(slot))
    }

    /// `count` free slots; `None` while there are fewer.
    pub(super) fn reserve_all(&self, count: usize) -> Option<Vec<FreeSlot<'_>>> {
        self.ring.assert_here();
        // So that others do not find all taken by one who gives them back.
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
        // Fewer are given back as they are dropped.
        (slots.len() == count).then_some(slots)
    }

    /// Slots that could be reserved now.
    #[inline]
    pub(super) fn room(&self) -> u32 {
        // Most words are one of these two, and not every processor counts bits in one instruction.
        let count = |word: &AtomicU64| match word.load(Relaxed) {
            0 => 0,
            u64::MAX => WORD_SLOTS,
            bits => bits.count_ones(),
        };
        self.free.iter().map(count).sum()
    }

    /// The slot that a pass gets which is alone in flight, the first of a word, while it is in use.
    #[inline(always)]
    pub(super) fn leading(&self) -> Option<u32> {
        let index = self.current.load(Relaxed);
        (self.free[index].load(Relaxed) & 1 == 0).then_some(self.first + index as u32 * WORD_SLOTS)
    }

    /// Takes back a call that no worker has claimed: its tag, and its slot. `None` if it is too late.
    pub(super) fn take_back(&self, pass: PassId) -> Option<(u64, FreeSlot<'_>)> {
        if !self.ring.range(self.client).contains(&pass.slot) {
            return None;
        }
        let word = self.ring.word(pass.slot);
        let tag = self.ring.table().slot(pass.slot).tag.load(Relaxed);
        if word.generation() != pass.generation {
            return None;
        }
        self.ring.board().take_back(pass.slot, word)?;
        Some((tag, self.token(pass.slot)))
    }

    /// Keeps a free slot from being used, until [`release`](Self::release).
    pub(super) fn hold(&self, slot: FreeSlot<'_>) {
        assert!(std::ptr::eq(slot.slots, self), "a slot of another range");
        let (index, bit) = self.place(slot.slot);
        self.held[index].fetch_or(bit, AcqRel);
        std::mem::forget(slot);
    }

    /// Lets a slot be used that was held.
    pub(super) fn release(&self, slot: u32) {
        let (index, bit) = self.place(slot);
        if self.held[index].fetch_and(!bit, AcqRel) & bit != 0 {
            self.give_back(slot);
        }
    }

    /// The right to collect; `None` while another thread has it.
    #[inline]
    pub(super) fn drain(&self) -> Option<Drain<'_>> {
        self.ring.assert_here();
        match self.drain.try_lock() {
            Ok(guard) => Some(Drain { slots: self, found: guard }),
            Err(TryLockError::Poisoned(poisoned)) => {
                Some(Drain { slots: self, found: PoisonError::into_inner(poisoned) })
            }
            Err(TryLockError::WouldBlock) => None,
        }
    }
}

impl<'s> FreeSlot<'s> {
    /// Which slot.
    #[inline(always)]
    pub(super) fn slot(&self) -> u32 {
        self.slot
    }

    /// Writes a call. There must be memory behind the buffers that it needs.
    ///
    /// # Panics
    ///
    /// The arguments are longer than a payload.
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
        // SAFETY: the slot is FREE and this token is alone with it (see the table above), so nobody
        // else touches its bytes; the buffer has room for as many, checked above.
        unsafe { copy(arguments, buffer) };
        WrittenSlot { slot: self, free, closure: call.closure, priority: call.priority }
    }
}

impl WrittenSlot<'_> {
    /// The pass that it will hold.
    #[inline(always)]
    pub fn pass(&self) -> PassId {
        PassId {
            slot: self.slot.slot,
            generation: self.free.ready().map_or(0, SlotWord::generation),
        }
    }

    /// What it is to run.
    #[inline(always)]
    pub fn closure(&self) -> ClosureId {
        self.closure
    }

    /// Makes the call ready. Then a worker is to be woken.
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
        self.slots.give_back(self.slot);
    }
}

/// What became of a slot that was looked at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Collected {
    /// It was not done.
    Nothing,
    /// Its reply was taken, and it is free.
    Taken,
    /// Its reply was left.
    Left,
}

impl Drain<'_> {
    /// What collects, and room for what is found.
    #[inline(always)]
    pub(super) fn split(&mut self) -> (Collector<'_>, &mut Found) {
        (Collector { slots: self.slots, word: 0, freed: 0 }, &mut self.found)
    }
}

/// Takes replies, while it borrows the one `Drain`. Their slots can be used again a word at a time, at the latest
/// when this is dropped, also by a panic of the closure that took one.
#[derive(Debug)]
pub(super) struct Collector<'d> {
    slots: &'d OwnedSlots,
    word: usize,
    /// Slots of `word` that were freed, and whose bits are not set yet.
    freed: u64,
}

impl Collector<'_> {
    /// Hands the reply in a slot to `each`, if there is one, and frees the slot where that is true.
    #[inline(always)]
    pub(super) fn collect(
        &mut self,
        index: u32,
        each: &mut impl FnMut(Arrived<'_>) -> bool,
    ) -> Collected {
        let owned = self.slots;
        let (word, bit) = owned.place(index);
        if word != self.word {
            assert!(word < owned.words(), "a slot of another client");
            self.give_back();
            self.word = word;
        }
        let ring = &*owned.ring;
        let Some(done) = ring.board().done(index) else { return Collected::Nothing };
        let slot = ring.table().slot(index);
        let payload_bytes = ring.layout().geometry.payload_bytes;
        let reply = Reply::from_bits(slot.reply.load(Relaxed), payload_bytes);
        let bytes = reply.map_or(0, |reply| reply.bytes as usize);
        let buffer = ring.buffer(index, &slot.result, bytes, Layout::result_buffer);
        let arrived = Arrived {
            pass: PassId { slot: index, generation: done.generation() },
            tag: slot.tag.load(Relaxed),
            attempt: done.attempt(),
            reply,
            // SAFETY: the slot is DONE, so only its client, which is this one, touches its bytes, and
            // of its threads only the one with the `Drain`; the length was checked by `from_bits`.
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
    fn give_back(&mut self) {
        if self.freed != 0 {
            self.slots.free[self.word].fetch_or(std::mem::take(&mut self.freed), AcqRel);
        }
    }
}

impl Drop for Collector<'_> {
    #[inline(always)]
    fn drop(&mut self) {
        self.give_back();
    }
}

/// A worker whose lock is held.
#[derive(Debug)]
pub(super) struct OwnedWorker {
    ring: Arc<PassRing>,
    index: WorkerIndex,
    _lock: ByteLock,
}

/// A call that was claimed, to be run.
#[derive(Debug)]
pub struct ClaimedCall<'s> {
    ring: &'s PassRing,
    claim: Claim,
    /// Its description, read once.
    call: u64,
}

/// Where the reply to a call is written.
#[derive(Debug)]
pub struct ReplyWriter<'c> {
    ring: &'c PassRing,
    slot: u32,
    /// Bytes that were offered; more than the payload where they did not fit.
    offered: u64,
}

impl OwnedWorker {
    /// The worker whose lock this is, and whose predecessor in the row was recovered.
    pub(super) fn new(ring: Arc<PassRing>, index: WorkerIndex, lock: ByteLock) -> Self {
        assert!(lock.is_of(index.lock_byte()), "the lock of another row");
        Self { ring, index, _lock: lock }
    }

    /// The memory.
    #[inline(always)]
    pub(super) fn ring(&self) -> &PassRing {
        &self.ring
    }

    /// Which worker.
    #[inline(always)]
    pub(super) fn index(&self) -> WorkerIndex {
        self.index
    }

    /// Claims the next hinted call that it can run.
    #[inline(always)]
    pub(super) fn claim(
        &self,
        walker: &mut Walker,
        accepts: impl Fn(Waiting) -> bool + Copy,
    ) -> Option<ClaimedCall<'_>> {
        let claim = self.ring.board().claim_if(walker, self.index, accepts)?;
        Some(ClaimedCall::new(&self.ring, claim))
    }

    /// Claims a call that it can run among a client's slots, hinted or not.
    pub(super) fn scan(
        &self,
        client: ClientIndex,
        walker: &mut Walker,
        accepts: impl Fn(Waiting) -> bool + Copy,
    ) -> Option<ClaimedCall<'_>> {
        let slots = self.ring.range(client);
        let claim = self.ring.board().scan_if(slots, walker, self.index, accepts)?;
        Some(ClaimedCall::new(&self.ring, claim))
    }
}

impl<'s> ClaimedCall<'s> {
    #[inline(always)]
    fn new(ring: &'s PassRing, claim: Claim) -> Self {
        Self { ring, claim, call: ring.table().call(claim.slot).load(Relaxed) }
    }

    /// The call's description; `None` where it claims more bytes than fit.
    #[inline(always)]
    pub fn call(&self) -> Option<Call> {
        let call = Call::from_bits(self.call);
        call.fits(self.ring.layout().geometry.payload_bytes).then_some(call)
    }

    /// Whether its client polls for the reply.
    #[inline(always)]
    pub(in crate::passes) fn is_polled(&self) -> bool {
        self.call & POLLED != 0
    }

    /// Which pass it is.
    #[inline(always)]
    pub fn pass(&self) -> PassId {
        PassId { slot: self.claim.slot, generation: self.claim.word.generation() }
    }

    /// Its slot, and the word that proves the claim.
    #[inline(always)]
    pub(in crate::passes) fn claim(&self) -> Claim {
        self.claim
    }

    /// Which run this is, from zero.
    #[inline(always)]
    pub fn attempt(&self) -> u8 {
        self.claim.word.attempt()
    }

    /// How long it may run, in microseconds, where the call is timed.
    #[inline(always)]
    pub fn deadline_us(&self) -> u64 {
        self.ring.extras(self.claim.slot).deadline_us.load(Relaxed)
    }

    /// Its arguments, where they lie, and the place for its reply.
    #[inline(always)]
    pub fn parts(&mut self) -> (&[u8], ReplyWriter<'_>) {
        let bytes = self.call().map_or(0, |call| call.bytes as usize);
        let slot = self.ring.table().slot(self.claim.slot);
        let buffer =
            self.ring.buffer(self.claim.slot, &slot.arguments, bytes, Layout::argument_buffer);
        // SAFETY: the slot is CLAIMED by this worker, which is alive and so keeps it; nobody writes
        // its call before it is done, which takes this token. The length was checked. The reply lies
        // in other bytes.
        let arguments = unsafe { std::slice::from_raw_parts(buffer, bytes) };
        (arguments, ReplyWriter { ring: self.ring, slot: self.claim.slot, offered: 0 })
    }

    /// The reply is written: gives the slot back to its client, and tells it.
    #[inline(always)]
    pub fn complete(self, reply: Reply) {
        self.ring.table().slot(self.claim.slot).reply.store(reply.to_bits(), Relaxed);
        if self.ring.board().complete(self.claim) {
            self.ring.tell_client(self.claim.slot);
        }
    }
}

impl ReplyWriter<'_> {
    /// Appends bytes, as long as they fit.
    #[inline]
    pub fn write(&mut self, bytes: &[u8]) {
        if !self.ring.is_here() {
            // The closure has forked: nothing of the child's goes anywhere.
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
        // SAFETY: the slot is CLAIMED by the worker whose call made this writer, and the writer
        // borrows the call, so nobody else touches the bytes of its result; `end` is within the
        // payload, and `make_room` has allocated its memory.
        unsafe { copy(bytes, target.add(at)) };
    }

    /// Returns `true` if the offered bytes fit into the result buffer, and have memory there.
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

    /// Bytes that were offered.
    #[inline(always)]
    pub fn offered(&self) -> u64 {
        self.offered
    }

    /// Most bytes that fit.
    #[inline(always)]
    pub fn limit(&self) -> usize {
        self.ring.bytes_max()
    }
}
