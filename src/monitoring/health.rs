//! The results of liveness and readiness checks.

use serde::Serialize;

/// The result of [`Mesh::liveness`](crate::Mesh::liveness) or
/// [`Mesh::readiness`](crate::Mesh::readiness).
///
/// The report contains no paths, addresses or user names, so it is safe to expose publicly.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct HealthReport {
    /// `true` if every check passed.
    pub ok: bool,
    /// The individual checks.
    pub checks: Vec<HealthCheck>,
}

/// The result of one check in a [`HealthReport`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct HealthCheck {
    /// The name of the check: `arbiters`, `mesh`, `store` or `running`.
    pub name: &'static str,
    /// `true` if the check passed.
    pub ok: bool,
    /// A human-readable explanation of the result.
    pub reason: String,
}

impl FromIterator<HealthCheck> for HealthReport {
    fn from_iter<I: IntoIterator<Item = HealthCheck>>(checks: I) -> Self {
        let checks: Vec<_> = checks.into_iter().collect();
        Self { ok: checks.iter().all(|check| check.ok), checks }
    }
}
