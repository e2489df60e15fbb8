//! Keeps the last events that an attempt has logged, to be stored if it fails.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

/// The maximum size of the log that is stored with a failed attempt. It is twice the maximum size
/// of the attempt's error message.
const ATTEMPT_LOG_BYTES_MAX: usize = 8 << 10;

/// Whether attempts allocate a log. It stays `false` until a tracing subscriber is set up to record
/// their events.
static IS_ENABLED: AtomicBool = AtomicBool::new(false);

tokio::task_local! {
    /// The log of the attempt that is being polled.
    pub static CURRENT: Option<AttemptLog>;
}

/// The events of one attempt as JSON strings, and their total size in bytes. Clones share the same
/// log.
#[derive(Clone, Debug, Default)]
pub struct AttemptLog(Arc<Mutex<(VecDeque<String>, usize)>>);

impl AttemptLog {
    /// Gives all later attempts of this process a log.
    pub fn enable() {
        IS_ENABLED.store(true, Ordering::Relaxed);
    }

    pub(crate) fn if_enabled() -> Option<Self> {
        IS_ENABLED.load(Ordering::Relaxed).then(Self::default)
    }

    /// Returns the log of the caller's attempt.
    pub fn current() -> Option<Self> {
        CURRENT.try_with(Clone::clone).ok().flatten()
    }

    /// Adds an event, and drops the oldest ones that no longer fit.
    pub fn push(&self, event: String) {
        let (events, bytes) = &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if event.len() < ATTEMPT_LOG_BYTES_MAX {
            *bytes += event.len() + 1;
            events.push_back(event);
        }
        while let Some(oldest) = events.pop_front_if(|_| *bytes >= ATTEMPT_LOG_BYTES_MAX) {
            *bytes -= oldest.len() + 1;
        }
    }

    pub(crate) fn to_json(&self) -> Option<Arc<str>> {
        let (events, _) = &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        (!events.is_empty()).then(|| format!("[{}]", events.make_contiguous().join(",")).into())
    }
}
