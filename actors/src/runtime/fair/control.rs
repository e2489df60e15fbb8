//! Controls a fair actor without going through its mailbox, and collects its scheduling statistics.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use actix::prelude::*;
use tokio::sync::{mpsc, oneshot};

use super::budget::SliceOutcome;

/// A command that bypasses the actix mailbox.
#[derive(Debug)]
pub(super) enum ControlCommand {
    Stop,
    Ping(oneshot::Sender<()>),
}

/// A handle to an actor that runs in a [`FairContext`](super::FairContext).
///
/// The handle dereferences to the actor's address. It can also stop or ping the actor without
/// queueing behind the mailbox. Like an address, it keeps the actor alive.
pub struct FairHandle<A: Actor> {
    addr: Addr<A>,
    commands: mpsc::UnboundedSender<ControlCommand>,
    stats: Arc<SliceRecorder>,
}

/// The error returned by [`FairHandle::ping`] when the actor has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the actor has stopped")]
pub struct Gone;

/// The actor's side of a [`FairHandle`]. The default value is not connected to a handle.
#[derive(Debug, Default)]
pub(super) struct ControlEnd {
    /// `None` once all handles have been dropped.
    pub(super) commands: Option<mpsc::UnboundedReceiver<ControlCommand>>,
    pub(super) stats: Arc<SliceRecorder>,
}

impl<A: Actor> FairHandle<A> {
    /// Creates a handle to the actor at `addr`, and the actor's side of that handle.
    pub(super) fn new(addr: Addr<A>) -> (Self, ControlEnd) {
        let (commands, receiver) = mpsc::unbounded_channel();
        let control = ControlEnd { commands: Some(receiver), stats: Arc::default() };
        (Self { addr, commands, stats: control.stats.clone() }, control)
    }

    /// Returns the actor's address.
    pub fn addr(&self) -> &Addr<A> {
        &self.addr
    }

    /// Converts the handle into the actor's address.
    pub fn into_addr(self) -> Addr<A> {
        self.addr
    }

    /// Stops the actor in its next time slice, ahead of any queued messages.
    ///
    /// The queued messages are dropped, and their senders receive a mailbox error.
    pub fn stop(&self) {
        // Sending fails only if the actor has already stopped.
        let _ = self.commands.send(ControlCommand::Stop);
    }

    /// Checks that the actor is alive and that its thread is responsive.
    ///
    /// Completes in the actor's next time slice, ahead of any queued messages.
    ///
    /// # Errors
    ///
    /// Returns [`Gone`] if the actor has stopped.
    pub async fn ping(&self) -> Result<(), Gone> {
        let (answer, answered) = oneshot::channel();
        self.commands.send(ControlCommand::Ping(answer)).map_err(|_| Gone)?;
        answered.await.map_err(|_| Gone)
    }

    /// Returns the actor's scheduling statistics.
    pub fn turns(&self) -> TurnStats {
        self.stats.read()
    }
}

impl<A: Actor> Clone for FairHandle<A> {
    fn clone(&self) -> Self {
        let Self { addr, commands, stats } = self;
        Self { addr: addr.clone(), commands: commands.clone(), stats: stats.clone() }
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

/// Scheduling statistics of a fair actor since it started.
///
/// "Turn" here means a time slice: one uninterrupted run of the actor, limited by its
/// [`Budget`](super::Budget).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TurnStats {
    /// The number of time slices.
    pub turns: u64,
    /// The number of time slices that ended because the budget was spent.
    pub spent: u64,
    /// The number of messages handled.
    pub messages: u64,
    /// The largest number of messages handled in one time slice.
    pub messages_max: u64,
    /// The duration of the longest time slice.
    pub longest: Duration,
    /// How long the first message of the most recent time slice had waited in the mailbox. Accurate
    /// to a few milliseconds.
    pub queue_age: Duration,
    /// The largest `queue_age` seen so far.
    pub queue_age_max: Duration,
    /// The sum of `queue_age` over all time slices that took a message from the mailbox.
    pub queue_age_total: Duration,
    /// The number of time slices that took a message from the mailbox.
    pub mailbox_turns: u64,
}

/// Records the [`TurnStats`] of one actor. Only that actor writes to it.
#[derive(Debug, Default)]
pub struct SliceRecorder {
    turns: AtomicU64,
    spent: AtomicU64,
    messages: AtomicU64,
    messages_max: AtomicU64,
    longest_us: AtomicU64,
    age_us: AtomicU64,
    age_us_max: AtomicU64,
    age_us_total: AtomicU64,
    mailbox_turns: AtomicU64,
}

impl SliceRecorder {
    pub(super) fn record(&self, slice: SliceOutcome, age: Option<Duration>) {
        // There is only one writer, so a separate load and store cannot lose an update.
        let add = |cell: &AtomicU64, n: u64| {
            cell.store(cell.load(Ordering::Relaxed) + n, Ordering::Relaxed);
        };
        let raise = |cell: &AtomicU64, n: u64| {
            if n > cell.load(Ordering::Relaxed) {
                cell.store(n, Ordering::Relaxed);
            }
        };
        add(&self.turns, 1);
        add(&self.spent, u64::from(slice.is_spent));
        add(&self.messages, u64::from(slice.steps));
        raise(&self.messages_max, u64::from(slice.steps));
        raise(&self.longest_us, micros(slice.took));
        if let Some(age) = age {
            self.age_us.store(micros(age), Ordering::Relaxed);
            raise(&self.age_us_max, micros(age));
            add(&self.age_us_total, micros(age));
            add(&self.mailbox_turns, 1);
        }
    }

    /// Returns the current statistics.
    pub fn read(&self) -> TurnStats {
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
            queue_age_total: time(&self.age_us_total),
            mailbox_turns: number(&self.mailbox_turns),
        }
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}
