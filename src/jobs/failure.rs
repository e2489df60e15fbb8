//! The job that reports another job's death.

use std::marker::PhantomData;

use meshwork_actors::request::enqueue::Job;
use meshwork_protocol::id::JobId;
use meshwork_protocol::store::jobs::failures::FAILURE_SUFFIX;
use serde::{Deserialize, Serialize};

/// Reports that a job of type `J` has died or expired.
///
/// A handler of this job is `J`'s *failure handler*. Register it on the nodes that run `J`. From then
/// on, each death of a `J` enqueues exactly one `Failure<J>`, whether an error, a timeout
/// or a crash caused it. The dead job can still be retried. A job that is cancelled, or a flow that
/// halts, has not died.
///
/// The new job has the dead job's queue, tenant, priority, metadata and trace. Its name is `J::NAME`
/// followed by `#failure`. If the dead job's arguments do not decode as a `J`, the new job dies too.
///
/// # Examples
///
/// ```
/// use meshwork::{Failure, prelude::*};
/// # #[derive(serde::Serialize, serde::Deserialize)] struct Export { user: u64 }
/// # impl Job for Export { const NAME: &'static str = "export"; type Output = (); }
/// # async fn export(_: Export) -> Result<(), JobError> { Ok(()) }
/// # async fn notify(user: u64, text: &str) -> Result<(), JobError> { Ok(()) }
///
/// async fn apologise(failure: Failure<Export>) -> Result<(), JobError> {
///     notify(failure.job.user, "Your export has failed.").await
/// }
///
/// let node = Mesh::builder("worker-1").job(export).job(apologise);
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Failure<J> {
    /// The id of the dead job.
    pub id: JobId,
    /// The job's last error, or a message that it has expired.
    pub error: String,
    /// The job's arguments. For a flow that has continued, these are the arguments of its last run.
    pub job: J,
}

impl<J> Failure<J> {
    /// Creates a report, for a test of a failure handler.
    pub fn new(id: JobId, error: impl Into<String>, job: J) -> Self {
        Self { id, error: error.into(), job }
    }
}

impl<J: Job> Job for Failure<J> {
    const NAME: &'static str = {
        let (name, _) = Name::<J>::PADDED.split_at(J::NAME.len() + FAILURE_SUFFIX.len());
        match str::from_utf8(name) {
            Ok(name) => name,
            Err(_) => unreachable!(),
        }
    };
    const QUEUE: &'static str = J::QUEUE;
    type Output = ();
}

/// Joins two names at compile time, which `concat!` can do only for literals.
struct Name<J>(PhantomData<J>);

impl<J: Job> Name<J> {
    /// Longer than any valid name, so that a node can report a name that is too long.
    const PADDED: &'static [u8; 256] = &{
        let mut bytes = [0; 256];
        let (name, rest) = bytes.split_at_mut(J::NAME.len());
        name.copy_from_slice(J::NAME.as_bytes());
        rest.split_at_mut(FAILURE_SUFFIX.len()).0.copy_from_slice(FAILURE_SUFFIX.as_bytes());
        bytes
    };
}
