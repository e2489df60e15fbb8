//! Measures how often jobs with a routing key run on the node that owns the key, and what that
//! costs in idle slots.

use std::collections::BTreeSet;
use std::time::Duration;

use meshwork_protocol::dispatch::bounds::{AFFINITY_WAIT, ANNOUNCE_EVERY};
use meshwork_protocol::dispatch::deque::DequeConfig;
use meshwork_protocol::id::NodeId;
use meshwork_protocol::membership::hash_ring::HashRing;
use meshwork_protocol::sim::jobs::{
    AttemptAction, AttemptScript, JobKind, JobsConfig, SimStoreCall,
};
use meshwork_protocol::sim::{Faults, JobPlan, World};
use meshwork_protocol::time::Instant;

use super::jobs_common::{ms, settle, small, swim};

const SLOTS: usize = 8;

/// How a job is enqueued.
#[derive(Clone, Copy, Debug)]
enum EnqueueSource {
    Node,
    /// The command line knows which node owns the routing key, but cannot nudge that node.
    CommandLine,
    /// A SQL client does not know which node owns the routing key.
    Sql,
}

struct Mesh {
    world: World,
    ring: HashRing,
    rng: fastrand::Rng,
    announced_at: Instant,
}

impl Mesh {
    fn new(nodes: usize) -> Self {
        let config = JobsConfig { deque: DequeConfig::default(), slots: SLOTS, ..small() };
        let mut world = World::mesh_with_jobs(1, swim(), config, Faults::none(), 0);
        for host in 0..nodes {
            world.add(&format!("n{host}"), &["10.0.0.1:7946"]);
            world.deploy(host, &[JobKind::Common]);
            world.start(host);
        }
        world.run_for(ms(3_000));
        // The simulator's hash ring has eight points per member.
        let ring = HashRing::from_members((0..nodes).map(node), 8);
        Self { world, ring, rng: fastrand::Rng::with_seed(1), announced_at: Instant::ZERO }
    }

    /// Returns a random routing key. Each node is equally likely to own it, as on a hash ring with
    /// many points.
    fn any_key(&mut self) -> String {
        let owner = node(self.rng.usize(..self.ring.len()));
        self.key_of(&owner)
    }

    fn key_of(&mut self, owner: &NodeId) -> String {
        let mut keys = std::iter::repeat_with(|| format!("customer/{}", self.rng.u32(..)));
        keys.find(|key| self.ring.owner_of(key) == Some(owner)).expect("the keys never end")
    }

    fn enqueue(&mut self, source: EnqueueSource, key: Option<&str>, length: Duration) {
        let play = AttemptScript { attempts: vec![(length, AttemptAction::Succeed)] };
        let order = JobPlan { play, key: key.map(str::to_owned), ..JobPlan::default() };
        let owner = key.and_then(|key| self.ring.owner_of(key)).cloned();
        let affinity = match source {
            EnqueueSource::Node => {
                self.world.submit(self.rng.usize(..self.ring.len()), order);
                return;
            }
            EnqueueSource::CommandLine => owner,
            EnqueueSource::Sql => None,
        };
        self.world.import(order, affinity.unwrap_or_else(|| NodeId::new("sql").expect("a name")));
        if self.world.now() >= self.announced_at + ANNOUNCE_EVERY {
            self.announced_at = self.world.now();
            self.world.announce(self.rng.u64(..));
        }
    }

    /// Enqueues jobs that take 50 ms on average, at random intervals chosen to keep the fraction
    /// `load` of the slots busy.
    fn offer(
        &mut self,
        source: EnqueueSource,
        jobs: usize,
        load: f64,
        key: impl Fn(&mut Self) -> String,
    ) {
        let gap = ms(50).div_f64(load * (self.ring.len() * SLOTS) as f64);
        for _ in 0..jobs {
            let (key, length) = (key(self), ms(self.rng.u64(25..=75)));
            self.enqueue(source, Some(&key), length);
            self.world.run_for(gap.mul_f64(-(1.0 - self.rng.f64()).ln()));
        }
        settle(&mut self.world);
    }

    /// Returns the fraction of jobs that ran on one of their routing key's first `nodes` successors
    /// on the hash ring. Only jobs with a routing key count.
    fn share_on_first(&self, nodes: usize) -> f64 {
        let hits = self.world.wanted().filter_map(|(_, job)| {
            let first = self.ring.successors(job.order.key.as_deref()?, nodes);
            Some(first.contains(&&node(job.begun_on?)))
        });
        let hits: Vec<bool> = hits.collect();
        hits.iter().filter(|is_hit| **is_hit).count() as f64 / hits.len() as f64
    }

    /// Returns the fraction of slot time that was used between the starts of the first and the last
    /// job.
    fn utilisation(&self) -> f64 {
        let starts = || self.world.wanted().filter_map(|(_, job)| job.begun);
        let span = starts().max().zip(starts().min()).map(|(to, from)| to.saturating_since(from));
        let busy: Duration = self.world.wanted().map(|(_, job)| job.order.play.attempts[0].0).sum();
        busy.div_duration_f64(span.expect("jobs ran")) / (self.ring.len() * SLOTS) as f64
    }

    fn longest_wait(&self) -> Duration {
        let waits = self.world.wanted().map(|(_, job)| job.begun.zip(job.accepted));
        waits.flatten().map(|(to, from)| to.saturating_since(from)).max().expect("jobs ran")
    }

    fn hosts_used(&self) -> usize {
        self.world.wanted().map(|(_, job)| job.begun_on).collect::<BTreeSet<_>>().len()
    }
}

fn node(host: usize) -> NodeId {
    NodeId::new(format!("n{host}")).expect("a name")
}

fn assert_hit_rates(source: EnqueueSource) {
    let loads = [(0.05, 100, 0.98), (0.5, 300, 0.85), (0.9, 500, 0.8), (1e6, 700, 0.8)];
    let misses = loads.map(|(load, jobs, target)| {
        let mut mesh = Mesh::new(4);
        mesh.offer(source, jobs, load, Mesh::any_key);
        let (hits, busy, wait) = (mesh.share_on_first(1), mesh.utilisation(), mesh.longest_wait());
        println!("{source:?}, load {load}: {hits:.3} hits, {busy:.2} busy, longest wait {wait:?}");
        hits < target || busy < 0.85 * load.min(1.0)
    });
    assert_eq!(misses, [false; 4]);
}

#[test]
fn jobs_enqueued_on_a_node_run_on_the_owner_of_their_routing_key() {
    assert_hit_rates(EnqueueSource::Node);
}

#[test]
fn jobs_enqueued_by_the_command_line_run_on_the_owner_of_their_routing_key() {
    assert_hit_rates(EnqueueSource::CommandLine);
}

#[test]
fn jobs_enqueued_by_sql_run_on_the_owner_of_their_routing_key() {
    assert_hit_rates(EnqueueSource::Sql);
}

#[test]
fn backlog_with_a_single_routing_key_uses_every_node() {
    for source in [EnqueueSource::Node, EnqueueSource::Sql] {
        let mut mesh = Mesh::new(6);
        mesh.offer(source, 900, 1e6, |_| "hot".into());
        let busy = mesh.utilisation();
        println!("{source:?}: {busy:.2} busy");
        assert!(mesh.hosts_used() == 6 && busy >= 0.8);
    }
}

#[test]
fn overloaded_key_owner_spills_jobs_to_the_next_nodes_on_the_hash_ring() {
    let mut mesh = Mesh::new(8);
    mesh.offer(EnqueueSource::Node, 400, 1.5 / 8.0, |_| "warm".into());
    let (near, wait) = (mesh.share_on_first(3), mesh.longest_wait());
    println!("{near:.3} on three nodes, longest wait {wait:?}");
    assert!(near >= 0.9 && wait <= 4 * AFFINITY_WAIT);
}

#[test]
fn jobs_reserved_for_a_busy_node_start_elsewhere_when_the_reservation_ends() {
    for source in [EnqueueSource::Node, EnqueueSource::CommandLine, EnqueueSource::Sql] {
        let mut mesh = Mesh::new(4);
        for _ in 0..3 * SLOTS {
            mesh.enqueue(source, Some("hot"), ms(2_000));
        }
        settle(&mut mesh.world);
        let wait = mesh.longest_wait();
        println!("{source:?}: longest wait {wait:?}");
        let starts: Vec<_> = mesh.world.wanted().map(|(_, it)| (it.begun, it.begun_on)).collect();
        assert!(wait <= 3 * AFFINITY_WAIT, "{starts:?}");
    }
}

#[test]
fn jobs_reserved_for_a_crashed_node_start_elsewhere_when_the_reservation_ends() {
    let mut mesh = Mesh::new(4);
    let key = mesh.key_of(&node(3));
    mesh.world.crash(3);
    mesh.world.import(JobPlan { key: Some(key), ..JobPlan::default() }, node(3));
    mesh.world.announce(0);
    settle(&mut mesh.world);
    let keyed = mesh.world.wanted().find(|(_, job)| job.order.key.is_some()).expect("a job").1;
    assert!(keyed.begun <= keyed.accepted.map(|at| at + 2 * AFFINITY_WAIT), "{keyed:?}");
}

#[test]
fn job_enqueued_while_its_key_owner_leaves_starts_without_waiting_for_a_poll() {
    for enqueued_at in 0..20 {
        let mut mesh = Mesh::new(4);
        let order = JobPlan { key: Some(mesh.key_of(&node(3))), ..JobPlan::default() };
        // Prevent further nudges from reaching the owner.
        (0..3).for_each(|host| mesh.world.cut(host, 3));
        for tick in 0..20 {
            if tick == enqueued_at {
                mesh.world.submit(1, order.clone());
            }
            if tick == 10 {
                mesh.world.leave(3);
            }
            mesh.world.run_for(Duration::from_micros(400));
        }
        settle(&mut mesh.world);
        let wait = mesh.longest_wait();
        assert!(wait < AFFINITY_WAIT, "at tick {enqueued_at}: {wait:?}");
    }
}

#[test]
fn thieves_first_take_jobs_without_a_routing_key() {
    let mut mesh = Mesh::new(2);
    let key = mesh.key_of(&node(0));
    for key in [Some(key), None] {
        for _ in 0..2 * SLOTS {
            let play = AttemptScript { attempts: vec![(ms(200), AttemptAction::Succeed)] };
            mesh.world.submit(0, JobPlan { play, key: key.clone(), ..JobPlan::default() });
        }
    }
    settle(&mut mesh.world);
    assert_eq!((mesh.share_on_first(1), mesh.hosts_used()), (1.0, 2));
}

#[test]
fn jobs_without_a_routing_key_cause_no_route_request() {
    let mut mesh = Mesh::new(4);
    mesh.world.take_requests();
    for _ in 0..100 {
        mesh.enqueue(EnqueueSource::Sql, None, ms(20));
    }
    settle(&mut mesh.world);
    assert!(
        !mesh.world.take_requests().iter().any(|(.., call)| matches!(call, SimStoreCall::Route(_)))
    );
}
