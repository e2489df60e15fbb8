//! Crashes the primary and promotes its standby under load, again and again, with default leases.
//!
//! With a synchronous standby, every acknowledged job succeeds. An asynchronous standby is stopped
//! shortly before the crash, so that it really misses commits. In both cases:
//!
//! - New jobs succeed within five seconds of each promotion.
//! - No job is left unfinished.
//! - No two runs of a job have the same fencing token.
//! - A job that succeeded has incremented its counter exactly once.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use meshwork::JobId;
use meshwork::prelude::*;
use meshwork_test_support::postgres::{PoolMode, Pooler, Server};
use meshwork_test_support::wait::{eventually, until};
use meshwork_test_support::{folder_in_memory, sized};

use super::database::COUNTS;
use super::ledger::Runs;
use super::node::{Setup, Work};
use super::{MISCOUNTED, Node};

/// The number of polls within which jobs must resume, which makes five seconds. Counting polls
/// instead of time extends the limit on a busy machine.
const RESUME_POLLS: usize = 50;
const POLL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Replication {
    Synchronous,
    Asynchronous,
}

struct Cluster {
    primary: Server,
    standby: Server,
    pooler: Option<Pooler>,
    replication: Replication,
}

impl Cluster {
    fn url(&self) -> String {
        let ports = [&self.primary, &self.standby].map(Server::port);
        let both =
            format!("postgres://postgres@127.0.0.1:{},127.0.0.1:{}/postgres", ports[0], ports[1]);
        self.pooler.as_ref().map_or(both, |pooler| pooler.url("postgres"))
    }

    /// Fails over once, and returns how long it took until a new job had succeeded.
    fn fail_over(&mut self) -> Duration {
        let is_synchronous = self.replication == Replication::Synchronous;
        self.primary.wait_for(is_synchronous.then_some(&self.standby));
        self.primary.await_replay(&self.standby);
        if !is_synchronous {
            self.standby.stop(false);
        }
        thread::sleep(3 * POLL);
        self.primary.stop(true);
        if !is_synchronous {
            self.standby.restart();
        }
        self.standby.promote();
        let (began, now) = (Instant::now(), self.standby.ask("postgres", "SELECT now()"));
        std::mem::swap(&mut self.primary, &mut self.standby);
        if let Some(pooler) = &self.pooler {
            pooler.point_at(&self.primary);
        }
        let succeeded = format!(
            "SELECT count(*) FROM meshwork.job WHERE state = 'succeeded' AND enqueued_at > '{now}'"
        );
        let has_resumed = (0..RESUME_POLLS).any(|_| {
            thread::sleep(POLL);
            self.primary.ask("postgres", &succeeded) != "0"
        });
        assert!(has_resumed, "no new job has succeeded {:?} after the promotion", began.elapsed());
        began.elapsed()
    }
}

pub(super) fn promote_under_load(replication: Replication, pool_mode: Option<PoolMode>) {
    let primary = Server::start(true);
    primary.ask("postgres", COUNTS);
    // PgBouncer's default is to wait 15 s after a failed login.
    let pooler = pool_mode.map(|mode| Pooler::start_with(&primary, mode, "server_login_retry = 1"));
    let cluster = Cluster { standby: primary.standby(), primary, pooler, replication };
    actix::System::new().block_on(run(cluster));
}

async fn run(mut cluster: Cluster) {
    let (folder, url) = (folder_in_memory(), cluster.url());
    let ledger = folder.path().join("ledger");
    let setup = |name: String, seeds: Vec<String>| Setup {
        name,
        seeds,
        slots: 4,
        database: url.clone(),
        ledger: ledger.clone(),
        is_hurried: false,
    };
    let front = setup("front".into(), vec![]).builder().slots(0).start().await.unwrap();
    let seeds = vec![front.gossip_addr().to_string()];
    let mut nodes = [0, 1, 2].map(|n| Node::start(&setup(format!("n{n}"), seeds.clone())));
    let is_over = Arc::new(AtomicBool::new(false));
    let callers = (0..4).map(|_| enqueue(front.clone(), is_over.clone()));
    let callers = actix_rt::spawn(join_all(callers));
    let promotions = actix_rt::task::spawn_blocking(move || {
        let ask = |cluster: &Cluster, sql| cluster.primary.ask("postgres", sql);
        let registered = "SELECT count(*) FROM meshwork.nodes WHERE NOT reaped";
        until("all nodes have registered", || ask(&cluster, registered) == "4");
        let mut slowest = cluster.fail_over();
        for _ in 1..sized(2, 5) {
            cluster.standby.follow(&cluster.primary);
            slowest = slowest.max(cluster.fail_over());
        }
        (cluster, slowest)
    });
    let (cluster, slowest) = promotions.await.unwrap();
    is_over.store(true, Ordering::Relaxed);
    let accepted = callers.await.unwrap().concat();

    let ask = |sql: &str| cluster.primary.ask("postgres", sql);
    let open = "SELECT count(*) FROM meshwork.job WHERE state <> 'succeeded'";
    eventually("all jobs succeed", async || ask(open) == "0").await;
    for node in &mut nodes {
        assert_eq!(node.child.try_wait().unwrap(), None, "a node has stopped");
    }
    drop(nodes);
    front.shutdown(Duration::ZERO).await;

    let stored = ask("SELECT id FROM meshwork.job");
    let stored: HashSet<&str> = stored.lines().collect();
    let lost = accepted.iter().filter(|job| !stored.contains(&*job.to_string())).count();
    let runs = Runs::read(&ledger);
    for job in &accepted {
        let tokens: HashSet<u64> = runs.of(*job).iter().map(|run| run.claim.token).collect();
        assert_eq!(tokens.len(), runs.of(*job).len(), "{job}: {:?}", runs.of(*job));
    }
    assert_eq!(ask(MISCOUNTED), "0");
    let has_noticed = ask("SELECT rewound > 0 FROM meshwork.store") == "t";
    let is_lossy = cluster.replication == Replication::Asynchronous;
    assert_eq!((lost > 0, has_noticed), (is_lossy, is_lossy), "{lost} acknowledged jobs are lost");
    println!(
        "{:?}: accepted {}, lost {lost}; {} runs; work resumed within {slowest:.1?}",
        cluster.replication,
        accepted.len(),
        runs.count()
    );
}

/// Enqueues jobs at a steady rate, and returns those that were acknowledged.
async fn enqueue(front: Mesh, is_over: Arc<AtomicBool>) -> Vec<JobId> {
    let mut accepted = Vec::new();
    while !is_over.load(Ordering::Relaxed) {
        // A failover may fail the handler's transaction, which costs an attempt.
        let job = Enqueue::new(&Work { steps: 3 }).max_attempts(100).backoff(POLL, POLL);
        match front.enqueue(job).await {
            Ok(ticket) => accepted.push(ticket.id()),
            Err(error) => assert!(error.is_retryable(), "{error}"),
        }
        actix_rt::time::sleep(Duration::from_millis(30)).await;
    }
    accepted
}
