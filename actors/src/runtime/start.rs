//! Starts, supervises and stops the actors of a node.
//!
//! An actor's address is created before the actor itself ([`Unstarted`]). Actors that refer to each
//! other can therefore be constructed in one step, on any arbiters.
//!
//! Every actor is supervised. If it panics, stops without being asked to, or is dropped with its
//! arbiter, its name and the reason are reported and the node stops. Restarting the node is safer
//! than continuing with partly lost state.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::runtime::fair::{Budget, FairContext, FairLife, SliceRecorder};
use crate::runtime::task::spawn;
use actix::dev::channel::{self, AddressReceiver};
use actix::prelude::*;
use actix_rt::ArbiterHandle;
use futures_util::future::LocalBoxFuture;
use tokio::sync::{mpsc, oneshot};

use crate::runtime::guard::Guarded;

/// The address of an actor that has not started yet.
pub struct Unstarted<A: Actor> {
    name: &'static str,
    addr: Addr<A>,
    receiver: AddressReceiver<A>,
}

impl<A> Unstarted<A>
where
    A: Actor<Context = FairContext<A>>,
{
    /// Creates an address whose actix mailbox holds `bound` messages. When the mailbox is full,
    /// `send` waits and `try_send` fails. `do_send` ignores the bound, so its callers must be
    /// bounded in another way.
    pub fn new(name: &'static str, bound: usize) -> Self {
        let (sender, receiver) = channel::channel(bound);
        Self { name, addr: Addr::new(sender), receiver }
    }

    /// Returns the actor's type name.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// Returns the actor's address.
    pub fn addr(&self) -> Addr<A> {
        self.addr.clone()
    }

    /// Builds the actor with `make` on `arbiter`, and starts it there. If the arbiter has stopped,
    /// reports that to `deaths`.
    pub fn start<F>(self, arbiter: &ArbiterHandle, deaths: &DeathReporter, make: F) -> RunningActor
    where
        A: NodeActor,
        F: FnOnce(&mut FairContext<A>) -> A + Send + 'static,
    {
        let Self { name, addr, receiver } = self;
        supervise(name, Box::new(addr), A::builder(receiver, Box::new(make)), arbiter, deaths)
    }
}

/// An actor that [`Unstarted`] can start. Implement it with `node_actor!`, beside the actor.
///
/// The code that runs and drops the actor is then compiled once, in the actor's module, and not
/// again in each crate that starts the actor.
pub trait NodeActor: Actor<Context = FairContext<Self>> {
    /// Returns a function that builds the actor with `make`, to receive from `receiver`.
    fn builder(receiver: AddressReceiver<Self>, make: MakeActor<Self>) -> BuildActor;
}

/// Implements [`NodeActor`] for an actor type.
macro_rules! node_actor {
    ($actor:ty) => {
        impl $crate::runtime::start::NodeActor for $actor {
            #[inline(never)]
            fn builder(
                receiver: actix::dev::channel::AddressReceiver<Self>,
                make: $crate::runtime::start::MakeActor<Self>,
            ) -> $crate::runtime::start::BuildActor {
                $crate::runtime::start::builder(receiver, make)
            }
        }
    };
}
pub(crate) use node_actor;

// With `#[inline]`, the actor's drop code is compiled only in the codegen unit of its module.
#[inline]
pub(crate) fn builder<A: NodeActor>(
    receiver: AddressReceiver<A>,
    make: MakeActor<A>,
) -> BuildActor {
    Box::new(move |recorder| {
        let mut context = FairContext::with_receiver(receiver, Budget::default());
        let actor = make(&mut context);
        Box::pin(FairLife::recorded(context, actor, recorder))
    })
}

/// Constructs an actor in its context.
pub type MakeActor<A> = Box<dyn FnOnce(&mut FairContext<A>) -> A + Send>;

/// Builds an actor, and returns the future that runs it.
pub type BuildActor = Box<dyn FnOnce(Arc<SliceRecorder>) -> LocalBoxFuture<'static, ()> + Send>;

/// Runs an actor on `arbiter`, and reports its death. This is not generic, so it is compiled once.
fn supervise(
    name: &'static str,
    addr: Box<dyn Send>,
    build: BuildActor,
    arbiter: &ArbiterHandle,
    deaths: &DeathReporter,
) -> RunningActor {
    let (stop, stopped) = oneshot::channel::<()>();
    let (ended, done) = oneshot::channel::<()>();
    let watch = DropReporter { deaths: deaths.clone(), name, watching: true };
    let slice_stats = Arc::<SliceRecorder>::default();
    let recorder = slice_stats.clone();
    arbiter.spawn_fn(move || {
        spawn(async move {
            let life = Guarded::new(async move {
                build(recorder).await;
                // Hold the address while the actor runs, because actix stops an idle actor that has
                // no address.
                drop(addr);
            });
            let end = tokio::select! {
                end = life => Some(end),
                // Dropping the sender requests a normal stop. Sending injects a failure.
                struck = stopped => struck.ok().map(|()| Err("injected failure".to_owned())),
            };
            watch.end(end.map(|end| match end {
                Ok(()) => "it stopped without being asked to".into(),
                Err(panic) => panic,
            }));
            drop(ended);
        });
    });
    RunningActor { name, stop: Some(stop), done, slice_stats }
}

/// Reports a failure if the actor is dropped with its arbiter, even before it has started.
struct DropReporter {
    deaths: DeathReporter,
    name: &'static str,
    watching: bool,
}

impl DropReporter {
    /// Disarms the guard after the actor has stopped, and reports `reason` if there is one. A
    /// requested stop has no reason.
    fn end(mut self, reason: Option<String>) {
        self.watching = false;
        if let Some(reason) = reason {
            self.deaths.report(self.name, reason);
        }
    }
}

impl Drop for DropReporter {
    fn drop(&mut self) {
        if self.watching {
            self.deaths.report(self.name, "its arbiter was stopped".into());
        }
    }
}

/// A handle to a started actor.
pub struct RunningActor {
    name: &'static str,
    stop: Option<oneshot::Sender<()>>,
    done: oneshot::Receiver<()>,
    slice_stats: Arc<SliceRecorder>,
}

impl RunningActor {
    /// Returns the actor's type name.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// Returns the source of the actor's scheduling statistics.
    pub fn slice_stats(&self) -> Arc<SliceRecorder> {
        self.slice_stats.clone()
    }

    /// Stops the actor as if it had failed. For tests.
    #[doc(hidden)]
    pub fn inject_failure(&mut self) {
        if let Some(stop) = self.stop.take() {
            // Sending fails only if the actor has already stopped.
            let _ = stop.send(());
        }
    }

    /// Stops the actor without handling its queued messages, and waits until it is dropped.
    pub async fn stop(mut self) {
        drop(self.stop.take());
        // The task signals completion by dropping the sender, so an error is expected.
        let _ = (&mut self.done).await;
    }
}

/// Reports actors that stop unexpectedly.
#[derive(Clone)]
pub struct DeathReporter {
    sender: mpsc::UnboundedSender<ActorDeath>,
    expected: Arc<AtomicBool>,
}

/// A report that an actor stopped unexpectedly.
#[derive(Clone, Debug)]
pub struct ActorDeath {
    /// The actor's type name.
    pub actor: &'static str,
    /// The panic message, or a description of how the actor stopped.
    pub reason: String,
}

impl DeathReporter {
    /// Creates a reporter and the receiver of its reports. Each actor reports at most once.
    pub fn new() -> (Self, mpsc::UnboundedReceiver<ActorDeath>) {
        let (sender, receiver) = mpsc::unbounded_channel();
        (Self { sender, expected: Arc::default() }, receiver)
    }

    /// Suppresses further reports, because the node is shutting down.
    pub fn silence(&self) {
        self.expected.store(true, Ordering::Relaxed);
    }

    /// Reports a stopped actor, or another fault that must stop the node.
    pub fn report(&self, actor: &'static str, reason: String) {
        if self.expected.load(Ordering::Relaxed) {
            tracing::debug!(actor, reason, "an actor stopped during node shutdown");
            return;
        }
        tracing::error!(
            actor,
            reason,
            runbook = "docs/runbook/nodes.md#node-stops",
            "an actor stopped unexpectedly; the node is stopping"
        );
        // A node that is already gone needs no report.
        let _ = self.sender.send(ActorDeath { actor, reason });
    }
}

#[cfg(test)]
mod tests {
    use actix_rt::Arbiter;

    use super::*;
    use crate::runtime::clock::Clock;

    struct Echo;

    node_actor!(Echo);

    impl Actor for Echo {
        type Context = FairContext<Self>;
    }

    #[derive(Message)]
    #[rtype(result = "u32")]
    struct Say(u32);

    impl Handler<Say> for Echo {
        type Result = u32;

        fn handle(&mut self, Say(n): Say, _: &mut FairContext<Self>) -> u32 {
            assert_ne!(n, 13, "unlucky");
            n
        }
    }

    #[test_macros::actix]
    async fn messages_sent_before_an_actor_starts_are_answered_once_it_runs() {
        let (deaths, _reports) = DeathReporter::new();
        let unstarted = Unstarted::<Echo>::new("Echo", 8);
        let early = unstarted.addr().send(Say(7));
        let running = unstarted.start(&Arbiter::current(), &deaths, |_| Echo);
        assert_eq!(early.await.unwrap(), 7);
        running.stop().await;
    }

    #[test_macros::actix]
    async fn mailbox_delay_caused_by_a_blocked_thread_is_recorded() {
        let (deaths, _reports) = DeathReporter::new();
        let unstarted = Unstarted::<Echo>::new("Echo", 8);
        let addr = unstarted.addr();
        let running = unstarted.start(&Arbiter::current(), &deaths, |_| Echo);
        let block = std::time::Duration::from_millis(20);
        for n in 0..2 {
            let reply = addr.send(Say(n));
            let until = Clock.coarse() + block;
            while Clock.coarse() < until {
                std::thread::yield_now();
            }
            reply.await.unwrap();
        }
        let stats = running.slice_stats().read();
        assert!(stats.mailbox_turns == 2 && stats.queue_age_total >= 2 * block, "{stats:?}");
        running.stop().await;
    }

    #[test_macros::actix]
    async fn actor_keeps_running_after_all_its_addresses_are_dropped() {
        let (deaths, mut reports) = DeathReporter::new();
        let running =
            Unstarted::<Echo>::new("Echo", 8).start(&Arbiter::current(), &deaths, |_| Echo);
        // If the actor were going to stop, one event loop iteration would be enough.
        tokio::task::yield_now().await;
        let next = Unstarted::<Echo>::new("Echo", 8);
        let addr = next.addr();
        let other = next.start(&Arbiter::current(), &deaths, |_| Echo);
        assert_eq!(addr.send(Say(7)).await.unwrap(), 7);
        assert!(reports.try_recv().is_err());
        running.stop().await;
        other.stop().await;
    }

    #[test_macros::actix]
    async fn stopping_an_arbiter_reports_each_of_its_actors_as_dead() {
        let (deaths, mut reports) = DeathReporter::new();
        let arbiter = Arbiter::new();
        let start =
            || Unstarted::<Echo>::new("Echo", 8).start(&arbiter.handle(), &deaths, |_| Echo);
        let running = [start(), start()];
        arbiter.stop();
        for running in running {
            let death = reports.recv().await.unwrap();
            assert_eq!((death.actor, &*death.reason), ("Echo", "its arbiter was stopped"));
            running.stop().await;
        }
        let stopped = arbiter.handle();
        arbiter.join().unwrap();
        Unstarted::<Echo>::new("Late", 8).start(&stopped, &deaths, |_| Echo);
        assert_eq!(reports.recv().await.unwrap().actor, "Late");
    }

    #[test_macros::actix]
    async fn actor_panic_is_reported_but_a_requested_stop_is_not() {
        let (deaths, mut reports) = DeathReporter::new();
        let unstarted = Unstarted::<Echo>::new("Echo", 8);
        let addr = unstarted.addr();
        let running = unstarted.start(&Arbiter::current(), &deaths, |_| Echo);
        assert!(addr.send(Say(13)).await.is_err());
        let death = reports.recv().await.unwrap();
        assert_eq!(death.actor, "Echo");
        assert!(death.reason.contains("unlucky"), "{}", death.reason);
        running.stop().await;

        let unstarted = Unstarted::<Echo>::new("Echo", 8);
        let addr = unstarted.addr();
        let running = unstarted.start(&Arbiter::current(), &deaths, |_| Echo);
        running.stop().await;
        assert!(addr.send(Say(1)).await.is_err(), "it is gone");
        assert!(reports.try_recv().is_err());
    }
}
