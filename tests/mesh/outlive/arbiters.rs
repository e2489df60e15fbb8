//! Tests a node whose arbiters stop or are blocked.

use std::assert_matches;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use actix::Arbiter;
use meshwork::StopReason;
use meshwork::prelude::*;
use meshwork::setup::Placement;
use meshwork_test_support::folder_in_memory;
use serde::{Deserialize, Serialize};
use tokio::sync::Barrier;

use super::common::{join, node, shut_down, values, within};

/// The behaviour of a [`Trouble`] job on the node "one". On other nodes, the job returns
/// immediately.
#[derive(Clone, Copy, Serialize, Deserialize)]
enum Act {
    Wait,
    StopArbiter,
    Block,
}

#[derive(Serialize, Deserialize)]
struct Trouble(Act);

impl Job for Trouble {
    const NAME: &'static str = "trouble";
    type Output = String;
}

async fn trouble(Trouble(act): Trouble, cx: JobContext) -> Result<String, JobError> {
    if cx.node().as_str() == "one" {
        match act {
            Act::Wait => std::future::pending::<()>().await,
            Act::StopArbiter => {
                assert!(Arbiter::current().stop());
                std::future::pending::<()>().await;
            }
            // Like a hung handler, this keeps blocking its thread after the node has stopped.
            Act::Block => std::thread::sleep(Duration::from_secs(12)),
        }
    }
    Ok(cx.node().to_string())
}

fn of(id: &str, folder: &Path) -> meshwork::MeshBuilder {
    let node = node(id, folder).job(trouble).lease_term(Duration::from_secs(2));
    // Other nodes find a stopped node's jobs at their next poll.
    node.stealing(false).poll_interval(Duration::from_millis(100))
}

/// Enqueues `jobs` on the node "one", and then calls `inject_fault`. Before the fault, that node
/// runs two jobs and keeps the rest in its deque. Asserts that "one" stops and that the node "two"
/// runs all jobs. Returns the stop reason.
async fn assert_stops_and_jobs_move(
    jobs: &[Act],
    placement: Placement,
    inject_fault: impl FnOnce(),
) -> StopReason {
    let folder = folder_in_memory();
    let one = of("one", folder.path()).placement(placement).start().await.unwrap();
    let two = join(of("two", folder.path()), &one).await;
    let tickets = enqueue_in_order(&one, jobs).await;
    inject_fault();
    let reason = within(one.stopped()).await;
    assert_eq!(values(&two, &tickets).await, vec!["two"; tickets.len()]);
    shut_down(&two).await;
    reason
}

/// Enqueues the jobs one at a time, so that they start in the given order.
async fn enqueue_in_order(mesh: &Mesh, jobs: &[Act]) -> Vec<Ticket<Trouble>> {
    let mut tickets = Vec::new();
    for act in jobs {
        tickets.push(mesh.enqueue(Enqueue::new(&Trouble(*act))).await.unwrap());
    }
    tickets
}

fn died(reason: StopReason) -> String {
    match reason {
        StopReason::ActorDied { actor, .. } => actor,
        other => panic!("it stopped because {other}"),
    }
}

#[test_macros::actix]
async fn node_stops_and_its_jobs_move_if_a_handler_stops_its_arbiter() {
    let jobs = [Act::Wait, Act::StopArbiter];
    let reason = assert_stops_and_jobs_move(&jobs, Placement::default(), || {}).await;
    assert_eq!(died(reason), "TenantShard");
}

#[test_macros::actix]
async fn node_whose_arbiter_stops_names_the_dead_actor_in_its_stop_reason() {
    type AssignArbiter = fn(Placement, actix_rt::ArbiterHandle) -> Placement;
    let work = [
        "ActorHost",
        "Courier",
        "DequeOwner",
        "LiveHub",
        "Relay",
        "ResultCollector",
        "SingletonRouter",
        "Stealer",
    ];
    let cases: [(AssignArbiter, &[&str]); 4] = [
        (Placement::control, &["Overseer"]),
        (Placement::work, &work),
        (Placement::tenant, &["TenantShard"]),
        (Placement::store, &["SqliteStore"]),
    ];
    for (place, actors) in cases {
        let arbiter = Arbiter::new();
        let placement = place(Placement::default(), arbiter.handle());
        let inject_fault = || assert!(arbiter.stop());
        let reason = assert_stops_and_jobs_move(&[Act::Wait; 4], placement, inject_fault).await;
        let actor = died(reason);
        assert!(actors.contains(&actor.as_str()), "{actor} ended, of {actors:?}");
    }
}

#[test_macros::actix]
async fn handler_blocking_past_stall_limit_stops_node() {
    let folder = folder_in_memory();
    let one = of("one", folder.path()).stall_limit(Duration::from_secs(2));
    let one = one.start().await.unwrap();
    let two = join(of("two", folder.path()), &one).await;
    let tickets = enqueue_in_order(&one, &[Act::Block, Act::Wait, Act::Wait]).await;
    let reason = within(one.stopped()).await;
    assert_matches!(&reason, StopReason::ArbiterBlocked { arbiter } if arbiter.starts_with("tenant-"),
        "{reason}");
    assert_eq!(values(&two, &tickets).await, vec!["two"; 3]);
    shut_down(&two).await;
}

#[test_macros::actix]
async fn poison_job_is_dead_after_three_node_crashes() {
    #[derive(Serialize, Deserialize)]
    struct Poison;

    impl Job for Poison {
        const NAME: &'static str = "poison";
        type Output = ();
    }

    async fn poison(_: Poison) -> Result<(), JobError> {
        assert!(Arbiter::current().stop());
        std::future::pending().await
    }

    let folder = folder_in_memory();
    let front = node("front", folder.path()).slots(0).job_elsewhere::<Poison>();
    let front = front.start().await.unwrap();
    let ticket = front.enqueue(Enqueue::new(&Poison).max_attempts(50)).await.unwrap();
    let of_poison = |id| node(id, folder.path()).job(poison).start();
    for id in ["one", "two", "three"] {
        assert_eq!(died(within(of_poison(id).await.unwrap().stopped()).await), "TenantShard");
    }
    let outcome = within(front.outcome(&ticket)).await.unwrap().into_result();
    let error = outcome.unwrap_err().to_string();
    assert!(error.contains("interrupted by the crash of its node 3 times"), "{error}");
    let four = of_poison("four").await.unwrap();
    shut_down(&four).await;
    shut_down(&front).await;
}

#[test_macros::actix]
async fn jobs_interrupted_by_a_poison_job_rerun_only_once() {
    #[derive(Serialize, Deserialize)]
    struct Neighbour {
        is_poison: bool,
    }

    impl Job for Neighbour {
        const NAME: &'static str = "neighbour";
        type Output = u32;
    }

    /// On its first attempt, each job waits until all jobs have started. The poison job then stops
    /// the node.
    async fn neighbour(
        job: Neighbour,
        all: Data<Arc<Barrier>>,
        cx: JobContext,
    ) -> Result<u32, JobError> {
        if cx.attempt() == 1 {
            all.wait().await;
        }
        if job.is_poison {
            assert!(Arbiter::current().stop());
        }
        if job.is_poison || cx.attempt() == 1 {
            std::future::pending::<()>().await;
        }
        Ok(cx.attempt())
    }

    let folder = folder_in_memory();
    let front = node("front", folder.path()).slots(0).job_elsewhere::<Neighbour>();
    let front = front.start().await.unwrap();
    let job = |is_poison| Enqueue::new(&Neighbour { is_poison }).max_attempts(50);
    let others = front.enqueue_all([job(false), job(false), job(false)]).await.unwrap();
    let poison = front.enqueue(job(true)).await.unwrap();
    let all = Arc::new(Barrier::new(4));
    let of_all = |id| node(id, folder.path()).slots(4).data(all.clone()).job(neighbour).start();
    for id in ["one", "two", "three", "four"] {
        assert_eq!(died(within(of_all(id).await.unwrap().stopped()).await), "TenantShard");
    }
    let outcome = within(front.outcome(&poison)).await.unwrap().into_result();
    let error = outcome.unwrap_err().to_string();
    assert!(error.contains("interrupted by the crash of its node 3 times"), "{error}");
    let five = of_all("five").await.unwrap();
    assert_eq!(values(&front, &others).await, [2; 3]);
    shut_down(&five).await;
    shut_down(&front).await;
}
