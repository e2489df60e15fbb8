//! Progress reports of running passes. Each worker's row holds the latest one, under a seqlock.
//!
//! A report records the claim that it belongs to, and is valid only while the slot still has that
//! claim. Old reports thus need no clearing, so a pass that never reports costs no writes. Also, a
//! worker that is killed in the middle of a report cannot block a reader.

use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::fence;

use meshwork_protocol::job::progress::Progress;
use meshwork_protocol::passes::ring::SlotClaim;
use meshwork_protocol::passes::slot::{SlotState, SlotWord};
use meshwork_protocol::passes::{ClientIndex, PassId};

use super::ring::PassRing;
use super::rows::ProgressRecord;

/// The maximum number of attempts to read a report while it is being written. After that, the
/// reader gives up until its next poll.
const READS_MAX: u32 = 64;

/// The latest progress report of a running pass.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PassProgress {
    /// The id of the pass.
    pub pass: PassId,
    /// The tag that the pass was submitted with.
    pub tag: u64,
    /// The attempt number, counted from 0.
    pub attempt: u8,
    /// The progress that the closure reported.
    pub progress: Progress,
}

impl PassRing {
    /// Records the progress of a claimed pass. If two threads of its closure report concurrently,
    /// one report is dropped.
    pub(in crate::passes) fn report(&self, claim: SlotClaim, done: u64, total: u64, note: &str) {
        let record = &self.worker(claim.word.worker()).progress;
        let version = record.version.fetch_or(1, Acquire);
        if version % 2 == 1 {
            return;
        }
        // Pair `reporting`: synchronizes with the fence in `read`.
        fence(Release);
        record.slot.store(claim.slot.into(), Relaxed);
        record.claim.store(claim.word.bits(), Relaxed);
        record.done.store(done, Relaxed);
        record.total.store(total, Relaxed);
        record.note.write(note);
        // Pair `reported`: synchronizes with the first load in `read`.
        record.version.store(version.wrapping_add(2), Release);
    }

    /// Iterates over the latest progress reports of a client's running passes.
    pub fn progress(&self, client: ClientIndex) -> impl Iterator<Item = PassProgress> {
        self.workers().iter().filter_map(move |row| {
            let slot = u32::try_from(row.progress.slot.load(Relaxed)).ok()?;
            let claim = SlotWord::from_bits(row.progress.claim.load(Relaxed));
            let is_own = self.range(client).contains(&slot)
                && self.word(slot) == claim
                && !self.is_disowned(slot);
            is_own.then(|| self.progress_of(PassId { slot, generation: claim.generation() }))?
        })
    }

    /// Returns the latest progress report of a pass, or `None` if it is not running or has not
    /// reported.
    pub fn progress_of(&self, pass: PassId) -> Option<PassProgress> {
        let claim = (pass.slot < self.layout().slot_count()).then(|| self.word(pass.slot))?;
        let record = &self.workers().get(usize::from(claim.worker().0))?.progress;
        let runs =
            claim.state() == Some(SlotState::Claimed) && claim.generation() == pass.generation;
        if !runs || record.claim.load(Relaxed) != claim.bits() {
            return None;
        }
        let tag = self.table().slot(pass.slot).tag.load(Relaxed);
        let progress = (0..READS_MAX).find_map(|_| read(record, pass.slot, claim))?;
        // If the pass is still running, the tag read above belongs to it.
        (self.word(pass.slot) == claim).then(|| PassProgress {
            pass,
            tag,
            attempt: claim.attempt(),
            progress,
        })
    }
}

/// Reads the report. Returns `None` if the read was torn or the report belongs to another claim.
fn read(record: &ProgressRecord, slot: u32, claim: SlotWord) -> Option<Progress> {
    // Pair `reported`: synchronizes with the last store in `report`.
    let version = record.version.load(Acquire);
    let of = (record.slot.load(Relaxed), record.claim.load(Relaxed));
    let (done, total, note) =
        (record.done.load(Relaxed), record.total.load(Relaxed), record.note.copy());
    // Pair `reporting`: synchronizes with the fence in `report`.
    fence(Acquire);
    let is_whole = version.is_multiple_of(2) && record.version.load(Relaxed) == version;
    (is_whole && of == (slot.into(), claim.bits()))
        .then(|| Progress::new(done, total, &note.into_string()))
}
