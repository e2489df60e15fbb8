//! [`Client`], which enqueues, awaits and manages jobs without running a node.

mod backend;
mod connection;
mod live;
mod outcomes;

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use meshwork_actors::live::handle::Live;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::store::StoreError;

use self::backend::ClientBackend;
use self::connection::ClientConnection;
use self::live::ClientLive;
use crate::handle::MeshHandle;
use crate::stores::store::Store;

/// A connection to a mesh's store, for a program that enqueues jobs but runs none.
///
/// Its methods come from [`MeshHandle`], so they are the same as those of a node.
///
/// A client is not a member of the mesh. It opens no port, needs no encryption key and holds no
/// lease, and it works while no node is running. Its futures are `Send` and run on any tokio
/// runtime; the database work happens on one background thread. Clones share that thread and its
/// connections.
///
/// By default, a job gets the queue and the number of attempts that its handler was registered
/// with. The job's own options and [`Job::QUEUE`](crate::Job::QUEUE) override those defaults. The client does not
/// check that a handler exists. A job without a handler waits in the store, and the nodes report
/// the job as unserved.
///
/// # Examples
///
/// ```no_run
/// use meshwork::{Client, prelude::*};
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// # struct Add(u64, u64);
/// # impl Job for Add { const NAME: &'static str = "add"; type Output = u64; }
///
/// # #[cfg(feature = "postgres-no-provider")]
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let client = Client::connect(Store::postgres("postgres://app@db/app")?).await?;
/// let ticket = client.enqueue(Enqueue::new(&Add(2, 3))).await?;
/// assert_eq!(client.outcome(&ticket).await?, Outcome::Succeeded(5));
/// # Ok(()) }
/// ```
#[doc(alias = "producer")]
#[derive(Clone)]
pub struct Client {
    own: Arc<ClientBackend>,
    handle: MeshHandle,
}

impl Client {
    /// Opens the store that the mesh's nodes use.
    ///
    /// The client creates the store's tables if there are none, unless `upgrade` is off in the
    /// store's options. It never upgrades them, because that would lock older nodes out.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError::Unusable`] if the database cannot be opened or has an older schema, or
    /// if `store` is [`Store::memory`], which no node could share.
    pub async fn connect(store: Store) -> Result<Self, StoreError> {
        Self::open(store, false).await
    }

    /// Connects like [`connect`](Self::connect), but retries for up to `wait` while the PostgreSQL
    /// server is unreachable, starting or full.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`connect`](Self::connect). A rejected login fails at once.
    ///
    /// # Examples
    ///
    /// ```
    /// # use std::time::Duration;
    /// # async fn example(store: meshwork::Store) -> Result<(), meshwork::StoreError> {
    /// let client = meshwork::Client::connect_within(store, Duration::from_secs(60)).await?;
    /// # Ok(()) }
    /// ```
    pub async fn connect_within(store: Store, wait: Duration) -> Result<Self, StoreError> {
        Self::over(ClientConnection::open(store, false, wait).await?).await
    }

    /// Connects. If `may_upgrade` is set, upgrades an older schema as a node would.
    pub(crate) async fn open(store: Store, may_upgrade: bool) -> Result<Self, StoreError> {
        Self::over(ClientConnection::open(store, may_upgrade, Duration::ZERO).await?).await
    }

    /// Connects to the store and the subscriptions of a node in this process.
    pub(crate) async fn of_node(store: Store, live: Live) -> Result<Self, StoreError> {
        let mut connection = ClientConnection::open(store, false, Duration::ZERO).await?;
        connection.live = ClientLive::of_node(live);
        Self::over(connection).await
    }

    async fn over(connection: ClientConnection) -> Result<Self, StoreError> {
        let own = Arc::new(ClientBackend::new(connection).await?);
        Ok(Self { handle: MeshHandle::new(own.clone()), own })
    }

    /// Closes the connection for all clones, and waits up to 2 s for the requests in progress.
    ///
    /// Waiting callers and later calls get a `Stopped` error. Dropping the last clone closes the
    /// connection too, in the background.
    pub async fn close(&self) {
        self.own.connection.close().await;
    }

    /// Returns the store, for meshwork's own commands and tests.
    #[doc(hidden)]
    pub fn store(&self) -> &StoreHandle {
        &self.own.connection.store
    }
}

impl Deref for Client {
    type Target = MeshHandle;

    fn deref(&self) -> &MeshHandle {
        &self.handle
    }
}

impl From<Client> for MeshHandle {
    fn from(client: Client) -> Self {
        client.handle
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").finish_non_exhaustive()
    }
}
