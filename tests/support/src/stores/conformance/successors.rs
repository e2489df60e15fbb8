//! Tests that the signals which a flow leaves unread start its successor.

use meshwork_protocol::id::{JobId, Owner};
use meshwork_protocol::job::{Claim, Disposition, JobSpec};
use meshwork_protocol::store::flows::mailbox::ReadMailbox;
use meshwork_protocol::store::flows::signals::{PostSignal, Posted};
use meshwork_protocol::store::flows::successors::successor_id;
use meshwork_protocol::store::*;

use super::fixtures::*;
use super::flow_fixtures::*;
use crate::stores::*;

/// Sends signal `n` to the holder of the unique key `k`, or starts job `n` if there is no holder.
async fn offer(t: &Subject, n: u64) -> Posted {
    ask(&t.store, signal_or_start(n, unique(n, "k"))).await.unwrap()
}

async fn receive(t: &Subject, claim: Claim, n: u64) {
    let text = n.to_string();
    assert_eq!(poll(t, claim, &text, &["signal a"], None).await, answered("signal a", &text));
}

async fn succeed(t: &Subject, claim: Claim) {
    assert_eq!(finish(&t.store, vec![FinishedAttempt { claim, ..succeeded(0, 0) }]).await, [true]);
}

/// Starts the successor of `flow`, which must be the only due job.
async fn run_successor(t: &Subject, owner: &Owner, flow: JobId) -> Claim {
    let job = successor_id(flow, START_MS);
    assert_eq!(run(t, owner).await, [job]);
    Claim { job, ..claim(0, 1) }
}

async fn undelivered(t: &Subject, job: JobId) -> Vec<String> {
    let mail = ask(&t.store, ReadMailbox { job }).await.unwrap();
    mail.into_iter().filter(|it| it.undelivered).map(|it| it.id).collect()
}

pub(super) async fn unread_signals_pass_along_a_chain_of_successors_in_order(t: Subject) {
    let a = begin(&t, [unique(1, "k"), spec(9)]).await;
    // Send three plain signals, which cannot start a successor. Signal 2 is then sent again with
    // `signal_or_start`.
    for n in [1, 2, 8] {
        ask(&t.store, keyed(n)).await.unwrap();
    }
    for n in [2, 3, 3] {
        assert_eq!(offer(&t, n).await, Posted::Stored(id(1)));
    }
    receive(&t, claim(1, 1), 1).await;
    for is_new in [true, false] {
        assert_eq!(finish(&t.store, vec![succeeded(1, 1), succeeded(9, 1)]).await, [is_new; 2]);
    }
    assert_eq!(undelivered(&t, id(1)).await, ["8"]);
    delete(&t, 1).await;
    offer(&t, 4).await;

    let mut flow = id(1);
    for n in 2..=4 {
        let heir = run_successor(&t, &a, flow).await;
        flow = heir.job;
        let record = ask(&t.store, ReadJob { job: flow }).await.unwrap().unwrap();
        assert_eq!(*record.spec, JobSpec { id: flow, ..unique(n, "k") });
        assert_eq!(offer(&t, n).await, Posted::Stored(flow));
        receive(&t, heir, n).await;
        succeed(&t, heir).await;
        assert_eq!(offer(&t, n).await, Posted::Stored(flow), "a repeat starts nothing");
    }
    assert_eq!(run(&t, &a).await, []);
}

pub(super) async fn flow_has_no_successor_unless_it_receives_a_signal_and_succeeds(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    for (n, end) in [(10, Disposition::Cancelled), (20, Disposition::Dead("no".into()))] {
        offer(&t, n).await;
        offer(&t, n + 1).await;
        assert_eq!(run(&t, &a).await, [id(n)]);
        receive(&t, claim(n, 1), n).await;
        finish(&t.store, vec![ended(n, end)]).await;
        assert_eq!(undelivered(&t, id(n)).await, [(n + 1).to_string()]);
    }
    assert!(retry(&t, 20).await);
    assert_eq!(run(&t, &a).await, [id(20)]);
    succeed(&t, claim(20, 3)).await;

    let heir = run_successor(&t, &a, id(20)).await;
    succeed(&t, heir).await;
    assert_eq!(undelivered(&t, heir.job).await, ["21"]);
    assert_eq!(run(&t, &a).await, []);
}

pub(super) async fn successor_waits_for_its_serial_key_and_gets_a_new_id(t: Subject) {
    let mut job = unique(1, "k");
    job.terms.serial = Some("s".into());
    let a = begin(&t, [job.clone(), serial(2, "s")]).await;
    for n in 1..=3 {
        ask(&t.store, PostSignal { start: None, ..signal_or_start(n, job.clone()) }).await.unwrap();
    }
    receive(&t, claim(1, 1), 1).await;
    succeed(&t, claim(1, 1)).await;
    run_in_order(&t, &a, &[2]).await;
    let heir = run_successor(&t, &a, id(1)).await;
    receive(&t, heir, 2).await;
    succeed(&t, heir).await;
    receive(&t, run_successor(&t, &a, heir.job).await, 3).await;
}
