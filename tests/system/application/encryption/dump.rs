//! Searches dumps of the database for the marker of each kind of payload.

use std::collections::BTreeSet;

use futures_util::{FutureExt, TryStreamExt};
use meshwork::live::{OutputUpdate, Topic};
use meshwork::prelude::*;
use meshwork::sql::{PostgresStatement, SignalStatement, SqliteStatement};
use meshwork::{JobId, PgTransaction, Schedule, Tenant};
use meshwork_test_support::wait::eventually;

use super::app::*;
use crate::application::database::Database;

const PLACES: &str = "arguments reply_arguments client reply_client packed reply_packed \
    flow step output child reply_child signal continued reply_continued \
    begun undo reply_undo failed reply_failed started first_signal \
    message reply_message state_message sent timer actor_signal replaced \
    schedule reply_schedule statement statement_signal";

const POSTGRES_PLACES: &str =
    "enqueued_in batch_in booked reply_booked transaction_step own_transaction_step topic";

/// Keeps a copy of each parcel, because the store deletes a parcel when it is delivered.
const KEEP_PARCELS: &str = "
    CREATE TABLE public.kept (parcel text);
    CREATE FUNCTION public.keep() RETURNS trigger LANGUAGE plpgsql AS $$
        BEGIN INSERT INTO public.kept VALUES (encode(new.payload, 'escape')); RETURN NULL; END $$;
    CREATE TRIGGER keep AFTER INSERT ON meshwork.parcels FOR EACH ROW EXECUTE FUNCTION public.keep()";

async fn book(Book(text): Book, _: PgTransaction, cx: JobContext) -> Result<String, JobError> {
    cx.enqueue_batch(Batch::new().with(Echo(mark("batch_in")))).await?;
    Ok(reply(&text))
}

async fn transfer(_: Transfer, cx: FlowContext) -> Result<String, JobError> {
    let first = cx.step_in_transaction("first", async |_, _| Ok(mark("transaction_step"))).await?;
    let second = cx.step_in_own_transaction("second", async |step, recorder| {
        let statement = recorder.statement(&mark("own_transaction_step"))?;
        let db = step.data::<tokio_postgres::Client>()?;
        db.execute(&statement.sql(), &[&statement.parameter()]).await?;
        Ok(statement)
    });
    assert_eq!([first, second.await?], ["transaction_step", "own_transaction_step"].map(mark));
    Ok(String::new())
}

/// Stores a payload at each place, checks that it reads back, and returns the dumps.
async fn use_every_payload(db: &Database, key: &[u8]) -> String {
    let mut node = node(db, key);
    if let Database::Postgres(_, name) = db {
        let url = meshwork_test_support::stores::SERVER.url(name);
        let (own, connection) = tokio_postgres::connect(&url, tokio_postgres::NoTls).await.unwrap();
        tokio::spawn(connection);
        node = node.data(own).job(book).job(transfer);
    }
    let (mesh, client) = (node.start().await.unwrap(), client(db, key).await);
    jobs(&mesh, &client).await;
    let mut dumps = flows(db, &mesh, &client).await;
    actors(&mesh, &client).await;
    dumps += &db.dump();
    replace_state(&client).await;
    statements(db, &mesh, key).await;
    if let Database::Postgres(own, _) = db {
        db.execute(KEEP_PARCELS).await;
        transactions(own, &mesh).await;
        publish(&mesh, &client).await;
    }
    dumps += &db.dump();
    stop(mesh).await;
    dumps
}

async fn jobs(mesh: &Mesh, client: &meshwork::Client) {
    let ticket = mesh.enqueue(Enqueue::new(&Echo(mark("arguments"))).tenant("a")).await.unwrap();
    assert_eq!(result(client, &ticket).await, reply(&mark("arguments")));
    assert_eq!(client.call(Echo(mark("client"))).await.unwrap(), reply(&mark("client")));

    let packs = [0; 3].map(|_| Enqueue::new(&Pack(mark("packed"))).serial("box"));
    for ticket in client.enqueue_all(packs).await.unwrap() {
        assert_eq!(result(mesh, &ticket).await, reply(&mark("packed")));
    }

    client.enqueue(Fail(mark("failed"))).await.unwrap();
    eventually("the failure is handled", async || results(mesh, "fail#failure").await.len() == 1)
        .await;

    let tick = Enqueue::new(&Echo(mark("schedule"))).tenant("a");
    mesh.add_schedule("yearly", Schedule::cron("0 0 1 1 *").unwrap(), tick).await.unwrap();
    let run = mesh.trigger_schedule("yearly").await.unwrap();
    let outcome = mesh.outcome_of::<String>(run).await.unwrap();
    assert_eq!(outcome, Outcome::Succeeded(reply(&mark("schedule"))));
}

/// Returns a dump from before a flow deletes its steps.
async fn flows(db: &Database, mesh: &Mesh, client: &meshwork::Client) -> String {
    let flow = client.enqueue(Enqueue::new(&Gather(mark("flow"))).tenant("a")).await.unwrap();
    awaits_payment(client, flow.id()).await;
    let dump = db.dump();
    let steps = client.steps(flow.id()).await.unwrap();
    assert_eq!(steps[0].result.as_deref(), Some(&*format!("{:?}", mark("step"))));
    client.signal(SendSignal::new(flow.id(), &Paid(String::new()))).await.unwrap();
    assert_eq!(result(client, &flow).await, reply(&mark("continued")));
    let output: Vec<_> = client.output::<String, _>(&flow, 0).try_collect().await.unwrap();
    assert!(
        output.iter().any(|it| matches!(it, OutputUpdate::Item(it) if it.value == mark("output")))
    );

    let order = mesh.enqueue(Enqueue::new(&Order(mark("undo"))).tenant("a")).await.unwrap();
    client.signal(SendSignal::new(order.id(), &Paid(mark("signal")))).await.unwrap();
    let is_undone = async || results(mesh, "echo").await.contains(&reply(&mark("undo")));
    eventually("the compensation has run", is_undone).await;

    let signal = SendSignal::to_unique::<Wait>("new", &Paid(mark("first_signal")));
    let start = Enqueue::new(&Wait(mark("started"))).unique("new").tenant("a");
    let started = client.signal_or_start(signal, start).await.unwrap();
    assert_eq!(result(mesh, &started).await, reply(&mark("first_signal")));
    dump
}

async fn actors(mesh: &Mesh, client: &meshwork::Client) {
    let waiting =
        mesh.enqueue(Enqueue::new(&Wait(String::new())).unique("of actor")).await.unwrap();
    let deposit = Vault::message("v", &Deposit(mark("message")));
    assert_eq!(mesh.call(deposit).await.unwrap(), reply(&mark("message")));
    assert_eq!(result(mesh, &waiting).await, reply(&mark("actor_signal")));
    let state = client.actor_state::<Vault>(&Tenant::default_tenant(), "v").await.unwrap();
    assert_eq!(state.unwrap().items, [mark("state_message")]);
}

async fn replace_state(client: &meshwork::Client) {
    let (tenant, new) =
        (Tenant::default_tenant(), Vault { items: vec![mark("replaced")], ticks: 0 });
    let version = client.actor_details(&tenant, "vault/v").await.unwrap().unwrap().summary.version;
    client.replace_actor(&tenant, "v", version, &new).await.unwrap();
    assert_eq!(client.actor_state::<Vault>(&tenant, "v").await.unwrap(), Some(new));
}

async fn statements(db: &Database, mesh: &Mesh, key: &[u8]) {
    let (id, keys) = (JobId::new(), (!key.is_empty()).then(|| keys(key)));
    let job = || Enqueue::new(&Wait(mark("statement"))).id(id).tenant("a");
    let signal = SendSignal::new(id, &Paid(mark("statement_signal")));
    match db {
        Database::Sqlite(own, _) => {
            let it =
                keys.iter().fold(SqliteStatement::new(job()).unwrap(), SqliteStatement::encrypted);
            own.execute(it.sql(), [it.parameter()]).unwrap();
            let it = SignalStatement::sqlite(signal).unwrap();
            let it = keys.iter().fold(it, SignalStatement::encrypted);
            own.execute(&it.sql(), [it.parameter()]).unwrap();
        }
        Database::Postgres(own, _) => {
            // The database accepts the second statement as a repeat of the first.
            for _ in 0..2 {
                let it = PostgresStatement::new(job()).unwrap();
                let it = keys.iter().fold(it, PostgresStatement::encrypted);
                own.execute(&it.sql(), &[&it.parameter()]).await.unwrap();
            }
            let it = SignalStatement::postgres(signal, "meshwork").unwrap();
            let it = keys.iter().fold(it, SignalStatement::encrypted);
            own.execute(&it.sql(), &[&it.parameter()]).await.unwrap();
        }
    }
    let outcome = mesh.outcome_of::<String>(id).await.unwrap();
    assert_eq!(outcome, Outcome::Succeeded(reply(&mark("statement_signal"))));
}

/// A client's messages reach a node through the store.
async fn publish(mesh: &Mesh, client: &meshwork::Client) {
    let topic = Topic::<String>::new("news");
    let mut news = mesh.subscribe_to(&topic).await.unwrap();
    eventually("a message arrives", async || {
        client.publish(&topic, &mark("topic")).await.unwrap();
        matches!(news.recv().now_or_never(), Some(Some(Delivery::Event(it))) if it == mark("topic"))
    })
    .await;
}

async fn transactions(own: &tokio_postgres::Client, mesh: &Mesh) {
    let ticket = mesh.enqueue_in(own, Echo(mark("enqueued_in"))).await.unwrap();
    assert_eq!(result(mesh, &ticket).await, reply(&mark("enqueued_in")));
    let booked = mesh.enqueue(Enqueue::new(&Book(mark("booked"))).tenant("a")).await.unwrap();
    result(mesh, &booked).await;
    let stored = mesh.job_details(booked.id()).await.unwrap().unwrap().result.unwrap();
    assert_eq!(*stored, format!("{:?}", reply(&mark("booked"))));
    let flow = mesh.enqueue(Enqueue::new(&Transfer(String::new())).tenant("a")).await.unwrap();
    result(mesh, &flow).await;
}

#[test_macros::actix]
async fn dump_has_no_marker_with_a_key() {
    for db in Database::both().await {
        let dumps = use_every_payload(&db, &[1]).await;
        let found = dumps.match_indices(MARK).map(|(at, _)| dumps[at..].chars().take(30).collect());
        assert_eq!(found.collect::<BTreeSet<String>>(), BTreeSet::new());
    }
}

/// Shows that the search would find each marker.
#[test_macros::actix]
async fn dump_has_every_marker_without_a_key() {
    for db in Database::both().await {
        let dumps = use_every_payload(&db, &[]).await;
        let own = if matches!(db, Database::Postgres(..)) { POSTGRES_PLACES } else { "" };
        let places = PLACES.split_whitespace().chain(own.split_whitespace());
        let missing: Vec<_> = places.filter(|place| !dumps.contains(&mark(place))).collect();
        assert_eq!(missing, [""; 0]);
    }
}
