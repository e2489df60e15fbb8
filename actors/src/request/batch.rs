//! [`Batch`], the message that enqueues many jobs atomically, and the tickets that it returns.

use std::fmt;
use std::marker::PhantomData;

use actix::prelude::*;
use meshwork_protocol::id::JobId;
use meshwork_protocol::job::trace::TraceContext;

use super::enqueue::{Accepted, Enqueue, EnqueueError, Job, Ticket, UntypedEnqueue};
use super::into_enqueue::IntoEnqueue;

/// A group of jobs that are enqueued atomically: either all are stored, or none is.
///
/// A batch holds up to 65,536 jobs, which may be of different types. Pass it to
/// `Mesh::enqueue_batch`, or send it to the actor at `Mesh::deque`. If the reply is lost, send a
/// clone of the batch: jobs that were already stored are not stored twice.
///
/// # Examples
///
/// ```
/// # use meshwork_actors::request::batch::Batch;
/// # use meshwork_actors::request::enqueue::{Enqueue, Job};
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// # struct Resize(u32);
/// # impl Job for Resize { const NAME: &'static str = "resize"; type Output = (); }
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// # struct Publish;
/// # impl Job for Publish { const NAME: &'static str = "publish"; type Output = (); }
/// let mut batch: Batch = (1..=3).map(Resize).collect();
/// // Runs once all three images have finished.
/// let publish = batch.then(Publish);
/// ```
#[derive(Clone, Debug, Message)]
#[rtype(result = "Result<Tickets, EnqueueError>")]
pub struct Batch {
    jobs: Result<Vec<UntypedEnqueue>, EnqueueError>,
}

/// A batch enqueued by a handler on this node. It is accepted even while the node shuts down.
#[derive(Debug, Message)]
#[rtype(result = "Result<Tickets, EnqueueError>")]
pub struct BatchOfHandler(pub Batch);

/// The position of a job in a [`Batch`].
///
/// Once the batch is accepted, pass the `Place` to [`Tickets::get`] to obtain the job's [`Ticket`].
#[doc(alias = "batch index")]
pub struct Place<J: Job> {
    index: usize,
    id: Option<JobId>,
    job: PhantomData<fn() -> J>,
}

/// The tickets of all jobs in an accepted [`Batch`], in the order in which the jobs were added.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tickets(Vec<Accepted>);

impl Batch {
    /// Creates an empty batch.
    pub fn new() -> Self {
        Self { jobs: Ok(Vec::new()) }
    }

    /// Adds a job and returns the batch, for chaining.
    ///
    /// If the job is invalid, the error is reported when the batch is sent.
    #[must_use]
    pub fn with<J: Job>(mut self, job: impl IntoEnqueue<J>) -> Self {
        self.push(job);
        self
    }

    /// Adds a job and returns its position in the batch.
    ///
    /// If the job is invalid, the error is reported when the batch is sent.
    pub fn push<J: Job>(&mut self, job: impl IntoEnqueue<J>) -> Place<J> {
        let job = job.into_enqueue().into_untyped();
        let place = Place {
            index: self.jobs.as_ref().map_or(0, Vec::len),
            id: job.as_ref().ok().map(|job| job.id),
            job: PhantomData,
        };
        match (&mut self.jobs, job) {
            (Ok(jobs), Ok(job)) => jobs.push(job),
            (Ok(_), Err(error)) => self.jobs = Err(error),
            // The first error is the one that is reported.
            (Err(_), _) => {}
        }
        place
    }

    /// Adds a callback job that starts after all jobs added so far have finished, and returns its
    /// position.
    ///
    /// The callback runs whether those jobs succeeded or not, and its handler can read their
    /// outcomes. The callback is stored in the same transaction as the rest of the batch. In all
    /// other respects it is an ordinary job, so cancelling it does not cancel the jobs that it
    /// waits for.
    ///
    /// The callback does not wait for jobs that are added later. Call `then` again to add a second
    /// callback, which waits for all earlier jobs including the first callback.
    #[doc(alias = "callback")]
    pub fn then<J: Job>(&mut self, callback: impl IntoEnqueue<J>) -> Place<J> {
        let jobs: Vec<JobId> =
            self.jobs.iter().flatten().map(|job: &UntypedEnqueue| job.id).collect();
        self.push(callback.into_enqueue().after_end_of(jobs))
    }

    /// Adds a job whose type is known only at run time.
    pub fn push_untyped(&mut self, job: UntypedEnqueue) {
        if let Ok(jobs) = &mut self.jobs {
            match job.check_combinations() {
                Ok(()) => jobs.push(job),
                Err(error) => self.jobs = Err(error),
            }
        }
    }

    /// Sets `trace` as the trace context of every job that has none.
    #[must_use]
    pub fn within(mut self, trace: &TraceContext) -> Self {
        for job in self.jobs.iter_mut().flatten() {
            job.trace.get_or_insert_with(|| trace.clone());
        }
        self
    }

    /// Makes the jobs inherit the tenant, priority, trace and metadata of `parent`, the job whose handler
    /// enqueues the batch.
    #[doc(hidden)]
    #[must_use]
    pub fn descend_from(mut self, parent: &meshwork_protocol::job::JobSpec) -> Self {
        let inherited = self.jobs.iter_mut().flatten().try_for_each(|job| job.descend_from(parent));
        Self { jobs: inherited.and(self.jobs) }
    }

    /// Returns the jobs, or none if one of them is invalid.
    #[doc(hidden)]
    pub fn requests(&self) -> &[UntypedEnqueue] {
        self.jobs.as_deref().unwrap_or_default()
    }

    /// Returns the jobs, or the error of the first invalid job.
    pub(crate) fn into_jobs(self) -> Result<Vec<UntypedEnqueue>, EnqueueError> {
        self.jobs
    }
}

impl Default for Batch {
    fn default() -> Self {
        Self::new()
    }
}

impl<J: Job> FromIterator<Enqueue<J>> for Batch {
    fn from_iter<I: IntoIterator<Item = Enqueue<J>>>(jobs: I) -> Self {
        Self { jobs: jobs.into_iter().map(Enqueue::into_untyped).collect() }
    }
}

impl<J: Job> FromIterator<J> for Batch {
    fn from_iter<I: IntoIterator<Item = J>>(jobs: I) -> Self {
        jobs.into_iter().map(|job| Enqueue::new(&job)).collect()
    }
}

impl Tickets {
    pub(crate) fn new(accepted: Vec<Accepted>) -> Self {
        Self(accepted)
    }

    /// Returns the ticket of the job at `place`, or `None` if `place` belongs to a different batch.
    pub fn get<J: Job>(&self, place: &Place<J>) -> Option<Ticket<J>> {
        let accepted = self.0.get(place.index).copied()?;
        (Some(accepted.requested) == place.id).then(|| Ticket::accepted(accepted))
    }

    /// Returns each job's id and whether the job already existed, in the order in which the jobs
    /// were added to the batch.
    pub fn accepted(&self) -> &[Accepted] {
        &self.0
    }

    /// Returns a ticket for each job, assuming that all jobs have type `J`. The type is not
    /// checked.
    pub fn of_one_kind<J: Job>(&self) -> Vec<Ticket<J>> {
        self.0.iter().copied().map(Ticket::accepted).collect()
    }
}

impl<J: Job> Clone for Place<J> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<J: Job> Copy for Place<J> {}

impl<J: Job> fmt::Debug for Place<J> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Place({} {})", J::NAME, self.index)
    }
}

#[cfg(test)]
mod tests {
    use meshwork_protocol::store::Inserted;
    use serde::{Deserialize, Serialize};

    use super::*;

    #[derive(Serialize, Deserialize)]
    struct Add(u64, u64);

    impl Job for Add {
        const NAME: &'static str = "add";
        type Output = u64;
    }

    #[derive(Serialize, Deserialize)]
    struct Greet(String);

    impl Job for Greet {
        const NAME: &'static str = "greet";
        type Output = String;
    }

    #[test]
    fn position_in_a_batch_retrieves_the_typed_ticket_of_its_job() {
        let mut batch = Batch::new().with(Add(1, 2));
        let greet = batch.push(Greet("Ada".into()));
        let add = batch.push(Enqueue::new(&Add(3, 4)));
        let jobs = batch.into_jobs().unwrap();
        assert_eq!(
            jobs.iter().map(|job| job.handler.as_str()).collect::<Vec<_>>(),
            ["add", "greet", "add"]
        );
        let holder = JobId::new();
        let inserted = [Inserted::Unclaimed, Inserted::Another(holder), Inserted::Unclaimed];
        let accepted = jobs.iter().zip(inserted).map(|(job, it)| Accepted::of(job.id, it));
        let tickets = Tickets::new(accepted.collect());
        let greet = tickets.get(&greet).unwrap();
        assert_eq!((greet.id(), greet.is_duplicate()), (holder, true), "it has the unique key");
        assert_eq!(tickets.get(&add).unwrap().id(), jobs[2].id);
        let elsewhere = Batch::new().push(Enqueue::new(&Add(5, 6)));
        assert!(tickets.get(&elsewhere).is_none(), "a place of another batch");
    }

    #[test]
    fn batch_reports_error_of_first_invalid_job() {
        let mut batch = Batch::new().with(Enqueue::new(&Add(1, 2)).max_attempts(0));
        batch.push(Enqueue::new(&Add(1, 2)).tenant("two words"));
        assert_eq!(batch.into_jobs().unwrap_err(), EnqueueError::NoAttempts);
    }
}
