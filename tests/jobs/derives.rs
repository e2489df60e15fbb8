//! Tests derived types, their registration, and the methods that accept a bare job.

use std::collections::BTreeMap;

use meshwork::prelude::*;
use meshwork::testing::TestMesh;
use meshwork::{Chunk, MeshBuilder};
use meshwork_protocol::job::retries::UNCOUNTED;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize, Job)]
#[job(name = "deposit", output = u64)]
struct Deposit(u64);

#[derive(Serialize, Deserialize, Job)]
#[job(name = "audit", output = BTreeMap<String, u32>, queue = "bank")]
enum Audit {
    Attempts,
}

#[derive(Serialize, Deserialize, Job, Signal)]
#[job(name = "deposit")]
#[signal(name = "paid")]
struct Namesake;

#[derive(Default, Serialize, Deserialize, DurableActor)]
#[actor(name = "account", messages(Deposit, Audit), format = 2, upgrade = Self::from_euros)]
struct Account(u64);

impl Account {
    fn from_euros(_: u32, json: &str) -> Result<Self, JobError> {
        Ok(Self(json.parse::<u64>()? * 100))
    }
}

impl Handles<Deposit> for Account {
    async fn handle(&mut self, it: Deposit, _: &mut DurableContext<Self>) -> Result<u64, JobError> {
        self.0 += it.0;
        Ok(self.0)
    }
}

impl Handles<Audit> for Account {
    async fn handle(
        &mut self,
        _: Audit,
        cx: &mut DurableContext<Self>,
    ) -> Result<BTreeMap<String, u32>, JobError> {
        Ok([(cx.job().queue().into(), cx.job().max_attempts())].into())
    }
}

fn node() -> MeshBuilder {
    Mesh::builder("a").store(Store::memory())
}

#[test]
fn attributes_set_the_items_of_the_traits() {
    assert_eq!([Deposit::NAME, Deposit::QUEUE, Audit::QUEUE], ["deposit", "default", "bank"]);
    assert_eq!([<Namesake as Job>::NAME, <Namesake as Signal>::NAME], ["deposit", "paid"]);
    assert_eq!((Account::NAME, Account::FORMAT), ("account", 2));
    assert_eq!(Account::upgrade(1, "3").unwrap().0, 300);
}

#[test_macros::actix]
async fn actor_that_is_registered_once_handles_all_of_its_messages() {
    let nine = JobOptions::new().max_attempts(9);
    for (node, attempts) in [
        (node().durable_actor::<Account>(), UNCOUNTED),
        (node().durable_actor_with::<Account>(nine), 9),
    ] {
        let mesh = node.start().await.unwrap();
        assert_eq!(mesh.call(Account::message("ada", &Deposit(5))).await.unwrap(), 5);
        let audit = mesh.call(Account::message("ada", &Audit::Attempts)).await.unwrap();
        assert_eq!(audit, [("bank".into(), attempts)].into());
        mesh.shutdown(mesh.drain_limit()).await;
    }
}

#[tokio::test]
async fn submit_and_ask_accept_a_job_a_reference_and_a_request() {
    let deposit = async |Deposit(n), cx: JobContext| {
        if n == 1 {
            cx.enqueue(Deposit(0)).await?;
        }
        Ok(n)
    };
    let test = TestMesh::start(node().job(deposit)).await.unwrap();
    let (mesh, client) = (test.mesh().clone(), test.client().await);
    mesh.enqueue(Deposit(1)).await.unwrap();
    client.enqueue(&Deposit(2)).await.unwrap();
    mesh.enqueue(Enqueue::new(&Deposit(3)).priority(7)).await.unwrap();
    assert_eq!(test.assert_enqueued(&Deposit(3)).await.priority, 7);
    assert_eq!(test.drain().await.succeeded, 4);
    // Spawning checks that the futures are `Send`.
    let asked = tokio::spawn(async move {
        mesh.call(&Deposit(4)).await.unwrap() + client.call(Deposit(5)).await.unwrap()
    });
    assert_eq!(test.run_until(asked).await.unwrap(), 9);
}

#[test_macros::actix]
async fn node_refuses_two_job_types_with_one_name() {
    let deposit = async |Deposit(n)| Ok(n);
    for node in [
        node().job(deposit),
        node().job_blocking(|Deposit(n)| Ok(n)),
        node().job_chunked(async |_: Chunk<Deposit>| Ok(vec![]), JobOptions::new()),
        node().job_elsewhere::<Deposit>(),
        node().durable_actor::<Account>(),
        node().durable_actor_elsewhere::<Account>(),
    ] {
        let error = node.job_elsewhere::<Namesake>().start().await.err().unwrap().to_string();
        assert!(error.contains("::Deposit and") && error.contains("::Namesake both"), "{error}");
    }
    let same_type = node().job(deposit).job_elsewhere::<Deposit>();
    let other_name = same_type.job_named("other", async |_: Namesake| Ok(()), JobOptions::new());
    TestMesh::start(other_name).await.unwrap();
}
