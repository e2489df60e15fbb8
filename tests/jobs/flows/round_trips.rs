//! Tests that no value changes on its way through JSON from one job of a family to another.

use meshwork::MeshBuilder;
use meshwork::prelude::*;
use meshwork::testing::TestMesh;
use meshwork_actors::runtime::fair::StartFair;
use meshwork_actors::store::memory::MemoryStore;
use meshwork_actors::store::messages::{Call, StoreHandle, StoreRecipient};
use meshwork_protocol::store::flows::family::{Ancestry, ReadAncestry};
use meshwork_protocol::store::{StoreError, StoreResult};
use serde::{Deserialize, Serialize};

use super::fixtures::*;

#[derive(Serialize, Deserialize)]
struct Divide(f64);

impl Job for Divide {
    const NAME: &'static str = "divide";
    type Output = Option<f64>;
}

#[test_macros::actix]
async fn only_child_jobs_must_return_results_that_round_trip_through_json() {
    let kinds: [fn(MeshBuilder) -> MeshBuilder; 3] = [
        |node| node.job(async |Divide(by)| Ok(Some(0.0 / by))),
        |node| node.job_blocking(|Divide(by)| Ok(Some(0.0 / by))),
        |node| {
            let all = async |jobs: meshwork::Chunk<Divide>| {
                Ok(jobs.iter().map(|(by, _)| Ok(Some(0.0 / by.0))).collect())
            };
            node.job_chunked(all, JobOptions::new())
        },
    ];
    for register in kinds {
        let parent = node(&Log::default(), async |cx: FlowContext, _| {
            let detached = cx.start_detached("apart", Enqueue::new(&Divide(0.0))).await?;
            let end = format!("{:?}", cx.outcome("end", &detached).await?);
            assert!(end.contains("becomes `None`"), "{end}");
            let exact = cx.start_detached("exact", Enqueue::new(&Divide(1.0))).await?;
            assert_eq!(cx.outcome("kept", &exact).await?, Outcome::Succeeded(Some(0.0)));
            let children =
                cx.start_children("all", [1.0, 0.0].map(|by| Enqueue::new(&Divide(by)))).await?;
            Ok(format!("{:?}", cx.outcomes("ends", &children).await?))
        });
        let mesh = register(parent).bind("127.0.0.1:0").start().await.unwrap();
        let seen = mesh.call(Enqueue::new(&Flow)).await.unwrap();
        assert!(seen.contains("Some(0.0)") && seen.contains("becomes `None`"), "{seen}");
        assert_eq!(mesh.call(Enqueue::new(&Divide(0.0))).await.unwrap(), None);
    }
}

/// A store proxy that fails the first reads of a job's ancestry, and forwards later ones.
struct FlakyAncestry(StoreHandle, Vec<StoreError>);

impl actix::Actor for FlakyAncestry {
    type Context = actix::Context<Self>;
}

impl actix::Handler<Call<ReadAncestry>> for FlakyAncestry {
    type Result = actix::ResponseFuture<StoreResult<Ancestry>>;

    fn handle(&mut self, Call(read): Call<ReadAncestry>, _: &mut Self::Context) -> Self::Result {
        if let Some(error) = self.1.pop() {
            return Box::pin(std::future::ready(Err(error)));
        }
        Box::pin(self.0.call(read))
    }
}

/// Starts a node whose store returns `errors` when the node checks whether a job's result goes to a
/// parent. The node's flow returns the outcome of a child. That child has `attempts` attempts, and
/// its result does not survive a JSON round trip.
async fn with_failing_checks(errors: Vec<StoreError>, attempts: u32) -> (Mesh, Log) {
    let mut store = StoreHandle::of(&MemoryStore::default().start_fair().into_addr());
    store.ancestry =
        StoreRecipient::through(actix::Actor::start(FlakyAncestry(store.clone(), errors)));
    let calls = Log::default();
    let parent = node(&calls, async move |cx: FlowContext, _| {
        let child = Enqueue::new(&Divide(0.0)).max_attempts(attempts);
        let child = cx.start_child("child", child).await?;
        Ok(format!("{:?}", cx.outcome("end", &child).await?))
    });
    let both = parent.job(async |Divide(by), log: Data<Log>| {
        log.add("divide");
        Ok(Some(0.0 / by))
    });
    (both.store(Store::shared(store)).bind("127.0.0.1:0").start().await.unwrap(), calls)
}

#[test_macros::actix]
async fn job_succeeds_despite_transient_store_errors_while_checking_for_a_parent() {
    let (mesh, calls) = with_failing_checks(vec![StoreError::Busy("locked".into()); 4], 1).await;
    assert_eq!(mesh.call(Enqueue::new(&Divide(0.0))).await.unwrap(), None);
    assert_eq!(calls.take(), ["divide"]);
}

#[test_macros::actix]
async fn store_errors_do_not_bypass_the_round_trip_check_of_a_child_result() {
    for (errors, attempts, runs, phrase) in [
        (vec![StoreError::Failed("reset".into()); 4], 2, 1, "would change on its way"),
        (vec![StoreError::Stopped], 2, 2, "would change on its way"),
        (vec![StoreError::Stopped], 1, 1, "failed to check whether a parent"),
    ] {
        let (mesh, calls) = with_failing_checks(errors, attempts).await;
        let seen = mesh.call(Enqueue::new(&Flow)).await.unwrap();
        assert!(seen.contains(phrase) && seen.contains("becomes `None`"), "{seen}");
        assert_eq!(calls.count("divide"), runs, "{seen}");
    }
}

#[test_macros::actix]
async fn error_for_invalid_continuation_arguments_keeps_its_redactable_wording() {
    let node = Mesh::builder("a")
        .store(Store::memory())
        .job(async |Divide(by), cx: FlowContext| cx.continue_with(&Divide(0.0 / by)).await);
    let test = TestMesh::start(node).await.unwrap();
    test.mesh().enqueue(Divide(0.0)).await.unwrap();
    let end = halt(&test).await;
    assert!(end.contains("cannot be read back from its own JSON: "), "{end}");
}

#[derive(Serialize, Deserialize)]
struct Discount(Option<f64>);

impl Job for Discount {
    const NAME: &'static str = "discount";
    type Output = ();
}

#[test_macros::actix]
async fn children_and_compensations_reject_arguments_that_do_not_round_trip() {
    for (rate, is_refused) in [(None, false), (Some(0.5), false), (Some(f64::NAN), true)] {
        for kind in ["child", "detached", "children", "undo"] {
            let builder = node(&Log::default(), async move |cx: FlowContext, _| {
                let job = move || Enqueue::new(&Discount(rate)).run_after(HOUR);
                match kind {
                    "child" => _ = cx.start_child(kind, job()).await?,
                    "detached" => _ = cx.start_detached(kind, job()).await?,
                    "children" => _ = cx.start_children(kind, [job()]).await?,
                    _ => cx.compensate(kind, job()).await?,
                }
                Ok("accepted".into())
            });
            let test = TestMesh::start(builder.job(async |_: Discount| Ok(()))).await.unwrap();
            let ticket = test.mesh().enqueue(Flow).await.unwrap();
            if is_refused {
                let error = halt(&test).await;
                assert!(
                    error.contains("becomes `None`") && error.contains(kind),
                    "{kind}: {error}"
                );
            } else {
                assert_eq!(result(&test, &ticket).await, "accepted", "{kind} {rate:?}");
            }
        }
    }
}
