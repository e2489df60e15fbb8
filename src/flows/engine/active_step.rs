//! Drives the attempt's journal through one step, and converts results to and from JSON.

use std::any::type_name;
use std::fmt::Display;
use std::future::{pending, poll_fn};
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::Duration;

use meshwork_protocol::envelope;
use meshwork_protocol::flow::json::read_back;
use meshwork_protocol::flow::{Circumstances, Fault, FlowStop, StepError, StepKind, StepLookup};
use meshwork_protocol::job::encoding::phrases::{
    AS_JSON, CANNOT_BE_DECODED_AS, CANNOT_BE_READ_BACK,
};
use meshwork_protocol::job::fields::decode_whole;
use meshwork_protocol::store::flows::mailbox::{ChildKind, MailSource};
use meshwork_protocol::store::{NewJob, SaveStep, Saved, StepValue};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::state::{check, flow, now_ms, store_notes, store_now, write};
use crate::handlers::context::JobContext;
use crate::handlers::error::JobError;
use crate::handlers::step_scope::StepScope;
use crate::handlers::step_scope::refusal;
use crate::handlers::store::{HasEphemeralStore, StepStore};

/// An active step of the handler.
pub(crate) struct ActiveStep<'a> {
    pub(crate) cx: &'a JobContext,
    pub(crate) name: &'a str,
    /// The journal's record of the step. A stored failure never appears here, because `look_up`
    /// returns it as an error.
    pub(crate) found: StepLookup,
    kind: StepKind,
    /// Whether the journal has recorded the start of this undoable step, although its work has not
    /// started yet.
    is_announced: bool,
    /// When the step's work began, if it has any.
    began_ms: Option<u64>,
    /// Set if the timeout of the step has cut its current try short.
    pub(crate) timed_out: OnceLock<()>,
    /// Set once a try has got a statement with which the application can commit the step.
    pub(crate) may_commit: OnceLock<()>,
}

/// Enters a step, and waits until it can be replayed or may start. A replayed failure is returned
/// as the error.
pub(crate) async fn reach<'a>(
    cx: &'a JobContext,
    name: &'a str,
    kind: StepKind,
) -> Result<ActiveStep<'a>, JobError> {
    reach_with(cx, name, kind, &[]).await
}

/// Like [`reach`], for a step that waits for `sources`.
pub(crate) async fn reach_with<'a>(
    cx: &'a JobContext,
    name: &'a str,
    kind: StepKind,
    sources: &[MailSource],
) -> Result<ActiveStep<'a>, JobError> {
    let mut step = look_up(cx, name, kind, sources).await?;
    if step.stored().is_none() {
        step.begin().await?;
    }
    Ok(step)
}

/// Like [`reach_with`], but the caller has to [begin](ActiveStep::begin) a step that is not stored.
pub(crate) async fn look_up<'a>(
    cx: &'a JobContext,
    name: &'a str,
    kind: StepKind,
    sources: &[MailSource],
) -> Result<ActiveStep<'a>, JobError> {
    let mut step = ActiveStep::enter(cx, name, kind)?;
    if matches!(kind, StepKind::Sleep(_) | StepKind::Wait)
        && matches!(*StepStore::of_job(cx)?, StepStore::Node(_))
    {
        let flow = &mut *flow(cx);
        flow.journal.expect(name, sources, flow.polls.may_be_ready(sources), now_ms(cx));
    }
    step.wait_while_parked().await;
    let found = {
        let mut flow = flow(cx);
        let now = store_now(cx, &flow);
        flow.journal.take(now, name, kind)
    };
    step.found = match found {
        Ok(StepLookup::Failure(failure)) => return Err(JobError::replayed(failure)),
        Ok(found) => found,
        Err(e @ (StepError::OtherKind(_) | StepError::Nested(_))) => {
            return step.fault(Fault::Undecodable, e).await;
        }
        Err(e) => return Err(refusal(cx, e)),
    };
    Ok(step)
}

impl<'a> ActiveStep<'a> {
    fn enter(cx: &'a JobContext, name: &'a str, kind: StepKind) -> Result<Self, JobError> {
        let entered = {
            let mut flow = flow(cx);
            let now = flow.now();
            flow.journal.enter(now, name, kind)
        };
        entered.map_err(|error| refusal(cx, error))?;
        Ok(Self {
            cx,
            name,
            found: StepLookup::New,
            kind,
            is_announced: false,
            began_ms: None,
            timed_out: OnceLock::new(),
            may_commit: OnceLock::new(),
        })
    }

    /// Waits until the journal lets this step proceed.
    async fn wait_while_parked(&self) {
        poll_fn(|task| {
            let mut flow = flow(self.cx);
            if !flow.journal.branches.is_parked(self.name) {
                return Poll::Ready(());
            }
            flow.parked.insert(self.name.into(), task.waker().clone());
            Poll::Pending
        })
        .await;
    }

    /// Waits until the event that ends this sleep or wait is the oldest one.
    pub(crate) async fn await_turn(&self) {
        flow(self.cx).journal.branches.await_turn(self.name);
        self.wait_while_parked().await;
    }

    /// Checks that the flow may start the step, and stores the pending notes.
    pub(crate) async fn begin(&mut self) -> Result<(), JobError> {
        self.admit().await?;
        flow(self.cx).journal.hold_if_unaccounted(self.name, self.kind);
        self.wait_while_parked().await;
        if self.kind == StepKind::Undoable {
            flow(self.cx).journal.begin_undoable(self.name);
            self.is_announced = true;
        }
        self.store_notes().await?;
        // Check again, because the store might have reported a cancellation while it stored the
        // notes.
        self.admit().await?;
        self.is_announced = false;
        self.began_ms =
            matches!(self.kind, StepKind::Work | StepKind::Undoable).then(|| now_ms(self.cx));
        Ok(())
    }

    pub(crate) async fn admit(&self) -> Result<(), JobError> {
        let cx = self.cx;
        let can_resume = || {
            !cx.0.job.spec.terms.at_most_once
                && cx.0.extensions.get::<HasEphemeralStore>().is_none()
        };
        let circumstances = Circumstances {
            is_cancelled: cx.is_cancelled(),
            is_draining: cx.is_shutting_down() && can_resume(),
            unix_ms: now_ms(cx),
        };
        let is_admitted = flow(cx).journal.admits(self.name, self.kind, circumstances);
        if is_admitted { Ok(()) } else { self.block().await }
    }

    pub(crate) async fn store_notes(&self) -> Result<(), JobError> {
        let Err(error) = store_notes(self.cx).await else { return Ok(()) };
        self.fault(Fault::Store, format!("failed to begin the step `{}`: {error}", self.name)).await
    }

    /// Blocks the step until the attempt ends.
    pub(crate) async fn block<T>(&self) -> Result<T, JobError> {
        flow(self.cx).journal.branches.block(self.name);
        pending().await
    }

    /// Ends the attempt with an error that the handler cannot catch. A handler that mistook the
    /// error for a failure of the work might repeat the effect in another way.
    pub(crate) async fn fault<T>(&self, fault: Fault, error: impl Display) -> Result<T, JobError> {
        flow(self.cx).journal.failed_steps.blame(self.name);
        flow(self.cx).journal.stop(FlowStop::Fault(fault, error.to_string()));
        self.block().await
    }

    pub(crate) fn stored(&self) -> Option<&Arc<str>> {
        if let StepLookup::Result(json) = &self.found { Some(json) } else { None }
    }

    /// Returns the result that an earlier attempt has stored.
    pub(crate) async fn replay<T: Serialize + DeserializeOwned>(
        &self,
        json: &str,
    ) -> Result<T, JobError> {
        let error = match decode_whole(json) {
            Ok(value) => {
                self.pass();
                return Ok(value);
            }
            Err(error) => error,
        };
        let error = format!(
            "the stored result of the step `{}` {CANNOT_BE_DECODED_AS}{}: {error}; make the type \
             accept the stored result and retry the job, or rewind the job to this step",
            self.name,
            type_name::<T>()
        );
        self.fault(Fault::Undecodable, error).await
    }

    /// Runs the work of the step, and notes its failure.
    pub(crate) async fn run<T>(
        &self,
        work: impl Future<Output = Result<T, JobError>>,
    ) -> Result<T, JobError> {
        if let Some(output) = self.cx.0.steps.output.get() {
            output.change(|writer| writer.begin_step(self.name));
        }
        let returned = StepScope::new(self.cx, self.name).enter(work).await;
        let is_spoiled = flow(self.cx).journal.branches.is_spoiled(self.name);
        if is_spoiled {
            return self.block().await;
        }
        self.store_output().await?;
        returned.map_err(|error| self.fail(error))
    }

    /// Flushes the output emitted so far, because a stored step never emits its items again.
    pub(crate) async fn store_output(&self) -> Result<(), JobError> {
        let Some(output) = self.cx.0.steps.output.get() else { return Ok(()) };
        let Err(error) = output.flush().await else { return Ok(()) };
        self.fault(Fault::Store, error).await
    }

    /// Records that the step's work has failed without a side effect, and returns `error`.
    pub(crate) fn fail(&self, error: JobError) -> JobError {
        if self.kind == StepKind::Undoable && self.timed_out.get().is_none() {
            flow(self.cx).journal.abort_undoable(self.name);
        }
        error
    }

    /// Serializes a result and reserves room for it. Returns the JSON text, and the value that later
    /// attempts will get from that text.
    pub(crate) fn encode<T>(&self, value: &T) -> Result<(Arc<str>, T), String>
    where
        T: Serialize + DeserializeOwned,
    {
        let name = self.name;
        let json = envelope::to_json(value).map_err(|e| {
            format!("failed to serialize the result of the step `{name}`{AS_JSON}{e}")
        })?;
        flow(self.cx).journal.reserve(name, json.len()).map_err(|e| e.to_string())?;
        let value = read_back(value, &json).map_err(|e| {
            format!(
                "the result of the step `{name}` {CANNOT_BE_READ_BACK}{e}; \
                 return a value that JSON can represent"
            )
        })?;
        Ok((json.into(), value))
    }

    /// Stores `value` as the step's result, together with `jobs`. Returns the value as later
    /// attempts will decode it.
    pub(crate) async fn save<T>(
        &self,
        value: T,
        jobs: Vec<NewJob>,
        tie: ChildKind,
    ) -> Result<T, JobError>
    where
        T: Serialize + DeserializeOwned,
    {
        self.store(value, jobs, tie).await.inspect(|_| self.pass())
    }

    /// Like [`save`](Self::save), but the caller has to call [pass](Self::pass) afterwards.
    pub(crate) async fn store<T>(
        &self,
        value: T,
        jobs: Vec<NewJob>,
        tie: ChildKind,
    ) -> Result<T, JobError>
    where
        T: Serialize + DeserializeOwned,
    {
        let (json, value) = match self.encode(&value) {
            Ok(encoded) => encoded,
            Err(error) => return self.fault(Fault::Mistake, error).await,
        };
        self.send(SaveStep {
            jobs,
            child_kind: tie,
            ..self.request(StepValue::Result(json.clone()))
        })
        .await?;
        self.renew(json).await;
        Ok(value)
    }

    pub(crate) fn ran_ms(&self) -> Option<u64> {
        self.began_ms.map(|began_ms| now_ms(self.cx).saturating_sub(began_ms))
    }

    pub(crate) fn request(&self, value: StepValue) -> SaveStep {
        SaveStep { ran_ms: self.ran_ms(), ..SaveStep::new(self.cx.0.job.claim(), self.name, value) }
    }

    /// Sends the step to the store. A refusal ends the attempt.
    pub(crate) async fn send(&self, step: SaveStep) -> Result<Saved, JobError> {
        let (cx, name) = (self.cx, self.name);
        flow(cx).journal.sending(name, self.kind);
        let write = write(cx, &mut flow(cx), step);
        let (fault, error) = match check(cx, write.await) {
            Ok(Saved::TooLarge) => {
                let room = flow(cx).journal.room();
                let error = format!(
                    "what the wait `{name}` has received exceeds the {room} bytes that are left for \
                     the job's steps; store large results elsewhere and return a reference"
                );
                (Fault::Mistake, error)
            }
            Ok(saved) => return Ok(saved),
            Err(error) => (Fault::Store, format!("failed to store the step `{name}`: {error}")),
        };
        self.fault(fault, error).await
    }

    /// Resets the job's counts of attempts and crashes. The step must already be stored with this result.
    pub(crate) async fn renew(&self, json: Arc<str>) {
        let cx = self.cx;
        if (cx.attempt() > 1 || cx.0.job.is_suspect) && !flow(cx).journal.has_renewed {
            let step = SaveStep { renews_attempts: true, ..self.request(StepValue::Result(json)) };
            let write = write(cx, &mut flow(cx), step);
            let is_stored = check(cx, write.await).is_ok();
            flow(cx).journal.has_renewed |= is_stored;
        }
    }

    /// Records that the handler gets the step's result now.
    pub(crate) fn pass(&self) {
        flow(self.cx).journal.pass(self.name);
    }

    /// Waits for the rest of a sleep, or until a wait should be polled again. Usually the handler is
    /// dropped before this returns.
    pub(crate) async fn pause(&self, left: Duration) {
        {
            let flow = &mut *flow(self.cx);
            // An at-most-once job could not resume, so it spends a backoff in memory.
            let stays_in_memory = self.cx.0.job.spec.terms.at_most_once;
            flow.journal.wait(flow.now(), self.name, left, stays_in_memory);
        }
        self.wait_while_parked().await;
    }
}

impl Drop for ActiveStep<'_> {
    fn drop(&mut self) {
        let mut flow = flow(self.cx);
        let now = flow.now();
        if self.is_announced {
            flow.journal.abort_undoable(self.name);
        }
        if let Some(ran_ms) = self.ran_ms() {
            flow.journal.end_work(self.name, ran_ms);
        }
        flow.journal.leave(now, self.name);
        let waker = flow.parked.remove(self.name);
        drop((flow, waker));
    }
}
