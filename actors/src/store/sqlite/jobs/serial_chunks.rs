//! Reads and commits [serial chunks](meshwork_protocol::store::jobs::serial_chunks), and stores the
//! state of each serial key.

use meshwork_protocol::id::JobId;
use meshwork_protocol::job::JobState;
use meshwork_protocol::store::actors::state::StateKey;
use meshwork_protocol::store::jobs::serial_chunks::{
    CHUNK_BYTES_MAX, CommitSerialChunk, Committed, ReadSerialChunk,
};
use rusqlite::OptionalExtension;

use super::lookup::state;
use super::rows::{BY_SEQ, claimed_job};
use super::settle::may_have_ended;
use crate::store::sqlite::actors::state::{read, write};
use crate::store::sqlite::columns::number;
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::flows::holds::is_held;
use crate::store::sqlite::operation::{Operation, OperationResult, Precedence};

const BEHIND: &str = "
    SELECT seq, due_by < 4 AND due_ms <= iif(due_by & 1, ?4, ?3) FROM job_states INDEXED BY serial_keys
    WHERE tenant = ?1 AND serial_key = ?2 AND finished_ms IS NULL AND due_by & 2 = 2 ORDER BY seq";
const CLAIM_STATUS: &str = "SELECT state, token, owner, started_ms FROM job_states WHERE seq = (SELECT seq FROM jobs WHERE id = ?1)";
const SUCCEED: &str = sql!("
    UPDATE job_states SET state = " SUCCEEDED ", result = ?2, error = NULL, attempts = max(attempts, 1), owner = ?3, finished_ms = ?4,
        started_ms = ?5
    WHERE seq = (SELECT seq FROM jobs WHERE id = ?1)");

/// A job's state, its token, and its owner and start time.
type StatusRow = (JobState, i64, [Option<i64>; 2]);

impl Operation for ReadSerialChunk {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let (StateKey { tenant, key }, rules) = (&self.key, tx.read_limits()?);
        let of = (tenant.as_str(), key, number(tx.now.unix_ms), number(tx.now.monotonic_ms));
        let (mut behind, mut followers, mut bytes) =
            (tx.connection.prepare_cached(BEHIND)?, Vec::new(), 0);
        let max = if self.max > 0 && is_held(tx, tenant.as_str(), key)? { 0 } else { self.max };
        for next in behind.query_map(of, |row| <(i64, bool)>::try_from(row))?.take(max) {
            let (seq, true) = next? else { break };
            // An unreadable row ends the chunk. Its job is marked as dead when a claim reaches it.
            let job =
                tx.connection.prepare_cached(BY_SEQ)?.query_row([seq], |row| claimed_job(tx, row));
            let Ok(job) = job else { break };
            bytes += job.spec.arguments.len();
            if bytes > CHUNK_BYTES_MAX || rules.as_ref().is_some_and(|it| it.restricts(&job.spec)) {
                break;
            }
            followers.push(job.spec);
        }
        Ok(Ok((read(tx, &self.key, self.known)?, followers)))
    }
}

impl Operation for CommitSerialChunk {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn units(&self) -> usize {
        let record = self.change.as_ref().and_then(|(.., state)| state.record.as_deref());
        1 + self.followers.len() + record.map_or(0, str::len) / 1_024
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let status = |job: &JobId| -> rusqlite::Result<Option<StatusRow>> {
            let mut read = tx.connection.prepare_cached(CLAIM_STATUS)?;
            read.query_row([job.as_bytes()], |row| {
                Ok((state(row, 0)?, row.get(1)?, [row.get(2)?, row.get(3)?]))
            })
            .optional()
        };
        let not_in = |state| -> rusqlite::Result<Vec<JobId>> {
            let other =
                |job: &JobId| Ok(status(job)?.is_none_or(|it| it.0 != state).then_some(*job));
            self.followers.iter().filter_map(|(job, _)| other(job).transpose()).collect()
        };
        let [mut owner, mut started_ms] = [None; 2];
        if let Some((claim, _)) = &self.leader {
            match status(&claim.job)?.filter(|it| it.1 == number(claim.token.0)) {
                Some((JobState::Running, _, attempt)) => [owner, started_ms] = attempt,
                Some((JobState::Succeeded, ..)) => {
                    return Ok(Ok(Committed::Done { skipped: not_in(JobState::Succeeded)? }));
                }
                _ => return Ok(Ok(Committed::NotOwner)),
            }
        }
        let skipped = not_in(JobState::Scheduled)?;
        if let Some((key, expected, new)) = &self.change {
            if !skipped.is_empty() || read(tx, key, *expected)?.version != *expected {
                return Ok(Ok(Committed::Conflict));
            }
            if new.version != *expected {
                write(tx, key, new)?;
            }
        }
        let followers = self.followers.iter().map(|(job, result)| (job, result));
        let finished =
            followers.chain(self.leader.iter().map(|(claim, result)| (&claim.job, result)));
        for (job, result) in finished.clone().filter(|(job, _)| !skipped.contains(job)) {
            let end = (job.as_bytes(), result, owner, number(tx.now.unix_ms), started_ms);
            tx.connection.prepare_cached(SUCCEED)?.execute(end)?;
        }
        may_have_ended(tx, finished.map(|(job, _)| job))?;
        Ok(Ok(Committed::Done { skipped }))
    }
}
