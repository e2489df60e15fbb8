//! An actor whose mailbox another thread keeps full.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use actix::prelude::*;
use meshwork::fair::{FairContext, StartFair, give_way};
use meshwork_bench_support::median::median;

use super::Measured;
use super::bystander::{Bystander, TICK, WorkPerSlice, spin};

const FLOOD: Duration = Duration::from_secs(2);
/// The maximum number of queued messages.
const WAITING: usize = 200_000;

/// The counters that an actor shares with its feeder thread.
#[derive(Clone, Default)]
pub(crate) struct Work {
    waiting: Arc<AtomicUsize>,
    done: Arc<AtomicUsize>,
    ticks: Arc<AtomicUsize>,
}

impl Work {
    fn one(&self) {
        spin(Duration::from_micros(1));
        self.waiting.fetch_sub(1, Ordering::Relaxed);
        self.done.fetch_add(1, Ordering::Relaxed);
    }

    fn tick(&self) {
        self.ticks.fetch_add(1, Ordering::Relaxed);
    }
}

#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct One;

macro_rules! worker {
    ($worker:ident, $context:ident, $head:expr) => {
        struct $worker(Work);

        impl Actor for $worker {
            type Context = $context<Self>;

            fn started(&mut self, ctx: &mut Self::Context) {
                ctx.run_interval(TICK, |worker: &mut Self, _| worker.0.tick());
            }
        }

        impl Handler<One> for $worker {
            type Result = ();

            fn handle(&mut self, _: One, ctx: &mut Self::Context) {
                let head: fn(&mut Self::Context) = $head;
                head(ctx);
                self.0.one();
            }
        }
    };
}

worker!(Plain, Context, |_| ());
worker!(Courteous, Context, give_way);
worker!(Fair, FairContext, |_| ());

/// Measures the bystander alone.
pub(crate) async fn idle() -> Measured {
    let bystander = Bystander::start();
    actix_rt::time::sleep(FLOOD).await;
    bystander.end()
}

pub(crate) async fn plain() -> Measured {
    flood(|work| Plain(work).start().recipient(), true).await
}

pub(crate) async fn elsewhere() -> Measured {
    let arbiter = Arbiter::new();
    let start = |work| Plain::start_in_arbiter(&arbiter.handle(), |_| Plain(work)).recipient();
    flood(start, false).await
}

pub(crate) async fn courteous() -> Measured {
    flood(|work| Courteous(work).start().recipient(), true).await
}

pub(crate) async fn fair() -> Measured {
    flood(|work| Fair(work).start_fair().into_addr().recipient(), true).await
}

async fn flood(start: impl FnOnce(Work) -> Recipient<One>, is_here: bool) -> Measured {
    let work = Work::default();
    let worker = start(work.clone());
    let bystander = Bystander::start();
    actix_rt::time::sleep(5 * TICK).await;
    let done = work.done.clone();
    let turns = is_here.then(|| WorkPerSlice::count(move || done.load(Ordering::Relaxed)));
    let is_over = Arc::new(AtomicBool::new(false));
    let (fed, over) = (work.clone(), is_over.clone());
    let began = Instant::now();
    let feeder = std::thread::spawn(move || {
        while !over.load(Ordering::Relaxed) && began.elapsed() < FLOOD {
            if fed.waiting.load(Ordering::Relaxed) < WAITING {
                fed.waiting.fetch_add(1, Ordering::Relaxed);
                worker.do_send(One);
            }
        }
    });
    // The feeder enforces the time limit, because this task may be starved.
    actix_rt::time::sleep(FLOOD / 10).await;
    turns.iter().for_each(WorkPerSlice::stop);
    actix_rt::time::sleep(FLOOD.saturating_sub(began.elapsed())).await;
    is_over.store(true, Ordering::Relaxed);
    let took = began.elapsed();
    let (done, ticks) = (work.done.load(Ordering::Relaxed), work.ticks.load(Ordering::Relaxed));
    tokio::task::yield_now().await;
    feeder.join().expect("it ends with the time");
    let due = took.as_secs_f64() / TICK.as_secs_f64();
    Measured {
        own_ticks: 100.0 * ticks as f64 / due,
        messages_per_s: done as f64 / took.as_secs_f64(),
        messages_per_turn_max: turns.map_or(0.0, |turns| turns.most()),
        ..bystander.end()
    }
}

struct Count(Rc<Cell<usize>>);

impl Actor for Count {
    type Context = Context<Self>;
}

struct FairCount(Rc<Cell<usize>>);

impl Actor for FairCount {
    type Context = FairContext<Self>;
}

impl Handler<One> for Count {
    type Result = ();

    fn handle(&mut self, _: One, _: &mut Self::Context) {
        self.0.set(self.0.get() + 1);
    }
}

impl Handler<One> for FairCount {
    type Result = ();

    fn handle(&mut self, _: One, _: &mut Self::Context) {
        self.0.set(self.0.get() + 1);
    }
}

/// Measures the overhead of `FairContext` with no-op messages, sent and handled on one thread.
pub(crate) async fn message_cost() -> Measured {
    const MESSAGES: usize = 100_000;
    let count = Rc::new(Cell::new(0));
    let plain = Count(count.clone()).start().recipient();
    let fair = FairCount(count.clone()).start_fair().into_addr().recipient();
    let ns = async |recipient: &Recipient<One>| {
        count.set(0);
        let began = Instant::now();
        for _ in 0..MESSAGES {
            recipient.do_send(One);
        }
        while count.get() < MESSAGES {
            tokio::task::yield_now().await;
        }
        began.elapsed().as_nanos() as f64 / MESSAGES as f64
    };
    let mut more = Vec::new();
    for _ in 0..20 {
        let plain = ns(&plain).await;
        more.push(ns(&fair).await - plain);
    }
    Measured { message_cost_ns: median(more), ..Measured::default() }
}
