//! Three candidates and a store on virtual time. Each step checks that at most one actor can be polled.

use crate::durable::singleton::candidate::{Config, Effect, Input, Reading, SingletonCandidate};
use crate::durable::singleton::record::Holder;
use crate::id::{Generation, NodeId, Owner};
use crate::machine::Machine;
use crate::store::LeaseRow;
use crate::store::actors::state::State;
use crate::time::Instant;

const STEP_MS: u64 = 50;
const LEASE_MS: u64 = 3_000;

/// The next phase of a node's request to the store.
enum Pending {
    Record,
    Lease,
    Write(Holder),
    Reply(Input),
}

pub(super) struct Node {
    owner: Owner,
    candidate: SingletonCandidate,
    read: State,
    pending: Option<Pending>,
    renewed_ms: u64,
    actor: Option<Generation>,
    pub(super) paused_until_ms: u64,
    pub(super) is_done: bool,
}

impl Node {
    fn new(owner: Owner, revision: u32, renewed_ms: u64) -> Self {
        let candidate =
            SingletonCandidate::new(Config { first: owner.clone(), crash_budget: 3, revision });
        let (read, pending, actor, paused_until_ms, is_done) = Default::default();
        Self { owner, candidate, read, pending, renewed_ms, actor, paused_until_ms, is_done }
    }

    fn is_leased(&self, now_ms: u64) -> bool {
        now_ms < self.renewed_ms + LEASE_MS
    }
}

pub(super) struct World {
    pub(super) rng: fastrand::Rng,
    pub(super) now_ms: u64,
    pub(super) nodes: [Node; 3],
    pub(super) state: State,
    /// The probability of each fault: a request that is delayed by one simulation step, or a lost
    /// request or reply.
    pub(super) faults: f64,
    token: u64,
}

impl World {
    #[expect(clippy::print_stdout, reason = "a failed test shows its last seed")]
    pub(super) fn new(seed: u64) -> Self {
        println!("seed {seed}");
        let owner = |name| Owner { node: NodeId::new(name).unwrap(), generation: Generation(1) };
        let nodes = ["a", "b", "c"].map(|name| Node::new(owner(name), 0, 0));
        let rng = fastrand::Rng::with_seed(seed);
        Self { rng, now_ms: 0, nodes, state: State::default(), faults: 0.0, token: 0 }
    }

    pub(super) fn holder(&self) -> Holder {
        Holder::decode(&self.state).unwrap()
    }

    /// Returns the node that may poll its actor.
    pub(super) fn runner(&self) -> Option<usize> {
        let may_poll =
            |it: &Node| it.actor == Some(it.owner.generation) && it.is_leased(self.now_ms);
        let runners: Vec<_> = (0..3).filter(|&n| may_poll(&self.nodes[n])).collect();
        assert!(runners.len() <= 1, "two actors at {} ms", self.now_ms);
        runners.first().copied()
    }

    /// Runs until an actor has started. Returns its node and the elapsed time in whole seconds.
    pub(super) fn await_start(&mut self) -> (usize, u64) {
        let began = self.now_ms;
        while self.runner().is_none() {
            assert!(self.now_ms - began < 1_000_000, "no start: {:?}", self.holder());
            self.run(STEP_MS);
        }
        (self.runner().unwrap(), (self.now_ms - began) / 1_000)
    }

    /// Kills a process and starts its successor.
    pub(super) fn restart(&mut self, n: usize, revision: u32) {
        let mut owner = self.nodes[n].owner.clone();
        owner.generation = owner.generation.next();
        self.nodes[n] = Node::new(owner, revision, self.now_ms);
    }

    pub(super) fn end_actor(&mut self, n: usize, error: Option<&str>) {
        if self.nodes[n].actor.take().is_some() {
            self.input(n, Input::Ended(error.map(Into::into)));
        }
    }

    pub(super) fn input(&mut self, n: usize, input: Input) {
        self.nodes[n].candidate.handle(Instant::from_micros(1_000 * self.now_ms), input);
    }

    pub(super) fn run(&mut self, ms: u64) {
        for _ in 0..ms / STEP_MS {
            self.now_ms += STEP_MS;
            let mut order = [0, 1, 2];
            self.rng.shuffle(&mut order);
            for n in order {
                if self.nodes[n].paused_until_ms <= self.now_ms {
                    self.step(n);
                    self.runner();
                }
            }
        }
    }

    fn step(&mut self, n: usize) {
        let node = &mut self.nodes[n];
        if !node.is_leased(self.now_ms) {
            node.owner.generation = node.owner.generation.next();
        }
        node.renewed_ms = self.now_ms;
        node.candidate.handle_timeout(Instant::from_micros(1_000 * self.now_ms));
        if node.actor != Some(node.owner.generation) {
            self.end_actor(n, None);
        }
        if self.rng.f64() >= self.faults {
            self.nodes[n].pending = self.serve(n);
        }
        while let Some(effect) = self.nodes[n].candidate.poll_effect() {
            let node = &mut self.nodes[n];
            match effect {
                Effect::Read => assert!(node.pending.replace(Pending::Record).is_none()),
                Effect::Write(next) => {
                    assert!(node.pending.replace(Pending::Write(next)).is_none());
                }
                Effect::Start(generation, token) => {
                    assert!(node.actor.replace(generation).is_none());
                    if generation == node.owner.generation {
                        assert!(token > std::mem::replace(&mut self.token, token));
                    }
                }
                Effect::Abort => self.end_actor(n, None),
                Effect::Done => {
                    assert!(node.actor.is_none());
                    node.is_done = true;
                }
                Effect::Stop | Effect::Halted(_) => {}
            }
        }
    }

    fn serve(&mut self, n: usize) -> Option<Pending> {
        let is_lost = self.rng.f64() < self.faults;
        let reply = match self.nodes[n].pending.take()? {
            Pending::Record if is_lost => Input::Read(None),
            Pending::Record => {
                self.nodes[n].read = self.state.clone();
                return Some(Pending::Lease);
            }
            Pending::Lease => Input::Read(Some(Box::new(self.reading(&self.nodes[n])))),
            Pending::Write(next) if self.nodes[n].read.version == self.state.version => {
                self.state = next.encode(&self.state, self.rng.i64(..));
                Input::Written(!is_lost)
            }
            Pending::Write(_) => Input::Written(false),
            Pending::Reply(input) => {
                self.input(n, input);
                return None;
            }
        };
        Some(Pending::Reply(reply))
    }

    fn reading(&self, reader: &Node) -> Reading {
        let holder = Holder::decode(&reader.read).unwrap();
        let holds =
            |it: &&Node| holder.lease.as_ref().is_some_and(|lease| lease.0 == it.owner.node);
        let lease = self.nodes.iter().find(holds).map(|node| LeaseRow {
            owner: node.owner.clone(),
            renewals: 0,
            reaped: !node.is_leased(self.now_ms),
            gossip: None,
            process: None,
            handlers: Default::default(),
            term: None,
        });
        Reading { holder, lease, generation: reader.owner.generation, unix_ms: self.now_ms }
    }
}
