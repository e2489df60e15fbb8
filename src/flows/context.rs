//! `FlowContext`, with its methods for plain steps, runs, deadlines and the job's properties.

use std::any::TypeId;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use meshwork_actors::request::enqueue::Job;
use meshwork_protocol::flow::{CONTINUE_STEP, DEADLINE_STEP, Journal, StepKind};
use meshwork_protocol::id::{JobId, Tenant};
use meshwork_protocol::store::flows::mailbox::ChildKind;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::engine::requests::{Request, Role, erase, halt, restore, submit};
use super::engine::runs::{continue_with, next_arguments, set_deadline, until};
use super::step::Step;
use super::step_context::StepContext;
use crate::flows::engine::state::{flow, now_ms};
use crate::handlers::context::{DataType, FromAttempt, JobContext};
use crate::handlers::error::JobError;
use crate::handlers::store::StepStore;

/// A handler argument that makes its job a *flow*, which survives crashes and can wait for years.
///
/// The handler does its work in named steps, whose results are stored. After a crash or a wait, it is
/// *replayed*: it runs again from its start, and gets those results. Five rules apply:
///
/// 1. **A step retries itself.** Attempts, backoff and timeout belong to the [`Step`], and default to
///    the job's options. A flow that keeps finishing steps never times out.
/// 2. **The handler sees only final results, and they never change.** That includes failures, and the
///    order of results. An operator's [retry](crate::MeshHandle::retry) reopens a failed step if no step
///    began after its failure. Otherwise it takes [`retry_step`](crate::MeshHandle::retry_step).
/// 3. **The handler cannot cut a try short.** If `try_join!` or `select!` drops a step because
///    another result has arrived, the step finishes its current try and is stored before the flow goes
///    on. A dropped wait loses no signal. Any other drop, as by `tokio::time::timeout`, is a mistake.
/// 4. **Only a decision ends a flow**: a permanent error, such as that of a step, a deadline or a
///    cancellation. Any other error is retried, and then halts the flow. A mistake halts it at once, and
///    cannot be caught: a panic, a value that does not decode, a name that is used twice, or an exceeded
///    limit. A halted flow runs no compensation until an operator retries or cancels it.
/// 5. **A replay does nothing.** Only steps have effects and emit output, and they do not nest.
///    Outside of steps, do not read the clock, draw random numbers or iterate over a `HashMap`.
///
/// A name is 1 to 128 bytes without control characters. A run has at most 1,024 steps, sleeps and
/// waits, with 4 MiB of results in total.
///
/// # Examples
///
/// ```
/// use meshwork::prelude::*;
/// # #[derive(serde::Serialize, serde::Deserialize)] struct Order(u64);
/// # impl Job for Order { const NAME: &'static str = "order"; type Output = (); }
/// # #[derive(serde::Serialize, serde::Deserialize)] struct Refund(u64);
/// # impl Job for Refund { const NAME: &'static str = "refund"; type Output = (); }
/// # async fn charge(_: u64, _: String) -> Result<(), JobError> { Ok(()) }
/// # async fn ship(_: u64) -> Result<(), JobError> { Ok(()) }
///
/// async fn order(Order(id): Order, cx: FlowContext) -> Result<(), JobError> {
///     cx.compensate("refund", Refund(id)).await?;
///     cx.step("charge", async move |step| charge(id, step.idempotency_key()).await).await?;
///     cx.step("ship", async move |_| ship(id).await).max_attempts(20).await
/// }
///
/// let node = Mesh::builder("worker-1").job(order);
/// ```
#[doc(alias = "workflow")]
#[derive(Clone, Debug)]
pub struct FlowContext(pub(super) JobContext);

/// The marker in `FromAttempt::needs` that identifies a handler as a flow.
pub(crate) const FLOW: DataType = DataType { id: TypeId::of::<FlowContext>(), name: "FlowContext" };

impl FromAttempt for FlowContext {
    fn needs() -> Vec<DataType> {
        vec![FLOW]
    }

    fn from_attempt(cx: &JobContext) -> Result<Self, JobError> {
        if !cx.is_flow() {
            // Only a test context runs a handler that is not registered, and has its steps at hand.
            let stored = StepStore::of_job(cx)?.preset().ok_or_else(|| {
                JobError::permanent(
                    "the handler is not registered as a flow; an argument that contains a \
                     FlowContext must include FlowContext::needs() in its own needs",
                )
            })?;
            drop(cx.0.steps.get_or_init(|| Journal::new(stored, 0)));
        }
        Ok(Self(cx.clone()))
    }
}

impl FlowContext {
    /// Tries `work` until it has a final result, and stores that. A replay gets the stored result.
    ///
    /// The [error](JobError) of a try means what it means for a job. A permanent error is final. A
    /// retryable one is final once the step's [retries](Step::retry_for) have ended. A
    /// [snooze](JobError::snooze) tries again later without counting, which suits polling.
    ///
    /// `work` can outlive the handler, so it owns what it uses: write `async move |step|`. The handler
    /// always gets the value as decoded from its stored JSON.
    ///
    /// If the node crashes before a result is stored, `work` runs again. Pass the step's
    /// [idempotency key](StepContext::idempotency_key) to external services.
    ///
    /// # Errors
    /// The future returns the error of the last try.
    ///
    /// # Cancel safety
    /// A dropped step finishes its current try, and makes no other. See [rule 3](Self).
    #[doc(alias = "activity", alias = "checkpoint")]
    pub fn step<T: Serialize + DeserializeOwned + 'static>(
        &self,
        name: impl AsRef<str>,
        work: impl AsyncFn(StepContext) -> Result<T, JobError> + 'static,
    ) -> Step<T> {
        Step::new(&self.0, name.as_ref(), StepKind::Work, async move |it| {
            let value = it.step.run(it.guard(async { work(it.context()).await })).await?;
            it.step.save(value, Vec::new(), ChildKind::default()).await
        })
    }

    /// Stores the node's wall-clock time as a step, to the millisecond. Every replay gets that time.
    ///
    /// # Errors
    /// Returns no error to the handler. An invalid name halts the flow.
    pub async fn now(&self, name: impl AsRef<str>) -> Result<SystemTime, JobError> {
        let unix_ms = self.step(name, async |step| Ok(now_ms(step.job()))).await?;
        Ok(SystemTime::UNIX_EPOCH + Duration::from_millis(unix_ms))
    }

    /// Ends this run, and begins the next one with the arguments `next` and no steps.
    ///
    /// The flow keeps its id, options, keys, parent and every signal that the handler has not seen.
    /// The old run counts as a success: its compensations and its deadline are dropped, and its
    /// unfinished children go on as independent jobs.
    ///
    /// This method never returns. Other branches first go on with their steps and calls, and end at
    /// their next sleep or wait.
    ///
    /// # Errors
    /// Returns no error to the handler. The flow halts if `next` is invalid or of another type,
    /// or if the job is at-most-once or debounced.
    #[doc(alias = "continue_as_new")]
    pub async fn continue_with<J: Job>(&self, next: &J) -> Result<J::Output, JobError> {
        match next_arguments(&self.0, next) {
            Ok(next) => {
                self.request(CONTINUE_STEP, Role::Continue, async |cx, _| {
                    continue_with(cx, next).await
                })
                .await
            }
            Err(refused) => halt(refused).await,
        }
    }

    /// Fails the flow if this run has not finished within `limit` from now.
    ///
    /// The deadline cuts sleeps, waits and backoffs short. A running try may finish, but no other
    /// begins. The flow then dies, and its compensations run. An operator's retry restarts `limit`.
    ///
    /// # Errors
    /// Returns no error to the handler. A second deadline in one run halts the flow.
    #[doc(alias = "workflow_timeout")]
    pub async fn deadline(&self, limit: Duration) -> Result<(), JobError> {
        self.request(DEADLINE_STEP, Role::Work, async move |cx, _| set_deadline(cx, limit).await)
            .await
    }

    /// Sets the [deadline](Self::deadline) to a wall-clock time. To span several runs, pass the time
    /// on in the arguments.
    ///
    /// # Errors
    /// See [`deadline`](Self::deadline).
    pub async fn deadline_at(&self, time: SystemTime) -> Result<(), JobError> {
        self.request(DEADLINE_STEP, Role::Work, async move |cx, _| {
            set_deadline(cx, until(cx, time)).await
        })
        .await
    }

    /// Returns the [version](crate::JobOptions::version) that the handler had when this run began.
    /// Use it to keep flows that are in flight on the old code path.
    #[doc(alias = "patched")]
    pub fn version(&self) -> u32 {
        self.0.version()
    }

    /// Returns the name to use for a step that was renamed: `old` in a run that has a record of that
    /// step, and `new` otherwise.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # async fn example(cx: FlowContext) -> Result<(), JobError> {
    /// cx.step(cx.renamed("charge", "charge card"), async |_| Ok(())).await?;
    /// # Ok(()) }
    /// ```
    pub fn renamed<'a>(&self, old: &'a str, new: &'a str) -> &'a str {
        if flow(&self.0).journal.knows(old) { old } else { new }
    }

    /// Declares that the handler no longer has a step. Without this, a run that has stored the step
    /// halts before it begins a new one.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # async fn example(cx: FlowContext) -> Result<(), JobError> {
    /// cx.drop_step("send fax");
    /// cx.step("send mail", async |_| Ok(())).await?;
    /// # Ok(()) }
    /// ```
    pub fn drop_step(&self, name: impl AsRef<str>) {
        flow(&self.0).journal.drop_step(name.as_ref());
    }

    /// Returns `true` once this run has used half of its steps, of its room for results, or of its
    /// children. A loop should then [continue](Self::continue_with) as a new run. Every replay gets the
    /// same answer at the same point.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct Poll(u64);
    /// # impl Job for Poll { const NAME: &'static str = "poll"; type Output = (); }
    /// async fn poll(Poll(mut page): Poll, cx: FlowContext) -> Result<(), JobError> {
    ///     while !cx.should_continue() {
    ///         page = cx.step(format!("page {page}"), async move |_| Ok(page + 1)).await?;
    ///     }
    ///     cx.continue_with(&Poll(page)).await
    /// }
    /// ```
    pub fn should_continue(&self) -> bool {
        flow(&self.0).journal.should_continue()
    }

    /// Returns the [idempotency key](StepContext::idempotency_key) of the step `name`, to pass it to
    /// a child or a compensation.
    pub fn idempotency_key(&self, name: impl AsRef<str>) -> String {
        self.0.idempotency_key(name.as_ref())
    }

    /// Returns the job's id, which is the same in every run.
    pub fn id(&self) -> JobId {
        self.0.id()
    }

    /// Returns the tenant that the job belongs to.
    pub fn tenant(&self) -> &Tenant {
        self.0.tenant()
    }

    /// Returns the job's routing key, if it has one.
    pub fn key(&self) -> Option<&str> {
        self.0.key()
    }

    /// Returns the value of `key` in the job's [metadata](crate::Enqueue::metadata).
    pub fn metadata(&self, key: &str) -> Option<&str> {
        self.0.metadata(key)
    }

    /// Returns the [scheduled time](JobContext::tick) that this job is for, if a schedule enqueued it.
    pub fn tick(&self) -> Option<SystemTime> {
        self.0.tick()
    }

    /// Submits a step that needs no retries to the engine, and awaits its result.
    pub(super) async fn request<T: 'static>(
        &self,
        name: &str,
        role: Role,
        run: impl AsyncFnOnce(&JobContext, &str) -> Result<T, JobError> + 'static,
    ) -> Result<T, JobError> {
        let name = Arc::<str>::from(name);
        let (cx, step) = (self.0.clone(), name.clone());
        let future = Box::pin(async move { erase(run(&cx, &step).await) });
        restore(submit(self.0.clone(), Request { name, role, future }).await)
    }
}
