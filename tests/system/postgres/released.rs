//! Checks that released PostgreSQL stores still open, and that the released SQL interface still exists.

use meshwork_test_support::postgres::Server;
use meshwork_test_support::released::{Facts, Sandbox, assert_nothing_removed, check_store};

use super::fixtures::released_database;

/// Lists the columns of the view `meshwork.job`, and the parameters and results of the public functions.
///
/// Each parameter is listed with its position, because callers may pass arguments by position.
const INTERFACE: &str = "
    SELECT format('view meshwork.job: column %s %s', column_name, udt_name)
    FROM information_schema.columns WHERE table_schema = 'meshwork' AND table_name = 'job'
    UNION ALL
    SELECT format('function meshwork.%s: %s', r.routine_name, fact)
    FROM information_schema.routines r
    JOIN information_schema.parameters p USING (specific_schema, specific_name),
    LATERAL (VALUES
        (format('parameter %s is %s %s', p.ordinal_position, p.parameter_name, p.udt_name)),
        (CASE WHEN p.parameter_default IS NOT NULL THEN p.parameter_name || ' is optional' END),
        ('returns ' || r.type_udt_name)
    ) AS facts (fact)
    WHERE r.routine_schema = 'meshwork' AND r.routine_name IN ('enqueue', 'enqueue_json', 'signal')
        AND fact IS NOT NULL";

/// Keeps the dump's due jobs due if this machine's clock is earlier than the dump. It changes
/// nothing on other machines. Append the time of the dump to complete the statement.
const KEEP_DUE: &str = "
    UPDATE meshwork.job_states SET due_ms = now.unix_ms FROM meshwork.clock() AS now
    WHERE due_ms BETWEEN now.unix_ms AND";

fn interface(server: &Server, database: &str) -> Facts {
    server.ask(database, INTERFACE).lines().map(Into::into).collect()
}

fn check_postgres(version: usize, last_due_ms: u64, schedules: &[&str]) {
    let server = Server::start(false);
    let database = released_database(&server, version);
    server.ask(&database, &format!("{KEEP_DUE} {last_due_ms}"));
    check_store(&format!("postgres-{version}"), &server.url(&database), schedules);
    assert_nothing_removed("sql.txt", &interface(&server, &database));
}

#[test]
fn released_postgres_1_store_opens_and_runs() {
    check_postgres(1, 1_798_223_100_000, &[]);
}

#[test]
fn released_postgres_2_store_opens_and_runs() {
    check_postgres(2, 1_798_333_100_000, &["yearly"]);
}

#[test]
fn released_postgres_3_store_opens_and_runs() {
    check_postgres(3, 1_798_716_900_000, &["yearly"]);
}

#[test]
fn released_postgres_4_store_opens_and_runs() {
    check_postgres(4, 1_798_861_400_000, &["yearly"]);
}

#[test]
fn new_store_keeps_the_whole_released_sql_interface() {
    let server = Server::start(false);
    server.create("new", None);
    // The first node creates the schema.
    let sandbox = Sandbox::default();
    let _node = sandbox.node("first", &["--db", &server.url("new")]);
    assert_nothing_removed("sql.txt", &interface(&server, "new"));
}
