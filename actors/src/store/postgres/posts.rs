//! Sends concurrent steps, signals and serial chunks in one round trip.

use std::borrow::Cow;
use std::convert::identity;
use std::time::Duration;

use actix_rt::time::Instant;
use meshwork_protocol::store::actors::state::{State, StateKey};
use meshwork_protocol::store::fair_queue::Account;
use meshwork_protocol::store::flows::mailbox::{ChildKind, MailSource};
use meshwork_protocol::store::flows::resume::{FlowChanges, ResumeFlow};
use meshwork_protocol::store::flows::runs::{Continue, ReadFlow, StoredFlow};
use meshwork_protocol::store::flows::signals::PostSignal;
use meshwork_protocol::store::jobs::serial_chunks::{CommitSerialChunk, ReadSerialChunk};
use meshwork_protocol::store::{
    NewJob, ReadSteps, Request, SaveStep, StepRecord, StepValue, StoreError, StoreResult,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use uuid::Uuid;

use super::connection::PgConnection;
use super::database::PgDatabase;
use super::exchange::{AddedJobs, to_json};
use super::flows::children::Claimant;
use super::query::query;
use super::request_queue::PendingRequest;
use super::rows::{EncodedJob, millis, number, saturated, uuid};
use super::session::{AccessMode, PgSession, RetryState};
use super::solo::Solo;

pub(super) const POST: &str = "SELECT meshwork.post($1, $2, $3)";
const POST_STEPS: &str = "SELECT meshwork.post_steps($1, $2, $3)";

/// The response to a signal whose receiver is locked. The first request of a call never gets it.
const BUSY: &str = r#""busy""#;

/// The assumed size of one job's steps, in the units that limit the size of a batch.
const STEPS_UNITS: usize = 7;

/// The most jobs whose steps one call reads, because the steps may be much larger than assumed.
const READS_MAX: usize = 32;

/// A request to `meshwork.post` as JSON, and the function that answers its caller.
pub(super) struct Post {
    /// The cheapest SQL function call that can execute the request.
    call: &'static str,
    pub(super) account: Option<Account>,
    pub(super) deadline: Instant,
    reads_steps: bool,
    json: String,
    claimant: Option<Claimant>,
    solo: Option<Box<Solo>>,
    /// Whether the request locks a job that may be another node's. A later request that waited for
    /// a row could then deadlock.
    locks_receiver: bool,
    pub(super) answer: Box<dyn FnOnce(StoreResult<String>) + Send>,
}

#[derive(Serialize)]
struct StepRow<'a> {
    job: Uuid,
    token: i64,
    name: &'a str,
    result: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    sleep_ms: Option<i64>,
    ran_ms: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    awaits: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    room: Option<usize>,
    renews_attempts: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<u32>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    forgets: Vec<&'a str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    withdraws: Vec<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tie: Option<ChildKind>,
    #[serde(flatten)]
    jobs: Option<AddedJobs<'a>>,
}

/// Parses one response of `meshwork.post`.
pub(super) fn read_reply<T: DeserializeOwned>(json: &str) -> StoreResult<T> {
    let unreadable = |error| StoreError::Failed(format!("a reply cannot be read: {error}"));
    serde_json::from_str(json).map_err(unreadable)
}

impl Post {
    /// Creates a request. `convert` turns the decoded JSON reply into the response.
    fn new<R: Request, T: DeserializeOwned + 'static>(
        json: String,
        asked: PendingRequest<R>,
        convert: fn(T) -> R::Response,
    ) -> Self {
        let read = move |json: String| read_reply(&json).map(convert);
        Self {
            call: POST,
            account: asked.account.clone(),
            deadline: asked.deadline,
            reads_steps: false,
            json,
            claimant: None,
            solo: None,
            locks_receiver: false,
            answer: Box::new(move |reply| asked.answer(reply.and_then(read))),
        }
    }

    fn request(&mut self, database: &PgDatabase) -> Cow<'_, str> {
        match &mut self.claimant {
            Some(claimant) => claimant.stamp_request(database, &self.json).into(),
            None => self.json.as_str().into(),
        }
    }

    /// Returns the size of the request, in the units that limit the size of a batch.
    pub(super) fn units(&self) -> usize {
        1 + STEPS_UNITS * usize::from(self.reads_steps) + self.json.len() / 1_024
    }
}

impl From<PendingRequest<SaveStep>> for Post {
    fn from(asked: PendingRequest<SaveStep>) -> Self {
        let SaveStep {
            claim,
            name,
            value,
            jobs,
            child_kind: tie,
            renews_attempts,
            version,
            forgets,
            withdraws,
            ran_ms,
            owner: _,
        } = &asked.request;
        let (awaits, room) = match value {
            StepValue::Wait { sources, room, .. } => (Some(MailSource::join(sources)), *room),
            _ => (None, None),
        };
        let tie = (!jobs.is_empty()).then_some(*tie);
        let row = StepRow {
            job: uuid(&claim.job),
            token: number(claim.token.0),
            name,
            result: value.result(),
            sleep_ms: value.sleep_ms().map(saturated),
            ran_ms: ran_ms.map(saturated),
            awaits,
            room,
            renews_attempts: *renews_attempts,
            version: *version,
            forgets: forgets.iter().map(|name| &**name).collect(),
            withdraws: withdraws.iter().map(|name| &**name).collect(),
            tie,
            jobs: tie.map(|tie| AddedJobs::new(jobs, tie != ChildKind::Undo)),
        };
        let is_ordinary =
            !renews_attempts && forgets.is_empty() && withdraws.is_empty() && version.is_none();
        let call =
            if is_ordinary && row.awaits.is_none() && tie.is_none() { POST_STEPS } else { POST };
        let solo =
            (is_ordinary && jobs.len() <= 1).then(|| Box::new(Solo::Step(asked.request.clone())));
        let claimant = Claimant::of(&asked.request);
        Self { call, claimant, solo, ..Self::new(to_json(&row), asked, identity) }
    }
}

/// An element of the result of `meshwork.read_steps`.
type StepTuple = (String, u32, u64, Option<String>, Option<i64>, Option<String>);

fn records(steps: Vec<StepTuple>) -> Vec<StepRecord> {
    let record = |(name, attempt, at_ms, result, left_ms, awaits): StepTuple| {
        let left_ms = left_ms.map(|ms| u64::try_from(ms).unwrap_or(0));
        StepRecord::new(name.into(), attempt, at_ms, result.map(Into::into), left_ms)
            .awaiting(awaits.as_deref())
    };
    steps.into_iter().map(record).collect()
}

impl From<PendingRequest<ReadSteps>> for Post {
    fn from(asked: PendingRequest<ReadSteps>) -> Self {
        let json = serde_json::json!({ "job": asked.request.job, "name": asked.request.only });
        Self { reads_steps: true, ..Self::new(json.to_string(), asked, records) }
    }
}

fn flow_query(ResumeFlow { job, known }: &ResumeFlow) -> String {
    let (run, since) = known.map(|(run, token)| (run, number(token.0))).unzip();
    serde_json::json!({ "flow": job, "run": run, "since": since }).to_string()
}

/// The result of `meshwork.read_flow`.
type FlowRow = (u32, u32, u32, bool, bool, Vec<StepTuple>, bool, u64, Vec<String>, bool);

fn changes(row: Option<FlowRow>) -> FlowChanges {
    let Some(row) = row else { return FlowChanges::default() };
    let (run, fresh_run, version, has_compensations, is_cancelled, steps, ..) = row;
    let (.., is_partial, now_ms, quiet, has_output) = row;
    let steps = records(steps);
    let flow =
        StoredFlow { run, fresh_run, version, has_compensations, is_cancelled, has_output, steps };
    FlowChanges { flow, is_partial, now_ms, quiet: quiet.into_iter().map(Into::into).collect() }
}

/// Parses the result of `meshwork.read_flow`.
pub(super) fn read_changes(json: &str) -> StoreResult<FlowChanges> {
    read_reply(json).map(changes)
}

impl From<PendingRequest<ReadFlow>> for Post {
    fn from(asked: PendingRequest<ReadFlow>) -> Self {
        let json = flow_query(&ResumeFlow { job: asked.request.job, known: None });
        Self { reads_steps: true, ..Self::new(json, asked, |row| changes(row).flow) }
    }
}

impl From<PendingRequest<ResumeFlow>> for Post {
    fn from(asked: PendingRequest<ResumeFlow>) -> Self {
        let json = flow_query(&asked.request);
        Self { reads_steps: true, ..Self::new(json, asked, changes) }
    }
}

impl From<PendingRequest<Continue>> for Post {
    fn from(asked: PendingRequest<Continue>) -> Self {
        let Continue { claim, run, arguments, unseen } = &asked.request;
        let json = serde_json::json!({
            "flow": claim.job, "token": number(claim.token.0), "run": run, "payload": &**arguments,
            "withdraws": unseen
        });
        Self::new(json.to_string(), asked, identity)
    }
}

/// A signal in the form that `meshwork.post` takes.
#[derive(Serialize)]
pub(super) struct SignalRow<'a> {
    #[serde(flatten)]
    signal: &'a PostSignal,
    /// The JSON text of [`AddedJobs`].
    pub(super) successor: Option<String>,
}

impl<'a> SignalRow<'a> {
    pub(super) fn of(signal: &'a PostSignal) -> Self {
        let jobs =
            signal.successor.clone().map(|job| [NewJob { claim: false, start: false, ..job }]);
        Self { signal, successor: jobs.map(|jobs| to_json(&AddedJobs::new(&jobs, false))) }
    }
}

impl From<PendingRequest<PostSignal>> for Post {
    fn from(asked: PendingRequest<PostSignal>) -> Self {
        let solo = Some(Box::new(Solo::Signal(asked.request.clone())));
        let (json, locks_receiver) =
            (to_json(&SignalRow::of(&asked.request)), asked.request.successor.is_some());
        Self { solo, locks_receiver, ..Self::new(json, asked, identity) }
    }
}

impl From<PendingRequest<ReadSerialChunk>> for Post {
    fn from(asked: PendingRequest<ReadSerialChunk>) -> Self {
        Self::new(to_json(&asked.request), asked, |(state, jobs): (Option<State>, Vec<String>)| {
            // Stop at the first job whose row cannot be decoded. That job is set aside later, when
            // it is claimed.
            let job = |hex: &String| {
                let byte = |at| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok();
                let record: Vec<u8> = (0..hex.len()).step_by(2).map(byte).collect::<Option<_>>()?;
                Some(EncodedJob::new(&record).ok()?.job(None).ok()?.spec)
            };
            (state.unwrap_or_default(), jobs.iter().map_while(job).collect())
        })
    }
}

#[derive(Serialize)]
struct SerialChunkRow<'a> {
    token: Option<i64>,
    finished: Vec<Uuid>,
    results: Vec<&'a str>,
    #[serde(flatten)]
    key: Option<&'a StateKey>,
    known: Option<i64>,
    version: Option<i64>,
    record: Option<&'a str>,
}

impl From<PendingRequest<CommitSerialChunk>> for Post {
    fn from(asked: PendingRequest<CommitSerialChunk>) -> Self {
        let CommitSerialChunk { leader, followers, change } = &asked.request;
        let first = leader.iter().map(|(claim, result)| (uuid(&claim.job), &**result));
        let (finished, results) =
            first.chain(followers.iter().map(|(job, result)| (uuid(job), &**result))).unzip();
        let changed = change.as_ref().filter(|(_, known, new)| *known != new.version);
        let row = SerialChunkRow {
            token: leader.as_ref().map(|(claim, _)| number(claim.token.0)),
            finished,
            results,
            key: change.as_ref().map(|(key, ..)| key),
            known: change.as_ref().map(|(_, known, _)| *known),
            version: change.as_ref().map(|(.., new)| new.version),
            record: changed.and_then(|(.., new)| new.record.as_deref()),
        };
        Self::new(to_json(&row), asked, identity)
    }
}

/// Executes and answers `posts` in their order, except that signals with a successor come last.
pub(super) async fn send_posts(session: &mut PgSession, mut posts: Vec<Post>, lock_wait: Duration) {
    let last: Vec<_> = posts.extract_if(.., |post| post.locks_receiver).collect();
    posts.extend(last);
    let mut batches = vec![posts];
    let lock_ms = i32::try_from(millis(lock_wait)).unwrap_or(i32::MAX);
    while let Some(mut batch) = batches.pop() {
        if let Some(at) = (0..batch.len()).filter(|at| batch[*at].reads_steps).nth(READS_MAX) {
            batches.push(batch.split_off(at));
        }
        let requests: Vec<_> =
            batch.iter_mut().map(|post| post.request(&session.database)).collect();
        let requests = format!("[{}]", requests.join(","));
        let Some(first) = batch.first() else { continue };
        let sql = if batch.iter().all(|post| post.call == first.call) { first.call } else { POST };
        let call = async |conn: &PgConnection, is_repeat: bool| {
            if let Some(solo) = first.solo.as_ref().filter(|_| batch.len() == 1 && !is_repeat)
                && let Some(call) = solo.call(&conn.database, lock_ms, first.claimant.as_ref())
                && let Some(reply) = conn.call(call).await?.try_get::<_, Option<String>>(0)?
            {
                return Ok(vec![Some(reply)]);
            }
            let epoch = conn.database.epoch();
            let call = query!(sql, epoch, lock_ms, &*requests);
            Ok(conn.call(call).await?.try_get::<_, Vec<Option<String>>>(0)?)
        };
        let deadline = session.deadline_for(batch.iter().map(|post| post.deadline));
        let mut tries = RetryState::new(AccessMode::Idempotent, deadline);
        let replies = session.run(&mut tries, call).await;
        for (nth, post) in batch.iter().enumerate() {
            if let Some(claimant) = post.claimant.as_ref().filter(|_| tries.is_in_doubt) {
                let reply = replies.as_ref().ok().and_then(|all| all.get(nth)?.as_deref());
                claimant.mark_in_doubt(&session.database, reply);
            }
        }
        match replies {
            Ok(replies) => {
                session.database.state().has_advanced |= replies.len() > batch.len();
                let mut busy = Vec::new();
                for (post, reply) in batch.into_iter().zip(replies) {
                    match reply.unwrap_or_default() {
                        reply if reply == BUSY => busy.push(post),
                        reply => (post.answer)(Ok(reply)),
                    }
                }
                batches.extend((!busy.is_empty()).then_some(busy));
            }
            // One bad request must not fail the others, so retry each separately.
            Err(StoreError::Unusable(_)) if batch.len() > 1 => {
                batches.extend(batch.into_iter().rev().map(|post| vec![post]));
            }
            Err(error) => batch.into_iter().for_each(|post| (post.answer)(Err(error.clone()))),
        }
    }
}
