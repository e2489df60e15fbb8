//! Pauses queues, limit keys and tenants, sets mesh-wide limits and drains nodes.

use meshwork_protocol::history::{Mark, MarkKind, Rollup};
use meshwork_protocol::id::{NameError, NodeId, QueueName};
use meshwork_protocol::store::inspect::census::ReadClock;
use meshwork_protocol::store::limits::changes::resolve;
use meshwork_protocol::store::limits::gates::Rules;
use meshwork_protocol::store::limits::pauses::{ListPauses, Pause, PauseChange, PauseGate};
use meshwork_protocol::store::limits::rules::{InvalidLimit, Limit, LimitStatus, LimitTarget};
use meshwork_protocol::store::{
    RequestDrain, SetLimit, SetPaused, StoreError, StoreResult, WasQueueUsed,
};

use super::Admin;
use crate::store::rollups::RollupWriter;

/// An error returned when a queue is paused or resumed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum QueueError {
    /// The queue name is invalid.
    #[error("queue: {0}")]
    BadName(#[from] NameError),
    /// The store request failed. The change may or may not have been applied, and it is safe to
    /// retry.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// An error returned when a mesh-wide limit is set or removed, or a limit key or tenant is paused or
/// resumed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LimitError {
    /// The pattern, the name or a value is invalid. Nothing was changed.
    #[error(transparent)]
    Invalid(#[from] InvalidLimit),
    /// The store request failed. The change may or may not have been applied, and it is safe to
    /// retry.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Admin<'_> {
    /// Pauses or resumes a queue, and returns whether that changed its state.
    pub async fn set_paused(self, queue: QueueName, is_paused: bool) -> StoreResult<bool> {
        let has_changed = self.store.call(SetPaused { queue: queue.clone(), is_paused }).await?;
        if has_changed && !is_paused {
            self.wake();
        }
        if !is_paused {
            self.edit_restored(|queues| _ = queues.remove(&queue)).await?;
        }
        Ok(has_changed)
    }

    /// Like [`set_paused`](Self::set_paused), for a name that a person has typed. Also returns `true`
    /// if the name may be misspelled, because the store knows of no job in that queue.
    pub async fn set_paused_checked(
        self,
        queue: QueueName,
        is_paused: bool,
    ) -> StoreResult<(bool, bool)> {
        let has_changed = self.set_paused(queue.clone(), is_paused).await?;
        // Ignore an error from this check, because the pause or resume is already committed.
        let is_unknown =
            (is_paused || !has_changed) && self.was_queue_used(queue).await == Ok(false);
        Ok((has_changed, is_unknown))
    }

    /// Returns whether the store knows of a job in `queue`.
    pub async fn was_queue_used(self, queue: QueueName) -> StoreResult<bool> {
        self.store.call(WasQueueUsed { queue }).await
    }

    /// Changes the values that `limit` names in the limit of `target`. Removes the limit if `limit` is
    /// `None`. Returns whether anything changed.
    pub async fn set_limit(
        self,
        target: LimitTarget,
        limit: Option<Limit>,
    ) -> Result<bool, LimitError> {
        target.check()?;
        let rules = self.limits(Some(0)).await?;
        let rules: Vec<_> = rules.into_iter().map(|it| (it.target, it.limit)).collect();
        let limit = limit.map(|change| resolve(&target, change, &rules)).transpose()?;
        let has_changed = self.store.call(SetLimit { target, limit, is_default: false }).await?;
        if has_changed {
            self.wake();
        }
        Ok(has_changed)
    }

    /// Reads the rules of mesh-wide limits, without the pauses.
    pub async fn limit_rules(self) -> StoreResult<Rules> {
        let mut rules = Rules::default();
        for LimitStatus { target, limit, is_default, .. } in self.limits(Some(0)).await? {
            rules.set(&SetLimit { target, limit: Some(limit), is_default });
        }
        Ok(rules)
    }

    /// Pauses or resumes a limit key or a tenant. Returns whether anything changed.
    pub async fn pause_gate(self, request: PauseGate) -> Result<bool, LimitError> {
        request.check()?;
        let is_resumed = request.change == PauseChange::Resume;
        let has_changed = self.store.call(request).await?;
        if has_changed && is_resumed {
            self.wake();
        }
        Ok(has_changed)
    }

    /// Lists the paused limit keys and tenants.
    pub async fn pauses(self) -> StoreResult<Vec<Pause>> {
        self.store.call(ListPauses).await
    }

    /// Adds a marker for an operator's action to the history charts, if `has_changed` is set.
    /// Errors are ignored, because the action has already been applied.
    pub async fn mark(self, has_changed: bool, text: impl Into<String>) {
        self.add_mark(has_changed, MarkKind::Action, text.into()).await;
    }

    /// Like [`mark`](Self::mark), for an action on jobs or on one actor.
    pub async fn mark_job(self, has_changed: bool, text: impl Into<String>) {
        self.add_mark(has_changed, MarkKind::Job, text.into()).await;
    }

    async fn add_mark(self, has_changed: bool, kind: MarkKind, text: String) {
        if has_changed && let Ok(at_ms) = self.store.call(ReadClock).await {
            let (mut writer, mut addition) = (RollupWriter::default(), Rollup::default());
            addition.at_ms = at_ms;
            addition.mark(Mark { at_ms, kind, text });
            writer.add(addition);
            writer.flush(self.store, at_ms).await.unwrap_or_default();
        }
    }

    /// Asks a node to shut down gracefully. Returns `false` if no running node has that name.
    pub async fn drain(self, node: &NodeId) -> StoreResult<bool> {
        self.store.call(RequestDrain { node: node.clone() }).await
    }
}
