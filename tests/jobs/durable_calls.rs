//! Tests calls to durable actors on real nodes, under backlogs, failures, limits and deployments.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use meshwork::admin::JobState;
use meshwork::limits::LimitTarget;
use meshwork::prelude::*;
use meshwork::{
    CallError, DurableActor, DurableContext, Handles, JobId, Limit, MeshBuilder, StartError, Tenant,
};
use meshwork_test_support::wait::eventually;
use meshwork_test_support::{is_unlinked, unless_unlinked};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use crate::fixtures::{HOUR, Log, shared_store};

#[derive(Default, Serialize, Deserialize)]
struct Till {
    cents: u64,
}

/// The next release of `Till`.
#[derive(Default, Serialize, Deserialize)]
struct NewTill {
    cents: u64,
    #[serde(default)]
    points: u64,
}

impl DurableActor for Till {
    const NAME: &'static str = "till";
}

impl DurableActor for NewTill {
    const NAME: &'static str = "till";
}

/// Adds a cent.
#[derive(Debug, Serialize, Deserialize)]
enum Pay {
    Now,
    /// Succeeds once the test opens the gate.
    Later,
    /// Fails until the given attempt.
    At(u32),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Receipt {
    cents: u64,
    node: String,
    is_direct: bool,
}

impl Job for Pay {
    const NAME: &'static str = "pay";
    type Output = Receipt;
}

/// A job that calls an actor if `calls` is set, and otherwise holds its slot until the test opens
/// the gate.
#[derive(Serialize, Deserialize)]
struct Export {
    calls: bool,
}

impl Job for Export {
    const NAME: &'static str = "export";
    type Output = ();
}

#[derive(Clone)]
struct Shop {
    store: Store,
    log: Log,
    gate: Arc<Semaphore>,
}

async fn pay(cents: &mut u64, pay: Pay, cx: &JobContext) -> Result<Receipt, JobError> {
    let shop = cx.data::<Shop>().unwrap();
    shop.log.add(&format!("{pay:?}"));
    *cents += 1;
    match pay {
        Pay::Later => tokio::select! {
            _ = shop.gate.acquire() => {}
            () = cx.cancelled() => return Err(JobError::permanent("cancelled")),
        },
        Pay::At(attempt) if cx.attempt() < attempt => return Err(JobError::retry("declined")),
        _ => {}
    }
    Ok(Receipt { cents: *cents, node: cx.node().to_string(), is_direct: cx.fencing_token() == 0 })
}

impl Handles<Pay> for Till {
    async fn handle(
        &mut self,
        it: Pay,
        cx: &mut DurableContext<Self>,
    ) -> Result<Receipt, JobError> {
        pay(&mut self.cents, it, cx.job()).await
    }
}

impl Handles<Pay> for NewTill {
    async fn handle(
        &mut self,
        it: Pay,
        cx: &mut DurableContext<Self>,
    ) -> Result<Receipt, JobError> {
        self.points += 1;
        pay(&mut self.cents, it, cx.job()).await
    }
}

impl Handles<Export> for NewTill {
    async fn handle(&mut self, _: Export, _: &mut DurableContext<Self>) -> Result<(), JobError> {
        Ok(())
    }
}

async fn export(it: Export, shop: Data<Shop>, cx: JobContext) -> Result<(), JobError> {
    shop.log.add("export");
    match it.calls {
        true => drop(cx.mesh()?.call(to("exports", &Pay::Now)).await?),
        false => drop(shop.gate.acquire().await),
    }
    Ok(())
}

fn to(key: impl std::fmt::Display, pay: &Pay) -> Enqueue<Pay> {
    Till::message(key.to_string(), pay)
}

impl Shop {
    fn new() -> Self {
        Self { store: shared_store(), log: Log::default(), gate: Arc::new(Semaphore::new(0)) }
    }

    fn builder(&self, name: &str) -> MeshBuilder {
        Mesh::builder(name)
            .bind("127.0.0.1:0")
            .store(self.store.clone())
            .slots(2)
            .data(self.clone())
    }

    async fn start<A: Handles<Pay>>(&self, name: &str, seed: Option<&Mesh>) -> Mesh {
        let node =
            self.builder(name).seeds(unless_unlinked(seed).map(|it| it.gossip_addr().to_string()));
        node.job(export).actor::<A, Pay>().start().await.unwrap()
    }
}

/// Waits until calls from `from` reach `to_node` without being stored, and returns an actor key
/// that `to_node` owns. If the nodes are unlinked, only waits until they have discovered each
/// other.
async fn link(from: &Mesh, to_node: &Mesh) -> String {
    let mut key = String::new();
    eventually("the nodes are linked", async || {
        key = JobId::new().to_string();
        let receipt = from.call(to(&key, &Pay::Now)).await.unwrap();
        if is_unlinked() {
            return [from, to_node].iter().all(|it| it.hash_ring().len() == 2);
        }
        receipt.is_direct && receipt.node == to_node.id().as_str()
    })
    .await;
    key
}

async fn state_of(mesh: &Mesh, job: JobId) -> Option<(JobState, u32)> {
    mesh.lookup(vec![job]).await.unwrap().pop().map(|row| (row.state, row.attempts))
}

#[test_macros::actix]
async fn repeated_call_gets_the_stored_reply_of_the_first_call() {
    let shop = Shop::new();
    let a = shop.start::<Till>("a", None).await;
    let b = shop.start::<Till>("b", Some(&a)).await;
    let (key, id) = (link(&a, &b).await, JobId::new());
    let message = to(&key, &Pay::Now).id(id);
    let replies = join_all([&a, &b, &a].map(|node| node.call(message.clone()))).await;
    assert!(replies.iter().all(|it| *it == replies[0]), "{replies:?}");
    assert_eq!(state_of(&a, id).await, Some((JobState::Succeeded, 1)));
    b.shutdown(HOUR).await;
    assert_eq!(a.call(message).await, replies[0]);
    assert_eq!(a.call(to(&key, &Pay::Now)).await.unwrap().cents, 3);
}

#[test_macros::actix]
async fn call_with_an_idempotency_key_runs_once_and_without_a_claim() {
    let shop = Shop::new();
    let a = shop.start::<Till>("a", None).await;
    let message = to("k", &Pay::Now).id(JobId::from_bytes([7; 16]));
    for _ in 0..2 {
        for reply in join_all([(); 3].map(|()| a.call(message.clone()))).await {
            assert_eq!(reply, Ok(Receipt { cents: 1, node: "a".into(), is_direct: true }));
        }
    }
    assert_eq!(shop.log.take(), ["Now"]);
}

#[test_macros::actix]
async fn calls_run_in_order_and_after_messages_that_were_enqueued_earlier() {
    let shop = Shop::new();
    let a = shop.start::<Till>("a", None).await;
    let client = meshwork::Client::connect(shop.store.clone()).await.unwrap();
    for round in 0..5 {
        // No node is notified of these messages.
        client.enqueue_all([to("k", &Pay::Now), to("k", &Pay::Now)]).await.unwrap();
        let calls = [Pay::Now, Pay::At(round % 2 + 1), Pay::Now].map(|it| a.call(to("k", &it)));
        let cents: Vec<_> = join_all(calls).await.into_iter().map(|it| it.unwrap().cents).collect();
        assert_eq!(cents, [3, 4, 5].map(|nth| u64::from(5 * round + nth)));
    }
}

#[test_macros::actix]
async fn neither_full_slots_nor_slow_actors_delay_a_call() {
    let shop = Shop::new();
    let a = shop.start::<Till>("a", None).await;
    let callers = join_all((0..10).map(|_| a.call(Enqueue::new(&Export { calls: true })))).await;
    assert!(callers.iter().all(Result::is_ok));
    a.enqueue_all((0..300).map(|_| Enqueue::new(&Export { calls: false }))).await.unwrap();
    a.enqueue_all((0..2_000).map(|key| to(key, &Pay::Later))).await.unwrap();
    eventually("all are busy", async || {
        shop.log.count("export") == 12 && shop.log.count("Later") > 200
    })
    .await;
    assert_eq!(a.call(to("exports", &Pay::Now)).await.unwrap().cents, 11);
    let ticket = a.enqueue(to("k", &Pay::Now).tenant("acme")).await.unwrap();
    assert_eq!(a.outcome(&ticket).await.unwrap().into_result().unwrap().cents, 1);
    assert!(shop.log.count("Later") <= 512, "the turns are bounded");
    shop.gate.close();
    eventually("the backlog is done", async || a.metrics().jobs_succeeded == 2_322).await;
}

#[test_macros::actix]
async fn failing_actor_call_runs_its_handler_once_per_attempt() {
    let shop = Shop::new();
    let a = shop.start::<Till>("a", None).await;
    for (pay, attempts, state) in
        [(3, 3, JobState::Succeeded), (9, 1, JobState::Dead), (9, 2, JobState::Dead)]
    {
        let id = JobId::new();
        let reply = a.call(to("k", &Pay::At(pay)).id(id).max_attempts(attempts)).await;
        assert_eq!(
            matches!(reply, Err(CallError::Failed(_))),
            state == JobState::Dead,
            "{reply:?}"
        );
        assert_eq!(
            (state_of(&a, id).await, shop.log.take().len()),
            (Some((state, attempts)), attempts as usize)
        );
    }
    assert_eq!(a.call(to("k", &Pay::Now)).await.unwrap().cents, 2);
}

#[test_macros::actix]
async fn slow_call_becomes_a_running_job_that_can_be_cancelled_or_drained() {
    let shop = Shop::new();
    let (a, ids) = (shop.start::<Till>("a", None).await, [JobId::new(), JobId::new()]);
    let operator = async {
        for id in ids {
            eventually("it is stored", async || {
                state_of(&a, id).await == Some((JobState::Running, 1))
            })
            .await;
        }
        a.cancel_all(vec![ids[0]]).await.unwrap();
        eventually("it ends", async || {
            state_of(&a, ids[0]).await == Some((JobState::Cancelled, 1))
        })
        .await;
        tokio::join!(a.shutdown(HOUR), async { shop.gate.close() });
    };
    let (replies, ()) =
        tokio::join!(join_all(ids.map(|id| a.call(to(id, &Pay::Later).id(id)))), operator);
    assert_matches!(
        replies[..],
        [Err(CallError::Failed(_)), Ok(Receipt { cents: 1, .. })],
        "{replies:?}"
    );
    assert_eq!(shop.log.take(), ["Later"; 2]);
}

#[test_macros::actix]
async fn call_waits_while_queue_is_paused() {
    let shop = Shop::new();
    let (a, id) = (shop.start::<Till>("a", None).await, JobId::new());
    a.call(to("k", &Pay::Now)).await.unwrap();
    a.pause_queue("default").await.unwrap();
    let operator = async {
        eventually("it is stored", async || state_of(&a, id).await == Some((JobState::Queued, 0)))
            .await;
        let till = a.actor_state::<Till>(&Tenant::default_tenant(), "k").await.unwrap().unwrap();
        assert_eq!(till.cents, 1);
        a.resume_queue("default").await.unwrap();
    };
    assert_eq!(tokio::join!(a.call(to("k", &Pay::Now).id(id)), operator).0.unwrap().cents, 2);
}

#[test_macros::actix]
async fn limits_of_the_node_and_of_the_mesh_hold_for_calls() {
    let limited = async |is_of_mesh: bool| {
        let shop = Shop::new();
        let options = if is_of_mesh { JobOptions::new() } else { JobOptions::new().concurrency(2) };
        let a = shop.builder("a").actor_with::<Till, Pay>(options).start().await.unwrap();
        if is_of_mesh {
            a.set_limit(LimitTarget::handler("pay"), Limit::new().concurrency(2)).await.unwrap();
        }
        let ids: Vec<_> = (0..6).map(|_| JobId::new()).collect();
        let operator = async {
            eventually("all are stored", async || a.lookup(ids.clone()).await.unwrap().len() == 6)
                .await;
            eventually("two run", async || shop.log.count("Later") >= 2).await;
            assert_eq!(shop.log.count("Later"), 2);
            shop.gate.close();
        };
        let calls = join_all(ids.iter().map(|id| a.call(to(id, &Pay::Later).id(*id))));
        assert!(tokio::join!(calls, operator).0.iter().all(Result::is_ok));
        assert_eq!(shop.log.count("Later"), 6);
    };
    tokio::join!(limited(false), limited(true));
}

#[test_macros::actix]
async fn new_state_field_is_not_lost_on_older_nodes_or_after_a_rollback() {
    let shop = Shop::new();
    let new = shop.start::<NewTill>("new", None).await;
    let pay_all = async |node: &Mesh| {
        node.enqueue_all((0..10).map(|key| to(key, &Pay::Now))).await.unwrap();
        join_all((0..20).map(|key| node.call(to(key % 10, &Pay::Now))))
            .await
            .into_iter()
            .map(Result::unwrap)
    };
    pay_all(&new).await.for_each(drop);
    let old = shop.start::<Till>("old", Some(&new)).await;
    link(&old, &new).await;
    assert!(pay_all(&old).await.all(|receipt| receipt.node == "new"));
    new.shutdown(Duration::from_secs(5)).await;
    let stalled = old.call(to(0, &Pay::Now)).await.unwrap_err().to_string();
    assert!(stalled.contains("unknown field `points`"), "{stalled}");
    for key in 0..10 {
        let till: NewTill =
            old.actor_state(&Tenant::default_tenant(), &key.to_string()).await.unwrap().unwrap();
        assert_eq!((till.cents, till.points), (6, 6));
    }
}

#[test_macros::actix]
async fn two_actor_types_cannot_have_the_same_name() {
    let started =
        Shop::new().builder("a").actor::<Till, Pay>().actor::<NewTill, Export>().start().await;
    let Err(error @ StartError::Registration { .. }) = started else { panic!("it has started") };
    assert!(error.to_string().contains("NewTill are both named \"till\""), "{error}");
}

/// Sends six payments by different paths: a direct call, a call that is retried, enqueued messages,
/// and calls behind those messages.
async fn pay_six_cents(mesh: &Mesh) -> Result<(), CallError> {
    mesh.call(to("k", &Pay::Now)).await?;
    mesh.call(to("k", &Pay::At(2))).await?;
    mesh.enqueue(to("k", &Pay::Now)).await?;
    mesh.enqueue_all([to("k", &Pay::Now)]).await?;
    mesh.call(to("k", &Pay::Now)).await?;
    assert_eq!(mesh.call(to("k", &Pay::Now).expires_in(HOUR)).await?.cents, 6);
    Ok(())
}

async fn pay_after_gate(_: Export, shop: Data<Shop>, cx: JobContext) -> Result<(), JobError> {
    shop.log.add("export");
    drop(shop.gate.acquire().await);
    pay_six_cents(&cx.mesh()?).await?;
    shop.log.add("paid");
    Ok(())
}

/// A singleton that makes payments while it is stopping.
struct Cashier(Option<Mesh>, Shop);

impl actix::Actor for Cashier {
    type Context = actix::Context<Self>;

    fn started(&mut self, _: &mut Self::Context) {
        self.1.log.add("export");
    }

    fn stopping(&mut self, ctx: &mut Self::Context) -> actix::Running {
        use actix::{ActorContext, ActorFutureExt, AsyncContext};

        let (Some(mesh), shop) = (self.0.take(), self.1.clone()) else {
            return actix::Running::Stop;
        };
        let flush = actix::fut::wrap_future::<_, Self>(async move {
            drop(shop.gate.acquire().await);
            pay_six_cents(&mesh).await.unwrap();
            shop.log.add("paid");
        });
        ctx.wait(flush.map(|(), _, ctx| ctx.stop()));
        actix::Running::Continue
    }
}

#[test_macros::actix]
async fn jobs_and_singletons_can_message_actors_during_a_drain() {
    let cases = [(true, false), (true, true), (false, false), (false, true)];
    join_all(cases.map(async |(is_job, has_peer)| {
        let shop = Shop::new();
        let mut node = shop.builder("a").job(pay_after_gate).actor::<Till, Pay>();
        if !is_job {
            let shop = shop.clone();
            node = node.singleton_with(meshwork::Singleton::new("cashier", move |cx| {
                Cashier(Some(cx.mesh()), shop.clone())
            }));
        }
        let a = node.start().await.unwrap();
        if is_job {
            a.enqueue(Enqueue::new(&Export { calls: true })).await.unwrap();
        }
        eventually("it runs", async || shop.log.count("export") == 1).await;
        if has_peer {
            link(&a, &shop.start::<Till>("b", Some(&a)).await).await;
        }
        let (report, ()) = tokio::join!(a.shutdown(HOUR / 60), async {
            eventually("others are refused", async || {
                a.enqueue(to("other", &Pay::Now)).await.is_err()
            })
            .await;
            shop.gate.close();
        });
        assert!(report.finished && shop.log.count("paid") == 1, "{is_job} {has_peer}");
    }))
    .await;
}

#[test_macros::actix]
async fn call_reports_deadlock_only_if_callers_hold_all_permits() {
    async fn caller(it: Export, shop: Data<Shop>, cx: JobContext) -> Result<(), JobError> {
        shop.log.add("export");
        drop(shop.gate.acquire().await);
        if !it.calls {
            // Keep running while the other job checks whether its call is deadlocked.
            tokio::time::sleep(Duration::from_secs(2)).await;
        } else if let Err(error) = cx.mesh()?.call(to("k", &Pay::Now)).await {
            assert_matches!(error, CallError::Deadlock(_), "{error}");
            shop.log.add("deadlock");
        }
        Ok(())
    }
    let cases = [
        (LimitTarget::tenant("*"), true, true),
        (LimitTarget::queue("default"), true, true),
        (LimitTarget::tenant("*"), false, false),
        (LimitTarget::handler("*"), true, false),
    ];
    join_all(cases.map(async |(target, both_call, is_deadlock)| {
        let shop = Shop::new();
        let node = |name: &str| shop.builder(name).slots(1).job(caller).actor::<Till, Pay>();
        let a = node("a").start().await.unwrap();
        let b =
            node("b").seeds(unless_unlinked([a.gossip_addr().to_string()])).start().await.unwrap();
        a.set_limit(target.clone(), Limit::new().concurrency(2)).await.unwrap();
        let jobs = [(&a, true), (&b, both_call)]
            .map(|(node, calls)| node.call(Enqueue::new(&Export { calls })));
        let (ends, ()) = tokio::join!(join_all(jobs), async {
            eventually("both run", async || shop.log.count("export") == 2).await;
            shop.gate.close();
        });
        let failed = shop.log.count("deadlock") as u64;
        assert_eq!((ends, failed > 0), (vec![Ok(()); 2], is_deadlock), "{target}");
        let cents = a.call(to("k", &Pay::Now)).await.unwrap().cents;
        assert_eq!(cents + failed, 2 + u64::from(both_call), "{target}");
    }))
    .await;
}

#[test_macros::actix]
async fn a_test_mesh_answers_the_calls_of_a_job() {
    let shop = Shop::new();
    shop.gate.close();
    let node = Mesh::builder("test")
        .store(Store::memory())
        .data(shop)
        .job(pay_after_gate)
        .actor::<Till, Pay>();
    let test = meshwork::testing::TestMesh::start(node).await.unwrap();
    test.mesh().enqueue(Enqueue::new(&Export { calls: true })).await.unwrap();
    let drained = tokio::time::timeout(HOUR / 60, test.drain()).await.unwrap();
    assert_eq!((drained.succeeded, drained.retried.len()), (7, 1), "{drained:?}");
}

#[derive(Serialize, Deserialize)]
struct Audit;

impl Job for Audit {
    const NAME: &'static str = "audit";
    type Output = ();
}

impl Handles<Audit> for Till {
    async fn handle(&mut self, _: Audit, cx: &mut DurableContext<Self>) -> Result<(), JobError> {
        cx.send(to("sent", &Pay::Now))?;
        cx.send(to("own", &Pay::Now).max_attempts(2))
    }
}

#[test_macros::actix]
async fn jobs_enqueued_by_handlers_inherit_max_attempts_from_the_remote_handler() {
    async fn flow(_: Export, cx: FlowContext) -> Result<(), JobError> {
        cx.compensate("undo", to("undo", &Pay::Now)).await?;
        let _children = cx.start_children("child", [to("child", &Pay::Now)]).await?;
        Err(JobError::permanent("undo it"))
    }
    let check = async |store: Store| {
        let shop = Shop { store, ..Shop::new() };
        let b = shop.builder("b").actor_with::<Till, Pay>(JobOptions::new().max_attempts(9));
        b.start().await.unwrap().shutdown(HOUR).await;
        let a = shop.builder("a").job(flow).actor::<Till, Audit>().start().await.unwrap();
        a.call(Till::message("k", &Audit)).await.unwrap();
        a.enqueue(Enqueue::new(&Export { calls: false })).await.unwrap();
        let mut query = meshwork::admin::JobQuery::default();
        query.handler = "pay".parse().ok();
        let list = async || a.search(&query, None, 9).await.unwrap().jobs;
        eventually("all are stored", async || list().await.len() == 4).await;
        for job in list().await {
            let is_own = job.key.as_deref() == Some("till/own");
            assert_eq!(job.max_attempts, if is_own { 2 } else { 9 }, "{job:?}");
        }
        a.shutdown(HOUR).await;
    };
    check(shared_store()).await;
    #[cfg(feature = "sqlite")]
    {
        let folder = tempfile::tempdir().unwrap();
        check(Store::sqlite(folder.path().join("jobs.db"))).await;
    }
}

#[test_macros::actix]
async fn draining_node_rejects_calls_to_ordinary_jobs() {
    async fn caller(it: Export, shop: Data<Shop>, cx: JobContext) -> Result<(), JobError> {
        shop.log.add("export");
        drop(shop.gate.acquire().await);
        if let Err(CallError::Enqueue(_)) = cx.mesh()?.call(Enqueue::new(&it)).await {
            shop.log.add("refused");
        }
        Ok(())
    }
    let shop = Shop::new();
    let a = shop.builder("a").job(caller).actor::<Till, Pay>().start().await.unwrap();
    a.enqueue(Enqueue::new(&Export { calls: true })).await.unwrap();
    eventually("it runs", async || shop.log.count("export") == 1).await;
    let (report, ()) = tokio::join!(a.shutdown(HOUR / 60), async {
        eventually("it drains", async || a.enqueue(to("k", &Pay::Now)).await.is_err()).await;
        shop.gate.close();
    });
    assert!(report.finished && shop.log.count("refused") == 1);
}

#[test_macros::actix]
async fn deadlocked_call_is_withdrawn_unless_it_has_an_explicit_id_or_a_unique_key() {
    async fn caller(
        _: Export,
        message: Data<Enqueue<Pay>>,
        cx: JobContext,
    ) -> Result<(), JobError> {
        let reply = cx.mesh()?.call(Enqueue::<Pay>::clone(&message)).await;
        assert_matches!(reply, Err(CallError::Deadlock(_)));
        Ok(())
    }
    let new = || to("k", &Pay::Now);
    let cases = [(new(), 1), (new().id(JobId::new()), 2), (new().unique("once"), 2)];
    join_all(cases.map(async |(message, cents)| {
        let node = Shop::new().builder("a").data(message.clone()).job(caller);
        let a = node.actor::<Till, Pay>().start().await.unwrap();
        a.set_limit(LimitTarget::tenant("*"), Limit::new().concurrency(1)).await.unwrap();
        a.call(Enqueue::new(&Export { calls: true })).await.unwrap();
        assert_eq!(a.call(to("k", &Pay::Now)).await.unwrap().cents, cents);
        a.call(message).await.unwrap();
        assert_eq!(a.call(to("k", &Pay::Now)).await.unwrap().cents, 3);
    }))
    .await;
}

#[test_macros::actix]
async fn load_shedding_rejects_actor_messages_of_an_overloaded_tenant() {
    let shop = Shop::new();
    let impatient = meshwork::limits::TenantOptions::new().wait_max(Duration::from_millis(50));
    let node = shop.builder("a").tenant("default", impatient).job(export);
    let a = node.actor::<Till, Pay>().start().await.unwrap();
    let ids = [JobId::new(), JobId::new(), JobId::new()];
    a.enqueue_all(ids.map(|id| to("k", &Pay::Later).id(id))).await.unwrap();
    for (nth, id) in ids[..2].iter().enumerate() {
        eventually("it runs", async || shop.log.count("Later") > nth).await;
        tokio::time::sleep(Duration::from_millis(150)).await;
        a.cancel_all(vec![*id]).await.unwrap();
    }
    eventually("the last runs", async || shop.log.count("Later") == 3).await;
    let is_refused = async |message: Enqueue<Pay>| {
        matches!(a.enqueue(message).await, Err(EnqueueError::Overloaded { .. }))
    };
    eventually("it sheds", async || is_refused(to("k", &Pay::Now)).await).await;
    assert!(is_refused(to("other", &Pay::Now)).await);
    a.enqueue(to("k", &Pay::Now).tenant("acme")).await.unwrap();
    a.enqueue(Enqueue::new(&Export { calls: false })).await.unwrap();
    shop.gate.close();
    eventually("it recovers", async || a.enqueue(to("k", &Pay::Now)).await.is_ok()).await;
}

#[test_macros::actix]
async fn load_shedding_rejects_calls_only_to_the_overloaded_actor() {
    let shop = Shop::new();
    let impatient = meshwork::limits::TenantOptions::new().wait_max(Duration::from_millis(50));
    let node = shop.builder("a").tenant("default", impatient);
    let a = node.actor::<Till, Pay>().start().await.unwrap();
    let first = a.enqueue(to("k", &Pay::Later)).await.unwrap();
    eventually("the first runs", async || shop.log.count("Later") == 1).await;
    a.enqueue(to("k", &Pay::Later)).await.unwrap();
    tokio::time::sleep(Duration::from_millis(100)).await;
    a.cancel(&first).await.unwrap();
    eventually("the second runs", async || shop.log.count("Later") == 2).await;
    let reply = tokio::time::timeout(HOUR / 60, a.call(to("k", &Pay::Now))).await.unwrap();
    assert_matches!(reply, Err(CallError::Enqueue(EnqueueError::Overloaded { .. })));
    a.call(to("other", &Pay::Now)).await.unwrap();
    shop.gate.close();
    eventually("it recovers", async || a.call(to("k", &Pay::Now)).await.is_ok()).await;
    assert_eq!(a.call(to("k", &Pay::Now)).await.unwrap().cents, 3);
}
