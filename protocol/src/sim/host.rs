//! A simulated host and the node that runs on it.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use crate::id::{Generation, NodeId};
use crate::member::load::Load;
use crate::member::{Member, MemberState};
use crate::membership::MembershipEvent;
use crate::schedule::ScheduleDefinition;
use crate::sim::clock::HostClock;
use crate::sim::jobs::{JobKind, NodePart, Version};
use crate::sim::machines::{Input, Machines};
use crate::store::QueueSet;
use crate::time::Instant;
use crate::transport::link_group::LinkGroup;

/// The index of a host, in the order in which hosts were added.
pub type HostIx = usize;

/// The arrival time of the latest message on each route: between a host's actors, to and from the
/// store, and from each peer.
#[derive(Debug, Default)]
pub(super) struct LastArrivals {
    pub(super) between: BTreeMap<(NodePart, NodePart), Instant>,
    pub(super) to_store: BTreeMap<NodePart, Instant>,
    pub(super) from_store: BTreeMap<NodePart, Instant>,
    pub(super) from_peers: BTreeMap<HostIx, Instant>,
}

/// The reason why a node stopped itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostExit {
    /// A newer process with the same node name is alive.
    Fenced(Generation),
    /// Another node already has this name.
    Refused(SocketAddr),
}

/// One host and the node on it.
#[derive(Debug)]
pub struct Host {
    /// The node's name.
    pub id: NodeId,
    /// The address at which the node receives datagrams and streams.
    pub addr: SocketAddr,
    /// The seeds through which the node joins.
    pub seeds: Vec<String>,
    /// The kinds of job that the host's next process will run.
    pub kinds: Vec<JobKind>,
    /// The version of the durable actors in the host's next process, or `None` if it will host
    /// none.
    pub(super) actors: Option<Version>,
    /// The schedules that the host's next process will declare, or `None` if it will run no
    /// scheduler.
    pub(super) schedules: Option<Vec<ScheduleDefinition>>,
    /// The queues that the host's next process will be restricted to, if any.
    pub queues: QueueSet,
    /// The node's state machines, or `None` while the host is down.
    pub machines: Option<Machines>,
    /// Why the node stopped itself, if it did.
    pub end: Option<HostExit>,
    /// Whether this process was ever paused or partitioned.
    pub disturbed: bool,
    /// Whether this process was told to leave.
    pub leaving: bool,
    /// Every membership event that any process on this host has emitted.
    pub events: Vec<(Instant, MembershipEvent)>,
    /// The seeds that the node reported as unreachable.
    pub seeds_down: Vec<String>,
    /// The number of processes started on this host.
    pub process: u64,
    /// The database of the host's latest process: 0 for the original, or the number of a copy.
    pub database: usize,
    /// How often the node has refused a peer that uses another copy of its database.
    pub copies_refused: u64,
    pub(super) group: LinkGroup,
    /// The host's monotonic clock, which differs from every other host's.
    pub(super) clock: HostClock,
    pub(super) paused: bool,
    /// The delay before the host handles incoming messages. Its timers are not delayed.
    pub(super) lag: Duration,
    pub(super) backlog: VecDeque<Input>,
    /// The time and event number of the host's next timer wake-up.
    pub(super) wake: Option<(Instant, u64)>,
    pub(super) mailbox_free: Instant,
    /// The arrival time of the latest message on each of the host's routes.
    pub(super) arrivals: LastArrivals,
    /// How far the host's wall clock is ahead of the simulation's, in milliseconds.
    pub(super) ahead_ms: i64,
}

impl Host {
    /// Returns this node's own member record.
    ///
    /// # Panics
    /// Panics if the host is down.
    pub fn me(&self) -> &Member {
        self.members().me()
    }

    /// Returns the node's membership state machine.
    ///
    /// # Panics
    /// Panics if the host is down.
    pub fn members(&self) -> &crate::membership::Members {
        &self.machines.as_ref().expect("the host is up").members
    }

    /// Returns the newest load of `id` that this node knows, and its age at the simulation time
    /// `now`.
    pub fn load_of(&self, now: Instant, id: &NodeId) -> Option<(Load, Duration)> {
        self.members().loads().load_of(self.clock.at(now), id)
    }

    /// Returns the state of `id` in this node's member table.
    pub fn state_of(&self, id: &NodeId) -> Option<MemberState> {
        let machines = self.machines.as_ref()?;
        machines.members.table().find(|m| m.id == *id).map(|m| m.state)
    }
}

impl Host {
    pub(super) fn new(
        id: NodeId,
        addr: SocketAddr,
        seeds: Vec<String>,
        kinds: Vec<JobKind>,
    ) -> Self {
        Self {
            id,
            addr,
            seeds,
            kinds,
            actors: None,
            schedules: None,
            queues: QueueSet::new(),
            machines: None,
            end: None,
            disturbed: false,
            leaving: false,
            events: Vec::new(),
            seeds_down: Vec::new(),
            process: 0,
            database: 0,
            copies_refused: 0,
            group: LinkGroup::default(),
            clock: HostClock::default(),
            paused: false,
            lag: Duration::ZERO,
            backlog: VecDeque::new(),
            wake: None,
            mailbox_free: Instant::ZERO,
            arrivals: LastArrivals::default(),
            ahead_ms: 0,
        }
    }
}
