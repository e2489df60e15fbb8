//! Keeps a broken node from reclaiming a job's last attempt after moving the job to an unlinked
//! peer.
//!
//! The peer may get no nudge, and the job goes to whichever node claims it first. If this node is
//! first, it releases the job. It then skips all jobs of that tenant and handler until the peers
//! have had time to poll. The skipping ends as soon as such a job succeeds here, so a healthy node
//! keeps its throughput.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use crate::job::JobSpec;
use crate::job::obstacle::ExcludedJobs;
use crate::time::Instant;

/// After a job has failed on a node, how long that node leaves the job's last attempt to its
/// unlinked peers. This is longer than two default poll intervals, because a peer's first poll may
/// miss the job while this node briefly has it claimed.
const LAST_RETRY_WAIT: Duration = Duration::from_millis(2_500);

/// The maximum number of last attempts that a node remembers leaving to its peers. A broken node is
/// quarantined after far fewer failures.
const LAST_RETRIES_MAX: usize = 64;

#[derive(Debug)]
struct MovedRetry {
    job: Arc<JobSpec>,
    /// When this node may run the job after all.
    until: Instant,
    is_released: bool,
}

/// The last attempts that this node leaves to its peers.
#[derive(Debug, Default)]
pub(super) struct LastRetries(VecDeque<MovedRetry>);

impl LastRetries {
    pub(super) fn moved(&mut self, job: Arc<JobSpec>, due_at: Instant) {
        self.0.truncate(LAST_RETRIES_MAX - 1);
        self.0.push_front(MovedRetry { job, until: due_at + LAST_RETRY_WAIT, is_released: false });
    }

    /// Returns `true` if a claim might now return one of these last attempts. Such a claim must not
    /// start the jobs that it takes.
    pub(super) fn is_near(&self, now: Instant) -> bool {
        self.0.iter().any(|it| now < it.until && it.until <= now + 2 * LAST_RETRY_WAIT)
    }

    /// Returns `true` if a job that this node has claimed must be released.
    pub(super) fn refuse(&mut self, now: Instant, job: &JobSpec) -> bool {
        let Some(retry) = self.0.iter_mut().find(|it| it.job.id == job.id && now < it.until) else {
            return false;
        };
        // Shorten the exclusion if an operator has made the job due early.
        (retry.until, retry.is_released) = (retry.until.min(now + LAST_RETRY_WAIT), true);
        true
    }

    /// Returns the jobs that claims skip.
    pub(super) fn excluded(&self) -> impl Iterator<Item = ExcludedJobs> {
        self.released().map(|it| ExcludedJobs::Kind(it.job.tenant.clone(), it.job.handler.clone()))
    }

    /// Records that `job` has succeeded on this node. Returns `true` if claims no longer skip its
    /// tenant and handler as a result.
    pub(super) fn succeeded(&mut self, job: &JobSpec) -> bool {
        self.forget(|it| it.job.handler == job.handler && it.job.tenant == job.tenant)
    }

    /// Returns `true` if an exclusion has ended.
    pub(super) fn handle_timeout(&mut self, now: Instant) -> bool {
        self.forget(|it| it.until <= now)
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.released().map(|it| it.until).min()
    }

    fn released(&self) -> impl Iterator<Item = &MovedRetry> {
        self.0.iter().filter(|it| it.is_released)
    }

    fn forget(&mut self, is_over: impl Fn(&MovedRetry) -> bool) -> bool {
        let ends_exclusion = self.released().any(&is_over);
        self.0.retain(|it| !is_over(it));
        ends_exclusion
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dispatch::deque::fixtures::{at_ms, job};

    #[test]
    fn claims_briefly_skip_similar_jobs_after_a_last_attempt_is_released_to_peers() {
        for succeeds in [true, false] {
            let (mut it, moved, other) = (LastRetries::default(), job(1).spec, job(2).spec);
            it.moved(moved.clone(), at_ms(8_000));
            assert_eq!([0, 7_999, 10_500].map(|ms| it.is_near(at_ms(ms))), [false, true, false]);
            assert_eq!((it.refuse(at_ms(8_000), &other), it.excluded().count()), (false, 0));
            assert_eq!((it.refuse(at_ms(8_000), &moved), it.excluded().count()), (true, 1));
            assert_eq!(it.poll_timeout(), Some(at_ms(10_500)));
            assert!(if succeeds { it.succeeded(&other) } else { it.handle_timeout(at_ms(10_500)) });
            assert_eq!((it.excluded().count(), it.poll_timeout()), (0, None));
        }
    }
}
