//! The collector thread of a client, which sleeps on a futex and delivers completions to their
//! callers.

use std::io;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release};
use std::sync::{Arc, Weak};

use meshwork_protocol::passes::ClientIndex;
use meshwork_protocol::passes::bounds::PASS_POLL_EVERY;
use meshwork_protocol::passes::polling::{AdaptiveSpin, IdleAction, Spin};

use super::shared::Shared;
use crate::passes::memory::parking::{pause, wait};
use crate::passes::memory::ring::PassRing;
use crate::runtime::clock::Clock;
use crate::runtime::guard::guarded;

/// The number of loop iterations between the collector's checks of whether the client's slots are
/// due for a sweep.
const ITERATIONS_PER_SWEEP_CHECK: u32 = 1_024;

impl Shared {
    /// Starts the collector thread, unless it is already running.
    pub(super) fn start_collector(self: &Arc<Self>) -> io::Result<()> {
        if self.has_collector.load(Relaxed) || self.has_collector.swap(true, AcqRel) {
            return Ok(());
        }
        let (shared, ring) = (Arc::downgrade(self), Arc::clone(self.host.ring()));
        let (client, spin) = (self.range.client(), self.options.spin);
        std::thread::Builder::new()
            .name(format!("pass-collector-{}", client.0))
            .spawn(move || collect_forever(&shared, &ring, client, spin))
            .map(drop)
            // Let the next caller retry.
            .inspect_err(|_| self.has_collector.store(false, Release))
    }
}

/// Collects completions until the client is dropped.
fn collect_forever(weak: &Weak<Shared>, ring: &PassRing, client: ClientIndex, spin: Spin) {
    let row = ring.client(client);
    let mut spinning = AdaptiveSpin::new(spin);
    let mut rounds = 0u32;
    loop {
        let Some(shared) = weak.upgrade() else { return };
        if !ring.is_here() {
            return;
        }
        rounds = rounds.wrapping_add(1);
        if rounds.is_multiple_of(ITERATIONS_PER_SWEEP_CHECK) {
            shared.sweep_if_due();
        }
        if shared.range.has_completions() {
            collect(&shared);
            spinning.found(|| Clock.now());
            continue;
        }
        if let IdleAction::Poll { pauses } = spinning.found_nothing(|| Clock.now()) {
            pause(pauses);
            continue;
        }
        shared.sweep_if_due();
        let seen = row.wake_word().load(Acquire);
        // Part of the `completions` total order (`SeqCst`). A completion that is announced after
        // this point wakes this thread. The check below sees every completion that was announced
        // earlier.
        ring.board().client_falls_asleep(row.sleeping());
        let has_completions = shared.range.has_completions();
        drop(shared);
        if !has_completions {
            wait(row.wake_word(), seen, PASS_POLL_EVERY);
        }
        // If the client was dropped, its row in the client table may already belong to another
        // client.
        let Some(_client) = weak.upgrade() else { return };
        row.sleeping().swap(0, AcqRel);
    }
}

/// Collects completions and delivers them. If the completion callback panics, the batch that it was
/// given counts as delivered, and the callback still receives later batches.
fn collect(shared: &Shared) {
    if let Err(reason) = guarded(|| shared.collect_routed()) {
        tracing::error!(
            reason,
            runbook = "docs/runbook/jobs.md#panic",
            "the completion callback of a pass client panicked; collection continues",
        );
    }
}
