//! Checks that the precedence of a member's record never decreases for as long as a table remembers
//! that member.
//!
//! Source: SWIM (DSN 2002), section 4.2, on the order of Alive, Suspect and Confirm messages.

use std::collections::BTreeMap;

use crate::id::{Incarnation, NodeId};
use crate::member::{GenerationAt, MemberState};
use crate::sim::host::HostIx;
use crate::sim::world::Invariant;
use crate::sim::world::Transition;

type PrecedenceKey = (GenerationAt, Incarnation, MemberState);

#[derive(Debug, Default)]
pub(super) struct PrecedenceGrows {
    seen: BTreeMap<HostIx, (u64, BTreeMap<NodeId, PrecedenceKey>)>,
}

impl Invariant for PrecedenceGrows {
    fn name(&self) -> &'static str {
        "precedence only grows"
    }

    fn check(&mut self, transition: &Transition<'_>) -> Result<(), String> {
        if !transition.touched_the_table() {
            return Ok(());
        }
        let host = &transition.world.hosts()[transition.host];
        let Some(machines) = &host.machines else { return Ok(()) };
        let now: BTreeMap<NodeId, PrecedenceKey> = machines
            .members
            .table()
            .map(|member| (member.id.clone(), member.precedence()))
            .collect();
        let before = self.seen.insert(transition.host, (host.process, now));
        let Some((process, before)) = before.filter(|(process, _)| *process == host.process) else {
            return Ok(());
        };
        let (_, now) = &self.seen[&transition.host];
        for (id, rank) in now {
            if before.get(id).is_some_and(|before| before > rank) {
                return Err(format!(
                    "{id} went from {:?} to {rank:?} in process {process}",
                    before[id]
                ));
            }
        }
        Ok(())
    }
}
