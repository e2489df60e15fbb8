//! Leaves the messages of durable actors to their host, and forwards the events that the host
//! needs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Dispatcher, Effect, Input, Plan};
use crate::id::{HandlerName, Tenant};
use crate::jobs::executor::Report;
use crate::jobs::nudge::{Notice, Nudge};
use crate::jobs::tidings::{Mesh, Tidings};

impl Dispatcher {
    /// Tells the dispatcher that its node has a host, which runs the messages of `handlers`.
    #[must_use]
    pub fn beside_host(mut self, handlers: BTreeSet<HandlerName>) -> Self {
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
        self.effects.extend(self.has_hosted().then_some(Effect::Host(Tidings::Nudge(nudge))));
    }

    pub(super) fn share_mesh(&mut self) {
        if self.hosted.is_some() {
            let mesh = Mesh { router: self.router.clone(), roles: self.roles.clone() };
            self.effects.push_back(Effect::Host(Tidings::Mesh(mesh)));
        }
    }

    /// Forwards to the host any changes in the store that `input` reports. Returns `true` if the
    /// input concerns only the host.
    pub(super) fn share_news(&mut self, input: &Input) -> bool {
        // A finished job may have held the serial key or the permit that a message waits for.
        let frees = |it: &Report| {
            matches!(it, Report::PlaceFreed | Report::Handover { .. } | Report::Requeued(_))
        };
        match input {
            _ if !self.has_hosted() => {}
            Input::Nudged(nudge) => self.nudge_host(*nudge),
            Input::Notice(Notice::Mail { .. }) => {}
            Input::Notice(Notice::For(node, _)) if *node != self.owner.node => {}
            Input::Notice(notice) => {
                self.effects.push_back(Effect::Host(Tidings::Notice(notice.clone())));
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
    pub(super) fn share_message(&mut self, Plan { spec, affinity, due_in, .. }: &Plan) -> bool {
        let is_message = self.hosted.is_some()
            && spec.is_message()
            && due_in.is_zero()
            && spec.terms.prerequisites().is_empty()
            && (self.is_hosted(&spec.handler) || !self.runs_here(spec));
        self.effects.extend(
            is_message.then(|| Effect::Host(Tidings::Stored(spec.clone(), affinity.clone()))),
        );
        is_message
    }
}
