//! What generated flows act on, and the operator who looks after them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use meshwork::flows::RewindError;
use meshwork::{JobId, Mesh, SendSignal};

use super::program::Label;

#[derive(Clone, Debug)]
pub struct Effect {
    pub name: String,
    pub at: u64,
    /// The job that had the effect or is being compensated, as the labels of its line of descent.
    pub path: Vec<Label>,
    /// The number of crashes before it.
    pub crashes: usize,
}

#[derive(Default)]
pub struct Family {
    pub effects: Vec<Effect>,
    /// Parents come before their children.
    pub jobs: BTreeMap<Vec<Label>, JobId>,
    /// The operations that have failed, and will not fail again.
    pub tripped: BTreeSet<Label>,
    pub needs_retry: bool,
}

#[derive(Default)]
pub struct State {
    pub now: u64,
    pub crashes: usize,
    pub families: BTreeMap<u64, Family>,
    /// The signals of each wait with their time. They are removed once they are sent.
    pub signals: BTreeMap<(u64, Label), (u64, Vec<SendSignal>)>,
    /// The flows to rewind to the step [`QUOTE`].
    pub rewinds: BTreeSet<JobId>,
    pub mesh: Option<Mesh>,
}

#[derive(Clone)]
pub struct World {
    /// The unit of time.
    pub tick: Duration,
    state: Arc<Mutex<State>>,
}

impl World {
    pub fn new(tick: Duration) -> Self {
        Self { tick, state: Arc::default() }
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

    /// Rewinds the flows that need it, and returns `true` if any was not refused.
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

    /// Retries the jobs of every family that has met a mistake or an outage, children first.
    pub async fn repair(&self, mesh: &Mesh) {
        let jobs: Vec<JobId> = {
            let state = self.lock();
            let broken = state.families.values().filter(|it| it.needs_retry);
            broken.flat_map(|it| it.jobs.values().rev().copied()).collect()
        };
        let mut rows = mesh.lookup(jobs).await.unwrap();
        rows.retain(|row| !format!("{:?}", row.recorded).contains(BUSINESS_FAILURE));
        mesh.retry_all(rows.iter().map(|row| row.id).collect()).await.unwrap();
    }
}

/// The error of a program that is meant to fail.
pub const BUSINESS_FAILURE: &str = "the customer has withdrawn";

/// The step whose result is wrong until its flow is rewound.
pub const QUOTE: &str = "quote";
