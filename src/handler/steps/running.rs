//! Drives the attempt's journal through one step, and converts results to and from JSON.

use std::any::type_name;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use meshwork_actors::jobs::runner;
use meshwork_protocol::jobs::steps::{Journal, StepError};
use meshwork_protocol::store::mailbox::Tie;
use meshwork_protocol::store::{NewJob, SaveStep, Saved, StepValue};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::store::StepStore;
use crate::handler::{JobContext, JobError};

/// What a handler finds when it reaches a step.
pub(super) enum Reached<'a, T> {
    /// An earlier attempt has stored the step.
    Stored(T),
    New(Running<'a>),
}

/// A step that has begun. Dropping it before it is saved frees its name.
pub(super) struct Running<'a> {
    pub(super) cx: &'a JobContext,
    pub(super) name: &'a str,
    store: Arc<StepStore>,
    pub(super) journal: &'a Mutex<Journal>,
}

/// Marks the attempts of a handler whose steps renew the job's attempts.
pub(crate) struct RenewsAttempts;

/// Reaches a step by calling `begin`. The first step of an attempt loads the journal.
pub(super) async fn reach<'a, T>(
    cx: &'a JobContext,
    name: &'a str,
    begin: fn(&mut Journal, &str) -> Result<Option<T>, StepError>,
) -> Result<Reached<'a, T>, JobError> {
    let store = StepStore::of_job(cx)?;
    let load =
        || async { store.read(&cx.0.job, None).await.map(|steps| Mutex::new(Journal::new(steps))) };
    let journal = cx.0.steps.get_or_try_init(load).await;
    let journal =
        journal.map_err(|e| JobError::retry(format!("failed to read the job's steps: {e}")))?;
    let is_suspended = lock(journal).is_suspended();
    if is_suspended && let Some(snooze) = suspension(cx) {
        return Err(snooze);
    }
    let stored = begin(&mut lock(journal), name).map_err(refusal)?;
    Ok(stored.map_or_else(|| Reached::New(Running { cx, name, store, journal }), Reached::Stored))
}

/// Returns the snooze that ends the attempt, if it has to end now.
pub(crate) fn suspension(cx: &JobContext) -> Option<JobError> {
    runner::suspension(&cx.0.steps).map(|(reason, delay)| JobError::snooze(delay, reason))
}

impl Running<'_> {
    /// Serializes a result and reserves room for it. Returns the JSON text, and the value that later
    /// attempts will get from that text.
    pub(super) fn encode<T>(&self, value: &T) -> Result<(Arc<str>, T), JobError>
    where
        T: Serialize + DeserializeOwned,
    {
        let name = self.name;
        let json = serde_json::to_string(value).map_err(|e| {
            JobError::permanent(format!(
                "failed to serialize the result of the step `{name}` as JSON: {e}"
            ))
        })?;
        lock(self.journal).reserve(name, json.len()).map_err(refusal)?;
        let value = serde_json::from_str(&json).map_err(|e| {
            JobError::permanent(format!(
                "the result of the step `{name}` cannot be read back from its own JSON: {e}; \
                 return a value that JSON can represent"
            ))
        })?;
        Ok((json.into(), value))
    }

    /// Stores `value` as the step's result, together with `jobs`. Returns what later attempts will get.
    pub(super) async fn save<T>(
        &self,
        value: &T,
        jobs: Vec<NewJob>,
        tie: Tie,
    ) -> Result<T, JobError>
    where
        T: Serialize + DeserializeOwned,
    {
        let (json, value) = self.encode(value)?;
        self.send(SaveStep { jobs, tie, ..self.request(StepValue::Result(json.clone())) }).await?;
        self.finished(&json).await;
        Ok(value)
    }

    pub(super) fn request(&self, value: StepValue) -> SaveStep {
        SaveStep::new(self.cx.0.job.claim(), self.name, value)
    }

    /// Sends the step to the store, and turns a refusal into an error.
    pub(super) async fn send(&self, step: SaveStep) -> Result<Saved, JobError> {
        let name = self.name;
        lock(self.journal).sending(name);
        let refused =
            |reason| JobError::retry(format!("the step `{name}` was not stored, because {reason}"));
        match self.store.save(&self.cx.0.job, step).await {
            Ok(Saved::NotOwner) => Err(refused("this attempt no longer owns the job")),
            Ok(Saved::Cancelled) => Err(refused("a cancelled job cannot start children")),
            Ok(Saved::TooLarge) => Err(JobError::permanent(format!(
                "what the wait `{name}` has received exceeds the {} bytes that are left for the job's \
                 steps; store large results elsewhere and return a reference",
                lock(self.journal).room()
            ))),
            Ok(saved) => Ok(saved),
            Err(e) => Err(JobError::retry(format!("failed to store the step `{name}`: {e}"))),
        }
    }

    /// Checks that the handler's own transaction has stored the step with this result.
    #[cfg(feature = "postgres")]
    pub(super) async fn verify(&self, json: &str) -> Result<(), JobError> {
        let name = self.name;
        lock(self.journal).sending(name);
        let found = self.store.read(&self.cx.0.job, Some(name)).await.map_err(|e| {
            JobError::retry(format!("failed to check that the step `{name}` was committed: {e}"))
        })?;
        if !found.iter().any(|step| step.result.as_deref() == Some(json)) {
            // An automatic retry would repeat any writes that were committed without the statement.
            return Err(JobError::permanent(format!(
                "the step `{name}` returned a statement that was not committed; execute it in the \
                 step's transaction and commit that, and check the step's writes before you retry \
                 the job"
            )));
        }
        Ok(())
    }

    /// Notes that the step is stored with this result, and renews the job's attempts if it has used any.
    pub(super) async fn finished(&self, json: &Arc<str>) {
        lock(self.journal).stored(self.name);
        let attempt = &self.cx.0;
        let has_failed = attempt.job.attempt > 1 && !lock(self.journal).has_renewed;
        if has_failed && attempt.extensions.get::<RenewsAttempts>().is_some() {
            let step = self.request(StepValue::Result(json.clone()));
            let saved =
                self.store.save(&attempt.job, SaveStep { renews_attempts: true, ..step }).await;
            lock(self.journal).has_renewed |= saved.is_ok();
        }
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        lock(self.journal).leave(self.name);
    }
}

/// Deserializes the result that an earlier attempt has stored.
pub(super) fn decode<T: DeserializeOwned>(
    cx: &JobContext,
    name: &str,
    json: &str,
) -> Result<T, JobError> {
    serde_json::from_str(json).map_err(|e| {
        let error = format!(
            "the stored result of the step `{name}` cannot be decoded as {}: {e}; make the type \
             accept the stored result, or rename the step to run it again, and then retry the job",
            type_name::<T>()
        );
        undecodable(cx, &error)
    })
}

/// Returns the error for a stored step that another version of the handler might be able to read.
pub(super) fn undecodable(cx: &JobContext, error: &str) -> JobError {
    cx.0.steps.get().into_iter().for_each(|journal| lock(journal).is_undecodable = true);
    JobError::permanent(error)
}

pub(super) fn count_children(cx: &JobContext, name: &str, count: usize) -> Result<(), JobError> {
    cx.0.steps.get().map_or(Ok(()), |it| lock(it).count_children(name, count).map_err(refusal))
}

fn refusal(error: StepError) -> JobError {
    match error {
        StepError::InDoubt(_) => JobError::retry(error),
        _ => JobError::permanent(error),
    }
}

pub(super) fn lock(journal: &Mutex<Journal>) -> MutexGuard<'_, Journal> {
    journal.lock().unwrap_or_else(PoisonError::into_inner)
}
