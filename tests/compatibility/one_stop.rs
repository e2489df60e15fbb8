//! Checks that every way to migrate refuses while a node of an older release holds a lease, and that
//! an expired lease blocks nothing.
//!
//! Each released store of plain jobs has the expired lease of a killed node. `stores.rs` and
//! `tests/system/postgres/released.rs` migrate those as they are.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use meshwork_actors::store::postgres::{MIGRATIONS, migration_sql, migration_sql_in_transaction};
use meshwork_actors::store::sqlite::SCHEMA_VERSION;
use meshwork_test_support::postgres::Server;
use meshwork_test_support::released::{Sandbox, store_file};

const NODE: [&str; 4] = ["node", "--id=new", "--bind=127.0.0.1:0", "--until-idle"];

fn assert_refused(said: &[u8], version: usize) {
    let said = String::from_utf8_lossy(said);
    let expected = format!(
        "schema version {version} cannot be upgraded while these nodes hold leases: x, y; stop them"
    );
    assert!(said.contains(&expected), "{said}");
}

fn assert_commands_refuse(db: &str, version: usize) {
    for command in [&["migrate"][..], &NODE] {
        let output = Sandbox::default().run(&[command, &["--db", db]].concat());
        assert_eq!(output.status.code(), Some(1), "{command:?} on version {version}");
        assert_refused(&output.stderr, version);
    }
}

fn migrate(db: &str) -> serde_json::Value {
    Sandbox::default().json(&["migrate", "--json", "--db", db]).remove(0)["to"].take()
}

/// Returns statements that give the nodes `x` and `y` leases of an hour, last renewed `age_min`
/// minutes ago. `report` stores the term for versions that have no column for it.
fn leases(nodes: &str, report: Option<&str>, age_min: u64) -> String {
    let then = SystemTime::now() - Duration::from_secs(60 * age_min);
    let then_ms = then.duration_since(UNIX_EPOCH).unwrap().as_millis();
    let term = report.map_or(format!("UPDATE {nodes} SET term_ms = 3600000"), Into::into);
    format!("UPDATE {nodes} SET renewed_ms = {then_ms} WHERE id IN ('x', 'y'); {term}")
}

/// Runs `check` while another thread keeps calling `renew`.
fn while_renewing(renew: impl Fn() + Sync, check: impl FnOnce() + Send) {
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                renew();
                thread::sleep(Duration::from_millis(100));
            }
        });
        let checked = scope.spawn(check).join();
        is_over.store(true, Ordering::Relaxed);
        checked.unwrap();
    });
}

#[test]
fn sqlite_migration_is_refused_until_every_lease_has_ended() {
    for version in [1, 6, 7, 8, 9, 10] {
        let sandbox = Sandbox::default();
        let path = sandbox.path("jobs.db");
        fs::write(&path, fs::read(store_file(&format!("sqlite-{version}.db"))).unwrap()).unwrap();
        let open = || rusqlite::Connection::open(&path).unwrap();
        let (db, run) = (path.to_str().unwrap(), |sql: &str| open().execute_batch(sql).unwrap());
        let schema = || -> (u32, String) {
            let sql =
                "SELECT user_version, group_concat(sql) FROM sqlite_schema, pragma_user_version";
            open().query_row(sql, [], |row| row.try_into()).unwrap()
        };
        run("INSERT INTO nodes (id, generation, reaped) VALUES ('x', 1, 0), ('y', 1, 0)");
        let before = schema();
        if version < 7 {
            let renew = "UPDATE nodes SET renewals = renewals + 1 WHERE id IN ('x', 'y')";
            while_renewing(|| run(renew), || assert_commands_refuse(db, version));
            run("UPDATE nodes SET reaped = 1");
        } else {
            let report = r#"
                REPLACE INTO node_reports SELECT seq, 0, '{"lease_term_ms":3600000}' FROM nodes WHERE id IN ('x', 'y')"#;
            let report = (version < 9).then_some(report);
            run("UPDATE nodes SET reaped = 1 WHERE id NOT IN ('x', 'y')");
            run(&leases("nodes", report, 30));
            assert_commands_refuse(db, version);
            run(&leases("nodes", report, 61));
        }
        assert_eq!(schema(), before, "version {version}");
        assert_eq!(migrate(db), SCHEMA_VERSION, "version {version}");
    }
}

#[test]
fn postgres_migration_is_refused_until_every_lease_has_ended() {
    let server = Server::start(false);
    for version in 1..MIGRATIONS.len() {
        let name = format!("version_{version}");
        server.create(&name, None);
        server.load(&name, &store_file(&format!("postgres-{version}.sql")));
        let (db, run) = (server.url(&name), |sql: &str| server.ask(&name, sql));
        let assert_all_refuse = || {
            assert_commands_refuse(&db, version);
            for print in [migration_sql, migration_sql_in_transaction] {
                let script = server.folder().join("upgrade.sql");
                fs::write(&script, print("meshwork")).unwrap();
                let output = server.sql(&name, &format!("\\i {}", script.display()));
                assert_refused(&output.stderr, version);
            }
        };
        let schema = "
            SELECT to_json(s), (SELECT count(*) FROM pg_attribute), (SELECT count(*) FROM pg_proc) FROM meshwork.store s";
        run(
            "INSERT INTO meshwork.nodes (id, generation, reaped) VALUES ('x', 1, false), ('y', 1, false)",
        );
        let before = run(schema);
        if version == 1 {
            let renew = "UPDATE meshwork.nodes SET renewals = renewals + 1 WHERE id IN ('x', 'y')";
            while_renewing(|| drop(run(renew)), assert_all_refuse);
            run("UPDATE meshwork.nodes SET reaped = true");
        } else {
            let report = r#"
                INSERT INTO meshwork.node_reports (node, generation, reported_ms, report)
                SELECT seq, 1, 0, '{"lease_term_ms":3600000}' FROM meshwork.nodes WHERE id IN ('x', 'y') ON CONFLICT DO NOTHING"#;
            let report = (version < 4).then_some(report);
            run("UPDATE meshwork.nodes SET reaped = true WHERE id NOT IN ('x', 'y')");
            run(&leases("meshwork.nodes", report, 30));
            assert_all_refuse();
            run(&leases("meshwork.nodes", report, 61));
        }
        assert_eq!(run(schema), before, "version {version}");
        assert_eq!(migrate(&db), MIGRATIONS.len(), "version {version}");
        assert_eq!(run("SELECT oldest = version FROM meshwork.store"), "t");
    }
}
