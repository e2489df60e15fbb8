//! The messages between the dispatcher and the executor.

use std::sync::Arc;
use std::time::Duration;

use crate::dispatch::credit::ExecutorPace;
use crate::fair::BlockedKinds;
use crate::id::{Generation, JobId, NodeId};
use crate::job::{Claim, ClaimedJob, Disposition, JobSpec};
use crate::store::jobs::attempts::AttemptDetails;
use crate::store::{Finish, FinishedAttempt};
use crate::wire::nudge::Nudge;

/// A serial number that identifies a job within one executor. The numbers are assigned in arrival
/// order and never reused.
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
    /// Whether the job was stolen from another node.
    pub stolen: bool,
    /// Whether the job gets the next slot, and its completion is sent at once.
    pub is_urgent: bool,
    /// Whether the job has spent a credit. If not, the executor grants one credit fewer later.
    pub has_credit: bool,
    /// Whether a per-node limit applies to the job's tenant, handler or queue.
    pub is_limited: bool,
    /// Whether other jobs wait for the job's permit of a gate on this node. The job then gets the next
    /// slot, and passes it on.
    pub is_contended: bool,
    /// Whether the job's handler is a blocking one.
    pub needs_thread: bool,
    /// The concurrency limit of the job's handler, if its gate may admit more jobs than that.
    pub cap: Option<u32>,
}

/// A job that has left the executor. Every [`Assignment`] leads to one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DepartedJob {
    /// The job.
    pub job: Arc<ClaimedJob>,
    /// Whether the job was assigned as urgent.
    pub is_urgent: bool,
    /// How long the job held a slot, or `None` if it was released without running.
    pub ran: Option<Duration>,
    /// The job id under which the tenant was charged for the freed slot: this job's, or that of the
    /// last job of its chunk. `None` if no slot was freed, because other jobs of the chunk remain.
    pub charged_to: Option<JobId>,
}

/// The results of attempts that are recorded together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CompletionBatch {
    /// The jobs, in the order of `ended`.
    pub serials: Vec<Serial>,
    /// The claim that each job ran under, and what happens to the job.
    pub ended: Vec<(Claim, Disposition)>,
    /// The times and the log of each attempt.
    pub runs: Vec<AttemptDetails>,
    /// The jobs whose retry should run on another node, and that node.
    pub reassigned: Vec<(Claim, NodeId)>,
    /// Whether the completions are sent together with a claim.
    pub is_handed_over: bool,
}

/// The jobs of a [`Finish`] request that is in flight. [`Input::of_ends`](super::Input::of_ends)
/// translates the store's answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FinishReceipt {
    pub(super) serials: Vec<Serial>,
    pub(super) is_handed_over: bool,
}

/// Returns `true` if the store may record a result ahead of its tenant's earlier requests. A
/// successful attempt has awaited its writes, but an aborted one may have left a step in the queue.
pub(super) fn may_overtake(disposition: &Disposition) -> bool {
    matches!(disposition, Disposition::Succeeded(_))
}

impl CompletionBatch {
    /// Returns the size of the completions, in the units that bound a commit.
    pub fn units(&self) -> usize {
        self.ended.iter().map(|(_, disposition)| disposition.units()).sum()
    }

    /// Returns `true` if the store may record all completions ahead of their tenants' earlier
    /// requests.
    pub fn may_overtake(&self) -> bool {
        self.ended.iter().all(|(_, disposition)| may_overtake(disposition))
    }

    /// Adds later completions.
    pub fn append(&mut self, mut later: Self) {
        self.serials.append(&mut later.serials);
        self.ended.append(&mut later.ended);
        self.runs.append(&mut later.runs);
        self.reassigned.append(&mut later.reassigned);
        self.is_handed_over |= later.is_handed_over;
    }

    /// Converts the completions into a store request and its receipt.
    pub fn into_request(self) -> (FinishReceipt, Finish) {
        let Self { serials, ended, runs, reassigned, is_handed_over } = self;
        let ended =
            ended.into_iter().map(|(claim, disposition)| FinishedAttempt { claim, disposition });
        (
            FinishReceipt { serials, is_handed_over },
            Finish { ended: ended.collect(), reassigned, runs },
        )
    }
}

/// A report from the executor to the dispatcher. The reports of one driver iteration are delivered
/// together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExecutorReport {
    /// The executor has room.
    Credit {
        /// The number of additional credits.
        more: usize,
        /// The jobs that have left since the last such report.
        left: Vec<DepartedJob>,
        /// The deque and claim sizes that currently keep the executor's slots busy.
        pace: ExecutorPace,
    },
    /// Jobs are taking longer than estimated. The dispatcher returns its unspent credits as
    /// [`Input::Repaid`](super::Input::Repaid), so that it stops starting jobs that find no slot.
    Outlasted,
    /// These completions let other jobs start. Those jobs probably have the priority `priority`.
    /// The dispatcher sends the completions to the store with a claim, or returns them as
    /// [`Input::Record`](super::Input::Record).
    Handover {
        /// The completions.
        completions: CompletionBatch,
        /// The highest priority of their jobs.
        priority: i16,
    },
    /// A resident flow has a slot again. It was reported as departed when it gave up its slot, and
    /// will be reported again when it leaves this one.
    Resumed(Arc<ClaimedJob>),
    /// The pairs of tenant and handler whose jobs currently cannot start, because one such job is
    /// blocking a thread.
    BlockedKinds(BlockedKinds),
    /// The number of threads that still run a blocking handler although its job has left.
    AbandonedThreads(usize),
    /// Whether a crash suspect is running alone, or is waiting to run alone. This report is sent
    /// only if the node has peers.
    ExclusiveRun(bool),
    /// A job in the store has become claimable, or will become claimable after a delay.
    Requeued(Nudge),
    /// A permit of a mesh-wide limit was freed, and no job was known to be waiting for it.
    PermitFreed,
    /// An attempt has succeeded or failed, and its result is recorded.
    Attempt {
        /// The job.
        job: Arc<JobSpec>,
        /// Whether the attempt failed.
        has_failed: bool,
    },
    /// A job's retry was moved to the given node.
    ///
    /// The job is included if the retry is its last attempt.
    Moved(NodeId, Nudge, Option<Arc<JobSpec>>),
}
