//! Increments the heartbeat counters of this process's workers and clients.

use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed};

use super::host::PassHost;
use super::process::ProcessIdentity;

/// The writer of this process's counters in the heartbeat table.
#[derive(Debug)]
pub struct Heartbeat {
    host: Arc<PassHost>,
    process: ProcessIdentity,
}

impl Heartbeat {
    /// Creates the heartbeat writer for the workers and clients that this process has in `host`.
    pub fn new(host: &Arc<PassHost>) -> Self {
        Self { host: Arc::clone(host), process: host.process() }
    }

    /// Increments the heartbeat counter of every worker and client in this process.
    pub fn beat(&self) {
        let ring = self.host.ring();
        if !ring.is_here() {
            return;
        }
        let workers = ring.workers().iter().map(|row| &row.holder);
        let clients = ring.clients().iter().map(|row| &row.holder);
        for (holder, beat) in workers.chain(clients).zip(ring.beats()) {
            if holder.epoch.load(Acquire) % 2 == 1
                && ProcessIdentity::of(holder) == self.process
                && beat.load(Relaxed) != 0
            {
                beat.fetch_add(1, Relaxed);
            }
        }
    }
}
