//! Defines the commands, their flags and their help text.
//!
//! The flags of the job commands, of `sim` and of the node settings are defined beside their
//! implementations.
//!
//! The binary uses clap, which also generates the shell completions and man pages. The library's
//! `worker_main` uses the smaller lexopt, because it is compiled into every application that embeds
//! meshwork.

use std::num::NonZeroU16;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand, ValueEnum, value_parser};
use meshwork_protocol::id::NodeId;

use crate::MeshBuilder;
use crate::cli::database::Database;
use crate::cli::http::HttpArgs;
use crate::cli::jobs::args::{
    CancelArgs, DeadArgs, EnqueueArgs, JobsArgs, PauseArgs, PruneArgs, QueuesArgs, ResumeArgs,
    RetryArgs, StoreArgs,
};
use crate::cli::jobs::limits::LimitsArgs;
use crate::cli::jobs::nodes::{DrainArgs, NodesArgs};
use crate::cli::run_settings::{RunSettings, RunSpec, parse_count, parse_timeout};
use crate::cli::schedules::args::SchedulesArgs;
use crate::cli::settings::{self, SettingFlags};
use crate::cli::sim::args::SimArgs;

/// The default number of jobs in a demo that was given no path.
pub(crate) const JOBS_DEFAULT: u32 = 4_000;
/// The default number of jobs with `--tenants`. The small tenant first runs 100 jobs alone, and
/// then another 100 alongside the large tenant's 10,000.
pub(crate) const TENANTS_JOBS_DEFAULT: u32 = 10_200;
/// The maximum number of jobs in a demo. The parent process keeps a row for each job in memory.
pub(crate) const JOBS_MAX: u32 = 1_000_000;

/// The parsed command line.
#[derive(Debug, Parser)]
#[command(
    name = "meshwork",
    version,
    about = "A distributed job queue and actor system",
    long_about = "A distributed job queue and actor system. A mesh is a group of nodes that share \
                  one job database and balance their load by work stealing.\n\n\
                  Without a command, meshwork runs the demo: five local nodes even out an \
                  unbalanced load by work stealing, and the results are checked against the \
                  database.",
    after_help = "Examples:\n  \
                  meshwork                           run the demo on the files here\n  \
                  meshwork demo --kill us-east-1     run the demo and kill a node midway\n  \
                  meshwork node --id a --db jobs.db  run one node until interrupted\n  \
                  meshwork status a                  show the status of node a\n  \
                  meshwork enqueue digest '{\"path\": \"/etc/hosts\"}' --db jobs.db\n  \
                  meshwork jobs --db jobs.db         list the most recent jobs\n  \
                  meshwork sim --nodes 1000          simulate a mesh of 1,000 nodes\n  \
                  meshwork passes /run/app           monitor shared-memory calls",
    infer_subcommands = false
)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Option<Command>,

    /// Format of the log on stderr; set RUST_LOG to choose the log level
    #[arg(long, global = true, value_enum, value_name = "FORMAT", default_value = "text")]
    pub(crate) log_format: LogFormat,
}

/// How the log is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

// Each command's short and long help texts are set on its argument type. A doc comment on a variant
// would replace both texts.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    Demo(DemoArgs),
    Node(NodeArgs),
    Status(StatusArgs),
    Nodes(NodesArgs),
    Drain(DrainArgs),
    Doctor(DoctorArgs),
    Migrate(MigrateArgs),
    Restore(RestoreArgs),
    Keygen(KeygenArgs),
    Reload(ReloadArgs),
    Enqueue(EnqueueArgs),
    Jobs(JobsArgs),
    Dead(DeadArgs),
    Retry(RetryArgs),
    Cancel(CancelArgs),
    Update(crate::cli::jobs::args::UpdateArgs),
    Signal(crate::cli::jobs::signal::SignalArgs),
    Actor(crate::cli::jobs::actor::ActorArgs),
    Actors(crate::cli::jobs::actors::ActorsArgs),
    Singletons(crate::cli::jobs::singletons::SingletonsArgs),
    Prune(PruneArgs),
    Retention(crate::cli::jobs::retention::RetentionArgs),
    Erase(crate::cli::jobs::erase::EraseArgs),
    Queues(QueuesArgs),
    Pause(PauseArgs),
    Resume(ResumeArgs),
    Limits(LimitsArgs),
    Weights(crate::cli::jobs::weights::WeightsArgs),
    Schedules(SchedulesArgs),
    Sim(SimArgs),
    Passes(PassesArgs),
    Runbook(RunbookArgs),
    Completions(CompletionsArgs),
    Man(ManArgs),
}

impl Command {
    /// Returns the command that runs if the command line names none.
    pub(crate) fn default_demo() -> Self {
        let cli = Cli::parse_from(["meshwork", "demo"]);
        cli.command.expect("a command was given")
    }
}

#[derive(Args, Clone, Debug)]
#[command(
    about = "Run local nodes on an unbalanced load and verify the results",
    long_about = "Starts several nodes on this machine, each in its own process, gives them an \
                  unbalanced load, and verifies the results.\n\n\
                  Each `digest` job computes the XXH3-64 hash, the size and the line count of one \
                  regular file under PATH. Symbolic links are not followed; `.git` and directories \
                  that contain a CACHEDIR.TAG are skipped. The nodes are named after cloud \
                  regions. The first two receive 80% of the jobs, and the others steal from them. \
                  Realistic network latency is emulated between regions, but not to the shared \
                  database.\n\n\
                  At the end, the demo checks that every job has exactly one outcome, that every \
                  digest matches one computed directly, and that the database agrees. The exit \
                  status is 0 if these checks pass and no job failed, 1 otherwise, 2 for an \
                  invalid command line, and 130 if interrupted.",
    after_help = "Examples:\n  \
                  meshwork demo                           run 4,000 jobs on the files here\n  \
                  meshwork demo --page                    keep the live web page open\n  \
                  meshwork demo src --out digests.ndjson  digest each file, save the results\n  \
                  meshwork demo --no-steal                compare without work stealing\n  \
                  meshwork demo --kill us-east-1@50       kill a node when half is done\n  \
                  meshwork demo --tenants                 measure fairness between tenants\n  \
                  meshwork demo --headless --json | jq    print the result as JSON"
)]
pub(crate) struct DemoArgs {
    /// File to digest, or directory whose files to digest [default: the current directory]
    pub(crate) path: Option<PathBuf>,

    /// Number of nodes to start, 1 to 64
    #[arg(long, value_name = "N", default_value_t = 5, allow_negative_numbers = true, value_parser = value_parser!(u8).range(1..=64))]
    pub(crate) nodes: u8,

    /// Number of jobs to enqueue; files are reused as needed [default: one per file if PATH is given,
    /// otherwise 4000]
    #[arg(long, value_name = "N", allow_negative_numbers = true, value_parser = value_parser!(u32).range(1..=i64::from(JOBS_MAX)))]
    pub(crate) jobs: Option<u32>,

    /// Milliseconds that each job sleeps, to simulate I/O
    #[arg(
        long,
        value_name = "MS",
        default_value_t = 20,
        allow_negative_numbers = true,
        value_parser = value_parser!(u32).range(0..=60_000)
    )]
    pub(crate) work_ms: u32,

    /// Disable the emulated latency between regions
    #[arg(long)]
    pub(crate) no_latency: bool,

    /// Disable work stealing, for comparison
    #[arg(long)]
    pub(crate) no_steal: bool,

    /// Kill NODE with SIGKILL once PERCENT of the jobs have finished [default percent: 25]
    #[arg(long, value_name = "NODE[@PERCENT]", value_parser = parse_kill)]
    pub(crate) kill: Option<Kill>,

    /// Split the jobs between a small tenant and one with 100 times as many, and compare the small tenant's
    /// latency with and without the large one [default jobs: 10200]
    #[arg(long, conflicts_with = "kill")]
    pub(crate) tenants: bool,

    /// Use and keep this database: a SQLite file, or a PostgreSQL URL such as postgres://user@host/database
    /// [default: a temporary file]
    #[arg(long, value_name = "FILE|URL")]
    pub(crate) db: Option<Database>,

    /// Write one JSON object per job to this file, with the keys seq, path, xxh3, bytes, lines, node and
    /// stolen
    #[arg(long, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,

    /// Keep the nodes and the live web page running after the jobs finish; Ctrl-C then verifies the results
    /// and exits
    #[arg(long)]
    pub(crate) page: bool,

    /// Do not serve the live web page
    #[arg(long, conflicts_with_all = ["page", "http"])]
    pub(crate) no_page: bool,

    #[command(flatten)]
    pub(crate) http: HttpArgs,

    /// Write a self-contained HTML report with plots of the run
    #[arg(long, value_name = "FILE.html")]
    pub(crate) report: Option<PathBuf>,

    /// Write the plots to this directory as slots.svg, steals.svg and waits.svg
    #[arg(long, value_name = "DIR")]
    pub(crate) svg: Option<PathBuf>,

    /// Hide the progress bar and the live events
    #[arg(long)]
    pub(crate) headless: bool,

    /// Print the result as one JSON object on stdout, and all other output on stderr
    #[arg(long)]
    pub(crate) json: bool,
}

impl DemoArgs {
    /// Returns `true` if a node may be killed during the demo, either by `--kill` or by a button on
    /// the web page that `--page` keeps open.
    pub(crate) fn shows_kills(&self) -> bool {
        self.kill.is_some() || self.page
    }
}

/// The node that `--kill` kills, and the percentage of jobs that must have finished first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Kill {
    pub(crate) node: String,
    pub(crate) percent: u8,
}

fn parse_kill(text: &str) -> Result<Kill, String> {
    let (node, percent) = match text.rsplit_once('@') {
        None => (text, 25),
        Some((node, percent)) => {
            let share = percent.parse().ok().filter(|p| *p <= 99);
            (node, share.ok_or_else(|| format!("{percent:?} is not a percentage from 0 to 99"))?)
        }
    };
    if node.is_empty() {
        return Err("expected a node name, such as us-east-1@50".into());
    }
    Ok(Kill { node: node.into(), percent })
}

#[derive(Args, Clone, Debug)]
#[command(
    about = "Run a node that executes jobs as shell commands",
    long_about = "Runs one node until it receives SIGINT or SIGTERM. The node then drains (lets \
                  its running jobs finish) and leaves the mesh. A second signal stops it \
                  immediately. SIGHUP reloads the keys if the node has a settings file or a key \
                  file; otherwise SIGHUP acts like SIGTERM, except under nohup. The node prints a \
                  line whenever a member joins, is suspected, dies or leaves.\n\n\
                  Each --run or --worker flag maps a job kind to a shell command. Without them, the \
                  node handles one example kind, `digest`, whose arguments are {\"path\": FILE, \
                  \"wait_ms\": MS}. All nodes of a mesh must use the same database.\n\n\
                  Each setting can be given in a file (`slots = 8`), in the environment \
                  (MESHWORK_SLOTS=8) or as a flag (--slots 8). Flags override the environment, \
                  which overrides the file. See docs/reference/settings.md for the full list.",
    after_help = "Examples:\n  \
                  meshwork node --id a --db jobs.db --run resize=./resize.py\n  \
                  meshwork node --id b --db jobs.db --bind 127.0.0.1:7947 --seed 127.0.0.1:7946\n  \
                  meshwork node --db jobs.db --key-file mesh.key\n  \
                  meshwork node --config node.toml --print-config"
)]
pub(crate) struct NodeArgs {
    /// Run jobs of KIND by passing COMMAND to /bin/sh; may be repeated [default: handle only `digest` jobs]
    ///
    /// The command receives the job's arguments on stdin, as one line of JSON. If it exits with status 0,
    /// its stdout (JSON or plain text, up to 1 MiB) becomes the job's result. Status 65 fails the job
    /// permanently. Any other status fails the attempt, and the job is retried if it has attempts left. The
    /// last part of stderr is stored as the error.
    ///
    /// JOB_ID, JOB_KIND, JOB_TENANT, JOB_ATTEMPT and JOB_FENCING_TOKEN are set in the command's
    /// environment, and JOB_TICK if the job comes from a schedule. The command runs in its own process group,
    /// which is killed when the attempt ends or the node exits. On cancellation and at the drain limit, it gets
    /// SIGTERM first.
    ///
    /// In the settings file, write run = ["KIND=COMMAND"]. This flag replaces that list.
    #[arg(long, value_name = "KIND=COMMAND")]
    pub(crate) run: Vec<RunSpec>,

    /// Timeout for each attempt under --run or --worker, unless the job sets its own [default: 15m]
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = parse_timeout)]
    pub(crate) run_timeout: Option<Duration>,

    /// Keep COMMAND running, and send it the jobs of KIND as JSON lines; may be repeated
    ///
    /// The command reads jobs from file descriptor 3 and writes replies to file descriptor 4. Its stdout
    /// and stderr go to the node's log. The node claims jobs only while a worker is ready, and restarts a
    /// worker that exits. See docs/jobs/processes.md#warm-workers for an example.
    ///
    /// In the settings file, write worker = ["KIND=COMMAND"]. This flag replaces that list.
    #[arg(long, value_name = "KIND=COMMAND")]
    pub(crate) worker: Vec<RunSpec>,

    /// Number of processes for each --worker, at most --slots [default: 1]
    #[arg(long, value_name = "N", allow_hyphen_values = true, value_parser = parse_count)]
    pub(crate) worker_count: Option<NonZeroU16>,

    /// Read settings from this TOML file [default: the value of MESHWORK_CONFIG, if set]
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,

    /// Exit once no job is running or due here, or becomes due within TIME [default: 0s]
    #[arg(long, value_name = "TIME", num_args = 0..=1, default_missing_value = "0s")]
    #[arg(value_parser = crate::setup::parse_duration)]
    pub(crate) until_idle: Option<Duration>,

    /// Print the effective settings as TOML and exit
    #[arg(long)]
    pub(crate) print_config: bool,

    /// Path of the Unix socket that `meshwork status` connects to [default: NAME.sock in the runtime
    /// directory]
    #[arg(long, value_name = "PATH")]
    pub(crate) socket: Option<PathBuf>,

    #[command(flatten)]
    pub(crate) http: HttpArgs,

    /// Pass directory to monitor on the web page (passes are shared-memory calls to worker processes)
    #[arg(long, value_name = "DIR", requires = "http")]
    pub(crate) http_passes: Option<PathBuf>,

    #[command(flatten)]
    pub(crate) settings: SettingFlags,
}

impl NodeArgs {
    /// Combines the settings file, the environment and the flags. An error says which of the three
    /// supplied the invalid value.
    pub(crate) fn configure(&self) -> Result<(MeshBuilder, RunSettings), String> {
        let (builder, run) = settings::configure("", self.config.as_deref(), &self.settings)?;
        let run = run.with_flags(RunSettings {
            commands: self.run.clone(),
            timeout: self.run_timeout,
            workers: self.worker.clone(),
            worker_count: self.worker_count,
        })?;
        run.check_workers(builder.config.slots)?;
        Ok((builder, run))
    }
}

#[derive(Args, Clone, Debug)]
#[command(
    about = "Show a running node's members, run queue and counters",
    long_about = "Shows the mesh members, the deque (local run queue) and the counters of a node \
                  on this machine. The command connects to the node's Unix socket, so it works for \
                  both `meshwork node` and nodes embedded in an application.",
    after_help = "Examples:\n  \
                  meshwork status                   show the only node on this machine\n  \
                  meshwork status us-east-1 --json  show the named node as JSON\n  \
                  meshwork status --watch           stream events as JSON lines"
)]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    pub(crate) node: WhichNode,

    /// Print the status as one JSON object
    #[arg(long)]
    pub(crate) json: bool,

    /// Stream the node's events, one JSON object per line, until the node stops
    #[arg(long, conflicts_with = "json")]
    pub(crate) watch: bool,
}

#[derive(Args, Clone, Debug)]
pub(crate) struct WhichNode {
    /// Name of the node [default: the only node running on this machine]
    #[arg(conflicts_with = "socket")]
    pub(crate) node: Option<NodeId>,

    /// Path of the node's Unix socket, if it is not in the runtime directory
    #[arg(long, value_name = "PATH")]
    pub(crate) socket: Option<PathBuf>,
}

#[derive(Args, Clone, Debug)]
#[command(
    about = "Generate an encryption key for a mesh",
    long_about = "Generates an encryption key for a mesh: 32 random bytes from the operating \
                  system, encoded in base64.\n\n\
                  Nodes that share a key encrypt and authenticate all traffic between them, and \
                  may bind to addresses other than loopback. See docs/reference/encryption.md for how to \
                  rotate the key of a running mesh.",
    after_help = "Examples:\n  \
                  meshwork keygen --out mesh.key  create a file for meshwork node --key-file\n  \
                  meshwork keygen >> mesh.key     append a second key to start a rotation"
)]
pub(crate) struct KeygenArgs {
    /// Write the key to this new file, with mode 0600, instead of stdout
    #[arg(long, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
}

#[derive(Args, Clone, Debug)]
#[command(
    about = "Reload a running node's encryption keys and schedules",
    long_about = "Makes a node on this machine reread its settings file and key file, as SIGHUP \
                  does, and prints the result.\n\n\
                  Only key_file, keys, encryption and the schedules take effect. Other changed \
                  settings are listed, and require a restart. If the reload fails, the node keeps its current \
                  settings and the exit status is 1.",
    after_help = "Examples:\n  \
                  meshwork reload    reload the only node on this machine\n  \
                  meshwork reload a  reload node a"
)]
pub(crate) struct ReloadArgs {
    #[command(flatten)]
    pub(crate) node: WhichNode,
}

#[derive(Args, Clone, Debug)]
#[command(
    about = "Monitor passes (shared-memory calls to worker processes)",
    long_about = "Shows the workers and clients that use a pass directory, the passes in flight, \
                  and the throughput. A pass is a shared-memory call to a worker process.\n\n\
                  The command is read-only: it does not register as a client, take locks or create \
                  files. Rates are measured between two samples, taken --interval apart.",
    after_help = "Examples:\n  \
                  meshwork passes /run/app                 show workers and clients once\n  \
                  meshwork passes /run/app --watch         refresh until interrupted\n  \
                  meshwork passes /run/app --watch --json  print one JSON object per sample"
)]
pub(crate) struct PassesArgs {
    /// Pass directory that the workers and clients share
    #[arg(value_name = "DIR")]
    pub(crate) directory: PathBuf,

    /// Keep refreshing until interrupted
    #[arg(long)]
    pub(crate) watch: bool,

    /// Print each sample as one line of JSON
    #[arg(long)]
    pub(crate) json: bool,

    /// Milliseconds between samples
    #[arg(
        long,
        value_name = "MS",
        default_value_t = 500,
        allow_negative_numbers = true,
        value_parser = value_parser!(u32).range(10..=60_000)
    )]
    pub(crate) interval: u32,
}

#[derive(Args, Clone, Debug)]
#[command(
    about = "Check a node's settings and environment, and suggest fixes",
    long_about = "Checks everything that a node with these settings would use, and suggests a fix \
                  for each problem. The checks cover the keys, the clock, the open-file limit, the \
                  database and its filesystem, the ports and the pass directory. The command also \
                  contacts the seeds and the nodes registered in the database, to check that they \
                  are reachable and have compatible versions, keys and settings.\n\n\
                  It does not create a database or join the mesh, and is safe to run while the \
                  node is running. The exit status is 1 if a check reports an error. Warnings do \
                  not affect the exit status.",
    after_help = "Examples:\n  \
                  meshwork doctor --config node.toml\n  \
                  meshwork doctor --db jobs.db --bind localhost:0 --passes /run/app"
)]
pub(crate) struct DoctorArgs {
    /// Read settings from this TOML file [default: the value of MESHWORK_CONFIG, if set]
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,

    /// Also check this pass directory
    #[arg(long, value_name = "DIR")]
    pub(crate) passes: Option<PathBuf>,

    /// Print one JSON object per check, with the keys severity, topic and text
    #[arg(long)]
    pub(crate) json: bool,

    #[command(flatten)]
    pub(crate) settings: SettingFlags,
}

#[derive(Args, Clone, Debug)]
#[command(
    about = "Replace a SQLite database with its backup",
    long_about = "Replaces the whole SQLite file with a backup, including any tables of your own. Stop \
                  every process that uses the file first. Nothing is changed unless the backup is a \
                  meshwork store.\n\n\
                  Jobs that finished after the backup would run again, so a store with unfinished \
                  jobs is paused until `meshwork resume --restored`. A backup with an older schema \
                  version is migrated first.",
    after_help = "Examples:\n  \
                  meshwork restore copy.db --db jobs.db"
)]
pub(crate) struct RestoreArgs {
    /// Path of the backup
    pub(crate) backup: PathBuf,

    /// Do not migrate or pause the backup, so that the release that made it can use it
    #[arg(long)]
    pub(crate) for_rollback: bool,

    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

#[derive(Args, Clone, Debug)]
#[command(
    about = "Create or upgrade the database's tables",
    long_about = "Creates the tables, or upgrades them to the schema version of this program. A \
                  node does the same when it starts, unless its setting auto_migrate is off. The \
                  command changes nothing if the tables are up to date, except that it rewrites a \
                  SQLite file that cannot shrink yet, if no node has the file open.\n\n\
                  With --print, it writes the SQL for PostgreSQL to stdout instead, without \
                  connecting. That SQL fits an empty database and every older version. Only the \
                  `schema` parameter of --db matters then.",
    after_help = "Examples:\n  \
                  meshwork migrate --db postgres://owner@db/app\n  \
                  meshwork migrate --print >meshwork.sql"
)]
pub(crate) struct MigrateArgs {
    /// Print the SQL instead of running it (PostgreSQL only)
    #[arg(long)]
    pub(crate) print: bool,

    /// Print SQL that runs inside the transaction of a migration tool, such as sqlx or Diesel
    #[arg(long, requires = "print")]
    pub(crate) in_transaction: bool,

    /// Create the tables beside an application's own, with names that start with meshwork_ (SQLite only)
    #[arg(long, conflicts_with = "print")]
    pub(crate) shared_file: bool,

    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

#[derive(Args, Clone, Debug)]
#[command(
    about = "Explain a logged warning or error, and how to resolve it",
    after_help = "Examples:\n  meshwork runbook lease-lost"
)]
pub(crate) struct RunbookArgs {
    /// Value of the `runbook` field in the log line, or just the part after the # [default: all entries]
    pub(crate) entry: Option<String>,
}

#[derive(Args, Clone, Debug)]
#[command(
    about = "Print a shell completion script",
    after_help = "Examples:\n  source <(meshwork completions bash)"
)]
pub(crate) struct CompletionsArgs {
    /// Shell to generate the script for
    pub(crate) shell: clap_complete::Shell,
}

#[derive(Args, Clone, Debug)]
#[command(
    about = "Write a man page for each command",
    after_help = "Examples:\n  meshwork man ~/.local/share/man/man1"
)]
pub(crate) struct ManArgs {
    /// Directory to write the pages to; created if it does not exist
    #[arg(value_name = "DIR")]
    pub(crate) folder: PathBuf,
}

#[cfg(test)]
mod tests;
