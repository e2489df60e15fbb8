//! Runs identical replicas in network namespaces from which they reach only PostgreSQL.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use meshwork_test_support::network::Network;
use meshwork_test_support::postgres::Server;
use meshwork_test_support::process::Process;
use meshwork_test_support::wait::until;
use meshwork_test_support::{sized, skip};

const TOKEN: &str = "5f1c0d9a7b3e48d2a6c41e90b87f23d5";

/// The slots of all three replicas.
const SLOTS: usize = 12;

/// While `gate` has a row, each payment waits and so keeps its job running.
const GATE: &str = "
    CREATE TABLE gate ();
    CREATE FUNCTION pass() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        WHILE EXISTS (SELECT FROM gate) LOOP PERFORM pg_sleep(0.05); END LOOP;
        RETURN NEW;
    END $$;
    CREATE TRIGGER pass BEFORE INSERT ON payments FOR EACH ROW EXECUTE FUNCTION pass()";
const PAYING: &str =
    "pg_stat_activity WHERE state = 'active' AND query LIKE 'INSERT INTO payments%'";

struct Replica<'a> {
    process: Process,
    namespace: &'a str,
}

impl<'a> Replica<'a> {
    fn start(namespace: &'a str, url: &str) -> Self {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", namespace, env!("CARGO_BIN_EXE_tickets")]);
        command.env("ADMIN_TOKEN", TOKEN);
        command.env("DATABASE_URL", url).env_remove("PORT").stdout(Stdio::piped());
        let (mut process, mut line) = (Process::spawn(&mut command), String::new());
        BufReader::new(process.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        let dashboard = line.trim().strip_prefix("dashboard: ").expect("the replica starts");
        let replica = Self { process, namespace };
        assert!(replica.curl(&["--fail", dashboard]).unwrap().contains("meshwork"));
        let nodes = format!("{dashboard}api/v1/nodes");
        assert_eq!(replica.curl(&["--fail", &nodes]), None);
        assert!(replica.curl(&["--fail", "--oauth2-bearer", TOKEN, &nodes]).is_some());
        replica
    }

    /// Sends requests from the replica's namespace. Returns `None` if one fails.
    fn curl(&self, arguments: &[&str]) -> Option<String> {
        let mut curl = Command::new("ip");
        curl.args(["netns", "exec", self.namespace, "curl", "--silent", "--fail-early"]);
        let output = curl.args(["--noproxy", "*", "-m", "120"]).args(arguments).output().unwrap();
        output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
    }

    fn post(&self, path: &str, times: usize) -> String {
        let urls = format!("http://127.0.0.1:8080/berlin/{path}?[1-{times}]");
        self.curl(&["--fail", "-X", "POST", &urls]).expect("every request succeeds")
    }

    fn terminate(&self) {
        let kill = format!("kill -TERM {}", self.process.id());
        assert!(Command::new("sh").args(["-c", &kill]).status().unwrap().success());
        until("the server stops", || self.curl(&["http://127.0.0.1:8080"]).is_none());
    }

    fn await_exit(&mut self) {
        until("the replica exits", || self.process.try_wait().unwrap().is_some());
        assert!(self.process.wait().unwrap().success());
    }
}

#[test]
fn a_rolling_restart_under_load_fails_no_job_and_leaves_no_slot_idle() {
    let Some(network) = Network::new(&["db", "a", "b", "c"]) else {
        skip("making network namespaces needs root");
        return;
    };
    (2..=4).for_each(|host| network.isolate(host));
    let server = Server::start_in(false, Some((network.host(1), "10.77.0.1")));
    let url = format!("postgres://postgres@10.77.0.1:{}/postgres", server.port());
    let ask = |sql: &str| server.ask("postgres", sql);
    let count = |rows: &str| ask(&format!("SELECT count(*) FROM {rows}")).parse::<usize>().unwrap();
    let mut replicas = [2, 3, 4].map(|host| Replica::start(network.host(host), &url));
    assert_eq!(replicas[0].curl(&["--connect-timeout", "0.5", "http://10.77.0.3:8080"]), None);
    ask(GATE);

    let restarts = sized(3, 30);
    for round in 0..restarts {
        let (old, other) = (round % 3, (round + 1) % 3);
        ask("INSERT INTO gate DEFAULT VALUES");
        replicas[old].post("orders", SLOTS);
        // Payments are blocked, so all slots fill only if the jobs spread to every replica.
        until("the jobs of one replica fill all slots", || count(PAYING) == SLOTS);
        replicas[old].post("orders", SLOTS);
        replicas[old].terminate();
        ask("DELETE FROM gate");
        replicas[other].post("orders", SLOTS);
        replicas[other].post("guests", 1);
        replicas[old].await_exit();
        replicas[old] = Replica::start(replicas[old].namespace, &url);
    }

    let orders = restarts * 3 * SLOTS;
    until("all jobs succeed", || count("meshwork.job WHERE state <> 'succeeded'") == 0);
    assert_eq!(count("meshwork.job WHERE attempts > 1 OR crashes > 0 OR lapses > 0"), 0);
    assert_eq!(count("payments"), orders);
    assert_eq!(ask("SELECT count(DISTINCT seat) FROM orders"), orders.to_string());
    for (replica, seat) in replicas.iter_mut().zip(orders + restarts + 1..) {
        assert_eq!(replica.post("guests", 1), seat.to_string());
        replica.terminate();
        replica.await_exit();
    }
}

#[test]
fn axum_guide_quotes_the_example_without_mentioning_actix() {
    let words = |text: &str| text.split_whitespace().collect::<String>();
    let sources = words(concat!(
        include_str!("../src/main.rs"),
        include_str!("../src/lib.rs"),
        include_str!("orders.rs")
    ));
    let guide = include_str!("../../../docs/service/axum.md");
    for block in guide.split("```rust").skip(1) {
        let (code, _) = block.split_once("```").unwrap();
        assert!(sources.contains(&words(code)), "the example lacks:{code}");
    }
    assert!(!sources.contains("actix") && !guide.contains("actix"));
}
