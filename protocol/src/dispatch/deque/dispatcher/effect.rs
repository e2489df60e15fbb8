//! The inputs and effects of the dispatcher.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::dispatch::deque::budget::CreditReservation;
use crate::dispatch::deque::offers::offer_frame;
use crate::dispatch::deque::unserved::ServiceChange;
use crate::dispatch::executor::{self, CompletionBatch, ExecutorReport};
use crate::dispatch::host_event::HostEvent;
use crate::dispatch::notice::Notice;
use crate::dispatch::quarantine::QuarantineChange;
use crate::dispatch::roles::PeerProfile;
use crate::fair::StoredWeights;
use crate::id::{Generation, HandlerName, JobId, NodeId, Owner};
use crate::job::handlers::{HandlerSet, HandlersDigest};
use crate::job::obstacle::Obstacle;
use crate::job::{Claim, ClaimedJob, JobSpec};
use crate::member::load::LoadReport;
use crate::membership::hash_ring::HashRing;
use crate::store::jobs::affinity::{Claimed, Route, Routed};
use crate::store::{ClaimDue, Inserted, NextDue, Release, Retake, UnservedHandler, Upcoming};
use crate::time::Instant;
use crate::wire::datagram::DatagramBody;
use crate::wire::nudge::Nudge;
use crate::wire::stream::Offer;
use crate::wire::survey::Survey;

/// How an admitted job is to be inserted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InsertPlan {
    /// The job.
    pub spec: Arc<JobSpec>,
    /// The node that should run the job.
    pub affinity: NodeId,
    /// Whether the job is inserted as claimed by this node. If so, deque space is reserved for it.
    pub claim: bool,
    /// The credit reservation, if the job is also inserted as started.
    pub(super) starts: Option<CreditReservation>,
    /// The generation of this node that inserts the job. The caller sets it when it sends the
    /// insert.
    pub generation: Generation,
    pub(in crate::dispatch::deque) accepted_at: Instant,
    /// The time until the job is due.
    pub(super) due_in: Duration,
    pub(super) epoch: u64,
}

impl InsertPlan {
    /// Returns `true` if the insert also starts the job.
    pub fn start(&self) -> bool {
        self.starts.is_some()
    }
}

/// The origin of jobs that are pushed into the deque.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobSource {
    /// Stolen from a peer, using acquired space.
    Stolen,
    /// Recovered by an audit, because the node had claimed them but was not tracking them. No space
    /// was acquired.
    Readopted,
}

/// An offer of jobs to a thief.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OfferPlan {
    /// The number by which the thief refers to the offer when it reports which jobs it took. 0 for
    /// an empty offer.
    pub offer: u64,
    /// The offered jobs. If there are none, the thief is notified when new work arrives.
    pub jobs: Vec<ClaimedJob>,
    /// How long the offer stays open.
    pub expires_after: Duration,
}

impl OfferPlan {
    /// Builds the reply to request `seq`. The reply always fits into a frame, because large jobs
    /// are sent by reference. The thief reads those jobs from the store.
    pub fn into_frame(self, seq: u32, load: Option<LoadReport>) -> Offer {
        offer_frame(seq, self.offer, self.jobs, self.expires_after, load)
    }
}

/// An input to the dispatcher.
#[derive(Clone, Debug)]
pub enum Input {
    /// The hash ring has changed.
    Ring(Arc<HashRing>),
    /// The other members that are present now.
    Members(BTreeMap<NodeId, PeerProfile>),
    /// The generation that holds the node's claims from now on.
    Generation(Generation),
    /// A peer reports that the store has jobs for this node, or will have.
    Nudged(Nudge),
    /// The store has sent a notification.
    Notice(Notice),
    /// The answer to [`Effect::Claim`], or `None` if the request failed.
    Claimed(Option<Claimed>),
    /// The answer to [`Effect::CheckDue`], or `None` if the request failed.
    DueChecked(Option<Upcoming>),
    /// The answer to [`Effect::Route`], which is empty if the request failed.
    Routed(Routed),
    /// A batch of the executor's reports.
    Reports(Vec<ExecutorReport>),
    /// The answer to [`Effect::ReadHandlers`], with `None` if the request failed or the store knows
    /// no handler set with that hash.
    Handlers(HandlersDigest, Option<HandlerSet>),
    /// The answer to [`Effect::ReadUnserved`], or `None` if the request failed.
    Unserved(Option<Vec<UnservedHandler>>),
    /// The handlers that lack a resource from now on, and the obstacle that names the resource.
    Unready(BTreeSet<HandlerName>, Obstacle),
    /// A peer has died or left, and needs no more hints.
    PeerEnded(NodeId),
    /// The result of an insert. Each plan from [`Dispatcher::enqueue`](super::Dispatcher::enqueue)
    /// is reported exactly once.
    Inserted {
        /// The plans of one insert.
        plans: Vec<InsertPlan>,
        /// The outcome of each plan, in order, or `None` if the insert failed or its reply was
        /// lost.
        outcomes: Option<Vec<Inserted>>,
    },
    /// This node has obtained jobs by a steal or an audit.
    PushSorted {
        /// The jobs, claimed by this node.
        jobs: Vec<ClaimedJob>,
        /// How this node obtained the jobs.
        source: JobSource,
    },
    /// Releases this many unused units of acquired space.
    Release(usize),
    /// The number of queued jobs at or below which to look for more, so that the deque does not run
    /// dry during a round trip. The value in effect is never over half of the capacity, nor below
    /// the steal threshold.
    LowWater(usize),
    /// A member has sent a datagram about failure rates.
    Survey(NodeId, Survey),
    /// A thief reports which jobs of an offer it took. The other jobs return to the deque.
    ///
    /// Ignored if the offer is already settled, was made to another thief, or is being taken back.
    /// In the last case, the store's reply to the retake shows which jobs the thief took, and has
    /// the current fencing tokens.
    Settle {
        /// The thief, in the generation that the offer was made to.
        thief: Owner,
        /// The offer's number.
        offer: u64,
        /// The jobs that the thief now owns.
        taken: Vec<JobId>,
    },
    /// The answer to [`Effect::Retake`].
    Retaken {
        /// The offer's number.
        offer: u64,
        /// The claims that this node holds again, with their new tokens. The thief has the other
        /// jobs. `None` if the request failed, in which case it is retried.
        held: Option<Vec<Claim>>,
    },
    /// The lease is lost, so all claims are discarded. Reserved and acquired space is still
    /// released as usual.
    LeaseLost,
    /// The stored weights of tenants have changed.
    Weights(StoredWeights),
}

/// An action that the dispatcher requests from its driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Give these inputs to the executor. This effect comes after all other pending effects.
    Executor(Vec<executor::Input>),
    /// Claim due jobs; [`Input::Claimed`] is the answer.
    Claim {
        /// The claim.
        request: ClaimDue,
        /// Completions to record first, in the same commit. Their answer goes to the executor.
        after: Option<CompletionBatch>,
    },
    /// Check which jobs wait in the store; [`Input::DueChecked`] is the answer.
    CheckDue(NextDue),
    /// Change the affinity of queued jobs; [`Input::Routed`] is the answer.
    Route(Route),
    /// Let the thief look for work, because the store has none. The space is returned through
    /// [`Input::PushSorted`], [`Input::Release`], or both.
    FindWork {
        /// The number of jobs that may arrive, at least 1.
        space: usize,
    },
    /// Pass this on to the host of durable actors.
    Host(HostEvent),
    /// Send a datagram to a peer.
    Send(NodeId, DatagramBody),
    /// A quarantine of this node has begun or ended.
    Quarantine(QuarantineChange),
    /// Take back the jobs of an expired steal offer in the store; [`Input::Retaken`] is the answer.
    Retake {
        /// The offer that expired.
        offer: u64,
        /// The claims as offered.
        request: Retake,
    },
    /// Read the handler set with this hash from the store; [`Input::Handlers`] is the answer.
    ReadHandlers(HandlersDigest),
    /// Ask the store which handlers have waiting jobs but are in none of these sets;
    /// [`Input::Unserved`] is the answer.
    ReadUnserved {
        /// The handler sets of the present members, including this node.
        by: Vec<HandlersDigest>,
        /// The handlers that were already reported as unserved, whose jobs need not be counted
        /// again.
        known: Vec<HandlerName>,
    },
    /// Report to operators that a handler has become unserved, or is served again.
    Service(ServiceChange),
    /// Return these claims to the store.
    Release(Release),
}
