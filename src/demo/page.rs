//! Connects the demo to the live web page. The page reads the nodes' latest metrics from here, and
//! button presses are forwarded to the `DemoRun`.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures_util::future::LocalBoxFuture;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::overview::compose::Viewpoint;
use meshwork_protocol::store::StoreResult;
use tokio::sync::{mpsc, oneshot};

use crate::monitoring::overview::Overviews;
use crate::monitoring::{HealthCheck, HealthReport, Sample};
use crate::web::source::{Observation, Source};
use crate::{JobId, StoreError};

/// The maximum number of page actions queued for the run. Further HTTP requests wait for space.
const ACTIONS_MAX: usize = 16;

/// A user's action on the page, with its reply channel. Retries and cancellations also go through
/// the run, so that it can update its ledger.
pub(crate) enum PageAction {
    Control { action: String, of: String, answer: oneshot::Sender<Result<String, String>> },
    Retry(Vec<JobId>, oneshot::Sender<StoreResult<Vec<JobId>>>),
    Cancel(Vec<JobId>, oneshot::Sender<StoreResult<Vec<JobId>>>),
}

pub(crate) struct Page {
    seen: Arc<Mutex<Observation>>,
    overviews: Overviews,
    store: StoreHandle,
    run: mpsc::Sender<PageAction>,
}

impl Page {
    pub(crate) fn new(store: StoreHandle) -> (Self, mpsc::Receiver<PageAction>) {
        let (run, pressed) = mpsc::channel(ACTIONS_MAX);
        let seen = Arc::<Mutex<Observation>>::default();
        let observed = seen.clone();
        let overviews = Overviews::new(store.clone(), move || {
            let seen = observed.lock().unwrap_or_else(PoisonError::into_inner);
            let members = seen.members.iter().map(|(node, it)| (node.clone(), (it.state, None)));
            Viewpoint { node: seen.observer.clone(), members: members.collect(), unanswered_ms: 0 }
        });
        (Self { seen, overviews, store, run }, pressed)
    }

    pub(crate) fn seen(&self) -> MutexGuard<'_, Observation> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends an action to the run and waits for the reply. Returns `None` if the run is over.
    async fn ask<T>(&self, pressed: impl FnOnce(oneshot::Sender<T>) -> PageAction) -> Option<T> {
        let (answer, answered) = oneshot::channel();
        self.run.send(pressed(answer)).await.ok()?;
        answered.await.ok()
    }
}

impl Source for Page {
    fn observe(&self) -> LocalBoxFuture<'_, Observation> {
        Box::pin(async {
            let mut seen = self.seen();
            Observation { changes: std::mem::take(&mut seen.changes), ..seen.clone() }
        })
    }

    fn samples(&self) -> Vec<Sample> {
        self.seen().readings.values().map(|reading| reading.sample.clone()).collect()
    }

    fn overviews(&self) -> &Overviews {
        &self.overviews
    }

    fn liveness(&self) -> LocalBoxFuture<'_, HealthReport> {
        let nodes = self.seen().readings.len();
        let check =
            HealthCheck { name: "running", ok: nodes > 0, reason: format!("{nodes} nodes") };
        Box::pin(async { HealthReport::from_iter([check]) })
    }

    fn readiness(&self) -> LocalBoxFuture<'_, HealthReport> {
        self.liveness()
    }

    fn store(&self) -> &StoreHandle {
        &self.store
    }

    fn retry(&self, jobs: Vec<JobId>) -> LocalBoxFuture<'_, StoreResult<Vec<JobId>>> {
        let asked = self.ask(|answer| PageAction::Retry(jobs, answer));
        Box::pin(async { asked.await.unwrap_or(Err(StoreError::Stopped)) })
    }

    fn cancel(&self, jobs: Vec<JobId>) -> LocalBoxFuture<'_, StoreResult<Vec<JobId>>> {
        let asked = self.ask(|answer| PageAction::Cancel(jobs, answer));
        Box::pin(async { asked.await.unwrap_or(Err(StoreError::Stopped)) })
    }

    fn control(&self, action: String, of: String) -> LocalBoxFuture<'_, Result<String, String>> {
        let asked = self.ask(|answer| PageAction::Control { action, of, answer });
        Box::pin(async { asked.await.unwrap_or_else(|| Err("the demo is shutting down".into())) })
    }
}
