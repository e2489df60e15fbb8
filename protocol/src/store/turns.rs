//! The requests for *serial chunks*, in which one attempt handles several jobs of a serial key.
//!
//! The *leader* is the running job at the front of the key, and its claim is the lock of the whole key.
//! The *followers* behind it are never claimed. They are read, handled, and finished in the leader's
//! commit, so a crash costs them nothing. The same commit can replace a versioned [`State`].

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::requests::Request;
use crate::id::{JobId, Tenant};
use crate::job::{Claim, JobSpec};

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

/// Returns `true` if `job` can run as a follower of `leader`. A job that the store has to check at
/// its start can only be a leader.
pub fn may_follow(leader: &JobSpec, job: &JobSpec) -> bool {
    !job.terms.at_most_once && job.terms.expires.is_none() && job.terms.queue == leader.terms.queue
}

/// The versioned text stored under a key. The default value stands for a key without a state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    /// Identifies the write, or is 0 if there is no record. It is random, so it cannot recur after
    /// a deletion or lost commits.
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

/// Reads the keyed state of a serial key, and the followers behind its front job.
#[derive(Clone, Debug, Serialize)]
pub struct ReadSerialChunk {
    /// The key.
    #[serde(flatten)]
    pub key: StateKey,
    /// The version that the caller has cached. If it is current, the response omits the record.
    pub known: i64,
    /// The maximum number of followers.
    pub max: usize,
}

impl ReadSerialChunk {
    /// Reads only the state.
    pub fn state(key: StateKey) -> Self {
        Self { key, known: 0, max: 0 }
    }
}

impl Request for ReadSerialChunk {
    /// The keyed state, and the followers in order. The list stops at the first job that waits for
    /// anything but the key, is under a mesh-wide limit, or would exceed
    /// [`CHUNK_BYTES_MAX`](super::limits::CHUNK_BYTES_MAX). A key with a [hold](super::unwinding)
    /// has no followers.
    type Response = (State, Vec<Arc<JobSpec>>);
}

/// Atomically finishes a leader and its followers, and replaces a keyed state.
#[derive(Clone, Debug, Default)]
pub struct CommitSerialChunk {
    /// The leader and its result. Without one, only the state's version fences the request.
    pub leader: Option<(Claim, Arc<str>)>,
    /// The followers and their results.
    pub followers: Vec<(JobId, Arc<str>)>,
    /// A key, the version that it must have, and its new state.
    pub change: Option<(StateKey, i64, State)>,
}

impl Request for CommitSerialChunk {
    type Response = Committed;
}

/// The outcome of a [`CommitSerialChunk`].
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Committed {
    /// The chunk is committed, by this request or by an earlier copy of it.
    Done {
        /// The followers that were cancelled meanwhile. Always empty if the request has a `change`.
        skipped: Vec<JobId>,
    },
    /// The keyed state has a different version, or a follower that contributed to the change was
    /// cancelled.
    Conflict,
    /// The leader no longer runs under its claim.
    NotOwner,
}
