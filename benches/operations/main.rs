//! Measures the dashboard's API on large stores: response times, what viewers cost the mesh, and how
//! much a bulk action delays other jobs.
//!
//! Run with `cargo bench --bench operations [-- NAME.. --quick --json]`. The names choose stores
//! (`sqlite`, `postgres`), sizes (`1m`, `20m`) and parts (`reads`, `runs`, `bulk`, `viewers`, `pages`); the
//! default is all of each. `runs` is a tenant's page of jobs. `pages` has a store of its own, with 1,000,000
//! actors and as many waiting flows.
//!
//! `--quick` shrinks the run to a smoke test. A full run needs 15 GB of disk space.

mod bulk;
mod cluster;
mod copies;
mod database;
mod http;
mod pages;
mod reads;
mod viewers;

use std::process::ExitCode;

use meshwork_bench_support::report;
use serde::Serialize;

use crate::database::Database;

type Create = fn() -> Database;

const STORES: [(&str, Create); 2] =
    [("sqlite", Database::sqlite), ("postgres", Database::postgres)];
const SIZES: [(&str, u64); 2] = [("1m", 1_000_000), ("20m", 20_000_000)];
const PARTS: [(&str, ()); 5] =
    [("reads", ()), ("runs", ()), ("bulk", ()), ("viewers", ()), ("pages", ())];

/// The figures for one size of one store.
#[derive(Default, Serialize)]
struct Figures {
    store: &'static str,
    jobs: u64,
    reads: Vec<reads::Read>,
    runs: Vec<reads::Read>,
    bulk: Vec<bulk::Action>,
    viewers: Option<viewers::Cost>,
    pages: Vec<reads::Read>,
}

/// Returns the choices that are named, or all of them if none is.
fn chosen<T: Copy>(choices: &[(&'static str, T)], names: &[String]) -> Vec<(&'static str, T)> {
    let named = choices.iter().filter(|(choice, _)| names.iter().any(|name| name == choice));
    Some(named.copied().collect::<Vec<_>>()).filter(|it| !it.is_empty()).unwrap_or(choices.to_vec())
}

/// Measures one store, which grows from each size to the next.
fn measure(
    mut database: Database,
    names: &[String],
    parts: &[&str],
    is_quick: bool,
) -> Vec<Figures> {
    let shrink = if is_quick { 100 } else { 1 };
    let (store, bulk_jobs, mut all) = (database.name(), 100_000 / shrink, Vec::new());
    for jobs in chosen(&SIZES, names).into_iter().map(|(_, jobs)| jobs / shrink) {
        eprintln!("filling {store} to {jobs} jobs");
        database.fill(jobs, bulk_jobs);
        println!("\n{store}, {jobs} jobs");
        let mut figures = Figures { store, jobs, ..Figures::default() };
        actix::System::new().block_on(async {
            for &part in parts {
                match part {
                    "reads" => figures.reads = reads::run(&database).await,
                    "runs" => figures.runs = reads::run_tenant_pages(&database).await,
                    "bulk" => figures.bulk = bulk::run(&database, bulk_jobs).await,
                    _ => figures.viewers = Some(viewers::run(&database, is_quick).await),
                }
            }
        });
        all.push(figures);
    }
    all
}

fn measure_pages(database: &Database, is_quick: bool) -> Figures {
    let (store, jobs) = (database.name(), if is_quick { 10_000 } else { 1_000_000 });
    println!("\n{store}, {jobs} actors and {jobs} waiting flows");
    let pages = actix::System::new().block_on(pages::run(database, jobs));
    Figures { store, jobs, pages, ..Figures::default() }
}

fn main() -> ExitCode {
    let (flags, names): (Vec<_>, Vec<_>) =
        std::env::args().skip(1).partition(|argument| argument.starts_with('-'));
    let known = [&STORES.map(|it| it.0)[..], &SIZES.map(|it| it.0), &PARTS.map(|it| it.0)].concat();
    if let Some(name) = names.iter().find(|name| !known.contains(&name.as_str())) {
        eprintln!("there is no `{name}`; choose from: {}", known.join(", "));
        return ExitCode::FAILURE;
    }
    let is_quick = flags.iter().any(|flag| flag == "--quick");
    let (pages, parts): (Vec<_>, Vec<_>) =
        chosen(&PARTS, &names).into_iter().map(|it| it.0).partition(|it| *it == "pages");
    let mut figures = Vec::new();
    for (_, create) in chosen(&STORES, &names) {
        if !parts.is_empty() {
            figures.extend(measure(create(), &names, &parts, is_quick));
        }
        if !pages.is_empty() {
            figures.push(measure_pages(&create(), is_quick));
        }
    }
    report::print_json(&figures);
    ExitCode::SUCCESS
}
