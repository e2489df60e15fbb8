//! The named constants of the store's SQL, which are written as `{NAME}`.
//!
//! They expand to literals, because the planner uses a partial index only if it can see that a
//! statement's condition implies that of the index. Numbers that are stored in rows never change.

use std::fmt::{Display, Write as _};

use meshwork_protocol::bounds::LEASE_TERM_DEFAULT;
use meshwork_protocol::dispatch::bounds;
use meshwork_protocol::dispatch::placement::PREREQUISITES_MAX;
use meshwork_protocol::job::JobState;
use meshwork_protocol::job::metadata::METADATA_BYTES_MAX;
use meshwork_protocol::store::flows::mailbox::{
    CHILD_ERROR_CHARS_MIN, CHILD_ERRORS_CHARS, LISTED_MAIL_MAX,
};
use meshwork_protocol::store::flows::signals::{
    CHECKED_SIGNALS_MAX, SIGNAL_BYTES_MAX, UNREAD_SIGNALS_MAX,
};
use meshwork_protocol::store::jobs::affinity::{SKIPPED_JOBS_MAX, SKIPPED_TENANTS_MAX};
use meshwork_protocol::store::jobs::attempts::ATTEMPT_ERRORS_MAX;
use meshwork_protocol::store::jobs::claims::{LATE_PER_JOB, LATE_TENANTS_MAX, LISTED_TENANTS_MAX};
use meshwork_protocol::store::jobs::serial_chunks::CHUNK_BYTES_MAX;
use meshwork_protocol::store::nodes::relay::{
    PARCEL_KEPT_MS, PARCEL_RETURN_MS, STORED_PARCEL_OVERHEAD, SWAP_BYTES,
};
use meshwork_protocol::store::{self, actors, limits};
use meshwork_protocol::{self};

use super::{encodings, transitions};
use crate::store::postgres::bounds::{LOCK_WAIT, MIGRATION_LOCK_WAIT, TURN_LOCK_WAIT};

fn value(name: &str) -> Option<&'static dyn Display> {
    Some(match name {
        // Values of `state`. A running job is `CLAIMED` with `started` set, so that starting a job
        // changes no indexed column.
        "SCHEDULED" => &const { JobState::Scheduled.number() },
        "QUEUED" => &const { JobState::Queued.number() },
        "CLAIMED" => &const { JobState::Claimed.number() },
        "SUCCEEDED" => &const { JobState::Succeeded.number() },
        "FAILED" => &const { JobState::Failed.number() },
        "DEAD" => &const { JobState::Dead.number() },
        "CANCELLED" => &const { JobState::Cancelled.number() },
        "UNFINISHED" => &"0, 1, 2, 5",
        "FINISHED" => &"4, 6, 7",

        "RESTORE_KEY" => &store::restore::RESTORE_KEY,

        // `envelope::MARKER`, as a literal that no setting of the server changes.
        "ENVELOPE_MARKER" => &r#"E'\x7b"\\u0024encrypted":"'"#,

        "FAILURE_SUFFIX" => &store::jobs::failures::FAILURE_SUFFIX,
        "SCHEDULE_ORIGIN" => &meshwork_protocol::job::SCHEDULE_ORIGIN,
        "FAILURE_ORIGIN" => &store::jobs::failures::FAILURE_ORIGIN,
        "EXPIRED_ERROR" => &store::jobs::failures::EXPIRED_ERROR,

        // The `max_attempts` of a job that is retried for a time.
        "UNCOUNTED" => &meshwork_protocol::job::retries::UNCOUNTED,

        // `due_by` says which clock `due_ms` refers to, and has a flag for each other condition
        // that the job waits for. A search for due jobs matches only the values without flags, and
        // so skips every flagged job. `expires_by` names a clock in the same way, but has no flags.
        "WALL_CLOCK" => &0,
        "MONOTONIC_CLOCK" => &1,
        "CLOCK_BIT" => &1,
        // The job waits for an earlier job with the same serial key.
        "BEHIND" => &2,
        // The job has prerequisites that have not finished.
        "BLOCKED" => &4,
        // A complete value, not a flag: a debounced job that is not the next to run for its
        // debounce key.
        "HIDDEN" => &3,
        // A complete value, not a flag: a due job that was set aside because its limit key had no
        // free permit.
        "PARKED" => &9,

        // The notification which tells nodes that jobs of an unknown priority are due now.
        "JOBS_DUE" => &"sql -32768 0",

        // Bounds on the parcels that unlinked nodes send through the store.
        "PARCEL_KEPT_MS" => &PARCEL_KEPT_MS,
        "PARCEL_RETURN_MS" => &PARCEL_RETURN_MS,
        "STORED_PARCEL_OVERHEAD" => &STORED_PARCEL_OVERHEAD,
        "SWAP_BYTES" => &SWAP_BYTES,

        // Values of `cause`, which records why a job is dead or cancelled.
        "INTERRUPTED" => &1,
        "EXPIRED" => &2,
        "PREREQUISITE_FAILED" => &3,

        // Values of `debounced.role`. A leader is the job that runs for its burst. `DEAD_LEADER`
        // marks a leader that has died and that no newer job has replaced.
        "ARRIVED" => &0,
        "LEADER" => &1,
        "REPLACED" => &2,
        "DEAD_LEADER" => &3,

        // In `limit_scopes`, bits 0 to 3 mark the scopes that have any limit, and bits 4 to 7 those
        // that have a rate limit.
        "KEY_LIMITS" => &0b0001,
        "TENANT_LIMITS" => &0b0010,
        "QUEUE_LIMITS" => &0b0100,
        "HANDLER_LIMITS" => &0b1000,
        "LANE_LIMITS" => &0b1100,
        "KEYLESS_LIMITS" => &0b1110,
        "RATE_LIMITS" => &0b1111_0000,
        // Bit 8 marks a store that has pauses of limit keys or tenants.
        "HAS_PAUSES" => &0b1_0000_0000,
        "UNTIL_RESUMED" => &limits::pauses::UNTIL_RESUMED,
        "LOWER_EVERY" => &store::bounds::LOWER_EVERY,
        "PAUSES_FORGOTTEN_MAX" => &limits::bounds::PAUSES_FORGOTTEN_MAX,

        // The node `sql`, which is the affinity of jobs that were enqueued for no particular node.
        "ANY_NODE" => &1,

        // How far a floor (the lower bound of a search for jobs) is kept behind the current time.
        // If a transaction commits within this time of inserting a job, the job is not below any
        // floor.
        "FLOOR_LAG_MS" => &250,
        // A claim stops selecting jobs after this many rounds in which a gate rejected some of
        // them.
        "REJECTIONS_MAX" => &64,

        // Makes a function use its indexes, whatever the tables held when its plans were cached.
        // The functions that it calls inherit the settings.
        "INDEX_PLANS" => {
            &"SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off \
              SET plan_cache_mode = force_generic_plan"
        }
        // Makes a function read queued jobs in index order instead of sorting them. Queued jobs
        // have two indexes. If few jobs were queued at the last ANALYZE, the planner might
        // otherwise read the whole wrong index and sort it.
        "INDEX_ORDER" => &"SET enable_sort = off",
        // Makes every join one lookup per row.
        "LOOKUP_JOINS" => {
            &"SET enable_hashjoin = off SET enable_mergejoin = off SET enable_material = off"
        }

        // The key of the advisory lock that lets one process migrate at a time: "MESHWORK".
        "MIGRATION_LOCK" => &0x4d45_5348_574f_524b_i64,
        "MIGRATION_LOCK_WAIT_MS" => &const { MIGRATION_LOCK_WAIT.as_millis() },
        "LEASE_TERM_DEFAULT_MS" => &const { LEASE_TERM_DEFAULT.as_millis() },

        "ANNOUNCE_EVERY_MS" => &const { bounds::ANNOUNCE_EVERY.as_millis() },
        "ARGUMENT_BYTES_MAX" => &meshwork_protocol::bounds::ARGUMENT_BYTES_MAX,
        "INSERTS_MAX" => &bounds::INSERTS_MAX,
        "KEY_BYTES_MAX" => &meshwork_protocol::bounds::KEY_BYTES_MAX,
        "LIMIT_COUNT_MAX" => &limits::rules::LIMIT_COUNT_MAX,
        "LIMIT_KEYS_MAX" => &meshwork_protocol::job::costs::LIMIT_KEYS_MAX,
        "METADATA_BYTES_MAX" => &METADATA_BYTES_MAX,
        "NAME_BYTES_MAX" => &meshwork_protocol::bounds::NAME_BYTES_MAX,
        "PREREQUISITES_MAX" => &PREREQUISITES_MAX,
        "SKIPPED_JOBS_MAX" => &SKIPPED_JOBS_MAX,
        "SKIPPED_TENANTS_MAX" => &SKIPPED_TENANTS_MAX,
        "RIVAL_CHECK_MS" => &const { meshwork_protocol::bounds::RIVAL_CHECK.as_millis() },
        "ATTEMPT_ERRORS_MAX" => &ATTEMPT_ERRORS_MAX,
        "CHILD_ERRORS_CHARS" => &CHILD_ERRORS_CHARS,
        "CHILD_ERROR_CHARS_MIN" => &CHILD_ERROR_CHARS_MIN,
        "CHUNK_BYTES_MAX" => &CHUNK_BYTES_MAX,
        "EXPIRE_MAX" => &store::bounds::EXPIRE_MAX,
        "LATE_PER_JOB" => &LATE_PER_JOB,
        "LATE_TENANTS_MAX" => &LATE_TENANTS_MAX,
        "LISTED_TENANTS_MAX" => &LISTED_TENANTS_MAX,
        "LISTED_TIMERS_MAX" => &actors::bounds::LISTED_TIMERS_MAX,
        "TIMERS_MAX" => &actors::bounds::TIMERS_MAX,
        "MESSAGE_KEPT_MS" => &const { actors::bounds::MESSAGE_KEPT.as_millis() },
        "TIMER_RECHECK_MS" => &const { actors::bounds::TIMER_RECHECK.as_millis() },
        "LOCK_WAIT_MS" => &const { LOCK_WAIT.as_millis() },
        "TURN_LOCK_WAIT_MS" => &const { TURN_LOCK_WAIT.as_millis() },
        "CLAIM_BYTES_MAX" => &store::bounds::CLAIM_BYTES_MAX,
        "LARGEST_JOBS_PER_CLAIM" => {
            &const { store::bounds::CLAIM_BYTES_MAX / meshwork_protocol::bounds::ARGUMENT_BYTES_MAX }
        }
        "DELETE_BYTES_MAX" => &store::bounds::DELETE_BYTES_MAX,
        "PROMOTE_MAX" => &store::bounds::PROMOTE_MAX,
        "RESUMING_LEVELS_MAX" => &limits::bounds::RESUMING_LEVELS_MAX,
        "RESUMING_SKIPPED_MAX" => &limits::bounds::RESUMING_SKIPPED_MAX,
        "RESUMING_VISITS_MAX" => &limits::bounds::RESUMING_VISITS_MAX,
        "RIVALS_MAX" => &limits::bounds::RIVALS_MAX,
        "SETTLE_MAX" => &store::bounds::SETTLE_MAX,
        "TOKEN_BATCH_US" => &limits::bounds::TOKEN_BATCH_US,
        "CHECKED_SIGNALS_MAX" => &CHECKED_SIGNALS_MAX,
        "LISTED_MAIL_MAX" => &LISTED_MAIL_MAX,
        "SIGNAL_BYTES_MAX" => &SIGNAL_BYTES_MAX,
        "UNREAD_SIGNALS_MAX" => &UNREAD_SIGNALS_MAX,
        "UNPARK_MAX" => &limits::bounds::UNPARK_MAX,
        "WAKE_FALLBACK_MS" => &limits::bounds::WAKE_FALLBACK_MS,
        _ => return None,
    })
}

/// Replaces each constant, and each name from [`encodings`] or [`transitions`], in `sql`. Other text
/// in braces stays as it is.
pub(super) fn expand(sql: &str) -> String {
    let mut pieces = sql.split('{');
    let mut expanded = String::with_capacity(sql.len());
    expanded.extend(pieces.next());
    for piece in pieces {
        let (name, rest) = piece.split_once('}').unwrap_or_default();
        let _ = if let Some(value) = value(name) {
            write!(expanded, "{value}{rest}")
        } else if let Some(fragment) = encodings::expand(name) {
            write!(expanded, "{fragment}{rest}")
        } else if let Some(transition) = transitions::expand(name) {
            write!(expanded, "{}{rest}", expand(&transition))
        } else {
            write!(expanded, "{{{piece}")
        };
    }
    expanded
}
