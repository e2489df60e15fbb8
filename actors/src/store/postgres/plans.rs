//! The plans of the statements that a busy store runs: each must find its rows by the key or index that is meant for
//! it, and sort nothing that grows, whatever is in the tables and whatever the server has counted there.
#![cfg(feature = "server-tests")]

use std::collections::BTreeSet;

use meshwork_protocol::job::JobState;
use meshwork_protocol::store::{JobFilter, ListJobs};
use meshwork_test_support::postgres::Server;
use tokio_postgres::{Client, SimpleQueryMessage};

use super::PostgresOptions;
use super::claims::{CLAIM, JOBS, LEVEL, LEVELS, LOWEST, OWNER, PROMOTE, SET_ASIDE, TENANTS};
use super::inserts::IN_THE_WAY;
use super::leases::{CANCELLING, HELD, RENEW, REQUEUE};
use super::place::Place;
use super::queues::LIST;
use super::reads::{CLAIMS_OF, LOOKUP, NEXT_DUE, PREREQUISITES, Read, UNSERVED};
use super::relations::ARRIVE;
use super::settle::{EXPIRE, IS_UNTIDY};
use super::statements::{
    CANCEL, FINISH, FORGET_ERRORS, HAND_ON, HOLD_BACK, INSERT_ASKING, INSERT_ASKING_JOBS,
    INSERT_JOBS, INSERT_STATES, LIVE, NOTE_ERRORS, NOTE_PROGRESS, PRUNE, RELEASE, REPLAY, START,
    UNSTART, WHOLE,
};

/// Jobs that ask for nothing, so that the server counts none that do.
const PLAIN: &str = "
    INSERT INTO meshwork.jobs
        (id, handler, arguments, tenant, priority, max_attempts, pinned, origin, enqueued_ms)
        SELECT md5('plain' || n)::uuid, 'f', '1', 't', 0, 1, false, 'a', 0 FROM generate_series(1, 30000) n;
    INSERT INTO meshwork.job_states (id, due_ms, token, affinity, handler, priority, state, due_by, tenant)
        SELECT md5('plain' || n)::uuid, n, 1, 1, 1, 0, CASE n % 2 WHEN 0 THEN 1 ELSE 4 END, 1, 't'
        FROM generate_series(1, 30000) n;
    ANALYZE";
/// Rows in every state, many that wait or have ended and few that are claimed, of jobs that ask for everything.
const ROWS: &str = "
    INSERT INTO meshwork.nodes (id, generation, reaped, handlers) VALUES ('a', 1, false, 7);
    INSERT INTO meshwork.handlers (name) VALUES ('f'), ('g');
    INSERT INTO meshwork.handler_sets VALUES (7, 1), (7, 2);
    INSERT INTO meshwork.jobs
        (id, handler, arguments, tenant, priority, max_attempts, pinned, origin, enqueued_ms)
        SELECT md5(n::text)::uuid, 'f', '1', 't', 0, 1, false, 'a', 0 FROM generate_series(1, 30000) n;
    INSERT INTO meshwork.job_states (
        id, due_ms, token, affinity, handler, owner, priority, state, due_by, tenant, expires_by, expires_ms,
        unique_of, unique_key, serial_key, awaited, finished_ms
    )
        SELECT md5(n::text)::uuid, n, 1, 1, 1, CASE state WHEN 2 THEN 1 END, 0, state, 1, 't',
            1, 9000000000000, 'f', n, n / 10, true, CASE state WHEN 4 THEN n END
        FROM generate_series(1, 30000) n, LATERAL (
            SELECT CASE WHEN n % 3000 = 0 THEN 2 WHEN n % 3 = 0 THEN 1 WHEN n % 3 = 1 THEN 5 ELSE 4 END AS state
        ) s;
    INSERT INTO meshwork.prerequisites (job, nth, other, must_succeed, is_noted)
        SELECT md5(n::text)::uuid, 1, md5((n + 1)::text)::uuid, true, true FROM generate_series(1, 30000) n;
    INSERT INTO meshwork.attempt_errors
        SELECT md5(n::text)::uuid, 1, 1, 1, 0, 'no' FROM generate_series(1, 30000) n;
    ANALYZE";

/// Tables that grow with the jobs.
const GROWING: [&str; 5] = ["jobs", "job_states", "prerequisites", "attempt_errors", "unsettled"];
/// How the others are called: nodes and handlers.
const OTHERS: [&str; 3] = ["n.", "h.", "h_"];

/// What a statement does with the tables that grow: each index that it uses, with the columns by which it looks there,
/// and each order that it has to make. `values` are those of its parameters, as SQL.
async fn ways(client: &Client, sql: &str, values: &str) -> BTreeSet<String> {
    client.batch_execute(&format!("PREPARE it AS {sql}")).await.unwrap();
    let explain = format!("EXPLAIN (COSTS off) EXECUTE it{values}");
    let plan = client.simple_query(&explain).await.unwrap();
    client.batch_execute("DEALLOCATE it").await.unwrap();
    let line = |row: &SimpleQueryMessage| match row {
        SimpleQueryMessage::Row(row) => {
            row.get(0).map(|line| line.trim_start_matches([' ', '-', '>']).to_owned())
        }
        _ => None,
    };
    let lines: Vec<String> = plan.iter().filter_map(line).collect();
    let way = |(at, line): (usize, &String)| {
        if let Some(order) = line.strip_prefix("Sort Key: ") {
            let is_of_few = OTHERS.iter().any(|few| order.starts_with(few));
            return (!is_of_few).then(|| format!("sorted by {order}"));
        }
        let (how, table) = line.split_once(" on ")?;
        if !how.contains("Scan") || !GROWING.contains(&table.split(' ').next()?) {
            return None;
        }
        // Without an index it is the whole line.
        let index = how.split_once(" using ").map_or(line.as_str(), |(_, index)| index);
        let condition = lines.get(at + 1).and_then(|next| next.strip_prefix("Index Cond: "));
        Some(match condition {
            Some(condition) => format!("{index}: {}", columns(condition)),
            None => index.to_owned(),
        })
    };
    lines.iter().enumerate().filter_map(way).collect()
}

/// The columns of a condition with their operators, such as `handler + 0 =, tenant >` of
/// `((handler + 0) = $1) AND (tenant > $4)`.
fn columns(condition: &str) -> String {
    let column = |part: &str| {
        let (column, rest) = part.split_at(part.find(['<', '>', '=']).unwrap_or(part.len()));
        let operator = rest.split(' ').next().unwrap_or_default();
        format!("{}{operator}", column.replace("ROW(", "").replace(['(', ')'], ""))
    };
    condition.split(" AND ").map(column).collect::<Vec<_>>().join(", ")
}

fn set(ways: &[&str]) -> BTreeSet<String> {
    ways.iter().map(|way| (*way).to_owned()).collect()
}

/// What is done on a connection of the store's own, as that is set up.
#[actix::test]
async fn every_change_uses_its_own_index_whatever_the_tables_hold() {
    let server = Server::start(false);
    let place = Place::open(PostgresOptions::new(&server.url("postgres")).unwrap()).await.unwrap();
    let client = place.connect().await.unwrap();
    let (state, body) = ("job_states_pkey: id =", "jobs_pkey: id =");
    let unique = "unique_keys: unique_of =, tenant =, unique_key =";
    let (expiring, unsettled) = ("expiring: expires_by =, expires_ms <=", "unsettled_pkey");
    let changes: &[(&str, &[&str])] = &[
        (LIVE, &[]),
        (INSERT_STATES, &[]),
        (INSERT_ASKING, &[]),
        (INSERT_JOBS, &[state]),
        (INSERT_ASKING_JOBS, &[state]),
        (IN_THE_WAY, &[state, unique]),
        (ARRIVE, &[state]),
        (START, &[state]),
        (HOLD_BACK, &[state]),
        (UNSTART, &[state]),
        (RELEASE, &[state]),
        (HAND_ON, &[state]),
        (FINISH, &[state]),
        (NOTE_ERRORS, &[state]),
        (FORGET_ERRORS, &["attempt_errors_pkey: job ="]),
        (NOTE_PROGRESS, &[state]),
        (CANCEL, &[state]),
        (REPLAY, &[state, unique, "untold: other ="]),
        (WHOLE, &[state, body]),
        (OWNER, &[expiring, unsettled]),
        (IS_UNTIDY, &[expiring, unsettled]),
        (RENEW, &[]),
        (PROMOTE, &["later: handler =, due_by =, due_ms <=", state]),
        (LEVELS, &["due: handler + 0 =, priority >"]),
        (LEVEL, &["due: handler + 0 =, priority <, priority >"]),
        (LOWEST, &["due: handler + 0 =, priority >"]),
        (
            TENANTS[0],
            &[
                "due_of: handler =, affinity =, priority =, tenant >",
                "due_of: handler =, affinity =, priority =, tenant >, tenant <",
                "due_of: handler =, affinity =, priority =, tenant =, due_ms, seq >=",
                "sorted by run.nth, l.due_ms, l.seq",
            ],
        ),
        (
            TENANTS[1],
            &[
                "due: handler + 0 =, priority =, tenant >",
                "due: handler + 0 =, priority =, tenant >, tenant <",
                "due: handler + 0 =, priority =, tenant =, due_ms, seq >=",
                "sorted by run.nth, l.due_ms, l.seq",
            ],
        ),
        (
            JOBS[0],
            &[
                "due_of: handler =, affinity =, priority =, tenant =, due_ms, seq >=",
                "sorted by t.nth, l.due_ms, l.seq",
            ],
        ),
        (
            JOBS[1],
            &[
                "due: handler + 0 =, priority =, tenant =, due_ms, seq >=",
                "sorted by t.nth, l.due_ms, l.seq",
            ],
        ),
        (CLAIM, &[state, body]),
        (SET_ASIDE, &[state]),
        // What one node holds.
        (HELD, &["held: owner =", body, "sorted by held.seq", "sorted by job_states.id"]),
        (REQUEUE, &[state]),
        (CANCELLING, &["cancelling: owner ="]),
        (EXPIRE, &["expiring: expires_by =, expires_ms IS NOT NULL, expires_ms <=", state]),
        (
            PRUNE,
            &[
                "ended: state =, finished_ms <=",
                "serial_keys: tenant =, serial_key =",
                "awaited_by: other =",
                "prerequisites_pkey: job =",
                "attempt_errors_pkey: job =",
                state,
                body,
            ],
        ),
    ];
    for (filled, rows) in ["SELECT 1", PLAIN, ROWS].into_iter().enumerate() {
        server.ask("postgres", rows);
        for &(sql, expected) in changes {
            let values = match client.prepare(sql).await.unwrap().params().len() {
                0 => String::new(),
                values => format!("({})", vec!["NULL"; values].join(", ")),
            };
            let ways = ways(&client, sql, &values).await;
            assert_eq!(ways, set(expected), "filled: {filled}; {sql}");
        }
    }
}

/// What is done on a connection of the pool. That has other settings, and plans for the values at hand.
#[actix::test]
async fn every_read_uses_its_own_index_whatever_the_tables_hold() {
    let server = Server::start(false);
    let place = Place::open(PostgresOptions::new(&server.url("postgres")).unwrap()).await.unwrap();
    let client = place.pool().get().await.unwrap();
    let (state, body) = ("job_states_pkey: id =", "jobs_pkey: id =");
    let list = |states: &[JobState]| {
        let filter = JobFilter { states: states.to_vec(), ..JobFilter::default() };
        ListJobs { filter, before: None, max: 9 }.sql()
    };
    let page = "(20000, 9223372036854775807, 255, NULL, NULL, 0, 9223372036854775807, 9, NULL)";
    let reads: &[(&str, &str, &[&str])] = &[
        (CLAIMS_OF, "('a', 1)", &["held: owner =", "sorted by s.seq"]),
        (LOOKUP, "(ARRAY[md5('1')::uuid])", &[state]),
        (PREREQUISITES, "(md5('1')::uuid, 0, 9)", &["prerequisites_pkey: job =, nth >=", state]),
        (NEXT_DUE, "('a')", &["due: handler + 0 =", "later: handler =, due_by ="]),
        (UNSERVED, "('{1, 2}')", &["due: handler + 0 =", "later: handler ="]),
        (LIST, "", &["due: handler + 0 =", "later: handler ="]),
        (
            list(&[]),
            page,
            &[
                "jobs_seq_key: seq IS NOT NULL",
                "jobs_seq_key: seq IS NOT NULL, seq <",
                "jobs_seq_key: seq >, seq <",
                "sorted by j.seq DESC",
                state,
            ],
        ),
        (
            list(&[JobState::Dead]),
            page,
            &[
                "set_aside: seq IS NOT NULL",
                "set_aside: seq IS NOT NULL, seq <",
                "set_aside: seq <",
                "sorted by s.seq DESC",
                body,
            ],
        ),
        // What the nodes hold is little.
        (list(&[JobState::Running]), page, &["held", "sorted by s.seq DESC", body]),
    ];
    for (filled, rows) in ["SELECT 1", PLAIN, ROWS].into_iter().enumerate() {
        server.ask("postgres", rows);
        for &(sql, values, expected) in reads {
            for mode in ["force_generic_plan", "force_custom_plan"] {
                client.batch_execute(&format!("SET plan_cache_mode = {mode}")).await.unwrap();
                let ways = ways(&client, sql, values).await;
                assert_eq!(ways, set(expected), "filled: {filled}; {mode}; {sql}");
            }
        }
    }
}
