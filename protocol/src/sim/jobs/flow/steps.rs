//! Runs a script through the attempt's journal, as a handler does through its `FlowContext`.

use std::future::{pending, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use super::attempt::{Action, FlowAttempt, until};
use super::emit;
use super::script::{Script, ScriptBranch, ScriptEnding, ScriptOp, TIMEOUT_MS};
use crate::flow::notes::{FailureKind, StepFailure};
use crate::flow::polls::WAIT_SNOOZE;
use crate::flow::{
    AfterTry, CONTINUE_STEP, Circumstances, Fault, FlowStop, RetryRule, StepKind, StepLookup,
};
use crate::job::encoding::MailKind;
use crate::job::{AttemptEnd, JobSpec, RetryPolicy};
use crate::sim::jobs::attempt_script::{AttemptAction, AttemptScript};
use crate::sim::jobs::family::vary;
use crate::sim::jobs::messages::StepBegan;
use crate::store::flows::mailbox::{ChildKind, MailSource, TIMED_OUT};
use crate::store::{NewJob, SaveStep, Saved, StepValue};

/// Runs the handler. Each attempt polls the branches of a join in a different order.
pub(super) async fn handle(attempt: &FlowAttempt, script: &Script) -> AttemptEnd {
    let mut rng = fastrand::Rng::with_seed(attempt.job.token.0);
    for join in &script.joins {
        let mut branches: Vec<_> =
            join.iter().map(|it| Some(Box::pin(branch(attempt, it)))).collect();
        rng.shuffle(&mut branches);
        let joined = poll_fn(|task| {
            for slot in &mut branches {
                if let Some(Poll::Ready(result)) = slot.as_mut().map(|it| it.as_mut().poll(task)) {
                    *slot = None;
                    result?;
                }
            }
            if branches.iter().all(Option::is_none) { Poll::Ready(Ok(())) } else { Poll::Pending }
        });
        if let Err(end) = joined.await {
            return end;
        }
    }
    match script.ending {
        ScriptEnding::Succeed => AttemptEnd::Succeeded(attempt.job.spec.id.to_string().into()),
        ScriptEnding::Fail => AttemptEnd::Permanent("never".into()),
        ScriptEnding::Continue(next) => continue_with(attempt, next).await,
    }
}

/// Ends the run while another branch waits for a signal.
async fn continue_with(attempt: &FlowAttempt, next: AttemptAction) -> AttemptEnd {
    let mut wait = pin!(async {
        let step = ScriptStep { attempt, name: "last wait", kind: StepKind::Wait };
        let _ = step.run(&ScriptOp::Receive { is_required: false }).await;
        pending::<()>().await;
    });
    let mut end = pin!(async {
        let step = ScriptStep { attempt, name: CONTINUE_STEP, kind: StepKind::Continue };
        step.reach(None).await;
        step.stop::<AttemptEnd>(FlowStop::Continue(arguments(0, next))).await
    });
    poll_fn(|task| {
        let _ = wait.as_mut().poll(task);
        end.as_mut().poll(task)
    })
    .await
}

async fn branch(attempt: &FlowAttempt, steps: &ScriptBranch) -> Result<(), AttemptEnd> {
    for (name, op) in steps {
        let kind = match op {
            ScriptOp::Sleep(ms) => StepKind::Sleep(Duration::from_millis(*ms)),
            ScriptOp::Receive { .. } | ScriptOp::Await(_) => StepKind::Wait,
            ScriptOp::Compensate(_) => StepKind::Compensation,
            _ => StepKind::Work,
        };
        let value = ScriptStep { attempt, name, kind }.run(op).await?;
        if matches!(op, ScriptOp::Receive { is_required: true }) && *value == *TIMED_OUT {
            return Err(AttemptEnd::Permanent("no signal".into()));
        }
        attempt.history.borrow_mut().push((name.clone(), value));
    }
    Ok(())
}

fn arguments(ms: u64, act: AttemptAction) -> Arc<str> {
    AttemptScript { attempts: vec![(Duration::from_millis(ms), act)] }.arguments()
}

struct ScriptStep<'a> {
    attempt: &'a FlowAttempt,
    name: &'a str,
    kind: StepKind,
}

impl ScriptStep<'_> {
    /// Returns the result of the step, or the message of its handled failure.
    async fn run(self, op: &ScriptOp) -> Result<Arc<str>, AttemptEnd> {
        let job = &self.attempt.job;
        let source = match op {
            ScriptOp::Receive { .. } => Some(MailSource(MailKind::Signal.encode("go"))),
            ScriptOp::Await(step) => Some(MailSource::of_step(step, ChildKind::Attached)),
            _ => None,
        };
        let value = match (self.reach(source.clone()).await, op) {
            (StepLookup::Result(json), _) => json,
            (StepLookup::Failure(failure), _) => return Ok(failure.message.into()),
            (StepLookup::Sleep(left), _) => {
                self.pause(left).await;
                self.await_turn().await;
                "".into()
            }
            (_, ScriptOp::Sleep(ms)) => {
                self.send(self.request(StepValue::SleepMs(*ms))).await;
                self.pause(Duration::from_millis(*ms)).await;
                self.await_turn().await;
                "".into()
            }
            (_, ScriptOp::Declined | ScriptOp::Flaky) => {
                let max_attempts = if matches!(op, ScriptOp::Flaky) { 3 } else { 2 };
                if let Err(failure) = self.fail_twice(max_attempts).await {
                    return Ok(failure.message.into());
                }
                self.emit().await;
                self.save(ChildKind::default(), &[]).await
            }
            (_, ScriptOp::Mistake) if job.token.0 < 4 => {
                return Err(AttemptEnd::panicked("a bug".into()));
            }
            (_, ScriptOp::Mistake) => self.save(ChildKind::default(), &[]).await,
            (_, ScriptOp::Work(ms)) => {
                self.emit().await;
                self.attempt.within(Duration::from_millis(*ms), || false).await;
                self.save(ChildKind::default(), &[]).await
            }
            (_, ScriptOp::Compensate(act)) => self.save(ChildKind::Undo, &[*act]).await,
            (_, ScriptOp::Start(acts)) => self.save(ChildKind::Attached, acts).await,
            (_, ScriptOp::Receive { .. }) => self.wait(source.as_slice(), Some(TIMEOUT_MS)).await,
            (_, ScriptOp::Await(_)) => self.wait(source.as_slice(), None).await,
        };
        if self.attempt.journal().withholds(&value) {
            return self.block().await;
        }
        self.attempt.journal().pass(self.name);
        Ok(value)
    }

    /// Waits until the step can be replayed or started.
    async fn reach(&self, source: Option<MailSource>) -> StepLookup {
        let Self { attempt, name, kind } = *self;
        attempt.journal().ask(&name.into()).expect("a valid script");
        attempt.journal().enter(attempt.now(), name, kind).expect("a valid script");
        if matches!(kind, StepKind::Sleep(_) | StepKind::Wait) {
            attempt.journal().branches.add_rival(&name.into());
            attempt.journal().expect(name, source.as_slice(), source.is_some(), 0);
        }
        self.wait_until_unparked().await;
        let found = attempt.journal().take(attempt.now(), name, kind).expect("a valid script");
        if matches!(found, StepLookup::New | StepLookup::Sleep(_)) {
            self.admit().await;
            let history = attempt.history.borrow().clone();
            if attempt.store_notes().await.is_none() {
                return self.stop(FlowStop::Fault(Fault::Store, "no notes".into())).await;
            }
            self.admit().await;
            let (job, run) = (attempt.job.spec.id, attempt.journal().run);
            attempt.act(Action::Began(StepBegan { job, run, step: name.into(), history }));
        }
        found
    }

    async fn emit(&self) {
        if !emit::token(self.attempt, self.name).await {
            self.stop::<()>(FlowStop::Fault(Fault::Store, "no output".into())).await;
        }
    }

    async fn wait_until_unparked(&self) {
        until(|| (!self.attempt.journal().branches.is_parked(self.name)).then_some(())).await;
    }

    async fn await_turn(&self) {
        self.attempt.journal().branches.await_turn(self.name);
        self.wait_until_unparked().await;
    }

    async fn admit(&self) {
        let is_cancelled = self.attempt.is_cancelled.get();
        let circumstances = Circumstances { is_cancelled, ..Circumstances::default() };
        if !self.attempt.journal().admits(self.name, self.kind, circumstances) {
            self.block::<()>().await;
        }
    }

    async fn stop<T>(&self, stop: FlowStop) -> T {
        self.attempt.journal().stop(stop);
        self.block().await
    }

    async fn block<T>(&self) -> T {
        self.attempt.journal().branches.block(self.name);
        pending().await
    }

    /// Makes the first two tries of a step, which fail. Returns any final failure, whose message is
    /// unique to the attempt, so that a rerun of the step is detectable.
    async fn fail_twice(&self, max_attempts: u32) -> Result<(), StepFailure> {
        let Self { attempt, name, .. } = *self;
        let rule =
            RetryRule { max_attempts, period: Duration::MAX, policy: RetryPolicy::default() };
        let mut backoff = attempt.journal().backoff_left(attempt.now(), name);
        loop {
            if let Some(left) = backoff {
                self.pause(left).await;
                self.admit().await;
            }
            if attempt.journal().try_number(name) > 2 {
                return Ok(());
            }
            let message = format!("declined under {}", attempt.job.token.0);
            let failure = StepFailure { message, kind: FailureKind::Retry, delay_ms: Some(40) };
            let next = attempt.journal().end_try(attempt.job.claim(), name, rule, failure, 0);
            let (request, delay) = match next {
                AfterTry::BackOff(request, delay) => (*request, delay),
                AfterTry::Fail(failure) => return Err(failure),
            };
            if attempt.store_notes().await.is_none()
                || attempt.written(attempt.write(request)).await.is_none()
            {
                return self.stop(FlowStop::Fault(Fault::Store, "no backoff".into())).await;
            }
            backoff = Some(delay);
        }
    }

    fn request(&self, value: StepValue) -> SaveStep {
        SaveStep::new(self.attempt.job.claim(), self.name, value)
    }

    async fn send(&self, step: SaveStep) -> Saved {
        self.attempt.journal().sending(self.name, self.kind);
        match self.attempt.written(self.attempt.write(step)).await {
            Some(saved) => saved,
            None => self.stop(FlowStop::Fault(Fault::Store, "not stored".into())).await,
        }
    }

    async fn save(&self, tie: ChildKind, acts: &[AttemptAction]) -> Arc<str> {
        let (job, run) = (&self.attempt.job, self.attempt.journal().run);
        let run = if run > 1 { format!(" {run}") } else { String::new() };
        let new = |(nth, act): (u64, &AttemptAction)| {
            let id = job.spec.id.child(&format!("{} {nth}{run}", self.name));
            let arguments = arguments(60 << nth, *act);
            let spec = JobSpec { id, arguments, terms: Default::default(), ..(*job.spec).clone() };
            NewJob { affinity: spec.origin.clone(), spec: spec.into(), claim: false, start: false }
        };
        let result: Arc<str> = job.token.0.to_string().into();
        let step = self.request(StepValue::Result(result.clone()));
        self.send(vary(
            &job.spec,
            SaveStep { jobs: (0..).zip(acts).map(new).collect(), child_kind: tie, ..step },
        ))
        .await;
        result
    }

    async fn wait(&self, sources: &[MailSource], timeout_ms: Option<u64>) -> Arc<str> {
        self.attempt.has_hints.set(true);
        loop {
            let (sources, room) = (sources.to_vec(), self.attempt.journal().room_for(self.name));
            self.attempt.journal().branches.poll(self.name, &sources);
            match self.send(self.request(StepValue::Wait { sources, timeout_ms, room })).await {
                Saved::Answered(answer) => return answer,
                Saved::Ready => self.await_turn().await,
                Saved::Waiting(Some(left_ms)) => self.pause(Duration::from_millis(left_ms)).await,
                _ => self.pause(WAIT_SNOOZE).await,
            }
        }
    }

    async fn pause(&self, left: Duration) {
        self.attempt.journal().wait(self.attempt.now(), self.name, left, false);
        self.wait_until_unparked().await;
    }
}

impl Drop for ScriptStep<'_> {
    fn drop(&mut self) {
        self.attempt.journal().leave(self.attempt.now(), self.name);
    }
}
