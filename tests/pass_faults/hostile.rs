//! Tests passes with processes that die, are suspended, fork or fill the disk, and with invalid
//! pass files.
#![allow(clippy::zombie_processes, reason = "a worker that is killed leaves its child behind")]

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use meshwork::passes::Spin;
use meshwork_actors::passes::client::pass::{Completion, Pass, PassOutcome, SubmitError};
use meshwork_actors::passes::client::{ClientOptions, PassClient};
use meshwork_actors::passes::directory::heartbeat::Heartbeat;
use meshwork_actors::passes::directory::host::PassHost;
use meshwork_actors::passes::directory::recovery::{ReclaimReport, Reclaimer, ReclaimerOptions};
use meshwork_actors::passes::worker::registry::{PassCall, PassRegistry};
use meshwork_actors::passes::worker::thread::{WorkerOptions, WorkerThread};
use meshwork_actors::runtime::clock::Clock;
use meshwork_protocol::passes::WorkerIndex;
use meshwork_protocol::passes::layout::Geometry;
use meshwork_protocol::passes::recovery::Input;
use meshwork_protocol::time::Instant;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{Id, WaitPidFlag, WaitStatus, waitid};
use nix::unistd::Pid;

use meshwork_test_support::harness::{Named, Process, Role, receive_line, send_line};
use meshwork_test_support::passes::{collect, join, open, open_for};
use meshwork_test_support::skip;
use meshwork_test_support::wait::until;

pub(crate) const TESTS: &[Named<fn()>] = &[
    ("a_pass_claimed_by_a_killed_worker_runs_on_another_worker", killed_worker),
    ("a_dead_worker_is_detected_even_if_its_subprocess_is_still_running", child_of_a_closure),
    ("a_dead_worker_is_detected_even_if_its_forked_child_is_still_running", forked_and_stays),
    ("a_child_forked_by_a_closure_does_not_complete_the_pass", forked_and_returns),
    ("a_forked_child_can_submit_passes_after_reopening_the_directory", forked_and_reopens),
    ("three_hundred_processes_that_start_at_once_create_one_pass_file", simultaneous_starts),
    ("a_full_filesystem_rejects_new_passes_without_harming_those_in_flight", full_filesystem),
    ("opening_fails_if_the_filesystem_has_no_room_for_the_pass_file", no_room_for_the_file),
    ("opening_a_pass_directory_fails_on_a_read_only_filesystem", read_only_filesystem),
    ("opening_an_invalid_pass_file_fails_with_an_error_that_names_the_file", not_a_pass_file),
    ("a_pass_file_from_an_earlier_boot_is_replaced", another_boot),
    ("a_directory_that_is_writable_by_other_users_is_refused", writable_by_others),
    ("a_directory_or_file_of_another_user_is_refused", another_users),
    ("opening_fails_if_the_lock_file_was_removed_while_in_use", removed_lock_file),
    ("a_pass_file_with_another_boot_id_is_refused_while_it_is_in_use", another_boot_in_use),
    ("a_filesystem_without_fallocate_is_refused", no_fallocate),
    ("opening_fails_if_the_pass_file_would_exceed_the_file_size_limit", limited_file_size),
    ("opening_fails_if_the_directory_path_names_a_regular_file", file_for_a_directory),
    ("a_worker_survives_a_panic_whose_payload_panics_when_dropped", bomb),
    ("opening_fails_if_the_requested_number_of_slots_is_invalid", impossible_numbers),
    ("a_suspended_worker_is_not_declared_dead", stopped_worker),
    ("a_worker_that_runs_a_long_pass_is_not_declared_dead", long_pass),
    ("a_hung_pass_runs_on_another_worker_after_its_process_is_killed", hung_closure),
    ("two_hundred_dead_workers_do_not_fill_up_the_worker_table", dead_idle_workers),
    ("recovering_a_dead_worker_wakes_each_sleeping_worker_at_most_once", bounded_wakes),
    ("a_panic_in_a_closure_is_reported_without_killing_the_worker", panicking_closure),
    ("a_running_closure_can_register_another_closure", closure_that_registers),
    ("a_worker_claims_only_passes_whose_closure_it_has", different_registries),
    ("each_of_two_clients_receives_only_its_own_results", two_clients),
    ("new_processes_finish_the_submitted_passes_after_all_old_ones_died", all_died),
    ("inherited_replies_are_never_mistaken_for_replies_to_new_passes", old_answers),
    (
        "a_client_does_not_receive_the_replies_of_a_dead_client_with_another_name",
        leftovers_of_another_name,
    ),
    (
        "a_restarted_client_does_not_inherit_replies_meant_for_another_name",
        late_leftovers_of_another_name,
    ),
    (
        "a_restarted_client_gets_its_old_replies_even_while_a_watchdog_holds_its_lock",
        row_locked_by_watchdog,
    ),
    ("twenty_thousand_results_wait_until_they_are_collected", uncollected),
    ("a_pass_that_kills_its_workers_is_poisoned_without_harming_other_passes", poison),
];

pub(crate) const ROLES: &[Named<Role>] = &[
    ("worker", worker),
    ("starter", starter),
    ("asker", asker),
    ("forker", forker),
    ("limited", limited),
];

/// Registers the test closure called `name`.
fn register(registry: &PassRegistry, name: &'static str) {
    let echo = |call: &PassCall<'_>| Ok::<_, String>(call.args.to_vec());
    let done = match name {
        "hold" => registry.register(name, move |call| {
            send_line("holding");
            receive_line();
            echo(call)
        }),
        "hang" => registry.register(name, move |call| {
            if call.attempt == 0 {
                park();
            }
            echo(call)
        }),
        "panic" => registry.register(name, |_| -> Result<Vec<u8>, String> { panic!("too few") }),
        "abort" => {
            registry.register(name, |_| -> Result<Vec<u8>, String> { std::process::abort() })
        }
        "bomb" => registry.register(name, |_| -> Result<Vec<u8>, String> {
            struct Bomb;
            impl Drop for Bomb {
                fn drop(&mut self) {
                    std::panic::panic_any(Bomb);
                }
            }
            std::panic::panic_any(Bomb)
        }),
        "teach" => registry.register(name, move |call| {
            call.registry.register("taught", echo).map_err(|error| error.to_string())?;
            echo(call)
        }),
        "start" => registry.register(name, move |call| {
            if call.attempt == 0 {
                let child = std::process::Command::new("sleep").arg("1000").spawn().unwrap();
                send_line(&child.id().to_string());
                receive_line();
            }
            echo(call)
        }),
        "fork" => registry.register(name, move |call| {
            let stays = call.args == b"stays";
            if call.attempt == 0 {
                // Fork. The parent exits immediately, and the child continues here.
                nix::unistd::daemon(true, true).unwrap();
                send_line(&std::process::id().to_string());
                if stays {
                    park();
                }
                return Ok(b"of the child".to_vec());
            }
            echo(call)
        }),
        "whose" => registry.register(name, |_| Ok::<_, String>(std::process::id().to_string())),
        _ => registry.register(name, echo),
    };
    done.unwrap();
}

/// Never returns.
fn park() -> ! {
    loop {
        std::thread::park();
    }
}

/// Runs a worker process. Its arguments are the directory, followed by the names of its closures.
fn worker(words: &[&str]) {
    std::panic::set_hook(Box::new(|_| {}));
    let host = PassHost::open(Path::new(words[0]), None).unwrap();
    host.make_disposable();
    let registry = PassRegistry::new();
    let worker = WorkerThread::spawn(&host, registry.clone(), &WorkerOptions::default()).unwrap();
    send_line(&format!("worker {}", worker.index().0));
    // Register the closures last, so that none prints before the line above.
    for name in &words[1..] {
        register(&registry, name.to_string().leak());
    }
    let beats = Heartbeat::new(&host);
    loop {
        beats.beat();
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Starts a worker process and waits until it has joined.
fn start_worker(directory: &Path, closures: &[&str]) -> Process {
    let words = [&[directory.to_str().unwrap()], closures].concat();
    let process = Process::start("worker", &words);
    assert!(process.next_line().unwrap().starts_with("worker "));
    process
}

/// Runs recovery scans until `holds` returns `true`.
fn reclaim_until(
    host: &Arc<PassHost>,
    what: &str,
    mut holds: impl FnMut() -> bool,
) -> ReclaimReport {
    let mut reclaimer = Reclaimer::new(host, ReclaimerOptions::default());
    let mut report = ReclaimReport::default();
    until(what, || {
        reclaimer.handle(Clock.now(), Input::FullScan, &mut report).unwrap();
        holds()
    });
    report
}

/// Waits for the next completion while running recovery scans.
fn collect_with_recovery(
    host: &Arc<PassHost>,
    client: &PassClient,
) -> (Completion<'static>, ReclaimReport) {
    let mut one = None;
    let report = reclaim_until(host, "a completion", || {
        client.poll(|end| assert!(one.replace(end.into_owned()).is_none()));
        one.is_some()
    });
    (one.unwrap(), report)
}

fn returned(bytes: &[u8]) -> PassOutcome<'static> {
    PassOutcome::Returned(bytes.to_vec().into())
}

fn row_is_free(host: &PassHost, row: u16) -> bool {
    host.ring().worker(WorkerIndex(row)).holder.epoch.load(SeqCst).is_multiple_of(2)
}

fn killed_worker() {
    let directory = tempfile::tempdir().unwrap();
    let host = open(directory.path());
    let client = join(&host, "client");
    let mut first = start_worker(directory.path(), &["hold"]);
    let pass = client.submit(&Pass::named("hold", b"x".to_vec()).tag(7)).unwrap();
    first.expect("holding");
    first.kill();
    let mut second = start_worker(directory.path(), &["hold"]);
    second.expect("holding");
    second.send_line("on");
    let end = collect(&client, 1).remove(0);
    assert_eq!((end.pass, end.tag, end.attempt, end.outcome), (pass, 7, 1, returned(b"x")));
    assert_eq!(host.ring().header().requeued.load(SeqCst), 1);
}

fn child_of_a_closure() {
    let directory = tempfile::tempdir().unwrap();
    let host = open(directory.path());
    let client = join(&host, "client");
    let mut first = start_worker(directory.path(), &["start"]);
    client.submit(&Pass::named("start", b"x".to_vec())).unwrap();
    let child = Orphan::told_by(&first);
    first.kill();
    let _second = start_worker(directory.path(), &["start"]);
    let (end, _) = collect_with_recovery(&host, &client);
    assert_eq!((end.attempt, end.outcome), (1, returned(b"x")));
    assert!(child.is_alive());
}

fn forked_and_stays() {
    let directory = tempfile::tempdir().unwrap();
    let host = open(directory.path());
    let client = join(&host, "client");
    let mut first = start_worker(directory.path(), &["fork"]);
    client.submit(&Pass::named("fork", b"stays".to_vec())).unwrap();
    let child = Orphan::told_by(&first);
    first.wait();
    reclaim_until(&host, "the row is free", || row_is_free(&host, 0));
    assert_eq!(host.ring().header().requeued.load(SeqCst), 1);
    let _second = start_worker(directory.path(), &["fork"]);
    let end = collect(&client, 1).remove(0);
    assert_eq!((end.attempt, end.outcome), (1, returned(b"stays")));
    assert!(child.is_alive());
}

fn forked_and_returns() {
    let directory = tempfile::tempdir().unwrap();
    let host = open(directory.path());
    let client = join(&host, "client");
    let mut first = start_worker(directory.path(), &["fork"]);
    client.submit(&Pass::named("fork", b"returns".to_vec())).unwrap();
    let child = Orphan::told_by(&first);
    first.wait();
    until("the child has returned and ended", || !child.is_alive());
    assert_eq!(client.poll(|end| panic!("{end:?}")), 0);
    let _second = start_worker(directory.path(), &["fork"]);
    let (end, _) = collect_with_recovery(&host, &client);
    assert_eq!((end.attempt, end.outcome), (1, returned(b"returns")));
}

/// Opens the directory and forks. The child then reopens the directory, as the error message
/// advises.
fn forker(words: &[&str]) {
    let host = PassHost::open(Path::new(words[0]), None).unwrap();
    let client = join(&host, "before");
    nix::unistd::daemon(true, true).unwrap();
    let error = client.submit(&Pass::named("echo", vec![])).unwrap_err();
    assert!(
        error.to_string().ends_with("open the pass directory again in this process"),
        "{error}"
    );
    // The child did not inherit the parent's mapping, so the new mapping probably gets the same
    // address. Dropping the old handles must not unmap the new mapping.
    let again = PassHost::open(Path::new(words[0]), None).unwrap();
    drop(client);
    drop(host);
    let client = join(&again, "after");
    client.submit(&Pass::named("echo", b"x".to_vec())).unwrap();
    assert_eq!(collect(&client, 1)[0].outcome, returned(b"x"));
    send_line("it works");
}

fn forked_and_reopens() {
    let directory = tempfile::tempdir().unwrap();
    let _host = open(directory.path());
    let _worker = start_worker(directory.path(), &["echo"]);
    let forker = Process::start("forker", &[directory.path().to_str().unwrap()]);
    assert_eq!(forker.next_line().as_deref(), Some("it works"));
}

/// A child process that a worker under test has left behind.
struct Orphan(Pid);

impl Orphan {
    fn told_by(worker: &Process) -> Self {
        Self(Pid::from_raw(worker.next_line().unwrap().parse().unwrap()))
    }

    fn is_alive(&self) -> bool {
        // An exited process may remain a zombie until its new parent reaps it.
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.0)).unwrap_or_default();
        let state = stat.rsplit_once(") ").and_then(|(_, rest)| rest.chars().next());
        state.is_some_and(|state| !"ZX".contains(state))
    }
}

impl Drop for Orphan {
    fn drop(&mut self) {
        if self.is_alive() {
            kill(self.0, Signal::SIGKILL).unwrap();
        }
    }
}

/// Waits for a line on stdin, opens the directory, and prints the pass file's instance id.
fn starter(words: &[&str]) {
    send_line("ready");
    receive_line();
    let host = PassHost::open(Path::new(words[0]), None).unwrap();
    let instance = host.ring().file().unwrap().header().instance_id;
    // Read every worker row, to check that its memory is allocated.
    let rows = host.ring().workers().iter().filter(|row| row.holder.epoch.load(SeqCst) == 0);
    assert_eq!(rows.count(), 64);
    send_line(&format!("{instance:x?}"));
}

fn simultaneous_starts() {
    let scratch = tempfile::tempdir().unwrap();
    let directory = scratch.path().join("passes");
    let words = [directory.to_str().unwrap()];
    let mut starters: Vec<_> = (0..300).map(|_| Process::start("starter", &words)).collect();
    starters.iter().for_each(|starter| starter.expect("ready"));
    starters.iter_mut().for_each(|starter| starter.send_line("go"));
    let instances: BTreeSet<_> = starters.iter().map(Process::next_line).collect();
    for starter in &mut starters {
        let pid = starter.pid();
        assert_eq!(starter.wait(), WaitStatus::Exited(pid, 0));
    }
    assert_eq!(instances.len(), 1, "{instances:?}");
    assert_eq!(files(&directory), ["passes.lock", "passes.map"]);
    assert_eq!(fs::metadata(&directory).unwrap().permissions().mode() & 0o7777, 0o700);
    let mode = |name| fs::metadata(directory.join(name)).unwrap().permissions().mode() & 0o7777;
    assert_eq!((mode("passes.map"), mode("passes.lock")), (0o600, 0o600));
}

fn files(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).unwrap();
    let mut names: Vec<_> =
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

/// A small private tmpfs, which is unmounted on drop.
pub(crate) struct Mounted(tempfile::TempDir);

impl Mounted {
    /// Mounts a tmpfs of `bytes` bytes. Returns `None` if this user may not mount.
    pub(crate) fn of_bytes(bytes: u64) -> Option<Self> {
        let directory = tempfile::tempdir().unwrap();
        let options = format!("size={bytes},mode=0700");
        let flags = MsFlags::empty();
        match mount(Some("none"), directory.path(), Some("tmpfs"), flags, Some(options.as_str())) {
            Ok(()) => Some(Self(directory)),
            Err(error) => {
                skip(format_args!("mounting a tmpfs needs root: {error}"));
                None
            }
        }
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        let _ = umount2(self.path(), MntFlags::MNT_DETACH);
    }
}

fn full_filesystem() {
    let Some(mounted) = Mounted::of_bytes(8 << 20) else { return };
    let host = open(mounted.path());
    let client = join(&host, "client");
    let pattern = |tag: u64| -> Vec<u8> { (0..65_536).map(|n| (n * 7 + tag) as u8).collect() };
    for tag in 0..3 {
        client.submit(&Pass::named("echo", pattern(tag)).tag(tag)).unwrap();
    }
    // Fill the filesystem completely.
    let filler = fs::File::create(mounted.path().join("filler")).unwrap();
    let fill = || {
        use std::io::Write;
        let page = [1; 4_096];
        (&filler).write_all(&page).is_ok()
    };
    while fill() {}
    let mut submitted = 3;
    let error = loop {
        match client.submit(&Pass::named("echo", pattern(submitted)).tag(submitted)) {
            Ok(_) => submitted += 1,
            Err(error) => break error,
        }
    };
    assert!(matches!(error, SubmitError::NoSpace(_)) && error.is_retryable(), "{error:?}");
    let text = "cannot allocate shared memory for the pass: No space left on device (os error 28)";
    assert_eq!(error.to_string(), text);
    // The worker joins and works on a full disk.
    let mut worker = start_worker(mounted.path(), &["echo"]);
    let mut ends = collect(&client, submitted as usize);
    ends.sort_by_key(|end| end.tag);
    for (tag, end) in (0..).zip(&ends) {
        assert!(end.tag == tag && end.outcome == returned(&pattern(tag)), "{tag}");
    }
    // Slots with allocated buffers keep working. The others work again once space is freed.
    client.submit(&Pass::named("echo", pattern(9)).tag(9)).unwrap();
    assert!(collect(&client, 1)[0].outcome == returned(&pattern(9)));
    drop(filler);
    fs::remove_file(mounted.path().join("filler")).unwrap();
    for tag in 0..20 {
        client.submit(&Pass::named("echo", pattern(tag)).tag(tag)).unwrap();
    }
    assert_eq!(collect(&client, 20).len(), 20);
    let pid = worker.pid();
    assert_eq!(worker.kill(), WaitStatus::Signaled(pid, Signal::SIGKILL, false));
}

fn no_room_for_the_file() {
    let Some(mounted) = Mounted::of_bytes(64 << 10) else { return };
    let error = PassHost::open(mounted.path(), None).unwrap_err().to_string();
    let new = mounted.path().join("passes.new");
    let text = format!("cannot write {}: No space left on device (os error 28)", new.display());
    assert_eq!(error, text);
    assert_eq!(files(mounted.path()), ["passes.lock"]);
}

fn read_only_filesystem() {
    let Some(mounted) = Mounted::of_bytes(8 << 20) else { return };
    drop(open(mounted.path()));
    let flags = MsFlags::MS_REMOUNT | MsFlags::MS_RDONLY;
    mount(None::<&str>, mounted.path(), None::<&str>, flags, None::<&str>).unwrap();
    let lock = mounted.path().join("passes.lock");
    let error = PassHost::open(mounted.path(), None).unwrap_err().to_string();
    let text = format!("cannot open {}: Read-only file system (os error 30)", lock.display());
    assert_eq!(error, text);
    let below = mounted.path().join("below");
    let error = PassHost::open(&below, None).unwrap_err().to_string();
    let text = format!(
        "cannot create the directory {}: Read-only file system (os error 30)",
        below.display()
    );
    assert_eq!(error, text);
}

/// Creates a pass directory, and returns it with the path and contents of its pass file.
fn made() -> (tempfile::TempDir, std::path::PathBuf, Vec<u8>) {
    let directory = tempfile::tempdir().unwrap();
    drop(open(directory.path()));
    let path = directory.path().join("passes.map");
    let bytes = fs::read(&path).unwrap();
    (directory, path, bytes)
}

fn not_a_pass_file() {
    let (directory, path, good) = made();
    let whole = good.len();
    let mut version = good.clone();
    version[8] = 9;
    let mut build = good.clone();
    build[16] ^= 1;
    let mut numbers = good.clone();
    numbers[68] = 63;
    let mut random = vec![0; 100_000];
    fastrand::Rng::with_seed(1).fill(&mut random);
    let cut =
        |to: usize| format!("the file is truncated or damaged: expected {whole} bytes, found {to}");
    let cases = [
        (
            "empty",
            vec![],
            "the file is truncated or damaged: expected 4096 bytes, found 0".to_owned(),
        ),
        (
            "one byte",
            vec![1],
            "the file is truncated or damaged: expected 4096 bytes, found 1".into(),
        ),
        ("cut after its header", good[..4_096].to_vec(), cut(4_096)),
        ("cut by a byte", good[..whole - 1].to_vec(), cut(whole - 1)),
        ("random", random, "the file is not a pass file: its magic number is wrong".into()),
        (
            "not finished",
            vec![0; whole],
            "the file is not a pass file: its magic number is wrong".into(),
        ),
        (
            "version",
            version,
            "the file has layout version 9, but this program requires version 3".into(),
        ),
        (
            "build",
            build,
            "the file was created by an incompatible build: its record layout differs".into(),
        ),
        (
            "numbers",
            numbers,
            "the file's header is damaged: workers must be a multiple of 64 up to 1024, not 63"
                .into(),
        ),
    ];
    for (what, bytes, said) in cases {
        fs::write(&path, &bytes).unwrap();
        let error = PassHost::open(directory.path(), None).unwrap_err().to_string();
        let ending = "; stop every process that uses it, and remove it";
        assert_eq!(error, format!("{}: {said}{ending}", path.display()), "{what}");
        assert!(fs::read(&path).unwrap() == bytes, "{what}: the file was changed");
    }
    fs::remove_file(&path).unwrap();
    fs::create_dir(&path).unwrap();
    let error = PassHost::open(directory.path(), None).unwrap_err().to_string();
    assert_eq!(error, format!("cannot open {}: Is a directory (os error 21)", path.display()));
}

fn another_boot() {
    let (directory, path, mut bytes) = made();
    bytes[32] ^= 1;
    fs::write(&path, &bytes).unwrap();
    let host = open(directory.path());
    assert_eq!(files(directory.path()), ["passes.lock", "passes.map"]);
    let new = fs::read(&path).unwrap();
    assert_eq!(new[32] ^ 1, bytes[32]);
    assert_ne!(new[48..64], bytes[48..64], "another instance");
    let client = join(&host, "client");
    let _worker = start_worker(directory.path(), &["echo"]);
    client.submit(&Pass::named("echo", b"x".to_vec())).unwrap();
    assert_eq!(collect(&client, 1)[0].outcome, returned(b"x"));
}

fn another_users() {
    if !rustix::process::geteuid().is_root() {
        skip("giving a file away needs root");
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    drop(PassHost::open(path, None).unwrap());
    for given in [path.join("passes.map"), path.to_owned()] {
        std::os::unix::fs::chown(&given, Some(65_534), None).unwrap();
        let error = PassHost::open(path, None).unwrap_err().to_string();
        let text = "is owned by another user (uid 65534); choose a directory that this process's \
                    user owns";
        assert_eq!(error, format!("{} {text}", given.display()));
    }
    // Read-only inspection is harmless, so it is still allowed.
    PassHost::look(path).unwrap();
}

fn removed_lock_file() {
    let directory = tempfile::tempdir().unwrap();
    let host = open(directory.path());
    let client = join(&host, "client");
    let worker = start_worker(directory.path(), &["echo"]);
    let locks = directory.path().join("passes.lock");
    fs::remove_file(&locks).unwrap();
    let text = format!(
        "{} was removed while processes had it open; stop every process that uses the directory, \
         then remove passes.map too",
        locks.display()
    );
    assert_eq!(PassHost::open(directory.path(), None).unwrap_err().to_string(), text);
    assert_eq!(PassHost::look(directory.path()).unwrap_err().to_string(), text);
    // Processes that had already joined keep working.
    client.submit(&Pass::named("echo", b"x".to_vec())).unwrap();
    assert_eq!(collect(&client, 1)[0].outcome, returned(b"x"));
    drop((client, host, worker));
    fs::remove_file(&locks).unwrap();
    fs::remove_file(directory.path().join("passes.map")).unwrap();
    open(directory.path());
}

fn another_boot_in_use() {
    let directory = tempfile::tempdir().unwrap();
    let worker = {
        let _host = open(directory.path());
        start_worker(directory.path(), &["echo"])
    };
    let path = directory.path().join("passes.map");
    let file = fs::OpenOptions::new().read(true).write(true).open(&path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, 32).unwrap();
    file.write_all_at(&[byte[0] ^ 1], 32).unwrap();
    let error = PassHost::open(directory.path(), None).unwrap_err().to_string();
    let text = "is in use by a process with a different boot id, probably on another machine; \
                choose a directory that machines do not share";
    assert_eq!(error, format!("{} {text}", path.display()));
    drop(worker);
    // No process uses the file any more.
    until("it is replaced", || PassHost::open(directory.path(), None).is_ok());
}

fn limited(words: &[&str]) {
    use rustix::process::{Resource, Rlimit, setrlimit};
    let limit = Rlimit { current: Some(1 << 20), maximum: Some(1 << 20) };
    setrlimit(Resource::Fsize, limit).unwrap();
    send_line(&PassHost::open(Path::new(words[0]), None).unwrap_err().to_string());
}

fn limited_file_size() {
    let directory = tempfile::tempdir().unwrap();
    let limited = Process::start("limited", &[directory.path().to_str().unwrap()]);
    let error = limited.next_line().unwrap();
    let text = "the file size limit (ulimit -f) is 1048576 bytes, but 1076252672 are needed";
    assert!(error.ends_with(text), "{error}");
    assert_eq!(files(directory.path()), ["passes.lock"]);
}

fn file_for_a_directory() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("file");
    fs::write(&file, "").unwrap();
    let error = PassHost::open(&file, None).unwrap_err().to_string();
    assert_eq!(error, format!("{} is not a directory", file.display()));
}

fn bomb() {
    let directory = tempfile::tempdir().unwrap();
    let host = open(directory.path());
    let client = join(&host, "client");
    let worker = start_worker(directory.path(), &["bomb", "whose"]);
    client.submit(&Pass::named("bomb", vec![])).unwrap();
    let said = PassOutcome::Panicked("a panic without a message".into());
    assert_eq!(collect(&client, 1)[0].outcome, said);
    client.submit(&Pass::named("whose", vec![])).unwrap();
    let pid = worker.pid().to_string();
    assert_eq!(collect(&client, 1)[0].outcome, returned(pid.as_bytes()));
}

fn no_fallocate() {
    let directory = tempfile::tempdir().unwrap();
    if let Err(error) =
        mount(Some("none"), directory.path(), Some("ramfs"), MsFlags::empty(), Some("mode=700"))
    {
        skip(format_args!("mounting a ramfs needs root: {error}"));
        return;
    }
    let error = PassHost::open(directory.path(), None).map(drop);
    umount2(directory.path(), MntFlags::MNT_DETACH).unwrap();
    let error = error.unwrap_err().to_string();
    assert!(
        error.contains("its filesystem does not support fallocate; choose a directory"),
        "{error}"
    );
}

fn writable_by_others() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    for mode in [0o777, 0o720, 0o702, 0o1777] {
        fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
        let error = PassHost::open(path, None).unwrap_err().to_string();
        let text = format!(
            "{} is writable by other users (mode {mode:o}); run `chmod go-w` on it, or choose another path",
            path.display(),
        );
        assert_eq!(error, text);
    }
    assert_eq!(files(path), Vec::<String>::new());

    fs::set_permissions(path, Permissions::from_mode(0o700)).unwrap();
    drop(PassHost::open(path, None).unwrap());
    let file = path.join("passes.map");
    fs::set_permissions(&file, Permissions::from_mode(0o666)).unwrap();
    let error = PassHost::open(path, None).unwrap_err().to_string();
    let text =
        "is writable by other users (mode 666); run `chmod go-w` on it, or choose another path";
    assert_eq!(error, format!("{} {text}", file.display()));
}

fn impossible_numbers() {
    let directory = tempfile::tempdir().unwrap();
    let geometry = Geometry { slots_per_client: 192, ..Geometry::default() };
    let error = PassHost::open(directory.path(), Some(geometry)).unwrap_err().to_string();
    assert_eq!(error, "slots_per_client must be a power of two from 64 to 4096, not 192");
}

/// Runs heartbeat checks every 100 ms for ten minutes of simulated time.
fn monitor_for_ten_minutes(host: &Arc<PassHost>) -> ReclaimReport {
    let mut reclaimer = Reclaimer::new(host, ReclaimerOptions::default());
    let mut report = ReclaimReport::default();
    for tenth in 0..6_000 {
        let now = Instant::from_micros(tenth * 100_000);
        reclaimer.handle(now, Input::CheckHeartbeats, &mut report).unwrap();
    }
    reclaimer.handle(Clock.now(), Input::FullScan, &mut report).unwrap();
    report
}

fn stopped_worker() {
    let directory = tempfile::tempdir().unwrap();
    let host = open(directory.path());
    let client = join(&host, "client");
    let mut worker = start_worker(directory.path(), &["hold"]);
    client.submit(&Pass::named("hold", b"x".to_vec())).unwrap();
    worker.expect("holding");
    worker.signal(Signal::SIGSTOP);
    let stopped = WaitPidFlag::WSTOPPED | WaitPidFlag::WNOWAIT;
    waitid(Id::Pid(worker.pid()), stopped).unwrap();
    let report = monitor_for_ten_minutes(&host);
    // The worker's and the client's heartbeats were stalled for 2,000 grace periods.
    assert!(report.probed >= 2_000, "{report:?}");
    assert_eq!((report.lost.len(), report.clients_lost), (0, 0));
    assert_eq!(host.ring().header().requeued.load(SeqCst), 0);
    worker.signal(Signal::SIGCONT);
    worker.send_line("on");
    let end = collect(&client, 1).remove(0);
    assert_eq!((end.attempt, end.outcome), (0, returned(b"x")));
}

fn long_pass() {
    let directory = tempfile::tempdir().unwrap();
    let host = open(directory.path());
    let client = join(&host, "client");
    let mut worker = start_worker(directory.path(), &["hold"]);
    let mut other = start_worker(directory.path(), &["hold"]);
    client.submit(&Pass::named("hold", b"x".to_vec())).unwrap();
    until("one holds", || [&worker, &other].iter().any(|one| one.lines().next().is_some()));
    let report = monitor_for_ten_minutes(&host);
    assert_eq!(report.lost, []);
    assert_eq!(host.ring().header().requeued.load(SeqCst), 0);
    worker.send_line("on");
    other.send_line("on");
    let end = collect(&client, 1).remove(0);
    assert_eq!((end.attempt, end.outcome), (0, returned(b"x")));
}

fn hung_closure() {
    let directory = tempfile::tempdir().unwrap();
    let host = open(directory.path());
    let client = join(&host, "client");
    let mut first = start_worker(directory.path(), &["hang"]);
    let pass = Pass::named("hang", b"x".to_vec()).deadline(Duration::from_millis(20));
    client.submit(&pass).unwrap();
    let report = reclaim_until(&host, "it is requeued", || row_is_free(&host, 0));
    let _second = start_worker(directory.path(), &["hang"]);
    let end = collect(&client, 1).remove(0);
    assert_eq!((end.attempt, end.outcome), (1, returned(b"x")));
    let killed: BTreeSet<_> = report.killed.iter().map(|seen| seen.process.pid).collect();
    let pid = first.pid();
    assert_eq!(killed, BTreeSet::from([pid.as_raw() as u32]));
    assert_eq!(first.wait(), WaitStatus::Signaled(pid, Signal::SIGKILL, false));
    assert_eq!(report.hung, []);
}

fn dead_idle_workers() {
    let directory = tempfile::tempdir().unwrap();
    let host = open(directory.path());
    for _ in 0..200 {
        start_worker(directory.path(), &["echo"]).kill();
    }
    // The worker table has only 64 rows, and no watchdog has freed those of the 200 dead workers.
    // New workers must reclaim the rows themselves.
    let client = join(&host, "client");
    let _worker = start_worker(directory.path(), &["echo"]);
    client.submit(&Pass::named("echo", b"x".to_vec())).unwrap();
    assert_eq!(collect(&client, 1)[0].outcome, returned(b"x"));
    let mut rest: Vec<_> = (0..63).map(|_| start_worker(directory.path(), &["echo"])).collect();
    for worker in &mut rest {
        worker.kill();
    }
    reclaim_until(&host, "63 rows are free", || (1..64).all(|row| row_is_free(&host, row)));
}

fn bounded_wakes() {
    let directory = tempfile::tempdir().unwrap();
    let host = open(directory.path());
    let options = WorkerOptions { spin: Spin::Never, ..WorkerOptions::default() };
    let _workers: Vec<_> = (0..60)
        .map(|_| WorkerThread::spawn(&host, PassRegistry::new(), &options).unwrap())
        .collect();
    let wakes = || -> u64 {
        let rows = host.ring().workers().iter();
        rows.map(|row| u64::from(row.wake_word().load(SeqCst))).sum()
    };
    for _ in 0..20 {
        let row = WorkerIndex(63);
        let lock = host.lock_worker(row).unwrap().unwrap();
        let before = wakes();
        host.reclaim_worker(row, &lock);
        let woken = wakes() - before;
        assert!(woken <= 64, "{woken} wakes of 60 workers");
    }
}

fn panicking_closure() {
    let directory = tempfile::tempdir().unwrap();
    let host = open(directory.path());
    let client = join(&host, "client");
    let worker = start_worker(directory.path(), &["panic", "whose"]);
    for _ in 0..100 {
        client.submit(&Pass::named("panic", vec![])).unwrap();
        assert_eq!(collect(&client, 1)[0].outcome, PassOutcome::Panicked("too few".into()));
    }
    client.submit(&Pass::named("whose", vec![])).unwrap();
    let pid = worker.pid().to_string();
    assert_eq!(collect(&client, 1)[0].outcome, returned(pid.as_bytes()));
}

fn closure_that_registers() {
    let directory = tempfile::tempdir().unwrap();
    let host = open(directory.path());
    let client = join(&host, "client");
    let _worker = start_worker(directory.path(), &["teach"]);
    // This pass is submitted before its closure is registered.
    client.submit(&Pass::named("taught", b"y".to_vec()).tag(2)).unwrap();
    client.submit(&Pass::named("teach", b"x".to_vec()).tag(1)).unwrap();
    let mut ends = collect(&client, 2);
    ends.sort_by_key(|end| end.tag);
    let ends: Vec<_> = ends.into_iter().map(|end| (end.tag, end.outcome)).collect();
    assert_eq!(ends, [(1, returned(b"x")), (2, returned(b"y"))]);
}

fn different_registries() {
    let directory = tempfile::tempdir().unwrap();
    let host = open(directory.path());
    let options = ClientOptions {
        name: "client".into(),
        no_worker_after: Duration::from_millis(150),
        ..ClientOptions::default()
    };
    let client = PassClient::join(&host, options).unwrap();
    let left = start_worker(directory.path(), &["whose"]);
    let _right = start_worker(directory.path(), &["echo"]);
    until("both have advertised their closures", || {
        let workers = host.snapshot().unwrap().workers;
        workers.iter().filter(|worker| !worker.runs.is_empty()).count() == 2
    });
    for _ in 0..200 {
        client.submit(&Pass::named("whose", vec![]).tag(1)).unwrap();
        client.submit(&Pass::named("echo", b"x".to_vec()).tag(2)).unwrap();
        for end in collect(&client, 2) {
            let pid = left.pid().to_string();
            let expected = if end.tag == 1 { pid.as_bytes() } else { b"x" };
            assert_eq!(end.outcome, returned(expected));
        }
    }
    client.submit(&Pass::named("nobody's", vec![]).tag(3)).unwrap();
    assert_eq!(collect(&client, 1)[0].outcome, PassOutcome::NoWorker);
}

/// Runs a client that uses the same tags as other clients, but puts its own name in the arguments.
/// It prints how many replies were its own. If its third argument is `and dies`, it prints a line
/// after submitting, and collects nothing.
fn asker(words: &[&str]) {
    let host = PassHost::open(Path::new(words[0]), None).unwrap();
    let name = words[1];
    let client = join(&host, name);
    let pass = |tag: u64| Pass::named("echo", format!("{name} {tag}").into_bytes()).tag(tag);
    if words.get(2) == Some(&"and dies") {
        for tag in 0..10 {
            client.submit(&pass(tag)).unwrap();
        }
        send_line("submitted");
        receive_line();
    }
    let (mut next, mut right) = (0, 0);
    while right < 5_000 {
        while next < 5_000 && client.submit(&pass(next)).is_ok() {
            next += 1;
        }
        client.poll(|end| {
            assert_eq!(end.outcome, returned(format!("{name} {}", end.tag).as_bytes()));
            right += 1;
        });
    }
    assert_eq!(client.poll(|end| panic!("{end:?}")), 0);
    send_line("5000 right");
}

fn two_clients() {
    let directory = tempfile::tempdir().unwrap();
    let _host = open(directory.path());
    let words = |name| [directory.path().to_str().unwrap(), name];
    let _workers = [0; 2].map(|_| start_worker(directory.path(), &["echo"]));
    let askers = [Process::start("asker", &words("one")), Process::start("asker", &words("two"))];
    askers.iter().for_each(|asker| asker.expect("5000 right"));
}

/// Starts a client process, lets it submit ten passes, and kills it.
fn ask_and_die(directory: &Path, name: &str) {
    let words = [directory.to_str().unwrap(), name, "and dies"];
    let mut asker = Process::start("asker", &words);
    asker.expect("submitted");
    asker.kill();
}

fn assert_answers(ends: &[Completion<'_>], name: &str) {
    let mut answers: Vec<_> = ends.iter().map(|end| (end.tag, end.outcome.clone())).collect();
    answers.sort_by_key(|(tag, _)| *tag);
    let expected: Vec<_> =
        (0..10).map(|tag| (tag, returned(format!("{name} {tag}").as_bytes()))).collect();
    assert_eq!(answers, expected);
}

fn all_died() {
    let directory = tempfile::tempdir().unwrap();
    open(directory.path());
    let mut worker = start_worker(directory.path(), &["hold"]);
    ask_and_die(directory.path(), "one");
    worker.kill();
    // No process has the directory open now. New processes can resume the work in any order.
    let host = PassHost::open(directory.path(), None).unwrap();
    let client = join(&host, "one");
    let _worker = start_worker(directory.path(), &["echo"]);
    assert_answers(&collect(&client, 10), "one");
    assert_eq!(client.room(), 64);
}

/// Produces ten uncollected replies for a dead client called `name`.
fn leave_answers(host: &Arc<PassHost>, directory: &Path, name: &str) -> Process {
    ask_and_die(directory, name);
    let worker = start_worker(directory, &["echo"]);
    until("all are answered", || done(host) == 10);
    worker
}

fn done(host: &PassHost) -> usize {
    let ring = host.ring();
    (0..ring.layout().slot_count()).filter(|slot| ring.word(*slot).is_done()).count()
}

fn old_answers() {
    let directory = tempfile::tempdir().unwrap();
    let host = open(directory.path());
    let _worker = leave_answers(&host, directory.path(), "one");
    let client = join(&host, "one");
    let new: BTreeSet<_> = (0..50)
        .map(|_| client.submit(&Pass::named("echo", b"new".to_vec()).tag(99)).unwrap())
        .collect();
    let (new_ends, old_ends): (Vec<_>, Vec<_>) =
        collect(&client, 60).into_iter().partition(|end| new.contains(&end.pass));
    assert_answers(&old_ends, "one");
    assert!(new_ends.iter().all(|end| end.tag == 99 && end.outcome == returned(b"new")));
}

fn leftovers_of_another_name() {
    let directory = tempfile::tempdir().unwrap();
    let host = open_for(directory.path(), 1);
    let _worker = leave_answers(&host, directory.path(), "one");
    let client = join(&host, "two");
    client.submit(&Pass::named("echo", b"new".to_vec()).tag(99)).unwrap();
    let ends = collect(&client, 1);
    assert_eq!((ends[0].tag, ends[0].outcome.clone()), (99, returned(b"new")));
    assert_eq!(client.poll(|end| panic!("{end:?}")), 0);
    // The old replies were dropped and counted, and their slots are free again.
    assert_eq!(host.ring().header().orphaned.load(SeqCst), 10);
    assert_eq!(client.room(), 64);
}

fn late_leftovers_of_another_name() {
    let directory = tempfile::tempdir().unwrap();
    let host = open_for(directory.path(), 1);
    ask_and_die(directory.path(), "one");
    // The second client takes over the first client's slots and also dies. The first client's
    // passes are still queued.
    ask_and_die(directory.path(), "two");
    let client = join(&host, "two");
    let _worker = start_worker(directory.path(), &["echo"]);
    assert_answers(&collect(&client, 10), "two");
    until("the slots of the first are free", || {
        client.poll(|end| panic!("{end:?}"));
        client.room() == 64
    });
}

fn row_locked_by_watchdog() {
    let directory = tempfile::tempdir().unwrap();
    let host = open(directory.path());
    let _worker = leave_answers(&host, directory.path(), "one");
    // Hold the lock on the dead client's row, as another process's watchdog would during a scan.
    let watchdog = open(directory.path());
    let row = meshwork_protocol::passes::ClientIndex(0);
    let looking = watchdog.lock_client(row).unwrap().unwrap();
    std::thread::scope(|scope| {
        let joining = scope.spawn(|| join(&host, "one"));
        std::thread::sleep(Duration::from_millis(20));
        drop(looking);
        assert_answers(&collect(&joining.join().unwrap(), 10), "one");
    });
}

fn uncollected() {
    let directory = tempfile::tempdir().unwrap();
    let geometry =
        Geometry { clients: 5, slots_per_client: 4_096, workers: 64, payload_bytes: 4_096 };
    let host = PassHost::open(directory.path(), Some(geometry)).unwrap();
    let _worker = start_worker(directory.path(), &["echo"]);
    let clients: Vec<_> = (0..5).map(|index| join(&host, &format!("client {index}"))).collect();
    for (client, handle) in (0..).zip(&clients) {
        for tag in 0..4_096_u64 {
            let args = (client << 32 | tag).to_le_bytes().to_vec();
            handle.submit(&Pass::named("echo", args).tag(tag)).unwrap();
        }
        let error = handle.submit(&Pass::named("echo", vec![])).unwrap_err();
        assert_eq!(error.to_string(), "all 4096 slots of the client are in use");
    }
    until("all have run", || done(&host) == 5 * 4_096);
    for (client, handle) in (0_u64..).zip(&clients) {
        let mut ends = collect(handle, 4_096);
        ends.sort_by_key(|end| end.tag);
        for (tag, end) in (0..).zip(ends) {
            let args = (client << 32 | tag).to_le_bytes();
            assert_eq!((end.tag, end.outcome), (tag, returned(&args)));
        }
    }
}

fn poison() {
    let directory = tempfile::tempdir().unwrap();
    let host = open(directory.path());
    let client = join(&host, "client");
    let mut workers: Vec<_> =
        (0..4).map(|_| start_worker(directory.path(), &["abort", "echo"])).collect();
    let bad = client.submit(&Pass::named("abort", vec![]).attempts(3)).unwrap();
    let good: BTreeSet<_> =
        (0..50).map(|_| client.submit(&Pass::named("echo", b"x".to_vec())).unwrap()).collect();
    let mut ends = Vec::new();
    reclaim_until(&host, "all have ended", || {
        client.poll(|end| ends.push(end.into_owned()));
        ends.len() >= 51
    });
    let (poisoned, others): (Vec<_>, Vec<_>) = ends.into_iter().partition(|end| end.pass == bad);
    let poisoned: Vec<_> = poisoned.into_iter().map(|end| (end.attempt, end.outcome)).collect();
    assert_eq!(poisoned, [(2, PassOutcome::Poisoned)]);
    assert_eq!(others.iter().map(|end| end.pass).collect::<BTreeSet<_>>(), good);
    assert!(others.iter().all(|end| end.attempt == 0 && end.outcome == returned(b"x")));
    let header = host.ring().header();
    assert_eq!((header.poisoned.load(SeqCst), header.requeued.load(SeqCst)), (1, 2));
    let mut ended = Vec::new();
    until("three workers have ended", || {
        workers.retain_mut(|worker| match worker.has_ended() {
            Some(status) => {
                ended.push(matches!(status, WaitStatus::Signaled(_, Signal::SIGABRT, _)));
                false
            }
            None => true,
        });
        ended.len() == 3
    });
    assert_eq!((ended, workers.len()), (vec![true; 3], 1));
}
