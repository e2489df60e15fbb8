//! Merges the announcements about a job with reads of the store, into one ordered stream.

use std::collections::VecDeque;
use std::future::pending;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use actix_rt::time::{Instant, sleep};
use futures_util::stream::{self, BoxStream, StreamExt};
use meshwork_actors::jobs::messages::OutcomeError;
use meshwork_actors::live::handle::{FeedReader, Live, StreamEnd};
use meshwork_actors::output::announcement::JobAnnouncement;
use meshwork_actors::output::poller::{OutputPoller, PollReceiver};
use meshwork_actors::runtime::subscribers::Delivery;
use meshwork_protocol::id::JobId;
use meshwork_protocol::job::progress::Progress;
use meshwork_protocol::live::subject::Subject;
use meshwork_protocol::output::bounds::RETRY_AFTER;
use meshwork_protocol::output::entry::{ChunkBody, OutputEntry};
use meshwork_protocol::store::JobRow;

/// How long a follower prefers announced progress to the progress in the store, which lags by about
/// a second.
const REPORT_FRESH_FOR: Duration = Duration::from_secs(3);

pub(crate) enum TailEvent {
    /// The job's row in the store has changed. If it has an outcome, this is the last event.
    Row(JobRow),
    Entry(OutputEntry),
    /// This many entries were skipped, because the store no longer has them.
    Missed(u64),
}

pub(crate) type TailEvents = BoxStream<'static, Result<TailEvent, OutcomeError>>;

/// Follows a job until it finishes. If `from` is set, the stream includes the job's output from
/// that offset. The stream rides out store outages.
pub(crate) fn events(
    poller: OutputPoller,
    live: Option<Live>,
    job: JobId,
    from: Option<u64>,
) -> TailEvents {
    let end = live.as_ref().map_or_else(|| Box::pin(pending()) as StreamEnd, Live::stream_end);
    let start = async move {
        outside_actors()?;
        // If subscribing fails, polling still finds every change.
        let announcements = live.and_then(|live| live.subscribe(Subject::output(job)).ok());
        let polls = poller.watch(job).await.map_err(|_| OutcomeError::Stopped)?;
        let seen = TailState { from, ..TailState::default() };
        Ok::<_, OutcomeError>(Tail { job, poller, polls: Some(polls), announcements, seen })
    };
    let mut events = stream::once(start)
        .flat_map(|tail| stream::try_unfold(tail, advance))
        .boxed()
        .take_until(end);
    // A stream that is cut short ends with an error, so that it does not look complete.
    let next = move |task: &mut Context<'_>| {
        let event = ready!(events.poll_next_unpin(task));
        Poll::Ready(event.or_else(|| events.take_result().map(|()| Err(OutcomeError::Stopped))))
    };
    stream::poll_fn(next).boxed()
}

type TailResult = Result<Tail, OutcomeError>;

async fn advance(tail: TailResult) -> Result<Option<(TailEvent, TailResult)>, OutcomeError> {
    outside_actors()?;
    let mut tail = tail?;
    let event = tail.next_event().await?;
    Ok(event.map(|event| (event, Ok(tail))))
}

fn outside_actors() -> Result<(), OutcomeError> {
    if crate::jobs::effects::is_in_actor() { Err(OutcomeError::InActor) } else { Ok(()) }
}

struct Tail {
    job: JobId,
    poller: OutputPoller,
    /// Receives the results of polling the store. `None` once the job's outcome is known.
    polls: Option<PollReceiver>,
    announcements: Option<FeedReader>,
    seen: TailState,
}

#[derive(Default)]
struct TailState {
    /// The events to yield next, at most one page of them.
    ready: VecDeque<TailEvent>,
    /// The offset of the next entry, if the output is wanted.
    from: Option<u64>,
    /// The offset up to which the store has to be read.
    end: u64,
    /// The end offset from the previous poll. Set only while entries arrive by announcement.
    awaited_end: Option<u64>,
    /// The job row to yield once the entries up to `end` have been yielded.
    row: Option<JobRow>,
    shown: Option<JobRow>,
    reported: Option<(Progress, Instant)>,
}

impl Tail {
    async fn next_event(&mut self) -> Result<Option<TailEvent>, OutcomeError> {
        loop {
            if let Some(event) = self.seen.ready.pop_front() {
                return Ok(Some(event));
            }
            if let Some(from) = self.seen.from.filter(|from| *from < self.seen.end) {
                self.read(from).await?;
            } else if let Some(row) = self.seen.row.take() {
                self.seen.show(row);
            } else if !self.wait().await? {
                return Ok(None);
            }
        }
    }

    async fn read(&mut self, from: u64) -> Result<(), OutcomeError> {
        self.seen.awaited_end = None;
        match self.poller.read(self.job, from).await {
            Ok(page) if page.is_empty() => return Err(OutcomeError::NoSuchJob(self.job)),
            Ok(page) => {
                for chunk in page {
                    let body = ChunkBody::parse(&chunk.body);
                    self.seen.accept(
                        body.map_err(|e| OutcomeError::ItemNotDecoded(from, e.to_string()))?,
                    );
                }
            }
            Err(error) if error.is_retryable() => sleep(RETRY_AFTER).await,
            Err(_) => return Err(OutcomeError::Stopped),
        }
        Ok(())
    }

    /// Waits for an announcement or a poll. Returns `false` if the job has finished.
    async fn wait(&mut self) -> Result<bool, OutcomeError> {
        let (Some(polls), announcements) = (&mut self.polls, &mut self.announcements) else {
            return Ok(false);
        };
        let listens = announcements.is_some() && self.seen.shown.is_some();
        let delivery = tokio::select! {
            biased;
            delivery = async { announcements.as_mut()?.next().await }, if listens => delivery,
            changed = polls.changed() => {
                changed.map_err(|_| OutcomeError::Stopped)?;
                let polled = polls.borrow_and_update().clone();
                let row = polled.row.clone().ok_or(OutcomeError::NoSuchJob(self.job))?;
                if row.recorded.is_some() {
                    (self.polls, self.announcements) = (None, None);
                }
                // The job was deleted during the poll. Report the deletion instead of the outcome,
                // because an outcome could hide that unread output is gone.
                if polled.end.is_none() && self.seen.from.is_some() {
                    return Err(OutcomeError::NoSuchJob(self.job));
                }
                self.seen.polled(row, polled.end.unwrap_or(0));
                return Ok(true);
            }
        };
        match delivery {
            None => self.announcements = None,
            Some(Delivery::Missed(_)) => self.seen.awaited_end = None,
            Some(Delivery::Snapshot(_)) => self.poller.refresh(self.job).await,
            Some(Delivery::Event(item)) => match JobAnnouncement::decode(item.bytes()) {
                JobAnnouncement::Chunk(body) => self.seen.announced(body),
                JobAnnouncement::Progress(text) => {
                    self.seen.reported = Progress::parse(text).map(|it| (it, Instant::now()));
                    self.seen.row.clone_from(&self.seen.shown);
                }
                JobAnnouncement::Changed => self.poller.refresh(self.job).await,
            },
        }
        Ok(true)
    }
}

impl TailState {
    fn polled(&mut self, row: JobRow, end: u64) {
        // If the poll found output whose announcement has not arrived yet, wait for the
        // announcement until the next poll before reading the store.
        let due = match &mut self.awaited_end {
            Some(awaited) if row.recorded.is_none() => std::mem::replace(awaited, end),
            _ => end,
        };
        (self.end, self.row) = (due, Some(row));
    }

    fn announced(&mut self, body: &str) {
        let Some(from) = self.from else { return };
        let Ok(body) = ChunkBody::parse(body) else { return };
        match body.entries.first().map(OutputEntry::offset) {
            Some(first) if first > from => self.end = first + 1,
            _ => {
                self.awaited_end.get_or_insert(0);
                self.accept(body);
            }
        }
    }

    fn accept(&mut self, body: ChunkBody) {
        for entry in body.entries {
            let Some(gap) = self.from.and_then(|from| entry.offset().checked_sub(from)) else {
                continue;
            };
            if gap > 0 {
                self.ready.push_back(TailEvent::Missed(gap));
            }
            self.from = Some(entry.offset().saturating_add(1));
            self.ready.push_back(TailEvent::Entry(entry));
        }
    }

    fn show(&mut self, mut row: JobRow) {
        if let Some((progress, at)) = &self.reported
            && at.elapsed() < REPORT_FRESH_FOR
        {
            row.progress = Some(progress.clone());
        }
        if self.shown.as_ref() != Some(&row) {
            self.shown = Some(row.clone());
            self.ready.push_back(TailEvent::Row(row));
        }
    }
}
