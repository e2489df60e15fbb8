//! What a diagnosis consists of.

use std::fmt::Display;

use serde::Serialize;

/// How much a [`Finding`] matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Nothing is to be done.
    Ok,
    /// The node runs, but not as well as it could.
    Warning,
    /// The node does not start, does not join, or may lose data.
    Error,
}

/// One thing that [`MeshBuilder::diagnose`](crate::MeshBuilder::diagnose) has looked at.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Finding {
    /// How much it matters.
    pub severity: Severity,
    /// `settings`, `keys`, `clock`, `files`, `store`, `ports`, `peers` or `passes`.
    pub topic: &'static str,
    /// What was found, and what to do.
    pub text: String,
}

impl Severity {
    pub(super) fn of(self, topic: &'static str, text: impl Display) -> Finding {
        Finding { severity: self, topic, text: text.to_string() }
    }
}
