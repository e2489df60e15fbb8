//! Whether a node lives, and whether it should be sent work: what an orchestrator or a load balancer asks.

use std::time::Duration;

use actix_rt::ArbiterHandle;
use actix_rt::time::timeout;
use futures_util::future::join_all;
use meshwork_actors::runtime::clock::Clock;
use meshwork_protocol::store::LeaseOf;
use serde::Serialize;
use tokio::sync::oneshot;

use crate::node::handle::mesh::Mesh;

/// Time for an arbiter, or the store, to answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);

/// What was checked of a node. It names no file, address or user, so anybody may be shown it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct HealthReport {
    /// Whether all checks hold.
    pub ok: bool,
    /// Each of them.
    pub checks: Vec<HealthCheck>,
}

/// One thing that was checked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct HealthCheck {
    /// `arbiters`, `mesh`, `store` or `running`.
    pub name: &'static str,
    /// Whether it holds.
    pub ok: bool,
    /// What was found, for people.
    pub reason: String,
}

impl FromIterator<HealthCheck> for HealthReport {
    fn from_iter<I: IntoIterator<Item = HealthCheck>>(checks: I) -> Self {
        let checks: Vec<_> = checks.into_iter().collect();
        Self { ok: checks.iter().all(|check| check.ok), checks }
    }
}

impl Mesh {
    /// Whether the node's threads answer within 2 s: those of its own actors, and at least one of those of handlers.
    /// A node that fails this again and again should be restarted. The store is no part of it, for a restart does
    /// not bring a database back.
    pub async fn liveness(&self) -> HealthReport {
        let arbiters = &self.0.arbiters;
        let answers = join_all(arbiters.iter().map(|(_, arbiter)| answers(arbiter))).await;
        let silent = arbiters.iter().zip(&answers).filter(|(_, answers)| !**answers);
        let silent: Vec<&str> = silent.map(|((name, _), _)| name.as_str()).collect();
        let (ok, reason) = if self.has_stopped() {
            (false, "the node has stopped".into())
        } else if silent.is_empty() {
            (true, format!("all {} answer", arbiters.len()))
        } else {
            let ok = matches!(&answers[..], [true, true, tenants @ ..] if tenants.contains(&true));
            (ok, format!("no answer within {ANSWER_LIMIT:?}: {}", silent.join(", ")))
        };
        HealthReport::from_iter([HealthCheck { name: "arbiters", ok, reason }])
    }

    /// Whether the node should be sent work: it has joined its mesh or was given no seed, its store answers within 2 s
    /// and its lease holds, and it does not shut down. One that has lost all others later stays ready, and says so:
    /// it may be the last one that works.
    pub async fn readiness(&self) -> HealthReport {
        let mesh = if self.health().is_isolated {
            (true, "no other member answers; jobs go on through the store")
        } else if self.joining().joined || self.members().members.len() > 1 {
            (true, "joined")
        } else if self.seeds() == 0 {
            (true, "alone, and was given no seed")
        } else {
            (false, "no seed has answered yet; the log says why")
        };
        let lease = self.store().call(LeaseOf { node: self.id().clone() });
        let (lease, works) =
            tokio::join!(timeout(ANSWER_LIMIT, lease), answers(&self.0.arbiters[1].1));
        let running = match (self.has_stopped(), self.0.shutdown.borrow().is_some()) {
            (true, _) => (false, "the node has stopped"),
            (false, true) => (false, "the node is draining"),
            (false, false) if !works => (false, "the thread that accepts jobs does not answer"),
            (false, false) => (true, "accepts jobs"),
        };
        let store = match lease {
            Ok(Ok(_)) if self.0.identity.lease_holds(self.generation(), Clock.now()) => {
                (true, "answers, and the lease holds")
            }
            Ok(Ok(_)) => (false, "answers, but the node has no lease"),
            Ok(Err(_)) => (false, "fails; the log says why"),
            Err(_) => (false, "does not answer"),
        };
        let checks = [("mesh", mesh), ("store", store), ("running", running)].into_iter();
        checks.map(|(name, (ok, reason))| HealthCheck { name, ok, reason: reason.into() }).collect()
    }

    fn has_stopped(&self) -> bool {
        self.0.stopped.borrow().is_some()
    }
}

async fn answers(arbiter: &ArbiterHandle) -> bool {
    let (answer, answered) = oneshot::channel();
    arbiter.spawn_fn(move || answer.send(()).unwrap_or_default());
    matches!(timeout(ANSWER_LIMIT, answered).await, Ok(Ok(())))
}
