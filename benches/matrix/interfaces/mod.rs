//! The columns of the matrix: the ways in which users reach a mesh.

mod api;
mod cli;
mod rust;
mod sql;

use meshwork::JobId;
use meshwork::live::Topic;
use meshwork::prelude::*;
use meshwork::sql::SqliteStatement;
use serde::de::DeserializeOwned;
use serde_json::Value;

pub(crate) use self::api::Http;
pub(crate) use self::cli::{Cli, ROLE_VARIABLE};
pub(crate) use self::rust::Rust;
pub(crate) use self::sql::Sql;
use crate::workload::{Echo, Note, Page};

/// A schedule that is due once in four years.
pub(crate) const CRON: &str = "0 0 29 2 *";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    Cancel,
    Retry,
    /// Sets the priority to [`Change::PRIORITY`].
    Update,
}

impl Change {
    pub(crate) const PRIORITY: i16 = 7;
}

/// The requests of the features. A method returns `None` if the interface does not offer it, and
/// panics if the request fails.
pub(crate) trait Interface {
    async fn enqueue(&self, job: Enqueue<Echo>) -> Option<JobId>;

    async fn enqueue_many(&self, _jobs: Batch) -> Option<()> {
        None
    }

    async fn call<J: Job>(&self, job: Enqueue<J>) -> Option<J::Output>;

    async fn signal(&self, flow: JobId, note: Note) -> Option<()>;

    async fn actor_state(&self, _key: &str) -> Option<Page> {
        None
    }

    async fn publish(&self, _topic: &Topic<String>, _message: &str) -> Option<()> {
        None
    }

    async fn output(&self, _job: JobId) -> Option<Vec<usize>> {
        None
    }

    /// Reads a job's details, and returns the result in them as JSON.
    async fn result_in_details(&self, job: JobId) -> Option<String>;

    /// Lists a tenant's top-level jobs, newest first.
    async fn newest(&self, _tenant: &str, _max: usize) -> Option<Vec<JobId>> {
        None
    }

    /// Returns how many jobs have changed.
    async fn change(&self, _action: Change, _jobs: &[JobId]) -> Option<usize> {
        None
    }

    /// Adds a schedule on [`CRON`].
    async fn add_schedule(&self, _tenant: &str, _job: Echo) -> Option<()> {
        None
    }

    /// Lists a tenant's schedules, and returns their number.
    async fn count_schedules(&self, _tenant: &str) -> Option<usize> {
        None
    }
}

/// Returns the JSON form of a job.
fn json_form<J: Job>(job: Enqueue<J>) -> String {
    SqliteStatement::new(job).expect("a valid job").parameter().into()
}

fn decode<T: DeserializeOwned>(json: &Value) -> T {
    T::deserialize(json).unwrap_or_else(|error| panic!("{error}: {json}"))
}
