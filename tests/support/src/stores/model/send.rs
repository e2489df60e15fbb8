//! Turns a step into requests to both stores, and compares the responses.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use meshwork_protocol::id::{Generation, NodeId, Tenant};
use meshwork_protocol::job::progress::Progress;
use meshwork_protocol::job::{Claim, ClaimedJob};
use meshwork_protocol::membership::hash_ring::HashRing;
use meshwork_protocol::routing::peers::Peers;
use meshwork_protocol::routing::router::Router;
use meshwork_protocol::store::actors::state::StateKey;
use meshwork_protocol::store::flows::compensation::DropCompensations;
use meshwork_protocol::store::flows::family::ReadAncestry;
use meshwork_protocol::store::flows::mailbox::ReadMailbox;
use meshwork_protocol::store::flows::resume::ReadEvents;
use meshwork_protocol::store::flows::runs::ReadFlow;
use meshwork_protocol::store::flows::signals::PeekSignals;
use meshwork_protocol::store::flows::wake::SignalAndClaim;
use meshwork_protocol::store::inspect::census::ReadClock;
use meshwork_protocol::store::jobs::affinity::ReservedRange;
use meshwork_protocol::store::jobs::output::{
    AppendOutput, ChunkSelection, ReadOutput, ReadOutputEnds,
};
use meshwork_protocol::store::jobs::retention::requests::PruneListed;
use meshwork_protocol::store::jobs::serial_chunks::{CommitSerialChunk, ReadSerialChunk};
use meshwork_protocol::store::nodes::relay::SwapParcels;
use meshwork_protocol::store::nodes::subscribers::ListSubscribers;
use meshwork_protocol::store::*;

use super::pair::Pair;
use super::parking::Parking;
use super::snapshot::{JOBS, NODES, found};
use super::step::{Given, Step, given};
use super::turns::host;
use crate::stores::*;

/// Applies `step` to both stores, compares their responses, and returns the granted claims.
pub(super) async fn take(pair: Pair<'_>, step: Step, parking: Parking) -> Given {
    let Pair { model, subject, unobserved } = pair;
    macro_rules! both {
        ($message:expr) => {
            pair.compare($message).await
        };
    }
    macro_rules! gives_nothing {
        ($message:expr) => {{
            let _ = both!($message);
            vec![]
        }};
    }
    macro_rules! changes_flow {
        ($job:expr, $message:expr) => {{
            let job = $job;
            let _answers = (both!($message), both!(ReadMailbox { job }));
            gives_nothing!(ReadFlow { job })
        }};
    }
    match step {
        Step::Search(_) if parking == Parking::Own => vec![],
        Step::Wait(ms) => {
            model.clock.advance(Duration::from_millis(ms));
            subject.clock.advance(Duration::from_millis(ms));
            vec![]
        }
        Step::ShiftWallClock(ms) => {
            model.clock.shift_wall_clock(ms);
            subject.clock.shift_wall_clock(ms);
            vec![]
        }
        Step::Insert(m) => {
            let ids = m.jobs.iter().map(|job| job.spec.id);
            let inserted = both!(m.clone()).unwrap_or_default();
            let claim =
                |(job, it): (_, Inserted)| it.claim().map(|(token, _)| Claim { job, token });
            let claimed = ids.zip(inserted).filter_map(claim);
            given(claimed, &m.owner)
        }
        Step::Claim(m) => given(both!(m.clone()).iter().flatten().map(ClaimedJob::claim), &m.owner),
        Step::Start(m) => gives_nothing!(m),
        Step::Finish(m) => gives_nothing!(m),
        Step::FinishAndClaim(finish, due) => {
            let m = FinishAndClaim(finish, ClaimAndReport(due.clone()));
            let expected =
                pair.compare_by(m, |(finished, claimed)| (finished, claimed.map(|it| it.jobs)));
            let expected = expected.await.unwrap();
            given(expected.1.iter().flatten().map(ClaimedJob::claim), &due.owner)
        }
        Step::Save(m) => {
            let job = m.claim.job;
            let _saved = (both!(m), both!(ReadFlow { job }));
            let mail = both!(ReadMailbox { job });
            for entry in mail.iter().flatten().filter(|it| it.source.signal_name().is_some()) {
                let _unread = both!(PeekSignals { job, source: entry.source.clone() });
            }
            let _ancestry = both!(ReadAncestry { job });
            let sources = mail.into_iter().flatten().map(|it| it.source);
            let sources: BTreeSet<_> = sources.filter(|it| !it.0.starts_with("undo ")).collect();
            let steps = both!(ReadSteps::all(job)).unwrap_or_default();
            let steps = steps.into_iter().rev().map(|it| it.name).collect();
            gives_nothing!(ReadEvents { job, sources: Vec::from_iter(sources), steps })
        }
        Step::Append(held, entries) => {
            let job = held.job;
            let end = both!(ReadOutputEnds { jobs: vec![job] }).unwrap()[0];
            let next = (end.unwrap_or(0) + entries).max(1);
            let _stored = both!(AppendOutput {
                chunks: vec![(held, output_chunk(next, next << 23), next.saturating_sub(2) << 23)]
            });
            changes_flow!(job, ReadOutput { job, wanted: ChunkSelection::All(0) })
        }
        Step::Continue(m) => changes_flow!(m.claim.job, m),
        Step::Rewind(m) => changes_flow!(m.job, m),
        Step::AddNotes(m) => changes_flow!(m.job, m),
        Step::DropCompensations(job) => changes_flow!(job, DropCompensations { jobs: vec![job] }),
        Step::Signal(m) => match &m.start {
            Some(job) => changes_flow!(job.spec.id, m.clone()),
            None => gives_nothing!(m),
        },
        Step::SignalAndClaim(signal, due) => {
            let m = SignalAndClaim { signal, claim: ClaimAndReport(due.clone()), known: None };
            let expected = pair.compare_by(m, |it| (it.posted, it.claimed.map(|it| it.jobs)));
            given(expected.await.unwrap().1.iter().flatten().map(ClaimedJob::claim), &due.owner)
        }
        Step::SerialChunks(max) => {
            for running in
                ask(&model.store, ClaimsOf { owner: owner("a", 1) }).await.unwrap().running
            {
                let job =
                    ask(&model.store, ReadJob { job: running.claim.job }).await.unwrap().unwrap();
                let Some(key) = StateKey::of(&job.spec) else { continue };
                let read = ReadSerialChunk { key: key.clone(), known: 0, max };
                let (state, next) = ask(&model.store, read.clone()).await.unwrap();
                let new = state.with((max > 0).then(|| max.to_string().into()), state.version + 2);
                let commit = CommitSerialChunk {
                    leader: Some((running.claim, "1".into())),
                    followers: next.iter().map(|job| (job.id, "2".into())).collect(),
                    change: Some((key, state.version, new)),
                };
                let _answers = (both!(read), both!(commit));
            }
            Vec::new()
        }
        Step::Host(owner, plans) => given(host(pair, &owner, &plans, JOBS).await, &owner),
        Step::Transfer(m) => {
            given(both!(m.clone()).iter().flatten().map(|moved| moved.claim), &m.to)
        }
        Step::Retake(m) => given(both!(m.clone()).unwrap_or_default(), &m.owner),
        Step::Release(m) => gives_nothing!(m),
        Step::Register(m) => gives_nothing!(m),
        Step::Restart(node) => {
            let (at_least, handlers) = (Generation(1), handlers());
            let (gossip, over, process) = (None, None, None);
            gives_nothing!(Register {
                node,
                at_least,
                gossip,
                over,
                ended: true,
                process,
                slots: 2,
                handlers,
                term: None
            })
        }
        Step::Renew(m) => {
            let _renewal = both!(m);
            // List the leases, only to wait for the maintenance that follows a renewal.
            gives_nothing!(Leases)
        }
        Step::Reap(m) => gives_nothing!(m),
        Step::Retire(m) => gives_nothing!(m),
        Step::ClaimsOf(m) => gives_nothing!(m),
        Step::Readopt(m) => {
            given(both!(m.clone()).iter().flatten().map(ClaimedJob::claim), &m.owner)
        }
        Step::Unstart(m) => gives_nothing!(m),
        Step::Cancel(m) => gives_nothing!(m),
        Step::RetryJobs(m) => gives_nothing!(m),
        Step::Prune(m) => gives_nothing!(m),
        Step::RunNow(m) => gives_nothing!(m),
        Step::Update(m) => {
            let _checked = both!(CheckUpdate(m.clone()));
            gives_nothing!(m)
        }
        Step::CancelUnstarted(m) => gives_nothing!(m),
        Step::Delete(m) => gives_nothing!(m),
        Step::Search(statuses) => {
            assert_eq!(found(subject, &statuses).await, found(model, &statuses).await);
            vec![]
        }
        Step::SetPaused(m) => gives_nothing!(m),
        Step::SetLimit(m) => gives_nothing!(m),
        Step::SetWeight(m) => gives_nothing!(m),
        Step::PauseGate(m) => gives_nothing!(m),
        Step::LeaseOf(m) => gives_nothing!(m),
        Step::Unserved(of, by) => {
            let _set = both!(of);
            gives_nothing!(by)
        }
        Step::ClaimAndReport(m) => {
            // Compare only the jobs, because each store reports a different sample of the ranges.
            let jobs = pair.compare_by(ClaimAndReport(m.clone()), |claimed| claimed.jobs).await;
            given(jobs.iter().flatten().map(ClaimedJob::claim), &m.owner)
        }
        Step::Progress(done) => gives_nothing!(progress_request(model, done).await),
        Step::Route(sender, overflow) => match route_request(model, sender, overflow).await {
            Some(m) => gives_nothing!(m),
            None => vec![],
        },
        Step::PruneListed(m) => {
            let listed = pair.compare_by(m, sorted).await.unwrap();
            let until_ms = listed.last().map_or(0, |job| job.finished_ms);
            let prune = PruneListed { state: m.state, until_ms, jobs: (0..JOBS).map(id).collect() };
            pair.compare_by(prune, sorted).await.unwrap();
            vec![]
        }
        Step::Shrink => {
            // This request must change nothing that can be read.
            unobserved.remove::<Shrink>();
            gives_nothing!(Shrink)
        }
        Step::SwapSchedule(mut m) => {
            // PostgreSQL takes a tick's enqueue time from its own clock, and the other stores from
            // the request.
            for job in m.insert.iter_mut().flat_map(|it| &mut it.jobs) {
                Arc::make_mut(&mut job.spec).enqueued_ms = both!(ReadClock).unwrap();
            }
            gives_nothing!(m)
        }
        Step::SwapState(m) => gives_nothing!(m),
        Step::ClaimCensus(m) => gives_nothing!(m),
        Step::WriteCensus(m) => gives_nothing!(m),
        Step::Identify(m) => {
            // Ignore a successful response, because each store has its own id. A rejection proves
            // that an earlier request stored the mesh's name, so it counts as an observed effect.
            if pair.compare_by(m, drop).await.is_err() {
                unobserved.remove::<Identify>();
            }
            vec![]
        }
        Step::DeclareLeaseEnd(m) => gives_nothing!(m),
        Step::WriteReport(m) => gives_nothing!(m),
        Step::RequestDrain(m) => gives_nothing!(m),
        Step::ForgetNodes => gives_nothing!(ForgetNodes),
        Step::ListSubscribers(m) => {
            if !both!(m).unwrap().is_empty() {
                unobserved.remove::<ListSubscribers>();
            }
            vec![]
        }
        Step::SwapParcels(m) => {
            // Count the request as observed once a parcel is delivered, because no other read shows
            // that a parcel was stored.
            if !both!(m).unwrap().is_empty() {
                unobserved.remove::<SwapParcels>();
            }
            vec![]
        }
    }
}

fn sorted<T: Ord>(mut items: Vec<T>) -> Vec<T> {
    items.sort_unstable();
    items
}

/// Builds the request of a [`Step::Progress`]. It also reports progress for jobs that are claimed
/// but have not started.
async fn progress_request(model: &Subject, done: u64) -> NoteProgress {
    let mut progress = Vec::new();
    for lease in ask(&model.store, Leases).await.unwrap() {
        let held = ask(&model.store, ClaimsOf { owner: lease.owner }).await.unwrap();
        for mut claim in held.running.iter().map(|it| it.claim).chain(held.unstarted) {
            progress.push((claim, Progress::new(done, 9, "current")));
            claim.token.0 -= 1;
            progress.push((claim, Progress::new(done, 9, "outdated")));
        }
    }
    NoteProgress { progress }
}

/// Builds the request of a [`Step::Route`], with the live nodes as the mesh. Returns `None` if the
/// sender is not among them.
async fn route_request(model: &Subject, sender: NodeId, overflow: usize) -> Option<Route> {
    let leases = ask(&model.store, Leases).await.unwrap();
    let live: Vec<NodeId> = leases.into_iter().map(|lease| lease.owner.node).collect();
    if !live.contains(&sender) {
        return None;
    }
    // No job has been due for longer than this.
    let due_for = Duration::from_millis(START_MS);
    let mut ranges = Vec::new();
    for node in NODES.map(node).into_iter().filter(|it| *it != sender) {
        let named = ["x", "y", "z"].map(|name| Tenant::new(name).unwrap());
        for tenant in named.into_iter().chain([Tenant::default_tenant()]) {
            for priority in -1..2 {
                ranges.push(ReservedRange {
                    node: node.clone(),
                    priority,
                    tenant: tenant.clone(),
                    due_for,
                });
            }
        }
    }
    let others = live.iter().filter(|it| **it != sender).map(|it| (it.clone(), handlers()));
    let peers = Peers::new(sender.clone(), handlers(), others);
    let router = Router::new(HashRing::from_members(live, 8).into(), peers.into());
    Some(Route { router: router.into(), ranges, overflow })
}
