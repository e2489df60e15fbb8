//! Lists, reads, replaces and deletes durable actors.

use meshwork_protocol::durable::inspect::bounds::MESSAGES_COUNTED_MAX;
use meshwork_protocol::durable::inspect::{
    ActorCursor, ActorDetails, ActorError, ActorListing, ActorMailbox, ActorPage, ActorQuery,
    ActorTypes, ActorVersion, TypeSearch, checked_key, replacement,
};
use meshwork_protocol::id::Tenant;
use meshwork_protocol::job::encoding::TimerOrigin;
use meshwork_protocol::store::actors::state::{State, StateKey};
use meshwork_protocol::store::inspect::actors::{ActorRow, ReadActors};
use meshwork_protocol::store::jobs::serial_chunks::{
    CommitSerialChunk, Committed, ReadSerialChunk,
};
use meshwork_protocol::store::{BulkAction, StoreResult};
use serde_json::value::RawValue;

use super::Admin;
use crate::store::messages::StoreRequest;

fn check_version(state: &State, expected: ActorVersion) -> Result<(), ActorError> {
    let found = ActorVersion::of(state);
    if found == expected { Ok(()) } else { Err(ActorError::Conflict { expected, found }) }
}

impl Admin<'_> {
    /// Lists one page of the actors that have a state or waiting messages.
    pub async fn actors(
        self,
        query: &ActorQuery,
        cursor: Option<ActorCursor>,
        max: usize,
    ) -> StoreResult<ActorPage> {
        let mut listing = ActorListing::new(query, cursor, max);
        while let Some(request) = listing.next_keys() {
            listing.listed(self.store.call(request).await?);
        }
        while let Some(request) = listing.next_read() {
            listing.read(&self.store.call(request).await?);
        }
        let first_messages = self.describe_with_options(listing.first_messages()).await?;
        Ok(listing.finish(first_messages))
    }

    /// Reads an actor with its timers and waiting messages. Returns `None` if it has no state.
    pub async fn actor(self, tenant: &Tenant, address: &str) -> StoreResult<Option<ActorDetails>> {
        let Ok(key) = checked_key(tenant, address) else { return Ok(None) };
        let row = self.actor_row(key.clone()).await?;
        let Some(mut actor) = ActorDetails::of(key, &row)? else { return Ok(None) };
        actor.summary.first_message =
            self.describe_with_options(Vec::from_iter(row.first)).await?.pop();
        Ok(Some(actor))
    }

    /// Finds the actor types of one tenant, or of all tenants if `tenant` is `None`.
    pub async fn actor_types(self, tenant: Option<Tenant>) -> StoreResult<ActorTypes> {
        let mut search = TypeSearch::new(tenant);
        while let Some(request) = search.next_keys() {
            search.listed(&self.store.call(request).await?);
        }
        Ok(search.finish())
    }

    /// Reads an actor's timers and next messages, whether or not it has a state.
    pub async fn actor_mailbox(
        self,
        tenant: &Tenant,
        address: &str,
    ) -> Result<ActorMailbox, ActorError> {
        let key = checked_key(tenant, address)?;
        let row = self.actor_row(key.clone()).await?;
        let jobs = row.first.iter().chain(&row.following).copied().collect();
        let messages = self.describe_with_options(jobs).await?;
        Ok(ActorMailbox::of(key, &row, messages))
    }

    /// Reads only the committed record of an actor.
    pub async fn actor_state(self, tenant: &Tenant, address: &str) -> StoreResult<State> {
        let Ok(key) = checked_key(tenant, address) else { return Ok(State::default()) };
        let store = ReadSerialChunk::recipient(self.store);
        Ok(store.call_for(Some(tenant.clone()), ReadSerialChunk::state(key)).await?.0)
    }

    /// Replaces the state of an actor if it has the `expected` version, and returns the new version.
    pub async fn replace_actor(
        self,
        tenant: &Tenant,
        address: &str,
        expected: ActorVersion,
        format: Option<u32>,
        state: &RawValue,
    ) -> Result<ActorVersion, ActorError> {
        let key = checked_key(tenant, address)?;
        let old = self.state(key.clone()).await?;
        check_version(&old, expected)?;
        let new = replacement(&old, format, state, fastrand::i64(..))?;
        self.swap_state(key, &old, new)
            .await?
            .map_err(|found| ActorError::Conflict { expected, found })
    }

    /// Deletes the state of an actor if it has the `expected` version, and then the jobs of its timers.
    ///
    /// A timer is void once the actor's record no longer lists it. So timer jobs that this call
    /// fails to delete send nothing, and a node deletes them when they are due.
    ///
    /// The message of a timer that has already fired is first in the actor's queue, and is deleted
    /// too. If that message has started, its turn finds no actor record and skips the message.
    pub async fn delete_actor(
        self,
        tenant: &Tenant,
        address: &str,
        expected: ActorVersion,
    ) -> Result<(), ActorError> {
        let key = checked_key(tenant, address)?;
        let ActorRow { state: old, timers, first, .. } = self.actor_row(key.clone()).await?;
        check_version(&old, expected)?;
        let swapped = self.swap_state(key, &old, State::default()).await?;
        swapped.map_err(|found| ActorError::Conflict { expected, found })?;
        let mut jobs: Vec<_> = timers.iter().map(|timer| timer.job).collect();
        if let Some(first) = first
            && self
                .record(first)
                .await?
                .is_some_and(|it| TimerOrigin::Fired.matches(&it.spec.origin))
        {
            jobs.push(first);
        }
        if !jobs.is_empty() {
            self.apply(BulkAction::Delete, jobs).await?;
        }
        Ok(())
    }

    pub(super) async fn state(self, key: StateKey) -> StoreResult<State> {
        Ok(self.store.call(ReadSerialChunk::state(key)).await?.0)
    }

    /// Replaces `old` with `new` by compare-and-set. Returns the new version, or `Err` with the
    /// stored version if another write came first.
    pub(super) async fn swap_state(
        self,
        key: StateKey,
        old: &State,
        new: State,
    ) -> StoreResult<Result<ActorVersion, ActorVersion>> {
        let version = ActorVersion::of(&new);
        let commit = CommitSerialChunk {
            change: Some((key.clone(), old.version, new)),
            ..CommitSerialChunk::default()
        };
        if let Committed::Done { .. } = self.store.call(commit).await? {
            return Ok(Ok(version));
        }
        // If the store retried the commit after a lost reply, the retry conflicts with our own
        // write.
        let found = ActorVersion::of(&self.state(key).await?);
        Ok(if found == version { Ok(found) } else { Err(found) })
    }

    pub(super) async fn actor_row(self, key: StateKey) -> StoreResult<ActorRow> {
        let read = ReadActors { keys: vec![key], messages_max: MESSAGES_COUNTED_MAX, bytes_max: 0 };
        Ok(self.store.call(read).await?.pop().unwrap_or_default())
    }
}
