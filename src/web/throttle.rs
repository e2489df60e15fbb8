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
/// The minimum duration of a failed read that counts as a timeout. An earlier error may be specific to
/// that read, such as an unreadable row, and delays the other reads only briefly.
const TIMEOUT_MIN: Duration = Duration::from_millis(500);

/// A queue of reads, which run one at a time.
#[derive(Default)]
pub(super) struct ReadThrottle(Arc<Mutex<LastRead>>);

#[derive(Default)]
struct LastRead {
    /// The earliest start of the next read. `None` before the first read.
    earliest_start: Option<Instant>,
    /// The start and the error of the last read, if that read timed out.
    failure: Option<(Instant, ApiError)>,
}

impl ReadThrottle {
    /// Runs `read` after the earlier reads and their delays. It runs in its own task, so that its
    /// time counts even if the client disconnects. The next read is delayed by at most `pause_max`.
    ///
    /// If a read times out, the reads that were waiting at its start get its error too. In an outage,
    /// they would otherwise time out in turn.
    pub(super) async fn run<T: 'static>(
        &self,
        pause_max: Option<Duration>,
        read: impl Future<Output = Result<T, ApiError>> + 'static,
    ) -> Result<T, ApiError> {
        let arrived = Instant::now();
        let mut last = self.0.clone().lock_owned().await;
        if let Some((_, error)) = last.failure.as_ref().filter(|(started, _)| arrived < *started) {
            return Err(error.clone());
        }
        if let Some(at) = last.earliest_start.filter(|at| *at > Instant::now()) {
            actix_rt::time::sleep_until(at.into()).await;
        }
        let task = actix_rt::spawn(async move {
            let started = Instant::now();
            let answer = read.await;
            let took = started.elapsed();
            let next = next_start(last.earliest_start, started, took, pause_max);
            let error = answer.as_ref().err().filter(|it| it.is_transient && took >= TIMEOUT_MIN);
            *last = LastRead {
                earliest_start: Some(next),
                failure: error.map(|it| (started, it.clone())),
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
    fn only_a_timeout_of_the_store_fails_the_reads_that_were_waiting() {
        actix_rt::System::new().block_on(async {
            let errors = [
                (StoreError::Failed("down".into()).into(), TIMEOUT_MIN, false),
                (StoreError::Failed("an unreadable row".into()).into(), Duration::ZERO, true),
                (StoreError::Unusable("a rejected value".into()).into(), TIMEOUT_MIN, true),
                (ApiError::conflict("bad"), TIMEOUT_MIN, true),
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
    fn throttle_delay_is_capped_after_a_very_slow_read() {
        let (started, took) = (Instant::now(), Duration::from_secs(30));
        let pause = |max| next_start(Some(started), started, took, max) - (started + took);
        assert_eq!([pause(Some(PAUSE_MAX)), pause(None)], [PAUSE_MAX, 3 * took]);
    }
}
