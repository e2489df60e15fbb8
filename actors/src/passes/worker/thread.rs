//! A worker thread, which claims passes, runs their closures and writes the replies.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::thread::JoinHandle;

use meshwork_protocol::limits::{PASS_CLOSURES_MAX, PASS_LOOK_EVERY};
use meshwork_protocol::passes::frame::{Call, Reply, Status};
use meshwork_protocol::passes::polling::{AdaptiveSpin, Next, Spin};
use meshwork_protocol::passes::{ClosureId, PassId, WorkerIndex};
use meshwork_protocol::trace::TraceContext;
use tracing::Level;
use tracing::span::EnteredSpan;

use super::registry::{Closure, PassCall, PassPlace, PassRegistry, PassReply};
use crate::passes::directory::host::{JoinError, PassHost};
use crate::passes::memory::bytes::{ClaimedCall, ReplyWriter};
use crate::passes::memory::parking::{pause, wait, wake};
use crate::passes::memory::ring::PassRing;
use crate::passes::memory::rows::NameField;
use crate::passes::memory::seat::WorkerSeat;
use crate::runtime::clock::Clock;
use crate::runtime::guard::guarded;

/// Options for a [`WorkerThread`].
#[derive(Clone, Debug, Default)]
pub struct WorkerOptions {
    /// The worker's name, truncated to 48 bytes. Defaults to the empty string.
    pub name: String,
    /// Whether the worker spins or sleeps while idle. Defaults to [`Spin::Adaptive`].
    pub spin: Spin,
}

/// A handle to a running worker thread. Dropping it stops the worker after its current pass.
#[derive(Debug)]
pub struct WorkerThread {
    index: WorkerIndex,
    stop: Arc<Stop>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct Stop {
    asked: AtomicBool,
    ring: Arc<PassRing>,
    worker: WorkerIndex,
}

impl Stop {
    fn wake(&self) {
        if self.ring.is_here() {
            wake(self.ring.worker(self.worker).wake_word());
        }
    }
}

impl WorkerThread {
    /// Joins the pass directory as a worker, and starts a thread that runs the closures in
    /// `registry`.
    ///
    /// The thread runs until it is stopped, the handle is dropped, or the process exits.
    ///
    /// # Errors
    ///
    /// Returns a [`JoinError`] if the worker cannot join the directory or the thread cannot be
    /// started.
    pub fn spawn(
        host: &Arc<PassHost>,
        registry: PassRegistry,
        options: &WorkerOptions,
    ) -> Result<Self, JoinError> {
        let worker = Worker::join(host, registry, &options.name)?;
        let index = worker.seat.index();
        let stop = Arc::new(Stop {
            asked: AtomicBool::new(false),
            ring: Arc::clone(host.ring()),
            worker: index,
        });
        let (spin, stop_seen) = (options.spin, Arc::clone(&stop));
        let waker = Arc::downgrade(&stop);
        worker.registry.watch(move || {
            waker.upgrade().is_some_and(|stop| {
                stop.wake();
                true
            })
        });
        let thread = std::thread::Builder::new()
            .name(format!("pass-worker-{}", index.0))
            .spawn(move || worker.work(spin, &stop_seen.asked))
            .map_err(JoinError::Thread)?;
        Ok(Self { index, stop, thread: Some(thread) })
    }

    /// Returns the worker's index in the directory's table of workers.
    pub fn index(&self) -> WorkerIndex {
        self.index
    }

    /// Signals the worker to exit after its current pass, and returns without waiting.
    pub fn stop(&self) {
        self.stop.asked.store(true, Release);
        self.stop.wake();
    }

    /// Signals the worker to exit after its current pass, and blocks until it has exited.
    pub fn join(mut self) {
        self.stop();
        if let Some(thread) = self.thread.take() {
            // A panic outside of a closure was printed by the thread already.
            let _ = thread.join();
        }
    }
}

impl Drop for WorkerThread {
    fn drop(&mut self) {
        self.stop();
    }
}

/// The closures that a worker has, as it last saw the registry.
struct Repertoire {
    version: u64,
    /// Open addressing by the id's low bits; its length is a power of two, twice the closures.
    places: Vec<Option<(ClosureId, Arc<Closure>)>>,
}

impl Repertoire {
    fn new() -> Self {
        Self { version: u64::MAX, places: vec![None] }
    }

    #[cold]
    fn refresh(&mut self, registry: &PassRegistry) {
        let version = registry.version();
        let closures = registry.all();
        let length = (2 * closures.len()).next_power_of_two();
        self.places = vec![None; length];
        for (id, closure) in closures {
            let mut place = id.0 as usize & (length - 1);
            while self.places[place].is_some() {
                place = (place + 1) & (length - 1);
            }
            self.places[place] = Some((id, closure.run));
        }
        self.version = version;
    }

    #[inline(always)]
    fn find(&self, id: ClosureId) -> Option<&Arc<Closure>> {
        let mut place = id.0 as usize & (self.places.len() - 1);
        while let Some((found, closure)) = &self.places[place] {
            if *found == id {
                return Some(closure);
            }
            place = (place + 1) & (self.places.len() - 1);
        }
        None
    }
}

/// Says in the worker's row what it runs, so that clients know whom to wake and when to give up.
fn advertise(ring: &PassRing, worker: WorkerIndex, registry: &PassRegistry) {
    let mut runs = [0; PASS_CLOSURES_MAX / 64];
    for (id, closure) in registry.all() {
        match ring.closure_row(id, &closure.name) {
            Some(row) => {
                runs[usize::from(row) / 64] |= 1 << (row % 64);
                let known = ring.closures()[usize::from(row)].name.read();
                // Another worker may have taken the row, and not have written the name yet.
                if !known.is_empty() && known != NameField::cut(&closure.name) {
                    tracing::error!(
                        closure = %closure.name,
                        %known,
                        %id,
                        runbook = "docs/RUNBOOK.md#pass-closures",
                        "two pass closure names hash to the same id, so a pass may run the wrong \
                         closure; rename one of them",
                    );
                }
            }
            None => tracing::error!(
                closure = %closure.name,
                %id,
                runbook = "docs/RUNBOOK.md#pass-closures",
                "cannot register this closure because the pass directory already has the maximum \
                 of {PASS_CLOSURES_MAX} closures; calls to it will find no worker",
            ),
        }
    }
    for (word, bits) in ring.worker(worker).runs.iter().zip(runs) {
        word.store(bits, Release);
    }
}

/// A worker without its thread. One that is dropped without [`leave`](Self::leave) is recovered as a dead one is.
pub struct Worker {
    host: Arc<PassHost>,
    seat: WorkerSeat,
    registry: PassRegistry,
    repertoire: Repertoire,
    /// Of the last hinted pass.
    is_polled: bool,
}

impl Worker {
    /// Joins, to run the closures of `registry`.
    ///
    /// # Errors
    ///
    /// [`JoinError`].
    pub fn join(
        host: &Arc<PassHost>,
        registry: PassRegistry,
        name: &str,
    ) -> Result<Self, JoinError> {
        let seat = host.join_worker(name)?;
        Ok(Self {
            host: Arc::clone(host),
            seat,
            registry,
            repertoire: Repertoire::new(),
            is_polled: false,
        })
    }

    /// Runs the next hinted pass, after `on_claim`; returns whether there was one.
    #[inline(always)]
    pub fn run_next(&mut self, on_claim: impl FnOnce()) -> bool {
        let Self { host, seat, registry, repertoire, is_polled } = self;
        let worker = seat.index();
        if registry.version() != repertoire.version {
            repertoire.refresh(registry);
            advertise(host.ring(), worker, registry);
            seat.rewind();
        }
        let Some(call) = seat.claim(|id| repertoire.find(id).is_some()) else { return false };
        *is_polled = call.is_polled();
        on_claim();
        run(host.ring(), worker, call, repertoire, registry);
        true
    }

    /// Gives its row up.
    pub fn leave(self) {
        self.host.leave_worker(self.seat);
    }

    fn work(mut self, spin: Spin, stop: &AtomicBool) {
        let mut spinning = AdaptiveSpin::new(spin);
        // A child that a closure has forked is not the worker, and must touch nothing.
        while self.seat.ring().is_here() && !stop.load(Acquire) {
            if self.run_next(|| spinning.found(|| Clock.now())) {
                continue;
            }
            spinning.set_polled(self.is_polled);
            match spinning.nothing(|| Clock.now()) {
                Next::Look { pauses } => pause(pauses),
                Next::Sleep => self.sleep(&mut spinning, stop),
            }
        }
        self.leave();
    }

    /// Sleeps until it is woken, unless a last look finds a pass: then it runs that.
    #[cold]
    fn sleep(&mut self, spinning: &mut AdaptiveSpin, stop: &AtomicBool) {
        let Self { host, seat, registry, repertoire, .. } = self;
        let (ring, worker) = (host.ring(), seat.index());
        let has = |id: ClosureId| repertoire.find(id).is_some();
        let row = ring.worker(worker);
        let seen = row.wake_word().load(Acquire);
        ring.board().fall_asleep(worker);
        let call = match seat.claim(has) {
            Some(call) => Some(call),
            None => seat.scan(has),
        };
        if let Some(call) = call {
            // Somebody woke this worker for another pass, which must not wait for the end of this.
            if !ring.board().wake_up(worker) {
                ring.wake_worker(|other| other != worker);
            }
            spinning.found(|| Clock.now());
            run(ring, worker, call, repertoire, registry);
        } else {
            if !stop.load(Acquire) && registry.version() == repertoire.version {
                wait(row.wake_word(), seen, PASS_LOOK_EVERY);
            }
            ring.board().wake_up(worker);
        }
    }
}

/// Runs a call and completes it, but not in a child that the closure has forked.
#[inline(always)]
fn run(
    ring: &PassRing,
    worker: WorkerIndex,
    mut claimed: ClaimedCall<'_>,
    repertoire: &Repertoire,
    registry: &PassRegistry,
) {
    let nothing = |status| Reply { status, bytes: 0, cut: false };
    let Some(call) = claimed.call() else {
        claimed.complete(nothing(Status::Unreadable));
        return;
    };
    let Some(closure) = repertoire.find(call.closure) else {
        claimed.complete(nothing(Status::Unreadable));
        return;
    };
    let row = ring.worker(worker);
    if call.timed {
        let limit = claimed.deadline_us();
        row.current().store(u64::from(claimed.pass().slot) + 1, Relaxed);
        row.deadline_us().store(Clock.now().as_micros().saturating_add(limit).max(1), Release);
    }
    let (pass, attempt) = (claimed.pass(), claimed.attempt());
    let span = trace_pass(ring, call, pass, attempt);
    let place = PassPlace { ring, claim: claimed.claim() };
    let (args, mut writer) = claimed.parts();
    let fencing_token = pass.fencing_token(attempt);
    let given = PassCall { args, pass, attempt, fencing_token, registry, place };
    // Only a failure is moved: it is wider than a register.
    let mut failure = None;
    let ran = guarded(|| {
        if let Err(error) = closure(&given, &mut PassReply(&mut writer)) {
            failure = Some((Status::Failed, error));
        }
    });
    if let Err(panic) = ran {
        failure = Some((Status::Panicked, panic));
    }
    if !ring.is_here() {
        // Its subscriber may have locks that threads held which are not here.
        std::mem::forget(span);
        return;
    }
    let reply = match &failure {
        None => returned(&mut writer),
        Some((status, why)) => text(*status, why, &mut writer),
    };
    if call.timed {
        row.deadline_us().store(0, Release);
        row.current().store(0, Relaxed);
    }
    row.finished().store(row.finished().load(Relaxed) + 1, Relaxed);
    claimed.complete(reply);
}

/// The span of one run: at level `INFO` where the pass has a trace context, else at `TRACE`. Where nobody wants it, it
/// costs one relaxed load.
#[inline(always)]
fn trace_pass(ring: &PassRing, call: Call, pass: PassId, attempt: u8) -> Option<EnteredSpan> {
    let is_wanted =
        call.traced && tracing::enabled!(Level::INFO) || tracing::enabled!(Level::TRACE);
    is_wanted.then(|| span_of(call.closure, pass, attempt, ring.trace(pass.slot).as_ref()))
}

#[cold]
fn span_of(
    closure: ClosureId,
    pass: PassId,
    attempt: u8,
    trace: Option<&TraceContext>,
) -> EnteredSpan {
    let span = match trace.map(|trace| (trace.trace_id(), trace.traceparent())) {
        Some((trace_id, traceparent)) => {
            tracing::info_span!("pass", %closure, %pass, attempt, trace_id, traceparent)
        }
        None => tracing::trace_span!("pass", %closure, %pass, attempt),
    };
    crate::runtime::traces::adopt(&span, trace);
    span.entered()
}

#[inline(always)]
fn returned(writer: &mut ReplyWriter<'_>) -> Reply {
    let offered = writer.offered();
    if offered <= writer.limit() as u64 {
        return Reply { status: Status::Returned, bytes: offered as u32, cut: false };
    }
    writer.clear();
    writer.write(&offered.to_le_bytes());
    Reply { status: Status::TooLong, bytes: 8, cut: false }
}

#[cold]
fn text(status: Status, text: &str, writer: &mut ReplyWriter<'_>) -> Reply {
    let end = text.floor_char_boundary(writer.limit());
    writer.clear();
    writer.write(&text.as_bytes()[..end]);
    Reply { status, bytes: end as u32, cut: end < text.len() }
}

#[cfg(test)]
mod tests {
    use std::fmt::{Debug, Write};
    use std::sync::Mutex;

    use tracing::field::{Field, Visit};
    use tracing::span::{Attributes, Id, Record};
    use tracing::subscriber::with_default;
    use tracing::{Event, Metadata, Subscriber};

    use super::*;
    use crate::passes::client::pass::Pass;
    use crate::passes::client::{ClientOptions, PassClient};

    /// Writes down what happens to spans.
    struct Scribe(Arc<Mutex<String>>);

    struct Fields<'s>(&'s mut String);

    impl Visit for Fields<'_> {
        fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
            write!(self.0, " {field}={value:?}").unwrap();
        }
    }

    impl Subscriber for Scribe {
        fn enabled(&self, _: &Metadata<'_>) -> bool {
            true
        }
        fn new_span(&self, span: &Attributes<'_>) -> Id {
            let mut text = self.0.lock().unwrap();
            text.push_str(span.metadata().name());
            span.record(&mut Fields(&mut text));
            Id::from_u64(1)
        }
        fn record(&self, _: &Id, _: &Record<'_>) {}
        fn record_follows_from(&self, _: &Id, _: &Id) {}
        fn event(&self, _: &Event<'_>) {}
        fn enter(&self, _: &Id) {
            self.0.lock().unwrap().push_str(", begins");
        }
        fn exit(&self, _: &Id) {
            self.0.lock().unwrap().push_str(", ends");
        }
    }

    #[test]
    fn a_run_has_a_span_where_passes_are_traced() {
        const PARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
        let directory = tempfile::tempdir().unwrap();
        let (host, registry) =
            (PassHost::open(directory.path(), None).unwrap(), PassRegistry::new());
        registry.register_id(ClosureId(7), |_| Ok::<_, String>([])).unwrap();
        let client = PassClient::join(&host, ClientOptions::default()).unwrap();
        let mut worker = Worker::join(&host, registry, "").unwrap();
        let traced = format!(" trace_id={:?} traceparent={PARENT:?}", &PARENT[3..35]);
        for (parent, fields) in [("", ""), (PARENT, &traced)] {
            let pass =
                client.submit(&Pass::new(ClosureId(7), vec![]).trace_context(parent, "")).unwrap();
            let written = Arc::new(Mutex::new(String::new()));
            assert!(with_default(Scribe(Arc::clone(&written)), || worker.run_next(|| {})));
            let expected = format!("pass closure=0x7 pass={pass} attempt=0{fields}, begins, ends");
            assert_eq!(*written.lock().unwrap(), expected);
        }
    }
}
