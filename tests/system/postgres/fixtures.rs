//! Opens stores and connections for the tests.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use meshwork_actors::runtime::fair::{Budget, StartFair};
use meshwork_actors::store::messages::StoreHandle;
use meshwork_actors::store::notices::Notices;
use meshwork_actors::store::postgres::{ConnectError, PostgresOptions, PostgresStore};
use meshwork_protocol::job::{JobSpec, Terms};
use meshwork_test_support::postgres::Server;
use meshwork_test_support::released::store_file;
use meshwork_test_support::stores::{SERVER, Subject, node, spec};

pub(super) fn database(server: &Server) -> String {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    let name = format!("own{}", NEXT.fetch_add(1, Ordering::Relaxed));
    server.create(&name, None);
    name
}

/// Creates a database with the store that a release wrote at this schema version.
pub(super) fn released_database(server: &Server, version: usize) -> String {
    let name = database(server);
    server.load(&name, &store_file(&format!("postgres-{version}.sql")));
    if version == 1 {
        // Otherwise every migration would watch the killed node's lease for a whole term.
        server.ask(&name, "UPDATE meshwork.nodes SET reaped = true");
    }
    name
}

pub(super) async fn open(url: &str) -> StoreHandle {
    connect(PostgresOptions::new(url).unwrap()).await.unwrap()
}

pub(super) async fn connect(options: PostgresOptions) -> Result<StoreHandle, ConnectError> {
    let store = PostgresStore::open(options).await?;
    Ok(StoreHandle::of(&store.start_fair().into_addr()))
}

/// Opens a store that puts requests into one batch if they are sent without an `await` in between.
///
/// With the default budget, a preemption can end the actor's time slice between two requests.
pub(super) async fn open_batching(options: PostgresOptions) -> StoreHandle {
    let store = PostgresStore::open(options).await.unwrap();
    let budget = Budget { time: Duration::MAX, ..Budget::default() };
    StoreHandle::of(&PostgresStore::create_fair(budget, |_| store).into_addr())
}

/// Opens a store as the node `name` does.
pub(super) async fn open_for_node(url: &str, name: &str) -> (StoreHandle, Notices) {
    let mut options = PostgresOptions::new(url).unwrap();
    options.busy_wait = Duration::from_secs(5);
    let store = PostgresStore::open(options).await.unwrap();
    let notices = store.notices(&node(name));
    (StoreHandle::of(&store.start_fair().into_addr()), notices)
}

/// Connects as an application would.
pub(super) async fn client(t: &Subject) -> tokio_postgres::Client {
    let url = SERVER.url(&t.database());
    let (client, connection) = tokio_postgres::connect(&url, tokio_postgres::NoTls).await.unwrap();
    actix_rt::spawn(connection);
    client
}

pub(super) fn serial(n: u64, key: &str) -> JobSpec {
    JobSpec { terms: Terms { serial: Some(key.into()), ..Terms::default() }, ..spec(n) }
}
