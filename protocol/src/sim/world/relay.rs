//! Delivers the hints that travel through the store. They pass firewalls and partitions, but may be lost.

use super::World;
use crate::dispatch::outcomes;
use crate::id::NodeId;
use crate::relay::route::as_body;
use crate::sim::host::HostIx;
use crate::sim::jobs::{Message, of_datagram};
use crate::sim::machines::Input;
use crate::sim::state::Event;
use crate::wire::datagram::{Datagram, DatagramBody};
use crate::wire::hint::Hint;

impl World {
    pub(super) fn relay_hint(&mut self, from: HostIx, to: Option<&NodeId>, hint: Hint) {
        if let Hint::Watch(jobs) = hint {
            let watched = outcomes::Input::Watched(self.hosts[from].id.clone(), jobs);
            self.relay_message(from, to, &Message::Outcomes(watched));
        } else if let Some(body) = as_body(hint) {
            self.relay_body(from, to, body);
        }
    }

    pub(super) fn relay_body(&mut self, from: HostIx, to: Option<&NodeId>, body: DatagramBody) {
        let Some(machines) = &self.hosts[from].machines else { return };
        let datagram =
            Datagram { from: machines.sender(), body, updates: Vec::new(), loads: Vec::new() };
        if let Some(message) = of_datagram(&datagram) {
            self.relay_message(from, to, &message);
        }
    }

    fn relay_message(&mut self, from: HostIx, to: Option<&NodeId>, message: &Message) {
        for host in (0..self.hosts.len()).filter(|host| *host != from) {
            let is_receiver = to.is_none_or(|to| *to == self.hosts[host].id);
            if is_receiver && self.rng.f64() >= self.network.faults.loss {
                let (process, input) = (self.hosts[host].process, Input::Jobs(message.clone()));
                let after = self.store_delay() + self.store_delay();
                self.schedule(after, Event::Input { host, process, input });
            }
        }
    }
}
