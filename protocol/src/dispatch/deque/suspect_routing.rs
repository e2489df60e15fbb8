//! Keeps the reruns after a crash from delaying other jobs.
//!
//! A *crash suspect* was running when its node crashed, and is retried in an exclusive run
//! (`executor/exclusive_runs.rs`). During that run, the node leaves all other work to its peers.
//! That helps only if the peers are not in exclusive runs too. Among the nodes with the same
//! handlers, one member, the *suspect runner*, therefore gets all suspects.
//!
//! Any other member that claims a suspect releases it, notifies the suspect runner, and excludes
//! suspects from its claims for [`SUSPECTS_DEFERRED`]. It then accepts them for
//! [`SUSPECTS_ACCEPTED`], in case the suspect runner cannot take them.

use std::time::Duration;

use crate::dispatch::roles::Roles;
use crate::id::NodeId;
use crate::time::Instant;

/// How long a node leaves suspects to another member. That member has enough time to claim them. If
/// the member itself has crashed, the time is enough to declare it dead.
const SUSPECTS_DEFERRED: Duration = Duration::from_secs(5);

/// How long a node accepts crash suspects itself once [`SUSPECTS_DEFERRED`] has passed.
const SUSPECTS_ACCEPTED: Duration = Duration::from_secs(5);

/// Tracks whether this node reruns crash suspects itself or leaves them to another member.
#[derive(Debug, Default)]
pub(super) struct SuspectRouting {
    /// Whether the executor is running a suspect alone, or is waiting to run one.
    pub(super) is_active: bool,
    /// Whether the last non-empty claim returned a suspect. If so, the store may have more
    /// suspects.
    pub(super) expects_suspects: bool,
    /// The member that suspects are left to, and until when.
    deferred: Option<(NodeId, Instant)>,
    accepts_until: Instant,
}

impl SuspectRouting {
    /// Returns the member that should get a suspect which this node has claimed, if any.
    pub(super) fn defer(&mut self, now: Instant, roles: &Roles) -> Option<NodeId> {
        let runner = roles.suspect_runner().filter(|_| now >= self.accepts_until)?;
        self.deferred.get_or_insert_with(|| (runner.clone(), now + SUSPECTS_DEFERRED));
        Some(runner.clone())
    }

    /// Returns `true` if claims are to exclude suspects.
    pub(super) fn excludes_suspects(&self) -> bool {
        self.deferred.is_some()
    }

    /// Stops excluding suspects if the time is up or the suspect runner has changed. Returns `true`
    /// if the exclusion has just ended.
    pub(super) fn review(&mut self, now: Instant, roles: &Roles) -> bool {
        let is_over = |(runner, until): &mut (NodeId, Instant)| {
            *until <= now || roles.suspect_runner() != Some(runner)
        };
        let Some((_, until)) = self.deferred.take_if(is_over) else { return false };
        if until <= now {
            self.accepts_until = now + SUSPECTS_ACCEPTED;
        }
        true
    }

    /// Returns when [`Self::review`] is due.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.deferred.as_ref().map(|(_, until)| *until)
    }
}
