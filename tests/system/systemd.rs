//! The notifications that `meshwork node` sends to systemd.

use std::net::TcpListener;

use meshwork_test_support::postgres::Server;
use meshwork_test_support::systemd::{FED, Service};
use meshwork_test_support::wait::until;

const READY: &str = "READY=1\nSTATUS=running as a, generation 1\n";

#[test]
fn first_node_is_ready_although_its_seed_does_not_answer() {
    let seed = TcpListener::bind("127.0.0.1:0").unwrap();
    let service = Service::start(&["--seed", &seed.local_addr().unwrap().to_string()]);
    assert_eq!(service.receive(), READY);
    // systemd may run `ExecReload` from now on.
    service.dir.run(0, "meshwork reload a");
    service.assert_is_fed();
}

#[test]
fn systemd_notify_socket_can_be_in_the_abstract_namespace() {
    let service = Service::start_on("@", &[]);
    assert_eq!(service.receive(), READY);
    service.assert_is_fed();
}

#[test]
fn draining_node_feeds_the_watchdog_and_job_commands_cannot_notify_systemd() {
    let command = "wait=env >env.new; mv env.new env; until [ -e go ]; do sleep 0.02; done";
    let mut service = Service::start(&["--run", command, "--drain-limit", "10m"]);
    assert_eq!(service.receive(), READY);
    service.dir.run(0, "meshwork enqueue wait '{}'");
    service.dir.until("test -e env");
    let variables = service.dir.run(0, "cat env");
    assert!(variables.contains("JOB_ID="), "{variables}");
    assert!(!variables.contains("NOTIFY_") && !variables.contains("WATCHDOG_"), "{variables}");

    service.terminate();
    let stopping = std::iter::repeat_with(|| service.receive()).take(4_000).find(|it| it != FED);
    assert_eq!(stopping.as_deref(), Some("STOPPING=1\nSTATUS=draining for up to 600 s\n"));
    service.assert_is_fed();
    service.dir.run(0, "touch go");
    assert_eq!(service.wait(), Some(0));
}

#[test]
fn running_node_keeps_feeding_the_watchdog_during_a_store_outage() {
    let server = Server::start(false);
    let flags = ["--db", &server.url("postgres"), "--lease-term", "2s"];
    let running = Service::start(&flags);
    assert_eq!(running.receive(), READY);
    server.stop(true);
    until("the lease is lost", || running.log().contains("runbook/nodes.md#lease-lost"));
    running.assert_is_fed();

    let mut starting = Service::start(&[&flags[..], &["--store-wait", "2s"]].concat());
    assert_eq!(starting.wait(), Some(1));
    let sent = starting.pending().concat();
    assert!(sent.starts_with("STATUS=--db: ") && sent.lines().count() == 1, "{sent}");
}

#[test]
fn invalid_setting_is_reported_to_systemd_in_a_single_status_line() {
    let mut service = Service::start(&["--config", "missing\nREADY=1"]);
    assert_eq!(service.wait(), Some(2));
    let sent = service.pending().concat();
    assert!(sent.starts_with("STATUS=") && sent.lines().count() == 1, "{sent}");
}
