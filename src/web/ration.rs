//! Limits the share of the store's time that a dashboard's reads take, whatever its viewers do.

use std::sync::Arc;
use std::time::{Duration, Instant};

use meshwork_protocol::store::StoreError;
use tokio::sync::Mutex;

use crate::web::refusal::Refusal;

/// Reads take one part in this many of the time.
const PARTS: u32 = 4;
/// How much idle time is saved up, so that a person's first few searches need not pause.
const SAVED_MAX: Duration = Duration::from_secs(4);
/// The longest pause after a read whose work is bounded. If such a read takes seconds, it has waited for
/// the store, and an outage must not block reads for three times as long afterwards.
pub(super) const PAUSE_MAX: Duration = Duration::from_secs(2);

/// A queue of reads, which run one at a time.
#[derive(Default)]
pub(super) struct Ration {
    /// The earliest start of the next read. `None` before the first read.
    turn: Arc<Mutex<Option<Instant>>>,
}

impl Ration {
    /// Polls `read` when its turn has come. It then runs in a task of its own, so that a client which
    /// disconnects still pays for it. The next read pauses for at most `pause_max`.
    pub(super) async fn run<T: 'static>(
        &self,
        pause_max: Option<Duration>,
        read: impl Future<Output = Result<T, Refusal>> + 'static,
    ) -> Result<T, Refusal> {
        let mut turn = self.turn.clone().lock_owned().await;
        if let Some(at) = turn.filter(|at| *at > Instant::now()) {
            actix_rt::time::sleep_until(at.into()).await;
        }
        let task = actix_rt::spawn(async move {
            let started = Instant::now();
            let answer = read.await;
            *turn = Some(next_turn(*turn, started, started.elapsed(), pause_max));
            answer
        });
        task.await.unwrap_or_else(|_| Err(StoreError::Stopped.into()))
    }
}

fn next_turn(
    turn: Option<Instant>,
    started: Instant,
    took: Duration,
    pause_max: Option<Duration>,
) -> Instant {
    let oldest = started.checked_sub(SAVED_MAX).unwrap_or(started);
    let next = turn.map_or(oldest, |turn| turn.max(oldest)) + PARTS * took;
    pause_max.map_or(next, |max| next.min(started + took + max))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_pause_once_the_saved_time_is_spent() {
        let (took, mut now, mut turn) = (Duration::from_millis(500), Instant::now(), None);
        let mut pauses_ms = |idle: Duration| {
            now += idle;
            [(); 5].map(|()| {
                let pause = turn.map_or(Duration::ZERO, |turn: Instant| turn.duration_since(now));
                turn = Some(next_turn(turn, now + pause, took, Some(PAUSE_MAX)));
                now += pause + took;
                pause.as_millis()
            })
        };
        assert_eq!(pauses_ms(SAVED_MAX), [0, 0, 0, 500, 1_500]);
        assert_eq!(pauses_ms(Duration::from_secs(3_600)), [0, 0, 0, 500, 1_500]);
    }

    #[test]
    fn a_bounded_read_is_not_charged_for_an_outage() {
        let (started, took) = (Instant::now(), Duration::from_secs(30));
        let pause = |max| next_turn(Some(started), started, took, max) - (started + took);
        assert_eq!([pause(Some(PAUSE_MAX)), pause(None)], [PAUSE_MAX, 3 * took]);
    }
}
