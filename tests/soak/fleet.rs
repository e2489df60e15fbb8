//! The three node processes, and their deployments and faults.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use fastrand::Rng;
use meshwork_test_support::process::Process;
use meshwork_test_support::{ports, unless_unlinked, wait};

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

/// The conditions of a hosting platform.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Hosting {
    pub(crate) has_pid_namespaces: bool,
    /// The number of connections that the three nodes share, or 0 for no limit.
    pub(crate) connections: u32,
    /// Whether a second mesh runs on a copy of the database.
    pub(crate) has_copy: bool,
}

struct Node {
    setup: Setup,
    process: Process,
    /// The node's own process, which in a PID namespace is the child of `process`.
    pid: String,
}

impl Node {
    fn start(setup: Setup) -> Self {
        let log = File::options().create(true).append(true).open(format!("logs/{}", setup.name));
        // This path stays valid if a build replaces the program during the run.
        let mut command = Command::new("/proc/self/exe");
        if setup.has_pid_namespace {
            // The namespace has its own /proc, so the program is passed as an open file.
            let script =
                r#"exec unshare --pid --mount-proc --kill-child /proc/self/fd/3 "$@" 3<"$0""#;
            command = Command::new("sh");
            command.args(["-c", script, &format!("/proc/{}/exe", std::process::id())]);
        }
        command.current_dir(&setup.folder);
        command.arg("node").arg(serde_json::to_string(&setup).expect("JSON"));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log.expect("the log opens"));
        let mut process = Process::spawn(&mut command);
        let ready = BufReader::new(process.stdout.take().expect("a pipe")).lines().next();
        assert!(ready.is_some(), "a node did not start: see logs/{}", setup.name);
        let mut pid = process.id().to_string();
        if setup.has_pid_namespace {
            let child =
                Command::new("pgrep").args(["-P", &pid]).output().expect("pgrep is installed");
            pid = String::from_utf8_lossy(&child.stdout).trim().into();
        }
        Self { setup, process, pid }
    }

    fn kill(&mut self) {
        let status = Command::new("sh").args(["-c", "kill -KILL $0", &self.pid]).status();
        assert!(status.expect("a shell").success(), "{} was not running", self.setup.name);
        self.process.wait().expect("a child");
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
        let folder = format!("/proc/{}", self.pid);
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
    /// The nodes on the copy of the database.
    staging: Vec<Node>,
    names: usize,
    sample_at: Instant,
}

impl<'a> Fleet<'a> {
    pub(crate) fn start(database: &'a Database, hosting: Hosting) -> Self {
        let count = if hosting.has_copy { 5 } else { 3 };
        let seeds: Vec<_> = (0..count).map(|_| ports::reserved().to_string()).collect();
        let address = match hosting.connections {
            0 => database.address(),
            limit => database.limited_address(limit),
        };
        let setup = |place: usize| Setup {
            name: format!("shop-{place}"),
            release: Release::Old,
            place,
            addresses: seeds[..3].to_vec(),
            seeds: seeds.clone(),
            database: address.clone(),
            folder: ".".into(),
            has_pid_namespace: hosting.has_pid_namespaces,
        };
        let (nodes, mut staging) = ([0, 1, 2].map(setup).map(Node::start), Vec::new());
        if hosting.has_copy {
            let folder = PathBuf::from("staging");
            fs::create_dir_all(folder.join("failed")).expect("the folder is writable");
            let copy = database.copy_into(&folder);
            staging.extend([0, 1].map(|place| {
                Node::start(Setup {
                    name: format!("staging-{place}"),
                    addresses: seeds[3..].to_vec(),
                    database: copy.clone(),
                    folder: folder.clone(),
                    ..setup(place)
                })
            }));
        }
        Self { database, names: nodes.len(), nodes, staging, sample_at: Instant::now() }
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
        self.nodes.iter_mut().chain(&mut self.staging).for_each(Node::stop);
        let Some(staging) = self.staging.first() else { return };
        for Node { setup, .. } in unless_unlinked([&self.nodes[0], staging]) {
            let log = fs::read_to_string(format!("logs/{}", setup.name)).expect("the log exists");
            if !log.contains("#database-copy") {
                Event::Problem(format!("{} did not report the copy", setup.name)).record();
            }
        }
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
                self.nodes[place].kill();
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
