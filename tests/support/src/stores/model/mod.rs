//! Sends random request sequences to a store. Each reply must match the memory store's, and both
//! must obey the rules for fencing tokens and job ownership.

mod coverage;
mod invariants;
mod mixed;
mod pair;
mod parking;
mod send;
mod sequence;
mod snapshot;
mod step;
mod turns;
mod values;
mod workloads;

use std::sync::Arc;

use actix::System;
use meshwork_protocol::store::limits::rules::LimitScope;
use meshwork_protocol::store::*;
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;

use self::coverage::Unobserved;
use self::mixed::{mixed_sequences, rare_effects, some_update};
pub use self::parking::Parking;
use self::sequence::{CRASH_RULE, Reads, run_sequence};
use self::step::{ClaimChoice, Step};
use self::values::{some_claim_choice, some_job};
use self::workloads::{
    actor_step, backlog_step, chain_step, cost_step, debounce_step, family_step, flow_step,
    session_step, some_limit, some_pause, step,
};
use crate::stores::*;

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
    check_sequences(&open, Parking::AsTheModel, &families, crate::sized(3, 40));
    let sessions =
        proptest::collection::vec((session_step(), Just(ClaimChoice::Successor)), 30..70);
    check_sequences(open, Parking::AsTheModel, &sessions, crate::sized(2, 30));
}

/// Like [`check`], for the messages, timers and turns of actors.
pub fn check_actors(open: impl AsyncFn(CrashRule) -> Subject) {
    let turns = proptest::collection::vec((actor_step(), some_claim_choice()), 1..120);
    check_sequences(open, Parking::AsTheModel, &turns, crate::sized(4, 80));
}

/// Like [`check`], but also sets mesh-wide limits, and then also pauses gates and gives jobs costs.
pub fn check_with_limits(open: impl AsyncFn(CrashRule) -> Subject, parking: Parking) {
    check_steps(&open, parking, with_limits);
    check_steps(&open, parking, |step| {
        let gates =
            vec![(LimitScope::Key, "k/a"), (LimitScope::Key, "k/b"), (LimitScope::Tenant, "x")];
        prop_oneof![8 => with_limits(step), 1 => some_pause(gates)].boxed()
    });
    let costs = proptest::collection::vec((cost_step(), some_claim_choice()), 20..80);
    check_sequences(&open, parking, &costs, crate::sized(6, 100));
    let updates = prop_oneof![6 => with_limits(backlog_step().boxed()), 1 => some_update()];
    let updates = proptest::collection::vec((updates, some_claim_choice()), 20..80);
    check_sequences(open, parking, &updates, crate::sized(2, 40));
}

fn with_limits(step: BoxedStrategy<Step>) -> BoxedStrategy<Step> {
    let insert = proptest::collection::vec(some_job(), 3..8)
        .prop_map(|jobs| Step::Insert(Insert { owner: owner("b", 1), jobs }));
    let claim = (1_usize..5, 0_usize..3).prop_map(|(max, start)| {
        Step::Claim(ClaimDue { owner: owner("b", 1), max, start, except: Arc::default() })
    });
    prop_oneof![10 => step, 2 => some_limit(), 1 => insert, 3 => claim].boxed()
}

/// The maximum number of extra sequences that [`check_writes`] tries while some write request has
/// had no observable effect.
const SEARCHED_MAX: usize = 500;

/// Like [`check`], but continues until every request that writes has had an effect that was read
/// from both stores.
///
/// # Panics
/// Also panics if a request that writes is never generated, or its effect is never read.
pub fn check_writes(open: impl AsyncFn(CrashRule) -> Subject) {
    let (sequences, unobserved) = (mixed_sequences(), Unobserved::all_writes());
    let parking = Parking::AsTheModel;
    let compare = |steps| {
        System::new().block_on(async {
            run_sequence(open(CRASH_RULE).await, steps, parking, Reads::Details, &unobserved).await;
        });
    };
    compare(rare_effects());
    for_each_case(&sequences, crate::sized(1, 60), &compare);

    // Try each further sequence on the memory store first. Run it on the slower store under test
    // only if it covers a request that is still unobserved.
    let mut runner = TestRunner::default();
    for _ in (0..SEARCHED_MAX).take_while(|_| !unobserved.is_empty()) {
        let (steps, left) =
            (sequences.new_tree(&mut runner).unwrap().current(), unobserved.clone());
        System::new().block_on(async {
            run_sequence(
                Subject::memory_with(CRASH_RULE),
                steps.clone(),
                parking,
                Reads::Nothing,
                &left,
            )
            .await;
        });
        if left != unobserved {
            compare(steps);
        }
    }
    assert!(
        unobserved.is_empty(),
        "these requests write, but had no visible effect: {unobserved:?}. Generate each in \
         `mixed.rs`, send it in `send.rs`, and read its effect in `snapshot.rs`"
    );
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
    for_each_case(sequences, cases, &|steps| {
        System::new().block_on(async {
            let subject = open(CRASH_RULE).await;
            run_sequence(subject, steps, parking, Reads::Overview, &Unobserved::default()).await;
        });
    });
}

/// Runs the sequences of the saved seeds and `cases` new ones, and shrinks the first that fails.
fn for_each_case(
    sequences: &impl Strategy<Value = Vec<(Step, ClaimChoice)>>,
    cases: u32,
    compare: &dyn Fn(Vec<(Step, ClaimChoice)>),
) {
    let config = ProptestConfig { cases, source_file: Some(file!()), ..ProptestConfig::default() };
    let checked = TestRunner::new(config).run(sequences, |steps| {
        compare(steps);
        Ok(())
    });
    checked.unwrap_or_else(|failure| panic!("{failure}"));
}
