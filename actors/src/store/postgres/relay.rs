//! Sends hints as notifications, and stores and takes parcels.
//!
//! Nodes share one channel, and each client has a channel named after it. A frozen client thus
//! receives too few notifications to fill its socket and block the server's notification queue.

use actix_rt::time::Instant;
use meshwork_protocol::hint::{Hint, is_client};
use meshwork_protocol::id::NodeId;
use meshwork_protocol::limits::WATCH_TERM;
use meshwork_protocol::store::StoreResult;
use meshwork_protocol::store::relay::{SendHints, StoredParcel, SwapParcels};

use super::link::{Link, Trouble};
use super::notices::NOBODY;
use super::session::{Access, Session, Tries};
use super::step::step;
use super::task::Task;

/// The transaction changes no row, so its commit waits for no flush.
const NOTIFY: &str = "
    SELECT count(pg_notify(coalesce(u.channel, 'meshwork'), u.payload)) FROM unnest($1, $2) u(channel, payload)";
const SWAP: &str = "
    SELECT coalesce(senders, '{}'), coalesce(receivers, '{}'), coalesce(payloads, '{}')
    FROM meshwork.swap_parcels($1, $2, $3, $4)";

impl Task for SendHints {
    async fn run(&self, session: &mut Session, deadline: Instant) -> StoreResult<bool> {
        let send = async |link: &Link, _: bool| send_hints(link, self).await;
        session.run(&mut Tries::new(Access::Read, deadline), send).await
    }
}

async fn send_hints(link: &Link, SendHints { from, hints }: &SendHints) -> Result<bool, Trouble> {
    let is_direct = !link.connection.is_pooled;
    let expects_hints = hints.is_empty() || hints.iter().any(|it| matches!(it.1, Hint::Watch(_)));
    if is_direct && is_client(from) && expects_hints {
        if link.listens_until.get().is_none() {
            link.connection.client.batch_execute(&format!("LISTEN \"{from}\"")).await?;
        }
        link.listens_until.set(Some(Instant::now() + WATCH_TERM));
    }
    let (mut channels, mut payloads) = (Vec::new(), Vec::new());
    for (to, hint) in hints {
        channels.push(to.as_ref().filter(|to| is_client(to)).map(NodeId::as_str));
        payloads.push(format!("{} hint {from} {hint}", to.as_ref().map_or(NOBODY, NodeId::as_str)));
    }
    link.call(step!(NOTIFY, channels, payloads)).await?;
    Ok(is_direct)
}

impl Task for SwapParcels {
    async fn run(
        &self,
        session: &mut Session,
        deadline: Instant,
    ) -> StoreResult<Vec<StoredParcel>> {
        let swap = async |link: &Link, _: bool| swap_parcels(link, self).await;
        session.run(&mut Tries::new(Access::Once, deadline), swap).await
    }
}

async fn swap_parcels(link: &Link, swap: &SwapParcels) -> Result<Vec<StoredParcel>, Trouble> {
    let (targets, outgoing): (Vec<&str>, Vec<&[u8]>) =
        swap.outgoing.iter().map(|(to, payload)| (to.as_str(), payload.as_slice())).unzip();
    let row = link.call(step!(SWAP, swap.node.as_str(), swap.first, targets, outgoing)).await?;
    let (senders, receivers): (Vec<&str>, Vec<&str>) = (row.try_get(0)?, row.try_get(1)?);
    let payloads: Vec<Vec<u8>> = row.try_get(2)?;
    let parcels =
        senders.into_iter().zip(receivers).zip(payloads).filter_map(|((from, to), payload)| {
            Some(StoredParcel { from: NodeId::new(from).ok()?, to: NodeId::new(to).ok()?, payload })
        });
    Ok(parcels.collect())
}
