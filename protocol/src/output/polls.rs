//! Decides when a process polls the jobs that it follows.
//!
//! A job is *active* for a while after a change or a new follower, and otherwise *idle*. The two kinds are
//! polled apart, so idle jobs neither delay active ones nor are read at their rate. The pause after a poll
//! of idle jobs is proportional to its cost, so the store's load does not depend on their number.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::limits::{ACTIVE_FOR, ALERT_FOR, JOBS_PER_POLL_COST, POLL_PAUSES, POLLED_JOBS_MAX};
use crate::id::JobId;
use crate::time::Instant;

/// Jobs that take turns.
#[derive(Debug, Default)]
struct Rotation {
    jobs: VecDeque<JobId>,
    polled_at: Instant,
    pause: Duration,
}

impl Rotation {
    fn due(&self) -> Option<Instant> {
        (!self.jobs.is_empty()).then(|| self.polled_at + self.pause)
    }

    fn take(&mut self, now: Instant) -> Option<Vec<JobId>> {
        self.due().filter(|due| *due <= now)?;
        let jobs: Vec<_> = self.jobs.iter().take(POLLED_JOBS_MAX).copied().collect();
        self.jobs.rotate_left(jobs.len());
        self.polled_at = now;
        Some(jobs)
    }
}

/// The followed jobs of one process.
#[derive(Debug, Default)]
pub struct PollSchedule {
    active: Rotation,
    idle: Rotation,
    active_until: BTreeMap<JobId, Instant>,
    alert_until: Instant,
}

impl PollSchedule {
    /// Adds a job, or keeps it active.
    pub fn activate(&mut self, now: Instant, job: JobId) {
        if self.active_until.insert(job, now + ACTIVE_FOR).is_none() {
            self.active.jobs.push_back(job);
        }
    }

    /// Notes a follower that is new or behind, and so may get no announcements.
    pub fn hurry(&mut self, now: Instant, job: JobId) {
        self.active.pause = POLL_PAUSES.0;
        self.activate(now, job);
    }

    /// Notes that a poll has found a change.
    pub fn changed(&mut self, now: Instant, job: JobId) {
        if !self.active_until.contains_key(&job) {
            (self.alert_until, self.idle.pause) = (now + ALERT_FOR, POLL_PAUSES.1);
        }
        self.activate(now, job);
    }

    /// Returns when to call [`take`](Self::take), if there are any jobs.
    pub fn due(&self) -> Option<Instant> {
        self.active.due().into_iter().chain(self.idle.due()).min()
    }

    /// Forgets the jobs without followers, and returns those to poll now.
    pub fn take(&mut self, now: Instant, is_followed: impl Fn(&JobId) -> bool) -> Vec<JobId> {
        self.idle.jobs.retain(|job| is_followed(job) && !self.active_until.contains_key(job));
        self.active_until.retain(|job, until| {
            if is_followed(job) && *until <= now {
                self.idle.jobs.push_back(*job);
            }
            is_followed(job) && *until > now
        });
        self.active.jobs.retain(|job| self.active_until.contains_key(job));
        let mut jobs = Vec::new();
        if let Some(active) = self.active.take(now) {
            self.active.pause = (self.active.pause * 2).clamp(POLL_PAUSES.0, POLL_PAUSES.1);
            jobs.extend(active);
        }
        if let Some(idle) = self.idle.take(now) {
            let extra = if now < self.alert_until { 0 } else { idle.len() as u32 - 1 };
            self.idle.pause = POLL_PAUSES.1 + POLL_PAUSES.1 * extra / JOBS_PER_POLL_COST;
            jobs.extend(idle);
        }
        jobs
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn job(n: usize) -> JobId {
        JobId::from_bytes((n as u128).to_be_bytes())
    }

    fn second(n: u64) -> Instant {
        Instant::ZERO + Duration::from_secs(n)
    }

    /// Returns a schedule whose jobs are idle, and were last polled in second 10.
    fn idle(jobs: usize) -> PollSchedule {
        let mut schedule = PollSchedule::default();
        (0..jobs).for_each(|n| schedule.hurry(Instant::ZERO, job(n)));
        schedule.take(second(10), |_| true);
        schedule
    }

    fn polls_until(schedule: &mut PollSchedule, end: u64) -> Vec<Vec<JobId>> {
        let mut polls = Vec::new();
        while let Some(due) = schedule.due().filter(|due| *due <= second(end)) {
            polls.push(schedule.take(due.max(second(10)), |_| true));
        }
        polls
    }

    #[test]
    fn any_number_of_idle_jobs_costs_as_much_as_one_and_all_are_polled() {
        let costs = [1, 2, 50, 129, 1_000].map(|jobs| {
            let mut schedule = idle(jobs);
            let polls = polls_until(&mut schedule, 30);
            assert_eq!(BTreeSet::from_iter(polls.concat()).len(), jobs);
            assert!(schedule.take(second(60), |_| false).is_empty());
            assert_eq!(schedule.due(), None);
            polls.iter().map(|it| JOBS_PER_POLL_COST + it.len() as u32 - 1).sum::<u32>()
        });
        assert!(costs.iter().all(|cost| *cost <= costs[0]), "{costs:?}");
    }

    #[test]
    fn an_active_job_is_polled_without_the_idle_ones() {
        let mut schedule = idle(1_000);
        schedule.hurry(second(10), job(7));
        assert_eq!(polls_until(&mut schedule, 11), [[job(7)]; 5]);
    }

    #[test]
    fn an_unannounced_change_speeds_up_the_polls_of_all_idle_jobs() {
        let mut schedule = idle(1_000);
        schedule.changed(second(10), job(7));
        assert_eq!(BTreeSet::from_iter(polls_until(&mut schedule, 14).concat()).len(), 1_000);
    }
}
