//! Schedules the jobs of `--tenants`. The small tenant first runs some jobs alone, one at a time. Then the
//! large tenant enqueues 100 times as many at once, while the small tenant keeps enqueueing.

use meshwork::Tenant;

/// Jobs of the large tenant for each that the small one has beside them.
const SKEW: usize = 100;
/// Fewest jobs of such a run: one of the small tenant alone, one beside the others.
pub(crate) const JOBS_MIN: usize = SKEW + 2;

/// What a job is part of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// The small tenant's jobs before the flood.
    Alone,
    /// The large tenant's jobs.
    Flood,
    /// The small tenant's jobs beside the flood.
    Beside,
}

impl Part {
    /// The tenant whose jobs these are.
    pub(crate) fn tenant(self) -> Tenant {
        let name = match self {
            Self::Flood => "large",
            Self::Alone | Self::Beside => "small",
        };
        Tenant::new(name).expect("it is visible text")
    }
}

/// Whose jobs are whose, and when they are enqueued.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tenants {
    /// Jobs of the small tenant alone, and as many again beside the flood.
    pub(crate) small: usize,
    /// Jobs of the large tenant.
    pub(crate) large: usize,
}

impl Tenants {
    /// Shares out at least [`JOBS_MIN`] jobs.
    pub(crate) fn new(jobs: usize) -> Self {
        let small = jobs / JOBS_MIN;
        Self { small, large: jobs - 2 * small }
    }

    /// What job number `seq` is part of.
    pub(crate) fn part(&self, seq: usize) -> Part {
        match seq {
            _ if seq < self.small => Part::Alone,
            _ if seq < self.small + self.large => Part::Flood,
            _ if seq < 2 * self.small + self.large => Part::Beside,
            // Bursts, from the page.
            _ => Part::Flood,
        }
    }

    /// How many jobs have ended before job number `seq` is enqueued. The small tenant's jobs are spread
    /// over the flood from its first tenth, by when all of it is accepted, to its last.
    pub(crate) fn after(&self, seq: usize) -> usize {
        match self.part(seq) {
            Part::Alone => seq,
            Part::Flood => self.small,
            Part::Beside => {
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
            let Tenants { small, large } = Tenants::new(jobs);
            (small, large)
        };
        assert_eq!(shares(JOBS_MIN), (1, 100));
        assert_eq!(shares(10_200), (100, 10_000));
        assert_eq!(shares(10_301), (100, 10_101));
    }

    #[test]
    fn the_small_tenant_is_alone_and_then_spread_over_the_flood() {
        let tenants = Tenants::new(1_020);
        let after = |seq| (tenants.part(seq), tenants.after(seq));
        assert_eq!([0, 9].map(after), [(Part::Alone, 0), (Part::Alone, 9)]);
        assert_eq!([10, 1_009].map(after), [(Part::Flood, 10), (Part::Flood, 10)]);
        assert_eq!([1_010, 1_019].map(after), [(Part::Beside, 110), (Part::Beside, 830)]);
        assert!((1..1_020).all(|seq| tenants.after(seq) >= tenants.after(seq - 1)));
        assert!((0..1_020).all(|seq| tenants.after(seq) <= seq), "each is enqueued at some time");
    }
}
