//! The data types for a world's streams, connections, store, clients and scheduled events. The
//! logic is in `world`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use crate::dispatch::outcomes::WaiterId;
use crate::dispatch::steal::AskError;
use crate::id::{Generation, JobId, NodeId, Tenant};
use crate::job::{Due, Recorded, Terms};
use crate::member::process::ProcessToken;
use crate::membership::members::DialError;
use crate::schedule;
use crate::sim::host::HostIx;
use crate::sim::jobs::{AttemptAction, AttemptScript, JobKind, JobsConfig, LedgerOp, SimStoreCall};
use crate::sim::machines::{Input, StreamWaiter};
use crate::sim::store::SimStore;
use crate::store::LeaseRow;
use crate::time::Instant;
use crate::wire::datagram::{Datagram, Sender};
use crate::wire::stream::{GossipResponse, Request};

/// A scheduled simulation event.
#[derive(Debug)]
pub(super) enum Event {
    /// An input for one process of a host.
    Input {
        host: HostIx,
        process: u64,
        input: Input,
    },
    /// A datagram, for the process that has the port when it arrives.
    Datagram {
        host: HostIx,
        from: SocketAddr,
        datagram: Datagram,
        group: ProcessToken,
    },
    /// Fires a host's timers, unless an earlier wake-up has superseded this one.
    Wake {
        host: HostIx,
        sequence: u64,
    },
    Connect {
        stream: u64,
    },
    Answered {
        stream: u64,
        answer: Result<(Sender, GossipResponse), DialError>,
    },
    /// An event that concerns jobs.
    Jobs(JobsEvent),
}

/// A scheduled event that concerns jobs.
#[derive(Debug)]
pub(super) enum JobsEvent {
    /// A request arrives at the store.
    Store { host: HostIx, process: u64, call: Box<SimStoreCall> },
    /// A request of a scheduler arrives at the store.
    Schedules { host: HostIx, process: u64, call: Box<schedule::messages::ScheduleCall> },
    /// An event on a connection between a thief and a victim.
    Link(LinkEvent),
    /// A client acts on one of its jobs.
    Client(ClientEvent),
}

/// The part of a database that membership depends on.
#[derive(Clone, Debug, Default)]
pub(super) struct NodeTable {
    /// The newest generation of each node name. Replaces the store in a world without jobs.
    pub(super) generations: BTreeMap<NodeId, Generation>,
    /// The leases in which nodes look up each other's tokens.
    pub(super) leases: BTreeMap<NodeId, LeaseRow>,
    pub(super) is_unavailable: bool,
}

/// The additional state of a world that runs jobs.
#[derive(Debug)]
pub(super) struct JobsWorld {
    pub(super) config: JobsConfig,
    pub(super) store: SimStore,
    pub(super) links: StealConnections,
    pub(super) clients: Clients,
    /// A log of the steal phases reached, in order.
    pub(super) steal_phases: Vec<(Instant, HostIx, StealPhase)>,
    /// The requests that were sent to the store, once a test has asked to record them.
    pub(super) requests: Option<Vec<(Instant, HostIx, SimStoreCall)>>,
    /// Whether the hosts can see each other's processes exit.
    pub(super) is_one_machine: bool,
}

impl JobsWorld {
    /// Returns the maximum drift between two nodes' clocks.
    pub(super) fn drift_ppm(&self) -> u32 {
        self.config.drift_ppm
    }
}

/// A phase that a steal has reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StealPhase {
    /// The thief sent its request.
    RequestSent,
    /// The victim received the request.
    RequestArrived,
    /// The victim sent an offer of at least one job.
    OfferSent,
    /// The thief received the offer, and sent the transfer to the store.
    TransferSent,
    /// The store has made the transfer.
    TransferApplied,
    /// The thief learned the transfer's result, and sent the victim a settlement, which lists the
    /// jobs that it took.
    SettleSent,
    /// The victim received the settlement.
    SettleArrived,
    /// The offer has expired, and the victim has sent the store a request to take the offered jobs
    /// back.
    RetakeSent,
    /// The store has answered the victim's request to take the jobs back.
    RetakeApplied,
    /// The transfer's response did not arrive, so the thief is reading back its claims.
    ReadBackSent,
}

/// A stream between two hosts: one request, and one answer or a failure.
#[derive(Debug)]
pub(super) struct Stream {
    pub(super) from: HostIx,
    pub(super) from_process: u64,
    pub(super) waiter: StreamWaiter,
    pub(super) to: HostIx,
    /// The process that took the request.
    pub(super) to_process: Option<u64>,
    pub(super) request: Request,
}

#[derive(Debug)]
pub(super) enum LinkEvent {
    /// A frame arrives at the victim. `request` is `None` if the frame only reports which offered
    /// jobs the thief took.
    ToVictim { link: Link, request: Option<u64>, bytes: Vec<u8> },
    /// An offer arrives at the thief.
    ToThief { request: u64, bytes: Vec<u8> },
    /// A request fails without a response.
    Over { request: u64, error: AskError },
}

/// Identifies a steal connection by the processes at its two ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Link {
    pub(super) thief: HostIx,
    pub(super) thief_process: u64,
    pub(super) victim: HostIx,
    pub(super) victim_process: u64,
}

/// A request that awaits its answer.
#[derive(Debug)]
pub(super) struct PendingSteal {
    pub(super) link: Link,
    pub(super) victim: NodeId,
    pub(super) seq: u32,
}

#[derive(Debug)]
pub(super) struct Connection {
    /// The thief's identity from the handshake.
    pub(super) sender: Sender,
    /// The arrival time of the latest frame sent to the victim. `back` is the arrival time of the
    /// latest frame sent to the thief.
    pub(super) there: Instant,
    pub(super) back: Instant,
}

/// The connections that are open, and the requests on them.
#[derive(Debug, Default)]
pub(super) struct StealConnections {
    pub(super) open: BTreeMap<Link, Connection>,
    pub(super) asks: BTreeMap<u64, PendingSteal>,
    pub(super) last_request: u64,
    /// When the last request was sent.
    pub(super) last_sent: Option<Instant>,
}

/// The description of a job that a simulated client submits.
#[derive(Clone, Debug)]
pub struct JobPlan {
    /// The scripted behaviour of the job's attempts.
    pub play: AttemptScript,
    /// The tenant that owns the job.
    pub tenant: Tenant,
    /// The routing key.
    pub key: Option<String>,
    /// The priority. Higher values run first.
    pub priority: i16,
    /// The delay from submission until the job is due.
    pub due_after: Duration,
    /// Whether the due time is given as a wall-clock time instead of a delay.
    pub by_wall_clock: bool,
    /// The maximum number of attempts.
    pub max_attempts: u32,
    /// Whether the job is excluded from work stealing.
    pub pinned: bool,
    /// The kind of job, which determines the nodes that can run it.
    pub kind: JobKind,
    /// The constraints on how the job runs.
    pub terms: Terms,
}

impl Default for JobPlan {
    /// Returns a job that is due at once, runs on any node, and succeeds after 20 ms.
    fn default() -> Self {
        Self {
            play: AttemptScript {
                attempts: vec![(Duration::from_millis(20), AttemptAction::Succeed)],
            },
            tenant: Tenant::default_tenant(),
            key: None,
            priority: 0,
            due_after: Duration::ZERO,
            by_wall_clock: false,
            max_attempts: 3,
            pinned: false,
            kind: JobKind::Common,
            terms: Terms::default(),
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum ClientEvent {
    /// A client checks on its job.
    Check(JobId),
    /// A client cancels its job.
    Cancel(JobId),
    /// A host's wall clock has reached the time at which this periodic job is to be enqueued.
    Tick(HostIx, JobId),
}

/// How a client sends a message to an actor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Path {
    /// Directly through the node's actor host.
    Call,
    /// Through the store, like a job.
    Enqueue,
}

/// A process of a host.
pub(super) type Process = (HostIx, u64);

/// A submitted job, as its client sees it.
#[derive(Clone, Debug)]
pub struct SubmittedJob {
    /// The description of the job.
    pub order: JobPlan,
    /// When a node acknowledged the job.
    pub accepted: Option<Instant>,
    /// The job that the client awaits: this job, or the existing job that had its unique key.
    pub awaits: JobId,
    /// The outcome that the client received.
    pub outcome: Option<Recorded>,
    /// Whether the client was notified that the job is not in the store.
    pub unknown: bool,
    /// How many times the client received an outcome.
    pub outcomes_received: u32,
    /// When the job's handler was first polled.
    pub begun: Option<Instant>,
    /// The host on which the job's handler was first polled.
    pub begun_on: Option<HostIx>,
    /// The delivery path and the operation, if the job is a message to an actor.
    pub message: Option<(Path, LedgerOp)>,
    /// When the job was first submitted.
    pub sent: Instant,
    pub(super) due: Due,
    pub(super) submitted: Option<Process>,
    pub(super) awaited: Option<(Process, WaiterId)>,
}

/// The jobs and waiters of all simulated clients.
#[derive(Debug, Default)]
pub(super) struct Clients {
    pub(super) wanted: BTreeMap<JobId, SubmittedJob>,
    pub(super) waiters: BTreeMap<WaiterId, JobId>,
    pub(super) last_waiter: u64,
}
