//! The host's bookkeeping for one actor.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use crate::durable::bounds::TURN_MESSAGES_MAX;
use crate::durable::turn::TurnOutcome;
use crate::durable::turn_slots::TurnLane;
use crate::id::{JobId, NodeId};
use crate::job::{Claim, ClaimedJob, Due, JobSpec};
use crate::store::actors::state::{State, StateKey};
use crate::time::Instant;

/// The `Due` value that marks a stored call as a possible cause of a crash. It causes no delay, and
/// every store preserves it. A marked message is always the first of its turn, because a crash
/// counts only against the first message.
pub(super) const MUST_LEAD: Due = Due::After { ms: 0 };

/// A message that is not stored, and whose caller waits.
#[derive(Debug)]
pub(super) struct ActorCall {
    /// The caller's node (`None` for this node), and the call's number on that node.
    pub(super) caller: (Option<NodeId>, u64),
    pub(super) key: StateKey,
    pub(super) job: Arc<JobSpec>,
    /// The call's sequence number, which is assigned when it enters a mailbox.
    pub(super) number: u64,
    /// When the call entered the mailbox or was forwarded.
    pub(super) since: Instant,
    pub(super) hops: u8,
    pub(super) novelty: Novelty,
}

/// Whether a call repeats an earlier call with the same id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Novelty {
    /// The call is not known to the store, so it may run before it is stored.
    New,
    /// The call's id has to be looked up, so that a finished message is not handled again.
    Unchecked,
    /// The call may have run already. It is stored first, so that any crash that it causes is
    /// counted.
    Repeat,
}

/// The data about an actor that the host caches between turns. It may be stale, so commits validate
/// it.
#[derive(Debug, Default)]
pub(super) struct CachedActor {
    pub(super) state: State,
    pub(super) timers: Vec<JobId>,
    /// Whether the store had nothing for the actor to do. If so, a call can run without a read.
    pub(super) is_clear: bool,
    /// How many of the next messages must each run in a turn of their own, because one of them
    /// might fail a shared turn or crash the node.
    pub(super) alone: usize,
    /// The last stored message that was handed to a peer because this node's code does not match
    /// the actor's state.
    pub(super) passed: Option<JobId>,
    /// The arrival times of calls that were later stored, oldest first. The store knows only their
    /// insertion times.
    pub(super) arrivals: Vec<(JobId, Instant)>,
}

impl CachedActor {
    /// Returns the ages of the stored calls that can be in the next turn.
    pub(super) fn ages_ms(&self, now: Instant) -> Vec<(JobId, u64)> {
        let arrivals = self.arrivals.iter().take(TURN_MESSAGES_MAX);
        arrivals.map(|(job, since)| (*job, elapsed_ms(*since, now))).collect()
    }

    /// Forgets the arrival times of a message that has run and of all earlier messages.
    pub(super) fn forget_arrivals(&mut self, job: JobId) {
        if let Some(at) = self.arrivals.iter().position(|it| it.0 == job) {
            self.arrivals = self.arrivals.split_off(at + 1);
        }
    }

    /// Returns the size that counts towards the limit of the cache.
    pub(super) fn bytes(&self) -> usize {
        self.state.record.as_deref().map_or(0, str::len) + size_of_val(self.arrivals.as_slice())
    }
}

/// Returns a lower bound of the milliseconds that passed on the store's clock between two instants.
/// That clock might run slower than this node's.
pub(super) fn elapsed_ms(since: Instant, now: Instant) -> u64 {
    let elapsed = now.saturating_since(since);
    (elapsed - elapsed / 500).as_millis() as u64
}

/// Whether the actor should read the store for new work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ReadNeed {
    #[default]
    No,
    /// The store may have a message. A busy host skips the read, and lets a claim find the message.
    Hinted,
    /// A read is required: this node has claimed a timer, or must learn the outcome of a request.
    Required,
}

/// The messages that can join a turn after its first message, according to the last read of the
/// store.
#[derive(Debug)]
pub(super) struct TurnView {
    pub(super) followers: Vec<Arc<JobSpec>>,
    /// Calls with a lower number than this were already waiting before the read, so they can run
    /// right after `followers`.
    pub(super) calls_below: u64,
}

/// The messages of a turn, in order: the claimed stored message (the *leader*) if there is one,
/// further stored messages (its *followers*), and then calls.
#[derive(Clone, Debug, Default)]
pub(super) struct TurnBatch {
    pub(super) messages: Vec<Arc<ClaimedJob>>,
    /// How many of the messages are stored.
    pub(super) stored: usize,
    /// The number of the first call. If the mailbox no longer begins with that call, the turn's
    /// calls have been stored.
    pub(super) first_call: Option<u64>,
}

/// The outcome of a turn whose calls must be stored first. It is reused if the next turn starts
/// with the same messages and the same state.
#[derive(Debug)]
pub(super) struct DeferredOutcome {
    pub(super) basis: (i64, Vec<JobId>),
    pub(super) messages: Vec<JobId>,
    pub(super) ran: TurnOutcome,
}

/// The phase of a busy actor.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum ActorPhase {
    /// Ready to advance.
    #[default]
    Ready,
    /// Waiting until the node's limits allow another turn to start.
    Queued(TurnLane),
    /// Waiting for a read of the store. Calls with a lower number than this one arrived before the
    /// read was requested.
    Opening(u64),
    /// Waiting for the store to look up the ids of unchecked calls.
    LookingUp,
    /// Waiting for a write to the store.
    Writing,
    /// The first message is a crash suspect, and waits for earlier suspects to run.
    Suspect,
    /// Running as the task with this number.
    Running(u64),
    /// Waiting for peers to answer whether they can read the actor's state.
    Asking,
    /// Backing off after repeated failures, until the host next checks its deadlines.
    BackingOff,
}

/// The actor's first stored message, which this node has claimed.
#[derive(Debug)]
pub(super) struct TurnLeader {
    pub(super) job: Arc<ClaimedJob>,
    pub(super) is_started: bool,
    /// Whether the attempt's start has been reported.
    pub(super) has_begun: bool,
}

impl From<ClaimedJob> for TurnLeader {
    fn from(job: ClaimedJob) -> Self {
        Self { is_started: job.started_in.is_some(), job: job.into(), has_begun: false }
    }
}

/// An actor that has something to do.
#[derive(Debug)]
pub(super) struct Actor {
    pub(super) key: StateKey,
    /// The name of the actor's type, or empty if this node has no such type.
    pub(super) kind: Arc<str>,
    pub(super) known: CachedActor,
    pub(super) phase: ActorPhase,
    /// When the actor's latest read or commit was queued for the store.
    pub(super) requested_at: Instant,
    pub(super) turn_slot: Option<TurnLane>,
    pub(super) mailbox: VecDeque<ActorCall>,
    /// Whether calls from the mailbox are being stored. No turn begins meanwhile.
    pub(super) is_storing: bool,
    /// The earliest arrival time among the calls stored since the last read was requested.
    pub(super) unreported: Option<Instant>,
    pub(super) read_need: ReadNeed,
    pub(super) leader: Option<TurnLeader>,
    /// A claimed message that arrived during a turn. The next read of the store shows whether the
    /// claim is still valid.
    pub(super) arrived: Option<ClaimedJob>,
    pub(super) cancelled: Option<Claim>,
    pub(super) view: Option<TurnView>,
    pub(super) batch: TurnBatch,
    pub(super) deferred: Option<DeferredOutcome>,
    pub(super) conflicts: u8,
    /// How long the first message of the latest turn had waited in the store, or zero if that turn
    /// had no stored message.
    pub(super) waited: Duration,
}

impl Actor {
    pub(super) fn new(key: StateKey, kind: Arc<str>, known: CachedActor) -> Self {
        Self {
            key,
            kind,
            known,
            phase: ActorPhase::Ready,
            requested_at: Instant::ZERO,
            turn_slot: None,
            mailbox: VecDeque::new(),
            is_storing: false,
            unreported: None,
            read_need: ReadNeed::No,
            leader: None,
            arrived: None,
            cancelled: None,
            view: None,
            batch: TurnBatch::default(),
            deferred: None,
            conflicts: 0,
            waited: Duration::ZERO,
        }
    }

    pub(super) fn request_read(&mut self, read_need: ReadNeed) {
        (self.read_need, self.known.is_clear) = (self.read_need.max(read_need), false);
    }

    /// Returns the next message, if the host knows of one.
    pub(super) fn first(&self) -> Option<&Arc<JobSpec>> {
        self.leader.as_ref().map(|it| &it.job.spec).or(self.mailbox.front().map(|call| &call.job))
    }

    pub(super) fn claims(&self) -> impl Iterator<Item = Claim> {
        self.leader.iter().map(|it| &*it.job).chain(&self.arrived).map(ClaimedJob::claim)
    }

    /// Returns `true` if the claimed message in `leader` has been cancelled.
    pub(super) fn is_cancelled(&self) -> bool {
        self.leader.as_ref().is_some_and(|leader| Some(leader.job.claim()) == self.cancelled)
    }

    /// Returns `true` if the calls of the turn are still in the mailbox.
    pub(super) fn has_calls_of_turn(&self) -> bool {
        self.mailbox.front().is_some_and(|call| Some(call.number) == self.batch.first_call)
    }
}
