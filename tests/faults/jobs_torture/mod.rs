//! Kills, freezes and partitions the nodes of a mesh and their database, and checks the jobs
//! against a separate ledger.
//!
//! Each node is a process. Its jobs write a ledger line when they start, at each step and when they
//! finish. The jobs' other effects are in the database. The nodes run this test program, because
//! `meshwork node` has no handler that writes a ledger. Both programs use the same library.
//!
//! In the first part, all nodes race for the same few jobs while other threads compete for the
//! CPUs. In the second part, some jobs outlast a lease term, which must not make them run twice.
//! Nodes are killed or suspended for longer than their lease, and the database fails too:
//!
//! - PostgreSQL: connections are cut or stall, sessions are terminated repeatedly, and the server
//!   crashes or is stopped, and restarts;
//! - SQLite: another program locks the file for longer than a lease term, and the disk fills up
//!   (skipped with a message if this user may not mount a small filesystem).
//!
//! Then, after a phase without faults:
//!
//! - Every accepted job has finished. It succeeded, or is dead for a reason that the faults explain.
//! - No run of a job did anything after the next run had started.
//! - No limit key or tenant had more runs at a time than its mesh-wide limit allows, although some jobs
//!   have several keys, and an operator has paused gates and updated jobs throughout.
//! - The persisted outcome is that of the last run, whatever earlier runs tried to write.
//! - A job was restarted only after its previous run was lost: either that node's generation has ended,
//!   or an error is recorded.
//! - On PostgreSQL, short jobs increment a counter in their own transaction. Each job that succeeded
//!   incremented it exactly once, and no other job did.
//! - In jobs with steps, no finished step ran again, and each transactional step took effect exactly
//!   once. A separate test kills a node at each point inside and between the steps.
//! - Each flow received its signals once and in order, changed a durable actor once, and was undone once
//!   unless it succeeded. Each dead flow was reported once to its failure handler.
//! - A session and its successors received each message once and in order.
//!
//! `MESHWORK_TORTURE_S` sets the duration of each part on each database (5 s by default). The
//! second part lasts at least until every fault has occurred. `MESHWORK_SEED` sets the order of the
//! faults.

mod database;
mod failovers;
mod flows;
mod ledger;
mod limits;
mod node;
mod sessions;
mod steps;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{env, thread};

use fastrand::Rng;
use futures_util::future::{join_all, join5};
use meshwork::JobId;
use meshwork::admin::{JobRow, JobState};
use meshwork::jobs::Recorded;
use meshwork::prelude::*;
use meshwork_test_support::harness::{self, Named, Role};
use meshwork_test_support::process::Process;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use self::database::{Database, Fault, REFUSED};
use self::failovers::Replication::{Asynchronous, Synchronous};
use self::failovers::promote_under_load;
use self::ledger::{Run, Runs, overlap};
use self::node::{LEASE, Long, Setup, Work};
use self::steps::Staged;
use meshwork_test_support::postgres::{PoolMode, Server};

const CALLERS: usize = 64;
/// The additional callers that enqueue jobs with steps.
const STEP_CALLERS: usize = 8;
/// One in this many jobs outlasts a lease term.
const LONG_EVERY: usize = 50;
/// The time limit of the phase without faults. Each caller leaves at most one job for this phase.
/// Even if all were long jobs that run exclusively after a crash, they would need only a third of
/// this time.
const GRACE: Duration = Duration::from_secs(120);
const FAULT_EVERY: Duration = Duration::from_millis(250);
/// Counts the jobs with a wrong counter. It must be 1 if the job succeeded in a transaction, and 0
/// otherwise.
const MISCOUNTED: &str = "
    SELECT count(*) FROM meshwork.job j FULL JOIN counts c ON c.job = j.id
    WHERE coalesce(c.count, 0) <> CASE WHEN j.handler = 'work' AND j.state = 'succeeded' THEN 1 ELSE 0 END";

pub(crate) const TESTS: &[Named<fn()>] = &[
    ("nodes_race_for_jobs_on_sqlite", || torture(Part::Race, Database::sqlite)),
    ("nodes_race_for_jobs_on_postgres", || torture(Part::Race, Database::postgres)),
    ("jobs_survive_faults_on_sqlite", || torture(Part::Torture, Database::sqlite)),
    ("jobs_survive_faults_on_postgres", || torture(Part::Torture, Database::postgres)),
    ("steps_survive_a_kill_at_every_point_on_sqlite", || kill_in_steps(Database::sqlite)),
    ("steps_survive_a_kill_at_every_point_on_postgres", || kill_in_steps(Database::postgres)),
    ("synchronous_failovers_lose_no_accepted_job", || promote_under_load(Synchronous, None)),
    ("jobs_resume_after_asynchronous_failovers", || promote_under_load(Asynchronous, None)),
    ("synchronous_failovers_behind_a_pooler_lose_no_accepted_job", || {
        promote_under_load(Synchronous, Some(PoolMode::Session));
    }),
    ("jobs_resume_after_asynchronous_failovers_behind_a_pooler", || {
        promote_under_load(Asynchronous, Some(PoolMode::Transaction));
    }),
];

pub(crate) const ROLES: &[Named<Role>] = &[("node", |setup| node::run(setup[0]))];

fn torture(part: Part, database: fn() -> Database) {
    let seconds = env::var("MESHWORK_TORTURE_S").map_or(5, |text| text.parse().unwrap());
    let seed =
        env::var("MESHWORK_SEED").map_or_else(|_| fastrand::u64(..), |text| text.parse().unwrap());
    println!("MESHWORK_SEED={seed} MESHWORK_TORTURE_S={seconds}");
    let (rng, time) = (Rng::with_seed(seed), Duration::from_secs(seconds));
    actix::System::new().block_on(run(part, database(), rng, time));
}

/// The kind of stress that the nodes are put under.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    /// Nodes compete for jobs while the CPUs are busy.
    Race,
    /// Nodes and the database suffer faults.
    Torture,
}

impl Part {
    fn nodes(self) -> usize {
        match self {
            Self::Race => 5,
            Self::Torture => 3,
        }
    }

    fn slots(self) -> usize {
        match self {
            // More slots than jobs, so that every node is always trying to claim.
            Self::Race => CALLERS,
            Self::Torture => 4,
        }
    }

    fn work(self) -> Work {
        Work { steps: if self == Self::Race { 0 } else { 3 } }
    }
}

/// The counts of the jobs' outcomes and runs.
#[derive(Default)]
struct Tally {
    accepted: usize,
    succeeded: usize,
    dead: usize,
    overlapping: usize,
    runs: usize,
}

impl Tally {
    fn text(&self, of: &str) -> String {
        let Self { accepted, succeeded, dead, overlapping, runs } = self;
        let lost = accepted - succeeded - dead;
        format!(
            "{of}: accepted {accepted}, succeeded {succeeded}, dead {dead}, lost {lost}, overlapping \
             {overlapping}; {runs} runs"
        )
    }
}

/// A node's process, which is restarted whenever it exits.
struct Node {
    setup: String,
    child: Process,
}

impl Node {
    fn start(setup: &Setup) -> Self {
        let setup = serde_json::to_string(setup).unwrap();
        Self { child: spawn(&setup), setup }
    }

    fn keep_alive(&mut self) {
        if self.child.try_wait().unwrap().is_some() {
            self.child = spawn(&self.setup);
        }
    }

    fn signal(&self, signal: Signal) {
        let _ = kill(Pid::from_raw(self.child.id().cast_signed()), signal);
    }
}

fn spawn(setup: &str) -> Process {
    Process::spawn(&mut harness::command("node", &[setup]))
}

async fn run(part: Part, database: Database, rng: Rng, time: Duration) {
    let database = Arc::new(database);
    let setup = |name: String, seeds: Vec<String>| Setup {
        name,
        seeds,
        slots: part.slots(),
        database: database.address(),
        ledger: database.ledger(),
        is_hurried: true,
    };
    // This node only enqueues. It runs in the test's process, so only database faults affect it.
    let front = setup("front".into(), vec![]).builder().slots(0).start().await.unwrap();
    limits::set(&front).await;
    let seeds = vec![front.gossip_addr().to_string()];
    let nodes = (0..part.nodes()).map(|n| Node::start(&setup(format!("n{n}"), seeds.clone())));
    let (nodes, is_over) = (nodes.collect(), Arc::new(AtomicBool::new(false)));
    let hardship = {
        let (database, is_over) = (database.clone(), is_over.clone());
        let until = Instant::now() + time;
        actix_rt::task::spawn_blocking(move || {
            let nodes = match part {
                Part::Race => starve(nodes, until),
                Part::Torture => inject_faults(nodes, &database, rng, until),
            };
            is_over.store(true, Ordering::Relaxed);
            nodes
        })
    };
    let callers = (0..CALLERS).map(|caller| enqueue(&front, part, caller, &is_over));
    let step_callers = (0..STEP_CALLERS).map(|_| enqueue_staged(&front, &is_over));
    let flow_callers = (0..STEP_CALLERS).map(|caller| flows::enqueue(&front, caller, &is_over));
    let (by_caller, said, staged, flows, ()) = join5(
        join_all(callers),
        sessions::talk(&front, &is_over, GRACE),
        join_all(step_callers),
        join_all(flow_callers),
        limits::operate(&front, &is_over),
    )
    .await;
    let (accepted, staged) = (by_caller.concat(), staged.concat());
    let mut nodes = hardship.await.unwrap();
    let of = format!("{}, {part:?}", database.name());
    eprintln!("{of}: {} jobs accepted; no more faults", accepted.len());
    let rows = settle(&front, &accepted, &mut nodes).await;
    let staged = settle(&front, &staged, &mut nodes).await;
    let unstored = steps::check(&front, &staged, &database).await;
    println!("{of}: {} jobs with steps; {unstored} runs of steps were interrupted", staged.len());
    let (flows, until) =
        (settle(&front, &flows.concat(), &mut nodes).await, Instant::now() + GRACE);
    // Compensations run after their flow has finished.
    while let Some(wrong) =
        flows::find_wrong(&front, &flows).await.or(sessions::find_wrong(&front, said).await)
    {
        assert!(Instant::now() < until, "{wrong}");
        nodes.iter_mut().for_each(Node::keep_alive);
        actix_rt::time::sleep(Duration::from_millis(100)).await;
    }
    println!("{of}: {} flows; {said} messages to sessions", flows.len());
    drop(nodes);
    front.shutdown(Duration::ZERO).await;
    let runs = Runs::read(&database.ledger());
    let tally = check(&rows, &runs, &database);
    println!("{of}: at most {:?} runs at a time under limits", limits::check(&by_caller, &runs));
    if let Database::Postgres { server, .. } = &*database {
        counted_once(server, &rows);
    }
    println!("{}", tally.text(&of));
}

/// Runs one job for each point inside and between its steps. Each job kills its node at its point.
fn kill_in_steps(database: fn() -> Database) {
    let database = database();
    let setup = |name: &str, seeds, slots| Setup {
        name: name.into(),
        seeds,
        slots,
        database: database.address(),
        ledger: database.ledger(),
        is_hurried: true,
    };
    actix::System::new().block_on(async {
        let front = setup("front", vec![], 0).builder().start().await.unwrap();
        let seeds = vec![front.gossip_addr().to_string()];
        let mut nodes = ["n0", "n1"].map(|name| Node::start(&setup(name, seeds.clone(), 1)));
        let mut rows = Vec::new();
        for point in steps::points(&database) {
            let job = Enqueue::new(&Staged { kills_at: Some(point.clone()) });
            let job = front.enqueue(job).await.unwrap().id();
            rows.extend(settle(&front, &[job], &mut nodes).await);
            let record = front.job_details(job).await.unwrap().unwrap();
            assert_eq!(record.summary.state, JobState::Succeeded, "{point}: {record:?}");
            assert!(record.errors.iter().any(|it| it.error.starts_with("interrupted")), "{point}");
        }
        let unstored = steps::check(&front, &rows, &database).await;
        assert!(unstored >= 3, "only {unstored} runs of steps were interrupted");
        drop(nodes);
        front.shutdown(Duration::ZERO).await;
    });
}

/// Keeps each CPU busy with two spinning threads.
fn starve(nodes: Vec<Node>, until: Instant) -> Vec<Node> {
    let threads = 2 * thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| while Instant::now() < until {});
        }
    });
    nodes
}

/// A fault of a node or of the database.
#[derive(Clone, Copy)]
enum InjectedFault {
    Kill,
    Freeze,
    Database(Fault),
}

/// Injects faults one after another until `until`, and returns the nodes.
fn inject_faults(
    mut nodes: Vec<Node>,
    database: &Database,
    mut rng: Rng,
    until: Instant,
) -> Vec<Node> {
    let mut faults =
        vec![InjectedFault::Kill, InjectedFault::Kill, InjectedFault::Kill, InjectedFault::Freeze];
    faults.extend(database.faults().into_iter().map(InjectedFault::Database));
    // The first round always completes, so every fault occurs at least once.
    let mut is_first = true;
    while is_first || Instant::now() < until {
        rng.shuffle(&mut faults);
        for &injected in &faults {
            if !is_first && Instant::now() >= until {
                break;
            }
            nodes.iter_mut().for_each(Node::keep_alive);
            let node = rng.choice(&nodes).unwrap();
            match injected {
                InjectedFault::Kill => node.signal(Signal::SIGKILL),
                InjectedFault::Freeze => {
                    node.signal(Signal::SIGSTOP);
                    thread::sleep(LEASE.mul_f64(0.9 + rng.f64()));
                    node.signal(Signal::SIGCONT);
                }
                InjectedFault::Database(fault) => database.inject(fault, &mut rng),
            }
            thread::sleep(FAULT_EVERY);
        }
        is_first = false;
    }
    nodes
}

/// Enqueues one job after another, until the faults are over.
async fn enqueue(front: &Mesh, part: Part, caller: usize, is_over: &AtomicBool) -> Vec<JobId> {
    let mut accepted = Vec::new();
    while !is_over.load(Ordering::Relaxed) {
        let nth = caller + accepted.len();
        accepted.push(if part == Part::Torture && nth.is_multiple_of(LONG_EVERY) {
            enqueue_one(front, limits::restrict(Enqueue::new(&Long), caller), is_over).await
        } else {
            // Give jobs under a limit at least one step. Without a step, runs are too short to
            // overlap, so they would not test the limit.
            let work = Work { steps: part.work().steps.max(limits::is_limited(caller).into()) };
            enqueue_one(front, limits::restrict(Enqueue::new(&work), caller), is_over).await
        });
    }
    accepted
}

/// Enqueues jobs with steps, one at a time, until the faults are over.
async fn enqueue_staged(front: &Mesh, is_over: &AtomicBool) -> Vec<JobId> {
    let mut accepted = Vec::new();
    while !is_over.load(Ordering::Relaxed) {
        accepted.push(enqueue_one(front, Enqueue::new(&Staged { kills_at: None }), is_over).await);
    }
    accepted
}

/// Retries an enqueue until the job is accepted. Then awaits the outcome, so that callers do not
/// enqueue more jobs than the nodes can run.
async fn enqueue_one<J: Job>(front: &Mesh, job: Enqueue<J>, is_over: &AtomicBool) -> JobId {
    let began = Instant::now();
    let ticket = loop {
        // Every try uses the same id, so no job is stored twice.
        match front.enqueue(job.clone()).await {
            Ok(ticket) => break ticket,
            Err(error) if error.is_retryable() && began.elapsed() < GRACE => {
                if error.to_string().contains("disk is full") {
                    REFUSED.fetch_add(1, Ordering::Relaxed);
                }
                actix_rt::time::sleep(Duration::from_millis(20)).await;
            }
            Err(error) => panic!("a job is refused for good: {error}"),
        }
    };
    loop {
        match front.outcome_within(&ticket, FAULT_EVERY).await {
            Ok(None) if !is_over.load(Ordering::Relaxed) => {}
            Ok(_) => return ticket.id(),
            Err(error) => panic!("{:?} has no outcome: {error}", ticket.id()),
        }
    }
}

/// Waits until all these jobs have finished, and returns their rows.
async fn settle(front: &Mesh, jobs: &[JobId], nodes: &mut [Node]) -> Vec<JobRow> {
    let until = Instant::now() + GRACE;
    loop {
        nodes.iter_mut().for_each(Node::keep_alive);
        let mut rows = Vec::new();
        for some in jobs.chunks(1_000) {
            rows.extend(front.lookup(some.to_vec()).await.unwrap_or_default());
        }
        if rows.len() == jobs.len() && rows.iter().all(|row| row.state.is_final()) {
            return rows;
        }
        let open: Vec<&JobRow> = rows.iter().filter(|row| !row.state.is_final()).take(10).collect();
        let (found, all) = (rows.len(), jobs.len());
        assert!(Instant::now() < until, "of {all} jobs {found} are there, and open: {open:?}");
        actix_rt::time::sleep(Duration::from_millis(100)).await;
    }
}

fn check(rows: &[JobRow], runs: &Runs, database: &Database) -> Tally {
    let mut tally = Tally { accepted: rows.len(), runs: runs.count(), ..Tally::default() };
    for row in rows {
        let runs = runs.of(row.id);
        match &row.recorded {
            Some(Recorded::Succeeded(claim)) => {
                let run = runs.last().unwrap_or_else(|| panic!("{row:?} was never run"));
                assert_eq!(
                    format!("\"{}\"", run.claim),
                    **claim,
                    "{row:?} is of another: {runs:?}"
                );
                assert!(run.has_ended, "{row:?} was never run to its end");
                tally.succeeded += 1;
            }
            Some(Recorded::Dead { error, .. } | Recorded::Interrupted { error, .. }) => {
                let reasons =
                    ["interrupted by the crash", "interrupted by the expiry of its node's lease"];
                let is_stated = reasons.iter().any(|reason| error.starts_with(reason));
                assert!(is_stated, "{row:?} is dead for no fault of its nodes");
                tally.dead += 1;
            }
            _ => panic!("{row:?} has no outcome that anybody asked for"),
        }
        if let Some(runs) = overlap(runs) {
            eprintln!("two runs of {} at once: {runs:?}", row.id);
            tally.overlapping += 1;
        }
        for Run { claim, .. } in runs.iter().rev().skip(1) {
            let is_lost = database.has_lost(row.id, claim);
            assert!(is_lost, "{row:?} was begun again, though {claim} had it: {runs:?}");
        }
    }
    assert_eq!(tally.overlapping, 0);
    tally
}

/// Asserts that each successful job incremented its counter exactly once. Long jobs have no
/// transaction, and so no counter.
fn counted_once(server: &Server, rows: &[JobRow]) {
    assert_eq!(server.ask("postgres", MISCOUNTED), "0", "jobs that have not counted exactly once");
    let succeeded = rows.iter().filter(|row| row.state == JobState::Succeeded).count();
    let counted = "
        SELECT (SELECT sum(count) FROM counts) + count(*) FROM meshwork.job
        WHERE handler = 'long' AND state = 'succeeded'";
    assert_eq!(server.ask("postgres", counted), succeeded.to_string());
}
