//! Fills a store with a history of jobs. It writes the tables directly, because running 20,000,000 jobs
//! would take far longer than the measurements.
//!
//! Of every 100 jobs, 89 have succeeded, 10 are due in the paused queue `exports`, and one is dead. Each
//! fill begins with the dead jobs for the bulk actions, in the paused queue `imports`. The tenant `large` has a
//! third of the jobs, and `rare` one in 500,000.

use std::time::Duration;

use meshwork::Store;
use meshwork_actors::runtime::clock::unix_ms;
use meshwork_test_support::postgres::Server;
use tempfile::TempDir;

use crate::cluster::Dashboards;

pub(crate) const DATABASE: &str = "operations";

pub(crate) enum Database {
    Sqlite(TempDir),
    Postgres(Server),
}

/// Returns a query that generates one job for each number `i` in the relation `numbers`. It is
/// valid in both SQLite and PostgreSQL.
fn history(schema: &str, bulk_until: u64) -> String {
    let finished_ms = unix_ms() - 600_000;
    format!(
        "SELECT r.*, h.seq AS lane, n.seq AS node, {finished_ms} + i / 100 AS at_ms,
            CASE WHEN i % 500000 = 2 THEN 'rare' WHEN i % 3 = 0 THEN 'large' ELSE 'tenant-' || (i % 997) END AS tenant,
            '{{\"customer\":\"customer-' || (i % 100003) || '\",\"order\":' || i ||
                ',\"note\":\"deliver to the back door, and ring twice if nobody answers\"}}' AS arguments,
            CASE state WHEN 6 THEN 'order ' || i || ': the partner returned status ' || (500 + i % 3) END AS error
        FROM (
            SELECT i, CASE WHEN i <= {bulk_until} OR i % 100 = 1 THEN 6 WHEN i % 10 = 0 THEN 1 ELSE 4 END AS state,
                CASE WHEN i <= {bulk_until} THEN 'imports' WHEN i % 10 = 0 THEN 'exports' ELSE 'default' END AS queue
            FROM numbers
        ) r CROSS JOIN {schema}handlers h CROSS JOIN {schema}nodes n
        WHERE h.name = 'call' AND h.queue = r.queue AND n.id = 'a'"
    )
}

/// Inserts the rows of `history` into both tables of jobs. `id` is an expression for a job's id.
/// `state_key` holds the names and the values of the columns that identify a row of `job_states`.
/// `successes` is the table for the states of succeeded jobs.
fn inserts(
    schema: &str,
    id: &str,
    state_key: (&str, &str),
    overriding: &str,
    successes: &str,
) -> String {
    let (key, key_value) = state_key;
    let states = |table: &str, condition: &str| {
        format!(
            "INSERT INTO {schema}{table}
                ({key}, state, affinity, priority, due_ms, due_by, owner, token, attempts, finished_ms, error, handler, tenant)
            {overriding} SELECT {key_value}, state, node, 0, at_ms, 0, CASE WHEN state > 1 THEN node END, 1,
                CASE WHEN state > 1 THEN 1 ELSE 0 END, CASE WHEN state > 1 THEN at_ms END, error, lane, tenant
            FROM history WHERE {condition};"
        )
    };
    let states = match successes {
        "job_states" => states(successes, "true"),
        _ => states("job_states", "state <> 4") + &states(successes, "state = 4"),
    };
    format!(
        "INSERT INTO {schema}jobs
            (seq, id, handler, arguments, tenant, priority, run_at_ms, max_attempts, pinned, origin, enqueued_ms, queue)
        {overriding} SELECT i, {id}, 'call', arguments, tenant, 0, 0, 3, false, 'a', at_ms, nullif(queue, 'default')
        FROM history; {states}"
    )
}

fn lanes(schema: &str) -> String {
    format!(
        "INSERT INTO {schema}handlers (name, queue) VALUES ('call', 'imports'), ('call', 'exports')
        ON CONFLICT DO NOTHING;"
    )
}

impl Database {
    pub(crate) fn sqlite() -> Self {
        Self::Sqlite(tempfile::tempdir().expect("a folder")).prepared()
    }

    pub(crate) fn postgres() -> Self {
        let server = Server::start(true);
        server.create(DATABASE, None);
        Self::Postgres(server).prepared()
    }

    fn prepared(self) -> Self {
        actix::System::new().block_on(async {
            let cluster = Dashboards::start(self.store()).await;
            for queue in ["imports", "exports"] {
                cluster.nodes[0].pause_queue(queue).await.expect("the queue is paused");
            }
            cluster.stop().await;
        });
        self
    }

    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Sqlite(_) => "SQLite",
            Self::Postgres(_) => "PostgreSQL",
        }
    }

    pub(crate) fn store(&self) -> Store {
        match self {
            Self::Sqlite(folder) => Store::sqlite(folder.path().join("jobs.db")),
            Self::Postgres(server) => Store::postgres(&server.url(DATABASE)).expect("a URL"),
        }
    }

    /// Returns the CPU time of the PostgreSQL processes that serve the open connections.
    pub(crate) fn server_cpu(&self) -> Duration {
        let Self::Postgres(server) = self else { return Duration::ZERO };
        let backends = format!("SELECT pid FROM pg_stat_activity WHERE datname = '{DATABASE}'");
        let used = |pid: &str| {
            let figures = std::fs::read_to_string(format!("/proc/{pid}/schedstat")).ok()?;
            figures.split(' ').next()?.parse().ok().map(Duration::from_nanos)
        };
        server.ask("postgres", &backends).lines().filter_map(used).sum()
    }

    /// Adds jobs until the store has `jobs`. The first `bulk_jobs` of them are for the bulk actions.
    pub(crate) fn fill(&mut self, jobs: u64, bulk_jobs: u64) {
        let extent = "SELECT coalesce(max(seq), 0) || ' ' || count(*) FROM ";
        let range = |extent: &str| {
            let (last, count) = extent.split_once(' ').expect("two numbers");
            let [last, count] = [last, count].map(|it| it.parse::<u64>().expect("a number"));
            (last + 1, last + jobs.saturating_sub(count).max(bulk_jobs))
        };
        match self {
            Self::Sqlite(folder) => {
                let file = rusqlite::Connection::open(folder.path().join("jobs.db"));
                let file = file.expect("the database opens");
                let found = file.query_row(&format!("{extent}jobs"), [], |row| row.get(0));
                let found: String = found.expect("the jobs are counted");
                let (first, last) = range(&found);
                let script = format!(
                    "PRAGMA cache_size = -1000000; BEGIN; {}
                    CREATE TEMP VIEW history AS WITH RECURSIVE numbers (i) AS
                        (SELECT {first} UNION ALL SELECT i + 1 FROM numbers WHERE i < {last}) {};
                    {} COMMIT; PRAGMA wal_checkpoint(TRUNCATE);",
                    lanes(""),
                    history("", first + bulk_jobs - 1),
                    inserts("", "unhex(printf('%032x', i))", ("seq", "i"), "", "job_states"),
                );
                file.execute_batch(&script).expect("the jobs are inserted");
            }
            Self::Postgres(server) => {
                let (first, last) = range(&server.ask(DATABASE, &format!("{extent}meshwork.jobs")));
                let id = "lpad(to_hex(i), 32, '0')::uuid";
                let state_key = ("seq, id, queue", &*format!("i, {id}, nullif(queue, 'default')"));
                let script = format!(
                    "SET session_replication_role = replica; {}
                    CREATE TEMP VIEW history AS WITH numbers (i) AS
                        (SELECT generate_series({first}::bigint, {last})) {};
                    {}
                    SELECT setval(pg_get_serial_sequence(name, 'seq'), {last})
                    FROM unnest(ARRAY['meshwork.jobs', 'meshwork.job_states']) name;",
                    lanes("meshwork."),
                    history("meshwork.", first + bulk_jobs - 1),
                    inserts("meshwork.", id, state_key, "OVERRIDING SYSTEM VALUE", "successes"),
                );
                // Vacuum now, or autovacuum would run during the measurements.
                for script in [&script, "VACUUM ANALYZE", "CHECKPOINT"] {
                    server.ask(DATABASE, script);
                }
            }
        }
    }
}
