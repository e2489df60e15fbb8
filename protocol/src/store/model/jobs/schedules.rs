//! The schedules of the reference model.

use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Unbounded};

use crate::sort::CollectOrdered;
use crate::store::clock::StoreTime;
use crate::store::error::StoreResult;
use crate::store::jobs::insert::Inserted;
use crate::store::jobs::schedules::{
    ReadSchedules, ScheduleRow, ScheduleSelection, Schedules, SwapSchedule, Swapped,
};
use crate::store::model::tables::schedules::ScheduleTable;
use crate::store::model::{Apply, JobTable};

/// Returns the keys that `selection` selects, in its order.
fn select<'a>(
    table: &'a ScheduleTable,
    selection: &'a ScheduleSelection,
    now_ms: u64,
) -> Box<dyn Iterator<Item = &'a String> + 'a> {
    let ordered = |keys: &mut dyn Iterator<Item = &'a String>| -> BTreeSet<&'a String> {
        keys.collect_ordered()
    };
    let key = |(_, key): &'a (u64, String)| key;
    match selection {
        ScheduleSelection::Keys(keys) => Box::new(ordered(&mut keys.iter()).into_iter()),
        ScheduleSelection::Declared(keys) => {
            Box::new(ordered(&mut keys.iter().chain(&table.declared)).into_iter())
        }
        ScheduleSelection::Range { after, before } => {
            let keys = table.rows.range((Excluded(after.clone()), Unbounded)).map(|(key, _)| key);
            Box::new(keys.take_while(move |key| before.as_ref().is_none_or(|before| *key < before)))
        }
        ScheduleSelection::Named(name) => {
            let names = table.names.range((name.clone(), String::new())..);
            Box::new(names.take_while(move |(other, _)| other == name).map(|(_, key)| key))
        }
        ScheduleSelection::Due { after } => {
            let due = table.due.range((Excluded(after.clone()), Unbounded));
            Box::new(due.take_while(move |(due_ms, _)| *due_ms <= now_ms).map(key))
        }
        ScheduleSelection::Ahead(ms) => {
            Box::new(table.cursors.range((ms + 1, String::new())..).rev().map(key))
        }
        ScheduleSelection::Alerts => {
            Box::new(table.alerts.range(..(now_ms + 1, String::new())).rev().map(key))
        }
    }
}

impl Apply<ReadSchedules> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &ReadSchedules) -> StoreResult<Schedules> {
        let (table, now_ms) = (&self.schedules, now.unix_ms);
        let rows = select(table, &m.selection, now_ms).filter_map(|key| table.rows.get(key));
        Ok(Schedules {
            now_ms,
            edition: table.edition,
            has_schedules: !table.rows.is_empty(),
            next_due_ms: table.due.range((now_ms + 1, String::new())..).next().map(|it| it.0),
            cursor_max_ms: table.cursors.last().map(|it| it.0),
            rows: rows.take(m.max as usize).cloned().collect(),
        })
    }
}

impl Apply<SwapSchedule> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &SwapSchedule) -> StoreResult<Swapped> {
        let stored = self.schedules.rows.get(&m.key).map(|row| row.version);
        if stored != m.expected || stored.is_none() && m.record.is_none() {
            return Ok(Swapped::of_mismatch(stored == Some(m.version)));
        }
        if let Some(insert) = &m.insert {
            if let [Inserted::Another(holder)] = self.apply(now, insert)?[..] {
                return Ok(Swapped::KeyHeld(holder));
            }
            let priority = insert.jobs.iter().map(|job| job.spec.priority).max();
            self.edges.released = self.edges.released.max(priority);
        }
        let (key, version) = (m.key.clone(), m.version);
        self.schedules.remove(&key);
        if let Some(record) = m.record.clone() {
            self.schedules.insert(ScheduleRow { key, version, record, index: m.index.clone() });
        }
        if m.is_edit {
            self.schedules.edition = version;
        }
        Ok(Swapped::Yes)
    }
}
