//! Tests schedules under crashes, partitions and store faults. The invariant `TicksOnce` checks
//! each compare-and-swap of a schedule's record.

use meshwork_protocol::id::JobId;
use meshwork_protocol::job::JobState;
use meshwork_protocol::schedule::{
    CatchUp, ScheduleDefinition, ScheduleRecord, ScheduleRun, ScheduleSource,
};
use meshwork_protocol::sim::jobs::Periodic;
use meshwork_protocol::sim::{Faults, StoreFaults, World, for_seeds};

use super::jobs_common::{TERM, calm, ms, small, swim, unlink_some};

const NODES: usize = 4;
const SHORT: Periodic = Periodic { every_ms: 2_000, takes_ms: 20, is_unique: false };
const ALL: CatchUp = CatchUp::All(1_000);

fn mesh(seed: u64, declared: &[ScheduleDefinition]) -> World {
    let mut world = World::mesh_with_jobs(seed, swim(), small(), Faults::none(), NODES);
    unlink_some(&mut world, seed);
    world.allow_false_deaths();
    (0..NODES).for_each(|host| world.declare(host, declared.to_vec()));
    world.run_for(ms(100));
    world
}

fn add(world: &mut World, definition: &ScheduleDefinition) {
    world.edit_schedule(&definition.key(), |_, now| {
        Some(ScheduleRecord::define(None, definition, now))
    });
}

fn record(world: &mut World, definition: &ScheduleDefinition) -> ScheduleRecord {
    world.schedule_record(&definition.key()).expect("the schedule is stored")
}

/// Starts or stops a fault on one of `hosts`, and advances time by up to 3 s.
fn disturb(world: &mut World, rng: &mut fastrand::Rng, hosts: std::ops::Range<usize>) {
    let host = rng.usize(hosts);
    let is_up = world.hosts()[host].machines.is_some();
    match rng.u32(0..10) {
        0 | 1 if is_up => world.crash(host),
        2 if is_up => world.pause(host),
        3 => {
            let (left, right): (Vec<_>, Vec<_>) = (0..NODES).partition(|_| rng.bool());
            world.partition(&left, &right);
        }
        4 => world.network.unblock_all(),
        5 => world.set_store_reachable(host, false),
        6 => world.set_wall_clock(host, rng.i64(-60_000..60_000)),
        _ => {
            world.set_store_reachable(host, true);
            if !is_up {
                world.start(host);
            } else if world.is_paused(host) {
                world.resume(host);
            }
        }
    }
    world.run_for(ms(rng.u64(0..3_000)));
}

fn recover(world: &mut World) {
    calm(world);
    for host in 0..NODES {
        if world.hosts()[host].machines.is_none() {
            world.start(host);
        }
    }
    world.run_for(8 * TERM);
}

/// Asserts that no tick since `from_ms` was skipped, and that the job of each tick has run, except
/// for the last few ticks.
#[track_caller]
fn assert_every_tick_ran(world: &mut World, definition: &ScheduleDefinition, from_ms: u64) {
    let stored @ ScheduleRecord { cursor_ms, last_skipped_ms, .. } = record(world, definition);
    let now_ms = world.store_time().unix_ms;
    assert!(cursor_ms + 2 * SHORT.every_ms > now_ms, "{} is behind", definition.name);
    assert_eq!(last_skipped_ms, None, "{}", definition.name);
    for n in from_ms / SHORT.every_ms + 1..cursor_ms / SHORT.every_ms - 1 {
        let job = stored.tick_job(n * SHORT.every_ms);
        let state = world.status_of(&job).map(|it| it.state);
        // A job is dead if the faults have interrupted it too often.
        let has_run = matches!(state, Some(JobState::Succeeded | JobState::Dead));
        assert!(has_run, "tick {n} of {}: {state:?}", definition.name);
    }
}

#[test]
fn every_tick_runs_despite_crashes_partitions_outages_and_failovers() {
    for_seeds(200, |seed| {
        let mut rng = fastrand::Rng::with_seed(seed);
        let declared = SHORT.define("declared", ALL, ScheduleSource::Settings);
        let added = SHORT.define("added", ALL, ScheduleSource::Added);
        let mut world = mesh(seed, std::slice::from_ref(&declared));
        add(&mut world, &added);
        let from_ms = record(&mut world, &added).cursor_ms;
        *world.store_faults() = StoreFaults::flaky(rng.f64() * 0.2);
        for _ in 0..20 {
            disturb(&mut world, &mut rng, 0..NODES);
            match rng.u32(0..20) {
                0 => {
                    (0..NODES).for_each(|host| world.crash(host));
                    world.run_for(ms(rng.u64(0..90_000)));
                }
                1 => world.set_store_wall_clock(rng.i64(-10_000..10_000)),
                2 => world.detach_standby(),
                3 => world.fail_over(true),
                _ => {}
            }
        }
        recover(&mut world);
        assert_every_tick_ran(&mut world, &declared, from_ms);
        assert_every_tick_ran(&mut world, &added, from_ms);
    });
}

#[test]
fn namesakes_of_many_tenants_each_run_every_tick_despite_faults() {
    for_seeds(10, |seed| {
        let mut rng = fastrand::Rng::with_seed(seed);
        let slow = Periodic { every_ms: 20_000, takes_ms: 1, is_unique: false };
        // One tenant's ticks fill more than a page.
        let names =
            (0..70).map(|n| ("big".to_owned(), n)).chain((0..5).map(|n| (format!("t{n}"), 0)));
        let define = |(tenant, n): (String, u32)| ScheduleDefinition {
            tenant: tenant.parse().unwrap(),
            ..slow.define(&format!("report-{n}"), ALL, ScheduleSource::Added)
        };
        let all: Vec<_> = names.map(define).collect();
        let mut world = mesh(seed, &[]);
        for definition in &all {
            add(&mut world, definition);
        }
        let from_ms = world.store_time().unix_ms;
        *world.store_faults() = StoreFaults::flaky(rng.f64() * 0.2);
        for _ in 0..20 {
            disturb(&mut world, &mut rng, 0..NODES);
        }
        let to_ms = world.store_time().unix_ms;
        recover(&mut world);
        for definition in &all {
            let stored = record(&mut world, definition);
            for n in from_ms / slow.every_ms + 1..=to_ms / slow.every_ms {
                let job = stored.tick_job(n * slow.every_ms);
                assert!(world.status_of(&job).is_some(), "tick {n} of {}", definition.key());
            }
        }
    });
}

#[test]
fn added_schedule_continues_after_the_clock_is_set_back_by_hours() {
    for_seeds(5, |seed| {
        let added = SHORT.define("added", ALL, ScheduleSource::Added);
        let mut world = mesh(seed, &[]);
        world.edit_schedule(&added.key(), |_, now_ms| {
            Some(ScheduleRecord::define(None, &added, now_ms + 4 * 3_600_000))
        });
        world.run_for(ms(25_000));
        let from_ms = world.store_time().unix_ms;
        world.run_for(ms(10_000));
        assert!(record(&mut world, &added).last_run.is_some());
        assert_every_tick_ran(&mut world, &added, from_ms);
    });
}

#[test]
fn no_tick_is_skipped_while_one_node_reaches_the_store() {
    for_seeds(100, |seed| {
        let mut rng = fastrand::Rng::with_seed(seed);
        let declared = SHORT.define("declared", CatchUp::Skip, ScheduleSource::Settings);
        let added = SHORT.define("added", CatchUp::Skip, ScheduleSource::Added);
        let mut world = mesh(seed, std::slice::from_ref(&declared));
        add(&mut world, &added);
        let from_ms = record(&mut world, &added).cursor_ms;
        for _ in 0..40 {
            disturb(&mut world, &mut rng, 0..NODES - 1);
        }
        recover(&mut world);
        assert_every_tick_ran(&mut world, &declared, from_ms);
        assert_every_tick_ran(&mut world, &added, from_ms);
    });
}

#[test]
fn schedule_stays_consistent_when_edits_and_deployments_race_with_ticks() {
    for_seeds(200, |seed| {
        let mut rng = fastrand::Rng::with_seed(seed);
        let version = |rng: &mut fastrand::Rng| {
            let (every_ms, takes_ms) = (rng.u64(1..4) * 1_000, rng.u64(1..2_500));
            let catch_up = [CatchUp::Skip, CatchUp::Latest, CatchUp::All(5)][rng.usize(..3)];
            let periodic = Periodic { every_ms, takes_ms, is_unique: rng.bool() };
            periodic.define("report", catch_up, ScheduleSource::Settings)
        };
        let mut newest = version(&mut rng);
        let mut world = mesh(seed, std::slice::from_ref(&newest));
        let key = newest.key();
        *world.store_faults() = StoreFaults::flaky(rng.f64() * 0.2);
        for _ in 0..25 {
            disturb(&mut world, &mut rng, 0..NODES);
            match rng.u32(0..12) {
                0 => newest = version(&mut rng),
                1..=3 => world.declare(rng.usize(..NODES), vec![newest.clone()]),
                4 => world.declare(rng.usize(..NODES), Vec::new()),
                5 | 6 => world.edit_schedule(&key, |record, now_ms| {
                    let mut record = record?;
                    record.set_paused(rng.bool(), now_ms);
                    Some(record)
                }),
                7 | 8 => world.edit_schedule(&key, |record, at_ms| {
                    let trigger =
                        Some(ScheduleRun { at_ms, job: JobId::from_parts(at_ms, [0; 10]) });
                    record.map(|it| ScheduleRecord { trigger: it.trigger.or(trigger), ..it })
                }),
                9 => {
                    (0..NODES).for_each(|host| world.set_store_reachable(host, false));
                    world.run_for(ms(rng.u64(0..45_000)));
                }
                _ => {}
            }
            world.run_for(ms(1));
        }
        (0..NODES).for_each(|host| world.declare(host, vec![newest.clone()]));
        recover(&mut world);
        let end = record(&mut world, &newest);
        assert_eq!((&end.definition, end.trigger), (&newest, None));

        // Once no node declares the schedule, it can be removed and is not recreated.
        (0..NODES).for_each(|host| world.declare(host, Vec::new()));
        world.run_for(ms(6_000));
        assert_eq!(record(&mut world, &newest).declarer, None);
        world.edit_schedule(&key, |_, _| None);
        world.run_for(ms(6_000));
        assert_eq!(world.schedule_record(&key), None);
    });
}
