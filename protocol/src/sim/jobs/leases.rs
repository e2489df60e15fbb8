//! Simulates the `LeaseKeeper` actor by routing the effects of its state machine.

use super::{Jobs, LeaseDeadline, Message, NodePart, Output, SimStoreCall, ToDeque, ToStealer};
use crate::dispatch::deque::JobSource;
use crate::dispatch::lease::Effect;
use crate::dispatch::{deque, executor, steal};
use crate::durable::host;
use crate::id::Owner;
use crate::machine::Machine;
use crate::store::{ClaimsOf, Finish, FinishedAttempt, Leases, Readopt, Reap, Register, Renew};
use crate::time::Instant;
use crate::wire::datagram::DatagramBody;

impl Jobs {
    pub(super) fn drive_leases(&mut self) {
        while let Some(effect) = self.leases.poll_effect() {
            let me = |generation| Owner { node: self.me.clone(), generation };
            match effect {
                Effect::SetDeadline { generation, deadline } => {
                    self.lease = LeaseDeadline { generation, deadline };
                }
                Effect::Renew { generation, sent_at } => {
                    let owner = me(generation);
                    self.ask(SimStoreCall::Renew(sent_at, Renew { owner }));
                }
                Effect::EndLease => self.lease.deadline = Instant::ZERO,
                Effect::ClearDeque => {
                    self.post(
                        NodePart::Leases,
                        Message::Deque(ToDeque::Input(deque::Input::LeaseLost)),
                    );
                }
                Effect::ForgetSteals => {
                    self.post(
                        NodePart::Leases,
                        Message::Stealer(ToStealer::Input(steal::Input::LeaseLost)),
                    );
                }
                Effect::CancelHandlers => {
                    self.post(NodePart::Leases, Message::Executor(executor::Input::CancelAll));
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
                    self.ask(SimStoreCall::Register(register));
                }
                Effect::GenerationChanged(generation) => {
                    self.outputs.push_back(Output::GenerationChanged(generation));
                }
                Effect::Yield { to } => self.outputs.push_back(Output::Yield(to)),
                Effect::ListLeases => self.ask(SimStoreCall::Leases(Leases)),
                Effect::Reap { owner, renewals, ended } => {
                    self.ask(SimStoreCall::Reap(Reap { owner, renewals, ended }));
                }
                Effect::CheckProcess(owner) => self.outputs.push_back(Output::CheckProcess(owner)),
                Effect::ReleaseUnstarted(owner) => {
                    self.ask(SimStoreCall::ListClaimsOfDead(ClaimsOf { owner }));
                }
                Effect::Nudge(node, nudge) if node == self.me => {
                    let nudged = ToDeque::Input(deque::Input::Nudged(nudge));
                    self.post(NodePart::Leases, Message::Deque(nudged));
                }
                Effect::Nudge(node, nudge) => {
                    self.outputs.push_back(Output::Hint(node, nudge.into()));
                }
                Effect::Links(links) => {
                    self.outcomes.set_watching(!links.is_complete());
                    self.links = links;
                    self.post(NodePart::Leases, Message::Deque(ToDeque::Links));
                }
                Effect::ReportLink(node, report) => {
                    self.outputs.push_back(Output::Hint(node, DatagramBody::Unlinked(report)));
                }
                Effect::ListClaims { generation, sent_at } => {
                    let owner = me(generation);
                    self.ask(SimStoreCall::ListClaims(sent_at, ClaimsOf { owner }));
                }
                Effect::Interrupt(ended) => {
                    let end = |(claim, disposition)| FinishedAttempt { claim, disposition };
                    let ended = ended.into_iter().map(end).collect();
                    self.ask(SimStoreCall::Interrupt(Finish::new(ended)));
                }
                Effect::Disown(claims) => {
                    self.post(
                        NodePart::Leases,
                        Message::Executor(executor::Input::Disowned(claims)),
                    );
                }
                Effect::Readopt { generation, claims } => {
                    let owner = me(generation);
                    self.ask(SimStoreCall::Readopt(Readopt { owner, claims }));
                }
                Effect::Adopt { jobs } => {
                    let push = deque::Input::PushSorted { jobs, source: JobSource::Readopted };
                    self.post(NodePart::Leases, Message::Deque(ToDeque::Input(push)));
                }
                Effect::Cancelled(claims) => {
                    self.post_to_host(NodePart::Leases, host::Input::Cancelled(claims.clone()));
                    let cancelled = executor::Input::Cancelled(claims);
                    self.post(NodePart::Leases, Message::Executor(cancelled));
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
