//! Reads a store's state in a form that is the same for all stores.

use std::collections::BTreeSet;

use futures_util::future::LocalBoxFuture;
use meshwork_protocol::fair::TenantWeight;
use meshwork_protocol::id::JobId;
use meshwork_protocol::store::flows::mailbox::ReadMailbox;
use meshwork_protocol::store::flows::runs::ReadFlow;
use meshwork_protocol::store::inspect::actors::ReadActors;
use meshwork_protocol::store::inspect::census::{CensusRow, ReadCensus};
use meshwork_protocol::store::inspect::search::Walk;
use meshwork_protocol::store::inspect::waits::WaitReason;
use meshwork_protocol::store::jobs::output::{ChunkSelection, ReadOutput};
use meshwork_protocol::store::jobs::retry::RetryRefusal;
use meshwork_protocol::store::limits::pauses::Pause;
use meshwork_protocol::store::limits::rules::LimitStatus;
use meshwork_protocol::store::*;

use crate::stores::turn_requests::actor;
use crate::stores::*;

/// The number of job ids that a sequence uses.
pub(super) const JOBS: u64 = 12;

/// The nodes that a sequence names. The last one never registers.
pub(super) const NODES: [&str; 4] = ["a", "b", "c", "d"];

/// Searches with small scans, and sorts the result by id, because each store has its own order of
/// waiting jobs.
pub(super) async fn found(t: &Subject, statuses: &[JobStatus]) -> Vec<FoundJob> {
    let mut query = JobQuery::default();
    query.statuses = statuses.to_vec();
    let (mut walk, mut jobs) = (Walk::new(query, None), Vec::<FoundJob>::new());
    while let Some(scan) = walk.scan(3) {
        let scanned = ask(&t.store, scan).await.unwrap();
        jobs.extend(scanned.hits.into_iter().map(|(_, hit)| FoundJob::from(hit)));
        walk.advance(scanned.next);
    }
    jobs.sort_by_key(|job| job.id);
    jobs
}

pub(super) type Overview = (
    Vec<JobRow>,
    Counts,
    Vec<LeaseRow>,
    [Upcoming; 2],
    Vec<(Option<JobRecord>, PrerequisitePage)>,
    Vec<QueueStatus>,
    Vec<LimitStatus>,
    Vec<Pause>,
    Vec<TenantWeight>,
    Vec<NodeStatus>,
);

/// Reads the state of the whole store, and the full records of the jobs in `detailed`.
pub(super) async fn overview(t: &Subject, detailed: &BTreeSet<JobId>) -> Overview {
    let mut records = Vec::new();
    for &job in detailed {
        let record = ask(&t.store, ReadJob { job }).await.unwrap();
        let awaited = ReadPrerequisites { job, from: 0, max: 2 };
        records.push((record, ask(&t.store, awaited).await.unwrap()));
    }
    let jobs: BTreeSet<_> = (0..JOBS).map(id).chain(detailed.iter().copied()).collect();
    let next_due = async |name| ask(&t.store, NextDue::of(node(name))).await.unwrap();
    (
        ask(&t.store, Lookup { jobs: Vec::from_iter(jobs) }).await.unwrap(),
        ask(&t.store, CountJobs).await.unwrap(),
        ask(&t.store, Leases).await.unwrap(),
        [next_due("a").await, next_due("c").await],
        records,
        ask(&t.store, ListQueues).await.unwrap(),
        ask(&t.store, ListLimits::EXACT).await.unwrap(),
        ask(&t.store, ListPauses).await.unwrap(),
        ask(&t.store, ListWeights::ALL).await.unwrap(),
        ask(&t.store, ListNodes).await.unwrap(),
    )
}

pub(super) type Waits = Vec<(JobId, Vec<WaitReason>)>;

/// Returns the reasons why jobs wait, the reasons why they cannot be retried, the cancelled
/// dependants of the even-numbered jobs, and the identities of all jobs.
pub(super) async fn explanations(
    t: &Subject,
) -> (Waits, Vec<(JobId, RetryRefusal)>, Vec<JobId>, Vec<JobIdentity>) {
    let jobs: Vec<JobId> = (0..JOBS).map(id).collect();
    let even = CancelledDependants { jobs: jobs.iter().copied().step_by(2).collect(), max: 99 };
    (
        ask(&t.store, ReadWaits { jobs: jobs.clone() }).await.unwrap(),
        ask(&t.store, CheckRetry { jobs: jobs.clone() }).await.unwrap(),
        ask(&t.store, even).await.unwrap().into_iter().map(|(_, job)| job).collect(),
        ask(&t.store, ReadIdentities { jobs }).await.unwrap(),
    )
}

/// A part of a store's state that [`overview`] omits.
#[derive(Clone, Copy, Debug)]
pub(super) enum Detail {
    Flow(JobId),
    Node(&'static str),
    Crashed,
    Actors,
    Schedules,
    Census,
}

impl Detail {
    pub(super) fn all() -> impl Iterator<Item = Self> {
        let flows = (0..JOBS).map(id).map(Self::Flow);
        let others = [Self::Crashed, Self::Actors, Self::Schedules, Self::Census];
        flows.chain(NODES.map(Self::Node)).chain(others)
    }

    /// Reads this part, and returns its debug text.
    pub(super) async fn read(self, t: &Subject) -> String {
        match self {
            Self::Flow(job) => {
                let flow = ask(&t.store, ReadFlow { job }).await.unwrap();
                let mail = ask(&t.store, ReadMailbox { job }).await.unwrap();
                let output = ReadOutput { job, wanted: ChunkSelection::All(0) };
                format!("{flow:?} {mail:?} {:?}", ask(&t.store, output).await.unwrap())
            }
            Self::Node(name) => {
                let lease = ask(&t.store, LeaseOf { node: node(name) }).await.unwrap();
                let Some(lease) = lease else { return String::new() };
                let held = ask(&t.store, ClaimsOf { owner: lease.owner.clone() }).await.unwrap();
                format!("{lease:?} {held:?}")
            }
            Self::Crashed => format!("{:?}", ask(&t.store, ListCrashed).await.unwrap()),
            Self::Actors => {
                let keys = ["s", "t", "u"].map(actor).into();
                let read = ReadActors { keys, messages_max: 99, bytes_max: 9_999 };
                format!("{:?}", ask(&t.store, read).await.unwrap())
            }
            Self::Schedules => {
                let mut reads = Vec::new();
                for selection in [
                    ReadSchedules::first(0).selection,
                    ScheduleSelection::Declared(vec!["p".into()]),
                    ScheduleSelection::Named("x".into()),
                    ScheduleSelection::Due { after: (START_MS + 2, "p".into()) },
                    ScheduleSelection::Ahead(START_MS + 9),
                    ScheduleSelection::Alerts,
                ] {
                    let read = ask(&t.store, ReadSchedules { selection, max: 9 }).await.unwrap();
                    let is_empty = !read.has_schedules;
                    reads.push(Schedules { now_ms: 0, ..read });
                    if is_empty {
                        break;
                    }
                }
                format!("{reads:?}")
            }
            Self::Census => {
                let row = ask(&t.store, ReadCensus::default()).await.unwrap();
                format!("{:?}", CensusRow { kind: "", now_ms: 0, ..row })
            }
        }
    }
}

/// Reads each [`Detail`], in the order of [`Detail::all`].
pub(super) async fn details(t: &Subject) -> Vec<String> {
    let mut texts = Vec::new();
    for detail in Detail::all() {
        texts.push(detail.read(t).await);
    }
    texts
}

/// Reads the overview of all jobs, and all details.
pub(super) fn everything(t: &Subject) -> LocalBoxFuture<'_, (Overview, Vec<String>)> {
    Box::pin(async move { (overview(t, &(0..JOBS).map(id).collect()).await, details(t).await) })
}
