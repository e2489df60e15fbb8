//! What is known of a fair actor, and said to it past its mailbox.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use actix::prelude::*;
use tokio::sync::{mpsc, oneshot};

use super::budget::Ended;

/// What an actor is told past its mailbox.
#[derive(Debug)]
pub(super) enum Order {
    Stop,
    Ping(oneshot::Sender<()>),
}

/// A fair actor, as others have it: its address, and a lane beside the mailbox.
///
/// Holding one keeps the actor alive, as an address does.
pub struct FairHandle<A: Actor> {
    addr: Addr<A>,
    orders: mpsc::UnboundedSender<Order>,
    stats: Arc<Recorder>,
}

/// The actor has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the actor has stopped")]
pub struct Gone;

/// The actor's end of a handle; by default nobody has the other.
#[derive(Debug, Default)]
pub(super) struct Lane {
    /// `None` once nobody can give any more.
    pub(super) orders: Option<mpsc::UnboundedReceiver<Order>>,
    pub(super) stats: Arc<Recorder>,
}

impl<A: Actor> FairHandle<A> {
    /// A handle on the actor at `addr`, and the lane that it is to have.
    pub(super) fn new(addr: Addr<A>) -> (Self, Lane) {
        let (orders, receiver) = mpsc::unbounded_channel();
        let lane = Lane { orders: Some(receiver), stats: Arc::default() };
        (Self { addr, orders, stats: lane.stats.clone() }, lane)
    }

    /// Its address.
    pub fn addr(&self) -> &Addr<A> {
        &self.addr
    }

    /// Its address alone.
    pub fn into_addr(self) -> Addr<A> {
        self.addr
    }

    /// Stops it at its next turn, however many messages wait. They are dropped, and their callers told.
    pub fn stop(&self) {
        // One that has ended is stopped.
        let _ = self.orders.send(Order::Stop);
    }

    /// Returns at its next turn, however many messages wait: it lives, and its thread turns.
    ///
    /// # Errors
    /// [`Gone`].
    pub async fn ping(&self) -> Result<(), Gone> {
        let (answer, answered) = oneshot::channel();
        self.orders.send(Order::Ping(answer)).map_err(|_| Gone)?;
        answered.await.map_err(|_| Gone)
    }

    /// What its turns were like so far.
    pub fn turns(&self) -> TurnStats {
        self.stats.read()
    }
}

impl<A: Actor> Clone for FairHandle<A> {
    fn clone(&self) -> Self {
        let Self { addr, orders, stats } = self;
        Self { addr: addr.clone(), orders: orders.clone(), stats: stats.clone() }
    }
}

impl<A: Actor> Deref for FairHandle<A> {
    type Target = Addr<A>;

    fn deref(&self) -> &Addr<A> {
        &self.addr
    }
}

impl<A: Actor> fmt::Debug for FairHandle<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FairHandle").field("turns", &self.turns()).finish_non_exhaustive()
    }
}

/// What the turns of an actor were like, since it started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TurnStats {
    /// Turns.
    pub turns: u64,
    /// Of these, turns that ended with their budget, and left the rest for the next one.
    pub spent: u64,
    /// Messages.
    pub messages: u64,
    /// The most messages of one turn.
    pub messages_max: u64,
    /// The longest turn.
    pub longest: Duration,
    /// How long the first message of the last turn had waited, to some milliseconds.
    pub queue_age: Duration,
    /// The longest that any such had.
    pub queue_age_max: Duration,
}

/// Where an actor writes them, and no one else.
#[derive(Debug, Default)]
pub(super) struct Recorder {
    turns: AtomicU64,
    spent: AtomicU64,
    messages: AtomicU64,
    messages_max: AtomicU64,
    longest_us: AtomicU64,
    age_us: AtomicU64,
    age_us_max: AtomicU64,
}

impl Recorder {
    pub(super) fn record(&self, turn: Ended, age: Option<Duration>) {
        // One writer: what it reads is what it wrote.
        let add = |cell: &AtomicU64, n: u64| {
            cell.store(cell.load(Ordering::Relaxed) + n, Ordering::Relaxed);
        };
        let raise = |cell: &AtomicU64, n: u64| {
            if n > cell.load(Ordering::Relaxed) {
                cell.store(n, Ordering::Relaxed);
            }
        };
        add(&self.turns, 1);
        add(&self.spent, u64::from(turn.is_spent));
        add(&self.messages, u64::from(turn.steps));
        raise(&self.messages_max, u64::from(turn.steps));
        raise(&self.longest_us, micros(turn.took));
        if let Some(age) = age {
            self.age_us.store(micros(age), Ordering::Relaxed);
            raise(&self.age_us_max, micros(age));
        }
    }

    fn read(&self) -> TurnStats {
        let number = |cell: &AtomicU64| cell.load(Ordering::Relaxed);
        let time = |cell: &AtomicU64| Duration::from_micros(number(cell));
        TurnStats {
            turns: number(&self.turns),
            spent: number(&self.spent),
            messages: number(&self.messages),
            messages_max: number(&self.messages_max),
            longest: time(&self.longest_us),
            queue_age: time(&self.age_us),
            queue_age_max: time(&self.age_us_max),
        }
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}
