//! The types that name one schedule, and that page through many.

use std::fmt;
use std::str::FromStr;

use meshwork_protocol::id::Tenant;
use meshwork_protocol::overview::attention::schedule_label;
use serde::{Serialize, Serializer};

use super::status::ScheduleStatus;

/// Names the schedule that [`Mesh::pause_schedule`](crate::Mesh::pause_schedule) or a similar method
/// changes.
///
/// A plain string converts into a name without a tenant. Such a name refers to the schedule of the
/// tenant `default`, or else to that of the only tenant that uses it. If several do, it is refused as
/// [ambiguous](super::ScheduleChangeError::Ambiguous). When you act for a customer, always name the tenant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScheduleName {
    pub(crate) tenant: Option<Tenant>,
    pub(crate) name: String,
}

impl ScheduleName {
    /// Names the schedule `name` of `tenant`.
    pub fn of(tenant: &Tenant, name: impl Into<String>) -> Self {
        Self { tenant: Some(tenant.clone()), name: name.into() }
    }
}

impl<T: AsRef<str>> From<T> for ScheduleName {
    fn from(name: T) -> Self {
        Self { tenant: None, name: name.as_ref().into() }
    }
}

impl fmt::Display for ScheduleName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.tenant {
            Some(tenant) => f.write_str(&schedule_label(tenant, &self.name)),
            None => f.write_str(&self.name),
        }
    }
}

/// A page of schedules, as returned by [`Mesh::schedule_page`](crate::Mesh::schedule_page).
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct SchedulePage {
    /// The schedules, ordered by tenant and name.
    pub schedules: Vec<ScheduleStatus>,
    /// The start of the next page, or `None` if this is the last page.
    pub next: Option<ScheduleCursor>,
}

/// A position in a list of schedules. It converts to and from text, and is valid on every node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScheduleCursor(pub(super) String);

/// The error for a text that is not a [`ScheduleCursor`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a cursor of schedules; pass the `next` of the previous page unchanged")]
#[non_exhaustive]
pub struct BadScheduleCursor;

impl fmt::Display for ScheduleCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.bytes().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl FromStr for ScheduleCursor {
    type Err = BadScheduleCursor;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let byte = |at: usize| u8::from_str_radix(text.get(at..at + 2)?, 16).ok();
        let bytes: Option<Vec<u8>> = (0..text.len()).step_by(2).map(byte).collect();
        let key = bytes.and_then(|bytes| String::from_utf8(bytes).ok());
        key.filter(|key| key.contains(' ') && !key.contains('\0'))
            .map(Self)
            .ok_or(BadScheduleCursor)
    }
}

impl Serialize for ScheduleCursor {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}
