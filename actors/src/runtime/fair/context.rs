//! [`FairContext`], an actor context that yields when its budget is spent.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::pin::Pin;
use std::task::{Context as TaskContext, Poll};
use std::time::Duration;

use actix::dev::channel::AddressReceiver;
use actix::dev::{
    AsyncContextParts, ContextParts, Envelope, EnvelopeProxy, Mailbox, MessageResponse,
    OneshotSender, ToEnvelope,
};
use actix::prelude::*;
use meshwork_protocol::time::Instant;

use super::budget::{Budget, SliceOutcome, TimeSlice};
use super::timers::{IntervalTimer, OneShotTimer, later};
use crate::runtime::clock::Clock;

/// An actor context that limits how long the actor runs before it yields.
///
/// An actor with `type Context = FairContext<Self>` handles messages until the [`Budget`] of its
/// time slice is spent. It continues after the thread's other tasks, timers and sockets have been
/// served. Start such an actor with [`StartFair`](super::StartFair).
///
/// The context also differs from the standard actix context in these ways:
///
/// - [`run_interval`](AsyncContext::run_interval) skips missed ticks instead of firing them in a
///   burst. Timers are checked in every time slice, however many messages are queued.
/// - Futures spawned and notifications sent after the budget is spent start in the next time slice.
///   An actor that keeps notifying itself therefore cannot monopolize its thread.
/// - A [`FairHandle`](super::FairHandle) can stop or ping the actor without queueing behind its
///   mailbox.
///
/// # Examples
///
/// ```
/// # use meshwork_actors::runtime::fair::{FairContext, StartFair};
/// struct Counter;
///
/// impl actix::Actor for Counter {
///     type Context = FairContext<Self>;
/// }
///
/// actix::System::new().block_on(async {
///     let counter = Counter.start_fair();
///     assert!(counter.ping().await.is_ok());
///     counter.stop();
/// });
/// ```
pub struct FairContext<A: Actor<Context = Self>> {
    parts: ContextParts<A>,
    mailbox: Option<Mailbox<A>>,
    slice: TimeSlice,
    /// How long the first message of this time slice had waited.
    age: Cell<Option<Duration>>,
    /// The actor's own address, held from the end of a spent time slice until the next slice.
    /// Otherwise the actor would stop with messages still queued if all its other addresses were
    /// dropped.
    keep_alive: RefCell<Option<Addr<A>>>,
}

impl<A: Actor<Context = Self>> FairContext<A> {
    /// Creates a context that reads messages from `receiver` and limits each time slice to
    /// `budget`.
    pub fn with_receiver(receiver: AddressReceiver<A>, budget: Budget) -> Self {
        let mailbox = Mailbox::new(receiver);
        Self {
            parts: ContextParts::new(mailbox.sender_producer()),
            mailbox: Some(mailbox),
            slice: TimeSlice::new(budget),
            age: Cell::default(),
            keep_alive: RefCell::default(),
        }
    }

    /// Sets how many messages the mailbox holds before senders have to wait. Defaults to 16.
    pub fn set_mailbox_capacity(&mut self, messages: usize) {
        self.parts.set_mailbox_capacity(messages);
    }

    /// Returns `true` if the budget of the current time slice is spent.
    ///
    /// A long-running handler can check this and defer its remaining work to the next slice.
    pub fn is_spent(&self) -> bool {
        self.slice.is_spent()
    }

    pub(super) fn budget(&self) -> Budget {
        self.slice.budget()
    }

    pub(super) fn take_mailbox(&mut self) -> Option<Mailbox<A>> {
        self.mailbox.take()
    }

    pub(super) fn begin_slice(&self) {
        self.age.set(None);
        self.keep_alive.take();
        self.slice.begin();
    }

    /// Ends the time slice. Returns its outcome and how long its first message had waited.
    pub(super) fn end_slice(&self) -> (SliceOutcome, Option<Duration>) {
        (self.slice.end(), self.age.get())
    }
}

impl<A: Actor<Context = Self>> fmt::Debug for FairContext<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FairContext").field("turn", &self.slice).finish_non_exhaustive()
    }
}

impl<A: Actor<Context = Self>> ActorContext for FairContext<A> {
    fn stop(&mut self) {
        self.parts.stop();
    }

    fn terminate(&mut self) {
        self.parts.terminate();
    }

    fn state(&self) -> ActorState {
        self.parts.state()
    }
}

impl<A: Actor<Context = Self>> AsyncContext<A> for FairContext<A> {
    fn address(&self) -> Addr<A> {
        self.parts.address()
    }

    fn spawn<F>(&mut self, future: F) -> SpawnHandle
    where
        F: ActorFuture<A, Output = ()> + 'static,
    {
        if self.slice.is_spent() {
            let spawned_in = self.slice.number();
            self.parts.spawn(Postponed { spawned_in, future: Box::pin(future) })
        } else {
            self.parts.spawn(future)
        }
    }

    fn wait<F>(&mut self, future: F)
    where
        F: ActorFuture<A, Output = ()> + 'static,
    {
        self.parts.wait(future);
    }

    /// Also returns `true` once the budget is spent, which makes actix stop handling messages.
    fn waiting(&self) -> bool {
        if self.slice.is_spent() {
            self.keep_alive.borrow_mut().get_or_insert_with(|| self.parts.address());
            return true;
        }
        self.parts.waiting()
    }

    fn cancel_future(&mut self, handle: SpawnHandle) -> bool {
        self.parts.cancel_future(handle)
    }

    fn notify<M>(&mut self, message: M)
    where
        A: Handler<M>,
        M: Message + 'static,
    {
        self.spawn(SelfMessage(Some(message)));
    }

    fn notify_later<M>(&mut self, message: M, after: Duration) -> SpawnHandle
    where
        A: Handler<M>,
        M: Message + 'static,
    {
        self.run_later(after, |actor, ctx| {
            Handler::handle(actor, message, ctx).handle(ctx, None);
        })
    }

    fn run_later<F>(&mut self, after: Duration, call: F) -> SpawnHandle
    where
        F: FnOnce(&mut A, &mut A::Context) + 'static,
    {
        self.parts.spawn(OneShotTimer::new(after, Box::new(call)))
    }

    fn run_interval<F>(&mut self, period: Duration, call: F) -> SpawnHandle
    where
        F: FnMut(&mut A, &mut A::Context) + 'static,
    {
        self.run_interval_at(later(actix_rt::time::Instant::now(), period), period, call)
    }

    fn run_interval_at<F>(
        &mut self,
        first: actix_rt::time::Instant,
        period: Duration,
        call: F,
    ) -> SpawnHandle
    where
        F: FnMut(&mut A, &mut A::Context) + 'static,
    {
        self.parts.spawn(IntervalTimer::new(first, period, Box::new(call)))
    }
}

impl<A: Actor<Context = Self>> AsyncContextParts<A> for FairContext<A> {
    fn parts(&mut self) -> &mut ContextParts<A> {
        &mut self.parts
    }
}

/// A message from an actor to itself. It counts against the budget like any other message.
struct SelfMessage<M>(Option<M>);

/// The message is only moved, never pinned.
impl<M> Unpin for SelfMessage<M> {}

impl<A, M> ActorFuture<A> for SelfMessage<M>
where
    A: Actor<Context = FairContext<A>> + Handler<M>,
    M: Message + 'static,
{
    type Output = ();

    fn poll(
        mut self: Pin<&mut Self>,
        actor: &mut A,
        ctx: &mut FairContext<A>,
        _: &mut TaskContext<'_>,
    ) -> Poll<()> {
        ctx.slice.step();
        if let Some(message) = self.0.take() {
            Handler::handle(actor, message, ctx).handle(ctx, None);
        }
        Poll::Ready(())
    }
}

/// A future that was spawned after the budget was spent, and starts in the next time slice.
struct Postponed<A: Actor> {
    spawned_in: u64,
    future: Pin<Box<dyn ActorFuture<A, Output = ()>>>,
}

impl<A: Actor<Context = FairContext<A>>> ActorFuture<A> for Postponed<A> {
    type Output = ();

    fn poll(
        mut self: Pin<&mut Self>,
        actor: &mut A,
        ctx: &mut FairContext<A>,
        cx: &mut TaskContext<'_>,
    ) -> Poll<()> {
        if self.spawned_in == ctx.slice.number() && ctx.slice.is_spent() {
            // No waker is needed, because a spent slice always schedules the next one.
            return Poll::Pending;
        }
        self.future.as_mut().poll(actor, ctx, cx)
    }
}

/// A message on its way to a fair actor.
struct FairEnvelope<M: Message> {
    message: Option<M>,
    caller: Option<OneshotSender<M::Result>>,
    /// When the message was sent, on the coarse clock, which is three times cheaper to read.
    sent: Instant,
}

impl<A, M> ToEnvelope<A, M> for FairContext<A>
where
    A: Actor<Context = Self> + Handler<M>,
    M: Message + Send + 'static,
    M::Result: Send,
{
    fn pack(message: M, caller: Option<OneshotSender<M::Result>>) -> Envelope<A> {
        let sent = Clock.coarse();
        Envelope::with_proxy(Box::new(FairEnvelope { message: Some(message), caller, sent }))
    }
}

impl<A, M> EnvelopeProxy<A> for FairEnvelope<M>
where
    A: Actor<Context = FairContext<A>> + Handler<M>,
    M: Message + Send + 'static,
    M::Result: Send,
{
    fn handle(&mut self, actor: &mut A, ctx: &mut FairContext<A>) {
        if ctx.age.get().is_none() {
            ctx.age.set(Some(Clock.coarse().saturating_since(self.sent)));
        }
        ctx.slice.step();
        let caller = self.caller.take();
        if caller.as_ref().is_some_and(OneshotSender::is_closed) {
            // The caller has given up.
            return;
        }
        if let Some(message) = self.message.take() {
            Handler::handle(actor, message, ctx).handle(ctx, caller);
        }
    }
}

/// [`give_way`] yields once in this many calls.
const CALLS_PER_YIELD: u32 = 32;

/// Makes an actor with the standard actix context yield periodically.
///
/// Call this at the start of the actor's busiest handlers. Every 32nd call on a thread suspends the
/// actor until the runtime has served other tasks. The actor's own timers and spawned futures are
/// suspended too, so prefer [`FairContext`] if you can change the context type.
#[doc(alias = "yield_now")]
pub fn give_way<A: Actor<Context = Context<A>>>(ctx: &mut Context<A>) {
    thread_local! {
        static CALLS: Cell<u32> = const { Cell::new(0) };
    }
    let calls = CALLS.get() + 1;
    CALLS.set(calls % CALLS_PER_YIELD);
    if calls == CALLS_PER_YIELD {
        ctx.wait(fut::wrap_future(tokio::task::yield_now()));
    }
}
