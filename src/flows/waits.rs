//! The methods of `FlowContext` that sleep, wait and send signals.

use std::convert::identity;
use std::time::{Duration, SystemTime};

use meshwork_actors::request::enqueue::Job;
use meshwork_actors::request::signal::{SendSignal, Signal};
use meshwork_protocol::flow::StepKind;
use meshwork_protocol::job::encoding::phrases::CANNOT_BE_DECODED;

use super::context::FlowContext;
use super::engine::requests::{Role, halt};
use super::engine::runs::until;
use super::engine::sleeps::sleep;
use super::engine::waits;
use super::step::Step;
use crate::flows::children::{Child, Children};
use crate::flows::events::FirstOf;
use crate::handlers::error::JobError;
use crate::handlers::step_scope::refusal;
use crate::jobs::outcome::Outcome;

impl FlowContext {
    /// Pauses this branch for at least `duration`.
    ///
    /// Once every branch sleeps or waits, the flow is *suspended*: it holds no slot, and is later
    /// replayed on any node. The end of the sleep is stored once, by the store's clock.
    ///
    /// # Errors
    /// Returns no error to the handler. An at-most-once job could never wake, and halts.
    pub async fn sleep(&self, name: impl AsRef<str>, duration: Duration) -> Result<(), JobError> {
        self.request(name.as_ref(), Role::Wait, async move |cx, name| {
            sleep(cx, name, duration).await
        })
        .await
    }

    /// [Sleeps](Self::sleep) until a wall-clock time, unless that time has passed.
    ///
    /// # Errors
    /// See [`sleep`](Self::sleep).
    pub async fn sleep_until(
        &self,
        name: impl AsRef<str>,
        time: SystemTime,
    ) -> Result<(), JobError> {
        self.request(name.as_ref(), Role::Wait, async move |cx, name| {
            sleep(cx, name, until(cx, time)).await
        })
        .await
    }

    /// Waits for the next signal of type `S`, or returns `None` if none has arrived within `limit`.
    ///
    /// Signals that were sent earlier come first, oldest first. One that misses the limit stays unread.
    ///
    /// # Errors
    /// See [`first_of`](Self::first_of).
    #[doc(alias = "wait_for_event")]
    pub async fn receive<S: Signal>(
        &self,
        name: impl AsRef<str>,
        limit: Duration,
    ) -> Result<Option<S>, JobError> {
        self.first_of(name, FirstOf::new().signal(Some).timeout(limit, None)).await
    }

    /// Waits until `child` has finished. A child that fails is an [`Outcome`], not an error.
    ///
    /// # Errors
    /// See [`first_of`](Self::first_of).
    pub async fn outcome<J: Job>(
        &self,
        name: impl AsRef<str>,
        child: &Child<J>,
    ) -> Result<Outcome<J::Output>, JobError> {
        self.first_of(name, FirstOf::new().outcome(child, identity)).await
    }

    /// Waits until all of `children` have finished, and returns their outcomes in their order.
    ///
    /// # Errors
    /// See [`first_of`](Self::first_of).
    pub async fn outcomes<J: Job>(
        &self,
        name: impl AsRef<str>,
        children: &Children<J>,
    ) -> Result<Vec<Outcome<J::Output>>, JobError> {
        if children.is_empty() {
            return Ok(Vec::new());
        }
        self.first_of(name, FirstOf::new().outcomes(children, identity)).await
    }

    /// Waits for the earliest of several events, and stores it. See [`FirstOf`] for an example.
    ///
    /// The flow is suspended as in a [sleep](Self::sleep). The other signals stay unread, and the other
    /// children keep running.
    ///
    /// # Errors
    /// Returns no error to the handler. The flow halts if the job is at-most-once or debounced,
    /// and in these cases:
    ///
    /// - No node can decode the signal. After a retry, the flow waits for the next one.
    /// - A child has died of a panic or of undecodable arguments. Retry it, and then the flow.
    ///
    /// # Cancel safety
    /// If the future is dropped, any signal that it has received becomes unread again.
    pub async fn first_of<T>(
        &self,
        name: impl AsRef<str>,
        events: FirstOf<'_, T>,
    ) -> Result<T, JobError> {
        self.wait(name.as_ref(), Role::Wait, events).await
    }

    pub(super) async fn wait<T>(
        &self,
        name: &str,
        role: Role,
        events: FirstOf<'_, T>,
    ) -> Result<T, JobError> {
        let (wait, convert) = events.split();
        match convert(
            self.request(name, role, async |cx, name| waits::wait(cx, name, wait).await).await?,
        ) {
            Ok(value) => Ok(value),
            Err(error) => {
                halt(refusal(&self.0, format!("the wait `{name}` {CANNOT_BE_DECODED}{error}")))
                    .await
            }
        }
    }

    /// Sends a signal once. The step returns `false` if the other job is unknown or has finished.
    ///
    /// A unique key is looked up in this job's tenant, unless the signal [names](SendSignal::tenant)
    /// another.
    ///
    /// # Errors
    /// A try fails if the other job has too many unread signals. An invalid signal halts the flow.
    pub fn signal(&self, name: impl AsRef<str>, signal: SendSignal) -> Step<bool> {
        Step::new(&self.0, name.as_ref(), StepKind::Work, async move |it| {
            waits::send_signal(it.step, signal.clone()).await
        })
    }
}
