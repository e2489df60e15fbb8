//! Runs a script through the attempt's journal, as a handler does through its `JobContext`.

use std::future::{pending, poll_fn};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use super::attempt::{Action, Attempt, until};
use super::emit;
use super::script::{Branch, Ending, Op, Script, TIMEOUT_MS};
use crate::flow::notes::{Failure, FailureKind};
use crate::flow::{Circumstances, Fault, Found, Kind, Origin, Stop};
use crate::job::{AttemptEnd, JobSpec};
use crate::sim::jobs::family::vary;
use crate::sim::jobs::messages::StepBegan;
use crate::sim::jobs::play::{Act, Play};
use crate::store::limits::WAIT_SNOOZE;
use crate::store::mailbox::{Source, TIMED_OUT, Tie};
use crate::store::{NewJob, SaveStep, Saved, StepValue};

/// Runs the handler. Each attempt polls the branches of a join in a different order.
pub(super) async fn handle(attempt: &Attempt, script: &Script) -> AttemptEnd {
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
        Ending::Succeed => AttemptEnd::Succeeded(attempt.job.spec.id.to_string().into()),
        Ending::Fail => AttemptEnd::Permanent("never".into()),
        Ending::Continue(next) => {
            let step = Step { attempt, name: "(continue)", kind: Kind::Continue };
            step.reach(None).await;
            step.stop(Stop::Continue(arguments(0, next))).await
        }
    }
}

async fn branch(attempt: &Attempt, steps: &Branch) -> Result<(), AttemptEnd> {
    for (name, op) in steps {
        let kind = match op {
            Op::Sleep(ms) => Kind::Sleep(Duration::from_millis(*ms)),
            Op::Receive { .. } | Op::Await(_) => Kind::Wait,
            Op::Compensate(_) => Kind::Compensation,
            _ => Kind::Work,
        };
        let value = Step { attempt, name, kind }.run(op).await?;
        if matches!(op, Op::Receive { is_required: true }) && *value == *TIMED_OUT {
            return Err(AttemptEnd::Permanent("no signal".into()));
        }
        attempt.history.borrow_mut().push((name.clone(), value));
    }
    Ok(())
}

fn arguments(ms: u64, act: Act) -> Arc<str> {
    Play { attempts: vec![(Duration::from_millis(ms), act)] }.arguments()
}

struct Step<'a> {
    attempt: &'a Attempt,
    name: &'a str,
    kind: Kind,
}

impl Step<'_> {
    /// Returns the result of the step, or the message of its handled failure.
    async fn run(self, op: &Op) -> Result<Arc<str>, AttemptEnd> {
        let job = &self.attempt.job;
        let source = match op {
            Op::Receive { .. } => Some(Source("signal go".into())),
            Op::Await(step) => Some(Source::of_step(step, Tie::Attached)),
            _ => None,
        };
        let value = match (self.reach(source.clone()).await, op) {
            (Found::Result(json), _) => json,
            (Found::Failure(failure, _), _) => return Ok(failure.message.into()),
            (Found::Sleep(left), _) => {
                self.pause(left).await;
                "".into()
            }
            (_, Op::Sleep(ms)) => {
                self.send(self.request(StepValue::SleepMs(*ms))).await;
                self.pause(Duration::from_millis(*ms)).await;
                "".into()
            }
            (_, Op::Declined) => return Ok(self.fail().into()),
            (_, Op::Flaky) if job.attempt == 1 => {
                self.emit().await;
                return Err(AttemptEnd::Retry { error: self.fail(), after: None });
            }
            (_, Op::Mistake) if job.token.0 < 4 => {
                return Err(AttemptEnd::Panicked("a bug".into()));
            }
            (_, Op::Flaky) => {
                self.emit().await;
                self.save(Tie::default(), &[]).await
            }
            (_, Op::Mistake) => self.save(Tie::default(), &[]).await,
            (_, Op::Work(ms)) => {
                self.emit().await;
                self.attempt.within(Duration::from_millis(*ms), || false).await;
                self.save(Tie::default(), &[]).await
            }
            (_, Op::Compensate(act)) => self.save(Tie::Undo, &[*act]).await,
            (_, Op::Start(acts)) => self.save(Tie::Attached, acts).await,
            (_, Op::Receive { .. }) => self.wait(source.as_slice(), Some(TIMEOUT_MS)).await,
            (_, Op::Await(_)) => self.wait(source.as_slice(), None).await,
        };
        self.attempt.journal().pass(self.name);
        Ok(value)
    }

    /// Waits until the step can be replayed or started.
    async fn reach(&self, source: Option<Source>) -> Found {
        let Self { attempt, name, kind } = *self;
        attempt
            .journal()
            .enter(attempt.now(), name, kind, Vec::new(), true)
            .expect("a valid script");
        attempt.journal().expect(name, Vec::from_iter(source), 0);
        self.turn().await;
        let found = attempt.journal().take(attempt.now(), name, kind).expect("a valid script");
        if matches!(found, Found::New | Found::Sleep(_)) {
            self.admit().await;
            let history = attempt.history.borrow().clone();
            if attempt.store_notes().await.is_none() {
                return self.stop(Stop::Fault(Fault::Store, "no notes".into())).await;
            }
            self.admit().await;
            let (job, run) = (attempt.job.spec.id, attempt.journal().run);
            attempt.act(Action::Began(StepBegan { job, run, step: name.into(), history }));
        }
        found
    }

    async fn emit(&self) {
        if !emit::token(self.attempt, self.name).await {
            self.stop::<()>(Stop::Fault(Fault::Store, "no output".into())).await;
        }
    }

    async fn turn(&self) {
        until(|| (!self.attempt.journal().branches.is_parked(self.name)).then_some(())).await;
    }

    async fn admit(&self) {
        let is_cancelled = self.attempt.is_cancelled.get();
        let circumstances = Circumstances { is_cancelled, ..Circumstances::default() };
        if !self.attempt.journal().admits(self.name, self.kind, circumstances) {
            self.block::<()>().await;
        }
    }

    async fn stop<T>(&self, stop: Stop) -> T {
        self.attempt.journal().stop(stop);
        self.block().await
    }

    async fn block<T>(&self) -> T {
        self.attempt.journal().branches.block(self.name);
        pending().await
    }

    /// Records a failure. Like a result, the message is unique to the attempt, so a rerun of the
    /// step is detectable.
    fn fail(&self) -> String {
        let message = format!("declined under {}", self.attempt.job.token.0);
        let failure =
            Failure { message: message.clone(), kind: FailureKind::Retry, delay_ms: None };
        self.attempt.journal().fail(self.name, failure, Origin::Unknown);
        message
    }

    fn request(&self, value: StepValue) -> SaveStep {
        SaveStep::new(self.attempt.job.claim(), self.name, value)
    }

    async fn send(&self, step: SaveStep) -> Saved {
        self.attempt.journal().sending(self.name, self.kind);
        match self.attempt.written(self.attempt.write(step)).await {
            Some(saved) => saved,
            None => self.stop(Stop::Fault(Fault::Store, "not stored".into())).await,
        }
    }

    async fn save(&self, tie: Tie, acts: &[Act]) -> Arc<str> {
        let (job, run) = (&self.attempt.job, self.attempt.journal().run);
        let run = if run > 1 { format!(" {run}") } else { String::new() };
        let new = |(nth, act): (u64, &Act)| {
            let id = job.spec.id.child(&format!("{} {nth}{run}", self.name));
            let arguments = arguments(60 << nth, *act);
            let spec = JobSpec { id, arguments, terms: Default::default(), ..(*job.spec).clone() };
            NewJob { affinity: spec.origin.clone(), spec: spec.into(), claim: false, start: false }
        };
        let result: Arc<str> = job.token.0.to_string().into();
        let step = self.request(StepValue::Result(result.clone()));
        self.send(vary(
            &job.spec,
            SaveStep { jobs: (0..).zip(acts).map(new).collect(), tie, ..step },
        ))
        .await;
        result
    }

    async fn wait(&self, sources: &[Source], timeout_ms: Option<u64>) -> Arc<str> {
        self.attempt.has_hints.set(true);
        loop {
            let (sources, room) = (sources.to_vec(), self.attempt.journal().room());
            self.attempt.journal().branches.poll(self.name, &sources);
            match self.send(self.request(StepValue::Wait { sources, timeout_ms, room })).await {
                Saved::Answered(answer) => return answer,
                Saved::Waiting(Some(left_ms)) => self.pause(Duration::from_millis(left_ms)).await,
                _ => self.pause(WAIT_SNOOZE).await,
            }
        }
    }

    async fn pause(&self, left: Duration) {
        self.attempt.journal().wait(self.attempt.now(), self.name, left, false);
        self.turn().await;
    }
}

impl Drop for Step<'_> {
    fn drop(&mut self) {
        self.attempt.journal().leave(self.attempt.now(), self.name);
    }
}
