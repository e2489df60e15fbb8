//! Runs job handlers in worker processes, so that a handler that crashes, leaks memory or spins cannot
//! harm the node.
//!
//! The node sends each attempt to a worker as a pass that is started at most once. The job's own
//! retry policy decides whether and when the job is retried. There is one exception. If a worker
//! process dies while it runs several passes, the node sends the attempt again, to run alone. A
//! crash thus fails only the job that caused it.
//!
//! The job's timeout is the pass's deadline, so it counts only the time in which the handler could
//! run. A node that loses its lease stops waiting for the pass, but the handler keeps running in
//! the worker until it finishes or reaches that deadline. Two runs of the same job can therefore
//! overlap.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use meshwork_actors::jobs::runner::{Attempt, HandlerRunner};
use meshwork_actors::passes::client::pass::{Pass, PassError, PassOutcome, SubmitError};
use meshwork_actors::passes::client::{CallError, PassClient, is_registered};
use meshwork_actors::passes::memory::progress::PassProgress;
use meshwork_actors::passes::worker::registry::{PassCall, PassRegistry, RegisterError};
use meshwork_actors::request::enqueue::Job;
use meshwork_actors::runtime::traces;
use meshwork_protocol::envelope;
use meshwork_protocol::id::JobId;
use meshwork_protocol::job::encoding::phrases::{AS_JOB_RESULT, AS_JSON};
use meshwork_protocol::job::fields::decode_whole;
use meshwork_protocol::job::trace::TraceContext;
use meshwork_protocol::job::{AttemptEnd, HandlerRetries, JobSpec};
use meshwork_protocol::passes::ClosureId;
use meshwork_protocol::passes::bounds::PASS_EXTRA_STARTS;
use serde::{Deserialize, Serialize};

use crate::handlers::encrypted::without_arguments;
use crate::handlers::error::JobError;
use crate::handlers::not_started::not_started;
use crate::handlers::options::JobOptions;
use crate::handlers::progress::ProgressBoard;

/// The result of an attempt, as serialized by the worker.
#[derive(Serialize, Deserialize)]
enum WorkerReply {
    Succeeded(String),
    Retry { error: String, after_ms: Option<u64> },
    Snoozed { reason: String, delay_ms: u64 },
    NotStarted { error: String, delay_ms: u64 },
    Permanent(String),
    BadArguments(String),
}

impl From<AttemptEnd> for WorkerReply {
    fn from(end: AttemptEnd) -> Self {
        let millis = |delay: Duration| u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
        match end {
            AttemptEnd::Succeeded(json) => Self::Succeeded(json.to_string()),
            AttemptEnd::Retry { error, after } => {
                Self::Retry { error, after_ms: after.map(millis) }
            }
            AttemptEnd::Snoozed { reason, delay, .. } => {
                Self::Snoozed { reason, delay_ms: millis(delay) }
            }
            AttemptEnd::NotStarted { error, delay, .. } => {
                Self::NotStarted { error, delay_ms: millis(delay) }
            }
            AttemptEnd::BadArguments(error) => Self::BadArguments(error),
            AttemptEnd::Permanent(error) => Self::Permanent(error),
            // Panics and timeouts become the pass's outcome, so they never reach this conversion.
            other => Self::Permanent(format!("{other:?}")),
        }
    }
}

impl From<WorkerReply> for AttemptEnd {
    fn from(ended: WorkerReply) -> Self {
        match ended {
            WorkerReply::Succeeded(json) => Self::Succeeded(Arc::from(json)),
            WorkerReply::Retry { error, after_ms } => {
                Self::Retry { error, after: after_ms.map(Duration::from_millis) }
            }
            WorkerReply::Snoozed { reason, delay_ms } => {
                Self::Snoozed { reason, delay: Duration::from_millis(delay_ms), kind: None }
            }
            WorkerReply::NotStarted { error, delay_ms } => {
                Self::NotStarted { error, delay: Duration::from_millis(delay_ms), kind: None }
            }
            WorkerReply::Permanent(error) => Self::Permanent(error),
            WorkerReply::BadArguments(error) => Self::BadArguments(error),
        }
    }
}

/// The first line of a worker's input, which identifies the job attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct AttemptHeader {
    id: JobId,
    attempt: u32,
    max_attempts: u32,
    token: u64,
    /// The trace context. It is sent here because the pass's own trace field cannot hold a full
    /// `tracestate`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    trace: Option<String>,
}

impl AttemptHeader {
    fn of(attempt: &Attempt) -> Self {
        let job = &attempt.job;
        let (id, max_attempts) = (job.spec.id, job.spec.max_attempts);
        let trace = traces::current().or_else(|| job.spec.terms.trace.clone());
        let trace = trace.map(|trace| trace.as_str().to_owned());
        Self { id, attempt: job.attempt, max_attempts, token: job.token.0, trace }
    }

    /// Encodes the header line, followed by the job's arguments.
    fn with(&self, arguments: &str) -> Vec<u8> {
        let mut bytes = serde_json::to_vec(self).expect("numbers are JSON");
        bytes.push(b'\n');
        bytes.extend_from_slice(arguments.as_bytes());
        bytes
    }

    /// Splits the output of [`with`](Self::with) at the first newline, which compact JSON never
    /// contains.
    fn read(bytes: &[u8]) -> Result<(Self, &[u8]), String> {
        let end =
            bytes.iter().position(|byte| *byte == b'\n').ok_or("the job header is missing")?;
        let header = serde_json::from_slice(&bytes[..end]).map_err(|error| error.to_string())?;
        Ok((header, &bytes[end + 1..]))
    }
}

/// The context of a job handler that runs in a worker process. It is the counterpart of
/// [`JobContext`](crate::JobContext).
#[derive(Clone, Copy, Debug)]
pub struct JobCall<'a> {
    /// The job's id, which is the same for every attempt.
    pub id: JobId,
    /// The number of the current attempt, starting at 1.
    pub attempt: u32,
    /// The maximum number of attempts for this job.
    pub max_attempts: u32,
    /// The attempt's fencing token, which increases each time any node claims the job. See
    /// [`JobContext::fencing_token`](crate::JobContext::fencing_token).
    pub fencing_token: u64,
    /// The pass (a shared-memory call from the node to this worker) that carries this job attempt.
    /// Each retry of the job is sent as a new pass, so the `attempt` field of the pass does not
    /// count job retries.
    pub pass: &'a PassCall<'a>,
    /// The job's trace context, if the job was enqueued within a trace.
    pub trace_context: Option<&'a TraceContext>,
}

impl JobCall<'_> {
    /// Reports the handler's progress, like [`JobContext::progress`](crate::JobContext::progress).
    pub fn progress(&self, done: u64, total: u64, note: impl AsRef<str>) {
        self.pass.progress(done, total, note);
    }
}

/// An entered span. A forked child leaks the span, because the subscriber's locks may be held by
/// threads that do not exist in the child.
struct EnteredHere {
    span: Option<tracing::span::EnteredSpan>,
    process: u32,
}

impl Drop for EnteredHere {
    fn drop(&mut self) {
        if self.process != std::process::id() {
            std::mem::forget(self.span.take());
        }
    }
}

/// An extension trait that registers job handlers in a worker's [`PassRegistry`].
///
/// On the node, route the job type to the workers with
/// [`MeshBuilder::job_in_workers`](crate::MeshBuilder::job_in_workers).
///
/// # Examples
///
/// ```no_run
/// use meshwork::passes::{PassRegistry, RegisterJob};
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// # struct Square(u64);
/// # impl meshwork::Job for Square { const NAME: &'static str = "square"; type Output = u64; }
///
/// fn main() -> std::process::ExitCode {
///     let registry = PassRegistry::new();
///     registry.register_job::<Square>(|Square(n), _| Ok(n * n)).expect("the name is unique");
///     meshwork::passes::worker_main(registry)
/// }
/// ```
pub trait RegisterJob {
    /// Registers the handler for jobs of type `J`. The handler runs on a worker thread and may block it.
    ///
    /// # Errors
    ///
    /// Returns [`RegisterError::Taken`] if the registry already has a handler for `J`, or a closure
    /// whose name has the same hash.
    fn register_job<J: Job>(
        &self,
        handler: impl Fn(J, &JobCall<'_>) -> Result<J::Output, JobError> + Send + Sync + 'static,
    ) -> Result<ClosureId, RegisterError>;
}

impl RegisterJob for PassRegistry {
    fn register_job<J: Job>(
        &self,
        handler: impl Fn(J, &JobCall<'_>) -> Result<J::Output, JobError> + Send + Sync + 'static,
    ) -> Result<ClosureId, RegisterError> {
        self.register(&closure_name(J::NAME), move |call| {
            let (header, arguments) = AttemptHeader::read(call.args)?;
            let AttemptHeader { id, attempt, max_attempts, token, trace } = header;
            let trace = trace.as_deref().and_then(TraceContext::parse);
            let trace_context = trace.as_ref();
            let span = tracing::info_span!(
                "job",
                job = %id,
                handler = J::NAME,
                attempt,
                trace_id = trace_context.map(TraceContext::trace_id),
                traceparent = trace_context.map(TraceContext::traceparent),
            );
            traces::adopt(&span, trace_context);
            let _entered = EnteredHere { span: Some(span.entered()), process: std::process::id() };
            let call = JobCall {
                id,
                attempt,
                max_attempts,
                fencing_token: token,
                pass: call,
                trace_context,
            };
            let end = match decode_whole::<J>(&String::from_utf8_lossy(arguments)) {
                Err(error) => AttemptEnd::BadArguments(error.to_string()),
                Ok(job) => match handler(job, &call) {
                    Err(error) => error.into_end(),
                    Ok(output) => match envelope::to_json(&output) {
                        Ok(json) => AttemptEnd::Succeeded(Arc::from(json)),
                        Err(error) => AttemptEnd::Permanent(format!(
                            "failed to serialize the job's result{AS_JSON}{error}"
                        )),
                    },
                },
            };
            serde_json::to_vec(&WorkerReply::from(end)).map_err(|error| error.to_string())
        })
    }
}

/// Returns the closure name for a job type. The prefix prevents collisions with ordinary closures.
fn closure_name(job: &str) -> String {
    format!("job:{job}")
}

/// Runs the attempts of one kind of job in worker processes.
pub(crate) struct WorkerRunner {
    closure: ClosureId,
    options: JobOptions,
    client: PassClient,
}

impl WorkerRunner {
    pub(crate) fn new(job: &str, options: JobOptions, client: PassClient) -> Self {
        Self { closure: ClosureId::of_name(&closure_name(job)), options, client }
    }
}

impl HandlerRunner for WorkerRunner {
    fn run(&self, attempt: Attempt) -> LocalBoxFuture<'static, AttemptEnd> {
        let (client, closure) = (self.client.clone(), self.closure);
        let limit = self.options.limit(&attempt.job.spec);
        Box::pin(async move {
            if let Some(end) = without_arguments(&attempt) {
                return end;
            }
            let arguments = AttemptHeader::of(&attempt).with(&attempt.job.spec.arguments);
            let mut pass = Pass::new(closure, arguments).attempts(1);
            if let Some(limit) = limit {
                pass = pass.deadline(limit);
            }
            let report = |report: &PassProgress| {
                if let Some(board) = attempt.extensions.get::<ProgressBoard>() {
                    let _ = attempt.steps.has_reported.set(());
                    board.report(attempt.job.claim(), report.progress.clone());
                }
            };
            let mut end = client.call_with_progress(&pass, report).await;
            let (spec, mut reruns) = (&attempt.job.spec, 0);
            while !spec.runs_once()
                && reruns < PASS_EXTRA_STARTS
                && matches!(&end, Ok(end) if end.outcome == PassOutcome::Interrupted)
            {
                reruns += 1;
                end = client.call_alone(&pass, report).await;
            }
            let uncharged = |error: &str| not_started(spec.terms.at_most_once, error.to_owned());
            match end.map(|end| end.outcome) {
                Ok(PassOutcome::NoWorker) if is_registered(&client, closure) => uncharged(
                    "every worker for this job is stuck in a pass that exceeded its deadline",
                ),
                Ok(PassOutcome::NoWorker) if reruns > 0 => uncharged(
                    "the worker process died while running several jobs, and did not restart",
                ),
                Ok(PassOutcome::DirectoryRemoved)
                | Err(CallError::Submit(SubmitError::DirectoryRemoved)) => {
                    uncharged(&PassError::DirectoryRemoved.to_string())
                }
                Ok(outcome) => ended(outcome, limit),
                Err(CallError::Submit(error @ SubmitError::TooLong { .. })) => {
                    AttemptEnd::Permanent(error.to_string())
                }
                Err(error) => retry(error),
            }
        })
    }

    /// Returns `None`, because the pass's deadline already enforces the job's timeout.
    fn timeout(&self, _: &JobSpec) -> Option<Duration> {
        None
    }

    fn retries(&self) -> HandlerRetries {
        self.options.retries()
    }

    fn backoff(&self, attempt: u32) -> Option<Duration> {
        self.options.own_backoff(attempt)
    }
}

fn ended(outcome: PassOutcome<'_>, limit: Option<Duration>) -> AttemptEnd {
    match outcome {
        PassOutcome::Returned(bytes) => match serde_json::from_slice::<WorkerReply>(&bytes) {
            Ok(ended) => ended.into(),
            Err(error) => AttemptEnd::Permanent(format!(
                "failed to decode the worker's reply {AS_JOB_RESULT}{error}"
            )),
        },
        PassOutcome::Panicked(text) => AttemptEnd::panicked(text.into_owned()),
        PassOutcome::TooLong(bytes) => AttemptEnd::Permanent(format!(
            "the job's result is {bytes} bytes, which exceeds the pass directory's payload limit (Geometry::payload_bytes)"
        )),
        PassOutcome::Poisoned | PassOutcome::Interrupted => {
            retry("the worker process died while running the job")
        }
        PassOutcome::TimedOut => {
            AttemptEnd::TimedOut { limit: limit.unwrap_or_default(), after: None }
        }
        PassOutcome::NoSpace => retry(PassError::NoSpace),
        PassOutcome::NoWorker => {
            retry("no worker process on this machine has a handler for this job")
        }
        PassOutcome::Failed(text) => AttemptEnd::Permanent(text.into_owned()),
        other => {
            retry(format!("the worker did not return a result; the pass outcome was {other:?}"))
        }
    }
}

fn retry(error: impl fmt::Display) -> AttemptEnd {
    AttemptEnd::Retry { error: error.to_string(), after: None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn not_started_status_round_trips_through_a_worker_reply() {
        let end =
            AttemptEnd::NotStarted { error: "no thread".into(), delay: Duration::ZERO, kind: None };
        assert_eq!(AttemptEnd::from(WorkerReply::from(end.clone())), end);
    }

    #[test]
    fn attempt_header_round_trips() {
        let header = AttemptHeader {
            id: JobId::from_bytes([7; 16]),
            attempt: 2,
            max_attempts: 5,
            token: 11,
            trace: None,
        };
        let bytes = header.with(r#"{"text":"a\nb"}"#);
        let (read, arguments) = AttemptHeader::read(&bytes).unwrap();
        assert_eq!((read, arguments), (header, br#"{"text":"a\nb"}"#.as_slice()));
        assert_eq!(AttemptHeader::read(b"{}"), Err("the job header is missing".into()));
        assert!(AttemptHeader::read(b"{}\n{}").unwrap_err().starts_with("missing field `id`"));
    }
}
