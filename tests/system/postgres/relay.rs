//! Hints and calls between processes that share only the database.

use std::cell::RefCell;
use std::future::poll_fn;
use std::rc::Rc;
use std::time::Duration;

use meshwork::admin::JobState;
use meshwork::prelude::*;
use meshwork::{
    Client, DurableActor, DurableContext, Handles, MeshBuilder, Singleton, SingletonMessage,
};
use meshwork_actors::runtime::fair::StartFair;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_actors::store::postgres::{PostgresOptions, PostgresStore};
use meshwork_protocol::dispatch::notice::Notice;
use meshwork_protocol::store::nodes::relay::{SendHints, SwapParcels};
use meshwork_protocol::wire::hint::{Hint, client_name};
use meshwork_test_support::postgres::{PoolMode, Pooler};
use meshwork_test_support::stores::{self, SERVER, Subject};
use meshwork_test_support::wait::{LIMIT, eventually};
use serde::{Deserialize, Serialize};
use tokio_postgres::{AsyncMessage, NoTls};

use super::costs::read_statistic;
use super::fixtures::{client, database};

/// A job that waits to be cancelled if its flag is set, and otherwise returns at once.
#[derive(Serialize, Deserialize)]
struct Work(bool);

impl Job for Work {
    const NAME: &'static str = "work";
    type Output = ();
}

async fn work(Work(waits): Work, cx: JobContext) -> Result<(), JobError> {
    if waits {
        cx.cancelled().await;
        return Err(JobError::retry("cancelled"));
    }
    Ok(())
}

const HOUR: Duration = Duration::from_secs(3_600);

/// A flow that waits for one signal.
#[derive(Serialize, Deserialize)]
struct Listen;

impl Job for Listen {
    const NAME: &'static str = "listen";
    type Output = ();
}

async fn listen(_: Listen, cx: FlowContext) -> Result<(), JobError> {
    cx.receive::<Secret>("one", HOUR).await.map(drop)
}

#[derive(actix::Message, Serialize, Deserialize)]
#[rtype(result = "String")]
struct Append(String);

impl SingletonMessage for Append {
    const NAME: &'static str = "append";
}

impl Job for Append {
    const NAME: &'static str = "append";
    type Output = String;
}

#[derive(Serialize, Deserialize)]
struct Secret;

impl Signal for Secret {
    const NAME: &'static str = "secret";
}

/// Serves both as a singleton and as a durable actor.
#[derive(Default, Serialize, Deserialize)]
struct Text(String);

impl actix::Actor for Text {
    type Context = actix::Context<Self>;
}

impl actix::Handler<Append> for Text {
    type Result = String;

    fn handle(&mut self, Append(more): Append, _: &mut Self::Context) -> String {
        self.0.push_str(&more);
        self.0.clone()
    }
}

impl DurableActor for Text {
    const NAME: &'static str = "text";
}

impl Handles<Append> for Text {
    async fn handle(
        &mut self,
        Append(more): Append,
        _: &mut DurableContext<Self>,
    ) -> Result<String, JobError> {
        self.0.push_str(&more);
        Ok(self.0.clone())
    }
}

fn node(name: &str, store: &Store) -> MeshBuilder {
    Mesh::builder(name).store(store.clone()).status_socket(None)
}

/// Starts the node `worker`, which runs everything, and the unlinked node `caller`, which runs nothing.
async fn pair(store: &Store) -> (Mesh, Mesh) {
    let text = Singleton::new("text", |_| Text::default()).message::<Append>();
    let worker = node("worker", store).job(work).actor::<Text, Append>().singleton_with(text);
    let worker = worker.start().await.unwrap();
    let caller =
        node("caller", store).job(work).actor::<Text, Append>().slots(0).start().await.unwrap();
    // A reply shows that the caller knows the worker.
    assert_eq!(
        caller.call_singleton_within("text", Append(String::new()), LIMIT).await,
        Ok(String::new())
    );
    (worker, caller)
}

/// Records the PostgreSQL notifications that are sent to nodes.
struct Log {
    lines: Rc<RefCell<Vec<String>>>,
    sql: tokio_postgres::Client,
}

impl Log {
    async fn open(url: &str) -> Self {
        let (sql, mut connection) = tokio_postgres::connect(url, NoTls).await.unwrap();
        let lines = Rc::<RefCell<Vec<String>>>::default();
        let sink = lines.clone();
        actix_rt::spawn(async move {
            while let Some(Ok(message)) = poll_fn(|cx| connection.poll_message(cx)).await {
                if let AsyncMessage::Notification(it) = message {
                    sink.borrow_mut().push(it.payload().into());
                }
            }
        });
        sql.batch_execute("LISTEN meshwork").await.unwrap();
        Self { lines, sql }
    }

    fn has(&self, text: &str) -> bool {
        self.lines.borrow().iter().any(|line| line.contains(text))
    }

    async fn shows(&self, text: &str) {
        eventually(text, async || self.has(text)).await;
    }
}

async fn reaches(mesh: &Mesh, job: &Ticket<Work>, state: JobState) {
    eventually("the job's state", async || {
        mesh.lookup(vec![job.id()]).await.unwrap()[0].state == state
    })
    .await;
}

#[test_macros::actix]
async fn singletons_and_actors_answer_unlinked_nodes_with_and_without_notifications() {
    let (pooler, folder) =
        (Pooler::start(&SERVER, PoolMode::Transaction), tempfile::tempdir().unwrap());
    let stores = [
        Store::postgres(&format!("{}&schema=jobs", SERVER.url(&database(&SERVER)))).unwrap(),
        Store::postgres(&pooler.url(&database(&SERVER))).unwrap(),
        Store::sqlite(folder.path().join("jobs.db")),
    ];
    let checks = stores.map(async |store| {
        let ((worker, caller), mut all) = (pair(&store).await, String::new());
        // The second message is too large for a notification.
        for more in ["a".to_owned(), "é".repeat(20_000)] {
            all.push_str(&more);
            let message = Text::message("key", &Append(more.clone()));
            assert!(caller.call(message).await.unwrap() == all);
            assert!(
                caller.call_singleton_within("text", Append(more), LIMIT).await.unwrap() == all
            );
        }
        tokio::join!(worker.shutdown(Duration::ZERO), caller.shutdown(Duration::ZERO));
    });
    futures_util::future::join_all(checks).await;
}

#[test_macros::actix]
async fn only_cancellations_and_awaited_outcomes_send_hints_and_no_notification_has_users_data() {
    let url = SERVER.url(&database(&SERVER));
    let (store, log) = (Store::postgres(&url).unwrap(), Log::open(&url).await);
    let ((worker, caller), client) =
        (pair(&store).await, Client::connect(store.clone()).await.unwrap());
    let unawaited = caller.enqueue(Enqueue::new(&Work(false))).await.unwrap();
    reaches(&worker, &unawaited, JobState::Succeeded).await;
    caller.call_singleton("text", Append("secret".into())).await.unwrap();
    client.call(Text::message("secret", &Append("secret".into()))).await.unwrap();

    for canceller in ["caller", "(enqueue)"] {
        let job = caller.enqueue(Enqueue::new(&Work(true))).await.unwrap();
        reaches(&worker, &job, JobState::Running).await;
        client.signal(SendSignal::new(&job, &Secret)).await.unwrap();
        log.shows(&format!("worker ready {}", job.id())).await;
        let cancel = async {
            log.shows(&format!("sql hint caller watch {}", job.id())).await;
            log.shows(&format!(") watch {}", job.id())).await;
            if canceller == "caller" {
                caller.cancel(&job).await
            } else {
                client.cancel(&job).await
            }
        };
        let results = tokio::join!(caller.outcome(&job), client.outcome(&job), cancel);
        assert_eq!(results, (Ok(Outcome::Cancelled), Ok(Outcome::Cancelled), Ok(true)));
        log.shows(&format!("worker hint {canceller} cancelled")).await;
        log.shows(&format!("caller hint worker finished {}", job.id())).await;
    }
    assert!(!log.has(&unawaited.id().to_string()) && !log.has("secret"));
}

#[test_macros::actix]
async fn client_is_notified_of_each_call_without_watching_it() {
    let url = SERVER.url(&database(&SERVER));
    let store = Store::postgres(&url).unwrap();
    let worker = node("worker", &store).job(work).actor::<Text, Append>();
    let (_worker, client) = (worker.start().await.unwrap(), Client::connect(store).await.unwrap());
    let began = std::time::Instant::now();
    client.call(Work(false)).await.unwrap();
    let log = Log::open(&url).await;
    let origin = log.sql.query_one("SELECT origin FROM meshwork.jobs", &[]).await.unwrap();
    log.sql.batch_execute(&format!("LISTEN \"{}\"", origin.get::<_, &str>(0))).await.unwrap();

    let calls = (0..8).map(async |n| {
        client.call(Work(false)).await.unwrap();
        client.call(Text::message(n.to_string(), &Append("a".into()))).await.unwrap();
    });
    futures_util::future::join_all(calls).await;
    let later = "SELECT id::text FROM meshwork.jobs ORDER BY seq OFFSET 1";
    let calls = log.sql.query(later, &[]).await.unwrap();
    assert_eq!(calls.len(), 16);
    for id in calls.iter().map(|row| row.get::<_, &str>(0)) {
        let names_it = |line: &String| line.contains(" hint worker finished ") && line.contains(id);
        eventually(id, async || log.lines.borrow().iter().any(names_it)).await;
    }
    // The first call's watch may have been sent late, and slow calls cause one more each second.
    let watches = log.lines.borrow().iter().filter(|line| line.contains(" watch ")).count();
    assert!(watches as u64 <= 1 + began.elapsed().as_secs(), "{:?}", log.lines);
}

#[test_macros::actix]
async fn host_opens_the_actor_of_a_clients_call_without_searching_for_messages() {
    const CALLS: u32 = 60;
    let database = database(&SERVER);
    SERVER.ask(&database, &format!("ALTER DATABASE \"{database}\" SET track_functions = pl"));
    let store = Store::postgres(&SERVER.url(&database)).unwrap();
    let worker = node("worker", &store).actor::<Text, Append>().start().await.unwrap();
    let client = Client::connect(store).await.unwrap();
    for n in 0..CALLS {
        let reply = client.call(Text::message(n.to_string(), &Append("a".into()))).await;
        assert_eq!(reply.unwrap(), "a");
    }
    client.close().await;
    worker.shutdown(LIMIT).await;
    // Each connection reports its statistics when it closes.
    let calls = |function| {
        let sql = "SELECT coalesce(sum(calls), 0) FROM pg_stat_user_functions WHERE funcname =";
        SERVER.ask(&database, &format!("{sql} '{function}'")).parse::<u32>().unwrap()
    };
    let claims = async || calls("claim_fronts") + calls("claim_locked") >= CALLS;
    eventually("every claim is counted", claims).await;
    // A regular poll can find a message first.
    assert!(calls("claim_fronts") > CALLS / 2);
}

#[test_macros::actix]
async fn signal_notifies_a_node_only_if_its_sender_has_not_claimed_the_flow() {
    let url = SERVER.url(&database(&SERVER));
    let (store, log) = (Store::postgres(&url).unwrap(), Log::open(&url).await);
    let worker = node("worker", &store).job(listen).poll_interval(HOUR).start().await.unwrap();
    let other = node("other", &store).job(work).poll_interval(HOUR).start().await.unwrap();
    // Returns whether the signal has notified the worker.
    let notifies = async |sender: &Mesh| {
        let flow = worker.enqueue(Listen).await.unwrap();
        eventually("the flow is suspended", async || {
            worker.lookup(vec![flow.id()]).await.unwrap()[0].state == JobState::Scheduled
        })
        .await;
        log.lines.borrow_mut().clear();
        sender.signal(SendSignal::new(&flow, &Secret)).await.unwrap();
        let outcome = worker.outcome_within(&flow, LIMIT).await.unwrap();
        assert_eq!(outcome, Some(Outcome::Succeeded(())));
        log.sql.batch_execute("NOTIFY meshwork, 'the end'").await.unwrap();
        log.shows("the end").await;
        log.has("worker 0 0")
    };
    assert!(notifies(&other).await, "the sender has a free slot, but not the handler");
    // A signal comes without a claim if the node has another claim in flight.
    eventually("a signal resumes the flow by itself", async || !notifies(&worker).await).await;
}

#[test_macros::actix]
async fn signal_that_waits_to_start_its_flow_does_not_hold_up_claims() {
    let url = SERVER.url(&database(&SERVER));
    let (store, Log { sql, .. }) = (Store::postgres(&url).unwrap(), Log::open(&url).await);
    let worker = node("worker", &store).job(listen).job(work).start().await.unwrap();
    let client = Client::connect(store).await.unwrap();
    client.call(Work(false)).await.unwrap();
    let enqueue = "BEGIN; SELECT meshwork.enqueue('listen', 'null', unique_key => 'k')";
    sql.batch_execute(enqueue).await.unwrap();

    let signal = SendSignal::to_unique::<Listen>("k", &Secret);
    let others = async {
        for _ in 0..3 {
            client.call(Work(false)).await.unwrap();
        }
        sql.batch_execute("COMMIT").await.unwrap();
    };
    let (flow, ()) =
        tokio::join!(worker.signal_or_start(signal, Enqueue::new(&Listen).unique("k")), others);
    assert!(flow.unwrap().is_duplicate());
}

#[test_macros::actix]
async fn linked_nodes_send_no_hint_through_the_store() {
    let url = SERVER.url(&database(&SERVER));
    let store = Store::postgres(&url).unwrap();
    let worker = node("worker", &store).job(work).start().await.unwrap();
    let caller = node("caller", &store).job(work).slots(0).seed(worker.gossip_addr().to_string());
    let caller = caller.start().await.unwrap();
    eventually("they are linked", async || {
        [&worker, &caller].iter().all(|it| it.members().present().count() == 2)
    })
    .await;
    caller.call(Enqueue::new(&Work(false))).await.unwrap();
    let log = Log::open(&url).await;
    for _ in 0..5 {
        caller.call(Enqueue::new(&Work(false))).await.unwrap();
    }
    log.sql.batch_execute("NOTIFY meshwork, 'the end'").await.unwrap();
    log.shows("the end").await;
    assert!(!log.has(" hint "), "{:?}", log.lines);
}

#[test_macros::actix]
async fn client_receives_hints_on_its_own_channel_even_after_reconnecting() {
    let (database, name) = (database(&SERVER), client_name(1));
    let store =
        PostgresStore::open(PostgresOptions::new(&SERVER.url(&database)).unwrap()).await.unwrap();
    let mut notices = store.client_notices(&name);
    let store = StoreHandle::of(&store.start_fair().into_addr());
    for _ in 0..2 {
        let jobs = vec![meshwork::JobId::new(); 64];
        let finished = Hint::Finished(jobs.clone());
        let hints = vec![(None, Hint::Watch(jobs)), (Some(name.clone()), finished.clone())];
        assert_eq!(store.call(SendHints { from: name.clone(), hints }).await, Ok(true));
        let notice = tokio::time::timeout(LIMIT, notices.next()).await.unwrap();
        assert_eq!(notice, Some(Notice::Hint(name.clone(), finished)));
        let cut = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity
            WHERE datname = current_database() AND pid <> pg_backend_pid()";
        SERVER.ask(&database, cut);
    }
}

#[test_macros::actix]
async fn parcel_from_a_long_transaction_arrives_without_rescans_of_delivered_parcels() {
    const POST: &str = "SELECT meshwork.swap_parcels_since($1, 0, array_fill('b'::text, ARRAY[$2::int]), array_fill('x'::bytea, ARRAY[$2::int]), NULL, NULL, NULL)";
    let t = Subject::postgres().await;
    let swap = SwapParcels { node: stores::node("b"), first: 0, outgoing: Vec::new() };
    let take = async || t.store.call(swap.clone()).await.unwrap().len();
    let slow = client(&t).await;
    slow.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ").await.unwrap();
    slow.execute(POST, &[&"slow", &1_i32]).await.unwrap();
    client(&t).await.execute(POST, &[&"quick", &1_500_i32]).await.unwrap();
    assert_eq!(take().await + take().await, 1_500);
    for _ in 0..50 {
        t.clock.advance(Duration::from_secs(1));
        assert_eq!(take().await, 0);
    }
    slow.batch_execute("COMMIT").await.unwrap();
    drop(slow);
    assert_eq!(take().await, 1);
    let entries =
        "SELECT sum(idx_tup_read)::bigint FROM pg_stat_user_indexes WHERE relname = 'parcels'";
    let scans = "SELECT seq_scan FROM pg_stat_user_tables WHERE relname = 'parcels'";
    let (entries, scans) = (read_statistic(&t, entries).await, read_statistic(&t, scans).await);
    assert!(entries < 4 * 1_500 && scans < 10, "{entries} index entries and {scans} full scans");
}
