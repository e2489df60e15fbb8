//! Measures the share of jobs with a routing key that run on the node that owns the key.
//!
//! Four nodes with 8 slots share a PostgreSQL database, so random placement would score 25 %. Each
//! job has one of 10,000 keys at random, and takes 50 to 150 ms.

use std::io::Write;
use std::process::{Child, Stdio};
use std::time::Duration;

use futures_util::future::join_all;
use meshwork::prelude::*;
use meshwork_test_support::postgres::Server;
use meshwork_test_support::program;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_postgres::{Client, NoTls};

const NODES: usize = 4;
const SLOTS: usize = 8;
/// The jobs per second that keep every slot busy.
const CAPACITY: f64 = (NODES * SLOTS) as f64 * 10.0;

/// For each load: its name, its share of [`CAPACITY`], its number of jobs, and the target
/// percentage of jobs that run on their key's owner.
const LOADS: [(&str, Option<f64>, usize, u32); 3] = [
    ("light load", Some(0.1), 200, 98),
    ("half load", Some(0.5), 800, 85),
    ("backlog", None, 1_600, 80),
];

#[derive(Clone, Copy)]
enum EnqueueMethod {
    Node,
    CommandLine,
    Sql,
}

#[derive(Serialize, Deserialize)]
#[serde(transparent)]
struct Work {
    ms: u64,
}

impl Job for Work {
    const NAME: &'static str = "work";
    type Output = ();
}

async fn work(Work { ms }: Work) -> Result<(), JobError> {
    sleep(Duration::from_millis(ms)).await;
    Ok(())
}

/// Prints the table, and returns the percentages by enqueue method and load.
pub(crate) fn run(is_quick: bool) -> Value {
    // Builds the program before anything is measured.
    program::meshwork_path();
    let server = Server::start(false);
    server.create("affinity", None);
    actix::System::new().block_on(async {
        let bench = Bench::start(server.tcp_url("affinity")).await;
        let mut table = format!("{:<28}", "keyed jobs on their owner");
        table.extend(LOADS.map(|(load, ..)| format!("{load:>12}")));
        let mut figures = Map::new();
        for (name, way) in [
            ("node", EnqueueMethod::Node),
            ("command line", EnqueueMethod::CommandLine),
            ("SQL", EnqueueMethod::Sql),
        ] {
            table.push_str(&format!("\n  {name:<26}"));
            let mut row = Map::new();
            for (load, share, jobs, _) in LOADS {
                let percent =
                    bench.measure(way, share, if is_quick { jobs / 8 } else { jobs }).await;
                eprintln!("affinity, {name}, {load}: {percent:.1} %");
                table.push_str(&format!("{percent:>10.1} %"));
                row.insert(load.replace(' ', "_"), percent.into());
            }
            figures.insert(name.replace(' ', "_").to_lowercase(), row.into());
        }
        let targets = LOADS.map(|(.., target)| format!("{target:>10} %")).concat();
        println!("{table}\n  {:<26}{targets}", "target");
        join_all(bench.nodes.iter().map(|node| node.shutdown(Duration::from_secs(1)))).await;
        figures.into()
    })
}

struct Bench {
    nodes: Vec<Mesh>,
    url: String,
    client: Client,
}

impl Bench {
    async fn start(url: String) -> Self {
        let mut nodes: Vec<Mesh> = Vec::new();
        for n in 0..NODES {
            let store = Store::postgres(&url).expect("a URL");
            let seed = nodes.first().map(|seed| seed.gossip_addr().to_string());
            let node = Mesh::builder(format!("node-{n}")).store(store).seeds(seed);
            nodes.push(node.slots(SLOTS).job(work).start().await.expect("a node starts"));
        }
        while nodes.iter().any(|node| node.hash_ring().len() < NODES) {
            sleep(Duration::from_millis(20)).await;
        }
        let (client, connection) = tokio_postgres::connect(&url, NoTls).await.expect("it connects");
        actix::spawn(connection);
        Self { nodes, url, client }
    }

    /// Runs `jobs` jobs, and returns the percentage that ran on their key's owner. The jobs arrive
    /// at random times. If `share` is `None`, they all arrive at once.
    async fn measure(&self, way: EnqueueMethod, share: Option<f64>, jobs: usize) -> f64 {
        let [done, started, hits] = self.counters();
        let mut rng = fastrand::Rng::with_seed(done);
        let (mut at, mut commands) = (Instant::now(), Vec::new());
        let batch = match (way, share) {
            (_, None) => jobs,
            // Enqueue ten jobs per command. At this rate, a process and a connection per job would
            // overload a small machine.
            (EnqueueMethod::CommandLine, Some(0.5..)) => 10,
            _ => 1,
        };
        let per_s = share.map(|share| share * CAPACITY / batch as f64);
        for _ in 0..jobs / batch {
            let job = |_| (format!("customer/{}", rng.u32(..10_000)), rng.u64(50..=150));
            let batch: Vec<_> = (0..batch).map(job).collect();
            match way {
                EnqueueMethod::Node => {
                    let jobs =
                        batch.into_iter().map(|(key, ms)| Enqueue::new(&Work { ms }).key(key));
                    self.nodes[rng.usize(..NODES)].enqueue_all(jobs).await.expect("it accepts");
                }
                EnqueueMethod::CommandLine => commands.push(self.command(&batch)),
                EnqueueMethod::Sql => self.sql(batch).await,
            }
            let gap_s = per_s.map_or(0.0, |per_s| -(1.0 - rng.f64()).ln() / per_s);
            at += Duration::from_secs_f64(gap_s);
            sleep_until(at).await;
        }
        for mut command in commands {
            assert!(command.wait().expect("the command ends").success());
        }
        while self.counters()[0] < done + jobs as u64 {
            sleep(Duration::from_millis(20)).await;
        }
        let [_, started_now, hits_now] = self.counters();
        100.0 * (hits_now - hits) as f64 / (started_now - started) as f64
    }

    fn command(&self, jobs: &[(String, u64)]) -> Child {
        let mut command = program::meshwork();
        command.args(["enqueue", Work::NAME, "--from", "-", "--db", &self.url]);
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut child = command.spawn().expect("the command starts");
        let line =
            |(key, ms): &(String, u64)| format!("{}\n", json!({ "key": key, "arguments": ms }));
        let lines: String = jobs.iter().map(line).collect();
        child.stdin.take().expect("piped").write_all(lines.as_bytes()).expect("the command reads");
        child
    }

    async fn sql(&self, jobs: Vec<(String, u64)>) {
        let (keys, ms): (Vec<_>, Vec<_>) =
            jobs.into_iter().map(|(key, ms)| (key, ms.to_string())).unzip();
        let enqueue = "SELECT meshwork.enqueue('work', ms, key => key)
            FROM unnest($1::text[], $2::text[]) u(key, ms)";
        self.client.execute(enqueue, &[&keys, &ms]).await.expect("it enqueues");
    }

    /// Returns three counts, summed over the nodes: jobs that succeeded, keyed jobs that started,
    /// and keyed jobs that started on their key's owner.
    fn counters(&self) -> [u64; 3] {
        self.nodes.iter().map(Mesh::metrics).fold([0; 3], |[done, started, hits], it| {
            [done + it.jobs_succeeded, started + it.keyed_jobs, hits + it.keyed_jobs_on_owner]
        })
    }
}
