//! Applications' transactions that overlap with each other, with nodes and with operators.

use std::collections::BTreeMap;
use std::time::Duration;

use fastrand::Rng;
use meshwork_protocol::id::{JobId, Owner};
use meshwork_protocol::job::{
    Claim, ClaimedJob, Disposition, Due, JobState, Prerequisite, Recorded, Terms,
};
use meshwork_protocol::store::limits::rules::{Limit, LimitTarget};
use meshwork_protocol::store::*;
use meshwork_test_support::sized;
use meshwork_test_support::stores::*;
use tokio_postgres::Client;

use super::fixtures::*;

/// An application's connection.
struct User {
    client: Client,
    /// The jobs of its open transaction, if it has one.
    open: Option<Vec<JobId>>,
}

/// A store with the jobs generated from one random seed.
struct Scenario<'a> {
    t: &'a Subject,
    node: &'a Owner,
    seed: u64,
    rng: Rng,
    terms: BTreeMap<JobId, Terms>,
    committed: Vec<JobId>,
    running: Vec<Claim>,
}

impl Scenario<'_> {
    /// Generates a job. It may depend on a recent job, or on the last job of its own transaction.
    fn job(&mut self, own: &[JobId]) -> NewJob {
        let n = self.seed * 1_000 + self.terms.len() as u64;
        let key = format!("{}/{}", self.seed, self.rng.u8(..2));
        let mut job =
            if self.rng.u8(..6) == 0 { debounced(n, &key, 1, None) } else { serial(n, &key) };
        let recent = self.committed.iter().rev().take(3);
        let others: Vec<JobId> =
            own.last().into_iter().cycle().take(6).chain(recent).copied().collect();
        if job.terms.serial.is_some() && self.rng.u8(..4) > 0 {
            let must_succeed = self.rng.bool();
            let other = self.rng.choice(others);
            job.terms.after = other.map(|job| [Prerequisite { job, must_succeed }].into());
        }
        self.terms.insert(job.id, job.terms.clone());
        unclaimed(job, "a")
    }

    async fn enqueue(&mut self, user: &mut User) {
        if user.open.is_none() {
            user.client.batch_execute("BEGIN").await.unwrap();
        }
        let own = user.open.get_or_insert_default();
        let job = self.job(own);
        let schema = "meshwork";
        let id = meshwork_actors::store::postgres::insert(
            &user.client,
            schema,
            &job.affinity,
            &job.spec,
            false,
        );
        own.push(id.await.unwrap());
    }

    async fn commit(&mut self, user: &mut User) {
        if let Some(jobs) = user.open.take() {
            user.client.batch_execute("COMMIT").await.unwrap();
            self.committed.extend(jobs);
        }
    }

    /// Starts the jobs that are due, and checks that no running job has the same serial or debounce
    /// key.
    async fn start_due(&mut self) {
        self.t.clock.advance(Duration::from_millis(1));
        for job in claim_due(&self.t.store, self.node, 9).await {
            assert_eq!(start(&self.t.store, self.node, vec![job.claim()]).await, [true]);
            let keys = |job: &JobId| {
                let terms = &self.terms[job];
                (terms.serial.clone(), terms.debounce.as_ref().map(|it| it.key.clone()))
            };
            let rival = self.running.iter().find(|other| keys(&other.job) == keys(&job.spec.id));
            assert_eq!(rival, None, "seed {}: {} has its key", self.seed, job.spec.id);
            self.running.push(job.claim());
        }
    }

    async fn finish_one(&mut self, disposition: Disposition) {
        if !self.running.is_empty() {
            let claim = self.running.swap_remove(self.rng.usize(..self.running.len()));
            assert_eq!(
                finish(&self.t.store, vec![FinishedAttempt { claim, disposition }]).await,
                [true]
            );
        }
    }

    async fn step(&mut self, users: &mut [User]) {
        let (store, user) = (&self.t.store, &mut users[self.rng.usize(..users.len())]);
        match self.rng.u8(..24) {
            0..=9 => self.enqueue(user).await,
            10..=12 => self.commit(user).await,
            13 => {
                let job = self.job(&[]);
                self.committed.push(job.spec.id);
                insert(store, self.node, vec![job]).await;
            }
            14..=17 => self.start_due().await,
            18..=20 => self.finish_one(Disposition::Succeeded("1".into())).await,
            21 => self.finish_one(Disposition::Dead("no".into())).await,
            22 => {
                let jobs = self.rng.choice(&self.committed).into_iter().copied().collect();
                ask(store, Cancel { jobs }).await.unwrap();
            }
            _ => {
                let jobs = self.committed.iter().copied().filter(|_| self.rng.bool()).collect();
                ask(store, RetryJobs { jobs }).await.unwrap();
            }
        }
    }
}

#[test_macros::actix]
async fn overlapping_transactions_neither_strand_jobs_nor_run_two_jobs_of_one_key_at_once() {
    let t = Subject::postgres().await;
    let [node] = register(&t.store, ["a"]).await;
    let mut users = Vec::new();
    for _ in 0..3 {
        users.push(User { client: client(&t).await, open: None });
    }
    for seed in 0..sized(16, 200) {
        let (rng, terms, committed, running) =
            (Rng::with_seed(seed), BTreeMap::new(), Vec::new(), Vec::new());
        let mut scene = Scenario { t: &t, node: &node, seed, rng, terms, committed, running };
        for _ in 0..50 {
            scene.step(&mut users).await;
        }
        for user in &mut users {
            scene.commit(user).await;
        }
        scene.start_due().await;
        while !scene.running.is_empty() {
            scene.finish_one(Disposition::Succeeded("1".into())).await;
            scene.start_due().await;
        }
        let mut jobs = scene.committed;
        let rows = ask(&t.store, Lookup { jobs: jobs.clone() }).await.unwrap();
        jobs.retain(|job| !rows.iter().any(|row| row.id == *job && row.state.is_final()));
        let waits = ask(&t.store, ReadWaits { jobs: jobs.clone() }).await.unwrap();
        assert_eq!(jobs, [], "seed {seed}: {waits:?}");
    }
}

fn enqueue_unique(n: u64) -> String {
    format!("SELECT meshwork.enqueue('digest', '1', id => '{}', unique_key => 'k')", id(n))
}

/// Creates a store in which job 1 holds the unique key, is claimed by the first returned node, and
/// has just expired.
async fn with_expired_holder() -> (Subject, [Owner; 2]) {
    let t = Subject::postgres().await;
    let nodes = register(&t.store, ["a", "b"]).await;
    let mut holder = spec(1);
    (holder.terms.unique, holder.terms.expires) = (Some("k".into()), Some(Due::After { ms: 5 }));
    insert(&t.store, &nodes[0], vec![NewJob { claim: true, ..unclaimed(holder, "a") }]).await;
    t.clock.advance(Duration::from_millis(5));
    (t, nodes)
}

#[test_macros::actix]
async fn uncommitted_reuse_of_an_expired_unique_key_blocks_no_node() {
    for (end, holder) in [("COMMIT", 2), ("ROLLBACK", 4)] {
        let (t, [a, b]) = with_expired_holder().await;
        let user = client(&t).await;
        user.batch_execute(&format!("BEGIN; {}", enqueue_unique(2))).await.unwrap();

        let claims = || vec![claim(1, 1)];
        let steal = Transfer { from: a.clone(), to: b.clone(), claims: claims(), fetch: vec![] };
        assert_eq!(ask(&t.store, steal).await, Ok(vec![]));
        assert_eq!(start(&t.store, &a, claims()).await, [false]);
        assert_eq!(ask(&t.store, Release { owner: a.clone(), claims: claims() }).await, Ok(0));
        ask(&t.store, Retire { owner: a }).await.unwrap();
        insert(&t.store, &b, vec![unclaimed(spec(3), "b")]).await;
        assert_eq!(brief(&claim_due(&t.store, &b, 9).await), [(id(3), 1, 1)]);

        user.batch_execute(end).await.unwrap();
        assert_eq!(SERVER.ask(&t.database(), &enqueue_unique(4)), id(holder).to_string());
        assert_eq!(state(&t.store, holder).await, JobState::Queued);
        let rows = ask(&t.store, Lookup { jobs: vec![id(1)] }).await.unwrap();
        assert_eq!(rows[0].recorded, Some(Recorded::Expired));
    }
}

#[test_macros::actix]
async fn only_one_of_two_racing_transactions_gets_the_unique_key_of_an_expired_job() {
    let (t, _) = with_expired_holder().await;
    let (first, second) = (client(&t).await, client(&t).await);
    first.batch_execute(&format!("BEGIN; {}", enqueue_unique(2))).await.unwrap();
    let commit = async {
        let blocked = "SELECT FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid))";
        while first.query(blocked, &[]).await.unwrap().is_empty() {}
        first.batch_execute("COMMIT").await.unwrap();
    };
    let sql = format!("{}::text", enqueue_unique(3));
    let (holder, ()) = tokio::join!(second.query_one(&sql, &[]), commit);
    assert_eq!(holder.unwrap().get::<_, String>(0), id(2).to_string());
}

#[test_macros::actix]
async fn limit_can_be_set_while_a_transaction_reuses_an_expired_unique_key() {
    let (t, _) = with_expired_holder().await;
    let user = client(&t).await;
    user.batch_execute(&format!("BEGIN; {}", enqueue_unique(2))).await.unwrap();
    let (target, limit) = (LimitTarget::handler("*"), Some(Limit::new().concurrency(1)));
    assert_eq!(ask(&t.store, SetLimit { target, limit, is_default: false }).await, Ok(true));
}

#[test_macros::actix]
async fn migration_unblocks_jobs_that_deadlocked_under_the_previous_release() {
    let database = released_database(&SERVER, 2);
    let (older, newer) = (id(1), id(2));
    // The newer job committed first, so it is first in line for the serial key. But it depends on
    // the older job, which is second in line.
    let cycle = format!(
        "SELECT meshwork.lane('digest', 'default');
        SELECT meshwork.enqueue('digest', '1', id => '{older}', serial_key => 'cycle', queue => 'default', max_attempts => 1);
        SELECT meshwork.enqueue('digest', '1', id => '{newer}', serial_key => 'cycle', queue => 'default', max_attempts => 1,
            after => '{{{older}}}');
        SELECT meshwork.settle('{{{older}, {newer}}}', 9);
        UPDATE meshwork.job_states SET state = 0, due_by = due_by # 2 WHERE serial_key = 'cycle';
        DELETE FROM meshwork.unsettled"
    );
    SERVER.ask(&database, &cycle);
    let store = open(&SERVER.url(&database)).await;
    let [a] = register(&store, ["a"]).await;
    for job in [older, newer] {
        let mut claims: Vec<_> =
            claim_due(&store, &a, 99).await.iter().map(ClaimedJob::claim).collect();
        claims.retain(|claim| [older, newer].contains(&claim.job));
        assert_eq!(claims.iter().map(|claim| claim.job).collect::<Vec<_>>(), [job]);
        start(&store, &a, claims.clone()).await;
        assert_eq!(
            finish(&store, vec![FinishedAttempt { claim: claims[0], ..succeeded(0, 0) }]).await,
            [true]
        );
    }
}
