//! Combines the enqueue requests of one driver iteration into few inserts.
//!
//! Only consecutive requests of one tenant are combined, so that the store can order them fairly.
//! The store never splits an insert, so while several tenants enqueue, requests are combined only
//! up to one tenant's share of a commit.
//!
//! A request with a unique key gets its own insert, because it may have to wait for a user's
//! transaction. If the store rejects a combined insert, each caller's jobs are retried separately,
//! so that one caller's bad value does not fail the others.
//!
//! The type parameter `C` is the driver's handle for replying to a caller.

use super::dispatcher::InsertPlan;
use crate::fair::Contention;
use crate::id::{JobId, Owner, Tenant};
use crate::store::bounds::SHARED_BATCH_UNITS;
use crate::store::jobs::insert::insert_units;
use crate::store::{Insert, Inserted, NewJob, StoreError, StoreResult};

/// The requests that were accepted and have not been sent to the store yet.
#[derive(Debug)]
pub struct PendingInserts<C> {
    batches: Vec<InsertBatch<C>>,
    /// The size of the last of `batches`.
    last_units: usize,
    contention: Contention,
}

impl<C> Default for PendingInserts<C> {
    fn default() -> Self {
        Self { batches: Vec::new(), last_units: 0, contention: Contention::default() }
    }
}

impl<C> PendingInserts<C> {
    /// Adds one caller's jobs. Returns `true` for the first request since the last
    /// [`take`](Self::take). The driver must then schedule a `take` for the end of its iteration.
    pub fn push(&mut self, plans: Vec<InsertPlan>, caller: C) -> bool {
        let is_first = self.batches.is_empty();
        let is_alone = plans.iter().any(|plan| plan.spec.terms.unique.is_some());
        let units: usize = plans.iter().map(|plan| insert_units(&plan.spec)).sum();
        let is_shared = plans.first().is_some_and(|plan| {
            self.contention.note(plan.accepted_at, &plan.spec.tenant);
            self.contention.is_shared(plan.accepted_at)
        });
        let fits = !is_shared || self.last_units + units <= SHARED_BATCH_UNITS;
        let joins = |last: &InsertBatch<C>| {
            !last.is_alone && tenant_of(&last.callers[0].0) == tenant_of(&plans)
        };
        match self.batches.last_mut() {
            Some(last) if !is_alone && fits && joins(last) => {
                last.callers.push((plans, caller));
                self.last_units += units;
            }
            _ => {
                self.batches.push(InsertBatch { callers: vec![(plans, caller)], is_alone });
                self.last_units = units;
            }
        }
        is_first
    }

    /// Takes the inserts to send, in the order of their requests.
    pub fn take(&mut self) -> Vec<InsertBatch<C>> {
        std::mem::take(&mut self.batches)
    }
}

fn tenant_of(plans: &[InsertPlan]) -> Option<&Tenant> {
    plans.first().map(|plan| &plan.spec.tenant)
}

/// The requests that share one insert.
#[derive(Clone, Debug)]
pub struct InsertBatch<C> {
    callers: Vec<(Vec<InsertPlan>, C)>,
    is_alone: bool,
}

/// The next step after the store has responded to an insert.
#[derive(Debug)]
pub enum InsertAnswer<C> {
    /// Send these inserts instead, one per caller.
    Retry(Vec<InsertBatch<C>>),
    /// Pass the plans and outcomes to the dispatcher, and reply to the callers.
    Done {
        /// The plans of all callers.
        plans: Vec<InsertPlan>,
        /// The outcome of each plan, or `None` if the insert failed.
        outcomes: Option<Vec<Inserted>>,
        /// Each caller with the outcomes of its own jobs.
        replies: Vec<(C, InsertReply)>,
    },
}

type InsertReply = StoreResult<Vec<(JobId, Inserted)>>;

impl<C> InsertBatch<C> {
    /// Builds the store request, and records the inserting generation in the plans.
    pub fn request(&mut self, owner: Owner) -> Insert {
        let job = |plan: &mut InsertPlan| {
            plan.generation = owner.generation;
            let (spec, affinity) = (plan.spec.clone(), plan.affinity.clone());
            NewJob { spec, affinity, claim: plan.claim, start: plan.start() }
        };
        let jobs = self.callers.iter_mut().flat_map(|(plans, _)| plans).map(job).collect();
        Insert { owner, jobs }
    }

    /// Processes the store's response.
    pub fn answered(self, answer: StoreResult<Vec<Inserted>>) -> InsertAnswer<C> {
        let may_be_of_one = matches!(answer, Err(StoreError::Unusable(_) | StoreError::Failed(_)));
        if may_be_of_one && self.callers.len() > 1 {
            let alone = |caller| Self { callers: vec![caller], is_alone: true };
            return InsertAnswer::Retry(self.callers.into_iter().map(alone).collect());
        }
        let (mut all, mut replies) = (Vec::new(), Vec::with_capacity(self.callers.len()));
        for (plans, caller) in self.callers {
            let reply = answer.as_ref().map_err(StoreError::clone).map(|outcomes| {
                let own = outcomes.iter().skip(all.len()).copied();
                plans.iter().map(|plan| plan.spec.id).zip(own).collect()
            });
            replies.push((caller, reply));
            all.extend(plans);
        }
        InsertAnswer::Done { plans: all, outcomes: answer.ok(), replies }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dispatch::deque::dispatcher::Dispatcher;
    use crate::dispatch::deque::fixtures::{at_ms, digest_here, handlers, id, owner, spec};
    use crate::fair::Sharing;
    use crate::job::JobSpec;

    /// Enqueues one job per caller, and returns the resulting inserts. If `unique` is `Some(n)`,
    /// the job of caller `n` gets a unique key.
    fn batches(callers: u64, unique: Option<u64>) -> Vec<InsertBatch<u64>> {
        batches_of((0..callers).map(|n| {
            let mut spec = spec(n);
            spec.terms.unique = (unique == Some(n)).then(|| "key".into());
            spec
        }))
    }

    fn batches_of(jobs: impl Iterator<Item = JobSpec>) -> Vec<InsertBatch<u64>> {
        let (config, here) = (Default::default(), handlers(&["digest"]));
        let mut dispatcher =
            Dispatcher::new(owner("a"), config, here, digest_here(), Sharing::default(), 1);
        let mut pending = PendingInserts::default();
        for (n, spec) in (0..).zip(jobs) {
            let plans = dispatcher.enqueue(at_ms(0), 0, [spec].into_iter()).unwrap();
            assert_eq!(pending.push(plans, n), n == 0);
        }
        pending.take()
    }

    fn callers(batches: &[InsertBatch<u64>]) -> Vec<Vec<u64>> {
        batches.iter().map(|batch| batch.callers.iter().map(|(_, n)| *n).collect()).collect()
    }

    #[test]
    fn job_with_a_unique_key_gets_its_own_insert_without_reordering_the_requests() {
        assert_eq!(callers(&batches(5, Some(2))), [vec![0, 1], vec![2], vec![3, 4]]);
    }

    #[test]
    fn requests_are_combined_beyond_a_share_only_while_their_tenant_is_alone() {
        let lens = |first_tenant| {
            let first = JobSpec { tenant: first_tenant, ..spec(0) };
            let jobs = [first].into_iter().chain((1..=100).map(spec));
            callers(&batches_of(jobs)).iter().map(Vec::len).collect::<Vec<_>>()
        };
        assert_eq!(lens(spec(0).tenant), [101]);
        let beside_another = [1, SHARED_BATCH_UNITS, 100 - SHARED_BATCH_UNITS];
        assert_eq!(lens(Tenant::new("another").unwrap()), beside_another);
    }

    #[test]
    fn each_caller_receives_its_own_outcomes() {
        let answer = Ok(vec![Inserted::Unclaimed, Inserted::Duplicate]);
        let InsertAnswer::Done { replies, .. } = batches(2, None).remove(0).answered(answer) else {
            panic!("the insert succeeded");
        };
        let replies: Vec<_> = replies.into_iter().map(|(n, reply)| (n, reply.unwrap())).collect();
        let (first, second) = ((id(0), Inserted::Unclaimed), (id(1), Inserted::Duplicate));
        assert_eq!(replies, [(0, vec![first]), (1, vec![second])]);
    }

    #[test]
    fn rejected_combined_insert_is_retried_separately_for_each_caller() {
        let rejected = || Err(StoreError::Failed("bad value".into()));
        let InsertAnswer::Retry(mut alone) = batches(2, None).remove(0).answered(rejected()) else {
            panic!("two callers shared the insert");
        };
        assert_eq!(callers(&alone), [[0], [1]]);
        let again = alone.remove(0).answered(rejected());
        assert!(matches!(again, InsertAnswer::Done { outcomes: None, .. }));
    }
}
