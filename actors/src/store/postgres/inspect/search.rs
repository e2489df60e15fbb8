//! Searches jobs. The conditions are those of [`Scanner`](meshwork_protocol::store::inspect::search::Scanner),
//! in SQL, so that the arguments of jobs stay on the server.
//!
//! | parameters | meaning |
//! |---|---|
//! | `$1` to `$3` | the limits on entries, bytes and jobs |
//! | `$4` to `$8` | the cursor: lane, rank, tenant, due time and seq |
//! | `$9` | the statuses, as bits |
//! | `$10` to `$14` | handler, queue, tenant, key and node |
//! | `$15`, `$16` | the period in which the jobs were accepted |
//! | `$17`, `$18` | patterns for the error and the arguments |
//! | `$19`, `$20` | the highest sequence number to match, and whether to return previews |
//! | `$21` | a pattern for the part of an error that may be searched |
//! | `$22` | a cutoff time; jobs with a later step are excluded |
//! | `$23`, `$24` | whether only halted flows match, and the flow version |
//! | `$25` to `$27` | the unique key, and the key and value of metadata |
//! | `$28`, `$29` | the reasons and the source of a `WaitFilter` |
//! | `$30` to `$34` | the interval of a `During`, and its three flags |
//! | `$35` | whether only top-level jobs match |

use meshwork_protocol::id::{HandlerName, NodeId, QueueName, Tenant};
use meshwork_protocol::job::Postponement;
use meshwork_protocol::store::inspect::search::{
    Hit, Horizon, IndexPosition, Needle, Scanned, SearchIndex, before_quotes_pattern, preview,
};
use meshwork_protocol::store::{Describe, FoundJob, JobStatus, ReadHorizon, Readiness, Scan};
use tokio_postgres::Row;

use super::jobs::{SUMMARY, summary, summary_columns};
use crate::store::postgres::jobs::lookup::progress;
use crate::store::postgres::query::{Planning, Query, query};
use crate::store::postgres::read::Read;
use crate::store::postgres::rows::{RowError, saturated, text, uuid};

/// The `nodes.seq` of the node that ran the latest unsuccessful attempt of the job `s`.
macro_rules! failed_on {
    () => {
        "(SELECT e.node FROM meshwork.attempt_errors e WHERE e.job = s.id ORDER BY e.token DESC LIMIT 1)"
    };
}

/// The position of the status of the job `s` in [`JobStatus::ALL`].
macro_rules! status {
    () => {
        "CASE
            WHEN s.state = {CLAIMED} AND s.started IS NOT NULL THEN 2
            WHEN s.state = {SUCCEEDED} THEN 4 WHEN s.state >= {DEAD} THEN s.state - 1
            WHEN s.state IN ({QUEUED}, {CLAIMED}) OR s.due_by = {PARKED} THEN 0
            WHEN s.due_by >= {BEHIND} THEN 1
            WHEN s.due_ms <= CASE s.due_by WHEN {WALL_CLOCK} THEN (SELECT unix_ms FROM c) ELSE (SELECT steady_ms FROM c) END THEN 0
            WHEN s.state = {SCHEDULED} THEN 1 ELSE 3
        END"
    };
}

/// The columns of a [`hit`]. The preview is bytes, because `left` can cut a character in two if the
/// database's encoding is `SQL_ASCII`.
macro_rules! hit_columns {
    ($has_preview:literal) => {
        concat!(
            summary_columns!(),
            ", coalesce(j.queue, 'default'), s.due_by, c.unix_ms,
            (SELECT n.id FROM meshwork.nodes n WHERE n.seq = ", failed_on!(), "),
            CASE WHEN ", $has_preview, "
                THEN decode(replace(left(j.arguments, 200), chr(92), repeat(chr(92), 2)), 'escape') END,
            CASE WHEN s.state = {SCHEDULED} THEN s.error END, s.progress, s.postponement"
        )
    };
}

/// Builds a query that filters the rows of `$tables`, which must yield `s` and `j` in index order.
///
/// The SQL window keeps running totals without reading ahead, so the query ends as soon as it has
/// `$3` rows. Besides the matching jobs, it returns the index entry at which a limit was reached.
/// `octet_length` measures a long value without fetching it.
macro_rules! scan {
    ($seq:literal, $lane:literal, $rank:literal, $tables:expr) => {
        concat!(
            "WITH c AS MATERIALIZED (SELECT * FROM meshwork.clock()),
            entries AS (
                SELECT e.*, count(*) OVER so_far AS nth, sum(e.size) OVER so_far AS bytes FROM (
                    SELECT ", $seq, " AS place, ", $lane, " AS lane, (", $rank, ")::integer AS rank, j.seq AS accepted,
                        s.id, s.state, s.started, s.attempts, s.due_by, s.due_ms, s.finished_ms, s.owner, s.error,
                        s.tenant, j.priority, j.handler, j.queue, j.key, j.max_attempts, j.enqueued_ms,
                        s.has_steps, s.run, s.fresh_run, s.version, s.unique_key, s.is_message, j.origin, s.progress, s.postponement,
                        CASE WHEN $26 IS NOT NULL THEN j.metadata END AS metadata,
                        CASE WHEN $18 IS NOT NULL AND strpos(j.arguments, {ENVELOPE_MARKER}) > 0 THEN {ENVELOPE_MARKER}
                            WHEN $20 OR $18 IS NOT NULL THEN j.arguments END AS arguments,
                        coalesce(octet_length(s.error), 0)
                            + CASE WHEN $26 IS NULL THEN 0 ELSE coalesce(octet_length(j.metadata), 0) END
                            + CASE WHEN $18 IS NULL THEN 0 ELSE coalesce(octet_length(j.arguments), 0) END AS size
                    FROM ", $tables, " LIMIT $1
                ) e WINDOW so_far AS (ROWS UNBOUNDED PRECEDING)
            ),
            page AS (
                SELECT * FROM (
                    SELECT s.*, s.id IS NULL OR s.nth = $1 OR s.bytes >= $2 AS is_last, CASE WHEN s.accepted <= $19
                        AND $9 >> ", status!(), " & 1 = 1
                        AND ($10 IS NULL OR s.handler = $10) AND ($11 IS NULL OR coalesce(s.queue, 'default') = $11)
                        AND ($12 IS NULL OR s.tenant = $12) AND ($13 IS NULL OR s.key = $13)
                        AND s.enqueued_ms >= $15 AND s.enqueued_ms < $16
                        AND ($14 IS NULL OR (SELECT n.seq FROM meshwork.nodes n WHERE n.id = $14) = ANY (ARRAY[s.owner, ", failed_on!(), "]))
                        AND ($17 IS NULL OR s.state <> {SCHEDULED} AND lower(coalesce(substring(s.error, $21), s.error) COLLATE \"C\") ~ $17)
                        AND ($18 IS NULL OR lower(s.arguments COLLATE \"C\") ~ $18 OR s.arguments = {ENVELOPE_MARKER})
                        AND ($22 IS NULL OR NOT EXISTS (SELECT FROM meshwork.steps t WHERE t.job = s.id AND t.at_ms > $22
                            AND t.at_ms <= (SELECT meshwork.unix_ms()) OFFSET 0))
                        AND (NOT $23 OR {IS_HALTED(s, (SELECT steady_ms FROM c))})
                        AND ($24 IS NULL OR s.has_steps AND coalesce(s.version, 0) = $24 AND (s.run > coalesce(s.fresh_run, 1)
                            OR EXISTS (SELECT FROM meshwork.steps t WHERE t.job = s.id OFFSET 0)))
                        AND ($25 IS NULL OR s.unique_key = $25) AND ($26 IS NULL OR s.metadata::json ->> $26 = $27)
                        AND (NOT $35 OR s.is_message IS NOT TRUE AND {NOT_TIMER(s.origin)}
                            AND NOT EXISTS (SELECT FROM meshwork.mail m WHERE m.child = s.id OFFSET 0))
                        AND ($28 IS NULL OR s.state = {SCHEDULED} AND s.error IS NOT NULL AND s.postponement = ANY ($28))
                        AND ($29 IS NULL OR EXISTS (SELECT FROM meshwork.steps t WHERE t.job = s.id
                            AND strpos(chr(10) || coalesce(t.awaits, '') || chr(10), $29) > 0 OFFSET 0))
                        AND ($30 IS NULL OR $32 AND s.state = {SUCCEEDED} AND s.finished_ms >= $30 AND s.finished_ms < $31
                            OR $33 AND EXISTS (SELECT FROM meshwork.attempt_errors e WHERE e.job = s.id AND e.at_ms >= $30 AND e.at_ms < $31 OFFSET 0)
                            OR $34 AND s.enqueued_ms < $31 AND coalesce(s.finished_ms >= $30, ", status!(), " <> 1))
                    THEN true ELSE false END AS is_match
                    FROM entries s WHERE s.bytes - s.size < $2 OFFSET 0
                ) m WHERE m.is_match OR m.is_last LIMIT $3
            )
            SELECT s.is_match, s.is_last, s.place, s.lane, s.rank, s.due_ms, ", hit_columns!("$20"), "
            FROM page s CROSS JOIN LATERAL (SELECT s.*) j LEFT JOIN meshwork.nodes o ON o.seq = s.owner CROSS JOIN c
            ORDER BY s.nth"
        )
    };
}

/// Joins `jobs` to the `job_states` rows that `$states` selects. `OFFSET 0` pins the join order,
/// which stale statistics could reverse.
macro_rules! by_state {
    ($($states:expr),*) => {
        concat!($($states),*, " LEFT JOIN LATERAL (SELECT * FROM meshwork.jobs WHERE id = s.id OFFSET 0) j ON true")
    };
}

/// Runs `$states` for each of up to 64 lanes that match the handler and queue filters. A row of
/// nulls follows the 64th lane.
///
/// Lane 0 holds jobs that were enqueued through SQL and are about to move to another lane. It is
/// therefore read first, and has the highest lane number in a cursor.
macro_rules! by_lane {
    ($states:literal) => {
        by_state!(
            "(
                SELECT h.*, count(*) OVER (ROWS UNBOUNDED PRECEDING) AS nth FROM (
                    SELECT 2147483646 AS seq, 0 AS lane WHERE $4 >= 2147483646 UNION ALL (
                        SELECT h.seq, h.seq FROM meshwork.handlers h
                        WHERE h.seq <= $4 AND ($10 IS NULL OR h.name = $10) AND ($11 IS NULL OR h.queue IN ($11, '', ' '))
                        ORDER BY h.seq DESC LIMIT 64
                    ) LIMIT 64
                ) h
            ) h CROSS JOIN LATERAL (", $states, "
                UNION ALL SELECT (NULL::meshwork.job_states).* WHERE h.nth = 64 OFFSET 0
            ) s"
        )
    };
}

const ACCEPTED: &str = scan!(
    "j.seq",
    "0",
    "0",
    "(SELECT * FROM meshwork.jobs WHERE seq < $8 AND seq <= $19 ORDER BY seq DESC LIMIT $1) j
     CROSS JOIN meshwork.state_of(j.id) s"
);
const TENANT_JOBS: &str = scan!(
    "j.seq",
    "0",
    "0",
    "(SELECT * FROM meshwork.jobs WHERE tenant = $12 AND tenant <> 'default' AND seq + 0 < $8 AND seq + 0 <= $19 ORDER BY seq + 0 DESC LIMIT $1) j
     CROSS JOIN meshwork.state_of(j.id) s"
);
const SET_ASIDE: &str = scan!(
    "s.seq",
    "0",
    "0",
    by_state!(
        "(SELECT * FROM ONLY meshwork.job_states WHERE state >= {FAILED} AND seq < $8 ORDER BY seq DESC LIMIT $1) s"
    )
);
const TENANT_SET_ASIDE: &str = scan!(
    "s.seq",
    "0",
    "0",
    by_state!(
        "(
            SELECT * FROM ONLY meshwork.job_states WHERE state + 0 >= {FAILED} AND tenant = $12 AND tenant <> 'default' AND seq + 0 < $8
            ORDER BY seq + 0 DESC LIMIT $1
        ) s"
    )
);
const SET_ASIDE_OLDEST_FIRST: &str = scan!(
    "s.seq",
    "0",
    "0",
    by_state!(
        "(SELECT * FROM ONLY meshwork.job_states WHERE state >= {FAILED} AND seq > $8 ORDER BY seq LIMIT $1) s"
    )
);
const HELD: &str = scan!(
    "s.seq",
    "0",
    "0",
    by_state!(
        "(SELECT * FROM ONLY meshwork.job_states WHERE state = {CLAIMED} AND seq < $8 ORDER BY seq DESC LIMIT $1) s"
    )
);
/// Reads only the index ranges of due jobs (bit 0 of `$9`) or of scheduled jobs (bit 1). A parked
/// job always counts as due. A job that waits for other jobs never counts as due.
const LATER: &str = scan!(
    "s.seq",
    "h.seq",
    "s.due_by",
    by_lane!(
        "
        SELECT s.* FROM (
            SELECT k.due_by, CASE WHEN $9 & 1 = 1 THEN -1 ELSE k.now_ms END AS after_ms,
                CASE WHEN $9 & 2 = 2 THEN 9223372036854775807 ELSE k.now_ms END AS until_ms
            FROM (VALUES
                ({PARKED}, 9223372036854775807), (7, -1), (6, -1), (5, -1), (4, -1), (3, -1), (2, -1),
                ({MONOTONIC_CLOCK}, (SELECT steady_ms FROM c)), ({WALL_CLOCK}, (SELECT unix_ms FROM c))
            ) k(due_by, now_ms) WHERE h.seq < $4 OR k.due_by <= $5 OFFSET 0
        ) k
        CROSS JOIN LATERAL (SELECT h.seq = $4 AND k.due_by = $5 AND $7 <= k.until_ms AS is_begun) p
        CROSS JOIN LATERAL (
            SELECT * FROM ONLY meshwork.job_states s
            WHERE s.state IN ({SCHEDULED}, {FAILED}) AND s.handler = h.lane AND s.due_by = k.due_by AND s.due_ms > k.after_ms
                AND (s.due_ms, s.seq) < (
                    CASE WHEN p.is_begun THEN $7 ELSE k.until_ms END,
                    CASE WHEN p.is_begun THEN $8 ELSE 9223372036854775807 END
                )
            ORDER BY s.due_ms DESC, s.seq DESC LIMIT $1
        ) s"
    )
);
const QUEUED: &str = scan!(
    "s.seq",
    "h.seq",
    "-s.priority::integer",
    by_lane!(
        "(
            SELECT * FROM ONLY meshwork.job_states s
            WHERE h.seq = $4 AND s.state = {QUEUED} AND s.handler + 0 = h.lane AND s.priority = -$5
                AND (s.tenant, s.due_ms, s.seq) < ($6, $7, $8)
            ORDER BY s.tenant DESC, s.due_ms DESC, s.seq DESC LIMIT $1
        ) UNION ALL (
            SELECT * FROM ONLY meshwork.job_states s
            WHERE s.state = {QUEUED} AND s.handler + 0 = h.lane AND s.priority > CASE WHEN h.seq = $4 THEN -$5 ELSE -32769 END
            ORDER BY s.priority, s.tenant DESC, s.due_ms DESC, s.seq DESC LIMIT $1
        )"
    )
);
/// Finds the jobs that hold a unique key, with a skip scan over (handler, tenant) pairs. If no job
/// of a pair has the key, the scan yields the pair's first job. That job does not match, but it
/// advances the cursor. The cursor's tenant field holds both the handler and the tenant.
const KEYED: &str = scan!(
    "s.seq",
    "0",
    "0",
    by_state!(
        "(
            WITH RECURSIVE pairs AS (
                SELECT split_part($6, ' ', 1) COLLATE \"C\" AS unique_of, split_part($6, ' ', 2) COLLATE \"C\" AS tenant, NULL::uuid AS id
                UNION ALL SELECT n.* FROM pairs p CROSS JOIN LATERAL (
                    SELECT k.unique_of, k.tenant, k.id FROM ONLY meshwork.job_states k
                    WHERE k.unique_key IS NOT NULL AND k.state IN ({UNFINISHED}) AND (k.unique_of, k.tenant) > (p.unique_of, p.tenant)
                    ORDER BY k.unique_of, k.tenant LIMIT 1
                ) n
            )
            SELECT s.* FROM pairs p CROSS JOIN LATERAL (
                SELECT * FROM meshwork.job_states WHERE id = coalesce((
                    SELECT k.id FROM ONLY meshwork.job_states k
                    WHERE k.unique_of = p.unique_of AND k.tenant = p.tenant AND k.unique_key = $25 AND k.state IN ({UNFINISHED})
                ), p.id) OFFSET 0
            ) s WHERE p.id IS NOT NULL LIMIT $1
        ) s"
    )
);

/// Builds a query that describes the jobs in `$ids`, a table with the alias `u` and a column `id`.
macro_rules! describe {
    ($ids:literal, $order:literal) => {
        concat!(
            "WITH c AS MATERIALIZED (SELECT * FROM meshwork.clock())
            SELECT ",
            hit_columns!("true"),
            " FROM ",
            $ids,
            "
            CROSS JOIN meshwork.state_of(u.id) s
            CROSS JOIN LATERAL (SELECT * FROM meshwork.jobs WHERE id = u.id OFFSET 0) j
            LEFT JOIN meshwork.nodes o ON o.seq = s.owner CROSS JOIN c ORDER BY ",
            $order
        )
    };
}

const JOBS: &str = describe!("unnest($1) WITH ORDINALITY u(id, nth)", "u.nth");
const PREREQUISITES: &str = describe!(
    "(
        SELECT p.other AS id, p.nth FROM meshwork.prerequisites p
        WHERE p.job = $1 AND EXISTS (SELECT FROM meshwork.jobs WHERE id = p.other OFFSET 0) ORDER BY p.nth LIMIT $2
    ) u",
    "u.nth"
);
const DEPENDANTS: &str = describe!(
    "(SELECT DISTINCT job AS id FROM (SELECT job FROM meshwork.prerequisites WHERE other = $1 LIMIT $2) p) u",
    "s.seq"
);

/// Decodes a hit, starting at column `at`.
fn hit(row: &Row, at: usize) -> Result<Hit, RowError> {
    let (due_in_ms, rest): (i64, _) = (row.try_get(at + 8)?, at + SUMMARY);
    let readiness = match row.try_get::<_, i16>(rest + 1)? {
        2..9 => Readiness::Blocked,
        ..2 if due_in_ms > 0 => Readiness::Early,
        _ => Readiness::Ready,
    };
    let due_ms = row.try_get::<_, i64>(rest + 2)?.saturating_add(due_in_ms);
    Ok(Hit {
        summary: summary(row, at)?,
        queue: QueueName::new(row.try_get::<_, &str>(rest)?)?,
        readiness,
        due_ms: u64::try_from(due_ms).unwrap_or(0),
        failed_on: row.try_get::<_, Option<&str>>(rest + 3)?.map(NodeId::new).transpose()?,
        preview: row.try_get::<_, Option<&[u8]>>(rest + 4)?.map(preview),
        snooze: row.try_get(rest + 5)?,
        postponement: row.try_get::<_, Option<i16>>(rest + 7)?.and_then(Postponement::from_number),
        progress: progress(row, rest + 6)?,
    })
}

/// Packs `flags` into a bit mask, with the first flag in the lowest bit.
fn bits<const N: usize>(flags: [bool; N]) -> i32 {
    flags.into_iter().rev().fold(0, |bits, is_set| bits << 1 | i32::from(is_set))
}

fn query(scan: &Scan) -> Query<'static> {
    let Scan { query, from, .. } = scan;
    let (sql, seq) = match from.source {
        SearchIndex::Accepted | SearchIndex::Finished => {
            (query.indexed_tenant().map_or(ACCEPTED, |_| TENANT_JOBS), from.seq)
        }
        SearchIndex::SetAside if scan.is_oldest_first => {
            (SET_ASIDE_OLDEST_FIRST, from.seq_ascending())
        }
        SearchIndex::SetAside => {
            (query.indexed_tenant().map_or(SET_ASIDE, |_| TENANT_SET_ASIDE), from.seq)
        }
        SearchIndex::Later => (LATER, from.seq),
        SearchIndex::Queued => (QUEUED, from.seq),
        SearchIndex::Held => (HELD, from.seq),
        SearchIndex::Keyed => (KEYED, from.seq),
    };
    let wait = query.wait_filter();
    let during = query.during.as_ref();
    let pattern = |text: Option<&str>| Needle::new(text).map(|needle| needle.pattern());
    query!(
        sql,
        saturated(scan.rows),
        saturated(scan.bytes),
        saturated(scan.max as u64),
        from.lane,
        i64::from(from.rank),
        from.tenant.clone(),
        from.due_ms,
        seq,
        bits(JobStatus::ALL.map(|status| scan.has_status(status))),
        query.handler.as_ref().map(HandlerName::to_string),
        query.queue.as_ref().map(QueueName::to_string),
        query.tenant.as_ref().map(Tenant::to_string),
        query.key.as_deref().map(|key| text(key).into_owned()),
        query.node.as_ref().map(NodeId::to_string),
        query.accepted_from_ms.map_or(0, saturated),
        query.accepted_before_ms.map_or(i64::MAX, saturated),
        pattern(query.error.as_deref()),
        pattern(query.arguments.as_deref()),
        scan.horizon.seq,
        scan.has_previews,
        query.ignores_quotes.then(before_quotes_pattern),
        scan.steps_until_ms,
        query.halted,
        query.version.map(i64::from),
        query.unique.as_deref().map(|key| text(key).into_owned()),
        query.metadata.as_ref().map(|(key, _)| text(key).into_owned()),
        query.metadata.as_ref().map(|(_, value)| text(value).into_owned()),
        wait.as_ref().map(|it| it.reasons.iter().map(|it| it.number()).collect::<Vec<_>>()),
        wait.and_then(|it| it.source),
        during.map(|it| saturated(it.ms.start)),
        during.map(|it| saturated(it.ms.end)),
        during.is_some_and(|it| it.succeeded),
        during.is_some_and(|it| it.failed),
        during.is_some_and(|it| it.unfinished),
        query.top_level,
    )
}

fn position(source: SearchIndex, row: &Row) -> Result<IndexPosition, RowError> {
    let lane: i32 = row.try_get(3)?;
    let Some(seq) = row.try_get(2)? else {
        return Ok(IndexPosition::start_of_lane(source, lane - 1));
    };
    let (rank, due_ms) = (row.try_get(4)?, row.try_get(5)?);
    let mut tenant: String = row.try_get(8)?;
    if source == SearchIndex::Keyed {
        tenant = format!("{} {tenant}", row.try_get::<_, &str>(7)?);
    }
    Ok(IndexPosition { source, lane, rank, tenant, due_ms, seq })
}

impl Read for Scan {
    const PLANNING: Planning = Planning::Once;

    fn query(&self) -> Query<'_> {
        query(self)
    }

    fn response(&self, rows: &[Row]) -> Result<Scanned, RowError> {
        let mut scanned = Scanned::default();
        for (nth, row) in (1..).zip(rows) {
            let position = position(self.from.source, row)?;
            if row.try_get(1)? || nth == self.max {
                scanned.next = Some(position.clone());
            }
            match row.try_get::<_, bool>(0)?.then(|| hit(row, 6)).transpose() {
                Ok(hit) => scanned.hits.extend(hit.map(|hit| (position, hit))),
                // Only skip the unreadable row here. The row is reported and set aside when a claim
                // reaches it.
                Err(error) => tracing::warn!(
                    place = position.seq,
                    error,
                    runbook = "docs/runbook/stores.md#unreadable-job",
                    "a job's row cannot be read; omitting the job from the listing",
                ),
            }
        }
        Ok(scanned)
    }
}

impl Read for ReadHorizon {
    fn query(&self) -> Query<'_> {
        query!("SELECT coalesce(max(seq), 0), meshwork.unix_ms() FROM meshwork.jobs")
    }

    fn response(&self, rows: &[Row]) -> Result<Horizon, RowError> {
        let row = rows.first().ok_or("the server returned no row")?;
        Ok(Horizon { seq: row.try_get(0)?, at_ms: row.try_get(1)?, ..Horizon::NONE })
    }
}

impl Read for Describe {
    const PLANNING: Planning = Planning::Once;

    fn query(&self) -> Query<'_> {
        match self {
            Self::Jobs(jobs) => query!(JOBS, jobs.iter().map(uuid).collect::<Vec<_>>()),
            Self::Prerequisites { of, max } => {
                query!(PREREQUISITES, uuid(of), saturated(*max as u64))
            }
            Self::Dependants { of, max } => query!(DEPENDANTS, uuid(of), saturated(*max as u64)),
        }
    }

    fn response(&self, rows: &[Row]) -> Result<Vec<FoundJob>, RowError> {
        rows.iter().map(|row| hit(row, 0).map(FoundJob::from)).collect()
    }
}
