//! The methods of `FlowContext` that start children, call actors and register compensations.

use meshwork_actors::request::enqueue::{Enqueue, Job};
use meshwork_actors::request::into_enqueue::IntoEnqueue;
use meshwork_protocol::flow::StepKind;
use meshwork_protocol::flow::bounds::REPLY_SUFFIX;
use meshwork_protocol::store::flows::mailbox::{CHILDREN_MAX, ChildKind};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::context::FlowContext;
use super::engine::family;
use super::engine::requests::Role;
use super::step::Step;
use super::step_context::StepContext;
use crate::flows::children::{Child, Children};
use crate::flows::events::FirstOf;
use crate::handlers::error::JobError;
use crate::jobs::outcome::Outcome;

impl FlowContext {
    /// Sends a message to a durable actor exactly once, and waits for its reply.
    ///
    /// The message is a [child](Self::start_child), so any other job can be called too. The call takes
    /// two steps, `name` and `name (reply)`.
    ///
    /// # Errors
    /// Returns a permanent error if the message has failed after its own attempts, or was cancelled.
    /// The flow halts for the same reasons as in `start_child` and [`first_of`](Self::first_of).
    ///
    /// # Cancel safety
    /// Dropping the future does not take the message back.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # async fn pay<Account: Handles<Debit>, Debit: Job>(cx: FlowContext, debit: Debit) -> Result<(), JobError> {
    /// let balance = cx.call("debit", Account::message("ada", &debit)).await?;
    /// # Ok(()) }
    /// ```
    pub async fn call<J: Job>(
        &self,
        name: impl AsRef<str>,
        message: impl IntoEnqueue<J>,
    ) -> Result<J::Output, JobError> {
        let sent = self.start_child(&name, message).await?;
        let reply = FirstOf::new().outcome(&sent, Outcome::into_result);
        self.wait(&format!("{}{REPLY_SUFFIX}", name.as_ref()), Role::Reply, reply)
            .await?
            .map_err(JobError::permanent)
    }

    /// Starts `job` as a child, exactly once. Await it with [`outcome`](Self::outcome).
    ///
    /// The child inherits the flow's tenant, priority, metadata and trace. It is cancelled if the flow is
    /// cancelled, or dies with [compensations](Self::compensate). Otherwise it outlives the flow.
    ///
    /// # Errors
    /// Returns no error to the handler. The flow halts if `job` is invalid, or has a unique key, a
    /// debounce key, prerequisites or the flow's serial key. It also halts if it is debounced or would
    /// have over 10,000 children.
    pub async fn start_child<J: Job>(
        &self,
        name: impl AsRef<str>,
        job: impl IntoEnqueue<J>,
    ) -> Result<Child<J>, JobError> {
        self.start(name.as_ref(), vec![job.into_enqueue()], ChildKind::Attached).await.map(Child)
    }

    /// Like [`start_child`](Self::start_child), but the child is never cancelled with the flow.
    ///
    /// # Errors
    /// See [`start_child`](Self::start_child).
    pub async fn start_detached<J: Job>(
        &self,
        name: impl AsRef<str>,
        job: impl IntoEnqueue<J>,
    ) -> Result<Child<J>, JobError> {
        self.start(name.as_ref(), vec![job.into_enqueue()], ChildKind::Detached).await.map(Child)
    }

    /// Starts many [children](Self::start_child) in one step, all or none. Await them with
    /// [`outcomes`](Self::outcomes).
    ///
    /// # Errors
    /// See `start_child`. The flow also halts if the arguments exceed 16 MiB in total, or if a replay
    /// asks for the same children in another order, or for another number of them.
    #[doc(alias = "fan_out")]
    pub async fn start_children<J: Job>(
        &self,
        name: impl AsRef<str>,
        jobs: impl IntoIterator<Item = impl IntoEnqueue<J>>,
    ) -> Result<Children<J>, JobError> {
        let jobs = jobs.into_iter().take(CHILDREN_MAX + 1).map(IntoEnqueue::into_enqueue).collect();
        self.start(name.as_ref(), jobs, ChildKind::Attached).await
    }

    async fn start<J: Job>(
        &self,
        name: &str,
        jobs: Vec<Enqueue<J>>,
        kind: ChildKind,
    ) -> Result<Children<J>, JobError> {
        self.request(name, Role::Work, async move |cx, name| {
            family::start(cx, name, jobs, kind).await
        })
        .await
    }

    /// Registers a compensation: a job that is enqueued if the flow dies or is cancelled.
    ///
    /// Compensations run one at a time, last registered first, after the cancelled children have
    /// stopped. Once they have begun, the flow cannot be retried.
    ///
    /// Register a compensation **before** the step that it undoes, and let it do nothing if the step
    /// has had no effect. It then also covers a try that timed out or whose node crashed.
    ///
    /// # Errors
    /// See [`start_child`](Self::start_child), except that `undo` may have the flow's serial key. The
    /// flow also halts if the serial key of `undo` could deadlock with an ancestor's.
    #[doc(alias = "saga", alias = "rollback")]
    pub async fn compensate<J: Job>(
        &self,
        name: impl AsRef<str>,
        undo: impl IntoEnqueue<J>,
    ) -> Result<(), JobError> {
        let undo = undo.into_enqueue();
        self.request(name.as_ref(), Role::Work, async |cx, name| {
            family::register_undo(cx, name, undo).await
        })
        .await
    }

    /// Runs a [step](Self::step), and stores a [compensation](Self::compensate) together with its result.
    ///
    /// Use this if the compensation needs the result. A try that times out or is interrupted has no
    /// result to undo. Unless a later try succeeds, the flow's [steps](crate::MeshHandle::steps) then show
    /// that the step began. Recording that costs one more commit. A try that a crash has interrupted
    /// runs again even if the handler has dropped the step.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct CancelRoom(u64);
    /// # impl Job for CancelRoom { const NAME: &'static str = "cancel-room"; type Output = (); }
    /// # async fn book_room(_: StepContext) -> Result<u64, JobError> { Ok(1) }
    /// # async fn example(cx: FlowContext) -> Result<u64, JobError> {
    /// cx.step_with_undo("room", book_room, |&booking| CancelRoom(booking)).await
    /// # }
    /// ```
    pub fn step_with_undo<T: Serialize + DeserializeOwned + 'static, J: Job, U: IntoEnqueue<J>>(
        &self,
        name: impl AsRef<str>,
        work: impl AsyncFn(StepContext) -> Result<T, JobError> + 'static,
        undo: impl Fn(&T) -> U + 'static,
    ) -> Step<T> {
        Step::new(&self.0, name.as_ref(), StepKind::Undoable, async move |it| {
            let step = it.step;
            family::check_undoable::<J>(step.cx, step.name)
                .map_err(|refused| step.fail(refused))?;
            let work = async {
                work(it.context()).await.map(|value| (undo(&value).into_enqueue(), value))
            };
            let (undo, value) = step.run(it.guard(work)).await?;
            family::save_with_undo(step, undo, value).await
        })
    }
}
