//! The set of handlers that a node runs, and the digest that identifies this set to other nodes.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use indexmap::IndexMap;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

use crate::id::{HandlerName, QueueName};
use crate::job::JobSpec;
use crate::job::defaults::HandlerDefaults;
use crate::job::queue::{HandlerQueue, QueueSet, queue_name};
use crate::sort::{CollectOrdered, IntoSorted};

/// The maximum number of handlers on one node. A claim has to check the jobs of each handler.
/// Gossip is unaffected, because it carries only a digest.
pub const HANDLERS_MAX: usize = 4_096;

/// A fixed-size digest that identifies a [`HandlerSet`] in a member's record.
///
/// The digest is 63 bits of an `xxh3_64` hash. The input is the sorted handler names, each followed
/// by a zero byte, and then any queue names, each between the bytes 1 and 0. The digest of the
/// empty set is 0. Each node stores its full set in the store when it registers.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct HandlersDigest(pub u64);

impl fmt::Display for HandlersDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// The error returned when a node has more than [`HANDLERS_MAX`] handlers. Contains the number of
/// handlers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0} handlers are registered, but a node can have at most {HANDLERS_MAX}")]
pub struct TooManyHandlers(pub usize);

/// The handlers that a node runs, at most [`HANDLERS_MAX`], and the queues in which it runs them. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HandlerSet {
    names: Arc<BTreeSet<HandlerName>>,
    /// Empty if the node serves every queue.
    queues: Arc<QueueSet>,
    /// Each handler's defaults. Present only in a node's own set, and not part of the digest.
    defaults: Arc<IndexMap<HandlerName, HandlerDefaults>>,
    digest: HandlersDigest,
}

impl HandlerSet {
    /// Creates a set of the handlers in `names`.
    ///
    /// # Errors
    /// Returns [`TooManyHandlers`] if there are more than [`HANDLERS_MAX`].
    pub fn new(names: impl IntoIterator<Item = HandlerName>) -> Result<Self, TooManyHandlers> {
        let names: BTreeSet<HandlerName> = names.into_iter().collect_ordered();
        if names.len() > HANDLERS_MAX {
            return Err(TooManyHandlers(names.len()));
        }
        let digest = digest_of(&names, &QueueSet::new());
        Ok(Self { names: names.into(), queues: Arc::default(), defaults: Arc::default(), digest })
    }

    /// Restricts the set to `queues`. An empty `queues` means all queues.
    #[must_use]
    pub fn in_queues(self, queues: QueueSet) -> Self {
        if self.names.is_empty() {
            return self;
        }
        Self { digest: digest_of(&self.names, &queues), queues: queues.into(), ..self }
    }

    /// Returns the handlers for which `is_wanted` holds, in the same queues.
    #[must_use]
    pub fn only(&self, is_wanted: impl Fn(&HandlerName) -> bool) -> Self {
        let names = self.names.iter().filter(|name| is_wanted(name)).cloned().collect_ordered();
        Self { digest: digest_of(&names, &self.queues), names: names.into(), ..self.clone() }
    }

    /// Returns the names of the queues that the set is restricted to, or `None` if it serves all.
    pub fn queues(&self) -> Option<Vec<&str>> {
        let names = self.queues.iter().map(|queue| queue_name(queue.as_ref()));
        (!self.queues.is_empty()).then(|| names.collect())
    }

    /// Returns `true` if the set serves `queue`. An unrestricted set serves every queue.
    pub fn serves(&self, queue: Option<&QueueName>) -> bool {
        self.queues.is_empty() || self.queues.contains(&queue.cloned())
    }

    /// Returns `true` if the set serves every queue that `other` serves.
    pub fn serves_queues_of(&self, other: &Self) -> bool {
        self.queues.is_empty() || (!other.queues.is_empty() && other.queues.is_subset(&self.queues))
    }

    /// Returns `true` if the set has the job's handler and serves its queue.
    pub fn runs(&self, job: &JobSpec) -> bool {
        self.contains(&job.handler) && self.serves(job.terms.queue.as_ref())
    }

    /// Returns `true` if the set has the handler and serves the queue.
    pub fn runs_in(&self, of: &HandlerQueue) -> bool {
        self.contains(&of.handler) && self.serves(of.queue.as_ref())
    }

    /// Sets the handlers' default options, which the node writes to the store when it registers.
    #[must_use]
    pub fn with_defaults(self, defaults: IndexMap<HandlerName, HandlerDefaults>) -> Self {
        Self { defaults: defaults.into_sorted().into(), ..self }
    }

    /// Returns each handler with its defaults, in the order of their names.
    pub fn defaults(&self) -> impl Iterator<Item = (&HandlerName, HandlerDefaults)> {
        self.names.iter().map(|name| (name, self.defaults.get(name).cloned().unwrap_or_default()))
    }

    pub(crate) fn defaults_of(&self, handler: &HandlerName) -> Option<&HandlerDefaults> {
        self.defaults.get(handler)
    }

    /// Returns the set's digest.
    pub fn digest(&self) -> HandlersDigest {
        self.digest
    }

    /// Returns `true` if the set contains `handler`.
    pub fn contains(&self, handler: &HandlerName) -> bool {
        self.names.contains(handler)
    }

    /// Iterates over the handler names in sorted order.
    pub fn names(&self) -> impl Iterator<Item = &HandlerName> + Clone {
        self.names.iter()
    }

    /// Returns the number of handlers.
    pub fn len(&self) -> usize {
        self.names.len()
    }

    /// Returns `true` if the set has no handlers.
    pub fn is_empty(&self) -> bool {
        self.names.is_empty()
    }
}

fn digest_of(names: &BTreeSet<HandlerName>, queues: &QueueSet) -> HandlersDigest {
    if names.is_empty() {
        return HandlersDigest(0);
    }
    let mut hash = Xxh3::new();
    for name in names {
        hash.update(name.as_str().as_bytes());
        hash.update(&[0]);
    }
    for queue in queues {
        hash.update(&[1]);
        hash.update(queue_name(queue.as_ref()).as_bytes());
        hash.update(&[0]);
    }
    // Keep 63 bits, so that the digest fits a database's signed 64-bit integer.
    HandlersDigest((hash.digest() >> 1).max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(names: &[&str]) -> HandlerSet {
        HandlerSet::new(names.iter().map(|name| HandlerName::new(name).unwrap())).unwrap()
    }

    #[test]
    fn digest_depends_only_on_the_set_of_names() {
        assert_eq!(set(&["b", "a"]).digest(), set(&["a", "b", "a"]).digest());
        assert_ne!(set(&["ab", "c"]).digest(), set(&["a", "bc"]).digest());
        assert_ne!(set(&["a"]).digest(), set(&[]).digest());
        assert_eq!(set(&[]).digest(), HandlersDigest(0));
        assert_eq!(set(&["archive", "digest"]).digest().to_string(), "7a6878ab8fd918d7");
        assert!(set(&["a"]).digest().0 <= i64::MAX as u64, "a database can hold it");
    }

    #[test]
    fn queue_restrictions_change_the_digest() {
        let only = |queues: &[&str]| {
            set(&["a"]).in_queues(queues.iter().map(|queue| queue.parse().ok()).collect())
        };
        let sets = [only(&[]), only(&["b"]), only(&["b", "c"]), set(&["a", "b"])];
        assert_eq!(sets.iter().map(HandlerSet::digest).collect::<BTreeSet<_>>().len(), 4);
        assert_eq!(sets[0], set(&["a"]));
        let covered = |by: usize| [0, 1, 2].map(|of| sets[by].serves_queues_of(&sets[of]));
        assert_eq!([0, 1, 2].map(covered), [[true; 3], [false, true, false], [false, true, true]]);
    }

    #[test]
    fn handler_set_rejects_more_than_the_maximum_number_of_handlers() {
        let names = (0..=HANDLERS_MAX).map(|n| HandlerName::new(n.to_string()).unwrap());
        assert_eq!(HandlerSet::new(names.clone().skip(1)).unwrap().len(), HANDLERS_MAX);
        assert_eq!(HandlerSet::new(names), Err(TooManyHandlers(HANDLERS_MAX + 1)));
    }
}
