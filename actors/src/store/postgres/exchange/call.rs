//! Builds the call of `meshwork.exchange` for a batch of requests.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use indexmap::IndexMap;
use meshwork_protocol::id::{FencingToken, JobId, Owner};
use meshwork_protocol::job::Postponement;
use meshwork_protocol::job::{Claim, Disposition, JobState};
use meshwork_protocol::store::FinishedAttempt;
use meshwork_protocol::store::jobs::attempts::AttemptDetails;
use uuid::Uuid;

use super::change::{ExchangeRequest, needs_lease};
use super::json::{
    ClaimRow, JobRow, RareParameters, Reassigned, Released, TakenClaim, Undo, debounced, demands,
    relate, to_json,
};
use super::signal::SignalPart;
use crate::store::postgres::bounds::NOTIFIED_MESSAGES_MAX;
use crate::store::postgres::database::PgDatabase;
use crate::store::postgres::notices::NoticeListener;
use crate::store::postgres::query::{Query, query};
use crate::store::postgres::rows::{millis, number, text, uuid};

const EXCHANGE: &str = "SELECT * FROM meshwork.exchange(\
    $1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16, $17, $18, $19, $20, $21, \
    $22, $23, $24)";

/// The parameters of one exchange. A retry sends the same parameters.
pub(super) struct ExchangeCall<'a> {
    pub(super) owner: Option<&'a Owner>,
    pub(super) stamps: RangeInclusive<i64>,
    /// The earlier exchanges that this one undoes, each identified by its first stamp.
    pub(super) undone: Vec<i64>,
    pub(super) lock_wait: Duration,
    rare: Option<String>,
    new_jobs: Option<String>,
    arguments: Vec<&'a str>,
    /// The started jobs get the stamps that follow this one. The claimed jobs get the next stamps
    /// after that.
    start_stamp: i64,
    starts: ClaimColumns,
    ends: CompletionColumns<'a>,
    claim: Option<String>,
    pub(super) signal: Option<&'a SignalPart>,
}

#[derive(Default)]
struct ClaimColumns {
    ids: Vec<Uuid>,
    tokens: Vec<i64>,
}

impl ClaimColumns {
    fn push(&mut self, claim: &Claim) {
        self.ids.push(uuid(&claim.job));
        self.tokens.push(number(claim.token.0));
    }
}

#[derive(Default)]
struct CompletionColumns<'a> {
    claims: ClaimColumns,
    listed: HashSet<Claim>,
    states: Vec<i16>,
    delays_ms: Vec<i64>,
    aheads_ms: Vec<Option<i64>>,
    runs_ms: Vec<Option<i64>>,
    /// The attempts' logs, by position.
    logs: IndexMap<usize, &'a str>,
    are_interrupted: Vec<bool>,
    postponements: Vec<Option<i16>>,
    texts: Vec<Cow<'a, str>>,
}

impl<'a> CompletionColumns<'a> {
    fn push(
        &mut self,
        FinishedAttempt { claim, disposition }: &'a FinishedAttempt,
        run: Option<&'a AttemptDetails>,
    ) {
        let (state, delay, is_interrupted) = match disposition {
            Disposition::Succeeded(_) => (JobState::Succeeded, Duration::ZERO, false),
            Disposition::Dead(_) => (JobState::Dead, Duration::ZERO, false),
            Disposition::Interrupted(_) => (JobState::Dead, Duration::ZERO, true),
            Disposition::Cancelled => (JobState::Cancelled, Duration::ZERO, false),
            Disposition::RetryAfter { delay, .. } => (JobState::Failed, *delay, false),
            Disposition::Snoozed { delay, .. } => (JobState::Scheduled, *delay, true),
            Disposition::GivenUp { delay, .. } => (JobState::Failed, *delay, true),
        };
        // Only the first result of a claim counts. No job runs with the token 0.
        let is_first = self.listed.insert(*claim);
        self.claims
            .push(&Claim { token: FencingToken(claim.token.0 * u64::from(is_first)), ..*claim });
        self.states.push(state.number().into());
        self.delays_ms.push(i64::try_from(delay.as_micros().div_ceil(1_000)).unwrap_or(i64::MAX));
        self.aheads_ms.push(run.map(|it| it.ahead_ms.into()));
        self.runs_ms.push(run.map(|it| it.ran_ms.into()));
        if let Some(log) = run.and_then(|it| it.log.as_deref()) {
            self.logs.insert(self.states.len(), log);
        }
        self.are_interrupted.push(is_interrupted);
        self.postponements.push(disposition.postponement().map(Postponement::number));
        self.texts.push(text(disposition.text()));
    }
}

impl<'a> ExchangeCall<'a> {
    /// Builds the parameters from requests that [fit in one exchange](ExchangeRequest::fits).
    pub(super) fn new(
        database: &PgDatabase,
        changes: &'a [ExchangeRequest],
        lock_wait: Duration,
        has_tidied: bool,
    ) -> Self {
        let (mut jobs, mut rows, mut claim, mut signal) = (Vec::new(), Vec::new(), None, None);
        let (mut rare, mut starts, mut ends) =
            (RareParameters::default(), ClaimColumns::default(), CompletionColumns::default());
        let mut rounds = HashMap::<JobId, usize>::new();
        let mut take = |from: &'a Owner, claims: &[Claim], is_wanted: &dyn Fn(&JobId) -> bool| {
            rare.taken.extend(claims.iter().map(|Claim { job, token }| TakenClaim {
                id: uuid(job),
                token: number(token.0),
                round: *rounds.entry(*job).and_modify(|round| *round += 1).or_default(),
                node: from.node.as_str(),
                generation: number(from.generation.0),
                is_wanted: is_wanted(job),
            }));
        };
        let mut release = |claims: &[Claim], is_started, due_for: Option<Duration>| {
            rare.released.extend(claims.iter().map(|Claim { job, token }| Released {
                id: uuid(job),
                token: number(token.0),
                is_started,
                due_for_ms: due_for.map(millis),
            }));
        };
        for change in changes {
            match change {
                ExchangeRequest::Insert(asked) => {
                    let (insert, is_fenced) = (&asked.request, needs_lease(&asked.request));
                    jobs.extend(&insert.jobs);
                    let row = |job| JobRow::new(job, &insert.owner.node, is_fenced);
                    rows.extend(insert.jobs.iter().map(row));
                }
                ExchangeRequest::ClaimDue(asked) => claim = Some(ClaimRow::new(&asked.request.0)),
                ExchangeRequest::Signal(asked) => signal = Some(&asked.request),
                ExchangeRequest::Start(asked) => {
                    asked.request.claims.iter().for_each(|it| starts.push(it));
                }
                ExchangeRequest::Finish(asked) => {
                    for (nth, ended) in asked.request.ended.iter().enumerate() {
                        ends.push(ended, asked.request.runs.get(nth));
                    }
                    rare.reassigned.extend(asked.request.reassigned.iter().map(|(claim, node)| {
                        Reassigned {
                            id: uuid(&claim.job),
                            token: number(claim.token.0),
                            node: node.as_str(),
                        }
                    }));
                }
                ExchangeRequest::Release(asked) => release(&asked.request.claims, false, None),
                ExchangeRequest::Unstart(asked) => {
                    release(&asked.request.claims, true, asked.request.due_for);
                }
                ExchangeRequest::Transfer(asked) => {
                    let transfer = &asked.request;
                    take(&transfer.from, &transfer.claims, &|job| transfer.fetch.contains(job));
                }
                ExchangeRequest::Retake(asked) => {
                    take(&asked.request.owner, &asked.request.claims, &|_| false);
                }
                ExchangeRequest::Readopt(asked) => {
                    take(&asked.request.owner, &asked.request.claims, &|_| true);
                }
            }
        }
        rare.logs = std::mem::take(&mut ends.logs);
        rare.related = relate(&jobs, &mut rows);
        rare.debounced = debounced(&rows);
        rare.demands = demands(&rows);

        let owner = changes.iter().find_map(ExchangeRequest::owner);
        if owner.is_some_and(|it| it.generation.0 == 0) && jobs.len() <= NOTIFIED_MESSAGES_MAX {
            for (row, job) in rows.iter_mut().zip(&jobs) {
                row.notice = database.message_notices().write(&job.spec);
            }
        }
        let claimed = claim.as_ref().map_or(0, |claim| claim.max);
        let stamps = database.stamps(jobs.len() + rare.taken.len() + starts.ids.len() + claimed);
        let mut state = database.state();
        let doubts = state
            .stamps_in_doubt
            .iter()
            .filter(|(node, _)| owner.is_some_and(|me| me.node == *node))
            // The exchange of a signal may be skipped.
            .filter(|_| signal.is_none());
        rare.undo = doubts.map(|(_, of)| Undo { first: *of.start(), last: *of.end() }).collect();
        if let Some(claim) = &mut claim {
            let is_in_window = state.listener.as_ref().is_some_and(NoticeListener::is_in_window);
            claim.patience_ms = claim.patience_ms.filter(|_| is_in_window);
            claim.has_tidied = has_tidied;
            claim.follow(&state.planner);
            claim.searches_below_floors |=
                signal.is_none() && std::mem::take(&mut state.has_advanced);
        }
        drop(state);
        let is_plain = |it: &ExchangeRequest| matches!(it, ExchangeRequest::Insert(asked) if asked.request.is_plain());
        if let Some(first) = rows.first_mut() {
            first.is_plain = rare.undo.is_empty() && changes.iter().all(is_plain);
        }
        Self {
            owner,
            start_stamp: stamps.start() - 1 + (jobs.len() + rare.taken.len()) as i64,
            stamps,
            undone: rare.undo.iter().map(|undo| undo.first).collect(),
            lock_wait,
            rare: Some(to_json(&rare)).filter(|rare| rare != "{}"),
            new_jobs: (!rows.is_empty()).then(|| to_json(&rows)),
            arguments: jobs.iter().map(|job| &*job.spec.arguments).collect(),
            starts,
            ends,
            claim: claim.as_ref().map(to_json),
            signal,
        }
    }

    pub(super) fn has_rare_lists(&self) -> bool {
        self.rare.is_some()
    }

    pub(super) fn lock_ms(&self) -> i32 {
        i32::try_from(self.lock_wait.as_millis()).unwrap_or(i32::MAX).max(1)
    }

    pub(super) fn inserts(&self) -> usize {
        self.arguments.len()
    }

    pub(super) fn query(&self, database: &PgDatabase, is_repeat: bool) -> Query<'_> {
        fn some<T>(values: &[T]) -> Option<&[T]> {
            Some(values).filter(|values| !values.is_empty())
        }
        let Self { owner, starts, ends, .. } = self;
        let exchange = query!(
            EXCHANGE,
            database.epoch(),
            owner.map(|owner| owner.node.as_str()),
            owner.map(|owner| number(owner.generation.0)),
            self.stamps.start() - 1,
            is_repeat,
            self.lock_ms(),
            self.rare.as_deref(),
            self.new_jobs.as_deref(),
            some(&self.arguments),
            self.start_stamp,
            some(&starts.ids),
            some(&starts.tokens),
            some(&ends.claims.ids),
            some(&ends.claims.tokens),
            some(&ends.states),
            some(&ends.delays_ms),
            some(&ends.aheads_ms),
            some(&ends.runs_ms),
            some(&ends.are_interrupted),
            some(&ends.postponements),
            some(&ends.texts),
            self.start_stamp + starts.ids.len() as i64,
            self.claim.as_deref(),
            database.claim_memo(),
        );
        match self.signal {
            Some(signal) => signal.around(exchange),
            None => exchange,
        }
    }
}
