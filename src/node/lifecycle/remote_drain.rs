//! Shuts the node down when an operator requests that through the store.
//!
//! Some programs have work to do before the shutdown: `Mesh::serve` stops a server, and the binary
//! allows time to send SIGTERM to its shell commands. They hold a [`DrainWatch`] and request the
//! shutdown themselves. If no `DrainWatch` exists, the node requests it.

use std::time::Duration;

use tokio::sync::watch;

use crate::node::lifecycle::shutdown::Shutdown;

/// The state of a node's drain request.
#[derive(Clone)]
pub(crate) struct RemoteDrain {
    requested: watch::Receiver<bool>,
    /// Has one receiver for each [`DrainWatch`].
    watches: watch::Sender<()>,
}

impl RemoteDrain {
    pub(crate) fn new(requested: watch::Receiver<bool>) -> Self {
        Self { requested, watches: watch::Sender::new(()) }
    }

    pub(crate) fn watch(&self) -> DrainWatch {
        DrainWatch { requested: self.requested.clone(), _held: self.watches.subscribe() }
    }

    /// Waits for a drain request, and then requests a shutdown that gives running handlers up to
    /// `limit`. Returns early if the node stops.
    pub(crate) async fn shut_down_on_request(mut self, shutdown: Shutdown, limit: Duration) {
        let shut_down_on_request = async {
            wait(&mut self.requested).await;
            tracing::info!("an operator has requested a drain of this node; shutting down");
            self.watches.closed().await;
            shutdown.request(limit);
        };
        tokio::select! {
            () = shut_down_on_request => {}
            _ = shutdown.wait() => {}
        }
    }
}

/// Makes its holder responsible for shutting the node down after a drain request.
#[derive(Debug)]
pub(crate) struct DrainWatch {
    requested: watch::Receiver<bool>,
    _held: watch::Receiver<()>,
}

impl DrainWatch {
    /// Waits until an operator has requested a drain. This method is cancel safe.
    pub(crate) async fn requested(&mut self) {
        wait(&mut self.requested).await;
    }
}

async fn wait(requested: &mut watch::Receiver<bool>) {
    if requested.wait_for(|is_requested| *is_requested).await.is_err() {
        // The node has stopped for another reason.
        std::future::pending::<()>().await;
    }
}
