//! Compares the requests that have chosen ids with the stored jobs.

use meshwork_protocol::store::ReadIdentities;
use meshwork_protocol::store::inspect::bounds::LIST_MAX;

use super::messages::StoreRecipient;
use crate::request::chosen_ids::ChosenIds;
use crate::request::enqueue::{Accepted, EnqueueError};

impl ChosenIds {
    /// Reads the jobs that have the ids, and [compares](Self::compare) the requests with them.
    ///
    /// # Errors
    /// Also returns the store's errors.
    pub async fn check(&self, store: &StoreRecipient<ReadIdentities>) -> Result<(), EnqueueError> {
        let mut stored = Vec::new();
        for jobs in self.ids().chunks(LIST_MAX) {
            stored.extend(store.call(ReadIdentities { jobs: jobs.to_vec() }).await?);
        }
        self.compare(&stored)
    }

    /// [Checks](Self::check) the requests if an insert has found that one of their ids exists.
    ///
    /// # Errors
    /// Fails like `check`.
    pub async fn check_inserted(
        &self,
        store: &StoreRecipient<ReadIdentities>,
        accepted: &[Accepted],
    ) -> Result<(), EnqueueError> {
        let exists = |it: &Accepted| it.duplicate && it.id == it.requested;
        if self.is_empty() || !accepted.iter().any(exists) {
            return Ok(());
        }
        self.check(store).await
    }
}
