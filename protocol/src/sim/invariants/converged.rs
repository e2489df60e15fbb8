//! Checks that every member table converges on the set of nodes that are really running.
//!
//! Source: SWIM (DSN 2002), section 4.1, on infection-style dissemination. Here state exchanges
//! also repair what gossip missed.

use std::collections::BTreeMap;

use crate::id::{Incarnation, NodeId};
use crate::member::{GenerationAt, MemberState};
use crate::sim::world::World;

type Present = BTreeMap<NodeId, (GenerationAt, Incarnation, MemberState)>;

/// Returns the true membership: the own record of every running node that is not leaving.
fn present(world: &World) -> Present {
    let up = world.hosts().iter().filter(|host| host.machines.is_some() && !host.leaving);
    up.map(|host| (host.id.clone(), host.me().precedence())).collect()
}

/// Checks that every running node sees exactly the true membership, and suspects no member.
///
/// # Errors
/// Returns a description of the first difference.
pub fn converged(world: &World) -> Result<(), String> {
    let truth = present(world);
    for host in world.hosts().iter().filter(|host| host.machines.is_some() && !host.leaving) {
        let table = host.members().table().filter(|member| member.is_present());
        let seen: Present = table.map(|m| (m.id.clone(), m.precedence())).collect();
        if seen != truth {
            let missing: Vec<_> = truth.iter().filter(|(id, r)| seen.get(id) != Some(r)).collect();
            let surplus: Vec<_> = seen.iter().filter(|(id, r)| truth.get(id) != Some(r)).collect();
            return Err(format!("{} lacks {missing:?} and has {surplus:?}", host.id));
        }
    }
    Ok(())
}
