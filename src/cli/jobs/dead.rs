//! Implements `meshwork dead`, which groups permanently failed jobs by handler and error.

use std::collections::{HashMap, HashSet};
use std::process::ExitCode;

use comfy_table::CellAlignment;
use meshwork_actors::runtime::clock::unix_ms;
use meshwork_protocol::store::inspect::bounds::LIST_MAX;
use meshwork_protocol::store::inspect::search::{ErrorGroup, Grouper};
use serde_json::json;

use crate::admin::JobStatus;
use crate::cli::database;
use crate::cli::jobs::args::DeadArgs;
use crate::cli::jobs::show;
use crate::cli::text::{new_table, push};

/// Prints the dead jobs, grouped by handler and error.
pub(crate) fn run(args: &DeadArgs) -> ExitCode {
    database::with_admin(args.store.db.as_ref(), async |admin| {
        let mut pages = admin.pages(args.of.query(&[JobStatus::Dead]));
        let mut grouper = Grouper::default();
        while let Some(jobs) = pages.next(LIST_MAX).await? {
            jobs.into_iter().for_each(|job| grouper.add(job.summary));
        }
        let causes = grouper.all();
        let line = |it: &ErrorGroup| json!({ "handler": it.handler, "error": it.example_error, "jobs": it.count, "last_ms": it.last_ms });
        let lines: Vec<_> = causes.iter().map(line).collect();
        show::list(&lines, args.store.json, "no dead jobs", || table(&causes, unix_ms()))
    })
}

fn table(causes: &[ErrorGroup], now_ms: u64) -> String {
    let mut table = new_table();
    table.set_header(["jobs", "handler", "last failure", "error"]);
    let errors: Vec<_> = causes.iter().map(|it| &*it.example_error).collect();
    for (ErrorGroup { handler, count: jobs, last_ms, .. }, error) in
        causes.iter().zip(summaries(&errors))
    {
        let last = format!("{} ago", show::age(now_ms, *last_ms));
        table.add_row([jobs.to_string(), handler.to_string(), last, error]);
    }
    if let Some(jobs) = table.column_mut(0) {
        jobs.set_cell_alignment(CellAlignment::Right);
    }
    let mut text = String::new();
    push(&mut text, &table);
    text
}

/// Summarises each error in one line. If different errors get the same summary, each summary also
/// shows the rarest line of its error. Lines are counted across all the errors.
fn summaries(errors: &[&str]) -> Vec<String> {
    let (mut alike, mut lines) = (HashMap::<_, usize>::new(), HashMap::<_, usize>::new());
    for error in errors.iter().collect::<HashSet<_>>() {
        *alike.entry(show::error_line(error)).or_default() += 1;
        error.lines().for_each(|line| *lines.entry(line).or_default() += 1);
    }
    let summary = |error: &&str| {
        let usual = show::error_line(error);
        let filled = error.lines().rev().filter(|line| !line.trim().is_empty());
        match filled.min_by_key(|line| lines[line]).map(|line| show::one_line(line.trim())) {
            Some(rarest) if alike[&usual] > 1 && rarest != usual => format!("{usual}\n{rarest}"),
            _ => usual,
        }
    };
    errors.iter().map(summary).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn different_errors_get_different_summaries() {
        let python = |file, cause| format!("Traceback:\n  File \"{file}\"\n{cause}\n");
        let [a, b, c] = [python("a", "Timeout"), python("b", "Timeout"), python("a", "Denied")];
        assert_eq!(summaries(&[&a, &a, &c, ""]), ["Timeout", "Timeout", "Denied", ""]);
        assert_eq!(summaries(&[&a, &b]), ["Timeout\nFile \"a\"", "Timeout\nFile \"b\""]);
        let log = |cause| format!("{}\n{cause}\nexiting", "x".repeat(99));
        let shown = summaries(&[&log("disk full"), &log("no route")]);
        assert!(
            shown[0].ends_with("…\ndisk full") && shown[1].ends_with("…\nno route"),
            "{shown:?}"
        );
    }
}
