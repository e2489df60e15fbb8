//! Lists and resumes singletons.

use meshwork_protocol::durable::Holder;
use meshwork_protocol::durable::inspect::SingletonStatus;
use meshwork_protocol::store::{Leases, StoreError, StoreResult};

use super::Admin;
use crate::store::census::read_singletons;

/// The maximum number of compare-and-set attempts to resume a singleton. Nodes write the
/// singleton's record at most a few times per second.
const RESUME_TRIES_MAX: usize = 16;

impl Admin<'_> {
    /// Lists the singletons that have started at least once, by name.
    pub async fn singletons(self) -> StoreResult<Vec<SingletonStatus>> {
        let holders = read_singletons(self.store).await?.into_iter();
        let leases = self.store.call(Leases).await?;
        Ok(holders.map(|(name, holder)| SingletonStatus::of(name, holder, &leases)).collect())
    }

    /// Clears the recorded crashes and failures of a singleton. Returns whether it had any, or
    /// `None` if it has never started.
    pub async fn resume_singleton(self, name: &str) -> StoreResult<Option<bool>> {
        if name.contains('\0') {
            return Ok(None);
        }
        for _ in 0..RESUME_TRIES_MAX {
            let old = self.state(Holder::key(name)).await?;
            let before = Holder::decode(&old)?;
            let mut holder = before.clone();
            holder.resume();
            // Dismiss the "no node runs this singleton" alert only if it was already raised. If a
            // halted singleton fails to start after this call, the operator must still be alerted.
            if before.is_absent(&self.store.call(Leases).await?) {
                holder.dismissed = holder.token;
            }
            if holder == before {
                return Ok(old.record.map(|_| false));
            }
            let new = holder.encode(&old, fastrand::i64(..));
            if self.swap_state(Holder::key(name), &old, new).await?.is_ok() {
                return Ok(Some(true));
            }
        }
        Err(StoreError::Failed(format!("the record of singleton {name} keeps changing; try again")))
    }
}
