//! The simulated durable actor of [`Act::Pay`] and [`Act::Receive`], which runs the real [`Turn`].
//!
//! Its record lists the messages that it has handled, so a test sees each one's effect and their order.

use std::sync::Arc;
use std::time::Duration;

use super::messages::ToHandler;
use super::play::{Act, Play};
use super::{Call, Jobs};
use crate::durable::{Action, Handled, Turn};
use crate::job::{AttemptEnd, ClaimedJob, JobSpec};
use crate::jobs::executor::Serial;
use crate::store::NewJob;
use crate::store::turns::StateKey;
use crate::time::Instant;

impl Jobs {
    pub(super) fn begin_turn(&mut self, now: Instant, serial: Serial, job: Arc<ClaimedJob>) {
        let key = StateKey::of(&job.spec).expect("a message has a serial key");
        let random = xxhash_rust::xxh3::xxh3_64_with_seed(job.spec.id.as_bytes(), job.token.0);
        let (turn, action) =
            Turn::begin(now, job, key.clone(), self.runner.states.take(&key), random.cast_signed());
        self.drive_turn(now, serial, turn, action);
    }

    pub(super) fn continue_turn(&mut self, now: Instant, serial: Serial, answer: ToHandler) {
        let Some(mut turn) = self.runner.runs.get_mut(&serial).and_then(|run| run.turn.take())
        else {
            return;
        };
        let action = match answer {
            ToHandler::Read(response) => turn.read(now, response, |_| true),
            ToHandler::Committed(response) => turn.committed(response),
            ToHandler::Saved(..) => unreachable!("a turn has no steps"),
        };
        self.drive_turn(now, serial, *turn, action);
    }

    fn drive_turn(&mut self, now: Instant, serial: Serial, mut turn: Turn, mut action: Action) {
        let call = loop {
            match action {
                Action::Handle(job, record) => {
                    action = turn.handled(now, handle(&job.spec, record.as_deref()));
                }
                Action::Read(request) => break Call::ReadTurn(serial, request),
                Action::Commit(request) => break Call::CommitTurn(serial, request),
                Action::End(end, state) => {
                    if let Some((key, state)) =
                        StateKey::of(&self.runner.runs[&serial].job.spec).zip(state)
                    {
                        self.runner.states.put(now, key, state);
                    }
                    return self.returned(serial, end);
                }
            }
        };
        self.runner.runs.entry(serial).and_modify(|run| run.turn = Some(turn.into()));
        self.ask(call);
    }
}

/// A payment sends one unit to the account `receiver`. The reply is the message's position in the record.
fn handle(job: &JobSpec, record: Option<&str>) -> Result<Handled, AttemptEnd> {
    let jobs = match Play::of(&job.arguments, 1).1 {
        Act::Receive => Vec::new(),
        Act::Pay => {
            let arguments = Play { attempts: vec![(Duration::ZERO, Act::Receive)] }.arguments();
            let mut spec = JobSpec {
                id: job.id.child("sent"),
                arguments,
                key: Some("receiver".into()),
                ..job.clone()
            };
            spec.terms.serial.clone_from(&spec.key);
            vec![NewJob {
                affinity: job.origin.clone(),
                spec: spec.into(),
                claim: false,
                start: false,
            }]
        }
        _ => return Err(AttemptEnd::Permanent("not a message".into())),
    };
    let record = record.unwrap_or_default();
    let result = record.lines().count().to_string().into();
    Ok(Handled { result, record: Some(format!("{record}{}\n", job.id).into()), jobs })
}
