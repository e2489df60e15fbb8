//! Spinning and futex waits, for threads in any process that maps the same memory.

use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Release;
use std::time::Duration;

use rustix::thread::futex;

/// Wakes all threads that wait on `word`.
pub fn wake(word: &AtomicU32) {
    word.fetch_add(1, Release);
    // A failure cannot be handled here.
    let _ = futex::wake(word, futex::Flags::empty(), i32::MAX as u32);
}

/// Sleeps until woken or until `at_most` has elapsed. Returns immediately if `word` differs from
/// `value`.
pub fn wait(word: &AtomicU32, value: u32, at_most: Duration) {
    let timeout = rustix::time::Timespec {
        tv_sec: at_most.as_secs() as i64,
        tv_nsec: i64::from(at_most.subsec_nanos()),
    };
    // Ignore the result, because the caller rechecks its condition no matter why the wait ended.
    let _ = futex::wait(word, futex::Flags::empty(), value, Some(&timeout));
}

/// Executes `pauses` CPU pause instructions, which take about 40 ns each.
#[inline(always)]
pub fn pause(pauses: u32) {
    for _ in 0..pauses {
        std::hint::spin_loop();
    }
}
