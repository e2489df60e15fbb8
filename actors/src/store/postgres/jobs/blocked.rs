//! Paces retries of inserts that are blocked by an application's open transaction, so that they do
//! not delay other requests.
//!
//! Waiting for a locked unique key or job id occupies a connection, so blocked inserts poll
//! instead. Among inserts with the same keys, only the first polls, and the rest proceed together
//! once it succeeds. The inserts' first retries occupy the connection for at most a quarter of the
//! time, and their later retries for at most another quarter.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use actix_rt::time::{Instant, sleep};
use meshwork_protocol::store::{Insert, StoreError, StoreResult};
use meshwork_protocol::time::backoff::backoff;
use tokio::sync::{Mutex as AsyncMutex, oneshot};
use tokio::time::timeout_at;

use crate::store::postgres::bounds::{KEY_LOCK_WAIT, LOCK_WAIT};
use crate::store::postgres::request_queue::PendingRequest;
use crate::store::postgres::session::LOCK_TIMEOUT;

/// A retry of a blocked insert. If the insert is still blocked, it is sent back through `again`.
pub(crate) struct InsertProbe {
    pub(crate) asked: PendingRequest<Insert>,
    pub(crate) again: oneshot::Sender<PendingRequest<Insert>>,
}

/// A queue of inserts that wait for the same unique keys or job ids. The value becomes `true` once
/// the first insert is no longer blocked.
type WaitQueue = AsyncMutex<bool>;

/// The blocked inserts of a store.
#[derive(Default)]
pub(crate) struct BlockedInserts {
    /// The wait queues, indexed by the hash of their inserts' keys.
    wait_queues: Mutex<HashMap<u64, Weak<WaitQueue>>>,
    /// Paces each insert's first retry, separately from later retries. An insert may have failed
    /// only because it shared an exchange with a blocked insert, so it should not queue behind
    /// inserts that are known to be blocked.
    first_tries: AsyncMutex<()>,
    later_tries: AsyncMutex<()>,
}

impl BlockedInserts {
    /// Returns `true` if another insert with the same keys is blocked, which means that `insert`
    /// would be blocked too.
    pub(crate) fn has_wait_queue(&self, insert: &Insert) -> bool {
        let wait_queues = self.wait_queues.lock().unwrap_or_else(PoisonError::into_inner);
        !wait_queues.is_empty()
            && wait_queues
                .get(&keys(insert))
                .is_some_and(|wait_queue| wait_queue.strong_count() > 0)
    }

    /// Resubmits an insert through `submit` until it completes or its deadline passes.
    ///
    /// If an earlier insert has found the same keys unlocked, returns this insert so that the
    /// caller can batch it into an exchange. If each insert took its own round trip, those at the
    /// end of a long queue would miss their deadlines.
    pub(crate) async fn retry(
        &self,
        asked: PendingRequest<Insert>,
        submit: impl Fn(InsertProbe),
    ) -> Option<PendingRequest<Insert>> {
        let (keys, deadline) = (keys(&asked.request), asked.deadline);
        let wait_queue = self.wait_queue(keys);
        let mut is_free = wait_queue.lock().await;
        if *is_free {
            return Some(asked);
        }
        let mut asked = Some(asked);
        let probe = async || {
            if let Some(blocked) = asked.take() {
                let (again, returned) = oneshot::channel();
                submit(InsertProbe { asked: blocked, again });
                asked = returned.await.ok();
            }
            asked.is_none().then_some(())
        };
        if let Err(error) = self.poll(deadline, probe).await
            && let Some(asked) = asked
        {
            asked.answer(Err(error));
        }
        if Instant::now() < deadline {
            *is_free = true;
            self.wait_queues.lock().unwrap_or_else(PoisonError::into_inner).remove(&keys);
        }
        None
    }

    /// Repeats an attempt that may be blocked, until it returns a value or `deadline` passes.
    pub(crate) async fn poll<T>(
        &self,
        deadline: Instant,
        mut attempt: impl AsyncFnMut() -> Option<T>,
    ) -> StoreResult<T> {
        let mut tries = 0;
        loop {
            let pacer = if tries == 0 { &self.first_tries } else { &self.later_tries };
            let (probing, began) = (timeout_at(deadline, pacer.lock()).await, Instant::now());
            // After the deadline, waiting for the pacer or the connection would delay the inserts
            // behind this one, so their waits would add up.
            if probing.is_err() || began >= deadline {
                return Err(StoreError::Failed(LOCK_TIMEOUT.into()));
            }
            if let Some(value) = attempt().await {
                return Ok(value);
            }
            sleep(3 * began.elapsed().min(LOCK_WAIT)).await;
            drop(probing);
            sleep(backoff(KEY_LOCK_WAIT, tries, LOCK_WAIT).mul_f64(fastrand::f64())).await;
            tries += 1;
        }
    }

    fn wait_queue(&self, keys: u64) -> Arc<WaitQueue> {
        let mut wait_queues = self.wait_queues.lock().unwrap_or_else(PoisonError::into_inner);
        wait_queues.get(&keys).and_then(Weak::upgrade).unwrap_or_else(|| {
            wait_queues.retain(|_, wait_queue| wait_queue.strong_count() > 0);
            let wait_queue = Arc::default();
            wait_queues.insert(keys, Arc::downgrade(&wait_queue));
            wait_queue
        })
    }
}

/// Hashes the unique keys of an insert. If the insert has no unique keys, hashes its job ids
/// instead.
fn keys(insert: &Insert) -> u64 {
    let mut hasher = DefaultHasher::new();
    let specs = || insert.jobs.iter().map(|job| &job.spec);
    let mut unique = specs().filter(|spec| spec.terms.unique.is_some()).peekable();
    if unique.peek().is_none() {
        specs().for_each(|spec| spec.id.hash(&mut hasher));
    }
    unique.for_each(|spec| (&spec.handler, &spec.tenant, &spec.terms.unique).hash(&mut hasher));
    hasher.finish()
}
