//! Executes the [operators' reads of actors](meshwork_protocol::store::inspect::actors).

use meshwork_protocol::id::HandlerName;
use meshwork_protocol::store::actors::state::State;
use meshwork_protocol::store::inspect::actors::{
    ActorRow, KeyPosition, LISTED_MESSAGES_MAX, ListKeys, ReadActors, ReadVersions, TimerRow,
};
use tokio_postgres::Row;
use uuid::Uuid;

use crate::store::postgres::query::{Query, query};
use crate::store::postgres::read::Read;
use crate::store::postgres::rows::{RowError, job_id, list, unsigned};

/// Lists serial keys and the keys of actor states. It uses a skip scan, so the cost does not depend
/// on the number of jobs per serial key.
const KEYS: &str = r#"
    WITH RECURSIVE k(tenant, key, is_message, next, nth) AS (
        SELECT $1 COLLATE "C", NULL::text COLLATE "C", false, $2 COLLATE "C", 0
        UNION ALL SELECT n.*, n.serial_key || chr(1), k.nth + 1 FROM k CROSS JOIN LATERAL (
            SELECT s.tenant, s.serial_key, s.is_message IS TRUE FROM ONLY meshwork.job_states s
            WHERE (s.tenant, s.serial_key) >= (k.tenant, k.next) AND s.serial_key IS NOT NULL AND s.state IN ({UNFINISHED})
            ORDER BY s.tenant, s.serial_key, s.due_by & {BEHIND}, s.seq LIMIT 1
        ) n WHERE k.nth < $3
    )
    SELECT tenant, key, is_message FROM k WHERE nth > 0 UNION ALL (
        SELECT a.tenant, a.key, true FROM meshwork.states a WHERE (a.tenant, a.key) >= ($1, $2) ORDER BY a.tenant, a.key LIMIT $3
    )"#;

/// Reads actors until their records exceed `$4` bytes. `octet_length` does not fetch a large value,
/// so records beyond the limit cost nothing.
const ACTORS: &str = "
    WITH c AS MATERIALIZED (SELECT * FROM meshwork.clock())
    SELECT a.version, a.record, m.*, t.* FROM c CROSS JOIN (
        SELECT u.*, a.*, sum(octet_length(a.record)) OVER (ORDER BY u.nth ROWS UNBOUNDED PRECEDING EXCLUDE CURRENT ROW) AS bytes_before
        FROM unnest($1::text[], $2::text[]) WITH ORDINALITY u(tenant, key, nth) LEFT JOIN LATERAL (
            SELECT a.version, a.record FROM meshwork.states a WHERE a.tenant = u.tenant AND a.key = u.key OFFSET 0
        ) a ON true
    ) a CROSS JOIN LATERAL (
        SELECT count(*) AS messages, (array_agg(s.id))[1] AS first, (array_agg(s.id))[2:$5] AS following FROM (
            SELECT s.id FROM ONLY meshwork.job_states s WHERE s.tenant = a.tenant AND s.serial_key = a.key AND s.state IN ({UNFINISHED})
            ORDER BY s.due_by & {BEHIND}, s.seq LIMIT $3
        ) s
    ) m CROSS JOIN LATERAL (
        SELECT array_agg(t.id) AS timers, array_agg((SELECT j.handler FROM meshwork.jobs j WHERE j.id = t.id)) AS handlers,
            array_agg(greatest(t.due_ms - c.steady_ms + c.unix_ms, 0)) AS due_ms
        FROM (SELECT * FROM meshwork.timers_of(a.tenant, a.key, c.unix_ms, c.steady_ms) ORDER BY seq DESC LIMIT {LISTED_TIMERS_MAX}) t
    ) t WHERE coalesce(a.bytes_before, 0) <= $4 ORDER BY a.nth";

const VERSIONS: &str = "
    SELECT coalesce((SELECT a.version FROM meshwork.states a WHERE a.tenant = u.tenant AND a.key = u.key), 0)
    FROM unnest($1::text[], $2::text[]) WITH ORDINALITY u(tenant, key, nth) ORDER BY u.nth";

fn position(row: &Row) -> Result<KeyPosition, RowError> {
    Ok((row.try_get(0)?, row.try_get(1)?))
}

impl Read for ListKeys {
    fn query(&self) -> Query<'_> {
        query!(KEYS, self.from.0.as_str(), self.from.1.as_str(), self.max as i64)
    }

    fn response(&self, rows: &[Row]) -> Result<Self::Response, RowError> {
        let keys = rows.iter().map(|row| Ok((position(row)?, row.try_get(2)?)));
        Ok(self.merge(keys.collect::<Result<Vec<_>, RowError>>()?))
    }
}

fn actor(row: &Row) -> Result<ActorRow, RowError> {
    let timers = list::<Uuid>(row, "timers")?.into_iter().zip(list::<&str>(row, "handlers")?);
    let timers = timers.zip(list::<i64>(row, "due_ms")?).map(|((job, handler), due_ms)| {
        Ok(TimerRow {
            job: job_id(job),
            handler: HandlerName::new(handler)?,
            due_ms: unsigned(due_ms)?,
        })
    });
    Ok(ActorRow {
        state: State {
            version: row.try_get::<_, Option<i64>>("version")?.unwrap_or(0),
            record: row.try_get::<_, Option<&str>>("record")?.map(Into::into),
        },
        timers: timers.collect::<Result<_, RowError>>()?,
        messages: row.try_get::<_, i64>("messages")?.try_into()?,
        first: row.try_get::<_, Option<Uuid>>("first")?.map(job_id),
        following: list::<Uuid>(row, "following")?.into_iter().map(job_id).collect(),
    })
}

impl Read for ReadActors {
    fn query(&self) -> Query<'_> {
        let (tenants, keys): (Vec<&str>, Vec<&str>) =
            self.keys.iter().map(|it| (it.tenant.as_str(), &*it.key)).unzip();
        query!(
            ACTORS,
            tenants,
            keys,
            self.messages_max as i64,
            self.bytes_max as i64,
            LISTED_MESSAGES_MAX as i32
        )
    }

    fn response(&self, rows: &[Row]) -> Result<Self::Response, RowError> {
        rows.iter().map(actor).collect()
    }
}

impl Read for ReadVersions {
    fn query(&self) -> Query<'_> {
        let (tenants, keys): (Vec<&str>, Vec<&str>) =
            self.keys.iter().map(|it| (it.tenant.as_str(), &*it.key)).unzip();
        query!(VERSIONS, tenants, keys)
    }

    fn response(&self, rows: &[Row]) -> Result<Self::Response, RowError> {
        rows.iter().map(|row| Ok(row.try_get::<_, i64>(0)?)).collect()
    }
}
