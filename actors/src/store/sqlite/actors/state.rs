//! Reads and writes the states of durable actors, which are stored by tenant and actor key.

use meshwork_protocol::store::actors::state::{State, StateKey};
use rusqlite::OptionalExtension;

use crate::store::sqlite::database::Tx;

const READ: &str = "
    SELECT version, iif(version = ?3, NULL, record) FROM meshwork_states WHERE tenant = ?1 AND key = ?2";
const WRITE: &str = "
    INSERT INTO meshwork_states (tenant, key, version, record) VALUES (?1, ?2, ?3, ?4)
    ON CONFLICT DO UPDATE SET version = ?3, record = ?4";
const DELETE: &str = "DELETE FROM meshwork_states WHERE tenant = ?1 AND key = ?2";

/// Reads a state. Its record is omitted if the stored version equals `known`.
pub(crate) fn read(
    tx: &Tx<'_>,
    StateKey { tenant, key }: &StateKey,
    known: i64,
) -> rusqlite::Result<State> {
    let state = |row: &rusqlite::Row<'_>| Ok(State { version: row.get(0)?, record: row.get(1)? });
    let found = tx.connection.prepare_cached(READ)?.query_row((tenant.as_str(), key, known), state);
    Ok(found.optional()?.unwrap_or_default())
}

/// Replaces a state, or deletes it if the new one has no record.
pub(crate) fn write(tx: &Tx<'_>, key: &StateKey, state: &State) -> rusqlite::Result<()> {
    let (tenant, key, State { version, record }) = (key.tenant.as_str(), &key.key, state);
    match record {
        Some(_) => tx.connection.prepare_cached(WRITE)?.execute((tenant, key, version, record))?,
        None => tx.connection.prepare_cached(DELETE)?.execute((tenant, key))?,
    };
    Ok(())
}
