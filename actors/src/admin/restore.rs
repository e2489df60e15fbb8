//! Pauses and resumes a store that was [restored](meshwork_protocol::store::restore) from a backup.

use std::collections::BTreeSet;

use meshwork_protocol::id::{JobId, QueueName};
use meshwork_protocol::store::flows::compensation::DropCompensations;
use meshwork_protocol::store::{
    JobQuery, JobStatus, ReadSchedules, StoreError, StoreResult, restore,
};

use super::Admin;

impl Admin<'_> {
    /// Lists the queues that a restore has paused, and that are still paused.
    pub async fn restored_queues(self) -> StoreResult<BTreeSet<QueueName>> {
        restore::decode(&self.actor_row(restore::key()).await?.state)
    }

    /// Pauses a store that has just been restored, if it has unfinished jobs or schedules. Returns whether
    /// it has. A PostgreSQL dump does this by itself.
    pub async fn pause_restored(self) -> StoreResult<bool> {
        let mut unfinished = JobQuery::default();
        unfinished.statuses = JobStatus::ALL.into_iter().filter(|it| !it.is_final()).collect();
        let mut pages = self.pages(unfinished);
        let mut has_work = self.store.call(ReadSchedules::first(0)).await?.has_schedules;
        while !has_work {
            let Some(jobs) = pages.next(1).await? else { return Ok(false) };
            has_work = !jobs.is_empty();
        }
        let known = self.queues().await?.into_iter().map(|it| it.queue);
        let mut paused = Vec::new();
        for queue in known.chain([QueueName::default_queue()]) {
            if self.set_paused(queue.clone(), true).await? {
                paused.push(queue);
            }
        }
        self.edit_restored(|queues| queues.extend(paused.iter().cloned())).await.map(|()| true)
    }

    /// Resumes the queues that a restore has paused, and returns them.
    pub async fn resume_restored(self) -> StoreResult<BTreeSet<QueueName>> {
        let queues = self.restored_queues().await?;
        for queue in &queues {
            self.set_paused(queue.clone(), false).await?;
        }
        Ok(queues)
    }

    /// Drops the compensations that unfinished flows and their descendants have registered.
    pub async fn drop_compensations(self, jobs: Vec<JobId>) -> StoreResult<()> {
        self.store.call(DropCompensations { jobs }).await
    }

    pub(super) async fn edit_restored(
        self,
        edit: impl Fn(&mut BTreeSet<QueueName>),
    ) -> StoreResult<()> {
        const TRIES_MAX: usize = 16;
        for _ in 0..TRIES_MAX {
            let old = self.state(restore::key()).await?;
            let before = restore::decode(&old)?;
            let mut queues = before.clone();
            edit(&mut queues);
            let new = restore::encode(&old, &queues, fastrand::i64(..));
            if queues == before || self.swap_state(restore::key(), &old, new).await?.is_ok() {
                return Ok(());
            }
        }
        Err(StoreError::Busy("other processes keep resuming queues".into()))
    }
}
