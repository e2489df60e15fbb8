//! Sends hints as PostgreSQL notifications, stores outgoing parcels, and fetches incoming ones.
//!
//! Nodes share one notification channel, but each client has its own channel, named after the
//! client. This way a frozen client does not receive enough notifications to fill its socket. A
//! full socket would block the server's notification queue.

use actix_rt::time::Instant;
use meshwork_protocol::dispatch::bounds::WATCH_TERM;
use meshwork_protocol::id::NodeId;
use meshwork_protocol::store::StoreResult;
use meshwork_protocol::store::nodes::relay::{SendHints, StoredParcel, SwapParcels};
use meshwork_protocol::wire::hint::{Hint, is_client};

use crate::store::postgres::connection::{ParcelCursor, PgConnection, PgError};
use crate::store::postgres::notices::NOBODY;
use crate::store::postgres::query::query;
use crate::store::postgres::session::{AccessMode, PgSession, RetryState};
use crate::store::postgres::task::Task;

/// Sends notifications. The transaction changes no row, so its commit does not wait for a flush to
/// disk.
const NOTIFY: &str = "
    SELECT count(pg_notify(coalesce(u.channel, 'meshwork'), u.payload)) FROM unnest($1, $2) u(channel, payload)";
const SWAP: &str = "
    SELECT coalesce(senders, '{}'), coalesce(receivers, '{}'), coalesce(payloads, '{}'), swept_ms, unseen, pending
    FROM meshwork.swap_parcels_since($1, $2, $3, $4, $5, $6, $7)";

impl Task for SendHints {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<bool> {
        let send = async |conn: &PgConnection, _: bool| send_hints(conn, self).await;
        session.run(&mut RetryState::new(AccessMode::Read, deadline), send).await
    }
}

async fn send_hints(
    conn: &PgConnection,
    SendHints { from, hints }: &SendHints,
) -> Result<bool, PgError> {
    let is_direct = !conn.raw.is_pooled;
    let expects_hints = hints.is_empty() || hints.iter().any(|it| matches!(it.1, Hint::Watch(_)));
    if is_direct && is_client(from) && expects_hints {
        if conn.listens_until.get().is_none() {
            conn.raw.client.batch_execute(&format!("LISTEN \"{from}\"")).await?;
        }
        conn.listens_until.set(Some(Instant::now() + WATCH_TERM));
    }
    let (mut channels, mut payloads) = (Vec::new(), Vec::new());
    for (to, hint) in hints {
        channels.push(to.as_ref().filter(|to| is_client(to)).map(NodeId::as_str));
        payloads.push(format!("{} hint {from} {hint}", to.as_ref().map_or(NOBODY, NodeId::as_str)));
    }
    conn.call(query!(NOTIFY, channels, payloads)).await?;
    Ok(is_direct)
}

impl Task for SwapParcels {
    async fn run(
        &self,
        session: &mut PgSession,
        deadline: Instant,
    ) -> StoreResult<Vec<StoredParcel>> {
        let swap = async |conn: &PgConnection, _: bool| swap_parcels(conn, self).await;
        session.run(&mut RetryState::new(AccessMode::Once, deadline), swap).await
    }
}

async fn swap_parcels(
    conn: &PgConnection,
    swap: &SwapParcels,
) -> Result<Vec<StoredParcel>, PgError> {
    let (targets, outgoing): (Vec<&str>, Vec<&[u8]>) =
        swap.outgoing.iter().map(|(to, payload)| (to.as_str(), payload.as_slice())).unzip();
    let reader = Some(swap.node.clone());
    let ParcelCursor { swept_ms, unseen, pending, .. } =
        Some(conn.parcel_cursor.take()).filter(|it| it.reader == reader).unwrap_or_default();
    let call =
        query!(SWAP, swap.node.as_str(), swap.first, targets, outgoing, swept_ms, unseen, pending);
    let row = conn.call(call).await?;
    let (swept_ms, unseen, pending) = (row.try_get(3)?, row.try_get(4)?, row.try_get(5)?);
    conn.parcel_cursor.set(ParcelCursor { reader, swept_ms, unseen, pending });
    let (senders, receivers): (Vec<&str>, Vec<&str>) = (row.try_get(0)?, row.try_get(1)?);
    let payloads: Vec<Vec<u8>> = row.try_get(2)?;
    let parcels =
        senders.into_iter().zip(receivers).zip(payloads).filter_map(|((from, to), payload)| {
            Some(StoredParcel { from: NodeId::new(from).ok()?, to: NodeId::new(to).ok()?, payload })
        });
    Ok(parcels.collect())
}
