//! Runs a shop on three nodes through deployments and faults, and checks that its books balance and that nothing
//! keeps growing. README.md in this folder describes the run.

mod audit;
mod database;
mod fleet;
mod ledger;
mod levels;
mod node;
mod shop;
mod world;

use std::process::{ExitCode, exit};
use std::str::FromStr;
use std::time::{Duration, Instant, SystemTime};
use std::{env, fs, panic, thread};

use fastrand::Rng;
use meshwork::admin::{JobQuery, JobStatus};
use meshwork::{Client, Tenant};
use meshwork_test_support::{program, wait};

use self::database::Database;
use self::fleet::{Fleet, Hosting};
use self::ledger::Event;
use self::shop::{Account, CUSTOMERS};

fn main() -> ExitCode {
    // A panic in any thread or task ends the run. The nodes and the server then stop, because their stdin closes.
    let report = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        report(panic);
        exit(101);
    }));
    let arguments: Vec<_> = env::args().skip(1).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["sqlite"] => soak(&Database::Sqlite),
        ["postgres"] => soak(&Database::postgres()),
        ["node", setup] => {
            actix::System::new().block_on(node::run(serde_json::from_str(setup).expect("a setup")));
            ExitCode::SUCCESS
        }
        _ => {
            eprintln!("usage: soak sqlite|postgres");
            ExitCode::from(2)
        }
    }
}

fn parameter<T: FromStr + PartialOrd + Default>(name: &str, default: T) -> T {
    let Ok(text) = env::var(name) else { return default };
    let value = text.parse().ok().filter(|value| *value > T::default());
    value.unwrap_or_else(|| panic!("{name} must be a positive number, but is {text:?}"))
}

fn soak(database: &Database) -> ExitCode {
    let length = Duration::from_secs(parameter("MESHWORK_SOAK_S", 3_600));
    let rate = parameter("MESHWORK_SOAK_RATE", 0.25);
    let seed = parameter("MESHWORK_SOAK_SEED", 1);
    let (quarter, mut rng, address) = (length / 4, Rng::with_seed(seed), database.address());
    // This may start a build, so do it before the timed run.
    program::meshwork_path();
    let folder = meshwork_test_support::folder_in_memory().keep();
    env::set_current_dir(&folder).expect("the folder exists");
    ["logs", "failed"].into_iter().try_for_each(fs::create_dir).expect("the folder is writable");
    println!("{length:?} at {rate} orders/s with seed {seed}, in {}", folder.display());

    let hosting = Hosting {
        has_pid_namespaces: parameter("MESHWORK_SOAK_NAMESPACES", 0) > 0,
        connections: parameter("MESHWORK_SOAK_CONNECTIONS", 0),
        has_copy: parameter("MESHWORK_SOAK_COPY", 0) > 0,
    };
    let mut fleet = Fleet::start(database, hosting);
    let system = actix::System::new();
    let client = system.block_on(Client::connect(database::store(&address))).expect("a client");
    let began_ms = ledger::unix_ms(SystemTime::now());
    thread::scope(|scope| {
        let faults = rng.fork();
        let faults = scope.spawn(|| fleet.run(quarter, faults));
        system.block_on(async {
            actix::spawn(world::provider(client.clone()));
            actix::spawn(world::retry(client.clone()));
            tokio::join!(
                world::customers(&client, length, rate, rng),
                world::prune(&address, quarter)
            );
            wait::eventually("the faults end", async || faults.is_finished()).await;
            settle(&client).await;
        });
    });
    fleet.stop();

    let accounts = system.block_on(accounts(&client));
    let entries: Vec<_> = ledger::follow().collect();
    let mut problems = audit::check(&entries, &accounts, length.as_secs());
    let growing = levels::check(&entries, began_ms, quarter);
    if quarter >= levels::WARM_UP {
        problems.extend(growing);
    } else {
        println!("\nThe figures are not judged in a run of less than {:?}.", 4 * levels::WARM_UP);
    }
    if problems.is_empty() {
        fs::remove_dir_all(folder).expect("the folder is writable");
        println!("passed");
        return ExitCode::SUCCESS;
    }
    for problem in problems {
        println!("FAILED: {problem}");
    }
    println!("The seed was {seed}. The ledger and the logs are in {}.", folder.display());
    ExitCode::FAILURE
}

/// Waits until every order is complete and no job is unfinished, and reports the jobs that remain.
async fn settle(client: &Client) {
    let (began, mut ledger, mut entries) = (Instant::now(), ledger::follow(), Vec::new());
    let mut unfinished = JobQuery::default();
    unfinished.statuses = JobStatus::ALL.into_iter().filter(|it| !it.is_final()).collect();
    loop {
        entries.extend(&mut ledger);
        let is_complete = audit::histories(&entries).iter().all(audit::History::has_ended);
        let jobs = world::search(client, &unfinished).await;
        if (is_complete && jobs.is_empty()) || began.elapsed() > wait::LIMIT {
            for job in jobs {
                Event::Problem(format!("a job did not finish: {job:?}")).record();
            }
            return;
        }
        tokio::time::sleep(Duration::from_millis(700)).await;
    }
}

async fn accounts(client: &Client) -> Vec<Account> {
    let mut accounts = Vec::new();
    for customer in 0..CUSTOMERS {
        let account = client.actor_state(&Tenant::default_tenant(), &customer.to_string()).await;
        accounts.push(account.expect("the account is readable").unwrap_or_default());
    }
    accounts
}
