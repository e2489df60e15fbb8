//! Runs generated declared flows in a `TestMesh` or on any store, and checks their ledger.

use std::ops::Range;
use std::time::Duration;

use meshwork::JobId;
use meshwork::admin::JobState;
use meshwork::prelude::*;
use meshwork::testing::TestMesh;

use super::handler::{Flow, Number, node};
use super::ledger::Ledger;
use super::program::{SIGNALS, program};
use crate::generated::harness::HOUR;

async fn enqueue(mesh: &Mesh, seeds: Range<u64>, tick: Duration) -> Vec<(u64, JobId)> {
    let mut flows = Vec::new();
    for seed in seeds {
        flows.push((seed, mesh.enqueue(Enqueue::new(&Flow { seed, tick })).await.unwrap().id()));
    }
    flows
}

/// Sends the signals that are due at `tick`. A third of the flows get all their signals at tick 0.
async fn send_signals(mesh: &Mesh, flows: &[(u64, JobId)], tick: u64) {
    for (seed, flow) in flows {
        for n in (0..SIGNALS).filter(|n| u64::from(*n) * (seed % 3) == tick) {
            mesh.signal(SendSignal::new(*flow, &Number(n))).await.unwrap();
        }
    }
}

async fn is_over(mesh: &Mesh) -> bool {
    let counts = mesh.counts().await.unwrap();
    JobState::ALL.into_iter().all(|state| state.is_final() || counts.of(state) == 0)
}

async fn assert_rules(mesh: &Mesh, ledger: &Ledger, flows: &[(u64, JobId)]) {
    for &(seed, flow) in flows {
        let job = mesh.job_details(flow).await.unwrap().unwrap().summary;
        let found = (ledger.of(seed, |it| it.fault()), job.state);
        assert_eq!(
            found,
            (None, JobState::Dead),
            "seed {seed}: {:?}\n{:?}",
            job.error,
            program(seed)
        );
    }
}

/// Runs one flow per seed on a simulated clock.
pub async fn check_in_a_test_mesh(seeds: Range<u64>, configure: fn(TestMesh) -> TestMesh) {
    let ledger = Ledger::default();
    let test = configure(TestMesh::start(node(&ledger)).await.unwrap());
    let flows = enqueue(test.mesh(), seeds, HOUR).await;
    for hour in 0..100 {
        send_signals(test.mesh(), &flows, hour).await;
        test.drain().await;
        test.advance(HOUR);
    }
    assert_rules(test.mesh(), &ledger, &flows).await;
}

/// Runs one flow per seed on a node that restarts repeatedly. The node is drained if `drains` is
/// set, and aborted otherwise.
pub async fn check_with_restarts(seeds: Range<u64>, drains: bool, store: Store) {
    const TICK: Duration = Duration::from_millis(20);
    let ledger = Ledger::default();
    let start =
        async || node(&ledger).bind("127.0.0.1:0").store(store.clone()).start().await.unwrap();
    let mut mesh = start().await;
    let flows = enqueue(&mesh, seeds.clone(), TICK).await;
    for tick in 0..3_000 {
        send_signals(&mesh, &flows, tick).await;
        tokio::time::sleep(TICK).await;
        if tick % 4 == 0 && tick < 24 {
            mesh.shutdown(if drains { HOUR } else { Duration::ZERO }).await;
            seeds.clone().for_each(|seed| ledger.of(seed, |it| it.crashes += usize::from(!drains)));
            mesh = start().await;
        } else if is_over(&mesh).await {
            break;
        }
    }
    assert_rules(&mesh, &ledger, &flows).await;
    mesh.shutdown(HOUR).await;
}
