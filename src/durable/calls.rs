//! Calls durable actors and reads their state, for `Mesh` and `Client`.

use meshwork_actors::admin::Admin;
use meshwork_actors::jobs::messages::OutcomeError;
use meshwork_actors::request::enqueue::EnqueueError;
use meshwork_protocol::durable::address;
use meshwork_protocol::id::Tenant;
use meshwork_protocol::store::StoreError;

use super::actor::{DurableActor, decode};
use crate::handler::effects::is_in_actor;
use crate::outcome::JobFailed;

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
    /// The job has finished without success. A message has then left its actor unchanged.
    #[error(transparent)]
    Failed(#[from] JobFailed),
}

/// The reason why [`Mesh::actor_state`](crate::Mesh::actor_state) has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StateError {
    /// The state is not one of this type and format. The value is the reason.
    #[error("the actor's state cannot be decoded: {0}")]
    NotDecoded(String),
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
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
    let record = admin.actor(tenant.clone(), &address(A::NAME, key)).await?;
    record.as_ref().map(decode).transpose().map_err(StateError::NotDecoded)
}
