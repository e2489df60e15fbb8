//! Puts the announced changes of one actor into the order of their commits.
//!
//! Changes can arrive out of order, because any node can commit a turn. Versions are random, so
//! they cannot be sorted. Instead, a change names the version that it replaces, and is delivered
//! when the subscribers have that version. If no change matches, the follower reads the store.
//!
//! Version 0 (no state) can occur more than once, so a change from version 0 is delivered
//! only if it leads to a state that was read from the store.

use std::collections::VecDeque;
use std::time::Duration;

use super::bounds::BACKLOG_BYTES;
use super::effect::SubjectUpdate;
use super::frame::{ActorStateChange, LivePayload};
use crate::store::actors::state::State;
use crate::time::Instant;

/// How long to wait for missing announcements after a read has returned a newer state than the
/// subscribers have. Those announcements describe the commits between the two states.
const OVERTAKEN_WAIT: Duration = Duration::from_millis(250);

/// The maximum number of one actor's changes that wait for an earlier change to arrive. It is
/// enough for the commits that happen during a slow read.
const PENDING_CHANGES_MAX: usize = 1_024;

#[derive(Debug)]
struct PendingChange {
    change: ActorStateChange,
    /// Whether the change arrived before the last read started. If so, that read includes it.
    is_covered: bool,
}

#[derive(Debug, Default)]
enum FollowerPhase {
    #[default]
    Following,
    /// A read is in flight. Lists the versions that were replaced since the read started, because
    /// the read may return one of them.
    Reading(Vec<i64>),
    /// A read has returned this state. The follower waits until the deadline for the changes that
    /// lead to it.
    CatchingUp(State, Instant),
}

#[derive(Debug, Default)]
pub(super) struct Follower {
    /// The version that the subscribers have.
    pub(super) version: Option<i64>,
    phase: FollowerPhase,
    pending: VecDeque<PendingChange>,
    /// Whether announcements may have been lost since the last read began.
    pub(super) is_in_doubt: bool,
}

fn record(state: &State) -> &str {
    state.record.as_deref().unwrap_or_default()
}

fn messages(state: &State) -> Vec<LivePayload> {
    vec![LivePayload(record(state).as_bytes().to_vec())]
}

impl Follower {
    pub(super) fn is_following(&self) -> bool {
        matches!(self.phase, FollowerPhase::Following)
    }

    pub(super) fn needs_read(&self) -> bool {
        self.is_following() && (self.is_in_doubt || !self.pending.is_empty())
    }

    pub(super) fn push(&mut self, change: ActorStateChange) {
        self.pending.push_back(PendingChange { change, is_covered: false });
        let mut bytes: usize = self.pending.iter().map(|it| record(&it.change.to).len()).sum();
        while bytes > BACKLOG_BYTES || self.pending.len() > PENDING_CHANGES_MAX {
            bytes -= self.pending.pop_front().map_or(0, |it| record(&it.change.to).len());
            self.is_in_doubt = true;
        }
    }

    pub(super) fn begin_read(&mut self) {
        (self.phase, self.is_in_doubt) = (FollowerPhase::Reading(Vec::new()), false);
        self.pending.iter_mut().for_each(|it| it.is_covered = true);
    }

    pub(super) fn end_read(&mut self, now: Instant, state: Option<State>) {
        // The read may belong to an earlier subscription.
        let FollowerPhase::Reading(replaced) = &self.phase else { return };
        self.is_in_doubt |= state.is_none();
        self.phase = match state {
            Some(state) if replaced.contains(&state.version) => {
                self.pending.retain(|it| !it.is_covered);
                FollowerPhase::Following
            }
            Some(state) => FollowerPhase::CatchingUp(state, now + OVERTAKEN_WAIT),
            None => FollowerPhase::Following,
        };
    }

    /// Returns the next update for the subscribers.
    pub(super) fn poll(&mut self, now: Instant) -> Option<SubjectUpdate> {
        let (read, until) = match &self.phase {
            FollowerPhase::Reading(replaced) if replaced.len() >= PENDING_CHANGES_MAX => {
                return None;
            }
            FollowerPhase::Reading(_) | FollowerPhase::Following => return self.next_change(0),
            FollowerPhase::CatchingUp(read, until) => (read.clone(), *until),
        };
        let has_arrived = self.version == Some(read.version);
        if !has_arrived && self.version.is_some() {
            let update = self.next_change(read.version);
            if update.is_some() || now < until {
                return update;
            }
        }
        let came_and_went = read.version == 0 && self.pending.iter().any(|it| it.is_covered);
        self.pending.retain(|it| !it.is_covered);
        (self.phase, self.version) = (FollowerPhase::Following, Some(read.version));
        if has_arrived && !came_and_went {
            self.next_change(0)
        } else {
            Some(SubjectUpdate::Reset(0, messages(&read)))
        }
    }

    /// Removes and returns the change that follows the subscribers' version. `read` is a later
    /// version that was read from the store, or 0 if there is none.
    fn next_change(&mut self, read: i64) -> Option<SubjectUpdate> {
        let at = match self.version? {
            0 => self.creation_of(read)?,
            version => self.pending.iter().position(|it| it.change.from == version)?,
        };
        let ActorStateChange { from, to: state } = self.pending.remove(at)?.change;
        if let FollowerPhase::Reading(replaced) = &mut self.phase {
            replaced.push(from);
        }
        self.version = Some(state.version);
        Some(SubjectUpdate::Events(messages(&state)))
    }

    /// Traces `version` back through the pending changes to the one that created the state.
    fn creation_of(&self, mut version: i64) -> Option<usize> {
        if version == 0 {
            return None;
        }
        for _ in 0..self.pending.len() {
            let at = self.pending.iter().position(|it| it.change.to.version == version)?;
            version = self.pending[at].change.from;
            if version == 0 {
                return Some(at);
            }
        }
        None
    }
}
