//! Generates the jobs, claims and other values that requests contain.

use std::time::Duration;

use meshwork_protocol::fair::ClaimFilter;
use meshwork_protocol::id::{JobId, Owner, Tenant};
use meshwork_protocol::job::Postponement;
use meshwork_protocol::job::handlers::HandlerSet;
use meshwork_protocol::job::{Claim, Disposition, Due, JobSpec, JobState, Prerequisite, Terms};
use meshwork_protocol::store::jobs::defaults::{HandlerDefaults, Inherits};
use meshwork_protocol::store::*;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};

use super::snapshot::JOBS;
use super::step::ClaimChoice;
use crate::stores::*;

pub(super) fn some_owner() -> impl Strategy<Value = Owner> {
    (select(vec!["a", "b", "c"]), prop_oneof![4 => Just(1), 2 => Just(2), 1 => Just(3)])
        .prop_map(|(name, generation)| owner(name, generation))
}

pub(super) fn some_claim() -> impl Strategy<Value = Claim> {
    (0..JOBS, 0_u64..8).prop_map(|(n, token)| claim(n, token))
}

pub(super) fn some_claims() -> impl Strategy<Value = Vec<Claim>> {
    proptest::collection::vec(some_claim(), 0..8)
}

pub(super) fn some_claim_choice() -> impl Strategy<Value = ClaimChoice> {
    prop_oneof![2 => Just(ClaimChoice::Random), 5 => Just(ClaimChoice::Current), 2 => Just(ClaimChoice::Stale)]
}

pub(super) fn some_jobs() -> impl Strategy<Value = Vec<JobId>> {
    proptest::collection::vec((0..=JOBS).prop_map(id), 0..4)
}

/// Generates a list of prerequisites, which is usually empty.
fn some_prerequisites() -> impl Strategy<Value = Vec<Prerequisite>> {
    let one = (0..=JOBS, any::<bool>())
        .prop_map(|(n, must_succeed)| Prerequisite { job: id(n), must_succeed });
    prop_oneof![2 => Just(Vec::new()), 1 => proptest::collection::vec(one, 1..4)]
}

pub(super) fn some_job() -> impl Strategy<Value = NewJob> {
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
                metadata: meshwork_protocol::job::metadata::Metadata::new([("k", "v")])
                    .ok()
                    .filter(|_| n % 3 == 0),
                at_most_once: n % 5 == 1,
                unique,
                expires,
                serial,
                limit: (n % 3 > 0).then(|| ["k/a", "k/b"][usize::from(n % 4 == 0)].into()),
                limit_costs: None,
                after,
                queue,
                trace: None,
                debounce: None,
                named_by: (n % 4 == 1).then(|| (id(n - 1), 1).into()),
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
pub(super) fn some_debounced_job() -> impl Strategy<Value = NewJob> {
    (0..JOBS, select(vec!["k", "k", "l"]), 1_u64..4, select(vec![None, Some(4), Some(15)]))
        .prop_map(|(n, key, quiet_ms, max_ms)| {
            let spec = JobSpec { max_attempts: 2, ..debounced(n, key, quiet_ms, max_ms) };
            unclaimed(spec, "a")
        })
}

pub(super) fn some_set() -> impl Strategy<Value = HandlerSet> {
    let names = ["archive", "digest", "rare"];
    subsequence(names.to_vec(), 0..=3).prop_map(|names| {
        let defaults = HandlerDefaults {
            queue: (names.len() == 2).then(|| "q".parse().unwrap()),
            max_attempts: 1 + names.len() as u32,
            has_failure_handler: names.len() > 1,
        };
        let served = (names == ["archive", "digest"]).then(|| [None, "q".parse().ok()].into());
        set(&names)
            .in_queues(served.unwrap_or_default())
            .with_defaults([(handler("digest"), defaults)].into())
    })
}

/// Generates the exclusions of a claim, which are usually empty.
pub(super) fn some_at_limit() -> impl Strategy<Value = ClaimFilter> {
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

pub(super) fn some_states() -> impl Strategy<Value = Vec<JobState>> {
    subsequence(JobState::ALL.to_vec(), 0..=3)
}

pub(super) fn some_end() -> impl Strategy<Value = Disposition> {
    let kind = |numbers: std::ops::Range<i16>| {
        prop_oneof![Just(None), numbers.prop_map(Postponement::from_number)]
    };
    prop_oneof![
        1 => Just(Disposition::Succeeded("1".into())),
        1 => Just(Disposition::Dead("no".into())),
        1 => Just(Disposition::Interrupted("cut off".into())),
        1 => Just(Disposition::Cancelled),
        3 => (0_u64..10).prop_map(|ms| Disposition::RetryAfter {
            delay: Duration::from_millis(ms),
            error: "io".into()
        }),
        1 => (0_u64..10, kind(5..7)).prop_map(|(ms, kind)| Disposition::GivenUp {
            kind,
            delay: Duration::from_millis(ms),
            error: "lapsed".into()
        }),
        2 => (0_u64..10, kind(1..4)).prop_map(|(ms, kind)| Disposition::Snoozed {
            kind,
            delay: Duration::from_millis(ms),
            reason: "later".into()
        }),
    ]
}
