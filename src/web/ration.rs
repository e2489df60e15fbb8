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

/// A queue of reads, which run one at a time.
#[derive(Default)]
pub(super) struct Ration {
    /// The earliest start of the next read. `None` before the first read.
    turn: Arc<Mutex<Option<Instant>>>,
}

impl Ration {
    /// Polls `read` when its turn has come. It then runs in a task of its own, so that a client which
    /// disconnects still pays for it.
    pub(super) async fn run<T: 'static>(
        &self,
        read: impl Future<Output = Result<T, Refusal>> + 'static,
    ) -> Result<T, Refusal> {
        let mut turn = self.turn.clone().lock_owned().await;
        if let Some(at) = turn.filter(|at| *at > Instant::now()) {
            actix_rt::time::sleep_until(at.into()).await;
        }
        let task = actix_rt::spawn(async move {
            let started = Instant::now();
            let answer = read.await;
            *turn = Some(next_turn(*turn, started, started.elapsed()));
            answer
        });
        task.await.unwrap_or_else(|_| Err(StoreError::Stopped.into()))
    }
}

fn next_turn(turn: Option<Instant>, started: Instant, took: Duration) -> Instant {
    let oldest = started.checked_sub(SAVED_MAX).unwrap_or(started);
    turn.map_or(oldest, |turn| turn.max(oldest)) + PARTS * took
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
                turn = Some(next_turn(turn, now + pause, took));
                now += pause + took;
                pause.as_millis()
            })
        };
        assert_eq!(pauses_ms(SAVED_MAX), [0, 0, 0, 500, 1_500]);
        assert_eq!(pauses_ms(Duration::from_secs(3_600)), [0, 0, 0, 500, 1_500]);
    }
}
