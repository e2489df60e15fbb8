//! A client's range of slots: what is free, what waits, what is done and was not taken.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, SeqCst};
use std::sync::atomic::{AtomicU32, AtomicU64};

use meshwork_protocol::passes::frame::{Call, DISOWNED, INLINE_BYTES};
use meshwork_protocol::passes::layout::{Layout, WORD_SLOTS};
use meshwork_protocol::passes::ring::Slots as _;
use meshwork_protocol::passes::slot::{SlotState, SlotWord};
use meshwork_protocol::passes::{ClientIndex, ClosureId, PassId};

use super::bytes::{self, Arrived, Collected, FreeSlot, NewCall, OwnedSlots, WrittenSlot};
use super::locks::ByteLock;
use super::ring::PassRing;

/// A client's range of slots, with its lock.
#[derive(Debug)]
pub struct SlotRange {
    slots: OwnedSlots,
    /// How many slots, from the first, have memory behind their buffers of each kind.
    committed: [AtomicU32; 2],
    /// A bit for each reply that was found and left.
    left: Box<[AtomicU64]>,
    /// A bit for each slot that holds a pass of another client, which is dead.
    inherited: Box<[AtomicU64]>,
}

/// The two buffers of a slot.
#[derive(Clone, Copy)]
enum Buffers {
    Results,
    Arguments,
}

impl Buffers {
    fn of(self, layout: &Layout, slot: u32) -> usize {
        match self {
            Self::Results => layout.result_buffer(slot),
            Self::Arguments => layout.argument_buffer(slot),
        }
    }
}

/// The one who collects from a range at a time.
#[derive(Debug)]
pub struct Drain<'r> {
    range: &'r SlotRange,
    slots: bytes::Drain<'r>,
}

impl SlotRange {
    /// The range of a client whose lock is held. Slots that are free in it can be used; of those that
    /// are not, the replies are collected as one's own, but for those that were disowned: they are
    /// dropped and counted.
    pub(in crate::passes) fn new(ring: Arc<PassRing>, client: ClientIndex, lock: ByteLock) -> Self {
        let slots = OwnedSlots::new(ring, client, lock);
        let bits = || (0..slots.words()).map(|_| AtomicU64::new(0)).collect();
        let committed = [AtomicU32::new(0), AtomicU32::new(0)];
        let range = Self { committed, left: bits(), inherited: bits(), slots };
        for slot in range.all() {
            if range.word(slot).state() != Some(SlotState::Free)
                && range.ring().table().call(slot).load(Relaxed) & DISOWNED != 0
            {
                let (index, bit) = range.slots.place(slot);
                range.inherited[index].fetch_or(bit, AcqRel);
            }
        }
        range.find_unannounced();
        range
    }

    /// The memory.
    #[inline(always)]
    pub fn ring(&self) -> &PassRing {
        self.slots.ring()
    }

    /// The client that it belongs to.
    #[inline(always)]
    pub fn client(&self) -> ClientIndex {
        self.slots.client()
    }

    fn all(&self) -> std::ops::Range<u32> {
        self.ring().range(self.client())
    }

    /// A slot's word.
    #[inline(always)]
    pub fn word(&self, slot: u32) -> SlotWord {
        SlotWord::from_bits(self.ring().table().word(slot).load(Acquire))
    }

    /// Whether a slot holds a pass of another client, which is dead.
    pub fn is_inherited(&self, slot: u32) -> bool {
        let (index, bit) = self.slots.place(slot);
        self.inherited[index].load(Relaxed) & bit != 0
    }

    #[cold]
    fn drop_inherited(&self, slot: u32) {
        let (index, bit) = self.slots.place(slot);
        self.inherited[index].fetch_and(!bit, AcqRel);
        self.ring().header().orphaned.fetch_add(1, AcqRel);
    }

    /// A free slot; `None` while all are in use.
    #[inline]
    pub fn reserve(&self) -> Option<FreeSlot<'_>> {
        self.slots.reserve()
    }

    /// `count` free slots; `None` while there are fewer.
    pub fn reserve_all(&self, count: usize) -> Option<Vec<FreeSlot<'_>>> {
        self.slots.reserve_all(count)
    }

    /// Slots that could be reserved now.
    pub fn room(&self) -> u32 {
        self.slots.room()
    }

    /// Writes a call into a slot of this range, so that publishing it cannot fail.
    ///
    /// # Errors
    ///
    /// There is no memory for the slot's buffers.
    #[inline(always)]
    pub fn write<'s>(&self, slot: FreeSlot<'s>, new: &NewCall<'_>) -> io::Result<WrittenSlot<'s>> {
        self.make_room(slot.slot(), new.arguments.len())?;
        Ok(slot.write(new))
    }

    /// The same in several slots: all, or none.
    ///
    /// # Errors
    ///
    /// There is no memory for the slots' buffers.
    pub fn write_all<'s, 'a>(
        &self,
        slots: Vec<FreeSlot<'s>>,
        new: impl Iterator<Item = NewCall<'a>>,
    ) -> io::Result<Vec<WrittenSlot<'s>>> {
        slots.into_iter().zip(new).map(|(slot, new)| self.write(slot, &new)).collect()
    }

    /// Puts memory behind what a call with `arguments` bytes needs: also behind the result's
    /// place, for a worker must not find that there is no room for what it has made.
    #[inline]
    fn make_room(&self, slot: u32, arguments: usize) -> io::Result<()> {
        self.commit(Buffers::Results, slot)?;
        if arguments > INLINE_BYTES {
            self.commit(Buffers::Arguments, slot)?;
        }
        Ok(())
    }

    /// Puts memory behind a buffer of a slot.
    #[inline(always)]
    fn commit(&self, kind: Buffers, slot: u32) -> io::Result<()> {
        if slot - self.slots.first() < self.committed[kind as usize].load(Acquire) {
            return Ok(());
        }
        self.commit_slowly(kind, slot)
    }

    #[cold]
    fn commit_slowly(&self, kind: Buffers, slot: u32) -> io::Result<()> {
        let (layout, first) = (self.ring().layout(), self.slots.first());
        let each = layout.geometry.payload_bytes as usize;
        let count = self.all().len() as u32;
        let mut committed = count;
        if let Some(file) = self.ring().file()
            && each > 0
        {
            let begin = kind.of(layout, first);
            let from = kind.of(layout, first + self.committed[kind as usize].load(Acquire));
            let to = kind.of(layout, slot) + each;
            if to <= from {
                // Another thread has done it meanwhile.
                return Ok(());
            }
            let end = file.commit(from, to - from, begin + count as usize * each)?;
            committed = ((end - begin) / each) as u32;
        }
        self.committed[kind as usize].fetch_max(committed, AcqRel);
        Ok(())
    }

    /// Takes back a call that no worker has claimed: its tag, and its slot. `None` if it is too late.
    pub fn take_back(&self, pass: PassId) -> Option<(u64, FreeSlot<'_>)> {
        let taken = self.slots.take_back(pass)?;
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

    /// Lets a slot be used that was held.
    pub fn release(&self, slot: u32) {
        self.slots.release(slot);
    }

    /// Slots that hold a reply to this client.
    pub fn done(&self) -> impl Iterator<Item = u32> + '_ {
        self.all().filter(|slot| self.word(*slot).is_done() && !self.is_inherited(*slot))
    }

    /// Whether nothing is in any slot.
    pub fn is_all_free(&self) -> bool {
        self.all().all(|slot| self.word(slot).state() == Some(SlotState::Free))
    }

    /// Slots whose call waits, and how often it was begun.
    pub fn waiting(&self) -> impl Iterator<Item = (PassId, ClosureId, u8)> + '_ {
        self.all().filter_map(|slot| {
            let word = self.word(slot);
            let call = Call::from_bits(self.ring().table().call(slot).load(Relaxed));
            let pass = PassId { slot, generation: word.generation() };
            word.is_ready().then_some((pass, call.closure, word.attempt()))
        })
    }

    /// Slots whose call waits, and has this tag.
    pub fn tagged(&self, tag: u64) -> impl Iterator<Item = PassId> + '_ {
        let table = self.ring().table();
        let has_tag = move |pass: &PassId| table.slot(pass.slot).tag.load(Relaxed) == tag;
        self.waiting().map(|(pass, ..)| pass).filter(has_tag)
    }

    /// The right to collect; `None` while another thread has it.
    pub fn drain(&self) -> Option<Drain<'_>> {
        Some(Drain { range: self, slots: self.slots.drain()? })
    }

    /// Whether any slot may be done.
    #[inline]
    pub fn has_news(&self) -> bool {
        let first_slots = self.all().step_by(WORD_SLOTS as usize);
        first_slots.into_iter().any(|slot| self.ring().completions(slot).load(SeqCst) != 0)
    }

    /// Whether any reply was left by who did not want it.
    pub fn has_left(&self) -> bool {
        self.left.iter().any(|word| word.load(Relaxed) != 0)
    }

    /// Slots that are done though nobody said so: found by looking at each.
    pub fn find_unannounced(&self) {
        for slot in self.all() {
            if self.word(slot).is_done() {
                self.ring().completions(slot).fetch_or(1 << (slot % WORD_SLOTS), AcqRel);
            }
        }
    }
}

impl Drain<'_> {
    /// Hands every reply that is there to `each`, which says whether it has taken it: one that is
    /// left stays, and is handed out again to who asks for `left` ones too. How many were taken.
    #[inline]
    pub fn collect(&mut self, left: bool, mut each: impl FnMut(Arrived<'_>) -> bool) -> usize {
        let range = self.range;
        let ring = range.ring();
        let mut collected = 0;
        for index in 0..range.slots.words() {
            let first = range.slots.first() + index as u32 * WORD_SLOTS;
            let completions = ring.completions(first);
            let mut bits = 0;
            if completions.load(Relaxed) != 0 {
                bits = completions.swap(0, AcqRel);
            }
            if left && range.left[index].load(Relaxed) != 0 {
                bits |= range.left[index].swap(0, AcqRel);
            }
            let mut coming = bits;
            while coming != 0 {
                ring.table().fetch(first + coming.trailing_zeros());
                coming &= coming - 1;
            }
            let inherited = range.inherited[index].load(Relaxed);
            let mut replies = Replies { left: &range.left[index], coming: bits, kept: 0 };
            let mut word = self.slots.word(index);
            while replies.coming != 0 {
                let bit = replies.coming.trailing_zeros();
                if inherited & 1 << bit != 0 {
                    if word.collect(bit, &mut |_| true) == Collected::Taken {
                        range.drop_inherited(first + bit);
                    }
                } else {
                    match word.collect(bit, &mut each) {
                        Collected::Nothing => {}
                        Collected::Taken => collected += 1,
                        Collected::Left => replies.kept |= 1 << bit,
                    }
                }
                replies.coming &= replies.coming - 1;
            }
        }
        if collected > 0 {
            let counter = ring.client(range.client()).collected();
            counter.store(counter.load(Relaxed).wrapping_add(collected as u64), Relaxed);
        }
        collected
    }
}

/// Replies of one word that are not taken: left for later when this is dropped, also by a panic of the
/// closure that takes them.
struct Replies<'r> {
    left: &'r AtomicU64,
    /// Not looked at yet.
    coming: u64,
    kept: u64,
}

impl Drop for Replies<'_> {
    #[inline(always)]
    fn drop(&mut self) {
        let kept = self.kept | self.coming;
        if kept != 0 {
            self.left.fetch_or(kept, AcqRel);
        }
    }
}
