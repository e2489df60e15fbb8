//! The state machine that runs jobs on a node, from committing their start to recording their
//! result.
//!
//! A job normally goes through four phases: *starting* while the store commits its start, *ready*
//! while it waits for a slot, *running*, and *recording* while the store commits its result. Before
//! it starts, a job is *waiting* if it or an earlier job has to run alone (`exclusive_runs.rs`). During a
//! drain, a ready job is *returning* while the store undoes its start and refunds the attempt.
//!
//! A slot is freed when the handler returns, not when the result is recorded, and the executor
//! grants more credits than it has slots ([`CreditLine`]). Neither commit therefore keeps a slot
//! idle.
//!
//! Starts, completions and credits are sent in batches, at most one batch of each per iteration of
//! the driver (`outbox.rs`). Under a backlog, completions also wait for the next batch of starts. A
//! crash uses up an attempt of every job that the store shows as started. So a job on its last
//! attempt is never started early just to fill a batch, and its completion is never delayed.
//!
//! Handlers run on several arbiters (`shards.rs`). A handler that does not yield blocks its
//! arbiter. Jobs that were sent to that arbiter and not yet polled are *recalled*, to run on
//! another. Jobs that are stalled there do not count against the slots, so other jobs can run in
//! their place.
//!
//! A job of a blocking handler gets a slot only together with a thread (`threads.rs`), and a job
//! of a handler with a concurrency limit only together with a permit (`caps.rs`).
//!
//! Job duration is estimated from finished jobs. When long jobs follow short ones, the estimate is
//! too low, and more jobs are started than can run soon. The extra starts are undone. Other nodes
//! can then take those jobs, and the jobs are not mistaken for ones that ran.
//!
//! Invariant: a handler runs only after the store has confirmed its start. At most `slots` handlers
//! or chunks (`chunks.rs`) run at once, not counting those that a blocked arbiter has stalled, or flows
//! that wait in memory (`residents.rs`).

mod caps;
mod chunks;
mod effect;
mod exclusive_runs;
mod kept;
mod outbox;
mod parts;
mod report;
mod residents;
mod shards;
#[cfg(test)]
mod tests;
mod threads;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use indexmap::IndexMap;

use self::chunks::Chunks;
pub use self::chunks::{ChunkPosition, ChunkRule};
pub use self::effect::{Effect, FinishOutcome, Input};
use self::exclusive_runs::{ExclusiveRuns, FirstWaiting};
use self::kept::KeptSlots;
use self::outbox::PendingWrites;
pub use self::report::{
    Assignment, CompletionBatch, DepartedJob, ExecutorReport, FinishReceipt, Serial,
};
use self::residents::Residents;
use self::shards::Shards;
use self::threads::Threads;
use super::audit::Audit;
use super::bounds::{RECORD_AGAIN, STARTED_AHEAD_WAIT};
use super::credit::CreditLine;
use crate::bounds::LEASE_EXPIRY_DELAY;
use crate::fair::{BlockedKinds, Contention};
use crate::id::{Generation, HandlerName, JobId, NodeId, Tenant};
use crate::job::{AttemptEnd, Claim, ClaimedJob, Disposition, HandlerRetries, Permit, Recorded};
use crate::machine::{Machine, take_batch};
use crate::routing::peers::Peers;
use crate::sort::{CollectOrdered, IntoSorted};
use crate::store::fair_queue::sole_tenant;
use crate::store::jobs::attempts::AttemptDetails;
use crate::time::{Instant, micros};
use crate::wire::nudge::Nudge;

/// If the store rejects a job's result, the store's error is recorded instead. This is the maximum
/// number of characters kept from that error.
const REJECTION_CHARS_MAX: usize = 500;

/// The settings of an executor.
#[derive(Clone, Debug, Default)]
pub struct ExecutorConfig {
    /// The maximum number of concurrent handlers. With 0, the executor requests no jobs.
    pub slots: usize,
    /// The number of arbiters that run handlers. At least 1.
    pub shards: usize,
    /// The number of threads for blocking handlers.
    pub threads: usize,
    /// The retry policy of each handler that can run on this node.
    pub policies: IndexMap<HandlerName, HandlerRetries>,
}

#[derive(Debug)]
struct TrackedJob {
    job: Arc<ClaimedJob>,
    generation: Generation,
    waited: Duration,
    stolen: bool,
    is_urgent: bool,
    is_limited: bool,
    is_contended: bool,
    /// Whether the job has spent a credit.
    has_credit: bool,
    needs_thread: bool,
    at_cap: Option<AtCap>,
    /// Whether the completion is sent together with a claim for the jobs that it unblocks.
    is_handed_over: bool,
    /// Whether the job's credit has already been returned.
    is_repaid: bool,
    /// Whether the job has been cancelled.
    is_cancelled: bool,
    /// The other node that should run the retry of this failed attempt.
    retry_on: Option<NodeId>,
    chunk: Option<Serial>,
    /// See [`DepartedJob::charged_to`]. If `None`, the job does not count towards `in_hand`.
    charged_to: Option<JobId>,
    chunk_position: Option<ChunkPosition>,
    run: AttemptDetails,
    phase: JobPhase,
}

#[derive(Debug)]
enum JobPhase {
    /// The job's start has not been requested yet.
    Waiting {
        since: Instant,
    },
    Starting {
        since: Instant,
        /// Whether this retries a failed request, which may have started the job.
        is_again: bool,
    },
    Ready {
        since: Instant,
    },
    Running {
        since: Instant,
        shard: usize,
        /// Whether the job counts against the slots. This is `false` while another job blocks this
        /// job's shard.
        has_slot: bool,
        /// Whether the handler was cancelled because the store no longer has the job's claim.
        is_disowned: bool,
    },
    Recording {
        disposition: Disposition,
        ran: Duration,
        /// The store has rejected the original result or error.
        is_replaced: bool,
        /// When the result began to wait for the store. This excludes the time for which it is held
        /// back to fill a batch.
        since: Instant,
    },
    /// The job's start is being undone.
    Returning,
}

/// The concurrency limit of one handler.
#[derive(Debug)]
struct Cap {
    free_permits: u32,
    /// The jobs that wait for a permit, oldest first.
    queue: VecDeque<Serial>,
}

/// A job's place at its handler's [`Cap`], whose index it has.
#[derive(Clone, Copy, Debug)]
enum AtCap {
    Queued(usize),
    Admitted(usize),
}

/// The executor's state machine.
#[derive(Debug)]
pub struct Executor {
    config: ExecutorConfig,
    jobs: BTreeMap<Serial, TrackedJob>,
    next_serial: u64,
    /// The unstarted jobs, oldest first. Jobs wait here because the first one is a crash suspect,
    /// waits for a suspect, or is on its last attempt. A chunk is represented by its first job.
    waiting: VecDeque<Serial>,
    /// When to release the first waiting job to the store. Set if that job is on its last attempt,
    /// and so must not be started early to fill a batch.
    deferred_until: Option<Instant>,
    outbox: PendingWrites,
    contention: Contention,
    is_flush_requested: bool,
    exclusive_runs: ExclusiveRuns,
    /// The last value of [`ExecutorReport::ExclusiveRun`].
    is_running_exclusively: bool,
    /// See [`Input::Paused`].
    is_paused: bool,
    peers: Option<Arc<Peers>>,
    /// The started jobs that wait for a slot, oldest first.
    ready: VecDeque<Serial>,
    kept: KeptSlots,
    chunks: Chunks,
    residents: Residents,
    shards: Shards,
    threads: Threads,
    /// Entries are never removed, so their indexes are stable.
    caps: IndexMap<HandlerName, Cap>,
    /// The pairs of tenant and handler that were last reported to the dispatcher as blocking a
    /// thread.
    held_up: BlockedKinds,
    /// The number of jobs that hold a slot.
    running: usize,
    /// When a job last got a slot.
    began_at: Instant,
    in_hand: usize,
    credits: CreditLine,
    left: Vec<DepartedJob>,
    /// The store requests to retry, and when. The queue is sorted, because the backoff is constant.
    record_again: VecDeque<(Instant, Serial)>,
    /// Whether the executor is draining and starts no more jobs.
    closed: bool,
    idle_awaited: bool,
    effects: VecDeque<Effect>,
    reports: Vec<ExecutorReport>,
}

impl Executor {
    /// Creates an executor with all slots free. Its first effect grants their credits.
    pub fn new(config: ExecutorConfig) -> Self {
        let mut executor = Self {
            credits: CreditLine::new(config.slots),
            shards: Shards::new(config.shards),
            threads: Threads::default(),
            caps: IndexMap::new(),
            held_up: BlockedKinds::new(),
            config,
            jobs: BTreeMap::new(),
            next_serial: 0,
            waiting: VecDeque::new(),
            deferred_until: None,
            outbox: PendingWrites::default(),
            contention: Contention::default(),
            is_flush_requested: false,
            exclusive_runs: ExclusiveRuns::default(),
            is_running_exclusively: false,
            is_paused: false,
            peers: None,
            ready: VecDeque::new(),
            kept: KeptSlots::default(),
            chunks: Chunks::default(),
            residents: Residents::default(),
            running: 0,
            began_at: Instant::ZERO,
            in_hand: 0,
            left: Vec::new(),
            record_again: VecDeque::new(),
            closed: false,
            idle_awaited: false,
            effects: VecDeque::new(),
            reports: Vec::new(),
        };
        executor.grant_credits();
        executor
    }

    /// Returns the maximum number of concurrent handlers.
    pub fn slots(&self) -> usize {
        self.config.slots
    }

    /// Returns the number of jobs that are starting, ready or running, and thus ahead of a new job.
    /// A chunk counts as one.
    pub fn in_hand(&self) -> usize {
        self.in_hand
    }

    /// Returns how many of the `in_hand` jobs have a slot or could use one.
    pub fn load(&self) -> usize {
        self.in_hand - self.queued_at_caps()
    }

    /// Returns how many of the `in_hand` jobs hold no credit, because a blocked shard has stalled
    /// them or they wait for a permit.
    pub fn held_up(&self) -> usize {
        let is_in_hand = |held: &&TrackedJob| {
            !matches!(held.phase, JobPhase::Recording { .. } | JobPhase::Returning)
        };
        self.jobs
            .values()
            .filter(is_in_hand)
            .filter(|held| held.is_repaid && held.charged_to.is_some())
            .count()
            - self.residents.len()
    }

    /// Returns the smoothed slot time per job in microseconds, or 0 if no job has run. A chunk's
    /// time is divided among its jobs.
    pub fn service_us(&self) -> u64 {
        self.credits.job_us()
    }

    /// Returns the number of credits that were granted and not yet returned.
    pub fn granted(&self) -> usize {
        self.credits.granted()
    }

    /// Returns `true` if a handler is running, or if a job's start was already requested. Such a
    /// job will run even while starts are paused.
    pub fn is_busy(&self) -> bool {
        self.jobs.values().any(|held| {
            matches!(
                held.phase,
                JobPhase::Starting { .. } | JobPhase::Ready { .. } | JobPhase::Running { .. }
            )
        })
    }

    /// Returns `true` if the exclusive run of a crash suspect keeps other jobs from starting.
    pub fn has_exclusive_run(&self) -> bool {
        self.exclusive_runs.is_active()
    }

    /// If `input` is the store's answer to a start or a result, returns the job's tenant and the
    /// time since which the job has waited for that answer. Call this before handling the input.
    pub fn store_wait(&self, input: &Input) -> Option<(&Tenant, Instant)> {
        let held = match input {
            Input::StartAnswered { serial, .. }
            | Input::FinishAnswered { serial, outcome: FinishOutcome::Recorded } => {
                self.jobs.get(serial)?
            }
            _ => return None,
        };
        match held.phase {
            JobPhase::Starting { since, .. } | JobPhase::Recording { since, .. } => {
                Some((&held.job.spec.tenant, since))
            }
            _ => None,
        }
    }

    /// Returns the tenant of the jobs in a store request, unless they have several.
    pub fn tenant_of(&self, jobs: &[Serial]) -> Option<Tenant> {
        sole_tenant(jobs.iter().filter_map(|it| self.jobs.get(it)).map(|it| &it.job.spec.tenant))
    }

    /// Returns `true` if all of these jobs are urgent, so that they may run before earlier starts.
    pub fn are_urgent(&self, jobs: &[Serial]) -> bool {
        jobs.iter().all(|serial| self.jobs.get(serial).is_some_and(|it| it.is_urgent))
    }

    /// Updates an audit: confirms the claims that this executor holds, and records the running
    /// handlers whose claims the store did not list.
    pub fn audit(&self, audit: &mut Audit) {
        let held: BTreeSet<Claim> =
            self.jobs.values().map(|held| held.job.claim()).collect_ordered();
        audit.confirm(&held, None);
        let runs =
            |held: &&TrackedJob| matches!(held.phase, JobPhase::Running { is_disowned: false, .. });
        let running = self.jobs.values().filter(runs).map(|held| held.job.claim());
        audit.disowned = running.filter(|claim| !audit.listed.contains(claim)).collect();
    }

    // From a job's arrival until its start is committed.

    fn run(&mut self, now: Instant, assignment: Assignment) {
        let (runs, is_started) = (self.runs(&assignment.job), assignment.job.started_in.is_some());
        let serial = self.track(now, assignment, None, true);
        if runs && !is_started {
            self.waiting.push_back(serial);
        } else if runs
            && !self.is_paused
            && self.exclusive_runs.leaves_room(now, serial, &self.shards)
        {
            self.make_ready(now, serial);
        } else {
            self.release([serial]);
        }
    }

    fn run_chunk(&mut self, now: Instant, jobs: Vec<Assignment>) {
        let Some(runs) = jobs.first().map(|first| self.runs(&first.job)) else { return };
        let (chunk, len) = (Serial(self.next_serial), jobs.len());
        for (nth, assignment) in jobs.into_iter().enumerate() {
            let serial = self.track(now, assignment, Some(chunk), nth + 1 == len);
            self.chunks.add(chunk, serial);
        }
        if runs {
            self.waiting.push_back(chunk);
        } else {
            self.release_waiting([chunk]);
        }
    }

    /// Returns `true` if the executor is open and has the job's handler. A victim with stale
    /// information may have offered a job whose handler is missing.
    fn runs(&self, job: &ClaimedJob) -> bool {
        !self.closed && self.config.policies.contains_key(&job.spec.handler)
    }

    /// Starts tracking a job. `is_bearer` is whether it holds the credit and the slot, as every job
    /// outside a chunk does.
    fn track(
        &mut self,
        now: Instant,
        assignment: Assignment,
        chunk: Option<Serial>,
        is_bearer: bool,
    ) -> Serial {
        let Assignment {
            mut job,
            generation,
            waited,
            stolen,
            is_urgent,
            has_credit,
            is_limited,
            is_contended,
            needs_thread,
            cap,
        } = assignment;
        job.end_retries_after(self.config.policies.get(&job.spec.handler).and_then(|it| it.period));
        self.credits.take_again(usize::from(is_bearer && !has_credit));
        let serial = Serial(self.next_serial);
        self.next_serial += 1;
        self.contention.note(now, &job.spec.tenant);
        self.in_hand += usize::from(is_bearer);
        if !is_last_attempt(&job) {
            self.credits.observe_wait(job.due_for + waited);
        }
        let is_started = job.started_in.is_some();
        let held = TrackedJob {
            generation: job.started_in.unwrap_or(generation),
            chunk,
            charged_to: is_bearer.then_some(job.spec.id),
            job: Arc::new(job),
            waited,
            stolen,
            is_urgent,
            is_limited,
            is_contended,
            has_credit,
            needs_thread,
            at_cap: None,
            is_handed_over: false,
            is_repaid: !is_bearer,
            is_cancelled: false,
            retry_on: None,
            chunk_position: None,
            run: AttemptDetails {
                ahead_ms: if is_started { AttemptDetails::millis(waited) } else { 0 },
                ..AttemptDetails::default()
            },
            phase: if is_started {
                JobPhase::Ready { since: now }
            } else {
                JobPhase::Waiting { since: now }
            },
        };
        self.jobs.insert(serial, held);
        if let Some(permits) = cap {
            self.enter_cap(serial, permits);
        }
        serial
    }

    /// Requests the starts of waiting jobs in order, until one has to keep waiting.
    fn start_waiting(&mut self, now: Instant) {
        self.deferred_until = None;
        self.exclusive_runs.follow(self.jobs.first_key_value().map(|(serial, _)| *serial));
        if self.is_paused {
            return;
        }
        while let (Some(&serial), Some(&last)) = (self.waiting.front(), self.waiting.back()) {
            if let Some(TrackedJob { job, is_urgent, phase: JobPhase::Waiting { since }, .. }) =
                self.jobs.get(&serial)
            {
                let is_started =
                    |held: &TrackedJob| !matches!(held.phase, JobPhase::Waiting { .. });
                let is_any_here = job.is_suspect && self.jobs.values().any(is_started);
                let first = FirstWaiting {
                    serial,
                    since: *since,
                    is_suspect: job.is_suspect,
                    is_any_started: is_any_here,
                };
                if !self.exclusive_runs.admits(now, first, last, &self.shards) {
                    return;
                }
                let followers = self.chunks.followers(serial);
                let is_last = is_last_attempt(job)
                    || followers.iter().any(|it| is_last_attempt(&self.jobs[it].job));
                if is_last && self.lacks_permit(serial) {
                    // Deferring the job would hold up the jobs of other handlers behind it.
                    self.waiting.pop_front();
                    self.release_waiting([serial]);
                    continue;
                }
                if is_last && !is_urgent && !self.has_unbatched_room() {
                    self.deferred_until = Some(*since + self.credits.ahead_wait());
                    return;
                }
                self.request_start(now, serial);
                followers.into_iter().for_each(|it| self.request_start(now, it));
            }
            self.waiting.pop_front();
        }
    }

    /// While starts are paused or a crash suspect runs alone, releases the waiting jobs that peers
    /// can run.
    fn review_exclusive_run(&mut self, now: Instant) {
        if self.is_running_exclusively && self.exclusive_runs.is_active() && self.waiting.is_empty()
        {
            // End an exclusive run that has timed out, even though no job is waiting here.
            self.exclusive_runs.leaves_room(now, Serial(self.next_serial - 1), &self.shards);
        }
        let starts_none = self.is_paused || self.exclusive_runs.is_active();
        let peers = self.peers.as_ref().filter(|peers| starts_none && !peers.is_empty());
        let peers = peers.filter(|_| !self.closed).cloned();
        if std::mem::replace(&mut self.is_running_exclusively, peers.is_some()) != peers.is_some() {
            self.report(ExecutorReport::ExclusiveRun(self.is_running_exclusively));
        }
        let Some(peers) = peers else { return };
        let is_movable =
            |held: &TrackedJob| !held.job.is_suspect && peers.run(&held.job.spec.handler);
        let (movable, waiting): (VecDeque<Serial>, _) =
            self.waiting.iter().partition(|serial| self.jobs.get(serial).is_some_and(is_movable));
        self.waiting = waiting;
        self.release_waiting(movable);
    }

    /// Releases waiting jobs, each with the rest of its chunk.
    fn release_waiting(&mut self, jobs: impl IntoIterator<Item = Serial>) {
        for first in jobs {
            self.release([first].into_iter().chain(self.chunks.followers(first)));
        }
    }

    /// Whether the executor would start one more job even if it were not batching starts for a
    /// backlog.
    fn has_unbatched_room(&self) -> bool {
        let started = self.in_hand - self.waiting.len();
        let unstarted_at_caps = || self.waiting.iter().filter(|it| self.lacks_permit(**it)).count();
        started < self.credits.unbatched()
            || started + unstarted_at_caps() < self.credits.unbatched() + self.held_up()
    }

    /// Releases the first waiting job if the running jobs have kept it waiting for too long.
    fn release_deferred(&mut self, now: Instant) {
        if self.deferred_until.take_if(|until| *until <= now).is_some()
            && let Some(first) = self.waiting.pop_front()
        {
            self.release_waiting([first]);
        }
    }

    /// Queues a job's start for the store. The fencing token makes retries safe.
    fn request_start(&mut self, now: Instant, serial: Serial) {
        let Some(held) = self.jobs.get_mut(&serial) else { return };
        let is_again = matches!(held.phase, JobPhase::Starting { .. });
        held.phase = JobPhase::Starting { since: now, is_again };
        self.outbox.start(serial);
    }

    fn start_answered(&mut self, now: Instant, serial: Serial, may_run: bool) {
        let Some(held) = self.jobs.get_mut(&serial) else { return };
        let JobPhase::Starting { since, is_again } = held.phase else { return };
        if held.charged_to.is_some() {
            self.credits.observe_start(now.saturating_since(since));
        }
        let chunk = held.chunk;
        if may_run && !held.is_cancelled && !self.closed {
            held.phase = JobPhase::Ready { since: now };
            match chunk {
                Some(_) => self.ready.push_back(serial),
                None => self.make_ready(now, serial),
            }
        } else if may_run || is_again {
            // Undo the start, even if this was a retry that the store refused. An earlier request
            // whose reply was lost may have started the job, and no other node would undo that.
            self.release([serial]);
        } else {
            self.leave(serial, None);
            self.forget(serial);
        }
        if chunk.is_some_and(|chunk| self.is_chunk_ready(chunk)) {
            self.fill_slots(now);
        }
    }

    /// Whether the store has confirmed the starts of all jobs in a chunk. The check runs backwards,
    /// because the last job's answer arrives last.
    fn is_chunk_ready(&self, chunk: Serial) -> bool {
        self.chunks
            .jobs(chunk)
            .rev()
            .all(|it| matches!(self.jobs[&it].phase, JobPhase::Ready { .. }))
    }

    // Running jobs and recording their results.

    /// Queues a started job for a slot. An urgent or contended one goes before the rest of its priority.
    fn make_ready(&mut self, now: Instant, serial: Serial) {
        if self.lacks_permit(serial) {
            return;
        }
        let mut at = self.ready.len();
        if let Some(new) = self.jobs.get(&serial).filter(|new| new.goes_first()) {
            let is_ahead =
                |it: &TrackedJob| it.goes_first() || it.job.spec.priority > new.job.spec.priority;
            at = self.ready.iter().take_while(|it| self.jobs.get(it).is_some_and(is_ahead)).count();
            if new.job.permit == Permit::Scarce || new.is_contended {
                self.kept.take();
            }
        }
        self.ready.insert(at, serial);
        self.fill_slots(now);
    }

    fn fill_slots(&mut self, now: Instant) {
        let mut skipped = 0;
        while self.running + self.kept.len() < self.config.slots {
            let ready_since = || match self.jobs.get(self.ready.get(skipped)?)?.phase {
                JobPhase::Ready { since } => Some(since),
                _ => None,
            };
            if let Some(serial) = self.residents.pop(ready_since) {
                self.resume(now, serial);
                continue;
            }
            let Some(&serial) = self.ready.get(skipped) else { return };
            let Some(held) = self.jobs.get(&serial) else {
                self.ready.remove(skipped);
                continue;
            };
            let is_ready = |_: &usize| {
                held.chunk.is_none_or(|chunk| self.is_chunk_ready(chunk))
                    && !(held.needs_thread && self.threads.are_busy(self.config.threads))
            };
            let Some(shard) = self.shards.choose(&held.job.spec).filter(is_ready) else {
                skipped += 1;
                continue;
            };
            self.ready.remove(skipped);
            if let Some(chunk) = held.chunk {
                self.ready.retain(|it| self.jobs.get(it).is_none_or(|it| it.chunk != Some(chunk)));
                self.begin_chunk(now, chunk, shard);
            } else {
                self.begin(now, serial, shard, None);
            }
        }
    }

    fn begin_chunk(&mut self, now: Instant, chunk: Serial, shard: usize) {
        let jobs: Vec<Serial> = self.chunks.jobs(chunk).collect();
        let (chunk, len) = (self.jobs[&jobs[0]].job.claim(), jobs.len());
        for (nth, serial) in jobs.into_iter().enumerate() {
            self.begin(now, serial, shard, Some(ChunkPosition { chunk, nth, len }));
        }
    }

    fn begin(
        &mut self,
        now: Instant,
        serial: Serial,
        shard: usize,
        chunk_position: Option<ChunkPosition>,
    ) {
        let Some(held) = self.jobs.get_mut(&serial) else { return };
        if let JobPhase::Ready { since } = held.phase {
            held.run.ahead_ms = held
                .run
                .ahead_ms
                .saturating_add(AttemptDetails::millis(now.saturating_since(since)));
        }
        let has_slot = chunk_position
            .is_none_or(|chunk_position| chunk_position.nth + 1 == chunk_position.len);
        (held.phase, held.chunk_position) =
            (JobPhase::Running { since: now, shard, has_slot, is_disowned: false }, chunk_position);
        if has_slot {
            self.credits.take_again(usize::from(std::mem::take(&mut held.is_repaid)));
            (self.running, self.began_at) = (self.running + 1, now);
        }
        if held.needs_thread {
            self.threads.begin(held.job.claim());
        }
        self.shards.begin(shard);
        let TrackedJob { generation, waited, stolen, .. } = *held;
        let job = held.job.clone();
        self.effects.push_back(Effect::Begin {
            serial,
            job,
            generation,
            waited,
            stolen,
            shard,
            chunk_position,
        });
    }

    /// Frees the slot of a waiting flow, if the flow is allowed to stay in memory without one.
    fn rest(&mut self, now: Instant, serial: Serial) {
        let Some(held) = self.jobs.get_mut(&serial) else { return };
        let JobPhase::Running { since, has_slot, .. } = &mut held.phase else { return };
        // A job under a per-node limit cannot be resident, because resuming bypasses those limits.
        let is_granted = *has_slot
            && !(held.is_limited || self.closed || self.exclusive_runs.is_active())
            && self.residents.has_room_for(&held.job, self.config.slots);
        self.effects.push_back(Effect::Slot { serial, is_granted });
        if is_granted {
            let ran = now.saturating_since(*since);
            (*has_slot, self.running) = (false, self.running - 1);
            self.credits.observe_service(ran);
            self.leave(serial, Some(ran));
            self.residents.insert(serial);
            self.fill_slots(now);
        }
    }

    /// Gives a resident flow a slot again.
    fn resume(&mut self, now: Instant, serial: Serial) {
        let Some(held) = self.jobs.get_mut(&serial) else { return };
        let JobPhase::Running { since, has_slot, .. } = &mut held.phase else { return };
        (*since, *has_slot, held.is_repaid, held.is_urgent) = (now, true, false, false);
        (self.running, self.in_hand, self.began_at) = (self.running + 1, self.in_hand + 1, now);
        let job = held.job.clone();
        self.credits.take_again(1);
        // Granting credits also reports that the flow had left its slot. The dispatcher must get
        // that report before `Resumed`.
        self.grant_credits();
        self.report(ExecutorReport::Resumed(job));
        self.effects.push_back(Effect::Slot { serial, is_granted: true });
    }

    /// Removes a job from its chunk, if it has one. If the job held the chunk's credit and slot,
    /// another job inherits them.
    fn leave_chunk(&mut self, serial: Serial) -> Option<()> {
        let chunk = self.jobs.get_mut(&serial)?.chunk.take()?;
        let heir = self.chunks.remove(chunk, serial)?;
        let mut leaving = self.jobs.remove(&serial)?;
        if let Some(heir) = self.jobs.get_mut(&heir) {
            heir.inherit(&mut leaving);
        }
        self.jobs.insert(serial, leaving);
        Some(())
    }

    /// Frees the slot of a handler that has stopped. `end` is `None` if the lease expired.
    fn left_slot(&mut self, now: Instant, serial: Serial, mut end: Option<AttemptEnd>) {
        self.leave_chunk(serial);
        let next = self.ready.front().and_then(|it| self.jobs.get(it));
        let has_successor = next.is_some_and(|it| it.is_contended);
        let is_permit_awaited = self.is_permit_awaited(serial);
        if let Some(AttemptEnd::Led { followers, .. }) = &mut end {
            self.effects.extend(followers.drain(..).map(|(job, result, ran)| {
                let (recorded, again_in, error) = (Some(Recorded::Succeeded(result)), None, None);
                Effect::Ended {
                    job,
                    stolen: false,
                    ran,
                    recorded,
                    again_in,
                    error,
                    failed: false,
                    is_step_backoff: false,
                }
            }));
        }
        let Some(held) = self.jobs.get_mut(&serial) else { return };
        let JobPhase::Running { since, shard, has_slot, is_disowned } = held.phase else { return };
        let ran = now.saturating_since(since);
        held.run.ran_ms = AttemptDetails::millis(ran);
        if let Some(AttemptEnd::Renewed(_)) = end {
            Arc::make_mut(&mut held.job).attempt = 1;
        }
        if let Some(AttemptEnd::Continued) = end {
            self.effects.push_back(Effect::Continued { job: held.job.clone(), ran });
        }
        let spec = &held.job.spec;
        let is_unfit = matches!(end, Some(AttemptEnd::NotStarted { .. } | AttemptEnd::Aborted(_)));
        let is_recorded = matches!(
            end,
            Some(AttemptEnd::Recorded(_) | AttemptEnd::Led { .. } | AttemptEnd::Continued)
        );
        let has_result = is_recorded || matches!(end, Some(AttemptEnd::Succeeded(_)));
        let disposition = match end {
            // A cancelled job's failure may be due to the cancellation, so record it as cancelled.
            // A successful result is kept.
            _ if held.is_cancelled && !has_result => Disposition::Cancelled,
            _ if is_disowned && !has_result => spec.cut_off(
                "aborted because its node had lost the claim".to_owned(),
                LEASE_EXPIRY_DELAY,
            ),
            Some(end) => {
                let of_handler = self.config.policies.get(&spec.handler).copied();
                held.job.disposition(of_handler.unwrap_or_default().policy, end)
            }
            // The store ignores this if another node already owns the job.
            None => spec
                .cut_off("aborted because its node's lease expired".to_owned(), LEASE_EXPIRY_DELAY),
        };
        let moves = matches!(
            (&disposition, is_unfit),
            (Disposition::RetryAfter { .. }, _) | (Disposition::GivenUp { .. }, true)
        );
        if let Some(peers) = self.peers.as_ref().filter(|_| moves) {
            held.retry_on = peers.successor(spec).cloned();
        }
        let may_wait = !held.is_cancelled && !held.is_urgent && may_delay(&held.job, &disposition);
        // A successor may be waiting for this job's permit, so have a credit ready. If this job went
        // first, also keep its slot for the successor.
        let (is_scarce, is_contended) = (held.job.permit == Permit::Scarce, held.is_contended);
        if is_scarce {
            self.credits.refill();
        } else if is_contended && held.has_credit && !is_permit_awaited {
            self.credits.pass_on();
        }
        if (is_scarce && held.is_urgent || is_contended && !has_successor) && !self.closed {
            // A successor from the deque needs only its start committed.
            self.kept.keep(now, ran, self.credits.start_time() * 2 * u32::from(is_contended));
        }
        let since = if may_wait { now + self.credits.completion_hold() } else { now };
        held.phase = JobPhase::Recording { disposition, ran, is_replaced: false, since };
        self.shards.end(shard);
        self.running -= usize::from(has_slot);
        let len = held.chunk_position.map_or(1, |chunk_position| chunk_position.len);
        let is_measured = held.charged_to.is_some() && !self.residents.contains(serial);
        // The estimate decides how many jobs are started ahead. Those will not be of a full gate, if
        // there are others.
        let is_other = |it: &TrackedJob| {
            !it.is_contended && matches!(it.phase, JobPhase::Running { has_slot: true, .. })
        };
        if is_measured && !(is_contended && self.jobs.values().any(is_other)) {
            self.credits.observe_chunk(ran, len);
        }
        self.leave(serial, Some(ran));
        if is_recorded {
            self.ended(serial);
            self.notify_if_idle();
        } else if may_wait && (self.outbox.has_ends() || self.in_hand >= self.config.slots) {
            self.outbox.end(serial, now + self.credits.completion_hold());
        } else {
            self.record(serial);
        }
        self.fill_slots(now);
    }

    fn record(&mut self, serial: Serial) {
        self.outbox.end(serial, Instant::ZERO);
    }

    fn finish_answered(&mut self, now: Instant, serial: Serial, outcome: FinishOutcome) {
        match outcome {
            FinishOutcome::NotYet => {
                self.record_again.push_back((now + RECORD_AGAIN, serial));
                return;
            }
            FinishOutcome::Recorded => self.ended(serial),
            FinishOutcome::BatchRejected => return self.finish([serial]),
            FinishOutcome::Rejected(reason) => return self.record_rejection(serial, &reason),
            FinishOutcome::TooLate | FinishOutcome::Never => {}
        }
        self.forget(serial);
    }

    /// Sends these completions to the store in one request.
    fn finish(&mut self, jobs: impl IntoIterator<Item = Serial>) {
        let completions = self.completions(jobs, false);
        if !completions.serials.is_empty() {
            self.effects.push_back(Effect::Finish(completions));
        }
    }

    fn completions(
        &mut self,
        jobs: impl IntoIterator<Item = Serial>,
        is_handed_over: bool,
    ) -> CompletionBatch {
        let mut all = CompletionBatch { is_handed_over, ..CompletionBatch::default() };
        for serial in jobs {
            let Some(held) = self.jobs.get_mut(&serial) else { continue };
            let JobPhase::Recording { disposition, .. } = &held.phase else { continue };
            held.is_handed_over = is_handed_over;
            all.serials.push(serial);
            all.runs.push(held.run.clone());
            all.ended.push((held.job.claim(), disposition.clone()));
            all.reassigned.extend(held.retry_on.clone().map(|node| (held.job.claim(), node)));
        }
        all
    }

    /// Replaces a result or error that the store has rejected with a plain error message. If the
    /// store rejects that too, the executor forgets the job, and later audits of the node's claims
    /// find it.
    fn record_rejection(&mut self, serial: Serial, reason: &str) {
        self.jobs.entry(serial).and_modify(|held| held.run.log = None);
        match self.jobs.get_mut(&serial).map(|held| &mut held.phase) {
            Some(JobPhase::Recording { disposition, is_replaced: is_replaced @ false, .. }) => {
                *is_replaced = true;
                replace_text(disposition, reason);
                self.finish([serial]);
            }
            _ => self.forget(serial),
        }
    }

    fn ended(&mut self, serial: Serial) {
        let Some(held) = self.jobs.remove(&serial) else { return };
        let (unblocks, priority) = (held.unblocks(), held.job.spec.priority);
        let TrackedJob { job, stolen, retry_on, is_handed_over, phase, .. } = held;
        let (disposition, ran) = match phase {
            JobPhase::Recording { disposition, ran, .. } => (disposition, ran),
            // The store cancels a job whose start is undone after its cancellation.
            _ => (Disposition::Cancelled, Duration::ZERO),
        };
        let (failed, again_in) = (disposition.is_failure(), disposition.delay());
        let is_step_backoff = disposition.is_step_backoff();
        let (recorded, error) = disposition.into_outcome(job.attempt);
        // Report only the attempts that show whether this node is healthy. Snoozes and
        // cancellations do not. Nor do the retries of a pinned job: they all run here, so one bad
        // job could look like a broken node.
        let is_repeat = job.spec.pinned && job.attempt > 1;
        if (failed || matches!(recorded, Some(Recorded::Succeeded(_)))) && !is_repeat {
            self.report(ExecutorReport::Attempt { job: job.spec.clone(), has_failed: failed });
        }
        match (again_in.map(|due_in| Nudge { priority, due_in }), retry_on) {
            (Some(nudge), Some(node)) => {
                let is_last = failed && job.attempt.saturating_add(1) >= job.spec.max_attempts;
                self.report(ExecutorReport::Moved(node, nudge, is_last.then(|| job.spec.clone())));
            }
            (Some(nudge), None) => self.report(ExecutorReport::Requeued(nudge)),
            (None, _) => {}
        }
        if !is_handed_over && unblocks {
            self.report(ExecutorReport::Requeued(Nudge::now(priority)));
        } else if !is_handed_over && job.permit == Permit::Spare {
            self.report(ExecutorReport::PermitFreed);
        }
        self.effects.push_back(Effect::Ended {
            job,
            stolen,
            ran,
            recorded,
            again_in,
            error,
            failed,
            is_step_backoff,
        });
    }

    // Blocked arbiters.

    /// Records that the handler of `serial` blocks its shard, and frees the slots of the jobs
    /// stalled there.
    fn blocked(&mut self, now: Instant, shard: usize, serial: Serial) {
        let Some(blocks) = self.jobs.get(&serial) else { return };
        let is_there = matches!(blocks.phase, JobPhase::Running { shard: of, .. } if of == shard);
        if !is_there {
            return;
        }
        if self.shards.block(shard, blocks.job.spec.clone()) {
            // Tell the dispatcher which tenants and handlers block a thread before it receives the
            // freed credits.
            self.report_blocked_kinds();
            self.make_room_beside(shard, serial);
        }
        self.release_blocked();
        self.fill_slots(now);
    }

    fn report_blocked_kinds(&mut self) {
        let held_up = self.shards.blocked_kinds();
        if held_up != self.held_up {
            self.held_up.clone_from(&held_up);
            self.report(ExecutorReport::BlockedKinds(held_up));
        }
    }

    /// Frees the slots and credits of all jobs on a blocked shard except the blocker, and recalls
    /// those that have not been polled yet.
    fn make_room_beside(&mut self, shard: usize, serial: Serial) {
        let chunk = self.jobs.get(&serial).and_then(|held| held.chunk);
        let serial = chunk.and_then(|chunk| self.chunks.bearer(chunk)).unwrap_or(serial);
        let mut repaid = 0;
        // Iterate in reverse, because each recalled job goes to the front of the ready queue.
        for (other, held) in self.jobs.iter_mut().rev() {
            let JobPhase::Running { shard: of, has_slot, .. } = &mut held.phase else { continue };
            if *other == serial || *of != shard || !std::mem::replace(has_slot, false) {
                continue;
            }
            self.running -= 1;
            repaid += usize::from(!std::mem::replace(&mut held.is_repaid, true));
            self.effects
                .extend(held.chunk_position.is_none().then_some(Effect::Recall { serial: *other }));
        }
        self.take_back_credits(repaid);
    }

    /// Releases the ready jobs that wait for a blocked shard. They would otherwise hold the credits
    /// that other jobs need to use the free slots.
    fn release_blocked(&mut self) {
        if self.running >= self.config.slots || !self.shards.is_any_free() {
            return;
        }
        let (shards, jobs) = (&self.shards, &self.jobs);
        let is_held_up = |serial: &Serial| {
            jobs.get(serial).is_some_and(|held| shards.choose(&held.job.spec).is_none())
        };
        let (held_up, ready) = self.ready.iter().copied().partition(is_held_up);
        self.ready = ready;
        self.release(held_up);
    }

    fn unblocked(&mut self, now: Instant, shard: usize) {
        self.shards.unblock(shard);
        self.report_blocked_kinds();
        for (serial, held) in &mut self.jobs {
            if let JobPhase::Running { shard: of, has_slot, .. } = &mut held.phase
                && held.chunk.is_none_or(|chunk| self.chunks.bearer(chunk) == Some(*serial))
                && *of == shard
                && !self.residents.contains(*serial)
                && !std::mem::replace(has_slot, true)
            {
                self.running += 1;
                self.credits.take_again(usize::from(std::mem::take(&mut held.is_repaid)));
            }
        }
        self.fill_slots(now);
    }

    fn recalled(&mut self, now: Instant, serial: Serial) {
        let Some(held) = self.jobs.get_mut(&serial) else { return };
        let JobPhase::Running { shard, has_slot, .. } = held.phase else { return };
        held.phase = JobPhase::Ready { since: now };
        self.threads.end(held.job.claim());
        self.shards.end(shard);
        self.running -= usize::from(has_slot);
        let is_held_up = self.shards.is_any_free() && self.shards.choose(&held.job.spec).is_none();
        if held.is_cancelled || self.closed || (is_held_up && self.running < self.config.slots) {
            self.release([serial]);
        } else {
            self.ready.push_front(serial);
        }
        self.fill_slots(now);
    }

    // Undoing the starts of jobs that will not run here.

    /// Returns the deadline for the oldest ready job to get a slot, or `None` while slots and
    /// threads are free.
    fn ahead_until(&self) -> Option<Instant> {
        if self.running < self.config.slots && !self.threads.are_busy(self.config.threads) {
            return None;
        }
        // Urgent jobs are inserted at the front, so the oldest job is either one of them or the
        // first job after them.
        let ready = || self.ready.iter().filter_map(|serial| self.jobs.get(serial));
        let urgent = ready().take_while(|held| held.goes_first()).count();
        let since = ready().take(urgent + 1).filter_map(|held| match held.phase {
            JobPhase::Ready { since } => Some(since),
            _ => None,
        });
        Some(since.min()? + self.credits.ahead_wait())
    }

    /// Returns the time at which the estimated job duration proves too short, if the current jobs
    /// are still running then. Thieves rely on the estimate, and do not steal this node's queued
    /// jobs until the estimate is corrected.
    fn outlasted_at(&self) -> Option<Instant> {
        let is_short = (1..micros(STARTED_AHEAD_WAIT) / 2).contains(&self.credits.service_us());
        // If jobs are waiting in the executor, the estimate is corrected when their wait times out.
        // Otherwise the check is needed even with free slots, because a per-node limit may keep
        // queued jobs from using them.
        let are_all_running = self.running > 0 && self.in_hand == self.running;
        (is_short && are_all_running).then(|| self.began_at + STARTED_AHEAD_WAIT)
    }

    /// Notes that the running jobs have held their slots for `so_far` on average.
    fn outlasted(&mut self, so_far: Duration) {
        self.credits.observe_running(so_far);
        if self.credits.granted() > self.in_hand {
            self.report(ExecutorReport::Outlasted);
        }
    }

    /// Releases the jobs that have waited too long for a slot, and updates the duration estimate
    /// from the running jobs.
    fn release_late(&mut self, now: Instant) {
        if self.ahead_until().is_none_or(|until| now < until) {
            return;
        }
        let wait = self.credits.ahead_wait();
        let ran = self.jobs.values().filter_map(|held| match held.phase {
            JobPhase::Running { since, has_slot: true, .. } => Some(now.saturating_since(since)),
            _ => None,
        });
        let slots = u32::try_from(self.running).unwrap_or(u32::MAX).max(1);
        self.outlasted(ran.sum::<Duration>() / slots);
        let is_late = |it: &Serial| self.ready_since(*it).is_some_and(|since| since + wait <= now);
        let (late, ready): (VecDeque<Serial>, _) = self.ready.iter().copied().partition(is_late);
        self.ready = ready;
        self.release(late);
    }

    /// Returns jobs that will not run here to the store, and undoes their starts if they have any.
    fn release(&mut self, jobs: impl IntoIterator<Item = Serial>) {
        for serial in jobs {
            self.leave(serial, None);
            let Some(held) = self.jobs.get_mut(&serial) else { continue };
            if let JobPhase::Waiting { .. } =
                std::mem::replace(&mut held.phase, JobPhase::Returning)
            {
                let (claim, generation) = (held.job.claim(), held.generation);
                self.effects.push_back(Effect::Release { claim, generation });
                self.returned(serial);
            } else {
                self.request_unstart(serial);
            }
        }
    }

    fn request_unstart(&mut self, serial: Serial) {
        let Some(TrackedJob { job, generation, waited, .. }) = self.jobs.get(&serial) else {
            return;
        };
        let due_for = (job.permit != Permit::None).then(|| job.due_for + *waited);
        let (generation, claim) = (*generation, job.claim());
        self.effects.push_back(Effect::Unstart { serial, generation, claim, due_for });
    }

    /// Forgets a job that is in the store again. If the job can run here, lets the dispatcher claim
    /// it.
    fn returned(&mut self, serial: Serial) {
        if let Some(TrackedJob { job, .. }) = self.jobs.get(&serial)
            && self.config.policies.contains_key(&job.spec.handler)
        {
            self.report(ExecutorReport::Requeued(Nudge::now(job.spec.priority)));
        }
        self.forget(serial);
    }

    // Cancellation.

    /// Cancels the jobs of these claims. Running handlers are notified, and the others never start.
    fn cancel(&mut self, claims: &[Claim]) {
        let is_new = |held: &TrackedJob| !held.is_cancelled && claims.contains(&held.job.claim());
        let cancelled = self.jobs.iter().filter(|(_, held)| is_new(held));
        for serial in cancelled.map(|(serial, _)| *serial).collect::<Vec<_>>() {
            let Some(held) = self.jobs.get_mut(&serial) else { continue };
            held.is_cancelled = true;
            match held.phase {
                JobPhase::Running { .. } => self.effects.push_back(Effect::Cancel { serial }),
                JobPhase::Ready { .. } => {
                    self.ready.retain(|ready| *ready != serial);
                    self.release([serial]);
                }
                // The handler has not started, or has already returned.
                JobPhase::Waiting { .. }
                | JobPhase::Starting { .. }
                | JobPhase::Recording { .. }
                | JobPhase::Returning => {}
            }
        }
    }

    /// Cancels the handlers of these claims. The jobs themselves are not cancelled, because other
    /// nodes may own them now.
    fn disown(&mut self, claims: &[Claim]) {
        for (&serial, held) in &mut self.jobs {
            if let JobPhase::Running { is_disowned: is_disowned @ false, .. } = &mut held.phase
                && claims.contains(&held.job.claim())
            {
                *is_disowned = true;
                self.effects.push_back(Effect::Cancel { serial });
            }
        }
    }

    /// Aborts all unfinished jobs. Pending completions are kept: the store checks their fencing
    /// tokens, so recording them is safe even without a lease.
    fn cancel_all(&mut self) {
        let unfinished = |held: &TrackedJob| {
            !matches!(held.phase, JobPhase::Recording { .. } | JobPhase::Returning)
        };
        let cancelled: Vec<Serial> =
            self.jobs.iter().filter(|(_, held)| unfinished(held)).map(|(s, _)| *s).collect();
        for serial in cancelled {
            if let Some(TrackedJob { phase: JobPhase::Running { shard, .. }, .. }) =
                self.jobs.get(&serial)
            {
                self.shards.end(*shard);
                self.effects.push_back(Effect::Abort { serial });
            }
            self.leave(serial, None);
            self.forget(serial);
        }
        self.waiting.clear();
        self.exclusive_runs = ExclusiveRuns::default();
        self.ready.clear();
        self.running = 0;
    }

    // Bookkeeping for jobs that have left.

    /// Takes back a job's credit, and reports to the dispatcher that the job has left. `ran` is the
    /// job's slot time, or `None` if it never ran.
    fn leave(&mut self, serial: Serial, ran: Option<Duration>) {
        if self.residents.remove(serial) {
            return;
        }
        self.leave_chunk(serial);
        self.leave_cap(serial);
        let Some(held) = self.jobs.get_mut(&serial) else { return };
        let TrackedJob { is_urgent, charged_to, .. } = *held;
        let is_owed = !std::mem::replace(&mut held.is_repaid, true);
        self.left.push(DepartedJob { job: held.job.clone(), is_urgent, ran, charged_to });
        if held.needs_thread {
            self.threads.end(held.job.claim());
            self.report_threads();
        }
        self.in_hand -= usize::from(charged_to.is_some());
        self.take_back_credits(usize::from(is_owed));
    }

    fn report_threads(&mut self) {
        if let Some(threads) = self.threads.take_change() {
            self.report(ExecutorReport::AbandonedThreads(threads));
        }
    }

    fn forget(&mut self, serial: Serial) {
        self.jobs.remove(&serial);
        self.notify_if_idle();
    }

    fn notify_if_idle(&mut self) {
        if self.idle_awaited && self.jobs.is_empty() {
            self.idle_awaited = false;
            self.effects.push_back(Effect::Idle);
        }
    }

    /// Takes back the credits of `jobs` jobs. The next flush decides how many to grant again.
    fn take_back_credits(&mut self, jobs: usize) {
        self.credits.give_back(jobs);
        self.request_flush();
    }

    fn grant_credits(&mut self) {
        let more = if self.is_paused { 0 } else { self.credits.grant(self.in_hand) };
        if more > 0 || !self.left.is_empty() {
            let (left, pace) = (std::mem::take(&mut self.left), self.credits.pace());
            self.report(ExecutorReport::Credit { more, left, pace });
        }
    }

    /// Sends a report, unless the node is shutting down and takes no more jobs.
    fn report(&mut self, report: ExecutorReport) {
        if !self.closed {
            self.reports.push(report);
        }
    }

    // Batching.

    fn request_flush(&mut self) {
        if !std::mem::replace(&mut self.is_flush_requested, true) {
            self.effects.push_back(Effect::RequestFlush);
        }
    }

    /// Requests a flush if any write is due. Completions are held back only while another batch of
    /// starts is expected and no job is waiting to be started.
    fn review_outbox(&mut self, now: Instant) {
        let expects_starts = self.credits.is_batching() && !self.closed && self.in_hand > 0;
        if !expects_starts || !self.waiting.is_empty() {
            self.outbox.stop_holding();
        }
        if self.outbox.is_due(now) {
            self.request_flush();
        }
    }

    /// Divides starts or completions into store requests. A tenant that is alone needs only one.
    fn parts(&self, now: Instant, jobs: Vec<Serial>) -> Vec<Vec<Serial>> {
        if !self.contention.is_shared(now) {
            return vec![jobs];
        }
        let mut groups = IndexMap::<_, Vec<_>>::new();
        for serial in jobs {
            let Some(held) = self.jobs.get(&serial) else { continue };
            let tenant = &held.job.spec.tenant;
            let (group, units) = match (&held.phase, held.chunk) {
                (JobPhase::Recording { disposition, .. }, _) => (Some(tenant), disposition.units()),
                // The jobs of a chunk start together.
                (_, Some(chunk)) => (None, usize::from(chunk == serial)),
                // Ordinary starts keep the order in which the dispatcher has interleaved tenants.
                (_, None) => (held.is_urgent.then_some(tenant), 1),
            };
            groups.entry(group).or_default().push((serial, tenant, units));
        }
        groups.into_sorted().into_values().flat_map(parts::split).collect()
    }

    fn flush(&mut self, now: Instant) {
        self.grant_credits();
        self.review_outbox(now);
        self.is_flush_requested = false;
        let (starts, ends) = self.outbox.take(now);
        for serial in &ends {
            if let Some(JobPhase::Recording { since, .. }) =
                self.jobs.get_mut(serial).map(|it| &mut it.phase)
            {
                *since = now.min(*since);
            }
        }
        let mut by_generation = IndexMap::<Generation, Vec<Serial>>::new();
        for serial in starts {
            let Some(held) = self.jobs.get(&serial) else { continue };
            by_generation.entry(held.generation).or_default().push(serial);
        }
        for (generation, starts) in by_generation.into_sorted() {
            for serials in self.parts(now, starts) {
                let claims = serials.iter().map(|serial| self.jobs[serial].job.claim()).collect();
                self.effects.push_back(Effect::Start { serials, generation, claims });
            }
        }
        let mut parts = self.parts(now, ends);
        // One part travels with the next claim. Beside other tenants, it must not make that claim
        // wait for its own tenant's backlog.
        let is_shared = self.contention.is_shared(now);
        let may_travel = |part: &[Serial]| {
            !is_shared
                || part.iter().filter_map(|it| self.jobs.get(it)).all(TrackedJob::may_overtake)
        };
        let travellers = parts.iter().enumerate().filter(|(_, part)| may_travel(part));
        let unblocking = travellers.flat_map(|(at, part)| {
            let held = part.iter().filter_map(|serial| self.jobs.get(serial));
            held.filter(|held| held.unblocks()).map(move |held| (held.job.spec.priority, at))
        });
        if let Some((priority, at)) = unblocking.max().filter(|_| !self.closed) {
            let completions = self.completions(parts.remove(at), true);
            self.report(ExecutorReport::Handover { completions, priority });
        }
        parts.into_iter().for_each(|part| self.finish(part));
    }
}

impl TrackedJob {
    /// Takes over a chunk's credit, its slot and its tenant's charge from the job that has held
    /// them so far.
    fn inherit(&mut self, from: &mut Self) {
        self.is_repaid = std::mem::replace(&mut from.is_repaid, true);
        self.charged_to = self.charged_to.or_else(|| from.charged_to.take());
        if let (JobPhase::Running { has_slot, .. }, JobPhase::Running { has_slot: had_slot, .. }) =
            (&mut self.phase, &mut from.phase)
        {
            *has_slot = std::mem::take(had_slot);
        }
    }

    fn goes_first(&self) -> bool {
        self.is_urgent || self.is_contended
    }

    fn may_overtake(&self) -> bool {
        matches!(&self.phase, JobPhase::Recording { disposition, .. } if report::may_overtake(disposition))
    }

    /// Whether other jobs may be waiting for the completion of this one.
    fn unblocks(&self) -> bool {
        use Disposition::{GivenUp, RetryAfter, Snoozed};
        let is_retried = matches!(
            self.phase,
            JobPhase::Recording {
                disposition: RetryAfter { .. } | GivenUp { .. } | Snoozed { .. },
                ..
            }
        );
        self.job.permit == Permit::Scarce || (self.job.spec.terms.is_exclusive() && !is_retried)
    }
}

/// Whether the job would never run again if the node crashed after starting it.
pub(super) fn is_last_attempt(job: &ClaimedJob) -> bool {
    job.spec.terms.at_most_once || job.attempt >= job.spec.max_attempts
}

/// Whether it is safe to hold back a completion for a batch. Returns `false` if the job has a
/// serial, debounce or unique key, or a scarce permit. Such keys and permits block other jobs until
/// the completion is recorded.
fn may_delay(job: &ClaimedJob, disposition: &Disposition) -> bool {
    let has_key = job.spec.terms.is_exclusive() || job.spec.terms.unique.is_some();
    matches!(disposition, Disposition::Succeeded(_) | Disposition::RetryAfter { .. })
        && !(has_key || job.permit == Permit::Scarce || job.is_suspect || is_last_attempt(job))
}

/// Replaces the text of `disposition` with an ASCII error, which every store can hold.
pub(crate) fn replace_text(disposition: &mut Disposition, reason: &str) {
    let printable = |c: char| if c.is_ascii_graphic() || c == ' ' { c } else { '?' };
    let reason: String = reason.chars().take(REJECTION_CHARS_MAX).map(printable).collect();
    match disposition {
        Disposition::Succeeded(_) => {
            let error =
                format!("the handler succeeded, but its result could not be stored: {reason}");
            *disposition = Disposition::Dead(error);
        }
        Disposition::RetryAfter { error, .. }
        | Disposition::Snoozed { reason: error, .. }
        | Disposition::GivenUp { error, .. }
        | Disposition::Dead(error)
        | Disposition::Interrupted(error) => {
            *error = format!("the error of this attempt could not be stored: {reason}");
        }
        Disposition::Cancelled => {}
    }
}

impl Machine for Executor {
    type Input = Input;
    type Effect = Effect;

    fn handle(&mut self, now: Instant, input: Input) {
        self.credits.observe_slots(now, self.running, self.load());
        match input {
            Input::Run(assignment) => self.run(now, assignment),
            Input::RunChunk(jobs) => self.run_chunk(now, jobs),
            Input::Record(serials) => {
                self.parts(now, serials).into_iter().for_each(|part| self.finish(part));
            }
            Input::Repaid(credits) => self.take_back_credits(credits),
            Input::StartAnswered { serial, may_run } => self.start_answered(now, serial, may_run),
            Input::StartFailed { serial } if !self.closed => {
                self.record_again.push_back((now + RECORD_AGAIN, serial));
            }
            Input::StartFailed { serial } => self.start_answered(now, serial, false),
            Input::Logged { serial, log } => {
                self.jobs.entry(serial).and_modify(|held| held.run.log = Some(log));
            }
            Input::Returned { serial, end } => self.left_slot(now, serial, Some(end)),
            Input::Rest { serial } => self.rest(now, serial),
            Input::Resume { serial } => {
                self.residents.resume(now, serial);
                self.fill_slots(now);
            }
            Input::LeaseExpired { serial } => self.left_slot(now, serial, None),
            Input::FinishAnswered { serial, outcome } => self.finish_answered(now, serial, outcome),
            Input::Recalled { serial } => self.recalled(now, serial),
            Input::Blocked { shard, serial } => self.blocked(now, shard, serial),
            Input::Unblocked { shard } => self.unblocked(now, shard),
            Input::Abandoned { claim, is_running } => {
                self.threads.set_abandoned(claim, is_running);
                self.report_threads();
                self.fill_slots(now);
            }
            Input::Peers(peers) => self.peers = Some(peers),
            Input::CancelAll => self.cancel_all(),
            Input::Cancelled(claims) => self.cancel(&claims),
            Input::Disowned(claims) => self.disown(&claims),
            Input::Unstarted { serial, is_done: false } if !self.closed => {
                self.record_again.push_back((now + RECORD_AGAIN, serial));
            }
            Input::Unstarted { serial, is_done: true }
                if self.jobs.get(&serial).is_some_and(|held| held.is_cancelled) =>
            {
                self.ended(serial);
                self.notify_if_idle();
            }
            Input::Unstarted { serial, .. } => self.returned(serial),
            Input::AwaitIdle => {
                (self.closed, self.idle_awaited) = (true, true);
                let (waiting, ready) =
                    (std::mem::take(&mut self.waiting), std::mem::take(&mut self.ready));
                self.release_waiting(waiting);
                self.release(ready);
                self.notify_if_idle();
            }
            Input::Paused(is_paused) => {
                if std::mem::replace(&mut self.is_paused, is_paused) && !is_paused {
                    self.request_flush();
                }
            }
            Input::Flush => self.flush(now),
        }
        self.review_caps(now);
        self.start_waiting(now);
        self.review_exclusive_run(now);
        self.review_outbox(now);
    }

    fn handle_timeout(&mut self, now: Instant) {
        self.credits.observe_slots(now, self.running, self.load());
        while let Some((_, serial)) = self.record_again.pop_front_if(|(at, _)| *at <= now) {
            match self.jobs.get(&serial) {
                Some(TrackedJob { phase: JobPhase::Starting { .. }, .. }) => {
                    self.request_start(now, serial);
                }
                Some(TrackedJob { phase: JobPhase::Returning, .. }) => self.request_unstart(serial),
                _ => self.record(serial),
            }
        }
        if self.kept.expire(now) {
            self.fill_slots(now);
        }
        self.release_late(now);
        if self.outlasted_at().is_some_and(|at| at <= now) {
            self.outlasted(STARTED_AHEAD_WAIT);
            self.report(ExecutorReport::Credit {
                more: 0,
                left: Vec::new(),
                pace: self.credits.pace(),
            });
        }
        self.release_deferred(now);
        self.review_caps(now);
        self.start_waiting(now);
        self.review_exclusive_run(now);
        if self.outbox.take_refill(now) {
            self.credits.refill();
            self.request_flush();
        }
        self.review_outbox(now);
    }

    fn poll_effect(&mut self) -> Option<Effect> {
        self.effects.pop_front().or_else(|| take_batch(&mut self.reports).map(Effect::Reports))
    }

    fn poll_timeout(&self) -> Option<Instant> {
        let again = self.record_again.front().map(|(at, _)| *at);
        let is_awaited =
            !self.is_paused && (self.is_running_exclusively || !self.waiting.is_empty());
        let first = self.exclusive_runs.poll_timeout(&self.shards).filter(|_| is_awaited);
        let ends = self.outbox.poll_timeout().filter(|_| !self.is_flush_requested);
        let kept = self.kept.poll_timeout();
        [again, first, ends, kept, self.deferred_until, self.ahead_until(), self.outlasted_at()]
            .into_iter()
            .flatten()
            .chain(self.caps_deadline())
            .min()
    }
}
