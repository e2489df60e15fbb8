//! Generates the steps that run jobs, flows and actors.
//!
//! A saved seed replays its sequence only as long as these generators and their values stay the
//! same. Add a new kind of step to [`mixed`](super::mixed) instead.

use std::sync::Arc;
use std::time::Duration;

use meshwork_protocol::fair::{ClaimFilter, Reserve, TenantOptions, TenantOptionsMap};
use meshwork_protocol::id::{Generation, Owner, Tenant};
use meshwork_protocol::job::costs::LimitCosts;
use meshwork_protocol::job::{Disposition, JobSpec, JobState, Terms};
use meshwork_protocol::store::actors::bounds::{MESSAGE_KEPT, TIMER_RECHECK};
use meshwork_protocol::store::flows::mailbox::ChildKind;
use meshwork_protocol::store::flows::mailbox::MailSource;
use meshwork_protocol::store::flows::runs::{AddNotes, Continue, Rewind};
use meshwork_protocol::store::flows::signals::PostSignal;
use meshwork_protocol::store::limits::pauses::PauseChange;
use meshwork_protocol::store::limits::rules::{Limit, LimitScope, LimitTarget};
use meshwork_protocol::store::*;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};

use super::snapshot::JOBS;
use super::step::Step;
use super::turns::{some_mail, some_plans};
use super::values::{
    some_at_limit, some_claim, some_claims, some_debounced_job, some_end, some_job, some_jobs,
    some_owner, some_set, some_states,
};
use crate::stores::*;

pub(super) fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        1 => (0_u64..12).prop_map(Step::Wait),
        1 => (-20_i64..20).prop_map(Step::ShiftWallClock),
        4 => (some_owner(), proptest::collection::vec(some_job(), 0..4))
            .prop_map(|(owner, jobs)| Step::Insert(Insert { owner, jobs })),
        4 => some_claim_due(some_owner()),
        5 => (some_owner(), some_claims())
            .prop_map(|(owner, claims)| Step::Start(Start { owner, claims })),
        2 => (some_owner(), some_claims())
            .prop_map(|(owner, claims)| Step::Unstart(Unstart { owner, claims, due_for: Some(Duration::ZERO) })),
        3 => (some_claims(), some_end()).prop_map(|(claims, disposition)| {
            let ended = |claim| FinishedAttempt { claim, disposition: disposition.clone() };
            Step::Finish(Finish::new(claims.into_iter().map(ended).collect()))
        }),
        3 => (some_claim(), select(vec!["x", "y"]), 0_u64..20).prop_map(|(claim, name, n)| {
            let result = StepValue::Result(n.to_string().into());
            let value = if n % 2 == 0 { result } else { StepValue::SleepMs(n) };
            Step::Save(SaveStep::new(claim, name, value))
        }),
        3 => (some_owner(), some_owner(), some_claims(), some_jobs()).prop_map(
            |(from, to, claims, fetch)| Step::Transfer(Transfer { from, to, claims, fetch })
        ),
        2 => (some_owner(), some_claims())
            .prop_map(|(owner, claims)| Step::Retake(Retake { owner, claims })),
        1 => (some_owner(), some_claims())
            .prop_map(|(owner, claims)| Step::Release(Release { owner, claims })),
        3 => (select(vec!["a", "b", "c"]), 0_u64..3, some_set()).prop_map(
            |(name, at_least, handlers)| {
                let (node, at_least) = (node(name), Generation(at_least));
                Step::Register(Register { node, at_least, gossip: None, over: None, ended: at_least.0 > 0, process: None, slots: 2, handlers, term: None })
            }
        ),
        1 => (some_set(), some_set()).prop_map(|(one, two)| {
            let by = vec![one.digest(), two.digest()];
            Step::Unserved(HandlersOf { digest: one.digest() }, Unserved { by, known: vec![handler("rare")] })
        }),
        1 => some_owner().prop_map(|owner| Step::Renew(Renew { owner })),
        1 => (some_owner(), 0_u64..2)
            .prop_map(|(owner, renewals)| Step::Reap(Reap { owner, renewals, ended: renewals == 0 })),
        1 => some_owner().prop_map(|owner| Step::Retire(Retire { owner })),
        1 => some_owner().prop_map(|owner| Step::ClaimsOf(ClaimsOf { owner })),
        1 => (some_owner(), some_claims())
            .prop_map(|(owner, claims)| Step::Readopt(Readopt { owner, claims })),
        1 => some_jobs().prop_map(|jobs| Step::Cancel(Cancel { jobs })),
        1 => some_jobs().prop_map(|jobs| Step::RetryJobs(RetryJobs { jobs })),
        1 => some_jobs().prop_map(|jobs| Step::RunNow(RunNow { only_halted: jobs.len() == 1, jobs })),
        1 => some_jobs().prop_map(|jobs| Step::CancelUnstarted(CancelUnstarted { jobs })),
        1 => some_jobs().prop_map(|jobs| Step::Delete(Delete { jobs })),
        1 => subsequence(JobStatus::ALL.to_vec(), 0..4).prop_map(Step::Search),
        2 => subsequence((0..JOBS).map(id).collect::<Vec<_>>(), 4..=JOBS as usize)
            .prop_shuffle()
            .prop_map(|jobs| Step::RetryJobs(RetryJobs { jobs })),
        2 => (select(vec!["q", "q", "r", "default"]), any::<bool>()).prop_map(
            |(queue, is_paused)| Step::SetPaused(SetPaused { queue: queue.parse().unwrap(), is_paused })
        ),
        1 => (some_states(), 0_u64..40, 0_usize..3).prop_map(|(states, ms, max)| {
            let state = states.first().copied().unwrap_or(JobState::Succeeded);
            Step::Prune(Prune { state, age: Duration::from_millis(ms), max })
        }),
        1 => select(vec!["a", "c", "d"]).prop_map(|name| Step::LeaseOf(LeaseOf { node: node(name) })),
    ]
}

/// Generates a claim request with arbitrary exclusions, tenant weights, and rules for jobs that are
/// reserved for other nodes.
pub(super) fn some_claim_due(owner: impl Strategy<Value = Owner>) -> impl Strategy<Value = Step> {
    let reserve = (select(vec![0, 3, 50]), 0_usize..4)
        .prop_map(|(ms, need)| Reserve { age: Duration::from_millis(ms), need });
    let options = (1_u32..4, 1_u32..3).prop_map(|(of_x, of_others)| TenantOptionsMap {
        named: [(Tenant::new("x").unwrap(), TenantOptions::new().weight(of_x))].into(),
        others: TenantOptions::new().weight(of_others),
    });
    let except = (some_at_limit(), any::<bool>(), proptest::option::of(reserve), options).prop_map(
        |(except, suspects, reserve, options)| {
            Arc::new(ClaimFilter { suspects, reserve, options: options.into(), ..except })
        },
    );
    (owner, 0_usize..6, 0_usize..3, except)
        .prop_map(|(owner, max, start, except)| Step::Claim(ClaimDue { owner, max, start, except }))
}

/// Generates steps that keep a backlog for claims and create crash suspects, mixed with general
/// steps.
pub(super) fn backlog_step() -> impl Strategy<Value = Step> {
    let plain = some_job().prop_map(|job| {
        let terms = Terms { limit: job.spec.terms.limit.clone(), ..Terms::default() };
        let spec =
            JobSpec { handler: handler("digest"), terms, max_attempts: 9, ..(*job.spec).clone() };
        NewJob { spec: spec.into(), claim: false, ..job }
    });
    let all = || (0..JOBS).map(|n| claim(n, 1)).collect::<Vec<_>>();
    let live = || select(vec![owner("a", 1), owner("b", 1)]);
    prop_oneof![
        4 => step(),
        3 => proptest::collection::vec(plain, 3..9)
            .prop_map(|jobs| Step::Insert(Insert { owner: owner("a", 1), jobs })),
        2 => (1_u64..5).prop_map(Step::Wait),
        8 => some_claim_due(live()),
        3 => live().prop_map(move |owner| Step::Release(Release { owner, claims: all() })),
        1 => live().prop_map(|owner| Step::Restart(owner.node)),
    ]
}

/// Generates steps in which the jobs of one serial key run one after another, mixed with general
/// steps.
pub(super) fn chain_step() -> impl Strategy<Value = Step> {
    let link = (some_job(), 0..8).prop_map(|(job, oddity)| {
        let terms = Terms { serial: Some("s".into()), ..job.spec.terms.clone() };
        let odd = JobSpec { tenant: spec(0).tenant, terms, ..(*job.spec).clone() };
        let terms = Terms { serial: Some("s".into()), ..Terms::default() };
        let plain = JobSpec { id: odd.id, terms, ..spec(0) };
        NewJob { spec: if oddity == 0 { odd } else { plain }.into(), ..job }
    });
    let plain_claim =
        || Step::Claim(ClaimDue { owner: owner("a", 1), max: 4, start: 2, except: Arc::default() });
    let due = prop_oneof![4 => Just(plain_claim()), 1 => some_claim_due(Just(owner("a", 1)))];
    let end = prop_oneof![5 => Just(Disposition::Succeeded("1".into())), 1 => some_end()];
    prop_oneof![
        3 => step(),
        1 => (0_usize..4).prop_map(Step::SerialChunks),
        2 => proptest::collection::vec(link, 1..6)
            .prop_map(|jobs| Step::Insert(Insert { owner: owner("a", 1), jobs })),
        8 => (end, due).prop_map(|(disposition, step)| {
            let Step::Claim(due) = step else { unreachable!("a claim was generated") };
            let ended = |n| FinishedAttempt { claim: claim(n, 1), disposition: disposition.clone() };
            Step::FinishAndClaim(Finish::new((0..JOBS).map(ended).collect()), due)
        }),
    ]
}

/// Generates steps in which actors get messages and timers and run turns, mixed with general steps.
pub(super) fn actor_step() -> impl Strategy<Value = Step> {
    let live = || select(vec![owner("a", 1), owner("a", 1), owner("b", 1)]);
    let long_ms = [TIMER_RECHECK, MESSAGE_KEPT].map(|it| it.as_millis() as u64);
    prop_oneof![
        6 => step(),
        9 => (live(), some_plans(JOBS)).prop_map(|(owner, plans)| Step::Host(owner, plans)),
        6 => proptest::collection::vec(some_mail(JOBS), 1..4).prop_map(|jobs| {
            Step::Insert(Insert { owner: owner("a", 1), jobs: jobs.into_iter().map(|job| unclaimed(job, "a")).collect() })
        }),
        4 => prop_oneof![6 => 1_u64..6, 1 => select(long_ms.to_vec())].prop_map(Step::Wait),
        3 => some_claim_due(live()),
        2 => (some_claims(), some_end()).prop_map(|(claims, disposition)| {
            let ended = |claim| FinishedAttempt { claim, disposition: disposition.clone() };
            Step::Finish(Finish::new(claims.into_iter().map(ended).collect()))
        }),
        1 => some_jobs().prop_map(|jobs| Step::Cancel(Cancel { jobs })),
        1 => live().prop_map(|owner| Step::Restart(owner.node)),
        3 => Just(Step::Delete(Delete { jobs: (0..JOBS).map(id).collect() })),
    ]
}

pub(super) fn some_limit() -> impl Strategy<Value = Step> {
    let targets = vec![
        LimitTarget::key("k/*"),
        LimitTarget::key("k/a"),
        LimitTarget::key("*"),
        LimitTarget::tenant("x"),
        LimitTarget::queue("q"),
        LimitTarget::handler("*"),
    ];
    let (one, slow) = (Limit::new().concurrency(1), Limit::new().rate(1, Duration::from_millis(8)));
    let limits =
        vec![one, one, one.concurrency(2), slow, slow.burst(2).concurrency(2), Limit::new()];
    let limit = proptest::option::weighted(0.85, select(limits));
    (select(targets), limit, any::<bool>()).prop_map(|(target, limit, is_default)| {
        Step::SetLimit(SetLimit { target, limit, is_default })
    })
}

/// Generates steps that keep a backlog of jobs with costs and several limit keys. Some costs exceed a burst.
pub(super) fn cost_step() -> impl Strategy<Value = Step> {
    let costs = proptest::collection::vec((select(vec!["k/a", "k/b", "c"]), 1_u32..5), 0..4);
    let job = (some_job(), costs).prop_map(|(job, costs)| {
        let limit_costs = LimitCosts::new(costs).ok();
        let Terms { limit, queue, .. } = job.spec.terms.clone();
        let limit = limit.filter(|_| limit_costs.is_none());
        let terms = Terms { limit, limit_costs, queue, ..Terms::default() };
        let spec =
            JobSpec { handler: handler("digest"), terms, max_attempts: 9, ..(*job.spec).clone() };
        NewJob { spec: spec.into(), ..job }
    });
    let rule = (select(vec!["*", "k/a", "c"]), 2_u32..7, proptest::option::of(1_u32..4));
    let rule = rule.prop_map(|(pattern, burst, concurrency)| {
        let mut limit = Limit::new().rate(1, Duration::from_millis(4)).burst(burst);
        limit.concurrency = concurrency;
        Step::SetLimit(SetLimit { target: pattern.into(), limit: Some(limit), is_default: false })
    });
    prop_oneof![
        16 => backlog_step(),
        5 => proptest::collection::vec(job, 3..9)
            .prop_map(|jobs| Step::Insert(Insert { owner: owner("a", 1), jobs })),
        3 => rule,
        1 => some_limit(),
        1 => some_pause(vec![(LimitScope::Key, "k/b"), (LimitScope::Key, "c")]),
    ]
}

/// Generates requests that pause or resume one of `gates`.
pub(super) fn some_pause(gates: Vec<(LimitScope, &'static str)>) -> impl Strategy<Value = Step> {
    let change = prop_oneof![
        4 => select(vec![0, 1, 3, 9, 5_000]).prop_map(|ms| PauseChange::For(Duration::from_millis(ms))),
        1 => Just(PauseChange::UntilResumed),
        2 => Just(PauseChange::Resume),
    ];
    (select(gates), change).prop_map(|((scope, name), change)| {
        Step::PauseGate(PauseGate { gate: (scope, name.into()), change })
    })
}

/// Generates steps that insert and run debounced jobs, mixed with general steps.
pub(super) fn debounce_step() -> impl Strategy<Value = Step> {
    let all = || (0..JOBS).map(|n| claim(n, 1)).collect::<Vec<_>>();
    prop_oneof![
            6 => step(),
            3 => proptest::collection::vec(some_debounced_job(), 1..3)
                .prop_map(|jobs| Step::Insert(Insert { owner: owner("a", 1), jobs })),
            3 => (1_u64..5).prop_map(Step::Wait),
            3 => (0_usize..3).prop_map(|start| {
                Step::Claim(ClaimDue { owner: owner("a", 1), max: 2, start, except: Arc::default() })
            }),
            2 => some_end().prop_map(move |disposition| {
                let ended = |claim| FinishedAttempt { claim, disposition: disposition.clone() };
                let finish = Finish::new(all().into_iter().map(ended).collect());
    let run = |n| AttemptDetails { ahead_ms: n, ran_ms: n + 1, log: Some(format!("[{n}]").into()) };
    Step::Finish(Finish { runs: (0..).map(run).take(finish.ended.len()).collect(), ..finish })
            }),
        ]
}

/// Generates steps in which the first two jobs and their descendants wait, start children and
/// unwind.
pub(super) fn flow_step() -> impl Strategy<Value = Step> {
    let (a, few) = (|| owner("a", 1), || prop_oneof![3 => 0_u64..2, 1 => 0..JOBS]);
    let sources = subsequence(vec!["signal a", "signal b", "children x", "children y"], 1..4);
    let ties = select(vec![ChildKind::Attached, ChildKind::Detached, ChildKind::Undo]);
    let snooze = Disposition::Snoozed {
        delay: Duration::from_millis(30),
        reason: "waits".into(),
        kind: None,
    };
    prop_oneof![
        3 => step().prop_filter("a tied job has a new id", |step| !matches!(step, Step::Insert(_))),
        2 => (0_u64..2).prop_map(move |n| {
            Step::Insert(Insert { owner: a(), jobs: vec![NewJob { start: true, ..claimed(n, &a()) }] })
        }),
        4 => Just(Step::Claim(ClaimDue { owner: a(), max: 3, start: 3, except: Arc::default() })),
        2 => (1_u64..5).prop_map(Step::Wait),
        3 => (few(), select(vec!["a", "b"]), 0_u64..3, 0_usize..4).prop_map(move |(job, name, n, start)| match start {
            0 | 1 => Step::SignalAndClaim(signal(job, name, n), ClaimDue { owner: a(), max: 1, start, except: Arc::default() }),
            _ => Step::Signal(signal(job, name, n)),
        }),
        5 => (few(), 0..4, sources, proptest::option::of(0_u64..9), select(vec![None, Some(0), Some(999), Some(999)])).prop_map(
            |(n, name, sources, ms, room)| {
                let sources = sources.into_iter().map(|it| MailSource(it.into())).collect();
                let wait = StepValue::Wait { sources, timeout_ms: ms, room };
                Step::Save(SaveStep::new(claim(n, 1), &format!("w{name}"), wait))
            }
        ),
        5 => (few(), select(vec!["x", "y", "z"]), ties, 1_usize..3, any::<bool>()).prop_map(|(n, name, tie, count, renews_attempts)| {
            let jobs = vec![unclaimed(spec(0), "a"); if tie == ChildKind::Undo { 1 } else { count }];
            let step = SaveStep::new(claim(n, 1), name, StepValue::Result("0".into()));
            Step::Save(SaveStep { jobs, child_kind: tie, renews_attempts, ..step })
        }),
        5 => (prop_oneof![few(), 2_u64..6], prop_oneof![some_end(), Just(snooze)]).prop_map(|(n, disposition)| {
            Step::Finish(Finish::new(vec![FinishedAttempt { claim: claim(n, 1), disposition }]))
        }),
        1 => few().prop_map(|n| Step::Cancel(Cancel { jobs: vec![id(n)] })),
    ]
}

/// Generates steps in which flows have serial keys, begin new runs and are repaired, mixed with
/// other flow steps.
pub(super) fn family_step() -> impl Strategy<Value = Step> {
    let (few, run) = (|| prop_oneof![0_u64..2, 0_u64..7], || select(vec![1, 1, 1, 2, 2, 3]));
    let names = || select(vec!["x", "y", "z", "w0", "w1"]);
    let job = || {
        (0_u64..2, select(vec![None, Some("s"), Some("s"), Some("t")])).prop_map(|(n, key)| {
            JobSpec { terms: Terms { serial: key.map(Into::into), ..Terms::default() }, ..spec(n) }
        })
    };
    let ties = select(vec![ChildKind::Attached, ChildKind::Undo]);
    let (version, forgets) = (proptest::option::of(0_u32..3), proptest::option::of(names()));
    prop_oneof![
        20 => flow_step(),
        3 => Just(Step::Claim(ClaimDue { owner: owner("a", 1), max: 4, start: 4, except: Arc::default() })),
        4 => job().prop_map(|job| {
            let jobs = vec![NewJob { claim: true, start: true, ..unclaimed(job, "a") }];
            Step::Insert(Insert { owner: owner("a", 1), jobs })
        }),
        9 => (few(), names(), ties, job(), version, forgets).prop_map(|(n, name, tie, job, version, forgets)| {
            let step = SaveStep::new(claim(n, 1), name, StepValue::Result("0".into()));
            let forgets = forgets.into_iter().map(Into::into).collect();
            Step::Save(SaveStep { jobs: vec![unclaimed(job, "a")], child_kind: tie, version, forgets, ..step })
        }),
        3 => (few(), 0_u64..4, names()).prop_map(|(n, nth, dropped)| {
            let backoff = StepValue::Backoff { ms: nth * 500, state: "0".into() };
            let step = SaveStep::new(claim(n, 1), &format!("backoff {nth}"), backoff);
            Step::Save(SaveStep { withdraws: vec![dropped.into()], ..step })
        }),
        2 => (job(), 0_u64..3, any::<[bool; 2]>()).prop_map(|(job, n, [starts, passes])| {
            let post = signal_or_start(n, job);
            Step::Signal(PostSignal { start: post.start.filter(|_| starts), successor: post.successor.filter(|_| passes), ..post })
        }),
        2 => (few(), 0_u64..4).prop_map(|(n, entries)| Step::Append(claim(n, 1), entries)),
        1 => (few(), run()).prop_map(|(n, run)| {
            Step::Continue(Continue { claim: claim(n, 1), run, arguments: run.to_string().into(), unseen: vec!["w0".into()] })
        }),
        1 => few().prop_map(|n| Step::DropCompensations(id(n))),
        2 => (few(), run(), names()).prop_map(|(n, run, name)| {
            Step::AddNotes(AddNotes { job: id(n), run, name: name.into(), notes: "[]".into() })
        }),
        4 => (few(), run(), names()).prop_map(|(n, run, from)| Step::Rewind(Rewind { job: id(n), run, from: from.into() })),
        4 => (few(), some_end()).prop_map(|(n, disposition)| Step::Finish(Finish::new(vec![FinishedAttempt { claim: claim(n, 1), disposition }]))),
        1 => some_jobs().prop_map(|jobs| Step::Cancel(Cancel { jobs })),
        2 => some_jobs().prop_map(|jobs| Step::RetryJobs(RetryJobs { jobs })),
        2 => some_jobs().prop_map(|jobs| Step::Delete(Delete { jobs })),
    ]
}

/// Generates steps in which the holder of a unique key receives signals and leaves some unread.
pub(super) fn session_step() -> impl Strategy<Value = Step> {
    // `ClaimChoice::Successor` replaces this claim with that of job 0's latest successor.
    let held = claim(0, 1);
    prop_oneof![
        3 => family_step().prop_filter("only signals start job 0", |step| !matches!(step, Step::Insert(_))),
        5 => (0_u64..16, proptest::option::of(Just("s"))).prop_map(|(n, key)| {
            let terms = Terms { serial: key.map(Into::into), ..Terms::default() };
            Step::Signal(signal_or_start(n, JobSpec { id: id(0), terms, ..spec(n) }))
        }),
        4 => Just(Step::Claim(ClaimDue { owner: owner("a", 1), max: 3, start: 3, except: Arc::default() })),
        5 => select(vec!["w0", "w1"]).prop_map(move |name| Step::Save(SaveStep::new(held, name, wait(&["signal a"], None, 999)))),
        1 => (1_u32..3).prop_map(move |run| {
            Step::Continue(Continue { claim: held, run, arguments: "0".into(), unseen: vec!["w0".into()] })
        }),
        1 => Just(Step::Finish(Finish::new(vec![succeeded(0, 1)]))),
    ]
}
