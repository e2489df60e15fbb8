//! What the in-memory table records about a lease for operators.

/// The notes on one lease. They end with it.
#[derive(Clone, Debug, Default)]
pub(super) struct NodeNotes {
    pub(super) renewed_ms: u64,
    pub(super) is_drain_requested: bool,
    /// The time and the JSON of the last report.
    pub(super) report: Option<(u64, String)>,
}
