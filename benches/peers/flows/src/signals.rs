//! Notifies a signal's sender that the signal has arrived. The notification goes through memory, so
//! it costs the database nothing.

use std::sync::Mutex;
use std::time::Instant;

use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

/// The sender of each signal's arrival time, by the signal's number, until the signal arrives.
static ARRIVALS: Mutex<Vec<Option<oneshot::Sender<Instant>>>> = Mutex::new(Vec::new());

/// The payload of a signal.
#[derive(Serialize, Deserialize)]
pub(crate) struct Message {
    number: usize,
    padding: String,
}

impl Message {
    /// Returns a new signal, and a future of the time at which a handler has it.
    pub(crate) fn new(padding_bytes: usize) -> (Self, oneshot::Receiver<Instant>) {
        let (sender, arrival) = oneshot::channel();
        let mut arrivals = ARRIVALS.lock().expect("no thread has panicked");
        arrivals.push(Some(sender));
        (Self { number: arrivals.len() - 1, padding: "x".repeat(padding_bytes) }, arrival)
    }

    /// Records that the handler has this signal. Replays of earlier signals have no effect.
    pub(crate) fn acknowledge(&self) {
        if let Some(sender) = ARRIVALS.lock().expect("no thread has panicked")[self.number].take() {
            _ = sender.send(Instant::now());
        }
    }
}
