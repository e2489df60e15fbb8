//! Writes output and log lines without blocking the caller.
//!
//! Stdout and stderr each have a writer thread and a bounded queue of lines. A line is dropped if the queue
//! is full or the write fails, for example on a full disk or a closed pipe. Dropped lines are counted, and
//! the count is printed once writing works again. A log that cannot be written therefore never stops or
//! delays a node.

use std::io::{self, Write};
use std::panic::PanicHookInfo;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use tracing_subscriber::fmt::MakeWriter;

/// The maximum number of queued lines per stream.
const LINES_MAX: usize = 4_096;
/// Lines are truncated to this length, which bounds the queue's memory.
const LINE_BYTES_MAX: usize = 16 << 10;
/// How long the program waits at exit for queued lines to be written.
const FLUSH_LIMIT: Duration = Duration::from_secs(2);

static STDOUT: LazyLock<Lines> = LazyLock::new(|| Lines::new("stdout", io::stdout));
static STDERR: LazyLock<Lines> = LazyLock::new(|| Lines::new("stderr", io::stderr));

/// Writes a line to stdout.
pub(crate) fn out(line: &str) {
    STDOUT.send(crate::cli::text::fit(&format!("{line}\n"), io::stdout()).into_bytes());
}

/// Writes a line to stderr.
pub(crate) fn err(line: &str) {
    STDERR.send(crate::cli::text::fit(&format!("{line}\n"), io::stderr()).into_bytes());
}

/// Prints a command's error, if any, and returns its exit status.
pub(crate) fn exit_code(done: Result<(), String>) -> ExitCode {
    done.inspect_err(|error| err(&format!("error: {error}")))
        .map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

/// Waits up to [`FLUSH_LIMIT`] for all queued lines to be written.
pub(crate) fn flush() {
    let until = Instant::now() + FLUSH_LIMIT;
    STDOUT.flush(until);
    STDERR.flush(until);
}

/// The writer for `tracing`. It queues each event for stderr as a single item.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Log;

impl<'a> MakeWriter<'a> for Log {
    type Writer = LogEvent;

    fn make_writer(&'a self) -> LogEvent {
        LogEvent(Vec::new())
    }
}

/// One event while it is being formatted.
#[derive(Debug)]
pub(crate) struct LogEvent(Vec<u8>);

impl Write for LogEvent {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let room = LINE_BYTES_MAX.saturating_sub(self.0.len());
        self.0.extend_from_slice(&bytes[..bytes.len().min(room)]);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for LogEvent {
    fn drop(&mut self) {
        if self.0.last().is_some_and(|last| *last != b'\n') {
            self.0.push(b'\n');
        }
        STDERR.send(std::mem::take(&mut self.0));
    }
}

/// Logs a panic through `tracing`. The default hook would block if stderr is not being read.
pub(crate) fn log_panic(panic: &PanicHookInfo<'_>) {
    let thread = std::thread::current();
    let thread = thread.name().unwrap_or("unnamed");
    let at = panic.location().map(ToString::to_string).unwrap_or_default();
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

enum QueueItem {
    Line(Vec<u8>),
    /// A flush marker. The writer drops the sender once all earlier lines are written.
    Flush(SyncSender<()>),
}

/// The queue of lines for one output stream's writer thread.
struct Lines {
    queue: SyncSender<QueueItem>,
    dropped: Arc<AtomicU64>,
}

impl Lines {
    fn new<W: Write + 'static>(name: &'static str, stream: fn() -> W) -> Self {
        let (queue, pieces) = sync_channel(LINES_MAX);
        let dropped = Arc::new(AtomicU64::new(0));
        let writer = Writer { name, dropped: dropped.clone(), reported: 0 };
        // If the thread cannot be spawned, every line is dropped. There is nowhere to report that
        // error.
        let _ = std::thread::Builder::new().name(name.into()).spawn(move || {
            writer.run(&pieces, stream);
        });
        Self { queue, dropped }
    }

    fn send(&self, mut line: Vec<u8>) {
        if line.len() > LINE_BYTES_MAX {
            line.truncate(LINE_BYTES_MAX - 1);
            line.push(b'\n');
        }
        if self.queue.try_send(QueueItem::Line(line)).is_err() {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn flush(&self, until: Instant) {
        let (sender, written) = sync_channel(0);
        if self.queue.try_send(QueueItem::Flush(sender)).is_ok() {
            let left = until.saturating_duration_since(Instant::now());
            // Continue whether the flush completed or timed out.
            let _: Result<(), RecvTimeoutError> = written.recv_timeout(left);
        }
    }
}

struct Writer {
    name: &'static str,
    dropped: Arc<AtomicU64>,
    /// The number of dropped lines that have been reported.
    reported: u64,
}

impl Writer {
    fn run<W: Write>(mut self, pieces: &Receiver<QueueItem>, stream: fn() -> W) {
        while let Ok(piece) = pieces.recv() {
            match piece {
                QueueItem::Line(line) => {
                    let mut stream = stream();
                    self.report_dropped(&mut stream);
                    if stream.write_all(&line).and_then(|()| stream.flush()).is_err() {
                        self.dropped.fetch_add(1, Ordering::Relaxed);
                    }
                }
                QueueItem::Flush(sender) => drop(sender),
            }
        }
    }

    /// Writes how many lines were dropped since the last report, if any.
    fn report_dropped(&mut self, stream: &mut impl Write) {
        let dropped = self.dropped.load(Ordering::Relaxed);
        let lost = dropped - self.reported;
        if lost > 0 {
            let said = format!("... {lost} lines of {} were lost ...\n", self.name);
            if stream.write_all(said.as_bytes()).is_ok() {
                self.reported = dropped;
            }
        }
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
    static WRITTEN: Mutex<String> = Mutex::new(String::new());

    impl Write for Stream {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let waits = |fault: &mut Fault| {
                IS_WAITING.store(*fault == Fault::Waits, Ordering::SeqCst);
                *fault == Fault::Waits
            };
            let fault = FAULT_CHANGED.wait_while(FAULT.lock().unwrap(), waits).unwrap();
            if *fault == Fault::Fails {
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

    /// Waits until all queued lines have been written, even if the queue is full.
    fn written(lines: &Lines) {
        let (sender, written) = sync_channel(0);
        lines.queue.send(QueueItem::Flush(sender)).unwrap();
        written.recv().unwrap_err();
    }

    #[test]
    fn unwritable_lines_are_counted_and_reported_without_blocking() {
        let lines = Lines::new("test", || Stream);
        (0..3).for_each(|_| lines.send(b"lost\n".to_vec()));
        written(&lines);
        set_fault(Fault::None);
        lines.send(b"one\n".to_vec());
        written(&lines);
        set_fault(Fault::Waits);
        lines.send(b"two\n".to_vec());
        until("the writer waits", || IS_WAITING.load(Ordering::SeqCst));
        for _ in 0..LINES_MAX + 100 {
            lines.send(b"two\n".to_vec());
        }
        // The flush returns even though the stream is blocked and the queue is full.
        lines.flush(Instant::now());
        set_fault(Fault::None);
        written(&lines);
        lines.send(vec![b'x'; 2 * LINE_BYTES_MAX]);
        written(&lines);
        let all = WRITTEN.lock().unwrap().clone();
        assert!(all.starts_with("... 3 lines of test were lost ...\none\n"), "{all}");
        assert_eq!(all.matches("were lost").count(), 2, "once for each gap");
        assert!(all.ends_with("x\n"));
        assert!(all.lines().all(|line| line.len() < LINE_BYTES_MAX));
    }
}
