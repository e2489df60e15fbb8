//! Keyed states: versioned records that a store keeps without interpreting them.
//!
//! They hold the states of durable actors, and also singletons, the history and the retention rules.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::id::Tenant;
use crate::job::JobSpec;

/// A tenant and one of its serial keys.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize)]
#[allow(missing_docs, reason = "described above")]
pub struct StateKey {
    pub tenant: Tenant,
    pub key: Arc<str>,
}

impl StateKey {
    /// Returns the serial key of `job`.
    pub fn of(job: &JobSpec) -> Option<Self> {
        Some(Self { tenant: job.tenant.clone(), key: job.terms.serial.clone()? })
    }
}

/// The versioned text stored under a `StateKey`. The default value means that nothing is stored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    /// Identifies the write that stored the record. The version is 0 if there is no record.
    /// Versions are random, so none is reused after a deletion or after the database has lost
    /// commits.
    pub version: i64,
    /// The text, which stores do not interpret.
    pub record: Option<Arc<str>>,
}

impl State {
    /// Returns the state with `record` as its text. The version stays the same if the text is
    /// unchanged.
    #[must_use]
    pub fn with(&self, record: Option<Arc<str>>, random: i64) -> Self {
        let version = match &record {
            same if *same == self.record => self.version,
            Some(_) => random | 1,
            None => 0,
        };
        Self { version, record }
    }
}
