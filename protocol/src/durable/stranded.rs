//! Tracks claims that the store records as started on this node, but that the host does not know
//! of. An audit can revoke such claims.
//!
//! Reading an actor from the store returns any message that this node has started, even if the
//! reply to that start was lost. Once two audits have found such a claim untracked, the claim's
//! attempt can be interrupted at any time. The host must then no longer run the message.

use std::collections::VecDeque;

use indexmap::IndexMap;

use crate::dispatch::bounds::ORPHANS_MAX;
use crate::job::Claim;
use crate::time::Instant;

#[derive(Debug, Default)]
pub(super) struct Stranded {
    /// The claims that the last audit found untracked, each with the time when that was first
    /// noticed.
    missed: IndexMap<Claim, Instant>,
    /// The most recently abandoned claims. They are remembered because a delayed reply can still
    /// contain a claim that the store has since ended.
    given_up: VecDeque<Claim>,
}

impl Stranded {
    /// Records the claims that an audit found untracked. A claim is not abandoned if a read that is
    /// still in flight may have started the claim's message.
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
    fn second_audit_abandons_an_untracked_claim_unless_an_older_read_is_in_flight() {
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
