//! Runs a client's store on a thread of its own, so that the caller needs no actix system.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use actix_rt::System;
use actix_rt::time::timeout;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use meshwork_actors::output::poller::OutputPoller;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_actors::store::notices::Notices;
use meshwork_protocol::dispatch::bounds::LOOKUP_ROTATION_MAX;
use meshwork_protocol::id::{JobId, NodeId};
use meshwork_protocol::store::StoreError;
use meshwork_protocol::wire::hint::client_name;
use tokio::sync::{mpsc, oneshot, watch};

use super::live::ClientLive;
use super::outcomes::{self, Awaited};
use crate::handle::stalls::StallWatch;
use crate::stores::store::{Store, StoreKind};

/// How long closing may take, so that an unavailable database does not keep a program from exiting.
const CLOSE_LIMIT: Duration = Duration::from_secs(2);

/// A handle to the client's thread. The thread stops when the handle is closed or dropped.
pub(super) struct ClientConnection {
    pub(super) store: StoreHandle,
    pub(super) live: ClientLive,
    pub(super) poller: OutputPoller,
    pub(super) stalls: StallWatch,
    pub(super) awaits: mpsc::Sender<Awaited>,
    /// Sends the ids of jobs that this client has cancelled to the client's thread. The thread then
    /// answers the callers that await those jobs.
    pub(super) cancelled: mpsc::Sender<JobId>,
    name: NodeId,
    is_reachable: Arc<AtomicBool>,
    /// Set to `true` to stop the thread, which drops the receiver once it has closed the store.
    is_closing: watch::Sender<bool>,
}

impl ClientConnection {
    /// Starts the thread and opens the store. The future is boxed, so that the stores are compiled
    /// in this crate and not in every calling crate.
    pub(super) fn open(
        store: Store,
        may_upgrade: bool,
        wait: Duration,
    ) -> BoxFuture<'static, Result<Self, StoreError>> {
        Box::pin(Self::start_thread(store, may_upgrade, wait))
    }

    async fn start_thread(
        store: Store,
        may_upgrade: bool,
        wait: Duration,
    ) -> Result<Self, StoreError> {
        let (mut opened, handle) = oneshot::channel();
        let (awaits, awaited) = mpsc::channel(LOOKUP_ROTATION_MAX);
        let (cancelled, cancellations) = mpsc::channel(LOOKUP_ROTATION_MAX);
        let (is_closing, mut closing) = watch::channel(false);
        let (name, is_reachable) = (client_name(fastrand::u64(..)), Arc::<AtomicBool>::default());
        let address = (name.clone(), is_reachable.clone());
        let serve = async move || {
            let (is_own, (name, is_reachable)) =
                (!matches!(store.0, StoreKind::Shared(_)), address);
            let started = tokio::select! {
                started = start(store.0, &name, may_upgrade, wait) => started,
                () = opened.closed() => return,
            };
            let (store, notices) = match started {
                Ok((handle, notices)) => (handle.encrypted(store.1.as_ref()), notices),
                Err(error) => return drop(opened.send(Err(error))),
            };
            is_reachable.store(notices.is_some(), Ordering::Relaxed);
            let (live, route) = ClientLive::start(&store, &name, notices.is_some());
            let subscriptions = live.live.clone();
            // If the caller has stopped waiting, the channels below are closed too, so the thread
            // ends.
            drop(opened.send(Ok((
                store.clone(),
                live,
                OutputPoller::start(&store),
                StallWatch::start(&store),
            ))));
            let address = (name, &*is_reachable);
            tokio::select! {
                () = outcomes::serve(&store, address, notices, &route, awaited, cancellations) => {}
                _ = closing.changed() => {}
            }
            subscriptions.close().await;
            if is_own {
                drop(timeout(CLOSE_LIMIT, store.close()).await);
            }
        };
        let thread = std::thread::Builder::new().name("meshwork-client".into());
        thread.spawn(|| System::new().block_on(serve().boxed_local())).map_err(|error| {
            StoreError::Failed(format!("failed to start the client's thread: {error}"))
        })?;
        let (store, live, poller, stalls) = handle.await.unwrap_or(Err(StoreError::Stopped))?;
        Ok(Self { store, live, poller, stalls, awaits, cancelled, name, is_reachable, is_closing })
    }

    /// Returns the name under which nodes can notify this client, unless the store is SQLite or is
    /// behind a pooler.
    pub(super) fn reachable_name(&self) -> Option<&NodeId> {
        self.is_reachable.load(Ordering::Relaxed).then_some(&self.name)
    }

    pub(super) fn is_closed(&self) -> bool {
        *self.is_closing.borrow()
    }

    pub(super) async fn close(&self) {
        self.is_closing.send_replace(true);
        self.is_closing.closed().await;
    }
}

/// Opens the store. If `may_upgrade` is `false`, the store's `upgrade` option permits creating a
/// missing schema, but not upgrading an older one.
#[cfg_attr(
    not(feature = "postgres-no-provider"),
    allow(unused_variables, reason = "only a server is waited for")
)]
async fn start(
    store: StoreKind,
    name: &NodeId,
    may_upgrade: bool,
    wait: Duration,
) -> Result<(StoreHandle, Option<Notices>), StoreError> {
    match store {
        StoreKind::Shared(handle) => Ok((handle, None)),
        StoreKind::Memory(_) => Err(StoreError::Unusable(
            "an in-memory store is visible only to its own node; give the client the SQLite file \
             or the PostgreSQL database that the nodes use"
                .into(),
        )),
        #[cfg(feature = "sqlite")]
        StoreKind::Sqlite { path, options, shared_file } => {
            use meshwork_actors::store::sqlite::{OpenError, SqliteOptions, SqliteStore};
            let open = if shared_file { SqliteStore::open_shared } else { SqliteStore::open };
            let upgrade = options.upgrade && may_upgrade;
            let store =
                match open(&path, &SqliteOptions { upgrade, ..SqliteOptions::clone(&options) }) {
                    Err(OpenError::Older { found: 0, .. }) if options.upgrade => {
                        open(&path, &options)
                    }
                    opened => opened,
                };
            let store = store.map_err(|error| StoreError::Unusable(error.to_string()))?;
            Ok((StoreHandle::of(&store.start_unsupervised()), None))
        }
        #[cfg(feature = "postgres-no-provider")]
        StoreKind::Postgres(options) => {
            use meshwork_actors::store::postgres::{ConnectError, PostgresStore};
            let mut first = options.clone();
            first.upgrade &= may_upgrade;
            let store = match PostgresStore::open_within(*first, wait).await {
                Err(ConnectError::Older { found: 0, .. }) if options.upgrade => {
                    PostgresStore::open(*options).await
                }
                opened => opened,
            };
            let store = store.map_err(|error| StoreError::Unusable(error.to_string()))?;
            let notices = store.client_notices(name);
            Ok((StoreHandle::of(&store.start_unsupervised()), Some(notices)))
        }
    }
}
