//! Checks that each membership event has the next epoch number, and that applying all events gives
//! the membership snapshot.
//!
//! See `docs/internals/code-paths.md`, "A membership change, from a datagram to the ring".

use std::collections::BTreeMap;

use crate::id::NodeId;
use crate::member::Member;
use crate::membership::members::Effect;
use crate::membership::{Change, MembershipSnapshot};
use crate::sim::host::HostIx;
use crate::sim::machines::Output;
use crate::sim::world::Invariant;
use crate::sim::world::Transition;

/// Tracks the membership of each host's process as a subscriber to its events would see it.
#[derive(Debug, Default)]
pub(super) struct Epochs {
    views: BTreeMap<HostIx, SubscriberView>,
}

#[derive(Debug)]
struct SubscriberView {
    process: u64,
    epoch: u64,
    present: BTreeMap<NodeId, Member>,
}

impl Invariant for Epochs {
    fn name(&self) -> &'static str {
        "epochs grow by one and events add up to the snapshot"
    }

    fn check(&mut self, transition: &Transition<'_>) -> Result<(), String> {
        let is_event = |output: &Output| matches!(output, Output::Members(Effect::Event(_)));
        if !transition.touched_the_table() && !transition.outputs.iter().any(is_event) {
            return Ok(());
        }
        let host = &transition.world.hosts()[transition.host];
        let Some(machines) = &host.machines else { return Ok(()) };
        let MembershipSnapshot { epoch, members, .. } = machines.members.snapshot();
        if self.views.get(&transition.host).is_none_or(|view| view.process != host.process) {
            let present = members.iter().map(|m| (m.id.clone(), m.clone())).collect();
            self.views
                .insert(transition.host, SubscriberView { process: host.process, epoch, present });
            return Ok(());
        }
        let view = self.views.get_mut(&transition.host).expect("it was just looked up");
        for output in transition.outputs {
            let Output::Members(Effect::Event(event)) = output else { continue };
            if event.epoch != view.epoch + 1 {
                return Err(format!("epoch {} after {}", event.epoch, view.epoch));
            }
            view.epoch = event.epoch;
            let member = &event.member;
            let known = view.present.get(&member.id);
            let (was, is) = match event.change {
                Change::Joined => (false, true),
                Change::Died | Change::Left => (true, false),
                _ => (true, true),
            };
            if known.is_some() != was || member.is_present() != is {
                return Err(format!("{event:?} while {known:?} was known"));
            }
            if is {
                view.present.insert(member.id.clone(), member.clone());
            } else {
                view.present.remove(&member.id);
            }
        }
        // Ignore incarnations, which change without an event because subscribers do not need them.
        let seen = |m: &Member| (m.id.clone(), m.generation_at(), m.state, m.steal, m.tags.clone());
        let added_up: Vec<_> = view.present.values().map(seen).collect();
        let snapshot: Vec<_> = members.iter().map(seen).collect();
        if (view.epoch, &added_up) != (epoch, &snapshot) {
            return Err(format!("events give {added_up:?}, the snapshot {snapshot:?}"));
        }
        Ok(())
    }
}
