//! Measures how the time of a claim grows with each dimension of a backlog, on SQLite and PostgreSQL.
//!
//! Run with `cargo bench --bench claims [-- --json]`. Each claim takes 64 jobs. The stores for the
//! usual size and for ten times that size take turns, and each figure is the median of its claims.

use std::sync::Arc;
use std::time::Instant;

use actix::System;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_bench_support::median::median;
use meshwork_bench_support::report;
use meshwork_bench_support::stores::{Kind, TempStore};
use meshwork_protocol::id::{Generation, JobId, NodeId, Owner};
use meshwork_protocol::job::handlers::HandlerSet;
use meshwork_protocol::job::{Disposition, Due, JobSpec, Terms};
use meshwork_protocol::store::limits::rules::{Limit, LimitTarget};
use meshwork_protocol::store::{
    ClaimDue, Finish, FinishedAttempt, Insert, NewJob, Register, SetLimit,
};
use serde::Serialize;

const CLAIM: usize = 64;
const CLAIMS: usize = 100;
const JOBS: u64 = 10_000;

/// What a backlog has many of.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
enum Dimension {
    Jobs,
    /// Jobs of a handler that the node lacks.
    ForeignJobs,
    Handlers,
    Priorities,
    Tenants,
    /// Limit keys whose limit is not reached.
    LimitKeys,
}

/// Each dimension with its usual size.
const CASES: [(Dimension, u64); 8] = [
    (Dimension::Jobs, JOBS),
    (Dimension::ForeignJobs, JOBS),
    (Dimension::Handlers, 2),
    (Dimension::Priorities, 3),
    (Dimension::Priorities, 300),
    (Dimension::Tenants, 10),
    (Dimension::Tenants, 100),
    (Dimension::LimitKeys, 100),
];

#[derive(Serialize)]
struct Row {
    store: &'static str,
    dimension: Dimension,
    size: u64,
    claim_us: f64,
    tenfold_claim_us: f64,
}

struct Backlog {
    store: StoreHandle,
    owner: Owner,
    _place: TempStore,
}

impl Backlog {
    async fn new(kind: Kind, dimension: Dimension, size: u64) -> Self {
        let mut place = kind.fresh();
        let store = place.handle().await;
        let count = |of| if of == dimension { size } else { 1 };
        let name = |n| format!("h{}", n % count(Dimension::Handlers)).parse().expect("a name");
        let handlers = HandlerSet::new((0..count(Dimension::Handlers)).map(name)).expect("a few");
        let (node, generation) = (NodeId::new("a").expect("a name"), Generation(1));
        let register = Register {
            node: node.clone(),
            at_least: generation,
            gossip: None,
            over: None,
            ended: true,
            process: None,
            slots: 4,
            handlers,
            term: None,
        };
        store.call(register).await.expect("it registers");
        let owner = Owner { node: node.clone(), generation };
        let has_keys = dimension == Dimension::LimitKeys;
        if has_keys {
            let (target, limit) = (LimitTarget::key("*"), Some(Limit::new().concurrency(1_000)));
            store.call(SetLimit { target, limit, is_default: false }).await.expect("a limit");
        }
        let own = count(Dimension::Jobs).max(JOBS);
        let job = |n: u64| {
            let limit = has_keys.then(|| format!("k{}", n % size).into());
            let spec = JobSpec {
                handler: if n < own { name(n) } else { "foreign".parse().expect("a name") },
                priority: (n % count(Dimension::Priorities)) as i16,
                tenant: format!("t{}", n % count(Dimension::Tenants)).parse().expect("a name"),
                terms: Terms { limit, ..Terms::default() },
                id: JobId::new(),
                arguments: "{}".into(),
                key: None,
                due: Due::AtOnce,
                max_attempts: 3,
                pinned: false,
                origin: node.clone(),
                enqueued_ms: 0,
                overrides: Default::default(),
            };
            NewJob { spec: spec.into(), affinity: node.clone(), claim: false, start: false }
        };
        let all = own + count(Dimension::ForeignJobs);
        for first in (0..all).step_by(2_000) {
            let jobs = (first..all.min(first + 2_000)).map(job).collect();
            store.call(Insert { owner: owner.clone(), jobs }).await.expect("it inserts");
        }
        Self { store, owner, _place: place }
    }

    /// Claims and finishes some jobs, and returns the time of the claim in microseconds.
    async fn claim(&self) -> f64 {
        let (owner, except) = (self.owner.clone(), Arc::default());
        let began = Instant::now();
        let claim = ClaimDue { owner, max: CLAIM, start: CLAIM, except };
        let jobs = self.store.call(claim).await.expect("it claims");
        let took = began.elapsed();
        assert_eq!(jobs.len(), CLAIM);
        let disposition = || Disposition::Succeeded("null".into());
        let ended = jobs
            .iter()
            .map(|job| FinishedAttempt { claim: job.claim(), disposition: disposition() });
        self.store.call(Finish::new(ended.collect())).await.expect("it finishes");
        took.as_secs_f64() * 1e6
    }
}

async fn measure(kind: Kind, dimension: Dimension, size: u64) -> Row {
    let usual = Backlog::new(kind, dimension, size).await;
    let tenfold = Backlog::new(kind, dimension, 10 * size).await;
    let mut claims = Vec::new();
    for _ in 0..CLAIMS {
        claims.push([usual.claim().await, tenfold.claim().await]);
    }
    let [claim_us, tenfold_claim_us] = [0, 1].map(|at| median(claims.iter().map(|us| us[at])));
    Row { store: kind.store(), dimension, size, claim_us, tenfold_claim_us }
}

fn main() {
    println!(
        "{:<12}{:<14}{:>8}{:>12}{:>12}{:>8}",
        "store", "many", "size", "µs", "at 10 ×", "ratio"
    );
    let (system, mut rows) = (System::new(), Vec::new());
    for kind in [Kind::SqliteNormal, Kind::Postgres] {
        for (dimension, size) in CASES {
            let row = system.block_on(measure(kind, dimension, size));
            let Row { store, claim_us: usual, tenfold_claim_us: tenfold, .. } = row;
            let (dimension, ratio) = (format!("{dimension:?}"), tenfold / usual);
            println!("{store:<12}{dimension:<14}{size:>8}{usual:>12.0}{tenfold:>12.0}{ratio:>8.2}");
            rows.push(row);
        }
    }
    report::print_json(&rows);
}
