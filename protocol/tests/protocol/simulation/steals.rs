//! Interrupts a steal after each of its steps: either side dies, restarts, stalls or becomes
//! unreachable. Every job must finish exactly once, and its client must receive the outcome.
//!
//! The table in `jobs/steal/thief.rs` lists the consequence of each fault. The simulator's
//! invariants are checked after every step. `MESHWORK_SEEDS=20000` runs twenty times as many seeds
//! as `./tests/run --full`.

use std::time::Duration;

use meshwork_protocol::job::Recorded;
use meshwork_protocol::sim::{Faults, HostIx, JobPlan, StealPhase, World, for_seeds};

use super::jobs_common::{TERM, calm, ms, settle, small, swim};

/// The victim has all jobs; the thief has none.
const VICTIM: HostIx = 0;
const THIEF: HostIx = 1;

/// A fault that affects the victim or the thief.
#[derive(Clone, Copy, Debug)]
enum Fault {
    /// The host crashes and never restarts.
    Dies(HostIx),
    /// The host crashes, and restarts after the given time.
    Restarts(HostIx, Duration),
    /// The host's process is paused for the given time.
    Stalls(HostIx, Duration),
    /// The two hosts are partitioned for the given time.
    IsPartitioned(Duration),
    /// The host cannot reach the store for the given time.
    LosesTheStore(HostIx, Duration),
}

fn faults() -> Vec<Fault> {
    let mut faults = vec![Fault::IsPartitioned(ms(600)), Fault::IsPartitioned(3 * TERM)];
    for side in [VICTIM, THIEF] {
        faults.extend([
            Fault::Dies(side),
            // The host restarts at three points: before the peer notices the crash, before the
            // lease is reaped, and after it is reaped.
            Fault::Restarts(side, Duration::ZERO),
            Fault::Restarts(side, ms(700)),
            Fault::Restarts(side, 3 * TERM),
            Fault::Stalls(side, ms(700)),
            Fault::Stalls(side, 3 * TERM),
            Fault::LosesTheStore(side, ms(700)),
            Fault::LosesTheStore(side, 3 * TERM),
        ]);
    }
    faults
}

fn inject(world: &mut World, fault: Fault) {
    match fault {
        Fault::Dies(side) => world.crash(side),
        Fault::Restarts(side, after) => {
            world.crash(side);
            world.run_for(after);
            world.start(side);
        }
        Fault::Stalls(side, time) => {
            world.pause(side);
            world.run_for(time);
            world.resume(side);
        }
        Fault::IsPartitioned(time) => {
            world.partition(&[VICTIM], &[THIEF]);
            world.run_for(time);
            world.network.unblock_all();
        }
        Fault::LosesTheStore(side, time) => {
            world.set_store_reachable(side, false);
            world.run_for(time);
            world.set_store_reachable(side, true);
        }
    }
}

/// Returns a world with an overloaded victim, in which a steal has just reached `step`.
fn stopped_at(seed: u64, step: StealPhase) -> World {
    let mut world = World::mesh_with_jobs(seed, swim(), small(), Faults::none(), 2);
    world.allow_false_deaths();
    world.run_for(Duration::from_secs(2));
    let limit = Duration::from_secs(20);
    let mut reach = |step| {
        // Retry, because the thief may get its jobs by polling the store instead of stealing.
        let by = (0..10).find_map(|_| {
            for _ in 0..12 {
                world.submit(VICTIM, JobPlan::default());
            }
            world.run_to_phase(limit / 10, step, 1)
        });
        assert!(by.is_some(), "seed {seed}: {step:?} did not come to pass");
    };
    match step {
        // These steps only occur after a message is lost.
        StealPhase::RetakeSent | StealPhase::RetakeApplied => {
            reach(StealPhase::OfferSent);
            world.partition(&[VICTIM], &[THIEF]);
            assert!(world.run_to_phase(limit, step, 1).is_some(), "seed {seed}: no retake");
            world.network.unblock_all();
        }
        StealPhase::ReadBackSent => {
            reach(StealPhase::TransferSent);
            world.store_faults().losing = 1.0;
            assert!(world.run_to_phase(limit, step, 1).is_some(), "seed {seed}: no reading back");
            world.store_faults().losing = 0.0;
        }
        step => reach(step),
    }
    world
}

/// Asserts that each job has succeeded, and that its client was notified exactly once.
fn assert_all_done(world: &World, seed: u64, step: StealPhase, fault: Fault) {
    for (job, wanted) in world.wanted() {
        let succeeded = matches!(wanted.outcome, Some(Recorded::Succeeded(_)));
        assert!(succeeded, "seed {seed}, {step:?}, {fault:?}: {job} is {wanted:?}");
        assert_eq!(wanted.outcomes_received, 1, "seed {seed}, {step:?}, {fault:?}: {job}");
    }
}

fn at_each_fault_after(step: StealPhase) {
    for fault in faults() {
        for_seeds(2, |seed| {
            let mut world = stopped_at(seed, step);
            inject(&mut world, fault);
            calm(&mut world);
            settle(&mut world);
            assert_all_done(&world, seed, step, fault);
        });
    }
}

macro_rules! each_step {
    ($($name:ident: $step:ident,)*) => {
        $(
            #[test]
            fn $name() {
                at_each_fault_after(StealPhase::$step);
            }
        )*

        /// Fails to compile if a step is missing from the list.
        #[test]
        fn every_step_of_a_steal_has_a_fault_test() {
            let all = [$(StealPhase::$step),*];
            for step in all {
                match step {
                    $(StealPhase::$step => {})*
                }
            }
        }
    };
}

each_step! {
    jobs_survive_any_fault_after_the_steal_request_is_sent: RequestSent,
    jobs_survive_any_fault_after_the_steal_request_has_arrived: RequestArrived,
    jobs_survive_any_fault_after_the_victim_sends_its_offer: OfferSent,
    jobs_survive_any_fault_after_the_thief_requests_their_transfer: TransferSent,
    jobs_survive_any_fault_after_the_store_transfers_them: TransferApplied,
    jobs_survive_any_fault_after_the_thief_sends_the_result_of_the_steal: SettleSent,
    jobs_survive_any_fault_after_the_victim_receives_the_result_of_the_steal: SettleArrived,
    jobs_survive_any_fault_after_the_victim_requests_them_back_from_the_store: RetakeSent,
    jobs_survive_any_fault_after_the_store_returns_them_to_the_victim: RetakeApplied,
    jobs_survive_any_fault_while_the_thief_checks_an_unconfirmed_transfer: ReadBackSent,
}
