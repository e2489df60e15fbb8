//! Measures the cost of a claim for a node with many handlers, when the store holds a million jobs
//! that the node cannot run.
//!
//! Run with `cargo bench --bench claims [-- --json]`. Each claim takes one due job from an
//! in-memory SQLite store. Three cases alternate within one run, so compare their ratios: one
//! handler and an otherwise empty store, twenty handlers, and twenty handlers with 1,000,000 queued
//! jobs for a handler that the node lacks.

use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use actix::prelude::*;
use meshwork::JobId;
use meshwork_actors::runtime::fair::StartFair;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_actors::store::sqlite::{SqliteOptions, SqliteStore};
use meshwork_bench_support::median::median;
use meshwork_bench_support::report;
use meshwork_protocol::id::{Generation, HandlerName, NodeId, Owner, Tenant};
use meshwork_protocol::job::handlers::HandlerSet;
use meshwork_protocol::job::{Due, JobSpec};
use meshwork_protocol::store::{ClaimDue, Insert, NewJob, Register};
use serde::Serialize;

/// The number of claims per case and round. Kept small so that all three cases see the same
/// background noise.
const CLAIMS: usize = 200;
const ROUNDS: usize = 90;
const FOREIGN: usize = 1_000_000;

#[derive(Serialize)]
struct Report {
    claim_1_handler_us: f64,
    claim_20_handlers_us: f64,
    claim_20_handlers_1m_foreign_us: f64,
    ratio_20_handlers: f64,
    ratio_foreign: f64,
}

struct Bench {
    store: StoreHandle,
    owner: Owner,
    _folder: tempfile::TempDir,
}

impl Bench {
    async fn new(handlers: usize, foreign: usize) -> Self {
        let memory = Path::new("/dev/shm");
        let memory = if memory.is_dir() { memory } else { &std::env::temp_dir() };
        let folder = tempfile::tempdir_in(memory).expect("a folder");
        let path = folder.path().join("jobs.db");
        let store = SqliteStore::open(&path, &SqliteOptions::default()).expect("a database");
        let arbiter = Arbiter::new();
        let store = SqliteStore::start_fair_in_arbiter(&arbiter.handle(), |_| store).into_addr();
        let store = StoreHandle::of(&store);
        let node = NodeId::new("a").expect("a name");
        let names = (0..handlers).map(|n| name(&format!("h{n}")));
        let register = Register {
            node: node.clone(),
            at_least: Generation(1),
            gossip: None,
            over: None,
            ended: true,
            process: None,
            slots: 4,
            handlers: HandlerSet::new(names).expect("a few handlers"),
            term: None,
        };
        store.call(register).await.expect("it registers");
        let owner = Owner { node, generation: Generation(1) };
        let bench = Self { store, owner, _folder: folder };
        for _ in 0..foreign / 2_000 {
            bench.insert("foreign", 2_000).await;
        }
        bench
    }

    async fn insert(&self, handler: &str, count: usize) {
        let jobs = (0..count).map(|_| NewJob {
            spec: Arc::new(spec(handler)),
            affinity: self.owner.node.clone(),
            claim: false,
            start: false,
        });
        let insert = Insert { owner: self.owner.clone(), jobs: jobs.collect() };
        self.store.call(insert).await.expect("it inserts");
    }

    /// Runs one round, and returns the mean time per claim in microseconds.
    async fn round(&self) -> f64 {
        self.insert("h0", CLAIMS).await;
        let began = Instant::now();
        for _ in 0..CLAIMS {
            let claim =
                ClaimDue { owner: self.owner.clone(), max: 1, start: 0, except: Arc::default() };
            assert_eq!(self.store.call(claim).await.expect("it claims").len(), 1);
        }
        began.elapsed().as_secs_f64() * 1e6 / CLAIMS as f64
    }
}

fn name(text: &str) -> HandlerName {
    HandlerName::new(text).expect("a name")
}

fn spec(handler: &str) -> JobSpec {
    JobSpec {
        id: JobId::new(),
        handler: name(handler),
        arguments: "{}".into(),
        key: None,
        tenant: Tenant::default_tenant(),
        priority: 0,
        due: Due::AtOnce,
        max_attempts: 1,
        pinned: false,
        origin: NodeId::new("a").expect("a name"),
        enqueued_ms: 0,
        overrides: Default::default(),
        terms: Default::default(),
    }
}

fn main() {
    let report = System::new().block_on(measure());
    println!("one claim of one job, over SQLite in memory");
    println!("  1 handler                            {:>8.1} us", report.claim_1_handler_us);
    println!("  20 handlers                          {:>8.1} us", report.claim_20_handlers_us);
    println!(
        "  20 handlers, 1,000,000 foreign jobs  {:>8.1} us, {:.2} of the above, {:.2} of the first",
        report.claim_20_handlers_1m_foreign_us,
        report.ratio_foreign,
        report.ratio_foreign * report.ratio_20_handlers,
    );
    report::print_json(&report);
}

async fn measure() -> Report {
    let one = Bench::new(1, 0).await;
    let twenty = Bench::new(20, 0).await;
    let beside = Bench::new(20, FOREIGN).await;
    let mut rounds = Vec::new();
    for round in 0..ROUNDS {
        // Rotate the cases to avoid order effects.
        let mut us = [0.0; 3];
        for kind in (0..3).map(|turn| (round + turn) % 3) {
            us[kind] = [&one, &twenty, &beside][kind].round().await;
        }
        if round % 10 == 0 {
            eprintln!("round {round}: {us:.1?} us");
        }
        rounds.push(us);
    }
    let of = |kind: usize| median(rounds.iter().map(|us| us[kind]));
    Report {
        claim_1_handler_us: of(0),
        claim_20_handlers_us: of(1),
        claim_20_handlers_1m_foreign_us: of(2),
        ratio_20_handlers: median(rounds.iter().map(|us| us[1] / us[0])),
        ratio_foreign: median(rounds.iter().map(|us| us[2] / us[1])),
    }
}
