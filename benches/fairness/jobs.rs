//! Measures the end-to-end latency of one tenant's job while another tenant has a backlog.

use std::time::{Duration, Instant};

use meshwork::prelude::*;
use meshwork_bench_support::median::median;
use serde::{Deserialize, Serialize};

use super::Measured;

pub(crate) const LOUD: usize = 10_000;
pub(crate) const QUIET: usize = 50;

#[derive(Serialize, Deserialize)]
struct Nap;

impl Job for Nap {
    const NAME: &'static str = "nap";
    type Output = ();
}

async fn nap(_: Nap) -> Result<(), JobError> {
    actix_rt::time::sleep(Duration::from_millis(2)).await;
    Ok(())
}

pub(crate) async fn quiet_tenant() -> Measured {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let store = Store::sqlite(folder.path().join("jobs.db"));
    let mesh = Mesh::builder("bench").store(store).slots(4).job(nap).start().await.expect("a node");
    let loud = (0..LOUD).map(|_| Enqueue::new(&Nap).tenant("loud"));
    mesh.enqueue_all(loud).await.expect("there is room");
    let mut took_ms = Vec::new();
    for _ in 0..QUIET {
        let began = Instant::now();
        let ticket = mesh.enqueue(Enqueue::new(&Nap).tenant("quiet")).await.expect("there is room");
        mesh.outcome(&ticket).await.expect("it ends").into_result().expect("it sleeps well");
        took_ms.push(began.elapsed().as_secs_f64() * 1e3);
    }
    mesh.shutdown(Duration::ZERO).await;
    Measured {
        quiet_job_max_ms: took_ms.iter().copied().fold(0.0, f64::max),
        quiet_job_p50_ms: median(took_ms),
        ..Measured::default()
    }
}
