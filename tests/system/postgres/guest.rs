//! Tests that meshwork harms neither the transactions nor the sessions of the application whose database it shares.

use std::sync::LazyLock;
use std::time::Duration;

use futures_util::future::{join, join_all};
use meshwork::limits::LimitTarget;
use meshwork::prelude::*;
use meshwork::{JobId, Limit, Schedule};
use meshwork_actors::store::postgres::{MIGRATIONS, PostgresOptions, Transactions, migrate};
use meshwork_protocol::id::FencingToken;
use meshwork_protocol::job::{Claim, JobSpec, Terms};
use meshwork_protocol::store::Inserted;
use meshwork_protocol::store::flows::signals::UNREAD_SIGNALS_MAX;
use meshwork_protocol::store::jobs::defaults::HandlerDefaults;
use meshwork_protocol::store::jobs::failures::EXPIRED_ERROR;
use meshwork_test_support::postgres::Server;
use meshwork_test_support::stores::{
    claim_due, handler, id, insert, register, register_for, set, spec, unclaimed,
};
use meshwork_test_support::wait::eventually;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio_postgres::{Client, NoTls};

use super::entry_points::{enqueue_receiver, uses};
use super::fixtures::{database, open};

static SERVER: LazyLock<Server> = LazyLock::new(|| {
    let server = Server::start(false);
    server.ask("postgres", "ALTER SYSTEM SET max_prepared_transactions = 16");
    server.stop(false);
    server.restart();
    server
});

#[derive(Serialize, Deserialize)]
struct Work(Value);

impl Job for Work {
    const NAME: &'static str = "work";
    type Output = ();
}

async fn node(database: &str) -> Mesh {
    let store = Store::postgres(&SERVER.url(database)).unwrap();
    let builder = Mesh::builder("a").bind("127.0.0.1:0").store(store);
    builder.job(async |_: Work| Ok::<_, JobError>(())).start().await.unwrap()
}

async fn migrated() -> String {
    let name = database(&SERVER);
    migrate(&PostgresOptions::new(&SERVER.url(&name)).unwrap()).await.unwrap();
    name
}

async fn client(database: &str) -> Client {
    let (client, connection) = tokio_postgres::connect(&SERVER.url(database), NoTls).await.unwrap();
    actix_rt::spawn(connection);
    client
}

async fn enqueue(client: &Client, jobs: &str) -> Result<Vec<String>, tokio_postgres::Error> {
    let rows = client.query("SELECT meshwork.enqueue_json($1::text)::text", &[&jobs]).await?;
    Ok(rows.iter().map(|row| row.get(0)).collect())
}

/// The statements that begin and end each kind of transaction. `#` is replaced with a unique name.
const KINDS: [(&str, &str); 8] = [
    ("BEGIN", "COMMIT"),
    ("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT", "COMMIT"),
    ("BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT", "COMMIT"),
    ("BEGIN", "PREPARE TRANSACTION '#'|COMMIT PREPARED '#'"),
    ("BEGIN ISOLATION LEVEL SERIALIZABLE", "prepare transaction '#'|COMMIT PREPARED '#'"),
    ("BEGIN; SET CONSTRAINTS ALL IMMEDIATE", "PREPARE TRANSACTION '#'|COMMIT PREPARED '#'"),
    ("BEGIN; SAVEPOINT a; SELECT meshwork.enqueue('undone', '0'); ROLLBACK TO a", "RELEASE a; END"),
    (
        "SET standard_conforming_strings = off; SET search_path = ''; SET DateStyle = 'German';
         SET IntervalStyle = sql_standard; SET TimeZone = 'Pacific/Apia'; SET enable_indexscan = off;
         SET enable_tidscan = off; SET transform_null_equals = on; SET bytea_output = escape; BEGIN",
        "COMMIT",
    ),
];

/// Returns a batch that uses every option. Its UTF-8 text includes bytes that, read on their own,
/// would be C1 control characters or U+00A0.
fn every_option(name: &str) -> String {
    let (first, key) = (JobId::new().to_string(), |kind| format!("{kind} à€😀 {name}"));
    let options = [
        json!({ "id": first, "key": key("key"), "tenant": "àß", "queue": "€", "priority": 3 }),
        json!({ "delay": "900µs", "expires_in": "1h", "max_attempts": 2, "timeout": "PT1M" }),
        json!({ "at": "2020-01-01T00:00:00+02:00", "expires_at": "2999-01-01T00:00:00Z" }),
        json!({ "backoff": "1s", "backoff_max": "2s", "at_most_once": true, "pinned": true }),
        json!({ "unique": key("b") }),
        json!({ "unique": key("a"), "serial": "shared" }),
        json!({ "serial": "shared", "limit": "ß€" }),
        json!({ "limit": "ß€" }),
        json!({ "after": [first, { "end_of": first }] }),
        json!({ "debounce": "ß€", "debounce_for": "1ms", "debounce_max": "1s" }),
        json!({ "traceparent": "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01" }),
    ];
    let job = |mut job: Value| {
        (job["handler"], job["arguments"]) = ("work".into(), "é😀\\u".into());
        job
    };
    // Some JSON libraries escape all non-ASCII characters.
    let jobs = Value::from_iter(options.map(job)).to_string();
    jobs.replace('é', r"\u00e9").replace('€', r"\u20AC").replace('😀', r"\ud83d\ude00")
}

#[test_macros::actix]
async fn every_option_works_in_every_kind_of_transaction() {
    for encoding in ["UTF8", "SQL_ASCII"] {
        let name = format!("kinds_{}", encoding.to_lowercase());
        let create =
            format!("CREATE DATABASE {name} TEMPLATE template0 ENCODING {encoding} LOCALE 'C'");
        SERVER.ask("postgres", &create);
        let mesh = node(&name).await;
        mesh.set_limit(LimitTarget::key("*"), Limit::new().concurrency(2)).await.unwrap();
        for (kind, (begin, end)) in KINDS.into_iter().enumerate() {
            // Open new sessions, because a session parses a function once, with the settings in
            // effect at its first call.
            let clients = join_all([(); 3].map(|()| client(&name))).await;
            for round in 0..2 {
                let gid = |nth| format!("{name} {kind} {round} {nth}");
                // All transactions write before any of them commits.
                let written = clients.iter().enumerate().map(async |(nth, client)| {
                    client.batch_execute(begin).await?;
                    enqueue(client, &every_option(&gid(nth))).await
                });
                for written in join_all(written).await {
                    written.unwrap_or_else(|e| panic!("{encoding}, {begin}: {e:?}"));
                }
                for (nth, client) in clients.iter().enumerate() {
                    // Backdate the last announcement, so that this commit has to send a new one.
                    client
                        .batch_execute("SELECT setval('meshwork.announced_ms', 1)")
                        .await
                        .unwrap();
                    for statement in end.replace('#', &gid(nth)).split('|') {
                        let ended = client.batch_execute(statement).await;
                        ended.unwrap_or_else(|e| panic!("{encoding}, {begin}, {statement}: {e:?}"));
                    }
                }
            }
        }
        let states = "SELECT state, count(*) FROM meshwork.job GROUP BY 1";
        let expected = format!("succeeded|{}", KINDS.len() * 2 * 3 * 11);
        eventually("all jobs have run", async || SERVER.ask(&name, states) == expected).await;
        let keys = "SELECT count(*) FROM meshwork.job_states WHERE unique_key LIKE 'a à€😀 kinds%'";
        let keys: i64 = client(&name).await.query_one(keys, &[]).await.unwrap().get(0);
        assert_eq!(keys, KINDS.len() as i64 * 2 * 3, "{encoding}");
        assert!(mesh.shutdown(Duration::from_secs(30)).await.finished);
    }
}

#[test_macros::actix]
async fn every_entry_point_works_in_every_kind_of_transaction() {
    for encoding in ["UTF8", "SQL_ASCII"] {
        let name = format!("uses_{}", encoding.to_lowercase());
        let create =
            format!("CREATE DATABASE {name} TEMPLATE template0 ENCODING {encoding} LOCALE 'C'");
        SERVER.ask("postgres", &create);
        migrate(&PostgresOptions::new(&SERVER.url(&name)).unwrap()).await.unwrap();
        SERVER.ask(&name, &enqueue_receiver());
        let mut signals = 0;
        for (kind, (begin, end)) in KINDS.into_iter().enumerate() {
            let clients = join_all([(); 3].map(|()| client(&name))).await;
            let gid = |nth| format!("{name} {kind} {nth}");
            let run = async |client: &Client, sql: &str| {
                let ran = client.batch_execute(sql).await;
                ran.unwrap_or_else(|e| panic!("{encoding}, {begin}, {sql}: {e:?}"));
            };
            for (nth, client) in clients.iter().enumerate() {
                run(client, begin).await;
                // Separate the reader from the writers: serializable transactions that both read
                // and add jobs have real conflicts.
                let mut uses = uses(MIGRATIONS.len(), &gid(nth));
                uses.retain(|sql| sql.contains("FROM") == (nth == 0));
                for sql in uses {
                    run(client, &sql).await;
                    signals += usize::from(sql.contains("signal"));
                }
            }
            for (nth, client) in clients.iter().enumerate() {
                run(client, "SELECT setval('meshwork.announced_ms', 1)").await;
                for statement in end.replace('#', &gid(nth)).split('|') {
                    run(client, statement).await;
                }
            }
        }
        let (mesh, ready) = (node(&name).await, "SELECT count(ready_ms) FROM meshwork.mail");
        eventually("all signals arrive", async || SERVER.ask(&name, ready) == signals.to_string())
            .await;
        assert!(mesh.shutdown(Duration::from_secs(30)).await.finished);
    }
}

#[test_macros::actix]
async fn sql_signals_are_validated_and_deduplicated_at_every_isolation_level() {
    let name = migrated().await;
    let (app, other) = (client(&name).await, client(&name).await);
    let store = open(&SERVER.url(&name)).await;
    let [a] = register(&store, ["a"]).await;
    let ask = |sql: &str| SERVER.ask(&name, sql);
    let keyed = |id| format!("SELECT meshwork.signal(NULL, 's', '1', '{id}', 'idle', 'k')");
    let direct = |n| format!("SELECT meshwork.signal('{}', 's')", id(n));
    let start =
        |n| format!("SELECT meshwork.enqueue('idle', '0', id => '{}', unique_key => 'k')", id(n));
    let unread =
        "SELECT job, id FROM meshwork.mail WHERE NOT is_read AND ready_ms IS NOT NULL ORDER BY seq";
    for level in ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"] {
        let send = async |sql: String| {
            app.batch_execute(&format!("BEGIN ISOLATION LEVEL {level}; SELECT")).await.unwrap();
            // Imitate a node that changes the first job after the application's transaction has
            // taken its snapshot.
            let change = format!("UPDATE meshwork.job_states SET token = 1 WHERE id = '{}'", id(1));
            other.batch_execute(&change).await.unwrap();
            let sent = app.batch_execute(&sql).await;
            app.batch_execute("COMMIT").await.unwrap();
            claim_due(&store, &a, 1).await;
            sent.map_err(|e| e.code().unwrap().code().to_owned())
        };
        ask("TRUNCATE meshwork.jobs, meshwork.job_states, meshwork.mail");
        assert_eq!(send(keyed("x")).await, Err("P0002".into()), "{level}");
        assert_eq!(send(direct(1)).await, Err("P0002".into()), "{level}");
        ask(&start(1));
        send(["x", "y", "x"].map(keyed).join(";")).await.unwrap();
        assert_eq!(ask(unread), format!("{0}|x\n{0}|y", id(1)), "{level}");

        ask(
            "UPDATE meshwork.mail SET is_read = id = 'x'; UPDATE meshwork.job_states SET state = 4",
        );
        assert_eq!(send(direct(1)).await, Err("55000".into()), "{level}");
        ask(&start(2));
        send(["x", "y"].map(keyed).join(";")).await.unwrap();
        assert_eq!(ask(unread), format!("{}|y", id(2)), "{level}");

        ask(&format!(
            "INSERT INTO meshwork.mail (job, source, id, at_ms, ready_ms)
             SELECT '{}', 'signal s', n, 0, 0 FROM generate_series(3, {UNREAD_SIGNALS_MAX}) n",
            id(2)
        ));
        send(direct(2)).await.unwrap();
        assert_eq!(send(direct(2)).await, Err("54000".into()), "{level}");
    }
}

#[test_macros::actix]
async fn sql_signal_can_be_received_exactly_once_as_soon_as_it_commits() {
    let name = migrated().await;
    let ask = |sql: &str| SERVER.ask(&name, sql);
    for level in ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"] {
        ask("TRUNCATE meshwork.jobs, meshwork.job_states, meshwork.mail");
        for (job, expected) in [(id(1), "x"), (id(2), "y")] {
            ask(&format!("SELECT meshwork.enqueue('idle', '0', id => '{job}', unique_key => 'k')"));
            ask(&format!(
                "BEGIN ISOLATION LEVEL {level};
                 SELECT meshwork.signal(NULL, 's', '1', id, 'idle', 'k') FROM unnest(ARRAY['x', 'y']) id; COMMIT"
            ));
            let poll =
                format!("SELECT signal FROM meshwork.answer_to('{job}', 'signal s', NULL, 9)");
            assert_eq!(ask(&poll), expected, "{level}");
            ask("UPDATE meshwork.mail SET is_read = id = 'x'");
            ask("UPDATE meshwork.job_states SET state = 4");
        }
    }
}

#[test_macros::actix]
async fn committed_jobs_are_announced_even_if_the_server_allows_prepared_transactions() {
    let client = client(&migrated().await).await;
    let job = "SELECT meshwork.enqueue('work', '0')";
    let was_announced = async || {
        let sql =
            "SELECT last_value > 1, setval('meshwork.announced_ms', 1) FROM meshwork.announced_ms";
        client.query_one(sql, &[]).await.unwrap().get::<_, bool>(0)
    };
    client.execute(job, &[]).await.unwrap();
    assert!(was_announced().await);
    let whole = format!("BEGIN; {job}; COMMIT;");
    let words = r#"SELECT meshwork.enqueue('work', '"start to prepare"')"#;
    let chained = ["BEGIN", job, "COMMIT AND CHAIN", "ROLLBACK"];
    for statements in
        [&[job][..], &[words], &[&whole], &["BEGIN", job, "/* app */ commit"], &chained]
    {
        for statement in statements {
            client.batch_execute(statement).await.unwrap();
        }
        assert!(was_announced().await, "{statements:?}");
    }
}

#[test_macros::actix]
async fn enqueue_leaves_the_report_of_an_expired_holder_to_a_node() {
    let name = migrated().await;
    let (store, app) = (open(&SERVER.url(&name)).await, client(&name).await);
    let reported = HandlerDefaults { has_failure_handler: true, ..HandlerDefaults::default() };
    let handlers =
        set(&["work", "work#failure"]).with_defaults([(handler("work"), reported)].into());
    let node = register_for(&store, "a", handlers).await;
    let job = "SELECT meshwork.enqueue('work', '0', queue => 'q', unique_key => 'k'";
    app.batch_execute(&format!("{job}, id => '{}', expires_in => '0s')", id(1))).await.unwrap();
    let lanes = || SERVER.ask(&name, "SELECT count(*) FROM meshwork.handlers");
    let before = lanes();
    for statement in ["BEGIN", &format!("{job})"), "PREPARE TRANSACTION 'e'", "COMMIT PREPARED 'e'"]
    {
        app.batch_execute(statement).await.unwrap();
    }
    assert_eq!(lanes(), before);

    let jobs = claim_due(&store, &node, 9).await;
    let reports = jobs.iter().filter(|job| job.spec.handler.as_str() == "work#failure");
    let reports: Vec<Value> =
        reports.map(|it| serde_json::from_str(&it.spec.arguments).unwrap()).collect();
    assert_eq!(reports, [json!({ "id": id(1), "error": EXPIRED_ERROR, "job": 0 })]);
}

#[test_macros::actix]
async fn enqueue_under_snapshot_isolation_finds_a_duplicate_that_was_updated_concurrently() {
    let name = migrated().await;
    let (app, other) = (client(&name).await, client(&name).await);
    for level in ["REPEATABLE READ", "SERIALIZABLE"] {
        let job = |key| json!({ "handler": "work", "unique": format!("{level} {key}") });
        let by_id = json!({ "handler": "work", "id": JobId::new().to_string() });
        let jobs = json!([job("running"), by_id, job("finished")]).to_string();
        let holders = enqueue(&other, &jobs).await.unwrap();
        app.batch_execute(&format!("BEGIN ISOLATION LEVEL {level}; SELECT")).await.unwrap();
        let change = "UPDATE meshwork.job_states SET state = CASE WHEN unique_key LIKE '%finished' THEN 4 ELSE 2 END";
        other.batch_execute(change).await.unwrap();
        assert_eq!(enqueue(&app, &job("running").to_string()).await.unwrap(), holders[..1]);
        let again = enqueue(&app, &jobs).await.unwrap();
        assert_eq!(again[..2], holders[..2], "{level}");
        assert_ne!(again[2], holders[2], "{level}");
        app.batch_execute("COMMIT; DELETE FROM meshwork.job_states").await.unwrap();
    }
}

#[test_macros::actix]
async fn batches_with_the_same_unique_keys_in_any_order_do_not_deadlock() {
    let name = migrated().await;
    let mesh = node(&name).await;
    let clients = join_all([(); 3].map(|()| client(&name))).await;
    let mut rng = fastrand::Rng::with_seed(1);
    for _ in 0..5 {
        let batches = clients.iter().map(|client| {
            let mut keys: Vec<u32> = (0..100).collect();
            rng.shuffle(&mut keys);
            let job = |key: u32| json!({ "handler": "work", "unique": key.to_string() });
            let jobs = Value::from_iter(keys.into_iter().map(job)).to_string();
            async move { enqueue(client, &jobs).await.unwrap().len() }
        });
        assert_eq!(join_all(batches).await, [100; 3]);
    }
    assert!(mesh.shutdown(Duration::from_secs(30)).await.finished);
}

#[test_macros::actix]
async fn new_attempt_terminates_only_the_transaction_of_the_previous_attempt() {
    let name = migrated().await;
    let options = PostgresOptions::new(&SERVER.url(&name)).unwrap();
    let (app, transactions) = (client(&name).await, Transactions::new(&options).unwrap());
    let job = enqueue(&app, r#"{"handler": "work"}"#).await.unwrap()[0].parse().unwrap();
    app.batch_execute("UPDATE meshwork.job_states SET state = 2, token = 1").await.unwrap();
    let claim = Claim { job, token: FencingToken(1) };
    let earlier = transactions.begin(claim).await.unwrap();
    let later = transactions.begin(claim).await.unwrap();
    assert!(earlier.batch_execute("SELECT").await.is_err());
    let key = "SELECT classid::bigint << 32 | objid::bigint FROM pg_locks
        WHERE locktype = 'advisory' AND objsubid = 1 AND pid = pg_backend_pid()";
    let key: i64 = later.query_one(key, &[]).await.unwrap().get(0);
    later.rollback().await;

    let lease = "'meshwork.nodes'::regclass::oid::integer, hashtext('a')";
    let locks =
        format!("BEGIN; SELECT pg_advisory_xact_lock({key}), pg_advisory_xact_lock({lease})");
    app.batch_execute(&locks).await.unwrap();
    assert_eq!(SERVER.ask(&name, "SELECT count(*) FROM meshwork.lease_holders('a')"), "0");
    let waiting = "SELECT count(*) FROM pg_locks l JOIN pg_database d ON d.oid = l.database
        WHERE NOT l.granted AND d.datname = current_database()";
    let commit = async {
        eventually("the attempt waits", async || SERVER.ask(&name, waiting) == "1").await;
        app.batch_execute("COMMIT").await.unwrap();
    };
    join(transactions.begin(claim), commit).await.0.unwrap().rollback().await;
}

#[test_macros::actix]
async fn inserts_blocked_on_one_unique_key_do_not_delay_other_inserts() {
    let name = migrated().await;
    let (app, store) = (client(&name).await, open(&SERVER.url(&name)).await);
    let [a] = register(&store, ["a"]).await;
    let unique = |n, key: &str| {
        let terms = Terms { unique: Some(key.into()), ..Terms::default() };
        insert(&store, &a, vec![unclaimed(JobSpec { terms, ..spec(n) }, "a")])
    };
    let JobSpec { handler, tenant, .. } = spec(0);
    let job = json!({ "handler": handler, "tenant": tenant, "unique": "hot", "id": id(999) });
    let count_inserts = "
        CREATE SEQUENCE public.inserts;
        CREATE FUNCTION public.count_insert() RETURNS trigger LANGUAGE plpgsql
            AS $$ BEGIN PERFORM nextval('public.inserts'); RETURN NULL; END $$;
        CREATE TRIGGER count_insert AFTER INSERT ON meshwork.job_states EXECUTE FUNCTION public.count_insert()";
    app.batch_execute(count_inserts).await.unwrap();
    app.batch_execute("BEGIN").await.unwrap();
    enqueue(&app, &job.to_string()).await.unwrap();
    // If each blocked insert polled on the shared connection, the unblocked inserts would miss
    // their deadline.
    let blocked = join_all((1..=400).map(|n| unique(n, "hot")));
    let others = async {
        for n in 1_000..1_020 {
            assert_eq!(unique(n, &n.to_string()).await, [Inserted::Unclaimed]);
        }
        app.batch_execute("COMMIT").await.unwrap();
    };
    let (blocked, ()) = join(blocked, others).await;
    let holder = [Inserted::Another(id(999))];
    assert_eq!(blocked.iter().find(|it| **it != holder), None);
    let inserts: u32 = SERVER.ask(&name, "SELECT last_value FROM public.inserts").parse().unwrap();
    assert!(inserts < 100, "the callers took {inserts} statements, instead of sharing a few");
}

#[test_macros::actix]
async fn schedule_blocked_on_a_unique_key_does_not_delay_other_schedules() {
    let name = migrated().await;
    let (app, mesh) = (client(&name).await, node(&name).await);
    app.batch_execute("BEGIN").await.unwrap();
    enqueue(&app, r#"{"handler": "work", "unique": "hot"}"#).await.unwrap();
    let (second, job) = (Schedule::cron("* * * * * *").unwrap(), |it: &str| Work(it.into()));
    mesh.add_schedule("a", second.clone(), Enqueue::new(&job("a")).unique("hot")).await.unwrap();
    mesh.add_schedule("b", second, Enqueue::new(&job("b"))).await.unwrap();
    // If schedule `b` had to wait for schedule `a`, its ticks would be enqueued several at a time.
    let batches = "SELECT count(DISTINCT enqueued_ms) >= 4 FROM meshwork.jobs";
    eventually("b ticks", async || SERVER.ask(&name, batches) == "t").await;
    let ticks: u32 = SERVER.ask(&name, "SELECT count(*) FROM meshwork.jobs").parse().unwrap();
    assert!(ticks < 20, "{ticks} ticks in 4 batches");
    app.batch_execute("ROLLBACK").await.unwrap();
    let of_a = r#"SELECT count(*) > 0 FROM meshwork.jobs WHERE arguments = '"a"'"#;
    eventually("a ticks", async || SERVER.ask(&name, of_a) == "t").await;
    assert!(mesh.shutdown(Duration::from_secs(30)).await.finished);
}

#[test_macros::actix]
async fn a_full_disk_fails_the_readiness_check_and_shows_in_the_overview() {
    let name = migrated().await;
    let mesh = node(&name).await;
    assert!(mesh.readiness().await.ok);
    let fill = "
        CREATE FUNCTION public.refuse() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE disk_full; END';
        CREATE TRIGGER refuse BEFORE INSERT ON meshwork.jobs EXECUTE FUNCTION public.refuse()";
    SERVER.ask(&name, fill);
    mesh.enqueue(Enqueue::new(&Work(Value::Null))).await.unwrap_err();
    assert!(!mesh.readiness().await.ok);
    let error = mesh.overview().await.store.error.clone();
    assert!(error.as_ref().is_some_and(|it| it.contains("disk is full")), "{error:?}");
    assert!(mesh.shutdown(Duration::from_secs(30)).await.finished);
}

#[test_macros::actix]
async fn infinite_times_are_rejected_and_extreme_times_are_stored() {
    let app = client(&migrated().await).await;
    let enqueue = async |option: &str, value: &str| {
        let call = format!("SELECT meshwork.enqueue('work', '1'::text, {option} => '{value}')");
        app.batch_execute(&call).await
    };
    let has_infinite_intervals = app.batch_execute("SELECT 'infinity'::interval").await.is_ok();
    for (options, extremes, has_infinity) in [
        (["run_at", "expires_at"], ["4713-01-01 BC", "294276-01-01"], true),
        (["delay", "expires_in"], ["-178000000 years", "178000000 years"], has_infinite_intervals),
    ] {
        for option in options {
            for value in ["infinity", "-infinity"].into_iter().filter(|_| has_infinity) {
                let error = enqueue(option, value).await.unwrap_err();
                let error = error.as_db_error().unwrap();
                assert_eq!(error.code().code(), "22023", "{error}");
                assert!(error.message().contains(option), "{error}");
            }
            for value in extremes {
                enqueue(option, value).await.unwrap();
            }
        }
    }
    assert_eq!(app.query("SELECT * FROM meshwork.job", &[]).await.unwrap().len(), 8);
}
