//! The conditions under which a node leaves jobs to its peers or to the store.
//!
//! Together with the deque's per-node limits, these conditions determine both the [`Obstacle`] of a
//! single job and the list of [`Exclusion`]s that a claim skips.

use std::collections::BTreeSet;

use super::last_retries::LastRetries;
use super::suspect_routing::SuspectRouting;
use crate::dispatch::quarantine::Quarantine;
use crate::fair::BlockedKinds;
use crate::id::HandlerName;
use crate::job::JobSpec;
use crate::job::obstacle::{ExcludedJobs, Exclusion, Obstacle};
use crate::routing::peers::Peers;

/// The conditions that currently exclude jobs from this node.
#[derive(Debug, Default)]
pub(super) struct Exclusions {
    /// The pairs of tenant and handler that have a job which blocks one of the executor's threads.
    pub(super) blocking: BlockedKinds,
    /// The handlers that lack a resource, such as a database connection, and the obstacle that names it.
    pub(super) unready: Option<(BTreeSet<HandlerName>, Obstacle)>,
    pub(super) quarantine: Quarantine,
    pub(super) suspect_routing: SuspectRouting,
    pub(super) last_retries: LastRetries,
}

impl Exclusions {
    /// Returns the first condition that applies to a job.
    pub(super) fn obstacle(
        &self,
        job: &JobSpec,
        is_suspect: bool,
        peers: &Peers,
    ) -> Option<Obstacle> {
        let blocks = || self.blocking.contains(&(job.tenant.clone(), job.handler.clone()));
        if let Some((handlers, obstacle)) = &self.unready
            && handlers.contains(&job.handler)
        {
            Some(*obstacle)
        } else if self.quarantine.excludes(job) {
            Some(Obstacle::Quarantine)
        } else if self.suspect_routing.is_active && !is_suspect && peers.run(&job.handler) {
            Some(Obstacle::Isolation)
        } else {
            (!self.blocking.is_empty() && blocks()).then_some(Obstacle::BlockedThread)
        }
    }

    /// Lists all active exclusions, including those for crash suspects and for final attempts that
    /// are left to unlinked peers.
    pub(super) fn list(&self, peers: &Peers) -> Vec<Exclusion> {
        let mut list = Vec::new();
        if let Some((handlers, obstacle)) = &self.unready {
            list.extend(handlers.iter().map(|it| (ExcludedJobs::Handler(it.clone()), *obstacle)));
        }
        list.extend(self.quarantine.excluded().map(|jobs| (jobs, Obstacle::Quarantine)));
        // A claim cannot ask for crash suspects only, and skipping a handler would skip its
        // suspects too. No handler is therefore skipped while the store may have more suspects.
        if self.suspect_routing.is_active && !self.suspect_routing.expects_suspects {
            let handlers = peers.shared_handlers().cloned().map(ExcludedJobs::Handler);
            list.extend(handlers.map(|jobs| (jobs, Obstacle::Isolation)));
        }
        let is_deferred = self.suspect_routing.excludes_suspects();
        list.extend(is_deferred.then_some((ExcludedJobs::Suspects, Obstacle::Isolator)));
        list.extend(self.last_retries.excluded().map(|jobs| (jobs, Obstacle::LastRetry)));
        let kinds = self.blocking.iter().cloned();
        list.extend(kinds.map(|(of, by)| (ExcludedJobs::Kind(of, by), Obstacle::BlockedThread)));
        list
    }

    /// Returns `true` if the node leaves some jobs to its peers. Such a node wakes its peers
    /// promptly. It also does not steal, because it cannot choose which jobs it is offered.
    pub(super) fn leaves_jobs(&self) -> bool {
        self.suspect_routing.is_active
            || self.unready.is_some()
            || self.quarantine.is_excluding()
            || self.last_retries.excluded().next().is_some()
    }
}
