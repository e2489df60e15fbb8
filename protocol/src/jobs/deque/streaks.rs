//! Leaves retries to unlinked peers if the store carries no notifications.
//!
//! The peers then hear neither of a moved retry nor of a quarantine's survey, and the first poll gets
//! the job. A node that keeps failing a tenant's jobs of a handler therefore polls for them less often.

use std::collections::BTreeMap;

use crate::id::{HandlerName, Tenant};
use crate::job::JobSpec;
use crate::limits::{STREAK_CLAIM_EVERY, STREAK_FAILURES, STREAKS_MAX};
use crate::time::Instant;

/// The failures in a row of each kind of job.
#[derive(Debug, Default)]
pub(super) struct Streaks {
    failures: BTreeMap<(Tenant, HandlerName), u32>,
    /// When the next claim skips nothing.
    claim_at: Option<Instant>,
}

impl Streaks {
    pub(super) fn record(&mut self, job: &JobSpec, has_failed: bool) {
        let kind = (job.tenant.clone(), job.handler.clone());
        let before = self.failures.remove(&kind).unwrap_or(0);
        if has_failed {
            if self.failures.len() == STREAKS_MAX {
                self.failures.pop_first();
            }
            self.failures.insert(kind, before.saturating_add(1));
        }
    }

    /// Returns the kinds that the next claim skips.
    pub(super) fn begin_claim(&mut self, now: Instant) -> Vec<(Tenant, HandlerName)> {
        let failing = self.failures.iter().filter(|(_, count)| **count >= STREAK_FAILURES);
        let kinds: Vec<_> = failing.map(|(kind, _)| kind.clone()).collect();
        let claim_at = self.claim_at.unwrap_or(now + STREAK_CLAIM_EVERY);
        self.claim_at = (!kinds.is_empty() && now < claim_at).then_some(claim_at);
        if self.claim_at.is_some() { kinds } else { Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jobs::deque::fixtures::{at_ms, job};

    #[test]
    fn failing_kind_is_claimed_now_and_then_until_it_succeeds() {
        let (mut it, spec) = (Streaks::default(), job(1).spec);
        for _ in 0..STREAK_FAILURES {
            assert!(it.begin_claim(at_ms(0)).is_empty());
            it.record(&spec, true);
        }
        assert_eq!(
            [0, 1_999, 2_000, 2_001].map(|ms| it.begin_claim(at_ms(ms)).len()),
            [1, 1, 0, 1]
        );
        it.record(&spec, false);
        assert!(it.begin_claim(at_ms(2_002)).is_empty());
    }
}
