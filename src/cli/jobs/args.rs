//! What can be said to the commands that work on the jobs of a store.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, value_parser};
use jiff::Timestamp;
use meshwork::{JobId, JobState, QueueName, Tenant, parse_duration};
use meshwork_protocol::id::HandlerName;

use crate::cli::database::Database;

#[derive(Args, Clone, Debug)]
pub(crate) struct StoreArgs {
    /// Where the jobs are: a SQLite file, or a PostgreSQL server as postgres://user@host/database [default:
    /// what MESHWORK_STORE names, or meshwork.db]
    #[arg(long, value_name = "FILE|URL")]
    pub(crate) db: Option<Database>,

    /// Print JSON, an object a line
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Args, Clone, Debug)]
#[command(
    about = "Store jobs for the nodes of a mesh",
    long_about = "Stores jobs for the nodes of a mesh, without a node of its own. A node that has a slot \
                  free finds them when it next asks the store, after a second at most.\n\n\
                  With --from it reads many, an object a line: {\"handler\": NAME, \"arguments\": JSON} and, \
                  if need be, what the options from --id to --after say, such as \"max_attempts\": 1; \"after\" \
                  has a list, which may name jobs of earlier lines. What a line does not say is as HANDLER and \
                  the options have it. Lines that are no jobs are named and left out. A job with an id (a UUID) \
                  is stored once, however often the same input is read. If the store goes away meanwhile, it \
                  waits, and then goes on.\n\n\
                  The exit status is 0 when all is stored, 1 when a job cannot be accepted, a line was left out \
                  or the store failed, 2 when the command line is wrong, 130 when interrupted. What was stored \
                  until then is told.",
    after_help = "Examples:\n  \
                  meshwork enqueue resize '{\"file\": \"a.png\"}' --db jobs.db\n  \
                  meshwork enqueue report --at 2030-01-01T06:00:00Z --tenant acme\n  \
                  meshwork enqueue report --unique hourly    unless one is still there\n  \
                  meshwork enqueue --from jobs.ndjson\n  \
                  ls *.png | jq -cR '{arguments: {file: .}}' | meshwork enqueue resize --from -"
)]
pub(crate) struct EnqueueArgs {
    /// Who runs the job: the name under which nodes registered the handler
    #[arg(required_unless_present = "from")]
    pub(crate) handler: Option<HandlerName>,

    /// Its arguments, as JSON [default: null]
    #[arg(conflicts_with = "from")]
    pub(crate) arguments: Option<String>,

    /// Read jobs from this file, or from stdin (-), one JSON object a line
    #[arg(long, value_name = "FILE|-")]
    pub(crate) from: Option<PathBuf>,

    #[command(flatten)]
    pub(crate) options: JobFlags,

    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

/// What a job may have besides its handler and arguments.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct JobFlags {
    /// Its id, a UUID: a job of an id is stored once
    #[arg(long, value_name = "UUID", conflicts_with = "from")]
    pub(crate) id: Option<JobId>,

    /// Jobs of one key run on one node while that has time for them
    #[arg(long, value_name = "TEXT")]
    pub(crate) key: Option<String>,

    /// Whose job it is [default: default]
    #[arg(long, value_name = "NAME")]
    pub(crate) tenant: Option<Tenant>,

    /// The queue that it waits in [default: default]
    #[arg(long, value_name = "NAME")]
    pub(crate) queue: Option<QueueName>,

    /// Higher runs first [default: 0]
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    pub(crate) priority: Option<i16>,

    /// Not before this long from now: 30s, 5m, 2h, 7d
    #[arg(long, value_name = "TIME", conflicts_with = "at", value_parser = parse_duration)]
    pub(crate) delay: Option<Duration>,

    /// Not before this time of day, such as 2030-01-01T06:00:00Z
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub(crate) at: Option<u64>,

    /// Never, if no handler has begun it this long after it was stored
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub(crate) expires_in: Option<Duration>,

    /// Attempts before it is given up [default: 5]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    pub(crate) max_attempts: Option<u32>,

    /// Time that an attempt has [default: what its handler was registered with]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub(crate) timeout: Option<Duration>,

    /// Never begin it again where it may have begun, whatever has cut it off
    #[arg(long)]
    pub(crate) at_most_once: bool,

    /// Store nothing while another job of its tenant, handler and this key has not ended: the id is that of the
    /// other
    #[arg(long, value_name = "TEXT", conflicts_with = "from")]
    pub(crate) unique: Option<String>,

    /// Jobs of one tenant and this key run one after another, in the order in which they were stored
    #[arg(long, value_name = "TEXT")]
    pub(crate) serial: Option<String>,

    /// Not before these jobs have succeeded, and never if one does not
    #[arg(long, value_name = "UUID", value_delimiter = ',')]
    pub(crate) after: Vec<JobId>,
}

#[derive(Args, Clone, Debug)]
#[command(
    about = "List the jobs of a store, or show one",
    long_about = "Lists the jobs of a store, the last that was accepted first; or shows one, with its \
                  arguments, its result and the errors of its last attempts.",
    after_help = "Examples:\n  \
                  meshwork jobs --db jobs.db                          the last 20\n  \
                  meshwork jobs --state running                       what is being done\n  \
                  meshwork jobs --state failed,dead --since 1h        what went wrong lately\n  \
                  meshwork jobs 019b2a5e-3c1f-7000-8000-0123456789ab  all that is known of one\n  \
                  meshwork jobs --handler resize --limit 0 --json     all of them, for programs"
)]
pub(crate) struct JobsArgs {
    /// Show this job
    #[arg(conflicts_with_all = ["state", "handler", "tenant", "key", "since", "older_than", "limit"])]
    pub(crate) id: Option<JobId>,

    /// Only jobs with this key
    #[arg(long, value_name = "TEXT")]
    pub(crate) key: Option<String>,

    /// Only jobs in these states: scheduled, queued, claimed, running, succeeded, failed (to be tried again),
    /// dead (given up), cancelled
    #[arg(long, value_name = "STATE", value_delimiter = ',', value_parser = parse_state)]
    pub(crate) state: Vec<JobState>,

    #[command(flatten)]
    pub(crate) of: OfArgs,

    /// Only jobs accepted since then: 30m, 2h, 7d
    #[arg(long, value_name = "AGE", value_parser = parse_duration)]
    pub(crate) since: Option<Duration>,

    /// Only jobs accepted longer ago than this
    #[arg(long, value_name = "AGE", value_parser = parse_duration)]
    pub(crate) older_than: Option<Duration>,

    /// The most jobs to list; 0: all
    #[arg(long, value_name = "N", default_value_t = 20)]
    pub(crate) limit: usize,

    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

/// Whose jobs.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct OfArgs {
    /// Only jobs of this handler
    #[arg(long, value_name = "NAME")]
    pub(crate) handler: Option<HandlerName>,

    /// Only jobs of this tenant
    #[arg(long, value_name = "NAME")]
    pub(crate) tenant: Option<Tenant>,
}

#[derive(Args, Clone, Debug)]
#[command(
    about = "Queue dead and cancelled jobs again",
    long_about = "Gives dead and cancelled jobs another life: they are queued again, with all of their \
                  attempts. One stays as it is while another job has its unique key.\n\n\
                  The exit status is 1 when a job stays as it is, or is unknown.",
    after_help = "Examples:\n  \
                  meshwork retry 019b2a5e-3c1f-7000-8000-0123456789ab\n  \
                  meshwork retry --dead --handler resize      every dead job of that handler"
)]
pub(crate) struct RetryArgs {
    /// The jobs
    #[arg(required_unless_present = "dead", conflicts_with = "dead")]
    pub(crate) ids: Vec<JobId>,

    /// Every dead job, or those that --handler and --tenant name
    #[arg(long)]
    pub(crate) dead: bool,

    /// Of the dead, only those of this handler
    #[arg(long, value_name = "NAME", requires = "dead", conflicts_with = "ids")]
    pub(crate) handler: Option<HandlerName>,

    /// Of the dead, only those of this tenant
    #[arg(long, value_name = "NAME", requires = "dead", conflicts_with = "ids")]
    pub(crate) tenant: Option<Tenant>,

    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

#[derive(Args, Clone, Debug)]
#[command(
    about = "Cancel jobs, also those that run",
    long_about = "Cancels jobs that have not ended. What no handler has begun ends at once. A handler that runs \
                  is told when its node next renews its lease, after 5 s at most by default, and has the node's \
                  cancel_grace to return; if it returns a result all the same, the job has succeeded.\n\n\
                  The exit status is 1 when a job had ended, or is unknown.",
    after_help = "Examples:\n  \
                  meshwork cancel 019b2a5e-3c1f-7000-8000-0123456789ab\n  \
                  meshwork jobs --state scheduled --limit 0 --json |\n    \
                  jq -r .id | xargs meshwork cancel"
)]
pub(crate) struct CancelArgs {
    /// The jobs
    #[arg(required = true)]
    pub(crate) ids: Vec<JobId>,

    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

#[derive(Args, Clone, Debug)]
#[command(
    about = "Show what jobs died of",
    long_about = "Shows the jobs that failed for good, by handler and error, those first of which there are \
                  most. Errors that differ in numbers and ids alone are one.",
    after_help = "Examples:\n  \
                  meshwork dead --db jobs.db\n  \
                  meshwork jobs --state dead --handler resize      each of them\n  \
                  meshwork retry --dead --handler resize           once the cause is gone"
)]
pub(crate) struct DeadArgs {
    #[command(flatten)]
    pub(crate) of: OfArgs,

    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

#[derive(Args, Clone, Debug)]
#[command(
    about = "Remove jobs that ended long ago",
    long_about = "Removes jobs that ended long ago, in small steps beside the nodes that use the store. \
                  Nodes do so by themselves: succeeded and cancelled jobs after 7 days, dead ones after \
                  30, unless they were built with others.\n\n\
                  The file keeps its size: what is free in it is used again.",
    after_help = "Examples:\n  \
                  meshwork prune --older-than 2d                   succeeded and cancelled jobs\n  \
                  meshwork prune --older-than 90d --state dead     dead letters"
)]
pub(crate) struct PruneArgs {
    /// Only jobs that ended at least this long ago: 12h, 7d
    #[arg(long, value_name = "AGE", value_parser = parse_duration)]
    pub(crate) older_than: Duration,

    /// Only jobs that ended so: succeeded, cancelled, dead
    #[arg(
        long,
        value_name = "STATE",
        value_delimiter = ',',
        default_value = "succeeded,cancelled",
        value_parser = parse_final
    )]
    pub(crate) state: Vec<JobState>,

    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

#[derive(Args, Clone, Debug)]
#[command(
    about = "Show the queues, and which are paused",
    long_about = "Shows the queues that are paused or have jobs which wait for a node: scheduled, queued and \
                  failed ones.",
    after_help = "Examples:\n  \
                  meshwork queues --db jobs.db\n  \
                  meshwork queues --json | jq -r 'select(.paused_ms).queue'"
)]
pub(crate) struct QueuesArgs {
    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

#[derive(Args, Clone, Debug)]
#[command(
    about = "Let no job of a queue begin, on any node",
    long_about = "Lets no job of a queue begin, on any node, until it is resumed. New ones are accepted and \
                  wait; what runs goes on. Jobs that name no queue are in the one called default.",
    after_help = "Examples:\n  \
                  meshwork pause mail --db jobs.db\n  \
                  meshwork enqueue welcome --queue mail      it waits"
)]
pub(crate) struct PauseArgs {
    /// The queue
    pub(crate) queue: QueueName,

    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

#[derive(Args, Clone, Debug)]
#[command(
    about = "Let the jobs of a paused queue begin again",
    long_about = "Lets the jobs of a paused queue begin again. A node that has a slot free finds them when it \
                  next asks the store, after a second at most.",
    after_help = "Examples:\n  \
                  meshwork resume mail --db jobs.db"
)]
pub(crate) struct ResumeArgs {
    /// The queue
    pub(crate) queue: QueueName,

    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

/// The state of a job, by its name.
fn parse_state(text: &str) -> Result<JobState, String> {
    state_among(text, &JobState::ALL)
}

/// A state that nothing follows.
fn parse_final(text: &str) -> Result<JobState, String> {
    state_among(text, &[JobState::Succeeded, JobState::Cancelled, JobState::Dead])
}

fn state_among(text: &str, states: &[JobState]) -> Result<JobState, String> {
    let found = states.iter().find(|state| state.name() == text).copied();
    found.ok_or_else(|| {
        let names: Vec<_> = states.iter().map(|state| state.name()).collect();
        format!("it is one of {}", names.join(", "))
    })
}

/// A time of day, in milliseconds since the Unix epoch.
pub(crate) fn parse_time(text: &str) -> Result<u64, String> {
    let time = text.parse::<Timestamp>().ok();
    time.and_then(|time| u64::try_from(time.as_millisecond()).ok()).ok_or_else(|| {
        "it is a time with its distance from UTC, such as 2030-01-01T06:00:00Z or \
         2030-01-01T08:00+02:00"
            .into()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_of_day_says_where() {
        assert_eq!(parse_time("2030-01-01T06:00:00Z"), Ok(1_893_477_600_000));
        assert_eq!(parse_time("2030-01-01T08:00+02:00"), Ok(1_893_477_600_000));
        for text in ["", "2030-01-01", "2030-01-01T06:00", "1960-01-01T06:00:00Z", "tomorrow"] {
            assert!(parse_time(text).is_err(), "{text}");
        }
    }
}
