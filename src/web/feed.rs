//! The `Feed` actor, which samples the mesh and publishes the state that the dashboard displays.
//!
//! It owns the [`DashboardModel`] and the latest frame. It receives [`WatchFeed`], [`ReadPoints`] and [`FindOwner`]
//! from HTTP handlers, and ticks from its own timer. It samples the mesh four times per second while
//! there are readers, regardless of their number, and once per second otherwise. Each frame is encoded
//! once and replaces the previous one, so nothing queues up for a slow reader. If the actor dies, the
//! dashboard shows that it is disconnected, and the node keeps running.
//!
//! `Feed` belongs to a `Dashboard`, not to the node, and runs on its own thread. It does not subscribe
//! to job events, so its cost does not grow with the number of jobs.

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use actix::prelude::*;
use actix_rt::System;
use actix_web::web::Bytes;
use futures_util::Stream;
use meshwork_actors::runtime::clock::unix_ms;
use meshwork_protocol::id::NodeId;
use serde_json::{Value, json};
use tokio::sync::{oneshot, watch};

use crate::web::history::SeriesPoint;
use crate::web::model::{DashboardModel, Movement, merge_patch};
use crate::web::source::Source;

/// The maximum number of concurrent readers.
pub(super) const READERS_MAX: usize = 128;
const FRAMES_PER_SECOND: u32 = 4;

/// Requests a new reader. The reply is `None` if there are already [`READERS_MAX`].
#[derive(Message)]
#[rtype(result = "Option<FrameReader>")]
pub(super) struct WatchFeed;

/// Requests the last ten minutes of a series.
#[derive(Message)]
#[rtype(result = "Vec<SeriesPoint>")]
pub(super) struct ReadPoints(pub(super) String);

/// Requests the node that owns a routing key on the hash ring.
#[derive(Message)]
#[rtype(result = "Option<NodeId>")]
pub(super) struct FindOwner(pub(super) String);

#[derive(Default)]
struct FeedFrame {
    number: u64,
    state: Value,
    /// The incremental event for readers that received the previous frame.
    change: Bytes,
    /// The full state as JSON, serialized when a reader first needs it.
    whole: OnceLock<String>,
}

impl FeedFrame {
    fn next(&self, state: Value, moved: &Movement) -> Self {
        let change = json!({ "patch": merge_patch(&self.state, &state), "moved": moved });
        let change = format!("event: change\ndata: {change}\n\n").into();
        Self { number: self.number + 1, state, change, whole: OnceLock::new() }
    }

    fn snapshot(&self, missed: u64) -> Bytes {
        let state = self.whole.get_or_init(|| self.state.to_string());
        format!("event: snapshot\ndata: {{\"missed\":{missed},\"state\":{state}}}\n\n").into()
    }
}

pub(super) struct FrameReader(watch::Receiver<Arc<FeedFrame>>);

impl FrameReader {
    /// Returns the server-sent events: a snapshot, and then changes. A reader that missed frames
    /// gets a new snapshot with the number of missed frames.
    pub(super) fn events(mut self) -> impl Stream<Item = Bytes> {
        self.0.mark_changed();
        futures_util::stream::unfold(
            (self.0, None),
            async |(mut frames, last): (_, Option<u64>)| {
                frames.changed().await.ok()?;
                let frame = frames.borrow_and_update().clone();
                let event = match last.map(|last| frame.number - last - 1) {
                    Some(0) => frame.change.clone(),
                    missed => frame.snapshot(missed.unwrap_or(0)),
                };
                Some((event, (frames, Some(frame.number))))
            },
        )
    }
}

pub(super) struct Feed {
    source: Arc<dyn Source>,
    model: DashboardModel,
    frames: watch::Sender<Arc<FeedFrame>>,
    ticks: u32,
}

/// A handle to the feed, which stops when the handle is dropped.
pub(super) struct FeedHandle {
    pub(super) feed: Addr<Feed>,
    _stop: oneshot::Sender<()>,
}

impl Feed {
    /// Starts the feed on a dedicated thread, so that it neither delays the node's actors nor needs
    /// the program's `System`.
    pub(super) fn start_on_thread(source: Arc<dyn Source>) -> io::Result<FeedHandle> {
        let (started, feed) = std::sync::mpsc::channel();
        let (stop, stopped) = oneshot::channel();
        std::thread::Builder::new().name("meshwork-page".into()).spawn(move || {
            System::new().block_on(async move {
                let (model, frames) = Default::default();
                if started.send(Self { source, model, frames, ticks: 0 }.start()).is_ok() {
                    // No value is ever sent. This completes when the sender is dropped.
                    let _ = stopped.await;
                }
            });
        })?;
        Ok(FeedHandle { feed: feed.recv().map_err(io::Error::other)?, _stop: stop })
    }

    fn tick(&mut self, ctx: &mut Context<Self>) {
        let ends_second = self.ticks == 0;
        self.ticks = (self.ticks + 1) % FRAMES_PER_SECOND;
        if !ends_second && self.frames.is_closed() {
            return Self::tick_later(ctx);
        }
        let source = self.source.clone();
        let observed = async move { source.observe().await }.into_actor(self);
        ctx.wait(observed.map(move |seen, feed, ctx| {
            let moved = feed.model.observe(unix_ms(), seen, &mut fastrand::Rng::new());
            if ends_second {
                feed.model.record(unix_ms());
            }
            if !feed.frames.is_closed() {
                feed.publish(&moved);
            }
            Self::tick_later(ctx);
        }));
    }

    /// Schedules the next tick. An interval timer is unsuitable, because it would catch up on the
    /// ticks that a suspended machine missed.
    fn tick_later(ctx: &mut Context<Self>) {
        ctx.run_later(Duration::from_secs(1) / FRAMES_PER_SECOND, Self::tick);
    }

    fn publish(&self, moved: &Movement) {
        let frame = self.frames.borrow().next(self.model.state(), moved);
        self.frames.send_replace(Arc::new(frame));
    }
}

impl Actor for Feed {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.tick(ctx);
    }
}

impl Handler<WatchFeed> for Feed {
    type Result = Option<FrameReader>;

    fn handle(&mut self, _: WatchFeed, _: &mut Context<Self>) -> Option<FrameReader> {
        if self.frames.is_closed() {
            self.publish(&Movement::default());
        }
        (self.frames.receiver_count() < READERS_MAX).then(|| FrameReader(self.frames.subscribe()))
    }
}

impl Handler<ReadPoints> for Feed {
    type Result = Vec<SeriesPoint>;

    fn handle(
        &mut self,
        ReadPoints(series): ReadPoints,
        _: &mut Context<Self>,
    ) -> Vec<SeriesPoint> {
        self.model.history.points(&series)
    }
}

impl Handler<FindOwner> for Feed {
    type Result = Option<NodeId>;

    fn handle(&mut self, FindOwner(key): FindOwner, _: &mut Context<Self>) -> Option<NodeId> {
        self.model.ring()?.owner_of(&key).cloned()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt, StreamExt};

    use super::*;

    #[test]
    fn slow_reader_gets_a_snapshot_with_the_number_of_missed_frames() {
        let frames = watch::Sender::<Arc<FeedFrame>>::default();
        let publish = |n: u64| {
            frames
                .send_modify(|it| *it = Arc::new(it.next(json!({ "n": n }), &Movement::default())));
        };
        publish(1);
        let mut events = Box::pin(FrameReader(frames.subscribe()).events());
        let mut next = || events.next().now_or_never().flatten();
        assert_eq!(
            next().unwrap(),
            "event: snapshot\ndata: {\"missed\":0,\"state\":{\"n\":1}}\n\n"
        );
        (2..=1_000).for_each(publish);
        assert_eq!(
            next().unwrap(),
            "event: snapshot\ndata: {\"missed\":998,\"state\":{\"n\":1000}}\n\n"
        );
        assert_eq!(next(), None, "nothing was queued");
        publish(7);
        assert!(next().unwrap().starts_with(b"event: change\n"));
    }
}
