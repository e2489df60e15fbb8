//! Runs many always-busy tenants alongside one mostly idle tenant.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use meshwork::fair::{ExecutorOptions, FairExecutor, TenantSet};

use super::Measured;
use super::bystander::{Delays, TICK, spin};
use super::storm::Connection;

const TENANTS: usize = 32;
const EACH: usize = 500;
const LASTS: Duration = Duration::from_secs(2);
/// The tenants' weights in the weighted scenario.
const WEIGHTS: [u32; 3] = [1, 2, 4];

/// Runs the futures of one tenant.
type Spawn = Box<dyn Fn(usize, Vec<Connection>)>;

pub(crate) async fn tasks() -> Measured {
    flood(Box::new(|_, futures| {
        for future in futures {
            actix_rt::spawn(future);
        }
    }))
    .await
}

/// Measures one task per tenant, each polling a `FuturesUnordered`.
pub(crate) async fn unordered() -> Measured {
    flood(Box::new(|_, futures| {
        let mut set = FuturesUnordered::from_iter(futures);
        actix_rt::spawn(async move { while set.next().await.is_some() {} });
    }))
    .await
}

pub(crate) async fn sets() -> Measured {
    flood(Box::new(|_, futures| {
        let mut set = TenantSet::from_iter(futures);
        actix_rt::spawn(async move { while set.next().await.is_some() {} });
    }))
    .await
}

pub(crate) async fn executor() -> Measured {
    let executor = FairExecutor::start(ExecutorOptions::default());
    let measured = flood(Box::new(move |tenant, futures| {
        for future in futures {
            executor.spawn(tenant, future).expect("there is room");
        }
    }))
    .await;
    Measured { weights_off: weighted().await, ..measured }
}

/// Spins for `step` and yields, forever. Tenants use different values of `step`, to show that
/// shares are measured in time, not in polls.
async fn busy_loop(step: Duration, used: Rc<Cell<Duration>>) {
    loop {
        let began = Instant::now();
        spin(step);
        used.set(used.get() + began.elapsed());
        tokio::task::yield_now().await;
    }
}

async fn flood(spawn: Spawn) -> Measured {
    let used: Vec<Rc<Cell<Duration>>> = (0..TENANTS).map(|_| Rc::default()).collect();
    for (tenant, used) in used.iter().enumerate() {
        let step = Duration::from_micros(5 + tenant as u64 % 4 * 5);
        let futures = (0..EACH).map(|_| Box::pin(busy_loop(step, used.clone())) as Connection);
        spawn(tenant, futures.collect());
    }
    let late = Delays::default();
    let noted = late.clone();
    let quiet = async move {
        loop {
            let due = Instant::now() + TICK;
            actix_rt::time::sleep_until(due.into()).await;
            noted.note(due.elapsed());
        }
    };
    spawn(TENANTS, vec![Box::pin(quiet)]);
    actix_rt::time::sleep(LASTS).await;
    let used: Vec<f64> = used.iter().map(|used| used.get().as_secs_f64()).collect();
    Measured { jain: jain(&used), ..late.measured() }
}

/// Returns Jain's fairness index: 1 if all shares are equal, and 1 / n if one tenant has
/// everything.
fn jain(shares: &[f64]) -> f64 {
    let (sum, squares) = (shares.iter().sum::<f64>(), shares.iter().map(|x| x * x).sum::<f64>());
    sum * sum / (shares.len() as f64 * squares)
}

/// Returns the largest relative deviation of three tenants from their weighted shares.
async fn weighted() -> f64 {
    let weight = Rc::new(|tenant: &usize| WEIGHTS[*tenant]);
    let executor = FairExecutor::start(ExecutorOptions { weight, ..ExecutorOptions::default() });
    let mut used = BTreeMap::new();
    for (tenant, weight) in WEIGHTS.into_iter().enumerate() {
        let time: Rc<Cell<Duration>> = Rc::default();
        used.insert(weight, time.clone());
        for _ in 0..EACH {
            let future = busy_loop(Duration::from_micros(10), time.clone());
            executor.spawn(tenant, future).expect("there is room");
        }
    }
    // The previous scenario's executor is still running on this thread during this measurement.
    actix_rt::time::sleep(LASTS).await;
    let all: f64 = used.values().map(|used| used.get().as_secs_f64()).sum();
    let weights = f64::from(WEIGHTS.iter().sum::<u32>());
    let off = used.iter().map(|(weight, used)| {
        let due = all * f64::from(*weight) / weights;
        (used.get().as_secs_f64() / due - 1.0).abs()
    });
    off.fold(0.0, f64::max)
}
