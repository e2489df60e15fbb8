//! Decides which connections a listener keeps when it is full.
//!
//! A new connection is never refused for lack of room, because idle connections could then use up
//! the whole limit. Instead the listener finds the IP address with the most connections, and closes
//! the oldest of them. Each phase of the handshake has its own limit, so a connection never evicts
//! one in a later phase. If more than 128 nodes start a handshake with one seed at once, some of
//! them have to retry.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashSet, VecDeque};
use std::net::IpAddr;

use indexmap::IndexMap;

use crate::bounds::MACHINE_NODES_MAX;
use crate::time::Instant;
use crate::transport::rates::Rates;

/// The maximum number of peers that send application traffic to a node at once. Each takes a file
/// descriptor.
const PARCEL_STREAMS_MAX: usize = 1_024;

/// The maximum number of connections per port in each of the two handshake phases. With two ports,
/// a peer without an encryption key can therefore tie up four times this many file descriptors.
/// That total is half of the default process limit of 1,024.
pub const HANDSHAKES_MAX: usize = 128;

/// The maximum number of connections from one address in each handshake phase. It lets all nodes of
/// a machine join at once.
pub const HANDSHAKES_OF_SOURCE_MAX: usize = MACHINE_NODES_MAX as usize;

/// The maximum number of handshakes per second that a port answers for one address. The burst size
/// is the same number. Answering at this rate costs less than a tenth of a CPU.
const HANDSHAKE_RATE_MAX: u32 = 8 * MACHINE_NODES_MAX;

/// How many valid opening messages a port remembers, in order to reject replayed handshakes.
/// Remembering them takes 1.5 MB. A node that keeps dialling an unreachable seed needs weeks to
/// send this many.
pub const OPENINGS_MAX: usize = 1 << 16;

/// The phase of a connection, which reflects how far its peer is authenticated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionPhase {
    /// The peer has proven nothing yet.
    Accepted,
    /// The peer has sent a valid opening message, which may be a replay.
    Opened,
    /// The peer has completed the handshake. On an encrypted stream, this proves that the peer has
    /// an encryption key.
    Confirmed,
    /// The peer is a member, and sends application traffic on this connection.
    Parcels,
}

/// One connection of a listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct InboundConnection {
    /// The peer's IP address.
    pub source: IpAddr,
    /// A sequence number, which is greater for later connections.
    pub number: u64,
}

/// The connections of one listener.
#[derive(Debug)]
pub struct Connections {
    phases: [PhaseTable; 4],
    replies: Rates<IpAddr>,
    /// The fingerprints of the last [`OPENINGS_MAX`] opening messages that this listener answered.
    /// `answered_in_order` lists them oldest first.
    answered: HashSet<u64>,
    answered_in_order: VecDeque<u64>,
}

impl Connections {
    /// Creates the table for a listener that serves up to `confirmed_max` peers at once.
    pub fn new(confirmed_max: usize) -> Self {
        let handshakes = || PhaseTable::new(HANDSHAKES_MAX, HANDSHAKES_OF_SOURCE_MAX);
        let served = |max| PhaseTable::new(max, max);
        let phases =
            [handshakes(), handshakes(), served(confirmed_max), served(PARCEL_STREAMS_MAX)];
        let (answered, answered_in_order) = Default::default();
        Self { phases, replies: Rates::new(HANDSHAKE_RATE_MAX), answered, answered_in_order }
    }

    /// Moves a connection to a new phase. If that evicts another connection, returns it for the
    /// caller to close.
    pub fn enter(
        &mut self,
        connection: InboundConnection,
        phase: ConnectionPhase,
    ) -> Option<InboundConnection> {
        self.remove(connection);
        self.phases[phase as usize].insert(connection)
    }

    /// Removes a closed connection.
    pub fn remove(&mut self, connection: InboundConnection) {
        self.phases.iter_mut().for_each(|table| table.remove(connection));
    }

    /// Returns whether to reply to a valid opening message from `source`. Replying is the expensive
    /// part of a handshake. A message with a known
    /// [fingerprint](super::handshake::Responder::fingerprint) is a replay, and is rejected without
    /// counting against any rate limit.
    pub fn may_reply(&mut self, now: Instant, source: IpAddr, fingerprint: Option<u64>) -> bool {
        if fingerprint.is_some_and(|it| self.answered.contains(&it))
            || !self.replies.admit(now, source)
        {
            return false;
        }
        if self.answered.len() == OPENINGS_MAX
            && let Some(oldest) = self.answered_in_order.pop_front()
        {
            self.answered.remove(&oldest);
        }
        self.answered.extend(fingerprint);
        self.answered_in_order.extend(fingerprint);
        true
    }
}

#[derive(Debug)]
struct PhaseTable {
    free: usize,
    of_source_max: usize,
    /// The connection numbers of each address. No set is empty.
    by_source: IndexMap<IpAddr, BTreeSet<u64>>,
}

impl PhaseTable {
    fn new(free: usize, of_source_max: usize) -> Self {
        Self { free, of_source_max, by_source: IndexMap::new() }
    }

    fn insert(&mut self, new: InboundConnection) -> Option<InboundConnection> {
        let displaced = self.displaced_by(new.source);
        displaced.into_iter().for_each(|connection| self.remove(connection));
        self.by_source.entry(new.source).or_default().insert(new.number);
        self.free -= 1;
        displaced
    }

    fn displaced_by(&self, new: IpAddr) -> Option<InboundConnection> {
        let (source, numbers) = match self.by_source.get_key_value(&new) {
            Some(own) if own.1.len() >= self.of_source_max => own,
            _ if self.free > 0 => return None,
            _ => self.by_source.iter().max_by_key(|(source, numbers)| {
                (numbers.len() + usize::from(**source == new), Reverse(numbers.first()))
            })?,
        };
        Some(InboundConnection { source: *source, number: *numbers.first()? })
    }

    fn remove(&mut self, InboundConnection { source, number }: InboundConnection) {
        let Some(numbers) = self.by_source.get_mut(&source) else { return };
        self.free += usize::from(numbers.remove(&number));
        if numbers.is_empty() {
            self.by_source.swap_remove(&source);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn from(source: usize, number: usize) -> InboundConnection {
        InboundConnection {
            source: Ipv4Addr::from_bits(source as u32).into(),
            number: number as u64,
        }
    }

    #[test]
    fn handshake_is_not_answered_if_replayed_or_over_the_rate_limit_of_its_address() {
        let mut connections = Connections::new(4);
        let mut ask = |second: usize, source, opening: usize| {
            let now = Instant::from_micros(1_000_000 * second as u64);
            connections.may_reply(now, from(source, 0).source, Some(opening as u64))
        };
        assert_eq!((0..10_000).filter(|n| ask(0, n % 2, 0)).count(), 1);
        assert_eq!((1..10_000).filter(|n| ask(0, 1, *n)).count(), HANDSHAKE_RATE_MAX as usize);
        assert!((10_000..3 * OPENINGS_MAX).all(|n| ask(n, 1, n)));
        assert_eq!(connections.answered.len(), OPENINGS_MAX);
    }

    #[test]
    fn connections_for_application_traffic_never_evict_a_steal_connection() {
        let mut connections = Connections::new(2);
        connections.enter(from(1, 0), ConnectionPhase::Confirmed);
        for n in 1..2 * PARCEL_STREAMS_MAX {
            assert_eq!(connections.enter(from(1, n), ConnectionPhase::Confirmed), None);
            let oldest = (n > PARCEL_STREAMS_MAX).then(|| from(1, n - PARCEL_STREAMS_MAX));
            assert_eq!(connections.enter(from(1, n), ConnectionPhase::Parcels), oldest);
        }
    }

    #[test]
    fn address_at_its_connection_limit_evicts_its_own_oldest_connection() {
        let mut connections = Connections::new(4);
        for n in 0..1_000_usize {
            let oldest = n.checked_sub(HANDSHAKES_OF_SOURCE_MAX).map(|n| from(1, n));
            assert_eq!(connections.enter(from(1, n), ConnectionPhase::Accepted), oldest);
        }
    }

    #[test]
    fn flood_from_other_addresses_does_not_evict_an_address_with_one_connection() {
        let mut connections = Connections::new(4);
        connections.enter(from(0, 0), ConnectionPhase::Accepted);
        let displaced = (1..10_000)
            .filter_map(|n| connections.enter(from(1 + n % 100, n), ConnectionPhase::Accepted));
        let displaced: Vec<_> = displaced.collect();
        assert_eq!(displaced.len(), 10_000 - HANDSHAKES_MAX);
        assert!(!displaced.contains(&from(0, 0)));
    }

    #[test]
    fn handshake_flood_never_evicts_a_connection_in_a_later_phase() {
        for (proven, flood) in [
            (ConnectionPhase::Opened, ConnectionPhase::Accepted),
            (ConnectionPhase::Confirmed, ConnectionPhase::Opened),
        ] {
            let mut connections = Connections::new(4);
            connections.enter(from(0, 0), flood);
            connections.enter(from(0, 0), proven);
            for n in 1..10_000 {
                assert_ne!(connections.enter(from(n, n), flood), Some(from(0, 0)));
            }
            assert_eq!(connections.phases[flood as usize].by_source.len(), HANDSHAKES_MAX);
        }
    }

    #[test]
    fn removing_a_connection_twice_frees_capacity_once() {
        let mut connections = Connections::new(1);
        connections.enter(from(1, 1), ConnectionPhase::Confirmed);
        connections.remove(from(1, 1));
        connections.remove(from(1, 1));
        assert_eq!(connections.enter(from(2, 2), ConnectionPhase::Confirmed), None);
        assert_eq!(connections.enter(from(3, 3), ConnectionPhase::Confirmed), Some(from(2, 2)));
    }
}
