//! The store requests behind the [overview](crate::overview): bounded reads for taking a census,
//! and access to the census row, in which nodes share the result.
//!
//! Each request bounds the number of rows that it reads, however many jobs the store holds.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use super::status::{JobStatus, Readiness};
use crate::id::{HandlerName, QueueName};
use crate::job::JobState;
use crate::job::costs::LimitCosts;
use crate::job::handlers::HandlersDigest;
use crate::store::clock::StoreTime;
use crate::store::limits::rules::SetLimit;
use crate::store::request::Request;

/// The most lanes that [`ListLanes`] returns. Each costs two index lookups.
pub const LANES_MAX: usize = 250;

/// The maximum number of limit rules that [`ReadBasis`] returns. Only rules for individual limit
/// keys can be this numerous.
pub const RULES_MAX: usize = 5_000;

/// The most paused queues that [`ReadCensus`] returns.
pub const PAUSED_MAX: usize = 10_000;

/// Reads the store's wall-clock time.
#[derive(Clone, Copy, Debug)]
pub struct ReadClock;

impl Request for ReadClock {
    type Response = u64;
}

/// Reads the latest stored census and the paused queues.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReadCensus {
    /// The version of the census that the caller already has.
    pub known: i64,
}

impl Request for ReadCensus {
    type Response = CensusRow;
}

/// The response to [`ReadCensus`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CensusRow {
    /// The kind of the store: `memory`, `sqlite` or `postgres`.
    pub kind: &'static str,
    /// The store's wall-clock time.
    pub now_ms: u64,
    /// Identifies the last [`WriteCensus`], or is zero.
    pub version: i64,
    /// When the last [`ClaimCensus`] expires, or zero if a census was written since.
    pub claimed_until_ms: u64,
    /// The census as JSON, or `None` if there is none or the caller already has this version.
    pub record: Option<String>,
    /// The paused queues by name, each with the time at which it was paused.
    pub paused: Vec<(QueueName, u64)>,
}

/// Claims the right to take the next census, if the census row has not changed since it was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClaimCensus {
    /// The [version](CensusRow::version) that was read.
    pub version: i64,
    /// The [claim](CensusRow::claimed_until_ms) that was read.
    pub claimed_until_ms: u64,
    /// When the new claim expires.
    pub until_ms: u64,
}

impl Request for ClaimCensus {
    /// Whether the caller won.
    type Response = bool;
}

/// Replaces the stored census, and ends any node's claim to take the next one.
///
/// The write succeeds even if the writer's claim has expired. Counting can take longer than a claim
/// lasts. If the write needed a live claim, each new claim would then invalidate the previous
/// census, and no census would ever be stored.
#[derive(Clone, Debug)]
pub struct WriteCensus {
    /// A random number other than zero.
    pub version: i64,
    /// The census, as JSON.
    pub record: String,
}

impl Request for WriteCensus {
    type Response = ();
}

/// Reads the store-wide facts that a census needs besides the jobs.
#[derive(Clone, Copy, Debug)]
pub struct ReadBasis;

impl Request for ReadBasis {
    type Response = CensusBasis;
}

/// The response to [`ReadBasis`].
#[derive(Clone, Debug, Default)]
pub struct CensusBasis {
    /// The store's wall-clock time.
    pub now_ms: u64,
    /// A range that contains the sequence numbers of all jobs, or `None` if there is no job.
    pub seqs: Option<RangeInclusive<u64>>,
    /// The handler sets of the nodes that hold a lease, without repeats.
    pub sets: Vec<HandlersDigest>,
    /// Up to [`RULES_MAX`] rules of mesh-wide limits, with those for limit keys last.
    pub rules: Vec<SetLimit>,
    /// The size of the SQLite file, or of the PostgreSQL tables with their indexes.
    pub size_bytes: Option<u64>,
    /// The age of the oldest PostgreSQL snapshot that the role can see.
    pub oldest_snapshot_ms: Option<u64>,
}

/// Lists lanes by id. The list ends with the first empty response.
#[derive(Clone, Copy, Debug)]
pub struct ListLanes {
    /// The id of the last lane of the previous response.
    pub after: Option<i64>,
}

impl Request for ListLanes {
    type Response = Vec<Lane>;
}

/// A range of the indexes of waiting jobs, normally those of one handler in one queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lane {
    /// Identifies the lane in its store. It is not negative.
    pub id: i64,
    /// The handler. On PostgreSQL, it is `None` for jobs enqueued through SQL that no node has
    /// assigned to a lane yet.
    pub handler: Option<HandlerName>,
    /// The queue, or `None` if several queues share the lane.
    pub queue: Option<QueueName>,
    /// Whether the lane has jobs in [`CensusPart::Queued`].
    pub has_queued: bool,
    /// Whether the lane has jobs in [`CensusPart::Overdue`], [`CensusPart::Parked`], [`CensusPart::Distant`] or
    /// [`CensusPart::Later`].
    pub has_later: bool,
}

/// A set of jobs that a store can read from an index without scanning other jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CensusPart {
    /// A lane's queued jobs.
    Queued,
    /// A lane's scheduled and failed jobs whose time has passed.
    Overdue,
    /// A lane's jobs that a limit has parked.
    Parked,
    /// A lane's scheduled and failed jobs whose due time is
    /// [distant](crate::job::encoding::Halted::is_distant). The failed ones are
    /// halted flows. They are counted separately, so that a bounded scan finds them even among many
    /// sleeping flows.
    Distant,
    /// A lane's other scheduled and failed jobs.
    Later,
    /// The claimed and running jobs of all lanes.
    Held,
    /// The dead jobs of all lanes, the most recent first.
    Dead,
    /// The oldest of a lane's [`Queued`](Self::Queued) jobs for each priority and tenant, from the
    /// lowest priority up.
    Fronts,
}

impl CensusPart {
    /// Returns `true` if the part is read lane by lane.
    pub const fn has_lanes(self) -> bool {
        !matches!(self, Self::Held | Self::Dead)
    }

    /// Returns the part and status of a job, or `None` if a census does not count the job.
    pub const fn of(
        state: JobState,
        readiness: Readiness,
        is_parked: bool,
        is_distant: bool,
    ) -> Option<(Self, JobStatus)> {
        let readiness = if is_parked { Readiness::Ready } else { readiness };
        let part = match (state, readiness) {
            (JobState::Succeeded | JobState::Cancelled, _) => return None,
            (JobState::Queued, _) => Self::Queued,
            (JobState::Claimed | JobState::Running, _) => Self::Held,
            (JobState::Dead, _) => Self::Dead,
            _ if is_parked => Self::Parked,
            (_, Readiness::Ready) => Self::Overdue,
            (_, Readiness::Early) if is_distant => Self::Distant,
            _ => Self::Later,
        };
        Some((part, JobStatus::of(state, readiness)))
    }
}

/// Interprets the columns `due_by` and `due_ms` of the SQL stores. Returns the job's readiness and
/// the time elapsed since its due time.
pub fn read_due(now: StoreTime, due_by: i64, due_ms: u64) -> (Readiness, Duration) {
    let now_ms = if due_by & 1 == 0 { now.unix_ms } else { now.monotonic_ms };
    let readiness = match due_by {
        0 | 1 if due_ms <= now_ms => Readiness::Ready,
        0 | 1 => Readiness::Early,
        _ => Readiness::Blocked,
    };
    (readiness, Duration::from_millis(now_ms.saturating_sub(due_ms)))
}

/// Counts the jobs in one `CensusPart`, up to a maximum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScanJobs {
    /// The part to read.
    pub part: CensusPart,
    /// The lanes to read, if the part [has lanes](CensusPart::has_lanes).
    pub lanes: Vec<Lane>,
    /// The maximum number of jobs to read per lane, or in total if the part has no lanes.
    pub max: usize,
    /// Whether to count each tenant separately.
    pub by_tenant: bool,
}

impl Request for ScanJobs {
    /// The tallies, in no particular order. Similar jobs may be spread over several tallies.
    type Response = Vec<JobTally>;
}

/// A count of similar jobs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobTally {
    /// The id of the jobs' lane.
    pub lane: i64,
    /// The part that the jobs are in. This is never [`CensusPart::Fronts`].
    pub part: CensusPart,
    /// The status of the jobs.
    pub status: JobStatus,
    /// The jobs' handler, unless its name is damaged.
    pub handler: Option<HandlerName>,
    /// The jobs' queue.
    pub queue: QueueName,
    /// The jobs' tenant, if it was requested.
    pub tenant: Option<Arc<str>>,
    /// The key at which the jobs are parked, or the limit key of claimed and running jobs without costs.
    /// It is not reliable for other jobs.
    pub limit_key: Option<Arc<str>>,
    /// The limit keys of claimed and running jobs with costs.
    pub limit_costs: Option<LimitCosts>,
    /// The mean cost of parked jobs at their key, rounded up. It is 1 for other jobs.
    pub cost: u64,
    /// The number of jobs.
    pub jobs: u64,
    /// How long the oldest job has been due, if the status is `Due`.
    pub due_for: Duration,
    /// The span of the jobs' sequence numbers. A store may omit it for a few jobs.
    pub seqs: Option<RangeInclusive<u64>>,
}

impl JobTally {
    /// Returns `true` if the jobs are halted flows.
    pub fn is_halted(&self) -> bool {
        self.part == CensusPart::Distant && self.status == JobStatus::Retrying
    }
}

/// The result of sampling jobs by sequence number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sampled<T> {
    /// How many of the requested sequence numbers the store has looked up, at least one. The store
    /// stops early if rows are slow to read.
    pub tried: usize,
    /// The findings by sequence number.
    pub found: Vec<(u64, T)>,
}

/// Reads the jobs with these sequence numbers, except succeeded and cancelled ones.
#[derive(Clone, Debug)]
pub struct SampleJobs(pub Vec<u64>);

impl Request for SampleJobs {
    type Response = Sampled<JobTally>;
}

/// Reads the queue and the time of acceptance of the jobs with these sequence numbers.
#[derive(Clone, Debug)]
pub struct SampleArrivals(pub Vec<u64>);

impl Request for SampleArrivals {
    type Response = Sampled<(QueueName, u64)>;
}

/// Counts the jobs by state.
#[derive(Clone, Debug)]
pub struct CountJobs;

impl Request for CountJobs {
    type Response = Counts;
}

/// The number of jobs in each state.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    by_state: [u64; JobState::ALL.len()],
}

impl Counts {
    /// Returns the number of jobs in `state`.
    pub fn of(&self, state: JobState) -> u64 {
        self.by_state[usize::from(state.number())]
    }

    /// Sets the number of jobs in `state`.
    pub fn set(&mut self, state: JobState, count: u64) {
        self.by_state[usize::from(state.number())] = count;
    }

    /// Returns the number of jobs in all states together.
    pub fn total(&self) -> u64 {
        self.by_state.iter().sum()
    }
}
