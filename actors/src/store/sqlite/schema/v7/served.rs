//! The table that lists a node's queues, if the node serves only some of them.

pub(super) const SCHEMA: &str = "
-- The sets of handlers that serve only some queues. `queues` has their names, each between two spaces.
CREATE TABLE set_queues (
    digest INTEGER PRIMARY KEY,
    queues TEXT NOT NULL
) STRICT;
";
