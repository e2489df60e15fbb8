//! Runs durable actors for a test, by driving the same host as a node.

use std::collections::VecDeque;

use meshwork_actors::durable::actor_host::StoreRecipients;
use meshwork_actors::durable::turn_runner::TurnRunner;
use meshwork_protocol::durable::Host;
use meshwork_protocol::durable::host::{Effect, Event, HostRequest, Input};
use meshwork_protocol::job::{ClaimedJob, Disposition};
use meshwork_protocol::machine::Machine;
use meshwork_protocol::time::Instant;
use tokio::sync::watch;

/// Runs a message or a timer, and the messages that follow from it, for at most about `max`
/// attempts. Returns the outcome of each attempt.
pub(super) async fn run(
    mut host: Host,
    (store, runner): (&StoreRecipients, &TurnRunner),
    job: ClaimedJob,
    max: usize,
) -> Vec<Disposition> {
    let mut inputs = VecDeque::from([Input::Time(runner.extensions.now_ms()), Input::Claimed(job)]);
    let mut ends = Vec::new();
    while let Some(input) = inputs.pop_front().filter(|_| ends.len() < max) {
        host.handle(Instant::ZERO, input);
        while let Some(effect) = host.poll_effect() {
            match effect {
                // Ignore the host's claim requests, because the test driver claims messages along
                // with all other jobs.
                Effect::Store(HostRequest::Claim(_)) => {}
                Effect::Store(request) => {
                    inputs.push_back(Input::Response(store.send(request).await));
                }
                Effect::Run(task) => {
                    inputs.push_back(Input::Ran(
                        task.number,
                        runner.run(task, None, watch::channel(false).1).await.0,
                    ));
                }
                Effect::Event(Event::Ended { disposition, .. }) => ends.push(disposition),
                _ => {}
            }
        }
    }
    ends
}
