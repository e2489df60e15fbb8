//! Runs one measurement of meshwork for `meshwork-peers jobs`: end-to-end jobs per second, given
//! the path or URL of an empty database.
#![forbid(unsafe_code)]

#[path = "../../src/jobs/scenario.rs"]
mod scenario;

use std::time::Duration;

use anyhow::{Context, Result};
use futures_util::future::try_join_all;
use meshwork::JobState;
use meshwork::prelude::*;
use serde::{Deserialize, Serialize};

use self::scenario::{BATCH, Left, arguments, rate};

/// Batches on their way to the store at a time: one is encoded while another is committed.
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

fn main() -> Result<()> {
    let mut args = std::env::args().skip(1);
    let (database, jobs) = args.next().zip(args.next()).context("usage: DATABASE JOBS")?;
    let store = match database.starts_with("postgres:") {
        true => Store::postgres(&database)?,
        false => Store::sqlite(database),
    };
    println!("{}", actix::System::new().block_on(run(store, jobs.parse()?))?);
    Ok(())
}

/// Jobs a second, on a node alone.
async fn run(store: Store, jobs: usize) -> Result<f64> {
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
