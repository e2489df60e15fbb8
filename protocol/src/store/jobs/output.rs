//! The requests that append to and read the output of jobs.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::sync::Arc;

use crate::id::JobId;
use crate::job::Claim;
use crate::store::fair_queue::TrafficClass;
use crate::store::request::Request;

/// Consecutive entries of a job's output, which are stored as one row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutputChunk {
    /// The offset after the last entry. It identifies the chunk.
    pub next: u64,
    /// The size of the job's output up to the offset `next`.
    pub bytes: u64,
    /// Whether a later attempt needs to read the chunk. That is the case if it contains a reset of
    /// the output, an item written outside any step, or an item whose step differs from that of the
    /// previous item.
    pub is_outline: bool,
    /// The JSON of a [`ChunkBody`](crate::output::entry::ChunkBody).
    pub body: Arc<str>,
}

/// Appends chunks to the output of running jobs. A repeated chunk changes nothing.
///
/// Once a job has output, its claims have `has_steps` set, and its `StoredFlow` has `has_output`
/// set.
#[derive(Clone, Debug)]
pub struct AppendOutput {
    /// Each chunk with the claim of its attempt and a threshold. The store deletes the job's earlier
    /// chunks whose `bytes` is below that threshold.
    pub chunks: Vec<(Claim, OutputChunk, u64)>,
}

/// The store's answer for one chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Appended {
    /// The chunk is stored.
    Stored,
    /// The job is not running under this claim.
    NotOwner,
    /// Another transaction has locked the job. Send the chunk again.
    Locked,
}

impl AppendOutput {
    /// Returns the request's size, in the units that bound a commit.
    pub fn size(&self) -> usize {
        self.chunks.iter().map(|it| 1 + it.1.body.len() / 1_024).sum()
    }
}

impl Request for AppendOutput {
    type Response = Vec<Appended>;
    const CLASS: TrafficClass = TrafficClass::Output;
}

/// Reads one page of a job's output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReadOutput {
    /// The job.
    pub job: JobId,
    /// The chunks to read.
    pub wanted: ChunkSelection,
}

impl Request for ReadOutput {
    type Response = Vec<OutputChunk>;
    const CLASS: TrafficClass = TrafficClass::Output;
}

/// A selection of chunks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ChunkSelection {
    /// The chunks with entries from this offset on.
    All(u64),
    /// Like `All`, but only the chunks that [later attempts need](OutputChunk::is_outline).
    Outline(u64),
    /// The last chunk.
    Last,
}

impl ChunkSelection {
    /// Returns the start offset, and whether only the chunks that later attempts need are selected.
    /// Returns `None` for `Last`.
    pub fn range(self) -> Option<(u64, bool)> {
        let (Self::All(from) | Self::Outline(from)) = self else { return None };
        Some((from.min(i64::MAX.unsigned_abs()), matches!(self, Self::Outline(_))))
    }

    /// Returns the page that this selection reads from `chunks`.
    pub fn select(self, chunks: &[OutputChunk]) -> Vec<OutputChunk> {
        let Some((from, only_outline)) = self.range() else {
            return Vec::from_iter(chunks.last().cloned());
        };
        let rest = &chunks[chunks.partition_point(|it| it.next <= from)..];
        let mut rest = rest.iter().filter(|it| it.is_outline || !only_outline).peekable();
        let most = rest.peek().map_or(0, |first| first.bytes + PAGE_BYTES);
        rest.take(PAGE_CHUNKS_MAX).take_while(|it| it.bytes <= most).cloned().collect()
    }
}

/// Reads the end offset of each job's output. The offset is 0 for a job without output, and `None`
/// for an unknown job.
#[derive(Clone, Debug)]
pub struct ReadOutputEnds {
    /// The jobs.
    pub jobs: Vec<JobId>,
}

impl Request for ReadOutputEnds {
    type Response = Vec<Option<u64>>;
    const CLASS: TrafficClass = TrafficClass::Reads;
}

/// Reads a number for each job, called its *revision*. The revision changes whenever the job's
/// [row](crate::store::JobRow) or the end of the job's output changes. The revision may also change
/// at other times.
#[derive(Clone, Debug)]
pub struct ReadRevisions {
    /// The jobs.
    pub jobs: Vec<JobId>,
    /// The [`Revisions::writes`] of an earlier response about these jobs.
    pub since: Option<i64>,
}

/// The response to [`ReadRevisions`].
#[derive(Clone, Debug)]
pub struct Revisions {
    /// A number that changes whenever any job changes. `None` if the store keeps no such number.
    pub writes: Option<i64>,
    /// The revisions in the order of the request, with 0 for an unknown job. Empty if `since` is still current.
    pub jobs: Vec<i64>,
}

impl Request for ReadRevisions {
    type Response = Revisions;
    const CLASS: TrafficClass = TrafficClass::Reads;
}

/// Derives a revision from a job's values, for a store whose rows have no version.
pub fn revision_of(values: impl Hash) -> i64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(values).cast_signed()
}

/// The maximum total size of a job's output items, not counting those that a reset has withdrawn. A
/// flow that continues as a new run may write this much again. Once the stored output is larger,
/// the store deletes the oldest chunks, but never an item that counts towards this limit.
pub const OUTPUT_BYTES_MAX: u64 = 16 << 20;
/// The maximum number of chunks in a page, which bounds the rows that a read returns.
pub const PAGE_CHUNKS_MAX: usize = 512;
/// The maximum size of a page, not counting its first chunk. It bounds the memory of a reader that
/// is catching up.
pub const PAGE_BYTES: u64 = 256 << 10;
