//! Writes output and log lines without blocking the caller.
//!
//! Stdout and stderr each have a writer thread and a bounded queue of lines. A line is dropped if the
//! queue is full or the write fails, for example on a full disk or a closed pipe. A log that cannot
//! be written therefore never stops or delays a node.

use std::io::{self, Write};
use std::panic::PanicHookInfo;
use std::process::ExitCode;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::{Duration, Instant};

use tracing_appender::non_blocking::{ErrorCounter, NonBlocking, NonBlockingBuilder, WorkerGuard};

/// The maximum number of queued lines per stream.
const LINES_MAX: usize = 4_096;
/// Lines are truncated to this length, which bounds the queue's memory.
const LINE_BYTES_MAX: usize = 16 << 10;
/// How long the program waits at exit for queued lines to be written.
const FLUSH_LIMIT: Duration = Duration::from_secs(2);

static STDOUT: LazyLock<Lines> = LazyLock::new(|| Lines::new("stdout", io::stdout()));
static STDERR: LazyLock<Lines> = LazyLock::new(|| Lines::new("stderr", io::stderr()));

/// Writes a line to stdout.
pub(crate) fn out(line: &str) {
    STDOUT.send(crate::cli::text::fit(&format!("{line}\n"), io::stdout()).as_bytes());
}

/// Writes a line to stderr.
pub(crate) fn err(line: &str) {
    STDERR.send(crate::cli::text::fit(&format!("{line}\n"), io::stderr()).as_bytes());
}

/// Prints a command's error, if any, and returns its exit status.
pub(crate) fn exit_code(done: Result<(), String>) -> ExitCode {
    done.inspect_err(|error| err(&format!("error: {error}")))
        .map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

/// Waits up to [`FLUSH_LIMIT`] for all queued lines to be written.
pub(crate) fn flush() {
    let deadline = Instant::now() + FLUSH_LIMIT;
    let streams = [&STDOUT, &STDERR].map(LazyLock::get);
    while streams.iter().flatten().any(|it| it.has_queued()) && Instant::now() < deadline {
        std::thread::sleep(Duration::from_micros(200));
    }
}

/// The writer for `tracing`, which writes each event at once.
pub(crate) struct Log;

impl Write for Log {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        STDERR.send(event);
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Logs a panic through `tracing`. The default hook would block if stderr is not being read.
pub(crate) fn log_panic(panic: &PanicHookInfo<'_>) {
    let thread = std::thread::current();
    let thread = thread.name().unwrap_or("unnamed");
    let at = panic.location().map_or_default(ToString::to_string);
    let said = panic.payload_as_str().unwrap_or("(no panic message)");
    let trace = std::backtrace::Backtrace::capture();
    if trace.status() == std::backtrace::BacktraceStatus::Captured {
        tracing::error!(
            thread,
            at,
            said,
            runbook = "docs/runbook/jobs.md#panic",
            "a thread panicked\n{trace}",
        );
    } else {
        tracing::error!(
            thread,
            at,
            said,
            runbook = "docs/runbook/jobs.md#panic",
            "a thread panicked"
        );
    }
}

/// The queue of lines for one output stream's writer thread.
struct Lines {
    queue: NonBlocking,
    /// The number of lines that were sent and have not reached the stream, overflows included.
    unwritten: Arc<AtomicUsize>,
    /// Never dropped in the program, because dropping the guard of a full queue prints to stdout.
    _worker: WorkerGuard,
}

impl Lines {
    fn new(name: &'static str, stream: impl Write + Send + 'static) -> Self {
        let overflows = Arc::new(OnceLock::new());
        let unwritten = Arc::new(AtomicUsize::new(0));
        let stream = GapReporter {
            name,
            stream,
            overflows: overflows.clone(),
            unwritten: unwritten.clone(),
            reported: 0,
            failed: 0,
        };
        let builder =
            NonBlockingBuilder::default().thread_name(name).buffered_lines_limit(LINES_MAX);
        let (queue, worker) = builder.finish(stream);
        overflows.get_or_init(|| queue.error_counter());
        Self { queue, unwritten, _worker: worker }
    }

    fn send(&self, line: &[u8]) {
        self.unwritten.fetch_add(1, Ordering::SeqCst);
        let mut queue = self.queue.clone();
        _ = match line.len() > LINE_BYTES_MAX {
            true => queue.write(&[&line[..LINE_BYTES_MAX - 1], b"\n"].concat()),
            false => queue.write(line),
        };
    }

    fn has_queued(&self) -> bool {
        self.unwritten.load(Ordering::SeqCst) > self.queue.error_counter().dropped_lines()
    }
}

/// A stream that states how many lines were dropped, once writing works again.
struct GapReporter<W> {
    name: &'static str,
    stream: W,
    /// Counts the lines that did not fit into the queue.
    overflows: Arc<OnceLock<ErrorCounter>>,
    unwritten: Arc<AtomicUsize>,
    failed: usize,
    reported: usize,
}

impl<W: Write> Write for GapReporter<W> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let dropped = self.failed + self.overflows.get().map_or(0, ErrorCounter::dropped_lines);
        if dropped > self.reported {
            let gap =
                format!("... {} lines of {} were lost ...\n", dropped - self.reported, self.name);
            if self.stream.write_all(gap.as_bytes()).is_ok() {
                self.reported = dropped;
            }
        }
        self.failed +=
            usize::from(self.stream.write_all(line).and_then(|()| self.stream.flush()).is_err());
        self.unwritten.fetch_sub(1, Ordering::SeqCst);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicBool;
    use std::sync::{Condvar, Mutex};

    use meshwork_test_support::wait::until;

    use super::*;

    /// A stream whose writes fail or block, depending on `FAULT`.
    struct Stream;

    #[derive(Clone, Copy, PartialEq)]
    enum Fault {
        None,
        Fails,
        Waits,
    }

    static FAULT: Mutex<Fault> = Mutex::new(Fault::Fails);
    static FAULT_CHANGED: Condvar = Condvar::new();
    static IS_WAITING: AtomicBool = AtomicBool::new(false);
    static FAILURES: AtomicUsize = AtomicUsize::new(0);
    static WRITTEN: Mutex<String> = Mutex::new(String::new());

    impl Write for Stream {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let waits = |fault: &mut Fault| {
                IS_WAITING.store(*fault == Fault::Waits, Ordering::SeqCst);
                *fault == Fault::Waits
            };
            let fault = FAULT_CHANGED.wait_while(FAULT.lock().unwrap(), waits).unwrap();
            if *fault == Fault::Fails {
                FAILURES.fetch_add(usize::from(bytes == b"lost\n"), Ordering::SeqCst);
                return Err(io::ErrorKind::StorageFull.into());
            }
            WRITTEN.lock().unwrap().push_str(std::str::from_utf8(bytes).unwrap());
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn set_fault(fault: Fault) {
        *FAULT.lock().unwrap() = fault;
        FAULT_CHANGED.notify_all();
    }

    fn await_written(line: &str, count: usize) {
        until(line, || WRITTEN.lock().unwrap().matches(line).count() == count);
    }

    #[test]
    fn unwritable_lines_are_counted_and_reported_without_blocking() {
        let lines = Lines::new("test", Stream);
        (0..3).for_each(|_| lines.send(b"lost\n"));
        until("the writes have failed", || FAILURES.load(Ordering::SeqCst) == 3);
        set_fault(Fault::None);
        lines.send(b"one\n");
        await_written("one\n", 1);
        set_fault(Fault::Waits);
        lines.send(b"two\n");
        until("the writer waits", || IS_WAITING.load(Ordering::SeqCst));
        for _ in 0..LINES_MAX + 100 {
            lines.send(b"two\n");
        }
        assert!(lines.has_queued());
        set_fault(Fault::None);
        until("the queue is empty", || !lines.has_queued());
        assert_eq!(WRITTEN.lock().unwrap().matches("two\n").count(), LINES_MAX + 1);
        lines.send(&[b'x'; 2 * LINE_BYTES_MAX]);
        await_written("x\n", 1);
        let all = WRITTEN.lock().unwrap().clone();
        assert!(all.starts_with("... 3 lines of test were lost ...\none\n"), "{all}");
        assert_eq!(all.matches("were lost").count(), 2, "once for each gap");
        assert!(all.ends_with("x\n"));
        assert!(all.lines().all(|line| line.len() < LINE_BYTES_MAX));
    }
}
