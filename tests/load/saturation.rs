//! Tests nodes on a machine whose CPUs are saturated.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Acquires the lock that prevents this binary's CPU-heavy tests from running concurrently.
pub(crate) fn lock_cpus() -> MutexGuard<'static, ()> {
    static CPUS: Mutex<()> = Mutex::new(());
    CPUS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A guard that keeps all available CPUs busy until it is dropped.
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
