//! Tests the standalone node and the output that an operator sees.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, UdpSocket};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{ChildStdout, Command, Output, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use meshwork_test_support::process::Process;
use meshwork_test_support::wait::until;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64;

fn temp() -> tempfile::TempDir {
    tempfile::Builder::new().prefix("mw").tempdir_in("/tmp").expect("a temporary folder")
}

const PROGRAM: &str = env!("CARGO_BIN_EXE_meshwork");

/// Returns a command that runs the binary with its runtime folder and database in `temp`.
fn meshwork(temp: &Path, args: &[&str]) -> Command {
    command(PROGRAM, temp, args)
}

/// Returns a command that runs `program`, which is the binary or a wrapper that starts it.
fn command(program: &str, temp: &Path, args: &[&str]) -> Command {
    let mut command = Command::new(program);
    // Remove the test suite's own `MESHWORK_*` variables, which the node would mistake for
    // settings.
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("MESHWORK_") {
            command.env_remove(name);
        }
    }
    command
        .args(args)
        .current_dir(temp)
        .env("XDG_RUNTIME_DIR", temp)
        .env_remove("RUST_LOG")
        .stdin(Stdio::null());
    command
}

fn run(temp: &Path, args: &[&str]) -> Output {
    meshwork(temp, args).output().expect("the binary runs")
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// A node that has started.
struct Node {
    process: Process,
    stdout: BufReader<ChildStdout>,
    gossip: String,
    socket: PathBuf,
}

impl Node {
    fn start(temp: &Path, args: &[&str]) -> Self {
        let args = [&["node", "--bind", "127.0.0.1:0"], args].concat();
        Self::of(&mut meshwork(temp, &args))
    }

    fn of(command: &mut Command) -> Self {
        let mut process = Process::spawn(command.stdout(Stdio::piped()));
        let mut stdout = BufReader::new(process.stdout.take().expect("stdout is piped"));
        let mut line = String::new();
        stdout.read_line(&mut line).expect("stdout is text");
        let after = |word: &str| {
            let (_, rest) = line.split_once(word).expect("the line says where it is");
            rest.split([',', '\n']).next().expect("a part").to_owned()
        };
        let (gossip, socket) = (after("gossip "), after("socket ").into());
        Self { process, stdout, gossip, socket }
    }

    /// Returns the node's next output line that starts with `start`. Kills the node if no such line
    /// arrives within a minute.
    fn expect_line(&mut self, start: &str) -> String {
        let (pid, (_said, waits)) = (Pid::from_child(&self.process), mpsc::channel::<()>());
        std::thread::spawn(move || {
            if waits.recv_timeout(Duration::from_secs(60)) == Err(mpsc::RecvTimeoutError::Timeout) {
                kill_process(pid, Signal::KILL).expect("the node is there");
            }
        });
        let mut lines = (&mut self.stdout).lines().map_while(Result::ok);
        lines.find(|line| line.starts_with(start)).expect("the node says it")
    }

    /// Sends a signal, and returns the node's exit status and remaining output.
    fn stop(mut self, signal: Signal) -> (Option<i32>, String) {
        kill_process(Pid::from_child(&self.process), signal).expect("the node is there");
        let mut said = String::new();
        self.stdout.read_to_string(&mut said).expect("stdout is text");
        (self.process.wait().expect("it ends").code(), said)
    }
}

/// A client for the line-based protocol of a node's Unix socket.
struct Client {
    writer: UnixStream,
    reader: BufReader<UnixStream>,
}

impl Client {
    fn connect(socket: &Path) -> Self {
        let writer = UnixStream::connect(socket).expect("the node answers");
        let reader = BufReader::new(writer.try_clone().expect("a second handle"));
        Self { writer, reader }
    }

    fn send(&mut self, line: &str) {
        writeln!(self.writer, "{line}").expect("the node reads");
    }

    fn receive(&mut self) -> Value {
        let mut line = String::new();
        self.reader.read_line(&mut line).expect("the node writes text");
        serde_json::from_str(&line).expect("the node writes JSON")
    }
}

#[test]
fn node_runs_jobs_reports_status_and_shuts_down_gracefully() {
    let temp = temp();
    let node = Node::start(temp.path(), &["--id", "a", "--db", "jobs.db"]);
    assert_eq!(node.socket, temp.path().join("meshwork/a.sock"));
    let mode = |path: &Path| fs::metadata(path).expect("it is there").mode() & 0o777;
    assert_eq!((mode(&node.socket), mode(&temp.path().join("meshwork"))), (0o600, 0o700));

    let file = temp.path().join("file");
    fs::write(&file, "one\ntwo\n").expect("a file");
    let mut client = Client::connect(&node.socket);
    client.send(r#"{"id":1,"request":"watch"}"#);
    assert_eq!(client.receive(), json!({"say": "watching", "re": 1}));
    let job = json!({"handler": "digest", "arguments": {"path": file}});
    client.send(&json!({"id": 2, "request": "enqueue", "jobs": [job]}).to_string());
    let mut result = None;
    let mut accepted = false;
    while result.is_none() || !accepted {
        let said = client.receive();
        accepted |= said == json!({"say": "enqueued", "re": 2, "accepted": 1, "duplicates": 0});
        let events = said["events"].as_array().cloned().unwrap_or_default();
        result = result
            .or(events.iter().find_map(|e| e["recorded"]["Succeeded"].as_str().map(String::from)));
    }
    let digest = format!("{:016x}", xxh3_64(b"one\ntwo\n"));
    let expected = format!(r#"{{"xxh3":"{digest}","bytes":8,"lines":2}}"#);
    assert_eq!(result, Some(expected));

    client.send("dance");
    client.send(r#"{"id":3,"request":"enqueue","jobs":[{"handler":"mine","arguments":1}]}"#);
    client.send(
        r#"{"id":4,"request":"arrange","peers":[],"seeds":[],"latency":true,"stealing":true}"#,
    );
    let mut refused = Vec::new();
    while refused.len() < 3 {
        let said = client.receive();
        if said["say"] == "error" {
            refused.push((said["re"].clone(), said["message"].to_string()));
        }
    }
    assert_eq!(refused[0].0, 0);
    assert_eq!(refused[1].0, 3);
    assert!(refused[1].1.contains("no handler `mine`"), "{refused:?}");
    assert_eq!(refused[2].0, 4);

    let status = run(temp.path(), &["status", "--json"]);
    let status: Value = serde_json::from_slice(&status.stdout).expect("the status is JSON");
    assert_eq!(status["id"], "a");
    assert_eq!(status["members"][0]["state"], "alive");
    assert_eq!(status["counters"]["jobs_succeeded"], 1);
    assert_eq!(status["store"]["succeeded"], 1);
    let table = run(temp.path(), &["status", "a"]);
    let table = text(&table.stdout);
    assert!(table.starts_with("a: generation 1, gossip 127.0.0.1:"), "{table}");
    assert!(table.contains("store: 1 succeeded"), "{table}");

    let mut watch = meshwork(temp.path(), &["status", "--watch"])
        .stdout(Stdio::piped())
        .spawn()
        .expect("the binary runs");
    let mut watched = BufReader::new(watch.stdout.take().expect("stdout is piped"));
    let mut line = String::new();
    watched.read_line(&mut line).expect("it prints text");
    assert_eq!(line, "{\"say\":\"watching\",\"re\":1}\n");

    let socket = node.socket.clone();
    let (code, said) = node.stop(Signal::TERM);
    assert_eq!(code, Some(0), "{said}");
    assert!(said.contains("left the mesh: all running jobs finished"), "{said}");
    assert!(!socket.exists());
    let mut rest = String::new();
    watched.read_to_string(&mut rest).expect("it prints text");
    assert_eq!(watch.wait().expect("it ends").code(), Some(0));
    let gone = run(temp.path(), &["status", "a"]);
    assert_eq!(gone.status.code(), Some(1));
    assert!(text(&gone.stderr).starts_with("error: no node answers at "), "{}", text(&gone.stderr));
}

#[test]
fn seed_node_sees_a_peer_join_and_then_leave_on_sigint() {
    let temp = temp();
    let a = Node::start(temp.path(), &["--id", "a"]);
    let b = Node::start(temp.path(), &["--id", "b", "--seed", &a.gossip]);
    let states = |node: &Node| {
        let mut client = Client::connect(&node.socket);
        client.send(r#"{"request":"status"}"#);
        let said = client.receive();
        let members = said["status"]["members"].as_array().cloned().unwrap_or_default();
        let state = |m: Value| format!("{} {}", m["id"], m["state"]).replace('"', "");
        members.into_iter().map(state).collect::<Vec<_>>()
    };
    assert_eq!(states(&b), ["a alive", "b alive"]);
    let mut watch = Client::connect(&a.socket);
    watch.send(r#"{"request":"watch"}"#);
    assert_eq!(watch.receive()["say"], "watching");
    while watch.receive()["present"] != 2 {}
    assert_eq!(b.stop(Signal::INT).0, Some(0));
    let left = loop {
        let said = watch.receive();
        if said["say"] == "membership" && said["present"] == 1 {
            break said;
        }
    };
    assert_eq!((&left["change"], &left["member"]), (&"left".into(), &"b".into()));
    assert_eq!(states(&a), ["a alive", "b left"]);
    let several = run(temp.path(), &["status", "a"]);
    assert!(several.status.success());
    let (_, said) = a.stop(Signal::INT);
    assert!(said.starts_with("b joined\nb left\ndraining for "), "{said}");
}

#[test]
fn a_node_under_nohup_outlives_its_terminal() {
    let temp = temp();
    let args = [PROGRAM, "node", "--id", "a", "--bind", "127.0.0.1:0"];
    // If stderr were a terminal, nohup would redirect the log to stdout.
    let node = Node::of(command("nohup", temp.path(), &args).stderr(Stdio::null()));
    kill_process(Pid::from_child(&node.process), Signal::HUP).expect("the node is there");
    // If the node had handled SIGHUP, this second signal would stop it without draining.
    let (code, said) = node.stop(Signal::TERM);
    assert_eq!(code, Some(0), "{said}");
    assert!(said.contains("left the mesh: all running jobs finished"), "{said}");
}

#[test]
fn unwritable_socket_folder_fails_startup_only_if_the_socket_flag_is_given() {
    let temp = temp();
    let temp = temp.path();
    fs::write(temp.join("file"), "").expect("a file");
    assert!(run(temp, &["migrate"]).status.success());
    for folder in ["missing", "file"] {
        assert!(run(temp, &["enqueue", "mark"]).status.success());
        let mut node = meshwork(temp, &["node", "--until-idle", "--run", "mark=touch ran"]);
        node.env("XDG_RUNTIME_DIR", temp.join(folder));
        let output = node.output().expect("the binary runs");
        let stderr = text(&output.stderr);
        assert!(output.status.success() && stderr.contains("without a control socket"), "{stderr}");
        fs::remove_file(temp.join("ran")).expect("the job has run");

        node.args(["--socket", &format!("{folder}/a.sock")]);
        let output = node.output().expect("the binary runs");
        assert_eq!(output.status.code(), Some(1));
        assert!(text(&output.stderr).contains("--socket: failed to create"), "{output:?}");
    }
}

#[test]
fn id_or_port_in_use_is_reported() {
    let temp = temp();
    let a = Node::start(temp.path(), &["--id", "a"]);
    let refused = |args: &[&str], says: &str| {
        let output = run(temp.path(), &[&["node"], args].concat());
        let stderr = text(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{args:?}: {stderr}");
        assert!(stderr.contains(says), "{args:?}: {stderr}");
    };
    // A duplicate id is detected through the socket or the shared database. A node with another
    // database belongs to another mesh.
    refused(&["--id", "a"], "--socket: a running node answers at ");
    let other = ["--id", "a", "--bind", "127.0.0.1:0", "--socket", "other.sock"];
    refused(&other, "node id `a` is in use: the node at 127.0.0.1:");
    let strange = [&other[..], &["--db", "other.db", "--seed", &a.gossip]].concat();
    refused(&strange, "the peer keeps its jobs in another store");

    let udp = UdpSocket::bind("127.0.0.1:0").expect("a free port");
    let taken = udp.local_addr().expect("it is bound").to_string();
    refused(&["--id", "b", "--bind", &taken], &taken);
    let tcp = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let taken = tcp.local_addr().expect("it is bound").to_string();
    refused(&["--id", "b", "--bind", &taken], &taken);
}

#[test]
fn idle_connections_and_silent_sockets_do_not_block_status() {
    let temp = temp();
    // The name is too long for a socket path, and the node is its own seed.
    let name = "ü".repeat(30);
    let address = meshwork_test_support::ports::reserved().to_string();
    let log = temp.path().join("log");
    let args = ["--id", &name, "--db", "jobs.db", "--seed", &address, "--bind", &address];
    let mut process = meshwork(temp.path(), &[&["node"], &args[..]].concat())
        .env("RUST_LOG", "info")
        .stdout(Stdio::piped())
        .stderr(fs::File::create(&log).unwrap())
        .spawn()
        .expect("the binary runs");
    let mut stdout = BufReader::new(process.stdout.take().expect("stdout is piped"));
    let mut line = String::new();
    stdout.read_line(&mut line).expect("stdout is text");
    until("the node skips the seed", || {
        fs::read_to_string(&log)
            .unwrap()
            .contains("skipping a seed that refers to this node itself")
    });
    let socket = PathBuf::from(line.trim().rsplit_once("socket ").expect("it says where").1);
    let idle: Vec<UnixStream> =
        (0..200).filter_map(|_| UnixStream::connect(&socket).ok()).collect();
    assert!(run(temp.path(), &["status", &name]).status.success());
    drop(idle);
    process.kill().expect("it is there");
    process.wait().expect("it ends");

    let silent = temp.path().join("silent.sock");
    let _listener = std::os::unix::net::UnixListener::bind(&silent).expect("a socket");
    let path = silent.to_str().expect("text");
    let watch = run(temp.path(), &["status", "--watch", "--socket", path]);
    assert_eq!(watch.status.code(), Some(1));
    assert!(text(&watch.stderr).contains("no node answers at"), "{}", text(&watch.stderr));
}

#[test]
fn invalid_node_arguments_are_reported() {
    let temp = temp();
    fs::write(temp.path().join("letter"), "Dear database, ".repeat(100)).expect("a file");
    for (args, code, says) in [
        (&["--id", "two words"][..], 2, "error: --id: "),
        (&["--id", "a", "--slots", "-1"], 2, "error: --slots: "),
        (&["--id", "a", "--drain", "x"], 2, "error: --drain-limit: "),
        (&["--id", "a", "--bind", "nowhere"], 2, "error: --bind: "),
        (&["--id", "a", "--bind", "0.0.0.0:0"], 1, "loopback"),
        (&["--id", "a", "--bind", "127.0.0.1:0", "--db", "letter"], 1, "letter"),
        (&["--id", "a", "--bind", "127.0.0.1:0", "--db", "/nowhere/x"], 1, "/nowhere/x"),
        (&["--id", "a", "--bind", "127.0.0.1:0", "--seed", "nowhere"], 2, "error: --seeds: "),
        (&["--id", "a", "--bind", "127.0.0.1:0", "--socket", "letter"], 1, "is not a socket"),
    ] {
        let output = run(temp.path(), &[&["node"], args].concat());
        let stderr = text(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{args:?}: {stderr}");
        assert!(stderr.contains(says), "{args:?}: {stderr}");
    }
    assert_eq!(fs::read(temp.path().join("letter")).expect("it is there").len(), 1_500);
}

#[test]
fn help_and_version_show_only_user_facing_text() {
    let temp = temp();
    for (args, says) in [
        (&["--version"][..], concat!("meshwork ", env!("CARGO_PKG_VERSION"))),
        (&["--help"], "Examples:"),
        (&["--help"], "Run a node that executes jobs as shell commands"),
        (&["demo", "--help"], "--kill <NODE[@PERCENT]>"),
        (&["demo", "--help"], "Starts several nodes on this machine, each in its own process"),
        (&["node", "--help"], "--seeds <VALUE>"),
        (&["status", "--help"], "--json"),
    ] {
        let output = run(temp.path(), args);
        assert!(output.status.success());
        assert!(text(&output.stdout).contains(says), "{args:?}: {}", text(&output.stdout));
        assert!(!text(&output.stdout).contains("demo-node"), "{args:?}");
    }
}

fn write_with_mode(path: &Path, text: &str, mode: u32) {
    fs::write(path, text).expect("a file");
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).expect("it is ours");
}

#[test]
fn nodes_rotate_the_encryption_key_by_signal_or_command_without_printing_it() {
    let folder = temp();
    let (temp, file) = (folder.path(), folder.path().join("mesh.key"));
    let made = text(&run(temp, &["keygen", "--out", "mesh.key"]).stdout);
    let old_id = made.split(' ').nth(1).unwrap();
    assert_eq!(fs::metadata(&file).unwrap().mode() & 0o777, 0o600);
    let (old, new) = (fs::read_to_string(&file).unwrap(), text(&run(temp, &["keygen"]).stdout));
    assert!(old != new && new.len() == 45);
    assert!(text(&run(temp, &["keygen", "--out", "mesh.key"]).stderr).contains("already exists"));

    let configure = |keys: &[&String], more: &str| {
        let keys: Vec<_> = keys.iter().map(|key| key.trim()).collect();
        fs::write(&file, format!("\u{feff}# the mesh\r\n{}\r\n", keys.join(" # primary\r\n")))
            .unwrap();
        write_with_mode(&temp.join("b.toml"), &format!("keys = {keys:?}\n{more}"), 0o600);
    };
    let start = |args: &[&str]| {
        let log = fs::File::options().create(true).append(true).open(temp.join("log")).unwrap();
        let mut node = meshwork(temp, &["node", "--bind", "127.0.0.1:0"]);
        Node::of(node.args(args).env("RUST_LOG", "trace").stderr(log))
    };
    configure(&[&old], "");
    let mut a = start(&["--id", "a", "--key-file", "mesh.key"]);
    let b = start(&["--id", "b", "--config", "b.toml", "--seed", &a.gossip]);
    a.expect_line("b joined");
    let mut shown = String::new();
    for (keys, sends_old) in [(&[&old, &new][..], true), (&[&new, &old], false), (&[&new], false)] {
        configure(keys, "buffer = 7");
        kill_process(Pid::from_child(&a.process), Signal::HUP).unwrap();
        let reloaded = a.expect_line("reloaded: ");
        assert_eq!(reloaded.contains(&format!("sends with key {old_id}")), sends_old, "{reloaded}");
        let of_b = text(&run(temp, &["reload", "b"]).stdout);
        assert_eq!(of_b, format!("{reloaded}\nbuffer has changed; restart the node to apply it\n"));
        shown += &text(&run(temp, &["status", "b"]).stdout);
        shown += &text(
            &run(temp, &["node", "--id", "b", "--config", "b.toml", "--print-config"]).stdout,
        );
    }
    configure(&[&new], "encryption = \"send\"");
    assert!(run(temp, &["reload", "b"]).status.success());
    for (node, file, stage) in [("a", "mesh.key", "require"), ("b", "b.toml", "send")] {
        fs::write(temp.join(file), "").unwrap();
        let refused = run(temp, &["reload", node]);
        assert!(
            !refused.status.success() && text(&refused.stderr).contains("nothing was reloaded")
        );
        let status: Value =
            serde_json::from_slice(&run(temp, &["status", node, "--json"]).stdout).unwrap();
        assert_eq!(status["keys"]["encryption"], stage);
        shown += &status.to_string();
    }
    b.stop(Signal::TERM);
    assert_eq!(a.expect_line("b "), "b left");
    a.stop(Signal::TERM);
    shown += &fs::read_to_string(temp.join("log")).unwrap();
    assert!(shown.contains(old_id) && !shown.contains(&old[..20]) && !shown.contains(&new[..20]));
}

#[test]
fn error_for_a_misconfigured_encryption_key_names_a_remedy_but_not_the_key() {
    let folder = temp();
    let (temp, key) = (folder.path(), "c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0c2U=");
    let url = format!("postgres://me:{key}@db/jobs");
    for (name, text, mode) in [
        ("good", key, 0o400),
        ("open", key, 0o640),
        ("cut", &format!("# ours\n{}", &key[..40]), 0o600),
        ("twice", &format!("{key}\n{key}"), 0o600),
        ("empty", "", 0o600),
        ("open.toml", &format!("keys = [{key:?}]"), 0o644),
        ("bare.toml", &format!("keys = {key}"), 0o600),
    ] {
        write_with_mode(&temp.join(name), text, mode);
    }
    for (args, variable, said) in [
        (
            &["--key-file", "open"][..],
            None,
            "--key-file: open: other users have access to it (mode 0640)",
        ),
        (&["--key-file", "cut"], None, "--key-file: cut: line 2: invalid key of 40 characters"),
        (&["--key-file", "twice"], None, "is listed twice"),
        (&["--key-file", "empty"], None, "there is no key"),
        (&["--key-file", "gone"], None, "there is no such file"),
        (&["--key-file", "/dev/zero"], None, "not a regular file"),
        (&["--key-file", key], None, "the value is an encryption key"),
        (&["--encryption", key], None, "the value is an encryption key"),
        (&["--encryption", "require"], None, "encryption is set, but there is no key"),
        (&["--key", key], None, "all users of a machine can read a command line"),
        (&[key], None, "unexpected argument"),
        (&["--config", "open.toml"], None, "open.toml:1: other users have access"),
        (&["--config", "bare.toml"], None, "bare.toml:1: "),
        (&["--config", key], None, "***: "),
        (&["--config", &url], None, "***: "),
        (&["--seed", &url], None, "`***`"),
        (&["--bind", &url], None, "`***`"),
        (&["--slots", &url], None, "`***`"),
        (&["--config", "good"], None, "good:1: "),
        (&["--config", "/dev/zero"], None, "the file exceeds 1048576 bytes"),
        (&[], Some(""), "MESHWORK_KEYS: keys: number 1: invalid key of 0 characters"),
        (&[], Some(&key[..43]), "invalid key of 43 characters"),
        (&["--key-file", "good"], Some(key), "both key_file and keys are set"),
    ] {
        let mut node = meshwork(temp, &["node", "--id", "a", "--print-config"]);
        let output =
            node.args(args).envs(variable.map(|it| ("MESHWORK_KEYS", it))).output().unwrap();
        let error = text(&output.stderr);
        assert!(!output.status.success() && error.contains(said), "{args:?}: {error}");
        assert!(!error.contains(&key[..16]), "{args:?}: {error}");
    }
}

#[test]
fn a_node_is_listed_and_drained_through_the_database() {
    meshwork_test_support::cli::nodes::list_and_drain("jobs.db");
}
