//! The in-memory table's operator-facing data about leases.

/// Operator-facing data about one lease. It is deleted when the lease ends.
#[derive(Clone, Debug, Default)]
pub(crate) struct NodeNotes {
    pub(crate) renewed_ms: u64,
    pub(crate) is_drain_requested: bool,
    /// The time and the JSON of the last report.
    pub(crate) report: Option<(u64, String)>,
}
