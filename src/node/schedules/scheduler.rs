//! The task that enqueues the jobs of schedules. Every node runs one, and none is a leader.
//!
//! The task caches all schedules, and wakes for its turn to poll, for a tick, or on request. Each
//! wake is one *sweep*: it reads what is due or has been edited, applies the node's declarations, and
//! swaps each due schedule. A swap from a stale cache fails, so a pause or a removal takes effect on
//! all nodes with its commit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use actix_rt::time::{Instant, sleep};
use arc_swap::ArcSwap;
use jiff::Timestamp;
use meshwork_actors::jobs::enqueue::UntypedEnqueue;
use meshwork_actors::membership::member_table::MemberTable;
use meshwork_actors::runtime::guard::guarded;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::id::{Generation, HandlerName, NodeId, Owner};
use meshwork_protocol::job::Due;
use meshwork_protocol::membership::hash_ring::HashRing;
use meshwork_protocol::schedule::limits::POLL_EMPTY_EVERY;
use meshwork_protocol::schedule::pace::Pace;
use meshwork_protocol::schedule::ticks::{self, is_rewound};
use meshwork_protocol::schedule::{Definition, Record, Run, ScheduleSource, Timetable};
use meshwork_protocol::store::{
    Insert, NewJob, ReadSchedules, StoreError, StoreResult, SwapSchedule,
};
use tokio::sync::{mpsc, oneshot};

use super::cron::Schedule;
use super::declaration::Declaration;
use super::stored::{decode, edit, live_nodes};
use super::template;

/// The backoff after a sweep that failed.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The shortest pause between sweeps, such as after a lost swap.
const PAUSE_MIN: Duration = Duration::from_millis(10);

/// Requests beyond this many make their callers wait.
const REQUESTS_MAX: usize = 64;

/// Inserts the jobs. It has no lease, so the store announces them to all nodes.
const INSERTER: &str = "(schedule)";

/// The parts of its node that the scheduler uses.
pub(crate) struct Surroundings {
    pub(crate) store: StoreHandle,
    pub(crate) me: NodeId,
    pub(crate) members: Arc<ArcSwap<MemberTable>>,
    pub(crate) ring: Arc<ArcSwap<HashRing>>,
    pub(crate) max_attempts: Arc<BTreeMap<HandlerName, u32>>,
}

struct Request {
    /// Replaces the declarations that came from the settings.
    settings: Option<Vec<Declaration>>,
    swept: oneshot::Sender<()>,
}

/// The handle to a node's scheduler.
pub(crate) struct SchedulerHandle(mpsc::Sender<Request>);

impl SchedulerHandle {
    /// Starts the scheduler, which runs until `stop` completes.
    pub(crate) fn spawn(
        node: Surroundings,
        declarations: Vec<Declaration>,
        stop: impl Future + 'static,
    ) -> Self {
        let (sender, requests) = mpsc::channel(REQUESTS_MAX);
        let scheduler = Scheduler {
            node,
            declared: declarations.into_iter().map(|it| (it.definition.key(), it)).collect(),
            edition: None,
            versions: BTreeMap::new(),
            cached: BTreeMap::new(),
            clock: (0, Instant::now()),
            failing_since: None,
        };
        actix_rt::spawn(async move {
            tokio::select! {
                biased;
                _ = stop => {}
                () = scheduler.run(requests) => {}
            }
        });
        Self(sender)
    }

    /// Waits for a sweep that starts after this call, whether or not it succeeds.
    pub(crate) async fn sweep(&self, settings: Option<Vec<Declaration>>) {
        let (swept, done) = oneshot::channel();
        if self.0.send(Request { settings, swept }).await.is_ok() {
            let _ = done.await;
        }
    }
}

struct Cached {
    record: Record,
    /// `None` if this machine cannot evaluate the definition.
    timetable: Option<Schedule>,
    /// The first tick after the cursor, unless the schedule is paused.
    next_ms: Option<u64>,
}

struct Scheduler {
    node: Surroundings,
    declared: BTreeMap<String, Declaration>,
    edition: Option<i64>,
    /// The version of each row, including unreadable ones, which a declaration may overwrite.
    versions: BTreeMap<String, i64>,
    cached: BTreeMap<String, Cached>,
    /// The store's time at the last read, and when that read returned.
    clock: (u64, Instant),
    /// The start of the first of the sweeps that have failed in a row.
    failing_since: Option<Instant>,
}

impl Scheduler {
    async fn run(mut self, mut requests: mpsc::Receiver<Request>) {
        let mut waiting: Vec<Request> = Vec::new();
        loop {
            for settings in waiting.iter_mut().filter_map(|request| request.settings.take()) {
                self.declared.retain(|_, it| it.definition.source != ScheduleSource::Settings);
                self.declared.extend(settings.into_iter().map(|it| (it.definition.key(), it)));
            }
            let began = self.failing_since.unwrap_or_else(Instant::now);
            let pause = match self.sweep(began).await {
                Ok(()) => {
                    self.failing_since = None;
                    self.until_next_sweep()
                }
                Err(StoreError::Stopped | StoreError::Gone(_)) => return,
                Err(error) => {
                    let has_schedules = !(self.cached.is_empty() && self.declared.is_empty());
                    if self.failing_since.replace(began).is_none() && has_schedules {
                        tracing::warn!(
                            %error,
                            runbook = "docs/RUNBOOK.md#store-fails",
                            "failed to read or advance schedules; will retry",
                        );
                    }
                    if has_schedules { RETRY_AFTER } else { POLL_EMPTY_EVERY }
                }
            };
            for request in waiting.drain(..) {
                let _ = request.swept.send(());
            }
            tokio::select! {
                () = sleep(pause) => {}
                1.. = requests.recv_many(&mut waiting, REQUESTS_MAX) => {}
            }
        }
    }

    fn pace(&self) -> Pace {
        Pace::of(&self.node.me, self.node.members.load().present().map(|member| &member.id))
    }

    /// Estimates the store's time, to decide when to read it again.
    fn estimated_ms(&self) -> u64 {
        let (then_ms, then) = self.clock;
        then_ms.saturating_add(u64::try_from(then.elapsed().as_millis()).unwrap_or(u64::MAX))
    }

    fn until_next_sweep(&self) -> Duration {
        let (pace, now_ms) = (self.pace(), self.estimated_ms());
        let due = self.cached.keys().filter_map(|key| self.due_ms(key, pace));
        let pauses = due.map(|due_ms| Duration::from_millis(due_ms.saturating_sub(now_ms)));
        pauses.fold(pace.next_poll(now_ms, !self.cached.is_empty()), Duration::min).max(PAUSE_MIN)
    }

    /// Returns when this node has to act on a schedule, if it runs that schedule.
    fn due_ms(&self, key: &str, pace: Pace) -> Option<u64> {
        let Cached { record, next_ms, .. } = self.cached.get(key)?;
        if !record.is_run_with(self.declared.get(key).map(|own| &own.definition)) {
            return None;
        }
        if record.trigger.is_some()
            || next_ms.is_some() && is_rewound(record.cursor_ms, self.clock.0)
        {
            return Some(0);
        }
        let ring = self.node.ring.load();
        let preferred = record.declarer.as_ref().or_else(|| ring.owner_of(key));
        Some((*next_ms)? + pace.delay_ms(preferred == Some(&self.node.me)))
    }

    fn due_keys(&self, now_ms: u64) -> Vec<String> {
        let pace = self.pace();
        let is_due = |key: &&String| self.due_ms(key, pace).is_some_and(|due_ms| due_ms <= now_ms);
        self.cached.keys().filter(is_due).cloned().collect()
    }

    /// Does everything that is due. A schedule that fails does not hold up the others.
    async fn sweep(&mut self, began: Instant) -> StoreResult<()> {
        self.read().await?;
        let (now_ms, waited) = (self.clock.0, began.elapsed());
        let mut result = self.declare(now_ms).await;
        for key in self.due_keys(now_ms) {
            result = result.and(self.advance(&key, now_ms, waited).await);
        }
        result
    }

    async fn read(&mut self) -> StoreResult<()> {
        let request =
            ReadSchedules { known: self.edition, keys: self.due_keys(self.estimated_ms()) };
        let read = self.node.store.call(request).await?;
        self.clock = (read.now_ms, Instant::now());
        if self.edition.replace(read.edition) != Some(read.edition) {
            let keys: BTreeSet<&String> = read.rows.iter().map(|row| &row.key).collect();
            self.versions.retain(|key, _| keys.contains(key));
            self.cached.retain(|key, _| keys.contains(key));
        }
        for row in read.rows {
            if self.versions.get(&row.key) != Some(&row.version) {
                let record = decode(&row);
                self.remember(row.key, row.version, record);
            }
        }
        Ok(())
    }

    fn remember(&mut self, key: String, version: i64, record: Option<Record>) {
        self.versions.insert(key.clone(), version);
        let before = self.cached.remove(&key);
        let Some(record) = record else {
            warn_unusable(&key, "its record is unreadable");
            return;
        };
        let timetable = match before.filter(|it| it.record.definition == record.definition) {
            Some(before) => before.timetable,
            None => Schedule::of(&record.definition)
                .inspect_err(|error| warn_unusable(&key, &error.to_string()))
                .ok(),
        };
        let ticks = timetable.as_ref().filter(|_| record.paused_ms.is_none());
        let next_ms = ticks.and_then(|ticks| ticks.after(record.cursor_ms));
        self.cached.insert(key, Cached { record, timetable, next_ms });
    }

    /// Writes a record. If another write came first, the next sweep reads all schedules.
    async fn write(
        &mut self,
        record: Record,
        is_edit: bool,
        insert: Option<Insert>,
    ) -> StoreResult<bool> {
        let key = record.definition.key();
        let edit = edit(key.clone(), self.versions.get(&key).copied(), Some(&record));
        let version = edit.version;
        let has_won = self.node.store.call(SwapSchedule { is_edit, insert, ..edit }).await?;
        if has_won {
            self.remember(key, version, Some(record));
        } else {
            self.edition = None;
        }
        Ok(has_won)
    }

    /// Stores this node's declarations where they have precedence, and withdraws former ones.
    async fn declare(&mut self, now_ms: u64) -> StoreResult<()> {
        let (me, members) = (self.node.me.clone(), self.node.members.load_full());
        let present = members.present().map(|member| member.id.clone());
        let mut live: BTreeSet<NodeId> = present.chain([me.clone()]).collect();
        // Gossip saves a read, but only the leases can show that a declarer is gone.
        let own = self.declared.keys().filter_map(|key| self.cached.get(key));
        if own.filter_map(|it| it.record.declarer.as_ref()).any(|node| !live.contains(node)) {
            live.extend(live_nodes(&self.node.store).await?);
        }
        let mut records = Vec::new();
        for (key, own) in &mut self.declared {
            let stored = self.cached.get(key).map(|it| &it.record);
            let is_live = |node: &NodeId| live.contains(node);
            let record = Record::declare(stored, &own.definition, &me, own.is_new, is_live, now_ms);
            own.is_new &= record.is_some();
            records.extend(record);
        }
        for (key, Cached { record, .. }) in &self.cached {
            if record.declarer.as_ref() == Some(&me) && !self.declared.contains_key(key) {
                records.push(Record { declarer: None, ..record.clone() });
            }
        }
        let mut result = Ok(());
        for record in records {
            let key = record.definition.key();
            let written = self.write(record, true, None).await;
            if let Some(own) = self.declared.get_mut(&key) {
                own.is_new &= written != Ok(true);
            }
            result = result.and(written.map(drop));
        }
        result
    }

    /// Enqueues the due ticks and the trigger of one schedule.
    async fn advance(&mut self, key: &str, now_ms: u64, waited: Duration) -> StoreResult<()> {
        let Some(Cached { record, timetable, .. }) = self.cached.get(key) else { return Ok(()) };
        let (mut record, cursor_ms) = (record.clone(), record.cursor_ms);
        let Definition { name, catch_up, .. } = record.definition.clone();
        let ticks = timetable.as_ref().filter(|_| record.paused_ms.is_none());
        let plan = ticks.map(|ticks| ticks::plan(ticks, catch_up, cursor_ms, now_ms, waited));
        let mut jobs = Vec::new();
        for run in record.advance(plan.as_ref()) {
            match self.job_of(key, &record.definition, run) {
                Some(request) => {
                    jobs.push(self.place(request, run, record.definition.job.is_some()));
                    record.last_run = Some(run);
                }
                None => record.last_skipped_ms = Some(run.at_ms),
            }
        }
        let node = NodeId::new(INSERTER).expect("visible text");
        let owner = Owner { node, generation: Generation::default() };
        let insert = (!jobs.is_empty()).then_some(Insert { owner, jobs });
        // Other nodes wait for the tick after the old cursor, so they have to notice a reset.
        let was_reset = record.cursor_ms < cursor_ms;
        if !self.write(record, was_reset, insert).await? {
            return Ok(());
        }
        if let Some((first, last)) = plan.and_then(|plan| plan.skipped) {
            let (first, last) = (shown(first), shown(last));
            tracing::warn!(
                name,
                %first,
                %last,
                %catch_up,
                runbook = "docs/RUNBOOK.md#periodic-job-missed",
                "a schedule missed ticks, and its catch-up policy skips them",
            );
        }
        if was_reset {
            let last = shown(cursor_ms);
            tracing::warn!(
                name,
                %last,
                runbook = "docs/RUNBOOK.md#schedule-clock",
                "the store's clock was set back by hours; the schedule continues from the new time",
            );
        }
        Ok(())
    }

    /// Creates the job of a run, or logs why that failed.
    fn job_of(&self, key: &str, definition: &Definition, run: Run) -> Option<UntypedEnqueue> {
        let (name, tick) = (&definition.name, shown(run.at_ms));
        let made = match &definition.job {
            Some(json) => Ok(template::decode(json)),
            None => {
                let make = self.declared.get(key)?.make.as_ref()?;
                guarded(|| make(run.at_ms).map_err(|error| error.to_string()))
            }
        };
        match made {
            Ok(Ok(request)) => return Some(request),
            Ok(Err(error)) => tracing::error!(
                name,
                %tick,
                %error,
                runbook = "docs/RUNBOOK.md#periodic-job-missed",
                "failed to enqueue a periodic job; this node skips the scheduled run",
            ),
            Err(panic) => tracing::error!(
                name,
                %tick,
                panic,
                runbook = "docs/RUNBOOK.md#panic",
                "the function that creates a periodic job panicked; this node skips the scheduled run",
            ),
        }
        None
    }

    /// Prepares a job for the store. A stored job takes its handler's defaults from the store too,
    /// because this node may not have that handler.
    fn place(&self, mut request: UntypedEnqueue, run: Run, is_stored: bool) -> NewJob {
        let (Surroundings { me, ring, max_attempts, .. }, now_ms) = (&self.node, self.clock.0);
        request.id = run.job;
        // The quiet period of a debounced job decides when it is due.
        if request.debounce.is_none() {
            request.due = Due::At { unix_ms: run.at_ms };
        }
        let ring = ring.load();
        let affinity = request.key.as_deref().and_then(|key| ring.owner_of(key)).unwrap_or(me);
        let spec = if is_stored {
            request.into_detached_job(me, now_ms)
        } else {
            request.into_job(me, now_ms, max_attempts)
        };
        NewJob { spec: spec.into(), affinity: affinity.clone(), claim: false, start: false }
    }
}

fn warn_unusable(key: &str, reason: &str) {
    tracing::warn!(
        key,
        reason,
        runbook = "docs/RUNBOOK.md#schedule-unusable",
        "this node cannot evaluate a stored schedule, and leaves it to other nodes",
    );
}

fn shown(unix_ms: u64) -> Timestamp {
    let time = i64::try_from(unix_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    time.unwrap_or(Timestamp::MAX)
}
