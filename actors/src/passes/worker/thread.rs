//! A worker thread, which claims passes, runs their closures and writes the replies.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release};
use std::thread::JoinHandle;
use std::time::Duration;

use meshwork_protocol::job::trace::TraceContext;
use meshwork_protocol::passes::bounds::PASS_POLL_EVERY;
use meshwork_protocol::passes::deadline::Deadline;
use meshwork_protocol::passes::exclusive_runs::{ExclusiveRunStatus, is_exempt};
use meshwork_protocol::passes::frame::{CallDescriptor, ReplyDescriptor, ReplyStatus};
use meshwork_protocol::passes::layout::{PAGE_BYTES, PASS_CLOSURES_MAX};
use meshwork_protocol::passes::polling::{AdaptiveSpin, IdleAction, Spin};
use meshwork_protocol::passes::ring::WaitingPass;
use meshwork_protocol::passes::{ClientIndex, ClosureId, PassId, WorkerIndex};
use tracing::Level;
use tracing::span::EnteredSpan;

use super::registry::{Closure, PassCall, PassPlace, PassRegistry, PassReply};
use super::timekeeper;
use crate::passes::directory::host::{JoinError, PassHost};
use crate::passes::directory::local_workers::LocalWorkers;
use crate::passes::directory::process::ProcessIdentity;
use crate::passes::memory::Alarm;
use crate::passes::memory::bytes::{ClaimedCall, ReplyWriter};
use crate::passes::memory::parking::{pause, wait, wake};
use crate::passes::memory::ring::PassRing;
use crate::passes::memory::rows::{NameField, WorkerRow};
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
    stop: Arc<StopSignal>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct StopSignal {
    asked: AtomicBool,
    host: Arc<PassHost>,
    worker: WorkerIndex,
}

impl StopSignal {
    fn wake(&self) {
        if self.host.ring().is_here() {
            self.host.local_workers().alert();
            wake(self.host.ring().worker(self.worker).wake_word());
        }
    }
}

/// A guard that removes a worker from its process's [`LocalWorkers`], even if its thread panics or never
/// starts.
struct LeaveOnDrop(Arc<StopSignal>);

impl Drop for LeaveOnDrop {
    fn drop(&mut self) {
        let StopSignal { host, worker, .. } = &*self.0;
        if host.ring().is_here() {
            host.local_workers().leave(host.ring(), *worker);
        }
    }
}

impl WorkerThread {
    /// Joins the pass directory as a worker, and starts a thread that runs the closures in
    /// `registry`.
    ///
    /// The thread runs until it is stopped, the handle is dropped, the pass directory is removed,
    /// or the process exits. See [`PassHost::make_disposable`] for how deadlines are enforced.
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
        let stop = Arc::new(StopSignal {
            asked: AtomicBool::new(false),
            host: Arc::clone(host),
            worker: index,
        });
        host.local_workers().join(index, || timekeeper::start(host)).map_err(JoinError::Thread)?;
        let (spin, membership) = (options.spin, LeaveOnDrop(Arc::clone(&stop)));
        let waker = Arc::downgrade(&stop);
        worker.registry.watch(move || {
            waker.upgrade().is_some_and(|stop| {
                stop.wake();
                true
            })
        });
        let thread = std::thread::Builder::new()
            .name(format!("pass-worker-{}", index.0))
            .spawn(move || worker.work(spin, membership))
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
            // If the thread panicked outside a closure, it has already printed the message.
            let _ = thread.join();
        }
    }
}

impl Drop for WorkerThread {
    fn drop(&mut self) {
        self.stop();
    }
}

/// A worker's private copy of the registry's closures.
struct ClosureTable {
    version: u64,
    /// A hash table with open addressing on the id's low bits. Its length is a power of two, and at
    /// least twice the number of closures.
    buckets: Vec<Option<(ClosureId, Arc<Closure>)>>,
}

impl ClosureTable {
    fn new() -> Self {
        Self { version: u64::MAX, buckets: vec![None] }
    }

    #[cold]
    fn refresh(&mut self, registry: &PassRegistry) {
        let version = registry.version();
        let closures = registry.all();
        let length = (2 * closures.len()).next_power_of_two();
        self.buckets = vec![None; length];
        for (id, closure) in closures {
            let mut place = id.0 as usize & (length - 1);
            while self.buckets[place].is_some() {
                place = (place + 1) & (length - 1);
            }
            self.buckets[place] = Some((id, closure.run));
        }
        self.version = version;
    }

    #[inline(always)]
    fn find(&self, id: ClosureId) -> Option<&Arc<Closure>> {
        let mut place = id.0 as usize & (self.buckets.len() - 1);
        while let Some((found, closure)) = &self.buckets[place] {
            if *found == id {
                return Some(closure);
            }
            place = (place + 1) & (self.buckets.len() - 1);
        }
        None
    }
}

/// Lists the worker's closures in its row of the worker table. Clients use the list to choose which
/// worker to wake, and to detect that no worker can run a pass.
fn advertise(ring: &PassRing, worker: WorkerIndex, registry: &PassRegistry) {
    let mut runs = [0; PASS_CLOSURES_MAX / 64];
    for (id, closure) in registry.all() {
        match ring.closure_row(id, &closure.name) {
            Some(row) => {
                runs[usize::from(row) / 64] |= 1 << (row % 64);
                let known = ring.closures()[usize::from(row)].name.read();
                // The name is empty if another worker has just added this closure, and has not
                // written its name yet.
                if !known.is_empty() && known != NameField::cut(&closure.name) {
                    tracing::error!(
                        closure = %closure.name,
                        %known,
                        %id,
                        runbook = "docs/runbook/nodes.md#pass-closures",
                        "two pass closure names hash to the same id, so a pass may run the wrong \
                         closure; rename one of them",
                    );
                }
            }
            None => tracing::error!(
                closure = %closure.name,
                %id,
                runbook = "docs/runbook/nodes.md#pass-closures",
                "cannot register this closure because the pass directory already has the maximum \
                 of {PASS_CLOSURES_MAX} closures; calls to it will find no worker",
            ),
        }
    }
    for (word, bits) in ring.worker(worker).runs.iter().zip(runs) {
        word.store(bits, Release);
    }
}

/// A worker without a thread of its own. If it is dropped without [`leave`](Self::leave), it is
/// recovered like a dead worker.
///
/// Only a [`WorkerThread`] enforces deadlines, and runs the passes that must run alone.
pub struct Worker {
    host: Arc<PassHost>,
    seat: WorkerSeat,
    registry: PassRegistry,
    closure_table: ClosureTable,
    /// Whether the last pass that this worker claimed from a hint ring belongs to a client that
    /// polls for the reply.
    is_polled: bool,
}

impl Worker {
    /// Joins the directory as a worker that runs the closures in `registry`.
    ///
    /// # Errors
    ///
    /// Returns a [`JoinError`] if no row is free, locking fails, or this process was forked.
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
            closure_table: ClosureTable::new(),
            is_polled: false,
        })
    }

    /// Claims the next pass in the hint rings, calls `on_claim`, and runs the pass. Returns `false`
    /// if there is none.
    #[inline(always)]
    pub fn run_next(&mut self, on_claim: impl FnOnce()) -> bool {
        self.run_ordinary::<false>(on_claim)
    }

    /// Runs the next ordinary pass in the hint rings, that is, a pass that need not run alone. With
    /// `RUNS_EXCLUSIVE`, the search stops at a pass that this worker must run alone, so no later
    /// pass is claimed.
    #[inline(always)]
    fn run_ordinary<const RUNS_EXCLUSIVE: bool>(&mut self, on_claim: impl FnOnce()) -> bool {
        self.refresh();
        let Self { host, seat, registry, closure_table, is_polled } = self;
        let (worker, is_alerted) = (seat.index(), Cell::new(false));
        let accepts = ordinary::<RUNS_EXCLUSIVE>(closure_table, host.local_workers(), &is_alerted);
        let Some(call) = seat.claim_if(accepts) else { return false };
        *is_polled = call.is_polled();
        on_claim();
        run(host, worker, call, closure_table, registry);
        true
    }

    #[inline(always)]
    fn refresh(&mut self) {
        if self.registry.version() != self.closure_table.version {
            self.closure_table.refresh(&self.registry);
            advertise(self.host.ring(), self.seat.index(), &self.registry);
            self.seat.rewind();
        }
    }

    /// Leaves the directory and frees the worker's row.
    pub fn leave(self) {
        self.host.leave_worker(self.seat);
    }

    fn work(mut self, spin: Spin, membership: LeaveOnDrop) {
        let mut spinning = AdaptiveSpin::new(spin);
        let alarm: Arc<Alarm> = Arc::clone(&self.host.local_workers().stop);
        while let Some(seen) = self.coordinate_exclusive_runs(&membership.0.asked) {
            while alarm.changes.load(Acquire) == seen {
                if self.run_ordinary::<true>(|| spinning.found(|| Clock.now())) {
                    continue;
                }
                spinning.set_polled(self.is_polled);
                match spinning.found_nothing(|| Clock.now()) {
                    IdleAction::Poll { pauses } => pause(pauses),
                    IdleAction::Sleep => self.sleep(&mut spinning, seen),
                }
            }
        }
        drop(membership);
        self.leave();
    }

    /// Coordinates exclusive runs with the process's other workers while any pass must run alone.
    ///
    /// Returns the value of [`LocalWorkers::changes`] once this worker may claim ordinary passes, or `None`
    /// if it must stop.
    #[cold]
    fn coordinate_exclusive_runs(&mut self, stop: &AtomicBool) -> Option<u64> {
        // A child forked by a closure is not the worker, and must not access shared memory.
        while self.seat.ring().is_here() {
            let woken = self.seat.row().wake_word().load(Acquire);
            let seen = self.host.local_workers().changes();
            if stop.load(Acquire) || self.host.local_workers().stop.is_raised.load(Acquire) {
                break;
            }
            self.refresh();
            self.seat.rewind();
            let Self { host, seat, registry, closure_table, .. } = self;
            let (ring, worker) = (host.ring(), seat.index());
            let has = |closure| closure_table.find(closure).is_some();
            let is_suspect = |pass: WaitingPass| pass.word.runs_alone() && has(pass.closure);
            let call =
                match host.local_workers().decide(ring, worker, waiting(ring).any(is_suspect)) {
                    ExclusiveRunStatus::Free => return Some(seen),
                    ExclusiveRunStatus::Alone => seat
                        .scan_if(is_suspect)
                        .inspect(|call| host.local_workers().restart_pause(call.attempt())),
                    ExclusiveRunStatus::Paused | ExclusiveRunStatus::Waiting => {
                        let (own, is_lifted) =
                            (own_clients(host), host.local_workers().is_pause_lifted());
                        // Accept wake-ups only if this worker may claim some passes despite the
                        // pause. Otherwise clients would wake a worker that cannot run their
                        // passes.
                        if is_lifted || !own.is_empty() {
                            ring.fall_asleep(worker);
                        }
                        let accepts = |pass: WaitingPass| {
                            let is_own = own.contains(&ring.client_of(pass.slot));
                            is_exempt(pass.word, is_own, is_lifted) && has(pass.closure)
                        };
                        let call = seat.scan_if(accepts);
                        match call {
                            Some(_) => host.local_workers().record_exempt_claim(worker, is_lifted),
                            None => wait(ring.worker(worker).wake_word(), woken, PASS_POLL_EVERY),
                        }
                        ring.wake_up(worker);
                        call
                    }
                };
            if let Some(call) = call {
                run(host, worker, call, closure_table, registry);
            }
        }
        None
    }

    /// Checks once more for a pass, and runs the pass if there is one. Otherwise, sleeps until
    /// woken.
    #[cold]
    fn sleep(&mut self, spinning: &mut AdaptiveSpin, changes: u64) {
        let Self { host, seat, registry, closure_table, .. } = self;
        let (ring, worker) = (host.ring(), seat.index());
        let is_alerted = Cell::new(host.local_workers().changes() != changes);
        let accepts = ordinary::<true>(closure_table, host.local_workers(), &is_alerted);
        let row = ring.worker(worker);
        let seen = row.wake_word().load(Acquire);
        ring.board().fall_asleep(worker);
        let call = match seat.claim_if(accepts) {
            Some(call) => Some(call),
            None => seat.scan_if(accepts),
        };
        if let Some(call) = call {
            // If this worker was meanwhile woken for another pass, wake a different worker, so that
            // the other pass does not wait for the one just claimed.
            if !ring.board().wake_up(worker) {
                ring.wake_worker(|other| other != worker);
            }
            spinning.found(|| Clock.now());
            run(host, worker, call, closure_table, registry);
        } else {
            if host.local_workers().changes() == changes
                && registry.version() == closure_table.version
            {
                wait(row.wake_word(), seen, PASS_POLL_EVERY);
            }
            ring.board().wake_up(worker);
        }
    }
}

/// Returns a filter for the passes that a worker can run beside others.
///
/// If the filter meets a pass that must run alone, it alerts the process's workers. With
/// `RUNS_EXCLUSIVE`, it then rejects all further passes.
#[inline(always)]
fn ordinary<'w, const RUNS_EXCLUSIVE: bool>(
    closure_table: &'w ClosureTable,
    local_workers: &'w LocalWorkers,
    is_alerted: &'w Cell<bool>,
) -> impl Fn(WaitingPass) -> bool + Copy + 'w {
    move |pass| {
        let has_closure = closure_table.find(pass.closure).is_some();
        if has_closure && pass.word.runs_alone() {
            local_workers.alert();
            is_alerted.set(RUNS_EXCLUSIVE);
            return false;
        }
        has_closure && !is_alerted.get()
    }
}

/// Iterates over the waiting passes that [`WorkerSeat::scan_if`] can find.
fn waiting(ring: &PassRing) -> impl Iterator<Item = WaitingPass> {
    let clients = (0..).map(ClientIndex).zip(ring.clients());
    let used = clients.filter(|(_, row)| row.holder.epoch.load(Acquire) != 0);
    used.flat_map(|(client, _)| ring.range(client)).filter_map(|slot| {
        let word = ring.word(slot);
        word.is_ready().then(|| WaitingPass { slot, word, closure: ring.call(slot).closure })
    })
}

/// Returns the clients that this process has in the directory.
fn own_clients(host: &PassHost) -> Vec<ClientIndex> {
    let clients = (0..).map(ClientIndex).zip(host.ring().clients());
    let own = clients.filter(|(_, row)| {
        row.holder.epoch.load(Acquire) % 2 == 1
            && ProcessIdentity::of(&row.holder) == host.process()
    });
    own.map(|(client, _)| client).collect()
}

/// Blocks forever, so that the worker's pass stays claimed while the timekeeper thread kills the
/// process.
#[cold]
fn await_death() -> ! {
    loop {
        std::thread::park();
    }
}

/// Runs a call and completes it. A child forked by the closure does not complete the call.
#[inline(always)]
fn run(
    host: &PassHost,
    worker: WorkerIndex,
    mut claimed: ClaimedCall<'_>,
    closure_table: &ClosureTable,
    registry: &PassRegistry,
) {
    let ring = &**host.ring();
    let nothing = |status| ReplyDescriptor { status, bytes: 0, cut: false };
    let Some(call) = claimed.call() else {
        claimed.complete(nothing(ReplyStatus::Unreadable));
        return;
    };
    let Some(closure) = closure_table.find(call.closure) else {
        claimed.complete(nothing(ReplyStatus::Unreadable));
        return;
    };
    let row = ring.worker(worker);
    if call.timed {
        let limit = Duration::from_micros(claimed.deadline_us());
        row.current().store(u64::from(claimed.pass().slot) + 1, Relaxed);
        row.deadline_us().store(Deadline::at(Clock.now() + limit).0, Release);
    }
    let (pass, attempt) = (claimed.pass(), claimed.attempt());
    let span = trace_pass(ring, call, pass, attempt);
    let place = PassPlace { ring, claim: claimed.claim() };
    let (args, mut writer) = claimed.parts();
    let fencing_token = pass.fencing_token(attempt);
    let given = PassCall { args, pass, attempt, fencing_token, registry, place };
    // The closure's `Result` does not fit in a register, so copy it out of `guarded` only if it is
    // an error.
    let mut failure = None;
    let ran = guarded(|| {
        if let Err(error) = closure(&given, &mut PassReply(&mut writer)) {
            failure = Some((ReplyStatus::Failed, error));
        }
    });
    if let Err(panic) = ran {
        failure = Some((ReplyStatus::Panicked, panic));
    }
    if !ring.is_here() {
        // Leak the span in a forked child. Its subscriber's locks may be held by threads that do
        // not exist here.
        std::mem::forget(span);
        host.local_workers().alert();
        return;
    }
    if host.local_workers().is_dying.load(Acquire) {
        await_death();
    }
    let reply = match &failure {
        None => returned(&mut writer),
        Some((status, why)) => text(*status, why, &mut writer),
    };
    row.finished().store(row.finished().load(Relaxed) + 1, Relaxed);
    if call.timed {
        complete_timed(row, claimed, reply);
    } else {
        claimed.complete(reply);
    }
}

fn complete_timed(row: &WorkerRow, claimed: ClaimedCall<'_>, reply: ReplyDescriptor) {
    let unless_overdue = |word| (!Deadline(word).is_overdue()).then_some(Deadline::NONE.0);
    match row.deadline_us().try_update(AcqRel, Acquire, unless_overdue) {
        Ok(_) => claimed.complete(reply),
        Err(word) if Deadline(word).is_fatal() => await_death(),
        Err(_) => {
            // Clear the deadline flag only after completing, so that an abandoned pass is never
            // requeued.
            claimed.complete(reply);
            row.deadline_us().store(Deadline::NONE.0, Release);
        }
    }
    row.current().store(0, Relaxed);
}

/// Enters the span of one attempt, at level `INFO` if the pass has a trace context and otherwise at
/// `TRACE`. If that level is disabled, this costs one relaxed load.
#[inline(always)]
fn trace_pass(
    ring: &PassRing,
    call: CallDescriptor,
    pass: PassId,
    attempt: u8,
) -> Option<EnteredSpan> {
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
fn returned(writer: &mut ReplyWriter<'_>) -> ReplyDescriptor {
    let offered = writer.offered();
    if offered <= writer.limit() as u64 {
        return ReplyDescriptor {
            status: ReplyStatus::Returned,
            bytes: offered as u32,
            cut: false,
        };
    }
    if writer.found_no_space() {
        return ReplyDescriptor { status: ReplyStatus::NoSpace, bytes: 0, cut: false };
    }
    writer.clear();
    writer.write(&offered.to_le_bytes());
    ReplyDescriptor { status: ReplyStatus::TooLong, bytes: 8, cut: false }
}

#[cold]
fn text(status: ReplyStatus, text: &str, writer: &mut ReplyWriter<'_>) -> ReplyDescriptor {
    let mut end = 0;
    // If the filesystem has no space for the whole text, truncate it to the buffer's first page,
    // which is always allocated.
    for limit in [writer.limit(), PAGE_BYTES] {
        end = text.floor_char_boundary(limit);
        writer.clear();
        writer.write(&text.as_bytes()[..end]);
        if !writer.found_no_space() {
            break;
        }
    }
    ReplyDescriptor { status, bytes: end as u32, cut: end < text.len() }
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

    /// A subscriber that records span activity as text.
    struct SpanRecorder(Arc<Mutex<String>>);

    struct Fields<'s>(&'s mut String);

    impl Visit for Fields<'_> {
        fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
            write!(self.0, " {field}={value:?}").unwrap();
        }
    }

    impl Subscriber for SpanRecorder {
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
    fn attempt_has_a_span_when_tracing_is_enabled() {
        const PARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
        // Register a second subscriber. If only one exists, `tracing` lets another test's thread
        // disable a callsite for all threads.
        let _second = tracing::Dispatch::new(SpanRecorder(Arc::default()));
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
            assert!(with_default(SpanRecorder(Arc::clone(&written)), || worker.run_next(|| {})));
            let expected = format!("pass closure=0x7 pass={pass} attempt=0{fields}, begins, ends");
            assert_eq!(*written.lock().unwrap(), expected);
        }
    }
}
