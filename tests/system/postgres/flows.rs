//! Tests flows with concurrent transactions, and across the migration from schema version 3.

use std::assert_matches;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use fastrand::Rng;
use futures_util::future::{join, join_all};
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::dispatch::notice::Notice;
use meshwork_protocol::id::{JobId, Owner};
use meshwork_protocol::job::{Claim, ClaimedJob, Disposition, JobSpec, JobState, Terms};
use meshwork_protocol::store::flows::family::{Ancestry, ReadAncestry};
use meshwork_protocol::store::flows::mailbox::{Arrival, ChildKind, MailSource, ReadMailbox};
use meshwork_protocol::store::flows::runs::{Rewind, Rewound};
use meshwork_protocol::store::flows::signals::{PostSignal, Posted, Receiver};
use meshwork_protocol::store::flows::successors::successor_id;
use meshwork_protocol::store::*;
use meshwork_test_support::sized;
use meshwork_test_support::stores::*;
use serde_json::{Value, json};

use super::fixtures::*;

fn step(claim: Claim, name: &str) -> SaveStep {
    SaveStep::new(claim, name, StepValue::Result("0".into()))
}

/// Stores a step named `n` that adds job `n` as a child or compensation.
pub(super) async fn add_child(
    store: &StoreHandle,
    claim: Claim,
    add_child: ChildKind,
    n: u64,
) -> Saved {
    let jobs = vec![unclaimed(spec(n), "a")];
    ask(store, SaveStep { jobs, child_kind: add_child, ..step(claim, &n.to_string()) })
        .await
        .unwrap()
}

pub(super) async fn poll(store: &StoreHandle, claim: Claim, name: &str, source: &str) -> Saved {
    ask(store, SaveStep::new(claim, name, wait(&[source], None, 1_000))).await.unwrap()
}

pub(super) async fn snooze(store: &StoreHandle, claim: Claim) {
    let delay = Duration::from_secs(86_400);
    end(store, claim, Disposition::Snoozed { delay, reason: "waits".into(), kind: None }).await;
}

async fn end(store: &StoreHandle, claim: Claim, disposition: Disposition) {
    assert_eq!(finish(store, vec![FinishedAttempt { claim, disposition }]).await, [true]);
}

async fn die(store: &StoreHandle, claim: Claim) {
    end(store, claim, Disposition::Dead("no".into())).await;
}

/// Starts up to `max` due jobs.
pub(super) async fn begin(store: &StoreHandle, owner: &Owner, max: usize) -> Vec<Claim> {
    let due = ClaimDue { owner: owner.clone(), max, start: max, except: Default::default() };
    ask(store, due).await.unwrap().iter().map(ClaimedJob::claim).collect()
}

async fn run(store: &StoreHandle, owner: &Owner) -> Vec<JobId> {
    begin(store, owner, 99).await.iter().map(|it| it.job).collect()
}

/// Registers the node `a`, and starts those of `jobs` that are due.
async fn running(store: &StoreHandle, jobs: impl IntoIterator<Item = JobSpec>) -> Owner {
    let [a] = register(store, ["a"]).await;
    insert(store, &a, jobs.into_iter().map(|job| unclaimed(job, "a")).collect()).await;
    run(store, &a).await;
    a
}

fn lock(n: u64) -> String {
    format!("BEGIN; SELECT FROM meshwork.job_states WHERE id = '{}' FOR NO KEY UPDATE", id(n))
}

fn holder(n: u64) -> JobSpec {
    JobSpec { terms: Terms { unique: Some("k".into()), ..Terms::default() }, ..spec(n) }
}

#[test_macros::actix]
async fn dead_flow_does_not_finish_unwinding_while_the_row_of_a_descendant_is_locked() {
    let t = Subject::postgres().await;
    let (store, retry) = (&t.store, client(&t).await);
    let a = running(store, [serial(1, "k"), serial(2, "k")]).await;
    add_child(store, claim(1, 1), ChildKind::Undo, 9).await;
    add_child(store, claim(1, 1), ChildKind::Attached, 3).await;
    ask(store, Cancel { jobs: vec![id(3)] }).await.unwrap();

    retry.batch_execute(&lock(3)).await.unwrap();
    die(store, claim(1, 1)).await;
    assert_eq!(run(store, &a).await, []);
    assert_eq!(ask(store, Delete { jobs: vec![id(1)] }).await, Ok(vec![]));
    let revive = "UPDATE meshwork.job_states SET state = 1, cancelled = false, finished_ms = NULL";
    retry.batch_execute(&format!("{revive} WHERE id = '{}'; COMMIT", id(3))).await.unwrap();

    assert_eq!(run(store, &a).await, [id(9)]);
    assert_eq!(state(store, 3).await, JobState::Cancelled);
    assert_eq!(ask(store, Delete { jobs: vec![id(1)] }).await, Ok(vec![id(1)]));
    // Nodes run this check before a manual retry.
    let refused =
        "SELECT id FROM meshwork.job_states WHERE awaited AND meshwork.is_compensated(id)";
    assert_eq!(SERVER.ask(&t.database(), refused), id(3).to_string());
    finish(store, vec![succeeded(9, 1)]).await;
    assert_eq!(run(store, &a).await, [id(2)]);
}

#[test_macros::actix]
async fn signal_or_child_outcome_wakes_a_flow_once_its_row_is_unlocked() {
    for source in ["signal s", "children 2"] {
        let t = Subject::postgres().await;
        let (store, other) = (&t.store, client(&t).await);
        let a = running(store, [spec(1)]).await;
        add_child(store, claim(1, 1), ChildKind::Attached, 2).await;
        run(store, &a).await;
        poll(store, claim(1, 1), "w", source).await;
        snooze(store, claim(1, 1)).await;
        other.batch_execute(&lock(1)).await.unwrap();
        ask(store, signal(1, "s", 1)).await.unwrap();
        finish(store, vec![succeeded(2, 1)]).await;
        assert_eq!(ask(store, Delete { jobs: vec![id(2)] }).await, Ok(vec![id(2)]));
        other.batch_execute("COMMIT").await.unwrap();
        assert_eq!(run(store, &a).await, [id(1)], "{source}");
    }
}

#[test_macros::actix]
async fn sql_signal_wakes_its_flow_in_a_session_without_triggers() {
    let t = Subject::postgres().await;
    let (a, user) = (running(&t.store, (1..=3).map(spec)).await, client(&t).await);
    user.batch_execute("SET session_replication_role = replica").await.unwrap();
    for (n, level) in (1..).zip(["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"]) {
        poll(&t.store, claim(n, 1), "w", "signal s").await;
        snooze(&t.store, claim(n, 1)).await;
        let send = format!(
            "BEGIN ISOLATION LEVEL {level}; SELECT meshwork.signal('{}', 's'); COMMIT",
            id(n)
        );
        user.batch_execute(&send).await.unwrap();
        assert_eq!(run(&t.store, &a).await, [id(n)], "{level}");
    }
}

#[test_macros::actix]
async fn node_of_a_running_flow_is_notified_when_a_signal_arrives_or_children_finish() {
    let database = database(&SERVER);
    let (store, mut notices) = open_for_node(&SERVER.url(&database), "a").await;
    while notices.next().await != Some(Notice::Listening(true)) {}
    let a = running(&store, [spec(1)]).await;
    let jobs = [2, 3].map(|n| unclaimed(spec(n), "a")).into();
    ask(&store, SaveStep { jobs, ..step(claim(1, 1), "b ö") }).await.unwrap();
    run(&store, &a).await;
    finish(&store, vec![succeeded(2, 1)]).await;
    ask(&store, signal(1, "s", 1)).await.unwrap();
    die(&store, claim(3, 1)).await;
    SERVER.ask(&database, &format!("SELECT meshwork.signal('{}', 't')", id(1)));
    run(&store, &a).await;
    let mut mail = Vec::new();
    while mail.len() < 3 {
        mail.extend(notices.next().await.filter(|it| matches!(it, Notice::Mail { .. })));
    }
    let notice = |text: &str| Notice::Mail { job: id(1), source: MailSource(text.into()).digest() };
    assert_eq!(mail, ["signal s", "children b ö", "signal t"].map(notice));

    // The digest of a signal's name differs per job and per store, so other database sessions that
    // listen to the notifications cannot recognize the name.
    let masked = |job| {
        let text = format!("meshwork.masked_digest('{}', 'signal t')", id(job));
        SERVER.ask(&database, &format!("SELECT split_part({text}, ' ', 2)"))
    };
    let first = masked(1);
    assert_ne!(masked(2), first);
    SERVER.ask(&database, "UPDATE meshwork.store SET id = id # 1");
    assert_ne!(masked(1), first);
}

#[test_macros::actix]
async fn finishing_a_child_notifies_a_parent_on_the_same_node() {
    let (store, mut notices) = open_for_node(&SERVER.url(&database(&SERVER)), "a").await;
    let a = running(&store, [spec(1)]).await;
    for n in 2..5 {
        add_child(&store, claim(1, 1), ChildKind::Attached, n).await;
    }
    run(&store, &a).await;
    finish(&store, vec![succeeded(2, 1)]).await;
    finish(&store, vec![succeeded(3, 1), succeeded(4, 1)]).await;
    let ready = std::iter::from_fn(|| futures_util::FutureExt::now_or_never(notices.next())?);
    let mail: Vec<_> = ready.filter(|it| matches!(it, Notice::Mail { .. })).collect();
    let notice =
        |n| Notice::Mail { job: id(1), source: MailSource(format!("children {n}")).digest() };
    assert_eq!(mail, [2, 3, 4].map(notice));
}

#[test_macros::actix]
async fn racing_signals_and_an_sql_enqueue_create_one_job_per_unique_key() {
    for (ending, has_won) in [("COMMIT", true), ("ROLLBACK", false)] {
        let t = Subject::postgres().await;
        let (url, user) = (SERVER.url(&t.database()), client(&t).await);
        let stores = join_all([(); 3].map(|()| open(&url))).await;
        running(&stores[0], [spec(20)]).await;
        let enqueue = "BEGIN; SELECT meshwork.enqueue('digest', '1', unique_key => 'k', id =>";
        user.batch_execute(&format!("{enqueue} '{}')", id(21))).await.unwrap();
        let send = |(n, store)| {
            let JobSpec { handler, tenant, .. } = spec(n);
            let to = Receiver::Holder { handler, tenant, unique: "k".into() };
            let start = Some(unclaimed(holder(n), "a"));
            ask(store, PostSignal { to, start, ..signal(0, "s", n) })
        };
        let others = async {
            for n in 0..20 {
                ask(&stores[0], step(claim(20, 1), &n.to_string())).await.unwrap();
            }
            user.batch_execute(ending).await.unwrap();
        };
        let (posted, ()) =
            join(join_all((0..6).zip(stores.iter().cycle()).map(send)), others).await;
        let Ok(Posted::Stored(job)) = posted[0] else { panic!("{posted:?}") };
        assert_eq!((posted, job == id(21)), (vec![Ok(Posted::Stored(job)); 6], has_won));
        assert_eq!(ask(&t.store, ReadMailbox { job }).await.unwrap().len(), 6);
    }
}

#[test_macros::actix]
async fn signals_wait_for_a_transaction_that_finishes_their_flow_and_reach_its_successor() {
    let t = Subject::postgres().await;
    let (a, handler) = (running(&t.store, [holder(1)]).await, client(&t).await);
    let send = |n| ask(&t.store, signal_or_start(n, spec(n)));
    for n in [1, 2] {
        send(n).await.unwrap();
    }
    poll(&t.store, claim(1, 1), "w", "signal a").await;
    handler.batch_execute(&lock(1)).await.unwrap();
    let finish = async {
        actix_rt::time::sleep(Duration::from_millis(50)).await;
        let finish = format!("SELECT meshwork.finish('{}', 1, '0'); COMMIT", id(1));
        handler.batch_execute(&finish).await.unwrap();
    };
    let (posted, ()) = join(join_all([3, 4].map(send)), finish).await;
    let job = successor_id(id(1), START_MS);
    assert_eq!(posted, vec![Ok(Posted::Stored(job)); 2]);
    assert_eq!(run(&t.store, &a).await, [job]);
    assert_eq!(ask(&t.store, ReadMailbox { job }).await.unwrap().len(), 3);
}

/// Each flow receives one signal and succeeds, so most signals race with the end of their receiver.
#[test_macros::actix]
async fn signals_that_race_with_the_success_of_their_flow_arrive_once_and_in_order() {
    const SENDERS: u64 = 4;
    let (url, count) = (SERVER.url(&database(&SERVER)), sized(15, 200));
    let stores = join_all([(); 3].map(|()| open(&url))).await;
    let (store, a) = (&stores[0], running(&stores[0], []).await);
    let send = async |sender: u64| {
        for n in (0..count).map(|nth| nth * SENDERS + sender) {
            let posted = ask(&stores[1 + sender as usize % 2], signal_or_start(n, spec(n))).await;
            assert_matches!(posted, Ok(Posted::Stored(_)));
            actix_rt::time::sleep(Duration::from_millis(n % 13)).await;
        }
    };
    let receive = async {
        let mut next = Vec::from_iter(0..SENDERS);
        while next.iter().any(|n| *n < count * SENDERS) {
            for claim in begin(store, &a, 9).await {
                let saved = poll(store, claim, "w", "signal a").await;
                let Saved::Answered(answer) = saved else { panic!("{saved:?}") };
                let n: u64 = Arrival::payload(&answer).unwrap().parse().unwrap();
                assert_eq!(std::mem::replace(&mut next[(n % SENDERS) as usize], n + SENDERS), n);
                end(store, claim, Disposition::Succeeded("0".into())).await;
            }
        }
    };
    let all = join(join_all((0..SENDERS).map(|it| Box::pin(send(it)))), receive);
    actix_rt::time::timeout(Duration::from_secs(240), all).await.expect("no signal is lost");
    assert_eq!(run(store, &a).await, []);
}

#[test_macros::actix]
async fn duplicate_sql_signal_is_delivered_once_if_its_job_is_retried_before_commit() {
    for is_received in [false, true] {
        let t = Subject::postgres().await;
        let (store, user) = (&t.store, client(&t).await);
        let a = running(store, [holder(1)]).await;
        let send = "SELECT meshwork.signal(name => 's', id => 'x', handler => 'digest', unique_key => 'k')";
        user.batch_execute(send).await.unwrap();
        die(store, claim(1, 1)).await;
        insert(store, &a, vec![unclaimed(holder(2), "a")]).await;
        user.batch_execute(&format!("BEGIN; {send}")).await.unwrap();
        if is_received {
            ask(store, Cancel { jobs: vec![id(2)] }).await.unwrap();
            ask(store, RetryJobs { jobs: vec![id(1)] }).await.unwrap();
            poll(store, begin(store, &a, 1).await[0], "w", "signal s").await;
        }
        user.batch_execute("COMMIT").await.unwrap();
        let receiver = id(if is_received { 1 } else { 2 });
        assert_eq!(
            SERVER.ask(&t.database(), "SELECT job FROM meshwork.mail"),
            receiver.to_string()
        );
    }
}

#[test_macros::actix]
async fn late_duplicate_signal_is_kept_only_for_the_current_unique_key_holder() {
    let t = Subject::postgres().await;
    let (a, user) = (running(&t.store, [holder(1)]).await, client(&t).await);
    let send =
        "SELECT meshwork.signal(name => 's', id => 'x', handler => 'digest', unique_key => 'k')";
    user.batch_execute(&format!("BEGIN; {send}")).await.unwrap();
    die(&t.store, claim(1, 1)).await;
    insert(&t.store, &a, vec![unclaimed(holder(2), "a")]).await;
    SERVER.ask(&t.database(), send);
    user.batch_execute("COMMIT").await.unwrap();
    assert_eq!(SERVER.ask(&t.database(), "SELECT job FROM meshwork.mail"), id(2).to_string());
}

/// A database of schema version 3, with helpers that force any job to run.
struct Released(String);

impl Released {
    fn with_jobs(keys: &[&str]) -> Self {
        let released = Self(released_database(&SERVER, 3));
        SERVER.ask(&released.0, "UPDATE meshwork.store SET server = meshwork.server()");
        for (job, key) in (1..).map(id).zip(keys) {
            let job =
                format!("meshwork.enqueue('digest', '1', id => '{job}', serial_key => '{key}')");
            SERVER.ask(&released.0, &format!("SELECT meshwork.settle(ARRAY[{job}], 9)"));
        }
        released
    }

    fn set(&self, n: u64, columns: &str) {
        let job = id(n);
        let update = format!("UPDATE meshwork.job_states SET {columns} WHERE id = '{job}'");
        SERVER.ask(&self.0, &format!("{update}; SELECT meshwork.settle('{{{job}}}', 99)"));
    }

    fn save(&self, n: u64, mut step: Value) {
        self.set(n, "state = 2, started = 1, token = 1");
        (step["job"], step["token"]) = (json!(id(n)), json!(1));
        let post = format!("SELECT meshwork.post(epoch, 1000, '[{step}]') FROM meshwork.store");
        SERVER.ask(&self.0, &post);
    }

    fn add_child(&self, parent: u64, add_child: &str, n: u64) {
        let job = json!({
            "id": id(n), "handler": "digest", "tenant": "default", "priority": 0, "max_attempts": 2,
            "origin": "a", "affinity": "a", "enqueued_ms": 0, "claim": false,
            "awaited": (add_child != "undo").then_some(true),
        });
        let step = json!({
            "name": n.to_string(), "result": "0", "tie": add_child, "jobs": [job], "arguments": ["1"], "related": [],
        });
        self.save(parent, step);
    }
}

#[test_macros::actix]
async fn migrated_flow_keeps_its_serial_key_until_its_compensations_finish() {
    let old = Released::with_jobs(&["a", "b", "b"]);
    for (parent, add_child, n) in
        [(1, "undo", 11), (1, "undo", 12), (1, "attached", 4), (4, "attached", 5), (2, "undo", 21)]
    {
        old.add_child(parent, add_child, n);
    }
    old.set(4, "state = 4, result = '1', finished_ms = 1");
    old.set(1, "state = 6, finished_ms = 1");

    let store = &open(&SERVER.url(&old.0)).await;
    let [a] = register(store, ["a"]).await;
    insert(store, &a, vec![unclaimed(serial(6, "a"), "a")]).await;
    ask(store, Delete { jobs: vec![id(1), id(4)] }).await.unwrap();
    assert_eq!(state(store, 5).await, JobState::Cancelled);
    assert_eq!(ask(store, RetryJobs { jobs: vec![id(5)] }).await, Ok(vec![]));
    for n in [12, 11, 6, 21, 3] {
        if n == 21 {
            end(store, claim(2, 1), Disposition::Cancelled).await;
        }
        let claims = begin(store, &a, 9).await;
        assert_eq!(claims.iter().map(|it| it.job).collect::<Vec<_>>(), [id(n)]);
        die(store, claims[0]).await;
    }
}

#[test_macros::actix]
async fn child_of_a_compensation_can_still_run_after_the_migration() {
    let old = Released::with_jobs(&["a", "a"]);
    old.add_child(1, "undo", 11);
    old.set(1, "state = 6, finished_ms = 1");
    old.add_child(11, "attached", 12);
    old.set(12, "serial_key = 'a', state = 0, due_by = 3");
    let store = &open(&SERVER.url(&old.0)).await;
    let [a] = register(store, ["a"]).await;
    ask(store, Cancel { jobs: vec![id(2)] }).await.unwrap();
    assert_eq!(run(store, &a).await, [id(12)]);
}

#[test_macros::actix]
async fn deleting_a_migrated_cancelled_flow_does_not_cancel_its_retried_child() {
    let old = Released::with_jobs(&["a"]);
    old.add_child(1, "attached", 2);
    old.set(1, "state = 7, finished_ms = 1");
    let store = &open(&SERVER.url(&old.0)).await;
    let [a] = register(store, ["a"]).await;
    assert_eq!(ask(store, RetryJobs { jobs: vec![id(2)] }).await, Ok(vec![id(2)]));
    assert_eq!(ask(store, Delete { jobs: vec![id(1)] }).await, Ok(vec![id(1)]));
    assert_eq!(run(store, &a).await, [id(2)]);
}

#[test_macros::actix]
async fn a_rewind_restores_signals_that_were_received_before_the_migration() {
    let old = Released::with_jobs(&["a"]);
    for n in 1..=3 {
        SERVER.ask(&old.0, &format!("SELECT meshwork.signal('{}', 's', '[{n}]', '{n}')", id(1)));
        old.save(1, json!({ "name": n.to_string(), "awaits": "signal s", "room": 9 }));
    }
    let store = &open(&SERVER.url(&old.0)).await;
    let [a] = register(store, ["a"]).await;
    ask(store, SaveStep { forgets: vec!["1".into()], ..step(claim(1, 1), "x") }).await.unwrap();
    snooze(store, claim(1, 1)).await;
    assert_eq!(
        ask(store, Rewind { job: id(1), run: 1, from: "3".into() }).await,
        Ok(Rewound::Done)
    );
    let mail = ask(store, ReadMailbox { job: id(1) }).await.unwrap();
    assert!(mail.iter().filter(|it| it.pending).map(|it| &it.id).eq(["1", "3"]), "{mail:?}");
    let held = begin(store, &a, 1).await[0];
    for n in ["1", "3"] {
        let expected = format!(r#"{{"source":"signal s","values":[[{n}]]}}"#);
        assert_eq!(poll(store, held, n, "signal s").await, Saved::Answered(expected.into()));
    }
}

/// Tracks which jobs have run in a set of flow families, to check the order in which each family
/// unwinds.
///
/// Each family has the root `10 * n`, and a job's last digit gives its role: 1 and 2 are children,
/// 3 and 4 are grandchildren, 8 compensates child 1, and 9 compensates the root.
#[derive(Default)]
struct Families {
    running: BTreeSet<u64>,
    begun: BTreeSet<u64>,
    /// The compensations that are registered and have not run.
    owed: BTreeSet<u64>,
    undone: BTreeSet<u64>,
}

const KEYS: u64 = 4;

impl Families {
    fn start(&mut self, n: u64) {
        let family = n / 10;
        assert!(!self.undone.contains(&family), "{n} runs after its family's compensation");
        assert!(
            family < KEYS || self.undone.contains(&(family - KEYS)),
            "{n} runs before its turn"
        );
        self.owed.remove(&n);
        if n % 10 == 9 {
            let other = self.running.iter().chain(&self.owed).find(|it| *it / 10 == family);
            assert_eq!(other, None, "{n} runs too early");
            self.undone.insert(family);
        }
        self.running.insert(n);
    }
}

async fn attempt(
    store: &StoreHandle,
    claim: Claim,
    n: u64,
    families: &RefCell<Families>,
    dies: bool,
) {
    families.borrow_mut().start(n);
    let mut waits = false;
    if n.is_multiple_of(10) {
        add_child(store, claim, ChildKind::Undo, n + 9).await;
        families.borrow_mut().begun.insert(n / 10);
        add_child(store, claim, ChildKind::Attached, n + 1).await;
        add_child(store, claim, ChildKind::Attached, n + 2).await;
        waits =
            poll(store, claim, "w", &format!("children {}", n + 2)).await == Saved::Waiting(None);
    } else if n % 10 <= 2 {
        add_child(store, claim, ChildKind::Attached, n + 2).await;
    }
    if n % 10 == 1 {
        add_child(store, claim, ChildKind::Undo, n + 7).await;
        families.borrow_mut().owed.insert(n + 7);
        waits = !dies;
    }
    families.borrow_mut().running.remove(&n);
    if waits {
        snooze(store, claim).await;
    } else if dies || n.is_multiple_of(10) {
        die(store, claim).await;
    } else {
        finish(store, vec![FinishedAttempt { claim, ..succeeded(n, 0) }]).await;
    }
}

#[test_macros::actix]
async fn families_unwind_in_order_despite_retries_cancellations_and_deletions() {
    let (t, count, seed) = (Subject::postgres().await, sized(40, 200), fastrand::u64(..));
    println!("seed {seed}");
    let (families, rng) = (RefCell::new(Families::default()), RefCell::new(Rng::with_seed(seed)));
    let below = |end: u64| rng.borrow_mut().u64(..end);
    let is_over = || families.borrow().undone.len() as u64 == count;
    let (url, nodes) = (SERVER.url(&t.database()), register(&t.store, ["a", "b", "c"]).await);
    let root = |n: u64| unclaimed(serial(10 * n, &(n % KEYS).to_string()), "a");
    insert(&t.store, &nodes[0], (0..count).map(root).collect()).await;
    let work = async |owner| {
        let (store, mut idle) = (open(&url).await, 0);
        while !is_over() {
            let claims = begin(&store, owner, 2).await;
            idle = if claims.is_empty() { idle + 1 } else { 0 };
            assert!(idle < 10_000, "stuck after {:?}", families.borrow().undone);
            join_all(claims.into_iter().map(|claim| {
                let n = (0..10 * count).find(|n| id(*n) == claim.job).unwrap();
                attempt(&store, claim, n, &families, below(2) == 0)
            }))
            .await;
        }
    };
    let operate = async |()| {
        let store = open(&url).await;
        while !is_over() {
            let recent = families.borrow().begun.iter().rev().take(6).copied().collect::<Vec<_>>();
            let members = recent.iter().flat_map(|family| 10 * family..10 * family + 5);
            let mut jobs: Vec<_> = members.filter(|_| below(3) == 0).map(id).collect();
            match below(4) {
                0 => drop(ask(&store, Delete { jobs }).await.unwrap()),
                1 => {
                    jobs.truncate(1);
                    ask(&store, Cancel { jobs }).await.unwrap();
                }
                _ => drop(ask(&store, RetryJobs { jobs }).await.unwrap()),
            }
        }
    };
    join(join_all(nodes.iter().map(&work)), join_all([operate(()), operate(())])).await;
    assert_eq!(run(&t.store, &nodes[0]).await, []);
    let left = "
        SELECT flow FROM meshwork.holds UNION ALL SELECT flow FROM meshwork.undo_waits
        UNION ALL SELECT job FROM meshwork.undoers UNION ALL SELECT id FROM meshwork.job_states WHERE finished_ms IS NULL";
    assert_eq!(SERVER.ask(&t.database(), left), "");
}

#[test_macros::actix]
async fn operator_action_on_a_single_job_waits_for_the_row_lock_instead_of_skipping_it() {
    let t = Subject::postgres().await;
    let (store, other, jobs) = (&t.store, client(&t).await, || vec![id(1)]);
    running(store, [spec(1)]).await;
    snooze(store, claim(1, 1)).await;
    let unlock = async || {
        let blocked = "SELECT FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid))";
        while other.execute(blocked, &[]).await.unwrap() == 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        other.batch_execute("COMMIT").await.unwrap();
        std::future::pending::<()>().await;
    };
    macro_rules! ask_while_locked {
        ($request:expr) => {{
            other.batch_execute(&lock(1)).await.unwrap();
            tokio::select! { answer = ask(store, $request) => answer.unwrap(), () = unlock() => return }
        }};
    }
    assert_eq!(ask_while_locked!(RunNow { jobs: jobs(), only_halted: false }), jobs());
    let update = JobUpdate::new().priority(1);
    assert_eq!(ask_while_locked!(UpdateJobs { jobs: jobs(), update }), jobs());
    ask_while_locked!(CancelUnstarted { jobs: jobs() });
    assert_eq!(ask_while_locked!(Delete { jobs: jobs() }), jobs());
}

#[test_macros::actix]
async fn ancestry_of_a_job_includes_its_parent_and_its_serial_keys() {
    let t = Subject::postgres().await;
    running(&t.store, [serial(1, "k")]).await;
    let jobs = vec![unclaimed(serial(9, "undo"), "a")];
    ask(&t.store, SaveStep { jobs, child_kind: ChildKind::Undo, ..step(claim(1, 1), "9") })
        .await
        .unwrap();
    add_child(&t.store, claim(1, 1), ChildKind::Detached, 2).await;
    let read = async |n| ask(&t.store, ReadAncestry { job: id(n) }).await.unwrap();
    assert_eq!(read(2).await, Ancestry { parent: Some(id(1)), ..Default::default() });
    let key = Some((spec(1).tenant.to_string(), "k".into()));
    assert_eq!(
        read(1).await,
        Ancestry { key, undo_keys: vec!["undo".into()], ..Default::default() }
    );
    add_child(&t.store, claim(1, 1), ChildKind::Attached, 3).await;
    assert!(read(3).await.is_attached);
}
