//! Adds up exact counts, incomplete counts and samples.

/// Where a number of jobs comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Evidence {
    /// An index range whose jobs were all read.
    Exact,
    /// An index range of which only the first jobs were read.
    Partial,
    /// One job sampled from an incompletely read range. It represents a whole cell of neighbouring
    /// sequence numbers.
    Sampled,
}

/// The number of jobs of some kind.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct JobEstimate {
    exact: u64,
    partial: u64,
    sampled: u64,
    hits: u32,
}

impl JobEstimate {
    pub(super) fn add(&mut self, evidence: Evidence, jobs: u64) {
        match evidence {
            Evidence::Exact => self.exact += jobs,
            Evidence::Partial => self.partial += jobs,
            Evidence::Sampled => (self.sampled, self.hits) = (self.sampled + jobs, self.hits + 1),
        }
    }

    /// Returns the best guess, which is never less than the number of jobs that were seen.
    pub(super) fn jobs(self) -> u64 {
        self.exact + self.partial.max(self.sampled)
    }

    /// Like [`jobs`](Self::jobs), but does not extrapolate from only a few sampled jobs. Among
    /// thousands of limit keys, the one that happens to be sampled would otherwise appear to have
    /// the largest backlog.
    pub(super) fn certain_jobs(self) -> u64 {
        if self.hits >= 8 { self.jobs() } else { self.exact + self.partial + u64::from(self.hits) }
    }

    pub(super) fn is_estimate(self) -> bool {
        self.partial + self.sampled > 0
    }
}
