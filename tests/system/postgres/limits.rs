//! Tests mesh-wide limits with concurrent transactions, lost replies and large backlogs.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use meshwork_actors::store::messages::StoreHandle;
use meshwork_actors::store::postgres::{PostgresOptions, migrate};
use meshwork_protocol::id::{FencingToken, JobId, Owner, Tenant};
use meshwork_protocol::job::{Claim, ClaimedJob, JobSpec, JobState, Permit, Terms};
use meshwork_protocol::store::limits::pauses::PauseChange;
use meshwork_protocol::store::limits::rules::{Limit, LimitScope, LimitTarget, SetLimit};
use meshwork_protocol::store::*;
use meshwork_test_support::postgres::proxy::{Loss, Proxy};
use meshwork_test_support::stores::*;
use meshwork_test_support::wait::{LIMIT, eventually};

use super::costs::read_statistic;
use super::fixtures::*;
use super::lost_replies::EXCHANGE;

const HOUR: Duration = Duration::from_secs(3_600);
const NODES: [&str; 4] = ["a", "b", "c", "d"];

pub(super) async fn set_limit(store: &StoreHandle, target: impl Into<LimitTarget>, limit: Limit) {
    let set = SetLimit { target: target.into(), limit: Some(limit), is_default: false };
    assert_eq!(ask(store, set).await, Ok(true));
}

pub(super) fn limited(n: u64, key: &str) -> JobSpec {
    JobSpec { terms: Terms { limit: Some(key.into()), ..Terms::default() }, ..spec(n) }
}

pub(super) async fn insert_all(
    store: &StoreHandle,
    owner: &Owner,
    jobs: impl IntoIterator<Item = JobSpec>,
) {
    insert(store, owner, jobs.into_iter().map(|job| unclaimed(job, "a")).collect()).await;
}

pub(super) async fn claim_started(
    store: &StoreHandle,
    owner: &Owner,
    max: usize,
    start: usize,
) -> Vec<ClaimedJob> {
    ask(store, ClaimDue { owner: owner.clone(), max, start, except: Arc::default() }).await.unwrap()
}

/// Starts the `jobs` that were not already started when they were claimed.
async fn start_rest(store: &StoreHandle, owner: &Owner, jobs: &[ClaimedJob]) {
    let claims: Vec<_> =
        jobs.iter().filter(|job| job.started_in.is_none()).map(ClaimedJob::claim).collect();
    assert!(!start(store, owner, claims).await.contains(&false));
}

pub(super) async fn succeed(store: &StoreHandle, jobs: &[ClaimedJob]) {
    let ended = jobs.iter().map(|job| FinishedAttempt { claim: job.claim(), ..succeeded(0, 0) });
    assert!(!finish(store, ended.collect()).await.contains(&false));
}

fn ids(jobs: &[ClaimedJob]) -> Vec<JobId> {
    jobs.iter().map(|job| job.spec.id).collect()
}

/// Opens a store for each of [`NODES`], so that their transactions overlap.
async fn nodes(t: &Subject) -> Vec<(StoreHandle, Owner)> {
    let (url, mut nodes) = (SERVER.url(&t.database()), Vec::new());
    for owner in register(&t.store, NODES).await {
        nodes.push((open(&url).await, owner));
    }
    nodes
}

async fn assert_no_deadlocks(t: &Subject, nodes: Vec<(StoreHandle, Owner)>) {
    for (store, _) in nodes {
        store.close().await;
    }
    let deadlocks = "SELECT deadlocks FROM pg_stat_database WHERE datname = current_database()";
    assert_eq!(read_statistic(t, deadlocks).await, 0);
}

#[test_macros::actix]
async fn concurrent_claims_never_exceed_a_concurrency_limit() {
    const JOBS: u64 = 400;
    const LIMITS: [usize; 4] = [2, 4, 5, 9];
    let seed = fastrand::u64(..);
    println!("seed {seed}");
    let mut rng = fastrand::Rng::with_seed(seed);
    let t = Subject::postgres().await;
    let nodes = nodes(&t).await;
    for (scope, jobs) in LimitScope::ALL.into_iter().zip(LIMITS) {
        // The rate limit is never reached, but it makes every job start lock its token buckets.
        let limit = Limit::new().concurrency(jobs as u32).rate(10_000, HOUR);
        set_limit(&t.store, LimitTarget::new(scope, "*"), limit).await;
    }
    // Mixed priorities make a claim lock its gates in several steps. There are also enough queues
    // that some of them share a lane.
    let jobs = (0..JOBS).map(|n| {
        let mut job = limited(n, &format!("k{}", rng.u8(0..6)));
        job.tenant = Tenant::new(format!("t{}", rng.u8(0..3))).unwrap();
        job.priority = rng.i16(0..3);
        job.terms.queue = Some(format!("q{}", rng.u8(0..20).saturating_sub(9)).parse().unwrap());
        job.terms.serial = (n % 16 == 0).then(|| "s".into());
        job
    });
    let jobs: Vec<_> = jobs.collect();
    let (held, done) = (RefCell::new(HashMap::<(LimitScope, String), usize>::new()), Cell::new(0));
    let gates = |jobs: &[ClaimedJob]| -> Vec<_> {
        let of = |job: &ClaimedJob| {
            LimitScope::ALL.map(|scope| (scope, scope.of(&job.spec).unwrap().to_owned()))
        };
        jobs.iter().flat_map(of).collect()
    };
    let work = async |(store, owner): &(StoreHandle, Owner), mut rng: fastrand::Rng| {
        let (mut running, mut idle_claims) = (Vec::new(), 0);
        while done.get() < JOBS {
            // A job is counted in `held` for only part of the time that it is claimed, so the count
            // is a lower bound.
            for gate in gates(&running) {
                *held.borrow_mut().get_mut(&gate).unwrap() -= 1;
            }
            let next = claim_started(store, owner, rng.usize(1..9), rng.usize(0..3));
            let ((), next) = join(succeed(store, &running), next).await;
            done.set(done.get() + running.len() as u64);
            running = next;
            for gate in gates(&running) {
                let mut held = held.borrow_mut();
                let jobs = held.entry(gate.clone()).or_default();
                *jobs += 1;
                assert!(*jobs <= LIMITS[gate.0 as usize], "{jobs} jobs of {gate:?}");
            }
            start_rest(store, owner, &running).await;
            idle_claims = if running.is_empty() { idle_claims + 1 } else { 0 };
            assert!(idle_claims < 5_000, "jobs are stuck after {}", done.get());
        }
    };
    let enqueue = async {
        for some in jobs.chunks(20) {
            insert_all(&t.store, &nodes[0].1, some.to_vec()).await;
        }
    };
    join(enqueue, join_all(nodes.iter().map(|node| work(node, rng.fork())))).await;
    assert_no_deadlocks(&t, nodes).await;
}

#[test_macros::actix]
async fn concurrent_inserts_and_claims_respect_serial_keys_and_permits() {
    const ROUNDS: u64 = 60;
    const PERMITS: usize = 8;
    for is_limited in [false, true] {
        let t = Subject::postgres().await;
        let nodes = nodes(&t).await;
        if is_limited {
            set_limit(&t.store, "k", Limit::new().concurrency(PERMITS as u32)).await;
        }
        // The serial key of each job that is known to run.
        let (running, done) = (RefCell::new(HashMap::<JobId, Arc<str>>::new()), Cell::new(0));
        let begin = |job: &JobSpec| {
            let (key, mut running) = (job.terms.serial.clone().unwrap(), running.borrow_mut());
            assert!(!running.values().any(|other| *other == key), "two jobs of {key} run");
            running.insert(job.id, key);
            assert!(!is_limited || running.len() <= PERMITS, "{} jobs run", running.len());
        };
        let work = async |(seed, (store, owner)): (u64, &(StoreHandle, Owner))| {
            let mut rng = fastrand::Rng::with_seed(seed);
            for round in 0.. {
                assert!(round < 5_000, "jobs are stuck after {}", done.get());
                let mut claims = Vec::new();
                if round < ROUNDS {
                    // All nodes use the same few new serial keys at about the same time.
                    let jobs = [0, 1].map(|nth| {
                        let mut job = limited(seed * 1_000 + 2 * round + nth, "k");
                        job.terms.serial = Some(format!("{round}/{}", rng.u8(..3)).into());
                        NewJob { claim: true, start: true, ..unclaimed(job, "a") }
                    });
                    for (job, outcome) in jobs.iter().zip(insert(store, owner, jobs.to_vec()).await)
                    {
                        if let Some((token, is_started)) = outcome.claim() {
                            assert!(is_started);
                            begin(&job.spec);
                            claims.push(Claim { job: job.spec.id, token });
                        }
                    }
                } else if done.get() == 2 * ROUNDS * NODES.len() as u64 {
                    break;
                }
                for job in claim_started(store, owner, 3, 3).await {
                    assert_eq!(job.attempt, 1);
                    begin(&job.spec);
                    claims.push(job.claim());
                }
                running.borrow_mut().retain(|job, _| claims.iter().all(|it| it.job != *job));
                let ended =
                    claims.iter().map(|claim| FinishedAttempt { claim: *claim, ..succeeded(0, 0) });
                assert!(!finish(store, ended.collect()).await.contains(&false));
                done.set(done.get() + claims.len() as u64);
            }
        };
        join_all((0..).zip(&nodes).map(work)).await;
        assert_no_deadlocks(&t, nodes).await;
    }
}

#[test_macros::actix]
async fn insert_rechecks_a_serial_key_that_changed_before_it_was_locked() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    let other = client(&t).await;
    let takes_front = format!(
        "SELECT meshwork.settle(ARRAY[meshwork.enqueue('digest', '1', id => '{}', serial_key => 's')], 9)",
        id(1)
    );
    let finishes = "
        WITH ended AS (UPDATE meshwork.job_states SET state = 7, finished_ms = 0 WHERE serial_key = 's' RETURNING id)
        SELECT FROM ended; SELECT meshwork.lock_slots('{default s}', true)";
    let started = Inserted::Started(FencingToken(1));
    for (n, change, outcome) in [(2, &*takes_front, Inserted::Unclaimed), (3, finishes, started)] {
        let patient = "SET LOCAL idle_in_transaction_session_timeout = 0";
        other.batch_execute(&format!("BEGIN; {change}; {patient}")).await.unwrap();
        let commit = async {
            let blocked = "SELECT FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid))";
            while other.query(blocked, &[]).await.unwrap().is_empty() {}
            other.batch_execute("COMMIT").await.unwrap();
        };
        let job = NewJob { claim: true, start: true, ..unclaimed(serial(n, "s"), "a") };
        assert_eq!(join(insert(&t.store, &a, vec![job]), commit).await.0, [outcome]);
        let rows = ask(&t.store, Lookup { jobs: vec![id(n)] }).await.unwrap();
        let expected =
            if outcome == started { (JobState::Running, 1) } else { (JobState::Scheduled, 0) };
        assert_eq!((rows[0].state, rows[0].attempts), expected);
    }
}

fn serial_and_limited(n: u64) -> NewJob {
    let terms = Terms { limit: Some("k".into()), ..serial(n, "s").terms };
    NewJob { claim: true, ..unclaimed(JobSpec { terms, ..spec(n) }, "a") }
}

#[test_macros::actix]
async fn insert_holds_no_gate_lock_while_it_waits_for_a_row_or_a_serial_key() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    set_limit(&t.store, "k", Limit::new().concurrency(8)).await;
    insert_all(&t.store, &a, [limited(1, "k")]).await;
    let other = client(&t).await;
    let take_id = format!("SELECT meshwork.enqueue('digest', '1', id => '{}')", id(3));
    for (job, lock) in [
        (NewJob { claim: true, ..unclaimed(limited(3, "k"), "a") }, &*take_id),
        (serial_and_limited(2), "SELECT meshwork.lock_slots('{default s}', true)"),
    ] {
        let patient = "SET LOCAL idle_in_transaction_session_timeout = 0";
        other.batch_execute(&format!("BEGIN; {lock}; {patient}")).await.unwrap();
        let commit = async {
            let waiters = "
                SELECT bool_or(classid = meshwork.lock_class('meshwork.limits')::oid) IS TRUE FROM pg_locks
                WHERE pg_backend_pid() = ANY (pg_blocking_pids(pid)) GROUP BY pid HAVING bool_or(NOT granted)";
            let began = std::time::Instant::now();
            let holds_gate = loop {
                assert!(began.elapsed() < LIMIT, "the insert does not wait for {lock}");
                if let Some(row) = other.query(waiters, &[]).await.unwrap().pop() {
                    break row.get::<_, bool>(0);
                }
            };
            other.batch_execute("COMMIT").await.unwrap();
            holds_gate
        };
        assert!(!join(insert(&t.store, &a, vec![job]), commit).await.1, "{lock}");
    }
}

#[test_macros::actix]
async fn new_serial_job_does_not_overtake_parked_jobs_with_the_same_limit_key() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    set_limit(&t.store, "k", Limit::new().concurrency(4)).await;
    insert_all(&t.store, &a, (1..=9).map(|n| limited(n, "k"))).await;
    assert_eq!(insert(&t.store, &a, vec![serial_and_limited(10)]).await, [Inserted::Unclaimed]);
    assert_eq!(ids(&claim_due(&t.store, &a, 2).await), [id(1), id(2)]);
}

#[test_macros::actix]
async fn concurrent_nodes_start_exactly_as_many_jobs_as_the_rate_limit_allows() {
    let t = Subject::postgres().await;
    let nodes = nodes(&t).await;
    insert_all(&t.store, &nodes[0].1, (0..400).map(|n| limited(n, &format!("k{}", n % 4)))).await;
    set_limit(&t.store, "k*", Limit::new().rate(10, HOUR).burst(20)).await;
    for expected in [4 * 20, 4 * 10, 4 * 10] {
        let work = async |(store, owner): &(StoreHandle, Owner), claims| {
            let mut started = 0;
            for n in 0..claims {
                let jobs = claim_started(store, owner, 5, n % 4).await;
                start_rest(store, owner, &jobs).await;
                started += jobs.len();
            }
            started
        };
        let started: usize = join_all(nodes.iter().map(|node| work(node, 8))).await.iter().sum();
        // A claim skips rows that another claim has locked, so a few rate-limit tokens may be left.
        assert_eq!(started + work(&nodes[0], 16).await, expected);
        t.clock.advance(HOUR);
    }
    assert_no_deadlocks(&t, nodes).await;
}

const LOCK_GATE: &str = "
    BEGIN; SELECT pg_advisory_xact_lock(meshwork.lock_class('meshwork.limits'), meshwork.lock_of(g))
    FROM meshwork.gate_of(0, 'k') g";

#[test_macros::actix]
async fn stalled_transaction_that_locks_a_gate_delays_only_the_jobs_of_that_gate() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    set_limit(&t.store, "k", Limit::new().concurrency(9)).await;
    insert_all(&t.store, &a, [limited(1, "k"), spec(2)]).await;
    let stalled = client(&t).await;
    stalled.batch_execute(LOCK_GATE).await.unwrap();
    assert_eq!(ids(&claim_due(&t.store, &a, 1).await), [id(2)]);
    assert!(ask(&t.store, NextDue::of(node("a"))).await.unwrap().due_in.is_some());
    stalled.batch_execute("COMMIT").await.unwrap();
    assert_eq!(ids(&claim_due(&t.store, &a, 1).await), [id(1)]);
}

#[test_macros::actix]
async fn job_is_not_parked_merely_because_its_gate_is_locked() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    set_limit(&t.store, "k", Limit::new().concurrency(9)).await;
    // The claim locks the tenant's gate for the high-priority job. While it holds that lock, it
    // must not wait for the gate of a limit key.
    set_limit(&t.store, LimitTarget::tenant("*"), Limit::new().concurrency(9)).await;
    insert_all(&t.store, &a, [limited(1, "k"), JobSpec { priority: 1, ..spec(2) }]).await;
    let other = client(&t).await;
    other.batch_execute(LOCK_GATE).await.unwrap();
    assert_eq!(ids(&claim_due(&t.store, &a, 9).await), [id(2)]);
    assert!(ask(&t.store, NextDue::of(node("a"))).await.unwrap().due_in.is_some());
    other.batch_execute("COMMIT").await.unwrap();
    // If job 1 had been parked, the insert would park this job too.
    let job = NewJob { claim: true, ..unclaimed(limited(3, "k"), "a") };
    let gated = Inserted::Gated { token: FencingToken(1), is_started: false };
    assert_eq!(insert(&t.store, &a, vec![job]).await, [gated]);
    assert_eq!(ids(&claim_due(&t.store, &a, 9).await), [id(1)]);
}

#[test_macros::actix]
async fn concurrent_inserts_take_only_half_of_the_permits() {
    for scope in LimitScope::ALL {
        for limit in [Limit::new().concurrency(12), Limit::new().rate(12, HOUR)] {
            let t = Subject::postgres().await;
            let nodes = nodes(&t).await;
            set_limit(&t.store, LimitTarget::new(scope, "*"), limit).await;
            let work = async |(first, (store, owner)): (u64, &(StoreHandle, Owner))| {
                let mut claimed = 0;
                for round in 0..3 {
                    let jobs = [0, 1].map(|nth| {
                        let job = limited(100 * first + 2 * round + nth, "k");
                        NewJob { claim: true, start: nth == 0, ..unclaimed(job, "a") }
                    });
                    let outcomes = insert(store, owner, jobs.to_vec()).await;
                    claimed += outcomes.into_iter().filter(|it| it.claim().is_some()).count();
                }
                claimed
            };
            let claimed: usize = join_all((0..).zip(&nodes).map(work)).await.iter().sum();
            // An insert stops waiting for a long-held lock, so some permits may be left.
            assert_eq!(claimed + work((9, &nodes[0])).await, 6, "{scope:?} {limit:?}");
            let rest = claim_due(&t.store, &nodes[0].1, 99).await;
            let attempts: Vec<_> = rest.iter().map(|job| (job.attempt, job.token)).collect();
            assert_eq!(attempts, [(1, FencingToken(1)); 6], "{scope:?} {limit:?}");
            assert_no_deadlocks(&t, nodes).await;
        }
    }
}

#[test_macros::actix]
async fn setting_a_limit_waits_for_claims_that_are_in_progress() {
    let t = Subject::postgres().await;
    register(&t.store, ["a"]).await;
    let claiming = client(&t).await;
    claiming.batch_execute("BEGIN; SELECT meshwork.lock_lease('a', false)").await.unwrap();
    let commit = async {
        let waits = "SELECT count(*), (SELECT count(*) FROM meshwork.limits) FROM pg_locks
            WHERE NOT granted AND database = (SELECT oid FROM pg_database WHERE datname = current_database())";
        eventually("the change waits", async || SERVER.ask(&t.database(), waits) == "1|0").await;
        claiming.batch_execute("COMMIT").await.unwrap();
    };
    join(set_limit(&t.store, "k", Limit::new().concurrency(1)), commit).await;
}

#[test_macros::actix]
async fn retried_exchange_takes_each_rate_limit_token_only_once() {
    for loss in [Loss::Request, Loss::Reply] {
        let t = Subject::postgres().await;
        let proxy = Proxy::start(SERVER.port()).await;
        let store = open(&proxy.url(&t.database())).await;
        let [a] = register(&store, ["a"]).await;
        set_limit(&store, "k", Limit::new().concurrency(2).rate(3, HOUR)).await;
        proxy.lose(EXCHANGE, loss);
        insert_all(&store, &a, (1..=6).map(|n| limited(n, "k"))).await;
        proxy.lose(EXCHANGE, loss);
        let jobs = claim_started(&store, &a, 9, 1).await;
        let facts = jobs.iter().map(|job| (job.spec.id, job.started_in.is_some(), job.permit));
        let expected = [(id(1), true, Permit::Scarce), (id(2), false, Permit::Scarce)];
        assert_eq!(facts.collect::<Vec<_>>(), expected, "{loss:?}");
        proxy.lose(EXCHANGE, loss);
        start_rest(&store, &a, &jobs).await;
        succeed(&store, &jobs).await;
        assert_eq!(ids(&claim_due(&store, &a, 9).await), [id(3)], "{loss:?}: one token is left");

        set_limit(&store, "l", Limit::new().rate(4, HOUR)).await;
        proxy.lose(EXCHANGE, loss);
        let job = NewJob { claim: true, start: true, ..unclaimed(limited(7, "l"), "a") };
        let gated = Inserted::Gated { token: FencingToken(1), is_started: true };
        assert_eq!(insert(&store, &a, vec![job]).await, [gated], "{loss:?}");
        insert_all(&store, &a, (8..=12).map(|n| limited(n, "l"))).await;
        assert_eq!(claim_due(&store, &a, 9).await.len(), 3, "{loss:?}");
    }
}

/// Counts the rows and index entries that have been read. Includes only the tables that grow with
/// the number of jobs or limit keys.
const READ: &str = "
    SELECT (sum(seq_tup_read) + sum((
        SELECT sum(idx_tup_read) FROM pg_stat_user_indexes i WHERE i.relid = t.relid
    )))::bigint FROM pg_stat_user_tables t
    WHERE relname IN ('jobs', 'job_states', 'limits', 'limit_buckets', 'limit_wakes')";

/// Adds 20,000 parked jobs with the limit key `hot`, 20,000 limit rules, and 20,000 limit keys that
/// each have an empty token bucket and a parked job.
const BACKLOGS: &str = "
    INSERT INTO meshwork.limits SELECT 0, 'other/' || n, 1, NULL, NULL, NULL, false FROM generate_series(1, 20000) n;
    INSERT INTO meshwork.jobs (id, handler, arguments, tenant, priority, max_attempts, pinned, origin, enqueued_ms)
        SELECT md5(n::text)::uuid, 'digest', '1', 'default', 0, 1, false, 'a', 0 FROM generate_series(1, 40000) n;
    INSERT INTO meshwork.job_states (id, due_ms, token, affinity, handler, priority, state, due_by, tenant, limit_key)
        SELECT md5(n::text)::uuid, n, 0, 1, h.seq, 0, 0, 9, 'default', CASE WHEN n > 20000 THEN 'hot' ELSE 'slow/' || n END
        FROM generate_series(1, 40000) n, meshwork.handlers h;
    INSERT INTO meshwork.limit_buckets
        SELECT 0, 'slow/' || n, 3600000000, (steady_ms + 3600000) * 1000 FROM generate_series(1, 20000) n, meshwork.clock();
    INSERT INTO meshwork.limit_wakes (key, lane, rules, check_ms, wake_ms)
        SELECT 'slow/' || n, h.seq, s.limits_version, steady_ms + 3600000, steady_ms + 3600000
        FROM generate_series(1, 20000) n, meshwork.handlers h, meshwork.store s, meshwork.clock()";

#[test_macros::actix]
async fn claims_scan_neither_parked_backlogs_nor_the_rows_of_unrelated_limit_keys() {
    // A plan is cached on first use, and replanned after `ANALYZE`.
    for (before, after) in [("ANALYZE", "SELECT"), ("SELECT", "ANALYZE")] {
        let t = Subject::postgres().await;
        let [a] = register(&t.store, ["a"]).await;
        SERVER.ask(&t.database(), before);
        set_limit(&t.store, "hot", Limit::new().concurrency(2)).await;
        set_limit(&t.store, "slow/*", Limit::new().rate(1, HOUR)).await;
        set_limit(&t.store, LimitTarget::tenant("*"), Limit::new().concurrency(99)).await;
        set_limit(&t.store, LimitTarget::queue("*"), Limit::new().rate(99, HOUR)).await;
        let round = async |first: u64| {
            let keys = [(0, "hot"), (1, "hot"), (2, "hot"), (3, &format!("slow/new{first}"))];
            insert_all(&t.store, &a, keys.map(|(n, key)| limited(first + n, key))).await;
            insert_all(&t.store, &a, [limited(first + 4, keys[3].1), spec(first + 5)]).await;
            let jobs = claim_started(&t.store, &a, 9, 2).await;
            assert_eq!(jobs.len(), 4, "two of the hot key, one of the slow key, and one without");
            start_rest(&t.store, &a, &jobs).await;
            ask(&t.store, NextDue::of(node("a"))).await.unwrap();
            ask(&t.store, ReadWaits { jobs: vec![id(first + 2)] }).await.unwrap();
            succeed(&t.store, &jobs).await;
        };
        round(0).await;
        // Disable triggers, or each inserted rule would update the row in `meshwork.store`.
        let quietly = "SET session_replication_role = replica";
        SERVER.ask(&t.database(), &format!("{quietly}; {BACKLOGS}; {after}"));
        for first in 1..=8 {
            round(10 * first).await;
        }
        let read = read_statistic(&t, READ).await;
        let most =
            "SELECT indexrelname, idx_tup_read FROM pg_stat_user_indexes ORDER BY 2 DESC LIMIT 4";
        // The bound allows for each round reading the first 257 jobs of the limit key `hot`, to
        // find their tenants and queues.
        assert!(
            read < 8_000,
            "{before}, {after}: read {read}: {}",
            SERVER.ask(&t.database(), most)
        );
    }
}

#[test_macros::actix]
async fn claims_delete_ended_pauses_and_then_ignore_gates_again() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    for (key, time) in [("a", HOUR), ("b", 2 * HOUR)] {
        assert_eq!(ask(&t.store, PauseGate::key(key, PauseChange::For(time))).await, Ok(true));
    }
    let state = "SELECT (SELECT count(*) FROM meshwork.limit_pauses), limit_scopes, limits_version FROM meshwork.store";
    for expected in ["2|257|1", "1|257|1", "0|0|1"] {
        claim_started(&t.store, &a, 9, 9).await;
        assert_eq!(SERVER.ask(&t.database(), state), expected);
        t.clock.advance(HOUR);
    }
}

#[test_macros::actix]
async fn rate_limit_rows_are_deleted_once_their_limit_keys_are_idle() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    set_limit(&t.store, "*", Limit::new().rate(1, HOUR)).await;
    insert_all(&t.store, &a, (0..1_200).map(|n| limited(n, &format!("k{}", n / 2)))).await;
    let rows =
        "SELECT count(*), (SELECT count(*) FROM meshwork.limit_wakes) FROM meshwork.limit_buckets";
    for (started, left) in [(600, "600|600"), (600, "600|0"), (0, "0|0")] {
        let mut jobs = 0;
        for _ in 0..5 {
            jobs += claim_started(&t.store, &a, 256, 256).await.len();
        }
        assert_eq!((jobs, &*SERVER.ask(&t.database(), rows)), (started, left));
        t.clock.advance(HOUR + Duration::from_secs(2));
    }
}

#[test_macros::actix]
async fn many_limited_jobs_enqueued_through_sql_are_parked_without_blocking_claims() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    set_limit(&t.store, "k", Limit::new().concurrency(1)).await;
    let flood = "SELECT count(meshwork.enqueue('digest', '1', limit_key => 'k')) FROM generate_series(1, 1000)";
    SERVER.ask(&t.database(), flood);
    let states = "
        SELECT string_agg(state || ' ' || count, ', ' ORDER BY state)
        FROM (SELECT state, count(*) FROM meshwork.job WHERE limit_key = 'k' GROUP BY 1) s";
    assert_eq!(SERVER.ask(&t.database(), states), "queued 256, scheduled 744");
    let user = client(&t).await;
    user.batch_execute(&format!("BEGIN; {flood}")).await.unwrap();
    insert_all(&t.store, &a, [spec(1)]).await;
    let jobs = claim_started(&t.store, &a, 9, 9).await;
    assert_eq!((jobs.len(), state(&t.store, 1).await), (2, JobState::Running));
    user.batch_execute("COMMIT").await.unwrap();
    assert_eq!(SERVER.ask(&t.database(), states), "running 1, scheduled 1999");
    succeed(&t.store, &jobs).await;
    assert_eq!(claim_due(&t.store, &a, 9).await.len(), 1);
    assert_eq!(SERVER.ask(&t.database(), "SELECT count(*) FROM meshwork.limit_wakes"), "1");
}

#[test_macros::actix]
async fn sql_rejects_an_invalid_limit_key() {
    let t = Subject::postgres().await;
    let enqueue =
        |key| format!("SELECT meshwork.enqueue('digest', '1'::jsonb, limit_key => {key})");
    for (key, named) in
        [("''", "\"\" (0"), ("E'a\\n'", "\"a\\n\" (2"), ("repeat('é', 129)", "(258")]
    {
        let error = String::from_utf8(SERVER.sql(&t.database(), &enqueue(key)).stderr).unwrap();
        assert!(error.contains(named) && error.contains("use 1 to 256 bytes"), "{error}");
    }
    SERVER.ask(&t.database(), &enqueue("'o''neil €/*'"));
    assert_eq!(SERVER.ask(&t.database(), "SELECT limit_key FROM meshwork.job"), "o'neil €/*");
}

#[test_macros::actix]
async fn schema_upgrade_keeps_the_privileges_on_the_enqueue_function() {
    let database = released_database(&SERVER, 1);
    let options = PostgresOptions::new(&SERVER.url(&database)).unwrap();
    let restrict = "
        CREATE ROLE \"Till\"; CREATE ROLE visitor; GRANT USAGE ON SCHEMA meshwork TO \"Till\", visitor;
        REVOKE ALL ON FUNCTION meshwork.enqueue FROM PUBLIC; GRANT EXECUTE ON FUNCTION meshwork.enqueue TO \"Till\"";
    SERVER.ask(&database, restrict);
    migrate(&options).await.unwrap();
    for arguments in ["'1'", "'1'::jsonb"] {
        let may_enqueue = |role| {
            let enqueue = format!("meshwork.enqueue('digest', {arguments}, limit_key => 'k')");
            SERVER.sql(&database, &format!("SET ROLE {role}; SELECT {enqueue}")).status.success()
        };
        assert_eq!((may_enqueue("\"Till\""), may_enqueue("visitor")), (true, false));
    }
}

#[test_macros::actix]
async fn successive_small_claims_use_the_permits_of_every_limit_key() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    set_limit(&t.store, "*", Limit::new().concurrency(6)).await;
    insert_all(&t.store, &a, (0..400).map(|n| limited(n, &format!("k{}", n / 8)))).await;
    // The clock is frozen, so the fallback timer cannot release any parked job.
    for claims in 0..50 * 6 / 4 {
        assert_eq!(claim_due(&t.store, &a, 4).await.len(), 4, "after {claims} claims");
    }
    assert_eq!(claim_due(&t.store, &a, 4).await, []);
}

async fn due_in(store: &StoreHandle) -> Option<Duration> {
    ask(store, NextDue::of(node("a"))).await.unwrap().due_in
}

#[test_macros::actix]
async fn permit_freed_while_a_claim_is_parking_jobs_is_noticed_without_polling() {
    const FINISH: &str = "UPDATE meshwork.job_states SET state = 4 WHERE state = 2";
    let during_the_claim = format!(
        "CREATE FUNCTION finish() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN {FINISH}; RETURN NULL; END';
         CREATE TRIGGER finish AFTER UPDATE ON meshwork.job_states FOR EACH ROW WHEN (NEW.state = 0)
         EXECUTE FUNCTION finish()"
    );
    for (before, after) in [(format!("BEGIN; {FINISH}"), "COMMIT"), (during_the_claim, "SELECT")] {
        let t = Subject::postgres().await;
        let [a] = register(&t.store, ["a"]).await;
        set_limit(&t.store, "k", Limit::new().concurrency(1)).await;
        insert_all(&t.store, &a, [limited(1, "k")]).await;
        claim_started(&t.store, &a, 9, 9).await;
        insert_all(&t.store, &a, [limited(2, "k")]).await;
        let other = client(&t).await;
        other.batch_execute(&before).await.unwrap();
        assert_eq!(claim_due(&t.store, &a, 9).await, []);
        other.batch_execute(after).await.unwrap();
        assert_eq!(due_in(&t.store).await, Some(Duration::ZERO), "{before}");
        assert_eq!(ids(&claim_due(&t.store, &a, 9).await), [id(2)]);
        assert_eq!(due_in(&t.store).await, None);
    }
}

#[test_macros::actix]
async fn wakeup_is_scheduled_even_if_a_rate_limit_refills_during_the_claim() {
    let t = Subject::postgres().await;
    let [a] = register(&t.store, ["a"]).await;
    let ticking = "
        CREATE SEQUENCE ticks START 1000000;
        CREATE OR REPLACE FUNCTION meshwork.steady_ms(unix_ms bigint) RETURNS bigint LANGUAGE sql
        AS 'SELECT nextval(''ticks'')'";
    SERVER.ask(&t.database(), ticking);
    insert_all(&t.store, &a, (0..99).map(|n| limited(n, "k"))).await;
    for per_ms in 10..18 {
        set_limit(&t.store, "k", Limit::new().rate(1, Duration::from_millis(per_ms))).await;
        for _ in 0..6 {
            claim_started(&t.store, &a, 9, 9).await;
            assert!(due_in(&t.store).await.is_some(), "one token per {per_ms} ms");
        }
    }
}
