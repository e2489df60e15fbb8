//! What a job can learn about its ancestors, and the compensations that their serial keys rule out.

use super::requests::Request;
use crate::id::JobId;

/// Reads the place of a job in its family.
#[derive(Clone, Debug)]
pub struct ReadKin {
    /// The job.
    pub job: JobId,
}

impl Request for ReadKin {
    /// The default, if the job is unknown.
    type Response = Kin;
}

/// A job's parent, and its serial keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Kin {
    /// The job whose mailbox gets this job's outcome.
    pub parent: Option<JobId>,
    /// Whether the job is an attached child of that parent.
    pub is_attached: bool,
    /// Whether the job has been cancelled, and has not succeeded all the same.
    pub is_cancelled: bool,
    /// Whether the job is running, although an ancestor is being compensated.
    pub is_undone: bool,
    /// The tenant and the serial key of the job, until it has finished.
    pub key: Option<(String, String)>,
    /// The serial keys of its registered compensations, oldest first.
    pub undo_keys: Vec<String>,
}

/// Returns the other key that a new compensation with this `tenant` and `key` could block for as long
/// as an ancestor lives. `line` lists the flow, and then its ancestors.
///
/// A compensation with the key of an ancestor runs after that ancestor has finished. The holds and the
/// earlier compensations below the ancestor wait with it, so the ancestor would deadlock if it awaited
/// a job with one of their keys.
pub fn blocked_key<'a>(line: &'a [Kin], tenant: &str, key: &str) -> Option<&'a str> {
    let has_key = |it: &Kin| it.key.as_ref().is_some_and(|it| it.0 == tenant && it.1 == key);
    let below = &line[..line.iter().position(has_key)?];
    let keys = below.iter().flat_map(|it| it.key.iter().map(|(_, key)| key).chain(&it.undo_keys));
    keys.map(String::as_str).find(|other| *other != key)
}
