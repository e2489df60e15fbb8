//! The steps of a sequence, and how they get the claims that a store has granted.

use std::collections::BTreeMap;

use meshwork_protocol::id::{JobId, NodeId, Owner};
use meshwork_protocol::job::Claim;
use meshwork_protocol::store::flows::runs::{AddNotes, Continue, Rewind};
use meshwork_protocol::store::flows::signals::PostSignal;
use meshwork_protocol::store::flows::successors::successor_id;
use meshwork_protocol::store::inspect::census::{ClaimCensus, WriteCensus};
use meshwork_protocol::store::jobs::retention::requests::ListEnded;
use meshwork_protocol::store::jobs::serial_chunks::CommitSerialChunk;
use meshwork_protocol::store::nodes::relay::SwapParcels;
use meshwork_protocol::store::nodes::subscribers::ListSubscribers;
use meshwork_protocol::store::*;

use super::turns::TurnPlan;
use crate::stores::id;

/// A request or a clock change. Nodes, jobs and tokens come from small sets, so that steps often
/// interact.
#[derive(Clone, Debug)]
pub(super) enum Step {
    Wait(u64),
    ShiftWallClock(i64),
    Insert(Insert),
    Claim(ClaimDue),
    Start(Start),
    Unstart(Unstart),
    Finish(Finish),
    FinishAndClaim(Finish, ClaimDue),
    Save(SaveStep),
    Signal(PostSignal),
    SignalAndClaim(PostSignal, ClaimDue),
    Continue(Continue),
    Rewind(Rewind),
    AddNotes(AddNotes),
    DropCompensations(JobId),
    /// Appends this many entries to the job's output. If the number is 0, sends the previous append
    /// again.
    Append(Claim, u64),
    /// Each running job with a serial key commits a serial chunk that includes up to this many of
    /// the jobs behind it.
    SerialChunks(usize),
    /// The node opens and closes the turns of some actors.
    Host(Owner, Vec<TurnPlan>),
    Transfer(Transfer),
    Retake(Retake),
    Release(Release),
    Register(Register),
    /// The node's process has crashed, and a new one registers.
    Restart(NodeId),
    Renew(Renew),
    Reap(Reap),
    Retire(Retire),
    ClaimsOf(ClaimsOf),
    Readopt(Readopt),
    Cancel(Cancel),
    RetryJobs(RetryJobs),
    Prune(Prune),
    RunNow(RunNow),
    Update(UpdateJobs),
    CancelUnstarted(CancelUnstarted),
    Delete(Delete),
    Search(Vec<JobStatus>),
    SetPaused(SetPaused),
    SetLimit(SetLimit),
    PauseGate(PauseGate),
    SetWeight(SetWeight),
    LeaseOf(LeaseOf),
    Unserved(HandlersOf, Unserved),
    ClaimAndReport(ClaimDue),
    /// Each running job reports progress twice: under its current claim, and under an outdated one.
    Progress(u64),
    /// The node routes the jobs of all other nodes, and takes over up to this many of them.
    Route(NodeId, usize),
    /// Lists finished jobs, and prunes all jobs that finished no later than the last listed one.
    PruneListed(ListEnded),
    Shrink,
    SwapSchedule(SwapSchedule),
    SwapState(CommitSerialChunk),
    ClaimCensus(ClaimCensus),
    WriteCensus(WriteCensus),
    Identify(Identify),
    DeclareLeaseEnd(DeclareLeaseEnd),
    WriteReport(WriteReport),
    RequestDrain(RequestDrain),
    ForgetNodes,
    SwapParcels(SwapParcels),
    ListSubscribers(ListSubscribers),
}

/// The claims that a response grants, each with its owner.
pub(super) type Given = Vec<(Claim, Owner)>;

/// The newest claim of each job, with its current or last owner.
pub(super) type Newest = BTreeMap<JobId, (Claim, Owner)>;

/// How the claims of a step are chosen.
#[derive(Clone, Copy, Debug)]
pub(super) enum ClaimChoice {
    /// Uses random claims.
    Random,
    /// Uses the claims and owners that the store has granted. With only random claims, hardly any
    /// job would finish.
    Current,
    /// Uses the granted claims, but with an outdated token.
    Stale,
    /// Like `Current`, but a step for job 0 uses the claim of that job's latest claimed successor.
    Successor,
}

pub(super) fn aim(step: Step, how: ClaimChoice, newest: &Newest) -> Step {
    let newest = match how {
        ClaimChoice::Random => return step,
        ClaimChoice::Current => newest.clone(),
        ClaimChoice::Successor => {
            let next = |flow: &JobId| {
                newest.keys().copied().find(|job| successor_id(*flow, job.unix_ms()) == *job)
            };
            let last = std::iter::successors(Some(id(0)), next).last();
            let mut aliased = newest.clone();
            aliased.extend(last.and_then(|job| Some((id(0), newest.get(&job)?.clone()))));
            aliased
        }
        ClaimChoice::Stale => {
            let mut stale = newest.clone();
            for (claim, _) in stale.values_mut() {
                claim.token.0 = claim.token.0.saturating_sub(1);
            }
            stale
        }
    };
    let given = |claims: &[Claim]| {
        let jobs = claims.iter().filter_map(|claim| newest.get(&claim.job));
        let owner = jobs.clone().next()?.1.clone();
        Some((owner, jobs.map(|(claim, _)| *claim).collect::<Vec<_>>()))
    };
    match step {
        Step::Start(Start { owner, claims }) => {
            let (owner, claims) = given(&claims).unwrap_or((owner, claims));
            Step::Start(Start { owner, claims })
        }
        Step::Unstart(Unstart { owner, claims, due_for }) => {
            let (owner, claims) = given(&claims).unwrap_or((owner, claims));
            Step::Unstart(Unstart { owner, claims, due_for })
        }
        Step::Retake(Retake { owner, claims }) => {
            let (owner, claims) = given(&claims).unwrap_or((owner, claims));
            Step::Retake(Retake { owner, claims })
        }
        Step::Release(Release { owner, claims, .. }) => {
            let (owner, claims) = given(&claims).unwrap_or((owner, claims));
            Step::Release(Release { owner, claims })
        }
        Step::Readopt(Readopt { owner, claims }) => {
            let (owner, claims) = given(&claims).unwrap_or((owner, claims));
            Step::Readopt(Readopt { owner, claims })
        }
        Step::Transfer(m) => {
            let (from, claims) = given(&m.claims).unwrap_or((m.from, m.claims));
            Step::Transfer(Transfer { from, claims, ..m })
        }
        Step::Finish(mut m) => {
            for ended in &mut m.ended {
                if let Some((claim, _)) = newest.get(&ended.claim.job) {
                    ended.claim = *claim;
                }
            }
            Step::Finish(m)
        }
        Step::FinishAndClaim(m, due) => match aim(Step::Finish(m), ClaimChoice::Current, &newest) {
            Step::Finish(m) => Step::FinishAndClaim(m, due),
            _ => unreachable!("a step keeps its kind"),
        },
        Step::Save(m) => {
            let claim = newest.get(&m.claim.job).map_or(m.claim, |(claim, _)| *claim);
            Step::Save(SaveStep { claim, ..m })
        }
        Step::Append(held, entries) => {
            Step::Append(newest.get(&held.job).map_or(held, |it| it.0), entries)
        }
        Step::Continue(m) => {
            let claim = newest.get(&m.claim.job).map_or(m.claim, |(claim, _)| *claim);
            Step::Continue(Continue { claim, ..m })
        }
        step => step,
    }
}

pub(super) fn given(claims: impl IntoIterator<Item = Claim>, owner: &Owner) -> Given {
    claims.into_iter().map(|claim| (claim, owner.clone())).collect()
}
