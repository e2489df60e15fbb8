//! Creates the addresses of a node's actors before any actor starts.
//!
//! Actors that send messages to each other can therefore receive each other's addresses at construction,
//! with no second initialization step.

use meshwork_actors::courier::Courier;
use meshwork_actors::courier::relay::Relay;
use meshwork_actors::durable::actor_host::ActorHost;
use meshwork_actors::durable::actor_shard::ActorShard;
use meshwork_actors::jobs::deque_owner::DequeOwner;
use meshwork_actors::jobs::lease_keeper::LeaseKeeper;
use meshwork_actors::jobs::result_collector::ResultCollector;
use meshwork_actors::jobs::steal_listener::StealListener;
use meshwork_actors::jobs::stealer::Stealer;
use meshwork_actors::jobs::tenant_executor::TenantExecutor;
use meshwork_actors::jobs::tenant_shard::TenantShard;
use meshwork_actors::live::hub::LiveHub;
use meshwork_actors::membership::gossip_socket::GossipSocket;
use meshwork_actors::membership::membership_store::MembershipStore;
use meshwork_actors::membership::ring_keeper::RingKeeper;
use meshwork_actors::membership::swim_prober::SwimProber;
use meshwork_actors::runtime::overseer::Overseer;
use meshwork_actors::runtime::start::Unstarted;
use meshwork_actors::singletons::SingletonRouter;

use crate::setup::placement::Arbiters;
use crate::wiring::record::{ACTORS, CONTROL, TENANT, WORK, Wiring};

pub(super) struct UnstartedNode {
    pub(super) overseer: Unstarted<Overseer>,
    pub(super) membership: UnstartedMembership,
    pub(super) jobs: UnstartedJobs,
    pub(super) durable: UnstartedDurable,
    pub(super) courier: Unstarted<Courier>,
    pub(super) relay: Unstarted<Relay>,
    pub(super) live: Unstarted<LiveHub>,
    pub(super) singletons: Unstarted<SingletonRouter>,
}

pub(super) struct UnstartedDurable {
    pub(super) host: Unstarted<ActorHost>,
    pub(super) shards: Vec<Unstarted<ActorShard>>,
}

pub(super) struct UnstartedMembership {
    pub(super) socket: Unstarted<GossipSocket>,
    pub(super) prober: Unstarted<SwimProber>,
    pub(super) members: Unstarted<MembershipStore>,
    pub(super) ring_keeper: Unstarted<RingKeeper>,
}

pub(super) struct UnstartedJobs {
    pub(super) lease_keeper: Unstarted<LeaseKeeper>,
    pub(super) collector: Unstarted<ResultCollector>,
    pub(super) deque: Unstarted<DequeOwner>,
    pub(super) stealer: Unstarted<Stealer>,
    pub(super) listener: Unstarted<StealListener>,
    pub(super) executor: Unstarted<TenantExecutor>,
    /// One shard for each arbiter that runs job handlers.
    pub(super) shards: Vec<Unstarted<TenantShard>>,
}

impl UnstartedNode {
    pub(super) fn new(w: &mut Wiring, arbiters: &Arbiters) -> Self {
        Self {
            overseer: w.actor("Overseer", CONTROL, 64),
            membership: UnstartedMembership {
                socket: w.actor("GossipSocket", CONTROL, 1_024),
                prober: w.actor("SwimProber", CONTROL, 1_024),
                members: w.actor("MembershipStore", CONTROL, 256),
                ring_keeper: w.actor("RingKeeper", CONTROL, 256),
            },
            jobs: UnstartedJobs {
                lease_keeper: w.actor("LeaseKeeper", CONTROL, 64),
                collector: w.actor("ResultCollector", WORK, 1_024),
                deque: w.actor("DequeOwner", WORK, 4_096),
                stealer: w.actor("Stealer", WORK, 256),
                listener: w.actor("StealListener", WORK, 16),
                executor: w.actor("TenantExecutor", WORK, 1_024),
                shards: w.actors("TenantShard", TENANT, 1_024, arbiters.tenants.len()),
            },
            durable: UnstartedDurable {
                host: w.actor("ActorHost", WORK, 4_096),
                shards: w.actors("ActorShard", ACTORS, 1_024, arbiters.actors.len()),
            },
            courier: w.actor("Courier", WORK, 1_024),
            relay: w.actor("Relay", WORK, 4_096),
            live: w.actor("LiveHub", WORK, 1_024),
            singletons: w.actor("SingletonRouter", WORK, 1_024),
        }
    }
}
