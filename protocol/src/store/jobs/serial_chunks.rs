//! The requests for *serial chunks*, in which one attempt handles several jobs of a serial key.
//!
//! The *leader* is the running job at the front of the key, and its claim is the lock of the whole key.
//! The *followers* behind it are never claimed. They are read, handled, and finished in the leader's
//! commit, so a crash costs them nothing. The same commit can replace a versioned [`State`].

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::id::JobId;
use crate::job::{Claim, JobSpec};
use crate::store::actors::state::{State, StateKey};
use crate::store::request::Request;

/// The maximum total size of the jobs' arguments in one chunk, or of the followers' arguments in
/// one actor turn. This much text fills one commit.
pub const CHUNK_BYTES_MAX: usize = 4 << 20;

/// Returns `true` if `job` can run as a follower of `leader`. A job that runs only once, can
/// expire or is in another queue can only be a leader, because the store has to check it when it
/// starts.
pub fn may_follow(leader: &JobSpec, job: &JobSpec) -> bool {
    !job.runs_once() && job.terms.expires.is_none() && job.terms.queue == leader.terms.queue
}

/// Reads the state stored under a serial key, and the jobs (followers) that wait behind the key's
/// front job.
#[derive(Clone, Debug, Serialize)]
pub struct ReadSerialChunk {
    /// The tenant and the serial key.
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
    /// The stored state, and the followers in order. The list stops at the first job that waits for
    /// anything besides its serial key, is under a mesh-wide limit, or would exceed
    /// [`CHUNK_BYTES_MAX`]. A serial key with a
    /// [hold](crate::store::flows::compensation) has no followers.
    type Response = (State, Vec<Arc<JobSpec>>);
}

/// Atomically finishes a leader and its followers, and replaces a keyed state.
#[derive(Clone, Debug, Default)]
pub struct CommitSerialChunk {
    /// The leader's claim and its result. Without a leader, the request is checked only against the
    /// state's version.
    pub leader: Option<(Claim, Arc<str>)>,
    /// The followers and their results.
    pub followers: Vec<(JobId, Arc<str>)>,
    /// The key of the state to replace, the version that this state must have, and the new state.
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
