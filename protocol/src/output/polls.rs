//! Decides when a process polls the jobs that it follows.
//!
//! A job is *active* for a while after it changes or gets a new follower, and is then polled
//! regularly. Otherwise it is *idle*, and is polled only if a cheaper *check* finds a new
//! [revision](ReadRevisions). Checks do not rely on announcements from the node that changed the
//! job, so they find every change.

use std::time::Duration;

use indexmap::IndexMap;

use crate::id::JobId;
use crate::sort::IntoSorted;
use crate::store::jobs::output::{ReadRevisions, Revisions};
use crate::time::Instant;

/// The maximum number of jobs in one poll. It bounds the size of the response, which can include
/// each job's result.
pub const POLLED_JOBS_MAX: usize = 128;
/// The minimum and maximum interval between polls of active jobs. Idle jobs are checked at the
/// maximum interval.
pub const POLL_INTERVALS: (Duration, Duration) =
    (Duration::from_millis(20), Duration::from_millis(500));
/// How long a job stays active after a change. A job that reports progress stores it a few times
/// within this period.
pub const ACTIVE_FOR: Duration = Duration::from_secs(3);
/// The maximum number of idle jobs in one check. The store reads their revisions in a few
/// milliseconds.
const CHECKED_JOBS_MAX: usize = 1_024;

/// The result of an idle job's last check.
#[derive(Debug, Default)]
struct LastCheck {
    revision: Option<i64>,
    writes: Option<i64>,
}

/// The followed jobs of one process.
#[derive(Debug, Default)]
pub struct PollSchedule {
    active_until: IndexMap<JobId, Instant>,
    polled_at: Instant,
    pause: Duration,
    idle: IndexMap<JobId, LastCheck>,
    checked_at: Instant,
}

impl PollSchedule {
    /// Adds a job, or keeps the job active. Call this method after a poll has found a change or has
    /// failed.
    pub fn activate(&mut self, now: Instant, job: JobId) {
        self.idle.swap_remove(&job);
        self.active_until.insert(job, now + ACTIVE_FOR);
    }

    /// Activates a job and resets the poll interval to its minimum. Call it for a follower that is
    /// new or has fallen behind, because that follower might get no announcements.
    pub fn hurry(&mut self, now: Instant, job: JobId) {
        self.pause = POLL_INTERVALS.0;
        self.activate(now, job);
    }

    /// Forgets the jobs without followers.
    pub fn retain(&mut self, is_followed: impl Fn(&JobId) -> bool) {
        self.active_until.retain(|job, _| is_followed(job));
        self.idle.retain(|job, _| is_followed(job));
    }

    /// Returns when the next poll or check is due, if there are any jobs.
    pub fn due(&self) -> Option<Instant> {
        self.poll_due().into_iter().chain(self.check_due()).min()
    }

    fn poll_due(&self) -> Option<Instant> {
        let polls = self.active_until.len().div_ceil(POLLED_JOBS_MAX) as u32;
        (polls > 0).then(|| self.polled_at + (self.pause * polls).min(POLL_INTERVALS.1))
    }

    fn check_due(&self) -> Option<Instant> {
        (!self.idle.is_empty()).then(|| self.checked_at + POLL_INTERVALS.1)
    }

    /// Returns the active jobs if their poll is due.
    pub fn take_polls(&mut self, now: Instant) -> Vec<JobId> {
        if self.poll_due().is_none_or(|due| due > now) {
            return Vec::new();
        }
        (self.polled_at, self.pause) =
            (now, (self.pause * 2).clamp(POLL_INTERVALS.0, POLL_INTERVALS.1));
        if self.idle.is_empty() {
            self.checked_at = now;
        }
        self.active_until = std::mem::take(&mut self.active_until).into_sorted();
        let jobs = self.active_until.keys().copied().collect();
        self.active_until.retain(|job, until| {
            if *until <= now {
                self.idle.insert(*job, LastCheck::default());
            }
            *until > now
        });
        jobs
    }

    /// Counts the next poll and check intervals from `now` instead of from `began`. `began` is when
    /// the last poll or check started. Counting from `began` would make a slow store serve polls
    /// and checks back to back, which would delay reads of output.
    pub fn end_iteration(&mut self, began: Instant, now: Instant) {
        for taken_at in [&mut self.polled_at, &mut self.checked_at] {
            if *taken_at == began {
                *taken_at = now;
            }
        }
    }

    /// Returns the requests that check the idle jobs, if they are due.
    pub fn take_checks(&mut self, now: Instant) -> Vec<ReadRevisions> {
        if self.check_due().is_none_or(|due| due > now) {
            return Vec::new();
        }
        self.checked_at = now;
        let idle: Vec<_> = self.idle.iter().map(|(job, it)| (*job, it.writes)).collect();
        let checks = idle.chunks(CHECKED_JOBS_MAX).map(|jobs| ReadRevisions {
            jobs: jobs.iter().map(|it| it.0).collect(),
            since: jobs[0].1.filter(|writes| jobs.iter().all(|it| it.1 == Some(*writes))),
        });
        checks.collect()
    }

    /// Handles the response to a check of `jobs`, and returns the changed jobs, which should be
    /// polled now.
    pub fn checked(&mut self, jobs: &[JobId], found: &Revisions) -> Vec<JobId> {
        let mut changed = Vec::new();
        for (job, &revision) in jobs.iter().zip(&found.jobs) {
            let Some(known) = self.idle.get_mut(job) else { continue };
            known.writes = found.writes;
            if known.revision.replace(revision) != Some(revision) {
                changed.push(*job);
            }
        }
        changed
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn job(n: usize) -> JobId {
        JobId::from_bytes((n as u128).to_be_bytes())
    }

    /// A schedule and a store in virtual time.
    #[derive(Default)]
    struct World {
        schedule: PollSchedule,
        now: Instant,
        revisions: BTreeMap<JobId, i64>,
        writes: i64,
    }

    impl World {
        fn idle(jobs: usize) -> Self {
            let mut world = Self::default();
            for n in 0..jobs {
                world.revisions.insert(job(n), 1);
                world.schedule.hurry(Instant::ZERO, job(n));
            }
            world.run(ACTIVE_FOR * 2);
            world
        }

        /// Returns the polled jobs, and the number of revisions that the store has read.
        fn run(&mut self, time: Duration) -> (Vec<JobId>, usize) {
            let (end, mut polled, mut read) = (self.now + time, Vec::new(), 0);
            while let Some(due) = self.schedule.due().filter(|due| *due <= end) {
                self.now = self.now.max(due);
                for check in self.schedule.take_checks(self.now) {
                    let writes = Some(self.writes);
                    let jobs = check.jobs.iter().filter(|_| check.since != writes);
                    let found =
                        Revisions { writes, jobs: jobs.map(|it| self.revisions[it]).collect() };
                    read += found.jobs.len();
                    polled.extend(self.schedule.checked(&check.jobs, &found));
                }
                polled.extend(self.schedule.take_polls(self.now));
            }
            self.now = end;
            (polled, read)
        }
    }

    #[test]
    fn idle_job_is_not_polled_until_it_changes_and_then_within_one_interval() {
        for jobs in [1, 2, 129, 1_000, 3_000] {
            let mut world = World::idle(jobs);
            assert_eq!(world.run(ACTIVE_FOR), (vec![], 0));
            world.revisions.insert(job(jobs - 1), 2);
            world.writes += 1;
            assert_eq!(world.run(POLL_INTERVALS.1), (vec![job(jobs - 1)], jobs));
            world.schedule.retain(|_| false);
            assert_eq!(world.schedule.due(), None);
        }
    }

    #[test]
    fn polling_an_active_job_does_not_poll_the_idle_jobs() {
        let mut world = World::idle(1_000);
        world.schedule.hurry(world.now, job(7));
        assert_eq!(world.run(Duration::from_secs(1)), (vec![job(7); 5], 0));
    }

    #[test]
    fn next_poll_interval_starts_only_when_a_slow_poll_has_ended() {
        let World { mut schedule, now, .. } = World::idle(5_000);
        let began = now + POLL_INTERVALS.1;
        (0..4_000).for_each(|n| schedule.activate(began, job(n)));
        assert_eq!(schedule.take_checks(began).len(), 1);
        assert_eq!(schedule.take_polls(began).len(), 4_000);
        schedule.end_iteration(began, began + ACTIVE_FOR);
        assert_eq!(schedule.due(), Some(began + ACTIVE_FOR + POLL_INTERVALS.1));
    }

    #[test]
    fn all_active_jobs_are_polled_within_one_interval() {
        let mut world = World::idle(1_000);
        (0..1_000).for_each(|n| world.schedule.activate(world.now, job(n)));
        world.run(POLL_INTERVALS.1);
        assert_eq!(world.run(POLL_INTERVALS.1).0, Vec::from_iter((0..1_000).map(job)));
    }
}
