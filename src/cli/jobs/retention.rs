//! Implements `meshwork retention`, which lists, sets and removes retention rules.

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use meshwork_protocol::store::bounds::RETENTION_MIN;
use meshwork_protocol::store::jobs::retention::sweeps::check_rule;
use serde_json::json;

use crate::cli::jobs::args::StoreArgs;
use crate::cli::jobs::{limits, show};
use crate::cli::text::{align, new_table, push};
use crate::cli::{database, output};
use crate::setup::parse_duration;
use crate::stores::RetentionStatus;

#[derive(Args, Clone, Debug)]
#[command(
    about = "List or change how long finished jobs are kept",
    long_about = "Lists the retention rules of the mesh. A handler's rule takes precedence over a \
                  queue's, and that over a state's. A default is built in, or comes from the \
                  settings of a node. While nodes disagree, the longest period applies.",
    after_help = "Examples:\n  \
                  meshwork retention --db jobs.db\n  \
                  meshwork retention set succeeded:queue:audit forever",
    mut_arg("db", |arg| arg.global(true)),
    mut_arg("json", |arg| arg.global(true))
)]
pub(crate) struct RetentionArgs {
    #[command(subcommand)]
    change: Option<RetentionCommand>,

    #[command(flatten)]
    store: StoreArgs,
}

#[derive(Clone, Debug, Subcommand)]
enum RetentionCommand {
    #[command(
        about = "Set a retention rule",
        long_about = "Sets a retention rule, which takes precedence over the nodes' settings for the \
                      same selector. It also applies to jobs that have already finished.",
        after_help = "Examples:\n  \
                      meshwork retention set dead 90d\n  \
                      meshwork retention set succeeded:handler:ping delivered"
    )]
    Set {
        /// succeeded, cancelled or dead, alone or followed by :queue:NAME or :handler:NAME
        #[arg(value_parser = parse_selector)]
        selector: String,

        /// A period of 1m or more, forever (or none), or delivered for succeeded jobs
        age: String,
    },
    #[command(
        about = "Remove a retention rule",
        long_about = "Removes a retention rule. If running nodes have it in their settings, their \
                      period applies again. Otherwise its jobs fall under the next more general \
                      rule, which may delete them.\n\n\
                      The exit status is 1 if no such rule is stored.",
        after_help = "Examples:\n  meshwork retention remove succeeded:handler:ping"
    )]
    Remove {
        /// The selector, as `meshwork retention` lists it
        #[arg(value_parser = parse_selector)]
        selector: String,
    },
}

fn parse_selector(text: &str) -> Result<String, String> {
    check_rule(text, None)
}

fn parse_age(selector: &str, text: &str) -> Result<Option<Duration>, String> {
    let age = match text {
        "forever" | "none" => None,
        "delivered" if selector.starts_with("succeeded") => Some(RETENTION_MIN),
        _ => Some(parse_duration(text).map_err(|e| format!("invalid age: {e}, or `forever`"))?),
    };
    check_rule(selector, age).map(|_| age)
}

/// Runs the command.
pub(crate) fn run(RetentionArgs { change, store }: &RetentionArgs) -> ExitCode {
    database::with_admin(store.db.as_ref(), async |admin| {
        let (selector, has_changed) = match change {
            None => {
                let rules = admin.retention().await?;
                return show::list(&rules, store.json, "no rules", || table(&rules));
            }
            Some(RetentionCommand::Set { selector, age }) => match parse_age(selector, age) {
                Ok(age) => (selector, admin.set_retention(selector, age).await?),
                Err(error) => {
                    output::err(&format!("error: {error}"));
                    return Ok(ExitCode::from(2));
                }
            },
            Some(RetentionCommand::Remove { selector }) => {
                if !admin.remove_retention(selector).await? {
                    let remedy = "`meshwork retention` lists the rules";
                    return Err(format!("no rule for {selector} is stored; {remedy}").into());
                }
                (selector, true)
            }
        };
        admin.mark(has_changed, format!("the retention of {selector} was changed")).await;
        let rule = admin.retention().await?.into_iter().find(|it| it.selector == *selector);
        output::out(&if store.json {
            json!({ "selector": selector, "rule": rule, "changed": has_changed }).to_string()
        } else {
            let note = if has_changed { "" } else { " (no change)" };
            format!(
                "{selector}: {}{note}",
                rule.as_ref().map_or_else(|| "rule removed".into(), describe)
            )
        });
        Ok(ExitCode::SUCCESS)
    })
}

fn period(age_ms: Option<u64>) -> String {
    const DAY_MS: u64 = 86_400_000;
    match age_ms {
        None => "forever".into(),
        Some(ms) if ms.is_multiple_of(DAY_MS) => format!("{}d", ms / DAY_MS),
        Some(ms) => limits::period(Duration::from_millis(ms)),
    }
}

fn describe(rule: &RetentionStatus) -> String {
    period(rule.age_ms) + if rule.is_default { " (default)" } else { "" }
}

fn table(rules: &[RetentionStatus]) -> String {
    let mut table = new_table();
    table.set_header(["jobs", "kept"]);
    for rule in rules {
        let note = if rule.disagreement.is_empty() { "" } else { "; nodes disagree" };
        table.add_row([rule.selector.clone(), describe(rule) + note]);
        for (node, age_ms) in &rule.disagreement {
            table.add_row([format!("  node {node}"), period(*age_ms)]);
        }
    }
    align(&mut table, &[]);
    let mut text = String::new();
    push(&mut text, &table);
    text
}
