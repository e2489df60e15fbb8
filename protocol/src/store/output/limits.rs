//! The bounds that stores apply to a job's output.

/// The maximum size of a job's output, including replaced items. A flow that continues may write
/// this much again, and the store deletes its oldest chunks to stay at this size.
pub const OUTPUT_BYTES_MAX: u64 = 16 << 20;
/// The maximum number of chunks in a page, which bounds the rows that a read returns.
pub const PAGE_CHUNKS_MAX: usize = 512;
/// The maximum size of a page, not counting its first chunk. It bounds the memory of a reader that
/// is catching up.
pub const PAGE_BYTES: u64 = 256 << 10;
