//! What the dispatcher and the executor send to each other.

use std::sync::Arc;
use std::time::Duration;

use crate::fair::HeldUp;
use crate::id::{Generation, JobId, NodeId};
use crate::job::{Claim, ClaimedJob, Disposition, JobSpec};
use crate::jobs::nudge::Nudge;
use crate::jobs::pace::Pace;
use crate::store::attempts::Run;
use crate::store::{Ended, Finish};

/// The number of a job in one executor: in the order of arrival, never used again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Serial(pub u64);

/// A job that the executor is to run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    /// The job and its claim.
    pub job: ClaimedJob,
    /// The generation that holds the claim.
    pub generation: Generation,
    /// How long the job was in the deque.
    pub waited: Duration,
    /// Whether it came from another node's deque.
    pub stolen: bool,
    /// Whether it gets the next slot, and its completion is sent at once.
    pub is_urgent: bool,
    /// Whether it has spent a credit. Otherwise the executor grants one fewer.
    pub has_credit: bool,
    /// Whether a limit of this node applies to its tenant, handler or queue.
    pub is_limited: bool,
}

/// A job that has left the executor. Every [`Assignment`] leads to one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Left {
    /// The job.
    pub job: Arc<ClaimedJob>,
    /// Whether it was assigned as urgent.
    pub is_urgent: bool,
    /// How long it held a slot, or `None` if it was given back.
    pub ran: Option<Duration>,
    /// The job in whose name the freed slot was charged: this one, or the last one of its chunk.
    /// `None` while other jobs of its chunk remain.
    pub charged_to: Option<JobId>,
}

/// The ends of attempts that are recorded together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Completions {
    /// The jobs, in the order of `ended`.
    pub serials: Vec<Serial>,
    /// The claim that each job ran under, and what happens to the job.
    pub ended: Vec<(Claim, Disposition)>,
    /// The times and the log of each attempt.
    pub runs: Vec<Run>,
    /// The jobs whose retry should run on another node, and that node.
    pub reassigned: Vec<(Claim, NodeId)>,
    /// Whether they travel with a claim.
    pub is_handed_over: bool,
}

/// The jobs of a [`Finish`] request that is in flight. [`Input::of_ends`](super::Input::of_ends)
/// translates the store's answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipt {
    pub(super) serials: Vec<Serial>,
    pub(super) is_handed_over: bool,
}

impl Completions {
    /// Adds later completions.
    pub fn append(&mut self, mut later: Self) {
        self.serials.append(&mut later.serials);
        self.ended.append(&mut later.ended);
        self.runs.append(&mut later.runs);
        self.reassigned.append(&mut later.reassigned);
        self.is_handed_over |= later.is_handed_over;
    }

    /// Returns the store request for them.
    pub fn into_request(self) -> (Receipt, Finish) {
        let Self { serials, ended, runs, reassigned, is_handed_over } = self;
        let ended = ended.into_iter().map(|(claim, disposition)| Ended { claim, disposition });
        (Receipt { serials, is_handed_over }, Finish { ended: ended.collect(), reassigned, runs })
    }
}

/// What the executor reports to the dispatcher. The reports of one turn are delivered together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Report {
    /// The executor has room.
    Credit {
        /// The number of further jobs that it can take.
        more: usize,
        /// The jobs that have left since the last such report.
        left: Vec<Left>,
        /// Its current pace.
        pace: Pace,
    },
    /// Jobs take longer than the credits were granted for. The dispatcher returns its unspent ones as
    /// [`Input::Repaid`](super::Input::Repaid), or it would keep starting jobs that find no slot.
    Outlasted,
    /// These completions let other jobs start, whose priority is probably `priority`. The dispatcher
    /// sends them to the store with a claim, or returns them as [`Input::Record`](super::Input::Record).
    Handover {
        /// The completions.
        completions: Completions,
        /// The highest priority of their jobs.
        priority: i16,
    },
    /// A flow that had left to wait in memory has a slot again. It will leave once more.
    Resumed(Arc<ClaimedJob>),
    /// Exactly these kinds of job cannot begin now, because one of each blocks a thread.
    HeldUp(HeldUp),
    /// Whether a suspect is running alone, or is waiting to. It is sent only if the node has peers.
    Isolating(bool),
    /// The store has a job again, or will have.
    Requeued(Nudge),
    /// A place under a mesh-wide limit is free, for which no job was known to wait.
    PlaceFreed,
    /// An attempt has succeeded or failed, and its end is recorded.
    Attempt {
        /// The job.
        job: Arc<JobSpec>,
        /// Whether it failed.
        has_failed: bool,
    },
    /// A job's retry was moved to this node.
    ///
    /// The job is included if the retry is its last attempt.
    Moved(NodeId, Nudge, Option<Arc<JobSpec>>),
}
