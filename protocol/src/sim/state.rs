//! The data types for a world's streams, connections, store, clients and scheduled events. The
//! logic is in `world`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use crate::id::{JobId, NodeId, Tenant};
use crate::job::{Due, Recorded, Terms};
use crate::jobs::outcomes::WaiterId;
use crate::jobs::steal::AskError;
use crate::membership::members::DialError;
use crate::schedule;
use crate::sim::host::HostIx;
use crate::sim::jobs::{Act, Call, Deed, JobsConfig, Kind, Play};
use crate::sim::machines::{Input, Waiter};
use crate::sim::store::StoreParty;
use crate::time::Instant;
use crate::wire::datagram::{Datagram, Sender};
use crate::wire::stream::{Request, Response};

/// What is to happen.
#[derive(Debug)]
pub(super) enum Event {
    /// Something of one process of a host.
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
    },
    /// A host's timers, if no earlier wake took the place of this one.
    Wake {
        host: HostIx,
        sequence: u64,
    },
    Connect {
        stream: u64,
    },
    Answered {
        stream: u64,
        answer: Result<(Sender, Response), DialError>,
    },
    /// Something of a world with jobs.
    Jobs(JobsEvent),
}

/// What is to happen because of jobs.
#[derive(Debug)]
pub(super) enum JobsEvent {
    /// A request arrives at the store.
    Store { host: HostIx, process: u64, call: Box<Call> },
    /// A request of a scheduler arrives at the store.
    Schedules { host: HostIx, process: u64, call: Box<schedule::messages::Call> },
    /// Something between a thief and a victim.
    Link(LinkEvent),
    /// A process that uses the nodes looks at one of its jobs.
    Client(ClientEvent),
}

/// What a world with jobs has beside its hosts.
#[derive(Debug)]
pub(super) struct JobsWorld {
    pub(super) config: JobsConfig,
    pub(super) store: StoreParty,
    pub(super) links: Links,
    pub(super) clients: Clients,
    /// The parts of steals that happened, in order.
    pub(super) steal_steps: Vec<(Instant, HostIx, StealStep)>,
    /// The requests that were sent to the store, once a test has asked to record them.
    pub(super) requests: Option<Vec<(Instant, HostIx, Call)>>,
    /// Whether the hosts can see each other's processes exit.
    pub(super) is_one_machine: bool,
}

impl JobsWorld {
    /// How much faster a node's clock may run than another's.
    pub(super) fn drift_ppm(&self) -> u32 {
        self.config.drift_ppm
    }
}

/// One part of a steal that has come to pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StealStep {
    /// The thief sent its request.
    RequestSent,
    /// The victim has it.
    RequestArrived,
    /// The victim sent an offer of at least one job.
    OfferSent,
    /// The thief has it, and has asked the store for the transfer.
    TransferSent,
    /// The store has made the transfer.
    TransferApplied,
    /// The thief knows, and has sent the settlement.
    SettleSent,
    /// The victim has it.
    SettleArrived,
    /// The offer has expired, and the victim has asked the store to retake it.
    RetakeSent,
    /// The store has answered the retake.
    RetakeApplied,
    /// The transfer's answer did not come, and the thief has asked what it holds.
    ReadBackSent,
}

/// A stream between two hosts: one request, and one answer or a failure.
#[derive(Debug)]
pub(super) struct Stream {
    pub(super) from: HostIx,
    pub(super) from_process: u64,
    pub(super) waiter: Waiter,
    pub(super) to: HostIx,
    /// The process that took the request.
    pub(super) to_process: Option<u64>,
    pub(super) request: Request,
}

#[derive(Debug)]
pub(super) enum LinkEvent {
    /// A frame comes to the victim; a request has a number, a settlement has none.
    ToVictim { link: Link, request: Option<u64>, bytes: Vec<u8> },
    /// An offer comes to the thief.
    ToThief { request: u64, bytes: Vec<u8> },
    /// A request gets no answer any more.
    Over { request: u64, error: AskError },
}

/// A connection, by the processes of its two ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Link {
    pub(super) thief: HostIx,
    pub(super) thief_process: u64,
    pub(super) victim: HostIx,
    pub(super) victim_process: u64,
}

/// A request that awaits its answer.
#[derive(Debug)]
pub(super) struct Ask {
    pub(super) link: Link,
    pub(super) victim: NodeId,
    pub(super) seq: u32,
}

#[derive(Debug)]
pub(super) struct Connection {
    /// Who the thief said it was.
    pub(super) greeting: Sender,
    /// When the last frame arrives there, and back.
    pub(super) there: Instant,
    pub(super) back: Instant,
}

/// The connections that are open, and the requests on them.
#[derive(Debug, Default)]
pub(super) struct Links {
    pub(super) open: BTreeMap<Link, Connection>,
    pub(super) asks: BTreeMap<u64, Ask>,
    pub(super) last_request: u64,
    /// When the last request was sent.
    pub(super) last_sent: Option<Instant>,
}

/// What a client wants done.
#[derive(Clone, Debug)]
pub struct Order {
    /// What its attempts do.
    pub play: Play,
    /// Whose job it is.
    pub tenant: Tenant,
    /// Places it on the hash ring.
    pub key: Option<String>,
    /// Higher runs first.
    pub priority: i16,
    /// How long after its submission it is due.
    pub due_after: Duration,
    /// Whether that is given as a time of day, not as a delay.
    pub by_time_of_day: bool,
    /// Attempts before it is given up.
    pub max_attempts: u32,
    /// Never given to a thief.
    pub pinned: bool,
    /// Whether only some nodes run its handler.
    pub kind: Kind,
    /// How it may be run.
    pub terms: Terms,
}

impl Default for Order {
    /// A job of 20 ms that succeeds, due at once, for any node.
    fn default() -> Self {
        Self {
            play: Play { attempts: vec![(Duration::from_millis(20), Act::Succeed)] },
            tenant: Tenant::default_tenant(),
            key: None,
            priority: 0,
            due_after: Duration::ZERO,
            by_time_of_day: false,
            max_attempts: 3,
            pinned: false,
            kind: Kind::Common,
            terms: Terms::default(),
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum ClientEvent {
    /// A client looks at its job.
    Look(JobId),
    /// It withdraws it.
    Cancel(JobId),
    /// A host's time of day has come to the tick that a job is for.
    Tick(HostIx, JobId),
}

/// How a client sends a message to an actor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Path {
    /// Through the node's host.
    Call,
    /// Through the store, like a job.
    Enqueue,
}

/// A process of a host.
pub(super) type Process = (HostIx, u64);

/// A job, from the point of view of who wants it done.
#[derive(Clone, Debug)]
pub struct Wanted {
    /// What is to be done.
    pub order: Order,
    /// When a node said that it is accepted.
    pub accepted: Option<Instant>,
    /// The job that its client awaits: itself, unless it was accepted while another had its unique key.
    pub awaits: JobId,
    /// What its client was told.
    pub outcome: Option<Recorded>,
    /// Whether its client was told that the store does not know it.
    pub unknown: bool,
    /// How many times an outcome was told.
    pub told: u32,
    /// When its handler was first polled.
    pub begun: Option<Instant>,
    /// The host on which its handler was first polled.
    pub begun_on: Option<HostIx>,
    /// How it is sent and what it does, if it is a message to an actor.
    pub message: Option<(Path, Deed)>,
    /// When it was first submitted.
    pub sent: Instant,
    pub(super) due: Due,
    pub(super) submitted: Option<Process>,
    pub(super) awaited: Option<(Process, WaiterId)>,
}

/// Everything that clients want done.
#[derive(Debug, Default)]
pub(super) struct Clients {
    pub(super) wanted: BTreeMap<JobId, Wanted>,
    pub(super) waiters: BTreeMap<WaiterId, JobId>,
    pub(super) last_waiter: u64,
}
