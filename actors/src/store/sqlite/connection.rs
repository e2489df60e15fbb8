//! The connection through which all of the store's statements are prepared.

use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::HashMap;

use rusqlite::{CachedStatement, Params, Row, Statement};

use super::layout::{Layout, prefixed};

/// The capacity of the prepared statement cache. It exceeds the number of distinct statements.
const STATEMENTS_MAX: usize = 384;

/// A connection that adapts statements to the [`Layout`] of its file.
///
/// This type does not dereference to rusqlite's connection, because an unadapted statement could
/// reach an application's table that has the same name as one of the store's tables.
pub(super) struct Connection {
    file: rusqlite::Connection,
    layout: Layout,
    /// Maps each statement's original text to its form for a file that is shared with an
    /// application.
    adapted: RefCell<HashMap<String, String>>,
}

impl Connection {
    pub(super) fn new(file: rusqlite::Connection, layout: Layout) -> Self {
        file.set_prepared_statement_cache_capacity(STATEMENTS_MAX);
        Self { file, layout, adapted: RefCell::default() }
    }

    pub(super) fn layout(&self) -> Layout {
        self.layout
    }

    /// Returns the underlying connection, for pragmas and other calls that name no table.
    pub(super) fn file(&self) -> &rusqlite::Connection {
        &self.file
    }

    pub(super) fn prepare_cached(&self, sql: &str) -> rusqlite::Result<CachedStatement<'_>> {
        if self.layout == Layout::Own {
            return self.file.prepare_cached(sql);
        }
        let mut adapted = self.adapted.borrow_mut();
        if let Some(sql) = adapted.get(sql) {
            return self.file.prepare_cached(sql);
        }
        if adapted.len() >= STATEMENTS_MAX {
            adapted.clear();
        }
        self.file.prepare_cached(adapted.entry(sql.into()).or_insert_with(|| prefixed(sql)))
    }

    pub(super) fn prepare(&self, sql: &str) -> rusqlite::Result<Statement<'_>> {
        self.file.prepare(&self.adapt(sql))
    }

    pub(super) fn execute(&self, sql: &str, parameters: impl Params) -> rusqlite::Result<usize> {
        self.prepare(sql)?.execute(parameters)
    }

    pub(super) fn query_row<T>(
        &self,
        sql: &str,
        parameters: impl Params,
        read: impl FnOnce(&Row<'_>) -> rusqlite::Result<T>,
    ) -> rusqlite::Result<T> {
        self.prepare(sql)?.query_row(parameters, read)
    }

    fn adapt<'a>(&self, sql: &'a str) -> Cow<'a, str> {
        if self.layout == Layout::Own { sql.into() } else { prefixed(sql).into() }
    }

    pub(super) fn last_insert_rowid(&self) -> i64 {
        self.file.last_insert_rowid()
    }

    pub(super) fn is_autocommit(&self) -> bool {
        self.file.is_autocommit()
    }
}
