//! Runs the jobs of a serial key one at a time, by keeping all but the front job waiting.

use crate::store::jobs::serial_keys::{SerialPosition, next_front};
use crate::store::model::JobTable;
use crate::store::model::tables::jobs::SerialKey;

impl JobTable {
    /// Moves the [next job](next_front) of a serial key to the front.
    pub(crate) fn follow(&mut self, key: &SerialKey) {
        let Some(jobs) = self.serial.get(key) else { return };
        let position =
            |&(_, seq): &(bool, u64)| SerialPosition { seq, is_blocked: self.rows[&seq].is_after };
        let front = jobs.first().filter(|(is_behind, _)| !is_behind).map(position);
        let Some(behind) = jobs.range((true, 0)..).next().map(position) else { return };
        let undoer = self.unwindings.undoers_of(key).find(|seq| jobs.contains(&(true, *seq)));
        let is_held = self.unwindings.holder(key).is_some();
        let Some(next) = next_front(front, behind, undoer, is_held) else { return };
        if let Some(front) = front {
            self.change(front.seq, |row| row.is_behind = true);
        }
        self.change(next, |row| row.is_behind = false);
    }
}
