//! The [`Live`] handle, which lets any thread publish and subscribe, and its command queue to
//! `LiveHub`.

use std::collections::{HashMap, HashSet};
use std::pin::Pin;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::task::{Context, Poll, ready};

use futures_util::Stream;
use meshwork_protocol::live::bounds::{
    ANNOUNCEMENT_BYTES_MAX, FLUSH_WAIT, FRAME_ITEMS_MAX, RELEASE_WAIT, SUBJECTS_MAX, TICK,
};
use meshwork_protocol::live::effect::SubjectUpdate;
use meshwork_protocol::live::error::{LiveError, MESSAGE_BYTES_MAX, PUBLISH_QUEUE_BYTES};
use meshwork_protocol::live::frame::{ActorStateChange, LivePayload};
use meshwork_protocol::live::subject::Subject;
use meshwork_protocol::store::actors::turns::{CloseOutcome, CloseTurn};
use meshwork_protocol::wire::codec;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::coop;

use super::feed::{FeedCursor, FeedItem, SubjectFeed};
use super::quota::{Quota, QuotaGuard};
use crate::runtime::metrics::Metrics;
use crate::runtime::subscribers::Delivery;
use crate::runtime::work::is_in_handler;

/// The maximum total size of one tenant's commit announcements in the hub's queue. It is large
/// enough for the actor states of several full commits.
const ANNOUNCE_QUEUE_BYTES: usize = 16 << 20;

/// The hub handles about this many bytes of messages at a time, because jobs and actor calls wait
/// for its thread meanwhile. A batch of small messages also fits into one frame of the courier.
const COMMAND_BATCH_BYTES: usize = 48 << 10;

/// The number of events that consume one unit of tokio's cooperative budget. A task has 128 units,
/// so a subscriber yields within 1,024 events.
const EVENTS_PER_UNIT: usize = 8;

/// A request to the hub. The channel is unbounded, but quotas bound its length, because each
/// command holds or releases a share of a quota.
pub(super) enum HubCommand {
    Subscribe(Subject, Arc<SubjectFeed>, QuotaGuard),
    Unsubscribe(Subject),
    Publish(Subject, LivePayload, QuotaGuard),
    Forward(Subject, LivePayload, QuotaGuard, oneshot::Sender<bool>),
    Close(oneshot::Sender<()>),
}

impl HubCommand {
    fn bytes(&self) -> usize {
        match self {
            Self::Publish(_, message, _) | Self::Forward(_, message, ..) => message.weight(),
            Self::Subscribe(..) | Self::Unsubscribe(_) | Self::Close(_) => 0,
        }
    }
}

/// The subjects that have subscribers.
#[derive(Default)]
struct WantedSubjects {
    here: HashMap<Subject, Arc<SubjectFeed>>,
    elsewhere: HashSet<Subject>,
    /// The hashes of the topics for which the hub has already recorded a published message.
    used: HashSet<u16>,
    /// Whether the hub needs the state changes of every actor. A node that has just started keeps
    /// them for watchers that have not registered yet.
    all_states: bool,
    is_closing: bool,
}

struct Shared {
    wanted: RwLock<WantedSubjects>,
    commands: mpsc::UnboundedSender<HubCommand>,
    /// Whether [`Live::end_streams`] was called.
    has_ended_streams: watch::Sender<bool>,
    subjects: Quota,
    published_bytes: Quota,
    announced_bytes: Quota,
    metrics: Arc<Metrics>,
}

/// The future of [`Live::stream_end`].
pub type StreamEnd = Pin<Box<dyn Future<Output = ()> + Send + Sync>>;

/// A handle to the subscriptions of one node or client.
#[derive(Clone)]
pub struct Live(Arc<Shared>);

impl Live {
    /// Returns a handle, and the queue for its hub.
    pub fn channel(metrics: Arc<Metrics>) -> (Self, HubCommands) {
        let (commands, receiver) = mpsc::unbounded_channel();
        let live = Self(Arc::new(Shared {
            wanted: RwLock::default(),
            commands,
            has_ended_streams: watch::Sender::new(false),
            subjects: Quota::new(SUBJECTS_MAX),
            published_bytes: Quota::new(PUBLISH_QUEUE_BYTES),
            announced_bytes: Quota::new(ANNOUNCE_QUEUE_BYTES),
            metrics,
        }));
        (live.clone(), HubCommands { live, receiver })
    }

    fn wanted(&self) -> RwLockReadGuard<'_, WantedSubjects> {
        self.0.wanted.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn wanted_mut(&self) -> RwLockWriteGuard<'_, WantedSubjects> {
        self.0.wanted.write().unwrap_or_else(PoisonError::into_inner)
    }

    fn send(&self, command: HubCommand) -> Result<(), LiveError> {
        self.0.commands.send(command).map_err(|_| LiveError::Stopped)
    }

    pub(super) fn set_wanted_elsewhere(&self, subject: Subject, is_wanted: bool) {
        if is_wanted {
            self.wanted_mut().elsewhere.insert(subject);
        } else {
            self.wanted_mut().elsewhere.remove(&subject);
        }
    }

    pub(super) fn set_all_states_wanted(&self, is_wanted: bool) {
        self.wanted_mut().all_states = is_wanted;
    }

    pub(super) fn set_used(&self, topic_hash: u16) {
        self.wanted_mut().used.insert(topic_hash);
    }

    pub(super) fn metrics(&self) -> &Metrics {
        &self.0.metrics
    }

    fn refuse(&self, error: LiveError) -> LiveError {
        self.metrics().live_refusals.increment();
        error
    }

    /// Ends the open streams and refuses new ones, so that a web server can finish its streaming
    /// responses. The streams of handlers and singletons are exempt.
    pub fn end_streams(&self) {
        self.0.has_ended_streams.send_replace(true);
        let feeds: Vec<_> = self.wanted().here.values().cloned().collect();
        for feed in feeds {
            feed.cut();
        }
    }

    /// Returns a future that completes once [`Live::end_streams`] has been called. If the caller is
    /// a handler or a singleton, the future never completes.
    pub fn stream_end(&self) -> StreamEnd {
        let (is_exempt, mut has_ended) = (is_in_handler(), self.0.has_ended_streams.subscribe());
        Box::pin(async move {
            if is_exempt || has_ended.wait_for(|it| *it).await.is_err() {
                std::future::pending::<()>().await;
            }
        })
    }

    /// Ends all subscriptions and rejects further messages on topics. Then waits, for a limited
    /// time, until the peers have received the messages that were already accepted.
    pub async fn close(&self) {
        self.wanted_mut().is_closing = true;
        let (caller, closed) = oneshot::channel();
        if self.send(HubCommand::Close(caller)).is_ok() {
            _ = actix_rt::time::timeout(FLUSH_WAIT + RELEASE_WAIT + TICK, closed).await;
        }
    }

    /// Returns whether no process subscribes to anything.
    pub fn is_idle(&self) -> bool {
        let wanted = self.wanted();
        wanted.here.is_empty() && wanted.elsewhere.is_empty() && !wanted.all_states
    }

    /// Returns whether any process may subscribe to `subject`.
    pub fn is_wanted(&self, subject: &Subject) -> bool {
        let wanted = self.wanted();
        wanted.here.contains_key(subject)
            || wanted.elsewhere.contains(subject)
            || wanted.all_states && matches!(subject, Subject::Actor(..))
    }

    fn check(&self, subject: &Subject) -> Result<(), LiveError> {
        if self.0.commands.is_closed() { Err(LiveError::Stopped) } else { subject.check() }
    }

    /// Validates a topic's message, and returns the queue space that it needs, in bytes.
    fn weigh(&self, topic: &Subject, message: &LivePayload) -> Result<u32, LiveError> {
        self.check(topic)?;
        if message.0.len() > MESSAGE_BYTES_MAX {
            return Err(LiveError::TooLarge(message.0.len()));
        }
        Ok(message.weight() as u32)
    }

    async fn room(&self, topic: &Subject, bytes: u32) -> Result<QuotaGuard, LiveError> {
        self.0.published_bytes.take(topic, bytes).await.ok_or(LiveError::Stopped)
    }

    fn may_discard(&self, topic: &Subject) -> bool {
        let wanted = self.wanted();
        let is_wanted = wanted.elsewhere.contains(topic) || wanted.here.contains_key(topic);
        !is_wanted
            && !wanted.is_closing
            && topic.topic_hash().is_some_and(|hash| wanted.used.contains(&hash))
    }

    fn queue(
        &self,
        topic: &Subject,
        message: LivePayload,
        room: QuotaGuard,
    ) -> Result<(), LiveError> {
        // Holding the lock ensures that every accepted message is queued ahead of
        // `HubCommand::Close`.
        let wanted = self.wanted();
        if wanted.is_closing {
            return Err(LiveError::Stopped);
        }
        self.send(HubCommand::Publish(topic.clone(), message, room))
    }

    /// Publishes a node's message, once the hub's queue has room.
    pub async fn publish(&self, topic: &Subject, message: LivePayload) -> Result<(), LiveError> {
        let bytes = self.weigh(topic, &message)?;
        if self.may_discard(topic) {
            // Yield occasionally, so that a caller that publishes in a loop does not block its
            // thread.
            coop::consume_budget().await;
            return Ok(());
        }
        let room = self.room(topic, bytes).await?;
        self.queue(topic, message, room)
    }

    /// Publishes a node's message, unless the hub's queue is full.
    pub fn try_publish(&self, topic: &Subject, message: LivePayload) -> Result<(), LiveError> {
        let bytes = self.weigh(topic, &message)?;
        if self.may_discard(topic) {
            return Ok(());
        }
        let room = self.0.published_bytes.try_take(topic, bytes);
        self.queue(topic, message, room.ok_or_else(|| self.refuse(LiveError::Full))?)
    }

    /// Hands a client's message to a node, and waits until that node has published it.
    pub async fn forward(&self, topic: &Subject, message: LivePayload) -> Result<(), LiveError> {
        let bytes = self.weigh(topic, &message)?;
        let room = self.room(topic, bytes).await?;
        let (caller, confirmed) = oneshot::channel();
        self.send(HubCommand::Forward(topic.clone(), message, room, caller))?;
        confirmed.await.map_err(|_| LiveError::Stopped)?.ok_or(LiveError::Unconfirmed)
    }

    /// Announces a commit, if `subject` has subscribers.
    ///
    /// The announcement is dropped if the queue is full, so subscribers must also poll the store.
    pub fn announce(&self, subject: &Subject, encode: impl FnOnce() -> Vec<u8>) {
        if !self.is_wanted(subject) {
            return;
        }
        let message = LivePayload(encode());
        if message.0.len() <= ANNOUNCEMENT_BYTES_MAX
            && let Some(room) = self.0.announced_bytes.try_take(subject, message.weight() as u32)
        {
            _ = self.send(HubCommand::Publish(subject.clone(), message, room));
        } else {
            self.metrics().live_messages_dropped.increment();
        }
    }

    /// Announces the new actor state of each turn that the store has committed.
    pub fn announce_turns(&self, turns: &[Arc<CloseTurn>], responses: &[CloseOutcome]) {
        if self.is_idle() {
            return;
        }
        for (turn, response) in turns.iter().zip(responses) {
            if let (Some(state), CloseOutcome::Done { .. }) = (&turn.state, response) {
                let change =
                    || codec::encode(&ActorStateChange { from: turn.known, to: state.clone() });
                self.announce(&Subject::actor(&turn.key), change);
            }
        }
    }

    /// Subscribes until the reader is dropped.
    pub fn subscribe(&self, subject: Subject) -> Result<FeedReader, LiveError> {
        self.check(&subject)?;
        // The lock keeps the commands about one subject in order.
        let mut wanted = self.wanted_mut();
        let is_of_handler = is_in_handler();
        if wanted.is_closing || *self.0.has_ended_streams.borrow() && !is_of_handler {
            return Err(LiveError::Stopped);
        }
        let feed = if let Some(feed) = wanted.here.get(&subject) {
            feed.clone()
        } else {
            let room = self.0.subjects.try_take(&subject, 1);
            let room = room.ok_or_else(|| self.refuse(LiveError::TooManySubjects))?;
            let feed = Arc::new(SubjectFeed::new(&subject));
            self.send(HubCommand::Subscribe(subject.clone(), feed.clone(), room))?;
            wanted.here.insert(subject.clone(), feed.clone());
            feed
        };
        let position = feed.join(is_of_handler).map_err(|error| self.refuse(error))?;
        Ok(FeedReader {
            live: self.clone(),
            subject,
            feed,
            position,
            has_begun: false,
            snapshot: None,
            event: None,
        })
    }
}

/// The hub's end of a [`Live`]. Dropping it ends all subscriptions.
pub struct HubCommands {
    pub(super) live: Live,
    receiver: mpsc::UnboundedReceiver<HubCommand>,
}

impl HubCommands {
    pub(super) fn poll(&mut self, task: &mut Context<'_>) -> Poll<Option<CommandBatch>> {
        let Some(first) = ready!(self.receiver.poll_recv(task)) else { return Poll::Ready(None) };
        let (mut bytes, mut batch) = (first.bytes(), vec![first]);
        while batch.len() < FRAME_ITEMS_MAX
            && bytes < COMMAND_BATCH_BYTES
            && let Ok(command) = self.receiver.try_recv()
        {
            bytes += command.bytes();
            batch.push(command);
        }
        Poll::Ready(Some(CommandBatch(batch)))
    }
}

/// Commands that were dequeued together, so that their messages can be sent in the same frames.
pub(super) struct CommandBatch(pub(super) Vec<HubCommand>);

impl Drop for HubCommands {
    fn drop(&mut self) {
        self.receiver.close();
        let wanted = std::mem::take(&mut *self.live.wanted_mut());
        wanted.here.values().for_each(|feed| feed.close());
    }
}

/// One subscriber's stream. It begins with a snapshot, and ends when the hub stops.
pub struct FeedReader {
    live: Live,
    subject: Subject,
    feed: Arc<SubjectFeed>,
    position: FeedCursor,
    has_begun: bool,
    /// The snapshot that follows a reported gap.
    snapshot: Option<FeedItem>,
    /// The event that was delivered last.
    event: Option<FeedItem>,
}

impl FeedReader {
    /// Borrows the next event of the current batch, if any. This avoids taking the lock and
    /// changing the reference count.
    #[inline]
    pub fn poll_lend(&mut self, task: &mut Context<'_>) -> Poll<Option<&FeedItem>> {
        let Some(event) = &mut self.event else { return Poll::Ready(None) };
        if (event.at + 1).is_multiple_of(EVENTS_PER_UNIT) {
            ready!(spend_budget(task));
        }
        Poll::Ready(event.advance().then_some(event))
    }
}

fn spend_budget(task: &mut Context<'_>) -> Poll<()> {
    coop::poll_proceed(task).map(|budget| budget.made_progress())
}

impl Stream for FeedReader {
    type Item = Delivery<FeedItem, FeedItem>;

    fn poll_next(self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        // While events keep arriving, a subscriber that never yields would starve the other tasks
        // on its thread.
        let budget = ready!(coop::poll_proceed(task));
        let delivery = loop {
            if let Some(snapshot) = this.snapshot.take() {
                break Some(Delivery::Snapshot(snapshot));
            }
            if let Some(event) = &mut this.event
                && event.advance()
            {
                break Some(Delivery::Event(event.clone()));
            }
            this.event = None;
            match ready!(this.feed.poll(&mut this.position, task.waker())) {
                Some(SubjectUpdate::Events(batch)) => {
                    break Some(Delivery::Event(
                        this.event.insert(FeedItem { batch, at: 0 }).clone(),
                    ));
                }
                Some(SubjectUpdate::Reset(missed, batch)) => {
                    this.snapshot = Some(FeedItem { at: batch.len() - 1, batch });
                    if std::mem::replace(&mut this.has_begun, true) {
                        this.live.metrics().live_gaps.increment();
                        this.live.metrics().live_messages_missed.add(missed as usize);
                        break Some(Delivery::Missed(missed));
                    }
                }
                None => break None,
            }
        };
        budget.made_progress();
        Poll::Ready(delivery)
    }
}

impl Drop for FeedReader {
    fn drop(&mut self) {
        self.feed.leave(&self.position);
        let mut wanted = self.live.wanted_mut();
        if wanted.here.get(&self.subject).is_some_and(|feed| feed.is_unused()) {
            wanted.here.remove(&self.subject);
            _ = self.live.send(HubCommand::Unsubscribe(self.subject.clone()));
        }
    }
}
