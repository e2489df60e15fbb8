//! The requests that nodes send to a store, and their responses. They are the same for every
//! database backend.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::fair::ClaimFilter;
use crate::handlers::{HandlerSet, HandlersDigest};
use crate::id::{FencingToken, Generation, HandlerName, JobId, NodeId, Owner, StoreId, Tenant};
use crate::job::{Claim, ClaimedJob, Disposition, JobSpec, JobState, Recorded};
use crate::progress::Progress;
use crate::store::rules::{LeaseEnd, Orphaned};

/// A request to a store. The store replies with a [`StoreResult`](super::StoreResult) of the
/// response.
pub trait Request: Send + 'static {
    /// The response to a successful request.
    type Response: Send + 'static;
}

/// A job to insert.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewJob {
    /// The job.
    pub spec: Arc<JobSpec>,
    /// The preferred node: the owner of the job's key, or the node that accepted the job.
    pub affinity: NodeId,
    /// Whether to insert the job already claimed by the inserting owner (token 1, attempt 1).
    /// Ignored if the job is not due, waits for its serial key or for prerequisites, or is not
    /// [admitted](super::gates::admit_insert) by a mesh-wide limit.
    pub claim: bool,
    /// Whether to also start the job if it is claimed, so that its handler can run right after the
    /// commit. Ignored for a timer, and if the job's [terms](crate::job::Terms::may_start_at_once)
    /// do not allow it.
    pub start: bool,
}

impl NewJob {
    /// Returns `true` if `node` inserts the job as its own claim, and none of its options can delay it or
    /// involve another job.
    pub fn is_immediate(&self, node: &NodeId) -> bool {
        let terms = &self.spec.terms;
        self.claim
            && self.affinity == *node
            && self.spec.due == crate::job::Due::AtOnce
            && terms.may_start_at_once()
            && !(terms.is_exclusive() || terms.limit.is_some() || terms.inherits.any())
    }
}

/// Inserts jobs atomically.
///
/// A job is skipped if its id exists, or if another job holds its
/// [unique key](crate::job::Terms::unique). If two jobs race for a key, or share it in one request,
/// the first wins.
///
/// A job that waits for its [serial key](crate::job::Terms::serial) or for
/// [prerequisites](super::prerequisites) is inserted as scheduled and unclaimed. Once the jobs
/// ahead of it have finished, it is due at its own due time. If a required prerequisite has already
/// failed, the job is cancelled at once.
///
/// Fails with [`LeaseLost`](super::StoreError::LeaseLost) and inserts nothing if any job is to be
/// claimed and the owner's lease is gone. Inserting unclaimed jobs needs no lease.
#[derive(Clone, Debug)]
pub struct Insert {
    /// The node that accepts the jobs.
    pub owner: Owner,
    /// The jobs.
    pub jobs: Vec<NewJob>,
}

impl Insert {
    /// Returns the request by which a store inserts jobs itself, as a process without a lease would.
    pub fn by_store(jobs: Vec<NewJob>) -> Self {
        let node = NodeId::new("(store)").expect("visible text");
        Self { owner: Owner { node, generation: Generation(0) }, jobs }
    }

    /// Returns `true` if no job has a unique key, a debounce key or prerequisites. If any job is
    /// claimed, no job may inherit options either. Such an insert depends on no other job's row, so
    /// a store can lock limits before it writes.
    pub fn is_plain(&self) -> bool {
        let claims = self.jobs.iter().any(|job| job.claim);
        self.jobs.iter().map(|job| &job.spec.terms).all(|it| {
            let is_alone = it.unique.is_none() && it.debounce.is_none() && it.after.is_none();
            is_alone && !(claims && it.inherits.any())
        })
    }

    /// Iterates over the jobs that the insert has started under a limit, given its `outcomes`.
    pub fn gated_starts(&self, outcomes: &[Inserted]) -> impl Iterator<Item = JobId> {
        let has_started = |it: &Inserted| matches!(it, Inserted::Gated { is_started: true, .. });
        let jobs = self.jobs.iter().zip(outcomes);
        jobs.filter(move |(_, outcome)| has_started(outcome)).map(|(job, _)| job.spec.id)
    }
}

impl Request for Insert {
    /// One outcome per job, in request order.
    type Response = Vec<Inserted>;
}

/// The outcome of an [`Insert`] for one job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Inserted {
    /// The job was stored without an owner: queued, scheduled, or cancelled because of a
    /// prerequisite.
    Unclaimed,
    /// The job was stored, and claimed by the inserting owner with this token for attempt 1.
    Claimed(FencingToken),
    /// The job was stored, claimed and started. Its first attempt counts, as after a [`Start`].
    Started(FencingToken),
    /// The job was claimed or started with a [spare](crate::job::Permit::Spare) permit of its
    /// mesh-wide limits.
    Gated {
        /// The token of the claim.
        token: FencingToken,
        /// Whether the job was started.
        is_started: bool,
    },
    /// The job's id already exists. Nothing was written.
    Duplicate,
    /// The given unfinished job has the same handler, tenant and unique key. Nothing was written.
    Another(JobId),
}

impl Inserted {
    /// Returns the outcome of a job that was inserted as claimed.
    pub fn held(token: FencingToken, is_started: bool, is_gated: bool) -> Self {
        match (is_gated, is_started) {
            (true, _) => Self::Gated { token, is_started },
            (false, true) => Self::Started(token),
            (false, false) => Self::Claimed(token),
        }
    }

    /// Returns the token of a job that was inserted as claimed, and whether the job has started.
    pub fn claim(self) -> Option<(FencingToken, bool)> {
        match self {
            Self::Claimed(token) => Some((token, false)),
            Self::Started(token) => Some((token, true)),
            Self::Gated { token, is_started } => Some((token, is_started)),
            Self::Unclaimed | Self::Duplicate | Self::Another(_) => None,
        }
    }
}

/// Claims due jobs of the handlers that the owner has registered.
///
/// Like [`Renew`], the request first cancels all [expired](crate::job::Terms::expires) jobs, even
/// claimed ones. It also queues these handlers' scheduled and failed jobs that have become due.
///
/// The highest priority goes first. Within a priority, tenants are served round-robin. Within a
/// tenant, jobs with affinity to the owner go first, then the rest, each by due time. Jobs blocked
/// by a [mesh-wide limit](super::gates) are skipped.
///
/// Jobs of other handlers or of [paused](super::SetPaused) queues add no cost, however many there
/// are. An excluded tenant costs one lookup per priority and handler.
///
/// Fails with [`LeaseLost`](super::StoreError::LeaseLost) if the owner's lease is gone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimDue {
    /// The claiming node.
    pub owner: Owner,
    /// The maximum number of jobs to claim, capped at [`CLAIM_MAX`](super::limits::CLAIM_MAX).
    pub max: usize,
    /// How many of the first claimed jobs to also start, as by a [`Start`]. Jobs that
    /// [may not start](ClaimFilter::may_start) are only claimed. The response marks the started jobs.
    pub start: usize,
    /// The jobs to exclude.
    pub except: Arc<ClaimFilter>,
}

impl Request for ClaimDue {
    type Response = Vec<ClaimedJob>;
}

/// Moves each validly claimed, unexpired job to the running state, and counts an attempt. If a
/// job's [queue is paused](super::SetPaused), the job is requeued instead, and no attempt is
/// counted.
///
/// Fails with [`LeaseLost`](super::StoreError::LeaseLost) if the owner's lease is gone.
#[derive(Clone, Debug)]
pub struct Start {
    /// The node that runs the jobs.
    pub owner: Owner,
    /// The claims.
    pub claims: Vec<Claim>,
}

impl Request for Start {
    /// For each claim, in order, whether its job may run.
    type Response = Vec<bool>;
}

/// Undoes the owner's starts of jobs whose handlers never ran, and requeues the jobs. The attempt
/// does not count, its rate tokens are refunded, and the job may expire again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unstart {
    /// The node that started the jobs.
    pub owner: Owner,
    /// The claims under which the jobs were started.
    pub claims: Vec<Claim>,
    /// A lower bound on how long the jobs had been due when they started, or `None` if no limit
    /// applied to them. The store uses it to compute how long their rate tokens were held.
    pub due_for: Option<Duration>,
}

impl Request for Unstart {
    /// The number of starts that were undone.
    type Response = usize;
}

/// A finished attempt and the claim under which it ran.
#[derive(Clone, Debug)]
pub struct FinishedAttempt {
    /// The claim.
    pub claim: Claim,
    /// The attempt's effect on the job.
    pub disposition: Disposition,
}

/// An attempt's timing and log, as observed by its node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AttemptDetails {
    /// The time from the start in the store until the handler began.
    pub ahead_ms: u32,
    /// How long the handler ran.
    pub ran_ms: u32,
    /// The events of a failed attempt, as a JSON array.
    pub log: Option<Arc<str>>,
}

impl AttemptDetails {
    /// Converts a duration to milliseconds, saturating at about 24 days, the most that stores keep.
    pub fn millis(time: Duration) -> u32 {
        i32::try_from(time.as_millis()).unwrap_or(i32::MAX).cast_unsigned()
    }
}

/// Records finished attempts. The fencing tokens are checked, but no live lease is needed.
#[derive(Clone, Debug)]
pub struct Finish {
    /// The finished attempts.
    pub ended: Vec<FinishedAttempt>,
    /// New affinities for some of these jobs, so that another node runs their retry.
    pub reassigned: Vec<(Claim, NodeId)>,
    /// The timing and log of each entry of `ended`, in the same order. Empty if unknown.
    pub runs: Vec<AttemptDetails>,
}

impl Finish {
    /// Creates a request that changes no affinity.
    pub fn new(ended: Vec<FinishedAttempt>) -> Self {
        Self { ended, reassigned: Vec::new(), runs: Vec::new() }
    }
}

impl Request for Finish {
    /// Whether each attempt was recorded, in request order.
    type Response = Vec<bool>;
}

/// Records the progress of jobs that are running under these claims, and ignores other claims. The
/// latest report wins. No live lease is needed.
#[derive(Clone, Debug)]
pub struct NoteProgress {
    /// Each claim with the progress that its handler has reported.
    pub progress: Vec<(Claim, Progress)>,
}

impl Request for NoteProgress {
    /// The number of jobs whose progress was recorded.
    type Response = usize;
}

/// Moves unstarted claims from a victim to a thief, and increments their tokens.
///
/// Fails with [`LeaseLost`](super::StoreError::LeaseLost) if the thief's lease is gone. If the
/// victim was reaped, no claim is moved.
#[derive(Clone, Debug)]
pub struct Transfer {
    /// The victim.
    pub from: Owner,
    /// The thief.
    pub to: Owner,
    /// The claims as offered.
    pub claims: Vec<Claim>,
    /// The jobs whose full records the response should include.
    pub fetch: Vec<JobId>,
}

impl Request for Transfer {
    /// The claims that were moved, in the order of the request.
    type Response = Vec<Transferred>;
}

/// A claim that the store moved to a thief.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transferred {
    /// The job, with the token that the thief now holds.
    pub claim: Claim,
    /// The full job, if it was listed in `fetch`.
    pub job: Option<ClaimedJob>,
}

/// Recovers a victim's offered jobs. Increments the token of each claim that the victim still holds
/// unstarted.
///
/// Fails with [`LeaseLost`](super::StoreError::LeaseLost) if the owner's lease is gone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Retake {
    /// The victim.
    pub owner: Owner,
    /// The claims as offered.
    pub claims: Vec<Claim>,
}

impl Request for Retake {
    /// The recovered claims, with their new tokens.
    type Response = Vec<Claim>;
}

/// Releases unstarted claims, and queues their jobs for any node. A node also sends this for the
/// claims of a member that gossip has declared dead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Release {
    /// The node that holds the claims.
    pub owner: Owner,
    /// The claims.
    pub claims: Vec<Claim>,
}

impl Request for Release {
    /// The number of released claims.
    type Response = usize;
}

/// Registers generation `max(previous + 1, at_least)` of a node, with a new lease. If the previous
/// generation was not reaped, this reaps it and requeues its jobs, so the caller must have verified
/// that it is dead.
///
/// Fails with [`Taken`](super::StoreError::Taken) if `over` is not the newest stored generation, or
/// with [`Unusable`](super::StoreError::Unusable) if no greater generation can be stored.
#[derive(Clone, Debug)]
pub struct Register {
    /// The node.
    pub node: NodeId,
    /// The lowest generation to allocate.
    pub at_least: Generation,
    /// The node's gossip address, for peers that discover it through the store.
    pub gossip: Option<SocketAddr>,
    /// The expected newest generation in the store, or 0 to expect none. `None` skips the check.
    pub over: Option<Generation>,
    /// Whether the previous generation's process is known to have exited, so that its jobs are
    /// charged a crash.
    pub ended: bool,
    /// Identifies the registering process to other processes on the same machine.
    pub process: Option<String>,
    /// The number of handlers that the node runs at once. If the lease ends, only the first `slots`
    /// running jobs count as having run. The others were started ahead, and are charged no crash
    /// and no attempt.
    pub slots: u32,
    /// The handlers whose jobs the node can claim. The set is stored under its digest, for other
    /// nodes to read.
    pub handlers: HandlerSet,
    /// The term of the lease, which other nodes wait out even if their own is shorter.
    pub term: Option<Duration>,
}

impl Request for Register {
    type Response = Registered;
}

/// The store's reply when a node registers: the node's new generation, and what happened to the
/// jobs that it held before.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registered {
    /// The generation number that the store assigned to this run of the node.
    pub generation: Generation,
    /// The jobs that earlier runs of the node still held, and that were requeued.
    pub requeued: Vec<JobId>,
    /// How many of the requeued jobs had started running. They come last in `requeued`.
    pub begun: usize,
    /// The jobs that earlier runs of the node had started, and that are now dead because they have
    /// no attempts left or were interrupted too many times.
    pub dead: Vec<JobId>,
}

/// Returns the store's id. A node sends this before it registers. The first request records its
/// mesh's name, which binds the store to that mesh.
///
/// Fails with [`OtherMesh`](super::StoreError::OtherMesh) if the store belongs to another mesh.
#[derive(Clone, Debug)]
pub struct Identify {
    /// The name of the caller's mesh.
    pub mesh: String,
}

impl Request for Identify {
    type Response = StoreId;
}

/// Reads the lease of a node's newest generation. This precedes registering a new generation.
#[derive(Clone, Debug)]
pub struct LeaseOf {
    /// The node.
    pub node: NodeId,
}

impl Request for LeaseOf {
    type Response = Option<LeaseRow>;
}

/// Renews a lease by incrementing its renewal counter, and cancels expired jobs. Every response
/// lists the node's cancelled jobs that are still running.
///
/// Fails with [`LeaseLost`](super::StoreError::LeaseLost) if the lease was reaped.
#[derive(Clone, Debug)]
pub struct Renew {
    /// The owner of the lease.
    pub owner: Owner,
}

impl Request for Renew {
    type Response = Renewal;
}

/// The store's reply to a [`Renew`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Renewal {
    /// The claims of the running jobs that have been cancelled, in no order.
    pub cancelled: Vec<Claim>,
    /// Whether [`RequestDrain`](super::RequestDrain) has marked the lease.
    pub is_drain_requested: bool,
}

/// Lists all leases that are not reaped, sorted by node.
#[derive(Clone, Debug)]
pub struct Leases;

impl Request for Leases {
    type Response = Vec<LeaseRow>;
}

/// One generation's lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseRow {
    /// The node and its generation.
    pub owner: Owner,
    /// A counter that increases with each renewal.
    pub renewals: u64,
    /// Whether the lease was reaped or retired.
    pub reaped: bool,
    /// The node's gossip address.
    pub gossip: Option<SocketAddr>,
    /// Identifies the node's process to other processes on the same machine.
    pub process: Option<String>,
    /// The digest of the node's handlers and queues.
    pub handlers: HandlersDigest,
    /// The lease term. For a node of version 0.1.2, it is unknown until the node has reported.
    pub term: Option<Duration>,
}

/// Reaps a lease that has stopped being renewed, if its counter still equals `renewals`. The same
/// transaction requeues all of its jobs and increments their tokens.
#[derive(Clone, Debug)]
pub struct Reap {
    /// The owner of the lease.
    pub owner: Owner,
    /// The renewal counter that the caller observed.
    pub renewals: u64,
    /// Whether the node's process is known to have exited. If so, this counts as a crash rather
    /// than a lease expiry.
    pub ended: bool,
}

impl Request for Reap {
    /// `None` if the lease was renewed or has ended since the caller observed it.
    type Response = Option<Reaped>;
}

/// The jobs of an ended lease, grouped by outcome.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reaped {
    /// Jobs whose handlers had not run, because they were in the deque or were started ahead.
    pub buffered: Vec<JobId>,
    /// Jobs whose handlers were running. They are requeued, immediately or after a backoff.
    pub interrupted: Vec<JobId>,
    /// Jobs that are now dead, because they have used up their attempts or their crash or lease
    /// expiry budget.
    pub dead: Vec<JobId>,
}

impl Reaped {
    /// Adds a job to the list for its outcome.
    pub fn add(&mut self, job: JobId, orphaned: &Orphaned) {
        let jobs = match orphaned {
            Orphaned { state: JobState::Cancelled, .. } => return,
            Orphaned { state: JobState::Dead, .. } => &mut self.dead,
            Orphaned { had_begun: true, .. } => &mut self.interrupted,
            _ => &mut self.buffered,
        };
        jobs.push(job);
    }
}

/// Declares in advance how the sender's lease will end, in case the node cannot report it later.
/// For example, a node that is killed while draining has not crashed, but a node brought down by a
/// handler has. The declaration lasts until the next registration.
#[derive(Clone, Debug)]
pub struct DeclareLeaseEnd {
    /// The owner of the lease.
    pub owner: Owner,
    /// The way the lease will end.
    pub end: LeaseEnd,
}

impl Request for DeclareLeaseEnd {
    type Response = ();
}

/// Ends the sender's lease on a clean shutdown. Its claimed and running jobs are requeued with
/// incremented tokens, and no crash is charged.
#[derive(Clone, Debug)]
pub struct Retire {
    /// The owner of the lease.
    pub owner: Owner,
}

impl Request for Retire {
    /// The number of jobs requeued.
    type Response = usize;
}

/// Lists the jobs that the store shows as claimed or running on `owner`, so that the node can
/// compare them with the jobs that it really holds.
#[derive(Clone, Debug)]
pub struct ClaimsOf {
    /// The owner of the claims.
    pub owner: Owner,
}

impl Request for ClaimsOf {
    type Response = Holdings;
}

/// The jobs that one generation of a node holds. Both lists are in the order of insertion.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Holdings {
    /// The jobs that are claimed and not started.
    pub unstarted: Vec<Claim>,
    /// The jobs that are started.
    pub running: Vec<RunningClaim>,
}

impl Holdings {
    /// Adds a job to the list for its state.
    pub fn add(&mut self, claim: Claim, is_running: bool, is_last: bool) {
        if is_running {
            self.running.push(RunningClaim { claim, is_last });
        } else {
            self.unstarted.push(claim);
        }
    }
}

/// The claim on a job that the store shows as running.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RunningClaim {
    /// The claim.
    pub claim: Claim,
    /// Whether the job must not start again: it is at-most-once, or this is its last attempt.
    pub is_last: bool,
}

/// Recovers claims that the owner holds in the store but is not tracking, and increments their
/// tokens.
///
/// Fails with [`LeaseLost`](super::StoreError::LeaseLost) if the owner's lease is gone.
#[derive(Clone, Debug)]
pub struct Readopt {
    /// The owner of the claims.
    pub owner: Owner,
    /// The claims as listed by [`ClaimsOf`].
    pub claims: Vec<Claim>,
}

impl Request for Readopt {
    /// The full jobs, except those whose claims have changed since they were listed.
    type Response = Vec<ClaimedJob>;
}

/// Reads the status of jobs by id.
#[derive(Clone, Debug)]
pub struct Lookup {
    /// The ids of the jobs.
    pub jobs: Vec<JobId>,
}

impl Request for Lookup {
    /// The jobs that are known, in the order of the request.
    type Response = Vec<JobRow>;
}

/// The current status of a job in the store.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct JobRow {
    /// The id of the job.
    pub id: JobId,
    /// The current state of the job.
    pub state: JobState,
    /// The number of attempts started.
    pub attempts: u32,
    /// The outcome of the job, once it is in a final state.
    pub recorded: Option<Recorded>,
    /// The most recent error, if the job is going to be retried.
    pub last_error: Option<String>,
    /// The latest progress that the handler reported. It remains available after the handler stops.
    pub progress: Option<Progress>,
}

/// A request to cancel jobs.
///
/// A job that is not running (scheduled, queued, failed or claimed) is cancelled immediately. A
/// node that had claimed such a job can no longer start it.
///
/// A running job is only marked for cancellation, and its node learns of this at its next
/// [`Renew`]. If the job would later be requeued, by [`Finish`], by [`Unstart`] or because the
/// node's lease ends, it is cancelled instead.
#[derive(Clone, Debug)]
pub struct Cancel {
    /// The ids of the jobs.
    pub jobs: Vec<JobId>,
}

impl Request for Cancel {
    type Response = Cancelled;
}

/// The outcome of a [`Cancel`]. Unknown and already finished jobs are in neither list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cancelled {
    /// The jobs that this request has cancelled, in request order.
    pub ended: Vec<JobId>,
    /// The jobs that are still running, each with its node, in request order. Includes jobs that
    /// were already marked for cancellation.
    pub running: Vec<(JobId, NodeId)>,
}

/// Counts the jobs by state.
#[derive(Clone, Debug)]
pub struct CountJobs;

impl Request for CountJobs {
    type Response = Counts;
}

/// The number of jobs in each state.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    by_state: [u64; JobState::ALL.len()],
}

impl Counts {
    /// Returns the number of jobs in `state`.
    pub fn of(&self, state: JobState) -> u64 {
        self.by_state[usize::from(state.number())]
    }

    /// Sets the number of jobs in `state`.
    pub fn set(&mut self, state: JobState, count: u64) {
        self.by_state[usize::from(state.number())] = count;
    }

    /// Returns the number of jobs in all states together.
    pub fn total(&self) -> u64 {
        self.by_state.iter().sum()
    }
}

/// Summarizes the waiting jobs of the handlers that a node last registered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NextDue {
    /// The node.
    pub node: NodeId,
    /// Whether to include work that the store has deferred, such as jobs enqueued through SQL. If
    /// the store does not know yet which nodes can run those jobs, it reports them as due now.
    pub is_thorough: bool,
}

impl NextDue {
    /// Returns the request of a regular poll.
    pub fn of(node: NodeId) -> Self {
        Self { node, is_thorough: false }
    }
}

impl Request for NextDue {
    type Response = Upcoming;
}

/// A summary of the jobs that wait in the store for a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Upcoming {
    /// How long it is until the next scheduled or failed job becomes due, or a mesh-wide rate limit
    /// admits more jobs; `None` when there is none.
    pub due_in: Option<Duration>,
    /// The highest priority among the queued jobs.
    pub highest: Option<i16>,
    /// The tenants with queued jobs of that priority: the first
    /// [`LISTED_TENANTS_MAX`](super::limits::LISTED_TENANTS_MAX) by name.
    pub tenants: Vec<Tenant>,
}

/// Reads the set of handlers that a node registered, by its digest.
#[derive(Clone, Debug)]
pub struct HandlersOf {
    /// The digest.
    pub digest: HandlersDigest,
}

impl Request for HandlersOf {
    /// `None` if no node has registered such a set. The empty set is always known.
    type Response = Option<HandlerSet>;
}

/// Counts the waiting jobs that no live node can run.
#[derive(Clone, Debug)]
pub struct Unserved {
    /// The handler sets of the live nodes.
    pub by: Vec<HandlersDigest>,
    /// Handlers whose jobs are not counted, so that polling stays cheap however many there are.
    /// Such a handler is reported with one waiting job if it has any.
    pub known: Vec<HandlerName>,
}

impl Unserved {
    /// Returns the response entry for a handler with `found` waiting jobs, or `None` if it has
    /// none.
    pub fn entry(&self, handler: HandlerName, found: u64) -> Option<UnservedHandler> {
        let waiting = if self.known.contains(&handler) { found.min(1) } else { found };
        (waiting > 0).then_some(UnservedHandler { handler, waiting })
    }
}

impl Request for Unserved {
    /// The handlers with scheduled, queued or failed jobs that no set in `by` can run, sorted by
    /// name.
    type Response = Vec<UnservedHandler>;
}

/// A handler with waiting jobs that no node can run, because no node has registered the handler or
/// because those that have do not serve the jobs' queue.
#[doc(alias = "missing_handler")]
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct UnservedHandler {
    /// The name of the handler.
    pub handler: HandlerName,
    /// The number of the handler's jobs that are waiting to be claimed.
    pub waiting: u64,
}
