//! Spreads the nodes' reads of schedules over time, so that their total rate barely depends on the
//! size of the mesh.

use std::time::Duration;

use super::bounds::{POLL_EMPTY_EVERY, POLL_MAX, STANDBY};
use crate::id::NodeId;

/// How often some node of the mesh checks for changed schedules.
const POLL_EVERY: Duration = Duration::from_secs(1);

/// A node's position among the present members, ordered by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PollPosition {
    rank: u32,
    nodes: u32,
}

impl PollPosition {
    /// Returns the position of `me`, which `members` may or may not include.
    pub fn of<'a>(me: &NodeId, members: impl IntoIterator<Item = &'a NodeId>) -> Self {
        let others = members.into_iter().filter(|node| *node != me);
        others.fold(Self { rank: 0, nodes: 1 }, |Self { rank, nodes }, node| Self {
            rank: rank + u32::from(node < me),
            nodes: nodes + 1,
        })
    }

    /// Returns the time until this node next polls for changed schedules.
    pub fn next_poll(self, now_ms: u64, has_schedules: bool) -> Duration {
        let every = if has_schedules { POLL_EVERY } else { POLL_EMPTY_EVERY };
        let round = (every * self.nodes).min(POLL_MAX);
        let (offset_ms, round_ms) = (ms(round * self.rank / self.nodes), ms(round));
        Duration::from_millis(round_ms - (now_ms % round_ms + round_ms - offset_ms) % round_ms)
    }

    /// Returns how long after a tick this node acts on it. Usually the preferred node has enqueued
    /// the job by then, and the others only read the schedule.
    pub fn delay_ms(self, is_preferred: bool) -> u64 {
        if is_preferred { 0 } else { ms(STANDBY + STANDBY * self.rank / self.nodes) }
    }
}

pub(super) fn ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The times at which any node polls during one minute.
    fn polls(nodes: usize, has_schedules: bool) -> Vec<u64> {
        let names: Vec<_> = (0..nodes).map(|n| NodeId::new(format!("n{n}")).unwrap()).collect();
        let of_node = |me| {
            let pace = PollPosition::of(me, &names);
            let next = move |now: &u64| Some(now + ms(pace.next_poll(*now, has_schedules)));
            std::iter::successors(Some(0), next).skip(1).take_while(|now| *now <= 60_000)
        };
        let mut polls: Vec<u64> = names.iter().flat_map(of_node).collect();
        polls.sort_unstable();
        polls
    }

    #[test]
    fn nodes_take_turns_polling_for_changed_schedules() {
        let every = |step: u64| (1..=60_000 / step).map(|n| n * step).collect::<Vec<_>>();
        for nodes in [1, 3, 20] {
            assert_eq!(polls(nodes, true), every(1_000), "{nodes}");
        }
        assert_eq!(polls(4, false), every(5_000));
        assert_eq!(polls(100, true), every(200), "each node still polls every 20 s");
    }
}
