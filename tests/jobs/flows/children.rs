//! Tests flows that start children and await their outcomes.

use std::time::Duration;

use meshwork::MeshBuilder;
use meshwork::prelude::*;
use meshwork::testing::TestMesh;
use meshwork_test_support::sized;
use serde::{Deserialize, Serialize};

use super::fixtures::*;

/// Returns its tenant and metadata.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "inspect", output = String)]
struct Inspect {
    fails: bool,
}

#[test_macros::actix]
async fn children_inherit_tenant_and_metadata_and_outlive_a_lost_race() {
    let inspect = async |Inspect { fails }, cx: JobContext| {
        let seen = format!("{} {:?}", cx.tenant(), [cx.metadata("a"), cx.metadata("b")]);
        if fails { Err(JobError::permanent("failed")) } else { Ok(seen) }
    };
    let node = node(&Log::default(), async |cx: FlowContext, _| {
        let job = |fails| Enqueue::new(&Inspect { fails });
        let slow = cx.start_child("slow", job(false).run_after(HOUR)).await?;
        let quick = cx.start_children("quick", [job(false).metadata("b", "3"), job(true)]).await?;
        let none = cx.start_children("none", Vec::<Note>::new()).await?;
        assert!(cx.outcomes("nobody", &none).await?.is_empty());
        let race = FirstOf::new().outcome(&slow, |it| vec![it]).outcomes(&quick, |all| all);
        let mut all = cx.first_of("race", race).await?;
        all.push(cx.outcome("loser", &slow).await?);
        let all = all.into_iter().map(|it| it.into_result().unwrap_or_else(|e| e.to_string()));
        Ok(all.collect::<Vec<_>>().join("; "))
    });
    let test = TestMesh::start(node.job(inspect)).await.unwrap();
    let ticket = test.mesh().enqueue(keyed().metadata("a", "1").metadata("b", "2")).await.unwrap();
    assert_eq!(test.drain().await.snoozed[1], "waiting for the children of `slow`");
    test.advance(HOUR);
    let expected = r#"acme [Some("1"), Some("3")]; failed; acme [Some("1"), Some("2")]"#;
    assert_eq!(result(&test, &ticket).await, expected);
}

#[test_macros::actix]
async fn many_parents_and_their_children_finish_on_a_node_with_one_slot() {
    let log = Log::default();
    let node = node(&log, async |cx: FlowContext, _| {
        let children = cx.start_children("start", [note("a"), note("b")]).await?;
        Ok(cx.outcomes("await", &children).await?.len().to_string())
    });
    let mesh = node.bind("127.0.0.1:0").slots(1).start().await.unwrap();
    let (parents, mut tickets) = (sized(100, 1_000), Vec::new());
    for _ in 0..parents {
        tickets.push(mesh.enqueue(Enqueue::new(&Flow)).await.unwrap());
    }
    for ticket in tickets {
        assert_eq!(mesh.outcome(&ticket).await, Ok(Outcome::Succeeded("2".into())));
    }
    assert_eq!(log.take().len(), 2 * parents);
}

#[test_macros::actix]
async fn long_errors_of_children_leave_room_in_the_journal_for_further_steps() {
    let parent = node(&Log::default(), async |cx: FlowContext, _| {
        cx.step("large", async |_| Ok("x".repeat((4 << 20) - 1_000))).await?;
        let children = cx.start_children("all", vec![Enqueue::new(&Month(0)); 20]).await?;
        let outcomes = cx.outcomes("outcomes", &children).await?;
        step(&cx, "before").await?;
        cx.sleep("nap", HOUR).await?;
        step(&cx, "after").await.map(|_| outcomes.len().to_string())
    });
    let child = async |_: Month| Err(JobError::permanent("e".repeat(4_000)));
    let test = TestMesh::start(parent.job(child)).await.unwrap();
    let ticket = test.mesh().enqueue(Enqueue::new(&Flow)).await.unwrap();
    test.drain().await;
    test.advance(HOUR);
    assert_eq!(result(&test, &ticket).await, "20");
}

/// Returns how often a node with one slot starts the handler of a flow that awaits 50 children
/// sequentially.
async fn starts_of_a_parent(configure: fn(MeshBuilder) -> MeshBuilder) -> usize {
    let log = Log::default();
    let node = node(&log, async |cx: FlowContext, log: Log| {
        log.add("start");
        for nth in 0..50 {
            let child = cx.start_child(format!("child {nth}"), note("a")).await?;
            cx.outcome(format!("outcome {nth}"), &child).await?;
        }
        cx.compensate("refund", note("refund")).await?;
        let events = FirstOf::new().signal(|Paid(cents)| cents).timeout(Duration::ZERO, 7);
        assert_eq!(cx.first_of("first", events).await?, 7);
        cx.receive::<Paid>("paid", Duration::ZERO).await.map(|_| String::new())
    });
    let mesh = configure(node.bind("127.0.0.1:0").slots(1)).start().await.unwrap();
    mesh.call(Enqueue::new(&Flow)).await.unwrap();
    assert_eq!(log.count("a"), 50);
    log.count("start")
}

#[test_macros::actix]
async fn waiting_flow_stays_in_memory_unless_its_queue_has_a_slot_limit() {
    assert!(starts_of_a_parent(|node| node).await < 51);
    assert_eq!(starts_of_a_parent(|node| node.slots(2).queue_slots("default", 1)).await, 51);
}
