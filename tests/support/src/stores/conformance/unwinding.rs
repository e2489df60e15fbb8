//! Tests the order in which a flow's descendants are cancelled and its compensations run.

use std::time::Duration;

use meshwork_protocol::job::{Disposition, JobState};
use meshwork_protocol::store::actors::state::StateKey;
use meshwork_protocol::store::flows::family::ReadAncestry;
use meshwork_protocol::store::flows::mailbox::{ChildKind, ReadMailbox};
use meshwork_protocol::store::inspect::waits::WaitReason;
use meshwork_protocol::store::jobs::retry::RetryRefusal;
use meshwork_protocol::store::jobs::serial_chunks::ReadSerialChunk;
use meshwork_protocol::store::*;

use super::actor_fixtures::{next, put};
use super::fixtures::*;
use super::flow_fixtures::*;
use crate::stores::turn_requests::message;
use crate::stores::*;

pub(super) async fn unwinding_reaches_the_descendants_of_finished_deleted_and_pruned_children(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    for (root, deleted) in [(10, &[][..]), (20, &[1, 2]), (30, &[2, 1]), (40, &[2]), (50, &[])] {
        insert(&t.store, &a, vec![NewJob { start: true, ..claimed(root, &a) }]).await;
        tie(&t, claim(root, 1), "u", ChildKind::Undo, vec![spec(root + 9)]).await;
        for n in root..root + 3 {
            tie(&t, claim(n, 1), "c", ChildKind::Attached, vec![spec(n + 1)]).await;
            assert_eq!(run(&t, &a).await, [id(n + 1)]);
        }
        tie(&t, claim(root + 3, 1), "c", ChildKind::Attached, vec![spec(root + 4)]).await;
        finish(&t.store, vec![succeeded(root + 1, 1), succeeded(root + 2, 1)]).await;
        die(&t, root + 3).await;
        for n in deleted {
            delete(&t, root + n).await;
        }
        if root == 50 {
            let prune = Prune { state: JobState::Succeeded, age: Duration::ZERO, max: 99 };
            ask(&t.store, prune).await.unwrap();
        }
        assert_eq!(ask(&t.store, ReadMailbox { job: id(root) }).await.unwrap().len(), 2);
        die(&t, root).await;
        delete(&t, root).await;
        run_in_order(&t, &a, &[root + 9]).await;
        let undone = [root + 3, root + 4].map(id);
        let refusals = ask(&t.store, CheckRetry { jobs: undone.into() }).await.unwrap();
        assert_eq!(refusals, undone.map(|job| (job, RetryRefusal::Compensated)));
        assert!(!retry(&t, root + 3).await);
    }
}

pub(super) async fn unwinding_skips_detached_children_and_unrelated_jobs(t: Subject) {
    let a = running(&t).await;
    tie(&t, claim(1, 1), "u", ChildKind::Undo, vec![spec(9)]).await;
    tie(&t, claim(1, 1), "d", ChildKind::Detached, vec![spec(2)]).await;
    run(&t, &a).await;
    tie(&t, claim(2, 1), "c", ChildKind::Attached, vec![spec(3)]).await;
    tie(&t, claim(1, 1), "c", ChildKind::Attached, vec![spec(4)]).await;
    die(&t, 2).await;
    cancel(&t, [4]).await;
    for n in [2, 4] {
        delete(&t, n).await;
    }
    insert(&t.store, &a, vec![unclaimed(spec(5), "a")]).await;
    die(&t, 1).await;
    assert_eq!(run(&t, &a).await, [3, 5, 9].map(id));
}

pub(super) async fn child_can_be_retried_if_its_cancelled_parent_had_no_compensations(t: Subject) {
    let a = running(&t).await;
    tie(&t, claim(1, 1), "c", ChildKind::Attached, vec![spec(2)]).await;
    let end = || finish(&t.store, vec![ended(1, Disposition::Cancelled)]);
    assert_eq!(end().await, [true]);
    assert!(retry(&t, 2).await);
    assert_eq!(end().await, [false]);
    assert_eq!(run(&t, &a).await, [id(2)]);
}

pub(super) async fn compensations_of_a_flow_run_after_the_compensations_of_its_descendants(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    for (n, child) in [(10, "running"), (20, "waiting"), (30, "dead"), (40, "deleted")] {
        insert(&t.store, &a, vec![NewJob { start: true, ..claimed(n, &a) }]).await;
        // Both compensations have the serial key `s`. The parent's compensation has to wait, so the
        // shared key must not put it ahead of the child's compensation.
        tie(&t, claim(n, 1), "u", ChildKind::Undo, vec![serial(n + 4, "s")]).await;
        tie(&t, claim(n, 1), "c", ChildKind::Attached, vec![spec(n + 1)]).await;
        run(&t, &a).await;
        tie(&t, claim(n + 1, 1), "u", ChildKind::Undo, vec![spec(n + 3)]).await;
        tie(&t, claim(n + 1, 1), "v", ChildKind::Undo, vec![serial(n + 2, "s")]).await;
        match child {
            "running" => {}
            "waiting" => snooze(&t, claim(n + 1, 1)).await,
            _ => die(&t, n + 1).await,
        }
        if child == "deleted" {
            delete(&t, n + 1).await;
        }
        die(&t, n).await;
        if child == "running" {
            assert_eq!(run(&t, &a).await, []);
            snooze(&t, claim(n + 1, 1)).await;
        }
        run_in_order(&t, &a, &[n + 2, n + 3, n + 4]).await;
    }
}

pub(super) async fn all_compensations_of_a_flow_finish_before_the_next_job_of_its_serial_key(
    t: Subject,
) {
    let a = begin(&t, [serial(1, "s"), serial(2, "s")]).await;
    for undo in [serial(14, "s"), spec(13), serial(12, "other"), serial(11, "s")] {
        tie(&t, claim(1, 1), &undo.id.to_string(), ChildKind::Undo, vec![undo]).await;
    }
    die(&t, 1).await;
    delete(&t, 1).await;
    let turn = ReadSerialChunk { key: StateKey::of(&serial(1, "s")).unwrap(), known: 0, max: 9 };
    assert_eq!(ask(&t.store, turn).await.unwrap().1, []);
    run_in_order(&t, &a, &[11, 12, 13, 14, 2]).await;
}

pub(super) async fn remaining_compensations_run_in_order_after_one_is_cancelled(t: Subject) {
    let a = begin(&t, [serial(1, "s")]).await;
    for n in [14, 13, 12, 11] {
        tie(&t, claim(1, 1), &n.to_string(), ChildKind::Undo, vec![spec(n)]).await;
    }
    die(&t, 1).await;
    assert_eq!(run(&t, &a).await, [id(11)]);
    cancel(&t, [12, 14]).await;
    let next = NewJob { claim: true, ..unclaimed(serial(2, "s"), "a") };
    assert_eq!(insert(&t.store, &a, vec![next]).await, [Inserted::Unclaimed]);
    let explained = ask(&t.store, ReadWaits { jobs: vec![id(2)] }).await.unwrap();
    assert_eq!(explained, [(id(2), vec![WaitReason::SerialKey { job: id(11) }])]);
    assert_eq!(run(&t, &a).await, []);
    die(&t, 11).await;
    run_in_order(&t, &a, &[13, 2]).await;
}

pub(super) async fn two_flows_do_not_deadlock_if_each_compensates_under_the_serial_key_of_the_other(
    t: Subject,
) {
    let a = begin(&t, [serial(1, "x"), serial(2, "y"), serial(3, "x"), serial(4, "y")]).await;
    tie(&t, claim(1, 1), "u", ChildKind::Undo, vec![serial(11, "y")]).await;
    tie(&t, claim(2, 1), "u", ChildKind::Undo, vec![serial(12, "x")]).await;
    die(&t, 1).await;
    assert_eq!(run(&t, &a).await, []);
    die(&t, 2).await;
    assert_eq!(run(&t, &a).await, [id(11), id(12)]);
    die(&t, 11).await;
    assert_eq!(run(&t, &a).await, []);
    die(&t, 12).await;
    assert_eq!(run(&t, &a).await, [id(3), id(4)]);
}

pub(super) async fn compensation_overtakes_only_blocked_jobs_of_another_serial_key(t: Subject) {
    let mut blocked = after(5, &[(2, true)]);
    blocked.terms.serial = Some("y".into());
    let a =
        begin(&t, [serial(1, "x"), serial(2, "x"), serial(3, "y"), serial(4, "y"), blocked]).await;
    tie(&t, claim(1, 1), "u", ChildKind::Undo, vec![serial(11, "y")]).await;
    die(&t, 1).await;
    die(&t, 3).await;
    run_in_order(&t, &a, &[4, 11, 2, 5]).await;
}

pub(super) async fn child_of_a_compensation_can_run_under_the_serial_key_that_its_flow_holds(
    t: Subject,
) {
    let a = begin(&t, [serial(1, "s"), serial(2, "s")]).await;
    tie(&t, claim(1, 1), "u", ChildKind::Undo, vec![spec(11)]).await;
    die(&t, 1).await;
    assert_eq!(run(&t, &a).await, [id(11)]);
    tie(&t, claim(11, 1), "c", ChildKind::Attached, vec![serial(12, "s")]).await;
    run_in_order(&t, &a, &[12]).await;
    assert_eq!(run(&t, &a).await, []);
    die(&t, 11).await;
    run_in_order(&t, &a, &[2]).await;
}

pub(super) async fn unsuccessful_flow_holds_its_serial_key_until_its_children_are_compensated(
    t: Subject,
) {
    let a = begin(&t, [1, 2, 3].map(|n| serial(n, "s"))).await;
    tie(&t, claim(1, 1), "u", ChildKind::Undo, vec![spec(11)]).await;
    finish(&t.store, vec![succeeded(1, 1)]).await;
    assert_eq!(run(&t, &a).await, [id(2)]);
    tie(&t, claim(2, 1), "c", ChildKind::Attached, vec![spec(4)]).await;
    run(&t, &a).await;
    tie(&t, claim(4, 1), "u", ChildKind::Undo, vec![spec(14)]).await;
    for n in [2, 4] {
        snooze(&t, claim(n, 1)).await;
    }
    cancel(&t, [2]).await;
    run_in_order(&t, &a, &[14, 3]).await;
}

pub(super) async fn flow_holds_its_serial_key_until_a_failed_child_is_compensated(t: Subject) {
    let a = begin(&t, [1, 2, 3].map(|n| serial(n, "s"))).await;
    tie(&t, claim(1, 1), "c", ChildKind::Attached, vec![spec(4)]).await;
    run(&t, &a).await;
    tie(&t, claim(4, 1), "u", ChildKind::Undo, vec![spec(14)]).await;
    die(&t, 4).await;
    die(&t, 1).await;
    run_in_order(&t, &a, &[14]).await;

    assert_eq!(run(&t, &a).await, [id(2)]);
    tie(&t, claim(2, 1), "c", ChildKind::Attached, vec![spec(5)]).await;
    run(&t, &a).await;
    finish(&t.store, vec![ended(2, Disposition::Cancelled)]).await;
    assert_eq!(run(&t, &a).await, []);
    tie(&t, claim(5, 1), "u", ChildKind::Undo, vec![spec(15)]).await;
    die(&t, 5).await;
    run_in_order(&t, &a, &[15, 3]).await;
}

pub(super) async fn retried_descendant_of_a_compensation_can_run_under_the_held_serial_key(
    t: Subject,
) {
    let a = begin(&t, [serial(1, "s"), serial(2, "s")]).await;
    tie(&t, claim(1, 1), "u", ChildKind::Undo, vec![spec(11)]).await;
    die(&t, 1).await;
    run(&t, &a).await;
    for (parent, child) in [(11, spec(12)), (12, serial(13, "s"))] {
        tie(&t, claim(parent, 1), "c", ChildKind::Attached, vec![child]).await;
        run(&t, &a).await;
    }
    die(&t, 13).await;
    die(&t, 12).await;
    assert!(retry(&t, 13).await && retry(&t, 12).await);
    assert_eq!(run(&t, &a).await, [id(12), id(13)]);
}

pub(super) async fn serial_key_stays_held_if_a_flow_and_its_child_fail_together(t: Subject) {
    let a = begin(&t, [1, 2].map(|n| serial(n, "s"))).await;
    tie(&t, claim(1, 1), "c", ChildKind::Attached, vec![spec(3)]).await;
    run(&t, &a).await;
    tie(&t, claim(3, 1), "u", ChildKind::Undo, vec![spec(13)]).await;
    finish(&t.store, [1, 3].map(|n| ended(n, Disposition::Dead("no".into()))).into()).await;
    run_in_order(&t, &a, &[13, 2]).await;
}

pub(super) async fn compensation_blocks_its_serial_key_only_after_earlier_compensations_finish(
    t: Subject,
) {
    let a = begin(&t, [serial(1, "own"), serial(2, "own")]).await;
    for undo in [serial(13, "s"), serial(12, "s"), spec(11)] {
        tie(&t, claim(1, 1), &undo.id.to_string(), ChildKind::Undo, vec![undo]).await;
    }
    die(&t, 1).await;
    assert_eq!(run(&t, &a).await, [id(11)]);
    let record = ask(&t.store, ReadJob { job: id(12) }).await.unwrap().unwrap();
    assert_eq!(record.spec.terms.serial.as_deref(), Some("s"));
    let ancestry = ask(&t.store, ReadAncestry { job: id(12) }).await.unwrap();
    assert_eq!(ancestry.key, Some(("default".into(), "s".into())));

    put(&t, [3, 4, 5].map(|n| serial(n, "s"))).await;
    run_in_order(&t, &a, &[3]).await;
    assert_eq!(run(&t, &a).await, [id(4)]);
    die(&t, 11).await;
    assert_eq!(run(&t, &a).await, []);
    die(&t, 4).await;
    run_in_order(&t, &a, &[12, 5, 13, 2]).await;
}

pub(super) async fn compensation_message_does_not_block_its_actor_while_a_child_still_runs(
    t: Subject,
) {
    let a = running(&t).await;
    tie(&t, claim(1, 1), "u", ChildKind::Undo, vec![message(11, "k")]).await;
    tie(&t, claim(1, 1), "c", ChildKind::Attached, vec![spec(2)]).await;
    run(&t, &a).await;
    die(&t, 1).await;
    assert_eq!(next(&t, &a, "k").await, "Nothing");
    die(&t, 2).await;
    assert_eq!(next(&t, &a, "k").await, "started 11, token 1, attempt 1");
}

pub(super) async fn compensation_that_ends_while_blocked_is_retried_under_its_serial_key(
    t: Subject,
) {
    let a = begin(&t, [spec(1), serial(2, "s")]).await;
    let mut expires = serial(13, "s");
    expires.terms.expires = Some(at(5));
    for undo in [expires, serial(12, "s"), spec(11)] {
        tie(&t, claim(1, 1), &undo.id.to_string(), ChildKind::Undo, vec![undo]).await;
    }
    die(&t, 1).await;
    cancel(&t, [12]).await;
    t.clock.advance(9 * MS);
    renew(&t.store, &a).await.unwrap();
    run_in_order(&t, &a, &[11]).await;
    for n in [13, 12] {
        assert!(retry(&t, n).await);
        assert_eq!(run(&t, &a).await, []);
    }
    die(&t, 2).await;
    assert_eq!(run(&t, &a).await, [id(12)]);
}
