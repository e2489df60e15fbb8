//! Tests the JSON form of a job, and the inbox table through which applications enqueue jobs in a
//! SQLite file.

use std::assert_matches;
use std::time::{Duration, SystemTime};

use meshwork_actors::request::enqueue::{Enqueue, Job};
use meshwork_actors::request::json::{read_jobs, write_job};
use meshwork_protocol::id::JobId;
use meshwork_protocol::job::{Disposition, JobSpec, JobState, Prerequisite, Recorded, Terms};
use meshwork_protocol::store::flows::family::ReadAncestry;
use meshwork_protocol::store::flows::mailbox::{MailSource, ReadMailbox};
use meshwork_protocol::store::flows::runs::ReadFlow;
use meshwork_protocol::store::flows::signals::PeekSignals;
use meshwork_protocol::store::inspect::trace::{ReadChildEntries, ReadStepTimes};
use meshwork_protocol::store::limits::bounds::SHARE_MAX;
use meshwork_protocol::store::{
    Cancel, FinishedAttempt, Lookup, Prune, ReadJob, ReadPrerequisites, ReadSteps, ReadWaits,
    SaveStep, StepValue,
};
use meshwork_test_support::stores::json_cases::{
    accepted, assert_defaults, assert_error, assert_stored, rejected,
};
use meshwork_test_support::stores::{START_MS, Subject, start_sqlite};
use meshwork_test_support::stores::{ask, id, insert, register, spec, unclaimed};
use meshwork_test_support::stores::{brief, claim, claim_due, finish, signal, start};
use rusqlite::Connection;

const INSERT: &str = "INSERT INTO meshwork_inbox (job) VALUES (?1)";

fn connect(t: &Subject) -> Connection {
    let file = Connection::open(t.path()).unwrap();
    file.execute_batch("PRAGMA synchronous = OFF").unwrap();
    file
}

fn job(n: u64, fields: &str) -> String {
    format!(r#"{{"handler":"h","id":"{}"{fields}}}"#, id(n))
}

fn count(file: &Connection, table: &str) -> i64 {
    file.query_row(&format!("SELECT count(*) FROM {table}"), [], |row| row.get(0)).unwrap()
}

async fn states(t: &Subject, jobs: &[u64]) -> Vec<(JobId, JobState)> {
    let rows = ask(&t.store, Lookup { jobs: jobs.iter().copied().map(id).collect() }).await;
    rows.unwrap().iter().map(|row| (row.id, row.state)).collect()
}

#[derive(serde::Serialize, serde::Deserialize)]
struct Mail(String);

impl Job for Mail {
    const NAME: &'static str = "mail";
    type Output = ();
}

#[test]
fn every_option_of_a_request_survives_the_json_form() {
    let ms = Duration::from_millis;
    let time = SystemTime::UNIX_EPOCH + ms(START_MS + 1);
    let plain = || Enqueue::new(&Mail("\0\"é".into()));
    let full =
        plain().key("k").tenant("t").queue("q").priority(-3).unique("u").serial("s").limit("l");
    let full = full.max_attempts(9).backoff(ms(0), ms(1_500)).timeout(ms(60_000)).pinned();
    let full = full.after_end_of([id(1)]).after(id(2)).after_end_of([id(3)]).at_most_once();
    let full = full.trace_context("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01", "a=b");
    for request in [
        plain(),
        full.run_at(time).expires_in(ms(7)),
        plain().run_after(ms(0)).expires_at(time),
        plain().debounce("d", ms(5)).debounce_max(ms(9)),
    ] {
        let request = request.into_untyped().unwrap();
        let read = read_jobs(write_job(&request).unwrap().as_bytes()).unwrap();
        // The JSON form does not say which values meshwork has given to the request.
        let [read, request] = [&read[0], &request].map(|it| format!("{it:?}"));
        assert_eq!(read.split("given: ").next(), request.split("given: ").next());
    }
}

#[test_macros::actix]
async fn valid_rows_become_jobs_and_invalid_rows_become_dead_jobs() {
    let t = Subject::sqlite();
    let file = connect(&t);
    for text in accepted() {
        file.execute(INSERT, [&text]).unwrap();
        assert_stored(&t.store, &text).await;
    }
    for case in rejected() {
        let before = count(&file, "job WHERE state = 'dead'");
        file.execute(INSERT, [&case.0]).unwrap();
        assert_eq!(states(&t, &[1]).await, []);
        assert!(count(&file, "job WHERE state = 'dead'") > before, "{:.200}", case.0);
        let newest = "SELECT error FROM job_states ORDER BY seq DESC LIMIT 1";
        assert_error(&case, &file.query_row(newest, [], |row| row.get::<_, String>(0)).unwrap());
    }
    assert!(file.execute(INSERT, [None::<&str>]).is_err());
    assert!(file.execute(INSERT, [b"{}"]).is_err());
    assert_eq!(count(&file, "meshwork_inbox"), 0);
}

#[test_macros::actix]
async fn inbox_converts_1_and_0_to_booleans_only_in_boolean_options() {
    let t = Subject::sqlite();
    let file = connect(&t);
    let object = |n, once: &str, pinned: &str| {
        format!(
            "json_object('handler', 'h', 'id', '{}', 'pinned', {pinned}, 'priority', 1,
                'arguments', json_object('pinned', TRUE), 'at_most_once', {once})",
            id(n)
        )
    };
    let batch = format!("json_array({}, {})", object(2, "FALSE", "1"), object(3, "1", "1"));
    let invalid = [object(4, "2", "0"), object(5, "1.0", "0"), object(6, "'1'", "0")];
    for row in [object(1, "TRUE", "0"), batch].iter().chain(&invalid) {
        file.execute(&format!("INSERT INTO meshwork_inbox (job) VALUES ({row})"), []).unwrap();
    }
    for (n, once, pinned) in [(1, true, false), (2, false, true), (3, true, true)] {
        let options = format!(r#","at_most_once":{once},"pinned":{pinned},"priority":1"#);
        assert_stored(&t.store, &job(n, &format!(r#"{options},"arguments":{{"pinned":1}}"#))).await;
    }
    assert_eq!(states(&t, &[4, 5, 6]).await, [4, 5, 6].map(|n| (id(n), JobState::Dead)));
    assert_eq!(count(&file, "job WHERE error LIKE '%(the field `at_most_once`)'"), 3);
}

#[test_macros::actix]
async fn invalid_batch_is_stored_as_dead_jobs_without_overwriting_existing_jobs() {
    let t = Subject::sqlite_shared();
    let file = connect(&t);
    file.execute(INSERT, [job(1, "")]).unwrap();
    file.execute(INSERT, [format!("[{},{}]", job(2, ""), job(1, r#","x":1"#))]).unwrap();
    file.execute("INSERT INTO meshwork_inbox (job) VALUES (CAST(x'7bff' AS TEXT))", []).unwrap();
    assert_eq!(states(&t, &[1, 2]).await, [(id(1), JobState::Queued), (id(2), JobState::Dead)]);
    let dead = ask(&t.store, ReadJob { job: id(2) }).await.unwrap().unwrap();
    assert_eq!((dead.spec.handler.as_str(), &*dead.spec.arguments), ("(invalid)", &*job(2, "")));
    let row = ask(&t.store, Lookup { jobs: vec![id(2)] }).await.unwrap().remove(0);
    assert_matches!(row.recorded, Some(Recorded::Dead { error, .. }) if error.contains("item 2"));
    assert_eq!(count(&file, "meshwork_job WHERE state = 'dead'"), 3);
}

#[test_macros::actix]
async fn rejected_inbox_row_does_not_block_other_rows() {
    let t = Subject::sqlite();
    let file = connect(&t);
    let refuse = "CREATE TRIGGER refuse BEFORE INSERT ON job_states WHEN new.priority = 7
        BEGIN SELECT raise(ABORT, 'unlucky'); END";
    file.execute_batch(refuse).unwrap();
    let refused = format!("[{},{}]", job(1, r#","queue":"q""#), job(2, r#","priority":7"#));
    for text in [refused, job(3, r#","queue":"q""#)] {
        file.execute(INSERT, [text]).unwrap();
    }
    let expected = [(id(1), JobState::Dead), (id(2), JobState::Dead), (id(3), JobState::Queued)];
    assert_eq!(states(&t, &[1, 2, 3]).await, expected);
    assert_eq!(count(&file, "job WHERE error LIKE '%the database refused it: unlucky'"), 2);
    assert_stored(&t.store, &job(3, r#","queue":"q""#)).await;
}

#[test_macros::actix]
async fn store_turns_all_inbox_rows_into_jobs_before_answering_a_request() {
    let t = Subject::sqlite();
    let (other, arbiter) = start_sqlite(&t.path(), &Default::default());
    let [a] = register(&t.store, ["a"]).await;
    let mut file = connect(&t);
    let tx = file.transaction().unwrap();
    tx.execute(INSERT, [job(1, "")]).unwrap();
    tx.rollback().unwrap();
    let tx = file.transaction().unwrap();
    for _ in 0..2_500 {
        tx.execute(INSERT, [r#"{"handler":"h"}"#]).unwrap();
    }
    tx.execute(INSERT, [job(2, "")]).unwrap();
    tx.commit().unwrap();
    let after = Some([Prerequisite { job: id(2), must_succeed: true }].into());
    let dependant = JobSpec { terms: Terms { after, ..Terms::default() }, ..spec(3) };
    let (found, _) = tokio::join!(
        ask(&other, Lookup { jobs: vec![id(1), id(2)] }),
        insert(&t.store, &a, vec![unclaimed(dependant, "a")]),
    );
    assert_eq!(found.unwrap().iter().map(|row| row.id).collect::<Vec<_>>(), [id(2)]);
    assert_eq!(states(&t, &[3]).await, [(id(3), JobState::Scheduled)]);
    assert_eq!((count(&file, "job"), count(&file, "meshwork_inbox")), (2_502, 0));
    arbiter.stop();
}

#[test_macros::actix]
async fn id_of_a_duplicate_job_is_an_alias_until_the_original_job_is_pruned() {
    let t = Subject::sqlite_shared();
    let file = connect(&t);
    for text in [1, 2].map(|n| job(n, r#","unique":"u""#)) {
        file.execute(INSERT, [text]).unwrap();
    }
    file.execute(INSERT, [job(3, &format!(r#","after":["{}"]"#, id(2)))]).unwrap();
    assert_eq!(
        states(&t, &[2, 3]).await,
        [(id(2), JobState::Queued), (id(3), JobState::Scheduled)]
    );
    let page = ask(&t.store, ReadPrerequisites { job: id(3), from: 0, max: 9 }).await.unwrap();
    assert_eq!(page.jobs[0].id, id(1));
    assert_eq!(ask(&t.store, ReadJob { job: id(2) }).await.unwrap().unwrap().spec.id, id(1));
    ask(&t.store, Cancel { jobs: vec![id(2)] }).await.unwrap();
    assert_eq!(states(&t, &[1, 2, 3]).await, [1, 2, 3].map(|n| (id(n), JobState::Cancelled)));
    t.clock.advance(Duration::from_secs(9));
    let prune = Prune { state: JobState::Cancelled, age: Duration::from_secs(1), max: 9 };
    assert_eq!(ask(&t.store, prune).await, Ok(2));
    assert_eq!(count(&file, "meshwork_inbox_duplicates"), 0);
}

#[test_macros::actix]
async fn reads_by_the_id_of_a_duplicate_describe_the_original_job() {
    let t = Subject::sqlite_shared();
    let [a] = register(&t.store, ["a"]).await;
    for n in [1, 2] {
        let text = format!(r#"{{"handler":"digest","id":"{}","unique":"u","serial":"s"}}"#, id(n));
        connect(&t).execute(INSERT, [text]).unwrap();
    }
    ask(&t.store, signal(2, "a", 1)).await.unwrap();
    let failure = Disposition::RetryAfter { delay: Duration::ZERO, error: "io".into() };
    let snooze =
        Disposition::Snoozed { delay: Duration::from_secs(9), reason: "later".into(), kind: None };
    for disposition in [failure, snooze] {
        let claim = claim_due(&t.store, &a, 1).await[0].claim();
        start(&t.store, &a, vec![claim]).await;
        ask(&t.store, SaveStep::new(claim, "s", StepValue::SleepMs(9))).await.unwrap();
        finish(&t.store, vec![FinishedAttempt { claim, disposition }]).await;
    }
    let read = async |job| {
        let waits = ask(&t.store, ReadWaits { jobs: vec![job] }).await.unwrap();
        let source = MailSource("signal a".into());
        [
            format!("{:?}", waits.iter().find(|it| it.0 == job).map(|it| &it.1)),
            format!("{:?}", ask(&t.store, ReadSteps::all(job)).await),
            format!("{:?}", ask(&t.store, ReadFlow { job }).await),
            format!("{:?}", ask(&t.store, ReadMailbox { job }).await),
            format!("{:?}", ask(&t.store, PeekSignals { job, source }).await),
            format!("{:?}", t.admin().attempts(job).await),
            format!("{:?}", ask(&t.store, ReadAncestry { job }).await),
            format!("{:?}", ask(&t.store, ReadStepTimes { job }).await),
            format!("{:?}", ask(&t.store, ReadChildEntries { job }).await),
        ]
    };
    let original = read(id(1)).await;
    assert_eq!(read(id(2)).await, original);
    for (unknown, original) in read(id(3)).await.iter().zip(&original) {
        assert_ne!(unknown, original);
    }
}

#[test_macros::actix]
async fn job_delay_counts_from_when_its_inbox_row_was_inserted() {
    let t = Subject::sqlite();
    let earlier = "INSERT INTO meshwork_inbox (job, inserted_ms) VALUES (?1, ?2)";
    connect(&t).execute(earlier, (job(1, r#","delay":"1m""#), START_MS as i64 - 45_000)).unwrap();
    let summary = ask(&t.store, ReadJob { job: id(1) }).await.unwrap().unwrap().summary;
    assert_eq!(summary.due_in, Some(Duration::from_secs(15)));
    assert_eq!(summary.accepted_ms, START_MS - 45_000);
}

#[test_macros::actix]
async fn a_job_gets_the_defaults_of_its_handler() {
    let t = Subject::sqlite();
    assert_defaults(&t.store, async |text| assert_eq!(connect(&t).execute(INSERT, [text]), Ok(1)))
        .await;
}

#[test_macros::actix]
async fn outcome_of_a_debounced_job_is_copied_to_the_replaced_jobs_in_batches() {
    let t = Subject::sqlite_shared();
    let [a] = register(&t.store, ["a"]).await;
    let mut file = connect(&t);
    let mut edit = |jobs: std::ops::RangeInclusive<u64>| {
        let tx = file.transaction().unwrap();
        let insert = "INSERT INTO meshwork_inbox (job, inserted_ms) VALUES (?1, ?2)";
        for n in jobs {
            let fields = r#""handler":"digest","debounce":"k","debounce_for":"1s""#;
            let job = format!(r#"{{{fields},"id":"{}"}}"#, id(n));
            tx.execute(insert, (job, START_MS as i64)).unwrap();
        }
        tx.commit().unwrap();
    };
    let last = SHARE_MAX as u64 + 3;
    edit(1..=last);
    assert_eq!(states(&t, &[last]).await, [(id(last), JobState::Scheduled)]);
    t.clock.advance(Duration::from_secs(1));
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(last), 1, 1)]);
    start(&t.store, &a, vec![claim(last, 1)]).await;
    edit(last + 1..=last + 1);
    assert_eq!(states(&t, &[last + 1]).await, [(id(last + 1), JobState::Scheduled)]);
    assert_eq!(claim_due(&t.store, &a, 9).await, []);
    let disposition = Disposition::Dead("no".into());
    finish(&t.store, vec![FinishedAttempt { claim: claim(last, 1), disposition }]).await;
    assert_eq!(count(&file, "meshwork_job WHERE state = 'dead'"), 1 + SHARE_MAX as i64);

    // The job that ran for the burst is not pruned until the last two replaced jobs have received
    // its outcome.
    t.clock.advance(Duration::from_secs(9));
    let prune = Prune { state: JobState::Dead, age: Duration::from_secs(1), max: usize::MAX };
    while ask(&t.store, prune).await.unwrap() > 0 {}
    assert_eq!(count(&file, "meshwork_job WHERE state = 'dead'"), 1);
    assert_eq!(brief(&claim_due(&t.store, &a, 9).await), [(id(last + 1), 1, 1)]);
    assert_eq!(count(&file, "meshwork_job WHERE state = 'dead'"), 3);
}

#[test_macros::actix]
async fn expired_job_frees_unique_key_before_next_row_is_admitted() {
    let t = Subject::sqlite_shared();
    t.clock.advance(Duration::from_secs(2));
    // Both inbox rows were inserted before the first job expired, and no node has turned them into
    // jobs yet.
    let insert = "INSERT INTO meshwork_inbox (job, inserted_ms) VALUES (?1, ?3), (?2, ?3)";
    let [old, new] = [job(1, r#","unique":"k","expires_in":"1s""#), job(2, r#","unique":"k""#)];
    assert_eq!(connect(&t).execute(insert, (old, new, START_MS as i64)), Ok(2));
    let expected = [(id(1), JobState::Cancelled), (id(2), JobState::Queued)];
    assert_eq!(states(&t, &[1, 2]).await, expected);
}
