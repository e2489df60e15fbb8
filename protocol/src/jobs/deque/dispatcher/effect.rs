//! The inputs and effects of the dispatcher.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::handlers::{HandlerSet, HandlersDigest};
use crate::id::{Generation, HandlerName, JobId, NodeId, Owner};
use crate::job::{Claim, ClaimedJob, JobSpec};
use crate::jobs::deque::budget::Reservation;
use crate::jobs::deque::offers::offer_frame;
use crate::jobs::deque::unserved::ServiceChange;
use crate::jobs::executor::{self, Completions, Report};
use crate::jobs::nudge::{Notice, Nudge};
use crate::jobs::quarantine::QuarantineChange;
use crate::jobs::roles::Colleague;
use crate::jobs::tidings::Tidings;
use crate::load::LoadReport;
use crate::membership::hash_ring::HashRing;
use crate::store::affinity::{Claimed, Route, Routed};
use crate::store::{ClaimDue, Inserted, NextDue, Release, Retake, UnservedHandler, Upcoming};
use crate::survey::Survey;
use crate::time::Instant;
use crate::wire::datagram::Body;
use crate::wire::stream::Offer;

/// How an admitted job is to be inserted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The job.
    pub spec: Arc<JobSpec>,
    /// The node that should run it.
    pub affinity: NodeId,
    /// Insert it already claimed by this node. A permit is reserved for it.
    pub claim: bool,
    /// What is reserved for it, if it is also inserted as started.
    pub(super) starts: Option<Reservation>,
    /// The generation that inserts it, for the caller to fill in when it asks the store.
    pub generation: Generation,
    pub(super) accepted_at: Instant,
    /// How long it is until the job is due.
    pub(super) due_in: Duration,
    pub(super) epoch: u64,
}

impl Plan {
    /// Returns `true` if the insert also starts the job.
    pub fn start(&self) -> bool {
        self.starts.is_some()
    }
}

/// Where jobs that are pushed came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// Taken from a peer, for permits that were acquired.
    Stolen,
    /// Claims that the store says are this node's and that it had no memory of: no permit was
    /// acquired for them.
    Readopted,
}

/// What a thief is offered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OfferPlan {
    /// Names the offer in its settlement; 0 when it is empty.
    pub offer: u64,
    /// What is offered; none makes the thief a lifeline.
    pub jobs: Vec<ClaimedJob>,
    /// How long it stands.
    pub expires_after: Duration,
}

impl OfferPlan {
    /// The answer to the request numbered `seq`. Always fits a frame: what is too large to travel is
    /// named, and the thief reads it from the store.
    pub fn into_frame(self, seq: u32, load: Option<LoadReport>) -> Offer {
        offer_frame(seq, self.offer, self.jobs, self.expires_after, load)
    }
}

/// What a dispatcher is told.
#[derive(Clone, Debug)]
pub enum Input {
    /// The hash ring has changed.
    Ring(Arc<HashRing>),
    /// The other members that are present now.
    Members(BTreeMap<NodeId, Colleague>),
    /// The generation that holds the node's claims from now on.
    Generation(Generation),
    /// A peer reports that the store has jobs for this node, or will have.
    Nudged(Nudge),
    /// The store has sent a notification.
    Notice(Notice),
    /// The answer to [`Effect::Claim`], or `None` if the request failed.
    Claimed(Option<Claimed>),
    /// The answer to [`Effect::Look`], or `None` if the request failed.
    Looked(Option<Upcoming>),
    /// The answer to [`Effect::Route`], which is empty if the request failed.
    Routed(Routed),
    /// The executor's reports of one turn.
    Reports(Vec<Report>),
    /// The answer to [`Effect::ReadHandlers`]: the set, `None` when the store gave none.
    Handlers(HandlersDigest, Option<HandlerSet>),
    /// The answer to [`Effect::ReadUnserved`], `None` when the store gave none.
    Unserved(Option<Vec<UnservedHandler>>),
    /// A peer is dead or has left: it waits for no hint.
    PeerEnded(NodeId),
    /// The store answered the insert of plans that [`Dispatcher::enqueue`](super::Dispatcher::enqueue) made; each plan comes back
    /// once.
    Inserted {
        /// The plans of one insert.
        plans: Vec<Plan>,
        /// The outcome of each, in their order; `None` when the insert failed as a whole, or its
        /// answer was lost.
        outcomes: Option<Vec<Inserted>>,
    },
    /// Jobs that this node holds now.
    PushSorted {
        /// The jobs, claimed by this node.
        jobs: Vec<ClaimedJob>,
        /// How they came here.
        source: Source,
    },
    /// This number of acquired permits comes back unused.
    Release(usize),
    /// The number of queued jobs at or below which to look for more, so that the deque does not run
    /// dry during a round trip. Never over half of the capacity, nor below the steal threshold.
    LowWater(usize),
    /// A member has sent a datagram about failure rates.
    Survey(NodeId, Survey),
    /// A thief says which jobs of an offer it got: those are forgotten, the others come back.
    ///
    /// Ignored when the offer is settled already, was made to another thief, or is being retaken:
    /// the store's answer to the retake says the same, with the tokens that hold then.
    Settle {
        /// The thief, in the generation that the offer was made to.
        thief: Owner,
        /// The offer's number.
        offer: u64,
        /// The jobs that are the thief's now.
        taken: Vec<JobId>,
    },
    /// The answer to [`Effect::Retake`].
    Retaken {
        /// The offer's number.
        offer: u64,
        /// The claims that this node holds again, with their new tokens; the rest is forgotten, for
        /// the thief has it. `None` when the store did not do it: it is tried again.
        held: Option<Vec<Claim>>,
    },
    /// The lease is lost: every claim is forgotten, for others have them. Permits that are reserved
    /// or acquired come back as usual.
    LeaseLost,
}

/// What a dispatcher asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Give these inputs to the executor. This is the last effect of a turn.
    Executor(Vec<executor::Input>),
    /// Claim due jobs; [`Input::Claimed`] is the answer.
    Claim {
        /// The claim.
        request: ClaimDue,
        /// Completions to record first, in the same commit. Their answer goes to the executor.
        after: Option<Completions>,
    },
    /// See what waits in the store; [`Input::Looked`] is the answer.
    Look(NextDue),
    /// Change the affinity of queued jobs; [`Input::Routed`] is the answer.
    Route(Route),
    /// Let the thief look for work, because the store has none. The permits come back as
    /// [`Input::PushSorted`], [`Input::Release`], or some of both.
    FindWork {
        /// The number of jobs that may arrive, at least 1.
        permits: usize,
    },
    /// Pass this on to the host of durable actors.
    Host(Tidings),
    /// Send a datagram to a peer.
    Send(NodeId, Body),
    /// A quarantine of this node has begun or ended.
    Quarantine(QuarantineChange),
    /// Retake these claims in the store; [`Input::Retaken`] is the answer.
    Retake {
        /// The offer that expired.
        offer: u64,
        /// The claims as offered.
        request: Retake,
    },
    /// Read the handlers that a digest names from the store; [`Input::Handlers`] is the answer.
    ReadHandlers(HandlersDigest),
    /// Ask the store for handlers with waiting jobs that are in none of these sets;
    /// [`Input::Unserved`] is the answer.
    ReadUnserved {
        /// The sets of the present members, this node included.
        by: Vec<HandlersDigest>,
        /// The handlers that have been reported, whose jobs need not be counted again.
        known: Vec<HandlerName>,
    },
    /// Jobs of a handler wait that no present member runs, or no longer do so: to be told to people.
    Service(ServiceChange),
    /// Return these claims to the store.
    Release(Release),
}
