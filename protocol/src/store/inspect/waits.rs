//! Explains why a job is not running.

use std::fmt;
use std::time::Duration;

use indexmap::IndexMap;
use serde::{Serialize, Serializer};

use super::jobs::JobSummary;
use crate::id::{HandlerName, JobId, NodeId, QueueName};
use crate::job::encoding::Suspension;
use crate::job::obstacle::Obstacle;
use crate::job::{JobState, Postponement};
use crate::sort::IntoSorted;
use crate::store::flows::steps::StepRecord;
use crate::store::limits::rules::LimitScope;
use crate::store::nodes::reports::NodeStatus;
use crate::store::request::Request;

/// Reads why scheduled, queued and failed jobs cannot start. Waiting for the due time or for a free
/// slot is not reported.
#[derive(Clone, Debug)]
pub struct ReadWaits {
    /// The ids of the jobs.
    pub jobs: Vec<JobId>,
}

impl Request for ReadWaits {
    /// The jobs that wait for anything, in the order of the request.
    type Response = Vec<(JobId, Vec<WaitReason>)>;
}

/// One reason why a job cannot start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
#[non_exhaustive]
pub enum WaitReason {
    /// A prerequisite is unfinished.
    Prerequisite {
        /// The first such prerequisite, in the order in which the job names them.
        job: JobId,
    },
    /// Another job of the same serial key is ahead.
    SerialKey {
        /// The job that currently has the serial key. If no job has the key because an earlier flow
        /// is unwinding, this is the job that the flow waits for.
        job: JobId,
    },
    /// Another job of the same debounce key has replaced the job, or has to finish first.
    Debounce {
        /// The job that has replaced this one. If this job was not replaced, the job that is ahead
        /// of it.
        job: JobId,
    },
    /// The job's queue is paused.
    PausedQueue {
        /// The name of the queue.
        queue: QueueName,
    },
    /// The job's limit key or tenant is paused.
    Pause {
        /// [`LimitScope::Key`] or [`LimitScope::Tenant`].
        scope: LimitScope,
        /// The job's limit key or tenant.
        name: String,
    },
    /// No node that holds a lease has the job's handler.
    Handler {
        /// The name of the handler.
        handler: HandlerName,
    },
    /// The nodes that have the job's handler are all restricted to other queues.
    UnservedQueue {
        /// The name of the job's queue.
        queue: QueueName,
    },
    /// The handler has postponed the job.
    Snooze {
        /// The reason that the handler gave.
        reason: String,
        /// Whether the job is a flow that is suspended until a signal arrives or its children finish.
        #[serde(skip)]
        is_for_event: bool,
    },
    /// The job is a message, and no node has been able to read the state of its actor.
    UnreadableState {
        /// Why the last node could not read it.
        error: String,
    },
    /// A mesh-wide limit is reached.
    Limit {
        /// The property of the job that the limit applies to.
        scope: LimitScope,
        /// The job's limit key, tenant, queue or handler.
        name: String,
    },
    /// A node currently skips jobs like this one. The node reports this itself, so it is not in the
    /// response to `ReadWaits`.
    Node {
        /// The name of the node.
        node: NodeId,
        /// The node's reason.
        obstacle: Obstacle,
    },
}

/// Serializes each reason with a further field `text`, which describes it for people.
///
/// # Errors
/// Returns the serializer's error.
pub fn with_texts<S: Serializer>(waits: &[WaitReason], to: S) -> Result<S::Ok, S::Error> {
    #[derive(Serialize)]
    struct Described<'a> {
        #[serde(flatten)]
        wait: &'a WaitReason,
        text: String,
    }
    to.collect_seq(waits.iter().map(|wait| Described { wait, text: wait.to_string() }))
}

impl WaitReason {
    /// Returns the signals or children that a suspended flow waits for, as a phrase.
    pub fn event(&self) -> Option<&str> {
        let Self::Snooze { reason, is_for_event: true } = self else { return None };
        Suspension::event(reason)
    }

    /// Returns the obstacles that `nodes` report for a job in `queue`. Each obstacle is listed
    /// once, with the first node that reports it. For a claimed job, only its owner counts.
    pub fn of_nodes(
        job: &JobSummary,
        queue: Option<&QueueName>,
        nodes: &[NodeStatus],
    ) -> Vec<Self> {
        let queue = queue.filter(|queue| queue.as_str() != QueueName::DEFAULT);
        let matters = |status: &&NodeStatus| match job.state {
            JobState::Queued => true,
            JobState::Claimed => job.owner.as_ref() == Some(&status.node),
            _ => false,
        };
        let mut obstacles = IndexMap::new();
        for NodeStatus { node, exclusions, .. } in nodes.iter().filter(matters) {
            for (jobs, obstacle) in exclusions {
                if jobs.includes(&job.tenant, &job.handler, queue) {
                    obstacles.entry(*obstacle).or_insert(node);
                }
            }
        }
        let wait = |(obstacle, node): (_, &NodeId)| Self::Node { node: node.clone(), obstacle };
        obstacles.into_sorted().into_iter().map(wait).collect()
    }
}

/// Returns `true` if a flow waits for a signal or for children and has no sleep to end, so that running
/// it early would have no effect.
pub fn awaits_event(waits: &[WaitReason], steps: &[StepRecord]) -> bool {
    let is_wait = |step: &StepRecord| !step.awaits.is_empty();
    waits.iter().any(|wait| wait.event().is_some())
        && steps.iter().any(is_wait)
        && !steps.iter().any(|step| !is_wait(step) && step.wakes_in > Some(Duration::ZERO))
}

/// Completes the phrase "waits for".
impl fmt::Display for WaitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Prerequisite { job } => write!(f, "prerequisite {job}"),
            Self::SerialKey { job } => write!(f, "job {job} of its serial key"),
            Self::Debounce { job } => write!(f, "job {job} of its debounce key"),
            Self::PausedQueue { queue } => write!(f, "paused queue {queue}"),
            Self::Pause { scope, name } => write!(f, "paused {} {name}", scope.name()),
            Self::Handler { handler } => write!(f, "a node with handler {handler}"),
            Self::UnservedQueue { queue } => write!(f, "a node that serves queue {queue}"),
            Self::Snooze { reason, .. } => match self.event() {
                Some(event) => write!(f, "the {event}"),
                None => write!(f, "the end of its snooze: {reason}"),
            },
            Self::UnreadableState { .. } => write!(f, "a node that can read its actor's state"),
            Self::Limit { scope, name } => write!(f, "the limit of {} {name}", scope.name()),
            Self::Node { node, obstacle } => write!(f, "a node: {node} {obstacle}"),
        }
    }
}

/// The reasons why one job waits. Each field is set if the [`WaitReason`] variant of the same name
/// applies.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "described by the variants of `Wait`")]
pub struct WaitReasons {
    pub prerequisite: Option<JobId>,
    pub serial_key: Option<JobId>,
    pub debounce: Option<JobId>,
    pub paused_queue: Option<QueueName>,
    pub pauses: Vec<(LimitScope, String)>,
    pub handler: Option<HandlerName>,
    pub unserved_queue: Option<QueueName>,
    pub snooze: Option<String>,
    /// The error of a failed job that is not due yet. Once it is due, the error may be out of date.
    pub failure: Option<String>,
    pub postponement: Option<Postponement>,
    pub limit: Option<(LimitScope, String)>,
}

impl WaitReasons {
    /// Returns the entry for `job` in the response to [`ReadWaits`], if it has one.
    pub fn entry(self, job: JobId) -> Option<(JobId, Vec<WaitReason>)> {
        let is_for_event =
            self.postponement.is_some_and(|it| Postponement::FOR_EVENTS.contains(&it));
        let is_unreadable = self.postponement == Some(Postponement::UnreadableState);
        // A pause closes its gate, which is not a second reason.
        let limit = self.limit.filter(|gate| !self.pauses.contains(gate));
        let pauses = self.pauses.into_iter().map(|(scope, name)| WaitReason::Pause { scope, name });
        let waits = [
            self.prerequisite.map(|job| WaitReason::Prerequisite { job }),
            self.serial_key.map(|job| WaitReason::SerialKey { job }),
            self.debounce.map(|job| WaitReason::Debounce { job }),
            self.paused_queue.map(|queue| WaitReason::PausedQueue { queue }),
            self.handler.map(|handler| WaitReason::Handler { handler }),
            self.unserved_queue.map(|queue| WaitReason::UnservedQueue { queue }),
            self.snooze.map(|reason| WaitReason::Snooze { reason, is_for_event }),
            self.failure
                .filter(|_| is_unreadable)
                .map(|error| WaitReason::UnreadableState { error }),
            limit.map(|(scope, name)| WaitReason::Limit { scope, name }),
        ];
        let waits: Vec<WaitReason> = pauses.chain(waits.into_iter().flatten()).collect();
        (!waits.is_empty()).then_some((job, waits))
    }
}
