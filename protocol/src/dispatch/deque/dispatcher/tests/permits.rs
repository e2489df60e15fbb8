//! Tests how a node holds, passes on and yields the permits of mesh-wide limits.

use super::*;
use crate::bounds::RIVAL_CHECK;
use crate::dispatch::deque::permits::{
    RIVAL_CHECKS, RIVAL_OVERTAKEN, SCARCE_WAIT_MAX, SPARE_WAIT_MAX,
};
use crate::dispatch::executor::{CompletionBatch, Serial};
use crate::dispatch::host_event::HostEvent;
use crate::job::Permit;
use crate::job::queue::HandlerQueue;
use crate::store::jobs::affinity::Rival;

fn holding(n: u64, permit: Permit) -> ClaimedJob {
    ClaimedJob { permit, ..job(n) }
}

fn handover() -> ExecutorReport {
    let completions = CompletionBatch { serials: vec![Serial(0)], ..CompletionBatch::default() };
    ExecutorReport::Handover { completions, priority: 0 }
}

/// Creates the dispatcher of a node with 4 slots and a claim in flight. Its peer "b" runs only a
/// different handler.
fn claiming(credits: usize) -> Dispatcher {
    let (mut it, of_b) = (new(newest_first(64)), handlers(&["archive"]));
    members(&mut it, 0, [("b", of_b.digest())]);
    it.handle(at_ms(0), Input::Handlers(of_b.digest(), Some(of_b)));
    set_pace(&mut it, ExecutorPace { slots: 4, ..ExecutorPace::default() });
    credit(&mut it, at_ms(0), credits);
    it.handle(at_ms(0), Input::Nudged(Nudge::now(0)));
    effects(&mut it);
    it
}

#[test]
fn job_with_a_permit_returns_to_the_store_if_it_waits_too_long_for_a_slot() {
    for (permit, wait) in [(Permit::Scarce, SCARCE_WAIT_MAX), (Permit::Spare, SPARE_WAIT_MAX)] {
        let mut it = claiming(0);
        answer(&mut it, at_ms(0), [holding(1, permit)]);
        find_nothing(&mut it, at_ms(0));
        assert_eq!(it.poll_timeout(), Some(at_ms(0) + wait));
        it.handle_timeout(at_ms(0) + wait);
        assert_eq!(trace(&mut it), ["release [1]", "nudge b"]);
        credit(&mut it, at_ms(2_000), 1);
        assert_eq!(trace(&mut it), ["claim 1 start 1"], "it has one slot");
    }
}

#[test]
fn actor_host_is_nudged_only_after_the_store_has_recorded_a_completion() {
    let mut it = claiming(1).with_host([HandlerName::new("message").unwrap()].into());
    let is_nudged = |it: &mut Dispatcher| {
        effects(it).iter().any(|effect| matches!(effect, Effect::Host(HostEvent::Nudge(_))))
    };
    let first = holding(1, Permit::Scarce);
    answer(&mut it, at_ms(0), [first.clone()]);
    find_nothing(&mut it, at_ms(0));
    let reports = vec![left(&it, first), handover()];
    it.handle(at_ms(1), Input::Reports(reports));
    assert!(!is_nudged(&mut it), "the host's claim could overtake the completion");
    it.handle(at_ms(2), Input::Claimed(Some(Claimed::default())));
    assert!(is_nudged(&mut it));
}

#[test]
fn one_store_request_finishes_a_job_and_starts_the_job_that_waited_for_it() {
    let serial = Terms { serial: Some("key".into()), ..Terms::default() };
    for first in [holding(1, Permit::Scarce), claimed(JobSpec { terms: serial, ..spec(1) }, 1)] {
        let mut it = claiming(1);
        answer(&mut it, at_ms(0), [first.clone()]);
        find_nothing(&mut it, at_ms(0));
        let reports = vec![left(&it, first), handover()];
        it.handle(at_ms(1), Input::Reports(reports));
        let [claim] = &trace(&mut it)[..] else { panic!("expected only a claim") };
        assert!(claim.ends_with("start 1 with completions"), "{claim}");
    }
}

#[test]
fn completions_that_arrive_during_a_claim_are_sent_with_the_next_claim() {
    let mut it = claiming(1);
    (0..2).for_each(|_| report(&mut it, at_ms(1), handover()));
    assert_eq!(trace(&mut it), [""; 0]);
    answer(&mut it, at_ms(2), []);
    let after = |effect| match effect {
        Effect::Claim { after, .. } => after.map(|after| after.serials.len()),
        _ => None,
    };
    assert_eq!(effects(&mut it).into_iter().find_map(after), Some(2));
}

#[test]
fn completions_do_not_wait_for_a_claim_during_a_shutdown() {
    let mut it = claiming(1);
    report(&mut it, at_ms(1), handover());
    it.close();
    assert_eq!(trace(&mut it), ["record"]);
}

#[test]
fn node_stops_yielding_a_permit_to_an_unresponsive_peer() {
    let (mut it, mut now) = (claiming(4), at_ms(0));
    let lane = HandlerQueue { handler: handler("archive"), queue: None };
    for check in 1..=RIVAL_CHECKS {
        let rivals = [(lane.clone(), Rival { priority: 5, seq: 1 })].into();
        it.handle(now, Input::Claimed(Some(Claimed { rivals, ..Claimed::default() })));
        assert_eq!(effects(&mut it)[0], Effect::Send(node("b"), Nudge::now(5).into()));
        now = now + RIVAL_CHECK;
        it.handle_timeout(now);
        let overtaken = (check == RIVAL_CHECKS).then(|| lane.clone());
        assert_eq!(claim_conditions(&mut it).yields_except, Some(overtaken.into_iter().collect()));
    }
    answer(&mut it, now, []);
    it.handle(now + RIVAL_OVERTAKEN, Input::Nudged(Nudge::now(0)));
    assert_eq!(claim_conditions(&mut it).yields_except, Some(BTreeSet::new()));
}

#[test]
fn node_keeps_yielding_permits_while_the_competing_lane_makes_progress() {
    let lane = HandlerQueue { handler: handler("archive"), queue: None };
    for is_same_job in [true, false] {
        let (mut it, mut now, mut overtaken) = (claiming(4), at_ms(0), None);
        for check in 1..=u64::from(RIVAL_CHECKS) {
            let rival = Rival { priority: 5, seq: if is_same_job { 1 } else { check } };
            for rivals in [BTreeMap::new(), [(lane.clone(), rival)].into()] {
                it.handle(now, Input::Claimed(Some(Claimed { rivals, ..Claimed::default() })));
                for effect in effects(&mut it) {
                    if let Effect::FindWork { space: permits } = effect {
                        it.handle(now, Input::Release(permits));
                    }
                }
                now = now + RIVAL_CHECK;
                it.handle(now, Input::Nudged(Nudge::now(0)));
                overtaken = claim_conditions(&mut it).yields_except.clone();
            }
        }
        assert_eq!(overtaken, Some(is_same_job.then(|| lane.clone()).into_iter().collect()));
    }
}

#[test]
fn claim_leaves_no_permits_to_other_lanes_if_all_members_serve_the_same_lanes() {
    let mut it = dispatcher(8);
    it.handle(at_ms(0), Input::Nudged(Nudge::now(0)));
    assert_eq!(claim_conditions(&mut it).yields_except, None);
}
