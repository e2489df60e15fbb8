//! Defines the flags and help text of the commands that manage the jobs in a store.

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args, ValueEnum};
use encoding_rs::Encoding;
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;
use meshwork_actors::runtime::clock::unix_ms;
use meshwork_protocol::id::HandlerName;
use meshwork_protocol::options::{parse_delay, parse_start};
use meshwork_protocol::store::inspect::search::WaitFilter;

use crate::admin::{JobQuery, JobState, JobStatus};
use crate::cli::database::Database;
use crate::cli::database::PayloadKeyArgs;
use crate::cli::jobs::flags::JobFlags;
use crate::jobs::QueueName;
use crate::setup::parse_duration;
use crate::{JobId, Tenant};

#[derive(Args, Clone, Debug)]
pub(crate) struct StoreArgs {
    /// Job database: a SQLite file, or a PostgreSQL URL such as postgres://user@host/database [default: the
    /// value of MESHWORK_STORE if set, otherwise meshwork.db]
    #[arg(long, value_name = "FILE|URL")]
    pub(crate) db: Option<Database>,

    /// Print JSON, one object per line
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Args, Clone, Debug)]
#[command(
    about = "Add jobs to the database",
    long_about = "Adds jobs directly to the database, without starting a node. A node with spare \
                  capacity picks them up within about 100 ms.\n\n\
                  With --from, jobs are read from JSON or CSV. In JSON, each job is an object: \
                  {\"handler\": NAME, \"arguments\": JSON}. The objects can be one per line, \
                  pretty-printed, or in an array. An object may also set any of the options from \
                  --id to --tracestate, with underscores in the key, such as \"max_attempts\": 1. HANDLER \
                  and the options on the command line provide the defaults. The value of \"after\" \
                  is a list of ids of jobs in the database or anywhere in the input. If one of them \
                  is missing or was skipped, the job is skipped too.\n\n\
                  CSV needs a header row, and commas, semicolons, tabs or | between the values. Each \
                  row becomes a job for HANDLER, whose arguments are an object with one string per \
                  column. A malformed array or CSV file stores nothing. Nor does a CSV file with a \
                  row that looks like totals or units, unless you pass --suspect-rows.\n\n\
                  Invalid jobs are reported and skipped. A job with an id (a UUID) is stored only \
                  once, so it is safe to import such jobs again. If the database becomes \
                  unavailable during an import, the command retries until it is back.\n\n\
                  The exit status is 0 if every job was stored, 1 if a job was rejected, a line \
                  was skipped or the database failed, 2 for an invalid command line, and 130 if \
                  interrupted. An import that stops early reports how far it got.",
    after_help = "Examples:\n  \
                  meshwork enqueue resize '{\"file\": \"a.png\"}' --db jobs.db\n  \
                  meshwork enqueue report --at 2030-01-01T06:00:00Z --tenant acme\n  \
                  meshwork enqueue report --unique hourly  skip if the last one is unfinished\n  \
                  meshwork enqueue --from jobs.ndjson\n  \
                  meshwork enqueue welcome --from customers.csv\n  \
                  ls *.png | jq -cR '{arguments: {file: .}}' | meshwork enqueue resize --from -"
)]
pub(crate) struct EnqueueArgs {
    /// Name of the handler (the job kind), as registered on the nodes
    #[arg(required_unless_present = "from")]
    pub(crate) handler: Option<HandlerName>,

    /// Arguments of the job, as JSON [default: null]
    #[arg(conflicts_with = "from")]
    pub(crate) arguments: Option<String>,

    /// Read jobs from this file, or from stdin (-), as JSON objects, a JSON array or CSV
    #[arg(long, value_name = "FILE|-")]
    pub(crate) from: Option<PathBuf>,

    /// Format of the --from input [default: detected]
    #[arg(
        long,
        value_enum,
        value_name = "FORMAT",
        requires = "from",
        conflicts_with = "arguments"
    )]
    pub(crate) format: Option<InputFormat>,

    /// Encoding of the --from input if it has no byte order mark, such as windows-1252 [default: utf-8]
    #[arg(long, value_name = "NAME", requires = "from", conflicts_with = "arguments", value_parser = parse_encoding)]
    pub(crate) encoding: Option<&'static Encoding>,

    /// What to do with CSV rows that look like totals or units [default: store nothing, and name the rows]
    #[arg(
        long,
        value_enum,
        value_name = "ACTION",
        requires = "from",
        conflicts_with = "arguments"
    )]
    pub(crate) suspect_rows: Option<SuspectRowAction>,

    #[command(flatten)]
    pub(crate) options: JobFlags<false>,

    #[command(flatten)]
    pub(crate) store: StoreArgs,

    #[command(flatten)]
    pub(crate) keys: PayloadKeyArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum InputFormat {
    /// JSON objects, or an array of them.
    Json,
    /// A header row, then one row per job.
    Csv,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum SuspectRowAction {
    /// Import them as jobs.
    Take,
    /// Leave them out, and print their line numbers.
    Skip,
}

fn parse_encoding(name: &str) -> Result<&'static Encoding, String> {
    Encoding::for_label_no_replacement(name.as_bytes()).ok_or_else(|| {
        "expected the name of an encoding, such as utf-8, utf-16le, windows-1252 or shift_jis"
            .into()
    })
}

#[derive(Args, Clone, Debug)]
#[command(
    about = "List jobs, or show one job in detail",
    long_about = "Lists the jobs in the database, newest first. Given a job id, shows that job in \
                  detail, including its arguments, its result and the errors of its most recent \
                  attempts. A waiting job shows what it waits for.",
    after_help = "Examples:\n  \
                  meshwork jobs --db jobs.db                          list the newest 20\n  \
                  meshwork jobs --status running                      list running jobs\n  \
                  meshwork jobs --status retrying,dead --since 1h     list recent failures\n  \
                  meshwork jobs --status due --queue mail             list a queue's backlog\n  \
                  meshwork jobs --arguments ada@example.com           find a customer's jobs\n  \
                  meshwork jobs 019b2a5e-3c1f-7000-8000-0123456789ab  show one job\n  \
                  meshwork jobs --handler resize --limit 0 --json     export resize jobs"
)]
pub(crate) struct JobsArgs {
    /// Id of the job to show
    #[arg(conflicts_with_all = FILTERS, conflicts_with = "limit")]
    pub(crate) id: Option<JobId>,

    /// Print the job's output as it arrives, and then its outcome. Exits with 1 unless the job succeeds
    #[arg(long, requires = "id")]
    pub(crate) follow: bool,

    /// With --follow, hide the JSON fields with these names in the items and the result
    #[arg(long, value_name = "FIELD,..", requires = "follow", value_delimiter = ',')]
    pub(crate) redact: Vec<String>,

    #[command(flatten)]
    pub(crate) filter: FilterArgs,

    /// List newest first, and miss no job whose status changes meanwhile. This may read every job.
    /// Without this, --status lists waiting jobs by handler and queue
    #[arg(long, conflicts_with = "id")]
    pub(crate) newest_first: bool,

    /// Maximum number of jobs to list; 0 lists all
    #[arg(long, value_name = "N", default_value_t = 20)]
    pub(crate) limit: usize,

    #[command(flatten)]
    pub(crate) store: StoreArgs,

    #[command(flatten)]
    pub(crate) keys: PayloadKeyArgs,
}

/// The flags of a whole [`JobQuery`].
#[derive(Args, Clone, Debug)]
pub(crate) struct FilterArgs {
    /// Only jobs with this routing key
    #[arg(long, value_name = "TEXT")]
    key: Option<String>,

    /// Only jobs with these statuses, as `meshwork queues` counts them: due, scheduled, running, retrying,
    /// succeeded, dead, cancelled
    #[arg(long, value_name = "STATUS", value_delimiter = ',')]
    status: Vec<JobStatus>,

    /// Only jobs with this unique key
    #[arg(long, value_name = "TEXT")]
    unique: Option<String>,

    /// Only jobs whose metadata has this entry
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_entry)]
    metadata: Option<(String, String)>,

    /// Only flows that wait for this: any, sleep, signal, 'signal NAME', children or 'children STEP'
    #[arg(long, value_name = "EVENT", value_parser = parse_wait)]
    waits_for: Option<String>,

    /// Only halted flows, which wait for an operator
    #[arg(long)]
    halted: bool,

    #[command(flatten)]
    of: OfArgs,
}

/// The ids of the flags in [`FilterArgs`]. Clap makes no group of a struct that flattens another.
const FILTERS: [&str; 15] = [
    "handler",
    "tenant",
    "key",
    "status",
    "queue",
    "error",
    "arguments",
    "flow_version",
    "top_level",
    "halted",
    "waits_for",
    "unique",
    "metadata",
    "since",
    "older_than",
];

impl FilterArgs {
    pub(crate) fn query(&self) -> JobQuery {
        let mut query = self.of.query(&self.status);
        query.halted = self.halted;
        query.key.clone_from(&self.key);
        query.unique.clone_from(&self.unique);
        query.metadata.clone_from(&self.metadata);
        query.waits_for.clone_from(&self.waits_for);
        query
    }
}

fn parse_entry(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE, such as order=1042")?;
    Ok((key.into(), value.into()))
}

fn parse_wait(text: &str) -> Result<String, &'static str> {
    WaitFilter::parse(text).map(|_| text.into())
}

/// The flags that filter jobs, which several commands share.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct OfArgs {
    /// Only jobs of this handler
    #[arg(long, value_name = "NAME")]
    pub(crate) handler: Option<HandlerName>,

    /// Only jobs of this tenant
    #[arg(long, value_name = "NAME")]
    pub(crate) tenant: Option<Tenant>,

    /// Only jobs in this queue
    #[arg(long, value_name = "NAME")]
    pub(crate) queue: Option<QueueName>,

    /// Only jobs whose error contains this text, ignoring case
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) error: Option<String>,

    /// Only jobs whose arguments, as JSON, contain this text, ignoring case
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) arguments: Option<String>,

    /// Only flows that began under this version of their handler; 0 if it declared none
    #[arg(long, value_name = "N")]
    pub(crate) flow_version: Option<u32>,

    /// Omit children, compensations, and the messages and timers of actors
    #[arg(long)]
    pub(crate) top_level: bool,

    /// Only jobs enqueued within this period, such as 30m, 2h or 7d, or since this date or time, such as
    /// 2030-01-31 or 2030-01-31T06:00 (in UTC, unless it has an offset)
    #[arg(long, value_name = "AGE|DATE", value_parser = parse_past)]
    since: Option<PastTime>,

    /// Only jobs enqueued more than this long ago, or before this date or time
    #[arg(long, value_name = "AGE|DATE", value_parser = parse_past)]
    older_than: Option<PastTime>,
}

impl OfArgs {
    /// Returns the query for these jobs with any of `statuses`.
    pub(crate) fn query(&self, statuses: &[JobStatus]) -> JobQuery {
        let mut query = JobQuery::default();
        query.statuses = statuses.to_vec();
        let now_ms = unix_ms();
        query.accepted_from_ms = self.since.map(|past| past.unix_ms(now_ms));
        query.accepted_before_ms = self.older_than.map(|past| past.unix_ms(now_ms));
        Self {
            handler: query.handler,
            tenant: query.tenant,
            queue: query.queue,
            error: query.error,
            arguments: query.arguments,
            flow_version: query.version,
            top_level: query.top_level,
            since: _,
            older_than: _,
        } = self.clone();
        query
    }
}

#[derive(Args, Clone, Debug)]
#[command(
    about = "Requeue dead or cancelled jobs, and resume or rewind flows",
    long_about = "Requeues dead or cancelled jobs and resets their attempt count. A job waits again \
                  for its unfinished prerequisites. It is not requeued if a prerequisite that must \
                  succeed is dead, cancelled or missing, or while another unfinished job holds its \
                  uniqueness key. A halted flow resumes after its last finished step.\n\n\
                  With --from, discards that step and all later ones, so that they run again. This \
                  also works on a waiting flow. The effects of those steps are not undone.\n\n\
                  With --now, makes delayed, snoozed or retrying jobs due at once. They keep their \
                  attempt count and their dependants, and do not overtake a prerequisite or an \
                  earlier job of their serial key.\n\n\
                  The exit status is 1 when a job could not be requeued or does not exist.",
    after_help = "Examples:\n  \
                  meshwork retry 019b2a5e-3c1f-7000-8000-0123456789ab\n  \
                  meshwork retry --now 019b2a5e-3c1f-7000-8000-0123456789ab\n  \
                  meshwork retry --dead --error timeout   requeue those that timed out\n  \
                  meshwork retry --dead --handler resize  requeue all dead resize jobs\n  \
                  meshwork retry --halted                 resume all halted flows\n  \
                  meshwork retry --dead --from quote      run again from the step `quote`\n  \
                  meshwork retry --dead --dependants      also the jobs that they cancelled"
)]
#[command(mut_group("OfArgs", |group| group.requires("all").conflicts_with_all(["ids", "now"])))]
pub(crate) struct RetryArgs {
    /// Ids of the jobs to requeue
    #[arg(required_unless_present_any = ["dead", "halted", "dependants"], conflicts_with_all = ["dead", "halted"])]
    pub(crate) ids: Vec<JobId>,

    /// Also requeue the jobs that were cancelled because of these jobs. Without ids or --dead,
    /// requeue every job whose failed prerequisites have been retried
    #[arg(long)]
    pub(crate) dependants: bool,

    /// End the delay, snooze or backoff of unfinished jobs, so that they run now
    #[arg(long, requires = "ids", conflicts_with_all = ["dead", "halted", "dependants"])]
    pub(crate) now: bool,

    /// Rewind flows: discard this step and all later ones, and run them again
    #[arg(long, value_name = "STEP", conflicts_with_all = ["now", "dependants"], value_parser = NonEmptyStringValueParser::new())]
    pub(crate) from: Option<String>,

    /// Run this failed step of a flow again, and keep the results of its other steps
    #[arg(long, value_name = "STEP", conflicts_with_all = ["now", "dependants", "from"], value_parser = NonEmptyStringValueParser::new())]
    pub(crate) step: Option<String>,

    /// Retry flows whose code has changed, even if it no longer asks for their stored steps
    #[arg(long, conflicts_with_all = ["now", "dependants", "from", "step"])]
    pub(crate) accept_changes: bool,

    /// Resume all halted flows, or those that match the options after --dead
    #[arg(long, group = "all", conflicts_with = "dependants")]
    pub(crate) halted: bool,

    /// Requeue all dead jobs, or those that match the following options
    #[arg(long, group = "all")]
    pub(crate) dead: bool,

    #[command(flatten)]
    pub(crate) of: OfArgs,

    #[command(flatten)]
    pub(crate) store: StoreArgs,

    #[command(flatten)]
    pub(crate) keys: PayloadKeyArgs,
}

#[derive(Args, Clone, Debug)]
#[command(
    about = "Change the priority, queue or start time of waiting jobs",
    long_about = "Changes the priority, queue or start time of jobs that are due, scheduled or \
                  retrying. A job keeps its attempts, its expiry, its prerequisites and its turn in \
                  its serial key. The options that begin with --set give the new values. With \
                  --all, the other options select the jobs as they do for `meshwork jobs`, and jobs \
                  that have the new values already are not counted.\n\n\
                  The messages and timers of actors cannot be updated. Nor can the start time of a \
                  debounced job, or of a flow that has begun.\n\n\
                  The exit status is 1 when a job could not be updated or does not exist.",
    after_help = "Examples:\n  \
                  meshwork update 019b2a5e-3c1f-7000-8000-0123456789ab --set-priority 10\n  \
                  meshwork update --all --tenant acme --queue mail --set-queue bulk\n  \
                  meshwork update --all --handler report --set-at 2030-01-01T06:00:00Z"
)]
#[command(group(ArgGroup::new("values").required(true).multiple(true)))]
pub(crate) struct UpdateArgs {
    /// Ids of the jobs to update
    #[arg(required_unless_present = "all", conflicts_with = "all", conflicts_with_all = FILTERS)]
    pub(crate) ids: Vec<JobId>,

    /// New priority; higher values run first
    #[arg(long, value_name = "N", group = "values", allow_negative_numbers = true)]
    pub(crate) set_priority: Option<i16>,

    /// Move the jobs to this queue
    #[arg(long, value_name = "NAME", group = "values")]
    pub(crate) set_queue: Option<QueueName>,

    /// Start the jobs this long from now, such as 30s, 5m, 2h or 7d
    #[arg(long, value_name = "TIME", group = "values", value_parser = parse_delay)]
    pub(crate) set_delay: Option<Duration>,

    /// Start the jobs at this time, such as 2030-01-01T06:00:00Z
    #[arg(long, value_name = "TIME", group = "values", conflicts_with = "set_delay", value_parser = parse_start)]
    pub(crate) set_at: Option<SystemTime>,

    /// Update all waiting jobs, or those that match the following options
    #[arg(long)]
    pub(crate) all: bool,

    #[command(flatten)]
    pub(crate) filter: FilterArgs,

    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

#[derive(Args, Clone, Debug)]
#[command(
    about = "Cancel jobs, including running ones",
    long_about = "Cancels unfinished jobs. A job that has not started is cancelled immediately. A \
                  running job's handler is notified when its node next renews its lease, by \
                  default within 5 seconds. The handler must then return within the node's \
                  cancel_grace setting. If it still returns a result, the job counts as succeeded.\n\n\
                  The exit status is 1 when a job has already finished or does not exist.",
    after_help = "Examples:\n  \
                  meshwork cancel 019b2a5e-3c1f-7000-8000-0123456789ab\n  \
                  meshwork cancel --all --tenant acme --status scheduled"
)]
pub(crate) struct CancelArgs {
    /// Ids of the jobs to cancel
    #[arg(required_unless_present = "all", conflicts_with = "all", conflicts_with_all = FILTERS)]
    pub(crate) ids: Vec<JobId>,

    /// Drop the compensations that these flows and their children have registered so far
    #[arg(long)]
    pub(crate) no_compensation: bool,

    /// Cancel all unfinished jobs, or those that match the following options
    #[arg(long)]
    pub(crate) all: bool,

    #[command(flatten)]
    pub(crate) filter: FilterArgs,

    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

#[derive(Args, Clone, Debug)]
#[command(
    about = "Summarize permanently failed jobs by error",
    long_about = "Groups dead (permanently failed) jobs by handler and error, largest group first. \
                  Errors that differ only in numbers or ids, but not in a status code, are \
                  grouped together.",
    after_help = "Examples:\n  \
                  meshwork dead --db jobs.db\n  \
                  meshwork jobs --status dead --handler resize  list the individual jobs\n  \
                  meshwork retry --dead --handler resize       requeue them after a fix"
)]
pub(crate) struct DeadArgs {
    #[command(flatten)]
    pub(crate) of: OfArgs,

    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

#[derive(Args, Clone, Debug)]
#[command(
    about = "Delete old finished jobs",
    long_about = "Deletes old finished jobs. The command works in small batches, so nodes can keep \
                  using the database. Nodes also prune automatically: by default, succeeded and \
                  cancelled jobs after 7 days, and dead jobs after 30 days.\n\n\
                  The command overrides the periods that `meshwork retention` lists, but spares \
                  the jobs that are kept forever.\n\n\
                  A SQLite file shrinks as jobs are deleted.",
    after_help = "Examples:\n  \
                  meshwork prune --older-than 2d                 delete succeeded and cancelled\n  \
                  meshwork prune --older-than 90d --status dead  delete dead jobs"
)]
pub(crate) struct PruneArgs {
    /// Only jobs that finished at least this long ago, such as 12h or 7d
    #[arg(long, value_name = "AGE", value_parser = parse_duration)]
    pub(crate) older_than: Duration,

    /// Only jobs with these final statuses: succeeded, cancelled, dead
    #[arg(
        long,
        value_name = "STATUS",
        value_delimiter = ',',
        default_value = "succeeded,cancelled",
        value_parser = parse_final
    )]
    pub(crate) status: Vec<JobState>,

    /// Count the jobs, and delete nothing
    #[arg(long)]
    pub(crate) dry_run: bool,

    /// Also delete the jobs that the retention rules keep forever
    #[arg(long)]
    pub(crate) include_forever: bool,

    /// Also delete the nodes that left over 7 days ago and that no job names; this reads all jobs
    #[arg(long, conflicts_with = "dry_run")]
    pub(crate) nodes: bool,

    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

#[derive(Args, Clone, Debug)]
#[command(
    about = "Show the backlog of each queue, and which are paused",
    long_about = "Counts the jobs of each queue that is paused or has unfinished or dead jobs, as \
                  the dashboard does. `waiting` is the exact number of jobs that no node has \
                  claimed. The other numbers are estimates above about 5,000, and are then marked \
                  with `~`. Rates are per second, over the last minute. With --json, only the \
                  queues that are paused or have waiting jobs are listed, unless --all is given.",
    after_help = "Examples:\n  \
                  meshwork queues --db jobs.db\n  \
                  meshwork queues --json | jq -r 'select(.paused_ms).queue'"
)]
pub(crate) struct QueuesArgs {
    /// List every queue that the database knows
    #[arg(long)]
    pub(crate) all: bool,

    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

#[derive(Args, Clone, Debug)]
#[command(
    about = "Pause a queue, tenant or limit key on all nodes",
    long_about = "Stops all nodes from starting jobs of a queue until the queue is resumed. \
                  Running jobs continue. New jobs are still accepted, and wait. Jobs enqueued \
                  without a queue belong to the queue named `default`.\n\n\
                  A queue that has never had a job is paused too, with a warning, because its name \
                  may be misspelled.\n\n\
                  A tenant or limit key can also be paused for a time. Its pause never shortens an \
                  earlier one, and `meshwork limits` lists it.",
    after_help = "Examples:\n  \
                  meshwork pause mail --db jobs.db\n  \
                  meshwork pause --tenant acme\n  \
                  meshwork pause --limit partner/acme --for 10m\n  \
                  meshwork enqueue welcome --queue mail  waits until mail is resumed"
)]
pub(crate) struct PauseArgs {
    /// Name of the queue to pause
    #[arg(required_unless_present_any = ["restored", "tenant", "limit"])]
    pub(crate) queue: Option<QueueName>,

    #[command(flatten)]
    pub(crate) gate: GateArgs,

    /// Resume the tenant or limit key after this time, such as 30s or 2h
    #[arg(long = "for", value_name = "TIME", value_parser = parse_pause, conflicts_with_all = ["queue", "restored"])]
    pub(crate) time: Option<Duration>,

    /// Pause all queues and schedules, as after a restore. Use this before nodes start on a copy
    #[arg(long, conflicts_with = "queue")]
    pub(crate) restored: bool,

    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

#[derive(Args, Clone, Debug)]
#[command(
    about = "Resume a paused queue, tenant or limit key",
    long_about = "Resumes a paused queue, tenant or limit key. A node with spare capacity picks up \
                  its jobs within about 100 ms.",
    after_help = "Examples:\n  \
                  meshwork resume mail --db jobs.db\n  \
                  meshwork resume --tenant acme\n  \
                  meshwork resume --restored --db jobs.db"
)]
pub(crate) struct ResumeArgs {
    /// Name of the queue to resume
    #[arg(required_unless_present_any = ["restored", "tenant", "limit"])]
    pub(crate) queue: Option<QueueName>,

    #[command(flatten)]
    pub(crate) gate: GateArgs,

    /// Resume all queues that were paused because the database was restored from a backup
    #[arg(long, conflicts_with = "queue")]
    pub(crate) restored: bool,

    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

#[derive(Args, Clone, Debug)]
pub(crate) struct GateArgs {
    /// A tenant, instead of a queue
    #[arg(long, value_name = "NAME", conflicts_with_all = ["queue", "restored", "limit"])]
    pub(crate) tenant: Option<Tenant>,

    /// A limit key, instead of a queue
    #[arg(long, value_name = "KEY", conflicts_with_all = ["queue", "restored"])]
    pub(crate) limit: Option<String>,
}

fn parse_pause(text: &str) -> Result<Duration, String> {
    let time = Some(parse_duration(text)?).filter(|time| !time.is_zero());
    time.ok_or_else(|| "must be above zero; to end a pause, use `meshwork resume`".into())
}

/// Parses a final status. Finished jobs are stored in the state of the same name.
fn parse_final(text: &str) -> Result<JobState, String> {
    let states = [JobState::Succeeded, JobState::Cancelled, JobState::Dead];
    let found = states.into_iter().find(|state| state.name() == text);
    found.ok_or_else(|| {
        let names: Vec<_> = states.iter().map(|state| state.name()).collect();
        format!("expected one of {}", names.join(", "))
    })
}

/// A point in time, given as an age or as a date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PastTime {
    Ago(Duration),
    At { unix_ms: u64 },
}

impl PastTime {
    pub(crate) fn unix_ms(self, now_ms: u64) -> u64 {
        match self {
            Self::Ago(age) => now_ms.saturating_sub(age.as_millis() as u64),
            Self::At { unix_ms } => unix_ms,
        }
    }
}

/// Parses an age or a date. A time without an offset is in UTC, like the times that the commands
/// print.
fn parse_past(text: &str) -> Result<PastTime, String> {
    let in_utc = || Offset::UTC.to_timestamp(text.parse::<DateTime>().ok()?).ok();
    // jiff would accept a zone name such as `[Europe/Paris]` without an offset, and ignore it.
    let time = text.parse().ok().or_else(|| in_utc().filter(|_| !text.contains('[')));
    let at =
        |time: Timestamp| PastTime::At { unix_ms: time.as_millisecond().max(0).unsigned_abs() };
    parse_duration(text).ok().map(PastTime::Ago).or(time.map(at)).ok_or_else(|| {
        "expected an age such as 30m, 2h or 7d, or a date such as 2030-01-31, 2030-01-31T06:00 or \
         2030-01-31T08:00+02:00"
            .into()
    })
}
