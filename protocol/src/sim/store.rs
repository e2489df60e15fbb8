//! The simulated store: the reference model with added latency and injected faults.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use crate::dispatch::audit::Audit;
use crate::dispatch::{deque, executor, lease, outcomes};
use crate::durable::host;
use crate::id::{JobId, StoreId};
use crate::job::{Claim, ClaimedJob, JobSpec};
use crate::sim::host::HostIx;
use crate::sim::jobs::{FlowReply, Message, SimStoreCall, ToActors, ToDeque, ToHandler, ToStealer};
use crate::store::flows::mailbox::ChildKind;
use crate::store::{
    Apply, ClaimAndReport, ClaimStatus, CrashRule, Inserted, JobTable, LeaseRow, Leases, ReadSteps,
    Release, Request, StepRecord, StoreError, StoreResult, StoreTime,
};
use crate::time::Instant;

/// The amount by which a failover raises the fencing tokens. No job changes owner this often in a
/// run.
const TOKEN_JUMP: u64 = 1_000_000;

/// The latency and faults of the simulated store.
#[derive(Clone, Debug)]
pub struct StoreFaults {
    /// The one-way delay of a request or a response.
    pub delay: RangeInclusive<Duration>,
    /// The share of requests and answers that take [`Self::slow_delay`] instead.
    pub slow: f64,
    /// The delay of a slow request or response, which can exceed its caller's timeout.
    pub slow_delay: RangeInclusive<Duration>,
    /// The fraction of requests that fail without being applied.
    pub failing: f64,
    /// The fraction of responses that are lost. Applies only to requests whose senders can handle
    /// that.
    pub losing: f64,
    /// The fraction of requests that are applied although their caller gets [`StoreError::Failed`],
    /// which leaves the commit in doubt. Node registrations are exempt, because a store must
    /// recognize a repeated registration.
    pub doubting: f64,
}

impl StoreFaults {
    /// Returns a fault-free store.
    pub fn none() -> Self {
        let us = Duration::from_micros;
        Self {
            delay: us(50)..=us(1_500),
            slow: 0.0,
            slow_delay: us(500_000)..=us(4_000_000),
            failing: 0.0,
            losing: 0.0,
            doubting: 0.0,
        }
    }

    /// Returns a store with slow requests, failures, lost responses and commits in doubt. Their
    /// rates are proportional to `share`.
    pub fn flaky(share: f64) -> Self {
        let (slow, failing, doubting) = (share / 4.0, share / 2.0, share / 2.0);
        Self { slow, failing, losing: share, doubting, ..Self::none() }
    }
}

/// A deliberate bug in the store, injected to show that an invariant detects it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sabotage {
    /// Fencing tokens are not checked, so stale claims are accepted.
    StaleTokens,
    /// Inserts are acknowledged but not applied.
    LostInserts,
    /// Lease renewals are acknowledged but not applied.
    LostRenewals,
    /// When a node audits its claims, the store's list omits the running jobs.
    UnlistedRuns,
    /// Claims do not obey the mesh-wide limits.
    IgnoredLimits,
    /// A claim request takes permits that it should leave free. Those permits are meant for jobs
    /// that only other nodes can run.
    IgnoredRivals,
    /// Claims find no jobs.
    EmptyClaims,
}

/// One change of one job's row.
#[derive(Clone, Debug)]
pub struct RowChange {
    /// The job.
    pub job: JobId,
    /// The row before the change, or `None` if it was inserted.
    pub before: Option<ClaimStatus>,
    /// The row after the change, or `None` if it was deleted.
    pub after: Option<ClaimStatus>,
}

/// An applied request and its effects.
#[derive(Debug)]
pub struct Applied {
    /// The request.
    pub call: SimStoreCall,
    /// The leases that existed before the request.
    pub leases: Vec<LeaseRow>,
    /// The rows that the request changed.
    pub changes: Vec<RowChange>,
}

impl Applied {
    /// Returns `true` if the request commits an actor's turn that fires or deletes the timer `job`.
    pub(super) fn ends_timer(&self, job: &JobId) -> bool {
        let mut turns = self.call.turns().iter();
        turns.any(|it| {
            it.deleted_timers.contains(job) || it.fires.iter().any(|(timer, _)| timer == job)
        })
    }

    /// Returns the jobs that the request created, in the order of their inserts.
    pub(super) fn inserted(&self) -> Vec<&JobSpec> {
        let created = self.changes.iter().filter(|change| change.before.is_none());
        let mut created: BTreeSet<JobId> = created.map(|change| change.job).collect();
        self.call.new_specs().map(|spec| &**spec).filter(|spec| created.remove(&spec.id)).collect()
    }
}

/// The simulated store.
#[derive(Debug)]
pub(super) struct SimStore {
    pub(super) table: JobTable,
    pub(super) faults: StoreFaults,
    /// The hosts that cannot reach the store.
    pub(super) unreachable: BTreeSet<HostIx>,
    pub(super) sabotage: Option<Sabotage>,
    /// How far the store's wall clock is ahead of the simulation's, in milliseconds.
    pub(super) ahead_ms: i64,
    /// The state of a lagging standby database, which the next failover restores. `None` if the
    /// standby is up to date.
    pub(super) standby: Option<JobTable>,
    /// The lowest fencing token that a new claim can get. Each failover raises it.
    pub(super) token_floor: u64,
    /// The jobs whose inserts a failover has lost.
    pub(super) rolled_back: BTreeSet<JobId>,
    /// The messages and timers of actors.
    pub(super) hosted: BTreeMap<JobId, Arc<JobSpec>>,
    /// The time from which handlers must obey the current mesh-wide limits.
    pub(super) limits_apply_at: Instant,
    /// The parent of each child and compensation.
    pub(super) parents: BTreeMap<JobId, (JobId, ChildKind)>,
    /// The steps that each flow discarded when it continued in a new run, except for waits whose
    /// answers the handler never received.
    pub(super) past_steps: BTreeMap<JobId, Vec<StepRecord>>,
    /// Every job that a request has tried to insert, with its insertion order and its last known
    /// row.
    rows: BTreeMap<JobId, (usize, Option<ClaimStatus>)>,
}

/// One request's access to the table, with its injected faults.
struct TableAccess<'a> {
    table: Result<&'a mut JobTable, StoreError>,
    now: StoreTime,
    /// The error that the caller gets although the request is applied.
    doubt: Option<StoreError>,
    lists_runs: bool,
}

impl TableAccess<'_> {
    fn ask<R: Request>(&mut self, request: &R) -> StoreResult<R::Response>
    where
        JobTable: Apply<R>,
    {
        let table = self.table.as_mut().map_err(|error| error.clone())?;
        let answer = table.apply(self.now, request);
        self.doubt.clone().map_or(answer, Err)
    }
}

impl SimStore {
    pub(super) fn new(faults: StoreFaults) -> Self {
        let mut table = JobTable::new(StoreId::default(), CrashRule::default());
        table.take_written();
        Self {
            table,
            faults,
            unreachable: BTreeSet::new(),
            sabotage: None,
            ahead_ms: 0,
            standby: None,
            token_floor: 0,
            rolled_back: BTreeSet::new(),
            hosted: BTreeMap::new(),
            limits_apply_at: Instant::ZERO,
            parents: BTreeMap::new(),
            past_steps: BTreeMap::new(),
            rows: BTreeMap::new(),
        }
    }

    /// Replaces the table with the standby's copy, and makes new fencing tokens higher than all
    /// that were issued.
    pub(super) fn fail_over(&mut self, is_loss_detected: bool) {
        if let Some(standby) = self.standby.take() {
            self.table = standby;
        }
        self.token_floor += TOKEN_JUMP;
        self.table.fail_over(self.token_floor, is_loss_detected);
        for (job, (_, known)) in &mut self.rows {
            let before = std::mem::replace(known, self.table.status_of(job));
            if before.is_some() && known.is_none() {
                self.rolled_back.insert(*job);
            }
        }
    }

    /// Iterates over the jobs of which `job` is an attached descendant, nearest first.
    pub(super) fn ancestors(&self, job: &JobId) -> impl Iterator<Item = JobId> {
        let parent =
            |job: &JobId| Some(self.parents.get(job).filter(|it| it.1 == ChildKind::Attached)?.0);
        std::iter::successors(parent(job), parent)
    }

    /// Returns the status of a job's row.
    pub(super) fn status(&self, job: &JobId) -> Option<ClaimStatus> {
        self.table.status_of(job)
    }

    /// Applies `call` at the time `now`, with random faults. Returns the response, if its sender
    /// awaits one, and the request's effects.
    pub(super) fn serve(
        &mut self,
        rng: &mut fastrand::Rng,
        from: HostIx,
        now: StoreTime,
        call: SimStoreCall,
    ) -> (Option<Message>, Applied) {
        let away = self.unreachable.contains(&from);
        let refused = rng.f64() < self.faults.failing || away;
        let lost = rng.f64() < self.faults.losing && call.tolerates_lost_response();
        let failed =
            || StoreError::Failed("the store is unavailable (simulated failure)".to_owned());
        let is_in_doubt =
            rng.f64() < self.faults.doubting && !matches!(call, SimStoreCall::Register(_));
        let doubt = if lost { Some(StoreError::Stopped) } else { is_in_doubt.then(failed) };
        self.apply(now, call, refused.then(failed), doubt)
    }

    pub(super) fn apply(
        &mut self,
        now: StoreTime,
        call: SimStoreCall,
        refusal: Option<StoreError>,
        doubt: Option<StoreError>,
    ) -> (Option<Message>, Applied) {
        if let SimStoreCall::Step(_, _, step) = &call {
            for job in &step.jobs {
                self.parents.entry(job.spec.id).or_insert((step.claim.job, step.child_kind));
            }
        }
        let flow = if let SimStoreCall::Continue(.., it) = &call { Some(it) } else { None };
        let steps =
            flow.and_then(|flow| self.table.apply(now, &ReadSteps::all(flow.claim.job)).ok());
        for new in call.new_specs() {
            if new.is_message() || new.is_timer() {
                self.hosted.insert(new.id, new.clone());
            }
            let position = self.rows.len();
            self.rows.entry(new.id).or_insert((position, None));
        }
        let leases = self.table.apply(now, &Leases).unwrap_or_default();
        let sabotaged = self.sabotage.and_then(|sabotage| self.sabotaged(sabotage, &call));
        let is_unlimited = self.sabotage == Some(Sabotage::IgnoredLimits);
        let mut rules = is_unlimited.then(Arc::default);
        rules.iter_mut().for_each(|none| self.table.swap_limit_rules(none));
        let table = match refusal {
            Some(error) => Err(error),
            None => Ok(&mut self.table),
        };
        let lists_runs = self.sabotage != Some(Sabotage::UnlistedRuns);
        let mut visit = TableAccess { table, now, doubt, lists_runs };
        let answer = match sabotaged {
            Some(Sabotaged::Altered(asked)) => answer(&mut visit, &asked),
            Some(Sabotaged::Answered(message)) => Some(*message),
            None => answer(&mut visit, &call),
        };
        rules.iter_mut().for_each(|rules| self.table.swap_limit_rules(rules));
        let changes = self.take_changes();
        if let Some((request, mut steps)) = flow.zip(steps).filter(|_| !changes.is_empty()) {
            let flow = request.claim.job;
            steps.retain(|step| !request.unseen.contains(&step.name));
            self.past_steps.entry(flow).or_default().extend(steps);
            self.parents
                .values_mut()
                .filter(|it| it.0 == flow)
                .for_each(|it| it.1 = ChildKind::Detached);
        }
        (answer, Applied { call, leases, changes })
    }

    /// Returns the rows that have changed since the last call.
    pub(super) fn take_changes(&mut self) -> Vec<RowChange> {
        let mut changes = Vec::new();
        for job in self.table.take_written() {
            // The job may be unknown here, because the store inserts a flow's successor by itself.
            let next = self.rows.len();
            let (position, known) = self.rows.entry(job).or_insert((next, None));
            let after = self.table.status_of(&job);
            if *known != after {
                let before = std::mem::replace(known, after.clone());
                changes.push((*position, RowChange { job, before, after }));
            }
        }
        changes.sort_unstable_by_key(|(position, _)| *position);
        changes.into_iter().map(|(_, change)| change).collect()
    }
}

/// The way in which a sabotaged store mishandles a request.
#[allow(clippy::large_enum_variant, reason = "a value is matched at once, and never stored")]
enum Sabotaged {
    /// Applies this request instead.
    Altered(SimStoreCall),
    /// Returns this response without applying the request.
    Answered(Box<Message>),
}

impl SimStore {
    fn sabotaged(&self, sabotage: Sabotage, call: &SimStoreCall) -> Option<Sabotaged> {
        let present = |claims: &mut [Claim]| {
            for claim in claims {
                if let Some(status) = self.table.status_of(&claim.job) {
                    claim.token = status.token;
                }
            }
        };
        let mut asked = call.clone();
        match (sabotage, &mut asked) {
            (Sabotage::StaleTokens, SimStoreCall::Finish(_, finish)) => {
                for ended in &mut finish.ended {
                    present(std::slice::from_mut(&mut ended.claim));
                }
            }
            (Sabotage::StaleTokens, SimStoreCall::Start(_, start)) => present(&mut start.claims),
            (Sabotage::StaleTokens, SimStoreCall::Transfer(_, transfer)) => {
                present(&mut transfer.claims);
            }
            (Sabotage::StaleTokens, SimStoreCall::Retake(_, retake)) => present(&mut retake.claims),
            (Sabotage::IgnoredRivals, SimStoreCall::Claim(claim)) => {
                Arc::make_mut(&mut claim.except).yields_except = None;
            }
            (Sabotage::EmptyClaims, SimStoreCall::Claim(claim)) => claim.max = 0,
            (Sabotage::LostInserts, SimStoreCall::Insert(batch, insert)) => {
                let answer = Ok(vec![Inserted::Unclaimed; insert.jobs.len()]);
                let inserted = ToDeque::Inserted(batch.clone(), answer);
                return Some(Sabotaged::Answered(Message::Deque(inserted).into()));
            }
            (Sabotage::LostRenewals, SimStoreCall::Renew(sent_at, renew)) => {
                let (generation, sent_at) = (renew.owner.generation, *sent_at);
                let renewed = lease::Input::Renewed { generation, sent_at, answer: Ok(vec![]) };
                return Some(Sabotaged::Answered(Message::Leases(renewed).into()));
            }
            _ => return None,
        }
        Some(Sabotaged::Altered(asked))
    }
}

/// Applies `call`, and converts the store's response into a message as the real actor would.
fn answer(store: &mut TableAccess<'_>, call: &SimStoreCall) -> Option<Message> {
    Some(match call {
        SimStoreCall::Insert(batch, request) => {
            let answer = store.ask(request);
            Message::Deque(ToDeque::Inserted(batch.clone(), answer))
        }
        SimStoreCall::Retake(offer, request) => {
            let held = store.ask(request).ok();
            let retaken = deque::Input::Retaken { offer: *offer, held };
            Message::Deque(ToDeque::Input(retaken))
        }
        SimStoreCall::Claim(request) => {
            Message::Deque(ToDeque::Claimed(store.ask(&ClaimAndReport(request.clone()))))
        }
        SimStoreCall::Route(request) => {
            let routed = deque::Input::Routed(store.ask(request).unwrap_or_default());
            Message::Deque(ToDeque::Input(routed))
        }
        SimStoreCall::NextDue(request) => {
            Message::Deque(ToDeque::Input(deque::Input::DueChecked(store.ask(request).ok())))
        }
        SimStoreCall::Transfer(offer, request) => {
            let answer = store.ask(request);
            Message::Stealer(ToStealer::Transferred(request.from.clone(), *offer, answer))
        }
        SimStoreCall::ReadBack(victim, offer, request) => {
            Message::Stealer(ToStealer::ReadBack(victim.clone(), *offer, store.ask(request)))
        }
        SimStoreCall::Start(serials, request) => {
            Message::ExecutorBatch(executor::Input::of_starts(serials, &store.ask(request)))
        }
        SimStoreCall::Finish(receipt, request) => {
            Message::ExecutorBatch(executor::Input::of_ends(receipt, &store.ask(request)))
        }
        SimStoreCall::Unstart(serial, request) => {
            Message::Executor(executor::Input::of_unstart(*serial, &store.ask(request)))
        }
        SimStoreCall::Step(serial, nth, request) => Message::Handler(
            *serial,
            ToHandler::Saved(*nth, store.ask(request).map(FlowReply::Saved)),
        ),
        SimStoreCall::ReadFlow(serial, nth, request) => Message::Handler(
            *serial,
            ToHandler::Saved(*nth, store.ask(request).map(FlowReply::Flow)),
        ),
        SimStoreCall::ReadOutput(serial, nth, request) => Message::Handler(
            *serial,
            ToHandler::Saved(*nth, store.ask(request).map(FlowReply::Chunks)),
        ),
        SimStoreCall::AppendOutput(serial, nth, request) => Message::Handler(
            *serial,
            ToHandler::Saved(*nth, store.ask(request).map(FlowReply::Appended)),
        ),
        SimStoreCall::ReadEvents(serial, nth, request) => Message::Handler(
            *serial,
            ToHandler::Saved(*nth, store.ask(request).map(FlowReply::Events)),
        ),
        SimStoreCall::Continue(serial, nth, request) => Message::Handler(
            *serial,
            ToHandler::Saved(*nth, store.ask(request).map(FlowReply::Continued)),
        ),
        SimStoreCall::Release(request) => {
            let _ = store.ask(request);
            return None;
        }
        SimStoreCall::HandlersOf(request) => {
            let set = store.ask(request).ok().flatten();
            Message::Deque(ToDeque::Input(deque::Input::Handlers(request.digest, set)))
        }
        SimStoreCall::Unserved(request) => {
            let unserved = store.ask(request).ok();
            Message::Deque(ToDeque::Input(deque::Input::Unserved(unserved)))
        }
        SimStoreCall::Renew(sent_at, request) => {
            let (generation, sent_at) = (request.owner.generation, *sent_at);
            let answer = store.ask(request).map(|renewal| renewal.cancelled);
            Message::Leases(lease::Input::Renewed { generation, sent_at, answer })
        }
        SimStoreCall::Register(request) => {
            Message::Leases(lease::Input::Registered(store.ask(request)))
        }
        SimStoreCall::Leases(request) => Message::Leases(lease::Input::Leases(store.ask(request))),
        SimStoreCall::Reap(request) => {
            let (owner, answer) = (request.owner.clone(), store.ask(request));
            Message::Leases(lease::Input::Reaped { owner, answer })
        }
        SimStoreCall::ListClaims(sent_at, request) => {
            let mut holdings = store.ask(request).ok()?;
            holdings.running.retain(|_| store.lists_runs);
            Message::Deque(ToDeque::Audit(Audit::new(request.owner.generation, *sent_at, holdings)))
        }
        SimStoreCall::ListClaimsOfDead(request) => {
            let claims = store.ask(request).ok()?.unstarted;
            Message::ClaimsOfDead(Release { owner: request.owner.clone(), claims })
        }
        SimStoreCall::ReleaseOfDead(request) => {
            Message::Leases(lease::Input::Released(store.ask(request).ok()?))
        }
        SimStoreCall::Interrupt(request) => {
            Message::Leases(lease::Input::Interrupted(store.ask(request)))
        }
        SimStoreCall::Readopt(request) => {
            let answer: StoreResult<Vec<ClaimedJob>> = store.ask(request);
            let generation = request.owner.generation;
            Message::Leases(lease::Input::Readopted { generation, answer })
        }
        SimStoreCall::Lookup(request) => {
            let (asked, answer) = (request.jobs.clone(), store.ask(request));
            Message::Outcomes(outcomes::Input::LookedUp { asked, answer })
        }
        SimStoreCall::Host(request) => Message::Actors(ToActors::Input(
            host::Input::Response(answer_host(store, request)).into(),
        )),
        SimStoreCall::Retire(request) => {
            let _ = store.ask(request);
            return None;
        }
        SimStoreCall::Cancel(request) => {
            // The caller reads its job's outcome even if another caller has cancelled the job.
            Message::Outcomes(outcomes::Input::Cancelled(store.ask(request).ok()?))
        }
    })
}

fn answer_host(store: &mut TableAccess<'_>, request: &host::HostRequest) -> host::Response {
    use host::{HostRequest, Response};
    match request {
        HostRequest::Open(it) => Response::Open(store.ask(it)),
        HostRequest::Close(it) => Response::Close(store.ask(it)),
        HostRequest::Start(it) => Response::Start(store.ask(it)),
        HostRequest::Finish(it) => Response::Finish(store.ask(it)),
        HostRequest::Release(it) => Response::Release(store.ask(it)),
        HostRequest::NextDue(it) => Response::NextDue(store.ask(it)),
        HostRequest::Lookup(it) => Response::Lookup(store.ask(it)),
        HostRequest::Route(it) => Response::Route(store.ask(it)),
        HostRequest::Insert(number, it) => Response::Insert(*number, store.ask(it)),
        HostRequest::Claim(it) => Response::Claim(store.ask(&ClaimAndReport(it.clone()))),
    }
}
