//! Reads and commits serial chunks in the in-memory table.

use std::sync::Arc;

use crate::id::JobId;
use crate::job::{JobSpec, JobState};
use crate::store::actors::state::State;
use crate::store::clock::StoreTime;
use crate::store::error::StoreResult;
use crate::store::jobs::serial_chunks::{
    CHUNK_BYTES_MAX, CommitSerialChunk, Committed, ReadSerialChunk,
};
use crate::store::model::{Apply, JobTable, TableRow};

impl Apply<ReadSerialChunk> for JobTable {
    fn apply(
        &mut self,
        now: StoreTime,
        m: &ReadSerialChunk,
    ) -> StoreResult<(State, Vec<Arc<JobSpec>>)> {
        self.gates.rules.end_pauses(now.monotonic_ms);
        let state = self.read_state(&m.key, m.known);
        let (key, mut bytes) = ((m.key.tenant.clone(), m.key.key.clone()), 0);
        let jobs = self.serial.get(&key).filter(|_| self.unwindings.holder(&key).is_none());
        let behind = jobs.into_iter().flat_map(|jobs| jobs.range((true, 0)..)).take(m.max);
        let followers = behind.map(|(_, seq)| &self.rows[seq]).take_while(|row| {
            bytes += row.spec.arguments.len();
            let is_due = !row.is_after && now.until(row.due) == 0;
            is_due && bytes <= CHUNK_BYTES_MAX && !self.gates.rules.restricts(&row.spec)
        });
        Ok((state, followers.map(|row| row.spec.clone()).collect()))
    }
}

impl Apply<CommitSerialChunk> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &CommitSerialChunk) -> StoreResult<Committed> {
        let not_in = |state| -> Vec<JobId> {
            let is_other = |job: &JobId| self.status_of(job).is_none_or(|it| it.state != state);
            m.followers.iter().map(|(job, _)| *job).filter(is_other).collect()
        };
        let mut owner = None;
        if let Some((claim, _)) = &m.leader {
            match self.status_of(&claim.job).filter(|it| it.token == claim.token) {
                Some(leader) if leader.state == JobState::Running => owner = leader.owner,
                Some(leader) if leader.state == JobState::Succeeded => {
                    return Ok(Committed::Done { skipped: not_in(JobState::Succeeded) });
                }
                _ => return Ok(Committed::NotOwner),
            }
        }
        let skipped = not_in(JobState::Scheduled);
        if let Some((key, expected, new)) = &m.change {
            if !skipped.is_empty() || self.states.get(key).map_or(0, |it| it.version) != *expected {
                return Ok(Committed::Conflict);
            }
            self.write_state(key, new);
        }
        let started_ms =
            m.leader.as_ref().and_then(|(claim, _)| self.rows[&self.seqs[&claim.job]].started_ms);
        let leader = m.leader.iter().map(|(claim, result)| (claim.job, result.clone()));
        for (job, result) in m.followers.iter().cloned().chain(leader) {
            let succeed = |row: &mut TableRow| {
                (row.state, row.result, row.error) = (JobState::Succeeded, Some(result), None);
                (row.attempts, row.finished_ms) = (row.attempts.max(1), now.unix_ms);
                (row.owner, row.started_ms) = (owner.clone(), started_ms);
            };
            self.change_if(&job, |_| !skipped.contains(&job), succeed);
        }
        self.settle(now);
        Ok(Committed::Done { skipped })
    }
}
