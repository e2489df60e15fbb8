//! The log, the store, and the job and signal types that many tests share.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use meshwork::prelude::*;
use meshwork_actors::runtime::fair::StartFair;
use meshwork_actors::store::memory::MemoryStore;
use meshwork_actors::store::messages::StoreHandle;
use serde::{Deserialize, Serialize};

pub(crate) const HOUR: Duration = Duration::from_secs(3_600);

#[derive(Clone, Default)]
pub(crate) struct Log(Arc<Mutex<Vec<String>>>);

impl Log {
    /// Adds a line, and returns how many times the log now contains it.
    pub(crate) fn add(&self, line: &str) -> usize {
        self.0.lock().unwrap().push(line.into());
        self.count(line)
    }

    pub(crate) fn count(&self, line: &str) -> usize {
        self.0.lock().unwrap().iter().filter(|it| *it == line).count()
    }

    pub(crate) fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().unwrap())
    }
}

pub(crate) fn shared_store() -> Store {
    Store::shared(StoreHandle::of(&MemoryStore::default().start_fair().into_addr()))
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Paid(pub(crate) u64);

impl Signal for Paid {
    const NAME: &'static str = "paid";
}

/// Has the name of `Paid`, but neither decodes as the other.
#[derive(Serialize, Deserialize)]
pub(crate) struct PaidInWords(pub(crate) String);

impl Signal for PaidInWords {
    const NAME: &'static str = Paid::NAME;
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Flow;

impl Job for Flow {
    const NAME: &'static str = "flow";
    type Output = String;
}

/// Logs its text.
#[derive(Serialize, Deserialize)]
pub(crate) struct Note(pub(crate) String);

impl Job for Note {
    const NAME: &'static str = "note";
    type Output = String;
}

pub(crate) fn note(text: &str) -> Enqueue<Note> {
    Enqueue::new(&Note(text.into()))
}
