//! Implements the demo: starts local nodes, gives them an unbalanced load, and verifies the results.
//!
//! The parent process starts each node as a child process and controls it over pipes.

pub(crate) mod child;
mod files;
mod fleet;
mod header;
mod ledger;
mod page;
mod plan;
mod plots;
mod regions;
mod report;
mod run;
mod screen;
mod tenants;
mod verify;
mod work;

use std::io::BufWriter;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use actix_rt::System;
use meshwork_actors::platform::files::private_folder_permissions;

use crate::cli::args::DemoArgs;
use crate::cli::database::{AutoMigrate, Database};
use crate::cli::digest::{Digest, FilePath};
use crate::cli::signals::{self, ShutdownSignals};
use crate::demo::child::{Setup, socket_path};
use crate::demo::fleet::Fleet;
use crate::demo::ledger::RunLedger;
use crate::demo::page::Page;
use crate::demo::plan::Stealing;
use crate::demo::report::{Conditions, DemoReport, counted, write_rows};
use crate::demo::run::{DemoRun, KillAt, RunError, RunParts};
use crate::demo::screen::{Screen, ScreenOptions};
use crate::demo::verify::{ReferenceDigests, Verification, verify};
use crate::demo::work::DemoWorkload;
use crate::web::{self, Dashboard};
use crate::{JobId, NodeId};

/// The exit status if the output pipe is closed. It matches termination by SIGPIPE.
const OUTPUT_CLOSED: u8 = 128 + 13;

/// Runs the demo.
pub(crate) fn run(args: &DemoArgs) -> ExitCode {
    let screen = Screen::new(ScreenOptions { headless: args.headless, json: args.json });
    let work = match DemoWorkload::find(args) {
        Ok(work) => work,
        Err(error) => {
            screen.problem(&format!("error: {error}"));
            return ExitCode::FAILURE;
        }
    };
    match System::new().block_on(run_demo(args, screen, work)) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(RunError::Interrupted(signal)) => ExitCode::from(signals::exit_status(signal)),
        Err(RunError::OutputClosed) => ExitCode::from(OUTPUT_CLOSED),
        Err(RunError::Failed(error)) => {
            let options = ScreenOptions { headless: args.headless, json: args.json };
            Screen::new(options).problem(&format!("error: {error}"));
            ExitCode::FAILURE
        }
    }
}

/// Sets up and executes a run, and returns whether it succeeded. Always stops the nodes and removes
/// the temporary folder.
async fn run_demo(
    args: &DemoArgs,
    screen: Screen,
    mut work: DemoWorkload,
) -> Result<bool, RunError> {
    let failed = |what: &str, e: &dyn std::fmt::Display| RunError::Failed(format!("{what}: {e}"));
    let signals =
        ShutdownSignals::new().map_err(|e| failed("failed to install signal handlers", &e))?;
    let http = (!args.no_page).then(|| args.http.bind()).transpose().map_err(RunError::Failed)?;
    let mut folder = tempfile::Builder::new();
    if let Some(private) = private_folder_permissions() {
        folder.permissions(private);
    }
    let folder = folder.prefix("meshwork-").tempdir();
    let folder = folder.map_err(|e| failed("failed to create a temporary directory", &e))?;
    let db = args.db.clone().unwrap_or_else(|| Database::Sqlite(folder.path().join("jobs.db")));
    let db = db.absolute().map_err(|e| failed("--db", &e))?;
    let client = db.open(AutoMigrate::Yes).await.map_err(RunError::Failed)?;
    let store = client.store().clone();

    let stealing = Stealing::on(!args.no_latency, work.names.len(), args.work_ms);
    screen.text(&header::text(args, &work, stealing, folder.path(), &db))?;
    let (page, pressed) = Page::new(store.clone());
    let page = Arc::new(page);
    let serving = http.map(|(access, listener)| {
        web::serve(&Dashboard::of_source(page.clone(), access)?, listener)
    });
    let serving = serving.transpose().map_err(|e| failed("--http", &e))?;
    if let Some(serving) = &serving {
        screen.text(&header::page(args, &serving.url()))?;
    }
    for folder in &work.found.unreadable {
        screen.problem(&format!("  skipped unreadable directory {folder}"));
    }
    let files = std::mem::take(&mut work.found.files);
    let (sender, direct) = tokio::sync::oneshot::channel();
    let file_list = files.clone();
    // The thread is detached, so that an interrupted run does not wait for it.
    std::thread::Builder::new()
        .name("digests".into())
        .spawn(move || sender.send(ReferenceDigests::compute(file_list)))
        .map_err(|e| failed("failed to start a thread", &e))?;

    let ids: Vec<JobId> = (0..work.jobs).map(|_| JobId::new()).collect();
    let nodes = work.names.iter().map(NodeId::new).collect::<Result<Vec<_>, _>>();
    let nodes = nodes.map_err(|e| failed("invalid node name", &e))?;
    let setups = setups(args, &nodes, work.jobs, stealing, folder.path(), &db);
    let program =
        std::env::current_exe().map_err(|e| failed("failed to locate the meshwork binary", &e))?;
    let fleet = Fleet::new(program, setups);
    let wait_ms = args.work_ms;
    let mut run = DemoRun::new(RunParts {
        names: work.names.clone(),
        fleet,
        screen,
        signals,
        store,
        ledger: RunLedger::new(&nodes, ids),
        job: Box::new(move |seq| Digest {
            path: FilePath(files[seq % files.len()].clone()),
            wait_ms,
        }),
        batches: plan::batches(work.jobs, nodes.len(), |seq| {
            work.tenants.map_or(0, |tenants| tenants.after(seq))
        }),
        tenants: work.tenants,
        kill: work.kill.zip(args.kill.as_ref()).map(|(node, kill)| KillAt {
            node,
            done: (work.jobs * usize::from(kill.percent)).div_ceil(100),
        }),
        work: Duration::from_millis(u64::from(args.work_ms)),
        stealing: !args.no_steal,
        latency: !args.no_latency,
        page: serving.is_some().then_some(page),
        actions: pressed,
        lingers: args.page,
    });
    let ended = run_and_verify(args, &work, &mut run, direct).await;
    drop(serving);
    run.end().await;
    ended
}

async fn run_and_verify(
    args: &DemoArgs,
    work: &DemoWorkload,
    run: &mut DemoRun,
    direct: tokio::sync::oneshot::Receiver<ReferenceDigests>,
) -> Result<bool, RunError> {
    let converged_ms = run.form_mesh().await?;
    let all = work.names.len();
    run.screen().live(&format!("all {all} nodes see each other after {converged_ms:.0} ms"))?;
    let direct = run.wait_for(direct).await?;
    // A stalled run also gets a report, which counts its lost jobs.
    let stuck = match run.do_work().await {
        Ok(()) => None,
        Err(RunError::Failed(error)) => Some(error),
        Err(stop) => return Err(stop),
    };
    run.end_nodes().await;
    let rows = run.rows().await?;
    let mut findings = verify(run.ledger(), &rows, &direct);
    if let Some(error) = stuck {
        findings.fail(error);
    }
    let conditions = Conditions {
        names: work.names.clone(),
        slots: plan::SLOTS as u64,
        work_ms: u64::from(args.work_ms),
        latency: !args.no_latency,
        stealing: !args.no_steal,
        killed: run.killed(),
        converged_ms: Some(converged_ms),
        tenants: work.tenants,
    };
    let report = DemoReport::new(&conditions, run.ledger(), &findings);
    let mut out = Ok(());
    if let Some(file) = &work.out {
        // Truncation fails on a pipe, which is harmless.
        let _ = file.set_len(0);
        out = write_rows(&mut BufWriter::new(file), &work.names, run.ledger(), &direct);
    }
    if let (Err(e), Some(path)) = (&out, &args.out) {
        run.screen().problem(&format!("error: --out: {}: {e}", path.display()));
    }
    let pictures = plots::write(args, &report, run.ledger());
    if let Err(error) = &pictures {
        run.screen().problem(&format!("error: {error}"));
    }
    print_report(run.screen(), &report, &findings)?;
    if args.json {
        let json = serde_json::to_string(&report).expect("a report is JSON");
        run.screen().result(&json)?;
    }
    Ok(report.is_success() && out.is_ok() && pictures.is_ok())
}

/// The maximum number of distinct errors that are printed.
const FAILURES_SHOWN: usize = 20;

fn print_report(
    screen: &Screen,
    report: &DemoReport,
    findings: &Verification,
) -> Result<(), RunError> {
    screen.text(&format!("\n{}", report.text()))?;
    let mut text = String::new();
    for (reason, jobs) in findings.failures.iter().take(FAILURES_SHOWN) {
        text.push_str(&format!("failed, {}: {reason}\n", counted(*jobs as u64, "job")));
    }
    if let more @ 1.. = findings.failures.len().saturating_sub(FAILURES_SHOWN) {
        text.push_str(&format!("and {more} other errors\n"));
    }
    if report.looked_up > 0 {
        text.push_str(&format!(
            "{} outcomes were read from the database because no node reported them, as happens after a kill\n",
            report.looked_up
        ));
    }
    for path in &findings.changed {
        text.push_str(&format!("file changed during the run: {}\n", path.display()));
    }
    if report.verified {
        text.push_str(
            "verified: each job has one outcome, each digest matches one computed directly, and the \
                 database agrees\n",
        );
    }
    screen.text(&text)?;
    if !report.verified {
        screen.problem(&format!(
            "NOT verified, {}:",
            counted(findings.problem_count as u64, "problem")
        ));
        for problem in &findings.problems {
            screen.problem(&format!("  {problem}"));
        }
    }
    Ok(())
}

fn setups(
    args: &DemoArgs,
    nodes: &[NodeId],
    jobs: usize,
    stealing: Stealing,
    folder: &Path,
    db: &Database,
) -> Vec<Setup> {
    // The mesh name is fixed, because a reused database belongs to one mesh. Concurrent demos stay
    // separate because they use different databases.
    let mesh = "demo".to_owned();
    // Size the deque to hold the extra jobs that the web page's burst button adds, so that other
    // nodes can steal them.
    let bursts = if args.page { 8 * plan::BURST_JOBS_MAX } else { 0 };
    let setup = |(index, id): (usize, &NodeId)| Setup {
        id: id.clone(),
        mesh: mesh.clone(),
        db: db.clone(),
        socket: socket_path(folder, id.as_str()),
        slots: plan::SLOTS,
        buffer: plan::buffer(index, nodes.len(), jobs, stealing).max(bursts),
        steal_threshold: stealing.threshold,
        max_steal_batch: stealing.batch,
        steal_rate_limit: stealing.rate_limit,
        lease_ms: plan::lease(nodes.len(), args.shows_kills()).as_millis() as u64,
        protocol_period_ms: 500,
        latency: !(args.no_latency && args.no_page),
    };
    nodes.iter().enumerate().map(setup).collect()
}
