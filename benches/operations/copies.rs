//! Fills a store with copies of the database rows of two originals: the flow with the unique key
//! `model`, and the actor `account/model`.

use crate::database::{DATABASE, Database};

/// A table's name, the condition that selects the original's rows, and the columns that get other
/// values in copy number `i`.
type Table<'a> = (&'a str, &'a str, &'a [(&'a str, &'a str)]);

const UNIQUE: (&str, &str) = ("unique_key", "'order-' || i");
const ACTOR: (&str, &str) = ("key", "'account/' || i");

const SEQ: &str = "1000000 + i";
const SQLITE: [Table<'_>; 4] = [
    ("jobs", "seq = MODEL", &[("seq", SEQ), ("id", "CAST(printf('%016x', i) AS BLOB)")]),
    ("job_states", "seq = MODEL", &[("seq", SEQ), UNIQUE]),
    ("meshwork_steps", "job = MODEL", &[("seq", "NULL"), ("job", SEQ)]),
    ("meshwork_states", "key = 'account/model'", &[ACTOR]),
];

const ID: &str = "lpad(to_hex(i), 32, '0')::uuid";
const POSTGRES: [Table<'_>; 4] = [
    ("meshwork.jobs", "id = 'MODEL'", &[("id", ID)]),
    ("meshwork.job_states", "id = 'MODEL'", &[("id", ID), UNIQUE]),
    ("meshwork.steps", "job = 'MODEL'", &[("job", ID)]),
    ("meshwork.states", "key = 'account/model'", &[ACTOR]),
];

fn insert(
    (table, condition, changes): Table<'_>,
    columns: &str,
    model: &str,
    copies: u64,
) -> String {
    let values = columns
        .split(',')
        .map(|column| changes.iter().find(|it| it.0 == column).map_or(column, |it| it.1));
    format!(
        "WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {copies})
        INSERT INTO {table} ({columns}) SELECT {} FROM {table} CROSS JOIN n WHERE {}",
        values.collect::<Vec<_>>().join(", "),
        condition.replace("MODEL", model),
    )
}

pub(crate) fn fill(database: &Database, copies: u64) {
    match database {
        Database::Sqlite(folder) => {
            let file = rusqlite::Connection::open(folder.path().join("jobs.db"))
                .expect("the database opens");
            let ask =
                |sql: &str| -> String { file.query_row(sql, [], |row| row.get(0)).expect(sql) };
            let model = ask("SELECT seq || '' FROM job_states WHERE unique_key = 'model'");
            for table in SQLITE {
                let columns = ask(&format!(
                    "SELECT group_concat(name) FROM pragma_table_info('{}')",
                    table.0
                ));
                let insert = insert(table, &columns, &model, copies);
                let script = format!(
                    "PRAGMA cache_size = -1000000; {insert}; PRAGMA wal_checkpoint(TRUNCATE);"
                );
                file.execute_batch(&script).expect("the rows are copied");
            }
        }
        Database::Postgres(server) => {
            let ask = |sql: &str| server.ask(DATABASE, sql);
            let model = ask("SELECT id FROM meshwork.job_states WHERE unique_key = 'model'");
            for table in POSTGRES {
                let columns = ask(&format!(
                    "SELECT string_agg(column_name, ',') FROM information_schema.columns WHERE table_schema || '.' || table_name = '{}'
                    AND is_identity = 'NO' AND coalesce(column_default, '') NOT LIKE 'nextval%'",
                    table.0
                ));
                ask(&format!(
                    "SET session_replication_role = replica; {}",
                    insert(table, &columns, &model, copies)
                ));
            }
            // Vacuum now, or autovacuum would run during the measurements.
            ask("VACUUM ANALYZE");
            ask("CHECKPOINT");
        }
    }
}
