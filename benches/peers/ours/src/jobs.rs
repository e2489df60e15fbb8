//! Runs meshwork in the `jobs` scenario: end-to-end jobs per second on one node.

use std::time::Duration;

use anyhow::Result;
use futures_util::future::try_join_all;
use meshwork::admin::JobState;
use meshwork::prelude::*;
use meshwork_peers_driver::jobs::{BATCH, Left, arguments, rate};
use serde::{Deserialize, Serialize};

/// The number of concurrent enqueue batches, so that one is encoded while another is committed.
const CALLERS: usize = 4;

#[derive(Serialize, Deserialize)]
struct Nothing(String);

impl Job for Nothing {
    const NAME: &'static str = "nothing";
    type Output = ();
}

async fn nothing(_: Nothing, left: Data<Left>) -> Result<(), JobError> {
    left.count();
    Ok(())
}

/// Measures on the empty database at a path or URL, and prints the jobs per second.
pub(crate) fn run(database: &str, jobs: usize) -> Result<()> {
    let store = match database.starts_with("postgres:") {
        true => Store::postgres(database)?,
        false => Store::sqlite(database),
    };
    println!("{}", actix::System::new().block_on(measure(store, jobs))?);
    Ok(())
}

/// Measures jobs per second on a single node.
async fn measure(store: Store, jobs: usize) -> Result<f64> {
    let left = Left::new(jobs);
    let builder = Mesh::builder("bench").store(store).job(nothing).data(left.clone());
    let mesh = builder.slots(64).buffer(1_024).start().await?;
    let caller = async || {
        for _ in 0..jobs / BATCH / CALLERS {
            let batch = (0..BATCH).map(|_| Enqueue::new(&Nothing(arguments())));
            mesh.enqueue_all(batch).await?;
        }
        anyhow::Ok(())
    };
    let enqueue = async { try_join_all((0..CALLERS).map(|_| caller())).await.map(drop) };
    let unfinished = async || Ok(jobs as u64 - mesh.counts().await?.of(JobState::Succeeded));
    let rate = rate(jobs, &left, enqueue, unfinished).await?;
    mesh.shutdown(Duration::from_secs(5)).await;
    Ok(rate)
}
