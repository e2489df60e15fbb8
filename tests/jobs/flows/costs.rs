//! Counts the store requests that flows make. A shared store sends no hints, so every wait suspends
//! its flow.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::task::Poll;
use std::time::Duration;

use actix::{Actor, ResponseFuture};
use meshwork::admin::JobState;
use meshwork::prelude::*;
use meshwork::{FirstOf, SendSignal};
use meshwork_actors::runtime::fair::StartFair;
use meshwork_actors::store::memory::MemoryStore;
use meshwork_actors::store::messages::{Call, StoreHandle, StoreRecipient};
use meshwork_protocol::flow::cache::{CACHED_MS_PER_STEP, FLOW_CACHE_BYTES_MAX};
use meshwork_protocol::flow::cache::{FlowCache, KnownFlow};
use meshwork_protocol::flow::polls::FIRST_POLL_DELAY;
use meshwork_protocol::flow::polls::WaitPolls;
use meshwork_protocol::id::FencingToken;
use meshwork_protocol::job::{ClaimedJob, JobSpec, Permit};
use meshwork_protocol::store::flows::mailbox::MailSource;
use meshwork_protocol::store::flows::resume::{FlowChanges, ResumeFlow};
use meshwork_protocol::store::flows::wake::{SignalAndClaim, Signalled};
use meshwork_protocol::store::{Cancel, Lookup, SaveStep, Saved, StepRecord, StoreResult};
use meshwork_protocol::time::Instant;
use meshwork_test_support::stores::spec;
use meshwork_test_support::wait::eventually;

use super::fixtures::{Flow, HOUR, Handler, Log, Paid, node, note};

#[derive(Debug, Default)]
struct Counts {
    reads: AtomicUsize,
    steps_read: AtomicUsize,
    writes: AtomicUsize,
    claiming_steps: AtomicUsize,
}

/// A store proxy that counts the requests of flows.
struct Meter(StoreHandle, Arc<Counts>);

impl Actor for Meter {
    type Context = actix::Context<Self>;
}

impl actix::Handler<Call<SaveStep>> for Meter {
    type Result = ResponseFuture<StoreResult<Saved>>;

    fn handle(&mut self, Call(step): Call<SaveStep>, _: &mut Self::Context) -> Self::Result {
        self.1.writes.fetch_add(1, SeqCst);
        self.1.claiming_steps.fetch_add(usize::from(step.owner.is_some()), SeqCst);
        Box::pin(self.0.call(step))
    }
}

impl actix::Handler<Call<ResumeFlow>> for Meter {
    type Result = ResponseFuture<StoreResult<FlowChanges>>;

    fn handle(&mut self, Call(read): Call<ResumeFlow>, _: &mut Self::Context) -> Self::Result {
        let (read, counts) = (self.0.call(read), self.1.clone());
        Box::pin(async move {
            let changes = read.await?;
            counts.steps_read.fetch_add(changes.flow.steps.len(), SeqCst);
            counts.reads.fetch_add(1, SeqCst);
            Ok(changes)
        })
    }
}

impl actix::Handler<Call<SignalAndClaim>> for Meter {
    type Result = ResponseFuture<StoreResult<Signalled>>;

    fn handle(
        &mut self,
        Call(signal): Call<SignalAndClaim>,
        _: &mut Self::Context,
    ) -> Self::Result {
        let (answer, counts) = (self.0.call(signal), self.1.clone());
        Box::pin(async move {
            let answer = answer.await?;
            let steps = answer.steps.as_ref().map_or(0, |it| it.flow.steps.len());
            counts.steps_read.fetch_add(steps, SeqCst);
            Ok(answer)
        })
    }
}

struct Rig {
    mesh: Mesh,
    store: StoreHandle,
    ticket: Ticket<Flow>,
    counts: Arc<Counts>,
    attempts: &'static AtomicUsize,
    log: Log,
}

impl Rig {
    async fn start(flow: impl Handler) -> Self {
        let mut store = StoreHandle::of(&MemoryStore::default().start_fair().into_addr());
        let counts = Arc::<Counts>::default();
        let meter = Meter(store.clone(), counts.clone()).start();
        store.signal_and_claim = StoreRecipient::through(meter.clone());
        (store.save_step, store.resume_flow) =
            (StoreRecipient::through(meter.clone()), StoreRecipient::through(meter));
        let log = Log::default();
        // A handler has to be `Copy`.
        let attempts: &AtomicUsize = Box::leak(Box::default());
        let counted = async move |cx: FlowContext, log: Log| {
            attempts.fetch_add(1, SeqCst);
            flow(cx, log).await
        };
        let node = node(&log, counted).store(Store::shared(store.clone()));
        let mesh = node
            .poll_interval(Duration::from_millis(10))
            .protocol_period(Duration::from_millis(20))
            .start()
            .await
            .unwrap();
        let ticket = mesh.enqueue(Enqueue::new(&Flow)).await.unwrap();
        Self { mesh, store, ticket, counts, attempts, log }
    }

    async fn suspended_after(&self, wakes: usize) {
        eventually("the flow is suspended", async || {
            let lookup = Lookup { jobs: vec![self.ticket.id()] };
            self.attempts.load(SeqCst) == wakes + 1
                && self.store.call(lookup).await.unwrap()[0].state == JobState::Scheduled
        })
        .await;
    }

    async fn finish(self) -> Arc<Counts> {
        self.mesh.outcome(&self.ticket).await.unwrap().into_result().unwrap();
        self.mesh.shutdown(Duration::from_secs(1)).await;
        self.counts
    }
}

#[test_macros::actix]
async fn reads_and_writes_grow_linearly_with_the_length_of_a_flow() {
    for length in [25, 100] {
        let rig = Rig::start(async move |cx: FlowContext, _| {
            for n in 0..length {
                let paid = cx.receive::<Paid>(n.to_string(), HOUR).await?;
                assert_eq!(paid.unwrap().0, n as u64);
            }
            Ok(String::new())
        })
        .await;
        for n in 0..length {
            rig.suspended_after(n).await;
            rig.mesh.signal(SendSignal::new(&rig.ticket, &Paid(n as u64))).await.unwrap();
        }
        let counts = rig.finish().await;
        assert_eq!(counts.writes.load(SeqCst), 2 * length);
        assert!(counts.steps_read.load(SeqCst) <= 3 * length, "{counts:?}");
        // A signal returns the steps, unless it arrives during one of the node's polls.
        assert!(counts.reads.load(SeqCst) < length, "{counts:?}");
    }
}

#[test_macros::actix]
async fn reads_and_writes_grow_linearly_with_the_number_of_parallel_branches() {
    for width in [25, 100] {
        let rig = Rig::start(async move |cx: FlowContext, log: Log| {
            let branch = async |n: usize| {
                let child =
                    cx.start_child(format!("c{n}"), note("late").run_after(HOUR)).await.unwrap();
                log.add(&child.ticket().id().to_string());
                let _cancelled = cx.outcome(format!("w{n}"), &child).await.unwrap();
            };
            // Poll the branches by hand, because a large `join_all` would delay each
            // suspension.
            let mut branches: Vec<_> = (0..width).map(|n| Box::pin(branch(n))).collect();
            poll_fn(|task| {
                branches.retain_mut(|it| it.as_mut().poll(task).is_pending());
                if branches.is_empty() { Poll::Ready(Ok(String::new())) } else { Poll::Pending }
            })
            .await
        })
        .await;
        rig.suspended_after(0).await;
        let mut children = rig.log.take();
        fastrand::Rng::with_seed(1).shuffle(&mut children);
        for (n, child) in children.iter().enumerate() {
            rig.suspended_after(n).await;
            rig.log.take();
            rig.store.call(Cancel { jobs: vec![child.parse().unwrap()] }).await.unwrap();
        }
        // Each child costs one write for its step, three for polling its outcome, and up to two for
        // the notes that the journal keeps for replay.
        let counts = rig.finish().await;
        assert!(counts.writes.load(SeqCst) <= 6 * width, "{counts:?}");
        assert!(counts.steps_read.load(SeqCst) <= 7 * width, "{counts:?}");
    }
}

#[test_macros::actix]
async fn reads_and_writes_grow_linearly_with_the_number_of_waits_for_one_signal_name() {
    for width in [25, 100] {
        let rig = Rig::start(async move |cx: FlowContext, _| {
            let branch = async |n: usize| {
                assert!(cx.receive::<Paid>(format!("w{n}"), HOUR).await.unwrap().is_some());
            };
            let mut branches: Vec<_> = (0..width).map(|n| Box::pin(branch(n))).collect();
            poll_fn(|task| {
                branches.retain_mut(|it| it.as_mut().poll(task).is_pending());
                if branches.is_empty() { Poll::Ready(Ok(String::new())) } else { Poll::Pending }
            })
            .await
        })
        .await;
        for n in 0..width {
            rig.suspended_after(n).await;
            rig.mesh.signal(SendSignal::new(&rig.ticket, &Paid(n as u64))).await.unwrap();
        }
        // Each wait costs three writes for polling the mailbox, and up to two for the notes that
        // the journal keeps for replay. The margin covers the extra polls that occur when the first
        // wait in line stalls.
        let counts = rig.finish().await;
        assert!(counts.writes.load(SeqCst) <= 10 * width, "{counts:?}");
        assert!(counts.steps_read.load(SeqCst) <= 12 * width, "{counts:?}");
    }
}

#[test_macros::actix]
async fn reads_and_writes_grow_linearly_when_many_children_race_against_one_signal() {
    for width in [25, 100] {
        let rig = Rig::start(async move |cx: FlowContext, log: Log| {
            let branch = async |n: usize| {
                let job = note("late").run_after(HOUR);
                let child = cx.start_child(format!("c{n}"), job).await.unwrap();
                log.add(&child.ticket().id().to_string());
                let events = FirstOf::new().outcome(&child, |_| false).signal(|_: Paid| true);
                cx.first_of(format!("w{n}"), events).await.unwrap()
            };
            let mut branches: Vec<_> = (0..width).map(|n| Box::pin(branch(n))).collect();
            poll_fn(|task| {
                let mut is_paid = false;
                branches.retain_mut(|it| {
                    let poll = it.as_mut().poll(task);
                    is_paid |= poll == Poll::Ready(true);
                    poll.is_pending()
                });
                if is_paid { Poll::Ready(Ok(String::new())) } else { Poll::Pending }
            })
            .await
        })
        .await;
        rig.suspended_after(0).await;
        for (n, child) in rig.log.take().iter().take(width / 2).enumerate() {
            rig.store.call(Cancel { jobs: vec![child.parse().unwrap()] }).await.unwrap();
            rig.suspended_after(n + 1).await;
        }
        rig.mesh.signal(SendSignal::new(&rig.ticket, &Paid(0))).await.unwrap();
        // If the flow polled every unfinished wait each time it woke up, each of 100 branches would
        // cost 37 writes.
        let counts = rig.finish().await;
        assert!(counts.writes.load(SeqCst) <= 8 * width, "{counts:?}");
        assert!(counts.steps_read.load(SeqCst) <= 10 * width, "{counts:?}");
    }
}

#[test_macros::actix]
async fn node_claims_a_child_job_while_saving_the_step_that_starts_it() {
    let rig = Rig::start(async |cx: FlowContext, _| {
        let child = cx.start_child("child", note("soon")).await?;
        cx.outcome("outcome", &child).await?.into_result().map_err(JobError::permanent)
    });
    assert_eq!(rig.await.finish().await.claiming_steps.load(SeqCst), 1);
}

#[test]
fn flow_cache_is_bounded_and_serves_only_later_attempts_of_the_same_job() {
    let job = |spec: JobSpec, token| ClaimedJob {
        spec: spec.into(),
        token: FencingToken(token),
        attempt: 1,
        due_for: Duration::ZERO,
        failing_for: Duration::ZERO,
        started_in: None,
        is_suspect: false,
        permit: Permit::None,
        has_steps: true,
    };
    let (mut cache, mut known, mut changes) =
        (FlowCache::default(), KnownFlow::default(), FlowChanges::default());
    let result = "0".repeat(FLOW_CACHE_BYTES_MAX / 45).into();
    changes.flow.steps = vec![StepRecord::new("step".into(), 1, 0, Some(result), None); 10];
    known.update(FencingToken(2), changes);
    for n in [1, 2, 3, 4, 1, 5] {
        cache.keep(&job(spec(n), 2), &known);
    }
    let namesake = JobSpec { enqueued_ms: spec(4).enqueued_ms + 1, ..spec(4) };
    let jobs =
        [job(spec(1), 3), job(spec(2), 3), job(spec(3), 2), job(namesake, 3), job(spec(5), 9)];
    assert_eq!(jobs.map(|job| cache.take(&job).flow.steps.len()), [10, 0, 0, 0, 10]);

    for (n, steps, now_ms) in [(1, 11, 0), (2, 10, 0), (3, 10, 1), (4, 1, 10 * CACHED_MS_PER_STEP)]
    {
        let mut changes = FlowChanges { now_ms, ..FlowChanges::default() };
        changes.flow.steps = vec![StepRecord::new("step".into(), 1, 0, None, None); steps];
        known.update(FencingToken(2), changes);
        cache.keep(&job(spec(n), 2), &known);
    }
    let kept = [1, 2, 3].map(|n| cache.take(&job(spec(n), 3)).flow.steps.len());
    assert_eq!(kept, [11, 0, 10], "short flows expire first");
}

#[test]
fn wait_polls_the_mailbox_immediately_if_its_signal_or_child_might_be_ready() {
    let (now, mut known) = (Instant::ZERO, KnownFlow::default());
    let source = |text: &str| MailSource(text.into());
    for name in ["a", "b", "c", "d"] {
        let wait = StepRecord::new(name.into(), 1, 0, None, Some(3_600_000));
        known.flow.steps.push(wait.awaiting(Some(name)));
        known.quiet.insert(name.into());
    }
    let mut polls = WaitPolls::new(&known, true);
    polls.starting(now, &source("new"));
    polls.starting(now, &source("b"));
    polls.hint(source("b").digest());
    for (why, name, sources, has_timeout, delay) in [
        ("takes the hold", "a", &["a"][..], true, Duration::ZERO),
        ("hinted", "b", &["b"], true, Duration::ZERO),
        ("other sources", "c", &["d"], true, Duration::ZERO),
        ("quiet", "d", &["d"], true, HOUR),
        ("new children", "e", &["new"], false, FIRST_POLL_DELAY),
        ("a timeout", "f", &["new"], true, Duration::ZERO),
        ("finished children", "g", &["new", "b"], false, Duration::ZERO),
    ] {
        let sources: Vec<_> = sources.iter().copied().map(source).collect();
        assert_eq!(polls.delay(now, name, &sources, has_timeout), delay, "{why}");
    }
    assert_eq!(polls.take_postponed(), [source("new").digest()]);
}
