//! The order in which a family of jobs is undone.
//!
//! A flow that [unwinds](super::family::CloseAction::Unwind) cancels all its attached descendants,
//! including those below a finished child. Deleting a child loses none of them, because its own
//! children move [to its parent](super::mailbox::MailSource::ADOPTED). If the flow has compensations,
//! each descendant that has not succeeded is marked as *undone* in its own row, and can never be
//! retried.
//!
//! Three kinds of records order the remaining work. They outlive the rows of their jobs, so
//! deleting a finished job changes nothing.
//!
//! - The *undo waits* of a flow are a list of the descendants that it waits for, followed by its
//!   compensations. A job is removed from all such lists once it has finished and has no undo waits
//!   of its own. A compensation is blocked until it is first in its flow's list.
//! - A *hold* blocks the other jobs of a flow's serial key. It is taken
//!   [while the flow runs](crate::store::SaveStep::takes_hold), so no other job can start between
//!   the flow's end and its compensations. It is released once the flow has finished and has no
//!   undo waits.
//! - The *undoers* are the unfinished compensations that have been unblocked, and the children of
//!   undoers. They [overtake](next_front) holds and blocked jobs, either of which may be waiting
//!   for them.
//!
//! A descendant is *busy* if it runs, has undo waits, or has compensations that are not enqueued yet. A
//! flow that unwinds waits for its busy descendants, if it has compensations or a hold. A flow that has a
//! hold and finishes without unwinding waits only for the descendants that have undo waits.

/// An unfinished job of a serial key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SerialPosition {
    /// The job's position in the order of insertion.
    pub seq: u64,
    /// Whether the job waits for a prerequisite, or is a compensation that is not next yet.
    pub is_blocked: bool,
}

/// Returns the job that replaces the `front` of a serial key, if any, given the oldest job `behind` it
/// and the key's oldest `undoer`.
///
/// If the serial key has no hold and its oldest job is not blocked, an undoer waits its turn like
/// any other job, because it may have to undo a job ahead of it.
pub fn next_front(
    front: Option<SerialPosition>,
    behind: SerialPosition,
    undoer: Option<u64>,
    is_held: bool,
) -> Option<u64> {
    if front.is_some_and(|it| !it.is_blocked) {
        return None;
    }
    let oldest = front.filter(|it| it.seq < behind.seq).unwrap_or(behind);
    let passing = undoer.filter(|_| is_held || oldest.is_blocked);
    passing.or((!is_held && oldest == behind).then_some(behind.seq))
}
