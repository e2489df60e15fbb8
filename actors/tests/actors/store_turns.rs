//! Tests the writes and notices that actors' turns cause in the memory and SQLite stores.

use std::fs;

use futures_util::FutureExt;
use meshwork_actors::runtime::fair::StartFair;
use meshwork_actors::store::memory::MemoryStore;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_actors::store::sqlite::{SqliteOptions, SqliteStore};
use meshwork_protocol::dispatch::notice::Notice;
use meshwork_protocol::job::Prerequisite;
use meshwork_protocol::store::actors::turns::{CloseOutcome, CloseTurn, NextWork};
use meshwork_test_support::stores::turn_requests::*;
use meshwork_test_support::stores::*;
use rusqlite::Connection;

#[test_macros::actix]
async fn turns_that_change_nothing_write_nothing_to_the_log() {
    let t = Subject::sqlite();
    let [a] = register(&t.store, ["a"]).await;
    let jobs = [message(1, "held"), message(2, "held"), timer(3, "due", 0)];
    insert(&t.store, &a, jobs.map(|job| unclaimed(job, "a")).into()).await;
    open(&t.store, &a, claiming("held")).await;
    let empty = "PRAGMA wal_checkpoint(TRUNCATE)";
    Connection::open(t.path()).unwrap().query_row(empty, [], |_| Ok(())).unwrap();
    for key in ["held", "due", "idle"] {
        open(&t.store, &a, claiming(key)).await;
        let stale = CloseTurn { known: 1, ..calling(4, key) };
        assert_eq!(close(&t.store, &a, stale).await, CloseOutcome::Conflict);
    }
    assert_eq!(fs::metadata(t.path().with_extension("db-wal")).unwrap().len(), 0);
}

#[test_macros::actix]
async fn resetting_a_timer_deletes_the_rows_of_the_old_timer() {
    let t = Subject::sqlite();
    let [a] = register(&t.store, ["a"]).await;
    for n in 1..9 {
        let (voids, jobs) = (vec![id(n - 1)], vec![unclaimed(timer(n, "k", 9), "a")]);
        close(
            &t.store,
            &a,
            CloseTurn { deleted_timers: voids, jobs, ..CloseTurn::new(actor("k"), 0) },
        )
        .await;
    }
    let file = Connection::open(t.path()).unwrap();
    for table in ["jobs", "job_states", "meshwork_timers"] {
        let count = format!("SELECT count(*) FROM {table}");
        assert_eq!(file.query_row(&count, [], |row| row.get(0)), Ok(1), "{table}");
    }
}

#[test_macros::actix]
async fn direct_actor_calls_cannot_overtake_messages_in_the_inbox_table() {
    let t = Subject::sqlite();
    let [a] = register(&t.store, ["a"]).await;
    let file = Connection::open(t.path()).unwrap();
    let send = |key: &str| {
        let job = format!(r#"{{"handler":"digest","serial":"{key}","key":"{key}","pinned":true}}"#);
        file.execute("INSERT INTO meshwork_inbox (job) VALUES (?1)", [job]).unwrap();
    };
    send("k");
    let call = CloseTurn { unread: Some(0), ..calling(1, "k") };
    assert_eq!(close(&t.store, &a, call).await, CloseOutcome::Conflict);
    send("l");
    assert_eq!(open(&t.store, &a, reading("l")).await.next, NextWork::Blocked);
}

#[test_macros::actix]
async fn actor_turn_sends_a_nudge_only_when_a_dependent_job_is_unblocked() {
    let folder = tempfile::tempdir().unwrap();
    let mut sqlite =
        SqliteStore::open(folder.path().join("db"), &SqliteOptions::default()).unwrap();
    let mut memory = MemoryStore::default();
    for (mut notices, store) in [
        (sqlite.notices().unwrap(), StoreHandle::of(&sqlite.start_fair().into_addr())),
        (memory.notices(), StoreHandle::of(&memory.start_fair().into_addr())),
    ] {
        let ([a], mut dependant) = (register(&store, ["a"]).await, spec(3));
        dependant.terms.after = Some([Prerequisite { job: id(2), must_succeed: true }].into());
        let jobs = [message(1, "k"), message(2, "k"), dependant];
        insert(&store, &a, jobs.map(|job| unclaimed(job, "a")).into()).await;
        for n in [1, 2] {
            open(&store, &a, claiming("k")).await;
            let (leader, jobs) =
                (Some((claim(n, 1), answer(n))), vec![unclaimed(spec(n + 3), "a")]);
            close(&store, &a, CloseTurn { leader, jobs, ..CloseTurn::new(actor("k"), 0) }).await;
            let notice = notices.next().now_or_never().flatten();
            assert_eq!(matches!(notice, Some(Notice::Nudge(_))), n == 2, "{notice:?}");
        }
        store.close().await;
    }
}
