//! Validates the queues that a node is restricted to, and the cap on the slots that each queue may
//! use.

use std::collections::BTreeMap;

use meshwork_protocol::id::QueueName;
use meshwork_protocol::job::queue::NODE_QUEUES_MAX;
use meshwork_protocol::store::{QueueSet, unless_default};

use crate::setup::config::{Config, ConfigError, redacted};

/// The highest value allowed in `queue_slots`. It equals a node's maximum number of slots.
const CAP_MAX: usize = 1 << 16;

/// Returns the queues that the node serves. An empty set means all queues.
pub(super) fn served(names: &[String]) -> Result<QueueSet, ConfigError> {
    check_number("the number of queues", names.len())?;
    names.iter().map(|name| queue("queues", name)).collect()
}

/// Returns the maximum number of slots for each queue. If a queue is listed twice, the last entry
/// wins.
pub(super) fn caps(
    caps: &[(String, usize)],
) -> Result<BTreeMap<Option<QueueName>, u32>, ConfigError> {
    check_number("the number of queue_slots", caps.len())?;
    let cap = |(name, slots): &(String, usize)| {
        let queue = queue("queue_slots", name)?;
        let cap = u32::try_from(*slots).ok().filter(|_| (1..=CAP_MAX).contains(slots));
        let cap = cap.ok_or_else(|| {
            ConfigError::Other(format!(
                "queue_slots: queue `{name}` has {slots} slots, must be 1 to {CAP_MAX}; to run \
                 none of its jobs, list the other queues in `queues`"
            ))
        })?;
        Ok((queue, cap))
    };
    caps.iter().map(cap).collect()
}

/// Rejects a cap for a queue that the node does not serve, which is probably a misspelling.
pub(super) fn check_caps_are_served(config: &Config) -> Result<(), ConfigError> {
    let is_served = |name: &String| config.queues.is_empty() || config.queues.contains(name);
    match config.queue_slots.iter().find(|(name, _)| !is_served(name)) {
        Some((name, _)) => Err(ConfigError::Other(format!(
            "queue_slots: the node does not serve queue `{name}`; add it to `queues`, or remove \
             its cap"
        ))),
        None => Ok(()),
    }
}

fn queue(what: &str, name: &str) -> Result<Option<QueueName>, ConfigError> {
    let wrong = |error| ConfigError::Other(format!("{what}: `{}`: {error}", redacted(name)));
    QueueName::new(name).map(unless_default).map_err(wrong)
}

fn check_number(what: &'static str, number: usize) -> Result<(), ConfigError> {
    if number <= NODE_QUEUES_MAX {
        return Ok(());
    }
    let (value, range) = (number.to_string(), format!("0 to {NODE_QUEUES_MAX}"));
    Err(ConfigError::OutOfRange { what, value, range })
}
