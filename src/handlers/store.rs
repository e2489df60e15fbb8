//! The storage for handlers' steps: the node's store, or a list in a test context.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use meshwork_actors::request::signal::SignalError;
use meshwork_actors::runtime::clock::unix_ms;
use meshwork_actors::runtime::identity::Identity;
use meshwork_actors::runtime::metrics::Metrics;
use meshwork_actors::store::messages::{StoreHandle, StoreRecipient, StoreRequest};
use meshwork_protocol::envelope::Locked;
use meshwork_protocol::flow::cache::{FlowCache, KnownFlow};
use meshwork_protocol::id::Tenant;
use meshwork_protocol::job::ClaimedJob;
use meshwork_protocol::job::JobSpec;
use meshwork_protocol::store::flows::compensation::IsKeyUnwinding;
use meshwork_protocol::store::flows::runs::{Continue, Continued, StoredFlow};
use meshwork_protocol::store::flows::signals::PostSignal;
use meshwork_protocol::store::{SaveStep, Saved, StepRecord, StepValue, StoreError, StoreResult};

use crate::handlers::context::JobContext;
use crate::handlers::error::JobError;

/// How many times a request is sent before the attempt fails. The store itself waits for an
/// unavailable database, so there is no backoff.
const TRIES: usize = 3;

/// Stores and reads steps. Handlers get it from their attempt's extensions.
pub(crate) enum StepStore {
    Node(StoreHandle),
    /// The steps of a test context. It has no clock, so a sleep is over at the next attempt.
    Test(Mutex<StoredFlow>),
}

/// The state that a node's flows share.
pub(crate) struct NodeFlows {
    /// `DequeOwner`. Storing a step through it lets this node claim the step's children in the same
    /// write.
    pub(crate) deque: StoreRecipient<SaveStep>,
    pub(crate) identity: Arc<Identity>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) cache: Arc<Mutex<FlowCache>>,
}

/// Marks the attempts of a `TestMesh` or a test context.
pub(crate) struct UnderTest;

/// Marks the attempts of a `TestMesh` that replays flows after every step.
pub(crate) struct ReplaysEveryStep;

/// Marks the attempts of a node whose store does not outlive the node. No flow could resume after
/// such a node drains.
pub(crate) struct HasEphemeralStore;

impl StepStore {
    pub(crate) fn of(store: &StoreHandle) -> Self {
        Self::Node(store.clone())
    }

    pub(crate) fn of_job(cx: &JobContext) -> Result<Arc<Self>, JobError> {
        if cx.0.chunk_position.is_some() {
            return Err(JobError::permanent(
                "a batch handler or a durable actor cannot have steps; enqueue a job that has them",
            ));
        }
        cx.0.extensions
            .get()
            .ok_or_else(|| JobError::permanent("this JobContext cannot store steps"))
    }

    /// Returns the stored flow, if this is a test context.
    pub(crate) fn preset(&self) -> Option<StoredFlow> {
        if let Self::Test(flow) = self { Some(lock(flow).clone()) } else { None }
    }

    /// Reads the steps that earlier attempts have stored.
    pub(crate) async fn load(
        &self,
        job: &ClaimedJob,
        node: Option<&NodeFlows>,
    ) -> StoreResult<KnownFlow> {
        let mut known = KnownFlow::default();
        match self {
            Self::Node(store) if job.has_steps => {
                known = node.map_or(known, |node| lock(&node.cache).take(job));
                let mut early =
                    node.and_then(|node| lock(&node.cache).take_early_read(job, &known));
                loop {
                    let (is_early, read) = (early.is_some(), known.request(job.spec.id));
                    let changes = match early.take() {
                        Some(changes) => changes,
                        None => {
                            call_for_tenant(&store.resume_flow, Some(&job.spec.tenant), read)
                                .await?
                        }
                    };
                    let mut results =
                        changes.flow.steps.iter().filter_map(|it| it.result.as_deref());
                    results.try_for_each(Locked::check)?;
                    // Quiet waits rely on hints, which the attempt did not get before it began.
                    if known.update(job.token, changes) && (!is_early || known.quiet.is_empty()) {
                        break;
                    }
                }
                if let Some(node) = node {
                    lock(&node.cache).keep(job, &known);
                }
            }
            _ => known.flow = self.preset().unwrap_or_default(),
        }
        Ok(known)
    }

    /// Returns `true` if an earlier flow with the unique key of `job` is still being undone.
    pub(crate) async fn is_key_unwinding(&self, job: &JobSpec) -> StoreResult<bool> {
        let (Self::Node(store), Some(key)) = (self, job.terms.unique.clone()) else {
            return Ok(false);
        };
        let request =
            IsKeyUnwinding { handler: job.handler.clone(), tenant: job.tenant.clone(), key };
        call_for_tenant(&store.is_key_unwinding, Some(&job.tenant), request).await
    }

    /// Stores a step. A test context discards the step's jobs.
    pub(crate) async fn save(&self, job: &ClaimedJob, step: SaveStep) -> StoreResult<Saved> {
        match (self, &step.value) {
            (Self::Node(store), _) => {
                call_for_tenant(&store.save_step, Some(&job.spec.tenant), step).await
            }
            (Self::Test(_), StepValue::Wait { .. }) => Err(no_mailbox()),
            (Self::Test(flow), value) => {
                let (result, wakes_in_ms) =
                    (value.result().map(Into::into), value.sleep_ms().map(|_| 0));
                let steps = &mut lock(flow).steps;
                steps.retain(|it| {
                    !step.forgets.contains(&it.name) && !step.withdraws.contains(&it.name)
                });
                steps.push(StepRecord::new(step.name, job.attempt, unix_ms(), result, wakes_in_ms));
                Ok(Saved::Stored)
            }
        }
    }

    pub(crate) async fn continue_flow(
        &self,
        tenant: &Tenant,
        request: Continue,
    ) -> StoreResult<Continued> {
        match self {
            Self::Node(store) => call_for_tenant(&store.continue_flow, Some(tenant), request).await,
            Self::Test(flow) => {
                let (flow, run) = (&mut *lock(flow), request.run + 1);
                (flow.run, flow.fresh_run, flow.steps) = (run, run, Vec::new());
                Ok(Continued::Done)
            }
        }
    }

    pub(crate) async fn signal(
        &self,
        sender: &Tenant,
        post: PostSignal,
    ) -> Result<(), SignalError> {
        let Self::Node(store) = self else { return Err(no_mailbox().into()) };
        let posted = call_for_tenant(&store.signal, Some(sender), post.clone()).await?;
        SignalError::check(posted, &post.to).map(drop)
    }
}

fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

fn no_mailbox() -> StoreError {
    StoreError::Unusable("a test context has no signals or children; use TestMesh::drain".into())
}

/// Sends an idempotent request, and repeats it after a retryable error.
pub(crate) async fn call_with_retries<R: StoreRequest + Clone>(
    store: &StoreRecipient<R>,
    request: R,
) -> StoreResult<R::Response> {
    call_for_tenant(store, None, request).await
}

/// Like [`call_with_retries`], for a request that the store queues under `tenant`.
pub(crate) async fn call_for_tenant<R: StoreRequest + Clone>(
    store: &StoreRecipient<R>,
    tenant: Option<&Tenant>,
    request: R,
) -> StoreResult<R::Response> {
    for _ in 1..TRIES {
        match store.call_for(tenant.cloned(), request.clone()).await {
            Err(error) if error.is_retryable() => {}
            answer => return answer,
        }
    }
    store.call_for(tenant.cloned(), request).await
}

#[cfg(test)]
mod tests {
    use meshwork_actors::runtime::fair::StartFair;
    use meshwork_actors::store::memory::MemoryStore;
    use meshwork_protocol::store::StoreError;

    use super::*;

    #[test_macros::actix]
    async fn steps_are_read_from_the_store_only_if_the_job_has_any() {
        let closed = StoreHandle::of(&MemoryStore::default().start_fair().into_addr());
        closed.close().await;
        let (store, cx) = (StepStore::of(&closed), crate::testing::context().build());
        assert_eq!(store.load(&cx.0.job, None).await, Ok(KnownFlow::default()));
        let resumed = ClaimedJob { has_steps: true, ..ClaimedJob::clone(&cx.0.job) };
        assert_eq!(store.load(&resumed, None).await, Err(StoreError::Stopped));
    }
}
