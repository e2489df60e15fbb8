//! Deletes departed nodes, and deletes finished jobs ahead of their retention period.

use std::pin::pin;
use std::time::Duration;

use actix_rt::time::timeout;
use meshwork_protocol::job::JobState;
use meshwork_protocol::store::bounds::PRUNE_MAX;
use meshwork_protocol::store::jobs::retention::policy::Periods;
use meshwork_protocol::store::jobs::retention::requests::{ListEnded, PruneListed};
use meshwork_protocol::store::{ForgetNodes, Prune, Shrink, StoreResult};

use super::Admin;

/// The pause between two pruning batches, which lets nodes use the store.
const PRUNE_PAUSE: Duration = Duration::from_millis(5);

/// The jobs that an operator wants to delete.
#[derive(Clone, Copy, Debug, Default)]
pub struct PruneOptions<'a> {
    /// The final states to select.
    pub states: &'a [JobState],
    /// The minimum time since a job finished.
    pub age: Duration,
    /// Whether to include jobs that the retention rules keep forever.
    pub includes_kept: bool,
    /// Whether to count the jobs without deleting them. The count can include jobs that are still
    /// needed.
    pub is_dry_run: bool,
}

/// The counts of [`Admin::prune`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pruned {
    /// The number of jobs that were deleted, or that a dry run has selected.
    pub removed: usize,
    /// The number of jobs that are old enough to delete, but that the retention rules keep forever.
    pub kept: usize,
}

impl Admin<'_> {
    /// Deletes finished jobs, and frees their disk space.
    ///
    /// `counts` is updated after each batch, so it is valid even if a later batch fails. If `stop`
    /// completes, pruning ends after the current batch and returns `stop`'s output.
    pub async fn prune<T>(
        self,
        pruning: PruneOptions<'_>,
        counts: &mut Pruned,
        stop: impl Future<Output = T>,
    ) -> StoreResult<Option<T>> {
        let mut stop = pin!(stop);
        let states = [JobState::Succeeded, JobState::Cancelled, JobState::Dead].into_iter();
        for state in states.filter(|it| pruning.states.contains(it)) {
            let (mut next_ms, mut is_shrinking) = (Some(0), false);
            while is_shrinking || next_ms.is_some() {
                if let (false, Some(from_ms)) = (is_shrinking, next_ms) {
                    next_ms = self.prune_batch(pruning, state, from_ms, counts).await?;
                }
                is_shrinking = !pruning.is_dry_run && self.store.call(Shrink).await?;
                if let Ok(reason) = timeout(PRUNE_PAUSE, &mut stop).await {
                    return Ok(Some(reason));
                }
            }
        }
        Ok(None)
    }

    /// Prunes one batch. Returns the completion time at which the next batch starts, or `None` if
    /// this batch was the last.
    async fn prune_batch(
        self,
        pruning: PruneOptions<'_>,
        state: JobState,
        from_ms: u64,
        counts: &mut Pruned,
    ) -> StoreResult<Option<u64>> {
        let (age, max) = (pruning.age, PRUNE_MAX);
        let periods = if pruning.includes_kept {
            Periods::default()
        } else {
            self.retention_periods().await?
        };
        if !pruning.is_dry_run && !periods.keeps_some(state) {
            let removed = self.store.call(Prune { state, age, max }).await?;
            counts.removed += removed;
            return Ok((removed >= max).then_some(from_ms));
        }
        let mut listed = self.store.call(ListEnded { state, age, from_ms, max }).await?;
        // Drop jobs that precede the cursor. The store lists from the beginning if the cursor is in
        // the future.
        listed.retain(|job| job.finished_ms >= from_ms);
        let Some(until_ms) = listed.last().map(|job| job.finished_ms) else { return Ok(None) };
        let jobs: Vec<_> =
            listed.iter().filter(|job| !periods.keeps(state, job)).map(|job| job.id).collect();
        counts.kept += listed.len() - jobs.len();
        for jobs in jobs.chunks(max) {
            counts.removed += if pruning.is_dry_run {
                jobs.len()
            } else {
                self.store.call(PruneListed { state, until_ms, jobs: jobs.to_vec() }).await?.len()
            };
        }
        Ok((listed.len() >= max).then_some(until_ms + 1))
    }

    /// Deletes the nodes that left long ago and that nothing refers to. Returns their number.
    pub async fn prune_nodes(self) -> StoreResult<usize> {
        self.store.call(ForgetNodes).await
    }
}
