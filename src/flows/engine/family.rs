//! Stores a flow's children and compensations.

use std::marker::PhantomData;

use meshwork_actors::request::enqueue::{Enqueue, Job, UntypedEnqueue};
use meshwork_protocol::flow::children::{ChildrenDigest, StartedChildren};
use meshwork_protocol::flow::{Fault, StepKind};
use meshwork_protocol::id::Tenant;
use meshwork_protocol::store::NewJob;
use meshwork_protocol::store::flows::mailbox::{ChildKind, MailSource};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::active_step::{ActiveStep, reach};
use super::ancestry::{KeyCheck, check_compensation};
use super::state::{flow, subscribe};
use crate::flows::children::{Children, Parent, step_job_id};
use crate::handlers::context::JobContext;
use crate::handlers::error::JobError;
use crate::handlers::step_scope::refusal;

/// The maximum total size of the arguments of one step's children. It is a quarter of the commit
/// queue's capacity.
const CHILDREN_BYTES_MAX: usize = 16 << 20;

fn digest(children: &mut dyn Iterator<Item = &UntypedEnqueue>) -> ChildrenDigest {
    let mut digest = ChildrenDigest::default();
    for it in children {
        let [key, serial] = [&it.key, &it.serial].map(|key| key.as_deref().unwrap_or(""));
        // Stored digests have the default tenant in place of an inherited one.
        let tenant = it.named_tenant().cloned().unwrap_or_else(Tenant::default_tenant);
        digest.push(&[it.handler.as_str(), tenant.as_str(), key, serial], &it.arguments);
    }
    digest
}

pub(crate) async fn start<J: Job>(
    cx: &JobContext,
    name: &str,
    jobs: Vec<Enqueue<J>>,
    tie: ChildKind,
) -> Result<Children<J>, JobError> {
    let count = |children| {
        let counted = flow(cx).journal.count_children(name, children);
        counted.map_err(|error| refusal(cx, error))
    };
    let (step, parent) = (reach(cx, name, StepKind::Work).await?, as_parent(cx));
    let digest = (!jobs.is_empty()).then(|| digest(&mut jobs.iter().filter_map(Enqueue::request)));
    let asked = StartedChildren { children: jobs.len(), run: parent.run, digest };
    let StartedChildren { children, run, .. } = if let Some(json) = step.stored() {
        let started: StartedChildren = step.replay(json).await?;
        let checked = flow(cx).journal.check_children(name, started, asked);
        checked.map_err(|error| refusal(cx, error))?;
        count(started.children)?;
        started
    } else {
        let jobs = prepare_step_jobs(cx, name, jobs, tie);
        let jobs = jobs.map_err(|error| refusal(cx, error))?;
        count(jobs.len())?;
        if subscribe(cx) {
            let flow = &mut *flow(cx);
            flow.polls.starting(flow.now(), &MailSource::of_step(name, tie));
        }
        step.save(asked, jobs, tie).await?
    };
    let (source, parent) = (MailSource::of_step(name, tie), Parent { run, ..parent });
    Ok(Children { source, parent, count: children, job: PhantomData })
}

fn as_parent(cx: &JobContext) -> Parent {
    let run = Some(cx.run()).filter(|run| *run > 1);
    Parent { id: cx.id(), enqueued_ms: cx.0.job.spec.enqueued_ms, run }
}

pub(crate) async fn register_undo<J: Job>(
    cx: &JobContext,
    name: &str,
    undo: Enqueue<J>,
) -> Result<(), JobError> {
    let step = reach(cx, name, StepKind::Compensation).await?;
    if let Some(json) = step.stored() {
        return step.replay(json).await;
    }
    let undo =
        prepare_step_jobs(cx, name, [undo], ChildKind::Undo).map_err(|error| refusal(cx, error))?;
    let spec = undo[0].spec.clone();
    match check_compensation(&step, &spec, false).await? {
        KeyCheck::Refused(error) => return Err(refusal(cx, error)),
        KeyCheck::Safe => return step.save((), undo, ChildKind::Undo).await,
        KeyCheck::SafeSoFar => step.store((), undo, ChildKind::Undo).await?,
    }
    // Check again after storing. If two jobs of a family store compensations concurrently, at
    // least one job now sees the other's compensation.
    if let KeyCheck::Refused(error) = check_compensation(&step, &spec, true).await? {
        return step.fault(Fault::Mistake, error).await;
    }
    step.pass();
    Ok(())
}

/// Refuses a step before its work has any effect, if this job cannot have compensations.
pub(crate) fn check_undoable<J: Job>(cx: &JobContext, name: &str) -> Result<(), JobError> {
    prepare_step_jobs::<J>(cx, name, [], ChildKind::Undo)
        .map(drop)
        .map_err(|error| refusal(cx, error))
}

pub(crate) async fn save_with_undo<T: Serialize + DeserializeOwned, J: Job>(
    step: &ActiveStep<'_>,
    undo: Enqueue<J>,
    value: T,
) -> Result<T, JobError> {
    let undo = match prepare_step_jobs(step.cx, step.name, [undo], ChildKind::Undo) {
        Ok(undo) => undo,
        Err(error) => return step.fault(Fault::Mistake, error).await,
    };
    // The work has had its effect, so store the compensation first, even if the deadlock check
    // then refuses it.
    let spec = undo[0].spec.clone();
    let value = step.store(value, undo, ChildKind::Undo).await?;
    if let KeyCheck::Refused(error) = check_compensation(step, &spec, true).await? {
        return step.fault(Fault::Mistake, error).await;
    }
    step.pass();
    Ok(value)
}

/// Validates the children or the compensation of a step, and chooses the affinity of each.
fn prepare_step_jobs<J: Job>(
    cx: &JobContext,
    name: &str,
    jobs: impl IntoIterator<Item = Enqueue<J>>,
    tie: ChildKind,
) -> Result<Vec<NewJob>, String> {
    let (own, source, mut bytes) = (&cx.0.job.spec, MailSource::of_step(name, tie), 0);
    let refuse = |problem: &str| format!("cannot store {source}: {problem}");
    if own.terms.debounce.is_some() {
        return Err(refuse("a newer job could replace this one; remove its debounce key"));
    }
    let place = |(nth, job): (usize, Enqueue<J>)| {
        let job = job.with_derived_id(step_job_id(as_parent(cx), &source, nth));
        let job = cx.place(job.descend_from(own).into_untyped()).map_err(|e| refuse(&e))?;
        bytes += job.spec.arguments.len();
        let is_behind =
            (&job.spec.tenant, &job.spec.terms.serial) == (&own.tenant, &own.terms.serial);
        if is_behind && own.terms.serial.is_some() && tie != ChildKind::Undo {
            Err(refuse("a child with its parent's serial key cannot start; use another key"))
        } else if tie == ChildKind::Undo && job.spec.terms.expires.is_some() {
            Err(refuse("a compensation cannot expire"))
        } else if bytes > CHILDREN_BYTES_MAX {
            Err(refuse("their arguments exceed 16 MiB; start them in several steps"))
        } else {
            Ok(job)
        }
    };
    jobs.into_iter().enumerate().map(place).collect()
}
