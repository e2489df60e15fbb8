//! The thread that reads the shared census and publishes overviews. It also takes the next census
//! if this node wins the right to do so.
//!
//! It is a thread of its own because a scrape may come from outside any runtime, and because adding
//! up a census should not delay the node's actors.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use actix_rt::time::{sleep, timeout};
use futures_util::FutureExt;
use meshwork_actors::admin::Admin;
use meshwork_actors::runtime::clock::unix_ms;
use meshwork_actors::store::census::take_census;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::overview::actors::add_absent;
use meshwork_protocol::overview::census::{ABANDONED_MS, Census, claim};
use meshwork_protocol::overview::compose::{Facts, Viewpoint, compose, onsets};
use meshwork_protocol::overview::count::CensusBudget;
use meshwork_protocol::overview::{Overview, stalls, stuck};
use meshwork_protocol::store::StoreResult;
use meshwork_protocol::store::inspect::census::{CensusRow, ClaimCensus, ReadCensus, WriteCensus};
use meshwork_protocol::store::nodes::reports::{CheckWrites, ListCrashed, ListNodes};
use tokio::task::JoinSet;

use super::shared::{OverviewConsumer, Published, Shared};

/// The interval between reads of the shared census row, which also lists the paused queues.
const READ_EVERY: Duration = Duration::from_secs(1);

/// The shorter interval between reads of the census row while callers may be waiting for another
/// node to finish counting.
const AWAIT_EVERY: Duration = Duration::from_millis(100);

/// How often the list of nodes is read if there are only scrapers and no viewer. It matches the
/// interval at which nodes write their reports.
const NODES_EVERY: Duration = Duration::from_secs(5);

/// The timeout for a small read, after which the store counts as unavailable. The readiness check
/// uses the same value.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The backoff after a failed count, which may have been expensive.
const RETRY_AFTER: Duration = Duration::from_secs(2);

/// Starts the thread. It exits when no viewer or scraper is left, or when `shared` is dropped.
pub(super) fn spawn(shared: &Arc<Shared>) {
    let (weak, changes) = (Arc::downgrade(shared), shared.counted_changes());
    let mut refresher = Refresher { facts: shared.kept().clone(), changes, ..Refresher::default() };
    // Forget when each problem began, because it may have ended and recurred while the thread was
    // not running.
    refresher.facts.onsets.clear();
    let thread = std::thread::Builder::new().name("overview".into()).spawn(move || {
        match tokio::runtime::Builder::new_current_thread().enable_time().build() {
            Ok(runtime) => runtime.block_on(refresher.run(&weak)),
            Err(_) => weak.upgrade().iter().for_each(|shared| shared.thread_failed()),
        }
    });
    if thread.is_err() {
        shared.thread_failed();
    }
}

/// Builds an overview from the latest census, or returns `None` if there is no recent census. This
/// never writes to the store.
pub(super) async fn peek(shared: &Shared) -> Option<Overview> {
    let mut reader = Refresher::default();
    reader.facts.census.clone_from(&shared.kept().census);
    let now_ms = reader.read(&shared.store, Duration::ZERO).await?.now_ms;
    let expired_for_ms = now_ms.saturating_sub(reader.facts.census.as_ref()?.expires_ms);
    (expired_for_ms < ABANDONED_MS).then(|| compose(&reader.facts, &(shared.view)()))
}

/// A new census and the result of writing it to the store, or `None` if another node won the right
/// to take it.
type CountResult = StoreResult<Option<(Census, StoreResult<()>)>>;

#[derive(Default)]
struct Refresher {
    facts: Facts,
    /// The number of `invalidate` calls that have been handled, and so need no new census.
    changes: u64,
    /// The version of the shared row that was read last.
    version: i64,
    /// When `facts.now_ms` was last updated.
    clock_read: Option<Instant>,
    nodes_read: Option<Instant>,
    read_error: Option<String>,
    count_error: Option<(String, Instant)>,
    /// The count in progress, with the number of invalidations before it began.
    counting: JoinSet<(u64, CountResult)>,
}

impl Refresher {
    async fn run(mut self, shared: &Weak<Shared>) {
        while let Some(shared) = shared.upgrade()
            && let Some(watcher) = shared.watcher()
        {
            let changes = shared.changes();
            let nodes_age_max = match watcher {
                _ if changes > self.changes => Duration::ZERO,
                OverviewConsumer::Viewer => READ_EVERY,
                OverviewConsumer::Scraper => NODES_EVERY,
            };
            let row = self.read(&shared.store, nodes_age_max).await;
            if let Some(row) = &row {
                self.count_if_due(&shared, row, changes);
            }
            let is_outdated = self.publish(&shared);
            let is_awaited = is_outdated && self.facts.error.is_none() && self.counting.is_empty();
            let wake = shared.wake.clone();
            drop(shared);
            tokio::select! {
                () = sleep(if is_awaited { AWAIT_EVERY } else { READ_EVERY }) => {}
                () = wake.notified() => {}
                Some(Ok((changes, counted))) = self.counting.join_next() => {
                    if self.counted(counted) {
                        self.changes = changes;
                    }
                }
            }
        }
        // Finish the census in progress. Otherwise other nodes could not take one until this node's
        // right to count had expired.
        self.counting.join_next().await;
    }

    /// Reads the shared census row. Also reads the list of nodes if it is at least `nodes_age_max`
    /// old.
    async fn read(&mut self, store: &StoreHandle, nodes_age_max: Duration) -> Option<CensusRow> {
        let wants_nodes = self.nodes_read.is_none_or(|at| at.elapsed() >= nodes_age_max);
        let read = timeout(RESPONSE_TIMEOUT, async {
            let asked = Instant::now();
            let mut row = store.call(ReadCensus { known: self.version }).await?;
            self.facts.round_trip_ms = Some(asked.elapsed().as_micros() as f64 / 1e3);
            self.adopt(&mut row);
            self.facts.is_restored = !self.facts.paused.is_empty()
                && !Admin::new(store, None).restored_queues().await?.is_empty();
            if wants_nodes {
                self.facts.nodes = Some(store.call(ListNodes).await?);
                self.facts.crashed = store.call(ListCrashed).await?;
                self.nodes_read = Some(Instant::now());
            }
            store.call(CheckWrites).await.map(|()| row)
        });
        let read = match read.await {
            Ok(read) => read.map_err(|error| error.to_string()),
            Err(_) => Err(format!("no response within {} seconds", RESPONSE_TIMEOUT.as_secs())),
        };
        self.read_error = read.as_ref().err().cloned();
        read.ok()
    }

    fn adopt(&mut self, row: &mut CensusRow) {
        (self.version, self.clock_read) = (row.version, Some(Instant::now()));
        (self.facts.now_ms, self.facts.kind) = (row.now_ms, Some(row.kind));
        self.facts.paused = std::mem::take(&mut row.paused);
        // A census that this release cannot parse is treated as missing, and so gets replaced.
        let census = row.record.take().and_then(|json| serde_json::from_str::<Census>(&json).ok());
        if let Some(census) = census
            && self.facts.census.as_ref().is_none_or(|held| census.replaces(held, row.now_ms))
        {
            self.facts.census = Some(census.into());
            self.count_error = None;
        }
    }

    /// Starts counting the jobs if the census has expired, or if a new invalidation on this node
    /// forces a count. `changes` is the total number of invalidations.
    fn count_if_due(&mut self, shared: &Shared, row: &CensusRow, changes: u64) {
        let has_failed =
            self.count_error.as_ref().is_some_and(|(_, at)| at.elapsed() < RETRY_AFTER);
        if has_failed || !self.counting.is_empty() {
            return;
        }
        let census = self.facts.census.as_deref();
        let is_forced = changes > self.changes && self.facts.forced.admit(census, row.now_ms);
        if !is_forced {
            // The next regular count will reflect any changes, and callers do not wait for it.
            self.changes = changes;
        }
        let claim = claim(row, census).filter(|_| !is_forced);
        if is_forced || claim.is_some() {
            let count = count(shared.store.clone(), claim, self.facts.clone(), (shared.view)());
            self.counting.spawn(async move { (changes, count.await) }.boxed());
        }
    }

    /// Records the end of a count, and returns `true` if it produced a census.
    fn counted(&mut self, counted: CountResult) -> bool {
        let (census, shared) = match counted {
            Ok(None) => return false,
            Ok(Some((census, shared))) => (Some(census), shared),
            Err(error) => (None, Err(error)),
        };
        self.count_error = shared.err().map(|error| (error.to_string(), Instant::now()));
        census.map(|census| self.facts.census = Some(census.into())).is_some()
    }

    /// Publishes an overview, and returns `true` if its counts are missing or outdated.
    fn publish(&mut self, shared: &Shared) -> bool {
        let facts = &mut self.facts;
        facts.now_ms = match &mut self.clock_read {
            Some(at) => {
                facts.now_ms + std::mem::replace(at, Instant::now()).elapsed().as_millis() as u64
            }
            None => unix_ms(),
        };
        let is_outdated = facts.census.as_ref().is_none_or(|it| it.is_outdated(facts.now_ms));
        // Report a failed count only if the census is outdated. Before that, the count might not
        // have been retried, so its error could be stale.
        let count_error = self.count_error.as_ref().filter(|_| is_outdated).map(|(error, _)| error);
        facts.error = self.read_error.as_ref().or(count_error).cloned();
        let view = (shared.view)();
        let overview = Arc::new(compose(facts, &view));
        facts.onsets = onsets(&overview);
        let published =
            Published { overview, at: Instant::now(), changes: self.changes, is_outdated };
        shared.kept().clone_from(facts);
        shared.published.send_replace(Some(published));
        is_outdated
    }
}

async fn count(
    store: StoreHandle,
    claim: Option<ClaimCensus>,
    mut facts: Facts,
    view: Viewpoint,
) -> CountResult {
    if let Some(claim) = claim
        && !store.call(claim).await?
    {
        return Ok(None);
    }
    let began = Instant::now();
    let previous = facts.census.take().unwrap_or_default();
    let mut findings =
        take_census(&store, CensusBudget::default(), &facts.paused, &previous.labels).await?;
    add_absent(&mut findings, &previous.absent);
    let blockers = stuck::confirm_blockers(&mut findings, &previous.blockers);
    #[cfg(feature = "periodic")]
    let findings = with_schedules(&store, findings).await?;
    let mut census = Census::new(findings, began.elapsed(), &previous.labels);
    (census.blockers, census.backlogs) = (blockers, previous.backlogs.clone());
    facts.census = Some(Census { onsets: previous.onsets.clone(), ..census.clone() }.into());
    facts.error = None;
    let seen = compose(&facts, &view);
    census.onsets = onsets(&seen);
    census.backlogs = stalls::backlogs(&seen.queues, &seen.attention, census.counted_ms, &previous);
    let record = serde_json::to_string(&census).expect("a census has only JSON types");
    let shared = store.call(WriteCensus { version: fastrand::i64(1..), record }).await;
    Ok(Some((census, shared)))
}

/// Adds the schedules that have missed a tick.
#[cfg(feature = "periodic")]
async fn with_schedules(
    store: &StoreHandle,
    mut findings: meshwork_protocol::overview::count::CensusFindings,
) -> StoreResult<meshwork_protocol::overview::count::CensusFindings> {
    use meshwork_protocol::overview::attention::ITEMS_MAX;

    let admin = crate::periodic::admin::ScheduleAdmin(store);
    let (items, schedules) = admin.attention(findings.counted_ms).await?;
    findings.cost_max += Duration::from_micros(100) * schedules as u32;
    findings.attention.extend(items.into_iter().take(ITEMS_MAX));
    Ok(findings)
}
