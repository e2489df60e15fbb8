//! The hints that processes exchange through database notifications.
//!
//! Every role of the database can read and forge notifications. A hint therefore holds no application
//! data, and only makes its receiver read the store sooner.

use std::fmt;

use crate::bounds::FINISHED_IDS_MAX;
use crate::id::{JobId, NodeId};
use crate::wire::nudge::Nudge;

/// A best-effort notification. A list of job ids in a hint has at most [`FINISHED_IDS_MAX`]
/// entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Hint {
    /// The store has jobs for the receiver.
    Nudge(Nudge),
    /// A job that the receiver runs was cancelled.
    Cancelled,
    /// The sender wants to be notified when these jobs finish.
    Watch(Vec<JobId>),
    /// These jobs, which the receiver has called or watched, may have finished.
    Finished(Vec<JobId>),
    /// The store has parcels for the receiver.
    Parcels,
}

impl Hint {
    /// Parses the text that [`fmt::Display`] writes.
    pub fn parse(text: &str) -> Option<Self> {
        let (kind, rest) = text.split_once(' ').unwrap_or((text, ""));
        let jobs = || -> Option<Vec<JobId>> {
            rest.split(' ').take(FINISHED_IDS_MAX).map(|job| job.parse().ok()).collect()
        };
        match kind {
            "nudge" => {
                let (priority, due_in_ms) = rest.split_once(' ')?;
                Some(Self::Nudge(Nudge::from((priority.parse().ok()?, due_in_ms.parse().ok()?))))
            }
            "cancelled" => Some(Self::Cancelled),
            "watch" => jobs().map(Self::Watch),
            "finished" => jobs().map(Self::Finished),
            "parcels" => Some(Self::Parcels),
            _ => None,
        }
    }
}

impl fmt::Display for Hint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, jobs) = match self {
            Self::Nudge(nudge) => {
                let (priority, due_in_ms) = <(i16, u32)>::from(*nudge);
                return write!(f, "nudge {priority} {due_in_ms}");
            }
            Self::Cancelled => return f.write_str("cancelled"),
            Self::Parcels => return f.write_str("parcels"),
            Self::Watch(jobs) => ("watch", jobs),
            Self::Finished(jobs) => ("finished", jobs),
        };
        f.write_str(kind)?;
        jobs.iter().try_for_each(|job| write!(f, " {job}"))
    }
}

/// Returns the name under which a client receives hints.
pub fn client_name(random: u64) -> NodeId {
    NodeId::new(format!("(client-{random:016x})")).expect("visible text")
}

/// Returns whether `name` comes from [`client_name`].
pub fn is_client(name: &NodeId) -> bool {
    let digits = name.as_str().strip_circumfix("(client-", ')');
    digits.is_some_and(|it| it.len() == 16 && it.bytes().all(|digit| digit.is_ascii_hexdigit()))
}
