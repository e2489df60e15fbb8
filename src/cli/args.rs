//! The command line: what can be said, and what is wrong with what was said.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand, ValueEnum, value_parser};
use meshwork_protocol::id::NodeId;

use crate::cli::command::RunSpec;
use crate::cli::database::Database;
use crate::cli::http::HttpArgs;
use crate::cli::jobs::args::{
    CancelArgs, DeadArgs, EnqueueArgs, JobsArgs, PauseArgs, PruneArgs, QueuesArgs, ResumeArgs,
    RetryArgs,
};
use crate::cli::settings::SettingFlags;
use crate::cli::sim::args::SimArgs;

/// Jobs of a demo that was given no folder.
pub(crate) const JOBS_DEFAULT: u32 = 4_000;
/// Jobs of a demo of two tenants: 100 of the small one alone, then 100 beside 10,000 of the large one.
pub(crate) const TENANTS_JOBS_DEFAULT: u32 = 10_200;
/// Most jobs of one demo: the parent keeps a row of each in memory.
pub(crate) const JOBS_MAX: u32 = 1_000_000;

/// An actor system that shares work between the nodes of a mesh.
#[derive(Debug, Parser)]
#[command(
    name = "meshwork",
    version,
    about = "Shares work between the nodes of a mesh",
    long_about = "Shares work between the nodes of a mesh.\n\n\
                  Without a command it runs the demo: five nodes, each a process of its own, find \
                  each other, take skewed work, steal it level and finish it, with the database \
                  agreeing to the last row.",
    after_help = "Examples:\n  \
                  meshwork                              the demo, over the files of this folder\n  \
                  meshwork demo --kill us-east-1        the same, with a node killed in mid-run\n  \
                  meshwork node --id a --db jobs.db     one node, until it is interrupted\n  \
                  meshwork status a                     what that node sees and does\n  \
                  meshwork enqueue digest '{\"path\": \"/etc/hosts\"}' --db jobs.db\
                  \n                                        a job for such nodes\n  \
                  meshwork jobs --db jobs.db            the last jobs, and how they stand\n  \
                  meshwork sim --nodes 1000             what a mesh of that size will do
  \
                  meshwork passes /run/app              who works in that directory, and at what",
    infer_subcommands = false
)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Option<Command>,

    /// How the log on stderr is written; RUST_LOG says how much of it
    #[arg(long, global = true, value_enum, value_name = "FORMAT", default_value = "text")]
    pub(crate) log_format: LogFormat,
}

/// How the log is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum LogFormat {
    /// For people.
    Text,
    /// One JSON object a line.
    Json,
}

// A command's texts are at its arguments: a doc comment here would take the place of both.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    Demo(DemoArgs),
    Node(NodeArgs),
    Status(StatusArgs),
    Doctor(DoctorArgs),
    Keygen(KeygenArgs),
    Reload(ReloadArgs),
    Enqueue(EnqueueArgs),
    Jobs(JobsArgs),
    Dead(DeadArgs),
    Retry(RetryArgs),
    Cancel(CancelArgs),
    Prune(PruneArgs),
    Queues(QueuesArgs),
    Pause(PauseArgs),
    Resume(ResumeArgs),
    Sim(SimArgs),
    #[cfg(target_os = "linux")]
    Passes(PassesArgs),
    Runbook(RunbookArgs),
    Completions(CompletionsArgs),
    Man(ManArgs),
}

impl Command {
    /// What is run without a command.
    pub(crate) fn default_demo() -> Self {
        let cli = Cli::parse_from(["meshwork", "demo"]);
        cli.command.expect("a command was given")
    }
}

#[derive(Args, Clone, Debug)]
#[command(
    about = "Run nodes on this machine, give them skewed work, and check what they did",
    long_about = "Runs nodes on this machine, each a process of its own, gives them skewed work, \
                  and checks what they did.\n\n\
                  One `digest` job for each regular file under PATH: the XXH3-64 of its bytes, its \
                  size, its newlines. Links are not followed; `.git` and folders that hold a \
                  CACHEDIR.TAG are skipped. Four of five jobs go to the first two regions; the \
                  others steal. Between regions the network is as slow as the real one; the \
                  database, a file that all nodes share, is not.\n\n\
                  At the end every job must have exactly one outcome, every digest must equal one \
                  that is computed directly, and every row of the database must agree. The exit \
                  status is 0 only when that holds and no job failed, 1 otherwise, 2 when the \
                  command line is wrong, 130 when interrupted.",
    after_help = "Examples:\n  \
                  meshwork demo                               4,000 jobs over the files here\n  \
                  meshwork demo --page                        watch it, and play with it\n  \
                  meshwork demo src --out digests.ndjson      one job a file, one line a job\n  \
                  meshwork demo --no-steal                    how long it takes without stealing\n  \
                  meshwork demo --kill us-east-1@50           SIGKILL a node at half of the work\n  \
                  meshwork demo --tenants                     what a tenant waits beside a flood\n  \
                  meshwork demo --headless --json | jq        for programs"
)]
pub(crate) struct DemoArgs {
    /// Digest the files under this folder, or this one file [default: the current folder]
    pub(crate) path: Option<PathBuf>,

    /// Nodes to start, 1 to 64
    #[arg(long, value_name = "N", default_value_t = 5, allow_negative_numbers = true, value_parser = value_parser!(u8).range(1..=64))]
    pub(crate) nodes: u8,

    /// Jobs to enqueue, cycling through the files [default: 4000 without PATH, one a file with it]
    #[arg(long, value_name = "N", allow_negative_numbers = true, value_parser = value_parser!(u32).range(1..=i64::from(JOBS_MAX)))]
    pub(crate) jobs: Option<u32>,

    /// Milliseconds that each job also waits, standing for the I/O that a real job does
    #[arg(
        long,
        value_name = "MS",
        default_value_t = 20,
        allow_negative_numbers = true,
        value_parser = value_parser!(u32).range(0..=60_000)
    )]
    pub(crate) work_ms: u32,

    /// Turn the emulated latency between regions off
    #[arg(long)]
    pub(crate) no_latency: bool,

    /// Turn stealing off, to see how long it takes without
    #[arg(long)]
    pub(crate) no_steal: bool,

    /// SIGKILL this node when that share of the jobs is done [default share: 25]
    #[arg(long, value_name = "NODE[@PERCENT]", value_parser = parse_kill)]
    pub(crate) kill: Option<Kill>,

    /// Give the jobs to two tenants, one with 100 times as many as the other, and compare what the small
    /// one waits alone and beside the large one [default jobs: 10200]
    #[arg(long, conflicts_with = "kill")]
    pub(crate) tenants: bool,

    /// Keep the database: a file, or a PostgreSQL server as postgres://user@host/database
    #[arg(long, value_name = "FILE|URL")]
    pub(crate) db: Option<Database>,

    /// Write one line of JSON a job: seq, path, xxh3, bytes, lines, node, stolen
    #[arg(long, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,

    /// Keep the mesh and its live page up when the work is done, until Ctrl-C; then verify all
    #[arg(long)]
    pub(crate) page: bool,

    /// Serve no live page
    #[arg(long, conflicts_with_all = ["page", "http"])]
    pub(crate) no_page: bool,

    #[command(flatten)]
    pub(crate) http: HttpArgs,

    /// Write a page with plots of the run, which needs no other file
    #[arg(long, value_name = "FILE.html")]
    pub(crate) report: Option<PathBuf>,

    /// Write those plots into this folder: slots.svg, steals.svg, waits.svg
    #[arg(long, value_name = "DIR")]
    pub(crate) svg: Option<PathBuf>,

    /// No progress bar and no lines while it runs
    #[arg(long)]
    pub(crate) headless: bool,

    /// Print the result as one JSON object on stdout; the rest goes to stderr
    #[arg(long)]
    pub(crate) json: bool,
}

/// The region that `--kill` kills, and when.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Kill {
    pub(crate) node: String,
    pub(crate) percent: u8,
}

fn parse_limit(text: &str) -> Result<Duration, String> {
    let limit = meshwork::parse_duration(text)?;
    if limit.as_millis() > 0 { Ok(limit) } else { Err("it is at least 1ms".into()) }
}

fn parse_kill(text: &str) -> Result<Kill, String> {
    let (node, percent) = match text.rsplit_once('@') {
        None => (text, 25),
        Some((node, percent)) => {
            let share = percent.parse().ok().filter(|p| *p <= 99);
            (node, share.ok_or_else(|| format!("{percent:?} is not a share from 0 to 99"))?)
        }
    };
    if node.is_empty() {
        return Err("it names no node".into());
    }
    Ok(Kill { node: node.into(), percent })
}

#[derive(Args, Clone, Debug)]
#[command(
    about = "Run a node whose jobs are commands, until it is interrupted",
    long_about = "Runs one node until SIGINT or SIGTERM; then it drains and leaves. A second \
                  signal stops it at once. At SIGHUP a node with --config or --key-file reads its keys \
                  again; any other leaves, unless it runs under nohup. It prints who joins the mesh, \
                  is suspected, dies and leaves.\n\n\
                  It runs the kinds of jobs that --run names, each by its command. Without any it has one to try \
                  things with, `digest`: {\"path\": FILE, \"wait_ms\": MS}. Nodes of one mesh share one \
                  database.\n\n\
                  Each setting may stand in a file (`slots = 8`), in the environment \
                  (MESHWORK_SLOTS=8), which counts more, and in a flag (--slots 8), which counts most. \
                  docs/SETTINGS.md has them all.",
    after_help = "Examples:\n  \
                  meshwork node --id a --db jobs.db --run resize=./resize.py\n  \
                  meshwork node --id b --db jobs.db --bind 127.0.0.1:7947 --seed 127.0.0.1:7946\n  \
                  meshwork node --id c --db jobs.db --key-file mesh.key\n  \
                  meshwork node --config node.toml --print-config"
)]
pub(crate) struct NodeArgs {
    /// Run jobs of this kind by this command of /bin/sh; may be repeated [default: the kind `digest` alone]
    ///
    /// It reads the job's arguments from stdin, as one line of JSON. With exit status 0 its stdout is the result: JSON,
    /// or else text, up to 1 MiB. With 65 the job is dead, with any other it is tried again; the end of stderr is the
    /// error. It has JOB_ID, JOB_KIND, JOB_TENANT, JOB_ATTEMPT and JOB_FENCING_TOKEN in its environment, and a process
    /// group of its own, which is killed when the attempt or the node ends.
    #[arg(long, value_name = "KIND=COMMAND")]
    pub(crate) run: Vec<RunSpec>,

    /// Time that such a command has, unless its job says otherwise [default: 15m]
    #[arg(long, value_name = "TIME", requires = "run", allow_hyphen_values = true, value_parser = parse_limit)]
    pub(crate) run_timeout: Option<Duration>,

    /// A file of settings, in TOML; MESHWORK_CONFIG may name it too
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,

    /// Print the settings that the node would start with, as such a file, and exit
    #[arg(long)]
    pub(crate) print_config: bool,

    /// The Unix socket for `meshwork status` [default: NAME.sock in the runtime folder]
    #[arg(long, value_name = "PATH")]
    pub(crate) socket: Option<PathBuf>,

    #[command(flatten)]
    pub(crate) http: HttpArgs,

    /// Show the passes of this directory on the page
    #[arg(long, value_name = "DIR", requires = "http")]
    pub(crate) http_passes: Option<PathBuf>,

    #[command(flatten)]
    pub(crate) settings: SettingFlags,
}

#[derive(Args, Clone, Debug)]
#[command(
    about = "Show the members, the deque and the counters of a running node",
    long_about = "Shows the members, the deque and the counters of a node that runs on this machine, \
                  by itself or within a program, asked by its Unix socket.",
    after_help = "Examples:\n  \
                  meshwork status                    the one node that runs here\n  \
                  meshwork status us-east-1 --json   that node, for programs\n  \
                  meshwork status --watch            then what happens, one JSON object a line"
)]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    pub(crate) node: WhichNode,

    /// Print one JSON object
    #[arg(long)]
    pub(crate) json: bool,

    /// Print what happens on the node, one JSON object a line, until it stops
    #[arg(long, conflicts_with = "json")]
    pub(crate) watch: bool,
}

#[derive(Args, Clone, Debug)]
pub(crate) struct WhichNode {
    /// The node's name [default: the one that runs here]
    #[arg(conflicts_with = "socket")]
    pub(crate) node: Option<NodeId>,

    /// Its Unix socket, if that is not in the runtime folder
    #[arg(long, value_name = "PATH")]
    pub(crate) socket: Option<PathBuf>,
}

#[derive(Args, Clone, Debug)]
#[command(
    about = "Make a key for a mesh",
    long_about = "Makes a key for a mesh: 32 bytes of the operating system's randomness, in base64.\n\n\
                  Nodes that have it encrypt and authenticate all that they send each other, and may bind \
                  any address. docs/SECURITY.md says how a running mesh changes its key.",
    after_help = "Examples:\n  \
                  meshwork keygen --out mesh.key    a new file, for meshwork node --key-file\n  \
                  meshwork keygen >> mesh.key       a second key, to begin a rotation"
)]
pub(crate) struct KeygenArgs {
    /// Write it to this new file, of mode 0600, in place of stdout
    #[arg(long, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
}

#[derive(Args, Clone, Debug)]
#[command(
    about = "Have a running node read its keys again",
    long_about = "Has a node that runs on this machine read its file of settings and its key file again, \
                  as SIGHUP does, and says what came of it.\n\n\
                  The node takes key_file, keys and encryption; other settings that have changed are \
                  named, and need a restart. Where anything is wrong the node runs on as it was, and the \
                  exit status is 1.",
    after_help = "Examples:\n  \
                  meshwork reload      the one node that runs here\n  \
                  meshwork reload a    that node"
)]
pub(crate) struct ReloadArgs {
    #[command(flatten)]
    pub(crate) node: WhichNode,
}

#[cfg(target_os = "linux")]
#[derive(Args, Clone, Debug)]
#[command(
    about = "Show who submits and who runs passes in a directory, and how fast",
    long_about = "Shows the workers and clients of a directory of passes, what is in flight, and how \
                  fast it goes.\n\n\
                  It only looks: it takes no place and no lock, and makes no file. Rates are between \
                  two looks.",
    after_help = "Examples:\n  \
                  meshwork passes /run/app                 who is there, and what they do\n  \
                  meshwork passes /run/app --watch         the same, again and again\n  \
                  meshwork passes /run/app --watch --json  one JSON object a line, for programs"
)]
pub(crate) struct PassesArgs {
    /// The directory that the processes open
    #[arg(value_name = "DIR")]
    pub(crate) directory: PathBuf,

    /// Go on until interrupted
    #[arg(long)]
    pub(crate) watch: bool,

    /// Print one JSON object, on one line
    #[arg(long)]
    pub(crate) json: bool,

    /// Milliseconds between two looks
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
    about = "Check all that a node would use, and say what to do",
    long_about = "Checks all that a node with these settings would use, and says what to do: keys, clock, \
                  the limit of open files, the database and its filesystem, ports, passes; and whether its \
                  seeds, and the nodes of its database, answer and agree in version, keys and settings.\n\n\
                  It makes no database and joins no mesh, and may run beside the node. The exit status is 1 \
                  where it finds an error; warnings leave it 0.",
    after_help = "Examples:\n  \
                  meshwork doctor --config node.toml\n  \
                  meshwork doctor --db jobs.db --bind localhost:0 --passes /run/app"
)]
pub(crate) struct DoctorArgs {
    /// A file of settings, in TOML; MESHWORK_CONFIG may name it too
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,

    /// Check this directory of passes too
    #[cfg(target_os = "linux")]
    #[arg(long, value_name = "DIR")]
    pub(crate) passes: Option<PathBuf>,

    /// Print one JSON object a line: severity, topic, text
    #[arg(long)]
    pub(crate) json: bool,

    #[command(flatten)]
    pub(crate) settings: SettingFlags,
}

#[derive(Args, Clone, Debug)]
#[command(
    about = "Say what a warning of a node means, and what to do",
    after_help = "Examples:\n  meshwork runbook lease-lost"
)]
pub(crate) struct RunbookArgs {
    /// What the log has as `runbook`, or its part after the # [default: all entries]
    pub(crate) entry: Option<String>,
}

#[derive(Args, Clone, Debug)]
#[command(
    about = "Print the script by which a shell completes these commands",
    after_help = "Examples:\n  source <(meshwork completions bash)"
)]
pub(crate) struct CompletionsArgs {
    /// Which shell
    pub(crate) shell: clap_complete::Shell,
}

#[derive(Args, Clone, Debug)]
#[command(
    about = "Write a manual page for each command",
    after_help = "Examples:\n  meshwork man ~/.local/share/man/man1"
)]
pub(crate) struct ManArgs {
    /// The folder for them; it is made
    #[arg(value_name = "DIR")]
    pub(crate) folder: PathBuf,
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    fn demo(args: &[&str]) -> Result<DemoArgs, String> {
        let args = ["meshwork", "demo"].iter().chain(args);
        match Cli::try_parse_from(args).map_err(|e| e.to_string())?.command {
            Some(Command::Demo(args)) => Ok(args),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn examples_fit_a_terminal_of_80_columns() {
        let cli = Cli::command();
        for command in cli.get_subcommands().chain([&cli]) {
            let examples = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            for line in examples.lines() {
                assert!(line.chars().count() <= 80, "{line}");
            }
        }
    }

    #[test]
    fn without_a_command_there_is_none() {
        assert!(Cli::try_parse_from(["meshwork"]).unwrap().command.is_none());
    }

    #[test]
    fn kill_names_a_node_and_a_share() {
        let kill = |node: &str, percent| Kill { node: node.into(), percent };
        assert_eq!(parse_kill("us-east-1"), Ok(kill("us-east-1", 25)));
        assert_eq!(parse_kill("us-east-1@0"), Ok(kill("us-east-1", 0)));
        assert_eq!(parse_kill("a@b@99"), Ok(kill("a@b", 99)));
        assert_eq!(parse_kill("a@100"), Err("\"100\" is not a share from 0 to 99".into()));
        assert_eq!(parse_kill("a@"), Err("\"\" is not a share from 0 to 99".into()));
        assert_eq!(parse_kill("@5"), Err("it names no node".into()));
    }

    #[test]
    fn an_error_names_the_flag() {
        for (args, flag) in [
            (&["--nodes", "0"][..], "'--nodes <N>'"),
            (&["--nodes", "65"], "'--nodes <N>'"),
            (&["--jobs", "0"], "'--jobs <N>'"),
            (&["--jobs", "1000001"], "'--jobs <N>'"),
            (&["--work-ms", "-1"], "'--work-ms <MS>'"),
            (&["--jobs", "-1"], "'--jobs <N>'"),
            (&["--work-ms", "60001"], "'--work-ms <MS>'"),
            (&["--kill", "a@x"], "'--kill <NODE[@PERCENT]>'"),
            (&["--frobnicate"], "'--frobnicate'"),
        ] {
            let error = demo(args).unwrap_err();
            assert!(error.contains(flag), "{args:?}: {error}");
        }
        assert_eq!(demo(&[]).unwrap().nodes, 5);
    }
}
