//! The reasons for which a node does not start a job that is due.
//!
//! A node lists its current reasons as [`Exclusion`]s. When the node claims jobs, it skips the jobs
//! that the list covers. The node also publishes the list, so that operators can see why a queued
//! job is not claimed.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::id::{HandlerName, QueueName, Tenant};

/// Why a node does not start a job, even if a slot is free.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Obstacle {
    /// The node is shutting down.
    Draining,
    /// The node does not serve the job's queue.
    OtherQueue,
    /// Jobs of this kind fail on this node but succeed on its peers.
    Quarantine,
    /// The node is running a crash suspect alone.
    Isolation,
    /// The job is a crash suspect, and another node is responsible for rerunning crash suspects.
    Isolator,
    /// A job of the same tenant and handler is blocking its thread.
    BlockedThread,
    /// The tenant is at its limit on this node.
    TenantLimit,
    /// The handler is at its limit on this node.
    HandlerLimit,
    /// The job's queue already uses as many slots as it is allowed on this node.
    QueueCap,
    /// The next slot is kept for another tenant.
    OtherTenants,
    /// A job of this kind has failed on this node, so the node leaves the job's last attempt to an
    /// unlinked peer.
    LastRetry,
    /// The job's handler takes a transaction, and the node cannot open a connection for it.
    NoConnection,
    /// The job's handler is a blocking one, and all threads for such handlers are busy.
    NoThread,
    /// The job's handler is a warm worker, and none of its processes is ready.
    NoWorker,
}

impl Obstacle {
    /// Returns `true` if the node leaves the job to its peers, instead of running it later.
    pub fn is_for_peers(self) -> bool {
        use Obstacle::{
            Draining, Isolation, Isolator, LastRetry, NoConnection, NoWorker, OtherQueue,
            Quarantine,
        };
        matches!(
            self,
            Draining
                | OtherQueue
                | Quarantine
                | Isolation
                | Isolator
                | LastRetry
                | NoConnection
                | NoWorker
        )
    }

    /// Returns `true` if the obstacle is expected to pass soon, so that a job that the node has
    /// already claimed can wait in the deque.
    pub fn is_brief(self) -> bool {
        !self.is_for_peers() && self != Self::BlockedThread
    }
}

/// Completes a sentence that begins with a node's name.
impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Draining => "is shutting down",
            Self::OtherQueue => "does not serve the queue",
            Self::Quarantine => "is quarantined for such jobs",
            Self::Isolation => "is running a crash suspect alone",
            Self::Isolator => "leaves crash suspects to another node",
            Self::BlockedThread => "has a thread that such a job is blocking",
            Self::TenantLimit => "is at its limit for the tenant",
            Self::HandlerLimit => "is at its limit for the handler",
            Self::QueueCap => "is at its cap for the queue",
            Self::OtherTenants => "keeps its next slot for another tenant",
            Self::LastRetry => "leaves the last attempt of such a job to another node",
            Self::NoConnection => "has no database connection for the handler's transaction",
            Self::NoThread => "has no free thread for blocking handlers",
            Self::NoWorker => "has no worker that is ready for the handler",
        })
    }
}

/// The jobs that an [`Exclusion`] applies to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ExcludedJobs {
    /// The jobs of a tenant.
    Tenant(Tenant),
    /// The jobs of a handler.
    Handler(HandlerName),
    /// The jobs in a queue, which is `None` for the default queue.
    Queue(Option<QueueName>),
    /// The jobs of one tenant and handler.
    Kind(Tenant, HandlerName),
    /// The jobs that are suspected of having crashed a node.
    Suspects,
}

impl ExcludedJobs {
    /// Returns `true` if the exclusion covers a job with this tenant, handler and queue. The job is
    /// assumed not to be a crash suspect.
    pub fn includes(
        &self,
        tenant: &Tenant,
        handler: &HandlerName,
        queue: Option<&QueueName>,
    ) -> bool {
        match self {
            Self::Tenant(of) => of == tenant,
            Self::Handler(of) => of == handler,
            Self::Queue(of) => of.as_ref() == queue,
            Self::Kind(of, by) => of == tenant && by == handler,
            Self::Suspects => false,
        }
    }
}

/// A set of jobs that a node currently does not claim, and the reason.
pub type Exclusion = (ExcludedJobs, Obstacle);
