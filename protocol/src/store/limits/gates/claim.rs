//! A claim under mesh-wide limits.
//!
//! The claim selects jobs in the usual order, and admits each job whose gates all have room. A gate
//! without room is *closed*. A tenant, queue or handler whose gate is closed is excluded from the
//! next selection.
//!
//! Limit keys cannot be excluded in this way, because no index of due jobs contains them. A job
//! whose limit key is closed is *parked* instead, which hides it from selections. Each limit key
//! with parked jobs has a [`Wake`] per lane (a handler in a queue), which tells later claims when
//! to unpark some of them. A job with several limit keys is parked at one that has refused it, and
//! takes nothing from the others.
//!
//! An unparked job may be refused by another of its keys, and move there. If that key is
//! [narrower](Rules::width), the first key goes on to its next job at once. Otherwise it *rests* for a
//! second, or two busy keys would pass a whole backlog back and forth for each start.

mod held_flows;
mod saving;
mod unparking;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::matching::{Names, Rules};
use super::meter::{Charge, GateUsage, Meter};
use super::order::{JobSortKey, ParkedJob};
use super::resuming::ResumingFlows;
use super::rivals::{Rivals, WaitingJobs};
use super::savings::Saving;
use crate::bounds::RIVAL_CHECK;
use crate::fair::ClaimFilter;
use crate::id::{QueueName, Tenant};
use crate::job::{ClaimedJob, JobSpec, Permit};
use crate::sort::OrderBy;
use crate::store::bounds::{CLAIM_BYTES_MAX, CLAIM_MAX, NUMBER_MAX};
use crate::store::jobs::affinity::Claimed;
use crate::store::jobs::claims::{ClaimDue, ClaimReport};
use crate::store::jobs::queues::HandlerQueue;
use crate::store::limits::bounds::WAKE_FALLBACK_MS;
use crate::store::limits::pauses::UNTIL_RESUMED;
use crate::store::limits::rules::LimitScope;
use crate::store::limits::turns::{KeyRound, LowerTurns};
use crate::time::micros;

/// The maximum number of jobs that one claim passes over because of mesh-wide limits, which takes
/// some tens of milliseconds. The next claim continues.
const PARK_MAX: usize = 4 * CLAIM_MAX;

/// A special time for a `Wake`. It means that the limit key is at its concurrency limit and waits
/// for a free permit. Every claim checks such keys, so no other request has to report that it freed
/// a permit. The number of such keys cannot exceed the number of claimed and running jobs.
pub const ON_PERMIT: u64 = NUMBER_MAX;

/// The time at which a claim has to recheck the parked jobs of a limit key in one lane.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wake {
    /// The handler and queue of the jobs.
    pub lane: HandlerQueue,
    /// The limit key. A wake with an empty key has no parked jobs. It only makes nodes claim again
    /// when the rate limit of a tenant, queue or handler has refilled, or a tenant's pause has ended.
    pub key: Arc<str>,
    /// The time by the store's monotonic clock. [`UNTIL_RESUMED`] and [`ON_PERMIT`] never come.
    pub at_ms: u64,
}

/// The operations of a store that [`claim`] needs. Lanes are those that the claiming node runs, in
/// queues that are not paused.
#[allow(clippy::missing_errors_doc, reason = "every error is the store's")]
pub trait GatedJobs: WaitingJobs + ResumingFlows {
    /// Lists all wakes whose time is [`ON_PERMIT`], and up to `max` due wakes per lane.
    fn wakes(&self, max: usize) -> Result<Vec<Wake>, Self::Error>;

    /// Creates a `Wake`, or changes the time of an existing one.
    fn set_wake(&mut self, wake: &Wake) -> Result<(), Self::Error>;

    /// Deletes a wake.
    fn remove_wake(&mut self, wake: &Wake) -> Result<(), Self::Error>;

    /// Sets the time of a limit key's wakes in all lanes of the store. Returns whether the key has
    /// any wakes.
    fn move_wakes(&mut self, key: &str, at_ms: u64) -> Result<bool, Self::Error>;

    /// Sets or removes the saving of a limit key's wake in a lane, if that wake exists.
    fn save(
        &mut self,
        key: &str,
        lane: &HandlerQueue,
        saving: Option<&Saving>,
    ) -> Result<(), Self::Error>;

    /// Returns the tenant of a job with costs, and the key at which it was last parked, if the job is
    /// parked or queued in `lane`.
    fn waiting_at(
        &self,
        lane: &HandlerQueue,
        seq: u64,
    ) -> Result<Option<(Tenant, Arc<str>)>, Self::Error>;

    /// Parks a queued job at one of its limit keys.
    fn park(&mut self, seq: u64, key: &Arc<str>) -> Result<(), Self::Error>;

    /// Makes a parked job queued, with affinity to the claiming node. Otherwise the job's owner would
    /// have to claim it, and the permit would be idle meanwhile.
    fn unpark(&mut self, seq: u64) -> Result<(), Self::Error>;

    /// Returns the last tenant, by name, with parked jobs of this priority.
    fn last_parked(&self, wake: &Wake, priority: i16) -> Result<Option<Tenant>, Self::Error>;

    /// Returns the first parked job, in the order of [`parked`](WaitingJobs::parked), whose priority is
    /// less than `below`.
    fn parked_below(&self, wake: &Wake, below: i16) -> Result<Option<ParkedJob>, Self::Error>;

    /// See [`KeyRounds::replace_lower`](crate::store::limits::turns::KeyRounds::replace_lower).
    fn replace_lower(&mut self, wake: &Wake, turns: Option<LowerTurns>) -> Option<LowerTurns>;

    /// See [`KeyRounds::replace`](crate::store::limits::turns::KeyRounds::replace).
    fn replace_round(
        &mut self,
        wake: &Wake,
        priority: i16,
        round: Option<KeyRound>,
    ) -> Option<KeyRound>;

    /// Lists the lanes that have queued jobs.
    fn lanes(&self) -> Result<Vec<HandlerQueue>, Self::Error>;

    /// Selects up to `max` queued jobs as a claim without limits would, but skips the `closed`
    /// lanes.
    fn select(
        &mut self,
        except: &ClaimFilter,
        closed: &BTreeSet<HandlerQueue>,
        max: usize,
    ) -> Result<Vec<u64>, Self::Error>;

    /// Reads a queued or parked job. If it is unreadable, marks it as dead and returns `None`.
    fn read(&mut self, seq: u64) -> Result<Option<ClaimedJob>, Self::Error>;

    /// Claims a job that was read, and updates its token.
    fn take(&mut self, seq: u64, job: &mut ClaimedJob) -> Result<(), Self::Error>;

    /// Starts a job that was taken.
    fn start(&mut self, seq: u64) -> Result<(), Self::Error>;
}

/// Claims the jobs that `request` asks for and `rules` admit. The caller must take rate limit
/// tokens for the jobs that are started.
///
/// # Errors
/// Returns any error from the store.
pub fn claim<S: GatedJobs>(
    store: &mut S,
    rules: &Rules,
    request: &ClaimDue,
    now_ms: u64,
) -> Result<(Claimed, ClaimReport), S::Error> {
    let mut claim = GatedClaim {
        store,
        meter: Meter::new(rules, now_ms),
        now_ms,
        max: request.max.min(CLAIM_MAX),
        except: ClaimFilter::clone(&request.except),
        closed: BTreeSet::new(),
        wakes: BTreeMap::new(),
        passed_over: BTreeSet::new(),
        resting: BTreeSet::new(),
        rivals: Rivals::default(),
        taken: Vec::new(),
        bytes: 0,
    };
    let mut backlogs = claim.unpark()?;
    if rules.has_scope(LimitScope::Queue) || rules.has_scope(LimitScope::Handler) {
        claim.close_lanes()?;
    }
    if rules.has_rates() {
        claim.fill_with_flows(&request.except)?;
    }
    claim.fill(i32::MIN, claim.max)?;
    while claim.unpark_more(&mut backlogs)? {
        claim.fill(i32::MIN, claim.max)?;
    }
    claim.finish(request)
}

/// A claim in progress.
struct GatedClaim<'a, S> {
    store: &'a mut S,
    meter: Meter<'a>,
    now_ms: u64,
    max: usize,
    except: ClaimFilter,
    closed: BTreeSet<HandlerQueue>,
    /// The recheck times (wakes) to store, by lane and limit key.
    wakes: BTreeMap<(HandlerQueue, Arc<str>), u64>,
    /// The gates of the limit keys whose room a job has left unused, because it waits for a narrower key.
    passed_over: BTreeSet<usize>,
    /// Like `passed_over`, for the jobs that wait for a key that is not narrower.
    resting: BTreeSet<usize>,
    rivals: Rivals,
    taken: Vec<TakenJob>,
    /// The size of the taken jobs' arguments.
    bytes: usize,
}

struct TakenJob {
    seq: u64,
    job: ClaimedJob,
    gates: Vec<Charge>,
    /// `false` for a held flow.
    needs_token: bool,
}

impl<S: GatedJobs> GatedClaim<'_, S> {
    /// Adds a job to the claim, which ends if its arguments have become too large.
    fn take(&mut self, mut it: TakenJob) -> Result<(), S::Error> {
        self.store.take(it.seq, &mut it.job)?;
        for &Charge { gate, cost } in &it.gates {
            self.meter.readings[gate].add(if it.needs_token { cost } else { 0 });
            self.end_savings(gate, |saving| saving.job.2 == it.seq)?;
        }
        self.bytes += it.job.spec.arguments.len();
        self.taken.push(it);
        if self.bytes >= CLAIM_BYTES_MAX {
            self.max = self.taken.len();
        }
        if let Some(reserve) = &mut self.except.reserve {
            reserve.need = reserve.need.saturating_sub(1);
        }
        Ok(())
    }

    /// Excludes the lanes of queues and handlers that are at their limit.
    fn close_lanes(&mut self) -> Result<(), S::Error> {
        for lane in self.store.lanes()? {
            let queue = lane.queue.as_ref().map_or(QueueName::DEFAULT, QueueName::as_str);
            let names = Names([None, None, Some(queue), Some(lane.handler.as_str())], None);
            let mut gates = self.meter.read(self.store, names)?.into_iter().map(|it| it.gate);
            if let Some(gate) = gates.rfind(|at| self.meter.readings[*at].room() == 0) {
                self.note_wake(lane.clone(), gate);
                self.closed.insert(lane);
            }
        }
        Ok(())
    }

    /// Selects and admits jobs of at least the priority `lowest`, until the claim has `most` or no
    /// job is left.
    fn fill(&mut self, lowest: i32, most: usize) -> Result<(), S::Error> {
        let (mut refused, mut last_lane) = (0, None);
        self.except.progress.lowest = Some(lowest);
        while self.taken.len() < most.min(self.max) {
            if let Some(lane) = last_lane.take_if(|_| refused >= PARK_MAX) {
                self.wakes.insert((lane, "".into()), self.now_ms);
                break;
            }
            // Looking further ahead after many refusals keeps the number of selections small.
            let wanted = (most - self.taken.len()).max(refused / 4);
            let seqs = self.store.select(&self.except, &self.closed, wanted)?;
            let refused_before = refused;
            for (nth, seq) in seqs.into_iter().enumerate() {
                let Some(job) = self.store.read(seq)? else { continue };
                let gates = self.meter.read(self.store, Names::of(&job.spec))?;
                let due_ms = self.now_ms.saturating_sub(micros(job.due_for) / 1_000);
                let sort_key = (Reverse(job.spec.priority), due_ms, seq);
                if let Some(gate) = self.refusing_gate(sort_key, &gates)? {
                    self.refuse(sort_key, &job.spec, &gates, gate)?;
                    (refused, last_lane) = (refused + 1, Some(HandlerQueue::of(&job.spec)));
                } else if self.taken.len() < most {
                    let (progress, spec) = (&mut self.except.progress, &job.spec);
                    progress.has_first |= nth == 0;
                    progress.last =
                        Some((spec.priority, HandlerQueue::of(spec), spec.tenant.clone()));
                    self.take(TakenJob { seq, job, gates, needs_token: true })?;
                    if self.bytes >= CLAIM_BYTES_MAX {
                        break;
                    }
                }
            }
            // Select again after any refusal, even if the selection returned fewer jobs than
            // wanted. It may have skipped jobs reserved for other nodes, which can replace the
            // refused ones.
            if refused == refused_before {
                break;
            }
        }
        Ok(())
    }

    /// Returns one of `gates` that has no room for `job`. The gate of a limit key is the last choice,
    /// because that gate parks the job, and parking writes the job's row. Among limit keys, it is the
    /// one that is likely to open last.
    fn last_closed(&self, gates: &[Charge], job: JobSortKey) -> Option<usize> {
        let closed = gates.iter().filter_map(|&Charge { gate, cost }| {
            let it = &self.meter.readings[gate];
            let saved = it.saved_before(job, None);
            let wait = || {
                let lacks_permit = it.free_permits() <= saved.permits;
                (it.pause_end_ms, lacks_permit, it.tokens_at(saved.tokens, cost, self.now_ms))
            };
            (!it.fits_beyond(saved, cost)).then(|| (it.gate.0, wait(), gate))
        });
        closed.max_by_key(|(scope, wait, _)| (*scope, *wait)).map(|(.., gate)| gate)
    }

    /// Returns one of the job's gates that has no room. If all have room, looks for a gate whose
    /// free permits must be left for earlier jobs of other nodes (rivals).
    fn refusing_gate(
        &mut self,
        sort_key: JobSortKey,
        gates: &[Charge],
    ) -> Result<Option<usize>, S::Error> {
        if let Some(gate) = self.last_closed(gates, sort_key) {
            return Ok(Some(gate));
        }
        for &Charge { gate: at, .. } in gates.iter().rev().filter(|_| self.taken.len() < self.max) {
            if self.rivals.fill(
                self.store,
                &self.except,
                (at, &self.meter.readings[at]),
                sort_key,
            )? {
                return Ok(Some(at));
            }
        }
        Ok(None)
    }

    /// Keeps a job whose `gate` is closed out of the following selections.
    fn refuse(
        &mut self,
        sort_key: JobSortKey,
        job: &JobSpec,
        gates: &[Charge],
        gate: usize,
    ) -> Result<(), S::Error> {
        let (seq, lane) = (sort_key.2, HandlerQueue::of(job));
        for &other in gates.iter().filter(|other| other.gate != gate) {
            let (rules, readings) = (self.meter.rules, &self.meter.readings);
            if let ((LimitScope::Key, key), (LimitScope::Key, next)) =
                (&readings[other.gate].gate, readings[gate].gate.clone())
            {
                let is_narrower = rules.width(&next) < rules.width(key);
                (if is_narrower { &mut self.passed_over } else { &mut self.resting })
                    .insert(other.gate);
                self.leave_key(other, &lane, sort_key, &next)?;
            } else {
                self.end_savings(other.gate, |saving| saving.job.2 == seq)?;
            }
        }
        self.note_wake(lane.clone(), gate);
        let (scope, name) = &self.meter.readings[gate].gate;
        match scope {
            LimitScope::Key => self.store.park(seq, name)?,
            LimitScope::Tenant => _ = self.except.tenants.insert(job.tenant.clone()),
            LimitScope::Queue | LimitScope::Handler => _ = self.closed.insert(lane),
        }
        Ok(())
    }

    /// Records when a closed gate will admit the lane's jobs again.
    fn note_wake(&mut self, lane: HandlerQueue, gate: usize) {
        let reading = &self.meter.readings[gate];
        let at_ms = match reading.room() {
            0 => opens_at(reading, 0, self.now_ms),
            // The free permits are left for other nodes' jobs. Check again later, in case those
            // nodes do not take them.
            _ if self.rivals.contested.contains(&gate) => self.now_ms + micros(RIVAL_CHECK) / 1_000,
            // The job lacks tokens, or the room is saved. The next claim finds out whose turn it is.
            _ => self.now_ms,
        };
        let key = match &reading.gate {
            (LimitScope::Key, key) => key.clone(),
            _ if at_ms >= UNTIL_RESUMED => return,
            _ => "".into(),
        };
        self.wake_by(lane, key, at_ms);
    }

    /// Makes a claim recheck `key` no later than `at_ms`.
    fn wake_by(&mut self, lane: HandlerQueue, key: Arc<str>, at_ms: u64) {
        let known = self.wakes.entry((lane, key)).or_insert(at_ms);
        *known = at_ms.min(*known);
    }

    /// Stores the times at which parked jobs are rechecked. Then sets each claimed job's permit,
    /// and starts the jobs that come first.
    fn finish(self, request: &ClaimDue) -> Result<(Claimed, ClaimReport), S::Error> {
        let Self { store, meter, now_ms, wakes, passed_over, rivals, mut taken, .. } = self;
        for ((lane, key), at_ms) in wakes {
            store.set_wake(&Wake { lane, key, at_ms })?;
        }
        for reading in passed_over.into_iter().map(|at| &meter.readings[at]) {
            if reading.room() > 0 {
                store.move_wakes(&reading.gate.1, now_ms)?;
            }
        }
        // Each gate, with the cost of its last job.
        let mut used = BTreeMap::<usize, u64>::new();
        for TakenJob { gates, needs_token, .. } in &taken {
            let is_used =
                |it: &&Charge| *needs_token || meter.readings[it.gate].free_permits() == 0;
            used.extend(gates.iter().filter(is_used).map(|it| (it.gate, it.cost)));
        }
        let mut scarce = rivals.contested;
        for (at, cost) in used {
            let reading = &meter.readings[at];
            let is_closed = !reading.fits(cost) || reading.are_permits_saved();
            let is_awaited = match &reading.gate {
                (LimitScope::Key, key) if reading.room() == 0 => {
                    store.move_wakes(key, opens_at(reading, 0, now_ms))?
                }
                (LimitScope::Key, key) => store.move_wakes(key, now_ms)?,
                _ => true,
            };
            scarce.extend((is_closed && is_awaited).then_some(at));
        }
        for TakenJob { job, gates, .. } in taken.iter_mut().filter(|it| !it.gates.is_empty()) {
            let is_scarce = gates.iter().any(|it| scarce.contains(&it.gate));
            job.permit = if is_scarce { Permit::Scarce } else { Permit::Spare };
        }
        if !scarce.is_empty() {
            taken.order_by_key(|it| {
                (Reverse(it.job.spec.priority), it.job.permit != Permit::Scarce)
            });
        }
        for TakenJob { seq, job, .. } in taken.iter_mut().take(request.start) {
            if request.except.may_start(job) {
                store.start(*seq)?;
                job.started_in = Some(request.owner.generation);
            }
        }
        let held = taken.iter().filter(|it| !it.needs_token).map(|it| it.job.spec.id).collect();
        let jobs = taken.into_iter().map(|it| it.job).collect();
        let scarce = scarce.into_iter().map(|at| meter.readings[at].gate.clone()).collect();
        let report = ClaimReport { scarce, held, ..ClaimReport::default() };
        Ok((Claimed { jobs, left: Vec::new(), rivals: rivals.lanes }, report))
    }
}

/// Returns when to recheck a gate that is closed, or whose room goes to jobs that need `unparked` tokens.
fn opens_at(reading: &GateUsage, unparked: u64, now_ms: u64) -> u64 {
    if let Some(end_ms) = reading.pause_end_ms {
        return end_ms;
    }
    let reserved = reading.unstarted + unparked;
    // Tokens are reserved for unstarted and unparked jobs. Those jobs may never start, so recheck
    // after a bounded time.
    let fallback = if reserved > 0 { now_ms + WAKE_FALLBACK_MS } else { ON_PERMIT - 1 };
    match reading.tokens {
        _ if reading.free_permits() == 0 => ON_PERMIT,
        Some(tokens) if tokens.available() <= reserved => {
            tokens.refilled_at_ms(reserved).clamp(now_ms + 1, fallback)
        }
        _ => fallback,
    }
}
