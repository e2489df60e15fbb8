//! Withdraws the message of a call that gives up.

use actix_rt::Arbiter;
use futures_util::FutureExt;
use meshwork_actors::admin::Admin;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::id::JobId;

/// Deletes a message unless it runs or has finished, and returns `true` if it is gone.
pub(crate) async fn withdraw(store: &StoreHandle, job: JobId) -> bool {
    let store = store.clone();
    let task = async move { Admin::new(&store, None).withdraw(job).await == Ok(true) };
    // Spawn the task so that it completes even if the call is dropped. Otherwise the message
    // could be cancelled but not deleted, and a repeated call would find it.
    let task = task.boxed().shared();
    if let Some(arbiter) = Arbiter::try_current() {
        arbiter.spawn(task.clone().map(drop));
    }
    task.await
}
