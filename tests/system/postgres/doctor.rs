//! Tests the operator's commands, `meshwork doctor` and `meshwork migrate`, on real servers.

use meshwork_test_support::cli::shell_dir::ShellDir;
use meshwork_test_support::postgres::{PoolMode, Pooler, Server};
use meshwork_test_support::wait::until;
use serde_json::{Value, json};

const DOCTOR: &str = "meshwork doctor --bind localhost:0";

/// Starts a server with the unprivileged role `app`, and returns it with that role's URL.
fn server_with_role() -> (Server, String) {
    let server = Server::start(false);
    server.ask("postgres", "CREATE ROLE app LOGIN; CREATE SCHEMA meshwork AUTHORIZATION app");
    let url = format!("postgres://app@127.0.0.1:{}/postgres", server.port());
    (server, url)
}

/// Returns the severity of the finding that contains `words`, or `none`.
#[track_caller]
fn severity(url: &str, words: &str) -> String {
    let said = ShellDir::new().run(0, &format!("{DOCTOR} --json --db '{url}' 2>/dev/null || true"));
    let mut findings = said.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    println!("{said}");
    let found = findings.find(|finding| finding["text"].as_str().unwrap().contains(words));
    found.map_or("none".into(), |finding| finding["severity"].as_str().unwrap().into())
}

#[test]
fn doctor_demands_only_the_privileges_that_a_node_needs() {
    let (server, url) = server_with_role();
    assert_eq!(severity(&url, "no tables yet"), "ok");
    assert_eq!(severity(&format!("{url}?schema=missing"), "GRANT CREATE ON DATABASE"), "error");
    server.ask("postgres", "CREATE SCHEMA closed; GRANT USAGE ON SCHEMA closed TO app");
    assert_eq!(severity(&format!("{url}?schema=closed"), "CREATE ON SCHEMA closed"), "error");

    server.ask("postgres", "REVOKE SELECT ON pg_stat_replication FROM PUBLIC");
    let dir = ShellDir::new();
    let _node = dir.node(&format!("--db {url}"));
    dir.assert_prints(0, &format!("{DOCTOR} --db {url}"), "were not checked");
}

#[test]
fn a_role_with_the_documented_grants_runs_jobs_on_tables_of_another_role() {
    let (dir, server) = (ShellDir::new(), Server::start(false));
    dir.run(0, &format!("meshwork migrate --db {}", server.tcp_url("postgres")));
    let page = include_str!("../../../docs/operating/postgres.md");
    let is_grant = |line: &&str| line.starts_with("GRANT ") && line.ends_with(" TO worker;");
    let grants: String = page.lines().filter(is_grant).collect();
    server.ask("postgres", &format!("CREATE ROLE worker LOGIN; {grants}"));

    let db = format!("--db postgres://worker@127.0.0.1:{}/postgres", server.port());
    dir.assert_prints(
        0,
        &format!("{DOCTOR} {db} --auto-migrate=false"),
        "the schema is up to date",
    );
    let _node = dir.node(&format!("{db} --auto-migrate=false --run greet=true"));
    dir.run(0, &format!("meshwork enqueue greet '{{}}' {db}"));
    let state = || server.ask("postgres", "SELECT state FROM meshwork.job");
    until("the job succeeds", || state() == "succeeded");
}

#[test]
fn doctor_reports_a_wrong_encoding_a_read_only_role_and_an_old_server() {
    let (server, url) = server_with_role();
    for (name, expected) in [("LATIN1", "error"), ("SQL_ASCII", "warning")] {
        let create =
            format!("CREATE DATABASE \"{name}\" ENCODING '{name}' LOCALE 'C' TEMPLATE template0");
        server.ask("postgres", &create);
        assert_eq!(severity(&server.url(name), &format!("encoding {name}")), expected);
    }

    let (dir, latin) = (ShellDir::new(), server.url("LATIN1"));
    dir.run(0, "meshwork migrate --print >install.sql");
    server.load("LATIN1", &dir.0.path().join("install.sql"));
    server.ask("LATIN1", "UPDATE meshwork.store SET version = 1");
    assert_eq!(severity(&latin, "encoding LATIN1"), "warning");
    assert_eq!(severity(&latin, "stop them and back up"), "warning");

    server.ask("postgres", "ALTER ROLE app SET default_transaction_read_only = on");
    assert_eq!(severity(&url, "default_transaction_read_only"), "error");

    // This function shadows the built-in one, so that the server appears to be version 12.
    let pretend = "
        CREATE FUNCTION public.current_setting(name text) RETURNS text LANGUAGE sql AS $$
            SELECT CASE name WHEN 'server_version_num' THEN '120022' ELSE pg_catalog.current_setting(name) END
        $$;
        ALTER ROLE app SET search_path = public, pg_catalog";
    server.ask("postgres", pretend);
    assert_eq!(severity(&url, "too old; use 13"), "error");
}

#[test]
fn doctor_recognizes_a_running_node_on_an_older_schema() {
    let (dir, server) = (ShellDir::new(), Server::start(false));
    let db = format!("--db {}", server.tcp_url("postgres"));
    let _node = dir.node(&db);
    let status: Value = serde_json::from_str(&dir.run(0, "meshwork status --json")).unwrap();
    server.ask("postgres", "UPDATE meshwork.store SET version = 1");
    let doctor = format!("meshwork doctor --id a --bind {} {db}", status["gossip"]);
    let said = dir.run(0, &doctor);
    assert!(said.contains("in use by this node") && said.contains("back up"), "{said}");
}

#[test]
fn doctor_names_the_tightest_connection_limit() {
    let (server, url) = server_with_role();
    server.ask("postgres", "ALTER ROLE app CONNECTION LIMIT 20");
    assert_eq!(severity(&url, "connections are free"), "none");
    server.ask("postgres", "ALTER ROLE app CONNECTION LIMIT 10");
    assert_eq!(severity(&url, "raise the role's CONNECTION LIMIT"), "warning");
    server.ask("postgres", "ALTER DATABASE postgres CONNECTION LIMIT 6");
    assert_eq!(severity(&url, "raise the database's CONNECTION LIMIT"), "warning");
    server.ask("postgres", "CREATE ROLE single LOGIN CONNECTION LIMIT 1");
    assert_eq!(severity(&url.replace("app@", "single@"), "cannot start with fewer"), "error");
}

#[test]
fn doctor_describes_a_pooler() {
    let server = Server::start(false);
    assert_eq!(severity(&server.url("postgres"), "pooler"), "none");
    let pooler = Pooler::start(&server, PoolMode::Transaction);
    assert_eq!(severity(&pooler.url("postgres"), "polls every 100 ms"), "ok");
    let pooler = Pooler::start(&server, PoolMode::Statement);
    assert_eq!(severity(&pooler.url("postgres"), "pool_mode"), "error");
}

#[test]
fn doctor_needs_no_monitoring_privileges_to_describe_replication() {
    let (primary, url) = server_with_role();
    assert_eq!(severity(&url, "failover"), "none");
    let standby = primary.standby();
    assert_eq!(severity(&standby.url("postgres"), "connect to the primary"), "error");
    assert_eq!(severity(&url, "a failover can lose"), "ok");
    primary.wait_for(Some(&standby));
    assert_eq!(severity(&url, "loses no accepted job"), "ok");
    primary.set(&[("synchronous_standby_names", "ANY 2 (*)")]);
    assert_eq!(severity(&url, "only 1 of the 2 required"), "error");
    primary.set(&[("synchronous_standby_names", "absent, \"also absent\"")]);
    assert_eq!(severity(&url, "only 0 of the 1 required"), "error");
    primary.set(&[("synchronous_commit", "local")]);
    assert_eq!(severity(&url, "a failover can lose"), "ok");
}

#[test]
fn doctor_reports_obstacles_to_vacuum() {
    let (server, url) = server_with_role();
    assert_eq!(severity(&url, "vacuum"), "none");
    server.set(&[("autovacuum", "off")]);
    assert_eq!(severity(&url, "autovacuum is off"), "warning");
    server.set(&[("autovacuum", "on")]);
    server.ask("postgres", "CREATE TABLE meshwork.left_out () WITH (autovacuum_enabled = off)");
    assert_eq!(severity(&url, "autovacuum is off"), "warning");

    std::thread::scope(|scope| {
        // The sleep is cancelled below. It is bounded so that a failed assertion ends the test.
        scope.spawn(|| server.sql("postgres", "SELECT pg_sleep(120)"));
        let sleeper = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
        until("the snapshot is open", || !server.ask("postgres", sleeper).is_empty());
        let process = server.ask("postgres", sleeper);
        let young = severity(&url, "holds a snapshot");
        let commits =
            "DO $$ BEGIN FOR i IN 1..50000 LOOP PERFORM txid_current(); COMMIT; END LOOP; END $$";
        server.ask("postgres", commits);
        let old = severity(&url, &format!("process {process} holds a snapshot"));
        server.ask("postgres", &format!("SELECT pg_cancel_backend({process})"));
        assert_eq!([young, old], ["none", "warning"]);
    });
}

#[test]
fn node_needs_a_manual_migration_if_auto_migrate_is_off() {
    let server = Server::start(false);
    for db in [server.tcp_url("postgres"), "jobs.db".into()] {
        let (dir, flags) = (ShellDir::new(), format!("--db {db} --auto-migrate=false"));
        let node = format!("meshwork node --id a --bind localhost:0 {flags}");
        dir.assert_prints(1, &node, "meshwork migrate");
        dir.assert_prints(1, &format!("{DOCTOR} {flags}"), "meshwork migrate");

        let migrate = || {
            let said = dir.run(0, &format!("meshwork migrate --json --db {db} 2>/dev/null"));
            let report: Value = serde_json::from_str(&said).unwrap();
            [&report["from"], &report["to"]].map(|version| version.as_u64().unwrap())
        };
        let [from, to] = migrate();
        assert!(from == 0 && to > 0, "{db}: {from} to {to}");
        assert_eq!(migrate(), [to, to]);
        dir.assert_prints(0, &format!("meshwork migrate --db {db}"), "is up to date");
        let _node = dir.node(&flags);
    }
}

#[test]
fn the_printed_migrations_create_the_tables() {
    let (dir, server) = (ShellDir::new(), Server::start(false));
    let db = server.tcp_url("postgres");
    dir.run(0, "meshwork migrate --print >usual.sql");
    dir.run(0, &format!("meshwork migrate --print --db '{db}?schema=second' >second.sql"));
    let tables = "SELECT string_agg(schemaname, ' ' ORDER BY schemaname) FROM pg_tables \
                  WHERE tablename = 'store'";
    assert_eq!(server.ask("postgres", tables), "");
    for file in ["usual.sql", "second.sql"] {
        server.load("postgres", &dir.0.path().join(file));
    }
    assert_eq!(server.ask("postgres", tables), "meshwork second");
    dir.assert_prints(0, &format!("meshwork migrate --db {db}"), "is up to date");

    let said = dir.run(0, "meshwork migrate --print --json");
    let expected = json!({ "schema": "meshwork", "sql": dir.run(0, "cat usual.sql") });
    assert_eq!(serde_json::from_str::<Value>(&said).unwrap(), expected);

    dir.assert_prints(2, "meshwork migrate --print --db jobs.db", "jobs.db is a SQLite file");
    dir.assert_prints(2, "meshwork migrate --in-transaction", "--print");
    assert_eq!(dir.run(0, "ls"), "second.sql\nusual.sql\n");
}
