//! The state that the steps of one attempt share.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::Waker;
use std::time::Duration;

use futures_util::future::{BoxFuture, Shared};
use meshwork_protocol::flow::polls::WaitPolls;
use meshwork_protocol::flow::{Journal, Origin};
use meshwork_protocol::job::AttemptEnd;
use meshwork_protocol::store::flows::mailbox::MailSource;
use meshwork_protocol::store::{Saved, StoreResult};
use meshwork_protocol::time::Instant;
use serde_json::value::RawValue;

use crate::output::appender::AttemptOutput;
use crate::store::notices::MailSubscription;

/// A write of a step. It can be awaited after the handler has dropped the step.
pub type StepWrite = Shared<BoxFuture<'static, StoreResult<Saved>>>;

/// Checks that the values that would complete a wait can be decoded.
pub type DecodeCheck = fn(&[&RawValue]) -> Result<(), String>;

/// The steps of an attempt. A job without steps never has a [`FlowState`].
#[derive(Default)]
pub struct Steps {
    flow: OnceLock<Box<Mutex<FlowState>>>,
    /// The name of the handler's job type, which may differ from the job's, and the attempt's timeout.
    pub handler: OnceLock<(&'static str, Option<Duration>)>,
    /// Set if the handler's result does not survive a round trip through JSON. Describes the
    /// difference.
    pub lossy_result: OnceLock<serde_json::Error>,
    /// The output, if this attempt or an earlier one has emitted any.
    pub output: OnceLock<Arc<AttemptOutput>>,
    /// Set once the attempt has reported progress to followers.
    pub has_announced: OnceLock<()>,
}

/// A flow's journal, and the runtime state that drives it.
pub struct FlowState {
    /// The flow's state machine.
    pub journal: Journal,
    /// The wakers of the parked steps.
    pub parked: HashMap<Arc<str>, Waker>,
    /// Wakes the task that polls the handler.
    pub supervisor: Option<Waker>,
    /// The writes that may be in flight.
    pub writes: Vec<StepWrite>,
    /// The write of the latest batch of notes.
    pub notes: Option<StepWrite>,
    /// The subscription to the store's hints for this job. Set at the flow's first wait or child.
    pub hints: Option<MailSubscription>,
    /// Tracks which waits need no poll of the store.
    pub polls: WaitPolls,
    /// The source and the check of each wait whose signal did not decode.
    pub rejected: Vec<(MailSource, DecodeCheck)>,
    /// The origin of the error that the handler has returned.
    pub origin: Origin,
    /// The result of an attempt that was suspended or stopped. It overrides the handler's return
    /// value.
    pub verdict: Option<AttemptEnd>,
    /// The result to report instead of a timeout.
    pub on_timeout: Option<AttemptEnd>,
    began: actix_rt::time::Instant,
}

impl FlowState {
    /// Notes that the source with this digest may be ready.
    pub fn hint(&mut self, digest: u32) {
        self.polls.hint(digest);
        self.journal.branches.hint(digest);
    }

    /// Returns the time by the journal's clock.
    pub fn now(&self) -> Instant {
        Instant::ZERO + self.began.elapsed()
    }
}

impl Steps {
    /// Returns the timeout of the attempt.
    pub fn limit(&self) -> Option<Duration> {
        self.handler.get()?.1
    }

    /// Locks the state, if the attempt has one.
    pub fn get(&self) -> Option<MutexGuard<'_, FlowState>> {
        self.flow.get().map(|flow| flow.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Locks the state, and first creates it if the attempt has none.
    pub fn get_or_init(&self, journal: impl FnOnce() -> Journal) -> MutexGuard<'_, FlowState> {
        let new = || {
            Box::new(Mutex::new(FlowState {
                journal: journal(),
                parked: HashMap::new(),
                supervisor: None,
                writes: Vec::new(),
                notes: None,
                hints: None,
                polls: WaitPolls::default(),
                rejected: Vec::new(),
                origin: Origin::Unknown,
                verdict: None,
                on_timeout: None,
                began: actix_rt::time::Instant::now(),
            }))
        };
        self.flow.get_or_init(new).lock().unwrap_or_else(PoisonError::into_inner)
    }
}
