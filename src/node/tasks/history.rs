//! Adds the node's figures to the mesh's [history](meshwork_protocol::history) every 20 s.
//!
//! The node that prunes old jobs also takes an overview once a minute. That records the backlog and
//! the start of each problem, even while nobody views the dashboard.

use std::mem::{replace, take};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use actix_rt::time::{sleep, timeout};
use arc_swap::ArcSwap;
use meshwork_actors::runtime::clock::unix_ms;
use meshwork_actors::runtime::metrics::Metrics;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_actors::store::rollups::RollupWriter;
use meshwork_protocol::history::{Mark, MarkKind, Period, Rollup, WRITE_EVERY_MS};
use meshwork_protocol::id::NodeId;
use meshwork_protocol::membership::hash_ring::HashRing;
use meshwork_protocol::store::Describe;
use meshwork_protocol::store::inspect::census::ReadClock;
use meshwork_protocol::store::jobs::retention::PRUNE_KEY;

use crate::monitoring::overview::Overviews;

/// The number of interrupted jobs read per store request. Kept small because job traffic waits
/// behind that request.
const INTERRUPTED_PER_READ: usize = 100;

/// The maximum random delay before a write to the history. It makes write conflicts between nodes
/// rare.
const SPREAD_MS: u64 = 5_000;
/// How long a shutdown or a viewer waits for the node's latest figures to be stored.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(2);

/// Whether to measure the offset of the store's clock again before timestamping new history
/// figures.
#[derive(Clone, Copy, PartialEq)]
enum Offset {
    Measure,
    Reuse,
}

pub(crate) struct HistoryRecorder {
    node: NodeId,
    store: StoreHandle,
    metrics: Arc<Metrics>,
    /// The chart marks, such as node starts, that `collect` has not taken yet. They are timestamped
    /// by this machine's clock.
    marks: Mutex<Rollup>,
    /// The store's clock minus this machine's.
    offset_ms: AtomicI64,
    /// The writer, which holds the figures that are not stored yet, and the time of the last call
    /// to `collect`.
    writer: tokio::sync::Mutex<(RollupWriter, Instant)>,
}

impl HistoryRecorder {
    pub(crate) fn new(node: NodeId, store: StoreHandle, metrics: Arc<Metrics>) -> Arc<Self> {
        let (marks, offset_ms) = Default::default();
        Arc::new(Self {
            node,
            store,
            metrics,
            marks,
            offset_ms,
            writer: (RollupWriter::default(), Instant::now()).into(),
        })
    }

    pub(crate) fn mark(&self, kind: MarkKind, text: String) {
        self.marks.lock().unwrap_or_else(PoisonError::into_inner).mark(Mark {
            at_ms: unix_ms(),
            kind,
            text,
        });
    }

    /// Stores the figures so far, waiting at most `CATCH_UP_LIMIT`.
    pub(crate) async fn catch_up(&self) {
        let write = async {
            self.collect(Offset::Measure).await;
            self.flush().await;
        };
        timeout(CATCH_UP_LIMIT, write).await.unwrap_or_default();
    }

    pub(crate) async fn run(self: Arc<Self>, overviews: Overviews, ring: Arc<ArcSwap<HashRing>>) {
        self.mark(MarkKind::Start, format!("node {} started", self.node));
        self.catch_up().await;
        // At the first write time, collect the figures without storing them. Otherwise they could
        // be charted together with those of the next minute.
        let first_interval = sleep(Duration::from_millis(WRITE_EVERY_MS));
        sleep(self.until_next_write()).await;
        self.collect(Offset::Reuse).await;
        first_interval.await;
        let minute = || self.by_store(unix_ms()) / Period::Hour.step_ms();
        let mut counted = minute();
        loop {
            sleep(self.until_next_write()).await;
            self.collect(Offset::Measure).await;
            sleep(Duration::from_millis(fastrand::u64(..SPREAD_MS))).await;
            if ring.load().owner_of(PRUNE_KEY) == Some(&self.node)
                && replace(&mut counted, minute()) != counted
            {
                self.count(&overviews).await;
            }
            self.flush().await;
        }
    }

    fn until_next_write(&self) -> Duration {
        Duration::from_millis(WRITE_EVERY_MS - self.by_store(unix_ms()) % WRITE_EVERY_MS)
    }

    fn by_store(&self, local_ms: u64) -> u64 {
        local_ms.saturating_add_signed(self.offset_ms.load(Ordering::Relaxed))
    }

    /// Timestamps the figures gathered since the last call, and queues them for writing. If there
    /// are none, this sends no store request.
    async fn collect(&self, offset: Offset) {
        let (writer, taken) = &mut *self.writer.lock().await;
        self.attribute_interrupted().await;
        let marks = || self.marks.lock().unwrap_or_else(PoisonError::into_inner);
        let span_ms =
            (replace(taken, Instant::now()).elapsed().as_millis() as u64).min(WRITE_EVERY_MS);
        if marks().marks.is_empty() && self.metrics.history().iter().next().is_none() {
            return;
        }
        let middle_ms = unix_ms().saturating_sub(span_ms / 2);
        if offset == Offset::Measure
            && let Ok(now_ms) = self.store.call(ReadClock).await
        {
            self.offset_ms.store(now_ms.wrapping_sub(unix_ms()).cast_signed(), Ordering::Relaxed);
        }
        let mut addition = Rollup::of_node(&self.node, take(&mut *self.metrics.history()));
        (addition.at_ms, addition.marks) = (self.by_store(middle_ms), take(&mut marks().marks));
        addition.marks.iter_mut().for_each(|mark| mark.at_ms = self.by_store(mark.at_ms));
        writer.add(addition);
    }

    /// Counts interrupted attempts under their handlers and queues, which only the store knows.
    ///
    /// The caller must hold the writer's lock. If the store is unavailable or this future is
    /// dropped, the remaining attempts are counted by the next call.
    async fn attribute_interrupted(&self) {
        loop {
            let jobs: Vec<_> =
                self.metrics.interrupted().iter().take(INTERRUPTED_PER_READ).copied().collect();
            if jobs.is_empty() {
                return;
            }
            let found = match self.store.call(Describe::Jobs(jobs.clone())).await {
                Err(error) if error.is_retryable() => return,
                found => found.unwrap_or_default(),
            };
            self.metrics.interrupted().drain(..jobs.len());
            for job in jobs.iter().filter_map(|id| found.iter().find(|it| it.id == *id)) {
                self.metrics
                    .history()
                    .update(job.handler.as_str(), job.queue.as_str(), |it| it.interrupted += 1);
            }
        }
    }

    async fn count(&self, overviews: &Overviews) {
        if let Some(backlog) = overviews.get().await.backlog.as_deref() {
            self.writer.lock().await.0.add(backlog.clone());
        }
    }

    async fn flush(&self) {
        if let Err(error) =
            self.writer.lock().await.0.flush(&self.store, self.by_store(unix_ms())).await
        {
            tracing::debug!(%error, "failed to add this node's figures to the history; will retry");
        }
    }
}
