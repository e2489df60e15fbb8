//! How far a running pass is: one report in each worker's row, the newest, under a sequence lock.
//!
//! A report names the claim that it is of, and counts only while the slot's word is that claim. So nothing is written
//! for a pass that reports nothing, and a worker that is killed in the middle of a report holds no reader up.

use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::fence;

use meshwork_protocol::passes::ring::Claim;
use meshwork_protocol::passes::slot::{SlotState, SlotWord};
use meshwork_protocol::passes::{ClientIndex, PassId};
use meshwork_protocol::progress::Progress;

use super::ring::PassRing;
use super::rows::ProgressRecord;

/// Readings of a report that is being written, before the reader leaves it to its next look.
const READS_MAX: u32 = 64;

/// What the closure of a running pass has reported last.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PassProgress {
    /// Which pass.
    pub pass: PassId,
    /// The mark that was put with it.
    pub tag: u64,
    /// Which run of it, from zero.
    pub attempt: u8,
    /// How far it is.
    pub progress: Progress,
}

impl PassRing {
    /// Reports how far a claimed pass is. Of two threads of its closure that do so at once, one counts.
    pub(in crate::passes) fn report(&self, claim: Claim, done: u64, total: u64, note: &str) {
        let record = &self.worker(claim.word.worker()).progress;
        let version = record.version.fetch_or(1, Acquire);
        if version % 2 == 1 {
            return;
        }
        // Pair `reporting` with the fence in `read`.
        fence(Release);
        record.slot.store(claim.slot.into(), Relaxed);
        record.claim.store(claim.word.bits(), Relaxed);
        record.done.store(done, Relaxed);
        record.total.store(total, Relaxed);
        record.note.write(note);
        // Pair `reported` with the first load in `read`.
        record.version.store(version.wrapping_add(2), Release);
    }

    /// The last report of each of a client's passes that run now and have made one.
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

    /// The last report of a pass that runs now.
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
        // The tag is of this pass if it still runs.
        (self.word(pass.slot) == claim).then(|| PassProgress {
            pass,
            tag,
            attempt: claim.attempt(),
            progress,
        })
    }
}

/// The report, if it is whole and of this claim.
fn read(record: &ProgressRecord, slot: u32, claim: SlotWord) -> Option<Progress> {
    // Pair `reported`.
    let version = record.version.load(Acquire);
    let of = (record.slot.load(Relaxed), record.claim.load(Relaxed));
    let (done, total, note) =
        (record.done.load(Relaxed), record.total.load(Relaxed), record.note.copy());
    // Pair `reporting`.
    fence(Acquire);
    let is_whole = version.is_multiple_of(2) && record.version.load(Relaxed) == version;
    (is_whole && of == (slot.into(), claim.bits()))
        .then(|| Progress::new(done, total, &note.into_string()))
}
