//! Calls the Rust API of a node or a `Client`.

use futures_util::TryStreamExt;
use meshwork::admin::{JobQuery, JobUpdate};
use meshwork::live::{LiveError, OutputUpdate, Topic};
use meshwork::prelude::*;
use meshwork::{Client, JobId, MeshHandle, Schedule, Tenant};

use super::{CRON, Change, Interface};
use crate::workload::{Echo, Emit, Note, Page};

pub(crate) struct Rust {
    handle: MeshHandle,
    /// Only a node manages schedules.
    node: Option<Mesh>,
}

impl Rust {
    pub(crate) fn node(mesh: &Mesh) -> Self {
        Self { handle: mesh.clone().into(), node: Some(mesh.clone()) }
    }

    pub(crate) async fn client(location: &str) -> Self {
        let client = Client::connect(Store::parse(location).expect("a store")).await;
        Self { handle: client.expect("the client connects").into(), node: None }
    }
}

impl Interface for Rust {
    async fn enqueue(&self, job: Enqueue<Echo>) -> Option<JobId> {
        Some(self.handle.enqueue(job).await.expect("the job is accepted").id())
    }

    async fn enqueue_many(&self, jobs: Batch) -> Option<()> {
        self.handle.enqueue_batch(jobs).await.expect("the jobs are accepted");
        Some(())
    }

    async fn call<J: Job>(&self, job: Enqueue<J>) -> Option<J::Output> {
        Some(self.handle.call(job).await.expect("the job succeeds"))
    }

    async fn signal(&self, flow: JobId, note: Note) -> Option<()> {
        self.handle.signal(SendSignal::new(flow, &note)).await.expect("the signal is accepted");
        Some(())
    }

    async fn actor_state(&self, key: &str) -> Option<Page> {
        let state = self.handle.actor_state(&Tenant::default_tenant(), key).await;
        Some(state.expect("a read").expect("a state"))
    }

    async fn publish(&self, topic: &Topic<String>, message: &str) -> Option<()> {
        match self.handle.publish(topic, &message.to_owned()).await {
            Ok(()) => Some(()),
            Err(LiveError::NoRoute) => None,
            Err(error) => panic!("{error}"),
        }
    }

    async fn output(&self, job: JobId) -> Option<Vec<usize>> {
        let (mut output, mut items) = (self.handle.output(&Ticket::<Emit>::of(job), 0), Vec::new());
        while let Some(update) = output.try_next().await.expect("a read") {
            if let OutputUpdate::Item(item) = update {
                items.push(item.value);
            }
        }
        Some(items)
    }

    async fn result_in_details(&self, job: JobId) -> Option<String> {
        let details = self.handle.job_details(job).await.expect("a read").expect("the job");
        Some(details.result.expect("a result").to_string())
    }

    async fn newest(&self, tenant: &str, max: usize) -> Option<Vec<JobId>> {
        let mut query = JobQuery::default();
        query.tenant = Some(tenant.parse().expect("a name"));
        (query.top_level, query.newest_first) = (true, true);
        let page = self.handle.search(&query, None, max).await.expect("a search");
        Some(page.jobs.iter().map(|job| job.id).collect())
    }

    async fn change(&self, action: Change, jobs: &[JobId]) -> Option<usize> {
        let jobs = jobs.to_vec();
        let changed = match action {
            Change::Cancel => self.handle.cancel_all(jobs).await,
            Change::Retry => self.handle.retry_all(jobs).await,
            Change::Update => {
                let update = JobUpdate::new().priority(Change::PRIORITY);
                self.handle.update_jobs(jobs, &update).await.map(|done| done.changed_jobs)
            }
        };
        Some(changed.expect("the jobs are changed").len())
    }

    async fn add_schedule(&self, tenant: &str, job: Echo) -> Option<()> {
        let (cron, job) = (Schedule::cron(CRON).expect(CRON), Enqueue::new(&job).tenant(tenant));
        self.node.as_ref()?.add_schedule("leap", cron, job).await.expect("it is added");
        Some(())
    }

    async fn count_schedules(&self, tenant: &str) -> Option<usize> {
        let tenant = tenant.parse().expect("a name");
        let page = self.node.as_ref()?.schedule_page(Some(&tenant), None, 1_000).await;
        Some(page.expect("a read").schedules.len())
    }
}
