//! Plans the requests for one page of actors.
//!
//! Actors are ordered by tenant, type and actor key. Between two requests, the listing skips the
//! key ranges that cannot match the query, so the size of those ranges does not matter.

use std::collections::{HashMap, VecDeque};

use super::bounds::{
    ACTORS_PER_REQUEST, BYTES_PER_REQUEST, KEYS_PER_REQUEST, MESSAGES_COUNTED_MAX, PAGE_MAX,
    PAGE_UNITS_MAX,
};
use super::query::{ActorCursor, ActorQuery};
use super::views::{ActorPage, ActorSummary, summarize};
use crate::id::{JobId, Tenant};
use crate::store::FoundJob;
use crate::store::actors::state::StateKey;
use crate::store::inspect::actors::{ActorRow, KeyPosition, ListKeys, ReadActors, after};

/// Builds one page of actors. It finds keys, then reads their actors, and then reads the actors'
/// first messages.
#[derive(Debug)]
pub struct ActorListing<'a> {
    query: &'a ActorQuery,
    max: usize,
    /// Where the search for keys continues, unless it has ended.
    from: Option<KeyPosition>,
    unread: VecDeque<StateKey>,
    actors: Vec<(ActorSummary, Option<JobId>)>,
    units: usize,
}

impl<'a> ActorListing<'a> {
    /// Begins a page of up to `max` actors.
    pub fn new(query: &'a ActorQuery, cursor: Option<ActorCursor>, max: usize) -> Self {
        let from = query.seek(cursor.map_or_default(|it| it.0));
        let (unread, actors) = Default::default();
        Self { query, max: max.clamp(1, PAGE_MAX), from, unread, actors, units: 0 }
    }

    /// Returns the next request for actor keys. The listing looks for one more key than fits on the
    /// page, to find out whether another page follows.
    pub fn next_keys(&self) -> Option<ListKeys> {
        let needs_more = self.unread.len() <= self.max && self.units < PAGE_UNITS_MAX / 2;
        Some(ListKeys { from: self.from.clone().filter(|_| needs_more)?, max: KEYS_PER_REQUEST })
    }

    /// Records the response to [`next_keys`](Self::next_keys).
    pub fn listed(&mut self, keys: Vec<(KeyPosition, bool)>) {
        self.units += keys.len();
        self.from =
            keys.get(KEYS_PER_REQUEST - 1).and_then(|(last, _)| self.query.seek(after(last)));
        let found =
            keys.into_iter().filter(|(key, may_be_actor)| *may_be_actor && self.query.matches(key));
        self.unread.extend(found.filter_map(|((tenant, key), _)| {
            Some(StateKey { tenant: Tenant::new(tenant).ok()?, key: key.into() })
        }));
    }

    /// Returns the next request for actors, once the keys are found.
    pub fn next_read(&self) -> Option<ReadActors> {
        let room = (self.max - self.actors.len()).min(ACTORS_PER_REQUEST);
        let keys: Vec<_> = self.unread.iter().take(room).cloned().collect();
        let read =
            ReadActors { keys, messages_max: MESSAGES_COUNTED_MAX, bytes_max: BYTES_PER_REQUEST };
        (!read.keys.is_empty() && self.units < PAGE_UNITS_MAX).then_some(read)
    }

    /// Records the response to [`next_read`](Self::next_read).
    pub fn read(&mut self, rows: &[ActorRow]) {
        for (key, row) in self.unread.drain(..rows.len()).zip(rows) {
            self.units += row.timers.len() + row.bytes() / 1_024 + row.messages / 8;
            // Skip an actor that has neither a state nor a message any more.
            if row.state.record.is_some() || row.first.is_some() {
                self.actors.push((summarize(key, row).0, row.first));
            }
        }
    }

    /// Returns the jobs that [`finish`](Self::finish) needs.
    pub fn first_messages(&self) -> Vec<JobId> {
        self.actors.iter().filter_map(|(_, first)| *first).collect()
    }

    /// Returns the page.
    pub fn finish(self, first_messages: Vec<FoundJob>) -> ActorPage {
        let mut jobs: HashMap<_, _> = first_messages.into_iter().map(|job| (job.id, job)).collect();
        let actors = self.actors.into_iter().map(|(actor, first)| ActorSummary {
            first_message: first.and_then(|id| jobs.remove(&id)),
            ..actor
        });
        let unread = self.unread.front().map(|it| (it.tenant.to_string(), String::from(&*it.key)));
        ActorPage { actors: actors.collect(), next: unread.or(self.from).map(ActorCursor) }
    }
}
