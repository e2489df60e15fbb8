//! Notifies a signal's sender that the signal has arrived. The notification goes through memory, so
//! it costs the database nothing.
//!
//! Only one signal may be in flight in the process at a time.

use std::sync::LazyLock;
use std::time::Instant;

use anyhow::Result;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

/// The number of the latest signal that has reached a handler, and the time of its arrival.
static LATEST: LazyLock<watch::Sender<(u64, Instant)>> =
    LazyLock::new(|| watch::Sender::new((0, Instant::now())));

/// The payload of a signal.
#[derive(Serialize, Deserialize)]
pub(crate) struct Message {
    number: u64,
    padding: String,
}

impl Message {
    pub(crate) fn next(padding_bytes: usize) -> Self {
        Self { number: LATEST.borrow().0 + 1, padding: "x".repeat(padding_bytes) }
    }

    /// Records that the handler has this signal. Replays of earlier signals have no effect.
    pub(crate) fn acknowledge(&self) {
        LATEST.send_if_modified(|latest| {
            let is_new = self.number > latest.0;
            if is_new {
                *latest = (self.number, Instant::now());
            }
            is_new
        });
    }

    /// Waits until the handler has this signal, and returns the time of its arrival.
    pub(crate) async fn arrival(&self) -> Result<Instant> {
        Ok(LATEST.subscribe().wait_for(|latest| latest.0 == self.number).await?.1)
    }
}
