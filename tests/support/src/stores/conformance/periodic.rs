//! Stored schedules.

use std::time::Duration;

use futures_util::future::join_all;
use meshwork_protocol::job::{JobSpec, JobState, schedule_origin};
use meshwork_protocol::schedule::key;
use meshwork_protocol::store::limits::rules::Limit;
use meshwork_protocol::store::*;

use super::limit_costs::with_costs;
use super::mesh_limits::set_limit;
use crate::stores::*;

fn swap(key: &str, expected: Option<i64>, version: i64) -> SwapSchedule {
    let record = Some(format!("it's {version}"));
    SwapSchedule {
        key: key.into(),
        expected,
        version,
        record,
        index: ScheduleIndex::default(),
        is_edit: true,
        insert: None,
    }
}

/// Returns a request that advances the schedule `k` and enqueues job `n`.
fn tick(expected: i64, version: i64, n: u64) -> SwapSchedule {
    let insert = Insert { owner: owner("nobody", 0), jobs: vec![unclaimed(spec(n), "a")] };
    SwapSchedule { is_edit: false, insert: Some(insert), ..swap("k", Some(expected), version) }
}

/// Reads schedules. Returns the store's edition (the version of its latest edit), and each
/// schedule's key and version.
async fn read(t: &Subject) -> (i64, Vec<(String, i64)>) {
    let read = ask(&t.store, ReadSchedules::first(9)).await.unwrap();
    assert_eq!(read.now_ms, START_MS);
    assert!(read.rows.iter().all(|row| row.record == format!("it's {}", row.version)));
    assert_eq!(read.has_schedules, !read.rows.is_empty());
    (read.edition, read.rows.into_iter().map(|row| (row.key, row.version)).collect())
}

pub(super) async fn schedule_is_written_only_if_it_still_has_the_expected_version(t: Subject) {
    let swapped = async |swap| ask(&t.store, swap).await.unwrap() == Swapped::Yes;
    let removal = |expected| SwapSchedule { record: None, ..swap("k", expected, 9) };
    assert!(!swapped(swap("k", Some(1), 2)).await);
    assert!(!swapped(removal(None)).await);
    assert_eq!(read(&t).await, (0, vec![]));
    assert!(swapped(swap("k", None, 1)).await);
    assert!(swapped(swap("k", None, 1)).await, "a repeat recognizes its own write");
    assert!(!swapped(swap("k", None, 2)).await);
    assert!(swapped(swap("k", Some(1), -3)).await);
    assert!(!swapped(swap("k", Some(1), 4)).await);
    assert!(!swapped(removal(Some(1))).await);
    assert_eq!(read(&t).await, (-3, vec![("k".into(), -3)]));
    assert!(swapped(removal(Some(-3))).await);
    assert_eq!(read(&t).await, (9, vec![]));
}

pub(super) async fn only_an_edit_changes_the_edition_of_schedules(t: Subject) {
    for request in [swap("k", None, 1), swap("meshwork 'x'", None, 2), tick(1, 3, 1)] {
        assert_eq!(ask(&t.store, request).await, Ok(Swapped::Yes));
    }
    assert_eq!(read(&t).await, (2, vec![("k".into(), 3), ("meshwork 'x'".into(), 2)]));
}

pub(super) async fn schedules_are_selected_by_each_of_their_indexes(t: Subject) {
    use ScheduleSelection::{Ahead, Alerts, Declared, Due, Keys, Named};

    let [ax, ay, bx, cz] = ["a x h", "a y h", "a-b x h", "é z h"];
    for (name, ms) in [(cz, None), (bx, Some(0)), (ay, Some(0)), (ax, Some(5))] {
        let at = ms.map(|ms| START_MS + ms);
        let (due_ms, cursor_ms, alert_ms) = (at, at.map(|ms| ms - 100), at.map(|ms| ms + 1));
        let index = ScheduleIndex {
            name: key::split(name).1.into(),
            is_declared: ms.is_none(),
            due_ms,
            cursor_ms,
            alert_ms,
        };
        let request = SwapSchedule { index: index.clone(), ..swap(name, None, 1) };
        assert_eq!(ask(&t.store, request).await, Ok(Swapped::Yes));
        assert_eq!(ask(&t.store, ReadSchedules::one(name)).await.unwrap().rows[0].index, index);
    }
    let check = async |selection: ScheduleSelection, max, expected: &[&str]| {
        let read =
            ask(&t.store, ReadSchedules { selection: selection.clone(), max }).await.unwrap();
        assert_eq!(Vec::from_iter(read.rows.iter().map(|row| &row.key)), expected, "{selection:?}");
        (read.next_due_ms, read.cursor_max_ms)
    };
    let (a, due) = ("a".parse().unwrap(), |ms, key: &str| Due { after: (ms, key.into()) });
    check(Keys(vec![bx.into(), "unknown".into(), ax.into()]), 9, &[ax, bx]).await;
    check(Declared(vec![ay.into(), cz.into()]), 9, &[ay, cz]).await;
    check(Declared(vec![]), 9, &[cz]).await;
    check(key::listed(None, ax), 9, &[ay, bx, cz]).await;
    check(key::listed(Some(&a), ""), 9, &[ax, ay]).await;
    check(key::listed(Some(&a), ""), 1, &[ax]).await;
    check(key::listed(Some(&a), cz), 9, &[]).await;
    check(key::named(Some(&a), "x"), 9, &[ax]).await;
    check(Named("x".into()), 9, &[ax, bx]).await;
    check(Ahead(START_MS - 100), 9, &[ax]).await;
    check(Alerts, 9, &[]).await;
    assert_eq!(check(due(0, ""), 9, &[ay, bx]).await, (Some(START_MS + 5), Some(START_MS - 95)));
    t.clock.advance(Duration::from_millis(6));
    check(due(START_MS, ay), 9, &[bx, ax]).await;
    check(Alerts, 2, &[ax, bx]).await;

    // A write replaces the row's entry in every index.
    assert_eq!(ask(&t.store, swap(ax, Some(1), 2)).await, Ok(Swapped::Yes));
    assert_eq!(
        ask(&t.store, SwapSchedule { record: None, ..swap(bx, Some(1), 2) }).await,
        Ok(Swapped::Yes)
    );
    assert_eq!(check(due(0, ""), 9, &[ay]).await, (None, Some(START_MS - 100)));
    check(Alerts, 9, &[ay]).await;
    check(Named("x".into()), 9, &[]).await;
}

pub(super) async fn only_one_of_several_concurrent_writes_to_a_schedule_inserts_its_jobs(
    t: Subject,
) {
    assert_eq!(ask(&t.store, swap("k", None, 1)).await, Ok(Swapped::Yes));
    let rivals = (1..=3).map(|n| ask(&t.store, tick(1, 10 + n as i64, n)));
    assert_eq!(join_all(rivals).await, [Ok(Swapped::Yes), Ok(Swapped::No), Ok(Swapped::No)]);
    let stored = ask(&t.store, Lookup { jobs: vec![id(1), id(2), id(3)] }).await.unwrap();
    assert_eq!((stored.len(), state(&t.store, 1).await), (1, JobState::Queued));
    // A node that does not store its schedules may have enqueued the tick already.
    assert_eq!(ask(&t.store, tick(11, 12, 1)).await, Ok(Swapped::Yes));
    let [a] = register(&t.store, ["a"]).await;
    assert_eq!(claim_due(&t.store, &a, 9).await.len(), 1);
}

pub(super) async fn tick_is_stored_although_its_cost_exceeds_the_burst(t: Subject) {
    set_limit(&t, "llm", Some(Limit::new().rate(100, Duration::from_secs(1)))).await;
    assert_eq!(ask(&t.store, swap("k", None, 1)).await, Ok(Swapped::Yes));
    let job = with_costs(JobSpec { origin: schedule_origin(), ..spec(1) }, [("llm", 5_000)]);
    let insert = Some(Insert { owner: owner("nobody", 0), jobs: vec![unclaimed(job, "a")] });
    assert_eq!(ask(&t.store, SwapSchedule { insert, ..tick(1, 2, 1) }).await, Ok(Swapped::Yes));
    let [a] = register(&t.store, ["a"]).await;
    assert_eq!(claim_due(&t.store, &a, 9).await.len(), 1);
}

pub(super) async fn schedule_write_changes_nothing_if_the_unique_key_of_its_job_is_taken(
    t: Subject,
) {
    let unique = |expected, version, n| {
        let mut job = spec(n);
        job.terms.unique = Some("u".into());
        let insert = Insert { owner: owner("nobody", 0), jobs: vec![unclaimed(job, "a")] };
        SwapSchedule { insert: Some(insert), ..swap("k", Some(expected), version) }
    };
    assert_eq!(ask(&t.store, swap("k", None, 1)).await, Ok(Swapped::Yes));
    for _ in 0..2 {
        assert_eq!(ask(&t.store, unique(1, 2, 1)).await, Ok(Swapped::Yes));
    }
    assert_eq!(ask(&t.store, unique(1, 3, 2)).await, Ok(Swapped::No));
    assert_eq!(ask(&t.store, unique(2, 3, 2)).await, Ok(Swapped::KeyHeld(id(1))));
    assert_eq!(read(&t).await, (2, vec![("k".into(), 2)]));
    assert_eq!(ask(&t.store, Lookup { jobs: vec![id(2)] }).await, Ok(vec![]));
    ask(&t.store, Cancel { jobs: vec![id(1)] }).await.unwrap();
    assert_eq!(ask(&t.store, unique(2, 3, 2)).await, Ok(Swapped::Yes));
    assert_eq!(state(&t.store, 2).await, JobState::Queued);
}
