//! Executes the requests that move claims between nodes, or release them.

use meshwork_protocol::id::JobId;
use meshwork_protocol::job::{Claim, ClaimedJob};
use meshwork_protocol::store::{Readopt, Release, Retake, Transfer, Transferred};

use super::rows::{BY_ID, claimed_job};
use crate::store::sqlite::columns::number;
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::operation::{Operation, OperationResult, Precedence, lost};

pub(crate) const MOVE_CLAIM: &str =
    concat!("UPDATE job_states SET owner = ?4, token = token + 1", unstarted!());
pub(crate) const RELEASE: &str = concat!(
    sql!("UPDATE job_states SET state = " QUEUED ", owner = NULL, token = token + 1"),
    unstarted!()
);

impl Operation for Transfer {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn units(&self) -> usize {
        self.claims.len()
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let Some(to) = tx.live(&self.to)? else { return Ok(lost(&self.to)) };
        let Some(from) = tx.registered(&self.from)? else { return Ok(Ok(Vec::new())) };
        let mut transferred = Vec::with_capacity(self.claims.len());
        for &Claim { job, token } in &self.claims {
            if let Some(claim) = move_claim(tx, Claim { job, token }, from, to)? {
                let job =
                    if self.fetch.contains(&job) { Some(read_claimed_job(tx, job)?) } else { None };
                transferred.push(Transferred { claim, job });
            }
        }
        Ok(Ok(transferred))
    }
}

impl Operation for Retake {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn units(&self) -> usize {
        self.claims.len()
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let Some(owner) = tx.live(&self.owner)? else { return Ok(lost(&self.owner)) };
        let mut retaken = Vec::with_capacity(self.claims.len());
        for &claim in &self.claims {
            retaken.extend(move_claim(tx, claim, owner, owner)?);
        }
        Ok(Ok(retaken))
    }
}

impl Operation for Readopt {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn units(&self) -> usize {
        self.claims.len()
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let Some(owner) = tx.live(&self.owner)? else { return Ok(lost(&self.owner)) };
        let mut adopted = Vec::with_capacity(self.claims.len());
        for &claim in &self.claims {
            if let Some(claim) = move_claim(tx, claim, owner, owner)? {
                adopted.push(read_claimed_job(tx, claim.job)?);
            }
        }
        Ok(Ok(adopted))
    }
}

/// Moves an unstarted claim from node `from` to node `to`, with a new token. The nodes may be the
/// same.
fn move_claim(tx: &Tx<'_>, claim: Claim, from: i64, to: i64) -> rusqlite::Result<Option<Claim>> {
    let moved = tx.connection.prepare_cached(MOVE_CLAIM)?.execute((
        claim.job.as_bytes(),
        number(claim.token.0),
        from,
        to,
    ))?;
    Ok((moved == 1).then(|| Claim { job: claim.job, token: claim.token.next() }))
}

/// Reads a complete job, which must exist.
pub(crate) fn read_claimed_job(tx: &Tx<'_>, job: JobId) -> rusqlite::Result<ClaimedJob> {
    let mut read = tx.connection.prepare_cached(BY_ID)?;
    let job = read.query_row([job.as_bytes()], |row| claimed_job(tx, row))?;
    let permit = tx.limits().map_or_default(|rules| rules.kept_permit(&job.spec));
    Ok(ClaimedJob { permit, ..job })
}

impl Operation for Release {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn units(&self) -> usize {
        self.claims.len()
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let Some(owner) = tx.registered(&self.owner)? else { return Ok(Ok(0)) };
        let mut release = tx.connection.prepare_cached(RELEASE)?;
        let mut released = 0;
        for claim in &self.claims {
            released += release.execute((claim.job.as_bytes(), number(claim.token.0), owner))?;
        }
        Ok(Ok(released))
    }
}
