//! Times each feature through each interface that users call, with a small and a large input, on both
//! stores. Each cell is a median in milliseconds, followed by its ratio to the best cell of its row. A cell
//! is blank if the interface does not offer the feature.
//!
//! Run with `cargo bench --bench matrix [-- NAME.. --json]`. The names choose stores (`sqlite`, `postgres`),
//! interfaces (`node`, `client`, `sql`, `http`, `cli`, `test-mesh`), sizes (`small`, `large`) and the
//! features of the table's first column; the default is all of each.
//!
//! Each interface gets a new store with one node, and makes one request at a time. `http` opens a
//! connection per request, and `cli` starts a process.

mod features;
mod fixture;
#[path = "../operations/http.rs"]
mod http;
mod interfaces;
mod table;
mod workload;

use std::process::ExitCode;

use meshwork_bench_support::report;
use meshwork_bench_support::stores::Kind;

use crate::features::{FEATURES, Feature, Size};
use crate::fixture::Fixture;
use crate::interfaces::{Cli, Http, Interface, ROLE_VARIABLE, Rust, Sql};
use crate::table::Cell;

const STORES: [(&str, Kind); 2] = [("sqlite", Kind::Sqlite), ("postgres", Kind::Postgres)];
const SIZES: [(&str, Size); 2] = [("small", Size::Small), ("large", Size::Large)];
const COLUMNS: [(&str, Column); 6] = [
    ("node", Column::Node),
    ("client", Column::Client),
    ("sql", Column::Sql),
    ("http", Column::Http),
    ("cli", Column::Cli),
    ("test-mesh", Column::TestMesh),
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Column {
    Node,
    Client,
    Sql,
    Http,
    Cli,
    TestMesh,
}

/// Returns the choices that are named, or all of them if none is.
fn chosen<T: Copy>(choices: &[(&'static str, T)], names: &[String]) -> Vec<(&'static str, T)> {
    let named = choices.iter().filter(|(choice, _)| names.iter().any(|name| name == choice));
    Some(named.copied().collect::<Vec<_>>()).filter(|it| !it.is_empty()).unwrap_or(choices.to_vec())
}

/// Returns the time of each of `rows` through one interface.
async fn measure(kind: Kind, column: Column, rows: &[(Feature, Size)]) -> Vec<Option<f64>> {
    async fn each(on: &Fixture, via: impl Interface, rows: &[(Feature, Size)]) -> Vec<Option<f64>> {
        let mut times = Vec::new();
        for &(feature, size) in rows {
            times.push(feature.median_ms(size, on, &via).await);
        }
        times
    }

    let on = Fixture::start(kind, column == Column::TestMesh).await;
    let times = match column {
        Column::Node | Column::TestMesh => each(&on, Rust::node(&on.mesh), rows).await,
        Column::Client => each(&on, Rust::client(&on.location).await, rows).await,
        Column::Sql => each(&on, Sql::connect(kind, &on).await, rows).await,
        Column::Http => each(&on, Http::serve(&on.mesh), rows).await,
        Column::Cli => each(&on, Cli::on(&on.location), rows).await,
    };
    on.stop().await;
    times
}

fn main() -> ExitCode {
    if std::env::var_os(ROLE_VARIABLE).is_some() {
        return meshwork::run_cli();
    }
    let names: Vec<_> = std::env::args().skip(1).filter(|it| !it.starts_with('-')).collect();
    let known = [
        &STORES.map(|it| it.0)[..],
        &COLUMNS.map(|it| it.0),
        &SIZES.map(|it| it.0),
        &FEATURES.map(|it| it.0),
    ]
    .concat();
    if let Some(name) = names.iter().find(|name| !known.contains(&name.as_str())) {
        eprintln!("there is no `{name}`; choose from: {}", known.join(", "));
        return ExitCode::FAILURE;
    }
    let (columns, sizes) = (chosen(&COLUMNS, &names), chosen(&SIZES, &names));
    let (mut labels, mut rows) = (Vec::new(), Vec::new());
    for (name, feature) in chosen(&FEATURES, &names) {
        for &(_, size) in &sizes {
            labels.push((name, feature.input(size)));
            rows.push((feature, size));
        }
    }
    let mut all = Vec::new();
    for (store, kind) in chosen(&STORES, &names) {
        let mut cells = Vec::new();
        for &(interface, column) in &columns {
            eprintln!("measuring {interface} on {store}");
            let times = actix::System::new().block_on(measure(kind, column, &rows));
            for ((feature, input), ms) in labels.iter().zip(times) {
                cells.extend(ms.map(|ms| Cell::new(store, feature, input, interface, ms)));
            }
        }
        table::compare(&mut cells);
        table::print(store, &Vec::from_iter(columns.iter().map(|it| it.0)), &labels, &cells);
        all.extend(cells);
    }
    if columns.iter().any(|(_, column)| *column == Column::Cli) {
        println!("\n`meshwork --version` takes {:.2} ms", Cli::start_up_ms());
    }
    report::print_json(&all);
    ExitCode::SUCCESS
}
