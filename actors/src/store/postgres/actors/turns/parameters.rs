//! Builds the parameters of `meshwork.close_turns`.
//!
//! Actor states, calls and results are sent as PostgreSQL arrays, so that the server does not have
//! to parse them as JSON. Each list entry identifies its turn by the turn's 1-based index.

use std::borrow::Cow;

use meshwork_protocol::id::{JobId, Owner};
use meshwork_protocol::job::JobSpec;
use meshwork_protocol::store::NewJob;
use meshwork_protocol::store::actors::turns::{CloseTurn, MessageOutcome};
use meshwork_protocol::store::flows::signals::PostSignal;
use serde::Serialize;
use uuid::Uuid;

use crate::store::postgres::exchange::{JobRow, to_json};
use crate::store::postgres::query::{Query, query};
use crate::store::postgres::rows::{after_ms, at_ms, millis, number, saturated, text, uuid};

const CLOSE: &str = "SELECT * FROM meshwork.close_turns($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, \
    $11, $12, $13, $14, $15, $16, $17, $18, $19, $20, $21, $22, $23)";

/// The parameters of one call of `close_turns`. A retry sends the same parameters.
pub(super) struct CloseTurnsParameters<'a> {
    owner: &'a Owner,
    turns: &'a [&'a CloseTurn],
    calls: CallColumns<'a>,
    ends: Vec<EndRow>,
    end_results: Vec<Cow<'a, str>>,
    jobs: JobColumns<'a>,
    fires: Vec<FireRow>,
    voids: Vec<VoidRow>,
    signals: Vec<SignalRow<'a>>,
}

/// The parameters of `meshwork.calls_of`.
#[derive(Default)]
struct CallColumns<'a> {
    turns: Vec<i32>,
    ids: Vec<Uuid>,
    texts: Vec<Option<Cow<'a, str>>>,
    numbers: Vec<Option<i64>>,
}

impl<'a> CallColumns<'a> {
    fn push(&mut self, turn: i32, spec: &'a JobSpec, answer: &'a MessageOutcome) {
        let JobSpec { terms, overrides, .. } = spec;
        self.turns.push(turn);
        self.ids.push(uuid(&spec.id));
        self.texts.extend([
            Some(Cow::from(spec.handler.as_str())),
            Some(spec.tenant.as_str().into()),
            spec.key.as_deref().map(Cow::from),
            Some(spec.origin.as_str().into()),
            terms.queue.as_ref().map(|it| it.as_str().into()),
            terms.trace.as_ref().map(|it| it.as_str().into()),
            terms.metadata.as_ref().map(|it| it.to_json().into()),
            Some(Cow::from(&*spec.arguments)),
            Some(text(&answer.result)),
        ]);
        self.numbers.extend([
            Some(spec.priority.into()),
            Some(spec.max_attempts.into()),
            Some(saturated(spec.enqueued_ms)),
            at_ms(spec.due),
            after_ms(spec.due),
            overrides.retry.map(|it| millis(it.backoff)),
            overrides.retry.map(|it| millis(it.backoff_max)),
            overrides.timeout.map(millis),
            Some(ran_ms(answer).into()),
        ]);
    }
}

#[derive(Default)]
struct JobColumns<'a> {
    turns: Vec<i32>,
    rows: Vec<String>,
    arguments: Vec<&'a str>,
}

/// A stored message that the turn marks as succeeded. Only the first message of a turn is claimed,
/// so only it has a fencing token.
#[derive(Serialize)]
struct EndRow {
    turn: i32,
    id: JobId,
    token: Option<i64>,
    ran_ms: i32,
}

#[derive(Serialize)]
struct FireRow {
    turn: i32,
    timer: JobId,
    message: JobId,
    previous: Option<JobId>,
}

#[derive(Serialize)]
struct VoidRow {
    turn: i32,
    timer: JobId,
}

#[derive(Serialize)]
struct SignalRow<'a> {
    turn: i32,
    /// The signal's index in its turn.
    nth: usize,
    address: Option<String>,
    #[serde(flatten)]
    signal: &'a PostSignal,
}

fn ran_ms(answer: &MessageOutcome) -> i32 {
    i32::try_from(answer.ran.as_millis()).unwrap_or(i32::MAX)
}

fn some<T>(values: &[T]) -> Option<&[T]> {
    Some(values).filter(|values| !values.is_empty())
}

fn json<T: Serialize>(rows: &[T]) -> Option<String> {
    some(rows).map(|rows| to_json(&rows))
}

impl<'a> CloseTurnsParameters<'a> {
    pub(super) fn new(owner: &'a Owner, turns: &'a [&'a CloseTurn]) -> Self {
        let (calls, ends, end_results, jobs, fires, voids, signals) = Default::default();
        let mut all = Self { owner, turns, calls, ends, end_results, jobs, fires, voids, signals };
        for (turn, it) in (1..).zip(turns) {
            all.push_messages(turn, it);
            all.push_effects(turn, it);
        }
        all
    }

    fn push_messages(&mut self, turn: i32, it: &'a CloseTurn) {
        let leader = it.leader.iter().map(|(claim, answer)| (claim.job, Some(claim.token), answer));
        for (id, token, answer) in leader.chain(it.followers.iter().map(|it| (it.0, None, &it.1))) {
            let token = token.map(|token| number(token.0));
            self.ends.push(EndRow { turn, id, token, ran_ms: ran_ms(answer) });
            self.end_results.push(text(&answer.result));
        }
        for (spec, answer) in &it.calls {
            self.calls.push(turn, spec, answer);
        }
    }

    fn push_effects(&mut self, turn: i32, it: &'a CloseTurn) {
        if let Some((timer, message)) = &it.fires {
            self.fires.push(FireRow {
                turn,
                timer: *timer,
                message: message.spec.id,
                previous: it.previous,
            });
        }
        let timers = it.fires.iter().map(|it| &it.0).chain(&it.deleted_timers);
        self.voids.extend(timers.map(|&timer| VoidRow { turn, timer }));
        for NewJob { spec, affinity, .. } in it.fires.iter().map(|it| &it.1).chain(&it.jobs) {
            self.jobs.turns.push(turn);
            self.jobs.rows.push(to_json(&JobRow::of(spec, Some(affinity))));
            self.jobs.arguments.push(&spec.arguments);
        }
        for (nth, signal) in it.signals.iter().enumerate() {
            self.signals.push(SignalRow { turn, nth, address: signal.address(), signal });
        }
    }

    fn of_turns<T>(&self, read: impl Fn(&'a CloseTurn) -> T) -> Vec<T> {
        self.turns.iter().copied().map(read).collect()
    }

    pub(super) fn query(&self, epoch: Option<i64>, is_repeat: bool) -> Query<'_> {
        let Self { owner, calls, jobs, .. } = self;
        query!(
            CLOSE,
            epoch,
            owner.node.as_str(),
            number(owner.generation.0),
            is_repeat,
            self.of_turns(|it| it.key.tenant.as_str()),
            self.of_turns(|it| &*it.key.key),
            self.of_turns(|it| it.known),
            self.of_turns(|it| {
                it.state.as_ref().map(|new| if new.record.is_some() { new.version } else { 0 })
            }),
            self.of_turns(|it| it.state.as_ref()?.record.as_deref()),
            self.of_turns(|it| it.unread.map(|timers| number(timers as u64))),
            self.of_turns(|it| number(it.waited_ms)),
            some(&calls.turns),
            some(&calls.ids),
            some(&calls.texts),
            some(&calls.numbers),
            json(&self.ends),
            some(&self.end_results),
            some(&jobs.turns),
            some(&jobs.rows),
            some(&jobs.arguments),
            json(&self.fires),
            json(&self.voids),
            json(&self.signals),
        )
    }
}
