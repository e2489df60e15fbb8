//! Hands an actor whose state this node cannot read to a node that can, for example during a rolling
//! deployment.
//!
//! If no peer can read the state either, the messages wait in the store, and are tried on each node
//! round-robin.

use std::time::Duration;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::Host;
use super::actor::{Actor, ActorCall, ActorPhase};
use super::effect::{Effect, Event};
use crate::durable::bounds::UNREADABLE_STATE_DELAY;
use crate::durable::frame::HostFrame;
use crate::durable::record::HANDED_OVER;
use crate::id::NodeId;
use crate::job::Postponement;
use crate::job::encoding::phrases::STATE_UNREADABLE;
use crate::job::queue::{HandlerQueue, queue_name};
use crate::job::{Disposition, JobSpec, truncate_error};
use crate::store::AttemptDetails;
use crate::store::actors::state::StateKey;

/// How many times a call can be forwarded: once to the node that owns the actor key, and from there
/// to a node that can read the state.
const HOPS_MAX: u8 = 2;

/// The maximum number of peers that are asked whether they can read a state.
const READERS_ASKED_MAX: usize = 64;

/// Returns the id under which peers are asked whether they can read the actor's state. Only peers
/// that can run the message are asked, so the id depends on the message's handler and queue.
///
/// If a peer has handed the message back, that peer's cached answer was about a different state.
/// The id then also depends on this state's version, so that the peers are asked again.
fn question(Actor { known, .. }: &Actor, mismatch_hash: u64, job: &JobSpec) -> u64 {
    let is_returned = known.passed == Some(job.id);
    let mismatch_hash =
        mismatch_hash ^ if is_returned { known.state.version.cast_unsigned() } else { 0 };
    let kind = format!("{} {}", job.handler, queue_name(job.terms.queue.as_ref()));
    xxh3_64_with_seed(kind.as_bytes(), mismatch_hash)
}

impl Host {
    /// Returns a peer that can run `job` on a state with this mismatch. Returns `Some(None)` if
    /// there is no such peer, and `None` if the peers have not been asked.
    fn reader(&self, actor: &Actor, mismatch_hash: u64, job: &JobSpec) -> Option<Option<NodeId>> {
        if self.peers_for(job).next().is_none() {
            return Some(None);
        }
        let readers = self.readers.of(self.now, question(actor, mismatch_hash, job))?;
        let is_able = |node: &NodeId| readers.contains(node);
        Some(self.mesh.router.ring().owner_among(&actor.key.key, is_able).cloned())
    }

    fn peers_for(&self, job: &JobSpec) -> impl Iterator<Item = &NodeId> {
        self.mesh.router.peers().serving(HandlerQueue::of(job))
    }

    pub(super) fn handle_state_mismatch(&mut self, actor: &mut Actor, error: &str) {
        let (job, address) = (actor.batch.messages[0].spec.clone(), actor.key.key.clone());
        // A peer's answer about one state applies to all states with the same error.
        let mismatch_hash = xxh3_64(error.as_bytes());
        let Some(reader) = self.reader(actor, mismatch_hash, &job) else {
            return self.ask_peers(actor, mismatch_hash, &job);
        };
        match (reader, actor.leader.is_some()) {
            (None, false) => self.store_turn_calls(actor),
            (None, true) => {
                let error = truncate_error(format!(
                    "the state of `{address}` cannot be read, so {STATE_UNREADABLE}{error}"
                ));
                let kind = Some(Postponement::UnreadableState);
                let waits = Disposition::GivenUp { delay: UNREADABLE_STATE_DELAY, error, kind };
                self.effects.push_back(Effect::Event(Event::Unreadable(actor.key.clone())));
                self.finish(actor, waits, AttemptDetails::default(), self.successor(&job));
            }
            (Some(reader), true) => {
                let error =
                    format!("{HANDED_OVER}{reader}, whose code fits the state of `{address}`");
                actor.known.passed = Some(job.id);
                self.pass_calls(actor, &reader);
                self.finish(
                    actor,
                    Disposition::GivenUp { delay: Duration::ZERO, error, kind: None },
                    AttemptDetails::default(),
                    Some(reader),
                );
            }
            (Some(reader), false) => {
                self.end_turn(actor);
                self.pass_calls(actor, &reader);
            }
        }
    }

    fn pass_calls(&mut self, actor: &mut Actor, reader: &NodeId) {
        let peers = self.mesh.router.peers();
        let may_pass = |call: &ActorCall| {
            call.hops < HOPS_MAX && peers.runs(reader, &HandlerQueue::of(&call.job))
        };
        let is_direct = !self.mesh.roles.unlinked().contains(reader);
        if is_direct && !actor.is_storing && actor.mailbox.iter().all(may_pass) {
            actor.mailbox.drain(..).for_each(|call| self.relay(call, reader.clone()));
        }
        self.store_mailbox(actor);
    }

    fn ask_peers(&mut self, actor: &mut Actor, mismatch_hash: u64, job: &JobSpec) {
        let mut peers: Vec<_> = self.peers_for(job).cloned().collect();
        self.rng.shuffle(&mut peers);
        peers.truncate(READERS_ASKED_MAX);
        let (question, record) = (
            question(actor, mismatch_hash, job),
            actor.known.state.record.clone().unwrap_or_default(),
        );
        actor.phase = ActorPhase::Asking;
        let peers = self.readers.ask(self.now, question, &actor.key, peers);
        let frame = HostFrame::Inspect { question, actor: actor.kind.clone(), record };
        self.effects.extend(peers.into_iter().map(|peer| Effect::Send(peer, frame.clone())));
    }

    pub(super) fn resume_settled(&mut self) {
        let waiting = self.readers.take_settled(self.now);
        self.resume(&waiting);
    }

    /// Resumes the actors that were waiting for the peers' answers.
    pub(super) fn resume(&mut self, waiting: &[StateKey]) {
        waiting.iter().for_each(|key| self.with(key, |_, actor| actor.phase = ActorPhase::Ready));
    }
}
