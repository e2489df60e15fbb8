//! Tracks from which failed step a handler's error may stem, for the deprecated steps of `JobContext`.
//!
//! The journal infers from this [`Origin`] which failure has ended an attempt. Do not extend it: a
//! declared flow needs none of it.

use meshwork_protocol::flow::Origin;

use super::polling::{origin, set_origin};

/// Lets a flow recognise the error of a step. Comparisons of errors ignore this tag.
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

    /// Returns the tag of an observed failure that the handler is about to get.
    pub(super) fn of(observed_failure: usize) -> Self {
        attribute(Some(observed_failure));
        Self(Origin::Setback(observed_failure))
    }

    /// Notes that the handler reads the error's message, perhaps to quote it in another.
    pub(super) fn read(self) {
        if let Origin::Setback(nth) | Origin::After(nth) | Origin::Quoting(nth) = self.0
            && origin() != Origin::After(nth)
        {
            set_origin(Origin::Quoting(nth));
        }
    }
}

/// Attributes the errors that the handler creates next to the given observed failure, or to none.
pub(super) fn attribute(observed_failure: Option<usize>) {
    set_origin(observed_failure.map_or(Origin::Unknown, Origin::After));
}
