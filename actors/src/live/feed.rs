//! The backlog that the hub shares with the subscribers of one subject. The subscribers may run on
//! any thread.

use std::any::Any;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::{Poll, Waker};

use meshwork_protocol::live::backlog::{BacklogCursor, SubjectBacklog};
use meshwork_protocol::live::effect::SubjectUpdate;
use meshwork_protocol::live::error::{LiveError, SUBSCRIBERS_MAX};
use meshwork_protocol::live::frame::LivePayload;
use meshwork_protocol::live::subject::Subject;
use meshwork_protocol::time::Instant;

#[derive(Debug)]
pub(super) struct CachedPayload {
    bytes: Vec<u8>,
    decoded: OnceLock<Box<dyn Any + Send + Sync>>,
}

impl From<LivePayload> for CachedPayload {
    fn from(LivePayload(bytes): LivePayload) -> Self {
        Self { bytes, decoded: OnceLock::new() }
    }
}

impl CachedPayload {
    #[inline(never)]
    fn decode<T: Clone + Send + Sync + 'static>(
        &self,
        decode: fn(&[u8]) -> Option<T>,
    ) -> Option<T> {
        let cached = self.decoded.get_or_init(|| Box::new(decode(&self.bytes)));
        cached.downcast_ref::<Option<T>>().cloned().unwrap_or_else(|| decode(&self.bytes))
    }
}

/// An event or a snapshot, which all subscribers in this process share.
#[derive(Clone, Debug)]
pub struct FeedItem {
    pub(super) batch: Arc<[CachedPayload]>,
    pub(super) at: usize,
}

impl FeedItem {
    /// Moves to the next item of the batch, if there is one.
    #[inline]
    pub(super) fn advance(&mut self) -> bool {
        let has_next = self.at + 1 < self.batch.len();
        self.at += usize::from(has_next);
        has_next
    }

    /// Returns the encoded contents.
    pub fn bytes(&self) -> &[u8] {
        &self.batch[self.at].bytes
    }

    /// Returns the contents as a `T`. If another subscriber has already decoded them, clones that
    /// value instead of decoding again.
    #[inline]
    pub fn decoded<T: Clone + Send + Sync + 'static>(
        &self,
        decode: fn(&[u8]) -> Option<T>,
    ) -> Option<T> {
        let slot = &self.batch[self.at];
        match slot.decoded.get().and_then(|cached| cached.downcast_ref::<Option<T>>()) {
            Some(cached) => cached.clone(),
            None => slot.decode(decode),
        }
    }
}

/// A subscriber's position in a [`SubjectFeed`].
pub(super) struct FeedCursor {
    cursor: BacklogCursor<CachedPayload>,
    /// The index of the subscriber's waker.
    index: usize,
    is_of_handler: bool,
}

struct FeedState {
    backlog: SubjectBacklog<CachedPayload>,
    wakers: Vec<Option<Waker>>,
    free_indexes: Vec<usize>,
    has_wakers: bool,
    is_closed: bool,
    is_cut: bool,
}

pub(super) struct SubjectFeed(Mutex<FeedState>);

impl SubjectFeed {
    pub(super) fn new(subject: &Subject) -> Self {
        let backlog = SubjectBacklog::new(subject);
        Self(Mutex::new(FeedState {
            backlog,
            wakers: Vec::new(),
            free_indexes: Vec::new(),
            has_wakers: false,
            is_closed: false,
            is_cut: false,
        }))
    }

    fn lock(&self) -> MutexGuard<'_, FeedState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn join(&self, is_of_handler: bool) -> Result<FeedCursor, LiveError> {
        let mut state = self.lock();
        if state.backlog.subscribers() >= SUBSCRIBERS_MAX {
            return Err(LiveError::TooManySubscribers);
        }
        let index = state.free_indexes.pop().unwrap_or(state.wakers.len());
        if index == state.wakers.len() {
            state.wakers.push(None);
        }
        Ok(FeedCursor { cursor: state.backlog.join(), index, is_of_handler })
    }

    pub(super) fn leave(&self, position: &FeedCursor) {
        let mut state = self.lock();
        state.backlog.leave(&position.cursor);
        state.free_indexes.push(position.index);
        let _waker = state.wakers[position.index].take();
        // Unlock before the waker is dropped. The waker may own a task that holds another
        // subscriber, and dropping that subscriber takes this lock.
        drop(state);
    }

    pub(super) fn is_unused(&self) -> bool {
        self.lock().backlog.subscribers() == 0
    }

    pub(super) fn poll(
        &self,
        position: &mut FeedCursor,
        waker: &Waker,
    ) -> Poll<Option<SubjectUpdate<Arc<[CachedPayload]>>>> {
        let mut state = self.lock();
        if state.is_cut && !position.is_of_handler {
            return Poll::Ready(None);
        }
        let update = state.backlog.read(&mut position.cursor);
        if update.is_some() || state.is_closed {
            return Poll::Ready(update);
        }
        state.has_wakers = true;
        let _previous = state.wakers[position.index].replace(waker.clone());
        drop(state);
        Poll::Pending
    }

    pub(super) fn push(&self, now: Instant, update: SubjectUpdate) {
        let mut state = self.lock();
        state.backlog.push(now, update);
        wake(state);
    }

    /// Returns when the oldest unread update arrived, and the total size of the unread updates.
    pub(super) fn unread(&self) -> Option<(Instant, usize)> {
        let state = self.lock();
        Some((state.backlog.unread_since()?, state.backlog.bytes()))
    }

    pub(super) fn clear(&self) {
        self.lock().backlog.clear();
    }

    /// Ends the subscribers' streams at once, except those opened by handlers and singletons.
    /// Unread updates are skipped, because a slow subscriber might never catch up.
    pub(super) fn cut(&self) {
        let mut state = self.lock();
        state.is_cut = true;
        wake(state);
    }

    /// Ends each subscriber's stream once the subscriber has read its remaining updates.
    pub(super) fn close(&self) {
        let mut state = self.lock();
        state.is_closed = true;
        wake(state);
    }
}

fn wake(mut state: MutexGuard<'_, FeedState>) {
    if std::mem::take(&mut state.has_wakers) {
        let wakers: Vec<Waker> = state.wakers.iter_mut().filter_map(Option::take).collect();
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
    }
}
