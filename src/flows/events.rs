//! The events that a flow can wait for, and the decoding of their values.

use std::fmt;
use std::time::Duration;

use meshwork_actors::jobs::steps::DecodeCheck;
use meshwork_actors::request::enqueue::Job;
use meshwork_actors::request::signal::Signal;
use meshwork_protocol::id::SignalName;
use meshwork_protocol::job::fields::decode_whole;
use meshwork_protocol::store::flows::mailbox::{Arrival, MailSource, read_outcome};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use super::children::{Child, Children};
use crate::jobs::outcome::Outcome;

type EventMapper<'a, T> = Box<dyn FnOnce(&[&RawValue]) -> Result<T, String> + 'a>;

/// A mailbox source that a wait awaits, and the function that checks whether its values decode.
#[derive(Clone)]
pub(super) struct AwaitedEvent {
    pub(super) source: Result<MailSource, String>,
    pub(super) check: DecodeCheck,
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

/// A wait that the engine runs apart from the handler.
pub(super) struct OwnedWait {
    pub(super) events: Vec<AwaitedEvent>,
    pub(super) limit: Option<Duration>,
}

/// A [`Winner`] whose values are known to decode.
pub(super) type OwnedWinner = Option<(usize, Vec<Box<RawValue>>)>;

impl OwnedWait {
    /// Checks that the winning event decodes.
    pub(super) fn check(&self, winner: Winner<'_>) -> Result<OwnedWinner, String> {
        let Some((nth, values)) = winner else {
            return self.limit.map(|_| None).ok_or_else(|| NO_TIMEOUT.to_owned());
        };
        (self.events[nth].check)(&values)?;
        Ok(Some((nth, values.into_iter().map(RawValue::to_owned).collect())))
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

fn only<'a>(values: &[&'a RawValue]) -> Result<&'a RawValue, String> {
    if let [value] = values { Ok(value) } else { Err("expected one value".into()) }
}

fn outcome<T: Serialize + DeserializeOwned>(value: &RawValue) -> Result<Outcome<T>, String> {
    let recorded = read_outcome(value.get()).map_err(|e| e.to_string())?;
    Outcome::decode(recorded, decode_whole).map_err(|e| e.to_string())
}

fn outcomes<T: Serialize + DeserializeOwned>(
    values: &[&RawValue],
) -> Result<Vec<Outcome<T>>, String> {
    values.iter().copied().map(outcome).collect()
}

fn signal<S: Signal>(values: &[&RawValue]) -> Result<S, String> {
    decode_whole(only(values)?.get()).map_err(|e| e.to_string())
}

/// The index of the event that has answered a wait, and that event's values. `None` means that the
/// wait timed out.
pub(super) type Winner<'a> = Option<(usize, Vec<&'a RawValue>)>;

pub(super) fn winner<'a>(events: &[AwaitedEvent], answer: &'a str) -> Result<Winner<'a>, String> {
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
