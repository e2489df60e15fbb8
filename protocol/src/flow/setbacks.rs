//! Finds the failures that have caused an error of the handler.
//!
//! A *setback* is anything that the handler got and may have turned into its own error. To retry one
//! that the handler has dealt with could pay twice, so a setback is blamed only on evidence:
//!
//! - the error is the setback's own, or was created before the handler did anything else;
//! - or the handler has reached no step since;
//! - or, if neither finds any, it is the latest setback that the error's message quotes. The failure of
//!   a step also has to be formatted just before, because unrelated errors often have the same text.

use std::sync::Arc;

/// Where an error comes from. The numbers identify the setbacks of one attempt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Origin {
    /// Nothing is known.
    #[default]
    Unknown,
    /// A step has returned this very error.
    Setback(usize),
    /// The handler created the error right after this setback, as `map_err` does.
    After(usize),
    /// The handler created the error right after it had read the message of this setback.
    Quoting(usize),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Cause {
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
pub(super) struct Setback {
    pub(super) step: Arc<str>,
    pub(super) message: String,
    pub(super) cause: Cause,
    /// The enclosing steps.
    pub(super) within: Vec<Arc<str>>,
    /// Whether an earlier run of the handler got it first.
    pub(super) is_replayed: bool,
    /// Whether it may be out of date, so that it should not use up an attempt.
    pub(super) is_stale: bool,
    pub(super) is_mistake: bool,
}

impl Setback {
    fn is_quoted_in(&self, message: &str) -> bool {
        !self.message.is_empty() && message.contains(&self.message)
    }
}

#[derive(Debug, Default)]
pub(super) struct Setbacks {
    /// `None` once the setback is blamed.
    all: Vec<Option<Setback>>,
    /// The number of setbacks when the handler last reached a step, sleep or wait.
    before_any: usize,
    /// The same without waits. A handler may collect several outcomes before it looks at them.
    before_work: usize,
}

impl Setbacks {
    pub(super) fn add(&mut self, setback: Setback) -> usize {
        self.all.push(Some(setback));
        self.all.len() - 1
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Setback> {
        self.all.iter().flatten()
    }

    /// Iterates over the setbacks since the handler last reached a step other than a wait.
    pub(super) fn latest(&self) -> impl Iterator<Item = &Setback> {
        self.all[self.before_work..].iter().flatten()
    }

    /// Notes that the handler has reached another step.
    pub(super) fn go_on(&mut self, is_wait: bool) {
        self.before_any = self.all.len();
        if !is_wait {
            self.before_work = self.all.len();
        }
    }

    /// Returns `origin`, unless it is a setback that is not wanted.
    pub(super) fn restrict(&self, origin: Origin, is_wanted: impl Fn(&Setback) -> bool) -> Origin {
        let Origin::Setback(nth) = origin else { return origin };
        let setback = self.all.get(nth).and_then(Option::as_ref);
        if setback.is_some_and(is_wanted) { origin } else { Origin::Unknown }
    }

    /// Removes and returns the causes of an error. Indirect evidence counts only against a suspect.
    ///
    /// A mistake stays one only if the error passes it on. Otherwise the handler has decided to fail.
    pub(super) fn blame(
        &mut self,
        origin: Origin,
        message: &str,
        is_suspect: impl Fn(&Setback) -> bool,
    ) -> Vec<Setback> {
        let all = || self.all.iter().enumerate().filter_map(|(nth, it)| Some((nth, it.as_ref()?)));
        let is_cause = |(nth, it): &(usize, &Setback)| {
            let passed = if it.cause == Cause::Child { self.before_work } else { self.before_any };
            origin == Origin::Setback(*nth)
                || (is_suspect(it) && (origin == Origin::After(*nth) || *nth >= passed))
        };
        let mut causes: Vec<usize> = all().filter(is_cause).map(|(nth, _)| nth).collect();
        if causes.is_empty() {
            let is_read = |nth| {
                // `unwrap` and `{:?}` print the origin.
                origin == Origin::Quoting(nth)
                    || message.contains(&format!("{:?}", Origin::Setback(nth)))
            };
            let quoted = all().rfind(|(nth, it)| {
                let is_telling = it.cause != Cause::Failure || it.is_mistake || is_read(*nth);
                is_suspect(it) && it.is_quoted_in(message) && is_telling
            });
            causes.extend(quoted.map(|(nth, _)| nth));
        }
        let causes = causes.into_iter().filter_map(|nth| self.all[nth].take());
        causes
            .map(|it| Setback { is_mistake: it.is_mistake && it.is_quoted_in(message), ..it })
            .collect()
    }
}
