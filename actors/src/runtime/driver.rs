//! Connects an actor to a state machine from `meshwork-protocol`.
//!
//! The actor translates each message into an input and passes it to [`Carrier::input`]. Each
//! resulting effect is passed to [`Carrier::carry`], where the actor translates it into messages.
//! The machine's next deadline sets the actor's single timer. All decisions are made by the state
//! machine.

use crate::runtime::fair::FairContext;
use actix::prelude::*;
use meshwork_protocol::machine::Machine;
use meshwork_protocol::time::Instant;

use super::clock::Clock;

/// A state machine with its clock and its timer.
#[derive(Debug)]
pub struct Driver<M> {
    machine: M,
    clock: Clock,
    armed: Option<(Instant, SpawnHandle)>,
}

impl<M: Machine> Driver<M> {
    /// Creates a driver for `machine`. No timer is set until the actor calls [`Carrier::dispatch`],
    /// which it must do when it starts.
    pub fn new(machine: M) -> Self {
        Self { machine, clock: Clock, armed: None }
    }

    /// Returns the state machine.
    pub fn machine(&self) -> &M {
        &self.machine
    }

    /// Returns the state machine for a direct method call. Call [`Carrier::dispatch`] afterwards.
    pub fn machine_mut(&mut self) -> &mut M {
        &mut self.machine
    }

    /// Returns the current time on the state machine's clock.
    pub fn now(&self) -> Instant {
        self.clock.now()
    }
}

/// An actor that drives a state machine.
pub trait Carrier: Actor<Context = FairContext<Self>> {
    /// The type of the state machine.
    type Machine: Machine;

    /// Returns the driver that owns the state machine.
    fn driver(&mut self) -> &mut Driver<Self::Machine>;

    /// Translates one effect into messages.
    fn carry(&mut self, effect: <Self::Machine as Machine>::Effect, ctx: &mut FairContext<Self>);

    /// Runs before each input and each timeout, to update values that do not arrive as messages,
    /// such as the load.
    fn refresh(&mut self) {}

    /// Runs after the effects are dispatched, to publish values that are not sent as messages, such
    /// as counters.
    fn publish(&mut self, _: &mut FairContext<Self>) {}

    /// Passes an input to the state machine, and dispatches the resulting effects.
    fn input(&mut self, input: <Self::Machine as Machine>::Input, ctx: &mut FairContext<Self>) {
        self.refresh();
        let driver = self.driver();
        let now = driver.now();
        driver.machine.handle(now, input);
        self.dispatch(ctx);
    }

    /// Passes several inputs to the state machine, and then dispatches the resulting effects.
    fn inputs(
        &mut self,
        inputs: impl IntoIterator<Item = <Self::Machine as Machine>::Input>,
        ctx: &mut FairContext<Self>,
    ) {
        self.refresh();
        let driver = self.driver();
        let now = driver.now();
        for input in inputs {
            driver.machine.handle(now, input);
        }
        self.dispatch(ctx);
    }

    /// Dispatches the queued effects, and sets the timer.
    fn dispatch(&mut self, ctx: &mut FairContext<Self>) {
        while let Some(effect) = self.driver().machine.poll_effect() {
            self.carry(effect, ctx);
        }
        self.publish(ctx);
        self.arm(ctx);
    }

    /// Sets the timer to the state machine's deadline, unless an earlier timer is already set.
    /// Firing early is harmless, because the state machine checks the time itself.
    fn arm(&mut self, ctx: &mut FairContext<Self>) {
        let driver = self.driver();
        let Some(at) = driver.machine.poll_timeout() else { return };
        if let Some((armed, handle)) = driver.armed {
            if armed <= at {
                return;
            }
            ctx.cancel_future(handle);
        }
        let delay = at.saturating_since(driver.now());
        let handle = ctx.run_later(delay, |actor, ctx| {
            actor.refresh();
            let driver = actor.driver();
            driver.armed = None;
            let now = driver.now();
            driver.machine.handle_timeout(now);
            actor.dispatch(ctx);
        });
        self.driver().armed = Some((at, handle));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::time::Duration;

    use tokio::sync::mpsc;

    use super::*;
    use crate::runtime::fair::StartFair;

    /// A state machine that emits one effect at each requested time.
    #[derive(Default)]
    struct Alarms {
        at: Vec<Instant>,
        effects: VecDeque<Instant>,
    }

    impl Machine for Alarms {
        type Input = Duration;
        type Effect = Instant;

        fn handle(&mut self, now: Instant, after: Duration) {
            self.at.push(now + after);
            self.at.sort();
        }

        fn handle_timeout(&mut self, now: Instant) {
            while self.at.first().is_some_and(|at| *at <= now) {
                self.effects.push_back(self.at.remove(0));
            }
        }

        fn poll_effect(&mut self) -> Option<Instant> {
            self.effects.pop_front()
        }

        fn poll_timeout(&self) -> Option<Instant> {
            self.at.first().copied()
        }
    }

    struct AlarmActor {
        driver: Driver<Alarms>,
        heard: mpsc::UnboundedSender<Instant>,
    }

    impl Actor for AlarmActor {
        type Context = FairContext<Self>;
    }

    impl Carrier for AlarmActor {
        type Machine = Alarms;

        fn driver(&mut self) -> &mut Driver<Alarms> {
            &mut self.driver
        }

        fn carry(&mut self, effect: Instant, _: &mut FairContext<Self>) {
            let _ = self.heard.send(effect);
        }
    }

    #[derive(Message)]
    #[rtype(result = "()")]
    struct After(Duration);

    impl Handler<After> for AlarmActor {
        type Result = ();

        fn handle(&mut self, After(after): After, ctx: &mut FairContext<Self>) {
            self.input(after, ctx);
        }
    }

    #[test_macros::actix]
    async fn deadlines_fire_once_each_in_time_order() {
        let (heard, mut rings) = mpsc::unbounded_channel();
        let ringer = AlarmActor { driver: Driver::new(Alarms::default()), heard }.start_fair();
        for ms in [40, 20, 60, 0] {
            ringer.send(After(Duration::from_millis(ms))).await.unwrap();
        }
        let mut before = Instant::ZERO;
        for _ in 0..4 {
            let ring = rings.recv().await.unwrap();
            assert!(before <= ring && ring <= Clock.now());
            before = ring;
        }
        assert!(rings.try_recv().is_err());
    }
}
