//! Simulates the `DequeOwner` actor by routing the effects of its state machine.

use super::{Jobs, Message, NodePart, Output, Refused, SimStoreCall, Surrender};
use super::{ToDeque, ToStealer};
use crate::dispatch::deque::{Effect, Input, InsertAnswer, InsertBatch, JobSource};
use crate::durable::host;
use crate::id::JobId;
use crate::job::JobSpec;
use crate::machine::Machine;
use crate::member::load::LoadReport;
use crate::membership::Change;
use crate::store::{HandlersOf, Inserted, StoreResult, Unserved};
use crate::time::Instant;
use crate::wire::datagram::Sender;
use crate::wire::stream::{Offer, StealFrame};

impl Jobs {
    pub(super) fn handle_deque(&mut self, now: Instant, message: ToDeque) {
        self.refresh_generation(now);
        match message {
            ToDeque::Enqueue(spec) => self.enqueue(now, spec),
            ToDeque::FlushInserts => self.flush_inserts(),
            ToDeque::Inserted(batch, answer) => self.inserted(now, batch, answer),
            ToDeque::Input(input) => {
                if let Input::PushSorted { jobs, source: JobSource::Readopted } = &input {
                    self.readopted += jobs.len() as u64;
                }
                self.dispatcher.handle(now, input);
            }
            ToDeque::Claimed(answer) => {
                self.report_failure(NodePart::Deque, &answer);
                self.dispatcher.handle(now, Input::Claimed(answer.ok()));
            }
            ToDeque::Signalled => {
                if let Some(request) = self.dispatcher.claim_with_signal(now) {
                    self.ask(SimStoreCall::Claim(request));
                }
            }
            ToDeque::AcquirePermits => {
                let permits = self.dispatcher.acquire_to_steal(now);
                self.post(NodePart::Deque, Message::Stealer(ToStealer::FindWork(permits)));
            }
            ToDeque::Surrender(request) => self.surrender(now, &request),
            ToDeque::Audit(mut audit) => {
                self.dispatcher.audit(&mut audit);
                self.post(NodePart::Deque, Message::AuditExecutor(audit));
            }
            ToDeque::Links => {
                let ring = self.ring_members.set_links(&self.ring, self.links.clone());
                self.set_ring(now, ring);
                self.refresh(now);
            }
            ToDeque::Membership(event) => {
                let ring = self.ring_members.apply(&self.ring, &event);
                self.set_ring(now, ring);
                if matches!(event.change, Change::Died | Change::Left) {
                    self.dispatcher.handle(now, Input::PeerEnded(event.member.id));
                }
            }
        }
    }

    /// Handles a frame from a thief, as `StealListener` does.
    pub(in crate::sim) fn handle_thief_frame(
        &mut self,
        now: Instant,
        request: super::RequestId,
        from: &Sender,
        frame: StealFrame,
    ) {
        let thief = crate::id::Owner { node: from.node.clone(), generation: from.generation };
        let message = match frame {
            StealFrame::Request { seq, .. } if !self.is_member(from) => {
                let nothing = Offer { seq, offer: 0, expires_ms: 0, jobs: Vec::new(), load: None };
                self.outputs.push_back(Output::Offer(request, nothing));
                return;
            }
            StealFrame::Request { seq, max, load } => {
                let max = if self.rate.allow(now, &from.node) { max as usize } else { 0 };
                ToDeque::Surrender(Surrender { request, thief, seq, max, load })
            }
            StealFrame::Settle { offer, taken } => {
                ToDeque::Input(Input::Settle { thief, offer, taken })
            }
            _ => return,
        };
        self.post(NodePart::Outside, Message::Deque(message));
    }

    pub(super) fn refresh_generation(&mut self, now: Instant) {
        if std::mem::replace(&mut self.generation, self.lease.generation) != self.generation {
            self.dispatcher.handle(now, Input::Generation(self.generation));
        }
    }

    pub(super) fn drive_deque(&mut self, now: Instant) {
        while let Some(effect) = self.dispatcher.poll_effect() {
            match effect {
                Effect::Executor(inputs) => {
                    self.post(NodePart::Deque, Message::ExecutorBatch(inputs));
                }
                Effect::Claim { request, after: None } => self.ask(SimStoreCall::Claim(request)),
                Effect::Claim { request, after: Some(completions) } => {
                    let (receipt, finish) = completions.into_request();
                    let both =
                        [SimStoreCall::Finish(receipt, finish), SimStoreCall::Claim(request)];
                    self.outputs.push_back(Output::AskBoth(both.into()));
                }
                Effect::CheckDue(request) => self.ask(SimStoreCall::NextDue(request)),
                Effect::Route(request) => self.ask(SimStoreCall::Route(request)),
                Effect::FindWork { space: permits } => {
                    self.post(NodePart::Deque, Message::Stealer(ToStealer::FindWork(permits)));
                }
                Effect::Send(node, body) => self.outputs.push_back(Output::Hint(node, body)),
                Effect::Host(event) => {
                    self.post_to_host(NodePart::Deque, host::Input::HostEvent(event));
                }
                Effect::Quarantine(change) => self.quarantine_changes.push(change),
                Effect::Retake { offer, request } => self.ask(SimStoreCall::Retake(offer, request)),
                Effect::ReadHandlers(digest) => {
                    self.ask(SimStoreCall::HandlersOf(HandlersOf { digest }));
                }
                Effect::ReadUnserved { by, known } => {
                    self.ask(SimStoreCall::Unserved(Unserved { by, known }));
                }
                Effect::Service(change) => self.service_changes.push((now, change)),
                Effect::Release(request) => self.ask(SimStoreCall::Release(request)),
            }
        }
    }

    fn enqueue(&mut self, now: Instant, spec: JobSpec) {
        let id = spec.id;
        let Ok(plans) = self.dispatcher.enqueue(now, self.now_ms, std::iter::once(spec)) else {
            self.outputs.push_back(Output::Accepted(id, Err(Refused)));
            return;
        };
        if self.inserts.push(plans, id) {
            self.post(NodePart::Deque, Message::Deque(ToDeque::FlushInserts));
        }
    }

    fn flush_inserts(&mut self) {
        let batches = self.inserts.take();
        self.insert(batches);
    }

    fn insert(&mut self, batches: Vec<InsertBatch<JobId>>) {
        for mut batch in batches {
            let request = batch.request(self.owner());
            self.ask(SimStoreCall::Insert(batch, request));
        }
    }

    fn inserted(
        &mut self,
        now: Instant,
        batch: InsertBatch<JobId>,
        answer: StoreResult<Vec<Inserted>>,
    ) {
        self.report_failure(NodePart::Deque, &answer);
        match batch.answered(answer) {
            InsertAnswer::Retry(batches) => self.insert(batches),
            InsertAnswer::Done { plans, outcomes, replies } => {
                for (id, reply) in replies {
                    let accepted = reply.as_deref().map_err(|_| Refused).map(|jobs| match jobs {
                        [(_, Inserted::Another(holder))] => *holder,
                        _ => id,
                    });
                    self.outputs.push_back(Output::Accepted(id, accepted));
                }
                self.dispatcher.handle(now, Input::Inserted { plans, outcomes });
            }
        }
    }

    fn surrender(&mut self, now: Instant, request: &Surrender) {
        let Surrender { request, thief, seq, max, load: theirs } = request;
        let mine = self.load;
        let plan = self.dispatcher.surrender(now, thief, *max, &mine, theirs);
        self.update_load();
        let load = LoadReport {
            node: self.me.clone(),
            generation: self.lease.generation,
            load: self.load,
            age_ms: 0,
        };
        let offer = plan.into_frame(*seq, Some(load));
        self.outputs.push_back(Output::Offer(*request, offer));
    }
}
