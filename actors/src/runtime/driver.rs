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

/// A machine, the clock it is told, and the timer that it set.
#[derive(Debug)]
pub struct Driver<M> {
    machine: M,
    clock: Clock,
    armed: Option<(Instant, SpawnHandle)>,
}

impl<M: Machine> Driver<M> {
    /// A driver of `machine`, without a timer yet: the actor calls [`Carrier::dispatch`] when it
    /// starts.
    pub fn new(machine: M) -> Self {
        Self { machine, clock: Clock, armed: None }
    }

    /// The machine, to be asked.
    pub fn machine(&self) -> &M {
        &self.machine
    }

    /// The machine, for a call that answers at once. [`Carrier::dispatch`] is due after it.
    pub fn machine_mut(&mut self) -> &mut M {
        &mut self.machine
    }

    /// The time that the machine is told now.
    pub fn now(&self) -> Instant {
        self.clock.now()
    }
}

/// An actor that carries a machine.
pub trait Carrier: Actor<Context = FairContext<Self>> {
    /// What it carries.
    type Machine: Machine;

    /// Where it holds it.
    fn driver(&mut self) -> &mut Driver<Self::Machine>;

    /// Does what the machine asks, by messages.
    fn carry(&mut self, effect: <Self::Machine as Machine>::Effect, ctx: &mut FairContext<Self>);

    /// Called before each input and each deadline: for what the machine reads and nobody sends, such
    /// as a load.
    fn refresh(&mut self) {}

    /// Called when the effects of an input are carried: for what others read and nobody is sent, such
    /// as counters.
    fn publish(&mut self, _: &mut FairContext<Self>) {}

    /// Gives the machine an input, and carries what it asks for.
    fn input(&mut self, input: <Self::Machine as Machine>::Input, ctx: &mut FairContext<Self>) {
        self.refresh();
        let driver = self.driver();
        let now = driver.now();
        driver.machine.handle(now, input);
        self.dispatch(ctx);
    }

    /// Gives the machine several inputs, and carries what it asks for then.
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

    /// Carries the effects that are queued, and sets the timer.
    fn dispatch(&mut self, ctx: &mut FairContext<Self>) {
        while let Some(effect) = self.driver().machine.poll_effect() {
            self.carry(effect, ctx);
        }
        self.publish(ctx);
        self.arm(ctx);
    }

    /// Sets the timer to the machine's deadline. One that goes off early is harmless, for the machine
    /// looks at the time itself: so a later deadline leaves the timer as it is.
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

    /// Rings at the times that it is told, once each.
    #[derive(Default)]
    struct Bells {
        at: Vec<Instant>,
        effects: VecDeque<Instant>,
    }

    impl Machine for Bells {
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

    struct Ringer {
        driver: Driver<Bells>,
        heard: mpsc::UnboundedSender<Instant>,
    }

    impl Actor for Ringer {
        type Context = FairContext<Self>;
    }

    impl Carrier for Ringer {
        type Machine = Bells;

        fn driver(&mut self) -> &mut Driver<Bells> {
            &mut self.driver
        }

        fn carry(&mut self, effect: Instant, _: &mut FairContext<Self>) {
            let _ = self.heard.send(effect);
        }
    }

    #[derive(Message)]
    #[rtype(result = "()")]
    struct After(Duration);

    impl Handler<After> for Ringer {
        type Result = ();

        fn handle(&mut self, After(after): After, ctx: &mut FairContext<Self>) {
            self.input(after, ctx);
        }
    }

    #[actix::test]
    async fn each_deadline_is_met_once_in_order_however_they_were_set() {
        let (heard, mut rings) = mpsc::unbounded_channel();
        let ringer = Ringer { driver: Driver::new(Bells::default()), heard }.start_fair();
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
