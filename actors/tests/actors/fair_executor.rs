//! Tests that each tenant gets its share of a thread, whatever its futures do. The tests count
//! polls and time slices.

use std::cell::{Cell, RefCell};
use std::future::{pending, poll_fn};
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use meshwork_actors::runtime::fair::{Budget, ExecutorOptions, FairExecutor, Refused};
use meshwork_test_support::wait::yield_until;
use tokio::sync::{Notify, mpsc};
use tokio::task::yield_now;

/// Returns options that allow one poll per time slice, so polls follow the round-robin order.
fn stepwise() -> ExecutorOptions<&'static str> {
    let turn = Budget { steps: 1, time: Duration::MAX };
    ExecutorOptions { turn, quantum: Duration::from_micros(1), ..ExecutorOptions::default() }
}

/// Repeats `polls` times: spin briefly, increment the counter `of`, and yield.
async fn busy(polls: usize, of: Rc<Cell<usize>>) {
    for _ in 0..polls {
        let began = std::time::Instant::now();
        while began.elapsed() < Duration::from_micros(5) {}
        of.set(of.get() + 1);
        let mut is_second = false;
        poll_fn(|cx| {
            if std::mem::replace(&mut is_second, true) {
                return Poll::Ready(());
            }
            cx.waker().wake_by_ref();
            Poll::Pending
        })
        .await;
    }
}

#[test_macros::actix]
async fn tenant_gets_no_extra_time_by_spawning_more_futures_or_waking_them() {
    let executor = FairExecutor::start(stepwise());
    let (loud, quiet) = (Rc::new(Cell::new(0)), Rc::new(Cell::new(0)));
    for _ in 0..1_000 {
        executor.spawn("loud", busy(1_000, loud.clone())).unwrap();
    }
    yield_until(|| loud.get() > 100).await;
    let before = loud.get();
    executor.spawn("quiet", busy(100, quiet.clone())).unwrap();
    yield_until(|| quiet.get() == 100).await;
    // If futures were polled in wake-up order, the loud tenant would get 100,000 polls. With a fair
    // share of time it gets about 100, or more if the OS preempts the thread during a poll of the
    // quiet tenant.
    let meanwhile = loud.get() - before;
    assert!(meanwhile < 20_000, "{meanwhile} polls of loud beside 100 of quiet");
}

#[test_macros::actix]
async fn executor_yields_to_other_tasks_after_each_time_slice() {
    let turn = Budget { steps: 8, time: Duration::MAX };
    let executor = FairExecutor::start(ExecutorOptions { turn, ..ExecutorOptions::default() });
    let polls = Rc::new(Cell::new(0));
    for tenant in 0..100 {
        executor.spawn(tenant, busy(10, polls.clone())).unwrap();
    }
    let (mut most, mut before) = (0, 0);
    while polls.get() < 1_000 {
        yield_now().await;
        most = most.max(polls.get() - before);
        before = polls.get();
    }
    assert_eq!(most, 8);
}

#[test_macros::actix]
async fn executor_survives_a_panicking_future_whose_drop_spawns_and_wakes() {
    struct WakesInDrop(Rc<Notify>, std::task::Waker, FairExecutor<&'static str>);

    impl Drop for WakesInDrop {
        fn drop(&mut self) {
            self.1.wake_by_ref();
            let ended = self.0.clone();
            self.2.spawn("b", async move { ended.notify_one() }).unwrap();
        }
    }

    let executor = FairExecutor::start(stepwise());
    let ended = Rc::new(Notify::new());
    let (notify, spawner) = (ended.clone(), executor.clone());
    executor
        .spawn("a", async move {
            let waker = poll_fn(|cx| Poll::Ready(cx.waker().clone())).await;
            let _wakes = WakesInDrop(notify, waker, spawner);
            yield_now().await;
            panic!("unlucky");
        })
        .unwrap();
    ended.notified().await;
    yield_until(|| executor.is_empty()).await;
}

#[test_macros::actix]
async fn futures_can_be_woken_from_other_threads() {
    let executor = FairExecutor::start(ExecutorOptions::default());
    let heard = Rc::new(Cell::new(0));
    let senders: Vec<_> = (0..4)
        .map(|tenant| {
            let (sender, mut receiver) = mpsc::unbounded_channel::<()>();
            let heard = heard.clone();
            let listen = async move {
                while receiver.recv().await.is_some() {
                    heard.set(heard.get() + 1);
                }
            };
            executor.spawn(tenant % 2, listen).unwrap();
            sender
        })
        .collect();
    let threads = senders.into_iter().map(|sender| {
        std::thread::spawn(move || (0..10_000).for_each(|_| sender.send(()).unwrap()))
    });
    let threads: Vec<_> = threads.collect();
    yield_until(|| executor.is_empty()).await;
    assert_eq!(heard.get(), 40_000);
    threads.into_iter().for_each(|thread| thread.join().unwrap());
    let usage = executor.usage();
    let begun: Vec<u64> = usage.rows().map(|(_, usage)| usage.begun).collect();
    assert_eq!(begun, [2, 2]);
}

#[test_macros::actix]
async fn futures_over_the_limit_are_rejected_and_dropped() {
    let options = ExecutorOptions { tenant_max: 2, max: 3, ..stepwise() };
    let executor = FairExecutor::start(options);
    let released = Rc::new(Notify::new());
    let wait = || {
        let released = released.clone();
        async move { released.notified().await }
    };
    executor.spawn("a", wait()).unwrap();
    executor.spawn("a", wait()).unwrap();
    assert_eq!(executor.spawn("a", wait()), Err(Refused::TenantFull(2)));
    executor.spawn("b", wait()).unwrap();
    assert_eq!(executor.spawn("c", wait()), Err(Refused::Full(3)));
    yield_now().await;
    released.notify_one();
    yield_until(|| executor.len() == 2).await;
    executor.spawn("c", pending()).unwrap();
}

#[test_macros::actix]
async fn executor_finishes_its_futures_after_handles_are_dropped() {
    let order = Rc::new(RefCell::new(Vec::new()));
    let (go, gone) = (Rc::new(Notify::new()), Rc::new(Notify::new()));
    let executor = FairExecutor::start(stepwise());
    let (going, ended, seen) = (go.clone(), gone.clone(), order.clone());
    executor
        .spawn("a", async move {
            going.notified().await;
            seen.borrow_mut().push("ran");
            ended.notify_one();
        })
        .unwrap();
    drop(executor);
    yield_now().await;
    go.notify_one();
    gone.notified().await;
    assert_eq!(*order.borrow(), ["ran"]);
    // The executor's task holds the last references to the values that the future captured.
    yield_until(|| Rc::strong_count(&go) == 1).await;
}
