//! Shares the write lock fairly among the processes that use one database.
//!
//! SQLite gives its write lock to the first process that asks. That is usually the last writer,
//! because the others are sleeping between attempts. Consecutive commits by one process are fast,
//! since a new writer must reread the changed pages, but they can starve the others. With five busy
//! processes, one can wait while the others do a third of all their writes.
//!
//! A process that has waited for 10 ms is therefore *overdue* and raises a flag, and other
//! processes hold back while the flag is up. This costs at most a tenth of the throughput, whereas
//! a strict queue would cost about a quarter. A process also raises the flag so that it can run a
//! full checkpoint right after its commit.
//!
//! The flag is an `flock` on the WAL file. SQLite never locks that file, and all processes share
//! the file while the database is open. The kernel releases the `flock` when a process exits. On
//! Windows, where locks block writes, the flag has a file of its own.
//!
//! The flag affects only the order of writers, so a process that waits too long for the flag
//! proceeds anyway. If the flag stays up while SQLite's lock is free, its holder is a suspended
//! process. Other processes wait for that flag once, and then ignore it until the holder resumes or
//! exits. Only SQLite's own locking applies while the flag is ignored, and on filesystems without
//! `flock`.
//!
//! The backoff between attempts is a constant 200 microseconds for the first 50 ms, because a
//! process that sleeps longer gets the lock less often. It then grows to 2 ms, because 64 processes
//! polling at the initial rate would occupy two CPUs.

use std::cell::{Cell, RefCell};
use std::fs::{File, TryLockError};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::thread;
use std::time::{Duration, Instant};

use rusqlite::Connection;

use super::bounds::{BUSY_BACKOFF, BUSY_FAIR, OVERDUE, OVERDUE_BACKOFF};
use crate::store::bounds::BUSY_WAIT;

/// A process yields to overdue processes for at most `busy_wait / YIELD_DIVISOR`. The rest of
/// `busy_wait` is left for taking SQLite's own lock, in case an overdue process has been suspended.
const YIELD_DIVISOR: u32 = 10;

/// The backoff after a long wait, which is typical with many processes. It limits 64 processes to
/// 32,000 attempts per second. The initial backoff would allow 320,000, which is too many for two
/// cores.
const BUSY_BACKOFF_MAX: Duration = Duration::from_millis(2);

/// Installs a busy handler that retries for up to `busy_wait`. The handler does not raise the
/// overdue flag until the connection has a `WriteLock`.
pub(super) fn install_busy_handler(
    connection: &mut Connection,
    busy_wait: Duration,
) -> rusqlite::Result<()> {
    WAITER.set((busy_wait, Weak::new()));
    connection.busy_handler(Some(on_busy))
}

/// One connection's fair access to the database's write lock.
pub(super) struct WriteLock {
    flag: Arc<OverdueFlag>,
    busy_wait: Duration,
    /// How long the connection yields to an overdue process.
    yield_timeout: Duration,
    /// Whether to ignore another process's flag until that flag is lowered. Set if the flag stayed
    /// up longer than `yield_timeout` while SQLite's lock was free. That means that the flag's
    /// holder is suspended.
    is_ignored: Cell<bool>,
    /// Whether [`exclusively`](Self::exclusively) is running.
    is_exclusive: Cell<bool>,
}

impl WriteLock {
    /// Creates the lock for `connection`, using `file` as the flag. The connection raises the flag
    /// once it is overdue, and waits up to `busy_wait` in total.
    pub(super) fn new(
        connection: &mut Connection,
        file: File,
        busy_wait: Duration,
    ) -> rusqlite::Result<Self> {
        let flag = Arc::new(OverdueFlag {
            file,
            asking: Mutex::default(),
            is_nonblocking: AtomicBool::new(false),
        });
        install_busy_handler(connection, busy_wait)?;
        let yield_timeout = busy_wait / YIELD_DIVISOR;
        Ok(Self {
            flag,
            busy_wait,
            yield_timeout,
            is_ignored: Cell::new(false),
            is_exclusive: Cell::new(false),
        })
    }

    /// Makes this thread's busy handler use this connection's timeout and flag.
    pub(super) fn resume(&self) {
        WAITER.set((self.busy_wait, Arc::downgrade(&self.flag)));
    }

    /// Runs `begin`, which takes SQLite's write lock, once no other process is overdue.
    pub(super) fn take<E>(&self, begin: impl FnOnce() -> Result<(), E>) -> Result<(), E> {
        self.resume();
        // The flag may still be up, if this is the retry of a failed transaction in an exclusive
        // section.
        self.flag.lower();
        let since = Instant::now();
        self.flag.ask(since);
        let _asking = (!self.is_exclusive.get()).then(|| FlagGuard(&self.flag));
        let is_passed_over = !self.yield_to_overdue(since);
        let outcome = begin();
        if is_passed_over && outcome.is_ok() && !self.flag.has_backed_off() {
            self.is_ignored.set(true);
        }
        outcome
    }

    /// Runs `work` as an exclusive section: [`take`](Self::take) raises the flag at once, and
    /// leaves it up until `work` ends. Other processes therefore keep holding back after the
    /// commit.
    pub(super) fn exclusively<T>(&self, work: impl FnOnce() -> T) -> T {
        let _asking = FlagGuard(&self.flag);
        self.is_exclusive.set(true);
        let outcome = work();
        self.is_exclusive.set(false);
        outcome
    }

    /// Runs `work` so that SQLite reports a lock as busy instead of waiting for it.
    pub(super) fn without_waiting<T>(&self, work: impl FnOnce() -> T) -> T {
        self.resume();
        self.flag.is_nonblocking.store(true, Ordering::Relaxed);
        let outcome = work();
        self.flag.is_nonblocking.store(false, Ordering::Relaxed);
        outcome
    }

    /// Yields to overdue processes. Returns `false` if another connection still has the flag up.
    fn yield_to_overdue(&self, since: Instant) -> bool {
        let must_wait = if self.is_exclusive.get() {
            OverdueFlag::fails_to_rise
        } else {
            OverdueFlag::is_up_elsewhere
        };
        while must_wait(&self.flag) {
            let waited = since.elapsed();
            if self.is_ignored.get() || waited >= self.yield_timeout {
                return false;
            }
            thread::sleep(backoff_after(waited));
        }
        self.is_ignored.set(false);
        true
    }
}

/// One connection's handle to the flag that makes other processes yield the write lock.
struct OverdueFlag {
    file: File,
    /// The pending request for the write lock, if any. The flag is raised only during such a
    /// request: SQLite also waits for other locks, and a flag raised during those waits would never
    /// be lowered.
    ///
    /// Only one thread uses this. The mutex exists because SQLite's busy handler must be `Send`.
    asking: Mutex<Option<LockRequest>>,
    /// Whether the connection fails immediately if a lock is busy.
    is_nonblocking: AtomicBool,
}

#[derive(Clone, Copy)]
struct LockRequest {
    since: Instant,
    /// Whether the request has backed off because another connection held SQLite's lock.
    has_backed_off: bool,
    is_up: bool,
}

impl OverdueFlag {
    fn asking(&self) -> MutexGuard<'_, Option<LockRequest>> {
        self.asking.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether another connection has raised the flag. This connection must not have raised
    /// it.
    fn is_up_elsewhere(&self) -> bool {
        // A shared lock keeps concurrent checks from mistaking each other for a raised flag.
        let locked = self.file.try_lock_shared();
        if locked.is_ok() {
            let _ = self.file.unlock();
        }
        matches!(locked, Err(TryLockError::WouldBlock))
    }

    /// Tries to raise the flag. Returns `true` if that failed because another connection holds it.
    fn fails_to_rise(&self) -> bool {
        self.asking().as_mut().is_some_and(|asked| {
            let locked = self.file.try_lock();
            asked.is_up = locked.is_ok();
            matches!(locked, Err(TryLockError::WouldBlock))
        })
    }

    fn has_backed_off(&self) -> bool {
        self.asking().is_some_and(|asked| asked.has_backed_off)
    }

    /// Starts a lock request. The flag may be raised from now until `lower` is called.
    fn ask(&self, since: Instant) {
        *self.asking() = Some(LockRequest { since, has_backed_off: false, is_up: false });
    }

    /// Plans the next backoff after SQLite has waited for `waited`, and tries to raise the flag if
    /// the request is overdue. Only one connection can hold the flag, so the others try again
    /// later.
    fn next_wait(&self, waited: Duration) -> BusyWait {
        if self.is_nonblocking.load(Ordering::Relaxed) {
            return BusyWait { waited: Duration::MAX, goes_first: false };
        }
        let mut asking = self.asking();
        let Some(asked) = &mut *asking else { return BusyWait { waited, goes_first: false } };
        asked.has_backed_off = true;
        let waited = asked.since.elapsed();
        asked.is_up = asked.is_up || waited >= OVERDUE && self.file.try_lock().is_ok();
        BusyWait { waited, goes_first: asked.is_up }
    }

    fn lower(&self) {
        if self.asking().take().is_some_and(|asked| asked.is_up) {
            let _ = self.file.unlock();
        }
    }
}

/// Lowers the flag when dropped.
struct FlagGuard<'a>(&'a OverdueFlag);

impl Drop for FlagGuard<'_> {
    fn drop(&mut self) {
        self.0.lower();
    }
}

/// The state of a wait between two attempts to take a lock.
struct BusyWait {
    /// The total time waited so far.
    waited: Duration,
    /// Whether this connection has raised the flag, so that others yield to it.
    goes_first: bool,
}

thread_local! {
    /// The time limit and the flag of the connection that this thread is using. Before rusqlite 0.41,
    /// a busy handler is a plain function without state.
    static WAITER: RefCell<(Duration, Weak<OverdueFlag>)> = const { RefCell::new((BUSY_WAIT, Weak::new())) };
    /// When the current wait began.
    static SINCE: Cell<Instant> = Cell::new(Instant::now());
}

/// SQLite's busy handler. Sleeps and returns `true` until the time limit has passed.
fn on_busy(tries: i32) -> bool {
    if tries == 0 {
        SINCE.set(Instant::now());
    }
    let (busy_wait, flag) = WAITER.with_borrow(|(busy_wait, flag)| (*busy_wait, flag.upgrade()));
    let waited = SINCE.get().elapsed();
    let BusyWait { waited, goes_first } =
        flag.map_or(BusyWait { waited, goes_first: false }, |flag| flag.next_wait(waited));
    let has_time_left = waited < busy_wait;
    if has_time_left {
        thread::sleep(if goes_first { OVERDUE_BACKOFF } else { backoff_after(waited) });
    }
    has_time_left
}

/// Returns the backoff of a process that has already waited for `waited`.
///
/// The backoff is constant for as long as a wait among a few processes usually takes, because a
/// process that sleeps longer gets the lock less often. It then grows, so that many polling
/// processes do not take all CPU time from the lock's holder.
fn backoff_after(waited: Duration) -> Duration {
    (waited.saturating_sub(BUSY_FAIR) / 8).clamp(BUSY_BACKOFF, BUSY_BACKOFF_MAX)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::store::sqlite::file::open::{SqliteOptions, open, open_flag};

    type Store = (crate::store::sqlite::connection::Connection, WriteLock);

    fn opened(path: &Path, busy_wait: Duration) -> Store {
        let options = SqliteOptions { busy_wait, ..SqliteOptions::default() };
        let (connection, write_lock, _) = open(path, &options).unwrap();
        (connection, write_lock)
    }

    fn begin((connection, write_lock): &Store) {
        write_lock.take(|| connection.file().execute_batch("BEGIN IMMEDIATE")).unwrap();
    }

    fn commit((connection, _): &Store) {
        connection.file().execute_batch("COMMIT").unwrap();
    }

    impl OverdueFlag {
        fn is_up(&self) -> bool {
            self.asking().is_some_and(|asked| asked.is_up)
        }

        /// Raises the flag as an overdue connection would.
        fn raise(&self) -> FlagGuard<'_> {
            self.ask(Instant::now() - OVERDUE);
            assert!(self.next_wait(Duration::ZERO).goes_first);
            FlagGuard(self)
        }
    }

    const LONG: Duration = Duration::from_secs(60);

    #[test]
    fn overdue_flag_stays_raised_until_the_waiting_process_gets_the_write_lock() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("jobs.db");
        let [writer, overdue] = [(); 2].map(|()| opened(&path, LONG));
        let flag = overdue.1.flag.clone();
        begin(&writer);
        let waiting = thread::spawn(move || {
            begin(&overdue);
            overdue
        });
        while !flag.is_up() {
            assert!(!waiting.is_finished());
            thread::yield_now();
        }
        assert!(writer.1.flag.is_up_elsewhere());
        commit(&writer);
        let overdue = waiting.join().unwrap();
        assert!(!flag.is_up() && !writer.1.flag.is_up_elsewhere());
        commit(&overdue);
    }

    #[test]
    fn new_writer_yields_while_an_overdue_process_has_its_flag_up() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("jobs.db");
        let [newcomer, overdue] = [(); 2].map(|()| opened(&path, Duration::from_millis(500)));
        let up = overdue.1.flag.raise();
        let since = Instant::now();
        begin(&newcomer);
        assert!(since.elapsed() >= newcomer.1.yield_timeout);
        commit(&newcomer);
        drop(up);
        let [newcomer, overdue] = [(); 2].map(|()| opened(&path, LONG));
        let up = overdue.1.flag.raise();
        let waiting = thread::spawn(move || {
            begin(&newcomer);
            newcomer
        });
        drop(up);
        let newcomer = waiting.join().unwrap();
        assert!(!newcomer.1.is_ignored.get());
    }

    #[test]
    fn writer_waits_only_once_for_the_overdue_flag_of_a_suspended_process() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("jobs.db");
        let [own, stopped] = [(); 2].map(|()| opened(&path, Duration::from_millis(10)));
        let up = stopped.1.flag.raise();
        for _ in 0..2 {
            begin(&own);
            commit(&own);
            assert!(own.1.is_ignored.get());
        }
        drop(up);
        begin(&own);
        commit(&own);
        assert!(!own.1.is_ignored.get(), "the next one is waited for again");
    }

    /// With many waiting processes, one of them always has the flag up. The flag must not be
    /// ignored in that case.
    #[test]
    fn overdue_flag_is_not_ignored_while_other_processes_are_writing() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("jobs.db");
        let own = opened(&path, Duration::from_secs(10));
        let own = (own.0, WriteLock { yield_timeout: Duration::ZERO, ..own.1 });
        let [writer, overdue] = [(); 2].map(|()| opened(&path, LONG));
        begin(&writer);
        let up = overdue.1.flag.raise();
        let flag = own.1.flag.clone();
        let waiting = thread::spawn(move || {
            begin(&own);
            own
        });
        while !flag.has_backed_off() {
            assert!(!waiting.is_finished());
            thread::yield_now();
        }
        commit(&writer);
        let own = waiting.join().unwrap();
        assert!(!own.1.is_ignored.get());
        drop(up);
    }

    #[test]
    fn overdue_flag_is_raised_only_while_the_write_lock_is_requested() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("jobs.db");
        let [own, other] = [(); 2].map(|()| opened(&path, LONG));
        let next_wait = || own.1.flag.next_wait(LONG).goes_first;
        assert!(!next_wait());
        own.1.flag.ask(Instant::now() - OVERDUE);
        assert!(next_wait() && next_wait() && other.1.flag.is_up_elsewhere());
        own.1.flag.lower();
        assert!(!next_wait() && !other.1.flag.is_up_elsewhere());
        let failed = own.1.take(|| {
            own.1.flag.asking().as_mut().unwrap().since -= OVERDUE;
            assert!(next_wait());
            Err("no turn")
        });
        assert_eq!(failed, Err("no turn"));
        assert!(!other.1.flag.is_up_elsewhere());
    }

    #[test]
    fn exclusive_section_keeps_the_overdue_flag_raised_between_commits() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("jobs.db");
        let [own, other] = [(); 2].map(|()| opened(&path, LONG));
        own.1.exclusively(|| {
            for _ in 0..2 {
                begin(&own);
                commit(&own);
                assert!(other.1.flag.is_up_elsewhere());
            }
        });
        assert!(!other.1.flag.is_up_elsewhere() && !own.1.is_exclusive.get());
    }

    #[test]
    fn exclusive_section_ignores_the_overdue_flag_of_a_suspended_process() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("jobs.db");
        let [own, stopped] = [(); 2].map(|()| opened(&path, Duration::from_millis(10)));
        let _up = stopped.1.flag.raise();
        own.1.exclusively(|| {
            begin(&own);
            commit(&own);
        });
        assert!(own.1.is_ignored.get() && own.1.flag.is_up_elsewhere());
    }

    /// The time spent yielding to another process's flag counts towards the total wait.
    #[test]
    fn wait_time_counts_from_the_start_of_the_lock_request() {
        let folder = tempfile::tempdir().unwrap();
        let own = opened(&folder.path().join("jobs.db"), LONG);
        own.1.flag.ask(Instant::now() - LONG);
        assert!(own.1.flag.next_wait(Duration::ZERO).waited >= LONG);
        own.1.flag.lower();
        assert_eq!(own.1.flag.next_wait(OVERDUE).waited, OVERDUE);
    }

    #[test]
    fn overdue_flag_in_a_separate_lock_file_is_seen_by_other_connections() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("jobs.db");
        let [own, other] = [(); 2].map(|()| {
            let mut connection = Connection::open(&path).unwrap();
            WriteLock::new(&mut connection, open_flag(&path).unwrap(), LONG).unwrap()
        });
        let up = own.flag.raise();
        assert!(other.flag.is_up_elsewhere());
        drop(up);
        assert!(!other.flag.is_up_elsewhere());
    }

    // The filesystems of macOS and Windows reject file names that are not valid Unicode.
    #[cfg(target_os = "linux")]
    #[test]
    fn write_ahead_log_is_found_through_symlinks_and_non_utf8_names() {
        use std::os::unix::ffi::OsStrExt;
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(std::ffi::OsStr::from_bytes(b"not \xff utf-8.db"));
        let own = opened(&path, LONG);
        let link = folder.path().join("link.db");
        std::os::unix::fs::symlink(&path, &link).unwrap();
        let other = opened(&link, LONG);
        let _up = own.1.flag.raise();
        assert!(other.1.flag.is_up_elsewhere());
    }

    #[test]
    fn checking_the_overdue_flag_does_not_make_it_look_raised_to_other_connections() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("jobs.db");
        let [own, other] = [(); 2].map(|()| opened(&path, LONG));
        own.1.flag.file.try_lock_shared().unwrap();
        assert!(!other.1.flag.is_up_elsewhere());
    }

    #[test]
    fn backoff_grows_only_after_a_long_wait() {
        let at = |ms| backoff_after(Duration::from_millis(ms));
        assert_eq!([at(0), at(50), at(10_000)], [BUSY_BACKOFF, BUSY_BACKOFF, BUSY_BACKOFF_MAX]);
    }
}
