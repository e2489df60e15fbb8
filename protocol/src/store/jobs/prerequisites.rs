//! Job dependencies: jobs that wait for other jobs to finish.
//!
//! A job names its [prerequisites](crate::job::Terms::after) when it is inserted. The job stays
//! scheduled, without a due time, until all of them have finished. It then becomes due at its own
//! due time or immediately, whichever is later. If a required prerequisite finishes without
//! succeeding, the job is cancelled. The cancellation can cascade to the job's own dependants.
//!
//! A dependant does not wait again when a finished prerequisite is
//! [manually retried](crate::store::RetryJobs), unless the dependant is retried too. A job that is not in the
//! store counts as finished without success.
//!
//! Invariant: jobs never wait for each other in a cycle. A job waits either for an older job, by the
//! order of their rows, or for a job that waits for no other:
//!
//! - A prerequisite that is not older than its dependant counts as missing.
//! - The *front* job of a serial key can be younger than a job behind it, if the older job was
//!   manually retried or committed late. The front job keeps its position only if it has no
//!   unfinished prerequisite. Otherwise the oldest job of the key moves to the front.
//! - A compensation can also wait for the younger compensations of descendants, which
//!   [overtake](crate::store::flows::compensation) the blocked jobs of their serial keys.
//! - A debounced job has no prerequisites or serial key. It waits only for the leader of a burst
//!   with its debounce key.
//!
//! A job is kept beyond its retention period until all its dependants have finished, because they
//! may read its outcome.

use std::collections::HashMap;

use super::insert::{Inserted, NewJob};
use super::lookup::JobRow;
use crate::id::JobId;
use crate::job::Prerequisite;
use crate::store::fair_queue::TrafficClass;
use crate::store::request::Request;

/// The maximum number of jobs in one page of prerequisites. Each result can be up to 1 MiB, though
/// most are much smaller.
pub const PREREQUISITES_PAGE_MAX: usize = 256;

/// Reads a job's prerequisites, in the order in which the job lists them. Deleted prerequisites are
/// omitted.
#[derive(Clone, Copy, Debug)]
pub struct ReadPrerequisites {
    /// The dependent job.
    pub job: JobId,
    /// The `next` cursor of the previous page, or 0 for the first page.
    pub from: u32,
    /// The page size. Must be at least 1, and is capped at
    /// [`PREREQUISITES_PAGE_MAX`].
    pub max: usize,
}

impl Request for ReadPrerequisites {
    type Response = PrerequisitePage;
    const CLASS: TrafficClass = TrafficClass::Reads;
}

/// One page of a job's prerequisites.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PrerequisitePage {
    /// The current status of each prerequisite.
    pub jobs: Vec<JobRow>,
    /// The cursor for the next page, if this page is full.
    pub next: Option<u32>,
}

/// A newly inserted job and its prerequisites.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewDependant {
    /// The job.
    pub job: JobId,
    /// The job's prerequisites. A prerequisite counts as missing unless it was stored before the
    /// job and still exists.
    pub after: Vec<Prerequisite>,
}

/// Returns the jobs of an inserted request that have prerequisites.
///
/// A prerequisite may be an earlier job of the same request. If that job was skipped because
/// another job holds its unique key, the holder becomes the prerequisite instead.
pub fn waiting<'a>(
    jobs: impl ExactSizeIterator<Item = &'a NewJob> + Clone,
    inserted: &[Inserted],
) -> Vec<NewDependant> {
    if jobs.clone().all(|job| job.spec.terms.prerequisites().is_empty()) {
        return Vec::new();
    }
    let mut stored_as = HashMap::<JobId, JobId>::new();
    let mut waiting = Vec::new();
    for (job, inserted) in jobs.zip(inserted) {
        let (id, prerequisites) = (job.spec.id, job.spec.terms.prerequisites());
        if !prerequisites.is_empty() && *inserted == Inserted::Unclaimed {
            let after = prerequisites.iter().map(|it| Prerequisite {
                job: stored_as.get(&it.job).copied().unwrap_or(it.job),
                ..*it
            });
            waiting.push(NewDependant { job: id, after: after.collect() });
        }
        stored_as.insert(id, if let Inserted::Another(holder) = inserted { *holder } else { id });
    }
    waiting
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{HandlerName, NodeId, Tenant};
    use crate::job::{JobSpec, Terms};

    fn id(n: u64) -> JobId {
        JobId::from_parts(n, [0; 10])
    }

    fn job(n: u64, after: &[(u64, bool)]) -> NewJob {
        let node = NodeId::new("a").unwrap();
        let after =
            after.iter().map(|&(n, must_succeed)| Prerequisite { job: id(n), must_succeed });
        let spec = JobSpec {
            id: id(n),
            handler: HandlerName::new("h").unwrap(),
            arguments: "null".into(),
            key: None,
            tenant: Tenant::default_tenant(),
            priority: 0,
            due: Default::default(),
            max_attempts: 1,
            pinned: false,
            origin: node.clone(),
            enqueued_ms: 0,
            overrides: Default::default(),
            terms: Terms { after: Some(after.collect()), ..Terms::default() },
        };
        NewJob { spec: spec.into(), affinity: node, claim: false, start: false }
    }

    #[test]
    fn dependency_on_a_duplicate_job_is_redirected_to_the_original_job() {
        let jobs = [
            job(1, &[]),
            job(2, &[(1, true), (9, false)]),
            job(3, &[(4, false), (3, false), (2, false)]),
            job(4, &[(5, true)]),
            job(5, &[(1, true)]),
        ];
        let inserted = [
            Inserted::Another(id(7)),
            Inserted::Unclaimed,
            Inserted::Unclaimed,
            Inserted::Unclaimed,
            Inserted::Duplicate,
        ];
        let after = |n, must_succeed| Prerequisite { job: id(n), must_succeed };
        let waits = |n, after| NewDependant { job: id(n), after };
        assert_eq!(
            waiting(jobs.iter(), &inserted),
            [
                waits(2, vec![after(7, true), after(9, false)]),
                waits(3, vec![after(4, false), after(3, false), after(2, false)]),
                waits(4, vec![after(5, true)]),
            ]
        );
        assert_eq!(waiting(jobs[..1].iter(), &inserted), []);
    }
}
