//! The requests with which a node hosts durable actors.
//!
//! An actor is a [`State`], the unfinished jobs of its serial key (its *stored messages*) and its
//! *timers*. A timer is an unfinished job that has the [`timer_origin`], the actor's tenant, and the
//! actor's address as its routing key. It has no serial key, so it holds up nothing until it *fires*:
//! one commit then replaces it by a message at the front of the key. A claim never starts a timer.
//!
//! Timers and stored messages are ordered by their due times, and among equals by their insertion.
//! The front of the key stays ahead of every timer if it has the [`fired_origin`], has an error from an
//! earlier attempt, is snoozed, or is held by another node or by the owner's job scheduler. So does a
//! [hold](super::unwinding) on the key. A timer that an operator runs or retries is due from then on, unless
//! it was due before.
//!
//! Both requests carry the turns of many actors, at most one for each. Each turn takes effect as a whole
//! or not at all, whatever happens to the others. Both are safe to repeat, and fail with
//! [`LeaseLost`](super::StoreError::LeaseLost) if the owner's lease is gone.
//!
//! A store may interleave the turns of one request. PostgreSQL waits for no other transaction, so it may
//! also refuse a turn, or report an actor as blocked, because a row is locked.

use std::sync::Arc;
use std::time::Duration;

use super::mailbox::PostSignal;
use super::requests::{NewJob, Request};
use super::turns::{State, StateKey};
use crate::handlers::HandlerSet;
use crate::id::{JobId, Owner};
use crate::job::{Claim, ClaimedJob, JobSpec, TIMER_ORIGIN};
#[cfg(doc)]
use crate::job::{fired_origin, timer_origin};

/// Returns the address of the actor whose [timers](Opened::timers) include `job` while it is unfinished.
pub fn timer_address(job: &JobSpec) -> Option<&Arc<str>> {
    job.key.as_ref().filter(|_| job.origin.as_str() == TIMER_ORIGIN)
}

/// Reads what some actors have to do next, and claims their first messages.
#[derive(Clone, Debug)]
pub struct OpenTurns {
    /// The node that hosts the actors.
    pub owner: Owner,
    /// The handlers and queues of the messages that it can run.
    pub accepts: HandlerSet,
    /// The actors.
    pub turns: Vec<OpenTurn>,
}

impl Request for OpenTurns {
    /// One for each turn, in order.
    type Response = Vec<Opened>;
}

/// The part of [`OpenTurns`] for one actor.
///
/// The actor's timers that the owner has claimed are scheduled again, except for one that is
/// [next](Next::Timer). They can be claimed after [`TIMER_RECHECK`](super::limits::TIMER_RECHECK), and
/// keep their place in the order.
#[derive(Clone, Debug)]
pub struct OpenTurn {
    /// The actor.
    pub key: StateKey,
    /// The version of the state that the owner has, whose record is then left out.
    pub known: i64,
    /// The claim that the owner believes to be on the front of the key.
    pub held: Option<Claim>,
    /// Whether to claim the front if it is next, due, unclaimed, accepted, not expired, not in a paused
    /// queue and under no mesh-wide limit. Its affinity does not matter. The claim also starts it, if
    /// [that is allowed](ClaimedJob::may_start_at_once).
    pub may_claim: bool,
    /// The maximum number of followers.
    pub followers: usize,
    /// A call that is not stored, to be [checked](Opened::is_restricted).
    pub probe: Option<Arc<JobSpec>>,
    /// Stored messages that were calls, each of which arrived at least this many milliseconds ago. They
    /// stay ahead of a timer that has been due for a shorter time.
    pub arrivals: Vec<(JobId, u64)>,
}

/// What the store has for an actor.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Opened {
    /// The committed state.
    pub state: State,
    /// The actor's timers, newest first, and at most [`LISTED_TIMERS_MAX`](super::limits::LISTED_TIMERS_MAX).
    ///
    /// Version 0.1.2 fires a timer by appending a message that keeps the timer's origin. Such a message
    /// is listed here until it finishes, and is otherwise an ordinary stored message.
    pub timers: Vec<JobId>,
    /// What comes first.
    pub next: Next,
    /// The stored messages behind a front that the owner holds, as [`ReadTurn`](super::turns::ReadTurn)
    /// selects them. They also end before a message that comes after a due timer.
    pub followers: Vec<Arc<JobSpec>>,
    /// Whether the actor has no due timer, no hold, and no stored message besides those in this response.
    pub is_complete: bool,
    /// Whether the queue of the probe is paused, or a mesh-wide limit applies to it.
    pub is_restricted: bool,
}

/// The first of an actor's stored messages and due timers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Next {
    /// There is none.
    #[default]
    Nothing,
    /// The message of [`OpenTurn::held`], which the owner still holds under that claim.
    Held,
    /// Another accepted message that the owner holds, by this request or an earlier one. `started_in` is
    /// set if it is started, and `attempt` is then the number of the attempt that has started.
    Message(ClaimedJob),
    /// A timer, whoever has claimed it and whatever its handler is.
    Timer {
        /// The timer's job.
        spec: Arc<JobSpec>,
        /// How long it has been due.
        late: Duration,
        /// Whether the actor has no stored message, so that a call from before that time may go first.
        is_alone: bool,
    },
    /// A message that the owner does not hold or does not accept, or a hold on the key.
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
    /// One for each turn, in order.
    type Response = Vec<Closed>;
}

/// The result of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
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
    /// The new state, unless it is unchanged. One without a record is deleted.
    pub state: Option<State>,
    /// The front of the key, which must be running under this claim. It succeeds.
    pub leader: Option<(Claim, Answer)>,
    /// The stored messages behind it, which must be unfinished. They succeed.
    pub followers: Vec<(JobId, Answer)>,
    /// The messages that are not stored yet. They are inserted in this order, as if they had succeeded
    /// on the owner at their first attempt. Their terms have only a serial key, a queue, a trace and metadata.
    pub calls: Vec<(Arc<JobSpec>, Answer)>,
    /// Set if no [`OpenTurn`] has preceded the calls. The actor must then have this number of timers,
    /// none of them due when the calls arrived, and no stored message or hold.
    pub unread: Option<usize>,
    /// The last of the calls arrived at least this many milliseconds ago.
    pub waited_ms: u64,
    /// A timer that fires, which must be unfinished and due, and its message. The timer is deleted, and the
    /// message is queued as the front of the key. The previous front must come after the timer. It returns
    /// to its place in the order of insertion, without its claim, and its start is [undone](super::Unstart).
    /// If the message's id exists, only the timer is deleted. Such a turn has no leader, followers or calls.
    pub fires: Option<(JobId, NewJob)>,
    /// The last message of the timer that fires, which must not be [interrupted](Closed::Interrupted).
    pub previous: Option<JobId>,
    /// Timers of the actor to delete, even if they are claimed. Other ids, and jobs with a serial key, are ignored.
    /// A timer that is the prerequisite of an unfinished job is cancelled instead, also when it fires.
    pub voids: Vec<JobId>,
    /// The messages, timers and other jobs to insert unclaimed, after the calls. They have no unique key,
    /// debounce key or prerequisites. One whose id exists is skipped.
    pub jobs: Vec<NewJob>,
    /// The signals to post, after the jobs. They start no job.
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
            voids: Vec::new(),
            jobs: Vec::new(),
            signals: Vec::new(),
        }
    }

    /// Returns the size of the turn, in the [units](super::limits::BATCH_UNITS_MAX) of a commit.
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
        self.voids.len() + texts.map(|text| of_text(text)).sum::<usize>()
    }
}

/// What a store has done with a turn. The first refusal that applies is reported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Closed {
    /// The turn is committed. A repeat gets this response if its leader has succeeded under its claim.
    /// The repeat of a turn without a leader may be refused instead.
    Done {
        /// Whether the actor may now have a stored message or a due timer. It is `false` after a turn
        /// that has no leader, fires no timer and inserts no job.
        has_more: bool,
        /// The positions of the signals whose receiver is unknown or has finished. A repeat lists none.
        undelivered: Vec<usize>,
    },
    /// A call has to be stored first: its id is taken, its queue is paused or a mesh-wide limit applies.
    Declined,
    /// A condition on the state, the leader, the followers, the order or the timers does not hold.
    Conflict,
    /// The [previous](CloseTurn::previous) message is dead because of crashes or expired leases.
    Interrupted,
    /// This receiver of a signal had [too many](super::limits::UNREAD_SIGNALS_MAX) unread signals before
    /// the turn. One turn may take it past that limit.
    Full(JobId),
}
