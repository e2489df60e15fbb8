//! Handlers that must not compile, each with its expected compiler error. `tests/newcomer.sh`
//! builds this file.

use meshwork::prelude::*;
use shop::{Mailer, Remind};

async fn bare(_: Remind, _: JobContext, _: Mailer) -> Result<(), JobError> {
    Ok(())
}

async fn swapped(_: JobContext, _: Data<Mailer>) -> Result<(), JobError> {
    Ok(())
}

async fn other_result(_: Remind) -> Result<u8, JobError> {
    Ok(0)
}

fn not_async(_: Remind) -> Result<(), JobError> {
    Ok(())
}

fn blocking(_: Remind, _: String) -> Result<(), JobError> {
    Ok(())
}

fn main() {
    let node = || Mesh::builder("a");
    let _ = node().job(bare); // error: `Mailer` is not a valid handler argument
    let _ = node().job(swapped); // error: JobContext` is not a job
    let _ = node().job(other_result); // error: but it resolves to `Result<u8, JobError>`
    let _ = node().job(not_async); // error: is not a future
    let _ = node().job_blocking(blocking); // error: `String` is not a valid handler argument
}
