//! The record of the tenants that are being erased.
//!
//! An erasure deletes its tenant's data in passes, until a pass finds nothing. Any process may run
//! passes, also at the same time. Meanwhile the tenant has a mesh-wide concurrency limit of 0, so that
//! none of its jobs starts, not even a compensation that a running flow registers at the last moment.
//!
//! Invariant: data is deleted only if the record named its tenant after that data had been read. So a
//! slow process cannot delete what was written after another has finished the erasure.

use indexmap::IndexMap;
use serde::Serialize;

use super::actors::state::{State, StateKey};
use super::limits::rules::{Limit, LimitTarget, SetLimit};
use super::{StoreError, StoreResult};
use crate::id::Tenant;

/// The key of the record in the table of states. No actor's address lacks a `/`.
const ERASURES_KEY: &str = "erased tenants";

/// The maximum number of unfinished erasures, which share one record.
pub const ERASURES_MAX: usize = 1_000;

/// The tenants that are being erased, oldest request first. Each has a random number that
/// identifies its latest request.
pub type Erasures = IndexMap<Tenant, u32>;

/// What one call has deleted of a tenant. A node may have deleted more at the same time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Erased {
    /// The number of jobs, including flows, actors' messages and timers.
    pub jobs: u64,
    /// The number of actors.
    pub actors: u64,
    /// The number of schedules.
    pub schedules: u64,
}

/// An error returned when a tenant is erased.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EraseError {
    /// The tenant `default` also holds the mesh's own records. Nothing was changed.
    #[error("the tenant `default` cannot be erased; delete its jobs and actors instead")]
    DefaultTenant,
    /// The name ends with `*`, so the limit that stops its jobs would stop other tenants' too.
    /// Nothing was changed.
    #[error(
        "the tenant `{0}` cannot be erased, because its name ends with `*`; give one exact name"
    )]
    Pattern(Tenant),
    /// A running node declares this schedule for the tenant, and would add it again. Nothing was
    /// changed.
    #[error("a running node declares the tenant's schedule `{0}`; remove it from that node first")]
    DeclaredSchedule(String),
    /// Too many erasures are unfinished. Nothing was changed.
    #[error("{ERASURES_MAX} tenants are being erased already; wait for some to finish")]
    TooMany,
    /// A store request failed. The erasure may have begun, and it is safe to call again.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Checks that `tenant` can be erased.
///
/// # Errors
/// Fails for the default tenant, and for a name that a limit would take for a pattern.
pub fn check(tenant: &Tenant) -> Result<(), EraseError> {
    if *tenant == Tenant::default_tenant() {
        Err(EraseError::DefaultTenant)
    } else if LimitTarget::tenant(tenant.as_str()).prefix().is_some() {
        Err(EraseError::Pattern(tenant.clone()))
    } else {
        Ok(())
    }
}

/// Returns the request that keeps the tenant's jobs from starting, or that removes its limit.
pub fn block(tenant: &Tenant, is_blocked: bool) -> SetLimit {
    let limit = is_blocked.then(|| Limit::new().concurrency(0));
    SetLimit { target: LimitTarget::tenant(tenant.as_str()), limit, is_default: false }
}

/// Returns the key of the record.
pub fn key() -> StateKey {
    StateKey { tenant: Tenant::default_tenant(), key: ERASURES_KEY.into() }
}

/// Reads the record.
///
/// # Errors
/// Fails if the record is damaged.
pub fn decode(state: &State) -> StoreResult<Erasures> {
    serde_json::from_str(state.record.as_deref().unwrap_or("{}")).map_err(|error| {
        StoreError::Unusable(format!("the record `{ERASURES_KEY}` is damaged: {error}"))
    })
}

/// Returns `old` with a record of `erasures`, or without a record if there are none.
pub fn encode(old: &State, erasures: &Erasures, random: i64) -> State {
    let record = serde_json::to_string(erasures).ok().filter(|_| !erasures.is_empty());
    old.with(record.map(Into::into), random)
}
