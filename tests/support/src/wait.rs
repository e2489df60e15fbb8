//! Polls for conditions that have no event to wait on.

use std::time::{Duration, Instant};

/// How long a test waits before it gives up. Only a failing test waits this long.
pub const LIMIT: Duration = Duration::from_secs(120);

/// Returns ever longer pauses, so that a short wait ends promptly and a long one costs little CPU.
///
/// The iterator ends after [`LIMIT`].
fn pauses() -> impl Iterator<Item = Duration> {
    let began = Instant::now();
    let pause = |waited: Duration| {
        (waited / 8).clamp(Duration::from_micros(100), Duration::from_millis(50))
    };
    std::iter::from_fn(move || Some(began.elapsed()).filter(|waited| *waited < LIMIT).map(pause))
}

/// Blocks until `holds` returns true. Panics with `what` after [`LIMIT`].
#[track_caller]
pub fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let mut pauses = pauses();
    while !holds() {
        let Some(pause) = pauses.next() else { panic!("not within {LIMIT:?}: {what}") };
        std::thread::sleep(pause);
    }
}

/// Polls until `holds` returns true. Panics with `what` after [`LIMIT`], even if `holds` hangs.
pub async fn eventually(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let held = tokio::time::timeout(LIMIT, async {
        for pause in pauses() {
            if holds().await {
                return true;
            }
            tokio::time::sleep(pause).await;
        }
        false
    });
    assert!(held.await == Ok(true), "not within {LIMIT:?}: {what}");
}

/// Yields to the other tasks of this thread until `holds` returns true, checking after every yield.
pub async fn yield_until(holds: impl Fn() -> bool) {
    let began = Instant::now();
    while !holds() {
        assert!(began.elapsed() < LIMIT, "the condition did not hold within {LIMIT:?}");
        tokio::task::yield_now().await;
    }
}

/// Runs `future` for at most `ticks` consecutive sleeps of `tick`. Returns `None` if it needs longer.
///
/// A busy machine stretches the sleeps as it stretches the timers under test. Use this instead of an upper bound on
/// wall-clock time.
pub async fn within_ticks<T>(
    ticks: u32,
    tick: Duration,
    future: impl Future<Output = T>,
) -> Option<T> {
    let ticked = async {
        for _ in 0..ticks {
            tokio::time::sleep(tick).await;
        }
    };
    tokio::select! {
        biased;
        output = future => Some(output),
        () = ticked => None,
    }
}
