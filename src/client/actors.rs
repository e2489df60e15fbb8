//! The methods of [`Client`] that list and repair durable actors and singletons.

use meshwork_protocol::durable::address;
use meshwork_protocol::durable::inspect::{
    ActorCursor, ActorDetails, ActorError, ActorPage, ActorQuery, ActorVersion, SingletonStatus,
};
use meshwork_protocol::id::Tenant;
use meshwork_protocol::store::StoreError;
use serde::Serialize;

use super::Client;
use crate::actors::actor::DurableActor;
use crate::actors::calls::{StateError, encode, may_edit, to_json, versioned_state};

/// Each of these methods has the semantics and the errors of the [`Mesh`](crate::Mesh) method with the
/// same name.
impl Client {
    /// Lists one page of durable actors, like
    /// [`Mesh::actors`](crate::Mesh::actors).
    pub async fn actors(
        &self,
        query: &ActorQuery,
        cursor: Option<ActorCursor>,
        max: usize,
    ) -> Result<ActorPage, StoreError> {
        self.admin()?.actors(query, cursor, max).await
    }

    /// Reads an actor with its state as JSON, like
    /// [`Mesh::actor_details`](crate::Mesh::actor_details).
    pub async fn actor_details(
        &self,
        tenant: &Tenant,
        address: &str,
    ) -> Result<Option<ActorDetails>, StoreError> {
        self.admin()?.actor(tenant, address).await
    }

    /// Reads a state with its version, like
    /// [`Mesh::actor_state_versioned`](crate::Mesh::actor_state_versioned).
    pub async fn actor_state_versioned<A: DurableActor>(
        &self,
        tenant: &Tenant,
        key: &str,
    ) -> Result<Option<(A, ActorVersion)>, StateError> {
        versioned_state(self.admin()?, tenant, key).await
    }

    /// Replaces a state if it has the `expected` version, like
    /// [`Mesh::replace_actor`](crate::Mesh::replace_actor).
    pub async fn replace_actor<A: DurableActor>(
        &self,
        tenant: &Tenant,
        key: &str,
        expected: ActorVersion,
        state: &A,
    ) -> Result<ActorVersion, ActorError> {
        let (address, state) = (address(A::NAME, key), encode(state)?);
        self.replace_actor_untyped(tenant, &address, expected, Some(A::FORMAT), &state).await
    }

    /// Replaces a state by any JSON value, like
    /// [`Mesh::replace_actor_untyped`](crate::Mesh::replace_actor_untyped).
    pub async fn replace_actor_untyped(
        &self,
        tenant: &Tenant,
        address: &str,
        expected: ActorVersion,
        format: Option<u32>,
        state: &(impl Serialize + ?Sized),
    ) -> Result<ActorVersion, ActorError> {
        may_edit()?;
        self.admin()?.replace_actor(tenant, address, expected, format, &to_json(state)?).await
    }

    /// Deletes a state and its timers if the state has the `expected` version, like
    /// [`Mesh::delete_actor`](crate::Mesh::delete_actor).
    pub async fn delete_actor<A: DurableActor>(
        &self,
        tenant: &Tenant,
        key: &str,
        expected: ActorVersion,
    ) -> Result<(), ActorError> {
        self.delete_actor_untyped(tenant, &address(A::NAME, key), expected).await
    }

    /// Deletes the actor with the address `NAME/KEY`, like
    /// [`Mesh::delete_actor_untyped`](crate::Mesh::delete_actor_untyped).
    pub async fn delete_actor_untyped(
        &self,
        tenant: &Tenant,
        address: &str,
        expected: ActorVersion,
    ) -> Result<(), ActorError> {
        may_edit()?;
        self.admin()?.delete_actor(tenant, address, expected).await
    }

    /// Lists the singletons, like
    /// [`Mesh::singletons`](crate::Mesh::singletons).
    pub async fn singletons(&self) -> Result<Vec<SingletonStatus>, StoreError> {
        self.admin()?.singletons().await
    }

    /// Ends the halt or backoff of a singleton, like
    /// [`Mesh::resume_singleton`](crate::Mesh::resume_singleton).
    pub async fn resume_singleton(&self, name: &str) -> Result<bool, StoreError> {
        Ok(self.admin()?.resume_singleton(name).await? == Some(true))
    }
}
