//! Replaces the nodes of a mesh under load, one at a time, with a release that has the same schema and
//! one more wire version.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use actix_rt::time::sleep;
use futures_util::future::join;
use meshwork::prelude::*;
use meshwork::{JobId, Ticket};
use meshwork_test_support::stores::SERVER;
use meshwork_test_support::wait::eventually;
use meshwork_test_support::{is_unlinked, unless_unlinked};
use serde::{Deserialize, Serialize};

use super::fixtures::database;

#[derive(Serialize, Deserialize)]
struct Note;

impl Job for Note {
    const NAME: &'static str = "note";
    type Output = ();
}

type Runs = Arc<Mutex<Vec<JobId>>>;

async fn note(_: Note, cx: JobContext, runs: Data<Runs>) -> Result<(), JobError> {
    runs.lock().unwrap().push(cx.id());
    sleep(Duration::from_millis(20)).await;
    Ok(())
}

#[test_macros::actix]
async fn rolling_upgrade_under_load_runs_every_job_exactly_once() {
    let (database, runs) = (database(&SERVER), Runs::default());
    let url = SERVER.url(&database);
    let start = async |n: usize, ahead: u8, seed: Option<&Mesh>| {
        let builder = Mesh::builder(format!("n{n}")).store(Store::postgres(&url).unwrap());
        let builder =
            builder.seeds(unless_unlinked(seed).map(|seed| seed.gossip_addr().to_string()));
        builder
            .wire_versions_ahead(ahead)
            .slots(2)
            .data(runs.clone())
            .job(note)
            .start()
            .await
            .unwrap()
    };
    let first = start(0, 0, None).await;
    let nodes = [first.clone(), start(1, 0, Some(&first)).await, start(2, 0, Some(&first)).await];
    let (entrance, is_over) = (RefCell::new(nodes[2].clone()), Cell::new(false));

    let load = async {
        let mut accepted = BTreeSet::new();
        while !is_over.get() {
            let jobs = (0..4).map(|n| Enqueue::new(&Note).key(format!("{}", accepted.len() + n)));
            let node = entrance.borrow().clone();
            accepted.extend(node.enqueue_all(jobs).await.unwrap().iter().map(Ticket::id));
            sleep(Duration::from_millis(20)).await;
        }
        accepted
    };
    let upgrade = async {
        let mut nodes = nodes.clone();
        for n in 0..3 {
            let other = nodes[(n + 1) % 3].clone();
            entrance.replace(other.clone());
            nodes[n].shutdown(Duration::from_secs(60)).await;
            nodes[n] = start(n, 1, Some(&other)).await;
            let is_whole = |node: &Mesh| {
                node.hash_ring().len() == 3
                    && (is_unlinked() || node.members().present().count() == 3)
            };
            eventually("old and new nodes form one mesh", async || nodes.iter().all(is_whole))
                .await;
            let ran = nodes.each_ref().map(|node| node.metrics().local_pops);
            let all_work =
                || nodes.iter().zip(ran).all(|(node, ran)| node.metrics().local_pops > ran);
            eventually("old and new nodes run jobs", async || all_work()).await;
        }
        is_over.set(true);
        nodes
    };
    let (accepted, nodes) = join(load, upgrade).await;
    let open = "SELECT count(*) FROM meshwork.job WHERE state <> 'succeeded'";
    eventually("all jobs succeed", async || SERVER.ask(&database, open) == "0").await;
    for node in &nodes {
        node.shutdown(Duration::from_secs(60)).await;
    }
    let mut runs = runs.lock().unwrap().clone();
    runs.sort_unstable();
    assert!(runs.iter().eq(&accepted), "{} runs of {} jobs", runs.len(), accepted.len());
}
