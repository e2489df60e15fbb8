//! Simulates the connections from thieves to victims, with in-order frames and connection failures.

use std::time::Duration;

use super::World;
use crate::bounds::{CONNECT_TIMEOUT, RESPONSE_TIMEOUT};
use crate::dispatch::steal::{self, AskError};
use crate::id::{JobId, NodeId};
use crate::member::Member;
use crate::member::load::Load;
use crate::sim::host::HostIx;
use crate::sim::jobs::{Message, RequestId, ToStealer};
use crate::sim::machines::Input;
use crate::sim::state::{Connection, JobsEvent, Link, LinkEvent, PendingSteal, StealPhase};
use crate::time::Instant;
use crate::wire::stream::{FRAME_HEADER_BYTES, Offer, StealFrame, decode_frame, encode_frame};

impl World {
    /// Returns when any thief last sent a steal request, or reported which offered jobs it took.
    pub fn last_steal(&self) -> Option<Instant> {
        self.with_jobs().links.last_sent
    }

    pub(super) fn steal(&mut self, thief: HostIx, victim: &Member, seq: u32, max: u32, load: Load) {
        self.record_phase(thief, StealPhase::RequestSent);
        let now = self.now();
        let at = self.hosts.iter().position(|host| host.addr.ip() == victim.steal.ip());
        let links = &mut self.with_jobs_mut().links;
        links.last_sent = Some(now);
        links.last_request += 1;
        let request = links.last_request;
        let to = at.unwrap_or(thief);
        let (thief_process, victim_process) = (self.hosts[thief].process, self.hosts[to].process);
        let link = Link { thief, thief_process, victim: to, victim_process };
        let ask = PendingSteal { link, victim: victim.id.clone(), seq };
        self.with_jobs_mut().links.asks.insert(request, ask);
        if at.is_none() || !self.connect_to(link) {
            let refused = self.hosts[to].machines.is_none() && self.rng.bool();
            let after = if refused { Duration::from_millis(1) } else { CONNECT_TIMEOUT };
            let error = AskError::Unreachable;
            self.schedule_jobs(after, JobsEvent::Link(LinkEvent::Over { request, error }));
            return;
        }
        let frame = StealFrame::Request { seq, max, load };
        self.send_frame(link, Some(request), &frame);
        let error = AskError::TimedOut;
        self.schedule_jobs(
            CONNECT_TIMEOUT + RESPONSE_TIMEOUT,
            JobsEvent::Link(LinkEvent::Over { request, error }),
        );
    }

    /// Opens the connection if necessary. Returns `true` if it is open.
    fn connect_to(&mut self, link: Link) -> bool {
        if self.with_jobs().links.open.contains_key(&link) {
            return true;
        }
        let Link { thief, victim, .. } = link;
        let ways = self.network.is_open(thief, victim) && self.network.is_open(victim, thief);
        let Some(machines) = &self.hosts[thief].machines else { return false };
        let sender = machines.sender();
        if !ways || self.hosts[victim].machines.is_none() {
            return false;
        }
        // Five one-way trips: two to connect, two for the handshake, and one for the first frame.
        let five_ways = (0..5).map(|_| self.network.stream(&mut self.rng)).sum::<Duration>();
        let there = self.now() + five_ways;
        let connection = Connection { sender, there, back: there };
        self.with_jobs_mut().links.open.insert(link, connection);
        true
    }

    fn send_frame(&mut self, link: Link, request: Option<u64>, frame: &StealFrame) {
        let bytes = encode_frame(frame).expect("a frame within its bound");
        self.digest_in(&bytes);
        let at = self.now() + self.network.stream(&mut self.rng);
        let Some(connection) = self.with_jobs_mut().links.open.get_mut(&link) else { return };
        connection.there = connection.there.max(at);
        let after = connection.there.saturating_since(self.now());
        self.schedule_jobs(after, JobsEvent::Link(LinkEvent::ToVictim { link, request, bytes }));
    }

    pub(super) fn settle(&mut self, thief: HostIx, victim: &NodeId, offer: u64, taken: Vec<JobId>) {
        self.record_phase(thief, StealPhase::SettleSent);
        let process = self.hosts[thief].process;
        let is_it = |link: &&Link| {
            link.thief == thief
                && link.thief_process == process
                && self.hosts[link.victim].id == *victim
        };
        // Use the connection to the victim's newest process. If there is no connection, the
        // `Settle` frame is dropped.
        let Some(link) = self.with_jobs().links.open.keys().rfind(is_it).copied() else { return };
        let now = self.now();
        self.with_jobs_mut().links.last_sent = Some(now);
        self.send_frame(link, None, &StealFrame::Settle { offer, taken });
    }

    pub(super) fn offer(&mut self, victim: HostIx, request: RequestId, offer: Offer) {
        let RequestId(request) = request;
        if !offer.jobs.is_empty() {
            self.record_phase(victim, StealPhase::OfferSent);
        }
        let Some(ask) = self.with_jobs().links.asks.get(&request) else { return };
        let link = ask.link;
        if link.victim_process != self.hosts[victim].process
            || !self.network.is_open(victim, link.thief)
        {
            return;
        }
        let bytes = encode_frame(&StealFrame::Offer(offer)).expect("a frame within its bound");
        self.digest_in(&bytes);
        let at = self.now() + self.network.stream(&mut self.rng);
        let Some(connection) = self.with_jobs_mut().links.open.get_mut(&link) else { return };
        connection.back = connection.back.max(at);
        let after = connection.back.saturating_since(self.now());
        self.schedule_jobs(after, JobsEvent::Link(LinkEvent::ToThief { request, bytes }));
    }

    /// Closes a thief's connections, and discards its pending requests.
    pub(super) fn disconnect(&mut self, thief: HostIx) {
        let process = self.hosts[thief].process;
        let is_its = |link: &Link| link.thief == thief && link.thief_process == process;
        let links = &mut self.with_jobs_mut().links;
        links.open.retain(|link, _| !is_its(link));
        links.asks.retain(|_, ask| !is_its(&ask.link));
    }

    pub(super) fn take_link_event(&mut self, event: LinkEvent) {
        match event {
            LinkEvent::ToVictim { link, request, bytes } => {
                self.frame_arrives(link, request, &bytes);
            }
            LinkEvent::ToThief { request, bytes } => {
                let Some(ask) = self.with_jobs().links.asks.get(&request) else { return };
                if !self.network.is_open(ask.link.victim, ask.link.thief) {
                    return;
                }
                let frame: StealFrame =
                    decode_frame(&bytes[FRAME_HEADER_BYTES..]).expect("what was encoded decodes");
                let StealFrame::Offer(offer) = frame else { return };
                self.answer_thief(request, Ok(offer));
            }
            LinkEvent::Over { request, error } => {
                if let Some(ask) = self.with_jobs().links.asks.get(&request) {
                    let link = ask.link;
                    self.with_jobs_mut().links.open.remove(&link);
                    self.answer_thief(request, Err(error));
                }
            }
        }
    }

    fn frame_arrives(&mut self, link: Link, request: Option<u64>, bytes: &[u8]) {
        let Link { thief, victim, .. } = link;
        if !self.network.is_open(thief, victim) {
            return;
        }
        let lives = self.hosts[victim].machines.is_some()
            && self.hosts[victim].process == link.victim_process;
        let Some(connection) = self.with_jobs().links.open.get(&link) else { return };
        let sender = connection.sender.clone();
        if !lives {
            self.with_jobs_mut().links.open.remove(&link);
            if let Some(request) = request {
                let after = self.network.stream(&mut self.rng);
                let error = AskError::Broken;
                self.schedule_jobs(after, JobsEvent::Link(LinkEvent::Over { request, error }));
            }
            return;
        }
        let phase =
            if request.is_some() { StealPhase::RequestArrived } else { StealPhase::SettleArrived };
        self.record_phase(victim, phase);
        let frame = decode_frame(&bytes[FRAME_HEADER_BYTES..]).expect("what was encoded decodes");
        let request = RequestId(request.unwrap_or_default());
        self.deliver(victim, Input::Thief(request, sender, frame));
    }

    fn answer_thief(&mut self, request: u64, answer: Result<Offer, AskError>) {
        let Some(ask) = self.with_jobs_mut().links.asks.remove(&request) else { return };
        let PendingSteal { link, victim, seq } = ask;
        if self.hosts[link.thief].process == link.thief_process {
            let message =
                Message::Stealer(ToStealer::Input(steal::Input::Offer { victim, seq, answer }));
            self.deliver(link.thief, Input::Jobs(message));
        }
    }
}
