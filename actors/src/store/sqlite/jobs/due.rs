//! Reads due jobs from the database for the claim rules.

use std::collections::BTreeSet;

use meshwork_protocol::fair::BlockedKinds;
use meshwork_protocol::id::{HandlerName, NodeId, QueueName, Tenant};
use meshwork_protocol::store::bounds::CLAIM_MAX;
use meshwork_protocol::store::jobs::claims::{AffinityFilter, DueJob, DueJobs};
use meshwork_protocol::store::{ClaimDue, HandlerQueue};
use rusqlite::{OptionalExtension, Params};

use super::affinity::RESERVED_FOR;
use super::served::without_queues;
use crate::store::sqlite::columns::{name, number, unsigned};
use crate::store::sqlite::database::{LaneSeqs, Tx};

/// Builds two queries over the due jobs of a lane. The first selects keyed jobs with a given
/// affinity, and the second selects all jobs. Each uses the matching index, and both bind the
/// affinity as `?2`.
macro_rules! due {
    ($select:literal, $where:literal) => {
        (
            concat!(
                "SELECT ",
                $select,
                sql!(" FROM job_states INDEXED BY due_of
                 WHERE state = " QUEUED " AND has_key = 1 AND handler = ?1 AND affinity = ?2 AND "),
                $where
            ),
            concat!(
                "SELECT ",
                $select,
                sql!(" FROM job_states INDEXED BY due
                 WHERE state = " QUEUED " AND handler = ?1 AND ?2 IS NOT NULL AND "),
                $where
            ),
        )
    };
}

/// A pair of queries: for jobs with this node's affinity, and for jobs with any affinity.
type ByAffinity = (&'static str, &'static str);

const LANE: &str = "SELECT name, queue FROM handlers WHERE seq = ?1";
pub(crate) const NEXT_HANDLER: &str = sql!("
    SELECT handler, priority FROM job_states INDEXED BY due
    WHERE state = " QUEUED " AND handler >= ?1 ORDER BY handler, priority DESC LIMIT 1");
pub(crate) const LEVEL: ByAffinity =
    due!("priority", "priority < ?3 ORDER BY priority DESC LIMIT 1");
pub(crate) const LOWEST: ByAffinity = due!("priority", "priority > ?3 ORDER BY priority LIMIT 1");
pub(crate) const TENANT: ByAffinity =
    due!("tenant, seq, due_ms", "priority = ?3 AND tenant > ?4 ORDER BY tenant, due_ms LIMIT 1");
pub(crate) const OF_TENANT: ByAffinity =
    due!("due_ms, seq", "priority = ?3 AND tenant = ?4 ORDER BY due_ms, seq LIMIT ?5");
/// Like [`OF_TENANT`], but skips crash suspects. It therefore has to read each job's row as well as
/// the index.
const UNSUSPECTED: ByAffinity = due!(
    "due_ms, seq",
    "priority = ?3 AND tenant = ?4 AND NOT suspect ORDER BY due_ms, seq LIMIT ?5"
);

/// Selects the jobs that a claim takes for the node `owner`, which runs the handlers of `set`.
/// Skips the lanes in `closed`, which are given by their seqs in `handlers`.
pub(crate) fn select(
    tx: &Tx<'_>,
    request: &ClaimDue,
    (owner, set): (i64, i64),
    closed: &BTreeSet<i64>,
) -> rusqlite::Result<Vec<u64>> {
    let mut due = DueRows::new(tx, owner, &request.except.kinds)?;
    due.skips_suspects = request.except.suspects;
    let handlers = due.handlers(set, &request.except.handlers)?;
    let mut handlers = without_queues(tx, handlers, &request.except.queues)?;
    handlers.retain(|(of, _)| !closed.contains(&of.seq));
    let max = request.max.min(CLAIM_MAX);
    tx.planner.borrow_mut().select(&mut due, handlers, &request.except, max, tx.now.monotonic_ms)
}

/// Returns the names of the lane with this seq in `handlers`.
pub(crate) fn lane(tx: &Tx<'_>, seq: i64) -> rusqlite::Result<HandlerQueue> {
    tx.connection.prepare_cached(LANE)?.query_row([seq], |row| {
        let queue = Some(name(row, 1, QueueName::new)?);
        let queue = queue.filter(|queue| queue.as_str() != QueueName::DEFAULT);
        Ok(HandlerQueue { handler: name(row, 0, HandlerName::new)?, queue })
    })
}

/// One node's view of the due jobs.
pub(crate) struct DueRows<'a> {
    pub(crate) tx: &'a Tx<'a>,
    /// The seq of the claiming node.
    pub(crate) owner: i64,
    /// The tenant and handler pairs whose jobs are excluded.
    pub(crate) except: BTreeSet<(Tenant, i64)>,
    /// Whether crash suspects are excluded.
    pub(crate) skips_suspects: bool,
}

impl<'a> DueRows<'a> {
    /// Creates a view of the jobs that `owner` may claim.
    pub(crate) fn new(tx: &'a Tx<'a>, owner: i64, except: &BlockedKinds) -> rusqlite::Result<Self> {
        let except = except.iter().map(|(tenant, name)| Ok((tenant.clone(), tx.handler(name)?)));
        Ok(Self {
            tx,
            owner,
            except: except.collect::<rusqlite::Result<_>>()?,
            skips_suspects: false,
        })
    }

    /// Returns the unpaused lanes of a handler set that have due jobs, each with its highest
    /// priority.
    ///
    /// This is a leapfrog join of the set and the index of due jobs, so lanes that are in only one
    /// of the two cost little.
    pub(crate) fn handlers(
        &self,
        set: i64,
        except: &BTreeSet<HandlerName>,
    ) -> rusqlite::Result<Vec<(LaneSeqs, i16)>> {
        let set = self.tx.set(set)?;
        let except = except.iter().map(|name| self.tx.handler(name));
        let except: BTreeSet<i64> = except.collect::<Result<_, _>>()?;
        let mut next = self.tx.connection.prepare_cached(NEXT_HANDLER)?;
        let (mut due, mut rest) = (Vec::new(), &set[..]);
        while let Some(first) = rest.first() {
            let found =
                next.query_row([first.seq], |row| Ok((row.get(0)?, row.get(1)?))).optional()?;
            let Some((seq, highest)) = found else { break };
            rest = &rest[rest.partition_point(|of_set| of_set.seq < seq)..];
            if let Some((of, after)) = rest.split_first().filter(|(of, _)| of.seq == seq) {
                if !except.contains(&of.handler) {
                    due.push((*of, highest));
                }
                rest = after;
            }
        }
        Ok(due)
    }

    fn excludes(&self, tenant: &Tenant, of: LaneSeqs) -> bool {
        !self.except.is_empty() && self.except.contains(&(tenant.clone(), of.handler))
    }

    fn number(&self, sql: ByAffinity, of: impl Params) -> rusqlite::Result<Option<i16>> {
        self.tx.connection.prepare_cached(sql.1)?.query_row(of, |row| row.get(0)).optional()
    }
}

fn by(affinity: AffinityFilter, (own, any): ByAffinity) -> &'static str {
    match affinity {
        AffinityFilter::Own => own,
        AffinityFilter::Any => any,
    }
}

impl DueJobs for DueRows<'_> {
    type Handler = LaneSeqs;
    type Error = rusqlite::Error;

    fn lane(&mut self, of: LaneSeqs) -> rusqlite::Result<HandlerQueue> {
        lane(self.tx, of.seq)
    }

    fn level(&mut self, of: LaneSeqs, below: i16) -> rusqlite::Result<Option<i16>> {
        self.number(LEVEL, (of.seq, self.owner, below))
    }

    fn lowest(&mut self, of: LaneSeqs, above: Option<i16>) -> rusqlite::Result<Option<i16>> {
        let above = above.map_or(i64::MIN, i64::from);
        self.number(LOWEST, (of.seq, self.owner, above))
    }

    fn head(
        &mut self,
        of: LaneSeqs,
        level: i16,
        after: Option<&Tenant>,
    ) -> rusqlite::Result<Option<DueJob>> {
        // The empty string sorts before every tenant name.
        let mut after = after.map_or_else(String::new, ToString::to_string);
        let mut head = self.tx.connection.prepare_cached(TENANT.1)?;
        let job = |row: &rusqlite::Row<'_>| {
            let (seq, due_ms) = (unsigned(row, 1)?, unsigned(row, 2)?);
            Ok(DueJob { due_ms, seq, tenant: name(row, 0, Tenant::new)? })
        };
        let read = |row: &rusqlite::Row<'_>| Ok((job(row), row.get(1)?));
        loop {
            match head.query_row((of.seq, self.owner, level, &after), read).optional()? {
                None => return Ok(None),
                Some((Ok(job), _)) if self.excludes(&job.tenant, of) => {
                    after = job.tenant.to_string();
                }
                Some((Ok(job), _)) => return Ok(Some(job)),
                Some((Err(e), seq)) if is_invalid_row(&e) => set_aside(self.tx, seq, &e)?,
                Some((Err(e), _)) => return Err(e),
            }
        }
    }

    fn jobs(
        &mut self,
        affinity: AffinityFilter,
        of: LaneSeqs,
        level: i16,
        tenant: &Tenant,
        max: usize,
    ) -> rusqlite::Result<Vec<DueJob>> {
        if self.excludes(tenant, of) {
            return Ok(Vec::new());
        }
        let sql = if self.skips_suspects { UNSUSPECTED } else { OF_TENANT };
        let mut jobs = self.tx.connection.prepare_cached(by(affinity, sql))?;
        let job = |row: &rusqlite::Row<'_>| {
            let (due_ms, seq) = (unsigned(row, 0)?, unsigned(row, 1)?);
            Ok(DueJob { due_ms, seq, tenant: tenant.clone() })
        };
        let of = (of.seq, self.owner, level, tenant.as_str(), max as i64);
        jobs.query_map(of, job)?.collect()
    }

    fn reserved_for(&mut self, seq: u64) -> rusqlite::Result<Option<NodeId>> {
        let mut read = self.tx.connection.prepare_cached(RESERVED_FOR)?;
        let node = |row: &rusqlite::Row<'_>| Ok(name(row, 0, NodeId::new).ok());
        Ok(read.query_row((number(seq), self.owner), node).optional()?.flatten())
    }
}

/// Returns whether `e` means that a row holds an invalid value, which meshwork would not have
/// written.
pub(crate) fn is_invalid_row(e: &rusqlite::Error) -> bool {
    use rusqlite::Error::{FromSqlConversionFailure, IntegralValueOutOfRange, InvalidColumnType};
    matches!(e, FromSqlConversionFailure(..) | IntegralValueOutOfRange(..) | InvalidColumnType(..))
}

/// Marks an unreadable job as dead, so that it does not block other jobs. The claim settles the job
/// last, because settling can cancel jobs that the claim has selected.
pub(crate) fn set_aside(tx: &Tx<'_>, seq: i64, e: &rusqlite::Error) -> rusqlite::Result<()> {
    tracing::error!(
        seq,
        error = %e,
        runbook = "docs/runbook/stores.md#unreadable-job",
        "a job's row cannot be read; marking the job as dead",
    );
    let error = format!("its row cannot be read: {e}");
    tx.connection
        .prepare_cached(
            sql!("UPDATE job_states SET state = " DEAD ", error = ?2, finished_ms = ?3 WHERE seq = ?1"),
        )?
        .execute((seq, error, number(tx.now.unix_ms)))?;
    tx.unreadable.borrow_mut().push(seq);
    Ok(())
}
