//! The requests that travel in an exchange.

use actix_rt::time::Instant;
use meshwork_protocol::id::Owner;
use meshwork_protocol::store::{
    ClaimAndReport, Finish, Insert, Readopt, Release, Retake, Start, StoreError, Transfer, Unstart,
};

use super::signal::SignalPart;
use crate::store::postgres::request_queue::{PendingRequest, QueuedRequest};

/// A request that inserts, claims or changes jobs.
pub(in super::super) enum ExchangeRequest {
    Insert(PendingRequest<Insert>),
    ClaimDue(PendingRequest<ClaimAndReport>),
    Start(PendingRequest<Start>),
    Unstart(PendingRequest<Unstart>),
    Finish(PendingRequest<Finish>),
    Transfer(PendingRequest<Transfer>),
    Retake(PendingRequest<Retake>),
    Release(PendingRequest<Release>),
    Readopt(PendingRequest<Readopt>),
    /// Shares its exchange only with the claim that depends on it.
    Signal(PendingRequest<SignalPart>),
}

impl ExchangeRequest {
    /// Returns the node that makes the request. A `Finish` has no owner, because its fencing tokens
    /// protect it.
    pub(super) fn owner(&self) -> Option<&Owner> {
        match self {
            Self::Insert(asked) => Some(&asked.request.owner),
            Self::ClaimDue(asked) => Some(&asked.request.0.owner),
            Self::Start(asked) => Some(&asked.request.owner),
            Self::Unstart(asked) => Some(&asked.request.owner),
            Self::Finish(_) | Self::Signal(_) => None,
            Self::Transfer(asked) => Some(&asked.request.to),
            Self::Retake(asked) => Some(&asked.request.owner),
            Self::Release(asked) => Some(&asked.request.owner),
            Self::Readopt(asked) => Some(&asked.request.owner),
        }
    }

    pub(in super::super) fn deadline(&self) -> Instant {
        match self {
            Self::Insert(asked) => asked.deadline,
            Self::ClaimDue(asked) => asked.deadline,
            Self::Start(asked) => asked.deadline,
            Self::Unstart(asked) => asked.deadline,
            Self::Finish(asked) => asked.deadline,
            Self::Transfer(asked) => asked.deadline,
            Self::Retake(asked) => asked.deadline,
            Self::Release(asked) => asked.deadline,
            Self::Readopt(asked) => asked.deadline,
            Self::Signal(asked) => asked.deadline,
        }
    }

    /// Returns `true` if this request can join `others` in one exchange. An exchange has at most
    /// one owner and at most one `ClaimDue` request.
    pub(in super::super) fn fits(&self, others: &[Self]) -> bool {
        let is_claim = |change: &Self| matches!(change, Self::ClaimDue(_));
        let owners = self.owner().zip(others.iter().find_map(Self::owner));
        owners.is_none_or(|(mine, theirs)| mine == theirs)
            && !(is_claim(self) && others.iter().any(is_claim))
    }
}

impl QueuedRequest for ExchangeRequest {
    fn fail(self, error: StoreError) {
        match self {
            Self::Insert(asked) => asked.answer(Err(error)),
            Self::ClaimDue(asked) => asked.answer(Err(error)),
            Self::Start(asked) => asked.answer(Err(error)),
            Self::Unstart(asked) => asked.answer(Err(error)),
            Self::Finish(asked) => asked.answer(Err(error)),
            Self::Transfer(asked) => asked.answer(Err(error)),
            Self::Retake(asked) => asked.answer(Err(error)),
            Self::Release(asked) => asked.answer(Err(error)),
            Self::Readopt(asked) => asked.answer(Err(error)),
            Self::Signal(asked) => asked.answer(Err(error)),
        }
    }
}

/// Returns `true` if the insert claims any of its jobs. The whole insert then requires a live
/// lease.
pub(super) fn needs_lease(insert: &Insert) -> bool {
    insert.jobs.iter().any(|job| job.claim)
}
