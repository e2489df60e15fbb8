//! Tests one SQLite file that several processes share.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Lines, Read, Write};
use std::path::Path;
use std::process::{ChildStdin, ChildStdout, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use actix::prelude::*;
use futures_util::future::join_all;
use meshwork_actors::runtime::fair::StartFair;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_actors::store::sqlite::{SqliteOptions, SqliteStore};
use meshwork_protocol::id::{JobId, Owner};
use meshwork_protocol::job::JobState;
use meshwork_protocol::store::*;
use meshwork_test_support::process::Process;
use meshwork_test_support::{folder_in_memory, role};
use rusqlite::Connection;

use meshwork_test_support::stores::*;

/// The number of concurrent callers in each process that inserts at full speed.
const CALLERS: usize = 32;

/// A child process that reads commands from stdin, and replies in lines that start with `> `.
struct StoreUser {
    child: Process,
    stdin: Option<ChildStdin>,
    lines: Lines<BufReader<ChildStdout>>,
}

impl StoreUser {
    fn start(task: &str, file: &Path, name: &str) -> Self {
        let mut child = Process::spawn(
            role::command("store", &[task, file.to_str().unwrap(), name])
                .stdin(Stdio::piped())
                .stdout(Stdio::piped()),
        );
        let stdin = child.stdin.take();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        Self { child, stdin, lines }
    }

    /// Signals the process to start. Call this once all processes are ready.
    fn go(&mut self) {
        self.stdin.as_mut().unwrap().write_all(b"go\n").unwrap();
    }

    /// Closes the process's stdin, which signals it to exit.
    fn end(&mut self) {
        self.stdin = None;
    }

    /// Returns the next reply, or `None` if the process has exited.
    fn next(&mut self) -> Option<String> {
        self.lines.find_map(|line| Some(line.ok()?.split_once("> ")?.1.to_owned()))
    }

    fn expect(&mut self, line: &str) {
        assert_eq!(self.next().as_deref(), Some(line));
    }

    fn expect_success(mut self) {
        self.stdin = None;
        assert!(self.child.wait().unwrap().success());
    }
}

fn say(line: impl std::fmt::Display) {
    println!("> {line}");
    io::stdout().flush().unwrap();
}

fn wait_for_go() {
    say("ready");
    let mut line = String::new();
    io::stdin().read_line(&mut line).unwrap();
}

/// The main function of a [`StoreUser`].
fn child(arguments: &[&str]) {
    let [task, path, name] = *arguments else { panic!("{arguments:?}") };
    let path = Path::new(path);
    System::new().block_on(async {
        match task {
            "open" => open_and_register(path, name).await,
            "claim" => claim_all(path, name).await,
            "saturate" => saturate(path, name).await,
            "work" => work_until_killed(path, name).await,
            task => panic!("unknown task {task}"),
        }
    });
}

fn integrity(path: &Path) -> String {
    let connection = Connection::open(path).unwrap();
    connection.query_row("PRAGMA integrity_check", [], |row| row.get(0)).unwrap()
}

#[test]
fn ten_racing_processes_create_one_database() {
    role::play("store", child);
    let folder = folder_in_memory();
    for round in 0..3 {
        let path = folder.path().join(format!("{round}.db"));
        if round > 0 {
            fs::write(&path, b"").unwrap();
        }
        let mut processes: Vec<_> =
            (0..10).map(|n| StoreUser::start("open", &path, &format!("n{n}"))).collect();
        processes.iter_mut().for_each(|process| process.expect("ready"));
        processes.iter_mut().for_each(StoreUser::go);
        processes.iter_mut().for_each(|process| process.expect("generation 1"));
        processes.into_iter().for_each(StoreUser::expect_success);
        assert_eq!(integrity(&path), "ok");
        let nodes: i64 = Connection::open(&path)
            .unwrap()
            .query_row("SELECT count(*) FROM nodes WHERE reaped = 0", [], |row| row.get(0))
            .unwrap();
        assert_eq!(nodes, 10);
    }
}

async fn open_and_register(path: &Path, name: &str) {
    wait_for_go();
    let store =
        SqliteStore::open(path, &SqliteOptions::default()).unwrap().start_fair().into_addr();
    let at_least = meshwork_protocol::id::Generation(1);
    let register = Register {
        node: node(name),
        at_least,
        gossip: None,
        over: None,
        ended: true,
        process: None,
        slots: 2,
        handlers: handlers(),
        term: None,
    };
    let registered = ask(&StoreHandle::of(&store), register).await.unwrap();
    say(format_args!("generation {}", registered.generation));
}

#[test]
fn racing_processes_claim_each_job_once() {
    role::play("store", child);
    const JOBS: u64 = 2_000;
    let folder = folder_in_memory();
    let path = folder.path().join("jobs.db");
    System::new().block_on(async {
        let (store, arbiter) = start_sqlite(&path, &SqliteOptions::default());
        let jobs = (0..JOBS).map(|n| unclaimed(spec(n), ["p0", "p1", "x"][n as usize % 3]));
        insert(&store, &owner("seeder", 1), jobs.collect()).await;
        store.close().await;
        arbiter.stop();
    });

    let mut processes: Vec<_> =
        (0..4).map(|n| StoreUser::start("claim", &path, &format!("p{n}"))).collect();
    processes.iter_mut().for_each(|process| process.expect("ready"));
    processes.iter_mut().for_each(StoreUser::go);
    let mut claims = BTreeMap::<JobId, Vec<usize>>::new();
    for (n, process) in processes.iter_mut().enumerate() {
        while let Some(line) = process.next().filter(|line| line != "done") {
            claims.entry(line.parse().unwrap()).or_default().push(n);
        }
    }
    processes.into_iter().for_each(StoreUser::expect_success);
    let twice: Vec<_> = claims.iter().filter(|(_, by)| by.len() > 1).collect();
    assert!(twice.is_empty(), "claimed more than once: {twice:?}");
    assert_eq!(claims.len() as u64, JOBS);
    let tokens: i64 = Connection::open(&path)
        .unwrap()
        .query_row("SELECT count(*) FROM job WHERE token = 1 AND state = 'claimed'", [], |row| {
            row.get(0)
        })
        .unwrap();
    assert_eq!(tokens as u64, JOBS);
}

async fn claim_all(path: &Path, name: &str) {
    let (store, arbiter) = start_sqlite(path, &SqliteOptions::default());
    let [me] = register(&store, [name]).await;
    wait_for_go();
    loop {
        let claimed = claim_due(&store, &me, 7).await;
        if claimed.is_empty() {
            break;
        }
        claimed.iter().for_each(|job| say(job.spec.id));
    }
    say("done");
    arbiter.stop();
}

#[test]
fn five_saturated_processes_all_get_the_write_lock() {
    role::play("store", child);
    share_a_file(5, 15_000, 0.35);
}

#[test]
fn two_saturated_processes_share_the_write_lock_evenly() {
    role::play("store", child);
    // Each process must insert at least 35% of the jobs.
    share_a_file(2, 30_000, 0.7);
}

/// Runs `count` processes that insert at full speed until each has inserted `jobs` jobs. Asserts
/// that each process made at least the fraction `share` of the average number of inserts, and that
/// none was starved for long.
fn share_a_file(count: usize, jobs: u64, share: f64) {
    let folder = folder_in_memory();
    let path = folder.path().join("jobs.db");
    let mut processes: Vec<_> =
        (0..count).map(|n| StoreUser::start("saturate", &path, &format!("p{n}"))).collect();
    processes.iter_mut().for_each(|process| process.expect("ready"));
    processes.iter_mut().for_each(StoreUser::go);

    // Each child process reports after every 100 inserts.
    let done: Vec<_> = (0..count).map(|_| AtomicU64::new(0)).collect();
    let enough = AtomicBool::new(false);
    let reports = thread::scope(|scope| {
        let (done, enough) = (&done, &enough);
        let readers: Vec<_> = processes
            .iter_mut()
            .enumerate()
            .map(|(n, process)| {
                scope.spawn(move || {
                    while let Some(line) = process.next() {
                        if line != "hundred" {
                            return Some(line);
                        }
                        done[n].fetch_add(100, Ordering::Relaxed);
                        if done.iter().all(|done| done.load(Ordering::Relaxed) >= jobs) {
                            enough.store(true, Ordering::Relaxed);
                        }
                        if enough.load(Ordering::Relaxed) {
                            process.end();
                        }
                    }
                    // This process failed, so the others must not wait for it.
                    enough.store(true, Ordering::Relaxed);
                    None
                })
            })
            .collect();
        readers.into_iter().map(|reader| reader.join().unwrap()).collect::<Vec<_>>()
    });
    assert!(reports.iter().all(Option::is_some), "a process ended without a report");
    println!("{count} processes: {reports:#?}");

    let connection = Connection::open(&path).unwrap();
    let mut statement = connection.prepare("SELECT origin FROM jobs ORDER BY seq").unwrap();
    let order: Vec<String> =
        statement.query_map([], |row| row.get(0)).unwrap().map(Result::unwrap).collect();
    // Consider only the period in which all processes were inserting.
    let names: Vec<_> = (0..count).map(|n| format!("p{n}")).collect();
    let at = |name| order.iter().position(|origin| origin == name).unwrap();
    let end = |name| order.iter().rposition(|origin| origin == name).unwrap();
    let from = names.iter().map(at).max().unwrap();
    let to = names.iter().map(end).min().unwrap();
    let order = &order[from..=to];
    for name in &names {
        let own = order.iter().filter(|origin| *origin == name).count() as f64;
        let even = order.len() as f64 / count as f64;
        assert!(own >= share * even, "{name} inserted {own} of {}", order.len());
        let longest = order.split(|origin| origin == name).map(<[_]>::len).max().unwrap();
        println!("{name}: {own} of {}, waited for at most {longest} jobs of others", order.len());
        assert!(longest < order.len() / 4, "{name} waited for {longest} of {}", order.len());
    }
}

async fn saturate(path: &Path, name: &str) {
    let (store, arbiter) = start_sqlite(path, &SqliteOptions::default());
    let [me] = register(&store, [name]).await;
    let salt = name.bytes().fold(0, |salt, byte| salt * 256 + u64::from(byte)) << 32;
    wait_for_go();
    let ended = Arc::new(AtomicBool::new(false));
    let end = ended.clone();
    thread::spawn(move || {
        let _ = io::stdin().read(&mut [0]);
        end.store(true, Ordering::Relaxed);
    });
    let inserted = AtomicU64::new(0);
    let longest_us = AtomicU64::new(0);
    let begun = Instant::now();
    let caller = async || {
        while !ended.load(Ordering::Relaxed) {
            let n = inserted.fetch_add(1, Ordering::Relaxed);
            let mut job = unclaimed(spec(salt + n), name);
            Arc::get_mut(&mut job.spec).unwrap().origin = me.node.clone();
            let asked = Instant::now();
            insert(&store, &me, vec![job]).await;
            longest_us.fetch_max(asked.elapsed().as_micros() as u64, Ordering::Relaxed);
            if (n + 1).is_multiple_of(100) {
                say("hundred");
            }
        }
    };
    join_all((0..CALLERS).map(|_| caller())).await;
    let longest = Duration::from_micros(longest_us.into_inner());
    say(format_args!(
        "{name}: {} jobs in {:?}, the longest wait {longest:?}",
        inserted.into_inner(),
        begun.elapsed()
    ));
    arbiter.stop();
}

/// An acknowledged write is in the file, no matter how the process exits.
#[test]
fn acknowledged_writes_survive_kill() {
    role::play("store", child);
    let folder = folder_in_memory();
    let path = folder.path().join("jobs.db");
    let mut answered = BTreeMap::<JobId, JobState>::new();
    for round in 0..4 {
        let mut process = StoreUser::start("work", &path, &format!("{round}"));
        process.expect("ready");
        process.go();
        for _ in 0..(150 + 97 * round) {
            note(&mut answered, &process.next().unwrap());
        }
        process.child.kill().unwrap();
        // Lines printed before the kill are acknowledged writes too. The last line may be
        // truncated.
        while let Some(line) = process.next() {
            note(&mut answered, &line);
        }
        drop(process);

        assert_eq!(integrity(&path), "ok");
        System::new().block_on(async {
            let (store, arbiter) = start_sqlite(&path, &SqliteOptions::default());
            let jobs: Vec<_> = answered.keys().copied().collect();
            let rows = ask(&store, Lookup { jobs: jobs.clone() }).await.unwrap();
            let found: Vec<_> = rows.iter().map(|row| row.id).collect();
            assert_eq!(found, jobs, "every answered insert is there");
            for row in rows {
                let said = answered[&row.id];
                assert!(
                    progress(row.state) >= progress(said),
                    "{}: {said} was answered, {} is stored",
                    row.id,
                    row.state
                );
            }
            store.close().await;
            arbiter.stop();
        });
    }
}

fn note(answered: &mut BTreeMap<JobId, JobState>, line: &str) {
    let Some((state, id)) = line.split_once(' ') else { return };
    let state = JobState::ALL.into_iter().find(|s| s.name() == state);
    if let (Some(state), Ok(id)) = (state, id.parse()) {
        answered.insert(id, state);
    }
}

/// Returns the position of `state` in the lifecycle of a job that never fails.
fn progress(state: JobState) -> usize {
    let order = [JobState::Queued, JobState::Claimed, JobState::Running, JobState::Succeeded];
    order.iter().position(|s| *s == state).expect("no other state occurs")
}

async fn work_until_killed(path: &Path, name: &str) {
    let (store, _arbiter) = start_sqlite(path, &SqliteOptions::default());
    let [me] = register(&store, [name]).await;
    wait_for_go();
    let salt = (name.parse::<u64>().unwrap() + 1) << 32;
    join_all((0..8).map(|k| work(&store, &me, salt + (k << 24)))).await;
}

async fn work(store: &StoreHandle, me: &Owner, salt: u64) {
    for n in salt..u64::MAX {
        insert(store, me, vec![unclaimed(spec(n), me.node.as_str())]).await;
        say(format_args!("queued {}", id(n)));
        for job in claim_due(store, me, 1).await {
            say(format_args!("claimed {}", job.spec.id));
            start(store, me, vec![job.claim()]).await;
            say(format_args!("running {}", job.spec.id));
            let disposition = meshwork_protocol::job::Disposition::Succeeded("1".into());
            finish(store, vec![FinishedAttempt { claim: job.claim(), disposition }]).await;
            say(format_args!("succeeded {}", job.spec.id));
        }
    }
}

#[test]
fn dedicated_file_is_repaired_after_a_restore_from_an_sql_dump() {
    use meshwork_actors::store::sqlite::{OpenError, SqliteOptions, SqliteStore};
    use meshwork_test_support::released::store_file;

    let folder = tempfile::tempdir().unwrap();
    let looking = SqliteOptions { upgrade: false, ..SqliteOptions::default() };
    for version in [1, 6, 7, 9] {
        let path = folder.path().join(format!("{version}.db"));
        fs::write(&path, fs::read(store_file(&format!("sqlite-{version}.db"))).unwrap()).unwrap();
        let ask = |sql: &str| -> i64 {
            Connection::open(&path).unwrap().query_row(sql, [], |row| row.get(0)).unwrap()
        };
        let jobs = ask("SELECT count(*) FROM jobs");
        // Simulate a restore from `sqlite3 .dump`, which loses only these three settings.
        let dump =
            "PRAGMA application_id = 0; PRAGMA user_version = 0; PRAGMA journal_mode = DELETE";
        Connection::open(&path).unwrap().execute_batch(dump).unwrap();

        let before = fs::read(&path).unwrap();
        for open in [SqliteStore::open, SqliteStore::open_shared] {
            let error = open(&path, &looking).map(drop).unwrap_err();
            assert_eq!(error, OpenError::Incomplete { path: path.clone(), found: version });
        }
        assert!(fs::read(&path).unwrap() == before);
        drop(SqliteStore::open_shared(&path, &SqliteOptions::default()).unwrap());
        drop(SqliteStore::open(&path, &looking).unwrap());
        assert_eq!(ask("SELECT count(*) FROM job"), jobs);
    }
}

#[test]
fn migration_neither_checks_nor_rewrites_the_applications_views() {
    use meshwork_test_support::released::store_file;

    let folder = tempfile::tempdir().unwrap();
    for version in 7..=10 {
        let path = folder.path().join(format!("{version}.db"));
        fs::write(&path, fs::read(store_file(&format!("sqlite-{version}.db"))).unwrap()).unwrap();
        let open = || Connection::open(&path).unwrap();
        let views = r#"
            CREATE TABLE gone (x); CREATE VIEW app_stale AS SELECT x FROM gone; DROP TABLE gone;
            CREATE VIEW app_quoted AS SELECT "text" FROM job_states"#;
        open().execute_batch(views).unwrap();
        let definitions = || -> String {
            let sql = "SELECT group_concat(sql) FROM sqlite_schema WHERE name LIKE 'app%'";
            open().query_row(sql, [], |row| row.get(0)).unwrap()
        };
        let before = definitions();
        drop(SqliteStore::open(&path, &SqliteOptions::default()).unwrap());
        assert_eq!(definitions(), before, "version {version}");
    }
}

#[test]
fn file_with_conflicting_table_is_left_unchanged() {
    use meshwork_actors::store::sqlite::{SqliteOptions, SqliteStore};

    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("app.db");
    Connection::open(&path).unwrap().execute_batch("CREATE TABLE meshwork_jobs (x)").unwrap();
    let before = fs::read(&path).unwrap();
    let error = SqliteStore::open_shared(&path, &SqliteOptions::default()).map(drop).unwrap_err();
    assert!(error.to_string().contains("meshwork_jobs"), "{error}");
    assert!(fs::read(&path).unwrap() == before);
}
