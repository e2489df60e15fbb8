//! Measures how a backlog affects claim time, node memory and the start latency of an urgent job.
//!
//! All measurements share one store. Half of its jobs have the same priority. The other half have
//! random priorities and are in a separate queue. One queue is paused while claims from the other
//! are measured.

use std::sync::Arc;
use std::time::Instant;

use actix::System;
use meshwork::JobId;
use meshwork::jobs::QueueName;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_bench_support::median::median;
use meshwork_bench_support::stores::Kind;
use meshwork_protocol::id::{Generation, HandlerName, NodeId, Owner, Tenant};
use meshwork_protocol::job::handlers::HandlerSet;
use meshwork_protocol::job::{Due, JobSpec, Terms};
use meshwork_protocol::store::{ClaimDue, Insert, NewJob, Register, SetPaused};

use crate::throughput::Nothing;
use crate::{latency, memory};

/// The backlog sizes at which measurements are taken.
const SIZES: [usize; 2] = [10_000, 1_000_000];
const CLAIMS: usize = 64;
/// The number of jobs per queue in one insert.
const INSERTS: usize = 1_000;
/// Random priorities are below this.
const PRIORITIES: i16 = 100;

/// The results. Except in `urgent_us`, each pair holds the values for backlogs of 10,000 and
/// 1,000,000 jobs.
#[derive(Default)]
pub(crate) struct Backlog {
    /// The time to claim 64 jobs of equal priority, in microseconds.
    pub(crate) claim_us: [f64; 2],
    /// The time to claim 64 jobs with random priorities, in microseconds.
    pub(crate) random_claim_us: [f64; 2],
    /// The memory use of a node that processes the backlog, in megabytes.
    pub(crate) node_mb: [f64; 2],
    /// The median and p99 start latency of an urgent job behind the full backlog, in microseconds.
    pub(crate) urgent_us: [f64; 2],
}

/// A fake node that sends requests to the store directly.
struct FakeNode {
    store: StoreHandle,
    owner: Owner,
    handler: HandlerName,
    arguments: Arc<str>,
    random: QueueName,
}

pub(crate) fn measure(kind: Kind) -> Backlog {
    System::new().block_on(async {
        let mut fresh = kind.fresh();
        let asker = FakeNode::new(fresh.handle().await).await;
        let (mut backlog, mut inserted) = (Backlog::default(), 0);
        for (at, jobs) in SIZES.into_iter().enumerate() {
            while inserted < jobs {
                asker.insert().await;
                inserted += 2 * INSERTS;
            }
            backlog.claim_us[at] = asker.claim_without(&asker.random).await;
            backlog.random_claim_us[at] = asker.claim_without(&QueueName::default_queue()).await;
            backlog.node_mb[at] = memory::of_a_node(&fresh);
        }
        backlog.urgent_us = latency::urgent(&mut fresh).await;
        backlog
    })
}

impl FakeNode {
    async fn new(store: StoreHandle) -> Self {
        let node = NodeId::new("a").expect("a name");
        let handler = HandlerName::new("nothing").expect("a name");
        let register = Register {
            node: node.clone(),
            at_least: Generation(1),
            gossip: None,
            over: None,
            ended: true,
            process: None,
            slots: 4,
            handlers: HandlerSet::new([handler.clone()]).expect("one handler"),
            term: None,
        };
        store.call(register).await.expect("it registers");
        let arguments = serde_json::to_string(&Nothing::new()).expect("a text is JSON");
        Self {
            store,
            owner: Owner { node, generation: Generation(1) },
            handler,
            arguments: arguments.into(),
            random: QueueName::new("random").expect("a name"),
        }
    }

    /// Inserts `INSERTS` jobs into each of the two queues.
    async fn insert(&self) {
        let in_order = (0..INSERTS).map(|_| self.job(0, None));
        let random =
            (0..INSERTS).map(|_| self.job(fastrand::i16(0..PRIORITIES), Some(self.random.clone())));
        let jobs = in_order.chain(random).collect();
        self.store.call(Insert { owner: self.owner.clone(), jobs }).await.expect("it inserts");
    }

    fn job(&self, priority: i16, queue: Option<QueueName>) -> NewJob {
        let node = &self.owner.node;
        let spec = JobSpec {
            id: JobId::new(),
            handler: self.handler.clone(),
            arguments: self.arguments.clone(),
            key: None,
            tenant: Tenant::default_tenant(),
            priority,
            due: Due::AtOnce,
            max_attempts: 1,
            pinned: false,
            origin: node.clone(),
            enqueued_ms: 0,
            overrides: Default::default(),
            terms: Terms { queue, ..Terms::default() },
        };
        NewJob { spec: Arc::new(spec), affinity: node.clone(), claim: false, start: false }
    }

    /// Pauses `queue`, and returns the median time to claim 64 jobs, in microseconds.
    async fn claim_without(&self, queue: &QueueName) -> f64 {
        self.pause(queue, true).await;
        let mut took = Vec::new();
        for _ in 0..CLAIMS {
            let began = Instant::now();
            let claim =
                ClaimDue { owner: self.owner.clone(), max: 64, start: 0, except: Arc::default() };
            assert_eq!(self.store.call(claim).await.expect("it claims").len(), 64);
            took.push(began.elapsed().as_secs_f64() * 1e6);
        }
        self.pause(queue, false).await;
        median(took)
    }

    async fn pause(&self, queue: &QueueName, is_paused: bool) {
        let pause = SetPaused { queue: queue.clone(), is_paused };
        assert!(self.store.call(pause).await.expect("it does"), "it was otherwise before");
    }
}
