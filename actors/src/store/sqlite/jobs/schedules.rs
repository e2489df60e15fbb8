//! Reads schedules, and changes them by compare-and-swap.

use meshwork_protocol::store::{
    Inserted, ReadSchedules, ScheduleRow, Schedules, SwapSchedule, Swapped,
};
use rusqlite::{OptionalExtension, Row};

use crate::store::sqlite::database::Tx;
use crate::store::sqlite::operation::{Operation, OperationResult, Precedence};

const ALL: &str = "SELECT key, version, record FROM schedules";
const ONE: &str = "SELECT key, version, record FROM schedules WHERE key = ?1";

fn schedule(row: &Row<'_>) -> rusqlite::Result<ScheduleRow> {
    Ok(ScheduleRow { key: row.get(0)?, version: row.get(1)?, record: row.get(2)? })
}

fn find(tx: &Tx<'_>, key: &str) -> rusqlite::Result<Option<ScheduleRow>> {
    tx.connection.prepare_cached(ONE)?.query_row([key], schedule).optional()
}

impl Operation for ReadSchedules {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let sql = "SELECT edition FROM schedule_edition";
        let edition = tx.connection.prepare_cached(sql)?.query_row([], |row| row.get(0))?;
        let rows: rusqlite::Result<_> = if self.known == Some(edition) {
            self.keys.iter().filter_map(|key| find(tx, key).transpose()).collect()
        } else {
            tx.connection.prepare_cached(ALL)?.query_map([], schedule)?.collect()
        };
        Ok(Ok(Schedules { now_ms: tx.now.unix_ms, edition, rows: rows? }))
    }
}

impl Operation for SwapSchedule {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn units(&self) -> usize {
        1 + self.insert.as_ref().map_or(0, Operation::units)
    }

    fn follows_inbox(&self) -> bool {
        self.insert.as_ref().is_some_and(Operation::follows_inbox)
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let stored = find(tx, &self.key)?.map(|row| row.version);
        if stored != self.expected || stored.is_none() && self.record.is_none() {
            return Ok(Ok(Swapped::of_mismatch(stored == Some(self.version))));
        }
        if let Some(insert) = &self.insert {
            match insert.execute(tx)?.as_deref() {
                Ok([Inserted::Another(holder)]) => return Ok(Ok(Swapped::KeyHeld(*holder))),
                Ok(_) => {}
                Err(error) => return Ok(Err(error.clone())),
            }
        }
        let prepare = |sql| tx.connection.prepare_cached(sql);
        match &self.record {
            Some(record) => prepare("REPLACE INTO schedules VALUES (?1, ?2, ?3)")?.execute((
                &self.key,
                self.version,
                record,
            ))?,
            None => prepare("DELETE FROM schedules WHERE key = ?1")?.execute([&self.key])?,
        };
        if self.is_edit {
            prepare("UPDATE schedule_edition SET edition = ?1")?.execute([self.version])?;
        }
        Ok(Ok(Swapped::Yes))
    }
}
