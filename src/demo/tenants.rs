//! Schedules the jobs of `--tenants`. The small tenant first runs some jobs alone, one at a time. Then the
//! large tenant enqueues 100 times as many at once, while the small tenant keeps enqueueing.

use crate::Tenant;

/// The number of jobs that the large tenant runs for each job that the small tenant runs alongside
/// it.
const SKEW: usize = 100;
/// The minimum number of jobs. It gives the small tenant one job alone, and one during the large
/// tenant's flood.
pub(crate) const JOBS_MIN: usize = SKEW + 2;

/// The group of the workload to which a job belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JobGroup {
    /// The jobs that the small tenant runs before the large tenant starts.
    Alone,
    /// The large tenant's jobs.
    Flood,
    /// The jobs that the small tenant runs alongside the large tenant's.
    Beside,
}

impl JobGroup {
    /// Returns the tenant of this group's jobs.
    pub(crate) fn tenant(self) -> Tenant {
        let name = match self {
            Self::Flood => "large",
            Self::Alone | Self::Beside => "small",
        };
        Tenant::new(name).expect("it is visible text")
    }
}

/// The assignment of jobs to tenants, and their enqueue schedule.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TenantPlan {
    /// The number of jobs that the small tenant runs alone. It runs the same number again alongside
    /// the large tenant.
    pub(crate) small: usize,
    /// The number of the large tenant's jobs.
    pub(crate) large: usize,
}

impl TenantPlan {
    /// Splits `jobs` between the tenants. `jobs` must be at least [`JOBS_MIN`].
    pub(crate) fn new(jobs: usize) -> Self {
        let small = jobs / JOBS_MIN;
        Self { small, large: jobs - 2 * small }
    }

    /// Returns the group of job number `seq`.
    pub(crate) fn part(&self, seq: usize) -> JobGroup {
        match seq {
            _ if seq < self.small => JobGroup::Alone,
            _ if seq < self.small + self.large => JobGroup::Flood,
            _ if seq < 2 * self.small + self.large => JobGroup::Beside,
            // Later jobs were added with the web page's burst button.
            _ => JobGroup::Flood,
        }
    }

    /// Returns how many jobs must finish before job number `seq` is enqueued.
    ///
    /// The small tenant's second set of jobs is enqueued gradually, as the large tenant goes from
    /// 10% to 90% finished. By 10%, all of the large tenant's jobs have been accepted.
    pub(crate) fn after(&self, seq: usize) -> usize {
        match self.part(seq) {
            JobGroup::Alone => seq,
            JobGroup::Flood => self.small,
            JobGroup::Beside => {
                let beside = seq - self.small - self.large;
                self.small + self.large / 10 + beside * (self.large * 8 / 10) / self.small
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_tenant_has_a_hundred_times_as_many_jobs_as_the_other() {
        let shares = |jobs| {
            let TenantPlan { small, large } = TenantPlan::new(jobs);
            (small, large)
        };
        assert_eq!(shares(JOBS_MIN), (1, 100));
        assert_eq!(shares(10_200), (100, 10_000));
        assert_eq!(shares(10_301), (100, 10_101));
    }

    #[test]
    fn small_tenant_runs_alone_first_and_then_alongside_the_large_tenant() {
        let tenants = TenantPlan::new(1_020);
        let after = |seq| (tenants.part(seq), tenants.after(seq));
        assert_eq!([0, 9].map(after), [(JobGroup::Alone, 0), (JobGroup::Alone, 9)]);
        assert_eq!([10, 1_009].map(after), [(JobGroup::Flood, 10), (JobGroup::Flood, 10)]);
        assert_eq!([1_010, 1_019].map(after), [(JobGroup::Beside, 110), (JobGroup::Beside, 830)]);
        assert!((1..1_020).all(|seq| tenants.after(seq) >= tenants.after(seq - 1)));
        assert!((0..1_020).all(|seq| tenants.after(seq) <= seq), "each is enqueued at some time");
    }
}
