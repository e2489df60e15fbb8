//! Vacuums `job_states` when its dead index entries slow claims down.
//!
//! Autovacuum comes at most once a minute, and later if its workers are busy with large tables. This
//! table is small, so a node can afford to vacuum it. The node opens a connection for the purpose, so
//! that no request waits. If that fails, or the node's role may not vacuum, autovacuum remains.

use std::time::Duration;

use actix_rt::time::{Instant, timeout};

use super::connection::{PgConnection, PgError};
use super::database::PgDatabase;
use super::query::query;
use super::rows::millis;
use crate::runtime::task::spawn;

/// How long claims must have met many dead entries, which is also the shortest time between vacuums.
const PATIENCE: Duration = Duration::from_secs(5);

/// A node waits this many times as long as its last vacuum took. An old snapshot makes every vacuum
/// futile, so they must not take much of the server's time.
const REST: u32 = 20;

/// How long a node waits for a vacuum, whose connection may have failed silently.
const VACUUM_WAIT: Duration = Duration::from_secs(600);

/// Returns whether the role may vacuum and no other process has just done so, and the server's version.
const CHECK: &str = "
    SELECT pg_has_role(c.relowner, 'USAGE') AND (greatest(pg_stat_get_last_vacuum_time(c.oid), pg_stat_get_last_autovacuum_time(c.oid))
        > clock_timestamp() - $1 * interval '1 ms') IS NOT TRUE, current_setting('server_version_num')::integer
    FROM pg_class c WHERE c.oid = 'meshwork.job_states'::regclass";

/// Starts a vacuum in the background if one is due.
pub(super) fn after_claim(database: &PgDatabase, has_floors: bool) {
    let (now, mut state) = (Instant::now(), database.state());
    let (is_node, next) = (state.listener.is_some(), &mut state.vacuum);
    next.needed_since = has_floors.then(|| next.needed_since.unwrap_or(now));
    let is_needed = next.needed_since.is_some_and(|since| since + PATIENCE <= now);
    if !is_node || !is_needed || next.rests_until.is_some_and(|until| now < until) {
        return;
    }
    next.rests_until = Some(now + VACUUM_WAIT);
    let database = database.clone();
    spawn(async move {
        if let Ok(Err(error)) = timeout(VACUUM_WAIT, vacuum(&database)).await {
            tracing::debug!(?error, "failed to vacuum the table of unfinished jobs");
        }
        let rest = PATIENCE.max(REST * now.elapsed());
        database.state().vacuum.rests_until = Some(Instant::now() + rest);
    });
}

async fn vacuum(database: &PgDatabase) -> Result<(), PgError> {
    let conn = PgConnection::open(database).await?;
    let row = conn.call(query!(CHECK, millis(PATIENCE))).await?;
    if row.try_get(0)? {
        // From version 18 on, the statement would include `successes`.
        let only = if row.try_get::<_, i32>(1)? >= 180_000 { "ONLY" } else { "" };
        conn.execute(&format!("VACUUM (SKIP_LOCKED) {only} meshwork.job_states")).await?;
    }
    Ok(())
}
