//! Schedules the first outcome lookups of the jobs that a client has just enqueued, unless the
//! client relies on being notified.
//!
//! Each handler has its own delay before the first lookup of a job. The delay shrinks a little if
//! that lookup finds the outcome, and grows by more if it does not. It thus settles where about
//! four of five first lookups succeed. A few more lookups follow closely, but only if such
//! follow-ups have recently found outcomes. A slow job therefore costs one lookup here, after which
//! it gets the [ordinary ones](super::early).

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use crate::dispatch::bounds::EARLY_LOOKUP_TICK;
use crate::id::JobId;
use crate::time::Instant;

/// The initial delay, which is roughly the latency of a no-op job.
const FIRST_DELAY: Duration = Duration::from_millis(4);

/// The minimum delay before a lookup. Timers are not more precise than this, and a lookup takes
/// about as long.
const DELAY_MIN: Duration = Duration::from_micros(500);

/// The maximum number of lookups that follow the first. The first gap between them is a quarter of
/// the handler's delay, and each further gap is three times as long. Together they find the outcome
/// of a job that takes up to four times the delay.
const REPEATS_MAX: u32 = 3;

/// If this many first lookups in a row find their outcome, the delay is probably far too long, and
/// it shrinks faster.
const STREAK: u32 = 8;

/// The lookup timing learned from a handler's recent jobs.
#[derive(Clone, Copy, Debug)]
struct Estimate {
    delay: Duration,
    /// How many lookups may follow the first.
    repeats: u32,
    /// How many first lookups in a row have found their outcome.
    streak: u32,
}

#[derive(Debug)]
struct PacedJob {
    handler: &'static str,
    /// The handler's estimate when the wait began. This job's update is based on this value, so
    /// that the updates of concurrent jobs do not multiply.
    began_with: Estimate,
    misses: u32,
    is_asked: bool,
}

#[derive(Debug, Default)]
pub(super) struct LookupPacer {
    /// The estimate of each handler. The map is bounded, because the names are compile-time
    /// constants.
    estimates: HashMap<&'static str, Estimate>,
    jobs: HashMap<JobId, PacedJob>,
    due: BTreeSet<(Instant, JobId)>,
}

impl LookupPacer {
    pub(super) fn add(&mut self, now: Instant, job: JobId, handler: &'static str) {
        let first = Estimate { delay: FIRST_DELAY, repeats: 0, streak: 0 };
        let began_with = *self.estimates.entry(handler).or_insert(first);
        self.jobs.insert(job, PacedJob { handler, began_with, misses: 0, is_asked: false });
        self.due.insert((now + began_with.delay, job));
    }

    /// Returns a job to look up now.
    pub(super) fn pop(&mut self, now: Instant) -> Option<JobId> {
        self.next_deadline().filter(|at| *at <= now)?;
        let (_, job) = self.due.pop_first()?;
        self.mark_asked(job);
        Some(job)
    }

    /// Marks `job` so that its next lookup updates the estimate. If a hint has triggered that
    /// lookup early, this shortens a delay that was too long.
    pub(super) fn mark_asked(&mut self, job: JobId) {
        if let Some(paced) = self.jobs.get_mut(&job) {
            paced.is_asked = true;
        }
    }

    /// Returns those jobs of a lookup that are [marked](Self::mark_asked).
    pub(super) fn among(&self, asked: &[JobId]) -> Vec<JobId> {
        asked
            .iter()
            .filter(|job| self.jobs.get(job).is_some_and(|it| it.is_asked))
            .copied()
            .collect()
    }

    /// Updates the handler's estimate from the result of a lookup. Returns `true` if the job is
    /// unfinished and needs the ordinary lookups from now on.
    pub(super) fn looked_up(&mut self, now: Instant, job: JobId, has_ended: bool) -> bool {
        let Some(paced) = self.jobs.get_mut(&job) else { return false };
        let Estimate { delay, repeats, streak } = paced.began_with;
        let gap = (delay / 4).max(DELAY_MIN) * 3_u32.pow(paced.misses);
        if !has_ended && paced.misses < repeats && delay + gap < EARLY_LOOKUP_TICK {
            (paced.misses, paced.is_asked) = (paced.misses + 1, false);
            self.due.insert((now + gap, job));
            return false;
        }
        let (delay, repeats, streak) = match (has_ended, paced.misses) {
            (true, 0) if streak >= STREAK => (delay * 3 / 4, repeats + 1, streak),
            (true, 0) => (delay * 15 / 16, repeats + 1, streak + 1),
            (true, _) => (delay * 5 / 4, repeats + 1, 0),
            (false, _) => (delay * 3 / 2, repeats / 2, 0),
        };
        let (delay, repeats) =
            (delay.clamp(DELAY_MIN, EARLY_LOOKUP_TICK), repeats.min(REPEATS_MAX));
        self.estimates.insert(paced.handler, Estimate { delay, repeats, streak });
        self.jobs.remove(&job);
        !has_ended
    }

    pub(super) fn retain(&mut self, is_awaited: impl Fn(&JobId) -> bool) {
        self.jobs.retain(|job, _| is_awaited(job));
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.due.first().map(|(at, _)| *at)
    }
}
