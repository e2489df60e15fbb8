//! The rules of the streams that carry the traffic of applications.
//!
//! A stream carries payloads in one direction. The sender's [`ParcelOutbox`] packs them into
//! frames, and the receiver's [`ParcelInbox`] reassembles them. Nothing is sent twice. The receiver
//! sends back receipts, which acknowledge frames, and [`Progress`] uses them to detect a stalled
//! stream. [`Backoffs`] delays the attempts to reconnect.

use std::collections::VecDeque;
use std::time::Duration;

use indexmap::IndexMap;

use crate::bounds::{PARCEL_BYTES_MAX, PARCEL_QUEUE_BYTES_MAX, RESPONSE_TIMEOUT};
use crate::id::{Generation, NodeId};
use crate::sort::IntoSorted;
use crate::time::Instant;
use crate::wire::bounds::PARCEL_PIECES_MAX;
use crate::wire::parcel::{ParcelPiece, ParcelService};
use crate::wire::stream::StreamError;

/// The maximum number of payload bytes in one frame. Encrypting them occupies the arbiter for about
/// 50 µs, and even a slow link delivers a frame before the stream would count as stalled.
pub const PARCEL_FRAME_BYTES: usize = 60 << 10;

/// How long an unused stream stays open. After this time, its periodic receipts have cost more than
/// a new handshake would.
const PARCEL_STREAM_IDLE: Duration = Duration::from_secs(60);

/// The first backoff after a stream has failed. It is short, because the peer may merely not have
/// learned of this node yet.
const PARCEL_BACKOFF_MIN: Duration = Duration::from_millis(50);

/// The longest backoff, and so the longest time for which a repaired link stays unused.
const PARCEL_BACKOFF_MAX: Duration = Duration::from_secs(1);

/// If a stream fails within this time after the previous backoff ended, the next backoff is twice
/// as long. The value exceeds the time that a connection attempt takes to fail.
const PARCEL_BACKOFF_MEMORY: Duration = Duration::from_secs(10);

/// The memory that a queued payload takes besides its bytes.
const ENTRY_BYTES: usize = 64;

/// The payloads that wait to be sent to one peer.
///
/// Each service's payloads keep their order. The services take turns, each with one frame or one
/// payload, so that calls to actors do not queue behind a backlog of topic messages.
#[derive(Debug, Default)]
pub struct ParcelOutbox {
    /// The services that have payloads, starting with the one that sends next.
    queues: VecDeque<(ParcelService, VecDeque<Vec<u8>>)>,
    /// How many bytes of the first queued payload were already sent in earlier frames.
    offset: usize,
    bytes: usize,
}

impl ParcelOutbox {
    /// Queues each payload that fits the size limits for one payload and for the queue. Returns the
    /// payloads that do not fit.
    #[must_use]
    pub fn push(&mut self, service: ParcelService, payloads: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
        let mut refused = Vec::new();
        for payload in payloads {
            let bytes = self.bytes + payload.len() + ENTRY_BYTES;
            if payload.len() <= PARCEL_BYTES_MAX && bytes <= PARCEL_QUEUE_BYTES_MAX {
                self.bytes = bytes;
                match self.queues.iter_mut().find(|(other, _)| *other == service) {
                    Some((_, queue)) => queue.push_back(payload),
                    None => self.queues.push_back((service, VecDeque::from([payload]))),
                }
            } else {
                refused.push(payload);
            }
        }
        refused
    }

    /// Returns the payloads that have not been completely put into frames. The peer cannot have
    /// received them.
    pub fn into_unsent(self) -> IndexMap<ParcelService, Vec<Vec<u8>>> {
        let unsent = self.queues.into_iter().map(|(service, queue)| (service, queue.into()));
        unsent.collect::<IndexMap<_, _>>().into_sorted()
    }

    /// Returns whether no payload is queued.
    pub fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    /// Returns whether no payload is partly sent, so that closing the stream now would not truncate
    /// one.
    pub fn is_between_payloads(&self) -> bool {
        self.offset == 0
    }

    /// Removes and returns the contents of the next frame: whole payloads, or part of a payload.
    ///
    /// Only a frame's first payload is ever split, so even a busy stream often reaches a payload
    /// boundary.
    pub fn take_frame(&mut self) -> Vec<ParcelPiece> {
        let (mut pieces, mut room) = (Vec::new(), PARCEL_FRAME_BYTES);
        while pieces.len() < PARCEL_PIECES_MAX
            && let Some((service, queue)) = self.queues.front_mut()
            && let Some(payload) = queue.front_mut()
        {
            let (service, rest) = (*service, &payload[self.offset..]);
            if rest.len() > room {
                if pieces.is_empty() {
                    pieces.push(ParcelPiece {
                        service,
                        is_last: false,
                        bytes: rest[..room].to_vec(),
                    });
                    self.offset += room;
                }
                break;
            }
            room -= rest.len();
            self.bytes -= payload.len() + ENTRY_BYTES;
            payload.drain(..std::mem::take(&mut self.offset));
            pieces.push(ParcelPiece { service, is_last: true, bytes: std::mem::take(payload) });
            queue.pop_front();
            if queue.is_empty() {
                self.queues.pop_front();
            }
        }
        let has_sent =
            |service| pieces.last().is_some_and(|it| it.service == service && it.is_last);
        if self.queues.front().is_some_and(|(service, _)| has_sent(*service)) {
            self.queues.rotate_left(1);
        }
        pieces
    }
}

/// Consecutive payloads for one service.
pub type ServicePayloads = (ParcelService, Vec<Vec<u8>>);

/// Reassembles the payloads of one stream.
#[derive(Debug, Default)]
pub struct ParcelInbox {
    partial: Option<ParcelPiece>,
}

impl ParcelInbox {
    /// Returns the payloads that a frame completes, in order.
    ///
    /// # Errors
    /// Returns an error if a payload is too large, or if its pieces name different services. The
    /// caller must then close the stream.
    pub fn receive(
        &mut self,
        pieces: Vec<ParcelPiece>,
    ) -> Result<Vec<ServicePayloads>, StreamError> {
        let mut runs: Vec<ServicePayloads> = Vec::new();
        for mut piece in pieces {
            if let Some(ParcelPiece { service, mut bytes, .. }) = self.partial.take() {
                if service != piece.service {
                    return Err(StreamError::Unexpected("a payload names two services"));
                }
                if bytes.len() + piece.bytes.len() > PARCEL_BYTES_MAX {
                    return Err(StreamError::Unexpected("a payload exceeds the size limit"));
                }
                bytes.append(&mut piece.bytes);
                piece.bytes = bytes;
            }
            match runs.last_mut() {
                _ if !piece.is_last => self.partial = Some(piece),
                Some((service, run)) if *service == piece.service => run.push(piece.bytes),
                _ => runs.push((piece.service, vec![piece.bytes])),
            }
        }
        Ok(runs)
    }
}

/// Tracks how many frames were sent on one stream, and how many the receiver has acknowledged.
#[derive(Debug)]
pub struct Progress {
    sent: u64,
    sent_at: Instant,
    confirmed: u64,
    confirmed_at: Instant,
}

impl Progress {
    /// Tracks a stream that was opened at `now`.
    pub fn new(now: Instant) -> Self {
        Self { sent: 0, sent_at: now, confirmed: 0, confirmed_at: now }
    }

    /// Counts a frame that is being written.
    pub fn send(&mut self, now: Instant) {
        self.sent += 1;
        self.sent_at = now;
    }

    /// Processes a receipt, which says that the peer has received `frames` frames in total. This
    /// resets the stall timer, unless some frames are unacknowledged and the receipt covers none of
    /// them.
    pub fn confirm(&mut self, now: Instant, frames: u64) {
        if frames == self.sent || (self.confirmed + 1..self.sent).contains(&frames) {
            (self.confirmed, self.confirmed_at) = (frames, now);
        }
    }

    /// Returns whether the peer has confirmed every frame.
    pub fn is_confirmed(&self) -> bool {
        self.confirmed == self.sent
    }

    /// Returns whether the stream has stalled and must be closed.
    pub fn is_stalled(&self, now: Instant) -> bool {
        now > self.confirmed_at + RESPONSE_TIMEOUT
    }

    /// Returns whether the stream has been idle for long enough to be closed.
    pub fn is_idle(&self, now: Instant) -> bool {
        now >= self.sent_at + PARCEL_STREAM_IDLE
    }
}

/// The peers whose streams have failed recently.
#[derive(Debug, Default)]
pub struct Backoffs(IndexMap<NodeId, Backoff>);

#[derive(Debug)]
struct Backoff {
    generation: Generation,
    delay: Duration,
    until: Instant,
}

impl Backoffs {
    /// Returns whether a stream may be opened. A new generation of a peer has no backoff.
    pub fn may_connect(&self, now: Instant, peer: &NodeId, generation: Generation) -> bool {
        self.0.get(peer).is_none_or(|last| last.generation != generation || now >= last.until)
    }

    /// Records a failure.
    pub fn fail(&mut self, now: Instant, peer: &NodeId, generation: Generation) {
        self.0.retain(|_, last| now < last.until + PARCEL_BACKOFF_MEMORY);
        let delay = match self.0.get(peer).filter(|last| last.generation == generation) {
            Some(last) => (2 * last.delay).min(PARCEL_BACKOFF_MAX),
            None => PARCEL_BACKOFF_MIN,
        };
        self.0.insert(peer.clone(), Backoff { generation, delay, until: now + delay });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::parcel::ParcelFrame;
    use crate::wire::stream::{decode_frame, encode_frame};

    fn at(ms: u64) -> Instant {
        Instant::from_micros(1_000 * ms)
    }

    #[test]
    fn payloads_of_any_size_arrive_whole_and_in_the_order_of_their_service() {
        let sizes = [0, 1, 300, PARCEL_FRAME_BYTES, PARCEL_FRAME_BYTES + 1, 3 * PARCEL_FRAME_BYTES];
        for seed in 0..20 {
            let mut rng = fastrand::Rng::with_seed(seed);
            let (mut outbox, mut inbox) = (ParcelOutbox::default(), ParcelInbox::default());
            let (mut sent, mut received) = (Vec::new(), Vec::new());
            while sent.len() < 30 || !outbox.is_empty() {
                if sent.len() < 30 && rng.bool() {
                    let service =
                        rng.choice([ParcelService::Actors, ParcelService::Singletons]).unwrap();
                    let mut payload = vec![0; rng.choice(sizes).unwrap()];
                    rng.fill(&mut payload);
                    assert!(outbox.push(service, vec![payload.clone()]).is_empty());
                    sent.push((service, payload));
                    continue;
                }
                let frame = encode_frame(&ParcelFrame::Pieces(outbox.take_frame())).unwrap();
                let Ok(ParcelFrame::Pieces(pieces)) = decode_frame(&frame[4..]) else { panic!() };
                for (service, run) in inbox.receive(pieces).unwrap() {
                    received.extend(run.into_iter().map(|payload| (service, payload)));
                }
                assert_eq!(outbox.is_between_payloads(), inbox.partial.is_none(), "seed {seed}");
            }
            sent.sort_by_key(|(service, _)| *service);
            received.sort_by_key(|(service, _)| *service);
            assert!(sent == received && outbox.bytes == 0, "seed {seed}");
        }
    }

    #[test]
    fn backlog_of_one_service_delays_another_by_one_frame_or_one_payload() {
        for (bytes, frames) in [(1_000, 2), (PARCEL_FRAME_BYTES, 2), (3 * PARCEL_FRAME_BYTES, 4)] {
            let mut outbox = ParcelOutbox::default();
            let backlog = vec![vec![0; bytes]; 20 * PARCEL_FRAME_BYTES / bytes];
            assert!(outbox.push(ParcelService::Live, backlog).is_empty());
            for _ in 0..3 {
                assert!(outbox.push(ParcelService::Actors, vec![vec![1]; 10]).is_empty());
                let pieces = (0..frames).flat_map(|_| outbox.take_frame());
                assert_eq!(pieces.filter(|it| it.service == ParcelService::Actors).count(), 10);
            }
        }
    }

    #[test]
    fn outbox_refuses_an_oversized_payload_and_too_many_empty_ones() {
        let mut outbox = ParcelOutbox::default();
        assert!(
            !outbox.push(ParcelService::Actors, vec![vec![0; PARCEL_BYTES_MAX + 1]]).is_empty()
        );
        assert!(outbox.is_empty());
        let room = PARCEL_QUEUE_BYTES_MAX / ENTRY_BYTES;
        assert!(outbox.push(ParcelService::Actors, vec![Vec::new(); room]).is_empty());
        assert!(!outbox.push(ParcelService::Actors, vec![Vec::new()]).is_empty());
        assert_eq!(outbox.take_frame().len(), PARCEL_PIECES_MAX);
        assert!(outbox.push(ParcelService::Actors, vec![Vec::new()]).is_empty());
    }

    #[test]
    fn payload_counts_as_unsent_until_its_last_piece_is_put_into_a_frame() {
        let payloads = vec![vec![1], vec![2; PARCEL_FRAME_BYTES + 1], vec![3; PARCEL_FRAME_BYTES]];
        for (frames, sent) in [(0, 0), (1, 1), (2, 1), (3, 2)] {
            let mut outbox = ParcelOutbox::default();
            assert!(outbox.push(ParcelService::Actors, payloads.clone()).is_empty());
            (0..frames).for_each(|_| drop(outbox.take_frame()));
            assert!(
                outbox.into_unsent()[&ParcelService::Actors] == payloads[sent..],
                "{frames} frames"
            );
        }
    }

    #[test]
    fn inbox_refuses_a_payload_that_is_too_large_or_names_two_services() {
        let piece = |service, len| ParcelPiece { service, is_last: false, bytes: vec![0; len] };
        for next in [piece(ParcelService::Actors, 1), piece(ParcelService::Singletons, 0)] {
            let mut inbox = ParcelInbox::default();
            let quarters = vec![piece(ParcelService::Actors, PARCEL_BYTES_MAX / 4); 4];
            assert_eq!(inbox.receive(quarters), Ok(Vec::new()));
            assert!(inbox.receive(vec![next]).is_err());
        }
    }

    #[test]
    fn stream_counts_as_stalled_if_the_peer_acknowledges_no_outstanding_frame() {
        for (sent, frames, is_stalled) in [(0, 0, false), (2, 1, false), (2, 0, true), (2, 3, true)]
        {
            let mut progress = Progress::new(at(0));
            (0..sent).for_each(|_| progress.send(at(0)));
            progress.confirm(at(1_000), frames);
            assert_eq!(progress.is_stalled(at(3_000)), is_stalled, "{frames} of {sent}");
            assert!(progress.is_stalled(at(3_001)));
        }
    }

    #[test]
    fn backoff_doubles_until_the_peer_restarts_or_recovers() {
        let (mut backoffs, peer, mut now) = (Backoffs::default(), NodeId::new("b").unwrap(), 0);
        let doubling = [50, 100, 200, 400, 800, 1_000, 1_000].map(|delay| (0, delay));
        for (healthy, delay) in doubling.into_iter().chain([(10_000, 50)]) {
            backoffs.fail(at(now + healthy), &peer, Generation(1));
            now += healthy + delay;
            assert!(!backoffs.may_connect(at(now - 1), &peer, Generation(1)));
            assert!(backoffs.may_connect(at(now - 1), &peer, Generation(2)));
            assert!(backoffs.may_connect(at(now), &peer, Generation(1)));
        }
    }
}
