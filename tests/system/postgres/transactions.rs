//! Tests that a job and its effects commit together in one PostgreSQL transaction, exactly once or
//! not at all.

use std::assert_matches;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;

use meshwork::prelude::*;
use meshwork::stores::PostgresOptions;
use meshwork::{JobId, PgTransaction, StartError};
use meshwork_actors::runtime::fair::StartFair;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_actors::store::postgres::PostgresStore;
use meshwork_protocol::job::obstacle::Obstacle;
use meshwork_protocol::store::Identify;
use meshwork_test_support::postgres::Server;
use meshwork_test_support::wait::eventually;
use serde::{Deserialize, Serialize};
use tokio::sync::{Semaphore, mpsc};
use tokio_postgres::{Client, NoTls};

static SERVER: LazyLock<Server> = LazyLock::new(|| Server::start(false));

/// Creates a database with the application table `counts`.
fn database() -> String {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    let name = format!("t{}", NEXT.fetch_add(1, Ordering::Relaxed));
    SERVER.create(&name, None);
    SERVER.ask(&name, "CREATE TABLE counts (name text PRIMARY KEY, count integer NOT NULL)");
    name
}

fn count(database: &str, name: &str) -> String {
    SERVER.ask(database, &format!("SELECT count FROM counts WHERE name = '{name}'"))
}

async fn client(database: &str) -> Client {
    let (client, connection) = tokio_postgres::connect(&SERVER.url(database), NoTls).await.unwrap();
    actix_rt::spawn(connection);
    client
}

const LIMIT_KEYS: &str = "SELECT limit_key FROM meshwork.job WHERE limit_key IS NOT NULL";
const ADD: &str = "
    INSERT INTO counts VALUES ($1, 1) ON CONFLICT (name) DO UPDATE SET count = counts.count + 1";

/// A job that increments the counter `name`, and then fails in its first `failures` attempts.
#[derive(Clone, Serialize, Deserialize)]
struct Add {
    name: String,
    failures: u32,
}

impl Job for Add {
    const NAME: &'static str = "add";
    type Output = u32;
}

async fn add(job: Add, tx: PgTransaction, cx: JobContext) -> Result<u32, JobError> {
    tx.execute(ADD, &[&job.name]).await?;
    if cx.attempt() <= job.failures {
        return Err(JobError::retry("not yet"));
    }
    Ok(cx.attempt())
}

fn one(name: &str, failures: u32) -> Enqueue<Add> {
    let soon = Duration::from_millis(1);
    Enqueue::new(&Add { name: name.into(), failures }).backoff(soon, soon)
}

/// Returns a node that polls only hourly, so it finds jobs only when notified.
fn node(database: &str) -> meshwork::MeshBuilder {
    let store = Store::postgres(&SERVER.url(database)).unwrap();
    Mesh::builder("a").bind("127.0.0.1:0").store(store).poll_interval(Duration::from_secs(3_600))
}

#[test_macros::actix]
async fn handler_writes_commit_once_despite_failed_attempts() {
    let database = database();
    let mesh = node(&database).job(add).start().await.unwrap();
    for (name, failures) in [("at once", 0), ("after two failures", 2)] {
        let ticket = mesh.enqueue(one(name, failures)).await.unwrap();
        assert_eq!(mesh.outcome(&ticket).await, Ok(Outcome::Succeeded(failures + 1)));
        assert_eq!(count(&database, name), "1");
        let of = format!("SELECT state, result FROM meshwork.job WHERE id = '{}'", ticket.id());
        assert_eq!(SERVER.ask(&database, &of), format!("succeeded|{}", failures + 1));
    }
    let never = mesh.enqueue(one("never", 9).max_attempts(2)).await.unwrap();
    assert_matches!(mesh.outcome(&never).await, Ok(Outcome::Failed { .. }));
    assert_eq!(count(&database, "never"), "");
    mesh.shutdown(Duration::from_secs(5)).await;
}

/// A job that writes a row, notifies the test, and waits to be released.
#[derive(Serialize, Deserialize)]
struct Slow;

impl Job for Slow {
    const NAME: &'static str = "slow";
    type Output = u32;
}

struct SlowControl {
    written: mpsc::UnboundedSender<u32>,
    go_on: Semaphore,
    runs: AtomicU32,
}

async fn slow(
    _: Slow,
    tx: PgTransaction,
    control: Data<Arc<SlowControl>>,
) -> Result<u32, JobError> {
    let run = control.runs.fetch_add(1, Ordering::Relaxed) + 1;
    tx.execute(ADD, &[&"slow"]).await?;
    let _ = control.written.send(run);
    control.go_on.acquire().await.unwrap().forget();
    Ok(run)
}

/// A job that uses no transaction.
#[derive(Serialize, Deserialize)]
struct Plain;

impl Job for Plain {
    const NAME: &'static str = "plain";
    type Output = ();
}

async fn plain(_: Plain) -> Result<(), JobError> {
    Ok(())
}

#[test_macros::actix]
async fn superseded_attempt_commits_nothing_and_does_not_block_its_successor() {
    let database = database();
    let (written, mut runs) = mpsc::unbounded_channel();
    let control =
        Arc::new(SlowControl { written, go_on: Semaphore::new(0), runs: AtomicU32::new(0) });
    let mesh = node(&database).job(slow).data(control.clone()).slots(2).start().await.unwrap();
    let ticket = mesh.enqueue(Enqueue::new(&Slow)).await.unwrap();
    assert_eq!(runs.recv().await, Some(1));
    // Requeue the job as a reaper does after a lease expires. The first attempt still locks its
    // counter's row.
    let requeue = "
        UPDATE meshwork.job_states SET state = 1, owner = NULL, started = NULL, token = token + 1;
        SELECT pg_notify('meshwork', 'sql 0 0')";
    SERVER.ask(&database, requeue);
    assert_eq!(runs.recv().await, Some(2), "it writes, though the first has not ended");
    control.go_on.add_permits(2);
    assert_eq!(mesh.outcome(&ticket).await, Ok(Outcome::Succeeded(2)));
    assert_eq!(count(&database, "slow"), "1");
    mesh.shutdown(Duration::from_secs(5)).await;
}

#[test_macros::actix]
async fn exhausted_handler_pool_blocks_neither_lease_renewals_nor_other_jobs() {
    let database = database();
    let (written, mut runs) = mpsc::unbounded_channel();
    let control =
        Arc::new(SlowControl { written, go_on: Semaphore::new(0), runs: AtomicU32::new(0) });
    let builder =
        node(&database).connections(1).job(slow).job(plain).data(control.clone()).slots(3);
    let mesh = builder.lease_term(Duration::from_secs(3)).start().await.unwrap();
    let first = mesh.enqueue(Enqueue::new(&Slow)).await.unwrap();
    assert_eq!(runs.recv().await, Some(1));
    // This job waits for a connection for longer than its timeout. It must still succeed, because
    // the timeout starts only when its transaction begins.
    let second = Enqueue::new(&Slow).timeout(Duration::from_secs(1)).max_attempts(1);
    let second = mesh.enqueue(second).await.unwrap();
    // Wait for two lease terms, of three renewals each.
    let renewals = || SERVER.ask(&database, "SELECT renewals FROM meshwork.nodes WHERE id = 'a'");
    let until = renewals().parse::<u64>().unwrap() + 6;
    while renewals().parse::<u64>().unwrap() < until {
        let ticket = mesh.enqueue(Enqueue::new(&Plain)).await.unwrap();
        assert_eq!(mesh.outcome(&ticket).await, Ok(Outcome::Succeeded(())));
    }
    control.go_on.add_permits(2);
    for (ticket, run) in [first, second].iter().zip(1..) {
        assert_eq!(mesh.outcome(ticket).await, Ok(Outcome::Succeeded(run)), "it was begun once");
    }
    mesh.shutdown(Duration::from_secs(5)).await;
}

#[test_macros::actix]
async fn dropping_a_handler_cancels_its_blocked_statement() {
    let database = database();
    let mesh = node(&database).job(add).cancel_grace(Duration::ZERO).start().await.unwrap();
    let (holder, watcher) = (client(&database).await, client(&database).await);
    holder.batch_execute("BEGIN; LOCK TABLE counts").await.unwrap();
    let waiting = async |count: i64| {
        let waits = "
            SELECT count(*) FROM pg_stat_activity
            WHERE datname = current_database() AND wait_event_type = 'Lock'";
        let mut looks = 0;
        while watcher.query_one(waits, &[]).await.unwrap().get::<_, i64>(0) != count {
            looks += 1;
            assert!(looks < 100_000, "there are never {count}");
        }
    };
    let ticket = mesh.enqueue(one("locked", 0)).await.unwrap();
    waiting(1).await;
    assert_eq!(mesh.cancel(&ticket).await, Ok(true));
    assert_eq!(mesh.outcome(&ticket).await, Ok(Outcome::Cancelled));
    waiting(0).await;
    holder.batch_execute("COMMIT").await.unwrap();
    assert_eq!(count(&database, "locked"), "");
    mesh.shutdown(Duration::from_secs(5)).await;
}

#[test_macros::actix]
async fn losing_the_last_connection_costs_a_started_job_no_attempt() {
    let test = async |job: Enqueue<Add>| {
        let database = database();
        let disconnect = async |_: Plain, tx: PgTransaction| {
            Ok::<_, JobError>(
                tx.batch_execute("SELECT pg_terminate_backend(pg_backend_pid())").await?,
            )
        };
        let mesh = node(&database).job(add).job(disconnect).start().await.unwrap();
        let allow = |any| format!("ALTER DATABASE {database} ALLOW_CONNECTIONS {any}");
        SERVER.ask("postgres", &allow(false));
        mesh.call(Enqueue::new(&Plain).max_attempts(1)).await.unwrap_err();
        let ticket = mesh.enqueue(job).await.unwrap();
        eventually("the node reports that it takes no such jobs", async || {
            let nodes = mesh.nodes().await.unwrap();
            nodes.iter().flat_map(|it| &it.exclusions).any(|it| it.1 == Obstacle::NoConnection)
        })
        .await;
        SERVER.ask("postgres", &allow(true));
        assert_eq!(mesh.outcome(&ticket).await, Ok(Outcome::Succeeded(1)));
        assert_eq!(count(&database, "late"), "1");
        mesh.shutdown(Duration::from_secs(5)).await;
    };
    tokio::join!(test(one("late", 0).max_attempts(1)), test(one("late", 0).at_most_once()));
}

#[test_macros::actix]
async fn store_backs_off_between_reconnections_to_a_read_only_server() {
    let database = database();
    let mut options = PostgresOptions::new(&SERVER.url(&database)).unwrap();
    options.busy_wait = Duration::from_secs(1);
    let store = PostgresStore::open(options).await.unwrap().start_fair().into_addr();
    let store = StoreHandle::of(&store);
    let identify = || store.call(Identify { mesh: "m".into() });
    let only_read = |only| {
        let set = format!("ALTER DATABASE {database} SET default_transaction_read_only = {only}");
        SERVER.ask("postgres", &set);
    };
    let connections = || {
        let of = format!("SELECT sessions FROM pg_stat_database WHERE datname = '{database}'");
        SERVER.ask("postgres", &of).parse::<u32>().unwrap()
    };
    only_read(true);
    let before = connections();
    let error = identify().await.unwrap_err().to_string();
    assert!(error.contains("cannot execute UPDATE in a read-only transaction"), "{error}");
    // The backoff starts at 25 ms or more and doubles, so five retries fit in a second. The
    // server's statistics lag, so the count may also include two earlier connections.
    let made = connections() - before;
    assert!(made <= 8, "{made} connections");
    only_read(false);
    // Retry, because the remaining backoff can use up most of a request's one-second timeout.
    eventually("the store writes again", async || identify().await.is_ok()).await;
}

#[test_macros::actix]
async fn request_timeout_reports_the_last_store_error() {
    let database = database();
    let mut options = PostgresOptions::new(&SERVER.url(&database)).unwrap();
    let busy_wait = Duration::from_secs(3);
    options.busy_wait = busy_wait;
    let store = PostgresStore::open(options).await.unwrap().start_fair().into_addr();
    let store = StoreHandle::of(&store);
    let set = format!("ALTER DATABASE {database} SET default_transaction_read_only = true");
    SERVER.ask("postgres", &set);
    let of = format!("SELECT sessions FROM pg_stat_database WHERE datname = '{database}'");
    let connections = || SERVER.ask("postgres", &of).parse::<u32>().unwrap();
    let before = connections();
    let stall = async {
        // The server's statistics lag, so the first two new entries may be earlier connections.
        eventually("an attempt has failed", async || connections() >= before + 3).await;
        // Block the thread past the deadline. The store runs on the same thread, so it stalls in a
        // backoff or in an attempt.
        std::thread::sleep(busy_wait);
    };
    let (identified, ()) = tokio::join!(store.call(Identify { mesh: "m".into() }), stall);
    let error = identified.unwrap_err().to_string();
    assert!(error.contains("in a read-only transaction"), "{error}");
}

/// A job whose context outlives its handler.
#[derive(Serialize, Deserialize)]
struct Share;

impl Job for Share {
    const NAME: &'static str = "share";
    type Output = u32;
}

async fn share(
    _: Share,
    tx: PgTransaction,
    kept: Data<Mutex<Vec<JobContext>>>,
    cx: JobContext,
) -> Result<u32, JobError> {
    tx.execute(ADD, &[&"shared"]).await?;
    let other = cx.clone();
    if cx.attempt() == 1 {
        kept.lock().unwrap().push(other);
        return Err(JobError::retry("not yet"));
    }
    // The aborted task drops its context at its next poll, after the handler has returned.
    actix_rt::spawn(async move { other.cancelled().await }).abort();
    Ok(cx.attempt())
}

#[test_macros::actix]
async fn context_outliving_its_handler_does_not_affect_the_outcome() {
    let database = database();
    let kept = Mutex::new(Vec::<JobContext>::new());
    let mesh = node(&database).job(share).data(kept).start().await.unwrap();
    let soon = Duration::from_millis(1);
    let ticket = mesh.enqueue(Enqueue::new(&Share).backoff(soon, soon)).await.unwrap();
    assert_eq!(mesh.outcome(&ticket).await, Ok(Outcome::Succeeded(2)));
    assert_eq!(count(&database, "shared"), "1");
    mesh.shutdown(Duration::from_secs(5)).await;
}

#[test_macros::actix]
async fn job_exists_only_if_its_enqueueing_transaction_commits() {
    let database = database();
    let mesh = node(&database).job(add).start().await.unwrap();
    let mut client = client(&database).await;
    let undone = client.transaction().await.unwrap();
    let never = mesh.enqueue_in(&undone, one("undone", 0)).await.unwrap();
    undone.rollback().await.unwrap();

    let tx = client.transaction().await.unwrap();
    tx.execute(ADD, &[&"order"]).await.unwrap();
    let ticket = mesh
        .enqueue_in(&tx, one("order", 0).key("k").priority(3).limit("partner/a"))
        .await
        .unwrap();
    assert_eq!(mesh.lookup(vec![ticket.id()]).await.unwrap(), [], "nobody sees it yet");
    let unique = || one("unique", 0).unique("k").run_after(Duration::from_secs(3_600));
    let first = mesh.enqueue_in(&tx, unique()).await.unwrap();
    let second = mesh.enqueue_in(&tx, unique()).await.unwrap();
    assert_eq!((second.id(), second.is_duplicate()), (first.id(), true));
    assert!(!first.is_duplicate() && !ticket.is_duplicate());
    tx.commit().await.unwrap();
    assert_eq!(mesh.outcome(&ticket).await, Ok(Outcome::Succeeded(1)));
    assert_eq!(count(&database, "order"), "2");
    assert_eq!(SERVER.ask(&database, LIMIT_KEYS), "partner/a");
    assert_eq!(mesh.lookup(vec![never.id()]).await.unwrap(), []);
    mesh.shutdown(Duration::from_secs(5)).await;
}

/// A job that increments a counter, enqueues an [`Add`] job, and fails its first attempt.
#[derive(Serialize, Deserialize)]
struct Chain;

impl Job for Chain {
    const NAME: &'static str = "chain";
    type Output = JobId;
}

async fn chain(_: Chain, tx: PgTransaction, cx: JobContext) -> Result<JobId, JobError> {
    tx.execute(ADD, &[&"first"]).await?;
    let next = cx.enqueue(one("second", 0).limit("partner/b")).await?;
    if cx.attempt() == 1 { Err(JobError::retry("not yet")) } else { Ok(next.id()) }
}

#[test_macros::actix]
async fn jobs_enqueued_by_a_handler_commit_with_its_transaction() {
    let database = database();
    let mesh = node(&database).job(add).job(chain).start().await.unwrap();
    let soon = Duration::from_millis(1);
    let ticket = mesh.enqueue(Enqueue::new(&Chain).backoff(soon, soon)).await.unwrap();
    let Ok(Outcome::Succeeded(next)) = mesh.outcome(&ticket).await else { panic!("it succeeds") };
    let next = Ticket::<Add>::of(next);
    assert_eq!(mesh.outcome(&next).await, Ok(Outcome::Succeeded(1)));
    assert_eq!((count(&database, "first"), count(&database, "second")), ("1".into(), "1".into()));
    assert_eq!(mesh.counts().await.unwrap().total(), 2, "that of the first attempt never was");
    assert_eq!(SERVER.ask(&database, LIMIT_KEYS), "partner/b");
    mesh.shutdown(Duration::from_secs(5)).await;
}

#[test_macros::actix]
async fn jobs_can_be_enqueued_with_plain_sql() {
    let database = database();
    let mesh = node(&database).job(add).start().await.unwrap();
    let enqueue = "SELECT meshwork.enqueue('add', '{\"name\": \"sql\", \"failures\": 0}')";
    let id = SERVER.ask(&database, enqueue);
    let id: JobId = serde_json::from_value(id.into()).unwrap();
    assert_eq!(mesh.outcome(&Ticket::<Add>::of(id)).await, Ok(Outcome::Succeeded(1)));
    assert_eq!(count(&database, "sql"), "1");
    // A job whose start time is in the past is due immediately.
    for late in ["run_at => '1950-01-01'", "delay => interval '-1 hour'"] {
        let late = enqueue.replace("')", &format!("', {late}, priority => 3, serial_key => 'k')"));
        let id: JobId = serde_json::from_value(SERVER.ask(&database, &late).into()).unwrap();
        assert_eq!(mesh.outcome(&Ticket::<Add>::of(id)).await, Ok(Outcome::Succeeded(1)));
    }
    let after = format!("', after => ARRAY['{id}']::uuid[])");
    let id: JobId =
        serde_json::from_value(SERVER.ask(&database, &enqueue.replace("')", &after)).into())
            .unwrap();
    assert_eq!(mesh.outcome(&Ticket::<Add>::of(id)).await, Ok(Outcome::Succeeded(1)));
    let role = "
        CREATE ROLE clerk LOGIN; GRANT USAGE ON SCHEMA meshwork TO clerk; SET ROLE clerk;
        SELECT count(meshwork.enqueue('add', '1', delay => interval '1 day'))";
    assert_eq!(SERVER.ask(&database, role), "1", "who may use the schema may enqueue, and no more");
    for (arguments, says) in [
        ("'add', '{'", "invalid input syntax for type json"),
        ("'two words', '1'", "'two words' is not a valid name; use 1 to 64 bytes"),
        ("'add', '1', max_attempts => 0", "max_attempts must be between 1 and"),
        ("'a\u{a0}b', '1'", "is not a valid name"),
        ("'add', '1', run_at => now(), delay => '1 s'", "give either run_at or delay"),
        ("'add', '1', timeout_ms => -1", "timeout_ms must be at least 1"),
        ("'add', '1', key => repeat('k', 257)", "each key at most 256 bytes"),
    ] {
        let refused = SERVER.sql(&database, &format!("SELECT meshwork.enqueue({arguments})"));
        let error = String::from_utf8(refused.stderr).unwrap();
        assert!(error.contains(says), "{arguments}: {error}");
    }
    mesh.shutdown(Duration::from_secs(5)).await;
}

#[test_macros::actix]
async fn node_with_a_transactional_handler_fails_to_start_without_postgres() {
    let started =
        Mesh::builder("a").store(Store::memory()).bind("127.0.0.1:0").job(add).start().await;
    let error = started.err().map(|error| error.to_string()).unwrap();
    assert_eq!(
        error,
        "handler `add` takes a PgTransaction, which needs PostgreSQL: call \
         .store(Store::postgres(..)?) on the builder"
    );
    assert_matches!(StartError::NoTransactions("add".into()).to_string(), text if text == error);
}

#[test_macros::actix]
async fn startup_rejects_a_blocking_handler_that_takes_a_transaction() {
    let blocks = |_: Add, _: PgTransaction| -> Result<u32, JobError> { Ok(0) };
    let started = Mesh::builder("a").store(Store::memory()).job_blocking(blocks).start().await;
    assert_matches!(started, Err(StartError::BlockingTransaction(name)) if name == "add");
}
