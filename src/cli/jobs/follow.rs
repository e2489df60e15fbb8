//! Implements `meshwork jobs ID --follow`, which prints a job's output until the job finishes.

use std::process::ExitCode;

use futures_util::TryStreamExt;
use meshwork::live::OutputUpdate;
use meshwork::{Client, Job, JobId, Outcome, Ticket};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::cli::database::Fallible;
use crate::cli::jobs::show::to_json;
use crate::cli::text::print_exactly;

type Json = Box<RawValue>;

/// Stands for a job of any handler.
#[derive(Serialize, Deserialize)]
struct AnyJob;

impl Job for AnyJob {
    const NAME: &'static str = "any";
    type Output = Json;
}

/// Fails if the job does not succeed.
pub(super) async fn run(client: &Client, job: JobId, json: bool) -> Fallible<ExitCode> {
    let mut output = client.output::<Json, _>(&Ticket::<AnyJob>::of(job), 0);
    let mut code = ExitCode::SUCCESS;
    while let Some(update) = output.try_next().await? {
        if matches!(&update, OutputUpdate::Finished(it) if !matches!(it, Outcome::Succeeded(_))) {
            code = ExitCode::FAILURE;
        }
        let line = if json {
            to_json(&update).replace(['\n', '\r'], " ")
        } else {
            text(update).replace(char::is_control, " ")
        };
        if !print_exactly(format!("{line}\n").as_bytes())? {
            break;
        }
    }
    Ok(code)
}

fn text(update: OutputUpdate<Json, Json>) -> String {
    let place = |offset: u64, step: Option<&str>| match step {
        Some(step) => format!("{offset} {step}"),
        None => offset.to_string(),
    };
    match update {
        OutputUpdate::Item(it) => format!("{}: {}", place(it.offset, it.step.as_deref()), it.value),
        OutputUpdate::Reset(it) => {
            format!(
                "{}: runs again, which replaces its items from {} on",
                place(it.offset, it.step.as_deref()),
                it.from
            )
        }
        OutputUpdate::Missed(count) => format!("{count} older entries were deleted"),
        OutputUpdate::Finished(outcome) => match outcome.into_result() {
            Ok(result) => format!("succeeded: {result}"),
            Err(error) => format!("did not succeed: {error}"),
        },
        other => to_json(&other),
    }
}
