//! The effects of the thief.

use crate::id::{JobId, NodeId, Owner};
use crate::job::{Claim, ClaimedJob};
use crate::member::Member;

/// An action that the thief requests from its driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Send a request; [`Input::Offer`](super::Input::Offer) is the answer.
    Ask {
        /// The victim, to be asked at its steal port.
        victim: Box<Member>,
        /// The request's sequence number.
        seq: u32,
        /// The maximum number of jobs to offer. At least 1.
        max: u32,
    },
    /// Transfer these claims in the store, from the victim to this node;
    /// [`Input::Transferred`](super::Input::Transferred) is the answer.
    Transfer {
        /// The victim, which holds the claims.
        victim: Owner,
        /// The offer's number.
        offer: u64,
        /// The claims as offered.
        claims: Vec<Claim>,
        /// The jobs that were offered by reference, and that the store must return in full.
        fetch: Vec<JobId>,
    },
    /// Ask the store which unstarted claims this node holds;
    /// [`Input::ReadBack`](super::Input::ReadBack) is the answer.
    ReadBack {
        /// The victim of the transfer.
        victim: Owner,
        /// The offer's number.
        offer: u64,
        /// The claims that this node holds if the transfer was committed.
        claims: Vec<Claim>,
    },
    /// Report to the victim which jobs this node took.
    Settle {
        /// The victim.
        victim: NodeId,
        /// The offer's number.
        offer: u64,
        /// The jobs that this node now owns.
        taken: Vec<JobId>,
    },
    /// Put these jobs into the deque, using acquired space.
    Push {
        /// The jobs, claimed by this node.
        jobs: Vec<ClaimedJob>,
        /// The victim.
        from: NodeId,
    },
    /// Release unused deque space.
    Release {
        /// The number of units. At least 1.
        space: usize,
    },
    /// Acquire deque space. [`Input::Idle`](super::Input::Idle) is the answer, even if no space is
    /// available.
    Acquire,
    /// Set the number of queued jobs at or below which the deque looks for more.
    LowWater {
        /// The low-water mark.
        jobs: usize,
    },
}
