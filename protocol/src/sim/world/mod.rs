//! The simulator's main loop, which owns the hosts and their clocks and delivers events between
//! them.

mod actors;
mod clients;
mod databases;
mod faults;
mod jobs;
mod relay;
mod schedules;
mod steals;
mod streams;

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::time::Duration;

use crate::bounds::DATAGRAM_BYTES_MAX;
use crate::dispatch::{lease, steal};
use crate::id::{Generation, Incarnation, JobId, NodeId};
use crate::member::load::Load;
use crate::member::{Member, MemberState};
use crate::membership::members::{self, Target};
use crate::membership::parts::Parts;
use crate::membership::records::Records;
use crate::membership::{SwimConfig, detector};
use crate::schedule::ScheduleRecord;
use crate::sim::clock::HostClock;
use crate::sim::host::{Host, HostExit, HostIx, LastArrivals};
use crate::sim::jobs::{JobKind, Jobs, Message, NodePart, ToStealer, handlers_of, of_datagram};
use crate::sim::machines::{Input, Machines, Output, StreamWaiter};
use crate::sim::network::{Faults, Network, within};
use crate::sim::queue::EventQueue;
use crate::sim::state::{Event, JobsWorld, NodeTable, Stream};
use crate::sim::store::Applied;
use crate::sim::tally::MembershipTally;
use crate::sim::trace;
use crate::time::Instant;
use crate::wire::datagram;
use crate::wire::mesh_identity::MeshId;
use crate::wire::stream::Request;

/// The number of datagrams that a socket buffers for a paused process.
const SOCKET_BUFFER: usize = 256;

/// The result of handling one input on one host.
#[derive(Debug)]
pub struct Transition<'a> {
    /// The world after the input was handled.
    pub world: &'a World,
    /// The host that handled the input.
    pub host: HostIx,
    /// The outputs that the host produced.
    pub outputs: &'a [Output],
}

impl Transition<'_> {
    /// Returns `true` if the node's member table may have changed.
    pub fn touched_the_table(&self) -> bool {
        self.outputs
            .iter()
            .any(|output| matches!(output, Output::Members(members::Effect::Changed(_))))
    }
}

/// A scheduler's successful compare-and-swap of a schedule's record.
#[derive(Debug)]
pub struct Swap {
    /// The record before the swap, if there was one.
    pub before: Option<ScheduleRecord>,
    /// The record after the swap.
    pub after: ScheduleRecord,
    /// The jobs in the request, each with a flag for whether the store created it.
    pub jobs: Vec<(JobId, bool)>,
}

/// A rule that is checked after every simulation event.
pub trait Invariant: std::fmt::Debug {
    /// Returns the name under which violations are reported.
    fn name(&self) -> &'static str;

    /// Returns `true` if the invariant holds only while the store loses no commits.
    fn needs_durable_commits(&self) -> bool {
        false
    }

    /// Checks the invariant after a host has handled an input.
    ///
    /// # Errors
    /// Returns a description of the violation.
    fn check(&mut self, _: &Transition<'_>) -> Result<(), String> {
        Ok(())
    }

    /// Checks the invariant after the store has applied a request.
    ///
    /// # Errors
    /// Returns a description of the violation.
    fn check_store(&mut self, _: &World, _: &Applied) -> Result<(), String> {
        Ok(())
    }

    /// Notes that an operator has requeued a job.
    fn retried(&mut self, _: JobId) {}

    /// Checks a change of a schedule.
    ///
    /// # Errors
    /// Returns a description of the violation.
    fn check_swap(&mut self, _: &World, _: &Swap) -> Result<(), String> {
        Ok(())
    }
}

/// A mesh on virtual time.
#[derive(Debug)]
pub struct World {
    /// The network between the hosts.
    pub network: Network,
    config: SwimConfig,
    mesh: MeshId,
    pub(super) rng: fastrand::Rng,
    queue: EventQueue<Event>,
    pub(super) hosts: Vec<Host>,
    /// The host at each address.
    at: HashMap<SocketAddr, HostIx>,
    /// The member records shared by all hosts' tables.
    pub(super) records: Records,
    /// The Lifeguard features that the failure detectors use.
    pub(super) parts: Parts,
    /// The host of each name.
    ids: HashMap<NodeId, HostIx>,
    pub(super) names: BTreeMap<String, SocketAddr>,
    /// The registrations in the original database and in each copy of it.
    databases: Vec<NodeTable>,
    pub(super) streams: BTreeMap<u64, Stream>,
    pub(super) next_stream: u64,
    pub(super) invariants: Vec<Box<dyn Invariant>>,
    false_deaths_allowed: bool,
    /// The store, clients and steal connections, if the world runs jobs.
    pub(super) jobs: Option<Box<JobsWorld>>,
    /// The event counters of a world that is too large to store its events.
    pub(super) tally: Option<Box<MembershipTally>>,
    /// Whether every input and output is printed.
    is_traced: bool,
    digest: u64,
    datagrams: u64,
    pub(super) frames: u64,
    /// The total size of the datagrams and frames sent.
    pub(super) bytes: u64,
}

impl World {
    /// Creates a world without hosts, which checks `invariants`.
    pub(super) fn of(
        seed: u64,
        config: SwimConfig,
        faults: Faults,
        invariants: Vec<Box<dyn Invariant>>,
        jobs: Option<JobsWorld>,
    ) -> Self {
        config.validate().expect("a valid configuration");
        Self {
            network: Network::new(faults),
            config,
            mesh: MeshId(1),
            rng: fastrand::Rng::with_seed(seed),
            queue: EventQueue::new(),
            hosts: Vec::new(),
            at: HashMap::new(),
            records: Records::default(),
            parts: Parts::default(),
            ids: HashMap::new(),
            names: BTreeMap::new(),
            databases: vec![NodeTable::default()],
            streams: BTreeMap::new(),
            next_stream: 0,
            invariants,
            false_deaths_allowed: false,
            jobs: jobs.map(Box::new),
            tally: None,
            is_traced: trace::is_enabled(),
            digest: seed,
            datagrams: 0,
            frames: 0,
            bytes: 0,
        }
    }

    /// Adds a host with a new address, without starting it.
    ///
    /// # Panics
    /// Panics if `name` is not a valid node id.
    pub fn add(&mut self, name: &str, seeds: &[&str]) -> HostIx {
        let index = self.hosts.len();
        let seeds = seeds.iter().map(ToString::to_string).collect();
        let id = NodeId::new(name).expect("a valid name");
        let kinds = if index.is_multiple_of(2) {
            &[JobKind::Common, JobKind::Rare][..]
        } else {
            &[JobKind::Common]
        };
        let addr = address(index + 1);
        self.at.insert(addr, index);
        self.ids.insert(id.clone(), index);
        self.hosts.push(Host::new(id, addr, seeds, kinds.to_vec()));
        index
    }

    /// Makes the host name `name` resolve to `addr`.
    pub fn resolve(&mut self, name: &str, addr: SocketAddr) {
        self.names.insert(name.to_string(), addr);
    }

    /// Starts a host that is down, with a generation from the store.
    pub fn start(&mut self, host: HostIx) {
        if self.jobs.is_some() {
            let seed = self.rng.u64(..);
            self.hosts[host].clock = self.new_clock();
            let (generation, jobs) = self.start_jobs(host, seed);
            self.start_machines(host, generation, Some(Box::new(jobs)));
            return;
        }
        let generation = self.register(host, Generation(0));
        self.start_with(host, generation);
    }

    /// Starts a stopped host with the given generation, without registering it in the store.
    pub fn start_with(&mut self, host: HostIx, generation: Generation) {
        self.start_machines(host, generation, None);
    }

    fn start_machines(&mut self, host: HostIx, generation: Generation, jobs: Option<Box<Jobs>>) {
        let seed = self.rng.u64(..);
        if jobs.is_none() {
            self.hosts[host].clock = self.new_clock();
        }
        let it = &mut self.hosts[host];
        assert!(it.machines.is_none(), "{} is up", it.id);
        let me = Member {
            id: it.id.clone(),
            generation,
            incarnation: Incarnation(0),
            state: MemberState::Alive,
            gossip: it.addr,
            steal: SocketAddr::new(it.addr.ip(), it.addr.port() + 1),
            handlers: handlers_of(&it.kinds, &it.queues).digest(),
            accusers: Default::default(),
            tags: Default::default(),
        };
        let mut machines = Machines::new(self.config.clone(), me, it.seeds.clone(), seed);
        machines.jobs = jobs;
        machines.members.share_records(self.records.clone());
        machines.detector.share_records(self.records.clone());
        machines.detector.keep_only(self.parts);
        machines.members.keep_only(self.parts);
        it.machines = Some(machines);
        it.process += 1;
        it.arrivals = LastArrivals::default();
        (it.end, it.disturbed, it.paused, it.leaving) = (None, false, false, false);
        it.backlog.clear();
        it.wake = None;
        self.draw_token(host);
        self.step(host, Input::Start);
    }

    /// Returns a clock with a random offset and drift for a new process.
    fn new_clock(&mut self) -> HostClock {
        let offset = Duration::from_micros(self.rng.u64(0..1_000_000_000));
        let fast_ppm = match self.jobs.as_ref().map_or(0, |jobs| jobs.drift_ppm()) {
            0 => 0,
            drift => self.rng.u32(0..=drift),
        };
        HostClock { offset, fast_ppm }
    }

    fn register(&mut self, host: HostIx, at_least: Generation) -> Generation {
        let Host { id, database, .. } = &self.hosts[host];
        let newest = self.databases[*database].generations.entry(id.clone()).or_default();
        *newest = newest.next().max(at_least);
        *newest
    }

    /// Makes the store forget a node name, so that its generations start again from the first.
    pub fn forget_generations(&mut self, host: HostIx) {
        self.databases[self.hosts[host].database].generations.remove(&self.hosts[host].id);
    }

    /// Kills a host's node.
    pub fn crash(&mut self, host: HostIx) {
        self.hosts[host].machines = None;
        self.hosts[host].wake = None;
    }

    /// Moves a stopped host to a previously unused address.
    pub fn move_host(&mut self, host: HostIx) {
        assert!(self.hosts[host].machines.is_none(), "a running node keeps its address");
        let index = host + 1 + 100 * (1 + self.hosts[host].process as usize);
        let new = address(index);
        self.at.insert(new, host);
        let old = std::mem::replace(&mut self.hosts[host].addr, new);
        self.at.remove(&old);
    }

    /// Makes a node leave the mesh. Its process keeps running until [`crash`](Self::crash) is
    /// called.
    pub fn leave(&mut self, host: HostIx) {
        self.hosts[host].leaving = true;
        self.step(host, Input::Members(members::Input::Leave));
    }

    /// Sets a running node's load.
    pub fn set_load(&mut self, host: HostIx, load: Load) {
        let it = &mut self.hosts[host];
        if let Some(machines) = &mut it.machines {
            machines.set_load(it.clock.at(self.queue.now()), load);
        }
    }

    /// Returns the virtual time.
    pub fn now(&self) -> Instant {
        self.queue.now()
    }

    /// Returns all hosts, including those that are down.
    pub fn hosts(&self) -> &[Host] {
        &self.hosts
    }

    /// Returns the SWIM settings that all nodes use.
    pub fn config(&self) -> &SwimConfig {
        &self.config
    }

    /// Returns the number of datagrams sent so far.
    pub fn datagrams(&self) -> u64 {
        self.datagrams
    }

    /// Returns the number of datagrams and gossip stream frames sent so far.
    pub fn messages(&self) -> u64 {
        self.datagrams + self.frames
    }

    /// Returns the total size of the messages sent so far, excluding IP, UDP and TCP headers.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns a digest of the run so far. Identical runs have the same digest.
    pub fn digest(&self) -> u64 {
        self.digest
    }

    /// Returns `true` if a host's process is paused.
    pub fn is_paused(&self, host: HostIx) -> bool {
        self.hosts[host].paused
    }

    /// Runs the simulation for `time`.
    pub fn run_for(&mut self, time: Duration) {
        let end = self.now() + time;
        while self.advance(end) {}
        self.queue.advance_to(end);
    }

    /// Processes the next event. Returns `false` if none is due by `end`.
    pub(super) fn advance(&mut self, end: Instant) -> bool {
        let Some(event) = self.queue.pop_until(end) else { return false };
        self.take(event);
        true
    }

    /// Runs until `condition` holds, checking it ten times per protocol period. Returns the elapsed
    /// time, or `None` if `limit` elapses first.
    pub fn run_until(
        &mut self,
        limit: Duration,
        mut condition: impl FnMut(&Self) -> bool,
    ) -> Option<Duration> {
        let start = self.now();
        while !condition(self) {
            if self.now() >= start + limit {
                return None;
            }
            self.run_for(self.config.protocol_period / 10);
        }
        Some(self.now().saturating_since(start))
    }

    fn take(&mut self, event: Event) {
        match event {
            Event::Input { host, process, input } => {
                if self.hosts[host].process == process {
                    self.deliver(host, input);
                }
            }
            Event::Datagram { host, group, .. } if !self.hosts[host].group.accepts(group) => {}
            Event::Datagram { host, from, datagram, .. } => {
                let hint = self.jobs.as_ref().and_then(|_| of_datagram(&datagram));
                let input = detector::Input::Datagram { from, datagram };
                self.deliver(host, hint.map_or(Input::Detector(input), Input::Jobs));
            }
            Event::Jobs(event) => self.take_jobs_event(event),
            Event::Wake { host, sequence } => {
                let it = &mut self.hosts[host];
                if it.wake.is_some_and(|(_, awaited)| awaited == sequence) {
                    it.wake = None;
                    self.deliver(host, Input::Timeout);
                }
            }
            Event::Connect { stream } => self.connect(stream),
            Event::Answered { stream, answer } => {
                if let Some(stream) = self.streams.remove(&stream)
                    && self.hosts[stream.from].process == stream.from_process
                {
                    self.deliver(stream.from, stream.waiter.input(answer));
                }
            }
        }
    }

    pub(super) fn deliver(&mut self, host: HostIx, input: Input) {
        let it = &mut self.hosts[host];
        if !it.paused {
            self.step(host, input);
        } else if !is_datagram(&input) || it.backlog.len() < SOCKET_BUFFER {
            it.backlog.push_back(input);
        }
    }

    /// Passes one input to a host, checks the invariants, and executes the outputs.
    fn step(&mut self, host: HostIx, input: Input) {
        let now_ms = self.wall_clock_ms(host);
        let it = &mut self.hosts[host];
        let clock = it.clock;
        let Some(machines) = &mut it.machines else { return };
        if let Some(jobs) = &mut machines.jobs {
            jobs.now_ms = now_ms;
        }
        let now = clock.at(self.queue.now());
        let told = self.is_traced.then(|| format!("{input:?}"));
        machines.handle(now, input);
        let outputs: Vec<Output> = std::iter::from_fn(|| machines.poll_output(now)).collect();
        if let Some(input) = told {
            trace::print(self.queue.now(), &self.hosts[host], &input, &outputs);
        }
        self.check_invariants(host, |world, invariant| {
            invariant.check(&Transition { world, host, outputs: &outputs })
        });
        for output in outputs {
            self.dispatch(host, output);
        }
        self.set_wake(host);
    }

    /// Runs `check` on every invariant, and panics at the first violation.
    fn check_invariants(
        &mut self,
        host: HostIx,
        check: impl Fn(&Self, &mut dyn Invariant) -> Result<(), String>,
    ) {
        let mut invariants = std::mem::take(&mut self.invariants);
        for invariant in &mut invariants {
            if let Err(broken) = check(self, invariant.as_mut()) {
                panic!(
                    "{} at {} us on {}: {broken}",
                    invariant.name(),
                    self.now().as_micros(),
                    self.hosts[host].id
                );
            }
        }
        self.invariants = invariants;
    }

    pub(super) fn check_store(&mut self, host: HostIx, applied: &Applied) {
        self.check_invariants(host, |world, invariant| invariant.check_store(world, applied));
    }

    /// Mixes `bytes` and the current time into the run's digest.
    pub(super) fn digest_in(&mut self, bytes: &[u8]) {
        self.digest =
            xxhash_rust::xxh3::xxh3_64_with_seed(bytes, self.digest) ^ self.queue.now().as_micros();
    }

    fn set_wake(&mut self, host: HostIx) {
        let it = &self.hosts[host];
        let Some(machines) = &it.machines else { return };
        let Some(due) = machines.poll_timeout().map(|at| it.clock.world_time(at).max(self.now()))
        else {
            return;
        };
        if it.wake.is_none_or(|(at, _)| at > due) {
            let late = within(&mut self.rng, &self.network.faults.timer);
            let after = late + due.saturating_since(self.now());
            let sequence = self.queue.schedule(after, |sequence| Event::Wake { host, sequence });
            self.hosts[host].wake = Some((due, sequence));
        }
    }

    pub(super) fn schedule(&mut self, after: Duration, event: Event) {
        self.queue.schedule(after, |_| event);
    }

    fn dispatch(&mut self, host: HostIx, output: Output) {
        match output {
            Output::Detector(effect) => self.dispatch_detector(host, effect),
            Output::Members(effect) => self.dispatch_members(host, effect),
            Output::Jobs(output) => self.dispatch_jobs(host, output),
        }
    }

    fn dispatch_detector(&mut self, host: HostIx, effect: detector::Effect) {
        use detector::Effect;
        match effect {
            Effect::Transmit { to, message, .. } => self.send(host, to, &message),
            Effect::Heard(heard) => {
                self.post(host, Input::Members(members::Input::Heard(heard)));
            }
            Effect::Verdict(verdict) => {
                self.post(host, Input::Members(members::Input::Verdict(verdict)));
            }
            Effect::Isolated(is_isolated) => {
                self.post(host, Input::Members(members::Input::Isolated(is_isolated)));
            }
            Effect::StreamPing { id, to, target: _ } => {
                self.dial(host, StreamWaiter::Detector(id), &Target::Addr(to), &Request::Ping);
            }
        }
    }

    fn dispatch_members(&mut self, host: HostIx, effect: members::Effect) {
        use members::Effect;
        match effect {
            Effect::Changed(changed) => {
                self.post(host, Input::Detector(detector::Input::Changed(changed)));
            }
            Effect::Event(event) => match &mut self.tally {
                Some(tally) => {
                    let of = self.ids.get(&event.member.id).copied();
                    tally.event(self.queue.now(), host, of, &self.hosts, &event);
                }
                None => self.hosts[host].events.push((self.queue.now(), event)),
            },
            Effect::Dial { id, to, request } => {
                self.dial(host, StreamWaiter::Members(id), &to, &request);
            }
            Effect::Respond { id, response } => self.answer(host, id, Some(response)),
            Effect::Decline { id } => self.answer(host, id, None),
            Effect::GenerationTooLow { at_least } if self.jobs.is_some() => {
                let again = lease::Input::RegisterAgain { at_least };
                self.post_to_part(host, NodePart::Outside, Message::Leases(again));
            }
            Effect::Load(report) if self.jobs.is_some() => {
                let load = Message::Stealer(ToStealer::Input(steal::Input::Load(report)));
                self.post_to_part(host, NodePart::Outside, load);
            }
            Effect::GenerationTooLow { at_least } => {
                let (id, mine) = (self.hosts[host].id.clone(), self.hosts[host].me().generation);
                // If another process has registered this node name more recently, that process now
                // owns the name, as in a real store.
                let newest = self.databases[self.hosts[host].database]
                    .generations
                    .get(&id)
                    .copied()
                    .unwrap_or_default();
                if newest > mine {
                    self.end(host, HostExit::Fenced(newest));
                    return;
                }
                let generation = self.register(host, at_least);
                self.store_token(host);
                let process = self.hosts[host].process;
                let input = Input::registered(generation);
                let takes = within(&mut self.rng, &self.network.faults.delay);
                self.schedule(takes, Event::Input { host, process, input });
            }
            // `Joined` matters only to callers that await a node's start. The simulator checks
            // convergence instead.
            Effect::Load(_) | Effect::Joined | Effect::OwnSeed => {}
            Effect::Refused { holder } => self.end(host, HostExit::Refused(holder)),
            Effect::SeedUnreachable { seed, .. } => self.hosts[host].seeds_down.push(seed),
        }
    }

    pub(super) fn end(&mut self, host: HostIx, end: HostExit) {
        self.crash(host);
        self.hosts[host].end = Some(end);
    }

    pub(super) fn host_at(&self, addr: SocketAddr) -> Option<HostIx> {
        self.at.get(&addr).copied()
    }

    pub(super) fn send(&mut self, host: HostIx, to: SocketAddr, message: &[u8]) {
        let bytes = datagram::to_clear(self.mesh, message);
        assert!(bytes.len() <= DATAGRAM_BYTES_MAX, "a datagram of {} bytes", bytes.len());
        self.datagrams += 1;
        self.bytes += bytes.len() as u64;
        self.digest_in(&bytes);
        let Some(receiver) = self.host_at(to) else { return };
        let (from, group) = (self.hosts[host].addr, self.hosts[host].group.credentials().group);
        for delay in self.network.datagram(&mut self.rng, host, receiver) {
            let mut datagram =
                datagram::from_clear(self.mesh, &bytes).expect("what was written reads");
            self.share_names(&mut datagram.updates);
            let delay = delay + self.hosts[receiver].lag;
            self.schedule(delay, Event::Datagram { host: receiver, from, datagram, group });
        }
    }

    /// Interns the names in `members`. Otherwise every host would allocate its own copy of every
    /// name.
    pub(super) fn share_names(&self, members: &mut [Member]) {
        for member in members {
            if let Some(host) = self.ids.get(&member.id) {
                member.id = self.hosts[*host].id.clone();
            }
        }
    }

    /// Sends a message between two state machines of the same host.
    pub(super) fn post(&mut self, host: HostIx, input: Input) {
        let takes = within(&mut self.rng, &self.network.faults.mailbox);
        let it = &mut self.hosts[host];
        let at = (self.queue.now() + takes).max(it.mailbox_free);
        it.mailbox_free = at;
        let process = it.process;
        self.schedule(at.saturating_since(self.now()), Event::Input { host, process, input });
    }
}

fn is_datagram(input: &Input) -> bool {
    matches!(input, Input::Detector(detector::Input::Datagram { .. }))
}

fn address(index: usize) -> SocketAddr {
    let ip = std::net::Ipv4Addr::from(0x0a00_0000 + u32::try_from(index).expect("few hosts"));
    SocketAddr::new(ip.into(), 7946)
}
