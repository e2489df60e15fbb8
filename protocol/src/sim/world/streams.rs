//! Simulates gossip streams between hosts. Each carries one request as frames, and ends with one
//! response or a failure.

use std::time::Duration;

use super::World;
use crate::bounds::{CONNECT_TIMEOUT, RESPONSE_TIMEOUT};
use crate::membership::members::{self, DialError, Target};
use crate::sim::host::HostIx;
use crate::sim::machines::{Input, Machines, StreamWaiter};
use crate::sim::state::{Event, Stream};
use crate::wire::stream::{
    FRAME_HEADER_BYTES, GossipFrame, GossipResponse, Request, RequestReader, ResponseReader,
    decode_frame, encode_frame, request_frames, response_frames,
};

impl World {
    pub(super) fn dial(
        &mut self,
        host: HostIx,
        waiter: StreamWaiter,
        to: &Target,
        request: &Request,
    ) {
        self.next_stream += 1;
        let id = self.next_stream;
        let addr = match to {
            Target::Addr(addr) => Some(*addr),
            Target::Seed(name) => name.parse().ok().or_else(|| self.names.get(name).copied()),
        };
        let receiver = addr.and_then(|addr| self.host_at(addr));
        let request = self.round_trip_request(request);
        // Count the one-way trips: two to connect, two for the handshake, and one for the request.
        // A ping needs only three, because the reply in the handshake answers it.
        let ways = if request.implied_response().is_some() { 3 } else { 5 };
        let stream = Stream {
            from: host,
            from_process: self.hosts[host].process,
            waiter,
            to: receiver.unwrap_or(host),
            to_process: None,
            request,
        };
        self.streams.insert(id, stream);
        let refused = |text: &str| DialError::Unreachable(text.to_string());
        let (after, event) = match (addr, receiver) {
            (None, _) => {
                let error = DialError::Unresolved(
                    "the host name is unknown (simulated DNS failure)".to_string(),
                );
                (Duration::ZERO, Event::Answered { stream: id, answer: Err(error) })
            }
            (_, Some(to)) if self.network.is_open(host, to) && self.network.is_open(to, host) => {
                if self.hosts[to].machines.is_some() {
                    let takes =
                        (0..ways).map(|_| self.network.stream(&mut self.rng)).sum::<Duration>();
                    (takes + self.hosts[to].lag, Event::Connect { stream: id })
                } else if self.rng.bool() {
                    let error = refused("connection refused");
                    let takes = 2 * self.network.stream(&mut self.rng);
                    (takes, Event::Answered { stream: id, answer: Err(error) })
                } else {
                    let error = DialError::TimedOut;
                    (CONNECT_TIMEOUT, Event::Answered { stream: id, answer: Err(error) })
                }
            }
            _ => {
                let error = DialError::TimedOut;
                (CONNECT_TIMEOUT, Event::Answered { stream: id, answer: Err(error) })
            }
        };
        self.schedule(after, event);
    }

    pub(super) fn connect(&mut self, id: u64) {
        let error = Err(DialError::TimedOut);
        self.schedule(RESPONSE_TIMEOUT, Event::Answered { stream: id, answer: error });
        let Some(stream) = self.streams.get(&id) else { return };
        let (asker, to, request) = (stream.from, stream.to, stream.request.clone());
        let Some(from) = self.hosts[asker].machines.as_ref().map(Machines::sender) else { return };
        if self.hosts[to].machines.is_none() || !self.network.is_open(asker, to) {
            return;
        }
        if let Err(refusal) = self.link_groups(asker, to) {
            let takes = self.network.stream(&mut self.rng);
            return self
                .schedule(takes, Event::Answered { stream: id, answer: Err(refusal.into()) });
        }
        let input = Input::Members(members::Input::Request { id, from, request });
        let process = self.hosts[to].process;
        if let Some(stream) = self.streams.get_mut(&id) {
            stream.to_process = Some(process);
        }
        self.deliver(to, input);
    }

    pub(super) fn answer(&mut self, host: HostIx, id: u64, answer: Option<GossipResponse>) {
        let process = self.hosts[host].process;
        let Some(by) = self.hosts[host].machines.as_ref().map(Machines::sender) else { return };
        let Some(stream) = self.streams.get(&id) else { return };
        let asker = stream.from;
        if stream.to_process != Some(process) || !self.network.is_open(host, asker) {
            return;
        }
        let answer = match answer {
            Some(answer) => Ok((by, self.round_trip_response(&answer))),
            None => Err(DialError::Closed),
        };
        let takes = self.network.stream(&mut self.rng) + self.hosts[asker].lag;
        self.schedule(takes, Event::Answered { stream: id, answer });
    }

    /// Encodes a request as frames, and decodes it again.
    fn round_trip_request(&mut self, request: &Request) -> Request {
        let mut reader = RequestReader::default();
        let mut read = None;
        for frame in request_frames(request) {
            read =
                reader.frame(self.round_trip_frame(&frame)).expect("its own frames are in order");
        }
        let mut read = read.expect("the frames of a request make a request");
        if let Request::Push { members } = &mut read {
            self.share_names(members);
        }
        read
    }

    /// Encodes a response as frames, and decodes it again.
    fn round_trip_response(&mut self, answer: &GossipResponse) -> GossipResponse {
        let mut reader = ResponseReader::default();
        let mut read = None;
        for frame in response_frames(answer) {
            read =
                reader.frame(self.round_trip_frame(&frame)).expect("its own frames are in order");
        }
        let mut read = read.expect("the frames of an answer make an answer");
        if let GossipResponse::State { members, .. } = &mut read {
            self.share_names(members);
        }
        read
    }

    fn round_trip_frame(&mut self, frame: &GossipFrame) -> GossipFrame {
        let bytes = encode_frame(frame).expect("a frame within its bound");
        self.frames += 1;
        self.bytes += bytes.len() as u64;
        decode_frame(&bytes[FRAME_HEADER_BYTES..]).expect("what was encoded decodes")
    }
}
