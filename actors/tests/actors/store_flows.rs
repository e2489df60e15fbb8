//! Tests the notices about new mailbox entries, and unreadable and migrated flows in a SQLite store.

use std::path::Path;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use meshwork_actors::runtime::fair::StartFair;
use meshwork_actors::store::memory::MemoryStore;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_actors::store::sqlite::{SqliteOptions, SqliteStore};
use meshwork_protocol::dispatch::notice::Notice;
use meshwork_protocol::id::{JobId, Owner};
use meshwork_protocol::job::{ClaimedJob, Disposition, JobState};
use meshwork_protocol::store::flows::mailbox::{ChildKind, MailSource};
use meshwork_protocol::store::flows::runs::{Rewind, Rewound};
use meshwork_protocol::store::jobs::retry::RetryRefusal;
use meshwork_protocol::store::limits::rules::{Limit, LimitTarget, SetLimit};
use meshwork_protocol::store::*;
use meshwork_test_support::stores::*;
use rusqlite::Connection;

async fn tie(store: &StoreHandle, parent: u64, tie: ChildKind, jobs: &[u64]) {
    let step = SaveStep::new(claim(parent, 1), &jobs[0].to_string(), StepValue::Result("0".into()));
    let jobs = jobs.iter().map(|n| unclaimed(spec(*n), "a")).collect();
    assert_eq!(ask(store, SaveStep { jobs, child_kind: tie, ..step }).await, Ok(Saved::Stored));
}

async fn run(store: &StoreHandle, owner: &Owner) -> Vec<JobId> {
    let jobs = claim_due(store, owner, 99).await;
    start(store, owner, jobs.iter().map(ClaimedJob::claim).collect()).await;
    jobs.iter().map(|job| job.spec.id).collect()
}

async fn die(store: &StoreHandle, n: u64) {
    let ended = FinishedAttempt { claim: claim(n, 1), disposition: Disposition::Dead("no".into()) };
    assert_eq!(finish(store, vec![ended]).await, [true]);
}

#[test_macros::actix]
async fn store_notifies_only_a_running_job_of_signals_and_finished_children() {
    let folder = tempfile::tempdir().unwrap();
    let mut memory = MemoryStore::default();
    let mut sqlite =
        SqliteStore::open(folder.path().join("jobs.db"), &SqliteOptions::default()).unwrap();
    for (mut notices, store) in [
        (memory.notices(), StoreHandle::of(&memory.start_fair().into_addr())),
        (sqlite.notices().unwrap(), StoreHandle::of(&sqlite.start_fair().into_addr())),
    ] {
        let [a] = register(&store, ["a"]).await;
        insert(&store, &a, vec![unclaimed(spec(1), "a")]).await;
        ask(&store, signal(1, "early", 0)).await.unwrap();
        run(&store, &a).await;
        tie(&store, 1, ChildKind::Attached, &[2, 3]).await;
        run(&store, &a).await;
        die(&store, 2).await;
        ask(&store, signal(1, "a", 0)).await.unwrap();
        die(&store, 3).await;
        let all = std::iter::from_fn(|| notices.next().now_or_never()?);
        let mail: Vec<_> = all.filter(|it| matches!(it, Notice::Mail { .. })).collect();
        let notice =
            |text: &str| Notice::Mail { job: id(1), source: MailSource(text.into()).digest() };
        assert_eq!(mail, ["signal a", "children 2"].map(notice));
    }
}

#[test_macros::actix]
async fn unreadable_flow_cancels_a_child_that_is_in_the_same_claim() {
    for case in 0..16 {
        let [is_limited, is_child_first, starts, is_index_damaged] =
            [1, 2, 4, 8].map(|bit| case & bit != 0);
        let t = Subject::sqlite();
        let [a] = register(&t.store, ["a"]).await;
        if is_limited {
            let limit = Some(Limit::new().concurrency(99));
            let set = SetLimit { target: LimitTarget::handler("*"), limit, is_default: false };
            ask(&t.store, set).await.unwrap();
        }
        insert(&t.store, &a, vec![unclaimed(spec(1), "a")]).await;
        run(&t.store, &a).await;
        tie(&t.store, 1, ChildKind::Undo, &[9]).await;
        tie(&t.store, 1, ChildKind::Attached, &[2]).await;
        let unstart = Unstart { owner: a.clone(), claims: vec![claim(1, 1)], due_for: None };
        assert_eq!(ask(&t.store, unstart).await, Ok(1));
        insert(&t.store, &a, vec![unclaimed(spec(3), "a")]).await;
        let (table, priority) = (
            if is_index_damaged { "job_states" } else { "jobs" },
            if is_child_first { 1 } else { -1 },
        );
        let changes = format!(
            "UPDATE {table} SET tenant = 'not a name' WHERE seq = 1;
            UPDATE job_states SET priority = {priority} WHERE seq = 2"
        );
        Connection::open(t.path()).unwrap().execute_batch(&changes).unwrap();

        let start_max = if starts { 9 } else { 0 };
        let request =
            ClaimDue { owner: a.clone(), max: 9, start: start_max, except: Default::default() };
        let jobs = ask(&t.store, request).await.unwrap();
        start(&t.store, &a, jobs.iter().map(ClaimedJob::claim).collect()).await;
        // A child that has started runs until its node learns of the cancellation.
        let (child, to_cancel) = match starts {
            true => (JobState::Running, vec![claim(2, 1)]),
            false => (JobState::Cancelled, Vec::new()),
        };
        let states = join_all([1, 2, 3].map(|n| state(&t.store, n))).await;
        assert_eq!(states, [JobState::Dead, child, JobState::Running], "case {case}");
        assert_eq!(renew(&t.store, &a).await, Ok(to_cancel), "case {case}");
    }
}

#[test_macros::actix]
async fn sqlite_notifies_a_node_of_signals_that_another_process_sends_to_running_jobs() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("jobs.db");
    let mut sqlite = SqliteStore::open(&path, &SqliteOptions::default()).unwrap();
    let mut notices = sqlite.notices().unwrap();
    let (store, other) = (StoreHandle::of(&sqlite.start_fair().into_addr()), open(&path));
    let [a] = register(&store, ["a"]).await;
    insert(&store, &a, vec![unclaimed(spec(1), "a")]).await;
    run(&store, &a).await;
    insert(&store, &a, vec![unclaimed(spec(2), "a")]).await;
    for name in ["first", "second"] {
        ask(&other, signal(2, name, 0)).await.unwrap();
        ask(&other, signal(1, name, 0)).await.unwrap();
        let notice = actix_rt::time::timeout(Duration::from_secs(30), notices.next()).await;
        let source = MailSource(format!("signal {name}")).digest();
        assert_eq!(notice, Ok(Some(Notice::Mail { job: id(1), source })));
    }
}

fn open(path: &Path) -> StoreHandle {
    let store = SqliteStore::open(path, &SqliteOptions::default()).unwrap();
    StoreHandle::of(&store.start_fair().into_addr())
}

/// Reverts the file to schema version 8, applies `changes`, and reopens the store.
async fn migrate(store: StoreHandle, path: &Path, changes: &str) -> StoreHandle {
    store.close().await;
    let revert = "
        ALTER TABLE job_states DROP failing_ms; ALTER TABLE jobs DROP first_arguments;
        ALTER TABLE job_states DROP named_by; ALTER TABLE job_states DROP named_run;
        DROP INDEX meshwork_tenant_jobs; DROP INDEX meshwork_tenant_set_aside;
        DROP INDEX meshwork_resuming; ALTER TABLE job_states DROP postponement;
        ALTER TABLE handler_defaults DROP has_failure_handler;
        DROP TABLE meshwork_limit_pauses; DROP TABLE meshwork_tenant_weights; ALTER TABLE store DROP weights_version;
        DROP INDEX meshwork_schedule_names; DROP INDEX meshwork_declared_schedules; DROP INDEX meshwork_due_schedules;
        DROP INDEX meshwork_schedule_cursors; DROP INDEX meshwork_schedule_alerts;
        ALTER TABLE schedules DROP name; ALTER TABLE schedules DROP is_declared; ALTER TABLE schedules DROP due_ms;
        ALTER TABLE schedules DROP cursor_ms; ALTER TABLE schedules DROP alert_ms;
        ALTER TABLE job_states DROP limit_costs;
        ALTER TABLE limit_wakes DROP saved_tokens; ALTER TABLE limit_wakes DROP saved_until_ms; ALTER TABLE limit_wakes DROP is_kept;
        ALTER TABLE limit_wakes DROP saved_priority; ALTER TABLE limit_wakes DROP saved_since_ms; ALTER TABLE limit_wakes DROP saved_seq;
        DROP INDEX meshwork_failed_keys; DROP INDEX meshwork_failed_leaders;
        CREATE INDEX meshwork_dead_leaders ON job_states (debounce_key) WHERE state = 6;
        DROP INDEX due_of; ALTER TABLE job_states DROP has_key;
        CREATE INDEX due_of ON job_states (handler, affinity, priority DESC, tenant, due_ms) WHERE state = 1;
        ALTER TABLE job_states DROP is_declared;
        ALTER TABLE job_states DROP strikes; ALTER TABLE nodes DROP struck; DROP TABLE meshwork_subscribers;
        ALTER TABLE job_states DROP deferred_key; DROP INDEX meshwork_successors; ALTER TABLE meshwork_mail DROP successor;
        ALTER TABLE job_states DROP run; ALTER TABLE job_states DROP fresh_run; ALTER TABLE job_states DROP version;
        DROP TRIGGER meshwork_prune_steps; DROP TABLE meshwork_output; ALTER TABLE job_states DROP has_output;
        CREATE TRIGGER meshwork_prune_steps AFTER DELETE ON job_states BEGIN SELECT 1; END;
        ALTER TABLE job_states DROP undone; ALTER TABLE meshwork_steps DROP received; ALTER TABLE meshwork_mail DROP kept_by;
        DROP INDEX meshwork_open_waits; DROP INDEX meshwork_signal_ids; DROP INDEX meshwork_unread_signals;
        ALTER TABLE meshwork_steps DROP ran_ms; ALTER TABLE meshwork_steps DROP answered_ms; ALTER TABLE meshwork_steps DROP has_undo;
        DROP INDEX meshwork_quiet_waits; DROP INDEX meshwork_changed_steps; ALTER TABLE meshwork_steps DROP is_quiet;
        DROP TABLE meshwork_holds; DROP TABLE meshwork_undo_waits; DROP TABLE meshwork_undoers;
        DROP TABLE meshwork_dead_undos; ALTER TABLE nodes DROP term_ms;
        DROP TABLE meshwork_timers; DROP INDEX ended; ALTER TABLE job_states DROP is_message;
        CREATE INDEX ended ON job_states (state, finished_ms) WHERE finished_ms IS NOT NULL;
        DROP INDEX meshwork_live_nodes; DROP INDEX meshwork_departed_nodes; DROP INDEX meshwork_announcers;
        UPDATE nodes SET renewed_ms = 0;
        DROP TABLE meshwork_parcels; PRAGMA user_version = 8";
    Connection::open(path).unwrap().execute_batch(&format!("{revert}; {changes}")).unwrap();
    open(path)
}

#[test_macros::actix]
async fn migration_unwinds_the_remaining_descendants_of_a_compensated_flow() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("jobs.db");
    let store = open(&path);
    let [a] = register(&store, ["a"]).await;
    let serial = |n, key: &str| {
        let mut job = spec(n);
        job.terms.serial = Some(key.into());
        unclaimed(job, "a")
    };
    insert(&store, &a, vec![serial(1, "s"), serial(20, "t"), serial(22, "t")]).await;
    run(&store, &a).await;
    for (flow, undo) in [(1, 12), (1, 11), (20, 21)] {
        tie(&store, flow, ChildKind::Undo, &[undo]).await;
    }
    tie(&store, 1, ChildKind::Attached, &[2]).await;
    run(&store, &a).await;
    tie(&store, 2, ChildKind::Detached, &[3, 4]).await;
    run(&store, &a).await;
    tie(&store, 3, ChildKind::Undo, &[10]).await;
    tie(&store, 3, ChildKind::Attached, &[5]).await;
    finish(&store, vec![succeeded(2, 1)]).await;
    die(&store, 4).await;
    die(&store, 1).await;
    // Schema version 8 treated the children of a finished child as if they were detached. It also
    // kept the `seq` of a deleted child in the mailbox. Here, job 20 has that same `seq`.
    let changes = format!(
        "UPDATE meshwork_mail SET is_attached = 1 WHERE child IS NOT NULL;
        INSERT INTO meshwork_mail (job, source, id, child, is_attached, at_ms, ready_ms, payload)
        VALUES (1, 'children deleted', '{}', 2, 1, 0, 0, '\"cancelled\"')",
        id(99)
    );
    let store = migrate(store, &path, &changes).await;

    assert_eq!(state(&store, 5).await, JobState::Cancelled);
    assert_eq!(renew(&store, &a).await, Ok(vec![claim(3, 1)]));
    insert(&store, &a, vec![serial(13, "s")]).await;
    assert_eq!(run(&store, &a).await, []);
    for (ended, next) in [(3, 10), (10, 11), (11, 12), (12, 13), (20, 21), (21, 22)] {
        die(&store, ended).await;
        assert_eq!(run(&store, &a).await, [id(next)], "after {ended}");
    }
    let refusals = ask(&store, CheckRetry { jobs: vec![id(4), id(5)] }).await.unwrap();
    assert_eq!(refusals, [4, 5].map(|n| (id(n), RetryRefusal::Compensated)));
    let left = "SELECT 1 FROM meshwork_holds UNION SELECT 1 FROM meshwork_undo_waits UNION SELECT 1 FROM meshwork_undoers";
    assert_eq!(Connection::open(&path).unwrap().prepare(left).unwrap().exists([]), Ok(false));
}

#[test_macros::actix]
async fn rewind_restores_signals_that_were_received_before_the_migration() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("jobs.db");
    let store = open(&path);
    let [a] = register(&store, ["a"]).await;
    insert(&store, &a, vec![NewJob { start: true, ..claimed(1, &a) }]).await;
    let receive = |token, n: u64| {
        let source = ["signal a", "signal b"][n as usize % 2];
        SaveStep::new(claim(1, token), &n.to_string(), wait(&[source], None, 99))
    };
    let mut answers = Vec::new();
    for (n, name) in (0..).zip(["a", "b", "a", "b"]) {
        ask(&store, signal(1, name, n)).await.unwrap();
        answers.push(ask(&store, receive(1, n)).await);
    }
    die(&store, 1).await;
    let store = migrate(store, &path, "").await;

    assert_eq!(
        ask(&store, Rewind { job: id(1), run: 1, from: "1".into() }).await,
        Ok(Rewound::Done)
    );
    run(&store, &a).await;
    for (n, answer) in (0..).zip(answers) {
        assert_eq!(ask(&store, receive(3, n)).await, answer);
    }
    assert_eq!(ask(&store, receive(3, 4)).await, Ok(Saved::Waiting(None)));
}
