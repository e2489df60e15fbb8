//! Tests the configuration of `meshwork node` by a file, the environment and flags.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use meshwork_test_support::program;

/// A settings file that lists every setting, with non-default values.
const ALL: &str = r#"id = "worker-1"
mesh_name = "ours"
store = "jobs.db"
durability = "normal"
busy_wait = "3s"
store_wait = "7s"
connections = 9
connection_idle_timeout = "7s"
password_file = "db.password"
auto_migrate = false
shared_file = true
bind = "127.0.0.1:0"
steal_bind = "127.0.0.2:0"
advertise = "127.0.0.1:0"
key_file = "none"
keys = "none"
# encryption: `require` if there is a key
payload_key_file = "none"
insecure = true
seeds = ["127.0.0.1:1", "[::1]:1"]
tags = ["role=db", "zone=eu"]
slots = 3
queues = ["default", "mail"]
queue_slots = ["mail=2"]
blocking_threads = 5
buffer = 65
front_every = 9
front_age_max = "2s"
affinity_wait = "70ms"
stealing = false
steal_threshold = 3
max_steal_batch = 17
steal_rate_limit = 11
virtual_nodes = 151
poll_interval = "1500ms"
lease_term = "16s"
crash_budget = 4
lapse_budget = 99
stall_limit = "2m"
cancel_grace = "3s"
drain_limit = "31s"
protocol_period = "400ms"

[swim]
indirect_ping_count = 4
suspicion_multiplier = 5
retransmit_multiplier = 6
sync_interval = "20s"
redial_interval_max = "30s"
tombstone_retention = "5h"

[retention]
succeeded = "1d"
cancelled = "90s"
dead = "none"
rules = ["succeeded:handler:a:b=c=1m", "dead:queue:mail=none"]

[passes]
no_worker_after = "6s"
orphans_after = "2m"

[tenants]
weight = 2
concurrency = 8
rate = "100/1s"
wait_max = "10s"

[tenant."acme.org"]
weight = 3
concurrency = "none"
rate = "none"
wait_max = "none"
"#;

fn meshwork(temp: &Path, args: &[&str], variables: &[(&str, &str)]) -> Command {
    let mut command = program::meshwork();
    command
        .arg("node")
        .args(args)
        .envs(variables.iter().copied())
        .current_dir(temp)
        .env("XDG_RUNTIME_DIR", temp)
        .env_remove("RUST_LOG")
        .env_remove("PGPASSWORD")
        .stdin(Stdio::null());
    command
}

/// Runs `meshwork node --print-config`. Returns stdout on success, and otherwise the exit status
/// followed by stderr.
fn print_config(temp: &Path, args: &[&str], variables: &[(&str, &str)]) -> Result<String, String> {
    let args = [args, &["--print-config"]].concat();
    let output = meshwork(temp, &args, variables).output().expect("the binary runs");
    let text = |bytes| String::from_utf8(bytes).expect("text");
    match output.status.code() {
        Some(0) => Ok(text(output.stdout)),
        code => Err(format!("{}{}", code.unwrap_or(-1), text(output.stderr))),
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs the address 127.0.0.2")]
fn file_with_all_settings_starts_node_and_round_trips() {
    let temp = tempfile::tempdir().expect("a temporary folder");
    fs::write(temp.path().join("node.toml"), ALL).expect("a file");
    assert_eq!(print_config(temp.path(), &["--config", "node.toml"], &[]).as_deref(), Ok(ALL));

    // The file turns `auto_migrate` off, so create the tables first.
    let migrate = program::meshwork().args(["migrate", "--db=jobs.db"]).current_dir(&temp).output();
    assert!(migrate.expect("the binary runs").status.success());
    // The seeds are unreachable, so the node waits for them and then starts alone.
    let mut node = meshwork(temp.path(), &[], &[("MESHWORK_CONFIG", "node.toml")])
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .expect("the binary runs");
    let mut line = String::new();
    let mut stdout = BufReader::new(node.stdout.take().expect("stdout is piped"));
    stdout.read_line(&mut line).expect("stdout is text");
    node.kill().expect("it is there");
    node.wait().expect("it ends");
    assert!(line.starts_with("worker-1: generation 1, gossip 127.0.0.1:"), "{line}");
    assert!(line.contains("steal 127.0.0.1:") || line.contains("steal 127.0.0.2:"), "{line}");
}

#[test]
fn flags_override_environment_which_overrides_file() {
    let temp = tempfile::tempdir().expect("a temporary folder");
    let file = "id = \"file\"\nslots = 1\nbuffer = 11\nfront_every = 21\nseeds = [\"file:1\"]\n\n\
                [swim]\nsync_interval = \"11s\"\n";
    fs::write(temp.path().join("node.toml"), file).expect("a file");
    let variables = [
        ("MESHWORK_SLOTS", "2"),
        ("MESHWORK_BUFFER", "12"),
        ("MESHWORK_SEEDS", "variable:1, variable:2"),
        ("MESHWORK_SWIM_SYNC_INTERVAL", "12s"),
        // Variables that a container platform sets for a service named `meshwork`.
        ("MESHWORK_PORT", "tcp://10.0.0.1:7946"),
        ("MESHWORK_SERVICE_HOST", "10.0.0.1"),
        ("MESHWORK_GOSSIP_PORT_7946_TCP_ADDR", "10.0.0.1"),
    ];
    let flags = ["--config", "node.toml", "--slots", "3", "--seed", "flag:1", "--seed", "flag:2"];
    let printed = print_config(temp.path(), &flags, &variables).expect("it is right");
    for line in [
        "id = \"file\"",
        "store = \"meshwork.db\"",
        "bind = \"127.0.0.1:7946\"",
        "insecure = false",
        "slots = 3",
        "buffer = 12",
        "front_every = 21",
        "seeds = [\"flag:1\", \"flag:2\"]",
        "sync_interval = \"12s\"",
    ] {
        assert!(printed.lines().any(|printed| printed == line), "{line}\n{printed}");
    }
    let printed = print_config(temp.path(), &["--id", "a", "--insecure", "--stealing=false"], &[]);
    let printed = printed.expect("it is right");
    assert!(printed.contains("\ninsecure = true\n"), "{printed}");
    assert!(printed.contains("\nstealing = false\n"), "{printed}");
}

#[test]
fn settings_file_errors_include_line_number() {
    let temp = tempfile::tempdir().expect("a temporary folder");
    for (file, says) in [
        ("db = 'jobs.db'", "1: `db` is not a setting; did you mean `store`?"),
        ("slotz = 8", "1: `slotz` is not a setting; did you mean `slots`?"),
        ("\n\nfrobnicate = 8", "3: `frobnicate` is not a setting; see docs/reference/settings.md"),
        ("[swim]\nslots = 8", "2: `swim.slots` is not a setting; did you mean `slots`?"),
        ("dead = '7d'", "1: `dead` is not a setting; did you mean `retention.dead`?"),
        ("[retentoin]\ndead = '7d'", "1: `retentoin` is not a setting; did you mean `retention`?"),
        (
            "[tenant.acme]\nwait = 3\nwieght = 2",
            "2: `tenant.acme.wait` is not a setting; see docs/reference/settings.md",
        ),
        (
            "[tenant.acme]\nwieght = 2",
            "2: `tenant.acme.wieght` is not a setting; did you mean `tenant.acme.weight`?",
        ),
        ("[tenant.acme]\nweight = 0", "2: tenant.acme.weight is 0, must be 1 to 1000"),
        ("slots = 'many'", "1: slots: `many` is not a whole number"),
        ("slots = 1.5", "1: slots: `1.5` is not a whole number"),
        ("slots = -1", "1: slots is -1, must be 0 to 65536"),
        ("slots = [8]", "1: slots takes one value"),
        ("[slots]", "1: slots takes one value"),
        ("virtual_nodes = 99_999_999_999", "1: virtual_nodes is 99999999999, must be 1 to 4096"),
        ("stealing = 'maybe'", "1: stealing: `maybe` is not true or false"),
        ("durability = 'none'", "1: durability: `none` is not full or normal"),
        (
            "lease_term = 15",
            "1: lease_term: `15` is not a length of time, such as 500ms, 30s, 5m, 2h or 7d",
        ),
        ("lease_term = '15ms'", "1: lease_term is 15ms, must be 100ms to 1d"),
        ("poll_interval = '1ms'", "1: poll_interval is 1ms, must be 10ms or more"),
        (
            "[tenants]\nrate = 100",
            "2: tenants.rate: `100` is not a rate in jobs per period, such as 100/1s",
        ),
        (
            "bind = 'localhost'",
            "1: bind: `localhost` is not an address with a port, like 127.0.0.1:7946 or [::1]:7946",
        ),
        (
            "seeds = ['a:1', 'b']",
            "1: seed: `b` is not a host with a port, like node-1:7946 or [::1]:7946",
        ),
        (
            "id = 'two words'",
            "1: node id: a name must be visible text without spaces, but this one contains ' '",
        ),
        ("slots = 1\nslots = 2", "2: duplicate key"),
    ] {
        fs::write(temp.path().join("node.toml"), file).expect("a file");
        let said = print_config(temp.path(), &["--id", "a", "--config", "node.toml"], &[]);
        assert_eq!(said, Err(format!("2error: node.toml:{says}\n")), "{file}");
    }
    let said = print_config(temp.path(), &["--config", "none.toml"], &[]);
    let says = "2error: none.toml: No such file or directory (os error 2)\n";
    assert_eq!(said, Err(says.into()));
}

#[test]
fn error_names_invalid_variable_or_flag() {
    let temp = tempfile::tempdir().expect("a temporary folder");
    for (name, value, says) in [
        ("MESHWORK_SLOTS", "many", "slots: `many` is not a whole number"),
        ("MESHWORK_SLOTS", "70000", "slots is 70000, must be 0 to 65536"),
        ("MESHWORK_SLOT", "8", "unknown setting; did you mean MESHWORK_SLOTS?"),
        ("MESHWORK_DB", "jobs.db", "unknown setting; did you mean MESHWORK_STORE?"),
        ("MESHWORK_COLOR", "red", "unknown setting; see docs/reference/settings.md"),
    ] {
        let said = print_config(temp.path(), &["--id", "a"], &[(name, value)]);
        assert_eq!(said, Err(format!("2error: {name}: {says}\n")));
    }
    for (flag, value, says) in [
        ("--slots", "many", "slots: `many` is not a whole number"),
        (
            "--drain-limit",
            "30",
            "drain_limit: `30` is not a length of time, such as 500ms, 30s, 5m, 2h or 7d",
        ),
        ("--retention-dead", "1s", "retention.dead is 1s, must be 1m or more"),
    ] {
        let said = print_config(temp.path(), &["--id", "a", flag, value], &[]);
        assert_eq!(said, Err(format!("2error: {flag}: {says}\n")));
    }
    // These two settings are only invalid in combination.
    let said =
        print_config(temp.path(), &["--id", "a", "--buffer", "4", "--steal-threshold", "5"], &[]);
    assert_eq!(said, Err("1error: --steal-threshold is 5, must be 0 to 4\n".into()));
}

#[test]
fn printed_config_defaults_to_port_zero_if_no_node_id_is_set() {
    let temp = tempfile::tempdir().expect("a temporary folder");
    for (args, id, port) in [
        (&[][..], "# id: the host name", 0),
        (&["--bind", "127.0.0.1:7946"], "# id: the host name", 7946),
        (&["--id", "a"], "id = \"a\"", 7946),
    ] {
        let said = print_config(temp.path(), args, &[]).expect("it is right");
        let bind = format!("\nbind = \"127.0.0.1:{port}\"");
        assert!(said.contains(id) && said.contains(&bind), "{said}");
    }
}

#[test]
fn database_password_is_never_printed() {
    let temp = tempfile::tempdir().expect("a temporary folder");
    let right = "postgres://me:secret@db/jobs";
    let said = print_config(temp.path(), &["--id", "a", "--db", right], &[]).expect("it is right");
    assert!(said.contains("store = \"postgres://me@db/jobs\"\n"), "{said}");
    let said = print_config(
        temp.path(),
        &["--id", "a", "--db", "postgres://db/jobs?password=secret"],
        &[],
    );
    assert!(said.expect("it is right").contains("store = \"postgres://db/jobs\"\n"));
    for wrong in [
        "postgres://me:secret@db:port/jobs",
        "postgres:/me:secret@db/jobs",
        "postgres://me:secret@db/jobs?frobnicate=1",
        "mysql://me:secret@db/jobs",
        "me:secret@db/jobs",
        "postgres:///jobs?password=secret&port=none",
        "host=db password=my secret",
        "me:secret@db://jobs",
    ] {
        let file = temp.path().join("node.toml");
        let of_file = ["--id", "a", "--config", "node.toml"];
        let mut said = vec![
            print_config(temp.path(), &["--id", "a", "--store", wrong], &[]),
            print_config(temp.path(), &["--id", "a"], &[("MESHWORK_STORE", wrong)]),
            print_config(temp.path(), &["--id", "a", wrong], &[]),
        ];
        for text in [
            format!("store = '{wrong}'"),
            format!("store = '{wrong}"),
            format!("store = {wrong}"),
            format!("stor = '{wrong}'"),
            format!("store = ['{wrong}']"),
        ] {
            fs::write(&file, text).expect("a file");
            said.push(print_config(temp.path(), &of_file, &[]));
        }
        for said in said {
            let error = said.expect_err("it is wrong");
            assert!(error.starts_with("2error: "), "{error}");
            assert!(!error.contains("secret"), "{error}");
        }
        // The password is also hidden if the URL is given instead of a subcommand.
        for args in [&["jobs", "--db", wrong][..], &[wrong], &["jobs"]] {
            let mut command = program::meshwork();
            let output =
                command.args(args).env("MESHWORK_STORE", wrong).current_dir(&temp).output();
            let output = output.expect("the binary runs");
            let error = String::from_utf8(output.stderr).expect("text");
            assert_eq!(output.status.code(), Some(2), "{args:?}: {error}");
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
