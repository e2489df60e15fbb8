//! Starts actors that run in a [`FairContext`].

use actix::dev::channel;
use actix::prelude::*;
use actix_rt::ArbiterHandle;

use super::budget::Budget;
use super::context::FairContext;
use super::control::{ControlEnd, FairHandle};
use super::life::{FairLife, Restarts};
use crate::runtime::task::spawn;

/// The number of messages that can be queued before senders wait, as in actix.
const CAPACITY: usize = 16;

/// An extension trait that starts actors whose context is a [`FairContext`].
pub trait StartFair: Actor<Context = FairContext<Self>> {
    /// Starts the actor on the current arbiter, with the default [`Budget`].
    ///
    /// # Panics
    ///
    /// Panics if called outside an arbiter.
    fn start_fair(self) -> FairHandle<Self> {
        Self::create_fair(Budget::default(), |_| self)
    }

    /// Builds an actor with `make`, which can use the actor's context, and starts it on the current
    /// arbiter.
    ///
    /// # Panics
    ///
    /// Panics if called outside an arbiter.
    fn create_fair(
        budget: Budget,
        make: impl FnOnce(&mut FairContext<Self>) -> Self,
    ) -> FairHandle<Self> {
        let (handle, parts) = ActorParts::new(budget);
        spawn(parts.build(make));
        handle
    }

    /// Starts the actor on the current arbiter, and restarts it when it panics.
    ///
    /// See [`FairLife::supervised`] for what a restart preserves.
    ///
    /// # Panics
    ///
    /// Panics if called outside an arbiter.
    fn start_fair_supervised(self, restarts: Restarts) -> FairHandle<Self>
    where
        Self: Supervised,
    {
        let (handle, parts) = ActorParts::new(Budget::default());
        spawn(parts.build(|_| self).supervised(restarts));
        handle
    }

    /// Builds an actor with `make` on `arbiter`, and starts it there.
    ///
    /// If the arbiter has already stopped, the returned handle refers to a stopped actor.
    fn start_fair_in_arbiter(
        arbiter: &ArbiterHandle,
        make: impl FnOnce(&mut FairContext<Self>) -> Self + Send + 'static,
    ) -> FairHandle<Self> {
        let (handle, parts) = ActorParts::new(Budget::default());
        arbiter.spawn_fn(move || drop(spawn(parts.build(make))));
        handle
    }
}

impl<A: Actor<Context = FairContext<A>>> StartFair for A {}

/// The parts needed to start an actor whose handle already exists.
struct ActorParts<A: Actor<Context = FairContext<A>>> {
    receiver: channel::AddressReceiver<A>,
    control: ControlEnd,
    budget: Budget,
}

impl<A: Actor<Context = FairContext<A>>> ActorParts<A> {
    fn new(budget: Budget) -> (FairHandle<A>, Self) {
        let (sender, receiver) = channel::channel(CAPACITY);
        let (handle, control) = FairHandle::new(Addr::new(sender));
        (handle, Self { receiver, control, budget })
    }

    fn build(self, make: impl FnOnce(&mut FairContext<A>) -> A) -> FairLife<A> {
        let mut ctx = FairContext::with_receiver(self.receiver, self.budget);
        let actor = make(&mut ctx);
        FairLife::with_control(ctx, actor, self.control)
    }
}
