//! The messages that the job actors exchange, and the public job events.
//!
//! They are defined here so that no two actors import each other.
//!
//! The capacity of the deque (the node's local run queue) is counted in permits, one per job. An
//! actor that looks for work acquires permits, and releases those that it did not use.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use actix::WeakRecipient;
use actix::prelude::*;
use futures_util::future::AbortRegistration;
use meshwork_protocol::id::{Generation, HandlerName, JobId, NodeId, Owner, Tenant};
use meshwork_protocol::job::{Claim, ClaimedJob, JobSpec, Recorded};
use meshwork_protocol::jobs::audit::Audit;
use meshwork_protocol::jobs::deque::Source;
use meshwork_protocol::jobs::executor::{Input, Receipt, Report, Serial};
use meshwork_protocol::jobs::nudge::Nudge;
use meshwork_protocol::jobs::tidings::Tidings;
use meshwork_protocol::limits::AWAITS_MAX;
use meshwork_protocol::load::Load;
use meshwork_protocol::obstacle::Exclusion;
use meshwork_protocol::progress::Progress;
use meshwork_protocol::store::{StoreResult, UnservedHandler};
use meshwork_protocol::survey::JobScope;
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

/// The number of queued jobs at or below which `DequeOwner` looks for more.
#[derive(Message)]
#[rtype(result = "()")]
pub struct LowWater(pub usize);

/// The executor's reports of one turn, for `DequeOwner`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Reports(pub Vec<Report>);

/// Asks `DequeOwner` whether it would accept a job, which a signal may start.
#[derive(Message)]
#[rtype(result = "Result<(), crate::request::enqueue::EnqueueError>")]
pub struct CheckJob(pub JobSpec);

/// Asks `DequeOwner` which jobs its claims skip, and why.
#[derive(Message)]
#[rtype(result = "Vec<Exclusion>")]
pub struct ReadExclusions;

/// Asks `DequeOwner` for which jobs this node is quarantined.
#[derive(Message)]
#[rtype(result = "Vec<JobScope>")]
pub struct ReadQuarantined;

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

/// An insert, a claim or a transfer has failed, or the store has reconnected. `LeaseKeeper` renews
/// the lease early, in case it is lost, and does not skip its next audit.
#[derive(Message)]
#[rtype(result = "()")]
pub struct RequestFailed;

/// Asks `DequeOwner` or `TenantExecutor` to compare the jobs that it holds with a listing.
#[derive(Message)]
#[rtype(result = "Audit")]
pub struct AuditClaims(pub Audit);

/// `DequeOwner` accepts and hands out nothing more; the answer is what is left, to be released.
#[derive(Message)]
#[rtype(result = "Vec<Claim>")]
pub struct CloseDeque;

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

/// The dispatcher's instructions of one turn, such as jobs to run, for `TenantExecutor`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Run(pub Vec<Input>);

/// The store's answer to completions, for `TenantExecutor`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Finished {
    /// The jobs.
    pub receipt: Receipt,
    /// Whether each completion was recorded.
    pub answer: StoreResult<Vec<bool>>,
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

/// A flow gives up its slot while it waits in memory, or needs one again. The answer is whether that has
/// happened.
#[derive(Message)]
#[rtype(result = "bool")]
pub struct ChangeSlot {
    pub(super) claim: Claim,
    pub(super) is_wanted: bool,
}

/// The slots of `TenantExecutor`. Its handlers find this among their shared values.
pub struct Slots(pub(super) WeakRecipient<ChangeSlot>);

impl Slots {
    /// Frees the slot of a running flow. Returns `false` if the flow may not stay in memory without it.
    pub async fn release(&self, claim: Claim) -> bool {
        self.change(ChangeSlot { claim, is_wanted: false }).await
    }

    /// Waits until that flow has a slot again. Returns `false` if the node no longer runs it.
    pub async fn acquire(&self, claim: Claim) -> bool {
        self.change(ChangeSlot { claim, is_wanted: true }).await
    }

    async fn change(&self, change: ChangeSlot) -> bool {
        let Some(executor) = self.0.upgrade() else { return false };
        executor.send(change).await.unwrap_or(false)
    }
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

/// The store does not have these claims for this node, so `TenantExecutor` cancels their handlers.
#[derive(Message)]
#[rtype(result = "()")]
pub struct DisownClaims(pub Vec<Claim>);

/// Asks `ResultCollector` to cancel the jobs with these ids, wherever they are. Answered with those that have
/// ended by it, or whose handlers are told to end.
#[derive(Clone, Debug, Message)]
#[rtype(result = "StoreResult<Vec<JobId>>")]
pub struct CancelJobs(pub Vec<JobId>);

/// Answered by `TenantExecutor` when it has no job any more, in whatever stage.
#[derive(Message)]
#[rtype(result = "()")]
pub struct AwaitIdle;

/// Makes `TenantExecutor` stop or resume starting jobs. The reply is `true` while handlers are running.
#[derive(Message)]
#[rtype(result = "bool")]
pub struct PauseStarts(pub bool);

/// A message that waits for the outcome of the job with the given id.
///
/// Send it to the recipient at `Mesh::outcomes`. The reply arrives when the job has finished, on
/// whichever node it ran.
///
/// # Examples
///
/// ```
/// # use meshwork_actors::jobs::messages::Await;
/// # use meshwork_actors::protocol::id::JobId;
/// # async fn example(outcomes: actix::Recipient<Await>, id: JobId) {
/// match outcomes.send(Await(id)).await {
///     Ok(Ok(outcome)) => println!("the job finished: {outcome:?}"),
///     Ok(Err(error)) => println!("no outcome: {error}"),
///     Err(_) => println!("the node has stopped"),
/// }
/// # }
/// ```
#[derive(Clone, Copy, Debug, Message)]
#[rtype(result = "Result<Recorded, OutcomeError>")]
pub struct Await(pub JobId);

/// Like [`Await`], with a timeout. The reply is `None` if the job has not finished in time.
#[derive(Clone, Copy, Debug, Message)]
#[rtype(result = "Result<Option<Recorded>, OutcomeError>")]
pub struct AwaitWithin(pub JobId, pub Duration);

/// The error returned when a job's outcome cannot be obtained. The job itself is not affected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum OutcomeError {
    /// This node already has the maximum of 131,072 callers waiting for outcomes. Try again later.
    #[error(
        "too many callers are waiting for job outcomes (the limit is {AWAITS_MAX}); try again \
         later"
    )]
    Busy,
    /// The store has no job with this id.
    #[error("the store has no job {0}")]
    NoSuchJob(JobId),
    /// The job has finished, but its result cannot be deserialized as the job type's output.
    /// Contains the reason.
    #[error("the job's result cannot be deserialized as the output type of this job: {0}")]
    NotDecoded(String),
    /// The node has stopped, or the client is closed. Request the outcome from another one.
    #[error("the node has stopped")]
    Stopped,
    /// The caller is the handler of a durable actor.
    #[error(
        "a durable actor cannot await a job, which might be waiting for the actor; use \
         DurableContext::send, and let the receiver send a message back"
    )]
    InActor,
    /// The item at this offset of the job's output cannot be deserialized, for this reason.
    #[error(
        "item {0} of the job's output cannot be deserialized; read it as the type that the handler emits: {1}"
    )]
    ItemNotDecoded(u64, String),
}

impl OutcomeError {
    /// Returns `true` if the same request to this node may succeed later.
    pub fn is_retryable(&self) -> bool {
        matches!(self, Self::Busy)
    }
}

/// An item in a node's stream of job events.
///
/// The stream starts with a snapshot of the node's counters. A subscriber that misses events
/// receives a new snapshot, whose counters include the missed events.
pub type JobDelivery = Delivery<JobEvent, MetricsSnapshot>;

/// A message that subscribes to a node's [`JobEvent`]s.
pub type SubscribeJobs = Subscribe<JobEvent, MetricsSnapshot>;

/// An event in the life of a job on this node. Subscribe with `Mesh::job_events`.
#[derive(Clone, Debug, Message)]
#[rtype(result = "()")]
#[non_exhaustive]
pub enum JobEvent {
    /// An attempt has started, and the start is committed to the store.
    Started {
        /// The id of the job.
        job: JobId,
        /// The attempt number, starting at 1.
        attempt: u32,
        /// Whether this node stole the job from another node.
        stolen: bool,
        /// How long the job was in this node's local queue.
        waited: Duration,
    },
    /// A handler has reported progress, and the report is stored. Sent at most once per second.
    Progressed {
        /// The id of the job.
        job: JobId,
        /// The handler's latest progress report.
        progress: Progress,
    },
    /// An attempt has finished, and its result is committed to the store.
    Ended {
        /// The id of the job.
        job: JobId,
        /// The attempt number, starting at 1.
        attempt: u32,
        /// Whether this node stole the job from another node.
        stolen: bool,
        /// How long the handler ran.
        ran: Duration,
        /// The node that accepted the job.
        origin: NodeId,
        /// The job's final outcome, or `None` if the job will run again.
        recorded: Option<Recorded>,
        /// The error message, if the attempt failed.
        error: Option<String>,
    },
    /// This node stole jobs from another node.
    StolenIn {
        /// The node that the jobs were stolen from.
        from: NodeId,
        /// The number of jobs stolen.
        jobs: usize,
    },
    /// The jobs of a dead node were released, so that they can be claimed again.
    Requeued {
        /// The name and generation of the dead node that held the jobs.
        from: Owner,
        /// The jobs that were in the dead node's local queue.
        buffered: Vec<JobId>,
        /// The jobs that the dead node was running, and that will run again.
        interrupted: Vec<JobId>,
        /// The jobs that the dead node was running and that will not run again, because they have
        /// no attempts left or have been interrupted too many times.
        dead: Vec<JobId>,
    },
    /// Jobs are queued for a handler that no live node has registered.
    ///
    /// The event is sent once. It is sent again for the same handler only after a
    /// [`Served`](Self::Served) event for that handler.
    Unserved {
        /// The name of the handler.
        handler: HandlerName,
        /// The number of jobs waiting for the handler.
        waiting: u64,
    },
    /// A handler that was reported as `Unserved` is no longer a problem: a live node has registered
    /// it, or no jobs are queued for it any more.
    Served {
        /// The name of the handler.
        handler: HandlerName,
    },
    /// This node has stopped taking some jobs, because they fail here but succeed on its peers.
    ///
    /// The node still runs one such job now and then, and sends
    /// [`QuarantineEnded`](Self::QuarantineEnded) once it takes them again.
    Quarantined {
        /// The jobs that this node leaves to its peers.
        scope: JobScope,
    },
    /// This node takes the jobs of an earlier [`Quarantined`](Self::Quarantined) event again: they
    /// succeed here, they fail on the peers too, or no peer can run them.
    QuarantineEnded {
        /// The jobs that this node takes again.
        scope: JobScope,
    },
}

/// Events of one turn, in their order, for `ResultCollector`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct JobEvents(pub Vec<JobEvent>);

/// The events of actors' messages, for `ResultCollector`. Each says whether a caller may await it there.
#[derive(Message)]
#[rtype(result = "()")]
pub struct MessageEvents(pub Vec<(JobEvent, bool)>);

/// Asks `DequeOwner` to nudge nodes, which may include its own.
#[derive(Message)]
#[rtype(result = "()")]
pub struct NudgeNodes(pub Vec<(NodeId, Nudge)>);

/// Asks `DequeOwner` to reject messages to the actors of exactly these tenants, which wait so long.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ShedMessages(pub BTreeMap<Tenant, Duration>);

/// Asks `DequeOwner` which handlers have waiting jobs and no present node that runs them.
#[derive(Clone, Copy, Debug, Message)]
#[rtype(result = "StoreResult<Vec<UnservedHandler>>")]
pub struct ReadUnserved;

/// Asks `DequeOwner` how many jobs of each tenant wait in the deque.
#[derive(Clone, Copy, Debug, Message)]
#[rtype(result = "Vec<(Tenant, usize)>")]
pub struct ReadDepths;

/// What `DequeOwner` has learnt in one dispatch, for `ActorHost`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct News(pub Vec<Tidings>);
