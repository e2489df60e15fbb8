//! A dashboard that shows 64 synthetic nodes with 1,000 steals per second. The feed and the server
//! are real.

use std::sync::{Arc, Mutex};

use futures_util::future::LocalBoxFuture;
use meshwork::membership::{HashRing, MemberState};
use meshwork::monitoring::{HealthReport, Sample};
use meshwork::web::source::Overviews;
use meshwork::web::source::{MemberView, Observation, Reading, Source};
use meshwork::web::{Access, Dashboard, Listener, Serving};
use meshwork::{JobId, Mesh, NodeId};
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::store::StoreResult;

struct SyntheticMesh(Mesh, Mutex<Vec<Sample>>, Arc<HashRing>, Overviews);

impl Source for SyntheticMesh {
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

    fn overviews(&self) -> &Overviews {
        &self.3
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

/// Serves the dashboard on a free port of the loopback interface.
pub async fn serve() -> Serving {
    let mesh = Mesh::builder("a").store(meshwork::Store::memory()).start().await.unwrap();
    let mut samples = vec![mesh.sample(); 64];
    for (n, sample) in samples.iter_mut().enumerate() {
        sample.node = NodeId::new(format!("node-{n:02}")).unwrap();
    }
    let ring = HashRing::from_members(samples.iter().map(|it| it.node.clone()), 150);
    let overviews =
        Overviews::new(crate::stores::Subject::memory().store.clone(), Default::default);
    let crowd = Arc::new(SyntheticMesh(mesh, Mutex::new(samples), Arc::new(ring), overviews));
    let listener = Listener::bind("127.0.0.1:0", &Access::local()).unwrap();
    let page =
        meshwork::web::serve(&Dashboard::of_source(crowd, Access::local()).unwrap(), listener)
            .unwrap();
    super::follow_link(&page.url());
    page
}
