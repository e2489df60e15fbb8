//! The methods of [`MeshHandle`] that read, list and repair durable actors and singletons.

use std::marker::PhantomData;

use meshwork_protocol::durable::inspect::{
    ActorCursor, ActorDetails, ActorError, ActorPage, ActorQuery, ActorVersion, SingletonStatus,
};
use meshwork_protocol::durable::{Decoded, address};
use meshwork_protocol::flow::json::check_options;
use meshwork_protocol::id::Tenant;
use meshwork_protocol::job::encoding::phrases::CANNOT_BE_DECODED;
use meshwork_protocol::job::fields::decode_whole;
use meshwork_protocol::store::StoreError;
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};

use crate::actors::actor::DurableActor;
use crate::actors::codec::{CodecOf, recover};
use crate::handle::MeshHandle;
use crate::jobs::effects::is_in_actor;

/// The reason why [`Mesh::actor_state`](MeshHandle::actor_state) has no answer.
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

impl MeshHandle {
    /// Lists one page of the durable actors that have a state or waiting messages.
    ///
    /// A page has up to `max` actors, and `max` is clamped to between 1 and 500. A page can be
    /// shorter, because the work per request is bounded, so continue until [`ActorPage::next`] is
    /// `None`. An actor that exists during the whole listing appears exactly once.
    ///
    /// # Errors
    /// Returns [`StoreError`] if a store request fails.
    ///
    /// # Examples
    ///
    /// ```
    /// # async fn run(mesh: meshwork::Mesh) -> Result<(), meshwork::StoreError> {
    /// let (query, mut cursor) = (meshwork::actors::ActorQuery::new().name("account"), None);
    /// loop {
    ///     let page = mesh.actors(&query, cursor, 100).await?;
    ///     for actor in page.actors {
    ///         println!("{} has {} waiting messages", actor.key, actor.messages);
    ///     }
    ///     let Some(next) = page.next else { return Ok(()) };
    ///     cursor = Some(next);
    /// }
    /// # }
    /// ```
    pub async fn actors(
        &self,
        query: &ActorQuery,
        cursor: Option<ActorCursor>,
        max: usize,
    ) -> Result<ActorPage, StoreError> {
        self.backend.admin()?.actors(query, cursor, max).await
    }

    /// Reads the actor with the address `NAME/KEY`, or `None` if it has no state.
    ///
    /// The state is returned as JSON, so this also works if the actor's Rust type cannot
    /// deserialize it.
    ///
    /// # Errors
    /// Returns [`StoreError`] if a store request fails or the actor's record is damaged.
    pub async fn actor_details(
        &self,
        tenant: &Tenant,
        address: &str,
    ) -> Result<Option<ActorDetails>, StoreError> {
        self.backend.admin()?.actor(tenant, address).await
    }

    /// Reads the committed state of a durable actor from the store. Returns `None` if the actor has
    /// no state.
    ///
    /// # Errors
    /// Returns a [`StateError`] if the store fails or the state cannot be decoded.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # use meshwork::{DurableActor, DurableContext, Handles};
    /// # #[derive(Default, serde::Serialize, serde::Deserialize)] struct Account { cents: u64 }
    /// # impl DurableActor for Account { const NAME: &'static str = "account"; }
    /// # async fn example(mesh: Mesh) -> Result<(), Box<dyn std::error::Error>> {
    /// let tenant = meshwork::Tenant::default_tenant();
    /// if let Some(account) = mesh.actor_state::<Account>(&tenant, "ada").await? {
    ///     println!("{} cents", account.cents);
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn actor_state<A: DurableActor>(
        &self,
        tenant: &Tenant,
        key: &str,
    ) -> Result<Option<A>, StateError> {
        Ok(self.actor_state_versioned(tenant, key).await?.map(|(state, _)| state))
    }

    /// Like [`actor_state`](Self::actor_state), but also returns the state's version, which you
    /// need to replace or delete the state.
    ///
    /// # Errors
    /// Returns a [`StateError`] if the store fails or the state cannot be decoded.
    pub async fn actor_state_versioned<A: DurableActor>(
        &self,
        tenant: &Tenant,
        key: &str,
    ) -> Result<Option<(A, ActorVersion)>, StateError> {
        let stored = self.backend.admin()?.actor_state(tenant, &address(A::NAME, key)).await?;
        let version = ActorVersion::of(&stored);
        let Some(record) = stored.record else { return Ok(None) };
        let actor = Decoded::load(&CodecOf::<A>(PhantomData), Some(record));
        let state = recover(actor.map_err(StateError::NotDecoded)?.into_state());
        Ok(state.map(|state| (state, version)))
    }

    /// Replaces the state of an actor if it still has the `expected` version, and returns the new version.
    ///
    /// [`ActorVersion::NONE`] creates a state. The actor keeps its timers and waiting messages. A
    /// message that is being handled runs again on the new state.
    ///
    /// # Errors
    /// Returns [`ActorError::Conflict`] if the state has another version. Returns a different
    /// [`ActorError`] if the key or state is invalid, the caller is a durable actor, or the store
    /// fails.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::{DurableActor, Mesh, Tenant};
    /// # #[derive(Default, serde::Serialize, serde::Deserialize)]
    /// # struct Account { is_frozen: bool }
    /// # impl DurableActor for Account { const NAME: &'static str = "account"; }
    /// # async fn run(mesh: Mesh, tenant: Tenant) -> Result<(), Box<dyn std::error::Error>> {
    /// if let Some((mut account, version)) = mesh.actor_state_versioned::<Account>(&tenant, "ada").await? {
    ///     account.is_frozen = false;
    ///     mesh.replace_actor(&tenant, "ada", version, &account).await?;
    /// }
    /// # Ok(()) }
    /// ```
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

    /// Like [`replace_actor`](Self::replace_actor), for the address `NAME/KEY` and any JSON value.
    ///
    /// If `format` is `None`, the stored format number is kept. This does not check that the
    /// actor's type can deserialize the new state.
    ///
    /// # Errors
    /// Returns an [`ActorError`] in the same cases as `replace_actor`. Also fails if the actor is
    /// new and `format` is `None`.
    pub async fn replace_actor_untyped(
        &self,
        tenant: &Tenant,
        address: &str,
        expected: ActorVersion,
        format: Option<u32>,
        state: &(impl Serialize + ?Sized),
    ) -> Result<ActorVersion, ActorError> {
        may_edit()?;
        self.backend
            .admin()?
            .replace_actor(tenant, address, expected, format, &to_json(state)?)
            .await
    }

    /// Deletes the state and the timers of an actor, if the state still has the `expected` version.
    ///
    /// Waiting messages are kept, and are handled by a new actor. A message that is being handled
    /// runs again on the new actor.
    ///
    /// # Errors
    /// Returns an [`ActorError`] as [`replace_actor`](Self::replace_actor) does.
    pub async fn delete_actor<A: DurableActor>(
        &self,
        tenant: &Tenant,
        key: &str,
        expected: ActorVersion,
    ) -> Result<(), ActorError> {
        self.delete_actor_untyped(tenant, &address(A::NAME, key), expected).await
    }

    /// Like [`delete_actor`](Self::delete_actor), for the address `NAME/KEY`.
    ///
    /// # Errors
    /// Returns an [`ActorError`] as [`replace_actor`](Self::replace_actor) does.
    pub async fn delete_actor_untyped(
        &self,
        tenant: &Tenant,
        address: &str,
        expected: ActorVersion,
    ) -> Result<(), ActorError> {
        may_edit()?;
        self.backend.admin()?.delete_actor(tenant, address, expected).await
    }

    /// Lists the singletons of the whole mesh that have started at least once, by name.
    ///
    /// # Errors
    /// Returns [`StoreError`] if a store request fails.
    pub async fn singletons(&self) -> Result<Vec<SingletonStatus>, StoreError> {
        self.backend.admin()?.singletons().await
    }

    /// Resets a singleton's counts of crashes and failures, which ends its halt or backoff. Returns
    /// `false` if both counts were zero or the singleton is unknown. A running singleton is not
    /// interrupted.
    ///
    /// If the singleton's only problem is that no node runs it, this dismisses the warning about
    /// that and returns `true`.
    ///
    /// # Errors
    /// Returns [`StoreError`] if a store request fails. It is safe to call again.
    pub async fn resume_singleton(&self, name: &str) -> Result<bool, StoreError> {
        Ok(self.invalidate_overview_if(
            self.backend.admin()?.resume_singleton(name).await? == Some(true),
        ))
    }
}

/// Refuses to change a state from inside an actor, because that change would not be part of its commit.
fn may_edit() -> Result<(), ActorError> {
    if is_in_actor() { Err(ActorError::InActor) } else { Ok(()) }
}

fn to_json(state: &(impl Serialize + ?Sized)) -> Result<Box<RawValue>, ActorError> {
    to_raw_value(state).map_err(|error| ActorError::NotJson(error.to_string()))
}

/// Encodes a state, and checks that it survives a round trip through JSON.
fn encode<A: DurableActor>(state: &A) -> Result<Box<RawValue>, ActorError> {
    let json = to_json(state)?;
    let checked = decode_whole::<A>(json.get()).and_then(|_| check_options(state, json.get()));
    checked.map(|()| json).map_err(|error| ActorError::NotJson(error.to_string()))
}
