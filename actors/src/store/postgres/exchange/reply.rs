//! Decodes the reply to an exchange, and answers its requests.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};

use meshwork_protocol::dispatch::notice::Notice;
use meshwork_protocol::id::{FencingToken, NodeId, Owner, QueueName};
use meshwork_protocol::job::{Claim, ClaimedJob, JobSpec, Permit};
use meshwork_protocol::sort::OrderBy;
use meshwork_protocol::store::jobs::affinity::{Claimed, ReservedRange, Rival};
use meshwork_protocol::store::jobs::claims::ClaimReport;
use meshwork_protocol::store::limits::gates::Gate;
use meshwork_protocol::store::limits::gates::Names;
use meshwork_protocol::store::limits::rules::LimitScope;
use meshwork_protocol::store::{
    HandlerQueue, Inserted, NewJob, StoreError, StoreResult, Transferred,
};
use meshwork_protocol::wire::nudge::Nudge;
use tokio_postgres::Row;
use uuid::Uuid;

use super::change::{ExchangeRequest, needs_lease};
use super::signal::SignalReply;
use crate::store::postgres::database::DatabaseState;
use crate::store::postgres::jobs::affinity;
use crate::store::postgres::notices;
use crate::store::postgres::rows::{EncodedJob, RowError, job_id, list, unsigned};
use crate::store::postgres::stamps::Reached;

/// The decoded reply to an exchange.
#[derive(Default)]
pub(super) struct ExchangeReply {
    is_live: bool,
    inserted: std::vec::IntoIter<Inserted>,
    /// The claims that were taken over, keyed by their position in the request. Each has its new
    /// fencing token, and the whole job if that was requested.
    taken: HashMap<i64, (FencingToken, Option<ClaimedJob>)>,
    last_taken: i64,
    released: ChangedPositions,
    started: ChangedPositions,
    ended: ChangedPositions,
    claimed: Vec<ClaimedJob>,
    permits: GateLabels,
    report: ClaimReport,
    /// The claimed jobs whose rows cannot be decoded, with the reasons.
    pub(super) unreadable: Vec<(Uuid, String)>,
    /// The other nodes that have jobs waiting, with the highest priority of each.
    others: BTreeMap<NodeId, i16>,
    left: Vec<ReservedRange>,
    rivals: BTreeMap<HandlerQueue, Rival>,
    /// Notices that the mailboxes of this node's flows have new entries.
    mail: Vec<Notice>,
    is_untidy: bool,
    is_limited: Option<bool>,
    memory: Option<String>,
    /// The time on the store's monotonic clock.
    now_ms: u64,
    /// Whether the claim has found so many dead index entries that it keeps floors.
    pub(super) has_floors: Option<bool>,
    signal: SignalReply,
    /// Whether the signal has made the claim unnecessary.
    skips_claim: bool,
}

/// The positions of the claims that the exchange changed, with a cursor that consumes them in
/// request order.
#[derive(Default)]
struct ChangedPositions {
    positions: HashSet<i64>,
    last: i64,
}

impl ChangedPositions {
    fn new(row: &Row, column: &str) -> Result<Self, RowError> {
        Ok(Self { positions: list(row, column)?.into_iter().collect(), last: 0 })
    }

    fn next(&mut self, count: usize) -> Vec<bool> {
        let first = self.last + 1;
        self.last += count as i64;
        (first..=self.last).map(|position| self.positions.contains(&position)).collect()
    }

    fn count(&mut self, count: usize) -> usize {
        self.next(count).into_iter().filter(|is_done| *is_done).count()
    }
}

/// Decodes a `Rival` and its lane from the text `PRIORITY SEQ HANDLER QUEUE`.
fn rival(text: &str) -> Option<(HandlerQueue, Rival)> {
    let mut parts = text.split(' ');
    let rival = Rival { priority: parts.next()?.parse().ok()?, seq: parts.next()?.parse().ok()? };
    let handler = parts.next()?.parse().ok()?;
    let queue = Some(parts.next()?).filter(|queue| *queue != QueueName::DEFAULT);
    Some((HandlerQueue { handler, queue: queue.map(str::parse).transpose().ok()? }, rival))
}

/// Decodes the mailbox notices among `entries`, which have the form `@ JOB SOURCE`.
fn mail(entries: &[&str]) -> Vec<Notice> {
    entries.iter().filter_map(|entry| notices::mail(entry.strip_prefix("@ ")?)).collect()
}

impl ExchangeReply {
    /// Returns the reply to an exchange that has only inserted one job.
    pub(super) fn of_insert(inserted: Inserted) -> Self {
        Self { is_live: true, inserted: vec![inserted].into_iter(), ..Self::default() }
    }

    /// Returns the reply to an exchange that has only recorded one result.
    pub(super) fn of_result(hints: &[&str]) -> Self {
        Self {
            ended: ChangedPositions { positions: [1].into(), last: 0 },
            mail: mail(hints),
            ..Self::default()
        }
    }

    /// Decodes the reply to an exchange that follows a signal.
    pub(super) fn with_signal(row: &Row, owner: Option<&Owner>) -> Result<Self, RowError> {
        let skips_claim = row.try_get::<_, Option<bool>>("is_live")?.is_none();
        let rest = if skips_claim { Self::default() } else { Self::new(row, owner)? };
        // If the claim has to be sent again, another node can run the flow in between.
        let steps = if rest.claimed.is_empty() { None } else { row.try_get("steps")? };
        let signal = SignalReply { posted: row.try_get("posted")?, steps };
        Ok(Self { signal, skips_claim, ..rest })
    }

    pub(super) fn new(row: &Row, owner: Option<&Owner>) -> Result<Self, RowError> {
        let (mut claimed, mut unreadable) = (Vec::new(), Vec::new());
        for record in list(row, "claimed")? {
            let whole = EncodedJob::new(record)?;
            match whole.job(owner.map(|owner| owner.generation)) {
                Ok(job) => claimed.push(job),
                Err(error) => {
                    unreadable.push((whole.id, format!("its row cannot be read: {error}")));
                }
            }
        }
        let labels = |column| list::<String>(row, column).map(HashSet::from_iter);
        let permits = GateLabels { gates: labels("gates")?, scarce: labels("scarce")? };
        permits.assign(&mut claimed);
        let report = ClaimReport {
            scarce: permits.scarce.iter().filter_map(|it| gate(it)).collect(),
            laneless: list(row, "laneless")?.into_iter().filter_map(gate).collect(),
            held: list(row, "held")?.into_iter().map(job_id).collect(),
            completed: list(row, "completed")?.into_iter().map(i64::cast_unsigned).collect(),
        };
        let mut taken = HashMap::new();
        let jobs = list::<Option<&[u8]>>(row, "taken_jobs")?;
        let tokens = list::<i64>(row, "taken_tokens")?.into_iter().zip(jobs);
        for (position, (token, job)) in list(row, "taken")?.into_iter().zip(tokens) {
            // An unreadable job is not run, and is set aside when it is next claimed.
            let job = job.and_then(|record| EncodedJob::new(record).ok()?.job(None).ok());
            let job = job.map(|job| ClaimedJob { permit: permits.kept(&job.spec), ..job });
            taken.insert(position, (FencingToken(unsigned(token)?), job));
        }
        let (mut others, mut left, mut rivals) = (BTreeMap::new(), Vec::new(), BTreeMap::new());
        let entries = list::<&str>(row, "others")?;
        for &other in &entries {
            if let Some(rival) = other.strip_prefix("> ") {
                let (lane, rival) = self::rival(rival).ok_or("a rival cannot be read")?;
                rivals.entry(lane).or_insert(rival);
                continue;
            }
            if other.split(' ').count() > 2 {
                left.extend(affinity::left(other));
                continue;
            }
            let (node, priority) = other.split_once(' ').ok_or("a node has no priority")?;
            let highest = others.entry(NodeId::new(node)?).or_insert(i16::MIN);
            *highest = priority.parse::<i16>()?.max(*highest);
        }
        Ok(Self {
            is_live: row.try_get("is_live")?,
            inserted: inserted(row)?.into_iter(),
            taken,
            last_taken: 0,
            released: ChangedPositions::new(row, "released")?,
            started: ChangedPositions::new(row, "started")?,
            ended: ChangedPositions::new(row, "ended")?,
            claimed,
            permits,
            report,
            unreadable,
            others,
            left: distinct(left),
            rivals,
            mail: mail(&entries),
            is_limited: Some(row.try_get::<_, Option<bool>>("is_limited")?.unwrap_or_default()),
            is_untidy: row.try_get::<_, Option<bool>>("is_untidy")?.unwrap_or_default(),
            memory: row.try_get("next_memory")?,
            now_ms: unsigned(row.try_get("steady_ms")?)?,
            has_floors: row.try_get("has_floors")?,
            signal: SignalReply::default(),
            skips_claim: false,
        })
    }

    /// Answers the requests of the exchange. Returns the claim request unanswered if `tidy` has to
    /// run before the claim can be repeated.
    pub(super) fn answer(
        mut self,
        changes: Vec<ExchangeRequest>,
        state: &mut DatabaseState,
    ) -> Option<ExchangeRequest> {
        let (mut mark, mut again) = (None, None);
        let mut note =
            |claim: Option<Claim>, reached| mark = claim.map(|it| (it, reached)).or(mark);
        for change in changes {
            match change {
                ExchangeRequest::Insert(asked) => {
                    let jobs = &asked.request.jobs;
                    let outcome = |(job, outcome): (&NewJob, Inserted)| {
                        outcome.claim().map_or(outcome, |(token, is_started)| {
                            let is_gated = self.permits.kept(&job.spec) != Permit::None;
                            Inserted::held(token, is_started, is_gated)
                        })
                    };
                    let inserted: Vec<_> =
                        jobs.iter().zip(&mut self.inserted).map(outcome).collect();
                    let was_stored = !inserted.is_empty()
                        && inserted.iter().all(|it| *it == Inserted::Unclaimed);
                    if !self.is_live && needs_lease(&asked.request) && !was_stored {
                        let lost = StoreError::LeaseLost(asked.request.owner.clone());
                        asked.answer(Err(lost));
                        continue;
                    }
                    let is_new =
                        |it: &Inserted| !matches!(it, Inserted::Duplicate | Inserted::Another(_));
                    let job = inserted.iter().position(is_new).map(|at| &jobs[at].spec);
                    let job = job.filter(|it| !it.is_timer()).map(|it| it.id);
                    note(job.map(|job| Claim { job, token: FencingToken(0) }), Reached::Stored);
                    asked.answer(Ok(inserted));
                }
                ExchangeRequest::Signal(asked) => {
                    asked.answer(Ok(std::mem::take(&mut self.signal)));
                }
                ExchangeRequest::ClaimDue(asked) if self.skips_claim => {
                    asked.answer(Ok(Claimed::default()));
                }
                claim @ ExchangeRequest::ClaimDue(_) if self.is_untidy => again = Some(claim),
                ExchangeRequest::ClaimDue(asked) => {
                    let jobs = std::mem::take(&mut self.claimed);
                    let left = std::mem::take(&mut self.left);
                    if self.is_live {
                        state.planner.end_claim(&asked.request.0, &jobs, &self.report, self.now_ms);
                    }
                    // Remember one job, to detect later whether this commit was lost. A timer is
                    // unsuitable, because its actor deletes it.
                    let first = jobs.iter().find(|it| !it.spec.is_timer());
                    note(first.map(ClaimedJob::claim), Reached::Stored);
                    let claimed = Claimed { jobs, left, rivals: std::mem::take(&mut self.rivals) };
                    let answer = self.if_live(&asked.request.0.owner, claimed);
                    asked.answer(answer);
                }
                ExchangeRequest::Start(asked) => {
                    let started = self.started.next(asked.request.claims.len());
                    let first = started.iter().position(|is_done| *is_done);
                    note(first.map(|at| asked.request.claims[at]), Reached::Started);
                    let answer = self.if_live(&asked.request.owner, started);
                    asked.answer(answer);
                }
                ExchangeRequest::Finish(asked) => {
                    let ended = self.ended.next(asked.request.ended.len());
                    let first = ended.iter().position(|is_done| *is_done);
                    note(first.map(|at| asked.request.ended[at].claim), Reached::Finished);
                    asked.answer(Ok(ended));
                }
                ExchangeRequest::Unstart(asked) => {
                    let count = self.released.count(asked.request.claims.len());
                    asked.answer(Ok(count));
                }
                ExchangeRequest::Release(asked) => {
                    let count = self.released.count(asked.request.claims.len());
                    asked.answer(Ok(count));
                }
                ExchangeRequest::Transfer(asked) => {
                    let taken = self.taken(&asked.request.claims);
                    note(taken.first().map(|taken| taken.claim), Reached::Stored);
                    let answer = self.if_live(&asked.request.to, taken);
                    asked.answer(answer);
                }
                ExchangeRequest::Retake(asked) => {
                    let claims = self.taken(&asked.request.claims).into_iter().map(|it| it.claim);
                    let answer = self.if_live(&asked.request.owner, claims.collect());
                    asked.answer(answer);
                }
                ExchangeRequest::Readopt(asked) => {
                    let jobs =
                        self.taken(&asked.request.claims).into_iter().filter_map(|it| it.job);
                    let answer = self.if_live(&asked.request.owner, jobs.collect());
                    asked.answer(answer);
                }
            }
        }
        if let Some((claim, reached)) = mark {
            state.history.note_job(claim, reached);
        }
        if self.memory.is_some() {
            state.claim_memo = self.memory;
        }
        state.is_limited = self.is_limited.unwrap_or(state.is_limited);
        if let Some(listener) = &state.listener {
            self.mail.into_iter().for_each(|mail| listener.send(mail));
            for (node, priority) in self.others {
                listener.send(Notice::For(node, Nudge::now(priority)));
            }
        }
        again
    }

    fn if_live<T>(&self, owner: &Owner, response: T) -> StoreResult<T> {
        if self.is_live { Ok(response) } else { Err(StoreError::LeaseLost(owner.clone())) }
    }

    /// Consumes the results for `claims`, and returns the claims that were taken over.
    fn taken(&mut self, claims: &[Claim]) -> Vec<Transferred> {
        let taken = |claim: &Claim| {
            self.last_taken += 1;
            let (token, job) = self.taken.remove(&self.last_taken)?;
            Some(Transferred { claim: Claim { token, ..*claim }, job })
        };
        claims.iter().filter_map(taken).collect()
    }
}

/// Merges the reserved ranges that different lanes and rounds of a claim reported. Keeps the oldest
/// range for each node, priority and tenant.
fn distinct(mut left: Vec<ReservedRange>) -> Vec<ReservedRange> {
    left.order_by(|a, b| b.cmp(a));
    left.dedup_by(|a, b| (&a.node, a.priority, &a.tenant) == (&b.node, b.priority, &b.tenant));
    left
}

fn inserted(row: &Row) -> Result<Vec<Inserted>, RowError> {
    let tokens = list::<Option<i64>>(row, "inserted_tokens")?;
    let holders = list::<Option<Uuid>>(row, "holders")?;
    let outcome = |(at, (code, token)): (usize, (i16, Option<i64>))| {
        let token = FencingToken(unsigned(token.unwrap_or_default())?);
        Ok(match (code, holders.get(at).copied().flatten()) {
            (_, Some(holder)) => Inserted::Another(job_id(holder)),
            (1, _) => Inserted::Unclaimed,
            (2, _) => Inserted::Claimed(token),
            (3, _) => Inserted::Started(token),
            _ => Inserted::Duplicate,
        })
    };
    list(row, "inserted")?.into_iter().zip(tokens).enumerate().map(outcome).collect()
}

/// The labels of gates, each as `SCOPE NAME`.
#[derive(Default)]
pub(super) struct GateLabels {
    /// The gates that apply to the node's new jobs from this exchange.
    pub(super) gates: HashSet<String>,
    /// The gates that have no permits left after the exchange's claim.
    pub(super) scarce: HashSet<String>,
}

impl GateLabels {
    /// Returns the permit of a job that the node inserted or took over, as opposed to one that
    /// `ClaimDue` returned.
    pub(super) fn kept(&self, job: &JobSpec) -> Permit {
        if has_gate_in(&self.gates, job) { Permit::Spare } else { Permit::None }
    }

    /// Sets the permit of each job. Within each priority, moves the jobs that hold a scarce permit
    /// to the front.
    pub(super) fn assign(&self, jobs: &mut [ClaimedJob]) {
        for job in jobs.iter_mut() {
            let is_scarce = has_gate_in(&self.scarce, &job.spec);
            job.permit = if is_scarce { Permit::Scarce } else { self.kept(&job.spec) };
        }
        if jobs.iter().any(|job| job.permit == Permit::Scarce) {
            jobs.order_by_key(|job| (Reverse(job.spec.priority), job.permit != Permit::Scarce));
        }
    }
}

fn gate(label: &str) -> Option<Gate> {
    let (scope, name) = label.split_once(' ')?;
    Some((*LimitScope::ALL.get(scope.parse::<usize>().ok()?)?, name.into()))
}

fn has_gate_in(labels: &HashSet<String>, job: &JobSpec) -> bool {
    let label = |(scope, name)| format!("{} {name}", scope as u8);
    !labels.is_empty() && Names::of(job).iter().map(label).any(|it| labels.contains(&it))
}
