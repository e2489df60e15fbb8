//! Limits the share of the store's time that a dashboard's reads take, whatever its viewers do.

use std::sync::Arc;
use std::time::{Duration, Instant};

use meshwork_protocol::store::StoreError;
use tokio::sync::Mutex;

use super::error::ApiError;

/// Reads may take at most 1/`PARTS` of the time.
const PARTS: u32 = 4;
/// The maximum idle time that counts as credit for later reads. The credit lets a user's first few
/// searches run without delay.
const SAVED_MAX: Duration = Duration::from_secs(4);
/// The maximum delay after a read whose work is bounded. Such a read takes seconds only during a
/// store outage. Without this cap, reads would stay blocked for three times as long as the outage
/// lasted.
pub(super) const PAUSE_MAX: Duration = Duration::from_secs(2);
/// How long a read may have waited and still be tried after the store has failed the previous read.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// A queue of reads, which run one at a time.
#[derive(Default)]
pub(super) struct ReadThrottle(Arc<Mutex<LastRead>>);

#[derive(Default)]
struct LastRead {
    /// The earliest start of the next read. `None` before the first read.
    earliest_start: Option<Instant>,
    /// The start of the last read, if it failed with a retryable error of the store.
    failed_start: Option<Instant>,
}

impl ReadThrottle {
    /// Runs `read` after the earlier reads and their delays. It runs in its own task, so that its
    /// time counts even if the client disconnects. The next read is delayed by at most `pause_max`.
    ///
    /// If the store fails a read, the reads that were queued at its start fail too, once they have
    /// waited for [`WAIT_MAX`]. In an outage, they would otherwise time out in turn. They do not get
    /// that read's error, which may describe another tenant's job.
    pub(super) async fn run<T: 'static>(
        &self,
        pause_max: Option<Duration>,
        read: impl Future<Output = Result<T, ApiError>> + 'static,
    ) -> Result<T, ApiError> {
        let arrived = Instant::now();
        let mut last = self.0.clone().lock_owned().await;
        if last.failed_start.is_some_and(|at| arrived < at) && arrived.elapsed() >= WAIT_MAX {
            return Err(ApiError::unavailable(
                "the store failed an earlier read while this request was queued; retry the request",
            ));
        }
        if let Some(at) = last.earliest_start.filter(|at| *at > Instant::now()) {
            actix_rt::time::sleep_until(at.into()).await;
        }
        let task = actix_rt::spawn(async move {
            let started = Instant::now();
            let answer = read.await;
            let next = next_start(last.earliest_start, started, started.elapsed(), pause_max);
            let has_failed = answer.as_ref().is_err_and(|it| it.is_transient);
            *last = LastRead {
                earliest_start: Some(next),
                failed_start: has_failed.then_some(started),
            };
            answer
        });
        task.await.unwrap_or_else(|_| Err(StoreError::Stopped.into()))
    }
}

fn next_start(
    earliest_start: Option<Instant>,
    started: Instant,
    took: Duration,
    pause_max: Option<Duration>,
) -> Instant {
    let oldest = started.checked_sub(SAVED_MAX).unwrap_or(started);
    let next =
        earliest_start.map_or(oldest, |earliest_start| earliest_start.max(oldest)) + PARTS * took;
    pause_max.map_or(next, |max| next.min(started + took + max))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_are_throttled_after_an_initial_burst() {
        let (took, mut now, mut earliest_start) =
            (Duration::from_millis(500), Instant::now(), None);
        let mut pauses_ms = |idle: Duration| {
            now += idle;
            [(); 5].map(|()| {
                let pause = earliest_start.map_or(Duration::ZERO, |earliest_start: Instant| {
                    earliest_start.duration_since(now)
                });
                earliest_start =
                    Some(next_start(earliest_start, now + pause, took, Some(PAUSE_MAX)));
                now += pause + took;
                pause.as_millis()
            })
        };
        assert_eq!(pauses_ms(SAVED_MAX), [0, 0, 0, 500, 1_500]);
        assert_eq!(pauses_ms(Duration::from_secs(3_600)), [0, 0, 0, 500, 1_500]);
    }

    #[test]
    fn failure_of_the_store_fails_only_reads_that_have_waited_long() {
        actix_rt::System::new().block_on(async {
            let errors = [
                (StoreError::Failed("down".into()).into(), WAIT_MAX, false),
                (StoreError::Failed("an unreadable row".into()).into(), Duration::ZERO, true),
                (StoreError::Unusable("a rejected value".into()).into(), WAIT_MAX, true),
                (ApiError::conflict("bad"), WAIT_MAX, true),
            ];
            for (error, takes, runs_next) in errors {
                let throttle = ReadThrottle::default();
                let read = |answer: Result<(), ApiError>| {
                    throttle.run(Some(PAUSE_MAX), async move {
                        let takes = if answer.is_ok() { Duration::from_millis(1) } else { takes };
                        actix_rt::time::sleep(takes).await;
                        answer
                    })
                };
                let reads = [Ok(()), Err(error), Ok(())].map(read);
                let answers = futures_util::future::join_all(reads).await;
                let succeeded: Vec<_> = answers.iter().map(Result::is_ok).collect();
                assert_eq!(succeeded, [true, false, runs_next]);
                assert!(read(Ok(())).await.is_ok(), "a new read is tried");
            }
        });
    }

    #[test]
    fn short_timeouts_do_not_add_up_and_their_errors_are_not_shared() {
        actix_rt::System::new().block_on(async {
            let throttle = ReadThrottle::default();
            let reads = (0..20).map(|n| {
                throttle.run(Some(PAUSE_MAX), async move {
                    actix_rt::time::sleep(WAIT_MAX / 4).await;
                    Err::<(), _>(StoreError::Failed(format!("read {n}.")).into())
                })
            });
            let answers = futures_util::future::join_all(reads).await;
            let errors: Vec<_> =
                answers.into_iter().map(|it| it.unwrap_err().to_string()).collect();
            let tried = (0..20).take_while(|n| errors[*n].ends_with(&format!("read {n}."))).count();
            assert!((1..=4).contains(&tried), "{errors:?}");
            assert!(
                errors[tried..].iter().all(|it| it.ends_with("retry the request")),
                "{errors:?}"
            );
        });
    }

    #[test]
    fn throttle_delay_is_capped_after_a_very_slow_read() {
        let (started, took) = (Instant::now(), Duration::from_secs(30));
        let pause = |max| next_start(Some(started), started, took, max) - (started + took);
        assert_eq!([pause(Some(PAUSE_MAX)), pause(None)], [PAUSE_MAX, 3 * took]);
    }
}
