//! Catches panics in user code, so that the caller keeps running.
//!
//! User code can panic when it is called or polled, when one of its values is dropped, and when the
//! panic payload itself is dropped. All of these are caught here. Two cases cannot be caught, and
//! abort the process: a destructor that panics during unwinding, and `panic = "abort"`.

use std::any::Any;
use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::task::{Context, Poll};

/// Calls `run`, and catches any panic.
///
/// # Errors
/// If `run` panics, returns the panic message, or a placeholder if the panic has no message.
#[inline]
pub fn guarded<T>(run: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(run)).map_err(panic_text)
}

/// Drops `value`. If its destructor panics, catches and logs the panic.
pub fn drop_guarded<T>(value: T) {
    if let Err(reason) = guarded(|| drop(value)) {
        log_destructor_panic(&reason);
    }
}

fn log_destructor_panic(reason: &str) {
    tracing::error!(
        reason,
        runbook = "docs/runbook/jobs.md#panic",
        "a destructor panicked; the panic was caught and the node continues",
    );
}

/// Returns the message of a panic, and safely drops the payload.
pub fn panic_text(panic: Box<dyn Any + Send>) -> String {
    let text = panic
        .downcast_ref::<&str>()
        .map(ToString::to_string)
        .or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "a panic without a message".into());
    if let Err(another) = catch_unwind(AssertUnwindSafe(|| drop(panic))) {
        // Dropping the payload panicked. Leak the new payload, which might panic on drop too.
        std::mem::forget(another);
    }
    text
}

/// Wraps a user's future and catches its panics. A panic in `poll` completes the wrapper with the
/// panic message. Dropping the wrapper never panics.
pub struct Guarded<F>(Option<Pin<Box<F>>>);

impl<F: Future> Guarded<F> {
    /// Guards `future`.
    pub fn new(future: F) -> Self {
        Self(Some(Box::pin(future)))
    }
}

impl<F: Future> Future for Guarded<F> {
    type Output = Result<F::Output, String>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Some(future) = &mut self.0 else {
            return Poll::Ready(Err("the future was polled after it completed".into()));
        };
        match guarded(|| future.as_mut().poll(cx)) {
            Ok(Poll::Pending) => Poll::Pending,
            Ok(Poll::Ready(output)) => {
                drop_guarded(self.0.take());
                Poll::Ready(Ok(output))
            }
            Err(text) => {
                drop_guarded(self.0.take());
                Poll::Ready(Err(text))
            }
        }
    }
}

impl<F> Drop for Guarded<F> {
    fn drop(&mut self) {
        if let Some(future) = self.0.take() {
            drop_guarded(future);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::panic::panic_any;

    use futures_util::FutureExt;

    use super::*;

    /// Panics on drop, with another `Bomb` as the payload.
    struct Bomb(u32);

    impl Drop for Bomb {
        fn drop(&mut self) {
            if self.0 > 0 && !std::thread::panicking() {
                panic_any(Bomb(self.0 - 1));
            }
        }
    }

    #[test]
    fn guard_survives_a_panic_payload_whose_destructor_also_panics() {
        assert_eq!(guarded(|| panic!("{} is unlucky", 13)), Err::<(), _>("13 is unlucky".into()));
        assert_eq!(guarded(|| panic!("no")), Err::<(), _>("no".into()));
        let without: Result<(), String> = Err("a panic without a message".into());
        assert_eq!(guarded(|| panic_any(Bomb(3))), without);
        drop_guarded(Bomb(3));
    }

    #[test]
    fn guarded_future_catches_panics_in_poll_and_drop() {
        let ready = Guarded::new(async { 7 }).now_or_never();
        assert_eq!(ready, Some(Ok(7)));
        let panics = Guarded::new(async { panic_any(Bomb(2)) }).now_or_never();
        assert_eq!(panics, Some(Err::<(), _>("a panic without a message".into())));
        let waits = Guarded::new(async {
            let _bomb = Bomb(2);
            std::future::pending::<()>().await;
        });
        assert_eq!(waits.now_or_never(), None, "and dropped");
        let returns = Guarded::new(async {
            let _bomb = Bomb(1);
            8
        });
        let text = returns.now_or_never().unwrap().unwrap_err();
        assert_eq!(text, "a panic without a message", "its last value panicked on the way out");
    }
}
