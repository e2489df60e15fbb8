//! The PostgreSQL schema: one migration of the tables per version, and the current functions.
//!
//! All objects are in one schema, so an application can keep its own tables in the same database.
//! The SQL calls it `meshwork`, and [`in_schema`] substitutes another name and expands the
//! [constants]. `jobs` holds the data of each job that rarely or never changes. `job_states` is narrow
//! and holds the mutable state under the same `id`, until the row moves to `successes`.
//!
//! The files in `migrations` change tables and data. The effect of a released migration must not
//! change. The files in `functions` define each function, type, trigger and view once, in its
//! current form. They run at the end of the newest migration, so changing them after a release
//! requires a new migration. The files in `upgrade` run before and after every migration, and
//! handle leases, locks, owners and privileges. `transitions.sql` defines the changes of a job's state that
//! functions and statements share.
//!
//! A node works only on its own schema version, so a migration refuses to run while a node holds a
//! lease. Applications keep running, so the functions and views that they use keep their object ids.

mod constants;
mod encodings;
mod transitions;

use super::options::SCHEMA_DEFAULT;

/// The scripts that lead from one schema version to the next.
pub type Migration = &'static [&'static str];

/// The migrations of this version, in order. `store.version` is the number that have been applied.
pub const MIGRATIONS: &[Migration] = &[
    &[include_str!("migrations/1.sql")],
    &[include_str!("migrations/2.sql")],
    &[include_str!("migrations/3.sql")],
    &[include_str!("migrations/4_indexes.sql"), include_str!("migrations/4.sql")],
    &[include_str!("migrations/5.sql")],
    &[
        include_str!("migrations/6.sql"),
        // The order matters: a type or a `LANGUAGE sql` function must be defined after
        // everything that it refers to.
        include_str!("functions/before.sql"),
        include_str!("functions/clock.sql"),
        include_str!("functions/restore.sql"),
        include_str!("functions/views.sql"),
        include_str!("functions/actors/receipts.sql"),
        include_str!("functions/jobs/queues.sql"),
        include_str!("functions/locks.sql"),
        include_str!("functions/caller.sql"),
        include_str!("functions/nodes/leases.sql"),
        include_str!("functions/flows/steps.sql"),
        include_str!("functions/limits/rules.sql"),
        include_str!("functions/limits/pauses.sql"),
        include_str!("functions/limits/held.sql"),
        include_str!("functions/limits/gates.sql"),
        include_str!("functions/jobs/defaults.sql"),
        include_str!("functions/jobs/expiry.sql"),
        include_str!("functions/jobs/insert.sql"),
        include_str!("functions/jobs/attempts.sql"),
        include_str!("functions/jobs/transfer.sql"),
        include_str!("functions/jobs/due.sql"),
        include_str!("functions/jobs/floors.sql"),
        include_str!("functions/jobs/turns.sql"),
        include_str!("functions/limits/backlogs.sql"),
        include_str!("functions/limits/parking.sql"),
        include_str!("functions/limits/savings.sql"),
        include_str!("functions/limits/unparking.sql"),
        include_str!("functions/jobs/claims.sql"),
        include_str!("functions/limits/rivals.sql"),
        include_str!("functions/limits/admission.sql"),
        include_str!("functions/limits/resuming.sql"),
        include_str!("functions/jobs/affinity.sql"),
        include_str!("functions/jobs/prerequisites.sql"),
        include_str!("functions/jobs/serial_keys.sql"),
        include_str!("functions/jobs/settle.sql"),
        include_str!("functions/flows/mailbox.sql"),
        include_str!("functions/flows/signals.sql"),
        include_str!("functions/flows/serializable_signals.sql"),
        include_str!("functions/flows/successors.sql"),
        include_str!("functions/flows/family.sql"),
        include_str!("functions/jobs/failures.sql"),
        include_str!("functions/flows/compensation.sql"),
        include_str!("functions/flows/runs.sql"),
        include_str!("functions/flows/wake.sql"),
        include_str!("functions/jobs/serial_chunks.sql"),
        include_str!("functions/actors/timers.sql"),
        include_str!("functions/actors/turns/open.sql"),
        include_str!("functions/actors/turns/effects.sql"),
        include_str!("functions/actors/turns/close.sql"),
        include_str!("functions/jobs/debounce.sql"),
        include_str!("functions/post.sql"),
        include_str!("functions/exchange.sql"),
        include_str!("functions/solo.sql"),
        include_str!("functions/jobs/polls.sql"),
        include_str!("functions/jobs/waits.sql"),
        include_str!("functions/nodes/relay.sql"),
        include_str!("functions/nodes/subscribers.sql"),
        include_str!("functions/jobs/output.sql"),
        include_str!("functions/jobs/unique.sql"),
        include_str!("functions/jobs/enqueue.sql"),
        include_str!("functions/jobs/announce.sql"),
        include_str!("functions/jobs/enqueue_json.sql"),
        include_str!("functions/after.sql"),
    ],
];

/// Adapts the store's own SQL to `schema`, which needs no quoting. User data is never part of `sql`.
pub(super) fn in_schema(sql: &str, schema: &str) -> String {
    let sql = constants::expand(sql);
    if schema == SCHEMA_DEFAULT { sql } else { sql.replace(SCHEMA_DEFAULT, schema) }
}
