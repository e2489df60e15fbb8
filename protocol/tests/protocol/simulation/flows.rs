//! Signals, children and compensations, racing with timeouts, cancellation, crashes and a flaky store.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU32, Ordering};

use meshwork_protocol::id::JobId;
use meshwork_protocol::job::JobState;
use meshwork_protocol::sim::jobs::{Act, Play};
use meshwork_protocol::sim::{Faults, Order, RUNS, StoreFaults, World, for_seeds};
use meshwork_protocol::store::mailbox::{Arrival, PostSignal, Posted, ReadMailbox, Receiver};
use meshwork_protocol::store::{ReadJob, ReadSteps};

use super::jobs_common::{calm, ms, settle_store, small, swim};

#[test]
fn no_signal_is_lost_or_repeated_and_every_flow_ends_or_is_undone() {
    let seen_states = AtomicU32::new(0);
    for_seeds(RUNS / 4, |seed| {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut world = World::mesh_with_jobs(seed, swim(), small(), Faults::lossy(0.1), 3);
        world.allow_false_deaths();
        *world.store_faults() = StoreFaults::flaky(rng.f64() * 0.06);
        let mut sent = BTreeMap::<JobId, BTreeSet<String>>::new();
        for _ in 0..90 {
            let (host, recent) = (rng.usize(..3), rng.choice(sent.keys().rev().take(3).copied()));
            match (rng.u32(..30), recent) {
                _ if world.hosts()[host].machines.is_none() => world.start(host),
                (0, _) => world.crash(host),
                (1, _) if !world.is_paused(host) => world.pause(host),
                (2..=9, _) if world.is_paused(host) => world.resume(host),
                (10, Some(job)) => world.cancel(job),
                (..=25, Some(job)) => {
                    let id = rng.u8(..4).to_string();
                    let (to, signal) = (Receiver::Job { job }, "go".parse().unwrap());
                    let post = PostSignal { to, signal, id: (*id).into(), payload: (*id).into() };
                    if world.ask(&post) == Posted::Stored(job) {
                        sent.entry(job).or_default().insert(id);
                    }
                }
                _ => {
                    let play = Play { attempts: vec![(ms(0), Act::Flow)] };
                    sent.insert(world.submit(host, Order { play, ..Order::default() }), [].into());
                }
            }
            // Some signals arrive between a poll and its snooze.
            world.run_for(ms(if rng.bool() { rng.u64(..8) } else { rng.u64(..300) }));
        }
        calm(&mut world);
        settle_store(&mut world);
        for (job, sent) in sent {
            seen_states.fetch_or(1 << check(&mut world, job, &sent).number(), Ordering::Relaxed);
        }
    });
    assert_eq!(seen_states.into_inner().count_ones(), 3, "flows succeed, die and are cancelled");
}

fn check(world: &mut World, job: JobId, sent: &BTreeSet<String>) -> JobState {
    let (steps, mail) = (world.ask(&ReadSteps::all(job)), world.ask(&ReadMailbox { job }));
    let results = steps.iter().filter_map(|step| step.result.as_deref());
    let arrivals = results.filter_map(|json| serde_json::from_str::<Arrival<'_>>(json).ok());
    let received = arrivals.filter(|it| it.source.0 == "signal go").map(|it| it.values[0].get());
    let unread = mail.iter().filter(|it| it.pending).map(|it| &*it.id);
    let mut all: Vec<&str> = received.chain(unread).collect();
    all.sort_unstable();
    assert!(all.iter().eq(sent), "{job}: {all:?} of {sent:?}");

    let state = world.standing_of(&job).unwrap().state;
    let mut ends = Vec::new();
    for name in ["parts", "inner", "outer"] {
        let record = world.ask(&ReadJob { job: job.child(&format!("{name} 0")) });
        let is_stored = steps.iter().any(|step| *step.name == *name);
        let exists = is_stored && (name == "parts" || state != JobState::Succeeded);
        assert_eq!(record.is_some(), exists, "{job}: {name}");
        ends.extend(record.map(|record| record.summary.finished_ms));
    }
    assert!(ends.is_sorted(), "{job}: {ends:?}");
    state
}
