//! The effects of the thief.

use crate::id::{JobId, NodeId, Owner};
use crate::job::{Claim, ClaimedJob};
use crate::member::Member;

/// What a thief asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Send a request; [`Input::Offer`](super::Input::Offer) is the answer.
    Ask {
        /// The victim, to be asked at its steal port.
        victim: Box<Member>,
        /// Numbers the request.
        seq: u32,
        /// Most jobs to be offered, at least 1.
        max: u32,
    },
    /// Transfer these claims in the store, from the victim to this node;
    /// [`Input::Transferred`](super::Input::Transferred) is the answer.
    Transfer {
        /// The victim, which holds them.
        victim: Owner,
        /// The offer's number.
        offer: u64,
        /// The claims as offered.
        claims: Vec<Claim>,
        /// Of these the whole job is wanted.
        fetch: Vec<JobId>,
    },
    /// Ask the store which unstarted claims this node holds;
    /// [`Input::ReadBack`](super::Input::ReadBack) is the answer.
    ReadBack {
        /// The victim of the transfer.
        victim: Owner,
        /// The offer's number.
        offer: u64,
        /// What this node holds if the transfer was done.
        claims: Vec<Claim>,
    },
    /// Tell the victim what this node got.
    Settle {
        /// The victim.
        victim: NodeId,
        /// The offer's number.
        offer: u64,
        /// The jobs that are this node's.
        taken: Vec<JobId>,
    },
    /// Put these jobs into the deque, for permits that were acquired.
    Push {
        /// The jobs, claimed by this node.
        jobs: Vec<ClaimedJob>,
        /// The victim.
        from: NodeId,
    },
    /// Release permits of the deque.
    Release {
        /// Their number, at least 1.
        permits: usize,
    },
    /// Acquire permits of the deque; [`Input::Idle`](super::Input::Idle) is the answer, without
    /// permits if there are none.
    Acquire,
    /// Set the number of queued jobs at or below which the deque looks for more.
    LowWater {
        /// That number.
        jobs: usize,
    },
}
