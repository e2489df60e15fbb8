//! The reference model's storage for schedules, with the same indexes as the SQL stores.

use std::collections::{BTreeMap, BTreeSet};

use crate::store::jobs::schedules::{ScheduleIndex, ScheduleRow};

/// Pairs of a time and a schedule's key.
type TimeIndex = BTreeSet<(u64, String)>;

#[derive(Clone, Debug, Default)]
pub(crate) struct ScheduleTable {
    pub(crate) edition: i64,
    pub(crate) rows: BTreeMap<String, ScheduleRow>,
    /// Pairs of a name and a key.
    pub(crate) names: BTreeSet<(String, String)>,
    pub(crate) declared: BTreeSet<String>,
    pub(crate) due: TimeIndex,
    pub(crate) cursors: TimeIndex,
    pub(crate) alerts: TimeIndex,
}

impl ScheduleTable {
    /// Adds a row whose key is not in the table.
    pub(crate) fn insert(&mut self, row: ScheduleRow) {
        for (index, ms) in self.times(&row.index) {
            index.extend(ms.map(|ms| (ms, row.key.clone())));
        }
        self.names.insert((row.index.name.clone(), row.key.clone()));
        self.declared.extend(row.index.is_declared.then(|| row.key.clone()));
        self.rows.insert(row.key.clone(), row);
    }

    pub(crate) fn remove(&mut self, key: &str) {
        let Some(row) = self.rows.remove(key) else { return };
        for (index, ms) in self.times(&row.index) {
            if let Some(ms) = ms {
                index.remove(&(ms, row.key.clone()));
            }
        }
        self.declared.remove(key);
        self.names.remove(&(row.index.name, row.key));
    }

    fn times(&mut self, of: &ScheduleIndex) -> [(&mut TimeIndex, Option<u64>); 3] {
        let Self { due, cursors, alerts, .. } = self;
        [(due, of.due_ms), (cursors, of.cursor_ms), (alerts, of.alert_ms)]
    }
}
