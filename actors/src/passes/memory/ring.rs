//! A typed view of a pass directory's shared memory.
//!
//! This module applies the rules in [`meshwork_protocol::passes`] to that memory. All records
//! consist of atomics (see [`rows`](super::rows)). The bytes of calls and replies are accessed only
//! through the tokens in [`bytes`](super::bytes).

use std::cell::UnsafeCell;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed};
use std::{fmt, io};

use meshwork_protocol::job::trace::TraceContext;
use meshwork_protocol::passes::blame::WorkerDeath;
use meshwork_protocol::passes::board::{Board, Memory, Recovered};
use meshwork_protocol::passes::frame::{CallDescriptor, DISOWNED, INLINE_BYTES, ReplyDescriptor};
use meshwork_protocol::passes::layout::{Layout, PAGE_BYTES, PASS_CLOSURES_MAX, WORD_SLOTS};
use meshwork_protocol::passes::ring::{HintRing, PassSlots};
use meshwork_protocol::passes::slot::{SlotState, SlotWord};
use meshwork_protocol::passes::{ClientIndex, ClosureId, Priority, WorkerIndex};

use super::file::MappedFile;
use super::locks::ByteLock;
use super::map::{Mapping, ProcessMark, Section, prefetch_line};
use super::parking::wake;
use super::rows::{
    ClientRow, ClosureRow, Extras, HeaderWords, PaddedWord, PassSlot, RingEnds, WorkerRow,
};

/// The data on which [`Board`] operates: the slots, the hint rings (the queues in which workers
/// look for passes), and the bitmap of sleeping workers.
pub struct SlotTable {
    slots: Section<PassSlot>,
    /// The head and tail of each priority's hint ring.
    ends: Section<RingEnds>,
    cells: [Section<AtomicU64>; 2],
    sleepers: Section<AtomicU64>,
}

impl fmt::Debug for SlotTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SlotTable({})", self.slots.len())
    }
}

impl SlotTable {
    #[inline(always)]
    pub(super) fn slot(&self, slot: u32) -> &PassSlot {
        &self.slots[slot as usize]
    }

    /// Prefetches the slot's cache lines.
    #[inline(always)]
    pub(super) fn fetch(&self, slot: u32) {
        let slot = self.slot(slot);
        prefetch_line(&slot.word);
        prefetch_line(&slot.reply);
    }
}

impl PassSlots for SlotTable {
    type Word = AtomicU64;

    #[inline(always)]
    fn count(&self) -> u32 {
        self.slots.len() as u32
    }

    #[inline(always)]
    fn word(&self, slot: u32) -> &AtomicU64 {
        &self.slot(slot).word
    }

    #[inline(always)]
    fn call(&self, slot: u32) -> &AtomicU64 {
        &self.slot(slot).call
    }

    #[inline(always)]
    fn prefetch(&self, slot: u32) {
        self.fetch(slot);
    }

    #[inline(always)]
    fn prefetch_word(&self, word: &AtomicU64) {
        prefetch_line(word);
    }
}

impl Memory for SlotTable {
    #[inline(always)]
    fn hints(&self, priority: Priority) -> HintRing<'_, AtomicU64> {
        let ends = &self.ends[priority as usize];
        HintRing::new(&ends.head.0, &ends.tail.0, &self.cells[priority as usize])
    }

    #[inline(always)]
    fn sleepers(&self) -> &[AtomicU64] {
        &self.sleepers
    }
}

/// This process's view of the shared memory of one pass directory.
#[derive(Debug)]
pub struct PassRing {
    table: SlotTable,
    extras: Section<Extras>,
    /// For each slot, how many bytes of its result buffer are allocated. Only the slot's current
    /// owner writes its entry.
    allocated: Section<AtomicU64>,
    header: Section<HeaderWords>,
    workers: Section<WorkerRow>,
    clients: Section<ClientRow>,
    closures: Section<ClosureRow>,
    beats: Section<AtomicU64>,
    completions: Section<PaddedWord>,
    map: Arc<Mapping>,
    /// The mapped pass file, or `None` if heap memory is used instead.
    file: Option<MappedFile>,
    layout: Layout,
    mark: ProcessMark,
}

impl PassRing {
    /// Creates a view of a memory-mapped pass file.
    pub fn mapped(file: MappedFile) -> Self {
        let (layout, map) = (*file.layout(), Arc::clone(file.mapping()));
        Self::over(map, Some(file), layout)
    }

    /// Creates a ring in private heap memory, with all buffers allocated up front. This lets memory
    /// checkers detect out-of-bounds accesses.
    pub fn on_heap(layout: Layout) -> Self {
        Self::over(Arc::new(Mapping::on_heap(layout.file_bytes)), None, layout)
    }

    fn over(map: Arc<Mapping>, file: Option<MappedFile>, layout: Layout) -> Self {
        let (workers, clients) = (layout.geometry.workers, layout.geometry.clients);
        let slots = layout.slot_count() as usize;
        let cells = layout.ring_cells as usize;
        let ring = |index: usize| map.section(layout.cells + index * cells * 8, cells);
        Self {
            table: SlotTable {
                slots: map.section(layout.slots, slots),
                ends: map.section(layout.rings, 2),
                cells: [ring(0), ring(1)],
                sleepers: map.section(layout.sleepers, workers as usize / 64),
            },
            extras: map.section(layout.extras, slots),
            allocated: map.section(layout.allocated, slots),
            header: map.section(0, 1),
            workers: map.section(layout.workers, workers as usize),
            clients: map.section(layout.clients, clients as usize),
            closures: map.section(layout.closures, PASS_CLOSURES_MAX),
            beats: map.section(layout.beats, (workers + clients) as usize),
            completions: map.section(layout.completions, slots / WORD_SLOTS as usize),
            mark: map.mark(),
            map,
            file,
            layout,
        }
    }

    /// Returns the offsets and sizes of the sections of the shared memory.
    #[inline(always)]
    pub fn layout(&self) -> &Layout {
        &self.layout
    }

    /// Returns the mapped file, or `None` if the ring is in heap memory.
    pub fn file(&self) -> Option<&MappedFile> {
        self.file.as_ref()
    }

    /// Returns `true` if this process can use the ring. A forked child cannot, because it does not
    /// inherit the mapping.
    #[inline(always)]
    pub fn is_here(&self) -> bool {
        self.mark.is_here()
    }

    /// Panics in a forked child, which would otherwise crash on unmapped memory without a message.
    #[inline(always)]
    pub(super) fn assert_here(&self) {
        assert!(
            self.is_here(),
            "pass handles cannot be used after a fork; open the pass directory again in this \
             process"
        );
    }

    /// Returns the mutable fields of the file header.
    pub fn header(&self) -> &HeaderWords {
        self.assert_here();
        &self.header[0]
    }

    /// Returns the worker table.
    #[inline]
    pub fn workers(&self) -> &[WorkerRow] {
        self.assert_here();
        &self.workers
    }

    /// Returns one row of the worker table.
    #[inline]
    pub fn worker(&self, index: WorkerIndex) -> &WorkerRow {
        &self.workers()[usize::from(index.0)]
    }

    /// Returns the client table.
    #[inline]
    pub fn clients(&self) -> &[ClientRow] {
        self.assert_here();
        &self.clients
    }

    /// Returns one row of the client table.
    #[inline]
    pub fn client(&self, index: ClientIndex) -> &ClientRow {
        &self.clients()[usize::from(index.0)]
    }

    /// Returns the closure table.
    pub fn closures(&self) -> &[ClosureRow] {
        self.assert_here();
        &self.closures
    }

    /// Returns the heartbeat counters of all workers, followed by those of all clients.
    pub fn beats(&self) -> &[AtomicU64] {
        self.assert_here();
        &self.beats
    }

    /// Returns the range of slot indices that belongs to a client.
    #[inline]
    pub fn range(&self, client: ClientIndex) -> std::ops::Range<u32> {
        let each = self.layout.geometry.slots_per_client;
        let first = u32::from(client.0) * each;
        first..first + each
    }

    /// Returns the word that holds `slot`'s completion bit. Each word covers 64 slots.
    #[inline(always)]
    pub(super) fn completions(&self, slot: u32) -> &AtomicU64 {
        self.assert_here();
        &self.completions[(slot / WORD_SLOTS) as usize].0
    }

    /// Returns all completion words of a client.
    #[inline(always)]
    pub(super) fn completions_of(&self, client: ClientIndex) -> &[PaddedWord] {
        self.assert_here();
        let slots = self.range(client);
        &self.completions[(slots.start / WORD_SLOTS) as usize..(slots.end / WORD_SLOTS) as usize]
    }

    /// Returns the slot table. Direct access can violate the exclusivity that the slot tokens
    /// guarantee.
    #[inline(always)]
    pub(super) fn table(&self) -> &SlotTable {
        &self.table
    }

    pub(super) fn extras(&self, slot: u32) -> &Extras {
        &self.extras[slot as usize]
    }

    /// Returns the time limit for one attempt of the call in a slot, in microseconds. The call must
    /// have a deadline. Returns 0 if there is no such slot.
    pub(in crate::passes) fn limit_us(&self, slot: u64) -> u64 {
        self.extras.get(slot as usize).map_or(0, |extras| extras.deadline_us.load(Relaxed))
    }

    /// Returns how many bytes of a slot's result buffer are known to be allocated.
    #[inline]
    pub(super) fn allocated(&self, slot: u32) -> usize {
        self.allocated[slot as usize].load(Relaxed) as usize
    }

    /// Allocates memory for the first `bytes` of a slot's result buffer. The caller must own the
    /// slot.
    #[cold]
    pub(super) fn allocate_result(&self, slot: u32, bytes: usize) -> io::Result<()> {
        let payload_bytes = self.layout.geometry.payload_bytes as usize;
        let bytes = bytes.next_multiple_of(PAGE_BYTES).min(payload_bytes);
        if let Some(file) = &self.file {
            file.commit(self.layout.result_buffer(slot), bytes)?;
        }
        self.allocated[slot as usize].store(bytes as u64, Relaxed);
        Ok(())
    }

    /// Releases the buffer memory of `count` consecutive slots of one client. The caller must own
    /// those slots.
    pub(super) fn release_buffers(&self, first: u32, count: usize) {
        if let Some(file) = &self.file {
            let bytes = count * self.layout.geometry.payload_bytes as usize;
            file.release(self.layout.argument_buffer(first), bytes);
            file.release(self.layout.result_buffer(first), bytes);
        }
        self.allocated[first as usize..][..count].iter().for_each(|bytes| bytes.store(0, Relaxed));
    }

    /// Returns the trace context of the call in a slot, if it has one.
    pub(in crate::passes) fn trace(&self, slot: u32) -> Option<TraceContext> {
        self.call(slot).traced.then(|| TraceContext::parse(&self.extras(slot).trace.read()))?
    }

    /// Loads the state word of a slot.
    #[inline]
    pub fn word(&self, slot: u32) -> SlotWord {
        self.assert_here();
        SlotWord::from_bits(self.table.word(slot).load(Acquire))
    }

    /// Loads the descriptor of the call in a slot.
    pub fn call(&self, slot: u32) -> CallDescriptor {
        self.assert_here();
        CallDescriptor::from_bits(self.table.call(slot).load(Relaxed))
    }

    /// Marks a worker as asleep: see [`Board::fall_asleep`].
    pub fn fall_asleep(&self, worker: WorkerIndex) {
        self.board().fall_asleep(worker);
    }

    /// Marks a worker as awake: see [`Board::wake_up`].
    pub fn wake_up(&self, worker: WorkerIndex) -> bool {
        self.board().wake_up(worker)
    }

    /// Returns the [`Board`] for this memory. Direct access can violate the exclusivity that the
    /// slot tokens guarantee.
    #[inline(always)]
    pub(in crate::passes) fn board(&self) -> Board<'_, SlotTable> {
        self.assert_here();
        Board { memory: &self.table }
    }

    /// Returns the client that a slot belongs to.
    #[inline(always)]
    pub fn client_of(&self, slot: u32) -> ClientIndex {
        ClientIndex((slot >> self.layout.geometry.slots_per_client.trailing_zeros()) as u16)
    }

    /// Notifies a slot's client that the slot may hold a reply, and wakes the client if it is
    /// asleep.
    #[inline(always)]
    pub fn notify_client(&self, slot: u32) {
        let row = self.client(self.client_of(slot));
        if self.board().announce(self.completions(slot), 1 << (slot % WORD_SLOTS), &row.sleeping) {
            wake_client(row);
        }
    }

    /// Wakes one sleeping worker for which `can_run` returns `true`. Returns `false` if there is
    /// none.
    #[inline(always)]
    pub fn wake_worker(&self, can_run: impl Fn(WorkerIndex) -> bool) -> bool {
        match self.board().take_sleeper(can_run) {
            Some(worker) => {
                wake(&self.worker(worker).wake);
                true
            }
            None => false,
        }
    }

    /// Iterates over the closure table in linear probing order for `id`.
    fn probe(&self, id: ClosureId) -> impl Iterator<Item = (u16, &ClosureRow)> {
        let begin = id.0 as usize % PASS_CLOSURES_MAX;
        let rows = self.closures().iter().enumerate();
        let (later, first) = (rows.clone().skip(begin), rows.take(begin));
        later.chain(first).map(|(index, row)| (index as u16, row))
    }

    /// Returns a closure's index in the closure table, adding the closure if necessary. Returns
    /// `None` if the table is full.
    pub fn closure_row(&self, id: ClosureId, name: &str) -> Option<u16> {
        let wanted = 1 << 32 | u64::from(id.0);
        self.probe(id).find_map(|(index, row)| {
            let found = match row.id.compare_exchange(0, wanted, AcqRel, Acquire) {
                Ok(_) => wanted,
                Err(found) => found,
            };
            (found == wanted).then(|| {
                // Write the name if it is missing, because the worker that added this closure may
                // have been killed before it wrote the name.
                if !name.is_empty() && row.name.bytes.load(Acquire) == 0 {
                    row.name.write(name);
                }
                index
            })
        })
    }

    /// Returns a closure's index in the closure table, or `None` if no worker has registered it.
    pub fn find_closure(&self, id: ClosureId) -> Option<u16> {
        let wanted = 1 << 32 | u64::from(id.0);
        let is_end = |found: u64| found == 0 || found == wanted;
        let mut rows = self.probe(id).map(|(index, row)| (index, row.id.load(Acquire)));
        let (index, found) = rows.find(|(_, found)| is_end(*found))?;
        (found == wanted).then_some(index)
    }

    /// Counts the passes in a client's slots whose replies are meant for that client.
    pub(in crate::passes) fn owed(&self, client: ClientIndex) -> usize {
        let is_used = |slot: &u32| self.word(*slot).state() != Some(SlotState::Free);
        self.range(client).filter(is_used).filter(|slot| !self.is_disowned(*slot)).count()
    }

    /// Marks all passes in a client's slots as disowned, so that their replies will be dropped.
    /// Called when a client with a different name takes over the slots. The caller must hold the
    /// lock on the client's row.
    pub(in crate::passes) fn disown(&self, client: ClientIndex) {
        for slot in self.range(client) {
            let word = SlotWord::from_bits(self.table.word(slot).load(Acquire));
            if word.state() != Some(SlotState::Free) {
                self.table.call(slot).fetch_or(DISOWNED, AcqRel);
            }
        }
    }

    /// Returns whether the call in a slot is disowned, which means that its reply will be dropped.
    /// For example, a client with a different name may have taken over the slots.
    pub(super) fn is_disowned(&self, slot: u32) -> bool {
        self.table.call(slot).load(Relaxed) & DISOWNED != 0
    }

    /// Recovers the passes of a dead worker. `lock` must be the lock of its row.
    pub(in crate::passes) fn recover_worker(
        &self,
        dead: WorkerIndex,
        death: WorkerDeath,
        lock: &ByteLock,
    ) -> Recovered {
        assert!(lock.is_of(dead.lock_byte()), "the lock of another row");
        let poison = |slot: u32, status| {
            let reply = ReplyDescriptor { status, bytes: 0, cut: false };
            self.table.slot(slot).reply.store(reply.to_bits(), Relaxed);
        };
        self.board().recover(dead, death, poison, |slot| self.notify_client(slot))
    }

    /// Returns a pointer to a slot's arguments or result. The data's length, `bytes`, determines
    /// whether the data is inline or in the slot's separate buffer. Only the client or worker that
    /// currently owns the slot may dereference the pointer.
    #[inline(always)]
    pub(super) fn buffer(
        &self,
        slot: u32,
        inline: &UnsafeCell<[u8; INLINE_BYTES]>,
        bytes: usize,
        offset: fn(&Layout, u32) -> usize,
    ) -> *mut u8 {
        debug_assert!(slot < self.layout.slot_count());
        if bytes <= INLINE_BYTES {
            inline.get().cast()
        } else {
            self.map.pointer(offset(&self.layout, slot))
        }
    }

    /// Returns the maximum size of arguments or a result, in bytes.
    #[inline(always)]
    pub(super) fn bytes_max(&self) -> usize {
        INLINE_BYTES.max(self.layout.geometry.payload_bytes as usize)
    }
}

#[cold]
fn wake_client(row: &ClientRow) {
    if row.sleeping.swap(0, AcqRel) != 0 {
        wake(&row.wake);
    }
}
