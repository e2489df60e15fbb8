//! A flow's *notes* log the facts that its results do not show: handled failures, and the order of
//! concurrent steps.
//!
//! Notes are stored in batches. Each batch is a step with a reserved name, whose result is a JSON array.
//! A flow whose steps succeed one after another stores none.

use std::collections::VecDeque;
use std::sync::Arc;

use indexmap::{IndexMap, IndexSet};
use serde::{Deserialize, Serialize};

use super::retries::{StoredBackoff, is_backoff};
use crate::envelope::Locked;
use crate::id::JobId;
use crate::job::Claim;
use crate::sort::{IntoSorted, OrderBy};
use crate::store::flows::runs::{AddNotes, StoredFlow};
use crate::store::{SaveStep, StepRecord, StepValue};

/// The name prefix of the steps that hold notes. A handler cannot use such a name, because it
/// contains a control character.
const PREFIX: &str = "\u{1}notes ";

/// The fixed overhead counted for each batch, which bounds the number of batches.
const BATCH_BYTES: usize = 256;

pub(super) const UNFINISHED: &str =
    "the step began, but neither its result nor its compensation is stored";

fn is_notes(step: &StepRecord) -> bool {
    step.name.starts_with(PREFIX)
}

/// Returns `true` if the `result` of the step `name` is a payload. Notes are none, so that an
/// operator needs no key to read them, unless they keep a malformed signal.
pub(crate) fn holds_payload(name: &str, result: &str) -> bool {
    let keeps_signal = |note: &Note| matches!(note, Note::Reopened { malformed: Some(_), .. });
    !name.starts_with(PREFIX)
        || serde_json::from_str::<Vec<Note>>(result).map_or(true, |it| it.iter().any(keeps_signal))
}

/// Checks that the notes among `steps` are decrypted.
///
/// # Errors
/// Returns the first encrypted batch.
pub fn check_decrypted(steps: &[StepRecord]) -> Result<(), Locked> {
    let batches = steps.iter().filter(|step| is_notes(step));
    batches.filter_map(|step| step.result.as_deref()).try_for_each(Locked::check)
}

/// Returns `true` if the record is not one of the handler's own steps.
pub(super) fn is_internal(step: &StepRecord) -> bool {
    is_notes(step) || is_backoff(step)
}

/// Returns `true` if storing this step may have deleted others.
pub(super) fn may_forget(step: &StepRecord) -> bool {
    let keeps_all = |notes: Vec<Note>| {
        !notes.iter().any(|it| matches!(it, Note::Reopened { .. } | Note::Withdrawn(_)))
    };
    is_backoff(step)
        || is_notes(step)
            && !serde_json::from_str(step.result.as_deref().unwrap_or("")).is_ok_and(keeps_all)
}

/// The error of a step, in its stored form.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepFailure {
    /// The error message.
    pub message: String,
    /// How the attempt ends if the handler returns this error.
    pub kind: FailureKind,
    /// The requested delay before the job runs again.
    pub delay_ms: Option<u64>,
}

/// The way an attempt ends if its handler returns the error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "named like the variants of `AttemptEnd`")]
pub enum FailureKind {
    Retry,
    Snoozed,
    NotStarted,
    Permanent,
}

/// The timing of a failed step's work, for operators. The time of the batch of notes cannot be used
/// instead, because the batch might be stored much later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct WorkTime {
    pub(super) ended_ms: u64,
    pub(super) ran_ms: u64,
}

/// One note. Notes are stored as JSON, so their serialized form must stay compatible.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Note {
    /// The run began with this version of the handler.
    Version(u32),
    /// The handler got the result of this step.
    Passed(Arc<str>),
    /// The handler got this error.
    Failed {
        step: Arc<str>,
        failure: StepFailure,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        work: Option<WorkTime>,
    },
    /// The handler started the work of `step` after it observed the failure of the step `after`.
    Followed { after: Arc<str>, step: Arc<str> },
    /// The first step inside this one is about to begin. Only version 0.1 has written this note.
    Encloses(Arc<str>),
    /// The signal of this wait did not decode when the handler first got it.
    Rejected(Arc<str>),
    /// The failures of this step are forgotten.
    Retried(Arc<str>),
    /// The result of this step is deleted. If the step is a wait whose answer did not decode,
    /// `malformed` holds that answer.
    Reopened { step: Arc<str>, malformed: Option<Arc<str>> },
    /// The signal of this wait did not decode, and that ended an attempt. Only version 0.1 has
    /// written this note, and it has no effect.
    Unhandled(Arc<str>),
    /// An attempt has failed. Only version 0.1 has written this note, and it has no effect.
    AttemptFailed,
    /// The work of a step with a compensation is about to begin.
    Began(Arc<str>),
    /// The work of a step with a compensation has returned an error, so it needs no compensation.
    Aborted(Arc<str>),
    /// The handler takes a `FlowContext` from this batch on. Version 0.1 wrote any earlier batches
    /// for the steps of a `JobContext`, which could nest and reuse their names.
    Declared,
    /// The handler has dropped this sleep or wait, which is deleted.
    Withdrawn(Arc<str>),
    /// An attempt has stopped, because its handler did not request these stored steps.
    Unrequested(Vec<Arc<str>>),
    /// An operator has accepted that the handler does not request the steps of the latest
    /// [`Unrequested`](Self::Unrequested).
    Accepted,
}

/// The name of the step that holds the deadline of a flow.
pub const DEADLINE_STEP: &str = "(deadline)";

/// An operator's change to the journal of a flow that has died or halted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Amendment<'a> {
    /// This failed step runs again, and the handler need not request the steps that followed it.
    Reopen(&'a str),
    /// The handler need not request the steps for whose absence the flow has halted.
    AcceptChanges,
}

impl Amendment<'_> {
    /// Returns the request that stores the amendment, or `None` if it names a step that has not
    /// failed.
    pub fn request(self, job: JobId, flow: &StoredFlow) -> Option<AddNotes> {
        let history = NoteHistory::of(&flow.steps);
        let notes = match self {
            Self::Reopen(step) => {
                let failed = history.failures.get(step).or(history.reopened.get(step))?.front()?;
                // The handler may have requested the later steps only because of the failure.
                let later = history.accountable(&flow.steps).into_iter();
                let later = later.filter(|it| it.1 >= failed.position).map(|it| it.0).collect();
                vec![Note::Retried(step.into()), Note::Unrequested(later), Note::Accepted]
            }
            Self::AcceptChanges => vec![Note::Accepted],
        };
        let name = format!("{PREFIX}{}", UnsentNotes::after(&flow.steps, &history).batches).into();
        let notes = serde_json::to_string(&notes).ok()?.into();
        Some(AddNotes { job, run: flow.run, name, notes })
    }
}

/// A failure that an earlier attempt has stored.
#[derive(Debug)]
pub(super) struct StoredFailure {
    /// The failure's position in the replay order.
    pub(super) rank: u64,
    /// The position, among the job's steps, of the batch of notes that holds the failure.
    pub(super) position: usize,
    pub(super) failure: StepFailure,
    work: Option<WorkTime>,
}

/// The state that results from applying all stored notes.
#[derive(Debug, Default)]
pub(super) struct NoteHistory {
    /// The position of each result in the replay order.
    pub(super) ranks: IndexMap<Arc<str>, u64>,
    pub(super) failures: IndexMap<Arc<str>, VecDeque<StoredFailure>>,
    pub(super) malformed: IndexMap<Arc<str>, Arc<str>>,
    /// Maps each step with an observed failure to the step that the handler started next.
    pub(super) followers: IndexMap<Arc<str>, Arc<str>>,
    /// For each enclosing step, the first position at which its nested steps are stored.
    pub(super) enclosures: IndexMap<Arc<str>, usize>,
    pub(super) rejected: IndexSet<Arc<str>>,
    /// Maps each undoable step without a result to positions of batches. Each of those batches
    /// records a start of the step's work that has no matching return.
    pub(super) unfinished: IndexMap<Arc<str>, Vec<usize>>,
    /// The undoable steps whose latest try began, but stored neither a result
    /// nor a failure.
    pub(super) interrupted: IndexSet<Arc<str>>,
    /// The latest backoff of each step that has had one.
    pub(super) backoffs: IndexMap<Arc<str>, StoredBackoff>,
    /// The failures with which the flow died or halted. They are not replayed, but users
    /// still see them in the list of steps until those steps have run again.
    reopened: IndexMap<Arc<str>, VecDeque<StoredFailure>>,
    /// The steps that have ever been reopened.
    pub(super) reopened_steps: IndexSet<Arc<str>>,
    /// The steps of the latest [`Note::Unrequested`].
    pub(super) unrequested: Vec<Arc<str>>,
    /// The steps that the handler need not request.
    accepted: IndexSet<Arc<str>>,
    /// Whether the notes include [`Note::Declared`].
    is_declared: bool,
    /// A step of a `JobContext` that has more than one result or failure. A handler can request a
    /// name only once, so it would take the first of them for the last.
    pub(super) reused_name: Option<Arc<str>>,
    /// Whether a batch has a form that this release does not know.
    pub(super) is_unreadable: bool,
}

impl NoteHistory {
    pub(super) fn of(steps: &[StepRecord]) -> Self {
        let (mut history, mut rank) = (Self::default(), 0);
        for (position, step) in steps.iter().enumerate() {
            if is_backoff(step) {
                match StoredBackoff::read(step, position) {
                    Some(backoff) => {
                        history.supersede(&backoff.state.step);
                        history.backoffs.insert(backoff.state.step.clone(), backoff);
                    }
                    None => history.is_unreadable = true,
                }
                continue;
            }
            if !is_notes(step) {
                history.supersede(&step.name);
                history.unfinished.swap_remove(&step.name);
                if !step.awaits.is_empty() {
                    history.ranks.swap_remove(&step.name);
                }
                continue;
            }
            let notes = serde_json::from_str::<Vec<Note>>(step.result.as_deref().unwrap_or(""));
            history.is_unreadable |= notes.is_err();
            for note in notes.unwrap_or_default() {
                history.apply(note, rank, position);
                rank += 1;
            }
        }
        history.unfinished.retain(|_, positions| !positions.is_empty());
        history.interrupted.retain(|step| history.unfinished.contains_key(step));
        if history.is_declared {
            // A try that was reported as failed has committed after all.
            for step in steps.iter().filter(|it| it.result.is_some()) {
                history.failures.swap_remove(&step.name);
            }
        } else {
            let is_reused = |(name, failures): &(&Arc<str>, &VecDeque<_>)| {
                failures.len() > 1 || steps.iter().any(|it| it.name == **name)
            };
            history.reused_name =
                history.failures.iter().filter(is_reused).map(|it| it.0).min().cloned();
        }
        // Steps that share a position are listed by name.
        Self {
            failures: history.failures.into_sorted(),
            unfinished: history.unfinished.into_sorted(),
            backoffs: history.backoffs.into_sorted(),
            reopened: history.reopened.into_sorted(),
            ..history
        }
    }

    /// Returns the stored steps that a replay has to request before it begins a new one, each with its
    /// position. A sleep or an open wait has had no effect, and a step that another one encloses is
    /// replayed with it.
    pub(super) fn accountable(&self, steps: &[StepRecord]) -> IndexMap<Arc<str>, usize> {
        let is_enclosed = |position: usize| {
            let mut later = steps[position + 1..].iter();
            !self.enclosures.is_empty()
                && later.any(|it| self.enclosures.get(&it.name).is_some_and(|it| *it <= position))
        };
        let results =
            steps.iter().enumerate().filter(|(_, it)| it.result.is_some() && !is_internal(it));
        let failures =
            self.failures.iter().filter_map(|(name, it)| Some((it.front()?.position, name)));
        let backoffs = self.backoffs.iter().filter(|(_, it)| it.is_current);
        let begun = self.unfinished.iter().filter_map(|(name, it)| Some((*it.first()?, name)));
        let tried = failures.chain(backoffs.map(|(name, it)| (it.position, name))).chain(begun);
        let all = results.map(|(position, it)| (position, &it.name)).chain(tried);
        all.filter(|(position, name)| !is_enclosed(*position) && !self.accepted.contains(*name))
            .map(|(position, name)| (name.clone(), position))
            .filter(|(name, _)| **name != *DEADLINE_STEP)
            .collect()
    }

    /// Records that a new try of `step` has ended, so that the step's earlier backoff or reopened
    /// failure no longer applies.
    fn supersede(&mut self, step: &str) {
        self.interrupted.swap_remove(step);
        self.reopened.swap_remove(step);
        self.backoffs.get_mut(step).into_iter().for_each(|it| it.is_current = false);
    }

    fn apply(&mut self, note: Note, rank: u64, position: usize) {
        if let Note::Retried(step) | Note::Reopened { step, .. } = &note {
            self.reopened_steps.insert(step.clone());
        }
        match note {
            Note::Unrequested(steps) => self.unrequested = steps,
            Note::Accepted => self.accepted.extend(self.unrequested.drain(..)),
            Note::Version(_) | Note::Unhandled(_) | Note::AttemptFailed => {}
            Note::Declared => self.is_declared = true,
            Note::Withdrawn(step) => _ = self.ranks.swap_remove(&step),
            Note::Passed(step) => _ = self.ranks.insert(step, rank),
            Note::Failed { step, failure, work } => {
                let failure = StoredFailure { rank, position, failure, work };
                self.supersede(&step);
                self.failures.entry(step).or_default().push_back(failure);
            }
            Note::Followed { after, step } => _ = self.followers.insert(after, step),
            Note::Encloses(step) => _ = self.enclosures.insert(step, position + 1),
            Note::Rejected(step) => _ = self.rejected.insert(step),
            Note::Retried(step) => {
                self.followers.swap_remove(&step);
                let failures = self.failures.swap_remove_entry(&step);
                self.reopened.extend(failures.filter(|_| self.is_declared));
            }
            // Keep the wait's rank, because it may get the same outcome again.
            Note::Reopened { malformed: None, .. } => {}
            Note::Reopened { step, malformed: Some(answer) } => {
                self.followers.swap_remove(&step);
                self.rejected.swap_remove(&step);
                self.ranks.swap_remove(&step);
                self.malformed.insert(step, answer);
            }
            Note::Began(step) => {
                self.interrupted.extend(self.is_declared.then(|| step.clone()));
                self.unfinished.entry(step).or_default().push(position);
            }
            Note::Aborted(step) => _ = self.unfinished.entry(step).or_default().pop(),
        }
    }
}

/// The notes that an attempt has not sent to the store yet.
#[derive(Debug, Default)]
pub(super) struct UnsentNotes {
    /// The notes. The flag is set if the note must be stored before new work starts.
    notes: Vec<(Note, bool)>,
    /// The number of batches that were stored or sent.
    pub(super) batches: usize,
    /// The total size of the stored and sent batches.
    pub(super) bytes: usize,
    /// Whether the next batch must begin with [`Note::Declared`]. No batch is stored for that note
    /// alone.
    owes_declaration: bool,
}

impl UnsentNotes {
    pub(super) fn after(steps: &[StepRecord], history: &NoteHistory) -> Self {
        let batches = steps.iter().filter(|step| is_notes(step));
        let sizes = batches.map(|step| BATCH_BYTES + step.result.as_deref().map_or(0, str::len));
        Self {
            notes: Vec::new(),
            batches: sizes.clone().count(),
            bytes: sizes.sum(),
            // A flow that cannot be replayed must stay recognizable after it has halted.
            owes_declaration: !history.is_declared && history.reused_name.is_none(),
        }
    }

    pub(super) fn push(&mut self, note: Note) {
        self.notes.push((note, true));
    }

    /// Records that the handler got a step's result. The note must be stored before new work only
    /// if another step was in progress, because only then does the order matter.
    pub(super) fn pass(&mut self, step: Arc<str>, is_concurrent: bool) {
        self.notes.push((Note::Passed(step), is_concurrent));
    }

    /// Requires all current notes to be stored before new work starts.
    pub(super) fn mark_urgent(&mut self) {
        self.notes.last_mut().into_iter().for_each(|(_, is_urgent)| *is_urgent = true);
    }

    /// Adds a time to the last note, if that is a failure.
    pub(super) fn time_failure(&mut self, time: WorkTime) {
        if let Some((Note::Failed { work, .. }, _)) = self.notes.last_mut() {
            *work = Some(time);
        }
    }

    pub(super) fn is_urgent(&self) -> bool {
        self.notes.iter().any(|(_, is_urgent)| *is_urgent)
    }

    /// Returns the request that stores all notes as the next batch.
    pub(super) fn take(&mut self, claim: Claim) -> SaveStep {
        if std::mem::take(&mut self.owes_declaration) {
            self.notes.insert(0, (Note::Declared, true));
        }
        let notes: Vec<Note> = self.notes.drain(..).map(|(note, _)| note).collect();
        let json = serde_json::to_string(&notes).expect("notes are strings and numbers");
        let name = format!("{PREFIX}{}", self.batches);
        (self.batches, self.bytes) = (self.batches + 1, self.bytes + BATCH_BYTES + json.len());
        let mut request = SaveStep::new(claim, &name, StepValue::Result(json.into()));
        for note in notes {
            match note {
                Note::Version(version) => request.version = Some(version),
                Note::Reopened { step, .. } => request.forgets.push(step),
                Note::Withdrawn(step) => request.withdraws.push(step),
                _ => {}
            }
        }
        request
    }
}

/// Returns the steps as users see them. The batches of notes are left out. In their place come the
/// failures, the steps in a backoff, and the undoable steps that began but did not finish.
pub fn listed(steps: &[StepRecord]) -> Vec<StepRecord> {
    positioned(steps).into_iter().map(|(_, step, _)| step).collect()
}

/// Returns the name of the first stored step that a rewind must discard to rerun the [listed] step
/// `name` and its nested steps.
pub fn rewind_point(steps: &[StepRecord], name: &str) -> Option<Arc<str>> {
    let found = located(steps).into_iter().find(|it| *it.step.name == *name)?;
    Some(steps.get(found.rewinds_from)?.name.clone())
}

/// A [listed] step, with its position among the stored steps.
pub(super) struct LocatedStep {
    pub(super) step: StepRecord,
    pub(super) position: usize,
    /// The position of the step's [`rewind_point`], which may be beyond the last step.
    pub(super) rewinds_from: usize,
    /// The time of a handled failure.
    pub(super) work: Option<WorkTime>,
}

pub(super) fn located(steps: &[StepRecord]) -> Vec<LocatedStep> {
    let enclosures = NoteHistory::of(steps).enclosures;
    let locate = |(position, step, work): (usize, StepRecord, _)| {
        // A rewind to an unfinished step starts after the step's batch of notes. The step runs
        // again anyway, and the batch records its start and the earlier failures.
        let is_unfinished = step.error.as_deref() == Some(UNFINISHED);
        let inner = enclosures.get(&step.name).copied().unwrap_or(usize::MAX);
        LocatedStep {
            step,
            position,
            rewinds_from: inner.min(position + usize::from(is_unfinished)),
            work,
        }
    };
    positioned(steps).into_iter().map(locate).collect()
}

fn positioned(steps: &[StepRecord]) -> Vec<(usize, StepRecord, Option<WorkTime>)> {
    let NoteHistory { failures, unfinished, reopened, backoffs, .. } = NoteHistory::of(steps);
    let failed = |name: &Arc<str>, position: usize, error: &str, work: Option<WorkTime>| {
        let StepRecord { attempt, at_ms, .. } = steps[position];
        let step = StepRecord::new(name.clone(), attempt, at_ms, None, None);
        (position, StepRecord { error: Some(error.into()), ..step }, work)
    };
    let stored = steps.iter().enumerate().filter(|(_, step)| !is_internal(step));
    let mut all: Vec<_> = stored.map(|(position, step)| (position, step.clone(), None)).collect();
    for (name, backoff) in backoffs.iter().filter(|(_, it)| it.is_current) {
        let (position, step, _) = failed(name, backoff.position, &backoff.state.error, None);
        all.push((position, StepRecord { wakes_in: Some(backoff.left), ..step }, None));
    }
    for (name, failures) in failures.iter().chain(&reopened) {
        all.extend(
            failures.iter().map(|it| failed(name, it.position, &it.failure.message, it.work)),
        );
    }
    all.extend(
        unfinished.iter().map(|(name, positions)| failed(name, positions[0], UNFINISHED, None)),
    );
    all.order_by_key(|(position, ..)| *position);
    all
}
