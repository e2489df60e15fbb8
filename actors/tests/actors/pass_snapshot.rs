//! Tests the contents of a pass directory's snapshot.
#![cfg(target_os = "linux")]

use std::assert_matches;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc;
use std::time::Duration;

use meshwork_actors::passes::client::pass::Pass;
use meshwork_actors::passes::client::{ClientOptions, PassClient};
use meshwork_actors::passes::directory::host::PassHost;
use meshwork_actors::passes::directory::snapshot::{
    ClientSnapshot, InFlight, PassCounters, PassRates, PassSnapshot, Presence, RunningPass,
    WorkerSnapshot,
};
use meshwork_actors::passes::memory::error::OpenError;
use meshwork_actors::passes::worker::registry::PassRegistry;
use meshwork_actors::passes::worker::thread::{WorkerOptions, WorkerThread};
use meshwork_protocol::passes::ClosureId;
use meshwork_protocol::passes::files::FILE_NAME;
use meshwork_protocol::passes::layout::Geometry;
use rustix::fs::{CWD, RenameFlags, renameat_with};

fn open(directory: &Path) -> Arc<PassHost> {
    let geometry = Geometry { clients: 4, slots_per_client: 64, ..Geometry::default() };
    PassHost::open(directory, Some(geometry)).unwrap()
}

fn join(host: &Arc<PassHost>, name: &str) -> PassClient {
    PassClient::join(host, ClientOptions { name: name.into(), ..Default::default() }).unwrap()
}

#[test]
fn snapshot_shows_workers_clients_and_passes_in_flight() {
    let directory = tempfile::tempdir().unwrap();
    let host = open(directory.path());
    let registry = PassRegistry::new();
    let (begun, has_begun) = mpsc::channel();
    let (go, may_go) = mpsc::channel::<()>();
    let may_go = std::sync::Mutex::new(may_go);
    registry
        .register("hold", move |_| {
            begun.send(()).unwrap();
            may_go.lock().unwrap().recv().unwrap();
            Ok::<_, String>([])
        })
        .unwrap();
    registry.register_id(ClosureId(7), |_| Ok::<_, String>([])).unwrap();
    let options = WorkerOptions { name: "w".into(), ..Default::default() };
    let worker = WorkerThread::spawn(&host, registry, &options).unwrap();
    let client = join(&host, "c");
    let first = client.submit(&Pass::named("hold", b"".as_slice()).deadline(Duration::MAX));
    has_begun.recv().unwrap();
    client.submit(&Pass::named("hold", b"".as_slice()).low_priority()).unwrap();
    client.submit(&Pass::named("nobody's", b"".as_slice())).unwrap();

    let seen = PassHost::look(directory.path()).unwrap();
    let pid = std::process::id();
    let (worker_up, client_up) = (seen.workers[0].up_us, seen.clients[0].up_us);
    let left_us = seen.workers[0].running.as_ref().and_then(|running| running.left_us);
    assert!(left_us.is_some_and(|left| left > 0), "{seen:?}");
    let in_flight = InFlight { ready: 2, claimed: 1, done: 0 };
    let expected = PassSnapshot {
        taken_us: seen.taken_us,
        geometry: host.ring().layout().geometry,
        workers: vec![WorkerSnapshot {
            beat: host.ring().beats()[0].load(std::sync::atomic::Ordering::Relaxed),
            worker: worker.index(),
            epoch: 1,
            name: "w".into(),
            pid,
            state: Presence::Alive,
            up_us: worker_up,
            finished: 0,
            runs: vec!["0x7".into(), "hold".into()],
            running: Some(RunningPass {
                progress: None,
                pass: first.unwrap(),
                closure: "hold".into(),
                attempt: 0,
                left_us,
            }),
        }],
        clients: vec![ClientSnapshot {
            client: client.index(),
            epoch: 1,
            name: "c".into(),
            pid,
            state: Presence::Alive,
            up_us: client_up,
            first_slot: 0,
            slots: 64,
            in_flight,
            collected: 0,
        }],
        in_flight,
        counters: PassCounters::default(),
    };
    assert_eq!(seen, expected);

    go.send(()).unwrap();
    go.send(()).unwrap();
    let mut ended = 0;
    while ended < 2 {
        ended += client.poll(|_| {});
    }
    let later = host.snapshot().unwrap();
    assert_eq!(later.workers[0].finished, 2);
    assert_eq!(later.workers[0].running, None);
    assert_eq!(later.clients[0].collected, 2);
    assert_eq!(later.in_flight, InFlight { ready: 1, claimed: 0, done: 0 });
}

#[test]
fn snapshot_distinguishes_dead_live_and_departed_processes() {
    let directory = tempfile::tempdir().unwrap();
    let host = open(directory.path());
    let killed = host.join_worker("killed").unwrap();
    let alive = host.join_worker("alive").unwrap();
    // Dropping a worker without calling `leave_worker` has the same effect as killing its process.
    drop(killed);
    drop(host.join_client("killed").unwrap());
    let left = join(&host, "left");
    left.submit(&Pass::named("nobody's", b"".as_slice())).unwrap();
    drop(left);
    let clean = join(&host, "clean");
    let seen = PassHost::look(directory.path()).unwrap();
    let workers: Vec<_> = seen.workers.iter().map(|w| (w.name.as_str(), w.state)).collect();
    assert_eq!(workers, [("killed", Presence::Dead), ("alive", Presence::Alive)]);
    let clients: Vec<_> = seen.clients.iter().map(|c| (c.name.as_str(), c.state)).collect();
    assert_eq!(
        clients,
        [("killed", Presence::Dead), ("left", Presence::Left), ("clean", Presence::Alive)]
    );
    drop(clean);
    host.leave_worker(alive);
    let seen = PassHost::look(directory.path()).unwrap();
    assert_eq!((seen.workers.len(), seen.clients.len()), (1, 2));
}

/// Takes snapshots while another thread runs `change`. Returns the first error.
fn snapshot_during(directory: &Path, change: impl FnOnce() + Send) -> Result<(), OpenError> {
    std::thread::scope(|scope| {
        let changer = scope.spawn(change);
        while !changer.is_finished() {
            PassHost::look(directory)?;
        }
        PassHost::look(directory).map(drop)
    })
}

#[test]
fn snapshot_reports_a_missing_directory_if_it_is_moved_concurrently() {
    let folder = tempfile::tempdir().unwrap();
    let [directory, moved] = ["passes", "moved"].map(|name| folder.path().join(name));
    drop(open(&directory));
    for _ in 0..300 {
        let result = snapshot_during(&directory, || std::fs::rename(&directory, &moved).unwrap());
        let error = result.unwrap_err().to_string();
        assert!(error.contains("there is no such directory"), "{error}");
        std::fs::rename(&moved, &directory).unwrap();
    }
}

#[test]
fn snapshot_succeeds_while_the_directory_is_being_replaced() {
    let folder = tempfile::tempdir().unwrap();
    let [directory, other] = ["passes", "other"].map(|name| folder.path().join(name));
    drop((open(&directory), open(&other)));
    let swap = || renameat_with(CWD, &directory, CWD, &other, RenameFlags::EXCHANGE).unwrap();
    for _ in 0..300 {
        let result = snapshot_during(&directory, swap);
        assert!(result.is_ok(), "{result:?}");
    }
}

#[test]
fn snapshot_takes_no_lock_and_creates_no_file() {
    let directory = tempfile::tempdir().unwrap();
    let gone = directory.path().join("gone");
    let error = |path: &Path| PassHost::look(path).unwrap_err();
    assert_eq!(
        error(&gone).to_string(),
        format!(
            "cannot read the pass directory {}: there is no such directory; use the path that the \
             workers and clients open",
            gone.display()
        )
    );
    assert!(!gone.exists());
    assert_matches!(error(directory.path()), OpenError::Nothing { .. });
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);

    let host = open(directory.path());
    PassHost::look(directory.path()).unwrap();
    // The snapshot has locked no row of the worker table, so 64 workers can still join.
    let seats: Vec<_> = (0..64).map(|_| host.join_worker("").unwrap()).collect();
    PassHost::look(directory.path()).unwrap();
    drop(seats);

    let file = directory.path().join(FILE_NAME);
    std::fs::remove_file(&file).unwrap();
    std::fs::write(&file, [7; 10_000]).unwrap();
    assert_matches!(error(directory.path()), OpenError::File { .. });
}

#[test]
fn pass_rates_count_from_zero_for_a_worker_that_replaced_another() {
    let directory = tempfile::tempdir().unwrap();
    let host = open(directory.path());
    let _seats = [host.join_worker("a").unwrap(), host.join_worker("b").unwrap()];
    let _range = host.join_client("c").unwrap();
    let mut earlier = host.snapshot().unwrap();
    earlier.workers[0].finished = 100;
    earlier.workers[1].finished = 1_000;
    earlier.clients[0].collected = 10;
    let mut later = earlier.clone();
    later.taken_us += 500_000;
    later.workers[0].finished = 150;
    later.workers[1].epoch += 2;
    later.workers[1].finished = 3;
    later.clients[0].collected = 11;
    let rates = PassRates::between(&earlier, &later);
    assert_eq!(rates, PassRates { finished_per_s: 106.0, collected_per_s: 2.0 });
}
