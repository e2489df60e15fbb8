//! Checks whether a PostgreSQL server is suitable for a store.

use std::time::Duration;

use meshwork_actors::store::postgres::{PostgresOptions, ServerActivity, ServerFacts};

use crate::setup::finding::{Finding, Severity};

/// The oldest major version of PostgreSQL that is supported.
const MAJOR_MIN: i32 = 13;

/// The number of connections that a node needs besides those for its handlers' transactions.
const OWN_CONNECTIONS: usize = 3;

/// The minimum number of connections that a node needs to start: one for jobs and one for leases.
const START_CONNECTIONS: i64 = 2;

/// The age, in transactions, at which an open PostgreSQL snapshot gets a warning. An open snapshot
/// keeps vacuum from removing old row versions, which claims then have to skip. A busy node leaves
/// several such versions per transaction.
const SNAPSHOT_TRANSACTIONS_MAX: i32 = 50_000;

/// The time after which an open PostgreSQL snapshot gets a warning. Holding one this long is rarely
/// intentional.
const SNAPSHOT_AGE_MAX: Duration = Duration::from_secs(600);

/// Returns the findings about a server. An error among them means that no node can use the server.
pub(super) fn judge(options: &PostgresOptions, facts: &ServerFacts) -> Vec<Finding> {
    let ServerFacts { version, encoding, .. } = facts;
    let mut found = vec![clock(facts.clock_offset)];
    let mut note = |severity: Severity, text: &str| found.push(severity.of("store", text));
    if facts.major < MAJOR_MIN {
        let text = format!("{options}: version {version} is too old; use {MAJOR_MIN} or later");
        note(Severity::Error, &text);
    } else {
        note(Severity::Ok, &format!("{options}: version {version}"));
    }
    if encoding == "SQL_ASCII" {
        note(
            Severity::Warning,
            "the database has the encoding SQL_ASCII, so other programs can enqueue text that is not \
             valid UTF-8; prefer a database that was created with ENCODING 'UTF8'",
        );
    } else if encoding != "UTF8" && facts.store_id.is_some() {
        let text = format!(
            "the database has the encoding {encoding}; the existing tables keep working, but text \
             outside that encoding cannot be enqueued or returned by a job; prefer a database that \
             was created with ENCODING 'UTF8'"
        );
        note(Severity::Warning, &text);
    } else if encoding != "UTF8" {
        let text = format!(
            "the database has the encoding {encoding}, but jobs can contain any Unicode text; use a \
             database that was created with ENCODING 'UTF8'"
        );
        note(Severity::Error, &text);
    }
    if facts.is_standby {
        let text = format!("{options} is a read-only standby; connect to the primary server");
        note(Severity::Error, &text);
        return found;
    }
    if facts.is_read_only {
        let text = format!("{options} is read-only; turn default_transaction_read_only off");
        note(Severity::Error, &text);
    }
    if facts.is_pooled {
        note(
            Severity::Ok,
            "connections go through a pooler, so nodes do not use LISTEN; one node for each set of \
             handlers polls every 100 ms for jobs from SQL and from transactions",
        );
    }
    if !facts.is_durable {
        note(
            Severity::Warning,
            "a database crash may lose accepted jobs; turn fsync and synchronous_commit on",
        );
    }
    if !facts.has_autovacuum {
        note(
            Severity::Warning,
            "autovacuum is off for the job tables, so they grow and claims slow down; turn autovacuum \
             and track_counts on, and reset autovacuum_enabled on the tables",
        );
    }
    match &facts.activity {
        None => note(
            Severity::Ok,
            "the role cannot read the statistics views, so connections, standbys and snapshots were \
             not checked",
        ),
        Some(activity) => {
            // Skip this check behind a pooler, whose connections to the server are shared and count
            // as used even when idle.
            let connections = connections(options, activity).filter(|_| !facts.is_pooled);
            found.extend(
                [connections, replication(activity), snapshot(activity)].into_iter().flatten(),
            );
        }
    }
    found
}

fn clock(offset: Duration) -> Finding {
    match offset.as_secs() {
        0 => Severity::Ok.of("clock", "this machine's clock is within a second of the database's"),
        off => Severity::Warning.of(
            "clock",
            format!(
                "this machine's clock differs by {off} s from the database's clock, which decides \
                 when jobs are due; run NTP on both"
            ),
        ),
    }
}

/// Checks the number of free connections. It is an error if there are too few for a node to start.
/// A smaller shortage is only a warning, because the node may be running and holding its
/// connections already.
fn connections(options: &PostgresOptions, activity: &ServerActivity) -> Option<Finding> {
    let ServerActivity { free_connections, connection_limit, .. } = activity;
    if *free_connections < START_CONNECTIONS {
        let text = format!(
            "too few connections are free ({free_connections}): a node cannot start with fewer than \
             {START_CONNECTIONS}, and needs {OWN_CONNECTIONS}; raise {connection_limit}"
        );
        return Some(Severity::Error.of("store", text));
    }
    let transactions = options.connections;
    let is_enough = usize::try_from(*free_connections)
        .is_ok_and(|free| free >= OWN_CONNECTIONS.saturating_add(transactions));
    let text = format!(
        "only {free_connections} connections are free, but a node needs {OWN_CONNECTIONS} and up to \
         {transactions} more for its handlers' transactions; raise {connection_limit}"
    );
    (!is_enough).then(|| Severity::Warning.of("store", text))
}

fn replication(activity: &ServerActivity) -> Option<Finding> {
    let ServerActivity { synchronous_needed: needed, synchronous_connected: connected, .. } =
        activity;
    if connected < needed {
        let text = format!(
            "commits hang, because only {connected} of the {needed} required synchronous standbys \
             are connected; start a standby, or change synchronous_standby_names"
        );
        return Some(Severity::Error.of("store", text));
    }
    let text = match (needed, activity.standbys) {
        (0, 0) => return None,
        (0, _) => {
            "replication is asynchronous, so a failover can lose the latest accepted jobs and run \
             the latest finished jobs again; synchronous_standby_names with synchronous_commit on \
             prevents this"
        }
        _ => "commits wait for a synchronous standby, so a failover to it loses no accepted job",
    };
    Some(Severity::Ok.of("store", text))
}

fn snapshot(activity: &ServerActivity) -> Option<Finding> {
    let old = activity.snapshots.iter().find(|snapshot| {
        snapshot.transactions >= SNAPSHOT_TRANSACTIONS_MAX || snapshot.open_for >= SNAPSHOT_AGE_MAX
    })?;
    let age = if old.open_for >= SNAPSHOT_AGE_MAX {
        format!("{} minutes", old.open_for.as_secs() / 60)
    } else {
        format!("{} transactions", old.transactions)
    };
    let text = format!(
        "{} holds a snapshot that is {age} old, so vacuum cannot clean the job tables and claims \
         slow down; end it",
        old.holder
    );
    Some(Severity::Warning.of("store", text))
}
