//! A store that can be given a long history, by copying one finished job many times.

use std::path::{Path, PathBuf};

use meshwork_bench_support::cluster::database;
use meshwork_test_support::postgres::Server;
use rustix::fs::{Advice, fadvise};

pub(crate) struct Database<'a> {
    /// `None` for SQLite.
    server: Option<&'a Server>,
    pub(crate) url: String,
    folder: PathBuf,
}

impl<'a> Database<'a> {
    pub(crate) fn new(server: Option<&'a Server>, folder: &Path) -> Self {
        let file = || format!("{}/{}.db", folder.display(), fastrand::u32(..));
        let folder = server.map_or(folder.into(), |it| it.folder().join("data/base"));
        Self { server, url: server.map_or_else(file, database), folder }
    }

    fn name(&self) -> &str {
        self.url.rsplit('/').next().expect("a name")
    }

    /// Drops a PostgreSQL database.
    pub(crate) fn remove(self) {
        let drop_it = format!("DROP DATABASE {} WITH (FORCE)", self.name());
        self.server.inspect(|server| drop(server.ask("postgres", &drop_it)));
    }

    /// Runs a statement, and returns its first value.
    fn ask(&self, sql: &str) -> String {
        if let Some(server) = self.server {
            return server.ask(self.name(), sql).trim().into();
        }
        let file = rusqlite::Connection::open(&self.url).expect("the file opens");
        let value = file.query_row(&sql.replace("meshwork.", ""), [], |row| row.get(0));
        rusqlite::OptionalExtension::optional(value).expect(sql).unwrap_or_default()
    }

    pub(crate) fn number(&self, expression: &str) -> f64 {
        self.ask(&format!("SELECT ({expression}) || ''")).parse().expect("a number")
    }

    /// Adds `jobs` finished jobs, with finish times one millisecond apart from `from_ms`. Each
    /// job's id is its finish time.
    pub(crate) fn fill(&self, jobs: usize, from_ms: u64) {
        let first = self.number("SELECT max(seq) FROM meshwork.jobs") as usize + 1;
        let copy = |table: &str, from: usize, to: usize| {
            let (columns, id, overriding) = match self.server {
                Some(_) => (
                    format!(
                        "SELECT string_agg(attname, ',') FROM pg_attribute WHERE attrelid = 'meshwork.{table}'::regclass AND attnum > 0 AND NOT attisdropped"
                    ),
                    "lpad(to_hex(TIME), 32, '0')::uuid",
                    "OVERRIDING SYSTEM VALUE",
                ),
                None => (
                    format!("SELECT group_concat(name) FROM pragma_table_info('{table}')"),
                    "unhex(printf('%032x', TIME))",
                    "",
                ),
            };
            let (columns, time) = (self.ask(&columns), format!("{from_ms} + i - {first}"));
            let id = id.replace("TIME", &time);
            let values = columns.split(',').map(|column| match column {
                "id" => &*id,
                "seq" => "i",
                "enqueued_ms" | "due_ms" | "started_ms" | "finished_ms" => &time,
                other => other,
            });
            let numbers = match self.server {
                Some(_) => format!("SELECT generate_series({from}, {to} - 1)"),
                None => format!("SELECT {from} UNION ALL SELECT i + 1 FROM n WHERE i + 1 < {to}"),
            };
            self.ask(&format!(
                "WITH RECURSIVE n (i) AS ({numbers})
                INSERT INTO meshwork.{table} ({columns}) {overriding} SELECT {} FROM (SELECT * FROM meshwork.{table} LIMIT 1) model CROSS JOIN n",
                values.collect::<Vec<_>>().join(", "),
            ));
        };
        let fill = |table| {
            (first..first + jobs)
                .step_by(500_000)
                .for_each(|from| copy(table, from, (from + 500_000).min(first + jobs)));
        };
        if self.server.is_none() {
            return ["jobs", "job_states"].into_iter().for_each(fill);
        }
        std::thread::scope(|threads| {
            for (table, numbered_by) in [("jobs", "jobs"), ("successes", "job_states")] {
                threads.spawn(move || {
                    // Rebuilding the indexes is much faster than inserting into them.
                    self.ask(&format!(
                        "UPDATE pg_index SET indisready = false, indisvalid = false WHERE indrelid = 'meshwork.{table}'::regclass"
                    ));
                    fill(table);
                    self.ask(&format!("REINDEX TABLE meshwork.{table}"));
                    self.ask(&format!(
                        "SELECT setval(pg_get_serial_sequence('meshwork.{numbered_by}', 'seq'), {})",
                        first + jobs
                    ));
                    // A real history has been vacuumed while it grew.
                    self.ask(&format!("VACUUM ANALYZE meshwork.{table}"));
                });
            }
        });
    }

    pub(crate) fn bytes(&self) -> f64 {
        self.number(match self.server {
            Some(_) => "pg_total_relation_size('meshwork.jobs') + pg_total_relation_size('meshwork.job_states')
                + pg_total_relation_size('meshwork.successes')",
            None => "SELECT page_count * page_size FROM pragma_page_count(), pragma_page_size()",
        })
    }

    /// Does what autovacuum would do for a table that has grown slowly.
    pub(crate) fn vacuum(&self) {
        self.server.inspect(|_| drop(self.ask("VACUUM ANALYZE")));
    }

    /// Evicts the database's files from the kernel's page cache, so that only the database's own
    /// buffers stay warm.
    ///
    /// Do not call this while a node is running, because closing a file drops this process's locks
    /// on it.
    pub(crate) fn evict(&self) {
        self.server.inspect(|_| drop(self.ask("CHECKPOINT")));
        evict(&self.folder);
    }
}

fn evict(path: &Path) {
    if let Ok(entries) = path.read_dir() {
        entries.flatten().for_each(|entry| evict(&entry.path()));
    } else if let Ok(file) = std::fs::File::open(path) {
        fadvise(file, 0, None, Advice::DontNeed).expect("the advice is taken");
    }
}
