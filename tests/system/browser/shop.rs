//! A small shop application that provides jobs for the browser tests.

use std::time::Duration;

use meshwork::MeshBuilder;
use meshwork::admin::JobState;
use meshwork::prelude::*;
use meshwork::web::{Access, Dashboard, Listener, Serving};
use meshwork_test_support::wait::eventually;
use meshwork_test_support::web::serve;
use serde::{Deserialize, Serialize};

use super::tab::Tab;

pub(crate) const LATER: Duration = Duration::from_secs(3_600);

/// A job that fails permanently with `error`, if that is set. It succeeds once an operator retries
/// it.
#[derive(Serialize, Deserialize)]
pub(crate) struct Charge {
    customer: String,
    error: Option<String>,
}

impl Job for Charge {
    const NAME: &'static str = "charge";
    type Output = ();
}

async fn handle(job: Charge, cx: JobContext) -> Result<(), JobError> {
    if cx.node().as_str() == "broken" {
        return Err(JobError::retry("no space left on device"));
    }
    let Some(error) = job.error else { return Ok(()) };
    let record = cx.mesh()?.job_details(cx.id()).await.map_err(JobError::retry)?;
    let has_failed = record.is_some_and(|it| !it.errors.is_empty());
    if has_failed { Ok(()) } else { Err(JobError::permanent(error)) }
}

pub(crate) fn charge(customer: &str) -> Enqueue<Charge> {
    Enqueue::new(&Charge { customer: customer.into(), error: None })
}

pub(crate) fn failing(customer: &str, error: &str) -> Enqueue<Charge> {
    Enqueue::new(&Charge { customer: customer.into(), error: Some(error.into()) })
}

/// Returns a node of the shop. Every attempt fails on the node named `broken`.
pub(crate) fn node(id: &str) -> MeshBuilder {
    Mesh::builder(id).store(Store::memory()).slots(2).job(handle)
}

/// Opens the node's page as an operator, and waits for the overview.
pub(crate) async fn open(mesh: &Mesh) -> (Tab, Serving) {
    let (tab, page) = (Tab::new().await, serve(mesh));
    tab.open(&page.url()).await;
    tab.until("$('#tiles')").await;
    (tab, page)
}

/// Like [`open`], with an access policy whose link includes its token.
pub(crate) async fn open_with(mesh: &Mesh, access: Access) -> (Tab, Serving) {
    let (tab, listener) = (Tab::new().await, Listener::bind("127.0.0.1:0", &access).unwrap());
    let page = meshwork::web::serve(&Dashboard::new(mesh, access).unwrap(), listener).unwrap();
    tab.open(&page.url()).await;
    tab.until("$('#tiles')").await;
    (tab, page)
}

/// Waits until the store has exactly this many jobs in the state.
pub(crate) async fn until_stored(mesh: &Mesh, jobs: u64, state: JobState) {
    eventually(&format!("{jobs} jobs are {state:?}"), async || {
        mesh.counts().await.unwrap().of(state) == jobs
    })
    .await;
}
