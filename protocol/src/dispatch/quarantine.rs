//! Stops a node from taking jobs that fail on that node but succeed on its peers.
//!
//! A node that fails quickly is always idle, so it would otherwise get most of the jobs and use up
//! their attempts. Its own results cannot tell a broken node from bad jobs, so it runs an experiment,
//! a *trial*:
//!
//! 1. A trial begins when [`TRIAL_FAILURES`] of the last [`TRIAL_WINDOW`] attempts of a [`JobScope`] have
//!    failed. The node asks a sample of its peers how their attempts in that scope went, and keeps
//!    asking.
//! 2. The node *diverts* the scope, unless most of the answering peers fail about as often.
//!    Diverting leaves those jobs to the peers, so that the node can compare their results on the
//!    same jobs with its own. The node still takes an occasional job, a *probe*, at exponentially
//!    growing intervals.
//! 3. If the peers succeed while [`TRIAL_PROBES`] probes in a row fail, the node reports that it is *quarantined*.
//! 4. The trial ends after [`TRIAL_SUCCESSES`] consecutive successes, or once no job has failed for
//!    [`TRIAL_EVIDENCE_AGE_MAX`].
//!
//! A scope is one tenant's jobs of one handler, so a tenant's bad jobs never affect other tenants.
//! A whole handler is put on trial only if the failed jobs belong to at least `TRIAL_FAILURES`
//! different tenants.
//!
//! Invariant: a node diverts a scope only while a peer that runs the handler answers. A node that
//! is alone or partitioned therefore keeps running all jobs.

use std::collections::VecDeque;
use std::time::Duration;

use indexmap::{IndexMap, IndexSet};

use crate::id::{HandlerName, NodeId, Tenant};
use crate::job::obstacle::ExcludedJobs;
use crate::job::{ClaimedJob, JobSpec};
use crate::routing::peers::Peers;
use crate::time::Instant;
use crate::time::backoff::backoff;
use crate::wire::survey::{AttemptTally, JobScope, Survey};

/// The number of attempts per handler whose results a node remembers, to compare failure rates.
const ATTEMPTS_REMEMBERED: usize = 64;

/// The number of recent attempts among which [`TRIAL_FAILURES`] failures begin a trial.
pub const TRIAL_WINDOW: usize = 16;

/// The number of failures at which a node compares itself with its peers. A lower number would save
/// attempts on a broken node, but an ordinary failure rate of 10 % would often reach it by chance.
pub const TRIAL_FAILURES: usize = 8;

/// The number of consecutive successes that end a trial or a quarantine.
pub const TRIAL_SUCCESSES: u32 = 3;

/// The number of consecutive failed probes after which a node reports a quarantine. The probes take
/// 3 s. Meanwhile, the peers run the jobs that the node has diverted.
pub const TRIAL_PROBES: u32 = 3;

/// The minimum time between two trials of jobs that fail on all nodes. It is also the shortest
/// period for which a trial requests the peers' results.
const TRIAL_COOLDOWN: Duration = Duration::from_secs(1);

/// The number of peers that a node compares itself with.
const TRIAL_PEERS: usize = 8;

/// The maximum number of concurrent trials on one node, which bounds the requests to its peers.
const TRIALS_MAX: usize = 64;

/// The delay between a trial's first two requests to its peers. It doubles with each request.
const TRIAL_ASK_BACKOFF: Duration = Duration::from_millis(100);

/// The longest delay between two requests of a trial.
const TRIAL_ASK_BACKOFF_MAX: Duration = Duration::from_secs(2);

/// How long a peer's report stays valid. The time allows for several lost datagrams.
const TRIAL_REPORT_AGE_MAX: Duration = Duration::from_secs(10);

/// The age at which an attempt's result no longer counts as evidence of a node's health.
pub const TRIAL_EVIDENCE_AGE_MAX: Duration = Duration::from_secs(60);

/// The delay between a failing node's first two probes. It doubles with each probe that fails.
const PROBE_BACKOFF: Duration = Duration::from_secs(1);

/// The longest delay between two probes. Each costs a job an attempt, and a repaired node stays idle
/// for up to this time.
const PROBE_BACKOFF_MAX: Duration = Duration::from_secs(15);

/// The beginning or end of a quarantine, which operators should learn of.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QuarantineChange {
    /// The node is quarantined.
    Began {
        /// The jobs that the node leaves to its peers.
        scope: JobScope,
        /// The node's own attempts since the failures began.
        own: AttemptTally,
        /// The attempts that the peers reported.
        peers: AttemptTally,
    },
    /// The node takes these jobs again.
    Ended(JobScope),
}

/// An action that a [`Quarantine`] requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Send a datagram to a peer.
    Send(NodeId, Survey),
    /// Release the queued jobs for which [`Quarantine::diverts`] returns `true`.
    Hold,
    /// Claim again, because some excluded jobs are now allowed.
    Open,
    /// Report a change to operators.
    Changed(QuarantineChange),
}

#[derive(Debug)]
struct AttemptSample {
    at: Instant,
    tenant: Tenant,
    has_failed: bool,
    /// Whether a trial has ended since this attempt. If so, the attempt does not count towards a
    /// new trial.
    is_settled: bool,
}

#[derive(Debug)]
struct Trial {
    /// The time of the first failure that led to the trial.
    since: Instant,
    own: AttemptTally,
    last_failure: Instant,
    consecutive_successes: u32,
    reports: IndexMap<NodeId, (Instant, AttemptTally)>,
    asks: u32,
    ask_at: Instant,
    diversion: Option<Diversion>,
}

#[derive(Debug)]
struct Diversion {
    /// When the next probe is admitted. `None` means now.
    closed_until: Option<Instant>,
    /// The number of probes since the last success.
    probes: u32,
    failed_probes: u32,
    is_reported: bool,
}

/// A node's recent results, and its trials.
#[derive(Debug, Default)]
pub struct Quarantine {
    /// The last attempts of each handler, oldest first.
    history: IndexMap<HandlerName, VecDeque<AttemptSample>>,
    /// Sorted by key.
    trials: IndexMap<JobScope, Trial>,
    /// For each scope whose jobs failed about as often on the peers, the earliest time for another
    /// trial.
    cooldowns: IndexMap<JobScope, Instant>,
    effects: VecDeque<Effect>,
}

impl Quarantine {
    /// Records the result of an attempt on this node.
    pub fn record(&mut self, now: Instant, job: &JobSpec, has_failed: bool, peers: &Peers) {
        if !self.history.contains_key(&job.handler) {
            self.history.insert(job.handler.clone(), VecDeque::new());
        }
        if let Some(history) = self.history.get_mut(&job.handler) {
            if history.len() == ATTEMPTS_REMEMBERED {
                history.pop_front();
            }
            let tenant = job.tenant.clone();
            history.push_back(AttemptSample { at: now, tenant, has_failed, is_settled: false });
        }
        if !has_failed && self.trials.is_empty() {
            return;
        }
        for tenant in [None, Some(job.tenant.clone())] {
            let scope = JobScope::new(job.handler.clone(), tenant);
            if self.trials.contains_key(&scope) {
                self.continue_trial(now, &scope, has_failed);
            } else if has_failed && self.trials.len() < TRIALS_MAX && peers.run(&job.handler) {
                self.consider_trial(now, scope);
            }
        }
        self.handle_timeout(now, peers);
    }

    /// Handles a datagram from the member `from`.
    pub fn receive(&mut self, now: Instant, from: NodeId, survey: Survey, peers: &Peers) {
        match survey {
            Survey::Request { scope, within_ms } => {
                let tally = self.tally(&scope, now - Duration::from_millis(within_ms.into()));
                self.effects.push_back(Effect::Send(from, Survey::Report { scope, tally }));
            }
            Survey::Report { scope, tally } => {
                let Some(trial) = self.trials.get_mut(&scope) else { return };
                if peers.sample(&scope.handler, TRIAL_PEERS).contains(&&from) {
                    trial.reports.insert(from, (now, tally));
                    self.judge(&scope);
                }
            }
        }
    }

    /// Returns `true` if any scope is diverted to the peers.
    pub fn is_diverting(&self) -> bool {
        self.diversions().next().is_some()
    }

    /// Returns `true` if any scope is diverted and has no probe due.
    pub fn is_excluding(&self) -> bool {
        self.closed().next().is_some()
    }

    /// Returns `true` if the job is left to the peers, unless it is admitted as a probe.
    pub fn diverts(&self, job: &JobSpec) -> bool {
        self.diversions().any(|(scope, _)| scope.contains(job))
    }

    /// Returns `true` if the job is diverted, and no probe is due.
    pub fn excludes(&self, job: &JobSpec) -> bool {
        self.closed().any(|scope| scope.contains(job))
    }

    /// Lists the jobs that this node [excludes](Self::excludes).
    pub fn excluded(&self) -> impl Iterator<Item = ExcludedJobs> {
        self.closed().cloned().map(|JobScope { handler, tenant }| match tenant {
            Some(tenant) => ExcludedJobs::Kind(tenant, handler),
            None => ExcludedJobs::Handler(handler),
        })
    }

    /// Returns `true` if a claimed job is allowed to run here. If the job's scope is diverted and a
    /// probe is due, the job counts as that probe. Even then, a job is refused if it has failed
    /// before and is on its last attempt.
    pub fn admit(&mut self, now: Instant, job: &ClaimedJob) -> bool {
        if self.excludes(&job.spec) {
            return false;
        }
        let mut is_probe = false;
        for (_, trial) in self.trials.iter_mut().filter(|(scope, _)| scope.contains(&job.spec)) {
            let Some(diversion) = &mut trial.diversion else { continue };
            diversion.closed_until =
                Some(now + backoff(PROBE_BACKOFF, diversion.probes, PROBE_BACKOFF_MAX));
            diversion.probes = diversion.probes.saturating_add(1);
            is_probe = true;
        }
        !is_probe || job.attempt == 1 || job.attempt < job.spec.max_attempts
    }

    /// Returns the scopes for which this node has reported a quarantine.
    pub fn reported(&self) -> Vec<JobScope> {
        let reported = self.diversions().filter(|(_, diversion)| diversion.is_reported);
        reported.map(|(scope, _)| scope.clone()).collect()
    }

    /// Surveys the peers and allows probes when due, and ends the trials without recent failures.
    pub fn handle_timeout(&mut self, now: Instant, peers: &Peers) {
        let mut due = Vec::new();
        for (scope, trial) in &mut self.trials {
            let closed_until =
                trial.diversion.as_mut().map(|diversion| &mut diversion.closed_until);
            if closed_until.and_then(|until| until.take_if(|until| *until <= now)).is_some() {
                self.effects.push_back(Effect::Open);
            }
            if trial.ask_at <= now {
                due.push(scope.clone());
            }
        }
        for scope in due {
            self.ask(now, &scope, peers);
        }
    }

    /// Returns when [`Self::handle_timeout`] is due.
    pub fn poll_timeout(&self) -> Option<Instant> {
        let probes = self.diversions().filter_map(|(_, diversion)| diversion.closed_until);
        self.trials.values().map(|trial| trial.ask_at).chain(probes).min()
    }

    /// Returns the next effect, oldest first.
    pub fn poll_effect(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    fn diversions(&self) -> impl Iterator<Item = (&JobScope, &Diversion)> {
        self.trials.iter().filter_map(|(scope, trial)| Some((scope, trial.diversion.as_ref()?)))
    }

    fn closed(&self) -> impl Iterator<Item = &JobScope> {
        let closed = self.diversions().filter(|(_, diversion)| diversion.closed_until.is_some());
        closed.map(|(scope, _)| scope)
    }

    /// Returns the attempts of a scope that ended at `since` or later, newest first.
    fn attempts<'a>(
        &'a self,
        scope: &'a JobScope,
        since: Instant,
    ) -> impl Iterator<Item = &'a AttemptSample> {
        let history = self.history.get(&scope.handler).into_iter().flatten().rev();
        history.take_while(move |it| it.at >= since).filter(|it| scope.has_tenant(&it.tenant))
    }

    fn tally(&self, scope: &JobScope, since: Instant) -> AttemptTally {
        // Use the trial's own count, because other tenants' attempts may have pushed those of a
        // diverted scope out of the history.
        if let Some(trial) = self.trials.get(scope) {
            return trial.own;
        }
        let mut tally = AttemptTally::default();
        self.attempts(scope, since).for_each(|attempt| tally.add(attempt.has_failed));
        tally
    }

    fn consider_trial(&mut self, now: Instant, scope: JobScope) {
        if self.cooldowns.get(&scope).is_some_and(|until| now < *until) {
            return;
        }
        let window = self.attempts(&scope, Instant::ZERO).take(TRIAL_WINDOW);
        let failures: Vec<&AttemptSample> =
            window.filter(|it| it.has_failed && !it.is_settled).collect();
        let count = match scope.tenant {
            Some(_) => failures.len(),
            None => failures.iter().map(|it| &it.tenant).collect::<IndexSet<_>>().len(),
        };
        let Some(first) = failures.last().filter(|_| count >= TRIAL_FAILURES) else { return };
        let trial = Trial {
            since: first.at,
            own: self.tally(&scope, first.at),
            last_failure: now,
            consecutive_successes: 0,
            reports: IndexMap::new(),
            asks: 0,
            ask_at: now,
            diversion: None,
        };
        self.trials.insert_sorted(scope, trial);
    }

    fn continue_trial(&mut self, now: Instant, scope: &JobScope, has_failed: bool) {
        let Some(trial) = self.trials.get_mut(scope) else { return };
        trial.own.add(has_failed);
        if has_failed {
            (trial.last_failure, trial.consecutive_successes) = (now, 0);
        } else {
            trial.consecutive_successes += 1;
        }
        if trial.consecutive_successes >= TRIAL_SUCCESSES {
            return self.end_trial(now, scope);
        }
        match &mut trial.diversion {
            Some(diversion) if has_failed => {
                diversion.failed_probes = diversion.probes.min(diversion.failed_probes + 1);
            }
            Some(diversion) => {
                (diversion.closed_until, diversion.probes, diversion.failed_probes) =
                    (Some(now), 0, 0);
            }
            None => {}
        }
    }

    fn ask(&mut self, now: Instant, scope: &JobScope, peers: &Peers) {
        let Some(trial) = self.trials.get_mut(scope) else { return };
        if now >= trial.last_failure + TRIAL_EVIDENCE_AGE_MAX {
            return self.end_trial(now, scope);
        }
        let sample = peers.sample(&scope.handler, TRIAL_PEERS);
        let is_fresh = |at: Instant| now < at + TRIAL_REPORT_AGE_MAX;
        trial.reports.retain(|node, (at, _)| is_fresh(*at) && sample.contains(&node));
        trial.ask_at = now + backoff(TRIAL_ASK_BACKOFF, trial.asks, TRIAL_ASK_BACKOFF_MAX);
        trial.asks = trial.asks.saturating_add(1);
        let within =
            now.saturating_since(trial.since).clamp(TRIAL_COOLDOWN, TRIAL_EVIDENCE_AGE_MAX);
        let within_ms = u32::try_from(within.as_millis() + 1).unwrap_or(u32::MAX);
        let request = Survey::Request { scope: scope.clone(), within_ms };
        self.effects.extend(sample.into_iter().map(|to| Effect::Send(to.clone(), request.clone())));
        if trial.reports.is_empty() {
            self.judge(scope);
        }
    }

    /// Compares this node with the peers that have answered.
    fn judge(&mut self, scope: &JobScope) {
        let Some(trial) = self.trials.get_mut(scope) else { return };
        let (mut failing, mut healthy, mut peers) = (0, 0, AttemptTally::default());
        for &(_, tally) in trial.reports.values() {
            if tally.is_comparable_to(trial.own) {
                failing += 1;
            } else if tally.succeeded > 0 {
                healthy += 1;
                peers.succeeded = peers.succeeded.saturating_add(tally.succeeded);
                peers.failed = peers.failed.saturating_add(tally.failed);
            }
        }
        // A peer without results counts as not failing: it may be running these jobs successfully.
        if trial.reports.is_empty() || 2 * failing > trial.reports.len() {
            let diversion = trial.diversion.take();
            return self.lift(scope, diversion);
        }
        let diversion = trial.diversion.get_or_insert_with(|| {
            self.effects.push_back(Effect::Hold);
            Diversion { closed_until: None, probes: 0, failed_probes: 0, is_reported: false }
        });
        let is_confirmed = diversion.failed_probes >= TRIAL_PROBES;
        let peers_succeed = healthy >= failing && peers.succeeded >= TRIAL_SUCCESSES;
        if is_confirmed && peers_succeed && !std::mem::replace(&mut diversion.is_reported, true) {
            let began = QuarantineChange::Began { scope: scope.clone(), own: trial.own, peers };
            self.effects.push_back(Effect::Changed(began));
        }
    }

    fn end_trial(&mut self, now: Instant, scope: &JobScope) {
        let history = self.history.get_mut(&scope.handler).into_iter().flatten();
        history.filter(|it| scope.has_tenant(&it.tenant)).for_each(|it| it.is_settled = true);
        let diversion = self.trials.shift_remove(scope).and_then(|trial| trial.diversion);
        self.cooldowns.retain(|_, until| now < *until);
        if diversion.is_none() && self.cooldowns.len() < TRIALS_MAX {
            self.cooldowns.insert(scope.clone(), now + TRIAL_COOLDOWN);
        }
        self.lift(scope, diversion);
    }

    fn lift(&mut self, scope: &JobScope, diversion: Option<Diversion>) {
        let Some(diversion) = diversion else { return };
        self.effects.push_back(Effect::Open);
        if diversion.is_reported {
            self.effects.push_back(Effect::Changed(QuarantineChange::Ended(scope.clone())));
        }
    }
}
