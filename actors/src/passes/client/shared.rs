//! The state shared by all clones of a client: its slots, and the destination of each slot's
//! completion.
//!
//! The cache of indices into the closure table is a `DashMap`, because every submitting thread
//! reads it.

use std::collections::VecDeque;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use dashmap::DashMap;
use meshwork_protocol::passes::bounds::{PASS_POLL_EVERY, PASS_TRACE_BYTES_MAX};
use meshwork_protocol::passes::frame::{CallDescriptor, INLINE_BYTES};
use meshwork_protocol::passes::polling::{InlinePollBudget, LastPoll, Poll};
use meshwork_protocol::passes::slot::PASS_ATTEMPTS_MAX;
use meshwork_protocol::passes::unserved::{PassTimers, UnservedPasses};
use meshwork_protocol::passes::{ClosureId, PassId, WorkerIndex};
use meshwork_protocol::time::Instant;
use tokio::sync::{Notify, oneshot};

use super::options::{ClientOptions, Sink};
use super::pass::{Completion, Pass, PassOutcome, SubmitError};
use crate::passes::directory::host::PassHost;
use crate::passes::memory::bytes::{FreeSlot, WrittenSlot};
use crate::passes::memory::contents::NewCall;
use crate::passes::memory::parking::{pause, wake};
use crate::passes::memory::range::{CollectScope, SlotRange};
use crate::passes::memory::ring::PassRing;
use crate::runtime::clock::Clock;

/// The initial capacity of a batch for a client's completion callback. It equals the number of
/// slots in one word of the completion bitmap. The batch grows if there are more completions.
const PASS_SINK_BATCH: usize = 64;

/// Polls that find a completion read the clock only once in this many polls. A poll that finds
/// nothing has time to spare, and always reads the clock.
const POLLS_PER_CLOCK_READ: u32 = 64;

pub(super) struct Shared {
    pub(super) host: Arc<PassHost>,
    pub(super) range: SlotRange,
    pub(super) options: ClientOptions,
    /// A pass's arguments must have fewer bytes than this. The value becomes 0 when the directory
    /// is removed, so that one comparison detects both oversized arguments and a removed directory.
    too_long: AtomicUsize,
    /// The number of replies that were meant for clients of this name, but were dropped before
    /// anyone collected them.
    pub(super) dropped: AtomicU64,
    /// A cache of each closure's index in the closure table. All submitting threads read it
    /// concurrently.
    rows: DashMap<ClosureId, u16>,
    /// The [`CompletionRoute`] of each slot. The submitter writes it before the slot is READY, and the
    /// collector reads it after the slot is DONE.
    deliveries: Box<[AtomicU8]>,
    callers: Box<[Mutex<Option<oneshot::Sender<Completion<'static>>>>]>,
    pub(super) sink: OnceLock<Sink>,
    /// Whether the collector thread was started.
    pub(super) has_collector: AtomicBool,
    /// The completions of withdrawn passes, kept for the next `poll`. Their slots stay in use until
    /// delivery, so the number of slots bounds this queue.
    returned: Mutex<VecDeque<Completion<'static>>>,
    has_returned: AtomicBool,
    /// The number of polls that found a completion. It determines which of those polls read the
    /// clock.
    polls: AtomicU32,
    /// An encoded [`LastPoll`]. If two threads poll concurrently, one update is lost.
    last_poll: AtomicU64,
    /// The uncollected replies that this client inherited from an earlier client of the same name.
    /// Records when this client first saw each reply.
    adopted: Mutex<PassTimers>,
    /// The time of the next sweep of the slots, in microseconds.
    next_sweep: AtomicU64,
    unserved: Mutex<UnservedPasses>,
    /// Whether an inline poller has taken over from the collector thread.
    pub(super) polled_inline: AtomicBool,
    /// The number of futures that await a pass. They need the collector thread, because an inline
    /// poller might not deliver their completions promptly.
    pub(super) calls: AtomicUsize,
    pub(super) inline_budget: Mutex<InlinePollBudget>,
    room_wanted: AtomicUsize,
    room: Notify,
    pub(super) completion_ready: Notify,
}

/// The destination of a pass's completion.
#[derive(Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum CompletionRoute {
    /// The next poll.
    Poll = 0,
    /// The client's completion callback.
    Sink = 1,
    /// The future returned by `call`.
    Caller = 2,
    /// The completion goes to the next poll, and is dropped if no poll collects it in time. Used
    /// for passes that an earlier client of the same name submitted.
    Adopted = 3,
}

impl CompletionRoute {
    #[inline(always)]
    fn from_byte(byte: u8) -> Self {
        match byte {
            1 => Self::Sink,
            2 => Self::Caller,
            3 => Self::Adopted,
            _ => Self::Poll,
        }
    }
}

impl std::fmt::Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "client {} ({:?})", self.range.client().0, self.options.name)
    }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Shared {
    pub(super) fn new(host: &Arc<PassHost>, range: SlotRange, options: ClientOptions) -> Self {
        let geometry = host.ring().layout().geometry;
        let slots = geometry.slots_per_client as usize;
        Self {
            host: Arc::clone(host),
            range,
            too_long: AtomicUsize::new(argument_bytes_max(host) + 1),
            dropped: AtomicU64::new(0),
            rows: DashMap::new(),
            deliveries: (0..slots).map(|_| AtomicU8::new(CompletionRoute::Adopted as u8)).collect(),
            callers: (0..slots).map(|_| Mutex::new(None)).collect(),
            sink: OnceLock::new(),
            has_collector: AtomicBool::new(false),
            returned: Mutex::default(),
            has_returned: AtomicBool::new(false),
            polls: AtomicU32::new(0),
            last_poll: AtomicU64::new(0),
            adopted: Mutex::default(),
            next_sweep: AtomicU64::new(0),
            unserved: Mutex::new(UnservedPasses::new(options.no_worker_after)),
            polled_inline: AtomicBool::new(false),
            calls: AtomicUsize::new(0),
            inline_budget: Mutex::default(),
            room_wanted: AtomicUsize::new(0),
            room: Notify::new(),
            completion_ready: Notify::new(),
            options,
        }
    }

    #[inline(always)]
    fn slots(&self) -> u32 {
        self.deliveries.len() as u32
    }

    #[inline(always)]
    fn position(&self, slot: u32) -> usize {
        // The number of slots is a power of two.
        (slot & (self.slots() - 1)) as usize
    }

    #[inline(always)]
    fn delivery(&self, slot: u32) -> CompletionRoute {
        CompletionRoute::from_byte(self.deliveries[self.position(slot)].load(Relaxed))
    }

    /// Returns the number of submitted passes whose completion has not been delivered.
    #[inline]
    pub(super) fn in_flight(&self) -> u32 {
        self.slots() - self.range.room()
    }

    #[inline(always)]
    fn check(&self, pass: &Pass<'_>) -> Result<(), SubmitError> {
        if pass.args.len() >= self.too_long.load(Relaxed) {
            return Err(self.refusal(pass.args.len()));
        }
        if !self.range.ring().is_here() {
            return Err(SubmitError::Forked);
        }
        Ok(())
    }

    #[cold]
    fn refusal(&self, bytes: usize) -> SubmitError {
        if self.is_removed() {
            return SubmitError::DirectoryRemoved;
        }
        SubmitError::TooLong { bytes, limit: argument_bytes_max(&self.host) }
    }

    /// Returns `true` once a sweep has found that the directory was removed.
    pub(super) fn is_removed(&self) -> bool {
        self.too_long.load(Relaxed) == 0
    }

    #[inline(always)]
    pub(super) fn reserve(&self, pass: &Pass<'_>) -> Result<FreeSlot<'_>, SubmitError> {
        self.check(pass)?;
        self.range.reserve().ok_or(SubmitError::Busy(self.slots()))
    }

    pub(super) async fn reserve_when_room(
        &self,
        pass: &Pass<'_>,
    ) -> Result<FreeSlot<'_>, SubmitError> {
        loop {
            match self.reserve(pass) {
                Err(SubmitError::Busy(_)) => {
                    let _ = actix_rt::time::timeout(PASS_POLL_EVERY, self.room_made()).await;
                }
                other => return other,
            }
        }
    }

    async fn room_made(&self) {
        let _wanted = WaiterGuard::new(&self.room_wanted);
        let made = self.room.notified();
        tokio::pin!(made);
        made.as_mut().enable();
        if self.range.room() == 0 {
            made.await;
        }
    }

    #[inline(always)]
    pub(super) fn write<'s>(
        &self,
        slot: FreeSlot<'s>,
        pass: &Pass<'_>,
    ) -> Result<WrittenSlot<'s>, SubmitError> {
        self.range.write(slot, &new_call(pass)).map_err(SubmitError::NoSpace)
    }

    /// Writes a pass that must run alone in its process.
    pub(super) fn write_alone<'s>(
        &self,
        slot: FreeSlot<'s>,
        pass: &Pass<'_>,
    ) -> Result<WrittenSlot<'s>, SubmitError> {
        let new = NewCall { is_alone: true, ..new_call(pass) };
        self.range.write(slot, &new).map_err(SubmitError::NoSpace)
    }

    /// Submits a pass whose completion will be collected by polling.
    #[inline(always)]
    pub(super) fn submit(&self, pass: &Pass<'_>) -> Result<PassId, SubmitError> {
        // Read `pass` before the first atomic operation, after which the compiler would have to
        // reload it.
        let new = NewCall { is_polled: true, ..new_call(pass) };
        let written = self.range.write(self.reserve(pass)?, &new).map_err(SubmitError::NoSpace)?;
        Ok(self.publish(written, CompletionRoute::Poll))
    }

    /// Writes each pass into a slot. Either all passes are written, or none is.
    pub(super) fn write_all(
        &self,
        passes: &[Pass<'_>],
    ) -> Result<Vec<WrittenSlot<'_>>, SubmitError> {
        if !self.host.ring().is_here() {
            return Err(SubmitError::Forked);
        }
        passes.iter().try_for_each(|pass| self.check(pass))?;
        if passes.len() > self.slots() as usize {
            return Err(SubmitError::TooMany { passes: passes.len(), slots: self.slots() });
        }
        let slots = self.range.reserve_all(passes.len()).ok_or(SubmitError::Busy(self.slots()))?;
        self.range.write_all(slots, passes.iter().map(new_call)).map_err(SubmitError::NoSpace)
    }

    /// Returns the destination for the completion of a prepared pass.
    pub(super) fn routed(&self) -> CompletionRoute {
        if self.sink.get().is_some() { CompletionRoute::Sink } else { CompletionRoute::Poll }
    }

    /// Registers a future that awaits `pass`. It counts as waiting until the returned guard is
    /// dropped.
    pub(super) fn expect_call(
        &self,
        pass: PassId,
        caller: oneshot::Sender<Completion<'static>>,
    ) -> WaiterGuard<'_> {
        let counted = WaiterGuard::new(&self.calls);
        *lock(&self.callers[self.position(pass.slot)]) = Some(caller);
        if self.polled_inline.load(SeqCst) {
            // Ask workers to wake the collector thread, because the inline poller's thread may be
            // busy with something else when the reply arrives.
            let sleeping = self.host.ring().client(self.range.client()).sleeping();
            self.host.ring().board().client_falls_asleep(sleeping);
        }
        counted
    }

    #[inline(always)]
    pub(super) fn publish(&self, slot: WrittenSlot<'_>, delivery: CompletionRoute) -> PassId {
        let closure = slot.closure();
        self.deliveries[self.position(slot.pass().slot)].store(delivery as u8, Relaxed);
        let pass = self.range.publish(slot);
        self.range.ring().wake_worker(move |worker| self.can_run(worker, closure));
        pass
    }

    #[cold]
    fn can_run(&self, worker: WorkerIndex, closure: ClosureId) -> bool {
        let row = self.row_of(closure);
        row.is_some_and(|row| runs(self.host.ring(), worker, row))
    }

    fn row_of(&self, closure: ClosureId) -> Option<u16> {
        if let Some(row) = self.rows.get(&closure) {
            return Some(*row);
        }
        let row = self.host.ring().find_closure(closure)?;
        self.rows.insert(closure, row);
        Some(row)
    }

    #[inline]
    pub(super) fn poll(&self, each: impl FnMut(Completion<'_>)) -> usize {
        let mut last = LastPoll::from_bits(self.last_poll.load(Relaxed));
        let in_flight = self.in_flight();
        let poll = last.poll(in_flight, || Clock.now());
        if let Poll::After(pauses) = poll {
            pause(pauses);
        }
        let polled = if poll == Poll::Skip { 0 } else { self.poll_now(in_flight, each) };
        last.collected(polled as u32);
        self.last_poll.store(last.to_bits(), Relaxed);
        polled
    }

    #[inline(always)]
    fn poll_now(&self, in_flight: u32, mut each: impl FnMut(Completion<'_>)) -> usize {
        let (look, is_any) = match self.range.leading().filter(|_| in_flight == 1) {
            Some(slot) => (CollectScope::At(slot), self.range.watch(slot)),
            None => (CollectScope::All, self.range.has_completions() || self.range.has_left()),
        };
        if !is_any && !self.has_returned.load(Acquire) {
            self.sweep_if_due();
            return 0;
        }
        let polls = self.polls.load(Relaxed).wrapping_add(1);
        self.polls.store(polls, Relaxed);
        if polls.is_multiple_of(POLLS_PER_CLOCK_READ) {
            self.sweep_if_due();
        }
        self.collect(look, |completion| {
            each(completion);
            true
        }) + self.take_returned(each)
    }

    /// Takes one completion from those that are to be collected by polling.
    pub(super) fn take_one(&self) -> Option<Completion<'static>> {
        if let Some(returned) = self.pop_returned() {
            return Some(returned);
        }
        let mut one = None;
        self.collect(CollectScope::All, |completion| {
            let is_first = one.is_none();
            if is_first {
                one = Some(completion.into_owned());
            }
            is_first
        });
        one
    }

    /// Delivers the completions that are meant for the completion callback or for waiting futures.
    /// Offers all other completions to `each`, which returns `true` to accept one. Returns the
    /// number that `each` accepted.
    #[inline]
    fn collect(&self, look: CollectScope, mut each: impl FnMut(Completion<'_>) -> bool) -> usize {
        let Some(mut drain) = self.range.drain() else {
            // Another thread is collecting. It may take a while, and delivers whatever it finds.
            std::thread::yield_now();
            return 0;
        };
        let mut for_sink = SinkBatch { sink: self.sink.get(), completions: Vec::new() };
        let mut taken = 0;
        let collected = drain.collect(look, |arrived| {
            let slot = arrived.pass.slot;
            match self.delivery(slot) {
                CompletionRoute::Poll | CompletionRoute::Adopted => {
                    let takes = each(arrived.into());
                    taken += usize::from(takes);
                    return takes;
                }
                CompletionRoute::Sink => {
                    if for_sink.completions.capacity() == 0 {
                        for_sink.completions.reserve(PASS_SINK_BATCH);
                    }
                    for_sink.completions.push(Completion::from(arrived).into_owned());
                }
                CompletionRoute::Caller => {
                    if let Some(caller) = self.take_caller(slot) {
                        // The caller may have given up.
                        let _ = caller.send(Completion::from(arrived).into_owned());
                    }
                }
            }
            true
        });
        drop(drain);
        drop(for_sink);
        if collected > 0 {
            self.notify_slot_freed();
        }
        taken
    }

    fn take_caller(&self, slot: u32) -> Option<oneshot::Sender<Completion<'static>>> {
        lock(&self.callers[self.position(slot)]).take()
    }

    #[inline]
    fn notify_slot_freed(&self) {
        if self.room_wanted.load(SeqCst) > 0 {
            self.room.notify_waiters();
        }
    }

    pub(super) fn withdraw(&self, pass: PassId, outcome: PassOutcome<'static>) -> bool {
        if !self.host.ring().is_here() {
            return false;
        }
        let Some((tag, slot)) = self.range.withdraw(pass) else { return false };
        // Read these before the slot can be reused by another pass.
        let (delivery, caller) = (self.delivery(pass.slot), self.take_caller(pass.slot));
        let end = Completion { pass, tag, attempt: 0, outcome };
        if let CompletionRoute::Poll | CompletionRoute::Adopted = delivery {
            self.range.hold(slot);
        } else {
            drop(slot);
        }
        self.deliver(end, delivery, caller);
        self.notify_slot_freed();
        true
    }

    /// Delivers a completion that does not come from a worker's reply.
    fn deliver(
        &self,
        end: Completion<'static>,
        delivery: CompletionRoute,
        caller: Option<oneshot::Sender<Completion<'static>>>,
    ) {
        match (delivery, caller, self.sink.get()) {
            // The caller may have given up.
            (CompletionRoute::Caller, caller, _) => drop(caller.map(|caller| caller.send(end))),
            (CompletionRoute::Sink, _, Some(sink)) => sink(vec![end]),
            _ => {
                lock(&self.returned).push_back(end);
                self.has_returned.store(true, SeqCst);
                self.completion_ready.notify_one();
            }
        }
    }

    /// Delivers completions to waiting futures and to the completion callback. Completions that are
    /// to be collected by polling stay in their slots.
    pub(super) fn collect_routed(&self) {
        let mut left = 0;
        self.collect(CollectScope::Announced, |_| {
            left += 1;
            false
        });
        if left > 0 {
            self.completion_ready.notify_one();
        }
    }

    #[inline]
    fn pop_returned(&self) -> Option<Completion<'static>> {
        if !self.has_returned.load(Acquire) {
            return None;
        }
        let mut returned = lock(&self.returned);
        let end = returned.pop_front();
        self.has_returned.store(!returned.is_empty(), SeqCst);
        drop(returned);
        if let Some(end) = &end {
            self.range.release(end.pass.slot);
            self.notify_slot_freed();
        }
        end
    }

    fn take_returned(&self, mut each: impl FnMut(Completion<'_>)) -> usize {
        std::iter::from_fn(|| self.pop_returned()).map(&mut each).count()
    }

    /// Scans all of the client's slots, if the periodic sweep is due.
    #[inline(always)]
    pub(super) fn sweep_if_due(&self) {
        if Clock.coarse() >= Instant::from_micros(self.next_sweep.load(Relaxed)) {
            self.sweep();
        }
    }

    #[cold]
    fn sweep(&self) {
        let Ok(mut unserved) = self.unserved.try_lock() else { return };
        let now = Clock.coarse();
        self.next_sweep.store((now + PASS_POLL_EVERY).as_micros(), Relaxed);
        self.host.reclaim_killed();
        self.drop_adopted(now);
        // This must run after `drop_adopted`, which clears the completion bits even of replies that
        // it does not drop. Those replies would otherwise be missed.
        self.range.find_unannounced();
        let waiting = self.range.waiting().map(|(pass, closure, _)| (pass, closure));
        let is_served = |closure| self.is_served(closure);
        let runs_alone = |pass: PassId| self.range.word(pass.slot).runs_alone();
        let overdue = unserved.check(now, waiting, is_served, runs_alone);
        self.range.release_idle(now);
        drop(unserved);
        if self.host.check_removal().is_some() {
            self.too_long.store(0, Relaxed);
            for (pass, ..) in self.range.waiting() {
                self.withdraw(pass, PassOutcome::DirectoryRemoved);
            }
        }
        for pass in overdue {
            self.withdraw(pass, PassOutcome::NoWorker);
        }
        if self.range.overdue().next().is_some() {
            self.abandon_overdue();
        }
    }

    /// Delivers a `TimedOut` completion for each pass that is still running after its deadline.
    fn abandon_overdue(&self) {
        // While this thread holds `drain`, no other thread can collect the replies of the overdue
        // passes.
        let Some(drain) = self.range.drain() else { return };
        let mut completions = Vec::new();
        for (slot, word) in self.range.overdue() {
            let (pass, tag) = (PassId { slot, generation: word.generation() }, drain.abandon(slot));
            let end =
                Completion { pass, tag, attempt: word.attempt(), outcome: PassOutcome::TimedOut };
            completions.push((end, self.delivery(slot), self.take_caller(slot)));
        }
        drop(drain);
        for (end, delivery, caller) in completions {
            self.deliver(end, delivery, caller);
        }
    }

    /// Drops the replies that were inherited from an earlier client and have stayed uncollected for
    /// too long.
    fn drop_adopted(&self, now: Instant) {
        let retention = self.host.ring().client(self.range.client()).retention();
        let limit = self.options.adopted_for.max(retention.unwrap_or_default());
        let replies =
            self.range.done().filter(|slot| self.delivery(*slot) == CompletionRoute::Adopted);
        let pass = |slot| PassId { slot, generation: self.range.word(slot).generation() };
        let expired = lock(&self.adopted).expired(now, replies.map(|slot| (pass(slot), limit)));
        if expired.is_empty() {
            return;
        }
        let Some(mut drain) = self.range.drain() else { return };
        let dropped = drain.collect(CollectScope::All, |arrived| {
            self.delivery(arrived.pass.slot) == CompletionRoute::Adopted
                && expired.contains(&arrived.pass)
        });
        drop(drain);
        if dropped > 0 {
            self.host.ring().header().orphaned.fetch_add(dropped as u64, AcqRel);
            self.dropped.fetch_add(dropped as u64, AcqRel);
            self.notify_slot_freed();
        }
    }

    /// Returns whether any worker has the closure and is not stuck in a pass that was abandoned at
    /// its deadline.
    fn is_served(&self, closure: ClosureId) -> bool {
        self.has_worker(closure, |worker| {
            !self.host.ring().worker(worker).deadline().is_abandoned()
        })
    }

    /// Returns `true` if a worker has the closure and meets the condition.
    pub(super) fn has_worker(
        &self,
        closure: ClosureId,
        meets: impl Fn(WorkerIndex) -> bool,
    ) -> bool {
        let ring = self.host.ring();
        self.row_of(closure).is_some_and(|row| {
            let workers = ring.layout().geometry.workers as u16;
            (0..workers).map(WorkerIndex).any(|worker| runs(ring, worker, row) && meets(worker))
        })
    }
}

fn argument_bytes_max(host: &PassHost) -> usize {
    (host.ring().layout().geometry.payload_bytes as usize).max(INLINE_BYTES)
}

#[inline(always)]
fn new_call<'a>(pass: &'a Pass<'_>) -> NewCall<'a> {
    let call = CallDescriptor {
        closure: pass.closure,
        bytes: pass.args.len() as u32,
        attempts: pass.attempts.clamp(1, PASS_ATTEMPTS_MAX),
        priority: pass.priority,
        timed: pass.deadline.is_some(),
        traced: pass.trace.is_some(),
    };
    let trace = pass.trace.as_ref().map_or("", |trace| trace.cut(PASS_TRACE_BYTES_MAX));
    let deadline_us = pass.deadline.map_or(0, meshwork_protocol::time::micros);
    NewCall {
        call,
        arguments: &pass.args,
        tag: pass.tag,
        deadline_us,
        trace,
        is_polled: false,
        is_alone: false,
    }
}

/// A batch of completions that were taken out of their slots. Dropping the batch passes it to the
/// completion callback. The batch is therefore delivered even if the closure given to `poll`
/// panics.
struct SinkBatch<'s> {
    sink: Option<&'s Sink>,
    completions: Vec<Completion<'static>>,
}

impl Drop for SinkBatch<'_> {
    #[inline]
    fn drop(&mut self) {
        if !self.completions.is_empty()
            && let Some(sink) = self.sink
        {
            sink(std::mem::take(&mut self.completions));
        }
    }
}

fn runs(ring: &PassRing, worker: WorkerIndex, closure_row: u16) -> bool {
    let words = &ring.worker(worker).runs;
    words[usize::from(closure_row) / 64].load(Relaxed) & 1 << (closure_row % 64) != 0
}

impl Drop for Shared {
    fn drop(&mut self) {
        let ring = self.host.ring();
        if !ring.is_here() {
            return;
        }
        let client = self.range.client();
        self.range.release_free();
        // Remaining passes keep running, and their replies are kept for the next client with the
        // same name.
        if self.range.is_all_free() {
            self.host.clear_client(client);
        } else {
            self.host.mark_left(client);
        }
        wake(ring.client(client).wake_word());
    }
}

/// A guard that cancels a pass when its caller stops waiting.
pub(super) struct CancelOnDrop<'c> {
    shared: &'c Shared,
    pass: Option<PassId>,
}

impl<'c> CancelOnDrop<'c> {
    pub(super) fn new(shared: &'c Shared, pass: PassId) -> Self {
        Self { shared, pass: Some(pass) }
    }

    pub(super) fn pass(&self) -> Option<PassId> {
        self.pass
    }

    pub(super) fn disarm(mut self) {
        self.pass = None;
    }
}

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(pass) = self.pass {
            self.shared.withdraw(pass, PassOutcome::Cancelled);
        }
    }
}

/// A guard that counts one waiter until it is dropped.
pub(super) struct WaiterGuard<'a>(&'a AtomicUsize);

impl<'a> WaiterGuard<'a> {
    fn new(count: &'a AtomicUsize) -> Self {
        count.fetch_add(1, SeqCst);
        Self(count)
    }
}

impl Drop for WaiterGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, SeqCst);
    }
}
