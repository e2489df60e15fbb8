//! One turn of a durable actor: some messages are applied to its decoded state, which is encoded once.
//!
//! A failing message might already have changed the state. If that message is not the first of its
//! turn, the turn restarts from the committed state and runs only the earlier messages. The failed
//! message then becomes the first of the next turn.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use super::decoded::{Codec, Decoded};
use super::record::Timers;
use crate::id::{JobId, Owner};
use crate::job::encoding::TimerOrigin;
use crate::job::{AttemptEnd, ClaimedJob};
use crate::store::NewJob;
use crate::store::actors::state::StateKey;
use crate::store::actors::turns::MessageOutcome;
use crate::store::bounds::BATCH_UNITS_MAX;
use crate::store::flows::signals::PostSignal;
use crate::store::jobs::insert::insert_units;
use crate::time::Instant;

/// The time after which a turn begins no further message, which bounds the delay of the first reply.
const TURN_TIME_MAX: Duration = Duration::from_millis(50);

/// The work of one turn.
#[derive(Clone, Debug)]
pub struct TurnTask {
    /// Identifies the turn on its node.
    pub number: u64,
    /// The lease under which the turn's handlers may be polled.
    pub owner: Owner,
    /// The actor.
    pub key: StateKey,
    /// The actor's record.
    pub record: Option<Arc<str>>,
    /// The jobs of the actor's timers.
    pub timers: Vec<JobId>,
    /// The messages, at least one. The turn may end before the last.
    pub messages: Vec<Arc<ClaimedJob>>,
}

/// The data that a message's handler can change.
#[derive(Debug, Default)]
pub struct TurnData {
    /// The actor's state. The handler takes it, and puts it back if it succeeds.
    pub state: Option<Box<dyn Any>>,
    /// The actor's timers.
    pub timers: Timers,
    /// The messages, timers and other jobs that the handler sends.
    pub jobs: Vec<NewJob>,
    /// The signals that the handler sends.
    pub signals: Vec<PostSignal>,
    /// Whether the handler has deleted the actor.
    pub is_deleted: bool,
}

/// The effects of a turn's successful messages, which are a prefix of its task's messages.
#[derive(Clone, Debug, Default)]
pub struct TurnEffects {
    pub(super) answers: Vec<MessageOutcome>,
    pub(super) record: Option<Arc<str>>,
    pub(super) timers: Timers,
    pub(super) jobs: Vec<NewJob>,
    pub(super) signals: Vec<PostSignal>,
}

/// An attempt that has not succeeded.
#[derive(Clone, Debug)]
pub struct MessageFailure {
    /// How the attempt ended.
    pub end: AttemptEnd,
    /// How long the handler ran.
    pub ran: Duration,
    /// The events that the handler logged, as a JSON array.
    pub log: Option<Arc<str>>,
}

impl From<AttemptEnd> for MessageFailure {
    fn from(end: AttemptEnd) -> Self {
        Self { end, ran: Duration::ZERO, log: None }
    }
}

/// The outcome of a turn.
#[derive(Clone, Debug)]
pub enum TurnOutcome {
    /// One or more messages have succeeded.
    Done(TurnEffects),
    /// The first message has failed.
    Failed(MessageFailure),
    /// The state that resulted from this many messages cannot be stored, and any of those messages
    /// might be the cause.
    Split(usize),
    /// No handler has run, because this node cannot read the state. Contains the reason.
    StateMismatch(String),
    /// The node's lease has expired.
    LeaseExpired,
}

/// The next action for the driver of a [`Turn`].
pub enum Action {
    /// Run the turn's [message](Turn::message) on this data, and call [`Turn::handled`].
    Handle(Box<Turn>, TurnData),
    /// Report the outcome to the host, and cache the actor if there is one.
    End(TurnOutcome, Option<Decoded>),
}

/// The state machine of a turn.
pub struct Turn {
    task: TurnTask,
    codec: Arc<dyn Codec>,
    actor: Decoded,
    /// The live timers before the first message.
    timers: Timers,
    outcome: TurnEffects,
    units: usize,
    since: Instant,
}

impl Turn {
    /// Begins a turn. `cached` is the actor as an earlier turn left it, whether or not that turn
    /// was committed.
    pub fn begin(
        now: Instant,
        task: TurnTask,
        codec: Arc<dyn Codec>,
        cached: Option<Decoded>,
    ) -> Action {
        let cached = cached.filter(|it| it.record == task.record);
        let mut actor = match cached.map_or_else(|| Decoded::load(&*codec, task.record.clone()), Ok)
        {
            Ok(actor) => actor,
            Err(error) => return Action::End(TurnOutcome::StateMismatch(error), None),
        };
        let mut timers = actor.timers.clone();
        timers.keep_live(&task.timers);
        let data =
            TurnData { state: actor.state.take(), timers: timers.clone(), ..TurnData::default() };
        let outcome = TurnEffects::default();
        Box::new(Self { task, codec, actor, timers, outcome, units: 0, since: now }).next(now, data)
    }

    /// Returns the message to run, and whether it is the first of the turn.
    pub fn message(&self) -> (&Arc<ClaimedJob>, bool) {
        let nth = self.outcome.answers.len();
        (&self.task.messages[nth], nth == 0)
    }

    fn next(self: Box<Self>, now: Instant, mut data: TurnData) -> Action {
        let spec = &self.message().0.spec;
        // A store may hold messages of timers that version 0.1.2 fired without checking that the
        // record still listed them, so they are checked here.
        let is_unchecked = TimerOrigin::Timer.matches(&spec.origin);
        // Skip a fired timer's message if the actor has no record. Firing a timer writes a record,
        // so the actor must have been deleted since.
        let is_orphan = self.task.record.is_none() && TimerOrigin::Fired.matches(&spec.origin);
        if is_orphan || (is_unchecked && !data.timers.has(spec.id)) {
            let answer = MessageOutcome { result: "null".into(), ran: Duration::ZERO };
            return self.handled(now, Ok(answer), data);
        }
        if is_unchecked {
            data.jobs.extend(data.timers.fire(spec, Duration::ZERO, &self.task.owner.node));
        }
        Action::Handle(self, data)
    }

    /// Continues after [`Action::Handle`].
    pub fn handled(
        mut self: Box<Self>,
        now: Instant,
        end: Result<MessageOutcome, MessageFailure>,
        mut data: TurnData,
    ) -> Action {
        let answer = match end {
            Ok(answer) => answer,
            Err(failure) if self.outcome.answers.is_empty() => {
                return Action::End(TurnOutcome::Failed(failure), None);
            }
            Err(_) => {
                self.task.messages.truncate(self.outcome.answers.len());
                return Self::begin(now, self.task, self.codec, None);
            }
        };
        let jobs = data.jobs.iter().map(|job| &job.spec).chain([&self.message().0.spec]);
        let signals = data.signals.iter().map(|signal| 1 + signal.payload.len() / 1_024);
        self.units += jobs.map(|job| insert_units(job)).chain(signals).sum::<usize>()
            + answer.result.len() / 1_024;
        self.outcome.answers.push(answer);
        self.outcome.jobs.append(&mut data.jobs);
        self.outcome.signals.append(&mut data.signals);
        let has_room = self.units < BATCH_UNITS_MAX && now < self.since + TURN_TIME_MAX;
        if has_room && !data.is_deleted && self.outcome.answers.len() < self.task.messages.len() {
            return self.next(now, data);
        }
        self.end(data)
    }

    fn end(self, data: TurnData) -> Action {
        let Self { task, codec, actor, mut outcome, .. } = self;
        if data.is_deleted {
            return Action::End(TurnOutcome::Done(outcome), None);
        }
        let new_timers = (data.timers != self.timers).then(|| data.timers.clone());
        let state = data.state.ok_or_else(|| "was not returned by the handler".to_owned());
        match state.and_then(|state| actor.save(&*codec, state, new_timers)) {
            Ok(actor) => {
                (outcome.record, outcome.timers) = (actor.record.clone(), data.timers);
                Action::End(TurnOutcome::Done(outcome), Some(actor))
            }
            Err(_) if outcome.answers.len() > 1 => {
                Action::End(TurnOutcome::Split(outcome.answers.len()), None)
            }
            Err(error) => {
                let end =
                    AttemptEnd::Permanent(format!("the new state of `{}` {error}", task.key.key));
                Action::End(
                    TurnOutcome::Failed(MessageFailure {
                        ran: outcome.answers[0].ran,
                        ..end.into()
                    }),
                    None,
                )
            }
        }
    }
}
