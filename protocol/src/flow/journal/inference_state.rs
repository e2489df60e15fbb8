//! The state of the [inference](super::inference), and its search for the causes of an error.
//!
//! An *observed failure* is any failure that the handler received and might have turned into its
//! own error. A failure that is blamed for the error is retried. Retrying an already handled
//! failure could, for example, make a payment twice. An observed failure is therefore blamed only
//! if:
//!
//! - the handler's error is that same failure, or was created directly after it;
//! - or the handler has reached no step since the failure;
//! - or neither rule finds a cause, and the failure is the latest one that the error's message
//!   quotes. For a step's failure, the handler must also have formatted that failure just before
//!   creating the error, because unrelated errors often have the same text.

use std::collections::VecDeque;
use std::sync::Arc;

use serde_json::value::RawValue;
use xxhash_rust::xxh3::xxh3_64;

use crate::flow::notes::NoteHistory;
use crate::sorted::{SortedMap, SortedSet};

/// The state of the inference in one attempt.
#[derive(Debug)]
pub(super) struct Inference {
    /// The steps that an earlier attempt started after its handler had received a failure. Each is
    /// removed when the handler reaches it again.
    pub(super) unreached: SortedSet<Arc<str>>,
    /// Set if a signal fails to decode, although an earlier attempt may have accepted it. Holds the
    /// wait's name and the error.
    pub(super) doubt: Option<(Arc<str>, String)>,
    /// The name of the wait from `doubt`. Set if that wait has stopped the replay, and a manual
    /// retry should let the handler continue past the wait.
    pub(super) overruled: Option<Arc<str>>,
    pub(super) observed_failures: ObservedFailures,
    /// The number of failures of each step in the notes, including notes not yet sent to the store.
    pub(super) failures: SortedMap<Arc<str>, usize>,
}

impl Inference {
    pub(super) fn new(history: &NoteHistory) -> Self {
        Self {
            unreached: history.followers.values().cloned().collect(),
            doubt: None,
            overruled: None,
            observed_failures: ObservedFailures::default(),
            failures: history.failures.iter().map(|(it, all)| (it.clone(), all.len())).collect(),
        }
    }
}

/// The origin of an error. The numbers identify the observed failures of one attempt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Origin {
    /// Nothing is known.
    #[default]
    Unknown,
    /// The error is this observed failure itself, as a step returned it.
    Setback(usize),
    /// The handler created the error right after this observed failure, as `map_err` does.
    After(usize),
    /// The handler created the error right after reading the message of this observed failure.
    Quoting(usize),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum FailureCause {
    /// The work of a step has failed.
    Failure,
    /// A child has not succeeded.
    Child,
    /// The handler has misused a step, or exceeded a limit.
    Mistake,
    /// The signal in this answer does not decode.
    Signal(Arc<str>),
}

#[derive(Clone, Debug)]
pub(super) struct ObservedFailure {
    pub(super) step: Arc<str>,
    pub(super) message: String,
    pub(super) cause: FailureCause,
    /// The enclosing steps.
    pub(super) within: Vec<Arc<str>>,
    /// Whether the failure is replayed from an earlier attempt.
    pub(super) is_replayed: bool,
    /// Whether the failure may be out of date, in which case it should not use up an attempt.
    pub(super) is_stale: bool,
    pub(super) is_mistake: bool,
}

impl ObservedFailure {
    fn is_quoted_in(&self, message: &str) -> bool {
        !self.message.is_empty() && message.contains(&self.message)
    }
}

#[derive(Debug, Default)]
pub(super) struct ObservedFailures {
    /// The observed failures, by number. An entry becomes `None` once it is blamed.
    all: Vec<Option<ObservedFailure>>,
    /// The number of observed failures when the handler last reached a step, sleep or wait.
    before_any: usize,
    /// Like `before_any`, but ignoring waits, because a handler may collect several outcomes before
    /// it inspects them.
    before_work: usize,
}

impl ObservedFailures {
    pub(super) fn add(&mut self, observed: ObservedFailure) -> usize {
        self.all.push(Some(observed));
        self.all.len() - 1
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &ObservedFailure> {
        self.all.iter().flatten()
    }

    /// Iterates over the failures observed since the handler last reached a step other than a wait.
    pub(super) fn latest(&self) -> impl Iterator<Item = &ObservedFailure> {
        self.all[self.before_work..].iter().flatten()
    }

    /// Notes that the handler has reached another step.
    pub(super) fn note_progress(&mut self, is_wait: bool) {
        self.before_any = self.all.len();
        if !is_wait {
            self.before_work = self.all.len();
        }
    }

    /// Returns `origin`, or `Unknown` if it is an observed failure that `is_wanted` rejects.
    pub(super) fn restrict(
        &self,
        origin: Origin,
        is_wanted: impl Fn(&ObservedFailure) -> bool,
    ) -> Origin {
        let Origin::Setback(nth) = origin else { return origin };
        let observed = self.all.get(nth).and_then(Option::as_ref);
        if observed.is_some_and(is_wanted) { origin } else { Origin::Unknown }
    }

    /// Removes and returns the causes of an error. A failure other than the error itself is blamed
    /// only if `is_suspect` holds for it.
    ///
    /// A cause keeps its `is_mistake` flag only if the error's message quotes it. Otherwise the
    /// handler is taken to have failed on purpose.
    pub(super) fn blame(
        &mut self,
        origin: Origin,
        message: &str,
        is_suspect: impl Fn(&ObservedFailure) -> bool,
    ) -> Vec<ObservedFailure> {
        let all = || self.all.iter().enumerate().filter_map(|(nth, it)| Some((nth, it.as_ref()?)));
        let is_cause = |(nth, it): &(usize, &ObservedFailure)| {
            let passed =
                if it.cause == FailureCause::Child { self.before_work } else { self.before_any };
            origin == Origin::Setback(*nth)
                || (is_suspect(it) && (origin == Origin::After(*nth) || *nth >= passed))
        };
        let mut causes: Vec<usize> = all().filter(is_cause).map(|(nth, _)| nth).collect();
        if causes.is_empty() {
            let is_read = |nth| {
                // `unwrap` and `{:?}` include an error's `Origin` in their text, which identifies
                // the failure.
                origin == Origin::Quoting(nth)
                    || message.contains(&format!("{:?}", Origin::Setback(nth)))
            };
            let quoted = all().rfind(|(nth, it)| {
                let is_telling =
                    it.cause != FailureCause::Failure || it.is_mistake || is_read(*nth);
                is_suspect(it) && it.is_quoted_in(message) && is_telling
            });
            causes.extend(quoted.map(|(nth, _)| nth));
        }
        let causes = causes.into_iter().filter_map(|nth| self.all[nth].take());
        causes
            .map(|it| ObservedFailure {
                is_mistake: it.is_mistake && it.is_quoted_in(message),
                ..it
            })
            .collect()
    }
}

/// The output items that earlier attempts emitted outside steps, and that this attempt has not
/// emitted again yet. Each entry has the item's offset and a hash by which a repeat is recognized.
#[derive(Debug, Default)]
pub(crate) struct UnrepeatedItems(VecDeque<(u64, u64)>);

impl UnrepeatedItems {
    pub(crate) fn push(&mut self, offset: u64, value: &RawValue) {
        self.0.push_back((offset, xxh3_64(value.get().as_bytes())));
    }

    pub(crate) fn first_offset(&self) -> Option<u64> {
        self.0.front().map(|it| it.0)
    }

    /// If `value` equals the first item, removes that item and returns `true`.
    pub(crate) fn take_repeat(&mut self, value: &RawValue) -> bool {
        self.0.front().is_some_and(|it| it.1 == xxh3_64(value.get().as_bytes()))
            && self.0.pop_front().is_some()
    }

    /// Removes the items from an offset on, and returns the offset of the first of them.
    pub(crate) fn remove_from(&mut self, offset: u64) -> Option<u64> {
        let kept = self.0.partition_point(|it| it.0 < offset);
        self.0.drain(kept..).next().map(|it| it.0)
    }
}
