//! The result type of the diagnostic checks.

use std::fmt::Display;

use serde::Serialize;

/// How serious a [`Finding`] is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// The check passed, and no action is needed.
    Ok,
    /// The node can run, but something should be improved.
    Warning,
    /// The node would fail to start, fail to join its mesh, or risk losing data.
    Error,
}

/// The result of one check by [`MeshBuilder::diagnose`](crate::MeshBuilder::diagnose).
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Finding {
    /// How serious the finding is.
    pub severity: Severity,
    /// The area that was checked: `settings`, `keys`, `clock`, `files`, `store`, `ports`, `peers`
    /// or `passes`.
    pub topic: &'static str,
    /// A description of what was found and, for a problem, how to fix it.
    pub text: String,
}

impl Severity {
    pub(crate) fn of(self, topic: &'static str, text: impl Display) -> Finding {
        Finding { severity: self, topic, text: text.to_string() }
    }
}
