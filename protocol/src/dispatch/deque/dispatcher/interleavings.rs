//! Tests random interleavings of all [`Dispatcher`] inputs against a model that tracks where each
//! job must be.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;

use super::super::fixtures::{claimed, digest_here, handler, handlers, node, owner, spec};
use super::{DequeConfig, Dispatcher, Effect, Input, InsertPlan, JobSource};
use crate::dispatch::credit::ExecutorPace;
use crate::dispatch::deque::permits;
use crate::dispatch::executor::{
    self, Assignment, CompletionBatch, DepartedJob, ExecutorReport, Serial,
};
use crate::dispatch::notice::Notice;
use crate::dispatch::polling::PollConfig;
use crate::dispatch::roles::PeerProfile;
use crate::fair::{Sharing, StoredWeights, TenantOptions, TenantOptionsMap, TenantWeight};
use crate::id::{FencingToken, Generation, JobId, Owner, Tenant};
use crate::job::obstacle::{Exclusion, Obstacle};
use crate::job::queue::HandlerQueue;
use crate::job::{Claim, ClaimedJob, JobSpec, Permit};
use crate::machine::Machine;
use crate::membership::hash_ring::HashRing;
use crate::store::jobs::affinity::{Claimed, Rival};
use crate::store::{ClaimDue, Inserted, Upcoming};
use crate::time::Instant;
use crate::wire::nudge::Nudge;
use crate::wire::survey::{AttemptTally, JobScope, Survey};

#[derive(Clone, Debug)]
enum Op {
    Plan(Vec<i16>),
    /// Completes the oldest insert in flight, with one outcome per job.
    Inserted(Vec<u8>),
    /// Completes a steal. The fields are the number of jobs stolen, and the units of acquired space
    /// that are released unused.
    Found(usize, usize),
    Readopt(usize),
    Acquire,
    /// Answers the claim in flight with a number of jobs and a byte that selects their properties,
    /// or with a failure.
    Claimed(Option<(usize, u8)>),
    /// Grants credits. The fields are their number, a bit mask of the jobs that leave the executor,
    /// and whether the executor hands over completions for the next claim to record.
    Credit(usize, u8, bool),
    /// Sends an executor report, chosen by its kind and its tenant.
    Report(u8, u8),
    Nudged(i16, u64),
    /// Sends an input that moves no job, chosen by its kind and a parameter.
    Other(u8, u8),
    Surrender(u8, usize),
    /// Settles an offer. Has the offer's index, whether the right thief settles it, and a bit mask
    /// of the jobs taken.
    Settle(usize, bool, u8),
    Wait(u64),
    /// Completes the oldest retake in flight, with a bit mask of the recovered jobs, or `None` for
    /// a failure.
    Retaken(Option<u8>),
    LowWater(usize),
    Clear,
}

fn op() -> impl Strategy<Value = Op> {
    prop_oneof![
        4 => prop::collection::vec(-1i16..2, 1..5).prop_map(Op::Plan),
        4 => prop::collection::vec(0u8..6, 4).prop_map(Op::Inserted),
        4 => (0usize..6, 0usize..9).prop_map(|(found, back)| Op::Found(found, back)),
        1 => (1usize..3).prop_map(Op::Readopt),
        2 => Just(Op::Acquire),
        8 => prop::option::weighted(0.9, (0usize..6, any::<u8>())).prop_map(Op::Claimed),
        6 => (0usize..4, any::<u8>(), any::<bool>()).prop_map(|(n, left, hands)| Op::Credit(n, left, hands)),
        3 => (0u8..10, 0u8..3).prop_map(|(which, tenant)| Op::Report(which, tenant)),
        3 => (-1i16..3, prop_oneof![Just(0), 0u64..500]).prop_map(|(above, ms)| Op::Nudged(above, ms)),
        5 => (0u8..12, any::<u8>()).prop_map(|(which, n)| Op::Other(which, n)),
        5 => (0u8..3, 0usize..6).prop_map(|(thief, max)| Op::Surrender(thief, max)),
        4 => (any::<usize>(), prop::bool::weighted(0.8), any::<u8>())
            .prop_map(|(offer, own, taken)| Op::Settle(offer, own, taken)),
        3 => (0u64..3_000).prop_map(Op::Wait),
        3 => prop::option::weighted(0.8, any::<u8>()).prop_map(Op::Retaken),
        1 => (0usize..12).prop_map(Op::LowWater),
        1 => Just(Op::Clear),
    ]
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum JobLocation {
    Deque,
    Transit(u64),
    Executor,
    Forgotten,
    Released,
}

struct Model {
    it: Dispatcher,
    config: DequeConfig,
    now: Instant,
    jobs_created: u64,
    location: BTreeMap<JobId, (JobLocation, FencingToken)>,
    inserts: Vec<Vec<InsertPlan>>,
    offers: Vec<(Owner, u64)>,
    retakes: Vec<(u64, Vec<Claim>)>,
    /// The deque space that this node has acquired for its own steals.
    acquired: usize,
    claim: Option<ClaimDue>,
    executor: Vec<Assignment>,
    /// The credits that were granted and not spent.
    credits: usize,
    pace: ExecutorPace,
    /// The number of completions that the executor has handed over, and that the dispatcher has
    /// neither sent with a claim nor returned.
    handovers: usize,
    /// Whether a nudge has reported a due job since the last claim was sent.
    is_nudged: bool,
    readopted: usize,
    /// The kinds of input that were sent.
    sent: BTreeSet<usize>,
}

/// Gives each kind of input a number. A new kind makes this fail to compile, as a reminder to add
/// an [`Op`] that sends it.
fn kind(input: &Input) -> usize {
    match input {
        Input::Ring(_) => 0,
        Input::Members(_) => 1,
        Input::Generation(_) => 2,
        Input::Nudged(_) => 3,
        Input::Notice(_) => 4,
        Input::Claimed(_) => 5,
        Input::DueChecked(_) => 6,
        Input::Routed(_) => 7,
        Input::Handlers(..) => 8,
        Input::Unserved(_) => 9,
        Input::PeerEnded(_) => 10,
        Input::Inserted { .. } => 11,
        Input::PushSorted { .. } => 12,
        Input::Release(_) => 13,
        Input::LowWater(_) => 14,
        Input::Survey(..) => 15,
        Input::Settle { .. } => 16,
        Input::Retaken { .. } => 17,
        Input::LeaseLost => 18,
        Input::Reports(reports) => match reports[reports.len() - 1] {
            ExecutorReport::Credit { .. } => 19,
            ExecutorReport::Handover { .. } => 20,
            ExecutorReport::BlockedKinds(_) | ExecutorReport::AbandonedThreads(_) => 21,
            ExecutorReport::ExclusiveRun(_) => 22,
            ExecutorReport::Requeued(_) => 23,
            ExecutorReport::PermitFreed => 24,
            ExecutorReport::Attempt { .. } => 25,
            ExecutorReport::Moved(..) => 26,
            ExecutorReport::Outlasted => 27,
            ExecutorReport::Resumed(_) => 28,
        },
        Input::Unready(..) => 29,
        Input::Weights(_) => 30,
    }
}

fn tenant(n: u64) -> Tenant {
    Tenant::new(["limited", "heavy", "plain"][n as usize % 3]).unwrap()
}

fn thief(n: u8) -> Owner {
    owner(["t", "u", "v"][usize::from(n) % 3])
}

impl Model {
    fn new(capacity: usize, has_limits: bool, queue_slots: Option<u32>) -> Self {
        let config = DequeConfig { capacity, max_steal_batch: 4, ..DequeConfig::default() };
        let options = [TenantOptions::new().concurrency(2), TenantOptions::new().weight(3)];
        let named = (0..).map(tenant).zip(options).filter(|_| has_limits).collect();
        let sharing = Sharing {
            tenants: TenantOptionsMap { named, ..TenantOptionsMap::default() },
            queues: queue_slots.map(|slots| (None, slots)).into_iter().collect(),
            ..Sharing::default()
        };
        let (configs, here) = ((config, PollConfig::default()), handlers(&["digest"]));
        let mut this = Self {
            it: Dispatcher::new(owner("a"), configs, here, digest_here(), sharing, 1),
            config,
            now: Instant::ZERO,
            jobs_created: 0,
            location: BTreeMap::new(),
            inserts: Vec::new(),
            offers: Vec::new(),
            retakes: Vec::new(),
            acquired: 0,
            claim: None,
            executor: Vec::new(),
            credits: 0,
            pace: ExecutorPace { slots: 4, service_us: 100_000, ..ExecutorPace::default() },
            handovers: 0,
            is_nudged: false,
            readopted: 0,
            sent: BTreeSet::new(),
        };
        this.other(1, 0);
        this
    }

    fn spec(&mut self, priority: i16) -> JobSpec {
        self.jobs_created += 1;
        let (pinned, tenant) = (self.jobs_created.is_multiple_of(5), tenant(self.jobs_created / 2));
        JobSpec { priority, pinned, tenant, ..spec(self.jobs_created) }
    }

    fn jobs(&mut self, n: usize) -> Vec<ClaimedJob> {
        (0..n)
            .map(|i| {
                // Every second job was accepted by this node, and so counts as owned by it.
                let origin = node(["a", "b"][i % 2]);
                let job = claimed(JobSpec { origin, ..self.spec(0) }, 1);
                self.location.insert(job.spec.id, (JobLocation::Deque, job.token));
                job
            })
            .collect()
    }

    fn count(&self, is: impl Fn(JobLocation) -> bool) -> usize {
        self.location.values().filter(|(location, _)| is(*location)).count()
    }

    fn queued(&self) -> usize {
        self.count(|location| location == JobLocation::Deque)
    }

    fn in_transit(&self) -> usize {
        self.count(|location| matches!(location, JobLocation::Transit(_)))
    }

    /// Ends an offer. The jobs for which `back` returns a token are requeued, and the others are
    /// dropped.
    fn end_offer(&mut self, offer: u64, back: impl Fn(&JobId) -> Option<FencingToken>) {
        for (job, (location, token)) in &mut self.location {
            if *location == JobLocation::Transit(offer) {
                match back(job) {
                    Some(now) => (*location, *token) = (JobLocation::Deque, now),
                    None => *location = JobLocation::Forgotten,
                }
            }
        }
    }

    fn handle(&mut self, input: Input) {
        self.sent.insert(kind(&input));
        self.it.handle(self.now, input);
        self.follow();
    }

    fn claimed(&mut self, answer: Option<(usize, u8)>) {
        let Some(ClaimDue { max, start, .. }) = self.claim.take() else { return };
        let answer = answer.map(|(found, kind)| {
            let mut jobs = self.jobs(found.min(max));
            for (nth, job) in jobs.iter_mut().enumerate() {
                job.permit = [Permit::None, Permit::Spare, Permit::Scarce]
                    [usize::from(kind % 8).saturating_sub(5)];
                job.is_suspect = kind / 8 == 0;
                job.started_in = (nth < start && !job.is_suspect).then_some(Generation(1));
            }
            let rival = (kind / 32 == 1).then(|| {
                let lane = HandlerQueue { handler: handler("x"), queue: None };
                (lane, Rival { priority: 1, seq: u64::from(kind % 2) })
            });
            Claimed { jobs, rivals: rival.into_iter().collect(), ..Claimed::default() }
        });
        self.handle(Input::Claimed(answer));
    }

    fn credit(&mut self, more: usize, leaving: u8, hands_over: bool) {
        let mut bits = (0..8).cycle().map(|nth| leaving >> nth & 1 == 1);
        let left = self.executor.extract_if(.., |_| bits.next() == Some(true));
        let left: Vec<DepartedJob> = left
            .map(|Assignment { job, is_urgent, .. }| {
                let ran = (!leaving.is_multiple_of(5)).then_some(Duration::from_millis(100));
                DepartedJob { charged_to: Some(job.spec.id), job: Arc::new(job), is_urgent, ran }
            })
            .collect();
        for DepartedJob { job, .. } in &left {
            self.location.insert(job.spec.id, (JobLocation::Forgotten, job.token));
        }
        (self.credits, self.pace.is_batching) = (self.credits + more, leaving > 127);
        let mut reports = vec![ExecutorReport::Credit { more, left, pace: self.pace }];
        if hands_over {
            self.handovers += 1;
            let completions =
                CompletionBatch { serials: vec![Serial(0)], ..CompletionBatch::default() };
            reports.push(ExecutorReport::Handover { completions, priority: 0 });
        }
        self.handle(Input::Reports(reports));
    }

    /// Lets a flow leave its slot and get one again.
    fn resume(&mut self) {
        let Some(flow) = self.executor.iter_mut().find(|it| !it.is_limited) else { return };
        let (job, is_urgent) = (Arc::new(flow.job.clone()), std::mem::take(&mut flow.is_urgent));
        let left = vec![DepartedJob {
            charged_to: Some(job.spec.id),
            job: job.clone(),
            is_urgent,
            ran: Some(Duration::from_millis(1)),
        }];
        let rested = ExecutorReport::Credit { more: 0, left, pace: self.pace };
        self.handle(Input::Reports(vec![rested, ExecutorReport::Resumed(job)]));
    }

    fn report(&mut self, which: u8, of: Tenant) {
        if which == 3 {
            self.resume();
        }
        let job = Arc::new(JobSpec { tenant: of.clone(), ..spec(0) });
        let report = match which {
            0 => ExecutorReport::BlockedKinds([(of, handler("digest"))].into()),
            1 => ExecutorReport::BlockedKinds([].into()),
            2 => ExecutorReport::ExclusiveRun(of == tenant(0)),
            3 => ExecutorReport::Requeued(Nudge::now(0)),
            4 => ExecutorReport::PermitFreed,
            5 => ExecutorReport::Moved(node("t"), Nudge::now(0), None),
            8 => ExecutorReport::Outlasted,
            _ => ExecutorReport::Attempt { job, has_failed: which == 6 },
        };
        // It takes a series of failures to begin a quarantine.
        self.handle(Input::Reports(vec![report; if which == 6 { 20 } else { 1 }]));
    }

    fn other(&mut self, which: u8, n: u8) {
        let (digest, nudge) = (handlers(&["digest"]).digest(), Nudge::now(i16::from(n % 3)));
        let (scope, peer) = (JobScope::new(handler("digest"), None), thief(n).node);
        let input = match which {
            0 => Input::Ring(Arc::new(HashRing::from_members([node("a"), peer], 8))),
            1 => {
                let peer_info =
                    PeerProfile { handlers: digest, is_suspect: n % 2 == 1, is_linked: true };
                Input::Members(["t", "u", "v"].map(|name| (node(name), peer_info)).into())
            }
            2 => Input::Notice(Notice::Announced {
                node: None,
                nudge,
                ticket: n.into(),
                opens_window: n % 4 < 2,
            }),
            3 => Input::Notice(
                [Notice::Listening(n > 63), Notice::For(peer, nudge)][usize::from(n % 2)].clone(),
            ),
            4 => {
                let (due_in, tenants) =
                    (Some(Duration::from_millis(n.into())), vec![tenant(n.into())]);
                Input::DueChecked((n > 15).then_some(Upcoming {
                    due_in,
                    highest: Some(nudge.priority),
                    tenants,
                }))
            }
            5 => Input::Routed([(node("a"), 0), (peer, 1)].into()),
            6 => Input::Handlers(digest, Some(handlers(&["digest"]))),
            7 => Input::Unserved((n > 63).then(Vec::new)),
            8 => Input::PeerEnded(peer),
            9 => Input::Survey(peer, Survey::Request { scope, within_ms: 1_000 }),
            10 => {
                let weight = TenantWeight::new(tenant(n.into()), u32::from(n) + 1);
                Input::Weights(StoredWeights::new(n.into(), vec![weight]))
            }
            _ => Input::Survey(
                peer,
                Survey::Report { scope, tally: AttemptTally { succeeded: 50, failed: 0 } },
            ),
        };
        self.handle(input);
    }

    fn step(&mut self, op: Op) {
        match op {
            Op::Plan(priorities) => {
                let jobs: Vec<_> = priorities.into_iter().map(|p| self.spec(p)).collect();
                let free = self.free();
                let plans = self.it.enqueue(self.now, 0, jobs.into_iter()).unwrap();
                let (queued, claims) =
                    (self.queued(), plans.iter().filter(|plan| plan.has_space()).count());
                self.inserts.push(plans);
                self.follow();
                let gave_way = queued - self.queued();
                assert!(claims <= free + gave_way, "{claims} claims of {free} + {gave_way}");
            }
            Op::Inserted(outcomes) if !self.inserts.is_empty() => {
                let plans = self.inserts.remove(0);
                let failed = outcomes[0] == 0;
                let outcome = |(plan, outcome): (&InsertPlan, u8)| match outcome {
                    1 => Inserted::Duplicate,
                    _ if plan.start() => Inserted::Started(FencingToken(1)),
                    _ if plan.claim => Inserted::Claimed(FencingToken(1)),
                    _ => Inserted::Unclaimed,
                };
                let outcomes: Vec<_> = plans.iter().zip(outcomes).map(outcome).collect();
                for (plan, outcome) in plans.iter().zip(&outcomes) {
                    if let (Inserted::Claimed(token) | Inserted::Started(token), false) =
                        (outcome, failed)
                    {
                        self.location.insert(plan.spec.id, (JobLocation::Deque, *token));
                    }
                }
                let outcomes = (!failed).then_some(outcomes);
                self.handle(Input::Inserted { plans, outcomes });
            }
            Op::Found(found, back) => {
                let found = found.min(self.acquired);
                let back = back.min(self.acquired - found);
                self.acquired -= found;
                let jobs = self.jobs(found);
                self.handle(Input::PushSorted { jobs, source: JobSource::Stolen });
                self.acquired -= back;
                self.handle(Input::Release(back));
            }
            Op::Readopt(n) => {
                let jobs = self.jobs(n);
                self.readopted += n;
                self.handle(Input::PushSorted { jobs, source: JobSource::Readopted });
            }
            Op::Acquire => {
                let is_low = self.it.is_low();
                let space = self.it.acquire_to_steal(self.now);
                assert!(space == 0 || is_low);
                self.acquired += space;
            }
            Op::Claimed(answer) => self.claimed(answer),
            Op::Credit(more, leaving, hands_over) => self.credit(more, leaving, hands_over),
            Op::Report(9, of) => {
                let handlers = (of == 0).then(|| handler("digest"));
                self.handle(Input::Unready(handlers.into_iter().collect(), Obstacle::NoConnection));
            }
            Op::Report(which, of) => self.report(which, tenant(of.into())),
            Op::Nudged(priority, ms) => {
                self.is_nudged |= ms == 0;
                self.handle(Input::Nudged(Nudge { priority, due_in: Duration::from_millis(ms) }));
            }
            Op::Other(which, n) => self.other(which, n),
            Op::Surrender(n, max) => {
                let stealable = self.it.stealable();
                let plan = self.it.offer_up_to(self.now, &thief(n), max, usize::MAX);
                self.it.advance(self.now);
                assert_eq!(plan.jobs.len(), stealable.div_ceil(2).min(max).min(4));
                for job in &plan.jobs {
                    let was = self
                        .location
                        .insert(job.spec.id, (JobLocation::Transit(plan.offer), job.token));
                    assert_eq!(was, Some((JobLocation::Deque, job.token)));
                    assert!(!job.spec.pinned);
                }
                if plan.offer != 0 {
                    self.offers.push((thief(n), plan.offer));
                }
            }
            Op::Settle(which, own, taken) if !self.offers.is_empty() => {
                let (thief, offer) = self.offers[which % self.offers.len()].clone();
                let retaking = self.retakes.iter().any(|(retake, _)| *retake == offer);
                let by = if own { thief } else { owner("x") };
                let ids = self.transit_of(offer);
                let taken: Vec<JobId> = pick(&ids, taken).collect();
                if own && !retaking {
                    let tokens = self.location.clone();
                    self.end_offer(offer, |id| (!taken.contains(id)).then(|| tokens[id].1));
                }
                self.handle(Input::Settle { thief: by, offer, taken });
            }
            Op::Wait(ms) => {
                self.now = self.now + Duration::from_millis(ms);
                self.it.handle_timeout(self.now);
                let mut deadlines = self.it.deque.entries().filter_map(permits::deadline);
                assert!(deadlines.all(|at| at > self.now), "a job keeps its place without a slot");
            }
            Op::Retaken(held) if !self.retakes.is_empty() => {
                let (offer, claims) = self.retakes.remove(0);
                let Some(held) = held else {
                    return self.handle(Input::Retaken { offer, held: None });
                };
                let held: Vec<Claim> = pick(&claims, held)
                    .map(|claim| Claim { token: claim.token.next(), ..claim })
                    .collect();
                self.end_offer(offer, |id| {
                    held.iter().find(|claim| claim.job == *id).map(|claim| claim.token)
                });
                self.handle(Input::Retaken { offer, held: Some(held) });
            }
            Op::LowWater(jobs) => self.handle(Input::LowWater(jobs)),
            Op::Clear => {
                let held = self.queued() + self.in_transit();
                for (location, _) in self.location.values_mut() {
                    if matches!(location, JobLocation::Deque | JobLocation::Transit(_)) {
                        *location = JobLocation::Forgotten;
                    }
                }
                // Inserts planned under the lost lease still complete, but their jobs must not run.
                assert_eq!(self.it.queued() + self.it.in_transit(), held);
                self.handle(Input::LeaseLost);
                self.handle(Input::Generation(self.it.owner.generation.next()));
                for plans in std::mem::take(&mut self.inserts) {
                    let claimed = Inserted::Claimed(FencingToken(1));
                    let outcomes = Some(vec![claimed; plans.len()]);
                    self.handle(Input::Inserted { plans, outcomes });
                }
                if self.claim.as_ref().is_some_and(|claim| claim.owner != self.it.owner) {
                    self.claimed(Some((2, 8)));
                }
            }
            Op::Inserted(_) | Op::Settle(..) | Op::Retaken(_) => {}
        }
    }

    fn transit_of(&self, offer: u64) -> Vec<JobId> {
        let of = |location: JobLocation| location == JobLocation::Transit(offer);
        self.location.iter().filter(|(_, (location, _))| of(*location)).map(|(id, _)| *id).collect()
    }

    /// Returns the space that is not free.
    fn taken(&self) -> usize {
        let claimed = self.claim.as_ref().map_or(0, |claim| claim.max);
        self.queued() + self.in_transit() + self.it.reserved() + self.acquired + claimed
    }

    fn free(&self) -> usize {
        self.config.capacity.saturating_sub(self.taken())
    }

    fn execute(&mut self, input: executor::Input) {
        match input {
            executor::Input::Run(run) => {
                let was =
                    self.location.insert(run.job.spec.id, (JobLocation::Executor, run.job.token));
                assert_eq!(was, Some((JobLocation::Deque, run.job.token)), "its token is not held");
                let needs_no_credit = run.is_urgent || run.is_contended;
                assert!(run.has_credit || needs_no_credit || run.job.started_in.is_some());
                self.credits -= usize::from(run.has_credit);
                self.executor.push(run);
            }
            executor::Input::Record(jobs) => self.handovers -= jobs.len(),
            executor::Input::Repaid(credits) => self.credits -= credits,
            _ => {}
        }
    }

    fn follow(&mut self) {
        while let Some(effect) = self.it.poll_effect() {
            match effect {
                Effect::Executor(inputs) => inputs.into_iter().for_each(|it| self.execute(it)),
                Effect::Claim { request, after } => {
                    assert!(request.max > 0 && request.start <= request.max, "{request:?}");
                    assert!(self.claim.replace(request).is_none(), "one claim at a time");
                    self.handovers -= after.as_ref().map_or(0, |it| it.serials.len());
                    self.is_nudged = false;
                }
                Effect::FindWork { space } => self.acquired += space,
                Effect::Retake { offer, request } => self.retakes.push((offer, request.claims)),
                Effect::Release(release) => {
                    for claim in release.claims {
                        let was =
                            self.location.insert(claim.job, (JobLocation::Released, claim.token));
                        assert_eq!(was, Some((JobLocation::Deque, claim.token)));
                    }
                }
                Effect::CheckDue(_) | Effect::Route(_) | Effect::Send(..) => {}
                Effect::Quarantine(_) | Effect::ReadUnserved { .. } => {}
                Effect::ReadHandlers(_) | Effect::Service(_) => panic!("all run the same"),
                Effect::Host(_) => panic!("the node has no host"),
            }
        }
    }

    fn check(&self) {
        let (it, plans) = (&self.it, || self.inserts.iter().flatten());
        assert_eq!((it.queued(), it.in_transit()), (self.queued(), self.in_transit()));
        assert_eq!(it.reserved(), plans().filter(|plan| plan.has_space()).count());
        assert_eq!(it.acquired(), self.acquired + self.claim.as_ref().map_or(0, |claim| claim.max));
        assert!(self.taken() <= self.config.capacity + self.readopted, "{} permits", self.taken());
        let is_started = |job: &JobId| {
            self.executor.iter().any(|run| run.job.spec.id == *job && run.job.started_in.is_some())
        };
        for (job, (location, _)) in self.location.iter().filter(|(job, _)| !is_started(job)) {
            let is_here = matches!(
                location,
                JobLocation::Deque | JobLocation::Transit(_) | JobLocation::Executor
            );
            assert_eq!(it.knows(job), is_here, "{job} is {location:?}");
        }

        let starts = plans().filter(|plan| plan.start()).count()
            + self.claim.as_ref().map_or(0, |claim| claim.start);
        assert!((it.budget.credits()..=it.budget.credits() + starts).contains(&self.credits));
        assert_eq!(it.budget.starting_since().is_some(), starts > 0);
        let urgent = self.executor.iter().filter(|run| run.is_urgent).count();
        assert!((urgent..=urgent + starts).contains(&it.budget.urgent()));
        let may_keep = self.claim.is_some() && !it.closed;
        assert!(self.handovers == 0 || may_keep, "completions wait for no claim");

        let awaits_claim = it.claim.as_ref().is_some_and(|claim| claim.goes_first);
        assert!(
            it.budget.credits() == 0 || it.deque.startable() == 0 || awaits_claim,
            "a job waits beside a credit"
        );
        let has_room =
            it.is_low() && self.free() > 0 && it.claim_loop.permits.jobs_ahead(&it.pace).is_none();
        let is_waiting = self.claim.is_some() || it.claim_loop.poller.is_backing_off(self.now);
        assert!(!self.is_nudged || !has_room || is_waiting, "a nudge was lost");
        (0..3).for_each(|n| self.check_reasons(&JobSpec { tenant: tenant(n), ..spec(0) }));
    }

    /// Checks that `exclusions` agrees with `obstacle` for this job.
    fn check_reasons(&self, job: &JobSpec) {
        let applies = |(jobs, _): &Exclusion| jobs.includes(&job.tenant, &job.handler, None);
        let listed: Vec<_> =
            self.it.exclusions().into_iter().filter(applies).map(|it| it.1).collect();
        match self.it.obstacle(job, false) {
            None => assert_eq!(listed, []),
            // While the node claims crash suspects, other jobs have this obstacle but are not
            // listed, because a claim cannot ask for suspects only.
            Some(Obstacle::Isolation) if self.it.exclusions.suspect_routing.expects_suspects => {}
            Some(obstacle) => assert!(listed.contains(&obstacle), "{obstacle:?} not in {listed:?}"),
        }
    }
}

fn pick<T: Copy>(from: &[T], bits: u8) -> impl Iterator<Item = T> {
    from.iter().enumerate().filter(move |(i, _)| bits >> (i % 8) & 1 == 1).map(|(_, x)| *x)
}

proptest! {
    #[test]
    fn dispatcher_accounts_for_every_job_and_all_deque_space_under_random_inputs(
        ops in prop::collection::vec(op(), 1..120),
        capacity in 1usize..20,
        has_limits in any::<bool>(),
        queue_slots in prop::option::of(1u32..4),
    ) {
        let mut model = Model::new(capacity, has_limits, queue_slots);
        model.check();
        for op in ops {
            model.step(op);
            model.follow();
            model.check();
        }
        for claim in model.it.close() {
            let was = model.location.insert(claim.job, (JobLocation::Released, claim.token));
            prop_assert_eq!(was, Some((JobLocation::Deque, claim.token)));
        }
        for (thief, offer) in model.offers.clone() {
            if !model.retakes.iter().any(|(retake, _)| *retake == offer) {
                let tokens = model.location.clone();
                model.end_offer(offer, |id| Some(tokens[id].1));
            }
            model.handle(Input::Settle { thief, offer, taken: Vec::new() });
        }
        model.claimed(Some((2, 8)));
        model.credit(100, 0, false);
        prop_assert_eq!(model.queued(), 0, "all that came back after the close is released");
    }
}

#[test]
fn generated_operations_cover_every_kind_of_dispatcher_input() {
    let (mut model, mut runner) = (Model::new(8, true, None), TestRunner::deterministic());
    for _ in 0..2_000 {
        model.step(op().new_tree(&mut runner).unwrap().current());
        model.follow();
    }
    assert_eq!(model.sent, (0..=30).collect());
}
