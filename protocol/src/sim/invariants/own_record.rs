//! Checks that only a node itself advances its member record. No peer knows a higher incarnation of
//! a running process than the process does, and no process is marked as left unless it was told to
//! leave.
//!
//! Source: SWIM (DSN 2002), section 4.2: only a member itself increments its incarnation number.

use crate::member::MemberState;
use crate::sim::world::Invariant;
use crate::sim::world::Transition;

#[derive(Debug)]
pub(super) struct OwnRecord;

impl Invariant for OwnRecord {
    fn name(&self) -> &'static str {
        "only a node raises its own record"
    }

    /// A store that has lost a registration gives its generation to a second process.
    fn needs_durable_commits(&self) -> bool {
        true
    }

    fn check(&mut self, transition: &Transition<'_>) -> Result<(), String> {
        if !transition.touched_the_table() {
            return Ok(());
        }
        let hosts = transition.world.hosts();
        let Some(machines) = &hosts[transition.host].machines else { return Ok(()) };
        // Compare only hosts that use the same database, because two copies of a database can give
        // the same generation to different processes.
        let database = hosts[transition.host].database;
        for known in machines.members.table() {
            for host in hosts.iter().filter(|host| host.id == known.id && host.database == database)
            {
                let Some(machines) = &host.machines else { continue };
                let own = machines.members.me();
                if own.generation_at() != known.generation_at() {
                    continue;
                }
                if known.incarnation > own.incarnation {
                    return Err(format!("{known:?} is known, its own record is {own:?}"));
                }
                if known.state == MemberState::Left && !host.leaving {
                    return Err(format!("{known:?} never left"));
                }
            }
        }
        Ok(())
    }
}
