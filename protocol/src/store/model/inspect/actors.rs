//! Implements the [operators' reads of actors](crate::store::inspect::actors) for the in-memory table.

use std::collections::BTreeSet;
use std::ops::Bound::{Included, Unbounded};
use std::sync::Arc;

use crate::id::Tenant;
use crate::store::actors::bounds::LISTED_TIMERS_MAX;
use crate::store::actors::state::StateKey;
use crate::store::clock::StoreTime;
use crate::store::error::StoreResult;
use crate::store::inspect::actors::{
    ActorRow, KeyPosition, LISTED_MESSAGES_MAX, ListKeys, ReadActors, ReadVersions, TimerRow,
};
use crate::store::model::{Apply, JobTable};

fn position(tenant: &Tenant, key: &str) -> KeyPosition {
    (tenant.as_str().into(), key.into())
}

impl Apply<ListKeys> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &ListKeys) -> StoreResult<Vec<(KeyPosition, bool)>> {
        let key = Arc::<str>::from(m.from.1.as_str());
        let from = Tenant::new(&m.from.0).map_or(Unbounded, |tenant| Included((tenant, key)));
        let first_state = from.clone().map(|(tenant, key)| StateKey { tenant, key });
        let states = self.states.range((first_state, Unbounded));
        let states = states.map(|(it, _)| (position(&it.tenant, &it.key), true));
        let serial = self.serial.range((from, Unbounded)).filter_map(|((tenant, key), jobs)| {
            Some((position(tenant, key), self.rows[&jobs.first()?.1].spec.is_message()))
        });
        let is_listed = |(key, _): &(KeyPosition, bool)| *key >= m.from;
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

impl Apply<ReadVersions> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &ReadVersions) -> StoreResult<Vec<i64>> {
        Ok(m.keys.iter().map(|key| self.read_state(key, 0).version).collect())
    }
}
