//! Per-job-type options: attempts, timeout, backoff, concurrency and rate limits.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use meshwork_protocol::dispatch::executor::ChunkRule;
use meshwork_protocol::fair::{Limits, Rate};
use meshwork_protocol::job::retries::{RETRY_PERIOD_DEFAULT, UNCOUNTED};
use meshwork_protocol::job::{HandlerRetries, JobSpec, RetryPolicy};

/// The retry, timeout, concurrency and rate settings for one job type.
///
/// Pass the options to [`MeshBuilder::job_with`](crate::MeshBuilder::job_with). An individual job can
/// override the attempts, timeout and backoff through [`Enqueue`](crate::Enqueue).
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use meshwork::prelude::*;
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// # struct SendMail;
/// # impl Job for SendMail { const NAME: &'static str = "send_mail"; type Output = (); }
/// # async fn send_mail(_: SendMail) -> Result<(), JobError> { Ok(()) }
///
/// let options = JobOptions::new()
///     .max_attempts(10)
///     .timeout(Duration::from_secs(30))
///     .concurrency(4)
///     .rate(100, Duration::from_secs(60));
/// let node = Mesh::builder("worker-1").job_with(send_mail, options);
/// ```
#[derive(Clone, Debug)]
pub struct JobOptions {
    max_attempts: u32,
    /// The options that the user has set.
    named: AttemptOptions,
    /// The values of the other options, which depend on the kind of handler.
    defaults: AttemptDefaults,
    backoff_by: Option<BackoffBy>,
    limits: Limits,
    /// The handler enforces all timeouts itself, so the node enforces none.
    pub(crate) is_self_timed: bool,
    pub(crate) version: u32,
    pub(crate) chunk: ChunkRule,
}

#[derive(Clone, Copy, Debug, Default)]
struct AttemptOptions {
    timeout: Option<Option<Duration>>,
    policy: Option<RetryPolicy>,
    period: Option<Duration>,
}

#[derive(Clone, Copy, Debug)]
struct AttemptDefaults {
    timeout: Duration,
    retries: HandlerRetries,
}

/// A function that computes the backoff from the number of the failed attempt.
#[derive(Clone)]
struct BackoffBy(Arc<dyn Fn(u32) -> Duration + Send + Sync>);

impl fmt::Debug for BackoffBy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("BackoffBy")
    }
}

/// The default of [`JobOptions::timeout`].
pub(crate) const TIMEOUT_DEFAULT: Duration = Duration::from_secs(15 * 60);

impl Default for JobOptions {
    fn default() -> Self {
        Self {
            max_attempts: UNCOUNTED,
            named: AttemptOptions::default(),
            defaults: AttemptDefaults {
                timeout: TIMEOUT_DEFAULT,
                retries: HandlerRetries {
                    policy: RetryPolicy::default(),
                    period: Some(RETRY_PERIOD_DEFAULT),
                },
            },
            backoff_by: None,
            limits: Limits::default(),
            is_self_timed: false,
            version: 0,
            chunk: ChunkRule { max_jobs: 100, max_wait: Duration::from_millis(100) },
        }
    }
}

impl JobOptions {
    /// Returns the default options.
    ///
    /// A failing job is retried for three days, and each attempt may take 15 minutes. The backoff starts at 1 s and doubles up to one
    /// hour. There is no concurrency limit and no rate limit.
    pub fn new() -> Self {
        Self::default()
    }

    /// Limits the retries by a count, in place of [a time](Self::retry_for). Must be at least 1.
    ///
    /// With one attempt, only a manual retry by its id repeats a failed or interrupted job.
    ///
    /// The limit is copied into each job when it is enqueued. A node that registers the handler uses
    /// its own setting. Jobs from any other node, a `Client`, SQL or the command line get the setting
    /// of the live node that registered the handler last.
    /// [`Enqueue::max_attempts`](crate::Enqueue::max_attempts) overrides this option.
    #[must_use]
    pub fn max_attempts(mut self, attempts: u32) -> Self {
        self.max_attempts = attempts;
        self
    }

    /// Retries a failing job for `period`, in place of [a count](Self::max_attempts). Defaults to three
    /// days.
    ///
    /// The period begins with the first failure, and begins again after a snooze. The first attempt
    /// after it is the last. In a flow, each step has its own period.
    ///
    /// # Examples
    ///
    /// ```
    /// # use std::time::Duration;
    /// let options = meshwork::JobOptions::new().retry_for(Duration::from_hours(6));
    /// ```
    #[must_use]
    pub fn retry_for(mut self, period: Duration) -> Self {
        (self.max_attempts, self.named.period) = (UNCOUNTED, Some(period));
        self
    }

    /// Sets the version of the handler. Defaults to 0. Raise it when you make a change that must
    /// not affect flows that have already started.
    ///
    /// A flow keeps the version with which its run began, and reads it with
    /// [`FlowContext::version`](crate::flows::FlowContext::version). Storing the version takes one commit
    /// per run. A node with a lower version leaves the flow to other nodes. If no other node can
    /// run the flow, the flow halts.
    #[must_use]
    pub fn version(mut self, version: u32) -> Self {
        self.version = version;
        self
    }

    /// Sets when a [batch handler](crate::MeshBuilder::job_chunked) is called: once a node has `max_jobs`
    /// jobs of one tenant, or the first of them has waited there for `max_wait`.
    ///
    /// The limits are 1 to 1,024 jobs and 60 s, and the defaults are 100 jobs and 100 ms. A call
    /// also has at most about 4 MiB of arguments. Jobs under a mesh-wide limit wait for at most 1
    /// s, because they hold its permits. The jobs start only when the wait is over. Other handlers
    /// ignore this option.
    #[must_use]
    pub fn chunk(mut self, max_jobs: usize, max_wait: Duration) -> Self {
        self.chunk = ChunkRule { max_jobs, max_wait };
        self
    }

    /// Sets the time limit for one attempt. Defaults to 15 minutes.
    ///
    /// An attempt that exceeds the limit counts as failed. An async handler is aborted at its next
    /// `.await`. A blocking handler cannot be aborted, so it keeps its thread until it returns. If its job has a
    /// unique, serial, debounce or limit key, the attempt ends only then.
    #[must_use]
    pub fn timeout(mut self, limit: Duration) -> Self {
        self.named.timeout = Some(Some(limit));
        self
    }

    /// Removes the time limit, so that an attempt can run indefinitely.
    #[must_use]
    pub fn no_timeout(mut self) -> Self {
        self.named.timeout = Some(None);
        self
    }

    /// Sets an exponential backoff between attempts. Defaults to 1 s for `first` and one hour for `max`.
    ///
    /// The delay is `first` after the first failed attempt, and doubles after each further failure, up
    /// to `max`. Jitter shortens each delay by up to 25%, so that jobs that failed together are not all
    /// retried together.
    #[must_use]
    pub fn backoff(mut self, first: Duration, max: Duration) -> Self {
        self.named.policy = Some(RetryPolicy { backoff: first, backoff_max: max });
        self.backoff_by = None;
        self
    }

    /// Sets a function that computes the delay before a retry, replacing the exponential backoff.
    ///
    /// The function receives the number of the failed attempt, starting at 1. No jitter is applied to
    /// its result. [`Enqueue::backoff`](crate::Enqueue::backoff) overrides this option.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use meshwork::JobOptions;
    ///
    /// // Retry immediately, then after a minute, then every hour.
    /// let delays = [0, 60].map(Duration::from_secs);
    /// let hour = Duration::from_secs(3_600);
    /// let options = JobOptions::new()
    ///     .backoff_by(move |attempt| *delays.get(attempt as usize - 1).unwrap_or(&hour));
    /// ```
    #[must_use]
    pub fn backoff_by(mut self, delay: impl Fn(u32) -> Duration + Send + Sync + 'static) -> Self {
        self.backoff_by = Some(BackoffBy(Arc::new(delay)));
        self
    }

    /// Limits how many jobs of this type run concurrently on each node. Must be at least 1.
    ///
    /// By default, only the node's number of [`slots`](crate::MeshBuilder::slots) limits them. For
    /// a batch handler, each job counts while it waits for its chunk to fill, and while the chunk
    /// runs.
    #[must_use]
    pub fn concurrency(mut self, jobs: u32) -> Self {
        self.limits.concurrency = Some(jobs);
        self
    }

    /// Limits each node to starting `max` jobs of this type per interval `per`, on average.
    ///
    /// `per` must be between 1 ms and one hour. The limit allows bursts, like a token bucket: after
    /// an idle period, `max` jobs can start at once. Further jobs then start at the average rate,
    /// so up to twice `max` can start within one interval. By default there is no rate limit.
    #[doc(alias = "rate_limit", alias = "throttle")]
    #[must_use]
    pub fn rate(mut self, max: u32, per: Duration) -> Self {
        self.limits.rate = Some(Rate { max, per });
        self
    }

    pub(crate) fn limits(&self) -> Limits {
        self.limits
    }

    pub(crate) fn attempts(&self) -> u32 {
        self.max_attempts
    }

    /// Returns the timeout that the node enforces on an attempt of `job`.
    pub(crate) fn limit(&self, job: &JobSpec) -> Option<Duration> {
        let of_handler = self.named.timeout.unwrap_or(Some(self.defaults.timeout));
        job.overrides.timeout.or(of_handler).filter(|_| !self.is_self_timed)
    }

    pub(crate) fn retries(&self) -> HandlerRetries {
        let HandlerRetries { policy, period } = self.defaults.retries;
        HandlerRetries {
            policy: self.named.policy.unwrap_or(policy),
            period: self.named.period.or(period),
        }
    }

    /// Gives the options that were not set the defaults for an actor's messages. A failing message
    /// blocks its actor, so it is retried soon, and never skipped.
    pub(crate) fn for_messages(mut self) -> Self {
        let policy = RetryPolicy {
            backoff: Duration::from_millis(50),
            backoff_max: Duration::from_secs(10),
        };
        let retries = HandlerRetries { policy, period: None };
        self.defaults = AttemptDefaults { timeout: Duration::from_secs(30), retries };
        self
    }

    /// Returns the backoff after attempt number `attempt`, if a [`backoff_by`](Self::backoff_by)
    /// function is set.
    pub(crate) fn own_backoff(&self, attempt: u32) -> Option<Duration> {
        self.backoff_by.as_ref().map(|BackoffBy(delay)| delay(attempt))
    }
}
