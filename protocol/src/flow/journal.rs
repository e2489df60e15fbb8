//! Decides which steps of an attempt are replayed, which run, and which are refused.
//!
//! Only a job's owner can store steps, so the attempt's [`Journal`] knows all of them, and can
//! check the limits on steps without querying the store.

mod accounting;
pub(super) mod continuing;
mod ending;
mod exact;
mod failures;
mod obstacles;
mod requests;
pub(super) mod tries;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use indexmap::{IndexMap, IndexSet};

use super::bounds::{NOTES_BYTES_MAX, REPLY_SUFFIX, STEP_NAME_BYTES_MAX, STEP_RESULTS_BYTES_MAX};
use super::branches::{BranchState, Branches, NEW};
use super::error::StepError;
use super::event_times::{Awaited, EventTimesQuery};
use super::failed_step::{FailedStep, FailedStepTracker};
use super::notes::{
    DEADLINE_STEP, Note, NoteHistory, StepFailure, UnsentNotes, WorkTime, is_internal,
};
use super::undecodable::is_deadline;
use super::usage::Usage;
use crate::job::Claim;
use crate::job::encoding::MailKind;
use crate::sort::CollectOrdered;
use crate::store::flows::mailbox::{Arrival, CHILDREN_MAX, MailSource};
use crate::store::flows::resume::FlowEventTimes;
use crate::store::flows::runs::StoredFlow;
use crate::store::flows::steps::STEPS_MAX;
use crate::store::{SaveStep, StepRecord, StoreResult};
use crate::time::{Instant, micros};

/// The first rank (position in the replay order) for results whose order is not in the flow's
/// notes. These results are replayed after those with a recorded order. Among themselves, they keep
/// the order in which they were stored.
const UNNOTED: u64 = 1 << 32;
/// The first rank for sleeps that have ended since the last attempt. They are replayed after all
/// results, unless they are [ordered as missed events](Journal::expect).
const ELAPSED: u64 = 1 << 33;

/// The kind of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepKind {
    /// Runs work or starts children.
    Work,
    /// Runs work, and stores a compensation with the result.
    Undoable,
    /// Only registers a compensation, which a flow may do even while it is stopping.
    Compensation,
    /// A sleep of this length.
    Sleep(Duration),
    /// A wait for signals or children.
    Wait,
    /// Ends the run. No step is stored, so this works even if the flow has reached its limits.
    Continue,
}

/// The journal's record of a step that is about to be replayed or run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StepLookup {
    /// The step has this result. A sleep's result is empty.
    Result(Arc<str>),
    /// The step has failed.
    Failure(StepFailure),
    /// The sleep is stored, and has this much time left.
    Sleep(Duration),
    /// The step has to run.
    New,
}

/// The reason why a flow starts no further step. If several apply, the last variant takes
/// precedence.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FlowStop {
    /// The node is shutting down.
    Draining,
    /// The flow continues with these arguments.
    Continue(Arc<str>),
    /// The node is shutting down, and a branch has work left.
    Postponed,
    /// The flow has to be replayed: a try may still commit, or a test
    /// [replays](Journal::replay_every_step) the flow after each step.
    Replay,
    /// The deadline of the flow has passed.
    Deadline,
    /// A step has hit an error outside its own work, such as a failed write. The flow stops so that
    /// the handler cannot mistake this error for a failure of the work.
    Fault(Fault, String),
    /// The job has been cancelled.
    Cancelled,
}

/// The kind of an error that is not a business failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// A write has failed or its outcome is unknown. The next attempt reads the outcome from the
    /// store.
    Store,
    /// The handler has misused a step, or exceeded a limit.
    Mistake,
    /// Stored data does not fit this version of the handler.
    Undecodable,
}

/// The causes of a handler's error.
#[derive(Debug, Default)]
pub struct Blame {
    /// The kind of the error, unless it is a business failure.
    pub fault: Option<Fault>,
    /// The waits whose signals did not decode, each with its answer.
    signals: Vec<(Arc<str>, Arc<str>)>,
}

impl Blame {
    /// Returns the mailbox sources of the undecodable signals among the causes. Excludes signals
    /// that an earlier attempt accepted, because then the code has changed and the signal is not at
    /// fault.
    pub fn malformed(&self) -> Vec<MailSource> {
        let source = |(_, answer): &(_, Arc<str>)| {
            Some(serde_json::from_str::<Arrival<'_>>(answer).ok()?.source)
        };
        self.signals.iter().filter_map(source).collect()
    }
}

/// The conditions that decide whether a step may start.
#[derive(Clone, Copy, Debug, Default)]
pub struct Circumstances {
    /// Whether the job has been cancelled.
    pub is_cancelled: bool,
    /// Whether the node is shutting down, and the job could resume elsewhere.
    pub is_draining: bool,
    /// The wall-clock time, in milliseconds since the Unix epoch.
    pub unix_ms: u64,
}

#[derive(Debug)]
enum JournalEntry {
    /// An earlier attempt has stored the step at this position, and the handler has not yet
    /// received its result in this attempt.
    Stored(StepRecord, usize),
    /// This attempt is running the step, and has reserved this many bytes for its result.
    Running(usize),
    /// This attempt has sent the step to the store.
    Sent,
    /// The handler has received the step's result in this attempt.
    Passed,
}

#[derive(Clone, Copy, Debug)]
enum FailedWork {
    Step,
    /// A child whose outcome a wait has read.
    Child,
}

/// The steps of a job, as one attempt knows them.
#[derive(Debug)]
pub struct Journal {
    /// See [`StoredFlow::run`].
    pub run: u32,
    /// See [`StoredFlow::fresh_run`].
    pub fresh_run: u32,
    /// The version of the handler that began the run.
    pub version: u32,
    /// The handler's active steps.
    pub branches: Branches,
    /// The deadline of the flow, in milliseconds since the Unix epoch.
    pub deadline_ms: Option<u64>,
    /// Whether a step has reset the job's attempt count, so that this attempt counts as the first.
    pub has_renewed: bool,
    /// Tracks the step at which the attempt fails, for operators.
    pub failed_steps: FailedStepTracker,
    steps: IndexMap<Arc<str>, JournalEntry>,
    history: NoteHistory,
    /// The ranks of the results and failures that have not been replayed.
    unreplayed: BTreeSet<u64>,
    /// The position of the last stored step, until the handler has reached that step.
    frontier: Option<usize>,
    /// The waits that the handler has reached in this attempt, without getting their answers.
    unseen: IndexSet<Arc<str>>,
    /// The names of the steps that limit how long nodes pass the flow to each other. Nodes that
    /// could not decode the flow have stored these steps.
    undecodable_deadlines: Vec<Arc<str>>,
    unsent: UnsentNotes,
    /// The names that the handler has asked for.
    asked: IndexSet<Arc<str>>,
    /// The stored steps that the handler has yet to request, each with its position.
    unaccounted: IndexMap<Arc<str>, usize>,
    /// The final failures that the handler has got in this attempt, each with its message. A
    /// wait for a failed child has none.
    failures: Vec<(Arc<str>, String)>,
    usage: Usage,
    /// The failures after which the handler has requested no further step.
    last_failures: Vec<(Arc<str>, FailedWork)>,
    /// The waits whose signals no node has decoded, each with its answer.
    malformed: Vec<(Arc<str>, Arc<str>)>,
    /// The number of notes that have to be stored even if no further step begins.
    lasting_notes: usize,
    replays_every_step: bool,
    stop: Option<FlowStop>,
    /// Whether an awaited event might have happened before this attempt began. The events of later
    /// waits might then have happened already too.
    is_behind: bool,
    has_compensations: bool,
    /// Whether the first step has to store the version.
    has_new_version: bool,
    /// The size of all results.
    bytes: usize,
    /// The number of children of the steps that the attempt has reached.
    children: usize,
}

impl Journal {
    /// Creates the journal of an attempt whose handler has this `version`.
    pub fn new(flow: StoredFlow, version: u32) -> Self {
        let history = NoteHistory::of(&flow.steps);
        let failures = || history.failures.values().flatten();
        let mut journal = Self {
            run: flow.run,
            fresh_run: flow.fresh_run,
            version: flow.version,
            branches: Branches::new(),
            deadline_ms: None,
            has_renewed: false,
            failed_steps: FailedStepTracker::default(),
            steps: IndexMap::new(),
            unreplayed: failures()
                .map(|it| it.rank)
                .chain(history.ranks.values().copied())
                .collect_ordered(),
            frontier: failures().map(|it| it.position).max(),
            is_behind: false,
            unseen: IndexSet::new(),
            undecodable_deadlines: Vec::new(),
            unsent: UnsentNotes::after(&flow.steps, &history),
            asked: IndexSet::new(),
            unaccounted: history.accountable(&flow.steps),
            failures: Vec::new(),
            usage: Usage::default(),
            last_failures: Vec::new(),
            malformed: Vec::new(),
            lasting_notes: 0,
            replays_every_step: false,
            stop: flow.is_cancelled.then_some(FlowStop::Cancelled),
            has_compensations: flow.has_compensations,
            has_new_version: false,
            bytes: 0,
            children: 0,
            history,
        };
        // Store the version of a new run even if it equals that of the previous run. Otherwise a
        // crash in the run's first step would leave no trace that the run has begun, and a newer
        // handler would raise its version.
        if version >= flow.version.max(1)
            && flow.run == flow.fresh_run
            && flow.steps.iter().all(is_deadline)
        {
            (journal.version, journal.has_new_version) = (version, true);
        }
        for (position, step) in flow.steps.into_iter().enumerate() {
            if is_deadline(&step) {
                journal.undecodable_deadlines.push(step.name);
            } else if !is_internal(&step) {
                journal.bytes += step.result.as_deref().map_or(0, counted_bytes);
                journal.unreplayed.extend(journal.rank(&step, position));
                journal.frontier = journal.frontier.max(Some(position));
                journal.steps.insert(step.name.clone(), JournalEntry::Stored(step, position));
            }
        }
        journal
    }

    /// Returns `true` if there is no step to replay. Meaningful only for a newly created journal.
    pub fn is_blank(&self) -> bool {
        self.steps.is_empty() && self.history.failures.is_empty()
    }

    /// Returns the number of the run's steps.
    pub fn step_count(&self) -> u32 {
        u32::try_from(self.steps.len()).unwrap_or(u32::MAX)
    }

    /// Returns `true` if the step, or a handled failure of it, will be replayed. Meaningful only
    /// for a newly created journal.
    pub fn replays(&self, name: &str) -> bool {
        self.steps.contains_key(name) || self.history.failures.contains_key(name)
    }

    fn rank(&self, step: &StepRecord, position: usize) -> Option<u64> {
        let noted = self.history.ranks.get(&step.name).copied();
        noted.or(step.result.as_ref().map(|_| UNNOTED + position as u64))
    }

    // The lifecycle of a step.

    /// Notes that the handler has reached a step, which is [parked](Branches::is_parked) until
    /// earlier steps are replayed.
    ///
    /// # Errors
    /// Returns a [`StepError`] if the name is invalid.
    pub fn enter(&mut self, now: Instant, name: &str, kind: StepKind) -> Result<(), StepError> {
        self.failed_steps.note_progress();
        let own = name.trim_suffix(REPLY_SUFFIX);
        if name.is_empty() || own.len() > STEP_NAME_BYTES_MAX || name.contains(char::is_control) {
            return Err(StepError::BadName(name.chars().take(STEP_NAME_BYTES_MAX + 1).collect()));
        }
        let failure = self.history.failures.get(name).and_then(|all| all.front());
        let (rank, position) = match (failure, self.steps.get(name)) {
            (Some(failure), _) => (failure.rank, Some(failure.position)),
            (_, Some(JournalEntry::Stored(step, position))) => {
                // This wait is unanswered, and other steps were stored after it. Store the replay
                // order explicitly, or else the wait's answer would be replayed before the results
                // of those steps.
                if !step.awaits.is_empty() && self.frontier != Some(*position) {
                    self.unsent.mark_urgent();
                }
                let unnoted = match kind {
                    StepKind::Sleep(length) if step.wakes_in == Some(Duration::ZERO) => {
                        ELAPSED + step.at_ms + micros(length) / 1_000
                    }
                    _ => NEW,
                };
                (self.rank(step, *position).unwrap_or(unnoted), Some(*position))
            }
            _ => (self.history.ranks.get(name).copied().unwrap_or(NEW), None),
        };
        if std::mem::take(&mut self.has_new_version) {
            self.unsent.push(Note::Version(self.version));
        }
        self.frontier.take_if(|last| Some(*last) == position);
        let is_next = self.unreplayed.first().copied().unwrap_or(NEW) == rank
            && (rank != NEW || (self.frontier.is_none() && self.branches.expecting().count() == 0));
        let state = if is_next { BranchState::Working } else { BranchState::Queued(rank) };
        self.branches.add(now, name, state);
        self.unseen.extend((kind == StepKind::Wait).then(|| Arc::<str>::from(name)));
        Ok(())
    }

    /// Notes that a newly entered step is a sleep, or a wait for `sources`. It is parked if its event
    /// might have happened already, so that older events are delivered first. `may_be_ready` is
    /// whether that applies to any of the sources.
    pub fn expect(&mut self, name: &str, sources: &[MailSource], may_be_ready: bool, unix_ms: u64) {
        let is_late = self.is_late(unix_ms);
        let is_overdue = match self.steps.get(name) {
            _ if self.history.ranks.contains_key(name) => None,
            Some(JournalEntry::Stored(step, _)) if step.result.is_none() => {
                Some(step.wakes_in == Some(Duration::ZERO))
            }
            None if is_late || self.is_behind || self.branches.is_parked(name) => Some(false),
            _ => None,
        };
        let Some(branch) = self.branches.all.get_mut(name) else { return };
        let awaited = branch.awaited.insert(Awaited::new(sources.into()));
        // An earlier attempt has fixed its place in the order.
        awaited.is_chosen = self.history.ranks.contains_key(name);
        if let Some(is_overdue) = is_overdue.filter(|it| *it || is_late || may_be_ready) {
            (awaited.is_overdue, awaited.is_late) = (is_overdue, is_late);
            (branch.state, self.is_behind) = (BranchState::Expecting, true);
        }
    }

    /// Records the store's response to a [query for event times](super::BranchAction::ReadEventTimes).
    pub fn record_event_times(
        &mut self,
        question: EventTimesQuery,
        events: StoreResult<FlowEventTimes>,
    ) {
        match events {
            Ok(events) => {
                self.is_behind = true;
                self.branches.times.record(question, events);
            }
            Err(error) => {
                let error = format!("failed to read the flow's events: {error}");
                self.stop(FlowStop::Fault(Fault::Store, error));
                let steps: Vec<_> = self.branches.expecting().map(|it| it.0.clone()).collect();
                steps.iter().for_each(|step| self.branches.block(step));
            }
        }
    }

    fn event_ms(&self, name: &str) -> Option<u64> {
        self.branches.all.get(name)?.event_ms
    }

    /// Looks up a step that is no longer parked. Returns the outcome to replay, or
    /// `StepLookup::New` if the step has to run.
    ///
    /// # Errors
    /// Returns a [`StepError`] if the step can neither run nor be replayed.
    pub fn take(
        &mut self,
        now: Instant,
        name: &str,
        kind: StepKind,
    ) -> Result<StepLookup, StepError> {
        if let Some(stored) = self.history.failures.get_mut(name).and_then(VecDeque::pop_front) {
            self.unreplayed.remove(&stored.rank);
            self.add_last_failure(name, FailedWork::Step);
            return Ok(StepLookup::Failure(self.observe_failure(name, stored.failure)));
        }
        let (step, rank) = match self.steps.get(name) {
            Some(JournalEntry::Stored(step, position)) => (step, self.rank(step, *position)),
            Some(_) => return Err(StepError::Duplicate(name.into())),
            None if kind == StepKind::Continue => return Ok(StepLookup::New),
            None if self.history.enclosures.contains_key(name) => {
                return Err(StepError::Nested(name.into()));
            }
            None if self.steps.len() >= STEPS_MAX => return Err(StepError::TooMany(name.into())),
            None if self.unsent.bytes > NOTES_BYTES_MAX => {
                return Err(StepError::TooManyNotes(name.into()));
            }
            None => {
                self.steps.insert(name.into(), JournalEntry::Running(0));
                if kind == StepKind::Wait && self.history.ranks.contains_key(name) {
                    self.branches.prioritize_reopened(name);
                }
                return Ok(StepLookup::New);
            }
        };
        let left = step.wakes_in.filter(|_| step.awaits.is_empty());
        let left = left.map(|left| left.saturating_sub(now.saturating_since(Instant::ZERO)));
        let has_ended_late = self.event_ms(name).is_some_and(|ms| self.is_late(ms));
        let found = match (kind, &step.result, left) {
            (StepKind::Sleep(_), _, Some(left))
                if rank.is_some() || (left.is_zero() && !has_ended_late) =>
            {
                StepLookup::Result("".into())
            }
            (StepKind::Sleep(_), _, Some(left)) => StepLookup::Sleep(left),
            (StepKind::Sleep(_), ..) => return Err(StepError::OtherKind(name.into())),
            (_, Some(result), _) => StepLookup::Result(result.clone()),
            (StepKind::Wait, ..) if !step.awaits.is_empty() => StepLookup::New,
            _ => return Err(StepError::OtherKind(name.into())),
        };
        if let Some(rank) = rank {
            self.unreplayed.remove(&rank);
        }
        if let StepLookup::Result(json) = &found {
            self.usage.note_result(name, counted_bytes(json));
        }
        Ok(found)
    }

    /// Returns `true` if a step may begin. Otherwise the flow has a reason to [stop](Self::stopped).
    pub fn admits(&mut self, name: &str, kind: StepKind, it: Circumstances) -> bool {
        let is_late = self.is_late(self.event_ms(name).unwrap_or(it.unix_ms));
        let is_work = matches!(kind, StepKind::Work | StepKind::Undoable);
        if it.is_draining && is_work {
            // This branch is not done, so the run cannot end in this attempt.
            self.stop(FlowStop::Postponed);
        }
        let stops = [
            it.is_draining.then_some(FlowStop::Draining),
            (is_late && kind != StepKind::Continue).then_some(FlowStop::Deadline),
            it.is_cancelled.then_some(FlowStop::Cancelled),
        ];
        stops.into_iter().flatten().for_each(|stop| self.stop(stop));
        if self.stop_for_replay() {
            return false;
        }
        match self.stop {
            None => true,
            _ if kind == StepKind::Compensation => true,
            // Allow work while the run is ending, because a branch may have received a signal that
            // it still has to act on.
            Some(FlowStop::Continue(_)) if is_work => true,
            Some(_) => false,
        }
    }

    /// Records that the work of an [undoable](StepKind::Undoable) step is about to start.
    pub fn begin_undoable(&mut self, name: &str) {
        self.history.unfinished.entry(name.into()).or_default().push(0);
        self.unsent.push(Note::Began(name.into()));
    }

    /// Reverts [`begin_undoable`](Self::begin_undoable), because the work never started or returned
    /// an error.
    pub fn abort_undoable(&mut self, name: &str) {
        self.history.unfinished.get_mut(name).and_then(Vec::pop);
        self.unsent.push(Note::Aborted(name.into()));
    }

    /// Reserves room for the result of a running step, in place of any earlier reservation.
    ///
    /// # Errors
    /// Returns a [`StepError`] if the result does not fit, or the step is no longer running.
    pub fn reserve(&mut self, name: &str, bytes: usize) -> Result<(), StepError> {
        let Some(JournalEntry::Running(reserved)) = self.steps.get_mut(name) else {
            return Err(StepError::Duplicate(name.into()));
        };
        let others = self.bytes - *reserved;
        let left = STEP_RESULTS_BYTES_MAX.saturating_sub(others);
        if bytes > left {
            return Err(StepError::TooLarge { name: name.into(), bytes, left });
        }
        (*reserved, self.bytes) = (bytes, others + bytes);
        self.usage.note_result(name, bytes);
        Ok(())
    }

    /// Returns the room for the answer of a wait, or `None` if the wait must not take one yet.
    pub fn room_for(&self, name: &str) -> Option<usize> {
        self.branches.may_end(name).then(|| self.room())
    }

    /// Returns the number of bytes left for further results.
    pub fn room(&self) -> usize {
        STEP_RESULTS_BYTES_MAX.saturating_sub(self.bytes)
    }

    /// Adds a wait's answer to the total size of the results.
    pub fn received(&mut self, name: &str, answer: &str) {
        self.bytes += counted_bytes(answer);
        self.usage.note_result(name, counted_bytes(answer));
    }

    /// Adds the children of a step to the job's total number of children.
    ///
    /// # Errors
    /// Returns a [`StepError`] if the job would have too many.
    pub fn count_children(&mut self, name: &str, count: usize) -> Result<(), StepError> {
        let total =
            Some(self.children.saturating_add(count)).filter(|total| *total <= CHILDREN_MAX);
        self.children = total.ok_or_else(|| StepError::TooManyChildren(name.into()))?;
        self.usage.note_children(name, count);
        // A replay counts the children after it has passed the step.
        if matches!(self.steps.get(name), Some(JournalEntry::Passed)) {
            self.usage.pass(name);
        }
        Ok(())
    }

    /// Notes that a step is about to be sent to the store. It cannot run again in this attempt,
    /// because the store may keep the first result.
    pub fn sending(&mut self, name: &str, kind: StepKind) {
        self.steps.insert(name.into(), JournalEntry::Sent);
        self.has_compensations |= matches!(kind, StepKind::Undoable | StepKind::Compensation);
        self.history.unfinished.swap_remove(name);
        self.history.interrupted.swap_remove(name);
    }

    /// Parks a sleep or a wait for at most `length`. If `stays_in_memory` is set, the flow is not
    /// suspended meanwhile.
    pub fn wait(&mut self, now: Instant, name: &str, length: Duration, stays_in_memory: bool) {
        self.history.ranks.swap_remove(name);
        self.branches.wait(now, name, length, stays_in_memory);
    }

    /// Notes that the handler gets the result of a step.
    pub fn pass(&mut self, name: &str) {
        self.failed_steps.note_progress();
        self.unseen.swap_remove(name);
        self.usage.pass(name);
        let is_concurrent = self.branches.all.len() > 1;
        if !self.history.ranks.contains_key(name) {
            // If another node could not decode this wait's signal, store the note before any new
            // work. The note shows that the signal was accepted, so no node discards it.
            let is_disputed = self.history.rejected.contains(name);
            self.unsent.pass(name.into(), is_concurrent || is_disputed);
        }
        let entry = self.steps.insert(name.into(), JournalEntry::Passed);
        self.branches.has_advanced |= !matches!(entry, Some(JournalEntry::Stored(..)));
    }

    /// Notes how long the work of a step has run, before the handler [leaves](Self::leave) the step.
    pub fn end_work(&mut self, name: &str, ran_ms: u64) {
        if matches!(self.steps.get(name), Some(JournalEntry::Running(_))) {
            self.failed_steps.end_work(FailedStep { step: name.into(), ran_ms: Some(ran_ms) });
        }
    }

    /// Records the end time and duration of the work that has just [failed](super::AfterTry::Fail).
    pub fn time_failure(&mut self, ended_ms: u64, ran_ms: u64) {
        self.unsent.time_failure(WorkTime { ended_ms, ran_ms });
    }

    /// Records that the handler has left a step. If the step was never sent to the store, it no
    /// longer counts towards the limits.
    pub fn leave(&mut self, now: Instant, name: &str) {
        self.branches.remove(now, name);
        if let Some(&JournalEntry::Running(reserved)) = self.steps.get(name) {
            self.bytes -= reserved;
            self.steps.swap_remove(name);
        }
    }

    // Stopping.

    /// Adds a reason to start no further step. Among faults of the same kind, the first is kept.
    pub fn stop(&mut self, stop: FlowStop) {
        match (&self.stop, &stop) {
            (Some(FlowStop::Fault(known, _)), FlowStop::Fault(new, _)) if known >= new => {}
            _ => self.stop = self.stop.take().max(Some(stop)),
        }
    }

    /// Stops the flow for a mistake. If the work of a `step` has made the mistake, that step cannot
    /// finish.
    pub fn refuse(&mut self, step: Option<&str>, mistake: String) {
        if let Some(step) = step {
            self.failed_steps.blame(step);
            self.branches.spoil(step);
        }
        self.stop(FlowStop::Fault(Fault::Mistake, mistake));
    }

    /// Returns `true` if a [`Fault`] has stopped the flow.
    pub fn has_fault(&self) -> bool {
        matches!(self.stop, Some(FlowStop::Fault(..)))
    }

    /// Returns why the flow begins no further step.
    pub fn stopped(&self) -> Option<&FlowStop> {
        self.stop.as_ref()
    }

    /// Returns the reason for a suspension and its length, if the handler is in a sleep or a wait.
    pub fn suspension(&self, now: Instant) -> Option<(String, Duration)> {
        self.branches.suspension(now).map(|(_, reason, delay)| (reason, delay))
    }

    /// Returns `true` if the deadline of the flow has passed.
    pub fn is_late(&self, unix_ms: u64) -> bool {
        self.deadline_ms.is_some_and(|deadline| deadline <= unix_ms)
    }

    // Notes.

    /// Returns how many batches of notes have to be stored before new work begins or the attempt ends.
    pub fn batches_needed(&self) -> usize {
        self.unsent.batches + usize::from(self.unsent.is_urgent())
    }

    /// Returns the next batch of notes, unless `needed` batches have been sent.
    pub fn next_batch(&mut self, claim: Claim, needed: usize) -> Option<SaveStep> {
        (self.unsent.batches < needed).then(|| self.unsent.take(claim))
    }
}

/// Iterates over the unsuccessful children's outcomes in a step's result.
fn failed_outcomes(result: &str) -> impl Iterator<Item = &str> {
    let answer = Some(result).filter(|it| MailKind::Child.answered(it));
    let arrival = answer.and_then(|json| serde_json::from_str::<Arrival<'_>>(json).ok());
    let values = arrival.into_iter().flat_map(|it| it.values).map(serde_json::value::RawValue::get);
    values.filter(|value| !value.starts_with(r#"{"succeeded""#))
}

fn counted_bytes(result: &str) -> usize {
    result.len() - failed_outcomes(result).map(str::len).sum::<usize>()
}
