//! Counts the requests of a flood that SQLite commits while another account waits for one request.
//!
//! All requests share SQLite's one connection, so every kind of flood meets every kind of request.

use std::cell::Cell;
use std::sync::Arc;

use futures_util::future::{join, join_all};
use meshwork_actors::runtime::fair::StartFair;
use meshwork_actors::store::messages::{StoreHandle, StoreRequest};
use meshwork_actors::store::sqlite::{SqliteOptions, SqliteStore};
use meshwork_protocol::id::{Owner, Tenant};
use meshwork_protocol::store::actors::state::StateKey;
use meshwork_protocol::store::actors::turns::CloseTurns;
use meshwork_protocol::store::fair_queue::joint_tenant;
use meshwork_protocol::store::flows::signals::PostSignal;
use meshwork_protocol::store::inspect::actors::{ReadActors, ReadVersions};
use meshwork_protocol::store::jobs::output::{
    AppendOutput, OutputChunk, ReadOutputEnds, ReadRevisions,
};
use meshwork_protocol::store::{Insert, Lookup, ReadJob, ReadPrerequisites};
use meshwork_test_support::stores::turn_requests::calling;
use meshwork_test_support::stores::*;
use tokio::try_join;

/// The size of each request of a flood. It exceeds a tenant's share of a commit.
const FLOOD_UNITS: u64 = 100;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Jobs,
    Output,
    Signal,
    Turns,
    /// The short reads of an application, which name no tenant.
    Reads,
}

struct Node {
    store: StoreHandle,
    owner: Owner,
}

impl Node {
    async fn call(&self, tenant: &Tenant, request: impl StoreRequest) {
        let reply = StoreRequest::recipient(&self.store).call_for(Some(tenant.clone()), request);
        assert!(reply.await.is_ok());
    }

    /// Sends request number `n`, of about `units`. Job 0 receives the output and the signals.
    async fn send(&self, (tenant, kind): &(Tenant, Kind), n: u64, units: u64) {
        let (owner, ids) = (self.owner.clone(), n * FLOOD_UNITS..n * FLOOD_UNITS + units);
        let text = Arc::from(format!("[{:?}]", "x".repeat(1_000 * units as usize)));
        match kind {
            Kind::Jobs => {
                let jobs = ids.map(|n| unclaimed(spec(n), "a")).collect();
                self.call(tenant, Insert { owner, jobs }).await;
            }
            Kind::Output => {
                let chunk = OutputChunk { body: text, ..output_chunk(n, n) };
                self.call(tenant, AppendOutput { chunks: vec![(claim(0, 1), chunk, 0)] }).await;
            }
            Kind::Signal => {
                self.call(tenant, PostSignal { payload: text, ..signal(0, "a", n) }).await;
            }
            Kind::Turns => {
                let turns = ids.map(|n| Arc::new(calling(n, &n.to_string()))).collect();
                self.call(tenant, CloseTurns { owner, turns }).await;
            }
            Kind::Reads => {
                let (store, job) = (&self.store, spec(0).id);
                let keys = vec![StateKey { tenant: tenant.clone(), key: "key".into() }];
                try_join!(
                    store.call(Lookup { jobs: vec![job] }),
                    store.call(ReadJob { job }),
                    store.call(ReadPrerequisites { job, from: 0, max: 1 }),
                    store.call(ReadOutputEnds { jobs: vec![job] }),
                    store.call(ReadRevisions { jobs: vec![job], since: None }),
                    store.call(ReadVersions { keys: keys.clone() }),
                    store.call(ReadActors { keys, messages_max: 1, bytes_max: 0 }),
                )
                .unwrap();
            }
        }
    }
}

async fn requests_ahead(flood: &(Tenant, Kind), probe: &(Tenant, Kind)) -> usize {
    let folder = tempfile::tempdir().unwrap();
    let store = SqliteStore::open(folder.path().join("jobs.db"), &SqliteOptions::default());
    // On this thread, the store handles no request until all have been sent.
    let store = StoreHandle::of(&store.unwrap().start_fair().into_addr());
    let [owner] = register(&store, ["a"]).await;
    insert(&store, &owner, vec![claimed(0, &owner)]).await;
    start(&store, &owner, vec![claim(0, 1)]).await;
    let (node, committed) = (Node { store, owner }, Cell::new(0));
    for (n, tenant) in [(1, "busy"), (2, "quiet")] {
        node.send(&(Tenant::new(tenant).unwrap(), Kind::Jobs), n, 1).await;
    }
    let flood = join_all((10..22).map(async |n| {
        node.send(flood, n, FLOOD_UNITS).await;
        committed.set(committed.get() + 1);
    }));
    let probe = async {
        node.send(probe, 3, 1).await;
        committed.get()
    };
    let (_, ahead) = join(flood, probe).await;
    node.store.close().await;
    ahead
}

#[test_macros::actix]
async fn request_waits_for_at_most_one_commit_of_any_other_account() {
    let [busy, quiet] = ["busy", "quiet"].map(|name| Tenant::new(name).unwrap());
    let kinds = [Kind::Jobs, Kind::Output, Kind::Signal, Kind::Turns];
    let floods = kinds.map(|kind| (busy.clone(), kind));
    for flood in floods.iter().chain([&(joint_tenant(), Kind::Signal)]) {
        let others = kinds.map(|kind| (quiet.clone(), kind));
        let joint = [Kind::Jobs, Kind::Reads].map(|kind| (joint_tenant(), kind));
        let probes = [&others[..], &floods, &joint].concat();
        for probe in probes.iter().filter(|probe| *probe != flood) {
            let ahead = requests_ahead(flood, probe).await;
            assert!(ahead <= 1, "{probe:?} has waited for {ahead} requests of {flood:?}");
        }
        assert_eq!(requests_ahead(flood, flood).await, 12, "an account keeps its order");
    }
}
