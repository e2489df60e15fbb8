//! Implements `meshwork completions`, `man` and `runbook`. The runbook is compiled into the binary, so it
//! is available without the repository.

use std::process::ExitCode;

use clap::CommandFactory;

use crate::cli::args::{Cli, CompletionsArgs, ManArgs, RunbookArgs};
use crate::cli::{output, text};

const RUNBOOK: &str = include_str!("../../docs/RUNBOOK.md");
/// The pages that hold the entries.
const TOPICS: [&str; 3] = [
    include_str!("../../docs/runbook/jobs.md"),
    include_str!("../../docs/runbook/stores.md"),
    include_str!("../../docs/runbook/nodes.md"),
];

pub(crate) fn completions(args: &CompletionsArgs) -> ExitCode {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut Cli::command(), "meshwork", &mut script);
    output::exit_code(text::print_exactly(&script).map(drop))
}

pub(crate) fn man(ManArgs { folder }: &ManArgs) -> ExitCode {
    let written = std::fs::create_dir_all(folder)
        .and_then(|()| clap_mangen::generate_to(Cli::command(), folder));
    output::exit_code(written.map_err(|e| format!("DIR: {}: {e}", folder.display())))
}

pub(crate) fn runbook(args: &RunbookArgs) -> ExitCode {
    let whole = [RUNBOOK].into_iter().chain(entries()).collect::<Vec<_>>().join("\n### ");
    let told = match &args.entry {
        Some(link) => entry(link),
        None => Ok(whole.as_str()),
    };
    output::exit_code(told.and_then(|told| text::print(told.as_bytes())).map(drop))
}

fn entries() -> impl Iterator<Item = &'static str> {
    TOPICS.into_iter().flat_map(|page| page.split("\n## ").skip(1))
}

/// Finds a runbook entry by its name, or by the link in a log line.
fn entry(link: &str) -> Result<&'static str, String> {
    let name_of =
        |entry: &str| entry.lines().next().unwrap_or_default().to_lowercase().replace(' ', "-");
    let name = link.rsplit('#').next().unwrap_or(link);
    entries().find(|entry| name_of(entry) == name).ok_or_else(|| {
        format!(
            "ENTRY: the runbook has no entry {name:?}; available entries: {}",
            entries().map(name_of).collect::<Vec<_>>().join(", ")
        )
    })
}
