//! Tests that a call's receipt, which has no row of `job_states`, behaves like any succeeded job.

use std::fmt::Debug;
use std::time::Duration;

use meshwork_actors::store::messages::StoreRequest;
use meshwork_protocol::id::Owner;
use meshwork_protocol::job::{JobSpec, JobState, Prerequisite, Terms};
use meshwork_protocol::store::actors::bounds::MESSAGE_KEPT;
use meshwork_protocol::store::actors::turns::CloseTurn;
use meshwork_protocol::store::flows::family::ReadAncestry;
use meshwork_protocol::store::flows::runs::Rewind;
use meshwork_protocol::store::jobs::output::{ReadOutputEnds, ReadRevisions};
use meshwork_protocol::store::jobs::retention::requests::{ListEnded, PruneListed};
use meshwork_protocol::store::nodes::reports::DEPARTED_KEPT;
use meshwork_protocol::store::*;
use meshwork_test_support::stores::turn_requests::*;
use meshwork_test_support::stores::*;
use tokio_postgres::error::SqlState;

use super::costs::read_statistic;
use super::fixtures::client;
use super::turns::{close_all, counting};

const SUCCEEDED: JobState = JobState::Succeeded;

/// PostgreSQL and the model, which stores a call as a whole job.
struct Both {
    postgres: Subject,
    model: Subject,
    host: Owner,
}

impl Both {
    async fn new() -> Self {
        let (postgres, model) = (Subject::postgres().await, Subject::memory());
        register(&model.store, ["host"]).await;
        let [host] = register(&postgres.store, ["host"]).await;
        Self { postgres, model, host }
    }

    async fn ask<R: StoreRequest<Response: Debug> + Clone + Debug>(&self, it: R) -> R::Response {
        let expected = ask(&self.model.store, it.clone()).await.unwrap();
        let response = ask(&self.postgres.store, it.clone()).await.unwrap();
        assert_eq!(format!("{response:?}"), format!("{expected:?}"), "to {it:?}");
        response
    }

    fn advance(&self, by: Duration) {
        self.postgres.clock.advance(by);
        self.model.clock.advance(by);
    }

    async fn call(&self, turn: CloseTurn) {
        for t in [&self.postgres, &self.model] {
            close(&t.store, &self.host, turn.clone()).await;
        }
    }

    async fn insert(&self, job: NewJob) -> Vec<Inserted> {
        self.ask(Insert { owner: self.host.clone(), jobs: vec![job] }).await
    }

    fn sql(&self, sql: &str) -> String {
        SERVER.ask(&self.postgres.database(), sql)
    }
}

fn after(n: u64, prerequisite: u64) -> NewJob {
    let after = Some([Prerequisite { job: id(prerequisite), must_succeed: true }].into());
    unclaimed(JobSpec { terms: Terms { after, ..Terms::default() }, ..spec(n) }, "host")
}

#[test_macros::actix]
async fn requests_that_name_a_receipt_answer_as_for_a_succeeded_job() {
    let both = Both::new().await;
    let mut call = message(1, "k");
    call.terms.queue = Some("q".parse().unwrap());
    both.call(CloseTurn { calls: vec![(call.clone().into(), answer(7))], ..calling(1, "k") }).await;
    let (job, jobs) = (id(1), vec![id(1), id(9)]);
    let mut views = Vec::new();
    for states in ["0", "1"] {
        both.ask(Lookup { jobs: jobs.clone() }).await;
        both.ask(ReadIdentities { jobs: jobs.clone() }).await;
        both.ask(ReadJob { job }).await.unwrap();
        both.ask(ReadOptions { jobs: jobs.clone(), after_max: 9 }).await;
        both.ask(Describe::Jobs(jobs.clone())).await;
        both.ask(ReadOutputEnds { jobs: jobs.clone() }).await;
        both.ask(ReadAncestry { job }).await;
        both.ask(Rewind { job, run: 1, from: "step".into() }).await;
        both.ask(signal(1, "go", 1)).await;
        both.ask(Cancel { jobs: jobs.clone() }).await;
        assert!(both.ask(WasQueueUsed { queue: "q".parse().unwrap() }).await);
        assert_eq!(both.ask(CountJobs).await.total(), 1);
        assert_eq!(both.insert(unclaimed(call.clone(), "host")).await, [Inserted::Duplicate]);
        assert_eq!(both.insert(claimed(1, &both.host)).await, [Inserted::Duplicate]);
        let revisions = ReadRevisions { jobs: jobs.clone(), since: None };
        let revisions = ask(&both.postgres.store, revisions).await.unwrap().jobs;
        assert_eq!([revisions[0] == 0, revisions[1] == 0], [false, true]);

        assert_eq!(both.sql("SELECT count(*) FROM meshwork.job_states"), states);
        views.push(both.sql("SELECT to_json(j) FROM meshwork.job j"));
        both.sql(&format!("SELECT meshwork.expand_receipts('{{{job}}}')"));
    }
    assert!(views[0].contains(r#""state":"succeeded""#), "{}", views[0]);
    assert_eq!(views[0], views[1]);
}

#[test_macros::actix]
async fn receipt_is_a_prerequisite_that_has_succeeded_and_is_kept_for_its_dependant() {
    let both = Both::new().await;
    both.call(calling(1, "k")).await;
    both.insert(after(2, 1)).await;
    assert_eq!(both.ask(Lookup { jobs: vec![id(2)] }).await[0].state, JobState::Queued);
    both.ask(ReadPrerequisites { job: id(2), from: 0, max: 9 }).await;
    assert_eq!(both.ask(Delete { jobs: vec![id(1)] }).await, []);
    both.ask(Cancel { jobs: vec![id(2)] }).await;
    assert_eq!(both.ask(Delete { jobs: vec![id(1)] }).await, [id(1)]);
}

#[test_macros::actix]
async fn locked_receipt_is_not_a_missing_prerequisite() {
    let t = Subject::postgres().await;
    let (user, [a]) = (client(&t).await, register(&t.store, ["a"]).await);
    close(&t.store, &a, calling(1, "k")).await;
    user.batch_execute("BEGIN; SELECT FROM meshwork.jobs FOR UPDATE").await.unwrap();
    insert(&t.store, &a, vec![after(2, 1)]).await;
    assert_eq!(state(&t.store, 2).await, JobState::Scheduled);
    user.batch_execute("COMMIT").await.unwrap();
    let mut started = claim_due(&t.store, &a, 9).await;
    started.extend(claim_due(&t.store, &a, 9).await);
    assert_eq!(brief(&started), [(id(2), 1, 1)]);
}

#[test_macros::actix]
async fn retention_deletes_receipts_and_other_successes_in_one_order() {
    let both = Both::new().await;
    for n in 1..=8 {
        if n % 2 == 1 {
            both.call(calling(n, "k")).await;
        } else {
            both.insert(NewJob { start: true, ..claimed(n, &both.host) }).await;
            for t in [&both.postgres, &both.model] {
                finish(&t.store, vec![succeeded(n, 1)]).await;
            }
        }
        both.advance(Duration::from_secs(1));
    }
    let left = async || {
        let rows = both.ask(Lookup { jobs: (1..=8).map(id).collect() }).await;
        rows.iter().map(|row| row.id).collect::<Vec<_>>()
    };
    let prune = |max| Prune { state: SUCCEEDED, age: Duration::ZERO, max };
    let listed = |n| PruneListed { state: SUCCEEDED, until_ms: 2 * START_MS, jobs: vec![id(n)] };
    let ended = ListEnded { state: SUCCEEDED, age: Duration::ZERO, from_ms: 0, max: 3 };
    assert_eq!(both.ask(ended).await.len(), 3);
    both.ask(prune(1)).await;
    both.ask(listed(1)).await;
    assert_eq!(left().await, [1, 3, 4, 5, 6, 7, 8].map(id), "a recent call is kept");
    both.advance(MESSAGE_KEPT);
    both.ask(prune(3)).await;
    assert_eq!(left().await, [5, 6, 7, 8].map(id));
    both.ask(listed(7)).await;
    both.ask(Delete { jobs: vec![id(5)] }).await;
    assert_eq!(left().await, [6, 8].map(id));
    assert_eq!(both.sql("SELECT count(*) FROM meshwork.jobs"), "2");
}

#[test_macros::actix]
async fn receipt_keeps_its_departed_host() {
    let both = Both::new().await;
    both.call(calling(1, "k")).await;
    both.ask(Retire { owner: both.host.clone() }).await;
    // The last node that has registered a handler is kept for its defaults.
    for t in [&both.postgres, &both.model] {
        register(&t.store, ["next"]).await;
    }
    both.advance(2 * DEPARTED_KEPT);
    assert_eq!(both.ask(ForgetNodes).await, 0);
    both.ask(Delete { jobs: vec![id(1)] }).await;
    assert_eq!(both.ask(ForgetNodes).await, 1);
}

#[test_macros::actix]
async fn sql_enqueue_repeats_or_refuses_the_id_of_a_receipt_at_every_isolation_level() {
    let t = Subject::postgres().await;
    let (user, [a]) = (client(&t).await, register(&t.store, ["a"]).await);
    close(&t.store, &a, calling(1, "k")).await;
    user.batch_execute("SELECT meshwork.enqueue('digest', '0', unique_key => 'held')")
        .await
        .unwrap();
    for level in ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"] {
        for key in ["NULL", "'free'", "'held'"] {
            let enqueue = async |n: u64| {
                user.batch_execute(&format!("BEGIN ISOLATION LEVEL {level}")).await.unwrap();
                let sql = format!(
                    r#"SELECT meshwork.enqueue('digest', '{{"n":{n}}}', id => '{}', unique_key => {key})::text"#,
                    id(1)
                );
                let row = user.query_one(&sql, &[]).await;
                user.batch_execute("COMMIT").await.unwrap();
                row.map(|row| row.get(0)).map_err(|error| error.code().cloned())
            };
            assert_eq!(enqueue(1).await, Ok(id(1).to_string()), "{level}, {key}");
            assert_eq!(enqueue(2).await, Err(Some(SqlState::UNIQUE_VIOLATION)), "{level}, {key}");
        }
    }
    assert_eq!(SERVER.ask(&t.database(), "SELECT count(*) FROM meshwork.job_states"), "1");
}

#[test_macros::actix]
async fn only_a_missing_receipt_counts_as_a_lost_commit() {
    let both = Both::new().await;
    both.call(calling(1, "k")).await;
    let is_lost = |n| {
        both.sql(&format!(
            "SELECT r.rewound > 0 FROM meshwork.store s,
                meshwork.resume(s.id, s.epoch, NULL, 0, 0, '{{{}}}', '{{0}}', '{{2}}', '{{0}}') r",
            id(n)
        ))
    };
    assert_eq!([is_lost(1), is_lost(2)], ["f", "t"]);
}

/// Inserts 20,000 receipts of long ago.
const OTHERS: &str = "
    INSERT INTO meshwork.jobs (
        id, handler, arguments, tenant, priority, max_attempts, pinned, origin, enqueued_ms, answered_ms, answered_by, answered_in_ms, answer
    )
    SELECT md5(n::text)::uuid, 'other', '1', 'default', 0, 1, true, 'a', 0, n, 1, 0, '1' FROM generate_series(1, 20000) n";
const JOBS_READ: &str = "
    SELECT (seq_tup_read + (SELECT sum(idx_tup_read) FROM pg_stat_user_indexes i WHERE i.relid = t.relid))::bigint
    FROM pg_stat_user_tables t WHERE relname = 'jobs'";

#[test_macros::actix]
async fn pruning_does_not_read_the_receipts_that_it_must_keep() {
    let t = Subject::postgres().await;
    SERVER.ask(&t.database(), &OTHERS.replace("0, n, 1", &format!("0, {START_MS} - n, 1")));
    let prune = Prune { state: SUCCEEDED, age: Duration::ZERO, max: 5 };
    assert_eq!(ask(&t.store, prune).await, Ok(0));
    let read = read_statistic(&t, JOBS_READ).await;
    assert!(read < 100, "read {read} rows");
}

#[test_macros::actix]
async fn requests_read_only_their_own_receipts_even_with_stale_plans() {
    for (before, after_them) in [("SELECT", "SELECT"), ("ANALYZE", "SELECT"), ("SELECT", "ANALYZE")]
    {
        let t = Subject::postgres().await;
        let (store, [a]) = (&t.store, register(&t.store, ["a"]).await);
        for (n, sql) in [(10, before.to_owned()), (20, format!("{OTHERS}; {after_them}"))] {
            SERVER.ask(&t.database(), &sql);
            close_all(store, &a, [n, n + 1].map(|n| counting(n, &n.to_string(), 0))).await;
            let jobs = vec![id(n), id(n + 1), id(99)];
            ask(store, Lookup { jobs: jobs.clone() }).await.unwrap();
            ask(store, ReadIdentities { jobs: jobs.clone() }).await.unwrap();
            ask(store, Describe::Jobs(jobs.clone())).await.unwrap();
            ask(store, ReadJob { job: id(n) }).await.unwrap();
            ask(store, signal(n, "go", 1)).await.unwrap();
            insert(store, &a, vec![unclaimed(spec(n), "a"), after(n + 2, n + 1)]).await;
            ask(store, Delete { jobs }).await.unwrap();
            let age = Duration::ZERO;
            ask(store, ListEnded { state: SUCCEEDED, age, from_ms: 0, max: 5 }).await.unwrap();
            ask(store, Prune { state: SUCCEEDED, age, max: 5 }).await.unwrap();
        }
        let read = read_statistic(&t, JOBS_READ).await;
        assert!(read < 1_000, "{before}, {after_them}: read {read} rows, beside 20,000 receipts");
    }
}
