//! Decides which job of a serial key runs next.

/// An unfinished job of a serial key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SerialPosition {
    /// The job's position in the order of insertion.
    pub seq: u64,
    /// Whether the job waits for a prerequisite, or is a compensation that is not next yet.
    pub is_blocked: bool,
}

/// Returns the job that replaces the `front` of a serial key, if any. `behind` is the oldest job
/// behind the front, and `undoer` is the key's oldest undoer.
///
/// An undoer may have to undo a job that is ahead of it. So if the serial key has no hold and the
/// key's oldest job is not blocked, the undoer waits its turn like any other job.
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
