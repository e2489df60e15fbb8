//! Checks that no node exceeds the concurrency limit of a tenant or a handler, or its threads.
//!
//! See `fair::NodeGates`.

use std::collections::BTreeMap;

use crate::sim::world::Invariant;
use crate::sim::world::Transition;

#[derive(Debug)]
pub(super) struct Limits;

impl Invariant for Limits {
    fn name(&self) -> &'static str {
        "limits hold"
    }

    fn check(&mut self, transition: &Transition<'_>) -> Result<(), String> {
        let host = &transition.world.hosts()[transition.host];
        let Some(jobs) = host.machines.as_ref().and_then(|machines| machines.jobs.as_ref()) else {
            return Ok(());
        };
        let (sharing, mut running) = (jobs.sharing(), BTreeMap::<_, u32>::new());
        for (spec, _) in jobs.running_jobs() {
            let of_tenant = sharing.tenants.of(&spec.tenant).limits().concurrency;
            let of_handler = sharing.handlers.get(&spec.handler).and_then(|it| it.concurrency);
            let mut gates =
                vec![(spec.tenant.as_str(), of_tenant), (spec.handler.as_str(), of_handler)];
            if sharing.blocking.contains(&spec.handler) {
                gates.push(("blocking handlers", Some(sharing.threads)));
            }
            for (whose, most) in gates {
                let count = running.entry(whose).or_default();
                *count += 1;
                if most.is_some_and(|most| *count > most) {
                    return Err(format!("{count} handlers of `{whose}` run, {most:?} may"));
                }
            }
        }
        Ok(())
    }
}
