//! Implements `meshwork dead`, which groups permanently failed jobs by handler and error.

use std::collections::HashMap;
use std::process::ExitCode;

use comfy_table::CellAlignment;
use meshwork::JobState;
use meshwork_actors::runtime::clock::unix_ms;
use meshwork_protocol::id::HandlerName;
use meshwork_protocol::store::JobFilter;
use meshwork_protocol::store::limits::LIST_MAX;
use serde_json::json;

use crate::cli::database;
use crate::cli::jobs::args::DeadArgs;
use crate::cli::jobs::list::Pages;
use crate::cli::jobs::show;
use crate::cli::text::{new_table, print, push};

/// Dead jobs of one cause.
struct Cause {
    handler: HandlerName,
    /// Of the last one that was accepted.
    error: String,
    jobs: u64,
    /// When the last of them ended.
    last_ms: u64,
}

/// Shows the dead by what they died of.
pub(crate) fn run(args: &DeadArgs) -> ExitCode {
    database::ask(args.store.db.as_ref(), async |store| {
        let filter = JobFilter {
            states: vec![JobState::Dead],
            handler: args.of.handler.clone(),
            tenant: args.of.tenant.clone(),
            ..JobFilter::default()
        };
        let mut pages = Pages::new(store, filter);
        let mut causes = HashMap::<(HandlerName, String), Cause>::new();
        while let Some(jobs) = pages.next(LIST_MAX).await? {
            for job in jobs {
                let error = job.error.unwrap_or_default();
                let cause = causes.entry((job.handler.clone(), outline(&error)));
                let cause =
                    cause.or_insert(Cause { handler: job.handler, error, jobs: 0, last_ms: 0 });
                cause.jobs += 1;
                cause.last_ms = cause.last_ms.max(job.finished_ms.unwrap_or_default());
            }
        }
        let mut causes: Vec<Cause> = causes.into_values().collect();
        causes.sort_by(|a, b| (b.jobs, &a.handler, &a.error).cmp(&(a.jobs, &b.handler, &b.error)));
        let text = if args.store.json {
            let line = |it: &Cause| json!({ "handler": it.handler, "error": it.error, "jobs": it.jobs, "last_ms": it.last_ms });
            causes.iter().map(|cause| format!("{}\n", line(cause))).collect()
        } else if causes.is_empty() {
            "no dead jobs\n".into()
        } else {
            table(&causes, unix_ms())
        };
        print(text.as_bytes())?;
        Ok(ExitCode::SUCCESS)
    })
}

fn table(causes: &[Cause], now_ms: u64) -> String {
    let mut table = new_table();
    table.set_header(["jobs", "handler", "last failure", "error"]);
    for Cause { handler, error, jobs, last_ms } in causes {
        let last = format!("{} ago", show::age(now_ms, *last_ms));
        table.add_row([jobs.to_string(), handler.to_string(), last, show::in_a_line(error)]);
    }
    if let Some(jobs) = table.column_mut(0) {
        jobs.set_cell_alignment(CellAlignment::Right);
    }
    let mut text = String::new();
    push(&mut text, &table);
    text
}

/// An error without its numbers and ids: each word that has a digit is as good as any other.
fn outline(error: &str) -> String {
    let mut outline = String::new();
    for piece in error.split_inclusive(|c: char| !c.is_alphanumeric()) {
        let word = piece.trim_end_matches(|c: char| !c.is_alphanumeric());
        if word.contains(|c: char| c.is_ascii_digit()) {
            outline.push('#');
            outline.push_str(&piece[word.len()..]);
        } else {
            outline.push_str(piece);
        }
    }
    outline
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_that_differ_in_numbers_are_alike() {
        let one = outline("no answer from 10.0.0.1:80 after 1.5s (attempt 3 of 3)");
        assert_eq!(one, "no answer from #.#.#.#:# after #.# (attempt # of #)");
        assert_eq!(outline("no answer from 10.0.0.27:443 after 2.0s (attempt 9 of 9)"), one);
        assert_ne!(outline("no answer"), outline("an answer"));
        assert_eq!(outline("é7 ü"), "# ü");
    }
}
