//! The pass client, which submits passes and collects their completions without going through an
//! actor.
//!
//! The way a pass is submitted determines where its completion goes:
//!
//! - with [`submit`](PassClient::submit), to the next caller of [`poll`](PassClient::poll) or
//!   [`recv`](PassClient::recv);
//! - with [`call`](PassClient::call), to the returned future;
//! - with [`prepare`](PassClient::prepare) or [`prepare_all`](PassClient::prepare_all), in batches
//!   to the callback set by [`route_to`](PassClient::route_to). The actors use this way.
//!
//! The last two are served by the client's collector thread, which starts on first use. A reply
//! stays in its slot until it is collected. No reply is dropped, but a client that never collects
//! eventually gets `Busy`.
//!
//! The async methods need a tokio runtime with timers enabled, such as the one in actix. In a
//! forked child, every handle returns an error or panics.
//!
//! A client does not reclaim the passes of dead workers, so some process must run a watchdog. Any
//! process that starts `Passes` or workers runs one. Without a watchdog, a pass whose worker was
//! killed waits until a new worker takes over that worker's row in the worker table.

mod collector;
mod handle;
mod options;
pub mod pass;
mod poller;
mod shared;

pub use handle::{CallError, PassClient, Prepared, PreparedBatch, is_registered};
pub use options::{ClientOptions, Sink};
pub use poller::InlinePoller;
