//! A claim under mesh-wide limits.
//!
//! The claim selects jobs in the usual order, and admits each job whose gates all have room. A gate
//! without room is *closed*. A tenant, queue or handler whose gate is closed is excluded from the
//! next selection.
//!
//! Limit keys cannot be excluded in this way, because no index of due jobs contains them. A job
//! whose limit key is closed is *parked* instead, which hides it from selections. Each limit key
//! with parked jobs has a [`Wake`] per lane (a handler in a queue), which tells later claims when
//! to unpark some of them.

mod held_flows;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::matching::{Names, Rules};
use super::meter::{GateUsage, Meter};
use super::resuming::ResumingFlows;
use super::rivals::{Rivals, WaitingJobs};
use crate::bounds::RIVAL_CHECK;
use crate::fair::ClaimFilter;
use crate::id::{QueueName, Tenant};
use crate::job::{ClaimedJob, JobSpec, Permit};
use crate::sort::OrderBy;
use crate::store::bounds::{CLAIM_BYTES_MAX, CLAIM_MAX, NUMBER_MAX};
use crate::store::jobs::affinity::Claimed;
use crate::store::jobs::claims::{ClaimDue, ClaimReport};
use crate::store::jobs::queues::HandlerQueue;
use crate::store::limits::bounds::{UNPARK_MAX, WAKE_FALLBACK_MS};
use crate::store::limits::pauses::UNTIL_RESUMED;
use crate::store::limits::rules::LimitScope;
use crate::store::limits::turns::KeyRound;
use crate::time::micros;

/// The maximum number of jobs that one claim passes over because of mesh-wide limits, which takes
/// some tens of milliseconds. The next claim continues.
const PARK_MAX: usize = 4 * CLAIM_MAX;

/// The maximum number of a limit key's parked jobs that one claim skips because their tenants are
/// at a limit.
const PASS_OVER_MAX: usize = 256;

/// In each lane, a claim rechecks as many limit keys as it requests jobs, plus this many.
const WAKES_EXTRA: usize = 16;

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

    /// Parks a queued job.
    fn park(&mut self, seq: u64) -> Result<(), Self::Error>;

    /// Makes a parked job queued, with affinity to the claiming node. Otherwise the job's owner would
    /// have to claim it, and the permit would be idle meanwhile.
    fn unpark(&mut self, seq: u64) -> Result<(), Self::Error>;

    /// Returns the last tenant, by name, with parked jobs of this priority.
    fn last_parked(&self, wake: &Wake, priority: i16) -> Result<Option<Tenant>, Self::Error>;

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
    rivals: Rivals,
    taken: Vec<TakenJob>,
    /// The size of the taken jobs' arguments.
    bytes: usize,
}

struct TakenJob {
    seq: u64,
    job: ClaimedJob,
    /// The indexes of the job's gates in `Meter::readings`.
    gates: Vec<usize>,
    /// `false` for a held flow.
    needs_token: bool,
}

/// A limit key that still has parked jobs after a claim has unparked some of its jobs.
struct ParkedBacklog {
    wake: Wake,
    /// The index of the limit key's gate in `Meter::readings`.
    gate: usize,
    unparked: usize,
}

impl<S: GatedJobs> GatedClaim<'_, S> {
    /// Queues as many parked jobs as their limit keys have room for.
    fn unpark(&mut self) -> Result<Vec<ParkedBacklog>, S::Error> {
        let (mut budget, mut backlogs) = (UNPARK_MAX, Vec::new());
        for wake in self.store.wakes(self.max + WAKES_EXTRA)? {
            let key = Some(&*wake.key).filter(|key| !key.is_empty());
            let gate = self.meter.read(self.store, Names([key, None, None, None]))?;
            let room = gate.first().map_or(u64::MAX, |at| self.meter.readings[*at].room());
            let mut unparked = 0;
            if room > 0 {
                let max = usize::try_from(room).unwrap_or(usize::MAX).min(budget);
                let has_more;
                (unparked, has_more) = self.unpark_turn(&wake, max)?;
                budget -= unparked;
                if !has_more {
                    self.store.remove_wake(&wake)?;
                    continue;
                }
                let backlog = |&gate| ParkedBacklog { wake: wake.clone(), gate, unparked };
                backlogs.extend(gate.first().filter(|_| unparked > 0).map(backlog));
            }
            let at_ms = match gate.first().map(|at| &self.meter.readings[*at]) {
                Some(reading) if room == unparked as u64 => {
                    opens_at(reading, unparked as u64, self.now_ms)
                }
                _ => self.now_ms,
            };
            if at_ms != wake.at_ms {
                self.store.set_wake(&Wake { at_ms, ..wake })?;
            }
        }
        Ok(backlogs)
    }

    /// Unparks at most `max` jobs of the wake's limit key and lane, beginning with the tenant whose
    /// [turn](crate::store::limits::turns) it is. Returns their number, and whether any remain parked.
    fn unpark_turn(&mut self, wake: &Wake, max: usize) -> Result<(usize, bool), S::Error> {
        let Wake { lane, key, .. } = wake;
        let mut firsts = self.store.parked(lane, key, None, max + 1)?;
        let (unparked, has_more) = (firsts.len().min(max), firsts.len() > max);
        let Some(((Reverse(priority), ..), first)) = firsts.first().cloned().filter(|_| max > 0)
        else {
            return Ok((0, has_more));
        };
        let (mut jobs, mut turn) = (Vec::new(), None);
        if let Some(round) = self.store.replace_round(wake, priority, None) {
            let after = round.served.as_ref().map(|served| (priority, served));
            jobs = self.store.parked(lane, key, after, max)?;
            let next = jobs.first().filter(|(_, next)| *next <= round.last);
            turn = next.map(|(_, next)| (next.clone(), round));
        }
        match &turn {
            // After the last tenant come those before this one, and then the lower priorities.
            Some((next, KeyRound { served: Some(_), .. })) => {
                firsts.retain(|((level, ..), tenant)| level.0 < priority || tenant < next);
            }
            Some(_) => jobs.clear(),
            None => {
                jobs.clear();
                let last = self.store.last_parked(wake, priority)?;
                turn = last.map(|last| (first, KeyRound { served: None, turns: 0, last }));
            }
        }
        let round =
            turn.and_then(|(next, round)| round.after_turn(&next, self.except.weight(&next)));
        self.store.replace_round(wake, priority, round);
        for ((.., seq), _) in jobs.into_iter().chain(firsts).take(max) {
            self.store.unpark(seq)?;
        }
        Ok((unparked, has_more))
    }

    /// Unparks more jobs for limit keys that still have room, because the jobs unparked so far
    /// belong to tenants at a limit. Returns whether it unparked any.
    fn unpark_more(&mut self, backlogs: &mut Vec<ParkedBacklog>) -> Result<bool, S::Error> {
        let has_skipped_tenants = !self.except.tenants.is_empty() || !self.except.kinds.is_empty();
        let (mut budget, mut has_unparked) = (PASS_OVER_MAX, false);
        for ParkedBacklog { wake, gate, unparked } in std::mem::take(backlogs) {
            let is_unused = self.meter.readings[gate].room() > 0
                && !self.rivals.contested.contains(&gate)
                && !self.closed.contains(&wake.lane);
            let max = unparked.min(PASS_OVER_MAX.saturating_sub(unparked)).min(budget);
            if !(has_skipped_tenants && is_unused) || self.taken.len() == self.max || max == 0 {
                continue;
            }
            let (more, has_more) = self.unpark_turn(&wake, max)?;
            (budget, has_unparked) = (budget - more, true);
            match has_more {
                true => backlogs.push(ParkedBacklog { wake, gate, unparked: unparked + max }),
                false => self.store.remove_wake(&wake)?,
            }
        }
        Ok(has_unparked)
    }

    /// Adds a job to the claim, which ends if its arguments have become too large.
    fn take(&mut self, mut it: TakenJob) -> Result<(), S::Error> {
        self.store.take(it.seq, &mut it.job)?;
        it.gates.iter().for_each(|at| self.meter.readings[*at].add(it.needs_token));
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
            let names = Names([None, None, Some(queue), Some(lane.handler.as_str())]);
            let gates = self.meter.read(self.store, names)?;
            if let Some(gate) = self.last_closed(&gates) {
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
                if let Some(gate) = self.refusing_gate(seq, &job, &gates)? {
                    self.refuse(seq, &job.spec, gate)?;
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

    /// Returns one of `gates` that has no room. The gate of a limit key is the last choice, because
    /// that gate parks the job, and parking writes the job's row.
    fn last_closed(&self, gates: &[usize]) -> Option<usize> {
        gates.iter().copied().rfind(|at| self.meter.readings[*at].room() == 0)
    }

    /// Returns one of the job's gates that has no room. If all have room, looks for a gate whose
    /// free permits must be left for earlier jobs of other nodes (rivals).
    fn refusing_gate(
        &mut self,
        seq: u64,
        job: &ClaimedJob,
        gates: &[usize],
    ) -> Result<Option<usize>, S::Error> {
        if let Some(gate) = self.last_closed(gates) {
            return Ok(Some(gate));
        }
        let due_ms = self.now_ms.saturating_sub(micros(job.due_for) / 1_000);
        let sort_key = (Reverse(job.spec.priority), due_ms, seq);
        for &at in gates.iter().rev().filter(|_| self.taken.len() < self.max) {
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
    fn refuse(&mut self, seq: u64, job: &JobSpec, gate: usize) -> Result<(), S::Error> {
        let lane = HandlerQueue::of(job);
        self.note_wake(lane.clone(), gate);
        match self.meter.readings[gate].gate.0 {
            LimitScope::Key => self.store.park(seq)?,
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
            _ => self.now_ms + micros(RIVAL_CHECK) / 1_000,
        };
        let key = match &reading.gate {
            (LimitScope::Key, key) => key.clone(),
            _ if at_ms >= UNTIL_RESUMED => return,
            _ => "".into(),
        };
        let known = self.wakes.entry((lane, key)).or_insert(at_ms);
        *known = at_ms.min(*known);
    }

    /// Stores the times at which parked jobs are rechecked. Then sets each claimed job's permit,
    /// and starts the jobs that come first.
    fn finish(self, request: &ClaimDue) -> Result<(Claimed, ClaimReport), S::Error> {
        let Self { store, meter, now_ms, wakes, rivals, mut taken, .. } = self;
        for ((lane, key), at_ms) in wakes {
            store.set_wake(&Wake { lane, key, at_ms })?;
        }
        let mut used = BTreeSet::<usize>::new();
        for TakenJob { gates, needs_token, .. } in &taken {
            used.extend(
                gates.iter().filter(|at| *needs_token || meter.readings[**at].free_permits() == 0),
            );
        }
        let mut scarce = rivals.contested;
        for at in used {
            let reading = &meter.readings[at];
            let is_closed = reading.room() == 0;
            let is_awaited = match &reading.gate {
                (LimitScope::Key, key) if is_closed => {
                    store.move_wakes(key, opens_at(reading, 0, now_ms))?
                }
                (LimitScope::Key, key) => store.move_wakes(key, now_ms)?,
                _ => true,
            };
            scarce.extend((is_closed && is_awaited).then_some(at));
        }
        for TakenJob { job, gates, .. } in taken.iter_mut().filter(|it| !it.gates.is_empty()) {
            let is_scarce = gates.iter().any(|at| scarce.contains(at));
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

/// Returns when to recheck a gate that is closed, or whose room goes to the `unparked` jobs.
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
