//! Implements `meshwork limits`, which lists, sets and removes mesh-wide limits.

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use serde::Serialize;
use serde_json::json;

use crate::Limit;
use crate::cli::database;
use crate::cli::jobs::args::StoreArgs;
use crate::cli::jobs::show;
use crate::cli::output;
use crate::cli::text::{align, new_table, push};
use crate::limits::{LimitError, LimitScope, LimitStatus, LimitTarget, Pause};
use crate::setup::parse_duration;

#[derive(Args, Clone, Debug)]
#[command(
    about = "List or change concurrency and rate limits over all nodes",
    long_about = "Lists the limits that hold over all nodes together. `in use` counts the jobs that \
                  are claimed or running, and `waiting` the due jobs that are not. Below a pattern \
                  with `*` are its busiest names. The paused limit keys and tenants come last.",
    after_help = "Examples:\n  \
                  meshwork limits --db jobs.db\n  \
                  meshwork limits set 'partner/*' --concurrency 2 --rate 10/1s\n  \
                  meshwork limits remove 'partner/*'",
    mut_arg("db", |arg| arg.global(true)),
    mut_arg("json", |arg| arg.global(true))
)]
pub(crate) struct LimitsArgs {
    #[command(subcommand)]
    change: Option<LimitCommand>,

    #[command(flatten)]
    store: StoreArgs,
}

#[derive(Clone, Debug, Subcommand)]
enum LimitCommand {
    Set(SetArgs),
    Remove(RemoveArgs),
}

#[derive(Args, Clone, Debug)]
#[command(
    about = "Set a limit",
    long_about = "Sets a limit over all nodes, and changes only the values that you name. A new \
                  pattern gets the others from the more general pattern that has applied so far. \
                  Only jobs that have already started are exempt.\n\n\
                  A pattern that ends with `*` gives each matching name a limit of its own. If \
                  several patterns match a name, the exact one applies, or else the longest.",
    after_help = "Examples:\n  \
                  meshwork limits set 'partner/*' --concurrency 2\n  \
                  meshwork limits set partner/acme --unlimited\n  \
                  meshwork limits set mail --of queue --rate 600/1m --burst 10\n  \
                  meshwork limits set mail --of queue --rate none\n  \
                  meshwork limits set '*' --of tenant --concurrency 50"
)]
struct SetArgs {
    #[command(flatten)]
    target: TargetArgs,

    /// Maximum number of jobs that run at a time, 1 to 1000000, or none
    #[arg(long, value_name = "N", value_parser = parse_concurrency, required_unless_present_any = ["rate", "burst", "unlimited"])]
    concurrency: Option<OrNone<u32>>,

    /// Maximum number of starts per period, such as 10/1s or 5000/24h, or none
    #[arg(long, value_name = "N/TIME", value_parser = parse_rate_or_none)]
    rate: Option<OrNone<(u32, Duration)>>,

    /// Number of jobs that may start at once after a pause [default: the N of --rate]
    #[arg(long, value_name = "N")]
    burst: Option<u32>,

    /// Exempt these names from a shorter pattern's limit, or from a default in the program
    #[arg(long, conflicts_with_all = ["concurrency", "rate", "burst"])]
    unlimited: bool,
}

#[derive(Args, Clone, Debug)]
#[command(
    about = "Remove a limit",
    long_about = "Removes the limit that has exactly this pattern. A default in the program returns \
                  when one of its nodes starts.\n\n\
                  The exit status is 1 if there is no such limit.",
    after_help = "Examples:\n  \
                  meshwork limits remove 'partner/*'\n  \
                  meshwork limits remove mail --of queue"
)]
struct RemoveArgs {
    #[command(flatten)]
    target: TargetArgs,
}

#[derive(Args, Clone, Debug)]
struct TargetArgs {
    /// A name, or a prefix followed by * (quote it for the shell)
    pattern: String,

    /// What the pattern is compared with
    #[arg(long, value_enum, value_name = "SCOPE", default_value = "key")]
    of: ScopeArg,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum ScopeArg {
    /// The limit key, from `meshwork enqueue --limit`.
    Key,
    /// The tenant.
    Tenant,
    /// The queue.
    Queue,
    /// The handler.
    Handler,
}

impl TargetArgs {
    fn target(&self) -> LimitTarget {
        let scope = match self.of {
            ScopeArg::Key => LimitScope::Key,
            ScopeArg::Tenant => LimitScope::Tenant,
            ScopeArg::Queue => LimitScope::Queue,
            ScopeArg::Handler => LimitScope::Handler,
        };
        LimitTarget::new(scope, &self.pattern)
    }
}

/// A flag's value, which is `None` if the user wrote `none`.
#[derive(Clone, Copy, Debug)]
struct OrNone<T>(Option<T>);

impl SetArgs {
    fn limit(&self) -> Limit {
        let limit = if self.unlimited { Limit::unlimited() } else { Limit::new() };
        let limit = match self.concurrency {
            Some(OrNone(Some(jobs))) => limit.concurrency(jobs),
            Some(OrNone(None)) => limit.without_concurrency(),
            None => limit,
        };
        let limit = match self.rate {
            Some(OrNone(Some((starts, per)))) => limit.rate(starts, per),
            Some(OrNone(None)) => limit.without_rate(),
            None => limit,
        };
        self.burst.map_or(limit, |starts| limit.burst(starts))
    }
}

fn parse_concurrency(text: &str) -> Result<OrNone<u32>, &'static str> {
    let jobs = (text != "none").then(|| text.parse()).transpose();
    jobs.map(OrNone).map_err(|_| "expected 1 to 1000000, or none")
}

fn parse_rate_or_none(text: &str) -> Result<OrNone<(u32, Duration)>, String> {
    (text != "none").then(|| parse_rate(text)).transpose().map(OrNone)
}

/// Parses `10/1s`, and also `10/s`.
fn parse_rate(text: &str) -> Result<(u32, Duration), String> {
    let rate = text.split_once('/').and_then(|(starts, per)| {
        let per = per.trim();
        let one = if per.starts_with(char::is_alphabetic) { "1" } else { "" };
        Some((starts.trim().parse().ok()?, parse_duration(&format!("{one}{per}")).ok()?))
    });
    rate.ok_or_else(|| "expected 1 to 1000000 starts per period, such as 10/1s or 600/1m".into())
}

/// Runs the command.
pub(crate) fn run(args: &LimitsArgs) -> ExitCode {
    match &args.change {
        None => list(&args.store),
        Some(LimitCommand::Set(set)) => {
            change(&set.target.target(), Some(set.limit()), &args.store)
        }
        Some(LimitCommand::Remove(remove)) => change(&remove.target.target(), None, &args.store),
    }
}

/// One line of the JSON output.
#[derive(Serialize)]
#[serde(untagged)]
enum Line<'a> {
    Limit(&'a LimitStatus),
    Pause { pause: &'a Pause },
}

fn list(args: &StoreArgs) -> ExitCode {
    database::with_admin(args.db.as_ref(), async |admin| {
        let (limits, pauses) = (admin.limits(None).await?, admin.pauses().await?);
        let paused = pauses.iter().map(|pause| Line::Pause { pause });
        let lines: Vec<_> = limits.iter().map(Line::Limit).chain(paused).collect();
        let none = "no limits; add one with `meshwork limits set`";
        show::list(&lines, args.json, none, || table(&limits, &pauses))
    })
}

fn change(target: &LimitTarget, limit: Option<Limit>, args: &StoreArgs) -> ExitCode {
    database::with_admin(args.db.as_ref(), async |admin| {
        let has_changed = match admin.set_limit(target.clone(), limit).await {
            Err(LimitError::Invalid(error)) => {
                output::err(&format!("error: {error}"));
                return Ok(ExitCode::from(2));
            }
            set => set?,
        };
        admin.mark(has_changed, format!("the limit of {target} was changed")).await;
        if limit.is_none() && !has_changed {
            return Err(
                format!("there is no limit of {target}; `meshwork limits` lists them").into()
            );
        }
        let limits = admin.limits(Some(0)).await?;
        let limit = limits.iter().find(|it| it.target == *target).map(|it| it.limit);
        output::out(&if args.json {
            let LimitTarget { scope, pattern, .. } = target;
            json!({ "scope": scope, "pattern": pattern, "limit": limit, "changed": has_changed })
                .to_string()
        } else {
            let note = if has_changed { "" } else { " (no change)" };
            format!("{target}: {}{note}", limit.map_or_else(|| "limit removed".into(), describe))
        });
        Ok(ExitCode::SUCCESS)
    })
}

fn describe(limit: Limit) -> String {
    let parts = [
        limit.concurrency.map(|jobs| format!("{jobs} at a time")),
        limit.rate.map(|(starts, per)| format!("{starts}/{}", period(per))),
        limit.rate.map(|(starts, _)| format!("burst {}", limit.burst.unwrap_or(starts))),
    ];
    let parts: Vec<String> = parts.into_iter().flatten().collect();
    if parts.is_empty() { "unlimited".into() } else { parts.join(", ") }
}

/// Formats a period exactly, in the largest unit that divides it.
pub(super) fn period(per: Duration) -> String {
    let ms = per.as_millis();
    let units = [(3_600_000, "h"), (60_000, "m"), (1_000, "s")];
    let (size, unit) =
        units.into_iter().find(|(size, _)| ms.is_multiple_of(*size)).unwrap_or((1, "ms"));
    format!("{}{unit}", ms / size)
}

fn table(limits: &[LimitStatus], pauses: &[Pause]) -> String {
    let mut table = new_table();
    table.set_header(["of", "name", "in use", "waiting", "limit"]);
    for status in limits {
        let source = if status.is_default { " (default)" } else { "" };
        table.add_row([
            status.target.scope.name().to_owned(),
            status.target.pattern.to_string(),
            status.in_use.to_string(),
            status.waiting.to_string(),
            describe(status.limit) + source,
        ]);
        for busy in status.busiest.iter().filter(|_| status.target.prefix().is_some()) {
            let (in_use, waiting) = (busy.in_use.to_string(), busy.waiting.to_string());
            table.add_row([String::new(), format!("  {}", busy.name), in_use, waiting]);
        }
    }
    for Pause { scope, name, ends_in, .. } in pauses {
        let end =
            ends_in.map_or_else(|| "until resumed".into(), |it| format!("for {}", show::short(it)));
        table.add_row([scope.name(), name, "", "", &format!("paused {end}")]);
    }
    align(&mut table, &[2, 3]);
    let mut text = String::new();
    push(&mut text, &table);
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_printed_rate_parses_to_the_same_rate() {
        for text in ["10/1s", "1/1500ms", "600/90m", "5000/24h"] {
            let (starts, per) = parse_rate(text).expect("a rate");
            assert_eq!(format!("{starts}/{}", period(per)), text);
        }
        assert_eq!(parse_rate(" 10 / s "), Ok((10, Duration::from_secs(1))));
        for text in ["10", "/1s", "10/", "-1/1s", "1.5/1s", "10/soon"] {
            assert!(parse_rate(text).is_err(), "{text}");
        }
    }
}
