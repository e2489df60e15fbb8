//! Support for shared handler data that is supplied after the node has started, through `Mesh::provide`.

use std::any::TypeId;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use meshwork_actors::jobs::attempt::timed;
use meshwork_actors::jobs::runner::{Attempt, Extensions, HandlerRunner};
use meshwork_protocol::job::{AttemptEnd, HandlerRetries, JobSpec};
use tokio::sync::watch;

use super::not_started::not_started;

/// How long an attempt keeps its slot while it waits for `Mesh::provide` to supply a value that it
/// needs.
const WAIT: Duration = Duration::from_secs(5);

/// The values that were provided so far.
#[derive(Default)]
pub(crate) struct LateData(pub(crate) watch::Sender<Extensions>);

/// Wraps a handler so that it starts only once a required value is provided. Its timeout starts
/// then too.
pub(crate) struct Awaiting {
    pub(crate) runner: Arc<dyn HandlerRunner>,
    pub(crate) value: (TypeId, &'static str),
}

impl HandlerRunner for Awaiting {
    fn run(&self, attempt: Attempt) -> LocalBoxFuture<'static, AttemptEnd> {
        let (runner, (id, name)) = (self.runner.clone(), self.value);
        Box::pin(async move {
            let late = attempt.extensions.get::<LateData>().unwrap_or_default();
            let mut provided = late.0.subscribe();
            if actix_rt::time::timeout(WAIT, provided.wait_for(|it| it.has(id))).await.is_err() {
                tracing::warn!(
                    data = name,
                    runbook = "docs/runbook/jobs.md#data-not-provided",
                    "a handler needs data that Mesh::provide has not supplied yet; its jobs cannot run until then",
                );
                let reason = format!(
                    "the handler needs a {name}, which has not been passed to Mesh::provide yet"
                );
                return not_started(attempt.job.spec.terms.at_most_once, reason);
            }
            timed(runner.timeout(&attempt.job.spec), runner.run(attempt).map(Ok)).await
        })
    }

    fn timeout(&self, _: &JobSpec) -> Option<Duration> {
        None
    }

    fn retries(&self) -> HandlerRetries {
        self.runner.retries()
    }

    fn backoff(&self, attempt: u32) -> Option<Duration> {
        self.runner.backoff(attempt)
    }
}
