//! Checks that, among healthy members that were never paused or partitioned, none declares another
//! dead.
//!
//! Source: Lifeguard (DSN-W 2018), section V, on false positives at healthy members.

use crate::membership::Change;
use crate::membership::members::Effect;
use crate::sim::machines::Output;
use crate::sim::world::Invariant;
use crate::sim::world::Transition;

#[derive(Debug)]
pub(super) struct NoFalseDeath;

impl Invariant for NoFalseDeath {
    fn name(&self) -> &'static str {
        "a healthy member is not declared dead"
    }

    fn check(&mut self, transition: &Transition<'_>) -> Result<(), String> {
        let hosts = transition.world.hosts();
        if hosts[transition.host].disturbed || transition.world.false_deaths_allowed() {
            return Ok(());
        }
        for output in transition.outputs {
            let Output::Members(Effect::Event(event)) = output else { continue };
            if event.change != Change::Died {
                continue;
            }
            let member = &event.member;
            let lives = hosts.iter().any(|host| {
                !host.disturbed
                    && host.machines.as_ref().is_some_and(|machines| {
                        machines.members.me().id == member.id
                            && machines.members.me().generation_at() == member.generation_at()
                    })
            });
            if lives {
                return Err(format!("{member:?} lives"));
            }
        }
        Ok(())
    }
}
