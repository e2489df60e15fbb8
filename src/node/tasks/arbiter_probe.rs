//! Detects an arbiter thread that is blocked, for example by a handler that never yields.
//!
//! An arbiter that has exited is detected elsewhere, because its actors stop. This module counts
//! unanswered probes instead of measuring elapsed time, so suspending the machine does not cause a
//! false alarm.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use actix_rt::ArbiterHandle;

/// The number of probes that an arbiter may miss before it counts as blocked.
const PROBES_MISSED_MAX: u32 = 8;

struct ArbiterProbe {
    name: String,
    arbiter: ArbiterHandle,
    /// The number of probe intervals since the arbiter last responded.
    missed: Arc<AtomicU32>,
}

impl ArbiterProbe {
    /// Sends a probe unless one is outstanding, and returns the number of missed probes.
    fn probe(&self) -> u32 {
        let missed = self.missed.fetch_add(1, Ordering::Relaxed);
        if missed == 0 {
            let answered = Arc::clone(&self.missed);
            self.arbiter.spawn_fn(move || answered.store(0, Ordering::Relaxed));
        }
        missed
    }
}

/// Waits until one of `arbiters` has been blocked for `limit`, and returns its name.
pub(crate) async fn first_blocked(
    arbiters: Vec<(String, ArbiterHandle)>,
    limit: Duration,
) -> String {
    let pulses = arbiters.into_iter();
    let pulses =
        pulses.map(|(name, arbiter)| ArbiterProbe { name, arbiter, missed: Arc::default() });
    let pulses: Vec<ArbiterProbe> = pulses.collect();
    loop {
        actix_rt::time::sleep(limit / PROBES_MISSED_MAX).await;
        let blocked = pulses.iter().find(|pulse| pulse.probe() >= PROBES_MISSED_MAX);
        if let Some(blocked) = blocked {
            return blocked.name.clone();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use actix_rt::Arbiter;
    use futures_util::FutureExt;

    use super::*;

    #[test_macros::actix]
    async fn blocked_arbiter_is_reported_by_name() {
        let (free, blocked) = (Arbiter::new(), Arbiter::new());
        let (release, held) = std::sync::mpsc::channel::<()>();
        blocked.spawn_fn(move || assert!(held.recv().is_err()));
        let named = |name: &str, arbiter: &Arbiter| (name.to_owned(), arbiter.handle());
        let arbiters = vec![named("a", &free), named("b", &free), named("c", &blocked)];
        // Pause the clock, and advance it only after the unblocked arbiter has responded, however
        // late its thread runs.
        tokio::time::pause();
        let mut found = pin!(first_blocked(arbiters, Duration::from_millis(80)));
        let mut name = None;
        for _ in 0..100 {
            name = name.or_else(|| found.as_mut().now_or_never());
            let (turned, has_turned) = std::sync::mpsc::channel();
            free.spawn_fn(move || turned.send(()).unwrap());
            has_turned.recv().unwrap();
            tokio::time::advance(Duration::from_millis(10)).await;
        }
        assert_eq!(name.as_deref(), Some("c"));
        drop(release);
        for arbiter in [free, blocked] {
            arbiter.stop();
        }
    }
}
