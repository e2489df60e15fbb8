//! Runs meshwork in the `cache` scenario, with default settings except for the number of slots.

use std::time::Duration;

use anyhow::Result;
use futures_util::future::join_all;
use meshwork::prelude::*;
use meshwork_peers_driver::cache::{Lookup, NODES, Plan, Queue, measure};
use meshwork_peers_driver::load::SLOTS;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
#[serde(transparent)]
struct Cached(Lookup);

impl Job for Cached {
    const NAME: &'static str = "cached";
    type Output = ();
}

struct NodeIndex(usize);

async fn cached(Cached(lookup): Cached, node: Data<NodeIndex>) -> Result<(), JobError> {
    lookup.run(node.0).await;
    Ok(())
}

struct Meshwork(Vec<Mesh>);

impl Queue for Meshwork {
    async fn enqueue(&self, node: usize, jobs: Vec<Lookup>) -> Result<()> {
        let keyed = |job: Lookup| {
            let key = job.key.to_string();
            Enqueue::new(&Cached(job)).key(key)
        };
        self.0[node].enqueue_all(jobs.into_iter().map(keyed)).await?;
        Ok(())
    }
}

pub(crate) async fn run(plan: &Plan) -> Result<()> {
    let mut nodes: Vec<Mesh> = Vec::new();
    for index in 0..NODES {
        let seed = nodes.first().map(|seed| seed.gossip_addr().to_string());
        let node = Mesh::builder(format!("node-{index}")).store(Store::postgres(&plan.url)?);
        nodes.push(node.seeds(seed).slots(SLOTS).data(NodeIndex(index)).job(cached).start().await?);
    }
    while nodes.iter().any(|node| node.hash_ring().len() < NODES) {
        actix::clock::sleep(Duration::from_millis(20)).await;
    }
    let mesh = Meshwork(nodes);
    measure(plan, &mesh).await?;
    join_all(mesh.0.iter().map(|node| node.shutdown(Duration::from_secs(1)))).await;
    Ok(())
}
