//! Combines the state machines of one node behind a single set of inputs and outputs.

use crate::id::Generation;
use crate::jobs::lease;
use crate::links::Observation;
use crate::load::Load;
use crate::machine::Machine;
use crate::member::Member;
use crate::membership::members::DialError;
use crate::membership::{Detector, Members, SwimConfig, detector, members};
use crate::sim::jobs::{self, Jobs};
use crate::time::Instant;
use crate::wire::datagram::Sender;
use crate::wire::stream::{Response, StealFrame};

/// All machines of one node.
#[derive(Debug)]
pub struct Machines {
    /// Its failure detector.
    pub detector: Detector,
    /// Its member table.
    pub members: Members,
    /// Its machines of jobs, in a world that has jobs.
    pub jobs: Option<Box<Jobs>>,
}

/// What comes to a node.
#[derive(Clone, Debug)]
pub enum Input {
    /// It is started.
    Start,
    /// A timer is due.
    Timeout,
    /// An input of its detector.
    Detector(detector::Input),
    /// An input of its members.
    Members(members::Input),
    /// A message to one of its parts that have to do with jobs.
    Jobs(jobs::Message),
    /// A frame of a thief, by its request, from who it said it is.
    Thief(jobs::RequestId, Sender, StealFrame),
}

/// What a node asks of its surroundings; what one machine tells another is among it.
#[derive(Clone, Debug)]
pub enum Output {
    /// An effect of its detector.
    Detector(detector::Effect),
    /// An effect of its members.
    Members(members::Effect),
    /// What its machines of jobs ask for.
    Jobs(jobs::Output),
}

/// Which machine awaits a response, and under which number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Waiter {
    /// The detector's stream ping.
    Detector(u64),
    /// The members' dial.
    Members(u64),
}

impl Waiter {
    /// The input that brings `result` to the machine that awaits it.
    pub(super) fn input(self, result: Result<(Sender, Response), DialError>) -> Input {
        match self {
            Self::Detector(id) => {
                let pong = result.ok().filter(|(_, response)| *response == Response::Pong);
                let by = pong.map(|(by, _)| by);
                Input::Detector(detector::Input::StreamPinged { id, by })
            }
            Self::Members(id) => Input::Members(members::Input::Response { id, result }),
        }
    }
}

impl Input {
    /// The store allocated the node a generation.
    pub(super) fn registered(generation: Generation) -> Self {
        Self::Members(members::Input::GenerationChanged(generation))
    }
}

impl Machines {
    /// The machines of a node that joins by `seeds`, with all their randomness from `seed`.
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
                    jobs.hear_thief(now, request, &from, frame);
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
                jobs::Message::Leases(lease::Input::Link(Observation::Silent(silent))),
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

    /// When the machines want [`Input::Timeout`].
    pub fn poll_timeout(&self) -> Option<Instant> {
        let jobs = self.jobs.as_ref().and_then(|jobs| jobs.poll_timeout());
        [self.detector.poll_timeout(), self.members.poll_timeout(), jobs]
            .into_iter()
            .flatten()
            .min()
    }

    /// Who they are, as a greeting says it.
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
