//! Checks that depend on a job's ancestors and descendants, which are read from the store.

use std::time::Duration;

use meshwork_protocol::flow::{Fault, FlowStop};
use meshwork_protocol::id::JobId;
use meshwork_protocol::job::{AttemptEnd, JobSpec};
use meshwork_protocol::store::StoreResult;
use meshwork_protocol::store::flows::family::{
    Ancestry, CHECKED_ANCESTORS_MAX, DescendantSearch, ReadAncestry, UndoCheck, blocked_key,
    must_be_undone,
};
use meshwork_protocol::store::flows::mailbox::ReadMailbox;
use meshwork_protocol::store::flows::runs::ReadFlow;

use super::active_step::ActiveStep;
use super::state::flow;
use crate::handlers::context::JobContext;
use crate::handlers::error::JobError;
use crate::handlers::store::{StepStore, call_with_retries};

/// The maximum number of tries to read from the store whether a job is a child. The job holds its
/// slot meanwhile, so the node gives up after about 30 s. The read is needed only if the job's
/// result does not survive a round trip through JSON.
const RESULT_CHECKS_MAX: usize = 60;

/// The backoff between the reads that [`RESULT_CHECKS_MAX`] counts.
const RESULT_CHECK_BACKOFF: Duration = Duration::from_millis(500);

async fn read(cx: &JobContext, job: JobId) -> StoreResult<Ancestry> {
    match cx.0.extensions.get::<StepStore>().as_deref() {
        Some(StepStore::Node(store)) => {
            call_with_retries(&store.ancestry, ReadAncestry { job }).await
        }
        _ => Ok(Ancestry::default()),
    }
}

/// Whether the serial key of a compensation could deadlock an ancestor.
pub(super) enum KeyCheck {
    Safe,
    /// Safe, unless another job of the family registers a compensation concurrently.
    SafeSoFar,
    /// A deadlock is possible, for this reason.
    Refused(String),
}

/// Checks whether the compensation `undo` of `step` could deadlock. `is_stored` is set if the
/// compensation has already been stored.
pub(super) async fn check_compensation(
    step: &ActiveStep<'_>,
    undo: &JobSpec,
    is_stored: bool,
) -> Result<KeyCheck, JobError> {
    match check_key(step, undo, is_stored).await {
        Ok(check) => Ok(check),
        Err(error) => {
            let error = format!("failed to check the compensation of `{}`: {error}", step.name);
            step.fault(Fault::Store, error).await
        }
    }
}

async fn check_key(
    step: &ActiveStep<'_>,
    undo: &JobSpec,
    is_stored: bool,
) -> StoreResult<KeyCheck> {
    let (cx, own, name) = (step.cx, &step.cx.0.job.spec, step.name);
    let is_own = (&undo.tenant, &undo.terms.serial) == (&own.tenant, &own.terms.serial);
    let Some(key) = undo.terms.serial.as_deref().filter(|_| !is_own) else {
        return Ok(KeyCheck::Safe);
    };
    let store = cx.0.extensions.get::<StepStore>();
    let Some(StepStore::Node(store)) = store.as_deref() else { return Ok(KeyCheck::Safe) };
    let (mut line, mut next) = (Vec::<Ancestry>::new(), Some(own.id));
    while let Some(job) = next.filter(|_| line.len() <= CHECKED_ANCESTORS_MAX) {
        let ancestry = read(cx, job).await?;
        next = ancestry.parent;
        line.push(ancestry);
    }
    if let Some(blocked) = blocked_key(&line, undo.tenant.as_str(), key) {
        return Ok(KeyCheck::Refused(format!(
            "the compensation of `{name}` would wait for the ancestor with its \
             serial key {key:?} and block the key {blocked:?} meanwhile, which can deadlock; use \
             another key, or register it in that ancestor"
        )));
    }
    let mut descent = DescendantSearch::new(own.id, &line, key, is_stored);
    // An ancestor with this serial key allows a race only if another job lies between it and this
    // flow. Only such a job can concurrently register a compensation with a second serial key.
    let has_distant_key =
        line.iter().skip(2).any(|it| it.key.as_ref().is_some_and(|it| it.1 == key));
    let may_race = has_distant_key || descent.next_job().is_some();
    while let Some(job) = descent.next_job() {
        let ancestry = read(cx, job).await?;
        let mail = call_with_retries(&store.mailbox, ReadMailbox { job }).await?;
        if let Some(held) = descent.visit(&ancestry, &mail) {
            return Ok(KeyCheck::Refused(format!(
                "the compensation of `{name}` would wait for a descendant's, which has an ancestor's \
                 serial key {held:?}, and block the key {key:?} meanwhile, which can deadlock; remove \
                 either key, or register it in that ancestor"
            )));
        }
    }
    Ok(if may_race { KeyCheck::SafeSoFar } else { KeyCheck::Safe })
}

/// Reads the inputs of [`must_be_undone`], and returns its decision.
async fn check_undo(cx: &JobContext) -> StoreResult<bool> {
    let store = cx.0.extensions.get::<StepStore>();
    let Some(StepStore::Node(store)) = store.as_deref() else { return Ok(false) };
    let (job, mut line, mut has_compensations) = (cx.id(), Vec::new(), None);
    loop {
        match must_be_undone(job, &line, has_compensations) {
            UndoCheck::NeedsAncestry(next) => line.push(read(cx, next).await?),
            UndoCheck::NeedsCompensations => {
                has_compensations =
                    Some(call_with_retries(&store.flow, ReadFlow { job }).await?.has_compensations);
            }
            UndoCheck::Decided(answer) => return Ok(answer),
        }
    }
}

/// Returns `true` if the job is a child. Retries store errors, because giving up would rerun a
/// handler that has succeeded.
async fn is_child(cx: &JobContext) -> StoreResult<bool> {
    let mut checks = 1;
    loop {
        match read(cx, cx.id()).await {
            Err(error) if error.is_retryable() && checks < RESULT_CHECKS_MAX => checks += 1,
            answer => return answer.map(|ancestry| ancestry.parent.is_some()),
        }
        actix_rt::time::sleep(RESULT_CHECK_BACKOFF).await;
    }
}

/// Overrides a handler's success in two cases. An attached child that must be compensated with its
/// ancestor is cancelled. A result that JSON would change fails the attempt, unless the job is
/// known not to be a child.
pub(crate) async fn check_result(cx: &JobContext, end: AttemptEnd) -> AttemptEnd {
    let is_cancelled = cx.0.steps.get().is_some_and(|it| {
        matches!(it.journal.stopped(), Some(FlowStop::Cancelled)) || cx.is_cancelled()
    });
    // If `check_undo` fails with a store error, the job is cancelled too.
    if is_cancelled
        && matches!(end, AttemptEnd::Succeeded(_))
        && Box::pin(check_undo(cx)).await != Ok(false)
    {
        flow(cx).verdict = Some(AttemptEnd::Cancelled);
        return AttemptEnd::Cancelled;
    }
    let (AttemptEnd::Succeeded(_), Some(problem)) = (&end, cx.0.steps.lossy_result.get()) else {
        return end;
    };
    let (fault, error) = match Box::pin(is_child(cx)).await {
        Ok(false) => return end,
        Ok(true) => {
            (Fault::Mistake, "the job's result would change on its way to the parent".to_owned())
        }
        Err(error) => (
            Fault::Store,
            format!("failed to check whether a parent reads the job's result ({error})"),
        ),
    };
    let stop = FlowStop::Fault(
        fault,
        format!("{error}: {problem}; return a value that JSON can represent"),
    );
    let end = stop.end();
    if let Some(mut flow) = cx.0.steps.get() {
        flow.journal.stop(stop);
    }
    end
}
