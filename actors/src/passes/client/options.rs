//! The options of a pass client, and the type of its completion callback.

use std::time::Duration;

use meshwork_protocol::passes::bounds::PASS_NO_WORKER_AFTER;
use meshwork_protocol::passes::polling::Spin;
use meshwork_protocol::passes::succession::PASS_ORPHANS_AFTER;

use super::pass::Completion;

/// Options for a [`PassClient`](super::PassClient).
#[derive(Clone, Debug)]
pub struct ClientOptions {
    /// The client's name, at most 48 bytes. Defaults to the empty string.
    ///
    /// If a named client dies, the next client that joins with the same name receives the replies
    /// that the dead client had not collected. If an unnamed client dies, its uncollected replies
    /// are discarded.
    pub name: String,
    /// How long a pass waits for a live worker that can run its closure. After this time, the pass
    /// completes with [`PassOutcome::NoWorker`](super::pass::PassOutcome::NoWorker). Defaults to 5
    /// seconds. A retry, or another pass that must run alone, waits 12 times as long.
    pub no_worker_after: Duration,
    /// How long this client has to collect inherited replies, which an earlier client with the same
    /// name left uncollected. A reply's timer starts when this client first sees the reply.
    /// Defaults to 60 seconds. If the client's [retention](super::PassClient::keep_replies_for) is
    /// longer, the retention applies instead.
    ///
    /// Replies not collected by then with [`poll`](super::PassClient::poll) or
    /// [`recv`](super::PassClient::recv) are dropped, and counted as orphaned and in
    /// [`dropped_replies`](super::PassClient::dropped_replies).
    pub adopted_for: Duration,
    /// Whether the collector thread spins or sleeps while idle. Defaults to [`Spin::Adaptive`].
    pub spin: Spin,
}

impl Default for ClientOptions {
    fn default() -> Self {
        Self {
            name: String::new(),
            no_worker_after: PASS_NO_WORKER_AFTER,
            adopted_for: PASS_ORPHANS_AFTER,
            spin: Spin::Adaptive,
        }
    }
}

/// A callback that receives the completions of prepared passes, in batches.
pub type Sink = Box<dyn Fn(Vec<Completion<'static>>) + Send + Sync>;
