//! Simulates an `ActorShard`, which runs the real [`Turn`] on scripted handlers.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::attempt_script::{AttemptAction, AttemptScript};
use super::ledger::{Ledger, LedgerMessage, Version};
use super::messages::{Message, NodePart, ToActors};
use super::output::Output;
use super::runner::{self, CANCEL_GRACE, POLL_EVERY};
use crate::durable::bounds::FOLLOWER_TIME_MAX;
use crate::durable::host::Input;
use crate::durable::{Action, Cache, Decoded, Turn, TurnData, TurnOutcome, TurnTask};
use crate::id::{Generation, Owner};
use crate::job::{AttemptEnd, Claim, JobSpec};
use crate::store::actors::state::StateKey;
use crate::store::actors::turns::MessageOutcome;
use crate::time::Instant;

/// The handler of one message.
struct Handler {
    of: (StateKey, Owner),
    turn: Box<Turn>,
    context: TurnData,
    /// The handler's scripted result, or `None` if it will be dropped before it finishes.
    act: Option<AttemptAction>,
    has_begun: bool,
    next_poll: Instant,
    ends: Instant,
}

impl fmt::Debug for Handler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.turn.message().fmt(f)
    }
}

#[derive(Debug)]
pub(super) struct SimActorShard {
    version: Version,
    decoded: Cache<Decoded>,
    /// The running handlers, by task number.
    handlers: BTreeMap<u64, Handler>,
    /// The attempts that have started. A restarted turn is still the same attempt.
    attempts: BTreeSet<Claim>,
    pub(super) outputs: Vec<Output>,
}

impl SimActorShard {
    pub(super) fn new(version: Version) -> Self {
        let (handlers, attempts, outputs) = Default::default();
        Self { version, decoded: Cache::new(1), handlers, attempts, outputs }
    }

    pub(super) fn can_read(&self, record: Arc<str>) -> bool {
        Decoded::load(&self.version, Some(record)).is_ok()
    }

    pub(super) fn begin(&mut self, now: Instant, task: TurnTask) {
        let (number, of) = (task.number, (task.key.clone(), task.owner.clone()));
        let cached = self.decoded.take(&task.key);
        self.follow(now, number, of, Turn::begin(now, task, Arc::new(self.version), cached));
    }

    fn follow(&mut self, now: Instant, task: u64, of: (StateKey, Owner), action: Action) {
        match action {
            Action::Handle(turn, context) => {
                let (job, is_first) = turn.message();
                let (takes, act) =
                    AttemptScript::of(&LedgerMessage::of(&job.spec).play, job.attempt);
                let limit = if is_first { takes } else { takes.min(FOLLOWER_TIME_MAX) };
                let (act, ends) = ((takes == limit).then_some(act), now + limit);
                self.handlers.insert(
                    task,
                    Handler { of, turn, context, act, has_begun: false, next_poll: now, ends },
                );
            }
            Action::End(ran, actor) => {
                if let Some(actor) = actor {
                    self.decoded.put(now, of.0, actor, 0);
                }
                let ran = ToActors::Input(Input::Ran(task, ran).into());
                self.outputs.push(Output::Post(NodePart::Executor, Message::Actors(ran)));
            }
        }
    }

    /// Polls the handlers that are due. `lease` is the generation whose lease is valid, if any.
    pub(super) fn poll(&mut self, now: Instant, lease: Option<Generation>) {
        loop {
            let Some((task, mut it)) =
                self.handlers.extract_if(.., |_, it| it.next_poll <= now).next()
            else {
                return;
            };
            if lease != Some(it.of.1.generation) {
                self.follow(now, task, it.of, Action::End(TurnOutcome::LeaseExpired, None));
                continue;
            }
            let (job, is_new) =
                (it.turn.message().0.clone(), !std::mem::replace(&mut it.has_begun, true));
            // The invariants about attempts apply only to a message with a claim.
            if job.token.0 > 0 {
                let first =
                    is_new && (self.attempts.insert(job.claim()) || job.spec.terms.at_most_once);
                self.outputs.push(Output::Polled(runner::HandlerPoll { job: job.clone(), first }));
            }
            if now < it.ends {
                it.next_poll = it.ends.min(now + POLL_EVERY);
                self.handlers.insert(task, it);
                continue;
            }
            // Even a handler that fails changes the actor's state first.
            let result = Ledger::handle(&mut it.context, &job.spec, &it.of.1.node);
            let end = match it.act {
                Some(AttemptAction::Crash) => return self.outputs.push(Output::Crashed),
                Some(AttemptAction::Succeed) => Ok(MessageOutcome { result, ran: Duration::ZERO }),
                Some(AttemptAction::Retry) => {
                    Err(AttemptEnd::Retry { error: "not yet".into(), after: None })
                }
                Some(_) => Err(AttemptEnd::Permanent("never".into())),
                None => Err(AttemptEnd::Cancelled),
            };
            self.follow(
                now,
                task,
                it.of,
                it.turn.handled(now, end.map_err(Into::into), it.context),
            );
        }
    }

    /// Cancels a task's first message. Its handler is dropped unless it returns within
    /// [`CANCEL_GRACE`].
    pub(super) fn cancel(&mut self, now: Instant, task: u64) {
        let handler = self.handlers.get_mut(&task).filter(|it| it.turn.message().1);
        if let Some(it) = handler.filter(|it| it.ends > now + CANCEL_GRACE) {
            (it.act, it.ends) = (None, now + CANCEL_GRACE);
        }
    }

    pub(super) fn abort(&mut self, task: u64) {
        self.handlers.remove(&task);
    }

    pub(super) fn running(&self) -> impl Iterator<Item = &JobSpec> {
        self.handlers.values().map(|it| &*it.turn.message().0.spec)
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.handlers.values().map(|it| it.next_poll).min()
    }
}
