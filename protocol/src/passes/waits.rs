//! Measures how long each of a client's passes has been in some condition, across periodic checks.

use std::collections::HashMap;
use std::time::Duration;

use super::ids::PassId;
use crate::time::Instant;

/// The passes that met a condition at the last check, and the first check at which each did.
#[derive(Debug, Default)]
pub struct PassTimers(HashMap<PassId, Instant>);

impl PassTimers {
    /// Records the passes that meet the condition, each with its limit, and forgets all others.
    /// Returns those that have reached their limit, in ascending order.
    pub fn expired(
        &mut self,
        now: Instant,
        passes: impl IntoIterator<Item = (PassId, Duration)>,
    ) -> Vec<PassId> {
        let earlier = std::mem::take(&mut self.0);
        let mut expired = Vec::new();
        for (pass, limit) in passes {
            let since = earlier.get(&pass).copied().unwrap_or(now);
            self.0.insert(pass, since);
            if now.saturating_since(since) >= limit {
                expired.push(pass);
            }
        }
        expired.sort_unstable();
        expired
    }
}
