//! Defines the flags and help text of `meshwork schedules`.

use clap::{Args, Subcommand};
use serde::Serialize;

use crate::cli::database::Database;
use crate::cli::database::PayloadKeyArgs;
use crate::cli::jobs::flags::JobFlags;
use crate::jobs::HandlerName;
use crate::periodic::{CatchUp, ScheduleName};
use crate::{Schedule, Tenant};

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
                  meshwork schedules add nightly '30 2 * * *' report --catch-up skip\n  \
                  meshwork schedules pause nightly\n  \
                  meshwork schedules trigger nightly"
)]
pub(crate) struct SchedulesArgs {
    #[command(subcommand)]
    pub(super) change: Option<ScheduleCommand>,

    /// List only the schedules of this tenant
    #[arg(long, value_name = "NAME")]
    pub(super) tenant: Option<Tenant>,

    /// Job database: a SQLite file, or a PostgreSQL URL such as postgres://user@host/database [default: the
    /// value of MESHWORK_STORE if set, otherwise meshwork.db]
    #[arg(long, global = true, value_name = "FILE|URL")]
    pub(super) db: Option<Database>,

    /// Print JSON, one object per line
    #[arg(long, global = true)]
    pub(super) json: bool,

    #[command(flatten)]
    pub(super) keys: PayloadKeyArgs,
}

#[derive(Clone, Debug, Subcommand)]
pub(super) enum ScheduleCommand {
    /// Add a schedule, or replace its tenant's schedule with this name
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
    name: String,

    /// Tenant of the schedule; required if several tenants use the name
    #[arg(long, value_name = "NAME")]
    tenant: Option<Tenant>,
}

impl Named {
    pub(super) fn schedule(&self) -> ScheduleName {
        ScheduleName { tenant: self.tenant.clone(), name: self.name.clone() }
    }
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
    #[arg(long, value_name = "POLICY", default_value_t)]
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

    #[command(flatten)]
    #[serde(flatten)]
    options: JobFlags<true>,
}

fn parse_json(text: &str) -> Result<Box<serde_json::value::RawValue>, String> {
    serde_json::from_str(text)
        .map_err(|e| format!("not JSON: {e}; a JSON string needs its own quotes, as in '\"a\"'"))
}
