//! Checks that released PostgreSQL stores still open, and that the released SQL interface still exists.

use std::fs;

use meshwork_test_support::postgres::Server;
use meshwork_test_support::released::{
    Facts, Sandbox, assert_nothing_removed, check_store, store_file,
};

/// Lists the columns of the view `meshwork.job`, and the parameters and result of `meshwork.enqueue`.
///
/// A parameter's position is part of its fact, because callers may pass arguments by position.
const INTERFACE: &str = "
    SELECT format('view meshwork.job: column %s %s', column_name, udt_name)
    FROM information_schema.columns WHERE table_schema = 'meshwork' AND table_name = 'job'
    UNION ALL
    SELECT format('function meshwork.enqueue: %s', fact)
    FROM information_schema.routines r
    JOIN information_schema.parameters p USING (specific_schema, specific_name),
    LATERAL (VALUES
        (format('parameter %s is %s %s', p.ordinal_position, p.parameter_name, p.udt_name)),
        (CASE WHEN p.parameter_default IS NOT NULL THEN p.parameter_name || ' is optional' END),
        ('returns ' || r.type_udt_name)
    ) AS facts (fact)
    WHERE r.routine_schema = 'meshwork' AND r.routine_name = 'enqueue' AND fact IS NOT NULL";

/// Keeps the jobs that were due at the time of the dump due on a machine whose clock is set before that
/// time. On any other machine it changes nothing.
const KEEP_DUE: &str = "
    UPDATE meshwork.job_states SET due_ms = now.unix_ms FROM meshwork.clock() AS now
    WHERE due_ms BETWEEN now.unix_ms AND 1798223100000";

fn interface(server: &Server, database: &str) -> Facts {
    server.ask(database, INTERFACE).lines().map(Into::into).collect()
}

#[test]
fn released_postgres_1_store_opens_and_runs() {
    let server = Server::start(false);
    server.create("released", None);
    // A dump contains `COPY ... FROM stdin`, so psql has to read it as a script.
    let dump = fs::canonicalize(store_file("postgres-1.sql")).expect("the dump exists");
    server.ask("released", &format!("\\i '{}'", dump.display().to_string().replace('\'', "''")));
    server.ask("released", KEEP_DUE);
    check_store("postgres-1", &server.url("released"));
    assert_nothing_removed("sql.txt", &interface(&server, "released"));
}

#[test]
fn released_sql_interface_exists_in_a_new_store() {
    let server = Server::start(false);
    server.create("new", None);
    // The first node creates the schema.
    let sandbox = Sandbox::default();
    let _node = sandbox.node("first", &["--db", &server.url("new")]);
    assert_nothing_removed("sql.txt", &interface(&server, "new"));
}
