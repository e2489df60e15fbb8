//! Tests that retrying a job, running it early, updating it and resuming its queue each wake an idle
//! node, from every front end.
//!
//! The nodes poll once per day, so a job runs only if its node is notified.

use std::time::Duration;

use meshwork::Client;
use meshwork::admin::{JobState, JobUpdate};
use meshwork::prelude::*;
use meshwork_actors::runtime::fair::StartFair;
use meshwork_actors::store::memory::MemoryStore;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::dispatch::polling::FAST_POLL_WINDOW;
use meshwork_test_support::cli::shell_dir::ShellDir;
use meshwork_test_support::stores::SERVER;
use meshwork_test_support::wait::eventually;
use serde_json::json;

use super::shop::{Echo, Shop, echo};

const DAY: Duration = Duration::from_secs(86_400);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    Retry,
    RunNow,
    /// Brings the start forward to a time that is still in the future.
    Update,
    Resume,
}

enum FrontEnd<'a> {
    Mesh(&'a Mesh),
    Http(&'a Shop),
    Client(&'a Client),
    /// The command line, with the value of `--db`.
    Cli(&'a str),
}

impl FrontEnd<'_> {
    async fn act(&self, action: Action, ticket: &Ticket<Echo>) {
        let job = ticket.id();
        let (request, command) = match action {
            Action::Retry => (format!("POST /jobs/{job}/retry"), format!("retry {job}")),
            Action::RunNow => (format!("POST /jobs/{job}/run-now"), format!("retry --now {job}")),
            Action::Update => {
                (format!("POST /jobs/{job}/update"), format!("update {job} --set-delay 50ms"))
            }
            Action::Resume => ("POST /queues/default/resume".into(), "resume default".into()),
        };
        let soon = JobUpdate::new().run_after(Duration::from_millis(50));
        match (self, action) {
            (Self::Mesh(it), Action::Retry) => assert_eq!(it.retry(ticket).await, Ok(true)),
            (Self::Client(it), Action::Retry) => assert_eq!(it.retry(ticket).await, Ok(true)),
            (Self::Mesh(it), Action::RunNow) => {
                assert_eq!(it.run_now(vec![job]).await, Ok(vec![job]));
            }
            (Self::Client(it), Action::RunNow) => {
                assert_eq!(it.run_now(vec![job]).await, Ok(vec![job]));
            }
            (Self::Mesh(it), Action::Update) => {
                assert_eq!(it.update_jobs(vec![job], &soon).await.unwrap().changed_jobs, [job]);
            }
            (Self::Client(it), Action::Update) => {
                assert_eq!(it.update_jobs(vec![job], &soon).await.unwrap().changed_jobs, [job]);
            }
            (Self::Http(shop), Action::Update) => {
                drop(shop.api.expect(200, &request, r#"{"delay": "50ms"}"#).await);
            }
            (Self::Mesh(it), Action::Resume) => {
                assert_eq!(it.resume_queue("default").await, Ok(true));
            }
            (Self::Client(it), Action::Resume) => {
                assert_eq!(it.resume_queue("default").await, Ok(true));
            }
            (Self::Http(shop), _) => drop(shop.api.ok(&request).await),
            (Self::Cli(db), _) => {
                drop(ShellDir::new().run(0, &format!("meshwork {command} --db '{db}'")));
            }
        }
    }

    async fn check(&self, name: &str, worker: &Mesh) {
        for action in [Action::Retry, Action::RunNow, Action::Update, Action::Resume] {
            let mut job = Enqueue::new(&Echo(json!(1)));
            if action == Action::Resume {
                worker.pause_queue("default").await.unwrap();
            } else {
                job = job.run_after(DAY);
            }
            let ticket = worker.enqueue(job).await.unwrap();
            if action == Action::Retry {
                assert_eq!(worker.cancel(&ticket).await, Ok(true));
            }
            // Wait out the fast polls after the previous announcement, which would hide a missing
            // notification.
            tokio::time::sleep(2 * FAST_POLL_WINDOW).await;
            self.act(action, &ticket).await;
            eventually(&format!("the job runs after {action:?} by {name}"), async || {
                worker.lookup(vec![ticket.id()]).await.unwrap()[0].state == JobState::Succeeded
            })
            .await;
        }
    }
}

async fn start_worker(store: Store) -> Mesh {
    let node = Mesh::builder("worker").store(store).status_socket(None).poll_interval(DAY);
    node.job(echo).start().await.unwrap()
}

/// Checks three front ends: the worker's own `Mesh`, and the `Mesh` and the HTTP API of a second
/// node that has no handlers.
async fn check_nodes(store: Store) -> Mesh {
    let worker = start_worker(store.clone()).await;
    let front = Mesh::builder("front").store(store).status_socket(None).poll_interval(DAY);
    let front = front.seed(worker.gossip_addr().to_string()).start().await.unwrap();
    FrontEnd::Mesh(&worker).check("the worker", &worker).await;
    FrontEnd::Mesh(&front).check("another node", &worker).await;
    FrontEnd::Http(&Shop::serve(front, |access| access)).check("HTTP", &worker).await;
    worker
}

async fn check_database(db: &str) {
    let worker = check_nodes(db.parse().unwrap()).await;
    let client = Client::connect(db.parse().unwrap()).await.unwrap();
    FrontEnd::Client(&client).check("a client", &worker).await;
    FrontEnd::Cli(db).check("the command line", &worker).await;
}

#[test_macros::actix]
async fn operator_actions_wake_an_idle_node_on_the_memory_store() {
    let worker = start_worker(Store::memory()).await;
    FrontEnd::Mesh(&worker).check("the worker", &worker).await;
    FrontEnd::Http(&Shop::serve(worker.clone(), |access| access)).check("HTTP", &worker).await;
}

#[test_macros::actix]
async fn operator_actions_wake_an_idle_node_on_a_shared_store() {
    // The store has the real clock, so that the delay of an updated job ends.
    let store = MemoryStore::default().start_fair().into_addr();
    check_nodes(Store::shared(StoreHandle::of(&store))).await;
}

#[test_macros::actix]
async fn operator_actions_wake_an_idle_node_on_sqlite() {
    let folder = tempfile::tempdir().unwrap();
    check_database(folder.path().join("jobs.db").to_str().unwrap()).await;
}

#[test_macros::actix]
async fn operator_actions_wake_an_idle_node_on_postgres() {
    SERVER.create("wakes", None);
    check_database(&SERVER.url("wakes")).await;
}
