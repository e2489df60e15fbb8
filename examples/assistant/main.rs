//! An assistant for 200 customers on three nodes, which stays within its provider's limits.
//!
//! Run with `cargo run --release --example assistant`. It needs `python3`. An argument sets the number of
//! questions per customer. The example kills a node, overloads the provider and erases a customer. It prints
//! how much of the provider's limit it has used, and exits with 0 only if every question was answered and
//! the database has none in plain text.
//!
//! `service.rs` has the jobs and their limits, and this file has the operations on customers.

#[path = "../process/mod.rs"]
#[expect(dead_code, reason = "other examples wait until the store is idle")]
mod process;
mod provider;
mod service;

use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, Instant};
use std::{env, fs};

use actix_rt::time::{sleep, timeout};
use anyhow::{Context, Result, ensure};
use meshwork::admin::{JobQuery, JobUpdate};
use meshwork::encryption::read_payload_key_file;
use meshwork::periodic::ScheduleName;
use meshwork::prelude::*;
use meshwork::{Schedule, Tenant};

use self::process::{Worker, work_if_worker};
use self::provider::{Call, Provider, TOKENS};
use self::service::{Answer, Words, ask};

const CUSTOMERS: usize = 200;

/// Every question contains this text.
const SECRET: &str = "confidential";

fn main() -> Result<ExitCode> {
    if env::var_os("AS_MESHWORK").is_some() {
        return Ok(meshwork::run_cli());
    }
    actix::System::new().block_on(async {
        work_if_worker(service::register).await?;
        let each = env::args().nth(1).map_or(Ok(5), |it| it.parse());
        let each =
            each.ok().filter(|it| *it > 0).context("give at least 1 question per customer")?;
        let folder = tempfile::tempdir()?;
        timeout(Duration::from_secs(600), run(folder.path(), each)).await??;
        Ok(ExitCode::SUCCESS)
    })
}

/// Runs this program as the `meshwork` binary.
fn meshwork(folder: &Path, arguments: &[&str]) -> Result<Command> {
    let mut command = Command::new(env::current_exe()?);
    // The caller's settings are meant for other nodes.
    for (name, _) in
        env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("MESHWORK_"))
    {
        command.env_remove(name);
    }
    command.env("AS_MESHWORK", "1").env("MESHWORK_STORE", "jobs.db").env("RUST_LOG", "error");
    command.current_dir(folder).args(arguments).stdout(Stdio::null());
    Ok(command)
}

async fn run(folder: &Path, each: usize) -> Result<()> {
    let provider = Provider::start()?;
    fs::write(folder.join("provider"), provider.address.to_string())?;
    ensure!(meshwork(folder, &["keygen", "--out", "payload.key"])?.status()?.success());
    let keys = read_payload_key_file(folder.join("payload.key"))?;
    let store = Store::sqlite(folder.join("jobs.db")).encrypted(keys);
    let web = Mesh::builder("web").bind("127.0.0.1:0").store(store).slots(0);
    let web = web.job_elsewhere::<Answer>().job_elsewhere::<Words>();
    let web = service::with_limits(web).lease_term(Duration::from_secs(3)).start().await?;

    let customers = (0..CUSTOMERS).map(|n| Tenant::new(format!("customer-{n:03}")));
    let customers = customers.collect::<Result<Vec<_>, _>>()?;
    let (premium, leaving) = (&customers[0], &customers[1]);
    web.set_tenant_weight(premium, 3).await?;
    let mut tickets = Vec::new();
    for customer in &customers {
        let digest = Enqueue::new(&Words { text: format!("a {SECRET} digest") });
        web.add_schedule("digest", Schedule::cron("0 6 * * *")?, digest.tenant(customer.as_str()))
            .await?;
        for _ in 0..each {
            let (question, tokens) = (format!("a {SECRET} question"), fastrand::u32(200..=3_000));
            tickets.push(web.enqueue(ask(customer, question, tokens)).await?);
        }
    }
    let urgent = tickets.last().context("there are questions")?.id();
    ensure!(web.update_jobs(vec![urgent], &JobUpdate::new().priority(1)).await?.changed == 1);

    let nodes = ["a", "b", "c"].into_iter().map(|name| Worker::start(name, folder));
    let mut nodes = nodes.collect::<Result<Vec<_>, _>>()?;
    let until_calls = async |count| {
        while provider.state().calls.len() < count {
            sleep(Duration::from_millis(10)).await;
        }
    };
    until_calls(tickets.len() / 2).await;
    nodes.pop();
    println!("killed a node");
    until_calls(tickets.len() * 9 / 10).await;
    // The first calls use the burst.
    report(&provider.state().calls[50..]);
    provider.state().overloaded_until = Some(Instant::now() + Duration::from_secs(2));
    for ticket in &tickets {
        ensure!(web.outcome(ticket).await?.into_result()?.contains(SECRET));
    }
    let refused = provider.state().calls.iter().filter(|it| it.is_refused).count();
    println!("refused after an overload of 2 s: {refused} calls");

    count_words(&web, folder, premium).await?;
    show_runs(&web, premium).await?;
    let erased = web.erase_tenant(leaving).await?;
    println!("erased {leaving}: {} jobs, {} schedule", erased.jobs, erased.schedules);
    ensure!(erased.jobs >= each as u64 && erased.schedules == 1);
    for file in ["jobs.db", "jobs.db-wal"] {
        ensure!(!String::from_utf8_lossy_owned(fs::read(folder.join(file))?).contains(SECRET));
    }
    println!("answered {} questions, and stored none in plain text", tickets.len());
    Ok(())
}

fn report(calls: &[Call]) {
    let [first, rest @ .., last] = calls else { return };
    let admitted = rest.iter().chain([last]).filter(|it| !it.is_refused);
    let tokens: f64 = admitted.map(|it| f64::from(it.tokens)).sum();
    let used = 100.0 * tokens / (last.at - first.at).as_secs_f64() / f64::from(TOKENS);
    let refused = calls.iter().filter(|it| it.is_refused).count();
    println!("used {used:.1} % of the provider's tokens, with {refused} calls refused");
}

/// Runs a customer's schedule now, in a Python worker.
async fn count_words(web: &Mesh, folder: &Path, customer: &Tenant) -> Result<()> {
    fs::write(folder.join("worker.py"), include_str!("../worker.py"))?;
    let mut node = meshwork(folder, &["node", "--id", "python", "--bind", "127.0.0.1:0"])?;
    node.args(["--lease-term", "3s", "--payload-key-file", "payload.key"]);
    let _node = Worker(node.args(["--worker", "words=python3 worker.py"]).spawn()?);
    let job = web.trigger_schedule(ScheduleName::of(customer, "digest")).await?;
    let count = web.outcome(&Ticket::<Words>::of(job)).await?.into_result()?;
    ensure!(count.words == 3);
    Ok(())
}

/// Prints a customer's page of runs.
async fn show_runs(web: &Mesh, customer: &Tenant) -> Result<()> {
    let mut query = JobQuery::default();
    (query.tenant, query.top_level, query.newest_first) = (Some(customer.clone()), true, true);
    for run in web.search(&query, None, 3).await?.jobs {
        println!("{customer}: {} {}", run.handler, run.status);
    }
    Ok(())
}
