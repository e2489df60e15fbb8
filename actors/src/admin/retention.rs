//! Reads and changes the [retention rules](meshwork_protocol::store::jobs::retention::policy) of the mesh.

use std::time::Duration;

use meshwork_protocol::id::NodeId;
use meshwork_protocol::store::inspect::census::ReadClock;
use meshwork_protocol::store::jobs::retention::policy::{
    DeclaredPeriods, Periods, Policy, RetentionError, RetentionStatus,
};
use meshwork_protocol::store::{Leases, StoreError, StoreResult};

use super::Admin;

/// The maximum number of compare-and-swap attempts to change the retention rules. Each conflict
/// means that another node has succeeded.
const RETENTION_TRIES_MAX: usize = 256;

impl Admin<'_> {
    /// Lists the retention rules by selector.
    pub async fn retention(self) -> StoreResult<Vec<RetentionStatus>> {
        Ok(Policy::decode(&self.state(Policy::key()).await?)?.list())
    }

    /// Returns the retention periods that currently apply.
    pub async fn retention_periods(self) -> StoreResult<Periods> {
        Ok(Policy::decode(&self.state(Policy::key()).await?)?.periods())
    }

    /// Sets a rule. Returns whether anything changed.
    pub async fn set_retention(
        self,
        selector: &str,
        age: Option<Duration>,
    ) -> Result<bool, RetentionError> {
        self.edit_policy(|policy| policy.set(selector, age)).await
    }

    /// Removes a rule. Returns whether it existed.
    pub async fn remove_retention(self, selector: &str) -> Result<bool, RetentionError> {
        self.edit_policy(|policy| policy.remove(selector)).await
    }

    /// Stores the retention periods that `node` is configured with, and returns the resulting
    /// policy.
    pub async fn declare_retention(
        self,
        node: &NodeId,
        periods: &DeclaredPeriods,
    ) -> StoreResult<Policy> {
        let declared =
            self.edit_policy(|policy| policy.declare(node, periods).map(|()| policy.clone()));
        declared.await.map_err(|error| match error {
            RetentionError::Store(error) => error,
            error => StoreError::Unusable(error.to_string()),
        })
    }

    /// Notes in `policy` which of its nodes have a lease.
    async fn observe_nodes(self, mut policy: Policy) -> StoreResult<Policy> {
        if policy.has_declarations() {
            let live = self.store.call(Leases).await?.into_iter().map(|it| it.owner.node).collect();
            policy.observe(&live, self.store.call(ReadClock).await?);
        }
        Ok(policy)
    }

    /// Applies `edit` to the stored policy, and writes the result if it differs.
    async fn edit_policy<T>(
        self,
        edit: impl Fn(&mut Policy) -> Result<T, RetentionError>,
    ) -> Result<T, RetentionError> {
        for _ in 0..RETENTION_TRIES_MAX {
            let old = self.state(Policy::key()).await?;
            let before = Policy::decode(&old)?;
            let mut policy = self.observe_nodes(before.clone()).await?;
            let output = edit(&mut policy)?;
            if policy == before {
                return Ok(output);
            }
            let new = policy.encode(&old, fastrand::i64(..));
            if self.swap_state(Policy::key(), &old, new).await?.is_ok() {
                return Ok(output);
            }
        }
        Err(StoreError::Busy("other nodes keep changing the retention rules".into()).into())
    }
}
