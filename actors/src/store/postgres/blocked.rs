//! Paces retries of inserts that are blocked by an application's open transaction, so that they do
//! not delay other requests.
//!
//! Waiting for a key in PostgreSQL occupies a connection, so blocked inserts poll instead. Among
//! inserts with the same keys, only the first polls, and the rest proceed together once it
//! succeeds. First tries use at most a quarter of the time, and so do later tries.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use actix_rt::time::{Instant, sleep};
use meshwork_protocol::backoff::backoff;
use meshwork_protocol::store::Insert;
use tokio::sync::{Mutex as Turn, oneshot};

use super::requests::Pending;
use crate::store::limits::{KEY_LOCK_WAIT, LOCK_WAIT};

/// A retry of a blocked insert. If the insert is still blocked, it is sent back through `again`.
pub(super) struct Probe {
    pub(super) asked: Pending<Insert>,
    pub(super) again: oneshot::Sender<Pending<Insert>>,
}

/// A queue of inserts that wait for the same keys. The value becomes `true` once the first insert
/// is no longer blocked.
type Line = Turn<bool>;

/// The blocked inserts of a store.
#[derive(Default)]
pub(super) struct Blocked {
    /// The wait queues, indexed by the hash of their inserts' keys.
    lines: Mutex<HashMap<u64, Weak<Line>>>,
    /// Paces first tries separately. An insert may have failed only because it shared an exchange
    /// with a blocked insert, so it should not queue behind inserts that are known to be blocked.
    first_tries: Turn<()>,
    later_tries: Turn<()>,
}

impl Blocked {
    /// Returns `true` if an insert with the same keys is blocked, so that this one would be too.
    pub(super) fn has_line(&self, insert: &Insert) -> bool {
        let lines = self.lines.lock().unwrap_or_else(PoisonError::into_inner);
        !lines.is_empty() && lines.get(&keys(insert)).is_some_and(|line| line.strong_count() > 0)
    }

    /// Resubmits an insert through `submit` until it completes or its deadline passes.
    ///
    /// If an earlier insert has found the keys free, returns this insert so that the caller can
    /// batch it into an exchange. With one round trip per insert, a long queue would miss its
    /// deadlines.
    pub(super) async fn retry(
        &self,
        asked: Pending<Insert>,
        submit: impl Fn(Probe),
    ) -> Option<Pending<Insert>> {
        let (keys, deadline) = (keys(&asked.request), asked.deadline);
        let line = self.line(keys);
        let mut is_free = line.lock().await;
        if *is_free {
            return Some(asked);
        }
        let mut asked = Some(asked);
        let probe = async || {
            if let Some(blocked) = asked.take() {
                let (again, returned) = oneshot::channel();
                submit(Probe { asked: blocked, again });
                asked = returned.await.ok();
            }
            asked.is_none().then_some(())
        };
        self.poll(probe).await;
        if Instant::now() < deadline {
            *is_free = true;
            self.lines.lock().unwrap_or_else(PoisonError::into_inner).remove(&keys);
        }
        None
    }

    /// Repeats an attempt that may be blocked, until it returns a value.
    pub(super) async fn poll<T>(&self, mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
        let mut tries = 0;
        loop {
            let turn = if tries == 0 { &self.first_tries } else { &self.later_tries };
            let (probing, began) = (turn.lock().await, Instant::now());
            if let Some(value) = attempt().await {
                return value;
            }
            sleep(3 * began.elapsed().min(LOCK_WAIT)).await;
            drop(probing);
            sleep(backoff(KEY_LOCK_WAIT, tries, LOCK_WAIT).mul_f64(fastrand::f64())).await;
            tries += 1;
        }
    }

    fn line(&self, keys: u64) -> Arc<Line> {
        let mut lines = self.lines.lock().unwrap_or_else(PoisonError::into_inner);
        lines.get(&keys).and_then(Weak::upgrade).unwrap_or_else(|| {
            lines.retain(|_, line| line.strong_count() > 0);
            let line = Arc::default();
            lines.insert(keys, Arc::downgrade(&line));
            line
        })
    }
}

/// Hashes the unique keys of an insert, or its ids if it has none.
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
