//! Pauses the starting of jobs, so that running jobs can finish while the node still accepts new
//! ones.
//!
//! Each actix-web worker has a runtime that ends with the server. That closes the pooled
//! connections that the worker's requests have opened, even if a job is using them. `serve`
//! therefore stops such a server while no job is running.

use std::sync::Arc;
use std::time::Duration;

use actix::Recipient;
use actix_rt::time::sleep;
use meshwork_actors::jobs::messages::PauseStarts;
use meshwork_protocol::time::Instant;

use crate::node::lifecycle::shutdown::Shutdown;

/// How often a `StartPause` checks for running handlers and for callers that await an outcome.
const CHECK_EVERY: Duration = Duration::from_millis(20);

/// Keeps a node from starting jobs, from [`begin`](Self::begin) until it ends or is dropped.
pub(crate) struct StartPause<'a> {
    pub(crate) shutdown: &'a Shutdown,
    pub(crate) executor: &'a Recipient<PauseStarts>,
    /// Counts the callers that await an outcome. Each holds one clone.
    pub(crate) callers: &'a Arc<()>,
}

impl StartPause<'_> {
    /// Notifies the running handlers of the shutdown, and waits until they have returned or a caller
    /// awaits an outcome.
    pub(super) async fn begin(&self, deadline: Instant) {
        while !self.has_callers() && self.executor.send(PauseStarts(true)).await.unwrap_or(false) {
            if !self.shutdown.is_announced() {
                tracing::info!("waiting for running jobs to finish before stopping the server");
                self.shutdown.announce(Some(deadline));
            }
            sleep(CHECK_EVERY).await;
        }
    }

    /// Lets jobs start again once a caller awaits an outcome, because there may be no other node to
    /// run that job. Also does so after `limit`, in case an HTTP request awaits a job in some other
    /// way.
    pub(super) async fn end_on_demand(&self, limit: Duration) {
        let demand = async {
            while !self.has_callers() {
                sleep(CHECK_EVERY).await;
            }
        };
        _ = actix_rt::time::timeout(limit, demand).await;
        self.end();
    }

    fn has_callers(&self) -> bool {
        Arc::strong_count(self.callers) > 1
    }

    fn end(&self) {
        self.shutdown.announce(None);
        self.executor.do_send(PauseStarts(false));
    }
}

impl Drop for StartPause<'_> {
    fn drop(&mut self) {
        self.end();
    }
}
