//! The state machine that enqueues the jobs of schedules. Every node runs one, and none is a leader.
//!
//! The scheduler wakes to poll, for a tick, or on request. Each wake-up is one *sweep*: it applies the
//! node's declarations, and advances due schedules, each with a compare-and-swap. A swap based on a
//! stale row fails, so pausing or removing a schedule takes effect on all nodes as soon as it commits.
//!
//! The declared schedules are cached, because only some nodes can run them. There can be any number of
//! added schedules, so a sweep reads only [one page](super::due) of those that are due.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use super::bounds::POLL_EMPTY_EVERY;
use super::due::{DUE_PAGE, DueScan, PageOutcome};
use super::messages::{Effect, Input, ScheduleCall, ScheduleEvaluator, Warning};
use super::pace::{PollPosition, ms};
use super::record::{
    self, ScheduleDefinition, ScheduleRecord, ScheduleRun, ScheduleSource, TickOutcome,
};
use super::ticks::{self, Timetable, cursor_limit_ms, is_rewound};
use crate::id::NodeId;
use crate::job::JobSpec;
use crate::machine::Machine;
use crate::membership::hash_ring::HashRing;
use crate::sort::CollectOrdered;
use crate::store::{
    NewJob, ReadSchedules, ScheduleRow, ScheduleSelection, Schedules, StoreError, StoreResult,
    Swapped,
};
use crate::time::Instant;

/// The backoff after a sweep that failed.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The shortest delay between sweeps. It applies, for example, between the pages of a backlog.
const SWEEP_PAUSE_MIN: Duration = Duration::from_millis(10);

/// The maximum number of unusable rows that a node reports, and so has to remember.
const UNUSABLE_MAX: usize = 1_000;

#[derive(Debug)]
struct OwnDeclaration {
    definition: ScheduleDefinition,
    /// Whether the node has yet to compare the declaration with the store.
    is_new: bool,
}

/// A decoded row.
#[derive(Debug)]
struct Evaluated<T> {
    record: ScheduleRecord,
    /// `None` if this node cannot evaluate the definition.
    timetable: Option<T>,
    /// The first tick that has not been enqueued or skipped yet, or `None` if the schedule is
    /// paused.
    next_ms: Option<u64>,
}

impl<T: Timetable> Evaluated<T> {
    fn new(record: ScheduleRecord, timetable: Option<T>) -> Self {
        let ticks = timetable.as_ref().filter(|_| record.paused_ms.is_none());
        let next_ms = ticks.and_then(|ticks| ticks.after(record.cursor_ms));
        Self { record, timetable, next_ms }
    }
}

/// The reason for a write.
#[derive(Debug)]
enum Purpose<T> {
    /// Store this node's declaration.
    Declare,
    /// Withdraw this node's former declaration.
    Withdraw,
    /// Advance a cached schedule.
    AdvanceCached,
    /// Advance a schedule of the sweep's page, which has this row and timetable.
    AdvanceListed(ScheduleRow, Option<T>),
}

/// A pending compare-and-swap of a schedule's row, with the data needed to handle its response.
#[derive(Debug)]
struct PendingSwap<T> {
    key: String,
    record: ScheduleRecord,
    purpose: Purpose<T>,
    /// Whether the write resets the cursor, because the clock was set back.
    is_rewind: bool,
    /// The run that is being enqueued, and the record from before that run. Set only if the run's
    /// job has a unique key. Both values are needed if the job turns out to be a duplicate.
    unique: Option<(ScheduleRun, ScheduleRecord)>,
    /// The warnings to log if the compare-and-swap succeeds.
    warnings: Vec<Warning>,
}

impl<T> PendingSwap<T> {
    fn new(key: &str, record: ScheduleRecord, purpose: Purpose<T>) -> Self {
        Self {
            key: key.into(),
            record,
            purpose,
            is_rewind: false,
            unique: None,
            warnings: Vec::new(),
        }
    }
}

/// The progress of a sweep.
#[derive(Debug)]
struct Sweep<T> {
    /// The reads that have no response yet. The first is in flight.
    reads: VecDeque<ReadSchedules>,
    /// The declarations to store or withdraw.
    edits: VecDeque<PendingSwap<T>>,
    /// The keys of the cached schedules to advance. They are listed once the edits are written.
    due: Option<VecDeque<String>>,
    /// The added schedules to advance.
    listed: VecDeque<ScheduleRow>,
    page: PageOutcome,
    /// The swap in flight, and the row that it writes.
    writing: Option<(PendingSwap<T>, ScheduleRow)>,
    /// The first error. A schedule that fails does not hold up the others.
    error: Option<StoreError>,
}

impl<T> Sweep<T> {
    fn new() -> Self {
        let (reads, edits, listed, page) = Default::default();
        Self { reads, edits, due: None, listed, page, writing: None, error: None }
    }
}

/// Runs the schedules on one node.
#[derive(Debug)]
pub struct Scheduler<P: ScheduleEvaluator> {
    me: NodeId,
    program: P,
    rng: fastrand::Rng,
    members: BTreeSet<NodeId>,
    ring: Arc<HashRing>,
    declared: BTreeMap<String, OwnDeclaration>,
    /// The edition of the cache, or `None` if it has to be reread.
    edition: Option<i64>,
    /// The rows of the declared schedules, including unreadable ones, which a declaration may overwrite.
    rows: BTreeMap<String, ScheduleRow>,
    cached: BTreeMap<String, Evaluated<P::Timetable>>,
    scan: DueScan,
    /// When the next added schedule is due.
    next_due_ms: Option<u64>,
    has_schedules: bool,
    /// The versions of the unusable rows that have been reported.
    unusable: BTreeSet<i64>,
    /// The store's time at the last read, and when that read returned.
    clock: (u64, Instant),
    /// When the latest sweep started that followed neither a failure nor a backlog.
    began: Instant,
    /// Whether a failure has been reported since `began`.
    has_warned: bool,
    sweep: Sweep<P::Timetable>,
    /// When the next sweep starts. `None` during a sweep.
    wake: Option<Instant>,
    effects: VecDeque<Effect>,
}

impl<P: ScheduleEvaluator> Scheduler<P> {
    /// Creates the scheduler of the node `me`. Its first sweep is due at once.
    pub fn new(me: NodeId, program: P, declared: Vec<ScheduleDefinition>, seed: u64) -> Self {
        let mut scheduler = Self {
            me,
            program,
            rng: fastrand::Rng::with_seed(seed),
            members: BTreeSet::new(),
            ring: Arc::new(HashRing::new(1)),
            declared: BTreeMap::new(),
            edition: None,
            rows: BTreeMap::new(),
            cached: BTreeMap::new(),
            scan: DueScan::default(),
            next_due_ms: None,
            has_schedules: false,
            unusable: BTreeSet::new(),
            clock: (0, Instant::ZERO),
            began: Instant::ZERO,
            has_warned: false,
            sweep: Sweep::new(),
            wake: Some(Instant::ZERO),
            effects: VecDeque::new(),
        };
        scheduler.add_declarations(declared);
        scheduler
    }

    /// Returns `true` if the last sweep has left due schedules for the next one.
    pub fn is_behind(&self) -> bool {
        self.scan.is_behind()
    }

    fn add_declarations(&mut self, definitions: Vec<ScheduleDefinition>) {
        self.edition = None;
        for definition in definitions {
            self.declared.insert(definition.key(), OwnDeclaration { definition, is_new: true });
        }
    }

    fn pace(&self) -> PollPosition {
        PollPosition::of(&self.me, &self.members)
    }

    /// Estimates the store's time, to decide when to read it again.
    fn estimated_ms(&self, now: Instant) -> u64 {
        let (then_ms, then) = self.clock;
        then_ms.saturating_add(ms(now.saturating_since(then)))
    }

    fn until_next_sweep(&self, now: Instant) -> Duration {
        let (pace, now_ms) = (self.pace(), self.estimated_ms(now));
        let due = self.cached.keys().filter_map(|key| self.due_ms(key, pace));
        let added = self.next_due_ms.map(|due_ms| {
            let is_preferred = self.ring.owner_of(&due_ms.to_string()) == Some(&self.me);
            due_ms + if due_ms > self.clock.0 { pace.delay_ms(is_preferred) } else { 0 }
        });
        let pauses =
            due.chain(added).map(|due_ms| Duration::from_millis(due_ms.saturating_sub(now_ms)));
        let next = if self.sweep.page.has_yielded {
            Duration::from_millis(pace.delay_ms(false))
        } else if self.scan.is_behind() {
            Duration::ZERO
        } else {
            pace.next_poll(now_ms, self.has_schedules || !self.cached.is_empty())
        };
        pauses.fold(next, Duration::min).max(SWEEP_PAUSE_MIN)
    }

    /// Returns when this node has to act on a cached schedule, if it runs that schedule.
    fn due_ms(&self, key: &str, pace: PollPosition) -> Option<u64> {
        let Evaluated { record, next_ms, .. } = self.cached.get(key)?;
        if !record.is_run_with(self.declared.get(key).map(|own| &own.definition)) {
            return None;
        }
        if record.trigger.is_some()
            || next_ms.is_some() && is_rewound(record.cursor_ms, self.clock.0)
        {
            return Some(0);
        }
        let preferred = record.declarer.as_ref().or_else(|| self.ring.owner_of(key));
        Some((*next_ms)? + pace.delay_ms(preferred == Some(&self.me)))
    }

    fn due_keys(&self, now_ms: u64) -> Vec<String> {
        let pace = self.pace();
        let is_due = |key: &&String| self.due_ms(key, pace).is_some_and(|due_ms| due_ms <= now_ms);
        self.cached.keys().filter(is_due).cloned().collect()
    }

    fn start_sweep(&mut self, now: Instant) {
        if self.wake.take().is_none() {
            return;
        }
        if self.sweep.error.is_none() && !self.scan.is_behind() {
            (self.began, self.has_warned) = (now, false);
        }
        self.sweep = Sweep::new();
        let read = ReadSchedules { selection: self.scan.next_page(), max: DUE_PAGE };
        self.sweep.reads.push_back(read.clone());
        self.call(ScheduleCall::Read(read));
    }

    fn end_sweep(&mut self, now: Instant) {
        let has_schedules = self.has_schedules || !self.declared.is_empty();
        let pause = match &self.sweep.error {
            None => self.until_next_sweep(now),
            Some(_) if !has_schedules => POLL_EMPTY_EVERY,
            Some(error) => {
                if !std::mem::replace(&mut self.has_warned, true) {
                    self.effects.push_back(Effect::Warn(Warning::Failed(error.clone())));
                }
                let is_moving = self.scan.is_behind() && self.sweep.page.has_advanced;
                if is_moving { SWEEP_PAUSE_MIN } else { RETRY_AFTER }
            }
        };
        self.wake = Some(now + pause);
    }

    fn call(&mut self, call: ScheduleCall) {
        self.effects.push_back(Effect::Store(call));
    }

    fn on_read(&mut self, now: Instant, read: Schedules) {
        let Some(request) = self.sweep.reads.pop_front() else { return };
        self.clock = (read.now_ms, now);
        match request.selection {
            ScheduleSelection::Due { .. } => self.on_page(read),
            ScheduleSelection::Ahead(_) => self.sweep.listed.extend(read.rows),
            selection => {
                if let ScheduleSelection::Declared(_) = selection {
                    self.edition = Some(read.edition);
                    let keys: BTreeSet<&String> =
                        read.rows.iter().map(|row| &row.key).collect_ordered();
                    self.rows.retain(|key, _| keys.contains(key));
                    self.cached.retain(|key, _| keys.contains(key));
                }
                read.rows.into_iter().for_each(|row| self.remember(row));
            }
        }
        if let Some(next) = self.sweep.reads.front().cloned() {
            return self.call(ScheduleCall::Read(next));
        }
        // Skip reading the leases if the declarers of these schedules are all known members. If a
        // declarer is unknown, only the leases can show whether it is gone.
        let own = self.declared.keys().filter_map(|key| self.cached.get(key));
        let mut declarers = own.filter_map(|it| it.record.declarer.as_ref());
        if declarers.any(|node| *node != self.me && !self.members.contains(node)) {
            self.call(ScheduleCall::Leases);
        } else {
            self.declare(&BTreeSet::new());
            self.proceed(now);
        }
    }

    /// Takes the page of due schedules, and queues the further reads that its response calls for.
    fn on_page(&mut self, mut read: Schedules) {
        (self.next_due_ms, self.has_schedules) = (read.next_due_ms, read.has_schedules);
        self.sweep.page = self.scan.admit(&mut read.rows);
        self.sweep.listed.extend(read.rows);
        let due = self.due_keys(read.now_ms);
        if self.edition != Some(read.edition) {
            self.sweep
                .reads
                .push_back(ReadSchedules::declared(self.declared.keys().cloned().collect()));
        } else if !due.is_empty() {
            let selection = ScheduleSelection::Keys(due);
            self.sweep.reads.push_back(ReadSchedules { selection, max: u32::MAX });
        }
        if read.cursor_max_ms.is_some_and(|cursor_ms| is_rewound(cursor_ms, read.now_ms)) {
            let selection = ScheduleSelection::Ahead(cursor_limit_ms(read.now_ms));
            self.sweep.reads.push_back(ReadSchedules { selection, max: DUE_PAGE });
        }
    }

    fn remember(&mut self, row: ScheduleRow) {
        if self.rows.get(&row.key).is_some_and(|known| known.version == row.version) {
            return;
        }
        let before = self.cached.remove(&row.key);
        if let Some(evaluated) = self.evaluate(&row, before) {
            self.cached.insert(row.key.clone(), evaluated);
        }
        self.rows.insert(row.key.clone(), row);
    }

    /// Decodes a row, and reuses the timetable of `before` if the definition is unchanged.
    fn evaluate(
        &mut self,
        row: &ScheduleRow,
        before: Option<Evaluated<P::Timetable>>,
    ) -> Option<Evaluated<P::Timetable>> {
        let Some(record) = ScheduleRecord::decode(row) else {
            self.report_unusable(row, "its record is unreadable".into());
            return None;
        };
        let timetable = match before.filter(|it| it.record.definition == record.definition) {
            Some(before) => before.timetable,
            None => {
                let timetable = self.program.timetable(&record.definition);
                timetable.map_err(|reason| self.report_unusable(row, reason)).ok()
            }
        };
        Some(Evaluated::new(record, timetable))
    }

    fn report_unusable(&mut self, row: &ScheduleRow, reason: String) {
        if self.unusable.len() < UNUSABLE_MAX && self.unusable.insert(row.version) {
            self.effects
                .push_back(Effect::Warn(Warning::Unusable { key: row.key.clone(), reason }));
        }
    }

    /// Queues edits to store this node's declarations if they take precedence, and to withdraw its
    /// former declarations. The nodes in `leased` count as live even if gossip does not know them.
    fn declare(&mut self, leased: &BTreeSet<NodeId>) {
        let (me, now_ms) = (&self.me, self.clock.0);
        let is_live = |it: &NodeId| it == me || self.members.contains(it) || leased.contains(it);
        for (key, own) in &mut self.declared {
            let stored = self.cached.get(key).map(|it| &it.record);
            let record =
                ScheduleRecord::declare(stored, &own.definition, me, own.is_new, is_live, now_ms);
            own.is_new &= record.is_some();
            self.sweep.edits.extend(record.map(|it| PendingSwap::new(key, it, Purpose::Declare)));
        }
        for (key, Evaluated { record, .. }) in &self.cached {
            if record.declarer.as_ref() == Some(me) && !self.declared.contains_key(key) {
                let withdrawn = ScheduleRecord { declarer: None, ..record.clone() };
                self.sweep.edits.push_back(PendingSwap::new(key, withdrawn, Purpose::Withdraw));
            }
        }
    }

    /// Sends the next swap of the sweep, or ends the sweep.
    fn proceed(&mut self, now: Instant) {
        let edit = self.sweep.edits.pop_front().map(|edit| (edit, Vec::new()));
        if let Some((write, jobs)) =
            edit.or_else(|| self.next_cached()).or_else(|| self.next_listed())
        {
            return self.write(write, jobs);
        }
        self.scan.advance(&self.sweep.page, self.clock.0);
        self.end_sweep(now);
    }

    fn next_cached(&mut self) -> Option<(PendingSwap<P::Timetable>, Vec<NewJob>)> {
        let due = self.sweep.due.take().unwrap_or_else(|| self.due_keys(self.clock.0).into());
        let key = self.sweep.due.insert(due).pop_front()?;
        Some(self.advance(&key, self.cached.get(&key)?))
    }

    fn next_listed(&mut self) -> Option<(PendingSwap<P::Timetable>, Vec<NewJob>)> {
        loop {
            let row = self.sweep.listed.pop_front()?;
            let is_run = |it: &Evaluated<P::Timetable>| {
                it.record.is_run_with(None)
                    && (it.timetable.is_some() || it.record.trigger.is_some())
            };
            if !self.declared.contains_key(&row.key)
                && let Some(schedule) = self.evaluate(&row, None).filter(is_run)
            {
                let (write, jobs) = self.advance(&row.key, &schedule);
                let purpose = Purpose::AdvanceListed(row, schedule.timetable);
                return Some((PendingSwap { purpose, ..write }, jobs));
            }
        }
    }

    /// Returns the swap that enqueues the due ticks and the trigger of one schedule.
    fn advance(
        &self,
        key: &str,
        schedule: &Evaluated<P::Timetable>,
    ) -> (PendingSwap<P::Timetable>, Vec<NewJob>) {
        let (now_ms, read_at) = self.clock;
        let (ScheduleRecord { definition, cursor_ms, paused_ms, .. }, mut jobs) =
            (&schedule.record, vec![]);
        let (tenant, name, catch_up) = (&definition.tenant, &definition.name, definition.catch_up);
        let waited = read_at.saturating_since(self.began);
        let ticks = schedule.timetable.as_ref().filter(|_| paused_ms.is_none());
        let plan = ticks.map(|ticks| ticks::plan(ticks, catch_up, *cursor_ms, now_ms, waited));
        let mut write = PendingSwap::new(key, schedule.record.clone(), Purpose::AdvanceCached);
        for run in write.record.apply(plan.as_ref()) {
            let Some(spec) = self.program.job(definition, run.at_ms, now_ms) else {
                write.record.settle(run, TickOutcome::Invalid);
                continue;
            };
            // A job with a unique key must be the only job in its compare-and-swap request. The
            // next sweep enqueues the remaining runs.
            if spec.terms.unique.is_some() {
                if !jobs.is_empty() {
                    break;
                }
                write.unique = Some((run, write.record.clone()));
            }
            jobs.push(self.place(run, spec));
            write.record.settle(run, TickOutcome::Enqueued);
            if write.unique.is_some() {
                break;
            }
        }
        if let Some((first_ms, last_ms)) = plan.and_then(|plan| plan.skipped) {
            let (tenant, name) = (tenant.clone(), name.clone());
            write.warnings.push(Warning::Skipped { tenant, name, first_ms, last_ms, catch_up });
        }
        if write.record.cursor_ms < *cursor_ms {
            let (tenant, name) = (tenant.clone(), name.clone());
            write.is_rewind = true;
            write.warnings.push(Warning::Rewound { tenant, name, last_ms: *cursor_ms });
        }
        (write, jobs)
    }

    fn place(&self, run: ScheduleRun, spec: JobSpec) -> NewJob {
        let owner = spec.key.as_deref().and_then(|key| self.ring.owner_of(key));
        let affinity = owner.unwrap_or(&self.me).clone();
        run.new_job(spec, affinity)
    }

    fn write(&mut self, write: PendingSwap<P::Timetable>, jobs: Vec<NewJob>) {
        let (key, version) = (&write.key, self.rng.i64(1..));
        let declared;
        let (stored, timetable) = match &write.purpose {
            Purpose::AdvanceListed(row, timetable) => (Some(row), timetable.as_ref()),
            Purpose::Declare => {
                declared = self.program.timetable(&write.record.definition).ok();
                (self.rows.get(key), declared.as_ref())
            }
            Purpose::Withdraw | Purpose::AdvanceCached => {
                (self.rows.get(key), self.cached.get(key).and_then(|it| it.timetable.as_ref()))
            }
        };
        let timetable = timetable.map(|it| it as &dyn Timetable);
        let mut swap =
            record::edit(key.clone(), stored, version, Some(&write.record), timetable, jobs);
        // Other nodes need not notice a tick. They must notice a reset of the cursor, or they would
        // keep waiting for the tick after the old cursor.
        swap.is_edit &= write.is_rewind || !matches!(write.purpose, Purpose::AdvanceCached);
        let (record, index) = (swap.record.clone().unwrap_or_default(), swap.index.clone());
        let row = ScheduleRow { key: key.clone(), version, record, index };
        self.call(ScheduleCall::Swap(swap));
        self.sweep.writing = Some((write, row));
    }

    fn on_swapped(&mut self, now: Instant, response: StoreResult<Swapped>) {
        let Some((mut write, row)) = self.sweep.writing.take() else { return };
        match (response, write.unique.take()) {
            (Ok(Swapped::Yes), _) => self.on_written(write, row),
            (Ok(Swapped::KeyHeld(holder)), Some((run, mut record))) => {
                record.settle(run, TickOutcome::Duplicate(holder));
                return self.write(PendingSwap { record, ..write }, Vec::new());
            }
            // Another node is probably working through the same page. Racing it for each row would
            // only add load.
            (Ok(_), _) if matches!(write.purpose, Purpose::AdvanceListed(..)) => {
                self.sweep.listed.clear();
                self.sweep.page.has_yielded = true;
            }
            // Another write won the compare-and-swap, so the cache is stale.
            (Ok(_), _) => self.edition = None,
            (Err(error), _) => self.sweep.error = self.sweep.error.take().or(Some(error)),
        }
        self.proceed(now);
    }

    fn on_written(&mut self, write: PendingSwap<P::Timetable>, row: ScheduleRow) {
        self.effects.extend(write.warnings.into_iter().map(Effect::Warn));
        if let Purpose::AdvanceListed(..) = write.purpose {
            self.sweep.page.has_advanced = true;
            // After a reset, more cursors may be ahead than one page holds.
            let due_ms = if write.is_rewind { Some(0) } else { row.index.due_ms };
            self.next_due_ms = self.next_due_ms.into_iter().chain(due_ms).min();
            return;
        }
        if let (Purpose::Declare, Some(own)) = (&write.purpose, self.declared.get_mut(&row.key)) {
            own.is_new &= own.definition != write.record.definition;
        }
        self.remember(row);
    }
}

impl<P: ScheduleEvaluator> Machine for Scheduler<P> {
    type Input = Input;
    type Effect = Effect;

    fn handle(&mut self, now: Instant, input: Input) {
        match input {
            Input::Members(members, ring) => (self.members, self.ring) = (members, ring),
            Input::Reload(definitions) => {
                self.declared.retain(|_, it| it.definition.source != ScheduleSource::Settings);
                self.add_declarations(definitions);
            }
            Input::Sweep => self.start_sweep(now),
            Input::Read(Ok(read)) => self.on_read(now, read),
            Input::Read(Err(error)) => {
                self.sweep.error = Some(error);
                self.end_sweep(now);
            }
            Input::Leases(leases) => {
                match leases {
                    Ok(all) => self.declare(&all.into_iter().map(|it| it.owner.node).collect()),
                    Err(error) => self.sweep.error = Some(error),
                }
                self.proceed(now);
            }
            Input::Swapped(response) => self.on_swapped(now, response),
        }
    }

    fn handle_timeout(&mut self, now: Instant) {
        if self.wake.is_some_and(|wake| wake <= now) {
            self.start_sweep(now);
        }
    }

    fn poll_effect(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    fn poll_timeout(&self) -> Option<Instant> {
        self.wake
    }
}
