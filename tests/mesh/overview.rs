//! Tests the overview on real nodes: which node takes the census, how often, and the data that
//! viewers and scrapes receive.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use actix::prelude::*;
use futures_util::future::join_all;
use meshwork::metrics::prometheus_client::encoding::text::encode;
use meshwork::metrics::prometheus_client::registry::Registry;
use meshwork::monitoring::AttentionKind;
use meshwork::web::source::Overviews;
use meshwork::{Enqueue, Mesh, Store};
use meshwork_actors::store::messages::{Call, StoreHandle, StoreRecipient, StoreRequest};
use meshwork_protocol::overview::census::{CLAIM_MS, FORCED_BURST};
use meshwork_protocol::schedule::record::edit;
use meshwork_protocol::schedule::{CatchUp, ScheduleDefinition, ScheduleRecord, ScheduleSource};
use meshwork_protocol::store::inspect::census::{ClaimCensus, ReadCensus};
use meshwork_protocol::store::{SetPaused, StoreResult};
use meshwork_test_support::stores::{START_MS, Subject, insert, owner, spec, unclaimed};
use meshwork_test_support::wait::eventually;
use meshwork_test_support::web::{Script, ask, script, serve};

/// Counts the requests of one type on their way to the store.
struct Spy<R: StoreRequest>(StoreRecipient<R>, Arc<AtomicUsize>);

impl<R: StoreRequest> Actor for Spy<R> {
    type Context = Context<Self>;
}

impl<R: StoreRequest> Handler<Call<R>> for Spy<R> {
    type Result = ResponseFuture<StoreResult<R::Response>>;

    fn handle(&mut self, Call(request): Call<R>, _: &mut Context<Self>) -> Self::Result {
        self.1.fetch_add(1, Ordering::Relaxed);
        Box::pin(self.0.call(request))
    }
}

fn spy<R: StoreRequest>(recipient: &mut StoreRecipient<R>) -> impl Fn() -> usize + use<R> {
    let calls = Arc::<AtomicUsize>::default();
    *recipient = StoreRecipient::through(Spy(recipient.clone(), calls.clone()).start());
    move || calls.load(Ordering::Relaxed)
}

fn overviews(store: &StoreHandle) -> Overviews {
    Overviews::new(store.clone(), Default::default)
}

async fn add_job(t: &Subject, n: u64) {
    insert(&t.store, &owner("a", 1), vec![unclaimed(spec(n), "a")]).await;
}

// The store's clock is frozen in these tests, so a census only expires when a test advances the
// clock.

#[test_macros::actix]
async fn many_viewers_on_many_nodes_share_one_census() {
    let mut t = Subject::sqlite();
    let counts = spy(&mut t.store.basis);
    let nodes: Vec<_> = (0..5).map(|_| overviews(&t.store)).collect();
    for round in 1..=2 {
        add_job(&t, round).await;
        t.clock.advance(Duration::from_secs(200));
        eventually("all viewers see the job", async || {
            let viewers = nodes.iter().cycle().take(100).map(Overviews::get);
            join_all(viewers).await.iter().all(|overview| overview.totals.due == round)
        })
        .await;
        assert_eq!(counts() as u64, round);
    }
}

#[test_macros::actix]
async fn another_node_takes_the_census_if_the_first_does_not_finish_in_time() {
    let mut t = Subject::memory();
    let (counts, reads) = (spy(&mut t.store.basis), spy(&mut t.store.read_census));
    let claim = ClaimCensus { version: 0, claimed_until_ms: 0, until_ms: START_MS + CLAIM_MS };
    assert!(t.store.call(claim).await.unwrap());
    let node = overviews(&t.store);
    node.latest();
    eventually("the node has found the claim", async || reads() >= 3).await;
    assert_eq!((counts(), node.latest().unwrap().0.counted_ms), (0, None));

    t.clock.advance(Duration::from_millis(CLAIM_MS));
    eventually("it counts", async || node.get().await.counted_ms == Some(START_MS + CLAIM_MS))
        .await;
    assert_eq!(counts(), 1);
}

#[test_macros::actix]
async fn running_jobs_and_answering_health_checks_cause_no_census() {
    let mut t = Subject::memory();
    let (counts, reads) = (spy(&mut t.store.basis), spy(&mut t.store.read_census));
    let store = Store::shared(t.store.clone());
    let mesh = Mesh::builder("a").store(store).job(script).start().await.unwrap();
    let (page, mut registry) = (serve(&mesh), Registry::default());
    meshwork::metrics::register(&mut registry, [mesh.clone()]);
    let ticket = mesh.enqueue(Enqueue::new(&Script(None, 0))).await.unwrap();
    mesh.outcome(&ticket).await.unwrap();
    mesh.pause_queue("mail").await.unwrap();
    ask(page.address(), "GET /readyz", &[]).await;
    assert_eq!((counts(), reads()), (0, 0));

    // Encoding a registry cannot wait for a census, so the first scrape only starts one.
    eventually("a scrape has the queues", async || {
        let mut text = String::new();
        encode(&mut text, &registry).unwrap();
        text.contains("\nmeshwork_queue_paused{queue=\"mail\"} 1\n")
    })
    .await;
    assert_eq!(counts(), 1);
}

#[test_macros::actix]
async fn node_reads_the_census_only_while_its_overview_has_a_viewer() {
    let mut t = Subject::memory();
    let (counts, reads) = (spy(&mut t.store.basis), spy(&mut t.store.read_census));
    let (node, other) = (overviews(&t.store), Subject::memory());
    node.get().await;
    node.unwatch().await;
    let before = reads();
    // Use a second node, whose overview still has a viewer, as a timer. Its reads show when the
    // first node would have read the census again.
    let mut store = other.store.clone();
    let ticks = spy(&mut store.read_census);
    let watched = overviews(&store);
    watched.latest();
    eventually("two seconds have passed", async || ticks() >= 4).await;
    assert_eq!(reads(), before);

    node.get().await;
    eventually("it reads again", async || reads() > before).await;
    assert_eq!(counts(), 1);
}

#[test_macros::actix]
async fn queue_pauses_and_forced_recounts_appear_before_the_census_expires() {
    let mut t = Subject::memory();
    let counts = spy(&mut t.store.basis);
    let (here, there) = (overviews(&t.store), overviews(&t.store));
    assert_eq!((here.get().await.totals.due, there.get().await.totals.due), (0, 0));

    t.store.call(SetPaused { queue: "default".parse().unwrap(), is_paused: true }).await.unwrap();
    eventually("the pause shows", async || there.get().await.queues[0].paused_ms.is_some()).await;
    assert_eq!(counts(), 1);

    add_job(&t, 1).await;
    here.invalidate();
    assert_eq!(here.get().await.totals.due, 1);
    eventually("the count is shared", async || there.get().await.totals.due == 1).await;
    assert_eq!(counts(), 2);
}

#[test_macros::actix]
async fn forced_censuses_are_rate_limited() {
    let mut t = Subject::memory();
    let counts = spy(&mut t.store.basis);
    let node = overviews(&t.store);
    node.get().await;
    for is_paused in [true, false].repeat(15) {
        t.store.call(SetPaused { queue: "default".parse().unwrap(), is_paused }).await.unwrap();
        node.invalidate();
        assert_eq!(node.get().await.queues[0].paused_ms.is_some(), is_paused);
    }
    assert_eq!(counts() as u64, 1 + FORCED_BURST);
}

#[test_macros::actix]
async fn the_last_census_is_served_while_the_store_is_down() {
    let t = Subject::memory();
    add_job(&t, 1).await;
    let node = overviews(&t.store);
    assert!(node.get().await.store.ok);
    t.store.close().await;
    eventually("the outage shows", async || !node.get().await.store.ok).await;
    let overview = node.get().await;
    assert_eq!((overview.counted_ms, overview.totals.due), (Some(START_MS), 1));
    assert_eq!(overview.store.error.as_deref(), Some("the store has stopped"));
    assert_eq!(overview.attention[0].kind, AttentionKind::Store);

    let never = overviews(&t.store).get().await;
    assert_eq!((never.counted_ms, never.store.ok, never.attention.len()), (None, false, 1));
}

#[test_macros::actix]
async fn failed_census_is_reported_as_an_outage_only_if_no_recent_one_exists() {
    let (mut t, closed) = (Subject::memory(), Subject::memory());
    closed.store.close().await;
    t.store.write_census = closed.store.write_census.clone();
    let node = overviews(&t.store);
    let overview = node.get().await;
    assert_eq!((overview.counted_ms, &overview.store.error), (Some(START_MS), &None));

    t.store.basis = closed.store.basis.clone();
    drop(node);
    t.clock.advance(Duration::from_millis(CLAIM_MS));
    let node = overviews(&t.store);
    eventually("the failure shows", async || !node.get().await.store.ok).await;
}

#[test_macros::actix]
async fn overview_warns_about_an_overdue_schedule() {
    let t = Subject::memory();
    let definition = ScheduleDefinition {
        tenant: "acme".parse().unwrap(),
        name: "hourly".into(),
        handler: "report".parse().unwrap(),
        cron: "0 * * * *".into(),
        zone: "UTC".into(),
        catch_up: CatchUp::default(),
        source: ScheduleSource::Code,
        job: None,
    };
    let record = ScheduleRecord::define(None, &definition, START_MS);
    let swap = edit(definition.key(), None, 1, Some(&record), None, Vec::new());
    t.store.call(swap).await.unwrap();
    t.clock.advance(Duration::from_secs(3_600));
    let overview = overviews(&t.store).get().await;
    let missed = overview.attention.iter().find(|it| it.kind == AttentionKind::MissedSchedule);
    assert_eq!(
        missed.unwrap().message,
        "Schedule hourly of tenant acme was due 13 minutes ago, but no running node declares it. Start such a \
         node, or remove the schedule."
    );
    assert!(t.store.call(ReadCensus::default()).await.unwrap().record.unwrap().contains("hourly"));
}

#[test_macros::actix]
async fn all_nodes_export_the_same_metrics_for_a_bounded_number_of_queues() {
    let t = Subject::memory();
    let store = Store::shared(t.store.clone());
    let a = Mesh::builder("a").store(store.clone()).job(script).start().await.unwrap();
    let b = Mesh::builder("b").store(store).job(script).start().await.unwrap();
    a.pause_queue("mail").await.unwrap();
    let later = |n| {
        Enqueue::new(&Script(None, n)).queue(format!("q{n:02}")).run_after(Duration::from_secs(999))
    };
    let held = (0..3).map(|n| Enqueue::new(&Script(None, n)).queue("mail"));
    a.enqueue_all((0..70).map(later).chain(held)).await.unwrap();
    let overview = a.overview().await;
    assert_eq!((overview.queues.len(), overview.nodes.len()), (72, 2));
    assert_eq!(overview.attention[0].queue, Some("mail".parse().unwrap()));

    for mesh in [a, b] {
        let page = serve(&mesh);
        let text = ask(page.address(), "GET /metrics", &[]).await.1;
        assert_eq!(text.matches("\nmeshwork_queue_jobs{").count(), 65 * 5);
        for line in [
            r#"meshwork_queue_jobs{queue="mail",state="due"} 3"#,
            r#"meshwork_queue_jobs{queue="q62",state="dead"} 0"#,
            r#"meshwork_queue_jobs{queue="other",state="scheduled"} 7"#,
            r#"meshwork_queue_jobs{queue="other",state="due"} 0"#,
            r#"meshwork_queue_paused{queue="mail"} 1"#,
            r#"meshwork_queue_paused{queue="other"} 0"#,
            r#"meshwork_queue_estimated{queue="mail"} 0"#,
            r#"meshwork_queue_oldest_due_seconds{queue="q00"} 0"#,
            r#"meshwork_attention{kind="paused_queue"} 1"#,
            r#"meshwork_attention{kind="no_nodes"} 0"#,
            &format!(r#"meshwork_store_up{{node="{}"}} 1"#, mesh.id()),
        ] {
            assert!(text.lines().any(|it| it == line), "{line} in {text}");
        }
        assert!(text.contains("\nmeshwork_queue_counts_age_seconds "));
    }
}
