//! This node's current load, shared through atomics.
//!
//! The job actors write it, and the failure detector reads it when it builds a ping. Tenant
//! activity therefore never adds messages to the failure detector's mailbox.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use meshwork_protocol::member::load::Load;

/// The counts that make up a node's load. Each count is written by only one actor.
#[derive(Debug, Default)]
pub struct LoadCell {
    version: AtomicU64,
    activity: AtomicU64,
    stealable: AtomicU32,
    queued: AtomicU32,
    running: AtomicU32,
    slots: AtomicU32,
    service_us: AtomicU32,
}

impl LoadCell {
    /// Updates the deque's counts. Only the deque owner calls this.
    pub fn set_deque(&self, queued: usize, stealable: usize) {
        self.activity.fetch_add(u64::from(queued > 0), Ordering::Relaxed);
        self.queued.store(clamp(queued), Ordering::Relaxed);
        self.stealable.store(clamp(stealable), Ordering::Relaxed);
        self.version.fetch_add(1, Ordering::Release);
    }

    /// Updates the executor's counts. Only the executor calls this.
    pub fn set_executor(&self, running: usize, slots: usize, service_us: u64) {
        self.activity.fetch_add(u64::from(running > 0), Ordering::Relaxed);
        self.running.store(clamp(running), Ordering::Relaxed);
        self.slots.store(clamp(slots), Ordering::Relaxed);
        let service_us = u32::try_from(service_us).unwrap_or(u32::MAX);
        self.service_us.store(service_us, Ordering::Relaxed);
        self.version.fetch_add(1, Ordering::Release);
    }

    /// Returns a number that changes whenever the node takes a job.
    pub fn activity(&self) -> u64 {
        self.activity.load(Ordering::Relaxed)
    }

    /// Returns the current load. The fields may be read at slightly different times.
    pub fn load(&self) -> Load {
        let version = self.version.load(Ordering::Acquire);
        Load {
            version,
            stealable: self.stealable.load(Ordering::Relaxed),
            queued: self.queued.load(Ordering::Relaxed),
            running: self.running.load(Ordering::Relaxed),
            slots: self.slots.load(Ordering::Relaxed),
            service_us: self.service_us.load(Ordering::Relaxed),
        }
    }
}

fn clamp(n: usize) -> u32 {
    u32::try_from(n).unwrap_or(u32::MAX)
}
