//! Tests nodes on a machine whose CPUs are saturated.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Waits until no other test of this binary loads the CPUs, and excludes them while the guard lives.
pub(crate) fn processors() -> MutexGuard<'static, ()> {
    static PROCESSORS: Mutex<()> = Mutex::new(());
    PROCESSORS.lock().unwrap_or_else(PoisonError::into_inner)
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
