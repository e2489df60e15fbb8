//! What a user sends to `DequeOwner`, and gets back.

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use actix::prelude::*;
use meshwork_protocol::id::{HandlerName, JobId, NodeId, QueueName, Tenant};
use meshwork_protocol::job::{Due, JobSpec, Overrides, Prerequisite, RetryPolicy, Terms};
use meshwork_protocol::limits::{ARGUMENT_BYTES_MAX, KEY_BYTES_MAX};
use meshwork_protocol::store::Inserted;
use meshwork_protocol::trace::TraceContext;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use crate::jobs::enqueue_error::EnqueueError;
use crate::runtime::traces;

/// A kind of job: its arguments, the name of its handler, and what that returns.
///
/// Arguments and results are JSON in the store, so that people and other languages can read them.
///
/// | when | then |
/// |---|---|
/// | its arguments have more than 1 MiB | it is refused: [`EnqueueError::ArgumentsTooLarge`] |
/// | the handler returns an error | another attempt, of 5 by default, after 1 s, 2 s, 4 s, up to an hour; 4 KiB of the error are kept |
/// | an attempt runs out of time, 15 minutes by default | it is dropped at its next await; another attempt |
/// | the handler panics, the arguments do not decode, or the result has more than 1 MiB | the job is dead at once, until somebody retries it; the node goes on |
/// | its node crashes | another attempt when the lease is over, 15 s by default; dead when it was alone under 3 crashes (`crash_budget`) |
/// | its node shuts down before it has returned | it is begun again, and no attempt counts |
///
/// So a job may run more than once, and its handler has to bear that.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a job",
    note = "a handler takes its job by value as its first argument; the type must implement \
         `Serialize`, `Deserialize` and `Job`"
)]
pub trait Job: Serialize + DeserializeOwned + 'static {
    /// The handler's name, 1 to 64 bytes of visible text. It is stored with each job: to rename it
    /// is to orphan them.
    const NAME: &'static str;
    /// The queue that its jobs wait in, where they do not [say otherwise](Enqueue::queue): 1 to 64 bytes of visible
    /// text.
    const QUEUE: &'static str = QueueName::DEFAULT;
    /// What a successful attempt returns, at most 1 MiB as JSON.
    type Output: Serialize + DeserializeOwned + 'static;
}

/// A job to be accepted. The caller makes the id, so that a retry after a lost answer stores
/// nothing twice: keep the `Enqueue`, which can be cloned, and send it again.
///
/// **Order.** On a node, higher priorities begin first, tenants take turns, and equals begin first in, first out; those
/// that arrive together, as a batch does, in the order in which they were made. With several slots or nodes jobs run
/// side by side, and one that is stolen or tried again joins a queue at its end. A new job that finds room on its
/// node does not wait for a look at the store, so it may pass those that other processes have left there. Where one
/// must end before the next begins, use [`serial`](Self::serial): a [`key`](Self::key) promises no order.
///
/// What its methods are given is checked when it is sent:
///
/// | | range | default | past it, [`EnqueueError`] is |
/// |---|---|---|---|
/// | arguments | 1 MiB as JSON | | `ArgumentsTooLarge` |
/// | `key`, `unique`, `serial` | 256 bytes | none | `KeyTooLong` |
/// | `tenant`, `queue` | 1 to 64 bytes of visible text | `default` | `BadName` |
/// | `priority` | any `i16` | 0 | |
/// | `max_attempts` | 1 or more | that of the accepting node's handler: 5 | `NoAttempts` |
/// | `timeout` | 1 ms or more | the handler's: 15 minutes | `NoTime` |
/// | jobs of one batch | 65,536 | | `BatchTooLarge` |
/// | `after`, over a batch | 131,072 jobs | none | `TooManyPrerequisites` |
pub struct Enqueue<J: Job> {
    request: Result<UntypedEnqueue, EnqueueError>,
    job: PhantomData<fn() -> J>,
}

/// A job to be accepted, of a kind that is known at run time only: an [`Enqueue`] without its type.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct UntypedEnqueue {
    /// The job's id.
    pub id: JobId,
    /// The handler.
    pub handler: HandlerName,
    /// The arguments as JSON, at most 1 MiB.
    pub arguments: Arc<str>,
    /// Places it on the hash ring; at most 256 bytes.
    pub key: Option<Arc<str>>,
    /// The tenant whose job it is.
    pub tenant: Tenant,
    /// Higher runs first.
    pub priority: i16,
    /// When it is due.
    pub due: Due,
    /// Attempts before it is given up, at least 1; `None`: as its handler's options say.
    pub max_attempts: Option<u32>,
    /// What it has in place of other options of its handler.
    pub overrides: Overrides,
    /// Never given to a thief.
    pub pinned: bool,
    /// How it may be run.
    pub terms: Terms,
}

/// Attempts of a job where neither it nor its handler's options say how many.
pub const MAX_ATTEMPTS_DEFAULT: u32 = 5;

impl<J: Job> Enqueue<J> {
    /// A job with these arguments, a fresh id, the default tenant and priority 0, due at once, with
    /// the attempts that its handler's options give it.
    pub fn new(job: &J) -> Self {
        let new = Self { request: UntypedEnqueue::new(J::NAME, job), job: PhantomData };
        if J::QUEUE == QueueName::DEFAULT { new } else { new.queue(J::QUEUE) }
    }

    /// Places it on the hash ring: jobs of one key run on one node while that has time for them. At
    /// most 256 bytes.
    #[must_use]
    pub fn key(self, key: impl AsRef<str>) -> Self {
        let key = key.as_ref();
        self.change(|request| {
            request.key = Some(checked("key", key)?);
            Ok(())
        })
    }

    /// The tenant whose job it is, 1 to 64 bytes of visible text; `default` without this.
    #[must_use]
    pub fn tenant(self, tenant: impl AsRef<str>) -> Self {
        self.change(|request| {
            request.tenant = Tenant::new(tenant)
                .map_err(|error| EnqueueError::BadName { what: "tenant", error })?;
            Ok(())
        })
    }

    /// The queue that it waits in, 1 to 64 bytes of visible text; [`Job::QUEUE`] without this. A queue is there as
    /// soon as it has a job, and can be paused and resumed over the whole mesh.
    #[must_use]
    pub fn queue(self, queue: impl AsRef<str>) -> Self {
        let queue = queue.as_ref();
        self.change(|request| {
            let named = QueueName::new(queue)
                .map_err(|error| EnqueueError::BadName { what: "queue", error })?;
            request.terms.queue = (queue != QueueName::DEFAULT).then_some(named);
            Ok(())
        })
    }

    /// Higher runs first; 0 without this.
    #[must_use]
    pub fn priority(self, priority: i16) -> Self {
        self.change(|request| {
            request.priority = priority;
            Ok(())
        })
    }

    /// Not before this time of day, in whole milliseconds, by the clock of the store: if that is set,
    /// the job moves with it.
    #[must_use]
    pub fn run_at(self, time: SystemTime) -> Self {
        self.change(|request| {
            request.due = at(time);
            Ok(())
        })
    }

    /// Not before this long after it was accepted, in whole milliseconds, whatever is done to the time
    /// of day meanwhile.
    #[must_use]
    pub fn run_after(self, delay: Duration) -> Self {
        self.change(|request| {
            request.due = after(delay);
            Ok(())
        })
    }

    /// Begun once, or never: one attempt, whatever [`max_attempts`](Self::max_attempts) says, and none
    /// more where that is cut off by a crash, a lease that ran out or a stop of its node. The job is
    /// [`Interrupted`](meshwork_protocol::job::Recorded::Interrupted) then, also where its handler was only
    /// about to begin.
    #[must_use]
    pub fn at_most_once(self) -> Self {
        self.change(|request| {
            request.terms.at_most_once = true;
            Ok(())
        })
    }

    /// At most one job of its tenant, its handler and this key at a time, in the whole mesh: while another is
    /// there, this one is not stored, and its ticket is that of the other. At most 256 bytes.
    ///
    /// The key is free again as soon as the outcome of its job is on record, so it holds over delays, retries
    /// and crashes, and not a moment longer.
    #[must_use]
    pub fn unique(self, key: impl AsRef<str>) -> Self {
        let key = key.as_ref();
        self.change(|request| {
            request.terms.unique = Some(checked("unique", key)?);
            Ok(())
        })
    }

    /// The jobs of its tenant with this key run one after another over the whole mesh, of whatever kinds
    /// they are, in the order in which they were stored. At most 256 bytes.
    ///
    /// Each waits for its time until those ahead of it have their outcomes: through their delays, retries and
    /// crashes. So one that is due in an hour holds up all behind it for as long.
    #[must_use]
    pub fn serial(self, key: impl AsRef<str>) -> Self {
        let key = key.as_ref();
        self.change(|request| {
            request.terms.serial = Some(checked("serial", key)?);
            Ok(())
        })
    }

    /// It depends on another job, by its ticket or its id, and begins after that has succeeded; called several
    /// times, after all of them. If one ends in another way, this job never begins, and its outcome is
    /// [`DependencyFailed`](meshwork_protocol::job::Recorded::DependencyFailed); and so on with those that depend on
    /// it.
    ///
    /// What has ended counts at once. A job that the store does not know counts as failed: one that was never
    /// stored, or that ended so long ago that it was removed. Its delay, if it has one, begins when it is accepted.
    #[must_use]
    pub fn after(self, job: impl Into<JobId>) -> Self {
        self.wait_for([Prerequisite { job: job.into(), must_succeed: true }])
    }

    /// It begins after these jobs have ended, whatever became of them. Its handler can read that, as after
    /// [`Batch::then`](super::batch::Batch::then).
    #[must_use]
    pub fn after_end_of<I: Into<JobId>>(self, jobs: impl IntoIterator<Item = I>) -> Self {
        let end = |job: I| Prerequisite { job: job.into(), must_succeed: false };
        self.wait_for(jobs.into_iter().map(end))
    }

    fn wait_for(self, jobs: impl IntoIterator<Item = Prerequisite>) -> Self {
        self.change(|request| {
            let before = request.terms.prerequisites().iter().copied();
            request.terms.after = Some(before.chain(jobs).collect());
            Ok(())
        })
    }

    /// If no handler has begun it this long after it was accepted, in whole milliseconds, it never will,
    /// and its outcome is [`Expired`](meshwork_protocol::job::Recorded::Expired). Once one has, it may be
    /// tried again at any time.
    #[must_use]
    pub fn expires_in(self, delay: Duration) -> Self {
        self.change(|request| {
            request.terms.expires = Some(after(delay));
            Ok(())
        })
    }

    /// The same at this time of day, by the clock of the store.
    #[must_use]
    pub fn expires_at(self, time: SystemTime) -> Self {
        self.change(|request| {
            request.terms.expires = Some(at(time));
            Ok(())
        })
    }

    /// Part of a trace, by the headers `traceparent` and `tracestate` of
    /// [W3C Trace Context](https://www.w3.org/TR/trace-context-2/); the second is empty where there is none. The
    /// handler reads them, and the jobs that it enqueues are part of the same. As the standard has it, an invalid
    /// `traceparent` is ignored, and begins no trace; so is an invalid `tracestate`.
    #[must_use]
    pub fn trace_context(self, traceparent: impl AsRef<str>, tracestate: impl AsRef<str>) -> Self {
        self.change(|request| {
            request.terms.trace = TraceContext::new(traceparent.as_ref(), tracestate.as_ref());
            Ok(())
        })
    }

    /// Part of this trace, unless it is part of one.
    #[must_use]
    pub fn within(self, trace: &TraceContext) -> Self {
        self.change(|request| {
            request.terms.trace.get_or_insert_with(|| trace.clone());
            Ok(())
        })
    }

    /// Attempts before it is given up, at least 1, in place of those of its handler's options. It is
    /// begun no more often than this where its node crashes, either; see
    /// [`at_most_once`](Self::at_most_once) for what else may cut it off.
    #[must_use]
    pub fn max_attempts(self, attempts: u32) -> Self {
        self.change(|request| {
            request.max_attempts = Some(attempts);
            request.check_attempts()
        })
    }

    /// The delay after the first failed attempt, which doubles with each further one up to `max`, in
    /// place of that of its handler's options. To the millisecond.
    #[must_use]
    pub fn backoff(self, first: Duration, max: Duration) -> Self {
        self.change(|request| {
            let [backoff, backoff_max] = [first, max].map(to_the_millisecond);
            request.overrides.retry = Some(RetryPolicy { backoff, backoff_max });
            Ok(())
        })
    }

    /// Time that an attempt has, at least 1 ms, in place of that of its handler's options. To the
    /// millisecond.
    #[must_use]
    pub fn timeout(self, limit: Duration) -> Self {
        self.change(|request| {
            request.overrides.timeout = Some(to_the_millisecond(limit));
            if limit.as_millis() == 0 {
                return Err(EnqueueError::NoTime);
            }
            Ok(())
        })
    }

    /// Never given to a thief.
    #[must_use]
    pub fn pinned(self) -> Self {
        self.change(|request| {
            request.pinned = true;
            Ok(())
        })
    }

    /// With an id that the caller made, in place of a fresh one.
    #[must_use]
    pub fn id(self, id: JobId) -> Self {
        self.change(|request| {
            request.id = id;
            Ok(())
        })
    }

    fn change(mut self, f: impl FnOnce(&mut UntypedEnqueue) -> Result<(), EnqueueError>) -> Self {
        if let Ok(request) = &mut self.request
            && let Err(error) = f(request)
        {
            self.request = Err(error);
        }
        self
    }

    /// The same without its type.
    ///
    /// # Errors
    /// [`EnqueueError`], when what it was built of cannot be accepted.
    pub fn into_untyped(self) -> Result<UntypedEnqueue, EnqueueError> {
        self.request
    }
}

fn checked(what: &'static str, key: &str) -> Result<Arc<str>, EnqueueError> {
    if key.len() > KEY_BYTES_MAX {
        Err(EnqueueError::KeyTooLong { what, bytes: key.len() })
    } else {
        Ok(key.into())
    }
}

fn at(time: SystemTime) -> Due {
    let since = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    Due::At { unix_ms: u64::try_from(since.as_millis()).unwrap_or(u64::MAX) }
}

fn after(delay: Duration) -> Due {
    Due::After { ms: u64::try_from(delay.as_millis()).unwrap_or(u64::MAX) }
}

/// As every store keeps it.
fn to_the_millisecond(duration: Duration) -> Duration {
    Duration::from_millis(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
}

impl<J: Job> Clone for Enqueue<J> {
    fn clone(&self) -> Self {
        Self { request: self.request.clone(), job: PhantomData }
    }
}

impl<J: Job> fmt::Debug for Enqueue<J> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Enqueue").field(&self.request).finish()
    }
}

impl<J: Job> Message for Enqueue<J> {
    type Result = Result<Ticket<J>, EnqueueError>;
}

/// A job that a handler of this node enqueues: accepted also while the node shuts down, for others to run.
pub struct OfHandler<J: Job>(pub Enqueue<J>);

impl<J: Job> Message for OfHandler<J> {
    type Result = Result<Ticket<J>, EnqueueError>;
}

impl UntypedEnqueue {
    /// A job for the handler called `name`, otherwise as [`Enqueue::new`] makes it.
    ///
    /// # Errors
    /// [`EnqueueError`] when the name or the arguments cannot be accepted.
    pub fn new<T: Serialize + ?Sized>(name: &str, arguments: &T) -> Result<Self, EnqueueError> {
        let handler = HandlerName::new(name)
            .map_err(|error| EnqueueError::BadName { what: "handler name", error })?;
        let arguments =
            serde_json::to_string(arguments).map_err(|e| EnqueueError::NotJson(e.to_string()))?;
        if arguments.len() > ARGUMENT_BYTES_MAX {
            return Err(EnqueueError::ArgumentsTooLarge(arguments.len()));
        }
        Ok(Self {
            id: JobId::new(),
            handler,
            arguments: Arc::from(arguments),
            key: None,
            tenant: Tenant::default_tenant(),
            priority: 0,
            due: Due::AtOnce,
            max_attempts: None,
            overrides: Overrides::default(),
            pinned: false,
            terms: Terms { trace: traces::current(), ..Terms::default() },
        })
    }

    /// As `origin` accepts it at `now_ms`, whose handlers have these attempts.
    #[doc(hidden)]
    pub fn into_spec(
        self,
        origin: &NodeId,
        now_ms: u64,
        attempts: &BTreeMap<HandlerName, u32>,
    ) -> JobSpec {
        let attempts = self.max_attempts.or(attempts.get(&self.handler).copied());
        JobSpec {
            id: self.id,
            handler: self.handler,
            arguments: self.arguments,
            key: self.key,
            tenant: self.tenant,
            priority: self.priority,
            due: self.due,
            pinned: self.pinned,
            overrides: self.overrides,
            max_attempts: self.terms.attempts(attempts.unwrap_or(MAX_ATTEMPTS_DEFAULT)),
            origin: origin.clone(),
            enqueued_ms: now_ms,
            terms: self.terms,
        }
    }

    fn check_attempts(&self) -> Result<(), EnqueueError> {
        if self.max_attempts == Some(0) { Err(EnqueueError::NoAttempts) } else { Ok(()) }
    }
}

/// A job that is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Accepted {
    /// Its id: that of the request, or of the job that has its [unique key](Enqueue::unique).
    pub id: JobId,
    /// Whether this job was there before: nothing was stored now.
    pub duplicate: bool,
    /// The id of the request, by which a batch knows its place.
    pub(crate) requested: JobId,
}

impl Accepted {
    /// The job that a store has after the insert of `requested`.
    pub(crate) fn of(requested: JobId, inserted: Inserted) -> Self {
        let (id, duplicate) = match inserted {
            Inserted::Duplicate => (requested, true),
            Inserted::Another(id) => (id, true),
            Inserted::Unclaimed | Inserted::Claimed(_) | Inserted::Started(_) => (requested, false),
        };
        Self { id, duplicate, requested }
    }
}

/// A claim check: the job is stored, and will have one outcome.
pub struct Ticket<J: Job> {
    id: JobId,
    duplicate: bool,
    job: PhantomData<fn() -> J>,
}

impl<J: Job> Ticket<J> {
    /// The ticket of the job with this id, for callers that kept only that. Whether there is such a
    /// job, and whether it is of this kind, is not checked.
    pub fn of(id: JobId) -> Self {
        Self { id, duplicate: false, job: PhantomData }
    }

    /// The ticket of the job `id` that `meshwork.enqueue` answered for the request of `requested`: where they
    /// differ, a job that was there before has its [unique key](Enqueue::unique).
    pub fn of_request(requested: JobId, id: JobId) -> Self {
        Self { id, duplicate: id != requested, job: PhantomData }
    }

    pub(crate) fn accepted(accepted: Accepted) -> Self {
        Self { id: accepted.id, duplicate: accepted.duplicate, job: PhantomData }
    }

    /// The job's id: that of the [`Enqueue`], or of the job that has its [unique key](Enqueue::unique).
    pub fn id(&self) -> JobId {
        self.id
    }

    /// Whether this job was there before, by its id or its unique key: nothing was stored now. Of a job that was
    /// enqueued in a transaction of the caller's, only its unique key tells.
    pub fn is_duplicate(&self) -> bool {
        self.duplicate
    }
}

impl<J: Job> From<&Ticket<J>> for JobId {
    fn from(ticket: &Ticket<J>) -> Self {
        ticket.id
    }
}

impl<J: Job> Clone for Ticket<J> {
    fn clone(&self) -> Self {
        Self { id: self.id, duplicate: self.duplicate, job: PhantomData }
    }
}

impl<J: Job> fmt::Debug for Ticket<J> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Ticket({} {})", J::NAME, self.id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(serde::Serialize, serde::Deserialize)]
    struct Big(String);

    impl Job for Big {
        const NAME: &'static str = "big";
        type Output = ();
    }

    #[test]
    fn what_cannot_be_accepted_is_a_typed_error() {
        let over = Enqueue::new(&Big("x".repeat(ARGUMENT_BYTES_MAX))).into_untyped();
        assert!(matches!(over, Err(EnqueueError::ArgumentsTooLarge(n)) if n > ARGUMENT_BYTES_MAX));
        let key = Enqueue::new(&Big(String::new())).key("k".repeat(KEY_BYTES_MAX + 1));
        assert!(matches!(
            key.into_untyped(),
            Err(EnqueueError::KeyTooLong { what: "key", bytes: 257 })
        ));
        let tenant = Enqueue::new(&Big(String::new())).tenant("two words").into_untyped();
        assert!(matches!(tenant, Err(EnqueueError::BadName { what: "tenant", .. })));
        let never = Enqueue::new(&Big(String::new())).max_attempts(0).into_untyped();
        assert!(matches!(never, Err(EnqueueError::NoAttempts)));
        let largest = Big("x".repeat(ARGUMENT_BYTES_MAX - 2));
        assert!(Enqueue::new(&largest).into_untyped().is_ok());
    }
}
