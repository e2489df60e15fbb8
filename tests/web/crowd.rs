//! The page with 64 nodes and 1,000 steals a second. The figures are made up, for real nodes would take the processors
//! that the browser is measured on; feed, server and page are the real ones. Times are printed, and not asserted.

use std::sync::{Arc, Mutex};

use futures_util::future::LocalBoxFuture;
use meshwork::web::source::{MemberView, Observation, Reading, Source};
use meshwork::web::{Access, Dashboard, Listener};
use meshwork::{HashRing, HealthReport, JobId, MemberState, Mesh, NodeId, Sample};
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::store::StoreResult;
use tokio::io::{AsyncBufReadExt, BufReader};

use crate::browser::Tab;
use crate::common::{LIMIT, send};

struct Crowd(Mesh, Mutex<Vec<Sample>>, Arc<HashRing>);

impl Source for Crowd {
    fn observe(&self) -> LocalBoxFuture<'_, Observation> {
        let (now_us, mut samples) = (self.0.sample().taken_us, self.1.lock().unwrap());
        let any = || fastrand::usize(..64);
        for _ in 0..(now_us - samples[0].taken_us) / 1_000 {
            let activity = &mut samples[any()].activity;
            activity.jobs.stolen_from.add(&self.2.members()[any()], 4);
            activity.jobs.tenants.row("default").stolen += 4;
            activity.gossip.heard_from.add(&self.2.members()[any()], 1);
        }
        let observer = Some(samples[0].node.clone());
        let mut seen =
            Observation { observer, ring: Some(self.2.clone()), ..Observation::default() };
        for sample in samples.iter_mut() {
            (sample.taken_us, sample.load.slots) = (now_us, 4);
            (sample.load.running, sample.load.queued) = (fastrand::u32(..5), fastrand::u32(..99));
            let member =
                MemberView { state: MemberState::Alive, load: None, round_trip_ms: Some(1.0) };
            let reading = Reading { sample: sample.clone(), depths: Default::default() };
            seen.members.insert(sample.node.clone(), member);
            seen.readings.insert(sample.node.clone(), Arc::new(reading));
        }
        Box::pin(async { seen })
    }

    fn samples(&self) -> Vec<Sample> {
        self.1.lock().unwrap().clone()
    }

    fn liveness(&self) -> LocalBoxFuture<'_, HealthReport> {
        Box::pin(self.0.liveness())
    }

    fn readiness(&self) -> LocalBoxFuture<'_, HealthReport> {
        Box::pin(self.0.readiness())
    }

    fn store(&self) -> &StoreHandle {
        panic!("the view of the mesh asks no store")
    }

    fn retry(&self, jobs: Vec<JobId>) -> LocalBoxFuture<'_, StoreResult<Vec<JobId>>> {
        Box::pin(self.0.retry_all(jobs))
    }

    fn cancel(&self, jobs: Vec<JobId>) -> LocalBoxFuture<'_, StoreResult<Vec<JobId>>> {
        Box::pin(self.0.cancel_all(jobs))
    }
}

#[actix::test]
async fn a_crowd_is_animated_unless_the_reader_wants_no_motion() {
    const TIMES: &str = "(await import('./map.js')).frameTimes";
    let (tab, mesh) = (Tab::new().await, Mesh::builder("a").start().await.unwrap());
    let mut samples = vec![mesh.sample(); 64];
    for (n, sample) in samples.iter_mut().enumerate() {
        sample.node = NodeId::new(format!("node-{n:02}")).unwrap();
    }
    let ring = HashRing::from_members(samples.iter().map(|it| it.node.clone()), 150);
    let crowd = Arc::new(Crowd(mesh, Mutex::new(samples), Arc::new(ring)));
    let listener = Listener::bind("127.0.0.1:0", &Access::local()).unwrap();
    let page =
        meshwork::web::serve(&Dashboard::of_source(crowd, Access::local()).unwrap(), listener)
            .unwrap();
    tab.prefers("reduced-motion", "reduce").await;
    let stalled = send(page.address(), "GET /api/events", &[]).await;
    tab.open(&page.url()).await;
    tab.until("all('#members .alive').length == 64 && total('stolen') > 12000").await;
    assert_eq!(tab.value(&format!("{TIMES}.length")).await, 0);

    tab.prefers("reduced-motion", "no-preference").await;
    tab.until(&format!("{TIMES}.length >= 400")).await;
    let mut times: Vec<f64> = serde_json::from_value(tab.value(TIMES).await).unwrap();
    times.sort_by(f64::total_cmp);
    let drawn = tab.value("Math.round(performance.getEntriesByName('drawn')[0].startTime)").await;
    let [median, p95] = [50, 95].map(|percent| times[times.len() * percent / 100]);
    println!("64 nodes are drawn after {drawn} ms; frames: median {median:.1} ms, p95 {p95:.1} ms");
    tab.screenshot("crowd").await;
    tab.close().await;

    // A reader that took nothing meanwhile has no backlog of all that: it is told of a gap, unless it was dropped.
    let mut lines = BufReader::new(stalled).lines();
    let gap = async {
        while let Ok(Some(line)) = lines.next_line().await {
            if line.strip_prefix("data: {\"missed\":").is_some_and(|it| !it.starts_with('0')) {
                return;
            }
        }
    };
    tokio::time::timeout(LIMIT, gap).await.expect("all events were kept for it");
}
