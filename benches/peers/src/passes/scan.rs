//! Measures a watchdog scan of the heartbeat table when all workers are alive.
//!
//! The time for meshwork includes reading the clock. subetha-cxc needs no clock, because it
//! measures time by counting its own scans. The heartbeat of every occupied row is updated every 10
//! ms.

use std::fmt;

use anyhow::{Result, anyhow, ensure};

use super::common::scan::{self, Beating};
use super::common::shared_directory;
use super::peer::start_scheduler;

/// Which rows of the table are taken.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Occupied {
    /// Every row, each with a heartbeat.
    All,
    /// One row, as in the peer's own benchmark.
    One,
}

impl fmt::Display for Occupied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::All => "all rows taken",
            Self::One => "one row taken",
        })
    }
}

impl Occupied {
    fn rows(self, slots: usize) -> usize {
        match self {
            Self::All => slots,
            Self::One => 1,
        }
    }
}

/// Returns the time of one meshwork scan, in nanoseconds.
pub(super) fn ours_ns(slots: usize, occupied: Occupied) -> f64 {
    scan::scan_ns(slots, occupied.rows(slots))
}

/// Returns the time of one subetha-cxc scan, in nanoseconds.
pub(super) fn peer_ns(slots: usize, occupied: Occupied) -> Result<f64> {
    let directory = shared_directory();
    let scheduler = start_scheduler(directory.path(), slots)?;
    let table = scheduler.heartbeat();
    // The scheduler has taken the first row.
    for _ in 1..occupied.rows(slots) {
        table
            .register(std::process::id())
            .map_err(|error| anyhow!("the peer has no row: {error:?}"))?;
    }
    let rows = occupied.rows(slots);
    let beating = Beating::start(move || (0..rows).for_each(|row| table.beat(row)));
    let mut dead = 0;
    let ns = scan::time_scans(|| dead += scheduler.watchdog_scan().dead_slots.len());
    drop(beating);
    ensure!(dead == 0, "{dead} living workers were declared dead");
    Ok(ns)
}
