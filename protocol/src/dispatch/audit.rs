//! Compares the store's list of a node's claims with the jobs that the node holds.
//!
//! An [`Audit`] begins with the store's list of the claims, and visits the deque, the executor and
//! `ActorHost` in turn. Each removes from the list the jobs that it holds. Jobs move between them
//! only in that same order, so the audit cannot miss a moving job. The differences that remain may
//! be due to requests in flight, so [`Orphans`](super::lease::Orphans) repairs only those that
//! persist.

use std::collections::BTreeSet;

use crate::id::Generation;
use crate::job::Claim;
use crate::sort::CollectOrdered;
use crate::store::{Holdings, RunningClaim};
use crate::time::Instant;

/// The store's list of a node's claims at one moment (a *listing*), and its differences from the
/// node's own state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Audit {
    /// The generation whose claims were listed.
    pub(super) generation: Generation,
    /// When the listing was requested.
    pub(super) sent_at: Instant,
    /// All claims in the listing.
    pub(super) listed: BTreeSet<Claim>,
    /// The unstarted claims that the node does not hold.
    pub(super) forgotten: Vec<Claim>,
    /// The running claims that the node does not hold.
    pub(super) stranded: Vec<RunningClaim>,
    /// The claims of running handlers that are not in the listing.
    pub(super) disowned: Vec<Claim>,
    /// The time of the oldest unanswered insert or claim that may have started jobs.
    pub(super) starting_since: Option<Instant>,
}

impl Audit {
    /// Begins the audit of a listing that was requested at `sent_at`.
    pub fn new(generation: Generation, sent_at: Instant, holdings: Holdings) -> Self {
        let Holdings { unstarted: forgotten, running: stranded } = holdings;
        let listed =
            forgotten.iter().copied().chain(stranded.iter().map(|it| it.claim)).collect_ordered();
        let (disowned, starting_since) = (Vec::new(), None);
        Self { generation, sent_at, listed, forgotten, stranded, disowned, starting_since }
    }

    /// Iterates over the claims that the store shows as running, but that no actor has confirmed
    /// holding.
    pub(crate) fn stranded(&self) -> impl Iterator<Item = Claim> {
        self.stranded.iter().map(|it| it.claim)
    }

    /// Removes the claims that the node holds from the audit's differences. `starting_since` is the
    /// time of an unanswered store request that may have started further jobs.
    pub(crate) fn confirm(&mut self, held: &BTreeSet<Claim>, starting_since: Option<Instant>) {
        self.forgotten.retain(|claim| !held.contains(claim));
        self.stranded.retain(|running| !held.contains(&running.claim));
        self.starting_since = self.starting_since.into_iter().chain(starting_since).min();
    }
}
