//! Polls the store on behalf of all callers in this process that follow a job's output. It sends
//! one request at a time.
//!
//! Followers of the same job share each read. The task is idle while no job is followed.

use std::collections::BTreeSet;
use std::sync::Arc;

use actix_rt::time::sleep_until;
use indexmap::IndexMap;
use meshwork_protocol::id::JobId;
use meshwork_protocol::output::polls::{POLLED_JOBS_MAX, PollSchedule};
use meshwork_protocol::sort::{CollectOrdered, IntoSorted};
use meshwork_protocol::store::jobs::output::{
    ChunkSelection, OutputChunk, ReadOutput, ReadOutputEnds,
};
use meshwork_protocol::store::{JobRow, Lookup, StoreError, StoreResult};
use meshwork_protocol::time::Instant;
use tokio::sync::{mpsc, oneshot, watch};

use crate::runtime::task::spawn;
use crate::store::messages::StoreHandle;

/// The result of polling one job.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct PolledJob {
    /// `None` if the store has no such job.
    pub row: Option<JobRow>,
    /// The end offset of the output, or `None` if the job was deleted. It is read after `row`, so
    /// if `row` has an outcome, this is the end of the complete output.
    pub end: Option<u64>,
}

/// The results of the polls of one job.
pub type PollReceiver = watch::Receiver<Arc<PolledJob>>;

enum PollerCommand {
    Watch(JobId, oneshot::Sender<PollReceiver>),
    Refresh(JobId, oneshot::Sender<()>),
    Read(ReadOutput, oneshot::Sender<StoreResult<Vec<OutputChunk>>>),
}

/// A handle to the polling task. The task ends when the last handle is dropped or the store stops.
///
/// A follower awaits the reply to each command, so the queue holds at most one command per
/// follower. With a bounded channel, followers that are not being polled could hold capacity that
/// the others need.
#[derive(Clone)]
pub struct OutputPoller(mpsc::UnboundedSender<PollerCommand>);

impl OutputPoller {
    /// Spawns the task on the current arbiter.
    pub fn start(store: &StoreHandle) -> Self {
        let (sender, commands) = mpsc::unbounded_channel();
        let task = PollerTask {
            store: store.clone(),
            jobs: IndexMap::new(),
            schedule: PollSchedule::default(),
            started: actix_rt::time::Instant::now(),
        };
        spawn(task.run(commands));
        Self(sender)
    }

    /// Polls a job immediately, and keeps polling it while the returned receiver exists. The caller
    /// should ignore the receiver's initial value, and wait for changes.
    ///
    /// # Errors
    /// Fails if the store has stopped.
    pub async fn watch(&self, job: JobId) -> StoreResult<PollReceiver> {
        self.ask(|caller| PollerCommand::Watch(job, caller)).await
    }

    /// Polls a watched job at once.
    pub async fn refresh(&self, job: JobId) {
        _ = self.ask(|caller| PollerCommand::Refresh(job, caller)).await;
    }

    /// Reads a page of a job's output.
    ///
    /// # Errors
    /// Returns the store's error.
    pub async fn read(&self, job: JobId, from: u64) -> StoreResult<Vec<OutputChunk>> {
        self.ask(|caller| {
            PollerCommand::Read(ReadOutput { job, wanted: ChunkSelection::All(from) }, caller)
        })
        .await?
    }

    async fn ask<T>(
        &self,
        command: impl FnOnce(oneshot::Sender<T>) -> PollerCommand,
    ) -> StoreResult<T> {
        let (caller, answer) = oneshot::channel();
        drop(self.0.send(command(caller)));
        answer.await.map_err(|_| StoreError::Stopped)
    }
}

struct PollerTask {
    store: StoreHandle,
    jobs: IndexMap<JobId, watch::Sender<Arc<PolledJob>>>,
    schedule: PollSchedule,
    started: actix_rt::time::Instant,
}

impl PollerTask {
    fn now(&self) -> Instant {
        Instant::ZERO + self.started.elapsed()
    }

    async fn run(mut self, mut commands: mpsc::UnboundedReceiver<PollerCommand>) {
        loop {
            let mut batch = Vec::new();
            let due =
                self.schedule.due().map(|due| self.started + due.saturating_since(Instant::ZERO));
            let result = tokio::select! {
                count = commands.recv_many(&mut batch, POLLED_JOBS_MAX) => {
                    if count == 0 {
                        return;
                    }
                    let jobs = self.serve(batch).await;
                    self.poll_all(&jobs).await
                }
                () = sleep_until(due.unwrap_or(self.started)), if due.is_some() => self.run_iteration().await,
            };
            if result.is_err() {
                return;
            }
        }
    }

    /// Answers commands, and returns the jobs to poll now.
    async fn serve(&mut self, batch: Vec<PollerCommand>) -> Vec<JobId> {
        let (mut jobs, mut reads) = (BTreeSet::new(), IndexMap::<_, Vec<_>>::new());
        let now = self.now();
        for command in batch {
            match command {
                PollerCommand::Watch(job, caller) => {
                    _ = caller.send(self.jobs.entry(job).or_default().subscribe());
                    self.schedule.hurry(now, job);
                    jobs.insert(job);
                }
                PollerCommand::Refresh(job, caller) => {
                    _ = caller.send(());
                    self.schedule.activate(now, job);
                    jobs.insert(job);
                }
                PollerCommand::Read(request, caller) => {
                    reads.entry(request).or_default().push(caller);
                }
            }
        }
        for (request, callers) in reads.into_sorted() {
            let page = self.store.call(request).await;
            self.schedule.hurry(now, request.job);
            for caller in callers {
                _ = caller.send(page.clone());
            }
        }
        Vec::from_iter(jobs)
    }

    async fn run_iteration(&mut self) -> StoreResult<()> {
        self.jobs.retain(|_, polls| !polls.is_closed());
        self.schedule.retain(|job| self.jobs.contains_key(job));
        let now = self.now();
        let checks = self.schedule.take_checks(now);
        let mut jobs = self.schedule.take_polls(now);
        for check in checks {
            if let Some(found) = unless_fatal(self.store.call(check.clone()).await)? {
                let changed = self
                    .schedule
                    .checked(&check.jobs, &found)
                    .into_iter()
                    .collect_ordered::<BTreeSet<_>>();
                for job in check.jobs.iter().filter(|job| !changed.contains(*job)) {
                    self.repeat_result(*job);
                }
                jobs.extend(changed);
            }
        }
        self.poll_all(&jobs).await?;
        self.schedule.end_iteration(now, self.now());
        Ok(())
    }

    /// Resends the result of a job's last poll, to wake its followers. A follower stops waiting for
    /// an announcement at the next poll result, and an idle job produces no new results.
    fn repeat_result(&self, job: JobId) {
        if let Some(polls) = self.jobs.get(&job) {
            polls.send_modify(|_| {});
        }
    }

    async fn poll_all(&mut self, jobs: &[JobId]) -> StoreResult<()> {
        for jobs in jobs.chunks(POLLED_JOBS_MAX) {
            if unless_fatal(self.poll(jobs.to_vec()).await)?.is_none() {
                let now = self.now();
                jobs.iter().for_each(|job| self.schedule.activate(now, *job));
            }
        }
        Ok(())
    }

    async fn poll(&mut self, jobs: Vec<JobId>) -> StoreResult<()> {
        let mut rows = self.store.call(Lookup { jobs: jobs.clone() }).await?.into_iter().peekable();
        let ends = self.store.call(ReadOutputEnds { jobs: jobs.clone() }).await?;
        let now = self.now();
        for (job, end) in jobs.into_iter().zip(ends) {
            let row = rows.next_if(|row| row.id == job);
            if let Some(polls) = self.jobs.get(&job) {
                let polled = Arc::new(PolledJob { row, end });
                if polls.send_replace(polled.clone()) != polled {
                    self.schedule.activate(now, job);
                }
            }
        }
        Ok(())
    }
}

/// Converts an error into `None`, unless the store has stopped or is gone.
fn unless_fatal<T>(result: StoreResult<T>) -> StoreResult<Option<T>> {
    match result {
        Err(error @ (StoreError::Stopped | StoreError::Gone(_))) => Err(error),
        other => Ok(other.ok()),
    }
}
