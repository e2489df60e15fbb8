//! Gives access to the journal of an attempt, and writes to the store on its behalf.

use std::sync::MutexGuard;

use futures_util::FutureExt;
use meshwork_actors::jobs::steps::{FlowState, StepWrite};
use meshwork_actors::runtime::clock::Clock;
use meshwork_actors::store::notices::MailRouter;
use meshwork_protocol::flow::{EventTimesQuery, FlowStop};
use meshwork_protocol::store::{SaveStep, Saved, StoreResult};
use meshwork_protocol::time::Instant;

use crate::handlers::context::JobContext;
use crate::handlers::error::JobError;
use crate::handlers::store::{NodeFlows, StepStore, UnderTest, call_with_retries};

/// Locks the flow's state, which was loaded before the handler started.
pub(crate) fn flow(cx: &JobContext) -> MutexGuard<'_, FlowState> {
    cx.0.steps.get().expect("the job is a flow")
}

/// Returns the wall-clock time, which a `TestMesh` simulates.
pub(crate) fn now_ms(cx: &JobContext) -> u64 {
    cx.0.extensions.now_ms()
}

pub(crate) fn is_under_test(cx: &JobContext) -> bool {
    cx.0.extensions.get::<UnderTest>().is_some()
}

/// Returns the attempt's current time on the store's clock. Under test, that clock is stopped while
/// a handler runs.
pub(crate) fn store_now(cx: &JobContext, flow: &FlowState) -> Instant {
    if is_under_test(cx) { Instant::ZERO } else { flow.now() }
}

/// Ends an attempt with the journal's stop reason, and returns the corresponding error.
pub(crate) fn stop(flow: &mut FlowState) -> JobError {
    let stop = flow.journal.stopped().unwrap_or(&FlowStop::Draining);
    let end = stop.end();
    let error = JobError::of_end(&end).expect("no stop is a success");
    if !matches!(stop, FlowStop::Fault(..)) {
        flow.verdict = Some(end);
    }
    error
}

/// Subscribes to the store's hints for the job. Returns `false` if the store sends none.
pub(crate) fn subscribe(cx: &JobContext) -> bool {
    let Some(mailroom) = cx.0.extensions.get::<MailRouter>() else { return false };
    flow(cx).hints.get_or_insert_with(|| mailroom.subscribe(cx.id()));
    true
}

/// Reads the times of the events that the flow awaits. If the read fails, the flow starts no
/// further step.
pub(crate) async fn read_events(cx: &JobContext, question: EventTimesQuery) {
    // A withdrawn wait may return a signal, which the read has to see. A failure is reported when
    // the next step begins.
    if flow(cx).journal.lasting_notes() > 0 {
        _ = store_notes(cx).await;
    }
    let events = match cx.0.extensions.get::<StepStore>().as_deref() {
        Some(StepStore::Node(store)) => {
            call_with_retries(&store.read_events, question.request(cx.id())).await
        }
        _ => Ok(Default::default()),
    };
    flow(cx).journal.record_event_times(question, events);
}

/// Prepares a write that the attempt completes even if the handler drops its step.
pub(crate) fn write(cx: &JobContext, flow: &mut FlowState, step: SaveStep) -> StepWrite {
    let store = cx.0.extensions.get::<StepStore>().expect("a flow has a store");
    let (job, node) = (cx.0.job.clone(), cx.0.extensions.get::<NodeFlows>());
    let write = async move {
        let since = Clock.now();
        let saved = match &node {
            // Store the step through the deque owner, which can claim the children in the same
            // write. It queues that write under the children's tenant, so they must have the job's
            // tenant.
            Some(node)
                if step.may_claim()
                    && step.jobs.iter().all(|it| it.spec.tenant == job.spec.tenant) =>
            {
                call_with_retries(&node.deque, step).await
            }
            _ => store.save(&job, step).await,
        };
        if let Some(node) = node {
            node.metrics.record_store_waits([(&job.spec.tenant, since)]);
        }
        saved
    };
    let write = write.boxed().shared();
    flow.writes.retain(|earlier| earlier.peek().is_none());
    flow.writes.push(write.clone());
    write
}

/// Applies the store's response to the journal. Returns an error if the write was rejected or its
/// outcome is unknown.
pub(crate) fn check(cx: &JobContext, answer: StoreResult<Saved>) -> Result<Saved, String> {
    if matches!(answer, Ok(Saved::Last | Saved::Cancelled)) {
        flow(cx).journal.stop(FlowStop::Cancelled);
    }
    match answer.map_err(|error| error.to_string())? {
        Saved::NotOwner => Err("this attempt no longer owns the job".into()),
        Saved::Cancelled => Err("the job was cancelled".into()),
        saved => Ok(saved),
    }
}

/// Stores the journal's pending notes. Concurrent callers share a batch.
pub(crate) async fn store_notes(cx: &JobContext) -> Result<(), String> {
    let needed = flow(cx).journal.batches_needed();
    loop {
        let latest = flow(cx).notes.clone();
        if let Some(latest) = &latest {
            check(cx, latest.clone().await)?;
        }
        let flow = &mut *flow(cx);
        let is_stored = |it: &StepWrite| matches!(it.peek(), Some(Ok(Saved::Stored | Saved::Last)));
        if flow.notes.as_ref().is_none_or(is_stored) {
            let Some(batch) = flow.journal.next_batch(cx.0.job.claim(), needed) else {
                return Ok(());
            };
            flow.notes = Some(write(cx, flow, batch));
        }
    }
}
