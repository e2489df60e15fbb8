//! Forecasts the behaviour of a planned mesh: convergence time, failure detection time, network
//! traffic and false positives.
//!
//! A run has up to four phases. First, all members start at once and join through one seed node.
//! Second, the mesh runs for a while as members stall and restart. Third, some members crash, one
//! after another. Finally, some members are partitioned for ten times the timeout of a confirmed
//! suspicion, and the mesh has to heal.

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

/// The timeout for all members to learn of each other, in protocol periods.
const JOIN_PERIODS_MAX: u32 = 500;
/// The number of protocol periods between the end of joining and the start of measurements. The
/// wait is needed because members exchange state more often while they are new.
const SETTLE_PERIODS: u32 = 40;
/// The maximum length of a stall, and of the gap between two stalls, in protocol periods.
const STALL_PERIODS_MAX: u32 = 20;
/// The maximum delay of a lagging member's incoming messages, in protocol periods.
const LAG_PERIODS_MAX: u32 = 40;
/// The number of protocol periods between a member leaving and its new process starting.
const RESTART_PERIODS: u32 = 10;
/// The maximum number of members that crash.
const CRASHES_MAX: usize = 50;
/// The duration of the partition, in suspicion timeouts.
const PARTITION_SUSPICIONS: u32 = 10;

/// The mesh to simulate, and the faults to inject.
#[derive(Clone, Debug)]
pub struct Cluster {
    /// The number of members, at least 2.
    pub nodes: usize,
    /// The fraction of datagrams that are lost, from 0 to 1. On streams, loss causes delay instead.
    pub loss: f64,
    /// The fraction of members that stall repeatedly, for up to 20 protocol periods at a time.
    pub stalled: f64,
    /// The fraction of members that are starved of CPU time. They sometimes receive messages up to
    /// 40 protocol periods late, while their timers fire on time.
    pub lagging: f64,
    /// The fraction of members that are partitioned from the others in the last phase, from 0 to 1.
    pub cut_off: f64,
    /// The fraction of members that restart per minute.
    pub churn: f64,
    /// The length of the steady-state phase before the crashes, in protocol periods.
    pub periods: u32,
    /// The settings of each member.
    pub swim: SwimConfig,
    /// The Lifeguard features that the failure detectors use.
    pub parts: Parts,
}

/// The results of one run. Fractions range from 0 to 1.
#[derive(Clone, Debug, Default)]
pub struct Forecast {
    /// The time until every member knew every other member, or `None` if that never happened.
    pub full_membership: Option<Duration>,
    /// The progress of joining: pairs of elapsed time and the average fraction of the mesh that a
    /// member knows.
    pub joining: Vec<(Duration, f64)>,
    /// The number of members that crashed.
    pub crashes: usize,
    /// For each detected crash, the time until the first suspicion. Sorted.
    pub detected: Vec<Duration>,
    /// For each crash, the time until the last healthy member learned of it. Omits a crash if some
    /// healthy member never learned of it. Sorted.
    pub disseminated: Vec<Duration>,
    /// For each crash and each healthy member, the time until that member learned of the crash.
    /// Sorted.
    pub heard: Vec<Duration>,
    /// The number of entries missing from `heard` because a member never learned of a crash.
    pub unheard: usize,
    /// How often a member that had neither crashed nor stalled was declared dead.
    pub false_positives: u64,
    /// The `false_positives` in which the declaring member had not stalled either.
    pub false_positives_healthy: u64,
    /// The bytes that a member sends per second in the steady state, excluding IP, UDP and TCP
    /// headers.
    pub bytes_per_s: f64,
    /// The datagrams and stream frames that a member sends per second in the steady state.
    pub messages_per_s: f64,
    /// The bytes that a member sends until the membership has converged.
    pub joining_bytes: f64,
    /// The time from the end of the partition until the membership converged. `None` if there was
    /// no partition, or if the mesh did not heal.
    pub healed: Option<Duration>,
}

/// The progress of a run.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ForecastProgress {
    /// The name of the current phase.
    pub doing: &'static str,
    /// The completed fraction of the phase, if known.
    pub done: f64,
}

/// Simulates `cluster`, and calls `progress` about once per protocol period. The same `seed` gives
/// the same forecast.
///
/// # Panics
/// Panics if the members' settings are invalid.
pub fn run(cluster: &Cluster, seed: u64, progress: &mut dyn FnMut(ForecastProgress)) -> Forecast {
    let faults = Faults { loss: cluster.loss, ..Faults::none() };
    let world = World::large(seed, cluster.swim.clone(), faults, cluster.nodes, cluster.parts);
    let rng = fastrand::Rng::with_seed(!seed);
    let mut run = ForecastRun {
        cluster,
        world,
        rng,
        to_do: BinaryHeap::new(),
        progress,
        seen: Forecast::default(),
    };
    run.join();
    if run.seen.full_membership.is_some() {
        run.run_steady_state();
        run.crash_some();
        run.partition_some();
    }
    let tally = run.world.tally.take().unwrap_or_default();
    run.seen.false_positives = tally.false_deaths;
    run.seen.false_positives_healthy = tally.false_deaths_healthy;
    run.seen
}

struct ForecastRun<'a> {
    cluster: &'a Cluster,
    world: World,
    rng: fastrand::Rng,
    to_do: BinaryHeap<Reverse<(Instant, MemberFault)>>,
    progress: &'a mut dyn FnMut(ForecastProgress),
    seen: Forecast,
}

/// A scheduled fault or recovery of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum MemberFault {
    Stall(HostIx),
    Resume(HostIx),
    Lag(HostIx),
    Leave(HostIx),
    Restart(HostIx),
}

impl ForecastRun<'_> {
    fn period(&self) -> Duration {
        self.cluster.swim.protocol_period
    }

    /// Returns a random duration between 0.001 and `periods` protocol periods.
    fn within(&mut self, periods: u32) -> Duration {
        let period = micros(self.period());
        Duration::from_micros(self.rng.u64(period / 1_000..=period * u64::from(periods)))
    }

    fn later(&mut self, after: Duration, act: MemberFault) {
        self.to_do.push(Reverse((self.world.now() + after, act)));
    }

    /// Advances the simulation by `time`, applying the scheduled faults.
    fn advance(&mut self, time: Duration) {
        let end = self.world.now() + time;
        while let Some(&Reverse((at, act))) = self.to_do.peek()
            && at <= end
        {
            self.to_do.pop();
            self.world.run_for(at.saturating_since(self.world.now()));
            self.apply(act);
        }
        self.world.run_for(end.saturating_since(self.world.now()));
    }

    fn apply(&mut self, act: MemberFault) {
        let (of, is_up) = match act {
            MemberFault::Stall(of)
            | MemberFault::Resume(of)
            | MemberFault::Lag(of)
            | MemberFault::Leave(of)
            | MemberFault::Restart(of) => (of, self.world.hosts()[of].machines.is_some()),
        };
        match act {
            MemberFault::Stall(_) if is_up => {
                self.world.pause(of);
                let lasts = self.within(STALL_PERIODS_MAX);
                self.later(lasts, MemberFault::Resume(of));
            }
            MemberFault::Resume(_) if is_up => {
                self.world.resume(of);
                let runs = self.within(STALL_PERIODS_MAX);
                self.later(runs, MemberFault::Stall(of));
            }
            MemberFault::Lag(_) if is_up => {
                let lags = self.world.set_lag(of, Duration::ZERO).is_zero();
                if lags {
                    let lag = self.within(LAG_PERIODS_MAX);
                    self.world.set_lag(of, lag);
                }
                let lasts = self.within(LAG_PERIODS_MAX);
                self.later(lasts, MemberFault::Lag(of));
            }
            MemberFault::Leave(_) if is_up => {
                self.world.leave(of);
                self.later(RESTART_PERIODS * self.period(), MemberFault::Restart(of));
            }
            MemberFault::Restart(_) => {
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

    /// Runs until every member knows every other member, and returns how long that took. Gives up
    /// after `periods` protocol periods.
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
                (self.progress)(ForecastProgress { doing, done: known });
            }
            self.advance(self.period() / 10);
        }
        None
    }

    fn join(&mut self) {
        self.seen.full_membership = self.until_full(JOIN_PERIODS_MAX, "joining", true);
        self.seen.joining_bytes = self.world.bytes() as f64 / self.cluster.nodes as f64;
    }

    /// Picks a random fraction of the members, excluding the seed node.
    fn pick_members(&mut self, share: f64) -> Vec<HostIx> {
        let mut others: Vec<HostIx> = (1..self.cluster.nodes).collect();
        self.rng.shuffle(&mut others);
        others.truncate((share * self.cluster.nodes as f64).round() as usize);
        others
    }

    fn run_steady_state(&mut self) {
        self.advance(SETTLE_PERIODS * self.period());
        let stalled = self.pick_members(self.cluster.stalled);
        for &host in &stalled {
            let after = self.within(STALL_PERIODS_MAX);
            self.later(after, MemberFault::Stall(host));
        }
        for host in self.pick_members(self.cluster.lagging) {
            let after = self.within(LAG_PERIODS_MAX);
            self.later(after, MemberFault::Lag(host));
        }
        let lasts = self.cluster.periods * self.period();
        let minutes = lasts.as_secs_f64() / 60.0;
        let restarts = (self.cluster.churn * minutes * self.cluster.nodes as f64).round() as usize;
        for _ in 0..restarts {
            let (host, after) =
                (self.rng.usize(1..self.cluster.nodes), self.within(self.cluster.periods));
            if !stalled.contains(&host) {
                self.later(after, MemberFault::Leave(host));
            }
        }
        let (messages, bytes) = (self.world.messages(), self.world.bytes());
        for period in 0..self.cluster.periods {
            let done = f64::from(period) / f64::from(self.cluster.periods);
            (self.progress)(ForecastProgress { doing: "standing", done });
            self.advance(self.period());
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
        for host in self.pick_members(1.0) {
            if left == 0 {
                break;
            }
            if !is_healthy(&self.world.hosts()[host]) {
                continue;
            }
            let pause = self.within(2);
            self.advance(pause);
            (self.progress)(ForecastProgress {
                doing: "crashing",
                done: (all - left) as f64 / all as f64,
            });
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
            (self.progress)(ForecastProgress { doing: "spreading the news", done });
            self.advance(self.period());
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

    fn partition_some(&mut self) {
        if self.cluster.cut_off == 0.0 {
            return;
        }
        // Stop the stalls, so that only healing is measured.
        self.to_do.clear();
        self.world.clear_faults();
        self.world.network.faults.loss = self.cluster.loss;
        for host in 0..self.cluster.nodes {
            if self.world.hosts()[host].leaving {
                self.end(host);
            }
        }
        if self.until_full(JOIN_PERIODS_MAX, "calming down", false).is_none() {
            return;
        }
        let apart = self.pick_members(self.cluster.cut_off);
        self.world.partition_from_rest(&apart);
        let lasts = PARTITION_SUSPICIONS * self.suspicion();
        let steps = 20;
        for step in 0..steps {
            (self.progress)(ForecastProgress {
                doing: "cut off",
                done: f64::from(step) / f64::from(steps),
            });
            self.advance(lasts / steps);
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
    fn healthy_mesh_detects_a_crash_without_false_positives() {
        let it = forecast(&cluster(), 1);
        assert!(it.full_membership.is_some_and(|took| took < Duration::from_secs(5)), "{it:?}");
        assert_eq!((it.crashes, it.detected.len(), it.disseminated.len()), (1, 1, 1));
        assert_eq!(it.heard.len(), 29, "each of the others");
        assert!(it.detected[0] < it.heard[0] && it.heard[28] == it.disseminated[0]);
        assert_eq!((it.false_positives, it.healed), (0, None));
        // Each member sends one ping and one ack per period.
        assert!((3.5..9.0).contains(&it.messages_per_s), "{}", it.messages_per_s);
        let (first, last) = (it.joining[0].1, it.joining[it.joining.len() - 1].1);
        assert!(first < 0.1 && last >= 1.0, "{first} {last}");
    }

    #[test]
    fn mesh_recovers_from_stalls_restarts_and_a_partition() {
        let all = Cluster { loss: 0.05, stalled: 0.1, cut_off: 0.3, churn: 0.5, ..cluster() };
        let it = forecast(&all, 2);
        assert_eq!(it.false_positives_healthy, 0);
        assert!(it.healed.is_some(), "{it:?}");
        let again = forecast(&all, 2);
        assert_eq!((it.heard, it.healed), (again.heard, again.healed), "the same seed");
    }
}
