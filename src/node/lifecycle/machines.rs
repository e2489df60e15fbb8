//! Builds the protocol state machines that a node's actors drive, from the node's configuration.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use indexmap::IndexMap;
use meshwork_actors::jobs::runner::Handlers;
use meshwork_actors::runtime::identity::Identity;
use meshwork_protocol::dispatch::deque::{DequeConfig, Dispatcher};
use meshwork_protocol::dispatch::lease::LeaseHolder;
use meshwork_protocol::dispatch::placement::KnownHandlers;
use meshwork_protocol::dispatch::polling::PollConfig;
use meshwork_protocol::dispatch::steal::{RateLimit, StealConfig, Thief};
use meshwork_protocol::durable::HostConfig;
use meshwork_protocol::fair::Sharing;
use meshwork_protocol::id::{HandlerName, Incarnation};
use meshwork_protocol::job::handlers::HandlerSet;
use meshwork_protocol::member::tags::Tags;
use meshwork_protocol::member::{Member, MemberState};
use meshwork_protocol::membership::detector::Detector;
use meshwork_protocol::membership::members::Members;
use meshwork_protocol::sort::CollectOrdered;

use crate::setup::config::Config;
use crate::wiring::node::{JobMachines, MembershipMachines};

/// Builds the membership state machines, which initially know only this node and its seeds. A node
/// with an encryption key also connects to the nodes that the store lists.
pub(crate) fn membership(
    config: &Config,
    identity: &Identity,
    [gossip, steal]: [SocketAddr; 2],
    tags: Tags,
    has_key: bool,
) -> MembershipMachines {
    let me = Member {
        id: identity.node.clone(),
        generation: identity.generation(),
        incarnation: Incarnation::default(),
        state: MemberState::Alive,
        gossip,
        steal,
        handlers: identity.handlers.digest(),
        accusers: Default::default(),
        tags,
    };
    MembershipMachines {
        detector: Detector::new(config.swim.clone(), me.clone(), fastrand::u64(..)),
        members: Members::new(config.swim.clone(), me, config.seeds.clone(), fastrand::u64(..))
            .with_discovery(has_key),
    }
}

/// Returns the actor host's settings, which the dispatcher also uses.
pub(crate) fn host(
    config: &Config,
    (here, known): (HandlerSet, KnownHandlers),
    (handlers, types): (&Handlers, IndexMap<HandlerName, Arc<str>>),
    sharing: Sharing,
) -> HostConfig {
    // Timers fire after half of `affinity_wait`, so a value below 2 ms would cause a busy loop.
    let affinity_wait = match config.affinity_wait {
        Duration::ZERO => Duration::ZERO,
        wait => wait.max(Duration::from_millis(2)),
    };
    let polling = PollConfig {
        poll_interval: config.poll_interval,
        protocol_period: config.swim.protocol_period,
    };
    let policies = types.keys().map(|name| (name.clone(), handlers[name].retries())).collect();
    HostConfig { here, known, types, policies, sharing, polling, affinity_wait }
}

/// Builds the job state machines. `leases` holds the lease that the registration granted.
pub(crate) fn jobs(
    config: &Config,
    identity: &Identity,
    leases: LeaseHolder,
    host: &HostConfig,
) -> JobMachines {
    let HostConfig { known: handlers, sharing, polling, affinity_wait, .. } = host.clone();
    let hosted =
        host.types.keys().filter(|name| host.here.contains(name)).cloned().collect_ordered();
    let deque = DequeConfig {
        capacity: config.buffer,
        steal_threshold: config.steal_threshold,
        max_steal_batch: config.max_steal_batch,
        front_every: config.front_every,
        front_age_max: config.front_age_max,
        affinity_wait,
        ..DequeConfig::default()
    };
    let steal = StealConfig {
        max_steal_batch: config.max_steal_batch,
        capacity: config.buffer,
        ..StealConfig::default()
    };
    let (node, seed) = (&identity.node, || fastrand::u64(..));
    JobMachines {
        dispatcher: Dispatcher::new(
            identity.owner(),
            (deque, polling),
            identity.handlers.clone(),
            handlers,
            sharing,
            seed(),
        )
        .with_host(hosted),
        thief: Thief::new(node.clone(), steal, seed()),
        rate_limit: RateLimit::new(config.steal_rate_limit),
        leases,
    }
}
