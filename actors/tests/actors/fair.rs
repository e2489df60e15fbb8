//! Tests that fair actors and futures yield when their budget is spent. The tests count messages,
//! polls and time slices instead of measuring time.

use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context as TaskContext, Poll};
use std::time::Duration;

use actix::prelude::*;
use futures_util::FutureExt;
use futures_util::stream::{self, FuturesUnordered, StreamExt};
use meshwork_actors::runtime::fair::{
    Budget, ChargedExt, ExecutorOptions, FairContext, FairExecutor, Restarts, StartFair, TenantSet,
    give_way,
};
use tokio::sync::{Notify, mpsc};
use tokio::task::yield_now;

/// A budget without a time limit, which makes the tests deterministic.
const COUNTED: Budget = Budget { steps: 64, time: Duration::MAX };

/// A counter shared by an actor and the task that observes it.
#[derive(Clone, Default)]
struct Count(Rc<Cell<usize>>);

impl Count {
    fn add(&self) {
        self.0.set(self.0.get() + 1);
    }

    fn get(&self) -> usize {
        self.0.get()
    }
}

/// Yields until `count` reaches `all`, and returns its largest increase during one yield.
async fn max_per_time_slice(count: &Count, all: usize) -> usize {
    let (mut most, mut before) = (0, count.get());
    while count.get() < all {
        yield_now().await;
        most = most.max(count.get() - before);
        before = count.get();
    }
    most
}

#[derive(Message)]
#[rtype(result = "()")]
struct Add;

struct Plain(Count);

impl Actor for Plain {
    type Context = Context<Self>;
}

impl Handler<Add> for Plain {
    type Result = ();

    fn handle(&mut self, _: Add, _: &mut Self::Context) {
        self.0.add();
    }
}

struct Yielding(Count);

impl Actor for Yielding {
    type Context = Context<Self>;
}

impl Handler<Add> for Yielding {
    type Result = ();

    fn handle(&mut self, _: Add, ctx: &mut Self::Context) {
        give_way(ctx);
        self.0.add();
    }
}

#[derive(Default)]
struct Fair {
    count: Count,
    ticks: Count,
    ticked: Rc<Notify>,
}

impl Actor for Fair {
    type Context = FairContext<Self>;
}

impl Handler<Add> for Fair {
    type Result = ();

    fn handle(&mut self, _: Add, _: &mut Self::Context) {
        self.count.add();
    }
}

#[test_macros::actix]
async fn message_flood_does_not_starve_other_tasks() {
    const FLOOD: usize = 10_000;
    let count = Count::default();
    let plain = Plain(count.clone()).start();
    (0..FLOOD).for_each(|_| plain.do_send(Add));
    assert_eq!(max_per_time_slice(&count, FLOOD).await, FLOOD, "that is what actix does");

    let count = Count::default();
    let courteous = Yielding(count.clone()).start();
    (0..FLOOD).for_each(|_| courteous.do_send(Add));
    assert_eq!(max_per_time_slice(&count, FLOOD).await, 32);

    let count = Count::default();
    let fair = Fair { count: count.clone(), ..Fair::default() };
    let fair = Fair::create_fair(COUNTED, |_| fair);
    (0..FLOOD).for_each(|_| fair.do_send(Add));
    assert_eq!(max_per_time_slice(&count, FLOOD).await, 64);
    fair.ping().await.unwrap();
    let turns = fair.turns();
    assert_eq!((turns.messages, turns.messages_max), (FLOOD as u64, 64));
    assert_eq!(turns.spent, FLOOD as u64 / 64);
}

/// Spawns `future`, and asserts that it eventually stops being polled.
async fn run_until_idle(what: &str, future: impl Future<Output = ()> + 'static) {
    let (polls, mut future) = (Count::default(), Box::pin(future));
    let counted = polls.clone();
    actix::spawn(poll_fn(move |cx| {
        counted.add();
        future.as_mut().poll(cx)
    }));
    assert_idles(what, || polls.get() as u64).await;
}

async fn assert_idles(what: &str, turns: impl Fn() -> u64) {
    let mut counts = [0; 2];
    for count in &mut counts {
        for _ in 0..1_000 {
            yield_now().await;
        }
        *count = turns();
    }
    assert_eq!(counts[0], counts[1], "{what} spins");
}

#[test_macros::actix]
async fn actors_and_futures_with_extreme_budgets_finish_their_work_without_spinning() {
    let times = [Duration::ZERO, Duration::from_nanos(1), Duration::MAX];
    let budgets = times.map(|time| [0, 1, u32::MAX].map(|steps| Budget { steps, time }));
    for budget in budgets.into_iter().flatten() {
        let what = format!("{budget:?}");
        let count = Count::default();
        let fair = Fair::create_fair(budget, |ctx| {
            // Pending timers make actix check the budget even in an idle time slice.
            for _ in 0..3 {
                ctx.run_later(Duration::from_secs(3_600), |_: &mut Fair, _| ());
            }
            ctx.set_mailbox_capacity(0);
            ctx.notify(Add);
            ctx.add_message_stream(stream::iter([Add, Add]).chain(stream::pending()));
            Fair { count: count.clone(), ..Fair::default() }
        });
        (0..7).for_each(|_| fair.do_send(Add));
        assert_idles(&what, || fair.turns().spent).await;
        assert_eq!(count.get(), 10, "{what}");
        if budget.steps <= 1 || budget.time.is_zero() {
            // Each time slice takes one message from the actix mailbox. The first slice also
            // handles the message from `ctx.notify`.
            assert_eq!(fair.turns().messages_max, 2, "{what}");
        }

        // The last future never finishes.
        let count = Count::default();
        let work = |n| {
            let count = count.clone();
            async move {
                yield_now().await;
                if n == 10 {
                    std::future::pending::<()>().await;
                }
                count.add();
            }
        };
        let mut set = TenantSet::with_budget(budget);
        set.extend((0..=10).map(work));
        run_until_idle(&what, set.collect()).await;
        assert_eq!(count.get(), 10, "{what}");

        let (quantum, weight) = (Duration::ZERO, Rc::new(|_: &u32| 0));
        let options = ExecutorOptions { turn: budget, quantum, weight, ..Default::default() };
        let executor = FairExecutor::start(options);
        (0..=10).for_each(|n| executor.spawn(n % 2, work(n)).unwrap());
        assert_idles(&what, || count.get() as u64).await;
        assert_eq!((count.get(), executor.len()), (20, 1), "{what}");
    }
}

#[test_macros::actix]
async fn queued_messages_are_handled_after_last_address_is_dropped() {
    let count = Count::default();
    let fair = Fair { count: count.clone(), ..Fair::default() };
    let fair = Fair::create_fair(COUNTED, |_| fair);
    (0..1_000).for_each(|_| fair.do_send(Add));
    let ended = Rc::downgrade(&count.0);
    drop(fair);
    for _ in 0..100 {
        yield_now().await;
    }
    assert_eq!((count.get(), ended.strong_count()), (1_000, 1), "and then the actor ends");
}

/// A source of work that keeps an actor busy forever.
#[derive(Clone, Copy, Debug)]
enum EndlessWork {
    Messages,
    Notifications,
    Stream,
    Future,
}

#[derive(Message)]
#[rtype(result = "()")]
struct Again(EndlessWork);

impl Handler<Again> for Fair {
    type Result = ();

    fn handle(&mut self, Again(work): Again, ctx: &mut Self::Context) {
        self.count.add();
        match work {
            EndlessWork::Messages => ctx.address().do_send(Again(work)),
            EndlessWork::Notifications => ctx.notify(Again(work)),
            EndlessWork::Stream => drop(ctx.add_stream(stream::repeat(()))),
            EndlessWork::Future => {
                // This future uses up tokio's whole cooperative budget in each poll, so it is
                // always woken again.
                let greedy = poll_fn(|cx| {
                    while let Poll::Ready(unit) = tokio::task::coop::poll_proceed(cx) {
                        unit.made_progress();
                    }
                    Poll::<()>::Pending
                });
                ctx.spawn(fut::wrap_future(greedy));
            }
        }
    }
}

impl StreamHandler<()> for Fair {
    fn handle(&mut self, (): (), _: &mut Self::Context) {
        self.count.add();
    }
}

#[test_macros::actix]
async fn endless_work_starves_neither_timers_nor_other_tasks() {
    for work in [
        EndlessWork::Messages,
        EndlessWork::Notifications,
        EndlessWork::Stream,
        EndlessWork::Future,
    ] {
        let ticked = Rc::new(Notify::new());
        let fair = Fair { ticked: ticked.clone(), ..Fair::default() };
        let fair = Fair::create_fair(Budget::default(), |ctx| {
            ctx.run_interval(Duration::from_millis(2), |fair: &mut Fair, _| {
                fair.ticks.add();
                if fair.ticks.get() == 10 {
                    fair.ticked.notify_one();
                }
            });
            fair
        });
        fair.do_send(Again(work));
        // With actix's own context, this test would never be polled again.
        ticked.notified().await;
        fair.ping().await.unwrap();
        fair.stop();
        while fair.connected() {
            yield_now().await;
        }
        println!("{work:?}: {:?}", fair.turns());
    }
}

#[test_macros::actix]
async fn ping_and_stop_bypass_backlog_and_abandoned_requests_are_skipped() {
    let count = Count::default();
    let fair = Fair { count: count.clone(), ..Fair::default() };
    let fair = Fair::create_fair(COUNTED, |_| fair);
    let mut given_up = Box::pin(fair.send(Add));
    assert!(given_up.as_mut().now_or_never().is_none());
    drop(given_up);
    (0..10_000).for_each(|_| fair.do_send(Add));
    fair.ping().await.unwrap();
    assert!(count.get() <= 128, "{} messages went first", count.get());
    fair.stop();
    while fair.connected() {
        yield_now().await;
    }
    assert!(count.get() <= 192, "{} messages were handled", count.get());
    fair.ping().await.unwrap_err();
}

/// An actor that panics on every odd number, and counts how often it was started.
struct Panicking {
    starts: Count,
    handled: u32,
}

impl Actor for Panicking {
    type Context = FairContext<Self>;

    fn started(&mut self, _: &mut Self::Context) {
        self.starts.add();
    }
}

impl Supervised for Panicking {
    fn restarting(&mut self, _: &mut Self::Context) {
        *self = Self { starts: self.starts.clone(), handled: 0 };
    }
}

#[derive(Message)]
#[rtype(result = "u32")]
struct Try(u32);

impl Handler<Try> for Panicking {
    type Result = u32;

    fn handle(&mut self, Try(n): Try, _: &mut Self::Context) -> u32 {
        self.handled += 1;
        assert_eq!(n % 2, 0, "no luck");
        self.handled
    }
}

#[test_macros::actix]
async fn supervised_actor_restarts_after_panic_and_keeps_address_and_messages() {
    let starts = Count::default();
    let unlucky = Panicking { starts: starts.clone(), handled: 0 };
    let within = Duration::from_secs(600);
    let addr = unlucky.start_fair_supervised(Restarts { max: 3, within });
    let answers = futures_util::future::join_all((0..6).map(|n| addr.send(Try(n)))).await;
    let answers: Vec<Option<u32>> = answers.into_iter().map(Result::ok).collect();
    // Only the messages that caused a panic get no reply.
    assert_eq!(answers, [Some(1), None, Some(1), None, Some(1), None]);
    assert_eq!(addr.send(Try(6)).await.unwrap(), 1);
    assert_eq!(starts.get(), 4);
    // The fourth panic exceeds the restart limit.
    addr.send(Try(7)).await.unwrap_err();
    addr.ping().await.unwrap_err();
}

/// Runs futures in the stream that `make_stream` builds. Each future receives one ready message.
/// Returns the total number of polls, and the largest number of futures that finished in one time
/// slice.
async fn polls_of<S: Stream<Item = ()> + Unpin + 'static>(
    futures: usize,
    make_stream: impl FnOnce(Vec<Pin<Box<dyn Future<Output = ()>>>>) -> S,
) -> (usize, usize) {
    let (polls, done) = (Count::default(), Count::default());
    let future = |_| {
        let (sender, mut receiver) = mpsc::unbounded_channel();
        sender.send(()).unwrap();
        let polls = polls.clone();
        let receive = poll_fn(move |cx| {
            polls.add();
            receiver.poll_recv(cx).map(|_| ())
        });
        Box::pin(receive) as Pin<Box<dyn Future<Output = ()>>>
    };
    let mut make_stream = make_stream((0..futures).map(future).collect());
    let counted = done.clone();
    let work = async move {
        while make_stream.next().await.is_some() {
            counted.add();
        }
    };
    actix_rt::spawn(work);
    let most = max_per_time_slice(&done, futures).await;
    (polls.get(), most)
}

#[test_macros::actix]
async fn tenant_set_polls_each_future_once_and_yields_when_its_budget_is_spent() {
    const FUTURES: usize = 10_000;
    let (polls, _) = polls_of(FUTURES, FuturesUnordered::from_iter).await;
    assert!(polls > 2 * FUTURES, "FuturesUnordered does not see that the budget is gone: {polls}");
    let counted = |futures: Vec<_>| {
        let mut set = TenantSet::with_budget(COUNTED);
        set.extend(futures);
        set
    };
    let (polls, most) = polls_of(FUTURES, counted).await;
    assert_eq!(most, 64);
    assert!(polls <= FUTURES + FUTURES / 10, "{polls} polls for {FUTURES} messages");
}

/// Wakes itself when it is polled, and when it is dropped.
struct SelfWaking {
    polls_left: u32,
    waker: Option<std::task::Waker>,
}

impl Future for SelfWaking {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut TaskContext<'_>) -> Poll<()> {
        self.waker = Some(cx.waker().clone());
        cx.waker().wake_by_ref();
        if self.polls_left == 0 {
            return Poll::Ready(());
        }
        self.polls_left -= 1;
        Poll::Pending
    }
}

impl Drop for SelfWaking {
    fn drop(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

#[test_macros::actix]
async fn self_waking_futures_run_round_robin_and_free_their_entries() {
    let mut set = TenantSet::with_budget(COUNTED);
    let restless = |polls_left| SelfWaking { polls_left, waker: None };
    // One future never finishes, but the others do.
    set.push(restless(u32::MAX));
    set.extend((0..100).map(|_| restless(3)));
    for left in (1..=100).rev() {
        assert_eq!(set.len(), left + 1);
        set.next().await.unwrap();
    }
    // The entries of finished futures are reused, and their stale wakers wake no other future.
    set.push(restless(0));
    set.next().await.unwrap();
    assert_eq!(set.len(), 1);
    drop(set);
    assert!(TenantSet::<SelfWaking>::new().next().await.is_none());
}

#[test_macros::actix]
async fn charged_stream_yields_when_its_items_have_used_up_the_budget() {
    let most_of = async |cost| {
        let count = Count::default();
        let counted = count.clone();
        let items = stream::iter(0..1_000).charged(cost);
        actix_rt::spawn(items.for_each(move |_| {
            counted.add();
            std::future::ready(())
        }));
        max_per_time_slice(&count, 1_000).await
    };
    assert_eq!(most_of(0).await, 1_000, "a stream without a socket is free");
    assert_eq!(most_of(16).await, 8, "of 128 units");
}

#[test_macros::actix]
async fn set_of_self_waking_futures_yields_after_each_time_slice() {
    const POLLS: usize = 10_000;
    let count = Count::default();
    let counted = count.clone();
    let greedy = poll_fn(move |cx| {
        counted.add();
        cx.waker().wake_by_ref();
        if counted.get() < POLLS { Poll::Pending } else { Poll::Ready(()) }
    });
    let mut set = TenantSet::with_budget(COUNTED);
    set.push(greedy);
    actix_rt::spawn(async move { set.next().await });
    assert_eq!(max_per_time_slice(&count, POLLS).await, 64);
}
