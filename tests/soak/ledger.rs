//! The ledger of external effects: a file to which every process appends, without using meshwork.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::time::{SystemTime, UNIX_EPOCH};

use meshwork::JobId;
use serde::{Deserialize, Serialize};

/// The ledger's path, relative to the run's folder, which is the working directory of every
/// process.
const PATH: &str = "ledger";

/// How the external services treat an order, which decides its outcome.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum OrderScenario {
    Smooth,
    /// The payment provider's first reply is lost.
    LostReply,
    /// The receipt's job fails permanently, and the operator retries it.
    Bounced,
    /// The payment provider sends no webhook.
    Unconfirmed,
    /// The carrier refuses the parcel.
    Refused,
    /// The parcel is never ready, and the operator cancels the order.
    OutOfStock,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Order {
    pub(crate) number: u64,
    pub(crate) customer: u64,
    pub(crate) cents: u64,
    pub(crate) fate: OrderScenario,
}

/// A call to an external service.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Action {
    Screen,
    Pay,
    Ship,
    Refund,
    Mail { points: u64 },
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Event {
    Placed(Order),
    /// A call to an external service, which deduplicates calls by their idempotency `key`.
    Called {
        order: Order,
        action: Action,
        job: JobId,
        key: String,
    },
    CarrierEntered(JobId),
    CarrierLeft(JobId),
    Chunk {
        jobs: usize,
    },
    Tick {
        second: u64,
        job: JobId,
    },
    Visited {
        customer: u64,
        visits: u64,
    },
    Measured {
        name: String,
        value: f64,
    },
    /// A fault or an operator's action took effect this many times.
    Met(String, usize),
    /// A problem that fails the test. The test fails only at its end, so that the run still yields
    /// its measurements.
    Problem(String),
}

/// An event with its wall-clock time in milliseconds.
pub(crate) type Entry = (u64, Event);

pub(crate) fn unix_ms(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).expect("a time after 1970").as_millis() as u64
}

fn open() -> File {
    File::options().create(true).read(true).append(true).open(PATH).expect("the ledger opens")
}

impl Event {
    /// Appends the event in one write, so that the lines of different processes do not mix.
    pub(crate) fn record(self) {
        let line = serde_json::to_string(&(unix_ms(SystemTime::now()), self)).expect("JSON") + "\n";
        open().write_all(line.as_bytes()).expect("the ledger has room");
    }
}

pub(crate) fn measure(name: impl Into<String>, value: f64) {
    Event::Measured { name: name.into(), value }.record();
}

/// Yields the entries so far. After `None`, it continues with those that were appended since.
pub(crate) fn follow() -> impl Iterator<Item = Entry> {
    let (mut file, mut line) = (BufReader::new(open()), String::new());
    std::iter::from_fn(move || {
        file.read_line(&mut line).expect("the ledger is readable");
        line.ends_with('\n')
            .then(|| serde_json::from_str(&std::mem::take(&mut line)).expect("an entry"))
    })
}
