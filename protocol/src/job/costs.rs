//! The valid limit keys of a job, and their costs.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::bounds::KEY_BYTES_MAX;
use crate::sort::CollectOrdered;

/// The maximum number of limit keys of one job. It covers a customer's limit and a provider's limits
/// on requests, input and output. A claim locks and measures each key.
pub const LIMIT_KEYS_MAX: usize = 4;

/// The largest concurrency, rate and burst of a mesh-wide limit, and the largest cost. The store counts in
/// microseconds, so it cannot pace more starts per second than this.
pub const LIMIT_COUNT_MAX: u32 = 1_000_000;

/// Describes the keys that [`is_limit_key`] accepts.
pub const LIMIT_KEY_RULE: &str = "1 to 256 bytes without control characters";

/// Returns `true` if a job may have `key` as its limit key.
pub fn is_limit_key(key: &str) -> bool {
    (1..=KEY_BYTES_MAX).contains(&key.len()) && !key.contains(char::is_control)
}

/// Shortens a rejected value for an error message.
pub fn excerpt(text: &str) -> String {
    match text.char_indices().nth(40) {
        Some((end, _)) => format!("{}... ({} bytes)", &text[..end], text.len()),
        None => text.into(),
    }
}

/// The limit keys of a job, each with the number of tokens that a start takes from the key's rate.
///
/// There are 1 to 4 keys, and each cost is between 1 and 1,000,000.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "BTreeMap<Arc<str>, u32>")]
pub struct LimitCosts(Arc<BTreeMap<Arc<str>, u32>>);

/// The reason why the [`LimitCosts`] of a job are refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CostError {
    /// A key is empty, longer than 256 bytes, or has a control character.
    #[error("limit_costs: the limit key {0:?} is not valid; use {LIMIT_KEY_RULE}")]
    BadKey(String),
    /// There is no key, or there are too many. Contains their number.
    #[error("limit_costs: the job has {0} limit keys, must have 1 to {LIMIT_KEYS_MAX}")]
    KeyCount(usize),
    /// A cost is not between 1 and 1,000,000.
    #[error("limit_costs: the cost of {key:?} is {cost}, must be 1 to {LIMIT_COUNT_MAX}")]
    OutOfRange {
        /// The limit key.
        key: String,
        /// The rejected cost.
        cost: u32,
    },
    /// A cost is more than its key ever has at once.
    #[error(
        "limit_costs: the cost of {key:?} is {cost}, but its limit has a burst of {burst}; raise the \
         burst, or split the job"
    )]
    AboveBurst {
        /// The limit key.
        key: String,
        /// The rejected cost.
        cost: u32,
        /// The burst of the key's rate.
        burst: u32,
    },
}

impl LimitCosts {
    /// Creates the costs from `entries`. If a key is repeated, its last cost wins.
    ///
    /// # Errors
    /// Returns an error if a key, a cost or the number of keys is invalid.
    pub fn new<'a>(entries: impl IntoIterator<Item = (&'a str, u32)>) -> Result<Self, CostError> {
        let entries = entries.into_iter().map(|(key, cost)| (Arc::from(key), cost));
        entries.collect_ordered::<BTreeMap<_, _>>().try_into()
    }

    /// Returns the cost of `key`.
    pub fn get(&self, key: &str) -> Option<u32> {
        self.0.get(key).copied()
    }

    /// Iterates over the keys and their costs, ordered by key.
    pub fn iter(&self) -> impl Iterator<Item = (&str, u32)> {
        self.0.iter().map(|(key, cost)| (&**key, *cost))
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &Arc<str>> {
        self.0.keys()
    }

    /// Serializes the costs as the JSON object that is stored.
    #[doc(hidden)]
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("all keys are strings")
    }
}

impl TryFrom<BTreeMap<Arc<str>, u32>> for LimitCosts {
    type Error = CostError;

    fn try_from(entries: BTreeMap<Arc<str>, u32>) -> Result<Self, CostError> {
        if !(1..=LIMIT_KEYS_MAX).contains(&entries.len()) {
            return Err(CostError::KeyCount(entries.len()));
        }
        for (key, &cost) in &entries {
            if !is_limit_key(key) {
                return Err(CostError::BadKey(excerpt(key)));
            }
            if !(1..=LIMIT_COUNT_MAX).contains(&cost) {
                return Err(CostError::OutOfRange { key: key.to_string(), cost });
            }
        }
        Ok(Self(entries.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_and_costs_outside_their_ranges_are_refused() {
        let out_of_range = |cost| Err(CostError::OutOfRange { key: "k".into(), cost });
        assert_eq!(LimitCosts::new([("k", 0)]), out_of_range(0));
        assert_eq!(LimitCosts::new([("k", 1_000_001)]), out_of_range(1_000_001));
        assert_eq!(LimitCosts::new([("", 1)]), Err(CostError::BadKey(String::new())));
        assert_eq!(LimitCosts::new([]), Err(CostError::KeyCount(0)));
        let five = ["a", "b", "c", "d", "e"].map(|key| (key, 1));
        assert_eq!(LimitCosts::new(five), Err(CostError::KeyCount(5)));
        let repeated = LimitCosts::new([("b", 1), ("a", 2), ("b", 1_000_000)]).unwrap();
        assert_eq!(repeated.to_json(), r#"{"a":2,"b":1000000}"#);
    }
}
