//! The method of [`MeshHandle`] that watches a durable actor.

use std::marker::PhantomData;
use std::sync::Arc;

use meshwork_actors::live::feed::FeedItem;
use meshwork_protocol::durable::{Decoded, address};
use meshwork_protocol::id::Tenant;
use meshwork_protocol::live::error::LiveError;
use meshwork_protocol::live::subject::Subject;

use super::subscription::{Decoder, Subscription};
use crate::actors::actor::DurableActor;
use crate::actors::codec::{CodecOf, recover};
use crate::handle::MeshHandle;

struct StateDecoder;

impl<A: DurableActor> Decoder<Option<A>, Option<A>> for StateDecoder {
    fn event(item: &FeedItem) -> Option<Option<A>> {
        Self::snapshot(item).ok()
    }

    fn snapshot(item: &FeedItem) -> Result<Option<A>, String> {
        let record = std::str::from_utf8(item.bytes()).map_err(|error| error.to_string())?;
        if record.is_empty() {
            return Ok(None);
        }
        Ok(recover(
            Decoded::load(&CodecOf::<A>(PhantomData), Some(Arc::from(record)))?.into_state(),
        ))
    }
}

impl MeshHandle {
    /// Subscribes to the committed state of a durable actor, whichever node runs it.
    ///
    /// The snapshot and each event hold the whole state, or `None` if the actor has no state. There
    /// is one event for each commit that changes the state or the timers, and a commit can cover
    /// several messages. The call returns once it has the snapshot, so it waits while the store is
    /// unavailable.
    ///
    /// A client on SQLite or behind a connection pooler polls once per second, and each change arrives
    /// as `Missed`, followed by a snapshot.
    ///
    /// # Errors
    /// Returns a [`LiveError`] if the actor key is too long, the state cannot be decoded, or the
    /// node has too many subscriptions or has stopped.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::{Delivery, DurableActor, Mesh, Tenant};
    /// # #[derive(Default, serde::Serialize, serde::Deserialize)] struct Account { cents: u64 }
    /// # impl DurableActor for Account { const NAME: &'static str = "account"; }
    /// # async fn example(mesh: Mesh) -> Result<(), meshwork::live::LiveError> {
    /// let mut states = mesh.watch_actor::<Account>(&Tenant::default_tenant(), "ada").await?;
    /// while let Some(delivery) = states.recv().await {
    ///     if let Delivery::Snapshot(Some(account)) | Delivery::Event(Some(account)) = delivery {
    ///         println!("{} cents", account.cents);
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn watch_actor<A: DurableActor>(
        &self,
        tenant: &Tenant,
        key: &str,
    ) -> Result<Subscription<Option<A>, Option<A>>, LiveError> {
        let subject = Subject::Actor(tenant.clone(), address(A::NAME, key).into());
        Subscription::begin::<StateDecoder>(self.live().subscribe(subject)?).await
    }
}
