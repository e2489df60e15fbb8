//! Simulates hubs under lost and reordered frames, partitions, restarts, store failures and slow subscribers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use meshwork_test_support::sized;

use crate::id::{Generation, NodeId, Tenant};
use crate::live::backlog::{BacklogCursor, SubjectBacklog};
use crate::live::bounds::{BACKLOG_BYTES, TERM};
use crate::live::directory::PeerListing;
use crate::live::effect::{Effect, SubjectUpdate};
use crate::live::error::MESSAGE_BYTES_MAX;
use crate::live::frame::{ActorStateChange, HubFrame, LivePayload};
use crate::live::hub::Input;
use crate::live::reliable::ReliableHub;
use crate::live::subject::Subject;
use crate::machine::Machine;
use crate::store::actors::state::State;
use crate::time::Instant;
use crate::wire::codec;

const NODES: usize = 3;

fn name(node: usize) -> NodeId {
    NodeId::new(node.to_string()).unwrap()
}

fn topic() -> Subject {
    Subject::Topic(Tenant::default_tenant(), "a/b".into())
}

fn actor() -> Subject {
    Subject::Actor(Tenant::default_tenant(), "a/b".into())
}

struct Subscriber {
    subject: Subject,
    cursor: BacklogCursor<LivePayload>,
    is_slow: bool,
    resets: usize,
    /// For each publishing process: the next expected message, and the reset count at the last
    /// delivery.
    owed: BTreeMap<usize, (u64, usize)>,
    last: BTreeMap<usize, u64>,
    /// The number of the last delivered commit, ignoring deletions.
    commit: usize,
    version: i64,
}

impl Subscriber {
    fn check_gap(&self, process: usize, number: u64) -> u64 {
        let (owed, resets) = self.owed.get(&process).copied().unwrap_or((0, 1));
        assert!(number <= owed || self.resets > resets, "{owed}..{number} are lost in silence");
        owed
    }

    fn take_message(&mut self, message: &LivePayload) {
        let ((process, number), _) = codec::decode_first::<(usize, u64), 64>(&message.0).unwrap();
        assert!(self.last.insert(process, number) < Some(number), "repeated or out of order");
        let owed = self.check_gap(process, number);
        self.owed.insert(process, (owed.max(number + 1), self.resets));
    }

    fn take_state(&mut self, record: &LivePayload, is_event: bool, commits: &[State]) {
        let Ok(commit) = std::str::from_utf8(&record.0).unwrap().parse::<usize>() else {
            assert!(!is_event || commits[self.commit + 1].version == 0, "not deleted next");
            self.version = 0;
            return;
        };
        assert!(commit >= self.commit + usize::from(is_event), "the state went back");
        assert!(!is_event || commits[commit - 1].version == self.version, "a commit is skipped");
        (self.commit, self.version) = (commit, commits[commit].version);
    }
}

struct Node {
    hub: ReliableHub,
    process: usize,
    backlogs: BTreeMap<Subject, SubjectBacklog<LivePayload>>,
    wanted: BTreeSet<Subject>,
    used: BTreeSet<u16>,
    subscribers: Vec<Subscriber>,
    partitioned_until: Instant,
}

impl Node {
    fn new(process: usize, random: u64) -> Self {
        Self {
            hub: ReliableHub::new(random),
            process,
            backlogs: BTreeMap::new(),
            wanted: BTreeSet::new(),
            used: BTreeSet::new(),
            subscribers: Vec::new(),
            partitioned_until: Instant::ZERO,
        }
    }
}

struct Transit {
    at: Instant,
    from: usize,
    to: usize,
    /// The input to deliver. `None` stands for a read request on its way to the store.
    input: Option<Input>,
}

struct World {
    rng: fastrand::Rng,
    now: Instant,
    has_faults: bool,
    nodes: Vec<Node>,
    transit: Vec<Transit>,
    /// The number of messages that each process has published.
    published: Vec<u64>,
    commits: Vec<State>,
}

impl World {
    #[allow(clippy::print_stdout, reason = "a failed test shows its seed")]
    fn new(seed: u64, has_faults: bool) -> Self {
        println!("seed {seed}");
        let mut rng = fastrand::Rng::with_seed(seed);
        let nodes = (0..NODES).map(|process| Node::new(process, rng.u64(..))).collect();
        let (published, commits) = (vec![0; NODES], vec![State::default()]);
        Self { rng, now: Instant::ZERO, has_faults, nodes, transit: Vec::new(), published, commits }
    }

    fn fault(&mut self, one_in: u32) -> bool {
        self.has_faults && self.rng.u32(..one_in) == 0
    }

    fn send(&mut self, from: usize, to: usize, input: Option<Input>) {
        let delay_ms = if self.fault(10) { self.rng.u64(..1_000) } else { 1 };
        self.transit.push(Transit {
            at: self.now + Duration::from_millis(delay_ms),
            from,
            to,
            input,
        });
    }

    fn input(&mut self, me: usize, input: Input) {
        self.nodes[me].hub.handle(self.now, input);
        self.carry(me);
    }

    fn peers(&self, me: usize) -> BTreeMap<NodeId, Generation> {
        let peer = |it: usize| (name(it), Generation(self.nodes[it].process as u64));
        (0..NODES).filter(|it| *it != me).map(peer).collect()
    }

    fn carry(&mut self, me: usize) {
        while let Some(effect) = self.nodes[me].hub.poll_effect() {
            match effect {
                Effect::Send(to, frame) | Effect::Relay(to, frame) => {
                    let to: usize = to.as_str().parse().unwrap();
                    if self.nodes[me].partitioned_until <= self.now && !self.fault(30) {
                        let frame = HubFrame::decode(&codec::encode(&frame)).unwrap();
                        self.send(me, to, Some(Input::Frame(name(me), frame)));
                    } else if self.rng.bool() {
                        self.send(me, me, Some(Input::Lost(name(to))));
                    }
                }
                Effect::Deliver(subject, update) => {
                    let backlog = self.nodes[me].backlogs.get_mut(&subject).unwrap();
                    backlog.push(self.now, update);
                    assert!(backlog.bytes() <= BACKLOG_BYTES);
                }
                Effect::Wanted(subject, true) => assert!(self.nodes[me].wanted.insert(subject)),
                Effect::Wanted(subject, false) => assert!(self.nodes[me].wanted.remove(&subject)),
                Effect::Used(hash) => assert!(self.nodes[me].used.insert(hash)),
                Effect::Closed => unreachable!("nodes only crash"),
                Effect::FindPeers => self.send(me, me, Some(Input::Peers(self.peers(me)))),
                Effect::List(_) => {
                    let nodes = self.peers(me);
                    let listing =
                        PeerListing { subscribers: nodes.keys().cloned().collect(), nodes };
                    let listing = (!self.fault(10)).then_some(listing);
                    self.send(me, me, Some(Input::Listed(listing)));
                }
                Effect::ReadVersions(_) => {
                    let version = (!self.fault(10)).then(|| self.commits.last().unwrap().version);
                    self.send(me, me, Some(Input::Versions(Vec::from_iter(version))));
                }
                Effect::Read(_) => self.send(me, me, None),
                Effect::Forwarded(..) => unreachable!("there is no client"),
            }
        }
    }

    fn step(&mut self) {
        self.now = self.now + Duration::from_millis(20);
        let now = self.now;
        let due: Vec<_> = self.transit.extract_if(.., |it| it.at <= now).collect();
        for Transit { to, input, .. } in due {
            if let Some(input) = input {
                self.input(to, input);
            } else {
                let state = if self.fault(10) { None } else { self.commits.last().cloned() };
                self.send(to, to, Some(Input::Read(Vec::from_iter(state))));
            }
        }
        for me in 0..NODES {
            self.nodes[me].hub.handle_timeout(now);
            self.carry(me);
            self.read(me);
        }
    }

    fn read(&mut self, me: usize) {
        let all_read = !self.has_faults || self.fault(1_000);
        let Node { subscribers, backlogs, .. } = &mut self.nodes[me];
        for it in subscribers.iter_mut().filter(|it| all_read || !it.is_slow || it.resets == 0) {
            let is_actor = matches!(it.subject, Subject::Actor(..));
            let backlog = backlogs.get_mut(&it.subject).unwrap();
            while let Some(update) = backlog.read(&mut it.cursor) {
                match update {
                    SubjectUpdate::Reset(_, snapshot) => {
                        it.resets += 1;
                        if is_actor {
                            it.take_state(snapshot.last().unwrap(), false, &self.commits);
                        } else if it.resets == 1 {
                            it.owed = self
                                .published
                                .iter()
                                .map(|count| (*count, 1))
                                .enumerate()
                                .collect();
                        }
                    }
                    SubjectUpdate::Events(_) if it.resets == 0 => {
                        panic!("an event before the snapshot")
                    }
                    SubjectUpdate::Events(states) if is_actor => {
                        states.iter().for_each(|state| it.take_state(state, true, &self.commits));
                    }
                    SubjectUpdate::Events(events) => {
                        events.iter().for_each(|one| it.take_message(one));
                    }
                }
            }
        }
    }

    fn subscribe(&mut self, me: usize, subject: Subject) {
        let node = &mut self.nodes[me];
        let backlog = node.backlogs.entry(subject.clone()).or_insert_with_key(SubjectBacklog::new);
        node.subscribers.push(Subscriber {
            subject: subject.clone(),
            cursor: backlog.join(),
            is_slow: self.rng.u8(..3) == 0,
            resets: 0,
            owed: BTreeMap::new(),
            last: BTreeMap::new(),
            commit: 0,
            version: 0,
        });
        if backlog.subscribers() == 1 {
            self.input(me, Input::Subscribe(subject));
        }
    }

    fn unsubscribe(&mut self, me: usize) -> bool {
        let node = &mut self.nodes[me];
        let Some(Subscriber { subject, cursor, .. }) = node.subscribers.pop() else { return false };
        let backlog = node.backlogs.get_mut(&subject).unwrap();
        backlog.leave(&cursor);
        if backlog.subscribers() == 0 {
            assert_eq!(backlog.bytes(), 0);
            node.backlogs.remove(&subject);
            self.input(me, Input::Unsubscribe(subject));
        }
        true
    }

    fn publish(&mut self, me: usize, subject: Subject, bytes: Vec<u8>) {
        let node = &self.nodes[me];
        let is_first =
            subject.topic_hash().map_or(node.hub.keeps_states(), |it| !node.used.contains(&it));
        if is_first || node.wanted.contains(&subject) || node.backlogs.contains_key(&subject) {
            self.input(me, Input::Publish(subject, vec![LivePayload(bytes)]));
        }
    }

    /// Commits a new actor state on the node `me`, as if the actor kept moving between nodes. Some
    /// commits are not announced.
    fn commit(&mut self, me: usize) {
        let old = self.commits.last().unwrap().clone();
        let is_deleted = old.version != 0 && self.fault(8);
        let record = (!is_deleted).then(|| self.commits.len().to_string().into());
        let to = old.with(record, self.rng.i64(..));
        self.commits.push(to.clone());
        if !self.fault(30) {
            self.publish(me, actor(), codec::encode(&ActorStateChange { from: old.version, to }));
        }
    }

    fn act(&mut self) {
        let me = self.rng.usize(..NODES);
        match self.rng.u32(..100) {
            0 => self.subscribe(me, topic()),
            1 => self.subscribe(me, actor()),
            2 if self.has_faults => _ = self.unsubscribe(me),
            3 if self.fault(8) => {
                self.transit.retain(|it| it.from != me);
                self.nodes[me] = Node::new(self.published.len(), self.rng.u64(..));
                self.published.push(0);
                self.input(me, Input::Open(Generation(self.nodes[me].process as u64)));
            }
            4 if self.fault(15) => {
                self.nodes[me].partitioned_until =
                    self.now + Duration::from_secs(self.rng.u64(..50));
            }
            5..25 => self.commit(me),
            25..60 => {
                let process = self.nodes[me].process;
                let mut bytes = codec::encode(&(process, self.published[process]));
                self.published[process] += 1;
                if self.fault(20) {
                    bytes.resize(MESSAGE_BYTES_MAX, 0);
                }
                self.publish(me, topic(), bytes);
            }
            _ => {}
        }
    }

    fn wait(&mut self, time: Duration) {
        let until = self.now + time;
        while self.now < until {
            self.step();
        }
    }

    /// Runs random actions, turns the faults off, and checks that each subscriber is up to date or
    /// has been notified of its gap.
    fn run(&mut self) {
        for _ in 0..3_000 {
            self.act();
            self.step();
        }
        self.has_faults = false;
        self.nodes.iter_mut().for_each(|node| node.partitioned_until = Instant::ZERO);
        self.wait(TERM);
        for it in self.nodes.iter().flat_map(|node| &node.subscribers) {
            assert!(it.resets > 0, "a subscription has not begun");
            if it.subject == actor() {
                assert_eq!(it.version, self.commits.last().unwrap().version);
                continue;
            }
            for (process, count) in self.published.iter().enumerate() {
                it.check_gap(process, *count);
            }
        }
    }
}

#[test]
fn faults_never_reorder_messages_hide_a_gap_or_leak_a_subscription() {
    for seed in 0..sized(30, 2_000) {
        let mut world = World::new(seed, true);
        world.run();
        world.has_faults = true;
        for me in 0..NODES {
            while world.unsubscribe(me) {}
        }
        world.wait(5 * TERM);
        assert!(world.transit.is_empty());
        assert!(
            world.nodes.iter().all(|it| it.wanted.is_empty() && it.hub.poll_timeout().is_none())
        );
    }
}

#[test]
fn subscribers_miss_nothing_when_there_are_no_faults() {
    for seed in 0..sized(10, 500) {
        let mut world = World::new(seed, false);
        world.run();
        assert!(world.nodes.iter().flat_map(|node| &node.subscribers).all(|it| it.resets == 1));
    }
}
