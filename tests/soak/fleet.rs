//! The three node processes, and their deployments and faults.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use fastrand::Rng;
use meshwork_test_support::process::Process;
use meshwork_test_support::{ports, wait};

use crate::database::Database;
use crate::ledger::{Event, measure};
use crate::node::{LEASE, Setup};
use crate::shop::Release;

/// The sampling interval. It is coprime with the 60 s period of pruning and autovacuum, so that
/// samples cover all phases of that period.
const SAMPLE_EVERY: Duration = Duration::from_secs(13);

#[derive(Clone, Copy, Debug)]
enum Fault {
    /// Replaces the node at this index with one that has a new name.
    Deploy(usize, Release),
    Kill {
        place: usize,
        keeps_name: bool,
    },
    Outage {
        length: Duration,
        is_crash: bool,
    },
}

/// Returns the faults of one quarter of the run.
///
/// Restarts would hide a leak, so node 0 is replaced only in the first quarter. The other quarters
/// all have the same faults, which makes their figures comparable.
fn plan(is_first: bool, length: Duration, rng: &mut Rng) -> Vec<Fault> {
    let roll = |release, first| (first..3).map(move |place| Fault::Deploy(place, release));
    if is_first {
        return [Release::New, Release::Old, Release::New]
            .into_iter()
            .flat_map(|it| roll(it, 0))
            .collect();
    }
    let mut faults: Vec<_> = roll(Release::Old, 1).chain(roll(Release::New, 1)).collect();
    for _ in 0..length.as_secs().div_ceil(120) {
        let kill = Fault::Kill { place: rng.usize(1..3), keeps_name: rng.bool() };
        faults.insert(rng.usize(..=faults.len()), kill);
    }
    for length in [LEASE * 4 / 3, LEASE / 6] {
        faults.insert(rng.usize(..=faults.len()), Fault::Outage { length, is_crash: rng.bool() });
    }
    faults
}

struct Node {
    setup: Setup,
    process: Process,
}

impl Node {
    fn start(setup: Setup) -> Self {
        let log = File::options().create(true).append(true).open(format!("logs/{}", setup.name));
        // This path stays valid if a build replaces the program during the run.
        let mut command = Command::new("/proc/self/exe");
        command.arg("node").arg(serde_json::to_string(&setup).expect("JSON"));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log.expect("the log opens"));
        let mut process = Process::spawn(&mut command);
        let ready = BufReader::new(process.stdout.take().expect("a pipe")).lines().next();
        assert!(ready.is_some(), "a node did not start: see logs/{}", setup.name);
        Self { setup, process }
    }

    fn has_exited(&mut self) -> bool {
        self.process.try_wait().expect("a child").is_some()
    }

    fn stop(&mut self) {
        drop(self.process.stdin.take());
        wait::until("a node shuts down", || self.has_exited());
        let status = self.process.wait().expect("a child");
        if !status.success() {
            Event::Problem(format!("{} shut down with {status}", self.setup.name)).record();
        }
    }

    fn measure(&self) -> Option<()> {
        let node = if self.setup.place == 0 { "the oldest node" } else { "another node" };
        let folder = format!("/proc/{}", self.process.id());
        let status = fs::read_to_string(format!("{folder}/status")).ok()?;
        let field = |name| -> Option<f64> {
            status.split_whitespace().skip_while(|word| *word != name).nth(1)?.parse().ok()
        };
        // The executable's pages are excluded, because they would dwarf a leak.
        measure(format!("memory KiB of {node}"), field("RssAnon:")? + field("VmSwap:")?);
        measure(format!("threads of {node}"), field("Threads:")?);
        measure(
            format!("open files of {node}"),
            fs::read_dir(format!("{folder}/fd")).ok()?.count() as f64,
        );
        Some(())
    }
}

pub(crate) struct Fleet<'a> {
    database: &'a Database,
    nodes: [Node; 3],
    names: usize,
    sample_at: Instant,
}

impl<'a> Fleet<'a> {
    pub(crate) fn start(database: &'a Database) -> Self {
        let addresses = [(); 3].map(|()| ports::reserved().to_string());
        let nodes = [0, 1, 2].map(|place| {
            let (name, addresses) = (format!("shop-{place}"), addresses.clone());
            Node::start(Setup {
                name,
                release: Release::Old,
                place,
                addresses,
                database: database.address(),
            })
        });
        Self { database, names: nodes.len(), nodes, sample_at: Instant::now() }
    }

    /// Spreads the faults over four quarters, and takes samples in between.
    pub(crate) fn run(&mut self, quarter: Duration, mut rng: Rng) {
        let began = Instant::now();
        for number in 0..4 {
            let faults = plan(number == 0, quarter, &mut rng);
            // The oldest node gets the rest of the first quarter to warm up.
            let span = if number == 0 { quarter.mul_f64(0.7) } else { quarter };
            let gap = span / (faults.len() as u32 + 1);
            for (position, fault) in (1..).zip(faults) {
                self.watch_until(began + quarter * number + gap * position);
                println!("{:5} s  {fault:?}", began.elapsed().as_secs());
                self.inject(fault);
            }
        }
        self.watch_until(began + quarter * 4);
    }

    pub(crate) fn stop(&mut self) {
        self.nodes.iter_mut().for_each(Node::stop);
    }

    fn watch_until(&mut self, end: Instant) {
        loop {
            for place in 0..self.nodes.len() {
                if self.nodes[place].has_exited() {
                    Event::Problem(format!("{} exited by itself", self.nodes[place].setup.name))
                        .record();
                    self.replace(place, false);
                }
            }
            if self.sample_at <= Instant::now() {
                self.sample_at = Instant::now() + SAMPLE_EVERY;
                self.database.measure();
                for node in &self.nodes {
                    node.measure().expect("/proc describes a running node");
                }
            }
            if end <= Instant::now() {
                return;
            }
            sleep(end.min(self.sample_at).saturating_duration_since(Instant::now()));
        }
    }

    fn inject(&mut self, fault: Fault) {
        let name = match fault {
            Fault::Deploy(place, release) => {
                self.nodes[place].stop();
                self.nodes[place].setup.release = release;
                self.replace(place, false);
                "replaced nodes"
            }
            Fault::Kill { place, keeps_name } => {
                let process = &mut self.nodes[place].process;
                process.kill().and_then(|()| process.wait()).expect("a child");
                self.replace(place, keeps_name);
                "kills"
            }
            Fault::Outage { length, is_crash } => {
                self.database.interrupt(length, is_crash);
                "database outages"
            }
        };
        Event::Met(name.to_owned(), 1).record();
    }

    fn replace(&mut self, place: usize, keeps_name: bool) {
        let mut setup = self.nodes[place].setup.clone();
        if !keeps_name {
            setup.name = format!("shop-{}", self.names);
            self.names += 1;
        }
        self.nodes[place] = Node::start(setup);
    }
}
