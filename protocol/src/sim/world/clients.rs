//! Simulated clients. They submit jobs, resubmit them if no response arrives, await their outcomes
//! and cancel some of them.

use std::sync::Arc;
use std::time::Duration;

use super::World;
use crate::dispatch::deque::{self, PendingInserts};
use crate::dispatch::notice::Notice;
use crate::dispatch::outcomes::{AwaitReply, Input, WaiterId};
use crate::fair::StoredWeights;
use crate::flow::notes::rewind_point;
use crate::id::{Generation, JobId, NodeId, Owner};
use crate::job::{Due, JobSpec, Terms};
use crate::sim::host::HostIx;
use crate::sim::jobs::{
    LedgerMessage, LedgerOp, Message, NodePart, Refused, SimStoreCall, ToActors, ToDeque,
};
use crate::sim::state::{ClientEvent, JobPlan, JobsEvent, Path, Process, SubmittedJob};
use crate::store::flows::runs::{ReadFlow, Rewind, Rewound};
use crate::store::flows::signals::{PostSignal, Posted};
use crate::store::{Cancel, Insert, JobUpdate, NewJob, RetryJobs, StepRecord, UpdateJobs};
use crate::wire::nudge::Nudge;

/// How long a client waits for a ticket before resubmitting the job. At the same interval, a
/// waiting client checks that its node is still alive.
const RETRY_AFTER: Duration = Duration::from_secs(2);

impl World {
    /// Submits a job to `host`, and returns the job's id. If no ticket arrives, the client retries
    /// on any running host.
    pub fn submit(&mut self, host: HostIx, order: JobPlan) -> JobId {
        let ms = u64::try_from(order.due_after.as_millis()).unwrap_or(u64::MAX);
        let due = match order.by_wall_clock {
            _ if ms == 0 => Due::AtOnce,
            true => Due::At { unix_ms: self.wall_clock_ms(host) + ms },
            false => Due::After { ms },
        };
        let job = self.want(order, due);
        self.submit_at(host, job);
        job
    }

    /// Inserts a job directly into the store, as SQL and the command line do. No node learns of it
    /// until it is [announced](Self::announce) or found by a poll.
    pub fn import(&mut self, order: JobPlan, affinity: NodeId) -> JobId {
        let job = self.want(order, Due::AtOnce);
        let spec = self.spec(0, job).map(Arc::new);
        let new = spec.map(|spec| NewJob {
            spec,
            affinity: affinity.clone(),
            claim: false,
            start: false,
        });
        let owner = Owner { node: affinity, generation: Generation::default() };
        let insert = Insert { owner, jobs: new.into_iter().collect() };
        let mut pending = PendingInserts::default();
        pending.push(Vec::new(), job);
        for batch in pending.take() {
            let (now, call) = (self.store_time(), SimStoreCall::Insert(batch, insert.clone()));
            let (_, applied) = self.with_jobs_mut().store.apply(now, call, None, None);
            self.check_store(0, &applied);
        }
        self.accepted(0, job, Ok(job));
        job
    }

    /// Announces imported jobs to every host, as a store does.
    pub fn announce(&mut self, ticket: u64) {
        let opens_window = ticket.is_multiple_of(2);
        for host in 0..self.hosts.len() {
            let notice =
                Notice::Announced { node: None, nudge: Nudge::now(0), ticket, opens_window };
            self.notify(host, notice);
        }
    }

    /// Delivers a notice from the store to a host.
    pub(super) fn notify(&mut self, host: HostIx, notice: Notice) {
        self.post_to_part(
            host,
            NodePart::Outside,
            Message::Deque(ToDeque::Input(deque::Input::Notice(notice))),
        );
    }

    /// Gives a host the stored weights of tenants, as its lease keeper does after a renewal.
    pub fn set_weights(&mut self, host: HostIx, weights: StoredWeights) {
        let input = ToDeque::Input(deque::Input::Weights(weights));
        self.post_to_part(host, NodePart::Outside, Message::Deque(input));
    }

    /// Makes every running host submit the same job, as nodes without stored schedules do at a
    /// tick.
    ///
    /// Each host submits when its own wall clock reaches the tick. The tick is the current time on
    /// the clock that is furthest ahead. The job is due at the tick, regardless of `order`.
    pub fn tick(&mut self, order: JobPlan) -> JobId {
        let shown: Vec<u64> = (0..self.hosts.len()).map(|host| self.wall_clock_ms(host)).collect();
        let unix_ms = shown.iter().copied().max().unwrap_or_default();
        let job = self.want(order, Due::At { unix_ms });
        for (host, shown_ms) in shown.into_iter().enumerate() {
            let left = Duration::from_millis(unix_ms - shown_ms);
            self.schedule_jobs(left, JobsEvent::Client(ClientEvent::Tick(host, job)));
        }
        self.schedule_jobs(RETRY_AFTER, JobsEvent::Client(ClientEvent::Check(job)));
        job
    }

    fn want(&mut self, order: JobPlan, due: Due) -> JobId {
        let nth = self.with_jobs().clients.wanted.len() as u64 + 1;
        let job = JobId::from_parts(nth, [0; 10]);
        self.want_as(job, order, due, None);
        job
    }

    pub(super) fn want_as(
        &mut self,
        job: JobId,
        order: JobPlan,
        due: Due,
        message: Option<(Path, LedgerOp)>,
    ) {
        let wanted = SubmittedJob {
            order,
            accepted: None,
            awaits: job,
            outcome: None,
            unknown: false,
            outcomes_received: 0,
            begun: None,
            begun_on: None,
            message,
            sent: self.now(),
            due,
            submitted: None,
            awaited: None,
        };
        self.with_jobs_mut().clients.wanted.insert(job, wanted);
    }

    /// Sends a signal through `host`. The claim that comes with it is a separate request here, so
    /// anything can happen between the two.
    pub fn signal(&mut self, host: HostIx, signal: &PostSignal) -> Posted {
        self.post_to_part(host, NodePart::Outside, Message::Deque(ToDeque::Signalled));
        self.ask(signal)
    }

    /// Makes a job's client request its cancellation.
    pub fn cancel(&mut self, job: JobId) {
        self.schedule_jobs(Duration::ZERO, JobsEvent::Client(ClientEvent::Cancel(job)));
    }

    /// Retries a job as an operator does, and returns `true` if it was requeued. A client keeps the
    /// first outcome that it has received.
    pub fn retry(&mut self, job: JobId) -> bool {
        let is_requeued = self.ask(&RetryJobs { jobs: vec![job] }) == [job];
        self.operated(job, is_requeued)
    }

    /// Updates a job as an operator does, and returns `true` if it was still waiting.
    pub fn update(&mut self, job: JobId, update: JobUpdate) -> bool {
        let is_updated = self.ask(&UpdateJobs { jobs: vec![job], update }) == [job];
        // As in `operated`, a revoked claim does not belong to the next request.
        self.with_jobs_mut().store.take_changes();
        (0..self.hosts.len()).for_each(|host| self.notify(host, Notice::Nudge(Nudge::WAKE)));
        is_updated
    }

    /// Rewinds a flow as an operator does, and returns `true` unless that is refused.
    pub fn rewind(&mut self, job: JobId, step: &str) -> bool {
        let flow = self.ask(&ReadFlow { job });
        let Some(from) = rewind_point(&flow.steps, step) else { return false };
        let is_done = self.ask(&Rewind { job, run: flow.run, from }) == Rewound::Done;
        self.operated(job, is_done)
    }

    /// Returns the steps that a flow discarded when it continued in a new run.
    pub fn past_steps(&self, job: &JobId) -> Vec<StepRecord> {
        self.with_jobs().store.past_steps.get(job).cloned().unwrap_or_default()
    }

    fn operated(&mut self, job: JobId, is_requeued: bool) -> bool {
        // Discard the operator's row changes, so that the invariants do not attribute them to the
        // next request.
        self.with_jobs_mut().store.take_changes();
        if is_requeued {
            self.check_invariants(0, |_, invariant| {
                invariant.retried(job);
                Ok(())
            });
            (0..self.hosts.len()).for_each(|host| self.notify(host, Notice::Nudge(Nudge::WAKE)));
        }
        is_requeued
    }

    /// Returns the children and compensations that handlers have tried to store.
    pub fn child_jobs(&self) -> Vec<JobId> {
        self.with_jobs().store.parents.keys().copied().collect()
    }

    /// Iterates over all jobs that clients have submitted.
    pub fn wanted(&self) -> impl Iterator<Item = (&JobId, &SubmittedJob)> {
        self.with_jobs().clients.wanted.iter()
    }

    /// Returns the terms with which a client has submitted `job`.
    pub(crate) fn terms_of(&self, job: &JobId) -> Option<&Terms> {
        Some(&self.with_jobs().clients.wanted.get(job)?.order.terms)
    }

    pub(super) fn submit_at(&mut self, host: HostIx, job: JobId) {
        self.enqueue_at(host, job);
        self.schedule_jobs(RETRY_AFTER, JobsEvent::Client(ClientEvent::Check(job)));
    }

    pub(super) fn enqueue_at(&mut self, host: HostIx, job: JobId) {
        if let Some(spec) = self.spec(host, job) {
            let message = match self.with_jobs().clients.wanted[&job].message {
                Some((Path::Call, _)) => Message::Actors(ToActors::CallActor(spec.into())),
                _ => Message::Deque(ToDeque::Enqueue(spec)),
            };
            self.post_to_part(host, NodePart::Outside, message);
        }
    }

    /// Records that a job is submitted to `host`, and returns its spec.
    fn spec(&mut self, host: HostIx, job: JobId) -> Option<JobSpec> {
        let process = (host, self.hosts[host].process);
        let (enqueued_ms, origin) = (self.wall_clock_ms(host), self.hosts[host].id.clone());
        let wanted = self.with_jobs_mut().clients.wanted.get_mut(&job)?;
        wanted.submitted = Some(process);
        let order = &wanted.order;
        let handler = order.kind.handler();
        Some(JobSpec {
            id: job,
            handler,
            arguments: match wanted.message.clone() {
                Some((_, op)) => {
                    LedgerMessage { play: order.play.arguments(), deed: op }.arguments()
                }
                None => order.play.arguments(),
            },
            key: order.key.as_deref().map(Arc::from),
            tenant: order.tenant.clone(),
            priority: order.priority,
            due: wanted.due,
            max_attempts: order.terms.attempts(order.max_attempts),
            pinned: order.pinned,
            origin,
            enqueued_ms,
            overrides: Default::default(),
            terms: order.terms.clone(),
        })
    }

    /// Picks a random running host, or returns `None` if all are down or leaving.
    fn any_host(&mut self) -> Option<HostIx> {
        let up = (0..self.hosts.len()).filter(|&host| {
            let it = &self.hosts[host];
            it.machines.as_ref().is_some_and(|machines| machines.jobs.is_some()) && !it.leaving
        });
        let up: Vec<HostIx> = up.collect();
        self.rng.choice(up)
    }

    fn await_at(&mut self, host: HostIx, job: JobId) {
        let process = (host, self.hosts[host].process);
        let clients = &mut self.with_jobs_mut().clients;
        clients.last_waiter += 1;
        let waiter = WaiterId(clients.last_waiter);
        clients.waiters.insert(waiter, job);
        let Some(wanted) = clients.wanted.get_mut(&job) else { return };
        wanted.awaited = Some((process, waiter));
        let job = wanted.awaits;
        self.post_to_part(host, NodePart::Outside, Message::Outcomes(Input::Await { waiter, job }));
    }

    fn lives(&self, (host, process): Process) -> bool {
        self.hosts[host].machines.is_some() && self.hosts[host].process == process
    }

    pub(super) fn take_client_event(&mut self, event: ClientEvent) {
        match event {
            ClientEvent::Check(job) => self.check_job(job),
            ClientEvent::Tick(host, job) => {
                if self.hosts[host].machines.is_some() {
                    self.enqueue_at(host, job);
                }
            }
            ClientEvent::Cancel(job) => {
                if let Some(host) = self.any_host() {
                    self.ask_store(host, [SimStoreCall::Cancel(Cancel { jobs: vec![job] })]);
                }
            }
        }
    }

    fn check_job(&mut self, job: JobId) {
        let Some(wanted) = self.with_jobs().clients.wanted.get(&job) else { return };
        if wanted.outcome.is_some() {
            return;
        }
        let (accepted, awaited) = (wanted.accepted.is_some(), wanted.awaited);
        match self.any_host() {
            Some(host) if !accepted => {
                self.submit_at(host, job);
                return;
            }
            Some(host) if awaited.is_none_or(|(process, _)| !self.lives(process)) => {
                self.await_at(host, job);
            }
            _ => {}
        }
        self.schedule_jobs(RETRY_AFTER, JobsEvent::Client(ClientEvent::Check(job)));
    }

    pub(super) fn accepted(&mut self, host: HostIx, job: JobId, accepted: Result<JobId, Refused>) {
        let now = self.now();
        let Some(wanted) = self.with_jobs_mut().clients.wanted.get_mut(&job) else { return };
        // A client that gets no ticket resubmits the job at its next check.
        let Some(stored) = accepted.ok().filter(|_| wanted.accepted.is_none()) else { return };
        wanted.accepted = Some(now);
        wanted.awaits = stored;
        self.await_at(host, job);
    }

    pub(super) fn polled(&mut self, host: HostIx, job: &JobId) {
        let now = self.now();
        if let Some(wanted) = self.with_jobs_mut().clients.wanted.get_mut(job) {
            wanted.begun.get_or_insert(now);
            wanted.begun_on.get_or_insert(host);
        }
    }

    pub(super) fn outcome(&mut self, waiter: WaiterId, answer: AwaitReply) {
        let clients = &mut self.with_jobs_mut().clients;
        let Some(job) = clients.waiters.remove(&waiter) else { return };
        let Some(wanted) = clients.wanted.get_mut(&job) else { return };
        match answer {
            AwaitReply::Outcome(recorded) => {
                wanted.outcomes_received += 1;
                wanted.outcome = Some(recorded);
            }
            AwaitReply::NoSuchJob(_) => wanted.unknown = true,
            AwaitReply::Busy => wanted.awaited = None,
        }
    }
}
