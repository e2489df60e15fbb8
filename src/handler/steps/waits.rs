//! The methods of `JobContext` that wait for signals and children, and that send signals.

use std::fmt;
use std::time::Duration;

use meshwork_actors::request::enqueue::Job;
use meshwork_actors::request::signal::{SendSignal, Signal, SignalError};
use meshwork_protocol::id::SignalName;
use meshwork_protocol::jobs::steps::Journal;
use meshwork_protocol::store::limits::WAIT_SNOOZE;
use meshwork_protocol::store::mailbox::{Arrival, Source, read_outcome};
use meshwork_protocol::store::{Saved, StepValue};
use meshwork_protocol::time::micros;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use super::family::{Child, Children};
use super::running::{Reached, lock, reach, undecodable};
use super::scope::Scope;
use super::store::StepStore;
use super::suspend;
use crate::handler::{JobContext, JobError};
use crate::outcome::Outcome;

type Choice<'a, T> = Box<dyn FnOnce(&[&RawValue]) -> Result<T, String> + 'a>;

/// The events that [`JobContext::first_of`] waits for, each with a function that makes a `T` of it.
#[must_use = "pass it to JobContext::first_of"]
pub struct FirstOf<'a, T> {
    choices: Vec<(Result<Source, JobError>, Choice<'a, T>)>,
    timeout: Option<(Duration, T)>,
}

impl<'a, T> FirstOf<'a, T> {
    /// Creates an empty list of events.
    pub fn new() -> Self {
        Self { choices: Vec::new(), timeout: None }
    }

    /// Adds the arrival of a signal.
    pub fn signal<S: Signal>(mut self, then: impl FnOnce(S) -> T + 'a) -> Self {
        let name = SignalName::new(S::NAME).map_err(|e| format!("signal name: {e}"));
        let choice = |values: &[&RawValue]| {
            serde_json::from_str(only(values)?.get()).map(then).map_err(|e| e.to_string())
        };
        let source = name.as_ref().map(Source::signal).map_err(JobError::permanent);
        self.choices.push((source, Box::new(choice)));
        self
    }

    /// Adds the end of a child.
    pub fn outcome<J: Job>(
        mut self,
        child: &Child<J>,
        then: impl FnOnce(Outcome<J::Output>) -> T + 'a,
    ) -> Self {
        let choice = |values: &[&RawValue]| outcome(only(values)?).map(then);
        self.choices.push((Ok(child.0.source.clone()), Box::new(choice)));
        self
    }

    /// Adds the end of the last of `children`, of which there must be at least one.
    pub fn outcomes<J: Job>(
        mut self,
        children: &Children<J>,
        then: impl FnOnce(Vec<Outcome<J::Output>>) -> T + 'a,
    ) -> Self {
        let choice = |values: &[&RawValue]| {
            values.iter().copied().map(outcome).collect::<Result<_, _>>().map(then)
        };
        let source = match children.source.clone() {
            source if children.is_empty() => Err(JobError::permanent(format!(
                "cannot wait for the first of several events if {source} are none; check \
                 Children::is_empty first"
            ))),
            source => Ok(source),
        };
        self.choices.push((source, Box::new(choice)));
        self
    }

    /// Ends the wait with `value` if no event has happened within `limit`. By default there is no limit.
    pub fn timeout(self, limit: Duration, value: T) -> Self {
        Self { timeout: Some((limit, value)), ..self }
    }

    /// Turns the stored result of the wait into the value of its winner.
    fn choose(self, json: &str) -> Result<T, String> {
        let Some(Arrival { source, values }) =
            serde_json::from_str(json).map_err(|e| e.to_string())?
        else {
            return Ok(self.timeout.ok_or("it timed out, but now has no timeout")?.1);
        };
        let chosen = self.choices.into_iter().find(|(listed, _)| listed.as_ref() == Ok(&source));
        let (_, then) = chosen.ok_or_else(|| format!("it no longer waits for {source}"))?;
        then(&values).map_err(|error| format!("{source}: {error}"))
    }
}

impl<T> Default for FirstOf<'_, T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> fmt::Debug for FirstOf<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.choices.iter().flat_map(|(source, _)| source)).finish()
    }
}

fn only<'a>(values: &[&'a RawValue]) -> Result<&'a RawValue, String> {
    if let [value] = values { Ok(value) } else { Err("expected one value".into()) }
}

fn outcome<T: DeserializeOwned>(value: &RawValue) -> Result<Outcome<T>, String> {
    Outcome::try_from(read_outcome(value.get()).map_err(|e| e.to_string())?)
        .map_err(|e| e.to_string())
}

impl JobContext {
    /// Waits for the next signal of type `S`, or returns `None` if none has arrived within `limit`.
    ///
    /// A signal that was sent earlier is returned at once, oldest first. One that misses the deadline
    /// stays unread, for a later wait. See [`first_of`](Self::first_of) for how a job waits.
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
    pub async fn receive<S: Signal>(
        &self,
        name: &str,
        limit: Duration,
    ) -> Result<Option<S>, JobError> {
        self.first_of(name, FirstOf::new().signal(Some).timeout(limit, None)).await
    }

    /// Waits until `child` has finished. A child that fails is an [`Outcome`], not an error.
    ///
    /// # Errors
    /// Fails for the same reasons as [`first_of`](Self::first_of).
    pub async fn outcome<J: Job>(
        &self,
        name: &str,
        child: &Child<J>,
    ) -> Result<Outcome<J::Output>, JobError> {
        self.first_of(name, FirstOf::new().outcome(child, |outcome| outcome)).await
    }

    /// Waits until all of `children` have finished, and returns their outcomes in their order.
    ///
    /// # Errors
    /// Fails for the same reasons as [`first_of`](Self::first_of).
    pub async fn outcomes<J: Job>(
        &self,
        name: &str,
        children: &Children<J>,
    ) -> Result<Vec<Outcome<J::Output>>, JobError> {
        if children.is_empty() {
            return Ok(Vec::new());
        }
        self.first_of(name, FirstOf::new().outcomes(children, |outcomes| outcomes)).await
    }

    /// Waits for the earliest of several events, and stores it as a [step](Self::step) with this `name`.
    ///
    /// If none has happened, the job is suspended as by a [sleep](Self::sleep): it holds no slot and
    /// uses no attempt, and its handler later runs again from the beginning. Steps that run concurrently
    /// finish first. The deadline is stored once, and later attempts get the same winner. The losers
    /// are not affected: their signals stay unread, and their children keep running.
    ///
    /// # Errors
    /// Returns a permanent error in an at-most-once or debounced job, in a [race](Self::race), and if
    /// the winner cannot be decoded. Also fails for the same reasons as [`step`](Self::step). Signals
    /// and outcomes count towards the 4 MiB of a job's step results.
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
    pub async fn first_of<T>(&self, name: &str, events: FirstOf<'_, T>) -> Result<T, JobError> {
        let sources = events.choices.iter().map(|(source, _)| source.clone());
        let limit = events.timeout.as_ref().map(|(limit, _)| *limit);
        let json = self.wait(name, sources.collect::<Result<_, _>>()?, limit).await?;
        events.choose(&json).map_err(|error| {
            let remedy =
                "correct the sender or the type, or handle this error and wait under a new name";
            undecodable(self, &format!("the wait `{name}` cannot be decoded: {error}; {remedy}"))
        })
    }

    /// Polls a wait until it has a result. Usually the handler is dropped between two polls.
    async fn wait(
        &self,
        name: &str,
        sources: Vec<Source>,
        limit: Option<Duration>,
    ) -> Result<std::sync::Arc<str>, JobError> {
        let terms = &self.0.job.spec.terms;
        let is_racing = Scope::current(self).is_some_and(|scope| scope.is_racing);
        let problems = [
            (sources.is_empty(), "has no signal or child; add one, or use JobContext::sleep"),
            (is_racing, "could lose a signal in a race; use JobContext::first_of instead"),
            (terms.at_most_once, "needs a second run of the handler; remove at_most_once"),
            (terms.debounce.is_some(), "could be replaced by a newer job; remove the debounce key"),
        ];
        if let Some((_, problem)) = problems.iter().find(|(applies, _)| *applies) {
            return Err(JobError::permanent(format!("the wait `{name}` {problem}")));
        }
        let running = match reach(self, name, Journal::begin_wait).await? {
            Reached::Stored(json) => return Ok(json),
            Reached::New(running) => running,
        };
        let timeout_ms = limit.map(|limit| micros(limit).div_ceil(1_000));
        loop {
            let (sources, room) = (sources.clone(), lock(running.journal).room());
            let poll = StepValue::Wait { sources: sources.clone(), timeout_ms, room };
            let left_ms = match running.send(running.request(poll)).await? {
                Saved::Answered(json) => {
                    lock(running.journal).received(json.len());
                    running.finished(&json).await;
                    return Ok(json);
                }
                Saved::Waiting(left_ms) => left_ms,
                _ => None,
            };
            let left = left_ms.map_or(WAIT_SNOOZE, Duration::from_millis);
            suspend::wait(self, name, left, sources).await?;
        }
    }

    /// Sends a signal once, as a [step](Self::step) with this `name`.
    ///
    /// Returns `false` if the other job is unknown or has finished.
    ///
    /// # Errors
    /// Returns a permanent error if the request is invalid, and a retryable one if the other job has too
    /// many unread signals. Also fails for the same reasons as [`step`](Self::step).
    pub async fn signal(&self, name: &str, signal: SendSignal) -> Result<bool, JobError> {
        let send = async {
            let post = signal.or_id(&format!("{} {name}", self.id())).into_post();
            match StepStore::of_job(self)?.signal(post.map_err(JobError::permanent)?).await {
                Ok(()) => Ok(true),
                Err(SignalError::NoSuchJob(_) | SignalError::Finished(_)) => Ok(false),
                Err(error) => Err(JobError::retry(error)),
            }
        };
        self.step(name, send).await
    }
}
