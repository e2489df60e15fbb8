//! The queue of requests for one connection.
//!
//! It drives a [`Batcher`]: while the server executes one batch, new requests accumulate for the
//! next.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use actix::dev::OneshotSender;
use meshwork_protocol::machine::Machine;
use meshwork_protocol::store::batch::{Batcher, Effect, Input, Lane as Turn};
use meshwork_protocol::store::{Request, StoreError, StoreResult};
use meshwork_protocol::time::Instant;
use tokio::sync::Notify;

/// A request, and the caller that waits for the answer.
pub(super) struct Pending<R: Request> {
    pub(super) request: R,
    pub(super) caller: Option<OneshotSender<StoreResult<R::Response>>>,
}

impl<R: Request> Pending<R> {
    pub(super) fn answer(self, answer: StoreResult<R::Response>) {
        if let Some(caller) = self.caller {
            // Who no longer listens has given up.
            let _ = caller.send(answer);
        }
    }
}

/// What can wait in a lane.
pub(super) trait Waits {
    /// Answers with an error.
    fn fail(self, error: StoreError);
}

type Caller = Option<OneshotSender<()>>;

/// The entrance to a connection. Its clones are one.
pub(super) struct Lane<T> {
    /// Until nobody serves it any more.
    batcher: Arc<Mutex<Option<Batcher<T, Caller>>>>,
    turn: Arc<Notify>,
}

impl<T> Clone for Lane<T> {
    fn clone(&self) -> Self {
        Self { batcher: self.batcher.clone(), turn: self.turn.clone() }
    }
}

impl<T> Default for Lane<T> {
    fn default() -> Self {
        Self { batcher: Arc::new(Mutex::new(Some(Batcher::default()))), turn: Arc::default() }
    }
}

impl<T> fmt::Debug for Lane<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lane").finish_non_exhaustive()
    }
}

impl<T: Waits> Lane<T> {
    fn lock(&self) -> MutexGuard<'_, Option<Batcher<T, Caller>>> {
        self.batcher.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lets a request wait, or refuses it.
    pub(super) fn push(&self, turn: Turn, units: usize, request: T) {
        self.input(Input::Arrived { lane: turn, units, request });
    }

    /// Lets nothing more in, and tells the caller when all is done.
    pub(super) fn close(&self, caller: OneshotSender<()>) {
        self.input(Input::Close(Some(caller)));
    }

    fn input(&self, input: Input<T, Caller>) {
        let mut batcher = self.lock();
        let Some(batcher) = &mut *batcher else {
            if let Input::Arrived { request, .. } = input {
                request.fail(StoreError::Stopped);
            }
            return;
        };
        batcher.handle(Instant::ZERO, input);
        while let Some(effect) = batcher.poll_effect() {
            match effect {
                Effect::Schedule => self.turn.notify_one(),
                Effect::Refuse(request, error) => request.fail(error),
                // They come of turns.
                Effect::Commit(_) | Effect::Closed(_) => {}
            }
        }
    }

    /// Has each batch done by `run`, until the lane is closed.
    pub(super) async fn serve(self, mut run: impl AsyncFnMut(Vec<T>)) {
        let served = Served(self);
        let lane = &served.0;
        loop {
            lane.turn.notified().await;
            // All at once: what arrives while a batch is done has effects of its own.
            let mut effects = Vec::new();
            if let Some(batcher) = &mut *lane.lock() {
                batcher.handle(Instant::ZERO, Input::Turn);
                effects.extend(std::iter::from_fn(|| batcher.poll_effect()));
            }
            let mut closed = None;
            for effect in effects {
                match effect {
                    Effect::Commit(batch) => {
                        run(batch.writes.into_iter().chain(batch.reads).collect()).await;
                    }
                    Effect::Schedule => lane.turn.notify_one(),
                    Effect::Refuse(request, error) => request.fail(error),
                    Effect::Closed(callers) => closed = Some(callers),
                }
            }
            if let Some(callers) = closed {
                for caller in callers.into_iter().flatten() {
                    let _ = caller.send(());
                }
                return;
            }
        }
    }
}

/// Callers that wait in a lane which nobody serves any more are told so, also where a panic has ended that.
struct Served<T: Waits>(Lane<T>);

impl<T: Waits> Drop for Served<T> {
    fn drop(&mut self) {
        let batcher = self.0.lock().take();
        drop(batcher);
    }
}
