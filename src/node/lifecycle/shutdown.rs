//! Requests a graceful shutdown and waits for the result. The task in [`drain`](super::drain) does the work.

use std::io;
use std::time::Duration;

use meshwork_actors::runtime::clock::Clock;
use meshwork_actors::runtime::overseer::StopReason;
use meshwork_protocol::dispatch::drain::Report;
use meshwork_protocol::time::Instant;
use tokio::sync::watch;

/// The result of [`Mesh::shutdown`](crate::Mesh::shutdown).
///
/// If the node stopped for another reason before the shutdown completed, [`fault`](Self::fault) is
/// set and the other fields are `false` or zero.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShutdownReport {
    /// `true` if every running handler returned before the deadline.
    pub finished: bool,
    /// The number of jobs that were released to the store for other nodes to run.
    pub released: usize,
    /// `true` if the store recorded the end of the node's lease. Otherwise the node's remaining
    /// jobs are requeued when the lease expires.
    pub retired: bool,
    /// The failure that stopped the node, or `None` after a graceful shutdown.
    pub fault: Option<StopReason>,
}

impl ShutdownReport {
    /// Turns a [`fault`](Self::fault) into an error. Return it from `main`, so that the process fails
    /// and its supervisor restarts it.
    ///
    /// # Errors
    ///
    /// Returns an error with the reason if a failure stopped the node. Jobs that were aborted at the
    /// deadline are not a failure.
    ///
    /// # Examples
    ///
    /// ```
    /// # async fn run(mesh: meshwork::Mesh) -> std::io::Result<()> {
    /// mesh.shutdown(mesh.drain_limit()).await.into_result()?;
    /// # Ok(()) }
    /// ```
    pub fn into_result(self) -> io::Result<Self> {
        match &self.fault {
            Some(reason) => Err(io::Error::other(format!("the node has stopped: {reason}"))),
            None => Ok(self),
        }
    }
}

impl From<Report> for ShutdownReport {
    fn from(Report { finished, released, retired }: Report) -> Self {
        Self { finished, released, retired, fault: None }
    }
}

/// The reason why a node stopped, and the report of a graceful shutdown.
#[derive(Clone)]
pub(crate) struct NodeStopped {
    pub(crate) reason: StopReason,
    pub(crate) shutdown: Option<ShutdownReport>,
}

/// The channels to the task that stops the node.
#[derive(Clone)]
pub(crate) struct Shutdown {
    /// The earliest deadline that any caller has requested for running handlers.
    pub(crate) requested: watch::Sender<Option<Instant>>,
    /// The shutdown deadline that handlers and the readiness check see. `serve` may set it before
    /// it requests the shutdown.
    pub(crate) announced: watch::Sender<Option<Instant>>,
    pub(crate) stopped: watch::Receiver<Option<NodeStopped>>,
}

impl Shutdown {
    /// Requests a shutdown and waits until the node has stopped.
    pub(crate) async fn run(&self, deadline: Duration) -> ShutdownReport {
        self.request(deadline);
        let NodeStopped { reason, shutdown } = self.wait().await;
        match &reason {
            StopReason::ShutDown | StopReason::Drained => return shutdown.unwrap_or_default(),
            StopReason::SystemEnded => tracing::error!(
                runbook = "docs/runbook/nodes.md#no-shutdown",
                "the actix System stopped before the node was shut down; running handlers were \
                 aborted, and their jobs are requeued when the lease expires; shut the node down \
                 first, as Mesh::serve does",
            ),
            reason => tracing::warn!(
                %reason,
                runbook = "docs/runbook/nodes.md#node-stops",
                "graceful shutdown did not complete because the node stopped for another reason",
            ),
        }
        ShutdownReport { fault: Some(reason), ..shutdown.unwrap_or_default() }
    }

    /// Requests a shutdown without waiting for it.
    pub(crate) fn request(&self, deadline: Duration) {
        let deadline = Clock.now() + deadline;
        self.requested.send_if_modified(|requested| {
            let is_sooner = requested.is_none_or(|present| deadline < present);
            if is_sooner {
                *requested = Some(deadline);
            }
            is_sooner
        });
        self.announce(None);
    }

    /// Notifies handlers of the requested shutdown deadline, or of `expected` if no shutdown has
    /// been requested yet.
    pub(crate) fn announce(&self, expected: Option<Instant>) {
        self.announced.send_modify(|it| *it = self.requested.borrow().or(expected));
    }

    /// Waits until the node has stopped, for any reason.
    pub(crate) async fn wait(&self) -> NodeStopped {
        let mut stopped = self.stopped.clone();
        let stopped = stopped.wait_for(Option::is_some).await.ok().and_then(|s| s.clone());
        // If no stop reason was published, the `StopTask` was dropped together with the `System`.
        stopped.unwrap_or(NodeStopped { reason: StopReason::SystemEnded, shutdown: None })
    }

    pub(crate) fn is_announced(&self) -> bool {
        self.announced.borrow().is_some()
    }

    pub(crate) fn has_stopped(&self) -> bool {
        self.stopped.borrow().is_some()
    }
}
