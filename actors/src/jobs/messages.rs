//! The messages that the job actors exchange, and the public job events.
//!
//! They are defined here so that no two actors import each other.
//!
//! The capacity of the deque (the node's local run queue) is counted in units of space, one per
//! job. An actor that looks for work reserves space, and releases any that it did not use.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use actix::WeakRecipient;
use actix::prelude::*;
use futures_util::future::AbortRegistration;
use meshwork_protocol::dispatch::audit::Audit;
use meshwork_protocol::dispatch::bounds::AWAITS_MAX;
use meshwork_protocol::dispatch::deque::JobSource;
use meshwork_protocol::dispatch::executor::{ExecutorReport, FinishReceipt, Input, Serial};
use meshwork_protocol::dispatch::host_event::HostEvent;
use meshwork_protocol::fair::StoredWeights;
use meshwork_protocol::id::{Generation, HandlerName, JobId, NodeId, Owner, Tenant};
use meshwork_protocol::job::encoding::phrases::AS_OUTPUT_TYPE;
use meshwork_protocol::job::obstacle::Exclusion;
use meshwork_protocol::job::progress::Progress;
use meshwork_protocol::job::{Claim, ClaimedJob, JobSpec, Recorded};
use meshwork_protocol::member::load::Load;
use meshwork_protocol::store::{StoreResult, UnservedHandler};
use meshwork_protocol::wire::nudge::Nudge;
use meshwork_protocol::wire::stream::Offer;
use meshwork_protocol::wire::survey::JobScope;
use tokio::sync::mpsc;

use crate::jobs::runner::Attempt;
use crate::runtime::metrics::MetricsSnapshot;
use crate::runtime::subscribers::{Delivery, Subscribe};

/// Passes newly claimed jobs to `DequeOwner`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct PushSorted {
    /// The jobs, claimed by this node.
    pub jobs: Vec<ClaimedJob>,
    /// How this node obtained the jobs.
    pub source: JobSource,
}

/// Returns this many unused units of deque space to `DequeOwner`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ReleasePermits(pub usize);

/// Reserves deque space from `DequeOwner`, in order to steal from a peer that is known to have
/// work. The reply is the number of units reserved, which may be 0.
#[derive(Message)]
#[rtype(result = "usize")]
pub struct AcquirePermits;

/// The number of queued jobs at or below which `DequeOwner` looks for more.
#[derive(Message)]
#[rtype(result = "()")]
pub struct LowWater(pub usize);

/// The executor's reports from one time slice, for `DequeOwner`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Reports(pub Vec<ExecutorReport>);

/// Asks `DequeOwner` whether it would accept a job. Used for a signal that may have to start its
/// job.
#[derive(Message)]
#[rtype(result = "Result<(), crate::request::enqueue::EnqueueError>")]
pub struct CheckJob(pub JobSpec);

/// Asks `DequeOwner` which jobs it skips when it claims from the store, and why.
#[derive(Message)]
#[rtype(result = "Vec<Exclusion>")]
pub struct ReadExclusions;

/// Asks `DequeOwner` which jobs this node has stopped taking because of a quarantine.
#[derive(Message)]
#[rtype(result = "Vec<JobScope>")]
pub struct ReadQuarantined;

/// Asks `DequeOwner` to offer jobs to a thief.
#[derive(Message)]
#[rtype(result = "Offer")]
pub struct Surrender {
    /// The thief, with the generation from its handshake.
    pub thief: Owner,
    /// The thief's sequence number for the request.
    pub seq: u32,
    /// The maximum number of jobs to offer. 0 refuses the request without an error.
    pub max: usize,
    /// The thief's load.
    pub load: Load,
}

/// Reports to `DequeOwner` which jobs of an offer the thief took.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Settle {
    /// The thief, with the generation from its handshake.
    pub thief: Owner,
    /// The offer's number.
    pub offer: u64,
    /// The jobs that the thief now owns.
    pub taken: Vec<JobId>,
}

/// The lease is lost: `DequeOwner` forgets every claim.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ClearDeque;

/// The stored weights of tenants have changed.
#[derive(Message)]
#[rtype(result = "()")]
pub struct WeightsChanged(pub StoredWeights);

/// An insert, a claim or a transfer has failed, or the store has reconnected. The lease may have
/// been lost, so `LeaseKeeper` renews it early and does not skip the next audit.
#[derive(Message)]
#[rtype(result = "()")]
pub struct RequestFailed;

/// Asks `DequeOwner` or `TenantExecutor` to compare the jobs that it holds with the store's list of
/// this node's claims.
#[derive(Message)]
#[rtype(result = "Audit")]
pub struct AuditClaims(pub Audit);

/// Makes `DequeOwner` stop accepting and dispatching jobs. The reply lists the remaining claims,
/// which the caller must release.
#[derive(Message)]
#[rtype(result = "Vec<Claim>")]
pub struct CloseDeque;

/// Asks `Stealer` to fill deque space for which the store had no jobs.
#[derive(Message)]
#[rtype(result = "()")]
pub struct FindWork {
    /// The units of deque space reserved for the stealer. At least 1.
    pub space: usize,
}

/// Makes `Stealer` stop sending requests. Steals in flight still complete.
#[derive(Message)]
#[rtype(result = "()")]
pub struct CloseStealer;

/// Pauses (`true`) or resumes (`false`) `Stealer`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct PauseStealer(pub bool);

/// Makes `Stealer` abandon its steals in flight, because the lease is lost.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ForgetSteals;

/// A batch of the dispatcher's instructions, such as jobs to run, for `TenantExecutor`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Run(pub Vec<Input>);

/// Passes `TenantExecutor` the store's answer to a request that recorded completed attempts.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Finished {
    /// Identifies the completed jobs.
    pub receipt: FinishReceipt,
    /// Whether each completion was recorded.
    pub answer: StoreResult<Vec<bool>>,
}

/// Asks `TenantShard` to start handlers.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Begin(pub Vec<NewHandler>);

/// A handler to start.
pub struct NewHandler {
    /// Identifies the job in messages between the executor and the shard.
    pub serial: Serial,
    /// The attempt that is passed to the handler.
    pub attempt: Attempt,
    /// The generation that holds the claim. The handler is polled only under this generation's
    /// lease.
    pub generation: Generation,
    /// The shard sets this flag to start the handler, and the executor sets it to withdraw the
    /// handler. The first to set it wins.
    pub is_taken: Arc<AtomicBool>,
    /// Lets the executor abort the handler.
    pub registration: AbortRegistration,
    /// A token that is dropped with the handler, so that the executor can wait until the handler is
    /// gone.
    pub alive: mpsc::Sender<()>,
}

/// Releases a flow's slot while the flow waits in memory, or reacquires it. The reply is `true` on
/// success.
#[derive(Message)]
#[rtype(result = "bool")]
pub struct ChangeSlot {
    pub(super) claim: Claim,
    pub(super) is_wanted: bool,
}

/// A handle to the slots of `TenantExecutor`. Handlers get it from their extensions.
pub struct SlotsHandle(pub(super) WeakRecipient<ChangeSlot>);

impl SlotsHandle {
    /// Frees the slot of a running flow. Returns `false` if the flow is not allowed to stay in
    /// memory without a slot.
    pub async fn release(&self, claim: Claim) -> bool {
        self.change(ChangeSlot { claim, is_wanted: false }).await
    }

    /// Waits until the flow has a slot again. Returns `false` if the node no longer runs the flow.
    pub async fn acquire(&self, claim: Claim) -> bool {
        self.change(ChangeSlot { claim, is_wanted: true }).await
    }

    async fn change(&self, change: ChangeSlot) -> bool {
        let Some(executor) = self.0.upgrade() else { return false };
        executor.send(change).await.unwrap_or(false)
    }
}

/// Reports the blocking handlers that outlive their attempts to `TenantExecutor`. Handlers get it from
/// their extensions.
pub struct ThreadsHandle(pub(super) WeakRecipient<Answered>);

impl ThreadsHandle {
    /// Reports that nothing awaits the handler of `claim` any more, or that it has finally returned.
    pub fn abandoned(&self, claim: Claim, is_running: bool) {
        if let Some(executor) = self.0.upgrade() {
            executor.do_send(Answered(vec![Input::Abandoned { claim, is_running }]));
        }
    }
}

/// Replies from the store and the shards, in order, for `TenantExecutor`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Answered(pub Vec<Input>);

/// Makes `TenantExecutor` drop every handler, because their claims are no longer valid. The reply
/// is sent when the last handler has been dropped.
#[derive(Message)]
#[rtype(result = "()")]
pub struct CancelAll;

/// Notifies `TenantExecutor` that the jobs of these claims were cancelled.
#[derive(Message)]
#[rtype(result = "()")]
pub struct CancelClaims(pub Vec<Claim>);

/// Makes `TenantExecutor` cancel the handlers of these claims, because the store does not list the
/// claims as this node's.
#[derive(Message)]
#[rtype(result = "()")]
pub struct DisownClaims(pub Vec<Claim>);

/// Asks `ResultCollector` to cancel these jobs, on whichever node they are. The reply lists the
/// jobs that were cancelled or whose handlers are being asked to stop.
#[derive(Clone, Debug, Message)]
#[rtype(result = "StoreResult<Vec<JobId>>")]
pub struct CancelJobs(pub Vec<JobId>);

/// Waits until `TenantExecutor` holds no job in any phase.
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
    #[error("the job's result cannot be deserialized {AS_OUTPUT_TYPE}{0}")]
    NotDecoded(String),
    /// The node has stopped, or the client is closed. Request the outcome from another node or
    /// client.
    #[error("the node has stopped")]
    Stopped,
    /// The caller is the handler of a durable actor, which is not allowed to await a job.
    #[error(
        "a durable actor cannot await a job, which might be waiting for the actor; use \
         DurableContext::send, and let the receiver send a message back"
    )]
    InActor,
    /// An item of the job's output cannot be deserialized. Contains the item's offset and the
    /// reason.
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
    ///
    /// If the attempt's thread is blocked before the handler is called, the attempt can move to
    /// another node. That node then reports the start again.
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
    /// The node still runs one such job now and then as a probe. It sends
    /// [`QuarantineEnded`](Self::QuarantineEnded) when it takes these jobs normally again.
    Quarantined {
        /// The jobs that this node leaves to its peers.
        scope: JobScope,
    },
    /// This node has resumed taking the jobs of an earlier [`Quarantined`](Self::Quarantined)
    /// event. That happens if the jobs succeed here, if they fail on the peers too, or if no peer
    /// can run them.
    QuarantineEnded {
        /// The jobs that this node takes again.
        scope: JobScope,
    },
}

/// The events from one time slice, in order, for `ResultCollector`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct JobEvents(pub Vec<JobEvent>);

/// Events about durable actors' messages, for `ResultCollector`. The flag is set if a caller may be
/// awaiting the message through the collector.
#[derive(Message)]
#[rtype(result = "()")]
pub struct MessageEvents(pub Vec<(JobEvent, bool)>);

/// Asks `DequeOwner` to nudge the listed nodes, which may include this node.
#[derive(Message)]
#[rtype(result = "()")]
pub struct NudgeNodes(pub Vec<(NodeId, Nudge)>);

/// Replaces the set of tenants whose actor messages `DequeOwner` rejects. Each value is the
/// tenant's current queueing delay.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ShedMessages(pub BTreeMap<Tenant, Duration>);

/// Asks `DequeOwner` which handlers are unserved: they have waiting jobs, but no live node runs
/// them.
#[derive(Clone, Copy, Debug, Message)]
#[rtype(result = "StoreResult<Vec<UnservedHandler>>")]
pub struct ReadUnserved;

/// Asks `DequeOwner` how many jobs of each tenant wait in the deque.
#[derive(Clone, Copy, Debug, Message)]
#[rtype(result = "Vec<(Tenant, usize)>")]
pub struct ReadDepths;

/// The events from one dispatch of `DequeOwner`, for `ActorHost`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct HostEvents(pub Vec<HostEvent>);
