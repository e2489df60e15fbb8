//! Runs nodes on servers and poolers that have few free connections.

use std::time::Duration;

use futures_util::future::join_all;
use meshwork::prelude::*;
use meshwork::{MeshBuilder, PgTransaction};
use meshwork_actors::store::postgres::{PostgresOptions, Transactions, migrate};
use meshwork_protocol::store::CountJobs;
use meshwork_test_support::postgres::{PoolMode, Pooler};
use meshwork_test_support::stores::{SERVER, claim, register};
use meshwork_test_support::wait::{LIMIT, eventually};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::fixtures::{database, open_for_node};

/// A job that waits in its transaction for the advisory lock 1.
#[derive(Serialize, Deserialize)]
struct Book;

impl Job for Book {
    const NAME: &'static str = "book";
    type Output = ();
}

async fn book(_: Book, tx: PgTransaction) -> Result<(), JobError> {
    Ok(tx.batch_execute("SELECT pg_advisory_xact_lock_shared(1), pg_sleep(0.02)").await?)
}

#[derive(Serialize, Deserialize)]
struct Deposit;

impl Job for Deposit {
    const NAME: &'static str = "deposit";
    type Output = u32;
}

#[derive(Default, Serialize, Deserialize)]
struct Account {
    deposits: u32,
}

impl DurableActor for Account {
    const NAME: &'static str = "account";
}

impl Handles<Deposit> for Account {
    async fn handle(&mut self, _: Deposit, _: &mut DurableContext<Self>) -> Result<u32, JobError> {
        self.deposits += 1;
        Ok(self.deposits)
    }
}

/// The name of a migrated database, and of the role that owns it.
struct Role(String);

impl Role {
    async fn with_limit(connections: i32) -> Self {
        let name = database(&SERVER);
        let create = format!("CREATE ROLE {name} LOGIN; ALTER DATABASE {name} OWNER TO {name}");
        SERVER.ask("postgres", &create);
        let role = Self(name);
        migrate(&PostgresOptions::new(&role.url()).unwrap()).await.unwrap();
        role.limit(connections);
        role
    }

    fn url(&self) -> String {
        format!("postgres://{0}@127.0.0.1:{1}/{0}", self.0, SERVER.port())
    }

    fn limit(&self, connections: i32) {
        SERVER.ask("postgres", &format!("ALTER ROLE {} CONNECTION LIMIT {connections}", self.0));
    }

    /// Counts the role's sessions that meet `condition`.
    fn sessions(&self, condition: &str) -> usize {
        let count = "SELECT count(*) FROM pg_stat_activity WHERE usename";
        SERVER.ask("postgres", &format!("{count} = '{}' AND {condition}", self.0)).parse().unwrap()
    }
}

fn node(url: &str) -> MeshBuilder {
    let node = Mesh::on(Store::postgres(url).unwrap()).status_socket(None).slots(8);
    node.job(book).actor::<Account, Deposit>()
}

async fn deposit(mesh: &Mesh) -> u32 {
    timeout(LIMIT, mesh.call(Account::message("a", &Deposit))).await.unwrap().unwrap()
}

async fn book_many(mesh: &Mesh, jobs: usize, job: fn() -> Enqueue<Book>) {
    let calls = join_all((0..jobs).map(async |_| mesh.call(job()).await.unwrap()));
    timeout(LIMIT, calls).await.unwrap();
}

fn poolers(connections: usize) -> [Pooler; 2] {
    [(PoolMode::Session, "default_pool_size"), (PoolMode::Transaction, "max_client_conn")]
        .map(|(mode, limit)| Pooler::start_with(&SERVER, mode, &format!("{limit} = {connections}")))
}

#[test_macros::actix]
async fn node_with_two_connections_serves_actors_and_bulk_requests() {
    let (role, poolers) = (Role::with_limit(2).await, poolers(2));
    let urls = [role.url(), poolers[0].url(&role.0), poolers[1].url(&role.0)];
    for (deposits, url) in (1..).zip(urls) {
        let mesh = node(&url).start().await.unwrap();
        assert_eq!(deposit(&mesh).await, deposits);
        mesh.queues().await.unwrap();
        assert!(mesh.readiness().await.ok, "{url}");
        mesh.shutdown(LIMIT).await.into_result().unwrap();
    }
}

#[test_macros::actix]
async fn bulk_connection_stays_open_only_while_the_server_has_a_connection_to_spare() {
    let role = Role::with_limit(2).await;
    let (store, _notices) = open_for_node(&role.url(), "a").await;
    register(&store, ["a"]).await;
    store.call(CountJobs).await.unwrap();
    role.limit(3);
    let now = SERVER.ask("postgres", "SELECT now()");
    let (older, newer) = (format!("backend_start < '{now}'"), format!("backend_start > '{now}'"));
    eventually("the bulk connection is in use", async || {
        store.call(CountJobs).await.unwrap();
        role.sessions(&format!("{newer} AND query = 'COMMIT'")) == 1
    })
    .await;

    role.limit(2);
    let now = SERVER.ask("postgres", "SELECT now()");
    let cut = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename";
    SERVER.ask("postgres", &format!("{cut} = '{}' AND {older}", role.0));
    eventually("the bulk connection is closed", async || {
        store.call(CountJobs).await.is_ok()
            && role.sessions(&format!("backend_start < '{now}'")) == 0
    })
    .await;
    register(&store, ["b"]).await;

    let (counted, ()) = tokio::join!(store.call(CountJobs), store.close());
    counted.expect("closing finishes the requests that borrow a connection");
}

#[test_macros::actix]
async fn node_startup_waits_until_two_connections_are_available() {
    let (role, poolers) = (Role::with_limit(1).await, poolers(1));
    let start = async |url: &str, wait| {
        node(url).busy_wait(Duration::from_secs(2)).store_wait(wait).start().await
    };
    let urls = [role.url(), poolers[0].url(&role.0), poolers[1].url(&role.0)];
    for refused in join_all(urls.iter().map(|url| start(url, Duration::from_secs(1)))).await {
        let error = refused.err().unwrap().to_string();
        assert!(error.contains("a node needs two connections"), "{error}");
    }

    // Start two nodes. After 3 s, which is longer than a request's timeout, the role gets enough
    // connections for one node at a time.
    let run = async || {
        let mesh = start(&role.url(), LIMIT).await.unwrap();
        let deposits = deposit(&mesh).await;
        mesh.shutdown(LIMIT).await;
        deposits
    };
    let free = async {
        sleep(Duration::from_secs(3)).await;
        role.limit(2);
    };
    let (first, second, ()) = tokio::join!(run(), run(), free);
    assert_eq!(first + second, 3);
}

#[test_macros::actix]
async fn idle_connections_close_and_handlers_share_the_last_one() {
    let role = Role::with_limit(-1).await;
    let node = node(&role.url()).connection_idle_timeout(Duration::from_secs(1));
    let mesh = node.start().await.unwrap();
    let (blocker, connection) =
        tokio_postgres::connect(&SERVER.url(&role.0), tokio_postgres::NoTls).await.unwrap();
    actix_rt::spawn(connection);
    blocker.batch_execute("SELECT pg_advisory_lock(1)").await.unwrap();
    let unblock = async {
        eventually("all handlers wait", async || role.sessions("wait_event = 'advisory'") == 8)
            .await;
        drop(blocker);
    };
    tokio::join!(book_many(&mesh, 8, || Enqueue::new(&Book)), unblock);
    assert_eq!(deposit(&mesh).await, 1);

    eventually("a trickle of jobs keeps only one connection open", async || {
        book_many(&mesh, 1, || Enqueue::new(&Book)).await;
        role.sessions("true") == 3
    })
    .await;
    role.limit(0);
    sleep(Duration::from_secs(2)).await;
    book_many(&mesh, 16, || Enqueue::new(&Book).at_most_once()).await;
    assert_eq!(deposit(&mesh).await, 2);
    mesh.shutdown(LIMIT).await;
}

#[test_macros::actix]
async fn node_takes_transactional_jobs_only_while_it_has_a_connection_for_them() {
    let role = Role::with_limit(2).await;
    let (starved, once) =
        (node(&role.url()).start().await.unwrap(), || Enqueue::new(&Book).at_most_once());
    let first = starved.enqueue(once()).await.unwrap();
    assert_eq!(deposit(&starved).await, 1);

    let healthy = node(&SERVER.url(&role.0)).start().await.unwrap();
    book_many(&starved, 16, once).await;
    assert_eq!(timeout(LIMIT, starved.outcome(&first)).await.unwrap(), Ok(Outcome::Succeeded(())));
    healthy.shutdown(LIMIT).await;

    role.limit(-1);
    book_many(&starved, 2, once).await;
    starved.shutdown(LIMIT).await;
    drop(starved);
    eventually("all connections close", async || role.sessions("true") == 0).await;
}

#[test_macros::actix]
async fn backoff_of_transactional_steps_grows_with_the_outage() {
    let role = Role::with_limit(0).await;
    let pool = Transactions::new(&PostgresOptions::new(&role.url()).unwrap()).unwrap();
    assert_eq!(pool.outage(), Duration::ZERO);
    let pause = Duration::from_millis(100);
    for refusals in 1..=2 {
        assert!(pool.begin_step(claim(1, 1), "book").await.is_err());
        sleep(pause).await;
        assert!(pool.outage() >= refusals * pause);
    }
}
