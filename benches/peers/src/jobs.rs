//! Compares the end-to-end throughput of job queues on SQLite and PostgreSQL. Each measurement runs
//! in its own process, and the libraries alternate.

mod apalis;
mod flexiq;
mod graphile;

use std::fmt;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};
use clap::{Args, ValueEnum};
use meshwork_bench_instruments::median::median;
use meshwork_test_support::postgres::Server;
use serde::Serialize;

use crate::programs;

/// How to run the comparison.
#[derive(Args)]
pub(crate) struct Options {
    /// Print one JSON object as the last line of stdout, and the table to stderr.
    #[arg(long)]
    json: bool,
    /// How often each side is measured; the median of the rounds counts.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(1..))]
    rounds: u8,
}

/// What is measured in a process of its own.
#[derive(Args)]
pub(crate) struct SideOptions {
    side: Side,
    /// The file, or the address, of an empty database.
    database: String,
    jobs: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Side {
    OursSqlite,
    ApalisSqlite,
    Flexiq,
    OursPostgres,
    ApalisPostgres,
    Graphile,
}

impl Side {
    /// The libraries that run on SQLite, with meshwork first.
    const SQLITE: [Self; 3] = [Self::OursSqlite, Self::ApalisSqlite, Self::Flexiq];
    const POSTGRES: [Self; 3] = [Self::OursPostgres, Self::ApalisPostgres, Self::Graphile];

    fn name(self) -> &'static str {
        match self {
            Self::OursSqlite | Self::OursPostgres => "meshwork",
            Self::ApalisSqlite => "apalis-sqlite 1.0.0",
            Self::Flexiq => "flexiq-core 2.1.0",
            Self::ApalisPostgres => "apalis-postgres 1.0.0",
            Self::Graphile => "graphile_worker 0.14.1",
        }
    }

    /// Describes whether commits survive a power failure.
    fn durability(self) -> &'static str {
        match self {
            Self::OursSqlite => "synchronous=FULL: a commit is on the disk",
            Self::ApalisSqlite => {
                "synchronous=OFF: the database may be broken after a power failure"
            }
            Self::Flexiq => "synchronous=NORMAL: the last commits may be lost in a power failure",
            Self::OursPostgres | Self::ApalisPostgres | Self::Graphile => {
                "synchronous_commit=on: a commit is on the disk"
            }
        }
    }

    /// Returns the number of jobs per measurement, chosen so that each takes a few seconds.
    fn jobs(self) -> usize {
        match self {
            Self::OursSqlite | Self::OursPostgres => 200_000,
            Self::Graphile => 40_000,
            Self::Flexiq | Self::ApalisPostgres => 20_000,
            // apalis-sqlite slows down as the number of jobs grows.
            Self::ApalisSqlite => 4_000,
        }
    }
}

/// Measures all libraries and prints the results.
pub(crate) fn run(options: &Options) -> Result<()> {
    let ours = programs::ours()?;
    let server = Server::start(true);
    let measure = |side: Side| {
        let folder = tempfile::tempdir()?;
        let file = folder.path().join("jobs.db");
        if Side::SQLITE.contains(&side) {
            return measure(side, &ours, &file.display().to_string());
        }
        server.create("bench", None);
        let rate = measure(side, &ours, &server.tcp_url("bench"));
        server.ask("postgres", "DROP DATABASE bench WITH (FORCE)");
        rate
    };
    let mut comparison = Comparison(Vec::new());
    for round in 0..options.rounds {
        for sides in [Side::SQLITE, Side::POSTGRES] {
            for index in 0..sides.len() {
                // A different library goes first in each round.
                let side = sides[(index + usize::from(round)) % sides.len()];
                let rate = measure(side)?;
                eprintln!("round {round}: {}: {rate:.0} jobs/s", side.name());
                comparison.0.push((side, rate));
            }
        }
    }
    if options.json {
        eprint!("{comparison}");
        println!("{}", serde_json::to_string(&Ratios::of(&comparison))?);
    } else {
        print!("{comparison}");
    }
    Ok(())
}

fn measure(side: Side, ours: &Path, database: &str) -> Result<f64> {
    let mut program = match side {
        Side::OursSqlite | Side::OursPostgres => {
            let mut program = Command::new(ours);
            program.arg("jobs");
            program
        }
        _ => {
            let mut program = Command::new(std::env::current_exe()?);
            let side = side.to_possible_value().context("each side has a name")?;
            program.args(["jobs-side", side.get_name()]);
            program
        }
    };
    program.arg(database).arg(side.jobs().to_string()).stderr(Stdio::inherit());
    let output = program.output()?;
    ensure!(output.status.success(), "{side:?} ends with {}", output.status);
    Ok(String::from_utf8(output.stdout)?.trim().parse()?)
}

/// Measures one library, and prints its jobs per second.
pub(crate) fn run_side(options: &SideOptions) -> Result<()> {
    let (database, jobs) = (&*options.database, options.jobs);
    let rate = tokio::runtime::Runtime::new()?.block_on(async {
        match options.side {
            Side::ApalisSqlite => apalis::run_sqlite(Path::new(database), jobs).await,
            Side::ApalisPostgres => apalis::run_postgres(database, jobs).await,
            Side::Graphile => graphile::run(database, jobs).await,
            Side::Flexiq => flexiq::run(Path::new(database), jobs).await,
            Side::OursSqlite | Side::OursPostgres => bail!("it is a program of its own"),
        }
    })?;
    println!("{rate}");
    Ok(())
}

/// The jobs per second of each measurement, in the order taken.
struct Comparison(Vec<(Side, f64)>);

impl Comparison {
    fn rates(&self, side: Side) -> impl Iterator<Item = f64> {
        self.0.iter().filter(move |measured| measured.0 == side).map(|measured| measured.1)
    }

    /// Returns meshwork's throughput relative to `peer`'s, as the median of the per-round ratios.
    fn ratio(&self, ours: Side, peer: Side) -> f64 {
        median(self.rates(ours).zip(self.rates(peer)).map(|(ours, peer)| ours / peer))
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (database, sides) in [("SQLite", Side::SQLITE), ("PostgreSQL", Side::POSTGRES)] {
            writeln!(
                f,
                "{database:<24}{:>10}{:>18}  after a power failure",
                "jobs/s", "ours is faster by"
            )?;
            for side in sides {
                let rate = median(self.rates(side));
                let ratio = match side == sides[0] {
                    true => String::new(),
                    false => format!("{:.1}", self.ratio(sides[0], side)),
                };
                writeln!(f, "{:<24}{rate:>10.0}{ratio:>18}  {}", side.name(), side.durability())?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}

/// meshwork's throughput relative to each library, printed as the last line of stdout.
#[derive(Serialize)]
struct Ratios {
    sqlite: SqliteRatios,
    postgres: PostgresRatios,
}

#[derive(Serialize)]
struct SqliteRatios {
    apalis_ratio: f64,
    flexiq_ratio: f64,
}

#[derive(Serialize)]
struct PostgresRatios {
    apalis_ratio: f64,
    graphile_ratio: f64,
}

impl Ratios {
    fn of(comparison: &Comparison) -> Self {
        let ratio = |ours, peer| (comparison.ratio(ours, peer) * 10.0).round() / 10.0;
        Self {
            sqlite: SqliteRatios {
                apalis_ratio: ratio(Side::OursSqlite, Side::ApalisSqlite),
                flexiq_ratio: ratio(Side::OursSqlite, Side::Flexiq),
            },
            postgres: PostgresRatios {
                apalis_ratio: ratio(Side::OursPostgres, Side::ApalisPostgres),
                graphile_ratio: ratio(Side::OursPostgres, Side::Graphile),
            },
        }
    }
}
