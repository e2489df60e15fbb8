//! The in-memory table of jobs and leases, which is the reference model for every store backend.
//!
//! Invariant: only [`JobTable::put`] changes a row's state or owner, so each row is in exactly the
//! indexes that its state requires.

mod actors;
mod flows;
mod inspect;
mod jobs;
mod limits;
mod nodes;
#[cfg(feature = "sim")]
mod simulated;
mod tables;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use indexmap::IndexMap;

use self::tables::bursts::Bursts;
use self::tables::compensation::Unwindings;
use self::tables::edges::DependencyGraph;
use self::tables::jobs::{SerialKey, TableRow, UniqueKey};
use self::tables::limits::LimitState;
use self::tables::sets::{remove_from, remove_from_hashed, remove_from_sorted};
use super::clock::{DueTime, StoreTime};
use super::error::{StoreError, StoreResult};
use super::inspect::census::Counts;
use super::jobs::claims::{ClaimPlanner, DueJob, DueSet};
use super::jobs::queues::HandlerQueue;
use super::nodes::leases::LeaseRow;
use super::nodes::recovery::{Charges, CrashRule, LeaseEnd, Strikes};
use super::request::Request;
use crate::id::{
    FencingToken, Generation, HandlerName, JobId, NodeId, Owner, QueueName, StoreId, Tenant,
};
use crate::job::defaults::HandlerDefaults;
use crate::job::handlers::{HandlerSet, HandlersDigest};
use crate::job::{Claim, JobSpec, JobState};
use crate::sort::SortedEntry;

/// The maximum number of finished jobs that the in-memory store keeps. The oldest are dropped
/// first.
const REMEMBERED_MAX: usize = 1 << 17;

/// Executes a request synchronously.
pub trait Apply<R: Request> {
    /// Executes `request` at the time `now`.
    ///
    /// # Errors
    /// Returns the errors documented on the request. A failed request changes nothing.
    fn apply(&mut self, now: StoreTime, request: &R) -> StoreResult<R::Response>;
}

/// Jobs and leases in memory: the reference model of a store.
#[derive(Clone, Debug, Default)]
pub struct JobTable {
    crash_rule: CrashRule,
    id: StoreId,
    /// The name of the mesh that the store belongs to.
    mesh: Option<String>,
    /// Sorted by key.
    nodes: IndexMap<NodeId, LeaseRow>,
    /// Boxed, because rows are large and every change takes one out and puts it back.
    rows: HashMap<u64, Box<TableRow>>,
    seqs: HashMap<JobId, u64>,
    next_seq: u64,
    counts: Counts,
    /// The sets of handlers that were registered.
    sets: IndexMap<HandlersDigest, HandlerSet>,
    /// The default options that nodes have registered for each handler, oldest first.
    defaults: IndexMap<HandlerName, Vec<(Owner, HandlerDefaults)>>,
    /// The handlers of each node's newest generation.
    handlers: IndexMap<NodeId, HandlerSet>,
    /// The number of slots of each node's newest generation.
    slots: IndexMap<NodeId, u32>,
    /// How each node's lease will end, if the node has declared that in advance.
    declared_ends: IndexMap<NodeId, LeaseEnd>,
    /// The strikes of each node's expired lease.
    strikes: IndexMap<NodeId, Strikes>,
    /// The last renewal time, drain request and report of each node whose lease has not ended.
    /// Sorted by key.
    notes: IndexMap<NodeId, tables::nodes::NodeNotes>,
    /// The last renewal of each lease that has ended, and how it ended.
    departed: IndexMap<NodeId, (u64, LeaseEnd)>,
    schedules: tables::schedules::ScheduleTable,
    states: BTreeMap<super::actors::state::StateKey, super::actors::state::State>,
    /// Each parcel with the time at which it was stored, by sender and number.
    /// Sorted by key.
    parcels: IndexMap<(NodeId, i64), (u64, super::nodes::relay::StoredParcel)>,
    /// When each subscriber of topics has last renewed its entry.
    subscribers: BTreeMap<NodeId, u64>,
    /// The number of starts so far.
    starts: u64,
    /// The wall-clock time at which each paused queue was paused.
    paused: BTreeMap<QueueName, u64>,
    /// Sorted by key.
    weights: IndexMap<Tenant, u32>,
    /// The number of changes to `weights`.
    weights_version: u64,
    /// The queued jobs, by affinity and lane.
    due_of: BTreeMap<(NodeId, HandlerQueue), DueSet>,
    /// The queued jobs, by lane.
    due: BTreeMap<HandlerQueue, DueSet>,
    /// The queued crash suspects.
    suspects: BTreeSet<u64>,
    /// The affinity of each queued job that has a routing key.
    keyed: IndexMap<u64, NodeId>,
    /// Decides which tenant a claim serves next.
    planner: ClaimPlanner,
    /// The scheduled and failed jobs, by lane and due time.
    later: BTreeMap<HandlerQueue, BTreeSet<(DueTime, u64)>>,
    /// The claimed and running jobs, by owner.
    /// Sorted by key.
    held: IndexMap<NodeId, BTreeSet<u64>>,
    /// The finished jobs that no dependant needs, by completion time.
    finished: BTreeSet<(u64, u64)>,
    /// The dead jobs by completion time, including those that a dependant still needs.
    dead: BTreeSet<(u64, u64)>,
    /// The latest census, which nodes share for the overview.
    census: super::inspect::census::CensusRow,
    /// The unstarted jobs that can expire, by expiry time.
    expiring: BTreeSet<(DueTime, u64)>,
    /// The unfinished job that holds each unique key.
    unique: HashMap<UniqueKey, u64>,
    /// The unfinished jobs of each serial key: the front job, then the others in insertion order.
    serial: BTreeMap<SerialKey, BTreeSet<(bool, u64)>>,
    /// The unfinished timers of each actor.
    timers: IndexMap<SerialKey, BTreeSet<u64>>,
    /// The jobs that wait for other jobs or are parked, by lane.
    /// Sorted by key.
    behind: IndexMap<HandlerQueue, BTreeSet<u64>>,
    /// The dependency edges between jobs.
    edges: DependencyGraph,
    /// The mesh-wide limits, and the jobs that they have parked.
    gates: LimitState,
    bursts: Bursts,
    /// The jobs with a mailbox or a parent that have finished or stopped running in this request.
    unsettled_mail: BTreeSet<u64>,
    /// The receiving job and mailbox entry number of each signal that was addressed to a unique
    /// key. Deleted signals are purged whenever the map reaches its capacity.
    keyed_signals: HashMap<String, (u64, u64)>,
    /// See [`take_mail`](Self::take_mail).
    mail_notices: Vec<(JobId, u32)>,
    unwindings: Unwindings,
    /// The lowest token that a claim gets. It rises at a [failover](Self::fail_over).
    token_floor: u64,
    /// The nodes that have registered since the last loss of commits, or `None` if no commit was
    /// ever lost. After a loss, the leases of all other nodes are void.
    registered_since_loss: Option<BTreeSet<NodeId>>,
    /// The jobs whose rows have been written, or `None` unless the simulator is recording writes.
    written: Option<Vec<JobId>>,
}

/// A job's state and ownership, against which every write to the job is checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimStatus {
    /// The job's state.
    pub state: JobState,
    /// The job's owner, while the job is claimed or running.
    pub owner: Option<NodeId>,
    /// The token that a write to the job must carry.
    pub token: FencingToken,
    /// Whether the job has been cancelled.
    pub is_cancelled: bool,
    /// The number of crashes charged to the job.
    pub crashes: u32,
    /// The job that has replaced this one: a newer job with the same debounce key.
    pub replaced_by: Option<JobId>,
}

impl JobTable {
    /// Creates an empty table with the store id `id`, which applies `crash_rule` to crashed jobs.
    pub fn new(id: StoreId, crash_rule: CrashRule) -> Self {
        Self { crash_rule, id, ..Self::default() }
    }

    /// Returns a job's state, owner and token.
    pub fn status_of(&self, job: &JobId) -> Option<ClaimStatus> {
        let row = self.rows.get(self.seqs.get(job)?)?;
        let held = matches!(row.state, JobState::Claimed | JobState::Running);
        let owner = row.owner.clone().filter(|_| held);
        let TableRow { state, token, is_cancelled, charges: Charges { crashes, .. }, .. } = **row;
        Some(ClaimStatus {
            state,
            owner,
            token,
            is_cancelled,
            crashes,
            replaced_by: row.replaced_by,
        })
    }

    /// Models a failover to another database server. Claims get tokens of at least `token_floor`.
    /// If commits are known to be lost, all leases are void. Their jobs stay claimed until the
    /// leases are reaped or their nodes register again.
    pub fn fail_over(&mut self, token_floor: u64, has_lost_commits: bool) {
        self.token_floor = token_floor;
        if has_lost_commits {
            self.registered_since_loss = Some(BTreeSet::new());
        }
    }

    /// Returns the job that holds the unique key of `spec`.
    fn holder(&self, spec: &JobSpec) -> Option<&TableRow> {
        let key = (spec.handler.clone(), spec.tenant.clone(), spec.terms.unique.clone()?);
        self.rows.get(self.unique.get(&key)?).map(Box::as_ref)
    }

    fn live_mut(&mut self, owner: &Owner) -> Option<&mut LeaseRow> {
        self.nodes.get_mut(&owner.node).filter(|lease| lease.owner == *owner && !lease.reaped)
    }

    fn check_live(&mut self, owner: &Owner) -> StoreResult<()> {
        let is_live = self.live_mut(owner).is_some() && !self.is_void(&owner.node);
        if is_live { Ok(()) } else { Err(StoreError::LeaseLost(owner.clone())) }
    }

    fn is_void(&self, node: &NodeId) -> bool {
        self.registered_since_loss.as_ref().is_some_and(|nodes| !nodes.contains(node))
    }

    /// Changes a job's row if `owner` holds the job under `claim` and has not started it.
    fn change_unstarted<T>(
        &mut self,
        owner: &Owner,
        claim: &Claim,
        change: impl FnOnce(&mut TableRow) -> T,
    ) -> Option<T> {
        let generation: Generation = self.nodes.get(&owner.node)?.owner.generation;
        let unstarted = |row: &TableRow| {
            generation == owner.generation
                && row.state == JobState::Claimed
                && row.token == claim.token
                && row.owner.as_ref() == Some(&owner.node)
        };
        self.change_if(&claim.job, unstarted, change)
    }

    /// Changes the row of `job` if it exists and satisfies `expected`.
    fn change_if<T>(
        &mut self,
        job: &JobId,
        expected: impl FnOnce(&TableRow) -> bool,
        change: impl FnOnce(&mut TableRow) -> T,
    ) -> Option<T> {
        let seq = *self.seqs.get(job)?;
        if !expected(self.rows.get(&seq)?) {
            return None;
        }
        self.change(seq, change)
    }

    fn change<T>(&mut self, seq: u64, change: impl FnOnce(&mut TableRow) -> T) -> Option<T> {
        let mut row = self.take(seq)?;
        let (serial, before) = (row.serial_key(), row.state);
        let answer = change(&mut row);
        self.put_changed(seq, row, serial, before);
        Some(answer)
    }

    /// Puts back a row that was in the state `before`, and applies the consequences of its change.
    fn put_changed(
        &mut self,
        seq: u64,
        row: Box<TableRow>,
        serial: Option<SerialKey>,
        before: JobState,
    ) {
        let (had_ended, was_running) = (before.is_final(), before == JobState::Running);
        let has_ended = row.state.is_final();
        if row.spec.terms.debounce.is_some() && (was_running || has_ended) {
            self.bursts.changed.push(seq);
        }
        let has_stopped = has_ended || (was_running && row.awaits_mail());
        let has_family = row.parent.is_some() || row.mail.is_used();
        if has_stopped && (has_family || self.unwindings.involves(seq, &row.spec.id)) {
            self.unsettled_mail.insert(seq);
        }
        self.put(seq, row);
        if has_ended != had_ended {
            self.note_end(seq);
        }
        if let Some(key) = serial.filter(|_| has_ended) {
            self.follow(&key);
        }
    }

    fn note_write(&mut self, row: &TableRow) {
        if let Some(written) = &mut self.written {
            written.push(row.spec.id);
        }
    }

    /// Removes a row from the table and from all indexes.
    fn take(&mut self, seq: u64) -> Option<Box<TableRow>> {
        let row = self.rows.remove(&seq)?;
        self.note_write(&row);
        self.counts.set(row.state, self.counts.of(row.state) - 1);
        self.bursts.remove(seq, &row);
        if row.is_due_to_resume() {
            let lane = HandlerQueue::of(&row.spec);
            remove_due(&mut self.gates.resuming, &lane, row.spec.priority, &row.due_job(seq));
        }
        if row.state == JobState::Dead {
            self.dead.remove(&(row.finished_ms, seq));
        }
        if let Some(key) = row.unique_key() {
            self.unique.remove(&key);
        }
        if let Some(expires) = row.expires() {
            self.expiring.remove(&(expires, seq));
        }
        if let Some(key) = row.serial_key() {
            remove_from(&mut self.serial, &key, &(row.is_behind, seq));
        }
        if let Some(key) = row.timer_key() {
            remove_from_hashed(&mut self.timers, &key, &seq);
        }
        match row.state {
            _ if row.is_parked => {
                self.gates.remove_parked(seq, &row);
                remove_from_sorted(&mut self.behind, &HandlerQueue::of(&row.spec), &seq);
            }
            JobState::Scheduled if row.waits_for_others() => {
                remove_from_sorted(&mut self.behind, &HandlerQueue::of(&row.spec), &seq);
            }
            JobState::Queued => {
                self.suspects.remove(&seq);
                self.keyed.swap_remove(&seq);
                let (of, job) = (HandlerQueue::of(&row.spec), row.due_job(seq));
                remove_due(&mut self.due, &of, row.spec.priority, &job);
                let of = (row.affinity.clone(), of);
                remove_due(&mut self.due_of, &of, row.spec.priority, &job);
            }
            JobState::Scheduled | JobState::Failed => {
                remove_from(&mut self.later, &HandlerQueue::of(&row.spec), &(row.due, seq));
            }
            JobState::Claimed | JobState::Running => {
                if let Some(owner) = &row.owner {
                    remove_from_sorted(&mut self.held, owner, &seq);
                }
            }
            _ => {
                self.finished.remove(&(row.finished_ms, seq));
            }
        }
        Some(row)
    }

    /// Adds a row to the table and to the indexes for its state.
    fn put(&mut self, seq: u64, mut row: Box<TableRow>) {
        row.is_parked &= matches!(row.state, JobState::Scheduled | JobState::Failed);
        self.counts.set(row.state, self.counts.of(row.state) + 1);
        self.bursts.add(seq, &row);
        if row.is_due_to_resume() {
            let flows = self.gates.resuming.entry(HandlerQueue::of(&row.spec)).or_default();
            flows.insert(row.spec.priority, row.due_job(seq));
        }
        self.dead.extend((row.state == JobState::Dead).then_some((row.finished_ms, seq)));
        if let Some(key) = row.unique_key() {
            self.unique.insert(key, seq);
        }
        if let Some(expires) = row.expires() {
            self.expiring.insert((expires, seq));
        }
        if let Some(key) = row.serial_key() {
            self.serial.entry(key).or_default().insert((row.is_behind, seq));
        }
        if let Some(key) = row.timer_key() {
            self.timers.entry(key).or_default().insert(seq);
        }
        match row.state {
            _ if row.is_parked => {
                self.gates.add_parked(seq, &row);
                self.behind.entry(HandlerQueue::of(&row.spec)).or_default_sorted().insert(seq);
            }
            JobState::Scheduled if row.waits_for_others() => {
                self.behind.entry(HandlerQueue::of(&row.spec)).or_default_sorted().insert(seq);
            }
            JobState::Queued => {
                self.suspects.extend(row.is_suspect.then_some(seq));
                self.keyed.extend(row.spec.key.as_ref().map(|_| (seq, row.affinity.clone())));
                let (of, priority) = (HandlerQueue::of(&row.spec), row.spec.priority);
                let due = self.due.entry(of.clone()).or_default();
                due.insert(priority, row.due_job(seq));
                if row.spec.key.is_some() {
                    let own = self.due_of.entry((row.affinity.clone(), of)).or_default();
                    own.insert(priority, row.due_job(seq));
                }
            }
            JobState::Scheduled | JobState::Failed => {
                let later = self.later.entry(HandlerQueue::of(&row.spec)).or_default();
                later.insert((row.due, seq));
            }
            JobState::Claimed | JobState::Running => {
                if let Some(owner) = &row.owner {
                    self.held.entry(owner.clone()).or_default_sorted().insert(seq);
                }
            }
            _ if self.is_awaited(seq) => {}
            _ => {
                self.finished.insert((row.finished_ms, seq));
            }
        }
        self.note_write(&row);
        self.rows.insert(seq, row);
    }

    /// Evicts finished jobs until at most [`REMEMBERED_MAX`] remain. The job whose completion time
    /// is furthest from now, in either direction, goes first. After the clock is set back, the
    /// oldest jobs have completion times in the future.
    fn forget_excess(&mut self, now: StoreTime) {
        while self.finished.len() > REMEMBERED_MAX
            && let (Some(&first), Some(&last)) = (self.finished.first(), self.finished.last())
            && let is_ahead =
                last.0.saturating_sub(now.unix_ms) > now.unix_ms.saturating_sub(first.0)
            && let Some((_, oldest)) = self.finished.take(if is_ahead { &last } else { &first })
            && let Some(forgotten) = self.rows.remove(&oldest)
        {
            self.note_write(&forgotten);
            self.seqs.remove(&forgotten.spec.id);
            self.unwindings.died.remove(&oldest);
            self.dead.remove(&(forgotten.finished_ms, oldest));
            self.bursts.remove(oldest, &forgotten);
            self.edges.forget(oldest, forgotten.state);
            self.hand_over(&forgotten);
        }
    }
}

fn remove_due<K: Ord>(sets: &mut BTreeMap<K, DueSet>, key: &K, priority: i16, job: &DueJob) {
    if let Some(set) = sets.get_mut(key) {
        set.remove(priority, job);
        if set.is_empty() {
            sets.remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::Tenant;
    use crate::job::Due;
    use crate::store::inspect::census::CountJobs;
    use crate::store::jobs::cancel::Cancel;
    use crate::store::jobs::insert::{Insert, NewJob};
    use crate::store::jobs::lookup::Lookup;

    pub(crate) fn job(n: u64) -> NewJob {
        let node = NodeId::new("a").unwrap();
        let spec = JobSpec {
            id: JobId::from_parts(n, [0; 10]),
            handler: HandlerName::new("h").unwrap(),
            arguments: "null".into(),
            key: None,
            tenant: Tenant::default_tenant(),
            priority: 0,
            due: Due::AtOnce,
            max_attempts: 1,
            pinned: false,
            origin: node.clone(),
            enqueued_ms: 0,
            overrides: Default::default(),
            terms: Default::default(),
        };
        NewJob { spec: spec.into(), affinity: node, claim: false, start: false }
    }

    #[test]
    fn oldest_finished_jobs_are_evicted_but_remain_in_the_job_counts() {
        let mut table = JobTable::default();
        let owner = Owner { node: NodeId::new("a").unwrap(), generation: Generation(1) };
        let jobs = REMEMBERED_MAX as u64 + 2;
        for n in 0..jobs {
            table
                .apply(StoreTime::at(0), &Insert { owner: owner.clone(), jobs: vec![job(n)] })
                .unwrap();
            table
                .apply(StoreTime::at(9), &Cancel { jobs: vec![JobId::from_parts(n, [0; 10])] })
                .unwrap();
        }
        let ids = [0, 1, 2, jobs - 1].map(|n| JobId::from_parts(n, [0; 10]));
        let rows = table.apply(StoreTime::at(0), &Lookup { jobs: ids.to_vec() }).unwrap();
        let found: Vec<_> = rows.iter().map(|row| row.id).collect();
        assert_eq!(found, ids[2..]);
        assert_eq!(
            table.apply(StoreTime::at(0), &CountJobs).unwrap().of(JobState::Cancelled),
            jobs
        );
        assert_eq!((table.rows.len(), table.seqs.len()), (REMEMBERED_MAX, REMEMBERED_MAX));

        // The clock is set back.
        let (now, ids) = (StoreTime::at(0), vec![job(jobs).spec.id, job(jobs + 1).spec.id]);
        table.apply(now, &Insert { owner, jobs: vec![job(jobs), job(jobs + 1)] }).unwrap();
        table.apply(now, &Cancel { jobs: ids.clone() }).unwrap();
        assert_eq!(table.apply(now, &Lookup { jobs: ids }).unwrap().len(), 2);
        assert_eq!(table.rows.len(), REMEMBERED_MAX);
    }
}
