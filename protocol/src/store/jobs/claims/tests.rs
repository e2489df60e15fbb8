use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use indexmap::IndexMap;
use proptest::prelude::*;

use super::*;
use crate::dispatch::deque::fixtures::{claimed, spec};
use crate::fair::BlockedKinds;
use crate::id::{Generation, HandlerName, NodeId, Tenant};
use crate::job::JobSpec;
use crate::job::queue::HandlerQueue;
use crate::store::jobs::affinity::SKIPPED_TENANTS_MAX;

fn tenant(name: &str) -> Tenant {
    Tenant::new(name).unwrap()
}

/// The due jobs of one handler, with affinity to node "a" or to other nodes.
struct Due {
    own: BTreeMap<(NodeId, HandlerQueue), DueSet>,
    any: BTreeMap<HandlerQueue, DueSet>,
    /// The tenant and priority of each job.
    jobs: BTreeMap<u64, (Tenant, i16)>,
    node: NodeId,
    handler: HandlerQueue,
    now_ms: u64,
}

impl Due {
    fn new(jobs: &[(u64, &str, i16, bool)]) -> Self {
        let node = NodeId::new("a").unwrap();
        let handler = HandlerQueue { handler: HandlerName::new("h").unwrap(), queue: None };
        let (own, any) = (BTreeMap::new(), BTreeMap::new());
        let mut due = Self { own, any, jobs: BTreeMap::new(), node, handler, now_ms: u64::MAX };
        for &(seq, name, priority, is_own) in jobs {
            let job = DueJob { due_ms: seq, seq, tenant: tenant(name) };
            due.jobs.insert(seq, (tenant(name), priority));
            due.any.entry(due.handler.clone()).or_default().insert(priority, job.clone());
            if is_own {
                let of = (due.node.clone(), due.handler.clone());
                due.own.entry(of).or_default().insert(priority, job);
            }
        }
        due
    }

    fn take(&self, rotation: &mut ClaimPlanner, max: usize) -> Vec<u64> {
        self.take_except(rotation, &[], max)
    }

    fn take_except(&self, rotation: &mut ClaimPlanner, except: &[&str], max: usize) -> Vec<u64> {
        let tenants = except.iter().map(|name| tenant(name)).collect();
        let except = ClaimFilter { tenants, ..ClaimFilter::default() };
        let none = BlockedKinds::new();
        let (own, any, node) = (&self.own, &self.any, &self.node);
        let (keyed, skipped) = (&IndexMap::new(), &BTreeSet::new());
        let mut due = InMemory { own, any, keyed, node, except: &none, skipped };
        let highest = self.any.get(&self.handler).and_then(DueSet::highest);
        let handlers = highest.map(|highest| (&self.handler, highest));
        let handlers = handlers.into_iter().collect();
        let Ok(taken) = rotation.select(&mut due, handlers, &except, max, self.now_ms);
        let job = |seq: &u64| {
            let (tenant, priority) = self.jobs[seq].clone();
            claimed(JobSpec { tenant, priority, ..spec(*seq) }, 1)
        };
        let owner = Owner { node: node.clone(), generation: Generation(1) };
        let request = ClaimDue { owner, max, start: 0, except: except.into() };
        let jobs = Vec::from_iter(taken.iter().map(job));
        rotation.end_claim(&request, &jobs, &ClaimReport::default(), self.now_ms);
        taken
    }
}

#[test]
fn claim_orders_by_priority_then_tenant_rotation_then_affinity() {
    let jobs = [
        (1, "loud", 0, true),
        (2, "loud", 0, true),
        (3, "loud", 0, true),
        (4, "quiet", 0, false),
        (5, "loud", 0, false),
        (6, "loud", 9, false),
    ];
    let due = Due::new(&jobs);
    let mut rotation = ClaimPlanner::default();
    assert_eq!(due.take(&mut rotation, 4), [6, 1, 4, 2]);
    assert_eq!(due.take(&mut ClaimPlanner::default(), 9), [6, 1, 4, 2, 3, 5]);
    assert_eq!(due.take(&mut ClaimPlanner::default(), 0), [0; 0]);
    // Tenants also alternate if each claim takes only one job.
    let due = Due::new(&jobs[..4]);
    let mut rotation = ClaimPlanner::default();
    let first: Vec<_> = (0..4).flat_map(|_| due.take(&mut rotation, 1)).collect();
    assert_eq!(first, [1, 4, 1, 4], "nothing is taken away here");
}

#[test]
fn every_eighth_claim_takes_one_job_of_the_lowest_priority() {
    let due = Due::new(&[(1, "a", 5, true), (2, "a", 5, true), (3, "a", -5, false)]);
    let mut rotation = ClaimPlanner::default();
    let taken: Vec<_> = (0..8).map(|_| due.take(&mut rotation, 2)).collect();
    assert!(taken[..7].iter().all(|taken| *taken == [1, 2]));
    assert_eq!(taken[7], [3, 1]);
}

#[test]
fn lower_priorities_take_turns_under_a_flood_of_the_highest() {
    let levels = [(1, 9), (2, 9), (3, 5), (4, 0), (5, -5)];
    let due = Due::new(&levels.map(|(seq, priority)| (seq, "a", priority, true)));
    for max in [1, 2] {
        let mut planner = ClaimPlanner::default();
        let taken = (0..48).flat_map(|_| due.take(&mut planner, max));
        assert_eq!(Vec::from_iter(taken.filter(|seq| *seq > 2)), [5, 4, 3, 5, 4, 3], "{max}");
    }
}

#[test]
fn no_priority_starves_wherever_the_claims_end() {
    let levels = [(1, 9), (2, 5), (3, 0), (4, 0), (5, -5), (6, -9)];
    let due = Due::new(&levels.map(|(seq, priority)| (seq, "a", priority, true)));
    for max in 1..=6 {
        let mut planner = ClaimPlanner::default();
        for _ in 0..3 {
            let taken = BTreeSet::from_iter((0..32).flat_map(|_| due.take(&mut planner, max)));
            assert!(taken.is_superset(&[1, 2, 3, 5, 6].into()), "{max}: {taken:?}");
        }
    }
}

#[test]
fn claim_skips_excluded_tenants_at_every_priority() {
    let jobs = [(1, "a", 9, true), (2, "b", 5, false), (3, "c", 0, true), (4, "a", -9, true)];
    let due = Due::new(&jobs);
    let mut rotation = ClaimPlanner::default();
    let taken: Vec<_> = (0..8).map(|_| due.take_except(&mut rotation, &["a"], 1)).collect();
    assert!(taken[..7].iter().all(|taken| *taken == [2]));
    assert_eq!(taken[7], [3], "the lowest that is to be had");
    assert_eq!(due.take_except(&mut rotation, &["a", "c"], 9), [2]);
    assert_eq!(due.take_except(&mut rotation, &["a", "b", "c"], 9), [0; 0]);
}

/// Asserts that every `quiet` tenant gets a priority 0 job claimed, although the `urgent`
/// tenants' jobs go first. Each claim takes `max` jobs, which are replaced at once.
#[track_caller]
fn assert_all_are_served(urgent: &[&str], quiet: &[&str], max: usize) {
    let urgent = urgent.iter().map(|name| (*name, 9));
    let jobs = urgent.chain(quiet.iter().flat_map(|name| [(*name, 0); 20]));
    let jobs: Vec<_> = jobs.zip(1u64..).map(|((of, at), seq)| (seq, of, at, true)).collect();
    let (due, mut rotation) = (Due::new(&jobs), ClaimPlanner::default());
    let claims = 8 * quiet.len() * quiet.len();
    let served: BTreeSet<&str> = (0..claims)
        .flat_map(|_| due.take(&mut rotation, max))
        .map(|seq| jobs[seq as usize - 1])
        .filter(|(_, _, priority, _)| *priority == 0)
        .map(|(_, of, ..)| of)
        .collect();
    assert_eq!(served, quiet.iter().copied().collect(), "{max} a claim");
}

#[test]
fn no_tenant_starves_behind_urgent_jobs_of_others() {
    for max in [1, 2, 3, 4] {
        // The cases have one urgent job, two urgent jobs, and enough urgent jobs to fill every
        // claim.
        assert_all_are_served(&["x"], &["a", "b", "c", "d"], max);
        assert_all_are_served(&["m", "x"], &["a", "b", "c", "d"], max);
        assert_all_are_served(&["m"; 30], &["a", "b", "n", "z"], max);
    }
}

/// Queues one job per millisecond, for each tenant in `names`. Whenever `backlog + max` jobs
/// are waiting, claims `max` of them. Checks how many jobs are claimed while each tenant waits
/// to be served.
fn check_waits(names: &[String], backlog: usize, max: usize) {
    let (mut due, mut rotation) = (Due::new(&[]), ClaimPlanner::default());
    let mut queued = BTreeMap::<u64, DueJob>::new();
    // For each waiting tenant, the other tenants that were served since it was last served.
    let mut passed = BTreeMap::<Tenant, Vec<Tenant>>::new();
    for (name, seq) in names.iter().zip(1u64..) {
        let job = DueJob { due_ms: seq, seq, tenant: tenant(name) };
        due.any.entry(due.handler.clone()).or_default().insert(0, job.clone());
        passed.entry(job.tenant.clone()).or_default();
        due.jobs.insert(seq, (tenant(name), 0));
        queued.insert(seq, job);
        due.now_ms = seq;
        if queued.len() < backlog + max {
            continue;
        }
        for seq in due.take(&mut rotation, max) {
            let job = queued.remove(&seq).unwrap();
            due.any.get_mut(&due.handler).unwrap().remove(0, &job);
            passed.remove(&job.tenant);
            for (waiting, others) in &mut passed {
                others.push(job.tenant.clone());
                // Another tenant can be served once in the rest of this round, and once earlier
                // in the next round.
                let rotation = others.iter().filter(|other| **other == job.tenant).count();
                assert!(rotation <= 2, "{waiting} waits behind {others:?}");
                assert!(others.len() <= 2 * (backlog + max), "{waiting}: {others:?}");
            }
            if queued.values().any(|other| other.tenant == job.tenant) {
                passed.insert(job.tenant, Vec::new());
            }
        }
    }
}

#[test]
fn claim_skips_a_bounded_number_of_tenants_with_reserved_jobs() {
    let names: Vec<_> = (0..3 * SKIPPED_TENANTS_MAX).map(|n| format!("m{n:04}")).collect();
    let jobs = names.iter().zip(0..).map(|(name, seq)| (seq, name.as_str(), 0, false));
    let jobs: Vec<(u64, &str, i16, bool)> = jobs.collect();
    let Due { own, any, node, handler, .. } = &Due::new(&jobs);
    let owner = NodeId::new("b").unwrap();
    let keyed: &IndexMap<_, _> = &jobs.iter().map(|job| (job.0, owner.clone())).collect();
    let (except, skipped) = (&BlockedKinds::new(), &BTreeSet::new());
    let mut due = InMemory { own, any, keyed, node, except, skipped };
    let reserve = Some(crate::fair::Reserve { age: Duration::from_secs(2), need: 2 });
    let limits = ClaimFilter { reserve, ..ClaimFilter::default() };
    let Ok(taken) = ClaimPlanner::default().select(&mut due, vec![(handler, 0)], &limits, 2, 1_000);
    let first = SKIPPED_TENANTS_MAX as u64;
    assert_eq!(taken, [first, first + 1]);
}

#[test]
fn tenant_rotation_completes_despite_a_flood_of_new_tenants() {
    let names: Vec<_> = (0..3 * LATE_TENANTS_MAX).map(|n| format!("m{n:04}")).collect();
    let late = names.iter().zip(10..).map(|(name, seq)| (seq, name.as_str(), 0, false));
    let due = Due::new(&late.chain([(1, "a", 0, false)]).collect::<Vec<_>>());
    let mut rotation = ClaimPlanner::default();
    rotation.plans[0].rounds.insert(0, Round { id: 0, last: tenant("b"), left: 0, began_ms: 5 });
    let taken: Vec<_> = (0..3).flat_map(|_| due.take(&mut rotation, 1)).collect();
    let skipped = LATE_TENANTS_MAX as u64;
    assert_eq!(taken, [10 + skipped, 11 + 2 * skipped, 1]);
}

proptest! {
    /// Each job belongs to a recurring tenant, or to a new tenant from a series of ascending or
    /// descending names. Random prefixes make each series sort anywhere among the recurring
    /// tenants.
    #[test]
    fn tenant_is_delayed_by_at_most_one_round_whatever_the_other_tenants_are_named(
        sources in prop::collection::vec(("[a-e]", 0u8..3), 1..6),
        arrivals in prop::collection::vec(any::<prop::sample::Index>(), 50..200),
        first in "[a-f]",
        backlog in 1usize..16,
        max in 1usize..8,
    ) {
        let names = arrivals.iter().enumerate().map(|(n, from)| match from.get(&sources) {
            (prefix, 0) => prefix.clone(),
            (prefix, 1) => format!("{prefix}-{n:03}"),
            (prefix, _) => format!("{prefix}-{:03}", 999 - n),
        });
        let mut names: Vec<String> = names.collect();
        names[25] = first;
        check_waits(&names, backlog, max);
    }

    /// A claim takes as many jobs as it can, and none twice. Within a priority, no tenant gets
    /// two more jobs than a tenant that still has jobs waiting.
    #[test]
    fn claim_takes_as_many_jobs_as_it_can_and_shares_them_fairly_among_tenants(
        jobs in prop::collection::vec((0usize..5, -1i16..2, any::<bool>()), 0..60),
        max in 0usize..40,
        claims in 0u64..20,
        last_lower in prop::option::of(-1i16..2),
        except in 0usize..6,
    ) {
        let names = ["a", "b", "c", "d", "e"];
        let except: Vec<&str> = names.get(except).copied().into_iter().collect();
        let jobs: Vec<_> = jobs.into_iter().zip(1u64..).collect();
        let jobs: Vec<_> = jobs
            .into_iter()
            .map(|((of, priority, own), seq)| (seq, names[of], priority, own))
            .collect();
        let rounds = (-1..2).map(|level| (level, Round { id: 0, last: tenant("c"), left: 0, began_ms: 60 }));
        let plan = ClaimPlan { nth: claims, last_lower, rounds: rounds.collect(), ..ClaimPlan::default() };
        let around = u64::from(plan.takes_lower());
        let mut rotation = ClaimPlanner { plans: [plan, ClaimPlan::default()], ..ClaimPlanner::default() };
        let taken = Due::new(&jobs).take_except(&mut rotation, &except, max);
        let jobs: Vec<_> = jobs.into_iter().filter(|(_, of, ..)| !except.contains(of)).collect();
        prop_assert_eq!(taken.len(), max.min(jobs.len()));
        let known: BTreeSet<u64> = taken.iter().copied().collect();
        prop_assert_eq!(known.len(), taken.len());
        for priority in -1..2 {
            let of = |name: &str, is_taken: bool| {
                let of = jobs.iter().filter(|(seq, of, level, _)| {
                    (*of, *level) == (name, priority)
                        && known.contains(seq) == is_taken
                });
                of.count() as u64
            };
            for a in names {
                for b in names {
                    let fair = of(a, false) == 0 || of(b, true) <= of(a, true) + 1 + around;
                    prop_assert!(fair, "{b} beside {a} at {priority}: {taken:?} of {jobs:?}");
                }
            }
        }
    }
}
