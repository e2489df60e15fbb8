//! Searches jobs by passing the entries of an index to a [`Scanner`].
//!
//! SQLite cannot seek by a row-value comparison that includes the rowid. A scan therefore resumes
//! with one statement for each column of the index, from the last column to the first.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use meshwork_protocol::id::{HandlerName, JobId, NodeId, QueueName};
use meshwork_protocol::job::JobState;
use meshwork_protocol::job::metadata::Metadata;
use meshwork_protocol::sort::CollectOrdered;
use meshwork_protocol::store::clock::{ClockKind, DueTime};
use meshwork_protocol::store::inspect::bounds::SCAN_ROWS_MAX;
use meshwork_protocol::store::inspect::search::{
    Hit, Horizon, IndexPosition, JobLifecycle, ScanBody, ScanHead, Scanner, SearchIndex,
    flow_version, preview,
};
use meshwork_protocol::store::{Describe, FoundJob, JobStatus, ReadHorizon, Readiness, Scan};
use rusqlite::{OptionalExtension, Params, Row};

use super::jobs::summary;
use crate::store::sqlite::columns::{name, number, unsigned};
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::jobs::due::is_invalid_row;
use crate::store::sqlite::jobs::duplicates::or_holder;
use crate::store::sqlite::jobs::lookup::{postponement, progress, state};
use crate::store::sqlite::operation::{Operation, OperationResult, Precedence};

/// The possible values of the `due_by` column, highest first. The last value marks a parked job.
const DUE_BYS: [i32; 9] = [7, 6, 5, 4, 3, 2, 1, 0, -7];
/// The cost of checking one lane, measured in index entries.
const LANE_ROWS: u64 = 8;

/// Builds a query that selects jobs in the order of the given index.
macro_rules! entries {
    ($index:literal, $rest:expr) => {
        concat!(
            "SELECT s.seq, s.state, s.due_by, s.due_ms, s.priority, s.handler, s.tenant, h.name, h.queue, s.error, s.postponement
            FROM job_states s ", $index, " CROSS JOIN handlers h ON h.seq = +s.handler WHERE ", $rest
        )
    };
}

pub(crate) const ACCEPTED: &str = entries!("NOT INDEXED", "s.seq < ?1 ORDER BY s.seq DESC");
pub(crate) const TENANT_JOBS: &str = "
    SELECT s.seq, s.state, s.due_by, s.due_ms, s.priority, s.handler, s.tenant, h.name, h.queue, s.error, s.postponement
    FROM jobs j INDEXED BY meshwork_tenant_jobs CROSS JOIN job_states s ON s.seq = j.seq CROSS JOIN handlers h ON h.seq = s.handler
    WHERE j.tenant = ?2 AND j.tenant <> 'default' AND j.seq < ?1 ORDER BY j.seq DESC";
pub(crate) const SET_ASIDE: &str = entries!(
    "INDEXED BY set_aside",
    sql!("s.state >= " FAILED " AND s.seq < ?1 ORDER BY s.seq DESC")
);
pub(crate) const TENANT_SET_ASIDE: &str = entries!(
    "INDEXED BY meshwork_tenant_set_aside",
    sql!("s.state >= " FAILED " AND s.tenant = ?2 AND s.tenant <> 'default' AND s.seq < ?1 ORDER BY s.seq DESC")
);
pub(crate) const SET_ASIDE_OLDEST_FIRST: &str =
    entries!("INDEXED BY set_aside", sql!("s.state >= " FAILED " AND s.seq > ?1 ORDER BY s.seq"));
pub(crate) const HELD: &str = entries!(
    "INDEXED BY held",
    sql!("s.state IN (" CLAIMED ", " RUNNING ") AND s.seq < ?1 ORDER BY s.seq DESC")
);
pub(crate) const LATER: [&str; 2] = [
    entries!(
        "INDEXED BY later",
        sql!("s.state IN (" SCHEDULED ", " FAILED ") AND s.handler = ?1 AND s.due_by = ?2 AND s.due_ms = ?3 AND s.seq < ?4
        ORDER BY s.seq DESC")
    ),
    entries!(
        "INDEXED BY later",
        sql!("s.state IN (" SCHEDULED ", " FAILED ") AND s.handler = ?1 AND s.due_by = ?2 AND s.due_ms > ?3 AND s.due_ms <= ?4
        ORDER BY s.due_ms DESC, s.seq DESC")
    ),
];
pub(crate) const QUEUED: [&str; 4] = [
    entries!(
        "INDEXED BY due",
        sql!("s.state = " QUEUED " AND s.handler = ?1 AND s.priority = ?2 AND s.tenant = ?3 AND s.due_ms = ?4 AND s.seq < ?5
        ORDER BY s.seq DESC")
    ),
    entries!(
        "INDEXED BY due",
        sql!("s.state = " QUEUED " AND s.handler = ?1 AND s.priority = ?2 AND s.tenant = ?3 AND s.due_ms < ?4
        ORDER BY s.due_ms DESC, s.seq DESC")
    ),
    entries!(
        "INDEXED BY due",
        sql!("s.state = " QUEUED " AND s.handler = ?1 AND s.priority = ?2 AND s.tenant < ?3
        ORDER BY s.tenant DESC, s.due_ms DESC, s.seq DESC")
    ),
    entries!(
        "INDEXED BY due",
        sql!("s.state = " QUEUED " AND s.handler = ?1 AND s.priority > ?2
        ORDER BY s.priority, s.tenant DESC, s.due_ms DESC, s.seq DESC")
    ),
];
/// Selects the next handler and tenant pair that has unique keys. A row-value comparison would scan
/// all entries of the previous pair.
const NEXT_KEYS: &str = sql!("
    SELECT * FROM (
        SELECT unique_of, tenant FROM job_states INDEXED BY unique_keys
        WHERE unique_key IS NOT NULL AND state IN " UNFINISHED " AND unique_of = ?1 AND tenant < ?2
        ORDER BY tenant DESC LIMIT 1
    ) UNION ALL SELECT * FROM (
        SELECT unique_of, tenant FROM job_states INDEXED BY unique_keys
        WHERE unique_key IS NOT NULL AND state IN " UNFINISHED " AND unique_of < ?1
        ORDER BY unique_of DESC, tenant DESC LIMIT 1
    )");
/// Selects the job with a given unique key. The columns are those of `entries!`, except that the
/// lane column holds the handler to which the unique key belongs.
const KEYED: &str = sql!("
    SELECT s.seq, s.state, s.due_by, s.due_ms, s.priority, s.unique_of, s.tenant, h.name, h.queue, s.error, s.postponement
    FROM job_states s INDEXED BY unique_keys CROSS JOIN handlers h ON h.seq = +s.handler
    WHERE s.state IN " UNFINISHED " AND s.unique_of = ?1 AND s.tenant = ?2 AND s.unique_key = ?3");
const AWAITS: &str = "
    SELECT coalesce(group_concat(awaits, char(10)), '') FROM meshwork_steps INDEXED BY meshwork_open_waits
    WHERE job = ?1 AND awaits IS NOT NULL";
const LANES: &str = "
    SELECT seq FROM handlers WHERE seq <= ?1 AND (?2 IS NULL OR name = ?2) AND (?3 IS NULL OR queue = ?3)
    ORDER BY seq DESC";
/// Selects a job's details, starting with the columns of a [`summary`].
pub(crate) const BODY: &str = "
    SELECT s.seq, j.id, j.handler, s.tenant, s.state, s.attempts, j.max_attempts, j.enqueued_ms,
        s.due_by, s.due_ms, s.finished_ms, o.id, s.error, j.key, j.priority, h.queue, (
            SELECT n.id FROM attempt_errors e CROSS JOIN nodes n ON n.seq = e.node
            WHERE e.seq = s.seq ORDER BY e.token DESC LIMIT 1
        ), j.arguments, s.unique_key, j.metadata, s.progress, s.postponement
    FROM job_states s CROSS JOIN jobs j ON j.seq = s.seq CROSS JOIN handlers h ON h.seq = s.handler
    LEFT JOIN nodes o ON o.seq = s.owner WHERE s.seq = ?1";
const STEPS_AFTER: &str =
    "SELECT 1 FROM meshwork_steps WHERE job = ?1 AND at_ms > ?2 AND at_ms <= ?3";
const VERSION: &str = "
    SELECT coalesce(version, 0), EXISTS (SELECT 1 FROM meshwork_steps WHERE job = ?1),
        coalesce(run, 1) > coalesce(fresh_run, 1)
    FROM job_states WHERE seq = ?1";
const IS_TOP_LEVEL: &str = sql!("
    SELECT NOT (s.is_message OR " {IS_TIMER("j.origin")} " OR EXISTS (SELECT 1 FROM meshwork_mail INDEXED BY meshwork_children WHERE child = s.seq))
    FROM job_states s CROSS JOIN jobs j ON j.seq = s.seq WHERE s.seq = ?1");
const FAILURES: &str = "SELECT at_ms FROM attempt_errors WHERE seq = ?1";
const NEWEST: &str = "SELECT seq FROM jobs ORDER BY seq DESC LIMIT 1";
const SEQ: &str = "SELECT seq FROM jobs WHERE id = ?1";
const PREREQUISITES: &str = "
    SELECT p.awaited FROM jobs j CROSS JOIN prerequisites p ON p.job = j.seq
    WHERE j.id = ?1 AND +p.awaited > 0 ORDER BY p.nth";
pub(crate) const DEPENDANTS: &str = "
    SELECT p.job FROM jobs j CROSS JOIN prerequisites p INDEXED BY awaited_by ON p.awaited = j.seq
    WHERE j.id = ?1";

/// Returns the greatest `due_ms` at which a job with this `due_by` counts as due. Parked jobs
/// always count as due. Jobs that wait for other jobs never count as due.
fn due_until(tx: &Tx<'_>, due_by: i32) -> i64 {
    match due_by {
        ..0 => i64::MAX,
        0 => number(tx.now.unix_ms),
        1 => number(tx.now.monotonic_ms),
        2.. => -1,
    }
}

fn readiness(tx: &Tx<'_>, due_by: i32, due_ms: i64) -> Readiness {
    match due_by {
        2.. => Readiness::Blocked,
        _ if due_ms <= due_until(tx, due_by) => Readiness::Ready,
        _ => Readiness::Early,
    }
}

fn text<'r>(row: &'r Row<'_>, at: usize) -> rusqlite::Result<Option<&'r str>> {
    Ok(row.get_ref(at)?.as_str_or_null()?)
}

/// Reads a row of [`BODY`].
fn hit(tx: &Tx<'_>, row: &Row<'_>, has_preview: bool) -> rusqlite::Result<Hit> {
    let due_by: i32 = row.get(8)?;
    let clock = if due_by & 1 == 1 { ClockKind::Monotonic } else { ClockKind::Wall };
    let arguments = row.get_ref(17)?.as_bytes()?;
    let is_scheduled = state(row, 4)? == JobState::Scheduled;
    Ok(Hit {
        summary: summary(tx, row)?,
        queue: name(row, 15, QueueName::new)?,
        readiness: readiness(tx, due_by, row.get(9)?),
        due_ms: tx.now.wall_ms(DueTime { clock, ms: unsigned(row, 9)? }),
        failed_on: text(row, 16)?.map(|_| name(row, 16, NodeId::new)).transpose()?,
        preview: has_preview.then(|| preview(arguments)),
        snooze: text(row, 12)?.filter(|_| is_scheduled).map(String::from),
        postponement: postponement(row, 21)?,
        progress: progress(row, 20)?,
    })
}

/// A scan in progress. The methods that read entries return `true` if they reached the end.
struct IndexScan<'a> {
    tx: &'a Tx<'a>,
    scan: &'a Scan,
    scanner: Scanner<'a>,
    began: Instant,
}

impl IndexScan<'_> {
    fn source(&mut self) -> rusqlite::Result<bool> {
        let Scan { query, from, horizon, is_oldest_first, .. } = self.scan;
        let below = [from.seq.min(horizon.seq.saturating_add(1))];
        match from.source {
            SearchIndex::Accepted | SearchIndex::Finished => match query.indexed_tenant() {
                Some(tenant) => self.entries(TENANT_JOBS, (below[0], tenant.as_str())),
                None => self.entries(ACCEPTED, below),
            },
            SearchIndex::SetAside if *is_oldest_first => {
                self.entries(SET_ASIDE_OLDEST_FIRST, [from.seq_ascending()])
            }
            SearchIndex::SetAside => match query.indexed_tenant() {
                Some(tenant) => self.entries(TENANT_SET_ASIDE, (below[0], tenant.as_str())),
                None => self.entries(SET_ASIDE, below),
            },
            SearchIndex::Held => self.entries(HELD, below),
            SearchIndex::Later => self.lanes(Self::later),
            SearchIndex::Queued => self.lanes(Self::queued),
            SearchIndex::Keyed => self.keyed(),
        }
    }

    fn keyed(&mut self) -> rusqlite::Result<bool> {
        let Scan { query, from, .. } = self.scan;
        let mut position = from.clone();
        let mut pairs = self.tx.connection.prepare_cached(NEXT_KEYS)?;
        while !self.scanner.is_spent() {
            let next = pairs
                .query_row((position.lane, &position.tenant), |row| <(i32, String)>::try_from(row));
            let Some(next) = next.optional()? else { return Ok(true) };
            (position.lane, position.tenant) = next;
            self.entries(KEYED, (position.lane, &position.tenant, query.unique.as_deref()))?;
            self.scanner.reach(position.clone(), 1);
            self.scanner.took(self.began.elapsed());
        }
        Ok(false)
    }

    fn lanes(
        &mut self,
        read: fn(&mut Self, &IndexPosition) -> rusqlite::Result<bool>,
    ) -> rusqlite::Result<bool> {
        let Scan { query, from, .. } = self.scan;
        let handler = query.handler.as_ref().map(HandlerName::as_str);
        let queue = query.queue.as_ref().map(QueueName::as_str);
        let mut lanes = self.tx.connection.prepare_cached(LANES)?;
        for lane in lanes.query_map((from.lane, handler, queue), |row| row.get(0))? {
            let start = IndexPosition::start_of_lane(from.source, lane?);
            let from = if start.lane == from.lane { from } else { &start };
            if self.scanner.is_spent() || !read(self, from)? {
                return Ok(false);
            }
            self.scanner.reach(IndexPosition::start_of_lane(from.source, from.lane - 1), LANE_ROWS);
        }
        Ok(true)
    }

    /// Reads one lane of the `later` index. Skips the ranges of due jobs or of scheduled jobs if
    /// the scan does not request that status.
    fn later(&mut self, from: &IndexPosition) -> rusqlite::Result<bool> {
        for due_by in DUE_BYS.into_iter().filter(|due_by| *due_by <= from.rank) {
            let now_ms = due_until(self.tx, due_by);
            let after_ms = if self.scan.has_status(JobStatus::Due) { -1 } else { now_ms };
            let mut until_ms =
                if self.scan.has_status(JobStatus::Scheduled) { i64::MAX } else { now_ms };
            if due_by == from.rank {
                if !self.entries(LATER[0], (from.lane, due_by, from.due_ms, from.seq))? {
                    return Ok(false);
                }
                until_ms = until_ms.min(from.due_ms.saturating_sub(1));
            }
            if after_ms < until_ms
                && !self.entries(LATER[1], (from.lane, due_by, after_ms, until_ms))?
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn queued(&mut self, from: &IndexPosition) -> rusqlite::Result<bool> {
        let IndexPosition { lane, tenant, due_ms, seq, .. } = from;
        let priority = -i64::from(from.rank);
        Ok(self.entries(QUEUED[0], (lane, priority, tenant, due_ms, seq))?
            && self.entries(QUEUED[1], (lane, priority, tenant, due_ms))?
            && self.entries(QUEUED[2], (lane, priority, tenant))?
            && self.entries(QUEUED[3], (lane, priority))?)
    }

    fn entries(&mut self, sql: &str, parameters: impl Params) -> rusqlite::Result<bool> {
        let mut entries = self.tx.connection.prepare_cached(sql)?;
        let mut bodies = self.tx.connection.prepare_cached(BODY)?;
        let mut rows = entries.query(parameters)?;
        while let Some(row) = rows.next()? {
            if self.scanner.is_spent() {
                return Ok(false);
            }
            let seq: i64 = row.get(0)?;
            let read = self.head(row).and_then(|may_match| match may_match {
                true => bodies.query_row([seq], |row| self.body(row)).optional().map(drop),
                false => Ok(()),
            });
            match read {
                // A scan skips an unreadable row without changing it. The job is marked as dead
                // when a claim reaches it.
                Err(e) if is_invalid_row(&e) => tracing::warn!(
                    seq,
                    error = %e,
                    runbook = "docs/runbook/stores.md#unreadable-job",
                    "a job's row cannot be read; omitting the job from the listing",
                ),
                read => read?,
            }
            self.scanner.took(self.began.elapsed());
        }
        Ok(true)
    }

    /// Advances the scanner to an index entry, and returns `true` if that entry's job might match
    /// the query.
    fn head(&mut self, row: &Row<'_>) -> rusqlite::Result<bool> {
        let (seq, due_by, due_ms) = (row.get(0)?, row.get(2)?, row.get(3)?);
        let (source, tenant) = (self.scan.from.source, row.get_ref(6)?.as_str()?);
        let mut position = IndexPosition {
            source,
            lane: row.get(5)?,
            rank: due_by,
            tenant: String::new(),
            due_ms,
            seq,
        };
        if source == SearchIndex::Queued {
            (position.rank, position.tenant) = (-i32::from(row.get::<_, i16>(4)?), tenant.into());
        } else if source == SearchIndex::Keyed {
            position.tenant = tenant.into();
        }
        self.scanner.reach(position, 1);
        let due_in_ms = due_ms.saturating_sub(due_until(self.tx, due_by));
        Ok(self.scanner.matches_head(&ScanHead {
            seq,
            state: state(row, 1)?,
            readiness: readiness(self.tx, due_by, due_ms),
            due_in: Duration::from_millis(due_in_ms.try_into().unwrap_or(0)),
            handler: row.get_ref(7)?.as_str()?,
            queue: row.get_ref(8)?.as_str()?,
            tenant,
            error: text(row, 9)?,
            postponement: postponement(row, 10)?,
        }))
    }

    fn body(&mut self, row: &Row<'_>) -> rusqlite::Result<()> {
        let metadata = text(row, 19)?.filter(|_| self.scan.query.metadata.is_some());
        let (metadata, awaits) =
            (metadata.and_then(Metadata::from_json), self.awaits(row.get(0)?)?);
        let lifecycle = self.scan.query.during.as_ref().map(|_| self.lifecycle(row)).transpose()?;
        let body = ScanBody {
            key: text(row, 13)?,
            accepted_ms: unsigned(row, 7)?,
            owner: text(row, 11)?,
            failed_on: text(row, 16)?,
            arguments: row.get_ref(17)?.as_str()?,
            version: self.version(row.get(0)?)?,
            unique: text(row, 18)?,
            metadata: metadata.as_ref(),
            awaits: &awaits,
            lifecycle: lifecycle.as_ref(),
            is_top_level: self.scan.query.top_level && self.is_top_level(row.get(0)?)?,
        };
        if self.scanner.matches_body(&body) && !self.has_new_steps(row.get(0)?)? {
            self.scanner.add(hit(self.tx, row, self.scan.has_previews)?);
        }
        Ok(())
    }

    /// Builds a job's lifecycle from a row of [`BODY`] and the times of its failed attempts.
    fn lifecycle(&self, row: &Row<'_>) -> rusqlite::Result<JobLifecycle> {
        let (state, readiness) = (state(row, 4)?, readiness(self.tx, row.get(8)?, row.get(9)?));
        let mut failures = self.tx.connection.prepare_cached(FAILURES)?;
        let failed_ms = failures.query_map([row.get::<_, i64>(0)?], |row| unsigned(row, 0))?;
        Ok(JobLifecycle {
            state,
            is_scheduled: JobStatus::of(state, readiness) == JobStatus::Scheduled,
            finished_ms: row.get::<_, Option<i64>>(10)?.map(i64::cast_unsigned),
            failed_ms: failed_ms.collect::<rusqlite::Result<_>>()?,
        })
    }

    fn is_top_level(&self, seq: i64) -> rusqlite::Result<bool> {
        self.tx.connection.prepare_cached(IS_TOP_LEVEL)?.query_row([seq], |row| row.get(0))
    }

    fn awaits(&self, seq: i64) -> rusqlite::Result<String> {
        if self.scan.query.waits_for.is_none() {
            return Ok(String::new());
        }
        self.tx.connection.prepare_cached(AWAITS)?.query_row([seq], |row| row.get(0))
    }

    fn version(&self, seq: i64) -> rusqlite::Result<Option<u32>> {
        if self.scan.query.version.is_none() {
            return Ok(None);
        }
        let version = |row: &Row<'_>| Ok(flow_version(row.get(0)?, row.get(1)?, row.get(2)?));
        self.tx.connection.prepare_cached(VERSION)?.query_row([seq], version)
    }

    fn has_new_steps(&self, seq: i64) -> rusqlite::Result<bool> {
        let Some(until_ms) = self.scan.steps_until_ms else { return Ok(false) };
        self.tx.connection.prepare_cached(STEPS_AFTER)?.exists([
            seq,
            until_ms,
            number(self.tx.now.unix_ms),
        ])
    }
}

impl Operation for Scan {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn follows_inbox(&self) -> bool {
        true
    }

    /// Returns the scan's weight, which limits how many scans run between two commits. Each row
    /// counts as half a unit, because reading a row costs at most half as much as writing one.
    fn units(&self) -> usize {
        self.rows.min(SCAN_ROWS_MAX).div_ceil(2) as usize
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let mut reader = IndexScan {
            tx,
            scan: self,
            scanner: Scanner::new(self, tx.now),
            began: Instant::now(),
        };
        let is_at_end = reader.source()?;
        Ok(Ok(reader.scanner.finish(is_at_end)))
    }
}

impl Operation for ReadHorizon {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn follows_inbox(&self) -> bool {
        true
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let mut newest = tx.connection.prepare_cached(NEWEST)?;
        let seq = newest.query_row([], |row| row.get(0)).optional()?.unwrap_or_default();
        let at_ms = number(tx.now.unix_ms);
        Ok(Ok(Horizon { seq, at_ms, accepted_ms: at_ms }))
    }
}

/// Returns the first `max` seqs that `sql` selects for `job`.
fn related(tx: &Tx<'_>, sql: &str, job: &JobId, max: usize) -> rusqlite::Result<Vec<i64>> {
    let mut related = tx.connection.prepare_cached(sql)?;
    related.query_map([job.as_bytes()], |row| row.get(0))?.take(max).collect()
}

impl Operation for Describe {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn follows_inbox(&self) -> bool {
        true
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let seqs = match self {
            Self::Jobs(jobs) => {
                let seq = |job: &JobId| related(tx, SEQ, job, 1).map(|mut seqs| seqs.pop());
                let seqs = jobs.iter().filter_map(|job| or_holder(tx, job, seq).transpose());
                seqs.collect::<rusqlite::Result<_>>()?
            }
            Self::Prerequisites { of, max } => related(tx, PREREQUISITES, of, *max)?,
            Self::Dependants { of, max } => related(tx, DEPENDANTS, of, *max)?
                .into_iter()
                .collect_ordered::<BTreeSet<_>>()
                .into_iter()
                .collect(),
        };
        let mut bodies = tx.connection.prepare_cached(BODY)?;
        let found = |seq: i64| {
            bodies
                .query_row([seq], |row| hit(tx, row, true).map(FoundJob::from))
                .optional()
                .transpose()
        };
        seqs.into_iter().filter_map(found).collect::<rusqlite::Result<_>>().map(Ok)
    }
}
