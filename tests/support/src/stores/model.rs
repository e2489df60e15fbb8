//! Sends random request sequences to a store. Each reply must match the memory store's, and both
//! must obey the rules for fencing tokens and job ownership.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use meshwork_protocol::fair::{ClaimFilter, Reserve, TenantOptions, TenantOptionsMap};
use meshwork_protocol::handlers::HandlerSet;
use meshwork_protocol::id::{Generation, JobId, NodeId, Owner, Tenant};
use meshwork_protocol::job::{
    Claim, ClaimedJob, Disposition, Due, JobSpec, JobState, Permit, Prerequisite, Terms,
};
use meshwork_protocol::store::actors::bounds::{MESSAGE_KEPT, TIMER_RECHECK};
use meshwork_protocol::store::actors::state::StateKey;
use meshwork_protocol::store::flows::family::ReadAncestry;
use meshwork_protocol::store::flows::mailbox::{ChildKind, ReadMailbox};
use meshwork_protocol::store::flows::resume::ReadEvents;
use meshwork_protocol::store::flows::runs::{Continue, ReadFlow, Rewind};
use meshwork_protocol::store::flows::signals::{PeekSignals, PostSignal, Receiver};
use meshwork_protocol::store::inspect::search::Walk;
use meshwork_protocol::store::inspect::waits::WaitReason;
use meshwork_protocol::store::jobs::attempts::AttemptRecord;
use meshwork_protocol::store::jobs::claims::{ClaimAndReport, FinishAndClaim};
use meshwork_protocol::store::jobs::defaults::{HandlerDefaults, Inherits};
use meshwork_protocol::store::jobs::output::{
    AppendOutput, ChunkSelection, ReadOutput, ReadOutputEnds,
};
use meshwork_protocol::store::jobs::retry::RetryRefusal;
use meshwork_protocol::store::jobs::serial_chunks::{CommitSerialChunk, ReadSerialChunk};
use meshwork_protocol::store::limits::bounds::WAKE_FALLBACK_MS;
use meshwork_protocol::store::limits::rules::{Limit, LimitScope, LimitStatus, LimitTarget};
use meshwork_protocol::store::nodes::reports::DEPARTED_KEPT;
use meshwork_protocol::store::*;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use proptest::test_runner::TestRunner;

use super::model_turns::{TurnPlan, host, some_mail, some_plans};
use crate::stores::*;

/// A request or a clock change. Nodes, jobs and tokens come from small sets, so that steps often
/// interact.
#[derive(Clone, Debug)]
enum Step {
    Wait(u64),
    ShiftWallClock(i64),
    Insert(Insert),
    Claim(ClaimDue),
    Start(Start),
    Unstart(Unstart),
    Finish(Finish),
    FinishAndClaim(Finish, ClaimDue),
    Save(SaveStep),
    Signal(PostSignal),
    Continue(Continue),
    Rewind(Rewind),
    /// Appends this many entries to the job's output. If the number is 0, sends the previous append
    /// again.
    Append(Claim, u64),
    /// Each running job with a serial key commits a serial chunk that includes up to this many of
    /// the jobs behind it.
    SerialChunks(usize),
    /// The node opens and closes the turns of some actors.
    Host(Owner, Vec<TurnPlan>),
    Transfer(Transfer),
    Retake(Retake),
    Release(Release),
    Register(Register),
    /// The node's process has crashed, and a new one registers.
    Restart(NodeId),
    Renew(Renew),
    Reap(Reap),
    Retire(Retire),
    ClaimsOf(ClaimsOf),
    Readopt(Readopt),
    Cancel(Cancel),
    RetryJobs(RetryJobs),
    Prune(Prune),
    RunNow(RunNow),
    CancelUnstarted(CancelUnstarted),
    Delete(Delete),
    Search(Vec<JobStatus>),
    SetPaused(SetPaused),
    SetLimit(SetLimit),
    List(ListJobs),
    LeaseOf(LeaseOf),
    Unserved(HandlersOf, Unserved),
}

const JOBS: u64 = 12;

fn some_owner() -> impl Strategy<Value = Owner> {
    (select(vec!["a", "b", "c"]), prop_oneof![4 => Just(1), 2 => Just(2), 1 => Just(3)])
        .prop_map(|(name, generation)| owner(name, generation))
}

fn some_claim() -> impl Strategy<Value = Claim> {
    (0..JOBS, 0_u64..8).prop_map(|(n, token)| claim(n, token))
}

fn some_claims() -> impl Strategy<Value = Vec<Claim>> {
    proptest::collection::vec(some_claim(), 0..8)
}

fn some_claim_choice() -> impl Strategy<Value = ClaimChoice> {
    prop_oneof![2 => Just(ClaimChoice::Random), 5 => Just(ClaimChoice::Current), 2 => Just(ClaimChoice::Stale)]
}

fn some_jobs() -> impl Strategy<Value = Vec<JobId>> {
    proptest::collection::vec((0..=JOBS).prop_map(id), 0..4)
}

/// Generates a list of prerequisites, which is usually empty.
fn some_prerequisites() -> impl Strategy<Value = Vec<Prerequisite>> {
    let one = (0..=JOBS, any::<bool>())
        .prop_map(|(n, must_succeed)| Prerequisite { job: id(n), must_succeed });
    prop_oneof![2 => Just(Vec::new()), 1 => proptest::collection::vec(one, 1..4)]
}

fn some_job() -> impl Strategy<Value = NewJob> {
    let name = select(vec!["digest", "digest", "archive", "rare"]);
    let affinity = select(vec!["a", "b", "d"]);
    let due = select(vec![0, 0, 5, 20]);
    (0..JOBS, name, -1_i16..2, due, affinity, any::<bool>(), some_prerequisites()).prop_map(
        |(n, name, priority, later_ms, affinity, claim, after)| {
            let due = match later_ms {
                0 => Due::AtOnce,
                ms if n % 2 == 0 => at(ms),
                ms => Due::After { ms },
            };
            // Spread the jobs over the tenants, with twice as many for `x`.
            let tenant = Tenant::new(["x", "y", "z", "x"][(n % 4) as usize]).unwrap();
            // Two tenants use the same unique key.
            let unique = (n % 4 > 1).then(|| "k".into());
            let expires = match n % 7 {
                0 => Some(Due::After { ms: n + 6 }),
                1 => Some(at(n + 9)),
                _ => None,
            };
            let serial = (n % 5 > 2).then(|| "s".into());
            let after = (!after.is_empty()).then(|| after.into());
            let queue = match n % 6 {
                1 | 2 => Some("q".parse().unwrap()),
                3 => Some("r".parse().unwrap()),
                _ => None,
            };
            let terms = Terms {
                metadata: meshwork_protocol::metadata::Metadata::new([("k", "v")])
                    .ok()
                    .filter(|_| n % 3 == 0),
                at_most_once: n % 5 == 1,
                unique,
                expires,
                serial,
                limit: (n % 3 > 0).then(|| ["k/a", "k/b"][usize::from(n % 4 == 0)].into()),
                after,
                queue,
                trace: None,
                debounce: None,
                inherits: Inherits { queue: n % 6 == 0, attempts: n % 5 == 2 },
            };
            let max_attempts = 1 + (n % 3) as u32;
            let handler = handler(name);
            let key = (n % 3 < 2).then(|| ["s", "key"][n as usize % 3].into());
            let pinned = n % 2 == 1;
            let spec = JobSpec {
                handler,
                key,
                pinned,
                priority,
                due,
                tenant,
                terms,
                max_attempts,
                ..spec(n)
            };
            NewJob { claim, start: n % 2 == 0, ..unclaimed(spec, affinity) }
        },
    )
}

/// Generates a job with one of two debounce keys.
fn some_debounced_job() -> impl Strategy<Value = NewJob> {
    (0..JOBS, select(vec!["k", "k", "l"]), 1_u64..4, select(vec![None, Some(4), Some(15)]))
        .prop_map(|(n, key, quiet_ms, max_ms)| {
            let spec = JobSpec { max_attempts: 2, ..debounced(n, key, quiet_ms, max_ms) };
            unclaimed(spec, "a")
        })
}

/// Generates steps that insert and run debounced jobs, mixed with general steps.
fn debounce_step() -> impl Strategy<Value = Step> {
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
fn flow_step() -> impl Strategy<Value = Step> {
    let (a, few) = (|| owner("a", 1), || prop_oneof![3 => 0_u64..2, 1 => 0..JOBS]);
    let sources = subsequence(vec!["signal a", "signal b", "children x", "children y"], 1..4);
    let ties = select(vec![ChildKind::Attached, ChildKind::Detached, ChildKind::Undo]);
    let snooze = Disposition::Snoozed { delay: Duration::from_millis(30), reason: "waits".into() };
    prop_oneof![
        3 => step().prop_filter("a tied job has a new id", |step| !matches!(step, Step::Insert(_))),
        2 => (0_u64..2).prop_map(move |n| {
            Step::Insert(Insert { owner: a(), jobs: vec![NewJob { start: true, ..claimed(n, &a()) }] })
        }),
        4 => Just(Step::Claim(ClaimDue { owner: a(), max: 3, start: 3, except: Arc::default() })),
        2 => (1_u64..5).prop_map(Step::Wait),
        3 => (few(), select(vec!["a", "b"]), 0_u64..3).prop_map(|(job, name, n)| Step::Signal(signal(job, name, n))),
        5 => (few(), 0..4, sources, proptest::option::of(0_u64..9), select(vec![0, 999, 999])).prop_map(
            |(n, name, sources, ms, room)| Step::Save(SaveStep::new(claim(n, 1), &format!("w{name}"), wait(&sources, ms, room)))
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
fn family_step() -> impl Strategy<Value = Step> {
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
        2 => (job(), 0_u64..3, any::<bool>()).prop_map(|(mut job, n, starts)| {
            job.terms.unique = Some("k".into());
            let to = Receiver::Holder { handler: job.handler.clone(), tenant: job.tenant.clone(), unique: "k".into() };
            Step::Signal(PostSignal { to, start: starts.then(|| unclaimed(job, "a")), ..signal(0, "a", n) })
        }),
        2 => (few(), 0_u64..4).prop_map(|(n, entries)| Step::Append(claim(n, 1), entries)),
        1 => (few(), run()).prop_map(|(n, run)| {
            Step::Continue(Continue { claim: claim(n, 1), run, arguments: run.to_string().into() })
        }),
        4 => (few(), run(), names()).prop_map(|(n, run, from)| Step::Rewind(Rewind { job: id(n), run, from: from.into() })),
        4 => (few(), some_end()).prop_map(|(n, disposition)| Step::Finish(Finish::new(vec![FinishedAttempt { claim: claim(n, 1), disposition }]))),
        1 => some_jobs().prop_map(|jobs| Step::Cancel(Cancel { jobs })),
        2 => some_jobs().prop_map(|jobs| Step::RetryJobs(RetryJobs { jobs })),
        2 => some_jobs().prop_map(|jobs| Step::Delete(Delete { jobs })),
    ]
}

fn some_set() -> impl Strategy<Value = HandlerSet> {
    let names = ["archive", "digest", "rare"];
    subsequence(names.to_vec(), 0..=3).prop_map(|names| {
        let defaults = HandlerDefaults {
            queue: (names.len() == 2).then(|| "q".parse().unwrap()),
            max_attempts: 1 + names.len() as u32,
        };
        let served = (names == ["archive", "digest"]).then(|| [None, "q".parse().ok()].into());
        set(&names)
            .in_queues(served.unwrap_or_default())
            .with_defaults([(handler("digest"), defaults)].into())
    })
}

/// Generates the exclusions of a claim, which are usually empty.
fn some_at_limit() -> impl Strategy<Value = ClaimFilter> {
    let tenants = ["x", "y", "z"].map(|name| Tenant::new(name).unwrap());
    let handlers = ["archive", "digest", "rare"].map(handler);
    let kinds =
        tenants.iter().flat_map(|tenant| handlers.iter().map(|of| (tenant.clone(), of.clone())));
    let kinds: Vec<_> = kinds.collect();
    let some = (
        subsequence(tenants.to_vec(), 0..=2),
        subsequence(handlers.to_vec(), 0..=1),
        subsequence(kinds, 0..=3),
    );
    let some = some.prop_map(|(tenants, handlers, kinds)| ClaimFilter {
        queues: (kinds.len() == 1).then(|| "q".parse().ok()).into_iter().collect(),
        tenants: tenants.into_iter().collect(),
        handlers: handlers.into_iter().collect(),
        kinds: kinds.into_iter().collect(),
        ..ClaimFilter::default()
    });
    prop_oneof![2 => Just(ClaimFilter::default()), 1 => some]
}

/// Generates a claim request with arbitrary exclusions, tenant weights, and rules for jobs that are
/// reserved for other nodes.
fn some_claim_due(owner: impl Strategy<Value = Owner>) -> impl Strategy<Value = Step> {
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
fn backlog_step() -> impl Strategy<Value = Step> {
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
fn chain_step() -> impl Strategy<Value = Step> {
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
fn actor_step() -> impl Strategy<Value = Step> {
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

fn some_limit() -> impl Strategy<Value = Step> {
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

fn some_states() -> impl Strategy<Value = Vec<JobState>> {
    subsequence(JobState::ALL.to_vec(), 0..=3)
}

fn some_end() -> impl Strategy<Value = Disposition> {
    prop_oneof![
        1 => Just(Disposition::Succeeded("1".into())),
        1 => Just(Disposition::Dead("no".into())),
        1 => Just(Disposition::Interrupted("cut off".into())),
        1 => Just(Disposition::Cancelled),
        3 => (0_u64..10).prop_map(|ms| Disposition::RetryAfter {
            delay: Duration::from_millis(ms),
            error: "io".into()
        }),
        1 => (0_u64..10).prop_map(|ms| Disposition::GivenUp {
            delay: Duration::from_millis(ms),
            error: "lapsed".into()
        }),
        2 => (0_u64..10).prop_map(|ms| Disposition::Snoozed {
            delay: Duration::from_millis(ms),
            reason: "later".into()
        }),
    ]
}

fn step() -> impl Strategy<Value = Step> {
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
        1 => (some_states(), 1_usize..4).prop_map(|(states, max)| {
            let filter = JobFilter { states, ..JobFilter::default() };
            Step::List(ListJobs { filter, max, before: None })
        }),
        1 => select(vec!["a", "c", "d"]).prop_map(|name| Step::LeaseOf(LeaseOf { node: node(name) })),
    ]
}

/// The claims that a response grants, each with its owner.
type Given = Vec<(Claim, Owner)>;

/// The newest claim of each job, with its current or last owner.
type Newest = BTreeMap<JobId, (Claim, Owner)>;

/// How the claims of a step are chosen.
#[derive(Clone, Copy, Debug)]
enum ClaimChoice {
    /// Uses random claims.
    Random,
    /// Uses the claims and owners that the store has granted. With only random claims, hardly any
    /// job would finish.
    Current,
    /// Uses the granted claims, but with an outdated token.
    Stale,
}

fn aim(step: Step, how: ClaimChoice, newest: &Newest) -> Step {
    let newest = match how {
        ClaimChoice::Random => return step,
        ClaimChoice::Current => newest.clone(),
        ClaimChoice::Stale => {
            let mut stale = newest.clone();
            for (claim, _) in stale.values_mut() {
                claim.token.0 = claim.token.0.saturating_sub(1);
            }
            stale
        }
    };
    let given = |claims: &[Claim]| {
        let jobs = claims.iter().filter_map(|claim| newest.get(&claim.job));
        let owner = jobs.clone().next()?.1.clone();
        Some((owner, jobs.map(|(claim, _)| *claim).collect::<Vec<_>>()))
    };
    match step {
        Step::Start(Start { owner, claims }) => {
            let (owner, claims) = given(&claims).unwrap_or((owner, claims));
            Step::Start(Start { owner, claims })
        }
        Step::Unstart(Unstart { owner, claims, due_for }) => {
            let (owner, claims) = given(&claims).unwrap_or((owner, claims));
            Step::Unstart(Unstart { owner, claims, due_for })
        }
        Step::Retake(Retake { owner, claims }) => {
            let (owner, claims) = given(&claims).unwrap_or((owner, claims));
            Step::Retake(Retake { owner, claims })
        }
        Step::Release(Release { owner, claims, .. }) => {
            let (owner, claims) = given(&claims).unwrap_or((owner, claims));
            Step::Release(Release { owner, claims })
        }
        Step::Readopt(Readopt { owner, claims }) => {
            let (owner, claims) = given(&claims).unwrap_or((owner, claims));
            Step::Readopt(Readopt { owner, claims })
        }
        Step::Transfer(m) => {
            let (from, claims) = given(&m.claims).unwrap_or((m.from, m.claims));
            Step::Transfer(Transfer { from, claims, ..m })
        }
        Step::Finish(mut m) => {
            for ended in &mut m.ended {
                if let Some((claim, _)) = newest.get(&ended.claim.job) {
                    ended.claim = *claim;
                }
            }
            Step::Finish(m)
        }
        Step::FinishAndClaim(m, due) => match aim(Step::Finish(m), ClaimChoice::Current, &newest) {
            Step::Finish(m) => Step::FinishAndClaim(m, due),
            _ => unreachable!("a step keeps its kind"),
        },
        Step::Save(m) => {
            let claim = newest.get(&m.claim.job).map_or(m.claim, |(claim, _)| *claim);
            Step::Save(SaveStep { claim, ..m })
        }
        Step::Append(held, entries) => {
            Step::Append(newest.get(&held.job).map_or(held, |it| it.0), entries)
        }
        Step::Continue(m) => {
            let claim = newest.get(&m.claim.job).map_or(m.claim, |(claim, _)| *claim);
            Step::Continue(Continue { claim, ..m })
        }
        step => step,
    }
}

fn given(claims: impl IntoIterator<Item = Claim>, owner: &Owner) -> Given {
    claims.into_iter().map(|claim| (claim, owner.clone())).collect()
}

/// Applies `step` to both stores, compares their responses, and returns the granted claims.
async fn take(model: &Subject, subject: &Subject, step: Step, parking: Parking) -> Given {
    macro_rules! both {
        ($message:expr) => {{
            let message = $message;
            let expected = ask(&model.store, message.clone()).await;
            assert_eq!(ask(&subject.store, message.clone()).await, expected, "to {message:?}");
            expected
        }};
    }
    macro_rules! gives_nothing {
        ($message:expr) => {{
            let _ = both!($message);
            vec![]
        }};
    }
    macro_rules! changes_flow {
        ($job:expr, $message:expr) => {{
            let job = $job;
            let _answers = (both!($message), both!(ReadMailbox { job }));
            gives_nothing!(ReadFlow { job })
        }};
    }
    match step {
        Step::Search(_) | Step::List(_) if parking == Parking::Own => vec![],
        Step::Wait(ms) => {
            model.clock.advance(Duration::from_millis(ms));
            subject.clock.advance(Duration::from_millis(ms));
            vec![]
        }
        Step::ShiftWallClock(ms) => {
            model.clock.shift_wall_clock(ms);
            subject.clock.shift_wall_clock(ms);
            vec![]
        }
        Step::Insert(m) => {
            let ids = m.jobs.iter().map(|job| job.spec.id);
            let inserted = both!(m.clone()).unwrap_or_default();
            let claim =
                |(job, it): (_, Inserted)| it.claim().map(|(token, _)| Claim { job, token });
            let claimed = ids.zip(inserted).filter_map(claim);
            given(claimed, &m.owner)
        }
        Step::Claim(m) => given(both!(m.clone()).iter().flatten().map(ClaimedJob::claim), &m.owner),
        Step::Start(m) => gives_nothing!(m),
        Step::Finish(m) => gives_nothing!(m),
        Step::FinishAndClaim(finish, due) => {
            let m = FinishAndClaim(finish, ClaimAndReport(due.clone()));
            let pass = async |t: &Subject| {
                let (finished, claimed) = ask(&t.store, m.clone()).await.unwrap();
                (finished, claimed.map(|claimed| claimed.jobs))
            };
            let expected = pass(model).await;
            assert_eq!(pass(subject).await, expected, "to {m:?}");
            given(expected.1.iter().flatten().map(ClaimedJob::claim), &due.owner)
        }
        Step::Save(m) => {
            let job = m.claim.job;
            let _saved = (both!(m), both!(ReadFlow { job }));
            let mail = both!(ReadMailbox { job });
            for entry in mail.iter().flatten().filter(|it| it.source.signal_name().is_some()) {
                let _unread = both!(PeekSignals { job, source: entry.source.clone() });
            }
            let _kin = both!(ReadAncestry { job });
            let sources = mail.into_iter().flatten().map(|it| it.source);
            let sources: BTreeSet<_> = sources.filter(|it| !it.0.starts_with("undo ")).collect();
            let steps = both!(ReadSteps::all(job)).unwrap_or_default();
            let steps = steps.into_iter().rev().map(|it| it.name).collect();
            gives_nothing!(ReadEvents { job, sources: Vec::from_iter(sources), steps })
        }
        Step::Append(held, entries) => {
            let job = held.job;
            let end = both!(ReadOutputEnds { jobs: vec![job] }).unwrap()[0];
            let next = (end.unwrap_or(0) + entries).max(1);
            let _stored =
                both!(AppendOutput { chunks: vec![(held, output_chunk(next, next << 23))] });
            changes_flow!(job, ReadOutput { job, wanted: ChunkSelection::All(0) })
        }
        Step::Continue(m) => changes_flow!(m.claim.job, m),
        Step::Rewind(m) => changes_flow!(m.job, m),
        Step::Signal(m) => match &m.start {
            Some(job) => changes_flow!(job.spec.id, m.clone()),
            None => gives_nothing!(m),
        },
        Step::SerialChunks(max) => {
            for running in
                ask(&model.store, ClaimsOf { owner: owner("a", 1) }).await.unwrap().running
            {
                let job =
                    ask(&model.store, ReadJob { job: running.claim.job }).await.unwrap().unwrap();
                let Some(key) = StateKey::of(&job.spec) else { continue };
                let read = ReadSerialChunk { key: key.clone(), known: 0, max };
                let (state, next) = ask(&model.store, read.clone()).await.unwrap();
                let new = state.with((max > 0).then(|| max.to_string().into()), state.version + 2);
                let commit = CommitSerialChunk {
                    leader: Some((running.claim, "1".into())),
                    followers: next.iter().map(|job| (job.id, "2".into())).collect(),
                    change: Some((key, state.version, new)),
                };
                let _answers = (both!(read), both!(commit));
            }
            Vec::new()
        }
        Step::Host(owner, plans) => {
            given(host([model, subject], &owner, &plans, JOBS).await, &owner)
        }
        Step::Transfer(m) => {
            given(both!(m.clone()).iter().flatten().map(|moved| moved.claim), &m.to)
        }
        Step::Retake(m) => given(both!(m.clone()).unwrap_or_default(), &m.owner),
        Step::Release(m) => gives_nothing!(m),
        Step::Register(m) => gives_nothing!(m),
        Step::Restart(node) => {
            let (at_least, handlers) = (Generation(1), handlers());
            let (gossip, over, process) = (None, None, None);
            gives_nothing!(Register {
                node,
                at_least,
                gossip,
                over,
                ended: true,
                process,
                slots: 2,
                handlers,
                term: None
            })
        }
        Step::Renew(m) => {
            assert_eq!(renew(&subject.store, &m.owner).await, renew(&model.store, &m.owner).await);
            vec![]
        }
        Step::Reap(m) => gives_nothing!(m),
        Step::Retire(m) => gives_nothing!(m),
        Step::ClaimsOf(m) => gives_nothing!(m),
        Step::Readopt(m) => {
            given(both!(m.clone()).iter().flatten().map(ClaimedJob::claim), &m.owner)
        }
        Step::Unstart(m) => gives_nothing!(m),
        Step::Cancel(m) => gives_nothing!(m),
        Step::RetryJobs(m) => gives_nothing!(m),
        Step::Prune(m) => gives_nothing!(m),
        Step::RunNow(m) => gives_nothing!(m),
        Step::CancelUnstarted(m) => gives_nothing!(m),
        Step::Delete(m) => gives_nothing!(m),
        Step::Search(statuses) => {
            assert_eq!(found(subject, &statuses).await, found(model, &statuses).await);
            vec![]
        }
        Step::SetPaused(m) => gives_nothing!(m),
        Step::SetLimit(m) => gives_nothing!(m),
        Step::List(m) => {
            // Cursors are specific to each store, so only their presence is compared.
            let page = async |t: &Subject| {
                let page = ask(&t.store, m.clone()).await.unwrap();
                (page.jobs, page.next.is_some())
            };
            assert_eq!(page(subject).await, page(model).await, "to {m:?}");
            vec![]
        }
        Step::LeaseOf(m) => gives_nothing!(m),
        Step::Unserved(of, by) => {
            let _set = both!(of);
            gives_nothing!(by)
        }
    }
}

/// Searches with small scans, and sorts the result by id, because each store has its own order of
/// waiting jobs.
async fn found(t: &Subject, statuses: &[JobStatus]) -> Vec<FoundJob> {
    let mut query = JobQuery::default();
    query.statuses = statuses.to_vec();
    let (mut walk, mut jobs) = (Walk::new(query, None), Vec::<FoundJob>::new());
    while let Some(scan) = walk.scan(3) {
        let scanned = ask(&t.store, scan).await.unwrap();
        jobs.extend(scanned.hits.into_iter().map(|(_, hit)| FoundJob::from(hit)));
        walk.advance(scanned.next);
    }
    jobs.sort_by_key(|job| job.id);
    jobs
}

type Overview = (
    Vec<JobRow>,
    Counts,
    Vec<LeaseRow>,
    [Upcoming; 2],
    Vec<(Option<JobRecord>, PrerequisitePage, Vec<AttemptRecord>)>,
    Vec<QueueStatus>,
    Vec<LimitStatus>,
    Vec<NodeStatus>,
);

/// Reads the state of the whole store, and the full records of the jobs in `detailed`.
async fn overview(t: &Subject, detailed: &BTreeSet<JobId>) -> Overview {
    let mut records = Vec::new();
    for &job in detailed {
        let record = ask(&t.store, ReadJob { job }).await.unwrap();
        let awaited = ReadPrerequisites { job, from: 0, max: 2 };
        let attempts = match record {
            Some(_) => t.admin().attempts(job).await.unwrap(),
            None => Vec::new(),
        };
        records.push((record, ask(&t.store, awaited).await.unwrap(), attempts));
    }
    let next_due = async |name| ask(&t.store, NextDue::of(node(name))).await.unwrap();
    (
        ask(&t.store, Lookup { jobs: (0..JOBS).map(id).collect() }).await.unwrap(),
        ask(&t.store, CountJobs).await.unwrap(),
        ask(&t.store, Leases).await.unwrap(),
        [next_due("a").await, next_due("c").await],
        records,
        ask(&t.store, ListQueues).await.unwrap(),
        ask(&t.store, ListLimits::EXACT).await.unwrap(),
        ask(&t.store, ListNodes).await.unwrap(),
    )
}

type Waits = Vec<(JobId, Vec<WaitReason>)>;

/// Returns the reasons why jobs wait, the reasons why they cannot be retried, and the cancelled
/// dependants of the even-numbered jobs.
async fn explanations(t: &Subject) -> (Waits, Vec<(JobId, RetryRefusal)>, Vec<JobId>) {
    let jobs: Vec<JobId> = (0..JOBS).map(id).collect();
    let even = CancelledDependants { jobs: jobs.iter().copied().step_by(2).collect(), max: 99 };
    (
        ask(&t.store, ReadWaits { jobs: jobs.clone() }).await.unwrap(),
        ask(&t.store, CheckRetry { jobs }).await.unwrap(),
        ask(&t.store, even).await.unwrap().into_iter().map(|(_, job)| job).collect(),
    )
}

fn assert_no_cycle(waits: &Waits) {
    let mut blocked: BTreeMap<JobId, &Vec<WaitReason>> =
        waits.iter().map(|(job, it)| (*job, it)).collect();
    for _ in 0..JOBS {
        let before = blocked.clone();
        blocked.retain(|_, waits| {
            waits.iter().any(|wait| match wait {
                WaitReason::Prerequisite { job }
                | WaitReason::SerialKey { job }
                | WaitReason::Debounce { job } => before.contains_key(job),
                _ => false,
            })
        });
    }
    assert!(blocked.is_empty(), "these jobs wait for each other: {blocked:?}");
}

/// Allows a job only a few crashes and lease expiries, so that a test run often has both a job that
/// survives a crash and a job that does not.
const CRASH_RULE: CrashRule = CrashRule { crash_budget: 2, lapse_budget: 2 };

/// Which due jobs a store hides from claims while their limit key has no room.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Parking {
    /// The store parks the same jobs as the memory store.
    AsTheModel,
    /// The store may park different jobs. A parked job is listed as scheduled or failed instead of
    /// queued, so the states of waiting jobs, and the order within one claim, are not compared.
    Own,
}

/// Reads the parts of a store's state that do not depend on which jobs it has parked.
async fn outcomes(t: &Subject) -> (Vec<JobRow>, Vec<LeaseRow>, Vec<LimitStatus>) {
    let mut rows = ask(&t.store, Lookup { jobs: (0..JOBS).map(id).collect() }).await.unwrap();
    for row in &mut rows {
        if matches!(row.state, JobState::Scheduled | JobState::Failed) {
            row.state = JobState::Queued;
        }
    }
    let limits = ask(&t.store, ListLimits::EXACT).await.unwrap();
    (rows, ask(&t.store, Leases).await.unwrap(), limits)
}

/// Sends a claim to two stores that park different jobs. Returns `None` if a limit key has made them choose
/// different jobs, after which they cannot be compared any more.
async fn claim_alike(
    model: &Subject,
    subject: &Subject,
    m: ClaimDue,
) -> Option<Vec<(Claim, Owner)>> {
    let limits = ask(&model.store, ListLimits::EXACT).await.unwrap();
    let of_keys = || limits.iter().filter(|it| it.target.scope == LimitScope::Key);
    // Start either all claimed jobs or none. Which jobs start first depends on whether their
    // permits are `Scarce`, which in turn depends on the jobs that a store has parked.
    let m = ClaimDue { start: if m.start == 0 { 0 } else { m.max }, ..m };
    let claim = async |t: &Subject| {
        if of_keys().any(|it| it.limit.rate.is_some()) {
            // The memory store takes this long to notice that a reserved rate limit token is free
            // again.
            t.clock.advance(Duration::from_millis(WAKE_FALLBACK_MS));
        }
        let mut claimed = ask(&t.store, m.clone()).await;
        for job in claimed.iter_mut().flatten().filter(|job| job.permit == Permit::Scarce) {
            job.permit = Permit::Spare;
        }
        let order: Vec<_> = claimed.iter().flatten().map(|job| job.spec.id).collect();
        claimed.iter_mut().for_each(|jobs| jobs.sort_by_key(|job| job.spec.id));
        (claimed, order)
    };
    let ((expected, order), (got, own_order)) = (claim(model).await, claim(subject).await);
    let has_jobs = |claim: &StoreResult<Vec<_>>| claim.as_ref().is_ok_and(|it| !it.is_empty());
    if got != expected && of_keys().next().is_some() && has_jobs(&got) && has_jobs(&expected) {
        return None;
    }
    assert_eq!(got, expected, "to {m:?}");
    // The order in which jobs start decides which of them a crash counts against, so stop comparing
    // if the orders differ.
    if m.start > 0 && order != own_order {
        return None;
    }
    Some(expected.iter().flatten().map(|job| (job.claim(), m.owner.clone())).collect())
}

async fn run_sequence(subject: Subject, steps: Vec<(Step, ClaimChoice)>, parking: Parking) {
    let model = Subject::memory_with(CRASH_RULE);
    for t in [&model, &subject] {
        register(&t.store, ["a", "b"]).await;
    }
    let (mut newest, mut unused) = (Newest::new(), 2..JOBS);
    // Reading job records dominates the cost on PostgreSQL, so the records of unused job ids are
    // read only at the end. Every call to `overview` still checks that those jobs do not exist.
    let mut used = BTreeSet::new();
    for (step, how) in steps {
        let mut step = aim(step, how, &newest);
        if let (
            Step::Claim(ClaimDue { owner, .. }) | Step::Host(owner, _),
            ClaimChoice::Current | ClaimChoice::Stale,
        ) = (&mut step, how)
        {
            let lease = ask(&model.store, LeaseOf { node: owner.node.clone() }).await.unwrap();
            *owner = lease.map_or(owner.clone(), |lease| lease.owner);
        }
        if let Step::Save(m) = &mut step {
            let holdings = ask(&model.store, ClaimsOf { owner: owner("a", 1) }).await.unwrap();
            let runs = holdings.running.iter().any(|it| it.claim == m.claim);
            let numbers = unused.by_ref().take(if runs { m.jobs.len() } else { 0 });
            let with_id = |(n, job): (_, &NewJob)| JobSpec { id: id(n), ..(*job.spec).clone() };
            m.jobs = numbers.zip(&m.jobs).map(|it| unclaimed(with_id(it), "a")).collect();
        }
        let given = match step.clone() {
            Step::Claim(m) if parking == Parking::Own => claim_alike(&model, &subject, m).await,
            Step::FinishAndClaim(finish, m) if parking == Parking::Own => {
                take(&model, &subject, Step::Finish(finish), parking).await;
                claim_alike(&model, &subject, m).await
            }
            Step::Insert(mut m) if parking == Parking::Own => {
                // Whether an insert may claim a job with a limit key depends on the parked jobs.
                for job in m.jobs.iter_mut().filter(|job| job.spec.terms.limit.is_some()) {
                    (job.claim, job.start) = (false, false);
                }
                Some(take(&model, &subject, Step::Insert(m), parking).await)
            }
            step => Some(take(&model, &subject, step, parking).await),
        };
        let Some(given) = given else { return };
        for (claim, owner) in given {
            let before = newest.insert(claim.job, (claim, owner));
            assert!(
                before.is_none_or(|(before, _)| before.token < claim.token),
                "{step:?} gave {claim:?} again"
            );
        }
        if matches!(step, Step::Prune(_) | Step::Delete(_) | Step::Host(..)) {
            // Forget the claims of deleted jobs, because their fencing tokens start over if they
            // are inserted again.
            let rows = ask(&model.store, Lookup { jobs: newest.keys().copied().collect() }).await;
            let rows = rows.unwrap();
            newest.retain(|job, _| rows.iter().any(|row| row.id == *job));
        }
        if parking == Parking::Own {
            assert_eq!(outcomes(&subject).await, outcomes(&model).await, "after {step:?}");
            continue;
        }
        let rows = ask(&model.store, Lookup { jobs: (0..JOBS).map(id).collect() }).await.unwrap();
        used.extend(rows.iter().map(|row| row.id));
        let seen = overview(&model, &used).await;
        assert_eq!(overview(&subject, &used).await, seen, "after {step:?}");
        let expected = explanations(&model).await;
        assert_eq!(explanations(&subject).await, expected, "after {step:?}");
        assert_no_cycle(&expected.0);
        assert_one_owner_per_claim(&model, &seen.0, &seen.2).await;
    }
    if parking == Parking::AsTheModel {
        let all = (0..JOBS).map(id).collect();
        assert_eq!(overview(&subject, &all).await, overview(&model, &all).await, "at the end");
        for t in [&model, &subject] {
            t.clock.advance(2 * DEPARTED_KEPT);
        }
        let forgotten = ask(&model.store, ForgetNodes).await;
        assert_eq!(ask(&subject.store, ForgetNodes).await, forgotten, "departed nodes");
    }
}

/// Asserts that each claimed or running job has exactly one live owner.
async fn assert_one_owner_per_claim(t: &Subject, rows: &[JobRow], leases: &[LeaseRow]) {
    let mut listed = Vec::new();
    for lease in leases {
        let claims = ask(&t.store, ClaimsOf { owner: lease.owner.clone() }).await.unwrap();
        listed.extend(claims.unstarted.iter().map(|claim| (claim.job, JobState::Claimed)));
        listed.extend(claims.running.iter().map(|it| (it.claim.job, JobState::Running)));
    }
    listed.sort_unstable_by_key(|(job, _)| *job);
    let held = rows.iter().filter(|row| matches!(row.state, JobState::Claimed | JobState::Running));
    assert_eq!(listed, held.map(|row| (row.id, row.state)).collect::<Vec<_>>());
}

/// Checks that the stores from `open` respond to random request sequences as the memory store does.
pub fn check(open: impl AsyncFn(CrashRule) -> Subject) {
    check_steps(&open, Parking::AsTheModel, |step| step);
    let flows = proptest::collection::vec((flow_step(), some_claim_choice()), 40..90);
    check_sequences(&open, Parking::AsTheModel, &flows, crate::sized(2, 30));
    check_families(open);
}

/// Runs the part of [`check`] in which families of flows are continued, rewound and undone.
pub fn check_families(open: impl AsyncFn(CrashRule) -> Subject) {
    let aim = prop_oneof![3 => Just(ClaimChoice::Current), 1 => some_claim_choice()];
    let families = proptest::collection::vec((family_step(), aim), 1..160);
    check_sequences(open, Parking::AsTheModel, &families, crate::sized(3, 40));
}

/// Like [`check`], for the messages, timers and turns of actors.
pub fn check_actors(open: impl AsyncFn(CrashRule) -> Subject) {
    let turns = proptest::collection::vec((actor_step(), some_claim_choice()), 1..120);
    check_sequences(open, Parking::AsTheModel, &turns, crate::sized(4, 80));
}

/// Like [`check`], but also sets mesh-wide limits.
pub fn check_with_limits(open: impl AsyncFn(CrashRule) -> Subject, parking: Parking) {
    check_steps(open, parking, |step| {
        let insert = proptest::collection::vec(some_job(), 3..8)
            .prop_map(|jobs| Step::Insert(Insert { owner: owner("b", 1), jobs }));
        let claim = (1_usize..5, 0_usize..3).prop_map(|(max, start)| {
            Step::Claim(ClaimDue { owner: owner("b", 1), max, start, except: Arc::default() })
        });
        prop_oneof![10 => step, 2 => some_limit(), 1 => insert, 3 => claim].boxed()
    });
}

fn check_steps(
    open: impl AsyncFn(CrashRule) -> Subject,
    parking: Parking,
    mix: fn(BoxedStrategy<Step>) -> BoxedStrategy<Step>,
) {
    let sequences = prop_oneof![
        2 => proptest::collection::vec((mix(step().boxed()), some_claim_choice()), 1..80),
        1 => proptest::collection::vec((mix(backlog_step().boxed()), some_claim_choice()), 1..80),
        1 => proptest::collection::vec((mix(chain_step().boxed()), some_claim_choice()), 1..80),
        1 => proptest::collection::vec((mix(debounce_step().boxed()), some_claim_choice()), 1..80),
    ];
    check_sequences(open, parking, &sequences, crate::sized(5, 140));
}

fn check_sequences(
    open: impl AsyncFn(CrashRule) -> Subject,
    parking: Parking,
    sequences: &impl Strategy<Value = Vec<(Step, ClaimChoice)>>,
    cases: u32,
) {
    let config = ProptestConfig { cases, source_file: Some(file!()), ..ProptestConfig::default() };
    let checked = TestRunner::new(config).run(sequences, |steps| {
        System::new()
            .block_on(async { run_sequence(open(CRASH_RULE).await, steps, parking).await });
        Ok(())
    });
    checked.unwrap_or_else(|failure| panic!("{failure}"));
}
