//! Executes the requests of a [census](meshwork_protocol::store::inspect::census).
//!
//! Jobs are sampled by `jobs.seq`, because `job_states.seq` is a different sequence and has no index.

use actix_rt::time::Instant;
use meshwork_protocol::id::{HandlerName, QueueName};
use meshwork_protocol::job::encoding::Halted;
use meshwork_protocol::job::handlers::HandlersDigest;
use meshwork_protocol::store::inspect::census::ReadClock;
use meshwork_protocol::store::inspect::census::*;
use meshwork_protocol::store::{CountJobs, Counts, Request, SetLimit, StoreResult, StoreTime};
use tokio_postgres::Row;

use crate::store::postgres::connection::PgConnection;
use crate::store::postgres::jobs::lookup::state;
use crate::store::postgres::limits::rules::rule;
use crate::store::postgres::query::{Query, query};
use crate::store::postgres::read::Read;
use crate::store::postgres::rows::{RowError, number, unsigned};
use crate::store::postgres::session::{AccessMode, PgSession};
use crate::store::postgres::task::Task;

/// The `due_by` of a parked job.
const PARKED: i16 = 9;

/// Builds a query that selects up to `$2` rows for each lane in `$1`, and counts them in groups. It
/// returns the columns that [`tally`] reads. If `$3` is true, the rows are also grouped by tenant.
///
/// Finding a group's first and last sequence number costs two lookups, so small groups omit them.
/// Lane 0 has no handler name, so the name is read from each job's row.
macro_rules! tallies {
    ($($rows:expr),*) => {
        concat!(
            "WITH c AS MATERIALIZED (SELECT * FROM meshwork.clock())
            SELECT g.handler, g.state, g.runs, g.due_by, g.queue, g.tenant, g.limit_key, g.limit_costs, g.tokens, g.jobs, g.due_ms,
                (SELECT j.seq FROM meshwork.jobs j WHERE j.id = g.first AND g.jobs >= 8) AS first,
                (SELECT j.seq FROM meshwork.jobs j WHERE j.id = g.last AND g.jobs >= 8) AS last,
                coalesce(g.name, (SELECT h.name FROM meshwork.handlers h WHERE h.seq = g.handler)) AS name, c.*
            FROM c CROSS JOIN unnest($1::integer[]) l(lane) CROSS JOIN LATERAL (
                SELECT r.handler, r.state, r.started IS NOT NULL AS runs, r.due_by, r.queue,
                    CASE WHEN $3 THEN r.tenant END AS tenant,
                    CASE WHEN r.state = {CLAIMED} OR r.state IN ({SCHEDULED}, {FAILED}) AND r.due_by = {PARKED} THEN r.limit_key END AS limit_key,
                    CASE WHEN r.handler = 0 THEN (SELECT j.handler FROM meshwork.jobs j WHERE j.id = r.id) END AS name,
                    CASE WHEN r.state = {CLAIMED} THEN r.limit_costs::text END AS limit_costs,
                    sum(coalesce(CASE WHEN r.due_by = {PARKED} AND r.state <> {QUEUED} THEN (r.limit_costs ->> r.limit_key)::integer END, 1)) AS tokens,
                    count(*) AS jobs, min(r.due_ms) AS due_ms,
                    (array_agg(r.id))[array_position(array_agg(r.seq), min(r.seq))] AS first,
                    (array_agg(r.id))[array_position(array_agg(r.seq), max(r.seq))] AS last
                FROM (", $($rows,)* " LIMIT $2) r GROUP BY 1, 2, 3, 4, 5, 6, 7, 8, 9
            ) g"
        )
    };
}

macro_rules! rows {
    ($($where:literal),*) => {
        concat!(
            "SELECT s.id, s.seq, s.handler, s.state, s.started, s.due_by, s.due_ms, s.queue, s.tenant, s.limit_costs,
                CASE WHEN s.limit_costs IS NULL OR s.due_by = {PARKED} THEN s.limit_key END AS limit_key
            FROM ONLY meshwork.job_states s WHERE ",
            $($where),*
        )
    };
}

macro_rules! later {
    ($where:literal) => {
        rows!("s.state IN ({SCHEDULED}, {FAILED}) AND s.handler = l.lane AND ", $where)
    };
}

const QUEUED: &str = tallies!(rows!(
    "s.state = {QUEUED} AND s.handler + 0 = l.lane ORDER BY s.priority DESC, s.tenant, s.due_ms"
));
const OVERDUE: &str = tallies!(
    later!("s.due_by = {MONOTONIC_CLOCK} AND s.due_ms <= c.steady_ms UNION ALL "),
    later!("s.due_by = {WALL_CLOCK} AND s.due_ms <= c.unix_ms")
);
const PARKED_JOBS: &str = tallies!(later!("s.due_by = {PARKED}"));
const DISTANT: &str =
    tallies!(later!("s.due_by = {MONOTONIC_CLOCK} AND {IS_DISTANT(s, c.steady_ms)}"));
const LATER: &str = tallies!(
    later!(
        "s.due_by = {MONOTONIC_CLOCK} AND s.due_ms > c.steady_ms AND {NOT_DISTANT(s, c.steady_ms)} UNION ALL "
    ),
    later!("s.due_by = {WALL_CLOCK} AND s.due_ms > c.unix_ms UNION ALL "),
    later!("s.due_by >= {BEHIND} AND s.due_by < {PARKED} UNION ALL "),
    later!("s.due_by > {PARKED}")
);
const HELD: &str = tallies!(rows!("s.state = {CLAIMED} ORDER BY s.claimed_in"));
/// Tallies dead jobs. The subquery hides the state's value from the planner, which might otherwise
/// read and sort the whole index `set_aside`.
const DEAD: &str = tallies!(rows!(
    "s.state = (SELECT 6::smallint) AND s.finished_ms IS NOT NULL ORDER BY s.finished_ms DESC"
));

/// Finds the first queued job of each priority and tenant, with a skip scan over the tenants of
/// each priority.
const FRONTS: &str = tallies!(
    "WITH RECURSIVE f(priority, tenant, id) AS (
        SELECT -32769, NULL::text COLLATE \"C\", NULL::uuid
        UNION ALL SELECT n.* FROM f CROSS JOIN LATERAL (
            (
                SELECT s.priority::integer, s.tenant, s.id FROM ONLY meshwork.job_states s
                WHERE s.state = {QUEUED} AND s.handler + 0 = l.lane AND s.priority = f.priority AND s.tenant > f.tenant
                ORDER BY s.tenant, s.due_ms LIMIT 1
            ) UNION ALL (
                SELECT s.priority::integer, s.tenant, s.id FROM ONLY meshwork.job_states s
                WHERE s.state = {QUEUED} AND s.handler + 0 = l.lane AND s.priority = (
                    SELECT p.priority FROM ONLY meshwork.job_states p
                    WHERE p.state = {QUEUED} AND p.handler + 0 = l.lane AND p.priority > f.priority
                    ORDER BY p.priority LIMIT 1
                ) ORDER BY s.tenant, s.due_ms LIMIT 1
            ) LIMIT 1
        ) n
    )
    SELECT s.* FROM f CROSS JOIN LATERAL (",
    rows!("s.id = f.id OFFSET 0) s")
);

const SAMPLE: &str = "
    WITH c AS MATERIALIZED (SELECT * FROM meshwork.clock())
    SELECT s.handler, s.state, s.started IS NOT NULL AS runs, s.due_by, s.queue, s.tenant,
        CASE WHEN s.limit_costs IS NULL OR s.due_by = {PARKED} THEN s.limit_key END AS limit_key,
        CASE WHEN s.state = {CLAIMED} THEN s.limit_costs::text END AS limit_costs,
        coalesce(CASE WHEN s.due_by = {PARKED} AND s.state <> {QUEUED} THEN (s.limit_costs ->> s.limit_key)::integer END, 1)::bigint AS tokens,
        1::bigint AS jobs, s.due_ms, u.seq AS first, u.seq AS last, j.handler AS name, c.*
    FROM c CROSS JOIN unnest($1::bigint[]) u(seq)
    CROSS JOIN LATERAL (SELECT id, handler FROM meshwork.jobs WHERE seq = u.seq OFFSET 0) j
    CROSS JOIN LATERAL (SELECT * FROM ONLY meshwork.job_states WHERE id = j.id AND state + 0 NOT IN ({SUCCEEDED}, {CANCELLED}) OFFSET 0) s";

const ARRIVALS: &str = "
    SELECT u.seq, j.queue, j.enqueued_ms FROM unnest($1::bigint[]) u(seq)
    CROSS JOIN LATERAL (SELECT queue, enqueued_ms FROM meshwork.jobs WHERE seq = u.seq OFFSET 0) j";

/// Lists the lanes. Lane 0 holds jobs that were enqueued through SQL and have not been assigned a
/// lane yet.
const LANES: &str = "
    SELECT h.seq, h.name, h.queue,
        (SELECT true FROM ONLY meshwork.job_states s WHERE s.state = {QUEUED} AND s.handler + 0 = h.seq
            ORDER BY s.priority DESC LIMIT 1) IS NOT NULL,
        (SELECT true FROM ONLY meshwork.job_states s WHERE s.state IN ({SCHEDULED}, {FAILED}) AND s.handler = h.seq
            ORDER BY s.due_by LIMIT 1) IS NOT NULL
    FROM (
        SELECT 0 AS seq, NULL AS name, '' AS queue WHERE $1 < 0
        UNION ALL (SELECT seq, name, queue FROM meshwork.handlers WHERE seq > $1 ORDER BY seq LIMIT $2 - 1)
    ) h ORDER BY h.seq";

/// Reads the data for a `CensusBasis`. Returns one row per limit rule, or a single row if there are
/// no rules.
const BASIS: &str = "
    WITH b AS MATERIALIZED (
        SELECT c.unix_ms, (SELECT min(seq) FROM meshwork.jobs) AS first, (SELECT max(seq) FROM meshwork.jobs) AS last,
            ARRAY(SELECT DISTINCT n.handlers FROM meshwork.nodes n WHERE NOT n.reaped) AS sets
        FROM meshwork.clock() c
    )
    SELECT b.*, l.* FROM b LEFT JOIN (
        SELECT l.scope::integer, pattern, concurrency, rate, per_ms, burst, is_default FROM meshwork.limits l
        ORDER BY l.scope DESC, l.pattern DESC LIMIT $1
    ) l ON true";

/// Measures the store's size and the age of the oldest open transaction. Tables are found through
/// `pg_depend`, because `pg_class` has no index by schema.
const MEASURE: &str = "
    SELECT (
        SELECT sum(pg_total_relation_size(d.objid))::bigint FROM pg_depend d
        WHERE d.refclassid = 'pg_namespace'::regclass AND d.classid = 'pg_class'::regclass
            AND d.refobjid = (SELECT relnamespace FROM pg_class WHERE oid = 'meshwork.store'::regclass)
    ), (
        SELECT (date_part('epoch', greatest(clock_timestamp() - min(since), '0')) * 1000)::bigint FROM (
            SELECT xact_start FROM pg_stat_activity
            WHERE coalesce(backend_xmin, backend_xid) IS NOT NULL AND backend_type = 'client backend'
                AND datname = current_database() AND pid <> pg_backend_pid()
            UNION ALL SELECT prepared FROM pg_prepared_xacts WHERE database = current_database()
        ) open(since)
    )";

const READ: &str = "
    SELECT c.unix_ms, r.version, r.claimed_until_ms, CASE WHEN r.version <> $1 THEN r.record END, p.*
    FROM meshwork.clock() c CROSS JOIN meshwork.census r CROSS JOIN (
        SELECT coalesce(array_agg(queue), '{}'), coalesce(array_agg(since_ms), '{}')
        FROM (SELECT * FROM meshwork.paused ORDER BY queue LIMIT $2) p
    ) p WHERE r.one";

const CLAIM: &str = "
    UPDATE meshwork.census SET claimed_until_ms = $3 WHERE one AND version = $1 AND claimed_until_ms = $2 RETURNING 1";

const WRITE: &str =
    "UPDATE meshwork.census SET version = $1, claimed_until_ms = 0, record = $2 WHERE one";

fn queue(name: Option<&str>) -> Result<QueueName, RowError> {
    Ok(name.map_or_else(|| Ok(QueueName::default_queue()), QueueName::new)?)
}

fn optional(row: &Row, column: &str) -> Result<Option<u64>, RowError> {
    row.try_get::<_, Option<i64>>(column)?.map(unsigned).transpose()
}

fn tally(row: &Row) -> Result<Option<JobTally>, RowError> {
    let number = |column| unsigned(row.try_get(column)?);
    let text = |column| row.try_get::<_, Option<&str>>(column);
    let now = StoreTime { unix_ms: number("unix_ms")?, monotonic_ms: number("steady_ms")? };
    let due_by: i16 = row.try_get("due_by")?;
    let due_ms = number("due_ms").unwrap_or(0);
    let (readiness, due_for) = read_due(now, due_by.into(), due_ms);
    let is_distant = due_by == 1 && Halted::is_distant(due_ms, now.monotonic_ms);
    let state = state(row.try_get("state")?, row.try_get("runs")?).ok();
    let class =
        state.and_then(|state| CensusPart::of(state, readiness, due_by == PARKED, is_distant));
    // Skip a corrupt row.
    let (Some((part, status)), Ok(queue)) = (class, queue(text("queue")?)) else { return Ok(None) };
    Ok(Some(JobTally {
        lane: row.try_get::<_, i32>("handler")?.into(),
        part,
        status,
        handler: text("name")?.and_then(|name| HandlerName::new(name).ok()),
        queue,
        tenant: text("tenant")?.map(Into::into),
        limit_key: text("limit_key")?.map(Into::into),
        limit_costs: text("limit_costs")?.and_then(|it| serde_json::from_str(it).ok()),
        cost: number("tokens")?.div_ceil(number("jobs")?),
        jobs: number("jobs")?,
        due_for,
        seqs: optional(row, "first")?.zip(optional(row, "last")?).map(|(a, b)| a.min(b)..=a.max(b)),
    }))
}

fn seqs(seqs: &[u64]) -> Vec<i64> {
    seqs.iter().copied().map(number).collect()
}

impl Read for ReadCensus {
    fn query(&self) -> Query<'_> {
        query!(READ, self.known, PAUSED_MAX as i64)
    }

    fn response(&self, rows: &[Row]) -> Result<CensusRow, RowError> {
        let row = rows.first().ok_or("the table census is empty")?;
        let (queues, times): (Vec<&str>, Vec<i64>) = (row.try_get(4)?, row.try_get(5)?);
        let paused = |(name, ms)| Some((QueueName::new(name).ok()?, unsigned(ms).ok()?));
        Ok(CensusRow {
            kind: "postgres",
            now_ms: unsigned(row.try_get(0)?)?,
            version: row.try_get(1)?,
            claimed_until_ms: unsigned(row.try_get(2)?)?,
            record: row.try_get(3)?,
            paused: queues.into_iter().zip(times).filter_map(paused).collect(),
        })
    }
}

impl Task for ClaimCensus {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<bool> {
        let claim =
            [query!(CLAIM, self.version, number(self.claimed_until_ms), number(self.until_ms))];
        let claim = async |conn: &PgConnection| {
            Ok(conn.commit(&claim).await?.iter().any(|rows| !rows.is_empty()))
        };
        session.transact(AccessMode::Idempotent, deadline, claim).await
    }
}

impl Task for WriteCensus {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<()> {
        let write = [query!(WRITE, self.version, self.record.as_str())];
        let write = async |conn: &PgConnection| conn.commit(&write).await.map(drop);
        session.transact(AccessMode::Idempotent, deadline, write).await
    }
}

/// The part of [`ReadBasis`] that reads the store's own tables.
struct ReadTables;

impl Request for ReadTables {
    type Response = CensusBasis;
}

impl Read for ReadTables {
    fn query(&self) -> Query<'_> {
        query!(BASIS, RULES_MAX as i64)
    }

    fn response(&self, rows: &[Row]) -> Result<CensusBasis, RowError> {
        let row = rows.first().ok_or("the clock returned no row")?;
        let sets = row.try_get::<_, Vec<i64>>("sets")?.into_iter();
        let mut basis = CensusBasis {
            now_ms: unsigned(row.try_get("unix_ms")?)?,
            seqs: optional(row, "first")?.zip(optional(row, "last")?).map(|(a, z)| a..=z),
            sets: sets.map(|it| unsigned(it).map(HandlersDigest)).collect::<Result<_, _>>()?,
            ..CensusBasis::default()
        };
        for row in rows {
            if row.try_get::<_, Option<i32>>("scope")?.is_some() {
                let it = rule(row)?;
                let (limit, is_default) = (Some(it.limit), it.is_default);
                basis.rules.push(SetLimit { target: it.target, limit, is_default });
            }
        }
        Ok(basis)
    }
}

/// The part of [`ReadBasis`] that reads the server's statistics. The database role may lack
/// permission to read them.
struct Measure;

impl Request for Measure {
    type Response = (Option<u64>, Option<u64>);
}

impl Read for Measure {
    fn query(&self) -> Query<'_> {
        query!(MEASURE)
    }

    fn response(&self, rows: &[Row]) -> Result<Self::Response, RowError> {
        let number = |at: usize| unsigned(rows.first()?.try_get(at).ok()?).ok();
        Ok((number(0), number(1)))
    }
}

impl Task for ReadBasis {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<CensusBasis> {
        let basis = ReadTables.run(session, deadline).await?;
        let (size_bytes, oldest_snapshot_ms) =
            Measure.run(session, deadline).await.unwrap_or_default();
        Ok(CensusBasis { size_bytes, oldest_snapshot_ms, ..basis })
    }
}

impl Read for ListLanes {
    fn query(&self) -> Query<'_> {
        query!(LANES, self.after.unwrap_or(-1), LANES_MAX as i64)
    }

    fn response(&self, rows: &[Row]) -> Result<Vec<Lane>, RowError> {
        let lane = |row: &Row| {
            let handler: Option<&str> = row.try_get(1)?;
            Ok(Lane {
                id: row.try_get::<_, i32>(0)?.into(),
                handler: handler.and_then(|name| HandlerName::new(name).ok()),
                // If several queues share the lane, this column is not a valid queue name, so it
                // becomes `None`.
                queue: QueueName::new(row.try_get::<_, &str>(2)?).ok(),
                has_queued: row.try_get(3)?,
                has_later: row.try_get(4)?,
            })
        };
        rows.iter().map(lane).collect()
    }
}

impl Read for ScanJobs {
    fn query(&self) -> Query<'_> {
        let sql = match self.part {
            CensusPart::Queued => QUEUED,
            CensusPart::Overdue => OVERDUE,
            CensusPart::Parked => PARKED_JOBS,
            CensusPart::Distant => DISTANT,
            CensusPart::Later => LATER,
            CensusPart::Held => HELD,
            CensusPart::Dead => DEAD,
            CensusPart::Fronts => FRONTS,
        };
        let lanes = self.lanes.iter().filter_map(|lane| i32::try_from(lane.id).ok());
        let lanes: Vec<i32> = lanes.chain((!self.part.has_lanes()).then_some(0)).collect();
        query!(sql, lanes, self.max as i64, self.by_tenant)
    }

    fn response(&self, rows: &[Row]) -> Result<Vec<JobTally>, RowError> {
        rows.iter().filter_map(|row| tally(row).transpose()).collect()
    }
}

impl Read for SampleJobs {
    fn query(&self) -> Query<'_> {
        query!(SAMPLE, seqs(&self.0))
    }

    fn response(&self, rows: &[Row]) -> Result<Sampled<JobTally>, RowError> {
        let found = |row| Ok(optional(row, "first")?.zip(tally(row)?));
        let found = rows.iter().map(found).filter_map(Result::transpose);
        Ok(Sampled { tried: self.0.len(), found: found.collect::<Result<_, RowError>>()? })
    }
}

impl Read for SampleArrivals {
    fn query(&self) -> Query<'_> {
        query!(ARRIVALS, seqs(&self.0))
    }

    fn response(&self, rows: &[Row]) -> Result<Self::Response, RowError> {
        let arrival = |row: &Row| {
            let number = |at: usize| unsigned(row.try_get(at).ok()?).ok();
            Some((number(0)?, (queue(row.try_get(1).ok()?).ok()?, number(2)?)))
        };
        Ok(Sampled { tried: self.0.len(), found: rows.iter().filter_map(arrival).collect() })
    }
}

impl Read for ReadClock {
    fn query(&self) -> Query<'_> {
        query!("SELECT meshwork.unix_ms()")
    }

    fn response(&self, rows: &[Row]) -> Result<u64, RowError> {
        unsigned(rows.first().ok_or("no row")?.try_get(0)?)
    }
}

impl Read for CountJobs {
    fn query(&self) -> Query<'_> {
        query!(
            "
        SELECT state, state = {CLAIMED} AND started IS NOT NULL AS runs, count(*) FROM (
            SELECT state, started FROM meshwork.job_states
            UNION ALL SELECT {SUCCEEDED}::smallint, NULL FROM meshwork.jobs WHERE answered_ms IS NOT NULL
        ) s GROUP BY state, runs"
        )
    }

    fn response(&self, rows: &[Row]) -> Result<Counts, RowError> {
        let mut counts = Counts::default();
        for row in rows {
            counts.set(state(row.try_get(0)?, row.try_get(1)?)?, unsigned(row.try_get(2)?)?);
        }
        Ok(counts)
    }
}
