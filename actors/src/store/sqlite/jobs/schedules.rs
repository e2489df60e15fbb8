//! Reads schedules, and changes them by compare-and-swap.

use meshwork_protocol::store::{
    Inserted, ReadSchedules, ScheduleIndex, ScheduleRow, ScheduleSelection, Schedules,
    SwapSchedule, Swapped,
};
use rusqlite::{OptionalExtension, Row, ToSql};

use crate::store::sqlite::columns::{number, unsigned};
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::operation::{Operation, OperationResult, Precedence};

macro_rules! select {
    ($rest:literal) => {
        concat!("SELECT key, version, record, name, is_declared, due_ms, cursor_ms, alert_ms FROM schedules ", $rest)
    };
}

const KEYS: &str = select!("WHERE key IN (SELECT value FROM json_each(?2)) ORDER BY key LIMIT ?1");
const DECLARED: &str = select!(
    "WHERE key IN (
        SELECT value FROM json_each(?2)
        UNION ALL SELECT key FROM schedules INDEXED BY meshwork_declared_schedules WHERE is_declared
    ) ORDER BY key LIMIT ?1"
);
/// A blob is greater than any text.
const RANGE: &str = select!("WHERE key > ?2 AND key < coalesce(?3, x'00') ORDER BY key LIMIT ?1");
const NAMED: &str =
    select!("INDEXED BY meshwork_schedule_names WHERE name = ?2 ORDER BY key LIMIT ?1");
const DUE: &str = select!(
    "INDEXED BY meshwork_due_schedules WHERE (due_ms, key) > (?2, ?3) AND due_ms <= ?4 ORDER BY due_ms, key LIMIT ?1"
);
const AHEAD: &str = select!(
    "INDEXED BY meshwork_schedule_cursors WHERE cursor_ms > ?2 ORDER BY cursor_ms DESC, key DESC LIMIT ?1"
);
const ALERTS: &str = select!(
    "INDEXED BY meshwork_schedule_alerts WHERE alert_ms <= ?2 ORDER BY alert_ms DESC, key DESC LIMIT ?1"
);
const SUMMARY: &str = "
    SELECT edition, EXISTS (SELECT 1 FROM schedules), (SELECT min(due_ms) FROM schedules WHERE due_ms > ?1),
        (SELECT max(cursor_ms) FROM schedules WHERE cursor_ms IS NOT NULL)
    FROM schedule_edition";
const VERSION: &str = "SELECT version FROM schedules WHERE key = ?1";
const REPLACE: &str = "REPLACE INTO schedules VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8)";

fn time(row: &Row<'_>, at: usize) -> rusqlite::Result<Option<u64>> {
    row.get::<_, Option<i64>>(at)?.map(|_| unsigned(row, at)).transpose()
}

fn schedule(row: &Row<'_>) -> rusqlite::Result<ScheduleRow> {
    let (due_ms, cursor_ms, alert_ms) = (time(row, 5)?, time(row, 6)?, time(row, 7)?);
    let index =
        ScheduleIndex { name: row.get(3)?, is_declared: row.get(4)?, due_ms, cursor_ms, alert_ms };
    Ok(ScheduleRow { key: row.get(0)?, version: row.get(1)?, record: row.get(2)?, index })
}

impl Operation for ReadSchedules {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let (now_ms, max) = (tx.now.unix_ms, &self.max);
        let select = |sql, values: &[&dyn ToSql]| -> rusqlite::Result<Vec<ScheduleRow>> {
            tx.connection.prepare_cached(sql)?.query_map(values, schedule)?.collect()
        };
        let json = |keys: &[String]| serde_json::Value::from(keys).to_string();
        let rows = match &self.selection {
            ScheduleSelection::Keys(keys) => select(KEYS, &[max, &json(keys)]),
            ScheduleSelection::Declared(keys) => select(DECLARED, &[max, &json(keys)]),
            ScheduleSelection::Range { after, before } => select(RANGE, &[max, after, before]),
            ScheduleSelection::Named(name) => select(NAMED, &[max, name]),
            ScheduleSelection::Due { after: (due_ms, key) } => {
                select(DUE, &[max, &number(*due_ms), key, &number(now_ms)])
            }
            ScheduleSelection::Ahead(ms) => select(AHEAD, &[max, &number(*ms)]),
            ScheduleSelection::Alerts => select(ALERTS, &[max, &number(now_ms)]),
        }?;
        let summary = |row: &Row<'_>| {
            let (edition, has_schedules) = (row.get(0)?, row.get(1)?);
            let (next_due_ms, cursor_max_ms) = (time(row, 2)?, time(row, 3)?);
            Ok(Schedules { now_ms, edition, has_schedules, next_due_ms, cursor_max_ms, rows })
        };
        tx.connection.prepare_cached(SUMMARY)?.query_row([number(now_ms)], summary).map(Ok)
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
        let prepare = |sql| tx.connection.prepare_cached(sql);
        let stored: Option<i64> =
            prepare(VERSION)?.query_row([&self.key], |row| row.get(0)).optional()?;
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
        let ScheduleIndex { name, is_declared, due_ms, cursor_ms, alert_ms } = &self.index;
        let [due_ms, cursor_ms, alert_ms] = [due_ms, cursor_ms, alert_ms].map(|ms| ms.map(number));
        match &self.record {
            Some(record) => prepare(REPLACE)?.execute((
                &self.key,
                self.version,
                record,
                name,
                is_declared,
                due_ms,
                cursor_ms,
                alert_ms,
            ))?,
            None => prepare("DELETE FROM schedules WHERE key = ?1")?.execute([&self.key])?,
        };
        if self.is_edit {
            prepare("UPDATE schedule_edition SET edition = ?1")?.execute([self.version])?;
        }
        Ok(Ok(Swapped::Yes))
    }
}

#[cfg(test)]
mod tests {
    use rusqlite::{Connection, StatementStatus};

    use super::*;
    use crate::store::sqlite::schema::MIGRATIONS;

    /// Runs each read on `count` schedules of one tenant, half of which are due at the same time.
    /// Returns the steps of SQLite's virtual machine.
    fn steps(count: i64) -> Vec<i32> {
        let file = Connection::open_in_memory().unwrap();
        MIGRATIONS.iter().copied().flatten().for_each(|script| file.execute_batch(script).unwrap());
        let fill = "
            WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ?1)
            INSERT INTO schedules SELECT format('big %06d h', i), i, '', format('%06d', i), i = 1, 5 + i % 2 * 10, 1, 9 FROM n";
        file.execute(fill, [count]).unwrap();
        let last = format!("big {:06}", count - 99);
        let reads: [(&str, &[&dyn ToSql]); 11] = [
            (KEYS, &[&9, &r#"["big 000007 h"]"#]),
            (DECLARED, &[&9, &"[]"]),
            (RANGE, &[&9, &last, &None::<&str>]),
            (RANGE, &[&9, &"acme", &"acme!"]),
            (NAMED, &[&9, &"000007"]),
            (DUE, &[&9, &0, &"", &10]),
            (DUE, &[&9, &5, &last, &10]),
            (DUE, &[&9, &5, &"big!", &10]),
            (AHEAD, &[&9, &1]),
            (ALERTS, &[&9, &10]),
            (SUMMARY, &[&5]),
        ];
        let run = |(sql, values): (&str, &[&dyn ToSql])| {
            let mut statement = file.prepare(sql).unwrap();
            statement.query_map(values, |_| Ok(())).unwrap().for_each(Result::unwrap);
            statement.get_status(StatementStatus::VmStep)
        };
        reads.map(run).into()
    }

    #[test]
    fn reads_of_schedules_take_no_more_steps_among_100_000_than_among_1_000() {
        assert_eq!(steps(100_000), steps(1_000));
    }
}
