//! Simulates the `LeaseKeeper` actor by routing the effects of its state machine.

use super::{Call, Jobs, Lease, Message, Output, Part, ToDeque, ToStealer};
use crate::durable::host;
use crate::id::Owner;
use crate::jobs::deque::Source;
use crate::jobs::lease::Effect;
use crate::jobs::{deque, executor, steal};
use crate::machine::Machine;
use crate::store::{ClaimsOf, Ended, Finish, Leases, Readopt, Reap, Register, Renew};
use crate::time::Instant;
use crate::wire::datagram::Body;

impl Jobs {
    pub(super) fn carry_leases(&mut self) {
        while let Some(effect) = self.leases.poll_effect() {
            let me = |generation| Owner { node: self.me.clone(), generation };
            match effect {
                Effect::SetDeadline { generation, deadline } => {
                    self.lease = Lease { generation, deadline };
                }
                Effect::Renew { generation, sent_at } => {
                    let owner = me(generation);
                    self.ask(Call::Renew(sent_at, Renew { owner }));
                }
                Effect::EndLease => self.lease.deadline = Instant::ZERO,
                Effect::ClearDeque => {
                    self.post(
                        Part::Leases,
                        Message::Deque(ToDeque::Input(deque::Input::LeaseLost)),
                    );
                }
                Effect::ForgetSteals => {
                    self.post(
                        Part::Leases,
                        Message::Stealer(ToStealer::Input(steal::Input::LeaseLost)),
                    );
                }
                Effect::CancelHandlers => {
                    self.post(Part::Leases, Message::Executor(executor::Input::CancelAll));
                }
                Effect::Register { at_least, over } => {
                    let node = self.me.clone();
                    let register = Register {
                        node,
                        at_least,
                        gossip: None,
                        over: Some(over),
                        ended: false,
                        process: None,
                        slots: u32::try_from(self.config.slots).unwrap_or(u32::MAX),
                        handlers: self.handlers.clone(),
                        term: Some(self.config.lease.term()),
                    };
                    self.ask(Call::Register(register));
                }
                Effect::GenerationChanged(generation) => {
                    self.outputs.push_back(Output::GenerationChanged(generation));
                }
                Effect::Yield { to } => self.outputs.push_back(Output::Yield(to)),
                Effect::ListLeases => self.ask(Call::Leases(Leases)),
                Effect::Reap { owner, renewals } => {
                    self.ask(Call::Reap(Reap { owner, renewals, ended: true }));
                }
                Effect::CheckProcess(owner) => self.outputs.push_back(Output::CheckProcess(owner)),
                Effect::ReleaseUnstarted(owner) => {
                    self.ask(Call::ListClaimsOfDead(ClaimsOf { owner }));
                }
                Effect::Nudge(node, nudge) if node == self.me => {
                    let nudged = ToDeque::Input(deque::Input::Nudged(nudge));
                    self.post(Part::Leases, Message::Deque(nudged));
                }
                Effect::Nudge(node, nudge) => {
                    self.outputs.push_back(Output::Hint(node, nudge.to_peer()));
                }
                Effect::Links(links) => {
                    self.outcomes.set_watching(!links.is_complete());
                    self.links = links;
                    self.post(Part::Leases, Message::Deque(ToDeque::Links));
                }
                Effect::ReportLink(node, report) => {
                    self.outputs.push_back(Output::Hint(node, Body::Unlinked(report)));
                }
                Effect::ListClaims { generation, sent_at } => {
                    let owner = me(generation);
                    self.ask(Call::ListClaims(sent_at, ClaimsOf { owner }));
                }
                Effect::Interrupt(ended) => {
                    let end = |(claim, disposition)| Ended { claim, disposition };
                    let ended = ended.into_iter().map(end).collect();
                    self.ask(Call::Interrupt(Finish::new(ended)));
                }
                Effect::Disown(claims) => {
                    self.post(Part::Leases, Message::Executor(executor::Input::Disowned(claims)));
                }
                Effect::Readopt { generation, claims } => {
                    let owner = me(generation);
                    self.ask(Call::Readopt(Readopt { owner, claims }));
                }
                Effect::Adopt { jobs } => {
                    let push = deque::Input::PushSorted { jobs, source: Source::Readopted };
                    self.post(Part::Leases, Message::Deque(ToDeque::Input(push)));
                }
                Effect::Cancelled(claims) => {
                    self.post_to_host(Part::Leases, host::Input::Cancelled(claims.clone()));
                    let cancelled = executor::Input::Cancelled(claims);
                    self.post(Part::Leases, Message::Executor(cancelled));
                }
                // These effects only produce job events for subscribers.
                Effect::Interrupted(_)
                | Effect::Lost { .. }
                | Effect::Requeued { .. }
                | Effect::Reaped { .. } => {}
            }
        }
    }
}
