//! The statements that apply migrations. `migrate` runs them, and the printed script lists them.

use super::bounds::MIGRATION_LOCK_WAIT;
use super::schema::{MIGRATIONS, Migration, in_schema};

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
    let to = MIGRATIONS.len();
    if from >= to {
        return String::new();
    }
    let script = format!("{}{}{}COMMIT;\n", begin(), guard(from), upgrade(MIGRATIONS, from));
    in_schema(&format!("-- From schema version {from} to {to}.\n{script}"), schema)
}

/// Returns a script like [`migration_sql`] that a migration tool can run inside its own transaction.
///
/// The script does nothing if the database already has the current version or a later one.
pub fn migration_sql_in_transaction(schema: &str, from: usize) -> String {
    if from >= MIGRATIONS.len() {
        return String::new();
    }
    let script = include_str!("schema/upgrade/in_transaction.sql")
        .replace("{from}", &from.to_string())
        .replace("{to}", &MIGRATIONS.len().to_string())
        .replace("{settings}", &local_settings())
        .replace("{script}", &(guard(from) + &upgrade(MIGRATIONS, from)));
    in_schema(&script, schema)
}

/// Returns a statement that fails unless the database has `version` and nobody else migrates it.
fn guard(version: usize) -> String {
    include_str!("schema/upgrade/guard.sql").replace("{from}", &version.to_string())
}

/// Returns the statements that lead from version `from` to the newest one. They must share one
/// transaction, because only the newest version has functions.
pub(super) fn upgrade(migrations: &[Migration], from: usize) -> String {
    format!(
        "{}{}{}{}\nUPDATE meshwork.store SET version = {to}, oldest = {to};\n",
        include_str!("schema/upgrade/begin.sql"),
        include_str!("schema/upgrade/leases.sql"),
        migrations[from..].concat().concat(),
        include_str!("schema/upgrade/end.sql"),
        to = migrations.len(),
    )
}
