//! The messages of this group that more than one of its files names. They lie below every actor, so
//! that no two actors import each other.
//!
//! The deque's capacity is counted in permits, one a job: an actor that looks for
//! work acquires permits, and releases those that no job has used.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use actix::prelude::*;
use futures_util::future::AbortRegistration;
use meshwork_protocol::fair::{AtLimit, HeldUp};
use meshwork_protocol::id::{Generation, HandlerName, JobId, NodeId, Owner, Tenant};
use meshwork_protocol::job::{Claim, ClaimedJob, JobSpec, Recorded};
use meshwork_protocol::jobs::deque::Source;
use meshwork_protocol::jobs::executor::{Input, Serial};
use meshwork_protocol::limits::AWAITS_MAX;
use meshwork_protocol::load::Load;
use meshwork_protocol::progress::Progress;
use meshwork_protocol::store::{StoreResult, UnservedHandler};
use meshwork_protocol::wire::stream::Offer;
use tokio::sync::mpsc;

use crate::jobs::runner::Attempt;
use crate::runtime::metrics::MetricsSnapshot;
use crate::runtime::subscribers::{Delivery, Subscribe};

/// Jobs that this node holds now, for `DequeOwner`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct PushSorted {
    /// The jobs, claimed by this node.
    pub jobs: Vec<ClaimedJob>,
    /// How they came here.
    pub source: Source,
}

/// Gives this number of capacity permits back to `DequeOwner`, unused.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ReleasePermits(pub usize);

/// Asks `DequeOwner` for capacity permits, where work is known to be; answered with their number, 0
/// when there are none.
#[derive(Message)]
#[rtype(result = "usize")]
pub struct AcquirePermits;

/// The same to claim jobs from the store.
#[derive(Message)]
#[rtype(result = "Room")]
pub struct AcquireToClaim {
    /// The priority of a job that waits in the store, where one is known to: one that is lower in the
    /// deque gives way to it.
    pub above: Option<i16>,
}

/// What `DequeOwner` has room for.
#[derive(Clone, Copy, Debug, Default)]
pub struct Room {
    /// Capacity permits that are acquired with this.
    pub permits: usize,
    /// The jobs that a claim may start as well. As many go back in [`PushSorted`], also where no job comes.
    pub starts: usize,
}

/// None of this node's jobs waits in the store, for `DequeOwner`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct SpillDrained {
    /// When that claim was asked for.
    pub asked_at: meshwork_protocol::time::Instant,
}

/// The number of queued jobs at or below which `DequeOwner` looks for more.
#[derive(Message)]
#[rtype(result = "()")]
pub struct LowWater(pub usize);

/// An executor has room, for `DequeOwner`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Credit {
    /// The number of jobs that it can take beyond what it was sent.
    pub more: usize,
    /// The jobs that have left it since it said so last.
    pub left: Vec<Arc<JobSpec>>,
    /// The kinds of job that it cannot begin now, if these have changed.
    pub held_up: Option<HeldUp>,
    /// The number of jobs that it will run soon.
    pub ahead: usize,
}

/// A thief's request, for `DequeOwner`.
#[derive(Message)]
#[rtype(result = "Offer")]
pub struct Surrender {
    /// The thief, in the generation that it greeted with.
    pub thief: Owner,
    /// The thief's number for the request.
    pub seq: u32,
    /// Most jobs to offer; 0 refuses the request without an error.
    pub max: usize,
    /// The thief's load.
    pub load: Load,
}

/// Which jobs of an offer a thief got, for `DequeOwner`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Settle {
    /// The thief, in the generation that it greeted with.
    pub thief: Owner,
    /// The offer's number.
    pub offer: u64,
    /// The jobs that are the thief's now.
    pub taken: Vec<JobId>,
}

/// The lease is lost: `DequeOwner` forgets every claim.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ClearDeque;

/// Asks `DequeOwner` which of these claims it does not know.
#[derive(Message)]
#[rtype(result = "Vec<Claim>")]
pub struct UnknownClaims(pub Vec<Claim>);

/// `DequeOwner` accepts and hands out nothing more; the answer is what is left, to be released.
#[derive(Message)]
#[rtype(result = "Vec<Claim>")]
pub struct CloseDeque;

/// The deque is low, for `Prefetcher`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Idle {
    /// At least one permit.
    pub room: Room,
    /// The number of jobs that will run here soon.
    pub ahead: usize,
}

/// Tenants and handlers that are at a limit on this node from now on, for `Prefetcher`: claims leave them out.
#[derive(Message)]
#[rtype(result = "()")]
pub struct LeaveOut(pub Arc<AtLimit>);

/// The store has nothing for these capacity permits: `Stealer` is to find work elsewhere.
#[derive(Message)]
#[rtype(result = "()")]
pub struct FindWork {
    /// Capacity permits that go with this, at least 1.
    pub permits: usize,
}

/// `Stealer` sends no more requests; what is in flight is followed to its end.
#[derive(Message)]
#[rtype(result = "()")]
pub struct CloseStealer;

/// `Stealer` asks nobody for jobs from now on, or does so again.
#[derive(Message)]
#[rtype(result = "()")]
pub struct PauseStealer(pub bool);

/// The lease is lost: what `Stealer` has in flight is not to be had.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ForgetSteals;

/// Jobs to run, each against one credit, for `TenantExecutor`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Run(pub Vec<NextJob>);

/// A job that an executor is to run.
pub struct NextJob {
    /// The job, and the claim to run it by.
    pub job: ClaimedJob,
    /// How long it was in the deque.
    pub waited: Duration,
    /// Whether it came from another node's deque.
    pub stolen: bool,
}

/// Begins handlers, for `TenantShard`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Begin(pub Vec<NewHandler>);

/// A handler to begin.
pub struct NewHandler {
    /// Names the job between executor and shard.
    pub serial: Serial,
    /// What the handler is told.
    pub attempt: Attempt,
    /// The generation that holds the claim: it is polled under no other.
    pub generation: Generation,
    /// Set by who takes it first: the shard, to begin it, or the executor, to recall it.
    pub is_taken: Arc<AtomicBool>,
    /// By which the executor drops the handler.
    pub registration: AbortRegistration,
    /// Dropped with the handler.
    pub alive: mpsc::Sender<()>,
}

/// What `TenantExecutor` waits for: answers of the store and of shards, in their order.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Answered(pub Vec<Input>);

/// `TenantExecutor` drops every handler: the claims that they run by hold no longer. Answered when the last
/// is dropped.
#[derive(Message)]
#[rtype(result = "()")]
pub struct CancelAll;

/// Somebody has cancelled the jobs of these claims, for `TenantExecutor`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct CancelClaims(pub Vec<Claim>);

/// Asks `ResultCollector` to cancel the jobs with these ids, wherever they are. Answered with those that have
/// ended by it, or whose handlers are told to end.
#[derive(Clone, Debug, Message)]
#[rtype(result = "StoreResult<Vec<JobId>>")]
pub struct CancelJobs(pub Vec<JobId>);

/// Answered by `TenantExecutor` when it has no job any more, in whatever stage.
#[derive(Message)]
#[rtype(result = "()")]
pub struct AwaitIdle;

/// Asks `ResultCollector` for the outcome of the job with this id. Answered when the job has ended,
/// wherever it ran.
#[derive(Clone, Copy, Debug, Message)]
#[rtype(result = "Result<Recorded, OutcomeError>")]
pub struct Await(pub JobId);

/// The same, for as long as this at most: `None` when the job has not ended by then.
#[derive(Clone, Copy, Debug, Message)]
#[rtype(result = "Result<Option<Recorded>, OutcomeError>")]
pub struct AwaitWithin(pub JobId, pub Duration);

/// Why nothing can be said of a job's outcome. The job itself is not touched by it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum OutcomeError {
    /// 131,072 callers wait for outcomes already. Ask again.
    #[error(
        "too many callers are waiting for job outcomes (the limit is {AWAITS_MAX}); try again \
         later"
    )]
    Busy,
    /// The store has no such job.
    #[error("the store has no job {0}")]
    NoSuchJob(JobId),
    /// The job has ended, and its outcome is not what this kind of job has, for this reason.
    #[error("the job's result cannot be deserialized as the output type of this job: {0}")]
    NotDecoded(String),
    /// The node has stopped. Another one can say.
    #[error("the node has stopped")]
    Stopped,
}

impl OutcomeError {
    /// Whether asking this node again later may help.
    pub fn is_retryable(&self) -> bool {
        matches!(self, Self::Busy)
    }
}

/// What a subscriber of the job events of a node gets. The snapshot is the node's counters: what
/// was missed is in them.
pub type JobDelivery = Delivery<JobEvent, MetricsSnapshot>;

/// Asks `ResultCollector` for the stream of its job events.
pub type SubscribeJobs = Subscribe<JobEvent, MetricsSnapshot>;

/// Something happened to jobs here, for `ResultCollector` and its subscribers.
#[derive(Clone, Debug, Message)]
#[rtype(result = "()")]
#[non_exhaustive]
pub enum JobEvent {
    /// An attempt begins: its start is committed.
    Started {
        /// The job.
        job: JobId,
        /// The attempt's number, from 1.
        attempt: u32,
        /// Whether it came from another node's deque.
        stolen: bool,
        /// How long it was in this node's deque.
        waited: Duration,
    },
    /// A handler has said how far it is, and the store has it. Told once a second at most.
    Progressed {
        /// The job.
        job: JobId,
        /// The last that it has said.
        progress: Progress,
    },
    /// An attempt has ended, and its end is committed.
    Ended {
        /// The job.
        job: JobId,
        /// The attempt's number, from 1.
        attempt: u32,
        /// Whether it came from another node's deque.
        stolen: bool,
        /// How long the handler ran.
        ran: Duration,
        /// The node that accepted the job.
        origin: NodeId,
        /// The job's outcome; `None` when it is to be tried again.
        recorded: Option<Recorded>,
        /// What failed, if anything did.
        error: Option<String>,
    },
    /// Jobs came from another node's deque.
    StolenIn {
        /// The node that held them.
        from: NodeId,
        /// Their number.
        jobs: usize,
    },
    /// A dead node's jobs are to be claimed again.
    Requeued {
        /// The dead node, in the generation that held them.
        from: Owner,
        /// Those that waited in its deque.
        buffered: Vec<JobId>,
        /// Those that it was running.
        interrupted: Vec<JobId>,
        /// Those that it was running, and that have no attempt left or have crashed once too often: they
        /// are dead.
        dead: Vec<JobId>,
    },
    /// Jobs of a handler wait, and no present node runs it. Told once, until it is [served](Self::Served).
    Unserved {
        /// The handler.
        handler: HandlerName,
        /// How many of its jobs wait.
        waiting: u64,
    },
    /// A node runs the handler again, or none of its jobs waits any more.
    Served {
        /// The handler.
        handler: HandlerName,
    },
}

/// Events of one turn, in their order, for `ResultCollector`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct JobEvents(pub Vec<JobEvent>);

/// Asks `DequeOwner` which handlers have waiting jobs and no present node that runs them.
#[derive(Clone, Copy, Debug, Message)]
#[rtype(result = "StoreResult<Vec<UnservedHandler>>")]
pub struct ReadUnserved;

/// Asks `DequeOwner` how many jobs of each tenant wait in the deque.
#[derive(Clone, Copy, Debug, Message)]
#[rtype(result = "Vec<(Tenant, usize)>")]
pub struct ReadDepths;
