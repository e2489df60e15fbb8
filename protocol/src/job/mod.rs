//! The job data model: specifications, claims, states, retry policy and recorded outcomes.

pub mod costs;
pub mod decode;
pub mod defaults;
mod disposition;
pub mod encoding;
pub mod fields;
pub mod handlers;
pub mod metadata;
pub mod obstacle;
mod postponement;
pub mod progress;
pub mod queue;
pub mod retries;
mod state;
pub mod trace;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use serde::de::Visitor;
use serde::{Deserialize, Deserializer, Serialize};

use crate::envelope::Locked;
use crate::id::{FencingToken, Generation, HandlerName, JobId, NodeId, QueueName, Tenant};
use crate::job::costs::LimitCosts;
use crate::job::defaults::Inherits;
use crate::job::encoding::{FatalMistake, Halted, TimerOrigin};
use crate::job::metadata::Metadata;
pub use crate::job::postponement::Postponement;
pub use crate::job::retries::{HandlerRetries, RetryPolicy};
pub use crate::job::state::JobState;
use crate::job::trace::TraceContext;

/// The maximum length of a stored error message, in bytes. Longer messages are truncated at a
/// character boundary.
pub const ERROR_BYTES_MAX: usize = 4 << 10;

/// The maximum size of a job's result, in bytes of JSON.
pub const RESULT_BYTES_MAX: usize = 1 << 20;

/// The snooze reason that represents [`AttemptEnd::Continued`].
pub const CONTINUING: &str = "continuing in a new run";

/// The snooze reason of a flow that has not begun, because the previous flow of its unique key is still
/// being undone.
pub const AWAITING_KEY: &str = "the previous flow with its unique key is being compensated";

/// The text of [`schedule_origin`].
pub const SCHEDULE_ORIGIN: &str = "(schedule)";

/// Returns the placeholder node name that is stored as the `origin` of jobs that schedules enqueue.
pub fn schedule_origin() -> NodeId {
    NodeId::new(SCHEDULE_ORIGIN).expect("visible text")
}

/// The description of a job. It is fixed while a node holds the job, because an
/// [update](crate::store::UpdateJobs) revokes the claim.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobSpec {
    /// The unique id of the job.
    pub id: JobId,
    /// The name of the handler that runs the job.
    pub handler: HandlerName,
    /// The arguments of the job, as JSON text.
    #[serde(deserialize_with = "shared_text")]
    pub arguments: Arc<str>,
    /// The routing key, which selects the job's preferred node on the hash ring. A job without a
    /// key prefers the node that accepted it.
    #[serde(default, deserialize_with = "optional_text")]
    pub key: Option<Arc<str>>,
    /// The tenant that the job belongs to.
    pub tenant: Tenant,
    /// The priority of the job. Higher values run first.
    pub priority: i16,
    /// The earliest time at which the job may run.
    pub due: Due,
    /// The maximum number of attempts, including the first. At least 1. It is
    /// [`UNCOUNTED`](retries::UNCOUNTED) if the job is retried for a time instead.
    pub max_attempts: u32,
    /// Whether the job is excluded from work stealing.
    pub pinned: bool,
    /// The node that accepted the job. It is notified when the job finishes, because a caller may
    /// be awaiting the outcome there.
    pub origin: NodeId,
    /// The time at which the job was accepted, in milliseconds since the Unix epoch. It is
    /// informational and does not affect scheduling.
    pub enqueued_ms: u64,
    /// Per-job replacements for the handler's options.
    ///
    /// This field is not serialized, so it is not sent to a node that steals the job. If the job
    /// has overrides, that node reads the job from the store instead.
    #[serde(skip)]
    pub overrides: Overrides,
    /// The constraints on how the job runs. Like `overrides`, this field is not serialized.
    #[serde(skip)]
    pub terms: Terms,
}

impl JobSpec {
    /// Returns `true` if the job has the form of a message to a durable actor: it is pinned, and
    /// its routing key equals its serial key.
    pub fn is_message(&self) -> bool {
        self.pinned && self.key.is_some() && self.key == self.terms.serial
    }

    /// Returns `true` if the job is a durable actor's timer that has not fired.
    pub fn is_timer(&self) -> bool {
        TimerOrigin::Timer.matches(&self.origin) && self.terms.serial.is_none()
    }

    /// Returns the time of the tick or manual trigger that enqueued the job, or `None` if the job
    /// did not come from a schedule.
    ///
    /// The time is read from the timestamp in the job's id, so it is the same in every store, and
    /// after any steal or retry.
    pub fn tick_ms(&self) -> Option<u64> {
        (self.origin.as_str() == SCHEDULE_ORIGIN).then(|| self.id.unix_ms())
    }

    /// Returns `true` if `overrides` and `terms` have their default values.
    ///
    /// Those two fields are not serialized. If this returns `true`, the job can be sent over the
    /// network to a node that steals it. Otherwise that node has to read the job from the store.
    pub fn travels(&self) -> bool {
        self.overrides.is_empty() && self.terms == Terms::default()
    }

    /// Returns `true` if only an operator may repeat a failed or interrupted run of the job.
    pub fn runs_once(&self) -> bool {
        self.terms.at_most_once || self.max_attempts == 1
    }

    /// Returns `true` if the job can be inserted and started in a single write to the store. This
    /// requires that the job may be repeated, and has no unique key, expiry or prerequisites.
    pub fn may_start_at_once(&self) -> bool {
        let Terms { unique, expires, after, .. } = &self.terms;
        !self.runs_once() && unique.is_none() && expires.is_none() && after.is_none()
    }

    /// Decides what happens to the job if its node aborts the running handler, as when its lease
    /// expires.
    ///
    /// Normally the job is requeued after `delay`, and the attempt does not count. A job that
    /// [runs once](Self::runs_once) ends as interrupted. `error` is recorded in both cases.
    pub fn cut_off(&self, error: String, delay: Duration) -> Disposition {
        if self.runs_once() {
            Disposition::Interrupted(error)
        } else {
            Disposition::GivenUp { delay, error, kind: None }
        }
    }
}

/// The constraints on how a job runs, such as uniqueness, ordering, expiry and prerequisites. Every
/// node honours them.
#[doc(alias = "constraints")]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Terms {
    /// Whether the job must never run again once it may have started, even after a crash, a lease
    /// expiry or a shutdown.
    pub at_most_once: bool,
    /// The deduplication key. The job is not inserted while an unfinished job has the same tenant,
    /// handler and unique key.
    pub unique: Option<Arc<str>>,
    /// The deadline for starting the job. If no handler has started it by then, the job is
    /// cancelled as expired.
    pub expires: Option<Due>,
    /// The ordering key. Jobs with the same tenant and serial key run one at a time, in insertion
    /// order.
    pub serial: Option<Arc<str>>,
    /// The limit key. The job counts against the mesh-wide limit whose pattern matches this key.
    pub limit: Option<Arc<str>>,
    /// The limit keys with their costs. If this is set, `limit` is not.
    pub limit_costs: Option<LimitCosts>,
    /// The [debounce](crate::store::jobs::debounce) options. They cannot be combined with a unique
    /// key, a serial key, an expiry or prerequisites.
    pub debounce: Option<Debounce>,
    /// The queue that the job belongs to. The [default queue](QueueName::default_queue) is always
    /// represented as `None`, never by its name.
    pub queue: Option<QueueName>,
    /// The options that the store takes from the job's handler. Set only on a job that is about to be
    /// inserted.
    pub inherits: Inherits,
    /// The distributed trace that the job's attempts belong to.
    pub trace: Option<TraceContext>,
    /// The named strings that travel with the job and its children.
    pub metadata: Option<Metadata>,
    /// The jobs that must finish before this job becomes due. Each of them must already be in the
    /// store when this job is inserted.
    ///
    /// This field is set only on a job that is about to be inserted. After that, the store tracks
    /// the prerequisites separately.
    pub after: Option<Arc<[Prerequisite]>>,
    /// The job whose handler derived this job's id from a name, and that job's `fresh_run`. Retention
    /// keeps this job while that run could enqueue it again. Set only on a job that is about to be
    /// inserted.
    pub named_by: Option<Box<(JobId, u32)>>,
}

/// The debounce options of a job. The job's [`due`](JobSpec::due) field must equal the value that
/// [`Self::due`] returns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Debounce {
    /// The debounce key, which is scoped to the job's tenant and handler.
    pub key: Arc<str>,
    /// How long the job waits for a newer one, in milliseconds.
    pub quiet_ms: u64,
    /// The longest time for which newer jobs can postpone the run, in milliseconds.
    pub max_ms: Option<u64>,
}

/// A job that must finish before another job can start.
#[doc(alias = "dependency")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Prerequisite {
    /// The id of the job to wait for.
    pub job: JobId,
    /// Whether the prerequisite must succeed. If `true`, any other outcome cancels the waiting job
    /// before it runs.
    pub must_succeed: bool,
}

impl Terms {
    /// Returns `true` if a batch handler's job may wait for a chunk to fill. Jobs with a serial key
    /// are excluded, because they form their own chunks. At-most-once jobs are excluded, because a
    /// failed chunk may run a job twice.
    pub fn may_be_gathered(&self) -> bool {
        !self.at_most_once && self.serial.is_none()
    }

    /// Returns `true` if other jobs of the same serial or debounce key wait while this job runs.
    pub fn is_exclusive(&self) -> bool {
        self.serial.is_some() || self.debounce.is_some()
    }

    /// Returns `true` if the job has a key that keeps other jobs from running beside it.
    pub fn has_key(&self) -> bool {
        self.is_exclusive() || self.unique.is_some() || self.limit_keys().next().is_some()
    }

    /// Iterates over the job's limit keys.
    pub fn limit_keys(&self) -> impl Iterator<Item = &Arc<str>> {
        self.limit.iter().chain(self.limit_costs.iter().flat_map(LimitCosts::keys))
    }

    /// Returns the jobs that this job waits for.
    pub fn prerequisites(&self) -> &[Prerequisite] {
        self.after.as_deref().unwrap_or_default()
    }

    /// Returns how many attempts the job may make. This is the configured limit `max`, except that
    /// an at-most-once job gets no more than one attempt.
    pub fn attempts(&self, max: u32) -> u32 {
        if self.at_most_once { max.min(1) } else { max }
    }
}

/// The time at which a job becomes due or expires.
#[doc(alias = "run_at")]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Due {
    /// As soon as the job is accepted.
    #[default]
    AtOnce,
    /// At a wall-clock time, according to the store's clock.
    At {
        /// The time in milliseconds since the Unix epoch.
        unix_ms: u64,
    },
    /// After a delay from when the job is accepted. The delay is measured on a monotonic clock, so
    /// changes to the wall-clock time do not affect it.
    After {
        /// The delay in milliseconds.
        ms: u64,
    },
}

/// Options of a single job that replace those of its handler.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Overrides {
    /// The backoff between attempts. `None` uses the handler's policy.
    pub retry: Option<RetryPolicy>,
    /// The time limit for each attempt, at least 1 ms. `None` uses the handler's timeout.
    pub timeout: Option<Duration>,
}

impl Overrides {
    /// Returns `true` if no option is overridden.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Deserializes from a borrowed string, so that a false length prefix causes no allocation.
fn shared_text<'de, D: Deserializer<'de>>(d: D) -> Result<Arc<str>, D::Error> {
    struct Text;

    impl Visitor<'_> for Text {
        type Value = Arc<str>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a string")
        }

        fn visit_str<E>(self, text: &str) -> Result<Arc<str>, E> {
            Ok(Arc::from(text))
        }
    }

    d.deserialize_str(Text)
}

fn optional_text<'de, D: Deserializer<'de>>(d: D) -> Result<Option<Arc<str>>, D::Error> {
    #[derive(Deserialize)]
    struct Text(#[serde(deserialize_with = "shared_text")] Arc<str>);

    Ok(Option::deserialize(d)?.map(|Text(text)| text))
}

/// A claimed job, with the fencing token that entitles its owner to run it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClaimedJob {
    /// The job.
    pub spec: Arc<JobSpec>,
    /// The claim's fencing token, which every write to the job must include.
    pub token: FencingToken,
    /// The number of the next attempt, starting at 1.
    pub attempt: u32,
    /// How long the job had been due when it was claimed, on the store's monotonic clock. Not
    /// serialized, so it is zero for a job received from another node.
    #[serde(skip)]
    pub due_for: Duration,
    /// The time from the job's first failed attempt to this claim. A snooze or a manual retry resets
    /// it. Not serialized, so a node that steals a failing job reads the job from the store.
    #[serde(skip)]
    pub failing_for: Duration,
    /// The generation under which this node started the job, if the start is already persisted. The
    /// handler may run only under that generation. Not serialized, because a started job is never
    /// offered to a thief.
    #[serde(skip)]
    pub started_in: Option<Generation>,
    /// Whether the job is a crash suspect: it was running alongside other jobs when its node
    /// crashed. It gets an exclusive run, so that another crash can be attributed to it. Not
    /// serialized.
    #[serde(skip)]
    pub is_suspect: bool,
    /// Whether an earlier attempt has stored flow steps. If not, this attempt skips reading the
    /// journal. The flag is not serialized, so a node that steals a job with steps reads the job
    /// from the store.
    #[serde(skip)]
    pub has_steps: bool,
    /// The claim's permit under mesh-wide limits. The permit is not serialized. If a job has one, a
    /// thief reads the job from the store.
    #[serde(skip)]
    pub permit: Permit,
}

/// The kind of permit that a claimed job holds under [mesh-wide limits](crate::store::limits::rules).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Permit {
    /// No limit applies to the job.
    #[default]
    None,
    /// A limit applies, but no other job was waiting for a permit when this job was claimed.
    Spare,
    /// A limit is reached, so any delay of this job also delays the jobs that wait for the limit.
    Scarce,
}

impl ClaimedJob {
    /// Creates the first attempt of a job that has no claim of its own, because it runs as part of
    /// a turn or serial chunk. Its fencing token is 0, so any later claim has a greater token.
    pub fn unclaimed(spec: Arc<JobSpec>) -> Self {
        Self {
            spec,
            token: FencingToken(0),
            attempt: 1,
            due_for: Duration::ZERO,
            failing_for: Duration::ZERO,
            started_in: None,
            is_suspect: false,
            has_steps: false,
            permit: Permit::None,
        }
    }

    /// Makes this attempt the job's last if the job has no count of attempts, and has been failing for
    /// its handler's retry `period`. The handler can thus know that no retry follows.
    pub fn end_retries_after(&mut self, period: Option<Duration>) {
        let max_attempts =
            retries::limit(self.spec.max_attempts, period, self.attempt, self.failing_for);
        if max_attempts != self.spec.max_attempts {
            Arc::make_mut(&mut self.spec).max_attempts = max_attempts;
        }
    }

    /// Decides what happens to the job after this attempt. Uses the job's own retry policy if it
    /// has one, and otherwise `of_handler`.
    pub fn disposition(&self, of_handler: RetryPolicy, end: AttemptEnd) -> Disposition {
        let policy = self.spec.overrides.retry.unwrap_or(of_handler);
        let is_aborted = matches!(end, AttemptEnd::Aborted(_));
        match policy.decide(&self.spec.id, self.attempt, self.spec.max_attempts, end) {
            Disposition::GivenUp { delay, error, .. } if is_aborted => {
                self.spec.cut_off(error, delay)
            }
            Disposition::GivenUp { delay, error, .. }
                if delay != Halted::DELAY
                    && self.spec.terms.at_most_once
                    && !Locked::matches(&error) =>
            {
                Disposition::Interrupted(error)
            }
            Disposition::Snoozed { reason, .. }
                if self.spec.terms.at_most_once && reason != AWAITING_KEY =>
            {
                Disposition::Interrupted(reason)
            }
            disposition => disposition,
        }
    }

    /// Returns how long the job has been due, given that it spent `in_deque` in this node's deque.
    ///
    /// For a stolen job, pass the wall-clock time as `now_ms`, because a victim does not report how
    /// long it held the job. If this is the first attempt of a job that was due immediately, the
    /// wait is then measured from when the job was accepted. Otherwise it is measured from the
    /// steal.
    pub fn wait(&self, in_deque: Duration, now_ms: Option<u64>) -> Duration {
        let JobSpec { due, terms, enqueued_ms, .. } = &*self.spec;
        let was_due = *due == Due::AtOnce && terms.serial.is_none() && terms.after.is_none();
        let now_ms = now_ms.filter(|_| was_due && self.attempt == 1).unwrap_or(0);
        (self.due_for + in_deque).max(Duration::from_millis(now_ms.saturating_sub(*enqueued_ms)))
    }

    /// Returns the job id and token that identify this claim to the store or a peer.
    pub fn claim(&self) -> Claim {
        Claim { job: self.spec.id, token: self.token }
    }

    /// Returns `true` if the job may be claimed and started in one write.
    ///
    /// This excludes crash suspects and jobs that run once, because the executor decides when they
    /// start. It excludes jobs with an expiry, because only a [`Start`](crate::store::Start)
    /// request checks the expiry. It also excludes the timers of durable actors, which are never
    /// started.
    pub fn may_start_at_once(&self) -> bool {
        let spec = &self.spec;
        !self.is_suspect && !spec.runs_once() && spec.terms.expires.is_none() && !spec.is_timer()
    }

    /// Returns `true` if the job must be rerun alone. `shared` is the result of the batch handler's
    /// call for the job's whole chunk. Another job in the chunk may be at fault, so that result
    /// must not fail this job permanently, unless the job runs only once.
    pub fn needs_own_call(&self, shared: &AttemptEnd) -> bool {
        match shared {
            _ if self.spec.runs_once() => false,
            AttemptEnd::Retry { .. } => self.attempt >= self.spec.max_attempts,
            AttemptEnd::Snoozed { .. } | AttemptEnd::NotStarted { .. } => false,
            _ => true,
        }
    }

    /// Returns `true` if the job can be sent in a steal offer without losing unserialized fields.
    pub fn travels(&self) -> bool {
        !self.is_suspect
            && !self.has_steps
            && self.failing_for.is_zero()
            && self.permit == Permit::None
            && self.spec.travels()
    }
}

/// Identifies a claim by its job and fencing token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Claim {
    /// The job.
    pub job: JobId,
    /// The token under which the claim is held.
    pub token: FencingToken,
}

/// The way in which an attempt ended.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AttemptEnd {
    /// The handler returned a result, as JSON text.
    Succeeded(Arc<str>),
    /// The handler succeeded, and its result was already committed in the handler's own
    /// transaction.
    Recorded(Arc<str>),
    /// The handler returned an error that can be retried.
    Retry {
        /// The error message.
        error: String,
        /// The delay before the next attempt. `None` uses the backoff of the retry policy.
        after: Option<Duration>,
    },
    /// The handler asked to run again later. This does not count as a failure.
    Snoozed {
        /// The reason that the handler gave.
        reason: String,
        /// The delay before the job runs again.
        delay: Duration,
        /// Set if meshwork itself has postponed the job.
        kind: Option<Postponement>,
    },
    /// The handler was not called because the node lacked a resource, such as a thread, or a flow
    /// is waiting to retry a step. The error is recorded, but the attempt does
    /// not count.
    NotStarted {
        /// The error message.
        error: String,
        /// The delay before the job runs again.
        delay: Duration,
        /// Set if meshwork itself has postponed the job.
        kind: Option<Postponement>,
    },
    /// The handler returned an error that must not be retried.
    Permanent(String),
    /// The arguments could not be decoded into the handler's argument type.
    BadArguments(String),
    /// The handler panicked.
    Panicked {
        /// The panic's message.
        message: String,
        /// The delay before the next attempt. `None` uses the backoff of the retry policy.
        after: Option<Duration>,
    },
    /// The handler exceeded its timeout and was dropped.
    TimedOut {
        /// The timeout that was exceeded.
        limit: Duration,
        /// The delay before the next attempt. `None` uses the backoff of the retry policy.
        after: Option<Duration>,
    },
    /// The job was cancelled, and the handler was dropped because it did not return by itself.
    Cancelled,
    /// The handler had begun, and stopped its work because the node is shutting down.
    Aborted(String),
    /// A flow hit a mistake in its code or input, rather than a business failure, and waits for an
    /// operator.
    Halted(String),
    /// The flow continues in a new run, whose start is already committed to the store.
    Continued,
    /// Wraps the result of an attempt in which a flow step reset the job's attempt count. The retry
    /// policy treats this attempt as the job's first.
    Renewed(Box<AttemptEnd>),
    /// The job has succeeded as the first job (the leader) of a
    /// [serial chunk](crate::store::jobs::serial_chunks). The chunk's results are already
    /// committed.
    Led {
        /// The result of the leader.
        result: Arc<str>,
        /// The other jobs of the chunk, each with its result and its run time.
        followers: Vec<(Arc<ClaimedJob>, Arc<str>, Duration)>,
    },
}

impl AttemptEnd {
    /// Returns the end of an attempt whose handler has panicked with `message`.
    pub fn panicked(message: String) -> Self {
        Self::Panicked { message, after: None }
    }

    /// Turns a panic into a permanent error. Flows and actors do not retry a panic, because they
    /// would replay the same input into the same code.
    #[must_use]
    pub fn with_final_panic(self) -> Self {
        match self {
            Self::Panicked { message, .. } => Self::Permanent(FatalMistake::panic(&message)),
            other => other,
        }
    }
}

/// The action to take on a job after an attempt has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Disposition {
    /// The job succeeded. The value is its result as JSON text.
    Succeeded(Arc<str>),
    /// The attempt failed, and the job will be retried.
    RetryAfter {
        /// The delay before the next attempt.
        delay: Duration,
        /// The error message.
        error: String,
    },
    /// The handler postponed the job. The attempt does not count and is not recorded as an error.
    Snoozed {
        /// The delay before the job runs again.
        delay: Duration,
        /// The reason that the handler gave.
        reason: String,
        /// Set if meshwork itself has postponed the job.
        kind: Option<Postponement>,
    },
    /// The attempt was aborted through no fault of the job. It does not count, and the job will run
    /// again.
    GivenUp {
        /// The delay before the job runs again.
        delay: Duration,
        /// A description of what happened.
        error: String,
        /// Set if meshwork itself has postponed the job.
        kind: Option<Postponement>,
    },
    /// The job failed permanently. The value is the error message.
    Dead(String),
    /// The job was interrupted through no fault of its own and must not run again. The value
    /// describes the interruption.
    Interrupted(String),
    /// The job was cancelled and has no result.
    Cancelled,
}

impl Disposition {
    /// Returns the cost of storing this disposition, in the units that limit the size of a commit.
    pub fn units(&self) -> usize {
        1 + self.text().len() / 1_024
    }

    /// Returns the delay before the job runs again, or `None` if the job has finished.
    pub fn delay(&self) -> Option<Duration> {
        match self {
            Self::RetryAfter { delay, .. }
            | Self::Snoozed { delay, .. }
            | Self::GivenUp { delay, .. } => Some(*delay),
            Self::Succeeded(_) | Self::Dead(_) | Self::Interrupted(_) | Self::Cancelled => None,
        }
    }

    /// Returns `true` if the handler or one of its steps has failed.
    pub fn is_failure(&self) -> bool {
        self.is_step_backoff() || matches!(self, Self::Dead(_) | Self::RetryAfter { .. })
    }

    /// Returns `true` if a flow waits for the next try of a step.
    pub fn is_step_backoff(&self) -> bool {
        self.postponement() == Some(Postponement::StepBackoff)
    }

    /// Returns why meshwork itself has postponed the job, if it has.
    pub fn postponement(&self) -> Option<Postponement> {
        match self {
            Self::Snoozed { kind, .. } | Self::GivenUp { kind, .. } => *kind,
            _ => None,
        }
    }

    /// Returns the job's final outcome, if it has finished, and the attempt's error, if any.
    /// `attempts` is the number of attempts made.
    pub fn into_outcome(self, attempts: u32) -> (Option<Recorded>, Option<String>) {
        match self {
            Self::Succeeded(result) => (Some(Recorded::Succeeded(result)), None),
            Self::Dead(error) => {
                (Some(Recorded::Dead { error: error.clone(), attempts }), Some(error))
            }
            Self::Interrupted(error) => {
                (Some(Recorded::Interrupted { error: error.clone(), attempts }), Some(error))
            }
            Self::Cancelled => (Some(Recorded::Cancelled), None),
            Self::Snoozed { .. } => (None, None),
            Self::RetryAfter { error, .. } | Self::GivenUp { error, .. } => (None, Some(error)),
        }
    }

    /// Returns the result or error message to record in the store. It is empty for a cancelled job.
    pub fn text(&self) -> &str {
        match self {
            Self::Succeeded(result) => result,
            Self::RetryAfter { error, .. }
            | Self::Snoozed { reason: error, .. }
            | Self::GivenUp { error, .. }
            | Self::Interrupted(error)
            | Self::Dead(error) => error,
            Self::Cancelled => "",
        }
    }
}

/// Truncates an error message to [`ERROR_BYTES_MAX`] bytes, at a character boundary.
pub(crate) fn truncate_error(mut error: String) -> String {
    if error.len() > ERROR_BYTES_MAX {
        let mut end = ERROR_BYTES_MAX - '…'.len_utf8();
        while !error.is_char_boundary(end) {
            end -= 1;
        }
        error.truncate(end);
        error.push('…');
    }
    error
}

/// The final outcome of a job, as recorded in the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Recorded {
    /// The job succeeded. The value is its result as JSON text.
    Succeeded(Arc<str>),
    /// The job failed permanently.
    Dead {
        /// The error message of the last attempt.
        error: String,
        /// The number of attempts made.
        attempts: u32,
    },
    /// The job's node stopped, crashed or lost its lease during an attempt, and the job is not
    /// allowed another attempt. The handler may have done none, some or all of its work.
    Interrupted {
        /// The error message that the store recorded when the job's last attempt was interrupted.
        error: String,
        /// The number of attempts that may have started.
        attempts: u32,
    },
    /// The job was cancelled before or while it ran.
    Cancelled,
    /// The job was not started before its [deadline](Terms::expires).
    Expired,
    /// The job never started, because a job that it [depends](Prerequisite::must_succeed) on did
    /// not succeed.
    DependencyFailed,
}

/// The reason stored with a final job state if the state alone does not determine the outcome. The
/// discriminants are stored in the database, and never change their meaning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum FinalCause {
    /// The job is dead because it was aborted, not because its handler failed.
    Interrupted = 1,
    /// The job was cancelled because it did not start before its deadline.
    Expired = 2,
    /// The job was cancelled because a prerequisite did not succeed.
    DependencyFailed = 3,
}

impl FinalCause {
    /// Returns the cause that is stored as `number`, or `None` if there is no such cause.
    pub const fn from_number(number: u8) -> Option<Self> {
        match number {
            1 => Some(Self::Interrupted),
            2 => Some(Self::Expired),
            3 => Some(Self::DependencyFailed),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_errors_are_truncated_at_a_char_boundary() {
        let Disposition::Dead(error) = RetryPolicy::default().decide(
            &JobId::new(),
            1,
            1,
            AttemptEnd::Permanent("é".repeat(5_000)),
        ) else {
            panic!("a permanent error is final");
        };
        assert!(error.len() <= ERROR_BYTES_MAX && error.ends_with('…'));
    }

    #[test]
    fn job_states_round_trip_through_their_stored_numbers() {
        for state in JobState::ALL {
            assert_eq!(JobState::from_number(state.number()), Some(state));
        }
        assert_eq!(JobState::from_number(8), None);
    }
}
