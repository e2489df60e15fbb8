//! Tests when a client looks up its enqueued jobs. Each lookup should come when the job is likely
//! to have finished.

use meshwork_protocol::dispatch::outcomes::{Effect, Input, Outcomes, WaiterId};
use meshwork_protocol::id::JobId;
use meshwork_protocol::job::{JobState, Recorded};
use meshwork_protocol::machine::Machine;
use meshwork_protocol::store::JobRow;
use meshwork_protocol::time::Instant;

struct Client {
    outcomes: Outcomes,
    now: Instant,
    calls: u64,
}

impl Client {
    fn new() -> Self {
        let now = Instant::ZERO;
        Self { outcomes: Outcomes::without_hints("client".parse().unwrap(), now), now, calls: 0 }
    }

    /// Awaits a job that takes `takes_us`, and returns the times of its lookups.
    fn call(&mut self, handler: Option<&'static str>, takes_us: u64) -> Vec<u64> {
        self.calls += 1;
        let (waiter, job) = (WaiterId(self.calls), JobId::from_parts(self.calls, [0; 10]));
        let (began, mut lookups) = (self.now, Vec::new());
        let own = handler.map(|handler| Input::AwaitOwn { waiter, job, handler });
        self.outcomes.handle(self.now, own.unwrap_or(Input::Await { waiter, job }));
        loop {
            match self.outcomes.poll_effect() {
                Some(Effect::Answer { .. }) => return lookups,
                Some(Effect::LookUp { jobs: asked }) => {
                    let after_us = self.now.as_micros() - began.as_micros();
                    lookups.push(after_us);
                    let recorded = (after_us >= takes_us).then(|| Recorded::Succeeded("0".into()));
                    let state =
                        if recorded.is_some() { JobState::Succeeded } else { JobState::Running };
                    let row = JobRow {
                        id: job,
                        state,
                        attempts: 1,
                        recorded,
                        last_error: None,
                        progress: None,
                    };
                    self.outcomes
                        .handle(self.now, Input::LookedUp { asked, answer: Ok(vec![row]) });
                }
                Some(_) => self.outcomes.handle(self.now, Input::Abandoned([].into())),
                None => {
                    self.now = self.outcomes.poll_timeout().unwrap();
                    self.outcomes.handle_timeout(self.now);
                }
            }
        }
    }
}

#[test]
fn lookup_timing_adapts_to_recent_durations_per_handler() {
    let (mut client, mut rng) = (Client::new(), fastrand::Rng::with_seed(1));
    for mean_us in [3_000, 12_000, 1_000, 300_000, 3_000] {
        let mut call = || {
            client.call(Some("slow"), 100_000);
            client.call(Some("changing"), rng.u64(mean_us * 4 / 5..mean_us * 6 / 5))
        };
        let calls: Vec<_> = (0..120).map(|_| call()).collect();
        let settled = &calls[20..];
        let waited_us = settled.iter().map(|it| it.last().unwrap()).sum::<u64>() / 100;
        assert!(waited_us < mean_us * 7 / 5, "{mean_us}: {calls:?}");
        assert!(mean_us > 25_000 || settled.concat().len() < 140, "{mean_us}: {calls:?}");
    }
}

#[test]
fn adaptive_lookup_timing_adds_no_lookups_for_slow_jobs() {
    for takes_ms in [20, 30, 60, 100, 500, 5_000] {
        let [paced, plain] = [Some("slow"), None].map(|handler| {
            let mut client = Client::new();
            (0..100).map(|_| client.call(handler, takes_ms * 1_000).len()).sum::<usize>()
        });
        // Allow a small margin, because both counts include the periodic poll, whose timing differs
        // between the two runs.
        assert!(paced <= plain + plain / 50, "{takes_ms} ms: {paced} instead of {plain}");
    }
}
