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

/// Returns a `psql` script that creates `schema`, or upgrades it from any older version.
pub fn migration_sql(schema: &str) -> String {
    in_schema(&format!("{}{}COMMIT;\n", begin(), from_any_version()), schema)
}

/// Returns a script like [`migration_sql`] that a migration tool can run inside its own transaction.
pub fn migration_sql_in_transaction(schema: &str) -> String {
    let script = include_str!("schema/upgrade/in_transaction.sql").to_owned() + &from_any_version();
    in_schema(&script, schema)
}

/// Returns one statement that applies the migrations which the database lacks.
fn from_any_version() -> String {
    let apply = |(from, migration): (usize, &Migration)| {
        let sql = migration.concat();
        format!("    IF version <= {from} THEN EXECUTE $script$\n{sql}$script$; END IF;\n")
    };
    include_str!("schema/upgrade/any_version.sql")
        .replace("{to}", &MIGRATIONS.len().to_string())
        .replace("{settings}", &local_settings())
        .replace("{first}", &before_migrations())
        .replace("{last}", &after_migrations(MIGRATIONS.len()))
        .replace("{migrations}\n", &MIGRATIONS.iter().enumerate().map(apply).collect::<String>())
}

fn before_migrations() -> String {
    [include_str!("schema/upgrade/begin.sql"), include_str!("schema/upgrade/leases.sql")].concat()
}

fn after_migrations(to: usize) -> String {
    let end = include_str!("schema/upgrade/end.sql");
    format!("{end}\nUPDATE meshwork.store SET version = {to}, oldest = {to};\n")
}

/// Returns the statements that lead from version `from` to the newest one. They must share one
/// transaction, because only the newest version has functions.
pub(super) fn upgrade(migrations: &[Migration], from: usize) -> String {
    [before_migrations(), migrations[from..].concat().concat(), after_migrations(migrations.len())]
        .concat()
}
