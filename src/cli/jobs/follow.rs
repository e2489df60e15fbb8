//! Implements `meshwork jobs ID --follow`, which prints a job's output until the job finishes.

use std::process::ExitCode;

use futures_util::stream::{StreamExt, TryReadyChunksError, TryStreamExt};
use meshwork_protocol::redaction::{DataKind, Redact, Redaction, Redactor};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::cli::database::Fallible;
use crate::cli::jobs::show::to_json;
use crate::cli::text::print_exactly;
use crate::live::OutputUpdate;
use crate::{Client, Job, JobId, Outcome, Ticket};

/// The maximum number of updates that are printed with one write. A write never waits for more.
const UPDATES_PER_WRITE: usize = 256;

type RawJson = Box<RawValue>;

/// A placeholder type for a job of any handler.
#[derive(Serialize, Deserialize)]
struct AnyJob;

impl Job for AnyJob {
    const NAME: &'static str = "any";
    type Output = RawJson;
}

struct Printed<'a>(&'a mut OutputUpdate<RawJson, RawJson>);

impl Redact for Printed<'_> {
    fn redact(&mut self, redactor: &mut Redactor<'_>) {
        match &mut *self.0 {
            OutputUpdate::Item(item) => redactor.item(item, AnyJob::NAME),
            OutputUpdate::Finished(Outcome::Succeeded(result)) => {
                redactor.raw(result, AnyJob::NAME, DataKind::Result);
            }
            OutputUpdate::Finished(
                Outcome::Failed { error, .. } | Outcome::Interrupted { error, .. },
            ) => redactor.error(error),
            _ => {}
        }
    }
}

/// Prints the job's output until it finishes. Returns a failure status unless the job succeeds.
pub(super) async fn run(
    client: &Client,
    job: JobId,
    hidden: &[String],
    json: bool,
) -> Fallible<ExitCode> {
    let mut redaction = Redaction::default();
    redaction.add_fields(hidden.iter().map(String::as_str).map(str::trim));
    let output = client.output::<RawJson, _>(&Ticket::<AnyJob>::of(job), 0);
    let mut output = output.try_ready_chunks(UPDATES_PER_WRITE);
    let mut code = ExitCode::SUCCESS;
    while let Some(ready) = output.next().await {
        let (updates, failure) = match ready {
            Ok(updates) => (updates, None),
            Err(TryReadyChunksError(updates, error)) => (updates, Some(error)),
        };
        let mut lines = String::new();
        for mut update in updates {
            redaction.apply(Printed(&mut update));
            if matches!(&update, OutputUpdate::Finished(it) if !matches!(it, Outcome::Succeeded(_)))
            {
                code = ExitCode::FAILURE;
            }
            lines += &if json {
                to_json(&update).replace(['\n', '\r'], " ")
            } else {
                text(update).replace(char::is_control, " ")
            };
            lines.push('\n');
        }
        if !print_exactly(lines.as_bytes())? {
            break;
        }
        if let Some(error) = failure {
            return Err(error.into());
        }
    }
    Ok(code)
}

fn text(update: OutputUpdate<RawJson, RawJson>) -> String {
    let position = |offset: u64, step: Option<&str>| match step {
        Some(step) => format!("{offset} {step}"),
        None => offset.to_string(),
    };
    match update {
        OutputUpdate::Item(it) => {
            format!("{}: {}", position(it.offset, it.step.as_deref()), it.value)
        }
        OutputUpdate::Reset(it) => {
            format!(
                "{}: runs again, which replaces its items from {} on",
                position(it.offset, it.step.as_deref()),
                it.from
            )
        }
        OutputUpdate::Missed(count) => format!("{count} older entries were deleted"),
        OutputUpdate::Finished(outcome) => match outcome.into_result() {
            Ok(result) => format!("succeeded: {result}"),
            Err(error) => format!("did not succeed: {error}"),
        },
    }
}
