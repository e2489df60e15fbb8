//! The state of one attempt of a simulated flow, and the events that its futures can await.
//!
//! The simulation uses no wakers. Instead, the attempt is polled after each event, and at the
//! earliest deadline that it is waiting for.

use std::cell::{Cell, RefCell, RefMut};
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use crate::dispatch::executor::{Input, Serial};
use crate::flow::{FlowStop, Journal};
use crate::job::ClaimedJob;
use crate::output::writer::OutputWriter;
use crate::sim::jobs::messages::{FlowReply, SimStoreCall, StepBegan};
use crate::store::flows::runs::StoredFlow;
use crate::store::{SaveStep, Saved, StoreResult};
use crate::time::Instant;

/// The maximum number of tries for a handler's store request.
const TRIES: usize = 3;

pub(in crate::sim::jobs) enum Action {
    Ask(SimStoreCall),
    Executor(Input),
    Began(StepBegan),
}

struct FlowRequest {
    call: SimStoreCall,
    tries: usize,
    reply: Option<StoreResult<FlowReply>>,
}

pub(super) struct FlowAttempt {
    pub(super) serial: Serial,
    pub(super) job: Arc<ClaimedJob>,
    /// The time by the node's clock.
    pub(super) clock: Cell<Instant>,
    pub(super) wakes_at: Cell<Option<Instant>>,
    pub(super) is_cancelled: Cell<bool>,
    pub(super) has_hints: Cell<bool>,
    /// Whether the handler has returned or was dropped.
    pub(super) is_concluding: Cell<bool>,
    /// Whether the executor granted the latest slot request, once it has replied.
    pub(super) slot: Cell<Option<bool>>,
    pub(super) actions: RefCell<Vec<Action>>,
    /// See [`StepBegan::history`].
    pub(super) history: RefCell<Vec<(String, Arc<str>)>>,
    pub(super) output: RefCell<OutputWriter>,
    journal: RefCell<Journal>,
    loaded_at: Cell<Instant>,
    requests: RefCell<Vec<FlowRequest>>,
    /// The number of the request that stores the journal's latest batch of notes (handled failures,
    /// and the order of concurrent steps).
    notes: Cell<Option<usize>>,
}

/// Waits until `check` returns a value.
pub(super) async fn until<T>(mut check: impl FnMut() -> Option<T>) -> T {
    poll_fn(|_| check().map_or(Poll::Pending, Poll::Ready)).await
}

impl FlowAttempt {
    pub(super) fn new(now: Instant, serial: Serial, job: Arc<ClaimedJob>) -> Self {
        Self {
            output: OutputWriter::new(1, job.attempt).into(),
            serial,
            job,
            clock: now.into(),
            wakes_at: None.into(),
            is_cancelled: false.into(),
            has_hints: false.into(),
            is_concluding: false.into(),
            slot: None.into(),
            actions: RefCell::default(),
            history: RefCell::default(),
            journal: Journal::new(StoredFlow::default(), 0).into(),
            loaded_at: now.into(),
            requests: RefCell::default(),
            notes: None.into(),
        }
    }

    pub(super) fn load(&self, stored: StoredFlow) {
        self.journal.replace(Journal::new(stored, 0));
        self.loaded_at.set(self.clock.get());
    }

    pub(super) fn journal(&self) -> RefMut<'_, Journal> {
        self.journal.borrow_mut()
    }

    /// Returns the time on the journal's clock, which starts at zero when the journal is loaded.
    pub(super) fn now(&self) -> Instant {
        Instant::ZERO + self.clock.get().saturating_since(self.loaded_at.get())
    }

    pub(super) fn act(&self, action: Action) {
        self.actions.borrow_mut().push(action);
    }

    pub(super) fn wake_in(&self, delay: Duration) {
        let at = self.clock.get() + delay;
        self.wakes_at.update(|known| Some(known.map_or(at, |known| known.min(at))));
    }

    /// Waits until `check` returns `true`. Returns `false` if `limit` elapses first.
    pub(super) async fn within(&self, limit: Duration, check: impl Fn() -> bool) -> bool {
        let end = self.now() + limit;
        until(|| {
            let (holds, left) = (check(), end.saturating_since(self.now()));
            if holds || left.is_zero() {
                return Some(holds);
            }
            self.wake_in(left);
            None
        })
        .await
    }

    /// Passes a new request number to `call`, sends the resulting request, and returns the number.
    pub(super) fn send(&self, call: impl FnOnce(usize) -> SimStoreCall) -> usize {
        let mut requests = self.requests.borrow_mut();
        let call = call(requests.len());
        self.act(Action::Ask(call.clone()));
        requests.push(FlowRequest { call, tries: 1, reply: None });
        requests.len() - 1
    }

    pub(super) fn replied(&self, nth: usize, reply: StoreResult<FlowReply>) {
        let request = &mut self.requests.borrow_mut()[nth];
        if reply.is_err() && request.tries < TRIES {
            request.tries += 1;
            self.act(Action::Ask(request.call.clone()));
        } else {
            request.reply = Some(reply);
        }
    }

    pub(super) async fn reply(&self, nth: usize) -> StoreResult<FlowReply> {
        until(|| self.requests.borrow()[nth].reply.clone()).await
    }

    pub(super) async fn all_replies(&self) {
        until(|| self.requests.borrow().iter().all(|it| it.reply.is_some()).then_some(())).await;
    }

    pub(super) fn write(&self, step: SaveStep) -> usize {
        self.send(|nth| SimStoreCall::Step(self.serial, nth, step))
    }

    /// Awaits the reply to a write. Returns `None` if the write failed or was rejected.
    pub(super) async fn written(&self, nth: usize) -> Option<Saved> {
        let Ok(FlowReply::Saved(saved)) = self.reply(nth).await else { return None };
        if matches!(saved, Saved::Last | Saved::Cancelled) {
            self.journal().stop(FlowStop::Cancelled);
        }
        Some(saved).filter(|it| !matches!(it, Saved::NotOwner | Saved::Cancelled))
    }

    /// Stores the journal's pending notes (handled failures, and the order of concurrent steps),
    /// one batch at a time.
    pub(super) async fn store_notes(&self) -> Option<()> {
        let needed = self.journal().batches_needed();
        loop {
            let latest = self.notes.get();
            if let Some(latest) = latest {
                self.written(latest).await?;
            }
            if latest == self.notes.get() {
                let Some(batch) = self.journal().next_batch(self.job.claim(), needed) else {
                    return Some(());
                };
                self.notes.set(Some(self.write(batch)));
            }
        }
    }
}
