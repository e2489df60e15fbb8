//! Merges the announcements about a job with reads of the store, into one ordered stream.

use std::collections::VecDeque;

use actix_rt::time::{Instant, sleep};
use futures_util::stream::{self, BoxStream, StreamExt};
use meshwork_actors::jobs::messages::OutcomeError;
use meshwork_actors::live::handle::{Live, Reader};
use meshwork_actors::output::news::News;
use meshwork_actors::output::poller::{Poller, Polls};
use meshwork_actors::runtime::subscribers::Delivery;
use meshwork_protocol::id::JobId;
use meshwork_protocol::live::subject::Subject;
use meshwork_protocol::output::entry::{Body, Entry};
use meshwork_protocol::output::limits::{REPORT_FRESH_FOR, RETRY_AFTER};
use meshwork_protocol::progress::Progress;
use meshwork_protocol::store::JobRow;

pub(crate) enum Event {
    /// The row has changed. If it has an outcome, this is the last event.
    Row(JobRow),
    Entry(Entry),
    /// This many entries were skipped, because the store no longer has them.
    Missed(u64),
}

pub(crate) type Events = BoxStream<'static, Result<Event, OutcomeError>>;

/// Follows a job until its outcome, and its output if `from` is set. The stream rides out outages.
pub(crate) fn events(poller: Poller, live: Option<Live>, job: JobId, from: Option<u64>) -> Events {
    let start = async move {
        outside_actors()?;
        // If subscribing fails, polling still finds every change.
        let news = live.and_then(|live| live.subscribe(Subject::output(job)).ok());
        let polls = poller.watch(job).await.map_err(|_| OutcomeError::Stopped)?;
        let seen = Seen { from, ..Seen::default() };
        Ok::<_, OutcomeError>(Tail { job, poller, polls: Some(polls), news, seen })
    };
    stream::once(start).flat_map(|tail| stream::try_unfold(tail, advance)).boxed()
}

type Started = Result<Tail, OutcomeError>;

async fn advance(tail: Started) -> Result<Option<(Event, Started)>, OutcomeError> {
    outside_actors()?;
    let mut tail = tail?;
    let event = tail.next_event().await?;
    Ok(event.map(|event| (event, Ok(tail))))
}

fn outside_actors() -> Result<(), OutcomeError> {
    if crate::handler::effects::is_in_actor() { Err(OutcomeError::InActor) } else { Ok(()) }
}

struct Tail {
    job: JobId,
    poller: Poller,
    /// `None` once the outcome is known.
    polls: Option<Polls>,
    news: Option<Reader>,
    seen: Seen,
}

#[derive(Default)]
struct Seen {
    /// The events to yield next, at most one page of them.
    ready: VecDeque<Event>,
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
    async fn next_event(&mut self) -> Result<Option<Event>, OutcomeError> {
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
                    let body = Body::parse(&chunk.body);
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
        let (Some(polls), news) = (&mut self.polls, &mut self.news) else { return Ok(false) };
        let listens = news.is_some() && self.seen.shown.is_some();
        let delivery = tokio::select! {
            biased;
            delivery = async { news.as_mut()?.next().await }, if listens => delivery,
            changed = polls.changed() => {
                changed.map_err(|_| OutcomeError::Stopped)?;
                let polled = polls.borrow_and_update().clone();
                let row = polled.row.clone().ok_or(OutcomeError::NoSuchJob(self.job))?;
                if row.recorded.is_some() {
                    (self.polls, self.news) = (None, None);
                }
                // The job was deleted during the poll. Yielding its outcome could hide that unread
                // items are gone.
                if polled.end.is_none() && self.seen.from.is_some() {
                    return Err(OutcomeError::NoSuchJob(self.job));
                }
                self.seen.polled(row, polled.end.unwrap_or(0));
                return Ok(true);
            }
        };
        match delivery {
            None => self.news = None,
            Some(Delivery::Missed(_)) => self.seen.awaited_end = None,
            Some(Delivery::Snapshot(_)) => self.poller.refresh(self.job).await,
            Some(Delivery::Event(item)) => match News::decode(item.bytes()) {
                News::Chunk(body) => self.seen.announced(body),
                News::Progress(text) => {
                    self.seen.reported = Progress::parse(text).map(|it| (it, Instant::now()));
                    self.seen.row.clone_from(&self.seen.shown);
                }
                News::Changed => self.poller.refresh(self.job).await,
            },
        }
        Ok(true)
    }
}

impl Seen {
    fn polled(&mut self, row: JobRow, end: u64) {
        // If the poll has overtaken an announcement, wait for the announcement until the next poll.
        let due = match &mut self.awaited_end {
            Some(awaited) if row.recorded.is_none() => std::mem::replace(awaited, end),
            _ => end,
        };
        (self.end, self.row) = (due, Some(row));
    }

    fn announced(&mut self, body: &str) {
        let Some(from) = self.from else { return };
        let Ok(body) = Body::parse(body) else { return };
        match body.entries.first().map(Entry::offset) {
            Some(first) if first > from => self.end = first + 1,
            _ => {
                self.awaited_end.get_or_insert(0);
                self.accept(body);
            }
        }
    }

    fn accept(&mut self, body: Body) {
        for entry in body.entries {
            let Some(gap) = self.from.and_then(|from| entry.offset().checked_sub(from)) else {
                continue;
            };
            if gap > 0 {
                self.ready.push_back(Event::Missed(gap));
            }
            self.from = Some(entry.offset().saturating_add(1));
            self.ready.push_back(Event::Entry(entry));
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
            self.ready.push_back(Event::Row(row));
        }
    }
}
