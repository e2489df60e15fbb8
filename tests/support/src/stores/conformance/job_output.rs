//! The output of jobs.

use meshwork_protocol::job::progress::Progress;
use meshwork_protocol::job::{Due, JobSpec};
use meshwork_protocol::output::bounds::{OUTPUT_BYTES_MAX, PAGE_BYTES, PAGE_CHUNKS_MAX};
use meshwork_protocol::output::polls::PollSchedule;
use meshwork_protocol::output::polls::{ACTIVE_FOR, POLL_INTERVALS};
use meshwork_protocol::store::flows::runs::ReadFlow;
use meshwork_protocol::store::jobs::output::Appended::{NotOwner, Stored};
use meshwork_protocol::store::jobs::output::{
    AppendOutput, ChunkSelection, ReadOutput, ReadOutputEnds,
};
use meshwork_protocol::store::{Cancel, NoteProgress, Reap};
use meshwork_protocol::time::Instant;

use super::fixtures::{after, expiring};
use super::flow_fixtures::{MS, begin, delete, die, retry, running};
use crate::stores::*;

async fn page(t: &Subject, wanted: ChunkSelection) -> Vec<u64> {
    let chunks = ask(&t.store, ReadOutput { job: id(1), wanted }).await.unwrap();
    assert!(chunks.iter().all(|it| *it == output_chunk(it.next, it.bytes)), "{chunks:?}");
    chunks.iter().map(|it| it.next).collect()
}

pub(super) async fn appending_output_is_idempotent_and_requires_the_claim_of_the_running_attempt(
    t: Subject,
) {
    let a = begin(&t, [spec(1), spec(2)]).await;
    insert(&t.store, &a, vec![claimed(3, &a)]).await;
    let claims = [claim(9, 1), claim(1, 1), claim(2, 2), claim(3, 1)];
    for _ in 0..2 {
        let chunks = claims.map(|it| (it, output_chunk(2, 9), 0)).to_vec();
        assert_eq!(
            ask(&t.store, AppendOutput { chunks }).await.unwrap(),
            [NotOwner, Stored, NotOwner, NotOwner]
        );
    }
    let jobs = claims.map(|it| it.job).to_vec();
    assert_eq!(
        ask(&t.store, ReadOutputEnds { jobs }).await.unwrap(),
        [None, Some(2), Some(0), Some(0)]
    );
    for n in [1, 2] {
        die(&t, n).await;
        assert_eq!(append_output(&t.store, claim(n, 1), 3, 10).await, NotOwner);
        assert!(retry(&t, n).await);
        assert_eq!(claim_due(&t.store, &a, 1).await[0].has_steps, n == 1);
        assert_eq!(ask(&t.store, ReadFlow { job: id(n) }).await.unwrap().has_output, n == 1);
    }
    assert_eq!(page(&t, ChunkSelection::All(0)).await, [2]);
}

pub(super) async fn output_is_paged_trimmed_and_deleted_with_its_job(t: Subject) {
    let a = running(&t).await;
    for (next, bytes) in [(2, 1), (3, 2), (6, PAGE_BYTES + 1), (8, PAGE_BYTES + 2)] {
        append_output(&t.store, claim(1, 1), next, bytes).await;
    }
    for (wanted, expected) in [
        (ChunkSelection::All(1), vec![2, 3, 6]),
        (ChunkSelection::All(2), vec![3, 6, 8]),
        (ChunkSelection::All(u64::MAX), vec![]),
        (ChunkSelection::Outline(0), vec![2, 6]),
        (ChunkSelection::Last, vec![8]),
    ] {
        assert_eq!(page(&t, wanted).await, expected, "{wanted:?}");
    }
    let many = (9..)
        .take(PAGE_CHUNKS_MAX + 1)
        .map(|next| (claim(1, 1), output_chunk(next, OUTPUT_BYTES_MAX + 2), 2));
    ask(&t.store, AppendOutput { chunks: many.collect() }).await.unwrap();
    assert_eq!(page(&t, ChunkSelection::All(0)).await, [3, 6, 8]);
    assert_eq!(page(&t, ChunkSelection::All(8)).await.len(), PAGE_CHUNKS_MAX);

    die(&t, 1).await;
    delete(&t, 1).await;
    insert(&t.store, &a, vec![claimed(1, &a)]).await;
    assert!(page(&t, ChunkSelection::Last).await.is_empty());
}

pub(super) async fn polling_job_revisions_detects_each_changed_job_among_many_idle_ones(
    t: Subject,
) {
    const JOBS: u64 = 300;
    let later = |job: JobSpec| JobSpec { due: Due::After { ms: 3_600_000 }, ..job };
    let a = begin(&t, [1, 2, 3].map(spec)).await;
    let jobs = [after(4, &[(1, true)]), after(5, &[(2, true)]), expiring(6, Due::After { ms: 5 })];
    let jobs = jobs.into_iter().chain((7..=JOBS).map(spec).map(later));
    insert(&t.store, &a, jobs.map(|job| unclaimed(job, "a")).collect()).await;

    let (mut schedule, mut now) = (PollSchedule::default(), Instant::ZERO + ACTIVE_FOR);
    (1..=JOBS).for_each(|n| schedule.activate(Instant::ZERO, id(n)));
    schedule.take_polls(now);
    let mut changed = async || {
        now = now + POLL_INTERVALS.1;
        let check = schedule.take_checks(now).remove(0);
        let found = ask(&t.store, check.clone()).await.unwrap();
        let jobs = schedule.checked(&check.jobs, &found);
        Vec::from_iter((1..=JOBS).filter(|n| jobs.contains(&id(*n))))
    };
    assert_eq!(changed().await, Vec::from_iter(1..=JOBS));
    assert!(changed().await.is_empty());
    for n in [1, 2] {
        append_output(&t.store, claim(1, 1), n, n).await;
        assert_eq!(changed().await, [1], "output");
        let progress = [(claim(2, 1), Progress::new(n, 2, ""))].into();
        ask(&t.store, NoteProgress { progress }).await.unwrap();
        assert_eq!(changed().await, [2], "progress");
    }
    t.clock.advance(5 * MS);
    claim_due(&t.store, &a, 9).await;
    assert_eq!(changed().await, [6], "expiry");
    finish(&t.store, vec![succeeded(1, 1)]).await;
    claim_due(&t.store, &a, 9).await;
    assert_eq!(changed().await, [1, 4], "a released dependant");
    die(&t, 2).await;
    assert_eq!(changed().await, [2, 5], "a cancelled dependant");
    ask(&t.store, Cancel { jobs: vec![id(7), id(JOBS)] }).await.unwrap();
    assert_eq!(changed().await, [7, JOBS], "cancelling");
    assert!(retry(&t, 7).await);
    assert_eq!(changed().await, [7], "retrying");
    delete(&t, JOBS).await;
    assert_eq!(changed().await, [JOBS], "deleting");
    ask(&t.store, Reap { owner: a, renewals: 0, ended: true }).await.unwrap();
    assert!(changed().await.contains(&3), "reaping");
}
