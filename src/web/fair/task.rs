//! Tasks that can move from one tenant to another while they run.
//!
//! A connection's tenant is known only after a request has been parsed, and can differ for the next
//! request. An executor therefore holds a *carrier* that polls the task, rather than the task
//! itself. Moving a task spawns a new carrier, and the previous carrier exits.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Instant;

use futures_util::future::LocalBoxFuture;
use meshwork_actors::runtime::fair::{FairExecutor, Refused, TenantKey};

thread_local! {
    /// The task that this thread is polling.
    static CURRENT: RefCell<Option<Rc<MovableTask>>> = const { RefCell::new(None) };
    /// The number of task polls that this thread has started.
    static POLLS: Cell<u64> = const { Cell::new(0) };
}

/// Spawns `future` on behalf of the tenant whose code calls this function.
///
/// Use this function in place of `actix_web::rt::spawn` for work that outlives a handler, such as
/// the message loop of a WebSocket. The future runs on the current thread. The tenant is charged
/// for the future's time, and for any futures that the future spawns in turn. The future keeps
/// running if the client disconnects. If the future panics, the panic is logged and other futures
/// keep running.
///
/// If the caller runs under neither [`Tenants`](super::Tenants) nor a
/// [`FairServer`](super::FairServer), the future becomes an ordinary task.
///
/// # Errors
///
/// Returns [`Refused`] and drops the future if a limit in
/// [`Tenants::options`](super::Tenants::options) is reached or the worker has stopped.
///
/// # Panics
///
/// Panics if called outside an actix `System` or a tokio `LocalSet`.
///
/// # Examples
///
/// ```
/// use actix_web::{HttpResponse, error::ErrorTooManyRequests};
///
/// # async fn rebuild_index() {}
/// async fn reindex() -> actix_web::Result<HttpResponse> {
///     meshwork::web::fair::spawn(rebuild_index()).map_err(ErrorTooManyRequests)?;
///     Ok(HttpResponse::Accepted().finish())
/// }
/// ```
pub fn spawn(future: impl Future<Output = ()> + 'static) -> Result<(), Refused> {
    let Some(parent) = MovableTask::current() else {
        actix_rt::spawn(future);
        return Ok(());
    };
    let queue = parent.queue.borrow().clone();
    MovableTask::start(queue, TaskKind::Other, future)
}

/// One tenant's queue in one executor, with the type of the tenant's key erased.
#[derive(Clone)]
pub(super) struct TenantQueue(Rc<dyn Fn(TaskCarrier) -> Result<(), Refused>>);

impl TenantQueue {
    pub(super) fn new<K: TenantKey>(executor: &FairExecutor<K>, tenant: K) -> Self {
        let executor = executor.clone();
        Self(Rc::new(move |carrier| {
            executor.spawn(tenant.clone(), poll_fn(move |cx| carrier.poll(cx)))
        }))
    }
}

/// The kind of work that a task runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TaskKind {
    /// An HTTP/1 connection. It serves one request at a time, so it can move to that request's
    /// tenant.
    Connection,
    /// A single request or a spawned future.
    Other,
}

/// A future that runs in a [`TenantQueue`].
pub(super) struct MovableTask {
    pub(super) kind: TaskKind,
    /// The future is taken out during each poll, so that it is never polled again after a panic.
    future: Cell<Option<LocalBoxFuture<'static, ()>>>,
    queue: RefCell<TenantQueue>,
    /// The number of moves so far. Only the carrier with this number may poll the future.
    moves: Cell<u64>,
    poll_started: Cell<Instant>,
    /// The waker of the current `TaskCarrier`. A move wakes that carrier, so that it exits even if
    /// the move happens between polls.
    waker: Cell<Option<Waker>>,
}

impl MovableTask {
    /// Runs `future` in `queue`.
    pub(super) fn start(
        queue: TenantQueue,
        kind: TaskKind,
        future: impl Future<Output = ()> + 'static,
    ) -> Result<(), Refused> {
        let spawn = queue.0.clone();
        let task = Rc::new(Self {
            kind,
            future: Cell::new(Some(Box::pin(future))),
            queue: RefCell::new(queue),
            moves: Cell::new(0),
            poll_started: Cell::new(Instant::now()),
            waker: Cell::new(None),
        });
        spawn(TaskCarrier { task, number: 0 })
    }

    /// Returns the task that is being polled.
    pub(super) fn current() -> Option<Rc<Self>> {
        CURRENT.with_borrow(Clone::clone)
    }

    /// Makes all later polls happen in `queue`. On an error, the task stays where it is.
    pub(super) fn move_to(self: Rc<Self>, queue: TenantQueue) -> Result<(), Refused> {
        let number = self.moves.get() + 1;
        (queue.0)(TaskCarrier { task: self.clone(), number })?;
        self.moves.set(number);
        self.queue.replace(queue);
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
        Ok(())
    }

    /// Returns when the task's latest poll started.
    pub(super) fn poll_started(&self) -> Instant {
        self.poll_started.get()
    }
}

/// Returns a number that identifies the current poll of a task on this thread.
pub(super) fn poll_number() -> u64 {
    POLLS.get()
}

/// Waits until the current poll of the task has ended.
///
/// Returning `Pending` once would not do, because actix-http polls a new request's future several
/// times within one poll of the connection.
pub(super) async fn next_poll() {
    let current = poll_number();
    poll_fn(|cx| {
        if poll_number() != current {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Polls a task until the task finishes or moves.
struct TaskCarrier {
    task: Rc<MovableTask>,
    number: u64,
}

impl TaskCarrier {
    fn poll(&self, cx: &mut Context<'_>) -> Poll<()> {
        let has_moved = || self.task.moves.get() != self.number;
        if has_moved() {
            return Poll::Ready(());
        }
        let Some(mut future) = self.task.future.take() else { return Poll::Ready(()) };
        let _entered = Entered::new(&self.task);
        self.task.waker.take();
        if future.as_mut().poll(cx).is_ready() {
            return Poll::Ready(());
        }
        self.task.future.set(Some(future));
        if has_moved() {
            return Poll::Ready(());
        }
        self.task.waker.set(Some(cx.waker().clone()));
        Poll::Pending
    }
}

/// Makes a task the current one, until the end of its poll or a panic.
struct Entered {
    previous: Option<Rc<MovableTask>>,
}

impl Entered {
    fn new(task: &Rc<MovableTask>) -> Self {
        POLLS.set(POLLS.get() + 1);
        task.poll_started.set(Instant::now());
        Self { previous: CURRENT.replace(Some(task.clone())) }
    }
}

impl Drop for Entered {
    fn drop(&mut self) {
        CURRENT.set(self.previous.take());
    }
}
