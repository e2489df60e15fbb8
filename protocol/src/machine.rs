//! The [`Machine`] trait, the common interface of this crate's state machines.

use crate::time::Instant;

/// A deterministic state machine. Inputs change its state and queue effects, and it performs no
/// I/O.
///
/// The driver calls [`handle`](Self::handle) for each input, or
/// [`handle_timeout`](Self::handle_timeout) when a deadline has passed. It then calls
/// [`poll_effect`](Self::poll_effect) until that returns `None`, and
/// [`poll_timeout`](Self::poll_timeout) for the next deadline. The same inputs at the same times
/// give the same effects.
pub trait Machine {
    /// The events that the machine receives.
    type Input;
    /// The actions that the machine requests from its driver.
    type Effect;

    /// Processes an input that arrived at `now`.
    fn handle(&mut self, now: Instant, input: Self::Input);

    /// Processes the deadlines that have passed at `now`. Has no effect if none has.
    fn handle_timeout(&mut self, now: Instant);

    /// Takes the oldest queued effect.
    fn poll_effect(&mut self) -> Option<Self::Effect>;

    /// Returns the deadline for the next call to [`handle_timeout`](Self::handle_timeout), or
    /// `None` if nothing is scheduled. The driver checks it again after every input and timeout.
    fn poll_timeout(&self) -> Option<Instant>;
}

/// Takes the queued messages for another machine, or returns `None` if there are none.
///
/// The messages are emitted as one effect after all other effects, so that the actors and the
/// simulator batch and order them in the same way.
pub(crate) fn take_batch<T>(messages: &mut Vec<T>) -> Option<Vec<T>> {
    Some(std::mem::take(messages)).filter(|batch| !batch.is_empty())
}
