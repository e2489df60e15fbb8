//! Caches the steps of recently resumed flows. When such a flow resumes again, the node reads only
//! the [changes](crate::store::flows::resume).
//!
//! The cache holds only data read from the store, never an attempt's own writes.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use indexmap::{IndexMap, IndexSet};

use super::notes::may_forget;
use crate::id::{FencingToken, JobId};
use crate::job::{Claim, ClaimedJob};
use crate::store::StepRecord;
use crate::store::flows::resume::{FlowChanges, ResumeFlow};
use crate::store::flows::runs::StoredFlow;

/// The size of a node's cache of suspended flows' steps. It holds two of the largest flows, or a
/// few hundred long ones.
pub const FLOW_CACHE_BYTES_MAX: usize = 20 << 20;

/// A flow is cached if it has this many steps, or [`CACHED_BYTES_MIN`]. Other flows are cheap to
/// read, and would evict long ones.
const CACHED_STEPS_MIN: usize = 8;
const CACHED_BYTES_MIN: usize = 16 << 10;

/// The number of [early reads](EarlyRead) that are kept. Each is taken as soon as its attempt begins,
/// so an older one belongs to a start that was undone.
const EARLY_READS_MAX: usize = 4;

/// An unused flow stays cached for this long, multiplied by its number of steps. Rereading an
/// evicted flow therefore averages at most two steps per minute, however many steps it has.
pub const CACHED_MS_PER_STEP: u64 = 30_000;

/// The memory that a step uses, excluding its strings.
const STEP_BYTES: usize = 256;

/// A snapshot of a flow from one read. The default is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KnownFlow {
    /// The flow, with all its steps.
    pub flow: StoredFlow,
    /// The names of the flow's [quiet](crate::store::flows::resume) waits.
    pub quiet: IndexSet<Arc<str>>,
    token: Option<FencingToken>,
    now_ms: u64,
}

impl KnownFlow {
    /// Returns the request that reads the changes since this snapshot.
    pub fn request(&self, job: JobId) -> ResumeFlow {
        ResumeFlow { job, known: self.token.map(|token| (self.flow.run, token)) }
    }

    /// Applies the changes that were read under `token`. Returns `false` if the flow must be read
    /// again, because steps may have been deleted.
    pub fn update(&mut self, token: FencingToken, changes: FlowChanges) -> bool {
        let FlowChanges { mut flow, is_partial, now_ms, quiet } = changes;
        let earlier = std::mem::take(self);
        if is_partial {
            if flow.steps.iter().any(may_forget) {
                return false;
            }
            let mut steps = earlier.flow.steps;
            for left in
                steps.iter_mut().filter_map(|it| it.wakes_in.as_mut()).filter(|it| !it.is_zero())
            {
                let deadline = *left + Duration::from_millis(earlier.now_ms);
                *left = deadline.saturating_sub(Duration::from_millis(now_ms));
            }
            let positions: IndexMap<_, _> =
                steps.iter().map(|it| it.name.clone()).zip(0_usize..).collect();
            self.quiet = earlier.quiet;
            for step in flow.steps {
                self.quiet.swap_remove(&step.name);
                match positions.get(&step.name) {
                    Some(&position) => steps[position] = step,
                    None => steps.push(step),
                }
            }
            flow.steps = steps;
        }
        self.quiet.extend(quiet);
        (self.flow, self.token, self.now_ms) = (flow, Some(token), now_ms);
        true
    }

    fn expires_ms(&self) -> u64 {
        self.now_ms.saturating_add(self.flow.steps.len() as u64 * CACHED_MS_PER_STEP)
    }

    fn bytes(&self) -> usize {
        let bytes = |step: &StepRecord| {
            let sources: usize = step.awaits.iter().map(String::len).sum();
            STEP_BYTES + step.name.len() + step.result.as_deref().map_or(0, str::len) + sources
        };
        self.flow.steps.iter().map(bytes).sum()
    }
}

#[derive(Debug)]
struct CachedFlow {
    known: KnownFlow,
    /// Distinguishes the job from a deleted one with the same id.
    enqueued_ms: u64,
    last_used: u64,
}

/// The steps that a [signal](crate::store::flows::wake) has returned for an attempt that has yet to
/// begin.
#[derive(Debug)]
pub struct EarlyRead {
    /// The attempt.
    pub claim: Claim,
    /// The [`ResumeFlow::known`] of the read.
    pub known: Option<(u32, FencingToken)>,
    /// The store's response.
    pub changes: FlowChanges,
}

/// A node's cache of flows. Beyond [`FLOW_CACHE_BYTES_MAX`], it evicts the least recently used.
///
/// Entries also expire, because a flow can finish on another node without this node noticing.
#[derive(Debug, Default)]
pub struct FlowCache {
    entries: IndexMap<JobId, CachedFlow>,
    by_last_used: BTreeSet<(u64, JobId)>,
    by_expiry: BTreeSet<(u64, JobId)>,
    bytes: usize,
    early_reads: VecDeque<EarlyRead>,
}

impl FlowCache {
    /// Returns the [`ResumeFlow::known`] with which the next attempt of `job` would read its steps.
    pub fn known(&self, job: JobId) -> Option<(u32, FencingToken)> {
        self.entries.get(&job)?.known.request(job).known
    }

    /// Keeps a read until its attempt begins.
    pub fn add_early_read(&mut self, read: EarlyRead) {
        self.early_reads.truncate(EARLY_READS_MAX - 1);
        self.early_reads.push_front(read);
    }

    /// Removes the early read of an attempt, and returns it if it applies to the snapshot `known`.
    pub fn take_early_read(&mut self, job: &ClaimedJob, known: &KnownFlow) -> Option<FlowChanges> {
        let at = self.early_reads.iter().position(|it| it.claim == job.claim())?;
        let read = self.early_reads.remove(at)?;
        (!read.changes.is_partial || read.known == known.request(job.spec.id).known)
            .then_some(read.changes)
    }

    /// Removes and returns the snapshot that an earlier attempt of `job` has read.
    pub fn take(&mut self, job: &ClaimedJob) -> KnownFlow {
        let is_earlier = |it: &CachedFlow| {
            it.enqueued_ms == job.spec.enqueued_ms && it.known.token < Some(job.token)
        };
        self.remove(job.spec.id).filter(is_earlier).map_or_default(|it| it.known)
    }

    /// Caches the snapshot that this attempt has read.
    pub fn keep(&mut self, job: &ClaimedJob, known: &KnownFlow) {
        self.remove(job.spec.id);
        while let Some(&(expires_ms, unused)) = self.by_expiry.first()
            && expires_ms <= known.now_ms
        {
            self.remove(unused);
        }
        if known.flow.steps.len() < CACHED_STEPS_MIN && known.bytes() < CACHED_BYTES_MIN {
            return;
        }
        let last_used = self.by_last_used.last().map_or(0, |(last, _)| last + 1);
        self.by_last_used.insert((last_used, job.spec.id));
        self.by_expiry.insert((known.expires_ms(), job.spec.id));
        let entry =
            CachedFlow { known: known.clone(), enqueued_ms: job.spec.enqueued_ms, last_used };
        self.entries.insert(job.spec.id, entry);
        self.bytes += known.bytes();
        while self.bytes > FLOW_CACHE_BYTES_MAX
            && let Some((_, oldest)) = self.by_last_used.pop_first()
        {
            self.remove(oldest);
        }
    }

    fn remove(&mut self, job: JobId) -> Option<CachedFlow> {
        let entry = self.entries.swap_remove(&job)?;
        self.by_last_used.remove(&(entry.last_used, job));
        self.by_expiry.remove(&(entry.known.expires_ms(), job));
        self.bytes -= entry.known.bytes();
        Some(entry)
    }
}
