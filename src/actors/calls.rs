//! Calls durable actors and reads and encodes their state, for `Mesh` and `Client`.

use std::marker::PhantomData;

use meshwork_actors::admin::Admin;
use meshwork_actors::jobs::messages::OutcomeError;
use meshwork_actors::request::enqueue::{EnqueueError, UntypedEnqueue};
use meshwork_protocol::durable::inspect::{ActorError, ActorVersion};
use meshwork_protocol::durable::stall::ActorStall;
use meshwork_protocol::durable::{Decoded, address};
use meshwork_protocol::flow::json::check_options;
use meshwork_protocol::id::Tenant;
use meshwork_protocol::job::encoding::phrases::CANNOT_BE_DECODED;
use meshwork_protocol::store::StoreError;
use meshwork_protocol::store::limits::rules::LimitTarget;
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};

use super::actor::DurableActor;
use super::codec::{CodecOf, recover};
use crate::jobs::effects::is_in_actor;
use crate::jobs::outcome::JobFailed;

/// The reason why [`Mesh::call`](crate::Mesh::call) has no reply.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CallError {
    /// The job was not accepted.
    #[error(transparent)]
    Enqueue(#[from] EnqueueError),
    /// The outcome of the job is unknown.
    #[error(transparent)]
    Outcome(#[from] OutcomeError),
    /// The job has finished without success. If it was a message, its actor is unchanged.
    #[error(transparent)]
    Failed(#[from] JobFailed),
    /// The call would deadlock on this mesh-wide limit. Every permit is held by a job that awaits a
    /// message, and those messages also need a permit. The caller is one of those jobs.
    ///
    /// A message with an explicit id or a unique key stays queued and will run, because another
    /// producer may rely on it. Any other message is withdrawn without changing its actor, so it is
    /// safe to send again. Clones of an `Enqueue` are the same message, so they are withdrawn too.
    #[error(
        "the call gave up to end a deadlock: all places under the concurrency limit of {0} are \
         held by jobs whose calls to actors need a place too; limit those jobs by a limit key or by \
         their handler instead, or send the message as a child with JobContext::start_children; \
         the message stays queued if it has an explicit id or a unique key, and is withdrawn otherwise"
    )]
    Deadlock(LimitTarget),
    /// No live node can read the actor's state, or handle a message that is ahead of the call. The
    /// call fails after about three seconds.
    ///
    /// As after a [`Deadlock`](Self::Deadlock), the message is withdrawn and safe to send again,
    /// unless it has an explicit id or a unique key. Such a message runs once the cause is fixed.
    #[error("the actor is stalled: {0}")]
    Stalled(ActorStall),
}

/// The reason why [`Mesh::actor_state`](crate::Mesh::actor_state) has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StateError {
    /// The state does not match this type and format. The value is the reason.
    #[error("the actor's state {CANNOT_BE_DECODED}{0}")]
    NotDecoded(String),
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Returns `true` if `job` is addressed to an actor.
pub(crate) fn is_message(job: &UntypedEnqueue) -> bool {
    job.pinned && job.key.is_some() && job.key == job.serial && job.checked_debounce().is_ok()
}

/// Refuses to await a job from inside an actor, because that job may be waiting for the actor.
pub(crate) fn may_await() -> Result<(), OutcomeError> {
    if is_in_actor() { Err(OutcomeError::InActor) } else { Ok(()) }
}

pub(crate) async fn state<A: DurableActor>(
    admin: Admin<'_>,
    tenant: &Tenant,
    key: &str,
) -> Result<Option<A>, StateError> {
    Ok(versioned_state(admin, tenant, key).await?.map(|(state, _)| state))
}

pub(crate) async fn versioned_state<A: DurableActor>(
    admin: Admin<'_>,
    tenant: &Tenant,
    key: &str,
) -> Result<Option<(A, ActorVersion)>, StateError> {
    let stored = admin.actor_state(tenant, &address(A::NAME, key)).await?;
    let version = ActorVersion::of(&stored);
    let Some(record) = stored.record else { return Ok(None) };
    let actor = Decoded::load(&CodecOf::<A>(PhantomData), Some(record));
    Ok(recover(actor.map_err(StateError::NotDecoded)?.into_state()).map(|state| (state, version)))
}

/// Refuses to change a state from inside an actor, because that change would not be part of its commit.
pub(crate) fn may_edit() -> Result<(), ActorError> {
    if is_in_actor() { Err(ActorError::InActor) } else { Ok(()) }
}

pub(crate) fn to_json(state: &(impl Serialize + ?Sized)) -> Result<Box<RawValue>, ActorError> {
    to_raw_value(state).map_err(|error| ActorError::NotJson(error.to_string()))
}

/// Encodes a state, and checks that it survives a round trip through JSON.
pub(crate) fn encode<A: DurableActor>(state: &A) -> Result<Box<RawValue>, ActorError> {
    let json = to_json(state)?;
    let checked =
        serde_json::from_str::<A>(json.get()).and_then(|_| check_options(state, json.get()));
    checked.map(|()| json).map_err(|error| ActorError::NotJson(error.to_string()))
}
