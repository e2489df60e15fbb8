//! Groups the commands by task in `meshwork --help`. Clap can only show them in one list.

use clap::{Command, CommandFactory};
use textwrap::Options;

use crate::cli::args::Cli;
use crate::cli::text;

/// The width to which clap wraps the rest of the help if there is no terminal.
const WIDTH_MAX: usize = 100;

const GROUPS: [(&str, &[&str]); 7] = [
    ("Try meshwork", &["demo", "sim"]),
    ("Set up", &["migrate", "restore", "keygen", "doctor"]),
    ("Run nodes", &["node", "nodes", "status", "reload", "drain", "passes"]),
    (
        "Manage jobs and flows",
        &[
            "enqueue",
            "jobs",
            "dead",
            "retry",
            "update",
            "cancel",
            "signal",
            "prune",
            "retention",
            "erase",
        ],
    ),
    ("Control when jobs run", &["queues", "pause", "resume", "limits", "weights", "schedules"]),
    ("Manage actors", &["actors", "actor", "singletons"]),
    ("Get help", &["help", "runbook", "man", "completions"]),
];

/// Returns the parser of the command line, with the grouped help.
pub(crate) fn grouped() -> Command {
    let (cli, mut list) = (Cli::command(), String::new());
    let width = text::width(std::io::stdout()).min(WIDTH_MAX);
    let longest = cli.get_subcommands().map(|it| it.get_name().len()).max().unwrap_or_default();
    for (task, names) in GROUPS {
        list.push_str(&format!("{task}:\n"));
        for name in names {
            // `help` needs a fallback text, because clap adds that subcommand only during parsing.
            let about = cli.find_subcommand(name).and_then(Command::get_about);
            let about =
                about.map_or_else(|| "Print the help of a command".into(), ToString::to_string);
            let first = format!("  {name:longest$}  ");
            let rest = " ".repeat(first.len());
            let layout = Options::new(width).initial_indent(&first).subsequent_indent(&rest);
            list.push_str(&textwrap::fill(&about, layout));
            list.push('\n');
        }
        list.push('\n');
    }
    let head = "{about-with-newline}\n{usage-heading} {usage}\n\n";
    cli.help_template([head, &list, "Options:\n{options}{after-help}"].concat())
}
