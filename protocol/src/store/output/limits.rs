//! The bounds that stores apply to a job's output.

/// The size of a job's items, replaced ones included. A flow that continues gets this much again, and
/// the store deletes its oldest chunks to stay at this size.
pub const OUTPUT_BYTES_MAX: u64 = 16 << 20;
/// The chunks of one page, which bounds the rows that a read returns.
pub const PAGE_CHUNKS_MAX: usize = 512;
/// The size of a page after its first chunk, which bounds the memory of a late reader.
pub const PAGE_BYTES: u64 = 256 << 10;
