//! Counts the store requests of a mesh with default settings.

use std::collections::BTreeMap;
use std::time::Duration;

use meshwork_protocol::dispatch::deque::DequeConfig;
use meshwork_protocol::sim::jobs::{
    AttemptAction, AttemptScript, JobKind, JobsConfig, SimStoreCall,
};
use meshwork_protocol::sim::{Faults, HostIx, JobPlan, World};
use meshwork_protocol::time::Instant;

use super::jobs_common::{ms, settle, small, swim};

const SLOTS: usize = 8;

/// The requests that a node sends within this time share a round trip.
const BATCH_WINDOW: Duration = Duration::from_millis(1);

/// Returns an idle mesh whose nodes have the same handlers and have discovered each other.
fn mesh(nodes: usize, round_trip: Duration, faults: Faults) -> World {
    let config = JobsConfig { deque: DequeConfig::default(), slots: SLOTS, ..small() };
    let mut world = World::mesh_with_jobs(1, swim(), config, faults, 0);
    for host in 0..nodes {
        world.add(&format!("n{host}"), &["10.0.0.1:7946"]);
        world.deploy(host, &[JobKind::Common]);
        world.start(host);
    }
    world.store_faults().delay = round_trip / 2..=round_trip / 2;
    world.run_for(ms(3_000));
    world.take_requests();
    world
}

/// Statistics of the steady state: the period after the nodes have measured how long their jobs
/// take, and before the backlog runs out.
struct SteadyState {
    jobs: usize,
    /// The fraction of slot time that was spent on jobs.
    utilisation: f64,
    /// The claims, starts, completions and other requests that depend on the number of jobs.
    requests: Vec<(Instant, HostIx, SimStoreCall)>,
}

impl SteadyState {
    fn of(mut world: World, lengths: impl Iterator<Item = Duration>) -> Self {
        for length in lengths {
            let play = AttemptScript { attempts: vec![(length, AttemptAction::Succeed)] };
            world.submit(0, JobPlan { play, ..JobPlan::default() });
        }
        settle(&mut world);
        let runs = world.wanted().map(|(_, job)| (job.begun, job.order.play.attempts[0].0));
        let mut runs: Vec<_> = runs.map(|(at, length)| (at.expect("it ran"), length)).collect();
        runs.sort_unstable();
        let (from, to) = (runs[runs.len() / 4].0, runs[runs.len() * 2 / 3].0);
        let inside = |&(at, length): &(Instant, Duration)| {
            (at + length).min(to).saturating_since(at.max(from))
        };
        let busy: Duration = runs.iter().map(inside).sum();
        let slots = (world.hosts().len() * SLOTS) as f64;
        let utilisation = busy.as_secs_f64() / to.saturating_since(from).as_secs_f64() / slots;
        let jobs = runs.iter().filter(|(at, _)| (from..to).contains(at)).count();
        let mut requests = world.take_requests();
        requests.retain(|(at, _, call)| {
            let is_maintenance = matches!(
                call,
                SimStoreCall::Renew(..) | SimStoreCall::Leases(_) | SimStoreCall::ListClaims(..)
            );
            (from..to).contains(at) && !is_maintenance && !matches!(call, SimStoreCall::Lookup(_))
        });
        Self { jobs, utilisation, requests }
    }

    fn round_trips(&self) -> usize {
        let mut open_until = BTreeMap::new();
        let opens = |(at, host, _): &&(Instant, HostIx, SimStoreCall)| {
            let is_new = open_until.get(host).is_none_or(|until| at > until);
            if is_new {
                open_until.insert(*host, *at + BATCH_WINDOW);
            }
            is_new
        };
        self.requests.iter().filter(opens).count()
    }
}

fn assert_batched(nodes: usize, round_trip: Duration, lengths_ms: std::ops::RangeInclusive<u64>) {
    let case = format!("{nodes} nodes, {round_trip:?} to the store, jobs of {lengths_ms:?} ms");
    let mut rng = fastrand::Rng::with_seed(1);
    let lengths = (0..nodes * SLOTS * 30).map(|_| ms(rng.u64(lengths_ms.clone())));
    let run = SteadyState::of(mesh(nodes, round_trip, Faults::none()), lengths);
    let (jobs, trips, requests) = (run.jobs, run.round_trips(), run.requests.len());
    let utilisation = run.utilisation;
    println!(
        "{case}: {jobs} jobs, {trips} round trips, {requests} requests, {utilisation:.3} busy"
    );
    assert!(jobs >= 6 * trips && jobs >= 2 * requests && utilisation >= 0.92, "{case}");
}

#[test]
fn a_backlog_on_4_nodes_costs_one_round_trip_per_six_jobs() {
    for round_trip in [ms(1), ms(6)] {
        for lengths_ms in [50..=50, 1..=100, 200..=200, 1..=400] {
            assert_batched(4, round_trip, lengths_ms);
        }
    }
}

#[test]
fn a_backlog_on_16_nodes_costs_one_round_trip_per_six_jobs() {
    assert_batched(16, ms(6), 50..=50);
    assert_batched(16, ms(1), 1..=200);
}

#[test]
fn empty_jobs_are_claimed_started_and_completed_in_large_batches() {
    let mailbox = Duration::from_micros(1)..=Duration::from_micros(50);
    let world = mesh(1, ms(4), Faults { mailbox, ..Faults::none() });
    let run = SteadyState::of(world, std::iter::repeat_n(Duration::ZERO, 6_000));
    let count =
        |is: fn(&SimStoreCall) -> bool| run.requests.iter().filter(|(.., call)| is(call)).count();
    let counts = [
        count(|call| matches!(call, SimStoreCall::Claim(_))),
        count(|call| matches!(call, SimStoreCall::Start(..))),
        count(|call| matches!(call, SimStoreCall::Finish(..))),
    ];
    println!("{} jobs in {counts:?} claims, starts and completions", run.jobs);
    assert!(counts.iter().all(|requests| run.jobs >= 250 * requests));
}

#[test]
fn all_nodes_claim_from_a_new_backlog_at_once_although_idle_nodes_rarely_poll() {
    let mut world = mesh(8, ms(1), Faults::none());
    world.run_for(ms(20_000));
    let requests = world.take_requests();
    let polls = requests
        .iter()
        .filter(|(.., call)| matches!(call, SimStoreCall::Claim(_) | SimStoreCall::NextDue(_)));
    // In these 20 s, the one node that polls for the mesh claims once per second, and checks twice
    // for the next due job. Each other node claims twice.
    assert!(polls.count() <= 20 + 2 * 2 + 7 * 2, "{requests:?}");
    for _ in 0..300 {
        world.submit(3, JobPlan::default());
    }
    world.run_for(ms(10));
    let mut requests = world.take_requests();
    requests.retain(|(.., call)| matches!(call, SimStoreCall::Claim(_)));
    assert!(
        (0..8).filter(|host| *host != 3).all(|host| requests.iter().any(|(_, by, _)| *by == host))
    );
}
