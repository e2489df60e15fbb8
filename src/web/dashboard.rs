//! The state shared by all requests to a dashboard, and the extractors that enforce its access policy.

use std::future::{Ready, ready};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use actix_web::dev::Payload;
use actix_web::{FromRequest, HttpRequest};
use meshwork_actors::store::messages::StoreRequest;
use meshwork_protocol::store::StoreError;
use prometheus_client::registry::Registry;
use tokio::sync::{Mutex, watch};

use crate::metrics::register_samples;
use crate::node::{HealthReport, Mesh};
use crate::web::access::{Access, WebError};
use crate::web::feed::{Feed, Started};
use crate::web::refusal::Refusal;
use crate::web::source::{OfNode, Source};

/// How long a report of health is answered again. Anybody may ask, and must not be able to keep the store busy.
const HEALTH_KEPT: Duration = Duration::from_millis(100);

/// A node's web dashboard, together with its metrics and health endpoints.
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

pub(super) struct Shared {
    pub(super) source: Arc<dyn Source>,
    pub(super) access: Access,
    pub(super) started: Started,
    pub(super) registry: Registry,
    pub(super) liveness: Recent,
    pub(super) readiness: Recent,
    pub(super) is_closed: watch::Sender<bool>,
    /// When the store may be read next.
    store_turn: Arc<Mutex<Instant>>,
}

impl Shared {
    /// Reads the store: one request at a time, and after each it rests for twice as long as that took, so that the node keeps
    /// two thirds of it whatever viewers do. In a task of its own, for one who hangs up must not end the turn.
    pub(super) async fn read<R: StoreRequest<Response: Send>>(
        &self,
        request: R,
    ) -> Result<R::Response, Refusal> {
        let mut turn = self.store_turn.clone().lock_owned().await;
        actix_rt::time::sleep_until((*turn).into()).await;
        let (asked, answer) = (Instant::now(), self.source.store().call(request));
        let answered = actix_rt::spawn(async move {
            let answer = answer.await;
            *turn = asked + 3 * asked.elapsed();
            answer
        });
        Ok(answered.await.unwrap_or(Err(StoreError::Stopped))?)
    }
}

impl Dashboard {
    /// Creates a dashboard for `mesh`, protected by `access`.
    ///
    /// # Errors
    /// Returns [`WebError::Io`] if the background thread cannot be spawned.
    pub fn new(mesh: &Mesh, access: Access) -> Result<Self, WebError> {
        Self::of_source(Arc::new(OfNode::new(mesh, None)), access)
    }

    /// Creates a dashboard that shows the passes in `directory` instead of the node's own passes. The
    /// directory is only read.
    ///
    /// # Errors
    /// Returns [`WebError::Io`] if the background thread cannot be spawned. Problems with the directory
    /// are shown in the dashboard instead.
    pub fn with_passes(
        mesh: &Mesh,
        access: Access,
        directory: impl Into<PathBuf>,
    ) -> Result<Self, WebError> {
        Self::of_source(Arc::new(OfNode::new(mesh, Some(directory.into()))), access)
    }

    #[doc(hidden)]
    pub fn of_source(source: Arc<dyn Source>, access: Access) -> Result<Self, WebError> {
        let (mut registry, sampled) = (Registry::default(), source.clone());
        register_samples(&mut registry, vec![source.overviews().clone()], move || {
            sampled.samples()
        });
        let started = Feed::start_on_thread(source.clone())?;
        let (liveness, readiness, is_closed) = Default::default();
        Ok(Self(Arc::new(Shared {
            store_turn: Arc::new(Mutex::new(Instant::now())),
            source,
            access,
            started,
            registry,
            liveness,
            readiness,
            is_closed,
        })))
    }

    /// Closes the event streams of all connected browsers.
    ///
    /// Call this before stopping the HTTP server gracefully. Otherwise the server waits for these
    /// streams until its shutdown timeout.
    pub fn close(&self) {
        self.0.is_closed.send_replace(true);
    }
}

impl std::fmt::Debug for Dashboard {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Dashboard").field(&self.0.access).finish()
    }
}

/// The last report of one kind; one is made at a time.
#[derive(Default)]
pub(super) struct Recent(Mutex<Option<(Instant, HealthReport)>>);

impl Recent {
    pub(super) async fn or(&self, check: impl Future<Output = HealthReport>) -> HealthReport {
        let mut last = self.0.lock().await;
        if let Some((_, report)) = last.as_ref().filter(|(at, _)| at.elapsed() < HEALTH_KEPT) {
            return report.clone();
        }
        let report = check.await;
        *last = Some((Instant::now(), report.clone()));
        report
    }
}

/// A handler reaches [`Shared`] by one of these alone, so none can forget its check.
macro_rules! proof {
    ($(#[$doc:meta])* $name:ident, $check:expr) => {
        $(#[$doc])*
        pub(super) struct $name(pub(super) Arc<Shared>);

        impl FromRequest for $name {
            type Error = Refusal;
            type Future = Ready<Result<Self, Refusal>>;

            fn from_request(request: &HttpRequest, _: &mut Payload) -> Self::Future {
                let Dashboard(shared) = request.app_data().expect("the scope has its dashboard");
                ready($check(&shared.access, request).map(|()| Self(shared.clone())))
            }
        }
    };
}

proof!(
    /// Nothing was checked.
    Anybody, |_, _| Ok(())
);
proof!(
    /// The request may look.
    Viewer, Access::may_look
);
proof!(
    /// The request may change.
    Operator, Access::may_change
);
