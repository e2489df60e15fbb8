//! Stores, changes and lists the rules of mesh-wide limits. `gates.rs` enforces them.

use std::sync::Arc;
use std::time::Duration;

use meshwork_protocol::store::limits::gates::{Bucket, Names, Rules};
use meshwork_protocol::store::limits::rules::{Limit, LimitScope, LimitTarget};
use meshwork_protocol::store::{CheckCosts, ListLimits, SetLimit};
use rusqlite::Row;

use super::gates::{HELD_NAMES, set_bucket, with_names};
use crate::store::sqlite::columns::{number, unsigned};
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::jobs::queues::CHANGED;
use crate::store::sqlite::jobs::rows::millis;
use crate::store::sqlite::operation::{Operation, OperationResult, Precedence};

const RULES: &str =
    "SELECT scope, pattern, concurrency, rate, per_ms, burst, is_default FROM limits";
const PAUSES: &str = "SELECT scope, name, end_ms FROM meshwork_limit_pauses WHERE end_ms > ?1";
const HAS_LEFTOVERS: &str = "
    SELECT EXISTS (SELECT 1 FROM limit_wakes) OR EXISTS (SELECT 1 FROM limit_buckets)
        OR EXISTS (SELECT 1 FROM meshwork_limit_pauses)";
const SET: &str = "INSERT OR REPLACE INTO limits VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7)";
const REMOVE: &str = "DELETE FROM limits WHERE scope = ?1 AND pattern = ?2";
const WAKE_KEY: &str = "UPDATE limit_wakes SET at_ms = 0 WHERE limit_key = ?1";
const WAKE_PREFIX: &str =
    "UPDATE limit_wakes SET at_ms = 0 WHERE substr(limit_key, 1, length(?1)) = ?1";
const BUCKETS: &str = "SELECT name, full_at_us, interval_us FROM limit_buckets WHERE scope = ?1";
const REVOKE: &str = sql!("UPDATE job_states SET state = " QUEUED ", owner = NULL, token = token + 1 WHERE seq = ?1 AND state = " CLAIMED);
/// Counts held (claimed or running) and waiting jobs, grouped by the scope `?1`: limit key, tenant,
/// queue or handler. If `?2` is 0 or more, reads at most `?2` waiting jobs, and includes jobs
/// without a limit key. The last column counts each waiting job once, even if it has several keys.
const USES: &str = sql!("
    SELECT CASE ?1 WHEN 0 THEN coalesce(c.key, s.limit_key) WHEN 1 THEN s.tenant WHEN 2 THEN h.queue ELSE h.name END AS named,
        sum(s.is_held), sum(NOT s.is_held),
        sum(NOT s.is_held AND (c.key IS NULL OR c.key = (SELECT min(key) FROM json_each(s.limit_costs))))
    FROM (
        SELECT handler, limit_key, limit_costs, tenant, 1 AS is_held FROM job_states INDEXED BY held WHERE state IN (" CLAIMED ", " RUNNING ")
        UNION ALL SELECT * FROM (
            SELECT handler, limit_key, limit_costs, tenant, 0 FROM job_states INDEXED BY due WHERE state = " QUEUED "
            UNION ALL SELECT handler, limit_key, limit_costs, tenant, 0 FROM job_states INDEXED BY parked
            WHERE due_by = -7 AND state IN (" SCHEDULED ", " FAILED ") LIMIT ?2
        )
    ) s CROSS JOIN handlers h ON h.seq = s.handler
    LEFT JOIN json_each(iif(?1 = 0 AND json_valid(s.limit_costs), s.limit_costs, NULL)) c
    WHERE named IS NOT NULL OR ?2 >= 0 GROUP BY named");

fn scope(row: &Row<'_>) -> rusqlite::Result<LimitScope> {
    let number: u8 = row.get(0)?;
    let scope = LimitScope::ALL.get(usize::from(number));
    scope.copied().ok_or(rusqlite::Error::IntegralValueOutOfRange(0, number.into()))
}

pub(crate) fn rule(row: &Row<'_>) -> rusqlite::Result<SetLimit> {
    let per = row.get::<_, Option<u32>>(4)?.map(|ms| Duration::from_millis(ms.into()));
    let mut limit = Limit::new();
    limit.concurrency = row.get(2)?;
    limit.rate = row.get::<_, Option<u32>>(3)?.zip(per);
    limit.burst = row.get(5)?;
    let target = LimitTarget::new(scope(row)?, row.get_ref(1)?.as_str()?);
    Ok(SetLimit { target, limit: Some(limit), is_default: row.get(6)? })
}

impl Tx<'_> {
    /// Reads the limit rules, and the pauses that have not ended. Returns `None` if there are neither,
    /// and earlier ones have left nothing to clean up.
    pub(crate) fn read_limits(&self) -> rusqlite::Result<Option<Arc<Rules>>> {
        let mut rules = Rules::default();
        for rule in self.connection.prepare_cached(RULES)?.query_map([], rule)? {
            rules.set(&rule?);
        }
        let mut pauses = self.connection.prepare_cached(PAUSES)?;
        let mut rows = pauses.query([number(self.now.monotonic_ms)])?;
        while let Some(row) = rows.next()? {
            rules.set_pause((scope(row)?, row.get(1)?), unsigned(row, 2)?);
        }
        let is_in_use = !rules.is_empty()
            || self.connection.prepare_cached(HAS_LEFTOVERS)?.query_row([], |row| row.get(0))?;
        Ok(is_in_use.then(|| rules.into()))
    }

    /// Returns the cached result of [`Self::read_limits`]. The transaction must first have
    /// refreshed the cache by checking a lease.
    pub(crate) fn limits(&self) -> Option<Arc<Rules>> {
        self.queues.borrow().limits.clone()
    }
}

impl Operation for SetLimit {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let mut rules = Arc::unwrap_or_clone(tx.read_limits()?.unwrap_or_default());
        if !rules.set(self) {
            return Ok(Ok(false));
        }
        let (scope, pattern) = (self.target.scope as u8, &*self.target.pattern);
        match self.limit {
            Some(Limit { concurrency, rate, burst, .. }) => {
                let (rate, per_ms) = rate.map(|(starts, per)| (starts, millis(per))).unzip();
                let rule = (scope, pattern, concurrency, rate, per_ms, burst, self.is_default);
                tx.connection.execute(SET, rule)?
            }
            None => tx.connection.execute(REMOVE, (scope, pattern))?,
        };
        apply_rule(tx, &rules, &self.target)?;
        Ok(Ok(true))
    }
}

/// Makes the changed rule or pause of `target` apply at once.
pub(super) fn apply_rule(tx: &Tx<'_>, rules: &Rules, target: &LimitTarget) -> rusqlite::Result<()> {
    let (wake, name) = match (target.scope, target.prefix()) {
        (LimitScope::Key, Some(prefix)) => (WAKE_PREFIX, prefix),
        (LimitScope::Key, None) => (WAKE_KEY, &*target.pattern),
        _ => (WAKE_KEY, ""),
    };
    tx.connection.execute(wake, [name])?;
    convert_buckets(tx, rules, target)?;
    revoke_claims(tx, rules, target)?;
    tx.connection.prepare_cached(CHANGED)?.execute([]).map(drop)
}

fn convert_buckets(tx: &Tx<'_>, rules: &Rules, changed: &LimitTarget) -> rusqlite::Result<()> {
    let (mut read, mut converted) = (tx.connection.prepare(BUCKETS)?, Vec::new());
    let mut rows = read.query([changed.scope as u8])?;
    while let Some(row) = rows.next()? {
        let name = row.get_ref(0)?.as_str()?;
        let bucket = Bucket { full_at_us: unsigned(row, 1)?, interval_us: unsigned(row, 2)? };
        let limit = rules.changed_limit(changed, Names::only(changed.scope, name));
        let bucket = limit.and_then(|limit| bucket.converted(limit, tx.now.monotonic_ms));
        converted.extend(bucket.map(|bucket| ((changed.scope, name.into()), bucket)));
    }
    converted.into_iter().try_for_each(|(gate, bucket)| set_bucket(tx, &gate, bucket))
}

fn revoke_claims(tx: &Tx<'_>, rules: &Rules, changed: &LimitTarget) -> rusqlite::Result<()> {
    let (mut read, mut revoked) = (tx.connection.prepare_cached(HELD_NAMES)?, Vec::<i64>::new());
    let mut rows = read.query([])?;
    while let Some(row) = rows.next()? {
        if with_names(row, |names| rules.changed_limit(changed, names)).is_some() {
            revoked.push(row.get(5)?);
        }
    }
    let mut revoke = tx.connection.prepare(REVOKE)?;
    revoked.into_iter().try_for_each(|seq| revoke.execute([seq]).map(drop))
}

impl Operation for CheckCosts {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        tx.refresh_without_lease()?;
        let rules = tx.limits().unwrap_or_default();
        Ok(Ok(self.costs.iter().try_for_each(|it| rules.check_costs(it))))
    }
}

impl Operation for ListLimits {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let rules = tx.read_limits()?.unwrap_or_default();
        let mut statuses = rules.statuses();
        let mut uses = tx.connection.prepare(USES)?;
        for scope in LimitScope::ALL.into_iter().filter(|scope| rules.has_scope(*scope)) {
            let mut rows = uses.query((scope as u8, self.waiting_max.map_or(-1, i64::from)))?;
            let mut counted = 0;
            while let Some(row) = rows.next()? {
                let (in_use, waiting) = (unsigned(row, 1)?, unsigned(row, 2)?);
                counted += unsigned(row, 3)?;
                if let Some(name) = row.get_ref(0)?.as_str_or_null()? {
                    rules.tally(&mut statuses, (scope, name), in_use, waiting);
                }
            }
            self.mark(&mut statuses, counted);
        }
        Ok(Ok(statuses))
    }
}
