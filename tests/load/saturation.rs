//! Tests nodes on a machine whose CPUs are saturated.

use std::any::Any;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, PoisonError, RwLock};

use meshwork_test_support::sized;

static PROCESSORS: RwLock<()> = RwLock::new(());

/// Waits until no other test of this binary loads the CPUs, and excludes them while the guard lives.
pub(crate) fn processors() -> Box<dyn Any> {
    Box::new(PROCESSORS.write().unwrap_or_else(PoisonError::into_inner))
}

/// Like [`processors`], but the small scenarios of a quick run do not exclude each other.
pub(crate) fn processors_for_scenario() -> Box<dyn Any> {
    let shared: fn() -> Box<dyn Any> =
        || Box::new(PROCESSORS.read().unwrap_or_else(PoisonError::into_inner));
    sized(shared, processors)()
}

/// Takes all processors that the machine gives it, until it is dropped.
pub(crate) struct Saturation(Arc<AtomicBool>);

impl Saturation {
    pub(crate) fn start() -> Self {
        let over = Arc::<AtomicBool>::default();
        for _ in 0..std::thread::available_parallelism().unwrap().get() {
            let over = over.clone();
            std::thread::spawn(move || while !over.load(Relaxed) {});
        }
        Self(over)
    }
}

impl Drop for Saturation {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}
