//! The queue of requests for one connection.
//!
//! It drives a [`Batcher`]: while the server executes one batch, new requests accumulate for the
//! next.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use actix::dev::OneshotSender;
use actix_rt::time::Instant;
use meshwork_protocol::machine::Machine;
use meshwork_protocol::store::batch::{Batcher, Effect, Input, Precedence};
use meshwork_protocol::store::fair_queue::Account;
use meshwork_protocol::store::{Request, StoreError, StoreResult};
use tokio::sync::Notify;

use crate::runtime::clock::Clock;
use crate::store::reply::Caller;

/// A request, and the caller that waits for its reply.
pub(super) struct PendingRequest<R: Request> {
    pub(super) request: R,
    /// The account that the request is charged to, if it has one.
    pub(super) account: Option<Account>,
    /// The time at which the request times out.
    pub(super) deadline: Instant,
    pub(super) caller: Option<Caller<R::Response>>,
}

impl<R: Request> PendingRequest<R> {
    pub(super) fn answer(self, answer: StoreResult<R::Response>) {
        if let Some(caller) = self.caller {
            caller.send(answer);
        }
    }
}

/// A request that can wait in a queue.
pub(super) trait QueuedRequest {
    fn fail(self, error: StoreError);
}

/// A caller that waits for a queue to close.
pub(super) type Closer = OneshotSender<()>;

/// The next batch for a queue's worker to execute.
pub(super) struct NextBatch<T> {
    pub(super) batch: Vec<T>,
    /// Whether further requests are queued.
    pub(super) has_more: bool,
    /// The callers that wait for the queue to close. Set only if this is the last batch.
    pub(super) closers: Option<Vec<Closer>>,
}

/// The queue of one connection. Clones share the queue.
pub(super) struct RequestQueue<T> {
    /// `None` once the queue has been abandoned.
    batcher: Arc<Mutex<Option<Batcher<T, Closer>>>>,
    batch_ready: Arc<Notify>,
}

impl<T> Clone for RequestQueue<T> {
    fn clone(&self) -> Self {
        Self { batcher: self.batcher.clone(), batch_ready: self.batch_ready.clone() }
    }
}

impl<T> Default for RequestQueue<T> {
    fn default() -> Self {
        Self {
            batcher: Arc::new(Mutex::new(Some(Batcher::default()))),
            batch_ready: Arc::default(),
        }
    }
}

impl<T: QueuedRequest> RequestQueue<T> {
    /// Queues a request, or fails it if the queue is full or closed.
    pub(super) fn push(
        &self,
        precedence: Precedence,
        account: Option<Account>,
        units: usize,
        request: T,
    ) {
        self.input(Input::Arrived { precedence, units, account, request });
    }

    /// Refuses further requests, and notifies `closer` when the queued ones are done.
    pub(super) fn close(&self, closer: Closer) {
        self.input(Input::Close(closer));
    }

    /// Drops the queued requests, whose callers then see that the store has stopped.
    pub(super) fn abandon(&self) {
        let batcher = self.lock().take();
        drop(batcher);
    }

    /// Waits for the next batch. This method is cancel safe.
    pub(super) async fn next(&self) -> NextBatch<T> {
        self.batch_ready.notified().await;
        self.input(Input::Flush)
    }

    /// Returns the requests that have arrived since the last batch.
    pub(super) fn more(&self) -> NextBatch<T> {
        self.input(Input::Flush)
    }

    fn input(&self, input: Input<T, Closer>) -> NextBatch<T> {
        let mut next = NextBatch { batch: Vec::new(), has_more: false, closers: None };
        let mut batcher = self.lock();
        let Some(batcher) = &mut *batcher else {
            if let Input::Arrived { request, .. } = input {
                request.fail(StoreError::Stopped);
            }
            return next;
        };
        batcher.handle(Clock.coarse(), input);
        while let Some(effect) = batcher.poll_effect() {
            match effect {
                Effect::Schedule => {
                    next.has_more = true;
                    self.batch_ready.notify_one();
                }
                Effect::Refuse(request, error) => request.fail(error),
                Effect::Commit(batch) => next.batch = batch.writes,
                Effect::Closed(closers) => next.closers = Some(closers),
            }
        }
        next
    }

    fn lock(&self) -> MutexGuard<'_, Option<Batcher<T, Closer>>> {
        self.batcher.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
