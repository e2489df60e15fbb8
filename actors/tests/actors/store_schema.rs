//! Checks that SQLite's `schema/current.sql` equals the result of the migrations.

use std::collections::BTreeSet;

use meshwork_actors::store::sqlite::{SqliteOptions, SqliteStore};
use rusqlite::Connection;

const CURRENT: &str = include_str!("../../src/store/sqlite/schema/current.sql");

/// Returns one line for each table, column, table constraint, index, trigger and view.
///
/// It reads the stored statements, because SQLite's pragmas omit checks, collations of columns,
/// and the expressions and conditions of indexes.
fn catalog(file: &Connection) -> BTreeSet<String> {
    let sql = "SELECT sql FROM sqlite_schema WHERE name NOT GLOB 'sqlite_*'";
    let mut statements = file.prepare(sql).unwrap();
    let mut lines = BTreeSet::new();
    for statement in statements.query_map([], |row| row.get::<_, String>(0)).unwrap() {
        let statement = on_one_line(&statement.unwrap());
        let Some(table) = statement.strip_prefix("CREATE TABLE ") else {
            lines.insert(statement);
            continue;
        };
        let (name, rest) = table.split_once(" (").unwrap();
        let (definitions, options) = rest.rsplit_once(')').unwrap();
        lines.insert(format!("table {name}{options}"));
        let mut depth = 0;
        let definitions = definitions.split(|c: char| {
            depth += i32::from(c == '(') - i32::from(c == ')');
            c == ',' && depth == 0
        });
        lines.extend(definitions.map(|it| format!("table {name}: {}", it.trim())));
    }
    lines
}

/// Removes comments, and replaces each run of whitespace with one space.
fn on_one_line(sql: &str) -> String {
    let code = sql.lines().filter_map(|line| line.split("--").next());
    code.flat_map(str::split_whitespace).collect::<Vec<_>>().join(" ")
}

fn catalog_of(script: &str) -> BTreeSet<String> {
    let file = Connection::open_in_memory().unwrap();
    file.execute_batch(script).unwrap();
    catalog(&file)
}

#[test_macros::actix]
async fn current_schema_equals_the_result_of_the_migrations() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("jobs.db");
    SqliteStore::open(&path, &SqliteOptions::default()).unwrap();
    let (migrated, current) = (catalog(&Connection::open(&path).unwrap()), catalog_of(CURRENT));
    assert!(
        migrated == current,
        "update actors/src/store/sqlite/schema/current.sql\n\
         only after the migrations: {:#?}\nonly in current.sql: {:#?}",
        migrated.difference(&current),
        current.difference(&migrated),
    );
}

#[test]
fn catalog_shows_each_kind_of_change_to_the_current_schema() {
    let current = catalog_of(CURRENT);
    for (old, new) in [
        ("mesh TEXT", "mesh BLOB"),
        ("mesh TEXT", "mesh TEXT CHECK (mesh <> '')"),
        ("DEFAULT 'default'", "DEFAULT 'other'"),
        ("UNIQUE (name, queue)", "UNIQUE (queue, name)"),
        (", WITHOUT ROWID", ""),
        ("WHERE reaped = 0", "WHERE reaped = 1"),
        ("WHEN old.has_steps", ""),
    ] {
        let changed = catalog_of(&CURRENT.replacen(old, new, 1));
        assert_eq!(changed.difference(&current).count(), 1, "{old:?} became {new:?}");
    }
}
