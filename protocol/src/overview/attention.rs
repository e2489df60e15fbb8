//! Decides what needs an operator's attention, and describes it.

use indexmap::IndexMap;
use serde::{Deserialize, Serialize};

use super::figures::{NodeOverview, QueueOverview, StoreOverview, Workload};
use super::format::{counted, number, span};
use crate::id::{HandlerName, JobId, NodeId, QueueName, Tenant};
use crate::store::JobStatus;
use crate::store::limits::rules::LimitTarget;
use crate::store::nodes::reports::{NodeState, NodeStatus};

/// The maximum number of attention items of one kind in an overview.
pub const ITEMS_MAX: usize = 100;

/// The advice shown to operators about halted flows.
pub const HALT_REMEDY: &str = "Fix the cause and resume with `meshwork retry --halted`, or cancel \
    to compensate";

/// The runbook's entry for halted flows.
pub const HALT_RUNBOOK: &str = "docs/runbook/jobs.md#halted-flow";

/// A paused queue with a backlog becomes critical after this long, because the pause may have been
/// forgotten.
const PAUSE_FORGOTTEN_MS: u64 = 3_600_000;

/// A node or a queue counts as failing if at least this fraction of its attempts fail.
const FAILING_SHARE: f64 = 0.9;

/// The number of failures per minute needed for a node or a queue to count as failing. With the
/// default retries, a lower count could be caused by just three bad jobs.
const FAILURES_MIN: u64 = 20;

/// A store is slow if a small read takes this long.
const ROUND_TRIP_SLOW_MS: f64 = 1_000.0;

/// The age at which a database snapshot is reported. `meshwork doctor` uses the same age.
const SNAPSHOT_OLD_MS: u64 = 600_000;

/// A skipped tick is reported for this long, unless the schedule runs again first.
const SKIP_REPORTED_MS: u64 = 24 * 3_600_000;

/// The kind of problem that an [`Attention`] describes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum AttentionKind {
    /// The store fails or is slow, or an old snapshot keeps PostgreSQL from vacuuming.
    Store,
    /// No node is taking jobs.
    NoNodes,
    /// A node has quarantined itself, or fails nearly every attempt while the others do not.
    FailingNode,
    /// Nearly every attempt in a queue fails, on every node that runs its jobs.
    FailingQueue,
    /// A node has stopped responding without leaving the mesh.
    UnreachableNode,
    /// No node has the handler of some waiting jobs, or serves their queue.
    Unserved,
    /// A paused queue has due jobs, or a restore has paused the store.
    PausedQueue,
    /// A schedule's job was not enqueued at its time, or the schedule cannot tick.
    MissedSchedule,
    /// A mesh-wide limit holds due jobs back.
    Limit,
    /// A mistake in code or input has stopped flows.
    HaltedFlow,
    /// No node can read the state of some durable actors, so their messages wait.
    UnreadableActor,
    /// A singleton keeps failing, or is halted because its nodes have crashed.
    FailingSingleton,
    /// A job, flow or message keeps failing, or no node can decode it.
    StuckJob,
    /// Jobs are blocked because the first job of their serial key or durable actor is not going to
    /// run soon.
    BlockedKey,
    /// A queue has had due jobs for some time, and none has finished recently.
    StalledQueue,
    /// A singleton that has run before is not running on any node.
    AbsentSingleton,
    /// A compensation is dead, so a step of its flow has not been undone.
    DeadCompensation,
}

impl AttentionKind {
    /// All kinds.
    #[doc(hidden)]
    pub const ALL: [Self; 17] = [
        Self::Store,
        Self::NoNodes,
        Self::FailingNode,
        Self::FailingQueue,
        Self::UnreachableNode,
        Self::Unserved,
        Self::PausedQueue,
        Self::MissedSchedule,
        Self::Limit,
        Self::HaltedFlow,
        Self::UnreadableActor,
        Self::FailingSingleton,
        Self::StuckJob,
        Self::BlockedKey,
        Self::StalledQueue,
        Self::AbsentSingleton,
        Self::DeadCompensation,
    ];

    /// Returns the name of the kind, as shown in JSON and metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Store => "store",
            Self::NoNodes => "no_nodes",
            Self::FailingNode => "failing_node",
            Self::FailingQueue => "failing_queue",
            Self::UnreachableNode => "unreachable_node",
            Self::Unserved => "unserved",
            Self::PausedQueue => "paused_queue",
            Self::MissedSchedule => "missed_schedule",
            Self::Limit => "limit",
            Self::HaltedFlow => "halted_flow",
            Self::UnreadableActor => "unreadable_actor",
            Self::FailingSingleton => "failing_singleton",
            Self::StuckJob => "stuck_job",
            Self::BlockedKey => "blocked_key",
            Self::StalledQueue => "stalled_queue",
            Self::AbsentSingleton => "absent_singleton",
            Self::DeadCompensation => "dead_compensation",
        }
    }
}

/// How serious an [`Attention`] is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Urgency {
    /// Jobs are failing or will not run until somebody acts.
    Critical,
    /// The situation may be intended, or may resolve itself.
    Warning,
}

/// Something that needs an operator's attention. The optional fields name what it concerns.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Attention {
    /// The kind of problem.
    pub kind: AttentionKind,
    /// How serious it is.
    pub severity: Urgency,
    /// A description for people, with the figures. Its wording may change between releases.
    pub message: String,
    /// The start of the message, which states the problem without its error or remedy.
    #[serde(default)]
    pub title: String,
    /// The error behind the problem, if there is one. It may be shortened.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// What an operator can do. Commands are enclosed in backticks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remedy: Option<String>,
    /// The link to the problem's entry in the runbook, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub runbook: Option<String>,
    /// The queue concerned.
    pub queue: Option<QueueName>,
    /// The handler concerned.
    pub handler: Option<HandlerName>,
    /// The node concerned.
    pub node: Option<NodeId>,
    /// The name of the schedule concerned.
    pub schedule: Option<String>,
    /// The tenant of that schedule.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<Tenant>,
    /// The limit concerned.
    pub limit: Option<LimitTarget>,
    /// The name of the singleton, or of the type of durable actors, concerned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub actor: Option<String>,
    /// A job that shows the problem. There may be more.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job: Option<JobId>,
    /// When the problem began or was first seen, in milliseconds since the Unix epoch. The mesh
    /// checks at least once a minute. This field is set in every item of an overview.
    pub since_ms: Option<u64>,
}

impl Attention {
    pub(super) fn new(kind: AttentionKind, severity: Urgency, message: String) -> Self {
        let (queue, handler, node, schedule, limit, actor) = Default::default();
        Self {
            kind,
            severity,
            title: message.trim_end_matches('.').into(),
            message,
            error: None,
            remedy: None,
            runbook: None,
            queue,
            handler,
            node,
            schedule,
            tenant: None,
            limit,
            actor,
            job: None,
            since_ms: None,
        }
    }

    /// Sets the remedy without appending it to the message. Use this for general advice.
    pub(super) fn with_hint(self, remedy: &str) -> Self {
        Self { remedy: Some(format!("{remedy}.")), ..self }
    }

    /// Sets the remedy, and appends it to the message.
    pub(super) fn with_remedy(self, remedy: &str) -> Self {
        Self { message: format!("{} {remedy}.", self.message), ..self }.with_hint(remedy)
    }

    /// Sets the remedy and its runbook entry, and appends both to the message.
    pub(super) fn with_runbook(self, remedy: &str, link: &str) -> Self {
        let message = format!("{} {remedy}; see {link}.", self.message);
        Self { message, runbook: Some(link.into()), ..self }.with_hint(remedy)
    }

    /// Sets the error, and appends it to the message after `lead`. Call this last, because redaction
    /// may cut the message off within the error.
    pub(super) fn with_error(self, lead: &str, error: &str) -> Self {
        Self {
            message: format!("{}{lead}{error}", self.message),
            error: Some(error.into()),
            ..self
        }
    }

    /// Like [`with_error`](Self::with_error), for the latest of a series of errors.
    pub(super) fn with_last_error(self, error: &str) -> Self {
        self.with_error(" Its last error: ", error)
    }

    /// Returns a string that identifies the problem across overviews, even if the numbers in its
    /// message change.
    pub(super) fn subject(&self) -> String {
        // An outage and an old snapshot have the same kind, so only the severity distinguishes
        // them.
        let severity = (self.kind == AttentionKind::Store).then_some(self.severity);
        let schedule = self.schedule.as_deref().zip(self.tenant.as_ref());
        let schedule = schedule.map(|(name, tenant)| schedule_label(tenant, name));
        serde_json::json!([
            self.kind,
            severity,
            self.queue,
            self.handler,
            self.node,
            schedule.as_ref().or(self.actor.as_ref()),
            self.limit
        ])
        .to_string()
    }
}

fn due_jobs(jobs: &Workload) -> String {
    counted(jobs.due, jobs.estimated.contains(&JobStatus::Due), "due job")
}

pub(super) fn paused_queue(row: &QueueOverview, now_ms: u64) -> Option<Attention> {
    let for_ms = now_ms.saturating_sub(row.paused_ms.filter(|_| row.jobs.due > 0)?);
    let urgency = if for_ms >= PAUSE_FORGOTTEN_MS { Urgency::Critical } else { Urgency::Warning };
    let (queue, time, jobs) = (&row.queue, span(for_ms), due_jobs(&row.jobs));
    let message = format!("Queue {queue} has been paused for {time} and has {jobs}.");
    let queue = Some(queue.clone());
    Some(Attention {
        queue,
        since_ms: row.paused_ms,
        ..Attention::new(AttentionKind::PausedQueue, urgency, message)
            .with_hint("Resume the queue, unless the pause is still needed")
    })
}

pub(super) fn restored() -> Attention {
    let message = "The store was restored from a backup, and is paused.".to_owned();
    Attention::new(AttentionKind::PausedQueue, Urgency::Critical, message)
        .with_hint("Cancel the jobs that must not run again, then run `meshwork resume --restored`")
}

pub(super) fn no_nodes(nodes: &[NodeOverview], totals: &Workload) -> Option<Attention> {
    if nodes.iter().any(|it| matches!(it.state, NodeState::Alive | NodeState::Suspect)) {
        return None;
    }
    let urgency = if totals.due > 0 { Urgency::Critical } else { Urgency::Warning };
    let message = format!("No node is taking jobs, and the store has {}.", due_jobs(totals));
    Some(Attention::new(AttentionKind::NoNodes, urgency, message).with_hint("Start a node"))
}

fn mostly_fails(failed_per_s: f64, succeeded_per_s: f64) -> bool {
    failed_per_s >= FAILING_SHARE * (failed_per_s + succeeded_per_s)
}

fn percent(failed_per_s: f64, succeeded_per_s: f64) -> f64 {
    (100.0 * failed_per_s / (failed_per_s + succeeded_per_s)).round()
}

/// Reports the queues whose attempts fail wherever they run.
pub(super) fn failing_queues(queues: &[QueueOverview], nodes: &[NodeStatus]) -> Vec<Attention> {
    let mut failures = IndexMap::<&QueueName, (u64, bool)>::new();
    for rates in nodes.iter().flat_map(|node| &node.queues) {
        let (failed, is_everywhere) = failures.entry(&rates.queue).or_insert((0, true));
        *failed += rates.failed;
        // Check every node separately. A single broken node fails jobs so quickly that it can
        // account for most of the attempts in a healthy queue.
        *is_everywhere &= mostly_fails(rates.failed_per_s, rates.succeeded_per_s);
    }
    let item = |QueueOverview { queue, jobs, .. }: &QueueOverview| {
        let &(failed, is_everywhere) = failures.get(queue)?;
        (is_everywhere && failed >= FAILURES_MIN).then(|| {
            let message = format!(
                "In queue {queue}, {}% of the attempts fail ({} in the last minute).",
                percent(jobs.failed_per_s, jobs.succeeded_per_s),
                number(failed, false),
            );
            let item = Attention::new(AttentionKind::FailingQueue, Urgency::Critical, message)
                .with_hint("Read the jobs' errors. Pause the queue until their cause is fixed");
            Attention { queue: Some(queue.clone()), ..item }
        })
    };
    queues.iter().filter_map(item).collect()
}

/// Describes how `node` fails nearly every attempt, if other nodes mostly succeed in the queues
/// where it fails.
fn failing_alone(node: &NodeId, reports: &[NodeStatus]) -> Option<String> {
    let failures = |it: &NodeStatus| it.queues.iter().map(|rates| rates.failed).sum::<u64>();
    let fails_all = |it: &NodeStatus| {
        failures(it) >= FAILURES_MIN && mostly_fails(it.failed_per_s, it.succeeded_per_s)
    };
    let own = reports.iter().find(|it| it.node == *node).filter(|it| fails_all(it))?;
    let mut failing: Vec<_> = own.queues.iter().collect();
    failing.retain(|it| it.failed > 0 && mostly_fails(it.failed_per_s, it.succeeded_per_s));
    // Several nodes may have the same fault, so compare each only with the healthy nodes.
    let (good, bad) = (reports.iter().filter(|it| !fails_all(it)))
        .flat_map(|it| &it.queues)
        .filter(|rates| failing.iter().any(|it| it.queue == rates.queue))
        .fold((0.0, 0.0), |(good, bad), it| (good + it.succeeded_per_s, bad + it.failed_per_s));
    (good > 0.0 && good >= bad).then(|| {
        format!(
            "Node {node} fails {}% of its attempts ({} in the last minute), while other nodes fail \
             {}% in the same queues.",
            percent(own.failed_per_s, own.succeeded_per_s),
            number(failures(own), false),
            percent(bad, good),
        )
    })
}

/// Reports the nodes that are unreachable, and those that fail while the others mostly succeed.
pub(super) fn of_nodes(
    nodes: &[NodeOverview],
    reports: &[NodeStatus],
) -> impl Iterator<Item = Attention> {
    nodes.iter().filter_map(move |it| {
        let node = &it.node;
        let error = it.last_error.as_deref().and_then(|error| error.lines().next());
        let failing = |urgency, message, error: Option<&str>| {
            let item = Attention::new(AttentionKind::FailingNode, urgency, message)
                .with_hint("If other nodes can run the same jobs, repair this node or drain it");
            match error {
                Some(error) => item.with_last_error(error),
                None => item,
            }
        };
        let item = if it.state == NodeState::Unreachable {
            let message = format!("Node {node} is not responding.");
            Attention::new(AttentionKind::UnreachableNode, Urgency::Warning, message)
                .with_remedy("Other nodes take over its jobs once its lease has expired")
        } else if let Some(message) = failing_alone(node, reports) {
            failing(Urgency::Critical, message, error)
        } else if it.quarantined.is_empty() {
            return None;
        } else {
            // The node now runs few jobs of the quarantined handlers, so its last error may come
            // from another handler.
            let is_related = |scope: &String| {
                let handler = scope.split_once(" (tenant ").map_or(scope.as_str(), |it| it.0);
                it.last_error.as_ref().is_some_and(|it| it.starts_with(&format!("{handler}: ")))
            };
            let error = error.filter(|_| it.quarantined.iter().any(is_related));
            let message = format!(
                "Node {node} is in quarantine for {}, because these jobs fail there and not on other nodes.",
                it.quarantined.join(", "),
            );
            failing(Urgency::Warning, message, error)
        };
        Some(Attention { node: Some(node.clone()), ..item })
    })
}

/// Reports a store in trouble. `counts_age_ms` is the age of the census, if there is one.
pub(super) fn of_store(store: &StoreOverview, counts_age_ms: Option<u64>) -> Vec<Attention> {
    const HINT: &str = "Check the database and the network; `meshwork doctor` tests both";
    let item = |urgency, message| Attention::new(AttentionKind::Store, urgency, message);
    if let Some(error) = &store.error {
        let counts = counts_age_ms.map(|ms| format!(", so the counts are {} old", span(ms)));
        let message = format!("The store is unavailable{}", counts.unwrap_or_default());
        return vec![item(Urgency::Critical, message).with_hint(HINT).with_error(": ", error)];
    }
    let slow = store.round_trip_ms.filter(|ms| *ms >= ROUND_TRIP_SLOW_MS);
    let slow = slow.map(|ms| {
        let message = format!("The store is slow: a small read took {:.1} seconds.", ms / 1e3);
        item(Urgency::Warning, message).with_hint(HINT)
    });
    let old = store.oldest_snapshot_ms.filter(|ms| *ms >= SNAPSHOT_OLD_MS).map(|ms| {
        let message = format!("A PostgreSQL transaction has been open for {}.", span(ms));
        item(Urgency::Warning, message).with_remedy(
            "Until it ends, vacuum cannot clean the job tables and claims get slower; \
             `meshwork doctor` names it",
        )
    });
    slow.into_iter().chain(old).collect()
}

/// The recent ticks of a schedule that is not paused. The fields are those of `ScheduleStatus`.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "described by `ScheduleStatus`")]
pub struct Ticks {
    pub tenant: Tenant,
    pub name: String,
    pub handler: HandlerName,
    pub undeclared: bool,
    pub overdue_ms: Option<u64>,
    pub last_skipped_ms: Option<u64>,
    pub last_run_ms: Option<u64>,
}

/// Reports a schedule whose latest tick is overdue or was skipped.
pub fn missed_schedule(ticks: &Ticks, now_ms: u64) -> Option<Attention> {
    let (name, ago) =
        (schedule_label(&ticks.tenant, &ticks.name), |ms: u64| now_ms.saturating_sub(ms));
    let lacks_node = ticks.undeclared && ticks.overdue_ms.is_some();
    let message = if let Some(ms) = ticks.overdue_ms {
        let reason = if ticks.undeclared {
            "no running node declares it"
        } else {
            "no node has enqueued its job"
        };
        format!("Schedule {name} was due {} ago, but {reason}.", span(ago(ms)))
    } else {
        let is_latest = |ms: &u64| Some(*ms) > ticks.last_run_ms && ago(*ms) < SKIP_REPORTED_MS;
        let ms = ticks.last_skipped_ms.filter(is_latest)?;
        format!("Schedule {name} skipped a run {} ago, and has not run since.", span(ago(ms)))
    };
    let since_ms = ticks.overdue_ms.or(ticks.last_skipped_ms);
    let item = Attention { since_ms, ..of_schedule(ticks, message) };
    Some(if lacks_node {
        item.with_remedy("Start such a node, or remove the schedule")
    } else {
        item.with_hint("Trigger the schedule if the missed run is still needed")
    })
}

/// Reports a schedule whose tick times cannot be computed. Such a schedule would never be reported
/// as overdue.
pub fn unusable_schedule(ticks: &Ticks, reason: &str) -> Attention {
    let name = schedule_label(&ticks.tenant, &ticks.name);
    of_schedule(ticks, format!("Schedule {name} cannot tick: {reason}."))
        .with_remedy("Replace or remove it")
}

fn of_schedule(ticks: &Ticks, message: String) -> Attention {
    let item = Attention::new(AttentionKind::MissedSchedule, Urgency::Warning, message);
    let (schedule, tenant) = (Some(ticks.name.clone()), Some(ticks.tenant.clone()));
    Attention { schedule, tenant, handler: Some(ticks.handler.clone()), ..item }
}

/// Returns a schedule's name for a message, with its tenant unless that is the default.
pub fn schedule_label(tenant: &Tenant, name: &str) -> String {
    if *tenant == Tenant::default_tenant() {
        name.into()
    } else {
        format!("{name} of tenant {tenant}")
    }
}
