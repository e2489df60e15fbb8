//! [`IntoEnqueue`], which lets a method accept a job with or without options.

use super::enqueue::{Enqueue, Job};

/// A job of type `J`, a reference to one, or an [`Enqueue`] that adds options to one.
///
/// Every method that enqueues or calls a job accepts all three. A bare job gets a new id each time
/// that it is passed. To retry without the risk of a duplicate, pass clones of one [`Enqueue`].
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a job",
    note = "pass a value that implements `Job`, a reference to one, or an `Enqueue`"
)]
pub trait IntoEnqueue<J: Job> {
    /// Returns the request. A bare job gets a new id and the defaults of [`Enqueue::new`].
    fn into_enqueue(self) -> Enqueue<J>;
}

impl<J: Job> IntoEnqueue<J> for J {
    fn into_enqueue(self) -> Enqueue<J> {
        Enqueue::new(&self)
    }
}

impl<J: Job> IntoEnqueue<J> for &J {
    fn into_enqueue(self) -> Enqueue<J> {
        Enqueue::new(self)
    }
}

impl<J: Job> IntoEnqueue<J> for Enqueue<J> {
    fn into_enqueue(self) -> Self {
        self
    }
}
