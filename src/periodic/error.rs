//! The error type for changing schedules.

use meshwork_protocol::id::{NameError, NodeId, Tenant};
use meshwork_protocol::store::StoreError;

/// An error returned by [`Mesh::add_schedule`](crate::Mesh::add_schedule) and the other methods
/// that change a schedule. Except after [`Store`](Self::Store) and
/// [`NotEnqueued`](Self::NotEnqueued), nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ScheduleChangeError {
    /// The name of the new schedule is invalid.
    #[error("schedule name: {0}")]
    BadName(#[from] NameError),
    /// The job is invalid, too large, or has an option that a recurring job cannot have.
    #[error("the job cannot be scheduled: {0}")]
    BadJob(String),
    /// The cron expression has a step that exceeds its field, such as `*/90` for minutes, or its
    /// last tick has passed.
    #[error("`{cron}` cannot be scheduled: {reason}")]
    #[non_exhaustive]
    BadExpression {
        /// The expression.
        cron: String,
        /// A description of the problem and its remedy.
        reason: String,
    },
    /// A node handled the manual trigger of this schedule, but stored no job.
    #[error("a node took the trigger of `{0}`, but stored no job; see the logs of the nodes")]
    NotEnqueued(String),
    /// No schedule has this name, or the named tenant has none.
    #[error("there is no schedule `{0}`; check the name and tenant with `meshwork schedules`")]
    Unknown(String),
    /// A running node declares the schedule, so it cannot be replaced or removed at run time.
    #[error(
        "the schedule `{name}` is declared in the code or settings of node {node}; change it \
         there, or pause it"
    )]
    #[non_exhaustive]
    Declared {
        /// The name of the schedule.
        name: String,
        /// One of the nodes that declare it.
        node: NodeId,
    },
    /// Several tenants have a schedule of this name. Use [`ScheduleName::of`](super::ScheduleName::of).
    #[error(
        "several tenants have a schedule `{name}`, such as `{}` and `{}`; name the tenant",
        tenants[0], tenants[1]
    )]
    #[non_exhaustive]
    Ambiguous {
        /// The name of the schedules.
        name: String,
        /// Two of the tenants.
        tenants: [Tenant; 2],
    },
    /// The store request failed, and the change may or may not have been applied.
    #[error(transparent)]
    Store(#[from] StoreError),
}
