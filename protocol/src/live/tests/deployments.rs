//! Simulates a client, and nodes that start and stop gracefully. No faults are injected.
//!
//! Frames pass through the real [`StoreRoute`] until two nodes are linked. The two ends learn of
//! their link at different times, and the link drops frames until both know of it.

use std::collections::BTreeMap;
use std::time::Duration;

use meshwork_test_support::sized;

use crate::id::{Generation, NodeId, Tenant};
use crate::live::directory::PeerListing;
use crate::live::effect::{Effect, SubjectUpdate};
use crate::live::frame::{HubFrame, LivePayload};
use crate::live::hub::Input;
use crate::live::reliable::ReliableHub;
use crate::live::subject::Subject;
use crate::machine::Machine;
use crate::relay::{self, StoreRoute};
use crate::store::nodes::subscribers::ListSubscribers;
use crate::store::{Apply, JobTable, StoreTime};
use crate::time::Instant;
use crate::wire::codec;
use crate::wire::hint::client_name;
use crate::wire::parcel::ParcelService;

const NODES: usize = 3;
/// The index of the client, after those of the nodes.
const CLIENT: usize = NODES;

fn name(index: usize) -> NodeId {
    if index == CLIENT { client_name(0) } else { NodeId::new(index.to_string()).unwrap() }
}

fn index_of(name: &NodeId) -> usize {
    name.as_str().parse().unwrap_or(CLIENT)
}

fn topic() -> Subject {
    Subject::Topic(Tenant::default_tenant(), "news".into())
}

enum Subscriber {
    None,
    Starting,
    /// The subscription has started. Holds the number of the next expected message from each
    /// process.
    Begun(BTreeMap<usize, u64>),
}

struct Process {
    id: usize,
    hub: ReliableHub,
    route: StoreRoute,
    is_listening: bool,
    is_closing: bool,
    /// The time from which this node uses its link to each other process.
    links: BTreeMap<usize, Instant>,
    view: BTreeMap<NodeId, Generation>,
    subscriber: Subscriber,
    last: BTreeMap<usize, u64>,
    inbox: Vec<Input>,
}

struct World {
    rng: fastrand::Rng,
    now: Instant,
    table: JobTable,
    processes: BTreeMap<usize, Process>,
    /// The number of messages that each process has published.
    published: Vec<u64>,
    is_forwarding: bool,
}

impl World {
    fn process(&mut self, index: usize) -> &mut Process {
        self.processes.get_mut(&index).unwrap()
    }

    fn input(&mut self, index: usize, input: Input) {
        let now = self.now;
        self.process(index).hub.handle(now, input);
    }

    fn leases(&self, me: usize) -> BTreeMap<NodeId, Generation> {
        let others = self.processes.range(..NODES).filter(|(index, _)| **index != me);
        others.map(|(index, it)| (name(*index), Generation(it.id as u64))).collect()
    }

    fn start(&mut self, me: usize) {
        let (id, is_listening) = (self.published.len(), me == CLIENT || self.rng.bool());
        self.published.push(0);
        let mut links = BTreeMap::new();
        if me != CLIENT && self.rng.bool() {
            for (_, other) in self.processes.range_mut(..NODES) {
                links.insert(other.id, self.now + Duration::from_millis(self.rng.u64(..2_000)));
                other.links.insert(id, self.now + Duration::from_millis(self.rng.u64(..2_000)));
            }
        }
        let mut route = StoreRoute::new(name(me), self.rng.u64(..), self.now);
        route.handle(self.now, relay::Input::Listening(is_listening));
        let (hub, (view, last, inbox)) = (ReliableHub::new(self.rng.u64(..)), Default::default());
        self.processes.insert(
            me,
            Process {
                id,
                hub,
                route,
                is_listening,
                is_closing: false,
                links,
                view,
                subscriber: Subscriber::None,
                last,
                inbox,
            },
        );
        if me != CLIENT {
            self.input(me, Input::Open(Generation(id as u64)));
        }
    }

    fn uses_link(&self, from: usize, to: usize) -> bool {
        let link = self.processes.get(&to).and_then(|it| self.processes[&from].links.get(&it.id));
        link.is_some_and(|since| *since <= self.now)
    }

    fn deliver(&mut self, me: usize, update: SubjectUpdate) {
        let Process { subscriber, last, .. } = self.processes.get_mut(&me).unwrap();
        match (&mut *subscriber, update) {
            (Subscriber::Starting, SubjectUpdate::Reset(..)) => {
                *subscriber =
                    Subscriber::Begun(self.published.iter().copied().enumerate().collect());
                last.clear();
            }
            (Subscriber::Begun(owed), SubjectUpdate::Events(messages)) => {
                for message in messages {
                    let (from, number) = codec::decode::<(usize, u64), 64>(&message.0).unwrap();
                    let owed = owed.entry(from).or_default();
                    assert!(number <= *owed, "{me} has skipped message {owed} of process {from}");
                    assert!(last.insert(from, number) < Some(number), "repeated or out of order");
                    *owed = (*owed).max(number + 1);
                }
            }
            (_, update) => panic!("{me} got {update:?} at {:?}", self.now),
        }
    }

    fn run_hub(&mut self, me: usize, time: StoreTime) {
        let now = self.now;
        for input in std::mem::take(&mut self.process(me).inbox) {
            self.input(me, input);
        }
        self.process(me).hub.handle_timeout(now);
        while let Some(effect) = self.process(me).hub.poll_effect() {
            match effect {
                Effect::Send(to, frame) if self.uses_link(me, index_of(&to)) => {
                    if self.uses_link(index_of(&to), me) {
                        self.process(index_of(&to)).inbox.push(Input::Frame(name(me), frame));
                    } else {
                        self.process(me).inbox.push(Input::Lost(to));
                    }
                }
                Effect::Send(to, frame) | Effect::Relay(to, frame) => {
                    let (service, bytes) = (ParcelService::Live, codec::encode(&frame));
                    self.process(me)
                        .route
                        .handle(now, relay::Input::Payload { to, is_live: true, service, bytes });
                }
                Effect::Deliver(_, update) => self.deliver(me, update),
                Effect::FindPeers => {
                    let view = self.process(me).view.clone();
                    self.input(me, Input::Peers(view));
                }
                Effect::List(subscribes) => {
                    let names =
                        self.table.apply(time, &ListSubscribers { name: name(me), subscribes });
                    let listing = PeerListing {
                        nodes: self.leases(me),
                        subscribers: names.unwrap().into_iter().collect(),
                    };
                    self.process(me).inbox.push(Input::Listed(Some(listing)));
                }
                Effect::Forwarded(number, is_confirmed) => {
                    assert!(is_confirmed, "the client's message {number} has failed");
                    self.is_forwarding = false;
                }
                Effect::Closed => {
                    self.run_route(me, time);
                    return drop(self.processes.remove(&me));
                }
                Effect::Wanted(..) | Effect::Used(_) => {}
                Effect::Read(_) | Effect::ReadVersions(_) => unreachable!("no actor is watched"),
            }
        }
    }

    fn run_route(&mut self, me: usize, time: StoreTime) {
        let (now, frame) = (self.now, |bytes: &[u8]| HubFrame::decode(bytes).unwrap());
        self.process(me).route.handle_timeout(now);
        while let Some(effect) = self.process(me).route.poll_effect() {
            match effect {
                relay::Effect::Swap(swap) => {
                    let parcels = self.table.apply(time, &swap);
                    self.process(me).route.handle(now, relay::Input::Swapped(parcels));
                }
                relay::Effect::Notify(request) => {
                    self.process(me).route.handle(now, relay::Input::Notified);
                    for (to, hint) in request.hints {
                        if let Some(it) = self
                            .processes
                            .get_mut(&index_of(&to.unwrap()))
                            .filter(|it| it.is_listening)
                        {
                            it.route.handle(now, relay::Input::Hinted(name(me), hint));
                        }
                    }
                }
                relay::Effect::Payload(from, _, bytes) => {
                    self.process(me).inbox.push(Input::Frame(from, frame(&bytes)));
                }
                relay::Effect::Unreachable(to, _, bytes) => {
                    self.process(me).inbox.push(Input::Returned(to, frame(&bytes)));
                }
                other => unreachable!("{other:?}"),
            }
        }
    }

    fn step(&mut self) {
        self.now = self.now + Duration::from_millis(20);
        let ms = self.now.as_micros() / 1_000;
        for me in Vec::from_iter(self.processes.keys().copied()) {
            if ms.is_multiple_of(if me == CLIENT { 2_000 } else { 5_000 }) {
                self.process(me).view = self.leases(me);
            }
            self.run_route(me, StoreTime::at(ms));
            self.run_hub(me, StoreTime::at(ms));
        }
    }

    fn act(&mut self) {
        let (me, choice) = (self.rng.usize(..=CLIENT), self.rng.u32(..100));
        let Some(process) = self.processes.get_mut(&me) else {
            if choice < 10 {
                self.start(me);
            }
            return;
        };
        let input = match (choice, &process.subscriber) {
            _ if process.is_closing => return,
            // Never stop the first node, so that the client always has a node to publish through.
            (0..2, _) if (1..NODES).contains(&me) => {
                process.is_closing = true;
                Input::Close
            }
            (2..20, Subscriber::None) => {
                process.subscriber = Subscriber::Starting;
                Input::Subscribe(topic())
            }
            (2, _) => {
                process.subscriber = Subscriber::None;
                Input::Unsubscribe(topic())
            }
            (70.., _) if me != CLIENT || !self.is_forwarding => {
                let number = self.published[process.id];
                let message = LivePayload(codec::encode(&(process.id, number)));
                self.published[process.id] += 1;
                self.is_forwarding |= me == CLIENT;
                if me == CLIENT {
                    Input::Forward(number, topic(), message)
                } else {
                    Input::Publish(topic(), vec![message])
                }
            }
            _ => return,
        };
        self.input(me, input);
    }
}

#[test]
#[allow(clippy::print_stdout, reason = "a failed test shows its seed")]
fn subscribers_miss_no_message_while_linked_and_unlinked_nodes_start_and_stop() {
    for seed in 0..sized(60, 1_000) {
        println!("seed {seed}");
        let (rng, (table, processes, published)) =
            (fastrand::Rng::with_seed(seed), Default::default());
        let mut world =
            World { rng, now: Instant::ZERO, table, processes, published, is_forwarding: false };
        world.start(0);
        for _ in 0..1_500 {
            world.act();
            world.step();
        }
        (0..500).for_each(|_| world.step());
        for process in world.processes.values() {
            assert!(!process.is_closing && !matches!(process.subscriber, Subscriber::Starting));
            if let Subscriber::Begun(owed) = &process.subscriber {
                let received =
                    (0..world.published.len()).map(|it| owed.get(&it).copied().unwrap_or(0));
                assert_eq!(Vec::from_iter(received), world.published);
            }
        }
    }
}
