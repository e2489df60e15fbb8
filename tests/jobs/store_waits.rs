//! Tests that each kind of store operation is counted for its tenant.

use meshwork::monitoring::JobCounters;
use meshwork::prelude::*;
use meshwork_test_support::wait::eventually;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Work {
    steps: u32,
    emits: bool,
}

impl Job for Work {
    const NAME: &'static str = "work";
    type Output = ();
}

const PLAIN: Work = Work { steps: 0, emits: false };

async fn work(Work { steps, emits }: Work, cx: FlowContext) -> Result<(), JobError> {
    for n in 0..steps {
        cx.step(n.to_string(), async move |step| if emits { step.emit(&n).await } else { Ok(()) })
            .await?;
    }
    Ok(())
}

#[derive(Default, Serialize, Deserialize)]
struct Counter(u64);

impl DurableActor for Counter {
    const NAME: &'static str = "counter";
}

impl Handles<Work> for Counter {
    async fn handle(&mut self, _: Work, _: &mut DurableContext<Self>) -> Result<(), JobError> {
        self.0 += 1;
        Ok(())
    }
}

fn counters(mesh: &Mesh, tenant: &str) -> JobCounters {
    mesh.sample().activity.jobs.tenants.get(tenant).cloned().unwrap_or_default()
}

#[test_macros::actix]
async fn batch_insert_counts_one_store_wait_per_job_but_its_pending_time_only_once() {
    let mesh = Mesh::builder("a").store(Store::memory()).slots(0).job(work).start().await.unwrap();
    mesh.enqueue_all(["a", "a", "b", "a"].map(|it| Enqueue::new(&PLAIN).tenant(it))).await.unwrap();
    for (tenant, jobs) in [("a", 3_u32), ("b", 1)] {
        let JobCounters { store_waits, store_pending, .. } = counters(&mesh, tenant);
        assert!(!store_pending.is_zero());
        assert_eq!(
            (store_waits.count(), store_waits.sum()),
            (u64::from(jobs), store_pending * jobs)
        );
    }
    mesh.shutdown(mesh.drain_limit()).await;
}

#[test_macros::actix]
async fn starts_results_steps_and_output_are_counted() {
    let mesh = Mesh::builder("a").store(Store::memory()).slots(1).job(work).start().await.unwrap();
    let operations = async |tenant: &str, job: Work, jobs: u64| {
        mesh.enqueue_all((0..jobs).map(|_| Enqueue::new(&job).tenant(tenant))).await.unwrap();
        eventually("the jobs have succeeded", async || counters(&mesh, tenant).succeeded == jobs)
            .await;
        counters(&mesh, tenant).store_waits.count()
    };
    // Each job counts two or three operations: its insert, its result, and its start unless that
    // was stored as part of the insert or the claim.
    let backlog = operations("backlog", PLAIN, 50).await;
    assert!((101..=150).contains(&backlog), "{backlog}");
    let steps = operations("steps", Work { steps: 10, emits: false }, 1).await;
    assert!((12..=13).contains(&steps), "{steps}");
    let output = operations("output", Work { steps: 10, emits: true }, 1).await;
    assert!(output >= 22, "{output}");
    mesh.shutdown(mesh.drain_limit()).await;
}

#[test_macros::actix]
async fn turns_of_actors_are_counted() {
    let mesh =
        Mesh::builder("a").store(Store::memory()).actor::<Counter, Work>().start().await.unwrap();
    for _ in 0..10 {
        let before = counters(&mesh, "acme").store_waits.count();
        mesh.call(Counter::message("visits", &PLAIN).tenant("acme")).await.unwrap();
        assert!(counters(&mesh, "acme").store_waits.count() > before);
    }
    mesh.shutdown(mesh.drain_limit()).await;
}

#[test]
fn job_counters_deserialize_from_json_without_the_store_wait_fields() {
    let mut json = serde_json::to_value(JobCounters::default()).unwrap();
    json.as_object_mut().unwrap().retain(|name, _| !name.starts_with("store_"));
    assert_eq!(serde_json::from_value::<JobCounters>(json).unwrap(), JobCounters::default());
}
