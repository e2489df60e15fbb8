//! The output of jobs.

use meshwork_protocol::output::limits::{OUTPUT_BYTES_MAX, PAGE_BYTES, PAGE_CHUNKS_MAX};
use meshwork_protocol::store::output::Appended::{NotOwner, Stored};
use meshwork_protocol::store::output::{AppendOutput, ReadOutput, ReadOutputEnds, Wanted};
use meshwork_protocol::store::runs::ReadFlow;

use super::flow_fixtures::{begin, delete, die, retry, running};
use crate::stores::*;

async fn page(t: &Subject, wanted: Wanted) -> Vec<u64> {
    let chunks = ask(&t.store, ReadOutput { job: id(1), wanted }).await.unwrap();
    assert!(chunks.iter().all(|it| *it == output_chunk(it.next, it.bytes)), "{chunks:?}");
    chunks.iter().map(|it| it.next).collect()
}

pub(super) async fn only_the_running_owner_appends_output_and_only_once(t: Subject) {
    let a = begin(&t, [spec(1), spec(2)]).await;
    insert(&t.store, &a, vec![claimed(3, &a)]).await;
    let claims = [claim(9, 1), claim(1, 1), claim(2, 2), claim(3, 1)];
    for _ in 0..2 {
        let chunks = claims.map(|it| (it, output_chunk(2, 9))).to_vec();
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
    assert_eq!(page(&t, Wanted::All(0)).await, [2]);
}

pub(super) async fn output_is_paged_trimmed_and_deleted_with_its_job(t: Subject) {
    let a = running(&t).await;
    for (next, bytes) in [(2, 1), (3, 2), (6, PAGE_BYTES + 1), (8, PAGE_BYTES + 2)] {
        append_output(&t.store, claim(1, 1), next, bytes).await;
    }
    for (wanted, expected) in [
        (Wanted::All(1), vec![2, 3, 6]),
        (Wanted::All(2), vec![3, 6, 8]),
        (Wanted::All(u64::MAX), vec![]),
        (Wanted::Outline(0), vec![2, 6]),
        (Wanted::Last, vec![8]),
    ] {
        assert_eq!(page(&t, wanted).await, expected, "{wanted:?}");
    }
    let many = (9..)
        .take(PAGE_CHUNKS_MAX + 1)
        .map(|next| (claim(1, 1), output_chunk(next, OUTPUT_BYTES_MAX + 2)));
    ask(&t.store, AppendOutput { chunks: many.collect() }).await.unwrap();
    assert_eq!(page(&t, Wanted::All(0)).await, [3, 6, 8]);
    assert_eq!(page(&t, Wanted::All(8)).await.len(), PAGE_CHUNKS_MAX);

    die(&t, 1).await;
    delete(&t, 1).await;
    insert(&t.store, &a, vec![claimed(1, &a)]).await;
    assert!(page(&t, Wanted::Last).await.is_empty());
}
