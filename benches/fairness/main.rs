//! Measures how long a busy actor, or many busy futures, delay other tasks on the same thread.
//!
//! Run with `cargo bench --bench fairness [-- --json]`. Each variant runs five times in its own
//! process, interleaved with the others, and the median is reported. A *bystander* on the same
//! thread waits for a 10 ms timer and records how late it fires. Two baselines bound the results:
//! `idle` is the bystander alone, and jitter is how late an otherwise idle thread wakes in that
//! process.
//!
//! - *flood*: another thread keeps an actor's mailbox full for two seconds. Each message takes a
//!   microsecond.
//! - *storm*: 2,000 futures each receive a message at the same time. Each takes 50 microseconds.
//! - *tenants*: 32 tenants each run 500 always-busy futures. The bystander is another tenant.
//! - *sockets*: 2,000 connections of one tenant send continuously. The bystander is another
//!   tenant's client, which sends a request every 10 ms.
//!
//! An end-to-end scenario queues 10,000 jobs of 2 ms for one tenant on a node with 4 slots and a
//! SQLite file. Meanwhile, another tenant enqueues one job at a time and awaits each outcome.

mod bystander;
mod flood;
mod jobs;
mod storm;
mod tenants;
mod websockets;

use std::process::Command;

use actix::prelude::*;
use meshwork_bench_support::median::median;
use meshwork_bench_support::report;
use serde::{Deserialize, Serialize};

use self::bystander::Jitter;
use self::jobs::{LOUD, QUIET};
use self::websockets::Server;

const ROUNDS: usize = 5;

/// Each mode's name, and the name of the baseline for its goodput.
const MODES: [(&str, &str); 17] = [
    ("idle", ""),
    (PLAIN, PLAIN),
    ("flood, on its own arbiter", PLAIN),
    ("flood, give_way", PLAIN),
    ("flood, FairContext", PLAIN),
    (TASKS, TASKS),
    ("storm, FuturesUnordered", TASKS),
    ("storm, futures-buffered", TASKS),
    ("storm, budget and self-wake", TASKS),
    ("storm, TenantSet", TASKS),
    ("storm, FairExecutor", TASKS),
    ("tenants, a task each", ""),
    ("tenants, FuturesUnordered", ""),
    ("tenants, TenantSet", ""),
    (TENANTS, ""),
    (SOCKET_TASKS, SOCKET_TASKS),
    (SOCKETS, SOCKET_TASKS),
];
const PLAIN: &str = "flood, plain actix";
const TASKS: &str = "storm, a task each";
const TENANTS: &str = "tenants, FairExecutor";
const SOCKET_TASKS: &str = "sockets, a task each";
const SOCKETS: &str = "sockets, FairExecutor";
const COST: &str = "message cost";
const QUIET_TENANT: &str = "quiet tenant";

/// The measurements of one process. A field that does not apply to the mode is 0.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct Measured {
    jitter_p99_us: f64,
    bystander_p99_us: f64,
    bystander_max_us: f64,
    /// The percentage of the actor's own interval ticks that fired.
    own_ticks: f64,
    polls_per_message: f64,
    messages_per_turn_max: f64,
    messages_per_s: f64,
    /// Jain's fairness index of the time that each tenant received.
    jain: f64,
    /// The largest relative deviation of three tenants from their weighted shares.
    weights_off: f64,
    /// The extra cost per message of a fair actor over a plain one.
    message_cost_ns: f64,
    over_idle_ms: f64,
    quiet_job_p50_ms: f64,
    quiet_job_max_ms: f64,
}

#[derive(Serialize)]
struct Mode {
    mode: &'static str,
    jitter_p99_us: f64,
    bystander_p99_us: f64,
    bystander_max_us: f64,
    own_ticks: f64,
    polls_per_message: f64,
    messages_per_turn_max: f64,
    goodput_ratio: f64,
    jain: f64,
}

#[derive(Serialize)]
struct Report {
    modes: Vec<Mode>,
    weights_off: f64,
    message_cost_ns: f64,
    websocket_p99_over_idle_ms: f64,
    quiet_job_p50_ms: f64,
    quiet_job_max_ms: f64,
}

fn main() {
    if let Ok(mode) = std::env::var("MESHWORK_FAIRNESS_MODE") {
        let jitter = Jitter::start();
        let measured = System::new().block_on(measure(&mode));
        let measured = Measured { jitter_p99_us: jitter.end(), ..measured };
        println!("{}", serde_json::to_string(&measured).expect("numbers"));
        return;
    }
    let names = || MODES.iter().map(|(name, _)| *name).chain([COST, QUIET_TENANT]);
    let mut runs = vec![Vec::new(); names().count()];
    for round in 0..ROUNDS {
        eprintln!("round {round}");
        for (mode, runs) in names().zip(&mut runs) {
            runs.push(in_a_process(mode));
        }
    }
    let of = |mode: &str, field: fn(&Measured) -> f64| {
        let place = names().position(|name| name == mode).expect("a mode");
        median(runs[place].iter().map(field))
    };
    let modes = MODES.iter().map(|(mode, base)| Mode {
        mode,
        jitter_p99_us: of(mode, |m| m.jitter_p99_us),
        bystander_p99_us: of(mode, |m| m.bystander_p99_us),
        bystander_max_us: of(mode, |m| m.bystander_max_us),
        own_ticks: of(mode, |m| m.own_ticks),
        polls_per_message: of(mode, |m| m.polls_per_message),
        messages_per_turn_max: of(mode, |m| m.messages_per_turn_max),
        goodput_ratio: match *base {
            "" => 0.0,
            base => of(mode, |m| m.messages_per_s) / of(base, |m| m.messages_per_s),
        },
        jain: of(mode, |m| m.jain),
    });
    let report = Report {
        modes: modes.collect(),
        weights_off: of(TENANTS, |m| m.weights_off),
        message_cost_ns: of(COST, |m| m.message_cost_ns),
        websocket_p99_over_idle_ms: of(SOCKETS, |m| m.over_idle_ms),
        quiet_job_p50_ms: of(QUIET_TENANT, |m| m.quiet_job_p50_ms),
        quiet_job_max_ms: of(QUIET_TENANT, |m| m.quiet_job_max_ms),
    };
    print(&report);
    report::print_json(&report);
}

fn print(report: &Report) {
    println!("how late a bystander of the same thread is: p99 and worst");
    println!(
        "  {:<28}{:>9}{:>10}{:>9}{:>7}{:>7}{:>10}{:>9}{:>6}",
        "", "p99 us", "max us", "jitter", "ticks", "polls", "a turn", "goodput", "jain"
    );
    let number = |n: f64, digits: usize| match n {
        0.0 => "-".to_owned(),
        n => format!("{n:.digits$}"),
    };
    for mode in &report.modes {
        println!(
            "  {:<28}{:>9.0}{:>10.0}{:>9.0}{:>7}{:>7}{:>10}{:>9}{:>6}",
            mode.mode,
            mode.bystander_p99_us,
            mode.bystander_max_us,
            mode.jitter_p99_us,
            number(mode.own_ticks, 0),
            number(mode.polls_per_message, 2),
            number(mode.messages_per_turn_max, 0),
            number(mode.goodput_ratio, 2),
            number(mode.jain, 2),
        );
    }
    println!("  weights of 1, 2 and 4 are met within {:.0} %", 100.0 * report.weights_off);
    println!("  a message costs a fair actor {:.0} ns more", report.message_cost_ns);
    println!(
        "  beside 2,000 busy connections the p99 of requests is {:.1} ms over that of an idle server",
        report.websocket_p99_over_idle_ms
    );
    println!(
        "  a quiet tenant's job beside {LOUD} of another: {:.1} ms, {:.1} ms at the worst of {QUIET}",
        report.quiet_job_p50_ms, report.quiet_job_max_ms
    );
}

fn in_a_process(mode: &str) -> Measured {
    let program = std::env::current_exe().expect("this program");
    let output = Command::new(program).env("MESHWORK_FAIRNESS_MODE", mode).output();
    let output = output.expect("it runs again");
    serde_json::from_slice(&output.stdout)
        .unwrap_or_else(|e| panic!("{mode}: {e}: {}", String::from_utf8_lossy(&output.stderr)))
}

async fn measure(mode: &str) -> Measured {
    match mode {
        "idle" => flood::idle().await,
        PLAIN => flood::plain().await,
        "flood, on its own arbiter" => flood::elsewhere().await,
        "flood, give_way" => flood::courteous().await,
        "flood, FairContext" => flood::fair().await,
        TASKS => storm::tasks().await,
        "storm, FuturesUnordered" => storm::unordered().await,
        "storm, futures-buffered" => storm::buffered().await,
        "storm, budget and self-wake" => storm::self_wake().await,
        "storm, TenantSet" => storm::set().await,
        "storm, FairExecutor" => storm::executor().await,
        "tenants, a task each" => tenants::tasks().await,
        "tenants, FuturesUnordered" => tenants::unordered().await,
        "tenants, TenantSet" => tenants::sets().await,
        TENANTS => tenants::executor().await,
        SOCKET_TASKS => websockets::measure(Server::Tasks).await,
        SOCKETS => websockets::measure(Server::Executor).await,
        COST => flood::message_cost().await,
        QUIET_TENANT => jobs::quiet_tenant().await,
        other => panic!("no mode is called `{other}`"),
    }
}
