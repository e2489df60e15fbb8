//! The commands of the binary on a PostgreSQL server.

use std::fs;
use std::time::Duration;

use meshwork_test_support::cli::import::{self, import_dependencies};
use meshwork_test_support::cli::jobs::{enqueue_wakes_a_node, manage_jobs};
use meshwork_test_support::cli::limits::manage_limits;
use meshwork_test_support::cli::nodes::list_and_drain;
use meshwork_test_support::cli::retry::retry_without_prerequisites;
use meshwork_test_support::cli::search::search_and_run_now;
use meshwork_test_support::cli::secrets::{Running, SECRET, mode, run};
use meshwork_test_support::cli::shell_dir::ShellDir;
use meshwork_test_support::postgres::Server;
use meshwork_test_support::workspace;
use serde_json::{Value, json};

const DOCTOR: &str = "meshwork doctor --bind localhost:0";

#[test]
fn jobs_are_stored_listed_cancelled_retried_and_removed() {
    let server = Server::start(false);
    manage_jobs(&["--db", &server.url("postgres")]);
}

#[test]
fn retention_rules_are_managed_and_respected_by_prune() {
    let server = Server::start(false);
    meshwork_test_support::cli::retention::manage_retention(&["--db", &server.url("postgres")]);
}

#[test]
fn waiting_jobs_are_updated_in_a_custom_schema() {
    let server = Server::start(false);
    let db = format!("{}&schema=work", server.url("postgres"));
    meshwork_test_support::cli::update::update_jobs(&["--db", &db]);
}

#[test]
fn limits_are_set_listed_and_removed() {
    let server = Server::start(false);
    manage_limits(&["--db", &server.url("postgres")]);
}

#[test]
fn a_node_is_listed_and_drained_in_a_custom_schema() {
    let server = Server::start(false);
    list_and_drain(&format!("{}&schema=work", server.url("postgres")));
}

#[test]
fn cli_can_search_and_run_jobs_early_in_a_custom_schema() {
    let server = Server::start(false);
    search_and_run_now(&format!("{}&schema=work", server.url("postgres")));
}

#[test]
fn jobs_from_sql_are_found_by_status_before_any_node_has_run() {
    let (server, dir) = (Server::start(false), ShellDir::new());
    let run =
        |words: &str| dir.run(0, &format!("meshwork {words} --db '{}'", server.url("postgres")));
    run("migrate");
    run("enqueue other");
    server.ask(
        "postgres",
        "SELECT meshwork.enqueue('resize', '{}', queue => 'images', delay => n / 3 * interval '1 h')
         FROM generate_series(0, 4) n",
    );
    let listed = |flags: &str| run(&format!("jobs --json {flags}")).lines().count();
    assert_eq!(listed("--status due"), 4);
    assert_eq!(listed("--status due --queue images"), 3);
    assert_eq!(listed("--status scheduled --handler resize"), 2);
}

#[test]
fn job_with_a_pruned_prerequisite_can_be_retried_only_if_the_prerequisite_succeeded() {
    let server = Server::start(false);
    retry_without_prerequisites(&server.url("postgres"), "meshwork.", |sql| {
        server.ask("postgres", sql);
    });
}

#[test]
fn an_import_does_not_depend_on_the_order_of_its_lines() {
    let server = Server::start(false);
    import_dependencies(&["--db", &server.url("postgres")]);
}

#[test]
fn an_import_skips_only_the_jobs_that_the_server_rejects() {
    let (dir, server) = (ShellDir::new(), Server::start(false));
    server.ask("postgres", "CREATE DATABASE latin ENCODING 'LATIN1' LOCALE 'C' TEMPLATE template0");
    dir.run(0, "meshwork migrate --print >install.sql");
    server.load("latin", &dir.0.path().join("install.sql"));
    let mut jobs: Vec<_> = (1..=9).map(|n| import::job(n, &[])).collect();
    jobs[0] = import::job(1, &[4]);
    jobs[3]["arguments"] = "🦀".into();
    jobs[4] = import::job(5, &[3, 4]);
    jobs[7] = import::job(8, &[2]);
    fs::write(dir.0.path().join("jobs"), import::to_lines(&jobs)).unwrap();
    let db = server.url("latin");
    let said = dir.run(1, &format!("meshwork enqueue a --from jobs --db '{db}'"));
    assert!(said.starts_with("stored: 6, skipped: 3\n"), "{said}");
    for line in ["line 4: PostgreSQL rejected a value", "line 1: after: ", "line 5: after: "] {
        assert!(said.contains(line), "{said}");
    }
    assert_eq!(
        server.ask("latin", "SELECT count(*) FROM meshwork.job WHERE state <> 'cancelled'"),
        "6"
    );
}

#[test]
fn enqueued_job_does_not_wait_for_a_poll() {
    let server = Server::start(false);
    enqueue_wakes_a_node(&["--db", &server.url("postgres")]);
}

#[test]
fn password_is_absent_from_logs_status_and_child_command_lines() {
    let server = Server::start(false);
    let temp = tempfile::tempdir().unwrap();
    let folder = temp.path();
    let url = |db| format!("postgres://postgres:{SECRET}@127.0.0.1:{}/{db}", server.port());
    let log = || fs::read_to_string(folder.join("log")).unwrap();
    let db = url("postgres");

    let node = Running::node(folder, &db);
    assert!(run(folder, &["status"]) && run(folder, &["status", "--json"]));
    assert!(run(folder, &["jobs", "--db", &db]));
    assert!(!run(folder, &["jobs", "--db", &url("missing")]));
    drop(node);
    assert!(!log().contains(SECRET), "{}", log());

    let files = workspace().join("docs");
    let files = files.to_str().unwrap();
    let mut demo = Running::start(folder, &["demo", "--headless", "--db", &db, files]);
    let command_line = loop {
        assert_eq!(demo.0.try_wait().unwrap(), None, "{}", log());
        let processes = fs::read_dir("/proc").unwrap().flatten();
        let mut lines = processes.flat_map(|it| fs::read_to_string(it.path().join("cmdline")));
        match lines.find(|line| line.contains(folder.to_str().unwrap())) {
            Some(line) => break line,
            None => std::thread::sleep(Duration::from_millis(10)),
        }
    };
    assert!(command_line.contains("postgres://postgres@"), "{command_line}");
    assert!(!command_line.contains(SECRET), "{command_line}");
    let made = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let modes: Vec<_> = made.filter(|path| path.is_dir()).map(|path| mode(&path)).collect();
    assert_eq!(modes, ["700"; 2], "the folders of the node and of the demo");
    drop(demo);
    assert!(!log().contains(SECRET), "{}", log());
}

#[test]
fn doctor_reports_on_the_settings_and_availability_of_the_postgres_server() {
    let (dir, server) = (ShellDir::new(), Server::start(false));
    let db = format!("--db '{}'", server.url("postgres"));
    for words in ["within a second", "turn fsync", "no tables yet"] {
        dir.assert_prints(0, &format!("{DOCTOR} {db}"), words);
    }
    dir.assert_prints(0, &format!("{DOCTOR} {db} --connections 1000"), "raise max_connections");
    let _node = dir.node(&db);
    dir.assert_prints(0, &format!("{DOCTOR} {db}"), "`a` answers");
    server.stop(false);
    dir.assert_prints(1, &format!("{DOCTOR} {db}"), "ERROR    store");
}

#[test]
fn demo_nodes_can_use_postgres_as_their_shared_store() {
    let (dir, server) = (ShellDir::new(), Server::start(false));
    dir.run(0, "mkdir -p files/sub && : >files/empty && seq 9 >files/a && seq 999 >files/sub/b");
    let flags = format!("--nodes 2 --no-latency --jobs 200 --db {}", server.tcp_url("postgres"));
    dir.run(0, &format!("meshwork demo --headless --json {flags} files >report"));
    let report: Value = serde_json::from_str(&dir.run(0, "cat report")).unwrap();
    let outcome = ["verified", "lost", "duplicates", "succeeded"].map(|key| &report[key]);
    assert_eq!(json!(outcome), json!([true, 0, 0, 200]), "{report}");
    let kept = "SELECT count(*) FROM meshwork.job WHERE state = 'succeeded'";
    assert_eq!(server.ask("postgres", kept), "200");
}
