//! Makes the task of a test behave like a node's handler thread, whatever its runtime.
//!
//! Handlers stay on that task, so they share its paused clock and its thread-local and task-local values.

use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::Thread;
use std::time::Duration;

use actix_rt::System;
use actix_rt::time::{Instant, sleep_until};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, LocalBoxFuture};
use meshwork_actors::jobs::attempt::TEST_TIMER;
use meshwork_actors::runtime::task::spawn;
use tokio::sync::oneshot;
use tokio::task::LocalSet;

/// Under a paused tokio clock, an attempt counts as stuck if it is not woken for this much real
/// time.
const STUCK_AFTER: Duration = Duration::from_secs(2);

/// Runs `work` so that `spawn_local` works, `block_in_place` panics, and a paused clock causes no false timeouts.
pub(super) async fn like_a_node<T>(mut work: LocalBoxFuture<'_, T>) -> T {
    if is_paused() {
        work = TEST_TIMER.scope(time_limit, work).boxed_local();
    }
    if System::is_registered() {
        return work.await;
    }
    let mut local = LocalSet::new();
    let output = local.run_until(work).await;
    if (&mut local).now_or_never().is_none() {
        // Move unfinished tasks to the test's own `LocalSet`. If the test has no `LocalSet`,
        // `spawn` panics. Catching the panic is the only way to detect that case.
        drop(catch_unwind(AssertUnwindSafe(|| spawn(local))));
    }
    output
}

fn is_paused() -> bool {
    let before = Instant::now();
    std::thread::sleep(Duration::from_micros(1));
    before == Instant::now()
}

/// Completes once a paused clock has passed `limit`.
///
/// A paused clock jumps to the next timer whenever the handler awaits another thread, such as the
/// store's. This future therefore sets no timer until the attempt is stuck, and relies on being
/// polled together with the handler.
fn time_limit(limit: Duration) -> BoxFuture<'static, ()> {
    let Some(deadline) = Instant::now().checked_add(limit) else {
        return Box::pin(std::future::pending());
    };
    Box::pin(async move {
        while Instant::now() <= deadline {
            let (mut pause, mut polls) = (pin!(sleep_in_real_time(STUCK_AFTER)), 0_u64);
            poll_fn(|cx| {
                polls += 1;
                if Instant::now() > deadline { Poll::Ready(()) } else { pause.as_mut().poll(cx) }
            })
            .await;
            // One poll starts the sleep and one ends it, so two polls mean that the handler was
            // never woken.
            if polls <= 2 && Instant::now() <= deadline {
                return sleep_until(deadline).await;
            }
        }
    })
}

/// Sleeps without moving a paused clock.
pub(super) async fn sleep_in_real_time(duration: Duration) {
    let (_sleeping, dropped) = std::sync::mpsc::channel::<()>();
    let (wake, woken) = oneshot::channel();
    std::thread::spawn(move || _ = wake.send(dropped.recv_timeout(duration)));
    _ = woken.await;
}

/// Blocks this thread until `future` completes. The future must wait only for other threads.
pub(super) fn block_on<F: Future>(future: F) -> F::Output {
    struct Unpark(Thread);

    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }

    let waker = Waker::from(Arc::new(Unpark(std::thread::current())));
    // Disable tokio's cooperative budget, because a blocked task cannot yield to renew it.
    let mut future = pin!(tokio::task::coop::unconstrained(future));
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => std::thread::park(),
        }
    }
}
