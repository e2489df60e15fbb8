//! Defines the flows that both libraries implement.

use std::time::Duration;

use anyhow::Result;
use serde::{Deserialize, Serialize};

use crate::signals::Message;

pub(crate) const NODES: usize = 3;
/// The timeout of each wait for a signal. No measurement reaches it.
pub(crate) const SIGNAL_TIMEOUT: Duration = Duration::from_secs(3_600);

/// The arguments of a flow. Its result is the number of steps, children or signals that it completed.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Flow {
    /// Runs steps that return 1.
    Steps(u32),
    /// Starts no-op children, and awaits each before it starts the next.
    Children(u32),
    /// Receives signals, and [acknowledges](Message::acknowledge) each.
    Signals(u32),
}

impl Flow {
    pub(crate) const NO_OP: Self = Self::Steps(0);

    pub(crate) fn expected_result(self) -> u32 {
        let (Self::Steps(count) | Self::Children(count) | Self::Signals(count)) = self;
        count
    }
}

/// One node of a library.
pub(crate) trait Engine: Sized + Send + Sync + 'static {
    /// Identifies a flow that has been started.
    type Handle: Send + Sync;

    /// Starts [`NODES`] nodes on the empty database at `url`.
    async fn launch(url: &str) -> Result<Vec<Self>>;

    /// Starts a flow and awaits its result, using the library method that does both in one call.
    fn call(&self, flow: Flow) -> impl Future<Output = Result<u32>> + Send;

    fn start(&self, flow: Flow) -> impl Future<Output = Result<Self::Handle>> + Send;

    fn signal(
        &self,
        flow: &Self::Handle,
        message: &Message,
    ) -> impl Future<Output = Result<()>> + Send;

    fn result(&self, flow: Self::Handle) -> impl Future<Output = Result<u32>> + Send;

    async fn stop(&self);
}
