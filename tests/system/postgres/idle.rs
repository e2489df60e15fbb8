//! Tests `Mesh::idle` with every kind of work.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use meshwork::prelude::*;
use meshwork::{DurableActor, DurableContext, Handles, Limit};
use meshwork_test_support::folder_in_memory;
use meshwork_test_support::stores::SERVER;
use meshwork_test_support::wait::LIMIT;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::fixtures::database;

/// A delay that is longer than the time without work after which a node counts as idle.
const PAUSE: Duration = Duration::from_millis(800);

static DONE: AtomicU32 = AtomicU32::new(0);

#[derive(Serialize, Deserialize)]
enum Work {
    Nothing,
    Retry,
    Limited,
}

impl Job for Work {
    const NAME: &'static str = "work";
    type Output = ();
}

#[derive(Serialize, Deserialize, Job)]
#[job(name = "flow")]
struct Flow;

async fn flow(_: Flow, cx: FlowContext) -> Result<(), JobError> {
    cx.sleep("pause", PAUSE).await?;
    cx.start_detached("retry", Enqueue::new(&Work::Retry).backoff(PAUSE, PAUSE)).await.map(drop)
}

async fn work(work: Work, cx: JobContext) -> Result<(), JobError> {
    match work {
        Work::Nothing => {}
        Work::Retry if cx.attempt() == 1 => return Err(std::io::Error::other("not yet").into()),
        Work::Retry => {
            cx.enqueue(Alarm::message("a", &Ring { is_due: false })).await?;
        }
        Work::Limited => {
            DONE.fetch_add(1, Ordering::SeqCst);
        }
    }
    Ok(())
}

#[derive(Default, Serialize, Deserialize)]
struct Alarm {
    rings: u32,
}

impl DurableActor for Alarm {
    const NAME: &'static str = "alarm";
}

#[derive(Serialize, Deserialize)]
struct Ring {
    is_due: bool,
}

impl Job for Ring {
    const NAME: &'static str = "ring";
    type Output = ();
}

impl Handles<Ring> for Alarm {
    async fn handle(&mut self, ring: Ring, cx: &mut DurableContext<Self>) -> Result<(), JobError> {
        self.rings += 1;
        if !ring.is_due {
            return cx.set_timer("ring", PAUSE, &Ring { is_due: true });
        }
        tokio::time::sleep(PAUSE).await;
        (0..2).try_for_each(|_| cx.send(Enqueue::new(&Work::Limited).limit("slow")))
    }
}

#[test_macros::actix]
async fn node_becomes_idle_only_after_all_follow_up_work_has_finished() {
    let folder = folder_in_memory();
    let postgres = Store::postgres(&SERVER.url(&database(&SERVER))).unwrap();
    for store in [postgres, Store::sqlite(folder.path().join("jobs.db"))] {
        let node = Mesh::on(store).job(work).job(flow).actor::<Alarm, Ring>();
        let limit = Limit::new().concurrency(1).rate(1, PAUSE);
        let mesh = node.limit("slow", limit).start().await.unwrap();
        mesh.enqueue(Flow).await.unwrap();
        timeout(LIMIT, mesh.idle_for(Duration::from_secs(30))).await.unwrap();
        assert_eq!(DONE.swap(0, Ordering::SeqCst), 2);
        mesh.shutdown(Duration::ZERO).await;
    }
}

#[test_macros::actix]
async fn unserved_backlog_does_not_hide_a_runnable_job_from_the_idle_check() {
    let database = database(&SERVER);
    let store = Store::postgres(&SERVER.url(&database)).unwrap();
    meshwork::Client::connect(store.clone()).await.unwrap();
    let enqueue = r#"
        SELECT count(meshwork.enqueue('other', '1')) FROM generate_series(1, 2100);
        SELECT meshwork.enqueue('work', '"Nothing"')"#;
    SERVER.ask(&database, enqueue);
    let mesh = Mesh::on(store).job(work).start().await.unwrap();
    timeout(LIMIT, mesh.idle()).await.unwrap();
    assert_eq!(mesh.metrics().jobs_succeeded, 1);
    mesh.shutdown(Duration::ZERO).await;
}
