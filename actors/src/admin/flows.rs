//! Signals flows, and presents their steps to operators.

use std::collections::BTreeMap;

use indexmap::IndexMap;
use meshwork_protocol::flow::notes::listed;
use meshwork_protocol::id::{HandlerName, JobId};
use meshwork_protocol::sort::IntoSorted;
use meshwork_protocol::store::flows::runs::{ReadFlow, StoredFlow};
use meshwork_protocol::store::flows::signals::PostSignal;
use meshwork_protocol::store::inspect::waits::{WaitReason, awaits_event};
use meshwork_protocol::store::{NewJob, ReadWaits, StepRecord, StoreResult};

use super::Admin;
use crate::request::enqueue::EnqueueError;
use crate::request::signal::{SendSignal, SignalError};
use crate::store::census::count_halted;

impl Admin<'_> {
    /// Sends a signal, and returns the id of the receiving job.
    pub async fn signal(self, signal: SendSignal) -> Result<JobId, SignalError> {
        self.post(signal.into_post()?).await
    }

    /// Sends a signal to the job that holds `job`'s unique key. If no job holds that key, inserts
    /// `job` and signals it. Returns the id of the receiving job.
    pub async fn signal_or_start(
        self,
        signal: SendSignal,
        job: NewJob,
    ) -> Result<JobId, SignalError> {
        self.post(signal.into_start(job)?).await
    }

    /// Like [`signal_or_start`](Self::signal_or_start), but if no job holds the unique key, returns
    /// `refusal` instead of inserting `job`. If the signal is accepted, `job` may still start later
    /// as the receiver's successor.
    pub async fn signal_or_refuse(
        self,
        signal: SendSignal,
        job: NewJob,
        refusal: EnqueueError,
    ) -> Result<JobId, SignalError> {
        match self.post(PostSignal { start: None, ..signal.into_start(job)? }).await {
            Err(SignalError::NoSuchJob(_)) => Err(SignalError::Rejected(refusal)),
            sent => sent,
        }
    }

    async fn post(self, post: PostSignal) -> Result<JobId, SignalError> {
        let to = post.to.clone();
        let store = self.node.map_or(&self.store.signal, |node| &node.signal);
        let posted = store.call_for(to.tenant().cloned(), post).await?;
        let job = SignalError::check(posted, &to)?;
        self.wake();
        Ok(job)
    }

    /// Reads the steps of a job, oldest first.
    pub async fn steps(self, job: JobId) -> StoreResult<Vec<StepRecord>> {
        Ok(listed(&self.flow(job).await?.steps))
    }

    /// Counts the halted flows of each handler.
    pub async fn halted(self) -> StoreResult<BTreeMap<HandlerName, u64>> {
        count_halted(self.store).await
    }

    pub(super) async fn flow(self, job: JobId) -> StoreResult<StoredFlow> {
        self.store.call(ReadFlow { job }).await
    }

    /// Returns the subset of `jobs` that can resume only on a signal, a child's outcome or a
    /// timeout, each with its [`WaitReason`].
    pub(super) async fn awaiting_events(
        self,
        jobs: Vec<JobId>,
    ) -> StoreResult<IndexMap<JobId, WaitReason>> {
        let mut awaiting = IndexMap::new();
        for (job, waits) in self.store.call(ReadWaits { jobs }).await? {
            if let Some(wait) = waits.iter().find(|wait| wait.event().is_some())
                && awaits_event(&waits, &self.flow(job).await?.steps)
            {
                awaiting.insert(job, wait.clone());
            }
        }
        Ok(awaiting.into_sorted())
    }
}
