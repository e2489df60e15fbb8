//! Queries a server's settings and state, and the role's privileges, whether or not the store's schema
//! exists. This needs no privilege beyond logging in.

use std::time::Duration;

use actix_rt::time::timeout;
use futures_util::future::BoxFuture;
use meshwork_protocol::id::StoreId;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Error};

use super::connect::{RawConnection, connect, explain};
use super::options::PostgresOptions;
use super::schema::in_schema;
use crate::runtime::clock::unix_ms;

const SETTINGS: &str = "
    SELECT split_part(current_setting('server_version'), ' ', 1) AS version,
        current_setting('server_version_num')::integer / 10000 AS major,
        current_setting('server_encoding') AS encoding,
        (extract(epoch FROM clock_timestamp()) * 1000)::bigint AS now_ms,
        current_setting('fsync')::boolean AND current_setting('synchronous_commit') <> 'off' AS is_durable,
        pg_is_in_recovery() AS is_standby,
        current_setting('transaction_read_only')::boolean AS is_read_only,
        CASE WHEN current_setting('synchronous_commit') IN ('off', 'local') THEN ''
            ELSE current_setting('synchronous_standby_names') END AS synchronous,
        current_setting('autovacuum')::boolean AND current_setting('track_counts')::boolean AND NOT EXISTS (
            SELECT FROM pg_class c, pg_options_to_table(c.reloptions) o
            WHERE c.relnamespace = n.oid
                AND CASE WHEN o.option_name = 'autovacuum_enabled' THEN NOT o.option_value::boolean END
        ) AS has_autovacuum,
        n.oid IS NOT NULL AS has_schema,
        EXISTS (SELECT FROM pg_class c WHERE c.relnamespace = n.oid AND c.relname = 'store') AS has_tables,
        coalesce(
            has_schema_privilege(n.oid, 'CREATE') AND has_schema_privilege(n.oid, 'USAGE'),
            has_database_privilege(current_database(), 'CREATE')
        ) AS may_create
    FROM (SELECT) one LEFT JOIN pg_namespace n ON n.nspname = $1";

/// Finds the tightest connection limit. This connection counts as free, because it is about to close.
const CONNECTIONS: &str = "
    WITH others AS (SELECT * FROM pg_stat_activity WHERE datid IS NOT NULL AND usesysid IS NOT NULL
        AND pid <> pg_backend_pid())
    SELECT l.name, greatest(l.allowed - l.used, 0)::bigint
    FROM pg_roles r, pg_database d, LATERAL (VALUES
        ('max_connections', current_setting('max_connections')::integer - CASE WHEN r.rolsuper THEN 0
            ELSE current_setting('superuser_reserved_connections')::integer
                + coalesce(current_setting('reserved_connections', true)::integer, 0) END,
            (SELECT count(*) FROM others)),
        ('the role''s CONNECTION LIMIT', CASE WHEN NOT r.rolsuper THEN r.rolconnlimit END,
            (SELECT count(*) FROM others WHERE usesysid = r.oid)),
        ('the database''s CONNECTION LIMIT', CASE WHEN NOT r.rolsuper THEN d.datconnlimit END,
            (SELECT count(*) FROM others WHERE datid = d.oid))
    ) l (name, allowed, used)
    WHERE r.rolname = session_user AND d.datname = current_database() AND l.allowed >= 0
    ORDER BY 2 LIMIT 1";

/// Lists the receivers of the write-ahead log. It uses only columns that every role can read, which
/// rules out `sync_state`.
const RECEIVERS: &str = "
    SELECT r.application_name, a.datid IS NULL FROM pg_stat_replication r JOIN pg_stat_activity a USING (pid)";

/// Finds the snapshots that hold back vacuum in this database. `xact_start` is null for other
/// roles' sessions.
const SNAPSHOTS: &str = "
    SELECT 'process ' || pid, greatest(age(backend_xmin), age(backend_xid)),
        coalesce(extract(epoch FROM now() - xact_start), 0)::bigint
    FROM pg_stat_activity
    WHERE coalesce(backend_xmin, backend_xid) IS NOT NULL AND usesysid IS NOT NULL AND pid <> pg_backend_pid()
        AND (datname = current_database() OR datid IS NULL)
    UNION ALL
    SELECT 'prepared transaction ' || quote_literal(gid), age(transaction),
        extract(epoch FROM now() - prepared)::bigint
    FROM pg_prepared_xacts WHERE database = current_database()
    UNION ALL
    SELECT 'replication slot ' || slot_name, age(xmin), 0 FROM pg_replication_slots WHERE xmin IS NOT NULL
    ORDER BY 2 DESC";

/// The settings and state of a PostgreSQL server, as the logged-in role sees them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerFacts {
    /// The server's version, such as `15.8`.
    pub version: String,
    /// The major version, such as 15.
    pub major: i32,
    /// The database's encoding, such as `UTF8`.
    pub encoding: String,
    /// A lower bound on the difference between the server's wall clock and this machine's.
    pub clock_offset: Duration,
    /// Whether a commit waits for fsync.
    pub is_durable: bool,
    /// Whether the server is in recovery.
    pub is_standby: bool,
    /// Whether the server refuses writes, because it is a standby or is configured as read-only.
    pub is_read_only: bool,
    /// Whether a pooler stands between this process and the server.
    pub is_pooled: bool,
    /// Whether autovacuum is on for the server and for every table of the store.
    pub has_autovacuum: bool,
    /// Whether the store's schema exists, with or without tables.
    pub has_schema: bool,
    /// The id of the store, in any schema version, or `None` if its tables are missing or unreadable.
    pub store_id: Option<StoreId>,
    /// Whether the role may create the store's tables. If the schema is missing, the role must also
    /// be allowed to create the schema.
    pub may_create: bool,
    /// The activity of other sessions, or `None` if the role may not read the statistics views.
    pub activity: Option<ServerActivity>,
}

/// The connections, standbys and snapshots of a server's other sessions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerActivity {
    /// How many more connections the role can open.
    pub free_connections: i64,
    /// The name of the limit that decides `free_connections`.
    pub connection_limit: String,
    /// How many physical standbys are connected.
    pub standbys: usize,
    /// How many standbys a commit waits for.
    pub synchronous_needed: usize,
    /// How many of the standbys in `synchronous_standby_names` are connected.
    pub synchronous_connected: usize,
    /// The open snapshots, starting with the oldest.
    pub snapshots: Vec<Snapshot>,
}

/// A snapshot or transaction that may still see old rows, and so keeps vacuum from removing them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// The holder of the snapshot, such as `process 4711`.
    pub holder: String,
    /// How many writing transactions have begun since it was taken.
    pub transactions: i32,
    /// How long it has been open, or zero if that is unknown.
    pub open_for: Duration,
}

impl ServerFacts {
    /// Queries the server. This changes nothing.
    ///
    /// # Errors
    ///
    /// Returns a message if the server fails or does not respond within `busy_wait`.
    pub fn ask(options: &PostgresOptions) -> BoxFuture<'_, Result<Self, String>> {
        Box::pin(async move {
            let asked = timeout(options.busy_wait, async {
                let connection = connect(options).await.map_err(|it| it.reason)?;
                Self::read(&connection, options.schema()).await.map_err(|e| explain(&e))
            });
            asked
                .await
                .unwrap_or_else(|_| Err(format!("no response within {:?}", options.busy_wait)))
        })
    }

    async fn read(connection: &RawConnection, schema: &str) -> Result<Self, Error> {
        let before_ms = unix_ms();
        let row = connection.client.query_typed_one(SETTINGS, &[(&schema, Type::TEXT)]).await?;
        let there_ms = row.try_get::<_, i64>("now_ms")?.unsigned_abs();
        let offset_ms = before_ms.saturating_sub(there_ms).max(there_ms.saturating_sub(unix_ms()));
        let activity =
            match ServerActivity::read(&connection.client, row.try_get("synchronous")?).await {
                Err(error) if error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE) => None,
                activity => Some(activity?),
            };
        let has_tables: bool = row.try_get("has_tables")?;
        let store_id = if has_tables { store_id(&connection.client, schema).await } else { None };
        Ok(Self {
            version: row.try_get("version")?,
            major: row.try_get("major")?,
            encoding: row.try_get("encoding")?,
            clock_offset: Duration::from_millis(offset_ms),
            is_durable: row.try_get("is_durable")?,
            is_standby: row.try_get("is_standby")?,
            is_read_only: row.try_get("is_read_only")?,
            is_pooled: connection.is_pooled,
            has_autovacuum: row.try_get("has_autovacuum")?,
            has_schema: row.try_get("has_schema")?,
            store_id,
            may_create: row.try_get("may_create")?,
            activity,
        })
    }
}

impl ServerActivity {
    async fn read(client: &Client, synchronous: &str) -> Result<Self, Error> {
        let connections = client.query_typed_one(CONNECTIONS, &[]).await?;
        let (synchronous_needed, names) = synchronous_standbys(synchronous);
        let mut activity = Self {
            connection_limit: connections.try_get(0)?,
            free_connections: connections.try_get(1)?,
            standbys: 0,
            synchronous_needed,
            synchronous_connected: 0,
            snapshots: Vec::new(),
        };
        for row in client.query_typed(RECEIVERS, &[]).await? {
            let name: &str = row.try_get(0)?;
            let is_listed = names.iter().any(|it| *it == "*" || it.eq_ignore_ascii_case(name));
            activity.synchronous_connected += usize::from(is_listed);
            activity.standbys += usize::from(row.try_get::<_, bool>(1)?);
        }
        for row in client.query_typed(SNAPSHOTS, &[]).await? {
            let open_s = row.try_get::<_, i64>(2)?.try_into().unwrap_or_default();
            activity.snapshots.push(Snapshot {
                holder: row.try_get(0)?,
                transactions: row.try_get(1)?,
                open_for: Duration::from_secs(open_s),
            });
        }
        Ok(activity)
    }
}

/// Reads the id of the store. Errors are ignored, because opening the store reports them.
async fn store_id(client: &Client, schema: &str) -> Option<StoreId> {
    let sql = in_schema("SELECT id FROM meshwork.store", schema);
    let row = client.query_typed_one(&sql, &[]).await.ok()?;
    Some(StoreId(row.try_get::<_, i64>(0).ok()?.unsigned_abs()))
}

/// Parses `synchronous_standby_names`, such as `a, b` or `ANY 2 (a, b, c)`. Returns how many
/// standbys a commit waits for, and the listed names.
fn synchronous_standbys(setting: &str) -> (usize, Vec<&str>) {
    let (head, list) = setting.split_once('(').unwrap_or(("", setting));
    let names = list.trim_end().trim_end_matches(')').split(',');
    let names: Vec<&str> =
        names.map(|name| name.trim().trim_matches('"')).filter(|name| !name.is_empty()).collect();
    let count = head.split_whitespace().find_map(|word| word.parse().ok());
    (count.unwrap_or(names.len().min(1)), names)
}
