//! Executes the requests of a [census](meshwork_protocol::store::inspect::census).

use std::time::{Duration, Instant};

use meshwork_protocol::id::{HandlerName, QueueName};
use meshwork_protocol::job::JobState;
use meshwork_protocol::job::encoding::Halted;
use meshwork_protocol::job::handlers::HandlersDigest;
use meshwork_protocol::store::inspect::census::ReadClock;
use meshwork_protocol::store::inspect::census::*;
use meshwork_protocol::store::{CountJobs, Counts};
use rusqlite::{OptionalExtension, Params, Row};

use crate::store::sqlite::columns::{name, number, unsigned};
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::jobs::lookup::state;
use crate::store::sqlite::jobs::rows::limit_costs;
use crate::store::sqlite::limits::gates::PARKED;
use crate::store::sqlite::limits::rules::rule;
use crate::store::sqlite::operation::{Operation, OperationResult, Precedence};

/// A sample ends early after this long, because its rows may be large or not cached.
const SAMPLE_TIME: Duration = Duration::from_millis(5);

/// The cost of a parked job at its key, and 1 for other jobs.
macro_rules! cost {
    () => {
        "iif(due_by = -7 AND json_valid(limit_costs), (SELECT value FROM json_each(limit_costs) WHERE key = limit_key), 1)"
    };
}

/// Groups the first `?2` of the given rows into the columns of a [`tally`]. Also groups by tenant
/// if `?3` is true.
macro_rules! tallies {
    ($($rows:expr),*) => {
        concat!(
            "SELECT g.*, h.name, h.queue FROM (
                SELECT handler, state, due_by, iif(?3, tenant, NULL) AS of_tenant, limit_key,
                    count(*), min(due_ms), min(seq), max(seq), iif(due_by = -7, NULL, limit_costs), sum(", cost!(), ")
                FROM (", $($rows,)* " LIMIT ?2) GROUP BY 1, 2, 3, 4, 5, 10
            ) g CROSS JOIN handlers h ON h.seq = g.handler"
        )
    };
}

/// Selects the scheduled and failed jobs of the lane `?1` that match a condition.
macro_rules! later {
    ($key:literal, $where:expr) => {
        concat!(
            "SELECT seq, handler, state, due_by, due_ms, tenant, ",
            $key,
            sql!(" AS limit_key, iif(due_by = -7, limit_costs, NULL) AS limit_costs FROM job_states INDEXED BY later
            WHERE state IN (" SCHEDULED ", " FAILED ") AND handler = ?1 AND "),
            $where
        )
    };
}

/// Selects dead jobs: messages to actors if `$is_message` is 1, and all other jobs if it is 0.
macro_rules! dead {
    ($is_message:literal) => {
        concat!(
            sql!("SELECT seq, handler, state, 1 AS due_by, 0 AS due_ms, NULL AS tenant, NULL AS limit_key, NULL AS limit_costs, finished_ms
            FROM job_states INDEXED BY ended WHERE state = " DEAD " AND finished_ms IS NOT NULL AND is_message = "),
            $is_message
        )
    };
}

/// Counts the queued jobs of a lane, reading only the `due` index.
const QUEUED: &str = tallies!(
    sql!("SELECT seq, handler, " QUEUED " AS state, 1 AS due_by, due_ms, tenant, NULL AS limit_key, NULL AS limit_costs
    FROM job_states INDEXED BY due WHERE job_states.state = " QUEUED " AND handler = ?1")
);
const OVERDUE: &str = tallies!(
    later!("NULL", "due_by = 1 AND due_ms <= ?5 UNION ALL "),
    later!("NULL", "due_by = 0 AND due_ms <= ?4")
);
const PARKED_JOBS: &str = tallies!(later!("limit_key", "due_by = -7"));
const DISTANT: &str =
    tallies!(later!("NULL", sql!("due_by = 1 AND " {IS_DISTANT("due_ms", "?5")})));
const LATER: &str = tallies!(
    later!(
        "NULL",
        sql!("due_by = 1 AND due_ms > ?5 AND " {NOT_DISTANT("due_ms", "?5")} " UNION ALL ")
    ),
    later!("NULL", "due_by = 0 AND due_ms > ?4 UNION ALL "),
    later!("NULL", "due_by >= 2")
);
const HELD: &str = tallies!(
    sql!("SELECT seq, handler, state, due_by, due_ms, tenant, iif(limit_costs IS NULL, limit_key, NULL) AS limit_key, limit_costs
    FROM job_states INDEXED BY held WHERE state IN (" CLAIMED ", " RUNNING ")")
);
const DEAD: &str = tallies!(dead!(0), " UNION ALL ", dead!(1), " ORDER BY finished_ms DESC");

const ONE: &str = concat!(
    sql!("
    SELECT s.handler, s.state, s.due_by, s.tenant, iif(s.limit_costs IS NULL OR s.due_by = -7, s.limit_key, NULL), 1, s.due_ms, s.seq, s.seq,
        iif(s.state IN (" CLAIMED ", " RUNNING "), s.limit_costs, NULL), "),
    cost!(),
    sql!(", h.name, h.queue
    FROM job_states s CROSS JOIN handlers h ON h.seq = s.handler
    WHERE s.seq = ?1 AND s.state <> " SUCCEEDED " AND s.state <> " CANCELLED)
);

const NEXT_PRIORITY: &str = sql!("
    SELECT priority FROM job_states INDEXED BY due
    WHERE state = " QUEUED " AND handler = ?1 AND priority > ?2 ORDER BY priority LIMIT 1");

const NEXT_TENANT: &str = sql!("
    SELECT tenant, seq FROM job_states INDEXED BY due
    WHERE state = " QUEUED " AND handler = ?1 AND priority = ?2 AND tenant > ?3 ORDER BY tenant, due_ms LIMIT 1");

const LANES: &str = sql!("
    SELECT h.seq, h.name, h.queue,
        EXISTS (SELECT 1 FROM job_states s INDEXED BY due WHERE s.state = " QUEUED " AND s.handler = h.seq),
        EXISTS (SELECT 1 FROM job_states s INDEXED BY later WHERE s.state IN (" SCHEDULED ", " FAILED ") AND s.handler = h.seq)
    FROM handlers h WHERE h.seq > ?1 ORDER BY h.seq LIMIT ?2");

const BOUNDS: &str = "
    SELECT (SELECT min(seq) FROM job_states), (SELECT max(seq) FROM job_states),
        (SELECT page_count FROM pragma_page_count) * (SELECT page_size FROM pragma_page_size)";

const RULES: &str = "
    SELECT scope, pattern, concurrency, rate, per_ms, burst, is_default FROM limits
    ORDER BY scope DESC, pattern DESC LIMIT ?1";

fn all<T>(
    tx: &Tx<'_>,
    sql: &str,
    parameters: impl Params,
    read: impl FnMut(&Row<'_>) -> rusqlite::Result<T>,
) -> rusqlite::Result<Vec<T>> {
    tx.connection.prepare_cached(sql)?.query_map(parameters, read)?.collect()
}

fn tally(tx: &Tx<'_>, row: &Row<'_>) -> rusqlite::Result<Option<JobTally>> {
    let due_by: i64 = row.get(2)?;
    let due_ms = unsigned(row, 6).unwrap_or(0);
    let (readiness, due_for) = read_due(tx.now, due_by, due_ms);
    let is_distant = due_by == 1 && Halted::is_distant(due_ms, tx.now.monotonic_ms);
    let state = row.get(1).ok().and_then(JobState::from_number);
    let class = state.and_then(|state| {
        CensusPart::of(state, readiness, due_by == i64::from(PARKED), is_distant)
    });
    let Some((part, status)) = class else { return Ok(None) };
    let jobs = unsigned(row, 5)?;
    Ok(Some(JobTally {
        lane: row.get(0)?,
        part,
        status,
        handler: Some(name(row, 11, HandlerName::new)?),
        queue: name(row, 12, QueueName::new)?,
        tenant: row.get(3)?,
        limit_key: row.get(4)?,
        limit_costs: limit_costs(row, 9).unwrap_or_default(),
        cost: unsigned(row, 10).map_or(1, |tokens| tokens.div_ceil(jobs)),
        jobs,
        due_for,
        seqs: Some(unsigned(row, 7)?..=unsigned(row, 8)?),
    }))
}

fn one(tx: &Tx<'_>, seq: i64) -> rusqlite::Result<Option<JobTally>> {
    let found = tx.connection.prepare_cached(ONE)?.query_row([seq], |row| tally(tx, row));
    Ok(found.optional()?.flatten())
}

fn fronts(tx: &Tx<'_>, lane: i64, max: usize) -> rusqlite::Result<Vec<JobTally>> {
    let mut priorities = tx.connection.prepare_cached(NEXT_PRIORITY)?;
    let mut tenants = tx.connection.prepare_cached(NEXT_TENANT)?;
    let (mut seqs, mut priority) = (Vec::new(), i64::MIN);
    while seqs.len() < max
        && let Some(next) = priorities.query_row((lane, priority), |row| row.get(0)).optional()?
    {
        priority = next;
        let (mut tenant, front) = (String::new(), |row: &Row<'_>| Ok((row.get(0)?, row.get(1)?)));
        while seqs.len() < max
            && let Some((next, seq)) =
                tenants.query_row((lane, priority, &tenant), front).optional()?
        {
            tenant = next;
            seqs.push(seq);
        }
    }
    seqs.into_iter().filter_map(|seq| one(tx, seq).transpose()).collect()
}

fn sample<T>(
    seqs: &[u64],
    mut read: impl FnMut(i64) -> rusqlite::Result<Option<T>>,
) -> rusqlite::Result<Sampled<T>> {
    let (began, mut sampled) = (Instant::now(), Sampled { tried: 0, found: Vec::new() });
    for &seq in seqs {
        sampled.found.extend(read(number(seq))?.map(|found| (seq, found)));
        sampled.tried += 1;
        if began.elapsed() >= SAMPLE_TIME {
            break;
        }
    }
    Ok(sampled)
}

impl Operation for ReadCensus {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let sql = "SELECT queue, since_ms FROM paused ORDER BY queue LIMIT ?1";
        let paused = all(tx, sql, [PAUSED_MAX as i64], |row| {
            Ok((name(row, 0, QueueName::new)?, unsigned(row, 1)?))
        })?;
        let sql = "SELECT version, claimed_until_ms, iif(version = ?1, NULL, record) FROM census";
        let row = tx.connection.prepare_cached(sql)?.query_row([self.known], |row| {
            Ok(CensusRow {
                kind: "sqlite",
                now_ms: tx.now.unix_ms,
                version: row.get(0)?,
                claimed_until_ms: unsigned(row, 1)?,
                record: row.get(2)?,
                paused,
            })
        });
        row.map(Ok)
    }
}

impl Operation for ClaimCensus {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let sql =
            "UPDATE census SET claimed_until_ms = ?3 WHERE version = ?1 AND claimed_until_ms = ?2";
        let of = (self.version, number(self.claimed_until_ms), number(self.until_ms));
        Ok(Ok(tx.connection.prepare_cached(sql)?.execute(of)? > 0))
    }
}

impl Operation for WriteCensus {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let sql = "UPDATE census SET version = ?1, claimed_until_ms = 0, record = ?2";
        tx.connection.prepare_cached(sql)?.execute((self.version, &self.record))?;
        Ok(Ok(()))
    }
}

impl Operation for ReadBasis {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let (seqs, size_bytes) = tx.connection.prepare_cached(BOUNDS)?.query_row([], |row| {
            Ok((unsigned(row, 0).ok().zip(unsigned(row, 1).ok()), unsigned(row, 2)?))
        })?;
        let sets = "SELECT DISTINCT handlers FROM nodes WHERE reaped = 0";
        Ok(Ok(CensusBasis {
            now_ms: tx.now.unix_ms,
            seqs: seqs.map(|(first, last)| first..=last),
            sets: all(tx, sets, [], |row| unsigned(row, 0).map(HandlersDigest))?,
            rules: all(tx, RULES, [RULES_MAX as i64], rule)?,
            size_bytes: Some(size_bytes),
            oldest_snapshot_ms: None,
        }))
    }
}

impl Operation for ListLanes {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn follows_inbox(&self) -> bool {
        self.after.is_none()
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let lanes = all(tx, LANES, (self.after.unwrap_or(-1), LANES_MAX as i64), |row| {
            Ok(Lane {
                id: row.get(0)?,
                handler: Some(name(row, 1, HandlerName::new)?),
                queue: Some(name(row, 2, QueueName::new)?),
                has_queued: row.get(3)?,
                has_later: row.get(4)?,
            })
        });
        lanes.map(Ok)
    }
}

impl Operation for ScanJobs {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let lanes = self.lanes.iter().map(|lane| lane.id);
        let mut tallies = Vec::new();
        for lane in lanes.chain((!self.part.has_lanes()).then_some(0)) {
            let (sql, parameters) = match self.part {
                CensusPart::Queued => (QUEUED, 3),
                CensusPart::Overdue => (OVERDUE, 5),
                CensusPart::Parked => (PARKED_JOBS, 3),
                CensusPart::Distant => (DISTANT, 5),
                CensusPart::Later => (LATER, 5),
                CensusPart::Held => (HELD, 3),
                CensusPart::Dead => (DEAD, 3),
                CensusPart::Fronts => {
                    tallies.extend(fronts(tx, lane, self.max)?);
                    continue;
                }
            };
            let (unix_ms, monotonic_ms) = (number(tx.now.unix_ms), number(tx.now.monotonic_ms));
            let of = [lane, self.max as i64, self.by_tenant.into(), unix_ms, monotonic_ms];
            let of = rusqlite::params_from_iter(&of[..parameters]);
            tallies.extend(all(tx, sql, of, |row| tally(tx, row))?.into_iter().flatten());
        }
        Ok(Ok(tallies))
    }
}

impl Operation for SampleJobs {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        sample(&self.0, |seq| one(tx, seq)).map(Ok)
    }
}

impl Operation for SampleArrivals {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let sql = "SELECT coalesce(queue, 'default'), enqueued_ms FROM jobs WHERE seq = ?1";
        let mut read = tx.connection.prepare_cached(sql)?;
        // A damaged row is skipped.
        let arrival =
            |row: &Row<'_>| Ok(name(row, 0, QueueName::new).ok().zip(unsigned(row, 1).ok()));
        sample(&self.0, |seq| Ok(read.query_row([seq], arrival).optional()?.flatten())).map(Ok)
    }
}

impl Operation for ReadClock {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        Ok(Ok(tx.now.unix_ms))
    }
}

impl Operation for CountJobs {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn follows_inbox(&self) -> bool {
        true
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let mut counts = Counts::default();
        let mut statement = tx
            .connection
            .prepare_cached("SELECT state, count(*) FROM job_states GROUP BY state")?;
        let mut rows = statement.query([])?;
        while let Some(row) = rows.next()? {
            counts.set(state(row, 0)?, unsigned(row, 1)?);
        }
        Ok(Ok(counts))
    }
}
