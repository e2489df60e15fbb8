//! Inserts the new jobs of a batch, and detects duplicate ids and unique keys.

use std::collections::{HashMap, HashSet};

use meshwork_protocol::id::{FencingToken, JobId, Owner, QueueName};
use meshwork_protocol::job::{Due, JobSpec, JobState};
use meshwork_protocol::store::{Inserted, NewJob};
use meshwork_protocol::trace::TraceContext;
use tokio_postgres::Row;
use uuid::Uuid;

use super::place::Place;
use super::relations::{awaited, counts};
use super::rows::{job_id, millis, number, uuid};
use super::session::{Step, Trouble, Tx, step};
use super::statements::{INSERT_ASKING, INSERT_ASKING_JOBS, INSERT_JOBS, INSERT_STATES};

/// What stands in the way of jobs that were not inserted: whether their id is known, and who has their unique key.
pub(super) const IN_THE_WAY: &str = "
    SELECT u.nth, EXISTS (SELECT FROM meshwork.job_states s WHERE s.id = u.id OFFSET 0), h.id
    FROM unnest($1::uuid[], $2::text[], $3::text[], $4::text[]) WITH ORDINALITY u(id, handler, tenant, unique_key, nth)
    LEFT JOIN meshwork.job_states h ON h.unique_of = u.handler AND h.tenant = u.tenant
        AND h.unique_key = u.unique_key AND h.state IN (0, 1, 2, 5)";

/// Jobs, each with the owner whose lease its request needs, if it needs one.
pub(super) struct Inserts<'a>(pub(super) &'a [(&'a NewJob, Option<&'a Owner>)]);

impl<'a> Inserts<'a> {
    /// Whether any of them asks something of others.
    fn are_asking(&self) -> bool {
        self.0.iter().any(|(job, _)| asks(&job.spec))
    }

    fn column<T>(&self, of: impl Fn(&'a JobSpec) -> T) -> Vec<T> {
        self.0.iter().map(|(job, _)| of(&job.spec)).collect()
    }

    /// The statements that insert them. First what changes of a job: where another one has its id, that decides.
    /// `first_start` is the number of the first that starts.
    pub(super) fn steps(&self, place: &Place, first_start: i64) -> Vec<Step<'a>> {
        if self.0.is_empty() {
            return Vec::new();
        }
        let ids: Vec<Uuid> = self.column(|spec| uuid(&spec.id));
        let tenants: Vec<&str> = self.column(|spec| spec.tenant.as_str());
        let priorities: Vec<i16> = self.column(|spec| spec.priority);
        let run_at: Vec<Option<i64>> = self.column(|spec| at_ms(spec.due));
        let delays: Vec<Option<i64>> = self.column(|spec| after_ms(spec.due));
        let expires_at: Vec<Option<i64>> = self.column(|spec| at_ms(spec.terms.expires?));
        let expires_after: Vec<Option<i64>> = self.column(|spec| match spec.terms.expires? {
            Due::AtOnce => Some(0),
            expires => after_ms(expires),
        });
        let at_most_once: Vec<bool> = self.column(|spec| spec.terms.at_most_once);
        let handlers: Vec<i32> = self.column(|spec| place.handler_of(spec));
        let queues: Vec<Option<&str>> =
            self.column(|spec| spec.terms.queue.as_ref().map(QueueName::as_str));
        let affinities: Vec<i32> =
            self.0.iter().map(|(job, _)| place.node(&job.affinity)).collect();
        let claims: Vec<bool> = self
            .0
            .iter()
            .map(|(job, _)| job.claim && job.spec.terms.prerequisites().is_empty())
            .collect();
        let starts = self.0.iter().zip(first_start..).map(|((job, _), number)| {
            let starts = job.claim && job.start && job.spec.terms.may_start_at_once();
            starts.then_some(number)
        });
        let starts: Vec<Option<i64>> = starts.collect();
        let owners = || self.0.iter().map(|(_, owner)| *owner);
        let generations: Vec<Option<i64>> =
            owners().map(|owner| Some(number(owner?.generation.0))).collect();
        let owners: Vec<Option<i32>> =
            owners().map(|owner| Some(place.node(&owner?.node))).collect();
        let names: Vec<&str> = self.column(|spec| spec.handler.as_str());
        let arguments: Vec<&str> = self.column(|spec| &*spec.arguments);
        let keys: Vec<Option<&str>> = self.column(|spec| spec.key.as_deref());
        let max_attempts: Vec<i64> = self.column(|spec| i64::from(spec.max_attempts));
        let pinned: Vec<bool> = self.column(|spec| spec.pinned);
        let origins: Vec<&str> = self.column(|spec| spec.origin.as_str());
        let enqueued: Vec<i64> = self.column(|spec| saturated(spec.enqueued_ms));
        let backoffs: Vec<Option<i64>> =
            self.column(|spec| Some(millis(spec.overrides.retry?.backoff)));
        let backoffs_max: Vec<Option<i64>> =
            self.column(|spec| Some(millis(spec.overrides.retry?.backoff_max)));
        let timeouts: Vec<Option<i64>> = self.column(|spec| spec.overrides.timeout.map(millis));
        let traces: Vec<Option<&str>> =
            self.column(|spec| spec.terms.trace.as_ref().map(TraceContext::as_str));
        let mut states = step!(
            INSERT_STATES,
            ids.clone(),
            affinities,
            handlers,
            priorities.clone(),
            run_at.clone(),
            delays.clone(),
            tenants.clone(),
            claims,
            owners,
            generations,
            expires_at.clone(),
            expires_after.clone(),
            starts,
        );
        let mut jobs = step!(
            INSERT_JOBS,
            ids,
            names,
            arguments,
            keys,
            tenants,
            priorities,
            run_at,
            delays,
            max_attempts,
            pinned,
            origins,
            enqueued,
            backoffs,
            backoffs_max,
            timeouts,
            at_most_once,
            expires_at,
            expires_after,
            traces,
            queues,
        );
        if self.are_asking() {
            let unique_of: Vec<Option<&str>> =
                self.column(|spec| spec.terms.unique.as_ref().map(|_| spec.handler.as_str()));
            let unique: Vec<Option<&str>> = self.column(|spec| spec.terms.unique.as_deref());
            let serial: Vec<Option<&str>> = self.column(|spec| spec.terms.serial.as_deref());
            let all = self.0.iter().map(|(job, _)| *job);
            let more = step!(
                INSERT_ASKING,
                unique_of,
                unique.clone(),
                serial,
                counts(all.clone()),
                awaited(all),
            );
            states.sql = more.sql;
            states.values.extend(more.values);
            jobs.sql = INSERT_ASKING_JOBS;
            jobs.values.push(Box::new(unique));
        }
        vec![states, jobs]
    }

    /// What became of each, by the answers to [`Self::steps`].
    pub(super) async fn outcomes(
        &self,
        tx: &mut Tx<'_>,
        answers: &[Vec<Row>],
        live: &HashSet<Owner>,
    ) -> Result<Vec<Inserted>, Trouble> {
        let Some(rows) = answers.first() else { return Ok(Vec::new()) };
        let (mut outcomes, mut not_made) = (vec![Inserted::Duplicate; self.0.len()], Vec::new());
        let mut made: HashMap<JobId, (Inserted, Option<&str>)> = HashMap::with_capacity(rows.len());
        let are_asking = self.are_asking();
        for row in rows {
            let key = if are_asking { row.try_get(2)? } else { None };
            made.insert(job_id(row.try_get(0)?), (inserted(row.try_get(1)?), key));
        }
        for (at, ((job, owner), outcome)) in self.0.iter().zip(&mut outcomes).enumerate() {
            if owner.is_some_and(|owner| !live.contains(owner)) {
                continue;
            }
            // Of several with one id the first was inserted that may be.
            let spec = &job.spec;
            let key = spec.terms.unique.as_ref();
            let key = key.map(|key| format!("{} {} {key}", spec.handler, spec.tenant));
            match made.get(&spec.id) {
                Some((inserted, of)) if *of == key.as_deref() => {
                    *outcome = *inserted;
                    made.remove(&spec.id);
                }
                // Where it is there, it came later.
                to_come if key.is_some() => not_made.push((at, to_come.is_some())),
                _ => {}
            }
        }
        if !not_made.is_empty() {
            self.look_up(tx, &not_made, &mut outcomes).await?;
        }
        Ok(outcomes)
    }

    /// Why jobs with unique keys were not inserted, by their places, and whether one with the same id was later.
    async fn look_up(
        &self,
        tx: &mut Tx<'_>,
        not_made: &[(usize, bool)],
        outcomes: &mut [Inserted],
    ) -> Result<(), Trouble> {
        let specs = || not_made.iter().map(|(at, _)| &*self.0[*at].0.spec);
        let ids: Vec<Uuid> = specs().map(|spec| uuid(&spec.id)).collect();
        let handlers: Vec<&str> = specs().map(|spec| spec.handler.as_str()).collect();
        let tenants: Vec<&str> = specs().map(|spec| spec.tenant.as_str()).collect();
        let keys: Vec<Option<&str>> = specs().map(|spec| spec.terms.unique.as_deref()).collect();
        let [found] = tx.run([step!(IN_THE_WAY, ids, handlers, tenants, keys)]).await?;
        for row in found {
            let nth: i64 = row.try_get(0)?;
            let nth = usize::try_from(nth).unwrap_or_default().saturating_sub(1);
            let ((at, is_to_come), is_known) = (not_made[nth], row.try_get::<_, bool>(1)?);
            let holder: Option<Uuid> = row.try_get(2)?;
            outcomes[at] = match holder {
                _ if is_known && !is_to_come => Inserted::Duplicate,
                Some(holder) => Inserted::Another(job_id(holder)),
                // It has ended since.
                None => return Err(Trouble::Conflict),
            };
        }
        Ok(())
    }
}

/// Whether a job asks something of others.
fn asks(spec: &JobSpec) -> bool {
    let terms = &spec.terms;
    terms.unique.is_some() || terms.serial.is_some() || !terms.prerequisites().is_empty()
}

fn inserted(state: i16) -> Inserted {
    if state == i16::from(JobState::Claimed.number()) {
        Inserted::Claimed(FencingToken(1))
    } else if state == i16::from(JobState::Running.number()) {
        Inserted::Started(FencingToken(1))
    } else {
        Inserted::Unclaimed
    }
}

/// A time of day, as a column has it.
pub(super) fn at_ms(due: Due) -> Option<i64> {
    match due {
        Due::At { unix_ms } => Some(saturated(unix_ms)),
        _ => None,
    }
}

/// A delay, as a column has it.
pub(super) fn after_ms(due: Due) -> Option<i64> {
    match due {
        Due::After { ms } => Some(saturated(ms)),
        _ => None,
    }
}

fn saturated(ms: u64) -> i64 {
    i64::try_from(ms).unwrap_or(i64::MAX)
}
