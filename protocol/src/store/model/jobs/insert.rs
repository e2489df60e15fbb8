//! Executes the requests that insert jobs.

use std::sync::Arc;

use crate::id::{FencingToken, Owner};
use crate::job::{JobSpec, JobState};
use crate::store::actors::turns::timer_address;
use crate::store::clock::StoreTime;
use crate::store::error::{StoreError, StoreResult};
use crate::store::jobs::insert::{Insert, Inserted, NewJob};
use crate::store::jobs::prerequisites::waiting;
use crate::store::jobs::queues::HandlerQueue;
use crate::store::limits::gates::{InsertAdmission, Wake, admit_insert};
use crate::store::model::tables::jobs::TableRow;
use crate::store::model::tables::mailbox::MailEntries;
use crate::store::model::tables::steps::StepList;
use crate::store::model::{Apply, JobTable};
use crate::store::nodes::recovery::Charges;

/// The maximum number of unfinished jobs in the in-memory store. Further inserts are rejected as
/// busy.
const UNFINISHED_MAX: usize = 1 << 20;

/// Returns `spec` without its prerequisites and its parent, which is the form that the store returns.
fn as_stored(spec: &Arc<JobSpec>) -> Arc<JobSpec> {
    if spec.terms.after.is_none() && spec.terms.named_by.is_none() {
        return spec.clone();
    }
    let mut spec = JobSpec::clone(spec);
    (spec.terms.after, spec.terms.named_by) = (None, None);
    spec.into()
}

impl Apply<Insert> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &Insert) -> StoreResult<Vec<Inserted>> {
        if m.jobs.iter().any(|job| job.claim) {
            self.check_live(&m.owner)?;
        }
        let unfinished = self.rows.len() - self.finished.len();
        if unfinished + m.jobs.len() > UNFINISHED_MAX {
            return Err(StoreError::Busy(format!(
                "it holds {unfinished} unfinished jobs, and the limit is {UNFINISHED_MAX}"
            )));
        }
        let inserted = self.insert_all(now, m);
        self.settle(now);
        Ok(inserted)
    }
}

impl JobTable {
    pub(crate) fn insert_all(&mut self, now: StoreTime, m: &Insert) -> Vec<Inserted> {
        self.gates.rules.end_pauses(now.monotonic_ms);
        let Ok(admitted) = admit_insert(&self.gates.rules, self, m, now.monotonic_ms);
        let insert = |(job, admission)| self.insert_one(now, &m.owner, job, admission);
        let inserted: Vec<_> = m.jobs.iter().zip(admitted).map(insert).collect();
        self.debit(now, m.gated_starts(&inserted), None);
        for waiting in waiting(m.jobs.iter(), &inserted) {
            self.wait_for(now, &waiting);
        }
        inserted
    }

    pub(crate) fn insert_one(
        &mut self,
        now: StoreTime,
        owner: &Owner,
        job: &NewJob,
        admission: InsertAdmission,
    ) -> Inserted {
        let (job, inherits) = self.with_defaults(job);
        let job = &*job;
        if self.seqs.contains_key(&job.spec.id) {
            return Inserted::Duplicate;
        }
        self.expire_holder(now, &job.spec);
        if let Some(holder) = self.holder(&job.spec) {
            return Inserted::Another(holder.spec.id);
        }
        let seq = self.next_seq;
        self.next_seq += 1;
        let (first, due) = now.first_state(job.spec.due);
        let serial = job.spec.terms.serial.clone().map(|key| (job.spec.tenant.clone(), key));
        let is_behind = serial.is_some_and(|key| {
            self.serial.contains_key(&key) || self.unwindings.holder(&key).is_some()
        });
        let first = if is_behind { JobState::Scheduled } else { first };
        let is_free = job.spec.terms.prerequisites().is_empty();
        let is_due = first == JobState::Queued && is_free;
        if is_due
            && admission == InsertAdmission::Parked
            && !self.gates.parks(&job.spec)
            && let Some(key) = job.spec.terms.limit.clone()
        {
            self.gates.wakes.set(&Wake {
                lane: HandlerQueue::of(&job.spec),
                key,
                at_ms: now.monotonic_ms,
            });
        }
        let is_parked = is_due && self.gates.parks(&job.spec);
        let first = if is_parked { JobState::Scheduled } else { first };
        let claim = job.claim
            && first == JobState::Queued
            && is_free
            && job.spec.terms.limit_costs.is_none()
            && (admission == InsertAdmission::Granted || !self.gates.rules.restricts(&job.spec))
            && !self.is_paused(job.spec.terms.queue.as_ref());
        let start = claim && job.start && job.spec.may_start_at_once() && !job.spec.is_timer();
        self.starts += u64::from(start);
        let row = TableRow {
            spec: as_stored(&job.spec),
            inherits,
            affinity: job.affinity.clone(),
            state: match (start, claim) {
                (true, _) => JobState::Running,
                (_, true) => JobState::Claimed,
                _ => first,
            },
            due,
            timer_due: timer_address(&job.spec).map(|_| due),
            owner: claim.then(|| owner.node.clone()),
            token: FencingToken(if claim { self.token_floor.max(1) } else { 0 }),
            attempts: u32::from(start),
            started: if start { self.starts } else { 0 },
            started_ms: start.then_some(now.unix_ms),
            ran_ms: None,
            expires: job.spec.terms.expires.map(|expires| now.expiry(expires)),
            is_behind,
            is_after: false,
            is_key_deferred: false,
            is_parked,
            parked_at: None,
            replaced_by: None,
            failing_ms: None,
            postponement: None,
            first_arguments: None,
            named_by: job.spec.terms.named_by.as_deref().copied(),
            charges: Charges::default(),
            strikes: 0,
            is_suspect: false,
            error: None,
            result: None,
            cause: None,
            is_cancelled: false,
            finished_ms: 0,
            progress: None,
            output: Vec::new(),
            errors: Vec::new(),
            run: 1,
            fresh_run: 1,
            version: 0,
            is_undone: false,
            steps: StepList::default(),
            mail: MailEntries::default(),
            parent: None,
        };
        let token = row.token;
        self.seqs.insert(job.spec.id, seq);
        self.put(seq, Box::new(row));
        self.debounce(now, seq, false);
        if claim {
            Inserted::held(token, start, admission == InsertAdmission::Granted)
        } else {
            Inserted::Unclaimed
        }
    }
}
