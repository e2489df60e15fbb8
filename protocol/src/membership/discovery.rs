//! Chooses nodes to dial among those that the store lists but gossip has not discovered.
//!
//! One successful state exchange merges two groups of members completely, so a few dials are enough
//! each time the store lists its leases.

use std::net::SocketAddr;

use indexmap::IndexMap;

use crate::bounds::LEASES_MAX;
use crate::id::Owner;
use crate::membership::SwimConfig;
use crate::sort::OrderBy;
use crate::time::Instant;
use crate::time::backoff::backoff;

/// The maximum number of unknown nodes that are dialled each time the store lists its leases. One
/// dial would not be enough, because some nodes may have crashed. The maximum is kept small because
/// every dial fails behind a firewall.
const DISCOVERY_DIALS_MAX: usize = 3;

/// The nodes that the store last listed but gossip has not discovered. Each has the time of its
/// next dial, and the number of dials so far.
#[derive(Debug, Default)]
pub(crate) struct Discovery(IndexMap<Owner, (Instant, u32)>);

impl Discovery {
    /// Returns the addresses to dial now, starting with the peers that were dialled least often.
    /// `own` is this node's address.
    pub(crate) fn take_due(
        &mut self,
        now: Instant,
        rng: &mut fastrand::Rng,
        config: &SwimConfig,
        own: SocketAddr,
        mut unknown_peers: Vec<(Owner, SocketAddr)>,
    ) -> Vec<SocketAddr> {
        // Skip a peer if only one of the two nodes has a loopback address. A link must work in both
        // directions, and other machines cannot reach a loopback address.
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
