//! Decides which waits can skip their first poll.
//!
//! - A [quiet](crate::store::flows::resume) wait, for which an earlier attempt found nothing ready,
//!   is polled only after a hint or at its deadline.
//! - A wait for children that have only just been started is *postponed*, so that one poll usually both
//!   stores and answers it. Until then the store does not know the wait. If the flow is suspended
//!   meanwhile, it wakes by itself when the poll is due.

use std::sync::Arc;
use std::time::Duration;

use indexmap::{IndexMap, IndexSet};

use super::cache::KnownFlow;
use crate::sort::IntoSorted;
use crate::store::StepRecord;
use crate::store::flows::mailbox::MailSource;
use crate::time::Instant;

/// How long a resident flow waits for a notice about its new children before it polls them. This is
/// less than [`RESIDENCY`](super::bounds::RESIDENCY), so that the wait is stored before the flow is suspended.
pub const FIRST_POLL_DELAY: Duration = Duration::from_millis(80);

/// How long a job is snoozed for a wait without a timeout. Every snoozed job needs a due time. When
/// that time comes, the job simply resumes waiting.
pub const WAIT_SNOOZE: Duration = Duration::from_secs(365 * 86_400);

/// Tracks the mailbox sources that an attempt knows are not ready. Sources are identified by their
/// [digests](MailSource::digest).
#[derive(Debug, Default)]
pub struct WaitPolls {
    /// All stored, unanswered waits that the handler has not reached yet.
    open: IndexMap<Arc<str>, StepRecord>,
    /// The *quiet* waits in `open`: those for which an earlier attempt found nothing ready.
    quiet: IndexMap<Arc<str>, StepRecord>,
    /// The mailbox sources of the waits in `quiet`, except those for which a hint has arrived
    /// since.
    unready: IndexSet<u32>,
    /// When the first poll is due for the children that this attempt has started.
    children: IndexMap<u32, Instant>,
    /// For each wait whose first poll is postponed, the digest of one of its mailbox sources.
    postponed: IndexMap<Arc<str>, u32>,
    needs_hold: bool,
}

impl WaitPolls {
    /// Creates the state of a resumed attempt. A job with a serial key always polls its first wait,
    /// because with that poll the flow [takes its hold](crate::store::SaveStep::takes_hold) on the
    /// key.
    pub fn new(known: &KnownFlow, is_serial: bool) -> Self {
        let quiet = known.flow.steps.iter().filter(|step| known.quiet.contains(&step.name));
        let sources = quiet.clone().flat_map(|step| &step.awaits);
        let open =
            known.flow.steps.iter().filter(|it| it.result.is_none() && !it.awaits.is_empty());
        Self {
            open: open.map(|step| (step.name.clone(), step.clone())).collect(),
            unready: sources.map(|source| MailSource(source.clone()).digest()).collect(),
            quiet: quiet.map(|step| (step.name.clone(), step.clone())).collect(),
            needs_hold: is_serial,
            ..Self::default()
        }
    }

    /// Notes that the attempt is about to start children, and will get a hint when they finish.
    pub fn starting(&mut self, now: Instant, children: &MailSource) {
        self.children.insert(children.digest(), now + FIRST_POLL_DELAY);
    }

    /// Records a hint that the mailbox source with this digest might be ready.
    pub fn hint(&mut self, digest: u32) {
        self.unready.swap_remove(&digest);
        self.children.swap_remove(&digest);
    }

    /// Returns `true` if any of `sources` may be ready.
    pub fn may_be_ready(&self, sources: &[MailSource]) -> bool {
        let is_unready = |it| self.unready.contains(&it) || self.children.contains_key(&it);
        sources.iter().any(|it| !is_unready(it.digest()))
    }

    /// Returns how long a newly reached wait can delay its poll, unless it gets a hint.
    pub fn delay(
        &mut self,
        now: Instant,
        name: &str,
        sources: &[MailSource],
        has_timeout: bool,
    ) -> Duration {
        if let Some(stored) = self.quiet.swap_remove(name) {
            let is_quiet = !std::mem::take(&mut self.needs_hold)
                && sources.iter().map(|it| &it.0).eq(&stored.awaits)
                && sources.iter().all(|it| self.unready.contains(&it.digest()));
            let left = stored.wakes_in.unwrap_or(WAIT_SNOOZE);
            return if is_quiet {
                left.saturating_sub(now.saturating_since(Instant::ZERO))
            } else {
                Duration::ZERO
            };
        }
        // A wait with a timeout is never postponed, because the timeout starts at the first poll.
        let due = sources.iter().map(|it| self.children.get(&it.digest())).min().flatten();
        let Some(due) = due.filter(|_| !has_timeout) else { return Duration::ZERO };
        self.postponed.insert(name.into(), sources[0].digest());
        due.saturating_since(now)
    }

    /// Returns the remaining time of a stored wait when the handler first reaches it. Returns
    /// `None` if the wait has expired, or is not stored with these sources.
    pub fn take_open(
        &mut self,
        now: Instant,
        name: &str,
        sources: &[MailSource],
    ) -> Option<Duration> {
        let stored = self.open.swap_remove(name)?;
        let left = stored.wakes_in.unwrap_or(WAIT_SNOOZE);
        let left = left.saturating_sub(now.saturating_since(Instant::ZERO));
        (!left.is_zero() && sources.iter().map(|it| &it.0).eq(&stored.awaits)).then_some(left)
    }

    /// Notes that a wait is about to be polled.
    pub fn polling(&mut self, name: &str) {
        self.postponed.swap_remove(name);
    }

    /// Removes the postponed waits, and returns a source digest for each. A flow that cannot stay
    /// in memory uses these as hints, so that the waits poll at once.
    pub fn take_postponed(&mut self) -> Vec<u32> {
        std::mem::take(&mut self.postponed).into_sorted().into_values().collect()
    }
}
