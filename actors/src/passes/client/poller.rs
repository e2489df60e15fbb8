//! Collects replies on the submitting thread, for as long as they arrive faster than the collector
//! thread could wake up.

use std::sync::Arc;
use std::sync::atomic::Ordering::{Release, SeqCst};
use std::time::Instant;

use meshwork_protocol::passes::polling::InlinePollBudget;

use super::shared::{Shared, lock};

/// The number of checks for completions between two clock reads.
const CHECKS_PER_CLOCK_READ: u32 = 8;

/// A poller that collects a client's replies on the calling thread. The client's collector thread
/// takes over again when the poller is dropped.
pub struct InlinePoller {
    shared: Arc<Shared>,
    /// Whether the collector thread was asleep when this poller was created.
    slept: bool,
    found: bool,
    last: Instant,
}

impl InlinePoller {
    pub(super) fn new(shared: &Arc<Shared>) -> Option<Self> {
        if shared.calls.load(SeqCst) > 0
            || !lock(&shared.inline_budget).is_worth_it()
            || shared.polled_inline.swap(true, SeqCst)
        {
            return None;
        }
        // While this poller is active, workers need not wake the collector thread.
        let sleeping = shared.host.ring().client(shared.range.client()).sleeping();
        let slept = sleeping.swap(0, SeqCst) != 0;
        let poller = Self { shared: Arc::clone(shared), slept, found: false, last: Instant::now() };
        // If a call started before `polled_inline` was set, hand collection back to the collector
        // thread. A call that starts later arranges its own wake-up.
        (shared.calls.load(SeqCst) == 0).then_some(poller)
    }

    /// Collects the available replies, and returns `true` if the caller should poll again soon.
    ///
    /// Returns `false` once no pass is in flight, or no reply has arrived for a few microseconds.
    pub fn look(&mut self) -> bool {
        for _ in 0..CHECKS_PER_CLOCK_READ {
            if self.shared.range.has_completions() {
                self.shared.collect_routed();
                self.found = true;
                self.last = Instant::now();
                return self.shared.in_flight() > 0;
            }
            std::hint::spin_loop();
        }
        InlinePollBudget::should_continue(self.last.elapsed())
    }
}

impl Drop for InlinePoller {
    fn drop(&mut self) {
        let shared = &*self.shared;
        if !shared.host.ring().is_here() {
            return;
        }
        if self.slept {
            let ring = shared.host.ring();
            ring.board().client_falls_asleep(ring.client(shared.range.client()).sleeping());
            if shared.range.has_completions() {
                shared.collect_routed();
            }
        }
        lock(&shared.inline_budget).ended(self.found);
        shared.polled_inline.store(false, Release);
    }
}
