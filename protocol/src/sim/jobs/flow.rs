//! The simulated handler of a flow, which runs a script using the production [rules](crate::flow).

mod attempt;
mod emit;
mod script;
mod steps;
mod supervisor;

use std::fmt;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

pub(super) use self::attempt::Action;
use self::attempt::FlowAttempt;
use self::script::Script;
use super::attempt_script::AttemptAction;
use super::messages::FlowReply;
use crate::dispatch::executor::Serial;
use crate::job::{AttemptEnd, ClaimedJob, RetryPolicy};
use crate::store::StoreResult;
use crate::time::Instant;

/// One attempt of a flow.
pub(super) struct Flow {
    attempt: Rc<FlowAttempt>,
    future: Pin<Box<dyn Future<Output = AttemptEnd>>>,
    /// Whether the flow has released its slot while staying in memory.
    pub(super) is_resident: bool,
}

impl Flow {
    /// Begins an attempt, if `act` is a flow.
    pub(super) fn begin(
        now: Instant,
        serial: Serial,
        job: &Arc<ClaimedJob>,
        act: AttemptAction,
        policy: RetryPolicy,
    ) -> Option<Self> {
        let (script, attempt) =
            (Script::of(act)?, Rc::new(FlowAttempt::new(now, serial, job.clone())));
        let future = Box::pin(supervisor::run(attempt.clone(), script, policy));
        Some(Self { attempt, future, is_resident: false })
    }

    pub(super) fn poll(
        &mut self,
        now: Instant,
        is_cancelled: bool,
    ) -> (Vec<Action>, Poll<AttemptEnd>) {
        self.attempt.clock.set(now);
        self.attempt.wakes_at.set(None);
        self.attempt.is_cancelled.set(is_cancelled);
        let end = self.future.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        (self.attempt.actions.take(), end)
    }

    pub(super) fn wakes_at(&self) -> Option<Instant> {
        self.attempt.wakes_at.get()
    }

    /// Returns `true` if the handler has returned or was dropped, and the attempt only waits for
    /// the store's replies.
    pub(super) fn is_concluding(&self) -> bool {
        self.attempt.is_concluding.get()
    }

    pub(super) fn replied(&self, nth: usize, reply: StoreResult<FlowReply>) {
        self.attempt.replied(nth, reply);
    }

    pub(super) fn hint(&self, digest: u32) {
        self.attempt.journal().branches.hint(digest);
    }

    /// Handles the executor's reply to a request to release or regain the slot.
    pub(super) fn slot_changed(&mut self, is_granted: bool) {
        self.is_resident ^= is_granted;
        self.attempt.slot.set(Some(is_granted));
    }
}

impl fmt::Debug for Flow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.attempt.journal().fmt(f)
    }
}
