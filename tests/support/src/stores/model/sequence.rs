//! Runs one sequence, and compares the state of the stores after each step.

use std::collections::BTreeSet;

use meshwork_protocol::job::JobSpec;
use meshwork_protocol::store::nodes::reports::DEPARTED_KEPT;
use meshwork_protocol::store::*;

use super::coverage::Unobserved;
use super::invariants::{assert_no_cycle, assert_one_owner_per_claim};
use super::pair::Pair;
use super::parking::{Parking, claim_alike, outcomes};
use super::send::take;
use super::snapshot::{Detail, JOBS, details, explanations, overview};
use super::step::{ClaimChoice, Newest, Step, aim};
use crate::stores::*;

/// Allows a job only a few crashes and lease expiries, so that a test run often has both a job that
/// survives a crash and a job that does not.
pub(super) const CRASH_RULE: CrashRule = CrashRule { crash_budget: 2, lapse_budget: 2 };

/// The state that is compared after each step.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reads {
    Nothing,
    /// The jobs, leases, queues and limits.
    Overview,
    /// The overview, and each [`Detail`] that the step has changed in the model. All details are
    /// compared at the end.
    Details,
}

/// Runs `steps` on `subject` and on a new model, and compares the two. Each request that has an
/// observable effect is removed from `unobserved`.
pub(super) async fn run_sequence(
    subject: Subject,
    steps: Vec<(Step, ClaimChoice)>,
    parking: Parking,
    reads: Reads,
    unobserved: &Unobserved,
) {
    let model = Subject::memory_with(CRASH_RULE);
    let pair = Pair { model: &model, subject: &subject, unobserved };
    for t in [&model, &subject] {
        register(&t.store, ["a", "b"]).await;
    }
    let (mut newest, mut unused) = (Newest::new(), 2..JOBS);
    // Reading job records dominates the cost on PostgreSQL, so the records of unused job ids are
    // read only at the end. Every call to `overview` still checks that those jobs do not exist.
    let mut used = BTreeSet::new();
    let (mut known, mut parcels) = (details(&model).await, 0);
    let mut has_costs = false;
    for (step, how) in steps {
        let mut step = aim(step, how, &newest);
        has_costs |= matches!(&step, Step::Insert(m) if m.jobs.iter().any(|it| it.spec.terms.limit_costs.is_some()));
        if let (
            Step::Claim(ClaimDue { owner, .. }) | Step::Host(owner, _),
            ClaimChoice::Current | ClaimChoice::Stale | ClaimChoice::Successor,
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
        if let Step::SwapParcels(m) = &mut step {
            m.first = parcels;
            parcels += m.outgoing.len() as i64;
        }
        let given = match step.clone() {
            Step::Claim(m) if parking == Parking::Own => {
                claim_alike(&model, &subject, m, has_costs).await
            }
            Step::FinishAndClaim(finish, m) if parking == Parking::Own => {
                take(pair, Step::Finish(finish), parking).await;
                claim_alike(&model, &subject, m, has_costs).await
            }
            Step::SignalAndClaim(signal, _) if parking == Parking::Own => {
                Some(take(pair, Step::Signal(signal), parking).await)
            }
            Step::Insert(mut m) if parking == Parking::Own => {
                // Insert jobs with a limit key unclaimed. Whether an insert may claim them depends
                // on which jobs are parked, and that differs between the stores.
                for job in m.jobs.iter_mut().filter(|job| job.spec.terms.limit.is_some()) {
                    (job.claim, job.start) = (false, false);
                }
                Some(take(pair, Step::Insert(m), parking).await)
            }
            step => Some(take(pair, step, parking).await),
        };
        let Some(given) = given else { return };
        for (claim, owner) in given {
            let before = newest.insert(claim.job, (claim, owner));
            assert!(
                before.is_none_or(|(before, _)| before.token < claim.token),
                "{step:?} gave {claim:?} again"
            );
        }
        if matches!(step, Step::Prune(_) | Step::PruneListed(_) | Step::Delete(_) | Step::Host(..))
        {
            // Forget the claims of deleted jobs, because their fencing tokens start over if they
            // are inserted again.
            let rows = ask(&model.store, Lookup { jobs: newest.keys().copied().collect() }).await;
            let rows = rows.unwrap();
            newest.retain(|job, _| rows.iter().any(|row| row.id == *job));
        }
        if reads == Reads::Nothing {
            continue;
        }
        if parking == Parking::Own {
            assert_eq!(outcomes(&subject).await, outcomes(&model).await, "after {step:?}");
            continue;
        }
        let rows = ask(&model.store, Lookup { jobs: (0..JOBS).map(id).collect() }).await.unwrap();
        used.extend(rows.iter().map(|row| row.id).chain(newest.keys().copied()));
        let seen = overview(&model, &used).await;
        assert_eq!(overview(&subject, &used).await, seen, "after {step:?}");
        let expected = explanations(&model).await;
        assert_eq!(explanations(&subject).await, expected, "after {step:?}");
        assert_no_cycle(&expected.0);
        assert_one_owner_per_claim(&model, &seen.0, &seen.2).await;
        if reads == Reads::Details {
            known = compare_details(pair, &known, &format!("after {step:?}")).await;
        }
    }
    if parking == Parking::AsTheModel {
        let all = (0..JOBS).map(id).collect();
        assert_eq!(overview(&subject, &all).await, overview(&model, &all).await, "at the end");
        for t in [&model, &subject] {
            t.clock.advance(2 * DEPARTED_KEPT);
        }
        pair.compare(ForgetNodes).await.unwrap();
    }
    if reads == Reads::Details {
        compare_details(pair, &[], "at the end").await;
    }
}

/// Reads and returns all details of the model. Each detail that has changed since `known` is also
/// compared with the subject's.
async fn compare_details(pair: Pair<'_>, known: &[String], when: &str) -> Vec<String> {
    let expected = details(pair.model).await;
    for (at, detail) in Detail::all().enumerate() {
        if known.get(at) != Some(&expected[at]) {
            assert_eq!(detail.read(pair.subject).await, expected[at], "{detail:?} {when}");
        }
    }
    expected
}
