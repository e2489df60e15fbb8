//! Tests searching for jobs, updating them, running them early and deleting them through a node.

use std::assert_matches;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use meshwork::OutcomeError;
use meshwork::admin::{JobQuery, JobState, JobStatus, JobUpdate};
use meshwork::prelude::*;
use meshwork_test_support::wait::eventually;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

const HOUR: Duration = Duration::from_secs(3_600);

#[derive(Serialize, Deserialize)]
struct Remind(String);

impl Job for Remind {
    const NAME: &'static str = "remind";
    type Output = String;
}

async fn remind(Remind(name): Remind, cx: FlowContext) -> Result<String, JobError> {
    cx.sleep("wait", HOUR).await?;
    Ok(name)
}

#[test_macros::actix]
async fn sleeping_jobs_can_be_searched_woken_and_deleted() {
    let folder = tempfile::tempdir().unwrap();
    for store in [Store::memory(), Store::sqlite(folder.path().join("jobs.db"))] {
        let mesh = Mesh::builder("a").store(store).job(remind).start().await.unwrap();
        let ada = mesh.enqueue(Enqueue::new(&Remind("Ada".into()))).await.unwrap();
        let bob = mesh.enqueue(Enqueue::new(&Remind("Bob".into()))).await.unwrap();
        let mut query = JobQuery::default();
        query.statuses = vec![JobStatus::Scheduled];
        while mesh.search(&query, None, 9).await.unwrap().jobs.len() < 2 {
            actix::clock::sleep(Duration::from_millis(5)).await;
        }
        query.arguments = Some("ada".into());
        let page = mesh.search(&query, None, 1).await.unwrap();
        assert_eq!((page.jobs[0].id, page.next), (ada.id(), None));

        assert_eq!(mesh.run_now(vec![ada.id()]).await, Ok(vec![ada.id()]));
        assert_eq!(mesh.outcome(&ada).await, Ok(Outcome::Succeeded("Ada".into())));
        let (outcome, deleted) = tokio::join!(mesh.outcome(&bob), mesh.delete_jobs(vec![bob.id()]));
        assert_eq!(deleted, Ok(vec![bob.id()]));
        assert_matches!(outcome, Ok(Outcome::Cancelled) | Err(OutcomeError::NoSuchJob(_)));
        assert_eq!(mesh.job_details(bob.id()).await, Ok(None));
        mesh.shutdown(Duration::from_secs(5)).await;
    }
}

#[derive(Serialize, Deserialize)]
struct Print(String);

impl Job for Print {
    const NAME: &'static str = "print";
    type Output = ();
}

#[test_macros::actix]
async fn jobs_that_a_busy_node_has_claimed_run_once_with_their_updated_values() {
    let folder = tempfile::tempdir().unwrap();
    for store in [Store::memory(), Store::sqlite(folder.path().join("jobs.db"))] {
        let (printed, paper) = (Arc::new(Mutex::new(Vec::new())), Arc::new(Semaphore::new(0)));
        let shared = (printed.clone(), paper.clone());
        let print = move |Print(name): Print, _: JobContext| {
            let (printed, paper) = shared.clone();
            async move {
                printed.lock().unwrap().push(name);
                drop(paper.acquire().await);
                Ok::<_, JobError>(())
            }
        };
        let mesh = Mesh::builder("a").store(store).slots(1).job(print).start().await.unwrap();
        // A job with one attempt is not started ahead of a free slot.
        let job = |name: &str| Enqueue::new(&Print(name.into())).max_attempts(1);
        let first = mesh.enqueue(job("first")).await.unwrap();
        eventually("the slot is taken", async || printed.lock().unwrap().len() == 1).await;
        let held = mesh.enqueue(job("held").tenant("acme")).await.unwrap();
        let urgent = mesh.enqueue(job("urgent")).await.unwrap();
        let state = async |id| mesh.lookup(vec![id]).await.unwrap()[0].state;
        eventually("the node claims both jobs", async || {
            [state(held.id()).await, state(urgent.id()).await] == [JobState::Claimed; 2]
        })
        .await;

        let raise = JobUpdate::new().priority(9);
        let done = mesh.update_jobs(vec![first.id(), urgent.id()], &raise).await.unwrap();
        assert_eq!(done.changed_jobs, [urgent.id()]);
        let reason = done.skipped_jobs[0].reason.as_deref();
        assert_eq!(reason, Some("it is running; only waiting jobs can be updated"));
        mesh.pause_queue("later").await.unwrap();
        let mut query = JobQuery::default();
        query.tenant = Some("acme".parse().unwrap());
        let (handle, set_aside) = (mesh.clone(), JobUpdate::new().queue("later".parse().unwrap()));
        let moved =
            tokio::spawn(async move { handle.update_matching(&query, &set_aside, None).await });
        assert_eq!(moved.await.unwrap().unwrap().changed_jobs, [held.id()]);

        paper.add_permits(1);
        assert_eq!(mesh.outcome(&urgent).await, Ok(Outcome::Succeeded(())));
        assert_eq!(state(held.id()).await, JobState::Queued);
        mesh.resume_queue("later").await.unwrap();
        assert_eq!(mesh.outcome(&held).await, Ok(Outcome::Succeeded(())));
        assert_eq!(*printed.lock().unwrap(), ["first", "urgent", "held"]);
        mesh.shutdown(Duration::from_secs(5)).await;
    }
}
