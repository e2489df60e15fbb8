//! Combines the state machines of one node behind a single set of inputs and outputs.

use crate::dispatch::lease;
use crate::id::Generation;
use crate::machine::Machine;
use crate::member::Member;
use crate::member::links::LinkObservation;
use crate::member::load::Load;
use crate::membership::members::DialError;
use crate::membership::{Detector, Members, SwimConfig, detector, members};
use crate::sim::jobs::{self, Jobs};
use crate::time::Instant;
use crate::wire::datagram::Sender;
use crate::wire::stream::{GossipResponse, StealFrame};

/// All state machines of one node.
#[derive(Debug)]
pub struct Machines {
    /// The failure detector.
    pub detector: Detector,
    /// The member table.
    pub members: Members,
    /// The job state machines, if the world runs jobs.
    pub jobs: Option<Box<Jobs>>,
}

/// An input for a node.
#[derive(Clone, Debug)]
pub enum Input {
    /// Starts the node.
    Start,
    /// A timer is due.
    Timeout,
    /// An input for the failure detector.
    Detector(detector::Input),
    /// An input for the member table.
    Members(members::Input),
    /// A message for one of the job state machines.
    Jobs(jobs::Message),
    /// A frame from a thief, with the request id and the sender named in the handshake.
    Thief(jobs::RequestId, Sender, StealFrame),
}

/// An effect of a node, including messages between its own state machines.
#[derive(Clone, Debug)]
pub enum Output {
    /// An effect of the failure detector.
    Detector(detector::Effect),
    /// An effect of the member table.
    Members(members::Effect),
    /// An effect of the job state machines.
    Jobs(jobs::Output),
}

/// The state machine that awaits a stream's response, with its request id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamWaiter {
    /// The failure detector, which awaits the answer to a ping sent over TCP.
    Detector(u64),
    /// The member table, which awaits the response on a connection that it opened.
    Members(u64),
}

impl StreamWaiter {
    /// Returns the input that delivers `result` to the waiting state machine.
    pub(super) fn input(self, result: Result<(Sender, GossipResponse), DialError>) -> Input {
        match self {
            Self::Detector(id) => {
                let pong = result.ok().filter(|(_, response)| *response == GossipResponse::Pong);
                let by = pong.map(|(by, _)| by);
                Input::Detector(detector::Input::StreamPinged { id, by })
            }
            Self::Members(id) => Input::Members(members::Input::Response { id, result }),
        }
    }
}

impl Input {
    /// Returns the input that reports a newly registered generation.
    pub(super) fn registered(generation: Generation) -> Self {
        Self::Members(members::Input::GenerationChanged(generation))
    }
}

impl Machines {
    /// Creates the state machines of a node that joins through `seeds`. `seed` is the source of all
    /// their randomness.
    pub fn new(config: SwimConfig, me: Member, seeds: Vec<String>, seed: u64) -> Self {
        let mut rng = fastrand::Rng::with_seed(seed);
        Self {
            detector: Detector::new(config.clone(), me.clone(), rng.u64(..)),
            members: Members::new(config, me, seeds, rng.u64(..)),
            jobs: None,
        }
    }

    /// Gives the machines one input.
    pub fn handle(&mut self, now: Instant, input: Input) {
        if let Some(load) = self.jobs.as_ref().map(|jobs| jobs.load()) {
            self.set_load(now, load);
        }
        match input {
            Input::Start => {
                self.detector.handle(now, detector::Input::Start);
                self.members.handle(now, members::Input::Start);
                if let Some(jobs) = &mut self.jobs {
                    jobs.handle_timeout(now);
                }
            }
            Input::Timeout => {
                handle_due(&mut self.detector, now);
                handle_due(&mut self.members, now);
                if let Some(jobs) = &mut self.jobs {
                    jobs.handle_timeout(now);
                }
            }
            Input::Jobs(message) => {
                if let Some(jobs) = &mut self.jobs {
                    jobs.handle(now, message);
                }
            }
            Input::Thief(request, from, frame) => {
                if let Some(jobs) = &mut self.jobs {
                    jobs.handle_thief_frame(now, request, &from, frame);
                }
            }
            Input::Detector(input) => self.detector.handle(now, input),
            Input::Members(input) => self.members.handle(now, input),
        }
        if let Some(jobs) = &mut self.jobs
            && let Some(silent) = self.detector.take_silent()
        {
            jobs.handle(
                now,
                jobs::Message::Leases(lease::Input::Link(LinkObservation::Silent(silent))),
            );
        }
    }

    /// Sets the node's load.
    pub(super) fn set_load(&mut self, now: Instant, load: Load) {
        self.detector.handle(now, detector::Input::Load(load));
    }

    /// Takes the next output.
    pub fn poll_output(&mut self, now: Instant) -> Option<Output> {
        if let Some(effect) = self.detector.poll_effect() {
            return Some(Output::Detector(effect));
        }
        let jobs = self.jobs.as_deref_mut();
        let Some(effect) = self.members.poll_effect() else {
            return jobs.and_then(Jobs::poll_output).map(Output::Jobs);
        };
        if let (Some(jobs), members::Effect::Event(event)) = (jobs, &effect) {
            jobs.publish(now, event);
        }
        Some(Output::Members(effect))
    }

    /// Returns the deadline for the next [`Input::Timeout`].
    pub fn poll_timeout(&self) -> Option<Instant> {
        let jobs = self.jobs.as_ref().and_then(|jobs| jobs.poll_timeout());
        [self.detector.poll_timeout(), self.members.poll_timeout(), jobs]
            .into_iter()
            .flatten()
            .min()
    }

    /// Returns the node's identity, as sent in a handshake.
    pub fn sender(&self) -> Sender {
        let me = self.members.me();
        Sender { node: me.id.clone(), generation: me.generation }
    }
}

fn handle_due(machine: &mut impl Machine, now: Instant) {
    if machine.poll_timeout().is_some_and(|at| at <= now) {
        machine.handle_timeout(now);
    }
}
