//! Generates sequences that mix each workload with the write requests that no workload sends.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use meshwork_protocol::id::Generation;
use meshwork_protocol::job::encoding::Halted;
use meshwork_protocol::job::{Disposition, JobSpec, JobState, Terms};
use meshwork_protocol::report::NodeReport;
use meshwork_protocol::store::flows::mailbox::ChildKind;
use meshwork_protocol::store::flows::runs::{AddNotes, Continue, Rewind};
use meshwork_protocol::store::inspect::census::{ClaimCensus, WriteCensus};
use meshwork_protocol::store::jobs::retention::requests::ListEnded;
use meshwork_protocol::store::jobs::serial_chunks::CommitSerialChunk;
use meshwork_protocol::store::limits::rules::LimitScope;
use meshwork_protocol::store::limits::rules::{Limit, LimitTarget};
use meshwork_protocol::store::nodes::recovery::LeaseEnd;
use meshwork_protocol::store::nodes::relay::{PARCEL_KEPT_MS, PARCEL_RETURN_MS, SwapParcels};
use meshwork_protocol::store::nodes::reports::DEPARTED_KEPT;
use meshwork_protocol::store::nodes::subscribers::ListSubscribers;
use meshwork_protocol::store::*;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};

use super::snapshot::{JOBS, NODES};
use super::step::{ClaimChoice, Step};
use super::values::{some_claim_choice, some_claims, some_owner};
use super::workloads::{
    actor_step, backlog_step, chain_step, debounce_step, family_step, some_claim_due, some_pause,
    step,
};
use crate::stores::turn_requests::actor;
use crate::stores::*;

pub(super) fn mixed_sequences() -> impl Strategy<Value = Vec<(Step, ClaimChoice)>> {
    let mix = |workload: BoxedStrategy<Step>, ids| {
        let steps = prop_oneof![12 => workload, 3 => job_step(), 2 => some_update(), 3 => node_step(), 2 => record_step(ids)];
        proptest::collection::vec((steps, some_claim_choice()), 1..100)
    };
    prop_oneof![
        mix(step().boxed(), JOBS),
        mix(backlog_step().boxed(), JOBS),
        mix(chain_step().boxed(), JOBS),
        mix(debounce_step().boxed(), JOBS),
        mix(actor_step().boxed(), JOBS),
        // Use only the first two job ids, because flows need the others for their children.
        mix(family_step().boxed(), 2),
    ]
}

/// Returns a fixed sequence for the effects that random sequences rarely produce, because they need
/// several particular steps in a row.
pub(super) fn rare_effects() -> Vec<(Step, ClaimChoice)> {
    let (a, b, held) = (|| owner("a", 1), || owner("b", 1), claim(0, 1));
    let run = Step::Claim(ClaimDue { owner: a(), max: 1, start: 1, except: Arc::default() });
    let end =
        |disposition| Step::Finish(Finish::new(vec![FinishedAttempt { claim: held, disposition }]));
    let (age, state) = (Duration::ZERO, JobState::Cancelled);
    let keyed = unclaimed(JobSpec { key: Some("k".into()), ..spec(10) }, "a");
    let to_new_lane = JobUpdate::new().queue("q".parse().unwrap());
    let steps = [
        // The second `Route` must see a lane that the first did not know.
        Step::Insert(Insert { owner: a(), jobs: vec![keyed] }),
        Step::Route(node("b"), 0),
        Step::Update(UpdateJobs { jobs: vec![id(10)], update: to_new_lane }),
        Step::Route(node("b"), JOBS as usize),
        Step::Cancel(Cancel { jobs: vec![id(10)] }),
        Step::Delete(Delete { jobs: vec![id(10)] }),
        Step::Insert(Insert { owner: b(), jobs: vec![claimed(0, &b())] }),
        Step::Retake(Retake { owner: b(), claims: vec![held] }),
        Step::Readopt(Readopt { owner: b(), claims: vec![held] }),
        Step::Transfer(Transfer { from: b(), to: a(), claims: vec![held], fetch: vec![] }),
        Step::Start(Start { owner: a(), claims: vec![held] }),
        Step::Save(SaveStep::new(held, "x", StepValue::Result("0".into()))),
        Step::Save(SaveStep {
            jobs: vec![unclaimed(spec(9), "a")],
            child_kind: ChildKind::Undo,
            ..SaveStep::new(held, "y", StepValue::Result("0".into()))
        }),
        Step::DropCompensations(id(0)),
        Step::Append(held, 1),
        Step::Signal(signal(0, "a", 1)),
        end(Disposition::Dead("no".into())),
        Step::AddNotes(AddNotes { job: id(0), run: 1, name: "z".into(), notes: "[]".into() }),
        Step::Rewind(Rewind { job: id(0), run: 1, from: "x".into() }),
        run,
        Step::Continue(Continue { claim: held, run: 2, arguments: "2".into(), unseen: vec![] }),
        Step::Insert(Insert {
            owner: a(),
            jobs: vec![unclaimed(spec(1), "a"), unclaimed(spec(2), "a")],
        }),
        Step::CancelUnstarted(CancelUnstarted { jobs: vec![id(1)] }),
        Step::Wait(1),
        Step::Cancel(Cancel { jobs: vec![id(2)] }),
        Step::Wait(1),
        Step::Prune(Prune { state, age, max: 1 }),
        Step::PruneListed(ListEnded { state, age, from_ms: 0, max: 1 }),
        Step::Restart(node("c")),
        Step::Reap(Reap { owner: owner("c", 1), renewals: 0, ended: true }),
        // `ForgetNodes` deletes `c` only if nothing refers to it. Restart `b` first, because a
        // registration deletes the handler defaults of departed nodes.
        Step::Restart(node("b")),
        Step::Wait(DEPARTED_KEPT.as_millis() as u64),
        Step::ForgetNodes,
    ];
    steps.map(|step| (step, ClaimChoice::Current)).into()
}

/// Generates steps that claim, route, halt and prune jobs, and report their progress.
fn job_step() -> BoxedStrategy<Step> {
    let finished = select(vec![JobState::Succeeded, JobState::Dead, JobState::Cancelled]);
    let halt = |claim| {
        let disposition =
            Disposition::GivenUp { delay: Halted::DELAY, error: "panicked".into(), kind: None };
        FinishedAttempt { claim, disposition }
    };
    prop_oneof![
        3 => some_claim_due(some_owner()).prop_map(|generated| {
            let Step::Claim(due) = generated else { unreachable!("a claim was generated") };
            Step::ClaimAndReport(due)
        }),
        3 => (0_u64..9).prop_map(Step::Progress),
        // The node takes over all jobs or none, because each store has its own order of lanes.
        3 => (select(vec!["a", "b"]), select(vec![0, JOBS as usize]))
            .prop_map(|(name, overflow)| Step::Route(node(name), overflow)),
        2 => some_claims()
            .prop_map(move |claims| Step::Finish(Finish::new(claims.into_iter().map(halt).collect()))),
        1 => any::<bool>()
            .prop_map(|only_halted| Step::RunNow(RunNow { only_halted, jobs: (0..JOBS).map(id).collect() })),
        3 => (finished, select(vec![0, 0, 5]), 1_usize..4).prop_map(|(state, ms, max)| {
            Step::PruneListed(ListEnded { state, age: Duration::from_millis(ms), from_ms: 0, max })
        }),
        1 => Just(Step::Shrink),
    ]
    .boxed()
}

/// Generates updates whose start times lie before and after the due and expiry times of other steps.
pub(super) fn some_update() -> BoxedStrategy<Step> {
    let jobs = subsequence((0..JOBS).map(id).collect::<Vec<_>>(), 1..=JOBS as usize);
    let queue = select(vec!["q", "r", "default"]).prop_map(|name| name.parse().unwrap());
    let delay = select(vec![0, 3, 20]).prop_map(Duration::from_millis);
    let at =
        (0_u64..60).prop_map(|ms| SystemTime::UNIX_EPOCH + Duration::from_millis(START_MS + ms));
    let (priority, queue) = (proptest::option::of(-1_i16..2), proptest::option::of(queue));
    (
        jobs,
        priority,
        queue,
        proptest::option::weighted(0.3, delay),
        proptest::option::weighted(0.2, at),
    )
        .prop_map(|(jobs, priority, queue, delay, at)| {
            Step::Update(UpdateJobs { jobs, update: JobUpdate::of(priority, queue, delay, at) })
        })
        .boxed()
}

/// Generates steps in which nodes join, report, exchange parcels and leave.
fn node_step() -> BoxedStrategy<Step> {
    let some_node = || select(vec!["a", "b", "c"]).prop_map(node);
    let ends = select(vec![LeaseEnd::Stop, LeaseEnd::Crash]);
    let parcel = (some_node(), proptest::collection::vec(any::<u8>(), 0..3));
    let long_ms = vec![PARCEL_RETURN_MS, PARCEL_KEPT_MS, DEPARTED_KEPT.as_millis() as u64];
    prop_oneof![
        2 => select(vec!["one", "two"]).prop_map(|mesh| Step::Identify(Identify { mesh: mesh.into() })),
        2 => (0_u16..2).prop_map(|n| Step::Register(Register {
            node: node("c"),
            at_least: Generation(1),
            gossip: Some(([127, 0, 0, 1], 7_000 + n).into()),
            over: Some(Generation(n.into())),
            ended: false,
            process: Some(format!("#{n:016x} process {n}").as_str().into()),
            slots: 1,
            handlers: handlers(),
            term: Some(Duration::from_secs(9)),
        })),
        1 => Just(Step::Retire(Retire { owner: owner("c", 1) })),
        2 => (some_owner(), ends).prop_map(|(owner, end)| Step::DeclareLeaseEnd(DeclareLeaseEnd { owner, end })),
        2 => (some_owner(), 0_u32..3).prop_map(|(owner, running)| {
            let report = NodeReport { running, lease_term_ms: 9_000, ..NodeReport::default() }.to_json();
            Step::WriteReport(WriteReport { owner, report })
        }),
        1 => select(NODES.to_vec()).prop_map(|name| Step::RequestDrain(RequestDrain { node: node(name) })),
        4 => (some_node(), proptest::collection::vec(parcel, 0..4)).prop_map(|(node, mut outgoing)| {
            // A node sends no parcels to itself.
            outgoing.retain(|(to, _)| *to != node);
            Step::SwapParcels(SwapParcels { node, first: 0, outgoing })
        }),
        4 => (some_node(), proptest::bool::weighted(0.8))
            .prop_map(|(name, subscribes)| Step::ListSubscribers(ListSubscribers { name, subscribes })),
        2 => select(long_ms).prop_map(Step::Wait),
        1 => Just(Step::ForgetNodes),
    ]
    .boxed()
}

/// Generates steps that write schedules, keyed states, limits and the census. The jobs of schedules
/// have ids below `ids`.
fn record_step(ids: u64) -> BoxedStrategy<Step> {
    let tick = (0..ids, any::<bool>()).prop_map(|(n, is_unique)| {
        let terms = Terms { unique: is_unique.then(|| "k".into()), ..Terms::default() };
        Insert { owner: owner("a", 1), jobs: vec![unclaimed(JobSpec { terms, ..spec(n) }, "b")] }
    });
    let versions = (proptest::option::of(1_i64..3), 1_i64..3);
    let record = proptest::option::weighted(0.8, (0_u8..9).prop_map(|n| n.to_string()));
    let time = || proptest::option::of((0_u64..20).prop_map(|ms| START_MS + ms));
    let index = (select(vec!["x", "y"]), any::<bool>(), time(), time(), time()).prop_map(
        |(name, is_declared, due_ms, cursor_ms, alert_ms)| ScheduleIndex {
            name: name.into(),
            is_declared,
            due_ms,
            cursor_ms,
            alert_ms,
        },
    );
    prop_oneof![
        5 => (select(vec!["p", "q"]), versions, record, index, any::<bool>(), proptest::option::of(tick)).prop_map(
            |(key, (expected, version), record, index, is_edit, insert)| {
                Step::SwapSchedule(SwapSchedule { key: key.into(), expected, version, record, index, is_edit, insert })
            }
        ),
        1 => (0_i64..3, 1_i64..3).prop_map(|(known, ahead)| {
            let change = Some((actor("u"), known, turn_requests::version((known + ahead) % 3)));
            Step::SwapState(CommitSerialChunk { change, ..CommitSerialChunk::default() })
        }),
        2 => (0_i64..2, select(vec![0, 0, 1]), 1_u64..3).prop_map(|(version, claimed_until_ms, until_ms)| {
            Step::ClaimCensus(ClaimCensus { version, claimed_until_ms, until_ms })
        }),
        1 => (1_i64..3, 0_u8..9)
            .prop_map(|(version, n)| Step::WriteCensus(WriteCensus { version, record: n.to_string() })),
        // This limit applies to no job. `check_with_limits` compares how stores enforce limits.
        1 => (proptest::option::of(Just(Limit::new().concurrency(1))), any::<bool>()).prop_map(|(limit, is_default)| {
            Step::SetLimit(SetLimit { target: LimitTarget::tenant("idle"), limit, is_default })
        }),
        1 => some_pause(vec![(LimitScope::Tenant, "idle")]),
        1 => (select(vec!["x", "y"]), proptest::option::of(1_u32..3))
            .prop_map(|(name, weight)| Step::SetWeight(SetWeight { tenant: name.parse().unwrap(), weight })),
    ]
    .boxed()
}
