//! Jobs: what is accepted, what is claimed, and what an attempt's end means.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use serde::de::Visitor;
use serde::{Deserialize, Deserializer, Serialize};

use crate::backoff::{backoff, spread};
use crate::id::{FencingToken, Generation, HandlerName, JobId, NodeId, QueueName, Tenant};
use crate::limits::ERROR_BYTES_MAX;
use crate::trace::TraceContext;

/// Everything about a job that never changes after it was accepted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobSpec {
    /// Its id.
    pub id: JobId,
    /// Who runs it.
    pub handler: HandlerName,
    /// Its arguments, as JSON text.
    #[serde(deserialize_with = "shared_text")]
    pub arguments: Arc<str>,
    /// Places it on the hash ring; without one it belongs to the node that accepted it.
    #[serde(default, deserialize_with = "optional_text")]
    pub key: Option<Arc<str>>,
    /// The tenant that it belongs to.
    pub tenant: Tenant,
    /// Higher runs first.
    pub priority: i16,
    /// When it is due.
    pub due: Due,
    /// Attempts before it is given up, at least 1.
    pub max_attempts: u32,
    /// Never given to a thief.
    pub pinned: bool,
    /// The node that accepted it, and awaits its outcome if anyone does.
    pub origin: NodeId,
    /// When it was accepted, in milliseconds since the Unix epoch, for people to read.
    pub enqueued_ms: u64,
    /// What it has in place of its handler's options. It does not travel: a job that has any is
    /// offered by its claim, and read from the store.
    #[serde(skip)]
    pub overrides: Overrides,
    /// How it may be run. It does not travel either.
    #[serde(skip)]
    pub terms: Terms,
}

impl JobSpec {
    /// Whether an offer to a thief can hold all of this.
    pub fn travels(&self) -> bool {
        self.overrides.is_empty() && self.terms == Terms::default()
    }

    /// What becomes of the job when its lease ran out under a handler that had begun: no attempt has
    /// failed, but a job that runs at most once has had its only one.
    pub fn cut_off(&self, error: String, delay: Duration) -> Disposition {
        if self.terms.at_most_once {
            Disposition::Interrupted(error)
        } else {
            Disposition::GivenUp { delay, error }
        }
    }
}

/// What a job asks of everyone who may run it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Terms {
    /// Never begun again where it may have begun, whatever has cut it off.
    pub at_most_once: bool,
    /// Of its tenant's jobs of its handler with this key, one at most is not final: while there is one, no
    /// other is inserted.
    pub unique: Option<Arc<str>>,
    /// When it is cancelled if no handler has begun it by then.
    pub expires: Option<Due>,
    /// The jobs of its tenant with this key run one after another, in the order in which they were
    /// inserted: it is not due before those ahead of it have ended.
    pub serial: Option<Arc<str>>,
    /// The queue that it waits in; `None` for [the one](QueueName::default_queue) of jobs that name none, never
    /// its name.
    pub queue: Option<QueueName>,
    /// What its attempts are part of, for who traces them.
    pub trace: Option<TraceContext>,
    /// The jobs that it waits for, which are stored before it: it is not due before all of them have ended. Only
    /// what is to be inserted has them; from then on they are the store's to know.
    pub after: Option<Arc<[Prerequisite]>>,
}

/// A job that another waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Prerequisite {
    /// Its id.
    pub job: JobId,
    /// Whether the other depends on it: where it ends without success, that ends too, and never begins.
    pub must_succeed: bool,
}

impl Terms {
    /// Whether a job may be started by its insert: it asks nothing of the store, nor of who begins it.
    pub fn may_start_at_once(&self) -> bool {
        let Self { at_most_once, unique, expires, serial, after, trace: _, queue: _ } = self;
        !at_most_once
            && unique.is_none()
            && expires.is_none()
            && serial.is_none()
            && after.is_none()
    }

    /// The jobs that it waits for.
    pub fn prerequisites(&self) -> &[Prerequisite] {
        self.after.as_deref().unwrap_or_default()
    }

    /// The attempts that a job has which is to have `max`.
    pub fn attempts(&self, max: u32) -> u32 {
        if self.at_most_once { max.min(1) } else { max }
    }
}

/// When a job is due, or expires.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Due {
    /// As soon as it is accepted.
    #[default]
    AtOnce,
    /// Not before a time of day, which is what the store's clock says it is.
    At {
        /// Milliseconds since the Unix epoch.
        unix_ms: u64,
    },
    /// Not before a delay has passed since it was accepted, whatever is done to the time of day
    /// meanwhile.
    After {
        /// The delay in milliseconds.
        ms: u64,
    },
}

/// What one job has in place of the options of its handler.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Overrides {
    /// How failed attempts are repeated.
    pub retry: Option<RetryPolicy>,
    /// Time that an attempt has, at least 1 ms.
    pub timeout: Option<Duration>,
}

impl Overrides {
    /// Whether it has none.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Reads a text from where it lies: a length that only announces one allocates nothing.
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

/// A job that some owner may run, by the right of its token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClaimedJob {
    /// The job.
    pub spec: Arc<JobSpec>,
    /// The right to it; every write to the job names it.
    pub token: FencingToken,
    /// The attempt that the next run will be: 1 for the first.
    pub attempt: u32,
    /// How long it had been due when the store gave it out, by the store's steady clock. It does not travel:
    /// zero for what came from another node.
    #[serde(skip)]
    pub due_for: Duration,
    /// The generation of this node that has started it, where its start is on record already: its handler may
    /// run under no other. It does not travel, for nobody offers such a job.
    #[serde(skip)]
    pub started_in: Option<Generation>,
    /// Whether its node crashed when it ran last, beside others: it is begun alone, so that the next crash says
    /// whose doing it is. It does not travel either.
    #[serde(skip)]
    pub is_suspect: bool,
}

impl ClaimedJob {
    /// What follows from this end of its attempt, by its own policy or else by that of its handler.
    pub fn disposition(&self, of_handler: RetryPolicy, end: AttemptEnd) -> Disposition {
        let policy = self.spec.overrides.retry.unwrap_or(of_handler);
        match policy.decide(&self.spec.id, self.attempt, self.spec.max_attempts, end) {
            Disposition::GivenUp { delay, error } => self.spec.cut_off(error, delay),
            disposition => disposition,
        }
    }

    /// How long it has been due, after `in_deque` in this node's deque.
    ///
    /// A victim does not tell how long it has held a job. So for one that was stolen, `now_ms` is the time of day: the
    /// first attempt of a job that was due at once counts from its acceptance, any other from the steal.
    pub fn wait(&self, in_deque: Duration, now_ms: Option<u64>) -> Duration {
        let JobSpec { due, terms, enqueued_ms, .. } = &*self.spec;
        let was_due = *due == Due::AtOnce && terms.serial.is_none() && terms.after.is_none();
        let now_ms = now_ms.filter(|_| was_due && self.attempt == 1).unwrap_or(0);
        (self.due_for + in_deque).max(Duration::from_millis(now_ms.saturating_sub(*enqueued_ms)))
    }

    /// Names the claim in a message to the store or to a peer.
    pub fn claim(&self) -> Claim {
        Claim { job: self.spec.id, token: self.token }
    }

    /// Whether its claim may start it as well: it asks nothing of who begins it.
    pub fn may_start_at_once(&self) -> bool {
        !self.is_suspect && self.spec.terms.may_start_at_once()
    }

    /// Whether an offer to a thief can hold all of it.
    pub fn travels(&self) -> bool {
        !self.is_suspect && self.spec.travels()
    }
}

/// A claim by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Claim {
    /// The job.
    pub job: JobId,
    /// The token under which the claim is held.
    pub token: FencingToken,
}

/// The state of a job in the store. The numbers are the store's and never change their meaning.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[repr(u8)]
#[non_exhaustive]
pub enum JobState {
    /// Not due yet, behind another job of its [serial key](Terms::serial), or [after](Terms::after) others that
    /// have not ended.
    Scheduled = 0,
    /// Due, and nobody's.
    Queued = 1,
    /// In a node's deque, or on the way to one.
    Claimed = 2,
    /// A handler was started.
    Running = 3,
    /// Final: it returned a result.
    Succeeded = 4,
    /// An attempt failed; the next is due after a delay.
    Failed = 5,
    /// Final: it failed for good.
    Dead = 6,
    /// Final: withdrawn before it ran, or while it did.
    Cancelled = 7,
}

impl JobState {
    /// Every state, in the order of their numbers.
    pub const ALL: [Self; 8] = [
        Self::Scheduled,
        Self::Queued,
        Self::Claimed,
        Self::Running,
        Self::Succeeded,
        Self::Failed,
        Self::Dead,
        Self::Cancelled,
    ];

    /// The state with this number.
    pub fn from_number(n: u8) -> Option<Self> {
        Self::ALL.get(usize::from(n)).copied()
    }

    /// Its number in the store.
    pub const fn number(self) -> u8 {
        self as u8
    }

    /// Whether nothing follows it.
    pub const fn is_final(self) -> bool {
        matches!(self, Self::Succeeded | Self::Dead | Self::Cancelled)
    }

    /// Its name, as tables show it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Scheduled => "scheduled",
            Self::Queued => "queued",
            Self::Claimed => "claimed",
            Self::Running => "running",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Dead => "dead",
            Self::Cancelled => "cancelled",
        }
    }
}

impl fmt::Display for JobState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// How one attempt ended.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AttemptEnd {
    /// The handler returned a result, as JSON text.
    Succeeded(Arc<str>),
    /// As [`Succeeded`](Self::Succeeded), and the store has it on record already: it was committed together
    /// with what the handler did.
    Recorded(Arc<str>),
    /// The handler asked for another attempt.
    Retry {
        /// The error, as text.
        error: String,
        /// Not before this long from now; without it the policy's backoff.
        after: Option<Duration>,
    },
    /// The handler has left off, and goes on later: nothing has failed.
    Snoozed {
        /// Why, as text.
        reason: String,
        /// Not before this long from now.
        delay: Duration,
    },
    /// The handler says that no attempt will succeed.
    Permanent(String),
    /// The arguments are not what the handler takes.
    BadArguments(String),
    /// The handler panicked.
    Panicked(String),
    /// The handler did not return in time, and was dropped.
    TimedOut {
        /// The time that it had.
        limit: Duration,
        /// As of [`Retry`](Self::Retry).
        after: Option<Duration>,
    },
    /// Somebody has cancelled the job, and the handler was dropped, for it did not return by itself.
    Cancelled,
}

/// What becomes of a job after an attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Disposition {
    /// Final: it succeeded, with this JSON text.
    Succeeded(Arc<str>),
    /// Another attempt, this long from now.
    RetryAfter {
        /// The delay.
        delay: Duration,
        /// The error, as text.
        error: String,
    },
    /// It was given up without its own doing: the attempt does not count, and the next is due this long
    /// from now.
    GivenUp {
        /// The delay.
        delay: Duration,
        /// What happened, as text.
        error: String,
    },
    /// Final: it failed, for this reason.
    Dead(String),
    /// Final: it was cut off without its own doing, in this way, and must not be begun again.
    Interrupted(String),
    /// Final: somebody has cancelled it, and it has no result.
    Cancelled,
}

impl Disposition {
    /// The result or the error that goes on record.
    pub fn text(&self) -> &str {
        match self {
            Self::Succeeded(result) => result,
            Self::RetryAfter { error, .. }
            | Self::GivenUp { error, .. }
            | Self::Interrupted(error)
            | Self::Dead(error) => error,
            Self::Cancelled => "",
        }
    }
}

/// How often and how fast a job is tried again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetryPolicy {
    /// Delay after the first failed attempt; it doubles with each further one. Up to a quarter of it is left
    /// out, as the job decides.
    pub backoff: Duration,
    /// The delay grows no further than this.
    pub backoff_max: Duration,
}

impl Default for RetryPolicy {
    fn default() -> Self {
        Self { backoff: Duration::from_secs(1), backoff_max: Duration::from_secs(3_600) }
    }
}

impl RetryPolicy {
    /// What becomes of `job` whose attempt number `attempt` of `max_attempts` ended so.
    ///
    /// A panic is a bug and bad arguments stay bad: neither is tried again. A time-out is tried
    /// again, like a handler's own request. What was snoozed is no attempt, however often.
    pub fn decide(
        &self,
        job: &JobId,
        attempt: u32,
        max_attempts: u32,
        end: AttemptEnd,
    ) -> Disposition {
        let (error, after) = match end {
            AttemptEnd::Succeeded(result) | AttemptEnd::Recorded(result) => {
                return Disposition::Succeeded(result);
            }
            AttemptEnd::Permanent(error) => return Disposition::Dead(cut(error)),
            AttemptEnd::BadArguments(error) => {
                return Disposition::Dead(cut(format!("failed to decode the arguments: {error}")));
            }
            AttemptEnd::Panicked(error) => {
                return Disposition::Dead(cut(format!("handler panicked: {error}")));
            }
            AttemptEnd::Cancelled => return Disposition::Cancelled,
            AttemptEnd::Snoozed { reason, delay } => {
                return Disposition::GivenUp { delay, error: cut(reason) };
            }
            AttemptEnd::TimedOut { limit, after } => {
                (format!("handler timed out after {limit:?}"), after)
            }
            AttemptEnd::Retry { error, after } => (error, after),
        };
        if attempt >= max_attempts {
            let error = if max_attempts > 1 {
                format!("{error} (attempt {attempt} of {max_attempts})")
            } else {
                error
            };
            return Disposition::Dead(cut(error));
        }
        let failures = attempt.saturating_sub(1);
        let delay = after.unwrap_or_else(|| {
            spread(backoff(self.backoff, failures, self.backoff_max), job, attempt)
        });
        Disposition::RetryAfter { delay, error: cut(error) }
    }
}

/// Cuts an error to its bound, at a character.
fn cut(mut error: String) -> String {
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

/// The outcome of a job: its final state, as it is recorded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Recorded {
    /// It returned this JSON text.
    Succeeded(Arc<str>),
    /// It failed for good.
    Dead {
        /// The error, as text.
        error: String,
        /// After how many attempts.
        attempts: u32,
    },
    /// Its node ended or fell silent while it may have run, and it has no attempt left. How far its
    /// handler came is not known.
    Interrupted {
        /// What happened, as text.
        error: String,
        /// Attempts that may have begun.
        attempts: u32,
    },
    /// It was withdrawn before it ran, or while it did.
    Cancelled,
    /// No handler had begun it by the time that it was to begin by.
    Expired,
    /// A job that it [depends](Prerequisite::must_succeed) on has not succeeded, so it never began.
    DependencyFailed,
}

/// What a store has on record beside a final state, where that alone does not tell the outcome. The
/// numbers are those of a database, and never change their meaning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Cause {
    /// Of a dead job: it was cut off, and did not fail.
    Interrupted = 1,
    /// Of a cancelled job: nobody has withdrawn it, it was too late to begin it.
    Expired = 2,
    /// Of a cancelled job: what it depends on has not succeeded.
    DependencyFailed = 3,
}

impl Cause {
    /// By its number; `None` for any other.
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

    fn retry(error: &str) -> AttemptEnd {
        AttemptEnd::Retry { error: error.into(), after: None }
    }

    fn timed_out(after: Option<Duration>) -> AttemptEnd {
        AttemptEnd::TimedOut { limit: Duration::from_secs(1), after }
    }

    #[test]
    fn retries_back_off_by_doubling_up_to_the_cap_and_then_end() {
        let policy =
            RetryPolicy { backoff: Duration::from_secs(1), backoff_max: Duration::from_secs(5) };
        let id = JobId::from_parts(7, [0; 10]);
        let delays: Vec<_> = (1..6)
            .map(|attempt| match policy.decide(&id, attempt, 5, retry("io")) {
                Disposition::RetryAfter { delay, .. } => Some(delay),
                _ => None,
            })
            .collect();
        let delay = |secs, attempt| Some(spread(Duration::from_secs(secs), &id, attempt));
        assert_eq!(delays, [delay(1, 1), delay(2, 2), delay(4, 3), delay(5, 4), None]);
        assert_eq!(
            policy.decide(&id, 5, 5, retry("io")),
            Disposition::Dead("io (attempt 5 of 5)".into())
        );
    }

    #[test]
    fn what_cannot_succeed_is_not_tried_again() {
        let policy = RetryPolicy::default();
        for (end, says) in [
            (AttemptEnd::Permanent("no such file".into()), "no such file"),
            (
                AttemptEnd::BadArguments("missing field".into()),
                "failed to decode the arguments: missing field",
            ),
            (AttemptEnd::Panicked("boom".into()), "handler panicked: boom"),
        ] {
            assert_eq!(policy.decide(&JobId::new(), 1, 10, end), Disposition::Dead(says.into()));
        }
        assert!(matches!(
            policy.decide(&JobId::new(), 1, 2, timed_out(None)),
            Disposition::RetryAfter { .. }
        ));
    }

    #[test]
    fn a_pause_of_its_own_is_kept_to_and_a_snooze_is_no_attempt() {
        let (policy, pause) = (RetryPolicy::default(), Duration::from_millis(70));
        let error = "handler timed out after 1s".to_owned();
        assert_eq!(
            policy.decide(&JobId::new(), 1, 2, timed_out(Some(pause))),
            Disposition::RetryAfter { delay: pause, error }
        );
        let snoozed = AttemptEnd::Snoozed { reason: "not paid yet".into(), delay: pause };
        assert_eq!(
            policy.decide(&JobId::new(), 2, 2, snoozed),
            Disposition::GivenUp { delay: pause, error: "not paid yet".into() },
            "also where it would be the last"
        );
    }

    #[test]
    fn long_errors_are_cut_at_a_character() {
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
    fn state_numbers_read_back() {
        for state in JobState::ALL {
            assert_eq!(JobState::from_number(state.number()), Some(state));
        }
        assert_eq!(JobState::from_number(8), None);
    }
}
