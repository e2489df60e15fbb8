//! The statements that apply migrations. `migrate` runs them, and the printed script lists them.

use std::fmt::Write as _;

use super::bounds::MIGRATION_LOCK_WAIT;
use super::schema::{LOCK, MIGRATIONS, Migration, in_schema};

/// Selects the timeout settings that a database role can have. It omits those that an older server
/// lacks.
const TIMEOUTS: &str = "unnest('{transaction_timeout, statement_timeout, lock_timeout, \
    idle_in_transaction_session_timeout, idle_session_timeout}'::text[]) name \
    WHERE current_setting(name, true) IS NOT NULL";

/// Returns statements that disable all timeouts: for the transaction if `is_local`, and otherwise
/// for the session.
pub(super) fn lift_timeouts(is_local: bool) -> String {
    let scope = if is_local { "LOCAL" } else { "SESSION" };
    format!(
        "SET {scope} statement_timeout = 0;\n\
         SELECT count(set_config(name, '0', {is_local})) AS lifted_timeouts FROM {TIMEOUTS};\n"
    )
}

/// Returns the statements that begin a migration's transaction, whatever the role's settings are.
pub(super) fn begin() -> String {
    format!("BEGIN ISOLATION LEVEL READ COMMITTED;\n{}", local_settings())
}

fn local_settings() -> String {
    format!(
        "{}SET LOCAL lock_timeout = {};\n\
         SET LOCAL standard_conforming_strings = on;\nSET LOCAL jit = off;\n",
        lift_timeouts(true),
        MIGRATION_LOCK_WAIT.as_millis()
    )
}

/// Returns a `psql` script that upgrades `schema` from version `from`, which is 0 for a new schema.
pub fn migration_sql(schema: &str, from: usize) -> String {
    let (mut script, mut at) = (String::new(), from);
    while at < MIGRATIONS.len() {
        let phase = MigrationPhase::at(MIGRATIONS, at);
        let guard = guard(at);
        let _ = writeln!(script, "-- From schema version {at} to {}.", phase.to);
        if !phase.indexes.is_empty() {
            script.extend([lift_timeouts(false), guard.clone()]);
            for index in &phase.indexes {
                script += &index.report_blockers();
                script.extend(index.build());
            }
            let reset = "SELECT count(set_config(name, NULL, false)) AS restored_timeouts";
            let _ = writeln!(script, "{reset} FROM {TIMEOUTS};");
        }
        let _ = writeln!(script, "{}{guard}{}\nCOMMIT;", begin(), phase.script);
        at = phase.to;
    }
    in_schema(&script, schema)
}

/// Returns a script like [`migration_sql`] that a migration tool can run inside its own transaction.
///
/// The script builds its indexes while it holds the locks of all tables. It does nothing if the
/// database already has the current version or a later one.
pub fn migration_sql_in_transaction(schema: &str, from: usize) -> String {
    if from >= MIGRATIONS.len() {
        return String::new();
    }
    let phase = MigrationPhase::new(MIGRATIONS, from, IndexBuild::InTransaction);
    let script = include_str!("schema/upgrade/in_transaction.sql")
        .replace("{from}", &from.to_string())
        .replace("{to}", &phase.to.to_string())
        .replace("{settings}", &local_settings())
        .replace("{script}", &format!("{}{}\n", guard(from), phase.script));
    in_schema(&script, schema)
}

/// Returns a statement that fails unless the database has `version` and nobody else migrates it.
fn guard(version: usize) -> String {
    include_str!("schema/upgrade/guard.sql").replace("{from}", &version.to_string())
}

/// When a phase builds the indexes of existing tables.
#[derive(Clone, Copy, PartialEq, Eq)]
enum IndexBuild {
    /// Before the phase's transaction if possible, so that no writes are blocked.
    Concurrent,
    InTransaction,
}

/// An index that is built outside a transaction, without blocking writes.
pub(super) struct ConcurrentIndex {
    name: &'static str,
    on: &'static str,
}

impl ConcurrentIndex {
    /// Returns a condition that holds once the index is complete.
    pub(super) fn is_built(&self) -> String {
        let index = format!("to_regclass('meshwork.{}')", self.name);
        format!("EXISTS (SELECT FROM pg_index WHERE indexrelid = {index} AND indisvalid)")
    }

    /// Returns a statement that raises a warning if the build has to wait for long transactions.
    pub(super) fn report_blockers(&self) -> String {
        let table = self.on.split(' ').next().unwrap_or_default();
        include_str!("schema/upgrade/index_blockers.sql").replace("{table}", table)
    }

    /// Returns the statements that build the index. They keep an already complete index, and
    /// replace the remains of an interrupted build.
    pub(super) fn build(&self) -> [String; 4] {
        let (Self { name, on }, is_built) = (self, self.is_built());
        // Only an incomplete index must be dropped, but `DROP INDEX CONCURRENTLY` cannot depend on
        // a condition. So rename the index if it is incomplete, and drop it under the new name.
        let rename = format!("ALTER INDEX IF EXISTS meshwork.{name} RENAME TO {name}_invalid");
        let clear = format!("DROP INDEX CONCURRENTLY IF EXISTS meshwork.{name}_invalid;\n");
        [
            clear.clone(),
            format!("DO $$ BEGIN IF NOT {is_built} THEN {rename}; END IF; END $$;\n"),
            clear,
            format!("CREATE INDEX CONCURRENTLY IF NOT EXISTS {name} ON {on};\n"),
        ]
    }
}

/// The statements that lead from one version to a later one.
pub(super) struct MigrationPhase {
    /// The indexes that are built first.
    pub indexes: Vec<ConcurrentIndex>,
    /// Statements that run in one transaction.
    pub script: String,
    pub to: usize,
}

impl MigrationPhase {
    /// Returns the phase that starts at `version`: the next index, or all scripts up to the next
    /// index. The scripts share one transaction, because version 1 cannot be committed on its own
    /// in a database that publishes all tables for logical replication.
    pub(super) fn at(migrations: &[Migration], version: usize) -> Self {
        Self::new(migrations, version, IndexBuild::Concurrent)
    }

    fn new(migrations: &[Migration], version: usize, build: IndexBuild) -> Self {
        let is_concurrent = build == IndexBuild::Concurrent;
        let script = include_str!("schema/upgrade/begin.sql").to_owned();
        let mut phase = Self { indexes: Vec::new(), script, to: version };
        if !is_concurrent {
            // Lock the tables first. An index build takes a weaker lock, and upgrading that lock
            // later could deadlock.
            phase.script += LOCK;
        }
        for migration in &migrations[version..] {
            match migration {
                Migration::Scripts(scripts) => phase.script.extend(scripts.iter().copied()),
                Migration::Index { name, on } if !is_concurrent => phase.build_inside(name, on),
                Migration::Index { .. } if phase.to > version => break,
                Migration::Index { name, on } => phase.build_first(ConcurrentIndex { name, on }),
                Migration::Indexed { indexes, scripts } => {
                    for (name, on) in *indexes {
                        if is_concurrent && phase.to == version {
                            phase.build_first(ConcurrentIndex { name, on });
                        } else {
                            phase.build_inside(name, on);
                        }
                    }
                    phase.script.extend(scripts.iter().copied());
                }
            }
            phase.to += 1;
        }
        phase.script += include_str!("schema/upgrade/end.sql");
        let _ = write!(phase.script, "\nUPDATE meshwork.store SET version = {};", phase.to);
        phase
    }

    fn build_inside(&mut self, name: &str, on: &str) {
        // An interrupted concurrent build may have left the index behind.
        let _ = writeln!(self.script, "DROP INDEX IF EXISTS meshwork.{name};");
        let _ = writeln!(self.script, "CREATE INDEX {name} ON {on};");
    }

    fn build_first(&mut self, index: ConcurrentIndex) {
        // Check that the index is complete, because by default `psql` continues after a failed
        // build.
        let refuse =
            format!("RAISE 'the index {} is incomplete; repeat the migration'", index.name);
        let is_built = index.is_built();
        let _ =
            writeln!(self.script, "DO $$ BEGIN IF NOT {is_built} THEN {refuse}; END IF; END $$;");
        self.indexes.push(index);
    }
}
