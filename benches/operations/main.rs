//! Measures the dashboard's API on large stores: response times, what viewers cost the mesh, and how
//! much a bulk action delays other jobs.
//!
//! Run with `cargo bench --bench operations [-- sqlite postgres --quick --json]`. Without a name, both
//! stores are measured. `--quick` shrinks the run to a smoke test. A full run needs 10 GB of disk space.

mod bulk;
mod cluster;
mod database;
mod http;
#[path = "../common/median.rs"]
mod median;
mod reads;
#[path = "../common/report.rs"]
mod report;
mod viewers;

use std::process::ExitCode;

use serde::Serialize;

use crate::database::Database;

/// The figures for one size of one store.
#[derive(Serialize)]
struct Figures {
    store: &'static str,
    jobs: u64,
    reads: Vec<reads::Read>,
    bulk: Vec<bulk::Action>,
    viewers: viewers::Cost,
}

/// Measures one store, which grows from each size to the next.
fn measure(mut database: Database, is_quick: bool) -> Vec<Figures> {
    let (sizes, bulk_jobs) =
        if is_quick { (&[50_000][..], 2_000) } else { (&[1_000_000, 10_000_000][..], 100_000) };
    let mut all = Vec::new();
    for &jobs in sizes {
        let store = database.name();
        eprintln!("filling {store} to {jobs} jobs");
        database.fill(jobs, bulk_jobs);
        println!("\n{store}, {jobs} jobs");
        all.push(actix::System::new().block_on(async {
            Figures {
                store,
                jobs,
                reads: reads::run(&database).await,
                bulk: bulk::run(&database, bulk_jobs).await,
                viewers: viewers::run(&database, is_quick).await,
            }
        }));
    }
    all
}

fn main() -> ExitCode {
    let (flags, names): (Vec<_>, Vec<_>) =
        std::env::args().skip(1).partition(|argument| argument.starts_with('-'));
    let stores: [(&str, fn() -> Database); 2] =
        [("sqlite", Database::sqlite), ("postgres", Database::postgres)];
    if let Some(name) = names.iter().find(|name| stores.iter().all(|(known, _)| known != name)) {
        eprintln!("there is no store `{name}`; choose from: sqlite, postgres");
        return ExitCode::FAILURE;
    }
    let is_quick = flags.iter().any(|flag| flag == "--quick");
    let chosen = stores.iter().filter(|(it, _)| names.is_empty() || names.iter().any(|n| n == it));
    let figures: Vec<_> = chosen.flat_map(|(_, create)| measure(create(), is_quick)).collect();
    report::print_json(&figures);
    ExitCode::SUCCESS
}
