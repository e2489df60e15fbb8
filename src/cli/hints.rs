//! Suggests the right command if an argument belongs to another one, such as a job id in place of a
//! queue name.
//!
//! These are only hints. No command acts on a guess about what its user meant.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use meshwork_actors::admin::Admin;
use meshwork_protocol::id::Tenant;
use meshwork_protocol::schedule::key;
use meshwork_protocol::store::{ReadSchedules, StoreResult};

use crate::JobId;
use crate::admin::JobQuery;

/// Finds the subcommand. `--log-format` is the only option with a separate value that can precede it.
pub(crate) fn command_name(args: &[OsString]) -> Option<&str> {
    let is_command = |pair: &&[OsString]| {
        pair[0] != "--log-format" && !pair[1].as_encoded_bytes().starts_with(b"-")
    };
    args.windows(2).find(is_command)?[1].to_str()
}

/// Adds a tip to a parser's error about a positional argument of `command`.
pub(crate) fn add_tip(mut error: clap::Error, command: &str) -> clap::Error {
    let is_positional = matches!(
        error.get(ContextKind::InvalidArg),
        Some(ContextValue::String(argument)) if !argument.starts_with('-')
    );
    if is_positional
        && matches!(error.kind(), ErrorKind::ValueValidation | ErrorKind::UnknownArgument)
        && let Some(tip) = tip(command)
    {
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}

fn tip(command: &str) -> Option<&'static str> {
    Some(match command {
        "jobs" => "this takes a job's id; to search, use --status, --handler, --queue or --unique",
        "retry" => {
            "this takes job ids; for many jobs, use --dead or --halted with --handler or --queue; \
             for a paused queue, use `meshwork resume QUEUE`"
        }
        "cancel" => {
            "this takes job ids, which `meshwork jobs` finds by --unique, --handler or --queue; to \
             stop a queue, use `meshwork pause QUEUE`"
        }
        "update" => {
            "this takes job ids; for many jobs, use --all with --tenant, --handler or --queue"
        }
        "dead" => "to filter, use --handler or --queue; for one job, use `meshwork jobs ID`",
        "prune" => "this deletes finished jobs by age; to stop a job, use `meshwork cancel ID`",
        "queues" => {
            "for one queue, use `meshwork jobs --queue QUEUE`, `meshwork pause QUEUE` or \
             `meshwork resume QUEUE`"
        }
        "node" => "this starts a node, which --id names; to see one, use `meshwork status NODE`",
        "nodes" => "for one node, use `meshwork status NODE` or `meshwork drain NODE`",
        _ => return None,
    })
}

/// Returns the commands that take the id of a job.
pub(crate) fn for_job(id: JobId) -> String {
    format!(
        "use `meshwork retry {id}` to resume or retry it, `meshwork cancel ID` to stop it, or \
         `meshwork jobs ID` to see it"
    )
}

/// Appends a tip to `message` for each object in the store that is called `name`, such as a job.
/// Call this after a command has failed to find its own target under that name.
pub(crate) async fn explain(admin: Admin<'_>, name: &str, message: String) -> String {
    // A failed lookup must not replace the command's own message.
    let meanings = meanings(admin, name).await.unwrap_or_default();
    meanings.iter().fold(message, |text, meaning| format!("{text}\ntip: `{name}` is {meaning}"))
}

async fn meanings(admin: Admin<'_>, name: &str) -> StoreResult<Vec<String>> {
    let mut found = Vec::new();
    if let Ok(id) = name.parse()
        && !admin.lookup(vec![id]).await?.is_empty()
    {
        found.push(format!("a job; {}", for_job(id)));
    }
    if let Ok(queue) = name.parse()
        && admin.was_queue_used(queue).await?
    {
        found.push("a queue; use `meshwork pause QUEUE` or `meshwork resume QUEUE`".into());
    }
    if admin.nodes().await?.iter().any(|it| it.node.as_str() == name) {
        found.push("a node; use `meshwork status NODE` or `meshwork drain NODE`".into());
    }
    let read = ReadSchedules { selection: key::named(None, name), max: 1 };
    if admin.store().call(read).await.is_ok_and(|it| !it.rows.is_empty()) {
        found.push("a schedule; use `meshwork schedules pause|resume|trigger NAME`".into());
    }
    if admin.singletons().await?.iter().any(|it| it.name == name) {
        found.push(
            "a singleton; use `meshwork singletons NAME`, with --resume if it is halted".into(),
        );
    }
    if admin.actor(&Tenant::default_tenant(), name).await?.is_some() {
        found.push("an actor of the default tenant; use `meshwork actor ADDRESS`".into());
    }
    let (mut by_key, mut by_handler) = (JobQuery::default(), JobQuery::default());
    (by_key.unique, by_handler.handler) = (Some(name.into()), name.parse().ok());
    if let Some(job) = admin.search(&by_key, None, 1).await?.jobs.pop() {
        found.push(format!("the unique key of a `{}` job; {}", job.handler, for_job(job.id)));
    }
    if by_handler.handler.is_some()
        && let Some(job) = admin.search(&by_handler, None, 1).await?.jobs.pop()
    {
        found.push(format!(
            "a handler with jobs in the queue `{}`; pass it as --handler to `meshwork jobs` or \
             `meshwork retry --halted`",
            job.queue,
        ));
    }
    Ok(found)
}
