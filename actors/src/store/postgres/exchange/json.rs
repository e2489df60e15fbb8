//! The JSON parameters of `meshwork.exchange`. Absent values and `false` flags are omitted.

use std::collections::HashMap;
use std::ops::Not;
use std::time::Duration;

use indexmap::IndexMap;
use meshwork_protocol::fair::ClaimFilter;
use meshwork_protocol::id::{HandlerName, JobId, NodeId, QueueName};
use meshwork_protocol::job::costs::LimitCosts;
use meshwork_protocol::job::metadata::Metadata;
use meshwork_protocol::job::trace::TraceContext;
use meshwork_protocol::job::{Due, JobSpec};
use meshwork_protocol::store::bounds::CLAIM_MAX;
use meshwork_protocol::store::jobs::claims::{ClaimPlanner, Round};
use meshwork_protocol::store::{ClaimDue, HandlerQueue, NewJob, queue_name};
use serde::Serialize;
use uuid::Uuid;

use crate::store::postgres::bounds::INSERT_APART;
use crate::store::postgres::rows::{after_ms, at_ms, millis, saturated, uuid};

/// The maximum number of `PermitDemand` entries that summarize an insert. The summary is sent even
/// if no mesh-wide limit exists, so it has to be small.
const DEMANDS_MAX: usize = 8;
/// How long a job enqueued through SQL stays reserved for its preferred node, which may not have
/// seen the job yet. This is long enough for another node to find the job and send a nudge, and for
/// the preferred node to claim the job.
const AFFINITY_TIMEOUT: Duration = Duration::from_millis(40);

pub(in super::super) fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("all map keys are strings")
}

/// A job to insert, without its arguments.
#[derive(Serialize)]
pub(in super::super) struct JobRow<'a> {
    id: Uuid,
    handler: &'a str,
    tenant: &'a str,
    priority: i16,
    max_attempts: u32,
    origin: &'a str,
    enqueued_ms: i64,
    claim: bool,
    #[serde(skip_serializing_if = "Not::not")]
    start: bool,
    #[serde(skip_serializing_if = "Not::not")]
    needs_lease: bool,
    #[serde(skip_serializing_if = "Not::not")]
    pinned: bool,
    #[serde(skip_serializing_if = "Not::not")]
    at_most_once: bool,
    #[serde(skip_serializing_if = "Not::not")]
    awaited: bool,
    /// Set on the first job of an exchange if every request in the exchange is an insert that
    /// satisfies `Insert::is_plain`.
    #[serde(skip_serializing_if = "Not::not")]
    pub(super) is_plain: bool,
    /// Omitted if the job's affinity is the inserting node.
    #[serde(skip_serializing_if = "Option::is_none")]
    affinity: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    queue: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    trace: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    metadata: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    unique_key: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    serial_key: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    limit_key: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    limit_costs: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    waits_for: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    inherits: Option<u8>,
    #[serde(skip_serializing_if = "Option::is_none")]
    debounce_key: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    debounce_max_ms: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    run_at_ms: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    delay_ms: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    backoff_ms: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    backoff_max_ms: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    timeout_ms: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at_ms: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_after_ms: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    named_by: Option<Uuid>,
    #[serde(skip_serializing_if = "Option::is_none")]
    named_run: Option<u32>,
    /// The text that notifies the host of a message from a process without a lease.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) notice: Option<String>,
}

impl<'a> JobRow<'a> {
    pub(super) fn new(job: &'a NewJob, by: &NodeId, needs_lease: bool) -> Self {
        let (spec, terms) = (&*job.spec, &job.spec.terms);
        Self {
            claim: job.claim && terms.prerequisites().is_empty() && terms.limit_costs.is_none(),
            start: job.start && spec.may_start_at_once() && !spec.is_timer(),
            needs_lease,
            ..Self::of(spec, Some(&job.affinity).filter(|it| *it != by))
        }
    }

    /// Returns the row of an unclaimed job.
    pub(in super::super) fn of(spec: &'a JobSpec, affinity: Option<&'a NodeId>) -> Self {
        let terms = &spec.terms;
        Self {
            id: uuid(&spec.id),
            handler: spec.handler.as_str(),
            tenant: spec.tenant.as_str(),
            priority: spec.priority,
            max_attempts: spec.max_attempts,
            origin: spec.origin.as_str(),
            enqueued_ms: saturated(spec.enqueued_ms),
            claim: false,
            start: false,
            needs_lease: false,
            pinned: spec.pinned,
            at_most_once: terms.at_most_once,
            awaited: false,
            is_plain: false,
            affinity: affinity.map(NodeId::as_str),
            key: spec.key.as_deref(),
            queue: terms.queue.as_ref().map(QueueName::as_str),
            trace: terms.trace.as_ref().map(TraceContext::as_str),
            metadata: terms.metadata.as_ref().map(Metadata::to_json),
            unique_key: terms.unique.as_deref(),
            serial_key: terms.serial.as_deref(),
            limit_key: terms.limit.as_deref(),
            limit_costs: terms.limit_costs.as_ref().map(LimitCosts::to_json),
            waits_for: None,
            named_by: terms.named_by.as_ref().map(|it| uuid(&it.0)),
            named_run: terms.named_by.as_ref().map(|it| it.1),
            notice: None,
            inherits: terms.inherits.number(),
            debounce_key: terms.debounce.as_ref().map(|it| &*it.key),
            debounce_max_ms: terms.debounce.as_ref().and_then(|it| it.max_ms).map(saturated),
            run_at_ms: at_ms(spec.due),
            delay_ms: after_ms(spec.due),
            backoff_ms: spec.overrides.retry.map(|retry| millis(retry.backoff)),
            backoff_max_ms: spec.overrides.retry.map(|retry| millis(retry.backoff_max)),
            timeout_ms: spec.overrides.timeout.map(millis),
            expires_at_ms: terms.expires.and_then(at_ms),
            expires_after_ms: terms.expires.and_then(|expires| match expires {
                Due::AtOnce => Some(0),
                expires => after_ms(expires),
            }),
        }
    }
}

/// Returns the parameter `job` of `meshwork.insert_claimed`.
pub(in super::super) fn job_json(job: &NewJob) -> String {
    to_json(&JobRow::new(job, &job.affinity, false))
}

/// A new job that has a serial key or prerequisites. Positions count from 1, as in SQL.
#[derive(Serialize)]
pub(super) struct Related<'a> {
    position: usize,
    id: Uuid,
    tenant: &'a str,
    serial_key: Option<&'a str>,
    claim: bool,
    start: bool,
    after: Vec<PrerequisiteRow>,
}

#[derive(Serialize)]
struct PrerequisiteRow {
    id: Uuid,
    /// The position of the prerequisite among the new jobs, if the same call inserts it before its
    /// dependant.
    via: Option<usize>,
    must_succeed: bool,
}

/// Lists the jobs that have a serial key or prerequisites, and notes the relations in their `rows`.
pub(super) fn relate<'a>(jobs: &[&NewJob], rows: &mut [JobRow<'a>]) -> Vec<Related<'a>> {
    let has_prerequisites = |job: &NewJob| !job.spec.terms.prerequisites().is_empty();
    let is_related = |job: &NewJob| has_prerequisites(job) || job.spec.terms.serial.is_some();
    if !jobs.iter().any(|job| is_related(job)) {
        return Vec::new();
    }
    // If a prerequisite is a duplicate, the server substitutes the holder of its unique key. The
    // server treats a prerequisite as missing unless it was stored before its dependant.
    let (mut related, mut positions) = (Vec::new(), HashMap::<JobId, usize>::new());
    for (at, job) in jobs.iter().enumerate() {
        let after = job.spec.terms.prerequisites().iter().map(|other| {
            let via = positions.get(&other.job).copied();
            if let Some(via) = via {
                rows[via - 1].awaited = true;
            }
            PrerequisiteRow { id: uuid(&other.job), via, must_succeed: other.must_succeed }
        });
        let after: Vec<PrerequisiteRow> = after.collect();
        if is_related(job) {
            rows[at].waits_for = Some(after.len());
            let JobRow { id, tenant, serial_key, claim, start, .. } = rows[at];
            let position = at + 1;
            related.push(Related { position, id, tenant, serial_key, claim, start, after });
        }
        positions.insert(job.spec.id, at + 1);
    }
    related
}

/// The parameters of `meshwork.add_jobs`.
#[derive(Serialize)]
pub(in super::super) struct AddedJobs<'a> {
    jobs: Vec<JobRow<'a>>,
    arguments: Vec<&'a str>,
    related: Vec<Related<'a>>,
}

impl<'a> AddedJobs<'a> {
    /// Builds the parameters. If `awaited` is set, any request that finishes one of the new jobs
    /// also settles that job's dependants.
    pub(in super::super) fn new(new: &'a [NewJob], awaited: bool) -> Self {
        let row = |job: &'a NewJob| {
            let affinity = Some(job.affinity.as_str());
            JobRow { awaited, affinity, ..JobRow::new(job, &job.affinity, false) }
        };
        let mut jobs: Vec<_> = new.iter().map(row).collect();
        let related = relate(&new.iter().collect::<Vec<_>>(), &mut jobs);
        Self { jobs, arguments: new.iter().map(|job| &*job.spec.arguments).collect(), related }
    }
}

/// A new job that has a debounce key.
#[derive(Serialize)]
pub(super) struct Debounced {
    position: usize,
    id: Uuid,
}

/// Lists the jobs that have a debounce key.
pub(super) fn debounced(rows: &[JobRow<'_>]) -> Vec<Debounced> {
    let rows = (1..).zip(rows).filter(|(_, row)| row.debounce_key.is_some());
    rows.map(|(position, row)| Debounced { position, id: row.id }).collect()
}

/// A claim that this node takes over from `node`. `node` may be this node itself.
#[derive(Serialize)]
pub(super) struct TakenClaim<'a> {
    pub(super) id: Uuid,
    pub(super) token: i64,
    /// The number of earlier takeovers of the same job in this exchange.
    pub(super) round: usize,
    pub(super) node: &'a str,
    pub(super) generation: i64,
    /// Whether the reply is to contain the whole job.
    pub(super) is_wanted: bool,
}

/// A claim that the node gives up.
#[derive(Serialize)]
pub(super) struct Released {
    pub(super) id: Uuid,
    pub(super) token: i64,
    pub(super) is_started: bool,
    /// How long the job had been due when it started. Set only if the job's rate-limit tokens are
    /// to be refunded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) due_for_ms: Option<i64>,
}

/// A running job whose retry should run on `node`.
#[derive(Serialize)]
pub(super) struct Reassigned<'a> {
    pub(super) id: Uuid,
    pub(super) token: i64,
    pub(super) node: &'a str,
}

/// A range of stamps whose claims and starts are to be undone.
#[derive(Serialize)]
pub(super) struct Undo {
    pub(super) first: i64,
    pub(super) last: i64,
}

/// A run of consecutive new jobs to which the same mesh-wide limits apply.
#[derive(PartialEq, Serialize)]
pub(super) struct PermitDemand<'a> {
    jobs: usize,
    claim: bool,
    limit_key: Option<&'a str>,
    tenant: &'a str,
    queue: Option<&'a str>,
    handler: &'a str,
}

/// Summarizes which limits apply to a large insert of similar jobs, so that `guess_gates` need not
/// parse the rows a second time.
pub(super) fn demands<'a>(rows: &[JobRow<'a>]) -> Vec<PermitDemand<'a>> {
    let of = |&JobRow { claim, limit_key, tenant, queue, handler, .. }: &JobRow<'a>| PermitDemand {
        jobs: 1,
        claim,
        limit_key,
        tenant,
        queue,
        handler,
    };
    let runs = || rows.chunk_by(|a, b| of(a) == of(b));
    // Only the server knows an inherited queue, so jobs that inherit their queue cannot be
    // summarized here.
    let is_useful = rows.len() > INSERT_APART
        && runs().count() <= DEMANDS_MAX
        && rows.iter().all(|row| row.inherits.is_none());
    runs()
        .take_while(|_| is_useful)
        .map(|run| PermitDemand { jobs: run.len(), ..of(&run[0]) })
        .collect()
}

/// The rarely used parameters of an exchange.
#[derive(Default, Serialize)]
pub(super) struct RareParameters<'a> {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) undo: Vec<Undo>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) related: Vec<Related<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) debounced: Vec<Debounced>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) taken: Vec<TakenClaim<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) released: Vec<Released>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) reassigned: Vec<Reassigned<'a>>,
    /// The logs of failed attempts, keyed by the attempt's position among the exchange's
    /// completions.
    #[serde(skip_serializing_if = "IndexMap::is_empty")]
    pub(super) logs: IndexMap<usize, &'a str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) demands: Vec<PermitDemand<'a>>,
}

/// The request for a claim.
#[derive(Serialize)]
pub(super) struct ClaimRow<'a> {
    #[serde(skip)]
    filter: &'a ClaimFilter,
    pub(super) max: usize,
    start: usize,
    /// The fields of the [`ClaimPlan`], with the rounds by priority.
    nth: u64,
    #[serde(skip_serializing_if = "Not::not")]
    takes_lower: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_lower: Option<i16>,
    #[serde(skip_serializing_if = "IndexMap::is_empty")]
    rounds: IndexMap<i16, Rounds>,
    /// The weight of the tenants that are not in `weights`.
    weight: u32,
    #[serde(skip_serializing_if = "IndexMap::is_empty")]
    weights: IndexMap<&'a str, u32>,
    /// Whether the server has to look for a stored weight first.
    #[serde(skip_serializing_if = "Not::not")]
    has_stored_weights: bool,
    /// The handlers whose jobs are skipped.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    handlers: Vec<&'a str>,
    /// The queues whose jobs are skipped.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    queues: Vec<&'a str>,
    /// The tenants whose jobs are skipped: `TENANT` for all handlers, or `HANDLER TENANT` for one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    skipped: Vec<String>,
    /// Whether jobs that are suspected of crashing a node are skipped.
    #[serde(skip_serializing_if = "Not::not")]
    skips_suspects: bool,
    /// See `ClaimFilter::affinity_window`.
    #[serde(skip_serializing_if = "Option::is_none")]
    window_ms: Option<i64>,
    /// The batch and blocking handlers. The claim starts their jobs only if the jobs have a serial key.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    gathered: Vec<&'a str>,
    /// Set if the claim leaves permits unused for other nodes' jobs. Lists the exceptions as
    /// `HANDLER QUEUE`: the claim leaves no permits for the jobs of these lanes.
    #[serde(skip_serializing_if = "Option::is_none")]
    yields_except: Option<Vec<String>>,
    /// How long a job with a routing key is reserved for its affinity node.
    #[serde(skip_serializing_if = "Option::is_none")]
    reserved_ms: Option<i64>,
    /// Once the claim has this many jobs, it stops taking jobs whose reservation for another node
    /// has expired.
    #[serde(skip_serializing_if = "Option::is_none")]
    need: Option<usize>,
    /// How long a job that was enqueued through SQL for another node is reserved for that node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) patience_ms: Option<i64>,
    #[serde(skip_serializing_if = "Not::not")]
    pub(super) has_tidied: bool,
    /// Whether a claim that finds nothing searches again below the floors. A sole worker always
    /// does. Others do after a turn or a serial chunk has released the next job of a serial key.
    #[serde(rename = "has_advanced", skip_serializing_if = "Not::not")]
    pub(super) searches_below_floors: bool,
}

/// A [`Round`]: the name at which the search begins, when the round began, the jobs that are left of
/// the turn of a tenant with that name, and the round's id.
type RoundRow = (String, u64, usize, u64);

/// The rounds of one priority.
#[derive(Default, Serialize)]
struct Rounds {
    #[serde(skip_serializing_if = "Option::is_none")]
    of_all: Option<RoundRow>,
    /// By the gate's label, each with its place in the order of the gates.
    #[serde(skip_serializing_if = "IndexMap::is_empty")]
    of_gates: IndexMap<String, (usize, RoundRow)>,
    #[serde(skip_serializing_if = "Not::not")]
    gates_last: bool,
}

impl<'a> ClaimRow<'a> {
    pub(super) fn follow(&mut self, planner: &ClaimPlanner) {
        let plan = planner.plan(self.filter);
        (self.nth, self.takes_lower) = (plan.nth, plan.takes_lower());
        self.last_lower = plan.last_lower.filter(|_| self.takes_lower);
        let encode = |Round { id, last, left, began_ms }: &Round| {
            // The counterpart of `name_after`.
            let from = if *left > 0 { last.to_string() } else { format!("{last}\u{1}") };
            (from, *began_ms, *left, *id)
        };
        for (priority, round) in &plan.rounds {
            self.rounds.entry(*priority).or_default().of_all = Some(encode(round));
        }
        for (nth, ((priority, (scope, name)), round)) in plan.gate_rounds.iter().enumerate() {
            let rounds = self.rounds.entry(*priority).or_default();
            rounds.of_gates.insert(format!("{} {name}", *scope as u8), (nth, encode(round)));
            rounds.gates_last = plan.gates_last.contains(priority);
        }
    }

    pub(super) fn new(ClaimDue { max, start, except, .. }: &'a ClaimDue) -> Self {
        // A tenant's share of one rotation cannot exceed the largest claim.
        let capped = |weight: u32| weight.clamp(1, CLAIM_MAX as u32);
        let weight = capped(except.options.others.share());
        let weights = except.options.named.iter();
        let weights = weights.map(|(tenant, options)| (tenant.as_str(), capped(options.share())));
        let kinds = except.kinds.iter().map(|(tenant, handler)| format!("{handler} {tenant}"));
        let lane = |it: &HandlerQueue| format!("{} {}", it.handler, queue_name(it.queue.as_ref()));
        Self {
            max: (*max).min(CLAIM_MAX),
            start: (*start).min(CLAIM_MAX),
            filter: except,
            nth: 0,
            takes_lower: false,
            last_lower: None,
            rounds: IndexMap::new(),
            weight,
            weights: weights.filter(|(_, of_tenant)| *of_tenant != weight).collect(),
            has_stored_weights: !except.stored_weights.is_empty(),
            handlers: except.handlers.iter().map(HandlerName::as_str).collect(),
            queues: except.queues.iter().map(|queue| queue_name(queue.as_ref())).collect(),
            skipped: except.tenants.iter().map(ToString::to_string).chain(kinds).collect(),
            skips_suspects: except.suspects,
            window_ms: except.affinity_window().map(millis),
            gathered: except.chunked.iter().map(HandlerName::as_str).collect(),
            yields_except: except.yields_except.as_ref().map(|it| it.iter().map(lane).collect()),
            reserved_ms: except.reserve.map(|reserve| millis(reserve.age)),
            need: except.reserve.map(|reserve| reserve.need.min(CLAIM_MAX)),
            patience_ms: (!except.is_sole_worker).then(|| millis(AFFINITY_TIMEOUT)),
            has_tidied: false,
            searches_below_floors: except.is_sole_worker,
        }
    }
}
