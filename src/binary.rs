//! The entry point of the `meshwork` binary, which parses the command line, sets up logging and
//! dispatches to the chosen command.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::FromArgMatches;
use clap::error::{ContextKind, ContextValue};

use crate::cli::args::{Cli, Command, LogFormat};
use crate::cli::output;
use crate::cli::telemetry::Telemetry;
use crate::{cli, demo};

/// Runs the `meshwork` command with this process's arguments, and returns its exit status.
///
/// This is the whole `main` function of the binary. It installs a panic hook and the global `tracing`
/// subscriber, and exits the process after `--help` or an invalid command line.
///
/// # Panics
///
/// Panics if the process already has a global `tracing` subscriber, or if it is called inside an
/// async runtime.
pub fn run_cli() -> ExitCode {
    // The demo starts its nodes with `demo-node`. It is not a clap subcommand, because clap would
    // offer it in suggestions and completions.
    let args: Vec<_> = std::env::args_os().collect();
    if let [_, role, setup] = &args[..]
        && role == "demo-node"
    {
        return logged(LogFormat::Text, false, || demo::child::run(&setup.to_string_lossy()));
    }
    let Cli { command, log_format } = parse(&args).unwrap_or_else(|e| refuse(&without_secrets(e)));
    let command = command.unwrap_or_else(Command::default_demo);
    logged(log_format, matches!(command, Command::Node(_)), || run(command))
}

fn parse(args: &[OsString]) -> Result<Cli, clap::Error> {
    let matches = cli::help::grouped().try_get_matches_from(args).map_err(|error| {
        let command = cli::hints::command_name(args);
        cli::hints::add_tip(error, command.unwrap_or_default())
    })?;
    Cli::from_arg_matches(&matches)
}

/// Prints a clap error or help text, and exits. Clap wraps help to the terminal's width, but errors
/// need wrapping here.
fn refuse(error: &clap::Error) -> ! {
    if !error.use_stderr() {
        error.exit();
    }
    output::err(error.to_string().trim_end());
    output::flush();
    std::process::exit(error.exit_code())
}

fn logged(format: LogFormat, is_node: bool, run: impl FnOnce() -> ExitCode) -> ExitCode {
    std::panic::set_hook(Box::new(output::log_panic));
    let code = match Telemetry::start(format, is_node) {
        Ok(_telemetry) => run(),
        Err(error) => {
            output::err(&format!("error: {error}"));
            ExitCode::from(2)
        }
    };
    output::flush();
    code
}

/// Redacts the offending argument in a clap error if it may be a key, or a database URL with a
/// password.
fn without_secrets(mut error: clap::Error) -> clap::Error {
    for kind in [ContextKind::InvalidValue, ContextKind::InvalidArg, ContextKind::InvalidSubcommand]
    {
        if let Some(ContextValue::String(text)) = error.get(kind)
            && (text.rfind('@').is_some_and(|at| at > 0)
                || text.to_lowercase().contains("password") && text.contains('=')
                || text.contains("://")
                || text.ends_with('='))
        {
            error.insert(kind, ContextValue::String("***".into()));
        }
    }
    error
}

fn run(command: Command) -> ExitCode {
    match command {
        Command::Demo(args) => demo::run(&args),
        Command::Doctor(args) => cli::doctor::run(&args),
        Command::Migrate(args) => cli::migrate::run(&args),
        Command::Restore(args) => cli::restore::run(&args),
        Command::Runbook(args) => cli::manuals::runbook(&args),
        Command::Completions(args) => cli::manuals::completions(&args),
        Command::Man(args) => cli::manuals::man(&args),
        Command::Node(args) => cli::node::run(&args),
        Command::Status(args) => cli::status::run(&args),
        Command::Nodes(args) => cli::jobs::nodes::run_nodes(&args),
        Command::Drain(args) => cli::jobs::nodes::run_drain(&args),
        Command::Keygen(args) => cli::keygen::run(&args),
        Command::Reload(args) => cli::reload::run(&args),
        Command::Enqueue(args) => cli::jobs::enqueue::run(&args),
        Command::Jobs(args) => cli::jobs::list::run(&args),
        Command::Dead(args) => cli::jobs::dead::run(&args),
        Command::Retry(args) => cli::jobs::retry::run(&args),
        Command::Signal(args) => cli::jobs::signal::run_signal(&args),
        Command::Actor(args) => cli::jobs::actor::run_actor(&args),
        Command::Actors(args) => cli::jobs::actors::run_actors(&args),
        Command::Singletons(args) => cli::jobs::singletons::run_singletons(&args),
        Command::Cancel(args) => cli::jobs::change::run_cancel(&args),
        Command::Update(args) => cli::jobs::update::run(&args),
        Command::Prune(args) => cli::jobs::change::run_prune(&args),
        Command::Weights(args) => cli::jobs::weights::run(&args),
        Command::Erase(args) => cli::jobs::erase::run(&args),
        Command::Retention(args) => cli::jobs::retention::run(&args),
        Command::Limits(args) => cli::jobs::limits::run(&args),
        Command::Queues(args) => cli::jobs::queues::run_queues(&args),
        Command::Pause(args) => cli::jobs::queues::run_pause(&args),
        Command::Resume(args) => cli::jobs::queues::run_resume(&args),
        Command::Schedules(args) => cli::schedules::run(&args),
        Command::Sim(args) => cli::sim::run(&args),
        #[cfg(target_os = "linux")]
        Command::Passes(args) => cli::passes::run(&args),
        #[cfg(not(target_os = "linux"))]
        Command::Passes(_) => output::exit_code(
            meshwork_actors::platform::require_passes().map_err(|e| e.to_string()),
        ),
    }
}
