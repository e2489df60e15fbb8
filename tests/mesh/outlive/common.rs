//! Helpers that start nodes on one SQLite file and wait for their results.

use std::future::Future;
use std::path::Path;
use std::time::Duration;

use futures_util::StreamExt;
use meshwork::MeshBuilder;
use meshwork::prelude::*;

/// A timeout that no operation reaches, even on a busy machine.
pub(crate) const LIMIT: Duration = Duration::from_secs(60);

/// Returns a node builder with a short protocol period. The node polls the store so rarely that no
/// test can pass because of a poll.
pub(crate) fn node(id: &str, folder: &Path) -> MeshBuilder {
    Mesh::builder(id)
        .store(Store::sqlite(folder.join("jobs.db")))
        .slots(2)
        .protocol_period(Duration::from_millis(100))
        .poll_interval(Duration::from_secs(600))
}

/// Starts a node that joins through `seed`, and waits until both nodes see each other.
pub(crate) async fn join(builder: MeshBuilder, seed: &Mesh) -> Mesh {
    let mesh = builder.seeds([seed.gossip_addr().to_string()]).start().await.unwrap();
    sees(seed, &mesh).await;
    sees(&mesh, seed).await;
    mesh
}

async fn sees(one: &Mesh, other: &Mesh) {
    let present = || {
        let members = one.members();
        members.present().any(|m| m.id == *other.id() && m.generation == other.generation())
    };
    let mut events = one.events();
    while !present() {
        within(events.next()).await.expect("the node lives");
    }
}

/// Awaits `future`, and panics if it takes longer than [`LIMIT`].
pub(crate) async fn within<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(LIMIT, future).await.expect("it takes too long")
}

/// Waits for the jobs, and returns their results in order.
pub(crate) async fn values<J: Job>(mesh: &Mesh, tickets: &[Ticket<J>]) -> Vec<J::Output> {
    let outcomes = tickets.iter().map(|ticket| mesh.outcome(ticket));
    let outcomes = within(futures_util::future::join_all(outcomes)).await;
    outcomes.into_iter().map(|outcome| outcome.unwrap().into_result().unwrap()).collect()
}

pub(crate) async fn shut_down(mesh: &Mesh) {
    let report = within(mesh.shutdown(Duration::from_secs(10))).await;
    assert!(report.finished && report.retired, "{report:?}");
}
