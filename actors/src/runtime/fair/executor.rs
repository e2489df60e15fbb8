//! Runs the futures of many tenants on one thread, and shares the thread's time among them by
//! weight.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::fmt;
use std::future::Future;
use std::hash::Hash;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use indexmap::IndexMap;
use meshwork_protocol::fair::bounds::{TENANT_QUANTUM, TENANTS_IDLE_MAX};
use meshwork_protocol::fair::{Ledger, RoundRobin, Usage};
use meshwork_protocol::id::Tenant;
use tokio::task::coop::{has_budget_remaining, poll_proceed};

use super::budget::{Budget, SliceOutcome, Streak, defer};
use super::future_set::{FutureSet, FutureWaker};
use crate::runtime::guard::Guarded;
use crate::runtime::task::spawn;

/// A poll that takes at least this long counts as a stall of its thread. Time slicing cannot
/// protect the other tenants from such a poll.
const STALLING_POLL: Duration = Duration::from_millis(100);

/// The default maximum number of futures in a fair executor, which is about as many connections as
/// a process can have.
const TENANT_FUTURES_MAX: usize = 1 << 16;

/// A type that identifies a tenant. Implemented for every type that meets the bounds.
pub trait TenantKey: Clone + Ord + Hash + Unpin + Send + Sync + fmt::Debug + 'static {}

impl<K: Clone + Ord + Hash + Unpin + Send + Sync + fmt::Debug + 'static> TenantKey for K {}

/// Options for a [`FairExecutor`].
#[derive(Clone)]
pub struct ExecutorOptions<K = Tenant> {
    /// The time slice that a tenant with weight 1 gets in each round of round-robin scheduling.
    /// Must be between 1 microsecond and 1 second. Defaults to 100 microseconds.
    pub quantum: Duration,
    /// How long the executor runs futures before it yields to the thread's timers, sockets and
    /// actors. Defaults to [`Budget::default`].
    pub turn: Budget,
    /// The maximum number of unfinished futures per tenant. Defaults to 32,768.
    pub tenant_max: usize,
    /// The maximum number of unfinished futures across all tenants. Defaults to 65,536.
    pub max: usize,
    /// A function that returns a tenant's weight, from 1 to 1,000. By default every tenant has
    /// weight 1.
    pub weight: Rc<dyn Fn(&K) -> u32>,
}

impl<K> Default for ExecutorOptions<K> {
    /// Returns options with equal weights, a quantum of 100 microseconds, and room for 65,536
    /// futures, at most half of them from one tenant.
    fn default() -> Self {
        Self {
            quantum: TENANT_QUANTUM,
            turn: Budget::default(),
            tenant_max: TENANT_FUTURES_MAX / 2,
            max: TENANT_FUTURES_MAX,
            weight: Rc::new(|_| 1),
        }
    }
}

impl<K> fmt::Debug for ExecutorOptions<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ExecutorOptions").field("quantum", &self.quantum).finish_non_exhaustive()
    }
}

/// The error returned when a [`FairExecutor`] rejects a future. The future is dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Refused {
    /// The tenant has reached [`ExecutorOptions::tenant_max`]. Contains the tenant's number of
    /// futures.
    #[error(
        "the tenant has reached its limit of {0} futures on this executor; wait for one to finish \
         or raise tenant_max"
    )]
    TenantFull(usize),
    /// The executor has reached [`ExecutorOptions::max`]. Contains the total number of futures.
    #[error(
        "the executor has reached its limit of {0} futures; wait for one to finish or raise max"
    )]
    Full(usize),
    /// The executor has stopped.
    #[error("the executor has stopped")]
    Ended,
}

/// A single-threaded executor that shares its thread's time fairly among tenants.
///
/// Tenants run in rotation, and each is charged for the time spent polling its futures (deficit
/// round robin). A tenant therefore cannot increase its share with more futures, more messages or
/// longer polls. When a mostly idle tenant gets work, it runs as soon as the current time slice
/// ends, however busy the other tenants are. A single poll cannot be preempted, but its full
/// duration is charged to its tenant.
///
/// The executor is cheap to clone. After the last clone is dropped, its futures keep running until
/// they complete or the thread's runtime stops.
///
/// # Examples
///
/// ```
/// # use meshwork_actors::runtime::fair::{ExecutorOptions, FairExecutor};
/// actix::System::new().block_on(async {
///     let executor = FairExecutor::start(ExecutorOptions {
///         weight: std::rc::Rc::new(|tenant: &u32| if *tenant == 1 { 4 } else { 1 }),
///         ..ExecutorOptions::default()
///     });
///     executor.spawn(1, async { println!("tenant 1 has four times the share") }).unwrap();
/// });
/// ```
pub struct FairExecutor<K = Tenant> {
    spawned: Rc<RefCell<Spawned<K>>>,
    ledger: Arc<Mutex<Ledger<K>>>,
}

/// Newly spawned futures, and the waker of the task that runs them.
struct Spawned<K> {
    futures: Vec<(K, BoxedFuture)>,
    /// The number of unfinished futures per tenant, including those in `futures`.
    counts: IndexMap<K, usize>,
    count: usize,
    tenant_max: usize,
    max: usize,
    task: Option<Waker>,
    has_ended: bool,
}

type BoxedFuture = Pin<Box<dyn Future<Output = ()>>>;

impl<K: TenantKey> FairExecutor<K> {
    /// Starts an executor on the current arbiter.
    ///
    /// # Panics
    ///
    /// Panics if called outside an arbiter.
    pub fn start(options: ExecutorOptions<K>) -> Self {
        Self::with_ledger(options, Arc::default())
    }

    /// Starts an executor on the current arbiter that records each tenant's usage in `ledger`.
    ///
    /// # Panics
    ///
    /// Panics if called outside an arbiter.
    pub fn with_ledger(options: ExecutorOptions<K>, ledger: Arc<Mutex<Ledger<K>>>) -> Self {
        let spawned = Rc::new(RefCell::new(Spawned {
            futures: Vec::new(),
            counts: IndexMap::new(),
            count: 0,
            tenant_max: options.tenant_max,
            max: options.max,
            task: None,
            has_ended: false,
        }));
        spawn(ExecutorTask {
            futures: FutureSet::new(true),
            queues: IndexMap::new(),
            round: RoundRobin::new(options.quantum),
            woken: VecDeque::new(),
            spawned: Rc::downgrade(&spawned),
            kept: Some(spawned.clone()),
            ledger: ledger.clone(),
            flushed_at: Instant::now(),
            queues_after_flush: 0,
            streak: Streak::new(options.turn),
            options,
        });
        Self { spawned, ledger }
    }

    /// Spawns `future` on behalf of `tenant`.
    ///
    /// If the future panics, the panic is logged and other futures keep running.
    ///
    /// # Errors
    ///
    /// Returns [`Refused`] and drops the future if a limit is reached or the executor has stopped.
    pub fn spawn(
        &self,
        tenant: K,
        future: impl Future<Output = ()> + 'static,
    ) -> Result<(), Refused> {
        let mut spawned = self.spawned.borrow_mut();
        if spawned.has_ended {
            return Err(Refused::Ended);
        }
        if spawned.count >= spawned.max {
            return Err(Refused::Full(spawned.count));
        }
        let of_tenant = spawned.counts.get(&tenant).copied().unwrap_or(0);
        if of_tenant >= spawned.tenant_max {
            return Err(Refused::TenantFull(of_tenant));
        }
        spawned.counts.insert(tenant.clone(), of_tenant + 1);
        spawned.count += 1;
        let name = tenant.clone();
        let future = Box::pin(async move {
            if let Err(reason) = Guarded::new(future).await {
                tracing::error!(
                    tenant = ?name,
                    reason,
                    runbook = "docs/runbook/jobs.md#panic",
                    "a tenant's future panicked and was dropped; other futures continue",
                );
            }
        });
        spawned.futures.push((tenant, future));
        let task = spawned.task.take();
        drop(spawned);
        if let Some(task) = task {
            task.wake();
        }
        Ok(())
    }

    /// Returns the number of futures that have not completed.
    pub fn len(&self) -> usize {
        self.spawned.borrow().count
    }

    /// Returns `true` if all spawned futures have completed.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns each tenant's usage, which is updated about every 100 ms.
    ///
    /// The 64 busiest tenants are listed individually, and the rest are summed up.
    pub fn usage(&self) -> Ledger<K> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl<K> Drop for Spawned<K> {
    fn drop(&mut self) {
        if let Some(task) = self.task.take() {
            // No handle is left, so wake the task to let it exit.
            task.wake();
        }
    }
}

impl<K> Clone for FairExecutor<K> {
    fn clone(&self) -> Self {
        Self { spawned: self.spawned.clone(), ledger: self.ledger.clone() }
    }
}

impl<K> fmt::Debug for FairExecutor<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FairExecutor").finish_non_exhaustive()
    }
}

/// One tenant's woken futures, and its usage since the last flush to the ledger.
struct RunQueue<K> {
    woken: VecDeque<Arc<FutureWaker<K>>>,
    usage: Usage,
}

impl<K> Default for RunQueue<K> {
    fn default() -> Self {
        Self { woken: VecDeque::new(), usage: Usage::default() }
    }
}

/// How often usage is flushed to the ledger.
const FLUSH_INTERVAL: Duration = Duration::from_millis(100);

/// The task of an executor.
struct ExecutorTask<K> {
    futures: FutureSet<BoxedFuture, K>,
    /// The run queues of tenants that have woken futures or unflushed usage.
    queues: IndexMap<K, RunQueue<K>>,
    round: RoundRobin<K>,
    woken: VecDeque<Arc<FutureWaker<K>>>,
    spawned: Weak<RefCell<Spawned<K>>>,
    /// Keeps `spawned` alive while futures remain, because they may spawn more.
    kept: Option<Rc<RefCell<Spawned<K>>>>,
    ledger: Arc<Mutex<Ledger<K>>>,
    flushed_at: Instant,
    /// The number of run queues left after the last flush.
    queues_after_flush: usize,
    streak: Streak,
    options: ExecutorOptions<K>,
}

impl<K: TenantKey> ExecutorTask<K> {
    /// Moves newly spawned and woken futures into their tenants' run queues.
    fn collect(&mut self) {
        if let Some(spawned) = &self.kept {
            let futures = std::mem::take(&mut spawned.borrow_mut().futures);
            for (tenant, future) in futures {
                self.queues.entry(tenant.clone()).or_default().usage.begun += 1;
                self.futures.push(tenant, future);
            }
        }
        self.futures.take_woken(&mut self.woken);
        for waker in self.woken.drain(..) {
            self.round.ready(&waker.tag, (self.options.weight)(&waker.tag));
            match self.queues.get_mut(&waker.tag) {
                Some(queue) => queue.woken.push_back(waker),
                None => {
                    self.queues.entry(waker.tag.clone()).or_default().woken.push_back(waker);
                }
            }
        }
    }

    /// Runs one time slice, until the budget is spent or no future is ready.
    fn run_slice(&mut self, cx: &mut Context<'_>) -> SliceOutcome {
        let began = Instant::now();
        let mut now = began;
        let mut steps = 0;
        loop {
            self.collect();
            let Some((tenant, lasts)) = self.round.begin() else {
                return SliceOutcome { steps, took: now - began, is_spent: false };
            };
            let quantum_began = now;
            let mut is_over = false;
            while let Some(waker) = self.queues.get_mut(&tenant).and_then(|l| l.woken.pop_front()) {
                // Each poll consumes one unit of tokio's cooperative budget, as a socket read does.
                if let Poll::Ready(unit) = poll_proceed(cx) {
                    unit.made_progress();
                }
                let polled = now;
                let ups = self.futures.wake_ups(&waker, polled);
                let output = self.futures.poll(&waker);
                now = Instant::now();
                steps += 1;
                if output == Some(Poll::Ready(())) {
                    self.ended(&tenant);
                }
                if let Some(queue) = self.queues.get_mut(&tenant) {
                    let took = now - polled;
                    queue.usage.add(&Usage {
                        polls: u64::from(output.is_some()),
                        wakes: u64::from(ups.count),
                        delay: ups.delay,
                        delay_max: ups.delay,
                        busy: took,
                        busy_max: took,
                        ..Usage::default()
                    });
                    if took >= STALLING_POLL {
                        let mut ledger = self.ledger.lock().unwrap_or_else(PoisonError::into_inner);
                        ledger.add_stall(&tenant, &std::mem::take(&mut queue.usage), took);
                    }
                }
                is_over = steps >= self.options.turn.steps
                    || now - began >= self.options.turn.time
                    || !has_budget_remaining();
                if is_over || now - quantum_began >= lasts {
                    break;
                }
            }
            self.collect();
            let is_more = self.queues.get(&tenant).is_some_and(|queue| !queue.woken.is_empty());
            self.round.end(&tenant, now - quantum_began, is_more);
            if let Some(queue) = self.queues.get_mut(&tenant) {
                queue.usage.debt_max = queue.usage.debt_max.max(self.round.debt(&tenant));
            }
            if is_over {
                return SliceOutcome { steps, took: now - began, is_spent: true };
            }
        }
    }

    /// Updates the counts after a future of `tenant` has completed.
    fn ended(&self, tenant: &K) {
        let Some(spawned) = &self.kept else { return };
        let mut spawned = spawned.borrow_mut();
        spawned.count -= 1;
        if let Some(count) = spawned.counts.get_mut(tenant) {
            *count -= 1;
            if *count == 0 {
                spawned.counts.swap_remove(tenant);
            }
        }
    }

    /// Flushes usage to the ledger, and removes the run queues of idle tenants.
    fn flush_usage(&mut self) {
        if self.queues.is_empty() {
            return;
        }
        self.flushed_at = Instant::now();
        let mut ledger = self.ledger.lock().unwrap_or_else(PoisonError::into_inner);
        self.queues.retain(|tenant, queue| {
            if queue.usage != Usage::default() {
                ledger.add(tenant, &std::mem::take(&mut queue.usage));
            }
            !queue.woken.is_empty()
        });
        self.queues_after_flush = self.queues.len();
    }
}

impl<K> Drop for ExecutorTask<K> {
    fn drop(&mut self) {
        if let Some(spawned) = self.spawned.upgrade() {
            let mut spawned = spawned.borrow_mut();
            spawned.has_ended = true;
            let futures = std::mem::take(&mut spawned.futures);
            // Release the borrow first, because a future's destructor may try to spawn.
            drop(spawned);
            drop(futures);
        }
    }
}

impl<K: TenantKey> Future for ExecutorTask<K> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = self.get_mut();
        if this.streak.yield_if_spent(cx) {
            return Poll::Pending;
        }
        this.futures.unregister_task();
        if this.kept.is_none() {
            this.kept = this.spawned.upgrade();
        }
        if let Some(spawned) = &this.kept {
            // This slice collects new futures itself. A wake-up from `spawn` would only make the
            // runtime poll the task again immediately.
            spawned.borrow_mut().task = None;
        }
        let turn = this.run_slice(cx);
        let is_more = turn.is_spent || this.futures.register_task(cx.waker());
        this.streak.add(SliceOutcome { is_spent: is_more, ..turn });
        // Flush early if short-lived tenants pile up, to bound the number of run queues.
        let are_many = this.queues.len() > TENANTS_IDLE_MAX.max(2 * this.queues_after_flush);
        if !is_more || this.flushed_at.elapsed() >= FLUSH_INTERVAL || are_many {
            this.flush_usage();
        }
        if is_more {
            defer(cx);
            return Poll::Pending;
        }
        if let Some(spawned) = &this.kept {
            spawned.borrow_mut().task = Some(cx.waker().clone());
        }
        if this.futures.len() > 0 {
            return Poll::Pending;
        }
        // No futures remain, so only the handles keep the executor alive.
        this.kept = None;
        if this.spawned.strong_count() == 0 { Poll::Ready(()) } else { Poll::Pending }
    }
}
