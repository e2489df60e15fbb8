//! Tests searching for jobs, running them early and deleting them through a node.

use std::time::Duration;

use meshwork::OutcomeError;
use meshwork::admin::{JobQuery, JobStatus};
use meshwork::prelude::*;
use serde::{Deserialize, Serialize};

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
        assert!(
            matches!(outcome, Ok(Outcome::Cancelled) | Err(OutcomeError::NoSuchJob(_))),
            "{outcome:?}"
        );
        assert_eq!(mesh.job_details(bob.id()).await, Ok(None));
        mesh.shutdown(Duration::from_secs(5)).await;
    }
}
