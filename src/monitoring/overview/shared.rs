//! The state that callers share with the thread that refreshes the overview.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::overview::Overview;
use meshwork_protocol::overview::compose::{Facts, Viewpoint};
use tokio::sync::{Notify, watch};

/// How long the overview is kept fresh after a viewer's request. Pages poll more often than this.
const VIEWED_FOR: Duration = Duration::from_secs(6);

/// How long the overview is kept fresh after a metrics scrape. This period must last until the next
/// scrape. A scrape encodes its registry synchronously, so it cannot wait for a count.
const SCRAPED_FOR: Duration = Duration::from_secs(330);

/// The age up to which a cached overview counts as current. An older one means that the refresh
/// thread had stopped, so callers wait for a new one.
const CURRENT_FOR: Duration = Duration::from_secs(4);

/// The kind of caller that wants overviews.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OverviewConsumer {
    Viewer,
    Scraper,
}

/// An overview in the cache.
pub(super) struct Published {
    pub(super) overview: Arc<Overview>,
    pub(super) at: Instant,
    /// The number of invalidations that the counts reflect.
    pub(super) changes: u64,
    /// Whether the counts are missing or long expired.
    pub(super) is_outdated: bool,
}

impl Published {
    /// Returns `true` if a caller that has seen `changes` invalidations need not wait for a newer
    /// overview.
    pub(super) fn is_current(&self, changes: u64) -> bool {
        let is_counted = self.changes >= changes && !self.is_outdated;
        self.at.elapsed() < CURRENT_FOR && (is_counted || !self.overview.store.ok)
    }
}

#[derive(Default)]
struct OverviewDemand {
    viewed: Option<Instant>,
    scraped: Option<Instant>,
    has_thread: bool,
    changes: u64,
    /// The number of invalidations when the thread was last woken.
    woken_for: u64,
}

pub(super) struct Shared {
    pub(super) store: StoreHandle,
    pub(super) view: Box<dyn Fn() -> Viewpoint + Send + Sync>,
    pub(super) published: watch::Sender<Option<Published>>,
    /// Wakes the thread when a request follows an invalidation.
    pub(super) wake: Arc<Notify>,
    /// The facts that were published last, so that the next thread can show them if the store is down.
    kept: Mutex<Facts>,
    demand: Mutex<OverviewDemand>,
}

impl Shared {
    pub(super) fn new(store: StoreHandle, view: Box<dyn Fn() -> Viewpoint + Send + Sync>) -> Self {
        let (published, wake, kept, demand) = Default::default();
        Self { store, view, published, wake, kept, demand }
    }

    fn demand(&self) -> MutexGuard<'_, OverviewDemand> {
        self.demand.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a request, and returns `true` if the caller has to start the thread.
    pub(super) fn watch(&self, watcher: OverviewConsumer) -> bool {
        let mut demand = self.demand();
        match watcher {
            OverviewConsumer::Viewer => demand.viewed = Some(Instant::now()),
            OverviewConsumer::Scraper => demand.scraped = Some(Instant::now()),
        }
        if demand.woken_for < demand.changes {
            demand.woken_for = demand.changes;
            self.wake.notify_one();
        }
        !std::mem::replace(&mut demand.has_thread, true)
    }

    /// Clears the recorded requests, so that the thread exits.
    pub(super) fn unwatch(&self) {
        let mut demand = self.demand();
        (demand.viewed, demand.scraped) = (None, None);
        self.wake.notify_one();
    }

    /// Returns the active kind of watcher, preferring viewers. If this returns `None`, the thread
    /// must exit.
    pub(super) fn watcher(&self) -> Option<OverviewConsumer> {
        let mut demand = self.demand();
        let is_within = |at: Option<Instant>, time| at.is_some_and(|at| at.elapsed() < time);
        let viewer = is_within(demand.viewed, VIEWED_FOR).then_some(OverviewConsumer::Viewer);
        let watcher =
            viewer.or(is_within(demand.scraped, SCRAPED_FOR).then_some(OverviewConsumer::Scraper));
        demand.has_thread = watcher.is_some();
        watcher
    }

    pub(super) fn kept(&self) -> MutexGuard<'_, Facts> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lets the next request try again to start the thread.
    pub(super) fn thread_failed(&self) {
        self.demand().has_thread = false;
    }

    pub(super) fn invalidate(&self) {
        self.demand().changes += 1;
    }

    /// Returns the number of invalidations that the cached overview reflects.
    pub(super) fn counted_changes(&self) -> u64 {
        self.published.borrow().as_ref().map_or(0, |it| it.changes)
    }

    /// Returns the number of invalidations so far.
    pub(super) fn changes(&self) -> u64 {
        self.demand().changes
    }
}
