//! Limits over the whole mesh: their definitions, and the store requests that change and list them.
//!
//! A *rule* gives a [`Limit`] to every name that its [`LimitTarget`] matches. Each such name has a
//! *gate* of its own, so `partner/*` limits `partner/a` and `partner/b` separately. A job has to
//! pass the gates of its limit keys, tenant, queue and handler.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use serde::ser::SerializeMap;
use serde::{Deserialize, Serialize, Serializer};

use crate::id::{QueueName, Tenant};
use crate::job::JobSpec;
use crate::job::costs::{CostError, LimitCosts};
pub use crate::job::costs::{LIMIT_COUNT_MAX, LIMIT_KEY_RULE, excerpt, is_limit_key};
use crate::store::fair_queue::TrafficClass;
use crate::store::request::Request;

/// Identifies a gate: a limit key, tenant, queue or handler.
pub type Gate = (LimitScope, Arc<str>);

/// The maximum period of a mesh-wide rate limit. Third-party quotas are often stated per day.
pub const LIMIT_PERIOD_MAX: Duration = Duration::from_secs(86_400);

/// The property of a job that a mesh-wide limit applies to.
///
/// The discriminants are the numbers stored in the database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[repr(u8)]
#[non_exhaustive]
pub enum LimitScope {
    /// The job's limit keys, which `Enqueue::limit` and `Enqueue::limit_cost` set.
    Key = 0,
    /// The job's tenant.
    Tenant = 1,
    /// The job's queue.
    Queue = 2,
    /// The job's handler.
    Handler = 3,
}

impl LimitScope {
    /// All scopes, ordered by their numbers.
    #[doc(hidden)]
    pub const ALL: [Self; 4] = [Self::Key, Self::Tenant, Self::Queue, Self::Handler];

    /// Returns the lowercase name of the scope, as shown in command output and JSON.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Tenant => "tenant",
            Self::Queue => "queue",
            Self::Handler => "handler",
        }
    }

    /// Iterates over the names that `job` has in this scope. Only limit keys can be several.
    #[doc(hidden)]
    pub fn names(self, job: &JobSpec) -> impl Iterator<Item = &str> {
        let costs = job.terms.limit_costs.iter().filter(move |_| self == Self::Key);
        self.of(job).into_iter().chain(costs.flat_map(|it| it.iter().map(|(key, _)| key)))
    }

    /// Returns the name that `job` has in this scope, apart from limit keys with costs.
    #[doc(hidden)]
    pub fn of(self, job: &JobSpec) -> Option<&str> {
        match self {
            Self::Key => job.terms.limit.as_deref(),
            Self::Tenant => Some(job.tenant.as_str()),
            Self::Queue => {
                Some(job.terms.queue.as_ref().map_or(QueueName::DEFAULT, QueueName::as_str))
            }
            Self::Handler => Some(job.handler.as_str()),
        }
    }
}

/// The jobs that a mesh-wide limit applies to: a scope, and a name or prefix in it.
///
/// A pattern that ends with `*` matches every name with that prefix, and gives each name a limit of
/// its own. If several patterns match a name, the exact pattern applies. If none is exact, the
/// longest prefix applies.
///
/// A string converts to a pattern of limit keys.
///
/// # Examples
///
/// ```
/// # use meshwork_protocol::store::limits::rules::LimitTarget;
/// assert_eq!(LimitTarget::from("partner/*"), LimitTarget::key("partner/*"));
/// assert_eq!(LimitTarget::tenant("*").to_string(), "tenant *");
/// ```
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LimitTarget {
    /// The property of a job that the pattern is compared with.
    pub scope: LimitScope,
    /// A name, or a prefix followed by `*`.
    pub pattern: Arc<str>,
}

impl LimitTarget {
    /// Selects the names in `scope` that match `pattern`.
    pub fn new(scope: LimitScope, pattern: impl AsRef<str>) -> Self {
        Self { scope, pattern: pattern.as_ref().into() }
    }

    /// Selects jobs by their limit key.
    pub fn key(pattern: impl AsRef<str>) -> Self {
        Self::new(LimitScope::Key, pattern)
    }

    /// Selects jobs by their tenant.
    pub fn tenant(pattern: impl AsRef<str>) -> Self {
        Self::new(LimitScope::Tenant, pattern)
    }

    /// Selects jobs by their queue.
    pub fn queue(pattern: impl AsRef<str>) -> Self {
        Self::new(LimitScope::Queue, pattern)
    }

    /// Selects jobs by their handler.
    pub fn handler(pattern: impl AsRef<str>) -> Self {
        Self::new(LimitScope::Handler, pattern)
    }

    /// Returns the prefix, or `None` if the pattern is an exact name.
    pub fn prefix(&self) -> Option<&str> {
        self.pattern.strip_suffix('*')
    }

    /// Returns `true` if the pattern matches a name of its scope.
    pub(crate) fn matches(&self, name: &str) -> bool {
        self.prefix().map_or(name == &*self.pattern, |prefix| name.starts_with(prefix))
    }

    /// Checks that the pattern can match a name.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidLimit::Pattern`] or [`InvalidLimit::Wildcard`].
    pub fn check(&self) -> Result<(), InvalidLimit> {
        let name = self.prefix().unwrap_or(&self.pattern);
        let (is_valid, rule) = match self.scope {
            LimitScope::Key => (is_limit_key(name), LIMIT_KEY_RULE),
            // Tenants, queues and handlers have the same rules for names.
            _ => (Tenant::new(name).is_ok(), "1 to 64 bytes of visible text"),
        };
        if name.contains('*') {
            Err(InvalidLimit::Wildcard(excerpt(&self.pattern)))
        } else if is_valid || &*self.pattern == "*" {
            Ok(())
        } else {
            Err(InvalidLimit::Pattern { pattern: excerpt(&self.pattern), rule })
        }
    }
}

impl From<&str> for LimitTarget {
    fn from(pattern: &str) -> Self {
        Self::key(pattern)
    }
}

impl From<String> for LimitTarget {
    fn from(pattern: String) -> Self {
        Self::key(pattern)
    }
}

impl fmt::Display for LimitTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.scope.name(), self.pattern)
    }
}

/// A concurrency limit, a rate limit or both, over all nodes of the mesh.
///
/// Setting a limit changes only the values that it names. The other values stay as they were for
/// its target, or for the more general pattern that has applied to the target so far.
///
/// # Examples
///
/// ```
/// # use meshwork_protocol::store::limits::rules::Limit;
/// use std::time::Duration;
///
/// // Two jobs at a time, and ten starts per second, evenly spaced.
/// let limit = Limit::new().concurrency(2).rate(10, Duration::from_secs(1)).burst(1);
/// assert!(limit.check().is_ok());
/// ```
#[doc(alias = "throttle", alias = "global_concurrency")]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Limit {
    /// The maximum number of jobs that run at a time.
    pub concurrency: Option<u32>,
    /// The number of starts per period, and the period.
    pub rate: Option<(u32, Duration)>,
    /// The number of jobs that may start at once after an idle period. `None` means the number of
    /// starts that the rate allows per period.
    pub burst: Option<u32>,
    /// Whether a missing concurrency or rate removes the earlier value. Never set in a stored limit.
    pub(super) lifts_concurrency: bool,
    pub(super) lifts_rate: bool,
}

impl Limit {
    /// Returns a limit that names no value yet.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns a limit that removes both the concurrency limit and the rate limit. Setting it for a
    /// name exempts that name from the limit of a more general pattern.
    pub fn unlimited() -> Self {
        Self::new().without_concurrency().without_rate()
    }

    /// Removes the concurrency limit.
    #[must_use]
    pub fn without_concurrency(self) -> Self {
        Self { concurrency: None, lifts_concurrency: true, ..self }
    }

    /// Removes the rate limit and its burst.
    #[must_use]
    pub fn without_rate(self) -> Self {
        Self { rate: None, burst: None, lifts_rate: true, ..self }
    }

    /// Limits how many jobs run at a time. Must be between 1 and 1,000,000.
    #[must_use]
    pub fn concurrency(mut self, jobs: u32) -> Self {
        self.concurrency = Some(jobs);
        self
    }

    /// Limits how many attempts start per period, on average.
    ///
    /// `starts` must be between 1 and 1,000,000. `per` must be between 1 ms and 24 hours, and is
    /// rounded up to whole milliseconds. A job with a cost counts as that many starts.
    #[must_use]
    pub fn rate(mut self, starts: u32, per: Duration) -> Self {
        let ms = u64::try_from(per.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX);
        self.rate = Some((starts, Duration::from_millis(ms)));
        self
    }

    /// Sets how many jobs may start at once after an idle period. Must be between 1 and 1,000,000.
    /// Defaults to the `starts` of the [rate](Self::rate()).
    ///
    /// No span of time has more starts than the rate allows in that time, plus the burst. Use 1 to
    /// space the starts evenly.
    #[must_use]
    pub fn burst(mut self, starts: u32) -> Self {
        self.burst = Some(starts);
        self
    }

    /// Checks that the values are in range.
    ///
    /// # Errors
    ///
    /// Returns an error for the first value that is out of range.
    pub fn check(&self) -> Result<(), InvalidLimit> {
        let starts = self.rate.map(|(starts, _)| starts);
        let counts = [("concurrency", self.concurrency), ("rate", starts), ("burst", self.burst)];
        for (what, count) in counts {
            if let Some(value) = count.filter(|count| !(1..=LIMIT_COUNT_MAX).contains(count)) {
                return Err(InvalidLimit::Count { what, value });
            }
        }
        match self.rate {
            Some((_, per)) if !(Duration::from_millis(1)..=LIMIT_PERIOD_MAX).contains(&per) => {
                Err(InvalidLimit::Period(per))
            }
            None if self.burst.is_some() => Err(InvalidLimit::BurstWithoutRate),
            _ => Ok(()),
        }
    }
}

/// Serializes the limit as `concurrency`, `rate`, `per_ms` and `burst`, each a number or null.
impl Serialize for Limit {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let starts = self.rate.map(|(starts, _)| starts);
        let mut map = serializer.serialize_map(Some(4))?;
        map.serialize_entry("concurrency", &self.concurrency)?;
        map.serialize_entry("rate", &starts)?;
        map.serialize_entry("per_ms", &self.rate.map(|(_, per)| per.as_millis() as u64))?;
        map.serialize_entry("burst", &self.burst.or(starts))?;
        map.end()
    }
}

/// The error returned when a mesh-wide limit, its pattern or a pause is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidLimit {
    /// The concurrency, rate or burst is not between 1 and 1,000,000.
    #[error(
        "{what} is {value}, must be 1 to {LIMIT_COUNT_MAX}; to stop jobs entirely, pause their queue, tenant or limit key"
    )]
    Count {
        /// The name of the value.
        what: &'static str,
        /// The rejected value.
        value: u32,
    },
    /// The period of the rate is not between 1 ms and 24 hours.
    #[error("the rate's period is {0:?}, must be between 1 ms and 24 hours")]
    Period(Duration),
    /// A burst was set without a rate.
    #[error("a burst needs a rate; set a rate too, or leave out the burst")]
    BurstWithoutRate,
    /// The limit neither sets nor removes a value.
    #[error("no value is given; set a concurrency or a rate, or use `Limit::unlimited()`")]
    Empty,
    /// The pattern cannot match any name of its scope.
    #[error("{pattern:?} is not a valid pattern; use {rule}, optionally followed by `*`")]
    Pattern {
        /// The beginning of the rejected pattern.
        pattern: String,
        /// A description of the valid names.
        rule: &'static str,
    },
    /// The pattern has a `*` before its end.
    #[error("{0:?} is not a valid pattern; `*` is allowed only once, at the end")]
    Wildcard(String),
    /// The name of a paused limit key or tenant is invalid, or is a pattern.
    #[error("{name:?} cannot be paused or resumed; use {rule}")]
    PausedName {
        /// The beginning of the rejected name.
        name: String,
        /// A description of the valid names.
        rule: &'static str,
    },
    /// The time of a pause is longer than 365 days.
    #[error("the pause is {0:?}, must be at most 365 days; give no time to pause until resumed")]
    PauseTime(Duration),
}

/// Sets or removes a rule. The caller has checked the target and the limit.
///
/// Running jobs are not affected. Unstarted claims are revoked if the changed rule applies to their
/// jobs, and every later claim obeys the new rule.
#[derive(Clone, Debug)]
pub struct SetLimit {
    /// The names that the rule applies to.
    pub target: LimitTarget,
    /// The limit of each name, or `None` to remove the rule.
    pub limit: Option<Limit>,
    /// Whether this is a default from a node's builder. A default never replaces a rule that was
    /// set at run time.
    pub is_default: bool,
}

impl Request for SetLimit {
    /// Whether the stored rule changed.
    type Response = bool;
    const CLASS: TrafficClass = TrafficClass::Control;
}

/// Checks the costs of new jobs against the bursts of their keys. Reads only the rules.
#[derive(Clone, Debug)]
pub struct CheckCosts {
    /// The costs of each job.
    pub costs: Vec<LimitCosts>,
}

impl Request for CheckCosts {
    /// An error for the first cost that can never fit.
    type Response = Result<(), CostError>;
}

/// Lists the rules with their use and backlog.
#[derive(Clone, Copy, Debug)]
pub struct ListLimits {
    /// The maximum number of waiting jobs to count, over all rules. If there are more, the store
    /// chooses which to count.
    pub waiting_max: Option<u32>,
}

impl ListLimits {
    /// Counts all waiting jobs, which takes longer the more there are.
    pub const EXACT: Self = Self { waiting_max: None };

    /// Marks `statuses` as cut short if the count of `waiting` jobs has reached the maximum.
    pub fn mark(self, statuses: &mut [LimitStatus], waiting: u64) {
        let is_cut_short = self.waiting_max.is_some_and(|max| waiting >= u64::from(max));
        for status in statuses {
            status.is_cut_short = is_cut_short;
        }
    }
}

impl Request for ListLimits {
    /// The rules, ordered by target.
    type Response = Vec<LimitStatus>;
}

/// The most names that a [`LimitStatus`] lists.
pub const LISTED_NAMES_MAX: usize = 10;

/// A stored limit, with its current use and backlog.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct LimitStatus {
    /// The names that the limit applies to.
    #[serde(flatten)]
    pub target: LimitTarget,
    /// The limit of each name.
    #[serde(flatten)]
    pub limit: Limit,
    /// Whether the limit is a default from a node's builder, and was not set at run time.
    pub is_default: bool,
    /// The number of jobs that are claimed or running, over all names.
    pub in_use: u64,
    /// The number of due jobs that are not claimed yet, over all names.
    pub waiting: u64,
    /// Up to ten names that have claimed, running or waiting jobs: the longest backlog first, then
    /// the highest use, then by name.
    pub busiest: Vec<LimitUse>,
    /// Whether more jobs may be waiting than were counted.
    #[doc(hidden)]
    #[serde(skip)]
    pub is_cut_short: bool,
}

/// The use and backlog of one name under a limit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct LimitUse {
    /// The limit key, tenant, queue or handler.
    pub name: Arc<str>,
    /// The number of its jobs that are claimed or running.
    pub in_use: u64,
    /// The number of its due jobs that are not claimed yet.
    pub waiting: u64,
}

impl LimitStatus {
    /// Creates the status of a rule that has no jobs.
    #[doc(hidden)]
    pub fn new(target: LimitTarget, limit: Limit, is_default: bool) -> Self {
        Self {
            target,
            limit,
            is_default,
            in_use: 0,
            waiting: 0,
            busiest: Vec::new(),
            is_cut_short: false,
        }
    }

    /// Adds the jobs of one name, which must not have been added before.
    #[doc(hidden)]
    pub fn add(&mut self, name: &str, in_use: u64, waiting: u64) {
        self.in_use += in_use;
        self.waiting += waiting;
        let is_ahead = |it: &LimitUse| (it.waiting, it.in_use, name) > (waiting, in_use, &it.name);
        let position = self.busiest.partition_point(is_ahead);
        if position < LISTED_NAMES_MAX && in_use + waiting > 0 {
            self.busiest.insert(position, LimitUse { name: name.into(), in_use, waiting });
            self.busiest.truncate(LISTED_NAMES_MAX);
        }
    }
}
