//! Tests flows that cannot decode a signal or their arguments.

use meshwork::admin::JobState;
use meshwork::prelude::*;
use meshwork::testing::TestMesh;
use meshwork_test_support::unless_unlinked;
use meshwork_test_support::wait::eventually;

use super::fixtures::*;

#[test_macros::actix]
async fn undecodable_signal_is_received_after_code_is_fixed() {
    let (test, ticket, log) = start_keyed(async |cx: FlowContext, log: Log| {
        if log.count("fixed") == 0 {
            cx.receive::<PaidInWords>("paid", HOUR).await?;
        }
        let paid = cx.receive::<Paid>("paid", HOUR).await?;
        cx.sleep("nap", HOUR).await.map(|()| format!("{paid:?}"))
    })
    .await;
    test.mesh().signal(SendSignal::new(&ticket, &Paid(7))).await.unwrap();
    assert!(halt(&test).await.contains("cannot be decoded"));
    assert_eq!(test.mesh().retry(&ticket).await, Ok(true));
    assert_eq!(test.drain().await.snoozed, ["waiting for the signal `paid`"]);
    log.add("fixed");
    test.advance(HOUR);
    test.drain().await;
    test.advance(HOUR);
    assert_eq!(result(&test, &ticket).await, "Some(Paid(7))");
}

#[test_macros::actix]
async fn handler_cannot_turn_a_malformed_signal_into_a_failure_that_is_compensated() {
    let (test, ticket, log) = start_keyed(async |cx: FlowContext, _| {
        cx.compensate("refund", note("refund")).await?;
        let paid = cx.receive::<PaidInWords>("paid", HOUR).await;
        paid.map(|_| String::new()).map_err(|_| JobError::permanent("not paid"))
    })
    .await;
    test.mesh().signal(SendSignal::new(&ticket, &Paid(7))).await.unwrap();
    assert!(halt(&test).await.contains("cannot be decoded"));
    assert_eq!((test.outcome(&ticket).await, log.take()), (None, vec![]));
}

#[test_macros::actix]
async fn flow_receives_a_valid_signal_after_a_malformed_one_has_halted_a_join() {
    let node = node(&Log::default(), async |cx: FlowContext, _| {
        let both =
            futures_util::future::try_join(cx.receive::<Paid>("paid", HOUR), cx.sleep("nap", HOUR));
        let (paid, ()) = both.await?;
        Ok(format!("{paid:?}"))
    });
    let test = TestMesh::start(node).await.unwrap();
    let ticket = test.mesh().enqueue(Enqueue::new(&Flow)).await.unwrap();
    test.drain().await;
    test.mesh().signal(SendSignal::new(&ticket, &PaidInWords("five".into()))).await.unwrap();
    assert!(halt(&test).await.contains("cannot be decoded"));
    assert_eq!(test.mesh().retry(&ticket).await, Ok(true));
    test.mesh().signal(SendSignal::new(&ticket, &Paid(5))).await.unwrap();
    test.advance(HOUR);
    assert_eq!(result(&test, &ticket).await, "Some(Paid(5))");
}

#[test_macros::actix]
async fn stored_signal_that_no_longer_decodes_halts_the_flow_even_if_the_error_is_caught() {
    for reaction in ["waits again", "fails", "returns"] {
        let (test, ticket, log) = start_keyed(async move |cx: FlowContext, log: Log| {
            cx.compensate("refund", note("refund")).await?;
            for nth in 0.. {
                let name = format!("paid {nth}");
                let paid = match log.count("deployed") {
                    1 => cx.receive::<PaidInWords>(&name, HOUR).await.map(|it| it.is_some()),
                    _ => cx.receive::<Paid>(&name, HOUR).await.map(|it| it.is_some()),
                };
                match (paid, reaction) {
                    (Ok(true), _) => break,
                    (Err(_), "waits again") => {}
                    (Err(_), "returns") => return Ok("not paid".into()),
                    _ => return Err(JobError::permanent("not paid")),
                }
            }
            step(&cx, "ship").await?;
            cx.sleep("nap", HOUR).await.map(|()| "done".into())
        })
        .await;
        test.mesh().signal(SendSignal::new(&ticket, &Paid(1))).await.unwrap();
        test.drain().await;
        log.add("deployed");
        test.advance(HOUR);
        assert!(test.drain().await.halted.concat().contains("cannot be decoded"), "{reaction}");
        log.add("deployed");
        assert_eq!(test.mesh().retry(&ticket).await, Ok(true));
        assert_eq!(result(&test, &ticket).await, "done");
        assert_eq!(log.take(), ["ship", "deployed", "deployed"]);
    }
}

/// Sends `malformed` undecodable signals to a flow on two nodes, and checks that the flow only
/// halts after a valid signal follows.
async fn correct_after(malformed: usize) -> ([Mesh; 2], Ticket<Flow>) {
    let (log, store) = (Log::default(), shared_store());
    let start = |name| {
        let node = node_named(name, &log, async |cx: FlowContext, _| {
            Ok(format!("{:?}", cx.receive::<Paid>("paid", HOUR).await?))
        });
        node.store(store.clone()).bind("127.0.0.1:0").start()
    };
    let (mesh, other) = (start("a").await.unwrap(), start("b").await.unwrap());
    mesh.pause_queue("default").await.unwrap();
    let ticket = mesh.enqueue(Enqueue::new(&Flow)).await.unwrap();
    for _ in 0..malformed {
        mesh.signal(SendSignal::new(&ticket, &PaidInWords("seven".into()))).await.unwrap();
    }
    mesh.resume_queue("default").await.unwrap();
    eventually("it is left to other nodes", async || {
        format!("{:?}", mesh.lookup(vec![ticket.id()]).await).contains("within 15 min")
    })
    .await;
    mesh.signal(SendSignal::new(&ticket, &Paid(7))).await.unwrap();
    eventually("it halts", async || {
        let row = mesh.lookup(vec![ticket.id()]).await.unwrap().remove(0);
        row.state == JobState::Failed
            && row.last_error.is_some_and(|it| !it.contains("another node may run"))
    })
    .await;
    ([mesh, other], ticket)
}

#[test_macros::actix]
async fn flow_with_many_malformed_signals_keeps_waiting_until_a_valid_one_arrives() {
    let _ended = correct_after(120).await;
}

#[test_macros::actix]
async fn valid_signal_replaces_a_malformed_one_in_a_mesh_of_two_nodes() {
    let ([mesh, _other], ticket) = correct_after(1).await;
    assert_eq!(mesh.retry(&ticket).await, Ok(true));
    assert_eq!(mesh.outcome(&ticket).await.unwrap().into_result().unwrap(), "Some(Paid(7))");
}

#[test_macros::actix]
async fn undecodable_job_waits_for_a_node_with_a_newer_handler() {
    let log = Log::default();
    let old = Mesh::builder("old").store(Store::memory()).bind("127.0.0.1:0").job(
        async |Flow, cx: FlowContext| cx.receive::<Paid>("paid", HOUR).await.map(|_| "old".into()),
    );
    let old = old.job_named(Note::NAME, async |Flow| Ok("old".into()), JobOptions::new());
    let store = shared_store();
    let old = old.store(store.clone()).start().await.unwrap();
    let _idle =
        Mesh::builder("idle").bind("127.0.0.1:0").store(store.clone()).start().await.unwrap();
    let flow = old.enqueue(Enqueue::new(&Flow).max_attempts(1)).await.unwrap();
    old.signal(SendSignal::new(&flow, &PaidInWords("five".into()))).await.unwrap();
    let of_note = old.enqueue(note("new").max_attempts(1)).await.unwrap();
    eventually("both are reported", async || {
        let rows = old.lookup(vec![flow.id(), of_note.id()]).await.unwrap();
        rows.iter()
            .all(|row| row.last_error.as_ref().is_some_and(|it| it.ends_with("within 15 min)")))
    })
    .await;
    let new = node_named("new", &log, async |cx: FlowContext, _| {
        Ok(cx.receive::<PaidInWords>("paid", HOUR).await?.unwrap().0)
    });
    let new = new
        .bind("127.0.0.1:0")
        .seeds(unless_unlinked([old.gossip_addr().to_string()]))
        .store(store.clone())
        .start()
        .await
        .unwrap();
    assert_eq!(new.outcome(&flow).await, Ok(Outcome::Succeeded("five".into())));
    assert!(new.outcome(&of_note).await.unwrap().succeeded().is_some());
}

#[test_macros::actix]
async fn undecodable_job_waits_while_the_only_other_node_restarts() {
    let (log, store) = (Log::default(), shared_store());
    let start_new = || {
        let node = node_named("new", &log, async |_: FlowContext, _| Ok(String::new()));
        node.bind("127.0.0.1:0").store(store.clone()).start()
    };
    let new = start_new().await.unwrap();
    let old = Mesh::builder("old").bind("127.0.0.1:0").store(store.clone());
    let old = old.job_named(Note::NAME, async |Flow| Ok("old".into()), JobOptions::new());
    let old = old.start().await.unwrap();
    eventually("the old node has seen the new one", async || {
        let nodes = old.nodes().await.unwrap();
        let own = nodes.iter().find(|it| it.node.as_str() == "old");
        own.is_some_and(|it| it.links > Some(0) || !it.unlinked.is_empty())
    })
    .await;
    new.shutdown(HOUR).await;

    let job = old.enqueue(note("new")).await.unwrap();
    eventually("the old node has tried the job", async || {
        old.lookup(vec![job.id()]).await.unwrap()[0].last_error.is_some()
    })
    .await;
    let new = start_new().await.unwrap();
    assert!(new.outcome(&job).await.unwrap().succeeded().is_some());
}
