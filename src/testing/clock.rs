//! The simulated clock of a `TestMesh`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use meshwork_actors::jobs::runner::TestClock;
use meshwork_actors::runtime::clock::unix_ms;
use meshwork_actors::store::StoreClock;

use crate::setup::config::Config;
use crate::stores::store::StoreKind;

/// A wall-clock time in milliseconds, which moves only when the test advances it.
pub(super) struct SimulatedClock(Arc<AtomicU64>);

impl SimulatedClock {
    /// Makes the store of `config` use a new simulated clock. Returns `None` if the store has a clock
    /// that cannot be replaced, as a server does.
    pub(super) fn install(config: &mut Config) -> Option<Self> {
        let clock = match &mut config.store.0 {
            StoreKind::Memory(_) => &mut config.memory_clock,
            #[cfg(feature = "sqlite")]
            StoreKind::Sqlite { options, .. } => &mut options.clock,
            _ => return None,
        };
        let now_ms = Arc::new(AtomicU64::new(unix_ms()));
        *clock = StoreClock::simulated(now_ms.clone());
        Some(Self(now_ms))
    }

    pub(super) fn for_handlers(&self) -> TestClock {
        TestClock(self.0.clone())
    }

    pub(super) fn advance(&self, by: Duration) {
        let by = u64::try_from(by.as_millis()).unwrap_or(u64::MAX);
        self.0.update(Ordering::SeqCst, Ordering::SeqCst, |now| now.saturating_add(by));
    }
}
