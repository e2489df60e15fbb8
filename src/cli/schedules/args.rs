//! Defines the flags and help text of `meshwork schedules`.

use clap::{Args, Subcommand, value_parser};
use meshwork::{CatchUp, HandlerName, QueueName, Schedule, Tenant};
use serde::Serialize;

use crate::cli::database::Database;

#[derive(Args, Clone, Debug)]
#[command(
    about = "List and manage the schedules of periodic jobs",
    long_about = "Lists each schedule with its last and next run, or changes a schedule. The \
                  command uses the database directly, so it also works while no node is running.\n\n\
                  A schedule comes from a program's code, from a [schedule.NAME] table in a \
                  node's settings file, or from `schedules add`. All of them can be paused and \
                  triggered. A schedule that a running node declares cannot be replaced or removed \
                  here.",
    after_help = "Examples:\n  \
                  meshwork schedules --db jobs.db\n  \
                  meshwork schedules add nightly '30 2 * * *' report --catch-up latest\n  \
                  meshwork schedules pause nightly\n  \
                  meshwork schedules trigger nightly"
)]
pub(crate) struct SchedulesArgs {
    #[command(subcommand)]
    pub(super) change: Option<Change>,

    /// Job database: a SQLite file, or a PostgreSQL URL such as postgres://user@host/database [default: the
    /// value of MESHWORK_STORE if set, otherwise meshwork.db]
    #[arg(long, global = true, value_name = "FILE|URL")]
    pub(super) db: Option<Database>,

    /// Print JSON, one object per line
    #[arg(long, global = true)]
    pub(super) json: bool,
}

#[derive(Clone, Debug, Subcommand)]
pub(super) enum Change {
    /// Add a schedule, or replace the one with this name
    Add(Box<AddArgs>),
    /// Stop enqueueing a schedule's jobs, on all nodes
    Pause(Named),
    /// Continue a paused schedule with its next tick
    Resume(Named),
    /// Remove a schedule; its jobs stay
    Remove(Named),
    /// Request one extra run, even if the schedule is paused, and print the job's id
    Trigger(Named),
}

#[derive(Args, Clone, Debug)]
pub(super) struct Named {
    /// Name of the schedule
    pub(super) name: String,
}

#[derive(Args, Clone, Debug)]
pub(super) struct AddArgs {
    /// Name of the schedule
    pub(super) name: String,

    /// Cron expression, in quotes: minute, hour, day, month and weekday, optionally after the second
    #[arg(value_parser = Schedule::cron)]
    pub(super) cron: Schedule,

    /// Time zone of the expression, such as Europe/Berlin
    #[arg(long, value_name = "NAME", default_value = "UTC")]
    pub(super) zone: String,

    /// Which missed ticks to enqueue late: none (skip), the most recent one (latest), or up to N (all:N)
    #[arg(long, value_name = "POLICY", default_value = "skip")]
    pub(super) catch_up: CatchUp,

    #[command(flatten)]
    pub(super) job: JobArgs,
}

/// Serializes to the JSON form of a job.
#[derive(Args, Clone, Debug, Serialize)]
pub(super) struct JobArgs {
    /// Name of the handler (the job kind), as registered on the nodes
    handler: HandlerName,

    /// Arguments of each job, as JSON [default: null]
    #[arg(value_parser = parse_json)]
    arguments: Option<Box<serde_json::value::RawValue>>,

    /// Routing key: jobs with the same key run on the same node, as long as that node has capacity
    #[arg(long, value_name = "TEXT")]
    key: Option<String>,

    /// Tenant that owns the jobs [default: default]
    #[arg(long, value_name = "NAME")]
    tenant: Option<Tenant>,

    /// Queue to put the jobs in [default: the handler's queue]
    #[arg(long, value_name = "NAME")]
    queue: Option<QueueName>,

    /// Priority of the jobs; higher values run first [default: 0]
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    priority: Option<i16>,

    /// Expire a job if it has not started this long after it was enqueued
    #[arg(long, value_name = "TIME")]
    expires_in: Option<String>,

    /// Maximum number of attempts before a job fails permanently [default: the handler's limit]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    max_attempts: Option<u32>,

    /// Timeout for each attempt [default: the handler's timeout]
    #[arg(long, value_name = "TIME")]
    timeout: Option<String>,

    /// Never rerun a job once it may have started, even after a crash
    #[arg(long)]
    at_most_once: bool,

    /// Uniqueness key: enqueue nothing while an unfinished job has the same tenant, handler and key
    #[arg(long, value_name = "TEXT")]
    unique: Option<String>,

    /// Serial key: jobs with the same tenant and key run one at a time, in the order they were enqueued
    #[arg(long, value_name = "TEXT")]
    serial: Option<String>,

    /// Limit key: the jobs count against the mesh-wide limits of this key
    #[arg(long, value_name = "TEXT")]
    limit: Option<String>,
}

fn parse_json(text: &str) -> Result<Box<serde_json::value::RawValue>, String> {
    serde_json::from_str(text)
        .map_err(|e| format!("not JSON: {e}; a JSON string needs its own quotes, as in '\"a\"'"))
}
