//! Delivers job-related messages between the simulated nodes, the store and the clients.

use std::collections::BTreeMap;
use std::time::Duration;

use super::World;
use crate::dispatch::credit::STARTED_AHEAD_WAIT_MAX;
use crate::dispatch::deque::ServiceChange;
use crate::dispatch::lease;
use crate::dispatch::notice::Notice;
use crate::dispatch::quarantine::QuarantineChange;
use crate::id::{Generation, JobId, NodeId, Owner, QueueName};
use crate::relay::route::is_relayed;
use crate::sim::host::{HostExit, HostIx};
use crate::sim::jobs::{
    AttemptAction, JobKind, Jobs, Message, NodePart, Output, SimStoreCall, handlers_of,
};
use crate::sim::machines::Input;
use crate::sim::network::within;
use crate::sim::state::{Event, JobsEvent, JobsWorld, StealPhase};
use crate::sim::store::{Applied, Sabotage, StoreFaults};
use crate::store::limits::gates::Rules;
use crate::store::limits::rules::{Limit, LimitTarget, SetLimit};
use crate::store::{
    Apply, ClaimStatus, JobRow, Lookup, PauseGate, Register, Registered, SetPaused, StoreTime,
};
use crate::time::Instant;
use crate::wire::datagram::{DatagramBody, DatagramWriter};
use crate::wire::nudge::Nudge;

/// The wall-clock time at which the simulation starts, in milliseconds since the Unix epoch.
const ORIGIN_MS: u64 = 1_700_000_000_000;

/// Returns the arrival time `at`, delayed if necessary to keep the messages of one route in order.
pub(super) fn in_order<K: Ord>(last: &mut BTreeMap<K, Instant>, route: K, at: Instant) -> Instant {
    let last = last.entry(route).or_default();
    *last = at.max(*last);
    *last
}

impl World {
    /// Returns the store's fault settings.
    ///
    /// # Panics
    /// Panics if the world does not run jobs, as do the other job-related methods.
    pub fn store_faults(&mut self) -> &mut StoreFaults {
        &mut self.with_jobs_mut().store.faults
    }

    /// Injects a deliberate bug into the store.
    pub fn sabotage_store(&mut self, sabotage: Sabotage) {
        self.with_jobs_mut().store.sabotage = Some(sabotage);
    }

    /// Stops replication: the next [failover](Self::fail_over) loses all commits from here on.
    pub fn detach_standby(&mut self) {
        let store = &mut self.with_jobs_mut().store;
        store.standby = Some(store.table.clone());
    }

    /// Promotes the store's standby database. The fencing tokens jump ahead, and if the store
    /// detects that commits were lost, all leases become invalid. Once commits were lost, the
    /// invariants that rely on durable commits are no longer checked.
    pub fn fail_over(&mut self, is_loss_detected: bool) {
        if self.with_jobs().store.standby.is_some() {
            self.invariants.retain(|invariant| !invariant.needs_durable_commits());
        }
        self.with_jobs_mut().store.fail_over(is_loss_detected);
    }

    /// Returns `true` if a failover has lost an insert of the job.
    pub fn was_rolled_back(&self, job: &JobId) -> bool {
        self.with_jobs().store.rolled_back.contains(job)
    }

    /// Sets the kinds of job that a host runs from its next start on.
    pub fn deploy(&mut self, host: HostIx, kinds: &[JobKind]) {
        self.hosts[host].kinds = kinds.to_vec();
    }

    /// Restricts a host to these queues from its next start on.
    pub fn serve_only(&mut self, host: HostIx, queues: crate::store::QueueSet) {
        self.hosts[host].queues = queues;
    }

    /// Returns a running host's reports that a handler has become unserved or served again.
    pub fn service_changes(&self, host: HostIx) -> Vec<ServiceChange> {
        let machines = self.hosts[host].machines.as_ref();
        let changes = machines.and_then(|machines| machines.jobs.as_ref());
        let changes = changes.map_or_default(|jobs| jobs.service_changes());
        changes.iter().map(|(_, change)| change.clone()).collect()
    }

    /// Makes every attempt in a host's running process end at once with `defect`. `None` repairs
    /// the host.
    pub fn set_defect(&mut self, host: HostIx, defect: Option<AttemptAction>) {
        let machines = self.hosts[host].machines.as_mut();
        if let Some(jobs) = machines.and_then(|machines| machines.jobs.as_mut()) {
            jobs.set_defect(defect);
        }
    }

    /// Returns the quarantines that a running host has reported.
    pub fn quarantine_changes(&self, host: HostIx) -> Vec<QuarantineChange> {
        let jobs = self.hosts[host].machines.as_ref().and_then(|machines| machines.jobs.as_ref());
        jobs.map_or_default(|jobs| jobs.quarantine_changes.clone())
    }

    /// Lets the hosts see each other's processes exit, as on one machine.
    pub fn share_one_machine(&mut self) {
        self.with_jobs_mut().is_one_machine = true;
    }

    /// Sets whether a host can reach the store.
    pub fn set_store_reachable(&mut self, host: HostIx, reachable: bool) {
        let unreachable = &mut self.with_jobs_mut().store.unreachable;
        if reachable {
            unreachable.remove(&host);
        } else {
            unreachable.insert(host);
        }
    }

    /// Sets the offset of a host's wall clock from the simulation's time.
    pub fn set_wall_clock(&mut self, host: HostIx, ahead_ms: i64) {
        self.hosts[host].ahead_ms = ahead_ms;
    }

    /// Sets the offset of the store's wall clock from the simulation's time.
    pub fn set_store_wall_clock(&mut self, ahead_ms: i64) {
        self.with_jobs_mut().store.ahead_ms = ahead_ms;
    }

    /// Pauses a queue, or resumes it.
    pub fn set_paused(&mut self, queue: QueueName, is_paused: bool) {
        let now = self.store_time();
        let set = SetPaused { queue, is_paused };
        self.with_jobs_mut().store.table.apply(now, &set).expect("the model does as it is told");
    }

    /// Sets a mesh-wide limit. If jobs have already been submitted, starts in the next second may
    /// still exceed it.
    pub fn set_limit(&mut self, target: LimitTarget, limit: Limit) {
        let (now, set) =
            (self.store_time(), SetLimit { target, limit: Some(limit), is_default: false });
        let has_jobs = self.wanted().next().is_some();
        let applies_at = self.now() + STARTED_AHEAD_WAIT_MAX * u32::from(has_jobs);
        let store = &mut self.with_jobs_mut().store;
        store.table.apply(now, &set).expect("the model does as it is told");
        // The new limit may have revoked claims. Discard those row changes, so that the invariants
        // do not attribute them to the next request.
        store.take_changes();
        store.limits_apply_at = applies_at;
    }

    /// Pauses or resumes a limit key or a tenant.
    pub fn pause_gate(&mut self, request: &PauseGate) {
        let now = self.store_time();
        let store = &mut self.with_jobs_mut().store;
        store.table.apply(now, request).expect("the model does as it is told");
        // As in `set_limit`, the revoked claims do not belong to the next request.
        store.take_changes();
        if let Some(priority) = store.table.take_released() {
            let nudge = Nudge::now(priority);
            (0..self.hosts.len()).for_each(|host| self.notify(host, Notice::Nudge(nudge)));
        }
    }

    /// Returns `true` while any fault affects the network, the store or a process.
    pub(in crate::sim) fn has_faults(&self) -> bool {
        let store = &self.with_jobs().store;
        let StoreFaults { slow, failing, losing, doubting, .. } = store.faults;
        slow + failing + losing + doubting + self.network.faults.loss > 0.0
            || !store.unreachable.is_empty()
            || self.network.is_cut()
            || self.hosts.iter().any(|host| host.paused || !host.lag.is_zero())
    }

    /// Returns the causes for which a running host counts other nodes as unlinked.
    pub fn unlinked(&self, host: HostIx) -> Vec<crate::member::links::UnlinkCause> {
        let jobs = self.hosts[host].machines.iter().filter_map(|it| it.jobs.as_deref());
        jobs.flat_map(|it| it.links.unlinked()).map(|(_, peer)| peer.cause).collect()
    }

    /// Returns the mesh-wide limits.
    pub fn limit_rules(&self) -> &Rules {
        self.with_jobs().store.table.limit_rules()
    }

    /// Returns `true` if the job's queue is paused.
    pub fn is_held_back(&self, job: &JobId) -> bool {
        self.with_jobs().store.table.is_in_paused_queue(job)
    }

    /// Returns the status of a job's row in the store.
    pub fn status_of(&self, job: &JobId) -> Option<ClaimStatus> {
        self.with_jobs().store.status(job)
    }

    /// Applies a request immediately and without faults. The request must not change any job's
    /// status.
    pub fn ask<R: crate::store::Request>(&mut self, request: &R) -> R::Response
    where
        crate::store::JobTable: Apply<R>,
    {
        let now = self.store_time();
        let response = self.with_jobs_mut().store.table.apply(now, request);
        self.hint_flows();
        response.expect("the request needs no lease")
    }

    /// Notifies running flows of new entries in their mailboxes. These notices are lost at the same
    /// rate as datagrams.
    fn hint_flows(&mut self) {
        for (job, digest) in self.with_jobs_mut().store.table.take_mail() {
            let owner = self.status_of(&job).and_then(|it| it.owner);
            if let Some(host) = self.hosts.iter().position(|it| Some(&it.id) == owner.as_ref())
                && self.rng.f64() >= self.network.faults.loss
            {
                self.post_to_part(host, NodePart::Outside, Message::Hint(job, digest));
            }
        }
    }

    /// Returns how many times resident flows have regained a slot in the running processes.
    pub fn resumptions(&self) -> u32 {
        self.hosts
            .iter()
            .filter_map(|it| it.machines.as_ref()?.jobs.as_deref())
            .map(Jobs::resumptions)
            .sum()
    }

    /// Looks up a job in the store.
    pub fn row_of(&mut self, job: JobId) -> Option<JobRow> {
        let table = &mut self.with_jobs_mut().store.table;
        let lookup = Lookup { jobs: vec![job] };
        table.apply(StoreTime::at(ORIGIN_MS), &lookup).ok().and_then(|mut rows| rows.pop())
    }

    /// Returns the store requests that were sent since the last call, each with its time and
    /// sender. The first call starts the recording.
    pub fn take_requests(&mut self) -> Vec<(Instant, HostIx, SimStoreCall)> {
        self.with_jobs_mut().requests.replace(Vec::new()).unwrap_or_default()
    }

    /// Returns the log of steal phases reached so far.
    pub fn steal_phases(&self) -> &[(Instant, HostIx, StealPhase)] {
        &self.with_jobs().steal_phases
    }

    /// Runs until the given steal phase is reached for the `nth` time, and returns the host that
    /// reached it. Returns `None` if `limit` elapses first.
    pub fn run_to_phase(
        &mut self,
        limit: Duration,
        phase: StealPhase,
        nth: usize,
    ) -> Option<HostIx> {
        let (end, mut seen) = (self.now() + limit, self.steal_phases().len());
        let mut left = nth;
        while self.advance(end) {
            for i in seen..self.steal_phases().len() {
                let (_, host, taken) = self.steal_phases()[i];
                left -= usize::from(taken == phase);
                if left == 0 {
                    return Some(host);
                }
            }
            seen = self.steal_phases().len();
        }
        None
    }

    pub(in crate::sim) fn with_jobs(&self) -> &JobsWorld {
        self.jobs.as_deref().expect("a world with jobs")
    }

    pub(in crate::sim) fn with_jobs_mut(&mut self) -> &mut JobsWorld {
        self.jobs.as_deref_mut().expect("a world with jobs")
    }

    pub(super) fn record_phase(&mut self, host: HostIx, phase: StealPhase) {
        let now = self.now();
        self.with_jobs_mut().steal_phases.push((now, host, phase));
    }

    /// Registers a new process of `host` in the store, and creates its job state machines.
    pub(in crate::sim) fn start_jobs(&mut self, host: HostIx, seed: u64) -> (Generation, Jobs) {
        let now = self.hosts[host].clock.at(self.now());
        let node = self.hosts[host].id.clone();
        let registered = self.register_in_store(host, &node);
        let generation = registered.generation;
        let config = self.with_jobs().config.clone();
        let handlers = handlers_of(&self.hosts[host].kinds, &self.hosts[host].queues);
        let mut jobs = Jobs::new(node, config, handlers, registered, now, seed);
        if let Some(version) = self.hosts[host].actors {
            jobs = jobs.with_actors(version, seed);
        }
        if let Some(declared) = self.hosts[host].schedules.clone() {
            jobs.declare(now, declared, seed);
        }
        (generation, jobs)
    }

    fn register_in_store(&mut self, host: HostIx, node: &NodeId) -> Registered {
        let handlers = handlers_of(&self.hosts[host].kinds, &self.hosts[host].queues);
        let (node, at_least) = (node.clone(), Generation(0));
        let slots = u32::try_from(self.with_jobs().config.slots).unwrap_or(u32::MAX);
        let (gossip, over, process) = (None, None, None);
        let ended = true;
        let register = Register {
            node,
            at_least,
            gossip,
            over,
            ended,
            process,
            slots,
            handlers,
            term: Some(self.with_jobs().config.lease.term()),
        };
        let call = SimStoreCall::Register(register);
        let now = self.store_time();
        let (answer, applied) = self.with_jobs_mut().store.apply(now, call, None, None);
        self.check_store(host, &applied);
        match answer {
            Some(Message::Leases(lease::Input::Registered(Ok(registered)))) => registered,
            other => panic!("the store registers a process, and does not say {other:?}"),
        }
    }

    /// Returns a host's wall-clock time, in milliseconds since the Unix epoch.
    pub(in crate::sim) fn wall_clock_ms(&self, host: HostIx) -> u64 {
        self.true_ms().saturating_add_signed(self.hosts[host].ahead_ms)
    }

    /// Returns the store's wall-clock and monotonic times.
    pub fn store_time(&self) -> StoreTime {
        let steady_ms = self.true_ms();
        let unix_ms = steady_ms.saturating_add_signed(self.with_jobs().store.ahead_ms);
        StoreTime { unix_ms, monotonic_ms: steady_ms }
    }

    fn true_ms(&self) -> u64 {
        ORIGIN_MS + self.now().as_micros() / 1_000
    }

    pub(in crate::sim) fn take_jobs_event(&mut self, event: JobsEvent) {
        match event {
            JobsEvent::Store { host, process, call } => self.serve_request(host, process, *call),
            JobsEvent::Schedules { host, process, call } => {
                self.serve_schedule_request(host, process, &call);
            }
            JobsEvent::Link(event) => self.take_link_event(event),
            JobsEvent::Client(event) => self.take_client_event(event),
        }
    }

    pub(super) fn schedule_jobs(&mut self, after: Duration, event: JobsEvent) {
        self.schedule(after, Event::Jobs(event));
    }

    /// Delivers a message to a part of a host's current process, after a mailbox delay.
    pub(in crate::sim) fn post_to_part(&mut self, host: HostIx, from: NodePart, message: Message) {
        let takes = within(&mut self.rng, &self.network.faults.mailbox);
        let route = (from, message.part());
        let at = self.now() + takes;
        let at = in_order(&mut self.hosts[host].arrivals.between, route, at);
        let process = self.hosts[host].process;
        let event = Event::Input { host, process, input: Input::Jobs(message) };
        self.schedule(at.saturating_since(self.now()), event);
    }

    /// Returns a random one-way delay to the store.
    pub(super) fn store_delay(&mut self) -> Duration {
        let faults = self.with_jobs().store.faults.clone();
        let slow = faults.slow > 0.0 && self.rng.f64() < faults.slow;
        within(&mut self.rng, if slow { &faults.slow_delay } else { &faults.delay })
    }

    /// Sends requests that arrive at the store together, in their order.
    pub(super) fn ask_store<const N: usize>(&mut self, host: HostIx, calls: [SimStoreCall; N]) {
        let now = self.now();
        let mut at = now + self.store_delay();
        // Keep requests in order only if the same part of the node sent them. A real store also
        // reorders those of different accounts, which is not simulated.
        for call in calls.iter().chain(&calls) {
            at = in_order(&mut self.hosts[host].arrivals.to_store, call.part(), at);
        }
        for call in calls {
            match &call {
                SimStoreCall::Transfer(..) => self.record_phase(host, StealPhase::TransferSent),
                SimStoreCall::ReadBack(..) => self.record_phase(host, StealPhase::ReadBackSent),
                SimStoreCall::Retake(..) => self.record_phase(host, StealPhase::RetakeSent),
                _ => {}
            }
            if let Some(requests) = &mut self.with_jobs_mut().requests {
                requests.push((now, host, call.clone()));
            }
            let (process, after) = (self.hosts[host].process, at.saturating_since(now));
            self.schedule_jobs(after, JobsEvent::Store { host, process, call: Box::new(call) });
        }
    }

    /// Applies a request that has reached the store, even if its sender has died since.
    fn serve_request(&mut self, host: HostIx, process: u64, call: SimStoreCall) {
        let now = self.store_time();
        let mut rng = self.rng.fork();
        let part = call.part();
        let store = &mut self.with_jobs_mut().store;
        let (answer, applied) = store.serve(&mut rng, host, now, call);
        self.check_store(host, &applied);
        self.note_applied(host, &applied);
        self.hint_flows();
        if let Some(priority) = self.with_jobs_mut().store.table.take_released() {
            self.notify(host, Notice::Nudge(Nudge::now(priority)));
        }
        let Some(answer) = answer.filter(|_| self.hosts[host].process == process) else { return };
        let at = self.now() + self.store_delay();
        let at = in_order(&mut self.hosts[host].arrivals.from_store, part, at);
        let event = Event::Input { host, process, input: Input::Jobs(answer) };
        self.schedule(at.saturating_since(self.now()), event);
    }

    fn note_applied(&mut self, host: HostIx, applied: &Applied) {
        match &applied.call {
            SimStoreCall::Transfer(..) => self.record_phase(host, StealPhase::TransferApplied),
            SimStoreCall::Retake(..) => self.record_phase(host, StealPhase::RetakeApplied),
            _ => {}
        }
        for change in &applied.changes {
            let token = change.after.as_ref().map_or(0, |after| after.token.0);
            self.digest_in(&change.job.as_bytes()[..]);
            self.digest_in(&token.to_be_bytes());
        }
    }

    /// Executes an effect of the job state machines.
    pub(in crate::sim) fn dispatch_jobs(&mut self, host: HostIx, output: Output) {
        match output {
            Output::Post(from, message) => self.post_to_part(host, from, message),
            Output::Ask(call) => self.ask_store(host, [call]),
            Output::AskBoth(calls) => self.ask_store(host, *calls),
            Output::AskOfSchedules(call) => self.ask_of_schedules(host, call),
            Output::Hint(to, body) => self.hint(host, &to, body),
            Output::Relay(to, hint) => self.relay_hint(host, to.as_ref(), hint),
            Output::Frame(to, frame) => self.send_to_host(host, &to, &frame),
            Output::Answered(job, result) => self.answered(job, result),
            Output::Steal(victim, seq, max, load) => self.steal(host, &victim, seq, max, load),
            Output::Offer(request, offer) => self.offer(host, request, offer),
            Output::Settle(victim, offer, taken) => self.settle(host, &victim, offer, taken),
            Output::Disconnect => self.disconnect(host),
            Output::Polled(poll) => self.polled(host, &poll.job.spec.id),
            Output::StepBegan(_) => {}
            Output::Accepted(job, accepted) => self.accepted(host, job, accepted),
            Output::Outcome(waiter, answer) => self.outcome(waiter, answer),
            Output::GenerationChanged(generation) => {
                self.post(host, Input::registered(generation));
            }
            Output::CheckProcess(owner) => self.check_process(host, owner),
            Output::Yield(by) => self.end(host, HostExit::Fenced(by)),
            Output::Crashed => self.crash(host),
        }
    }

    fn check_process(&mut self, host: HostIx, owner: Owner) {
        let is_running = self.hosts.iter().any(|it| it.id == owner.node && it.machines.is_some());
        if self.with_jobs().is_one_machine && !is_running {
            self.post_to_part(host, NodePart::Leases, Message::Leases(lease::Input::Exited(owner)));
        }
    }

    fn hint(&mut self, host: HostIx, to: &NodeId, body: DatagramBody) {
        let Some(machines) = &self.hosts[host].machines else { return };
        let Some(jobs) = &machines.jobs else { return };
        let Some(to) = jobs.address_of(to).filter(|_| jobs.links.takes_datagrams(to)) else {
            if is_relayed(&jobs.links, to, &body) {
                self.relay_body(host, Some(to), body);
            }
            return;
        };
        let message = DatagramWriter::new(machines.sender(), body).finish();
        self.send(host, to, &message);
    }
}
