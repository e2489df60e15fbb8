//! The order in which a family of jobs is undone.
//!
//! A flow that [unwinds](CloseAction::Unwind) cancels all its attached descendants, including those
//! below a finished child. Deleting a child loses no descendants, because the deleted child's
//! children move [to its parent](super::mailbox::MailSource::adopted). If the flow has
//! compensations, each descendant that has not succeeded is marked as *undone* in its own row, and
//! can never be retried.
//!
//! Three kinds of records order the remaining work. They outlive the rows of their jobs, so
//! deleting a finished job changes nothing.
//!
//! - The *undo waits* of a flow are a list of the descendants that it waits for, followed by its
//!   compensations. A job is removed from all such lists once it has finished and has no undo waits
//!   of its own. A compensation is blocked until it is first in its flow's list. Until then its
//!   serial key is *deferred*: the compensation is not among the key's jobs, so it delays none.
//! - A *hold* blocks the other jobs of a flow's serial key. The hold is taken
//!   [while the flow runs](crate::store::SaveStep::takes_hold), so no other job can start between
//!   the flow's end and its compensations. The hold is released once the flow has finished and has
//!   no undo waits.
//! - The *undoers* are the unfinished compensations that have been unblocked, and the children of
//!   undoers. Undoers [overtake](crate::store::jobs::serial_keys::next_front) holds and blocked jobs, because a hold or a blocked
//!   job may be waiting for an undoer.
//!
//! A descendant is *busy* if it runs, has undo waits, or has compensations that are not enqueued yet. A
//! flow that unwinds waits for its busy descendants, if it has compensations or a hold. A flow that has a
//! hold and finishes without unwinding waits only for the descendants that have undo waits.
//!
//! The model and SQLite both run the functions of this module, on their [rows](CompensationRows).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::family::CloseAction;
use crate::id::{HandlerName, JobId, Tenant};
use crate::job::{JobState, Prerequisite};
use crate::store::clock::StoreTime;
use crate::store::jobs::insert::NewJob;
use crate::store::request::Request;

/// Reads whether a dead or cancelled flow with a unique key is still being undone. The next flow with
/// that key waits until it is not.
#[derive(Clone, Debug)]
pub struct IsKeyUnwinding {
    /// The handler of the flows.
    pub handler: HandlerName,
    /// Their tenant.
    pub tenant: Tenant,
    /// Their unique key.
    pub key: Arc<str>,
}

impl IsKeyUnwinding {
    /// Returns the time until the next check, for a flow that was accepted `age` ago.
    pub fn check_delay(age: Duration) -> Duration {
        (age / 10).clamp(Duration::from_millis(100), Duration::from_secs(60))
    }
}

impl Request for IsKeyUnwinding {
    type Response = bool;
}

/// Drops the registered compensations of flows and of their attached descendants, so that cancelling
/// the flows undoes nothing. Compensations that are already enqueued stay.
#[derive(Clone, Debug)]
pub struct DropCompensations {
    /// The ids of the flows. Unknown and finished ones are ignored.
    pub jobs: Vec<JobId>,
}

impl Request for DropCompensations {
    type Response = ();
}

/// Applies [`DropCompensations`] to one unfinished flow.
///
/// # Errors
/// Returns any error from the database.
pub fn drop_for_family<R: CompensationRows>(rows: &mut R, seq: R::Seq) -> Result<(), R::Error> {
    let descendants =
        members(rows, rows.attached_children(seq)?)?.into_iter().filter_map(|it| it.0);
    descendants.chain([seq]).try_for_each(|member| rows.drop_compensations(member))
}

/// A descendant's seq, or `None` if it was deleted, and its id.
pub type Descendant<Seq> = (Option<Seq>, JobId);

/// One of a flow's undo waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UndoWait {
    /// The flow waits for a descendant.
    Descendant,
    /// The flow waits for this compensation.
    Compensation(JobId),
}

/// The reads and writes of a transaction that undoes families. They fail only with database errors.
pub trait CompensationRows {
    /// A job's position in the order of insertion.
    type Seq: Copy + Ord;
    /// An error of the database.
    type Error;

    /// Returns the time of the transaction.
    fn now(&self) -> StoreTime;

    /// Reads a job's attached children, deleted or not.
    fn attached_children(&self, seq: Self::Seq) -> Result<Vec<Descendant<Self::Seq>>, Self::Error>;
    /// Reads a job's children that are still stored, attached or not.
    fn stored_children(&self, seq: Self::Seq) -> Result<Vec<Descendant<Self::Seq>>, Self::Error>;
    /// Returns `true` if a job runs, has undo waits, or has compensations to enqueue.
    fn is_busy(&self, job: Descendant<Self::Seq>) -> Result<bool, Self::Error>;
    /// Returns `true` if a job has undo waits, or has failed and has compensations to enqueue. A job
    /// that failed in the current request may not have unwound yet.
    fn is_unwinding(&self, job: Descendant<Self::Seq>) -> Result<bool, Self::Error>;
    /// Marks a job as undone, unless it has succeeded.
    fn mark_undone(&mut self, seq: Self::Seq) -> Result<(), Self::Error>;
    /// Cancels a job and returns its new state, or returns `None` if it had already finished.
    fn cancel(&mut self, seq: Self::Seq) -> Result<Option<JobState>, Self::Error>;

    /// Deletes a flow's registered compensations.
    fn drop_compensations(&mut self, seq: Self::Seq) -> Result<(), Self::Error>;
    /// Marks a flow's registered compensations as enqueued, and returns them, oldest first.
    fn take_compensations(&mut self, seq: Self::Seq) -> Result<Vec<NewJob>, Self::Error>;
    /// Inserts compensations, and appends those that are waiting to the undo waits of `flow`.
    /// Blocks each one that is not first in that list, and defers its serial key.
    fn enqueue(&mut self, flow: JobId, jobs: Vec<NewJob>) -> Result<(), Self::Error>;
    /// Records a dead job for operators, if a flow waits for it as a compensation.
    fn note_dead_compensation(&mut self, seq: Self::Seq, job: JobId) -> Result<(), Self::Error>;

    /// Reads the first of a flow's undo waits.
    fn first_wait(&self, flow: JobId) -> Result<Option<UndoWait>, Self::Error>;
    /// Adds a descendant to the undo waits of `flow`.
    fn await_descendant(&mut self, flow: JobId, job: JobId) -> Result<(), Self::Error>;
    /// Deletes all undo waits for `job`, and returns their flows.
    fn end_waits_for(&mut self, job: JobId) -> Result<Vec<JobId>, Self::Error>;

    /// Returns `true` if a flow has a hold.
    fn has_hold(&self, flow: JobId) -> Result<bool, Self::Error>;
    /// Releases a flow's hold, if any, and updates the [front](crate::store::jobs::serial_keys::next_front) of its serial key.
    fn release_hold(&mut self, flow: JobId) -> Result<(), Self::Error>;

    /// Adds a job to its serial key, behind the key's front, if that key was deferred.
    fn join_key(&mut self, job: JobId) -> Result<(), Self::Error>;
    /// Makes a job an undoer, unblocks it, updates the front of its serial key, and returns its seq.
    /// Returns `None` and changes nothing if the job is unknown, finished or already an undoer.
    fn add_undoer(&mut self, job: JobId) -> Result<Option<Self::Seq>, Self::Error>;
    /// Removes a job from the undoers, if it is one.
    fn remove_undoer(&mut self, seq: Self::Seq) -> Result<(), Self::Error>;
}

/// Applies the [close action](CloseAction::of) of a job that has finished in `state`, and advances
/// the flows that wait for the job. Returns the descendants that finish as a result. The caller
/// must settle them.
///
/// # Errors
/// Returns any error from the database.
pub fn close_job<R: CompensationRows>(
    rows: &mut R,
    seq: R::Seq,
    job: JobId,
    state: JobState,
    is_abandoned: bool,
) -> Result<Vec<R::Seq>, R::Error> {
    let finished = match CloseAction::of(state, is_abandoned) {
        CloseAction::Unwind => unwind(rows, seq, job)?,
        CloseAction::Leave => {
            leave(rows, seq, job)?;
            Vec::new()
        }
    };
    if state == JobState::Dead {
        rows.note_dead_compensation(seq, job)?;
    }
    if state == JobState::Cancelled {
        // A compensation that is cancelled while blocked has not joined its serial key yet. Add it
        // now, because a manual retry needs the key.
        rows.join_key(job)?;
    }
    rows.remove_undoer(seq)?;
    advance(rows, job)?;
    Ok(finished)
}

/// Cancels a flow's descendants and enqueues its compensations. Returns the descendants that finish
/// immediately.
fn unwind<R: CompensationRows>(
    rows: &mut R,
    seq: R::Seq,
    flow: JobId,
) -> Result<Vec<R::Seq>, R::Error> {
    let compensations = rows.take_compensations(seq)?;
    let has_compensations = !compensations.is_empty();
    let children = rows.attached_children(seq)?;
    let family = cancel_family(rows, children, has_compensations)?;
    if has_compensations || rows.has_hold(flow)? {
        for member @ (_, id) in family.members {
            if rows.is_busy(member)? {
                rows.await_descendant(flow, id)?;
            }
        }
        rows.enqueue(flow, chain(compensations, &family.running, rows.now().unix_ms))?;
    }
    Ok(family.finished)
}

/// Drops the compensations of a flow that does not unwind. The flow keeps its hold until its
/// descendants have finished unwinding.
fn leave<R: CompensationRows>(rows: &mut R, seq: R::Seq, flow: JobId) -> Result<(), R::Error> {
    rows.drop_compensations(seq)?;
    if rows.has_hold(flow)? {
        for member @ (_, id) in members(rows, rows.attached_children(seq)?)? {
            if rows.is_unwinding(member)? {
                rows.await_descendant(flow, id)?;
            }
        }
    }
    Ok(())
}

/// Unblocks the next compensation of a finished job. If the job has nothing left to wait for,
/// releases its hold and advances the flows that wait for it.
fn advance<R: CompensationRows>(rows: &mut R, job: JobId) -> Result<(), R::Error> {
    let mut flows = BTreeSet::new();
    flows.insert(job);
    while let Some(flow) = flows.pop_first() {
        match rows.first_wait(flow)? {
            Some(UndoWait::Descendant) => {}
            Some(UndoWait::Compensation(next)) => {
                rows.join_key(next)?;
                admit_undoer(rows, next)?;
            }
            None => {
                rows.release_hold(flow)?;
                flows.extend(rows.end_waits_for(flow)?);
            }
        }
    }
    Ok(())
}

/// Marks an unfinished job and its unfinished descendants as undoers, oldest first.
///
/// # Errors
/// Returns any error from the database.
pub fn admit_undoer<R: CompensationRows>(rows: &mut R, job: JobId) -> Result<(), R::Error> {
    let mut descendants = BTreeSet::<Descendant<R::Seq>>::new();
    let mut next = Some(job);
    while let Some(job) = next {
        if let Some(seq) = rows.add_undoer(job)? {
            descendants.extend(rows.stored_children(seq)?);
        }
        next = descendants.pop_first().map(|(_, id)| id);
    }
    Ok(())
}

/// Jobs that have been cancelled together. The lists are oldest first.
#[derive(Debug)]
pub struct CancelledFamily<Seq> {
    members: BTreeSet<Descendant<Seq>>,
    running: Vec<JobId>,
    /// The members that the cancellation has finished, which must be settled.
    pub finished: Vec<Seq>,
}

/// Cancels `children` and their attached descendants. If `is_undone`, they can never be retried.
///
/// # Errors
/// Returns any error from the database.
pub fn cancel_family<R: CompensationRows>(
    rows: &mut R,
    children: Vec<Descendant<R::Seq>>,
    is_undone: bool,
) -> Result<CancelledFamily<R::Seq>, R::Error> {
    let members = members(rows, children)?;
    let (mut running, mut finished) = (Vec::new(), Vec::new());
    for &(seq, id) in &members {
        let Some(seq) = seq else { continue };
        if is_undone {
            rows.mark_undone(seq)?;
        }
        match rows.cancel(seq)? {
            Some(JobState::Running) => running.push(id),
            Some(_) => finished.push(seq),
            None => {}
        }
    }
    Ok(CancelledFamily { members, running, finished })
}

/// Returns the lowest id of the busy jobs among `children` and their attached descendants.
///
/// # Errors
/// Returns any error from the database.
pub fn first_busy<R: CompensationRows>(
    rows: &R,
    children: Vec<Descendant<R::Seq>>,
) -> Result<Option<JobId>, R::Error> {
    let mut busy = Vec::new();
    for member @ (_, id) in members(rows, children)? {
        busy.extend(rows.is_busy(member)?.then_some(id));
    }
    Ok(busy.into_iter().min())
}

/// Returns `children` and their attached descendants.
fn members<R: CompensationRows>(
    rows: &R,
    mut children: Vec<Descendant<R::Seq>>,
) -> Result<BTreeSet<Descendant<R::Seq>>, R::Error> {
    let mut members = BTreeSet::new();
    while let Some(member) = children.pop() {
        if members.insert(member)
            && let (Some(seq), _) = member
        {
            children.extend(rows.attached_children(seq)?);
        }
    }
    Ok(members)
}

/// Returns the jobs to insert for `compensations`, which are in the order of their steps.
///
/// The last compensation runs first, after the children that are still `running`. Each further one
/// waits until the previous one has finished with any outcome, so a dead compensation does not
/// block the others.
pub fn chain(mut compensations: Vec<NewJob>, running: &[JobId], now_ms: u64) -> Vec<NewJob> {
    compensations.reverse();
    let mut before = running.to_vec();
    for job in &mut compensations {
        let spec = Arc::make_mut(&mut job.spec);
        let after = before.iter().map(|&job| Prerequisite { job, must_succeed: false });
        spec.terms.after = (!before.is_empty()).then(|| after.collect());
        spec.enqueued_ms = now_ms;
        before = vec![spec.id];
    }
    compensations
}
