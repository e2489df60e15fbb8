//! The route through the store, for processes that cannot reach each other.
//!
//! A [`Hint`] travels as a database notification. Data that is private or must be trusted travels
//! as a *parcel*, which is a row in the store. A hint announces the row, and the receiver deletes
//! it. Parcels arrive at most once, and in order for each sender. A node without notifications
//! polls for parcels, because a client or a new node may write to it at any time.
//!
//! Invariant: a process with notifications makes no request unless it has something to send, was
//! notified, or has just begun to listen.

pub mod notifier;
pub mod route;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use indexmap::IndexMap;
use serde::{Deserialize, Serialize};

use self::notifier::Notifier;
use self::route::as_body;
use crate::bounds::{PARCEL_BYTES_MAX, PARCEL_QUEUE_BYTES_MAX};
use crate::id::{JobId, NodeId};
use crate::machine::Machine;
use crate::sort::CollectOrdered;
use crate::store::StoreResult;
use crate::store::nodes::relay::{
    STORED_PARCEL_OVERHEAD, SendHints, StoredParcel, SwapParcels, batch_len,
};
use crate::time::Instant;
use crate::wire::codec;
use crate::wire::datagram::DatagramBody;
use crate::wire::hint::Hint;
use crate::wire::parcel::ParcelService;

/// The shortest interval between polls for parcels. It is about the time of two commits.
const POLL_MIN: Duration = Duration::from_millis(10);

/// The longest interval between polls for parcels, which equals that of the polls for jobs.
const POLL_MAX: Duration = Duration::from_secs(1);

/// For this long after sending or receiving an application's parcel, a node keeps polling for
/// parcels. During that time, the node also allows replies to the parcel's sender, even if that
/// sender is not known yet. The time is at least the default timeout of a call.
pub const CONVERSATION: Duration = Duration::from_secs(30);

/// The contents of a parcel.
#[derive(Serialize, Deserialize)]
enum Contents {
    Body(DatagramBody),
    Payload(ParcelService, #[serde(with = "codec::bytes")] Vec<u8>),
}

/// An event for [`StoreRoute`].
#[derive(Debug)]
pub enum Input {
    /// Send a hint to one process, or to all nodes.
    Hint(Option<NodeId>, Hint),
    /// Send the body of a datagram to a node.
    Body(NodeId, DatagramBody),
    /// Send an application's payload.
    Payload {
        /// The receiving node.
        to: NodeId,
        /// Whether that node is known to be live.
        is_live: bool,
        /// The receiving service.
        service: ParcelService,
        /// The payload.
        bytes: Vec<u8>,
    },
    /// This node has started or stopped receiving notifications.
    Listening(bool),
    /// A process has sent a hint.
    Hinted(NodeId, Hint),
    /// [`Effect::Notify`] has succeeded or failed.
    Notified,
    /// The response to [`Effect::Swap`].
    Swapped(StoreResult<Vec<StoredParcel>>),
}

/// A request of [`StoreRoute`].
#[derive(Debug, PartialEq, Eq)]
pub enum Effect {
    /// Send this request to the store.
    Notify(SendHints),
    /// Send this request to the store.
    Swap(SwapParcels),
    /// Handle the body like a datagram from the named process.
    Body(NodeId, DatagramBody),
    /// The named process awaits these jobs.
    Watched(NodeId, Vec<JobId>),
    /// Deliver a payload from the named node.
    Payload(NodeId, ParcelService, Vec<u8>),
    /// Return a payload to its service, because the named node has certainly not received the
    /// payload.
    Unreachable(NodeId, ParcelService, Vec<u8>),
    /// Return a payload for the named node to its service, because the queue is full.
    Full(NodeId, ParcelService, Vec<u8>),
    /// Payloads to or from the named node may be lost.
    Lost(NodeId),
}

/// One node's end of the route.
#[derive(Debug)]
pub struct StoreRoute {
    me: NodeId,
    notifier: Notifier,
    is_listening: bool,
    outbox: VecDeque<(NodeId, Vec<u8>)>,
    outbox_bytes: usize,
    next_number: i64,
    /// The receivers of the parcels in the `SwapParcels` request in flight.
    swapping: Option<BTreeSet<NodeId>>,
    /// Whether the store may have parcels for this node.
    is_expecting: bool,
    polled_at: Instant,
    /// When a payload was last sent or received, if that was within [`CONVERSATION`].
    active_at: Option<Instant>,
    /// The time of the last payload from each recent sender.
    /// Sorted by key.
    senders: IndexMap<NodeId, Instant>,
    effects: VecDeque<Effect>,
}

impl StoreRoute {
    /// Creates the route of `me`. Parcel numbers start at a random value, so that they differ from
    /// those of an earlier process.
    pub fn new(me: NodeId, random: u64, now: Instant) -> Self {
        Self {
            notifier: Notifier::new(me.clone()),
            me,
            is_listening: false,
            outbox: VecDeque::new(),
            outbox_bytes: 0,
            next_number: (random >> 2).cast_signed(),
            swapping: None,
            is_expecting: false,
            polled_at: now,
            active_at: None,
            senders: IndexMap::new(),
            effects: VecDeque::new(),
        }
    }

    /// Creates the route of a client, which listens for notifications before it sends anything.
    pub fn of_client(me: NodeId, random: u64, now: Instant) -> Self {
        Self { is_listening: true, ..Self::new(me, random, now) }
    }

    fn hint(&mut self, to: Option<NodeId>, hint: Hint) {
        // Drop the hint if this node receives no notifications, because its peers then probably
        // receive none either.
        if self.is_listening {
            self.notifier.push(to, hint);
        }
    }

    fn has_room(&self, size: usize) -> bool {
        size <= PARCEL_BYTES_MAX && self.outbox_bytes + size <= PARCEL_QUEUE_BYTES_MAX
    }

    fn post(&mut self, to: NodeId, contents: &Contents) {
        let payload = codec::encode(contents);
        self.outbox_bytes += payload.len() + STORED_PARCEL_OVERHEAD;
        self.outbox.push_back((to, payload));
    }

    fn swap(&mut self, now: Instant) {
        let count = batch_len(self.outbox.iter().map(|it| it.1.len()));
        let outgoing: Vec<_> = self.outbox.drain(..count).collect();
        self.outbox_bytes -=
            outgoing.iter().map(|it| it.1.len() + STORED_PARCEL_OVERHEAD).sum::<usize>();
        self.swapping = Some(outgoing.iter().map(|it| it.0.clone()).collect_ordered());
        (self.is_expecting, self.polled_at) = (false, now);
        let (node, first) = (self.me.clone(), self.next_number);
        self.next_number += count as i64;
        self.effects.push_back(Effect::Swap(SwapParcels { node, first, outgoing }));
    }

    fn swapped(&mut self, now: Instant, response: StoreResult<Vec<StoredParcel>>) {
        let mut peers = self.swapping.take().unwrap_or_default();
        let Ok(parcels) = response else {
            peers.extend(self.senders.keys().cloned());
            return self.effects.extend(peers.into_iter().map(Effect::Lost));
        };
        // A receiver that gets notifications does not poll. Therefore notify the receiver even if
        // this node gets no notifications itself, as happens behind a connection pooler.
        for peer in peers {
            self.notifier.push(Some(peer), Hint::Parcels);
        }
        // If the batch was full, more parcels may be waiting.
        let sizes = parcels.iter().map(|it| it.payload.len()).chain([0]);
        self.is_expecting |= batch_len(sizes) <= parcels.len();
        for StoredParcel { from, to, payload } in parcels {
            match (codec::decode::<Contents, { 2 * PARCEL_BYTES_MAX }>(&payload), to == self.me) {
                (Ok(Contents::Body(body)), true) => {
                    self.effects.push_back(Effect::Body(from, body));
                }
                (Ok(Contents::Payload(service, bytes)), true) => {
                    self.active_at = Some(now);
                    self.senders.insert_sorted(from.clone(), now);
                    self.effects.push_back(Effect::Payload(from, service, bytes));
                }
                (Ok(Contents::Payload(service, bytes)), false) => {
                    self.effects.push_back(Effect::Unreachable(to, service, bytes));
                }
                // Ignore datagrams that came back undelivered, and unknown contents from a newer
                // version.
                (Ok(Contents::Body(_)), false) | (Err(_), _) => {}
            }
        }
    }

    /// Returns the time of the next poll. Without notifications, the interval is a quarter of the
    /// time since the last payload, within bounds.
    fn next_poll(&self) -> Instant {
        let quiet = self
            .active_at
            .filter(|_| !self.is_listening)
            .map(|at| self.polled_at.saturating_since(at));
        self.polled_at + quiet.map_or(POLL_MAX, |it| (it / 4).clamp(POLL_MIN, POLL_MAX))
    }
}

impl Machine for StoreRoute {
    type Input = Input;
    type Effect = Effect;

    fn handle(&mut self, now: Instant, input: Input) {
        match input {
            Input::Hint(to, hint) => self.hint(to, hint),
            Input::Body(to, DatagramBody::Nudge(nudge)) => {
                self.hint(Some(to), Hint::Nudge(nudge));
            }
            Input::Body(to, DatagramBody::Cancelled) if self.is_listening => {
                self.hint(Some(to), Hint::Cancelled);
            }
            Input::Body(to, body) if self.has_room(0) => self.post(to, &Contents::Body(body)),
            Input::Body(..) => {}
            Input::Payload { to, is_live, service, bytes } => {
                if !is_live && !self.senders.contains_key(&to) {
                    self.effects.push_back(Effect::Unreachable(to, service, bytes));
                } else if self.has_room(bytes.len()) {
                    self.active_at = Some(now);
                    self.post(to, &Contents::Payload(service, bytes));
                } else {
                    self.effects.push_back(Effect::Full(to, service, bytes));
                }
            }
            Input::Listening(is_listening) => {
                self.is_listening = is_listening;
                self.is_expecting |= is_listening;
            }
            Input::Hinted(from, _) if from == self.me => {}
            Input::Hinted(_, Hint::Parcels) => self.is_expecting = true,
            Input::Hinted(from, Hint::Watch(jobs)) => {
                self.effects.push_back(Effect::Watched(from, jobs));
            }
            Input::Hinted(from, hint) => {
                self.effects.extend(as_body(hint).map(|body| Effect::Body(from, body)));
            }
            Input::Notified => self.notifier.sent(),
            Input::Swapped(response) => self.swapped(now, response),
        }
        self.handle_timeout(now);
    }

    fn handle_timeout(&mut self, now: Instant) {
        self.effects.extend(self.notifier.take(now).map(Effect::Notify));
        if self.next_poll() <= now {
            self.polled_at = now;
            self.senders.retain(|_, at| now < *at + CONVERSATION);
            self.active_at = self.active_at.filter(|at| now < *at + CONVERSATION);
            self.is_expecting |= self.active_at.is_some() || !self.is_listening;
        }
        if self.swapping.is_none() && (self.is_expecting || !self.outbox.is_empty()) {
            self.swap(now);
        }
    }

    fn poll_effect(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    fn poll_timeout(&self) -> Option<Instant> {
        self.notifier.next_deadline().into_iter().chain([self.next_poll()]).min()
    }
}
