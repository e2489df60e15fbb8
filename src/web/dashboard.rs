//! The state shared by all requests to a dashboard, and the extractors that enforce its access policy.

use std::path::PathBuf;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::{Duration, Instant};

use actix_web::dev::Payload;
use actix_web::{FromRequest, HttpRequest};
use futures_util::future::LocalBoxFuture;
use meshwork_actors::admin::Admin;
use meshwork_actors::runtime::fair::TenantKey;
use meshwork_actors::store::rollups;
use meshwork_protocol::fair::Ledger;
use meshwork_protocol::history::{History, HistoryFilter, MarkKind, Period};
use meshwork_protocol::id::JobId;
use meshwork_protocol::redaction::{Redact, Redacted};
use meshwork_protocol::store::{BulkAction, StoreResult};
use prometheus_client::registry::Registry;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore, SemaphorePermit, watch};

use super::error::ApiError;
use super::throttle::{PAUSE_MAX, ReadThrottle};
use crate::metrics::{register_samples, register_web_tenants};
use crate::monitoring::HealthReport;
use crate::node::Mesh;
use crate::web::access::{Access, WebError};
use crate::web::feed::{Feed, FeedHandle};
use crate::web::source::{NodeSource, Source};

/// How long a health report is cached. Health checks are unauthenticated, so they must not be able
/// to keep the store busy.
const HEALTH_CACHE_TTL: Duration = Duration::from_millis(100);
/// The maximum number of requests of each [kind](WaiterKind) that wait for a job's outcome. Each holds
/// a connection.
const WAITERS_MAX: usize = 64;
/// The maximum number of running or queued searches and bulk actions. It is enough for ten open
/// dashboard pages with three searches each.
const SEARCHERS_MAX: usize = 32;

/// A node's web dashboard, together with its HTTP API, metrics and health endpoints.
///
/// Create one `Dashboard` before the HTTP server, and clone it into each server worker. Mount it in your
/// own app with [`scope`](crate::web::scope), or run it standalone with [`serve`](crate::web::serve). A
/// background thread keeps the last ten minutes of statistics, and stops when the last clone is dropped.
///
/// # Examples
///
/// ```no_run
/// use meshwork::web::{Access, Dashboard, Listener, serve};
///
/// # async fn run(mesh: meshwork::Mesh) -> Result<(), meshwork::web::WebError> {
/// let access = Access::local();
/// let listener = Listener::bind("127.0.0.1:8080", &access)?;
/// let serving = serve(&Dashboard::new(&mesh, access)?, listener)?;
/// println!("dashboard: {}", serving.url());
/// mesh.stopped().await;
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct Dashboard(pub(super) Arc<Shared>);

/// The kind of request that waits for an outcome. Each kind has its own limit, so that readers
/// cannot lock out producers.
#[derive(Clone, Copy)]
pub(super) enum WaiterKind {
    /// Follows or awaits an existing job.
    Reader,
    /// Awaits the job that the same request enqueues.
    Producer,
}

pub(super) struct Shared {
    pub(super) source: Arc<dyn Source>,
    pub(super) access: Access,
    pub(super) started: FeedHandle,
    pub(super) registry: RwLock<Registry>,
    pub(super) liveness: CachedHealth,
    pub(super) readiness: CachedHealth,
    pub(super) is_closed: watch::Sender<bool>,
    /// Throttles the reads whose cost grows with the number of jobs.
    scans: ReadThrottle,
    /// Throttles the reads of single jobs and small tables. It is separate so that they do not
    /// queue behind scans.
    lookups: ReadThrottle,
    /// Throttles the reads of the history, which can be large and must not delay other reads.
    charts: ReadThrottle,
    /// Serializes bulk actions. They need no throttle, because each paces itself.
    pub(super) bulk: Mutex<()>,
    waiting_readers: Arc<Semaphore>,
    waiting_producers: Arc<Semaphore>,
    searchers: Semaphore,
}

impl Shared {
    pub(super) fn admin(&self) -> Admin<'_> {
        admin(&*self.source)
    }

    /// Hides the users' data in `record`, so that it can be sent.
    pub(super) fn redact<T: Redact>(&self, record: T) -> Redacted<T> {
        self.access.redaction().apply(record)
    }

    /// Applies `action` to `jobs`, and returns those that it has changed.
    pub(super) async fn apply(
        &self,
        action: BulkAction<'_>,
        jobs: Vec<JobId>,
    ) -> StoreResult<Vec<JobId>> {
        let changed = match action {
            // Retries and cancellations go through the dashboard's `Source`, so that the demo can
            // record them in its ledger.
            BulkAction::Retry => self.source.retry(jobs).await,
            BulkAction::Cancel => self.source.cancel(jobs).await,
            _ => self.admin().apply(action, jobs).await,
        }?;
        if !changed.is_empty() {
            self.mark_job(action.mark(&changed));
        }
        Ok(changed)
    }

    /// Runs a search, which reads a bounded number of jobs, in the throttled queue of scans.
    pub(super) async fn scan<T: 'static>(
        &self,
        read: impl AsyncFnOnce(Admin<'_>) -> StoreResult<T> + 'static,
    ) -> Result<T, ApiError> {
        let source = self.source.clone();
        self.scans.run(Some(PAUSE_MAX), async move { Ok(read(admin(&*source)).await?) }).await
    }

    /// Runs a cheap read in the throttled queue of lookups.
    pub(super) async fn look_up<T: 'static>(
        &self,
        read: impl AsyncFnOnce(Admin<'_>) -> Result<T, ApiError> + 'static,
    ) -> Result<T, ApiError> {
        let source = self.source.clone();
        self.lookups.run(Some(PAUSE_MAX), async move { read(admin(&*source)).await }).await
    }

    /// Reads the history, including this node's latest figures.
    pub(super) async fn history(
        &self,
        period: Period,
        selection: HistoryFilter,
    ) -> Result<History, ApiError> {
        let source = self.source.clone();
        let read = async move {
            if let Some(node) = source.node() {
                node.history().catch_up().await;
            }
            Ok(rollups::read(source.store(), period, &selection).await?)
        };
        self.charts.run(Some(PAUSE_MAX), read).await
    }

    pub(super) fn admit_waiter(&self, kind: WaiterKind) -> Result<OwnedSemaphorePermit, ApiError> {
        let (semaphore, who) = match kind {
            WaiterKind::Reader => (&self.waiting_readers, "streams and reading requests"),
            WaiterKind::Producer => (&self.waiting_producers, "enqueueing requests"),
        };
        semaphore.clone().try_acquire_owned().map_err(|_| {
            let reason = format!(
                "{WAITERS_MAX} {who} are waiting for outcomes, which is this node's limit; \
                 nothing was done; retry, or leave out wait_s"
            );
            ApiError::unavailable(reason).of_field("wait_s")
        })
    }

    pub(super) fn admit_searcher(&self) -> Result<SemaphorePermit<'_>, ApiError> {
        self.searchers.try_acquire().map_err(|_| {
            ApiError::unavailable(format!(
                "{SEARCHERS_MAX} searches are waiting, which is this node's limit; retry later"
            ))
        })
    }

    /// Returns the node. In the demo, which has none, returns the error "the demo cannot `action`".
    pub(super) fn node(&self, action: &str) -> Result<&Mesh, ApiError> {
        self.source.node().ok_or_else(|| {
            ApiError::conflict(format!(
                "the demo cannot {action}; start a node with `meshwork node`"
            ))
        })
    }

    /// Makes the next overview show an operator's change.
    pub(super) fn changed(&self) {
        self.source.overviews().invalidate();
    }

    /// Marks an operator's action on the charts.
    pub(super) fn mark(&self, action: String) {
        if let Some(node) = self.source.node() {
            node.history().mark(MarkKind::Action, action);
        }
    }

    /// Like [`mark`](Self::mark), for an action on jobs or on one actor.
    pub(super) fn mark_job(&self, action: String) {
        if let Some(node) = self.source.node() {
            node.history().mark(MarkKind::Job, action);
        }
    }

    /// Completes once [`Dashboard::close`] has been called.
    pub(super) fn closed(&self) -> impl Future<Output = ()> + use<> {
        let mut is_closed = self.is_closed.subscribe();
        async move { drop(is_closed.wait_for(|is_closed| *is_closed).await) }
    }
}

fn admin(source: &dyn Source) -> Admin<'_> {
    source.node().map_or_else(|| Admin::new(source.store(), None), Mesh::admin)
}

impl Dashboard {
    /// Creates a dashboard for `mesh`, protected by `access`.
    ///
    /// # Errors
    /// Returns [`WebError::Io`] if the background thread cannot be spawned.
    pub fn new(mesh: &Mesh, access: Access) -> Result<Self, WebError> {
        Self::of_source(Arc::new(NodeSource::new(mesh, None)), access)
    }

    /// Creates a dashboard that shows the passes in `directory` instead of the node's own passes. The
    /// directory is only read.
    ///
    /// # Errors
    /// Returns [`WebError::Io`] if the background thread cannot be spawned, or if the system is not
    /// Linux. Problems with the directory are shown in the dashboard instead.
    pub fn with_passes(
        mesh: &Mesh,
        access: Access,
        directory: impl Into<PathBuf>,
    ) -> Result<Self, WebError> {
        meshwork_actors::platform::require_passes()?;
        Self::of_source(Arc::new(NodeSource::new(mesh, Some(directory.into()))), access)
    }

    #[doc(hidden)]
    pub fn of_source(source: Arc<dyn Source>, access: Access) -> Result<Self, WebError> {
        let (mut registry, sampled) = (Registry::default(), source.clone());
        let local = source.node().into_iter().cloned().collect();
        register_samples(&mut registry, local, vec![source.overviews().clone()], move || {
            sampled.samples()
        });
        let started = Feed::start_on_thread(source.clone())?;
        let (liveness, readiness, is_closed) = Default::default();
        Ok(Self(Arc::new(Shared {
            source,
            access,
            started,
            registry: RwLock::new(registry),
            liveness,
            readiness,
            is_closed,
            scans: ReadThrottle::default(),
            lookups: ReadThrottle::default(),
            charts: ReadThrottle::default(),
            bulk: Mutex::default(),
            waiting_readers: Semaphore::new(WAITERS_MAX).into(),
            waiting_producers: Semaphore::new(WAITERS_MAX).into(),
            searchers: Semaphore::new(SEARCHERS_MAX),
        })))
    }

    /// Adds the tenants of the [`Tenants`](crate::web::fair::Tenants) middleware to `/metrics`.
    ///
    /// Call this only once, before the server creates its workers. [`register_web_tenants`]
    /// describes the arguments.
    pub fn register_web_tenants<K: TenantKey>(
        &self,
        ledger: Arc<std::sync::Mutex<Ledger<K>>>,
        label: impl Fn(&K) -> String + Send + Sync + 'static,
    ) {
        let mut registry = self.0.registry.write().unwrap_or_else(PoisonError::into_inner);
        register_web_tenants(&mut registry, ledger, label);
    }

    /// Closes the event streams of all connected browsers, and answers the requests that wait for a
    /// job's outcome.
    ///
    /// Call this before stopping the HTTP server gracefully. Otherwise the server waits for these
    /// connections until its shutdown timeout.
    pub fn close(&self) {
        self.0.is_closed.send_replace(true);
    }
}

impl std::fmt::Debug for Dashboard {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Dashboard").field(&self.0.access).finish()
    }
}

/// Caches the latest liveness or readiness report, and runs only one check at a time.
#[derive(Default)]
pub(super) struct CachedHealth(Mutex<Option<(Instant, HealthReport)>>);

impl CachedHealth {
    pub(super) async fn get_or_check(
        &self,
        check: impl Future<Output = HealthReport>,
    ) -> HealthReport {
        let mut last = self.0.lock().await;
        if let Some((_, report)) = last.as_ref().filter(|(at, _)| at.elapsed() < HEALTH_CACHE_TTL) {
            return report.clone();
        }
        let report = check.await;
        *last = Some((Instant::now(), report.clone()));
        report
    }
}

/// Defines an extractor that performs an access check. Handlers can reach [`Shared`] only through
/// these extractors, so none can omit its check.
macro_rules! proof {
    ($(#[$doc:meta])* $name:ident, $check:expr) => {
        $(#[$doc])*
        pub(super) struct $name(pub(super) Arc<Shared>);

        impl FromRequest for $name {
            type Error = ApiError;
            type Future = LocalBoxFuture<'static, Result<Self, ApiError>>;

            fn from_request(request: &HttpRequest, _: &mut Payload) -> Self::Future {
                let Dashboard(shared) = request.app_data().expect("the scope has its dashboard");
                let (shared, request) = (shared.clone(), request.clone());
                Box::pin(async move {
                    let checked: Result<_, ApiError> = $check(&shared.access, &request).await;
                    checked.map(|_| Self(shared))
                })
            }
        }
    };
}

proof!(
    /// Admits every request, without a check.
    Anybody,
    async |_, _| Ok(())
);
proof!(
    /// Admits requests that may read the metrics.
    Scraper,
    Access::may_scrape
);
