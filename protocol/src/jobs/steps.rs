//! Decides which steps of an attempt run, and enforces the limits on their names, number and size.
//!
//! Only a job's owner can store steps, so the attempt's [`Journal`] knows all of them, and the
//! limits need no query.
//!
//! The journal also decides when a sleep or a wait suspends the job: once no other step is in
//! progress, apart from those that enclose one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::job::JobSpec;
use crate::store::StepRecord;
use crate::store::limits::{
    CHILDREN_MAX, STEP_NAME_BYTES_MAX, STEP_RESULTS_BYTES_MAX, STEPS_MAX, UNDECODABLE_PATIENCE,
    UNDECODABLE_SERIAL_PATIENCE,
};
use crate::store::mailbox::Source;
use crate::time::Instant;

/// The steps of a job, as one attempt knows them.
#[derive(Debug, Default)]
pub struct Journal {
    steps: BTreeMap<Arc<str>, Entry>,
    /// The size of all results.
    bytes: usize,
    /// The steps that are running or being stored.
    in_progress: BTreeSet<Arc<str>>,
    waits: BTreeMap<Arc<str>, Wait>,
    /// Whether the attempt ends as a snooze, whatever the handler still does.
    is_suspended: bool,
    /// The children of the steps that the attempt has reached.
    children: usize,
    /// Whether a step has made this attempt the job's first.
    pub has_renewed: bool,
    /// Whether the handler could not decode a stored step.
    pub is_undecodable: bool,
}

/// A sleep or a wait in which the handler is.
#[derive(Debug)]
struct Wait {
    since: Instant,
    length: Duration,
    /// The enclosing steps, which cannot finish before the sleep.
    within: Vec<Arc<str>>,
    /// Empty for a sleep.
    sources: Vec<Source>,
}

#[derive(Debug)]
enum Entry {
    /// An earlier attempt has stored the step, and this attempt has not reached it yet.
    Stored(StepRecord),
    /// This attempt is running the step, and has reserved this many bytes for its result.
    Running(usize),
    /// This attempt has sent the step to the store, and does not know whether it was stored.
    InDoubt,
    /// This attempt has passed the step.
    Passed,
}

/// The reason why a step cannot run or cannot be stored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StepError {
    /// The name is invalid. The value is its beginning.
    #[error(
        "the step name {0:?} is invalid; use 1 to {STEP_NAME_BYTES_MAX} bytes without control \
         characters"
    )]
    BadName(String),
    /// The attempt has already used the name.
    #[error(
        "the step name `{0}` is used twice in one attempt; give each step its own name, and in a \
         loop add the index to the name"
    )]
    Duplicate(String),
    /// An earlier run of the step in this attempt may have been stored.
    #[error("the step `{0}` may have been stored already, so only the next attempt can resume it")]
    InDoubt(String),
    /// The job has the maximum number of steps.
    #[error(
        "the step `{0}` exceeds the limit of {STEPS_MAX} steps per job; use larger steps, or \
         enqueue the remaining work as another job"
    )]
    TooMany(String),
    /// The result does not fit beside the job's other results.
    #[error(
        "the result of the step `{name}` is {bytes} bytes as JSON, but only {left} of the job's \
         {STEP_RESULTS_BYTES_MAX} bytes for steps are left; store large results elsewhere and \
         return a reference"
    )]
    TooLarge {
        /// The name of the step.
        name: String,
        /// The size of its result.
        bytes: usize,
        /// The size that would have fitted.
        left: usize,
    },
    /// The name belongs to a sleep and is now used for a result, or the reverse.
    #[error(
        "the name `{0}` is used for both a step and a sleep in different attempts; rename one of \
         them"
    )]
    OtherKind(String),
    /// The job would have more than the maximum number of children.
    #[error(
        "the step `{0}` exceeds the limit of {CHILDREN_MAX} children per job; give each child more \
         work, or let children start their own"
    )]
    TooManyChildren(String),
}

impl Journal {
    /// Creates the journal of an attempt from the steps that earlier attempts have stored.
    pub fn new(stored: Vec<StepRecord>) -> Self {
        let bytes = stored.iter().filter_map(|step| step.result.as_deref()).map(str::len).sum();
        let steps = stored.into_iter().map(|step| (step.name.clone(), Entry::Stored(step)));
        Self { steps: steps.collect(), bytes, ..Self::default() }
    }

    /// Reaches a step. Returns its stored result, or `None` if the step has to run.
    ///
    /// # Errors
    /// Returns a [`StepError`] if the step must not run.
    pub fn begin(&mut self, name: &str) -> Result<Option<Arc<str>>, StepError> {
        self.reach(name, |step| step.result.clone())
    }

    /// Reaches a sleep. Returns its remaining time, or `None` if the sleep has to be stored.
    ///
    /// # Errors
    /// Returns a [`StepError`] if the sleep must not begin.
    pub fn begin_sleep(&mut self, name: &str) -> Result<Option<Duration>, StepError> {
        self.reach(name, |step| step.wakes_in.filter(|_| step.awaits.is_empty()))
    }

    /// Reaches a wait. Returns its stored result, or `None` if the wait has to be polled.
    ///
    /// # Errors
    /// Returns a [`StepError`] if the wait must not begin.
    pub fn begin_wait(&mut self, name: &str) -> Result<Option<Arc<str>>, StepError> {
        if !matches!(self.steps.get(name), Some(Entry::Stored(step)) if !step.awaits.is_empty()) {
            return self.begin(name);
        }
        self.sending(name);
        self.in_progress.insert(name.into());
        Ok(None)
    }

    /// Returns the size that further results may have together.
    pub fn room(&self) -> usize {
        STEP_RESULTS_BYTES_MAX.saturating_sub(self.bytes)
    }

    /// Notes the size of the result that the store has given a wait.
    pub fn received(&mut self, bytes: usize) {
        self.bytes += bytes;
    }

    /// Counts the children of a step.
    ///
    /// # Errors
    /// Returns a [`StepError`] if the job would have too many.
    pub fn count_children(&mut self, name: &str, count: usize) -> Result<(), StepError> {
        let total =
            Some(self.children.saturating_add(count)).filter(|total| *total <= CHILDREN_MAX);
        self.children = total.ok_or_else(|| StepError::TooManyChildren(name.into()))?;
        Ok(())
    }

    fn reach<T>(
        &mut self,
        name: &str,
        content: impl FnOnce(&StepRecord) -> Option<T>,
    ) -> Result<Option<T>, StepError> {
        if !(1..=STEP_NAME_BYTES_MAX).contains(&name.len()) || name.contains(char::is_control) {
            return Err(StepError::BadName(name.chars().take(STEP_NAME_BYTES_MAX + 1).collect()));
        }
        let (stored, entry) = match self.steps.get(name) {
            Some(Entry::Stored(step)) => {
                let stored = content(step).ok_or_else(|| StepError::OtherKind(name.into()))?;
                (Some(stored), Entry::Passed)
            }
            Some(Entry::InDoubt) => return Err(StepError::InDoubt(name.into())),
            Some(_) => return Err(StepError::Duplicate(name.into())),
            None if self.steps.len() >= STEPS_MAX => return Err(StepError::TooMany(name.into())),
            None => (None, Entry::Running(0)),
        };
        self.steps.insert(name.into(), entry);
        self.in_progress.extend(stored.is_none().then(|| name.into()));
        Ok(stored)
    }

    /// Reserves room for the result of a running step, in place of any earlier reservation.
    ///
    /// # Errors
    /// Returns a [`StepError`] if the result does not fit, or the step is no longer running.
    pub fn reserve(&mut self, name: &str, bytes: usize) -> Result<(), StepError> {
        let Some(Entry::Running(reserved)) = self.steps.get_mut(name) else {
            return Err(StepError::Duplicate(name.into()));
        };
        let others = self.bytes - *reserved;
        let left = STEP_RESULTS_BYTES_MAX.saturating_sub(others);
        if bytes > left {
            return Err(StepError::TooLarge { name: name.into(), bytes, left });
        }
        (*reserved, self.bytes) = (bytes, others + bytes);
        Ok(())
    }

    /// Notes that a step is about to be sent to the store. It cannot run again in this attempt,
    /// because the store may keep the first result.
    pub fn sending(&mut self, name: &str) {
        self.steps.insert(name.into(), Entry::InDoubt);
    }

    /// Notes that a step is stored.
    pub fn stored(&mut self, name: &str) {
        self.steps.insert(name.into(), Entry::Passed);
    }

    /// Notes that the handler waits `length` inside the steps `within`, for `sources` or in a sleep.
    pub fn wait(
        &mut self,
        now: Instant,
        name: &str,
        length: Duration,
        within: Vec<Arc<str>>,
        sources: Vec<Source>,
    ) {
        self.waits.insert(name.into(), Wait { since: now, length, within, sources });
    }

    /// Makes a suspension final. A sleep then also interrupts other steps. A wait does not, because its
    /// event may depend on them.
    pub fn suspend(&mut self) {
        let is_asleep = self.waits.values().any(|wait| wait.sources.is_empty());
        self.is_suspended |= is_asleep || (!self.waits.is_empty() && self.is_idle());
    }

    fn is_idle(&self) -> bool {
        let encloses = |step| self.waits.values().any(|wait| wait.within.contains(step));
        self.in_progress.iter().all(|step| self.waits.contains_key(step) || encloses(step))
    }

    /// Returns `true` after [`suspend`](Self::suspend) has taken effect. No step may begin then.
    pub fn is_suspended(&self) -> bool {
        self.is_suspended
    }

    /// Notes that the handler no longer waits in a sleep.
    pub fn end_wait(&mut self, name: &str) {
        if !self.is_suspended {
            self.waits.remove(name);
        }
    }

    /// If the job has to be suspended now, returns the reason and the time until its first sleep ends.
    pub fn suspension(&self, now: Instant) -> Option<(String, Duration)> {
        // Whole seconds, so that a job that is suspended at once sleeps exactly as long as it asked to.
        let waited = |wait: &Wait| Duration::from_secs(now.saturating_since(wait.since).as_secs());
        let ends = self.waits.iter().map(|(name, it)| (it.length.saturating_sub(waited(it)), name));
        let (left, name) = ends.min()?;
        (self.is_idle() || self.is_suspended).then(|| {
            let sources = self.waits.values().flat_map(|wait| &wait.sources);
            let sources: Vec<String> = sources.map(ToString::to_string).collect();
            if sources.is_empty() {
                (format!("sleeping in the step `{name}`"), left)
            } else {
                (format!("waiting for {}", sources.join(" or ")), left)
            }
        })
    }

    /// Notes that a step is no longer in progress. If it was never sent, its name is free again.
    pub fn leave(&mut self, name: &str) {
        self.in_progress.remove(name);
        if let Some(&Entry::Running(reserved)) = self.steps.get(name) {
            self.bytes -= reserved;
            self.steps.remove(name);
        }
    }
}

/// Returns the name of the step that holds the deadline of an undecodable job with these steps. A job
/// that has got further since an earlier deployment gets a new one.
pub fn undecodable_step(steps: &[StepRecord]) -> String {
    const PREFIX: &str = "(undecodable at step ";
    let passed = steps.iter().filter(|it| !it.name.starts_with(PREFIX) && it.awaits.is_empty());
    format!("{PREFIX}{})", passed.count())
}

/// Returns how long nodes pass on `job` if they cannot decode it.
pub fn undecodable_patience(job: &JobSpec) -> Duration {
    if job.terms.serial.is_some() { UNDECODABLE_SERIAL_PATIENCE } else { UNDECODABLE_PATIENCE }
}

/// Returns the delay before another node tries an undecodable job, or `None` if no time is `left`.
pub fn undecodable_delay(patience: Duration, left: Duration) -> Option<Duration> {
    let delay = patience.saturating_sub(left) / 4;
    (!left.is_zero()).then(|| delay.clamp(Duration::from_millis(100), Duration::from_secs(30)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn result(name: &str, json: &str) -> StepRecord {
        StepRecord::new(name.into(), 1, 0, Some(json.into()), None)
    }

    #[test]
    fn a_stored_step_is_returned_once_and_only_as_its_kind() {
        let sleep = StepRecord::new("nap".into(), 1, 0, None, Some(5));
        let mut journal = Journal::new(vec![result("a", "1"), sleep]);
        assert_eq!(journal.begin_sleep("a"), Err(StepError::OtherKind("a".into())));
        assert_eq!(journal.begin("nap"), Err(StepError::OtherKind("nap".into())));
        assert_eq!(journal.begin("a"), Ok(Some("1".into())));
        assert_eq!(journal.begin_sleep("nap"), Ok(Some(Duration::from_millis(5))));
        assert_eq!(journal.begin("a"), Err(StepError::Duplicate("a".into())));
    }

    #[test]
    fn a_step_can_run_again_only_until_it_is_sent() {
        let mut journal = Journal::default();
        assert_eq!(journal.begin("a"), Ok(None));
        assert_eq!(journal.begin("a"), Err(StepError::Duplicate("a".into())));
        journal.leave("a");
        assert_eq!(journal.begin("a"), Ok(None));
        journal.sending("a");
        journal.leave("a");
        assert_eq!(journal.begin("a"), Err(StepError::InDoubt("a".into())));
        journal.stored("a");
        assert_eq!(journal.begin("a"), Err(StepError::Duplicate("a".into())));
    }

    #[test]
    fn limits_include_the_steps_of_earlier_attempts() {
        let stored = (2..STEPS_MAX).map(|n| result(&n.to_string(), "1"));
        let mut journal = Journal::new(stored.collect());
        assert_eq!((journal.begin("a"), journal.begin("b")), (Ok(None), Ok(None)));
        assert_eq!(journal.begin("c"), Err(StepError::TooMany("c".into())));
        assert_eq!(journal.begin("2"), Ok(Some("1".into())));

        let left = STEP_RESULTS_BYTES_MAX - (STEPS_MAX - 2);
        assert_eq!((journal.reserve("a", left), journal.reserve("a", left)), (Ok(()), Ok(())));
        let full = StepError::TooLarge { name: "b".into(), bytes: 1, left: 0 };
        assert_eq!(journal.reserve("b", 1), Err(full));
        journal.leave("a");
        assert_eq!(journal.reserve("b", left), Ok(()));
    }

    #[test]
    fn the_earliest_sleep_suspends_the_job_once_no_other_step_can_proceed() {
        let (start, seconds) = (Instant::ZERO, Duration::from_secs);
        let reason = "sleeping in the step `short`";
        let mut journal = Journal::default();
        assert_eq!(journal.suspension(start), None);
        assert_eq!((journal.begin("outer"), journal.begin("beside")), (Ok(None), Ok(None)));
        journal.wait(start, "long", seconds(90), vec!["outer".into()], vec![]);
        journal.wait(start, "short", seconds(60), vec![], vec![]);
        journal.sending("beside");
        assert_eq!(journal.suspension(start), None);
        journal.leave("beside");
        assert_eq!(journal.suspension(start + seconds(5)), Some((reason.into(), seconds(55))));
        journal.end_wait("long");
        assert_eq!(journal.suspension(start), None, "`outer` runs again");
        journal.suspend();
        journal.end_wait("short");
        assert_eq!(journal.suspension(start), Some((reason.into(), seconds(60))));
    }

    #[test]
    fn names_are_short_printable_text() {
        let mut journal = Journal::default();
        let longest = "n".repeat(STEP_NAME_BYTES_MAX);
        for name in ["", "a\0", "a\nb", &format!("{longest}n")] {
            assert_eq!(journal.begin(name), Err(StepError::BadName(name.into())));
        }
        assert_eq!((journal.begin(&longest), journal.begin("größe '1'")), (Ok(None), Ok(None)));
    }
}
