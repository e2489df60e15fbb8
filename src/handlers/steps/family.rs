//! The methods of `JobContext` that start children and register compensations.

use std::fmt;
use std::marker::PhantomData;

use meshwork_actors::request::enqueue::{Enqueue, Job, Ticket, UntypedEnqueue};
use meshwork_protocol::flow::children::{ChildrenDigest, StartedChildren};
use meshwork_protocol::flow::{Fault, StepKind};
use meshwork_protocol::id::JobId;
use meshwork_protocol::store::NewJob;
use meshwork_protocol::store::flows::mailbox::{CHILDREN_MAX, ChildKind, MailSource};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::ancestry::{KeyCheck, check_compensation};
use super::running::{ActiveStep, reach, refusal};
use super::state::{flow, is_declared, subscribe};
use crate::handlers::context::JobContext;
use crate::handlers::error::JobError;

/// The maximum total size of the arguments of one step's children. It is a quarter of the commit
/// queue's capacity.
const CHILDREN_BYTES_MAX: usize = 16 << 20;

/// The children that one step has started. Await them with
/// [`FlowContext::outcomes`](crate::flows::FlowContext::outcomes).
pub struct Children<J: Job> {
    pub(super) source: MailSource,
    parent: Parent,
    count: usize,
    job: PhantomData<fn() -> J>,
}

/// A child of the current job. Await it with
/// [`FlowContext::outcome`](crate::flows::FlowContext::outcome).
pub struct Child<J: Job>(pub(super) Children<J>);

impl<J: Job> Children<J> {
    /// Returns the number of children.
    pub fn len(&self) -> usize {
        self.count
    }

    /// Returns `true` if the step has started no child.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Iterates over the tickets of the children, by which you can signal or cancel them.
    pub fn tickets(&self) -> impl Iterator<Item = Ticket<J>> {
        (0..self.count).map(|nth| Ticket::of(step_job_id(self.parent, &self.source, nth)))
    }
}

impl<J: Job> Child<J> {
    /// Returns the ticket of the child, by which you can signal or cancel it.
    pub fn ticket(&self) -> Ticket<J> {
        Ticket::of(step_job_id(self.0.parent, &self.0.source, 0))
    }
}

impl<J: Job> fmt::Debug for Children<J> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.tickets()).finish()
    }
}

impl<J: Job> fmt::Debug for Child<J> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.ticket().fmt(f)
    }
}

/// The values from which the ids of a step's jobs are derived.
#[derive(Clone, Copy)]
struct Parent {
    id: JobId,
    /// Distinguishes a parent from a deleted one with the same id, whose children may remain.
    enqueued_ms: u64,
    /// The run in which the step was stored, or `None` for the first run.
    run: Option<u32>,
}

fn step_job_id(
    Parent { id, enqueued_ms, run }: Parent,
    MailSource(source): &MailSource,
    nth: usize,
) -> JobId {
    let run = run.map(|run| format!("\n{run}")).unwrap_or_default();
    id.child(&format!("\n{source}\n{nth}\n{enqueued_ms}{run}"))
}

fn digest(children: &mut dyn Iterator<Item = &UntypedEnqueue>) -> ChildrenDigest {
    let mut digest = ChildrenDigest::default();
    for it in children {
        let [key, serial] = [&it.key, &it.serial].map(|key| key.as_deref().unwrap_or(""));
        digest.push(&[it.handler.as_str(), it.tenant.as_str(), key, serial], &it.arguments);
    }
    digest
}

impl JobContext {
    /// Starts `job` as a child, in a [step](Self::step) with this `name`.
    ///
    /// The child and the step are stored together, so no later attempt starts the child again. The
    /// child gets a derived id, and inherits the tenant, the metadata and the trace of this job.
    ///
    /// The child is cancelled if this job is cancelled. It is also cancelled if this job has
    /// [compensations](Self::compensate) and fails permanently. Otherwise the child keeps running
    /// after this job has finished.
    ///
    /// # Errors
    /// Returns a permanent error if `job` is invalid, or has a unique key, a debounce key,
    /// prerequisites or this job's serial key. The same applies if this job is debounced or would
    /// have over 10,000 children. Also fails for the same reasons as [`step`](Self::step).
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # #[derive(serde::Serialize, serde::Deserialize)]
    /// # struct Invoice(u64);
    /// # impl Job for Invoice { const NAME: &'static str = "invoice"; type Output = String; }
    /// # async fn order(cx: JobContext) -> Result<String, JobError> {
    /// let invoice = cx.start_child("invoice", Enqueue::new(&Invoice(7))).await?;
    /// cx.outcome("invoiced", &invoice).await?.into_result().map_err(JobError::permanent)
    /// # }
    /// ```
    #[deprecated(since = "0.1.4", note = "take a `FlowContext`; see `JobContext::step` for why")]
    pub async fn start_child<J: Job>(
        &self,
        name: &str,
        job: Enqueue<J>,
    ) -> Result<Child<J>, JobError> {
        self.start(name, [job], ChildKind::Attached).await.map(Child)
    }

    /// Like [`start_child`](Self::start_child), but the child is not cancelled with this job.
    ///
    /// # Errors
    /// Fails for the same reasons as `start_child`.
    #[deprecated(since = "0.1.4", note = "take a `FlowContext`; see `JobContext::step` for why")]
    pub async fn start_detached<J: Job>(
        &self,
        name: &str,
        job: Enqueue<J>,
    ) -> Result<Child<J>, JobError> {
        self.start(name, [job], ChildKind::Detached).await.map(Child)
    }

    /// Starts many [children](Self::start_child) in one step, all or none.
    ///
    /// # Errors
    /// Fails for the same reasons as `start_child`. Also fails if the children's arguments exceed
    /// 16 MiB in total.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct Resize(u64);
    /// # impl Job for Resize { const NAME: &'static str = "resize"; type Output = u64; }
    /// # async fn example(cx: JobContext) -> Result<(), JobError> {
    /// let jobs = (1..=10).map(|image| Enqueue::new(&Resize(image)));
    /// let children = cx.start_children("resize", jobs).await?;
    /// let outcomes = cx.outcomes("resized", &children).await?;
    /// let bytes: u64 = outcomes.into_iter().filter_map(Outcome::succeeded).sum();
    /// # Ok(()) }
    /// ```
    #[doc(alias = "fan_out")]
    #[deprecated(since = "0.1.4", note = "take a `FlowContext`; see `JobContext::step` for why")]
    pub async fn start_children<J: Job>(
        &self,
        name: &str,
        jobs: impl IntoIterator<Item = Enqueue<J>>,
    ) -> Result<Children<J>, JobError> {
        self.start(name, jobs, ChildKind::Attached).await
    }

    pub(super) async fn start<J: Job>(
        &self,
        name: &str,
        jobs: impl IntoIterator<Item = Enqueue<J>>,
        tie: ChildKind,
    ) -> Result<Children<J>, JobError> {
        let count = |children| {
            let counted = flow(self).journal.count_children(name, children);
            counted.map_err(|error| refusal(self, error))
        };
        let (step, parent) = (reach(self, name, StepKind::Work).await?, self.as_parent());
        let (is_declared, jobs) = (is_declared(self), jobs.into_iter().take(CHILDREN_MAX + 1));
        // Skip the iterator when replaying an undeclared flow. A declared flow always needs the
        // jobs, to compare them with the stored step.
        let jobs: Vec<_> =
            if is_declared || step.stored().is_none() { jobs.collect() } else { Vec::new() };
        let digest = (is_declared && !jobs.is_empty())
            .then(|| digest(&mut jobs.iter().filter_map(Enqueue::request)));
        let asked = StartedChildren { children: jobs.len(), run: parent.run, digest };
        let StartedChildren { children, run, .. } = if let Some(json) = step.stored() {
            let started: StartedChildren = step.replay(json).await?;
            let checked = flow(self).journal.check_children(name, started, asked);
            checked.map_err(|error| refusal(self, error))?;
            count(started.children)?;
            started
        } else {
            let jobs = self.prepare_step_jobs(name, jobs, tie);
            let jobs = jobs.map_err(|error| refusal(self, error))?;
            count(jobs.len())?;
            if subscribe(self) {
                let flow = &mut *flow(self);
                flow.polls.starting(flow.now(), &MailSource::of_step(name, tie));
            }
            step.save(asked, jobs, tie).await?
        };
        let (source, parent) = (MailSource::of_step(name, tie), Parent { run, ..parent });
        Ok(Children { source, parent, count: children, job: PhantomData })
    }

    fn as_parent(&self) -> Parent {
        let run = Some(self.run()).filter(|run| *run > 1);
        Parent { id: self.id(), enqueued_ms: self.0.job.spec.enqueued_ms, run }
    }

    /// Registers a compensation: a job that is enqueued if this job dies or is cancelled. The
    /// registration is a step with this `name`.
    ///
    /// The store enqueues the compensations, so they run even if the node has crashed or the job is
    /// cancelled while waiting. They run one at a time, last registered first, after the cancelled
    /// children have stopped. A compensation that fails permanently does not block the others. Once
    /// compensation has begun, neither this job nor its attached descendants can be retried. The
    /// next job of this job's serial key waits for the compensations.
    ///
    /// A mistake in code or input, such as a panic or a step that does not decode, runs no
    /// compensation. Instead, the job *halts* until an operator retries or cancels it.
    ///
    /// Register the compensation **before** the step that it undoes. Only then does the
    /// compensation cover a crash between the step's effect and its checkpoint. Make the
    /// compensation do nothing if the step has had no effect.
    ///
    /// # Errors
    /// Fails for the same reasons as [`start_child`](Self::start_child), except that `undo` may
    /// have this job's serial key. Two other uses of serial keys are refused, because they can
    /// deadlock:
    ///
    /// - `undo` has the serial key of an unfinished ancestor, while a related job has a different
    ///   serial key. The related jobs are this job, the jobs between this job and that ancestor,
    ///   and the compensations of any of them.
    ///
    /// - A descendant's compensation has the serial key of an ancestor of this job, while `undo`
    ///   has a different serial key.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # #[derive(serde::Serialize, serde::Deserialize)]
    /// # struct Refund(u64);
    /// # impl Job for Refund { const NAME: &'static str = "refund"; type Output = (); }
    /// # async fn charge(order: u64) -> Result<(), JobError> { Ok(()) }
    /// # async fn checkout(order: u64, cx: JobContext) -> Result<(), JobError> {
    /// cx.compensate("refund", Enqueue::new(&Refund(order))).await?;
    /// cx.step("charge", charge(order)).await?;
    /// # Ok(()) }
    /// ```
    #[doc(alias = "saga", alias = "rollback")]
    #[deprecated(since = "0.1.4", note = "take a `FlowContext`; see `JobContext::step` for why")]
    pub async fn compensate<J: Job>(&self, name: &str, undo: Enqueue<J>) -> Result<(), JobError> {
        self.register_undo(name, undo).await
    }

    pub(super) async fn register_undo<J: Job>(
        &self,
        name: &str,
        undo: Enqueue<J>,
    ) -> Result<(), JobError> {
        let step = reach(self, name, StepKind::Compensation).await?;
        if let Some(json) = step.stored() {
            return step.replay(json).await;
        }
        let undo = self
            .prepare_step_jobs(name, [undo], ChildKind::Undo)
            .map_err(|error| refusal(self, error))?;
        let spec = undo[0].spec.clone();
        match check_compensation(&step, &spec, false).await? {
            KeyCheck::Refused(error) => return Err(refusal(self, error)),
            KeyCheck::Safe => return step.save((), undo, ChildKind::Undo).await,
            KeyCheck::SafeSoFar => step.store((), undo, ChildKind::Undo).await?,
        }
        // Check again after storing. If two jobs of a family store compensations concurrently, at
        // least one job now sees the other's compensation.
        if let KeyCheck::Refused(error) = check_compensation(&step, &spec, true).await? {
            return step.fault(Fault::Mistake, error).await;
        }
        step.pass(None);
        Ok(())
    }

    /// Runs a [step](Self::step), and stores a [compensation](Self::compensate) together with its result.
    ///
    /// Use this if the compensation needs the result. If `work` is interrupted and the job does not
    /// resume, there is no result to undo. The job's [steps](crate::Mesh::steps) then show that the
    /// step began. Recording that start costs one extra commit.
    ///
    /// # Errors
    /// Fails for the same reasons as `step` and `compensate`.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct CancelRoom { booking: u64 }
    /// # impl Job for CancelRoom { const NAME: &'static str = "cancel-room"; type Output = (); }
    /// # async fn book_room() -> Result<u64, JobError> { Ok(1) }
    /// # async fn example(cx: JobContext) -> Result<(), JobError> {
    /// let booking = cx
    ///     .step_with_undo("room", book_room(), |&booking| Enqueue::new(&CancelRoom { booking }))
    ///     .await?;
    /// # Ok(()) }
    /// ```
    #[deprecated(since = "0.1.4", note = "take a `FlowContext`; see `JobContext::step` for why")]
    pub async fn step_with_undo<T: Serialize + DeserializeOwned, J: Job>(
        &self,
        name: &str,
        work: impl Future<Output = Result<T, JobError>>,
        undo: impl FnOnce(&T) -> Enqueue<J>,
    ) -> Result<T, JobError> {
        self.check_undoable::<J>(name)?;
        let step = reach(self, name, StepKind::Undoable).await?;
        if let Some(json) = step.stored() {
            return step.replay(json).await;
        }
        let value = step.run(work).await?;
        self.save_with_undo(&step, undo(&value), value).await
    }

    /// Refuses a step before its work has any effect, if this job cannot have compensations.
    pub(super) fn check_undoable<J: Job>(&self, name: &str) -> Result<(), JobError> {
        self.prepare_step_jobs::<J>(name, [], ChildKind::Undo)
            .map(drop)
            .map_err(|error| refusal(self, error))
    }

    pub(super) async fn save_with_undo<T: Serialize + DeserializeOwned, J: Job>(
        &self,
        step: &ActiveStep<'_>,
        undo: Enqueue<J>,
        value: T,
    ) -> Result<T, JobError> {
        let undo = match self.prepare_step_jobs(step.name, [undo], ChildKind::Undo) {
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
        step.pass(None);
        Ok(value)
    }

    /// Validates the children or the compensation of a step, and chooses the affinity of each.
    fn prepare_step_jobs<J: Job>(
        &self,
        name: &str,
        jobs: impl IntoIterator<Item = Enqueue<J>>,
        tie: ChildKind,
    ) -> Result<Vec<NewJob>, String> {
        let (own, source, mut bytes) = (&self.0.job.spec, MailSource::of_step(name, tie), 0);
        let refuse = |problem: &str| format!("cannot store {source}: {problem}");
        if own.terms.debounce.is_some() {
            return Err(refuse("a newer job could replace this one; remove its debounce key"));
        }
        let place = |(nth, job): (usize, Enqueue<J>)| {
            if job.is_lossy() {
                return Err(refuse(
                    "a `Some` whose content is written as null, such as `Some(None)`, becomes \
                     `None`; pass arguments that JSON can represent",
                ));
            }
            let job = job.into_child(step_job_id(self.as_parent(), &source, nth), &own.tenant);
            let job =
                self.place(job.descend_from(&own.terms).into_untyped()).map_err(|e| refuse(&e))?;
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
}
