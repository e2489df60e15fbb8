//! Caches a node's copy of the [`Overview`], which all dashboard viewers and metrics scrapes share.
//!
//! While there is a viewer or scraper, a thread reads the shared census once per second. When a new
//! census is due, the nodes compete for the right to take it, and the winner's thread counts the
//! jobs. Callers only read the thread's latest result, so their number does not affect the store.
//! An unmonitored node has no such thread.

mod refresh;
mod shared;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use actix_rt::time::{sleep, timeout};
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::overview::Overview;
use meshwork_protocol::overview::compose::{Facts, Viewpoint, compose};

use self::shared::{OverviewConsumer, Published, Shared};

/// How long a caller waits for a current overview. This exceeds the store's response timeout, so
/// that the result can report an unavailable store.
const WAIT_MAX: Duration = Duration::from_millis(2_500);

/// A node's source of overviews. Clones share one cache. This type is not part of the stable API.
#[derive(Clone)]
pub struct Overviews(Arc<Shared>);

impl Overviews {
    /// Creates a source that reads `store`. `view` returns the serving node's view of the members.
    pub fn new(store: StoreHandle, view: impl Fn() -> Viewpoint + Send + Sync + 'static) -> Self {
        Self(Arc::new(Shared::new(store, Box::new(view))))
    }

    /// Returns the cached overview. If that is outdated or was [invalidated](Self::invalidate),
    /// waits up to 2.5 seconds for a new one.
    pub async fn get(&self) -> Arc<Overview> {
        self.current(OverviewConsumer::Viewer).await
    }

    /// Returns an overview based on the latest census, which can be a minute old. It never triggers
    /// a new census, so a health check can call it frequently.
    pub async fn peek(&self) -> Option<Overview> {
        refresh::peek(&self.0).await
    }

    /// Prepares a scrape: waits like [`get`](Self::get), so that [`latest`](Self::latest) is current.
    pub async fn prepare_scrape(&self) {
        self.current(OverviewConsumer::Scraper).await;
    }

    /// Returns the cached overview and its age without waiting, and keeps it fresh for the next scrape.
    pub fn latest(&self) -> Option<(Arc<Overview>, Duration)> {
        self.watch(OverviewConsumer::Scraper);
        self.0.published.borrow().as_ref().map(|it| (it.overview.clone(), it.at.elapsed()))
    }

    /// Makes the next overview count the jobs again. Call this after an operator's change.
    ///
    /// Forced counts are rate limited, so during a long series of changes, some appear only with
    /// the next regular count.
    pub fn invalidate(&self) {
        self.0.invalidate();
    }

    /// Forgets all viewers and scrapers, and waits until the refresh thread has finished any count
    /// in progress and exited.
    ///
    /// This lets a benchmark compare a watched node with the same node unwatched.
    pub async fn unwatch(&self) {
        // Only the refresh thread holds a weak reference, so the count drops to zero when it exits.
        while Arc::weak_count(&self.0) > 0 {
            self.0.unwatch();
            sleep(Duration::from_millis(1)).await;
        }
    }

    fn watch(&self, watcher: OverviewConsumer) {
        if self.0.watch(watcher) {
            refresh::spawn(&self.0);
        }
    }

    async fn current(&self, watcher: OverviewConsumer) -> Arc<Overview> {
        self.watch(watcher);
        let (changes, mut published) = (self.0.changes(), self.0.published.subscribe());
        let is_current =
            |it: &Option<Published>| it.as_ref().is_some_and(|it| it.is_current(changes));
        // After a timeout, return the old overview, which is better than none and includes its own
        // age.
        let _ = timeout(WAIT_MAX, published.wait_for(is_current)).await;
        let latest = published.borrow().as_ref().map(|it| it.overview.clone());
        latest.unwrap_or_else(|| {
            let error = Some("the store has not responded yet".into());
            let now_ms = meshwork_actors::runtime::clock::unix_ms();
            Arc::new(compose(&Facts { now_ms, error, ..Facts::default() }, &(self.0.view)()))
        })
    }
}

impl fmt::Debug for Overviews {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Overviews").finish_non_exhaustive()
    }
}
