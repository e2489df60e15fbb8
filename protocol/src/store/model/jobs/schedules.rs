//! The schedules of the reference model.

use crate::sort::OrderBy;
use crate::store::clock::StoreTime;
use crate::store::error::StoreResult;
use crate::store::jobs::insert::Inserted;
use crate::store::jobs::schedules::{ReadSchedules, ScheduleRow, Schedules, SwapSchedule, Swapped};
use crate::store::model::tables::schedules::ScheduleTable;
use crate::store::model::{Apply, JobTable};

impl Apply<ReadSchedules> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &ReadSchedules) -> StoreResult<Schedules> {
        let ScheduleTable { edition, rows } = &self.schedules;
        let is_wanted = |row: &&ScheduleRow| m.known != Some(*edition) || m.keys.contains(&row.key);
        let mut rows: Vec<_> = rows.values().filter(is_wanted).cloned().collect();
        rows.order_by(|a, b| a.key.cmp(&b.key));
        Ok(Schedules { now_ms: now.unix_ms, edition: *edition, rows })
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
        match m.record.clone() {
            Some(record) => {
                self.schedules.rows.insert(key.clone(), ScheduleRow { key, version, record })
            }
            None => self.schedules.rows.swap_remove(&key),
        };
        if m.is_edit {
            self.schedules.edition = version;
        }
        Ok(Swapped::Yes)
    }
}
