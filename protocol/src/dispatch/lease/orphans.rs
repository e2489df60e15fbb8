//! Schedules the audits of this node's claims, and repairs the differences that they find.
//!
//! A lost reply, a failed release or a database that has lost recent commits can leave the store
//! and the node in disagreement:
//!
//! | the store | the node | repair |
//! |---|---|---|
//! | claimed | does not hold the job | The node takes the job again, with a new token. |
//! | running | does not hold the job | The attempt ends as interrupted. |
//! | not this node's | runs the job | The handler is told to cancel. |
//!
//! An interrupted attempt counts towards the job's attempt limit, because the node cannot be sure
//! that the handler never began.

use std::collections::VecDeque;
use std::time::Duration;

use indexmap::{IndexMap, IndexSet};

use super::LeaseConfig;
use crate::dispatch::audit::Audit;
use crate::dispatch::bounds::ORPHANS_MAX;
use crate::job::{Claim, Disposition};
use crate::sort::IntoSorted;
use crate::store::RunningClaim;
use crate::time::Instant;

/// The number of lease terms between the audits of a node that holds no jobs.
const IDLE_AUDIT_TERMS: u32 = 4;

/// The error recorded for a job that the store showed as running on a node that did not run it.
pub const STRANDED: &str = "interrupted: the store showed it as running, but its node did not";

/// An action that [`Orphans`] requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OrphansEffect {
    /// List this node's claims in the store, and answer with [`Orphans::handle_audit`]. A listing
    /// that fails needs no answer.
    List {
        /// The time of the request, to be included in the audit.
        sent_at: Instant,
    },
    /// Take these unstarted claims again.
    Readopt(Vec<Claim>),
    /// Record these attempts as interrupted.
    Interrupt(Vec<(Claim, Disposition)>),
    /// Cancel the handlers that run under these claims.
    Disown(Vec<Claim>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum ClaimMismatch {
    Forgotten(Claim),
    Stranded(RunningClaim),
    Disowned(Claim),
}

/// Decides when to audit, and what to repair.
///
/// A difference may only mean that a reply is late. It is repaired if two successive audits show it,
/// and the second listing was requested at least half a term after the first audit.
///
/// After each input, call [`Orphans::poll_effect`] until it returns `None`.
/// [`Orphans::poll_timeout`] then returns when to call [`Orphans::handle_timeout`].
#[derive(Debug)]
pub struct Orphans {
    config: LeaseConfig,
    /// The differences of the last audit, each with the time when it was first seen.
    differences: IndexMap<ClaimMismatch, Instant>,
    next_list: Instant,
    listed_at: Instant,
    /// Whether the last audit has completed, and found no job in the store's list or on the node.
    was_empty: bool,
    /// Whether the node's claims may have changed since the last listing was requested.
    is_active: bool,
    effects: VecDeque<OrphansEffect>,
}

impl Orphans {
    /// Creates the state for a new generation. The first audit is due after one term.
    pub fn new(config: LeaseConfig, now: Instant) -> Self {
        Self {
            config,
            differences: IndexMap::new(),
            next_list: now + config.term(),
            listed_at: now,
            was_empty: true,
            is_active: true,
            effects: VecDeque::new(),
        }
    }

    /// Records that the node has held a job, or that a failed request may have claimed one.
    pub fn handle_activity(&mut self) {
        self.is_active = true;
    }

    /// Processes a completed audit. At most [`ORPHANS_MAX`] of its differences are remembered.
    pub fn handle_audit(&mut self, now: Instant, audit: Audit) {
        let Audit { sent_at, listed, forgotten, stranded, disowned, starting_since, .. } = audit;
        let found = forgotten.into_iter().map(ClaimMismatch::Forgotten);
        let found = found.chain(stranded.into_iter().map(ClaimMismatch::Stranded));
        let found: IndexSet<_> =
            found.chain(disowned.into_iter().map(ClaimMismatch::Disowned)).collect();
        self.was_empty = sent_at == self.listed_at && listed.is_empty() && found.is_empty();
        let first_seen = |it| (it, self.differences.get(&it).copied().unwrap_or(now));
        self.differences =
            found.into_sorted().into_iter().take(ORPHANS_MAX).map(first_seen).collect();

        let grace = self.config.term() / 2;
        if !self.differences.is_empty() {
            self.next_list = self.next_list.min(now + grace);
        }
        let (mut readopt, mut interrupt, mut disown) = (Vec::new(), Vec::new(), Vec::new());
        for (&difference, &since) in &self.differences {
            match difference {
                _ if sent_at < since + grace => {}
                ClaimMismatch::Forgotten(claim) => readopt.push(claim),
                // Do not interrupt the job yet. An insert or claim in flight may have started it,
                // and that request's reply would run the handler without a further check.
                ClaimMismatch::Stranded(_) if starting_since.is_some_and(|at| at <= since) => {}
                ClaimMismatch::Stranded(running) => interrupt.push(interrupted(running)),
                ClaimMismatch::Disowned(claim) => disown.push(claim),
            }
        }
        self.effects.extend((!readopt.is_empty()).then_some(OrphansEffect::Readopt(readopt)));
        self.effects.extend((!interrupt.is_empty()).then_some(OrphansEffect::Interrupt(interrupt)));
        self.effects.extend((!disown.is_empty()).then_some(OrphansEffect::Disown(disown)));
    }

    /// Returns when to call [`Orphans::handle_timeout`] next.
    pub fn poll_timeout(&self) -> Option<Instant> {
        Some(self.next_list)
    }

    /// Starts an audit, if one is due.
    pub fn handle_timeout(&mut self, now: Instant) {
        if now < self.next_list {
            return;
        }
        self.next_list = now + self.config.term();
        let is_idle = self.was_empty && !self.is_active;
        if !is_idle || now >= self.listed_at + self.config.term() * IDLE_AUDIT_TERMS {
            (self.listed_at, self.was_empty, self.is_active) = (now, false, false);
            self.effects.push_back(OrphansEffect::List { sent_at: now });
        }
    }

    /// Takes the oldest pending effect.
    pub fn poll_effect(&mut self) -> Option<OrphansEffect> {
        self.effects.pop_front()
    }
}

fn interrupted(RunningClaim { claim, is_last }: RunningClaim) -> (Claim, Disposition) {
    if is_last {
        (claim, Disposition::Interrupted(format!("{STRANDED}, and it has no attempt left")))
    } else {
        (claim, Disposition::RetryAfter { delay: Duration::ZERO, error: STRANDED.into() })
    }
}
