//! Forecasts the behaviour of a planned mesh: convergence time, failure detection time, network
//! traffic and false positives.
//!
//! A run has up to four phases. First, all members start at once with one seed. Second, the mesh
//! runs for a while as members stall and restart. Third, some members crash, one after another.
//! Finally, some members are partitioned for ten times the duration of a confirmed suspicion, and
//! the mesh has to heal.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

use crate::membership::parts::Parts;
use crate::membership::{SwimConfig, suspicion};
use crate::sim::host::HostIx;
use crate::sim::network::Faults;
use crate::sim::tally::is_healthy;
use crate::sim::world::World;
use crate::time::{Instant, micros};

/// Periods that all have to know all in; then it is given up.
const JOIN_PERIODS_MAX: u32 = 500;
/// Periods after that until the mesh is taken to be calm: young members exchange state often.
const SETTLE_PERIODS: u32 = 40;
/// Longest time that a member stalls at once, or runs between two stalls, in periods.
const STALL_PERIODS_MAX: u32 = 20;
/// Longest time that what comes to a member lags, in periods.
const LAG_PERIODS_MAX: u32 = 40;
/// Periods from a member's leave to the start of the process that takes its place.
const RESTART_PERIODS: u32 = 10;
/// Most members that crash.
const CRASHES_MAX: usize = 50;
/// A partition lasts this number of suspicions.
const CUT_OFF_SUSPICIONS: u32 = 10;

/// A mesh, and what befalls it.
#[derive(Clone, Debug)]
pub struct Cluster {
    /// Members, at least 2.
    pub nodes: usize,
    /// The share of datagrams that are lost, 0 to 1. Streams are delayed by it instead.
    pub loss: f64,
    /// The share of members whose processes stand still again and again, for up to 20 periods.
    pub stalled: f64,
    /// The share of members that now and then take in what comes up to 40 periods late, with their timers on time:
    /// machines that are starved of processor time.
    pub lagging: f64,
    /// The share of members that is cut off from the others at the end, 0 to 1.
    pub cut_off: f64,
    /// The share of members that restart in a minute.
    pub churn: f64,
    /// Periods that the mesh stands before members crash.
    pub periods: u32,
    /// The settings of each member.
    pub swim: SwimConfig,
    /// What the detectors of members have of Lifeguard.
    pub parts: Parts,
}

/// What came of one run. Shares are of 1.
#[derive(Clone, Debug, Default)]
pub struct Forecast {
    /// From the start to the moment when all know all; `None` when that did not come to pass.
    pub full_membership: Option<Duration>,
    /// The share of what members could know of each other that they do, by the time since the start.
    pub joining: Vec<(Duration, f64)>,
    /// Members that crashed.
    pub crashes: usize,
    /// From each crash that was noticed to the first suspicion, in order.
    pub detected: Vec<Duration>,
    /// From each crash that all healthy members know of to the last of them, in order.
    pub disseminated: Vec<Duration>,
    /// From a crash to each healthy member's knowledge of it, all crashes together, in order.
    pub heard: Vec<Duration>,
    /// How many more there would be if all had heard of all.
    pub unheard: usize,
    /// Deaths that somebody took for true, of members that neither crashed nor stalled.
    pub false_positives: u64,
    /// The same by members that did not stall either.
    pub false_positives_healthy: u64,
    /// Bytes that a member sends in a second while the mesh stands, without the headers of IP, UDP and TCP.
    pub bytes_per_s: f64,
    /// Messages of a member in that time: datagrams, and frames of streams.
    pub messages_per_s: f64,
    /// Bytes that a member sends until all know all.
    pub joining_bytes: f64,
    /// From the end of the partition to the moment when all know all; `None` without one, or when that did not
    /// come to pass.
    pub healed: Option<Duration>,
}

/// How far a run is.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Progress {
    /// What happens.
    pub doing: &'static str,
    /// The share of that which is done, where it is known.
    pub done: f64,
}

/// Runs a mesh from `seed`; the same one gives the same forecast. Tells `progress` of each period.
///
/// # Panics
/// When the settings of members are not valid.
pub fn run(cluster: &Cluster, seed: u64, progress: &mut dyn FnMut(Progress)) -> Forecast {
    let faults = Faults { loss: cluster.loss, ..Faults::none() };
    let world = World::large(seed, cluster.swim.clone(), faults, cluster.nodes, cluster.parts);
    let rng = fastrand::Rng::with_seed(!seed);
    let mut run =
        Run { cluster, world, rng, to_do: BinaryHeap::new(), progress, seen: Forecast::default() };
    run.join();
    if run.seen.full_membership.is_some() {
        run.stand();
        run.crash_some();
        run.cut_some_off();
    }
    let tally = run.world.tally.take().unwrap_or_default();
    run.seen.false_positives = tally.false_deaths;
    run.seen.false_positives_healthy = tally.false_deaths_healthy;
    run.seen
}

struct Run<'a> {
    cluster: &'a Cluster,
    world: World,
    rng: fastrand::Rng,
    to_do: BinaryHeap<Reverse<(Instant, Act)>>,
    progress: &'a mut dyn FnMut(Progress),
    seen: Forecast,
}

/// What befalls a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Act {
    Stall(HostIx),
    Resume(HostIx),
    Lag(HostIx),
    Leave(HostIx),
    Restart(HostIx),
}

impl Run<'_> {
    fn period(&self) -> Duration {
        self.cluster.swim.protocol_period
    }

    /// A random time of up to this number of periods, and at least a thousandth of one.
    fn within(&mut self, periods: u32) -> Duration {
        let period = micros(self.period());
        Duration::from_micros(self.rng.u64(period / 1_000..=period * u64::from(periods)))
    }

    fn later(&mut self, after: Duration, act: Act) {
        self.to_do.push(Reverse((self.world.now() + after, act)));
    }

    /// Lets time pass, with all that befalls members in it.
    fn pass(&mut self, time: Duration) {
        let end = self.world.now() + time;
        while let Some(&Reverse((at, act))) = self.to_do.peek()
            && at <= end
        {
            self.to_do.pop();
            self.world.run_for(at.saturating_since(self.world.now()));
            self.take(act);
        }
        self.world.run_for(end.saturating_since(self.world.now()));
    }

    fn take(&mut self, act: Act) {
        let (of, is_up) = match act {
            Act::Stall(of) | Act::Resume(of) | Act::Lag(of) | Act::Leave(of) | Act::Restart(of) => {
                (of, self.world.hosts()[of].machines.is_some())
            }
        };
        match act {
            Act::Stall(_) if is_up => {
                self.world.pause(of);
                let lasts = self.within(STALL_PERIODS_MAX);
                self.later(lasts, Act::Resume(of));
            }
            Act::Resume(_) if is_up => {
                self.world.resume(of);
                let runs = self.within(STALL_PERIODS_MAX);
                self.later(runs, Act::Stall(of));
            }
            Act::Lag(_) if is_up => {
                let lags = self.world.set_lag(of, Duration::ZERO).is_zero();
                if lags {
                    let lag = self.within(LAG_PERIODS_MAX);
                    self.world.set_lag(of, lag);
                }
                let lasts = self.within(LAG_PERIODS_MAX);
                self.later(lasts, Act::Lag(of));
            }
            Act::Leave(_) if is_up => {
                self.world.leave(of);
                self.later(RESTART_PERIODS * self.period(), Act::Restart(of));
            }
            Act::Restart(_) => {
                self.end(of);
                self.world.start(of);
            }
            _ => {}
        }
    }

    fn end(&mut self, host: HostIx) {
        self.world.crash(host);
        if let Some(tally) = &mut self.world.tally {
            tally.ended(host);
        }
    }

    /// Lets time pass until all know all, for at most this number of periods; returns how long that took.
    fn until_full(&mut self, periods: u32, doing: &'static str, keeps: bool) -> Option<Duration> {
        let start = self.world.now();
        for tenth in 0..=10 * periods {
            let known = self.world.tally.as_ref().map_or(0.0, |tally| {
                let up = self.world.hosts().iter().filter(|host| host.machines.is_some()).count();
                tally.known_share(up)
            });
            let since = self.world.now().saturating_since(start);
            if keeps {
                self.seen.joining.push((since, known));
            }
            if known >= 1.0 {
                return Some(since);
            }
            if tenth % 10 == 0 {
                (self.progress)(Progress { doing, done: known });
            }
            self.pass(self.period() / 10);
        }
        None
    }

    fn join(&mut self) {
        self.seen.full_membership = self.until_full(JOIN_PERIODS_MAX, "joining", true);
        self.seen.joining_bytes = self.world.bytes() as f64 / self.cluster.nodes as f64;
    }

    /// Members that something befalls: never the seed.
    fn some(&mut self, share: f64) -> Vec<HostIx> {
        let mut others: Vec<HostIx> = (1..self.cluster.nodes).collect();
        self.rng.shuffle(&mut others);
        others.truncate((share * self.cluster.nodes as f64).round() as usize);
        others
    }

    fn stand(&mut self) {
        self.pass(SETTLE_PERIODS * self.period());
        let stalled = self.some(self.cluster.stalled);
        for &host in &stalled {
            let after = self.within(STALL_PERIODS_MAX);
            self.later(after, Act::Stall(host));
        }
        for host in self.some(self.cluster.lagging) {
            let after = self.within(LAG_PERIODS_MAX);
            self.later(after, Act::Lag(host));
        }
        let lasts = self.cluster.periods * self.period();
        let minutes = lasts.as_secs_f64() / 60.0;
        let restarts = (self.cluster.churn * minutes * self.cluster.nodes as f64).round() as usize;
        for _ in 0..restarts {
            let (host, after) =
                (self.rng.usize(1..self.cluster.nodes), self.within(self.cluster.periods));
            if !stalled.contains(&host) {
                self.later(after, Act::Leave(host));
            }
        }
        let (messages, bytes) = (self.world.messages(), self.world.bytes());
        for period in 0..self.cluster.periods {
            let done = f64::from(period) / f64::from(self.cluster.periods);
            (self.progress)(Progress { doing: "standing", done });
            self.pass(self.period());
        }
        let node_seconds = (lasts.as_secs_f64() * self.cluster.nodes as f64).max(f64::MIN_POSITIVE);
        self.seen.messages_per_s = (self.world.messages() - messages) as f64 / node_seconds;
        self.seen.bytes_per_s = (self.world.bytes() - bytes) as f64 / node_seconds;
    }

    fn suspicion(&self) -> Duration {
        let SwimConfig { suspicion_multiplier, protocol_period, .. } = self.cluster.swim;
        suspicion::timeout(suspicion_multiplier, self.cluster.nodes, protocol_period)
    }

    fn crash_some(&mut self) {
        let mut left = (self.cluster.nodes / 20).clamp(1, CRASHES_MAX);
        let all = left;
        for host in self.some(1.0) {
            if left == 0 {
                break;
            }
            if !is_healthy(&self.world.hosts()[host]) {
                continue;
            }
            let pause = self.within(2);
            self.pass(pause);
            (self.progress)(Progress { doing: "crashing", done: (all - left) as f64 / all as f64 });
            let now = self.world.now();
            self.world.crash(host);
            if let Some(mut tally) = self.world.tally.take() {
                tally.crashed(now, host, self.world.hosts());
                self.world.tally = Some(tally);
            }
            left -= 1;
        }
        let end = self.world.now() + 20 * self.suspicion() + 200 * self.period();
        let unknown = |world: &World| {
            let crashes = world.tally.iter().flat_map(|tally| tally.crashes());
            crashes.filter(|crash| crash.left > 0).count()
        };
        while unknown(&self.world) > 0 && self.world.now() < end {
            let done = 1.0 - unknown(&self.world) as f64 / all as f64;
            (self.progress)(Progress { doing: "spreading the news", done });
            self.pass(self.period());
        }
        let Some(tally) = &self.world.tally else { return };
        let seen = &mut self.seen;
        for crash in tally.crashes() {
            seen.crashes += 1;
            seen.detected.extend(crash.detected);
            seen.heard.extend(&crash.heard);
            seen.unheard += crash.left;
            seen.disseminated.extend(crash.heard.last().filter(|_| crash.left == 0));
        }
        for times in [&mut seen.detected, &mut seen.disseminated, &mut seen.heard] {
            times.sort_unstable();
        }
    }

    fn cut_some_off(&mut self) {
        if self.cluster.cut_off == 0.0 {
            return;
        }
        // What is measured is how the mesh heals, not who stalls.
        self.to_do.clear();
        self.world.calm();
        self.world.network.faults.loss = self.cluster.loss;
        for host in 0..self.cluster.nodes {
            if self.world.hosts()[host].leaving {
                self.end(host);
            }
        }
        if self.until_full(JOIN_PERIODS_MAX, "calming down", false).is_none() {
            return;
        }
        let apart = self.some(self.cluster.cut_off);
        self.world.cut_off(&apart);
        let lasts = CUT_OFF_SUSPICIONS * self.suspicion();
        let steps = 20;
        for step in 0..steps {
            (self.progress)(Progress {
                doing: "cut off",
                done: f64::from(step) / f64::from(steps),
            });
            self.pass(lasts / steps);
        }
        self.world.network.unblock_all();
        self.seen.healed = self.until_full(JOIN_PERIODS_MAX, "healing", false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn forecast(cluster: &Cluster, seed: u64) -> Forecast {
        run(cluster, seed, &mut |_| {})
    }

    fn cluster() -> Cluster {
        Cluster {
            nodes: 30,
            loss: 0.0,
            stalled: 0.0,
            lagging: 0.0,
            cut_off: 0.0,
            churn: 0.0,
            periods: 50,
            swim: SwimConfig::default(),
            parts: Parts::default(),
        }
    }

    #[test]
    fn a_mesh_without_faults_calls_nobody_dead_and_notices_who_is() {
        let it = forecast(&cluster(), 1);
        assert!(it.full_membership.is_some_and(|took| took < Duration::from_secs(5)), "{it:?}");
        assert_eq!((it.crashes, it.detected.len(), it.disseminated.len()), (1, 1, 1));
        assert_eq!(it.heard.len(), 29, "each of the others");
        assert!(it.detected[0] < it.heard[0] && it.heard[28] == it.disseminated[0]);
        assert_eq!((it.false_positives, it.healed), (0, None));
        // A ping and its answer each period, both ways.
        assert!((3.5..9.0).contains(&it.messages_per_s), "{}", it.messages_per_s);
        let (first, last) = (it.joining[0].1, it.joining[it.joining.len() - 1].1);
        assert!(first < 0.1 && last >= 1.0, "{first} {last}");
    }

    #[test]
    fn members_that_stall_restart_and_are_cut_off_come_back() {
        let all = Cluster { loss: 0.05, stalled: 0.1, cut_off: 0.3, churn: 0.5, ..cluster() };
        let it = forecast(&all, 2);
        assert_eq!(it.false_positives_healthy, 0);
        assert!(it.healed.is_some(), "{it:?}");
        let again = forecast(&all, 2);
        assert_eq!((it.heard, it.healed), (again.heard, again.healed), "the same seed");
    }
}
