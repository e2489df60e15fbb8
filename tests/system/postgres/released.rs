//! Checks that released PostgreSQL stores still open.

use meshwork_test_support::postgres::Server;
use meshwork_test_support::released::{
    check_schedules, check_store, released_schedules, store_file,
};

use super::fixtures::{database, released_database};

/// Keeps the dump's due jobs due if this machine's clock is earlier than the dump. It changes
/// nothing on other machines. Append the time of the dump to complete the statement.
const KEEP_DUE: &str = "
    UPDATE meshwork.job_states SET due_ms = now.unix_ms FROM meshwork.clock() AS now
    WHERE due_ms BETWEEN now.unix_ms AND";

fn check_postgres(version: usize, last_due_ms: u64, schedules: &[&str]) {
    let server = Server::start(false);
    let database = database(&server);
    server.load(&database, &store_file(&format!("postgres-{version}.sql")));
    server.ask(&database, &format!("{KEEP_DUE} {last_due_ms}"));
    check_store(&format!("postgres-{version}"), &server.url(&database), schedules);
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
fn released_postgres_5_store_opens_and_runs() {
    check_postgres(5, 1_799_103_800_000, &["yearly"]);
}

#[test]
fn released_schedules_move_to_their_tenants_and_continue() {
    let server = Server::start(false);
    let database = released_database(&server, 5);
    for (version, (key, record)) in released_schedules().iter().enumerate() {
        let insert =
            format!("INSERT INTO meshwork.schedules VALUES ($${key}$$, {version}, $${record}$$)");
        server.ask(&database, &insert);
    }
    check_schedules(&server.url(&database));
}
