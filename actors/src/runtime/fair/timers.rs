//! Timers for fair actors. They fire however busy the actor is, and skip missed ticks.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use actix::prelude::*;
use actix_rt::time::{Instant, Sleep, sleep_until};
use tokio::task::coop::unconstrained;

/// A timeout that ignores tokio's cooperative budget, so that a future reading a busy socket cannot
/// starve it.
struct Timeout(Pin<Box<Sleep>>);

impl Timeout {
    fn new(at: Instant) -> Self {
        Self(Box::pin(sleep_until(at)))
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        std::pin::pin!(unconstrained(self.0.as_mut())).poll(cx)
    }
}

/// A duration longer than any program runs.
const FAR: Duration = Duration::from_secs(30 * 365 * 86_400);

/// Returns `now + after`, capped to avoid overflow.
pub(super) fn later(now: Instant, after: Duration) -> Instant {
    now + after.min(FAR)
}

/// The callback of a one-shot timer.
type OnceCallback<A> = Box<dyn FnOnce(&mut A, &mut <A as Actor>::Context)>;
/// The callback of an interval timer.
type IntervalCallback<A> = Box<dyn FnMut(&mut A, &mut <A as Actor>::Context)>;

/// Calls a function once.
pub(super) struct OneShotTimer<A: Actor> {
    timeout: Timeout,
    call: Option<OnceCallback<A>>,
}

impl<A: Actor> OneShotTimer<A> {
    pub(super) fn new(after: Duration, call: OnceCallback<A>) -> Self {
        Self { timeout: Timeout::new(later(Instant::now(), after)), call: Some(call) }
    }
}

impl<A: Actor> ActorFuture<A> for OneShotTimer<A> {
    type Output = ();

    fn poll(
        mut self: Pin<&mut Self>,
        actor: &mut A,
        ctx: &mut A::Context,
        cx: &mut Context<'_>,
    ) -> Poll<()> {
        ready!(self.timeout.poll(cx));
        if let Some(call) = self.call.take() {
            call(actor, ctx);
        }
        Poll::Ready(())
    }
}

/// Calls a function at each tick.
pub(super) struct IntervalTimer<A: Actor> {
    timeout: Timeout,
    period: Duration,
    call: IntervalCallback<A>,
}

impl<A: Actor> IntervalTimer<A> {
    pub(super) fn new(first: Instant, period: Duration, call: IntervalCallback<A>) -> Self {
        Self { timeout: Timeout::new(first), period, call }
    }
}

impl<A: Actor> ActorFuture<A> for IntervalTimer<A> {
    type Output = ();

    fn poll(
        mut self: Pin<&mut Self>,
        actor: &mut A,
        ctx: &mut A::Context,
        cx: &mut Context<'_>,
    ) -> Poll<()> {
        ready!(self.timeout.poll(cx));
        (self.call)(actor, ctx);
        let next = next_tick(self.timeout.0.deadline(), self.period, Instant::now());
        self.timeout.0.as_mut().reset(next);
        if self.timeout.poll(cx).is_ready() {
            // The next tick is already due. Let other futures run first.
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }
}

/// Returns the first time after `now` that is a whole number of periods after `last`. Missed ticks
/// are skipped.
fn next_tick(last: Instant, period: Duration, now: Instant) -> Instant {
    // A zero period would cause a busy loop.
    let period = period.max(Duration::from_millis(1));
    let late = now.saturating_duration_since(last);
    let into = u64::try_from(late.as_nanos() % period.as_nanos()).unwrap_or(0);
    later(now.max(last), period - Duration::from_nanos(into))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missed_ticks_are_skipped_without_drift() {
        let last = Instant::now();
        let ms = Duration::from_millis;
        let next = |late| next_tick(last, ms(10), last + ms(late)) - last;
        assert_eq!([next(0), next(3), next(10), next(57)], [ms(10), ms(10), ms(20), ms(60)]);
        assert_eq!(next_tick(last, Duration::ZERO, last), last + ms(1));
        assert_eq!(next_tick(last, Duration::MAX, last), last + FAR, "never");
    }
}
