//! Tests jobs for which a node has no handler. The other nodes, which do have the handler, are
//! either running, not started yet, or stopped.

use std::time::{Duration, Instant};

use futures_util::StreamExt;
use meshwork::admin::JobState;
use meshwork::monitoring::JobEvent;
use meshwork::prelude::*;
use meshwork::{Delivery, MeshBuilder};
use serde::{Deserialize, Serialize};

use super::common::{join, node, shut_down, values, within};

/// Defines a job type, and a handler that returns its node's id.
macro_rules! kind {
    ($kind:ident, $name:literal, $run:ident) => {
        #[derive(Serialize, Deserialize)]
        struct $kind;

        impl Job for $kind {
            const NAME: &'static str = $name;
            type Output = String;
        }

        async fn $run(_: $kind, cx: JobContext) -> Result<String, JobError> {
            Ok(cx.node().to_string())
        }
    };
}

kind!(Work, "work", work);
kind!(Short, "short", short);
kind!(A, "a", a);
kind!(B, "b", b);
kind!(C, "c", c);

fn times<J: Job>(count: usize, job: impl Fn() -> J) -> Vec<Enqueue<J>> {
    (0..count).map(|_| Enqueue::new(&job())).collect()
}

async fn unserved(mesh: &Mesh) -> Vec<(String, u64)> {
    let unserved = mesh.unserved().await.unwrap();
    unserved.into_iter().map(|it| (it.handler.to_string(), it.waiting)).collect()
}

#[test_macros::actix]
async fn unserved_jobs_block_no_others_and_run_once_a_node_with_their_handler_joins() {
    // Use more jobs than fit in the deque.
    let count = meshwork_test_support::sized(200, 1_000);
    let folder = tempfile::tempdir().unwrap();
    let one = node("one", folder.path()).job(work).job_elsewhere::<Short>().start().await.unwrap();
    let mut events = one.job_events(1 << 16);
    let shorts = one.enqueue_all(times(count, || Short)).await.unwrap();
    let works = one.enqueue_all(times(count, || Work)).await.unwrap();
    assert_eq!(values(&one, &works).await, vec!["one"; count]);

    let told = within(async {
        loop {
            let event = events.next().await.unwrap();
            if let Delivery::Event(JobEvent::Unserved { handler, waiting }) = event {
                return (handler.to_string(), waiting);
            }
        }
    });
    assert_eq!(told.await.0, "short");
    assert_eq!(unserved(&one).await, [("short".into(), count as _)]);
    let rows = one.lookup(shorts.iter().map(Ticket::id).collect()).await.unwrap();
    assert!(rows.iter().all(|row| row.state == JobState::Queued && row.attempts == 0));

    let two = join(node("two", folder.path()).slots(16).buffer(1_024).job(short), &one).await;
    let joined = Instant::now();
    assert_eq!(values(&one, &shorts).await, vec!["two"; count]);
    println!("{count} jobs were done {:?} after a node joined that can run them", joined.elapsed());
    assert_eq!(unserved(&one).await, []);
    within(async {
        while !matches!(events.next().await, Some(Delivery::Event(JobEvent::Served { .. }))) {}
    })
    .await;
    shut_down(&two).await;
    shut_down(&one).await;
}

#[test_macros::actix]
async fn node_takes_only_jobs_it_has_handlers_for() {
    let folder = tempfile::tempdir().unwrap();
    let front = node("front", folder.path()).slots(0).job(work).job_elsewhere::<Short>();
    let front = front.start().await.unwrap();
    let works = front.enqueue_all(times(50, || Work)).await.unwrap();
    let shorts = front.enqueue_all(times(50, || Short)).await.unwrap();
    let rows = works.iter().map(Ticket::id).chain(shorts.iter().map(Ticket::id)).collect();
    for row in front.lookup(rows).await.unwrap() {
        assert_eq!(row.state, JobState::Queued, "a node without slots holds no claim");
    }
    let two = join(node("two", folder.path()).job(short), &front).await;
    assert_eq!(values(&front, &shorts).await, vec!["two"; 50]);
    let three = join(node("three", folder.path()).job(work).job(short), &front).await;
    assert_eq!(values(&front, &works).await, vec!["three"; 50]);
    for mesh in [three, two, front] {
        shut_down(&mesh).await;
    }
}

fn old(builder: MeshBuilder) -> MeshBuilder {
    builder.job(a).job(b)
}

fn new(builder: MeshBuilder) -> MeshBuilder {
    builder.job(b).job(c)
}

#[test_macros::actix]
async fn rolling_deployment_under_load_runs_every_job_without_waiting_for_a_poll() {
    let folder = tempfile::tempdir().unwrap();
    let id = |n: usize| format!("n{n}");
    // The enqueueing node declares every job type from the start.
    let front = node("front", folder.path()).slots(0);
    let front = front.job_elsewhere::<A>().job_elsewhere::<B>().job_elsewhere::<C>();
    let front = front.start().await.unwrap();
    let mut nodes = Vec::new();
    for n in 0..6 {
        nodes.push(join(old(node(&id(n), folder.path())), &front).await);
    }
    let (mut of_a, mut of_b, mut of_c) = (Vec::new(), Vec::new(), Vec::new());
    let mut longest = Duration::ZERO;
    for (n, slot) in nodes.iter_mut().enumerate() {
        of_b.extend(front.enqueue_all(times(40, || B)).await.unwrap());
        of_c.extend(front.enqueue_all(times(40, || C)).await.unwrap());
        if n < 5 {
            of_a.extend(front.enqueue_all(times(40, || A)).await.unwrap());
        } else {
            // Wait for the `A` jobs before upgrading the last node that can run them.
            values(&front, &of_a).await;
        }
        let waiting = if n == 0 { vec![("c".into(), 40)] } else { vec![] };
        assert_eq!(unserved(&front).await, waiting);
        shut_down(slot).await;
        *slot = join(new(node(&id(n), folder.path())), &front).await;
        let arrived = Instant::now();
        values(&front, &of_c).await;
        values(&front, &of_b).await;
        longest = longest.max(arrived.elapsed());
    }
    println!("after each of six upgrades what could run was done within {longest:?}");
    let jobs: Vec<_> = of_a.iter().map(Ticket::id).chain(of_b.iter().map(Ticket::id)).collect();
    for row in front.lookup(jobs).await.unwrap() {
        assert_eq!((row.state, row.attempts), (JobState::Succeeded, 1));
    }
    for mesh in nodes {
        shut_down(&mesh).await;
    }
    shut_down(&front).await;
}
