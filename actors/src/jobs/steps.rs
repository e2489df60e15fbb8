//! The state that the steps of one attempt share.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::Waker;

use futures_util::future::{BoxFuture, Shared};
use meshwork_protocol::envelope::Locked;
use meshwork_protocol::flow::polls::WaitPolls;
use meshwork_protocol::flow::{Journal, OutsideAwaits};
use meshwork_protocol::job::AttemptEnd;
use meshwork_protocol::store::flows::mailbox::MailSource;
use meshwork_protocol::store::{Saved, StoreResult};
use meshwork_protocol::time::Instant;
use serde_json::value::RawValue;

use crate::output::appender::AttemptOutput;
use crate::store::notices::MailSubscription;

/// The future of a step's write to the store. It can still be awaited after the handler has dropped
/// the step.
pub type StepWrite = Shared<BoxFuture<'static, StoreResult<Saved>>>;

/// A decode check for a flow's wait. It receives the values that would complete the wait, and fails
/// if they cannot be decoded.
pub type DecodeCheck = fn(&[&RawValue]) -> Result<(), String>;

/// The steps of an attempt. Only a flow has a [`FlowState`].
#[derive(Default)]
pub struct Steps {
    flow: OnceLock<Box<Mutex<FlowState>>>,
    /// The name of the handler's job type, which may differ from the one stored with the job.
    pub handler: OnceLock<&'static str>,
    /// Set if the handler's result does not survive a round trip through JSON. Describes the
    /// difference.
    pub lossy_result: OnceLock<serde_json::Error>,
    /// The job's output, if this attempt or an earlier one has emitted an output item.
    pub output: OnceLock<Arc<AttemptOutput>>,
    /// Set if the handler has met a payload that this node cannot decrypt.
    pub locked: OnceLock<Locked>,
    /// Set once the attempt has reported progress.
    pub has_reported: OnceLock<()>,
    /// Each thread that runs the handler of a job with a key holds a read lock. The attempt waits for
    /// those threads, so that the key stays held until the work has ended.
    pub threads: OnceLock<Arc<tokio::sync::RwLock<()>>>,
}

/// A flow's journal, and the runtime state that drives it.
pub struct FlowState {
    /// The flow's state machine.
    pub journal: Journal,
    /// The wakers of the steps that are waiting, by step name.
    pub parked: HashMap<Arc<str>, Waker>,
    /// The step writes that may still be in flight.
    pub writes: Vec<StepWrite>,
    /// The write of the latest batch of notes.
    pub notes: Option<StepWrite>,
    /// The subscription to the store's hints for this job. Set when the flow first waits or starts
    /// a child.
    pub hints: Option<MailSubscription>,
    /// Tracks which of the flow's waits do not need to poll the store.
    pub polls: WaitPolls,
    /// The mailbox source and the decode check of each wait whose signal could not be decoded.
    pub rejected: Vec<(MailSource, DecodeCheck)>,
    /// The result of an attempt that was suspended or stopped. It overrides the handler's return
    /// value.
    pub verdict: Option<AttemptEnd>,
    /// The result of the engine's latest probe of the handler.
    pub outside_awaits: Option<OutsideAwaits>,
    began: actix_rt::time::Instant,
}

impl FlowState {
    /// Records a hint that the mailbox source whose hash is `digest` may be ready.
    pub fn hint(&mut self, digest: u32) {
        self.polls.hint(digest);
        self.journal.branches.hint(digest);
    }

    /// Returns the current time on the journal's clock, which starts at zero when this state is
    /// created.
    pub fn now(&self) -> Instant {
        Instant::ZERO + self.began.elapsed()
    }
}

impl Steps {
    /// Locks the flow state, if the attempt has one.
    pub fn get(&self) -> Option<MutexGuard<'_, FlowState>> {
        self.flow.get().map(|flow| flow.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Locks the flow state, creating it first if the attempt has none.
    pub fn get_or_init(&self, journal: impl FnOnce() -> Journal) -> MutexGuard<'_, FlowState> {
        let new = || {
            Box::new(Mutex::new(FlowState {
                journal: journal(),
                parked: HashMap::new(),
                writes: Vec::new(),
                notes: None,
                hints: None,
                polls: WaitPolls::default(),
                rejected: Vec::new(),
                verdict: None,
                outside_awaits: None,
                began: actix_rt::time::Instant::now(),
            }))
        };
        self.flow.get_or_init(new).lock().unwrap_or_else(PoisonError::into_inner)
    }
}
