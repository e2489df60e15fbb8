//! The methods of `JobContext` that wait for signals and children, and that send signals.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use meshwork_actors::jobs::steps::DecodeCheck;
use meshwork_actors::request::enqueue::Job;
use meshwork_actors::request::signal::{SendSignal, Signal, SignalError};
use meshwork_protocol::flow::polls::WAIT_SNOOZE;
use meshwork_protocol::flow::{Fault, StepKind};
use meshwork_protocol::id::SignalName;
use meshwork_protocol::job::encoding::phrases::CANNOT_BE_DECODED;
use meshwork_protocol::store::flows::mailbox::{Arrival, ChildKind, MailSource, read_outcome};
use meshwork_protocol::store::{Saved, StepValue};
use meshwork_protocol::time::micros;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use super::family::{Child, Children};
use super::running::{ActiveStep, reach, reach_with, refusal};
use super::scope::StepScope;
use super::state::{flow, is_declared, store_now, subscribe};
use super::store::StepStore;
use crate::handlers::context::JobContext;
use crate::handlers::error::JobError;
use crate::jobs::outcome::Outcome;

type EventMapper<'a, T> = Box<dyn FnOnce(&[&RawValue]) -> Result<T, String> + 'a>;
type SendEventMapper<'a, T> = Box<dyn FnOnce(&[&RawValue]) -> Result<T, String> + Send + 'a>;

/// A mailbox source that a wait awaits, and the function that checks whether its values decode.
#[derive(Clone)]
struct AwaitedEvent {
    source: Result<MailSource, String>,
    check: DecodeCheck,
}

impl AwaitedEvent {
    fn signal<S: Signal>() -> Self {
        let name = SignalName::new(S::NAME).map_err(|e| format!("signal name: {e}"));
        Self {
            source: name.map(|it| MailSource::signal(&it)),
            check: |it| signal::<S>(it).map(drop),
        }
    }

    fn outcomes<J: Job>(children: &Children<J>) -> Self {
        let source = match children.source.clone() {
            source if children.is_empty() => Err(format!(
                "cannot wait for the first of several events if {source} are none; check \
                 Children::is_empty first"
            )),
            source => Ok(source),
        };
        Self { source, check: |it| outcomes::<J::Output>(it).map(drop) }
    }
}

/// The events that [`FlowContext::first_of`](crate::flows::FlowContext::first_of) waits for, each
/// with a function that converts it to a `T`.
///
/// # Examples
///
/// ```
/// # use meshwork::prelude::*;
/// # use std::time::Duration;
/// use meshwork::FirstOf;
/// # #[derive(serde::Serialize, serde::Deserialize)] struct Paid { cents: u64 }
/// # impl meshwork::Signal for Paid { const NAME: &'static str = "paid"; }
///
/// # async fn example(cx: FlowContext) -> Result<(), JobError> {
/// let events = FirstOf::new()
///     .signal(|paid: Paid| Some(paid.cents))
///     .timeout(Duration::from_secs(3_600), None);
/// let cents: Option<u64> = cx.first_of("payment", events).await?;
/// # Ok(()) }
/// ```
#[must_use = "pass it to FlowContext::first_of"]
pub struct FirstOf<'a, T> {
    choices: Vec<(AwaitedEvent, EventMapper<'a, T>)>,
    timeout: Option<(Duration, T)>,
}

impl<'a, T> FirstOf<'a, T> {
    /// Creates an empty list of events.
    pub fn new() -> Self {
        Self { choices: Vec::new(), timeout: None }
    }

    /// Adds the arrival of a signal.
    pub fn signal<S: Signal>(mut self, then: impl FnOnce(S) -> T + 'a) -> Self {
        self.choices.push((AwaitedEvent::signal::<S>(), Box::new(|it| signal(it).map(then))));
        self
    }

    /// Adds the completion of a child.
    pub fn outcome<J: Job>(
        mut self,
        child: &Child<J>,
        then: impl FnOnce(Outcome<J::Output>) -> T + 'a,
    ) -> Self {
        let choice = |values: &[&RawValue]| outcome(only(values)?).map(then);
        self.choices.push((AwaitedEvent::outcomes(&child.0), Box::new(choice)));
        self
    }

    /// Adds the completion of all `children`, which must not be empty.
    pub fn outcomes<J: Job>(
        mut self,
        children: &Children<J>,
        then: impl FnOnce(Vec<Outcome<J::Output>>) -> T + 'a,
    ) -> Self {
        self.choices
            .push((AwaitedEvent::outcomes(children), Box::new(|it| outcomes(it).map(then))));
        self
    }

    /// Ends the wait with `value` if no event has happened within `limit`. By default there is no limit.
    pub fn timeout(self, limit: Duration, value: T) -> Self {
        Self { timeout: Some((limit, value)), ..self }
    }

    /// Splits this into a wait that the engine can own, and a function that converts the winning
    /// event to a `T`.
    pub(super) fn split(self) -> (OwnedWait, impl FnOnce(OwnedWinner) -> Result<T, String>) {
        let (limit, on_timeout) = self.timeout.unzip();
        let (events, choices) = self.choices.into_iter().unzip();
        let convert = |owned: OwnedWinner| {
            let winner =
                owned.as_ref().map(|(nth, it)| (*nth, it.iter().map(Box::as_ref).collect()));
            choose(winner, choices, on_timeout)
        };
        (OwnedWait { events, limit }, convert)
    }
}

/// A wait that the engine of a declared flow runs apart from the handler.
pub(super) struct OwnedWait {
    events: Vec<AwaitedEvent>,
    limit: Option<Duration>,
}

/// A [`Winner`] whose values are known to decode.
pub(super) type OwnedWinner = Option<(usize, Vec<Box<RawValue>>)>;

impl OwnedWait {
    pub(super) async fn run(self, cx: &JobContext, name: &str) -> Result<OwnedWinner, JobError> {
        let read = |winner: Winner<'_>| {
            let Some((nth, values)) = winner else {
                return self.limit.map(|_| None).ok_or_else(|| NO_TIMEOUT.to_owned());
            };
            (self.events[nth].check)(&values)?;
            Ok(Some((nth, values.into_iter().map(RawValue::to_owned).collect())))
        };
        cx.wait(name, &self.events, self.limit, read).await
    }
}

impl<T> Default for FirstOf<'_, T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> fmt::Debug for FirstOf<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.choices.iter().flat_map(|(event, _)| &event.source)).finish()
    }
}

/// A [`FirstOf`] whose functions are `Send`, for [`JobContext::first_of_send`].
#[must_use = "pass it to JobContext::first_of_send"]
pub struct SendFirstOf<'a, T> {
    choices: Vec<(AwaitedEvent, SendEventMapper<'a, T>)>,
    timeout: Option<(Duration, T)>,
}

impl<'a, T> SendFirstOf<'a, T> {
    /// Creates an empty list of events.
    pub fn new() -> Self {
        Self { choices: Vec::new(), timeout: None }
    }

    /// Adds the arrival of a signal.
    pub fn signal<S: Signal>(mut self, then: impl FnOnce(S) -> T + Send + 'a) -> Self {
        self.choices.push((AwaitedEvent::signal::<S>(), Box::new(|it| signal(it).map(then))));
        self
    }

    /// Adds the completion of a child.
    pub fn outcome<J: Job>(
        mut self,
        child: &Child<J>,
        then: impl FnOnce(Outcome<J::Output>) -> T + Send + 'a,
    ) -> Self {
        let choice = |values: &[&RawValue]| outcome(only(values)?).map(then);
        self.choices.push((AwaitedEvent::outcomes(&child.0), Box::new(choice)));
        self
    }

    /// Adds the completion of all `children`, which must not be empty.
    pub fn outcomes<J: Job>(
        mut self,
        children: &Children<J>,
        then: impl FnOnce(Vec<Outcome<J::Output>>) -> T + Send + 'a,
    ) -> Self {
        self.choices
            .push((AwaitedEvent::outcomes(children), Box::new(|it| outcomes(it).map(then))));
        self
    }

    /// Ends the wait with `value` if no event has happened within `limit`. By default there is no limit.
    pub fn timeout(self, limit: Duration, value: T) -> Self {
        Self { timeout: Some((limit, value)), ..self }
    }
}

impl<T> Default for SendFirstOf<'_, T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> fmt::Debug for SendFirstOf<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.choices.iter().flat_map(|(event, _)| &event.source)).finish()
    }
}

fn only<'a>(values: &[&'a RawValue]) -> Result<&'a RawValue, String> {
    if let [value] = values { Ok(value) } else { Err("expected one value".into()) }
}

fn outcome<T: DeserializeOwned>(value: &RawValue) -> Result<Outcome<T>, String> {
    Outcome::try_from(read_outcome(value.get()).map_err(|e| e.to_string())?)
        .map_err(|e| e.to_string())
}

fn outcomes<T: DeserializeOwned>(values: &[&RawValue]) -> Result<Vec<Outcome<T>>, String> {
    values.iter().copied().map(outcome).collect()
}

fn signal<S: Signal>(values: &[&RawValue]) -> Result<S, String> {
    serde_json::from_str(only(values)?.get()).map_err(|e| e.to_string())
}

/// The index of the event that has answered a wait, and that event's values. `None` means that the
/// wait timed out.
type Winner<'a> = Option<(usize, Vec<&'a RawValue>)>;

fn winner<'a>(events: &[AwaitedEvent], answer: &'a str) -> Result<Winner<'a>, String> {
    let arrival: Option<Arrival<'_>> = serde_json::from_str(answer).map_err(|e| e.to_string())?;
    let Some(Arrival { source, values }) = arrival else { return Ok(None) };
    let nth = events.iter().position(|event| event.source.as_ref() == Ok(&source));
    Ok(Some((nth.ok_or_else(|| format!("it no longer waits for {source}"))?, values)))
}

const NO_TIMEOUT: &str = "it timed out, but now has no timeout";

fn choose<T>(
    winner: Winner<'_>,
    mut choices: Vec<impl FnOnce(&[&RawValue]) -> Result<T, String>>,
    on_timeout: Option<T>,
) -> Result<T, String> {
    match winner {
        Some((nth, values)) => choices.swap_remove(nth)(&values),
        None => Ok(on_timeout.ok_or(NO_TIMEOUT)?),
    }
}

/// Polls a wait until it has an answer. Usually the handler is dropped between two polls.
async fn poll(
    step: &ActiveStep<'_>,
    sources: &[MailSource],
    limit: Option<Duration>,
) -> Result<Arc<str>, JobError> {
    let (cx, timeout_ms) = (step.cx, limit.map(|limit| micros(limit).div_ceil(1_000)));
    subscribe(cx);
    let (delay, left) = {
        let flow = &mut *flow(cx);
        let now = store_now(cx, flow);
        let delay = flow.polls.delay(now, step.name, sources, limit.is_some());
        (delay, flow.polls.take_open(now, step.name, sources))
    };
    // Only a wait in the handler's own future can skip its poll, because only such a wait gets
    // hints from the supervisor.
    if step.is_supervised && !delay.is_zero() {
        flow(cx).journal.branches.poll(step.name, sources);
        step.pause(delay).await?;
    } else if let Some(left) = left.filter(|_| step.is_supervised) {
        let is_in_line = flow(cx).journal.branches.line_up(step.name, sources);
        if is_in_line {
            step.pause(left).await?;
        }
    }
    flow(cx).polls.polling(step.name);
    loop {
        flow(cx).journal.branches.poll(step.name, sources);
        let room = flow(cx).journal.room();
        let poll = StepValue::Wait { sources: sources.into(), timeout_ms, room };
        let left_ms = match step.send(step.request(poll)).await? {
            Saved::Answered(answer) => return Ok(answer),
            Saved::Waiting(left_ms) => left_ms,
            _ => None,
        };
        step.pause(left_ms.map_or(WAIT_SNOOZE, Duration::from_millis)).await?;
    }
}

/// Answers a wait with the signal that it discarded as malformed, if the current code can decode
/// it.
async fn recover(
    step: &ActiveStep<'_>,
    events: &[AwaitedEvent],
) -> Result<Option<Arc<str>>, JobError> {
    let decodes = |answer: &Arc<str>| matches!(winner(events, answer), Ok(Some((nth, it))) if (events[nth].check)(&it).is_ok());
    let malformed = flow(step.cx).journal.malformed(step.name);
    let Some(answer) = malformed.filter(decodes) else { return Ok(None) };
    flow(step.cx).journal.reopen(step.name.into(), None);
    step.store_notes().await?;
    step.send(step.request(StepValue::Result(answer.clone()))).await?;
    Ok(Some(answer))
}

impl JobContext {
    /// Waits for the next signal of type `S`, or returns `None` if none has arrived within `limit`.
    ///
    /// A signal that was sent earlier is returned at once, oldest first. A signal that misses the
    /// deadline stays unread, for a later wait. See [`first_of`](Self::first_of) for how a job
    /// waits.
    ///
    /// # Errors
    /// Fails for the same reasons as [`first_of`](Self::first_of).
    ///
    /// # Examples
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use meshwork::prelude::*;
    /// #[derive(serde::Serialize, serde::Deserialize)]
    /// struct Paid { cents: u64 }
    /// impl meshwork::Signal for Paid { const NAME: &'static str = "paid"; }
    ///
    /// # async fn order(cx: JobContext) -> Result<u64, JobError> {
    /// let paid: Option<Paid> = cx.receive("payment", Duration::from_secs(3_600)).await?;
    /// paid.map(|paid| paid.cents).ok_or_else(|| JobError::permanent("not paid in time"))
    /// # }
    /// ```
    #[doc(alias = "wait_for_event")]
    #[deprecated(since = "0.1.4", note = "take a `FlowContext`; see `JobContext::step` for why")]
    pub async fn receive<S: Signal>(
        &self,
        name: &str,
        limit: Duration,
    ) -> Result<Option<S>, JobError> {
        let read = |it: Winner<'_>| it.map(|(_, values)| signal(&values)).transpose();
        self.wait(name, &[AwaitedEvent::signal::<S>()], Some(limit), read).await
    }

    /// Waits until `child` has finished. A child that fails is an [`Outcome`], not an error.
    ///
    /// # Errors
    /// Fails for the same reasons as [`first_of`](Self::first_of).
    #[deprecated(since = "0.1.4", note = "take a `FlowContext`; see `JobContext::step` for why")]
    pub async fn outcome<J: Job>(
        &self,
        name: &str,
        child: &Child<J>,
    ) -> Result<Outcome<J::Output>, JobError> {
        let read = |it: Winner<'_>| outcome(only(&it.ok_or(NO_TIMEOUT)?.1)?);
        self.wait(name, &[AwaitedEvent::outcomes(&child.0)], None, read).await
    }

    /// Waits until all of `children` have finished, and returns their outcomes in their order.
    ///
    /// # Errors
    /// Fails for the same reasons as [`first_of`](Self::first_of).
    #[deprecated(since = "0.1.4", note = "take a `FlowContext`; see `JobContext::step` for why")]
    pub async fn outcomes<J: Job>(
        &self,
        name: &str,
        children: &Children<J>,
    ) -> Result<Vec<Outcome<J::Output>>, JobError> {
        if children.is_empty() {
            return Ok(Vec::new());
        }
        let read = |it: Winner<'_>| outcomes(&it.ok_or(NO_TIMEOUT)?.1);
        self.wait(name, &[AwaitedEvent::outcomes(children)], None, read).await
    }

    /// Waits for the earliest of several events, and stores it as a [step](Self::step) with this `name`.
    ///
    /// If no event has happened yet, the job is suspended as by a [sleep](Self::sleep). The job
    /// holds no slot and uses no attempt, and its handler later runs again from the beginning.
    /// Concurrent steps finish before the suspension. The deadline is stored once, and later
    /// attempts get the same winner. The losers are not affected: their signals stay unread, and
    /// their children keep running.
    ///
    /// For a future that is `Send`, use [`first_of_send`](Self::first_of_send).
    ///
    /// # Errors
    /// Returns a permanent error in an at-most-once or debounced job, and in a [race](Self::race).
    /// Also returns a permanent error if the winner is a signal that does not decode. If that
    /// decoding error ends the job, a retry waits for the next signal.
    ///
    /// Also fails for the same reasons as [`step`](Self::step). Signals and the results of children
    /// count towards the 4 MiB of a job's step results.
    ///
    /// # Cancel safety
    /// A dropped wait may have received a signal, which only a later attempt can read. Do not use
    /// `select!` or a timer around a wait.
    ///
    /// # Examples
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use meshwork::{FirstOf, Signal, prelude::*};
    /// # #[derive(serde::Serialize, serde::Deserialize)]
    /// # struct Approved;
    /// # impl Signal for Approved { const NAME: &'static str = "approved"; }
    /// # #[derive(serde::Serialize, serde::Deserialize)]
    /// # struct Rejected(String);
    /// # impl Signal for Rejected { const NAME: &'static str = "rejected"; }
    /// # async fn review(cx: JobContext) -> Result<(), JobError> {
    /// let decision = FirstOf::new()
    ///     .signal(|Approved| Ok(()))
    ///     .signal(|Rejected(reason)| Err(reason))
    ///     .timeout(Duration::from_secs(86_400), Err("nobody answered".into()));
    /// cx.first_of("decision", decision).await?.map_err(JobError::permanent)
    /// # }
    /// ```
    #[deprecated(since = "0.1.4", note = "take a `FlowContext`; see `JobContext::step` for why")]
    pub async fn first_of<T>(&self, name: &str, events: FirstOf<'_, T>) -> Result<T, JobError> {
        let (limit, on_timeout) = events.timeout.unzip();
        let (events, choices): (Vec<_>, _) = events.choices.into_iter().unzip();
        self.wait(name, &events, limit, |winner| choose(winner, choices, on_timeout)).await
    }

    /// Like [`first_of`](Self::first_of), but the future is `Send` if `T` is. Both store the same step.
    ///
    /// # Errors
    /// Fails for the same reasons as `first_of`.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::flows::SendFirstOf;
    /// # use meshwork::{Signal, prelude::*};
    /// fn decide<Yes: Signal, No: Signal>(
    ///     cx: &JobContext,
    /// ) -> impl Future<Output = Result<bool, JobError>> + Send {
    ///     cx.first_of_send("decision", SendFirstOf::new().signal(|_: Yes| true).signal(|_: No| false))
    /// }
    /// ```
    #[deprecated(since = "0.1.4", note = "take a `FlowContext`; see `JobContext::step` for why")]
    pub async fn first_of_send<T>(
        &self,
        name: &str,
        events: SendFirstOf<'_, T>,
    ) -> Result<T, JobError> {
        let (limit, on_timeout) = events.timeout.unzip();
        let (events, choices): (Vec<_>, _) = events.choices.into_iter().unzip();
        self.wait(name, &events, limit, |winner| choose(winner, choices, on_timeout)).await
    }

    /// Waits for the first of `events`, and decodes the answer with `read`.
    async fn wait<T>(
        &self,
        name: &str,
        events: &[AwaitedEvent],
        limit: Option<Duration>,
        read: impl FnOnce(Winner<'_>) -> Result<T, String>,
    ) -> Result<T, JobError> {
        let sources = self.sources(name, events).map_err(|error| refusal(self, error))?;
        let step = reach_with(self, name, StepKind::Wait, &sources).await?;
        let answer = if let Some(answer) = step.stored() {
            answer.clone()
        } else {
            let answer = match recover(&step, events).await? {
                Some(answer) => answer,
                None => poll(&step, &sources, limit).await?,
            };
            flow(self).journal.received(&answer);
            step.renew(answer.clone()).await;
            answer
        };
        let is_withheld = flow(self).journal.withholds(&answer);
        if is_withheld {
            return step.block().await;
        }
        let winner = winner(events, &answer);
        let nth = winner.iter().flatten().map(|(nth, _)| *nth).next();
        let source = nth.map(|nth| &sources[nth]);
        let error = match winner.and_then(read) {
            Ok(value) if is_declared(self) => {
                let checked = flow(self).journal.check_outcomes(name, &answer);
                if let Err(error) = checked {
                    return step.fault(Fault::Mistake, error).await;
                }
                step.pass(None);
                return Ok(value);
            }
            Ok(value) => {
                let observed_failure = flow(self).journal.review_outcomes(name, &answer);
                step.pass(observed_failure);
                return Ok(value);
            }
            Err(error) => source.map_or(String::new(), |it| format!("{it}: ")) + &error,
        };
        let error = format!("the wait `{name}` {CANNOT_BE_DECODED}{error}");
        if source.and_then(MailSource::signal_name).is_none() {
            let error = format!("{error}; correct the handler, and retry the job");
            return step.fault(Fault::Undecodable, error).await;
        }
        let error =
            format!("{error}; retry the job and send a correct signal, or correct its type");
        flow(self).rejected.extend(nth.map(|nth| (sources[nth].clone(), events[nth].check)));
        if is_declared(self) {
            flow(self).journal.refuse_signal(name, answer);
            return step.fault(Fault::Undecodable, error).await;
        }
        let observed_failure = flow(self).journal.reject(name, answer, &error);
        step.pass(None);
        Err(JobError::permanent(error).of(observed_failure))
    }

    /// Returns the mailbox sources of a wait, or the reason why the wait is not allowed.
    fn sources(&self, name: &str, events: &[AwaitedEvent]) -> Result<Vec<MailSource>, String> {
        let (terms, is_racing) = (&self.0.job.spec.terms, StepScope::is_racing(self));
        let problems = [
            (events.is_empty(), "has no signal or child; add one, or use a sleep"),
            (is_racing, "could lose a signal in a race; use JobContext::first_of instead"),
            (terms.at_most_once, "needs a second run of the handler; remove at_most_once"),
            (terms.debounce.is_some(), "could be replaced by a newer job; remove the debounce key"),
        ];
        if let Some((_, problem)) = problems.iter().find(|(applies, _)| *applies) {
            return Err(format!("the wait `{name}` {problem}"));
        }
        events.iter().map(|event| event.source.clone()).collect()
    }

    /// Sends a signal once, as a [step](Self::step) with this `name`.
    ///
    /// Returns `false` if the other job is unknown or has finished. If the signal addresses that
    /// job by a unique key, the key is looked up in this job's tenant, unless the signal
    /// [names](SendSignal::tenant) another.
    ///
    /// # Errors
    /// Returns a permanent error if the request is invalid, and a retryable one if the other job has too
    /// many unread signals. Also fails for the same reasons as [`step`](Self::step).
    #[deprecated(since = "0.1.4", note = "take a `FlowContext`; see `JobContext::step` for why")]
    pub async fn signal(&self, name: &str, signal: SendSignal) -> Result<bool, JobError> {
        let step = reach(self, name, StepKind::Work).await?;
        if let Some(json) = step.stored() {
            return step.replay(json).await;
        }
        self.send_signal(&step, signal).await
    }

    pub(super) async fn send_signal(
        &self,
        step: &ActiveStep<'_>,
        signal: SendSignal,
    ) -> Result<bool, JobError> {
        let name = step.name;
        let signal =
            signal.or_id(&format!("{} {name}", self.run_id(self.run()))).or_tenant(self.tenant());
        let post = signal.into_post().map_err(|error| refusal(self, error))?;
        let is_sent = match StepStore::of_job(self)?.signal(&self.0.job.spec.tenant, post).await {
            Ok(()) => true,
            Err(SignalError::NoSuchJob(_) | SignalError::Finished(_)) => false,
            Err(SignalError::Store(error)) => return step.fault(Fault::Store, error).await,
            Err(error) => return Err(step.fail(JobError::retry(error))),
        };
        step.save(is_sent, Vec::new(), ChildKind::default()).await
    }
}
