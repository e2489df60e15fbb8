//! Compares flows that `select!` over waits and sleeps in a loop with an oracle, under generated
//! signals and downtime.

use std::collections::VecDeque;
use std::time::Duration;

use meshwork::prelude::*;
use serde::{Deserialize, Serialize};

use super::fixtures::*;

const ROUNDS: usize = 12;
/// Signals and wakes happen at whole minutes, so a sleep never ends together with one.
const SLEEP_S: u64 = 150;

#[derive(Serialize, Deserialize)]
struct Go<const N: usize>;

impl<const N: usize> Signal for Go<N> {
    const NAME: &'static str = ["a", "b"][N];
}

async fn select_in_a_loop(cx: FlowContext, _: Log) -> Returned {
    let mut winners = String::new();
    for round in 0..ROUNDS {
        winners.push(tokio::select! {
            _ = cx.receive::<Go<0>>(format!("a {round}"), 99 * HOUR) => 'a',
            _ = cx.receive::<Go<1>>(format!("b {round}"), 99 * HOUR) => 'b',
            _ = cx.sleep(format!("sleep {round}"), Duration::from_secs(SLEEP_S)) => 's',
        });
        if round % 3 == 0 {
            step(&cx, format!("work {round}")).await?;
        }
    }
    Ok(winners)
}

/// Knows only that the oldest event wins, and that a sleep begins when its round does.
#[derive(Default)]
struct Oracle {
    unread: VecDeque<(u64, char)>,
    sleep_ends: Option<u64>,
    winners: String,
}

impl Oracle {
    fn wake(&mut self, now: u64) {
        while self.winners.len() < ROUNDS {
            let sleep_ends = *self.sleep_ends.get_or_insert(now + SLEEP_S);
            match self.unread.pop_front_if(|(sent, _)| *sent < sleep_ends) {
                Some((_, signal)) => self.winners.push(signal),
                None if sleep_ends <= now => self.winners.push('s'),
                None => return,
            }
            self.sleep_ends = None;
        }
    }
}

#[test_macros::actix]
async fn oldest_event_wins_after_any_downtime() {
    for seed in 0..meshwork_test_support::sized(40, 400) {
        let (mut rng, mut oracle) = (fastrand::Rng::with_seed(seed), Oracle::default());
        let (test, flow, _) = start(select_in_a_loop).await;
        let (uptime, signals_max) = (rng.f64().max(0.1), rng.usize(1..4));
        for now in (0..).step_by(60) {
            for _ in 0..rng.usize(..=signals_max) * usize::from(rng.bool()) {
                let (name, signal) = match rng.bool() {
                    true => ('a', SendSignal::new(&flow, &Go::<0>)),
                    false => ('b', SendSignal::new(&flow, &Go::<1>)),
                };
                test.mesh().signal(signal).await.unwrap();
                oracle.unread.push_back((now, name));
            }
            if rng.f64() < uptime {
                test.drain().await;
                oracle.wake(now);
                if let Some(outcome) = test.outcome(&flow).await {
                    assert_eq!(outcome, Outcome::Succeeded(oracle.winners), "seed {seed}");
                    break;
                }
                assert!(oracle.winners.len() < ROUNDS, "seed {seed}: the flow missed an event");
            }
            test.advance(Duration::from_secs(60));
        }
    }
}
