//! Simulates the `ResultCollector` actor by routing the effects of its state machine.

use std::collections::HashSet;

use super::{Jobs, Message, NodePart, Output, SimStoreCall};
use crate::dispatch::lease;
use crate::dispatch::outcomes::{Effect, Input};
use crate::machine::Machine;
use crate::store::Lookup;
use crate::time::Instant;
use crate::wire::datagram::DatagramBody;

impl Jobs {
    pub(super) fn drive_outcomes(&mut self, now: Instant) {
        while let Some(effect) = self.outcomes.poll_effect() {
            match effect {
                Effect::Answer { waiter, answer } => {
                    self.outputs.push_back(Output::Outcome(waiter, answer));
                }
                Effect::LookUp { jobs } => self.ask(SimStoreCall::Lookup(Lookup { jobs })),
                Effect::NotifyFinished { node, jobs } => {
                    self.outputs.push_back(Output::Hint(node, DatagramBody::Finished { jobs }));
                }
                Effect::NotifyCancelled { node } if node == self.me => {
                    self.post(NodePart::Outcomes, Message::Leases(lease::Input::JobCancelled));
                }
                Effect::NotifyCancelled { node } => {
                    self.outputs.push_back(Output::Hint(node, DatagramBody::Cancelled));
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
