//! Runs [serial chunks](meshwork_protocol::store::jobs::serial_chunks): the chunks of a batch handler whose jobs
//! share a serial key.
//!
//! The node has claimed only the first job of such a chunk, its *leader*. The other jobs are its
//! *followers*.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::{LocalBoxFuture, join_all};
use meshwork_actors::jobs::attempt::run_attempt;
use meshwork_actors::jobs::hooks::{Hooks, hooked};
use meshwork_actors::jobs::runner::{Attempt, HandlerRunner, Handlers};
use meshwork_actors::runtime::clock::Clock;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::dispatch::bounds::CHUNK_JOBS_MAX;
use meshwork_protocol::dispatch::executor::{ChunkPosition, ChunkRule};
use meshwork_protocol::fair::Sharing;
use meshwork_protocol::id::{HandlerName, JobId};
use meshwork_protocol::job::{AttemptEnd, ClaimedJob, HandlerRetries, JobSpec};
use meshwork_protocol::store::actors::state::StateKey;
use meshwork_protocol::store::jobs::serial_chunks::{
    CommitSerialChunk, Committed, ReadSerialChunk, may_follow,
};
use tokio::sync::watch;

use crate::handlers::store::{StepStore, call_for_tenant};

/// The state shared by all serial chunks of a node.
struct SerialChunks {
    /// The handlers inside their middleware.
    handlers: Arc<Handlers>,
    hooks: Hooks,
    sharing: Sharing,
    /// The jobs that recently failed in a chunk without being its first job. The store does not
    /// record those failures.
    failed: Mutex<VecDeque<JobId>>,
    exclusive_keys: Mutex<ExclusiveKeys>,
}

/// The serial keys that were recently running when a node crashed, each with the number of jobs
/// that must still run alone.
///
/// The store marks only the first job of a chunk as a crash suspect, but any job of that chunk
/// might be the cause.
#[derive(Default)]
struct ExclusiveKeys(VecDeque<(StateKey, usize)>);

impl ExclusiveKeys {
    /// Counts the start of a chunk with the serial key `key`. Returns `true` if its first job must
    /// run alone.
    fn must_run_alone(&mut self, key: &StateKey, is_suspect: bool, max_jobs: usize) -> bool {
        let at = self.0.iter().position(|(it, _)| it == key);
        let left = at.and_then(|at| self.0.remove(at)).map_or(0, |(_, left)| left);
        let left = if is_suspect { max_jobs } else { left };
        if left > 1 {
            self.0.push_front((key.clone(), left - 1));
            self.0.truncate(CHUNK_JOBS_MAX);
        }
        left > 0
    }
}

/// Returns `handlers`, with each batch handler in `rules` wrapped so that it runs serial chunks.
pub(crate) fn lead(
    handlers: Arc<Handlers>,
    rules: &BTreeMap<HandlerName, ChunkRule>,
    hooks: Hooks,
    sharing: Sharing,
) -> Arc<Handlers> {
    let mut all = Handlers::clone(&handlers);
    let (failed, exclusive_keys) = Default::default();
    let chunks = Arc::new(SerialChunks { handlers, hooks, sharing, failed, exclusive_keys });
    for (name, rule) in rules {
        let retries = chunks.handlers[name].retries();
        all.insert(
            name.clone(),
            Arc::new(SerialChunkRunner { chunks: chunks.clone(), rule: *rule, retries }),
        );
    }
    Arc::new(all)
}

struct SerialChunkRunner {
    chunks: Arc<SerialChunks>,
    rule: ChunkRule,
    retries: HandlerRetries,
}

impl HandlerRunner for SerialChunkRunner {
    fn run(&self, attempt: Attempt) -> LocalBoxFuture<'static, AttemptEnd> {
        let (chunks, rule) = (self.chunks.clone(), self.rule);
        Box::pin(async move {
            let store = attempt.extensions.get::<StepStore>();
            let Some(StepStore::Node(store)) = store.as_deref() else {
                unreachable!("a node runs it")
            };
            match StateKey::of(&attempt.job.spec) {
                None => chunks.attempt(attempt).await,
                Some(key) => chunks.chunk(store, &attempt, key, rule).await,
            }
        })
    }

    fn timeout(&self, _: &JobSpec) -> Option<Duration> {
        None
    }

    fn retries(&self) -> HandlerRetries {
        self.retries
    }

    fn chunk_rule(&self) -> Option<ChunkRule> {
        Some(self.rule)
    }
}

impl SerialChunks {
    /// Runs one attempt with an unlimited cancellation grace period, because the leader's outer
    /// attempt already enforces one.
    async fn attempt(&self, attempt: Attempt) -> AttemptEnd {
        run_attempt(self.handlers.clone(), attempt, Duration::MAX).await
    }

    /// Runs one job of the chunk that begins with `leader`.
    async fn run(
        &self,
        leader: &Attempt,
        job: Arc<ClaimedJob>,
        nth: usize,
        len: usize,
    ) -> AttemptEnd {
        let seat = Some(ChunkPosition { chunk: leader.job.claim(), nth, len });
        if Arc::ptr_eq(&job, &leader.job) {
            return self.attempt(Attempt { chunk_position: seat, ..leader.clone() }).await;
        }
        let attempt = Attempt {
            job,
            chunk_position: seat,
            cancelled: watch::channel(false).1,
            ..leader.clone()
        };
        hooked(&self.hooks, attempt.clone(), self.attempt(attempt)).await
    }

    /// Returns `true` if none of the node's rate limits applies to `job`. Only such a job can join
    /// another job's serial chunk, because joining bypasses the dispatcher, which enforces the
    /// rates.
    fn is_unmetered(&self, job: &JobSpec) -> bool {
        let of_handler = self.sharing.handlers.get(&job.handler);
        of_handler.is_none_or(|it| it.rate.is_none())
            && self.sharing.tenants.of(&job.tenant).limits().rate.is_none()
    }

    /// Runs a serial chunk, and commits the jobs before the first failure. The rest run again
    /// later, so that the jobs of the serial key stay in order.
    async fn chunk(
        &self,
        store: &StoreHandle,
        leader: &Attempt,
        key: StateKey,
        rule: ChunkRule,
    ) -> AttemptEnd {
        let own = &leader.job.spec;
        let failed = || self.failed.lock().unwrap_or_else(PoisonError::into_inner);
        let exclusive_keys = || self.exclusive_keys.lock().unwrap_or_else(PoisonError::into_inner);
        let is_suspect =
            exclusive_keys().must_run_alone(&key, leader.job.is_suspect, rule.max_jobs);
        let has_failed = leader.job.attempt > 1 || is_suspect || failed().contains(&own.id);
        let concurrency = self.sharing.handlers.get(&own.handler).and_then(|it| it.concurrency);
        let size = concurrency.map_or(rule.max_jobs, |it| rule.max_jobs.min(it as usize));
        // A job that has failed runs alone. Otherwise each of its retries would also rerun the jobs
        // behind it.
        let max = if has_failed || own.runs_once() { 0 } else { size.saturating_sub(1) };
        let (_, next) = store
            .read_chunk
            .call_for(
                Some(own.tenant.clone()),
                ReadSerialChunk { max, ..ReadSerialChunk::state(key) },
            )
            .await
            .unwrap_or_default();
        let may_join = |job: &Arc<JobSpec>| {
            job.handler == own.handler && may_follow(own, job) && self.is_unmetered(job)
        };
        let jobs: Vec<_> = next
            .into_iter()
            .take_while(may_join)
            .map(ClaimedJob::unclaimed)
            .map(Arc::new)
            .collect();
        let (all, began) = ([&leader.job].into_iter().chain(&jobs).enumerate(), Clock.now());
        let mut ends =
            join_all(all.map(|(nth, job)| self.run(leader, job.clone(), nth, jobs.len() + 1)))
                .await;
        let (first, ran) = (ends.remove(0), Clock.now().saturating_since(began));
        let succeeded = jobs.into_iter().zip(ends).map_while(|(job, end)| match end {
            AttemptEnd::Succeeded(result) => Some((job, result, ran)),
            _ => {
                failed().push_front(job.spec.id);
                failed().truncate(CHUNK_JOBS_MAX);
                None
            }
        });
        let mut followers: Vec<_> = succeeded.collect();
        let (AttemptEnd::Succeeded(result), false) = (first.clone(), followers.is_empty()) else {
            return first;
        };
        let commit = CommitSerialChunk {
            leader: Some((leader.job.claim(), result.clone())),
            followers: followers
                .iter()
                .map(|(job, result, _)| (job.spec.id, result.clone()))
                .collect(),
            ..CommitSerialChunk::default()
        };
        let Ok(Committed::Done { skipped }) =
            call_for_tenant(&store.commit_chunk, Some(&own.tenant), commit).await
        else {
            return first;
        };
        followers.retain(|(job, ..)| !skipped.contains(&job.spec.id));
        AttemptEnd::Led { result, followers }
    }
}

#[cfg(test)]
mod tests {
    use meshwork_protocol::id::Tenant;

    use super::*;

    #[test]
    fn after_a_crash_only_the_jobs_of_the_interrupted_chunk_run_one_at_a_time() {
        let [crashed, other] =
            ["a", "b"].map(|key| StateKey { tenant: Tenant::default_tenant(), key: key.into() });
        for max_jobs in [1, 2, 10] {
            let mut exclusive_keys = ExclusiveKeys::default();
            for nth in 0..12 {
                assert_eq!(
                    exclusive_keys.must_run_alone(&crashed, nth == 0, max_jobs),
                    nth < max_jobs
                );
                assert!(!exclusive_keys.must_run_alone(&other, false, max_jobs));
            }
            assert!(exclusive_keys.0.is_empty());
        }
    }
}
