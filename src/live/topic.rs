//! [`Topic`], and the methods that publish and subscribe.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use meshwork_actors::live::feed::FeedItem;
use meshwork_protocol::id::Tenant;
use meshwork_protocol::live::error::LiveError;
use meshwork_protocol::live::frame::LivePayload;
use meshwork_protocol::live::subject::Subject;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::subscription::{Decoder, Subscription};
use crate::handle::MeshHandle;
use crate::node::Mesh;

/// A name under which messages of type `T` reach subscribers on all nodes.
///
/// Delivery is at most once, and in order for each publisher. Nothing is kept for later subscribers, so
/// enqueue a job for work that must be done.
///
/// # Examples
///
/// ```
/// use meshwork::live::Topic;
///
/// # async fn example(mesh: meshwork::Mesh) -> Result<(), meshwork::live::LiveError> {
/// let room = Topic::<String>::new("rooms/lobby");
/// let mut lines = mesh.subscribe_to(&room).await?;
/// mesh.publish(&room, &"hello".to_owned()).await?;
/// while let Some(delivery) = lines.recv().await {
///     println!("{delivery:?}");
/// }
/// # Ok(()) }
/// ```
#[doc(alias = "pubsub", alias = "broadcast")]
pub struct Topic<T> {
    name: Arc<str>,
    tenant: Option<Tenant>,
    message: PhantomData<fn(T) -> T>,
}

impl<T> Topic<T> {
    /// Names a topic. The name must have 1 to 256 bytes, which is checked on use.
    ///
    /// In a handler, the topic belongs to the tenant of that handler's job, and elsewhere to the default
    /// tenant. That is decided on each use, so all tenants can share one `Topic` value.
    pub fn new(name: impl AsRef<str>) -> Self {
        Self { name: name.as_ref().into(), tenant: None, message: PhantomData }
    }

    /// Sets the tenant. Topics of different tenants are separate, even if they have the same name.
    #[must_use]
    pub fn tenant(self, tenant: Tenant) -> Self {
        Self { tenant: Some(tenant), ..self }
    }

    fn subject(&self, handle: &MeshHandle) -> Subject {
        let tenant = self.tenant.clone().or_else(|| Some(handle.parent()?.tenant.clone()));
        Subject::Topic(tenant.unwrap_or_else(Tenant::default_tenant), (*self.name).into())
    }
}

impl<T> Clone for Topic<T> {
    fn clone(&self) -> Self {
        Self { name: self.name.clone(), tenant: self.tenant.clone(), message: PhantomData }
    }
}

impl<T> fmt::Debug for Topic<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Topic").field("name", &self.name).field("tenant", &self.tenant).finish()
    }
}

fn encode(message: &impl Serialize) -> Result<LivePayload, LiveError> {
    serde_json::to_vec(message)
        .map(LivePayload)
        .map_err(|error| LiveError::NotJson(error.to_string()))
}

struct Messages;

impl<T: DeserializeOwned + Clone + Send + Sync + 'static> Decoder<T, ()> for Messages {
    #[inline]
    fn event(item: &FeedItem) -> Option<T> {
        item.decoded(|bytes| serde_json::from_slice(bytes).ok())
    }

    fn snapshot(_: &FeedItem) -> Result<(), String> {
        Ok(())
    }
}

impl MeshHandle {
    /// Sends a message to the subscribers of a [`Topic`] on all nodes and clients.
    ///
    /// A node waits only for room in its own queue, never for a subscriber or another node. A client
    /// hands the message to a node through the database, and waits until that node has published it.
    ///
    /// The message is not part of any commit, so a handler that runs again publishes the message
    /// again.
    ///
    /// # Errors
    /// Returns a [`LiveError`] if the topic's name is invalid, the message is not JSON of at most 256 KiB,
    /// or the node has stopped. A client also returns [`LiveError::NoRoute`] on SQLite and behind a
    /// connection pooler, and [`LiveError::Unconfirmed`] if no node answers.
    ///
    /// # Cancel safety
    /// If the future is dropped, a node does not publish the message. A client's message may still be
    /// published.
    pub async fn publish<T: Serialize>(
        &self,
        topic: &Topic<T>,
        message: &T,
    ) -> Result<(), LiveError> {
        let message = encode(message)?;
        self.backend.publish(&topic.subject(self), message).await
    }

    /// Subscribes to a [`Topic`]. Each message published after this returns is delivered, also while nodes
    /// start and shut down. Messages that are lost to a failure or a limit are reported as missed.
    ///
    /// The topic's first subscriber on this node waits for the other nodes to confirm, for at most about 5 s.
    /// A message is decoded once and cloned for each subscriber, so wrap a large type in an `Arc`.
    ///
    /// # Errors
    /// Returns a [`LiveError`] if the topic's name is invalid, or the node has too many subscriptions or
    /// has stopped. A client receives messages through the database, so it returns
    /// [`LiveError::NoRoute`] on SQLite and behind a connection pooler.
    pub async fn subscribe_to<T>(&self, topic: &Topic<T>) -> Result<Subscription<T>, LiveError>
    where
        T: DeserializeOwned + Clone + Send + Sync + 'static,
    {
        self.backend.check_route().await?;
        Subscription::begin::<Messages>(self.live().subscribe(topic.subject(self))?).await
    }
}

impl Mesh {
    /// Like [`publish`](MeshHandle::publish), for code that cannot wait.
    ///
    /// # Errors
    /// Also returns [`LiveError::Full`] if this node's queue has no room.
    pub fn try_publish<T: Serialize>(
        &self,
        topic: &Topic<T>,
        message: &T,
    ) -> Result<(), LiveError> {
        self.live().try_publish(&topic.subject(self), encode(message)?)
    }
}
