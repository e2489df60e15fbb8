//! The reference model's storage for schedules.

use std::collections::BTreeMap;

use crate::store::schedules::ScheduleRow;

#[derive(Clone, Debug, Default)]
pub(super) struct ScheduleTable {
    pub(super) edition: i64,
    pub(super) rows: BTreeMap<String, ScheduleRow>,
}
