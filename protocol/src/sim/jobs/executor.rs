//! Simulates the `TenantExecutor` actor by running handlers and routing the effects of its state
//! machine.

use super::{Jobs, Message, NodePart, SimStoreCall, ToDeque};
use crate::dispatch::executor::Effect;
use crate::dispatch::{deque, executor, outcomes};
use crate::id::{Generation, Owner};
use crate::machine::Machine;
use crate::store::{Release, Start, Unstart};
use crate::time::Instant;

impl Jobs {
    pub(super) fn drive_executor(&mut self, now: Instant) {
        while let Some(effect) = self.executor.poll_effect() {
            match effect {
                Effect::RequestFlush => {
                    self.post(NodePart::Executor, Message::Executor(executor::Input::Flush));
                }
                Effect::Start { serials, generation, claims } => {
                    let owner = self.owner_in(generation);
                    self.ask(SimStoreCall::Start(serials, Start { owner, claims }));
                }
                Effect::Begin {
                    serial,
                    job,
                    generation,
                    waited: _,
                    stolen: _,
                    shard,
                    chunk_position: seat,
                } => {
                    self.runner.begin(now, (shard, serial), job, generation, seat);
                    self.poll_handlers(now);
                }
                Effect::Recall { serial } => {
                    if self.runner.recall(serial) {
                        let recalled = executor::Input::Recalled { serial };
                        self.post(NodePart::Executor, Message::Executor(recalled));
                    }
                }
                Effect::Cancel { serial } => self.runner.cancel(now, serial),
                Effect::Abort { serial } => self.runner.abort(serial),
                Effect::Finish(completions) => {
                    let (receipt, finish) = completions.into_request();
                    self.ask(SimStoreCall::Finish(receipt, finish));
                }
                Effect::Unstart { serial, generation, claim, due_for } => {
                    let (owner, claims) = (self.owner_in(generation), vec![claim]);
                    self.ask(SimStoreCall::Unstart(serial, Unstart { owner, claims, due_for }));
                }
                Effect::Reports(reports) => {
                    let reports = ToDeque::Input(deque::Input::Reports(reports));
                    self.post(NodePart::Executor, Message::Deque(reports));
                }
                Effect::Ended { job, recorded, .. } => {
                    let (id, origin) = (job.spec.id, job.spec.origin.clone());
                    if let Some(recorded) = recorded {
                        let ended = outcomes::Input::Ended { job: id, origin, recorded };
                        self.post(NodePart::Executor, Message::Outcomes(ended));
                    }
                }
                Effect::Release { claim, generation } => {
                    let (owner, claims) = (self.owner_in(generation), vec![claim]);
                    self.ask(SimStoreCall::Release(Release { owner, claims }));
                }
                Effect::Slot { serial, is_granted } => {
                    self.runner.slot_changed(now, serial, is_granted);
                }
                Effect::Continued { .. } | Effect::Idle => {}
            }
        }
    }

    fn owner_in(&self, generation: Generation) -> Owner {
        Owner { node: self.me.clone(), generation }
    }
}
