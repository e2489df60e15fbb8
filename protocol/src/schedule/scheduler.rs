//! The state machine that enqueues the jobs of schedules. Every node runs one, and none is a leader.
//!
//! The scheduler caches all schedules, and wakes to poll, for a tick, or on request. Each wake-up
//! is one *sweep*: it reads the due and edited schedules, applies the node's declarations, and
//! advances each due schedule with a compare-and-swap. A swap based on a stale cache fails, so
//! pausing or removing a schedule takes effect on all nodes as soon as it commits.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use super::bounds::POLL_EMPTY_EVERY;
use super::messages::{Effect, Input, ScheduleCall, ScheduleEvaluator, Warning};
use super::pace::{PollPosition, ms};
use super::record::{
    self, ScheduleDefinition, ScheduleRecord, ScheduleRun, ScheduleSource, TickOutcome,
};
use super::ticks::{self, Timetable, is_rewound};
use crate::id::NodeId;
use crate::job::JobSpec;
use crate::machine::Machine;
use crate::membership::hash_ring::HashRing;
use crate::sort::CollectOrdered;
use crate::store::{
    NewJob, ReadSchedules, Schedules, StoreError, StoreResult, SwapSchedule, Swapped,
};
use crate::time::Instant;

/// The backoff after a sweep that failed.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The shortest delay between sweeps. It applies, for example, after another node has won a
/// compare-and-swap.
const SWEEP_PAUSE_MIN: Duration = Duration::from_millis(10);

#[derive(Debug)]
struct OwnDeclaration {
    definition: ScheduleDefinition,
    /// Whether the node has yet to compare the declaration with the store.
    is_new: bool,
}

#[derive(Debug)]
struct Cached<T> {
    record: ScheduleRecord,
    /// `None` if this node cannot evaluate the definition.
    timetable: Option<T>,
    /// The first tick that has not been enqueued or skipped yet, or `None` if the schedule is
    /// paused.
    next_ms: Option<u64>,
}

/// A pending compare-and-swap of a schedule's row, with the data needed to handle its response.
#[derive(Debug)]
struct PendingSwap {
    record: ScheduleRecord,
    is_edit: bool,
    /// Whether the write stores this node's declaration.
    declares: bool,
    /// The run that is being enqueued, and the record from before that run. Set only if the run's
    /// job has a unique key. Both values are needed if the job turns out to be a duplicate.
    unique: Option<(ScheduleRun, ScheduleRecord)>,
    /// The warnings to log if the compare-and-swap succeeds.
    warnings: Vec<Warning>,
}

impl PendingSwap {
    fn new(record: ScheduleRecord, is_edit: bool) -> Self {
        Self { record, is_edit, declares: false, unique: None, warnings: Vec::new() }
    }
}

/// The progress of a sweep.
#[derive(Debug, Default)]
struct Sweep {
    /// When this sweep started or, for a retry, when the first failed sweep started.
    began: Instant,
    /// Whether the previous sweep has failed.
    is_retry: bool,
    /// The declarations to store or withdraw.
    edits: VecDeque<PendingSwap>,
    /// The keys of the schedules to advance. They are listed once the edits are written.
    due: Option<VecDeque<String>>,
    /// The swap in flight, and the version that it writes.
    writing: Option<(PendingSwap, i64)>,
    /// The first error. A schedule that fails does not hold up the others.
    error: Option<StoreError>,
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
    edition: Option<i64>,
    /// The version of each row, including unreadable ones, which a declaration may overwrite.
    versions: BTreeMap<String, i64>,
    cached: BTreeMap<String, Cached<P::Timetable>>,
    /// The store's time at the last read, and when that read returned.
    clock: (u64, Instant),
    sweep: Sweep,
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
            versions: BTreeMap::new(),
            cached: BTreeMap::new(),
            clock: (0, Instant::ZERO),
            sweep: Sweep::default(),
            wake: Some(Instant::ZERO),
            effects: VecDeque::new(),
        };
        scheduler.add_declarations(declared);
        scheduler
    }

    fn add_declarations(&mut self, definitions: Vec<ScheduleDefinition>) {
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
        let pauses = due.map(|due_ms| Duration::from_millis(due_ms.saturating_sub(now_ms)));
        let poll = pace.next_poll(now_ms, !self.cached.is_empty());
        pauses.fold(poll, Duration::min).max(SWEEP_PAUSE_MIN)
    }

    /// Returns when this node has to act on a schedule, if it runs that schedule.
    fn due_ms(&self, key: &str, pace: PollPosition) -> Option<u64> {
        let Cached { record, next_ms, .. } = self.cached.get(key)?;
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
        let is_retry = self.sweep.error.is_some();
        let began = if is_retry { self.sweep.began } else { now };
        self.sweep = Sweep { began, is_retry, ..Sweep::default() };
        let keys = self.due_keys(self.estimated_ms(now));
        self.call(ScheduleCall::Read(ReadSchedules { known: self.edition, keys }));
    }

    fn end_sweep(&mut self, now: Instant) {
        let has_schedules = !(self.cached.is_empty() && self.declared.is_empty());
        let pause = match &self.sweep.error {
            None => self.until_next_sweep(now),
            Some(_) if !has_schedules => POLL_EMPTY_EVERY,
            Some(error) => {
                if !self.sweep.is_retry {
                    self.effects.push_back(Effect::Warn(Warning::Failed(error.clone())));
                }
                RETRY_AFTER
            }
        };
        self.wake = Some(now + pause);
    }

    fn call(&mut self, call: ScheduleCall) {
        self.effects.push_back(Effect::Store(call));
    }

    fn on_read(&mut self, now: Instant, read: Schedules) {
        self.clock = (read.now_ms, now);
        if self.edition.replace(read.edition) != Some(read.edition) {
            let keys: BTreeSet<&String> = read.rows.iter().map(|row| &row.key).collect_ordered();
            self.versions.retain(|key, _| keys.contains(key));
            self.cached.retain(|key, _| keys.contains(key));
        }
        for row in read.rows {
            if self.versions.get(&row.key) != Some(&row.version) {
                let record = ScheduleRecord::decode(&row);
                self.remember(row.key, row.version, record);
            }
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

    fn remember(&mut self, key: String, version: i64, record: Option<ScheduleRecord>) {
        self.versions.insert(key.clone(), version);
        let before = self.cached.remove(&key);
        let Some(record) = record else {
            self.effects.push_back(Effect::Warn(Warning::Unreadable { key }));
            return;
        };
        let timetable = match before.filter(|it| it.record.definition == record.definition) {
            Some(before) => before.timetable,
            None => self.program.timetable(&record.definition),
        };
        let ticks = timetable.as_ref().filter(|_| record.paused_ms.is_none());
        let next_ms = ticks.and_then(|ticks| ticks.after(record.cursor_ms));
        self.cached.insert(key, Cached { record, timetable, next_ms });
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
            let write = record
                .map(|record| PendingSwap { declares: true, ..PendingSwap::new(record, true) });
            self.sweep.edits.extend(write);
        }
        for (key, Cached { record, .. }) in &self.cached {
            if record.declarer.as_ref() == Some(me) && !self.declared.contains_key(key) {
                let withdrawn = ScheduleRecord { declarer: None, ..record.clone() };
                self.sweep.edits.push_back(PendingSwap::new(withdrawn, true));
            }
        }
    }

    /// Sends the next swap of the sweep, or ends the sweep.
    fn proceed(&mut self, now: Instant) {
        if let Some(edit) = self.sweep.edits.pop_front() {
            return self.write(edit, Vec::new());
        }
        let mut due = self.sweep.due.take().unwrap_or_else(|| self.due_keys(self.clock.0).into());
        let next = due.pop_front();
        self.sweep.due = Some(due);
        match next.and_then(|key| self.cached.get(&key)).map(|cached| self.advance(cached)) {
            Some((write, jobs)) => self.write(write, jobs),
            None => self.end_sweep(now),
        }
    }

    /// Returns the swap that enqueues the due ticks and the trigger of one schedule.
    fn advance(&self, cached: &Cached<P::Timetable>) -> (PendingSwap, Vec<NewJob>) {
        let (now_ms, read_at) = self.clock;
        let (ScheduleRecord { definition, cursor_ms, paused_ms, .. }, mut jobs) =
            (&cached.record, vec![]);
        let (name, catch_up) = (&definition.name, definition.catch_up);
        let waited = read_at.saturating_since(self.sweep.began);
        let ticks = cached.timetable.as_ref().filter(|_| paused_ms.is_none());
        let plan = ticks.map(|ticks| ticks::plan(ticks, catch_up, *cursor_ms, now_ms, waited));
        let mut write = PendingSwap::new(cached.record.clone(), false);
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
            let name = name.clone();
            write.warnings.push(Warning::Skipped { name, first_ms, last_ms, catch_up });
        }
        if write.record.cursor_ms < *cursor_ms {
            // Mark the cursor reset as an edit, so that other nodes reread the schedule. Otherwise
            // they would keep waiting for the tick after the old cursor.
            write.is_edit = true;
            write.warnings.push(Warning::Rewound { name: name.clone(), last_ms: *cursor_ms });
        }
        (write, jobs)
    }

    fn place(&self, run: ScheduleRun, spec: JobSpec) -> NewJob {
        let owner = spec.key.as_deref().and_then(|key| self.ring.owner_of(key));
        let affinity = owner.unwrap_or(&self.me).clone();
        run.new_job(spec, affinity)
    }

    fn write(&mut self, write: PendingSwap, jobs: Vec<NewJob>) {
        let (key, version) = (write.record.definition.key(), self.rng.i64(1..));
        let expected = self.versions.get(&key).copied();
        let edit = record::edit(key, expected, version, Some(&write.record), jobs);
        self.call(ScheduleCall::Swap(SwapSchedule { is_edit: write.is_edit, ..edit }));
        self.sweep.writing = Some((write, version));
    }

    fn on_swapped(&mut self, now: Instant, response: StoreResult<Swapped>) {
        let Some((mut write, version)) = self.sweep.writing.take() else { return };
        match (response, write.unique.take()) {
            (Ok(Swapped::Yes), _) => {
                let key = write.record.definition.key();
                if let Some(own) = self.declared.get_mut(&key) {
                    own.is_new &= !(write.declares && own.definition == write.record.definition);
                }
                self.effects.extend(write.warnings.into_iter().map(Effect::Warn));
                self.remember(key, version, Some(write.record));
            }
            (Ok(Swapped::KeyHeld(holder)), Some((run, mut record))) => {
                record.settle(run, TickOutcome::Duplicate(holder));
                return self.write(PendingSwap { record, ..write }, Vec::new());
            }
            // Another write won the compare-and-swap, so the cache is stale. Make the next sweep
            // read all schedules.
            (Ok(_), _) => self.edition = None,
            (Err(error), _) => self.sweep.error = self.sweep.error.take().or(Some(error)),
        }
        self.proceed(now);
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
