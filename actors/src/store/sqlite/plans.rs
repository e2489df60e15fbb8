//! Tests the query plans of frequent statements: each must use its intended index, whatever the
//! table size.

use super::actors::timers::OF_ACTOR;
use super::actors::turns::{FIND, LINE};
use super::connection::Connection;
use super::file::open::{SqliteOptions, open};
use super::flows::compensation::{END_WAITS, FIRST_WAIT};
use super::flows::family::{FINISHED, REPORT};
use super::flows::holds::{IS_HELD, POSITIONS, UNDOER};
use super::flows::mailbox::{OPEN_WAITS, READY};
use super::flows::resume::{CHILDREN, DEADLINE, SIGNALS};
use super::flows::signals::{COUNT_UNREAD, IS_READ, SENT};
use super::inspect::actors::{MESSAGES, SERIAL_KEY, STATE_KEYS};
use super::inspect::search::{
    self, ACCEPTED, BODY, LATER, QUEUED, SET_ASIDE, SET_ASIDE_OLDEST_FIRST, TENANT_JOBS,
    TENANT_SET_ASIDE,
};
use super::inspect::waits::WAITS;
use super::jobs::attempts::{
    DEAD_LETTER, GIVE_UP, MAY_START, RELEASE_IF_PAUSED, RETRY, RUNNING, SNOOZE, START, SUCCEED,
    UNSTART,
};
use super::jobs::claims::{CLAIM, CLAIM_STARTED, HANDLERS_LATER, PROMOTE};
use super::jobs::debounce::{FINISHED_WITH, WAITING_FOR};
use super::jobs::due::{LEVEL, LOWEST, NEXT_HANDLER, OF_TENANT, TENANT};
use super::jobs::expiry::EXPIRED;
use super::jobs::insert::HOLDER;
use super::jobs::lookup::LOOKUP;
use super::jobs::polls::{NEXT_DUE, UNSERVED};
use super::jobs::prerequisites::{AWAITED_BY, MAKE_DUE, NOTE_END, PREREQUISITES};
use super::jobs::queues::OF_SET;
use super::jobs::retention::{ENDED, OLD};
use super::jobs::retry::{CANDIDATE, DEPENDANTS, EDGES};
use super::jobs::rows::{BY_ID, BY_SEQ};
use super::jobs::serial_keys::{FOLLOW, FOLLOW_JOB, IS_BEHIND, STEP_BACK};
use super::jobs::settle::ANY_BEHIND;
use super::jobs::transfer::{MOVE_CLAIM, RELEASE};
use super::limits::gates::{
    FORGET_BUCKETS, HELD_NAMES, LAST_PARKED, NAMES, NEXT_RESUMING, PARKED_AFTER, PARKED_BELOW,
    PARKED_JOBS, RESUMING, RESUMING_LEVEL, WAKES,
};
use super::nodes::leases::{CANCELLING, CLAIMS_OF};
use super::nodes::recovery::{HELD, REQUEUE};

fn plan(connection: &Connection, sql: &str) -> Vec<String> {
    let mut statement = connection.prepare(&format!("EXPLAIN QUERY PLAN {sql}")).unwrap();
    let nulls = vec![rusqlite::types::Null; statement.parameter_count()];
    let rows = statement.query_map(rusqlite::params_from_iter(nulls), |row| row.get(3)).unwrap();
    rows.map(Result::unwrap).collect()
}

#[test]
fn statements_use_their_index_and_avoid_unbounded_sorts() {
    let folder = tempfile::tempdir().unwrap();
    let (connection, ..) = open(&folder.path().join("jobs.db"), &SqliteOptions::default()).unwrap();
    let by_id = [
        "SEARCH job_states USING INTEGER PRIMARY KEY (rowid=?)",
        "SCALAR SUBQUERY 1",
        "SEARCH jobs USING COVERING INDEX sqlite_autoindex_jobs_1 (id=?)",
    ];
    let set = "SEARCH h USING PRIMARY KEY (digest=?)";
    let by_seq = "SEARCH job_states USING INTEGER PRIMARY KEY (rowid=?)";
    let due = "SEARCH s USING COVERING INDEX due (handler=?)";
    let of_tenant = "SEARCH job_states USING COVERING INDEX due_of \
                     (handler=? AND affinity=? AND priority=? AND tenant=?)";
    let held = "SEARCH s USING INDEX held (owner=?)";
    let body = "SEARCH j USING INTEGER PRIMARY KEY (rowid=?)";
    let ended = "SEARCH e USING INTEGER PRIMARY KEY (rowid=?)";
    let paused = "SEARCH p USING PRIMARY KEY (queue=?)";
    let served = "SEARCH r USING INTEGER PRIMARY KEY (rowid=?)";
    let next = "SEARCH s USING COVERING INDEX serial_keys (tenant=? AND serial_key=?)";
    let listed = |first| vec![first, "SEARCH h USING INTEGER PRIMARY KEY (rowid=?)"];
    let plans = [
        (NEXT_HANDLER, vec!["SEARCH job_states USING COVERING INDEX due (handler>?)"]),
        (LEVEL.1, vec!["SEARCH job_states USING COVERING INDEX due (handler=? AND priority<?)"]),
        (LOWEST.1, vec!["SEARCH job_states USING COVERING INDEX due (handler=? AND priority>?)"]),
        (
            TENANT.1,
            vec![
                "SEARCH job_states USING COVERING INDEX due (handler=? AND priority=? AND tenant>?)",
            ],
        ),
        (OF_TENANT.0, vec![of_tenant]),
        (
            OF_TENANT.1,
            vec![
                "SEARCH job_states USING COVERING INDEX due (handler=? AND priority=? AND tenant=?)",
            ],
        ),
        (BY_SEQ, vec!["SEARCH s USING INTEGER PRIMARY KEY (rowid=?)", body]),
        (CLAIM, vec![by_seq, "LIST SUBQUERY 1", "SCAN json_each VIRTUAL TABLE INDEX 1:"]),
        (CLAIM_STARTED, vec![by_seq]),
        (
            HANDLERS_LATER,
            vec![
                set,
                "CORRELATED SCALAR SUBQUERY 1",
                "SEARCH s USING COVERING INDEX later (handler=? AND due_by=? AND due_ms<?)",
                "CORRELATED SCALAR SUBQUERY 2",
                "SEARCH s USING COVERING INDEX later (handler=? AND due_by=? AND due_ms<?)",
            ],
        ),
        (
            PROMOTE,
            vec![
                by_seq,
                "LIST SUBQUERY 1",
                "SEARCH job_states USING COVERING INDEX later (handler=? AND due_by=? AND due_ms<?)",
            ],
        ),
        (
            EXPIRED,
            vec!["SEARCH job_states USING COVERING INDEX expiring (expires_by=? AND expires_ms<?)"],
        ),
        (ANY_BEHIND, vec!["SEARCH job_states USING COVERING INDEX behind (due_by>?)"]),
        (FOLLOW, vec![by_seq, "SCALAR SUBQUERY 1", ended, next]),
        (FOLLOW_JOB, vec![by_seq, "SCALAR SUBQUERY 2", ended, "SCALAR SUBQUERY 1", by_id[2], next]),
        (
            BY_ID,
            vec![
                "SEARCH j USING INDEX sqlite_autoindex_jobs_1 (id=?)",
                "SEARCH s USING INTEGER PRIMARY KEY (rowid=?)",
            ],
        ),
        (
            HOLDER,
            vec![
                "SEARCH s USING INDEX unique_keys (unique_of=? AND tenant=? AND unique_key=?)",
                body,
            ],
        ),
        (
            IS_BEHIND,
            vec!["SEARCH job_states USING COVERING INDEX serial_keys (tenant=? AND serial_key=?)"],
        ),
        (MAY_START, by_id.to_vec()),
        (START, vec!["SCAN e VIRTUAL TABLE INDEX 1:", by_seq]),
        (
            RELEASE_IF_PAUSED,
            [
                &by_id[..],
                &[
                    "CORRELATED SCALAR SUBQUERY 2",
                    "SEARCH h USING INTEGER PRIMARY KEY (rowid=?)",
                    paused,
                ],
            ]
            .concat(),
        ),
        (UNSTART, by_id.to_vec()),
        (SUCCEED, by_id.to_vec()),
        (RETRY, by_id.to_vec()),
        (GIVE_UP, by_id.to_vec()),
        (
            SNOOZE,
            vec![
                by_id[0],
                "SCALAR SUBQUERY 2",
                by_id[2],
                "CORRELATED SCALAR SUBQUERY 1",
                "SEARCH meshwork_steps USING COVERING INDEX meshwork_changed_steps (job=?)",
            ],
        ),
        (DEAD_LETTER, by_id.to_vec()),
        (REQUEUE, vec![by_seq]),
        (RUNNING, by_id.to_vec()),
        (ACCEPTED, listed("SEARCH s USING INTEGER PRIMARY KEY (rowid<?)")),
        (SET_ASIDE, listed("SEARCH s USING INDEX set_aside (seq<?)")),
        (
            TENANT_SET_ASIDE,
            listed("SEARCH s USING INDEX meshwork_tenant_set_aside (tenant=? AND rowid<?)"),
        ),
        (SET_ASIDE_OLDEST_FIRST, listed("SEARCH s USING INDEX set_aside (seq>?)")),
        (
            LATER[0],
            listed("SEARCH s USING INDEX later (handler=? AND due_by=? AND due_ms=? AND rowid<?)"),
        ),
        (
            LATER[1],
            listed("SEARCH s USING INDEX later (handler=? AND due_by=? AND due_ms>? AND due_ms<?)"),
        ),
        (
            QUEUED[0],
            listed(
                "SEARCH s USING INDEX due (handler=? AND priority=? AND tenant=? AND due_ms=? AND rowid<?)",
            ),
        ),
        (
            QUEUED[1],
            listed("SEARCH s USING INDEX due (handler=? AND priority=? AND tenant=? AND due_ms<?)"),
        ),
        (QUEUED[2], listed("SEARCH s USING INDEX due (handler=? AND priority=? AND tenant<?)")),
        (QUEUED[3], listed("SEARCH s USING INDEX due (handler=? AND priority>?)")),
        // Sorting is fine here, because nodes hold few jobs regardless of the backlog.
        (
            search::HELD,
            [listed("SCAN s USING INDEX held"), vec!["USE TEMP B-TREE FOR ORDER BY"]].concat(),
        ),
        (
            OLD,
            vec![
                "SEARCH job_states USING INDEX ended (state=? AND is_message=? AND finished_ms>? AND finished_ms<?)",
                "CORRELATED SCALAR SUBQUERY 1",
                "SEARCH p USING COVERING INDEX awaited_by (awaited=?)",
                "SEARCH w USING INTEGER PRIMARY KEY (rowid=?)",
                "CORRELATED SCALAR SUBQUERY 2",
                "SEARCH j USING COVERING INDEX sqlite_autoindex_jobs_1 (id=?)",
                "SEARCH p USING INTEGER PRIMARY KEY (rowid=?)",
                "CORRELATED SCALAR SUBQUERY 3",
                "SEARCH m USING INDEX meshwork_children (child=?)",
                "SEARCH p USING INTEGER PRIMARY KEY (rowid=?)",
                "CORRELATED SCALAR SUBQUERY 4",
                "SEARCH e USING PRIMARY KEY (job=?)",
                "SEARCH p USING INTEGER PRIMARY KEY (rowid=?)",
                "CORRELATED SCALAR SUBQUERY 5",
                "SEARCH d USING INTEGER PRIMARY KEY (rowid=?)",
            ],
        ),
        (AWAITED_BY, vec![ended, "SEARCH p USING INDEX awaited_by (awaited=? AND has_ended=?)"]),
        (NOTE_END, vec!["SEARCH prerequisites USING PRIMARY KEY (job=? AND nth=?)"]),
        (
            MAKE_DUE,
            vec![
                by_seq,
                "SCALAR SUBQUERY 1",
                "SEARCH prerequisites USING COVERING INDEX not_ended (job=?)",
            ],
        ),
        (
            PREREQUISITES,
            vec![
                "SEARCH w USING COVERING INDEX sqlite_autoindex_jobs_1 (id=?)",
                "SEARCH p USING PRIMARY KEY (job=? AND nth>?)",
                "SEARCH s USING INTEGER PRIMARY KEY (rowid=?)",
                body,
            ],
        ),
        (
            HELD_NAMES,
            vec!["SCAN s USING INDEX held", "SEARCH h USING INTEGER PRIMARY KEY (rowid=?)"],
        ),
        (MOVE_CLAIM, by_id.to_vec()),
        (RELEASE, by_id.to_vec()),
        (
            HELD,
            vec![
                held,
                body,
                "CORRELATED SCALAR SUBQUERY 1",
                "SEARCH meshwork_steps USING COVERING INDEX meshwork_changed_steps (job=?)",
            ],
        ),
        (CANCELLING, vec!["SEARCH s USING INDEX cancelling (owner=?)", body]),
        (CLAIMS_OF, vec![held, body]),
        (
            LOOKUP,
            vec![
                "SEARCH j USING COVERING INDEX sqlite_autoindex_jobs_1 (id=?)",
                "SEARCH s USING INTEGER PRIMARY KEY (rowid=?)",
            ],
        ),
        (
            NEXT_DUE,
            vec![
                "SEARCH n USING INDEX sqlite_autoindex_nodes_1 (id=?)",
                set,
                "SEARCH k USING INTEGER PRIMARY KEY (rowid=?)",
                "CORRELATED SCALAR SUBQUERY 5",
                paused,
                "CORRELATED SCALAR SUBQUERY 6",
                served,
                "CORRELATED SCALAR SUBQUERY 1",
                "SEARCH s USING COVERING INDEX later (handler=? AND due_by=?)",
                "CORRELATED SCALAR SUBQUERY 2",
                "SEARCH s USING COVERING INDEX later (handler=? AND due_by=?)",
                "CORRELATED SCALAR SUBQUERY 3",
                due,
                "CORRELATED SCALAR SUBQUERY 4",
                "SEARCH w USING COVERING INDEX waking (handler=?)",
            ],
        ),
        (
            OF_SET,
            vec![
                "SEARCH s USING PRIMARY KEY (digest=?)",
                "SEARCH h USING INTEGER PRIMARY KEY (rowid=?)",
                "CORRELATED SCALAR SUBQUERY 1",
                paused,
                "CORRELATED SCALAR SUBQUERY 2",
                served,
                "SEARCH b USING COVERING INDEX sqlite_autoindex_handlers_1 (name=? AND queue=?)",
            ],
        ),
    ];
    let planned = plans.into_iter().map(|(sql, expected)| (sql, plan(&connection, sql), expected));
    let others: Vec<_> = planned.filter(|(_, plan, expected)| plan != expected).collect();
    assert!(others.is_empty(), "statements, their plans, and what these should be: {others:#?}");
}

#[test]
fn inspection_and_poll_queries_scan_only_the_tables_of_nodes_and_handlers() {
    let folder = tempfile::tempdir().unwrap();
    let (connection, ..) = open(&folder.path().join("jobs.db"), &SqliteOptions::default()).unwrap();
    for (sql, scanned) in [
        (CANDIDATE, vec![]),
        (EDGES, vec![]),
        (ENDED, vec![]),
        (LINE, vec![]),
        (FIND, vec![]),
        (OF_ACTOR, vec![]),
        (STATE_KEYS, vec![]),
        (SERIAL_KEY, vec![]),
        (MESSAGES, vec![]),
        (STEP_BACK, vec![]),
        (FINISHED_WITH, vec![]),
        (WAITING_FOR, vec![]),
        (NAMES, vec![]),
        (TENANT_JOBS, vec![]),
        (NEXT_RESUMING, vec![]),
        (RESUMING_LEVEL, vec![]),
        (RESUMING, vec![]),
        (WAKES, vec![]),
        (PARKED_JOBS, vec![]),
        (PARKED_AFTER, vec![]),
        (PARKED_BELOW, vec![]),
        (LAST_PARKED, vec![]),
        (FORGET_BUCKETS, vec![]),
        (DEPENDANTS, vec![]),
        (BODY, vec![]),
        (search::DEPENDANTS, vec![]),
        (WAITS, vec!["n", "n"]),
        (UNSERVED, vec!["h", "json_each", "json_each"]),
    ] {
        let plan = plan(&connection, sql);
        let scans = plan.iter().filter_map(|step| step.strip_prefix("SCAN ")?.split(' ').next());
        assert_eq!(scans.collect::<Vec<_>>(), scanned, "{plan:#?}");
        assert!(!plan.iter().any(|step| step.contains("TEMP B-TREE")), "{plan:#?}");
    }
}

#[test]
fn flow_queries_use_an_index_instead_of_scanning_the_flow_history() {
    let folder = tempfile::tempdir().unwrap();
    let (connection, ..) = open(&folder.path().join("jobs.db"), &SqliteOptions::default()).unwrap();
    for (sql, search) in [
        (SENT, "meshwork_keyed_signals (address=?)"),
        (IS_READ, "meshwork_signal_ids (job=? AND id=?"),
        (COUNT_UNREAD, "meshwork_unread_signals (job=?)"),
        (READY, "meshwork_mailboxes (job=? AND source=? AND is_read=?)"),
        (OPEN_WAITS, "meshwork_open_waits (job=? AND token=?)"),
        (FINISHED, "meshwork_mailboxes (job=? AND source>? AND source<?)"),
        (SIGNALS, "meshwork_mailboxes (job=? AND source=? AND is_read=?)"),
        (CHILDREN, "meshwork_mailboxes (job=? AND source=?)"),
        (DEADLINE, "(job=? AND name=?)"),
        (REPORT, "(child=?)"),
        (IS_HELD, "meshwork_held_keys (tenant=? AND serial_key=?)"),
        (POSITIONS, "serial_keys (tenant=? AND serial_key=?)"),
        (UNDOER, "meshwork_undoer_keys (tenant=? AND serial_key=?)"),
        (FIRST_WAIT, "PRIMARY KEY (flow=?)"),
        (END_WAITS, "meshwork_undo_awaited (job=?)"),
    ] {
        let plan = plan(&connection, sql).join("\n").replace("SCAN CONSTANT ROW", "");
        assert!(plan.contains(search), "{sql}\n{plan}");
        assert!(!plan.contains("SCAN") && !plan.contains("TEMP B-TREE"), "{sql}\n{plan}");
    }
}
