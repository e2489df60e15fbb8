//! Keeps a connection open for a node's transactional handlers, and reports when there is none.

use std::collections::BTreeSet;
use std::sync::Arc;

use actix_rt::ArbiterHandle;
use actix_rt::time::timeout;
use meshwork_protocol::id::HandlerName;
use meshwork_protocol::store::Leases;
use meshwork_protocol::store::inspect::census::ReadClock;
use tokio::sync::watch;

use super::transactions::Transactions;
use crate::store::messages::StoreHandle;
use crate::store::postgres::bounds::SHORTAGE_PAUSE;

/// Tries to open the pool's first connection on `arbiter`. Returns a watch channel of the handlers
/// that cannot run: all of `handlers` while the pool cannot get any connection, and otherwise none.
///
/// The node claims no jobs for those handlers, so no job would retry the login. A background task
/// retries it instead, until the channel is dropped.
pub async fn keep_connected(
    pool: Arc<Transactions>,
    handlers: BTreeSet<HandlerName>,
    store: StoreHandle,
    arbiter: &ArbiterHandle,
) -> watch::Receiver<BTreeSet<HandlerName>> {
    let (sender, mut unconnected) = watch::channel(BTreeSet::new());
    arbiter.spawn(async move {
        tokio::select! {
            () = keep(&pool, &handlers, &store, &sender) => {}
            () = sender.closed() => {}
        }
    });
    _ = unconnected.changed().await;
    unconnected
}

async fn keep(
    pool: &Transactions,
    handlers: &BTreeSet<HandlerName>,
    store: &StoreHandle,
    unconnected: &watch::Sender<BTreeSet<HandlerName>>,
) {
    let mut refusals = pool.is_refused.subscribe();
    drop(pool.connection().await);
    loop {
        let is_refused = *refusals.borrow_and_update();
        unconnected.send_replace(if is_refused { handlers.clone() } else { BTreeSet::new() });
        if !is_refused {
            _ = refusals.changed().await;
        } else if timeout(SHORTAGE_PAUSE, refusals.changed()).await.is_err()
            && has_essential_connections(store).await
        {
            drop(pool.connection().await);
        }
    }
}

/// Returns whether the connections for jobs and for leases both answer a request. If either is
/// reconnecting, the pool must not take the server's last free connection.
async fn has_essential_connections(store: &StoreHandle) -> bool {
    store.call(ReadClock).await.is_ok() && store.call(Leases).await.is_ok()
}
