//! Handles the prerequisites of new jobs, including references to jobs in the same batch.

use std::collections::HashSet;

use meshwork_protocol::id::{FencingToken, JobId, Owner};
use meshwork_protocol::job::JobState;
use meshwork_protocol::store::prerequisites::{Waiting, waiting};
use meshwork_protocol::store::{Inserted, NewJob};
use tokio_postgres::{Error, Row};
use uuid::Uuid;

use super::place::Place;
use super::rows::uuid;
use super::session::{Step, step};

const NAME_OTHERS: &str = "
    INSERT INTO meshwork.prerequisites (job, nth, other, must_succeed, is_noted)
    SELECT * FROM unnest($1::uuid[], $2::int[], $3::uuid[], $4::boolean[], $5::boolean[])";
const FAIL: &str = "
    UPDATE meshwork.job_states s SET state = 7, cause = 3, finished_ms = c.unix_ms
    FROM unnest($1::uuid[]) u(id) CROSS JOIN meshwork.clock() c WHERE s.id = u.id AND s.state + 0 IN (0, 1)";
/// New jobs that nothing holds back after all are queued, or claimed by `$2` where it wants them.
pub(super) const ARRIVE: &str = "
    UPDATE meshwork.job_states s SET
        state = CASE WHEN u.claim AND s.handler <> ALL (p.handlers) THEN 2 ELSE 1 END,
        owner = CASE WHEN u.claim AND s.handler <> ALL (p.handlers) THEN u.owner END,
        token = CASE WHEN u.claim AND s.handler <> ALL (p.handlers) THEN 1 ELSE 0 END
    FROM unnest($1::uuid[], $2::int[], $3::boolean[]) WITH ORDINALITY u(id, owner, claim, nth)
    CROSS JOIN meshwork.clock() c
    CROSS JOIN (SELECT ARRAY(SELECT handler FROM meshwork.paused_handlers) AS handlers) p
    WHERE s.id = u.id AND s.state + 0 = 0 AND s.due_by = 1 AND s.due_ms <= c.steady_ms
    RETURNING u.nth, s.state";

/// For each job, how many others it waits for.
pub(super) fn counts<'a>(jobs: impl ExactSizeIterator<Item = &'a NewJob> + Clone) -> Vec<i32> {
    // Whatever becomes of the others, it names as many.
    let mut waits = waiting(jobs.clone(), &vec![Inserted::Unclaimed; jobs.len()]).into_iter();
    let count = |job: &NewJob| {
        let waits = if job.spec.terms.prerequisites().is_empty() { None } else { waits.next() };
        waits.map_or(0, |waits| i32::try_from(waits.after.len()).unwrap_or(i32::MAX))
    };
    jobs.map(count).collect()
}

/// For each job, whether another names it.
pub(super) fn awaited<'a>(jobs: impl Iterator<Item = &'a NewJob> + Clone) -> Vec<bool> {
    let named = jobs.clone().flat_map(|job| job.spec.terms.prerequisites());
    let named: HashSet<JobId> = named.map(|other| other.job).collect();
    jobs.map(|job| named.contains(&job.spec.id)).collect()
}

/// What jobs that were inserted now ask of others.
#[derive(Default)]
pub(super) struct Relations<'a> {
    jobs: &'a [(&'a NewJob, Option<&'a Owner>)],
    /// Who waits for whom, in columns.
    waiting: Vec<Uuid>,
    nths: Vec<i32>,
    others: Vec<Uuid>,
    needed: Vec<bool>,
    /// Whether the other is new too: nobody can have ended it yet.
    noted: Vec<bool>,
    /// Those that depend on a job which stands behind them.
    failed: Vec<Uuid>,
    /// Those of which it has to be seen how others stand.
    unsettled: Vec<Uuid>,
    /// The places of those that may be due after that.
    arriving: Vec<usize>,
}

impl<'a> Relations<'a> {
    /// Of the jobs of a batch, and what became of each.
    pub(super) fn of(jobs: &'a [(&'a NewJob, Option<&'a Owner>)], inserted: &[Inserted]) -> Self {
        let mut it = Self { jobs, ..Self::default() };
        let asks = |(job, _): &(&NewJob, _)| {
            job.spec.terms.serial.is_some() || !job.spec.terms.prerequisites().is_empty()
        };
        if !jobs.iter().any(asks) {
            return it;
        }
        let is_made =
            |inserted: &Inserted| !matches!(inserted, Inserted::Duplicate | Inserted::Another(_));
        let (mut keys, mut made) = (HashSet::new(), HashSet::new());
        for (at, ((job, _), _)) in
            jobs.iter().zip(inserted).enumerate().filter(|(_, (_, inserted))| is_made(inserted))
        {
            let spec = &job.spec;
            made.insert(spec.id);
            match &spec.terms.serial {
                // The others of the batch are behind the first.
                Some(key) if keys.insert((&spec.tenant, key)) => {
                    it.unsettled.push(uuid(&spec.id));
                    it.arriving.push(at);
                }
                None if !spec.terms.prerequisites().is_empty() => it.arriving.push(at),
                _ => {}
            }
        }
        for Waiting { job, after, has_failed } in
            waiting(jobs.iter().map(|(job, _)| *job), inserted)
        {
            let job = uuid(&job);
            for (nth, other) in (0..).zip(&after) {
                it.waiting.push(job);
                it.nths.push(nth);
                it.others.push(uuid(&other.job));
                it.needed.push(other.must_succeed);
                it.noted.push(made.contains(&other.job));
            }
            if has_failed {
                it.failed.push(job);
            }
            if has_failed || after.iter().any(|other| !made.contains(&other.job)) {
                it.unsettled.push(job);
            }
        }
        it
    }

    /// Those of which it has to be settled what others mean to them, after [`Self::steps`].
    pub(super) fn unsettled(&self) -> &[Uuid] {
        &self.unsettled
    }

    /// The statements that put all of it on record.
    pub(super) fn steps(&mut self) -> Vec<Step<'static>> {
        let mut steps = Vec::new();
        if !self.waiting.is_empty() {
            let [waiting, others] = [&mut self.waiting, &mut self.others].map(std::mem::take);
            let [needed, noted] = [&mut self.needed, &mut self.noted].map(std::mem::take);
            let nths = std::mem::take(&mut self.nths);
            steps.push(step!(NAME_OTHERS, waiting, nths, others, needed, noted));
        }
        if !self.failed.is_empty() {
            steps.push(step!(FAIL, std::mem::take(&mut self.failed)));
        }
        steps
    }

    /// The statement for those that may be due, after all is settled.
    pub(super) fn arrive(&self, place: &Place) -> Option<Step<'static>> {
        if self.unsettled.is_empty() || self.arriving.is_empty() {
            return None;
        }
        let arriving = || self.arriving.iter().map(|at| self.jobs[*at]);
        let ids: Vec<Uuid> = arriving().map(|(job, _)| uuid(&job.spec.id)).collect();
        let owners: Vec<Option<i32>> =
            arriving().map(|(_, owner)| Some(place.node(&owner?.node))).collect();
        let claims: Vec<bool> = arriving()
            .map(|(job, _)| job.claim && job.spec.terms.prerequisites().is_empty())
            .collect();
        Some(step!(ARRIVE, ids, owners, claims))
    }

    /// Notes which of them were claimed, by the answer to [`Self::arrive`].
    pub(super) fn note_claims(
        &self,
        arrived: &[Row],
        inserted: &mut [Inserted],
    ) -> Result<(), Error> {
        for row in arrived {
            let (nth, state): (i64, i16) = (row.try_get(0)?, row.try_get(1)?);
            if state == i16::from(JobState::Claimed.number()) {
                let nth = usize::try_from(nth).unwrap_or_default().saturating_sub(1);
                inserted[self.arriving[nth]] = Inserted::Claimed(FencingToken(1));
            }
        }
        Ok(())
    }
}
