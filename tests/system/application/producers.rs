//! Tests that a job is treated alike, whichever way it enters the queue.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use meshwork::jobs::UntypedEnqueue;
use meshwork::prelude::*;
use meshwork::{Client, MeshBuilder, Schedule};
use meshwork_test_support::wait::eventually;
use serde::{Deserialize, Serialize};

use super::database::Database;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Signal)]
#[signal(name = "way")]
enum Way {
    Node,
    Untyped,
    Signal,
    Client,
    Sql,
    Handler,
    Child,
    Actor,
    Timer,
    Message,
    Call,
    Schedule,
}

const STORED: [Way; 10] = {
    use Way::*;
    [Node, Untyped, Signal, Client, Sql, Handler, Child, Actor, Timer, Message]
};

#[derive(Serialize, Deserialize, Job)]
#[job(name = "mail", queue = "post")]
struct Mail(Way);

#[derive(Serialize, Deserialize, Job)]
#[job(name = "remind", queue = "post")]
struct Remind(Way);

#[derive(Serialize, Deserialize, Job)]
#[job(name = "order")]
struct Order(Way);

#[derive(Serialize, Deserialize, Job)]
#[job(name = "add")]
struct Add(Way);

#[derive(Default, Serialize, Deserialize, DurableActor)]
#[actor(name = "cart", messages(Remind))]
struct Cart {}

/// The queue and the attempts of each job that has run.
type Seen = Arc<Mutex<BTreeMap<Way, (String, u32)>>>;

fn record(way: Way, cx: &JobContext) -> Result<(), JobError> {
    let seen = <Data<Seen> as meshwork::handlers::FromAttempt>::from_attempt(cx)?;
    seen.lock().unwrap().insert(way, (cx.queue().into(), cx.max_attempts()));
    Ok(())
}

impl Handles<Remind> for Cart {
    async fn handle(&mut self, it: Remind, cx: &mut DurableContext<Self>) -> Result<(), JobError> {
        record(it.0, cx.job())
    }
}

impl Handles<Add> for Cart {
    async fn handle(
        &mut self,
        Add(way): Add,
        cx: &mut DurableContext<Self>,
    ) -> Result<(), JobError> {
        match way {
            Way::Timer => cx.set_timer("remind", Duration::from_millis(1), &Remind(way)),
            _ => cx.send(Enqueue::new(&Mail(way))),
        }
    }
}

async fn order(Order(way): Order, cx: FlowContext) -> Result<(), JobError> {
    match way {
        Way::Child => drop(cx.start_detached("mail", Enqueue::new(&Mail(way))).await?),
        _ => {
            _ = cx
                .step("mail", async move |step| {
                    Ok(step.job().enqueue_detached("mail", Mail(way)).await?.id())
                })
                .await?;
        }
    }
    Ok(())
}

fn producer(db: &Database) -> MeshBuilder {
    Mesh::on(db.store()).job(order).actor::<Cart, Add>()
}

fn with_types(node: MeshBuilder) -> MeshBuilder {
    node.job_elsewhere::<Mail>().durable_actor_elsewhere::<Cart>()
}

fn with_handlers(node: MeshBuilder, seen: &Seen) -> MeshBuilder {
    let nine = JobOptions::new().max_attempts(9);
    let mail = async |Mail(way), cx: JobContext| record(way, &cx);
    node.data(seen.clone()).job_with(mail, nine.clone()).durable_actor_with::<Cart>(nine)
}

fn with_schedule(node: MeshBuilder) -> MeshBuilder {
    let every_second = Schedule::cron("* * * * * *").unwrap();
    node.periodic("mail", every_second, |_| Enqueue::new(&Mail(Way::Schedule)))
}

async fn produce(way: Way, mesh: &Mesh, db: &Database) {
    let (mail, key) = (Enqueue::new(&Mail(way)), format!("{way:?}"));
    match way {
        Way::Node => _ = mesh.enqueue(mail).await.unwrap(),
        Way::Untyped => {
            let mut batch = Batch::new();
            batch.push_untyped(UntypedEnqueue::new("mail", &way).unwrap());
            mesh.enqueue_batch(batch).await.unwrap();
        }
        Way::Signal => {
            let signal = SendSignal::to_unique::<Mail>(&key, &way);
            mesh.signal_or_start(signal, mail.unique(key)).await.unwrap();
        }
        Way::Client => _ = Client::connect(db.store()).await.unwrap().enqueue(mail).await.unwrap(),
        Way::Sql => db.enqueue(mail).await,
        Way::Handler | Way::Child => mesh.call(Order(way)).await.unwrap(),
        Way::Actor | Way::Timer => mesh.call(Cart::message(key, &Add(way))).await.unwrap(),
        Way::Message => _ = mesh.enqueue(Cart::message(key, &Remind(way))).await.unwrap(),
        Way::Call => mesh.call(Cart::message(key, &Remind(way))).await.unwrap(),
        Way::Schedule => {}
    }
}

async fn produce_stored(mesh: &Mesh, db: &Database) {
    for way in STORED {
        produce(way, mesh, db).await;
    }
}

async fn assert_inherited(seen: &Seen, ways: usize) {
    eventually("every job has run", async || seen.lock().unwrap().len() == ways).await;
    let seen = std::mem::take(&mut *seen.lock().unwrap());
    assert!(seen.values().all(|it| *it == ("post".into(), 9)), "{seen:?}");
}

#[test_macros::actix]
async fn jobs_get_handler_defaults_if_the_enqueuing_node_has_the_handler() {
    for db in Database::both().await {
        let seen = Seen::default();
        let mesh = with_schedule(with_handlers(producer(&db), &seen)).start().await.unwrap();
        produce_stored(&mesh, &db).await;
        produce(Way::Call, &mesh, &db).await;
        assert_inherited(&seen, STORED.len() + 2).await;
        mesh.shutdown(Duration::ZERO).await;
    }
}

#[test_macros::actix]
async fn jobs_get_handler_defaults_whether_enqueued_before_or_after_the_worker_starts() {
    for db in Database::both().await {
        let seen = Seen::default();
        let web = with_schedule(with_types(producer(&db))).start().await.unwrap();
        produce_stored(&web, &db).await;
        let worker = Mesh::on(db.store()).seed(web.gossip_addr().to_string());
        let worker = with_handlers(worker, &seen).start().await.unwrap();
        assert_inherited(&seen, STORED.len() + 1).await;
        // Wait until the job that the signal started has released its unique key, so that the next
        // signal starts a new job.
        worker.idle().await;
        produce_stored(&web, &db).await;
        produce(Way::Call, &web, &db).await;
        assert_inherited(&seen, STORED.len() + 2).await;
        tokio::join!(web.shutdown(Duration::ZERO), worker.shutdown(Duration::ZERO));
    }
}

async fn is_reported_before_the_first_poll(way: Way, db: Database) -> bool {
    let node = match way {
        Way::Child | Way::Actor | Way::Timer => producer(&db),
        Way::Schedule => with_schedule(producer(&db)),
        _ => with_types(producer(&db)),
    };
    let mesh = node.start().await.unwrap();
    // Wait for the node's startup queries to finish, so that they cannot find the job.
    tokio::time::sleep(Duration::from_secs(2)).await;
    produce(way, &mesh, &db).await;
    let reported = eventually("it is reported", async || mesh.metrics().handlers_unserved == 1);
    // Give up before the next poll, which comes 30 s after the node's last query.
    let is_reported = tokio::time::timeout(Duration::from_secs(25), reported).await.is_ok();
    mesh.shutdown(Duration::ZERO).await;
    is_reported
}

#[test_macros::actix]
async fn unserved_handler_is_reported_without_waiting_for_a_poll() {
    let mut cases = Vec::new();
    for way in STORED.into_iter().chain([Way::Schedule]) {
        for (db, store) in Database::both().await.into_iter().zip(["sqlite", "postgres"]) {
            cases.push(async move {
                (!is_reported_before_the_first_poll(way, db).await).then_some((way, store))
            });
        }
    }
    assert_eq!(join_all(cases).await.into_iter().flatten().collect::<Vec<_>>(), []);
}

#[test_macros::actix]
async fn starting_node_does_not_report_the_handlers_of_a_running_worker_as_unserved() {
    for db in Database::both().await {
        let worker = Mesh::on(db.store()).job(async |_: Mail| Ok(())).start().await.unwrap();
        let later = Enqueue::new(&Mail(Way::Node)).run_after(Duration::from_hours(1));
        worker.enqueue(later).await.unwrap();
        for _ in 0..3 {
            let web = Mesh::on(db.store()).job_elsewhere::<Mail>().start().await.unwrap();
            assert_eq!(web.unserved().await.unwrap(), []);
            assert_eq!(web.metrics().handlers_unserved, 0);
            web.shutdown(Duration::ZERO).await;
        }
        worker.shutdown(Duration::ZERO).await;
    }
}
