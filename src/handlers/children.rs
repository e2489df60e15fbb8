//! Fan-out from a handler: batches, and children whose ids are derived from their parent's.

use meshwork_actors::request::batch::{Batch, Tickets};
use meshwork_actors::request::enqueue::{Enqueue, EnqueueError, Job, Ticket, UntypedEnqueue};
use meshwork_actors::request::into_enqueue::IntoEnqueue;
use meshwork_actors::request::json::{read_jobs, write_spec};
use meshwork_actors::store::costs::check_costs;
use meshwork_protocol::store::NewJob;

use crate::handlers::context::JobContext;
use crate::handlers::step_scope::refusal;

impl JobContext {
    /// Atomically enqueues a batch of follow-up jobs, with the guarantees of
    /// [`enqueue`](Self::enqueue).
    ///
    /// The batch is accepted while the node is shutting down. If the handler takes a
    /// `PgTransaction`, the jobs are inserted in that transaction and exist only if the current job
    /// succeeds. Otherwise they are stored immediately; wrap each in [`child`](Self::child) so that
    /// a retry does not duplicate them. The jobs inherit this job's tenant, priority, trace and
    /// metadata.
    ///
    /// # Cancel safety
    /// If you drop the future in a handler with a `PgTransaction`, the transaction may hold only a
    /// part of the batch. Return an error then, to roll it back.
    ///
    /// # Errors
    /// Returns an [`EnqueueError`] if a job is invalid or rejected, or if the store fails.
    ///
    /// # Examples
    ///
    /// ```
    /// use meshwork::prelude::*;
    /// # use serde::{Deserialize, Serialize};
    /// # #[derive(Serialize, Deserialize)]
    /// # struct Album(Vec<String>);
    /// # impl Job for Album { const NAME: &'static str = "album"; type Output = (); }
    /// # #[derive(Serialize, Deserialize)]
    /// # struct Resize(String);
    /// # impl Job for Resize { const NAME: &'static str = "resize"; type Output = (); }
    ///
    /// async fn album(Album(files): Album, cx: JobContext) -> Result<(), JobError> {
    ///     let resize = |file: &String| cx.child(file, Resize(file.clone()));
    ///     cx.enqueue_batch(files.iter().map(resize).collect()).await?;
    ///     Ok(())
    /// }
    /// ```
    pub async fn enqueue_batch(&self, batch: Batch) -> Result<Tickets, EnqueueError> {
        let batch = batch.descend_from(&self.0.job.spec);
        let enqueuer = self.enqueuer()?;
        self.check_successors(batch.requests())?;
        self.check_names(batch.requests())?;
        #[cfg(feature = "postgres-no-provider")]
        if let Some(transaction) = self.transaction() {
            return enqueuer.enqueue_batch_in(&transaction, batch).await;
        }
        check_costs(&enqueuer.costs, batch.requests()).await?;
        enqueuer.enqueue_batch_of_handler(batch).await
    }

    /// Makes `job` a child of the current job, under the given `name`. This enqueues nothing: pass
    /// the result to [`enqueue`](Self::enqueue), or add it to a [batch](Self::enqueue_batch).
    ///
    /// The child's id is [derived](crate::JobId::child) from the current job's id and `name`. Every
    /// attempt therefore enqueues the same job. Only the first enqueue stores the child, with its
    /// arguments and options. Retention keeps the child for as long as the current job could be
    /// retried. Give each child of a job its own name, even if the children have different types. A
    /// flow that [continues](crate::flows::FlowContext::continue_with) gets new ids.
    ///
    /// The child has the current job's tenant and priority, unless `job` names its own.
    ///
    /// # Examples
    ///
    /// ```
    /// use meshwork::{prelude::*, testing};
    /// # #[derive(serde::Serialize, serde::Deserialize)]
    /// # struct Receipt;
    /// # impl Job for Receipt { const NAME: &'static str = "receipt"; type Output = (); }
    ///
    /// let cx = testing::context().tenant("acme").build();
    /// let child = cx.child("receipt", Receipt).into_untyped()?;
    /// assert_eq!((child.id, child.tenant.as_str()), (cx.id().child("receipt"), "acme"));
    /// # Ok::<(), EnqueueError>(())
    /// ```
    #[must_use = "the child is not enqueued yet"]
    pub fn child<J: Job>(&self, name: impl AsRef<str>, job: impl IntoEnqueue<J>) -> Enqueue<J> {
        // Derive the id from `fresh_run`, which a rewind does not change. A rewind repeats the code
        // outside steps, and that code must not enqueue its jobs again.
        let parent = match self.fresh_run() {
            1 => self.id(),
            run => self.id().child(&format!("\nrun {run}")),
        };
        let child = job.into_enqueue().with_derived_id(parent.child(name.as_ref()));
        child.named_by(self.id(), self.fresh_run()).descend_from(&self.0.job.spec)
    }

    /// Enqueues a follow-up job that is not duplicated by a retry.
    ///
    /// The new job's id is [derived](Self::child) from `name`. The new job is not cancelled with
    /// the current job. To cancel a job with its parent, or to await its outcome, use
    /// [`FlowContext::start_child`](crate::flows::FlowContext::start_child).
    ///
    /// # Errors
    /// Returns an [`EnqueueError`] as [`enqueue`](Self::enqueue) does.
    pub async fn enqueue_detached<J: Job>(
        &self,
        name: impl AsRef<str>,
        job: impl IntoEnqueue<J>,
    ) -> Result<Ticket<J>, EnqueueError> {
        self.enqueue(self.child(name, job)).await
    }

    /// Halts a flow if one of `jobs` has a random id, because the step that sends it may run again.
    pub(crate) fn check_names<'a>(
        &self,
        jobs: impl IntoIterator<Item = &'a UntypedEnqueue>,
    ) -> Result<(), EnqueueError> {
        let unnamed = jobs.into_iter().find(|it| self.is_flow() && it.has_random_id());
        let Some(job) = unnamed else { return Ok(()) };
        let error = EnqueueError::UnnamedInStep(job.handler.clone());
        refusal(self, &error);
        Err(error)
    }

    /// Rejects a follow-up job that has the flow's own unique key, because it would be dropped as a
    /// duplicate.
    pub(super) fn check_successors<'a>(
        &self,
        jobs: impl IntoIterator<Item = &'a UntypedEnqueue>,
    ) -> Result<(), EnqueueError> {
        let own = &self.0.job.spec;
        let has_own_key = |job: &UntypedEnqueue| {
            (&job.handler, &job.tenant, &job.unique)
                == (&own.handler, &own.tenant, &own.terms.unique)
        };
        let is_refused =
            self.is_flow() && own.terms.unique.is_some() && jobs.into_iter().any(has_own_key);
        if is_refused { Err(EnqueueError::OwnUniqueKey) } else { Ok(()) }
    }

    /// Validates a job and chooses its affinity, for insertion as part of another store write. Such
    /// a write can neither refuse the job nor wait for another job's row. Options that need a
    /// refusal or such a wait are therefore rejected.
    pub(crate) fn place(
        &self,
        request: Result<UntypedEnqueue, EnqueueError>,
    ) -> Result<NewJob, String> {
        let request = request.map_err(|error| error.to_string())?;
        let (affinity, spec) = match self.placer() {
            Ok(enqueuer) => enqueuer.place(request),
            Err(_) => (self.node().clone(), request.into_job(self.node(), 0, &Default::default())),
        };
        let terms = &spec.terms;
        if terms.unique.is_some() || terms.debounce.is_some() || terms.after.is_some() {
            return Err(
                "such a job cannot have a unique key, a debounce key or prerequisites".into()
            );
        }
        // Validate the job by writing it as JSON and reading it back. Every store can hold any job
        // that `read_jobs` accepts.
        let json = write_spec(&spec).map_err(|error| error.to_string())?;
        read_jobs(json.as_bytes()).map_err(|error| error.to_string())?;
        Ok(NewJob { spec: spec.into(), affinity, claim: false, start: false })
    }
}
