//! The three periods of the history, how each is divided into rollups, and the keys under which the
//! rollups are stored.

use serde::Serialize;

use crate::id::Tenant;
use crate::store::actors::state::StateKey;

/// How often a node writes its figures. The interval divides a minute evenly, so that no write
/// spans two rollups.
pub const WRITE_EVERY_MS: u64 = 20_000;

/// The time that a history covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "the names say it all")]
pub enum Period {
    Hour,
    Day,
    Week,
}

impl Period {
    /// All periods.
    pub const ALL: [Self; 3] = [Self::Hour, Self::Day, Self::Week];

    /// Returns the length of a rollup in minutes, and the number of rollups.
    const fn shape(self) -> (u64, u64) {
        match self {
            Self::Hour => (1, 60),
            Self::Day => (10, 144),
            Self::Week => (120, 84),
        }
    }

    /// Returns the time that each rollup covers.
    pub const fn step_ms(self) -> u64 {
        self.shape().0 * 60_000
    }

    pub(super) fn start_of(self, at_ms: u64) -> u64 {
        at_ms - at_ms % self.step_ms()
    }

    /// Iterates over the start times of the period's rollups up to `now_ms`, oldest first.
    pub fn starts(self, now_ms: u64) -> impl Iterator<Item = u64> {
        (0..self.shape().1)
            .rev()
            .filter_map(move |n| self.start_of(now_ms).checked_sub(n * self.step_ms()))
    }

    /// Returns the key under which the rollup for `at_ms` is stored. The key contains no slash, so
    /// it cannot collide with the address of a durable actor.
    pub fn key(self, at_ms: u64) -> StateKey {
        let (minutes, rollups) = self.shape();
        let key = format!("history {minutes} {}", at_ms / self.step_ms() % rollups);
        StateKey { tenant: Tenant::default_tenant(), key: key.into() }
    }
}
