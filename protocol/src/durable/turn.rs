//! One turn of a durable actor: read, handle some messages, commit.
//!
//! A message to a loaded, idle actor runs on the cached state without a read. Nothing that rests on that
//! state is published unchecked: the commit checks its version, and so does a read before an error counts.
//! If the state was stale, the turn begins again.
//!
//! A turn ends before a follower that fails. That job then leads a turn, and fails under its own claim.

use std::sync::Arc;
use std::time::Duration;

use crate::id::FencingToken;
use crate::job::{AttemptEnd, ClaimedJob, JobSpec, Permit};
use crate::limits::LAPSE_PAUSE;
use crate::store::limits::{BATCH_UNITS_MAX, TURN_MESSAGES_MAX, TURN_TIME_MAX};
use crate::store::rules::insert_units;
use crate::store::turns::{CommitTurn, Committed, ReadTurn, State, StateKey};
use crate::store::{NewJob, StoreResult};
use crate::time::Instant;

/// Returns the first of `jobs` that can run under the claim of `leader`, each as an attempt.
///
/// A job that the store has to check when it starts takes a turn of its own, and so does a crash suspect.
pub fn followers(
    leader: &ClaimedJob,
    jobs: Vec<Arc<JobSpec>>,
    is_welcome: impl Fn(&JobSpec) -> bool,
) -> Vec<Arc<ClaimedJob>> {
    let may_follow = |job: &Arc<JobSpec>| {
        let is_plain = !job.terms.at_most_once && job.terms.expires.is_none();
        !leader.is_suspect
            && is_plain
            && job.terms.queue == leader.spec.terms.queue
            && is_welcome(job)
    };
    // Any later claim of a follower has a greater token.
    let token = FencingToken(0);
    let attempt = |spec| ClaimedJob {
        spec,
        token,
        attempt: 1,
        has_steps: false,
        permit: Permit::None,
        ..*leader
    };
    jobs.into_iter().take_while(may_follow).map(attempt).map(Arc::new).collect()
}

/// The effects of a message that has succeeded.
#[derive(Clone, Debug, Default)]
pub struct Handled {
    /// The reply, as JSON text.
    pub result: Arc<str>,
    /// The actor's record afterwards, unless it has none.
    pub record: Option<Arc<str>>,
    /// The messages, timers and other jobs that it sends.
    pub jobs: Vec<NewJob>,
}

/// What the driver of a [`Turn`] does next.
#[derive(Debug)]
pub enum Action {
    /// Send this, and pass the response to [`Turn::read`].
    Read(ReadTurn),
    /// Run the message on this record, and pass the effects to [`Turn::handled`].
    Handle(Arc<ClaimedJob>, Option<Arc<str>>),
    /// Send this, and pass the response to [`Turn::committed`].
    Commit(CommitTurn),
    /// End the leader's attempt, and cache the state if there is one.
    End(AttemptEnd, Option<State>),
}

/// The state machine of a turn.
#[derive(Debug)]
pub struct Turn {
    key: StateKey,
    /// The leader and its followers.
    jobs: Vec<Arc<ClaimedJob>>,
    /// The committed state, and whether this turn has read it.
    base: State,
    is_confirmed: bool,
    /// The leader's error on a state that is not confirmed.
    failure: Option<AttemptEnd>,
    results: Vec<(Arc<str>, Duration)>,
    record: Option<Arc<str>>,
    sent: Vec<NewJob>,
    units: usize,
    /// When the first and the current message began.
    since: (Instant, Instant),
    conflicts: usize,
    random: i64,
}

impl Turn {
    /// Begins the turn of `leader`, whose serial key is `key`.
    pub fn begin(
        now: Instant,
        leader: Arc<ClaimedJob>,
        key: StateKey,
        cached: Option<(State, Instant)>,
        random: i64,
    ) -> (Self, Action) {
        // A job that arrived well after the last turn probably has no followers. An at-most-once job cannot run again.
        let is_idle = cached
            .as_ref()
            .is_some_and(|(_, ended)| leader.due_for <= now.saturating_since(*ended) / 2);
        let is_trusted = is_idle && !leader.spec.terms.at_most_once;
        let mut turn = Self {
            key,
            jobs: vec![leader],
            base: cached.unwrap_or_default().0,
            is_confirmed: false,
            failure: None,
            results: Vec::new(),
            record: None,
            sent: Vec::new(),
            units: 0,
            since: (now, now),
            conflicts: 0,
            random,
        };
        let action = if is_trusted { turn.handle_first(now) } else { turn.load() };
        (turn, action)
    }

    fn load(&self) -> Action {
        // Without followers, only a stale state can conflict.
        let is_alone = self.conflicts > 1 || self.jobs[0].spec.terms.at_most_once;
        let max = if is_alone { 0 } else { TURN_MESSAGES_MAX - 1 };
        Action::Read(ReadTurn { key: self.key.clone(), known: self.base.version, max })
    }

    fn handle_first(&mut self, now: Instant) -> Action {
        (self.results, self.sent, self.units, self.since) = (Vec::new(), Vec::new(), 0, (now, now));
        Action::Handle(self.jobs[0].clone(), self.base.record.clone())
    }

    /// Continues after [`Action::Read`]. `is_welcome` selects the jobs that are this actor's messages.
    pub fn read(
        &mut self,
        now: Instant,
        response: StoreResult<(State, Vec<Arc<JobSpec>>)>,
        is_welcome: impl Fn(&JobSpec) -> bool,
    ) -> Action {
        let (state, next) = match response {
            Ok(found) => found,
            Err(error) => return postpone(format!("failed to read the actor's state: {error}")),
        };
        match self.failure.take() {
            _ if state.version != self.base.version => self.base = state,
            Some(end) => return Action::End(end, Some(self.base.clone())),
            None => {}
        }
        self.is_confirmed = true;
        self.jobs.truncate(1);
        self.jobs.extend(followers(&self.jobs[0], next, is_welcome));
        self.handle_first(now)
    }

    /// Continues after [`Action::Handle`].
    pub fn handled(&mut self, now: Instant, effects: Result<Handled, AttemptEnd>) -> Action {
        let Handled { result, record, jobs } = match effects {
            Ok(handled) => handled,
            Err(_) if !self.results.is_empty() => return self.commit(),
            Err(end) if self.is_confirmed => return Action::End(end, Some(self.base.clone())),
            Err(end) => {
                self.failure = Some(end);
                return self.load();
            }
        };
        self.units +=
            result.len() / 1_024 + jobs.iter().map(|job| insert_units(&job.spec)).sum::<usize>();
        self.results.push((result, now.saturating_since(self.since.1)));
        self.sent.extend(jobs);
        (self.record, self.since.1) = (record, now);
        let has_room =
            self.units < BATCH_UNITS_MAX && now.saturating_since(self.since.0) < TURN_TIME_MAX;
        match self.jobs.get(self.results.len()).filter(|_| has_room) {
            Some(next) => Action::Handle(next.clone(), self.record.clone()),
            None => self.commit(),
        }
    }

    fn commit(&mut self) -> Action {
        let finished = self.jobs.iter().zip(&self.results).skip(1);
        Action::Commit(CommitTurn {
            leader: Some((self.jobs[0].claim(), self.results[0].0.clone())),
            followers: finished.map(|(job, (result, _))| (job.spec.id, result.clone())).collect(),
            change: Some((self.key.clone(), self.base.version, self.new_state())),
            jobs: std::mem::take(&mut self.sent),
        })
    }

    fn new_state(&self) -> State {
        self.base.with(self.record.clone(), self.random)
    }

    /// Continues after [`Action::Commit`].
    pub fn committed(&mut self, response: StoreResult<Committed>) -> Action {
        match response {
            Ok(Committed::Done { .. }) => {
                let (result, state) = (self.results[0].0.clone(), self.new_state());
                let finished = self.jobs.drain(1..).zip(self.results.drain(1..));
                let followers = finished.map(|(job, (result, ran))| (job, result, ran)).collect();
                Action::End(AttemptEnd::Led { result, followers }, Some(state))
            }
            Ok(Committed::Conflict) if self.conflicts < 2 => {
                self.conflicts += 1;
                self.load()
            }
            Ok(_) => postpone("the actor has moved to another node".into()),
            Err(error) if error.is_retryable() => postpone(format!("failed to commit: {error}")),
            // A commit that the database refuses must not block the key for ever.
            Err(_) if self.results.len() > 1 => {
                self.conflicts = 2;
                self.load()
            }
            Err(error) => Action::End(
                AttemptEnd::Retry { error: format!("failed to commit: {error}"), after: None },
                None,
            ),
        }
    }
}

/// If the turn was committed after all, the store ignores this end.
fn postpone(error: String) -> Action {
    Action::End(AttemptEnd::NotStarted { error, delay: LAPSE_PAUSE / 4 }, None)
}
