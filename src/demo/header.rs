//! Builds the summary printed before a run: the workload, the settings, and the ways in which the demo
//! differs from a real deployment.

use std::path::Path;

use crate::cli::args::DemoArgs;
use crate::cli::database::Database;
use crate::demo::child::socket_path;
use crate::demo::plan::{self, Stealing};
use crate::demo::regions;
use crate::demo::report::counted;
use crate::demo::tenants::TenantPlan;
use crate::demo::work::DemoWorkload;

/// Returns the summary printed before a run.
pub(crate) fn text(
    args: &DemoArgs,
    work: &DemoWorkload,
    stealing: Stealing,
    folder: &Path,
    db: &Database,
) -> String {
    let nodes = work.names.len();
    let files = work.found.files.len();
    let busy = work.names[..plan::busy_nodes(nodes)].join(" and ");
    let version = env!("CARGO_PKG_VERSION");
    let mut text = format!(
        "meshwork {version}: {} with {} slots each, {} over {} in {}, {} ms of simulated I/O per job\n",
        counted(nodes as u64, "node"),
        plan::SLOTS,
        counted(work.jobs as u64, "job"),
        counted(files as u64, "file"),
        work.root.display(),
        args.work_ms,
    );
    let mut line = |name: &str, words: &str| text.push_str(&format!("  {name:<8}  {words}\n"));
    if nodes <= regions::REGIONS.len() {
        line("regions", &work.names.join(", "));
    } else {
        line("regions", &format!("{}, .. {}", work.names[..5].join(", "), work.names[nodes - 1]));
    }
    if args.no_latency {
        line("latency", "none; all traffic uses loopback");
    } else {
        let round_trip = regions::longest_round_trip(nodes).as_millis();
        line(
            "latency",
            &format!(
                "emulated between regions, round trips of up to {round_trip} ms; none to the database"
            ),
        );
    }
    line(
        "database",
        &format!(
            "{db}{}{}",
            if db.file().is_some() { ", a SQLite file shared by all nodes" } else { "" },
            if args.db.is_some() { "" } else { ", removed at the end" }
        ),
    );
    if nodes > 1 {
        line(
            "work",
            &format!(
                "80% of the jobs are queued locally on {busy}, so idle nodes must steal to get more work"
            ),
        );
    }
    if let Some(TenantPlan { small, large }) = work.tenants {
        let (small, large) = (counted(small as u64, "job"), counted(large as u64, "job"));
        line(
            "tenants",
            &format!(
                "the small tenant runs {small} alone, then another {small} while the large tenant runs {large}"
            ),
        );
    }
    if args.no_steal {
        line("stealing", "off");
    } else if nodes > 1 {
        line(
            "stealing",
            &format!(
                "up to {} jobs per steal, when a node has {} or fewer queued; up to {} requests \
                 per second per peer{}",
                stealing.batch,
                stealing.threshold,
                stealing.rate_limit,
                if args.no_latency { "" } else { "; tuned for this latency" },
            ),
        );
    }
    line("lease", &format!("{} s", plan::lease(nodes, args.shows_kills()).as_secs()));
    if let Some(socket) = socket_path(folder, &work.names[0]) {
        line("inspect", &format!("meshwork status --socket {}", socket.display()));
    }
    text
}

/// Returns the lines that end the summary if the web page is served.
pub(crate) fn page(args: &DemoArgs, url: &str) -> String {
    let lasts = if args.page {
        "available until Ctrl-C"
    } else {
        "available while jobs run; pass --page to keep it open"
    };
    format!("  page      {url}\n            {lasts}\n")
}
