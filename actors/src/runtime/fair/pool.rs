//! A thread pool for blocking work, shared fairly among tenants.

use std::collections::{HashMap, VecDeque};
use std::future::Future;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{fmt, io};

use meshwork_protocol::fair::bounds::TENANT_QUANTUM;
use meshwork_protocol::fair::{Ledger, RoundRobin, Usage};
use meshwork_protocol::id::Tenant;
use tokio::sync::oneshot;

use super::executor::TenantKey;
use crate::runtime::guard::guarded;

/// How long an idle thread of the blocking pool waits for work before it exits. An idle thread
/// costs memory, and starting a new one costs 50 µs.
const POOL_IDLE_MAX: Duration = Duration::from_secs(10);

/// A bounded thread pool for blocking work, which shares thread time fairly among tenants.
///
/// Threads start on demand and exit after 10 seconds without work. The pool is cheap to clone. Work
/// that is queued when the last clone is dropped still runs.
///
/// # Examples
///
/// ```
/// # use meshwork_actors::runtime::fair::BlockingPool;
/// # actix::System::new().block_on(async {
/// let pool = BlockingPool::new(4, Default::default());
/// let sum = pool.run("acme", 1, || (1..=100).sum::<u32>()).await;
/// assert_eq!(sum, Ok(5050));
/// # });
/// ```
pub struct BlockingPool<K: TenantKey = Tenant>(Arc<PoolCloser<K>>);

/// Closes the pool when the last handle is dropped, so that the threads exit.
struct PoolCloser<K: TenantKey>(Arc<Shared<K>>);

struct Shared<K> {
    state: Mutex<PoolState<K>>,
    work: Condvar,
    threads_max: usize,
    ledger: Arc<Mutex<Ledger<K>>>,
}

struct PoolState<K> {
    waiting: HashMap<K, VecDeque<BlockingTask>>,
    /// The number of queued tasks across all tenants.
    count: usize,
    round: RoundRobin<K>,
    threads: usize,
    idle: usize,
    is_closed: bool,
}

/// Runs the work unless its caller has given up. Returns `true` if the work ran.
type BlockingTask = Box<dyn FnOnce() -> bool + Send>;

impl<K: TenantKey> BlockingPool<K> {
    /// Creates a pool of up to `threads_max` threads that records each tenant's usage in `ledger`.
    ///
    /// No thread starts until there is work. A `threads_max` of 0 is treated as 1.
    pub fn new(threads_max: usize, ledger: Arc<Mutex<Ledger<K>>>) -> Self {
        let state = PoolState {
            waiting: HashMap::new(),
            count: 0,
            round: RoundRobin::new(TENANT_QUANTUM),
            threads: 0,
            idle: 0,
            is_closed: false,
        };
        Self(Arc::new(PoolCloser(Arc::new(Shared {
            state: Mutex::new(state),
            work: Condvar::new(),
            threads_max: threads_max.max(1),
            ledger,
        }))))
    }

    /// Runs `work` on a pool thread on behalf of `tenant`, whose share of the pool is set by
    /// `weight`.
    ///
    /// Dropping the returned future cancels the work if it has not started. Work that has started
    /// runs to completion.
    ///
    /// # Errors
    ///
    /// Returns the panic message if `work` panics, or the reason if no thread could be started.
    #[doc(alias = "spawn_blocking")]
    pub fn run<T, W>(
        &self,
        tenant: K,
        weight: u32,
        work: W,
    ) -> impl Future<Output = Result<T, String>> + use<T, W, K>
    where
        T: Send + 'static,
        W: FnOnce() -> T + Send + 'static,
    {
        let (answer, answered) = oneshot::channel();
        let task: BlockingTask = Box::new(move || {
            let is_wanted = !answer.is_closed();
            if is_wanted {
                // The caller may give up meanwhile.
                drop(answer.send(guarded(work)));
            }
            is_wanted
        });
        let started = self.0.0.submit(tenant, weight, task);
        async move {
            started.map_err(|error| format!("no thread could be started: {error}"))?;
            answered
                .await
                .unwrap_or_else(|_| Err("the blocking task was dropped before it ran".into()))
        }
    }
}

impl<K: TenantKey> Shared<K> {
    fn state(&self) -> MutexGuard<'_, PoolState<K>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn submit(self: &Arc<Self>, tenant: K, weight: u32, task: BlockingTask) -> io::Result<()> {
        let mut state = self.state();
        state.round.ready(&tenant, weight);
        state.waiting.entry(tenant).or_default().push_back(task);
        state.count += 1;
        if state.count <= state.idle || state.threads >= self.threads_max {
            self.work.notify_one();
            return Ok(());
        }
        state.threads += 1;
        let shared = self.clone();
        let thread = std::thread::Builder::new().name("meshwork-blocking".into());
        match thread.spawn(move || shared.work()) {
            Ok(_) => Ok(()),
            Err(_) if state.threads > 1 => {
                // One of the existing threads will run the task later.
                state.threads -= 1;
                Ok(())
            }
            Err(error) => {
                state.threads -= 1;
                state.waiting.clear();
                state.count = 0;
                state.round = RoundRobin::new(TENANT_QUANTUM);
                Err(error)
            }
        }
    }

    /// Runs the main loop of a pool thread.
    fn work(&self) {
        let mut state = self.state();
        loop {
            if let Some((tenant, task)) = state.next() {
                drop(state);
                let began = Instant::now();
                // Dropping the closure or its result may panic, which must not kill this shared
                // thread.
                let has_run = guarded(task).unwrap_or(true);
                let busy = began.elapsed();
                if has_run {
                    let usage = Usage { busy, ..Usage::default() };
                    let mut ledger = self.ledger.lock().unwrap_or_else(PoisonError::into_inner);
                    ledger.add(&tenant, &usage);
                }
                state = self.state();
                state.round.charge(&tenant, busy);
                continue;
            }
            if state.is_closed {
                break;
            }
            state.idle += 1;
            let waited = self.work.wait_timeout(state, POOL_IDLE_MAX);
            let (woken, timeout) = waited.unwrap_or_else(PoisonError::into_inner);
            state = woken;
            state.idle -= 1;
            if timeout.timed_out() && state.waiting.is_empty() {
                break;
            }
        }
        state.threads -= 1;
    }
}

impl<K: TenantKey> PoolState<K> {
    /// Pops a task of the next tenant in the rotation.
    fn next(&mut self) -> Option<(K, BlockingTask)> {
        let (tenant, _) = self.round.begin()?;
        let tasks = self.waiting.get_mut(&tenant)?;
        let task = tasks.pop_front()?;
        self.count -= 1;
        let is_more = !tasks.is_empty();
        if !is_more {
            self.waiting.remove(&tenant);
        }
        // A tenant's tasks may run concurrently, so each is charged only when it finishes.
        self.round.end(&tenant, Duration::ZERO, is_more);
        Some((tenant, task))
    }
}

impl<K: TenantKey> Drop for PoolCloser<K> {
    fn drop(&mut self) {
        self.0.state().is_closed = true;
        self.0.work.notify_all();
    }
}

impl<K: TenantKey> Clone for BlockingPool<K> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<K: TenantKey> fmt::Debug for BlockingPool<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BlockingPool").field("threads_max", &self.0.0.threads_max).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    fn pool(threads: usize) -> BlockingPool<char> {
        BlockingPool::new(threads, Arc::default())
    }

    #[test_macros::actix]
    async fn tenants_run_round_robin_regardless_of_backlog() {
        let pool = pool(1);
        // Use a long quantum. With a short one, a tenant would exceed its quantum if the OS
        // preempted the thread, which would change the order.
        pool.0.0.state().round = RoundRobin::new(Duration::from_secs(60));
        let ((begin, begun), (hold, held)) = (mpsc::channel(), mpsc::channel::<()>());
        let first =
            pool.run('x', 1, move || assert!(begin.send(()).is_ok() && held.recv().is_err()));
        begun.recv().unwrap();
        let order = Arc::new(Mutex::new(String::new()));
        let work = |tenant| {
            let order = order.clone();
            pool.run(tenant, 1, move || order.lock().unwrap().push(tenant))
        };
        let rest: Vec<_> = "aaaabbc".chars().map(work).collect();
        drop(hold);
        first.await.unwrap();
        for done in rest {
            done.await.unwrap();
        }
        assert_eq!(*order.lock().unwrap(), "aabacba");
    }

    #[test_macros::actix]
    async fn pool_returns_a_panic_as_an_error_and_skips_abandoned_tasks() {
        let pool = pool(1);
        let (hold, held) = mpsc::channel::<()>();
        let first = pool.run('a', 1, move || assert!(held.recv().is_err()));
        let dropped = pool.run('a', 1, || panic!("nobody waits for it"));
        drop(dropped);
        let panics = pool.run('a', 1, || panic!("unlucky"));
        let last = pool.run('a', 1, || 7);
        drop(hold);
        assert_eq!(first.await, Ok(()));
        assert_eq!(panics.await, Err::<(), _>("unlucky".into()));
        assert_eq!(last.await, Ok(7));
    }

    #[test_macros::actix]
    async fn thread_survives_panic_in_destructor() {
        struct Bomb;

        impl Drop for Bomb {
            fn drop(&mut self) {
                panic!("in a drop");
            }
        }

        let pool = pool(1);
        let (hold, held) = mpsc::channel::<()>();
        let first = pool.run('a', 1, move || assert!(held.recv().is_err()));
        let bomb = Bomb;
        drop(pool.run('a', 1, move || std::mem::forget(bomb)));
        drop(hold);
        first.await.unwrap();
        assert_eq!(pool.run('a', 1, || 7).await, Ok(7));
    }

    #[test_macros::actix]
    async fn pool_runs_up_to_threads_max_tasks_concurrently() {
        let pool = pool(3);
        let barrier = Arc::new(std::sync::Barrier::new(3));
        let meet = || {
            let barrier = barrier.clone();
            pool.run('a', 1, move || barrier.wait().is_leader())
        };
        // Each task waits for two others, so a pool of two threads would deadlock.
        let all: Vec<_> = (0..9).map(|_| meet()).collect();
        for met in all {
            met.await.unwrap();
        }
        assert_eq!(pool.0.0.state().threads, 3);
    }
}
