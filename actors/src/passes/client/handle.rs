//! The handle of a client.

use std::sync::Arc;
use std::sync::atomic::Ordering::AcqRel;

use meshwork_protocol::limits::{PASS_LOOK_EVERY, PASS_WATCH_EVERY};
use meshwork_protocol::passes::frame::INLINE_BYTES;
use meshwork_protocol::passes::{ClientIndex, PassId};
use tokio::sync::oneshot;

use super::options::{ClientOptions, Sink};
use super::pass::{Completion, Pass, PassOutcome, SubmitError};
use super::poller::InlinePoller;
use super::shared::{Counted, Delivery, Shared, TakeBack};
use crate::passes::directory::host::{JoinError, PassHost};
use crate::passes::memory::bytes::WrittenSlot;
use crate::passes::memory::progress::PassProgress;

/// The handle. Clones are the same client; it leaves when the last is dropped.
#[derive(Clone, Debug)]
pub struct PassClient(Arc<Shared>);

impl PassClient {
    /// Joins the passes of a directory as a client.
    ///
    /// # Errors
    ///
    /// [`JoinError`].
    pub fn join(host: &Arc<PassHost>, options: ClientOptions) -> Result<Self, JoinError> {
        let range = host.join_client(&options.name)?;
        let adopted = range.done().count();
        host.ring().header().adopted.fetch_add(adopted as u64, AcqRel);
        Ok(Self(Arc::new(Shared::new(host, range, options))))
    }

    /// Its row.
    pub fn index(&self) -> ClientIndex {
        self.0.range.client()
    }

    /// The host that it joined by.
    pub fn host(&self) -> &Arc<PassHost> {
        &self.0.host
    }

    /// Passes that could be submitted now.
    pub fn room(&self) -> u32 {
        self.0.range.room()
    }

    /// Submits a pass, for [`poll`](Self::poll) or [`recv`](Self::recv).
    ///
    /// # Errors
    ///
    /// [`SubmitError`]; nothing was submitted.
    #[inline(always)]
    pub fn submit(&self, pass: &Pass<'_>) -> Result<PassId, SubmitError> {
        // Both do the same; the first is compiled without what few passes have.
        let is_plain =
            pass.args.len() <= INLINE_BYTES && pass.deadline.is_none() && pass.trace.is_none();
        if is_plain { self.0.submit(pass) } else { self.submit_any(pass) }
    }

    #[inline(never)]
    fn submit_any(&self, pass: &Pass<'_>) -> Result<PassId, SubmitError> {
        self.0.submit(pass)
    }

    /// As [`submit`](Self::submit), once there is room, which collecting makes.
    ///
    /// # Errors
    ///
    /// Any but `Busy`.
    pub async fn submit_when_room(&self, pass: &Pass<'_>) -> Result<PassId, SubmitError> {
        let written = self.0.write(self.0.reserve_when_room(pass).await?, pass)?;
        Ok(self.0.publish(written, Delivery::Poll))
    }

    /// Submits a pass, and awaits its end. Dropping the future takes the pass back if no
    /// worker has claimed it, and forgets its end otherwise.
    ///
    /// # Errors
    ///
    /// [`SubmitError`]; nothing was submitted. While all slots are in use it waits for room.
    pub async fn call(&self, pass: &Pass<'_>) -> Result<Completion<'static>, CallError> {
        let (_awaits, guard, end) = self.begin_call(pass).await?;
        let completion = end.await.map_err(|_| CallError::Stopped)?;
        guard.ended();
        Ok(completion)
    }

    /// As [`call`](Self::call), and tells `on_progress` what the closure reports: the newest, every 50 ms at most.
    ///
    /// # Errors
    ///
    /// As [`call`](Self::call).
    ///
    /// # Panics
    ///
    /// Outside of a Tokio runtime with timers.
    pub async fn call_with_progress(
        &self,
        pass: &Pass<'_>,
        mut on_progress: impl FnMut(&PassProgress),
    ) -> Result<Completion<'static>, CallError> {
        let (_awaits, guard, mut end) = self.begin_call(pass).await?;
        let mut last = None;
        loop {
            if let Ok(end) = actix_rt::time::timeout(PASS_WATCH_EVERY, &mut end).await {
                let completion = end.map_err(|_| CallError::Stopped)?;
                guard.ended();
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
    ) -> Result<(Counted<'_>, TakeBack<'_>, oneshot::Receiver<Completion<'static>>), CallError>
    {
        self.0.start_collector().map_err(CallError::Collector)?;
        let written = self.0.write(self.0.reserve_when_room(pass).await?, pass)?;
        let (sender, receiver) = oneshot::channel();
        let awaits = self.0.expect_call(written.pass(), sender);
        let id = self.0.publish(written, Delivery::Caller);
        Ok((awaits, TakeBack::new(&self.0, id), receiver))
    }

    /// What the closure of a pass has reported last; `None` unless it runs now, and has.
    pub fn progress(&self, pass: PassId) -> Option<PassProgress> {
        self.0.host.ring().progress_of(pass)
    }

    /// Where the ends of routed passes go from now on. The first call counts.
    ///
    /// # Errors
    ///
    /// The collector thread cannot be started.
    pub fn route_to(&self, sink: Sink) -> Result<(), JoinError> {
        let _ = self.0.sink.set(sink);
        self.0.start_collector().map_err(JoinError::Thread)
    }

    /// Writes a pass into a slot without submitting it, so that its end can be expected first. Without
    /// a sink, its end is for the next poll.
    ///
    /// # Errors
    ///
    /// [`SubmitError`]; nothing was taken.
    pub fn prepare(&self, pass: &Pass<'_>) -> Result<Prepared<'_>, SubmitError> {
        let slot = self.0.write(self.0.reserve(pass)?, pass)?;
        Ok(Prepared { shared: &self.0, slot })
    }

    /// The same with several: all, or none.
    ///
    /// # Errors
    ///
    /// [`SubmitError`]; nothing was taken.
    pub fn prepare_all(&self, passes: &[Pass<'_>]) -> Result<PreparedBatch<'_>, SubmitError> {
        Ok(PreparedBatch { shared: &self.0, slots: self.0.write_all(passes)? })
    }

    /// Takes the collector thread's place while replies are expected soon: what a spinning worker does
    /// at once is back before that thread would have been woken. `None` while another does, or where
    /// it was mostly unsuccessful.
    pub fn poll_inline(&self) -> Option<InlinePoller> {
        InlinePoller::new(&self.0)
    }

    /// Hands the ends of passes that were submitted for it to `each`, and returns how many there were. A
    /// thread that submits between two polls, and polls again within 2 microseconds, gets nothing then: each look slows
    /// the workers down. With 64 or more in flight it may spin for up to 10 microseconds before it looks.
    ///
    /// While one thread submits, the ends of the passes of one priority that one worker has run come in the order of
    /// their submission. Those that were taken back, adopted or run again have no place in it.
    ///
    /// Nobody else collects while `each` runs, so it must not wait for another end of this client. If
    /// it panics, the reply that it had is handed out again.
    #[inline]
    pub fn poll(&self, each: impl FnMut(Completion<'_>)) -> usize {
        self.0.poll(each)
    }

    /// Awaits the end of one pass that was submitted.
    ///
    /// # Errors
    ///
    /// [`CallError::Collector`], and `Forked`.
    pub async fn recv(&self) -> Result<Completion<'static>, CallError> {
        if !self.0.host.ring().is_here() {
            return Err(SubmitError::Forked.into());
        }
        self.0.start_collector().map_err(CallError::Collector)?;
        loop {
            let news = self.0.news.notified();
            tokio::pin!(news);
            news.as_mut().enable();
            if let Some(one) = self.0.take_one() {
                // Others may be left for others that wait.
                self.0.news.notify_one();
                return Ok(one);
            }
            // Another thread may be collecting in this moment, and leave something.
            let _ = actix_rt::time::timeout(PASS_LOOK_EVERY, news).await;
        }
    }

    /// Takes a pass back that no worker has claimed yet. It ends as [`PassOutcome::Cancelled`], told
    /// like any other end. False if it is too late.
    pub fn cancel(&self, pass: PassId) -> bool {
        self.0.take_back(pass, PassOutcome::Cancelled)
    }

    /// Does so with every pass of this tag. How many were taken back.
    pub fn cancel_tagged(&self, tag: u64) -> usize {
        let tagged: Vec<PassId> = self.0.range.tagged(tag).collect();
        tagged.into_iter().filter(|pass| self.cancel(*pass)).count()
    }
}

/// A pass that was written into a slot, and whose end the sink will get. Dropped, it was never submitted.
#[derive(Debug)]
pub struct Prepared<'c> {
    shared: &'c Shared,
    slot: WrittenSlot<'c>,
}

impl Prepared<'_> {
    /// Which pass it will be.
    pub fn pass(&self) -> PassId {
        self.slot.pass()
    }

    /// Submits it.
    pub fn submit(self) -> PassId {
        self.shared.publish(self.slot, self.shared.routed())
    }
}

/// Passes that were written into slots, as [`Prepared`] is.
#[derive(Debug)]
pub struct PreparedBatch<'c> {
    shared: &'c Shared,
    slots: Vec<WrittenSlot<'c>>,
}

impl PreparedBatch<'_> {
    /// Which passes they will be, in their order.
    pub fn passes(&self) -> impl Iterator<Item = PassId> {
        self.slots.iter().map(WrittenSlot::pass)
    }

    /// Submits them.
    pub fn submit(self) {
        let delivery = self.shared.routed();
        for slot in self.slots {
            self.shared.publish(slot, delivery);
        }
    }
}

/// Why the end of a pass cannot be awaited.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CallError {
    /// It was not submitted.
    #[error(transparent)]
    Submit(#[from] SubmitError),
    /// The thread that collects replies cannot be started.
    #[error("cannot start the thread that collects replies: {0}")]
    Collector(std::io::Error),
    /// The client has stopped; the pass may have been run.
    #[error("the pass client has stopped")]
    Stopped,
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::passes::worker::registry::PassRegistry;
    use crate::passes::worker::thread::{WorkerOptions, WorkerThread};

    /// The collector looks at what is announced. A reply that came in just before the sweep has to be told all the same.
    #[test]
    fn a_sweep_for_adopted_replies_leaves_the_others_to_who_collects() {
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
        shared.publish(written, Delivery::Caller);
        while !shared.range.has_news() {
            std::thread::yield_now();
        }
        shared.sweep_if_due();
        assert!(shared.range.has_news());
    }
}
