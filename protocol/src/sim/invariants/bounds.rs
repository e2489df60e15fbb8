//! Checks that datagrams stay within their size limit and that queues stay bounded.
//!
//! Source: SWIM (DSN 2002), section 4.1: the load on a member does not depend on the size of the
//! group.

use crate::bounds::{DATAGRAM_BODY_BYTES_MAX, MEMBERS_MAX};
use crate::membership::bounds::RELAYS_MAX;
use crate::membership::detector::Effect;
use crate::sim::machines::Output;
use crate::sim::world::{Invariant, Transition};

#[derive(Debug)]
pub(super) struct Bounds;

impl Invariant for Bounds {
    fn name(&self) -> &'static str {
        "datagrams stay in budget and queues bounded"
    }

    fn check(&mut self, transition: &Transition<'_>) -> Result<(), String> {
        for output in transition.outputs {
            if let Output::Detector(Effect::Transmit { message, .. }) = output
                && message.len() > DATAGRAM_BODY_BYTES_MAX
            {
                return Err(format!("a message of {} bytes", message.len()));
            }
        }
        if !transition.touched_the_table() {
            return Ok(());
        }
        let Some(machines) = &transition.world.hosts()[transition.host].machines else {
            return Ok(());
        };
        let (detector, members) = (&machines.detector, &machines.members);
        let known = members.table().count();
        for (what, size, bound) in [
            ("member table", known, MEMBERS_MAX),
            ("dissemination queue", detector.queued_updates(), MEMBERS_MAX),
            ("relays", detector.open_relays(), RELAYS_MAX),
            ("dials", members.open_dials(), crate::membership::members::DIALS_MAX),
        ] {
            if size > bound {
                return Err(format!("{what}: {size}, the bound is {bound}"));
            }
        }
        Ok(())
    }
}
