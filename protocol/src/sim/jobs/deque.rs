//! Simulates the `DequeOwner` actor by routing the effects of its state machine.

use super::{Call, Jobs, Message, Output, Part, Refused, Surrender};
use super::{ToDeque, ToPrefetcher, ToStealer};
use crate::job::JobSpec;
use crate::jobs::deque::{Effect, Input, Plan, Source};
use crate::jobs::{executor, lease, prefetch};
use crate::load::LoadReport;
use crate::machine::Machine;
use crate::membership::Change;
use crate::store::{HandlersOf, Insert, Inserted, NewJob, Release, Retake, StoreResult, Unserved};
use crate::time::Instant;
use crate::wire::datagram::{Body, Sender};
use crate::wire::stream::{Offer, StealFrame};

impl Jobs {
    pub(super) fn handle_deque(&mut self, now: Instant, message: ToDeque) {
        match message {
            ToDeque::Enqueue(spec) => self.enqueue(now, spec),
            ToDeque::Inserted(plan, answer) => self.inserted(now, plan, answer),
            ToDeque::Input(input) => {
                if let Input::PushSorted { jobs, source: Source::Readopted } = &input {
                    self.readopted += jobs.len() as u64;
                }
                self.dispatcher.handle(now, input);
            }
            ToDeque::AcquirePermits(to, above) => {
                let (permits, starts) = match to {
                    Part::Stealer => (self.dispatcher.acquire(above), 0),
                    _ => self.dispatcher.acquire_to_claim(above),
                };
                self.post(
                    Part::Deque,
                    match to {
                        Part::Stealer => Message::Stealer(ToStealer::FindWork(permits)),
                        _ => {
                            let idle = prefetch::Input::Idle { permits, starts };
                            Message::Prefetcher(ToPrefetcher::Input(idle))
                        }
                    },
                );
            }
            ToDeque::Surrender(request) => self.surrender(now, &request),
            ToDeque::UnknownClaims(generation, listed) => {
                let known = |job| self.dispatcher.knows(job);
                let unknown = listed.iter().filter(|claim| !known(&claim.job)).copied().collect();
                let input = lease::Input::Claims { generation, listed, unknown };
                self.post(Part::Deque, Message::Leases(input));
            }
            ToDeque::Membership(event) => {
                self.set_ring(now, &event);
                if matches!(event.change, Change::Died | Change::Left) {
                    self.dispatcher.handle(now, Input::PeerEnded(event.member.id));
                }
            }
        }
    }

    /// A frame of a thief on its connection to this node, as `StealListener` takes it.
    pub(in crate::sim) fn hear_thief(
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
        self.post(Part::Outside, Message::Deque(message));
    }

    pub(super) fn carry_deque(&mut self, now: Instant) {
        while let Some(effect) = self.dispatcher.poll_effect() {
            match effect {
                Effect::Run { entry, waited } => {
                    let (job, stolen) = (entry.job, entry.stolen);
                    let generation = self.lease.generation;
                    let run = executor::Input::Run { job, generation, waited, stolen };
                    self.post(Part::Deque, Message::Executor(run));
                }
                Effect::Idle { permits, starts } => {
                    let ahead = prefetch::Input::Ahead(self.dispatcher.ahead());
                    self.post(Part::Deque, Message::Prefetcher(ToPrefetcher::Input(ahead)));
                    let idle = ToPrefetcher::Input(prefetch::Input::Idle { permits, starts });
                    self.post(Part::Deque, Message::Prefetcher(idle));
                }
                Effect::AtLimit(at_limit) => {
                    let at_limit = ToPrefetcher::Input(prefetch::Input::AtLimit(at_limit));
                    self.post(Part::Deque, Message::Prefetcher(at_limit));
                }
                Effect::Retake { offer, claims } => {
                    let owner = self.owner();
                    self.ask(Call::Retake(offer, Retake { owner, claims }));
                }
                Effect::Hint { thief, stealable } => {
                    let hint = Body::SurplusHint { stealable };
                    self.outputs.push_back(Output::Hint(thief, hint));
                }
                Effect::Nudge { node, nudge } => {
                    self.outputs.push_back(Output::Hint(node, nudge.to_peer()));
                }
                Effect::NudgeSelf(nudge) => {
                    let nudged = ToPrefetcher::Input(prefetch::Input::Nudged(nudge));
                    self.post(Part::Deque, Message::Prefetcher(nudged));
                }
                Effect::ReadHandlers(digest) => {
                    self.ask(Call::HandlersOf(HandlersOf { digest }));
                }
                Effect::ReadUnserved { by } => self.ask(Call::Unserved(Unserved { by })),
                Effect::Service(change) => self.service_changes.push((now, change)),
                Effect::Release { claims } => {
                    let owner = self.owner();
                    self.ask(Call::Release(Release { owner, claims }));
                }
            }
        }
    }

    fn enqueue(&mut self, now: Instant, spec: JobSpec) {
        let id = spec.id;
        let Ok(plans) = self.dispatcher.enqueue(now, self.now_ms, std::iter::once(spec)) else {
            self.outputs.push_back(Output::Accepted(id, Err(Refused)));
            return;
        };
        for mut plan in plans {
            plan.generation = self.lease.generation;
            let (spec, affinity) = (plan.spec.clone(), plan.affinity.clone());
            let job = NewJob { spec, affinity, claim: plan.claim, start: plan.start };
            let (owner, jobs) = (self.owner(), vec![job]);
            self.ask(Call::Insert(plan, Insert { owner, jobs }));
        }
    }

    fn inserted(&mut self, now: Instant, plan: Plan, answer: StoreResult<Vec<Inserted>>) {
        let id = plan.spec.id;
        let accepted = answer.as_deref().map_err(|_| Refused).map(|inserted| match inserted {
            [Inserted::Another(holder)] => *holder,
            _ => id,
        });
        self.outputs.push_back(Output::Accepted(id, accepted));
        let outcomes = answer.ok();
        self.dispatcher.handle(now, Input::Inserted { plans: vec![plan], outcomes });
    }

    fn surrender(&mut self, now: Instant, request: &Surrender) {
        let Surrender { request, thief, seq, max, load: theirs } = request;
        let mine = self.load;
        let plan = self.dispatcher.surrender(now, thief, *max, &mine, theirs);
        self.tell_load();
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
