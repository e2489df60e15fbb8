//! A simulated host and the node that runs on it.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use crate::id::{Generation, NodeId};
use crate::load::Load;
use crate::member::{Member, MemberState};
use crate::membership::MembershipEvent;
use crate::schedule::Definition;
use crate::sim::clock::Clock;
use crate::sim::jobs::{Kind, Part, Version};
use crate::sim::machines::{Input, Machines};
use crate::store::QueueSet;
use crate::time::Instant;

/// Which host, in order of their adding.
pub type HostIx = usize;

/// When the last message between each two parts of a host arrives, and to and from the store.
#[derive(Debug, Default)]
pub(super) struct LastArrivals {
    pub(super) between: BTreeMap<(Part, Part), Instant>,
    pub(super) to_store: BTreeMap<Part, Instant>,
    pub(super) from_store: BTreeMap<Part, Instant>,
    pub(super) from_peers: BTreeMap<HostIx, Instant>,
}

/// How a host ended by its own will.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// A newer process of its name lives.
    Fenced(Generation),
    /// Its name was taken.
    Refused(SocketAddr),
}

/// One host and the node on it.
#[derive(Debug)]
pub struct Host {
    /// The node's name.
    pub id: NodeId,
    /// Where it takes datagrams and streams.
    pub addr: SocketAddr,
    /// What it joins by.
    pub seeds: Vec<String>,
    /// The kinds of job that a process started now runs.
    pub kinds: Vec<Kind>,
    /// The code of the actors of a process started now. `None` if it has no host for them.
    pub(super) actors: Option<Version>,
    /// The schedules that a process started now declares. `None` if it runs no scheduler.
    pub(super) schedules: Option<Vec<Definition>>,
    /// The queues that a process started now is restricted to, if any.
    pub queues: QueueSet,
    /// Its machines; none while it is down.
    pub machines: Option<Machines>,
    /// How it ended, if by its own will.
    pub end: Option<End>,
    /// Whether this process was ever paused or cut off.
    pub disturbed: bool,
    /// Whether this process was told to leave.
    pub leaving: bool,
    /// Every membership event of every process.
    pub events: Vec<(Instant, MembershipEvent)>,
    /// Seeds that it reported as down.
    pub seeds_down: Vec<String>,
    /// Counts its processes.
    pub process: u64,
    /// Its clock: no two agree.
    pub(super) clock: Clock,
    pub(super) paused: bool,
    /// How late it takes in what the network brings; its timers are on time.
    pub(super) lag: Duration,
    pub(super) backlog: VecDeque<Input>,
    /// When its timers are looked at next, and by which event.
    pub(super) wake: Option<(Instant, u64)>,
    pub(super) mailbox_free: Instant,
    /// When the last messages of its parts arrive.
    pub(super) arrivals: LastArrivals,
    /// By how many milliseconds the time of day that it shows is ahead of the world's.
    pub(super) ahead_ms: i64,
}

impl Host {
    /// This node's record of itself.
    ///
    /// # Panics
    /// When the host is down.
    pub fn me(&self) -> &Member {
        self.members().me()
    }

    /// The node's membership.
    ///
    /// # Panics
    /// When the host is down.
    pub fn members(&self) -> &crate::membership::Members {
        &self.machines.as_ref().expect("the host is up").members
    }

    /// The newest load of `id` that this node knows, and its age at `now`, a time of the world.
    pub fn load_of(&self, now: Instant, id: &NodeId) -> Option<(Load, Duration)> {
        self.members().loads().load_of(self.clock.at(now), id)
    }

    /// What this node thinks of `id`.
    pub fn state_of(&self, id: &NodeId) -> Option<MemberState> {
        let machines = self.machines.as_ref()?;
        machines.members.table().find(|m| m.id == *id).map(|m| m.state)
    }
}

impl Host {
    pub(super) fn new(id: NodeId, addr: SocketAddr, seeds: Vec<String>, kinds: Vec<Kind>) -> Self {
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
            clock: Clock::default(),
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
