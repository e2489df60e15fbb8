//! Batch handlers, which receive several jobs in one call.
//!
//! Each job of a chunk is an ordinary attempt on the same thread, inside its own middleware. This
//! module collects those attempts into one handler call. Each attempt polls the shared call, which
//! therefore lasts until all of them are dropped.

use std::any::Any;
use std::cell::RefCell;
use std::collections::HashMap;
use std::marker::PhantomData;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{LocalBoxFuture, Shared, WeakShared};
use meshwork_actors::jobs::runner::{Attempt, HandlerRunner};
use meshwork_actors::request::enqueue::Job;
use meshwork_actors::runtime::guard::Guarded;
use meshwork_protocol::bounds::LEASE_EXPIRY_DELAY;
use meshwork_protocol::dispatch::executor::ChunkPosition;
use meshwork_protocol::job::{AttemptEnd, Claim, HandlerRetries, JobSpec};
use meshwork_protocol::sort::OrderBy;
use tokio::sync::{mpsc, oneshot};

use super::context::{DataType, JobContext, arguments, checked_end_of};
use super::error::JobError;
use super::options::JobOptions;
use super::signature::{Arguments, Function};

/// How long a chunk waits for an attempt that middleware delays or rejects. A late attempt joins
/// the next handler call. The wait restarts with each arrival, so that a busy CPU does not split a
/// large chunk.
const CHUNK_JOIN_TIMEOUT: Duration = Duration::from_millis(50);

/// The jobs of one call of a batch handler, each with its context. They have the same tenant.
///
/// [`MeshBuilder::job_chunked`](crate::MeshBuilder::job_chunked) registers such a handler.
pub type Chunk<J> = Vec<(J, JobContext)>;

/// The return type of a batch handler: one result per job, in order, or one error for all jobs.
pub type ChunkResult<J> = Result<Vec<Result<<J as Job>::Output, JobError>>, JobError>;

/// An async function that takes a [`Chunk`] and up to five more arguments, and returns a [`ChunkResult`].
///
/// Register it with [`MeshBuilder::job_chunked`](crate::MeshBuilder::job_chunked). The other arguments
/// are extracted from the context of the first job.
#[diagnostic::on_unimplemented(
    message = "this is not a batch handler: expected an `async fn` that takes a `Chunk<J>` and up to five more arguments, and returns `ChunkResult<J>`"
)]
pub trait ChunkHandler<J: Job, Args>: Clone + Send + Sync + 'static {
    /// Returns the shared data types that the handler's arguments require.
    fn needs() -> Vec<DataType>;
    /// Extracts the handler's arguments from `cx` and runs `jobs`.
    fn call(&self, jobs: Chunk<J>, cx: &JobContext) -> impl Future<Output = ChunkResult<J>>;
}

impl<J: Job, Args: Arguments, F> ChunkHandler<J, Args> for F
where
    F: Function<Chunk<J>, Args, Returned: Future<Output = ChunkResult<J>>>
        + Clone
        + Send
        + Sync
        + 'static,
{
    fn needs() -> Vec<DataType> {
        Args::needs()
    }

    async fn call(&self, jobs: Chunk<J>, cx: &JobContext) -> ChunkResult<J> {
        self.apply(jobs, Args::extract(cx)?).await
    }
}

struct ChunkMember<J> {
    job: Result<J, AttemptEnd>,
    attempt: Attempt,
    end: oneshot::Sender<AttemptEnd>,
}

type HandlerCall = LocalBoxFuture<'static, ()>;

/// A chunk that is still collecting attempts: the type-erased sender for its members, and its
/// handler call.
type OpenChunk = (Box<dyn Any>, WeakShared<HandlerCall>);

thread_local!(static OPEN_CHUNKS: RefCell<HashMap<Claim, OpenChunk>> = RefCell::default());

/// Closes a chunk to new members when dropped.
struct OpenChunkGuard(Claim);

impl Drop for OpenChunkGuard {
    fn drop(&mut self) {
        let _entry = OPEN_CHUNKS.try_with(|open| open.borrow_mut().remove(&self.0));
    }
}

pub(crate) struct ChunkRunner<J, Args, H> {
    pub(crate) handler: H,
    pub(crate) options: JobOptions,
    pub(crate) types: PhantomData<fn() -> (J, Args)>,
}

impl<J: Job, Args: 'static, H: ChunkHandler<J, Args>> ChunkRunner<J, Args, H> {
    /// Returns the member sender and the handler call of an open chunk, and opens the chunk if
    /// necessary.
    fn join_chunk(
        &self,
        ChunkPosition { chunk, len, .. }: ChunkPosition,
    ) -> (mpsc::Sender<ChunkMember<J>>, Shared<HandlerCall>) {
        let open = OPEN_CHUNKS.with_borrow(|open| {
            let (members, call) = open.get(&chunk)?;
            Some((members.downcast_ref().cloned()?, call.upgrade()?))
        });
        open.unwrap_or_else(|| {
            let ((sender, mut arrivals), guard) = (mpsc::channel(len), OpenChunkGuard(chunk));
            let runner =
                Self { handler: self.handler.clone(), options: self.options.clone(), ..*self };
            let call = async move {
                let mut members = Vec::new();
                while members.len() < len {
                    let next = arrivals.recv_many(&mut members, len);
                    let Ok(1..) = actix_rt::time::timeout(CHUNK_JOIN_TIMEOUT, next).await else {
                        break;
                    };
                }
                drop(guard);
                members.extend(std::iter::from_fn(|| arrivals.try_recv().ok()));
                runner.serve(members).await;
            };
            let call = call.boxed_local().shared();
            let entry: OpenChunk = (Box::new(sender.clone()), call.downgrade().expect("it is new"));
            OPEN_CHUNKS.with_borrow_mut(|open| open.insert(chunk, entry));
            (sender, call)
        })
    }

    async fn serve(self, mut members: Vec<ChunkMember<J>>) {
        let nth = |attempt: &Attempt| attempt.chunk_position.map_or(0, |seat| seat.nth);
        members.order_by_key(|member| nth(&member.attempt));
        let (mut jobs, mut waiting) = (Chunk::new(), Vec::new());
        for ChunkMember { job, attempt, end } in members {
            match job {
                Err(undecodable) => drop(end.send(undecodable)),
                // A job with a serial key must not overtake an earlier job that is missing from the
                // chunk.
                Ok(_) if attempt.job.spec.terms.serial.is_some() && nth(&attempt) != jobs.len() => {
                }
                Ok(job) => {
                    jobs.push((job, JobContext(attempt.clone())));
                    waiting.push((attempt, end));
                }
            }
        }
        let is_shared = waiting.len() > 1;
        match self.call(jobs).await {
            Ok(ends) => waiting.into_iter().zip(ends).for_each(|((_, to), end)| drop(to.send(end))),
            Err(shared) => {
                let mut timeouts = 0;
                for (attempt, to) in waiting.into_iter().filter(|(_, to)| !to.is_closed()) {
                    let is_wanted = !*attempt.cancelled.borrow();
                    let end = match is_shared && is_wanted && attempt.job.needs_own_call(&shared) {
                        // Several jobs have timed out even when run alone, so no single job is the
                        // cause. Snooze the rest, instead of holding the slot for one timeout per
                        // job.
                        true if timeouts > 1 && !attempt.job.spec.terms.at_most_once => {
                            AttemptEnd::Snoozed {
                                reason: "other jobs of its chunk timed out".into(),
                                delay: LEASE_EXPIRY_DELAY,
                                kind: None,
                            }
                        }
                        true => self.call_alone(&attempt).await,
                        false => shared.clone(),
                    };
                    timeouts += usize::from(matches!(end, AttemptEnd::TimedOut { .. }));
                    let has_failed = !matches!(end, AttemptEnd::Succeeded(_));
                    drop(to.send(end));
                    if has_failed && attempt.job.spec.terms.serial.is_some() {
                        return;
                    }
                }
            }
        }
    }

    async fn call_alone(&self, attempt: &Attempt) -> AttemptEnd {
        let ends =
            async { self.call(vec![(arguments(attempt)?, JobContext(attempt.clone()))]).await };
        ends.await.map_or_else(|end| end, |mut ends| ends.remove(0))
    }

    /// Calls the handler. Returns one outcome per job, or one failure for the whole call.
    async fn call(&self, jobs: Chunk<J>) -> Result<Vec<AttemptEnd>, AttemptEnd> {
        let Some(first) = jobs.first().map(|(_, cx)| cx.clone()) else { return Ok(Vec::new()) };
        let limit = jobs.iter().filter_map(|(_, cx)| self.options.limit(&cx.0.job.spec)).min();
        let (count, limit) = (jobs.len(), limit.unwrap_or(Duration::MAX));
        let contexts: Vec<_> = jobs.iter().map(|(_, cx)| cx.clone()).collect();
        let call = Guarded::new(async {
            let results = self.handler.call(jobs, &first).await.map_err(JobError::into_end)?;
            // Without `cycle`, `zip` would drop surplus results, and the count check below would
            // miss them.
            let results = contexts.iter().cycle().zip(results);
            Ok(results.map(|(cx, result)| checked_end_of::<J>(cx, result)).collect::<Vec<_>>())
        });
        let returned = actix_rt::time::timeout(limit, call).await;
        match returned
            .map_err(|_| AttemptEnd::TimedOut { limit, after: None })?
            .map_err(AttemptEnd::panicked)?
        {
            Ok(ends) if ends.len() != count => Err(AttemptEnd::Permanent(format!(
                "the handler returned {} results for {count} jobs; return one for each job, in their order",
                ends.len()
            ))),
            ends => ends,
        }
    }
}

impl<J: Job, Args: 'static, H: ChunkHandler<J, Args>> HandlerRunner for ChunkRunner<J, Args, H> {
    fn run(&self, mut attempt: Attempt) -> LocalBoxFuture<'static, AttemptEnd> {
        let seat = *attempt.chunk_position.get_or_insert(ChunkPosition {
            chunk: attempt.job.claim(),
            nth: 0,
            len: 1,
        });
        let (job, (end, mut ended)) = (arguments(&attempt), oneshot::channel());
        let (members, call) = self.join_chunk(seat);
        drop(members.try_send(ChunkMember { job, attempt, end }));
        Box::pin(async move {
            let end = tokio::select! {
                biased;
                end = &mut ended => end,
                () = call => ended.await,
            };
            let reason = || "an earlier job of its serial key has not succeeded".into();
            end.unwrap_or_else(|_| AttemptEnd::Snoozed {
                reason: reason(),
                delay: Duration::ZERO,
                kind: None,
            })
        })
    }

    /// Returns `None`, because each handler call enforces its own timeout.
    fn timeout(&self, _: &JobSpec) -> Option<Duration> {
        None
    }

    fn retries(&self) -> HandlerRetries {
        self.options.retries()
    }

    fn backoff(&self, attempt: u32) -> Option<Duration> {
        self.options.own_backoff(attempt)
    }
}
