//! The reference model's storage for schedules.

use indexmap::IndexMap;

use crate::store::jobs::schedules::ScheduleRow;

#[derive(Clone, Debug, Default)]
pub(crate) struct ScheduleTable {
    pub(crate) edition: i64,
    pub(crate) rows: IndexMap<String, ScheduleRow>,
}
