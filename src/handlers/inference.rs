//! Tracks which failed step may have caused a handler's error. Only the deprecated steps of
//! `JobContext` need this.
//!
//! The journal uses an error's [`Origin`] to infer which step failure ended an attempt. Do not
//! extend this mechanism, because declared flows do not use it.

use meshwork_protocol::flow::Origin;

use super::polling::{origin, set_origin};

/// Links a `JobError` to the step failure that may have caused it. Comparisons of errors ignore
/// this tag.
#[derive(Clone, Copy, Debug, Eq)]
pub(super) struct Tag(pub(super) Origin);

impl PartialEq for Tag {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Tag {
    /// Returns the tag of an error that the handler creates now.
    pub(super) fn current() -> Self {
        Self(origin())
    }

    /// Returns the tag for a step failure that is about to be returned to the handler.
    /// `observed_failure` is the failure's number in the journal.
    pub(super) fn of(observed_failure: usize) -> Self {
        attribute(Some(observed_failure));
        Self(Origin::Setback(observed_failure))
    }

    /// Records that the handler has read the error's message, which it may quote in a new error.
    pub(super) fn read(self) {
        if let Origin::Setback(nth) | Origin::After(nth) | Origin::Quoting(nth) = self.0
            && origin() != Origin::After(nth)
        {
            set_origin(Origin::Quoting(nth));
        }
    }
}

/// Sets the step failure, if any, to which the handler's subsequent errors are attributed.
pub(super) fn attribute(observed_failure: Option<usize>) {
    set_origin(observed_failure.map_or(Origin::Unknown, Origin::After));
}
