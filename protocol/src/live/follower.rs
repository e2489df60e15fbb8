//! Puts the announced changes of one actor into the order of their commits.
//!
//! Any node may commit a turn, and versions are random. A change is therefore delivered only if it
//! replaces the version that the subscribers have. All other cases are resolved by reading the
//! store. Version 0 (no state) can recur, so a change from version 0 is delivered only if it leads
//! to a state that was read.

use std::collections::VecDeque;

use super::effect::Update;
use super::frame::{Change, Payload};
use super::limits::{BACKLOG_BYTES, OVERTAKEN_WAIT, PENDING_CHANGES_MAX};
use crate::store::turns::State;
use crate::time::Instant;

#[derive(Debug)]
struct Pending {
    change: Change,
    /// Whether the change arrived before the last read started. If so, that read includes it.
    is_covered: bool,
}

#[derive(Debug, Default)]
enum Phase {
    #[default]
    Following,
    /// A read is in flight. Lists the versions replaced since it started, because it may return one
    /// of them.
    Reading(Vec<i64>),
    /// A read has returned this state. The follower waits until the deadline for the changes that
    /// lead to it.
    CatchingUp(State, Instant),
}

#[derive(Debug, Default)]
pub(super) struct Follower {
    /// The version that the subscribers have.
    version: Option<i64>,
    phase: Phase,
    pending: VecDeque<Pending>,
    /// Whether announcements may have been lost since the last read began.
    pub(super) is_in_doubt: bool,
}

fn record(state: &State) -> &str {
    state.record.as_deref().unwrap_or_default()
}

fn messages(state: &State) -> Vec<Payload> {
    vec![Payload(record(state).as_bytes().to_vec())]
}

impl Follower {
    pub(super) fn is_following(&self) -> bool {
        matches!(self.phase, Phase::Following)
    }

    pub(super) fn needs_read(&self) -> bool {
        self.is_following() && (self.is_in_doubt || !self.pending.is_empty())
    }

    pub(super) fn push(&mut self, change: Change) {
        self.pending.push_back(Pending { change, is_covered: false });
        let mut bytes: usize = self.pending.iter().map(|it| record(&it.change.to).len()).sum();
        while bytes > BACKLOG_BYTES || self.pending.len() > PENDING_CHANGES_MAX {
            bytes -= self.pending.pop_front().map_or(0, |it| record(&it.change.to).len());
            self.is_in_doubt = true;
        }
    }

    pub(super) fn begin_read(&mut self) {
        (self.phase, self.is_in_doubt) = (Phase::Reading(Vec::new()), false);
        self.pending.iter_mut().for_each(|it| it.is_covered = true);
    }

    pub(super) fn end_read(&mut self, now: Instant, state: Option<State>) {
        // The read may belong to an earlier subscription.
        let Phase::Reading(replaced) = &self.phase else { return };
        self.is_in_doubt |= state.is_none();
        self.phase = match state {
            Some(state) if replaced.contains(&state.version) => {
                self.pending.retain(|it| !it.is_covered);
                Phase::Following
            }
            Some(state) => Phase::CatchingUp(state, now + OVERTAKEN_WAIT),
            None => Phase::Following,
        };
    }

    /// Returns the next update for the subscribers.
    pub(super) fn poll(&mut self, now: Instant) -> Option<Update> {
        let (read, until) = match &self.phase {
            Phase::Reading(replaced) if replaced.len() >= PENDING_CHANGES_MAX => return None,
            Phase::Reading(_) | Phase::Following => return self.step(0),
            Phase::CatchingUp(read, until) => (read.clone(), *until),
        };
        let has_arrived = self.version == Some(read.version);
        if !has_arrived && self.version.is_some() {
            let update = self.step(read.version);
            if update.is_some() || now < until {
                return update;
            }
        }
        let came_and_went = read.version == 0 && self.pending.iter().any(|it| it.is_covered);
        self.pending.retain(|it| !it.is_covered);
        (self.phase, self.version) = (Phase::Following, Some(read.version));
        if has_arrived && !came_and_went {
            self.step(0)
        } else {
            Some(Update::Reset(0, messages(&read)))
        }
    }

    /// Takes the change that follows the subscribers' version. `read` is a later version, or 0.
    fn step(&mut self, read: i64) -> Option<Update> {
        let at = match self.version? {
            0 => self.creation_of(read)?,
            version => self.pending.iter().position(|it| it.change.from == version)?,
        };
        let Change { from, to: state } = self.pending.remove(at)?.change;
        if let Phase::Reading(replaced) = &mut self.phase {
            replaced.push(from);
        }
        self.version = Some(state.version);
        Some(Update::Events(messages(&state)))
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
