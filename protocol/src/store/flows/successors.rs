//! Passes the signals that a flow has left unread to its *successor*.
//!
//! A signal can reach a flow after the flow's last wait. If the signal had come a moment later, it
//! would have started a new job. [That job](super::signals::PostSignal::successor) is therefore
//! stored with the signal. When the flow succeeds, the same commit inserts the job stored with the
//! oldest such signal as the successor, and moves all such signals to the successor's mailbox.
//!
//! A flow gets a successor only if it has received at least one signal. Each job in a chain of
//! successors thus consumes a signal, so the chain ends even if the handler never reads some
//! signals.

use std::sync::Arc;

use crate::id::JobId;
use crate::store::jobs::insert::NewJob;

/// Returns the id of the successor of `flow`, which succeeds at `now_ms`.
///
/// The id is derived from the flow's id. The id that the signal's sender chose may already be
/// taken, because one signal can start several jobs, one after another.
pub fn successor_id(flow: JobId, now_ms: u64) -> JobId {
    let [_, _, _, _, _, _, hash @ ..] = *flow.child("\nsuccessor").as_bytes();
    JobId::from_parts(now_ms, hash)
}

/// Turns `job`, which was stored with a signal, into the successor of `flow`.
pub fn successor(flow: JobId, mut job: NewJob, now_ms: u64) -> NewJob {
    let spec = Arc::make_mut(&mut job.spec);
    (spec.id, spec.enqueued_ms) = (successor_id(flow, now_ms), now_ms);
    NewJob { claim: false, start: false, ..job }
}
