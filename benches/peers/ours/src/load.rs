//! Runs meshwork in the `load` scenario, with default settings except for the number of slots.

use std::time::Duration;

use anyhow::{Result, ensure};
use futures_util::StreamExt;
use futures_util::future::join_all;
use meshwork::prelude::*;
use meshwork_peers_driver::load::{DELAY, Payload, Plan, Queue, SLOTS};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
#[serde(transparent)]
struct Load(Payload);

impl Job for Load {
    const NAME: &'static str = "load";
    type Output = ();
}

async fn load(Load(payload): Load, context: JobContext) -> Result<(), JobError> {
    if payload.fails_once && context.attempt() == 1 {
        return Err(JobError::retry("the workload fails this job once"));
    }
    payload.run().await;
    Ok(())
}

/// The nodes of one mesh, each with its own store and connections.
#[derive(Default)]
pub(crate) struct Meshwork {
    nodes: Vec<Mesh>,
}

impl Queue for Meshwork {
    const ENQUEUE_SQL: Option<&str> = Some("meshwork.enqueue('load', $1::text)");
    const UNFINISHED_SQL: &str = "SELECT FROM meshwork.job WHERE state <> 'succeeded'";

    async fn start(&mut self, plan: &Plan, url: &str) -> Result<()> {
        for index in 0..plan.nodes {
            let seed = self.nodes.first().map(|seed| seed.gossip_addr().to_string());
            let node = Mesh::builder(format!("node-{index}")).store(Store::postgres(url)?);
            self.nodes.push(node.seeds(seed).slots(SLOTS).job(load).start().await?);
        }
        for node in &self.nodes {
            let mut events = node.events();
            while node.members().present().count() < plan.nodes {
                ensure!(events.next().await.is_some(), "{} stopped while joining", node.id());
            }
        }
        Ok(())
    }

    async fn enqueue(&self, node: usize, job: Payload) -> Result<()> {
        self.nodes[node].enqueue(Enqueue::new(&Load(job))).await?;
        Ok(())
    }

    async fn enqueue_all(&self, jobs: Vec<Payload>) -> Result<()> {
        let jobs = jobs.into_iter().map(|job| match job {
            Payload { is_delayed: true, .. } => Enqueue::new(&Load(job)).run_after(DELAY),
            Payload { fails_once: true, .. } => Enqueue::new(&Load(job)).backoff(DELAY, DELAY),
            _ => Enqueue::new(&Load(job)),
        });
        self.nodes[0].enqueue_all(jobs).await?;
        Ok(())
    }

    async fn stop(&mut self) {
        join_all(self.nodes.iter().map(|node| node.shutdown(Duration::from_secs(1)))).await;
        self.nodes.clear();
    }
}
