//! Reads and writes the SQLite rows with which the `protocol` crate enforces mesh-wide limits.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use meshwork_protocol::fair::{BlockedKinds, ClaimFilter};
use meshwork_protocol::id::{JobId, Tenant};
use meshwork_protocol::job::{ClaimedJob, JobSpec};
use meshwork_protocol::store::jobs::affinity::Claimed;
use meshwork_protocol::store::jobs::claims::{ClaimReport, DueJob};
use meshwork_protocol::store::limits::bounds::{BUCKETS_FORGOTTEN_MAX, PAUSES_FORGOTTEN_MAX};
use meshwork_protocol::store::limits::gates::{
    self, Bucket, Gate, GateRows, GatedJobs, InsertAdmission, JobSortKey, Names, ON_PERMIT,
    ParkedJob, ResumingFlow, ResumingFlows, Rules, Saving, Starts, WaitingJobs, Wake, first_queued,
};
use meshwork_protocol::store::limits::rules::LimitScope;
use meshwork_protocol::store::limits::turns::{KeyRound, LowerTurns};
use meshwork_protocol::store::{ClaimDue, HandlerQueue};
use meshwork_protocol::time::micros;
use rusqlite::{OptionalExtension, Params, Row};

use crate::store::sqlite::columns::{name, number, unsigned};
use crate::store::sqlite::database::{LaneSeqs, Tx};
use crate::store::sqlite::jobs::due::{
    self, DueRows, NEXT_HANDLER, is_invalid_row, select, set_aside,
};
use crate::store::sqlite::jobs::rows::{BY_SEQ, claimed_job, limit_costs};

/// The `due_by` of a parked job. The statements use its literal value.
pub(crate) const PARKED: i8 = -7;

pub(crate) const HELD_NAMES: &str = sql!("
    SELECT s.limit_key, s.tenant, h.queue, h.name, s.state = " RUNNING ", s.seq, (s.postponement <= " REPLAY ") IS 1 AND s.error IS NULL,
        s.limit_costs
    FROM job_states s INDEXED BY held CROSS JOIN handlers h ON h.seq = s.handler
    WHERE s.state IN (" CLAIMED ", " RUNNING ")");
pub(crate) const NAMES: &str = sql!("
    SELECT s.limit_key, s.tenant, h.queue, h.name, s.state = " QUEUED ", s.due_by = -7 AND s.state IN (" SCHEDULED ", " FAILED "), s.due_ms,
        (s.postponement <= " REPLAY ") IS 1 AND s.error IS NULL, s.limit_costs
    FROM jobs j CROSS JOIN job_states s ON s.seq = j.seq CROSS JOIN handlers h ON h.seq = s.handler
    WHERE j.id = ?1");
const BUCKET: &str =
    "SELECT full_at_us, interval_us FROM limit_buckets WHERE scope = ?1 AND name = ?2";
/// Returns the bucket with a null lane, and the savings.
const BUCKET_AND_SAVINGS: &str = "
    SELECT full_at_us, interval_us, NULL, NULL, NULL, NULL, NULL FROM limit_buckets WHERE scope = ?1 AND name = ?2
    UNION ALL SELECT saved_priority, saved_since_ms, saved_seq, handler, saved_tokens, saved_until_ms, is_kept FROM limit_wakes
    WHERE ?1 = 0 AND limit_key = ?2 AND saved_tokens IS NOT NULL";
const SAVE: &str = "
    UPDATE limit_wakes SET (saved_tokens, saved_until_ms, saved_priority, saved_since_ms, saved_seq, is_kept) = (?3, ?4, ?5, ?6, ?7, ?8)
    WHERE limit_key = ?1 AND handler = ?2";
const SET_BUCKET: &str = "INSERT OR REPLACE INTO limit_buckets VALUES (?1, ?2, ?3, ?4)";
/// Looks for a full bucket or a pause that has ended. `?1` is in microseconds.
const ANY_OBSOLETE: &str = "
    SELECT 1 FROM limit_buckets WHERE full_at_us <= ?1
    UNION ALL SELECT 1 FROM meshwork_limit_pauses WHERE end_ms <= ?1 / 1000";
/// Deletes the `?2` pauses that ended first, and any that ended at the same time as the last of them.
const FORGET_PAUSES: &str = "
    DELETE FROM meshwork_limit_pauses INDEXED BY meshwork_pause_ends WHERE end_ms <= coalesce((
        SELECT end_ms FROM meshwork_limit_pauses WHERE end_ms <= ?1 ORDER BY end_ms LIMIT 1 OFFSET ?2 - 1
    ), ?1)";
pub(crate) const FORGET_BUCKETS: &str = "
    DELETE FROM limit_buckets INDEXED BY filling WHERE full_at_us <= coalesce((
        SELECT full_at_us FROM limit_buckets WHERE full_at_us <= ?1 ORDER BY full_at_us LIMIT 1 OFFSET ?2 - 1
    ), ?1)";
const HAS_WAKE: &str = "SELECT 1 FROM limit_wakes WHERE limit_key = ?1 AND handler = ?2";
const HAS_WAKES: &str = "SELECT 1 FROM limit_wakes";
const NEXT_WAKING: &str =
    "SELECT handler FROM limit_wakes WHERE handler > ?1 ORDER BY handler LIMIT 1";
pub(crate) const WAKES: &str = "
    SELECT limit_key, at_ms FROM limit_wakes INDEXED BY waking
    WHERE handler = ?1 AND at_ms BETWEEN ?2 AND ?3 ORDER BY at_ms, limit_key LIMIT ?4";
const SET_WAKE: &str = "
    INSERT INTO limit_wakes (limit_key, handler, at_ms) VALUES (?1, ?2, ?3)
    ON CONFLICT DO UPDATE SET at_ms = ?3 WHERE at_ms <> ?3";
const REMOVE_WAKE: &str = "DELETE FROM limit_wakes WHERE limit_key = ?1 AND handler = ?2";
const LANES_OF_KEY: &str = "SELECT handler FROM limit_wakes WHERE limit_key = ?1";
const MOVE_WAKES: &str = "UPDATE limit_wakes SET at_ms = ?2 WHERE limit_key = ?1 AND at_ms <> ?2";
/// Parks a job. A job with an error is parked as failed, because the `error` of a scheduled job is
/// read as a snooze reason.
const PARK: &str = sql!("UPDATE job_states SET state = iif(error IS NULL, " SCHEDULED ", " FAILED "), due_by = -7, limit_key = ?2 WHERE seq = ?1");
const WAITING_AT: &str = sql!("
    SELECT priority, due_ms, seq, tenant, limit_key FROM job_states
    WHERE seq = ?1 AND handler + 0 = ?2 AND limit_costs IS NOT NULL AND limit_key IS NOT NULL
        AND (state = " QUEUED " OR due_by = -7 AND state IN (" SCHEDULED ", " FAILED "))");
macro_rules! parked {
    ($rest:literal) => {
        concat!(
            sql!("SELECT priority, due_ms, seq, tenant, limit_costs FROM job_states INDEXED BY parked
            WHERE due_by = -7 AND state IN (" SCHEDULED ", " FAILED ") AND handler = ?1 AND limit_key = ?2 "),
            $rest
        )
    };
}
pub(crate) const PARKED_JOBS: &str =
    parked!("ORDER BY priority DESC, tenant, due_ms, seq LIMIT ?3");
pub(crate) const PARKED_AFTER: &str =
    parked!("AND priority = ?4 AND tenant > ?5 ORDER BY tenant, due_ms, seq LIMIT ?3");
pub(crate) const PARKED_BELOW: &str =
    parked!("AND priority < ?3 ORDER BY priority DESC, tenant, due_ms, seq LIMIT 1");
pub(crate) const LAST_PARKED: &str = parked!("AND priority = ?3 ORDER BY tenant DESC LIMIT 1");
const UNPARK: &str =
    sql!("UPDATE job_states SET state = " QUEUED ", due_by = 1, affinity = ?2 WHERE seq = ?1");
const TAKE: &str = sql!("UPDATE job_states SET state = " CLAIMED ", due_by = 1, owner = ?2, token = token + 1 WHERE seq = ?1");
macro_rules! resuming {
    ($rest:literal) => {
        concat!(
            sql!("SELECT priority, due_ms, seq, tenant, limit_key, suspect, handler, limit_costs FROM job_states INDEXED BY meshwork_resuming
            WHERE postponement <= " REPLAY " AND error IS NULL AND (state = " QUEUED " OR state = " SCHEDULED " AND due_by = -7) AND "),
            $rest
        )
    };
}
pub(crate) const NEXT_RESUMING: &str = resuming!("handler > ?1 ORDER BY handler LIMIT 1");
pub(crate) const RESUMING_LEVEL: &str =
    resuming!("handler = ?1 AND priority < ?2 ORDER BY priority DESC LIMIT 1");
pub(crate) const RESUMING: &str = resuming!(
    "handler = ?1 AND priority = ?2 AND tenant > ?3 ORDER BY tenant, due_ms, seq LIMIT ?4"
);
const START: &str = sql!("UPDATE job_states SET state = " RUNNING ", attempts = attempts + 1, started = ?2, started_ms = ?3 WHERE seq = ?1");

/// Calls `then` with the names in a row of [`HELD_NAMES`] or [`NAMES`], which are its first four columns
/// and its last. Unreadable costs count as none, because the claim that reads the job marks it as dead.
pub(crate) fn with_names<T>(row: &Row<'_>, then: impl FnOnce(Names<'_>) -> T) -> T {
    let costs = limit_costs(row, row.as_ref().column_count() - 1).unwrap_or_default();
    let mut names = [0, 1, 2, 3].map(|at| row.get_ref(at).ok()?.as_str().ok());
    names[0].take_if(|_| costs.is_some());
    then(Names(names, costs.as_ref()))
}

fn bucket(row: &Row<'_>) -> rusqlite::Result<Bucket> {
    Ok(Bucket { full_at_us: unsigned(row, 0)?, interval_us: unsigned(row, 1)? })
}

fn sort_key(row: &Row<'_>) -> rusqlite::Result<JobSortKey> {
    Ok((Reverse(row.get(0)?), unsigned(row, 1)?, unsigned(row, 2)?))
}

/// Reads the tenant of a parked job. If it is invalid, the claim that reads the job marks it as dead.
fn parked_tenant(row: &Row<'_>) -> Tenant {
    name(row, 3, Tenant::new).unwrap_or_else(|_| Tenant::default_tenant())
}

/// Returns whether a new job in the lane `handler` must be parked. That is the case if its limit
/// key already has parked jobs, or if `admission` parks it. The first parked job also adds a row to
/// `limit_wakes`, which tells claims when to check the key again.
pub(crate) fn parks(
    tx: &Tx<'_>,
    job: &JobSpec,
    handler: i64,
    admission: InsertAdmission,
) -> rusqlite::Result<bool> {
    let Some(key) = &job.terms.limit else { return Ok(false) };
    let has_wake = tx.connection.prepare_cached(HAS_WAKE)?.exists((key, handler))?;
    if !has_wake && admission == InsertAdmission::Parked {
        tx.connection.prepare_cached(SET_WAKE)?.execute((
            key,
            handler,
            number(tx.now.monotonic_ms),
        ))?;
    }
    Ok(has_wake || admission == InsertAdmission::Parked)
}

/// Takes a token from each rate limit of `jobs`, which have just started. A flow that resumes takes
/// none.
///
/// If `undone` is set, the tokens are refunded instead. `undone` holds how long the jobs had been
/// due when they started.
pub(crate) fn debit(
    tx: &Tx<'_>,
    jobs: impl Iterator<Item = JobId>,
    undone: Option<Duration>,
) -> rusqlite::Result<()> {
    let Some(rules) = tx.limits().filter(|rules| rules.has_rates()) else { return Ok(()) };
    let (mut starts, mut read) = (Starts::default(), tx.connection.prepare_cached(NAMES)?);
    let mut due_ms = tx.now.monotonic_ms;
    for job in jobs {
        read.query_row([job.as_bytes()], |row| {
            let resumes: bool = row.get(7)?;
            if !resumes {
                with_names(row, |names| starts.add(&rules, names));
                due_ms = due_ms.min(unsigned(row, 6)?);
            }
            Ok(())
        })?;
    }
    let since_ms = undone.map(|due_for| due_ms + micros(due_for) / 1_000);
    for (gate, bucket) in starts.buckets(tx, tx.now.monotonic_ms, since_ms)? {
        if let ((LimitScope::Key, key), Some(_)) = (&gate, undone) {
            tx.connection
                .prepare_cached(MOVE_WAKES)?
                .execute((key, number(tx.now.monotonic_ms)))?;
        }
        set_bucket(tx, &gate, bucket)?;
    }
    Ok(())
}

pub(crate) fn set_bucket(tx: &Tx<'_>, (scope, name): &Gate, it: Bucket) -> rusqlite::Result<()> {
    let bucket = (*scope as u8, name, number(it.full_at_us), number(it.interval_us));
    tx.connection.prepare_cached(SET_BUCKET)?.execute(bucket).map(drop)
}

/// Deletes some of the pauses that have ended.
pub(super) fn forget_pauses(tx: &Tx<'_>) -> rusqlite::Result<()> {
    let ended = (number(tx.now.monotonic_ms), PAUSES_FORGOTTEN_MAX as i64);
    tx.connection.prepare_cached(FORGET_PAUSES)?.execute(ended).map(drop)
}

/// Claims the jobs that `rules` admit for the node `owner`, which runs the handlers of `set`.
pub(crate) fn claim_gated(
    tx: &Tx<'_>,
    rules: &Rules,
    request: &ClaimDue,
    (owner, set): (i64, i64),
) -> rusqlite::Result<(Claimed, ClaimReport)> {
    let now_us = number(tx.now.monotonic_ms.saturating_mul(1_000));
    if tx.connection.prepare_cached(ANY_OBSOLETE)?.exists([now_us])? {
        let mut forget = tx.connection.prepare_cached(FORGET_BUCKETS)?;
        forget.execute((now_us, BUCKETS_FORGOTTEN_MAX as i64))?;
        forget_pauses(tx)?;
    }
    let mut claiming = ClaimTx { tx, request, owner, set };
    let (claimed, report) = gates::claim(&mut claiming, rules, request, tx.now.monotonic_ms)?;
    let started = claimed.jobs.iter().filter(|job| job.started_in.is_some());
    debit(tx, started.map(|job| job.spec.id), None)?;
    if rules.is_empty() {
        // Removed limit rules can leave parked jobs and rate buckets behind. If this claim has
        // cleared the last of them, reloading the cache lets later claims ignore limits.
        let limits = tx.read_limits()?;
        tx.queues.borrow_mut().limits = limits;
    }
    Ok((claimed, report))
}

impl GateRows for Tx<'_> {
    type Error = rusqlite::Error;

    fn held(&self, each: &mut dyn FnMut(Names<'_>, bool)) -> rusqlite::Result<()> {
        let mut held = self.connection.prepare_cached(HELD_NAMES)?;
        let mut rows = held.query([])?;
        while let Some(row) = rows.next()? {
            let (is_started, resumes): (bool, bool) = (row.get(4)?, row.get(6)?);
            with_names(row, |names| each(names, !is_started && !resumes));
        }
        Ok(())
    }

    fn bucket(&self, (scope, name): &Gate) -> rusqlite::Result<Option<Bucket>> {
        self.connection.prepare_cached(BUCKET)?.query_row((*scope as u8, name), bucket).optional()
    }

    fn has_wakes(&self) -> rusqlite::Result<bool> {
        self.connection.prepare_cached(HAS_WAKES)?.exists([])
    }

    fn bucket_and_savings(
        &self,
        (scope, name): &Gate,
    ) -> rusqlite::Result<(Option<Bucket>, Vec<Saving>)> {
        let mut read = self.connection.prepare_cached(BUCKET_AND_SAVINGS)?;
        let (mut rows, mut found, mut savings) =
            (read.query((*scope as u8, name))?, None, Vec::new());
        while let Some(row) = rows.next()? {
            match row.get(3)? {
                None => found = Some(bucket(row)?),
                Some(lane) => savings.push(Saving {
                    lane: due::lane(self, lane)?,
                    job: sort_key(row)?,
                    tokens: unsigned(row, 4)?,
                    until_ms: unsigned(row, 5)?,
                    is_kept: row.get(6)?,
                }),
            }
        }
        Ok((found, savings))
    }
}

/// The transaction and the request of one claim that is subject to limits.
struct ClaimTx<'a> {
    tx: &'a Tx<'a>,
    request: &'a ClaimDue,
    owner: i64,
    set: i64,
}

impl ClaimTx<'_> {
    fn write(&self, sql: &str, of: impl Params) -> rusqlite::Result<()> {
        self.tx.connection.prepare_cached(sql)?.execute(of).map(drop)
    }

    fn seq(&self, HandlerQueue { handler, queue }: &HandlerQueue) -> rusqlite::Result<i64> {
        match queue {
            Some(queue) => self.tx.row_in(handler, queue),
            None => self.tx.handler(handler),
        }
    }
}

impl GateRows for ClaimTx<'_> {
    type Error = rusqlite::Error;

    fn held(&self, each: &mut dyn FnMut(Names<'_>, bool)) -> rusqlite::Result<()> {
        self.tx.held(each)
    }

    fn bucket(&self, gate: &Gate) -> rusqlite::Result<Option<Bucket>> {
        self.tx.bucket(gate)
    }

    fn has_wakes(&self) -> rusqlite::Result<bool> {
        self.tx.has_wakes()
    }

    fn bucket_and_savings(&self, gate: &Gate) -> rusqlite::Result<(Option<Bucket>, Vec<Saving>)> {
        self.tx.bucket_and_savings(gate)
    }
}

impl WaitingJobs for ClaimTx<'_> {
    fn waiting_lanes(&self, key: Option<&str>) -> rusqlite::Result<Vec<(HandlerQueue, bool)>> {
        let mut seqs: Vec<i64> = Vec::new();
        if let Some(key) = key {
            let mut lanes = self.tx.connection.prepare_cached(LANES_OF_KEY)?;
            seqs = lanes.query_map([key], |row| row.get(0))?.collect::<Result<_, _>>()?;
        } else {
            let mut next = self.tx.connection.prepare_cached(NEXT_HANDLER)?;
            let from = |seqs: &[i64]| [seqs.last().map_or(0, |last| last + 1)];
            while let Some(seq) = next.query_row(from(&seqs), |row| row.get(0)).optional()? {
                seqs.push(seq);
            }
        }
        let (set, mut lanes) = (self.tx.set(self.set)?, Vec::new());
        for seq in seqs {
            let lane = due::lane(self.tx, seq)?;
            if !self.tx.is_paused(lane.queue.as_ref()) {
                lanes.push((lane, set.binary_search_by_key(&seq, |of| of.seq).is_ok()));
            }
        }
        Ok(lanes)
    }

    fn parked(
        &self,
        lane: &HandlerQueue,
        key: &str,
        after: Option<(i16, &Tenant)>,
        max: usize,
        tokens: u64,
    ) -> rusqlite::Result<Vec<ParkedJob>> {
        let (lane, max) = (self.seq(lane)?, max as i64);
        let mut parked =
            self.tx.connection.prepare_cached(after.map_or(PARKED_JOBS, |_| PARKED_AFTER))?;
        let rows = match after {
            Some((priority, tenant)) => {
                parked.query((lane, key, max, priority, tenant.as_str()))?
            }
            None => parked.query((lane, key, max))?,
        };
        let jobs = rows.mapped(|row| parked_job(row, key));
        let mut is_within = ParkedJob::within(tokens);
        jobs.take_while(|job| job.as_ref().map_or(true, &mut is_within)).collect()
    }

    fn queued(
        &self,
        lane: &HandlerQueue,
        tenant: Option<&Tenant>,
        max: usize,
    ) -> rusqlite::Result<Vec<JobSortKey>> {
        let of = LaneSeqs { seq: self.seq(lane)?, handler: self.tx.handler(&lane.handler)? };
        first_queued(&mut DueRows::new(self.tx, self.owner, &BlockedKinds::new())?, of, tenant, max)
    }
}

impl ResumingFlows for ClaimTx<'_> {
    fn resuming_lanes(&self, below: i32) -> rusqlite::Result<Vec<(HandlerQueue, i16)>> {
        let mut next = self.tx.connection.prepare_cached(NEXT_RESUMING)?;
        let (set, mut lanes, mut after) = (self.tx.set(self.set)?, Vec::new(), 0);
        while let Some(seq) = next.query_row([after], |row| row.get(6)).optional()? {
            after = seq;
            let mut level = self.tx.connection.prepare_cached(RESUMING_LEVEL)?;
            if set.binary_search_by_key(&seq, |of| of.seq).is_ok()
                && let Some(highest) = level.query_row((seq, below), |row| row.get(0)).optional()?
            {
                lanes.push((due::lane(self.tx, seq)?, highest));
            }
        }
        Ok(lanes)
    }

    fn resuming(
        &self,
        lane: &HandlerQueue,
        priority: i16,
        after: Option<&Tenant>,
        max: usize,
    ) -> rusqlite::Result<Vec<ResumingFlow>> {
        let mut read = self.tx.connection.prepare_cached(RESUMING)?;
        let of = (self.seq(lane)?, priority, after.map_or("", Tenant::as_str), max as i64);
        let (mut rows, mut flows) = (read.query(of)?, Vec::<ResumingFlow>::new());
        while let Some(row) = rows.next()? {
            let ((_, due_ms, seq), tenant) = (sort_key(row)?, parked_tenant(row));
            if flows.first().is_some_and(|first| first.job.tenant != tenant) {
                break;
            }
            let (job, lane) = (DueJob { due_ms, seq, tenant }, lane.clone());
            let costs = limit_costs(row, 7).unwrap_or_default();
            let key = if costs.is_none() { row.get(4)? } else { None };
            flows.push(ResumingFlow { job, lane, key, costs, is_suspect: row.get(5)? });
        }
        Ok(flows)
    }

    fn replace_resumed(&mut self, tenant: Option<Tenant>) -> Option<Tenant> {
        std::mem::replace(&mut self.tx.planner.borrow_mut().resumed, tenant)
    }
}

impl GatedJobs for ClaimTx<'_> {
    fn wakes(&self, max: usize) -> rusqlite::Result<Vec<Wake>> {
        let mut next = self.tx.connection.prepare_cached(NEXT_WAKING)?;
        let mut read = self.tx.connection.prepare_cached(WAKES)?;
        let (set, mut wakes, mut after) = (self.tx.set(self.set)?, Vec::new(), 0);
        let on_permit = (number(ON_PERMIT), number(ON_PERMIT), i64::MAX);
        while let Some(seq) = next.query_row([after], |row| row.get(0)).optional()? {
            after = seq;
            if set.binary_search_by_key(&seq, |of| of.seq).is_err() {
                continue;
            }
            let lane = due::lane(self.tx, seq)?;
            for (from, to, max) in [on_permit, (0, number(self.tx.now.monotonic_ms), max as i64)] {
                let mut rows = read.query((seq, from, to, max))?;
                while let Some(row) = rows.next()? {
                    let (key, at_ms) = (row.get(0)?, unsigned(row, 1)?);
                    wakes.push(Wake { lane: lane.clone(), key, at_ms });
                }
            }
        }
        Ok(wakes)
    }

    fn set_wake(&mut self, Wake { lane, key, at_ms }: &Wake) -> rusqlite::Result<()> {
        self.write(SET_WAKE, (key, self.seq(lane)?, number(*at_ms)))
    }

    fn remove_wake(&mut self, Wake { lane, key, .. }: &Wake) -> rusqlite::Result<()> {
        self.write(REMOVE_WAKE, (key, self.seq(lane)?))
    }

    fn move_wakes(&mut self, key: &str, at_ms: u64) -> rusqlite::Result<bool> {
        let is_awaited = self.tx.connection.prepare_cached(LANES_OF_KEY)?.exists([key])?;
        if is_awaited {
            self.write(MOVE_WAKES, (key, number(at_ms)))?;
        }
        Ok(is_awaited)
    }

    fn save(
        &mut self,
        key: &str,
        lane: &HandlerQueue,
        saving: Option<&Saving>,
    ) -> rusqlite::Result<()> {
        let values = saving.map(
            |&Saving { job: (Reverse(priority), since_ms, seq), tokens, until_ms, .. }| {
                [number(tokens), number(until_ms), priority.into(), number(since_ms), number(seq)]
                    .map(Some)
            },
        );
        let [tokens, until_ms, priority, since_ms, seq] = values.unwrap_or_default();
        let is_kept = saving.map(|it| it.is_kept);
        self.write(SAVE, (key, self.seq(lane)?, tokens, until_ms, priority, since_ms, seq, is_kept))
    }

    fn waiting_at(
        &self,
        lane: &HandlerQueue,
        seq: u64,
    ) -> rusqlite::Result<Option<(Tenant, Arc<str>)>> {
        let mut read = self.tx.connection.prepare_cached(WAITING_AT)?;
        read.query_row([number(seq), self.seq(lane)?], |row| Ok((parked_tenant(row), row.get(4)?)))
            .optional()
    }

    fn park(&mut self, seq: u64, key: &Arc<str>) -> rusqlite::Result<()> {
        self.write(PARK, (number(seq), key))
    }

    fn unpark(&mut self, seq: u64) -> rusqlite::Result<()> {
        self.write(UNPARK, (number(seq), self.owner))
    }

    fn last_parked(&self, wake: &Wake, priority: i16) -> rusqlite::Result<Option<Tenant>> {
        let mut last = self.tx.connection.prepare_cached(LAST_PARKED)?;
        let of = (self.seq(&wake.lane)?, &wake.key, priority);
        last.query_row(of, |row| Ok(parked_tenant(row))).optional()
    }

    fn parked_below(&self, wake: &Wake, below: i16) -> rusqlite::Result<Option<ParkedJob>> {
        let mut first = self.tx.connection.prepare_cached(PARKED_BELOW)?;
        let of = (self.seq(&wake.lane)?, &wake.key, below);
        first.query_row(of, |row| parked_job(row, &wake.key)).optional()
    }

    fn replace_lower(&mut self, wake: &Wake, turns: Option<LowerTurns>) -> Option<LowerTurns> {
        self.tx.planner.borrow_mut().key_rounds.replace_lower(&wake.lane, &wake.key, turns)
    }

    fn replace_round(
        &mut self,
        wake: &Wake,
        priority: i16,
        round: Option<KeyRound>,
    ) -> Option<KeyRound> {
        self.tx.planner.borrow_mut().key_rounds.replace(&wake.lane, &wake.key, priority, round)
    }

    fn lanes(&self) -> rusqlite::Result<Vec<HandlerQueue>> {
        let due = DueRows::new(self.tx, self.owner, &self.request.except.kinds)?;
        let lanes = due.handlers(self.set, &BTreeSet::new())?;
        lanes.iter().map(|(of, _)| due::lane(self.tx, of.seq)).collect()
    }

    fn select(
        &mut self,
        except: &ClaimFilter,
        closed: &BTreeSet<HandlerQueue>,
        max: usize,
    ) -> rusqlite::Result<Vec<u64>> {
        let closed = closed.iter().map(|lane| self.seq(lane)).collect::<Result<_, _>>()?;
        let request = ClaimDue { max, except: except.clone().into(), ..self.request.clone() };
        select(self.tx, &request, (self.owner, self.set), &closed)
    }

    fn read(&mut self, seq: u64) -> rusqlite::Result<Option<ClaimedJob>> {
        let mut whole = self.tx.connection.prepare_cached(BY_SEQ)?;
        match whole.query_row([number(seq)], |row| claimed_job(self.tx, row)) {
            Err(e) if is_invalid_row(&e) => set_aside(self.tx, number(seq), &e).map(|()| None),
            job => job.map(Some),
        }
    }

    fn take(&mut self, seq: u64, job: &mut ClaimedJob) -> rusqlite::Result<()> {
        job.token = job.token.next();
        self.write(TAKE, (number(seq), self.owner))
    }

    fn start(&mut self, seq: u64) -> rusqlite::Result<()> {
        self.write(START, (number(seq), self.tx.next_start(), number(self.tx.now.unix_ms)))
    }
}

fn parked_job(row: &Row<'_>, key: &str) -> rusqlite::Result<ParkedJob> {
    let cost = limit_costs(row, 4).unwrap_or_default().and_then(|it| it.get(key));
    Ok(ParkedJob {
        job: sort_key(row)?,
        tenant: parked_tenant(row),
        cost: cost.unwrap_or(1).into(),
    })
}
