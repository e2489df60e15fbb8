//! Changes and lists the rules of mesh-wide limits. The SQL functions in `schema` enforce them.

use std::time::Duration;

use actix_rt::time::Instant;
use meshwork_protocol::job::costs::{CostError, LimitCosts};
use meshwork_protocol::store::StoreResult;
use meshwork_protocol::store::limits::gates::Rules;
use meshwork_protocol::store::limits::rules::{
    CheckCosts, LISTED_NAMES_MAX, Limit, LimitScope, LimitStatus, LimitTarget, ListLimits, SetLimit,
};
use tokio_postgres::Row;

use crate::store::postgres::connection::{PgConnection, PgError};
use crate::store::postgres::jobs::queues::{LOCK_LEASES, NUDGE};
use crate::store::postgres::query::{Query, query};
use crate::store::postgres::read::Read;
use crate::store::postgres::rows::{RowError, millis, unsigned};
use crate::store::postgres::session::{AccessMode, PgSession};
use crate::store::postgres::task::Task;

const SET: &str = "
    INSERT INTO meshwork.limits AS l (scope, pattern, is_default, concurrency, rate, per_ms, burst)
    VALUES ($1, $2, $3, $4, $5, $6, $7)
    ON CONFLICT (scope, pattern) DO UPDATE SET is_default = $3, concurrency = $4, rate = $5, per_ms = $6, burst = $7
    WHERE (l.is_default OR NOT $3) AND l IS DISTINCT FROM excluded RETURNING 1";
const REMOVE: &str = "
    DELETE FROM meshwork.limits WHERE scope = $1 AND pattern = $2 AND (is_default OR NOT $3) RETURNING 1";
const APPLY: &str = "SELECT meshwork.apply_rule($1::smallint, $2)";
/// Finds the rules that apply to the limit keys `$1`.
const OF_KEYS: &str = "
    SELECT DISTINCT r.scope::integer, r.pattern, r.concurrency, r.rate, r.per_ms, r.burst, r.is_default
    FROM (SELECT DISTINCT unnest($1::text[])) k(key), meshwork.rule(0, k.key) r";
/// Lists each rule with its totals. A rule matches limit keys, tenants, queues or handlers, and the
/// `$1` busiest of those get one row each. Counts at most `$2` waiting jobs. The sort orders match
/// the indexes, so that the scans can stop early.
const LIST: &str = r#"
    WITH jobs AS (
        SELECT s.limit_key, s.limit_costs, s.tenant, s.queue, s.handler, true AS is_held FROM ONLY meshwork.job_states s WHERE s.state = {CLAIMED}
        UNION ALL (SELECT w.*, false FROM meshwork.handlers h, LATERAL ((
            SELECT s.limit_key, s.limit_costs, s.tenant, s.queue, s.handler FROM ONLY meshwork.job_states s
            WHERE s.state = {QUEUED} AND s.handler + 0 = h.seq
            ORDER BY CASE WHEN $2 IS NOT NULL THEN s.priority END DESC LIMIT $2
        ) UNION ALL (
            SELECT s.limit_key, s.limit_costs, s.tenant, s.queue, s.handler FROM ONLY meshwork.job_states s
            WHERE s.state IN ({SCHEDULED}, {FAILED}) AND s.handler = h.seq AND s.due_by = {PARKED}
            ORDER BY CASE WHEN $2 IS NOT NULL THEN s.due_ms END LIMIT $2
        ) OFFSET 0) w LIMIT $2)
    ),
    kinds AS MATERIALIZED (
        SELECT *, count(*) FROM jobs WHERE EXISTS (SELECT FROM meshwork.limits) GROUP BY 1, 2, 3, 4, 5, 6
    ),
    names AS MATERIALIZED (
        SELECT g.scope, g.name COLLATE "C", coalesce(sum(j.count) FILTER (WHERE j.is_held), 0) AS in_use,
            coalesce(sum(j.count) FILTER (WHERE NOT j.is_held), 0) AS waiting
        FROM kinds j,
        LATERAL (SELECT 0, k.key FROM meshwork.keys_of(j.limit_key, j.limit_costs) k UNION ALL VALUES
            (1, j.tenant), (2, coalesce(j.queue, 'default')),
            (3, (SELECT h.name FROM meshwork.handlers h WHERE h.seq = j.handler))
        ) g(scope, name)
        WHERE g.name IS NOT NULL GROUP BY 1, 2
    ),
    uses AS (
        SELECT r.*, n.name, n.in_use, n.waiting FROM names n, meshwork.rule(n.scope, n.name) r
        UNION ALL SELECT *, NULL, 0, 0 FROM meshwork.limits
    )
    SELECT * FROM (
        SELECT scope::integer, pattern, concurrency, rate, per_ms, burst, is_default, name, in_use::bigint, waiting::bigint,
            (sum(in_use) OVER rule)::bigint AS all_in_use, (sum(waiting) OVER rule)::bigint AS all_waiting,
            (SELECT coalesce(sum(k.count), 0) FROM kinds k WHERE NOT k.is_held)::bigint AS counted,
            row_number() OVER (rule ORDER BY waiting DESC, in_use DESC, name) AS nth
        FROM uses WINDOW rule AS (PARTITION BY scope, pattern)
    ) ranked WHERE nth <= $1 ORDER BY scope, pattern, nth"#;

impl Task for SetLimit {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<bool> {
        let (scope, pattern) = (self.target.scope as i16, &*self.target.pattern);
        let change = || match self.limit {
            None => query!(REMOVE, scope, pattern, self.is_default),
            Some(limit) => query!(
                SET,
                scope,
                pattern,
                self.is_default,
                limit.concurrency.map(i64::from),
                limit.rate.map(|(starts, _)| i64::from(starts)),
                limit.rate.map(|(_, per)| millis(per)),
                limit.burst.map(i64::from),
            ),
        };
        let set = async |conn: &PgConnection| {
            let [changed] = conn.run([change()]).await?;
            // Lock the leases only if the rule changed. Every node sets its defaults at startup,
            // and that should not block the other nodes.
            if !changed.is_empty() {
                apply_rule(conn, scope, pattern).await?;
            }
            Ok(!changed.is_empty())
        };
        session.transact(AccessMode::Idempotent, deadline, set).await
    }
}

/// Makes a changed rule or pause apply at once, and commits.
pub(super) async fn apply_rule(
    conn: &PgConnection,
    scope: i16,
    pattern: &str,
) -> Result<(), PgError> {
    conn.commit(&[query!(LOCK_LEASES), query!(APPLY, scope, pattern), query!(NUDGE)])
        .await
        .map(drop)
}

impl Read for CheckCosts {
    fn query(&self) -> Query<'_> {
        let keys = self.costs.iter().flat_map(LimitCosts::iter).map(|(key, _)| key);
        query!(OF_KEYS, Vec::from_iter(keys))
    }

    fn response(&self, rows: &[Row]) -> Result<Result<(), CostError>, RowError> {
        let mut rules = Rules::default();
        for row in rows {
            let LimitStatus { target, limit, is_default, .. } = rule(row)?;
            rules.set(&SetLimit { target, limit: Some(limit), is_default });
        }
        Ok(self.costs.iter().try_for_each(|it| rules.check_costs(it)))
    }
}

impl Read for ListLimits {
    fn query(&self) -> Query<'_> {
        query!(LIST, LISTED_NAMES_MAX as i64, self.waiting_max.map(i64::from))
    }

    fn response(&self, rows: &[Row]) -> Result<Vec<LimitStatus>, RowError> {
        let mut rules = Vec::new();
        for row in rows {
            let number = |column| unsigned(row.try_get(column)?);
            if number("nth")? == 1 {
                rules.push(rule(row)?);
            }
            let status = rules.last_mut().ok_or("a name has no rule")?;
            if let Some(name) = row.try_get("name")? {
                status.add(name, number("in_use")?, number("waiting")?);
            }
            (status.in_use, status.waiting) = (number("all_in_use")?, number("all_waiting")?);
        }
        if let Some(row) = rows.first() {
            self.mark(&mut rules, unsigned(row.try_get("counted")?)?);
        }
        Ok(rules)
    }
}

/// Decodes the number of a scope.
pub(crate) fn scope(number: i32) -> Result<LimitScope, RowError> {
    Ok(*LimitScope::ALL.get(usize::try_from(number)?).ok_or("a limit has an unknown scope")?)
}

pub(crate) fn rule(row: &Row) -> Result<LimitStatus, RowError> {
    let count = |column| {
        let count: Option<i32> = row.try_get(column)?;
        Ok::<_, RowError>(count.map(u32::try_from).transpose()?)
    };
    let per_ms = row.try_get::<_, Option<i64>>("per_ms")?.map(unsigned).transpose()?;
    let mut limit = Limit::new();
    limit.concurrency = count("concurrency")?;
    limit.rate = count("rate")?.zip(per_ms.map(Duration::from_millis));
    limit.burst = count("burst")?;
    let target =
        LimitTarget::new(scope(row.try_get("scope")?)?, row.try_get::<_, &str>("pattern")?);
    Ok(LimitStatus::new(target, limit, row.try_get("is_default")?))
}
