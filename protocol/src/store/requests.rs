//! The requests that nodes send to a store, and their responses. They are the same for every
//! database backend.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::fair::AtLimit;
use crate::handlers::{HandlerSet, HandlersDigest};
use crate::id::{FencingToken, Generation, HandlerName, JobId, NodeId, Owner, StoreId, Tenant};
use crate::job::{Claim, ClaimedJob, Disposition, JobSpec, JobState, Recorded};
use crate::progress::Progress;
use crate::store::rules::{LeaseEnd, Orphaned};

/// What a store can be asked. A store answers a [`StoreResult`](super::StoreResult) of the response.
pub trait Request: Send + 'static {
    /// What it is answered when it was done.
    type Response: Send + 'static;
}

/// A job to insert.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewJob {
    /// The job.
    pub spec: Arc<JobSpec>,
    /// The node that should run it, by key or by acceptance.
    pub affinity: NodeId,
    /// Insert it already claimed by the inserting owner (token 1, attempt 1). Ignored for a job that
    /// is not due, behind another, after others, or under a mesh-wide limit that does not
    /// [admit](super::gates::admit_insert) it.
    pub claim: bool,
    /// Start it too where it is claimed: its handler begins as soon as that is committed. Ignored for a job
    /// whose [terms](crate::job::Terms::may_start_at_once) do not allow it, and for a timer.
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

/// Inserts jobs, all or none. A job whose id exists is left as it is, and one whose
/// [unique key](crate::job::Terms::unique) another has is not inserted: of two that race, or stand in one
/// request, the first one is. One that is behind another of its [serial key](crate::job::Terms::serial) is
/// inserted unclaimed, as scheduled; whatever ends that other makes the next one due, by its own time. So is one
/// that [waits for others](super::prerequisites); where it cannot begin any more, it has ended by this.
///
/// [`LeaseLost`](super::StoreError::LeaseLost), with nothing inserted, when any is to be claimed and
/// the owner's lease is gone: accepting a job needs no lease, claiming it does.
#[derive(Clone, Debug)]
pub struct Insert {
    /// The node that accepts them.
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

    /// Returns `true` if no job has a unique key, a debounce key, prerequisites or, if any is claimed,
    /// inherited options. Such an insert depends on no other job's row, so a store can lock limits
    /// before it writes.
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
    /// For each job, in the order of the request.
    type Response = Vec<Inserted>;
}

/// What an [`Insert`] did with one job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Inserted {
    /// It is in the store, nobody's (queued, scheduled, or cancelled for what it depends on).
    Unclaimed,
    /// It is in the store, claimed by the inserting owner with this token, attempt 1.
    Claimed(FencingToken),
    /// The same, and started: its first attempt counts, as after a [`Start`].
    Started(FencingToken),
    /// Claimed or started, with a [spare](crate::job::Permit::Spare) place under mesh-wide limits.
    Gated {
        /// The token of the claim.
        token: FencingToken,
        /// Whether it is started.
        is_started: bool,
    },
    /// Its id was there before; nothing was written.
    Duplicate,
    /// This job of its handler and tenant has its unique key, and is not final; nothing was written.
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

/// Ends the jobs that [expire](crate::job::Terms::expires) by now, whosever they are and also where they
/// are claimed, as [`Renew`] does. Then claims due jobs of the handlers that the owner registered: the
/// highest priority of all first; of one priority each tenant in turn; of a tenant those with the owner's
/// affinity, then any, by the time they became due. Such jobs that were scheduled or failed and whose time has come are queued by this.
/// Others, and those of [paused](super::SetPaused) queues, cost it nothing, however many there are; a tenant that is left out costs a look-up for each
/// priority and handler that it has. Jobs that a [mesh-wide limit](super::gates) holds back are skipped.
///
/// [`LeaseLost`](super::StoreError::LeaseLost) when the owner's lease is gone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimDue {
    /// The node that takes them.
    pub owner: Owner,
    /// The most jobs to claim; at most [`CLAIM_MAX`](super::limits::CLAIM_MAX) of them count.
    pub max: usize,
    /// Of the first jobs that it takes, this number is started as well, as after a [`Start`], but for those that
    /// [may not](AtLimit::may_start). The answer says which.
    pub start: usize,
    /// Whose jobs it leaves out.
    pub except: Arc<AtLimit>,
}

impl Request for ClaimDue {
    type Response = Vec<ClaimedJob>;
}

/// Claimed to running, for each claim that still holds, unless its job has expired; counts an attempt. Where its
/// [queue is paused](super::SetPaused), it is queued again, and no attempt counted.
///
/// [`LeaseLost`](super::StoreError::LeaseLost) when the owner's lease is gone.
#[derive(Clone, Debug)]
pub struct Start {
    /// The node that runs them.
    pub owner: Owner,
    /// The claims.
    pub claims: Vec<Claim>,
}

impl Request for Start {
    /// For each claim, in order, whether its job may run.
    type Response = Vec<bool>;
}

/// Takes starts back whose handler was never begun: running to queued, for each claim that the owner
/// runs. The attempt does not count, its rate tokens are returned, and the job may expire again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unstart {
    /// The node that started them.
    pub owner: Owner,
    /// The claims that they were started by.
    pub claims: Vec<Claim>,
    /// How long the jobs had been due when they were started, or less. The store derives from it how
    /// long their tokens were held. It is `None` if no limit applied to them.
    pub due_for: Option<Duration>,
}

impl Request for Unstart {
    /// The number of starts that were taken back.
    type Response = usize;
}

/// The end of an attempt, under the claim it ran by.
#[derive(Clone, Debug)]
pub struct Ended {
    /// The claim.
    pub claim: Claim,
    /// What becomes of the job.
    pub disposition: Disposition,
}

/// What a node has observed of an attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Run {
    /// The time from the start in the store until the handler began.
    pub ahead_ms: u32,
    /// The time until the handler returned.
    pub ran_ms: u32,
    /// The events of a failed attempt, as a JSON array.
    pub log: Option<Arc<str>>,
}

impl Run {
    /// Converts a duration, of which stores keep at most 24 days.
    pub fn millis(time: Duration) -> u32 {
        i32::try_from(time.as_millis()).unwrap_or(i32::MAX).cast_unsigned()
    }
}

/// Records ends. Needs no live lease: the token alone fences it.
#[derive(Clone, Debug)]
pub struct Finish {
    /// The ends.
    pub ended: Vec<Ended>,
    /// New affinities for some of these jobs, so that another node runs their retry.
    pub reassigned: Vec<(Claim, NodeId)>,
    /// What the node has observed of each end, in their order. It is empty if nothing is known.
    pub runs: Vec<Run>,
}

impl Finish {
    /// Creates a request that changes no affinity.
    pub fn new(ended: Vec<Ended>) -> Self {
        Self { ended, reassigned: Vec::new(), runs: Vec::new() }
    }
}

impl Request for Finish {
    /// For each end, in order, whether it was recorded.
    type Response = Vec<bool>;
}

/// Notes how far jobs are that run by these claims; the last word counts. Of others nothing is noted. Needs no live
/// lease: the token alone fences it.
#[derive(Clone, Debug)]
pub struct NoteProgress {
    /// The claims, each with what its handler has said.
    pub progress: Vec<(Claim, Progress)>,
}

impl Request for NoteProgress {
    /// The number of jobs of which it was noted.
    type Response = usize;
}

/// Moves claims from a victim to a thief: token + 1 for each claim that `from` holds unstarted.
///
/// [`LeaseLost`](super::StoreError::LeaseLost) when the thief's own lease is gone; a victim that was
/// reaped holds nothing any more.
#[derive(Clone, Debug)]
pub struct Transfer {
    /// The victim.
    pub from: Owner,
    /// The thief.
    pub to: Owner,
    /// The claims as offered.
    pub claims: Vec<Claim>,
    /// The jobs that the answer has whole.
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
    /// The whole job, if it was asked for.
    pub job: Option<ClaimedJob>,
}

/// A victim takes back what it offered: token + 1 for each claim that it still holds unstarted.
///
/// [`LeaseLost`](super::StoreError::LeaseLost) when the owner's lease is gone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Retake {
    /// The victim.
    pub owner: Owner,
    /// The claims as offered.
    pub claims: Vec<Claim>,
}

impl Request for Retake {
    /// Those that it holds again, with their new tokens.
    type Response = Vec<Claim>;
}

/// Gives unstarted claims back: claimed to queued, for anyone who runs them. A node also sends this for
/// the claims of a member that gossip has declared dead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Release {
    /// The node that holds them.
    pub owner: Owner,
    /// The claims.
    pub claims: Vec<Claim>,
}

impl Request for Release {
    /// The number of claims that were given back.
    type Response = usize;
}

/// Starts a generation of a node: allocates `max(previous + 1, at_least)` and a fresh lease for it.
/// An older generation that was not reaped is reaped by this, and its claims requeued: the caller has
/// made sure that it does not live.
///
/// [`Taken`](super::StoreError::Taken) when `over` is not the newest on record;
/// [`Unusable`](super::StoreError::Unusable) when no greater generation can be stored.
#[derive(Clone, Debug)]
pub struct Register {
    /// The node.
    pub node: NodeId,
    /// The lowest generation to allocate.
    pub at_least: Generation,
    /// The address at which it takes datagrams, for others that find only the store.
    pub gossip: Option<SocketAddr>,
    /// The generation that must be the newest on record (0: none). Without it, any may be.
    pub over: Option<Generation>,
    /// Whether the process of that generation is known to have ended, so that its jobs are charged a
    /// crash.
    pub ended: bool,
    /// Names the process that registers, to those on its machine.
    pub process: Option<String>,
    /// Handlers that it runs at once. Of the jobs that were started here and have no end, as many
    /// have begun, the first ones: later ones were started ahead, and are charged no crash and no attempt.
    pub slots: u32,
    /// What it runs: the jobs that it can claim. Put on record under its digest, for other nodes to
    /// read.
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
    /// How many of the requeued jobs had begun. They are the last ones.
    pub begun: usize,
    /// The jobs that earlier runs of the node had started, and that are now dead because they have
    /// no attempts left or were interrupted too many times.
    pub dead: Vec<JobId>,
}

/// Tells which store this is, before anyone registers in it. The first mesh that asks has it: its name
/// is on record from then on.
///
/// [`OtherMesh`](super::StoreError::OtherMesh) when another mesh has it.
#[derive(Clone, Debug)]
pub struct Identify {
    /// The name of the caller's mesh.
    pub mesh: String,
}

impl Request for Identify {
    type Response = StoreId;
}

/// Reads the lease of a node's newest generation, before anyone registers over it.
#[derive(Clone, Debug)]
pub struct LeaseOf {
    /// The node.
    pub node: NodeId,
}

impl Request for LeaseOf {
    type Response = Option<LeaseRow>;
}

/// Proves that a generation lives: renewals + 1. Tells it which of the jobs that it runs somebody has
/// cancelled, each time until they have ended. Ends the jobs that have expired.
///
/// [`LeaseLost`](super::StoreError::LeaseLost) when it was reaped.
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

/// Reads all leases that are not reaped, by node.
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
    /// Grows with each renewal.
    pub renewals: u64,
    /// Whether it was reaped or retired.
    pub reaped: bool,
    /// The address at which the node took datagrams.
    pub gossip: Option<SocketAddr>,
    /// Names its process, to those on its machine.
    pub process: Option<String>,
    /// The digest of its handlers and queues.
    pub handlers: HandlersDigest,
    /// The holder's term. That of a node of 0.1.2 is unknown until the node has reported.
    pub term: Option<Duration>,
}

/// Ends the lease of a generation that was seen not to renew: reaped if `renewals` is still the same,
/// and all its claims requeued, token + 1, in the same transaction.
#[derive(Clone, Debug)]
pub struct Reap {
    /// The owner of the lease.
    pub owner: Owner,
    /// The renewals as observed.
    pub renewals: u64,
    /// Whether the process of the generation is known to have ended: a crash, not a lapse.
    pub ended: bool,
}

impl Request for Reap {
    /// `None` when it was renewed, or ended, since it was observed.
    type Response = Option<Reaped>;
}

/// What became of the jobs of a node whose lease ended.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reaped {
    /// Jobs that had not begun: they waited in its deque, or were started ahead.
    pub buffered: Vec<JobId>,
    /// Jobs that had begun: they come back, at once or after a pause.
    pub interrupted: Vec<JobId>,
    /// Jobs that have no attempt or no charge left: they are dead, not requeued.
    pub dead: Vec<JobId>,
}

impl Reaped {
    /// Notes what became of a job.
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

/// Says beforehand how one's own lease ends, should nobody be there to say it then: a node that is killed
/// while it drains has not crashed, and one that a handler has brought down has. It holds until the next
/// registration.
#[derive(Clone, Debug)]
pub struct Foretell {
    /// The owner of the lease.
    pub owner: Owner,
    /// How it ends.
    pub end: LeaseEnd,
}

impl Request for Foretell {
    type Response = ();
}

/// Ends one's own lease at a clean stop; what is still claimed or running is requeued, token + 1, and
/// no crash is charged.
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

/// Takes up claims that the owner has no memory of: token + 1.
///
/// [`LeaseLost`](super::StoreError::LeaseLost) when the owner's lease is gone.
#[derive(Clone, Debug)]
pub struct Readopt {
    /// The owner of the claims.
    pub owner: Owner,
    /// The claims as listed by [`ClaimsOf`].
    pub claims: Vec<Claim>,
}

impl Request for Readopt {
    /// The whole jobs, without those that moved since they were listed.
    type Response = Vec<ClaimedJob>;
}

/// Reads jobs.
#[derive(Clone, Debug)]
pub struct Lookup {
    /// Their ids.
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
    /// Their ids.
    pub jobs: Vec<JobId>,
}

impl Request for Cancel {
    type Response = Cancelled;
}

/// What a [`Cancel`] did. Jobs that had ended, or are not known, are in neither list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cancelled {
    /// Those that have ended by it, in the order of the request.
    pub ended: Vec<JobId>,
    /// Those that run, and on which node, in the order of the request; also where they were marked before.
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

/// Reads what waits in the store for a node: jobs of the handlers that it registered last.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NextDue {
    /// The node.
    pub node: NodeId,
    /// Whether to include work that the store has deferred, such as jobs enqueued through SQL. A store
    /// that does not know yet whose jobs those are reports them as due now.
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

/// What waits in the store for a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Upcoming {
    /// How long it is until the next scheduled or failed job becomes due, or a mesh-wide rate limit
    /// admits more jobs; `None` when there is none.
    pub due_in: Option<Duration>,
    /// The highest priority of those that are queued.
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
    /// `None` when no node has registered such a set; the empty one is always known.
    type Response = Option<HandlerSet>;
}

/// Counts the jobs that wait for a node that can run them.
#[derive(Clone, Debug)]
pub struct Unserved {
    /// The sets of the nodes that are there.
    pub by: Vec<HandlersDigest>,
    /// Handlers whose jobs are not counted, so that polling stays cheap however many there are.
    /// Such a handler is reported with one waiting job if it has any.
    pub known: Vec<HandlerName>,
}

impl Unserved {
    /// Returns the entry of the response for a handler of which `found` jobs were found, if any.
    pub fn entry(&self, handler: HandlerName, found: u64) -> Option<UnservedHandler> {
        let waiting = if self.known.contains(&handler) { found.min(1) } else { found };
        (waiting > 0).then_some(UnservedHandler { handler, waiting })
    }
}

impl Request for Unserved {
    /// The handlers with scheduled, queued or failed jobs that none of these sets runs in their queue,
    /// by name.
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
