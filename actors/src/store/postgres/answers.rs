//! The requests that modify jobs, and how each reply is built after its batch has committed.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

use meshwork_protocol::id::{JobId, NodeId, Owner};
use meshwork_protocol::job::{Claim, ClaimedJob};
use meshwork_protocol::store::rules::insert_units;
use meshwork_protocol::store::{
    Cancel, Cancelled, Finish, Insert, Inserted, NewJob, NoteProgress, Prune, Readopt, Release,
    Replay, Retake, Retire, SetPaused, Start, StoreError, StoreResult, Transfer, Transferred,
    Unstart,
};

use super::lane::{Pending, Waits};

/// A request that changes jobs.
pub(super) enum Write {
    Insert(Pending<Insert>),
    Start(Pending<Start>),
    Unstart(Pending<Unstart>),
    Finish(Pending<Finish>),
    Transfer(Pending<Transfer>),
    Retake(Pending<Retake>),
    Release(Pending<Release>),
    Readopt(Pending<Readopt>),
    Cancel(Pending<Cancel>),
    Retire(Pending<Retire>),
    Replay(Pending<Replay>),
    Prune(Pending<Prune>),
    NoteProgress(Pending<NoteProgress>),
    SetPaused(Pending<SetPaused>),
}

impl Waits for Write {
    fn fail(self, error: StoreError) {
        match self {
            Self::Insert(asked) => asked.answer(Err(error)),
            Self::Start(asked) => asked.answer(Err(error)),
            Self::Unstart(asked) => asked.answer(Err(error)),
            Self::Finish(asked) => asked.answer(Err(error)),
            Self::Transfer(asked) => asked.answer(Err(error)),
            Self::Retake(asked) => asked.answer(Err(error)),
            Self::Release(asked) => asked.answer(Err(error)),
            Self::Readopt(asked) => asked.answer(Err(error)),
            Self::Cancel(asked) => asked.answer(Err(error)),
            Self::Retire(asked) => asked.answer(Err(error)),
            Self::Replay(asked) => asked.answer(Err(error)),
            Self::Prune(asked) => asked.answer(Err(error)),
            Self::NoteProgress(asked) => asked.answer(Err(error)),
            Self::SetPaused(asked) => asked.answer(Err(error)),
        }
    }
}

/// Statements that change claims, in the order in which they are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    HandOn,
    Release,
    Start,
    Unstart,
    Finish,
    Cancel,
    Replay,
}

impl Kind {
    /// Whether it may end jobs, or let them wait behind others.
    pub(super) fn may_end(self) -> bool {
        matches!(self, Self::Unstart | Self::Finish | Self::Cancel | Self::Replay)
    }
}

/// Whether any of these is to be claimed.
pub(super) fn needs_lease(jobs: &[NewJob]) -> bool {
    jobs.iter().any(|job| job.claim)
}

/// Whether a transaction that its user keeps open may be in the way of these: it may have the unique key of one.
pub(super) fn has_unique_key(write: &Write) -> bool {
    let Write::Insert(Pending { request: Insert { jobs, .. }, .. }) = write else { return false };
    jobs.iter().any(|job| job.spec.terms.unique.is_some())
}

/// What an insert takes, in the units of a commit.
pub(super) fn units(m: &Insert) -> usize {
    m.jobs.iter().map(|job| insert_units(&job.spec)).sum()
}

/// What became of a batch.
#[derive(Debug, Default)]
pub(super) struct Done {
    /// Of the owners that needed a lease, those that have one.
    pub(super) live: HashSet<Owner>,
    /// For each job that was to be inserted, in their order.
    pub(super) inserted: VecDeque<Inserted>,
    /// For each change of a kind, in their order, whether it was made.
    pub(super) changed: BTreeMap<Kind, Vec<bool>>,
    pub(super) whole: HashMap<JobId, ClaimedJob>,
    /// Jobs that were cancelled and run, and where.
    pub(super) cancelling: HashMap<JobId, NodeId>,
}

impl Done {
    pub(super) fn answer(mut self, batch: Vec<Write>) {
        let mut changed: BTreeMap<Kind, std::vec::IntoIter<bool>> =
            std::mem::take(&mut self.changed)
                .into_iter()
                .map(|(kind, all)| (kind, all.into_iter()))
                .collect();
        let mut take = |kind: Kind, count: usize| -> Vec<bool> {
            changed.get_mut(&kind).map(|all| all.take(count).collect()).unwrap_or_default()
        };
        for write in batch {
            match write {
                Write::Insert(asked) => {
                    let Insert { owner, jobs } = &asked.request;
                    let inserted = self.inserted.drain(..jobs.len()).collect();
                    let is_lost = needs_lease(jobs) && !self.live.contains(owner);
                    let answer = if is_lost { lost(owner) } else { Ok(inserted) };
                    asked.answer(answer);
                }
                Write::Start(asked) => {
                    let started = take(Kind::Start, asked.request.claims.len());
                    let answer = self.lease_of(&asked.request.owner).map(|()| started);
                    asked.answer(answer);
                }
                Write::Finish(asked) => {
                    let finished = take(Kind::Finish, asked.request.ended.len());
                    asked.answer(Ok(finished));
                }
                Write::Unstart(asked) => {
                    let made = take(Kind::Unstart, asked.request.claims.len());
                    asked.answer(Ok(count(&made)));
                }
                Write::Release(asked) => {
                    let made = take(Kind::Release, asked.request.claims.len());
                    asked.answer(Ok(count(&made)));
                }
                Write::Cancel(asked) => {
                    let made = take(Kind::Cancel, asked.request.jobs.len());
                    let mut cancelled = Cancelled::default();
                    for (job, _) in asked.request.jobs.iter().zip(made).filter(|(_, made)| *made) {
                        match self.cancelling.get(job) {
                            Some(node) => cancelled.running.push((*job, node.clone())),
                            None => cancelled.ended.push(*job),
                        }
                    }
                    asked.answer(Ok(cancelled));
                }
                Write::Replay(asked) => {
                    let made = take(Kind::Replay, asked.request.jobs.len());
                    let replayed = asked.request.jobs.iter().zip(made).filter(|(_, made)| *made);
                    let replayed = replayed.map(|(job, _)| *job).collect();
                    asked.answer(Ok(replayed));
                }
                // They are done by themselves.
                Write::Retire(_)
                | Write::Prune(_)
                | Write::NoteProgress(_)
                | Write::SetPaused(_) => {}
                Write::Transfer(asked) => {
                    let Transfer { to, claims, fetch, .. } = &asked.request;
                    let moved = moved(claims, take(Kind::HandOn, claims.len()));
                    let transferred = moved.map(|claim| {
                        let job =
                            fetch.contains(&claim.job).then(|| self.whole_of(claim)).flatten();
                        Transferred { claim, job }
                    });
                    let transferred = transferred.collect();
                    let answer = self.lease_of(to).map(|()| transferred);
                    asked.answer(answer);
                }
                Write::Retake(asked) => {
                    let Retake { owner, claims } = &asked.request;
                    let retaken = moved(claims, take(Kind::HandOn, claims.len())).collect();
                    let answer = self.lease_of(owner).map(|()| retaken);
                    asked.answer(answer);
                }
                Write::Readopt(asked) => {
                    let Readopt { owner, claims } = &asked.request;
                    let moved = moved(claims, take(Kind::HandOn, claims.len()));
                    let adopted = moved.filter_map(|claim| self.whole_of(claim)).collect();
                    let answer = self.lease_of(owner).map(|()| adopted);
                    asked.answer(answer);
                }
            }
        }
    }

    fn lease_of(&self, owner: &Owner) -> StoreResult<()> {
        if self.live.contains(owner) { Ok(()) } else { lost(owner) }
    }

    /// The whole of a job that was handed on. It was read at the end, and may have been handed on further.
    fn whole_of(&self, claim: Claim) -> Option<ClaimedJob> {
        let job = self.whole.get(&claim.job)?.clone();
        Some(ClaimedJob { token: claim.token, ..job })
    }
}

/// Those of the claims that were handed on, with their new tokens.
fn moved(claims: &[Claim], made: Vec<bool>) -> impl Iterator<Item = Claim> {
    let moved = claims.iter().zip(made).filter(|(_, made)| *made);
    moved.map(|(&Claim { job, token }, _)| Claim { job, token: token.next() })
}

fn count(made: &[bool]) -> usize {
    made.iter().filter(|made| **made).count()
}

fn lost<T>(owner: &Owner) -> StoreResult<T> {
    Err(StoreError::LeaseLost(owner.clone()))
}
