//! The rows of the matrix. Each prepares a request on the node, times it through an interface, and
//! verifies its result.

use std::time::{Duration, Instant};

use meshwork::admin::JobState;
use meshwork::live::Topic;
use meshwork::prelude::*;
use meshwork::{JobId, Schedule};
use meshwork_bench_support::median::median;

use crate::fixture::{Fixture, held, until};
use crate::interfaces::{CRON, Change, Interface};
use crate::workload::{Echo, Emit, Listen, Note, Page, Steps, Write, text};

/// A cell is measured this often, after one round that warms it up.
const ROUNDS_MIN: usize = 3;
/// Further rounds, up to this number, run for as long as the cell has taken less than `CELL_TIME`.
const ROUNDS_MAX: usize = 15;
const CELL_TIME: Duration = Duration::from_millis(200);

#[derive(Clone, Copy)]
pub(crate) enum Size {
    Small,
    Large,
}

#[derive(Clone, Copy)]
pub(crate) enum Feature {
    Enqueue,
    /// Enqueues jobs in one request.
    EnqueueMany,
    /// Enqueues a job and awaits its result.
    Call,
    /// Calls a flow with steps.
    Flow,
    /// Signals a flow that has just begun to wait. The time ends when the node has its result.
    Signal,
    ActorCall,
    ActorState,
    /// Publishes a message. The time ends when a subscriber on the node has it.
    Publish,
    /// Reads the whole output of a finished job.
    Output,
    /// Reads a finished flow.
    Details,
    /// Reads a tenant's newest top-level jobs.
    Search,
    /// Changes jobs by their ids.
    Change(Change),
    AddSchedule,
    /// Lists a tenant's schedules.
    Schedules,
}

pub(crate) const FEATURES: [(&str, Feature); 16] = [
    ("enqueue", Feature::Enqueue),
    ("enqueue-many", Feature::EnqueueMany),
    ("call", Feature::Call),
    ("flow", Feature::Flow),
    ("signal", Feature::Signal),
    ("actor-call", Feature::ActorCall),
    ("actor-state", Feature::ActorState),
    ("publish", Feature::Publish),
    ("output", Feature::Output),
    ("details", Feature::Details),
    ("search", Feature::Search),
    ("cancel", Feature::Change(Change::Cancel)),
    ("retry", Feature::Change(Change::Retry)),
    ("update", Feature::Change(Change::Update)),
    ("add-schedule", Feature::AddSchedule),
    ("schedules", Feature::Schedules),
];

/// Returns the time of a request in milliseconds with its result, or `None` if it is not offered.
async fn timed<T>(request: impl Future<Output = Option<T>>) -> Option<(f64, T)> {
    let began = Instant::now();
    let result = request.await?;
    Some((began.elapsed().as_secs_f64() * 1e3, result))
}

/// Returns the median of the times that `round` returns.
async fn repeat(round: impl AsyncFn() -> Option<f64>) -> Option<f64> {
    let (began, mut times) = (Instant::now(), Vec::new());
    round().await?;
    while times.len() < ROUNDS_MIN || times.len() < ROUNDS_MAX && began.elapsed() < CELL_TIME {
        times.push(round().await?);
    }
    Some(median(times))
}

/// Repeats a request that must always return `expected`.
async fn expect<T: PartialEq>(expected: T, request: impl AsyncFn() -> Option<T>) -> Option<f64> {
    repeat(async || {
        let (ms, result) = timed(request()).await?;
        assert!(result == expected, "the request returned a wrong result");
        Some(ms)
    })
    .await
}

/// Returns a name that nothing has yet.
fn new_name() -> String {
    format!("n{}", text(12))
}

impl Feature {
    /// Returns the amount of the input, and its unit.
    fn amount(self, size: Size) -> (usize, &'static str) {
        let (small, large, unit) = match self {
            Self::Enqueue | Self::Call | Self::ActorCall | Self::ActorState | Self::Publish => {
                (100, 100_000, "B")
            }
            Self::AddSchedule => (100, 15_000, "B"),
            Self::Signal => (100, 60_000, "B"),
            Self::EnqueueMany => (10, 3_000, "jobs"),
            Self::Flow | Self::Details => (3, 150, "steps"),
            Self::Output => (10, 5_000, "items"),
            Self::Search => (20, 500, "jobs"),
            Self::Change(_) => (1, 700, "jobs"),
            Self::Schedules => (5, 300, "schedules"),
        };
        (if matches!(size, Size::Small) { small } else { large }, unit)
    }

    pub(crate) fn input(self, size: Size) -> String {
        let (amount, unit) = self.amount(size);
        format!("{amount} {unit}")
    }

    /// Returns the feature's time through an interface, or `None` if that does not offer it.
    pub(crate) async fn median_ms(
        self,
        size: Size,
        on: &Fixture,
        via: &impl Interface,
    ) -> Option<f64> {
        let (amount, _) = self.amount(size);
        let (name, payload) = (new_name(), text(amount));
        match self {
            Self::Enqueue => repeat(async || enqueue(on, via, &payload).await).await,
            Self::EnqueueMany => repeat(async || enqueue_many(on, via, amount).await).await,
            Self::Call => {
                let echo = Echo(payload.clone());
                expect(payload, async || on.run(via.call(Enqueue::new(&echo))).await).await
            }
            Self::Flow => {
                expect(amount, async || on.run(via.call(Enqueue::new(&Steps(amount)))).await).await
            }
            Self::Signal => repeat(async || signal(on, via, &payload).await).await,
            Self::ActorCall => {
                // Each message has other text, so that the state changes.
                repeat(async || {
                    let write = Page::message(&name, &Write(text(amount)));
                    let (ms, length) = timed(on.run(via.call(write))).await?;
                    assert_eq!(length, amount);
                    Some(ms)
                })
                .await
            }
            Self::ActorState => {
                on.finished(Page::message(&name, &Write(payload.clone()))).await;
                expect(payload, async || Some(via.actor_state(&name).await?.text)).await
            }
            Self::Publish => repeat(async || publish(on, via, &payload).await).await,
            Self::Output => {
                let job = on.finished(Enqueue::new(&Emit(amount))).await;
                expect(Vec::from_iter(0..amount), async || via.output(job).await).await
            }
            Self::Details => {
                let job = on.finished(Enqueue::new(&Steps(amount))).await;
                expect(amount.to_string(), async || via.result_in_details(job).await).await
            }
            Self::Search => {
                let jobs = on.hold(2 * amount, &name).await;
                let newest = Vec::from_iter(jobs.into_iter().rev().take(amount));
                expect(newest, async || via.newest(&name, amount).await).await
            }
            Self::Change(action) => repeat(async || change(on, via, action, amount).await).await,
            Self::AddSchedule => repeat(async || add_schedule(on, via, &payload).await).await,
            Self::Schedules => {
                via.count_schedules(&name).await?;
                for n in 0..amount {
                    let (cron, job) = (Schedule::cron(CRON).expect(CRON), held("").tenant(&name));
                    on.mesh.add_schedule(format!("s{n}"), cron, job).await.expect("it is added");
                }
                expect(amount, async || via.count_schedules(&name).await).await
            }
        }
    }
}

/// Waits until the node knows `jobs`, which takes a while if they are in SQLite's inbox.
async fn await_stored(on: &Fixture, jobs: &[JobId]) {
    let known = async || on.mesh.lookup(jobs.to_vec()).await.expect("a lookup").len();
    until("the jobs are stored", async || known().await == jobs.len()).await;
}

async fn enqueue(on: &Fixture, via: &impl Interface, payload: &str) -> Option<f64> {
    let (ms, job) = timed(via.enqueue(held(payload))).await?;
    await_stored(on, &[job]).await;
    let stored = on.mesh.job_details(job).await.expect("a read").expect("the job");
    assert!(stored.arguments.trim_matches('"') == payload, "other arguments were stored");
    Some(ms)
}

async fn enqueue_many(on: &Fixture, via: &impl Interface, count: usize) -> Option<f64> {
    let batch: Batch = (0..count).map(|_| held(&text(100))).collect();
    let jobs: Vec<_> = batch.requests().iter().map(|job| job.id).collect();
    let (ms, ()) = timed(via.enqueue_many(batch)).await?;
    await_stored(on, &jobs).await;
    Some(ms)
}

async fn signal(on: &Fixture, via: &impl Interface, payload: &str) -> Option<f64> {
    let flow = on.mesh.enqueue(Listen).await.expect("the flow is accepted");
    let waits = async || !on.mesh.steps(flow.id()).await.expect("a read").is_empty();
    on.run(until("the flow waits", waits)).await;
    let (ms, outcome) = timed(on.run(async {
        via.signal(flow.id(), Note(payload.into())).await?;
        Some(on.mesh.outcome(&flow).await.expect("an outcome"))
    }))
    .await?;
    assert!(outcome.succeeded().flatten().as_deref() == Some(payload), "the signal was lost");
    Some(ms)
}

async fn publish(on: &Fixture, via: &impl Interface, payload: &str) -> Option<f64> {
    let topic = Topic::<String>::new(new_name());
    let mut subscription = on.mesh.subscribe_to(&topic).await.expect("a subscription");
    let (ms, received) = timed(async {
        via.publish(&topic, payload).await?;
        loop {
            match subscription.recv().await.expect("the subscription is open") {
                Delivery::Event(received) => return Some(received),
                Delivery::Missed(_) => panic!("the message was lost"),
                Delivery::Snapshot(()) => {}
            }
        }
    })
    .await?;
    assert!(received == payload, "another message arrived");
    Some(ms)
}

async fn change(on: &Fixture, via: &impl Interface, action: Change, count: usize) -> Option<f64> {
    let jobs = on.hold(count, "default").await;
    if action == Change::Retry {
        on.mesh.cancel_all(jobs.clone()).await.expect("the jobs are cancelled");
    }
    let (ms, changed) = timed(via.change(action, &jobs)).await?;
    assert_eq!(changed, count);
    let last = on.mesh.job_details(jobs[count - 1]).await.expect("a read").expect("the job");
    assert_eq!(last.summary.state == JobState::Cancelled, action == Change::Cancel);
    assert_eq!(last.summary.priority == Change::PRIORITY, action == Change::Update);
    Some(ms)
}

async fn add_schedule(on: &Fixture, via: &impl Interface, payload: &str) -> Option<f64> {
    let tenant = new_name();
    let (ms, ()) = timed(via.add_schedule(&tenant, Echo(payload.into()))).await?;
    let tenant = tenant.parse().expect("a name");
    let page = on.mesh.schedule_page(Some(&tenant), None, 2).await.expect("a read");
    assert_eq!(page.schedules.len(), 1);
    Some(ms)
}
