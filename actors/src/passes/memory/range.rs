//! A client's range of slots. Tracks which are free, which are waiting, and which hold an
//! uncollected reply.

use std::io;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64};
use std::sync::{Arc, Mutex, PoisonError};

use meshwork_protocol::passes::bounds::PASS_CLIENT_SLOTS_MAX;
use meshwork_protocol::passes::buffers::{BufferReservation, IdleSlots};
use meshwork_protocol::passes::completions::{CompletionBitmap, ones, take_announced};
use meshwork_protocol::passes::frame::{CallDescriptor, DISOWNED};
use meshwork_protocol::passes::layout::WORD_SLOTS;
use meshwork_protocol::passes::ring::PassSlots as _;
use meshwork_protocol::passes::slot::{SlotState, SlotWord};
use meshwork_protocol::passes::{ClientIndex, ClosureId, PassId};
use meshwork_protocol::time::Instant;

use super::bytes::{self, Collected, FoundSlots, FreeSlot, OwnedSlots, WrittenSlot};
use super::contents::{Arrived, NewCall};
use super::locks::ByteLock;
use super::ring::PassRing;
use super::rows::PaddedWord;

/// The increment between the sort keys of consecutive passes. Sort keys order passes by submission.
/// A key's bits below this value hold the slot's position in its client's range.
const ORDER_STEP: u64 = PASS_CLIENT_SLOTS_MAX as u64;

/// The slots of one client, together with the lock on the client's row.
#[derive(Debug)]
pub struct SlotRange {
    slots: OwnedSlots,
    /// For each slot, the [`BufferReservation`] that this client has allocated. Only the holder of
    /// a slot's token accesses that slot's entry.
    reserved: Box<[AtomicU8]>,
    /// Locked while idle slots are taken out of use to release their memory.
    idle: Mutex<IdleSlots>,
    is_releasing: AtomicBool,
    /// A bit for each reply that a collector found but left in its slot.
    left: Box<[AtomicU64]>,
    /// A bit for each slot whose reply will be dropped. Either the slot's pass belongs to a
    /// different, dead client, or the pass was abandoned at its deadline.
    inherited: Box<[AtomicU64]>,
    /// A bit for each reply that a sweep announced because the worker had not set the completion
    /// bit. The worker may still set the completion bit later. The bit in `guessed` stays set until
    /// that late completion bit has been cleared.
    guessed: Box<[AtomicU64]>,
    /// The sort key of each slot's pass, in submission order. `last_order` is the latest key. There
    /// is no lock, so concurrently submitted passes are unordered.
    order: Box<[AtomicU64]>,
    last_order: AtomicU64,
}

/// The exclusive right to collect replies from a range.
#[derive(Debug)]
pub struct ReplyDrain<'r> {
    range: &'r SlotRange,
    slots: bytes::DrainToken<'r>,
}

impl SlotRange {
    /// Creates the range of a client whose lock is held.
    ///
    /// Free slots become available, and the client inherits the replies in the other slots. Replies
    /// that are marked as disowned are dropped and counted instead.
    pub(in crate::passes) fn new(ring: Arc<PassRing>, client: ClientIndex, lock: ByteLock) -> Self {
        let slots = OwnedSlots::new(ring, client, lock);
        let bits = || (0..slots.words()).map(|_| AtomicU64::new(0)).collect();
        let reserved = slots.ring().range(client).map(|_| AtomicU8::default()).collect();
        let (idle, is_releasing) = Default::default();
        let order = (0..slots.words() as u64 * u64::from(WORD_SLOTS)).map(AtomicU64::new).collect();
        let (left, inherited, guessed, last_order) = (bits(), bits(), bits(), AtomicU64::new(0));
        let range = Self {
            slots,
            reserved,
            idle,
            is_releasing,
            left,
            inherited,
            guessed,
            order,
            last_order,
        };
        for slot in range.all() {
            if range.word(slot).state() != Some(SlotState::Free) && range.ring().is_disowned(slot) {
                let (index, bit) = range.slots.bit_of(slot);
                range.inherited[index].fetch_or(bit, AcqRel);
            }
        }
        range.find_unannounced();
        range
    }

    /// Returns the shared memory that contains the slots.
    #[inline(always)]
    pub fn ring(&self) -> &PassRing {
        self.slots.ring()
    }

    /// Returns the client that owns the slots.
    #[inline(always)]
    pub fn client(&self) -> ClientIndex {
        self.slots.client()
    }

    fn all(&self) -> std::ops::Range<u32> {
        self.ring().range(self.client())
    }

    /// Loads the state word of a slot.
    #[inline(always)]
    pub fn word(&self, slot: u32) -> SlotWord {
        SlotWord::from_bits(self.ring().table().word(slot).load(Acquire))
    }

    /// Returns `true` if the slot holds a pass left by a different client that has died, or a pass
    /// that this client stopped waiting for at its deadline.
    #[inline]
    pub fn is_inherited(&self, slot: u32) -> bool {
        let (index, bit) = self.slots.bit_of(slot);
        self.inherited[index].load(Relaxed) & bit != 0
    }

    #[cold]
    fn drop_inherited(&self, slot: u32) {
        let (index, bit) = self.slots.bit_of(slot);
        self.inherited[index].fetch_and(!bit, AcqRel);
        self.ring().header().orphaned.fetch_add(1, AcqRel);
    }

    /// Reserves a free slot, or returns `None` if all slots are in use.
    #[inline(always)]
    pub fn reserve(&self) -> Option<FreeSlot<'_>> {
        self.slots.reserve().or_else(|| self.after_release().reserve())
    }

    /// Reserves `count` free slots, or returns `None` if fewer are free.
    pub fn reserve_all(&self, count: usize) -> Option<Vec<FreeSlot<'_>>> {
        self.slots.reserve_all(count).or_else(|| self.after_release().reserve_all(count))
    }

    /// Waits until no thread is releasing the memory of idle slots. During a release, those slots
    /// appear to be in use.
    #[cold]
    fn after_release(&self) -> &OwnedSlots {
        if self.is_releasing.load(SeqCst) {
            drop(self.idle.lock());
        }
        &self.slots
    }

    /// Returns the number of slots that can be reserved right now.
    #[inline]
    pub fn room(&self) -> u32 {
        self.slots.room()
    }

    /// Writes a call into a slot of this range, so that publishing it cannot fail.
    ///
    /// # Errors
    ///
    /// Returns an error if space for the slot's buffers cannot be allocated.
    #[inline(always)]
    pub fn write<'s>(&self, slot: FreeSlot<'s>, new: &NewCall<'_>) -> io::Result<WrittenSlot<'s>> {
        self.make_room(slot.slot(), new.arguments.len())?;
        Ok(slot.write(new))
    }

    /// Writes one call into each of several slots. Either all calls are written, or none is.
    ///
    /// # Errors
    ///
    /// Returns an error if space for the buffers of any slot cannot be allocated.
    pub fn write_all<'s, 'a>(
        &self,
        slots: Vec<FreeSlot<'s>>,
        new: impl Iterator<Item = NewCall<'a>>,
    ) -> io::Result<Vec<WrittenSlot<'s>>> {
        slots.into_iter().zip(new).map(|(slot, new)| self.write(slot, &new)).collect()
    }

    /// Makes a written call available to workers. The caller must then wake a worker.
    #[inline(always)]
    pub fn publish(&self, slot: WrittenSlot<'_>) -> PassId {
        let position = slot.pass().slot - self.slots.first();
        let order = self.last_order.load(Relaxed).wrapping_add(ORDER_STEP);
        self.last_order.store(order, Relaxed);
        self.order[position as usize].store(order | u64::from(position), Relaxed);
        slot.publish()
    }

    /// Returns the slot to poll with [`CollectScope::At`], if only one pass is in flight and its slot can
    /// be polled that way.
    #[inline(always)]
    pub fn leading(&self) -> Option<u32> {
        self.slots.leading()
    }

    /// Returns `true` if the slot holds a reply, in which case its cache lines are also prefetched.
    #[inline(always)]
    pub fn watch(&self, slot: u32) -> bool {
        let is_done = self.ring().word(slot).is_done();
        if is_done {
            self.ring().table().fetch(slot);
        }
        is_done
    }

    #[inline(always)]
    fn reserved(&self, slot: u32) -> &AtomicU8 {
        &self.reserved[(slot - self.slots.first()) as usize]
    }

    /// Allocates the buffer memory for a call with `arguments` bytes, unless the slot already has
    /// enough.
    #[inline(always)]
    fn make_room(&self, slot: u32, arguments: usize) -> io::Result<()> {
        let needed = BufferReservation::for_arguments(arguments);
        if needed <= BufferReservation(self.reserved(slot).load(Relaxed)) {
            return Ok(());
        }
        self.allocate(slot, needed)
    }

    #[cold]
    fn allocate(&self, slot: u32, needed: BufferReservation) -> io::Result<()> {
        let ring = self.ring();
        // Allocate the result buffer first. That step also marks the slot as having memory to
        // release later.
        ring.allocate_result(slot, needed.result_bytes())?;
        if let Some(file) = ring.file() {
            file.commit(ring.layout().argument_buffer(slot), needed.argument_bytes())?;
        }
        self.reserved(slot).store(needed.0, Relaxed);
        Ok(())
    }

    /// Releases the memory of the slots that have been idle for a while. Call this regularly.
    pub(in crate::passes) fn release_idle(&self, now: Instant) {
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        let positions = idle.check(now, self.all().map(|slot| self.word(slot)));
        self.is_releasing.store(true, SeqCst);
        self.release_memory(positions.into_iter().map(|position| self.slots.first() + position));
        self.is_releasing.store(false, SeqCst);
    }

    /// Releases the memory of all free slots. Called when the client has left or died.
    pub(in crate::passes) fn release_free(&self) {
        self.release_memory(self.all());
    }

    fn release_memory(&self, slots: impl Iterator<Item = u32>) {
        let with_memory = slots.filter(|slot| self.ring().allocated(*slot) > 0);
        let free: Vec<FreeSlot<'_>> =
            with_memory.filter_map(|slot| self.slots.take(slot)).collect();
        for run in free.chunk_by(|a, b| a.slot() + 1 == b.slot()) {
            run.iter()
                .for_each(|it| self.reserved(it.slot()).store(BufferReservation::NONE.0, Relaxed));
            self.ring().release_buffers(run[0].slot(), run.len());
        }
    }

    /// Iterates over this client's passes that are still running after their deadline. Yields the
    /// slot and the CLAIMED state word of each.
    pub(in crate::passes) fn overdue(&self) -> impl Iterator<Item = (u32, SlotWord)> + '_ {
        (0..).zip(self.ring().workers()).filter_map(|(worker, row)| {
            let deadline = Some(row.deadline()).filter(|deadline| deadline.is_abandoned())?;
            let slot = u32::try_from(row.current().load(Relaxed).checked_sub(1)?).ok()?;
            let word = self.all().contains(&slot).then(|| self.word(slot))?;
            let is_running = word.state() == Some(SlotState::Claimed) && word.worker().0 == worker;
            // Read the deadline again, because the worker may have started the slot's next pass
            // meanwhile.
            let is_same = row.deadline() == deadline;
            (is_running && is_same && !self.is_inherited(slot)).then_some((slot, word))
        })
    }

    /// Cancels a call that no worker has claimed, and returns its tag and the freed slot. Returns
    /// `None` if it is too late.
    pub fn withdraw(&self, pass: PassId) -> Option<(u64, FreeSlot<'_>)> {
        let taken = self.slots.withdraw(pass)?;
        if self.is_inherited(pass.slot) {
            self.drop_inherited(pass.slot);
            return None;
        }
        Some(taken)
    }

    /// Keeps a free slot from being used, until [`release`](Self::release).
    pub fn hold(&self, slot: FreeSlot<'_>) {
        self.slots.hold(slot);
    }

    /// Makes a held slot available again.
    pub fn release(&self, slot: u32) {
        self.slots.release(slot);
    }

    /// Iterates over the slots that hold a reply to this client.
    pub fn done(&self) -> impl Iterator<Item = u32> + '_ {
        self.all().filter(|slot| self.word(*slot).is_done() && !self.is_inherited(*slot))
    }

    /// Returns `true` if all slots are free.
    pub fn is_all_free(&self) -> bool {
        self.all().all(|slot| self.word(slot).state() == Some(SlotState::Free))
    }

    /// Iterates over the passes that are waiting for a worker, each with its closure and attempt
    /// number.
    pub fn waiting(&self) -> impl Iterator<Item = (PassId, ClosureId, u8)> + '_ {
        self.all().filter_map(|slot| {
            let word = self.word(slot);
            let call = CallDescriptor::from_bits(self.ring().table().call(slot).load(Relaxed));
            let pass = PassId { slot, generation: word.generation() };
            word.is_ready().then_some((pass, call.closure, word.attempt()))
        })
    }

    /// Iterates over the waiting passes that have the given tag.
    pub fn tagged(&self, tag: u64) -> impl Iterator<Item = PassId> + '_ {
        let table = self.ring().table();
        let has_tag = move |pass: &PassId| table.slot(pass.slot).tag.load(Relaxed) == tag;
        self.waiting().map(|(pass, ..)| pass).filter(has_tag)
    }

    /// Acquires the exclusive right to collect replies. Returns `None` if another thread holds it.
    #[inline]
    pub fn drain(&self) -> Option<ReplyDrain<'_>> {
        Some(ReplyDrain { range: self, slots: self.slots.drain()? })
    }

    /// Returns `true` if any slot may hold a reply.
    #[inline]
    pub fn has_completions(&self) -> bool {
        self.ring().completions_of(self.client()).iter().any(|line| line.0.load(SeqCst) != 0)
    }

    /// Returns `true` if a collecting thread skipped a reply and left it in its slot.
    #[inline]
    pub fn has_left(&self) -> bool {
        self.left.iter().any(|word| word.load(Relaxed) != 0)
    }

    /// Scans all slots for replies that no worker announced, and marks them for collection.
    pub fn find_unannounced(&self) {
        for (first, guessed) in self.all().step_by(WORD_SLOTS as usize).zip(&self.guessed) {
            let done = (0..WORD_SLOTS).filter(|bit| self.word(first + bit).is_done());
            let completions = self.ring().completions(first);
            let (done, announced) =
                (done.fold(0, |bits, bit| bits | 1 << bit), completions.load(Acquire));
            let bits = done & !announced;
            guessed.store(bits | guessed.load(Relaxed) & announced, Relaxed);
            if bits != 0 {
                completions.fetch_or(bits, AcqRel);
            }
        }
    }
}

/// Which replies to collect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CollectScope {
    /// The replies announced since the last collection.
    Announced,
    /// The announced replies, and those that an earlier collection left in their slots.
    All,
    /// The reply in the [leading](SlotRange::leading) slot. The completion bits are not read, so
    /// their cache line stays with the worker.
    At(u32),
}

impl ReplyDrain<'_> {
    /// Stops waiting for the pass in a slot, and returns its tag. The slot stays in use until the
    /// worker finishes, and the reply is then dropped.
    pub(in crate::passes) fn abandon(&self, slot: u32) -> u64 {
        let (index, bit) = self.range.slots.bit_of(slot);
        self.range.inherited[index].fetch_or(bit, AcqRel);
        let slot = self.range.ring().table().slot(slot);
        slot.call.fetch_or(DISOWNED, AcqRel);
        slot.tag.load(Relaxed)
    }

    /// Offers replies to `each` in submission order, and returns the number accepted.
    ///
    /// If `each` returns `false`, the reply stays in its slot, and [`CollectScope::All`] offers it again.
    #[inline(always)]
    pub fn collect(
        &mut self,
        scope: CollectScope,
        mut each: impl FnMut(Arrived<'_>) -> bool,
    ) -> usize {
        let range = self.range;
        let (mut collector, found) = self.slots.split();
        found.order.clear();
        match scope {
            CollectScope::At(slot) if range.is_done_alone(slot) => {
                found.order.push((slot - range.slots.first()).into());
            }
            _ => range.find(scope != CollectScope::Announced, found),
        }
        let (mut rest, mut collected) = (RemainingReplies { range, order: &found.order }, 0);
        while let [next, later @ ..] = rest.order {
            let slot = range.slot_of(*next);
            if range.is_inherited(slot) {
                if collector.collect(slot, &mut |_| true) == Collected::Taken {
                    range.drop_inherited(slot);
                }
            } else {
                match collector.collect(slot, &mut each) {
                    Collected::Nothing => {}
                    Collected::Taken => collected += 1,
                    Collected::Left => range.leave(slot),
                }
            }
            rest.order = later;
        }
        if collected > 0 {
            let counter = range.ring().client(range.client()).collected();
            counter.store(counter.load(Relaxed).wrapping_add(collected as u64), Relaxed);
        }
        collected
    }
}

/// These methods require the caller to hold the range's `ReplyDrain`.
impl SlotRange {
    /// Finds the slots that may be DONE, prefetches them, and sorts them in submission order.
    fn find(&self, with_left: bool, FoundSlots { bits, order }: &mut FoundSlots) {
        let lines = self.ring().completions_of(self.client());
        take_announced(&OwnCompletions { range: self, lines }, bits);
        for ((index, bits), left) in (0..).zip(bits).zip(&self.left) {
            if with_left {
                *bits |= left.load(Relaxed);
            }
            left.store(left.load(Relaxed) & !*bits, Relaxed);
            for position in ones(std::mem::take(bits)).map(|bit| index * WORD_SLOTS + bit) {
                self.ring().table().fetch(self.slots.first() + position);
                order.push(self.order[position as usize].load(Relaxed));
            }
        }
        // The sort keys consist of a few runs that are already sorted, so the stable sort only has
        // to merge them.
        order.sort();
    }

    #[inline(always)]
    fn slot_of(&self, order: u64) -> u32 {
        self.slots.first() + (order % ORDER_STEP) as u32
    }

    /// Returns whether `slot` is DONE and holds the only pass in flight.
    ///
    /// Checks the slot's state first, and then counts the passes in flight again, because another
    /// thread may have submitted this pass after the caller's count.
    #[inline(always)]
    fn is_done_alone(&self, slot: u32) -> bool {
        let (index, bit) = self.slots.bit_of(slot);
        self.left[index].load(Relaxed) & bit == 0
            && self.word(slot).is_done()
            && self.room() as usize + 1 == self.order.len()
    }

    fn leave(&self, slot: u32) {
        let (index, bit) = self.slots.bit_of(slot);
        self.left[index].store(self.left[index].load(Relaxed) | bit, Relaxed);
    }
}

struct OwnCompletions<'r> {
    range: &'r SlotRange,
    lines: &'r [PaddedWord],
}

impl CompletionBitmap for OwnCompletions<'_> {
    type Word = AtomicU64;

    #[inline(always)]
    fn word(&self, index: usize) -> &AtomicU64 {
        &self.lines[index].0
    }

    /// Returns the slots whose completion bits may be stale. This always includes the word's first
    /// slot, whose reply can be collected without clearing its bit.
    #[inline(always)]
    fn doubtful(&self, index: usize) -> u64 {
        1 | self.range.guessed[index].load(Relaxed)
    }

    fn is_done(&self, index: usize, bit: u32) -> bool {
        self.range.word(self.range.slots.first() + index as u32 * WORD_SLOTS + bit).is_done()
    }
}

/// Replies that were found but not yet offered to the callback. If the callback panics, this
/// guard's `drop` keeps them for a later collection.
struct RemainingReplies<'r> {
    range: &'r SlotRange,
    order: &'r [u64],
}

impl Drop for RemainingReplies<'_> {
    #[inline(always)]
    fn drop(&mut self) {
        self.order.iter().for_each(|order| self.range.leave(self.range.slot_of(*order)));
    }
}
