//! Stores and lists the pauses of limit keys and tenants. `gates.rs` enforces them.

use std::sync::Arc;

use meshwork_protocol::store::{ListPauses, PauseGate};

use super::gates::forget_pauses;
use super::rules::apply_rule;
use crate::store::sqlite::columns::number;
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::operation::{Operation, OperationResult, Precedence};

const SET: &str = "INSERT OR REPLACE INTO meshwork_limit_pauses VALUES (?1, ?2, ?3)";
const REMOVE: &str = "DELETE FROM meshwork_limit_pauses WHERE scope = ?1 AND name = ?2";

impl Operation for PauseGate {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        forget_pauses(tx)?;
        let mut rules = Arc::unwrap_or_clone(tx.read_limits()?.unwrap_or_default());
        let (has_changed, (scope, name)) = (rules.pause(self, tx.now.monotonic_ms), &self.gate);
        match rules.pause_end(*scope, name) {
            Some(end_ms) => tx.connection.execute(SET, (*scope as u8, name, number(end_ms)))?,
            None => tx.connection.execute(REMOVE, (*scope as u8, name))?,
        };
        if has_changed {
            apply_rule(tx, &rules, &self.target())?;
            tx.wake_nodes(i16::MIN)?;
        }
        Ok(Ok(has_changed))
    }
}

impl Operation for ListPauses {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        Ok(Ok(tx.read_limits()?.unwrap_or_default().pauses(tx.now.monotonic_ms)))
    }
}
