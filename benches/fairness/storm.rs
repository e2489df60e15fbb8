//! Simulates many connections that all wake at once.

use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::{Duration, Instant};

use futures_buffered::FuturesUnorderedBounded;
use futures_util::stream::FuturesUnordered;
use futures_util::{Stream, StreamExt};
use meshwork::fair::{ExecutorOptions, FairExecutor, TenantSet};
use tokio::sync::mpsc;
use tokio::task::coop::has_budget_remaining;

use super::Measured;
use super::bystander::{Bystander, TICK, WorkPerSlice, spin};

const CONNECTIONS: usize = 2_000;
const STORMS: usize = 10;

pub(crate) type Connection = Pin<Box<dyn Future<Output = ()>>>;

pub(crate) async fn tasks() -> Measured {
    storm(|futures| {
        for future in futures {
            actix_rt::spawn(future);
        }
    })
    .await
}

pub(crate) async fn unordered() -> Measured {
    storm(|futures| run(FuturesUnordered::from_iter(futures))).await
}

/// Measures `futures-buffered`, with its feature that respects the cooperative budget.
pub(crate) async fn buffered() -> Measured {
    storm(|futures| run(FuturesUnorderedBounded::from_iter(futures))).await
}

/// Measures a stream that yields and wakes itself when the cooperative budget is exhausted.
pub(crate) async fn self_wake() -> Measured {
    storm(|futures| {
        let mut futures = FuturesUnordered::from_iter(futures);
        run(futures_util::stream::poll_fn(move |cx| {
            if has_budget_remaining() {
                return futures.poll_next_unpin(cx);
            }
            cx.waker().wake_by_ref();
            Poll::Pending
        }));
    })
    .await
}

pub(crate) async fn set() -> Measured {
    storm(|futures| run(TenantSet::from_iter(futures))).await
}

pub(crate) async fn executor() -> Measured {
    storm(|futures| {
        let executor = FairExecutor::start(ExecutorOptions::default());
        for future in futures {
            executor.spawn("loud", future).expect("there is room");
        }
    })
    .await
}

fn run(mut futures: impl Stream<Item = ()> + Unpin + 'static) {
    actix_rt::spawn(async move { while futures.next().await.is_some() {} });
}

async fn storm(serve: impl FnOnce(Vec<Connection>)) -> Measured {
    let (polls, done) = (Rc::new(Cell::new(0)), Rc::new(Cell::new(0)));
    let mut senders = Vec::new();
    let connections = (0..CONNECTIONS).map(|_| {
        let (sender, mut receiver) = mpsc::unbounded_channel();
        senders.push(sender);
        let (polls, done) = (polls.clone(), done.clone());
        let mut connection = Box::pin(async move {
            while receiver.recv().await.is_some() {
                spin(Duration::from_micros(50));
                done.set(done.get() + 1);
            }
        });
        Box::pin(poll_fn(move |cx| {
            polls.set(polls.get() + 1);
            connection.as_mut().poll(cx)
        })) as Connection
    });
    serve(connections.collect());
    let bystander = Bystander::start();
    actix_rt::time::sleep(5 * TICK).await;
    let counted = done.clone();
    let turns = WorkPerSlice::count(move || counted.get());
    polls.set(0);
    let began = Instant::now();
    for storm in 1..=STORMS {
        senders.iter().for_each(|sender| sender.send(()).expect("it is served"));
        while done.get() < storm * CONNECTIONS {
            actix_rt::time::sleep(TICK).await;
        }
    }
    Measured {
        polls_per_message: polls.get() as f64 / done.get() as f64,
        messages_per_s: done.get() as f64 / began.elapsed().as_secs_f64(),
        messages_per_turn_max: turns.most(),
        ..bystander.end()
    }
}
