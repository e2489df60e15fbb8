//! Keeps the effects of a durable actor's handler inside its commit.

use meshwork_actors::durable::turn_runner::TURN_DATA;
use meshwork_actors::jobs::messages::OutcomeError;
use meshwork_protocol::store::StoreError;

pub(crate) fn is_in_actor() -> bool {
    TURN_DATA.try_with(|_| ()).is_ok()
}

/// Refuses a job or a signal from inside an actor. The job or signal would be sent even if the
/// actor's message fails, and would be sent again each time that the handler runs.
pub(crate) fn may_send() -> Result<(), StoreError> {
    let remedy = "an actor's jobs and signals must commit with its state; use DurableContext::send or \
                  DurableContext::signal";
    if is_in_actor() { Err(StoreError::Unusable(remedy.into())) } else { Ok(()) }
}

/// Refuses to await a job from inside an actor, because that job may be waiting for the actor.
pub(crate) fn may_await() -> Result<(), OutcomeError> {
    if is_in_actor() { Err(OutcomeError::InActor) } else { Ok(()) }
}
