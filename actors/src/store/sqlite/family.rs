//! Starts children, reports their outcomes, and applies the end of a parent to them and to its
//! compensations.

use std::collections::BTreeMap;

use meshwork_protocol::id::{JobId, NodeId};
use meshwork_protocol::store::mailbox::{Parting, Source, Tie, chain, outcome_json};
use meshwork_protocol::store::{Insert, NewJob, SaveStep};
use rusqlite::OptionalExtension;

use super::columns::{name, number};
use super::database::Tx;
use super::mailbox::wake;
use super::operation::{Operation, infallible};
use super::reads;
use crate::request::json::{JobJson, write_spec};

const TIE: &str = "
    INSERT INTO meshwork_mail (job, source, id, child, is_attached, at_ms, payload)
    VALUES (?1, ?2, ?3, (SELECT seq FROM jobs WHERE id = ?4), ?5, ?6, ?7)";
const ANY: &str =
    "SELECT 1 FROM meshwork_mail INDEXED BY meshwork_open_mail WHERE ready_ms IS NULL";
/// A finished job that may have a parent or a mailbox, and whether it was cancelled or has compensations.
const FINISHED: &str = "
    SELECT j.id, s.state, s.attempts, s.error, s.result, s.cause, s.progress,
        s.cancelled OR EXISTS (SELECT 1 FROM meshwork_mail WHERE job = ?1 AND source GLOB 'undo *')
    FROM job_states s CROSS JOIN jobs j ON j.seq = s.seq WHERE s.seq = ?1 AND s.finished_ms IS NOT NULL
        AND (s.has_steps OR EXISTS (SELECT 1 FROM meshwork_mail WHERE child = ?1 AND ready_ms IS NULL))";
const REPORT: &str = "
    UPDATE meshwork_mail SET ready_ms = ?2, payload = ?3 WHERE child = ?1 AND ready_ms IS NULL RETURNING job";
const DROP_COMPENSATIONS: &str =
    "DELETE FROM meshwork_mail WHERE job = ?1 AND source GLOB 'undo *'";
const CANCEL_CHILDREN: &str = "
    UPDATE job_states SET cancelled = 1, state = iif(state = 3, 3, 7), owner = iif(state = 3, owner, NULL),
        finished_ms = iif(state = 3, NULL, ?2), error = iif(state = 0, NULL, error)
    WHERE finished_ms IS NULL AND seq IN (
        WITH RECURSIVE family (member) AS (
            SELECT ?1 UNION SELECT m.child FROM family CROSS JOIN meshwork_mail m INDEXED BY meshwork_mailboxes
            WHERE m.job = member AND m.is_attached AND m.ready_ms IS NULL
        ) SELECT member FROM family
    ) RETURNING seq, iif(state = 3, (SELECT id FROM jobs j WHERE j.seq = job_states.seq), NULL)";
/// The payload of a compensation is a JSON array: its origin, its affinity and the text of its JSON form.
const TAKE_COMPENSATIONS: &str = "
    UPDATE meshwork_mail INDEXED BY meshwork_mailboxes SET ready_ms = ?2
    WHERE job = ?1 AND source GLOB 'undo *' AND ready_ms IS NULL RETURNING seq, payload";

/// Adds the jobs of a new step to the mailbox of `parent`, and inserts them if they are children.
pub(super) fn tie_jobs(tx: &Tx<'_>, parent: i64, step: &SaveStep) -> rusqlite::Result<()> {
    if step.tie != Tie::Undo {
        insert(tx, step.jobs.clone())?;
    }
    let (Source(source), at_ms) = (Source::of_step(&step.name, step.tie), number(tx.now.unix_ms));
    for NewJob { spec, affinity, .. } in &step.jobs {
        let json = (step.tie == Tie::Undo).then(|| write_spec(spec)).transpose();
        let payload = infallible(json)?
            .map(|json| serde_json::json!([spec.origin, affinity, json]).to_string());
        let (id, is_attached) = (spec.id, step.tie == Tie::Attached);
        let entry = (parent, &source, id.to_string(), id.as_bytes(), is_attached, at_ms, payload);
        tx.connection.prepare_cached(TIE)?.execute(entry)?;
    }
    Ok(())
}

/// Inserts jobs for the store itself, and notifies the nodes.
pub(super) fn insert(tx: &Tx<'_>, jobs: Vec<NewJob>) -> rusqlite::Result<()> {
    let Some(priority) = jobs.iter().map(|job| job.spec.priority).max() else { return Ok(()) };
    tx.released(priority);
    infallible(Insert::by_store(jobs).execute(tx)?).map(drop)
}

/// Returns `true` if any child is unfinished or any compensation is pending.
pub(super) fn is_in_use(tx: &Tx<'_>) -> rusqlite::Result<bool> {
    tx.connection.prepare_cached(ANY)?.exists([])
}

/// Applies the ends of those of `jobs` that have finished, and adds the descendants that this cancels.
pub(super) fn settle(tx: &Tx<'_>, jobs: &mut Vec<i64>) -> rusqlite::Result<()> {
    let mut generation = jobs.clone();
    while !generation.is_empty() {
        generation.sort_unstable();
        for seq in std::mem::take(&mut generation) {
            generation.extend(settle_one(tx, seq)?);
        }
        jobs.extend(&generation);
    }
    Ok(())
}

fn settle_one(tx: &Tx<'_>, seq: i64) -> rusqlite::Result<Vec<i64>> {
    let mut read = tx.connection.prepare_cached(FINISHED)?;
    let found = read.query_row([seq], |row| Ok((reads::job(row)?, row.get(7)?))).optional()?;
    let Some((job, is_abandoned)) = found else { return Ok(Vec::new()) };
    let (unix_ms, steady_ms) = (number(tx.now.unix_ms), number(tx.now.steady_ms));
    let report = (seq, steady_ms, job.recorded.as_ref().map(outcome_json));
    let parent = tx.connection.prepare_cached(REPORT)?.query_row(report, |row| row.get(0));
    parent.optional()?.map_or(Ok(()), |parent| wake(tx, parent))?;
    if Parting::of(job.state, is_abandoned) == Parting::Leave {
        return tx
            .connection
            .prepare_cached(DROP_COMPENSATIONS)?
            .execute([seq])
            .map(|_| Vec::new());
    }

    let mut cancel = tx.connection.prepare_cached(CANCEL_CHILDREN)?;
    let children = cancel.query_map((seq, unix_ms), |row| row.try_into())?;
    let children: BTreeMap<i64, Option<[u8; 16]>> = children.collect::<rusqlite::Result<_>>()?;
    let running: Vec<JobId> =
        children.values().flatten().map(|id| JobId::from_bytes(*id)).collect();
    let mut take = tx.connection.prepare_cached(TAKE_COMPENSATIONS)?;
    let compensations = take.query_map((seq, steady_ms), |row| {
        let (origin, affinity, json): (NodeId, NodeId, String) =
            name(row, 1, serde_json::from_str)?;
        let request = infallible(JobJson::parse(json.as_bytes()).and_then(JobJson::into_request))?;
        let spec = request.into_job(&origin, 0, &BTreeMap::new()).into();
        Ok((row.get(0)?, NewJob { spec, affinity, claim: false, start: false }))
    })?;
    let compensations: BTreeMap<i64, NewJob> = compensations.collect::<rusqlite::Result<_>>()?;
    insert(tx, chain(compensations.into_values().collect(), &running, tx.now.unix_ms))?;
    Ok(children.into_keys().collect())
}
