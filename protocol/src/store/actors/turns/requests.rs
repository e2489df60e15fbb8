//! The requests with which a node hosts durable actors.
//!
//! An actor consists of a [`State`], the unfinished jobs of its serial key (its *stored messages*)
//! and its *timers*. The stored message that runs next is the *front* of the key. A turn handles
//! the front as its *leader*, and the messages behind it as its *followers*.
//!
//! A timer is an unfinished job that has [`TimerOrigin::Timer`], the actor's tenant, and the actor's
//! address as its routing key. It has no serial key, so it blocks no message until it *fires*: one
//! commit then replaces it by a message at the front of the actor's serial key. A claim never
//! starts a timer.
//!
//! Timers and stored messages are ordered by due time, then by insertion. A timer that an operator
//! runs or retries is due from that moment, unless it was due earlier.
//!
//! No timer overtakes a [hold](crate::store::flows::compensation) on the actor's serial key. A
//! timer also cannot overtake a front message that has [`TimerOrigin::Fired`], has an error from an
//! earlier attempt, or is snoozed. The same applies if another node, or the owner's job scheduler,
//! has claimed the front message.
//!
//! `OpenTurns` and `CloseTurns` each carry the turns of many actors, at most one per actor. Each
//! turn is atomic and independent of the others. Both requests are safe to repeat, and fail with
//! [`LeaseLost`](crate::store::StoreError::LeaseLost) if the owner's lease is gone.
//!
//! A store may interleave the turns of one request. PostgreSQL waits only briefly for a lock, so it may
//! also refuse a turn, or report an actor as blocked, because a row is locked.

use std::sync::Arc;
use std::time::Duration;

use crate::id::{JobId, Owner};
use crate::job::encoding::TimerOrigin;
use crate::job::handlers::HandlerSet;
use crate::job::{Claim, ClaimedJob, JobSpec};
use crate::store::actors::state::{State, StateKey};
use crate::store::fair_queue::TrafficClass;
use crate::store::flows::signals::PostSignal;
use crate::store::jobs::insert::NewJob;
use crate::store::request::Request;

/// If `job` is an actor's [timer](OpenedTurn::timers), returns the address of that actor.
pub fn timer_address(job: &JobSpec) -> Option<&Arc<str>> {
    job.key.as_ref().filter(|_| TimerOrigin::Timer.matches(&job.origin))
}

/// Reads the pending work of some actors, and claims their first messages.
#[derive(Clone, Debug)]
pub struct OpenTurns {
    /// The node that hosts the actors.
    pub owner: Owner,
    /// The handlers and queues of the messages that the node can run.
    pub accepts: HandlerSet,
    /// One entry per actor.
    pub turns: Vec<OpenTurn>,
}

impl Request for OpenTurns {
    /// One result per turn, in request order.
    type Response = Vec<OpenedTurn>;
    const CLASS: TrafficClass = TrafficClass::Turns;
}

/// The part of [`OpenTurns`] for one actor.
///
/// If the owner has claimed any of the actor's timers, those timers are rescheduled, except for a
/// timer that is [next](NextWork::Timer). Rescheduled timers keep their position in the order, and
/// can be claimed again after [`TIMER_RECHECK`](crate::store::actors::bounds::TIMER_RECHECK).
#[derive(Clone, Debug)]
pub struct OpenTurn {
    /// The actor.
    pub key: StateKey,
    /// The version of the owner's cached state. If it is current, the response omits the record.
    pub known: i64,
    /// The claim that the owner believes it has on the actor's front message.
    pub held: Option<Claim>,
    /// Whether to claim the front message, regardless of its affinity. The message must be next,
    /// due, unclaimed and not expired. The owner must be able to run it, its queue must not be
    /// paused, and no mesh-wide limit may apply. The claim also starts it, if
    /// [that is allowed](ClaimedJob::may_start_at_once).
    pub may_claim: bool,
    /// The maximum number of messages to read behind the front message.
    pub followers: usize,
    /// A call that is not stored yet, to be [checked](OpenedTurn::is_restricted) against paused
    /// queues and mesh-wide limits.
    pub probe: Option<Arc<JobSpec>>,
    /// The stored messages that began as calls, each with a lower bound on its age in milliseconds.
    /// Such a message stays ahead of a timer that became due after the call arrived.
    pub arrivals: Vec<(JobId, u64)>,
}

/// An actor's stored state and pending work.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OpenedTurn {
    /// The committed state.
    pub state: State,
    /// The actor's timers, newest first, and at most [`LISTED_TIMERS_MAX`](crate::store::actors::bounds::LISTED_TIMERS_MAX).
    ///
    /// Version 0.1.2 fires a timer by appending a message that keeps the timer's origin. Such a message
    /// is listed here until it finishes, and is otherwise an ordinary stored message.
    pub timers: Vec<JobId>,
    /// The message or timer to handle first.
    pub next: NextWork,
    /// The stored messages behind the owner's front message, selected as by
    /// [`ReadSerialChunk`](crate::store::jobs::serial_chunks::ReadSerialChunk). The list also stops at the first message that a due
    /// timer precedes.
    pub followers: Vec<Arc<JobSpec>>,
    /// Whether the actor has no due timer, no hold, and no stored message besides those in this response.
    pub is_complete: bool,
    /// Whether the call in `OpenTurn::probe` is in a paused queue or subject to a mesh-wide limit.
    pub is_restricted: bool,
}

/// The first of an actor's stored messages and due timers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum NextWork {
    /// The actor has no stored message and no due timer.
    #[default]
    Nothing,
    /// The message of [`OpenTurn::held`], which the owner still holds under that claim.
    Held,
    /// A message other than `OpenTurn::held`. The owner can run this message, and has claimed it in
    /// this request or an earlier one. If the message has started, `started_in` is set and
    /// `attempt` is the number of the running attempt.
    Message(ClaimedJob),
    /// A due timer, regardless of its handler and of which node has claimed it.
    Timer {
        /// The timer's job.
        spec: Arc<JobSpec>,
        /// How long the timer has been due.
        late: Duration,
        /// Whether the actor has no stored message. If so, a call that arrived before the timer was
        /// due may go first.
        is_alone: bool,
    },
    /// Nothing can run: the owner has not claimed the front message or cannot run it, or a flow has
    /// a hold on the actor's serial key.
    Blocked,
}

/// Commits the turns of some actors.
#[derive(Clone, Debug)]
pub struct CloseTurns {
    /// The node that hosts the actors.
    pub owner: Owner,
    /// The turns.
    pub turns: Vec<Arc<CloseTurn>>,
}

impl Request for CloseTurns {
    /// One result per turn, in request order.
    type Response = Vec<CloseOutcome>;
    const CLASS: TrafficClass = TrafficClass::Turns;
}

/// The result of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MessageOutcome {
    /// The reply, as JSON text.
    pub result: Arc<str>,
    /// How long the handler ran.
    pub ran: Duration,
}

/// The part of [`CloseTurns`] for one actor.
#[derive(Clone, Debug)]
pub struct CloseTurn {
    /// The actor.
    pub key: StateKey,
    /// The version that the state must have.
    pub known: i64,
    /// The new state, or `None` if it is unchanged. A state without a record is deleted.
    pub state: Option<State>,
    /// The front message, which is marked as succeeded. It must be running under this claim.
    pub leader: Option<(Claim, MessageOutcome)>,
    /// The stored messages behind the leader, which this turn also handled. They must still be
    /// waiting, and the commit marks them as succeeded.
    pub followers: Vec<(JobId, MessageOutcome)>,
    /// The messages that are not stored yet. They are inserted in this order, as if they had succeeded
    /// on the owner at their first attempt. Each [is a message](JobSpec::is_message), and its terms have
    /// only a serial key, a queue, a trace and metadata.
    pub calls: Vec<(Arc<JobSpec>, MessageOutcome)>,
    /// The number of timers that the actor must have. Set only if the calls ran without a preceding
    /// [`OpenTurn`]. The turn then also requires that no timer was due when the calls arrived, and
    /// that the actor has no stored message or hold.
    pub unread: Option<usize>,
    /// The last of the calls arrived at least this many milliseconds ago.
    pub waited_ms: u64,
    /// A timer to fire, and its message. The timer must be unfinished and due, and must precede the
    /// actor's front message. A turn that fires a timer has no leader, followers or calls.
    ///
    /// The timer is deleted, and its message is queued as the new front. The previous front loses
    /// its claim, has its start [undone](crate::store::Unstart), and returns to its position in insertion
    /// order. If the message's id already exists, only the timer is deleted.
    pub fires: Option<(JobId, NewJob)>,
    /// The message from the timer's previous firing, which must not be
    /// [interrupted](CloseOutcome::Interrupted).
    pub previous: Option<JobId>,
    /// The timers to delete, even if they are claimed. An id is ignored if it is not a timer of
    /// this actor, or if its job has a serial key.
    ///
    /// A timer that is the prerequisite of an unfinished job is cancelled rather than deleted. This
    /// also applies to the timer in `fires`.
    pub deleted_timers: Vec<JobId>,
    /// The messages, timers and other jobs to insert unclaimed, after the calls. They have no
    /// unique key, debounce key or prerequisites. A job is skipped if its id already exists.
    pub jobs: Vec<NewJob>,
    /// The signals to post after `jobs` are inserted. A signal whose receiver does not exist does
    /// not start a new job.
    pub signals: Vec<PostSignal>,
}

impl CloseTurn {
    /// Returns a turn that only checks the version of the state.
    pub fn new(key: StateKey, known: i64) -> Self {
        Self {
            key,
            known,
            state: None,
            leader: None,
            followers: Vec::new(),
            calls: Vec::new(),
            unread: None,
            waited_ms: 0,
            fires: None,
            previous: None,
            deleted_timers: Vec::new(),
            jobs: Vec::new(),
            signals: Vec::new(),
        }
    }

    /// Returns the size of the turn, in the [units](crate::store::bounds::BATCH_UNITS_MAX) of a commit.
    pub fn units(&self) -> usize {
        let of_text = |text: &str| 1 + text.len() / 1_024;
        let answers = self.leader.iter().map(|it| &it.1);
        let answers = answers.chain(self.followers.iter().map(|it| &it.1));
        let results = answers.chain(self.calls.iter().map(|it| &it.1)).map(|it| &it.result);
        let jobs = self.jobs.iter().chain(self.fires.iter().map(|it| &it.1)).map(|it| &it.spec);
        let arguments = jobs.chain(self.calls.iter().map(|it| &it.0)).map(|it| &it.arguments);
        let record = self.state.iter().filter_map(|it| it.record.as_ref());
        let payloads = self.signals.iter().map(|it| &it.payload);
        let texts = results.chain(arguments).chain(record).chain(payloads);
        // Subtract one unit per call. Its arguments and its result were both counted, but they are
        // stored as one job.
        self.deleted_timers.len() + texts.map(|text| of_text(text)).sum::<usize>()
            - self.calls.len()
    }
}

/// The outcome of closing a turn. If several refusals apply, the one listed first here is reported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CloseOutcome {
    /// The turn is committed. A repeated turn also gets this response if its leader has succeeded
    /// under the same claim. A repeated turn without a leader may be refused instead.
    Done {
        /// Whether the actor may now have a stored message or a due timer. It is `false` after a turn
        /// that has no leader, fires no timer and inserts no job.
        has_more: bool,
        /// The indexes of the signals whose receiver is unknown or has finished. Empty for a
        /// repeated turn.
        undelivered: Vec<usize>,
    },
    /// One of the calls has to be stored as an ordinary message before it runs, because its id is
    /// taken, its queue is paused or a mesh-wide limit applies.
    Declined,
    /// A condition on the state, the leader, the followers, the order or the timers does not hold.
    Conflict,
    /// The [previous](CloseTurn::previous) message is dead because of crashes or expired leases.
    Interrupted,
    /// The turn sends a signal to this job, which already had
    /// [too many](crate::store::flows::signals::UNREAD_SIGNALS_MAX) unread signals. Only the count
    /// before the turn is checked, so one turn can take a job past that limit.
    Full(JobId),
}
