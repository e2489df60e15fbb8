//! Applies the rules of [debouncing](meshwork_protocol::store::jobs::debounce).
//!
//! The *leader* of a burst is the job that runs in place of the others. Replaced jobs have
//! [`BEHIND`](super::serial_keys::BEHIND) in `due_by`, and so does a leader that waits for an earlier
//! burst. That flag hides them from claims, and makes `settle.rs` call [`settle`] when a job
//! finishes.

use std::collections::{HashMap, HashSet};

use meshwork_protocol::id::JobId;
use meshwork_protocol::job::{JobSpec, JobState};
use meshwork_protocol::sort::OrderBy;
use meshwork_protocol::store::jobs::debounce::{BurstLeader, yields};
use meshwork_protocol::store::limits::bounds::SHARE_MAX;
use rusqlite::OptionalExtension;

use super::lookup::state;
use crate::store::sqlite::columns::number;
use crate::store::sqlite::database::Tx;

const ANY: &str = sql!("
    SELECT 1 FROM job_states INDEXED BY meshwork_bursts WHERE burst IS NOT NULL AND state IN " UNFINISHED);
const MARK: &str = "UPDATE job_states SET debounce_key = ?2, debounce_max_ms = ?3 WHERE seq = ?1";
const KEY: &str = "
    SELECT debounce_key, replaced_by IS NOT NULL, state FROM job_states
    WHERE seq = ?1 AND debounce_key IS NOT NULL";
const LEADERS: &str = sql!("
    SELECT seq, burst, state, attempts > 0 OR error IS NOT NULL, deadline_ms, due_by = 3
    FROM job_states INDEXED BY meshwork_bursts
    WHERE debounce_key = ?1 AND (replaced_by IS NULL) = 1 AND burst IS NOT NULL AND state IN " UNFINISHED);
/// Makes job `?1` the leader of burst `?2`, or of a new burst if `?2` is null.
const LEAD: &str = sql!("
    UPDATE job_states SET state = " SCHEDULED ", due_by = 3, replaced_by = NULL, burst = coalesce(?2, random()),
        deadline_ms = ?3, due_ms = min(due_ms, coalesce(?3, due_ms))
    WHERE seq = ?1");
const REPLACE: &str = sql!("
    UPDATE job_states SET state = " SCHEDULED ", due_by = 3, owner = NULL, error = NULL, burst = ?3,
        replaced_by = (SELECT id FROM jobs WHERE seq = ?2)
    WHERE seq = ?1");
const MOVE: &str = sql!("
    UPDATE job_states INDEXED BY meshwork_bursts SET burst = ?3
    WHERE debounce_key = ?1 AND (replaced_by IS NULL) = 0 AND burst = ?2 AND state IN " UNFINISHED);
/// Selects a finished leader's burst and the size of the leader's result, if any replaced job has
/// yet to receive the leader's outcome.
const UNSHARED: &str = sql!("
    SELECT l.burst, coalesce(length(CAST(l.result AS BLOB)), 0) FROM job_states l WHERE l.seq = ?1 AND EXISTS (
        SELECT 1 FROM job_states INDEXED BY meshwork_bursts
        WHERE debounce_key = l.debounce_key AND (replaced_by IS NULL) = 0 AND burst = l.burst
            AND state IN " UNFINISHED "
    )");
const SHARE: &str = sql!("
    UPDATE job_states SET burst = NULL,
        (state, cause, result, error, finished_ms, attempts, replaced_by) = (
            SELECT l.state, l.cause, l.result, l.error, l.finished_ms,
                iif(l.state = " DEAD ", l.attempts, job_states.attempts), j.id
            FROM job_states l CROSS JOIN jobs j ON j.seq = l.seq WHERE l.seq = ?2
        )
    WHERE seq IN (
        SELECT seq FROM job_states INDEXED BY meshwork_bursts
        WHERE debounce_key = ?1 AND (replaced_by IS NULL) = 0 AND burst = ?3 AND state IN " UNFINISHED " LIMIT ?4
    ) RETURNING seq");
const END: &str = "
    SELECT s.state, s.finished_ms FROM jobs j CROSS JOIN job_states s ON s.seq = j.seq
    WHERE j.id = ?1 AND s.debounce_key IS NOT NULL";
pub(crate) const FINISHED_WITH: &str = "
    SELECT j.id, s.replaced_by FROM job_states s INDEXED BY ended CROSS JOIN jobs j ON j.seq = s.seq
    WHERE s.state = ?1 AND s.is_message = 0 AND s.finished_ms = ?2 AND s.replaced_by IS NOT NULL";
pub(crate) const WAITING_FOR: &str = sql!("
    SELECT j.id FROM jobs b CROSS JOIN job_states l ON l.seq = b.seq
    CROSS JOIN job_states s INDEXED BY meshwork_bursts CROSS JOIN jobs j ON j.seq = s.seq
    WHERE b.id = ?1 AND l.replaced_by IS NULL AND s.debounce_key = l.debounce_key
        AND (s.replaced_by IS NULL) = 0 AND s.burst = l.burst AND s.state IN " UNFINISHED);
const SHARE_LATER: &str = "INSERT OR IGNORE INTO untold VALUES (?1)";
const SHARING: &str =
    "SELECT u.seq FROM untold u CROSS JOIN job_states s ON s.seq = u.seq WHERE s.burst IS NOT NULL";
const REPLACE_DEAD: &str = sql!("
    UPDATE job_states INDEXED BY meshwork_failed_leaders SET replaced_by = (SELECT id FROM jobs WHERE seq = ?2)
    WHERE debounce_key = ?1 AND burst IS NOT NULL AND state IN (" DEAD ", " CANCELLED ") AND replaced_by IS NULL AND seq < ?2
        AND (state = " DEAD " OR NOT EXISTS (SELECT 1 FROM untold u WHERE u.seq = job_states.seq))");
const RELEASE: &str = "UPDATE job_states SET due_by = 1 WHERE seq = ?1 RETURNING priority";

/// A burst, represented by its leader.
struct BurstRow {
    seq: i64,
    number: i64,
    leader: BurstLeader,
    is_behind: bool,
}

/// Returns the unfinished bursts of a debounce key, in the order in which they run.
fn bursts(tx: &Tx<'_>, key: &str) -> rusqlite::Result<Vec<BurstRow>> {
    let mut leaders = tx.connection.prepare_cached(LEADERS)?;
    let bursts = leaders.query_map([key], |row| {
        let deadline_ms = row.get::<_, Option<i64>>(4)?.map(i64::unsigned_abs);
        let leader = BurstLeader { state: state(row, 2)?, has_run: row.get(3)?, deadline_ms };
        Ok(BurstRow { seq: row.get(0)?, number: row.get(1)?, leader, is_behind: row.get(5)? })
    })?;
    let mut bursts = bursts.collect::<rusqlite::Result<Vec<_>>>()?;
    bursts.order_by_key(|burst| burst.is_behind);
    Ok(bursts)
}

/// If the job is debounced, returns its debounce key, whether it was replaced, and its state.
fn key_of(tx: &Tx<'_>, seq: i64) -> rusqlite::Result<Option<(String, bool, JobState)>> {
    let mut key = tx.connection.prepare_cached(KEY)?;
    key.query_row([seq], |row| Ok((row.get(0)?, row.get(1)?, state(row, 2)?))).optional()
}

/// Adds a newly inserted job to a burst of its debounce key, if it has such a key.
pub(crate) fn inserted(tx: &Tx<'_>, seq: i64, spec: &JobSpec) -> rusqlite::Result<()> {
    let Some(debounce) = &spec.terms.debounce else { return Ok(()) };
    let key = format!("{} {} {}", spec.tenant, spec.handler, debounce.key);
    tx.connection.prepare_cached(MARK)?.execute((seq, &key, debounce.max_ms.map(number)))?;
    arrive(tx, &key, seq, debounce.max_ms.map(|ms| tx.now.after(ms).ms), |_| false)
}

/// Adds each manually retried job to a burst of its debounce key, if it has such a key. `seqs` is
/// oldest first.
pub(crate) fn retried(tx: &Tx<'_>, seqs: impl Iterator<Item = i64>) -> rusqlite::Result<()> {
    let mut jobs = Vec::new();
    for seq in seqs {
        jobs.extend(key_of(tx, seq)?.map(|(key, was_replaced, _)| (was_replaced, seq, key)));
    }
    jobs.order_by(Ord::cmp);
    for (was_replaced, seq, key) in jobs {
        arrive(tx, &key, seq, None, |leader| was_replaced || seq < leader)?;
    }
    Ok(())
}

/// Adds job `seq` to the last burst of a debounce key, or starts a new burst. `is_older` returns
/// whether the job's arguments are older than those of the given leader.
fn arrive(
    tx: &Tx<'_>,
    key: &str,
    seq: i64,
    deadline_ms: Option<u64>,
    is_older: impl Fn(i64) -> bool,
) -> rusqlite::Result<()> {
    let bursts = bursts(tx, key)?;
    let is_in_front = match bursts.last().filter(|it| it.leader.is_replaceable(tx.now.monotonic_ms))
    {
        None => {
            lead(tx, seq, None, deadline_ms)?;
            bursts.is_empty()
        }
        Some(last) if is_older(last.seq) => {
            tx.connection.prepare_cached(REPLACE)?.execute((seq, last.seq, last.number))?;
            false
        }
        Some(last) => {
            replace_leader(tx, last, seq, deadline_ms)?;
            bursts.len() == 1
        }
    };
    if is_in_front {
        release(tx, key, seq)?;
    }
    Ok(())
}

fn lead(tx: &Tx<'_>, seq: i64, burst: Option<i64>, until: Option<u64>) -> rusqlite::Result<()> {
    tx.connection.prepare_cached(LEAD)?.execute((seq, burst, until.map(number))).map(drop)
}

/// Makes the job `seq` replace the leader of `burst`.
fn replace_leader(
    tx: &Tx<'_>,
    burst: &BurstRow,
    seq: i64,
    deadline_ms: Option<u64>,
) -> rusqlite::Result<()> {
    tx.connection.prepare_cached(REPLACE)?.execute((burst.seq, seq, burst.number))?;
    lead(tx, seq, Some(burst.number), burst.leader.deadline_of_successor(deadline_ms))
}

/// Lets a leader become due, and returns its priority.
fn release(tx: &Tx<'_>, key: &str, seq: i64) -> rusqlite::Result<i16> {
    tx.connection.prepare_cached(REPLACE_DEAD)?.execute((key, seq))?;
    tx.connection.prepare_cached(RELEASE)?.query_row([seq], |row| row.get(0))
}

/// Returns `jobs`, followed by each replaced job that shares, or will share, the outcome of a job
/// in `jobs`.
pub(crate) fn with_bursts(tx: &Tx<'_>, jobs: &[JobId]) -> rusqlite::Result<Vec<JobId>> {
    // Many of the jobs may belong to the same burst, which must be read only once.
    let (mut all, mut ends) = (jobs.to_vec(), HashMap::<(u8, i64), HashSet<JobId>>::new());
    for job in jobs {
        let mut end = tx.connection.prepare_cached(END)?;
        match end.query_row([job.as_bytes()], |row| row.try_into()).optional()? {
            Some((state, Some(finished_ms))) => {
                ends.entry((state, finished_ms)).or_default().insert(*job);
            }
            Some((_, None)) => all.extend(waiting_for(tx, job)?),
            None => {}
        }
    }
    for (end, leaders) in ends {
        for row in
            tx.connection.prepare_cached(FINISHED_WITH)?.query_map(end, |it| it.try_into())?
        {
            let (id, by) = row?;
            all.extend(leaders.contains(&JobId::from_bytes(by)).then(|| JobId::from_bytes(id)));
        }
    }
    Ok(all)
}

pub(super) fn waiting_for(tx: &Tx<'_>, leader: &JobId) -> rusqlite::Result<Vec<JobId>> {
    let mut waiting = tx.connection.prepare_cached(WAITING_FOR)?;
    waiting.query_map([leader.as_bytes()], |row| row.get(0).map(JobId::from_bytes))?.collect()
}

/// Returns `true` if any debounced job is unfinished.
pub(crate) fn is_in_use(tx: &Tx<'_>) -> rusqlite::Result<bool> {
    tx.connection.prepare_cached(ANY)?.exists([])
}

/// Gives the outcome of a finished leader to as many replaced jobs as there is `room` for, and
/// returns them. Later claims and lease renewals continue with the rest.
fn share(tx: &Tx<'_>, key: &str, leader: i64, room: &mut i64) -> rusqlite::Result<Vec<i64>> {
    let mut unshared = tx.connection.prepare_cached(UNSHARED)?;
    let found = unshared.query_row([leader], |row| Ok((row.get(0)?, row.get(1)?))).optional()?;
    let Some((burst, bytes)): Option<(i64, i64)> = found else { return Ok(Vec::new()) };
    let weight = (1 + bytes / 1_024).min(SHARE_MAX as i64);
    let mut share = tx.connection.prepare_cached(SHARE)?;
    let of = (key, leader, burst, *room / weight);
    let shared: Vec<i64> = share.query_map(of, |row| row.get(0))?.collect::<Result<_, _>>()?;
    *room -= weight * shared.len() as i64;
    if unshared.exists([leader])? {
        tx.connection.prepare_cached(SHARE_LATER)?.execute([leader])?;
        tx.released(i16::MIN);
    }
    Ok(shared)
}

/// Removes a leader from `seqs` if its outcome has yet to be copied to the jobs that it replaced.
/// This keeps the leader from being pruned.
pub(crate) fn remove_sharing(tx: &Tx<'_>, seqs: &mut Vec<i64>) -> rusqlite::Result<()> {
    let mut sharing = tx.connection.prepare_cached(SHARING)?;
    for leader in sharing.query_map([], |row| row.get(0))? {
        let leader: i64 = leader?;
        seqs.retain(|seq| *seq != leader);
    }
    Ok(())
}

/// Updates the bursts of debounced jobs that may have finished or stopped running. Returns the
/// replaced jobs that have finished as a result.
pub(crate) fn settle(tx: &Tx<'_>, seqs: &[i64]) -> rusqlite::Result<Vec<i64>> {
    let (mut finished, mut room) = (Vec::new(), SHARE_MAX as i64);
    if !is_in_use(tx)? {
        return Ok(finished);
    }
    for &seq in seqs {
        let Some((key, was_replaced, state)) = key_of(tx, seq)? else { continue };
        // Skip replaced jobs, except dead ones. A dead leader can be replaced before it has passed
        // its outcome to every job in its burst.
        if was_replaced && state != JobState::Dead {
            continue;
        }
        if state.is_final() {
            finished.extend(share(tx, &key, seq, &mut room)?);
        }
        match &bursts(tx, &key)?[..] {
            [only] if only.is_behind => tx.released(release(tx, &key, only.seq)?),
            [front, next] if yields(front.leader.state) => {
                tx.connection.prepare_cached(MOVE)?.execute((&key, next.number, front.number))?;
                replace_leader(tx, front, next.seq, next.leader.deadline_ms)?;
                tx.released(release(tx, &key, next.seq)?);
            }
            _ => {}
        }
    }
    Ok(finished)
}
