//! The entry point of a worker process: argument parsing, signal handling and shutdown.
//!
//! Arguments are parsed with lexopt instead of clap, because every program that embeds meshwork compiles
//! this module.

use std::ffi::OsString;
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use actix_rt::signal::unix::{SignalKind, signal};
use lexopt::{Arg, ValueExt};
use meshwork_protocol::passes::layout::Layout;
use meshwork_protocol::sort::OrderBy;

use super::{ClosureId, Geometry, PassRegistry, Passes, PassesBuilder, Registered};

const USAGE: &str = "\
usage: PROGRAM DIRECTORY [--workers N] [--name NAME] [CAPACITY...]

Runs the passes submitted to DIRECTORY on N worker threads (default 1). On SIGTERM or SIGINT, each
worker finishes its current pass and the process exits. A second signal makes it exit immediately.
NAME appears in `meshwork passes DIRECTORY`. It defaults to the program name and the process id.

CAPACITY sets the geometry of a new DIRECTORY. If any of these options is given, an existing DIRECTORY
must match all four values. Without them, it is used as it is.

  --max-clients N       clients attached at the same time (default 16)
  --max-workers N       worker threads of all processes, a multiple of 64 (default 64)
  --slots-per-client N  passes in flight for each client, a power of two (default 512)
  --payload-bytes N     size limit of arguments and results, a multiple of 4096 (default 65536)";

const SECOND_SIGNAL: &str = "received a second signal; exiting without waiting for running passes";

/// The command-line arguments of a worker process.
#[derive(Debug, PartialEq, Eq)]
struct WorkerArguments {
    directory: PathBuf,
    workers: usize,
    name: String,
    geometry: Option<Geometry>,
}

enum WorkerCommand {
    Run(WorkerArguments),
    Help,
}

/// Runs a worker process that serves the closures in `registry`. Call this from `main`.
///
/// The command line is `PROGRAM DIRECTORY [--workers N] [--name NAME]`, with one worker thread by
/// default. Besides running passes, the process recovers the unfinished passes of other processes that
/// die.
///
/// The options `--max-clients`, `--max-workers`, `--slots-per-client` and `--payload-bytes` set the
/// directory's [`Geometry`].
///
/// The process is [disposable](PassesBuilder::disposable): if a pass exceeds its deadline, the process
/// kills its subprocesses and itself. Run it under a supervisor that restarts it.
///
/// On SIGTERM or SIGINT, each worker finishes its current pass and the function returns exit code 0. It
/// returns 2 for an invalid command line, and 1 after any other error or a second signal. Errors are
/// printed to stderr.
///
/// # Examples
///
/// ```no_run
/// # use meshwork::passes::PassRegistry;
/// fn main() -> std::process::ExitCode {
///     let registry = PassRegistry::new();
///     registry.register("echo", |call| Ok::<_, String>(call.args.to_vec())).expect("a free name");
///     meshwork::passes::worker_main(registry)
/// }
/// ```
pub fn worker_main(registry: PassRegistry) -> ExitCode {
    let arguments = match parse(std::env::args_os().skip(1)) {
        Ok(WorkerCommand::Run(arguments)) => arguments,
        Ok(WorkerCommand::Help) => {
            print_line(std::io::stdout(), USAGE);
            return ExitCode::SUCCESS;
        }
        Err(error) => {
            print_line(std::io::stderr(), &format!("error: {error}\n\n{USAGE}"));
            return ExitCode::from(2);
        }
    };
    print_line(std::io::stderr(), &startup_message(&arguments, &registry));
    let builder = Passes::builder(arguments.directory)
        .disposable(true)
        .name(arguments.name)
        .workers(arguments.workers)
        .registry(registry);
    // Let the signal handler stop the workers directly. Ctrl-C also ends the subprocesses of
    // closures, so a worker could otherwise claim its next pass long before the message to stop
    // reaches it.
    let builder = PassesBuilder { geometry: arguments.geometry, stops_on_signals: true, ..builder };
    match actix_rt::System::new().block_on(run(builder)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            print_line(std::io::stderr(), &format!("error: {error}"));
            ExitCode::FAILURE
        }
    }
}

async fn run(builder: PassesBuilder) -> Result<(), Box<dyn std::error::Error>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let passes = builder.start_workers().await?;
    let failed = tokio::select! {
        _ = terminate.recv() => None,
        _ = interrupt.recv() => None,
        why = passes.stopped() => Some(why.to_string()),
    };
    tokio::select! {
        // Wait for the running passes, without a time limit.
        _ = passes.shutdown(Duration::MAX) => {}
        // On a second signal, exit without waiting. Other workers retry the running passes.
        _ = terminate.recv() => return Err(SECOND_SIGNAL.into()),
        _ = interrupt.recv() => return Err(SECOND_SIGNAL.into()),
    }
    failed.map_or(Ok(()), |why| Err(why.into()))
}

/// Prints a line, ignoring errors such as a closed pipe.
fn print_line(mut to: impl Write, text: &str) {
    let _ = writeln!(to, "{text}");
}

/// The maximum number of closure names in the startup message.
const NAMES_MAX: usize = 8;

fn startup_message(arguments: &WorkerArguments, registry: &PassRegistry) -> String {
    let WorkerArguments { directory, workers, name, .. } = arguments;
    let name_of = |(id, closure): (ClosureId, Registered)| match &*closure.name {
        "" => id.to_string(),
        name => name.to_owned(),
    };
    let mut closures: Vec<_> = registry.all().into_iter().map(name_of).collect();
    closures.order_by(Ord::cmp);
    let more = closures.len().saturating_sub(NAMES_MAX);
    closures.truncate(NAMES_MAX);
    let closures = match (closures.is_empty(), more) {
        (true, _) => "no closures".to_owned(),
        (_, 0) => closures.join(", "),
        _ => format!("{} and {more} more", closures.join(", ")),
    };
    let threads = if *workers == 1 { "worker" } else { "workers" };
    format!("{name}: {workers} {threads} in {}, serving {closures}", directory.display())
}

fn parse(arguments: impl IntoIterator<Item = OsString>) -> Result<WorkerCommand, lexopt::Error> {
    let mut parser = lexopt::Parser::from_args(arguments);
    let (mut directory, mut workers, mut name) = (None, 1, None);
    let mut geometry: Option<Geometry> = None;
    while let Some(argument) = parser.next()? {
        match argument {
            Arg::Long("help") | Arg::Short('h') => return Ok(WorkerCommand::Help),
            Arg::Long("workers") => {
                let value = parser.value()?;
                workers = value.parse_with(|text| match text.parse() {
                    Ok(threads @ 1..) => Ok(threads),
                    _ => Err("--workers must be an integer of at least 1"),
                })?;
            }
            Arg::Long("name") => name = Some(parser.value()?.string()?),
            Arg::Long("max-clients") => {
                geometry.get_or_insert_default().clients = parser.value()?.parse()?;
            }
            Arg::Long("max-workers") => {
                geometry.get_or_insert_default().workers = parser.value()?.parse()?;
            }
            Arg::Long("slots-per-client") => {
                geometry.get_or_insert_default().slots_per_client = parser.value()?.parse()?;
            }
            Arg::Long("payload-bytes") => {
                geometry.get_or_insert_default().payload_bytes = parser.value()?.parse()?;
            }
            Arg::Value(value) if directory.is_none() => directory = Some(PathBuf::from(value)),
            Arg::Value(value) => {
                return Err(format!(
                    "expected one DIRECTORY, but got a second: {}",
                    value.display()
                )
                .into());
            }
            other => return Err(other.unexpected()),
        }
    }
    let directory = directory.ok_or("missing argument DIRECTORY")?;
    let name = name.unwrap_or_else(|| format!("{}-{}", program(), std::process::id()));
    if let Some(Err(error)) = geometry.map(Layout::new) {
        return Err(format!("invalid capacity: {error}").into());
    }
    Ok(WorkerCommand::Run(WorkerArguments { directory, workers, name, geometry }))
}

/// Returns the name of this program.
fn program() -> String {
    let path = std::env::current_exe().unwrap_or_default();
    path.file_stem().map_or("worker".into(), |name| name.to_string_lossy().into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_arguments(arguments: &[&str]) -> Result<WorkerArguments, String> {
        match parse(arguments.iter().map(OsString::from)).map_err(|error| error.to_string())? {
            WorkerCommand::Run(arguments) => Ok(arguments),
            WorkerCommand::Help => Err("help".into()),
        }
    }

    #[test]
    fn options_are_parsed_in_any_order() {
        let expected = WorkerArguments {
            directory: "/d".into(),
            workers: 4,
            name: "a worker".into(),
            geometry: None,
        };
        assert_eq!(parse_arguments(&["/d", "--workers", "4", "--name", "a worker"]), Ok(expected));
        let of_process = format!("{}-{}", program(), std::process::id());
        let expected = WorkerArguments {
            directory: "/d".into(),
            workers: 1,
            name: of_process,
            geometry: None,
        };
        assert_eq!(parse_arguments(&["/d"]), Ok(expected));
        let expected = WorkerArguments {
            directory: "-d".into(),
            workers: 2,
            name: "w".into(),
            geometry: None,
        };
        assert_eq!(parse_arguments(&["--workers=2", "--name=w", "--", "-d"]), Ok(expected));
    }

    #[test]
    fn startup_message_lists_name_threads_and_closures() {
        let registry = PassRegistry::new();
        let arguments = parse_arguments(&["/d", "--name", "w"]).unwrap();
        assert_eq!(
            startup_message(&arguments, &registry),
            "w: 1 worker in /d, serving no closures"
        );
        registry.register("resize", |call| Ok::<_, String>(call.args.to_vec())).unwrap();
        registry.register("encode", |call| Ok::<_, String>(call.args.to_vec())).unwrap();
        let arguments = parse_arguments(&["/d", "--name", "w", "--workers", "4"]).unwrap();
        assert_eq!(
            startup_message(&arguments, &registry),
            "w: 4 workers in /d, serving encode, resize"
        );
        for name in ["a", "b", "c", "d", "e", "f", "g"] {
            registry.register(name, |call| Ok::<_, String>(call.args.to_vec())).unwrap();
        }
        let many = startup_message(&arguments, &registry);
        assert_eq!(many, "w: 4 workers in /d, serving a, b, c, d, e, encode, f, g and 1 more");
    }

    #[test]
    fn command_line_errors_name_the_problem() {
        let error = |arguments: &[&str]| parse_arguments(arguments).unwrap_err();
        assert_eq!(error(&[]), "missing argument DIRECTORY");
        assert_eq!(error(&["/d", "/e"]), "expected one DIRECTORY, but got a second: /e");
        assert_eq!(error(&["/d", "--workers"]), "missing argument for option '--workers'");
        let none = "cannot parse argument \"0\": --workers must be an integer of at least 1";
        assert_eq!(error(&["/d", "--workers", "0"]), none);
        assert_eq!(error(&["/d", "--threads", "2"]), "invalid option '--threads'");
    }
}
