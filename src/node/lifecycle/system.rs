//! Checks that a node is started on the main thread of an actix `System`.
//!
//! This catches a call inside the factory of `HttpServer::new`, which would start one node per
//! worker. Callers on other threads use `start_on_own_thread`.

use std::thread::ThreadId;

use actix_rt::{Arbiter, System};

use crate::node::lifecycle::error::StartError;

/// Checks that the caller runs on the `System`'s own arbiter. That thread is unique, however many
/// workers the user's servers start.
pub(crate) async fn on_system_arbiter() -> Result<(), StartError> {
    Arbiter::try_current().ok_or(StartError::NoSystem)?;
    match system_thread().await {
        Some(thread) if thread == std::thread::current().id() => Ok(()),
        Some(_) => Err(StartError::NotOnSystemArbiter),
        None => Err(StartError::NoSystem),
    }
}

/// Returns the thread of the `System`'s own arbiter, or `None` if there is no running `System`. The
/// future passed to `block_on` can outlive its `System`.
pub(crate) async fn system_thread() -> Option<ThreadId> {
    let system = System::try_current()?;
    let (sender, thread) = tokio::sync::oneshot::channel();
    system.arbiter().spawn_fn(move || {
        // Sending fails only if the caller has stopped waiting.
        let _ = sender.send(std::thread::current().id());
    });
    thread.await.ok()
}
