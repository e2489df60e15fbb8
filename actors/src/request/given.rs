//! Records which values of a request the user has not named.

use meshwork_protocol::id::{JobId, Tenant};

/// The values that meshwork has given to a request. A method that sets a field clears its entry, and an
/// assignment to the field makes it differ from the entry. Either way the user has named the value.
#[derive(Clone, Debug)]
pub(super) struct GivenValues {
    pub(super) id: GivenId,
    pub(super) tenant: Option<Tenant>,
    pub(super) priority: Option<i16>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GivenId {
    None,
    Generated(JobId),
    /// Derived from a name, such as that of a child.
    Derived(JobId),
}
