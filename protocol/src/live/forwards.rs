//! Forwards a client's messages to a node for publishing, because subscribers register only with
//! nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use indexmap::IndexMap;

use super::effect::{Effect, Effects};
use super::frame::{HubFrame, LivePayload};
use super::subject::Subject;
use crate::id::{Generation, NodeId};
use crate::sort::{IntoSorted, OrderBy};
use crate::time::Instant;

/// How long a client waits for a node to publish its message. An unread parcel is returned to its
/// sender before this time is up.
pub(super) const FORWARD_WAIT: Duration = Duration::from_secs(10);

/// The time within which a client learns that a node has started or stopped.
pub(super) const CLIENT_LAG: Duration = Duration::from_secs(3);

#[derive(Debug)]
struct Forward {
    subject: Subject,
    message: LivePayload,
    queued_at: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Forwards {
    unsent: IndexMap<u64, Forward>,
    /// The messages that `via` has not answered, each with its deadline.
    sent: BTreeMap<u64, (Forward, Instant)>,
    /// The node that gets all messages until it stops. Using one node keeps the messages in order.
    via: Option<NodeId>,
    /// Whether to choose another node once `sent` is empty.
    is_moving: bool,
    /// Until this time, `via` counts as live because it has recently confirmed a message, even if
    /// the client's list of nodes lacks it.
    live_until: Instant,
    choices: usize,
}

impl Forwards {
    pub(super) fn new(random: u64) -> Self {
        Self { choices: usize::from(random as u16), ..Self::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.unsent.is_empty() && self.sent.is_empty()
    }

    pub(super) fn push(
        &mut self,
        now: Instant,
        number: u64,
        subject: Subject,
        message: LivePayload,
    ) {
        self.unsent.insert(number, Forward { subject, message, queued_at: now });
    }

    pub(super) fn send(
        &mut self,
        now: Instant,
        live: &BTreeMap<NodeId, Generation>,
        effects: &mut Effects,
    ) {
        let is_overdue = self.sent.values().next().is_some_and(|(_, until)| *until <= now);
        if is_overdue {
            self.fail_sent(effects);
        }
        let is_gone = |node: &NodeId| !live.contains_key(node) && self.live_until <= now;
        self.is_moving |= is_overdue || self.via.as_ref().is_none_or(is_gone);
        if self.unsent.is_empty() || self.is_moving && !self.sent.is_empty() {
            return;
        }
        if std::mem::take(&mut self.is_moving) {
            self.choices += 1;
            self.via = live.keys().nth(self.choices % live.len().max(1)).cloned();
        }
        let Some(node) = &self.via else {
            let mut failed = Vec::new();
            self.unsent.retain(|number, it| {
                let is_late = it.queued_at + CLIENT_LAG <= now;
                if is_late {
                    failed.push(*number);
                }
                !is_late
            });
            failed.order_by(Ord::cmp);
            return effects
                .extend(failed.into_iter().map(|number| Effect::Forwarded(number, false)));
        };
        for (number, forward) in std::mem::take(&mut self.unsent).into_sorted() {
            let frame = HubFrame::Forward(number, forward.subject.clone(), forward.message.clone());
            effects.push_back(Effect::Send(node.clone(), frame));
            self.sent.insert(number, (forward, now + FORWARD_WAIT));
        }
    }

    pub(super) fn confirm(&mut self, now: Instant, number: u64, effects: &mut Effects) {
        if self.sent.remove(&number).is_some() {
            (self.is_moving, self.live_until) = (false, now + CLIENT_LAG);
            effects.push_back(Effect::Forwarded(number, true));
        }
    }

    /// Queues a message again, to send it to another node. Call this only if the message was
    /// certainly not published.
    pub(super) fn retry(&mut self, now: Instant, number: u64, effects: &mut Effects) {
        let Some((forward, _)) = self.sent.remove(&number) else { return };
        self.is_moving = true;
        if now < forward.queued_at + FORWARD_WAIT {
            self.unsent.insert(number, forward);
        } else {
            effects.push_back(Effect::Forwarded(number, false));
        }
    }

    pub(super) fn departed(&mut self, node: &NodeId) {
        self.is_moving |= self.via.as_ref() == Some(node);
    }

    pub(super) fn lost(&mut self, node: &NodeId, effects: &mut Effects) {
        if self.via.as_ref() == Some(node) {
            self.fail_sent(effects);
        }
    }

    fn fail_sent(&mut self, effects: &mut Effects) {
        let numbers = std::mem::take(&mut self.sent).into_keys();
        effects.extend(numbers.map(|number| Effect::Forwarded(number, false)));
    }
}
