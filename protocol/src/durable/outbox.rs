//! Batches one kind of store request for many actors.
//!
//! At most one batch is in flight, and the next one takes whatever has queued up meanwhile. On an
//! idle node a request is therefore sent at once, and on a busy node many requests share a commit.
//! A [`FairQueue`] decides which tenants' requests those are.

use std::collections::VecDeque;

use crate::dispatch::bounds::RECORD_AGAIN;
use crate::store::actors::state::StateKey;
use crate::store::fair_queue::{Account, FairQueue, TrafficClass};
use crate::store::{StoreError, StoreResult};
use crate::time::Instant;

#[derive(Debug)]
struct ActorRequest<T> {
    key: StateKey,
    request: T,
}

/// The per-actor requests that wait for the store, at most one for each actor.
#[derive(Debug)]
pub(super) struct StoreOutbox<T> {
    waiting: FairQueue<ActorRequest<T>>,
    /// The requests of a failed batch, which go before all others.
    again: VecDeque<ActorRequest<T>>,
    in_flight: Option<Vec<ActorRequest<T>>>,
    sent_at: Instant,
    /// How many of the next requests must be sent one at a time, because the store rejected their
    /// batch.
    alone: usize,
    paused_until: Option<Instant>,
}

impl<T> Default for StoreOutbox<T> {
    fn default() -> Self {
        Self {
            waiting: FairQueue::default(),
            again: VecDeque::new(),
            in_flight: None,
            sent_at: Instant::ZERO,
            alone: 0,
            paused_until: None,
        }
    }
}

impl<T: Clone> StoreOutbox<T> {
    pub(super) fn push(&mut self, now: Instant, key: &StateKey, request: T, units: usize) {
        let request = ActorRequest { key: key.clone(), request };
        let account = Account { tenant: key.tenant.clone(), class: TrafficClass::Turns };
        self.waiting.push(now, Some(account), units, request);
    }

    /// Returns the next batch of at most `len_max` requests, if it may be sent now.
    pub(super) fn take(&mut self, now: Instant, len_max: usize) -> Option<Vec<T>> {
        self.paused_until.take_if(|until| *until <= now);
        let is_empty = self.waiting.is_empty() && self.again.is_empty();
        if is_empty || self.in_flight.is_some() || self.paused_until.is_some() {
            return None;
        }
        let parts = match self.again.len() {
            0 => self.waiting.take(now, len_max),
            len => self.again.drain(..if self.alone > 0 { 1 } else { len }).collect(),
        };
        (self.alone, self.sent_at) = (self.alone.saturating_sub(1), now);
        let parts = self.in_flight.insert(parts);
        Some(parts.iter().map(|part| part.request.clone()).collect())
    }

    /// Returns each request of the batch with its response. A request gets an error only if that
    /// request alone caused it. After any other error, the requests are queued again.
    pub(super) fn answered<R>(
        &mut self,
        now: Instant,
        response: StoreResult<impl IntoIterator<Item = R>>,
    ) -> Vec<(StateKey, T, StoreResult<R>)> {
        let parts = self.in_flight.take().unwrap_or_default();
        let responses: Vec<_> = match response {
            Ok(responses) => responses.into_iter().take(parts.len()).map(Ok).collect(),
            Err(error @ StoreError::Unusable(_)) if parts.len() == 1 => vec![Err(error)],
            Err(error) => {
                match error {
                    StoreError::Unusable(_) => self.alone = parts.len(),
                    _ => self.paused_until = Some(now + RECORD_AGAIN),
                }
                parts.into_iter().rev().for_each(|part| self.again.push_front(part));
                return Vec::new();
            }
        };
        parts
            .into_iter()
            .zip(responses)
            .map(|(it, response)| (it.key, it.request, response))
            .collect()
    }

    /// Forgets all requests. The response to the batch in flight is still awaited, and then
    /// ignored.
    pub(super) fn clear(&mut self) {
        *self = Self { in_flight: self.in_flight.as_ref().map(|_| Vec::new()), ..Self::default() };
    }

    /// Returns when the last batch was sent.
    pub(super) fn sent_at(&self) -> Instant {
        self.sent_at
    }

    pub(super) fn in_flight_since(&self) -> Option<Instant> {
        self.in_flight.as_ref().map(|_| self.sent_at)
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.paused_until
    }
}
