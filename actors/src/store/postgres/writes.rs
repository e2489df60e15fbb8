//! Executes a batch of job updates in one transaction.
//!
//! Updates are grouped by kind, and each kind is one statement over arrays. All statements are sent
//! in one round trip, however many requests and jobs there are. The requests are concurrent, so any
//! order of the kinds is valid.
//!
//! Invariant: a request that requires a lease changes nothing if its owner has none. The owners'
//! rows are locked first, in a mode that blocks reaping but not renewal.
//!
//! An insert may be large, or may have to wait for an uncommitted transaction with the same id or
//! unique key. Such inserts use a separate connection, so that they do not delay job starts and
//! completions.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::rc::Rc;

use actix_rt::time::Instant;
use meshwork_protocol::id::{FencingToken, JobId, NodeId, Owner};
use meshwork_protocol::job::{Cause, Claim, Disposition, JobState};
use meshwork_protocol::store::batch::Lane as Turn;
use meshwork_protocol::store::limits::{ATTEMPT_ERRORS_MAX, BATCH_UNITS_MAX, PRUNE_MAX};
use meshwork_protocol::store::{
    Cancel, Finish, Insert, NewJob, NoteProgress, Prune, Readopt, Release, Replay, Retake, Start,
    StoreError, StoreResult, Transfer, Unstart,
};
use uuid::Uuid;

use super::answers::{Done, Kind, Write, has_unique_key, needs_lease, units};
use super::inserts::Inserts;
use super::lane::{Lane, Pending, Waits};
use super::leases;
use super::place::Place;
use super::queues::set_paused;
use super::relations::Relations;
use super::rows::{claimed_job, millis, number, text, uuid};
use super::session::{Limits, Param, Session, Step, Trouble, Tx, step};
use super::settle::{settle, settle_rest};
use super::starts::Starts;
use super::statements::*;
use crate::store::limits::INSERT_WAIT;

/// Does batches, and answers them.
pub(super) struct Writer {
    session: Session,
    starts: Rc<Starts>,
    /// Where inserts wait that somebody is in the way of.
    inserts: Option<Lane<Write>>,
}

impl Writer {
    /// Waits for nobody's transaction: inserts that would have to go to this lane.
    pub(super) fn hasty(session: Session, starts: Rc<Starts>, inserts: Lane<Write>) -> Self {
        Self { session, starts, inserts: Some(inserts) }
    }

    /// Serves that lane.
    pub(super) fn patient(session: Session, starts: Rc<Starts>) -> Self {
        Self { session, starts, inserts: None }
    }

    pub(super) async fn run(&mut self, batch: Vec<Write>) {
        // An end of a lease comes after what its node has sent before it.
        let is_apart = |write: &Write| {
            matches!(
                write,
                Write::Retire(_) | Write::Prune(_) | Write::NoteProgress(_) | Write::SetPaused(_)
            )
        };
        let (apart, batch): (Vec<Write>, Vec<Write>) = batch.into_iter().partition(is_apart);
        // What a batch has ended is told at its end: nothing of that may live again by then.
        let (replays, batch): (Vec<Write>, Vec<Write>) =
            batch.into_iter().partition(|write| matches!(write, Write::Replay(_)));
        if !batch.is_empty() {
            self.change(batch).await;
        }
        if !replays.is_empty() {
            // Nobody waits for another life of a job.
            settle_rest(&mut self.session, Limits::default()).await;
            self.change(replays).await;
        }
        for write in apart {
            match write {
                Write::Retire(asked) => {
                    let answer = leases::retire(&mut self.session, &asked.request).await;
                    asked.answer(answer);
                }
                Write::Prune(asked) => {
                    let answer = self.session.transact(async |tx| prune(tx, asked.request).await);
                    let answer = answer.await;
                    asked.answer(answer);
                }
                Write::NoteProgress(asked) => {
                    let note = async |tx: &mut Tx<'_>| note_progress(tx, &asked.request).await;
                    let answer = self.session.transact(note).await;
                    asked.answer(answer);
                }
                Write::SetPaused(asked) => {
                    let request = &asked.request;
                    let answer = self.session.transact(async |tx| set_paused(tx, request).await);
                    let answer = answer.await;
                    asked.answer(answer);
                }
                _ => {}
            }
        }
    }

    async fn change(&mut self, mut batch: Vec<Write>) {
        loop {
            // Who is held up then waits after the others.
            let is_hasty = batch.len() > 1 && batch.iter().any(has_unique_key);
            let error = match self.transact(&batch, is_hasty).await {
                Ok(done) => return done.answer(batch),
                Err(error) => error,
            };
            let tried = batch.len();
            batch = self.hand_over(batch);
            if batch.is_empty() {
                return;
            }
            if batch.len() == tried {
                return self.change_each(batch, &error).await;
            }
        }
    }

    /// Where somebody was in the way of a batch, its inserts wait for that elsewhere. Returns the rest.
    fn hand_over(&self, batch: Vec<Write>) -> Vec<Write> {
        let Some(inserts) = self.inserts.as_ref().filter(|_| self.session.was_held_up()) else {
            return batch;
        };
        let mut rest = Vec::new();
        for write in batch {
            match write {
                Write::Insert(asked) => {
                    let units = units(&asked.request);
                    inserts.push(Turn::Write, units, Write::Insert(asked));
                }
                write => rest.push(write),
            }
        }
        rest
    }

    /// What the server refuses may be the fault of one request: so each is done alone, for as long as a request may
    /// wait, and one fails, not its neighbours. Those that somebody is in the way of come last.
    async fn change_each(&mut self, batch: Vec<Write>, error: &StoreError) {
        if batch.len() == 1 || !self.session.is_connected() {
            return fail(batch, error);
        }
        let until = Instant::now() + self.session.busy_wait();
        let mut next = batch;
        for is_hasty in [true, false] {
            for write in std::mem::take(&mut next) {
                let alone = vec![write];
                let changed = if Instant::now() < until {
                    self.transact(&alone, is_hasty).await
                } else {
                    Err(StoreError::Busy("timed out waiting for earlier requests to finish".into()))
                };
                match changed {
                    Ok(done) => done.answer(alone),
                    Err(_) if is_hasty && self.session.was_held_up() => next.extend(alone),
                    Err(error) => fail(alone, &error),
                }
            }
        }
    }

    async fn transact(&mut self, batch: &[Write], is_hasty: bool) -> StoreResult<Done> {
        let asked = Asks::of(batch);
        let jobs = || asked.inserts.iter().map(|(job, _)| &*job.spec);
        self.session.know(asked.nodes(), jobs().map(|job| &job.handler)).await?;
        self.session.know_queues(jobs()).await?;
        let starts = asked.inserts.len() + asked.changes.get(&Kind::Start).map_or(0, Vec::len);
        let starts = self.starts.take(starts);
        let many = asked.inserts.len().saturating_sub(BATCH_UNITS_MAX);
        let longer = INSERT_WAIT * u32::try_from(many).unwrap_or(u32::MAX);
        let limits = Limits { longer, is_hasty };
        let execute = async |tx: &mut Tx<'_>| asked.execute(tx, starts.start).await;
        let done = self.session.transact_within(limits, execute).await;
        if done.is_err() {
            self.starts.note_failure(&self.session, starts);
        }
        done
    }
}

async fn prune(tx: &mut Tx<'_>, Prune { state, age, max }: Prune) -> Result<usize, Trouble> {
    if !state.is_final() {
        return Ok(0);
    }
    let (state, max) = (i16::from(state.number()), max.min(PRUNE_MAX) as i64);
    let [removed] = tx.run([step!(PRUNE, state, millis(age), max)]).await?;
    Ok(removed.len())
}

async fn note_progress(tx: &mut Tx<'_>, m: &NoteProgress) -> Result<usize, Trouble> {
    let ids: Vec<Uuid> = m.progress.iter().map(|(claim, _)| uuid(&claim.job)).collect();
    let tokens: Vec<i64> = m.progress.iter().map(|(claim, _)| number(claim.token.0)).collect();
    let texts: Vec<String> = m.progress.iter().map(|(_, said)| said.to_string()).collect();
    let [noted] = tx.run([step!(NOTE_PROGRESS, ids, tokens, texts)]).await?;
    Ok(noted.len())
}

fn fail(batch: Vec<Write>, error: &StoreError) {
    batch.into_iter().for_each(|write| write.fail(error.clone()));
}

/// One change, with what its kind needs.
#[derive(Clone, Copy)]
struct Change<'a> {
    job: JobId,
    token: u64,
    owner: Option<&'a Owner>,
    /// Who has the claim then.
    taker: Option<&'a Owner>,
    end: Option<&'a Disposition>,
}

impl<'a> Change<'a> {
    fn of(claim: &Claim, owner: Option<&'a Owner>) -> Self {
        Self { job: claim.job, token: claim.token.0, owner, taker: None, end: None }
    }
}

/// What a batch asks for.
#[derive(Default)]
struct Asks<'a> {
    /// With the owner, where any of its request's jobs is to be claimed.
    inserts: Vec<(&'a NewJob, Option<&'a Owner>)>,
    changes: BTreeMap<Kind, Vec<Change<'a>>>,
    /// Owners that need a lease.
    owners: BTreeSet<&'a Owner>,
    /// Jobs that are asked for whole.
    whole: HashSet<JobId>,
}

impl<'a> Asks<'a> {
    fn of(batch: &'a [Write]) -> Self {
        let mut asks = Self::default();
        for write in batch {
            asks.add(write);
        }
        asks
    }

    fn add(&mut self, write: &'a Write) {
        let hand_on = |from, to, claims: &[Claim]| {
            let change = |claim| Change { taker: Some(to), ..Change::of(claim, Some(from)) };
            claims.iter().map(change).collect::<Vec<_>>()
        };
        let of = |owner, claims: &[Claim]| {
            claims.iter().map(|claim| Change::of(claim, Some(owner))).collect::<Vec<_>>()
        };
        let (kind, changes) = match write {
            Write::Insert(Pending { request: Insert { owner, jobs }, .. }) => {
                let owner = needs_lease(jobs).then_some(owner);
                self.owners.extend(owner);
                self.inserts.extend(jobs.iter().map(|job| (job, owner)));
                return;
            }
            Write::Start(Pending { request: Start { owner, claims }, .. }) => {
                self.owners.insert(owner);
                (Kind::Start, of(owner, claims))
            }
            Write::Unstart(Pending { request: Unstart { owner, claims }, .. }) => {
                (Kind::Unstart, of(owner, claims))
            }
            Write::Release(Pending { request: Release { owner, claims }, .. }) => {
                (Kind::Release, of(owner, claims))
            }
            Write::Transfer(Pending { request: Transfer { from, to, claims, fetch }, .. }) => {
                self.owners.insert(to);
                self.whole.extend(fetch);
                (Kind::HandOn, hand_on(from, to, claims))
            }
            Write::Retake(Pending { request: Retake { owner, claims }, .. }) => {
                self.owners.insert(owner);
                (Kind::HandOn, hand_on(owner, owner, claims))
            }
            Write::Readopt(Pending { request: Readopt { owner, claims }, .. }) => {
                self.owners.insert(owner);
                self.whole.extend(claims.iter().map(|claim| claim.job));
                (Kind::HandOn, hand_on(owner, owner, claims))
            }
            Write::Finish(Pending { request: Finish { ended }, .. }) => {
                let changes = ended.iter().map(|ended| {
                    let end = Some(&ended.disposition);
                    Change { end, ..Change::of(&ended.claim, None) }
                });
                (Kind::Finish, changes.collect())
            }
            Write::Retire(_) | Write::Prune(_) | Write::NoteProgress(_) | Write::SetPaused(_) => {
                return;
            }
            Write::Cancel(Pending { request: Cancel { jobs }, .. }) => (Kind::Cancel, by_job(jobs)),
            Write::Replay(Pending { request: Replay { jobs }, .. }) => (Kind::Replay, by_job(jobs)),
        };
        self.changes.entry(kind).or_default().extend(changes);
    }

    /// Nodes that are named.
    fn nodes(&self) -> impl Iterator<Item = &NodeId> {
        let changes = self.changes.values().flatten();
        let changes = changes.flat_map(|change| [change.owner, change.taker]).flatten();
        let owners = self.owners.iter().copied().chain(changes).map(|owner| &owner.node);
        owners.chain(self.inserts.iter().map(|(job, _)| &job.affinity))
    }

    async fn execute(&self, tx: &mut Tx<'_>, first_start: i64) -> Result<Done, Trouble> {
        let place = tx.place.clone();
        let owners: Vec<&Owner> = self.owners.iter().copied().collect();
        let seqs: Vec<i32> = owners.iter().map(|owner| place.node(&owner.node)).collect();
        let generations: Vec<i64> = owners.iter().map(|owner| number(owner.generation.0)).collect();
        let mut steps = vec![step!(LIVE, seqs, generations)];
        let inserts = Inserts(&self.inserts);
        let before = steps.len();
        steps.extend(inserts.steps(&place, first_start));
        let inserting = steps.len() - before;
        let first_start = first_start + i64::try_from(self.inserts.len()).unwrap_or_default();
        let mut sent = Vec::new();
        for (&kind, changes) in &self.changes {
            for round in rounds(kind, changes) {
                if kind == Kind::Finish {
                    let noted = note_errors(changes, &round);
                    sent.extend(noted.iter().map(|_| None));
                    steps.extend(noted);
                }
                steps.push(statement(&place, kind, changes, &round, first_start));
                sent.push(Some((kind, round)));
            }
        }
        if !self.whole.is_empty() {
            steps.push(step!(WHOLE, self.whole.iter().map(uuid).collect::<Vec<_>>()));
        }
        let mut rows = tx.run_all(&steps).await?.into_iter();

        let mut done = Done::default();
        for row in rows.next().iter().flatten() {
            done.live.insert(owners[nth(row)?].clone());
        }
        let inserted: Vec<_> = rows.by_ref().take(inserting).collect();
        let mut inserted = inserts.outcomes(tx, &inserted, &done.live).await?;
        for (kind, changes) in &self.changes {
            done.changed.insert(*kind, vec![false; changes.len()]);
        }
        let (mut unsettled, mut rest) = (Vec::new(), Vec::new());
        for sent in sent {
            let answer = rows.next();
            let Some((kind, round)) = sent else { continue };
            let changed = done.changed.entry(kind).or_default();
            for row in answer.iter().flatten() {
                let at = round[nth(row)?];
                changed[at] = true;
                let job = self.changes[&kind][at].job;
                if kind.may_end() && row.try_get(1)? {
                    unsettled.push(uuid(&job));
                }
                if kind == Kind::Cancel {
                    let node: Option<&str> = row.try_get(2)?;
                    done.cancelling
                        .extend(node.and_then(|node| Some((job, NodeId::new(node).ok()?))));
                }
            }
        }
        if let Some(starts) = self.changes.get(&Kind::Start) {
            // Hardly any is ever refused.
            let refused = (0..starts.len()).filter(|at| !done.changed[&Kind::Start][*at]);
            let refused: Vec<usize> = refused.collect();
            if !refused.is_empty() {
                let back = statement(&place, Kind::Start, starts, &refused, first_start);
                rest.push(Step { sql: HOLD_BACK, ..back });
            }
        }
        for row in rows.flatten() {
            // One that cannot be read is taken by nobody, and set aside when it is claimed.
            if let Ok(job) = claimed_job(&row) {
                done.whole.insert(job.spec.id, job);
            }
        }
        let mut relations = Relations::of(&self.inserts, &inserted);
        rest.extend(relations.steps());
        unsettled.extend(relations.unsettled());
        if !unsettled.is_empty() {
            rest.push(settle(unsettled));
        }
        let arrive = relations.arrive(&place);
        let arrives = arrive.is_some();
        rest.extend(arrive);
        if !rest.is_empty() {
            let answers = tx.run_all(&rest).await?;
            if let Some(arrived) = answers.last().filter(|_| arrives) {
                relations.note_claims(arrived, &mut inserted)?;
            }
        }
        done.inserted = inserted.into();
        Ok(done)
    }
}

/// Changes of jobs whose claims do not matter.
fn by_job<'a>(jobs: &[JobId]) -> Vec<Change<'a>> {
    let claim = |job: &JobId| Claim { job: *job, token: FencingToken(0) };
    jobs.iter().map(|job| Change::of(&claim(job), None)).collect()
}

/// The place in an array that a row tells, counted from 0.
fn nth(row: &tokio_postgres::Row) -> Result<usize, tokio_postgres::Error> {
    let nth: i64 = row.try_get(0)?;
    Ok(usize::try_from(nth).unwrap_or_default().saturating_sub(1))
}

/// The places of these changes, so that each job is in a round but once: a statement changes a row once, and
/// the next claim may name the token that this change gives. In the order of their ids, in which all lock rows.
fn rounds(kind: Kind, changes: &[Change<'_>]) -> Vec<Vec<usize>> {
    if kind == Kind::Replay {
        // Of several with one unique key the first lives again.
        return (0..changes.len()).map(|at| vec![at]).collect();
    }
    let mut next: HashMap<JobId, usize> = HashMap::with_capacity(changes.len());
    let mut rounds: Vec<Vec<usize>> = Vec::new();
    for (at, change) in changes.iter().enumerate() {
        let round = next.entry(change.job).or_default();
        if rounds.len() == *round {
            rounds.push(Vec::new());
        }
        rounds[*round].push(at);
        *round += 1;
    }
    for round in &mut rounds {
        round.sort_unstable_by_key(|at| changes[*at].job);
    }
    rounds
}

fn statement<'a>(
    place: &Place,
    kind: Kind,
    changes: &[Change<'a>],
    round: &[usize],
    first_start: i64,
) -> Step<'a> {
    let of = || round.iter().map(|&at| changes[at]);
    let owner = |owner: Option<&Owner>| {
        owner.map_or((-1, -1), |owner| (place.node(&owner.node), number(owner.generation.0)))
    };
    let ids: Param<'_> = Box::new(of().map(|change| uuid(&change.job)).collect::<Vec<_>>());
    let tokens: Param<'_> = Box::new(of().map(|change| number(change.token)).collect::<Vec<_>>());
    let owners = || -> [Param<'_>; 2] {
        let (owners, generations): (Vec<_>, Vec<_>) =
            of().map(|change| owner(change.owner)).unzip();
        [Box::new(owners), Box::new(generations)]
    };
    let (sql, mut values): (_, Vec<Param<'a>>) = match kind {
        Kind::Cancel => return Step { sql: CANCEL, values: vec![ids] },
        Kind::Replay => return Step { sql: REPLAY, values: vec![ids] },
        Kind::Finish => {
            let ends: Vec<&Disposition> = of().filter_map(|change| change.end).collect();
            let states: Vec<i16> =
                ends.iter().map(|end| i16::from(state_after(end).number())).collect();
            let uncounted = ends.iter().map(|end| matches!(end, Disposition::GivenUp { .. }));
            let uncounted: Vec<i32> = uncounted.map(i32::from).collect();
            let delays: Vec<i64> = ends.iter().map(|end| delay_ms(end)).collect();
            let words: Vec<_> = ends.iter().map(|end| text(end.text())).collect();
            let causes = ends.iter().map(|end| match end {
                Disposition::Interrupted(_) => Cause::Interrupted as i16,
                _ => 0,
            });
            let causes: Vec<i16> = causes.collect();
            let ends: [Param<'a>; 5] = [
                Box::new(states),
                Box::new(uncounted),
                Box::new(delays),
                Box::new(words),
                Box::new(causes),
            ];
            (FINISH, ends.into())
        }
        Kind::HandOn => {
            let (takers, generations): (Vec<_>, Vec<_>) =
                of().map(|change| owner(change.taker)).unzip();
            let [owners, of_owners] = owners();
            (HAND_ON, vec![owners, of_owners, Box::new(takers), Box::new(generations)])
        }
        Kind::Start | Kind::Unstart | Kind::Release => {
            let sql = match kind {
                Kind::Start => START,
                Kind::Unstart => UNSTART,
                _ => RELEASE,
            };
            let number = |&at: &usize| first_start + i64::try_from(at).unwrap_or_default();
            let [owners, generations] = owners();
            let numbers: Vec<i64> = round.iter().map(number).collect();
            (sql, vec![owners, generations, Box::new(numbers)])
        }
    };
    values.splice(0..0, [ids, tokens]);
    Step { sql, values }
}

/// Puts the errors of ends on record, before the rows forget whose these jobs were.
fn note_errors<'a>(changes: &[Change<'a>], round: &[usize]) -> Vec<Step<'a>> {
    let (mut ids, mut tokens, mut words) = (Vec::new(), Vec::new(), Vec::new());
    for change in round.iter().map(|&at| changes[at]) {
        if let Some(end) = change.end
            && !matches!(end, Disposition::Succeeded(_) | Disposition::Cancelled)
        {
            ids.push(uuid(&change.job));
            tokens.push(number(change.token));
            words.push(text(end.text()));
        }
    }
    if ids.is_empty() {
        return Vec::new();
    }
    vec![
        step!(NOTE_ERRORS, ids.clone(), tokens, words),
        step!(FORGET_ERRORS, ids, ATTEMPT_ERRORS_MAX as i64),
    ]
}

/// The state that follows an end.
fn state_after(end: &Disposition) -> JobState {
    match end {
        Disposition::Succeeded(_) => JobState::Succeeded,
        Disposition::Dead(_) | Disposition::Interrupted(_) => JobState::Dead,
        Disposition::Cancelled => JobState::Cancelled,
        Disposition::RetryAfter { .. } | Disposition::GivenUp { .. } => JobState::Failed,
    }
}

/// In how many milliseconds the next attempt is due.
fn delay_ms(end: &Disposition) -> i64 {
    match end {
        Disposition::RetryAfter { delay, .. } | Disposition::GivenUp { delay, .. } => {
            i64::try_from(delay.as_micros().div_ceil(1_000)).unwrap_or(i64::MAX)
        }
        _ => 0,
    }
}
