//! Forwards a client's messages to a node for publishing, because subscribers register only with
//! nodes.

use std::time::Duration;

use super::effect::{Effect, Effects};
use super::frame::{HubFrame, LivePayload};
use super::subject::Subject;
use crate::id::{Generation, NodeId};
use crate::sorted::SortedMap;
use crate::time::Instant;

/// How long a client waits for a node to publish its message. An unread parcel is returned to its
/// sender before this time is up.
pub(super) const FORWARD_WAIT: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Forwards {
    unsent: Vec<(u64, Subject, LivePayload)>,
    deadlines: SortedMap<u64, Instant>,
    /// The node that gets all messages until it fails. Using one node keeps the messages in order.
    via: Option<NodeId>,
    choices: usize,
}

impl Forwards {
    pub(super) fn new(random: u64) -> Self {
        Self { choices: usize::from(random as u16), ..Self::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.unsent.is_empty() && self.deadlines.is_empty()
    }

    pub(super) fn push(&mut self, number: u64, subject: Subject, message: LivePayload) {
        self.unsent.push((number, subject, message));
    }

    pub(super) fn send(
        &mut self,
        now: Instant,
        live: &SortedMap<NodeId, Generation>,
        effects: &mut Effects,
    ) {
        let is_overdue = self.deadlines.values().next().is_some_and(|at| *at <= now);
        if let Some(node) = self.via.clone().filter(|it| is_overdue || !live.contains_key(it)) {
            self.lost(&node, effects);
        }
        if self.via.is_none() && !self.unsent.is_empty() {
            self.choices += 1;
            self.via = live.keys().nth(self.choices % live.len().max(1)).cloned();
        }
        for (number, subject, message) in self.unsent.drain(..) {
            if let Some(node) = &self.via {
                self.deadlines.insert(number, now + FORWARD_WAIT);
                effects.push_back(Effect::Send(
                    node.clone(),
                    HubFrame::Forward(number, subject, message),
                ));
            } else {
                effects.push_back(Effect::Forwarded(number, false));
            }
        }
    }

    pub(super) fn confirm(&mut self, number: u64, effects: &mut Effects) {
        if self.deadlines.remove(&number).is_some() {
            effects.push_back(Effect::Forwarded(number, true));
        }
    }

    pub(super) fn lost(&mut self, node: &NodeId, effects: &mut Effects) {
        if self.via.as_ref() == Some(node) {
            self.via = None;
            let numbers = std::mem::take(&mut self.deadlines).into_keys();
            effects.extend(numbers.map(|number| Effect::Forwarded(number, false)));
        }
    }
}
