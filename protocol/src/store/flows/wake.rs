//! The request with which a node sends a signal and resumes the flow in the same round trip.
//!
//! The request has no rule of its own about which job runs next. Its claim is an ordinary one, so the
//! node gets the flow only if that is the job which it would have claimed next anyway.

use super::resume::{FlowChanges, ResumeFlow};
use super::signals::{PostSignal, Posted};
use crate::id::{FencingToken, JobId};
use crate::job::JobState;
use crate::store::error::StoreResult;
use crate::store::jobs::affinity::Claimed;
use crate::store::jobs::claims::ClaimAndReport;
use crate::store::jobs::lookup::JobRow;
use crate::store::request::Request;

/// A [`PostSignal`], a [`ClaimAndReport`] and a [`ResumeFlow`] in one commit.
///
/// The claim is skipped unless the signal is stored for a job that no node has claimed. The
/// steps are read only if the claim starts that job.
#[derive(Clone, Debug)]
pub struct SignalAndClaim {
    /// The signal. It must have no [`start`](PostSignal::start), because an insert can wait for an
    /// application's transaction, and the claim must not.
    pub signal: PostSignal,
    /// The claim.
    pub claim: ClaimAndReport,
    /// [`ResumeFlow::known`] for the receiver.
    pub known: Option<(u32, FencingToken)>,
}

impl SignalAndClaim {
    /// Returns `true` if the claim follows the signal. `receiver` is the job that the signal
    /// addressed before it was posted.
    pub fn claims(receiver: Option<&JobRow>, posted: &StoreResult<Posted>) -> bool {
        receiver.is_some_and(|it| {
            *posted == Ok(Posted::Stored(it.id))
                && matches!(it.state, JobState::Scheduled | JobState::Queued | JobState::Failed)
        })
    }

    /// Returns the read that follows the claim, if any.
    pub fn read(&self, answer: &Signalled) -> Option<ResumeFlow> {
        answer.started().map(|job| ResumeFlow { job, known: self.known })
    }
}

impl Request for SignalAndClaim {
    /// An error for the whole request may come from any part.
    type Response = Signalled;
}

/// The response to a [`SignalAndClaim`].
#[derive(Clone, Debug)]
pub struct Signalled {
    /// The response to the signal.
    pub posted: StoreResult<Posted>,
    /// The response to the claim, which is empty if the claim was skipped.
    pub claimed: StoreResult<Claimed>,
    /// The receiver's steps, if the claim has [started](Self::started) it.
    pub steps: Option<FlowChanges>,
}

impl Signalled {
    /// Returns the receiver, if the claim has started it.
    pub fn started(&self) -> Option<JobId> {
        let (Ok(Posted::Stored(receiver)), Ok(claimed)) = (&self.posted, &self.claimed) else {
            return None;
        };
        let mut started = claimed.jobs.iter().filter(|job| job.started_in.is_some());
        started.any(|job| job.spec.id == *receiver).then_some(*receiver)
    }
}
