//! Stores the output of all attempts on a node, one write at a time, and announces each stored
//! chunk.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use actix_rt::time::{Instant, sleep, timeout};
use meshwork_protocol::fair::Contention;
use meshwork_protocol::id::Tenant;
use meshwork_protocol::job::{Claim, ClaimedJob};
use meshwork_protocol::output::bounds::RETRY_AFTER;
use meshwork_protocol::output::budget::{SHARE_BYTES, WriteBudget};
use meshwork_protocol::output::writer::OutputWriter;
use meshwork_protocol::store::fair_queue::sole_tenant;
use meshwork_protocol::store::jobs::output::{AppendOutput, Appended};
use meshwork_protocol::store::{StoreError, StoreResult};
use meshwork_protocol::time;
use tokio::sync::{Notify, mpsc, oneshot};

use super::announcement::JobAnnouncement;
use crate::live::handle::Live;
use crate::runtime::clock::Clock;
use crate::runtime::metrics::Metrics;
use crate::store::messages::StoreRecipient;

/// The interval between a node's writes of output, unless a handler is waiting for a flush. It
/// trades some latency for fewer commits, and is shorter than one screen refresh.
const WRITE_EVERY: Duration = Duration::from_millis(15);

/// A handle to the node's writer task. The task ends when the last handle is dropped.
#[derive(Clone)]
pub struct Appender {
    /// The attempts that have unstored output. Each is in the queue at most once.
    queue: mpsc::UnboundedSender<Queued>,
    hurry: Arc<Notify>,
    metrics: Arc<Metrics>,
}

impl Appender {
    /// Returns the handle, and the task to spawn.
    pub fn new(
        store: StoreRecipient<AppendOutput>,
        live: Live,
        metrics: Arc<Metrics>,
    ) -> (Self, impl Future<Output = ()> + Send) {
        let ((queue, queued), hurry) = (mpsc::unbounded_channel(), Arc::<Notify>::default());
        (Self { queue, hurry: hurry.clone(), metrics }, write(store, live, queued, hurry))
    }

    /// Opens the output of an attempt.
    pub fn open(&self, job: &ClaimedJob, writer: OutputWriter) -> Arc<AttemptOutput> {
        let state =
            Mutex::new(OutputState { writer, queued_at: None, waiters: Vec::new(), failure: None });
        let (claim, tenant) = (job.claim(), job.spec.tenant.clone());
        Arc::new(AttemptOutput { claim, tenant, appender: self.clone(), state })
    }
}

/// The output of one attempt.
pub struct AttemptOutput {
    claim: Claim,
    tenant: Tenant,
    appender: Appender,
    state: Mutex<OutputState>,
}

struct OutputState {
    writer: OutputWriter,
    /// When the attempt entered the appender's queue, if it is there.
    queued_at: Option<time::Instant>,
    /// The callers that wait for a flush, each with an offset. A sender is dropped once the output
    /// is stored up to that offset, or storing has failed.
    waiters: Vec<(u64, oneshot::Sender<()>)>,
    failure: Option<String>,
}

impl AttemptOutput {
    fn state(&self) -> MutexGuard<'_, OutputState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Applies `change` to the writer, and queues any new entries for storing.
    pub fn change<T>(self: &Arc<Self>, change: impl FnOnce(&mut OutputWriter) -> T) -> T {
        let mut state = self.state();
        let returned = change(&mut state.writer);
        if !state.writer.unstored().is_empty() && state.queued_at.is_none() {
            state.queued_at = Some(Clock.now());
            drop(state);
            drop(self.appender.queue.send(Queued(Some(self.clone()))));
        }
        returned
    }

    /// Requests an immediate write, if one is needed. Call [`check`](Self::check) once the returned
    /// channel has closed.
    pub fn request_flush(&self) -> Option<oneshot::Receiver<()>> {
        let mut state = self.state();
        let unstored = state.writer.unstored();
        if unstored.is_empty() || state.failure.is_some() {
            return None;
        }
        let (sender, flushed) = oneshot::channel();
        state.waiters.push((unstored.end, sender));
        self.appender.hurry.notify_one();
        Some(flushed)
    }

    /// Checks that the output can still be stored.
    ///
    /// # Errors
    /// Fails if the attempt no longer owns its job, or the store has stopped.
    pub fn check(&self) -> Result<(), String> {
        self.state().failure.clone().map_or(Ok(()), Err)
    }

    /// Waits until all entries so far are stored.
    ///
    /// # Errors
    /// Returns the error of [`check`](Self::check).
    pub async fn flush(&self) -> Result<(), String> {
        if let Some(flushed) = self.request_flush() {
            _ = flushed.await;
        }
        self.check()
    }

    /// Stores the remaining output after the handler has finished. Errors are ignored, because the
    /// attempt's result then cannot be stored either.
    pub async fn finish(self: &Arc<Self>) {
        _ = self.flush().await;
    }

    fn fail(&self, reason: &str) {
        let mut state = self.state();
        state.failure.get_or_insert_with(|| format!("failed to store the job's output: {reason}"));
        state.waiters.clear();
    }

    /// Records that the output is stored up to the offset `next`. Returns `true` if the attempt has
    /// more to store. In that case, the attempt stays in the queue.
    fn confirm(&self, next: u64) -> bool {
        let state = &mut *self.state();
        state.writer.confirm(next);
        state.waiters.retain(|(offset, _)| *offset > next);
        if !state.waiters.is_empty() {
            self.appender.hurry.notify_one();
        }
        self.appender.metrics.record_store_waits(state.queued_at.map(|at| (&self.tenant, at)));
        state.queued_at = (!state.writer.unstored().is_empty()).then(|| Clock.now());
        state.queued_at.is_some()
    }
}

/// An attempt with unstored entries. Dropping this fails the output, so that no handler keeps
/// waiting after the writer task has ended.
struct Queued(Option<Arc<AttemptOutput>>);

impl Drop for Queued {
    fn drop(&mut self) {
        if let Some(output) = &self.0 {
            output.fail("the node has stopped");
        }
    }
}

async fn write(
    store: StoreRecipient<AppendOutput>,
    live: Live,
    mut queued: mpsc::UnboundedReceiver<Queued>,
    hurry: Arc<Notify>,
) {
    let (mut due, mut contention) = (VecDeque::new(), Contention::default());
    loop {
        if due.is_empty() {
            let Some(first) = queued.recv().await else { return };
            due.push_back(first);
        }
        due.extend(std::iter::from_fn(|| queued.try_recv().ok()));
        interleave_tenants(&mut due);
        let now = Clock.now();
        due.iter().flat_map(|it| &it.0).for_each(|output| contention.note(now, &output.tenant));
        let (began, request) = (Instant::now(), next_request(&due, contention.is_shared(now)));
        let is_full = request.chunks.len() < due.len();
        match append(&store, &due, &request).await {
            Ok(answers) => settle(&mut due, request, answers, &live),
            Err(StoreError::Stopped | StoreError::Gone(_)) => return,
            Err(error) => {
                tracing::debug!(%error, "failed to store job output; will retry");
                sleep(RETRY_AFTER).await;
            }
        }
        if !is_full {
            _ = timeout(WRITE_EVERY.saturating_sub(began.elapsed()), hurry.notified()).await;
        }
    }
}

/// Orders the attempts so that their tenants take turns. Each tenant's attempts keep their order.
fn interleave_tenants(due: &mut VecDeque<Queued>) {
    let (mut counts, mut rounds) = (HashMap::new(), Vec::<Vec<Queued>>::new());
    for queued in due.drain(..) {
        let round = counts.entry(queued.0.as_ref().map(|it| it.tenant.clone())).or_insert(0_usize);
        match rounds.get_mut(*round) {
            Some(round) => round.push(queued),
            None => rounds.push(vec![queued]),
        }
        *round += 1;
    }
    due.extend(rounds.into_iter().flatten());
}

/// Builds a request with one chunk per queued attempt, in queue order, as far as there is room.
fn next_request(due: &VecDeque<Queued>, is_shared: bool) -> AppendOutput {
    let (mut chunks, mut budget) = (Vec::new(), WriteBudget::new(is_shared));
    for output in due.iter().flat_map(|it| &it.0) {
        if !budget.has_room(&output.tenant) {
            break;
        }
        let writer = &mut output.state().writer;
        let chunk = writer.chunk().expect("a queued attempt has unstored entries");
        budget.add(&output.tenant, chunk.body.len());
        chunks.push((output.claim, chunk, writer.keeps_from()));
    }
    AppendOutput { chunks }
}

/// Splits a write into parts, so that the store can serve other tenants between them. If no other
/// tenant is waiting, the store commits the parts together.
async fn append(
    store: &StoreRecipient<AppendOutput>,
    due: &VecDeque<Queued>,
    write: &AppendOutput,
) -> StoreResult<Vec<Appended>> {
    let (mut replies, mut first, mut bytes) = (Vec::new(), 0, 0);
    for (last, (_, chunk, _)) in write.chunks.iter().enumerate() {
        bytes += chunk.body.len();
        if bytes >= SHARE_BYTES || last + 1 == write.chunks.len() {
            let outputs = due.range(first..=last).flat_map(|it| &it.0);
            let part = AppendOutput { chunks: write.chunks[first..=last].to_vec() };
            replies.push(store.call_for(sole_tenant(outputs.map(|it| &it.tenant)), part));
            (first, bytes) = (last + 1, 0);
        }
    }
    let mut answers = Vec::new();
    for reply in replies {
        answers.extend(reply.await?);
    }
    Ok(answers)
}

fn settle(due: &mut VecDeque<Queued>, request: AppendOutput, answers: Vec<Appended>, live: &Live) {
    for ((claim, chunk, _), answer) in request.chunks.into_iter().zip(answers) {
        let Some(output) = due.pop_front().and_then(|mut it| it.0.take()) else { return };
        let stays = match answer {
            Appended::Stored => {
                JobAnnouncement::Chunk(&chunk.body).announce(live, claim.job);
                output.confirm(chunk.next)
            }
            Appended::NotOwner => {
                output.fail("this attempt no longer owns the job");
                false
            }
            Appended::Locked => true,
        };
        if stays {
            due.push_back(Queued(Some(output)));
        }
    }
}
