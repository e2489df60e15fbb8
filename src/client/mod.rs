//! [`Client`], which enqueues, awaits and manages jobs without running a node.

mod actors;
mod admin;
mod connection;
mod live;
mod outcomes;

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use actix_rt::time::timeout;
use meshwork_actors::jobs::detached::Placer;
use meshwork_actors::jobs::messages::OutcomeError;
use meshwork_actors::live::handle::Live;
use meshwork_actors::request::batch::{Batch, Tickets};
use meshwork_actors::request::enqueue::{
    Accepted, Enqueue, EnqueueError, Job, Ticket, UntypedEnqueue,
};
use meshwork_actors::request::into_enqueue::IntoEnqueue;
use meshwork_actors::runtime::clock::unix_ms;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::id::JobId;
use meshwork_protocol::store::{Leases, StoreError};
use serde::de::DeserializeOwned;
use tokio::sync::{Mutex, oneshot};

use self::connection::ClientConnection;
use self::live::ClientLive;
use crate::jobs::outcome::Outcome;
use crate::stores::store::Store;

/// How long the list of nodes is used for placing jobs before it is read again.
const NODES_FRESH_FOR: Duration = Duration::from_secs(1);

/// The age below which a job counts as just enqueued, judged by the timestamp in its id. Such a job
/// is unlikely to have finished, so its outcome is not looked up immediately.
const NEW_FOR_MS: u64 = 25;

/// A connection to a mesh's store, for a program that enqueues jobs but runs none.
///
/// A client is not a member of the mesh. It opens no port, needs no encryption key and holds no
/// lease, and it works while no node is running. Its futures are `Send` and run on any tokio
/// runtime; the database work happens on one background thread. Clones share that thread and its
/// connections.
///
/// By default, a job gets the queue and the number of attempts that its handler was registered
/// with. The job's own options and [`Job::QUEUE`] override those defaults. The client does not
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
pub struct Client(Arc<Inner>);

struct Inner {
    connection: ClientConnection,
    /// The `Placer` that assigns new jobs to nodes, and the time at which its list of nodes was
    /// read.
    placer: Mutex<(Arc<Placer>, Instant)>,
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

    /// Connects on behalf of the binary's commands. If `may_upgrade` is set, upgrades an older
    /// schema as a node would.
    #[doc(hidden)]
    pub async fn open(store: Store, may_upgrade: bool) -> Result<Self, StoreError> {
        Self::over(ClientConnection::open(store, may_upgrade, Duration::ZERO).await?).await
    }

    /// Connects to the store and the subscriptions of a node in this process.
    pub(crate) async fn of_node(store: Store, live: Live) -> Result<Self, StoreError> {
        let mut connection = ClientConnection::open(store, false, Duration::ZERO).await?;
        connection.live = ClientLive::of_node(live);
        Self::over(connection).await
    }

    async fn over(connection: ClientConnection) -> Result<Self, StoreError> {
        let placer = Arc::new(Placer::new(connection.store.call(Leases).await?));
        Ok(Self(Arc::new(Inner { connection, placer: Mutex::new((placer, Instant::now())) })))
    }

    /// Enqueues a job and returns its ticket. The job is in the store when this returns.
    ///
    /// # Errors
    ///
    /// Returns [`EnqueueError`] if the job is invalid or the store fails. After a store error, or
    /// if the future is dropped, the job may or may not be stored. It is safe to send a clone of the
    /// same `Enqueue` again.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct Resize(u64);
    /// # impl Job for Resize { const NAME: &'static str = "resize"; type Output = u64; }
    /// # async fn example(client: meshwork::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let ticket = client.enqueue(Enqueue::new(&Resize(7))).await?;
    /// let bytes: u64 = client.outcome(&ticket).await?.into_result()?;
    /// # Ok(()) }
    /// ```
    pub async fn enqueue<J: Job>(
        &self,
        job: impl IntoEnqueue<J>,
    ) -> Result<Ticket<J>, EnqueueError> {
        let job = job.into_enqueue();
        self.enqueue_all([job]).await?.pop().ok_or(StoreError::Stopped.into())
    }

    /// Enqueues a job whose type is known only at run time.
    ///
    /// # Errors
    ///
    /// Returns [`EnqueueError`] as [`enqueue`](Self::enqueue) does.
    ///
    /// # Examples
    ///
    /// ```
    /// use meshwork::jobs::UntypedEnqueue;
    /// use meshwork::Client;
    /// use serde_json::{Value, json};
    ///
    /// async fn resize(client: &Client) -> Result<Value, Box<dyn std::error::Error>> {
    ///     let job = UntypedEnqueue::new("resize", &json!({ "file": "a.png" }))?;
    ///     let id = client.enqueue_untyped(job).await?.id;
    ///     Ok(client.outcome_of(id).await?.into_result()?)
    /// }
    /// ```
    pub async fn enqueue_untyped(&self, job: UntypedEnqueue) -> Result<Accepted, EnqueueError> {
        let mut batch = Batch::new();
        batch.push_untyped(job);
        let tickets = self.enqueue_batch(batch).await?;
        tickets.accepted().first().copied().ok_or(StoreError::Stopped.into())
    }

    /// Atomically enqueues up to 65,536 jobs of one type, and returns their tickets in the same
    /// order.
    ///
    /// # Errors
    ///
    /// Returns [`EnqueueError`] as [`enqueue`](Self::enqueue) does.
    pub async fn enqueue_all<J: Job>(
        &self,
        jobs: impl IntoIterator<Item = Enqueue<J>>,
    ) -> Result<Vec<Ticket<J>>, EnqueueError> {
        Ok(self.enqueue_batch(jobs.into_iter().collect()).await?.of_one_kind())
    }

    /// Atomically enqueues a batch, which may mix job types and untyped jobs. Either all of the jobs
    /// are stored or none is.
    ///
    /// # Errors
    ///
    /// Returns [`EnqueueError`] as [`enqueue`](Self::enqueue) does.
    pub async fn enqueue_batch(&self, batch: Batch) -> Result<Tickets, EnqueueError> {
        crate::jobs::effects::may_send()?;
        self.placer().await?.enqueue(self.open_store()?, batch).await
    }

    /// Waits until the job has finished, and returns its outcome.
    ///
    /// On PostgreSQL, the node that finishes the job notifies the client.
    ///
    /// On SQLite or behind a connection pooler, the client polls the store. If the job has just
    /// been enqueued, the first poll waits about as long as jobs of its type have recently taken,
    /// but at most 25 ms. Any other job is polled at once. The interval between polls then grows,
    /// up to one second.
    ///
    /// All waiting callers share these queries, and each query covers up to 512 jobs. The wait
    /// continues while the database is unavailable. Dropping the future does not affect the job.
    ///
    /// # Errors
    ///
    /// Returns [`OutcomeError`] if the store has no such job, its result cannot be deserialized,
    /// 131,072 callers are already waiting, or the client is closed.
    pub async fn outcome<J: Job>(
        &self,
        ticket: &Ticket<J>,
    ) -> Result<Outcome<J::Output>, OutcomeError> {
        let is_new = unix_ms().abs_diff(ticket.id().unix_ms()) < NEW_FOR_MS;
        self.await_job(ticket.id(), is_new.then_some(J::NAME)).await
    }

    /// Waits up to `limit` for the job to finish. Returns `None` on timeout, which does not cancel
    /// the job.
    ///
    /// # Errors
    ///
    /// Returns [`OutcomeError`] as [`outcome`](Self::outcome) does.
    ///
    /// # Panics
    ///
    /// Panics if the tokio runtime has no timer.
    pub async fn outcome_within<J: Job>(
        &self,
        ticket: &Ticket<J>,
        limit: Duration,
    ) -> Result<Option<Outcome<J::Output>>, OutcomeError> {
        timeout(limit, self.outcome(ticket)).await.ok().transpose()
    }

    /// Waits for the job with this id as [`outcome`](Self::outcome) does, and deserializes its
    /// result as `T`, for example as `serde_json::Value`.
    ///
    /// # Errors
    ///
    /// Returns [`OutcomeError`] as [`outcome`](Self::outcome) does.
    pub async fn outcome_of<T: DeserializeOwned>(
        &self,
        job: JobId,
    ) -> Result<Outcome<T>, OutcomeError> {
        self.await_job(job, None).await
    }

    /// Waits for a job. `handler` is set if the job has just been enqueued.
    async fn await_job<T: DeserializeOwned>(
        &self,
        job: JobId,
        handler: Option<&'static str>,
    ) -> Result<Outcome<T>, OutcomeError> {
        crate::actors::calls::may_await()?;
        let (caller, recorded) = oneshot::channel();
        let awaits = &self.0.connection.awaits;
        awaits.send((job, handler, caller)).await.map_err(|_| OutcomeError::Stopped)?;
        recorded.await.unwrap_or(Err(OutcomeError::Stopped))?.try_into()
    }

    /// Closes the connection for all clones, and waits up to 2 s for the requests in progress.
    ///
    /// Waiting callers and later calls get a `Stopped` error. Dropping the last clone closes the
    /// connection too, in the background.
    pub async fn close(&self) {
        self.0.connection.close().await;
    }

    /// Returns the store, for the commands of the binary.
    #[doc(hidden)]
    pub fn store(&self) -> &StoreHandle {
        &self.0.connection.store
    }

    /// Returns the untyped handle to this client's subscriptions.
    #[doc(hidden)]
    pub fn live(&self) -> &Live {
        &self.subscriptions().live
    }

    pub(crate) fn subscriptions(&self) -> &ClientLive {
        &self.0.connection.live
    }

    fn open_store(&self) -> Result<&StoreHandle, StoreError> {
        if self.0.connection.is_closed() { Err(StoreError::Stopped) } else { Ok(self.store()) }
    }

    /// Returns a `Placer` with a recent list of nodes. When the list is stale, one caller rereads
    /// it while the others keep using the old one.
    async fn placer(&self) -> Result<Arc<Placer>, StoreError> {
        {
            let (placer, read_at) = &mut *self.0.placer.lock().await;
            if read_at.elapsed() < NODES_FRESH_FOR {
                return Ok(placer.clone());
            }
            *read_at = Instant::now();
        }
        let placer = Arc::new(Placer::new(self.open_store()?.call(Leases).await?));
        self.0.placer.lock().await.0 = placer.clone();
        Ok(placer)
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").finish_non_exhaustive()
    }
}
