//! Tests how a group of nodes with the same handlers shares the polling of the store. The fake
//! store answers at once.

use super::*;

/// One of the members `worker-0` to `worker-2`, and the times in milliseconds of its effects.
struct Node {
    it: Dispatcher,
    now_ms: u64,
    /// The number of due jobs in the store.
    stored: u64,
    seen: Seen,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Seen {
    claims: Vec<u64>,
    due_checks: Vec<u64>,
    /// One entry per nudged peer.
    wakes: Vec<u64>,
    steals: Vec<u64>,
}

impl Node {
    /// A node that has found the store empty at 0 ms, polls without jitter, and claims 4 jobs at a time.
    fn new(n: usize) -> Self {
        let polling = PollConfig { protocol_period: Duration::ZERO, ..PollConfig::default() };
        let (me, config) = (owner(&format!("worker-{n}")), (DequeConfig::default(), polling));
        let it = Dispatcher::new(
            me,
            config,
            handlers(&["digest"]),
            digest_here(),
            Sharing::default(),
            1,
        );
        let mut node = Self { it, now_ms: 0, stored: 0, seen: Seen::default() };
        node.know(0, false);
        node.seen = Seen::default();
        node
    }

    /// Sets the members to the workers from `worker-{first}` on, plus one node with other handlers.
    fn know(&mut self, first: usize, is_first_suspect: bool) {
        let handlers = handlers(&["digest"]).digest();
        let worker = |n| {
            let is_suspect = is_first_suspect && n == first;
            (node(&format!("worker-{n}")), PeerProfile { handlers, is_suspect, is_linked: true })
        };
        let mut others: BTreeMap<_, _> = (first..3).map(worker).collect();
        others.insert(
            node("other"),
            PeerProfile { handlers: HandlersDigest(7), is_suspect: false, is_linked: true },
        );
        others.remove(&self.it.owner.node);
        self.handle(Input::Members(others));
    }

    /// Leaves the node without room: its deque is full of jobs that outrank all others.
    fn fill(&mut self) {
        let urgent = |n: u64| claimed(JobSpec { priority: i16::MAX, ..spec(10_000 + n) }, 1);
        let jobs = (0..64).map(urgent).collect();
        self.handle(Input::PushSorted { jobs, source: JobSource::Readopted });
    }

    /// Lets the node run this number of further jobs, none of them started by a claim.
    fn credit(&mut self, more: usize) {
        let pace = ExecutorPace { spare_credits: usize::MAX, ..ExecutorPace::default() };
        self.handle(Input::Reports(vec![ExecutorReport::Credit { more, left: vec![], pace }]));
    }

    fn handle(&mut self, input: Input) {
        self.it.handle(at_ms(self.now_ms), input);
        self.apply_effects();
    }

    fn announce(&mut self, named: Option<&str>, ticket: u64) {
        let (node, nudge) = (named.map(node), Nudge::now(3));
        self.handle(Input::Notice(Notice::Announced { node, nudge, ticket, opens_window: true }));
    }

    /// Runs until `end_ms`, and returns the effects since the last call.
    fn run_to(&mut self, end_ms: u64) -> Seen {
        while self.now_ms < end_ms {
            self.now_ms += 1;
            if self.it.poll_timeout().is_some_and(|due| due <= at_ms(self.now_ms)) {
                self.it.handle_timeout(at_ms(self.now_ms));
                self.apply_effects();
            }
        }
        std::mem::take(&mut self.seen)
    }

    fn apply_effects(&mut self) {
        while let Some(effect) = self.it.poll_effect() {
            let now = at_ms(self.now_ms);
            match effect {
                Effect::Claim { request, .. } => {
                    self.seen.claims.push(self.now_ms);
                    let left = self.stored.saturating_sub(request.max as u64);
                    answer(&mut self.it, now, (left..self.stored).map(job));
                    self.stored = left;
                }
                Effect::CheckDue(_) => {
                    self.seen.due_checks.push(self.now_ms);
                    let highest = (self.stored > 0).then_some(0);
                    self.it.handle(
                        now,
                        Input::DueChecked(Some(Upcoming { highest, ..Upcoming::default() })),
                    );
                }
                Effect::Send(to, body) => {
                    assert!(to.as_str().starts_with("worker"));
                    assert_eq!(body, Nudge::WAKE.into());
                    self.seen.wakes.push(self.now_ms);
                }
                Effect::FindWork { space } => {
                    self.seen.steals.push(self.now_ms);
                    self.it.handle(now, Input::Release(space));
                }
                _ => {}
            }
        }
    }
}

fn every(step: usize, first: u64, last: u64) -> Vec<u64> {
    (first..=last).step_by(step).collect()
}

#[test]
fn second_member_takes_over_the_polling_when_the_first_dies() {
    assert_eq!(Node::new(0).run_to(20_000).claims, every(1_000, 1_000, 20_000));
    let mut second = Node::new(1);
    let seen = second.run_to(20_500);
    assert_eq!((seen.claims, seen.due_checks), (vec![10_000, 20_000], vec![]));
    second.know(1, false);
    assert_eq!(second.run_to(23_000).claims, [21_000, 22_000, 23_000]);
}

#[test]
fn the_next_member_polls_while_the_first_is_suspected() {
    let mut second = Node::new(1);
    second.run_to(20_500);
    second.know(0, true);
    assert_eq!(second.run_to(23_000).claims, [21_000, 22_000, 23_000]);
}

#[test]
fn node_that_finds_a_backlog_wakes_its_peers_at_once_and_then_once_per_interval() {
    let mut node = Node::new(0);
    node.stored = 1_000;
    let mut wakes = node.run_to(1_000).wakes;
    for now in every(100, 1_100, 2_500) {
        wakes.extend(node.run_to(now).wakes);
        node.credit(4);
    }
    assert_eq!(wakes, [1_000, 1_000, 2_000, 2_000]);
}

#[test]
fn node_wakes_its_peers_only_if_the_backlog_fills_two_small_claims() {
    for (stored, wakes) in [(7, vec![]), (8, vec![1_000, 1_000])] {
        let mut node = Node::new(0);
        node.credit(8);
        node.stored = stored;
        assert_eq!(node.run_to(1_000).wakes, wakes);
    }
}

#[test]
fn node_that_was_woken_by_a_peer_does_not_wake_other_peers() {
    for has_room in [false, true] {
        let mut node = Node::new(1);
        if has_room {
            node.credit(8);
        } else {
            node.fill();
        }
        node.stored = 8;
        node.handle(Input::Nudged(Nudge::WAKE));
        let seen = node.run_to(900);
        assert_eq!((node.stored == 0, seen.wakes), (has_room, vec![]));
    }
}

#[test]
fn throttled_wake_ups_are_delayed_instead_of_dropped() {
    let mut node = Node::new(1);
    node.fill();
    for _ in 0..3 {
        node.handle(Input::Nudged(Nudge::now(0)));
    }
    assert_eq!(node.run_to(500).wakes, [0, 0, 50, 50]);
    node.handle(Input::Nudged(Nudge::WAKE));
    node.handle(Input::Nudged(Nudge::now(0)));
    assert_eq!(node.run_to(900).wakes, [584, 584], "a receiver pauses for longer");
}

#[test]
fn polling_node_wakes_its_peers_when_unable_to_claim_every_job() {
    let mut full = Node::new(0);
    full.fill();
    full.stored = 1;
    assert_eq!(full.run_to(2_500).wakes, [1_000, 1_000, 2_000, 2_000]);
    let mut blocked = Node::new(0);
    let kinds = [(spec(0).tenant, spec(0).handler)].into();
    blocked.handle(Input::Reports(vec![ExecutorReport::BlockedKinds(kinds)]));
    assert_eq!(blocked.run_to(2_500).wakes, [1_000, 1_000, 2_000, 2_000]);
}

#[test]
fn announcement_makes_one_member_poll_quickly_while_the_others_stay_silent() {
    for (named, ticket, picked) in [(None, 4, 1), (Some("worker-2"), 4, 2), (Some("other"), 9, 0)] {
        for n in 0..3 {
            let mut node = Node::new(n);
            node.announce(named, ticket);
            let polls = Seen { claims: every(8, 0, 152), due_checks: vec![160], ..Seen::default() };
            assert_eq!(node.run_to(900), if n == picked { polls } else { Seen::default() });
        }
    }
}

#[test]
fn member_stops_fast_polling_when_an_announcement_picks_another_member() {
    let mut node = Node::new(1);
    node.announce(None, 1);
    node.run_to(100);
    node.announce(None, 2);
    assert_eq!(node.run_to(900), Seen::default());
}

#[test]
fn node_with_a_full_deque_wakes_its_peers_after_an_announcement() {
    let mut node = Node::new(1);
    node.fill();
    node.announce(None, 1);
    let mut wakes = node.run_to(900).wakes;
    wakes.dedup();
    assert_eq!(wakes, every(50, 0, 200));
}

#[test]
fn polling_node_polls_faster_while_the_store_sends_no_notifications() {
    let [mut poller, mut other] = [0, 1].map(Node::new);
    for node in [&mut poller, &mut other] {
        node.handle(Input::Notice(Notice::Listening(false)));
    }
    assert_eq!(other.run_to(900), Seen::default());
    assert_eq!(poller.run_to(250), Seen { claims: vec![100, 200], ..Seen::default() });
    poller.stored = 1;
    let claims = [every(8, 300, 452), vec![552]].concat();
    assert_eq!(
        poller.run_to(600),
        Seen { claims, due_checks: vec![460], steals: vec![300], wakes: vec![] }
    );
    poller.handle(Input::Notice(Notice::Listening(true)));
    assert_eq!(poller.run_to(1_600).claims, [1_552]);
}
