//! `SwimProber` detects failed members with the SWIM protocol, by driving a [`Detector`].
//!
//! It owns the probe cycle, the suspicion timers and the queue of gossip updates. If it dies, the
//! node stops.
//!
//! It receives [`Received`] from the gossip socket, [`SpreadChanged`] and [`AnnounceLeave`] from
//! the membership store, [`ReadRoundTrips`] from the node, and its own timer.
//!
//! It sends [`Transmit`] and [`Dial`] to the gossip socket, and [`MembersHeard`], [`MemberVerdict`]
//! and [`IsolationChanged`] to the membership store. It sends [`LinkObserved`] to the lease keeper.

use std::sync::Arc;
use std::time::Duration;

use crate::runtime::fair::FairContext;
use crate::runtime::start::node_actor;
use crate::runtime::task::{SpawnedResponse, spawn};
use actix::prelude::*;
use meshwork_protocol::id::NodeId;
use meshwork_protocol::machine::Machine;
use meshwork_protocol::member::links::LinkObservation;
use meshwork_protocol::membership::detector::{Detector, Effect, Input};
use meshwork_protocol::membership::members::Target;
use meshwork_protocol::time::micros;
use meshwork_protocol::wire::datagram::Sender;
use meshwork_protocol::wire::stream::Request;

use tracing::{Span, field};

use crate::membership::messages::{
    AnnounceLeave, Dial, IsolationChanged, LinkObserved, MemberVerdict, MembersHeard,
    ReadRoundTrips, Received, SpreadChanged, Transmit,
};
use crate::runtime::driver::{Carrier, Driver};
use crate::runtime::load_cell::LoadCell;
use crate::runtime::metrics::Metrics;

/// The actors that the prober sends to.
pub struct Recipients {
    /// `GossipSocket`, or a proxy in front of it.
    pub transmit: Recipient<Transmit>,
    /// `GossipSocket`.
    pub dial: Recipient<Dial>,
    /// `MembershipStore`.
    pub heard: Recipient<MembersHeard>,
    /// `MembershipStore`.
    pub verdict: Recipient<MemberVerdict>,
    /// `MembershipStore`.
    pub isolation: Recipient<IsolationChanged>,
    /// `LeaseKeeper`.
    pub links: Recipient<LinkObserved>,
}

/// The result of a TCP ping.
#[derive(Message)]
#[rtype(result = "()")]
struct StreamPinged {
    id: u64,
    by: Option<Sender>,
}

/// The actor that probes members to detect failures.
pub struct SwimProber {
    driver: Driver<Detector>,
    load: Arc<LoadCell>,
    metrics: Arc<Metrics>,
    /// The latest probe: its sequence number, the count of answered probes when it started, and its
    /// span.
    probe: Option<(u32, u64, Span)>,
    recipients: Recipients,
}

impl SwimProber {
    /// Creates the actor that drives `detector`.
    pub fn new(
        detector: Detector,
        load: Arc<LoadCell>,
        metrics: Arc<Metrics>,
        recipients: Recipients,
    ) -> Self {
        Self { driver: Driver::new(detector), load, metrics, probe: None, recipients }
    }

    fn publish_metrics(&self) {
        let (detector, metrics) = (self.driver.machine(), &self.metrics);
        let (health, round_trip) = (detector.health(), detector.round_trips().of_all());
        let counters = detector.counters();
        metrics.probes_failed.set(counters.probes_failed);
        metrics.probes_answered_by_stream.set(counters.probes_answered_by_stream);
        metrics.accusations.set(counters.accusations);
        metrics.pings_misaddressed.set(counters.pings_misaddressed);
        metrics.stranger_replies_withheld.set(counters.stranger_replies_withheld);
        metrics.suspects.set(detector.suspects() as u64);
        metrics.updates_queued.set(detector.queued_updates() as u64);
        metrics.round_trip_us.set(round_trip.map_or(0, micros));
        metrics.health_score.set(health.score.into());
        metrics.isolated.set(health.is_isolated.into());
        let (measured, mut activity) = (detector.round_trips().measured(), metrics.gossip());
        if activity.round_trips.count() != measured.count() {
            activity.round_trips = measured.clone();
        }
    }
}

node_actor!(SwimProber);

impl Actor for SwimProber {
    type Context = FairContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.input(Input::Start, ctx);
    }
}

impl Carrier for SwimProber {
    type Machine = Detector;

    fn driver(&mut self) -> &mut Driver<Detector> {
        &mut self.driver
    }

    fn refresh(&mut self) {
        let (now, load) = (self.driver.now(), self.load.load());
        self.driver.machine_mut().handle(now, Input::Load(load));
    }

    /// Publishes the metrics and maintains each probe's tracing span.
    ///
    /// A probe's span starts at its first ping. The span ends when the probe is answered or fails,
    /// or when the next probe starts. On a slow link, an ack arrives after its probe's span has
    /// ended, and is recorded in the next probe's span.
    fn publish(&mut self, _: &mut FairContext<Self>) {
        self.publish_metrics();
        if let Some(silent) = self.driver.machine_mut().take_silent() {
            self.recipients.links.do_send(LinkObserved(LinkObservation::Silent(silent)));
        }
        let detector = self.driver.machine();
        let (answered, probing) = (detector.counters().probes_answered, detector.probing());
        if let Some((seq, before, span)) = &self.probe
            && probing.is_none_or(|(present, _)| present != *seq)
        {
            span.record("answered", answered > *before);
            self.probe = None;
        }
        if self.probe.is_none()
            && let Some((seq, target)) = probing
        {
            let span = tracing::debug_span!("probe", %target, seq, answered = field::Empty);
            self.probe = Some((seq, answered, span));
        }
    }

    fn carry(&mut self, effect: Effect, ctx: &mut FairContext<Self>) {
        match effect {
            Effect::Transmit { to, addressee, message } => {
                self.recipients.transmit.do_send(Transmit { to, addressee, message });
            }
            Effect::Heard(heard) => self.recipients.heard.do_send(MembersHeard(heard)),
            Effect::Verdict(verdict) => self.recipients.verdict.do_send(MemberVerdict(verdict)),
            Effect::Isolated(is_isolated) => {
                self.recipients.isolation.do_send(IsolationChanged(is_isolated));
            }
            Effect::StreamPing { id, to, target: _ } => {
                let dial = self
                    .recipients
                    .dial
                    .send(Dial { to: Target::Addr(to), request: Request::Ping });
                let me = ctx.address();
                spawn(async move {
                    let by = dial.await.ok().and_then(Result::ok).map(|(by, _pong)| by);
                    me.do_send(StreamPinged { id, by });
                });
            }
        }
    }
}

impl Handler<Received> for SwimProber {
    type Result = ();

    fn handle(&mut self, Received { from, datagram }: Received, ctx: &mut Self::Context) {
        self.metrics.gossip().heard_from.add(&datagram.from.node, 1);
        self.input(Input::Datagram { from, datagram }, ctx);
    }
}

impl Handler<SpreadChanged> for SwimProber {
    type Result = ();

    fn handle(&mut self, SpreadChanged(changed): SpreadChanged, ctx: &mut Self::Context) {
        self.input(Input::Changed(changed), ctx);
    }
}

impl Handler<StreamPinged> for SwimProber {
    type Result = ();

    fn handle(&mut self, StreamPinged { id, by }: StreamPinged, ctx: &mut Self::Context) {
        self.input(Input::StreamPinged { id, by }, ctx);
    }
}

impl Handler<ReadRoundTrips> for SwimProber {
    type Result = Vec<(NodeId, Duration)>;

    fn handle(&mut self, _: ReadRoundTrips, _: &mut Self::Context) -> Self::Result {
        self.driver.machine().round_trips().iter().map(|(id, took)| (id.clone(), took)).collect()
    }
}

impl Handler<AnnounceLeave> for SwimProber {
    type Result = SpawnedResponse<()>;

    fn handle(&mut self, _: AnnounceLeave, ctx: &mut Self::Context) -> Self::Result {
        self.refresh();
        let now = self.driver.now();
        self.driver.machine_mut().handle(now, Input::Leave);
        let mut announcements = Vec::new();
        while let Some(effect) = self.driver.machine_mut().poll_effect() {
            match effect {
                Effect::Transmit { to, addressee, message } => {
                    announcements.push(self.recipients.transmit.send(Transmit {
                        to,
                        addressee,
                        message,
                    }));
                }
                effect => self.carry(effect, ctx),
            }
        }
        self.dispatch(ctx);
        SpawnedResponse::new(async move {
            // A peer that misses the announcement detects the departure by probing.
            futures_util::future::join_all(announcements).await;
        })
    }
}
