//! The requests that move claims between nodes, or release them.

use crate::id::{JobId, Owner};
use crate::job::{Claim, ClaimedJob};
use crate::store::request::Request;

/// Moves unstarted claims from a victim to a thief, and increments their tokens.
///
/// Fails with [`LeaseLost`](crate::store::StoreError::LeaseLost) if the thief's lease is gone. If the
/// victim was reaped, no claim is moved.
#[derive(Clone, Debug)]
pub struct Transfer {
    /// The victim.
    pub from: Owner,
    /// The thief.
    pub to: Owner,
    /// The claims as offered.
    pub claims: Vec<Claim>,
    /// The jobs whose full records the response should include.
    pub fetch: Vec<JobId>,
}

impl Request for Transfer {
    /// The claims that were moved, in the order of the request.
    type Response = Vec<Transferred>;
}

/// A claim that the store moved to a thief.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transferred {
    /// The job, with the token that the thief now holds.
    pub claim: Claim,
    /// The full job, if it was listed in `fetch`.
    pub job: Option<ClaimedJob>,
}

/// Recovers a victim's offered jobs. Increments the token of each claim that the victim still holds
/// unstarted.
///
/// Fails with [`LeaseLost`](crate::store::StoreError::LeaseLost) if the owner's lease is gone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Retake {
    /// The victim.
    pub owner: Owner,
    /// The claims as offered.
    pub claims: Vec<Claim>,
}

impl Request for Retake {
    /// The recovered claims, with their new tokens.
    type Response = Vec<Claim>;
}

/// Releases unstarted claims, and queues their jobs for any node. A node also sends this for the
/// claims of a member that gossip has declared dead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Release {
    /// The node that holds the claims.
    pub owner: Owner,
    /// The claims.
    pub claims: Vec<Claim>,
}

impl Request for Release {
    /// The number of released claims.
    type Response = usize;
}

/// Recovers claims that the owner holds in the store but is not tracking, and increments their
/// tokens.
///
/// Fails with [`LeaseLost`](crate::store::StoreError::LeaseLost) if the owner's lease is gone.
#[derive(Clone, Debug)]
pub struct Readopt {
    /// The owner of the claims.
    pub owner: Owner,
    /// The claims as listed by [`ClaimsOf`](crate::store::nodes::leases::ClaimsOf).
    pub claims: Vec<Claim>,
}

impl Request for Readopt {
    /// The full jobs, except those whose claims have changed since they were listed.
    type Response = Vec<ClaimedJob>;
}
