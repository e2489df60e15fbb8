//! Chooses nodes to dial among those that the store lists but gossip has not discovered.
//!
//! One state exchange merges two meshes, so a few dials for each listing are enough.

use std::net::SocketAddr;

use crate::backoff::backoff;
use crate::bounds::LEASES_MAX;
use crate::id::Owner;
use crate::membership::SwimConfig;
use crate::sorted::{OrderBy, SortedMap};
use crate::time::Instant;

/// The most unknown nodes that are dialled for one listing of the leases. More than one, because some
/// may have crashed, and few, because behind a firewall every dial fails.
const DISCOVERY_DIALS_MAX: usize = 3;

/// The unknown peers in the latest listing, each with the time of its next dial and its number of
/// dials.
#[derive(Debug, Default)]
pub(crate) struct Discovery(SortedMap<Owner, (Instant, u32)>);

impl Discovery {
    /// Returns the addresses that the node at `own` dials now, those with the fewest dials first.
    pub(crate) fn take_due(
        &mut self,
        now: Instant,
        rng: &mut fastrand::Rng,
        config: &SwimConfig,
        own: SocketAddr,
        mut unknown_peers: Vec<(Owner, SocketAddr)>,
    ) -> Vec<SocketAddr> {
        // A link needs both directions, and no other machine reaches a loopback address.
        unknown_peers
            .retain(|(_, at)| *at != own && at.ip().is_loopback() == own.ip().is_loopback());
        rng.shuffle(&mut unknown_peers);
        unknown_peers.truncate(LEASES_MAX);
        let before = std::mem::take(&mut self.0);
        let state = |owner: &Owner| before.get(owner).copied().unwrap_or((now, 0));
        unknown_peers.order_by_key(|(owner, _)| state(owner).1);
        let mut due = Vec::new();
        for (owner, address) in unknown_peers {
            let (mut at, mut dials) = state(&owner);
            if at <= now && due.len() < DISCOVERY_DIALS_MAX {
                due.push(address);
                at = now + backoff(config.protocol_period, dials, config.redial_interval_max);
                dials = dials.saturating_add(1);
            }
            self.0.insert(owner, (at, dials));
        }
        due
    }
}
