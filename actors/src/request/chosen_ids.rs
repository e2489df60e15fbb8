//! Refuses a job whose chosen id belongs to a different job.
//!
//! The store only reports that an id exists. The jobs are compared afterwards, so a new job costs no
//! read. A batch is also compared before its insert, so that a refused batch stores nothing.

use std::collections::HashMap;

use meshwork_protocol::id::JobId;
use meshwork_protocol::store::JobIdentity;

use super::enqueue::{EnqueueError, UntypedEnqueue};

/// The requests whose ids the user has chosen.
#[derive(Clone, Debug, Default)]
pub struct ChosenIds(Vec<JobIdentity>);

impl<'a> Extend<&'a UntypedEnqueue> for ChosenIds {
    fn extend<I: IntoIterator<Item = &'a UntypedEnqueue>>(&mut self, requests: I) {
        let chosen = requests.into_iter().filter(|it| it.has_chosen_id());
        self.0.extend(chosen.map(|it| JobIdentity {
            id: it.id,
            tenant: it.tenant.clone(),
            handler: it.handler.clone(),
            arguments: Some(it.arguments.clone()),
        }));
    }
}

impl ChosenIds {
    /// Picks the chosen ids from `requests`.
    pub fn of<'a>(requests: impl IntoIterator<Item = &'a UntypedEnqueue>) -> Self {
        let mut chosen = Self::default();
        chosen.extend(requests);
        chosen
    }

    /// Returns `true` if no id was chosen.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the ids.
    pub fn ids(&self) -> Vec<JobId> {
        self.0.iter().map(|it| it.id).collect()
    }

    /// Compares the requests with each other, and with the `stored` jobs that have their ids.
    ///
    /// # Errors
    /// Returns [`EnqueueError::IdTaken`] for the first request that differs.
    pub fn compare(&self, stored: &[JobIdentity]) -> Result<(), EnqueueError> {
        let mut first: HashMap<_, _> = stored.iter().map(|it| (it.id, it)).collect();
        Ok(self.0.iter().try_for_each(|it| it.check_repeats(first.entry(it.id).or_insert(it)))?)
    }
}
