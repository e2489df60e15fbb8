//! Spawns tasks on the current arbiter.

use actix_rt::task::JoinHandle;
use futures_util::future::LocalBoxFuture;

/// Spawns `future` on the current arbiter.
///
/// Use this instead of [`actix_rt::spawn`], which compiles over a hundred functions for each type
/// of future. This function boxes the future, so that all tasks share them.
///
/// # Panics
///
/// Panics if called outside an arbiter.
#[track_caller]
pub fn spawn(future: impl Future<Output = ()> + 'static) -> JoinHandle<()> {
    spawn_boxed(Box::pin(future))
}

#[inline(never)]
#[track_caller]
fn spawn_boxed(future: LocalBoxFuture<'static, ()>) -> JoinHandle<()> {
    actix_rt::spawn(future)
}
