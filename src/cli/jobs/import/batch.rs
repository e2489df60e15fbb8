//! The validated jobs that are stored together.

use meshwork_protocol::store::NewJob;

use super::record::RecordLocation;

/// The number of jobs in a full batch. It is large enough to spread the cost of a commit, and small
/// enough not to delay nodes that share the database.
const BATCH_JOBS_MAX: usize = 1_000;
/// The size of the JSON text at which a batch is full.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// The maximum number of invalid records that an import skips. One more stops the import, because
/// the input is probably not a list of jobs.
pub(super) const INVALID_MAX: u64 = 100;

/// A job with the record that it was made from.
pub(super) struct ImportEntry {
    pub(super) location: RecordLocation,
    pub(super) json: Vec<u8>,
    pub(super) job: NewJob,
}

#[derive(Default)]
pub(super) struct ImportBatch {
    pub(super) entries: Vec<ImportEntry>,
    /// The records that are not valid jobs, each with the reason.
    pub(super) invalid: Vec<(RecordLocation, String)>,
    /// The position up to which the input has been read.
    pub(super) end: u64,
    /// Whether positions count the items of a JSON array, rather than lines.
    pub(super) counts_items: bool,
    bytes: usize,
}

impl ImportBatch {
    pub(super) fn push(&mut self, entry: ImportEntry) {
        self.bytes += entry.json.len();
        self.entries.push(entry);
    }

    pub(super) fn is_full(&self) -> bool {
        self.entries.len() >= BATCH_JOBS_MAX
            || self.bytes >= BATCH_BYTES_MAX
            || self.invalid.len() as u64 > INVALID_MAX
    }

    /// Returns the batch, and leaves an empty one at the same position.
    pub(super) fn take(&mut self) -> Self {
        let next = Self { end: self.end, counts_items: self.counts_items, ..Self::default() };
        std::mem::replace(self, next)
    }
}
