//! Lets a handler read the outcomes of the jobs that its own job depended on.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

use meshwork_actors::jobs::messages::OutcomeError;
use meshwork_actors::jobs::steps::Steps;
use meshwork_actors::store::messages::StoreRecipient;
use meshwork_protocol::envelope::Locked;
use meshwork_protocol::id::JobId;
use meshwork_protocol::job::Recorded;
use meshwork_protocol::store::jobs::prerequisites::PREREQUISITES_PAGE_MAX;
use meshwork_protocol::store::{ReadPrerequisites, StoreError};
use serde::de::DeserializeOwned;

use crate::jobs::outcome::Outcome;

/// A reader for the outcomes of a job's dependencies, returned by
/// [`JobContext::prerequisites`](crate::JobContext::prerequisites).
///
/// It yields the jobs given to [`Enqueue::after`](crate::Enqueue::after), in the order in which they
/// were given. For a batch callback, it yields the jobs of the batch that precede the callback. The jobs
/// are fetched from the store on demand, a few hundred at a time, so there can be any number of them.
///
/// A dependency that an operator has requeued (`meshwork retry`) is skipped while it is unfinished.
#[doc(alias = "dependencies")]
pub struct Prerequisites {
    store: StoreRecipient<ReadPrerequisites>,
    job: JobId,
    read: VecDeque<EndedJob>,
    /// The start of the next page, or `None` after the last page.
    from: Option<u32>,
    attempt: Arc<Steps>,
}

/// A finished dependency of the current job, yielded by [`Prerequisites`].
#[doc(alias = "FinishedJob")]
#[derive(Clone, Debug)]
pub struct EndedJob {
    id: JobId,
    recorded: Recorded,
}

impl Prerequisites {
    pub(crate) fn new(
        store: StoreRecipient<ReadPrerequisites>,
        job: JobId,
        attempt: Arc<Steps>,
    ) -> Self {
        Self { store, job, read: VecDeque::new(), from: Some(0), attempt }
    }

    /// Returns the next dependency, or `None` after the last one.
    ///
    /// # Errors
    /// Returns a [`StoreError`] if the store cannot be read. Calling this method again resumes at the
    /// same position.
    pub async fn next(&mut self) -> Result<Option<EndedJob>, StoreError> {
        while self.read.is_empty()
            && let Some(from) = self.from
        {
            let (job, max) = (self.job, PREREQUISITES_PAGE_MAX);
            let page = self.store.call(ReadPrerequisites { job, from, max }).await?;
            for row in &page.jobs {
                if let Some(Recorded::Succeeded(result)) = &row.recorded
                    && let Some(locked) = Locked::find(result)
                {
                    return Err(self.attempt.locked.get_or_init(|| locked).clone().into());
                }
            }
            let ended = |row: meshwork_protocol::store::JobRow| {
                Some(EndedJob { id: row.id, recorded: row.recorded? })
            };
            self.read = page.jobs.into_iter().filter_map(ended).collect();
            self.from = page.next;
        }
        Ok(self.read.pop_front())
    }

    /// Collects all remaining dependencies into a vector.
    ///
    /// # Errors
    /// Returns a [`StoreError`] if the store cannot be read.
    pub async fn all(mut self) -> Result<Vec<EndedJob>, StoreError> {
        let mut all = Vec::new();
        while let Some(ended) = self.next().await? {
            all.push(ended);
        }
        Ok(all)
    }
}

impl fmt::Debug for Prerequisites {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Prerequisites").field("job", &self.job).finish_non_exhaustive()
    }
}

impl EndedJob {
    /// Returns the job's id, which equals [`Ticket::id`](crate::Ticket::id).
    pub fn id(&self) -> JobId {
        self.id
    }

    /// Returns the job's outcome, deserializing a successful result as `T`.
    ///
    /// # Errors
    /// Returns [`OutcomeError::NotDecoded`] if the result cannot be deserialized as `T`.
    pub fn outcome<T: DeserializeOwned>(&self) -> Result<Outcome<T>, OutcomeError> {
        self.recorded.clone().try_into()
    }
}
