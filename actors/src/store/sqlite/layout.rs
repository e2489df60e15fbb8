//! The two layouts of a file: one that meshwork owns, and one that it shares with an application.
//!
//! The store's SQL is written for a file that meshwork owns, with bare names such as `jobs`. In a
//! shared file, every table, index, view and trigger has the prefix `meshwork_`, and [`prefixed`]
//! adapts each statement. It renames a word wherever it occurs, so a column or alias with the name
//! of a table is renamed too. That keeps the meaning of any statement without parsing it.
//!
//! Invariant: after schema version 7, the name of a new table, index, view or trigger must not
//! occur as a word in an earlier migration. Otherwise a column that already exists in shared files
//! would be renamed.

use std::collections::HashSet;
use std::ops::Range;
use std::sync::LazyLock;

use rusqlite::Connection;

use crate::store::sqlite::schema::MIGRATIONS;

const PREFIX: &str = "meshwork_";

/// The name of the operators' view, and also of some columns. The inbox's `job` column is public,
/// so the word is prefixed only where SQL expects a view.
const VIEW: &str = "job";

/// Marks a file as shared, and holds its schema version.
pub(crate) const MARK_SHARED: &str = "
    CREATE TABLE meshwork_schema (version INTEGER PRIMARY KEY) STRICT;
    INSERT INTO meshwork_schema VALUES (0);";

/// How the store's objects are named in a file, and where its version is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Layout {
    /// The file belongs to meshwork. Names have no prefix, and the store sets `application_id` and
    /// `user_version`.
    Own,
    /// The file is shared, so the store's names have a prefix. The file's header and all other
    /// names belong to the application.
    Shared,
}

impl Layout {
    /// Returns the store's own SQL with the names of this layout.
    pub(crate) fn adapt(self, sql: &str) -> String {
        if self == Self::Shared { prefixed(sql) } else { sql.into() }
    }

    /// Reads the schema version.
    pub(crate) fn version(self, file: &Connection) -> rusqlite::Result<u32> {
        let sql = match self {
            Self::Own => "PRAGMA user_version",
            Self::Shared => "SELECT version FROM meshwork_schema",
        };
        let version: i64 = file.query_row(sql, [], |row| row.get(0))?;
        Ok(u32::try_from(version).unwrap_or(u32::MAX))
    }
}

/// Returns whether the file has the mark of [`Layout::Shared`].
pub(crate) fn is_marked_shared(file: &Connection) -> rusqlite::Result<bool> {
    file.prepare("SELECT 1 FROM sqlite_schema WHERE name = 'meshwork_schema'")?.exists([])
}

/// Adapts the store's own SQL to a shared file. User data is never part of `sql`.
pub(crate) fn prefixed(sql: &str) -> String {
    static NAMES: LazyLock<HashSet<&str>> =
        LazyLock::new(|| MIGRATIONS.iter().copied().flatten().flat_map(|sql| names(sql)).collect());
    let (mut renamed, mut copied, mut previous) = (String::new(), 0, "");
    for at in words(sql) {
        let word = &sql[at.clone()];
        let is_column = word == VIEW && !is_one_of(previous, &["VIEW", "EXISTS", "FROM", "JOIN"]);
        if NAMES.contains(word) && !is_column {
            renamed.extend([&sql[copied..at.start], PREFIX]);
            copied = at.start;
        }
        previous = word;
    }
    renamed + &sql[copied..]
}

/// Returns the bare names of the objects that a migration creates.
fn names(migration: &str) -> Vec<&str> {
    let words = words(migration).map(|at| &migration[at]);
    let words: Vec<&str> =
        words.filter(|word| !is_one_of(word, &["IF", "NOT", "EXISTS"])).collect();
    let named = words.windows(3).filter(|it| {
        is_one_of(it[1], &["TABLE", "INDEX", "VIEW", "TRIGGER"])
            || is_one_of(it[0], &["RENAME"]) && is_one_of(it[1], &["TO"])
    });
    named.map(|it| it[2]).filter(|name| !name.starts_with(PREFIX)).collect()
}

fn is_one_of(word: &str, keywords: &[&str]) -> bool {
    keywords.iter().any(|keyword| word.eq_ignore_ascii_case(keyword))
}

/// Returns the positions of the keywords, names, parameters and numbers outside strings and comments.
fn words(sql: &str) -> impl Iterator<Item = Range<usize>> {
    let is_in_word = |c: char| c.is_alphanumeric() || "_:@$".contains(c);
    let mut at = 0;
    std::iter::from_fn(move || {
        loop {
            let (start, rest) = (at, &sql[at..]);
            let first = rest.chars().next()?;
            if is_in_word(first) {
                at += rest.find(|c| !is_in_word(c)).unwrap_or(rest.len());
                return Some(start..at);
            }
            let skipped =
                [("'", "'"), ("--", "\n"), ("/*", "*/")].into_iter().find_map(|(a, z)| {
                    let end = rest.strip_prefix(a)?.find(z);
                    Some(end.map_or(rest.len(), |end| a.len() + end + z.len()))
                });
            at += skipped.unwrap_or(first.len_utf8());
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sql_identifiers_are_prefixed_except_in_strings_and_comments() {
        for (sql, expected) in [
            (
                "SELECT nodes.handlers FROM nodes, \"store\" WHERE x = 'it''s jobs' -- a node's jobs\n",
                "SELECT meshwork_nodes.meshwork_handlers FROM meshwork_nodes, \"meshwork_store\" \
                 WHERE x = 'it''s jobs' -- a node's jobs\n",
            ),
            (
                "/* jobs */ SELECT due_ms, :due FROM job_states INDEXED BY due",
                "/* jobs */ SELECT due_ms, :due FROM meshwork_job_states INDEXED BY meshwork_due",
            ),
            ("SELECT job FROM job, meshwork_inbox", "SELECT job FROM meshwork_job, meshwork_inbox"),
        ] {
            assert_eq!(prefixed(sql), expected);
        }
    }

    #[test]
    fn migrations_create_only_prefixed_names_and_rename_no_existing_column() {
        let file = Connection::open_in_memory().unwrap();
        let mut earlier = HashSet::new();
        for (version, scripts) in (1..).zip(MIGRATIONS) {
            for script in scripts {
                file.execute_batch(&prefixed(script)).unwrap();
                for name in names(script).into_iter().filter(|_| version > 7) {
                    assert!(!earlier.contains(name), "version {version} must not use `{name}`");
                }
            }
            earlier.extend(scripts.iter().flat_map(|sql| words(sql).map(|at| &sql[at])));
            for name in MIGRATIONS[..version].iter().copied().flatten().flat_map(|sql| names(sql)) {
                earlier.remove(name);
            }
        }
        let bare = "SELECT group_concat(name) FROM sqlite_schema
            WHERE name NOT GLOB 'meshwork_*' AND name NOT GLOB 'sqlite_autoindex_meshwork_*'";
        assert_eq!(file.query_row(bare, [], |row| row.get(0)), Ok(None::<String>));
        assert_eq!(
            file.query_row("SELECT count(id) FROM meshwork_job", [], |row| row.get(0)),
            Ok(0)
        );
    }
}
