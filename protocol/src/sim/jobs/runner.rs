//! Tracks the simulated handlers that are running on one node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::attempt_script::{AttemptAction, AttemptScript};
use super::flow::Flow;
use crate::dispatch::executor::{ChunkPosition, Serial};
use crate::id::{Generation, JobId};
use crate::job::ClaimedJob;
use crate::time::Instant;

/// The longest interval between two polls of a waiting handler.
pub(super) const POLL_EVERY: Duration = Duration::from_millis(40);

/// Time that a handler has to return once its job is cancelled.
pub(super) const CANCEL_GRACE: Duration = Duration::from_millis(100);

/// One poll of one handler.
#[derive(Clone, Debug)]
pub struct HandlerPoll {
    /// The job that the handler runs.
    pub job: Arc<ClaimedJob>,
    /// Whether this is the first poll of the run.
    pub first: bool,
}

#[derive(Debug)]
pub(super) struct HandlerRun {
    pub(super) job: Arc<ClaimedJob>,
    pub(super) generation: Generation,
    pub(super) shard: usize,
    pub(super) begun: bool,
    /// Whether the run stalled behind a handler that blocked its shard, and so occupies no slot.
    pub(super) stalled: bool,
    pub(super) next_poll: Instant,
    pub(super) ends: Instant,
    pub(super) act: AttemptAction,
    pub(super) flow: Option<Flow>,
    /// Whether the handler will be dropped early because its job was cancelled.
    pub(super) is_dropped: bool,
    pub(super) seat: Option<ChunkPosition>,
}

impl HandlerRun {
    pub(super) fn is_concluding(&self) -> bool {
        self.flow.as_ref().is_some_and(Flow::is_concluding)
    }
}

/// A handler that is blocking its shard.
#[derive(Clone, Copy, Debug)]
pub(super) struct BlockedShard {
    pub(super) by: Serial,
    pub(super) until: Instant,
    /// When the blocking will be detected, or `None` if no detection is pending.
    pub(super) seen_at: Option<Instant>,
    /// Whether the blocking has been detected. A short one never is.
    pub(super) is_detected: bool,
}

/// The handlers that run on one node.
#[derive(Debug, Default)]
pub(super) struct Runner {
    pub(super) runs: BTreeMap<Serial, HandlerRun>,
    /// How many times a resident flow has regained a slot.
    pub(super) resumptions: u32,
    /// The shards that are blocked.
    pub(super) blocked: BTreeMap<usize, BlockedShard>,
    /// If set, the node is broken, and every attempt ends in this way after 1 ms.
    pub(super) defect: Option<AttemptAction>,
}

impl Runner {
    pub(super) fn begin(
        &mut self,
        now: Instant,
        (shard, serial): (usize, Serial),
        job: Arc<ClaimedJob>,
        generation: Generation,
        seat: Option<ChunkPosition>,
    ) {
        let (takes, act) = match self.defect {
            Some(act) => (Duration::from_millis(1), act),
            None => AttemptScript::of(&job.spec.arguments, job.attempt),
        };
        // A flow has no fixed duration. It ends when its script does.
        let ends = now
            + if matches!(act, AttemptAction::Flow | AttemptAction::Script(_)) {
                Duration::from_secs(3_600)
            } else {
                takes
            };
        // The executor uses a blocked shard until the report of the blocking reaches it.
        let stalled = self.blocked.get(&shard).is_some_and(|blocked| blocked.is_detected);
        let (begun, is_dropped, next_poll) = (false, false, now);
        let run = HandlerRun {
            job,
            generation,
            shard,
            begun,
            stalled,
            next_poll,
            ends,
            act,
            flow: None,
            is_dropped,
            seat,
        };
        self.runs.insert(serial, run);
    }

    /// Removes a handler if it has not been polled yet. Returns `true` if it was removed.
    pub(super) fn recall(&mut self, serial: Serial) -> bool {
        let is_new = self.runs.get(&serial).is_some_and(|run| !run.begun);
        if is_new {
            self.runs.remove(&serial);
        }
        is_new
    }

    /// Drops a handler after [`CANCEL_GRACE`], unless it finishes first. A blocking handler cannot
    /// be dropped.
    pub(super) fn cancel(&mut self, now: Instant, serial: Serial) {
        let run = self.runs.get_mut(&serial).filter(|run| run.act != AttemptAction::Block);
        if let Some(run) = run.filter(|run| run.ends > now + CANCEL_GRACE) {
            run.ends = now + CANCEL_GRACE;
            run.next_poll = run.next_poll.min(run.ends);
            run.is_dropped = true;
        }
    }

    pub(super) fn hint(&mut self, now: Instant, job: JobId, digest: u32) {
        for run in self.runs.values_mut().filter(|run| run.job.spec.id == job) {
            run.flow.iter().for_each(|flow| flow.hint(digest));
            run.next_poll = now;
        }
    }

    pub(super) fn slot_changed(&mut self, now: Instant, serial: Serial, is_granted: bool) {
        if let Some(HandlerRun { flow: Some(flow), next_poll, .. }) = self.runs.get_mut(&serial) {
            self.resumptions += u32::from(flow.is_resident);
            flow.slot_changed(is_granted);
            *next_poll = now;
        }
    }

    pub(super) fn abort(&mut self, serial: Serial) {
        self.runs.remove(&serial);
    }

    /// Counts the running handlers that occupy a slot. The jobs of a chunk share one slot.
    pub(super) fn running(&self) -> usize {
        let chunks = self.runs.values().filter_map(|run| Some(run.seat?.chunk));
        let residents = self.runs.values().flat_map(|run| &run.flow).filter(|it| it.is_resident);
        self.runs.len() - residents.count() - chunks.clone().count()
            + chunks.collect::<std::collections::BTreeSet<_>>().len()
    }

    /// Counts the handlers that stalled on a blocked shard.
    pub(super) fn stalled(&self) -> usize {
        self.runs.values().filter(|run| run.stalled).count()
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        let polls = self.runs.values().filter(|run| !self.blocked.contains_key(&run.shard));
        let polls = polls.map(|run| run.next_poll);
        let blocked = self.blocked.values();
        polls.chain(blocked.map(|blocked| blocked.seen_at.unwrap_or(blocked.until))).min()
    }
}
