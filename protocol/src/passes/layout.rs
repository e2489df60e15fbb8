//! The byte layout of a pass file, the shared-memory file through which processes exchange passes.
//!
//! A file is created for one [`Geometry`], which is stored in its header and determines all
//! offsets. Numbers use native byte order, because the file never leaves the machine. [`FIELDS`]
//! lists each field of each record, with its offset, its writer and when it is written. The header
//! holds a hash of the fields' positions and of the byte order, so builds with incompatible layouts
//! reject each other's files.

use serde::Serialize;
use xxhash_rust::xxh3::xxh3_64;

use super::bounds::{
    PASS_CLIENT_SLOTS_MAX, PASS_CLIENT_SLOTS_MIN, PASS_CLIENTS_MAX, PASS_PAYLOAD_BYTES_END,
    PASS_SLOTS_MAX, PASS_WORKERS_MAX,
};
use super::frame::{CallDescriptor, DISOWNED, INLINE_BYTES, ReplyDescriptor, ReplyStatus};
use super::ids::{ClosureId, Priority, WorkerIndex};
use super::slot::{SlotWord, WORKER_BITS};

/// The maximum number of distinct closures in one pass file. A worker's row has one bit for each.
pub const PASS_CLOSURES_MAX: usize = 256;

/// The maximum number of client names for which a pass file counts dropped replies. These counts
/// fill half of the header's page.
pub const PASS_LOSSES_MAX: usize = 256;

/// The first eight bytes of a finished file. They are written last.
pub const MAGIC: u64 = u64::from_ne_bytes(*b"mwpasses");

/// The layout's version.
pub const VERSION: u32 = 3;

/// Bytes of the header's page.
pub const HEADER_BYTES: usize = 4_096;
/// Bytes of a worker's row.
pub const WORKER_ROW_BYTES: usize = 640;
/// Bytes of a client's row.
pub const CLIENT_ROW_BYTES: usize = 256;
/// Bytes of a closure's row.
pub const CLOSURE_ROW_BYTES: usize = 64;
/// Bytes of a slot.
pub const SLOT_BYTES: usize = 128;
/// The size of a slot's rarely used fields, which are stored separately.
pub const EXTRAS_BYTES: usize = 128;
/// The padding that prevents false sharing between words with different writers. It spans two cache
/// lines, because CPUs prefetch them in pairs.
pub const LINE_BYTES: usize = 128;
/// The page size, to which buffers are aligned.
pub const PAGE_BYTES: usize = 4_096;

/// The number of slots per word of the completion bitmap.
pub const WORD_SLOTS: u32 = 64;

const _: () = assert!(PASS_CLIENT_SLOTS_MIN.is_multiple_of(WORD_SLOTS), "a range has whole words");

/// The process that writes a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldWriter {
    /// The process that creates the file, before others can open it.
    Creator,
    /// The worker that holds the row.
    Worker,
    /// The client that holds the row.
    Client,
    /// The slot's owner, according to its state word.
    Owner,
    /// Any process, atomically.
    Anyone,
}

/// A field of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LayoutField {
    /// The name of the record that contains the field.
    pub record: &'static str,
    /// The field's name.
    pub name: &'static str,
    /// Bytes from the record's start.
    pub offset: usize,
    /// The field's size in bytes.
    pub bytes: usize,
    /// The process that writes the field.
    pub writer: FieldWriter,
    /// A description of when the field is written.
    pub when: &'static str,
}

const fn field(
    record: &'static str,
    name: &'static str,
    offset: usize,
    bytes: usize,
    writer: FieldWriter,
    when: &'static str,
) -> LayoutField {
    LayoutField { record, name, offset, bytes, writer, when }
}

/// The fields of all records.
///
/// A process that locks the row of a dead worker or client also writes some of that row's fields,
/// to free the row or to record when the death was detected.
pub const FIELDS: &[LayoutField] = &[
    field("header", "magic", 0, 8, FieldWriter::Creator, "last, once the file is complete"),
    field("header", "version", 8, 4, FieldWriter::Creator, "at creation"),
    field("header", "clients", 12, 4, FieldWriter::Creator, "at creation"),
    field("header", "struct_hash", 16, 8, FieldWriter::Creator, "at creation"),
    field("header", "file_bytes", 24, 8, FieldWriter::Creator, "at creation"),
    field("header", "boot_id", 32, 16, FieldWriter::Creator, "at creation"),
    field("header", "instance_id", 48, 16, FieldWriter::Creator, "at creation"),
    field("header", "slots_per_client", 64, 4, FieldWriter::Creator, "at creation"),
    field("header", "workers", 68, 4, FieldWriter::Creator, "at creation"),
    field("header", "payload_bytes", 72, 4, FieldWriter::Creator, "at creation"),
    field(
        "header",
        "roster",
        128,
        8,
        FieldWriter::Anyone,
        "when a worker or client joins or leaves",
    ),
    field(
        "header",
        "requeued",
        136,
        8,
        FieldWriter::Anyone,
        "when a dead worker's passes are requeued",
    ),
    field("header", "poisoned", 144, 8, FieldWriter::Anyone, "when a pass runs out of attempts"),
    field("header", "adopted", 152, 8, FieldWriter::Anyone, "when a client inherits replies"),
    field(
        "header",
        "orphaned",
        160,
        8,
        FieldWriter::Anyone,
        "when an uncollected reply is dropped",
    ),
    field(
        "header",
        "losses",
        168,
        8 * PASS_LOSSES_MAX,
        FieldWriter::Anyone,
        "when a named client's replies are dropped, and when it returns",
    ),
    field("worker", "epoch", 0, 8, FieldWriter::Worker, "on joining and leaving; odd while in use"),
    field("worker", "pid", 8, 4, FieldWriter::Worker, "on joining"),
    field("worker", "pid_start", 16, 8, FieldWriter::Worker, "on joining"),
    field("worker", "pid_namespace", 24, 8, FieldWriter::Worker, "on joining"),
    field("worker", "joined_us", 32, 8, FieldWriter::Worker, "on joining"),
    field("worker", "wake", 64, 4, FieldWriter::Anyone, "to wake the worker"),
    field(
        "worker",
        "runs",
        72,
        32,
        FieldWriter::Worker,
        "when the worker's set of closures changes",
    ),
    field(
        "worker",
        "current",
        128,
        8,
        FieldWriter::Worker,
        "when a pass with a deadline starts or ends",
    ),
    field(
        "worker",
        "deadline_us",
        136,
        8,
        FieldWriter::Worker,
        "when a pass with a deadline starts, is paused, becomes overdue or ends",
    ),
    field("worker", "finished", 144, 8, FieldWriter::Worker, "when a pass finishes"),
    field(
        "worker",
        "crowded",
        152,
        8,
        FieldWriter::Anyone,
        "when the process has died with several passes; holds the row's epoch",
    ),
    field("worker", "name_bytes", 192, 8, FieldWriter::Worker, "on joining"),
    field("worker", "name", 200, 48, FieldWriter::Worker, "on joining"),
    field(
        "worker",
        "progress_version",
        256,
        8,
        FieldWriter::Worker,
        "before and after a progress report; odd during the write",
    ),
    field("worker", "progress_slot", 264, 8, FieldWriter::Worker, "on a progress report"),
    field(
        "worker",
        "progress_claim",
        272,
        8,
        FieldWriter::Worker,
        "on a progress report; a copy of the slot's state word",
    ),
    field("worker", "progress_done", 280, 8, FieldWriter::Worker, "on a progress report"),
    field("worker", "progress_total", 288, 8, FieldWriter::Worker, "on a progress report"),
    field("worker", "progress_note_bytes", 296, 8, FieldWriter::Worker, "on a progress report"),
    field("worker", "progress_note", 304, 256, FieldWriter::Worker, "on a progress report"),
    field("client", "epoch", 0, 8, FieldWriter::Client, "on joining and leaving; odd while in use"),
    field("client", "pid", 8, 4, FieldWriter::Client, "on joining"),
    field("client", "pid_start", 16, 8, FieldWriter::Client, "on joining"),
    field("client", "pid_namespace", 24, 8, FieldWriter::Client, "on joining"),
    field("client", "joined_us", 32, 8, FieldWriter::Client, "on joining"),
    field("client", "wake", 64, 4, FieldWriter::Anyone, "to wake the client"),
    field("client", "sleeping", 72, 8, FieldWriter::Anyone, "when the client sleeps or is woken"),
    field("client", "collected", 128, 8, FieldWriter::Client, "when the client collects replies"),
    field(
        "client",
        "left_us",
        136,
        8,
        FieldWriter::Anyone,
        "when the client's death is first noticed",
    ),
    field(
        "client",
        "retention_us",
        144,
        8,
        FieldWriter::Client,
        "after joining; 0 if the client sets none",
    ),
    field("client", "name_bytes", 192, 8, FieldWriter::Client, "on joining"),
    field("client", "name", 200, 48, FieldWriter::Client, "on joining"),
    field(
        "closure",
        "id",
        0,
        8,
        FieldWriter::Anyone,
        "once, on first registration; holds the id with bit 32 set",
    ),
    field(
        "closure",
        "name_bytes",
        8,
        8,
        FieldWriter::Anyone,
        "on first registration, after `name`",
    ),
    field("closure", "name", 16, 48, FieldWriter::Anyone, "on first registration, after `id`"),
    field(
        "beat",
        "count",
        0,
        8,
        FieldWriter::Owner,
        "on each heartbeat; 0 while the row is unused",
    ),
    field("sleepers", "bits", 0, 8, FieldWriter::Anyone, "when a worker sleeps or is woken"),
    field(
        "completions",
        "bits",
        0,
        8,
        FieldWriter::Anyone,
        "when a reply is ready or is collected",
    ),
    field("cell", "hint", 0, 8, FieldWriter::Anyone, "when a hint is pushed or removed"),
    field("ring", "tail", 0, 8, FieldWriter::Anyone, "after hints are pushed"),
    field("ring", "head", 128, 8, FieldWriter::Anyone, "after hints are removed"),
    field("slot", "word", 0, 8, FieldWriter::Owner, "on each change of the slot's state"),
    field(
        "slot",
        "call",
        8,
        8,
        FieldWriter::Owner,
        "by the client while FREE; a client with another name that takes over the slot marks the call as disowned, as does a client that stops waiting at the deadline",
    ),
    field("slot", "tag", 16, 8, FieldWriter::Owner, "by the client while FREE"),
    field("slot", "arguments", 24, 48, FieldWriter::Owner, "by the client while FREE"),
    field(
        "slot",
        "reply",
        72,
        8,
        FieldWriter::Owner,
        "by the worker while CLAIMED, or by recovery if the worker died on the last attempt",
    ),
    field("slot", "result", 80, 48, FieldWriter::Owner, "by the worker while CLAIMED"),
    field(
        "extras",
        "deadline_us",
        0,
        8,
        FieldWriter::Owner,
        "by the client while FREE, if the pass has a deadline",
    ),
    field(
        "extras",
        "trace_bytes",
        8,
        8,
        FieldWriter::Owner,
        "by the client while FREE, if the pass is traced",
    ),
    field(
        "extras",
        "trace",
        16,
        112,
        FieldWriter::Owner,
        "by the client while FREE, if the pass is traced",
    ),
    field(
        "allocated",
        "result_bytes",
        0,
        8,
        FieldWriter::Owner,
        "when memory for the slot's result is allocated or released",
    ),
];

const fn offset_of(record: &str, name: &str) -> usize {
    let mut index = 0;
    while index < FIELDS.len() {
        if same(FIELDS[index].record, record) && same(FIELDS[index].name, name) {
            return FIELDS[index].offset;
        }
        index += 1;
    }
    panic!("no such field");
}

const fn same(a: &str, b: &str) -> bool {
    let (a, b) = (a.as_bytes(), b.as_bytes());
    if a.len() != b.len() {
        return false;
    }
    let mut index = 0;
    while index < a.len() {
        if a[index] != b[index] {
            return false;
        }
        index += 1;
    }
    true
}

/// Returns a field's offset in its record, for compile-time assertions on the structs that mirror
/// [`FIELDS`]. An unknown field causes a compile error.
pub const fn field_offset(record: &str, name: &str) -> usize {
    offset_of(record, name)
}

const _: () = {
    let mut index = 0;
    while index < FIELDS.len() {
        let field = FIELDS[index];
        let record_bytes = match field.record.as_bytes() {
            b"header" => HEADER_BYTES,
            b"worker" => WORKER_ROW_BYTES,
            b"client" => CLIENT_ROW_BYTES,
            b"closure" => CLOSURE_ROW_BYTES,
            b"beat" | b"sleepers" | b"cell" | b"allocated" => 8,
            b"completions" => LINE_BYTES,
            b"ring" => 2 * LINE_BYTES,
            b"slot" => SLOT_BYTES,
            b"extras" => EXTRAS_BYTES,
            _ => panic!("an unknown record"),
        };
        assert!(field.offset + field.bytes <= record_bytes, "a field leaves its record");
        assert!(field.bytes != 8 || field.offset.is_multiple_of(8), "a word is not aligned");
        if index > 0 && same(FIELDS[index - 1].record, field.record) {
            let before = FIELDS[index - 1];
            assert!(before.offset + before.bytes <= field.offset, "two fields overlap");
        }
        index += 1;
    }
    assert!(offset_of("slot", "arguments") + 40 == 64, "a call of 40 bytes is one line");
    assert!(
        offset_of("slot", "result") + INLINE_BYTES == 128,
        "the rest of it lies in the line of the reply, which travels anyway"
    );
};

/// The capacity of a shared-memory pass file, fixed when the file is created.
///
/// # Examples
///
/// ```
/// # use meshwork_protocol::passes::layout::Geometry;
/// // Allow arguments and results of up to 256 KiB.
/// let geometry = Geometry { payload_bytes: 256 * 1024, ..Geometry::default() };
/// ```
#[doc(alias = "capacity")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Geometry {
    /// The maximum number of clients attached at the same time. Must be between 1 and 256. Defaults
    /// to 16.
    pub clients: u32,
    /// The maximum number of passes that each client can have in flight. Must be a power of two
    /// between 64 and 4,096, and `clients * slots_per_client` must be at most 262,144. Defaults
    /// to 512.
    pub slots_per_client: u32,
    /// The maximum number of worker threads attached at the same time, across all processes. Must
    /// be a multiple of 64 between 64 and 1,024. Defaults to 64.
    pub workers: u32,
    /// The maximum size in bytes of a pass's arguments, and of its result. Must be a multiple of
    /// 4,096 and less than 512 KiB. Defaults to 64 KiB.
    pub payload_bytes: u32,
}

impl Default for Geometry {
    /// Returns a geometry for 16 clients with 512 slots each, 64 workers and 64 KiB payloads.
    ///
    /// The file initially uses 2.4 MiB. Memory for arguments and results is allocated as passes
    /// need it, and released when it is idle.
    fn default() -> Self {
        Self { clients: 16, slots_per_client: 512, workers: 64, payload_bytes: 64 << 10 }
    }
}

/// The error returned when a [`Geometry`] is out of range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum GeometryError {
    /// `clients` is out of range.
    #[error("clients must be 1 to {PASS_CLIENTS_MAX}, not {0}")]
    Clients(u32),
    /// `slots_per_client` is out of range or not a power of two.
    #[error(
        "slots_per_client must be a power of two from {PASS_CLIENT_SLOTS_MIN} to {PASS_CLIENT_SLOTS_MAX}, not {0}"
    )]
    Slots(u32),
    /// `workers` is out of range or not a multiple of 64.
    #[error("workers must be a multiple of 64 up to {PASS_WORKERS_MAX}, not {0}")]
    Workers(u32),
    /// `payload_bytes` is too large or not a multiple of 4,096.
    #[error("payload_bytes must be a multiple of 4096 and under {PASS_PAYLOAD_BYTES_END}, not {0}")]
    Payload(u32),
    /// The total number of slots is too large.
    #[error("clients * slots_per_client must be at most {PASS_SLOTS_MAX}, not {0}")]
    AllSlots(u32),
}

/// Offsets in the file, in bytes from its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Layout {
    /// The geometry that determines the offsets.
    pub geometry: Geometry,
    /// The workers' rows.
    pub workers: usize,
    /// The clients' rows.
    pub clients: usize,
    /// The closures' rows.
    pub closures: usize,
    /// The heartbeat table: a word for each worker, then one for each client.
    pub beats: usize,
    /// A bit for each sleeping worker.
    pub sleepers: usize,
    /// The completion bitmaps. Each client has one padded word per 64 slots.
    pub completions: usize,
    /// Head and tail of the two hint rings, high priority first.
    pub rings: usize,
    /// The cells of both hint rings.
    pub cells: usize,
    /// The number of cells per ring. It is a power of two and at least twice the number of slots,
    /// so that every slot's hint fits despite the stale hints of cancelled passes.
    pub ring_cells: u32,
    /// The slots, client by client.
    pub slots: usize,
    /// The slots' rarely used fields, in slot order.
    pub extras: usize,
    /// For each slot, how many bytes of its result buffer are allocated.
    pub allocated: usize,
    /// The size of the part that is always allocated. The rest of the file is sparse.
    pub fixed_bytes: usize,
    /// The size of the whole file.
    pub file_bytes: usize,
}

impl Layout {
    /// Computes the layout for a geometry.
    ///
    /// # Errors
    ///
    /// Returns an error for the first value that is out of range.
    pub fn new(geometry: Geometry) -> Result<Self, GeometryError> {
        let Geometry { clients, slots_per_client, workers, payload_bytes } = geometry;
        if !(1..=PASS_CLIENTS_MAX).contains(&clients) {
            return Err(GeometryError::Clients(clients));
        }
        if !(PASS_CLIENT_SLOTS_MIN..=PASS_CLIENT_SLOTS_MAX).contains(&slots_per_client)
            || !slots_per_client.is_power_of_two()
        {
            return Err(GeometryError::Slots(slots_per_client));
        }
        if !(1..=PASS_WORKERS_MAX).contains(&workers) || !workers.is_multiple_of(64) {
            return Err(GeometryError::Workers(workers));
        }
        if payload_bytes as usize >= PASS_PAYLOAD_BYTES_END
            || !(payload_bytes as usize).is_multiple_of(PAGE_BYTES)
        {
            return Err(GeometryError::Payload(payload_bytes));
        }
        let all_slots = clients * slots_per_client;
        if all_slots > PASS_SLOTS_MAX {
            return Err(GeometryError::AllSlots(all_slots));
        }
        let mut end = HEADER_BYTES;
        let mut place = |bytes: usize| {
            let at = end;
            end = (end + bytes).next_multiple_of(LINE_BYTES);
            at
        };
        let workers_at = place(workers as usize * WORKER_ROW_BYTES);
        let clients_at = place(clients as usize * CLIENT_ROW_BYTES);
        let closures = place(PASS_CLOSURES_MAX * CLOSURE_ROW_BYTES);
        let beats = place((workers + clients) as usize * 8);
        let sleepers = place(workers as usize / 64 * 8);
        let completions = place((all_slots / WORD_SLOTS) as usize * LINE_BYTES);
        let rings = place(2 * 2 * LINE_BYTES);
        let cells = place(2 * ring_cells(geometry) as usize * 8);
        let slots = place(all_slots as usize * SLOT_BYTES);
        let extras = place(all_slots as usize * EXTRAS_BYTES);
        let allocated = place(all_slots as usize * 8);
        let fixed_bytes = end.next_multiple_of(PAGE_BYTES);
        let file_bytes = fixed_bytes + 2 * all_slots as usize * payload_bytes as usize;
        Ok(Self {
            geometry,
            workers: workers_at,
            clients: clients_at,
            closures,
            beats,
            sleepers,
            completions,
            rings,
            cells,
            ring_cells: ring_cells(geometry),
            slots,
            extras,
            allocated,
            fixed_bytes,
            file_bytes,
        })
    }

    /// Returns the total number of slots.
    pub fn slot_count(&self) -> u32 {
        self.geometry.clients * self.geometry.slots_per_client
    }

    /// Returns the offset of a slot's result buffer. A client's result buffers are contiguous, as
    /// are its argument buffers, so adjacent slots can release their memory together.
    pub fn result_buffer(&self, slot: u32) -> usize {
        self.buffer(slot, 0)
    }

    /// Returns the offset of a slot's argument buffer.
    pub fn argument_buffer(&self, slot: u32) -> usize {
        self.buffer(slot, 1)
    }

    fn buffer(&self, slot: u32, kind: usize) -> usize {
        let each = self.geometry.slots_per_client as usize;
        let (client, index) = (slot as usize >> each.trailing_zeros(), slot as usize & (each - 1));
        let payload = self.geometry.payload_bytes as usize;
        self.fixed_bytes + ((2 * client + kind) * each + index) * payload
    }
}

fn ring_cells(geometry: Geometry) -> u32 {
    (2 * geometry.clients * geometry.slots_per_client).next_power_of_two()
}

/// Hashes everything that two builds must agree on: the field table, the section offsets, and a
/// sample of each kind of encoded word.
pub fn struct_hash() -> u64 {
    let mut text = format!(
        "{VERSION} {:x} {} {PASS_CLOSURES_MAX} {LINE_BYTES} {INLINE_BYTES}",
        u32::from_ne_bytes([1, 2, 3, 4]),
        1 << WORKER_BITS,
    );
    for field in FIELDS {
        text += &format!(";{}.{} {} {}", field.record, field.name, field.offset, field.bytes);
    }
    for word in specimens() {
        text += &format!(";{word:x}");
    }
    text += &format!("{:?}", Layout::new(Geometry::default()));
    xxh3_64(text.as_bytes())
}

fn specimens() -> [u64; 5] {
    let call = CallDescriptor {
        closure: ClosureId(0x0102_0304),
        bytes: 5,
        attempts: 6,
        priority: Priority::Low,
        timed: true,
        traced: true,
    };
    let reply = ReplyDescriptor { status: ReplyStatus::Unreadable, bytes: 7, cut: true };
    let word = SlotWord::UNUSED.alone().ready().and_then(|ready| ready.claimed(WorkerIndex(3)));
    let word = word.and_then(SlotWord::requeued).map_or(0, SlotWord::bits);
    [call.to_bits(), DISOWNED, reply.to_bits(), word, super::ring::hint_bits(8, 9, 10)]
}

/// The header of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// The capacities of the file.
    pub geometry: Geometry,
    /// The id of the boot during which the file was created.
    pub boot_id: [u8; 16],
    /// A random id that distinguishes this file from others of the same boot.
    pub instance_id: [u8; 16],
}

/// The error returned when a file is not a usable pass file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum HeaderError {
    /// The file is shorter than a header, or its size differs from the size in its header.
    #[error("the file is truncated or damaged: expected {needed} bytes, found {found}")]
    Short {
        /// The actual size in bytes.
        found: u64,
        /// The expected size in bytes.
        needed: u64,
    },
    /// The file does not start with the magic number of a pass file.
    #[error("the file is not a pass file: its magic number is wrong")]
    Magic,
    /// The file uses a different layout version.
    #[error("the file has layout version {found}, but this program requires version {VERSION}")]
    Version {
        /// The layout version of the file.
        found: u32,
    },
    /// The file was created by a build that lays out records differently.
    #[error("the file was created by an incompatible build: its record layout differs")]
    StructHash,
    /// The geometry in the header is out of range.
    #[error("the file's header is damaged: {0}")]
    Geometry(#[from] GeometryError),
}

impl Header {
    /// Encodes the header without the magic number, which is written last.
    pub fn to_bytes(self, layout: &Layout) -> [u8; 128] {
        let mut bytes = [0; 128];
        let mut put = |name: &str, value: &[u8]| {
            let at = offset_of("header", name);
            bytes[at..at + value.len()].copy_from_slice(value);
        };
        put("version", &VERSION.to_ne_bytes());
        put("clients", &self.geometry.clients.to_ne_bytes());
        put("struct_hash", &struct_hash().to_ne_bytes());
        put("file_bytes", &(layout.file_bytes as u64).to_ne_bytes());
        put("boot_id", &self.boot_id);
        put("instance_id", &self.instance_id);
        put("slots_per_client", &self.geometry.slots_per_client.to_ne_bytes());
        put("workers", &self.geometry.workers.to_ne_bytes());
        put("payload_bytes", &self.geometry.payload_bytes.to_ne_bytes());
        bytes
    }

    /// Decodes and validates the header of a file before it is mapped. `file_bytes` is the file's
    /// size.
    ///
    /// # Errors
    ///
    /// Returns the first problem that makes the file unusable. The caller must check the boot id.
    pub fn from_bytes(bytes: &[u8], file_bytes: u64) -> Result<(Self, Layout), HeaderError> {
        let short = |needed: usize| HeaderError::Short { found: file_bytes, needed: needed as u64 };
        if bytes.len() < 128 || file_bytes < HEADER_BYTES as u64 {
            return Err(short(HEADER_BYTES));
        }
        let u32_at = |name: &str| {
            let at = offset_of("header", name);
            u32::from_ne_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
        };
        let array_at = |name: &str| {
            let at = offset_of("header", name);
            let mut value = [0; 16];
            value.copy_from_slice(&bytes[at..at + 16]);
            value
        };
        let u64_at = |name: &str| {
            let at = offset_of("header", name);
            let mut value = [0; 8];
            value.copy_from_slice(&bytes[at..at + 8]);
            u64::from_ne_bytes(value)
        };
        if u64_at("magic") != MAGIC {
            return Err(HeaderError::Magic);
        }
        if u32_at("version") != VERSION {
            return Err(HeaderError::Version { found: u32_at("version") });
        }
        if u64_at("struct_hash") != struct_hash() {
            return Err(HeaderError::StructHash);
        }
        let geometry = Geometry {
            clients: u32_at("clients"),
            slots_per_client: u32_at("slots_per_client"),
            workers: u32_at("workers"),
            payload_bytes: u32_at("payload_bytes"),
        };
        let layout = Layout::new(geometry)?;
        if file_bytes != layout.file_bytes as u64 || u64_at("file_bytes") != file_bytes {
            return Err(short(layout.file_bytes));
        }
        let header =
            Self { geometry, boot_id: array_at("boot_id"), instance_id: array_at("instance_id") };
        Ok((header, layout))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn file() -> (Header, Layout, Vec<u8>) {
        let geometry = Geometry::default();
        let layout = Layout::new(geometry).unwrap();
        let header = Header { geometry, boot_id: [1; 16], instance_id: [2; 16] };
        let mut bytes = header.to_bytes(&layout).to_vec();
        bytes[..8].copy_from_slice(&MAGIC.to_ne_bytes());
        (header, layout, bytes)
    }

    #[test]
    fn default_layout_has_expected_offsets() {
        let layout = Layout::new(Geometry::default()).unwrap();
        let Layout { workers, clients, closures, beats, sleepers, .. } = layout;
        assert_eq!(
            (workers, clients, closures, beats, sleepers),
            (4096, 45056, 49152, 65536, 66176)
        );
        let Layout { completions, rings, cells, slots, fixed_bytes, file_bytes, .. } = layout;
        assert_eq!((completions, rings, cells, slots), (66304, 82688, 83200, 345344));
        assert_eq!((fixed_bytes, file_bytes), (2510848, 1076252672));
        assert_eq!(layout.ring_cells, 16_384);
        assert_eq!(layout.result_buffer(0), fixed_bytes);
        assert_eq!(layout.argument_buffer(0), fixed_bytes + 512 * 65_536);
        assert_eq!(layout.result_buffer(512), fixed_bytes + 1_024 * 65_536);
        assert_eq!(layout.argument_buffer(8_191) + 65_536, file_bytes);
    }

    #[test]
    fn struct_hash_matches_recorded_value() {
        assert_eq!(struct_hash(), 0x30f6a5606a186f71);
    }

    #[test]
    fn header_round_trips() {
        let (header, layout, bytes) = file();
        assert_eq!(Header::from_bytes(&bytes, layout.file_bytes as u64), Ok((header, layout)));
    }

    #[test]
    fn header_errors_name_the_problem() {
        let (_, layout, good) = file();
        let size = layout.file_bytes as u64;
        let read = |change: &dyn Fn(&mut Vec<u8>), size: u64| {
            let mut bytes = good.clone();
            change(&mut bytes);
            Header::from_bytes(&bytes, size).unwrap_err().to_string()
        };
        assert_eq!(
            read(&|b| b.clear(), 0),
            "the file is truncated or damaged: expected 4096 bytes, found 0"
        );
        assert_eq!(
            read(&|_| {}, size - 1),
            "the file is truncated or damaged: expected 1076252672 bytes, found 1076252671"
        );
        assert_eq!(
            read(&|b| b[0] = 0, size),
            "the file is not a pass file: its magic number is wrong"
        );
        assert_eq!(
            read(&|b| b[8..12].copy_from_slice(&7u32.to_ne_bytes()), size),
            "the file has layout version 7, but this program requires version 3"
        );
        assert_eq!(
            read(&|b| b[16] ^= 1, size),
            "the file was created by an incompatible build: its record layout differs"
        );
        assert_eq!(
            read(&|b| b[12..16].fill(0xff), size),
            "the file's header is damaged: clients must be 1 to 256, not 4294967295"
        );
    }

    #[test]
    fn geometries_out_of_range_are_refused() {
        let with = |change: fn(&mut Geometry)| {
            let mut geometry = Geometry::default();
            change(&mut geometry);
            Layout::new(geometry).unwrap_err()
        };
        assert_eq!(with(|g| g.clients = 0), GeometryError::Clients(0));
        assert_eq!(with(|g| g.slots_per_client = 100), GeometryError::Slots(100));
        assert_eq!(with(|g| g.slots_per_client = 192), GeometryError::Slots(192));
        assert_eq!(with(|g| g.workers = 0), GeometryError::Workers(0));
        assert_eq!(with(|g| g.payload_bytes = 100), GeometryError::Payload(100));
        assert_eq!(
            with(|g| (g.clients, g.slots_per_client) = (256, 4_096)),
            GeometryError::AllSlots(1 << 20)
        );
    }

    proptest! {
        #[test]
        fn random_bytes_are_rejected_as_a_header(bytes in proptest::collection::vec(any::<u8>(), 0..256), size: u64) {
            prop_assert!(Header::from_bytes(&bytes, size).is_err());
        }

        #[test]
        fn file_sections_are_in_order_for_every_geometry(
            clients in 1u32..=256, doublings in 0u32..=6, workers in 1u32..=16, pages in 0u32..=127,
        ) {
            let geometry = Geometry {
                clients,
                slots_per_client: WORD_SLOTS << doublings,
                workers: workers * 64,
                payload_bytes: pages * 4_096,
            };
            let Ok(layout) = Layout::new(geometry) else { return Ok(()) };
            let sections = [
                HEADER_BYTES, layout.workers, layout.clients, layout.closures, layout.beats,
                layout.sleepers, layout.completions, layout.rings, layout.cells, layout.slots, layout.extras,
                layout.allocated, layout.fixed_bytes,
            ];
            prop_assert!(sections.is_sorted());
            prop_assert!(sections.iter().all(|at| at % LINE_BYTES == 0));
            prop_assert!(layout.slots + layout.slot_count() as usize * SLOT_BYTES <= layout.extras);
            prop_assert!(layout.extras + layout.slot_count() as usize * EXTRAS_BYTES <= layout.allocated);
            prop_assert!(layout.allocated + layout.slot_count() as usize * 8 <= layout.fixed_bytes);
            if pages > 0 {
                let last = layout.slot_count() - 1;
                prop_assert_eq!(
                    layout.argument_buffer(last) + geometry.payload_bytes as usize,
                    layout.file_bytes
                );
            }
        }
    }
}
