//! Delivers event streams to subscribers without ever blocking the publisher.
//!
//! A subscriber first receives a snapshot, then every event in order. Nothing is buffered here: the
//! subscriber's own mailbox or channel is the buffer. When that is full, events are dropped and
//! counted. Once there is room again, the subscriber receives the count, followed by a fresh
//! snapshot.
//!
//! Messages that a node's own actors must never miss do not use this module. They are sent with
//! `do_send`, which ignores the mailbox capacity.

use std::time::Duration;

use crate::runtime::fair::FairContext;
use actix::prelude::*;
use serde::Serialize;
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;

/// How often delivery to lagging subscribers is retried. Each retry builds at most one snapshot.
const RETRY: Duration = Duration::from_millis(20);

/// An item in an event stream: a snapshot of type `S`, an event of type `E`, or a count of missed
/// events.
///
/// A stream starts with a snapshot, followed by events in order. A slow subscriber never blocks the
/// node. It misses events instead, and then receives `Missed` and a fresh snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Delivery<E, S> {
    /// The current state, including all events so far. Sent first, and again after events were
    /// missed.
    Snapshot(S),
    /// The next event in the stream.
    Event(E),
    /// The number of events that were dropped because the subscriber's mailbox or channel was full.
    ///
    /// A new snapshot follows, which includes the effects of the dropped events. If further events
    /// are dropped before that snapshot can be delivered, the subscriber receives another `Missed`
    /// first.
    #[doc(alias = "Lagged")]
    Missed(u64),
}

impl<E, S> Delivery<E, S> {
    /// Returns the event, or `None` if this is a snapshot or a count of missed events.
    pub fn event(self) -> Option<E> {
        match self {
            Self::Event(event) => Some(event),
            Self::Snapshot(_) | Self::Missed(_) => None,
        }
    }
}

impl<E: 'static, S: 'static> Message for Delivery<E, S> {
    type Result = ();
}

/// The destination of a subscription.
pub enum Sink<E, S>
where
    E: Send + 'static,
    S: Send + 'static,
{
    /// An actor's mailbox, whose capacity limits the number of pending deliveries.
    Actor(Recipient<Delivery<E, S>>),
    /// A bounded channel.
    Channel(mpsc::Sender<Delivery<E, S>>),
}

/// A message that subscribes to a stream of events of type `E`, with snapshots of type `S`.
///
/// The subscriber receives each item as a [`Delivery`]. The subscription ends when the subscribing
/// actor stops or the channel's receiver is dropped.
///
/// # Examples
///
/// ```
/// # use meshwork_actors::membership::messages::SubscribeMembership;
/// # async fn example(membership: actix::Recipient<SubscribeMembership>) {
/// let (subscribe, mut deliveries) = SubscribeMembership::channel(64);
/// membership.do_send(subscribe);
/// while let Some(delivery) = deliveries.recv().await {
///     if let Some(event) = delivery.event() {
///         println!("{}: {:?}", event.member.id, event.change);
///     }
/// }
/// # }
/// ```
#[derive(Message)]
#[rtype(result = "()")]
pub struct Subscribe<E, S>(pub Sink<E, S>)
where
    E: Send + 'static,
    S: Send + 'static;

impl<E, S> Subscribe<E, S>
where
    E: Send + 'static,
    S: Send + 'static,
{
    /// Creates a subscription that delivers to an actor.
    ///
    /// The actor misses events while its mailbox is full.
    pub fn new(recipient: Recipient<Delivery<E, S>>) -> Self {
        Self(Sink::Actor(recipient))
    }

    /// Creates a subscription that delivers to a channel, and returns it with the channel's
    /// receiver.
    ///
    /// The channel buffers up to `capacity` deliveries. A capacity of 0 is treated as 1.
    pub fn channel(capacity: usize) -> (Self, mpsc::Receiver<Delivery<E, S>>) {
        let (sender, receiver) = mpsc::channel(capacity.max(1));
        (Self(Sink::Channel(sender)), receiver)
    }
}

/// The result of trying to send a delivery to a sink.
enum Offered {
    Taken,
    Full,
    Gone,
}

impl<E: Send, S: Send> Sink<E, S> {
    fn offer(&self, delivery: Delivery<E, S>) -> Offered {
        match self {
            Self::Actor(recipient) => match recipient.try_send(delivery) {
                Ok(()) => Offered::Taken,
                Err(SendError::Full(_)) => Offered::Full,
                Err(SendError::Closed(_)) => Offered::Gone,
            },
            Self::Channel(sender) => match sender.try_send(delivery) {
                Ok(()) => Offered::Taken,
                Err(TrySendError::Full(_)) => Offered::Full,
                Err(TrySendError::Closed(_)) => Offered::Gone,
            },
        }
    }

    fn is_gone(&self) -> bool {
        match self {
            Self::Actor(recipient) => !recipient.connected(),
            Self::Channel(sender) => sender.is_closed(),
        }
    }
}

/// Whether a subscriber is up to date.
#[derive(Clone, Copy)]
enum SyncStatus {
    /// The subscriber awaits its first snapshot. Earlier events will be included in that snapshot,
    /// so they do not count as missed.
    New,
    /// The subscriber has received every event.
    UpToDate,
    /// The subscriber needs a new snapshot. `missed` counts the dropped events that have not been
    /// reported yet.
    Behind { missed: u64 },
}

struct SubscriberEntry<E: Send + 'static, S: Send + 'static> {
    sink: Sink<E, S>,
    progress: SyncStatus,
}

impl<E: Send, S: Send> SubscriberEntry<E, S> {
    /// Delivers an event, or counts it as missed. Returns `false` if the sink is closed.
    fn publish(&mut self, event: impl FnOnce() -> E) -> bool {
        match &mut self.progress {
            SyncStatus::New => true,
            SyncStatus::Behind { missed } => {
                *missed += 1;
                true
            }
            SyncStatus::UpToDate => match self.sink.offer(Delivery::Event(event())) {
                Offered::Taken => true,
                Offered::Full => {
                    self.progress = SyncStatus::Behind { missed: 1 };
                    true
                }
                Offered::Gone => false,
            },
        }
    }

    /// Brings the subscriber up to date if its sink has room. Returns `false` if the sink is
    /// closed.
    fn catch_up(&mut self, snapshot: impl FnOnce() -> S) -> bool {
        match self.progress {
            SyncStatus::UpToDate => return !self.sink.is_gone(),
            SyncStatus::New | SyncStatus::Behind { missed: 0 } => {}
            SyncStatus::Behind { missed } => match self.sink.offer(Delivery::Missed(missed)) {
                Offered::Taken => self.progress = SyncStatus::Behind { missed: 0 },
                Offered::Full => return true,
                Offered::Gone => return false,
            },
        }
        match self.sink.offer(Delivery::Snapshot(snapshot())) {
            Offered::Taken => {
                self.progress = SyncStatus::UpToDate;
                true
            }
            Offered::Full => true,
            Offered::Gone => false,
        }
    }
}

/// All subscribers of one stream.
pub struct Subscribers<E: Send + 'static, S: Send + 'static> {
    rows: Vec<SubscriberEntry<E, S>>,
    retry_is_set: bool,
}

impl<E: Send, S: Send> Default for Subscribers<E, S> {
    fn default() -> Self {
        Self { rows: Vec::new(), retry_is_set: false }
    }
}

impl<E, S> Subscribers<E, S>
where
    E: Clone + Send + 'static,
    S: Clone + Send + 'static,
{
    /// Adds a subscriber. Its first delivery is the snapshot of the next [`Subscribers::catch_up`].
    pub fn add(&mut self, sink: Sink<E, S>) {
        self.rows.push(SubscriberEntry { sink, progress: SyncStatus::New });
    }

    /// Delivers an event to the subscribers that are up to date, and removes closed ones.
    pub fn publish(&mut self, event: &E) {
        self.rows.retain_mut(|row| row.publish(|| event.clone()));
    }

    /// Sends the missed count and a snapshot to each lagging subscriber that has room, and removes
    /// closed subscribers.
    ///
    /// `snapshot` is called at most once, and must reflect exactly the events published so far.
    pub fn catch_up(&mut self, snapshot: impl Fn() -> S) {
        let mut made = None;
        self.rows.retain_mut(|row| row.catch_up(|| made.get_or_insert_with(&snapshot).clone()));
    }

    /// Returns `true` if any subscriber is waiting for a snapshot.
    pub fn any_behind(&self) -> bool {
        self.rows.iter().any(|row| !matches!(row.progress, SyncStatus::UpToDate))
    }

    /// Returns the number of subscribers.
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Returns `true` if there are no subscribers.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }
}

/// An actor that has subscribers.
pub trait Publisher: Actor<Context = FairContext<Self>> {
    /// The type of the published events.
    type Event: Clone + Send + 'static;
    /// The state that results from all events so far.
    type Snapshot: Clone + Send + 'static;

    /// Returns the actor's subscribers.
    fn subscribers(&mut self) -> &mut Subscribers<Self::Event, Self::Snapshot>;

    /// Returns the current state. Called only between messages, after all events of the previous
    /// message have been published.
    fn snapshot(&self) -> Self::Snapshot;

    /// Adds a subscriber: the snapshot is its first delivery.
    fn subscribe(
        &mut self,
        Subscribe(sink): Subscribe<Self::Event, Self::Snapshot>,
        ctx: &mut FairContext<Self>,
    ) {
        self.subscribers().add(sink);
        self.catch_up(ctx);
    }

    /// Publishes an event.
    fn emit(&mut self, event: &Self::Event, ctx: &mut FairContext<Self>) {
        self.subscribers().publish(event);
        self.retry_later(ctx);
    }

    /// Brings lagging subscribers up to date, and schedules a retry if any still lag.
    fn catch_up(&mut self, ctx: &mut FairContext<Self>) {
        let mut subscribers = std::mem::take(self.subscribers());
        subscribers.catch_up(|| self.snapshot());
        *self.subscribers() = subscribers;
        self.retry_later(ctx);
    }

    /// Schedules [`Publisher::catch_up`] if any subscriber lags.
    fn retry_later(&mut self, ctx: &mut FairContext<Self>) {
        let subscribers = self.subscribers();
        if subscribers.any_behind() && !subscribers.retry_is_set {
            subscribers.retry_is_set = true;
            ctx.run_later(RETRY, |actor, ctx| {
                actor.subscribers().retry_is_set = false;
                actor.catch_up(ctx);
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::fair::StartFair;

    /// Events are numbered from 1. A snapshot is the number of the latest event.
    type Got = Delivery<u32, u32>;
    use Delivery::{Event, Missed, Snapshot};

    fn subscriber(subscribers: &mut Subscribers<u32, u32>, capacity: usize) -> mpsc::Receiver<Got> {
        let (Subscribe(sink), receiver) = Subscribe::channel(capacity);
        subscribers.add(sink);
        receiver
    }

    fn got(receiver: &mut mpsc::Receiver<Got>) -> Vec<Got> {
        std::iter::from_fn(|| receiver.try_recv().ok()).collect()
    }

    #[test]
    fn a_snapshot_comes_first_and_then_every_event_in_order() {
        let mut subscribers = Subscribers::default();
        let mut early = subscriber(&mut subscribers, 8);
        subscribers.catch_up(|| 0);
        subscribers.publish(&1);
        let mut late = subscriber(&mut subscribers, 8);
        subscribers.catch_up(|| 1);
        subscribers.publish(&2);
        assert_eq!(got(&mut early), [Snapshot(0), Event(1), Event(2)]);
        assert_eq!(got(&mut late), [Snapshot(1), Event(2)]);
        assert!(!subscribers.any_behind());
    }

    #[test]
    fn subscriber_skips_events_published_before_its_first_snapshot() {
        let mut subscribers = Subscribers::default();
        let mut receiver = subscriber(&mut subscribers, 8);
        subscribers.publish(&1);
        assert!(subscribers.any_behind());
        subscribers.catch_up(|| 1);
        subscribers.publish(&2);
        assert_eq!(got(&mut receiver), [Snapshot(1), Event(2)]);
    }

    #[test]
    fn lagging_subscriber_gets_missed_count_then_fresh_snapshot() {
        let mut subscribers = Subscribers::default();
        let mut slow = subscriber(&mut subscribers, 2);
        subscribers.catch_up(|| 0);
        for event in 1..=5 {
            subscribers.publish(&event);
        }
        assert!(subscribers.any_behind());
        assert_eq!(got(&mut slow), [Snapshot(0), Event(1)]);
        // The channel has room again, but no event is delivered before the missed count.
        subscribers.publish(&6);
        assert_eq!(got(&mut slow), []);
        subscribers.catch_up(|| 6);
        subscribers.publish(&7);
        assert_eq!(got(&mut slow), [Missed(5), Snapshot(6)]);
        subscribers.catch_up(|| 7);
        assert_eq!(got(&mut slow), [Missed(1), Snapshot(7)]);
        assert!(!subscribers.any_behind());
    }

    #[test]
    fn channel_of_capacity_one_reports_each_missed_event_once() {
        let mut subscribers = Subscribers::default();
        let mut tiny = subscriber(&mut subscribers, 1);
        subscribers.catch_up(|| 0);
        subscribers.publish(&1);
        subscribers.catch_up(|| 1);
        assert_eq!(got(&mut tiny), [Snapshot(0)]);
        subscribers.catch_up(|| 1);
        assert_eq!(got(&mut tiny), [Missed(1)]);
        subscribers.publish(&2);
        subscribers.catch_up(|| 2);
        assert_eq!(got(&mut tiny), [Missed(1)]);
        subscribers.catch_up(|| 2);
        assert_eq!(got(&mut tiny), [Snapshot(2)]);
        subscribers.publish(&3);
        assert_eq!(got(&mut tiny), [Event(3)]);
    }

    #[test]
    fn slow_subscribers_do_not_affect_others_and_share_one_snapshot() {
        let mut subscribers = Subscribers::default();
        let mut slow = [subscriber(&mut subscribers, 1), subscriber(&mut subscribers, 1)];
        let mut quick = subscriber(&mut subscribers, 8);
        let made = std::cell::Cell::new(0);
        let snapshot = |n| {
            made.set(made.get() + 1);
            n
        };
        subscribers.catch_up(|| snapshot(0));
        for event in 1..=3 {
            subscribers.publish(&event);
        }
        assert_eq!(got(&mut quick), [Snapshot(0), Event(1), Event(2), Event(3)]);
        assert_eq!(made.get(), 1);
        subscribers.catch_up(|| snapshot(3));
        assert_eq!(made.get(), 1, "nobody has room for another");
        for slow in &mut slow {
            assert_eq!(got(slow), [Snapshot(0)]);
        }
    }

    #[test]
    fn closed_subscriber_is_removed() {
        let mut subscribers = Subscribers::default();
        drop(subscriber(&mut subscribers, 2));
        subscribers.catch_up(|| 0);
        assert!(subscribers.is_empty());
        let receiver = subscriber(&mut subscribers, 2);
        subscribers.catch_up(|| 0);
        assert_eq!(subscribers.len(), 1);
        drop(receiver);
        subscribers.publish(&1);
        assert!(subscribers.is_empty());
    }

    /// Publishes the numbers that it is sent.
    #[derive(Default)]
    struct Counter {
        last: u32,
        subscribers: Subscribers<u32, u32>,
    }

    impl Actor for Counter {
        type Context = FairContext<Self>;
    }

    impl Publisher for Counter {
        type Event = u32;
        type Snapshot = u32;

        fn subscribers(&mut self) -> &mut Subscribers<u32, u32> {
            &mut self.subscribers
        }

        fn snapshot(&self) -> u32 {
            self.last
        }
    }

    #[derive(Message)]
    #[rtype(result = "()")]
    struct UpTo(u32);

    impl Handler<UpTo> for Counter {
        type Result = ();

        fn handle(&mut self, UpTo(n): UpTo, ctx: &mut FairContext<Self>) {
            let first = self.last + 1;
            // As in a state machine, the state changes before the events are emitted.
            self.last = n;
            for event in first..=n {
                self.emit(&event, ctx);
            }
        }
    }

    impl Handler<Subscribe<u32, u32>> for Counter {
        type Result = ();

        fn handle(&mut self, subscribe: Subscribe<u32, u32>, ctx: &mut FairContext<Self>) {
            self.subscribe(subscribe, ctx);
        }
    }

    /// A subscriber that blocks after each delivery until `go` is set.
    struct Slow {
        seen: mpsc::UnboundedSender<Got>,
        go: tokio::sync::watch::Receiver<bool>,
    }

    impl Actor for Slow {
        type Context = FairContext<Self>;

        fn started(&mut self, ctx: &mut Self::Context) {
            ctx.set_mailbox_capacity(1);
        }
    }

    impl Handler<Got> for Slow {
        type Result = ();

        fn handle(&mut self, delivery: Got, ctx: &mut Self::Context) {
            self.seen.send(delivery).unwrap();
            let mut go = self.go.clone();
            let wait = async move {
                go.wait_for(|go| *go).await.unwrap();
            };
            ctx.wait(wait.into_actor(self).map(|(), _, _| ()));
        }
    }

    #[test_macros::actix]
    async fn every_event_is_either_delivered_to_a_slow_actor_or_reported_as_missed() {
        let counter = Counter::default().start_fair();
        let (seen, mut deliveries) = mpsc::unbounded_channel();
        let (resume, go) = tokio::sync::watch::channel(false);
        let slow = Slow { seen, go }.start_fair().into_addr();
        counter.send(Subscribe::new(slow.recipient())).await.unwrap();
        assert_eq!(deliveries.recv().await, Some(Snapshot(0)));
        counter.send(UpTo(100)).await.unwrap();
        resume.send(true).unwrap();
        let (mut accounted, mut missed) = (0, 0);
        loop {
            match deliveries.recv().await.unwrap() {
                Event(n) => {
                    assert_eq!((n, missed), (accounted + 1, 0), "in order, and none after a gap");
                    accounted = n;
                }
                Missed(n) => missed += n,
                Snapshot(n) => {
                    assert_eq!(u64::from(n - accounted), missed);
                    accounted = n;
                    missed = 0;
                }
            }
            if accounted == 100 {
                break;
            }
        }
        counter.send(UpTo(101)).await.unwrap();
        assert_eq!(deliveries.recv().await, Some(Event(101)));
    }
}
