//! Leaves the messages of durable actors to their host, and forwards the events that the host
//! needs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Dispatcher, Effect, Input, InsertPlan};
use crate::dispatch::executor::ExecutorReport;
use crate::dispatch::host_event::{HostEvent, MeshView};
use crate::dispatch::notice::Notice;
use crate::id::{HandlerName, Tenant};
use crate::wire::nudge::Nudge;

impl Dispatcher {
    /// Tells the dispatcher that its node has a host of durable actors, which runs the messages of
    /// `handlers`.
    #[must_use]
    pub fn with_host(mut self, handlers: BTreeSet<HandlerName>) -> Self {
        self.placement.set_hosted(handlers.clone());
        Self { hosted: Some(handlers), ..self }
    }

    /// Sets the tenants whose messages to actors are rejected, each with how long its messages wait.
    pub fn shed_messages(&mut self, late: BTreeMap<Tenant, Duration>) {
        self.placement.shed_messages(late);
    }

    pub(super) fn is_hosted(&self, handler: &HandlerName) -> bool {
        self.hosted.as_ref().is_some_and(|it| it.contains(handler))
    }

    pub(super) fn has_hosted(&self) -> bool {
        self.hosted.as_ref().is_some_and(|it| !it.is_empty())
    }

    pub(super) fn nudge_host(&mut self, nudge: Nudge) {
        self.effects.extend(self.has_hosted().then_some(Effect::Host(HostEvent::Nudge(nudge))));
    }

    pub(super) fn share_mesh(&mut self) {
        if self.hosted.is_some() {
            let mesh = MeshView { router: self.router.clone(), roles: self.roles.clone() };
            self.effects.push_back(Effect::Host(HostEvent::Mesh(mesh)));
        }
    }

    /// Forwards to the host any changes in the store that `input` reports. Returns `true` if the
    /// input concerns only the host.
    pub(super) fn forward_to_host(&mut self, input: &Input) -> bool {
        // A finished job may have held the serial key or the permit that a message waits for.
        let frees = |it: &ExecutorReport| {
            matches!(it, ExecutorReport::PermitFreed | ExecutorReport::Requeued(_))
        };
        match input {
            _ if !self.has_hosted() => {}
            Input::Nudged(nudge) => self.nudge_host(*nudge),
            Input::Notice(Notice::Mail { .. }) => {}
            Input::Notice(Notice::For(node, _)) if *node != self.owner.node => {}
            Input::Notice(notice) => {
                self.effects.push_back(Effect::Host(HostEvent::Notice(notice.clone())));
                return matches!(notice, Notice::Message { .. });
            }
            Input::PeerEnded(_) => self.nudge_host(Nudge::now(0)),
            Input::Reports(reports) if reports.iter().any(frees) => self.nudge_host(Nudge::now(0)),
            _ => {}
        }
        false
    }

    /// Notifies the host if the inserted job is a due message to an actor. Returns whether it was
    /// one.
    pub(super) fn share_message(
        &mut self,
        InsertPlan { spec, affinity, due_in, .. }: &InsertPlan,
    ) -> bool {
        let is_message = self.hosted.is_some()
            && spec.is_message()
            && due_in.is_zero()
            && spec.terms.prerequisites().is_empty()
            && (self.is_hosted(&spec.handler) || !self.runs_here(spec));
        self.effects.extend(
            is_message.then(|| Effect::Host(HostEvent::Stored(spec.clone(), affinity.clone()))),
        );
        is_message
    }
}
