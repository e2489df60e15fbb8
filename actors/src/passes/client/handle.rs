//! [`PassClient`], the handle through which a process submits passes.
//!
//! `submit` is compiled a second time for passes with small arguments and no deadline or trace, so
//! that the common case is inlined and keeps its values in registers.

use std::sync::Arc;
use std::sync::atomic::Ordering::{AcqRel, Acquire};
use std::time::Duration;

use meshwork_protocol::passes::bounds::{PASS_POLL_EVERY, PASS_WATCH_EVERY};
use meshwork_protocol::passes::frame::INLINE_BYTES;
use meshwork_protocol::passes::{ClientIndex, ClosureId, PassId, losses};
use tokio::sync::oneshot;

use super::options::{ClientOptions, Sink};
use super::pass::{Completion, Pass, PassOutcome, SubmitError};
use super::poller::InlinePoller;
use super::shared::{CancelOnDrop, CompletionRoute, Shared, WaiterGuard};
use crate::passes::directory::host::{JoinError, PassHost, print_warning};
use crate::passes::memory::bytes::WrittenSlot;
use crate::passes::memory::progress::PassProgress;

/// A handle for submitting passes (shared-memory calls to worker processes) and collecting their
/// results.
///
/// Get one from `Passes::client`. Clones refer to the same client. When the last clone is dropped,
/// the client detaches from the pass directory (the shared-memory files that clients and workers
/// communicate through).
///
/// # Examples
///
/// ```
/// # use meshwork_actors::passes::client::{PassClient, pass::Pass};
/// # async fn example(client: &PassClient) -> Result<(), Box<dyn std::error::Error>> {
/// let completion = client.call(&Pass::named("reverse", b"hello".to_vec())).await?;
/// assert_eq!(completion.outcome.into_result()?, b"olleh");
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct PassClient(Arc<Shared>);

impl PassClient {
    /// Joins the pass directory of `host` as a client.
    ///
    /// # Errors
    ///
    /// Returns a [`JoinError`] if the directory has no room for another client, the name is too
    /// long, the lock file cannot be used, or this process was forked after opening the directory.
    pub fn join(host: &Arc<PassHost>, options: ClientOptions) -> Result<Self, JoinError> {
        let range = host.join_client(&options.name)?;
        let adopted = range.done().count();
        host.ring().header().adopted.fetch_add(adopted as u64, AcqRel);
        let dropped = losses::take(&host.ring().header().losses, &options.name);
        if dropped > 0 {
            report_dropped(&options.name, dropped);
        }
        let shared = Shared::new(host, range, options);
        shared.dropped.fetch_add(dropped, AcqRel);
        Ok(Self(Arc::new(shared)))
    }

    /// Sets how long this client's replies are kept after it dies or is dropped, so that a new
    /// client with the same name can collect them. Every process that uses the directory honours
    /// this time.
    ///
    /// Replies that are kept for 60 seconds or less can be dropped early to make room for a new
    /// client. `PassesBuilder::orphans_after` calls this method.
    ///
    /// # Panics
    ///
    /// Panics in a forked child.
    pub fn keep_replies_for(&self, retention: Duration) {
        self.0.host.ring().client(self.index()).set_retention(Some(retention));
    }

    /// Returns the number of results that were meant for earlier clients with this name, but were
    /// dropped before anyone collected them. These results will never arrive.
    ///
    /// Check this after a restart. The number covers the results that expired or were evicted since
    /// the last client of this name joined. The number grows if this client takes too long to
    /// collect its inherited results; see [`ClientOptions::adopted_for`].
    pub fn dropped_replies(&self) -> u64 {
        self.0.dropped.load(Acquire)
    }

    /// Returns the client's index in the directory's table of clients.
    pub fn index(&self) -> ClientIndex {
        self.0.range.client()
    }

    /// Returns the open pass directory that this client joined.
    pub fn host(&self) -> &Arc<PassHost> {
        &self.0.host
    }

    /// Returns the number of free slots, which is how many more passes can be submitted right now.
    pub fn room(&self) -> u32 {
        self.0.range.room()
    }

    /// Submits a pass without waiting. Collect its completion with [`poll`](Self::poll) or
    /// [`recv`](Self::recv).
    ///
    /// # Errors
    ///
    /// Returns a [`SubmitError`] if the pass was not submitted, such as `Busy` when all slots are
    /// in use.
    #[inline(always)]
    pub fn submit(&self, pass: &Pass<'_>) -> Result<PassId, SubmitError> {
        // Both branches behave the same. The first is compiled without the rarely used features.
        let is_plain =
            pass.args.len() <= INLINE_BYTES && pass.deadline.is_none() && pass.trace.is_none();
        if is_plain { self.0.submit(pass) } else { self.submit_any(pass) }
    }

    #[inline(never)]
    fn submit_any(&self, pass: &Pass<'_>) -> Result<PassId, SubmitError> {
        self.0.submit(pass)
    }

    /// Submits a pass like [`submit`](Self::submit), but waits for a free slot if necessary.
    ///
    /// Slots are freed only when completions are collected.
    ///
    /// # Errors
    ///
    /// Returns any [`SubmitError`] except `Busy`.
    pub async fn submit_when_room(&self, pass: &Pass<'_>) -> Result<PassId, SubmitError> {
        let written = self.0.write(self.0.reserve_when_room(pass).await?, pass)?;
        Ok(self.0.publish(written, CompletionRoute::Poll))
    }

    /// Submits a pass and waits for its completion. If all slots are in use, first waits for a free
    /// one.
    ///
    /// Dropping the future cancels the pass if no worker has claimed it. Otherwise the pass keeps
    /// running and its result is discarded.
    ///
    /// # Errors
    ///
    /// Returns a [`CallError`] if the pass cannot be submitted or the client stops. A failure of
    /// the pass itself is reported in [`Completion::outcome`].
    pub async fn call(&self, pass: &Pass<'_>) -> Result<Completion<'static>, CallError> {
        let (_awaits, guard, end) = self.begin_call(pass, false).await?;
        let completion = end.await.map_err(|_| CallError::Stopped)?;
        guard.disarm();
        Ok(completion)
    }

    /// Submits a pass like [`call`](Self::call), and reports its progress to `on_progress`.
    ///
    /// The callback receives the closure's latest report, at most once every 50 ms.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`call`](Self::call).
    ///
    /// # Panics
    ///
    /// Panics if called outside a tokio runtime with timers enabled.
    pub async fn call_with_progress(
        &self,
        pass: &Pass<'_>,
        mut on_progress: impl FnMut(&PassProgress),
    ) -> Result<Completion<'static>, CallError> {
        self.call_watched(pass, false, &mut on_progress).await
    }

    /// Submits a pass like [`call_with_progress`](Self::call_with_progress), and runs it alone in
    /// its worker process, as a retry would run.
    ///
    /// Use this for a pass with one attempt that must not be [interrupted](PassOutcome::Interrupted)
    /// by another pass's crash.
    ///
    /// There are two exceptions. First, the process's other worker threads still run passes that
    /// the process itself submits. Second, once this pass has run for 5 seconds, those threads run
    /// other passes at intervals, in case this pass depends on another. In both cases, the other
    /// pass's crash can interrupt this pass.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`call`](Self::call).
    ///
    /// # Panics
    ///
    /// Panics if called outside a tokio runtime with timers enabled.
    pub async fn call_alone(
        &self,
        pass: &Pass<'_>,
        on_progress: impl FnMut(&PassProgress),
    ) -> Result<Completion<'static>, CallError> {
        self.call_watched(pass, true, on_progress).await
    }

    async fn call_watched(
        &self,
        pass: &Pass<'_>,
        is_alone: bool,
        mut on_progress: impl FnMut(&PassProgress),
    ) -> Result<Completion<'static>, CallError> {
        let (_awaits, guard, mut end) = self.begin_call(pass, is_alone).await?;
        let mut last = None;
        loop {
            if let Ok(end) = actix_rt::time::timeout(PASS_WATCH_EVERY, &mut end).await {
                let completion = end.map_err(|_| CallError::Stopped)?;
                guard.disarm();
                return Ok(completion);
            }
            let newest = guard.pass().and_then(|pass| self.progress(pass));
            if let Some(newest) = newest.filter(|newest| last.as_ref() != Some(newest)) {
                on_progress(last.insert(newest));
            }
        }
    }

    async fn begin_call(
        &self,
        pass: &Pass<'_>,
        is_alone: bool,
    ) -> Result<
        (WaiterGuard<'_>, CancelOnDrop<'_>, oneshot::Receiver<Completion<'static>>),
        CallError,
    > {
        self.0.start_collector().map_err(CallError::Collector)?;
        let slot = self.0.reserve_when_room(pass).await?;
        let written =
            if is_alone { self.0.write_alone(slot, pass) } else { self.0.write(slot, pass) }?;
        let (sender, receiver) = oneshot::channel();
        let awaits = self.0.expect_call(written.pass(), sender);
        let id = self.0.publish(written, CompletionRoute::Caller);
        Ok((awaits, CancelOnDrop::new(&self.0, id), receiver))
    }

    /// Returns the latest progress report of a pass, or `None` if it is not running or has not
    /// reported.
    pub fn progress(&self, pass: PassId) -> Option<PassProgress> {
        self.0.host.ring().progress_of(pass)
    }

    /// Sets the callback that receives the completions of [prepared](Self::prepare) passes.
    ///
    /// The callback can be set only once. Later calls leave it unchanged.
    ///
    /// # Errors
    ///
    /// Returns [`JoinError::Thread`] if the collector thread cannot be started.
    #[doc(hidden)]
    pub fn route_to(&self, sink: Sink) -> Result<(), JoinError> {
        let _ = self.0.sink.set(sink);
        self.0.start_collector().map_err(JoinError::Thread)
    }

    /// Writes a pass into a shared-memory slot without submitting it yet. This lets the caller
    /// record the pass's id before a worker can complete the pass.
    ///
    /// Once the pass is submitted, its completion goes to the callback set by
    /// `route_to`, or, if no callback is set, to the next [`poll`](Self::poll).
    ///
    /// # Errors
    ///
    /// Returns a [`SubmitError`] if the pass cannot be written. No slot is used in that case.
    pub fn prepare(&self, pass: &Pass<'_>) -> Result<Prepared<'_>, SubmitError> {
        let slot = self.0.write(self.0.reserve(pass)?, pass)?;
        Ok(Prepared { shared: &self.0, slot })
    }

    /// Prepares several passes like [`prepare`](Self::prepare): either all of them, or none.
    ///
    /// # Errors
    ///
    /// Returns a [`SubmitError`] if any pass cannot be written. No slot is used in that case.
    pub fn prepare_all(&self, passes: &[Pass<'_>]) -> Result<PreparedBatch<'_>, SubmitError> {
        Ok(PreparedBatch { shared: &self.0, slots: self.0.write_all(passes)? })
    }

    /// Returns a poller that collects replies on the calling thread, instead of on the client's
    /// background thread.
    ///
    /// This lowers the latency of short passes, which can finish in less time than the background
    /// thread needs to wake up. Returns `None` if another poller exists, if a [`call`](Self::call)
    /// is in progress, or if recent pollers rarely found a reply.
    pub fn poll_inline(&self) -> Option<InlinePoller> {
        InlinePoller::new(&self.0)
    }

    /// Calls `each` with every available completion of a [submitted](Self::submit) pass, and
    /// returns their number.
    ///
    /// Polling too often slows the workers down, so this method throttles itself in two ways. If
    /// you poll, submit a pass and poll again within 2 microseconds, the second poll returns 0
    /// without checking. With 64 or more passes in flight, a poll may busy-wait for up to 10
    /// microseconds before it checks.
    ///
    /// Passes complete in submission order if one thread submitted them with the same priority and
    /// one worker ran them. This does not apply to passes that were cancelled, rerun, or inherited
    /// from a previous client.
    ///
    /// No other thread can collect while `each` runs, so `each` must not wait for another
    /// completion from this client. If `each` panics, the completion that it was given is delivered
    /// again.
    #[inline]
    pub fn poll(&self, each: impl FnMut(Completion<'_>)) -> usize {
        self.0.poll(each)
    }

    /// Waits for the next completion of a pass that was sent with [`submit`](Self::submit).
    ///
    /// # Errors
    ///
    /// Returns [`CallError::Collector`] if the collector thread cannot be started,
    /// [`SubmitError::Forked`] in a forked child, or [`SubmitError::DirectoryRemoved`] if the
    /// directory was removed and no pass is in flight.
    pub async fn recv(&self) -> Result<Completion<'static>, CallError> {
        if !self.0.host.ring().is_here() {
            return Err(SubmitError::Forked.into());
        }
        self.0.start_collector().map_err(CallError::Collector)?;
        loop {
            let notified = self.0.completion_ready.notified();
            tokio::pin!(notified);
            notified.as_mut().enable();
            if let Some(one) = self.0.take_one() {
                // More completions may remain, so wake another waiter.
                self.0.completion_ready.notify_one();
                return Ok(one);
            }
            if self.0.is_removed() && self.0.in_flight() == 0 {
                return Err(SubmitError::DirectoryRemoved.into());
            }
            // Use a timeout, because another thread may be collecting right now and leave
            // completions behind.
            let _ = actix_rt::time::timeout(PASS_POLL_EVERY, notified).await;
        }
    }

    /// Cancels a pass that no worker has claimed yet. Returns `false` if it is too late.
    ///
    /// The pass completes with [`PassOutcome::Cancelled`], which is delivered like any other
    /// completion.
    pub fn cancel(&self, pass: PassId) -> bool {
        self.0.withdraw(pass, PassOutcome::Cancelled)
    }

    /// Cancels all unclaimed passes with the given tag, and returns how many were cancelled.
    pub fn cancel_tagged(&self, tag: u64) -> usize {
        let tagged: Vec<PassId> = self.0.range.tagged(tag).collect();
        tagged.into_iter().filter(|pass| self.cancel(*pass)).count()
    }
}

/// Returns `true` if any worker has the closure, even one that is stuck in an overdue pass.
pub fn is_registered(client: &PassClient, closure: ClosureId) -> bool {
    client.0.has_worker(closure, |_| true)
}

fn report_dropped(client: &str, replies: u64) {
    tracing::warn!(
        client,
        replies,
        runbook = "docs/runbook/nodes.md#pass-results-dropped",
        "results of passes were dropped before this client returned to collect them",
    );
    if !tracing::enabled!(tracing::Level::WARN) {
        print_warning(&format!(
            "{replies} results of passes were dropped before the client {client:?} returned; raise \
             orphans_after"
        ));
    }
}

/// A pass that is written into a slot but not yet submitted. Dropping it frees the slot.
#[derive(Debug)]
pub struct Prepared<'c> {
    shared: &'c Shared,
    slot: WrittenSlot<'c>,
}

impl Prepared<'_> {
    /// Returns the id that the pass will have.
    pub fn pass(&self) -> PassId {
        self.slot.pass()
    }

    /// Submits the pass and returns its id.
    pub fn submit(self) -> PassId {
        self.shared.publish(self.slot, self.shared.routed())
    }
}

/// Passes that are written into slots but not yet submitted. Dropping the batch frees the slots.
#[derive(Debug)]
pub struct PreparedBatch<'c> {
    shared: &'c Shared,
    slots: Vec<WrittenSlot<'c>>,
}

impl PreparedBatch<'_> {
    /// Returns the ids that the passes will have, in order.
    pub fn passes(&self) -> impl Iterator<Item = PassId> {
        self.slots.iter().map(WrittenSlot::pass)
    }

    /// Submits all passes in the batch.
    pub fn submit(self) {
        let delivery = self.shared.routed();
        for slot in self.slots {
            self.shared.publish(slot, delivery);
        }
    }
}

/// The error returned when the completion of a pass cannot be awaited.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CallError {
    /// The pass was not submitted.
    #[error(transparent)]
    Submit(#[from] SubmitError),
    /// The thread that collects replies could not be started.
    #[error("cannot start the thread that collects replies: {0}")]
    Collector(std::io::Error),
    /// The client has stopped. The pass may or may not have run.
    #[error("the pass client has stopped")]
    Stopped,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::passes::worker::registry::PassRegistry;
    use crate::passes::worker::thread::{WorkerOptions, WorkerThread};

    /// The collector only looks at slots whose completion is announced. A sweep must not clear the
    /// announcement of a reply that has just arrived, or the reply would not be delivered.
    #[test]
    fn sweeping_inherited_replies_does_not_hide_a_new_reply_from_the_collector() {
        let directory = tempfile::tempdir().unwrap();
        let host = PassHost::open(directory.path(), None).unwrap();
        let registry = PassRegistry::new();
        registry.register("echo", |call| Ok::<_, String>(call.args.to_vec())).unwrap();
        let _worker = WorkerThread::spawn(&host, registry, &WorkerOptions::default()).unwrap();
        let options = ClientOptions { adopted_for: Duration::ZERO, ..ClientOptions::default() };
        let PassClient(shared) = PassClient::join(&host, options).unwrap();
        let pass = Pass::named("echo", vec![]);
        let written = shared.write(shared.reserve(&pass).unwrap(), &pass).unwrap();
        let (caller, _end) = oneshot::channel();
        let _awaits = shared.expect_call(written.pass(), caller);
        shared.publish(written, CompletionRoute::Caller);
        while !shared.range.has_completions() {
            std::thread::yield_now();
        }
        shared.sweep_if_due();
        assert!(shared.range.has_completions());
    }
}
