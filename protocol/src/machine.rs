//! The [`Machine`] trait, the common interface of this crate's state machines.

use crate::time::Instant;

/// A set of rules with a state: inputs change it and queue effects; nothing else happens.
///
/// Its driver calls [`handle`](Self::handle) for what arrived, or
/// [`handle_timeout`](Self::handle_timeout) when a deadline has passed; then
/// [`poll_effect`](Self::poll_effect) until it returns `None`; then
/// [`poll_timeout`](Self::poll_timeout), for the latest time of the next call. The same inputs at the
/// same times give the same effects.
pub trait Machine {
    /// What it is told.
    type Input;
    /// What it asks of its surroundings.
    type Effect;

    /// Takes in what happened at `now`.
    fn handle(&mut self, now: Instant, input: Self::Input);

    /// Does what is due at `now`. Calling it early, or when nothing is due, changes nothing.
    fn handle_timeout(&mut self, now: Instant);

    /// Takes the oldest effect that was not handed out yet.
    fn poll_effect(&mut self) -> Option<Self::Effect>;

    /// When [`handle_timeout`](Self::handle_timeout) must be called at the latest; `None` when
    /// nothing is due before the next input. It is asked again after every call.
    fn poll_timeout(&self) -> Option<Instant>;
}

/// Takes the messages for another machine, unless there are none.
///
/// They leave as one effect after all others, so the actors and the simulator cannot batch or order
/// them differently.
pub(crate) fn take_batch<T>(messages: &mut Vec<T>) -> Option<Vec<T>> {
    Some(std::mem::take(messages)).filter(|batch| !batch.is_empty())
}
