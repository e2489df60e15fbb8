//! Turns the rows of `meshwork_inbox`, which applications insert in their own transactions, into jobs
//! and signals.
//!
//! Invariant: a row is deleted in the same transaction that stores its jobs. An invalid row is
//! stored as dead jobs that record the error. Rows are imported (*admitted*) in the order of their
//! commits.

use std::collections::BTreeMap;

use meshwork_protocol::bounds::ARGUMENT_BYTES_MAX;
use meshwork_protocol::dispatch::bounds::INSERTS_MAX;
use meshwork_protocol::id::{Generation, JobId, NodeId, Owner};
use meshwork_protocol::job::ERROR_BYTES_MAX;
use meshwork_protocol::membership::hash_ring::{HashRing, VIRTUAL_NODES};
use meshwork_protocol::options::{OPTIONS, OptionKind};
use meshwork_protocol::store::{Insert, Inserted, Leases, NewJob, Request};
use rusqlite::OptionalExtension;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::duplicates::note_duplicate;
use crate::request::chosen_ids::ChosenIds;
use crate::request::enqueue::{EnqueueError, UntypedEnqueue};
use crate::request::json::read_jobs;
use crate::request::signal::{SignalError, read_signal};
use crate::store::sqlite::columns::number;
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::operation::{Operation, OperationResult, Precedence, infallible};

/// The origin of jobs from the inbox.
const ORIGIN: &str = "(inbox)";
/// The handler name of the dead jobs that record an invalid row. With the real handler's name, a
/// manual retry would run them without their options.
const INVALID: &str = "(invalid)";
/// The amount of JSON after which a transaction admits no further row, so that other requests can
/// run. It is enough for about a thousand small jobs.
const STEP_BYTES: usize = 128 << 10;
/// The minimum size that a row counts towards [`STEP_BYTES`].
const ROW_BYTES_MIN: usize = 128;

const FIRST: &str = "SELECT seq, job, inserted_ms FROM meshwork_inbox ORDER BY seq LIMIT 1";
const MARK_DEAD: &str = sql!("
    UPDATE job_states SET state = " DEAD ", error = ?2, finished_ms = ?3
    WHERE seq = (SELECT seq FROM jobs WHERE id = ?1)");

/// A request that imports the oldest rows of the inbox. The reply is the seq of the oldest
/// remaining row.
#[derive(Debug)]
pub(crate) struct Admit {
    /// Whether to count delays from the timestamp of each row, and not from its import.
    pub(crate) backdates: bool,
}

impl Request for Admit {
    type Response = Option<i64>;
}

impl Operation for Admit {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let origin = NodeId::new(ORIGIN).expect("visible text");
        let nodes = infallible(Leases.execute(tx)?)?.into_iter().map(|lease| lease.owner.node);
        let mut inbox = InboxImporter { origin, nodes: nodes.collect(), ring: None };
        let mut bytes = 0;
        loop {
            let first = tx.connection.prepare_cached(FIRST)?.query_row([], |row| {
                Ok((row.get(0)?, row.get_ref(1)?.as_bytes()?.to_vec(), row.get::<_, i64>(2)?))
            });
            let Some((seq, text, inserted_ms)) = first.optional()? else { return Ok(Ok(None)) };
            if bytes >= STEP_BYTES {
                return Ok(Ok(Some(seq)));
            }
            bytes += text.len().max(ROW_BYTES_MIN);
            // Delays and expiries count from the application's statement, even if no node was running.
            let inserted_ms = u64::try_from(inserted_ms).ok().filter(|_| self.backdates);
            let waited = inserted_ms.map_or(0, |ms| tx.now.unix_ms.saturating_sub(ms));
            let stored = match read_jobs(&text).or_else(|_| read_jobs(&with_booleans(&text))) {
                // A row that the database refuses must not block the rows behind it.
                Ok(jobs) => match check_ids(tx, &jobs)? {
                    Ok(()) => tx
                        .in_savepoint(|| inbox.insert(&tx.earlier_by(waited), jobs).map(drop))?
                        .map_err(|error| format!("the database refused it: {error}")),
                    Err(taken) => Err(taken.to_string()),
                },
                Err(error) => match read_signal(&text) {
                    Some(Ok(signal)) => {
                        let posted = infallible(signal.execute(&tx.earlier_by(waited))?)?;
                        SignalError::check(posted, &signal.to).map(drop).map_err(|e| e.to_string())
                    }
                    Some(Err(error)) => Err(error),
                    None => Err(error.to_string()),
                },
            };
            if let Err(error) = stored {
                inbox.store_as_dead(tx, &text, &error)?;
            }
            tx.connection
                .prepare_cached("DELETE FROM meshwork_inbox WHERE seq = ?1")?
                .execute([seq])?;
        }
    }
}

fn check_ids(tx: &Tx<'_>, jobs: &[UntypedEnqueue]) -> rusqlite::Result<Result<(), EnqueueError>> {
    let ids: Vec<_> = jobs.iter().filter(|it| it.has_chosen_id()).map(|it| it.id).collect();
    Ok(ChosenIds::of(jobs).compare(&super::lookup::identities(tx, &ids)?))
}

/// Replaces `1` and `0` with `true` and `false` in the boolean options of a row's jobs. SQLite has
/// no boolean type, so `json_object('pinned', TRUE)` writes a number.
fn with_booleans(text: &[u8]) -> Vec<u8> {
    let items = serde_json::from_slice::<Vec<&RawValue>>(text);
    let items = items.map(|items| items.iter().map(|item| item.get().as_bytes()).collect());
    let mut words = BTreeMap::new();
    for item in items.unwrap_or_else(|_| vec![text]) {
        let fields: BTreeMap<String, &RawValue> = serde_json::from_slice(item).unwrap_or_default();
        let switches = OPTIONS.iter().filter(|option| option.kind == OptionKind::Switch);
        for value in switches.filter_map(|option| fields.get(option.name)).map(|it| it.get()) {
            let word = match value {
                "0" => "false",
                "1" => "true",
                _ => continue,
            };
            // `value` is a slice of `text`, so the difference of their addresses is its offset.
            words.insert(value.as_ptr().addr() - text.as_ptr().addr(), word);
        }
    }
    let (mut replaced, mut copied) = (Vec::new(), 0);
    for (at, word) in words {
        replaced.extend_from_slice(&text[copied..at]);
        replaced.extend_from_slice(word.as_bytes());
        copied = at + 1;
    }
    replaced.extend_from_slice(&text[copied..]);
    replaced
}

struct InboxImporter {
    origin: NodeId,
    /// The nodes that hold a lease.
    nodes: Vec<NodeId>,
    /// The hash ring of `nodes`, built when the first job with a routing key is imported.
    ring: Option<HashRing>,
}

impl InboxImporter {
    fn insert(
        &mut self,
        tx: &Tx<'_>,
        jobs: Vec<UntypedEnqueue>,
    ) -> rusqlite::Result<Vec<Inserted>> {
        let jobs = jobs.into_iter().map(|request| {
            let spec = request.into_detached_job(&self.origin, tx.now.unix_ms);
            let owner = spec.key.as_deref().and_then(|key| {
                let ring = || HashRing::from_members(self.nodes.iter().cloned(), VIRTUAL_NODES);
                self.ring.get_or_insert_with(ring).owner_of(key).cloned()
            });
            let affinity = owner.unwrap_or_else(|| self.origin.clone());
            NewJob { spec: spec.into(), affinity, claim: false, start: false }
        });
        let jobs = jobs.collect();
        let owner = Owner { node: self.origin.clone(), generation: Generation::default() };
        let insert = Insert { owner, jobs };
        let inserted = infallible(insert.execute(tx)?)?;
        for (job, inserted) in insert.jobs.iter().zip(&inserted) {
            if let Inserted::Another(holder) = inserted {
                note_duplicate(tx, job.spec.id, *holder)?;
            }
        }
        Ok(inserted)
    }

    /// Stores a dead job for each job in an invalid inbox row, with that job's JSON as its
    /// arguments.
    fn store_as_dead(&mut self, tx: &Tx<'_>, text: &[u8], error: &str) -> rusqlite::Result<()> {
        let error = format!("invalid job in meshwork_inbox: {error}");
        let error = &error[..error.floor_char_boundary(ERROR_BYTES_MAX)];
        tracing::error!(
            error,
            runbook = "docs/runbook/jobs.md#invalid-inbox-row",
            "a row of the SQLite inbox is not a valid job; storing it as a dead job",
        );
        let items = serde_json::from_slice::<Vec<&RawValue>>(text).ok();
        let items = items.filter(|items| (1..=INSERTS_MAX).contains(&items.len()));
        let items = items.map(|items| items.iter().map(|item| item.get().as_bytes()).collect());
        for item in items.unwrap_or_else(|| vec![text]) {
            let mut job = dead_letter(item);
            if self.insert(tx, vec![job.clone()])? != [Inserted::Unclaimed] {
                // The id is already taken.
                job.id = JobId::new();
                self.insert(tx, vec![job.clone()])?;
            }
            let of = (job.id.as_bytes(), error, number(tx.now.unix_ms));
            tx.connection.prepare_cached(MARK_DEAD)?.execute(of)?;
        }
        Ok(())
    }
}

/// Returns the job that records the invalid JSON `item`. If `item` has a readable id, the job
/// reuses that id, so that the application's ticket receives the outcome.
fn dead_letter(item: &[u8]) -> UntypedEnqueue {
    #[derive(Deserialize)]
    struct Identified {
        id: JobId,
    }

    let json = serde_json::from_slice::<&RawValue>(item).ok();
    let job = json.and_then(|json| UntypedEnqueue::new(INVALID, json).ok());
    let mut job = job.unwrap_or_else(|| {
        // Escaping in a JSON string expands a byte to at most six bytes.
        let start = String::from_utf8_lossy(&item[..item.len().min(ARGUMENT_BYTES_MAX / 8)]);
        UntypedEnqueue::new(INVALID, &start).expect("a short string")
    });
    if let Ok(Identified { id }) = serde_json::from_slice(item) {
        job.id = id;
    }
    job
}
