//! Tracks the actors that one process watches. Their reads are batched, with one in flight at a
//! time. A state is read again only if its version has changed without an announcement.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use super::effect::{Effect, Effects, SubjectUpdate};
use super::follower::Follower;
use super::frame::ActorStateChange;
use super::subject::Subject;
use crate::store::actors::state::{State, StateKey};
use crate::time::Instant;

/// How often a process reads the versions of one batch of its watched actors, to find changes that
/// nobody announced.
pub(super) const STATE_POLL_EVERY: Duration = Duration::from_secs(1);

/// The maximum number of actors in one read, which bounds the store's load however many are
/// watched.
const STATE_READ_MAX: usize = 100;

#[derive(Debug, Default)]
pub(super) struct WatchedActors {
    followers: BTreeMap<StateKey, Follower>,
    /// The actors that need a read.
    due: BTreeSet<StateKey>,
    /// The actors that wait for a read or for announcements.
    waiting: BTreeSet<StateKey>,
    reading: Vec<StateKey>,
    /// The actors whose versions need to be compared with the store's.
    unchecked: BTreeSet<StateKey>,
    /// The actors whose versions are being read, each with the version that its subscribers had
    /// when the read began.
    checking: Vec<(StateKey, Option<i64>)>,
    /// Whether reads pause until the next poll, because a read has failed.
    is_paused: bool,
    last_read: Option<StateKey>,
    last_polled: Option<StateKey>,
    poll_at: Option<Instant>,
}

fn after(key: Option<StateKey>) -> (Bound<StateKey>, Bound<StateKey>) {
    (key.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded)
}

impl WatchedActors {
    /// Handles an update from an actor's announcements. The first update starts watching the actor.
    pub(super) fn update(
        &mut self,
        now: Instant,
        key: &StateKey,
        update: SubjectUpdate,
        effects: &mut Effects,
    ) {
        let follower = self.followers.entry(key.clone()).or_default();
        match update {
            SubjectUpdate::Reset(..) if follower.version.is_some() => {
                _ = self.unchecked.insert(key.clone());
            }
            SubjectUpdate::Reset(..) => follower.is_in_doubt = true,
            SubjectUpdate::Events(changes) => {
                changes
                    .iter()
                    .filter_map(ActorStateChange::decode)
                    .for_each(|it| follower.push(it));
            }
        }
        self.advance(now, key, effects);
    }

    pub(super) fn remove(&mut self, key: &StateKey) {
        self.followers.remove(key);
        self.due.remove(key);
        self.waiting.remove(key);
        self.unchecked.remove(key);
    }

    fn advance(&mut self, now: Instant, key: &StateKey, effects: &mut Effects) {
        let Some(follower) = self.followers.get_mut(key) else { return };
        while let Some(update) = follower.poll(now) {
            effects.push_back(Effect::Deliver(Subject::actor(key), update));
        }
        if follower.needs_read() {
            self.due.insert(key.clone());
        } else if !follower.is_following() {
            self.waiting.insert(key.clone());
        }
    }

    pub(super) fn begin_check(&mut self, effects: &mut Effects) {
        if self.unchecked.is_empty() || self.is_paused || !self.checking.is_empty() {
            return;
        }
        let keys: Vec<_> =
            std::iter::from_fn(|| self.unchecked.pop_first()).take(STATE_READ_MAX).collect();
        let with_version =
            |key: &StateKey| (key.clone(), self.followers.get(key).and_then(|it| it.version));
        self.checking = keys.iter().map(with_version).collect();
        effects.push_back(Effect::ReadVersions(keys));
    }

    pub(super) fn end_check(&mut self, now: Instant, versions: &[i64], effects: &mut Effects) {
        self.is_paused |= versions.is_empty();
        for (at, (key, before)) in std::mem::take(&mut self.checking).into_iter().enumerate() {
            let Some(follower) = self.followers.get_mut(&key) else { continue };
            if let Some(&stored) = versions.get(at) {
                follower.is_in_doubt |= ![before, follower.version].contains(&Some(stored));
                self.advance(now, &key, effects);
            } else {
                self.unchecked.insert(key);
            }
        }
    }

    /// Starts a read of the actors that are due, round-robin so that none starves.
    pub(super) fn begin_read(&mut self, effects: &mut Effects) {
        if self.due.is_empty() || self.is_paused || !self.reading.is_empty() {
            return;
        }
        let rotation = self.due.range(after(self.last_read.clone())).chain(&self.due);
        self.reading = rotation.take(STATE_READ_MAX.min(self.due.len())).cloned().collect();
        for key in &self.reading {
            self.due.remove(key);
            if let Some(follower) = self.followers.get_mut(key) {
                follower.begin_read();
            }
        }
        effects.push_back(Effect::Read(self.reading.clone()));
    }

    pub(super) fn end_read(&mut self, now: Instant, states: Vec<State>, effects: &mut Effects) {
        self.is_paused = states.is_empty();
        self.last_read = self.reading.get(states.len().saturating_sub(1)).cloned();
        let mut states = states.into_iter();
        for key in std::mem::take(&mut self.reading) {
            let state = states.next();
            if let Some(follower) = self.followers.get_mut(&key) {
                follower.end_read(now, state);
            }
            self.advance(now, &key, effects);
        }
    }

    pub(super) fn tick(&mut self, now: Instant, effects: &mut Effects) {
        for key in std::mem::take(&mut self.waiting) {
            self.advance(now, &key, effects);
        }
        if self.poll_at.is_some_and(|at| now < at) {
            return;
        }
        (self.poll_at, self.is_paused) = (Some(now + STATE_POLL_EVERY), false);
        let rotation = self.followers.range(after(self.last_polled.take())).chain(&self.followers);
        for (key, follower) in rotation.take(STATE_READ_MAX.min(self.followers.len())) {
            self.last_polled = Some(key.clone());
            if follower.is_following() {
                self.unchecked.insert(key.clone());
            }
        }
    }
}
