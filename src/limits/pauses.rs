//! Pauses limit keys and tenants, through a [`MeshHandle`] or from a handler.

use std::fmt::Display;
use std::time::Duration;

use meshwork_actors::admin::LimitError;
use meshwork_protocol::id::Tenant;
use meshwork_protocol::store::StoreError;
use meshwork_protocol::store::limits::pauses::{Pause, PauseChange, PauseGate};

use crate::{JobContext, JobError, MeshHandle};

impl MeshHandle {
    /// Stops all nodes from starting jobs with the [limit key](crate::Enqueue::limit) `key`, for `time`
    /// or, with `None`, until the key is [resumed](Self::resume_limit_key).
    ///
    /// Running jobs continue, and so do the few that were just about to start. New jobs are accepted,
    /// and wait. The key needs no limit. A pause never shortens an earlier one, so this returns `false`
    /// if the key is already paused for at least as long.
    ///
    /// In a handler, prefer [`JobContext::pause_key_and_snooze`].
    ///
    /// # Errors
    ///
    /// Returns [`LimitError`] if the key is invalid or ends with `*`, if `time` exceeds 365 days, or if
    /// the store request fails.
    ///
    /// # Examples
    ///
    /// ```
    /// # async fn example(mesh: meshwork::Mesh) -> Result<(), meshwork::limits::LimitError> {
    /// mesh.pause_limit_key("partner/acme", std::time::Duration::from_secs(30)).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn pause_limit_key(
        &self,
        key: &str,
        time: impl Into<Option<Duration>>,
    ) -> Result<bool, LimitError> {
        self.pause_gate(PauseGate::key(key, PauseChange::pause(time.into()))).await
    }

    /// Ends the pause of a limit key. Returns `false` if the key was not paused.
    ///
    /// A job that has snoozed still waits for the end of its snooze.
    ///
    /// # Errors
    ///
    /// Returns [`LimitError`] if the key is invalid or ends with `*`, or if the store request fails.
    pub async fn resume_limit_key(&self, key: &str) -> Result<bool, LimitError> {
        self.pause_gate(PauseGate::key(key, PauseChange::Resume)).await
    }

    /// Stops all nodes from starting a tenant's jobs and its actors' messages, for `time` or, with
    /// `None`, until the tenant is [resumed](Self::resume_tenant).
    ///
    /// The pause works like [that of a limit key](Self::pause_limit_key). Returns `false` if the tenant
    /// is already paused for at least as long.
    ///
    /// # Errors
    ///
    /// Returns [`LimitError`] if the name ends with `*`, if `time` exceeds 365 days, or if the store
    /// request fails.
    ///
    /// # Examples
    ///
    /// ```
    /// # async fn example(mesh: meshwork::Mesh) -> Result<(), Box<dyn std::error::Error>> {
    /// let acme = meshwork::Tenant::new("acme")?;
    /// mesh.pause_tenant(&acme, None).await?;
    /// mesh.resume_tenant(&acme).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn pause_tenant(
        &self,
        tenant: &Tenant,
        time: impl Into<Option<Duration>>,
    ) -> Result<bool, LimitError> {
        self.pause_gate(PauseGate::tenant(tenant, PauseChange::pause(time.into()))).await
    }

    /// Ends the pause of a tenant. Returns `false` if the tenant was not paused.
    ///
    /// # Errors
    ///
    /// Returns [`LimitError`] if the name ends with `*`, or if the store request fails.
    pub async fn resume_tenant(&self, tenant: &Tenant) -> Result<bool, LimitError> {
        self.pause_gate(PauseGate::tenant(tenant, PauseChange::Resume)).await
    }

    /// Lists the paused limit keys and tenants, sorted by scope and name.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError`] if the store request fails.
    pub async fn pauses(&self) -> Result<Vec<Pause>, StoreError> {
        self.backend.admin()?.pauses().await
    }

    async fn pause_gate(&self, request: PauseGate) -> Result<bool, LimitError> {
        self.backend.admin()?.pause_gate(request).await
    }
}

impl JobContext {
    /// [Pauses](MeshHandle::pause_limit_key) the limit key `key` on all nodes for `time`, and returns an
    /// error that [snoozes](JobError::snooze) the job for as long.
    ///
    /// Use this when a service answers with status 429. The pause is stored before the job frees its
    /// permit, so the next job does not run into the same refusal.
    ///
    /// The error is a snooze even if the pause fails. Its reason then says so. A context from
    /// [`testing::context`](crate::testing::context()) pauses nothing.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # use std::time::Duration;
    /// # async fn example(cx: JobContext, status: u16, retry_after: Duration) -> Result<(), JobError> {
    /// if status == 429 {
    ///     return Err(cx.pause_key_and_snooze("llm/tokens", retry_after, "rate limited").await);
    /// }
    /// # Ok(()) }
    /// ```
    #[doc(alias = "429", alias = "rate_limited")]
    pub async fn pause_key_and_snooze(
        &self,
        key: &str,
        time: Duration,
        reason: impl Display,
    ) -> JobError {
        let mut note = String::new();
        if let Ok(mesh) = self.mesh()
            && let Err(error) = mesh.pause_limit_key(key, time).await
        {
            note = format!(" (failed to pause the limit key: {error})");
        }
        JobError::snooze(time, format!("{reason}{note}"))
    }

    /// Calls [`pause_key_and_snooze`](Self::pause_key_and_snooze) with this job's only limit key.
    ///
    /// If the job has several limit keys or none, this pauses nothing. The error still snoozes the job,
    /// and its reason says why no key was paused.
    pub async fn pause_and_snooze(&self, time: Duration, reason: impl Display) -> JobError {
        let keys = Vec::from_iter(self.0.job.spec.terms.limit_keys());
        let note = match keys[..] {
            [key] => return self.pause_key_and_snooze(key, time, reason).await,
            _ if self.mesh().is_err() => "",
            [] => " (the job has no limit key to pause)",
            _ => " (the job has several limit keys; to pause one, use pause_key_and_snooze)",
        };
        JobError::snooze(time, format!("{reason}{note}"))
    }
}
