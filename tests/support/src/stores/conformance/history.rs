//! Tests the recorded times of attempts, the pruning of old jobs, and concurrent writes to the
//! history.

use std::time::Duration;

use futures_util::future::try_join_all;
use meshwork_actors::store::rollups::{self, RollupWriter};
use meshwork_protocol::history::{HistoryFilter, Period, Rollup};
use meshwork_protocol::job::{Disposition, JobState};
use meshwork_protocol::store::bounds::PRUNE_MAX;
use meshwork_protocol::store::jobs::attempts::AttemptDetails;
use meshwork_protocol::store::jobs::retention::requests::{ListEnded, PruneListed};
use meshwork_protocol::store::*;

use super::fixtures::*;
use crate::stores::*;

const SECOND: Duration = Duration::from_secs(1);

pub(super) async fn attempt_record_has_the_start_time_and_duration_that_its_node_measured(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, (1..=5).map(|n| claimed(n, &a)).collect()).await;
    t.clock.advance(SECOND);
    start(&t.store, &a, (1..=4).map(|n| claim(n, 1)).collect()).await;
    t.clock.advance(SECOND);
    let ends = vec![succeeded(1, 1), ended(2, Disposition::Dead("no".into())), succeeded(3, 1)];
    let run =
        |n| AttemptDetails { ahead_ms: n, ran_ms: 10 * n, log: Some(format!("[{n}]").into()) };
    ask(&t.store, Finish { runs: vec![run(1), run(2)], ..Finish::new(ends) }).await.unwrap();
    let mut all = Vec::new();
    for n in 1..=6 {
        let attempts = t.admin().attempts(id(n)).await.unwrap().into_iter();
        all.extend(
            attempts
                .map(|it| (it.status, it.started_ms.unwrap() - START_MS, it.duration_ms, it.log)),
        );
    }
    let expected = [
        (JobState::Succeeded, 1_001, Some(10), None),
        (JobState::Failed, 1_002, Some(20), Some("[2]".into())),
        (JobState::Succeeded, 1_000, Some(1_000), None),
        (JobState::Running, 1_000, None, None),
    ];
    assert_eq!(all, expected);
}

pub(super) async fn pruning_page_does_not_split_jobs_with_the_same_finish_time(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, (1..=4).map(|n| claimed(n, &a)).collect()).await;
    start(&t.store, &a, (1..=4).map(|n| claim(n, 1)).collect()).await;
    for jobs in [1..=2, 3..=3, 4..=4] {
        finish(&t.store, jobs.map(|n| succeeded(n, 1)).collect()).await;
        t.clock.advance(SECOND);
    }
    for (from_ms, max, expected) in
        [(0, 1, 1..=2), (START_MS + 1, 9, 3..=3), (2 * START_MS, 9, 1..=3)]
    {
        let mut jobs =
            ask(&t.store, ListEnded { state: JobState::Succeeded, age: 2 * SECOND, from_ms, max })
                .await
                .unwrap();
        jobs.sort();
        assert!(jobs.iter().map(|it| it.id).eq(expected.map(id)), "{jobs:?}");
        assert_eq!([jobs[0].handler.as_str(), jobs[0].queue.as_str()], ["digest", "default"]);
    }
    for (state, deleted) in [(JobState::Dead, vec![]), (JobState::Succeeded, vec![id(2)])] {
        let prune = PruneListed { state, until_ms: START_MS, jobs: vec![id(2), id(3), id(9)] };
        assert_eq!(
            ask(&t.store, prune).await,
            Ok(deleted),
            "a job that has finished since is kept"
        );
    }
}

pub(super) async fn concurrent_additions_to_the_history_each_count_once(t: Subject) {
    let add = async |failed| {
        let (mut writer, mut addition) = (RollupWriter::default(), Rollup::default());
        addition.at_ms = START_MS;
        addition.queues.update("h", "q", |it| it.failed = failed);
        writer.add(addition);
        writer.flush(&t.store, START_MS).await
    };
    try_join_all([1, 10, 100, 1_000].map(add)).await.unwrap();
    for period in Period::ALL {
        let history = serde_json::json!(
            rollups::read(&t.store, period, &HistoryFilter::default()).await.unwrap()
        );
        assert_eq!(history["points"].as_array().unwrap().last().unwrap()["failed"], 1_111);
    }
}

pub(super) async fn prerequisite_is_pruned_once_no_dependant_needs_it(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let (max, last) = (PRUNE_MAX, PRUNE_MAX as u64 + 3);
    insert(&t.store, &a, vec![claimed(2, &a)]).await;
    insert(&t.store, &a, vec![unclaimed(after(1, &[(2, true)]), "a")]).await;
    insert(&t.store, &a, (3..=last).map(|n| claimed(n, &a)).collect()).await;
    for jobs in [2..=2, 3..=last] {
        start(&t.store, &a, jobs.clone().map(|n| claim(n, 1)).collect()).await;
        finish(&t.store, jobs.map(|n| succeeded(n, 1)).collect()).await;
        t.clock.advance(SECOND);
    }
    let prune = Prune { state: JobState::Succeeded, age: SECOND, max };
    assert_eq!(ask(&t.store, prune).await, Ok(max));
    ask(&t.store, Cancel { jobs: vec![id(1)] }).await.unwrap();
    assert_eq!(ask(&t.store, prune).await, Ok(2));
}
