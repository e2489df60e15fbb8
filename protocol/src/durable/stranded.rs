//! Remembers the started claims that audits may take from a host.
//!
//! A read hands the host any message that its node has started, such as one whose reply was lost. The
//! second audit that misses such a claim may interrupt it at any time, so it must not run from then on.

use std::collections::{BTreeMap, VecDeque};

use crate::job::Claim;
use crate::limits::ORPHANS_MAX;
use crate::time::Instant;

#[derive(Debug, Default)]
pub(super) struct Stranded {
    /// The claims that the last audit has missed, each with the time when one first did.
    missed: BTreeMap<Claim, Instant>,
    /// The latest claims that were given up. A late reply can name one after the store has ended it.
    given_up: VecDeque<Claim>,
}

impl Stranded {
    /// Takes the claims that an audit has missed. Audits spare those that a read in flight may have started.
    pub(super) fn audited(
        &mut self,
        now: Instant,
        claims: impl Iterator<Item = Claim>,
        reading_since: Option<Instant>,
    ) {
        let earlier = std::mem::take(&mut self.missed);
        for claim in claims {
            let since = earlier.get(&claim).copied();
            self.missed.insert(claim, since.unwrap_or(now));
            if since.is_some_and(|since| reading_since.is_none_or(|at| at > since))
                && !self.is_given_up(claim)
            {
                self.given_up.truncate(ORPHANS_MAX - 1);
                self.given_up.push_front(claim);
            }
        }
    }

    pub(super) fn is_given_up(&self, claim: Claim) -> bool {
        self.given_up.contains(&claim)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::id::{FencingToken, JobId};

    #[test]
    fn the_second_audit_gives_a_claim_up_unless_an_older_read_is_in_flight() {
        let claim = Claim { job: JobId::from_bytes([1; 16]), token: FencingToken(1) };
        let at = |seconds| Instant::ZERO + Duration::from_secs(seconds);
        for (reading_since, is_given_up) in [(None, true), (Some(3), true), (Some(1), false)] {
            let mut it = Stranded::default();
            it.audited(at(2), [claim].into_iter(), None);
            assert!(!it.is_given_up(claim));
            it.audited(at(4), [claim].into_iter(), reading_since.map(at));
            it.audited(at(6), std::iter::empty(), None);
            assert_eq!(it.is_given_up(claim), is_given_up, "{reading_since:?}");
        }
    }
}
