//! The methods of [`Mesh`] that list and repair durable actors and singletons.

use meshwork_protocol::durable::address;
use meshwork_protocol::durable::inspect::{
    ActorCursor, ActorDetails, ActorError, ActorPage, ActorQuery, ActorVersion, SingletonStatus,
};
use meshwork_protocol::id::Tenant;
use meshwork_protocol::store::StoreError;
use serde::Serialize;

use crate::actors::actor::DurableActor;
use crate::actors::calls::{StateError, encode, may_edit, to_json, versioned_state};
use crate::node::handle::mesh::Mesh;

impl Mesh {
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
        self.admin().actors(query, cursor, max).await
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
        self.admin().actor(tenant, address).await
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
        versioned_state(self.admin(), tenant, key).await
    }

    /// Replaces the state of an actor if it still has the `expected` version, and returns the new version.
    ///
    /// [`ActorVersion::NONE`] creates a state. The actor keeps its timers and waiting messages, and loses
    /// any stored fields that `A` does not know. A message that is being handled runs again on the new state.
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
        self.admin().replace_actor(tenant, address, expected, format, &to_json(state)?).await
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
        self.admin().delete_actor(tenant, address, expected).await
    }

    /// Lists the singletons of the whole mesh that have started at least once, by name.
    ///
    /// # Errors
    /// Returns [`StoreError`] if a store request fails.
    pub async fn singletons(&self) -> Result<Vec<SingletonStatus>, StoreError> {
        self.admin().singletons().await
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
        Ok(self.invalidate_overview_if(self.admin().resume_singleton(name).await? == Some(true)))
    }
}
