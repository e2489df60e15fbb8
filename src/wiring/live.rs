//! Connects the hub of subscriptions.

use std::collections::BTreeMap;

use meshwork_actors::live::handle::HubCommands;
use meshwork_actors::live::hub::{FindPeers, LiveHub, Recipients, TEST_LEASE};
use meshwork_actors::runtime::fair::FairContext;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::id::{Generation, NodeId};
use meshwork_protocol::sort::CollectOrdered;

use crate::wiring::record::{STORE, Wiring};
use crate::wiring::shared::Shared;
use crate::wiring::unstarted::UnstartedNode;

const HUB: &str = "LiveHub";

/// Returns the function that builds the hub on its arbiter.
pub(super) fn connect(
    w: &mut Wiring,
    to: &UnstartedNode,
    shared: &Shared,
    store: &StoreHandle,
    commands: HubCommands,
) -> impl FnOnce(&mut FairContext<LiveHub>) -> LiveHub + Send + use<> {
    let (identity, table) = (w.reads(HUB, &shared.identity), w.reads(HUB, &shared.table));
    let recipients = Recipients {
        dispatch: w.recipient(HUB, &to.courier),
        relay: w.recipient(HUB, &to.relay),
        subscribers: w.given(HUB, STORE, &store.list_subscribers),
        leases: w.given(HUB, STORE, &store.leases),
        versions: w.given(HUB, STORE, &store.read_versions),
        read: w.given(HUB, STORE, &store.read_actors),
    };
    move |_| {
        let owner = identity.owner();
        let find_peers: FindPeers = Box::new(move || {
            let mut peers: BTreeMap<NodeId, Generation> =
                table.load().present().map(|it| (it.id.clone(), it.generation)).collect_ordered();
            for (node, unlinked) in identity.links().unlinked() {
                let known = peers.entry(node.clone()).or_insert(unlinked.generation);
                *known = unlinked.generation.max(*known);
            }
            peers.retain(|node, _| *node != identity.node && node.as_str() != TEST_LEASE);
            Box::pin(std::future::ready(peers))
        });
        LiveHub::new(owner.node, Some(owner.generation), commands, find_peers, recipients)
    }
}
