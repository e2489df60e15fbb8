//! Detects and repairs an incomplete copy of the store's tables.

use tokio_postgres::{Client, Error};

use super::schema::in_schema;

/// The repair of every [`Damage`], which runs in one transaction.
pub(super) const REPAIR: &str = include_str!("schema/repair.sql");

/// Checks whether a sequence is behind the highest value in its column. Only indexed columns are
/// checked, because a copy loses the positions of either all sequences or none.
const LAGGING_SEQUENCES: &str = "
    SELECT EXISTS (
        SELECT FROM (VALUES
            ('meshwork.nodes_seq_seq', (SELECT max(seq)::bigint FROM meshwork.nodes)),
            ('meshwork.handlers_seq_seq', (SELECT max(seq) FROM meshwork.handlers)),
            ('meshwork.jobs_seq_seq', (SELECT max(seq) FROM meshwork.jobs))
        ) s(name, highest)
        WHERE CASE WHEN has_sequence_privilege(name, 'USAGE, SELECT') AND NOT pg_is_in_recovery()
            THEN highest > coalesce(pg_sequence_last_value(name::regclass), 0) END
    )";

/// The way in which a copy of a store is incomplete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Damage {
    #[error("its table `store` is empty, as after `pg_dump --schema-only` or TRUNCATE")]
    NoRows,
    #[error("its sequences are behind its rows, as after a cut-over by logical replication")]
    Sequences,
}

/// Returns `true` if a sequence would return a number that a row already has.
pub(super) async fn has_lagging_sequences(client: &Client, schema: &str) -> Result<bool, Error> {
    client.query_typed_one(&in_schema(LAGGING_SEQUENCES, schema), &[]).await?.try_get(0)
}
