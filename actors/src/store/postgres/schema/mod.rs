//! The PostgreSQL schema, as one migration per version. A released migration is never edited.
//!
//! All objects are in one schema, so an application can keep its own tables in the same database.
//! The SQL calls it `meshwork`, and [`in_schema`] substitutes another name. `jobs` is append-only
//! and holds each job's immutable data. `job_states` is narrow and holds the mutable state under
//! the same `id`. Operators and other programs read the view `meshwork.job`.
//!
//! The `state` column holds the number of a [`JobState`](meshwork_protocol::job::JobState), with
//! one exception: a running job has state 2 (claimed) and a value in `started`. Starting a job
//! therefore changes no indexed column, and PostgreSQL does not have to update any index.
//!
//! After version 2, a migration only adds, so that nodes of the previous release keep working
//! while it is applied. A function whose parameters change gets a new name or overload. An index on
//! an existing table is a [`Migration::Index`]. A migration that does break older nodes raises
//! `store.oldest`, which makes them stop.

mod v1 {
    pub(super) mod functions;
    pub(super) mod tables;
}

mod v2 {
    pub(super) mod admission;
    pub(super) mod affinity;
    pub(super) mod census;
    pub(super) mod changes;
    pub(super) mod claims;
    pub(super) mod debounce;
    pub(super) mod defaults;
    pub(super) mod enqueue;
    pub(super) mod enqueue_json;
    pub(super) mod gates;
    pub(super) mod inserts;
    pub(super) mod limits;
    pub(super) mod nodes;
    pub(super) mod operator;
    pub(super) mod parking;
    pub(super) mod requests;
    pub(super) mod schedules;
    pub(super) mod search;
    pub(super) mod served;
    pub(super) mod steps;
    pub(super) mod tables;
}

use std::borrow::Cow;

use super::options::SCHEMA_DEFAULT;

/// One step from a schema version to the next.
#[derive(Clone, Copy, Debug)]
pub enum Migration {
    /// Scripts that run in a transaction.
    Scripts(&'static [&'static str]),
    /// An index that is built without blocking writes.
    Index {
        /// The name of the index.
        name: &'static str,
        /// What follows `ON` in its definition.
        on: &'static str,
    },
}

/// The migrations of this version, in order. `store.version` is the number that have been applied.
pub const MIGRATIONS: &[Migration] = &[
    Migration::Scripts(&[v1::tables::TABLES, v1::functions::SETTLE, v1::functions::ENQUEUE]),
    Migration::Scripts(&[
        v2::tables::TABLES,
        v2::operator::OPERATOR,
        v2::steps::STEPS,
        v2::limits::LIMITS,
        v2::served::SERVED,
        v2::nodes::NODES,
        v2::affinity::COLUMN,
        v2::tables::CALLER,
        v2::defaults::DEFAULTS,
        v2::inserts::INSERTS,
        v2::changes::CHANGES,
        v2::schedules::SCHEDULES,
        v2::census::CENSUS,
        v2::search::SEARCH,
        v2::gates::GATES,
        v2::parking::PARKING,
        v2::claims::CLAIMS,
        v2::admission::ADMISSION,
        v2::affinity::AFFINITY,
        v2::requests::REQUESTS,
        v2::debounce::DEBOUNCE,
        v2::enqueue::ENQUEUE,
        v2::enqueue_json::ENQUEUE_JSON,
    ]),
];

/// Adapts the store's own SQL to `schema`, which needs no quoting. User data is never part of `sql`.
pub(super) fn in_schema<'a>(sql: &'a str, schema: &str) -> Cow<'a, str> {
    if schema == SCHEMA_DEFAULT { sql.into() } else { sql.replace(SCHEMA_DEFAULT, schema).into() }
}

#[cfg(test)]
mod tests {
    use meshwork_protocol::limits::{
        ANNOUNCE_EVERY, ARGUMENT_BYTES_MAX, KEY_BYTES_MAX, NAME_BYTES_MAX,
    };
    use meshwork_protocol::store::limits::{
        ATTEMPT_ERRORS_MAX, EXPIRE_MAX, LATE_PER_JOB, LATE_TENANTS_MAX, LISTED_TENANTS_MAX,
        PROMOTE_MAX, SETTLE_MAX,
    };

    use super::v2::search::SEARCH;
    use super::v2::{changes::CHANGES, claims::CLAIMS, enqueue::ENQUEUE, requests::REQUESTS};

    #[test]
    fn sql_has_the_bounds_of_the_protocol() {
        for (sql, bound) in [
            (ENQUEUE, format!("octet_length(enqueue.arguments) > {ARGUMENT_BYTES_MAX}")),
            (ENQUEUE, format!(") > {KEY_BYTES_MAX}")),
            (ENQUEUE, format!("octet_length(name) > {NAME_BYTES_MAX}")),
            (ENQUEUE, format!("announced_ms)) >= {}", ANNOUNCE_EVERY.as_millis())),
            (CHANGES, format!("LIMIT 1 OFFSET {ATTEMPT_ERRORS_MAX}")),
            (CLAIMS, format!("{PROMOTE_MAX} / count(*)")),
            (SEARCH, format!("late < greatest({LATE_TENANTS_MAX}, {LATE_PER_JOB} * most)")),
            (REQUESTS, format!("r.tenant LIMIT {LISTED_TENANTS_MAX}")),
            (REQUESTS, format!("s.expires_ms LIMIT {EXPIRE_MAX}")),
            (REQUESTS, format!("settle(unsettled, {SETTLE_MAX})")),
        ] {
            assert!(sql.contains(&bound), "{bound}");
        }
    }
}
