//! The part of the comparison in which a node hosts two actors.

use std::sync::Arc;

use meshwork_protocol::id::{JobId, Owner};
use meshwork_protocol::job::encoding::TimerOrigin;
use meshwork_protocol::job::{Claim, Due, JobSpec};
use meshwork_protocol::store::actors::turns::*;
use meshwork_protocol::store::*;
use proptest::bool::weighted;
use proptest::prelude::*;
use proptest::sample::select;

use super::pair::Pair;
use crate::stores::requests::*;
use crate::stores::turn_requests::*;

const KEYS: [&str; 2] = ["s", "t"];

/// How one actor's turn is opened and closed.
#[derive(Clone, Debug)]
pub(super) struct TurnPlan {
    may_claim: bool,
    followers: usize,
    closes: bool,
    /// Whether the turn stores a call or fires a timer even though the store reported that
    /// something else is next.
    ignores_order: bool,
    is_stale: bool,
    state: Option<i64>,
    voids: usize,
    sends: Option<JobSpec>,
    signals: Option<u64>,
}

/// Generates a message or a timer with an id below `ids`.
pub(super) fn some_mail(ids: u64) -> impl Strategy<Value = JobSpec> {
    (0..ids, select(vec!["s", "s", "t"]), 0..16, 1_u64..9).prop_map(|(n, key, kind, ms)| {
        let mut job = if kind < 6 { timer(n, key, ms - 1) } else { message(n, key) };
        match kind {
            5 | 6 => job.due = at(5 * ms),
            7 => job.origin = TimerOrigin::Timer.node(),
            8 => job.terms.queue = "q".parse().ok(),
            9 => job.terms.expires = Some(Due::After { ms }),
            _ => {}
        }
        job
    })
}

pub(super) fn some_plans(ids: u64) -> impl Strategy<Value = Vec<TurnPlan>> {
    let flags = [0.9, 0.8, 0.2, 0.1].map(weighted);
    let effects = (
        proptest::option::of(0_i64..4),
        select(vec![0, 0, 0, 1, 9]),
        proptest::option::weighted(0.3, some_mail(ids)),
        proptest::option::weighted(0.3, 0..ids),
    );
    let plan = (flags, 0_usize..4, effects).prop_map(|(flags, followers, effects)| {
        let ([may_claim, closes, ignores_order, is_stale], (state, voids, sends, signals)) =
            (flags, effects);
        TurnPlan {
            may_claim,
            followers,
            closes,
            ignores_order,
            is_stale,
            state,
            voids,
            sends,
            signals,
        }
    });
    proptest::collection::vec(plan, 1..=KEYS.len())
}

impl TurnPlan {
    /// Returns the request that closes the turn in `opened`. Its new jobs take their ids from
    /// `free`.
    fn turn(&self, read: &OpenTurn, opened: &OpenedTurn, free: &mut Vec<u64>) -> CloseTurn {
        let key = &*read.key.key;
        let mut turn = CloseTurn::new(actor(key), opened.state.version + i64::from(self.is_stale));
        turn.state = self.state.filter(|it| *it != turn.known).map(version);
        turn.deleted_timers = opened.timers.iter().copied().take(self.voids).collect();
        let (leader, timer) = match &opened.next {
            _ if self.ignores_order => {
                (None, opened.timers.first().copied().filter(|_| self.followers < 2))
            }
            NextWork::Held => (read.held, None),
            NextWork::Message(job) => (Some(job.claim()), None),
            NextWork::Timer { spec, .. } => (None, Some(spec.id)),
            NextWork::Nothing | NextWork::Blocked => (None, None),
        };
        if let Some(timer) = timer {
            turn.fires = free.pop().map(|n| (timer, unclaimed(fired(n, key), "a")));
        } else if leader.is_none() || opened.is_complete && self.followers == 0 {
            turn.calls.extend(free.pop().map(|n| (Arc::new(message(n, key)), answer(n))));
            turn.unread = leader.is_none().then_some(opened.timers.len());
        }
        if let Some(claim) = leader {
            turn.leader = Some((claim, answer(1)));
            turn.followers = opened.followers.iter().map(|job| (job.id, answer(2))).collect();
        }
        let send = |job: JobSpec| Some(unclaimed(JobSpec { id: id(free.pop()?), ..job }, "b"));
        turn.jobs.extend(self.sends.clone().and_then(send));
        turn.signals.extend(self.signals.map(|n| signal(n, "a", 1)));
        turn
    }
}

/// Opens and closes turns on both stores, compares their responses, and returns the new claims.
pub(super) async fn host(
    pair: Pair<'_>,
    owner: &Owner,
    plans: &[TurnPlan],
    ids: u64,
) -> Vec<Claim> {
    let held = async || {
        let held = ask(&pair.model.store, ClaimsOf { owner: owner.clone() }).await.unwrap();
        held.running.iter().map(|it| it.claim).chain(held.unstarted).collect::<Vec<_>>()
    };
    let before = held().await;
    let read = |(plan, key): (&TurnPlan, &str)| OpenTurn {
        key: actor(key),
        known: plan.state.unwrap_or_default(),
        held: before.first().copied(),
        arrivals: Vec::new(),
        may_claim: plan.may_claim,
        followers: plan.followers,
        probe: plan.closes.then(|| message(0, key).into()),
    };
    let turns = plans.iter().zip(KEYS).map(read).collect();
    let open = OpenTurns { owner: owner.clone(), accepts: handlers(), turns };
    let opened = pair.compare(open.clone()).await;
    let Ok(opened) = opened else { return Vec::new() };
    let claims = held().await.into_iter().filter(|it| !before.contains(it)).collect();

    let rows = ask(&pair.model.store, Lookup { jobs: (0..ids).map(id).collect() }).await.unwrap();
    let taken: Vec<JobId> = rows.iter().map(|row| row.id).collect();
    let mut free: Vec<u64> = (0..ids).filter(|n| !taken.contains(&id(*n))).collect();
    let (mut batch, mut requests) = (Vec::new(), Vec::new());
    for ((plan, read), opened) in plans.iter().zip(&open.turns).zip(&opened) {
        let turn = Arc::new(plan.turn(read, opened, &mut free));
        // A store may interleave the turns of one request, which changes the order of the rows that
        // they insert. So only turns without new jobs, signals or fired timers share a request.
        let is_contained = turn.jobs.is_empty() && turn.signals.is_empty() && turn.fires.is_none();
        match plan.closes {
            true if is_contained => batch.push(turn),
            true => requests.push(vec![turn]),
            false => {}
        }
    }
    for turns in requests.into_iter().chain([batch]).filter(|turns| !turns.is_empty()) {
        close_alike(pair, CloseTurns { owner: owner.clone(), turns }).await;
    }
    claims
}

async fn close_alike(pair: Pair<'_>, request: CloseTurns) {
    let [mut expected, closed] = pair.responses(&request).await.map(Result::unwrap);
    for outcomes in expected.iter_mut().zip(&closed) {
        // A store may report more work although there is none.
        if let (CloseOutcome::Done { has_more, .. }, CloseOutcome::Done { has_more: true, .. }) =
            outcomes
        {
            *has_more = true;
        }
    }
    assert_eq!(closed, expected, "to {request:?}");
}
