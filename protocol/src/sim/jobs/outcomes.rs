//! Simulates the `ResultCollector` actor by routing the effects of its state machine.

use std::collections::HashSet;

use super::{Call, Jobs, Message, Output, Part};
use crate::jobs::lease;
use crate::jobs::outcomes::{Effect, Input};
use crate::machine::Machine;
use crate::store::Lookup;
use crate::time::Instant;
use crate::wire::datagram::Body;

impl Jobs {
    pub(super) fn carry_outcomes(&mut self, now: Instant) {
        while let Some(effect) = self.outcomes.poll_effect() {
            match effect {
                Effect::Answer { waiter, answer } => {
                    self.outputs.push_back(Output::Outcome(waiter, answer));
                }
                Effect::LookUp { jobs } => self.ask(Call::Lookup(Lookup { jobs })),
                Effect::Tell { node, jobs } => {
                    self.outputs.push_back(Output::Hint(node, Body::Finished { jobs }));
                }
                Effect::TellCancelled { node } if node == self.me => {
                    self.post(Part::Outcomes, Message::Leases(lease::Input::JobCancelled));
                }
                Effect::TellCancelled { node } => {
                    self.outputs.push_back(Output::Hint(node, Body::Cancelled));
                }
                Effect::Relay(to, hint) => self.outputs.push_back(Output::Relay(to, hint)),
                // Simulated callers never abandon a wait.
                Effect::FindAbandoned => {
                    self.outcomes.handle(now, Input::Abandoned(HashSet::new()));
                }
            }
        }
    }
}
