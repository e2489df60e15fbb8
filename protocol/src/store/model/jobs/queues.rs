//! Implements pausing, resuming and listing queues for the in-memory table.

use std::collections::BTreeMap;

use crate::id::{JobId, QueueName};
use crate::job::handlers::HandlerSet;
use crate::sort::CollectOrdered;
use crate::store::clock::StoreTime;
use crate::store::error::StoreResult;
use crate::store::jobs::queues::{
    HandlerQueue, ListQueues, QueueStatus, SetPaused, WasQueueUsed, of_handler,
};
use crate::store::model::{Apply, JobTable};

impl JobTable {
    /// Returns `true` if `queue` is paused. `None` is the default queue, as in
    /// [`Terms::queue`](crate::job::Terms::queue).
    pub(crate) fn is_paused(&self, queue: Option<&QueueName>) -> bool {
        !self.paused.is_empty()
            && match queue {
                Some(queue) => self.paused.contains_key(queue),
                None => self.paused.contains_key(&QueueName::default_queue()),
            }
    }

    /// Returns `true` if a node with `handlers` serves the lane's queue, and the queue is not
    /// paused.
    pub(crate) fn may_claim(&self, handlers: &HandlerSet, of: &HandlerQueue) -> bool {
        handlers.serves(of.queue.as_ref()) && !self.is_paused(of.queue.as_ref())
    }

    /// Returns `true` if the job's queue is paused.
    pub fn is_in_paused_queue(&self, job: &JobId) -> bool {
        let row = self.seqs.get(job).and_then(|seq| self.rows.get(seq));
        row.is_some_and(|row| self.is_paused(row.spec.terms.queue.as_ref()))
    }

    /// Returns the lanes of these handlers that have claimable due jobs, each with its highest
    /// priority.
    pub(crate) fn levels(&self, handlers: &HandlerSet) -> Vec<(&HandlerQueue, i16)> {
        let due = handlers.names().flat_map(|name| of_handler(&self.due, name));
        let due = due.filter(|(of, _)| self.may_claim(handlers, of));
        due.filter_map(|(of, due)| Some((of, due.highest()?))).collect()
    }
}

impl Apply<SetPaused> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &SetPaused) -> StoreResult<bool> {
        if m.is_paused == self.paused.contains_key(&m.queue) {
            return Ok(false);
        }
        if m.is_paused {
            self.paused.insert(m.queue.clone(), now.unix_ms);
        } else {
            self.paused.remove(&m.queue);
            self.edges.released.get_or_insert(i16::MIN);
        }
        Ok(true)
    }
}

impl Apply<WasQueueUsed> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &WasQueueUsed) -> StoreResult<bool> {
        let named = Some(&m.queue).filter(|queue| queue.as_str() != QueueName::DEFAULT);
        Ok(named.is_none() || self.rows.values().any(|row| row.spec.terms.queue.as_ref() == named))
    }
}

impl Apply<ListQueues> for JobTable {
    fn apply(&mut self, _: StoreTime, ListQueues: &ListQueues) -> StoreResult<Vec<QueueStatus>> {
        let mut waiting: BTreeMap<QueueName, u64> =
            self.paused.keys().map(|queue| (queue.clone(), 0)).collect_ordered();
        let due = self.due.iter().map(|(of, jobs)| (of, jobs.len()));
        let later = self.later.iter().map(|(of, jobs)| (of, jobs.len()));
        let behind = self.behind.iter().map(|(of, jobs)| (of, jobs.len()));
        for (of, jobs) in due.chain(later).chain(behind) {
            let queue = of.queue.clone().unwrap_or_else(QueueName::default_queue);
            *waiting.entry(queue).or_default() += jobs as u64;
        }
        let status = |(queue, waiting)| {
            let paused_ms = self.paused.get(&queue).copied();
            QueueStatus { queue, paused_ms, waiting }
        };
        Ok(waiting.into_iter().map(status).collect())
    }
}
