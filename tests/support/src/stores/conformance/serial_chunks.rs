//! Tests serial chunks, and the versioned states that are stored per serial key.

use std::sync::Arc;

use futures_util::future::{join, join_all};
use meshwork_protocol::job::{Due, JobSpec, JobState, Recorded};
use meshwork_protocol::store::actors::state::{State, StateKey};
use meshwork_protocol::store::jobs::serial_chunks::{
    CommitSerialChunk, Committed, ReadSerialChunk,
};
use meshwork_protocol::store::*;

use super::fixtures::*;
use crate::stores::turn_requests::version;
use crate::stores::*;

const DONE: Committed = Committed::Done { skipped: Vec::new() };

fn key() -> StateKey {
    StateKey::of(&serial(1, "k")).unwrap()
}

pub(super) async fn serial_chunk_commit_is_atomic_and_idempotent(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let later = JobSpec { due: Due::After { ms: 9 }, ..serial(5, "k") };
    let jobs =
        (1..5).map(|n| serial(n, "k")).chain([later, serial(6, "k"), after(7, &[(2, true)])]);
    insert(
        &t.store,
        &a,
        jobs.map(|it| NewJob { claim: true, start: true, ..unclaimed(it, "a") }).collect(),
    )
    .await;
    start(&t.store, &a, vec![claim(1, 1)]).await;
    let read = async || {
        ask(&t.store, ReadSerialChunk { max: 9, ..ReadSerialChunk::state(key()) }).await.unwrap()
    };
    assert_eq!(read().await, (version(0), (2..5).map(|n| serial(n, "k").into()).collect()));

    cancel(&t, [3]).await;
    let commit = async |token, known, follower| {
        let turn = CommitSerialChunk {
            leader: Some((claim(1, token), "1".into())),
            followers: vec![(id(follower), "2".into())],
            change: Some((key(), known, version(-7))),
        };
        ask(&t.store, turn).await.unwrap()
    };
    let refused = [commit(2, 0, 2).await, commit(1, 5, 2).await, commit(1, 0, 3).await];
    assert_eq!(refused, [Committed::NotOwner, Committed::Conflict, Committed::Conflict]);
    assert_eq!((read().await.0, claim_due(&t.store, &a, 9).await), (version(0), vec![]));

    assert_eq!([commit(1, 0, 2).await, commit(1, 0, 2).await], [DONE; 2]);
    assert_eq!(
        recorded(&t, [1, 2]).await,
        ["1", "2"].map(|it| Some(Recorded::Succeeded(it.into())))
    );
    let mut due = brief(&claim_due(&t.store, &a, 9).await);
    due.sort_unstable();
    assert_eq!(due, [4, 7].map(|n| (id(n), 1, 1)));
    assert_eq!(
        (read().await, state(&t.store, 6).await),
        ((version(-7), vec![]), JobState::Scheduled)
    );
}

pub(super) async fn state_of_a_serial_key_changes_only_if_the_writer_knows_its_current_version(
    t: Subject,
) {
    let mut stored = 0;
    for (known, new) in
        [(0, 0), (0, 1), (0, 2), (0, 0), (1, 1), (2, 0), (1, 3), (1, 1), (3, 0), (3, 4)]
    {
        let swap = CommitSerialChunk {
            change: Some((key(), known, version(new))),
            ..CommitSerialChunk::default()
        };
        let expected = if known == stored { (DONE, new) } else { (Committed::Conflict, stored) };
        stored = expected.1;
        assert_eq!(ask(&t.store, swap).await, Ok(expected.0));
        assert_eq!(
            ask(&t.store, ReadSerialChunk::state(key())).await,
            Ok((version(stored), vec![]))
        );
        let cached =
            ask(&t.store, ReadSerialChunk { known: stored, ..ReadSerialChunk::state(key()) }).await;
        assert_eq!(cached.unwrap().0, State { version: stored, record: None });
    }
}

pub(super) async fn concurrent_commits_of_serial_chunks_succeed_or_fail_independently(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let job = |n: u64| serial(n, &(n % 10).to_string());
    let key = |n| StateKey::of(&job(n)).unwrap();
    for n in 1..=5 {
        insert(
            &t.store,
            &a,
            [n, n + 10].map(|n| NewJob { claim: true, ..unclaimed(job(n), "a") }).into(),
        )
        .await;
        assert_eq!(start(&t.store, &a, vec![claim(n, 1)]).await, [true]);
        let create = CommitSerialChunk {
            change: Some((key(n), 0, version(1))),
            ..CommitSerialChunk::default()
        };
        assert_eq!(ask(&t.store, create).await, Ok(DONE));
    }
    // Each case is a job, its fencing token, the state version that it has read, and the expected
    // result of its commit. The last commit is sent twice.
    let turns = [
        (1, 1, 1, DONE),
        (2, 2, 1, Committed::NotOwner),
        (3, 1, 7, Committed::Conflict),
        (4, 1, 1, DONE),
        (5, 1, 1, DONE),
        (5, 1, 1, DONE),
    ];
    let check = async |(n, token, known, outcome): (u64, _, _, _)| {
        let result = n.to_string().into();
        let (stored, recorded_as) = if outcome == DONE {
            (2, Some(Recorded::Succeeded(Arc::clone(&result))))
        } else {
            (1, None)
        };
        let turn = CommitSerialChunk {
            leader: Some((claim(n, token), result)),
            change: Some((key(n), known, version(2))),
            ..CommitSerialChunk::default()
        };
        assert_eq!(ask(&t.store, turn).await, Ok(outcome), "job {n}");
        assert_eq!(ask(&t.store, ReadSerialChunk::state(key(n))).await.unwrap().0, version(stored));
        assert_eq!(recorded(&t, [n]).await, [recorded_as]);
    };
    join_all(turns.map(check)).await;
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [11, 14, 15].map(|n| (id(n), 1, 1)));
}

pub(super) async fn claim_finds_jobs_with_serial_keys_that_were_inserted_just_before_it(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    for keys in [2, 20] {
        let job = |n| unclaimed(serial(n, &format!("{keys}/{}", n % keys)), "a");
        let inserted = insert(&t.store, &a, (keys..3 * keys).map(job).collect());
        let (_, claimed) = join(inserted, claim_due(&t.store, &a, 99)).await;
        assert_eq!(brief(&claimed), (keys..2 * keys).map(|n| (id(n), 1, 1)).collect::<Vec<_>>());
    }
}
