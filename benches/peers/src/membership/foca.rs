//! Runs foca 2.0.0 with the same timings, faults and crashes as `meshwork_protocol::sim::forecast`.

use std::collections::BTreeMap;
use std::net::SocketAddrV4;
use std::num::{NonZeroU32, NonZeroUsize};
use std::time::Duration;

use foca::{
    Config, Foca, Identity, NoCustomBroadcast, Notification, PeriodicParams, PostcardCodec,
    Runtime, Timer,
};
use meshwork_protocol::bounds::DATAGRAM_BYTES_MAX;
use meshwork_protocol::sim::forecast::{Cluster, Forecast};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};

/// Whether members also gossip between their probes, as they do with `Config::new_lan`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Gossip {
    Periodic,
    None,
}

/// A foca identity with the corresponding fields of a meshwork member record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Member {
    name: String,
    addr: SocketAddrV4,
    generation: u64,
}

impl Identity for Member {
    type Addr = SocketAddrV4;

    fn renew(&self) -> Option<Self> {
        Some(Self { generation: self.generation + 1, ..self.clone() })
    }

    fn addr(&self) -> SocketAddrV4 {
        self.addr
    }

    fn win_addr_conflict(&self, other: &Self) -> bool {
        self.generation > other.generation
    }
}

type Node = Foca<Member, PostcardCodec, StdRng, NoCustomBroadcast>;

enum Event {
    Datagram { to: usize, bytes: Vec<u8> },
    Timer { of: usize, timer: Timer<Member> },
}

/// The effects of one call into a node.
#[derive(Default)]
struct Effects {
    sent: Vec<(Member, Vec<u8>)>,
    timers: Vec<(Timer<Member>, Duration)>,
    down: Vec<Member>,
}

impl Runtime<Member> for &mut Effects {
    fn notify(&mut self, notification: Notification<'_, Member>) {
        if let Notification::MemberDown(member) = notification {
            self.down.push(member.clone());
        }
    }

    fn send_to(&mut self, to: Member, data: &[u8]) {
        self.sent.push((to, data.to_vec()));
    }

    fn submit_after(&mut self, timer: Timer<Member>, after: Duration) {
        self.timers.push((timer, after));
    }
}

/// A member's crash, and the members that have not learned of it yet.
struct Crash {
    at: Duration,
    detected: Option<Duration>,
    heard: Vec<Duration>,
    unaware: Vec<bool>,
}

struct World<'a> {
    cluster: &'a Cluster,
    rng: StdRng,
    now: Duration,
    nodes: Vec<Option<Node>>,
    at: BTreeMap<SocketAddrV4, usize>,
    events: BTreeMap<(Duration, u64), Event>,
    planned: u64,
    /// Marks the nodes that are partitioned from the others.
    apart: Vec<bool>,
    crashes: BTreeMap<usize, Crash>,
    false_deaths: u64,
    bytes: u64,
    messages: u64,
}

/// Simulates one mesh of foca nodes.
pub(crate) fn run(cluster: &Cluster, seed: u64, gossip: Gossip) -> Forecast {
    let mut world = World::new(cluster, seed, gossip);
    let mut seen = Forecast::default();
    let period = cluster.swim.protocol_period;
    seen.full_membership = world.until_full(500, true);
    seen.joining_bytes = world.bytes as f64 / cluster.nodes as f64;
    if seen.full_membership.is_none() {
        return seen;
    }
    world.pass(40 * period);
    let (bytes, messages) = (world.bytes, world.messages);
    world.pass(cluster.periods * period);
    let node_seconds = (cluster.periods * period).as_secs_f64() * cluster.nodes as f64;
    seen.bytes_per_s = (world.bytes - bytes) as f64 / node_seconds;
    seen.messages_per_s = (world.messages - messages) as f64 / node_seconds;

    let crashes = (cluster.nodes / 20).clamp(1, 50);
    for _ in 0..crashes {
        let pause = period.mul_f64(world.rng.random_range(0.0..2.0));
        world.pass(pause);
        world.crash();
    }
    world.pass(20 * super::suspicion(cluster) + 200 * period);
    for crash in world.crashes.values() {
        seen.crashes += 1;
        seen.detected.extend(crash.detected);
        if !crash.unaware.contains(&true) {
            seen.disseminated.extend(crash.heard.last());
        }
    }
    seen.disseminated.sort_unstable();
    seen.false_positives = world.false_deaths;

    for host in world.nodes.len() / 2..world.nodes.len() {
        world.apart[host] = true;
    }
    world.pass(10 * super::suspicion(cluster));
    world.apart.fill(false);
    seen.healed = world.until_full(500, false);
    seen
}

impl<'a> World<'a> {
    fn new(cluster: &'a Cluster, seed: u64, gossip: Gossip) -> Self {
        let (period, nodes) = (cluster.swim.protocol_period, cluster.nodes);
        let size = u32::try_from(nodes).ok().and_then(NonZeroU32::new).expect("some nodes");
        let mut config = Config::new_lan(size);
        // foca's LAN settings assume a period of one second.
        let scaled = |time: Duration| time.mul_f64(period.as_secs_f64());
        let all = |it: PeriodicParams| PeriodicParams { frequency: scaled(it.frequency), ..it };
        config.periodic_gossip =
            config.periodic_gossip.filter(|_| gossip == Gossip::Periodic).map(all);
        config.periodic_announce = config.periodic_announce.map(all);
        config.periodic_announce_to_down_members =
            config.periodic_announce_to_down_members.map(all);
        config.probe_period = period;
        config.probe_rtt = period / 2;
        config.suspect_to_down_after = super::suspicion(cluster);
        config.max_packet_size = NonZeroUsize::new(DATAGRAM_BYTES_MAX).expect("not 0");
        let mut rng = StdRng::seed_from_u64(seed);
        let member = |host: usize| {
            let ip = (0x0a00_0001 + u32::try_from(host).expect("few nodes")).into();
            Member { name: format!("n{host}"), addr: SocketAddrV4::new(ip, 7946), generation: 1 }
        };
        let node = |host| {
            Some(Foca::new(
                member(host),
                config.clone(),
                StdRng::seed_from_u64(rng.random()),
                PostcardCodec,
            ))
        };
        let all: Vec<Option<Node>> = (0..nodes).map(node).collect();
        let mut world = Self {
            cluster,
            rng,
            now: Duration::ZERO,
            nodes: all,
            at: (0..nodes).map(|host| (member(host).addr, host)).collect(),
            events: BTreeMap::new(),
            planned: 0,
            apart: vec![false; nodes],
            crashes: BTreeMap::new(),
            false_deaths: 0,
            bytes: 0,
            messages: 0,
        };
        (1..nodes).for_each(|host| world.announce(host, &member(0)));
        world
    }

    fn announce(&mut self, host: usize, seed: &Member) {
        self.call(host, |node, effects| drop(node.announce(seed.clone(), effects)));
    }

    fn plan(&mut self, after: Duration, event: Event) {
        self.planned += 1;
        self.events.insert((self.now + after, self.planned), event);
    }

    /// Calls `what` on a node, and executes the resulting effects.
    fn call(&mut self, host: usize, what: impl FnOnce(&mut Node, &mut Effects)) {
        let Some(node) = &mut self.nodes[host] else { return };
        let mut effects = Effects::default();
        what(node, &mut effects);
        for (to, bytes) in effects.sent {
            self.bytes += bytes.len() as u64;
            self.messages += 1;
            let Some(&to) = self.at.get(&to.addr) else { continue };
            if self.apart[host] == self.apart[to] && self.rng.random::<f64>() >= self.cluster.loss {
                let takes = Duration::from_micros(self.rng.random_range(50..=500));
                self.plan(takes, Event::Datagram { to, bytes });
            }
        }
        for (timer, after) in effects.timers {
            if let Timer::ChangeSuspectToDown { member_id, .. } = &timer
                && let Some(crash) =
                    self.at.get(&member_id.addr).and_then(|of| self.crashes.get_mut(of))
            {
                crash.detected.get_or_insert(self.now - crash.at);
            }
            self.plan(after, Event::Timer { of: host, timer });
        }
        for member in effects.down {
            let of = self.at[&member.addr];
            if let Some(crash) = self.crashes.get_mut(&of) {
                if std::mem::take(&mut crash.unaware[host]) {
                    crash.heard.push(self.now - crash.at);
                }
            } else {
                self.false_deaths += 1;
            }
        }
    }

    fn pass(&mut self, time: Duration) {
        let end = self.now + time;
        while let Some(next) = self.events.first_entry().filter(|next| next.key().0 <= end) {
            self.now = next.key().0;
            match next.remove() {
                // foca drops unusable input and returns an error, which is ignored here.
                Event::Datagram { to, bytes } => {
                    self.call(to, |node, effects| drop(node.handle_data(&bytes, effects)));
                }
                Event::Timer { of, timer } => {
                    self.call(of, |node, effects| drop(node.handle_timer(timer, effects)));
                }
            }
        }
        self.now = end;
    }

    /// Advances time until every member knows all others, for at most `periods` protocol periods.
    /// If `joining` is set, a member that knows no other member announces itself to the seed again.
    fn until_full(&mut self, periods: u32, joining: bool) -> Option<Duration> {
        let (start, period) = (self.now, self.cluster.swim.protocol_period);
        let seed = self.nodes[0].as_ref().map(|node| node.identity().clone());
        for tenth in 0..=10 * periods {
            let up = self.nodes.iter().flatten().count();
            if self.nodes.iter().flatten().all(|node| node.num_members() + 1 == up) {
                return Some(self.now - start);
            }
            if let Some(seed) = seed.as_ref().filter(|_| joining && tenth > 0 && tenth % 10 == 0) {
                let is_alone =
                    |node: &Option<Node>| node.as_ref().is_some_and(|node| node.num_members() == 0);
                let alone: Vec<usize> =
                    (1..self.nodes.len()).filter(|host| is_alone(&self.nodes[*host])).collect();
                alone.into_iter().for_each(|host| self.announce(host, seed));
            }
            self.pass(period / 10);
        }
        None
    }

    /// Crashes a random member other than the seed.
    fn crash(&mut self) {
        let up: Vec<usize> =
            (1..self.nodes.len()).filter(|host| self.nodes[*host].is_some()).collect();
        let host = up[self.rng.random_range(0..up.len())];
        self.nodes[host] = None;
        self.crashes.values_mut().for_each(|crash| crash.unaware[host] = false);
        let unaware = self.nodes.iter().map(Option::is_some).collect();
        let crash = Crash { at: self.now, detected: None, heard: Vec::new(), unaware };
        self.crashes.insert(host, crash);
    }
}
