//! Implements the [operators' reads of actors](crate::store::roster) for the in-memory table.

use std::collections::BTreeSet;
use std::ops::Bound::{Included, Unbounded};
use std::sync::Arc;

use super::{Apply, JobTable};
use crate::id::Tenant;
use crate::store::claims::DueSet;
use crate::store::clock::{DueTime, StoreTime};
use crate::store::error::StoreResult;
use crate::store::limits::{LISTED_MESSAGES_MAX, LISTED_TIMERS_MAX};
use crate::store::queues::{HandlerQueue, unless_default};
use crate::store::roster::{ActorRow, FindStuck, ListKeys, Position, ReadActors, TimerRow};
use crate::store::turns::StateKey;

fn position(tenant: &Tenant, key: &str) -> Position {
    (tenant.as_str().into(), key.into())
}

impl Apply<ListKeys> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &ListKeys) -> StoreResult<Vec<(Position, bool)>> {
        let key = Arc::<str>::from(m.from.1.as_str());
        let from = Tenant::new(&m.from.0).map_or(Unbounded, |tenant| Included((tenant, key)));
        let first_state = from.clone().map(|(tenant, key)| StateKey { tenant, key });
        let states = self.states.range((first_state, Unbounded));
        let states = states.map(|(it, _)| (position(&it.tenant, &it.key), true));
        let serial = self.serial.range((from, Unbounded)).filter_map(|((tenant, key), jobs)| {
            Some((position(tenant, key), self.rows[&jobs.first()?.1].spec.is_message()))
        });
        let is_listed = |(key, _): &(Position, bool)| *key >= m.from;
        Ok(m.merge(
            states.filter(is_listed).take(m.max).chain(serial.filter(is_listed).take(m.max)),
        ))
    }
}

impl Apply<ReadActors> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &ReadActors) -> StoreResult<Vec<ActorRow>> {
        m.respond(|key| {
            let jobs = self.serial.get(&(key.tenant.clone(), key.key.clone()));
            let timers = self.timers_of(now, key).into_iter().map(|timer| TimerRow {
                job: timer.id,
                handler: self.rows[&timer.seq].spec.handler.clone(),
                due_ms: now.wall_ms(timer.due),
            });
            let listed = jobs.into_iter().flatten().take(m.messages_max.min(LISTED_MESSAGES_MAX));
            Ok(ActorRow {
                state: self.read_state(key, 0),
                timers: timers.take(LISTED_TIMERS_MAX).collect(),
                messages: jobs.map_or(0, BTreeSet::len).min(m.messages_max),
                first: jobs.and_then(BTreeSet::first).map(|(_, seq)| self.rows[seq].spec.id),
                following: listed.skip(1).map(|(_, seq)| self.rows[seq].spec.id).collect(),
            })
        })
    }
}

impl Apply<FindStuck> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &FindStuck) -> StoreResult<Vec<(Position, Arc<str>)>> {
        let until = now.after(m.backoff.as_millis() as u64);
        let soon = (DueTime { ms: 0, ..until }, 0)..=(until, u64::MAX);
        let mut seqs: Vec<u64> = self.held.values().flatten().copied().take(m.held_max).collect();
        for (handler, queue) in
            m.lanes.iter().filter_map(|it| it.handler.clone().zip(it.queue.clone()))
        {
            let of = HandlerQueue { handler, queue: unless_default(queue) };
            let queued = self.due.get(&of).into_iter().flat_map(DueSet::lines).flatten();
            seqs.extend(queued.map(|(_, seq)| *seq).take(m.depth));
            let later = self.later.get(&of).into_iter().flat_map(|jobs| jobs.range(soon.clone()));
            seqs.extend(later.map(|(_, seq)| *seq).take(m.depth));
        }
        let stuck = seqs.iter().map(|seq| &self.rows[seq]).filter_map(|row| {
            let error = row.error.as_deref().filter(|error| error.contains(m.text))?;
            Some((position(&row.spec.tenant, row.spec.terms.serial.as_ref()?), error.into()))
        });
        Ok(stuck.collect())
    }
}
