//! Simulates the `Stealer` actor by routing the effects of its state machine.

use super::{Jobs, Message, NodePart, Output, SimStoreCall, ToDeque, ToStealer};
use crate::dispatch::deque::{Input as ToDispatcher, JobSource};
use crate::dispatch::lease;
use crate::dispatch::steal::{AskError, Effect, Input, TransferError};
use crate::machine::Machine;
use crate::member::links::LinkObservation;
use crate::store::{ClaimsOf, StoreError, Transfer};
use crate::time::Instant;

impl Jobs {
    pub(super) fn handle_stealer(&mut self, now: Instant, message: ToStealer) {
        match message {
            ToStealer::Input(input) => {
                if matches!(input, Input::LeaseLost) {
                    self.outputs.push_back(Output::Disconnect);
                }
                if let Input::Offer { victim, answer: Err(AskError::Unreachable), .. } = &input {
                    let failure =
                        lease::Input::Link(LinkObservation::ConnectFailed(victim.clone()));
                    self.post(NodePart::Stealer, Message::Leases(failure));
                }
                self.thief.handle(now, input);
            }
            ToStealer::FindWork(permits) => {
                self.thief.handle(now, Input::Idle { space: permits, own: self.load });
            }
            ToStealer::Transferred(victim, offer, answer) => {
                self.report_failure(NodePart::Stealer, &answer);
                let moved = answer.map_err(|error| transfer_error(&error));
                self.thief.handle(now, Input::Transferred { victim, offer, moved });
            }
            ToStealer::ReadBack(victim, offer, answer) => {
                let held =
                    answer.map(|held| held.unstarted).map_err(|error| transfer_error(&error));
                self.thief.handle(now, Input::ReadBack { victim, offer, held });
            }
        }
    }

    pub(super) fn drive_stealer(&mut self) {
        while let Some(effect) = self.thief.poll_effect() {
            match effect {
                Effect::Ask { victim, seq, max } => {
                    self.outputs.push_back(Output::Steal(*victim, seq, max, self.load));
                }
                Effect::Transfer { victim: from, offer, claims, fetch } => {
                    let to = self.owner();
                    self.ask(SimStoreCall::Transfer(offer, Transfer { from, to, claims, fetch }));
                }
                Effect::ReadBack { victim, offer, claims: _ } => {
                    let owner = self.owner();
                    self.ask(SimStoreCall::ReadBack(victim, offer, ClaimsOf { owner }));
                }
                Effect::Settle { victim, offer, taken } => {
                    self.outputs.push_back(Output::Settle(victim, offer, taken));
                }
                Effect::Push { jobs, from: _ } => {
                    let push = ToDispatcher::PushSorted { jobs, source: JobSource::Stolen };
                    self.post(NodePart::Stealer, Message::Deque(ToDeque::Input(push)));
                }
                Effect::Release { space: permits } => {
                    let release = ToDeque::Input(ToDispatcher::Release(permits));
                    self.post(NodePart::Stealer, Message::Deque(release));
                }
                Effect::Acquire => {
                    self.post(NodePart::Stealer, Message::Deque(ToDeque::AcquirePermits));
                }
                Effect::LowWater { jobs } => {
                    let low_water = ToDeque::Input(ToDispatcher::LowWater(jobs));
                    self.post(NodePart::Stealer, Message::Deque(low_water));
                }
            }
        }
    }
}

/// Maps a store error to a transfer error. Only a lost response leaves the outcome unknown.
fn transfer_error(error: &StoreError) -> TransferError {
    match error {
        StoreError::Stopped => TransferError::Unknown,
        _ => TransferError::NotCommitted,
    }
}
