//! Tests the cost of messages to durable actors, in store requests, virtual time and crashes.

use std::time::Duration;

use meshwork_protocol::durable::host::HostRequest;
use meshwork_protocol::durable::message_of_timer;
use meshwork_protocol::id::JobId;
use meshwork_protocol::job::JobState;
use meshwork_protocol::sim::jobs::{AttemptAction, JobKind, LedgerOp, SimStoreCall};
use meshwork_protocol::sim::{JobPlan, Path, SubmittedJob, World, for_seeds};
use meshwork_protocol::store::limits::rules::{Limit, LimitTarget};
use meshwork_protocol::store::{CountJobs, CrashRule};

use super::actors::{check, job, mesh, receipt, to};
use super::jobs_common::{TERM, ms, small};

fn wanted(world: &World, job: JobId) -> &SubmittedJob {
    world.wanted().find(|(id, _)| **id == job).unwrap().1
}

fn is_in(world: &World, job: JobId, state: JobState) -> bool {
    world.status_of(&job).is_some_and(|it| it.state == state)
}

/// Sends a message, and returns the time until its client has the outcome.
fn ask(world: &mut World, host: usize, path: Path, order: JobPlan) -> Duration {
    let (since, job) = (world.now(), world.message(host, path, order, LedgerOp::Write));
    while wanted(world, job).outcome.is_none() && world.now() < since + ms(5_000) {
        world.run_for(ms(1));
    }
    world.now().saturating_since(since)
}

/// Returns the store requests that actor hosts have sent since this function was last called.
fn requests(world: &mut World) -> Vec<&'static str> {
    let name = |(_, _, call)| match call {
        SimStoreCall::Host(HostRequest::Lookup(_)) => Some("lookup"),
        SimStoreCall::Host(HostRequest::Open(_)) => Some("open"),
        SimStoreCall::Host(HostRequest::Close(_)) => Some("close"),
        SimStoreCall::Host(HostRequest::Insert(..)) | SimStoreCall::Insert(..) => Some("insert"),
        SimStoreCall::Host(HostRequest::Claim(_)) => Some("claim"),
        SimStoreCall::Host(_) => Some("other"),
        _ => None,
    };
    world.take_requests().into_iter().filter_map(name).collect()
}

/// Returns a mesh that records its store requests, and does not poll the store.
fn quiet_mesh(seed: u64) -> World {
    let mut config = small();
    config.polling.poll_interval = ms(3_600_000);
    let mut world = mesh(seed, config);
    world.take_requests();
    world
}

#[test]
fn call_to_a_loaded_actor_costs_one_request_from_any_node() {
    for_seeds(20, |seed| {
        let mut world = quiet_mesh(seed);
        ask(&mut world, 0, Path::Call, to(0, 0));
        assert_eq!(requests(&mut world), ["open", "close"]);
        for host in 0..3 {
            ask(&mut world, host, Path::Call, to(0, 0));
            assert_eq!(requests(&mut world), ["close"]);
            ask(&mut world, host, Path::Enqueue, to(0, 0));
            world.run_for(ms(300));
            assert_eq!(requests(&mut world), ["insert", "open", "close"]);
        }
    });
}

#[test]
fn call_with_an_idempotency_key_costs_a_lookup_and_does_not_run_again_if_repeated() {
    for_seeds(20, |seed| {
        let mut world = quiet_mesh(seed);
        for host in 0..3 {
            ask(&mut world, 0, Path::Call, to(0, 0));
            world.take_requests();
            let job = world.call_with_key(host, to(0, 0), LedgerOp::Write);
            world.run_for(ms(100));
            assert_eq!(requests(&mut world), ["lookup", "close"]);
            world.repeat(host, job);
            world.run_for(ms(100));
            assert_eq!(requests(&mut world), ["lookup", "insert", "open"]);
        }
        check(&mut world);
    });
}

#[test]
fn call_with_an_idempotency_key_leaves_no_claim_on_a_crashed_node() {
    for_seeds(20, |seed| {
        let mut world = mesh(seed, small());
        (0..12).for_each(|key| _ = world.call_with_key(key % 3, to(key, 500), LedgerOp::Write));
        world.run_for(ms(250));
        world.crash(seed as usize % 3);
        let counts = world.ask(&CountJobs);
        assert_eq!([JobState::Claimed, JobState::Running].map(|it| counts.of(it)), [0, 0]);
        check(&mut world);
    });
}

#[test]
fn actor_calls_bypass_the_queue_again_once_the_enqueued_message_is_handled() {
    for_seeds(40, |seed| {
        let mut world = quiet_mesh(seed);
        let flood = |world: &mut World, calls: usize| {
            for n in 0..calls {
                world.message(n % 3, Path::Call, to(0, 0), LedgerOp::Read);
                world.run_for(ms(1));
            }
            requests(world)
        };
        // With `AttemptAction::Retry`, the enqueued message waits for a retry, so the calls behind
        // it have to be stored too.
        for (act, calls) in [(AttemptAction::Succeed, 30), (AttemptAction::Retry, 300)] {
            let mut order = to(0, 0);
            order.play.attempts.insert(0, (ms(0), act));
            world.message(0, Path::Enqueue, order, LedgerOp::Write);
            let inserts = flood(&mut world, calls).into_iter().filter(|it| *it == "insert").count();
            assert_eq!(inserts == 1, act == AttemptAction::Succeed);
            let mut later = flood(&mut world, 30);
            later.dedup();
            assert_eq!(later, ["close"]);
        }
        check(&mut world);
    });
}

#[test]
fn slow_actors_and_backlogs_delay_no_other_actor() {
    type Add<'a> = &'a dyn Fn(&mut World, usize) -> JobId;
    let other = |order| JobPlan { tenant: "other".parse().unwrap(), ..order };
    let loads: [(usize, Add<'_>); 3] = [
        (300, &|world, n| world.submit(n % 3, job(10_000))),
        (60, &|world, n| world.message(n % 3, Path::Call, to(10 + n, 10_000), LedgerOp::Write)),
        (1_200, &|world, n| {
            world.message(n % 3, Path::Enqueue, other(to(n, 10_000)), LedgerOp::Write)
        }),
    ];
    for (len, add) in loads {
        let mut world = mesh(1, small());
        (0..len).for_each(|n| _ = add(&mut world, n));
        world.run_for(ms(200));
        for key in 0..6 {
            for path in [Path::Call, Path::Enqueue] {
                let took = ask(&mut world, key % 3, path, to(key, 0));
                assert!(took <= ms(20), "{path:?} takes {took:?} beside {len} others");
            }
        }
    }
}

#[test]
fn jobs_and_messages_share_a_mesh_wide_limit() {
    for_seeds(20, |seed| {
        for limit in [Limit::new().concurrency(1), Limit::new().rate(1, ms(50))] {
            let mut world = mesh(seed, small());
            world.set_limit(LimitTarget::tenant("default"), limit);
            for n in 0..60 {
                world.submit(n % 3, job(50));
                world.message(n % 3, Path::Call, to(n, 50), LedgerOp::Write);
                world.run_for(ms(10));
            }
            world.run_for(ms(2_400));
            // The limit allows 60 starts in this time. Jobs and messages must each get a share.
            let begun = |kind| {
                world.wanted().filter(|(_, it)| it.order.kind == kind && it.begun.is_some()).count()
            };
            let begun = [JobKind::Common, JobKind::Message].map(begun);
            assert!(begun.iter().all(|it| *it >= 18), "{begun:?} under {limit:?}");
            check(&mut world);
        }
    });
}

#[test]
fn poison_message_causes_at_most_one_uncounted_crash() {
    for_seeds(40, |seed| {
        // If the node stays down until its lease expires, the crash looks like a lease expiry. The
        // first two expiries do not count against the message's crash budget.
        let downtime = ms(100 + seed % 4 * 1_500);
        let strikes = if downtime >= TERM { 2 } else { 0 };
        // The store cannot attribute a crash to a call that was not stored, or to a message that is
        // not the first of its turn. At most one crash goes uncounted, because a retried call
        // starts a new turn even if other messages are ahead of it.
        for (path, ahead, uncounted) in
            [(Path::Enqueue, 0, 0), (Path::Enqueue, 8, 1), (Path::Call, 0, 1), (Path::Call, 8, 1)]
        {
            let (mut world, key) = (mesh(seed, small()), seed as usize);
            let mut orders = vec![to(key, 1); 2 * ahead + 1];
            orders[ahead].play.attempts[0].1 = AttemptAction::Crash;
            let send = |order| world.message(0, path, order, LedgerOp::Write);
            let mut sent: Vec<_> = orders.into_iter().map(send).collect();
            let (poison, mut crashes) = (sent.remove(ahead), 0);
            while !is_in(&world, poison, JobState::Dead) {
                assert!(world.now().as_micros() < 120_000_000, "the message is still alive");
                world.run_for(downtime);
                for host in 0..3 {
                    if world.actors(host).is_none() {
                        crashes += 1;
                        world.start(host);
                    }
                }
            }
            assert!(
                crashes <= strikes + CrashRule::default().crash_budget + uncounted,
                "{crashes} crashes by {path:?} behind {ahead}"
            );
            check(&mut world);
            assert!(sent.iter().all(|job| is_in(&world, *job, JobState::Succeeded)));
        }
    });
}

#[test]
fn idle_actor_hosts_cost_no_more_than_their_periodic_polls() {
    // Neither a distant timer nor a backlog of jobs gives an actor host any work. The backlog wakes
    // each host once per second.
    for (jobs, max) in [(0, 45), (100, 130)] {
        let mut world = mesh(1, small());
        world.message(0, Path::Call, to(0, 0), LedgerOp::Arm { name: 0, ms: 600_000, ticks: 1 });
        (0..jobs).for_each(|n| _ = world.submit(n % 3, job(5_000)));
        world.run_for(ms(3_000));
        let timeouts =
            |world: &World| (0..3).map(|it| world.actors(it).unwrap().timeouts).sum::<u64>();
        let (before, _) = (timeouts(&world), world.take_requests());
        world.run_for(ms(30_000));
        let costs = (requests(&mut world).len(), timeouts(&world) - before);
        assert!(costs.0 <= max && costs.1 <= 2 * max as u64, "{costs:?} beside {jobs} jobs");
    }
}

#[test]
fn calls_and_timer_run_in_chronological_order() {
    for_seeds(20, |seed| {
        // The timer becomes due during the first call. A call that takes over a second is written
        // to the store while it runs. Calls that share the slow call's turn, or wait behind it, are
        // written too.
        for takes_ms in
            [&[800][..], &[800, 0, 0], &[1_500], &[200, 600, 600], &[1_500, 0, 0], &[700; 5]]
        {
            let mut world = mesh(seed, small());
            let arm = world.message(
                0,
                Path::Call,
                to(0, 0),
                LedgerOp::Arm { name: 0, ms: 600, ticks: 1 },
            );
            let mut order = vec![arm];
            for takes_ms in takes_ms {
                world.run_for(ms(50));
                order.push(world.message(0, Path::Call, to(0, *takes_ms), LedgerOp::Write));
            }
            world.run_for(ms(650));
            order.push(message_of_timer(arm.child("timer")));
            order.push(world.message(0, Path::Call, to(0, 0), LedgerOp::Write));
            check(&mut world);
            for (position, job) in order.into_iter().enumerate() {
                assert_eq!(receipt(&mut world, job).unwrap().position, position, "{takes_ms:?}");
            }
        }
    });
}

#[test]
fn stored_calls_run_before_a_later_timer_even_if_reading_them_is_retried() {
    for_seeds(10, |seed| {
        let mut world = mesh(seed, small());
        let arm =
            world.message(0, Path::Call, to(0, 0), LedgerOp::Arm { name: 0, ms: 600, ticks: 1 });
        world.run_for(ms(50));
        let slow = world.message(0, Path::Call, to(0, 1_500), LedgerOp::Write);
        world.run_for(ms(50));
        let waiting = world.message(0, Path::Call, to(0, 0), LedgerOp::Write);
        // The slow call finishes during a store outage. The outage is longer than the time from
        // sending that call until the timer is due.
        world.run_for(ms(1_400));
        (0..3).for_each(|host| world.set_store_reachable(host, false));
        world.run_for(ms(750));
        (0..3).for_each(|host| world.set_store_reachable(host, true));
        check(&mut world);
        let order = [arm, slow, waiting, message_of_timer(arm.child("timer"))];
        assert_eq!(order.map(|job| receipt(&mut world, job).unwrap().position), [0, 1, 2, 3]);
    });
}

#[test]
fn repeating_timer_backs_off_after_node_crashes_kill_its_messages() {
    let mut world = mesh(1, small());
    let order = JobPlan { max_attempts: 1, ..to(0, 300) };
    world.message(0, Path::Call, order, LedgerOp::Arm { name: 0, ms: 1_000, ticks: 2 });
    let mut since = world.now();
    for (delay_s, crashes) in [(0, true), (30, true), (300, false), (0, true), (30, false)] {
        world.run_for(ms(500));
        while world.ask(&CountJobs).of(JobState::Running) == 0 {
            assert!(world.now() < since + ms((delay_s + 20) * 1_000), "no tick after {delay_s} s");
            world.run_for(ms(50));
        }
        assert!(world.now() >= since + ms(delay_s * 1_000), "a tick within {delay_s} s");
        since = world.now();
        if crashes {
            (0..3).for_each(|host| world.crash(host));
            (0..3).for_each(|host| world.start(host));
            world.run_for(ms(10_000));
        }
    }
    check(&mut world);
}
