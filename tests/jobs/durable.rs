//! Tests durable actors in a `TestMesh` and on real nodes.

use std::assert_matches;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::join_all;
use meshwork::actors::StateError;
use meshwork::prelude::*;
use meshwork::testing::TestMesh;
use meshwork::{DurableActor, DurableContext, Handles, JobId, MeshBuilder, SendSignal, Tenant};
use meshwork_test_support::unless_unlinked;
use meshwork_test_support::wait::eventually;
use serde::{Deserialize, Serialize};

use crate::fixtures::{Flow, HOUR, Paid, shared_store};

/// An actor whose state is a string in format version `V`. Only version 1 can upgrade older states.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Text<const V: u32 = 0>(String);

impl<const V: u32> DurableActor for Text<V> {
    const NAME: &'static str = "text";
    const FORMAT: u32 = V;

    fn upgrade(_: u32, json: &str) -> Result<Self, JobError> {
        assert_eq!(V, 1, "no upgrade");
        Ok(Self(serde_json::from_str(&json.to_uppercase())?))
    }
}

/// A message of space-separated words. Known words are commands, and all others are appended to the
/// text. The reply is the new text.
#[derive(Serialize, Deserialize)]
pub(crate) struct Edit(String);

impl Job for Edit {
    const NAME: &'static str = "edit";
    type Output = String;
}

pub(crate) fn edit(key: &str, words: &str) -> Enqueue<Edit> {
    <Text>::message(key, &Edit(words.into()))
}

impl<const V: u32> Handles<Edit> for Text<V> {
    async fn handle(
        &mut self,
        words: Edit,
        cx: &mut DurableContext<Self>,
    ) -> Result<String, JobError> {
        for word in words.0.split(' ') {
            match word {
                "send" => cx.send(edit("other", cx.key()))?,
                "timer" => cx.set_timer("t", HOUR, &Edit("!".into()))?,
                "second" => cx.set_timer("u", HOUR / 2, &Edit("?".into()))?,
                "every" => cx.set_interval("t", HOUR, &Edit("even".into()))?,
                "timers" => self.0 = cx.timers().collect(),
                "now" => self.0 = format!("{:?}", cx.now()),
                "signal" => cx.signal(SendSignal::to_unique::<Flow>("order", &Paid(7)))?,
                "once" => cx.send(edit("other", "1").id(JobId::from_parts(1, [1; 10])))?,
                "shared" => cx.send(edit("other", "2").tenant("default"))?,
                "escape" => _ = cx.job().mesh()?.enqueue(edit("other", "x")).await?,
                "clear" => cx.clear_timer("t"),
                "delete" => cx.delete(),
                "grow" => self.0 = "x".repeat(1 << 20),
                "fail" => return Err(JobError::retry_after(Duration::ZERO, "failed")),
                "panic" => panic!("panicked"),
                "enqueue" => _ = cx.job().enqueue(edit("other", "x")).await?,
                "call" => {
                    let mesh = cx.job().data::<Arc<OnceLock<Mesh>>>().unwrap();
                    mesh.get().unwrap().call(edit(cx.key(), "cycle")).await?;
                }
                "even" if self.0.len() % 2 == 1 => return Err(JobError::permanent("odd")),
                word => self.0 += word,
            }
        }
        Ok(self.0.chars().take(999).collect())
    }
}

pub(crate) fn node<const V: u32>(name: &str) -> MeshBuilder {
    Mesh::builder(name).store(Store::memory()).bind("127.0.0.1:0").actor::<Text<V>, Edit>()
}

async fn text(mesh: &Mesh, key: &str) -> Option<String> {
    mesh.actor_state::<Text>(&Tenant::default_tenant(), key).await.unwrap().map(|it| it.0)
}

/// Enqueues the messages, advances the clock by `time`, runs all due jobs, and returns the actor's
/// state.
async fn after(test: &TestMesh, messages: &[&str], time: Duration) -> Option<String> {
    for words in messages {
        test.mesh().enqueue(edit("k", words).priority(-1)).await.unwrap();
    }
    test.advance(time);
    test.drain().await;
    text(test.mesh(), "k").await
}

#[test_macros::actix]
async fn failed_message_has_no_effects_and_does_not_block_actor() {
    let mesh = Arc::<OnceLock<Mesh>>::default();
    let test = TestMesh::start(node::<0>("a").data(mesh.clone())).await.unwrap();
    let mesh = mesh.get_or_init(|| test.mesh().clone());
    for (fault, error) in [
        ("fail", "failed"),
        ("panic", "panicked"),
        ("grow", "split the actor"),
        ("enqueue", "DurableContext::send"),
        ("escape", "DurableContext::send"),
        ("call", "actor"),
    ] {
        let bad = edit("k", &format!("b send timer {fault}")).max_attempts(1);
        mesh.enqueue_all([edit("k", "a"), bad, edit("k", "c")]).await.unwrap();
        let dead = test.drain().await.dead;
        assert!(dead.len() == 1 && dead[0].contains(error), "{fault}: {dead:?}");
        assert_eq!(
            (after(&test, &[], HOUR).await, text(mesh, "other").await),
            (Some("ac".into()), None)
        );
        assert_eq!(after(&test, &["delete"], HOUR).await, None);
    }
    mesh.enqueue(edit("k", "fail").max_attempts(5)).await.unwrap();
    assert_eq!(after(&test, &["a send send"], HOUR).await.unwrap(), "a");
    assert_eq!(text(mesh, "other").await.unwrap(), "kk");
    mesh.enqueue_all([edit("k", "b").tenant("acme"), Enqueue::new(&Edit("c".into()))])
        .await
        .unwrap();
    assert!(test.drain().await.dead[0].contains("has no address"));
    assert_eq!(text(mesh, "k").await.unwrap(), "a");
}

#[test_macros::actix]
async fn timer_fires_once_unless_an_earlier_message_cancels_or_replaces_it() {
    let test = TestMesh::start(node::<0>("a")).await.unwrap();
    assert_eq!(after(&test, &["timer", "timer", "a"], HOUR).await.unwrap(), "a");
    assert_eq!(after(&test, &[], 99 * HOUR).await.unwrap(), "a!");
    // Each of these messages cancels or replaces the timer. The timer becomes due after the message
    // is stored, but before the message runs.
    for (void, expected) in [("clear", Some("a!")), ("timer", Some("a!")), ("delete", None)] {
        after(&test, &["timer"], Duration::ZERO).await;
        assert_eq!(after(&test, &[void], HOUR).await.as_deref(), expected);
    }
}

#[test_macros::actix]
async fn overdue_timers_and_messages_run_in_the_order_of_their_times() {
    let test = TestMesh::start(node::<0>("a")).await.unwrap();
    for priority in [-1, 1] {
        after(&test, &["delete", "timer second"], Duration::ZERO).await;
        for word in ["a", "b", "c", "d"] {
            test.advance(HOUR / 3);
            test.mesh().enqueue(edit("k", word).priority(priority)).await.unwrap();
        }
        assert_eq!(after(&test, &[], HOUR).await.unwrap(), "a?b!cd");
    }
}

#[test_macros::actix]
async fn only_timers_that_will_fire_are_listed_and_stored() {
    let test = TestMesh::start(node::<0>("a")).await.unwrap();
    for _ in 0..3 {
        assert_eq!(
            after(&test, &["timer timer", "timer second", "timers"], Duration::ZERO).await.unwrap(),
            "tu"
        );
    }
    assert_eq!(after(&test, &[], HOUR / 2 - Duration::from_millis(1)).await.unwrap(), "tu");
    let timer = test.assert_enqueued(&Edit("!".into())).await;
    test.mesh().cancel_all(vec![timer.id]).await.unwrap();
    assert_eq!(after(&test, &["timers"], Duration::ZERO).await.unwrap(), "u");
    after(&test, &["timer", "delete"], Duration::ZERO).await;
    assert!(test.enqueued::<Edit>().await.is_empty());
}

#[test_macros::actix]
async fn repeating_timer_keeps_its_schedule_after_dead_message() {
    let test = TestMesh::start(node::<0>("a")).await.unwrap();
    after(&test, &["a every"], Duration::ZERO).await;
    test.advance(HOUR);
    assert_eq!(test.drain().await.dead, ["odd"]);
    assert_eq!(after(&test, &["b"], 3 * HOUR + HOUR / 4).await.unwrap(), "abeven");
    assert_eq!(test.assert_enqueued(&Edit("even".into())).await.due_in, Some(HOUR * 3 / 4));
    assert_eq!(after(&test, &["clear"], HOUR).await.unwrap(), "abeven");
    assert!(test.enqueued::<Edit>().await.is_empty());
}

#[test_macros::actix]
async fn the_message_of_a_fired_timer_does_not_recreate_a_deleted_actor() {
    let test = TestMesh::start(node::<0>("a")).await.unwrap();
    after(&test, &["a every"], Duration::ZERO).await;
    let timer = test.assert_enqueued(&Edit("even".into())).await;
    let tick = meshwork_protocol::durable::message_of_timer(timer.id);
    test.advance(HOUR);
    assert_eq!(test.drain().await.dead, ["odd"]);
    after(&test, &["delete"], Duration::ZERO).await;
    assert_eq!(test.mesh().retry_all(vec![tick]).await.unwrap(), [tick]);
    assert_eq!(after(&test, &[], HOUR).await, None);
}

#[test_macros::actix]
async fn jobs_sent_by_an_actor_keep_their_explicit_id_and_tenant() {
    let test = TestMesh::start(node::<0>("a")).await.unwrap();
    assert_eq!(after(&test, &["once once", "once"], HOUR).await, None, "sending changes no state");
    test.mesh().enqueue(edit("k", "send shared").tenant("acme")).await.unwrap();
    after(&test, &["once"], HOUR).await;
    assert_eq!(text(test.mesh(), "other").await.unwrap(), "12");
}

#[test_macros::actix]
async fn actor_signals_reach_only_flows_of_the_same_tenant() {
    let flow = async |Flow, cx: FlowContext| {
        Ok(format!("{:?}", cx.receive::<Paid>("paid", 9 * HOUR).await?))
    };
    let test = TestMesh::start(node::<0>("a").job(flow)).await.unwrap();
    let order =
        test.mesh().enqueue(Enqueue::new(&Flow).unique("order").tenant("acme")).await.unwrap();
    test.mesh().enqueue(edit("k", "signal panic").tenant("acme")).await.unwrap();
    assert_eq!(after(&test, &["signal now"], HOUR).await.unwrap(), format!("{:?}", test.now()));
    assert_eq!(test.outcome(&order).await, None);
    test.mesh().enqueue(edit("k", "signal").tenant("acme")).await.unwrap();
    test.drain().await;
    assert_eq!(test.outcome(&order).await, Some(Outcome::Succeeded("Some(Paid(7))".into())));
}

#[test_macros::actix]
async fn state_that_does_not_round_trip_fails_only_its_message() {
    #[derive(Default, Serialize, Deserialize)]
    struct Gauge(Vec<Option<f64>>);
    impl DurableActor for Gauge {
        const NAME: &'static str = "text";
    }
    impl Handles<Edit> for Gauge {
        async fn handle(
            &mut self,
            it: Edit,
            _: &mut DurableContext<Self>,
        ) -> Result<String, JobError> {
            self.0.push(it.0.parse().ok());
            Ok(it.0)
        }
    }
    let test = TestMesh::start(Mesh::builder("a").actor::<Gauge, Edit>()).await.unwrap();
    test.mesh().enqueue_all(["1", "NaN", "none"].map(|it| edit("k", it))).await.unwrap();
    let dead = test.drain().await.dead;
    assert!(dead.len() == 1 && dead[0].contains("becomes `None`"), "{dead:?}");
    let gauge = test.mesh().actor_state::<Gauge>(&Tenant::default_tenant(), "k").await;
    assert_eq!(gauge.unwrap().unwrap().0, [Some(1.0), None]);
}

#[test_macros::actix]
async fn actor_runs_the_concurrent_calls_of_three_nodes_one_at_a_time() {
    let store = shared_store();
    let mut nodes: Vec<Mesh> = Vec::new();
    for name in ["a", "b", "c"] {
        let seeds = nodes.first().map(|it| it.gossip_addr().to_string());
        nodes.push(
            node::<0>(name)
                .store(store.clone())
                .seeds(unless_unlinked(seeds))
                .start()
                .await
                .unwrap(),
        );
    }
    let replies = join_all((0..600).map(|n| nodes[n % 3].call(edit("k", "x")))).await;
    let mut lengths: Vec<_> = replies.into_iter().map(|it| it.unwrap().len()).collect();
    lengths.sort_unstable();
    assert!(lengths.into_iter().eq(1..=600));
    let counted = async || nodes.iter().map(|it| it.metrics().jobs_succeeded).sum::<u64>() == 600;
    eventually("each message is counted once", counted).await;
}

#[test_macros::actix]
async fn actor_never_replies_or_fails_on_the_basis_of_a_stale_cached_state() {
    let store = shared_store();
    let start =
        async |name| node::<0>(name).store(store.clone()).queues([name]).start().await.unwrap();
    let (a, b) = (start("a").await, start("b").await);
    for (on, words, reply) in
        [(&a, "1", "1"), (&b, "2", "12"), (&a, "even", "12even"), (&b, "", "12even")]
    {
        let message = edit("k", words).queue(on.id().as_str());
        assert_eq!(on.call(message).await.as_deref(), Ok(reply));
    }
}

#[test_macros::actix]
async fn messages_wait_for_a_node_that_can_read_or_upgrade_the_actor_state() {
    let store = shared_store();
    let start = async |node: MeshBuilder| node.store(store.clone()).start().await.unwrap();
    for (node, reply) in [(node::<0>("a"), "a"), (node::<1>("a"), "Aa")] {
        let mesh = start(node).await;
        assert_eq!(mesh.call(edit("k", "a")).await.as_deref(), Ok(reply));
        mesh.shutdown(HOUR).await;
    }
    let held = edit("k", "b").max_attempts(1);
    for (node, reason) in [(node::<0>("a"), "newer than 0"), (node::<2>("a"), "no upgrade")] {
        let mesh = start(node).await;
        let job = mesh.enqueue(held.clone()).await.unwrap().id();
        let error = async || mesh.lookup(vec![job]).await.unwrap().remove(0).last_error;
        eventually(reason, async || error().await.is_some_and(|it| it.contains(reason))).await;
        let state = mesh.actor_state::<Text>(&Tenant::default_tenant(), "k").await;
        assert_matches!(state, Err(StateError::NotDecoded(_)));
        mesh.shutdown(HOUR).await;
    }
    // The nodes swap names between the rounds, so that the old node owns the actor key in one
    // round.
    for (old, new, job, reply) in [("a", "b", held, "Aab"), ("b", "a", edit("k", "c"), "Aabc")] {
        let old = start(node::<0>(old)).await;
        old.enqueue(job.clone()).await.unwrap();
        let new =
            start(node::<1>(new).seeds(unless_unlinked([old.gossip_addr().to_string()]))).await;
        // An unlinked node can take longer to be discovered than a call takes to count as stalled.
        eventually("the old node knows the new one", async || old.hash_ring().len() == 2).await;
        assert_eq!(new.call(job).await.as_deref(), Ok(reply));
        tokio::join!(old.shutdown(HOUR), new.shutdown(HOUR));
    }
}
