//! The stored form of an actor, its address and its timers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use indexmap::IndexMap;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::shelf::ShelvedFields;
use crate::id::{JobId, NodeId};
use crate::job::encoding::TimerOrigin;
use crate::job::{Due, JobSpec};
use crate::sort::CollectOrdered;
use crate::store::NewJob;
use crate::store::actors::bounds::LISTED_TIMERS_MAX;

/// How long a repeating timer is delayed after its last message became a dead letter through node
/// crashes. The delay starts short, because a message with a single attempt can be lost to a crash
/// that it did not cause. It grows tenfold with each consecutive dead letter.
const CRASHED_TIMER_DELAY: Duration = Duration::from_secs(30);

/// The maximum delay of a timer after crashes. Once the cause is fixed, the timer resumes within
/// this time without an operator.
const CRASHED_TIMER_DELAY_MAX: Duration = Duration::from_secs(86_400);

/// The prefix of the error text for a message that is handed over to a node with matching code. A
/// handover is not a failure.
pub const HANDED_OVER: &str = "left to node ";

/// Returns the serial key of the messages to the actor of type `name` with this `key`.
pub fn address(name: &str, key: &str) -> String {
    format!("{name}/{key}")
}

/// Returns the type name in an address, or an empty string if the text is not an address.
pub fn type_of(address: &str) -> &str {
    address.split_once('/').unwrap_or_default().0
}

/// Returns the id of the message that replaces a timer's job when it fires.
pub fn message_of_timer(timer: JobId) -> JobId {
    timer.child("due")
}

/// The committed state of an actor.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StoredActor {
    /// The format number of `state`.
    pub format: u32,
    /// The user's value.
    pub state: Box<RawValue>,
    /// The timers. A timer whose job has finished or was deleted is ignored.
    #[serde(default, skip_serializing_if = "Timers::is_empty")]
    pub timers: Timers,
    /// The names of the fields in `state` that a node of version 0.1.4 kept without knowing them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unknown: BTreeSet<String>,
    /// The unknown fields, if a node of version 0.1.3 wrote the record. Like `state`, they hold
    /// users' data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shelf: Option<ShelvedFields>,
}

impl StoredActor {
    pub(super) fn new(format: u32, state: Box<RawValue>, timers: Timers) -> Self {
        Self { format, state, timers, unknown: BTreeSet::new(), shelf: None }
    }

    /// Returns the stored text.
    pub fn to_json(&self) -> Arc<str> {
        serde_json::to_string(self).expect("all keys are strings").into()
    }
}

/// A timer in a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum TimerEntry {
    /// A timer that fires once, as the message with this id.
    Once(JobId),
    /// A repeating timer.
    Repeating {
        /// The id of the timer's next message.
        message: JobId,
        /// The timer's period.
        every_ms: u64,
        /// The id of the timer's last message. Cleared once the timer has been delayed because of
        /// that message.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        previous: Option<JobId>,
        /// How many consecutive messages of the timer became dead letters because of crashes.
        #[serde(default)]
        delays: u32,
    },
}

impl TimerEntry {
    /// Returns a repeating timer that has not fired yet.
    pub fn repeating(message: JobId, every_ms: u64) -> Self {
        Self::Repeating { message, every_ms, previous: None, delays: 0 }
    }

    /// Returns the id of the timer's next message.
    pub fn message(&self) -> JobId {
        let (Self::Once(message) | Self::Repeating { message, .. }) = self;
        *message
    }
}

/// An actor's timers, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Timers(
    /// Sorted by name, which is also the stored order.
    #[serde(deserialize_with = "crate::sort::deserialize_sorted")]
    pub IndexMap<String, TimerEntry>,
);

impl Timers {
    /// Returns `true` if there is no timer.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns `true` if `job` belongs to one of the timers. A timer job that belongs to none is
    /// *void*.
    pub fn has(&self, job: JobId) -> bool {
        let ids = [job, message_of_timer(job)];
        self.0.values().any(|timer| ids.contains(&timer.message()))
    }

    /// Keeps the timers whose jobs the store [has listed](crate::store::actors::turns::OpenedTurn::timers).
    pub fn keep_live(&mut self, jobs: &[JobId]) {
        if jobs.len() < LISTED_TIMERS_MAX {
            let live: BTreeSet<_> =
                jobs.iter().flat_map(|id| [*id, message_of_timer(*id)]).collect_ordered();
            self.0.retain(|_, timer| live.contains(&timer.message()));
        }
    }

    /// Removes the timer that sends `message`. `late` is the time by which the timer is overdue. If
    /// the timer repeats, reschedules it and returns its next job, with affinity to `node`.
    ///
    /// The next job is created before the message is handled, so a failing message cannot stop the
    /// timer. The timer keeps its original schedule, and missed ticks are skipped.
    pub(super) fn fire(
        &mut self,
        message: &JobSpec,
        late: Duration,
        node: &NodeId,
    ) -> Option<NewJob> {
        let name = self.0.iter().find(|(_, it)| it.message() == message.id)?.0.clone();
        let timer = self.0.shift_remove(&name)?;
        let TimerEntry::Repeating { every_ms, previous, delays, .. } = timer else { return None };
        let ms = every_ms - (late.as_millis() % u128::from(every_ms.max(1))) as u64;
        let job = next_job(message, ms, node);
        let timer = TimerEntry::Repeating {
            message: message_of_timer(job.spec.id),
            every_ms,
            previous: Some(message.id),
            delays: if previous.is_some() { 0 } else { delays },
        };
        self.0.insert_sorted(name, timer);
        Some(job)
    }

    /// Finds the timer whose next message is `message`, and returns the id of its previous message.
    pub(super) fn previous(&self, message: JobId) -> Option<JobId> {
        match self.0.values().find(|it| it.message() == message)? {
            TimerEntry::Once(_) => None,
            TimerEntry::Repeating { previous, .. } => *previous,
        }
    }

    /// Delays the repeating timer that sends `tick`. Called after the timer's previous message
    /// became a dead letter through node crashes. Returns the timer's new job and the delay. The
    /// job has affinity to `node`.
    pub(super) fn delay(&mut self, tick: &JobSpec, node: &NodeId) -> Option<(NewJob, Duration)> {
        let timer = self.0.values_mut().find(|it| it.message() == tick.id)?;
        let TimerEntry::Repeating { message, previous, delays, .. } = timer else { return None };
        let delay =
            (CRASHED_TIMER_DELAY * 10_u32.saturating_pow(*delays)).min(CRASHED_TIMER_DELAY_MAX);
        let job = next_job(tick, delay.as_millis() as u64, node);
        (*message, *previous) = (message_of_timer(job.spec.id), None);
        *delays = delays.saturating_add(1);
        Some((job, delay))
    }
}

/// Returns the job of a timer that sends `message` again after `ms`.
fn next_job(message: &JobSpec, ms: u64, node: &NodeId) -> NewJob {
    // Stores need ids that grow with time.
    let random = message.id.child("next");
    let id =
        JobId::from_parts(message.enqueued_ms, std::array::from_fn(|at| random.as_bytes()[6 + at]));
    let origin = TimerOrigin::Timer.node();
    let mut spec = JobSpec { id, due: Due::After { ms }, origin, ..message.clone() };
    spec.terms.serial = None;
    NewJob { spec: spec.into(), affinity: node.clone(), claim: false, start: false }
}
