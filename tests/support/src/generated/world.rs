//! The simulated environment of generated flows, including the operator who repairs them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use meshwork::admin::JobState;
use meshwork::flows::RewindError;
use meshwork::{Client, JobId, Mesh, SendSignal};
use meshwork_protocol::store::bounds::PRUNE_MAX;
use meshwork_protocol::store::{Prune, StoreResult};

use super::ledger::Account;
use super::program::{Label, Mix};

#[derive(Clone, Debug)]
pub struct Effect {
    pub name: String,
    pub at: u64,
    /// The job that had the effect or is being compensated, as a path of labels from the root.
    pub path: Vec<Label>,
    /// The number of crashes before the effect.
    pub crashes: usize,
}

#[derive(Default)]
pub struct Family {
    pub effects: Vec<Effect>,
    /// The id of each job, by its path of labels. Parents sort before their children.
    pub jobs: BTreeMap<Vec<Label>, JobId>,
    /// The operations that have failed, and will not fail again.
    pub tripped: BTreeSet<Label>,
    pub needs_retry: bool,
    /// The number of times that a handler of the family has started.
    pub(super) starts: u64,
    pub(super) account: Account,
}

#[derive(Default)]
pub struct State {
    pub now: u64,
    pub crashes: usize,
    pub families: BTreeMap<u64, Family>,
    /// For each wait, keyed by seed and label: when to send its signals, and the signals that are
    /// still unsent.
    pub signals: BTreeMap<(u64, Label), (u64, Vec<SendSignal>)>,
    /// The flows to rewind to the step [`QUOTE`].
    pub rewinds: BTreeSet<JobId>,
    /// The number of times that the operator has retried each job.
    retries: BTreeMap<JobId, usize>,
    pub mesh: Option<Mesh>,
    /// The client that prunes the store, if there is one.
    pub pruner: Option<Client>,
    /// Whether a flow has run after another job of its family was pruned.
    pub has_met_pruning: bool,
    /// The number of jobs that were pruned.
    pub pruned: usize,
}

#[derive(Clone)]
pub struct World {
    /// The real duration of one unit of simulated time.
    pub tick: Duration,
    pub mix: Mix,
    state: Arc<Mutex<State>>,
}

impl World {
    pub fn new(tick: Duration, mix: Mix) -> Self {
        Self { tick, mix, state: Arc::default() }
    }

    pub fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub fn family<T>(&self, seed: u64, with: impl FnOnce(&mut Family) -> T) -> T {
        with(self.lock().families.entry(seed).or_default())
    }

    pub fn record(&self, seed: u64, path: &[Label], name: String) {
        let state = &mut *self.lock();
        let effect = Effect { name, at: state.now, path: path.into(), crashes: state.crashes };
        state.families.entry(seed).or_default().effects.push(effect);
    }

    /// Returns whether to inject the fault at `label`. Only the first call for each label returns
    /// `true`.
    pub(super) fn trips(&self, seed: u64, label: Label, needs_retry: bool) -> bool {
        self.family(seed, |family| {
            family.needs_retry |= needs_retry;
            family.tripped.insert(label)
        })
    }

    /// Sends the signals that are due, and returns `true` if any was accepted.
    pub async fn send_signals(&self, mesh: &Mesh) -> bool {
        let (now, mut has_sent) = (self.lock().now, false);
        let all = self.lock().signals.clone();
        for (wait, (_, signals)) in all.into_iter().filter(|(_, (at, _))| *at <= now) {
            for signal in signals {
                if mesh.signal(signal).await.is_err() {
                    break;
                }
                drop(self.lock().signals.get_mut(&wait).unwrap().1.remove(0));
                has_sent = true;
            }
        }
        has_sent
    }

    /// Rewinds the flows that need it, and returns `true` if at least one rewind succeeded.
    pub async fn rewind(&self, mesh: &Mesh) -> bool {
        let (jobs, mut has_rewound) = (self.lock().rewinds.clone(), false);
        for job in jobs {
            match mesh.rewind(job, QUOTE).await {
                Ok(()) => has_rewound |= self.lock().rewinds.remove(&job),
                Err(RewindError::Running(_) | RewindError::Refused { .. }) => {}
                Err(error) => panic!("{error}"),
            }
        }
        has_rewound
    }

    /// Prunes as if the retention period were zero. Does nothing without a pruner.
    pub async fn prune(&self) -> StoreResult<()> {
        let Some(client) = self.lock().pruner.clone() else { return Ok(()) };
        // The other mixes have dead jobs that the operator must still retry or rewind.
        let dead = matches!(self.mix, Mix::Smooth | Mix::Unruly).then_some(JobState::Dead);
        for state in [JobState::Succeeded, JobState::Cancelled].into_iter().chain(dead) {
            let prune = Prune { state, age: Duration::ZERO, max: PRUNE_MAX };
            let pruned = client.store().call(prune).await?;
            self.lock().pruned += pruned;
        }
        Ok(())
    }

    /// Prunes while a job of the family `seed` runs, and records whether any job of that family has
    /// been deleted.
    pub async fn prune_during(&self, seed: u64) -> StoreResult<()> {
        let Some(client) = self.lock().pruner.clone() else { return Ok(()) };
        self.prune().await?;
        let jobs: Vec<_> = self.family(seed, |it| it.jobs.values().copied().collect());
        let has_lost_a_job = jobs.len() > client.lookup(jobs).await?.len();
        self.lock().has_met_pruning |= has_lost_a_job;
        Ok(())
    }

    /// Drops the pruner, if any, and asserts that it deleted a job of an unfinished family.
    pub fn stop_pruning(&self) {
        let state = &mut *self.lock();
        // Skip the check when rerunning chosen seeds, whose flows may have no children.
        if state.pruner.take().is_some() && std::env::var_os("MESHWORK_FLOWS").is_none() {
            assert!(state.pruned > 0 && state.has_met_pruning, "no unfinished family was pruned");
        }
    }

    /// Retries the jobs of every family that has failed because of an injected bug or outage,
    /// children first.
    pub async fn repair(&self, mesh: &Mesh) {
        let jobs: Vec<JobId> = {
            let state = self.lock();
            let broken = state.families.values().filter(|it| it.needs_retry);
            broken.flat_map(|it| it.jobs.values().rev().copied()).collect()
        };
        let mut rows = mesh.lookup(jobs).await.unwrap();
        rows.retain(|row| !format!("{:?}", row.recorded).contains(BUSINESS_FAILURE));
        let retried = mesh.retry_all(rows.iter().map(|row| row.id).collect()).await.unwrap();
        for row in rows.iter().filter(|row| retried.contains(&row.id)) {
            let retries = *self.lock().retries.entry(row.id).and_modify(|it| *it += 1).or_insert(1);
            assert!(retries <= RETRIES_MAX, "retries do not get this job any further: {row:?}");
        }
    }
}

/// The number of retries after which a job counts as stuck. It far exceeds the faults of a family.
const RETRIES_MAX: usize = 100;

/// The error of a program that is meant to fail.
pub const BUSINESS_FAILURE: &str = "the customer has withdrawn";

/// The step whose result is wrong until its flow is rewound.
pub const QUOTE: &str = "quote";
