//! Tests the job management commands, with real processes and a real database file.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::path::Path;
use std::process::{Child, ChildStderr, Stdio};
use std::time::Duration;

use meshwork_test_support::cli::jobs::*;
use meshwork_test_support::cli::retry::retry_without_prerequisites;
use meshwork_test_support::cli::search::search_and_run_now;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

#[test]
fn retention_rules_are_managed_and_respected_by_prune() {
    meshwork_test_support::cli::retention::manage_retention(&[]);
}

#[test]
fn limits_are_set_listed_and_removed() {
    meshwork_test_support::cli::limits::manage_limits(&[]);
}

#[test]
fn jobs_are_stored_listed_cancelled_retried_and_removed_without_a_node() {
    manage_jobs(&[]);
}

#[test]
fn neither_enqueue_nor_retry_creates_a_second_unfinished_job_with_a_unique_key() {
    let temp = database();
    let temp = temp.path();
    let enqueue = ["enqueue", "report", "--unique", "u", "--serial", "s", "--id"];
    run_ok(temp, &[&enqueue[..], &[ID]].concat());
    let (stdout, stderr, status) = run(temp, &[&enqueue[..], &[OTHER]].concat());
    assert_eq!((stdout, status), (format!("{ID}\n"), Some(0)));
    assert_eq!(stderr, "a job with this unique key already exists; nothing was stored\n");
    let shown = run_ok(temp, &["jobs", ID]);
    assert!(shown.contains("\n  unique     u\n  serial     s\n"), "{shown}");
    run_ok(temp, &["cancel", ID]);
    assert_eq!(run_ok(temp, &[&enqueue[..], &[OTHER]].concat()), format!("{OTHER}\n"));
    let (stdout, stderr, status) = run(temp, &["retry", ID]);
    assert_eq!((&*stdout, status), ("queued: 0\n", Some(1)));
    let why = "another unfinished job holds its unique key";
    assert_eq!(stderr, format!("{ID} is cancelled: {why}: {OTHER}\n"));
    let line =
        "{\"handler\":\"report\",\"unique\":\"u\"}\n{\"handler\":\"report\",\"unique\":\"v\"}\n";
    fs::write(temp.join("jobs.ndjson"), line).expect("a file");
    let stored = run_ok(temp, &["enqueue", "--from", "jobs.ndjson"]);
    assert_eq!(stored, "stored: 1, duplicates: 1\n");
}

#[test]
fn commands_read_the_store_from_the_same_environment_variable_as_nodes() {
    let temp = database();
    let elsewhere = temp.path().join("elsewhere");
    fs::create_dir(&elsewhere).expect("a folder");
    let run = |args: &[&str], store: &str| {
        let mut command = meshwork(&elsewhere, args);
        decode_output(&command.env("MESHWORK_STORE", store).output().expect("the binary runs"))
    };
    assert_eq!(run(&["jobs"], "../meshwork.db"), ("no jobs\n".into(), String::new(), Some(0)));
    let (_, stderr, status) = run(&["jobs", "--db", "other.db"], "../meshwork.db");
    assert_eq!(status, Some(1));
    assert!(stderr.starts_with("error: --db: database other.db does not exist; "), "{stderr}");
    let (_, stderr, status) = run(&["jobs"], "memory");
    assert_eq!(status, Some(2));
    assert!(stderr.starts_with("error: MESHWORK_STORE: an in-memory store is only "), "{stderr}");
}

#[test]
fn queues_are_paused_and_resumed_without_a_node() {
    let temp = database();
    let temp = temp.path();
    assert_eq!(run_ok(temp, &["queues"]), "no queue is paused or has waiting jobs\n");
    assert_eq!(run_ok(temp, &["queues", "--json"]), "");
    assert_eq!(lines(&run_ok(temp, &["queues", "--json", "--all"]))[0]["queue"], "default");
    run_ok(temp, &["enqueue", "welcome", "--queue", "mail", "--id", ID]);
    run_ok(temp, &["enqueue", "report", "--queue", "default"]);
    assert_eq!(run_ok(temp, &["pause", "mail"]), "mail is paused\n");
    assert_eq!(run_ok(temp, &["pause", "mail"]), "mail is paused (no change)\n");
    let mut queues = lines(&run_ok(temp, &["queues", "--json"]));
    assert!(queues[1]["paused_ms"].take().is_u64());
    assert!(queues.iter_mut().all(|queue| queue["oldest_due_age_ms"].take().is_u64()));
    assert!(queues.iter_mut().all(|queue| queue["enqueued_per_s"].take().is_f64()));
    let status = |queue, waiting| {
        json!({
            "queue": queue, "paused_ms": null, "waiting": waiting, "due": waiting, "scheduled": 0,
            "running": 0, "retrying": 0, "halted": 0, "dead": 0, "estimated": [], "oldest_due_age_ms": null,
            "enqueued_per_s": null, "succeeded_per_s": 0.0, "failed_per_s": 0.0,
        })
    };
    assert_eq!(queues, [status("default", 1), status("mail", 1)]);
    let table = run_ok(temp, &["queues"]);
    let rows: Vec<Vec<&str>> =
        table.lines().map(|line| line.split_whitespace().take(2).collect()).collect();
    assert_eq!(rows, [["queue", "waiting"], ["default", "1"], ["mail", "1"]]);
    let mail: Vec<_> = table.lines().last().unwrap().split_whitespace().collect();
    assert_eq!((&mail[2..7], mail[12]), (&["1", "0", "0", "0", "0"][..], "ago"));
    assert!(run_ok(temp, &["jobs", ID]).contains("\n  queue      mail\n"));
    let resumed = json!({ "queue": "mail", "paused": false, "changed": true });
    assert_eq!(lines(&run_ok(temp, &["resume", "mail", "--json"])), [resumed]);
}

#[test]
fn pausing_a_queue_that_never_had_a_job_warns() {
    let temp = database();
    let temp = temp.path();
    let warning = "warning: the database knows of no job in the queue `mial`; check the name with \
                   `meshwork queues`\n";
    assert_eq!(run(temp, &["pause", "mial"]), ("mial is paused\n".into(), warning.into(), Some(0)));
    assert_eq!(run_ok(temp, &["resume", "mial"]), "mial is resumed\n");
    assert_eq!(run(temp, &["resume", "mial"]).1, warning);
    run_ok(temp, &["enqueue", "welcome", "--queue", "mail", "--id", ID]);
    run_ok(temp, &["cancel", ID]);
    assert_eq!(run_ok(temp, &["pause", "mail"]), "mail is paused\n");
    assert_eq!(run_ok(temp, &["pause", "default"]), "default is paused\n");
}

#[test]
fn jobs_are_filtered_by_date() {
    let temp = database();
    let temp = temp.path();
    run_ok(temp, &["enqueue", "a", "--id", ID]);
    let db = rusqlite::Connection::open(temp.join("meshwork.db")).expect("it is there");
    // 2024-03-01T06:00:00Z
    db.execute("UPDATE jobs SET enqueued_ms = 1709272800000", []).expect("no node uses it");
    for (time, is_since) in [
        ("1960-01-01", true),
        ("2024-03-01", true),
        ("2024-03-02", false),
        ("2024-03-01T06:00", true),
        ("2024-03-01 06:00:01", false),
        ("2024-03-01T06:00:00.001Z", false),
        ("2024-03-01T08:00+02:00", true),
        ("1h", false),
    ] {
        assert_eq!(ids(temp, &["--since", time]).len(), usize::from(is_since), "{time}");
        assert_eq!(ids(temp, &["--older-than", time]).len(), usize::from(!is_since), "{time}");
    }
    for time in ["01/03/2024", "2024-02-30", "2024-03-01T06:00[Europe/Paris]"] {
        assert_eq!(run(temp, &["jobs", "--since", time]).2, Some(2), "{time}");
    }
}

#[test]
fn long_job_listing_is_streamed_instead_of_buffered() {
    let temp = database();
    let temp = temp.path();
    fs::write(temp.join("jobs"), "{}\n".repeat(3_500)).expect("a file");
    run_ok(temp, &["enqueue", "early", "--from", "jobs"]);
    let mut list = meshwork(temp, &["jobs", "--limit", "0"]);
    let mut list = list.stdout(Stdio::piped()).spawn().expect("it runs");
    let mut rows = BufReader::new(list.stdout.take().expect("stdout is piped")).lines();
    assert!(rows.next().unwrap().unwrap().trim_start().starts_with("job "));
    // The command is blocked on the full pipe, and has not read the oldest job yet.
    let db = rusqlite::Connection::open(temp.join("meshwork.db")).expect("it is there");
    db.execute("UPDATE job_states SET tenant = 'changed' WHERE seq = 1", [])
        .expect("no node uses it");
    let rows: Vec<String> = rows.map(Result::unwrap).collect();
    assert!(list.wait().expect("it ends").success());
    assert_eq!(rows.len(), 3_500);
    assert!(rows[3_499].contains("changed"), "{}", rows[3_499]);
}

#[test]
fn database_path_that_contains_an_unexpanded_variable_is_rejected() {
    let temp = tempfile::tempdir().expect("a folder");
    let temp = temp.path();
    let unexpanded =
        ["${DB}", "$DB", "$db", "$(DB)", "%DB%", "{{ db }}", "jobs-$ENV.db", "${DB:-hunter2}"];
    for store in unexpanded {
        fs::write(temp.join("node.toml"), format!("store = '{store}'")).expect("a file");
        let node = ["node", "--id", "a", "--config", "node.toml", "--print-config"];
        for args in [&node[..], &["migrate", "--db", store]] {
            let (_, stderr, status) = run(temp, args);
            assert_eq!(status, Some(2), "{store}: {stderr}");
            assert!(stderr.contains("a variable that was not expanded"), "{store}: {stderr}");
        }
        assert!(!temp.join(store).exists());
    }
    fs::write(temp.join("$OLD"), "").expect("a file");
    for store in ["$OLD", "a$b.db", "100%.db", "a%20b%20c.db"] {
        assert_eq!(run(temp, &["migrate", "--db", store]).2, Some(0), "{store}");
    }
}

#[test]
fn migrate_requires_the_shared_file_flag_for_an_application_database() {
    for (flag, variable) in [(&["--shared-file"][..], "false"), (&[][..], "true")] {
        let temp = tempfile::tempdir().expect("a folder");
        let temp = temp.path();
        let file = rusqlite::Connection::open(temp.join("app.db")).expect("a file");
        file.execute_batch("CREATE TABLE jobs (title)").expect("a table");
        for command in ["jobs", "migrate"] {
            let (_, stderr, status) = run(temp, &[command, "--db", "app.db"]);
            assert!(status == Some(1) && stderr.contains("migrate --shared-file"), "{stderr}");
        }
        let mut migrate = meshwork(temp, &[&["migrate", "--db", "app.db"][..], flag].concat());
        let output = migrate.env("MESHWORK_SHARED_FILE", variable).output();
        let (stdout, stderr, _) = decode_output(&output.expect("the binary runs"));
        assert!(stdout.starts_with("created the tables in app.db"), "{stderr}");
        let job = json!({"handler": "report", "id": ID}).to_string();
        file.execute("INSERT INTO meshwork_inbox (job) VALUES (?1)", [job]).expect("a row");
        assert_eq!(ids(temp, &["--db", "app.db"]), [ID]);
    }
}

#[test]
fn waiting_jobs_are_updated_by_id_and_by_filter() {
    meshwork_test_support::cli::update::update_jobs(&[]);
}

#[test]
fn jobs_can_be_searched_by_text_and_made_to_run_immediately() {
    let temp = tempfile::tempdir().unwrap();
    search_and_run_now(temp.path().join("jobs.db").to_str().unwrap());
}

#[test]
fn job_with_a_pruned_prerequisite_can_be_retried_only_if_the_prerequisite_succeeded() {
    let temp = tempfile::tempdir().unwrap();
    let path = temp.path().join("jobs.db");
    retry_without_prerequisites(path.to_str().unwrap(), "", |sql| {
        rusqlite::Connection::open(&path).unwrap().execute_batch(sql).unwrap();
    });
}

#[test]
fn import_stores_each_valid_job_once_and_reports_the_invalid_lines() {
    let temp = database();
    let temp = temp.path();
    let job = |n: u32| format!("{{\"id\":\"019b2a5e-3c1f-7000-8000-{n:012}\",\"arguments\":{n}}}");
    let mut text: String = (0..2_500).map(|n| job(n) + "\n").collect();
    text.push_str("\nnot a job\n{\"handler\":\"two words\"}\n");
    // The last line has no trailing newline.
    text.push_str("{\"handler\":\"other\",\"id\":\"019b2a5e-3c1f-7000-8000-999999999999\"}");
    fs::write(temp.join("jobs.ndjson"), text).expect("a file");
    let enqueue = ["enqueue", "resize", "--from", "jobs.ndjson"];
    let (stdout, stderr, status) = run(temp, &enqueue);
    assert_eq!((&*stdout, status), ("stored: 2501, skipped: 2\n", Some(1)));
    let named: Vec<&str> = stderr.lines().filter_map(|line| line.split(':').next()).collect();
    assert_eq!(named, ["line 2502", "line 2503"], "{stderr}");
    let (stdout, ..) = run(temp, &[&enqueue[..], &["--json"]].concat());
    let told = json!({"stored": 0, "duplicates": 2_501, "left_out": 2, "lines": 2_504});
    assert_eq!(lines(&stdout), [told]);
    let all = ids(temp, &["--limit", "0"]);
    assert_eq!((all.len(), &*all[1]), (2_501, "019b2a5e-3c1f-7000-8000-000000002499"));
    assert_eq!(ids(temp, &["--handler", "other"]), [&*all[0]]);

    fs::write(temp.join("letter"), "{}\n".repeat(300)).expect("a file");
    let (stdout, stderr, status) = run(temp, &["enqueue", "--from", "letter"]);
    assert_eq!((stdout.starts_with("stored: 0, skipped: "), status), (true, Some(1)), "{stdout}");
    let last = "error: more than 100 lines are invalid; resume after line 101";
    assert_eq!((stderr.lines().count(), stderr.lines().next_back()), (102, Some(last)));
}

#[test]
fn overlong_line_is_skipped_and_later_lines_are_stored() {
    let temp = database();
    let temp = temp.path();
    let long = format!("{{\"arguments\":\"{}\"}}\n", "n".repeat(5 << 20));
    fs::write(temp.join("jobs.ndjson"), ["{}\n", &long, "null\n", "{}\n"].concat())
        .expect("a file");
    let (stdout, stderr, status) = run(temp, &["enqueue", "resize", "--from", "jobs.ndjson"]);
    assert_eq!((&*stdout, status), ("stored: 2, skipped: 2\n", Some(1)));
    let named = "line 2: the line exceeds the limit of 2097152 bytes\n\
                 line 3: invalid type: null, expected an object, at column 4\n";
    assert_eq!(stderr, named);
}

#[test]
fn imported_job_can_depend_on_earlier_line() {
    let temp = database();
    let temp = temp.path();
    let text = format!(
        "{{\"handler\":\"a\",\"id\":\"{ID}\"}}\n\
         {{\"handler\":\"b\",\"id\":\"{OTHER}\",\"after\":[\"{ID}\"]}}\n"
    );
    fs::write(temp.join("jobs.ndjson"), text).expect("a file");
    assert_eq!(run_ok(temp, &["enqueue", "--from", "jobs.ndjson"]), "stored: 2\n");
    let last = run_ok(temp, &["enqueue", "c", "--after", &format!("{ID},{OTHER}")]);
    let shown = run_ok(temp, &["jobs", last.trim_end()]);
    let after =
        format!("\nprerequisites (long lists are truncated)\n  {ID} queued\n  {OTHER} scheduled\n");
    assert!(shown.ends_with(&after), "{shown}");
    assert_eq!(run_ok(temp, &["cancel", ID]), "cancelled: 1\n");
    let other = lines(&run_ok(temp, &["jobs", OTHER, "--json"])).remove(0);
    let after = json!([{ "id": ID, "state": "cancelled" }]);
    assert_eq!((&other["state"], &other["after"]), (&"cancelled".into(), &after));
    assert_eq!(other["outcome"], "dependency_failed", "nobody has cancelled it");
    assert!(run_ok(temp, &["jobs", OTHER]).contains("\n  outcome    dependency failed\n"));
}

#[test]
fn job_with_multiline_arguments_prints_as_one_json_line() {
    let temp = database();
    let temp = temp.path();
    let arguments = "{\r\n  \"text\": \"a\\nb\",\n  \"n\": 1.0\n}";
    run_ok(temp, &["enqueue", "resize", arguments, "--id", ID]);
    let shown = lines(&run_ok(temp, &["jobs", ID, "--json"]));
    assert_eq!(shown.len(), 1);
    assert_eq!(shown[0]["arguments"], json!({ "text": "a\nb", "n": 1.0 }));
}

#[test]
fn interrupted_import_reports_stored_count() {
    let temp = database();
    let temp = temp.path();
    let mut enqueue = meshwork(temp, &["enqueue", "resize", "--from", "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("it runs");
    // Complete lines are stored without waiting for the rest of a partial line.
    let mut stdin = enqueue.stdin.take().expect("stdin is piped");
    stdin.write_all(b"{}\n{}\n{}\n{\"key\"").expect("it reads");
    while ids(temp, &[]).len() < 3 {}
    kill_process(Pid::from_child(&enqueue), Signal::INT).expect("it is there");
    let (stdout, stderr, status) = decode_output(&enqueue.wait_with_output().expect("it ends"));
    assert_eq!((&*stdout, status), ("stored: 3\n", Some(130)));
    assert_eq!(stderr, "error: interrupted; resume after line 3\n");
}

/// Starts importing three jobs into a store that rejects them. Returns the process, its stderr and
/// the first line of stderr.
fn import_without_a_store(temp: &Path) -> (Child, BufReader<ChildStderr>, String) {
    fs::write(temp.join("jobs.ndjson"), "{}\n{}\n{}\n").expect("a file");
    let mut enqueue = meshwork(temp, &["enqueue", "resize", "--from", "jobs.ndjson"])
        // The store would otherwise log its own message once per second.
        .env("RUST_LOG", "off")
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("it runs");
    let mut stderr = BufReader::new(enqueue.stderr.take().expect("stderr is piped"));
    let mut line = String::new();
    stderr.read_line(&mut line).expect("stderr is text");
    (enqueue, stderr, line)
}

#[test]
fn import_resumes_after_a_store_outage() {
    let temp = database();
    let temp = temp.path();
    let other = rusqlite::Connection::open(temp.join("meshwork.db")).expect("it is there");
    other.busy_timeout(Duration::from_secs(10)).expect("it is idle");
    let away =
        "CREATE TRIGGER away BEFORE INSERT ON jobs BEGIN SELECT RAISE(ABORT, 'no disk'); END";
    let told = "the store failed: meshwork.db: no disk; retrying until the store is available\n";

    other.execute_batch(away).expect("it is no node's turn");
    let (enqueue, mut stderr, line) = import_without_a_store(temp);
    assert_eq!(line, told);
    kill_process(Pid::from_child(&enqueue), Signal::INT).expect("it is there");
    let mut rest = String::new();
    stderr.read_to_string(&mut rest).expect("stderr is text");
    assert_eq!(
        rest,
        "error: interrupted; resume after line 0; lines 1 to 3 may already be stored\n"
    );
    let (stdout, _, status) = decode_output(&enqueue.wait_with_output().expect("it ends"));
    assert_eq!((&*stdout, status), ("stored: 0\n", Some(130)));

    let (enqueue, mut stderr, line) = import_without_a_store(temp);
    assert_eq!(line, told);
    other.execute_batch("DROP TRIGGER away").expect("it is no node's turn");
    rest.clear();
    stderr.read_to_string(&mut rest).expect("stderr is text");
    let (stdout, _, status) = decode_output(&enqueue.wait_with_output().expect("it ends"));
    assert_eq!((&*stdout, &*rest, status), ("stored: 3\n", "", Some(0)), "it is told once");
    assert_eq!(ids(temp, &[]).len(), 3);
}

#[test]
fn running_node_executes_enqueued_and_manually_retried_jobs() {
    let temp = tempfile::Builder::new().prefix("mw").tempdir_in("/tmp").expect("a folder");
    let temp = temp.path();
    let _node = Node::start(temp);
    let ended = |id: &str| loop {
        let job = lines(&run_ok(temp, &["jobs", id, "--json"])).remove(0);
        if !job["finished_ms"].is_null() {
            break job;
        }
    };
    let enqueue = |path: &str| {
        let arguments = json!({ "path": path }).to_string();
        let args = ["enqueue", "digest", &arguments, "--max-attempts", "1"];
        run_ok(temp, &args).trim_end().to_owned()
    };
    let [one, two] = ["file-1", "file-2"].map(enqueue);
    assert_eq!((&ended(&two)["state"], &ended(&one)["state"]), (&"dead".into(), &"dead".into()));
    let causes = lines(&run_ok(temp, &["dead", "--json"]));
    assert_eq!(causes.len(), 1, "{causes:?}");
    assert_eq!((&causes[0]["handler"], &causes[0]["jobs"]), (&"digest".into(), &2.into()));
    let errors = &ended(&one)["errors"];
    assert_eq!((&errors[0]["attempt"], &errors[0]["node"]), (&1.into(), &"a".into()));
    assert_eq!(errors[1], Value::Null);

    fs::write(temp.join("file-1"), "one\n").expect("a file");
    fs::write(temp.join("file-2"), "two\n").expect("a file");
    assert_eq!(run_ok(temp, &["retry", "--dead", "--handler", "other"]), "queued: 0\n");
    // A job with one attempt is repeated only by its id.
    let (stdout, stderr, status) = run(temp, &["retry", "--dead", "--handler", "digest"]);
    assert_eq!((&*stdout, status), ("queued: 0\n", Some(1)));
    assert_eq!(stderr.matches("it may run only once").count(), 2, "{stderr}");
    run_ok(temp, &["retry", &one, &two]);
    for id in [&one, &two] {
        let job = ended(id);
        assert_eq!((&job["state"], &job["result"]["bytes"]), (&"succeeded".into(), &4.into()));
        assert_eq!(job["errors"].as_array().map(Vec::len), Some(1), "its past is on record");
    }

    let unique = ["enqueue", "digest", "--max-attempts", "2", "--unique", "u"];
    let dead = run_ok(temp, &unique);
    assert_eq!(ended(dead.trim_end())["state"], "dead");
    let holder = run_ok(temp, &[&unique[..], &["--delay", "1h"]].concat());
    let (stdout, stderr, status) = run(temp, &["retry", "--dead", "--json"]);
    assert_eq!((&*stdout, status), ("{\"left\":1,\"queued\":0}\n", Some(1)));
    let why = "another unfinished job holds its unique key";
    assert_eq!(stderr, format!("{} is dead: {why}: {holder}", dead.trim_end()));
}

#[test]
fn command_errors_suggest_a_remedy() {
    let temp = database();
    let temp = temp.path();
    fs::write(temp.join("letter"), "Dear database, ".repeat(100)).expect("a file");
    for (args, code, says) in [
        (
            &["jobs", "--db", "typo.db"][..],
            1,
            "--db: database typo.db does not exist; pass the database",
        ),
        (&["jobs", "--db", "mysql://host/jobs"], 2, "does not support mysql databases"),
        (&["jobs", "--db", "letter"], 1, "--db: letter is not a SQLite database"),
        (&["jobs", "7"], 2, "[ID]"),
        (&["jobs", ID], 1, "the store has no job 019b2a5e"),
        (&["jobs", ID, "--status", "dead"], 2, "cannot be used with"),
        (&["jobs", "--status", "asleep"], 2, "use due, scheduled, running, retrying"),
        (&["jobs", "--since", "yesterday"], 2, "'--since <AGE|DATE>'"),
        (&["enqueue"], 2, "<HANDLER>"),
        (&["enqueue", "two words"], 2, "[HANDLER]"),
        (&["enqueue", "a", "{"], 1, "ARGUMENTS: not JSON"),
        (&["enqueue", "a", "--delay", "7"], 2, "'--delay <TIME>'"),
        (&["enqueue", "a", "--at", "noon"], 2, "'--at <TIME>'"),
        (&["enqueue", "a", "--at", "2100-01-01T00:00:00Z", "--delay", "1s"], 2, "cannot be used"),
        (&["enqueue", "a", "--max-attempts", "0"], 2, "'--max-attempts <N>'"),
        (&["enqueue", "a", "--timeout", "0s"], 1, "timeout is less than 1 ms"),
        (&["enqueue", "--from", "a", "--unique", "b"], 2, "cannot be used with"),
        (&["enqueue", "a", "--from", "gone.ndjson"], 1, "--from: cannot read gone.ndjson"),
        (&["retry"], 2, "<IDS>..."),
        (&["retry", ID, "--handler", "a"], 2, "cannot be used with"),
        (&["retry", "--handler", "a"], 2, "--dead"),
        (&["cancel"], 2, "<IDS>..."),
        (&["prune"], 2, "--older-than <AGE>"),
        (&["prune", "--older-than", "1d", "--status", "due"], 2, "succeeded, cancelled, dead"),
    ] {
        let (stdout, stderr, status) = run(temp, args);
        assert_eq!((&*stdout, status), ("", Some(code)), "{args:?}: {stderr}");
        assert!(stderr.contains(says), "{args:?}: {stderr}");
    }
    assert!(!temp.join("typo.db").exists());
    for command in
        ["enqueue", "jobs", "dead", "retry", "cancel", "prune", "queues", "pause", "resume"]
    {
        assert!(run_ok(temp, &[command, "--help"]).contains("Examples:"), "{command}");
    }
    assert!(run_ok(temp, &["retry", "--help"]).contains("The exit status is 1 when a job"));
}

#[test]
fn enqueued_job_does_not_wait_for_a_poll() {
    enqueue_wakes_a_node(&["--db", "jobs.db"]);
}

#[test]
fn debounced_job_is_shown_with_its_debounce_key_and_the_job_that_replaced_it() {
    let temp = database();
    let temp = temp.path();
    let enqueue = ["enqueue", "reindex", "--debounce", "doc/1", "--debounce-for", "1h"];
    for id in [ID, OTHER] {
        run_ok(temp, &[&enqueue[..], &["--debounce-max", "2h", "--id", id]].concat());
    }
    let shown = run_ok(temp, &["jobs", ID]);
    let options = "\n  debounce     doc/1\n  debounce_for 1h\n  debounce_max 2h\n";
    assert!(shown.contains(&format!("{options}  replaced     by {OTHER}\n")), "{shown}");
    assert!(shown.contains(&format!("job {OTHER} of its debounce key")), "{shown}");
    for (flags, says) in [
        (["--debounce-max", "1s"], "use at least the quiet period"),
        (["--delay", "1s"], "cannot be combined with a delay"),
    ] {
        let (_, stderr, status) = run(temp, &[&enqueue[..], &flags].concat());
        assert!(status != Some(0) && stderr.contains(says), "{stderr}");
    }
}

#[test]
fn retrying_all_dead_jobs_skips_debounced_jobs_that_newer_ones_have_replaced() {
    let temp = database();
    let temp = temp.path();
    let enqueue = ["enqueue", "reindex", "--debounce", "doc/1", "--debounce-for", "1h"];
    run_ok(temp, &enqueue);
    let file = rusqlite::Connection::open(temp.join("meshwork.db")).expect("the database");
    let die = "UPDATE job_states SET state = 6, error = 'no', finished_ms = 1";
    assert_eq!(file.execute(die, []), Ok(1));
    run_ok(temp, &enqueue);
    let skipped = "debounced jobs that were skipped, because newer ones replaced them: 1\n";
    assert_eq!(run(temp, &["retry", "--dead"]), ("queued: 0\n".into(), skipped.into(), Some(0)));
}
